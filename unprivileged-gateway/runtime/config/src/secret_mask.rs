//! Masks known secrets in text that another program wrote, such as a backend's response that repeats a token.
//!
//! A secret is found verbatim and behind one layer of percent, JSON or HTML escapes. The secret parts of every URL in
//! the text are masked too. Masking a short value wherever it occurs would garble the text and thereby reveal the
//! value, so the length decides where a value is masked:
//!
//! | value | anywhere | as a whole word | only after its name (`v=1`) |
//! |---|---|---|---|
//! | a credential | from 8 bytes | from 4 bytes | shorter |
//! | another header or parameter | from 16 bytes | from 4 bytes | shorter, or a small number, `true` or `false` |
//!
//! Mask a text before it is shortened, and only for display: code that interprets a response needs the original.

use crate::mask::secret_like;
use crate::url_mask::{UrlPart, ranges_in, replace_ranges, secret_parts};
use memchr::memmem;
use model::base64;
use std::collections::BTreeSet;
use std::ops::Range;

const WORD_BYTES_MIN: usize = 4;
const CREDENTIAL_BYTES_MIN: usize = 8;
/// This many leading bytes identify a credential, so that one is also masked where a server has cut off its end.
const DISTINCT_BYTES: usize = 16;
/// Names of headers and parameters that hold credentials, in addition to those of [`secret_like`].
const CREDENTIAL_WORDS: [&str; 7] = ["key", "auth", "pass", "sig", "cookie", "credential", "assertion"];

/// A set of secrets. The empty set still masks the URLs in a text.
#[derive(Clone, Default)]
pub struct SecretMask {
    patterns: BTreeSet<(Vec<u8>, Match)>,
}

/// Where an occurrence of a pattern is masked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    /// Also matches the pattern's beginning where the text has been cut off.
    Anywhere,
    /// In addition matches the pattern's first [`DISTINCT_BYTES`] and as much of the rest as follows.
    Prefix,
    /// Matches a whole word, whose first `kept` bytes are a name and stay visible.
    Word { kept: usize },
}

impl std::fmt::Debug for SecretMask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretMask").finish_non_exhaustive()
    }
}

impl SecretMask {
    /// Adds a credential, such as a password or a token.
    pub fn add(&mut self, secret: &str) {
        match secret.len() {
            CREDENTIAL_BYTES_MIN.. => self.insert(secret, Match::Prefix),
            WORD_BYTES_MIN.. => self.insert(secret, Match::Word { kept: 0 }),
            _ => {}
        }
    }

    /// Adds the value of a parameter. Its name decides whether it counts as a credential.
    pub fn add_parameter(&mut self, name: &str, value: &str) {
        let lower = name.to_ascii_lowercase();
        let is_number = value.len() < CREDENTIAL_BYTES_MIN && value.parse::<f64>().is_ok();
        if name.is_empty() || secret_like(name) || CREDENTIAL_WORDS.iter().any(|word| lower.contains(word)) {
            self.add(value);
        } else if value.len() >= DISTINCT_BYTES {
            self.insert(value, Match::Anywhere);
        } else if value.len() >= WORD_BYTES_MIN && !is_number && !matches!(value, "true" | "false") {
            self.insert(value, Match::Word { kept: 0 });
        }
        if !name.is_empty() && !value.is_empty() {
            let name = Unescaped::new(name).bytes;
            let value = Unescaped::new(value).bytes;
            self.patterns.insert(([&name[..], b"=", &value].concat(), Match::Word { kept: name.len() + 1 }));
        }
    }

