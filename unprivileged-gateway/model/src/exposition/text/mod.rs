//! Text expositions, line by line: Prometheus' format (0.0.4, 1.0.0) and OpenMetrics (0.0.1, 1.0.0).
//!
//! [`Lines::line`] parses a line fully; OpenMetrics is stricter about blanks and needs `# EOF`. [`Lines::read_known_series`] compares it with a
//! series that was parsed before, and then reads only the value. Verdicts are those of Prometheus' own readers (table in
//! `tests/expositions.txt`).
//!
//! Limitation: a series is given as it is written, so `a{b="1",c="2"}` and `a{c="2",b="1"}` look like two until their labels are read.

mod comment;

use super::{ParseError, number};
use crate::series::{NAME, Type};
use memchr::memchr;
use std::borrow::Cow;

/// Unit of the timestamps in OpenMetrics is a second, here a millisecond.
const MS: f64 = 1000.0;

/// Bytes that names of metrics may have, and those of labels.
const IN_NAME: u8 = 1;
const IN_LABEL: u8 = 2;

/// What each byte may be a part of: looked up, because most bytes of a body are names.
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

/// One parsed line. Names and texts are as written: see [`unescaped`].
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
    /// `raw`: the series with its braces. Its labels: [`Lines::labels`].
    Series {
        raw: &'a [u8],
        point: Point,
    },
}

/// What follows a series on its line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    pub value: f64,
    /// Unix milliseconds, if the target gives a time.
    pub at_ms: Option<i64>,
    /// Value and time of an exemplar; its labels: [`Lines::exemplar_labels`].
    pub exemplar: Option<(f64, Option<i64>)>,
}

/// Where a name or value is in the body, without its quotes.
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    from: usize,
    to: usize,
    quoted: bool,
}

/// A body and how far it is read.
#[derive(Debug)]
pub struct Lines<'a> {
    body: &'a [u8],
    at: usize,
    /// OpenMetrics.
    strict: bool,
    /// From the last `# TYPE`, whatever family it named, as in Prometheus.
    kind: Type,
    name: Span,
    labels: Vec<(Span, Span)>,
    exemplar: Vec<(Span, Span)>,
}

type Read<T> = Result<T, ParseError>;

impl<'a> Lines<'a> {
    pub fn new(body: &'a [u8], strict: bool) -> Lines<'a> {
        let (kind, name) = (Type::Unknown, Span::default());
        Lines { body, at: 0, strict, kind, name, labels: Vec::new(), exemplar: Vec::new() }
    }

    /// Of the last `# TYPE`.
    pub fn kind(&self) -> Type {
        self.kind
    }

    /// If the next line begins with a series of `length` bytes that `known` recognises: its point. None: nothing was read.
    #[inline]
    pub fn read_known_series(&mut self, length: usize, known: impl FnOnce(&[u8]) -> bool) -> Read<Option<Point>> {
        let Some((raw, behind)) = self.body[self.at..].split_at_checked(length) else { return Ok(None) };
        // A name may be the beginning of a longer one, and braces may follow after blanks.
        let [b' ', next, ..] = behind else { return Ok(None) };
        if matches!(next, b' ' | b'\t' | b'{') || raw.first() == Some(&b'#') || !known(raw) {
            return Ok(None);
        }
        self.at += length;
        self.point().map(Some)
    }

    /// The next line with content; none at the end.
    pub fn line(&mut self) -> Read<Option<Line<'a>>> {
        loop {
            let begin = self.at;
            self.skip_whitespace();
            match self.peek() {
                None if self.strict => return self.fault("the body does not end with \"# EOF\""),
                // A zero byte ends the text for Prometheus, too.
                None | Some(0) if !self.strict => return Ok(None),
                Some(b'\n') if !self.strict => self.at += 1,
                Some(b'#') if self.strict => return self.strict_comment(),
                Some(b'#') => {
                    if let Some(line) = self.comment()? {
                        return Ok(Some(line));
                    }
                }
                Some(_) if self.at > begin => return self.fault("a series must start at the beginning of its line"),
                _ => {
                    let raw = self.series()?;
                    return self.point().map(|point| Some(Line::Series { raw, point }));
                }
            }
        }
    }

    /// Names and values of the last series that [`Lines::line`] gave, its own name first. Bounds of histograms and summaries are in
    /// OpenMetrics' form (`1` is `1.0`), as Prometheus 3 has it.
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

    /// Names and values of the exemplar of the last point.
    pub fn exemplar_labels(&self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
        self.exemplar.iter().map(|(name, value)| (self.read(*name), self.read(*value)))
    }

