//! Receives OTLP over HTTP. Responses use the encoding of the request, and the same statuses as other OTLP receivers.

use super::original::decompress;
use super::request::{Accepted, Caller, ReceiverContext};
use super::{cors, ingest, json, push, via};
use crate::listener::body::{RequestMemory, read_whole};
use crate::listener::call::Call;
use crate::listener::counters::reason;
use crate::listener::decompress::ContentCoding;
use crate::listener::errors::{RequestError, retry_after_seconds};
use crate::listener::http::response;
use crate::listener::refused_senders::Explanation;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body;
use http_body_util::Full;
use model::signal::Signal;
use prost::Message;
use std::fmt::Display;
use std::net::IpAddr;
use store::enrich::Sender;
use store::intake::FrameSink;
use telemetry::source::Source;

/// The encoding of a request and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Protobuf,
    Json,
}

const PROTOBUF: &str = "application/x-protobuf";
const CONNECT_PROTOBUF: &str = "application/proto";
const JSON: &str = "application/json";

fn signal_of(path: &str) -> Option<Signal> {
    match path {
        "/v1/logs" => Some(Signal::Logs),
        "/v1/traces" => Some(Signal::Traces),
        "/v1/metrics" => Some(Signal::Metrics),
        "/v1development/profiles" => Some(Signal::Profiles),
        _ => None,
    }
}

/// Handles one request. It neither fails nor panics, whatever the peer has sent.
pub(super) async fn respond<I, B>(
    shared: &ReceiverContext<I>,
    peer: IpAddr,
    request: Request<B>,
) -> Response<Full<Bytes>>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let origin =
        request.headers().get(header::ORIGIN).filter(|origin| cors::is_listed(origin, &shared.origins)).cloned();
    let preflight = if origin.is_some() { cors::preflight(&request) } else { None };
    let mut response = match preflight {
        Some(response) => response,
        None => route(shared, peer, request).await,
    };
    if let Some(origin) = origin {
        cors::allow(origin, response.headers_mut());
    }
    response
}

async fn route<I, B>(shared: &ReceiverContext<I>, peer: IpAddr, request: Request<B>) -> Response<Full<Bytes>>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    if request.uri().path() == ingest::PATH {
        return ingest::respond(shared, peer, request).await;
    }
    if request.uri().path() == push::PATH {
        return respond_to_push(shared, peer, request).await;
    }
    let signal = signal_of(request.uri().path());
    let mut call = Call::start(&*shared.counters, Source::OtlpHttp, signal);
    let response = match check_head(shared, &request, signal, &call) {
        Err(response) => *response,
        Ok((signal, tenant, encoding)) => {
            match export(shared, peer, tenant, request, signal, encoding, &mut call).await {
                Ok(taken) => match taken.explanation() {
                    Some(explanation) => explanation.attach(accepted(signal, encoding, taken)),
                    None => accepted(signal, encoding, taken),
                },
                Err(error) => {
                    call.refused(&error);
                    error_response(&error, encoding)
                }
            }
        }
    };
    call.responded(response.status().as_u16());
    response
}

/// Handles Pyroscope's `push.v1` in the Connect protocol, which is a plain POST of the message.
async fn respond_to_push<I, B>(shared: &ReceiverContext<I>, peer: IpAddr, request: Request<B>) -> Response<Full<Bytes>>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let mut call = Call::start(&*shared.counters, Source::OtlpHttp, Some(Signal::Profiles));
    let response = match check_head(shared, &request, Some(Signal::Profiles), &call) {
        Err(response) => *response,
        Ok((_, tenant, encoding)) => match store_push(shared, peer, &tenant, request, encoding, &mut call).await {
            Ok(()) if encoding == Encoding::Json => response(StatusCode::OK, JSON, Bytes::from_static(b"{}")),
            Ok(()) => response(StatusCode::OK, CONNECT_PROTOBUF, Bytes::new()),
            Err(error) => {
                call.refused(&error);
                refused_as_json(&error).map(|_| Full::new(push::connect_error(&error).into()))
            }
        },
    };
    call.responded(response.status().as_u16());
    response
}

