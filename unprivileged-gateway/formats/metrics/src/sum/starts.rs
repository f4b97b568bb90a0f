//! Finds the times at which the series of a `WriteRequest` have begun, from the series that state them.
//!
//! Those are the series `NAME_created`. The start of the target's process is not used, because an exporter shows the
//! counters of another system.

use super::COUNTER_SUFFIXES;
use crate::series;
use memchr::memmem;
use model::edit::all;
use model::labels::NAME;
use model::proto::remote_write::write_request;
use std::collections::HashMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const CREATED: &str = "_created";

#[derive(Debug, Default)]
pub struct Starts<'r> {
    request: &'r [u8],
    /// The times in Unix milliseconds. They are read at the first question, because only new inputs need them.
    by_key: std::cell::OnceCell<HashMap<u64, u64>>,
}

/// Returns a hash of labels that does not depend on their order.
pub fn hash_labels<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
    labels.map(|(name, value)| xxh3_64_with_seed(value.as_bytes(), xxh3_64(name.as_bytes()))).fold(0, u64::wrapping_add)
}

fn key(stem: &str, labels: &[(&str, &str)]) -> u64 {
    let is_part = |name: &str| ![NAME, "le"].contains(&name);
    xxh3_64_with_seed(stem.as_bytes(), hash_labels(labels.iter().copied().filter(|(name, _)| is_part(name))))
}

fn name_of<'a>(labels: &[(&str, &'a str)]) -> &'a str {
    labels.iter().find(|(name, _)| *name == NAME).map_or("", |(_, value)| value)
}

impl<'r> Starts<'r> {
    pub fn of(request: &'r [u8]) -> Starts<'r> {
        Starts { request, ..Starts::default() }
    }

    /// Returns the start of a `TimeSeries` of the request, or 0 if it is unknown.
    pub fn of_series(&self, encoded: &[u8]) -> u64 {
        let by_key = self.by_key.get_or_init(|| self.read());
        if by_key.is_empty() {
            return 0;
        }

        let Ok(series) = series::read_series(encoded) else { return 0 };
        let name = name_of(&series.labels);
        let stem = COUNTER_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
        by_key.get(&key(stem, &series.labels)).copied().unwrap_or(0)
    }

    fn read(&self) -> HashMap<u64, u64> {
        let finder = memmem::Finder::new(CREATED);
        let may_state = |encoded: &&[u8]| finder.find(encoded).is_some();

        let start = |encoded: &[u8]| {
            let series = series::read_series(encoded).ok()?;
            let name = name_of(&series.labels);
            let stem = name.strip_suffix(CREATED)?;
            let (_, seconds) = series.samples.first().filter(|(_, seconds)| *seconds > 0.0)?;
            Some((key(stem, &series.labels), (seconds * 1e3) as u64))
        };
        all(self.request, write_request::TIMESERIES).filter(may_state).filter_map(start).collect()
    }
}