    /// Adds the value of a header, and the credentials inside it: `Bearer TOKEN`, `Basic PAIR`, or cookies.
    pub fn add_header(&mut self, name: &str, value: &str) {
        let is_scheme = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphabetic());
        match value.split_once(' ').filter(|(scheme, rest)| is_scheme(scheme) && !rest.contains(' ')) {
            Some((scheme, credential)) => {
                self.add(credential);
                let pair = base64::decode(credential).filter(|_| scheme.eq_ignore_ascii_case("basic"));
                self.add_user_info(&String::from_utf8_lossy(&pair.unwrap_or_default()));
                if credential.len() < WORD_BYTES_MIN {
                    self.add(value);
                }
            }
            None => self.add_parameter(name, value),
        }
        for (_, item) in value.split([';', ',']).filter_map(|item| item.split_once('=')) {
            self.add_parameter(name, item.trim().trim_matches('"'));
        }
    }

    /// Adds the password and the query values of a URL, or of a path with a query.
    pub fn add_url(&mut self, url: &str) {
        for part in secret_parts(url) {
            match part {
                UrlPart::UserInfo(range) => self.add_user_info(&url[range]),
                UrlPart::Value { name, range } => self.add_parameter(name, &url[range]),
            }
        }
    }

    /// Adds the password of `user:password`, and the pair as `Authorization: Basic` encodes it.
    fn add_user_info(&mut self, pair: &str) {
        let (user, password) = pair.split_once(':').unwrap_or((pair, ""));
        self.add(if password.is_empty() { user } else { password });
        if !pair.is_empty() {
            let pair = format!("{user}:{password}");
            self.add(&base64::encode(pair.as_bytes()));
            self.add(&base64::encode(&Unescaped::new(&pair).bytes));
        }
    }

    fn insert(&mut self, value: &str, how: Match) {
        self.patterns.extend([(Unescaped::new(value).bytes, how), (value.as_bytes().to_vec(), how)]);
    }

    /// Returns the text with `(secret)` in place of each secret. Applying it again changes nothing.
    pub fn apply(&self, text: &str) -> String {
        let mut ranges = ranges_in(text);
        if !self.patterns.is_empty() {
            ranges.extend(self.find(text.as_bytes()));
            let unescaped = Unescaped::new(text);
            if unescaped.bytes != text.as_bytes() {
                let found = self.find(&unescaped.bytes);
                ranges.extend(found.map(|range| unescaped.origin(range.start)..unescaped.origin(range.end)));
            }
        }
        replace_ranges(text, ranges)
    }

    fn find(&self, text: &[u8]) -> impl Iterator<Item = Range<usize>> {
        let is_word = |at: usize| text.get(at).is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        self.patterns.iter().flat_map(move |(pattern, how)| {
            let searched = if matches!(how, Match::Word { .. }) {
                &pattern[..]
            } else {
                &pattern[..pattern.len().min(WORD_BYTES_MIN)]
            };
            let next = move |from: usize| memmem::find(&text[from..], searched).map(|at| from + at);
            // Occurrences may overlap: `aaaab` begins at the second byte of `aaaaab`.
            std::iter::successors(next(0), move |start| next(start + 1)).filter_map(move |start| {
                let length = text[start..].iter().zip(pattern).take_while(|(a, b)| a == b).count();
                let end = start + length;
                match how {
                    Match::Word { .. } if is_word(end) || start.checked_sub(1).is_some_and(is_word) => None,
                    Match::Word { kept } => Some(start + kept..end),
                    Match::Prefix if length >= DISTINCT_BYTES => Some(start..end),
                    Match::Anywhere | Match::Prefix => {
                        (length == pattern.len() || is_cut_off(&text[end..])).then_some(start..end)
                    }
                }
            })
        })
    }
}

/// Returns whether `rest` shows that the text before it has been shortened.
fn is_cut_off(rest: &[u8]) -> bool {
    let after_quote = rest.strip_prefix(b"\"").unwrap_or(rest);
    rest.is_empty() || after_quote.starts_with(b"...") || after_quote.starts_with("…".as_bytes())
}

/// A text with its escapes resolved. `+` counts as an escaped space, as it does in a query.
struct Unescaped {
    bytes: Vec<u8>,
    /// For the end of each escape, its offset in `bytes` and in the original text.
    shifts: Vec<(usize, usize)>,
}

impl Unescaped {
    fn new(text: &str) -> Unescaped {
        let mut bytes = Vec::with_capacity(text.len());
        let mut shifts = Vec::new();
        let mut at = 0;
        while let Some(&byte) = text.as_bytes().get(at) {
            if let Some(value) = hex(text, at + 1..at + 3).filter(|_| byte == b'%') {
                bytes.push(value as u8);
                at += 3;
            } else if let Some((c, length)) = text.get(at..).and_then(escaped_char) {
                bytes.extend(c.encode_utf8(&mut [0; 4]).bytes());
                at += length;
            } else {
                bytes.push(byte);
                at += 1;
                continue;
            }
            shifts.push((bytes.len(), at));
        }
        for byte in bytes.iter_mut().filter(|byte| **byte == b'+') {
            *byte = b' ';
        }
        Unescaped { bytes, shifts }
    }

    /// Converts an offset in `bytes` to the offset in the original text.
    fn origin(&self, at: usize) -> usize {
        let before = &self.shifts[..self.shifts.partition_point(|(offset, _)| *offset <= at)];
        before.last().map_or(at, |(offset, original)| original + (at - offset))
    }
}

