//! Protobuf expositions: a sequence of length-prefixed `io.prometheus.client.MetricFamily` messages.
//!
//! [`families`] splits the body into families, and [`Family::metrics`] splits a family into metrics. [`Metric::read`]
//! decodes one metric into reusable buffers. Only numbers are copied.
//!
//! Only this format carries native histograms, and a created timestamp with each value. A histogram that has both kinds
//! of buckets is read as both. Limitation: an invalid length is reported at the offset of its family, not of its field.

use super::{ParseError, number};
use crate::series::{Count, Histogram, Reset, Type, deltas, double, doubles, span, unzigzag, varint};
use model::proto::client_model::{
    bucket, counter, exemplar, histogram, label_pair, metric, metric_family, quantile, summary,
};
use model::proto::google::timestamp;
use model::wire::{self, Fields, Value, WireError};
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FamilyKind {
    #[default]
    Counter,
    Gauge,
    Summary,
    Untyped,
    Histogram,
    GaugeHistogram,
}

impl FamilyKind {
    fn of_number(number: u64) -> Option<FamilyKind> {
        use FamilyKind::{Counter, Gauge, GaugeHistogram, Histogram, Summary, Untyped};
        [Counter, Gauge, Summary, Untyped, Histogram, GaugeHistogram].get(usize::try_from(number).ok()?).copied()
    }

    pub fn type_of(self) -> Type {
        match self {
            FamilyKind::Counter => Type::Counter,
            FamilyKind::Gauge => Type::Gauge,
            FamilyKind::Summary => Type::Summary,
            FamilyKind::Untyped => Type::Unknown,
            FamilyKind::Histogram => Type::Histogram,
            FamilyKind::GaugeHistogram => Type::GaugeHistogram,
        }
    }

    /// Returns the number of the `Metric` field that holds the value.
    fn field(self) -> u32 {
        match self {
            FamilyKind::Gauge => metric::GAUGE,
            FamilyKind::Counter => metric::COUNTER,
            FamilyKind::Summary => metric::SUMMARY,
            FamilyKind::Untyped => metric::UNTYPED,
            FamilyKind::Histogram | FamilyKind::GaugeHistogram => metric::HISTOGRAM,
        }
    }
}

/// Metrics that share a name.
#[derive(Clone, Copy, Debug, Default)]
pub struct Family<'a> {
    pub name: &'a str,
    pub kind: FamilyKind,
    pub help: &'a str,
    pub unit: &'a str,
    raw: &'a [u8],
    /// The family's offset in the body.
    pub at: usize,
}

/// Iterates over the families of a body, and stops after an error. Families without metrics are skipped.
pub fn families(body: &[u8]) -> impl Iterator<Item = Result<Family<'_>, ParseError>> {
    let mut rest = body;
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let at = body.len() - rest.len();
            let family = wire::bytes(&mut rest).map_err(WireError::text).and_then(|raw| Family::read(raw, at));
            match family {
                Ok(None) => {}
                Ok(Some(family)) => return Some(Ok(family)),
                Err(what) => {
                    rest = &[];
                    return Some(Err(ParseError { what, at }));
                }
            }
        }
        None
    })
}

impl<'a> Family<'a> {
    fn read(raw: &'a [u8], at: usize) -> Result<Option<Family<'a>>, &'static str> {
        let text =
            |raw| std::str::from_utf8(raw).map_err(|_| "the name, help or unit of a metric family is not valid UTF-8");
        let mut family = Family { raw, at, ..Family::default() };
        let mut metrics = false;
        for field in Fields(raw) {
            match field.map_err(WireError::text)? {
                (metric_family::NAME, Value::Bytes(name)) => family.name = text(name)?,
                (metric_family::HELP, Value::Bytes(help)) => family.help = text(help)?,
                (metric_family::TYPE, Value::Varint(kind)) => {
                    family.kind = FamilyKind::of_number(kind).ok_or("unknown metric type")?
                }
                (metric_family::METRIC, Value::Bytes(_)) => metrics = true,
                (metric_family::UNIT, Value::Bytes(unit)) => family.unit = text(unit)?,
                (metric_family::NAME..=metric_family::UNIT, _) => return Err(WireError::Type.text()),
                _ => {}
            }
        }
        match (metrics, family.name) {
            (false, _) => Ok(None),
            (true, "") => Err("a metric family has no name"),
            _ => Ok(Some(family)),
        }
    }

