//! Series of the local view, and the history of the gateway's own counters.

use crate::{CoveredRange, NodeAnswer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

deserializable!(
    pub struct SeriesResponse {
        pub covers: CoveredRange,
        /// The number of matching names, regardless of the limit.
        pub total: u64,
        /// The number of series of all matching names, listed or not.
        pub series: u64,
        pub names: Vec<SeriesName>,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    #[derive(PartialEq)]
    pub struct SeriesName {
        pub name: String,
        /// The type, such as `counter`, `gauge` or `histogram` (for buckets). It is empty if it is unknown.
        #[serde(rename = "type")]
        pub kind: String,
        pub help: String,
        /// The number of series with this name.
        pub series: u64,
        /// The first hundred values of each label, and the empty string if some series lack the label.
        pub labels: BTreeMap<String, BTreeSet<String>>,
    }

    pub struct RangeResponse {
        pub covers: CoveredRange,
        pub name: String,
        #[serde(rename = "type")]
        pub kind: String,
        /// Whether the values are increases per second.
        pub rate: bool,
        /// The step of sums or of downsampled points, or else the median time between samples, which may be 0.
        pub step_ms: u64,
        /// The number of matching series that were omitted.
        pub cut: u64,
        pub series: Vec<RangeSeries>,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    #[derive(PartialEq)]
    pub struct RangeSeries {
        pub labels: BTreeMap<String, String>,
        /// Each point is a time in Unix milliseconds and a value. NaN and infinite values are null.
        pub points: Vec<(i64, Option<f64>)>,
    }

    pub struct HistoryResponse {
        pub step_s: u64,
        /// The time of the first value of each series.
        pub t0_ms: u64,
        /// A value is null if there is no sample for that second.
        pub series: BTreeMap<Arc<str>, Vec<Option<f64>>>,
    }
);

impl SeriesResponse {
    /// The maximum number of values of a label.
    pub const VALUES_MAX: usize = 100;

    /// Adds the names of another node, and keeps the first `limit`.
    pub fn merge(&mut self, other: SeriesResponse, limit: usize) {
        let unlisted = |response: &SeriesResponse| response.total.saturating_sub(response.names.len() as u64);
        let unlisted = unlisted(self).max(unlisted(&other));
        self.covers = self.covers.with(other.covers);
        self.series = self.series.saturating_add(other.series);
        let mut names: BTreeMap<String, SeriesName> = self.names.drain(..).map(|row| (row.name.clone(), row)).collect();
        for row in other.names {
            match names.get_mut(&row.name) {
                Some(known) => known.merge(row),
                None => drop(names.insert(row.name.clone(), row)),
            }
        }
        self.total = unlisted.saturating_add(names.len() as u64);
        self.names = names.into_values().take(limit).collect();
    }
}

impl SeriesName {
    fn merge(&mut self, mut other: SeriesName) {
        self.series = self.series.saturating_add(other.series);
        let lacking = || BTreeSet::from([String::new()]);
        for label in other.labels.keys() {
            self.labels.entry(label.clone()).or_insert_with(lacking);
        }
        for (label, values) in &mut self.labels {
            let room = (SeriesResponse::VALUES_MAX + 1).saturating_sub(values.len());
            values.extend(other.labels.remove(label).unwrap_or_else(lacking).into_iter().take(room));
        }
    }
}
