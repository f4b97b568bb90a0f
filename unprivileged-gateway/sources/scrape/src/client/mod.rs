//! The HTTP/1.1 client for scrape targets, bounded in time and memory.
//!
//! A request takes a slot ([`connection_limit`]), connects ([`dial`]), exchanges the heads ([`http1`]) and reads the
//! [`body`]. Credentials go to the target only. An idle connection ([`TargetConnection`]) holds a socket and no buffer.

mod authorization;
mod body;
mod connection;
mod connection_limit;
mod dial;
mod http1;
pub mod negotiate;
#[cfg(test)]
mod tests;

pub use body::Reservation;
pub use connection::TargetConnection;

use bytes::Bytes;
use config::SecretMask;
use connection::RequestPhase;
use discovery::http_sd::{ListBody, ListClient, ListError};
use discovery::{Access, Settings, Target};
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, StatusCode, header};
use metrics::scrape::FailureReason;
use net::client_tls::Alpn;
use net::connect::{Dialer, ServerOrigin};
use net::dns::DnsResolver;
use net::http::chain;
use std::sync::Arc;
use std::time::Duration;
use store::budget::Budget;
use tokio::time::{Instant, timeout, timeout_at};

const REDIRECTS_MAX: usize = 10;
const ERROR_BYTES_MAX: usize = 512;
/// The media type of a list of targets.
const TARGET_LIST: &str = "application/json";
const AGENT: &str = concat!("Bulkhead/", env!("CARGO_PKG_VERSION"));

/// The client that scrapes all targets of the gateway. It is cheap to clone.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    memory: body::Memory,
    connectors: dial::Connectors,
    authorizations: authorization::AuthHeaders,
    sockets: connection_limit::ConnectionLimit,
}

/// A target's response with status 200.
#[derive(Debug)]
pub struct ScrapeResponse {
    /// The `Content-Type` header, or an empty string if it is missing.
    pub content_type: String,
    /// The decompressed body.
    pub body: Bytes,
    /// The body is truncated, because it exceeded the memory budget and the job has no limit.
    pub is_cut: bool,
    /// The memory reserved for the body. It should be dropped together with the body.
    pub reservation: Reservation,
    /// The credential that the request carried, which the body may repeat.
    pub authorization: Option<HeaderValue>,
}

/// The reason why a request yielded no usable response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct FetchError {
    pub reason: FailureReason,
    /// The message for users.
    pub text: String,
    /// The status of the response, if that is the reason.
    pub status: Option<StatusCode>,
}

impl FetchError {
    pub(crate) fn new(reason: FailureReason, text: impl Into<String>) -> FetchError {
        FetchError { reason, text: text.into(), status: None }
    }

    /// Masks the secrets in the text, and only then shortens it, so that no part of a secret is left at its end.
    pub(crate) fn masked(self, secrets: &SecretMask) -> FetchError {
        let mut text = secrets.apply(&self.text);
        text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
        FetchError { text, ..self }
    }
}

/// The destination of a request, and whether it may carry credentials.
struct RequestTarget {
    endpoint: ServerOrigin,
    /// The `Host` header has no port.
    is_port_implied: bool,
    /// The path and the query.
    path: String,
    access: Arc<Access>,
    /// The name and value of the header that passes the timeout or the refresh interval to the server.
    time_header: (&'static str, Duration),
    /// The request still goes to the discovered address, so credentials and client certificates may be sent.
    same_host: bool,
}

/// The result of one exchange.
enum Reply {
    Response(ScrapeResponse),
    /// A redirect, with the value of `Location`.
    Redirect(String),
}

impl Client {
    /// Creates a client that charges bodies to `budget`. It raises the process's limit of open files as far as allowed.
    pub fn new(budget: Budget, names: DnsResolver) -> Client {
        let sockets = connection_limit::ConnectionLimit::new(net::bind::raise_limit());
        Client(Arc::new(Inner {
            memory: body::Memory::new(budget),
            connectors: dial::Connectors::new(names),
            authorizations: authorization::AuthHeaders::default(),
            sockets,
        }))
    }

