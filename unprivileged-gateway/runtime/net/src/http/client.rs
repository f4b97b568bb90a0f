//! The HTTP client for everything but scrapes: HTTP/1.1, or HTTP/2 for gRPC.
//!
//! Each request chooses among the current addresses of its host, so requests follow a name that moves. After a failure
//! the name is resolved again. A request is retried only if none of it was written. Redirects are not followed,
//! because a server must not send our data elsewhere, and responses are read up to a limit.

use super::balance::{Balancer, Health};
use super::pool::{Link, Outgoing, Pool};
use super::{NoReply, RESPONSE_BYTES_MAX, Reply, Stage, chain};
use crate::client_tls::{Alpn, ClientTlsError};
use crate::connect::{
    CONNECTION_AGE_MAX, ConnectError, ConnectSettings, Connector, Dialer, Progress, ServerOrigin, Step,
};
use crate::dns::{DnsResolver, Freshness};
use crate::http_text::USER_AGENT;
use crate::proxy::Proxy;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use model::quantity::print_duration;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use url::{Position, Url};

/// A connection that only gets errors is kept for this long, so that quick retries do not each cost a handshake.
const AGE_MIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub struct ClientOptions {
    pub protocol: Alpn,
    /// The timeout of a whole request.
    pub timeout: Duration,
    /// The timeout of the DNS lookup, and separately of connecting up to the end of the handshake.
    pub connect_timeout: Duration,
    /// A connection that has been idle for longer is not used again.
    pub idle_max: Duration,
    /// The rest of a longer response is not read.
    pub response_bytes_max: usize,
}

impl ClientOptions {
    pub fn with_timeout(timeout: Duration) -> ClientOptions {
        ClientOptions {
            protocol: Alpn::Http1,
            timeout,
            connect_timeout: Duration::from_secs(5),
            idle_max: CONNECTION_AGE_MAX,
            response_bytes_max: RESPONSE_BYTES_MAX,
        }
    }
}

/// A client with one set of settings. Its connections run on the event loop that made the request which opened them.
pub struct HttpClient {
    connector: Connector,
    options: ClientOptions,
    pool: Pool,
    balancer: Mutex<Balancer>,
    has_failed: AtomicBool,
}

/// The progress of a request. It is kept outside the request's future, which a timeout drops.
#[derive(Default)]
struct Attempt {
    proxy: Option<Arc<Proxy>>,
    /// The step of connecting and its address. The name is being resolved while there is none.
    step: Option<(Step, SocketAddr)>,
    /// The connection on which the request may have been written.
    link: Option<Arc<Link>>,
}

impl Attempt {
    fn timed_out(&self, limit: Duration) -> NoReply {
        let (stage, missing) = match self.link {
            Some(_) => (Stage::Sent, "connected, but there was no complete response"),
            None => (Stage::NotSent, self.step.map_or(Step::Resolve, |(step, _)| step).unfinished()),
        };
        NoReply { text: format!("timed out after {}: {missing}", print_duration(limit)), stage }
    }
}

impl HttpClient {
    pub fn new(settings: ConnectSettings, options: ClientOptions) -> HttpClient {
        HttpClient::with_connector(Connector::new(settings, DnsResolver::system()), options)
    }

