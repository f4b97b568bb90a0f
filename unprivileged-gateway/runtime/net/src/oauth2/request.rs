//! Sends one request to a token server and reads its response, which is untrusted and may repeat our secret.

use crate::http::{HttpClient, Reply, one_line};
use config::{Secret, SecretMask};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use serde_json::Value;
use std::fmt;
use std::time::{Duration, SystemTime};

/// The maximum size of a response. Tokens have a few kilobytes.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 10;

pub(super) struct IssuedToken {
    pub(super) value: Secret,
    pub(super) lifetime: Option<Duration>,
}

/// Why a request gave no token. All texts are masked.
#[derive(Clone, Debug)]
pub enum TokenRequestError {
    NoResponse(String),
    Rejected { status: StatusCode, body: String },
    TooLong,
    NoToken,
}

impl fmt::Display for TokenRequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TokenRequestError::NoResponse(text) => f.write_str(text),
            TokenRequestError::Rejected { status, body } => write!(f, "HTTP {status}: {}", one_line(body.as_bytes())),
            TokenRequestError::TooLong => write!(f, "the response is longer than {RESPONSE_BYTES_MAX} bytes"),
            TokenRequestError::NoToken => f.write_str("the response contains no access_token"),
        }
    }
}

/// Encodes fields as a form or a query.
pub(super) fn encode(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

pub(super) struct TokenRequest {
    method: Method,
    url: String,
    headers: HeaderMap,
    body: String,
}

impl TokenRequest {
    pub(super) fn get(url: String) -> TokenRequest {
        TokenRequest { method: Method::GET, url, headers: HeaderMap::new(), body: String::new() }
    }

    pub(super) fn post_form(url: &str, fields: &[(&str, &str)]) -> TokenRequest {
        let request = TokenRequest { method: Method::POST, body: encode(fields), ..TokenRequest::get(url.to_owned()) };
        request.header("content-type", "application/x-www-form-urlencoded")
    }

    /// `value` must have no control characters.
    pub(super) fn header(mut self, name: &'static str, value: &str) -> TokenRequest {
        self.headers
            .extend(HeaderValue::from_bytes(value.as_bytes()).ok().map(|value| (HeaderName::from_static(name), value)));
        self
    }
}

/// Sends the request. `secrets` holds everything in it that must not appear in an error.
pub(super) async fn send(
    client: &HttpClient,
    TokenRequest { method, url, headers, body }: TokenRequest,
    secrets: &SecretMask,
) -> Result<IssuedToken, TokenRequestError> {
    let reply = client.fetch(method, &url, headers, body.into()).await;
    let Reply { status, body, .. } =
        reply.map_err(|failure| TokenRequestError::NoResponse(secrets.apply(&failure.text)))?;
    if body.len() > RESPONSE_BYTES_MAX {
        return Err(TokenRequestError::TooLong);
    }
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    if !status.is_success() {
        return Err(TokenRequestError::Rejected { status, body: secrets.apply(&String::from_utf8_lossy(&body)) });
    }
    let body: Value = serde_json::from_slice(&body).map_err(|_| TokenRequestError::NoToken)?;
    let value = body["access_token"].as_str().filter(|token| !token.is_empty()).ok_or(TokenRequestError::NoToken)?;
    Ok(IssuedToken { value: Secret::new(value), lifetime: lifetime(&body) })
}

/// Azure's metadata service writes its numbers as strings. It returns cached tokens, so `expires_on` counts if it is
/// earlier. One that has passed is ignored, because our clock may be wrong.
fn lifetime(body: &Value) -> Option<Duration> {
    let seconds = |key: &str| body[key].as_u64().or_else(|| body[key].as_str()?.parse().ok()).map(Duration::from_secs);
    let remaining = || seconds("expires_on")?.checked_sub(SystemTime::UNIX_EPOCH.elapsed().ok()?);
    [seconds("expires_in"), remaining()].into_iter().flatten().min()
}
