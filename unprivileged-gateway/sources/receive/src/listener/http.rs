//! Serves HTTP/1.1 and HTTP/2 on a connection, and passes each request to a [`Handler`].
//!
//! Headers, streams, buffers and idle times are limited here. The handler limits the bodies ([`super::body`]).
//! A connection beyond the limits of [`super::limits`] is *brief*: it is closed after its first request.

use super::connection::{BRIEF_IDLE, Connection, HANDSHAKE, REPLACED_DRAIN, Service, Stream};
use super::header_timeout::HeaderTimer;
use super::http2_preface;
use super::numbers::ConnectionNumber;
use super::refused_senders::{Explanation, RefusedSenders, RequestHead};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body::Body;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use net::tls;
use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use telemetry::source::Source;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The maximum total size of the header names and values of one request. A web page's has the site's cookies.
const HEADER_BYTES_MAX: usize = 32 << 10;
const HEADERS_MAX: usize = 100;
/// The maximum number of concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 128;
/// The maximum size of an HTTP/2 frame. One frame per request instead of ten made a difference of 45 % in peak
/// throughput.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The maximum time for which an HTTP/1.1 connection may be idle between two requests.
const HTTP_IDLE: Duration = Duration::from_secs(75);
/// An HTTP/2 peer that is silent for this long is pinged, and closed if it does not respond.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of the read buffer of an HTTP/1.1 connection, in bytes.
const HTTP_BUFFER_MAX: usize = 512 << 10;

const USES_TLS: &str = "the sender uses TLS on a plain port; turn it off there, or add `tls` to the listener";

/// A protocol on top of HTTP.
pub(crate) trait Handler: Send + Sync + 'static {
    type Body: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static;

    /// See [`Service::source`].
    fn source(key: &str) -> Source;

    /// If a listener accepts only HTTP/2, returns the error message for HTTP/1.1 clients.
    fn refuses_http1(_: Source) -> Option<&'static str> {
        None
    }

    /// Responds to one request. It never fails, whatever the peer has sent.
    fn respond(
        &self,
        source: Source,
        peer: IpAddr,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Self::Body>> + Send;
}

/// Whether HTTP/1.1 connections stay open between requests. Clones share the state.
///
/// HTTP/1.1 has no GOAWAY, so closing an idle connection can fail a request that is in transit. A gateway that is about
/// to stop therefore closes each connection after a response.
#[derive(Clone, Default)]
pub struct KeepAlive {
    is_disabled: Arc<AtomicBool>,
}

