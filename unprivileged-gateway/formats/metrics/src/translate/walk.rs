//! Walks a request from its resources down to its points.
//!
//! Fields may come in any order, so the name, unit and temporality may follow the points that depend on them. Each
//! message is therefore scanned once for its short fields, and again for its points. Length prefixes make that cheap.

use super::classic::ExplicitHistogram;
use super::label_builder::LayerEnd;
use super::native::ExponentialHistogram;
use super::point::Family;
use super::resource::{CurrentResource, Rivals};
use super::series_state::{Order, SeriesState};
use super::series_writer::{TimeSeriesWriter, milliseconds};
use super::writers::PointTimes;
use super::{Collision, ROUND_BYTES, ResumePoint, TranslateCounts, TranslateOptions, Translator};
use crate::retried;
use crate::series::Type;
use model::Malformed;
use model::any_value::EncodeError;
use model::envelope::IntakeMetadata;
use model::metric_names::{self as names, Shape};
use model::proto::otlp::{
    data_point, instrumentation_scope, metric, metric_data, metrics_data, resource_metrics, scope_metrics, sum,
};
use model::record_limit::{EXPANDS_TOO_MUCH, expands_too_much};
use model::wire::{Fields, Value, WireError};
use std::borrow::Cow;

/// The values of `AggregationTemporality`.
const DELTA: u64 = 1;
pub(super) const CUMULATIVE: u64 = 2;

/// The state that is kept between the rounds of a request.
#[derive(Debug, Default)]
pub(super) struct RequestState {
    /// Whether the sender retried this request. It is computed at the first delta.
    is_retry: Option<bool>,
    pub(super) rivals: Rivals,
    pub(super) resource: Option<CurrentResource>,
    pub(super) collisions: Vec<Collision>,
    /// The first metric with a point that no series can represent, with its `job` and `instance`.
    pub(super) first_unfit: String,
}

pub(super) fn request(
    translator: &mut Translator,
    raw: &[u8],
    intake_meta: &IntakeMetadata,
    from: ResumePoint,
    out: &mut Vec<u8>,
) -> Result<TranslateCounts, Malformed> {
    // An edge or an earlier version may have stored such a request. All its series would be in memory at once.
    if from == ResumePoint::default() && expands_too_much(model::otlp::RequestKind::Metrics, raw) {
        return Err(Malformed { part: "ExportMetricsServiceRequest", what: EXPANDS_TOO_MUCH, at: 0 });
    }

    let begin = out.len();
    let until = out.len() + ROUND_BYTES;
    let received_ms = (intake_meta.received_at / 1_000_000) as i64;
    let Translator {
        options,
        series_state,
        point_labels,
        exemplar_labels,
        classic,
        native,
        zeros,
        late,
        request: state,
    } = translator;
    series_state.begin_round(received_ms);
    if from == ResumePoint::default() {
        *state = RequestState { rivals: Rivals::find(raw, intake_meta, options), ..RequestState::default() };
    }
    zeros.clear();
    late.clear();
    let writer = TimeSeriesWriter {
        point_labels,
        exemplar_labels,
        out,
        zeros,
        late,
        is_late: false,
        gap_times: Vec::new(),
        counts: TranslateCounts::default(),
    };
    let mut walk = Walk {
        request: (raw, intake_meta),
        options,
        state,
        series_state,
        classic,
        native,
        writer,
        until,
        received_ms,
        is_clock_doubted: intake_meta.clock.is_some_and(|mark| mark.is_doubted),
        skip: from.0,
        done: from.0,
        full: false,
    };
    let mut fields = Fields(raw);
    let mut resource = 0;
    let mut at = 0;
    while let Some(field) = fields.next() {
        let walked = field.map_err(EncodeError::from).and_then(|field| match field {
            (metrics_data::RESOURCE_METRICS, Value::Bytes(metrics)) => {
                walk.resource(metrics, intake_meta, resource).map(|()| resource += 1)
            }
            _ => Ok(()),
        });
        if let Err(error) = walked {
            return Err(Malformed { part: "ExportMetricsServiceRequest", what: error.text(), at });
        }
        if walk.full {
            walk.writer.counts.next = Some(ResumePoint(walk.done));
            break;
        }
        at = raw.len() - fields.0.len();
    }
    let TimeSeriesWriter { out, zeros, late, mut counts, .. } = walk.writer;
    out.splice(begin..begin, zeros.iter().copied());
    out.extend_from_slice(late);
    counts.zero_bytes = zeros.len();
    counts.late_bytes = late.len();
    Ok(counts)
}

pub(super) struct Walk<'t, 'o> {
    pub(super) request: (&'t [u8], &'t IntakeMetadata),
    pub(super) options: &'t TranslateOptions,
    pub(super) state: &'t mut RequestState,
    pub(super) series_state: &'t mut SeriesState,
    /// Buffers for the current point.
    pub(super) classic: &'t mut ExplicitHistogram,
    pub(super) native: &'t mut ExponentialHistogram,
    pub(super) writer: TimeSeriesWriter<'t, 'o>,
    pub(super) received_ms: i64,
    /// Whether `received_ms` is probably wrong.
    pub(super) is_clock_doubted: bool,
    /// The length of the output at which the round ends.
    until: usize,
    /// The number of points from earlier rounds that remain to be skipped.
    skip: u64,
    /// The number of points read, including those of earlier rounds.
    done: u64,
    full: bool,
}

