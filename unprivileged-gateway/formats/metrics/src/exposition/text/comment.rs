//! Metadata comments: a family's help, type and unit, and the end of an OpenMetrics body.

use super::{Line, Lines, ParseResult};
use crate::exposition::ParseError;
use crate::series::Type;
use memchr::memchr;

impl<'a> Lines<'a> {
    /// Returns the rest of the line and advances to the next line.
    fn rest(&mut self) -> &'a [u8] {
        let rest = &self.body[self.at..];
        let length = memchr(b'\n', rest).unwrap_or(rest.len());
        self.at = (self.at + length + 1).min(self.body.len());
        &rest[..length]
    }

    /// Parses a comment in the Prometheus format. Returns `None` if it is not metadata.
    pub(super) fn comment(&mut self) -> ParseResult<Option<Line<'a>>> {
        self.at += 1;
        if !matches!(self.peek(), Some(b' ' | b'\t')) {
            self.rest();
            return Ok(None);
        }
        self.skip_whitespace();
        let rest = &self.body[self.at..];
        let word = rest.get(..4);
        let blank = matches!(rest.get(4), Some(b' ' | b'\t'));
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
        self.metadata(word, family, text, at).map(Some)
    }

    /// Parses an OpenMetrics comment. Returns `None` at `# EOF`.
    pub(super) fn strict_comment(&mut self) -> ParseResult<Option<Line<'a>>> {
        let rest = &self.body[self.at..];
        if let Some(trailing) = rest.strip_prefix(b"# EOF") {
            self.at = self.body.len();
            return match trailing {
                b"" | b"\n" => Ok(None),
                _ => self.error("unexpected data after \"# EOF\""),
            };
        }
        let word = rest.strip_prefix(b"# ").and_then(|rest| rest.get(..4));
        let Some(word @ (b"HELP" | b"TYPE" | b"UNIT")) = word.filter(|_| rest.get(6) == Some(&b' ')) else {
            return self.error("invalid comment; OpenMetrics allows only # HELP, # TYPE, # UNIT and # EOF");
        };
        self.at += "# HELP ".len();
        let family = self.family()?;
        let at = self.at;
        if !self.eat(b' ') || memchr(b'\n', &self.body[at..]).is_none() {
            return Err(ParseError { what: "expected text after the metric name", at });
        }
        let text = self.rest();
        self.metadata(word, family, text, at).map(Some)
    }

    fn family(&mut self) -> ParseResult<&'a str> {
        let span = match self.peek() {
            Some(b'"') => self.quoted("unterminated quoted name", true)?,
            _ => self.word(true),
        };
        if span.from == span.to {
            return self.error("expected a metric name");
        }
        Ok(std::str::from_utf8(&self.body[span.from..span.to]).unwrap_or_default())
    }

    fn metadata(&mut self, word: &[u8], family: &'a str, text: &'a [u8], at: usize) -> ParseResult<Line<'a>> {
        let Ok(text) = std::str::from_utf8(text) else {
            return Err(ParseError { what: "the text after the metric name is not valid UTF-8", at });
        };
        match word {
            b"HELP" => Ok(Line::Help { family, help: text }),
            b"TYPE" => {
                let Some(kind) = kind_of(text, self.strict) else {
                    return Err(ParseError { what: "unknown metric type", at });
                };
                self.kind = kind;
                Ok(Line::Type { family, kind })
            }
            _ => {
                let fits = family.strip_suffix(text).is_some_and(|before| before.ends_with('_'));
                if !text.is_empty() && !fits {
                    return Err(ParseError { what: "the unit must be a suffix of the metric name", at });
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
        // Some releases of kube-state-metrics use these types of OpenMetrics in the text format too.
        ("info" | "stateset", false) => Some(Type::Gauge),
        _ => None,
    }
}