    /// Returns the encoded metrics, for [`Metric::read`].
    pub fn metrics(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        Fields(self.raw).filter_map(|field| match field {
            Ok((metric_family::METRIC, Value::Bytes(metric))) => Some(metric),
            _ => None,
        })
    }
}

pub type Pair<'a> = (Cow<'a, str>, Cow<'a, str>);

/// One observation kept as an example.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Exemplar<'a> {
    raw: &'a [u8],
    pub value: f64,
    /// The timestamp in Unix milliseconds.
    pub at_ms: Option<i64>,
}

/// A quantile of a summary, or a cumulative bucket of a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CumulativePoint<'a> {
    /// The quantile, or the bucket's upper bound.
    pub bound: f64,
    pub value: f64,
    pub exemplar: Option<Exemplar<'a>>,
}

/// One decoded metric. The reader reuses it for each metric.
#[derive(Clone, Debug, Default)]
pub struct Metric<'a> {
    raw: &'a [u8],
    /// A seeded hash of the encoded labels.
    pub hash: u64,
    /// The timestamp in Unix milliseconds, if the target sets one.
    pub at_ms: Option<i64>,
    /// The created timestamp of a counter, summary or histogram in Unix milliseconds, if the target sets one.
    pub began_ms: Option<i64>,
    /// The value of a counter, gauge or untyped metric.
    pub value: f64,
    /// The exemplar of a counter.
    pub exemplar: Option<Exemplar<'a>>,
    /// The observation count of a summary or histogram.
    pub count: f64,
    pub sum: f64,
    pub steps: Vec<CumulativePoint<'a>>,
    /// The native part of a histogram; meaningful only if [`Metric::is_native`].
    pub native: Histogram,
    pub exemplars: Vec<Exemplar<'a>>,
}