async fn store_push<I, B>(
    shared: &ReceiverContext<I>,
    peer: IpAddr,
    tenant: &str,
    request: Request<B>,
    encoding: Encoding,
    call: &mut Call<'_>,
) -> Result<(), RequestError>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let sender = Sender::new(peer, via::of(request.headers()));
    let (mut body, mut memory) = body_of(shared, request, call).await?;
    if encoding == Encoding::Json {
        memory.grow(body.len() as u64).await?;
        body = json::convert_push(&body, shared.max_request)?.into();
    }
    shared.offer_push(Source::OtlpHttp, sender, tenant, &body, memory).await
}

/// The response to a request that fails a check.
type Rejection = Box<Response<Full<Bytes>>>;

/// Runs all checks that do not need the body.
fn check_head<I: FrameSink, B>(
    shared: &ReceiverContext<I>,
    request: &Request<B>,
    signal: Option<Signal>,
    call: &Call<'_>,
) -> Result<(Signal, String, Encoding), Rejection> {
    let (signal, tenant) = admit(shared, request, signal, call)?;
    let is_connect = || request.uri().path() == push::PATH && has_type(request.headers(), CONNECT_PROTOBUF);
    let Some(encoding) = encoding_of(request.headers()).or_else(|| is_connect().then_some(Encoding::Protobuf)) else {
        call.refused_because(reason::UNSUPPORTED);
        let why = "415 unsupported media type, supported: [application/json, application/x-protobuf]";
        return Err(Box::new(text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why)));
    };
    Ok((signal, tenant, encoding))
}

/// Runs the checks that do not depend on the encoding, and returns the signal and the sender's tenant.
pub(super) fn admit<I: FrameSink, B>(
    shared: &ReceiverContext<I>,
    request: &Request<B>,
    signal: Option<Signal>,
    call: &Call<'_>,
) -> Result<(Signal, String), Rejection> {
    // This path accepts the content types that a page of another origin may post without a preflight.
    let is_ingest = request.uri().path() == ingest::PATH;
    if let Some(origin) = cors::refused(request, &shared.origins, shared.is_on_loopback || is_ingest) {
        let why = "403 requests from this origin are not allowed; add its host to http.hosts";
        let rejection = reject(call, reason::ORIGIN, StatusCode::FORBIDDEN, why);
        return Err(Box::new(Explanation::unlisted_origin(origin).attach(*rejection)));
    }
    let Some(signal) = signal else {
        return Err(reject(call, reason::UNSERVED, StatusCode::NOT_FOUND, "404 page not found"));
    };
    if is_ingest && !shared.intake.serves_ingest() {
        let why = "404 no destination is configured for this format; add one below `send.pyroscope`";
        return Err(reject(call, reason::UNSERVED, StatusCode::NOT_FOUND, why));
    }
    if !shared.intake.serves(signal) {
        let why = "404 no destination is configured for this signal; add one below `send`";
        return Err(reject(call, reason::UNSERVED, StatusCode::NOT_FOUND, why));
    }
    let tenant = match shared.authorizer.admit(request.headers()) {
        Ok(tenant) => tenant,
        Err(error) => {
            call.refused(&error);
            return Err(auth_rejection(&error, request.headers(), shared.authorizer.scheme()));
        }
    };
    if request.method() != Method::POST {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed, supported: [POST]");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        call.refused_because(reason::UNSUPPORTED);
        return Err(Box::new(response));
    }
    Ok((signal, tenant))
}

/// Counts a request as refused, and returns its response in plain text.
fn reject(call: &Call<'_>, reason: &'static str, status: StatusCode, why: &'static str) -> Rejection {
    call.refused_because(reason);
    Box::new(text(status, why))
}

/// Builds the response to a request whose credentials or tenant are not accepted.
fn auth_rejection(error: &RequestError, request_headers: &HeaderMap, scheme: &'static str) -> Rejection {
    let mut response = error_response(error, encoding_of(request_headers).unwrap_or(Encoding::Json));
    if error.http() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
    }
    Box::new(response)
}

/// Whether a request has this media type. Parameters such as a charset are ignored.
fn has_type(headers: &HeaderMap, media_type: &str) -> bool {
    let given = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    given.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case(media_type)
}

