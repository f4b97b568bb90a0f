//! The state that the translation to OTLP keeps between records.

use super::SeriesSource;
use super::record::Record;
use crate::series::{Family, Type};
use crate::translate::generations::{LabelsHash, TwoGenerationMap, Weight};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The size of a generation of start times, which holds about a million counters and histograms.
const STARTS_BYTES: usize = 48 << 20;
const FAMILIES_BYTES: usize = 4 << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SeriesMemory {
    pub(super) starts: StartTimes,
    pub(super) families: KnownFamilies,
}

impl SeriesMemory {
    pub(super) fn is_empty(&self) -> bool {
        self.starts.0.is_empty() && self.families.0.is_empty()
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Counting {
    start_ms: i64,
    last_ms: i64,
    value: f64,
}

impl Weight for Counting {
    fn weight(&self) -> usize {
        48
    }
}

/// The start times of cumulative series whose source does not state them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct StartTimes(TwoGenerationMap<Counting>);

impl StartTimes {
    pub(super) fn at(&mut self, received_ms: i64) {
        self.0.at(received_ms);
    }

    /// Returns the start time of a point. `value` decreases only at a reset, and is `None` for a staleness marker.
    ///
    /// The first point starts at its own time, which in OTLP means that the start is unknown. After a reset, the series
    /// starts just after its last sample. A stale series is remembered, because a failed scrape marks all series as
    /// stale and the next scrape continues them.
    pub(super) fn start_ms(&mut self, key: LabelsHash, at_ms: i64, value: Option<f64>) -> i64 {
        // A start after the point's time is from before the clock was set back.
        let known = self.0.take(key).filter(|known| known.start_ms <= at_ms);
        let now = match (known, value) {
            (None, _) => Counting { start_ms: at_ms, last_ms: at_ms, value: value.unwrap_or(0.0) },
            // An older sample does not indicate a reset.
            (Some(known), _) if at_ms <= known.last_ms => known,
            (Some(known), None) => Counting { last_ms: at_ms, ..known },
            (Some(known), Some(value)) => {
                let start_ms = if value < known.value { known.last_ms + 1 } else { known.start_ms };
                Counting { start_ms, last_ms: at_ms, value }
            }
        };
        self.0.put(key, now, STARTS_BYTES);
        now.start_ms
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct KnownFamily {
    kind: u8,
    unit: String,
}

impl Weight for KnownFamily {
    fn weight(&self) -> usize {
        64 + self.unit.len()
    }
}

/// The types and units of each job's families. A failed scrape has staleness markers but no metadata, and a marker only
/// ends a metric if it has the metric's type.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct KnownFamilies(TwoGenerationMap<KnownFamily>);

impl KnownFamilies {
    fn key(record: &Record<'_>, name: &str) -> LabelsHash {
        xxh3_128_with_seed(name.as_bytes(), xxh3_64(record.job.as_bytes())).into()
    }

    pub(super) fn learn(&mut self, record: &Record<'_>, received_ms: i64) {
        self.0.at(received_ms);
        for family in record.families.values().filter(|_| record.origin == SeriesSource::Scrape) {
            let key = KnownFamilies::key(record, family.name);
            self.0.take(key);
            self.0.put(key, KnownFamily { kind: family.kind as u8, unit: family.unit.to_owned() }, FAMILIES_BYTES);
        }
    }

    pub(super) fn get<'a>(&'a self, record: &Record<'_>, name: &'a str) -> Option<Family<'a>> {
        let known = self.0.get(KnownFamilies::key(record, name))?;
        Some(Family { name, kind: Type::of_number(known.kind.into()), help: "", unit: &known.unit })
    }
}
