//! The errors of a request. Each protocol maps them to its own status codes.

use super::counters::reason;
use super::refused_senders::Explanation;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use std::time::Duration;
use store::budget::BudgetExceeded;
use store::intake::{Refusal, RefusalClass};

/// The default retry delay of a refusal.
pub(crate) const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(1);
/// The maximum retry delay. It is short because senders have small queues.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// The reason why a request was not accepted. The sender still holds its data.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// The body cannot be decoded.
    Malformed(String),
    /// The request exceeds a size limit. It can only succeed if the sender splits it.
    TooLarge(String),
    /// The compression is not supported.
    Compression(String),
    /// The signal has no destination, or the method is unknown.
    Unserved(String),
    /// The credential is missing or wrong.
    Unauthenticated(&'static str),
    /// The credential is valid, but not for the tenant of the request.
    Forbidden(String),
    /// The body timed out or was interrupted.
    BodyTimeout(String),
    /// The memory budget had no capacity in time.
    NoMemory(BudgetExceeded),
    /// A fault of the gateway, for instance a credential file that cannot be read.
    Unready(String),
    /// The intake's refusal, and the number of records refused.
    Refused(Refusal, u32),
}

impl RequestError {
    /// Returns the value of the `reason` label.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            RequestError::Malformed(_) => reason::MALFORMED,
            RequestError::TooLarge(_) | RequestError::NoMemory(BudgetExceeded::Never { .. }) => reason::TOO_LARGE,
            RequestError::Compression(_) => reason::UNSUPPORTED,
            RequestError::Unserved(_) => reason::UNSERVED,
            RequestError::Unauthenticated(_) | RequestError::Forbidden(_) | RequestError::Unready(_) => reason::AUTH,
            RequestError::BodyTimeout(_) => reason::SLOW,
            RequestError::NoMemory(_) => reason::BUDGET,
            RequestError::Refused(refusal, _) => refusal.reason.name(),
        }
    }

    /// Returns the number of refused records. A request that was not read counts as one.
    pub(crate) fn records(&self) -> u32 {
        if let RequestError::Refused(_, records) = self { *records } else { 1 }
    }

    pub(crate) fn message(&self) -> String {
        match self {
            RequestError::Malformed(text)
            | RequestError::TooLarge(text)
            | RequestError::Compression(text)
            | RequestError::Unserved(text)
            | RequestError::Forbidden(text)
            | RequestError::BodyTimeout(text)
            | RequestError::Unready(text) => text.clone(),
            RequestError::Unauthenticated(text) => (*text).to_owned(),
            RequestError::NoMemory(short) => short.to_string(),
            RequestError::Refused(refusal, _) => refusal.message.clone(),
        }
    }

    /// Returns what the list of problems says about the refusal.
    pub(crate) fn explanation(&self, status: StatusCode) -> Explanation {
        let cause = match self {
            RequestError::Unserved(_) | RequestError::Unauthenticated(_) | RequestError::Unready(_) => self.message(),
            _ => self.reason().to_owned(),
        };
        let mut message = self.message();
        // A parser may quote the body, which the list of problems must not show.
        if let (RequestError::Malformed(_), Some(quote)) = (self, message.find(['"', '`'])) {
            message.replace_range(quote.., "…");
        }
        Explanation { status, cause, message, is_temporary: self.retry_after().is_some() }
    }

    /// Returns the retry delay, or `None` if waiting alone cannot make the request succeed.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        let wait = match self {
            RequestError::BodyTimeout(_)
            | RequestError::NoMemory(BudgetExceeded::Busy { .. })
            | RequestError::Unready(_) => RETRY_AFTER_DEFAULT,
            RequestError::Refused(refusal, _) if refusal.class != RefusalClass::Invalid => {
                refusal.retry_after.unwrap_or(RETRY_AFTER_DEFAULT)
            }
            _ => return None,
        };
        Some(wait.min(RETRY_AFTER_MAX))
    }

    /// Returns a response in plain text. Everything that is temporary or can be fixed by a reload is a 503, because
    /// some senders discard a request after any 4xx.
    pub(crate) fn text_response(&self, auth_scheme: &'static str) -> Response<Full<Bytes>> {
        let status = match self {
            RequestError::Malformed(_) => StatusCode::BAD_REQUEST,
            RequestError::Unauthenticated(_) => StatusCode::UNAUTHORIZED,
            RequestError::Forbidden(_) => StatusCode::FORBIDDEN,
            RequestError::Compression(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            RequestError::TooLarge(_) | RequestError::NoMemory(BudgetExceeded::Never { .. }) => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            // The store finds a frame invalid only for its size.
            RequestError::Refused(refusal, _) if refusal.class == RefusalClass::Invalid => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            RequestError::Refused(..)
            | RequestError::Unserved(_)
            | RequestError::BodyTimeout(_)
            | RequestError::NoMemory(BudgetExceeded::Busy { .. })
            | RequestError::Unready(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        let mut response = super::http::text(status, &self.message());
        if let Some(wait) = self.retry_after() {
            response.headers_mut().insert(header::RETRY_AFTER, retry_after_seconds(wait).into());
        }
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(auth_scheme));
        }
        self.explanation(status).attach(response)
    }
}

/// Returns the value of `Retry-After`. It is rounded up so that a client does not retry too early.
pub(crate) fn retry_after_seconds(wait: Duration) -> u64 {
    (wait.as_secs() + u64::from(wait.subsec_nanos() > 0)).max(1)
}
