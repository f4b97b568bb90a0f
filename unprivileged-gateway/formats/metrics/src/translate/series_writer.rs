//! Writes series as `prometheus.TimeSeries` directly into the request.
//!
//! Labels are hashed in the output, and a series that gets no sample is removed again. Limitation: lengths are filled
//! in afterwards, and always take three bytes.

use super::TranslateCounts;
use super::generations::LabelsHash;
use super::label_builder::{LabelBuilder, LayerEnd, Name};
use super::point::Common;
use crate::series::Type;
use model::any_value::EncodeError;
use model::hex;
use model::proto::otlp;
use model::proto::remote_write::{self, metric_metadata, sample, time_series, write_request};
use model::wire::{self, Fields, Value, fixed64_key, put_bytes, put_varint, varint_key};
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The maximum number of characters in an exemplar's labels that receivers accept.
const EXEMPLAR_CHARACTERS_MAX: usize = 128;

pub(super) struct TimeSeriesWriter<'t, 'o> {
    pub(super) point_labels: &'t mut LabelBuilder,
    pub(super) exemplar_labels: &'t mut LabelBuilder,
    pub(super) out: &'o mut Vec<u8>,
    /// The zeros at start times, which are placed before all other series.
    pub(super) zeros: &'t mut Vec<u8>,
    /// The series of points that are older than the last one of their series.
    pub(super) late: &'t mut Vec<u8>,
    pub(super) is_late: bool,
    /// While a gap is filled, each value is written at these times instead of its own.
    pub(super) gap_times: Vec<i64>,
    pub(super) counts: TranslateCounts,
}

/// A series whose labels are written and whose samples are not.
pub(super) struct OpenSeries {
    before: usize,
    labels: usize,
}

impl TimeSeriesWriter<'_, '_> {
    pub(super) fn begin(&mut self, name: Name<'_>, more: Option<(&str, &str)>) -> OpenSeries {
        let before = self.out.len();
        let labels = wire::open(self.out, write_request::TIMESERIES);
        self.point_labels.put(self.out, name, more);
        OpenSeries { before, labels }
    }

    /// Begins a series with labels that [`TimeSeriesWriter::labels`] returned for an earlier one.
    pub(super) fn begin_with(&mut self, labels: &[u8]) -> OpenSeries {
        let series = OpenSeries { before: self.out.len(), labels: wire::open(self.out, write_request::TIMESERIES) };
        self.out.extend_from_slice(labels);
        series
    }

    /// Returns the encoded labels of a series that was just begun.
    pub(super) fn labels(&self, series: &OpenSeries) -> &[u8] {
        &self.out[series.labels..]
    }

    /// Hashes the labels of a series that was just begun. `kind` distinguishes metric types that share a name.
    pub(super) fn key(&self, series: &OpenSeries, kind: u32) -> LabelsHash {
        xxh3_128_with_seed(self.labels(series), u64::from(kind)).into()
    }

    pub(super) fn discard(&mut self, series: OpenSeries) {
        self.out.truncate(series.before);
    }

    pub(super) fn end(&mut self, series: OpenSeries) {
        self.counts.items += 1;
        wire::close(self.out, series.labels);
    }

    pub(super) fn value(&mut self, value: f64, at_ms: i64) {
        let times = if self.gap_times.is_empty() { &[at_ms] } else { self.gap_times.as_slice() };
        for at_ms in times {
            let sample = wire::open(self.out, time_series::SAMPLES);
            self.out.push(fixed64_key(sample::VALUE));
            self.out.extend(value.to_le_bytes());
            self.out.push(varint_key(sample::TIMESTAMP));
            put_varint(self.out, *at_ms as u64);
            wire::close(self.out, sample);
        }
    }

    /// Writes a complete series with one sample.
    pub(super) fn sample(&mut self, name: Name<'_>, more: Option<(&str, &str)>, value: f64, at_ms: i64) {
        let series = self.begin(name, more);
        self.value(value, at_ms);
        self.end(series);
    }

    /// Writes a `prometheus.MetricMetadata`.
    pub(super) fn metadata(&mut self, name: &str, kind: Type, help: &[u8], unit: &[u8]) {
        let at = wire::open(self.out, write_request::METADATA);
        self.out.extend([varint_key(metric_metadata::TYPE), kind as u8]);
        put_bytes(self.out, metric_metadata::METRIC_FAMILY_NAME, name.as_bytes());
        put_bytes(self.out, metric_metadata::HELP, help);
        put_bytes(self.out, metric_metadata::UNIT, unit);
        wire::close(self.out, at);
    }

