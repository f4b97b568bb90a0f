//! The endpoints: HTTP/1.1 for Loki, OTLP, Pyroscope, remote write and control, HTTP/2 for OTLP gRPC.
//!
//! Each connection has a task. A request is read completely and decoded. Then the active fault delays or replaces the
//! response, or the simulated server validates the request ([`super::server`]).

use super::decode::{self, Decoded};
use super::fault::{Fault, FaultDecision, InvalidResponse, loki_text};
use super::record::RecordKind;
use super::{SinkContext, control, profile, pyroscope, series, server};
use crate::server::accept_loop;
use crate::wire::{self, Malformed};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io::Write as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::{TcpListener, TcpStream};

/// The maximum size of a request's body in bytes, before decompression.
const BODY_MAX: usize = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListenerKind {
    Loki,
    OtlpGrpc,
    OtlpHttp,
    Pyroscope,
    RemoteWrite,
    Control,
}

impl ListenerKind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            ListenerKind::Loki => "loki",
            ListenerKind::OtlpGrpc => "otlp/grpc",
            ListenerKind::OtlpHttp => "otlp/http",
            ListenerKind::Pyroscope => "pyroscope",
            ListenerKind::RemoteWrite => "remote_write",
            ListenerKind::Control => "control",
        }
    }
}

pub(super) type SinkResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// Closes the connection without a response.
#[derive(Debug)]
struct ConnectionClosed;

impl std::fmt::Display for ConnectionClosed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the connection was closed deliberately")
    }
}

impl std::error::Error for ConnectionClosed {}

pub(super) async fn serve(listener: TcpListener, kind: ListenerKind, shared: Arc<SinkContext>) {
    accept_loop(listener, |socket| connection(socket, kind, shared.clone())).await;
}

async fn connection(socket: TcpStream, kind: ListenerKind, shared: Arc<SinkContext>) {
    let io = TokioIo::new(socket);
    let service = service_fn(move |request| handle_request(request, kind, shared.clone()));
    // Errors of a client's connection are ignored; its requests are recorded already.
    if kind == ListenerKind::OtlpGrpc {
        let mut http2 = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http2.initial_stream_window_size(8 << 20).initial_connection_window_size(24 << 20).max_frame_size(1 << 20);
        let _ = http2.serve_connection(io, service).await;
    } else {
        let mut http1 = hyper::server::conn::http1::Builder::new();
        let _ = http1.timer(TokioTimer::new()).serve_connection(io, service).await;
    }
}

async fn handle_request(
    request: Request<Incoming>,
    kind: ListenerKind,
    shared: Arc<SinkContext>,
) -> Result<SinkResponse, ConnectionClosed> {
    let (parts, body) = request.into_parts();
    let Ok(body) = Limited::new(body, BODY_MAX).collect().await else { return Err(ConnectionClosed) };
    let body = body.to_bytes();
    if kind == ListenerKind::Control {
        return Ok(control::handle_request(&parts.method, &parts.uri, &body, &shared));
    }
    if kind == ListenerKind::Pyroscope {
        return profiles(&parts, &body, &shared).await;
    }
    if kind == ListenerKind::RemoteWrite {
        return metrics(&parts.method, parts.uri.path(), &parts.headers, &body, &shared).await;
    }
    let Some(lane) = lane(kind, &parts.method, parts.uri.path()) else {
        return Ok(match kind {
            ListenerKind::OtlpGrpc => grpc(12, "unknown method", None),
            _ => plain(StatusCode::NOT_FOUND, "unknown path\n"),
        });
    };
    shared.record.lock().listener(kind.name()).requests += 1;
    let wire_bytes = body.len() as u64;
    let decoded = decode_request(kind, lane, &parts.headers, &body);
    drop(body);
    let request = match decoded {
        Ok(request) => request,
        Err(malformed) => {
            shared.record.lock().listener(kind.name()).malformed += 1;
            return Ok(server::malformed(&shared, kind, &parts.headers, &malformed.to_string()));
        }
    };
    match shared.faults.apply(kind.name(), &request.streams).await {
        FaultDecision::Serve if shared.settings().accept_all => {
            keep(&shared, kind, &request, wire_bytes, &|_| true);
            Ok(if kind == ListenerKind::Loki {
                plain(StatusCode::NO_CONTENT, "")
            } else {
                server::accepted(kind, &parts.headers)
            })
        }
        FaultDecision::Serve if kind == ListenerKind::Loki => Ok(server::loki(&shared, &request, wire_bytes)),
        FaultDecision::Serve => Ok(server::otlp(&shared, kind, &parts.headers, &request, wire_bytes)),
        FaultDecision::Fail(fault) => fail(&shared, kind, &request, wire_bytes, &fault),
    }
}

