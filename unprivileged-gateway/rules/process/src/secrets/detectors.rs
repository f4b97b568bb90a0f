//! Finds the usual kinds of secret by their form, and by their check digits where they have any.

use expression::functions::has_luhn_digit;
use model::pattern::{Budget, PatternError, Search};
use std::ops::Range;

#[derive(Debug)]
pub struct Detector {
    pub name: &'static str,
    pub description: &'static str,
    /// If the expression has a group, only that is the secret.
    expression: &'static str,
    /// Returns the length of the secret at the start of a match, or `None` if there is none.
    verify: fn(&[u8], Range<usize>) -> Option<usize>,
}

pub static DETECTORS: [Detector; 6] = [
    Detector {
        name: "card",
        description: "A card number of 13 to 19 digits with a valid check digit, also with spaces or hyphens.",
        expression: r"[2-6]\d{3}(?:\d{9,15}|(?:[ -]\d{4}){3}(?:[ -]\d{3})?|[ -]\d{6}[ -]\d{4,5})",
        verify: |text, found| longest_valid(text, found, 13, has_luhn_digit),
    },
    Detector {
        name: "email",
        description: "An e-mail address.",
        expression: r"(?:[\w.%+-]|[^\x00-\x7f])+@(?:(?:[A-Za-z0-9-]|[^\x00-\x7f])+\.)+[A-Za-z]{2,}",
        verify: whole,
    },
    Detector {
        name: "iban",
        description: "An IBAN with valid check digits, also in groups of four.",
        expression: r"[A-Z]{2}\d{2}(?: ?[A-Z0-9]{4}){2,7}(?: ?[A-Z0-9]{1,3})?",
        verify: |text, found| longest_valid(text, found, 15, has_iban_digits),
    },
    Detector {
        name: "jwt",
        description: "A JSON Web Token.",
        expression: r"eyJ[\w-]{5,}\.[\w-]*\.[\w-]*(?:\.[\w-]+){0,2}",
        verify: whole,
    },
    Detector {
        name: "bearer",
        description: "The token after the word `Bearer`.",
        expression: r"(?i:bearer) +([\w.~+/|-]{8,}=*)",
        verify: whole,
    },
    Detector {
        name: "url_password",
        description: "The password in a URL such as `postgres://app:secret@db/shop`.",
        // Digits before a slash are a port.
        expression: r#"://[^\s:/"\[]*:([^\s/"]+|\d*[^\s/"\d][^\s/"]*/[^\s"@]*)@"#,
        verify: whole,
    },
];

fn whole(_: &[u8], found: Range<usize>) -> Option<usize> {
    Some(found.len())
}

/// A match may include the next word, so it is also tried without its last groups.
fn longest_valid(
    text: &[u8],
    found: Range<usize>,
    characters_min: usize,
    is_valid: fn(&[u8]) -> bool,
) -> Option<usize> {
    // Digits after a decimal point or within a longer word are something else.
    if matches!(text[..found.start], [.., b'0'..=b'9', b'.'] | [.., b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z']) {
        return None;
    }
    let ends = (found.start + 1..=found.end).rev().filter(|end| !text.get(*end).is_some_and(u8::is_ascii_alphanumeric));
    let mut candidates = ends.map(|end| &text[found.start..end]);
    let is_long =
        |candidate: &[u8]| candidate.iter().filter(|byte| byte.is_ascii_alphanumeric()).count() >= characters_min;
    candidates.find(|candidate| is_long(candidate) && is_valid(candidate)).map(<[u8]>::len)
}

fn has_iban_digits(iban: &[u8]) -> bool {
    let values = iban[4..].iter().chain(&iban[..4]).filter_map(|byte| char::from(*byte).to_digit(36));
    values.fold(0, |rest, value| (rest * if value < 10 { 10 } else { 100 } + value) % 97) == 1
}

#[derive(Debug)]
pub(crate) struct CompiledDetector {
    detector: &'static Detector,
    search: Search,
}

impl CompiledDetector {
    pub(crate) fn new(detector: &'static Detector, budget: &mut Budget) -> Result<CompiledDetector, PatternError> {
        Ok(CompiledDetector { detector, search: Search::new(detector.expression, budget)? })
    }

    /// Returns the places of the secrets in a text.
    pub(crate) fn find<'t>(&'t self, text: &'t [u8]) -> impl Iterator<Item = Range<usize>> + 't {
        let mut at = 0;
        std::iter::from_fn(move || {
            loop {
                let found = match self.search.group_count() {
                    1 => self.search.matches(&text[at..]).next()?,
                    _ => self.search.all_groups(&text[at..]).next()?.get(1)?.range(),
                };
                let start = at + found.start;
                let len = (self.detector.verify)(text, start..at + found.end);
                at = start + len.unwrap_or(1);
                if len.is_some() {
                    return Some(start..at);
                }
            }
        })
    }
}
