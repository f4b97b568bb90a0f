//! A bounded table of series.
//!
//! A label set that does not fit is counted in an overflow series of its resource, which keeps the labels that have few
//! values. If those do not fit either, it is counted in one without a resource. So totals are always right.

use super::distribution::{Distribution, Observation};
use super::{ByHash, SeriesSettings, mix};
use model::any_value::Any;
use model::attributes::put;
use model::proto::otlp::{any_value, key_value, resource};
use model::wire::{put_bytes, put_double, put_number};

/// The average size of the labels of a series at which a table counts as full.
const BYTES_PER_SERIES: usize = 1024;
/// The number of overflow series that a table may have beyond its maximum.
const OVERFLOW_SERIES_MAX: usize = 2000;
/// Prometheus counts time in milliseconds, so the points of a series are at least this far apart.
pub(super) const STEP_NS: u64 = 1_000_000;

/// One metric of a table.
pub(super) struct Metric {
    pub(super) name: String,
    /// The index of its distribution in a series, or `None` for the counter.
    pub(super) distribution: Option<usize>,
}

/// Identifies a series by hashes.
#[derive(Clone, Copy)]
pub(super) struct SeriesKey {
    pub(super) id: u64,
    /// The hash of the tenant and the resource.
    pub(super) group: u64,
    /// A number for the labels that an overflow series keeps.
    pub(super) class: u64,
    /// The set of the table's metrics that the series has, as bits.
    pub(super) metrics: u8,
}

/// The labels of a series. Both lists are encoded as the attributes of a `Resource`.
#[derive(Default)]
pub(super) struct Labels {
    pub(super) tenant: String,
    pub(super) resource: Vec<u8>,
    pub(super) attributes: Vec<u8>,
}

impl Labels {
    fn bytes(&self) -> usize {
        self.tenant.len() + self.resource.len() + self.attributes.len()
    }
}

/// Appends an attribute. Numbers and booleans keep their type, and other values become text.
pub(super) fn put_attribute(out: &mut Vec<u8>, name: &str, value: Any<'_>) {
    let mut any = Vec::new();
    let mut pair = Vec::new();
    match value {
        Any::Bool(value) => put_number(&mut any, any_value::BOOL_VALUE, value.into()),
        Any::Int(value) => put_number(&mut any, any_value::INT_VALUE, value as u64),
        Any::Double(value) => put_double(&mut any, any_value::DOUBLE_VALUE, value),
        _ => return put(out, name, &String::from_utf8_lossy(super::read::text_of(value, &mut any))),
    }
    put_bytes(&mut pair, key_value::KEY, name.as_bytes());
    put_bytes(&mut pair, key_value::VALUE, &any);
    put_bytes(out, resource::ATTRIBUTES, &pair);
}

pub(super) struct Series {
    pub(super) key: SeriesKey,
    pub(super) labels: Labels,
    pub(super) count: u64,
    pub(super) distributions: [Distribution; 2],
    pub(super) started_at: u64,
    pub(super) changed_at: u64,
    /// Whether the series has not been exported yet.
    pub(super) is_new: bool,
}

pub(super) struct Table {
    pub(super) settings: SeriesSettings,
    pub(super) scope: &'static str,
    pub(super) metrics: Vec<Metric>,
    /// The name of the unit of durations, and its length in nanoseconds.
    pub(super) unit: (&'static str, f64),
    pub(super) series: Vec<Series>,
    /// The time of the last export, or of the table's creation.
    pub(super) exported_at: u64,
    pub(super) per_group_max: usize,
    index: ByHash<usize>,
    group_sizes: ByHash<usize>,
    bytes: usize,
}

impl Table {
    pub(super) fn new(settings: &SeriesSettings, scope: &'static str, metrics: Vec<Metric>, now: u64) -> Table {
        Table {
            settings: settings.clone(),
            scope,
            metrics,
            unit: ("s", 1e9),
            series: Vec::new(),
            exported_at: now,
            per_group_max: usize::MAX,
            index: ByHash::default(),
            group_sizes: ByHash::default(),
            bytes: 0,
        }
    }

    /// Counts one span or call, and returns whether it went to an overflow series. `describe` is called only for a new
    /// series, and is told whether that is an overflow series.
    #[inline]
    pub(super) fn add<const N: usize>(
        &mut self,
        key: SeriesKey,
        describe: impl FnOnce(bool) -> Labels,
        observations: [Observation<'_>; N],
        now: u64,
    ) -> bool {
        let at = match self.index.get(&key.id) {
            Some(at) => *at,
            None => self.admit(key, describe, now),
        };
        let series = &mut self.series[at];
        series.changed_at = now;
        series.count = series.count.saturating_add(observations.first().map_or(1, |first| first.weight));
        for (distribution, observation) in series.distributions.iter_mut().zip(observations) {
            distribution.add(observation, &self.settings.histogram, self.unit.1);
        }
        series.key.id != key.id
    }

    /// Returns the position of a new series, or of the overflow series that replaces it.
    #[cold]
    fn admit(&mut self, key: SeriesKey, describe: impl FnOnce(bool) -> Labels, now: u64) -> usize {
        let has_room = |max: usize| self.series.len() < max && self.bytes < max * BYTES_PER_SERIES;
        let is_group_full = self.group_sizes.get(&key.group).is_some_and(|size| *size >= self.per_group_max);
        if has_room(self.settings.series_max) && !is_group_full {
            return self.insert(key, describe(false), now);
        }
        let overflow =
            |group, class: u64| SeriesKey { id: mix(group, class << 8 | u64::from(key.metrics)), group, ..key };
        let own = overflow(key.group, key.class);
        let has_own = self.index.contains_key(&own.id) || has_room(self.settings.series_max + OVERFLOW_SERIES_MAX);
        let key = if has_own { own } else { overflow(0, 0) };
        if let Some(at) = self.index.get(&key.id) {
            return *at;
        }
        let mut labels = if has_own { describe(true) } else { Labels::default() };
        put_attribute(&mut labels.attributes, "otel.metric.overflow", Any::Bool(true));
        self.insert(key, labels, now)
    }

    fn insert(&mut self, key: SeriesKey, labels: Labels, now: u64) -> usize {
        // The series was zero at the last export. It begins after the stale marker of a predecessor.
        let started_at = self.exported_at + if self.settings.is_delta { 0 } else { 2 * STEP_NS };
        let distributions = Default::default();
        self.push(Series { key, labels, count: 0, distributions, started_at, changed_at: now, is_new: true })
    }

    pub(super) fn push(&mut self, series: Series) -> usize {
        let at = self.series.len();
        self.index.insert(series.key.id, at);
        *self.group_sizes.entry(series.key.group).or_default() += 1;
        self.bytes += series.labels.bytes();
        self.series.push(series);
        at
    }

    /// Empties the table and returns its series.
    pub(super) fn take(&mut self) -> Vec<Series> {
        self.index.clear();
        self.group_sizes.clear();
        self.bytes = 0;
        std::mem::take(&mut self.series)
    }
}
