//! Groups the samples of a record into data points, ordered by resource, scope and metric.
//!
//! Invariant: every sample is in one point, is the `target_info` of a resource that has points, or is counted as unfit.
//! The points of one series keep their order.

use super::SeriesSource;
use super::distribution::{Distribution, Role, filled_buckets};
use super::record::{Form, Metadata, Metric, Record, has_ended, is_stale, value_of};
use super::state::KnownFamilies;
use crate::series::{Buckets, CUSTOM_BUCKETS, Exemplar, Histogram, Reset, Series};
use model::labels::NAME;
use std::collections::HashMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The prefix of the labels that describe the instrumentation scope.
pub(super) const SCOPE_PREFIX: &str = "otel_scope_";
/// OTLP also lists the empty buckets between populated ones, so a wider histogram has its resolution reduced.
const BUCKET_RANGE_MAX: i64 = 16_384;
/// OTLP timestamps are unsigned nanoseconds, in which 0 means that the time is not set.
const TIMES_MS: std::ops::RangeInclusive<i64> = 1..=(u64::MAX / 1_000_000) as i64;

/// Hashes a name with the labels that `include` selects.
fn hash(name: &str, series: &Series<'_>, include: impl Fn(&str) -> bool) -> u128 {
    let labels = series.labels.iter().filter(|(label, _)| *label != NAME && include(label));
    let pairs = labels.copied().chain([(NAME, name)]);
    pairs
        .map(|(label, value)| xxh3_128_with_seed(value.as_bytes(), xxh3_64(label.as_bytes())))
        .fold(0, u128::wrapping_add)
}

pub(super) enum PointValue {
    Number(f64),
    Distribution(Box<Distribution>),
    Exponential(Box<Histogram>),
}

pub(super) struct Point<'a> {
    /// The indices of the point's resource, scope and metric, which are numbered in the order of their first point.
    pub(super) place: [usize; 3],
    /// One of the point's series, which provides its labels.
    pub(super) series: &'a Series<'a>,
    /// Identifies the metric and the attributes. It is 0 for a gauge, which has no start time.
    pub(super) key: u128,
    pub(super) at_ms: i64,
    /// The start time, if the source states it.
    pub(super) start_ms: Option<i64>,
    pub(super) has_ended: bool,
    pub(super) value: PointValue,
    /// The bound of a bucket or quantile that is sent separately. It is formatted as receivers format complete points.
    pub(super) step: Option<(&'static str, f64)>,
    pub(super) exemplars: Vec<&'a Exemplar<'a>>,
}

/// One sample of a classic histogram or a summary.
struct Member<'a> {
    series: &'a Series<'a>,
    sample: usize,
    role: Role,
}

