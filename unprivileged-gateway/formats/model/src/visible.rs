//! Prevents untrusted text from controlling a terminal or reordering the line on which it is shown.
//!
//! [`escape`] writes each such character as `\uXXXX`. In JSON these characters occur only inside strings, so escaped
//! JSON is still valid and has the same value.

use std::borrow::Cow;
use std::io::{self, Write};

/// Returns whether a character is a control character, a line or paragraph separator, or a bidirectional control.
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes every hidden character of a UTF-8 text except the newline and the tab.
pub fn escape(text: &[u8]) -> Cow<'_, [u8]> {
    // Every hidden character starts with one of these bytes, so other characters need not be decoded.
    let is_candidate = |byte: &u8| matches!(byte, 0..=8 | 0x0b..=0x1f | 0x7f | 0xc2 | 0xd8 | 0xe2);
    let mut escaped = Vec::new();
    let mut copied = 0;
    for (at, _) in text.iter().enumerate().filter(|(_, byte)| is_candidate(byte)) {
        let first = text[at..text.len().min(at + 3)].utf8_chunks().next().and_then(|part| part.valid().chars().next());
        if let Some(c) = first.filter(|c| is_hidden(*c)) {
            escaped.extend_from_slice(&text[copied..at]);
            escaped.extend(format!("\\u{:04x}", u32::from(c)).bytes());
            copied = at + c.len_utf8();
        }
    }
    if copied == 0 {
        return Cow::Borrowed(text);
    }
    escaped.extend_from_slice(&text[copied..]);
    Cow::Owned(escaped)
}

/// Applies [`escape`] to a string.
pub fn escape_string(text: String) -> String {
    match escape(text.as_bytes()) {
        Cow::Borrowed(_) => text,
        Cow::Owned(escaped) => String::from_utf8_lossy(&escaped).into_owned(),
    }
}

/// A writer that applies [`escape`]. A write must not end inside a character; `write!` and serde_json never do that.
pub struct Escaping<W>(pub W);

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.0.write_all(&escape(text)).map(|()| text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_hidden_characters_are_escaped() {
        for c in char::MIN..=char::MAX {
            let is_escaped = is_hidden(c) && !matches!(c, '\n' | '\t');
            let expected = if is_escaped { format!("é\\u{:04x}é", u32::from(c)) } else { format!("é{c}é") };
            assert_eq!(escape_string(format!("é{c}é")), expected);
        }
        assert!(['\u{1b}', '\r', '\u{7f}', '\u{9b}', '\u{202e}', '\u{2066}'].into_iter().all(is_hidden));
    }
}
