//! The layer around every route. It authorises the request, signs browsers in and out, and adds the security headers.
//!
//! Invariant: a streamed response ends with an error before its next part once its credential is no longer valid.

use crate::api_error::{ApiError, text};
use crate::authorization::{Denial, Grant, is_proxied};
use crate::connection::Connection;
use crate::session::{self, Session};
use crate::{App, is_api, reports, sign_in};
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use receive::listener::RefusedSenders;
use std::sync::Arc;
use std::time::Duration;
use telemetry::unix_ms;
use tokio::time::timeout;

/// Allows scripts, styles and requests only from this origin, and images also from `data:`. Frames, forms and `<base>`
/// are forbidden.
pub(super) const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
     img-src 'self' data:; form-action 'none'; base-uri 'none'; frame-ancestors 'none'";
const SIGN_OUT_PATH: &str = "/sign-out";
/// A response to a session has this header, because the web UI's scripts cannot see the cookie.
const SESSION_HEADER: HeaderName = HeaderName::from_static("bulkhead-session");
const FORM_BYTES_MAX: usize = 16 << 10;
/// Anybody can post the form, so a client that stops sending it must not keep its connection.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn guard(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let connection = Connection::of(request.extensions());
    let senders = RefusedSenders::new(app.parts.telemetry.problems().clone(), app.parts.pods.clone());
    senders.check_web_ui(connection.peer.ip(), &request);

    let (head, body) = request.into_parts();
    let response = respond(&app, &head, body, connection, next).await;
    with_headers(response.unwrap_or_else(|denial| deny(&app, &head, connection, denial)))
}

async fn respond(
    app: &Arc<App>,
    head: &Parts,
    body: Body,
    connection: Connection,
    next: Next,
) -> Result<Response, Denial> {
    let authorizer = app.authorizer.load_full();
    authorizer.check_host(head, connection)?;
    if reports::asks_for_tls(head) {
        return Ok(reports::begin_tls(app.clone(), Request::from_parts(head.clone(), body), connection).into_response());
    }
    // These two skip the check of the origin, which fails behind a proxy that changes the Host header. Another site
    // has no token to sign in with, and its request to sign out has no cookie.
    match (&head.method, head.uri.path()) {
        (&Method::POST, "/") => return begin_session(app, head, body, connection).await,
        (&Method::POST, SIGN_OUT_PATH) => return end_session(app, head, connection),
        _ => {}
    }

    let grant = authorizer.authorize(head, connection)?;
    // Health checks and scrapes come all day, and need no current charts.
    if head.uri.path().starts_with("/api/") {
        app.schedule.note_activity();
    }
    let mut response = next.run(Request::from_parts(head.clone(), body)).await;
    let Some(Grant { session, .. }) = grant else { return Ok(response) };

    if session.is_some() {
        response.headers_mut().insert(SESSION_HEADER, HeaderValue::from_static("1"));
    }
    if response.body().size_hint().exact().is_some() {
        return Ok(response);
    }
    Ok(response.map(|body| while_valid(app.clone(), head.headers.clone(), connection, body)))
}

fn while_valid(app: Arc<App>, headers: HeaderMap, connection: Connection, body: Body) -> Body {
    Body::from_stream(body.into_data_stream().map(move |part| {
        let grant = app.authorizer.load().identify(&headers, connection);
        grant.map_err(|denial| axum::Error::new(denial.message))?;
        part
    }))
}

async fn begin_session(app: &App, head: &Parts, body: Body, connection: Connection) -> Result<Response, Denial> {
    let Ok(Ok(form)) = timeout(FORM_TIMEOUT, to_bytes(body, FORM_BYTES_MAX)).await else {
        let message = format!("the form is incomplete or exceeds {FORM_BYTES_MAX} bytes; send only the token");
        return Err(Denial::new(StatusCode::BAD_REQUEST, message));
    };
    let (_, shown) = form_urlencoded::parse(&form).find(|(name, _)| name == "token").unwrap_or_default();
    let token = app.authorizer.load().find_token(shown.trim())?;

    let cookie = Session::begin(unix_ms() / 1000).cookie(&token, connection, is_https(head, connection));
    // The location is relative, so that a path prefix stays. The browser keeps the part after `#`.
    let headers = [(header::SET_COOKIE, cookie), (header::LOCATION, HeaderValue::from_static("./"))];
    Ok((StatusCode::SEE_OTHER, headers).into_response())
}

fn end_session(app: &App, head: &Parts, connection: Connection) -> Result<Response, Denial> {
    app.authorizer.load().sign_out(&head.headers, connection)?;
    let cookie = session::removed_cookie(connection, is_https(head, connection));
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response())
}

/// Whether the browser uses TLS, to this gateway or to a proxy.
fn is_https(head: &Parts, connection: Connection) -> bool {
    connection.tls || head.headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https")
}

fn deny(app: &App, head: &Parts, connection: Connection, denial: Denial) -> Response {
    let Denial { status, message, challenge } = denial;
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut response = if is_api(head.uri.path()) {
        ApiError::new(status, message).into_response()
    } else if status == StatusCode::UNAUTHORIZED && header("accept").contains("text/html") {
        let visit = sign_in::Visit {
            is_cross_site: header("sec-fetch-site") == "cross-site",
            has_sent_token: head.method == Method::POST,
            is_local: connection.peer.ip().to_canonical().is_loopback() && !is_proxied(&head.headers),
        };
        let config = app.parts.wal.store().ok().map(|(_, config)| config);
        match challenge {
            Some("Bearer") => sign_in::form(&visit, config.as_deref(), &config::SystemEnvironment),
            _ => sign_in::refusal(&visit, &message),
        }
    } else {
        text(status, &message)
    };
    if let Some(challenge) = challenge {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}

fn with_headers(mut response: Response) -> Response {
    let fixed = [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    ];
    for (name, value) in fixed {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response.headers_mut().entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(CSP));
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}
