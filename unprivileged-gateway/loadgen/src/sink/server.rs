//! Requests checked and answered as Loki, Tempo and Pyroscope do it.
//!
//! The checks are in [`super::loki`], [`super::otlp`] and [`super::pyroscope`]; here they become records, counters and the servers' own form of
//! answers: text from Loki, `google.rpc.Status` over OTLP, JSON from Pyroscope. Everything discarded is counted by its reason.

use super::Shared;
use super::decode::{self, Decoded};
use super::listeners::{Answer, Kind, grpc, keep, plain, typed};
use super::loki::{self, Verdict};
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

fn now() -> (i64, Instant) {
    (SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_nanos() as i64), Instant::now())
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Success without a body.
fn done(status: StatusCode) -> Answer {
    let mut response = Response::new(Empty::new().boxed_unsync());
    *response.status_mut() = status;
    response
}

fn not_sniffed(mut answer: Answer) -> Answer {
    answer.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    answer
}

fn refused(shared: &Shared, kind: Kind, status: u16) -> StatusCode {
    *shared.record().listener(kind.name()).refused.entry(status).or_default() += 1;
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// `google.rpc.Status`; code 0 is left out.
fn status(code: u16, text: &str) -> Vec<u8> {
    let mut status = Vec::new();
    if code != 0 {
        wire::put_int(&mut status, 1, code.into());
    }
    wire::put_bytes(&mut status, 2, text.as_bytes());
    status
}

/// A push to Loki, or log records to its OTLP endpoint.
pub(super) fn loki(shared: &Shared, request: &Decoded, wire_bytes: u64) -> Answer {
    let (kind, lane, now) = (Kind::Loki, request.lane, now());
    let streams = match lane {
        RecordKind::Loki => decode::streams(&request.bytes).map_err(|malformed| malformed.to_string()),
        _ => otlp_streams(request, now.0),
    };
    let limits = shared.settings().loki;
    let checked = streams.and_then(|streams| {
        let verdict = shared.loki().push(&limits, &streams, now);
        Ok((verdict.map_err(|_| "couldn't parse labels: parse error")?, streams))
    });
    let (verdict, streams) = match checked {
        Ok(checked) => checked,
        Err(text) => (Verdict { status: 400, text, ..Verdict::default() }, Vec::new()),
    };
    let mut record = shared.record();
    for (reason, records) in &verdict.discarded {
        record.discard(reason, *records);
    }
    record.add_unreported(verdict.unreported);
    if verdict.stored.iter().flatten().any(|is_stored| *is_stored) {
        let listener = record.listener(kind.name());
        listener.wire_bytes += wire_bytes;
        listener.decoded_bytes += request.bytes.len() as u64;
        decode::store_streams(&mut record, &shared.faults, (kind.name(), lane), &streams, &verdict.stored);
    }
    drop(record);
    match (verdict.status, lane) {
        (0, _) => done(StatusCode::NO_CONTENT),
        (code, RecordKind::Loki) => not_sniffed(plain(refused(shared, kind, code), &format!("{}\n", verdict.text))),
        // A sender by OTLP does not retry 500.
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

/// Spans to Tempo, or log records to any receiver that is built from the collector.
pub(super) fn otlp(shared: &Shared, kind: Kind, headers: &HeaderMap, request: &Decoded, wire_bytes: u64) -> Answer {
    let (limits, is_grpc) = (shared.settings().otlp, kind == Kind::OtlpGrpc);
    let most = if is_grpc { limits.grpc_max_recv_msg_size } else { limits.http_max_request_body_size };
    // A gRPC message has five bytes before it.
    let (message, size) = (wire_bytes as usize - if is_grpc { 5 } else { 0 }, request.bytes.len());
    if message.max(size) > most {
        return match (is_grpc, message > most) {
            (true, true) => refuse_otlp(
                shared,
                kind,
                headers,
                RESOURCE_EXHAUSTED,
                &format!("grpc: received message larger than max ({message} vs. {most})"),
            ),
            (true, false) => refuse_otlp(
                shared,
                kind,
                headers,
                RESOURCE_EXHAUSTED,
                &format!("grpc: received message after decompression larger than max {most}"),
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

/// A request that cannot be decoded.
pub(super) fn malformed(shared: &Shared, kind: Kind, headers: &HeaderMap, text: &str) -> Answer {
    match kind {
        Kind::OtlpGrpc => {
            refuse_otlp(shared, kind, headers, INTERNAL, &format!("grpc: error unmarshalling request: {text}"))
        }
        Kind::OtlpHttp => refuse_otlp(shared, kind, headers, INVALID_ARGUMENT, text),
        _ => not_sniffed(plain(refused(shared, kind, 400), &format!("{text}\n"))),
    }
}

fn refuse_otlp(shared: &Shared, kind: Kind, headers: &HeaderMap, code: u16, text: &str) -> Answer {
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
    if kind == Kind::OtlpGrpc {
        return grpc(code, text, None);
    }
    if header(headers, "content-type").starts_with("application/json") {
        let body = serde_json::json!({ "code": code, "message": text }).to_string();
        return typed(http, "application/json", body.into_bytes());
    }
    typed(http, "application/x-protobuf", status(code, text))
}

/// Success; over gRPC compressed as the request was.
pub(super) fn accepted(kind: Kind, headers: &HeaderMap) -> Answer {
    const PARTIAL_SUCCESS: [u8; 2] = [0x0a, 0x00];
    match kind {
        Kind::OtlpGrpc => super::listeners::grpc_message(header(headers, "grpc-encoding"), &PARTIAL_SUCCESS),
        _ if header(headers, "content-type").starts_with("application/json") => {
            typed(StatusCode::OK, "application/json", br#"{"partialSuccess":{}}"#.to_vec())
        }
        _ => typed(StatusCode::OK, "application/x-protobuf", PARTIAL_SUCCESS.to_vec()),
    }
}

/// Pyroscope's push service: an empty message, or a JSON error. The good profiles are stored in both cases.
pub(super) fn profiles(shared: &Shared, pushed: &[Pushed], wire_bytes: u64) -> Answer {
    let (kind, settings) = (Kind::Pyroscope, shared.settings());
    let (stored, flaw) = match settings.accept_all {
        true => (pyroscope::unchecked(pushed), None),
        false => shared.pyroscope().push(&settings.pyroscope, pushed, now()),
    };
    let mut record = shared.record();
    let listener = record.listener(kind.name());
    listener.wire_bytes += wire_bytes;
    listener.records += stored.len() as u64;
    record.discard("profiles", (pushed.len() - stored.len()) as u64);
    record.profiles.add(stored);
    drop(record);
    let Some(flaw) = flaw else { return typed(StatusCode::OK, "application/proto", Vec::new()) };
    let body = serde_json::json!({ "code": flaw.code, "message": flaw.text }).to_string();
    typed(refused(shared, kind, flaw.status()), "application/json", body.into_bytes())
}

/// Pyroscope's endpoint for SDKs. `pushed`: the pprof in the body, if there is one.
pub(super) fn ingest(shared: &Shared, pushed: Option<&Pushed>, ingested: Ingested) -> Answer {
    let (kind, settings) = (Kind::Pyroscope, shared.settings());
    if let Some(pushed) = pushed.filter(|_| !settings.accept_all)
        && let Err(text) = shared.pyroscope().ingest(&settings.pyroscope, pushed, now())
    {
        shared.record().discard("profiles", 1);
        let body = format!("{}\n", serde_json::json!({ "code": "unknown", "message": text }));
        return not_sniffed(typed(refused(shared, kind, 422), "application/json", body.into_bytes()));
    }
    let mut record = shared.record();
    let listener = record.listener(kind.name());
    listener.wire_bytes += ingested.body.len() as u64;
    listener.records += 1;
    record.profiles.ingest(ingested);
    drop(record);
    done(StatusCode::OK)
}
