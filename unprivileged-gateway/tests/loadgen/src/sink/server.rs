//! Validates requests and responds as Loki, Tempo and Pyroscope do.
//!
//! The checks are in [`super::loki`], [`super::otlp`] and [`super::pyroscope`]. This module stores and counts their
//! results, and formats each server's response: text for Loki, `google.rpc.Status` for OTLP and JSON for Pyroscope.

use super::SinkContext;
use super::decode::{self, Decoded};
use super::listeners::{ListenerKind, SinkResponse, grpc, keep, plain, typed};
use super::loki::{self, Verdict};
use super::moment::Moment;
use super::otlp::{self, Refusal};
use super::profile::Ingested;
use super::pyroscope::{self, Pushed};
use super::record::RecordKind;
use crate::wire;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use prost::Message;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// gRPC codes.
const INVALID_ARGUMENT: u16 = 3;
const RESOURCE_EXHAUSTED: u16 = 8;
const INTERNAL: u16 = 13;

fn now() -> Moment {
    let unix_ns = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_nanos() as i64);
    Moment { unix_ns, instant: Instant::now() }
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns a response without a body.
fn done(status: StatusCode) -> SinkResponse {
    let mut response = Response::new(Empty::new().boxed_unsync());
    *response.status_mut() = status;
    response
}

fn not_sniffed(mut response: SinkResponse) -> SinkResponse {
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}

fn refused(shared: &SinkContext, kind: ListenerKind, status: u16) -> StatusCode {
    *shared.record.lock().listener(kind.name()).refused.entry(status).or_default() += 1;
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Encodes a `google.rpc.Status`. Code 0 is omitted.
fn status(code: u16, text: &str) -> Vec<u8> {
    let mut status = Vec::new();
    if code != 0 {
        wire::put_int(&mut status, 1, code.into());
    }
    wire::put_bytes(&mut status, 2, text.as_bytes());
    status
}

/// Handles a push to Loki, or log records sent to its OTLP endpoint.
pub(super) fn loki(shared: &SinkContext, request: &Decoded, wire_bytes: u64) -> SinkResponse {
    let kind = ListenerKind::Loki;
    let lane = request.lane;
    let now = now();
    let streams = match lane {
        RecordKind::Loki => decode::streams(&request.bytes).map_err(|malformed| malformed.to_string()),
        _ => otlp_streams(request, now.unix_ns),
    };
    let limits = shared.settings().loki;
    let checked = streams.and_then(|streams| {
        let verdict = shared.loki.lock().push(&limits, &streams, now);
        Ok((verdict.map_err(|_| "couldn't parse labels: parse error")?, streams))
    });
    let (verdict, streams) = match checked {
        Ok(checked) => checked,
        Err(text) => (Verdict { status: 400, text, ..Verdict::default() }, Vec::new()),
    };
    let mut record = shared.record.lock();
    for (reason, records) in &verdict.discarded {
        record.discard(reason, *records);
    }
    record.add_unreported(verdict.unreported);
    if verdict.stored.iter().flatten().any(|is_stored| *is_stored) {
        let listener = record.listener(kind.name());
        listener.wire_bytes += wire_bytes;
        listener.decoded_bytes += request.bytes.len() as u64;
        decode::store_streams(&mut record, &shared.faults, kind.name(), lane, &streams, &verdict.stored);
    }
    drop(record);
    match (verdict.status, lane) {
        (0, _) => done(StatusCode::NO_CONTENT),
        (code, RecordKind::Loki) => not_sniffed(plain(refused(shared, kind, code), &format!("{}\n", verdict.text))),
        // OTLP senders do not retry a 500, so it becomes a 503.
        (code, _) => {
            let code = refused(shared, kind, if code == 500 { 503 } else { code });
            typed(code, "application/octet-stream", status(0, &verdict.text))
        }
    }
}

fn otlp_streams(request: &Decoded, now_ns: i64) -> Result<Vec<loki::Stream<'static>>, String> {
    if let Err(Refusal::Unmarshal(text)) = otlp::unmarshal(request.lane, &request.bytes) {
        return Err(text);
    }
    let request = ExportLogsServiceRequest::decode(&request.bytes[..]).map_err(|why| why.to_string())?;
    loki::otlp::streams(request, now_ns)
}

