//! Lets web pages of the hosts in `http.hosts` send OTLP from their own origin. Other origins get no CORS header.
//!
//! A browser also names the origin if a page posts to its own host, whose proxy passes the request on. Such a request
//! is accepted, because a page of another origin cannot post JSON or protobuf without a successful preflight. That does
//! not hold on loopback, where DNS rebinding gives any page the listener's origin (ADR 10).

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::Full;

/// Returns true if the origin's host is listed. The origin `null` (a sandboxed page or a file) matches no host.
pub(super) fn is_listed(origin: &HeaderValue, known: &[String]) -> bool {
    let Some(uri) = origin.to_str().ok().and_then(|text| text.parse::<Uri>().ok()) else { return false };
    let (Some(host), Some(authority)) = (uri.host(), uri.authority()) else { return false };
    known.contains(&host.to_ascii_lowercase()) || known.contains(&authority.as_str().to_ascii_lowercase())
}

/// Returns the request's origin if it must be refused. `needs_listing` refuses all that are not listed.
pub(super) fn refused<'a, B>(
    request: &'a Request<B>,
    known: &[String],
    needs_listing: bool,
) -> Option<&'a HeaderValue> {
    let origin = request.headers().get(header::ORIGIN).filter(|origin| !is_listed(origin, known))?;
    (needs_listing || request.method() == Method::OPTIONS).then_some(origin)
}

/// Returns the response to a CORS preflight, which carries no credentials, or `None` for any other request.
pub(super) fn preflight<B>(request: &Request<B>) -> Option<Response<Full<Bytes>>> {
    if request.method() != Method::OPTIONS || !request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("7200"));
    for wanted in request.headers().get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
    }
    Some(response)
}

/// Lets a page of `origin` read the response with these headers.
pub(super) fn allow(origin: HeaderValue, headers: &mut HeaderMap) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    // SDKs use `navigator.sendBeacon` when a page closes, and it always sends credentials.
    headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Retry-After"));
    headers.insert(header::VARY, HeaderValue::from_static("Origin"));
}