    fn read(&self, span: Span) -> Cow<'a, str> {
        // What was not UTF-8 was refused when the line was read.
        let text = std::str::from_utf8(&self.body[span.from..span.to]).unwrap_or_default();
        if span.quoted { unescaped(text, true) } else { Cow::Borrowed(text) }
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.body.get(self.at).copied()
    }

    fn fault<T>(&self, what: &'static str) -> Read<T> {
        Err(ParseError { what, at: self.at })
    }

    /// Steps over blanks where they mean nothing.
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

    /// A name without quotes; empty if there is none.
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
    fn quoted(&mut self, what: &'static str, newlines: bool) -> Read<Span> {
        let from = self.at + 1;
        let mut at = from;
        loop {
            match self.body.get(at) {
                Some(b'"') => break,
                // A newline cannot be escaped.
                Some(b'\\') if !matches!(self.body.get(at + 1), None | Some(b'\n')) => at += 2,
                None | Some(b'\\') => return self.fault(what),
                Some(b'\n') if !newlines => return self.fault(what),
                Some(_) => at += 1,
            }
        }
        if std::str::from_utf8(&self.body[from..at]).is_err() {
            return self.fault("a name or value is not UTF-8");
        }
        self.at = at + 1;
        Ok(Span { from, to: at, quoted: true })
    }

    /// A name with its labels, as written.
    fn series(&mut self) -> Read<&'a [u8]> {
        let from = self.at;
        self.labels.clear();
        self.name = self.word(true);
        let mut named = self.at > from;
        if !named && self.peek() != Some(b'{') {
            return self.fault("this is neither a series nor a comment");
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
            return self.fault("a series has no name");
        }
        self.at = to;
        Ok(&self.body[from..to])
    }

    /// Reads the labels after the opening brace. `named`: whether the series has its name, which may be quoted in here; none for an exemplar.
    fn braces(&mut self, labels: &mut Vec<(Span, Span)>, mut named: Option<&mut bool>) -> Read<()> {
        loop {
            self.skip_whitespace();
            if self.eat(b'}') {
                return Ok(());
            }
            let name = match self.peek() {
                Some(b'"') => self.quoted("a quoted name does not end", !self.strict)?,
                _ => self.word(false),
            };
            if name.from == name.to {
                return self.fault("a label's name is missing or has characters that need quotes");
            }
            self.skip_whitespace();
            if name.quoted && matches!(self.peek(), Some(b',' | b'}')) {
                match named.as_deref_mut() {
                    Some(named) if !*named => (*named, self.name) = (true, name),
                    _ => return self.fault("a series has two names, or an exemplar has one"),
                }
            } else {
                if !self.eat(b'=') {
                    return self.fault("\"=\" is missing behind a label's name");
                }
                self.skip_whitespace();
                if self.peek() != Some(b'"') {
                    return self.fault("a label's value does not begin with a quote");
                }
                labels.push((name, self.quoted("a label's value does not end", !self.strict)?));
                self.skip_whitespace();
            }
            // Prometheus' text format tolerates a missing comma between labels.
            if !self.eat(b',') && self.strict && self.peek() != Some(b'}') {
                return self.fault("\",\" or \"}\" is missing behind a label");
            }
        }
    }

    /// Value, time and exemplar, up to the next line.
    #[inline]
    fn point(&mut self) -> Read<Point> {
        let value = self.number("a value is missing", "this value is no number")?;
        if self.eat(b'\n') {
            return Ok(Point { value, at_ms: None, exemplar: None });
        }
        self.behind_value(value)
    }

    fn behind_value(&mut self, value: f64) -> Read<Point> {
        let mut point = Point { value, at_ms: None, exemplar: None };
        if self.strict {
            if !self.body[self.at..].starts_with(b" # {") && self.peek() == Some(b' ') {
                point.at_ms = Some(self.seconds("this time is no number of seconds")?);
            }
            if self.body[self.at..].starts_with(b" # {") {
                self.at += b" # {".len();
                let mut labels = std::mem::take(&mut self.exemplar);
                labels.clear();
                let read = self.braces(&mut labels, None);
                self.exemplar = labels;
                read?;
                let value = self.number("an exemplar has no value", "the value of an exemplar is no number")?;
                let at_ms = match self.peek() {
                    Some(b' ') => Some(self.seconds("the time of an exemplar is no number of seconds")?),
                    _ => None,
                };
                point.exemplar = Some((value, at_ms));
            }
            return if self.eat(b'\n') { Ok(point) } else { self.fault("a line does not end where it should") };
        }
        self.skip_whitespace();
        let from = self.at;
        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        if self.at > from {
            let digits = std::str::from_utf8(&self.body[from..self.at]).unwrap_or_default();
            let Ok(at_ms) = digits.parse() else { return self.fault("this time has too many digits") };
            point.at_ms = Some(at_ms);
            self.skip_whitespace();
        }
        if self.peek().is_some() && !self.eat(b'\n') {
            return self.fault("behind the value there may only be a time in whole milliseconds");
        }
        Ok(point)
    }

    /// Reads a number after the blanks that the format allows.
    #[inline]
    fn number(&mut self, missing: &'static str, wrong: &'static str) -> Read<f64> {
        if self.strict {
            if !self.eat(b' ') {
                return self.fault(missing);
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
            return self.fault(missing);
        }
        let Some(value) = number::whole(&rest[..length]) else { return self.fault(wrong) };
        self.at += length;
        Ok(value)
    }

    /// A time of OpenMetrics, in milliseconds.
    fn seconds(&mut self, wrong: &'static str) -> Read<i64> {
        let at = self.at;
        let seconds = self.number(wrong, wrong)?;
        if !seconds.is_finite() {
            return Err(ParseError { what: wrong, at });
        }
        Ok((seconds * MS) as i64)
    }
}

/// Unescapes `\\`, `\n` and, in quoted text, `\"`. Other backslashes stay.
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