    pub(super) fn with_connector(connector: Connector, options: ClientOptions) -> HttpClient {
        HttpClient {
            connector,
            options,
            pool: Pool::default(),
            balancer: Mutex::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Reads the certificates now if `url` needs them, so that unusable ones are reported at startup.
    pub fn ready_for(self, url: &str) -> Result<HttpClient, ClientTlsError> {
        if url.starts_with("https://") { self.connector.load_tls().map(|()| self) } else { Ok(self) }
    }

    /// Makes the next request resolve the name and connect again.
    pub fn reconnect(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
        self.pool.close(|link| link.opened.elapsed() >= AGE_MIN);
    }

    pub async fn post(&self, url: &str, headers: HeaderMap, body: Bytes) -> Result<Reply, NoReply> {
        self.fetch(Method::POST, url, headers, body).await
    }

    /// Sends a request and reads the response. Trailers are added to its headers.
    pub async fn fetch(&self, method: Method, url: &str, headers: HeaderMap, body: Bytes) -> Result<Reply, NoReply> {
        let mut attempt = Attempt::default();
        let exchange = async { self.read(self.send(method, url, headers, body, &mut attempt).await?).await };
        let result = timeout(self.options.timeout, exchange).await;
        let result = result.unwrap_or_else(|_| Err(attempt.timed_out(self.options.timeout)));
        let mut reply = result.map_err(|failure| self.failed(&attempt, failure))?;
        self.record(&attempt, health(reply.status, &reply.headers));
        if let (407 | 502..=504, Some(proxy)) = (reply.status, &attempt.proxy) {
            reply.body = proxy.describe(&String::from_utf8_lossy(&reply.body)).into_bytes();
        }
        Ok(reply)
    }

    /// Sends a request and returns the head of the response. The caller limits the size and the time of the body.
    pub async fn stream(&self, request: Request<Bytes>) -> Result<Response<Incoming>, NoReply> {
        let mut attempt = Attempt::default();
        let (head, body) = request.into_parts();
        let url = head.uri.to_string();
        let result =
            timeout(self.options.timeout, self.send(head.method, &url, head.headers, body, &mut attempt)).await;
        let result = result.unwrap_or_else(|_| Err(attempt.timed_out(self.options.timeout)));
        let response = result.map_err(|failure| self.failed(&attempt, failure))?;
        self.record(&attempt, health(response.status().as_u16(), response.headers()));
        Ok(response)
    }

    /// The future is boxed, because each crate that awaits it would otherwise compile its own copy of the client.
    fn send<'a>(
        &'a self,
        method: Method,
        url: &'a str,
        headers: HeaderMap,
        body: Bytes,
        attempt: &'a mut Attempt,
    ) -> BoxFuture<'a, Result<Response<Incoming>, NoReply>> {
        Box::pin(self.connect_and_send(method, url, headers, body, attempt))
    }

    async fn connect_and_send(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
        attempt: &mut Attempt,
    ) -> Result<Response<Incoming>, NoReply> {
        let ClientOptions { protocol, connect_timeout, idle_max, .. } = self.options;
        let (url, origin) = parse(url)?;
        let dialer = self.connector.dialer(&origin, protocol)?;
        attempt.proxy = dialer.proxy().cloned();
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.headers_mut() = headers;
        address(&mut request, &url, protocol, dialer.forwarding_proxy().is_some()).map_err(NoReply::not_sent)?;
        if let Some(proxy) = dialer.forwarding_proxy() {
            proxy.authorize(request.headers_mut()).map_err(NoReply::not_sent)?;
        }
        let addresses = timeout(connect_timeout, self.addresses(&dialer, &origin)).await;
        let addresses = addresses.map_err(|_| attempt.timed_out(connect_timeout))??;
        let generation = dialer.generation();
        while let Some(connection) = self.pool.take(&origin, addresses[0], generation, idle_max) {
            let link = attempt.link.insert(connection.link.clone());
            match self.pool.send(connection, request).await {
                Ok(response) => return Ok(response),
                // The server has closed the connection before the request was written.
                Err(mut error) => request = error.take_message().ok_or_else(|| broken(error.error()))?,
            }
            self.pool.close(|other| std::ptr::eq(other, &**link));
            attempt.link = None;
        }
        let mut report = |progress| match progress {
            Progress::Began(step, address) => attempt.step = Some((step, address)),
            Progress::Skipped(address) => self.balancer.lock().record(address, Health::Failing, Instant::now()),
        };
        let connection = timeout(connect_timeout, dialer.connect(&addresses, &mut report)).await;
        let connection = connection.map_err(|_| attempt.timed_out(connect_timeout))??;
        let alert = connection.alert.clone();
        let connection = self.pool.add(connection, origin.clone(), generation, protocol).await;
        let unsent = |error: &hyper::Error| match alert.text() {
            Some(text) => rejected(&origin, text),
            None => NoReply { stage: Stage::NotSent, ..broken(error) },
        };
        let connection = connection.map_err(|error| unsent(&error))?;
        attempt.link = Some(connection.link.clone());
        let response = self.pool.send(connection, request).await;
        response.map_err(|error| if error.message().is_some() { unsent(error.error()) } else { broken(error.error()) })
    }

