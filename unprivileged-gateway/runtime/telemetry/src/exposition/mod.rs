//! Encodes metric families as OpenMetrics, classic text or protobuf.
//!
//! Exemplars and native histograms are not supported.

mod protobuf;
mod text;

use crate::histogram::Histogram;
use metrics::page::Format;

/// One named metric with all its series.
#[derive(Clone, Debug)]
pub(super) struct Family {
    /// Counter names omit `_total`, which the encoder adds.
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) kind: MetricKind,
    pub(super) rows: Vec<Row>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

pub(super) type Labels = Vec<(&'static str, String)>;

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) labels: Labels,
    pub(super) value: Value,
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    Whole(u64),
    Real(f64),
    Histogram(Histogram),
}

impl Family {
    pub(super) fn counter(name: &'static str, help: &'static str) -> Family {
        Family { name, help, kind: MetricKind::Counter, rows: Vec::new() }
    }

    pub(super) fn gauge(name: &'static str, help: &'static str) -> Family {
        Family { name, help, kind: MetricKind::Gauge, rows: Vec::new() }
    }

    pub(super) fn histogram(name: &'static str, help: &'static str) -> Family {
        Family { name, help, kind: MetricKind::Histogram, rows: Vec::new() }
    }

    /// Adds to the series with these labels, and creates it if necessary.
    pub(super) fn count(&mut self, labels: Labels, add: u64) {
        let labels = escaped(labels);
        if let Some(Row { value: Value::Whole(value), .. }) = self.rows.iter_mut().find(|row| row.labels == labels) {
            *value += add;
            return;
        }
        self.rows.push(Row { labels, value: Value::Whole(add) });
    }

    pub(super) fn real(&mut self, labels: Labels, value: f64) {
        self.rows.push(Row { labels: escaped(labels), value: Value::Real(value) });
    }

    pub(super) fn observe(&mut self, labels: Labels, value: Histogram) {
        self.rows.push(Row { labels: escaped(labels), value: Value::Histogram(value) });
    }
}

/// Escapes control characters, which the text formats cannot represent. Senders control some values, such as service
/// names.
fn escaped(labels: Labels) -> Labels {
    labels.into_iter().map(|(name, value)| (name, model::visible::escape_string(value))).collect()
}

/// Chooses the format for an `Accept` header by highest `q`, then by order. The default is the classic text.
pub fn negotiate(accept: &str) -> Format {
    let mut best = (0.0, Format::Classic);
    for range in accept.split(',') {
        let mut parts = range.split(';').map(|part| part.trim().to_ascii_lowercase());
        let media = parts.next().unwrap_or_default();
        let parameters: Vec<String> = parts.collect();
        let parameter = |name: &str| {
            parameters.iter().find_map(|p| p.strip_prefix(name)?.trim_start().strip_prefix('=').map(str::trim))
        };
        let quality = parameter("q").and_then(|q| q.parse().ok()).unwrap_or(1.0_f64);
        let format = match media.as_str() {
            "application/openmetrics-text" if matches!(parameter("version"), None | Some("1.0.0" | "0.0.1")) => {
                Format::OpenMetrics
            }
            "application/vnd.google.protobuf"
                if parameter("proto") == Some("io.prometheus.client.metricfamily")
                    && parameter("encoding") == Some("delimited") =>
            {
                Format::Protobuf
            }
            "text/plain" if matches!(parameter("version"), None | Some("0.0.4")) => Format::Classic,
            _ => continue,
        };
        if quality > best.0 {
            best = (quality, format);
        }
    }
    best.1
}

/// Encodes `families` in `format`. Families without series are omitted.
pub(super) fn encode(families: &[Family], format: Format) -> Vec<u8> {
    match format {
        Format::Protobuf => protobuf::encode(families),
        Format::Classic | Format::OpenMetrics => text::encode(families, format),
    }
}