pub(super) struct Points<'a> {
    pub(super) points: Vec<Point<'a>>,
    pub(super) metrics: Vec<Metric<'a>>,
    /// The `target_info` of each resource that has one, by the resource's number.
    pub(super) infos: HashMap<usize, &'a Series<'a>>,
    pub(super) unfit: u32,
    metadata: Metadata<'a>,
    resources: HashMap<[Option<&'a str>; 2], usize>,
    scopes: HashMap<(usize, u128), usize>,
    metric_numbers: HashMap<(usize, &'a str, Form), usize>,
}

impl<'a> Points<'a> {
    pub(super) fn of(record: &'a Record<'a>, known: &'a KnownFamilies) -> Points<'a> {
        let (points, metrics, infos, resources, scopes, metric_numbers) = Default::default();
        let metadata = Metadata { record, known };
        let mut all = Points { points, metrics, infos, unfit: 0, metadata, resources, scopes, metric_numbers };
        let mut groups = Vec::<(Metric<'_>, Vec<Member<'_>>)>::new();
        let mut group_of = HashMap::new();
        let mut infos = Vec::new();
        for series in &record.series {
            all.add_native(series);
            if record.origin == SeriesSource::Scrape && series.name() == "target_info" && series.samples.len() == 1 {
                infos.push(series);
                continue;
            }
            let Some((metric, role)) = metadata.part_of(series) else {
                all.add_numbers(series);
                continue;
            };
            let key = hash(metric.name, series, |label| Some(label) != metric.form.step_label());
            for (sample, (at_ms, value)) in series.samples.iter().enumerate() {
                let group = *group_of.entry((key, *at_ms, is_stale(*value))).or_insert_with(|| {
                    groups.push((metric, Vec::new()));
                    groups.len() - 1
                });
                groups[group].1.push(Member { series, sample, role });
            }
        }
        for (metric, members) in &groups {
            all.add_group(*metric, members);
        }
        all.add_infos(infos);
        all.add_created_times();
        all.add_lone_exemplars();
        all.points.sort_by_key(|point| point.place);
        all
    }

    /// Adds a point, unless OTLP cannot express its time.
    fn add(
        &mut self,
        metric: Metric<'a>,
        series: &'a Series<'a>,
        at_ms: i64,
        value: PointValue,
    ) -> Option<&mut Point<'a>> {
        if !TIMES_MS.contains(&at_ms) {
            self.unfit += 1;
            return None;
        }
        let resource = number(&mut self.resources, resource_of(series));
        let scope = number(&mut self.scopes, (resource, hash("", series, |label| label.starts_with(SCOPE_PREFIX))));
        let place = [resource, scope, number(&mut self.metric_numbers, (scope, metric.name, metric.form))];
        self.metrics.resize(self.metric_numbers.len(), metric);
        let key = match metric.form {
            Form::Gauge => 0,
            form => hash(metric.name, series, |label| Some(label) != form.step_label()),
        };
        let (start_ms, step, exemplars) = Default::default();
        self.points.push(Point { place, series, key, at_ms, start_ms, has_ended: false, value, step, exemplars });
        self.points.last_mut()
    }

    fn add_numbers(&mut self, series: &'a Series<'a>) {
        let metric = self.metadata.metric_of(series);
        for sample in 0..series.samples.len() {
            self.add_number(metric, series, sample);
        }
    }

    fn add_number(&mut self, metric: Metric<'a>, series: &'a Series<'a>, sample: usize) -> Option<&mut Point<'a>> {
        let (at_ms, value) = series.samples[sample];
        let point = self.add(metric, series, at_ms, PointValue::Number(value))?;
        point.has_ended = is_stale(value);
        point.start_ms = stated_start(series, sample);
        point.exemplars.extend(exemplars_of(series, sample));
        Some(point)
    }

    /// Adds the samples of a histogram or summary as one point, or as separate points if they are inconsistent.
    fn add_group(&mut self, metric: Metric<'a>, members: &[Member<'a>]) {
        let Some(first) = members.first() else { return };
        let (at_ms, first_value) = first.series.samples[first.sample];
        let has_ended = is_stale(first_value);
        let value = |member: &Member<'_>| if has_ended { 0.0 } else { member.series.samples[member.sample].1 };
        let parts = members.iter().map(|member| (member.role, value(member)));
        let whole =
            if metric.form == Form::Summary { Distribution::summary(parts) } else { Distribution::histogram(parts) };
        if let Some(whole) = whole.filter(|_| TIMES_MS.contains(&at_ms))
            && let Some(point) = self.add(metric, first.series, at_ms, PointValue::Distribution(Box::new(whole)))
        {
            point.has_ended = has_ended;
            point.start_ms = members.iter().find_map(|member| stated_start(member.series, member.sample));
            point.exemplars.extend(members.iter().flat_map(|member| exemplars_of(member.series, member.sample)));
            return;
        }
        for member in members {
            if let Some(point) = self.add_number(self.metadata.metric_of(member.series), member.series, member.sample)
                && let Role::Step(bound) = member.role
            {
                point.step = metric.form.step_label().zip(Some(bound).filter(|bound| bound.is_finite()));
            }
        }
    }

    fn add_native(&mut self, series: &'a Series<'a>) {
        for (nth, native) in series.histograms.iter().enumerate() {
            let opened = native.open().ok();
            let start_ms = opened.as_ref().and_then(|opened| opened.began_ms);
            let Some((form, value)) = opened.and_then(native_value) else {
                self.unfit += 1;
                continue;
            };
            let metric = Metric { name: series.name(), form, family: self.metadata.family(series.name(), series) };
            if let Some(point) = self.add(metric, series, native.at_ms, value) {
                point.has_ended = is_stale(native.sum);
                point.start_ms = start_ms;
                point.exemplars.extend(series.exemplars.iter().filter(|_| nth + 1 == series.histograms.len()));
            }
        }
    }

    /// Uses the first `target_info` of each resource as its attributes. A stale one is only used if there is no other.
    fn add_infos(&mut self, mut infos: Vec<&'a Series<'a>>) {
        infos.sort_by_key(|info| has_ended(info));
        // A resource without points would not be sent.
        let with_points = self.resources.len();
        for info in infos {
            let resource = self.resources.get(&resource_of(info)).copied();
            match resource.filter(|resource| *resource < with_points && !self.infos.contains_key(resource)) {
                Some(resource) => drop(self.infos.insert(resource, info)),
                None => self.add_numbers(info),
            }
        }
    }

    /// Takes start times from the `_created` series of a scrape, which are also sent as gauges.
    fn add_created_times(&mut self) {
        let record = self.metadata.record;
        let mut created = HashMap::new();
        for series in record.series.iter().filter(|series| record.origin == SeriesSource::Scrape && !has_ended(series))
        {
            if let (Some(stem), Some((_, seconds))) = (series.name().strip_suffix("_created"), series.samples.last()) {
                for name in [stem, &format!("{stem}_total")] {
                    created.insert(hash(name, series, |_| true), (seconds * 1e3).round() as i64);
                }
            }
        }
        for point in self.points.iter_mut().filter(|point| point.start_ms.is_none()) {
            point.start_ms = created.get(&point.key).copied();
        }
    }

    /// Attaches exemplars to the last point of their series. Remote write 1.0 sends them in separate entries.
    fn add_lone_exemplars(&mut self) {
        let mut lone = HashMap::<_, Vec<_>>::new();
        let is_lone = |series: &&Series<'_>| series.samples.is_empty() && series.histograms.is_empty();
        for series in self.metadata.record.series.iter().filter(is_lone) {
            lone.entry(&series.labels).or_default().extend(&series.exemplars);
        }
        for point in self.points.iter_mut().rev() {
            if lone.is_empty() {
                return;
            }
            point.exemplars.extend(lone.remove(&point.series.labels).unwrap_or_default());
        }
    }
}

/// Returns the number of a key, which is the next one if the key is new.
fn number<K: Eq + std::hash::Hash>(numbers: &mut HashMap<K, usize>, key: K) -> usize {
    let next = numbers.len();
    *numbers.entry(key).or_insert(next)
}

fn resource_of<'a>(series: &Series<'a>) -> [Option<&'a str>; 2] {
    ["job", "instance"].map(|label| value_of(series, label))
}

