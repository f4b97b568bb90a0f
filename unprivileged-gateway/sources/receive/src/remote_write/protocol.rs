//! The paths, headers and statuses of remote write.
//!
//! Prometheus retries only a 5xx. It discards a request that gets any 4xx, by default even 429, so every error that is
//! temporary or can be fixed by a reload is a 503.

use crate::listener::counters::reason;
use crate::listener::decompress::ContentCoding;
use crate::listener::errors::RequestError;
use crate::listener::http::{response, text};
use crate::listener::refused_senders::Explanation;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use metrics::remote_write::incoming::{Flaw, Skipped};
use metrics::remote_write::{ItemCounts, Protocol};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The documented path.
pub const PATH: &str = "/api/v1/write";
/// These are the paths of Prometheus, Mimir, Cortex, Thanos, Alloy and VictoriaMetrics.
const PATHS: [&str; 6] =
    [PATH, "/api/v1/push", "/api/prom/push", "/api/v1/receive", "/api/v1/metrics/write", "/prometheus/api/v1/write"];
/// With this query, older versions of vmagent ask whether they may compress with zstd. The response for yes is `1`.
const ZSTD_PROBE: &str = "get_vm_proto_version=1";
const MESSAGE_V1: &str = "prometheus.WriteRequest";
const MESSAGE_V2: &str = "io.prometheus.write.v2.Request";

pub(super) enum Route {
    Write(Protocol),
    /// The request writes nothing. If there is a reason, it counts as refused.
    Respond(Response<Full<Bytes>>, Option<&'static str>),
}

pub(super) fn route<B>(request: &Request<B>) -> Route {
    let refuse = |status, why: &str, reason| Route::Respond(text(status, why), Some(reason));
    if !PATHS.contains(&request.uri().path()) {
        let why = "this port accepts Prometheus remote write at /api/v1/write";
        return refuse(StatusCode::NOT_FOUND, why, reason::UNSUPPORTED);
    }
    if request.headers().contains_key(header::ORIGIN) {
        return refuse(StatusCode::FORBIDDEN, "this receiver does not accept requests from browsers", reason::ORIGIN);
    }
    if request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == ZSTD_PROBE)) {
        return Route::Respond(response(StatusCode::OK, "text/plain", Bytes::from_static(b"1")), None);
    }
    if request.method() != Method::POST {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "remote write uses POST");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        return Route::Respond(response, Some(reason::UNSUPPORTED));
    }
    protocol_of(request.headers()).map(Route::Write).unwrap_or_else(|| {
        let why = format!("Content-Type must be application/x-protobuf, with proto={MESSAGE_V1} or proto={MESSAGE_V2}");
        refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, &why, reason::UNSUPPORTED)
    })
}

/// The content type alone decides, as specification 2.0 demands. Some senders of 1.0 omit it.
fn protocol_of(headers: &HeaderMap) -> Option<Protocol> {
    let Some(content_type) = headers.get(header::CONTENT_TYPE) else { return Some(Protocol::One) };
    let mut parts = content_type.to_str().ok()?.split(';').map(str::trim);
    let media_type = parts.next()?;
    if !media_type.eq_ignore_ascii_case("application/x-protobuf") {
        return None;
    }
    let mut parameters = parts.filter_map(|parameter| parameter.split_once('='));
    let message = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("proto"));
    match message.map(|(_, message)| message.trim().trim_matches('"')) {
        None | Some(MESSAGE_V1) => Some(Protocol::One),
        Some(MESSAGE_V2) => Some(Protocol::Two),
        Some(_) => None,
    }
}

/// A request without the header is compressed with snappy, which is all that specification 1.0 allows.
pub(super) fn content_coding(headers: &HeaderMap) -> Result<Option<ContentCoding>, RequestError> {
    match headers.get(header::CONTENT_ENCODING).filter(|name| !name.is_empty()) {
        None => Ok(Some(ContentCoding::Snappy)),
        Some(name) => ContentCoding::of_http(&name.to_str().unwrap_or("?").to_ascii_lowercase()),
    }
}

/// A request whose valid samples are synced.
pub(super) struct Outcome {
    pub(super) written: ItemCounts,
    pub(super) skipped: BTreeMap<Flaw, Skipped>,
}

impl Outcome {
    /// Both specifications demand a 400 if anything was invalid. The sender does not repeat the request then.
    pub(super) fn response(self) -> Response<Full<Bytes>> {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        if !self.skipped.is_empty() {
            let stored = self.written.items();
            let mut why = format!("{stored} {} stored", if stored == 1 { "sample was" } else { "samples were" });
            for (flaw, Skipped { count, first }) in self.skipped {
                let _ = write!(why, "; {count} skipped as {}: {first}", flaw.reason());
            }
            response = Explanation::invalid_records().attach(text(StatusCode::BAD_REQUEST, &why));
        }
        with_written(response, self.written)
    }
}

pub(super) fn refusal(error: &RequestError, auth_scheme: &'static str) -> Response<Full<Bytes>> {
    with_written(error.text_response(auth_scheme), ItemCounts::default())
}

/// Only 2.0 defines these headers, and senders of 1.0 ignore them.
fn with_written(mut response: Response<Full<Bytes>>, written: ItemCounts) -> Response<Full<Bytes>> {
    let headers = response.headers_mut();
    headers.insert("x-prometheus-remote-write-samples-written", written.samples.into());
    headers.insert("x-prometheus-remote-write-histograms-written", written.histograms.into());
    headers.insert("x-prometheus-remote-write-exemplars-written", written.exemplars.into());
    response
}