    /// Sends one GET request to the target. `state` is kept from the last request to the same target.
    ///
    /// The timeout is wall time up to the last byte. Errors name the step that failed. Any status but 200 is an error.
    pub async fn get(
        &self,
        target: &Target,
        settings: &Settings,
        accept: &str,
        state: &mut TargetConnection,
    ) -> Result<ScrapeResponse, FetchError> {
        let begun = Instant::now();
        let deadline = begun + target.timeout;
        state.step = RequestPhase::Queue;
        let requested = until(deadline, self.follow(target, settings, accept, state, deadline)).await;
        let result = requested.unwrap_or_else(|| Err(state.timeout_error(target.timeout)));
        state.failed = result.is_err();
        let authorization = state.authorization.take();
        let result = state.name_proxy(result);
        match result {
            Ok(response) => Ok(ScrapeResponse { authorization, ..response }),
            Err(error) => Err(error.masked(&secrets_of(target, settings, authorization.as_ref()))),
        }
    }

    async fn follow(
        &self,
        target: &Target,
        settings: &Settings,
        accept: &str,
        state: &mut TargetConnection,
        deadline: Instant,
    ) -> Result<ScrapeResponse, FetchError> {
        let mut destination = RequestTarget {
            endpoint: ServerOrigin { https: target.https, address: target.address.clone() },
            is_port_implied: target.options.is_port_implied,
            path: target.path.to_string(),
            access: settings.access.clone(),
            time_header: match accept {
                TARGET_LIST => ("X-Prometheus-Refresh-Interval-Seconds", target.interval),
                _ => ("X-Prometheus-Scrape-Timeout-Seconds", target.timeout),
            },
            same_host: true,
        };
        if settings.only_addresses && !destination.endpoint.is_ip() {
            let text = format!(
                "{} is not an IP address; host names in targets that pods declare themselves are not resolved",
                destination.endpoint
            );
            return Err(FetchError::new(FailureReason::Name, text));
        }
        for _ in 0..=REDIRECTS_MAX {
            let reply = self.once(&destination, settings, accept, state, deadline).await;
            if destination.same_host && matches!(&reply, Err(error) if error.reason == FailureReason::Unauthorized) {
                self.0.authorizations.refused(&destination.access).await;
            }
            match reply? {
                Reply::Response(response) => return Ok(response),
                Reply::Redirect(to) if settings.follow_redirects => destination = destination.redirected(&to)?,
                Reply::Redirect(to) => {
                    let to = config::mask_url(&to);
                    return Err(FetchError::new(
                        FailureReason::Redirect,
                        format!("the target redirects to {to:?}, but the job does not follow redirects"),
                    ));
                }
            }
        }
        Err(FetchError::new(FailureReason::Redirect, format!("more than {REDIRECTS_MAX} redirects in a row")))
    }

    /// Performs one exchange over the idle connection or a new one.
    async fn once(
        &self,
        destination: &RequestTarget,
        settings: &Settings,
        accept: &str,
        state: &mut TargetConnection,
        deadline: Instant,
    ) -> Result<Reply, FetchError> {
        let connector = self.0.connectors.get(&destination.access, destination.same_host);
        let dialer = connector.dialer(&destination.endpoint, Alpn::Http1)?;
        let authorization =
            if destination.same_host { self.0.authorizations.header(&destination.access).await? } else { None };
        if destination.same_host {
            state.authorization.clone_from(&authorization);
        }
        state.proxy = dialer.proxy().cloned();
        if let Some(open) = state.reuse(&destination.endpoint, &connector, &dialer).await {
            state.step = RequestPhase::Response;
            let request = destination.request(accept, authorization.as_ref(), &dialer)?;
            let requested = self.exchange(open, request, settings, state, deadline).await;
            // The target may have closed the connection just as the request was sent. A GET can safely be retried.
            if !(requested.is_err() && state.step == RequestPhase::Response) {
                return requested;
            }
        }
        let request = destination.request(accept, authorization.as_ref(), &dialer)?;
        state.step = RequestPhase::Queue;
        let slot = self.0.sockets.slot(state.failed).await;
        // The future for connecting is large. Boxing it saves that memory in scrapes over an open connection.
        let opened = Box::pin(dial::dial(&dialer, state)).await?;
        state.step = RequestPhase::Response;
        let open = connection::OpenConnection::new(opened, &destination.endpoint, &connector, &dialer, slot);
        self.exchange(open, request, settings, state, deadline).await
    }