fn encoding_of(headers: &HeaderMap) -> Option<Encoding> {
    if has_type(headers, PROTOBUF) {
        Some(Encoding::Protobuf)
    } else if has_type(headers, JSON) {
        Some(Encoding::Json)
    } else {
        None
    }
}

async fn export<I, B>(
    shared: &ReceiverContext<I>,
    peer: IpAddr,
    tenant: String,
    request: Request<B>,
    signal: Signal,
    encoding: Encoding,
    call: &mut Call<'_>,
) -> Result<Accepted, RequestError>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let max = shared.max_request;
    let sender = Sender::new(peer, via::of(request.headers()));
    let connection = via::own_connection(&request, sender.via);
    let coding = coding_of(request.headers())?;
    // The body is decompressed separately, because its compressed form may be kept for forwarding.
    let (body, mut memory) = read_whole(request.into_body(), None, max, &shared.budget, call).await?;
    let mut body = match coding {
        Some(coding) if !body.is_empty() => decompress(coding, body, max, &mut memory).await?,
        _ => body.into(),
    };

    // This is set if the conversion from JSON has had to repair the request or to skip records.
    let mut repair = None;
    if encoding == Encoding::Json {
        let json_len = body.bytes.len() as u64;
        memory.grow((json_len * json::GROWTH_MAX).min(max as u64)).await?;
        let (protobuf, json_repair) = json::convert(signal, &body.bytes, max)?;
        body = Bytes::from(protobuf).into();
        repair = json_repair;
    }
    shared.offer(Source::OtlpHttp, signal, Caller { sender, connection, tenant }, body, repair, memory).await
}

fn coding_of(headers: &HeaderMap) -> Result<Option<ContentCoding>, RequestError> {
    ContentCoding::of_http(headers.get(header::CONTENT_ENCODING).map_or("", |value| value.to_str().unwrap_or("?")))
}

/// Reads and decompresses the whole body, and returns it with the memory that it holds.
pub(super) async fn body_of<I, B>(
    shared: &ReceiverContext<I>,
    request: Request<B>,
    call: &mut Call<'_>,
) -> Result<(Bytes, RequestMemory), RequestError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let coding = coding_of(request.headers())?;
    read_whole(request.into_body(), coding, shared.max_request, &shared.budget, call).await
}

/// Builds the error response for clients that do not use OTLP. They act on the status code, and the text is for users.
pub(super) fn refused_as_json(error: &RequestError) -> Response<Full<Bytes>> {
    error_response(error, Encoding::Json)
}

fn accepted(signal: Signal, encoding: Encoding, taken: Accepted) -> Response<Full<Bytes>> {
    if encoding == Encoding::Protobuf {
        return response(StatusCode::OK, PROTOBUF, taken.response().into());
    }
    let mut partial = serde_json::Map::new();
    if !taken.why.is_empty() {
        let rejected = match signal {
            Signal::Traces => "rejectedSpans",
            Signal::Metrics => "rejectedDataPoints",
            Signal::Logs | Signal::Profiles => "rejectedLogRecords",
        };
        // Protobuf's JSON mapping encodes 64-bit integers as strings.
        partial.insert(rejected.into(), taken.rejected.to_string().into());
        partial.insert("errorMessage".into(), taken.why.into());
    }
    let body = serde_json::json!({ "partialSuccess": partial }).to_string();
    response(StatusCode::OK, JSON, body.into())
}

fn error_response(error: &RequestError, encoding: Encoding) -> Response<Full<Bytes>> {
    let mut response = match encoding {
        Encoding::Protobuf => response(error.http(), PROTOBUF, Bytes::from(error.rpc_status().encode_to_vec())),
        Encoding::Json => response(error.http(), JSON, Bytes::from(error.json())),
    };
    if let Some(wait) = error.retry_after() {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(retry_after_seconds(wait)));
    }
    error.explanation(error.http()).attach(response)
}

fn text(status: StatusCode, body: &'static str) -> Response<Full<Bytes>> {
    Explanation::fixed(status, body).attach(response(status, "text/plain", Bytes::from_static(body.as_bytes())))
}