    /// Returns the addresses for a request, best first. There is at least one.
    async fn addresses(&self, dialer: &Dialer<'_>, origin: &ServerOrigin) -> Result<Vec<SocketAddr>, ConnectError> {
        let has_failed = self.has_failed.swap(false, Ordering::Relaxed);
        let found = dialer.resolve(if has_failed { Freshness::Current } else { Freshness::Recent }).await;
        // Open connections stay in use while the name briefly fails to resolve.
        let open = |error| Some(self.pool.peers(origin)).filter(|peers| !peers.is_empty()).ok_or(error);
        let mut addresses = found.or_else(open)?;
        self.balancer.lock().sort(&mut addresses, Instant::now());
        Ok(addresses)
    }

    async fn read(&self, response: Response<Incoming>) -> Result<Reply, NoReply> {
        let (head, mut incoming) = response.into_parts();
        let limit = self.options.response_bytes_max;
        let mut reply = Reply { status: head.status.as_u16(), headers: head.headers, body: Vec::new() };
        while reply.body.len() < limit
            && let Some(frame) = incoming.frame().await
        {
            match frame.map_err(|error| broken(&error))?.into_data() {
                Ok(data) => reply.body.extend_from_slice(&data[..data.len().min(limit - reply.body.len())]),
                Err(frame) => reply.headers.extend(frame.into_trailers().unwrap_or_default()),
            }
        }
        Ok(reply)
    }

    /// Closes the connection of a request without a response, and completes the description of the failure.
    fn failed(&self, attempt: &Attempt, mut failure: NoReply) -> NoReply {
        self.record(attempt, Health::Failing);
        if let Some(link) = &attempt.link {
            self.pool.close(|other| std::ptr::eq(other, &**link));
            failure = link.alert.text().map_or(failure, |text| rejected(&link.origin, text));
        }
        match &attempt.proxy {
            Some(proxy) => NoReply { text: proxy.describe(&failure.text), ..failure },
            None => failure,
        }
    }

    fn record(&self, attempt: &Attempt, health: Health) {
        self.has_failed.fetch_or(health != Health::Working, Ordering::Relaxed);
        if let Some(peer) = attempt.link.as_ref().map(|link| link.peer).or(attempt.step.map(|(_, peer)| peer)) {
            self.balancer.lock().record(peer, health, Instant::now());
        }
    }
}

/// No error repeats the URL, which may hold a secret.
fn parse(text: &str) -> Result<(Url, ServerOrigin), NoReply> {
    let url = Url::parse(text).map_err(|error| NoReply::not_sent(format!("the URL is invalid: {error}")))?;
    let origin =
        ServerOrigin::of(&url).ok_or_else(|| NoReply::not_sent("the URL must begin with http:// or https://"))?;
    Ok((url, origin))
}

/// Sets the target of a request, and the headers that it lacks.
fn address(request: &mut Outgoing, url: &Url, protocol: Alpn, is_forwarded: bool) -> http::Result<()> {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let path = &url[Position::BeforePath..Position::AfterQuery];
    let is_absolute = protocol == Alpn::Http2 || is_forwarded;
    *request.uri_mut() = if is_absolute { format!("{}://{host}{path}", url.scheme()).parse()? } else { path.parse()? };
    let headers = request.headers_mut();
    headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
    if protocol == Alpn::Http1 {
        headers.entry(header::HOST).or_insert(host.parse()?);
        headers.entry(header::ACCEPT).or_insert(HeaderValue::from_static("*/*"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let pair = model::base64::encode(&percent_decode_str(&pair).collect::<Vec<_>>());
        headers.entry(header::AUTHORIZATION).or_insert(format!("Basic {pair}").parse()?);
    }
    Ok(())
}

fn health(status: u16, headers: &HeaderMap) -> Health {
    let value = |name| headers.get(name).map(HeaderValue::as_bytes);
    match (status, value("grpc-status")) {
        // These codes are UNKNOWN, DEADLINE_EXCEEDED, INTERNAL and UNAVAILABLE.
        (500.., _) | (_, Some(b"2" | b"4" | b"13" | b"14")) => Health::Failing,
        (200..300, None | Some(b"0")) if !value("content-type").is_some_and(|kind| kind.starts_with(b"text/html")) => {
            Health::Working
        }
        _ => Health::Rejecting,
    }
}

fn broken(error: &hyper::Error) -> NoReply {
    NoReply { text: format!("the connection failed during the request: {}", chain(error)), stage: Stage::Sent }
}

fn rejected(origin: &ServerOrigin, alert: &str) -> NoReply {
    NoReply { text: format!("TLS handshake with {} failed: {alert}", origin.address), stage: Stage::Handshake }
}
