//! The kinds of backend, and how a response of each is interpreted. Nothing here does any I/O.

use crate::response::{Response, confirmation};
use crate::{loki, otlp, pyroscope, remote_write};
use config::Compression;
use metrics::remote_write::Protocol;
use net::http::Reply;
use retry::{Meaning, Override};
use std::collections::BTreeMap;

/// The protocol-specific settings of a sender.
pub(crate) enum Backend {
    Loki,
    Otlp(Compression),
    /// The configured URL and labels, for profiles that go to `/ingest`.
    Pyroscope(String, BTreeMap<String, String>),
    RemoteWrite(Protocol),
}

impl Backend {
    pub(crate) fn overrides(&self) -> Vec<Override> {
        match self {
            Backend::Loki => loki::OVERRIDES.to_vec(),
            // Loki and Prometheus have OTLP endpoints too.
            Backend::Otlp(_) => [otlp::OVERRIDES, loki::OVERRIDES, remote_write::OVERRIDES].concat(),
            Backend::Pyroscope(..) => pyroscope::OVERRIDES.to_vec(),
            Backend::RemoteWrite(_) => remote_write::OVERRIDES.to_vec(),
        }
    }

    /// Interprets the response to a request with `items` records. `success_texts` is the destination's setting.
    pub(crate) fn response(&self, reply: &Reply, items: u64, success_texts: &[String]) -> Response {
        let is_success = (200..300).contains(&reply.status);
        let message = match self {
            _ if is_success => None,
            Backend::Otlp(_) => otlp::status_message(&reply.body),
            Backend::Pyroscope(..) => pyroscope::error_message(&reply.body),
            Backend::Loki | Backend::RemoteWrite(_) => None,
        };
        // Nearly every response is an empty success, which needs no overrides.
        let overrides = if reply.body.is_empty() && reply.status < 260 { Vec::new() } else { self.overrides() };
        let mut response = Response::http(reply, message.as_deref().map(str::as_bytes), &overrides);
        let is_listed = is_success && confirmation::is_listed(&reply.body, success_texts);
        // Loki's status for blocked ingestion is no success, whatever its text.
        if is_listed && reply.status < 260 {
            response.meaning = Meaning::Success;
        }
        if !response.is_plain_success() {
            return response;
        }
        let is_defined = match self {
            Backend::Otlp(_) => otlp::read_partial_success(&mut response, &reply.body),
            // Its headers confirm the request.
            Backend::RemoteWrite(Protocol::Two) => {
                remote_write::check_written(&mut response, &reply.headers, items);
                true
            }
            Backend::Loki | Backend::Pyroscope(..) | Backend::RemoteWrite(Protocol::One) => false,
        };
        if !(is_defined || is_listed || confirmation::is_usual(&reply.body)) {
            let why = "this text confirms nothing (if it is the backend's success, add it to `success_texts`)";
            response.refuse(&format!("{why}: {}", response.message));
        }
        response
    }
}
