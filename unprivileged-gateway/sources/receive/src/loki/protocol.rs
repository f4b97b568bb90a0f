//! The paths, headers and statuses of Loki's push API.
//!
//! Most clients retry after a 5xx or a 429, but some discard a push after any 4xx. A 429 is therefore sent only to a
//! sender that exceeds its quota, and everything else that is temporary is a 503.

use super::decode::Format;
use super::writer::{Flaw, Skipped};
use crate::listener::call::Call;
use crate::listener::counters::reason;
use crate::listener::decompress::ContentCoding;
use crate::listener::errors::RequestError;
use crate::listener::http::text;
use crate::listener::refused_senders::Explanation;
use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use store::intake::RefusalReason;

/// The documented path.
pub const PATH: &str = "/loki/api/v1/push";
/// These are the paths of Loki, Promtail and Alloy.
const PATHS: [(&str, Endpoint); 6] = [
    (PATH, Endpoint::Push),
    ("/api/prom/push", Endpoint::Push),
    ("/api/v1/push", Endpoint::Push),
    ("/loki/api/v1/raw", Endpoint::Raw),
    ("/promtail/api/v1/raw", Endpoint::Raw),
    ("/api/v1/raw", Endpoint::Raw),
];
/// Some clients check this path before they push.
const READY_PATH: &str = "/ready";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Endpoint {
    Push,
    /// Each line of the body is an entry.
    Raw,
}

/// Returns `None` if the request is not a push that may be read.
pub(super) fn endpoint<B>(request: &Request<B>) -> Option<Endpoint> {
    let is_allowed = request.method() == Method::POST && !request.headers().contains_key(header::ORIGIN);
    if is_allowed { at_path(request) } else { None }
}

fn at_path<B>(request: &Request<B>) -> Option<Endpoint> {
    PATHS.iter().find(|(path, _)| *path == request.uri().path()).map(|(_, endpoint)| *endpoint)
}

/// Responds to a request for which [`endpoint`] has returned `None`.
pub(super) fn respond_to_other<B>(request: &Request<B>, call: &Call<'_>) -> Response<Full<Bytes>> {
    if request.uri().path() == READY_PATH {
        return text(StatusCode::OK, "ready");
    }
    if request.headers().contains_key(header::ORIGIN) {
        call.refused_because(reason::ORIGIN);
        return text(StatusCode::FORBIDDEN, "this receiver does not accept requests from browsers");
    }
    call.refused_because(reason::UNSUPPORTED);
    if at_path(request).is_none() {
        return text(StatusCode::NOT_FOUND, &format!("this port accepts Loki pushes at {PATH}, and no queries"));
    }
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "a push uses POST");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
    response
}

pub(super) fn content_coding(headers: &HeaderMap) -> Result<Option<ContentCoding>, RequestError> {
    let Some(name) = headers.get(header::CONTENT_ENCODING) else { return Ok(None) };
    ContentCoding::of_http(&name.to_str().unwrap_or("?").to_ascii_lowercase())
}

/// HTTP defines `deflate` with the header of zlib and Loki without it, so clients send both.
pub(super) fn actual_coding(coding: ContentCoding, body: &[u8]) -> ContentCoding {
    // A zlib header names the method 8, and is a multiple of 31 (RFC 1950).
    let is_zlib = |header: &[u8; 2]| header[0] & 0x8f == 8 && u16::from_be_bytes(*header).is_multiple_of(31);
    match coding {
        ContentCoding::Zlib if !body.first_chunk().is_some_and(is_zlib) => ContentCoding::RawDeflate,
        coding => coding,
    }
}

/// The body decides if the content type names neither format, as that of `curl --data` does.
pub(super) fn format(endpoint: Endpoint, headers: &HeaderMap, body: &[u8]) -> Format {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is = |media_type: &str| content_type.split(';').next().unwrap_or("").trim().eq_ignore_ascii_case(media_type);
    match body.trim_ascii() {
        _ if endpoint == Endpoint::Raw => Format::Lines,
        _ if is("application/json") => Format::Json,
        [b'{', .., b'}'] if !is("application/x-protobuf") => Format::Json,
        _ => Format::Protobuf,
    }
}

/// Explains an error in the snappy of a body, whose usual cause is a wrong content type.
pub(super) fn with_format_hint(error: RequestError) -> RequestError {
    let RequestError::Malformed(why) = error else { return error };
    RequestError::Malformed(format!("{why}; send protobuf in snappy, or JSON with Content-Type: application/json"))
}

/// A push whose valid entries are synced.
pub(super) struct Outcome {
    pub(super) stored: u32,
    pub(super) skipped: BTreeMap<Flaw, Skipped>,
}

impl Outcome {
    /// Like Loki, this responds with 400 if anything was invalid. Clients log the text and do not repeat the push.
    pub(super) fn response(self) -> Response<Full<Bytes>> {
        if self.skipped.is_empty() {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::NO_CONTENT;
            return response;
        }
        let mut why = format!("{} {} stored", self.stored, if self.stored == 1 { "entry was" } else { "entries were" });
        for (flaw, Skipped { count, first }) in self.skipped {
            let _ = write!(why, "; {count} skipped as {}: {first}", flaw.reason());
        }
        Explanation::invalid_records().attach(text(StatusCode::BAD_REQUEST, &why))
    }
}

pub(super) fn refusal(error: &RequestError, auth_scheme: &'static str) -> Response<Full<Bytes>> {
    let mut response = error.text_response(auth_scheme);
    if matches!(error, RequestError::Refused(refusal, _) if refusal.reason == RefusalReason::Quota) {
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    response
}

/// Returns the encoding of a text that is not UTF-8: the `charset` of the request, or else Latin-1 if the text has no
/// character in UTF-8 at all.
pub(super) fn other_encoding(headers: &HeaderMap, text: &[u8]) -> Option<&'static Encoding> {
    if str::from_utf8(text).is_ok() {
        return None;
    }

    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let label = content_type.split_once("charset=").map(|(_, label)| label.trim_matches(['"', ';', ' ']));
    let named = label.and_then(|label| Encoding::for_label_no_replacement(label.as_bytes()));
    if named.is_some_and(|encoding| encoding != UTF_8) {
        return named;
    }

    let has_utf8_character = text.utf8_chunks().any(|chunk| !chunk.valid().is_ascii());
    if has_utf8_character { None } else { Some(WINDOWS_1252) }
}
