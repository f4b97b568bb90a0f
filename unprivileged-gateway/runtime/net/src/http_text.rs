//! The texts that requests to servers and to proxies share: our user agent, and the printable form of a response.
//!
//! Nothing is masked here, so callers must mask secrets before a text is shortened.

pub(crate) const USER_AGENT: &str = concat!("bulkhead/", env!("CARGO_PKG_VERSION"));

/// The maximum number of bytes of a backend's text that are kept, shown and logged.
pub const TEXT_MAX: usize = 1024;

/// Formats a backend's untrusted response as one line of bounded length.
pub fn one_line(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(TEXT_MAX)]);
    let text: String = text.trim().chars().map(|c| if model::visible::is_hidden(c) { ' ' } else { c }).collect();
    if text.is_empty() { "(no text)".into() } else { text }
}
