//! Parses a remote-write request without copying its strings.

use super::{Histogram, NAME, SERIES_BYTES_MAX, SERIES_LABELS_MAX, SERIES_SAMPLES_MAX, Type, double, unzigzag, varint};
use model::Malformed;
use model::proto::remote_write::{exemplar, histogram, label, metric_metadata, sample, time_series, write_request};
use model::wire::{self, Fields, Value};

/// The maximum number of exemplars of one series in one request.
pub(crate) const EXEMPLARS_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq)]
pub enum Part<'a> {
    Family(Family<'a>),
    Series(Series<'a>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Family<'a> {
    pub name: &'a str,
    pub kind: Type,
    pub help: &'a str,
    /// The unit, such as `seconds`. It is usually empty.
    pub unit: &'a str,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Series<'a> {
    /// The labels, including [`NAME`], sorted by name and without duplicates.
    pub labels: Vec<(&'a str, &'a str)>,
    /// Pairs of Unix milliseconds and value, in the order in which they were written.
    pub samples: Vec<(i64, f64)>,
    /// The index and the start time of each sample that states one.
    pub starts: Vec<(usize, i64)>,
    pub exemplars: Vec<Exemplar<'a>>,
    pub histograms: Vec<NativeHistogram<'a>>,
}

/// One observation with its own labels, such as its trace ID.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar<'a> {
    pub labels: Vec<(&'a str, &'a str)>,
    /// The timestamp in Unix milliseconds.
    pub at_ms: i64,
    pub value: f64,
}

/// An encoded native histogram. A caller that only forwards it need not decode it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NativeHistogram<'a> {
    /// A `prometheus.Histogram` of remote write 1.0; 2.0 has the same fields.
    pub raw: &'a [u8],
    /// The timestamp in Unix milliseconds.
    pub at_ms: i64,
    pub count: f64,
    /// The sum of all observations, or [`super::STALE`] if the series has ended.
    pub sum: f64,
    pub schema: i32,
}

impl NativeHistogram<'_> {
    /// Decodes the histogram with its buckets.
    pub fn open(&self) -> Result<Histogram, Malformed> {
        Histogram::read(self.raw)
    }
}

impl<'a> Series<'a> {
    /// Returns the metric name, or an empty string if the series has none.
    pub fn name(&self) -> &'a str {
        self.labels.iter().find(|(label, _)| *label == NAME).map_or("", |(_, value)| value)
    }
}

/// Iterates over the series and metadata of a request, skips unknown fields, and stops after an error. Only one series
/// is in memory at a time, which takes at most a few MiB.
pub fn parts(raw: &[u8]) -> impl Iterator<Item = Result<Part<'_>, Malformed>> {
    let mut fields = Fields(raw);
    let mut ended = false;
    std::iter::from_fn(move || {
        while !ended {
            let at = raw.len() - fields.0.len();
            let malformed = |what| Malformed { part: "remote-write request", what, at };
            let part = match fields.next()? {
                Ok((write_request::TIMESERIES, Value::Bytes(series))) => read_series(series).map(Part::Series),
                Ok((write_request::METADATA, Value::Bytes(family))) => read_family(family).map(Part::Family),
                Ok((write_request::TIMESERIES | write_request::METADATA, _)) => Err(wire::WireError::Type.text()),
                Ok(_) => continue,
                Err(error) => Err(error.text()),
            };
            ended = part.is_err();
            return Some(part.map_err(malformed));
        }
        None
    })
}

/// Yields the valid metadata of a request, without reading its series.
pub fn families(raw: &[u8]) -> impl Iterator<Item = Family<'_>> {
    Fields(raw).readable().filter_map(|field| match field {
        (write_request::METADATA, Value::Bytes(family)) => read_family(family).ok(),
        _ => None,
    })
}

fn text(bytes: &[u8]) -> Result<&str, &'static str> {
    std::str::from_utf8(bytes).map_err(|_| wire::WireError::Text.text())
}

pub(crate) fn read_series(raw: &[u8]) -> Result<Series<'_>, &'static str> {
    let mut series = Series::default();
    for field in Fields(raw) {
        match field.map_err(wire::WireError::text)? {
            (time_series::LABELS, Value::Bytes(label)) if series.labels.len() < SERIES_LABELS_MAX => {
                let label = read_label(label)?;
                if series.labels.last().is_some_and(|(before, _)| *before >= label.0) {
                    return Err("labels are not sorted, or one occurs twice");
                }
                series.labels.push(label);
            }
            (time_series::LABELS, Value::Bytes(_)) => return Err("a series has more than 16,384 labels"),
            (time_series::SAMPLES, Value::Bytes(sample)) if series.samples.len() < SERIES_SAMPLES_MAX => {
                let (at_ms, value, start_ms) = read_sample(sample)?;
                series.starts.extend(start_ms.map(|start_ms| (series.samples.len(), start_ms)));
                series.samples.push((at_ms, value));
            }
            (time_series::SAMPLES, Value::Bytes(_)) => return Err("a series has more than 100,000 samples"),
            (time_series::EXEMPLARS, Value::Bytes(exemplar)) if series.exemplars.len() < EXEMPLARS_MAX => {
                series.exemplars.push(read_exemplar(exemplar)?);
            }
            (time_series::HISTOGRAMS, Value::Bytes(histogram)) if series.histograms.len() < SERIES_SAMPLES_MAX => {
                series.histograms.push(read_histogram(histogram)?);
            }
            (time_series::EXEMPLARS | time_series::HISTOGRAMS, Value::Bytes(_)) => {
                return Err("a series has too many exemplars or histograms");
            }
            (time_series::LABELS..=time_series::HISTOGRAMS, _) => return Err(wire::WireError::Type.text()),
            _ => {}
        }
    }
    Ok(series)
}