fn hex(text: &str, range: Range<usize>) -> Option<u32> {
    text.get(range)?.chars().try_fold(0, |value, digit| Some(value * 16 + digit.to_digit(16)?))
}

/// Returns the character of the JSON or HTML escape at the start of the text, and the length of that escape.
fn escaped_char(text: &str) -> Option<(char, usize)> {
    match text.as_bytes() {
        [b'\\', b'u', ..] => Some((char::from_u32(hex(text, 2..6)?)?, 6)),
        [b'\\', b'n', ..] => Some(('\n', 2)),
        [b'\\', b'r', ..] => Some(('\r', 2)),
        [b'\\', b't', ..] => Some(('\t', 2)),
        [b'\\', byte @ (b'"' | b'\'' | b'\\' | b'/'), ..] => Some((char::from(*byte), 2)),
        [b'&', rest @ ..] => {
            let end = 1 + rest.iter().take(8).position(|byte| *byte == b';')?;
            let c = match &text[1..end] {
                "amp" => '&',
                "lt" => '<',
                "gt" => '>',
                "quot" => '"',
                "apos" => '\'',
                name if name.starts_with("#x") => char::from_u32(hex(name, 2..name.len())?)?,
                name => char::from_u32(name.strip_prefix('#')?.parse().ok()?)?,
            };
            Some((c, end + 1))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask_of(secret: &str) -> SecretMask {
        let mut mask = SecretMask::default();
        mask.add(secret);
        mask
    }

    #[test]
    fn a_secret_is_found_behind_escapes() {
        let mask = mask_of("p/w\"é &+1");
        for written in [
            "p/w\"é &+1",
            "p%2Fw%22%C3%A9%20%26%2B1",
            "p%2fw%22%c3%a9+%26%2b1",
            r#"p\/w\"\u00e9 \u0026+1"#,
            "p&#x2F;w&quot;é &amp;&#43;1",
        ] {
            assert_eq!(mask.apply(&format!("é%20 got{written}, é")), "é%20 got(secret), é", "{written}");
        }
    }

    #[test]
    fn a_long_secret_is_masked_where_its_end_is_cut_off() {
        let mask = mask_of("0123456789abcdefghijklmnopqrstuvwxyzé");
        assert_eq!(mask.apply("bad token 0123456789abcdefghij."), "bad token (secret).");
        assert_eq!(mask.apply("01234 is not \"01234\"... or 01234"), "01234 is not \"(secret)\"... or (secret)");
        assert_eq!(mask_of("aaaaaaab").apply("aaaaaaaab"), "a(secret)");
        assert_eq!(mask.apply("0123456789abcdefghijklmnopqrstuvwxyzè"), "(secret)");
    }

    #[test]
    fn short_values_do_not_garble_a_text() {
        let mut mask = mask_of("rate");
        mask.add_url("http://host/write?v=1&code=401&limit=1000&db=prometheus&pretty=true");
        mask.add_header("X-Scope-OrgID", "1");
        let text = "HTTP 401: 1 of 1000 prometheus_samples is not accurate: true";
        assert_eq!(mask.apply(text), text);
        assert_eq!(mask.apply("no /write?v=1&code=401; v=12"), "no /write?v=(secret)&code=(secret); v=12");
        assert_eq!(mask.apply("bad password 'rate' for prometheus"), "bad password '(secret)' for (secret)");
    }

    #[test]
    fn credentials_inside_headers_and_urls_are_masked() {
        let mut mask = SecretMask::default();
        mask.add_header("Authorization", &format!("Basic {}", base64::encode(b"me:first")));
        mask.add_header("X-Custom", "Token second");
        mask.add_header("Cookie", "a=third; b=\"fourth\"");
        mask.add_url("http://me:fif%40th@proxy/?t=six%2Fth");
        let text = format!("me first second third fourth fif@th six/th {}", base64::encode(b"me:fif@th"));
        assert_eq!(mask.apply(&text), format!("me{}", " (secret)".repeat(7)));
    }

    #[test]
    fn overlapping_secrets_become_one_mask_and_a_mask_is_not_masked_again() {
        let mut mask = mask_of("secret");
        mask.add("abcdefgh");
        mask.add("efghijkl");
        assert_eq!(mask.apply("abcdefghijkl secret (secret)"), "(secret) (secret) (secret)");
    }
}
