//! The last minutes of series, and queries over them.
//!
//! A sample takes 12 bytes: its value and the index of its timestamp. Series are sorted by name and labels.

mod points;
mod select;
mod sum;
mod update;

pub use points::POINTS_MAX;
pub use select::{BadSelector, Selector};
pub use sum::Sum;

use crate::text_search::Needle;
use api::{CoveredRange, RangeResponse, RangeSeries, SeriesName, SeriesResponse};
use metrics::series::Type;
use model::labels::NAME;
use points::Window;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

/// The maximum number of samples that a query takes from all nodes together.
const MERGED_SAMPLES_MAX: usize = 4_000_000;
/// The maximum number of names in a response.
pub const NAMES_MAX: usize = 10_000;
/// The maximum number of series in a response, which also reports how many were omitted.
pub const RESPONSE_SERIES_MAX: usize = 200;
/// A job counts as active for this long after a sample, which is twice the default interval of OpenTelemetry's SDKs.
const ACTIVE_MS: u64 = 120_000;

/// A query for the points of series over time.
#[derive(Clone, Debug, Default)]
pub struct RangeQuery {
    pub selector: Selector,
    /// The inclusive range in Unix milliseconds. It defaults to the range of the view.
    pub from_ms: Option<u64>,
    pub to_ms: Option<u64>,
    /// The maximum number of points per series, capped at [`POINTS_MAX`].
    pub max_points: usize,
    /// Whether to return the increase per second instead of the values, as is usual for counters.
    pub rate: bool,
    /// If set, sums of the series are returned instead of the series.
    pub sum: Option<Sum>,
}

/// Labels without the name, sorted.
type Labels = Box<[(Box<str>, Box<str>)]>;

/// The XXH3-128 hash of a name and its labels.
type SeriesId = u128;

/// Returns the value of a label, which is empty if it is missing.
fn label_of<'a>(labels: &'a Labels, name: &str) -> &'a str {
    labels.iter().find(|(held, _)| **held == *name).map_or("", |(_, value)| value)
}

/// Whether a job is that of a service. For OTLP metrics, the job is `namespace/name`.
pub(super) fn is_job_of(job: &str, service: &str) -> bool {
    job.strip_suffix(service).is_some_and(|before| before.is_empty() || before.ends_with('/'))
}

/// The timestamp index and the value of each sample.
#[derive(Default)]
struct SeriesSamples {
    timestamps: VecDeque<u32>,
    values: VecDeque<f64>,
}

/// The timestamp that the samples of one scrape share.
struct SampleTime {
    at_ms: i64,
    received_at: u64,
}

struct FamilyMetadata {
    kind: Type,
    help: Box<str>,
}

/// The series in the view.
#[derive(Default)]
pub(super) struct Metrics {
    /// Every ID in `names` is in `stored`.
    names: BTreeMap<Box<str>, BTreeMap<Labels, SeriesId>>,
    stored: HashMap<SeriesId, SeriesSamples>,
    /// The scrape targets that have samples here, each with the index of its newest timestamp.
    targets: HashMap<u64, u32>,
    families: HashMap<Box<str>, FamilyMetadata>,
    timestamps: VecDeque<SampleTime>,
    /// The index of the first entry of `timestamps`.
    first: u32,
    pub(super) bytes: usize,
    pub(super) samples: u64,
    pub(super) evicted: u64,
    pub(super) last_seq: Option<u64>,
}

impl Metrics {
    pub(super) fn oldest(&self) -> Option<u64> {
        self.timestamps.front().map(|timestamp| timestamp.received_at)
    }

    pub(super) fn series(&self) -> usize {
        self.stored.len()
    }

    pub(super) fn covers(&self) -> CoveredRange {
        let ms = |timestamp: Option<&SampleTime>| timestamp.map_or(0, |timestamp| timestamp.received_at / 1_000_000);
        CoveredRange { from_ms: ms(self.timestamps.front()), to_ms: ms(self.timestamps.back()), evicted: self.evicted }
    }

    /// Returns the type and help of a name, or those of the family that it belongs to.
    fn metadata(&self, name: &str) -> (&'static str, &str) {
        if let Some(known) = self.families.get(name) {
            return (known.kind.name(), &known.help);
        }
        // OpenMetrics names a counter's family without its suffix.
        let parts = [("_bucket", "histogram"), ("_count", "counter"), ("_sum", "counter"), ("_total", "counter")];
        for (suffix, kind) in parts {
            if let Some(known) = name.strip_suffix(suffix).and_then(|family| self.families.get(family)) {
                return (kind, &known.help);
            }
        }
        ("", "")
    }

    /// Returns the metrics whose name or help contains `q`, ignoring case.
    pub(super) fn list(&self, q: &str, service: &str, limit: usize) -> SeriesResponse {
        let needle = Needle::new(q);
        let mut response = SeriesResponse { covers: self.covers(), ..SeriesResponse::default() };
        for (name, by_labels) in &self.names {
            let (kind, help) = self.metadata(name);
            if !needle.is_in(name) && !needle.is_in(help) {
                continue;
            }
            let own =
                by_labels.keys().filter(|labels| service.is_empty() || is_job_of(label_of(labels, "job"), service));
            let series = own.clone().count() as u64;
            response.total += u64::from(series > 0);
            response.series += series;
            if series > 0 && response.names.len() < limit.min(NAMES_MAX) {
                let name = name.to_string();
                let help = help.to_owned();
                let labels = label_values(own, series);
                response.names.push(SeriesName { name, kind: kind.to_owned(), help, series, labels });
            }
        }
        response
    }

