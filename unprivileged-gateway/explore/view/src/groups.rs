//! Counts lines or spans by the values of any fields, over time. The counts of several nodes add up exactly.
//!
//! Limitation: when the groups have reached [`BYTES_MAX`], records with further values are counted together.

use crate::counts::Counts;
use crate::grid::{Grid, add_columns};
use crate::instance::NAME_BYTES_MAX;
use crate::log_line::UNKNOWN;
use crate::span::SpanHead;
use crate::value::head;
use api::{CountGroup, CountResponse, Searched};
use expression::query::Lookup;
use expression::{Arena, Draft, Field, Record};
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

const BYTES_MAX: usize = 6 << 20;
/// The estimated size of a group without its values and columns.
const GROUP_BYTES: usize = 400;
/// Separates the values in a key. It is replaced within them.
const SEPARATOR: &str = "\0";

/// The names by which spans are counted for a heat map. The first is the number `n` of the band of durations from
/// 2^(n/2) to 2^((n+1)/2) microseconds, and the second is `1` for a failed span.
const BAND: &str = "span.band";
const FAILED: &str = "span.failed";

#[derive(Clone, Debug, Default)]
pub struct Grouping {
    /// The names of the fields, as a search has them.
    pub by: Vec<String>,
    pub grid: Grid,
}

#[derive(Default, Serialize, Deserialize)]
struct Group {
    counts: Counts,
    columns: Vec<u64>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Groups {
    by_key: HashMap<String, Group>,
    /// The records whose group did not fit.
    others: Group,
    #[serde(skip)]
    bytes: usize,
}

impl Groups {
    fn group(&mut self, key: &str, columns: usize) -> &mut Group {
        if self.bytes < BYTES_MAX && !self.by_key.contains_key(key) {
            self.bytes += GROUP_BYTES + key.len() + columns * size_of::<u64>();
            self.by_key.insert(key.to_owned(), Group::default());
        }
        self.by_key.get_mut(key).unwrap_or(&mut self.others)
    }

    pub(crate) fn merge(&mut self, other: Groups) {
        self.others.merge(&other.others);
        for (key, group) in other.by_key {
            self.group(&key, group.columns.len()).merge(&group);
        }
    }

    /// Returns the `limit` largest groups.
    pub fn into_response(self, grouping: &Grouping, limit: usize, searched: Searched) -> CountResponse {
        let mut groups: Vec<(String, Group)> = self.by_key.into_iter().collect();
        groups.sort_by(|a, b| b.1.counts.records.cmp(&a.1.counts.records).then_with(|| a.0.cmp(&b.0)));
        let is_cut = self.others.counts.records > 0;
        let mut all = self.others;
        for (_, group) in &groups {
            all.merge(group);
        }
        let listed = |(key, group): (String, Group)| {
            group.shown(key.split_terminator(SEPARATOR).map(str::to_owned).collect(), &grouping.grid)
        };
        let groups: Vec<CountGroup> = groups.into_iter().take(limit).map(listed).collect();
        let other = all.counts.records.saturating_sub(groups.iter().map(|group| group.count).sum());
        let Grid { t0_ms, step_ms, .. } = grouping.grid;
        let total = all.shown(Vec::new(), &grouping.grid);
        CountResponse { by: grouping.by.clone(), t0_ms, step_ms, total, groups, other, is_cut, searched }
    }
}

impl Group {
    fn merge(&mut self, other: &Group) {
        self.counts = std::mem::take(&mut self.counts).merge(&other.counts);
        add_columns(&mut self.columns, &other.columns);
    }

    fn shown(mut self, values: Vec<String>, grid: &Grid) -> CountGroup {
        self.columns.resize(grid.columns, 0);
        let [p50_ms, p95_ms, p99_ms] = [50, 95, 99].map(|percent| self.counts.percentile_ms(percent));
        let Counts { records, failures, .. } = self.counts;
        CountGroup { values, count: records, failed: failures, p50_ms, p95_ms, p99_ms, columns: self.columns }
    }
}

enum Dimension {
    Service,
    Level,
    Band,
    Failed,
    Field(Lookup),
}

pub(crate) struct GroupCounter {
    dimensions: Vec<Dimension>,
    grid: Grid,
    groups: Groups,
    key: String,
    arena: Arena,
}

fn add_value(key: &mut String, value: &str) {
    key.extend(head(value, NAME_BYTES_MAX).split(SEPARATOR));
    key.push_str(SEPARATOR);
}

impl GroupCounter {
    pub(crate) fn new(grouping: &Grouping, signal: Signal) -> GroupCounter {
        let dimension = |name: &String| match name.as_str() {
            "service" => Dimension::Service,
            "level" if signal == Signal::Logs => Dimension::Level,
            BAND if signal == Signal::Traces => Dimension::Band,
            FAILED if signal == Signal::Traces => Dimension::Failed,
            name => Dimension::Field(Lookup::new(name, signal)),
        };
        let dimensions = grouping.by.iter().map(dimension).collect();
        GroupCounter {
            dimensions,
            grid: grouping.grid,
            groups: Groups::default(),
            key: String::new(),
            arena: Arena::default(),
        }
    }

    /// Adds a record that counts at the time `at`, in Unix nanoseconds.
    pub(crate) fn add(&mut self, at: u64, service: &str, record: &dyn Record, span: Option<&SpanHead<'_>>) {
        self.key.clear();
        self.arena.reset();
        let draft = Draft::new(record, &self.arena);
        for dimension in &self.dimensions {
            let value = match dimension {
                Dimension::Band => {
                    let micros = span.map_or(0, |span| u128::from(span.end - span.start) / 1000).max(1);
                    add_value(&mut self.key, &(micros * micros).ilog2().to_string());
                    continue;
                }
                Dimension::Failed => Ok(if span.is_some_and(SpanHead::has_failed) { "1" } else { "0" }.into()),
                Dimension::Service => Ok(service.into()),
                Dimension::Level => {
                    draft.get(Field::LogLevel).map(|level| if level.is_blank() { UNKNOWN.into() } else { level })
                }
                Dimension::Field(lookup) => lookup.get(&draft),
            };
            let text = value.and_then(|value| value.to_text(&self.arena)).unwrap_or_default();
            add_value(&mut self.key, &String::from_utf8_lossy(text));
        }
        let group = self.groups.group(&self.key, self.grid.columns);
        match span {
            Some(span) => group.counts.add_timed(at / 1_000_000, span.end - span.start, span.has_failed()),
            None => group.counts.records += 1,
        }
        self.grid.add(&mut group.columns, at, 1);
    }

    /// Whether the lines of a minute, a service and a level all have one group and one column.
    pub(crate) fn can_add_minutes(&self) -> bool {
        self.grid.has_whole_minutes() && !self.dimensions.iter().any(|it| matches!(it, Dimension::Field(_)))
    }

    pub(crate) fn add_lines(&mut self, at: u64, service: &str, level: &str, lines: u64) {
        self.key.clear();
        for dimension in &self.dimensions {
            add_value(&mut self.key, if matches!(dimension, Dimension::Service) { service } else { level });
        }
        let group = self.groups.group(&self.key, self.grid.columns);
        group.counts.records += lines;
        self.grid.add(&mut group.columns, at, lines);
    }

    pub(crate) fn finish(self) -> Groups {
        self.groups
    }
}