/// Merges a singular message that occurs twice by concatenating the two.
fn merge<'a>(before: &mut Option<Cow<'a, [u8]>>, more: &'a [u8]) {
    match before {
        None => *before = Some(Cow::Borrowed(more)),
        Some(before) => before.to_mut().extend_from_slice(more),
    }
}

/// Returns the merged resource of `ResourceMetrics` or scope of `ScopeMetrics`, which have the same field number.
pub(super) fn head(message: &[u8]) -> Result<Cow<'_, [u8]>, WireError> {
    let mut head = None;
    for field in Fields(message) {
        if let (resource_metrics::RESOURCE, Value::Bytes(bytes)) = field? {
            merge(&mut head, bytes);
        }
    }
    Ok(head.unwrap_or_default())
}

impl Walk<'_, '_> {
    /// Whether the same request was seen before, because its sender missed the response.
    pub(super) fn is_retry(&mut self) -> bool {
        let (raw, intake_meta) = self.request;
        *self.state.is_retry.get_or_insert_with(|| {
            self.series_state.observe(retried::request_id(raw, intake_meta).into(), 0).0 == Order::Repeated
        })
    }

    fn is_full(&mut self) -> bool {
        self.full |= self.writer.out.len() + self.writer.zeros.len() + self.writer.late.len() >= self.until;
        self.full
    }

    fn resource(&mut self, metrics: &[u8], intake_meta: &IntakeMetadata, index: usize) -> Result<(), EncodeError> {
        if !has_points(metrics)? || self.is_full() {
            return Ok(());
        }
        self.begin_resource(metrics, intake_meta, index)?;
        let base = self.writer.point_labels.mark();
        for field in Fields(metrics) {
            if let (resource_metrics::SCOPE_METRICS, Value::Bytes(scope)) = field? {
                self.writer.point_labels.back_to(base);
                self.scope(scope)?;
            }
            if self.full {
                break;
            }
        }
        Ok(())
    }

    fn scope(&mut self, metrics: &[u8]) -> Result<(), EncodeError> {
        for field in Fields(&head(metrics)?) {
            match field? {
                (instrumentation_scope::NAME, Value::Bytes(name)) => {
                    self.writer.point_labels.set("otel_scope_name", name)
                }
                (instrumentation_scope::VERSION, Value::Bytes(version)) => {
                    self.writer.point_labels.set("otel_scope_version", version)
                }
                _ => {}
            }
        }
        let base = self.writer.point_labels.mark();
        for field in Fields(metrics) {
            if let (scope_metrics::METRICS, Value::Bytes(metric)) = field? {
                self.metric(&Metric::read(metric)?, base)?;
            }
            if self.full {
                break;
            }
        }
        Ok(())
    }

    fn metric(&mut self, metric: &Metric<'_>, base: LayerEnd) -> Result<(), EncodeError> {
        if metric.points <= self.skip {
            self.skip -= metric.points;
            return Ok(());
        }
        if self.is_full() {
            return Ok(());
        }
        let (shape, kind) = match metric.kind {
            metric::GAUGE => (Shape::Gauge, Type::Gauge),
            metric::SUM if metric.monotonic => (Shape::Counter, Type::Counter),
            metric::SUM => (Shape::Other, Type::Gauge),
            metric::SUMMARY => (Shape::Other, Type::Summary),
            _ => (Shape::Other, Type::Histogram),
        };
        let text = |bytes| std::str::from_utf8(bytes).map_err(|_| WireError::Text);
        let unit = text(metric.unit)?;
        let name = names::metric(text(metric.name)?, unit, shape);
        if self.skip == 0 {
            self.writer.metadata(&name, kind, metric.help, names::unit(unit).as_bytes());
        }
        let summed = matches!(metric.kind, metric::SUM | metric::HISTOGRAM | metric::EXPONENTIAL_HISTOGRAM);
        let family = Family {
            name: &name,
            kind: metric.kind,
            delta: summed && metric.temporality == DELTA,
            exemplars: matches!(kind, Type::Counter | Type::Histogram),
            only_grows: kind != Type::Gauge,
        };
        for field in Fields(&metric.data) {
            let (metric_data::DATA_POINTS, Value::Bytes(point)) = field? else { continue };
            if self.skip > 0 {
                self.skip -= 1;
                continue;
            }
            if self.is_full() {
                break;
            }
            self.done += 1;
            self.writer.point_labels.back_to(base);
            let from = self.writer.out.len();
            match metric.kind {
                _ if summed && !matches!(metric.temporality, DELTA | CUMULATIVE) => {
                    self.reject_point("a metric is neither cumulative nor delta");
                }
                metric::HISTOGRAM => self.classic(&family, point)?,
                metric::EXPONENTIAL_HISTOGRAM => self.native(&family, point)?,
                metric::SUMMARY => self.summary(&family, point)?,
                _ => self.number(&family, point)?,
            }
            self.writer.move_if_late(from);
            if self.writer.counts.unfit > 0 && self.state.first_unfit.is_empty() {
                self.state.first_unfit = self.describe(&name, base);
            }
        }
        Ok(())
    }