impl KeepAlive {
    pub fn disable(&self) {
        self.is_disabled.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn response(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

pub(crate) fn text(status: StatusCode, why: &str) -> Response<Full<Bytes>> {
    let response = response(status, "text/plain; charset=utf-8", format!("{why}\n").into());
    if status.is_success() { response } else { Explanation::fixed(status, why).attach(response) }
}

/// The [`Service`] of a handler.
pub(crate) struct Http<H>(pub(crate) Arc<H>);

impl<H: Handler> Service for Http<H> {
    fn source(key: &str) -> Source {
        H::source(key)
    }

    fn alpn(source: Source) -> &'static [&'static [u8]] {
        if H::refuses_http1(source).is_some() { &[tls::ALPN_HTTP2] } else { &[tls::ALPN_HTTP1, tls::ALPN_HTTP2] }
    }

    async fn serve(&self, stream: impl Stream, connection: Connection) {
        let http1_refusal = H::refuses_http1(connection.source);
        let is_http2_only = http1_refusal.is_some();
        let idle = if connection.admitted.is_brief {
            BRIEF_IDLE
        } else if is_http2_only {
            HANDSHAKE
        } else {
            HTTP_IDLE
        };
        // The first bytes tell HTTP/2 from HTTP/1.1. The result is `None` if the peer disconnects or is too slow.
        let stream = tokio::select! {
            biased;
            stream = http2_preface::read(stream, idle, HANDSHAKE) => stream,
            () = connection.stopped(), if !is_http2_only => return,
        };
        let Some(stream) = stream else {
            if is_http2_only {
                connection.count_failed_handshake();
            }
            return;
        };

        if stream.is_http2() {
            serve_http2(stream, self.0.clone(), connection).await;
        } else if let Some(text) = http1_refusal {
            if !stream.is_http1_read() {
                connection.list_as_refused(if stream.is_tls() { USES_TLS } else { text });
            }
            let _ = timeout(HANDSHAKE, stream.refuse_http1(text)).await;
            connection.count_failed_handshake();
        } else {
            serve_http1(stream, self.0.clone(), connection).await;
        }
    }
}

/// Responds to the requests of one connection.
struct Responder<H> {
    handler: Arc<H>,
    source: Source,
    peer: IpAddr,
    number: Option<ConnectionNumber>,
    refused_senders: RefusedSenders,
}

impl<H: Handler> Responder<H> {
    fn new(handler: Arc<H>, accepted: &Connection) -> Arc<Responder<H>> {
        Arc::new(Responder {
            handler,
            source: accepted.source,
            peer: accepted.admitted.peer,
            number: accepted.number(),
            refused_senders: accepted.shared.refused_senders.clone(),
        })
    }

    /// Adds the number by which the probe's reports link a request to the process that has sent it.
    fn prepare(&self, request: &mut Request<Incoming>) -> RequestHead {
        if let Some(number) = self.number {
            request.extensions_mut().insert(number);
        }
        RequestHead::of(request)
    }

    fn finish(&self, head: &RequestHead, response: &Response<H::Body>) {
        self.refused_senders.check(self.source, self.peer, head, response);
    }
}

async fn serve_http2(stream: impl Stream, handler: Arc<impl Handler>, accepted: Connection) {
    let source = accepted.source;
    let window = accepted.admitted.window() as u32;
    let request_arrived = Arc::new(Notify::new());
    let notifier = request_arrived.clone();
    let responder = Responder::new(handler, &accepted);
    let service = service_fn(move |mut request: Request<Incoming>| {
        let responder = responder.clone();
        notifier.notify_one();
        // The future has several kilobytes. Unless it is boxed, it is copied at each step of spawning a task.
        Box::pin(async move {
            let head = responder.prepare(&mut request);
            let response = responder.handler.respond(source, responder.peer, request).await;
            responder.finish(&head, &response);
            Ok::<_, Infallible>(response)
        })
    });

    // gRPC has no use for a date, and each new one would be compressed and kept in the connection's table of headers.
    let is_grpc_listener = source == Source::OtlpGrpc;
    let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    builder
        .auto_date_header(!is_grpc_listener)
        .timer(TokioTimer::new())
        .initial_stream_window_size(window)
        .initial_connection_window_size(window)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_header_list_size(HEADER_BYTES_MAX as u32)
        .max_concurrent_streams(STREAMS_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        _ = connection.as_mut() => return,
        () = accepted.aged() => {}
        () = request_arrived.notified(), if accepted.admitted.is_brief => {}
        () = accepted.stopped() => {}
    }
    // After GOAWAY, the peer finishes its open requests here and sends new ones on a new connection.
    connection.as_mut().graceful_shutdown();
    let _ = timeout(REPLACED_DRAIN, connection).await;
}

/// The library responds to a request whose head it cannot read, so no handler sees that.
fn list_unreadable_request(accepted: &Connection, served: hyper::Result<()>, is_tls: bool) {
    match served {
        Err(_) if is_tls => accepted.list_as_refused(USES_TLS),
        Err(error) if error.is_parse_too_large() => {
            accepted.list_as_refused(&format!(
                "a request exceeds {HEADERS_MAX} headers or {HEADER_BYTES_MAX} bytes of them (431)"
            ));
        }
        Err(error) if error.is_parse() => accepted.list_as_refused("the sender does not speak HTTP on this port"),
        _ => {}
    }
}

async fn serve_http1(stream: http2_preface::Prefixed<impl Stream>, handler: Arc<impl Handler>, accepted: Connection) {
    let Connection { source, old_at, .. } = accepted;
    let is_brief = accepted.admitted.is_brief;
    let timer = HeaderTimer::new();
    let responder = Responder::new(handler, &accepted);
    let header_timer = timer.clone();
    let keep_alive = accepted.shared.keep_alive.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        let responder = responder.clone();
        let header_timer = header_timer.clone();
        let keep_alive = keep_alive.clone();
        async move {
            // The timeout for headers is suspended while this guard lives.
            let _busy = header_timer.head_is_read();
            let head = responder.prepare(&mut request);
            let mut response = responder.handler.respond(source, responder.peer, request).await;
            responder.finish(&head, &response);
            let is_too_old = || old_at.is_some_and(|at| Instant::now() >= at);
            if is_brief || is_too_old() || keep_alive.is_disabled.load(Ordering::Relaxed) {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });

    let is_tls = stream.is_tls();
    let io = TokioIo::new(stream.timed(timer.clone()));
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP_IDLE)
        .max_headers(HEADERS_MAX)
        .max_header_size(HEADER_BYTES_MAX)
        .max_buf_size((accepted.admitted.window() as usize).min(HTTP_BUFFER_MAX));
    let mut connection = pin!(builder.serve_connection(io, service));
    tokio::select! {
        // If the first bytes of a request were read, it must begin before a stop is noticed.
        biased;
        served = connection.as_mut() => return list_unreadable_request(&accepted, served, is_tls),
        () = timer.head_is_late() => return,
        () = accepted.stopped() => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = timeout(REPLACED_DRAIN, connection).await;
}