fn stated_start(series: &Series<'_>, sample: usize) -> Option<i64> {
    series.starts.binary_search_by_key(&sample, |(of, _)| *of).ok().map(|at| series.starts[at].1)
}

/// The exemplars of a series go with its last sample.
fn exemplars_of<'a>(series: &'a Series<'a>, sample: usize) -> &'a [Exemplar<'a>] {
    if sample + 1 == series.samples.len() { &series.exemplars } else { &[] }
}

/// Returns `None` for an invalid histogram, and for a gauge histogram, which OTLP does not have.
fn native_value(mut native: Histogram) -> Option<(Form, PointValue)> {
    if is_stale(native.sum) {
        return Some((Form::Exponential, PointValue::Exponential(Box::default())));
    }
    native.check().ok().filter(|()| native.reset != Reset::Gauge)?;
    if native.schema == CUSTOM_BUCKETS {
        return Some((Form::Histogram, PointValue::Distribution(Box::new(Distribution::of_custom_buckets(&native)?))));
    }
    while is_wide(&native.positive) || is_wide(&native.negative) {
        native.coarser().then_some(())?;
    }
    Some((Form::Exponential, PointValue::Exponential(Box::new(native))))
}

fn is_wide(buckets: &Buckets) -> bool {
    let mut indexes = filled_buckets(buckets).map(|(index, _)| index);
    indexes.next().zip(indexes.last()).is_some_and(|(first, last)| !(0..BUCKET_RANGE_MAX).contains(&(last - first)))
}
