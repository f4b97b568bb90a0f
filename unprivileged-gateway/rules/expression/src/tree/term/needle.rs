//! Finds the text of one term within a value, ignoring case.
//!
//! A term matches anywhere, also within a word, with two exceptions that an index relies on. A number of
//! [`NUMBER_DIGITS_MIN`] digits or more does not match within a longer number, and an ID of [`ID_DIGITS_MIN`]
//! hexadecimal digits or more matches only at the beginning of an ID.

use super::Text;
use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};

pub const NUMBER_DIGITS_MIN: usize = 5;
const ID_DIGITS_MIN: usize = 16;
const REGEX_BYTES_MAX: usize = 1 << 20;
/// Of a longer text only the beginning is searched for, so that its expression stays within its limit.
const TEXT_BYTES_MAX: usize = 2048;
/// A shorter part of a term occurs in most texts.
const EXACT_BYTES_MIN: usize = 4;

/// What may not stand next to a match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Edge {
    #[default]
    Open,
    Digit,
    HexDigit,
    /// A letter, a digit, or a sign that joins them, as in `eu-west` and `1.5`.
    Word,
    /// The match is the whole value.
    Anything,
}

impl Edge {
    /// `beyond` are the bytes from the match outwards.
    fn allows<'a>(self, mut beyond: impl Iterator<Item = &'a u8>) -> bool {
        let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let Some(next) = beyond.next() else { return true };
        match self {
            Edge::Open => true,
            Edge::Digit => !next.is_ascii_digit(),
            Edge::HexDigit => !next.is_ascii_hexdigit(),
            Edge::Word if b".-".contains(next) => !beyond.next().is_some_and(is_in_word),
            Edge::Word => !is_in_word(next),
            Edge::Anything => false,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Needle {
    /// The longest text that every match contains. It is empty for a regular expression.
    pub literal: String,
    /// What may not precede and follow `literal`.
    pub edges: [Edge; 2],
    /// The longest part of `literal` without letters. It is found much faster than a pattern that ignores case.
    exact: Option<Finder<'static>>,
    pattern: Option<Regex>,
    /// What may not precede and follow a match of `pattern`.
    bounds: [Edge; 2],
    pub(crate) form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Literal,
    Wildcard,
    Regex,
}

fn compile(pattern: &str, is_unicode: bool) -> Option<Regex> {
    RegexBuilder::new(pattern).case_insensitive(true).unicode(is_unicode).size_limit(REGEX_BYTES_MAX).build().ok()
}

/// Returns the expression between two slashes. Without a special character they enclose a path, such as `/orders/`.
fn expression(text: &str) -> Option<Regex> {
    let inner = text.strip_prefix('/')?.strip_suffix('/')?;
    inner.contains(['\\', '*', '+', '?', '[', '(', '{', '|', '^', '$']).then(|| compile(inner, true))?
}

/// Returns the edges that a text has because it begins or ends with a number or an ID.
fn natural_edges(text: &[u8]) -> [Edge; 2] {
    let mut runs = text.split(|byte| !byte.is_ascii_hexdigit());
    let first = runs.next().unwrap_or_default();
    let last = runs.next_back().unwrap_or(first);
    let is_number = |run: &[u8]| run.len() >= NUMBER_DIGITS_MIN && run.iter().all(u8::is_ascii_digit);
    let before = match first {
        _ if is_number(first) => Edge::Digit,
        _ if first.len() >= ID_DIGITS_MIN => Edge::HexDigit,
        _ => Edge::Open,
    };
    [before, if is_number(last) { Edge::Digit } else { Edge::Open }]
}

impl Needle {
    /// Returns the needle of a text that has no special characters and no edges.
    pub fn plain(text: &str) -> Needle {
        Needle::of(&Text { text: text.to_owned(), is_quoted: true }, "")
    }

    /// Returns the needle of a word that may occur anywhere in a text.
    pub(crate) fn within(word: &Text) -> Needle {
        let needle = Needle::of(word, "\\S*");
        match needle.form {
            Form::Literal => needle.bounded(natural_edges(word.text.as_bytes())),
            // A prefix begins a word, but may follow the dot of a package or a host.
            Form::Wildcard if word.text.starts_with(char::is_alphanumeric) => {
                let pattern = needle.pattern.as_ref().map(|pattern| format!("(?-u:\\b){pattern}"));
                let is_ascii = word.text.is_ascii();
                let bounded = pattern.filter(|_| is_ascii).and_then(|pattern| compile(&pattern, false));
                Needle { pattern: bounded.or(needle.pattern), ..needle }
            }
            _ => needle,
        }
    }

    /// Returns the needle of a value that is compared whole. A regular expression may match any part.
    pub(crate) fn whole(value: &Text) -> Needle {
        let needle = Needle::of(value, "(?s:.)*");
        if needle.form == Form::Regex { needle } else { needle.bounded([Edge::Anything; 2]) }
    }

    /// Returns the needle of a text whose first and last word are complete.
    pub(crate) fn words(text: &Text) -> Needle {
        Needle::of(text, "\\S*").bounded([Edge::Word; 2])
    }

    /// `wildcard` is the expression for which `*` stands.
    fn of(word: &Text, wildcard: &str) -> Needle {
        let text = &word.text[..word.text.floor_char_boundary(TEXT_BYTES_MAX)];
        let open = [Edge::Open; 2];
        if let Some(pattern) = expression(text).filter(|_| !word.is_quoted) {
            let pattern = Some(pattern);
            return Needle {
                literal: String::new(),
                edges: open,
                exact: None,
                pattern,
                bounds: open,
                form: Form::Regex,
            };
        }
        let has_wildcard = !word.is_quoted && text.contains('*') && text.contains(|c| c != '*');
        let parts: Vec<&str> = if has_wildcard { text.split('*').collect() } else { vec![text] };
        let mut pattern = parts.iter().map(|part| regex::escape(part)).collect::<Vec<_>>().join(wildcard);
        if text.len() < word.text.len() {
            pattern += "(?s:.)*";
        }
        let literal = parts.iter().copied().max_by_key(|part| part.len()).unwrap_or_default();
        let exact = literal.split(|c: char| !c.is_ascii() || c.is_ascii_alphabetic()).max_by_key(|part| part.len());
        Needle {
            literal: literal.to_owned(),
            edges: open,
            exact: exact.filter(|part| part.len() >= EXACT_BYTES_MIN).map(|part| Finder::new(part).into_owned()),
            // An ASCII term matches only ASCII, and not the Kelvin sign for `k`, because an index holds only ASCII.
            pattern: compile(&pattern, !text.is_ascii()),
            bounds: open,
            form: if has_wildcard || text.len() < word.text.len() { Form::Wildcard } else { Form::Literal },
        }
    }

    fn bounded(self, bounds: [Edge; 2]) -> Needle {
        Needle { bounds, edges: if self.form == Form::Literal { bounds } else { self.edges }, ..self }
    }

    pub fn is_in(&self, text: &[u8]) -> bool {
        let Some(pattern) = self.pattern.as_ref().filter(|_| self.has_exact_part(text)) else { return false };
        if self.bounds == [Edge::Open; 2] {
            return pattern.is_match(text);
        }
        let mut from = 0;
        while let Some(found) = pattern.find_at(text, from) {
            if self.bounds[0].allows(text[..found.start()].iter().rev())
                && self.bounds[1].allows(text[found.end()..].iter())
            {
                return true;
            }
            // Another try within a match of any length would take quadratic time.
            from = if self.form == Form::Literal { found.start() + 1 } else { found.end().max(found.start() + 1) };
            if self.bounds[0] == Edge::Anything || from > text.len() {
                break;
            }
        }
        false
    }

    #[inline]
    fn has_exact_part(&self, bytes: &[u8]) -> bool {
        self.exact.as_ref().is_none_or(|exact| exact.find(bytes).is_some())
    }
}