    async fn exchange(
        &self,
        open: connection::OpenConnection,
        request: Request<()>,
        settings: &Settings,
        state: &mut TargetConnection,
        deadline: Instant,
    ) -> Result<Reply, FetchError> {
        let connection::OpenConnection { stream, link, mut slot } = open;
        let mut response = http1::send(stream, &request).await.map_err(|e| broken(&e))?;
        let reply = self.read(&mut response, settings, state, deadline).await?;
        if let Some(stream) = response.into_idle()
            && self.0.sockets.may_keep(&mut slot)
        {
            state.store_idle(connection::OpenConnection { stream, link, slot });
        }
        Ok(reply)
    }

    async fn read(
        &self,
        response: &mut body::Response,
        settings: &Settings,
        state: &mut TargetConnection,
        deadline: Instant,
    ) -> Result<Reply, FetchError> {
        let status = response.head.status;
        // Servers send 408 as they close an idle connection, so the request may be repeated on a new one.
        if status != StatusCode::REQUEST_TIMEOUT {
            state.step = RequestPhase::Body(0);
        }
        if is_redirect(status) && !response.head.location.is_empty() {
            return Ok(Reply::Redirect(std::mem::take(&mut response.head.location)));
        }
        if status != StatusCode::OK {
            let reason =
                if status == StatusCode::UNAUTHORIZED { FailureReason::Unauthorized } else { FailureReason::Status };
            let excerpt = body::excerpt(response, deadline).await.map(|text| format!(": {text}")).unwrap_or_default();
            let error = FetchError::new(reason, format!("server returned HTTP status {status}{excerpt}"));
            return Err(FetchError { status: Some(status), ..error });
        }
        body::read(response, settings.limits.body, &self.0.memory, state, deadline).await.map(Reply::Response)
    }
}

impl AsRef<[u8]> for ScrapeResponse {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl ListClient for Client {
    fn get_list<'a>(
        &'a self,
        server: &'a Target,
        settings: &'a Settings,
    ) -> BoxFuture<'a, Result<ListBody, ListError>> {
        Box::pin(async move {
            match self.get(server, settings, TARGET_LIST, &mut TargetConnection::default()).await {
                Ok(response) => Ok(Box::new(response) as ListBody),
                Err(error) if error.reason == FailureReason::BodyLimit => {
                    Err(ListError::TooLarge { limit: settings.limits.body })
                }
                Err(error) => Err(ListError::Failed { why: error.text }),
            }
        })
    }
}

/// Returns the secrets that a target or its proxy has seen, and may repeat in a response.
pub(crate) fn secrets_of(target: &Target, settings: &Settings, authorization: Option<&HeaderValue>) -> SecretMask {
    let mut secrets = SecretMask::default();
    secrets.add_url(&target.url());
    if let config::ProxyChoice::Url(url) = &settings.access.connection.proxy.choice {
        secrets.add_url(url.expose());
    }
    if let Some(value) = authorization {
        secrets.add_header("authorization", &String::from_utf8_lossy(value.as_bytes()));
    }
    secrets
}

