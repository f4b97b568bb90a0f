//! The client side of an OTLP connection on plain hyper: gRPC over HTTP/2 with prior knowledge, or OTLP over HTTP/1.1.
//!
//! Requests are already encoded, and only the status of a response is decoded. A broken connection is reopened by its
//! next user. There is no TLS.

use crate::send_log::{Outcome, Refusal};
use crate::wire::{self, Value, messages};
use crate::{Compression, Protocol, Signal};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Mutex;

/// The maximum size of a response's body, which holds only a status message.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub protocol: Protocol,
    pub address: SocketAddr,
    /// The local address to bind. With `None`, the kernel chooses one.
    pub source: Option<Ipv4Addr>,
    pub signal: Signal,
    pub compression: Compression,
}

/// A connection that is reopened when it breaks. gRPC requests share it, and HTTP/1.1 requests take turns.
pub(crate) struct Connection {
    target: Target,
    held: Mutex<Option<Channel>>,
}

pub(crate) enum Channel {
    Grpc(http2::SendRequest<Full<Bytes>>),
    Http(http1::SendRequest<Full<Bytes>>),
}

impl Connection {
    pub(crate) fn new(target: Target) -> Connection {
        Connection { target, held: Mutex::new(None) }
    }

    /// Returns an open channel. It retries connecting forever, so the caller must set a timeout.
    pub(crate) async fn channel(&self, failed: impl Fn(&io::Error)) -> Channel {
        loop {
            let mut held = self.held.lock().await;
            if let Some(channel) = alive(held.take()).await {
                *held = channel.share();
                return channel;
            }
            match connect(&self.target).await {
                Ok(channel) => {
                    *held = channel.share();
                    return channel;
                }
                Err(e) => failed(&e),
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    /// Makes an HTTP/1.1 channel available again after its request.
    pub(crate) async fn put_back(&self, channel: Channel) {
        if matches!(channel, Channel::Http(_)) {
            *self.held.lock().await = Some(channel);
        }
    }
}

/// Returns the channel if its connection still accepts requests.
async fn alive(channel: Option<Channel>) -> Option<Channel> {
    let mut channel = channel?;
    let ready = match &mut channel {
        Channel::Grpc(send) => send.ready().await,
        Channel::Http(send) => send.ready().await,
    };
    ready.is_ok().then_some(channel)
}

async fn connect(target: &Target) -> io::Result<Channel> {
    let socket = match target.source {
        None => TcpStream::connect(target.address).await?,
        Some(source) => {
            let socket = TcpSocket::new_v4()?;
            socket.bind((source, 0).into())?;
            socket.connect(target.address).await?
        }
    };
    socket.set_nodelay(true)?;
    let io = TokioIo::new(socket);
    match target.protocol {
        Protocol::Grpc => {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.initial_stream_window_size(1 << 20).max_frame_size(1 << 20);
            let (send, connection) = builder.handshake(io).await.map_err(io::Error::other)?;
            tokio::spawn(connection);
            Ok(Channel::Grpc(send))
        }
        Protocol::Http => {
            let (send, connection) = http1::handshake(io).await.map_err(io::Error::other)?;
            tokio::spawn(connection);
            Ok(Channel::Http(send))
        }
    }
}

impl Channel {
    /// Returns a handle for concurrent requests, which HTTP/1.1 does not support.
    fn share(&self) -> Option<Channel> {
        match self {
            Channel::Grpc(send) => Some(Channel::Grpc(send.clone())),
            Channel::Http(_) => None,
        }
    }

    /// Sends one export request. `body` holds the gRPC frame or the HTTP body.
    pub(crate) async fn export(&mut self, target: &Target, body: Bytes, timeout: Duration) -> Outcome {
        let request = request(target, body);
        let call = async {
            match self {
                Channel::Grpc(send) => send.send_request(request).await,
                Channel::Http(send) => send.send_request(request).await,
            }
        };
        let exchange = async {
            match call.await {
                Ok(response) => read(target.protocol, response).await,
                Err(e) => Outcome::Unanswered(error_chain(&e)),
            }
        };
        match tokio::time::timeout(timeout, exchange).await {
            Ok(outcome) => outcome,
            Err(_) => Outcome::Unanswered("deadline".into()),
        }
    }
}

fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        text.push_str(": ");
        text.push_str(&inner.to_string());
        source = inner.source();
    }
    text
}

fn request(target: &Target, body: Bytes) -> Request<Full<Bytes>> {
    let encoding = match target.compression {
        Compression::None => None,
        Compression::Gzip => Some(HeaderValue::from_static("gzip")),
        Compression::Zstd => Some(HeaderValue::from_static("zstd")),
    };
    let path = match (target.protocol, target.signal) {
        (Protocol::Grpc, Signal::Logs) => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
        (Protocol::Grpc, Signal::Traces) => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        (Protocol::Http, Signal::Logs) => "/v1/logs",
        (Protocol::Http, Signal::Traces) => "/v1/traces",
    };
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = http::Method::POST;
    let headers = request.headers_mut();
    if target.protocol == Protocol::Grpc {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        encoding.map(|e| headers.insert("grpc-encoding", e));
        let uri = http::Uri::builder().scheme("http").authority(target.address.to_string()).path_and_query(path);
        *request.uri_mut() = uri.build().unwrap_or_default();
    } else {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        encoding.map(|e| headers.insert(header::CONTENT_ENCODING, e));
        if let Ok(host) = HeaderValue::from_bytes(target.address.to_string().as_bytes()) {
            headers.insert(header::HOST, host);
        }
        *request.uri_mut() = http::Uri::from_static(path);
    }
    request
}

async fn read(protocol: Protocol, response: Response<Incoming>) -> Outcome {
    let (parts, body) = response.into_parts();
    let collected = match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
        Ok(collected) => collected,
        Err(e) => return Outcome::Unanswered(format!("failed to read the response: {e}")),
    };
    match protocol {
        Protocol::Grpc => {
            let trailers = collected.trailers().cloned().unwrap_or_default();
            grpc_outcome(parts.status, &parts.headers, &trailers)
        }
        Protocol::Http if parts.status.is_success() => Outcome::Acked,
        Protocol::Http => {
            let after =
                parts.headers.get(header::RETRY_AFTER).and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok());
            let text = collected.to_bytes();
            let message = messages(&text, 2).next().and_then(Result::ok).unwrap_or(&text);
            Outcome::Refused(Refusal {
                code: parts.status.as_u16(),
                message: String::from_utf8_lossy(message).into_owned(),
                retry_after_ms: after.map(|s: u64| s.saturating_mul(1_000)),
            })
        }
    }
}