fn read_label(raw: &[u8]) -> Result<(&str, &str), &'static str> {
    let mut name = "";
    let mut value = "";
    for field in Fields(raw) {
        match field.map_err(wire::WireError::text)? {
            (label::NAME, Value::Bytes(bytes)) => name = text(bytes)?,
            (label::VALUE, Value::Bytes(bytes)) => value = text(bytes)?,
            (label::NAME | label::VALUE, _) => return Err(wire::WireError::Type.text()),
            _ => {}
        }
    }
    if name.len() + value.len() > SERIES_BYTES_MAX {
        return Err("a label is longer than 4 MiB");
    }
    Ok((name, value))
}

fn read_exemplar(raw: &[u8]) -> Result<Exemplar<'_>, &'static str> {
    let mut exemplar = Exemplar { labels: Vec::new(), at_ms: 0, value: 0.0 };
    for field in Fields(raw) {
        match field.map_err(wire::WireError::text)? {
            (exemplar::LABELS, Value::Bytes(label)) if exemplar.labels.len() < SERIES_LABELS_MAX => {
                exemplar.labels.push(read_label(label)?)
            }
            (exemplar::LABELS, Value::Bytes(_)) => return Err("an exemplar has more than 16,384 labels"),
            (exemplar::VALUE, value) => exemplar.value = double(value).map_err(wire::WireError::text)?,
            (exemplar::TIMESTAMP, value) => exemplar.at_ms = varint(value).map_err(wire::WireError::text)? as i64,
            (exemplar::LABELS, _) => return Err(wire::WireError::Type.text()),
            _ => {}
        }
    }
    Ok(exemplar)
}

/// Reads the commonly used fields, without the buckets.
fn read_histogram(raw: &[u8]) -> Result<NativeHistogram<'_>, &'static str> {
    let mut summary = NativeHistogram { raw, at_ms: 0, count: 0.0, sum: 0.0, schema: 0 };
    for field in Fields(raw) {
        let (number, value) = field.map_err(wire::WireError::text)?;
        let number_of = || varint(value).map_err(wire::WireError::text);
        let double_of = || double(value).map_err(wire::WireError::text);
        match number {
            histogram::COUNT_INT => summary.count = number_of()? as f64,
            histogram::COUNT_FLOAT => summary.count = double_of()?,
            histogram::SUM => summary.sum = double_of()?,
            histogram::SCHEMA => summary.schema = unzigzag(number_of()?) as i32,
            histogram::TIMESTAMP => summary.at_ms = number_of()? as i64,
            _ => {}
        }
    }
    Ok(summary)
}

fn read_sample(raw: &[u8]) -> Result<(i64, f64, Option<i64>), &'static str> {
    let mut at_ms = 0;
    let mut value = 0.0;
    let mut start_ms = None;
    for field in Fields(raw) {
        match field.map_err(wire::WireError::text)? {
            (sample::VALUE, Value::Fixed64(bits)) => value = f64::from_bits(bits),
            (sample::TIMESTAMP, Value::Varint(ms)) => at_ms = ms as i64,
            (sample::START_TIMESTAMP, Value::Varint(ms)) => start_ms = Some(ms as i64),
            (sample::VALUE | sample::TIMESTAMP, _) => return Err(wire::WireError::Type.text()),
            _ => {}
        }
    }
    Ok((at_ms, value, start_ms))
}

pub(crate) fn read_family(raw: &[u8]) -> Result<Family<'_>, &'static str> {
    let mut family = Family { name: "", kind: Type::Unknown, help: "", unit: "" };
    for field in Fields(raw) {
        match field.map_err(wire::WireError::text)? {
            (metric_metadata::TYPE, Value::Varint(kind)) => family.kind = Type::of_number(kind),
            (metric_metadata::METRIC_FAMILY_NAME, Value::Bytes(name)) => family.name = text(name)?,
            (metric_metadata::HELP, Value::Bytes(help)) => family.help = text(help)?,
            (metric_metadata::UNIT, Value::Bytes(unit)) => family.unit = text(unit)?,
            (
                metric_metadata::TYPE
                | metric_metadata::METRIC_FAMILY_NAME
                | metric_metadata::HELP
                | metric_metadata::UNIT,
                _,
            ) => return Err(wire::WireError::Type.text()),
            _ => {}
        }
    }
    Ok(family)
}
