//! Maps response statuses to their meaning, for every protocol.
//!
//! A status alone never marks a record as invalid. That requires a phrase by which a backend is known to report invalid
//! data, and each backend lists its phrases as [`Override`]s.

use crate::Failure;
use std::ops::RangeInclusive;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Http(u16),
    /// The response is an HTML document, so it is not from the backend's API.
    WebPage(u16),
    Grpc(u8),
    /// The request was sent, or may have been, and no response came.
    NoResponse,
    /// There was no connection or no credential, so the request was not sent.
    NotSent,
    /// The protocol has no statuses, so its connection states the meaning.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    Success,
    /// The records are invalid. The text is the reason under which they are counted.
    Invalid(&'static str),
    Failed(Failure),
}

/// A phrase of a backend that changes the meaning of these HTTP statuses, and of the gRPC codes that stand for them.
///
/// A phrase that begins with `: ` must begin the text, or one of the causes that it lists.
#[derive(Clone, Debug)]
pub struct Override(pub RangeInclusive<u16>, pub &'static str, pub Meaning);

/// Every status that reports an error.
pub const ERRORS: RangeInclusive<u16> = 400..=599;
const UNAVAILABLE: Meaning = Meaning::Failed(Failure::Unavailable);
const TOO_LARGE: Meaning = Meaning::Failed(Failure::TooLarge);

/// The phrases of Go's gRPC and of Grafana's servers, which come with various statuses. They are in lower case.
const COMMON: [Override; 14] = [
    Override(ERRORS, "larger than max", TOO_LARGE),
    Override(ERRORS, "message length too large", TOO_LARGE),
    Override(422..=500, "empty ring", UNAVAILABLE),
    Override(422..=500, "live replicas", UNAVAILABLE),
    Override(422..=500, "unhealthy instances", UNAVAILABLE),
    Override(422..=500, "context deadline exceeded", UNAVAILABLE),
    Override(422..=500, "context canceled", UNAVAILABLE),
    Override(422..=500, "connection refused", UNAVAILABLE),
    Override(422..=500, "connection reset", UNAVAILABLE),
    Override(422..=500, "no such host", UNAVAILABLE),
    Override(422..=500, "transport", UNAVAILABLE),
    Override(422..=500, "code = unavailable", UNAVAILABLE),
    Override(422..=500, "shutting down", UNAVAILABLE),
    Override(422..=500, "not ready", UNAVAILABLE),
];

impl Status {
    /// Returns the meaning of a response with this status. The first override whose phrase is in `text` applies.
    pub fn meaning(self, text: &str, overrides: &[Override]) -> Meaning {
        let (status, text) = match self {
            Status::NotSent => return Meaning::Failed(Failure::Unreachable),
            Status::NoResponse | Status::Other => return UNAVAILABLE,
            Status::WebPage(200..=299) => return Meaning::Failed(Failure::Refused),
            Status::WebPage(status) => (status, String::new()),
            Status::Http(status) => (status, text.to_ascii_lowercase()),
            Status::Grpc(code) => (http_status(code), text.to_ascii_lowercase()),
        };
        let text = format!(": {text}");
        let applies = |Override(statuses, phrase, _): &&Override| statuses.contains(&status) && text.contains(phrase);
        if let Some(Override(_, _, meaning)) = overrides.iter().chain(&COMMON).find(applies) {
            return *meaning;
        }
        match status {
            // Multi-Status reports a mix of results, in a form that none of the protocols defines.
            207 => Meaning::Failed(Failure::Refused),
            200..=299 => Meaning::Success,
            413 => TOO_LARGE,
            429 => Meaning::Failed(Failure::Limited),
            408 | 425 | 499 | 502..=504 => UNAVAILABLE,
            300..=498 => Meaning::Failed(Failure::Refused),
            _ => Meaning::Failed(Failure::ServerError),
        }
    }
}

/// Returns the HTTP status that means the same as a gRPC code.
fn http_status(code: u8) -> u16 {
    match code {
        0 => 200,
        // INVALID_ARGUMENT, ALREADY_EXISTS, FAILED_PRECONDITION, OUT_OF_RANGE
        3 | 6 | 9 | 11 => 400,
        // UNAUTHENTICATED, PERMISSION_DENIED
        16 | 7 => 403,
        // NOT_FOUND, UNIMPLEMENTED
        5 | 12 => 404,
        // RESOURCE_EXHAUSTED
        8 => 429,
        // CANCELLED, DEADLINE_EXCEEDED, ABORTED, UNAVAILABLE
        1 | 4 | 10 | 14 => 503,
        _ => 500,
    }
}
