//! Divides a message into constant and variable words, and writes the regular expression for such words.
//!
//! A word with a digit is variable, except for the status of an HTTP request. The path of a request has one word for
//! each segment. Invariant: the words that [`start_of`] has written divide into the same words again.

use crate::value::head;

const WORDS_MAX: usize = 48;
const LINE_BYTES_MAX: usize = 1024;
pub(super) const VARIABLE: &str = "<*>";
pub(super) const CUT: &str = "…";
const METHODS: [&str; 7] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Word<'a> {
    pub(super) text: &'a str,
    pub(super) delimiter: &'a str,
    /// Whether it is the method, the first segment of the path or the status of a request. Lines that differ in such a
    /// word never share a pattern.
    pub(super) is_essential: bool,
    is_in_path: bool,
}

impl<'a> Word<'a> {
    pub(super) fn parts(self) -> [&'a str; 2] {
        [self.text, self.delimiter]
    }
}

/// How far a request such as `GET /cart/7?x=1 HTTP/1.1" 200` has been read.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Outside,
    /// The number is that of the slashes so far.
    Path(u8),
    Query,
    AfterTarget,
    AfterProtocol,
    Status,
}

fn is_status(word: &str) -> bool {
    word.len() == 3 && matches!(word.parse(), Ok(101_u16 | 200..=206 | 300..=308 | 400..=431 | 451 | 499..=511))
}

pub(super) fn words(message: &str) -> impl Iterator<Item = Word<'_>> {
    let mut rest = head(message, LINE_BYTES_MAX);
    let mut place = Place::Outside;

    let next = move || {
        if rest.is_empty() {
            return None;
        }

        let is_in_path = matches!(place, Place::Path(_));
        let mut has_digit = false;
        let end = rest.bytes().position(|byte| {
            has_digit |= byte.is_ascii_digit();
            matches!(byte, b' ' | b'\t' | b'=' | b'"' | b',') || is_in_path && matches!(byte, b'/' | b'?')
        });
        let (text, after) = rest.split_at(end.unwrap_or(rest.len()));
        let delimiter;
        (delimiter, rest) = after.split_at(usize::from(end.is_some()));

        let is_method = delimiter == " " && rest.starts_with('/') && METHODS.contains(&text);
        let is_status = matches!(place, Place::AfterTarget | Place::Status) && is_status(text);
        let is_essential = is_method || is_status || place == Place::Path(1);
        place = match (place, delimiter) {
            _ if is_method => Place::Path(0),
            (Place::Path(slashes), "/") => Place::Path(slashes.saturating_add(1)),
            (Place::Path(_) | Place::Query, " ") => Place::AfterTarget,
            (Place::Path(_) | Place::Query, "?" | "=" | ",") => Place::Query,
            (Place::Path(_) | Place::Query | Place::AfterTarget, "\"") => Place::AfterProtocol,
            (Place::AfterProtocol, " ") if text.is_empty() => Place::Status,
            _ => Place::Outside,
        };

        let text = if has_digit && !is_status { VARIABLE } else { text };
        Some(Word { text, delimiter, is_essential, is_in_path })
    };
    std::iter::from_fn(next).take(WORDS_MAX)
}

/// Writes the words by which a message is counted. They end in [`CUT`] unless they are all of it.
pub(crate) fn start_of(message: &str, out: &mut String) {
    out.clear();
    let (mut count, mut last_begins) = (0, 0);
    for word in words(message) {
        (count, last_begins) = (count + 1, out.len());
        out.extend(word.parts());
    }

    if count == WORDS_MAX || message.len() > LINE_BYTES_MAX {
        out.replace_range(last_begins.., CUT);
    }
}

/// Returns a regular expression for the whole messages whose words [`start_of`] writes as a pattern.
pub fn regex_of(pattern: &str) -> String {
    let mut regex = String::new();
    let mut all = words(pattern).peekable();
    let mut is_first = true;

    while let Some(word) = all.next() {
        // A cut follows a delimiter, which tells it from an ellipsis at the end of a word.
        let is_cut = word.parts() == [CUT, ""] && all.peek().is_none() && !is_first;
        match word.text {
            _ if is_cut => regex.push_str(".*"),
            // Patterns never differ in their first word, so this one has had a digit.
            VARIABLE if is_first => regex.push_str(r#"[^\s=",]*\d[^\s=",]*"#),
            VARIABLE if word.is_in_path => regex.push_str(r#"[^\s=",/?]*"#),
            VARIABLE => regex.push_str(r#"[^\s=",]*"#),
            text => regex.push_str(&literal(text)),
        }
        regex.push_str(&literal(word.delimiter));
        is_first = false;
    }
    regex
}

/// Returns a regular expression for a text. Its characters are printable, and it has no reference to a variable.
pub fn literal(text: &str) -> String {
    let mut regex = String::new();
    for c in text.chars() {
        match c {
            // It stands for bytes that are not UTF-8.
            char::REPLACEMENT_CHARACTER => regex.push_str(".*"),
            _ if model::visible::is_hidden(c) => regex.push_str(&format!("\\x{{{:x}}}", u32::from(c))),
            _ if r"\.+*?()|[]{}^$".contains(c) => regex.extend(['\\', c]),
            _ => regex.push(c),
        }
    }
    regex
}