    /// Returns a selector for a metric of the current resource, such as `name{job="shop", instance="a"}`.
    fn describe(&mut self, name: &str, base: LayerEnd) -> String {
        self.writer.point_labels.back_to(base);
        self.writer.point_labels.sort_and_dedup();
        let sender = ["job", "instance"].into_iter().filter_map(|wanted| {
            let (_, value) = self.writer.point_labels.labels().find(|(name, _)| *name == wanted.as_bytes())?;
            (!value.is_empty()).then(|| format!("{wanted}={:?}", String::from_utf8_lossy(value)))
        });
        format!("{name}{{{}}}", sender.collect::<Vec<_>>().join(", "))
    }
}

/// A metric after the first scan.
#[derive(Default)]
struct Metric<'a> {
    name: &'a [u8],
    help: &'a [u8],
    unit: &'a [u8],
    kind: u32,
    /// The encoded `Gauge`, `Sum` or other data message.
    data: Cow<'a, [u8]>,
    points: u64,
    temporality: u64,
    monotonic: bool,
}

impl<'a> Metric<'a> {
    fn read(bytes: &'a [u8]) -> Result<Metric<'a>, WireError> {
        let mut metric = Metric::default();
        let mut data = None;
        for field in Fields(bytes) {
            match field? {
                (metric::NAME, Value::Bytes(name)) => metric.name = name,
                (metric::DESCRIPTION, Value::Bytes(help)) => metric.help = help,
                (metric::UNIT, Value::Bytes(unit)) => metric.unit = unit,
                (
                    kind @ (metric::GAUGE
                    | metric::SUM
                    | metric::HISTOGRAM
                    | metric::EXPONENTIAL_HISTOGRAM
                    | metric::SUMMARY),
                    Value::Bytes(points),
                ) => {
                    // If several kinds are present, the last one wins.
                    if kind != metric.kind {
                        metric.kind = kind;
                        data = None;
                    }
                    merge(&mut data, points);
                }
                _ => {}
            }
        }
        metric.data = data.unwrap_or_default();
        for field in Fields(&metric.data) {
            match field? {
                (metric_data::DATA_POINTS, Value::Bytes(_)) => metric.points += 1,
                (metric_data::AGGREGATION_TEMPORALITY, Value::Varint(temporality)) => metric.temporality = temporality,
                (sum::IS_MONOTONIC, Value::Varint(monotonic)) => metric.monotonic = monotonic != 0,
                _ => {}
            }
        }
        Ok(metric)
    }
}

/// Whether a `ResourceMetrics` holds any data point. One without points gets no `target_info`.
pub(super) fn has_points(metrics: &[u8]) -> Result<bool, WireError> {
    for field in Fields(metrics) {
        let (resource_metrics::SCOPE_METRICS, Value::Bytes(scope)) = field? else { continue };
        for field in Fields(scope) {
            let (scope_metrics::METRICS, Value::Bytes(metric)) = field? else { continue };
            if Metric::read(metric)?.points > 0 {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the times of a `ResourceMetrics`, based on the first point of each metric.
pub(super) fn point_times(metrics: &[u8], received_ms: i64) -> PointTimes {
    let mut times = PointTimes::default();
    for metric in
        messages(metrics, resource_metrics::SCOPE_METRICS).flat_map(|scope| messages(scope, scope_metrics::METRICS))
    {
        let mut data = [metric::SUM, metric::GAUGE, metric::HISTOGRAM, metric::EXPONENTIAL_HISTOGRAM, metric::SUMMARY]
            .into_iter()
            .flat_map(|kind| messages(metric, kind));
        let Some(point) = data.find_map(|data| messages(data, metric_data::DATA_POINTS).next()) else { continue };
        let mut start_ms = None;
        let mut at_ms = received_ms;
        for field in Fields(point).readable() {
            match field {
                (data_point::START_TIME_UNIX_NANO, Value::Fixed64(ns)) => start_ms = milliseconds(ns),
                (data_point::TIME_UNIX_NANO, Value::Fixed64(ns)) => at_ms = milliseconds(ns).unwrap_or(received_ms),
                _ => {}
            }
        }
        // A start time that equals the point's time means that the start is not known.
        times.start_ms = times.start_ms.into_iter().chain(start_ms.filter(|start_ms| *start_ms < at_ms)).min();
        times.last_ms = times.last_ms.max(at_ms);
    }
    times
}

/// Returns the length-delimited fields with this number, up to the first malformed field.
pub(super) fn messages(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    Fields(message).readable().filter_map(move |field| match field {
        (found, Value::Bytes(content)) if found == number => Some(content),
        _ => None,
    })
}
