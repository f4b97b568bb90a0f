//! Expresses a [`RequestError`] as a gRPC status or as an HTTP status with a `google.rpc.Status`.
//!
//! Retryable errors always carry RetryInfo or Retry-After, because clients do not retry RESOURCE_EXHAUSTED without it.

use crate::listener::errors::RequestError;
use http::StatusCode;
use prost::Message;
use prost_types::Any;
use store::budget::BudgetExceeded;
use store::intake::RefusalClass;
use tonic::{Code, Status};
use tonic_types::pb::{RetryInfo, Status as RpcStatus};

impl RequestError {
    fn code(&self) -> Code {
        match self {
            RequestError::Malformed(_) => Code::InvalidArgument,
            RequestError::TooLarge(_) | RequestError::NoMemory(BudgetExceeded::Never { .. }) => Code::ResourceExhausted,
            RequestError::Compression(_) | RequestError::Unserved(_) => Code::Unimplemented,
            RequestError::Unauthenticated(_) => Code::Unauthenticated,
            RequestError::Forbidden(_) => Code::PermissionDenied,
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
        let code = self.code();
        let message = self.message();
        match self.retry_after() {
            None => Status::new(code, message),
            Some(_) => Status::with_details(code, message, self.rpc_status_with(code).encode_to_vec().into()),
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
                Code::PermissionDenied => StatusCode::FORBIDDEN,
                Code::Unimplemented => StatusCode::NOT_FOUND,
                Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            },
        }
    }

    /// Returns the `google.rpc.Status` for the HTTP body. Its code corresponds to the HTTP status.
    pub(super) fn rpc_status(&self) -> RpcStatus {
        let is_final = [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE].contains(&self.http());
        self.rpc_status_with(if is_final { Code::InvalidArgument } else { self.code() })
    }

    fn rpc_status_with(&self, code: Code) -> RpcStatus {
        let details = self.retry_after().map(|wait| {
            let value = RetryInfo { retry_delay: wait.try_into().ok() }.encode_to_vec();
            Any { type_url: RETRY_INFO.into(), value }
        });
        RpcStatus { code: code as i32, message: self.message(), details: details.into_iter().collect() }
    }

    /// Returns [`Self::rpc_status`] in protobuf's JSON mapping, in which a duration is a string of seconds.
    pub(super) fn json(&self) -> String {
        let RpcStatus { code, message, .. } = self.rpc_status();
        let mut status = serde_json::json!({"code": code, "message": message});
        if let Some(wait) = self.retry_after() {
            let delay = format!("{}s", wait.as_secs_f64());
            status["details"] = serde_json::json!([{"@type": RETRY_INFO, "retryDelay": delay}]);
        }
        status.to_string()
    }
}

/// The type URL of RetryInfo in an `Any`.
pub(super) const RETRY_INFO: &str = "type.googleapis.com/google.rpc.RetryInfo";