impl<'a> Metric<'a> {
    /// Decodes `raw` into `self`, replacing the previous metric.
    pub(crate) fn read(&mut self, kind: FamilyKind, raw: &'a [u8], seed: u64) -> Result<(), &'static str> {
        self.raw = raw;
        self.hash = seed;
        self.at_ms = None;
        self.exemplar = None;
        self.value = 0.0;
        self.count = 0.0;
        self.sum = 0.0;
        self.began_ms = None;
        self.steps.clear();
        self.exemplars.clear();
        let mut value = None;
        for field in Fields(raw) {
            match field.map_err(WireError::text)? {
                (metric::LABEL, Value::Bytes(label)) => self.hash = xxh3_64_with_seed(label, self.hash),
                // 0 means unset.
                (metric::TIMESTAMP_MS, Value::Varint(at_ms)) => {
                    self.at_ms = Some(at_ms as i64).filter(|at_ms| *at_ms != 0)
                }
                (number, Value::Bytes(message)) if number == kind.field() => value = Some(message),
                (metric::LABEL..=metric::HISTOGRAM, Value::Bytes(_)) => {}
                (metric::LABEL..=metric::HISTOGRAM, _) => return Err(WireError::Type.text()),
                _ => {}
            }
        }
        let value = value.unwrap_or_default();
        match kind {
            FamilyKind::Summary => self.summary(value),
            FamilyKind::Histogram | FamilyKind::GaugeHistogram => {
                self.histogram(value)?;
                let gauge = kind == FamilyKind::GaugeHistogram;
                self.native.reset = if gauge { Reset::Gauge } else { Reset::Unknown };
                Ok(())
            }
            _ => self.simple(value),
        }
        .map_err(WireError::text)
    }

    /// Returns the label names and values. Fails if a label is malformed or is not valid UTF-8.
    pub(crate) fn labels(&self) -> Result<Vec<Pair<'a>>, &'static str> {
        labels(self.raw)
    }

    /// Whether it is a native histogram. One without any observation is marked by an empty span.
    pub fn is_native(&self) -> bool {
        let native = &self.native;
        !native.positive.spans.is_empty()
            || !native.negative.spans.is_empty()
            || native.zero_threshold > 0.0
            || native.zero_count.value() > 0.0
    }

    fn simple(&mut self, raw: &'a [u8]) -> Result<(), WireError> {
        for field in Fields(raw) {
            match field? {
                (counter::VALUE, value) => self.value = double(value)?,
                (counter::EXEMPLAR, Value::Bytes(raw)) => self.exemplar = Some(Exemplar::read(raw)?),
                (counter::CREATED_TIMESTAMP, Value::Bytes(raw)) => self.began_ms = Some(timestamp(raw)?),
                _ => {}
            }
        }
        Ok(())
    }

    fn summary(&mut self, raw: &'a [u8]) -> Result<(), WireError> {
        for field in Fields(raw) {
            match field? {
                (summary::SAMPLE_COUNT, value) => self.count = varint(value)? as f64,
                (summary::SAMPLE_SUM, value) => self.sum = double(value)?,
                (summary::QUANTILE, Value::Bytes(raw)) => {
                    let mut step = CumulativePoint::default();
                    for field in Fields(raw) {
                        match field? {
                            (quantile::QUANTILE, value) => step.bound = double(value)?,
                            (quantile::VALUE, value) => step.value = double(value)?,
                            _ => {}
                        }
                    }
                    self.steps.push(step);
                }
                (summary::QUANTILE, _) => return Err(WireError::Type),
                (summary::CREATED_TIMESTAMP, Value::Bytes(raw)) => self.began_ms = Some(timestamp(raw)?),
                _ => {}
            }
        }
        Ok(())
    }

    fn histogram(&mut self, raw: &'a [u8]) -> Result<(), &'static str> {
        let native = &mut self.native;
        native.schema = 0;
        native.zero_threshold = 0.0;
        native.positive.clear();
        native.negative.clear();
        let [mut count, mut zeros] = [0; 2];
        let [mut count_float, mut zeros_float] = [0.0; 2];
        let mut read_field = |number, value: Value<'a>| {
            match number {
                histogram::SAMPLE_COUNT => count = varint(value)?,
                histogram::SAMPLE_SUM => self.sum = double(value)?,
                histogram::BUCKET => self.steps.push(bucket(value)?),
                histogram::SAMPLE_COUNT_FLOAT => count_float = double(value)?,
                histogram::SCHEMA => native.schema = unzigzag(varint(value)?) as i32,
                histogram::ZERO_THRESHOLD => native.zero_threshold = double(value)?,
                histogram::ZERO_COUNT => zeros = varint(value)?,
                histogram::ZERO_COUNT_FLOAT => zeros_float = double(value)?,
                histogram::NEGATIVE_SPAN => native.negative.spans.push(span(value)?),
                histogram::NEGATIVE_DELTA => deltas(value, &mut native.negative.deltas)?,
                histogram::NEGATIVE_COUNT => doubles(value, &mut native.negative.counts)?,
                histogram::POSITIVE_SPAN => native.positive.spans.push(span(value)?),
                histogram::POSITIVE_DELTA => deltas(value, &mut native.positive.deltas)?,
                histogram::POSITIVE_COUNT => doubles(value, &mut native.positive.counts)?,
                histogram::CREATED_TIMESTAMP => {
                    let Value::Bytes(raw) = value else { return Err(WireError::Type) };
                    self.began_ms = Some(timestamp(raw)?);
                }
                histogram::EXEMPLARS => {
                    let Value::Bytes(raw) = value else { return Err(WireError::Type) };
                    self.exemplars.push(Exemplar::read(raw)?);
                }
                _ => {}
            }
            Ok(())
        };
        for field in Fields(raw) {
            let (number, value) = field.map_err(WireError::text)?;
            read_field(number, value).map_err(WireError::text)?;
        }
        // The float count, if there is one, overrides the integer count.
        self.count = if count_float > 0.0 { count_float } else { count as f64 };
        native.sum = self.sum;
        if count_float > 0.0 || zeros_float > 0.0 {
            native.count = Count::Float(count_float);
            native.zero_count = Count::Float(zeros_float);
            native.positive.deltas.clear();
            native.negative.deltas.clear();
        } else {
            native.count = Count::Whole(count);
            native.zero_count = Count::Whole(zeros);
            native.positive.counts.clear();
            native.negative.counts.clear();
        }
        Ok(())
    }
}

impl<'a> Exemplar<'a> {
    fn read(raw: &'a [u8]) -> Result<Exemplar<'a>, WireError> {
        let mut exemplar = Exemplar { raw, ..Exemplar::default() };
        for field in Fields(raw) {
            match field? {
                (exemplar::VALUE, value) => exemplar.value = double(value)?,
                (exemplar::TIMESTAMP, Value::Bytes(time)) => exemplar.at_ms = Some(timestamp(time)?),
                _ => {}
            }
        }
        Ok(exemplar)
    }

    /// Returns the label names and values. Fails if a label is malformed or is not valid UTF-8.
    pub(crate) fn labels(&self) -> Result<Vec<Pair<'a>>, &'static str> {
        labels(self.raw)
    }
}

/// Decodes a `google.protobuf.Timestamp` into Unix milliseconds.
fn timestamp(raw: &[u8]) -> Result<i64, WireError> {
    let mut at_ms = 0i64;
    for field in Fields(raw) {
        match field? {
            (timestamp::SECONDS, value) => at_ms = at_ms.wrapping_add((varint(value)? as i64).wrapping_mul(1000)),
            (timestamp::NANOS, value) => at_ms = at_ms.wrapping_add(varint(value)? as i64 / 1_000_000),
            _ => {}
        }
    }
    Ok(at_ms)
}

fn bucket(value: Value<'_>) -> Result<CumulativePoint<'_>, WireError> {
    let Value::Bytes(raw) = value else { return Err(WireError::Type) };
    let mut step = CumulativePoint::default();
    let mut float = 0.0;
    for field in Fields(raw) {
        match field? {
            (bucket::CUMULATIVE_COUNT, value) => step.value = varint(value)? as f64,
            (bucket::UPPER_BOUND, value) => step.bound = double(value)?,
            (bucket::EXEMPLAR, Value::Bytes(raw)) => step.exemplar = Some(Exemplar::read(raw)?),
            (bucket::CUMULATIVE_COUNT_FLOAT, value) => float = double(value)?,
            _ => {}
        }
    }
    if float > 0.0 {
        step.value = float;
    }
    Ok(step)
}

/// Decodes the `LabelPair`s of a metric or exemplar, which have the same field number.
fn labels(raw: &[u8]) -> Result<Vec<Pair<'_>>, &'static str> {
    let text = |raw| std::str::from_utf8(raw).map_err(|_| "a label is not valid UTF-8");
    let mut pairs = Vec::new();
    for field in Fields(raw) {
        let (metric::LABEL, Value::Bytes(pair)) = field.map_err(WireError::text)? else { continue };
        let mut name = "";
        let mut value = "";
        for field in Fields(pair) {
            match field.map_err(WireError::text)? {
                (label_pair::NAME, Value::Bytes(raw)) => name = text(raw)?,
                (label_pair::VALUE, Value::Bytes(raw)) => value = text(raw)?,
                (label_pair::NAME | label_pair::VALUE, _) => return Err(WireError::Type.text()),
                _ => {}
            }
        }
        if name.is_empty() {
            return Err("a label has no name");
        }
        pairs.push((Cow::Borrowed(name), Cow::Borrowed(value)));
    }
    Ok(pairs)
}

/// Formats the value of an `le` or `quantile` label as OpenMetrics does.
pub fn bound(value: f64) -> Cow<'static, str> {
    number::canonical(value).into()
}
