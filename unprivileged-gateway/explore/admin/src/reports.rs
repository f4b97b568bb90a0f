//! `POST /api/v1/fleet/{id}`: receives the reports of other nodes.
//!
//! A node with the [`FleetKey`] first upgrades its connection to TLS, which needs no credential. That connection has no
//! route but this one. A report may then upgrade the connection to one on which this node sends queries, which ends
//! when the key or token is replaced.

use crate::api_error::ApiError;
use crate::connection::Connection;
use crate::parameters::Query;
use crate::{App, serve};
use api::{NODE_REPORT_INTERVAL, NodeReport};
use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Extension, Path, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use peers::fleet::key::{self, FleetKey};
use peers::query::http2;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

pub(super) const PATH: &str = "/api/v1/fleet/{id}";
const REPORT_BYTES_MAX: usize = 16 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn asks_for_tls(head: &Parts) -> bool {
    let is_report = head.method == Method::POST && head.uri.path().starts_with(PATH.trim_end_matches("{id}"));
    is_report && wants(&head.headers, key::PROTOCOL)
}

fn wants(headers: &HeaderMap, protocol: &str) -> bool {
    headers.get(header::UPGRADE).is_some_and(|to| to == protocol)
}

fn switch_to(protocol: &'static str) -> Response {
    (StatusCode::SWITCHING_PROTOCOLS, [(header::CONNECTION, "upgrade"), (header::UPGRADE, protocol)]).into_response()
}

/// Responds to a request for which [`asks_for_tls`] holds.
pub(super) fn begin_tls(app: Arc<App>, mut request: Request, connection: Connection) -> Result<Response, ApiError> {
    let key = app.authorizer.load().fleet_key()?;
    let permit = app.report_connections.clone().try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::busy("too many nodes are reporting at once"))?;
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        if let Err(error) = serve_tls(app, key, upgrade, connection).await {
            tracing::debug!(peer = %connection.peer, error, "a node has not proven that it has http.fleet_key_file");
        }
        drop(permit);
    });
    Ok(switch_to(key::PROTOCOL))
}

async fn serve_tls(
    app: Arc<App>,
    key: FleetKey,
    upgrade: OnUpgrade,
    connection: Connection,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let stream = timeout(HANDSHAKE_TIMEOUT, key.accept(upgrade.await?)).await??;
    let router = Router::new().route(PATH, post(record)).layer(Extension(key)).with_state(app.clone());
    serve::serve_connection(router, stream, connection, app.ended.clone()).await;
    Ok(())
}

pub(super) async fn record(
    State(app): State<Arc<App>>,
    _: Query<()>,
    Path(id): Path<String>,
    mut request: Request,
) -> Result<Response, ApiError> {
    if id.len() != 32 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(ApiError::bad("the path must end with a node ID of 32 hexadecimal digits"));
    }
    let too_long = |_| {
        ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the node report exceeds the maximum of {REPORT_BYTES_MAX} bytes"),
        )
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let (head, body) = request.into_parts();
    let bytes = to_bytes(body, REPORT_BYTES_MAX).await.map_err(too_long)?;
    let report: NodeReport = serde_json::from_slice(&bytes)
        .map_err(|e| ApiError::bad(format!("the report of node {id} is invalid: {e}")))?;
    let name = report.name.clone();
    app.parts.telemetry.fleet().record(id.clone(), report, Instant::now());
    if !wants(&head.headers, http2::PROTOCOL) {
        app.parts.queries.links().reported(id, &name);
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

    tokio::spawn(async move {
        let end = tokio::select! {
            end = async { http2::hold(&app.parts.queries, id, &name, upgrade.await?).await } => Some(end),
            () = until_replaced(&app, &head) => None,
            () = app.ended.cancelled() => None,
        };
        tracing::debug!(name, ?end, "a collector's connection for queries has ended");
    });
    Ok(switch_to(http2::PROTOCOL))
}

/// Waits until the key or the token with which a request was made is no longer valid.
async fn until_replaced(app: &App, head: &Parts) {
    let connection = Connection::of(&head.extensions);
    let is_valid = || match head.extensions.get::<FleetKey>() {
        Some(used) => app.authorizer.load().fleet_key().is_ok_and(|key| key == *used),
        None => app.authorizer.load().identify(&head.headers, connection).is_ok(),
    };
    while is_valid() {
        sleep(NODE_REPORT_INTERVAL).await;
    }
}
