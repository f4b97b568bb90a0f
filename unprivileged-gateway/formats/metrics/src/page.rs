//! Writes the lines of a metrics page, in Prometheus' classic text format or in OpenMetrics.
//!
//! The gateway's own `/metrics` and the page of `send.prometheus` both use it. They choose the names and the order of
//! their series, and the notation of each [`Number`].

use std::fmt::{self, Display, Write as _};

/// The last line of a page in OpenMetrics.
pub(crate) const EOF: &[u8] = b"# EOF\n";

/// The format that a scraper requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `text/plain; version=0.0.4`.
    Classic,
    /// `application/openmetrics-text; version=1.0.0`.
    OpenMetrics,
    /// Length-delimited `io.prometheus.client.MetricFamily`.
    Protobuf,
}

impl Format {
    pub const fn content_type(self) -> &'static str {
        match self {
            Format::Classic => "text/plain; version=0.0.4; charset=utf-8",
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Protobuf => {
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
            }
        }
    }
}

/// A number with its notation. A page must keep its notation, because Prometheus 2 stores `le="1"` and `le="1.0"` as
/// different series.
#[derive(Clone, Copy, Debug)]
pub enum Number {
    Integer(u64),
    /// It is written as `1`, `1e-5` or `+Inf`.
    Float(f64),
    /// It is written as `1.0`, `0.00001` or `inf`.
    Decimal(f64),
}

impl Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needs_exponent = |value: f64, plain_min: f64| value != 0.0 && !(plain_min..1e21).contains(&value.abs());

        match *self {
            Number::Integer(value) => write!(out, "{value}"),
            Number::Float(f64::INFINITY) => out.write_str("+Inf"),
            Number::Float(f64::NEG_INFINITY) => out.write_str("-Inf"),
            Number::Float(value) if needs_exponent(value, 1e-4) => write!(out, "{value:e}"),
            Number::Decimal(value) if needs_exponent(value, 1e-6) => write!(out, "{value:e}"),
            Number::Decimal(value) if value.fract() == 0.0 => write!(out, "{value}.0"),
            Number::Float(value) | Number::Decimal(value) => write!(out, "{value}"),
        }
    }
}

/// A page, or a part of one, in one of the two text formats.
pub struct TextWriter {
    out: String,
    is_open_metrics: bool,
    has_empty_braces: bool,
}

impl TextWriter {
    pub fn new(format: Format) -> TextWriter {
        TextWriter { out: String::new(), is_open_metrics: format == Format::OpenMetrics, has_empty_braces: false }
    }

    /// Makes a series without labels appear as `name{}`.
    pub fn with_empty_braces(self) -> TextWriter {
        TextWriter { has_empty_braces: true, ..self }
    }

    pub fn push_header(&mut self, name: &str, kind: &str, help: &str) {
        if !help.is_empty() {
            self.out.extend(["# HELP ", name, " "]);
            push_escaped(&mut self.out, help, self.is_open_metrics);
            self.end_line();
        }
        self.out.extend(["# TYPE ", name, " ", kind, "\n"]);
    }

    /// Begins the line of a sample. A time and an exemplar may follow before [`TextWriter::end_line`].
    pub fn push_sample<'a>(
        &mut self,
        name: &str,
        suffix: &str,
        labels: impl Iterator<Item = (impl AsRef<str>, &'a str)>,
        value: Number,
    ) {
        self.out.extend([name, suffix]);
        self.push_labels(labels, self.has_empty_braces);
        self.push_number(value);
    }

    pub(crate) fn push_time(&mut self, at_ms: i64) {
        let ms_per_unit = if self.is_open_metrics { 1e3 } else { 1.0 };
        self.push_number(Number::Float(at_ms as f64 / ms_per_unit));
    }

    pub(crate) fn push_exemplar<'a>(
        &mut self,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
        value: f64,
        at_ms: i64,
    ) {
        self.out.push_str(" # ");
        self.push_labels(labels, true);
        self.push_number(Number::Float(value));
        self.push_time(at_ms);
    }

    pub fn end_line(&mut self) {
        self.out.push('\n');
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.out.as_bytes()
    }

    pub(crate) fn clear(&mut self) {
        self.out.clear();
    }

    /// Ends the page and returns it.
    pub fn finish(self) -> Vec<u8> {
        let mut page = self.out.into_bytes();
        if self.is_open_metrics {
            page.extend_from_slice(EOF);
        }
        page
    }

    fn push_labels<'a>(&mut self, labels: impl Iterator<Item = (impl AsRef<str>, &'a str)>, needs_braces: bool) {
        let mut has_labels = false;
        for (name, value) in labels {
            self.out.push(if has_labels { ',' } else { '{' });
            self.out.push_str(name.as_ref());
            self.out.push_str("=\"");
            push_escaped(&mut self.out, value, true);
            self.out.push('"');
            has_labels = true;
        }

        if has_labels {
            self.out.push('}');
        } else if needs_braces {
            self.out.push_str("{}");
        }
    }

    fn push_number(&mut self, number: Number) {
        // Writing to a string cannot fail.
        let _ = write!(self.out, " {number}");
    }
}

fn push_escaped(out: &mut String, text: &str, escapes_quotes: bool) {
    for character in text.chars() {
        match character {
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '"' if escapes_quotes => out.push_str("\\\""),
            other => out.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_notation_keeps_its_spelling() {
        for (value, float, decimal) in [
            (0.0, "0", "0.0"),
            (-1.0, "-1", "-1.0"),
            (0.0001, "0.0001", "0.0001"),
            (1e-6, "1e-6", "0.000001"),
            (2.5e-7, "2.5e-7", "2.5e-7"),
            (20971520.0, "20971520", "20971520.0"),
            (1e21, "1e21", "1e21"),
            (f64::INFINITY, "+Inf", "inf"),
            (f64::NEG_INFINITY, "-Inf", "-inf"),
            (f64::NAN, "NaN", "NaN"),
        ] {
            assert_eq!(Number::Float(value).to_string(), float);
            assert_eq!(Number::Decimal(value).to_string(), decimal);
        }
    }
}
