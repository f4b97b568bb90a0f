//! Builds JSON, text and error responses.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use model::visible::escape_string;
use serde::Serialize;

/// An API error, which is sent as `{"error":"..."}`. The message should include the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError { status, message: message.into() }
    }

    pub fn bad(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn missing(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, message)
    }

    /// Returns a 503 error for a request that may succeed later.
    pub fn busy(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        json(self.status, &api::ErrorResponse { error: self.message })
    }
}

/// Returns `value` as JSON, or a 500 error if it cannot be serialised.
pub(super) fn json(status: StatusCode, value: &impl Serialize) -> Response {
    match serde_json::to_string(value) {
        Ok(body) => typed(status, "application/json", escape_string(body)),
        Err(_) => typed(
            StatusCode::INTERNAL_SERVER_ERROR,
            "application/json",
            br#"{"error":"failed to serialise the response"}"#.to_vec(),
        ),
    }
}

/// Returns a plain-text response that ends with a newline.
pub(super) fn text(status: StatusCode, text: &str) -> Response {
    typed(status, "text/plain; charset=utf-8", escape_string(format!("{}\n", text.trim_end())))
}

pub(super) fn typed(status: StatusCode, content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
