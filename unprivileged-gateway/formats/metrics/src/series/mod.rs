//! Encodes and decodes the series of a scrape as a remote-write request.
//!
//! [`SeriesWriter`] encodes series and metadata as an uncompressed `prometheus.WriteRequest` of protocol 1.0, and
//! [`parts`] iterates over one. Labels are sorted by name, as receivers require, and times are Unix milliseconds.
//! Labels are repeated in every scrape, but compression removes most of that cost.

mod histogram;
mod read;

pub use histogram::{Buckets, CUSTOM_BUCKETS, Count, Histogram, Reset, SCHEMA_MAX, SCHEMA_MIN, Span};
pub(crate) use histogram::{PARTS_MAX, deltas, double, doubles, span, unzigzag, varint};
pub(crate) use read::{EXEMPLARS_MAX, read_family, read_series};
pub use read::{Exemplar, Family, NativeHistogram, Part, Series, families, parts};

use model::labels::{LabelsBuilder, NAME};
use model::proto::remote_write::{exemplar, label, metric_metadata, sample, time_series, write_request};
use model::wire;

/// The maximum size of a request that [`SeriesWriter`] writes. Further samples are skipped and counted.
pub const REQUEST_BYTES_MAX: usize = 8 << 20;
/// The maximum number of labels of any series in a record.
pub const SERIES_LABELS_MAX: usize = 16_384;
/// The maximum total size of the label names and values of any series in a record.
pub const SERIES_BYTES_MAX: usize = 4 << 20;
/// The maximum number of labels of a series that the gateway creates itself.
pub const LABELS_MAX: usize = 128;
/// The maximum size of one label's name and value in a series that the gateway creates itself.
pub const LABEL_BYTES_MAX: usize = 16 << 10;
/// The maximum number of samples of one series in one request.
pub const SERIES_SAMPLES_MAX: usize = 100_000;

/// The bits of the NaN that marks a series as stale. A native histogram has the marker in its sum.
pub const STALE: u64 = 0x7ff0_0000_0000_0002;

/// Whether these labels are within the limits of a series in a WAL record.
pub fn fits_in_record(labels: &LabelsBuilder) -> bool {
    labels.len() <= SERIES_LABELS_MAX && labels.bytes() <= SERIES_BYTES_MAX
}

/// The type of a metric family; the numbers are those of `prometheus.MetricMetadata.MetricType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Type {
    #[default]
    Unknown = 0,
    Counter = 1,
    Gauge = 2,
    Histogram = 3,
    GaugeHistogram = 4,
    Summary = 5,
    Info = 6,
    StateSet = 7,
}

impl Type {
    /// Returns the lower-case name that text expositions use, or an empty string for an unknown type.
    pub const fn name(self) -> &'static str {
        match self {
            Type::Unknown => "",
            Type::Counter => "counter",
            Type::Gauge => "gauge",
            Type::Histogram => "histogram",
            Type::GaugeHistogram => "gaugehistogram",
            Type::Summary => "summary",
            Type::Info => "info",
            Type::StateSet => "stateset",
        }
    }

    /// Parses the type name of a `# TYPE` line. Other names give [`Type::Unknown`].
    pub fn of_name(name: &str) -> Type {
        let all = [Type::Counter, Type::Gauge, Type::Histogram, Type::GaugeHistogram, Type::Summary, Type::Info];
        all.into_iter().find(|kind| kind.name() == name).unwrap_or_default()
    }

    pub(crate) fn of_number(number: u64) -> Type {
        let all = [
            Type::Counter,
            Type::Gauge,
            Type::Histogram,
            Type::GaugeHistogram,
            Type::Summary,
            Type::Info,
            Type::StateSet,
        ];
        all.into_iter().find(|kind| *kind as u64 == number).unwrap_or_default()
    }
}

/// Writes one scrape of one target.
#[derive(Debug)]
pub struct SeriesWriter {
    out: Vec<u8>,
    /// The target's labels, which are added to every series and take priority over its own.
    target: Vec<(String, String)>,
    samples: u32,
    cut: u32,
}

impl SeriesWriter {
    /// `target` holds the target's labels, such as `job` and `instance`.
    pub fn new(target: &[(&str, &str)]) -> SeriesWriter {
        let target = target.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        SeriesWriter { out: Vec::new(), target, samples: 0, cut: 0 }
    }

    /// Writes the metadata of a family; `help` is a sentence for users.
    pub fn family(&mut self, name: &str, kind: Type, help: &str) {
        if self.out.len() + name.len() + help.len() > REQUEST_BYTES_MAX {
            return;
        }
        put_family(&mut self.out, name, kind, help, "");
    }

