//! The search syntax for lines and spans. All terms must match, in any order and ignoring case:
//!
//! | term | matches if |
//! |---|---|
//! | `word`, `"two words"` | the text or the value of an attribute contains it |
//! | `key=value` | the field has that value, or the text contains the term |
//! | `/regex/` | the text or the value of an attribute matches |
//! | `-term` | the term does not match |
//!
//! No input is an error: an invalid regular expression is searched for literally.

use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};

const REGEX_BYTES_MAX: usize = 1 << 20;
/// The maximum number of terms in a query. The last term takes the rest of the query.
const TERMS_MAX: usize = 16;
/// Shorter numbers occur in many ids, so they are matched against ids only as the sole term.
const ID_DIGITS_MIN: usize = 6;
/// A shorter part of a term occurs in most texts.
const EXACT_BYTES_MIN: usize = 4;

/// A line or a span.
pub(super) trait Searchable {
    fn any_text(&self, test: &dyn Fn(&str) -> bool) -> bool;
    /// Returns the hexadecimal ids by which the record can be found.
    fn ids(&self) -> [String; 2];
    fn field(&self, key: &str) -> Option<String>;
}

struct Term {
    text: String,
    is_negated: bool,
    is_literal: bool,
    may_be_id: bool,
    /// Whether a record that matches has the term in its encoded bytes.
    is_stored: bool,
    /// The longest part of a literal term that has no letters. It is found much faster than a pattern that ignores
    /// case.
    exact: Option<Finder<'static>>,
    /// This is `None` if the term is too long to compile, and so longer than any stored text.
    pattern: Option<Regex>,
}

pub(super) struct Search(Vec<Term>);

impl Search {
    pub(super) fn new(query: &str) -> Search {
        let mut is_quoted = false;
        let words = query.splitn(TERMS_MAX, |c: char| {
            is_quoted ^= c == '"';
            c.is_whitespace() && !is_quoted
        });
        Search(words.filter(|word| !word.is_empty()).map(|word| Term::new(word, word == query)).collect())
    }

    /// Whether any term is not an exclusion.
    pub(super) fn has_wanted_term(&self) -> bool {
        self.0.iter().any(|term| !term.is_negated)
    }

    /// Whether one record has all wanted terms, and no record has an excluded one.
    pub(super) fn matches_among(&self, records: &[impl Searchable]) -> bool {
        let terms = |is_negated| self.0.iter().filter(move |term| term.is_negated == is_negated);
        records.iter().any(|record| terms(false).all(|term| term.is_in(record)))
            && !terms(true).any(|term| records.iter().any(|record| term.is_in(record)))
    }

    pub(super) fn matches(&self, record: &impl Searchable) -> bool {
        self.0.iter().all(|term| term.is_in(record) != term.is_negated)
    }

    /// Returns the terms that [`Search::may_be_in`] looks for.
    pub(super) fn stored_terms(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|term| term.is_stored).map(|term| term.text.as_str())
    }

    /// Whether a record within these encoded bytes can match, which avoids decoding most of them.
    pub(super) fn may_be_in(&self, encoded: &[u8]) -> bool {
        let is_missing = |term: &Term| term.is_stored && !term.is_match(encoded);
        // A colour code may split a word. Its first bytes also occur in ids, so the final `m` is required.
        let has_colour = || {
            memchr::memmem::find_iter(encoded, b"\x1b[")
                .any(|at| encoded[at + 2..].iter().find(|byte| !matches!(byte, b'0'..=b';')) == Some(&b'm'))
        };
        !self.0.iter().any(is_missing) || has_colour()
    }
}

