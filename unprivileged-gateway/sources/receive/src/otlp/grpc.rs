//! Receives OTLP over gRPC.
//!
//! This module parses the message framing itself, because a generated service would buffer and decompress the whole
//! message before memory can be reserved for it. Statuses and their encoding come from tonic.
//!
//! Limitation: only the parts of gRPC that OTLP needs are implemented. Methods are unary, and responses are not
//! compressed.

use super::original::{Message, decompress};
use super::request::{Accepted, Caller, ReceiverContext};
use super::{push, via};
use crate::listener::body::{Reader, STEP};
use crate::listener::call::Call;
use crate::listener::decompress::{ContentCoding, GRPC_ENCODINGS};
use crate::listener::errors::RequestError;
use crate::listener::refused_senders::Explanation;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::{Body, Frame};
use model::signal::Signal;
use std::convert::Infallible;
use std::fmt::Display;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use store::enrich::Sender;
use store::intake::FrameSink;
use telemetry::source::Source;
use tonic::{Code, Status};

/// The size of the compression flag and the length that precede every message.
const PREFIX_BYTES: usize = 5;

/// Returns the signal that a gRPC method exports.
fn signal_of(path: &str) -> Option<Signal> {
    match path {
        "/opentelemetry.proto.collector.logs.v1.LogsService/Export" => Some(Signal::Logs),
        "/opentelemetry.proto.collector.trace.v1.TraceService/Export" => Some(Signal::Traces),
        "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export" => Some(Signal::Metrics),
        "/opentelemetry.proto.collector.profiles.v1development.ProfilesService/Export" | push::PATH => {
            Some(Signal::Profiles)
        }
        _ => None,
    }
}

/// Handles one request. It neither fails nor panics, whatever the peer has sent.
pub(super) async fn respond<I, B>(
    shared: &ReceiverContext<I>,
    peer: IpAddr,
    request: Request<B>,
) -> Response<ResponseBody>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    if !is_grpc(&request) {
        return not_grpc();
    }
    let signal = signal_of(request.uri().path());
    let mut call = Call::start(&*shared.counters, Source::OtlpGrpc, signal);
    let (code, response) = match export(shared, peer, request, &mut call).await {
        Ok(taken) => match taken.explanation() {
            Some(explanation) => (Code::Ok, explanation.attach(Response::new(ResponseBody::full(taken)))),
            None => (Code::Ok, Response::new(ResponseBody::full(taken))),
        },
        Err(error) => {
            call.refused(&error);
            (error.status().code(), refused(&error))
        }
    };
    call.responded(code as u16);
    with_type(response)
}

pub(super) fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    let rest = kind.strip_prefix(b"application/grpc".as_slice());
    request.method() == Method::POST && rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Returns a plain HTTP error, as the gRPC specification requires, so that other clients understand it too.
fn not_grpc() -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    Explanation::fixed(response.status(), "this port accepts only gRPC").attach(response)
}

fn with_type(mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

fn refused(error: &RequestError) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::empty());
    if error.status().add_header(response.headers_mut()).is_err() {
        // The message is not a valid header value; send the code alone.
        let _ = Status::new(error.status().code(), "").add_header(response.headers_mut());
    }
    if let RequestError::Compression(_) = error {
        response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static(GRPC_ENCODINGS));
    }
    error.explanation(error.http()).attach(response)
}

async fn export<I, B>(
    shared: &ReceiverContext<I>,
    peer: IpAddr,
    request: Request<B>,
    call: &mut Call<'_>,
) -> Result<Accepted, RequestError>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let Some(signal) = call.signal else { return Err(RequestError::Unserved("unknown method".into())) };
    if !shared.intake.serves(signal) {
        let text = format!("{signal} are not accepted because no destination is configured for them");
        return Err(RequestError::Unserved(text));
    }

    let tenant = shared.authorizer.admit(request.headers())?;
    let named = request.headers().get("grpc-encoding").map_or("", |value| value.to_str().unwrap_or("?"));
    let coding = ContentCoding::of_grpc(named)?;
    let sender = Sender::new(peer, via::of(request.headers()));
    let connection = via::own_connection(&request, sender.via);
    let is_push = request.uri().path() == push::PATH;
    let mut reader = Reader::new(request.into_body(), &shared.budget);
    let message = message(&mut reader, coding, shared.max_request).await;
    call.wire_bytes = reader.taken;
    let message = message?;
    if is_push {
        shared.offer_push(Source::OtlpGrpc, sender, &tenant, &message.bytes, reader.memory).await?;
        return Ok(Accepted::default());
    }
    shared.offer(Source::OtlpGrpc, signal, Caller { sender, connection, tenant }, message, None, reader.memory).await
}

/// Reads and decompresses the single message of a request.
async fn message<B>(reader: &mut Reader<B>, coding: Option<ContentCoding>, max: usize) -> Result<Message, RequestError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let (prefix, first) = prefix(reader).await?;
    let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]) as usize;
    if length > max {
        return Err(RequestError::TooLarge(format!(
            "the message has {length} bytes, but the maximum is {max}; send smaller batches"
        )));
    }
    // Reserve what has been read and at most one step of the rest, because the length is only a claim so far.
    reader.memory.reach(reader.taken + (length.saturating_sub(first.len()) as u64).min(STEP)).await?;
    if first.len() > length {
        return Err(RequestError::Malformed("the unary request has more than one message".into()));
    }
    let message = reader.gather(first, Some(length), max).await?;
    if !reader.ends().await? {
        return Err(RequestError::Malformed("the unary request has more than one message".into()));
    }
    match (prefix[0], coding) {
        (0, _) => Ok(message.into()),
        (1, Some(coding)) => decompress(coding, message, max, &mut reader.memory).await,
        (1, None) => Err(RequestError::Malformed("the message is compressed, but grpc-encoding is not set".into())),
        _ => Err(RequestError::Malformed("invalid gRPC message: the compression flag must be 0 or 1".into())),
    }
}

/// Reads the five-byte prefix of the message. Also returns the bytes that arrived after it.
async fn prefix<B>(reader: &mut Reader<B>) -> Result<([u8; PREFIX_BYTES], Bytes), RequestError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let mut got = Bytes::new();
    loop {
        if let Some(prefix) = got.first_chunk::<PREFIX_BYTES>() {
            return Ok((*prefix, got.slice(PREFIX_BYTES..)));
        }
        let Some(chunk) = reader.chunk().await? else {
            return Err(RequestError::Malformed("the request ended before its gRPC message".into()));
        };
        got = if got.is_empty() {
            chunk
        } else {
            let mut joined = BytesMut::from(&got[..]);
            joined.extend_from_slice(&chunk);
            joined.freeze()
        };
    }
}

/// A response body with a message and trailers. After an error it is empty, and the status is in the headers.
pub(super) struct ResponseBody {
    message: Option<Bytes>,
    trailers: bool,
}

impl ResponseBody {
    fn full(taken: Accepted) -> ResponseBody {
        let response = taken.response();
        // The prefix is a compression flag of 0 and the length.
        let mut message = Vec::with_capacity(PREFIX_BYTES + response.len());
        message.push(0);
        message.extend_from_slice(&(response.len() as u32).to_be_bytes());
        message.extend_from_slice(&response);
        ResponseBody { message: Some(message.into()), trailers: true }
    }

    fn empty() -> ResponseBody {
        ResponseBody { message: None, trailers: false }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(message) = self.message.take() {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        if !self.trailers {
            return Poll::Ready(None);
        }
        self.trailers = false;
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.message.is_none() && !self.trailers
    }
}
