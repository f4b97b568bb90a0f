//! Maps response statuses to their meaning, for every protocol.
//!
//! A status alone never marks a record as invalid. That requires a phrase by which a backend is known to report invalid
//! data. The caller has the table of those phrases.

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

/// Every status that reports an error.
pub const ERRORS: RangeInclusive<u16> = 400..=599;
const UNAVAILABLE: Meaning = Meaning::Failed(Failure::Unavailable);
const TOO_LARGE: Meaning = Meaning::Failed(Failure::TooLarge);

/// The phrases of Go's gRPC and of Grafana's servers, which come with various statuses. They are in lower case.
const COMMON: [(RangeInclusive<u16>, &str, Meaning); 14] = [
    (ERRORS, "larger than max", TOO_LARGE),
    (ERRORS, "message length too large", TOO_LARGE),
    (422..=500, "empty ring", UNAVAILABLE),
    (422..=500, "live replicas", UNAVAILABLE),
    (422..=500, "unhealthy instances", UNAVAILABLE),
    (422..=500, "context deadline exceeded", UNAVAILABLE),
    (422..=500, "context canceled", UNAVAILABLE),
    (422..=500, "connection refused", UNAVAILABLE),
    (422..=500, "connection reset", UNAVAILABLE),
    (422..=500, "no such host", UNAVAILABLE),
    (422..=500, "transport", UNAVAILABLE),
    (422..=500, "code = unavailable", UNAVAILABLE),
    (422..=500, "shutting down", UNAVAILABLE),
    (422..=500, "not ready", UNAVAILABLE),
];

impl Status {
    /// Returns a test of whether the response has one of some HTTP statuses, and a phrase in lower case.
    ///
    /// A gRPC code counts as the status that it stands for. A phrase that begins with `: ` must begin the text, or one
    /// of the causes that it lists. The text of a web page has no phrase.
    pub fn matcher(self, text: &str) -> impl Fn(&RangeInclusive<u16>, &str) -> bool + use<> {
        let status = self.as_http();
        let text = if matches!(self, Status::WebPage(_)) { String::new() } else { format!(": {text}") };
        let text = text.to_ascii_lowercase();
        move |statuses, phrase| status.is_some_and(|status| statuses.contains(&status)) && text.contains(phrase)
    }

    fn as_http(self) -> Option<u16> {
        match self {
            Status::NotSent | Status::NoResponse | Status::Other | Status::WebPage(200..=299) => None,
            Status::Http(status) | Status::WebPage(status) => Some(status),
            Status::Grpc(code) => Some(http_status(code)),
        }
    }

    /// Returns the meaning of a response that has no phrase of a particular backend.
    pub fn meaning(self, text: &str) -> Meaning {
        let status = match (self, self.as_http()) {
            (_, Some(status)) => status,
            (Status::NotSent, None) => return Meaning::Failed(Failure::Unreachable),
            (Status::WebPage(_), None) => return Meaning::Failed(Failure::Refused),
            (_, None) => return UNAVAILABLE,
        };

        let matches = self.matcher(text);
        if let Some((.., meaning)) = COMMON.iter().find(|(statuses, phrase, _)| matches(statuses, phrase)) {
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