fn unquoted(text: &str) -> &str {
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

impl Term {
    fn new(word: &str, is_alone: bool) -> Term {
        let negated = word.strip_prefix('-').filter(|rest| !rest.is_empty());
        let word = negated.unwrap_or(word);
        let compile = |pattern: &str, is_unicode| {
            RegexBuilder::new(pattern)
                .case_insensitive(true)
                .unicode(is_unicode)
                .size_limit(REGEX_BYTES_MAX)
                .build()
                .ok()
        };
        let expression = word.strip_prefix('/').and_then(|rest| compile(rest.strip_suffix('/')?, true));
        let text = unquoted(word).to_owned();
        let exact = text.split(|c: char| !c.is_ascii() || c.is_ascii_alphabetic()).max_by_key(|part| part.len());
        let exact = exact.filter(|part| expression.is_none() && part.len() >= EXACT_BYTES_MIN);
        let term = Term {
            exact: exact.map(|part| Finder::new(part).into_owned()),
            is_negated: negated.is_some(),
            is_literal: expression.is_none(),
            may_be_id: (is_alone || text.len() >= ID_DIGITS_MIN) && text.bytes().all(|byte| byte.is_ascii_hexdigit()),
            is_stored: false,
            // An ASCII term matches only ASCII, and not the Kelvin sign for `k`, because the index holds only ASCII.
            pattern: expression.or_else(|| compile(&regex::escape(&text), !text.is_ascii())),
            text,
        };
        Term { is_stored: term.is_stored_as_written(), ..term }
    }

    fn is_match(&self, text: &[u8]) -> bool {
        self.exact.as_ref().is_none_or(|exact| exact.find(text).is_some())
            && self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(text))
    }

    fn is_in(&self, record: &impl Searchable) -> bool {
        let is_field =
            |(key, value)| record.field(key).is_some_and(|found| found.eq_ignore_ascii_case(unquoted(value)));
        record.any_text(&|text| self.is_match(text.as_bytes()))
            || self.text.split_once('=').is_some_and(is_field)
            || self.may_be_id && record.ids().iter().any(|id| self.is_match(id.as_bytes()))
    }

    /// Numbers, ids, constants and the punctuation of nested values become text only when a record is decoded.
    fn is_stored_as_written(&self) -> bool {
        // A number has at most two minus signs, so a UUID is not one.
        let is_no_number = self.text.matches('-').count() > 2;
        self.is_literal
            && !self.is_negated
            && self.text.chars().all(|c| c.is_alphanumeric() || " _-./".contains(c))
            && (is_no_number || self.text.chars().any(|c| c.is_alphabetic() && !c.is_ascii_hexdigit()))
            && !self.is_match(b"true false null NaN -Infinity")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Record;

    impl Searchable for Record {
        fn any_text(&self, test: &dyn Fn(&str) -> bool) -> bool {
            ["checkout of customer 47 failed, tries=3", "Größe (unknown"].into_iter().any(test)
        }
        fn ids(&self) -> [String; 2] {
            ["00abcdef48".into(), String::new()]
        }
        fn field(&self, key: &str) -> Option<String> {
            (key == "pod").then(|| "web 1".into())
        }
    }

    #[test]
    fn every_kind_of_term() {
        for query in [
            "",
            "customer 47 CHECKOUT",
            "\"customer 47\"",
            "-refund",
            "/cust.*47/",
            "/[0-9]{2}/",
            "pod=\"web 1\"",
            "tries=3",
            "GRÖßE (unk",
            "ABCDEF48",
        ] {
            assert!(Search::new(query).matches(&Record), "{query}");
        }
        for query in ["customer 48", "\"47 customer\"", "-checkout", "/^47/", "pod=web", "-pod=\"web 1\"", "/(/", "-"] {
            assert!(!Search::new(query).matches(&Record), "{query}");
        }
    }

    #[test]
    fn bytes_are_skipped_only_for_a_word_that_would_be_in_them() {
        assert!(!Search::new("47 refund").may_be_in(b"checkout"));
        assert!(Search::new("47 true level=error -refund /x/ CHECK").may_be_in(b"checkout"));
        let uuid = "0af76519-16cd-43dd-8448-eb211c80319c";
        assert!(
            !Search::new(uuid).may_be_in(b"checkout") && Search::new(uuid).may_be_in(uuid.to_uppercase().as_bytes())
        );
        assert!(Search::new("refund").may_be_in(b"re\x1b[1mfund"));
    }
}
