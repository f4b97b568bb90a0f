//! Writes a metric in Prometheus' text format or in OpenMetrics. Neither has the buckets of a native histogram.

use super::{Family, Format, Kind, PageOptions, Point, Role};
use crate::exposition::number::canonical;
use model::attributes;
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

fn push_labels<'a>(out: &mut String, labels: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
    let mut separator = '{';
    for (name, value) in labels {
        out.push(std::mem::replace(&mut separator, ','));
        out.push_str(name);
        out.push_str("=\"");
        push_escaped(out, value, true);
        out.push('"');
    }
    let has_labels = separator == ',';
    out.extend(has_labels.then_some('}'));
    has_labels
}

struct Lines<'a> {
    out: String,
    name: &'a str,
    is_open_metrics: bool,
    /// Whether the stated type may have exemplars.
    has_exemplars: bool,
    has_timestamps: bool,
}

impl Lines<'_> {
    fn push_time(&mut self, at_ms: i64) {
        self.out.push(' ');
        push_number(&mut self.out, at_ms as f64 / if self.is_open_metrics { 1e3 } else { 1.0 });
    }

    fn push(&mut self, labels: &[u8], role: Role, value: f64, point: &Point) {
        let bound = |bound: f64| if self.is_open_metrics { canonical(bound) } else { plain(bound) };
        let (suffix, own_label) = match role {
            Role::Value | Role::Native => ("", None),
            Role::Bucket(at_most) => ("_bucket", Some(("le", bound(at_most)))),
            Role::Quantile(quantile) => ("", Some(("quantile", bound(quantile)))),
            Role::Sum => ("_sum", None),
            Role::Count => ("_count", None),
        };
        self.out.extend([self.name, suffix]);
        let own_label = own_label.as_ref().map(|(name, value)| (*name, value.as_str()));
        push_labels(&mut self.out, attributes::pairs(labels).chain(own_label));
        self.out.push(' ');
        push_number(&mut self.out, value);
        if self.has_timestamps {
            self.push_time(point.at_ms);
        }
        let may_have_exemplar = self.has_exemplars && matches!(role, Role::Value | Role::Bucket(_));
        if let Some(exemplar) = point.exemplar.as_ref().filter(|_| may_have_exemplar) {
            self.out.push_str(" # ");
            if !push_labels(&mut self.out, attributes::pairs(&exemplar.labels)) {
                self.out.push_str("{}");
            }
            self.out.push(' ');
            push_number(&mut self.out, exemplar.value);
            self.push_time(exemplar.at_ms);
        }
        self.out.push('\n');
    }
}

fn plain(value: f64) -> String {
    let mut text = String::new();
    push_number(&mut text, value);
    text
}

/// `is_stem_free` says that no other metric has the name without `_total`, by which OpenMetrics knows a counter.
pub(super) fn write_family<E>(
    name: &str,
    is_stem_free: bool,
    family: &Family,
    format: Format,
    options: &PageOptions,
    take: &mut impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let is_open_metrics = format == Format::OpenMetrics;
    let (stated_name, kind) = match (family.kind, name.strip_suffix("_total")) {
        (Kind::Counter, Some(stem)) if is_open_metrics && is_stem_free => (stem, "counter"),
        (Kind::Counter | Kind::Unknown, _) if is_open_metrics => (name, "unknown"),
        (Kind::Counter, _) => (name, "counter"),
        (Kind::Unknown, _) => (name, "untyped"),
        (Kind::Gauge, _) => (name, "gauge"),
        (Kind::Histogram, _) => (name, "histogram"),
        (Kind::Summary, _) => (name, "summary"),
    };
    let mut out = String::new();
    if !family.help.is_empty() {
        out.extend(["# HELP ", stated_name, " "]);
        push_escaped(&mut out, &family.help, is_open_metrics);
        out.push('\n');
    }
    out.extend(["# TYPE ", stated_name, " ", kind, "\n"]);
    let has_exemplars = is_open_metrics && matches!(kind, "counter" | "histogram");
    let mut lines = Lines { out, name, is_open_metrics, has_exemplars, has_timestamps: options.has_timestamps };
    for (labels, points) in &family.members {
        for point in points {
            match point.histogram() {
                None => lines.push(labels, point.role, point.value, point),
                Some(native) if points.len() == 1 => {
                    let count = native.count.value();
                    for (role, value) in
                        [(Role::Bucket(f64::INFINITY), count), (Role::Sum, native.sum), (Role::Count, count)]
                    {
                        lines.push(labels, role, value, point);
                    }
                }
                // The classic series of the same histogram say more.
                Some(_) => {}
            }
        }
        take(lines.out.as_bytes())?;
        lines.out.clear();
    }
    Ok(())
}
