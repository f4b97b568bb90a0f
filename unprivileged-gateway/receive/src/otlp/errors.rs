//! Expresses a [`RequestError`] as a gRPC status or as an HTTP status with a `google.rpc.Status`.
//!
//! Retryable errors always carry RetryInfo or Retry-After, because clients do not retry RESOURCE_EXHAUSTED without it.

use crate::listener::errors::RequestError;
use bytes::Bytes;
use http::StatusCode;
use prost::Message;
use std::time::Duration;
use store::budget::BudgetExceeded;
use store::intake::RefusalClass;
use tonic::{Code, Status};

impl RequestError {
    fn code(&self) -> Code {
        match self {
            RequestError::Malformed(_) => Code::InvalidArgument,
            RequestError::TooLarge(_) | RequestError::NoMemory(BudgetExceeded::Never { .. }) => Code::ResourceExhausted,
            RequestError::Compression(_) | RequestError::Unserved(_) => Code::Unimplemented,
            RequestError::Unauthenticated(_) => Code::Unauthenticated,
            RequestError::BodyTimeout(_) | RequestError::NoMemory(_) | RequestError::Unready(_) => Code::Unavailable,
            RequestError::Refused(refusal, _) => match refusal.class {
                RefusalClass::Unavailable => Code::Unavailable,
                RefusalClass::Exhausted => Code::ResourceExhausted,
                RefusalClass::Invalid => Code::InvalidArgument,
            },
        }
    }

    /// Returns the gRPC status, with RetryInfo in its details if the request can be retried.
    pub(super) fn status(&self) -> Status {
        let (code, message) = (self.code(), self.message());
        match self.retry_after() {
            None => Status::new(code, message),
            Some(wait) => {
                let details = RpcStatus::new(code, message.clone(), Some(wait)).encode_to_vec();
                Status::with_details(code, message, Bytes::from(details))
            }
        }
    }

    /// Returns the HTTP status. A body over the limit gets 413 and not 429, because it must not be retried unchanged.
    pub(super) fn http(&self) -> StatusCode {
        match self {
            RequestError::TooLarge(_) | RequestError::NoMemory(BudgetExceeded::Never { .. }) => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            RequestError::Compression(_) => StatusCode::BAD_REQUEST,
            _ => match self.code() {
                Code::InvalidArgument => StatusCode::BAD_REQUEST,
                Code::Unauthenticated => StatusCode::UNAUTHORIZED,
                Code::Unimplemented => StatusCode::NOT_FOUND,
                Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            },
        }
    }

    /// Returns the `google.rpc.Status` for the HTTP body. Its code corresponds to the HTTP status.
    pub(super) fn rpc_status(&self) -> RpcStatus {
        let is_final = [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE].contains(&self.http());
        let code = if is_final { Code::InvalidArgument } else { self.code() };
        RpcStatus::new(code, self.message(), self.retry_after())
    }
}

/// `google.rpc.Status` (googleapis, `google/rpc/status.proto`).
#[derive(Clone, PartialEq, Message)]
pub(super) struct RpcStatus {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
    #[prost(message, repeated, tag = "3")]
    pub details: Vec<Any>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Any {
    #[prost(string, tag = "1")]
    pub type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// `google.rpc.RetryInfo` (googleapis, `google/rpc/error_details.proto`).
#[derive(Clone, PartialEq, Message)]
pub(super) struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    pub retry_delay: Option<Delay>,
}

/// `google.protobuf.Duration`.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Delay {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

/// The type URL of RetryInfo in an `Any`.
pub(super) const RETRY_INFO: &str = "type.googleapis.com/google.rpc.RetryInfo";

impl RpcStatus {
    fn new(code: Code, message: String, retry: Option<Duration>) -> RpcStatus {
        let details = retry.map(|wait| {
            let delay = Delay { seconds: wait.as_secs() as i64, nanos: wait.subsec_nanos() as i32 };
            Any { type_url: RETRY_INFO.into(), value: RetryInfo { retry_delay: Some(delay) }.encode_to_vec() }
        });
        RpcStatus { code: code as i32, message, details: details.into_iter().collect() }
    }

    /// Encodes the status with protobuf's JSON mapping, in which a duration is a string of seconds.
    pub(super) fn json(&self) -> String {
        let details: Vec<_> = self
            .details
            .iter()
            .filter_map(|any| RetryInfo::decode(any.value.as_slice()).ok()?.retry_delay)
            .map(|delay| {
                let seconds = delay.seconds as f64 + f64::from(delay.nanos) / 1e9;
                serde_json::json!({"@type": RETRY_INFO, "retryDelay": format!("{seconds}s")})
            })
            .collect();
        let mut status = serde_json::json!({"code": self.code, "message": self.message});
        if !details.is_empty() {
            status["details"] = details.into();
        }
        status.to_string()
    }
}
