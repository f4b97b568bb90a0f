//! The kinds of backend, and how a response of each is interpreted. Nothing here does any I/O.

use crate::response::Response;
use crate::{loki, otlp, pyroscope, remote_write};
use config::Compression;
use metrics::remote_write::Protocol;
use net::http::Reply;
use retry::Override;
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

    /// Interprets the response to a request with `items` records.
    pub(crate) fn response(&self, reply: &Reply, items: u64) -> Response {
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
        match self {
            _ if !response.is_plain_success() => {}
            Backend::Otlp(_) => otlp::read_partial_success(&mut response, &reply.body),
            Backend::RemoteWrite(Protocol::Two) => remote_write::check_written(&mut response, &reply.headers, items),
            Backend::Loki | Backend::Pyroscope(..) | Backend::RemoteWrite(Protocol::One) => {}
        }
        response
    }
}
