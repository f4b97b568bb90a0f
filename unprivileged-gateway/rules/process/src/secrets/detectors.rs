//! Finds the usual kinds of secret by their form, and by their check digits where they have any.

use super::{addresses, issuers};
use model::pattern::{Budget, PatternError, Search};
use std::ops::Range;

#[derive(Debug)]
pub struct Detector {
    pub name: &'static str,
    pub description: &'static str,
    /// If the expression has groups, only the one that has matched is the secret.
    expression: &'static str,
    verify: Verify,
}

/// Returns the place of the secret at a match, or `None` if there is none. The flag says that the text is the value of
/// a field which the rule names, so that less evidence is needed.
type Verify = fn(&[u8], Range<usize>, bool) -> Option<Range<usize>>;

pub static DETECTORS: [Detector; 6] = [
    Detector {
        name: "card",
        description: "A card number with an issuer's prefix and length and a valid check digit, also in groups.",
        expression: r"[2-6]\d{3}(?:\d{9,15}|(?:[ +-]\d{4}){3}(?:[ +-]\d{3})?|[ +-]\d{6}[ +-]\d{4,5})",
        verify: issuers::card,
    },
    Detector {
        name: "email",
        description: "An e-mail address.",
        expression: "@",
        verify: |text, found, _| addresses::email(text, found),
    },
    Detector {
        name: "iban",
        description: "An IBAN with its country's length and valid check digits, also in groups of four.",
        expression: r"[A-Z]{2}\d{2}(?:[ +]?[A-Z0-9]{4}){2,7}(?:[ +]?[A-Z0-9]{1,3})?",
        verify: issuers::iban,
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
        verify: bearer_token,
    },
    Detector {
        name: "url_password",
        description: "The password in `postgres://app:secret@db/shop` or `app:secret@tcp(db)/shop`.",
        expression: concat!(
            // Digits before a slash are a port.
            r#"://[^\s:/"\[]*:([^\s/"]+|\d*[^\s/"\d][^\s/"]*/[^\s"@]*)@"#,
            // Go's driver for MySQL and Oracle's for Java do not encode the password.
            r#"|\w:([^\s"]+)@(?:tcp|unix)\(|[a-zA-Z]:([^\s":]+(?: [^\s":]+){1,3})@(?:tcp|unix)\("#,
            r#"|jdbc:oracle:[a-z]+:[^\s/@]+/([^\s]+)@"#,
        ),
        verify: whole,
    },
];

fn whole(_: &[u8], found: Range<usize>, _: bool) -> Option<Range<usize>> {
    Some(found)
}

/// An ordinary word after `Bearer` is no token, unless it stands where a header has one.
fn bearer_token(text: &[u8], found: Range<usize>, is_named: bool) -> Option<Range<usize>> {
    const WORD_BYTES_MAX: usize = 20;
    const HEADER_DISTANCE: usize = 32;

    let token = &text[found.clone()];
    let letters = &token[..token.len() - token.iter().rev().take_while(|byte| b".=".contains(byte)).count()];
    let is_word = letters.len() <= WORD_BYTES_MAX
        && letters.first().is_some_and(u8::is_ascii_alphabetic)
        && letters[1..].iter().all(u8::is_ascii_lowercase);

    let before = text[found.start.saturating_sub(HEADER_DISTANCE)..found.start].to_ascii_lowercase();
    let is_header = memchr::memmem::find(&before, b"authorization").is_some()
        || before.trim_ascii() == b"bearer" && found.end == text.len();
    (!is_word || is_header || is_named).then_some(found)
}

#[derive(Debug)]
pub(crate) struct CompiledDetector {
    detector: &'static Detector,
    search: Search,
    is_named: bool,
}

impl CompiledDetector {
    pub(crate) fn new(
        detector: &'static Detector,
        is_named: bool,
        budget: &mut Budget,
    ) -> Result<CompiledDetector, PatternError> {
        Ok(CompiledDetector { detector, search: Search::new(detector.expression, budget)?, is_named })
    }

    /// Returns the places of the secrets in a text.
    pub(crate) fn find<'t>(&'t self, text: &'t [u8]) -> impl Iterator<Item = Range<usize>> + 't {
        let mut at = 0;
        std::iter::from_fn(move || {
            loop {
                let found = match self.search.group_count() {
                    // Group 0, the whole match, is the only one. Otherwise the first group that has matched counts.
                    1 => self.search.matches(&text[at..]).next()?,
                    _ => self.search.all_groups(&text[at..]).next()?.iter().skip(1).flatten().next()?.range(),
                };
                let start = at + found.start;
                let secret = (self.detector.verify)(text, start..at + found.end, self.is_named);

                at = secret.as_ref().map_or(start + 1, |secret| secret.end);
                if secret.is_some() {
                    return secret;
                }
            }
        })
    }
}