    /// Returns the jobs that have recently had samples, other than those that a failed scrape also writes.
    pub(super) fn active_jobs(&self, now_ms: u64) -> BTreeSet<&str> {
        let is_active = |stored: &SeriesSamples| {
            let time = stored.timestamps.back().and_then(|timestamp| self.time(*timestamp));
            time.is_some_and(|time| time.received_at / 1_000_000 + ACTIVE_MS > now_ms)
                && stored.values.back().is_some_and(|value| !value.is_nan())
        };
        let names = self.names.iter().filter(|(name, _)| &***name != "up" && !name.starts_with("scrape_"));
        let active = names.flat_map(|(_, by_labels)| by_labels).filter(|(_, id)| is_active(&self.stored[id]));
        active.map(|(labels, _)| label_of(labels, "job")).collect()
    }

    fn time(&self, timestamp: u32) -> Option<&SampleTime> {
        self.timestamps.get(timestamp.wrapping_sub(self.first) as usize)
    }

    /// Returns the samples of a series in order of time.
    fn samples_of(&self, stored: &SeriesSamples) -> Vec<(i64, f64)> {
        let samples = stored.timestamps.iter().zip(&stored.values);
        let mut samples: Vec<_> = samples.filter_map(|(at, value)| Some((self.time(*at)?.at_ms, *value))).collect();
        samples.sort_by_key(|(at, _)| *at);
        samples.dedup_by_key(|(at, _)| *at);
        samples
    }

    pub(super) fn each_series(&self, each: &mut dyn FnMut(model::labels::Labels)) {
        for (name, labels) in
            self.names.iter().flat_map(|(name, series)| series.keys().map(move |labels| (name, labels)))
        {
            each(model::labels::Labels::new(
                labels.iter().map(|(name, value)| (&**name, &**value)).chain([("__name__", &**name)]),
            ));
        }
    }

    pub(super) fn select(&self, selector: &Selector) -> SelectedSeries {
        let name = selector.name.as_str();
        let matching =
            self.names.get(name).into_iter().flatten().filter(|(labels, _)| {
                selector.matches(|label| if label == NAME { name } else { label_of(labels, label) })
            });
        let series = matching.map(|(labels, id)| (labels.clone(), self.samples_of(&self.stored[id]))).collect();
        SelectedSeries { covers: self.covers(), kind: self.metadata(name).0.to_owned(), series }
    }
}

/// The samples of the series that match a selector, on one or more nodes.
#[derive(Serialize, Deserialize)]
pub struct SelectedSeries {
    covers: CoveredRange,
    kind: String,
    series: BTreeMap<Labels, Vec<(i64, f64)>>,
}

impl SelectedSeries {
    /// Fields are identified by position, so any change of a contained type needs a new version.
    pub const VERSION: &str = "1";

    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(self).expect("MessagePack can represent every value of these types")
    }

    pub fn decode(bytes: &[u8]) -> Result<SelectedSeries, String> {
        rmp_serde::from_slice(bytes).map_err(|error| format!("its samples are invalid: {error}"))
    }

    /// Adds another node's series. The samples of a series that both have are joined, and copies count once.
    pub fn merge(&mut self, other: SelectedSeries) -> Result<(), &'static str> {
        let samples = |selected: &SelectedSeries| selected.series.values().map(Vec::len).sum::<usize>();
        if samples(self) + samples(&other) > MERGED_SAMPLES_MAX {
            return Err("its series are too many to add; select fewer by their labels");
        }
        self.covers = self.covers.with(other.covers);
        if self.kind.is_empty() {
            self.kind = other.kind;
        }
        for (labels, more) in other.series {
            let samples = self.series.entry(labels).or_default();
            samples.extend(more);
            samples.sort_by_key(|(at, _)| *at);
            samples.dedup_by_key(|(at, _)| *at);
        }
        Ok(())
    }

    /// Returns the points of the series, or of their sums.
    pub fn range(self, query: &RangeQuery) -> RangeResponse {
        let SelectedSeries { covers, kind, series } = self;
        let name = query.selector.name.as_str().to_owned();
        let mut response = RangeResponse { covers, name, kind, rate: query.rate, ..RangeResponse::default() };
        if let Some(sum) = &query.sum {
            let sum::Sums { series, step_ms, cut } =
                sum::sums(&series.iter().collect::<Vec<_>>(), Vec::clone, query, sum);
            return RangeResponse { step_ms, cut, series, ..response };
        }
        let mut window = Window::new(query);
        response.cut = series.len().saturating_sub(RESPONSE_SERIES_MAX) as u64;
        for (labels, samples) in series.into_iter().take(RESPONSE_SERIES_MAX) {
            let labels = labels.iter().map(|(label, value)| (label.to_string(), value.to_string())).collect();
            response.series.push(RangeSeries { labels, points: window.points(samples) });
        }
        response.step_ms = window.step_ms();
        response
    }
}

/// Returns the values of each label of `count` series. A label that some of them lack also has the empty value.
fn label_values<'a>(series: impl Iterator<Item = &'a Labels>, count: u64) -> BTreeMap<String, BTreeSet<String>> {
    let mut labels: BTreeMap<&str, (u64, BTreeSet<&str>)> = BTreeMap::new();
    for (label, value) in series.flatten() {
        let (seen, values) = labels.entry(label).or_default();
        *seen += 1;
        if values.len() < SeriesResponse::VALUES_MAX {
            values.insert(value);
        }
    }
    let owned = |(label, (seen, values)): (&str, (u64, BTreeSet<&str>))| {
        (label.to_owned(), values.into_iter().chain((seen < count).then_some("")).map(str::to_owned).collect())
    };
    labels.into_iter().map(owned).collect()
}

#[cfg(test)]
mod tests;
