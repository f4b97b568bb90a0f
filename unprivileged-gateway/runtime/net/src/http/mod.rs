//! The HTTP client for destinations, token servers, the Kubernetes API and other gateways, and its errors.

mod balance;
mod client;
mod exchange;
mod pool;
#[cfg(test)]
mod tests;

pub use crate::http_text::{TEXT_MAX, one_line};
pub use client::{ClientOptions, HttpClient};
pub use exchange::{BodyError, Exchange};

use crate::client_tls::ClientTlsError;
use crate::connect::{Cause, ConnectError, ConnectSettings};
use config::{Common, DestinationTls, ProxyChoice, SecretMask};

/// The maximum size of a response that is read. OTLP recommends this limit.
pub const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A destination that cannot be set up at all. The message names it and what to fix.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("{destination}: {source}")]
    Tls { destination: String, source: ClientTlsError },
    #[error("{destination}: {why}")]
    Other { destination: String, why: String },
}

/// Returns the connection settings of a destination.
pub fn destination_settings(common: &Common) -> ConnectSettings {
    let tls = match &common.tls {
        Some(DestinationTls::On(tls)) => Some(tls),
        Some(DestinationTls::Off) | None => None,
    };
    ConnectSettings::new(tls, &common.route, ProxyChoice::Environment)
}

pub struct Reply {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

/// A request that has ended without a response.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct NoReply {
    pub text: String,
    pub stage: Stage,
}

/// The stage at which a request failed without a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// There was no credential, or no connection for a reason other than those below.
    NotSent,
    /// No address of the server accepted the connection.
    Unreachable,
    /// The TLS handshake has failed, which usually needs an operator.
    Handshake,
    Sent,
}

impl NoReply {
    pub fn not_sent(text: impl ToString) -> NoReply {
        NoReply { text: text.to_string(), stage: Stage::NotSent }
    }
}

impl From<ConnectError> for NoReply {
    fn from(ConnectError { cause, text }: ConnectError) -> NoReply {
        let stage = match cause {
            Cause::Unreachable => Stage::Unreachable,
            Cause::Tls => Stage::Handshake,
            Cause::Name | Cause::Proxy | Cause::CutOff => Stage::NotSent,
        };
        NoReply { text, stage }
    }
}

/// Returns an error and its causes on one line. URLs are masked.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(c) = cause {
        let next = c.to_string();
        if !text.contains(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = c.source();
    }
    one_line(SecretMask::default().apply(&text).as_bytes())
}