    /// Writes a series with one sample. A label that the target also has is renamed to `exported_NAME`, and empty
    /// labels are omitted. A series that exceeds the limits above is skipped and counted by [`SeriesWriter::cut`].
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64, at_ms: i64) {
        let renamed: Vec<String> = labels
            .iter()
            .filter(|(label, _)| self.target.iter().any(|(own, _)| own == label))
            .map(|(label, _)| format!("exported_{label}"))
            .collect();
        let mut clashes = renamed.iter();
        let mut all: Vec<(&str, &str)> = vec![(NAME, name)];
        all.extend(self.target.iter().map(|(label, value)| (label.as_str(), value.as_str())));
        for (label, value) in labels {
            let clash = self.target.iter().any(|(own, _)| own == label);
            let label = if clash { clashes.next().map_or(*label, String::as_str) } else { label };
            all.push((label, value));
        }
        all.retain(|(_, value)| !value.is_empty());
        all.sort_unstable();
        let twice = all.windows(2).any(|pair| pair[0].0 == pair[1].0);
        let bytes: usize = all.iter().map(|(label, value)| label.len() + value.len() + 16).sum();
        let long = all.iter().any(|(label, value)| label.len() + value.len() > LABEL_BYTES_MAX);
        if twice || long || all.len() > LABELS_MAX || self.out.len() + bytes > REQUEST_BYTES_MAX {
            self.cut += 1;
            return;
        }
        put_series(&mut self.out, &all, &[(at_ms, value)]);
        self.samples += 1;
    }

    /// Writes a sample whose labels are sorted and include the target's, such as those that [`parts`] returns.
    pub fn series(&mut self, labels: &[(&str, &str)], value: f64, at_ms: i64) {
        let bytes: usize = labels.iter().map(|(label, value)| label.len() + value.len() + 16).sum();
        let sorted = labels.is_sorted_by(|a, b| a.0 < b.0);
        if !sorted || labels.len() > LABELS_MAX || self.out.len() + bytes > REQUEST_BYTES_MAX {
            self.cut += 1;
            return;
        }
        put_series(&mut self.out, labels, &[(at_ms, value)]);
        self.samples += 1;
    }

    /// Returns the request that is written so far.
    pub fn written(&self) -> &[u8] {
        &self.out
    }

    pub fn samples(&self) -> u32 {
        self.samples
    }

    /// Returns the number of samples that were skipped because of invalid or oversized labels, or a full request.
    pub fn cut(&self) -> u32 {
        self.cut
    }

    pub fn finish(self) -> Vec<u8> {
        self.out
    }
}

/// Appends a `prometheus.MetricMetadata`.
pub fn put_family(out: &mut Vec<u8>, name: &str, kind: Type, help: &str, unit: &str) {
    let at = wire::open(out, write_request::METADATA);
    out.extend([wire::varint_key(metric_metadata::TYPE), kind as u8]);
    wire::put_bytes(out, metric_metadata::METRIC_FAMILY_NAME, name.as_bytes());
    wire::put_bytes(out, metric_metadata::HELP, help.as_bytes());
    if !unit.is_empty() {
        wire::put_bytes(out, metric_metadata::UNIT, unit.as_bytes());
    }
    wire::close(out, at);
}

/// Appends a `prometheus.Label` to a series or an exemplar, which have the same field number for it.
pub fn put_label(out: &mut Vec<u8>, name: &str, value: &str) {
    let length =
        2 + wire::varint_len(name.len() as u64) + name.len() + wire::varint_len(value.len() as u64) + value.len();
    out.push(wire::len_key(time_series::LABELS));
    wire::put_varint(out, length as u64);
    wire::put_bytes(out, label::NAME, name.as_bytes());
    wire::put_bytes(out, label::VALUE, value.as_bytes());
}

/// Appends a `prometheus.Sample` to a series.
#[inline]
pub fn put_sample(out: &mut Vec<u8>, at_ms: i64, value: f64) {
    // The sample has two keys, an eight-byte value and the timestamp.
    let length = 10 + wire::varint_len(at_ms as u64);
    out.extend([wire::len_key(time_series::SAMPLES), length as u8, wire::fixed64_key(sample::VALUE)]);
    out.extend(value.to_le_bytes());
    out.push(wire::varint_key(sample::TIMESTAMP));
    wire::put_varint(out, at_ms as u64);
}

/// Appends a sample with a created timestamp, as in remote write 2.0. Receivers of 1.0 skip that field.
pub fn put_sample_with_start(out: &mut Vec<u8>, at_ms: i64, value: f64, began_ms: i64) {
    let at = wire::open(out, time_series::SAMPLES);
    out.push(wire::fixed64_key(sample::VALUE));
    out.extend(value.to_le_bytes());
    for (field, time) in [(sample::TIMESTAMP, at_ms), (sample::START_TIMESTAMP, began_ms)] {
        out.push(wire::varint_key(field));
        wire::put_varint(out, time as u64);
    }
    wire::close(out, at);
}

/// Appends a `prometheus.Exemplar` to a series. `labels` is the output of [`put_label`].
pub fn put_exemplar(out: &mut Vec<u8>, labels: &[u8], at_ms: i64, value: f64) {
    let at = wire::open(out, time_series::EXEMPLARS);
    out.extend_from_slice(labels);
    out.push(wire::fixed64_key(exemplar::VALUE));
    out.extend(value.to_le_bytes());
    out.push(wire::varint_key(exemplar::TIMESTAMP));
    wire::put_varint(out, at_ms as u64);
    wire::close(out, at);
}

/// Appends a `prometheus.TimeSeries`. The labels must be sorted.
fn put_series(out: &mut Vec<u8>, labels: &[(&str, &str)], samples: &[(i64, f64)]) {
    let series = wire::open(out, write_request::TIMESERIES);
    for (name, value) in labels {
        put_label(out, name, value);
    }
    for (at_ms, value) in samples {
        put_sample(out, *at_ms, *value);
    }
    wire::close(out, series);
}