/// Runs `work` until the deadline. If the gateway notices the deadline late, it first reads the data that has arrived
/// meanwhile.
async fn until<T>(deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
    const LATE: Duration = Duration::from_millis(100);
    let mut work = Box::pin(work);
    match timeout_at(deadline, &mut work).await {
        Err(_) if deadline.elapsed() >= LATE => timeout(LATE, work).await.ok(),
        done => done.ok(),
    }
}

fn broken(error: &std::io::Error) -> FetchError {
    // A malformed line is quoted, and must not be shortened before its secrets are masked.
    let why = if error.kind() == std::io::ErrorKind::InvalidData { error.to_string() } else { chain(error) };
    FetchError::new(FailureReason::Broken, format!("the request failed: {why}"))
}

fn is_redirect(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308)
}

impl RequestTarget {
    /// Builds the request line and the headers.
    fn request(
        &self,
        accept: &str,
        authorization: Option<&HeaderValue>,
        dialer: &Dialer<'_>,
    ) -> Result<Request<()>, FetchError> {
        let through_proxy = dialer.forwarding_proxy().is_some();
        let uri = if through_proxy { format!("{}{}", self.endpoint, self.path) } else { self.path.clone() };
        let address = &*self.endpoint.address;
        let host = address.rsplit_once(':').filter(|_| self.is_port_implied).map_or(address, |(host, _)| host);
        let mut request = Request::get(uri)
            .header(header::HOST, host)
            .header(header::USER_AGENT, AGENT)
            .header(header::ACCEPT, accept)
            .header(header::ACCEPT_ENCODING, "gzip")
            .header(self.time_header.0, seconds(self.time_header.1));
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization.clone());
        }
        if let Some((proxy, headers)) = dialer.forwarding_proxy().zip(request.headers_mut()) {
            proxy.authorize(headers).map_err(|why| FetchError::new(FailureReason::Credential, why.to_string()))?;
        }
        request.body(()).map_err(|e| {
            FetchError::new(FailureReason::Name, format!("{}{} is not a valid URL: {e}", self.endpoint, self.path))
        })
    }

    /// Returns the destination of a redirect. No credentials are sent to another scheme, host or port.
    fn redirected(self, to: &str) -> Result<RequestTarget, FetchError> {
        let bad = |why: &dyn std::fmt::Display| {
            FetchError::new(FailureReason::Redirect, format!("invalid redirect to {:?}: {why}", config::mask_url(to)))
        };
        let current = url::Url::parse(&format!("{}{}", self.endpoint, self.path)).map_err(|e| bad(&e))?;
        let next = current.join(to).map_err(|e| bad(&e))?;
        let (https, host) = match (next.scheme(), next.host_str()) {
            ("http", Some(host)) => (false, host),
            ("https", Some(host)) => (true, host),
            _ => return Err(bad(&"only http and https are supported")),
        };
        let port = next.port_or_known_default().unwrap_or(if https { 443 } else { 80 });
        let query = next.query().map(|query| format!("?{query}")).unwrap_or_default();
        let is_same_host = self.same_host && current.origin() == next.origin();
        let address = if is_same_host { self.endpoint.address.clone() } else { format!("{host}:{port}").into() };
        let path = format!("{}{query}", next.path());
        let is_port_implied = if is_same_host { self.is_port_implied } else { next.port().is_none() };
        Ok(RequestTarget {
            endpoint: ServerOrigin { https, address },
            is_port_implied,
            path,
            same_host: is_same_host,
            ..self
        })
    }
}

/// Formats a duration in seconds as Prometheus does, such as `10` or `0.5`.
fn seconds(timeout: Duration) -> String {
    timeout.as_secs_f64().to_string()
}

fn secret_header(text: &str) -> Result<HeaderValue, FetchError> {
    let mut value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| {
        FetchError::new(
            FailureReason::Credential,
            "the credential contains characters that are invalid in an HTTP header",
        )
    })?;
    value.set_sensitive(true);
    Ok(value)
}
