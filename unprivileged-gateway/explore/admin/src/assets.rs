//! Serves the web UI, which is embedded from `ui/dist`.
//!
//! Files with a hash in their name are cached permanently, and others are revalidated by ETag. A gateway that was built
//! without `ui/dist` serves `fallback.html` instead.

use crate::api_error::{text, typed};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use xxhash_rust::xxh3::xxh3_128;

/// The name and the content of each file. The build script writes the list.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

const FALLBACK: &str = include_str!("fallback.html");
const INDEX: &str = "index.html";

/// Returns a file of the web UI, or 404. `/` maps to `index.html`.
pub(super) fn file(uri: &Uri, headers: &HeaderMap) -> Response {
    let name = match uri.path().trim_start_matches('/') {
        "" => INDEX,
        name => name,
    };
    match FILES.iter().find(|(found, _)| *found == name) {
        Some((_, content)) => respond(name, content, &format!("\"{:032x}\"", xxh3_128(content)), headers),
        None if name == INDEX => respond(INDEX, FALLBACK.as_bytes(), "\"fallback\"", headers),
        None => text(StatusCode::NOT_FOUND, "not found; routes of the web UI start with #, as in /#/logs"),
    }
}

fn respond(name: &str, bytes: &[u8], tag: &str, headers: &HeaderMap) -> Response {
    let known = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    let fresh = known.flat_map(|value| value.split(',')).any(|one| one.trim().trim_start_matches("W/") == tag);
    let mut response = if fresh {
        typed(StatusCode::NOT_MODIFIED, content_type(name), Vec::new())
    } else {
        typed(StatusCode::OK, content_type(name), bytes.to_vec())
    };
    let cache = if is_hashed(name) { "private, max-age=31536000, immutable" } else { "no-cache" };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static(cache));
    if let Ok(tag) = HeaderValue::from_bytes(tag.as_bytes()) {
        response.headers_mut().insert(header::ETAG, tag);
    }
    response
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, kind)| kind) {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("woff2") => "font/woff2",
        Some("json" | "map") => "application/json",
        _ => "application/octet-stream",
    }
}

/// Recognises the bundler's hashed names, such as `assets/app-VBWU3ZV2.js`, by their eight capitals or digits.
fn is_hashed(name: &str) -> bool {
    let stem = name.strip_prefix("assets/").and_then(|name| name.split_once('.')).map(|(stem, _)| stem);
    let hash = stem.and_then(|stem| stem.rsplit_once('-')).map(|(_, hash)| hash);
    hash.is_some_and(|hash| hash.len() == 8 && hash.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_hash_are_cached_permanently() {
        assert!(is_hashed("assets/app-VBWU3ZV2.js"));
        for name in ["index.html", "assets/app.js", "assets/app-short.js", "app-VBWU3ZV2.js", "assets/app-vbwu3zv2.js"]
        {
            assert!(!is_hashed(name), "{name}");
        }
    }

    #[test]
    fn a_matching_etag_returns_not_modified() {
        let index = file(&Uri::from_static("/"), &HeaderMap::new());
        let mut headers = HeaderMap::new();
        headers.insert(header::IF_NONE_MATCH, index.headers()[header::ETAG].clone());
        assert_eq!(file(&Uri::from_static("/"), &headers).status(), StatusCode::NOT_MODIFIED);
        assert_eq!(file(&Uri::from_static("/../Cargo.toml"), &headers).status(), StatusCode::NOT_FOUND);
    }
}
