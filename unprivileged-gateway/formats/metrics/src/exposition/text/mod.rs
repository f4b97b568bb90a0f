//! Parses text expositions line by line: the Prometheus format (0.0.4, 1.0.0) and OpenMetrics (0.0.1, 1.0.0).
//!
//! [`Lines::line`] parses a whole line. OpenMetrics is stricter about whitespace and requires `# EOF`.
//! [`Lines::read_known_series`] compares the line with a series that was parsed before, and then parses only the value.
//! The same input is accepted as by Prometheus' parsers (see `tests/it/expositions.txt`).
//!
//! Limitation: `a{b="1",c="2"}` and `a{c="2",b="1"}` appear to be different series until their labels are parsed.

mod comment;

use super::{ParseError, number};
use crate::series::Type;
use memchr::memchr;
use model::labels::NAME;
use std::borrow::Cow;

/// OpenMetrics timestamps are in seconds; parsed timestamps are in milliseconds.
const MS_PER_SECOND: f64 = 1000.0;

/// Flags for the bytes that are allowed in metric names and in label names.
const IN_NAME: u8 = 1;
const IN_LABEL: u8 = 2;

/// The flags of each byte. A lookup table is used because a body consists mostly of names.
const CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0u8;
    while byte < 128 {
        classes[byte as usize] = match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' => IN_NAME | IN_LABEL,
            b':' => IN_NAME,
            _ => 0,
        };
        byte += 1;
    }
    classes
};

/// One parsed line. Names and help texts are still escaped; see [`unescaped`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Line<'a> {
    Help {
        family: &'a str,
        help: &'a str,
    },
    Type {
        family: &'a str,
        kind: Type,
    },
    Unit {
        family: &'a str,
        unit: &'a str,
    },
    /// `raw` is the series with its braces. [`Lines::labels`] returns its labels.
    Series {
        raw: &'a [u8],
        point: Point,
    },
}

/// The value, timestamp and exemplar that follow a series on its line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    pub value: f64,
    /// The timestamp in Unix milliseconds, if the target sets one.
    pub at_ms: Option<i64>,
    /// The value and timestamp of an exemplar. [`Lines::exemplar_labels`] returns its labels.
    pub exemplar: Option<(f64, Option<i64>)>,
}

/// The position of a name or value in the body, without its quotes.
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    from: usize,
    to: usize,
    quoted: bool,
}

#[derive(Debug)]
pub struct Lines<'a> {
    body: &'a [u8],
    at: usize,
    /// Whether the body is OpenMetrics.
    strict: bool,
    /// The type from the last `# TYPE` line, regardless of the family that it named, as in Prometheus.
    kind: Type,
    name: Span,
    labels: Vec<(Span, Span)>,
    exemplar: Vec<(Span, Span)>,
}

type ParseResult<T> = Result<T, ParseError>;

impl<'a> Lines<'a> {
    pub fn new(body: &'a [u8], strict: bool) -> Lines<'a> {
        let kind = Type::Unknown;
        let name = Span::default();
        Lines { body, at: 0, strict, kind, name, labels: Vec::new(), exemplar: Vec::new() }
    }

    /// Returns the type from the last `# TYPE` line.
    pub fn kind(&self) -> Type {
        self.kind
    }

    /// Returns the point of the next line if that begins with a series of `length` bytes that `is_known` accepts.
    /// Otherwise it consumes nothing and returns `None`.
    #[inline]
    pub fn read_known_series(
        &mut self,
        length: usize,
        is_known: impl FnOnce(&[u8]) -> bool,
    ) -> ParseResult<Option<Point>> {
        let Some((raw, after)) = self.body[self.at..].split_at_checked(length) else { return Ok(None) };
        // A name may be the beginning of a longer one, and braces may follow after blanks.
        let [b' ', next, ..] = after else { return Ok(None) };
        if matches!(next, b' ' | b'\t' | b'{') || raw.first() == Some(&b'#') || !is_known(raw) {
            return Ok(None);
        }
        self.at += length;
        self.point().map(Some)
    }

    /// Returns the next line that has content, or `None` at the end of the body.
    pub fn line(&mut self) -> ParseResult<Option<Line<'a>>> {
        loop {
            let begin = self.at;
            self.skip_whitespace();
            match self.peek() {
                None if self.strict => return self.error("the body does not end with \"# EOF\""),
                // Prometheus also treats a zero byte as the end of the text.
                None | Some(0) if !self.strict => return Ok(None),
                Some(b'\n') if !self.strict => self.at += 1,
                Some(b'#') if self.strict => return self.strict_comment(),
                Some(b'#') => {
                    if let Some(line) = self.comment()? {
                        return Ok(Some(line));
                    }
                }
                Some(_) if self.at > begin => return self.error("a series must start at the beginning of its line"),
                _ => {
                    let raw = self.series()?;
                    return self.point().map(|point| Some(Line::Series { raw, point }));
                }
            }
        }
    }

