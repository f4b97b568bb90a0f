//! Formats and parses label sets in the form `{a="b", c="d"}`.
//!
//! Values and UTF-8 names are quoted as in Go and Prometheus. The parser reads this form, with or without braces.

use super::Labels;
use crate::labels::is_legacy_label;
use std::fmt::{self, Write};
use std::iter::Peekable;
use std::str::{Chars, FromStr};

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (at, (name, value)) in self.iter().enumerate() {
            f.write_str(if at > 0 { ", " } else { "" })?;
            if is_legacy_label(name) {
                f.write_str(name)?;
            } else {
                quote(name, |c| !is_invisible(c), f)?;
            }
            f.write_char('=')?;
            quote(value, |c| !is_invisible(c), f)?;
        }
        f.write_str("}")
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Quotes text in Go's syntax. `is_printable` decides which characters outside ASCII need no escape.
pub fn quote(text: &str, is_printable: impl Fn(char) -> bool, out: &mut impl Write) -> fmt::Result {
    out.write_char('"')?;
    for c in text.chars() {
        match c {
            '"' | '\\' => write!(out, "\\{c}")?,
            ' '..='~' => out.write_char(c)?,
            _ => match ESCAPES.iter().find(|(_, unescaped)| *unescaped == c) {
                Some((letter, _)) => write!(out, "\\{letter}")?,
                None if c.is_ascii() => write!(out, "\\x{:02x}", u32::from(c))?,
                None if is_printable(c) => out.write_char(c)?,
                None if c <= '\u{ffff}' => write!(out, "\\u{:04x}", u32::from(c))?,
                None => write!(out, "\\U{:08x}", u32::from(c))?,
            },
        }
    }
    out.write_char('"')
}

/// Whether a character is invisible, or looks like a space but is not one.
pub fn is_invisible(c: char) -> bool {
    c != ' ' && (c.is_control() || c.is_whitespace())
        || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}')
        || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// The letters that may follow a backslash, with the characters that they stand for.
const ESCAPES: [(char, char); 7] =
    [('a', '\x07'), ('b', '\x08'), ('f', '\x0c'), ('n', '\n'), ('r', '\r'), ('t', '\t'), ('v', '\x0b')];

/// The error for text that is not a valid label set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at character {at}; write {{name=\"value\", other=\"value\"}}")]
pub struct Unreadable {
    pub what: &'static str,
    /// The position of the error in characters, counted from 1.
    pub at: usize,
}

struct Reader<'a> {
    rest: Peekable<Chars<'a>>,
    at: usize,
}

impl FromStr for Labels {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Labels, Unreadable> {
        let mut reader = Reader { rest: text.chars().peekable(), at: 1 };
        let mut pairs = Vec::new();
        let braced = reader.skip('{');
        while reader.peek().is_some_and(|c| c != '}') {
            pairs.push(reader.pair()?);
            if !reader.skip(',') {
                break;
            }
        }
        if braced && !reader.skip('}') {
            return reader.fail("expected a comma or a closing brace");
        }
        match reader.peek() {
            Some(_) => reader.fail("unexpected text after the label set"),
            None => Ok(Labels::new(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))),
        }
    }
}

impl Reader<'_> {
    fn next(&mut self) -> Option<char> {
        self.at += 1;
        self.rest.next()
    }

    /// Skips whitespace and returns the next character.
    fn peek(&mut self) -> Option<char> {
        while self.rest.next_if(|c| c.is_whitespace()).is_some() {
            self.at += 1;
        }
        self.rest.peek().copied()
    }

    fn skip(&mut self, expected: char) -> bool {
        let found = self.peek() == Some(expected);
        if found {
            self.next();
        }
        found
    }

    fn fail<T>(&self, what: &'static str) -> Result<T, Unreadable> {
        Err(Unreadable { what, at: self.at })
    }

    fn pair(&mut self) -> Result<(String, String), Unreadable> {
        let mut name = if self.skip('"') { self.quoted()? } else { String::new() };
        self.peek();
        let is_quoted = !name.is_empty();
        while let Some(c) = self.rest.next_if(|c| !is_quoted && (c.is_ascii_alphanumeric() || *c == '_')) {
            self.at += 1;
            name.push(c);
        }
        if name.is_empty() {
            return self.fail("expected a label name");
        }
        if !self.skip('=') {
            return self.fail("expected an equals sign");
        }
        if !self.skip('"') {
            return self.fail("expected a value in double quotes");
        }
        Ok((name, self.quoted()?))
    }

    /// Reads the text after an opening quote.
    fn quoted(&mut self) -> Result<String, Unreadable> {
        let mut value = String::new();
        loop {
            match self.next() {
                Some('"') => return Ok(value),
                Some('\\') => value.push(self.escaped()?),
                Some(c) => value.push(c),
                None => return self.fail("expected a closing quote"),
            }
        }
    }

    fn escaped(&mut self) -> Result<char, Unreadable> {
        let digits = match self.next() {
            Some(c @ ('"' | '\\' | '\'')) => return Ok(c),
            Some('x') => 2,
            Some('u') => 4,
            Some('U') => 8,
            other => {
                let known = ESCAPES.iter().find(|(letter, _)| Some(*letter) == other);
                return known.map_or_else(|| self.fail("unknown escape sequence"), |(_, unescaped)| Ok(*unescaped));
            }
        };
        let mut code = 0_u32;
        for _ in 0..digits {
            match self.next().and_then(|c| c.to_digit(16)) {
                Some(digit) => code = code.wrapping_mul(16) + digit,
                None => return self.fail("expected a hexadecimal digit"),
            }
        }
        char::from_u32(code).map_or_else(|| self.fail("invalid Unicode code point"), Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn label_text_round_trips(pairs in prop::collection::vec(("[a-z_][a-z0-9_]{0,4}", any::<String>()), 0..5)) {
            let labels = Labels::new(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            prop_assert_eq!(labels.to_string().parse::<Labels>(), Ok(labels));
        }

        #[test]
        fn parsing_arbitrary_text_never_panics(text in any::<String>(), special in r#"[{}=", a\\xuU0]{0,12}"#) {
            let _ = (text.parse::<Labels>(), special.parse::<Labels>());
        }
    }

    #[test]
    fn values_are_quoted_as_go_does() {
        let labels = Labels::new([("a", "x\"\\\n\u{1}\u{7f}\u{85}ü\u{1f600}")]);
        assert_eq!(labels.to_string(), r#"{a="x\"\\\n\x01\x7f\u0085ü😀"}"#);
    }

    #[test]
    fn braces_are_optional_and_errors_have_a_position() {
        let expected = Labels::new([("a", "b"), ("c", "d")]);
        for text in [r#"{a="b",c="d",}"#, r#" a = "b" , c = "d" "#, r#"{ c="d", a="b" }"#] {
            assert_eq!(text.parse::<Labels>().as_ref(), Ok(&expected), "{text}");
        }
        for (text, at) in [(r#"{a="b""#, 7), ("{a=b}", 4), ("{a}", 3), (r#"{a="b"} x"#, 9), (r#"a="\q""#, 6)] {
            assert_eq!(text.parse::<Labels>().map_err(|e| e.at), Err(at), "{text}");
        }
    }
}
