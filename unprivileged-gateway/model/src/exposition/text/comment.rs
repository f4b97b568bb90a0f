//! Metadata comments: a family's help, type and unit, and the end of an OpenMetrics body.

use super::{Line, Lines, Read};
use crate::exposition::ParseError;
use crate::series::Type;
use memchr::memchr;

impl<'a> Lines<'a> {
    /// The rest of the line; the cursor goes to the next one.
    fn rest(&mut self) -> &'a [u8] {
        let rest = &self.body[self.at..];
        let length = memchr(b'\n', rest).unwrap_or(rest.len());
        self.at = (self.at + length + 1).min(self.body.len());
        &rest[..length]
    }

    /// A comment of Prometheus' format; none if it is not metadata.
    pub(super) fn comment(&mut self) -> Read<Option<Line<'a>>> {
        self.at += 1;
        if !matches!(self.peek(), Some(b' ' | b'\t')) {
            self.rest();
            return Ok(None);
        }
        self.skip_whitespace();
        let rest = &self.body[self.at..];
        let (word, blank) = (rest.get(..4), matches!(rest.get(4), Some(b' ' | b'\t')));
        let Some(word @ (b"HELP" | b"TYPE")) = word.filter(|_| blank) else {
            self.rest();
            return Ok(None);
        };
        self.at += word.len();
        self.skip_whitespace();
        let family = self.family()?;
        let at = self.at;
        // Any one character separates name and text.
        let text = self.rest().get(1..).unwrap_or_default();
        self.about(word, family, text, at).map(Some)
    }

    /// A comment of OpenMetrics; none if it is the end.
    pub(super) fn strict_comment(&mut self) -> Read<Option<Line<'a>>> {
        let rest = &self.body[self.at..];
        if let Some(behind) = rest.strip_prefix(b"# EOF") {
            self.at = self.body.len();
            return match behind {
                b"" | b"\n" => Ok(None),
                _ => self.fault("something follows \"# EOF\""),
            };
        }
        let word = rest.strip_prefix(b"# ").and_then(|rest| rest.get(..4));
        let Some(word @ (b"HELP" | b"TYPE" | b"UNIT")) = word.filter(|_| rest.get(6) == Some(&b' ')) else {
            return self.fault("OpenMetrics knows no comments but # HELP, # TYPE, # UNIT and # EOF");
        };
        self.at += "# HELP ".len();
        let family = self.family()?;
        let at = self.at;
        if !self.eat(b' ') || memchr(b'\n', &self.body[at..]).is_none() {
            return Err(ParseError { what: "the text behind a family's name is missing", at });
        }
        let text = self.rest();
        self.about(word, family, text, at).map(Some)
    }

    fn family(&mut self) -> Read<&'a str> {
        let span = match self.peek() {
            Some(b'"') => self.quoted("a quoted name does not end", true)?,
            _ => self.word(true),
        };
        if span.from == span.to {
            return self.fault("a family's name is missing");
        }
        Ok(std::str::from_utf8(&self.body[span.from..span.to]).unwrap_or_default())
    }

    fn about(&mut self, word: &[u8], family: &'a str, text: &'a [u8], at: usize) -> Read<Line<'a>> {
        let Ok(text) = std::str::from_utf8(text) else {
            return Err(ParseError { what: "the text behind a family's name is not UTF-8", at });
        };
        match word {
            b"HELP" => Ok(Line::Help { family, help: text }),
            b"TYPE" => {
                let Some(kind) = kind_of(text, self.strict) else {
                    return Err(ParseError { what: "this type does not exist", at });
                };
                self.kind = kind;
                Ok(Line::Type { family, kind })
            }
            _ => {
                let fits = family.strip_suffix(text).is_some_and(|before| before.ends_with('_'));
                if !text.is_empty() && !fits {
                    return Err(ParseError { what: "a unit must be the last word of its family's name", at });
                }
                Ok(Line::Unit { family, unit: text })
            }
        }
    }
}

fn kind_of(name: &str, strict: bool) -> Option<Type> {
    match (name, strict) {
        ("untyped", false) | ("unknown", true) => Some(Type::Unknown),
        ("counter" | "gauge" | "histogram" | "summary", _) => Some(Type::of_name(name)),
        ("gaugehistogram" | "info", true) => Some(Type::of_name(name)),
        ("stateset", true) => Some(Type::StateSet),
        _ => None,
    }
}