    /// Returns the labels of the last series that [`Lines::line`] returned, with the metric name first. Bounds of
    /// histograms and summaries are normalised as in Prometheus 3 (`1` becomes `1.0`).
    pub fn labels(&self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
        let name = (Cow::Borrowed(NAME), self.read(self.name));
        let labels = self.labels.iter().map(|(name, value)| {
            let name = self.read(*name);
            let value = self.read(*value);
            let bound = matches!((self.kind, &*name), (Type::Histogram, "le") | (Type::Summary, "quantile"));
            let value = match number::whole(value.as_bytes()) {
                Some(number) if bound => Cow::Owned(number::canonical(number)),
                _ => value,
            };
            (name, value)
        });
        std::iter::once(name).chain(labels)
    }

    /// Returns the labels of the last point's exemplar.
    pub fn exemplar_labels(&self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
        self.exemplar.iter().map(|(name, value)| (self.read(*name), self.read(*value)))
    }

    fn read(&self, span: Span) -> Cow<'a, str> {
        // Invalid UTF-8 was rejected when the line was parsed.
        let text = std::str::from_utf8(&self.body[span.from..span.to]).unwrap_or_default();
        if span.quoted { unescaped(text, true) } else { Cow::Borrowed(text) }
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.body.get(self.at).copied()
    }

    fn error<T>(&self, what: &'static str) -> ParseResult<T> {
        Err(ParseError { what, at: self.at })
    }

    /// Skips spaces and tabs, except in OpenMetrics, where they are significant.
    fn skip_whitespace(&mut self) {
        while !self.strict && matches!(self.peek(), Some(b' ' | b'\t')) {
            self.at += 1;
        }
    }

    fn eat(&mut self, byte: u8) -> bool {
        let eaten = self.peek() == Some(byte);
        self.at += usize::from(eaten);
        eaten
    }

    /// Reads an unquoted name, which may be empty.
    fn word(&mut self, colon: bool) -> Span {
        let from = self.at;
        if !matches!(self.peek(), Some(b'0'..=b'9')) {
            let wanted = if colon { IN_NAME } else { IN_LABEL };
            let rest = &self.body[from..];
            self.at += rest.iter().position(|byte| CLASSES[usize::from(*byte)] & wanted == 0).unwrap_or(rest.len());
        }
        Span { from, to: self.at, quoted: false }
    }

    /// Reads a quoted text; the cursor is at the opening quote.
    fn quoted(&mut self, what: &'static str, newlines: bool) -> ParseResult<Span> {
        let from = self.at + 1;
        let mut at = from;
        loop {
            match self.body.get(at) {
                Some(b'"') => break,
                // A newline cannot be escaped.
                Some(b'\\') if !matches!(self.body.get(at + 1), None | Some(b'\n')) => at += 2,
                None | Some(b'\\') => return self.error(what),
                Some(b'\n') if !newlines => return self.error(what),
                Some(_) => at += 1,
            }
        }
        if std::str::from_utf8(&self.body[from..at]).is_err() {
            return self.error("a name or value is not valid UTF-8");
        }
        self.at = at + 1;
        Ok(Span { from, to: at, quoted: true })
    }

    /// Reads a metric name with its labels, and returns them verbatim.
    fn series(&mut self) -> ParseResult<&'a [u8]> {
        let from = self.at;
        self.labels.clear();
        self.name = self.word(true);
        let mut named = self.at > from;
        if !named && self.peek() != Some(b'{') {
            return self.error("expected a series or a comment");
        }
        let mut to = self.at;
        self.skip_whitespace();
        if self.eat(b'{') {
            let mut labels = std::mem::take(&mut self.labels);
            let read = self.braces(&mut labels, Some(&mut named));
            self.labels = labels;
            read?;
            to = self.at;
        }
        if !named {
            return self.error("a series has no metric name");
        }
        self.at = to;
        Ok(&self.body[from..to])
    }

    /// Reads the labels after the opening brace, which may include a quoted metric name. `named` tracks whether the
    /// series has a name, and is `None` for an exemplar.
    fn braces(&mut self, labels: &mut Vec<(Span, Span)>, mut named: Option<&mut bool>) -> ParseResult<()> {
        loop {
            self.skip_whitespace();
            if self.eat(b'}') {
                return Ok(());
            }
            let name = match self.peek() {
                Some(b'"') => self.quoted("unterminated quoted name", !self.strict)?,
                _ => self.word(false),
            };
            if name.from == name.to {
                return self.error("a label name is missing or has characters that must be quoted");
            }
            self.skip_whitespace();
            if name.quoted && matches!(self.peek(), Some(b',' | b'}')) {
                match named.as_deref_mut() {
                    Some(named) if !*named => {
                        *named = true;
                        self.name = name;
                    }
                    _ => return self.error("a series has two metric names, or an exemplar has one"),
                }
            } else {
                if !self.eat(b'=') {
                    return self.error("expected \"=\" after a label name");
                }
                self.skip_whitespace();
                if self.peek() != Some(b'"') {
                    return self.error("expected a quoted label value");
                }
                labels.push((name, self.quoted("unterminated label value", !self.strict)?));
                self.skip_whitespace();
            }
            // Prometheus' text format tolerates a missing comma between labels.
            if !self.eat(b',') && self.strict && self.peek() != Some(b'}') {
                return self.error("expected \",\" or \"}\" after a label");
            }
        }
    }

    /// Reads the value, timestamp and exemplar, and advances to the next line.
    #[inline]
    fn point(&mut self) -> ParseResult<Point> {
        let value = self.number("a value is missing", "the value is not a number")?;
        if self.eat(b'\n') {
            return Ok(Point { value, at_ms: None, exemplar: None });
        }
        self.after_value(value)
    }

    fn after_value(&mut self, value: f64) -> ParseResult<Point> {
        let mut point = Point { value, at_ms: None, exemplar: None };
        if self.strict {
            if !self.body[self.at..].starts_with(b" # {") && self.peek() == Some(b' ') {
                point.at_ms = Some(self.seconds("the timestamp is not a number of seconds")?);
            }
            if self.body[self.at..].starts_with(b" # {") {
                self.at += b" # {".len();
                let mut labels = std::mem::take(&mut self.exemplar);
                labels.clear();
                let read = self.braces(&mut labels, None);
                self.exemplar = labels;
                read?;
                let value = self.number("an exemplar has no value", "the exemplar's value is not a number")?;
                let at_ms = match self.peek() {
                    Some(b' ') => Some(self.seconds("the exemplar's timestamp is not a number of seconds")?),
                    _ => None,
                };
                point.exemplar = Some((value, at_ms));
            }
            return if self.eat(b'\n') { Ok(point) } else { self.error("expected the end of the line") };
        }
        self.skip_whitespace();
        let from = self.at;
        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        if self.at > from {
            let digits = std::str::from_utf8(&self.body[from..self.at]).unwrap_or_default();
            let Ok(at_ms) = digits.parse() else { return self.error("the timestamp is out of range") };
            point.at_ms = Some(at_ms);
            self.skip_whitespace();
        }
        if self.peek().is_some() && !self.eat(b'\n') {
            return self.error("only an integer timestamp in milliseconds may follow the value");
        }
        Ok(point)
    }

    /// Reads a number after the whitespace that the format allows.
    #[inline]
    fn number(&mut self, missing: &'static str, invalid: &'static str) -> ParseResult<f64> {
        if self.strict {
            if !self.eat(b' ') {
                return self.error(missing);
            }
        } else {
            self.skip_whitespace();
        }
        let rest = &self.body[self.at..];
        if let Some((value, length)) = number::leading(rest)
            && matches!(rest.get(length), Some(b'\n' | b' '))
        {
            self.at += length;
            return Ok(value);
        }
        let strict = self.strict;
        let ends = |byte: &u8| matches!(byte, b' ' | b'\n') || (!strict && matches!(byte, b'\t' | b'{'));
        let length = rest.iter().position(ends).unwrap_or(rest.len());
        if length == 0 {
            return self.error(missing);
        }
        let Some(value) = number::whole(&rest[..length]) else { return self.error(invalid) };
        self.at += length;
        Ok(value)
    }

    /// Reads an OpenMetrics timestamp and returns it in milliseconds.
    fn seconds(&mut self, invalid: &'static str) -> ParseResult<i64> {
        let at = self.at;
        let seconds = self.number(invalid, invalid)?;
        if !seconds.is_finite() {
            return Err(ParseError { what: invalid, at });
        }
        Ok((seconds * MS_PER_SECOND) as i64)
    }
}

/// Unescapes `\\`, `\n` and, in quoted text, `\"`. Other backslashes are kept.
pub fn unescaped(text: &str, quotes: bool) -> Cow<'_, str> {
    let Some(first) = memchr(b'\\', text.as_bytes()) else { return Cow::Borrowed(text) };
    let mut out = String::with_capacity(text.len());
    let (plain, mut rest) = text.split_at(first);
    out.push_str(plain);
    while let Some(c) = rest.chars().next() {
        let (one, length) = match rest.as_bytes() {
            [b'\\', b'\\', ..] => ('\\', 2),
            [b'\\', b'n', ..] => ('\n', 2),
            [b'\\', b'"', ..] if quotes => ('"', 2),
            _ => (c, c.len_utf8()),
        };
        out.push(one);
        rest = &rest[length..];
    }
    Cow::Owned(out)
}