/// Handles Pyroscope's push service (unary Connect) and the `/ingest` endpoint of SDKs.
async fn profiles(parts: &Parts, body: &Bytes, shared: &SinkContext) -> Result<SinkResponse, ConnectionClosed> {
    let kind = ListenerKind::Pyroscope;
    let ingested = parts.uri.path() == "/ingest";
    if parts.method != Method::POST || !ingested && parts.uri.path() != "/push.v1.PusherService/Push" {
        return Ok(plain(StatusCode::NOT_FOUND, "unknown path\n"));
    }
    shared.record.lock().listener(kind.name()).requests += 1;
    let query = parts.uri.query().unwrap_or("");
    let content_type = parts.headers.get("content-type");
    let content_type = content_type.and_then(|kind| kind.to_str().ok()).unwrap_or("");
    let pushed = if ingested {
        Ok(pyroscope::ingested(query, content_type, body).into_iter().collect())
    } else {
        pyroscope::decode(body)
    };
    let Ok(pushed) = pushed else {
        shared.record.lock().listener(kind.name()).malformed += 1;
        return Ok(connect_error(400, "not a push.v1.PushRequest"));
    };
    let sent =
        || profile::Ingested { query: query.to_owned(), content_type: content_type.to_owned(), body: body.to_vec() };
    match shared.faults.apply(kind.name(), &[]).await {
        FaultDecision::Serve if ingested => Ok(server::ingest(shared, pushed.first(), sent())),
        FaultDecision::Serve => Ok(server::profiles(shared, &pushed, body.len() as u64)),
        FaultDecision::Fail(fault) => {
            let status = fault.status.unwrap_or(503);
            let mut record = shared.record.lock();
            if fault.stores && ingested {
                record.profiles.ingest(sent());
            } else if fault.stores {
                record.profiles.add(pyroscope::unchecked(&pushed));
            }
            *record.listener(kind.name()).faulted.entry(status).or_default() += 1;
            drop(record);
            match fault.invalid {
                Some(InvalidResponse::Close) => Err(ConnectionClosed),
                _ => Ok(connect_error(status, fault.text.as_deref().unwrap_or("requested by the test"))),
            }
        }
    }
}