fn grpc_outcome(status: StatusCode, headers: &HeaderMap, trailers: &HeaderMap) -> Outcome {
    let find = |name: &str| trailers.get(name).or_else(|| headers.get(name));
    let Some(code) = find("grpc-status").and_then(|v| v.to_str().ok()).and_then(|v| v.parse::<u16>().ok()) else {
        return Outcome::Unanswered(format!("HTTP {status} without grpc-status"));
    };
    if code == 0 {
        return Outcome::Acked;
    }
    let details = find("grpc-status-details-bin").and_then(|v| wire::base64_decode(v.as_bytes()));
    Outcome::Refused(Refusal {
        code,
        message: find("grpc-message").map(|v| String::from_utf8_lossy(v.as_bytes()).into_owned()).unwrap_or_default(),
        retry_after_ms: details.and_then(|d| retry_delay_ms(&d)),
    })
}

/// Returns the delay of the `RetryInfo` in the details of a `google.rpc.Status`.
fn retry_delay_ms(status: &[u8]) -> Option<u64> {
    messages(status, 3).filter_map(Result::ok).find_map(|any| {
        let url = messages(any, 1).next()?.ok()?;
        if !url.ends_with(b"google.rpc.RetryInfo") {
            return None;
        }
        let info = messages(any, 2).next()?.ok()?;
        let delay = messages(info, 1).next().unwrap_or(Ok(&[])).ok()?;
        let mut ms = 0u64;
        for field in wire::Fields(delay) {
            match field.ok()? {
                (1, Value::Int(seconds)) => ms = ms.saturating_add(seconds.saturating_mul(1_000)),
                (2, Value::Int(nanos)) => ms = ms.saturating_add(nanos / 1_000_000),
                _ => {}
            }
        }
        Some(ms)
    })
}