/// Handles spans sent to Tempo, or log records sent to any receiver that is based on the collector.
pub(super) fn otlp(
    shared: &SinkContext,
    kind: ListenerKind,
    headers: &HeaderMap,
    request: &Decoded,
    wire_bytes: u64,
) -> SinkResponse {
    let limits = shared.settings().otlp;
    let is_grpc = kind == ListenerKind::OtlpGrpc;
    let max = if is_grpc { limits.grpc_max_recv_msg_size } else { limits.http_max_request_body_size };
    // A gRPC message has a five-byte prefix.
    let message = wire_bytes as usize - if is_grpc { 5 } else { 0 };
    let size = request.bytes.len();
    if message.max(size) > max {
        return match (is_grpc, message > max) {
            (true, true) => refuse_otlp(
                shared,
                kind,
                headers,
                RESOURCE_EXHAUSTED,
                &format!("grpc: received message larger than max ({message} vs. {max})"),
            ),
            (true, false) => refuse_otlp(
                shared,
                kind,
                headers,
                RESOURCE_EXHAUSTED,
                &format!("grpc: received message after decompression larger than max {max}"),
            ),
            _ => refuse_otlp(shared, kind, headers, INVALID_ARGUMENT, "http: request body too large"),
        };
    }
    let checked = otlp::unmarshal(request.lane, &request.bytes).and_then(|()| match request.lane {
        RecordKind::OtlpTraces => otlp::spans(&request.bytes),
        _ => Ok(()),
    });
    match checked {
        Err(Refusal::Unmarshal(text)) => malformed(shared, kind, headers, &text),
        Err(Refusal::Invalid(text)) => refuse_otlp(shared, kind, headers, INVALID_ARGUMENT, text),
        Ok(()) => {
            keep(shared, kind, request, wire_bytes, &|_| true);
            accepted(kind, headers)
        }
    }
}

/// Responds to a request that cannot be decoded.
pub(super) fn malformed(shared: &SinkContext, kind: ListenerKind, headers: &HeaderMap, text: &str) -> SinkResponse {
    match kind {
        ListenerKind::OtlpGrpc => {
            refuse_otlp(shared, kind, headers, INTERNAL, &format!("grpc: error unmarshalling request: {text}"))
        }
        ListenerKind::OtlpHttp => refuse_otlp(shared, kind, headers, INVALID_ARGUMENT, text),
        _ => not_sniffed(plain(refused(shared, kind, 400), &format!("{text}\n"))),
    }
}

fn refuse_otlp(shared: &SinkContext, kind: ListenerKind, headers: &HeaderMap, code: u16, text: &str) -> SinkResponse {
    let http = refused(
        shared,
        kind,
        if code == INTERNAL {
            500
        } else if code == RESOURCE_EXHAUSTED {
            429
        } else {
            400
        },
    );
    if kind == ListenerKind::OtlpGrpc {
        return grpc(code, text, None);
    }
    if header(headers, "content-type").starts_with("application/json") {
        let body = serde_json::json!({ "code": code, "message": text }).to_string();
        return typed(http, "application/json", body.into_bytes());
    }
    typed(http, "application/x-protobuf", status(code, text))
}

/// Responds with success. Over gRPC, the response is compressed like the request.
pub(super) fn accepted(kind: ListenerKind, headers: &HeaderMap) -> SinkResponse {
    const PARTIAL_SUCCESS: [u8; 2] = [0x0a, 0x00];
    match kind {
        ListenerKind::OtlpGrpc => super::listeners::grpc_message(header(headers, "grpc-encoding"), &PARTIAL_SUCCESS),
        _ if header(headers, "content-type").starts_with("application/json") => {
            typed(StatusCode::OK, "application/json", br#"{"partialSuccess":{}}"#.to_vec())
        }
        _ => typed(StatusCode::OK, "application/x-protobuf", PARTIAL_SUCCESS.to_vec()),
    }
}

/// Handles Pyroscope's push service. The valid profiles are stored even if the response is an error.
pub(super) fn profiles(shared: &SinkContext, pushed: &[Pushed], wire_bytes: u64) -> SinkResponse {
    let kind = ListenerKind::Pyroscope;
    let settings = shared.settings();
    let (stored, error) = if settings.accept_all {
        (pyroscope::unchecked(pushed), None)
    } else {
        shared.pyroscope.lock().push(&settings.pyroscope, pushed, now())
    };
    let mut record = shared.record.lock();
    let listener = record.listener(kind.name());
    listener.wire_bytes += wire_bytes;
    listener.records += stored.len() as u64;
    record.discard("profiles", (pushed.len() - stored.len()) as u64);
    record.profiles.add(stored);
    drop(record);
    let Some(error) = error else { return typed(StatusCode::OK, "application/proto", Vec::new()) };
    let body = serde_json::json!({ "code": error.code, "message": error.text }).to_string();
    typed(refused(shared, kind, error.status()), "application/json", body.into_bytes())
}

/// Handles Pyroscope's endpoint for SDKs. `pushed` is the pprof profile in the body, if there is one.
pub(super) fn ingest(shared: &SinkContext, pushed: Option<&Pushed>, ingested: Ingested) -> SinkResponse {
    let kind = ListenerKind::Pyroscope;
    let settings = shared.settings();
    if let Some(pushed) = pushed.filter(|_| !settings.accept_all)
        && let Err(text) = shared.pyroscope.lock().ingest(&settings.pyroscope, pushed, now())
    {
        shared.record.lock().discard("profiles", 1);
        let body = format!("{}\n", serde_json::json!({ "code": "unknown", "message": text }));
        return not_sniffed(typed(refused(shared, kind, 422), "application/json", body.into_bytes()));
    }
    let mut record = shared.record.lock();
    let listener = record.listener(kind.name());
    listener.wire_bytes += ingested.body.len() as u64;
    listener.records += 1;
    record.profiles.ingest(ingested);
    drop(record);
    done(StatusCode::OK)
}
