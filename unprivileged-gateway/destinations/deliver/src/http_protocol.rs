//! What differs between the backends that are reached over HTTP: their requests, and the meaning of their responses.
//! Nothing here does any I/O.

use crate::body::Body;
use crate::connection::Attempt;
use crate::response::known::{Backend, Effect};
use crate::response::{Response, confirmation};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, IntoHeaderName};
use http::{HeaderMap, HeaderValue};
use net::http::{NoReply, Reply};
use retry::Meaning;

pub(crate) const PROTOBUF: &str = "application/x-protobuf";
/// The snappy encoding of an empty message.
pub(crate) const EMPTY_SNAPPY: &[u8] = &[0];

/// A request without its tenant and its credentials.
pub(crate) struct HttpRequest {
    /// It is `None` for the connection's own URL.
    pub(crate) url: Option<String>,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl HttpRequest {
    pub(crate) fn new(content_type: &'static str, body: Bytes) -> HttpRequest {
        HttpRequest { url: None, headers: HeaderMap::new(), body }.with_header(CONTENT_TYPE, content_type)
    }

    pub(crate) fn with_header(mut self, name: impl IntoHeaderName, value: &'static str) -> HttpRequest {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }
}

pub(crate) trait HttpProtocol: Send + Sync {
    fn request(&self, body: Body, attempt: Attempt) -> Result<HttpRequest, NoReply>;

    /// Returns the backends whose documented responses apply.
    fn backends(&self) -> &'static [Backend];

    /// gRPC needs HTTP/2. Messages and metrics then show its endpoint and its message, and not the HTTP request.
    fn is_grpc(&self) -> bool {
        false
    }

    /// Returns the text of an error, if the body wraps it.
    fn error_message(&self, _body: &[u8]) -> Option<String> {
        None
    }

    /// Reads what the protocol defines for a successful status, and returns whether that decides the result.
    fn read_success(&self, _response: &mut Response, _reply: &Reply, _items: u64) -> bool {
        false
    }

    /// Returns whether an error shows that the backend has stored the valid records of the request.
    fn has_stored_some(&self, _reply: &Reply) -> bool {
        false
    }

    /// Returns the body of a request without records.
    fn empty_body(&self) -> &'static [u8] {
        &[]
    }

    /// Returns what a user should check if the server does not know the request.
    fn url_advice(&self) -> String {
        "the scheme and the path".to_owned()
    }

    /// Interprets the response to a request with `items` records. `success_texts` is the destination's setting.
    fn response(&self, reply: &Reply, items: u64, success_texts: &[String]) -> Response {
        let is_success = (200..300).contains(&reply.status);
        let message = if is_success { None } else { self.error_message(&reply.body) };
        let mut response = Response::http(reply, message.as_deref().map(str::as_bytes), self.backends());
        if response.is_truncated || response.known.is_some_and(|known| known.effect == Effect::Confirmed) {
            return response;
        }
        response.invalid.is_rest_stored |= !is_success && self.has_stored_some(reply);

        let is_listed = is_success && confirmation::is_listed(&reply.body, success_texts);
        // Loki's status for blocked ingestion is no success, whatever its text.
        if is_listed && reply.status < 260 {
            response.meaning = Meaning::Success;
        }
        if !response.is_plain_success() {
            return response;
        }

        let is_defined = self.read_success(&mut response, reply, items);
        if !(is_defined || is_listed || confirmation::is_usual(&reply.body)) {
            let why = "this text confirms nothing (if it is the backend's success, add it to `success_texts`)";
            response.refuse(&format!("{why}: {}", response.message));
        }
        response
    }
}
