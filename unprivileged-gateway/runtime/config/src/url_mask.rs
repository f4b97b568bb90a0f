//! Finds the parts of a URL that may hold a credential: the user information, the values of the query, and the
//! fragment.
//!
//! A URL is treated as text and is not parsed, because a malformed URL is shown too, in the message that rejects it.
//! Limitation: a credential in the host name or in the path is not recognised.

use crate::secret::MASK;
use std::ops::Range;

/// A query item of this many bytes that ends with `=` is treated as a token in base64, not for a name without a value.
const PADDED_TOKEN_BYTES_MIN: usize = 16;

/// Returns the URL as it may be shown: `https://(secret)@host/path?token=(secret)`. The scheme may be absent.
pub fn mask_url(url: &str) -> String {
    replace_ranges(url, secret_parts(url).into_iter().map(UrlPart::range).collect())
}

/// A part of a URL that is never shown, as a range of its bytes.
pub(super) enum UrlPart<'a> {
    /// `user:password` or `user`. The user's name is included, because some services expect their token there.
    UserInfo(Range<usize>),
    /// The value of a query item. The name is empty for an item without `=` and for the fragment.
    Value { name: &'a str, range: Range<usize> },
}

impl UrlPart<'_> {
    pub(super) fn range(self) -> Range<usize> {
        match self {
            UrlPart::UserInfo(range) | UrlPart::Value { range, .. } => range,
        }
    }
}

/// Returns the secret parts of one URL in their order. None of them is empty.
pub(super) fn secret_parts(url: &str) -> Vec<UrlPart<'_>> {
    let is_scheme = |text: &str| !text.contains(['/', '?', '#', '@', ':']);
    let start = url.find("://").filter(|at| is_scheme(&url[..*at])).map_or(0, |at| at + 3);
    let host = start + user_info_bytes(&url[start..]).unwrap_or(0);
    let mut parts = Vec::from_iter((host > start).then_some(UrlPart::UserInfo(start..host)));
    let end = url[host..].find('#').map_or(url.len(), |at| host + at);
    if let Some(mark) = url[host..end].find('?') {
        let mut at = host + mark + 1;
        for item in url[at..end].split('&') {
            let is_padded = |name: &str, value: &str| {
                name.len() >= PADDED_TOKEN_BYTES_MIN && value.bytes().all(|byte| byte == b'=')
            };
            let named = item.split_once('=').filter(|(name, value)| !is_padded(name, value));
            let (name, value) = named.unwrap_or(("", item));
            at += item.len();
            parts.extend((!value.is_empty()).then(|| UrlPart::Value { name, range: at - value.len()..at }));
            at += 1;
        }
    }
    parts.extend((end + 1 < url.len()).then(|| UrlPart::Value { name: "", range: end + 1..url.len() }));
    parts
}

/// Returns the length of the user information at the start of `rest`, which is a URL without its scheme.
fn user_info_bytes(rest: &str) -> Option<usize> {
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    // A password with an unescaped `/`, `?` or `#` ends the URL's authority early and leaves an invalid port.
    let port = authority.rsplit(']').next().and_then(|end| end.split_once(':')).map(|(_, port)| port);
    let has_invalid_port = port.is_some_and(|port| port.parse::<u16>().is_err());
    if !authority.contains('@') && !has_invalid_port {
        return None;
    }
    let first = authority.rfind('@').or_else(|| rest.find('@'))?;
    let end = rest[first..].find(['?', '#']).map_or(rest.len(), |at| first + at);
    rest[..end].rfind('@')
}

/// Returns the secret parts of every URL that occurs in a text, as ranges of its bytes.
pub(super) fn ranges_in(text: &str) -> Vec<Range<usize>> {
    let is_end = |c: char| c.is_whitespace() || matches!(c, '"' | '<' | '>' | '`');
    let mut ranges = Vec::new();
    let mut from = 0;
    while let Some(at) = text[from..].find("://").map(|at| from + at) {
        let word = text[at..].split(is_end).next().unwrap_or_default();
        // In a list such as `http://a,http://b` the next URL begins before this one has a query.
        let next = word[3..].find("://").filter(|next| !word[3..3 + next].contains(['?', '#']));
        let word = next.map_or(word, |next| &word[..3 + next]);
        // Punctuation after a URL belongs to the sentence.
        let url = word.trim_end_matches([')', ']', '}', ':', ',', ';', '.', '\'', '\\']);
        ranges.extend(secret_parts(url).into_iter().map(UrlPart::range).map(|part| at + part.start..at + part.end));
        from = at + word.len();
    }
    ranges
}

/// Replaces each range by [`MASK`]. Ranges that overlap each other or an earlier mask become one mask.
pub(super) fn replace_ranges(text: &str, mut ranges: Vec<Range<usize>>) -> String {
    ranges.extend(text.match_indices(MASK).map(|(at, _)| at..at + MASK.len()));
    ranges.sort_unstable_by_key(|range| range.start);
    let mut masked = String::with_capacity(text.len());
    let mut end = 0;
    for range in ranges {
        let start = text.floor_char_boundary(range.start);
        if start > end || masked.is_empty() {
            masked.push_str(&text[end..start]);
            masked.push_str(MASK);
        }
        end = end.max(text.ceil_char_boundary(range.end));
    }
    masked + &text[end..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_shown_without_its_user_information_and_query_values() {
        for (url, shown) in [
            ("http://loki:3100/loki/api/v1/push", "http://loki:3100/loki/api/v1/push"),
            ("http://[::1]:3100/@tenant/push?", "http://[::1]:3100/@tenant/push?"),
            ("https://user:pw@host/p?a=1&b=&c=x=y", "https://(secret)@host/p?a=(secret)&b=&c=(secret)"),
            ("https://token@host", "https://(secret)@host"),
            ("user:pw@host:4317", "(secret)@host:4317"),
            ("http://user:p/w?#@host/x?a=é", "http://(secret)@host/x?a=(secret)"),
            ("http://user:p@w/x@host/", "http://(secret)@host/"),
            ("http://host/?mail=a@b&to=http://c", "http://host/?mail=(secret)&to=(secret)"),
            ("/probe?target=http://c/?d=e", "/probe?target=(secret)"),
            ("http://host/?token&dG9rZW4gaW4gYmFzZTY0IQ==#rest", "http://host/?(secret)&(secret)#(secret)"),
            ("", ""),
        ] {
            assert_eq!(mask_url(url), shown);
            assert_eq!(mask_url(shown), shown, "masking twice changes nothing");
        }
    }

    #[test]
    fn urls_are_found_in_sentences() {
        let masked = |text: &str| replace_ranges(text, ranges_in(text));
        for (text, shown) in [
            ("for url (http://h/w?t=abc): refused", "for url (http://h/w?t=(secret)): refused"),
            ("http://a/b,http://u:p@c, \"https://d?e=f\"", "http://a/b,http://(secret)@c, \"https://d?e=(secret)\""),
            ("what? a=b, me@example.com ://", "what? a=b, me@example.com ://"),
        ] {
            assert_eq!(masked(text), shown);
            assert_eq!(masked(shown), shown, "masking twice changes nothing");
        }
    }
}