/// Handles Prometheus remote write 1.0 and 2.0.
async fn metrics(
    method: &Method,
    path: &str,
    headers: &HeaderMap,
    body: &Bytes,
    shared: &SinkContext,
) -> Result<SinkResponse, ConnectionClosed> {
    let kind = ListenerKind::RemoteWrite;
    if method != Method::POST || !matches!(path, "/api/v1/write" | "/api/v1/push") {
        return Ok(plain(StatusCode::NOT_FOUND, "unknown path\n"));
    }
    shared.record.lock().listener(kind.name()).requests += 1;
    let content = headers.get(http::header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    let is_v2 = content.ends_with("io.prometheus.write.v2.Request");
    let is_named = shared.faults.current().stream.is_some();
    let read = decode::decompress("snappy", body).and_then(|raw| {
        let named = if is_named { series::named(is_v2, &raw)? } else { Vec::new() };
        Ok((raw.len(), series::read(is_v2, &raw)?, named))
    });
    let Ok((decoded_bytes, written, named)) = read else {
        shared.record.lock().listener(kind.name()).malformed += 1;
        return Ok(plain(StatusCode::BAD_REQUEST, "not a remote-write request with sorted labels\n"));
    };
    let items = written.samples + written.histograms;
    let store = || {
        let mut record = shared.record.lock();
        let listener = record.listener(kind.name());
        listener.wire_bytes += body.len() as u64;
        listener.decoded_bytes += decoded_bytes as u64;
        listener.records += items;
        record.touch();
        drop(record);
        shared.series.lock().store(&written)
    };
    let stored = match shared.faults.apply(kind.name(), &named).await {
        FaultDecision::Serve => store(),
        FaultDecision::Fail(fault) => {
            if fault.stores {
                let _ = store();
            }
            let status = fault.status.unwrap_or(503);
            *shared.record.lock().listener(kind.name()).faulted.entry(status).or_default() += 1;
            return match fault.invalid {
                Some(InvalidResponse::Close) => Err(ConnectionClosed),
                _ => Ok(refusal(
                    kind,
                    status,
                    fault.text.as_deref().unwrap_or("requested by the test"),
                    fault.retry_after_s,
                )),
            };
        }
    };
    let (mut response, count) = match stored {
        Ok(()) => (plain(StatusCode::NO_CONTENT, ""), items),
        Err((why, stored)) => (plain(StatusCode::BAD_REQUEST, why), stored),
    };
    if is_v2 {
        // Histograms are counted as samples, since a sender only needs the sum.
        response.headers_mut().insert("x-prometheus-remote-write-samples-written", HeaderValue::from(count));
    }
    Ok(response)
}

fn connect_error(status: u16, text: &str) -> SinkResponse {
    let code = match status {
        400 => "invalid_argument",
        429 => "resource_exhausted",
        _ => "unavailable",
    };
    let body = serde_json::json!({ "code": code, "message": text }).to_string();
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    typed(status, "application/json", body.into_bytes())
}

/// Returns the kind of record that a path accepts, or `None` if this listener does not serve the path.
fn lane(kind: ListenerKind, method: &Method, path: &str) -> Option<RecordKind> {
    if method != Method::POST {
        return None;
    }
    match (kind, path) {
        (ListenerKind::Loki, "/loki/api/v1/push" | "/api/prom/push") => Some(RecordKind::Loki),
        (ListenerKind::Loki, "/otlp/v1/logs") => Some(RecordKind::OtlpLogs),
        (ListenerKind::OtlpHttp, "/v1/logs") => Some(RecordKind::OtlpLogs),
        (ListenerKind::OtlpHttp, "/v1/traces") => Some(RecordKind::OtlpTraces),
        (ListenerKind::OtlpGrpc, "/opentelemetry.proto.collector.logs.v1.LogsService/Export") => {
            Some(RecordKind::OtlpLogs)
        }
        (ListenerKind::OtlpGrpc, "/opentelemetry.proto.collector.trace.v1.TraceService/Export") => {
            Some(RecordKind::OtlpTraces)
        }
        _ => None,
    }
}

fn decode_request(
    kind: ListenerKind,
    lane: RecordKind,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Decoded, Malformed> {
    let header = |name: &str| headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or("");
    match kind {
        ListenerKind::Loki if lane == RecordKind::Loki => decode::loki(decode::decompress("snappy", body)?),
        ListenerKind::OtlpGrpc => {
            let (compressed, length) = match body.split_at_checked(5).ok_or(Malformed)? {
                ([flag @ (0 | 1), a, b, c, d], rest) => (*flag == 1, (u32::from_be_bytes([*a, *b, *c, *d]), rest)),
                _ => return Err(Malformed),
            };
            let (length, message) = length;
            if message.len() != length as usize {
                return Err(Malformed);
            }
            let encoding = if compressed { header("grpc-encoding") } else { "" };
            decode::otlp(lane, false, decode::decompress(encoding, message)?)
        }
        _ => {
            let json = header("content-type").starts_with("application/json");
            decode::otlp(lane, json, decode::decompress(header("content-encoding"), body)?)
        }
    }
}

pub(super) fn keep(
    shared: &SinkContext,
    kind: ListenerKind,
    request: &Decoded,
    wire_bytes: u64,
    stored: &dyn Fn(&str) -> bool,
) {
    let mut record = shared.record.lock();
    let listener = record.listener(kind.name());
    listener.wire_bytes += wire_bytes;
    listener.decoded_bytes += request.bytes.len() as u64;
    decode::store(&mut record, &shared.faults, kind.name(), request, stored);
}

fn fail(
    shared: &SinkContext,
    kind: ListenerKind,
    request: &Decoded,
    wire_bytes: u64,
    fault: &Fault,
) -> Result<SinkResponse, ConnectionClosed> {
    let named = fault.stream.as_ref().and_then(|s| request.streams.iter().find(|l| l.contains(s.as_str())));
    if fault.stores {
        keep(shared, kind, request, wire_bytes, &|_| true);
    } else if let Some(named) = named
        && fault.status.is_none_or(|status| status < 500)
    {
        keep(shared, kind, request, wire_bytes, &|labels| labels != named);
    }
    let status = fault.status.unwrap_or(match fault.invalid {
        Some(InvalidResponse::Html) => 200,
        Some(InvalidResponse::OddStatus) => 599,
        Some(InvalidResponse::Endless) => 400,
        _ => 0,
    });
    *shared.record.lock().listener(kind.name()).faulted.entry(status).or_default() += 1;
    match fault.invalid {
        Some(InvalidResponse::Close) => return Err(ConnectionClosed),
        Some(InvalidResponse::Html) => {
            let page = "<!DOCTYPE html><html><title>Sign in</title><body>Please sign in to continue.</body></html>";
            return Ok(typed(StatusCode::OK, "text/html; charset=utf-8", page.into()));
        }
        Some(InvalidResponse::Endless) => {
            let mut response = Response::new(Endless.boxed_unsync());
            *response.status_mut() = StatusCode::BAD_REQUEST;
            return Ok(response);
        }
        Some(InvalidResponse::OddStatus) | None => {}
    }
    let text = fault.text.clone().unwrap_or_else(|| loki_text(status, named.map(String::as_str)));
    Ok(refusal(kind, status, &text, fault.retry_after_s))
}

fn refusal(kind: ListenerKind, status: u16, text: &str, retry_after_s: Option<u64>) -> SinkResponse {
    if kind == ListenerKind::OtlpGrpc {
        let code = match status {
            400 => 3,
            401 => 16,
            403 => 7,
            404 => 12,
            429 => 8,
            _ => 14,
        };
        return grpc(code, text, retry_after_s);
    }
    let mut response = plain(StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), text);
    if let Some(seconds) = retry_after_s {
        response.headers_mut().insert(http::header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

pub(super) fn plain(status: StatusCode, text: &str) -> SinkResponse {
    typed(status, "text/plain; charset=utf-8", text.as_bytes().to_vec())
}

pub(super) fn typed(status: StatusCode, content_type: &'static str, body: Vec<u8>) -> SinkResponse {
    let mut response = Response::new(Full::new(Bytes::from(body)).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns a unary gRPC response with a status and no message.
pub(super) fn grpc(code: u16, text: &str, retry_after_s: Option<u64>) -> SinkResponse {
    let mut response = Response::new(Full::default().boxed_unsync());
    let headers = response.headers_mut();
    headers.insert("grpc-status", HeaderValue::from(code));
    if let Ok(text) = HeaderValue::from_bytes(text.trim().as_bytes()) {
        headers.insert("grpc-message", text);
    }
    if let Some(seconds) = retry_after_s {
        // gRPC servers omit the padding.
        let details =
            HeaderValue::from_bytes(wire::base64_encode(&retry_info(code, seconds)).trim_end_matches('=').as_bytes());
        details.map(|v| headers.insert(HeaderName::from_static("grpc-status-details-bin"), v)).ok();
    }
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Returns a unary gRPC response with a message, which is compressed if `encoding` is supported.
pub(super) fn grpc_message(encoding: &str, message: &[u8]) -> SinkResponse {
    let packed = match encoding {
        "gzip" => {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(message).and_then(|()| gzip.finish()).ok()
        }
        "zstd" => zstd::stream::encode_all(message, 0).ok(),
        _ => None,
    };
    let content = packed.as_deref().unwrap_or(message);
    let mut body = vec![u8::from(packed.is_some())];
    body.extend_from_slice(&(content.len() as u32).to_be_bytes());
    body.extend_from_slice(content);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(0));
    let body = Full::new(Bytes::from(body)).with_trailers(async move { Some(Ok(trailers)) });
    let mut response = Response::new(body.boxed_unsync());
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    if let (Some(_), Ok(encoding)) = (&packed, HeaderValue::from_bytes(encoding.as_bytes())) {
        response.headers_mut().insert("grpc-encoding", encoding);
    }
    response
}

/// Encodes a `google.rpc.Status` with one `RetryInfo` in its details.
fn retry_info(code: u16, seconds: u64) -> Vec<u8> {
    let mut duration = Vec::new();
    let mut info = Vec::new();
    let mut any = Vec::new();
    let mut status = Vec::new();
    wire::put_int(&mut duration, 1, seconds);
    wire::put_bytes(&mut info, 1, &duration);
    wire::put_bytes(&mut any, 1, b"type.googleapis.com/google.rpc.RetryInfo");
    wire::put_bytes(&mut any, 2, &info);
    wire::put_int(&mut status, 1, u64::from(code));
    wire::put_bytes(&mut status, 3, &any);
    status
}

/// A body that repeats a chunk of 64 KiB for as long as the client reads.
struct Endless;

impl Body for Endless {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        static CHUNK: [u8; 65_536] = [b'x'; 65_536];
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&CHUNK)))))
    }
}
