//! Writes a metric in Prometheus' text format or in OpenMetrics. Neither has the buckets of a native histogram.

use super::open_metrics::{self, CREATED, Form, TOTAL};
use super::{Exemplar, Family, Format, Kind, PageOptions, Point, Role};
use crate::exposition::number::canonical;
use model::attributes;
use std::borrow::Cow;
use std::fmt::Write;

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

fn push_number(out: &mut String, value: f64) {
    // Writing to a string cannot fail.
    let _ = match value {
        f64::INFINITY => out.write_str("+Inf"),
        f64::NEG_INFINITY => out.write_str("-Inf"),
        _ if value == 0.0 || (1e-4..1e21).contains(&value.abs()) || value.is_nan() => write!(out, "{value}"),
        _ => write!(out, "{value:e}"),
    };
}

/// Returns whether there was a label to write.
fn push_labels<'a>(out: &mut String, labels: impl Iterator<Item = (impl AsRef<str>, &'a str)>) -> bool {
    let mut has_labels = false;
    for (name, value) in labels {
        out.push(if has_labels { ',' } else { '{' });
        out.push_str(name.as_ref());
        out.push_str("=\"");
        push_escaped(out, value, true);
        out.push('"');
        has_labels = true;
    }

    if has_labels {
        out.push('}');
    }
    has_labels
}

/// Returns the samples of one label set. A native histogram appears with one bucket, unless it also has classic series.
pub(super) fn samples(points: &[Point]) -> impl Iterator<Item = (Role, f64, &Point)> {
    let mut of_native = None;
    if let [point] = points
        && let Some(native) = point.histogram()
    {
        let count = native.count.value();
        let parts = [(Role::Bucket(f64::INFINITY), count), (Role::Sum, native.sum), (Role::Count, count)];
        of_native = Some(parts.map(|(role, value)| (role, value, point)));
    }

    let classic = points.iter().filter(|point| point.role != Role::Native);
    classic.map(|point| (point.role, point.value, point)).chain(of_native.into_iter().flatten())
}

fn suffix(role: Role) -> &'static str {
    match role {
        Role::Value | Role::Native | Role::Quantile(_) => "",
        Role::Bucket(_) => "_bucket",
        Role::Sum => "_sum",
        Role::Count => "_count",
    }
}

/// Writes metrics, and passes the text to `take` after each label set.
pub(super) struct Writer<T> {
    out: String,
    take: T,
    is_open_metrics: bool,
    has_timestamps: bool,
}

impl<E, T: FnMut(&[u8]) -> Result<(), E>> Writer<T> {
    pub(super) fn new(format: Format, options: &PageOptions, take: T) -> Writer<T> {
        let is_open_metrics = format == Format::OpenMetrics;
        Writer { out: String::new(), take, is_open_metrics, has_timestamps: options.has_timestamps }
    }

    pub(super) fn write(mut self, name: &str, family: &Family, form: Form<'_>) -> Result<(), E> {
        match form {
            Form::Typed { created } => self.write_typed(name, family, created),
            Form::Untyped => self.write_untyped(name, family),
            Form::Included => Ok(()),
        }
    }

    fn write_typed(&mut self, name: &str, family: &Family, created: Option<&Family>) -> Result<(), E> {
        let (stem, kind) = match family.kind {
            Kind::Counter if self.is_open_metrics => (name.strip_suffix(TOTAL).unwrap_or(name), "counter"),
            Kind::Counter => (name, "counter"),
            Kind::Unknown => (name, "untyped"),
            Kind::Gauge => (name, "gauge"),
            Kind::Histogram => (name, "histogram"),
            Kind::Summary => (name, "summary"),
        };
        self.push_header(stem, kind, &family.help);

        let has_exemplars = self.is_open_metrics && matches!(family.kind, Kind::Counter | Kind::Histogram);
        for (labels, points) in &family.members {
            for (role, value, point) in samples(points) {
                self.push_sample(name, labels, role, value, point.at_ms);
                if let Some(exemplar) = &point.exemplar
                    && has_exemplars
                    && matches!(role, Role::Value | Role::Bucket(_))
                {
                    self.push_exemplar(exemplar);
                }
                self.out.push('\n');
            }

            let start = created.and_then(|created| created.members.get(labels)?.first());
            if let (Some(start), Some(last)) = (start, points.last()) {
                self.push_sample(&[stem, CREATED].concat(), labels, Role::Value, start.value, last.at_ms);
                self.out.push('\n');
            }
            self.flush()?;
        }
        Ok(())
    }

    fn write_untyped(&mut self, name: &str, family: &Family) -> Result<(), E> {
        let suffixes: &[&str] = match family.kind {
            Kind::Histogram => &["_bucket", "_sum", "_count"],
            Kind::Summary => &["", "_sum", "_count"],
            Kind::Unknown | Kind::Counter | Kind::Gauge => &[""],
        };

        for wanted in suffixes {
            self.push_header(&[name, wanted].concat(), "unknown", &family.help);
            for (labels, points) in &family.members {
                for (role, value, point) in samples(points).filter(|(role, ..)| suffix(*role) == *wanted) {
                    self.push_sample(name, labels, role, value, point.at_ms);
                    self.out.push('\n');
                }
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), E> {
        (self.take)(self.out.as_bytes())?;
        self.out.clear();
        Ok(())
    }

    fn push_header(&mut self, name: &str, kind: &str, help: &str) {
        if !help.is_empty() {
            self.out.extend(["# HELP ", name, " "]);
            push_escaped(&mut self.out, help, self.is_open_metrics);
            self.out.push('\n');
        }
        self.out.extend(["# TYPE ", name, " ", kind, "\n"]);
    }

    fn push_sample(&mut self, name: &str, labels: &[u8], role: Role, value: f64, at_ms: i64) {
        let bound = |bound: f64| if self.is_open_metrics { canonical(bound) } else { plain(bound) };
        let own_label = match role {
            Role::Bucket(at_most) => Some(("le", bound(at_most))),
            Role::Quantile(quantile) => Some(("quantile", bound(quantile))),
            Role::Value | Role::Native | Role::Sum | Role::Count => None,
        };
        let own_label = own_label.as_ref().map(|(name, value)| (*name, value.as_str()));
        let allowed =
            |name| if self.is_open_metrics { open_metrics::label_name(name, labels) } else { Cow::from(name) };
        let all_labels = attributes::pairs(labels).chain(own_label).map(|(name, value)| (allowed(name), value));

        self.out.extend([name, suffix(role)]);
        push_labels(&mut self.out, all_labels);
        self.out.push(' ');
        push_number(&mut self.out, value);
        if self.has_timestamps {
            self.push_time(at_ms);
        }
    }

    fn push_exemplar(&mut self, exemplar: &Exemplar) {
        // A reserved label is omitted, because a longer name could exceed the maximum size of an exemplar.
        let labels = attributes::pairs(&exemplar.labels).filter(|(name, _)| !open_metrics::is_reserved(name));

        self.out.push_str(" # ");
        if !push_labels(&mut self.out, labels) {
            self.out.push_str("{}");
        }
        self.out.push(' ');
        push_number(&mut self.out, exemplar.value);
        self.push_time(exemplar.at_ms);
    }

    fn push_time(&mut self, at_ms: i64) {
        self.out.push(' ');
        push_number(&mut self.out, at_ms as f64 / if self.is_open_metrics { 1e3 } else { 1.0 });
    }
}

fn plain(value: f64) -> String {
    let mut text = String::new();
    push_number(&mut text, value);
    text
}