    /// Writes `_count` and `_sum` of a histogram or summary.
    pub(super) fn totals(&mut self, name: &str, count: u64, sum: Option<f64>, point: &Common<'_>) {
        self.sample((name, "_count"), None, point.unless_ended(count as f64), point.at_ms);
        // A stale point does not show whether its series had a sum.
        if sum.is_some() || point.ended {
            self.sample((name, "_sum"), None, point.unless_ended(sum.unwrap_or(0.0)), point.at_ms);
        }
    }

    /// Moves the output after `from` to `late`, if the point that was just written is late.
    pub(super) fn move_if_late(&mut self, from: usize) {
        if std::mem::take(&mut self.is_late) {
            self.late.extend_from_slice(&self.out[from..]);
            self.out.truncate(from);
        }
    }

    /// Writes the exemplars of a point that belong to the current series.
    pub(super) fn exemplars(&mut self, point: &Common<'_>, belongs: impl Fn(f64) -> bool) -> Result<(), EncodeError> {
        let mut exemplars: Vec<_> = point.exemplars.iter().filter(|exemplar| belongs(exemplar.value)).collect();
        // Receivers require exemplars in time order. A delta's time is only known after it was added.
        exemplars.sort_by_key(|exemplar| exemplar.at_ms.unwrap_or(point.at_ms));
        exemplars.into_iter().try_for_each(|exemplar| self.exemplar(exemplar, point.at_ms))
    }

    /// Writes an exemplar of the current series. Its attributes are omitted if they exceed the limit of receivers.
    fn exemplar(&mut self, exemplar: &Exemplar<'_>, point_ms: i64) -> Result<(), EncodeError> {
        self.exemplar_labels.back_to(LayerEnd::default());
        let mut id = Vec::new();
        for (name, bytes) in [("trace_id", exemplar.trace), ("span_id", exemplar.span)] {
            id.clear();
            hex::append(&mut id, bytes);
            self.exemplar_labels.set(name, &id);
        }
        let ids = self.exemplar_labels.mark();
        for field in Fields(exemplar.whole) {
            if let (otlp::exemplar::FILTERED_ATTRIBUTES, Value::Bytes(attribute)) = field? {
                self.exemplar_labels.attribute(attribute)?;
            }
        }
        if !self.exemplar_labels.sort_and_dedup() || self.exemplar_labels.characters() > EXEMPLAR_CHARACTERS_MAX {
            self.exemplar_labels.back_to(ids);
            if !self.exemplar_labels.sort_and_dedup() || self.exemplar_labels.characters() > EXEMPLAR_CHARACTERS_MAX {
                return Ok(());
            }
        }
        let at = wire::open(self.out, time_series::EXEMPLARS);
        self.exemplar_labels.put_bare(self.out);
        self.out.push(fixed64_key(remote_write::exemplar::VALUE));
        self.out.extend(exemplar.value.to_le_bytes());
        self.out.push(varint_key(remote_write::exemplar::TIMESTAMP));
        put_varint(self.out, exemplar.at_ms.unwrap_or(point_ms) as u64);
        wire::close(self.out, at);
        self.counts.exemplars += 1;
        Ok(())
    }
}

/// An OTLP exemplar, which is one measurement with its trace context.
#[derive(Clone, Copy)]
pub(super) struct Exemplar<'a> {
    whole: &'a [u8],
    trace: &'a [u8],
    span: &'a [u8],
    pub(super) at_ms: Option<i64>,
    value: f64,
}

impl<'a> Exemplar<'a> {
    pub(super) fn read(whole: &'a [u8]) -> Result<Exemplar<'a>, EncodeError> {
        let mut exemplar = Exemplar { whole, trace: &[], span: &[], at_ms: None, value: 0.0 };
        for field in Fields(whole) {
            match field? {
                (otlp::exemplar::TIME_UNIX_NANO, Value::Fixed64(time)) => exemplar.at_ms = milliseconds(time),
                (otlp::exemplar::AS_DOUBLE, Value::Fixed64(bits)) => exemplar.value = f64::from_bits(bits),
                (otlp::exemplar::AS_INT, Value::Fixed64(bits)) => exemplar.value = bits as i64 as f64,
                (otlp::exemplar::SPAN_ID, Value::Bytes(span)) => exemplar.span = span,
                (otlp::exemplar::TRACE_ID, Value::Bytes(trace)) => exemplar.trace = trace,
                _ => {}
            }
        }
        Ok(exemplar)
    }
}

/// Converts Unix nanoseconds to milliseconds. Returns `None` for 0, which means that the time is not set.
pub(super) fn milliseconds(ns: u64) -> Option<i64> {
    (ns != 0).then_some((ns / 1_000_000) as i64)
}
