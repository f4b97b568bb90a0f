//! The metrics of the stage `metric`: counters, sums and histograms over the fields of log records and spans.
//!
//! A stage collects the [`Measurements`] of one request without a lock. They are stored with the request and then added
//! to the [`Instruments`], so a request that is refused counts nothing.

use super::distribution::Observation;
use super::table::{Content, Labels, Metric, Series, SeriesKey, Table, put_attribute};
use super::{ByHash, Export, SeriesSettings, cut};
use model::any_value::Any;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SCOPE: &str = "bulkhead/metric";
/// The maximum size of the label sets of one request. Further ones are counted as an overflow.
const KEYS_BYTES_MAX: usize = 4 << 20;
/// The number of series in one part of the saved state.
const SAVED_SERIES: usize = 4_096;
/// A full table makes room by removing the series that have been idle for this long.
const EXPIRE_WHEN_FULL_NS: u64 = 15 * 60 * 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Instrument {
    Counter,
    Sum,
    Histogram,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InstrumentSettings {
    pub name: String,
    pub description: String,
    pub unit: String,
    pub instrument: Instrument,
    pub series: SeriesSettings,
    /// The attributes by which destinations choose tenants. A series keeps them in its resource.
    pub tenant_attributes: Vec<String>,
    pub dimensions: Vec<String>,
}

/// Appends a value to a key. A key has the sender's tenant, the service, the tenant attributes and the dimensions.
#[inline]
pub fn push_label_value(key: &mut Vec<u8>, value: &[u8]) {
    let value = cut(value);
    key.extend((value.len() as u16).to_le_bytes());
    key.extend_from_slice(value);
}

fn label_values(mut key: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = key.split_first_chunk()?;
        let value;
        (value, key) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
        Some(value)
    })
}

/// The values of some records, each with the number of its key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measurements {
    stored: StoredMeasurements,
    keys_bytes: usize,
    /// The position of the last value of each key.
    last_values: ByHash<usize>,
}

/// The form in which [`Measurements`] are stored. Each value has a weight and the number of its key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StoredMeasurements {
    #[prost(bytes = "vec", repeated, tag = "1")]
    keys: Vec<Vec<u8>>,
    #[prost(uint32, repeated, tag = "2")]
    numbers: Vec<u32>,
    #[prost(double, repeated, tag = "3")]
    values: Vec<f64>,
    #[prost(uint32, repeated, tag = "4")]
    weights: Vec<u32>,
}

impl Measurements {
    /// `seed` must be hard to guess, so that senders cannot choose colliding keys.
    #[inline]
    pub fn add(&mut self, key: &[u8], value: f64, seed: u64) {
        let mut hash = xxh3_64_with_seed(key, seed);
        let mut key = key;
        if self.keys_bytes >= KEYS_BYTES_MAX && !self.last_values.contains_key(&hash) {
            hash = 0;
            key = &[];
        }

        let StoredMeasurements { keys, numbers, values, weights } = &mut self.stored;
        let last = self.last_values.entry(hash).or_insert(usize::MAX);
        let number = match numbers.get(*last) {
            Some(_) if values[*last] == value => return weights[*last] += 1,
            Some(number) => *number,
            None => {
                self.keys_bytes += key.len() + size_of::<Vec<u8>>();
                keys.push(key.into());
                keys.len() as u32 - 1
            }
        };
        *last = values.len();
        numbers.push(number);
        values.push(value);
        weights.push(1);
    }

    pub fn stored(&self) -> &StoredMeasurements {
        &self.stored
    }
}

struct Measured {
    settings: InstrumentSettings,
    table: Table,
    overflowed: u64,
}

/// The form in which a [`Measured`] is saved.
#[derive(Serialize, Deserialize)]
struct Saved<'a, S> {
    seed: u64,
    stage: Cow<'a, str>,
    settings: Cow<'a, InstrumentSettings>,
    exported_at: u64,
    series: S,
}

/// The series of all stages, by the names of the stages.
pub struct Instruments {
    seed: u64,
    by_stage: BTreeMap<String, Measured>,
}

impl Instruments {
    /// `seed` must be random.
    pub fn new(seed: u64) -> Instruments {
        Instruments { seed, by_stage: BTreeMap::new() }
    }

    /// A metric whose settings are unchanged keeps its counts, also under another stage. Returns the last values of the
    /// others.
    pub fn configure(&mut self, stages: Vec<(String, InstrumentSettings)>, now: u64) -> Vec<Export> {
        let mut last = Vec::new();
        let mut old: Vec<Measured> = std::mem::take(&mut self.by_stage).into_values().collect();
        let is_gone = |known: &mut Measured| stages.iter().all(|(_, settings)| *settings != known.settings);
        let ends = old.extract_if(.., is_gone).map(|gone| gone.table.finish(now, &mut last));
        let start = ends.fold(now, u64::max);
        for (stage, settings) in stages {
            let kept = old.iter().position(|known| known.settings == settings).map(|at| old.swap_remove(at));
            self.by_stage.insert(stage, kept.unwrap_or_else(|| Measured::new(settings, start)));
        }
        last
    }

    /// Ends the series of a stage, and appends their last values to `last`. Later values begin new ones.
    pub fn restart(&mut self, stage: &str, now: u64, last: &mut Vec<Export>) {
        let Some(Measured { settings, table, .. }) = self.by_stage.remove(stage) else { return };
        let start = table.finish(now, last);
        self.by_stage.insert(stage.to_owned(), Measured::new(settings, start));
    }

    pub fn add(&mut self, stage: &str, measurements: &StoredMeasurements, now: u64) {
        let Some(Measured { settings, table, overflowed }) = self.by_stage.get_mut(stage) else { return };
        let of_resource = 2 + settings.tenant_attributes.len();
        let series_key = |key: &[u8]| SeriesKey {
            id: xxh3_64_with_seed(key, self.seed),
            group: label_values(key).take(of_resource).fold(self.seed, |hash, it| xxh3_64_with_seed(it, hash)),
            class: 0,
            metrics: 1,
        };
        let series_keys: Vec<SeriesKey> = measurements.keys.iter().map(|key| series_key(key)).collect();
        for ((&number, &value), &weight) in
            measurements.numbers.iter().zip(&measurements.values).zip(&measurements.weights)
        {
            let Some(key) = measurements.keys.get(number as usize) else { continue };
            let describe = |is_overflow| settings.labels(key, is_overflow);
            let observation = Observation { value, weight: weight.into(), id: None };
            let is_overflow = table.add(series_keys[number as usize], describe, [observation], now);
            if is_overflow || key.is_empty() {
                *overflowed += u64::from(weight);
            }
        }
    }

    /// Appends the current values of a stage to `out`, and removes idle series.
    pub fn export(&mut self, stage: &str, now: u64, out: &mut Vec<Export>) {
        if let Some(measured) = self.by_stage.get_mut(stage) {
            measured.table.export(now, out);
        }
    }

    /// Yields the state in parts that [`Instruments::restore`] reads.
    pub fn save(&self) -> impl Iterator<Item = Vec<u8>> {
        self.by_stage.iter().flat_map(move |(stage, Measured { settings, table, .. })| {
            let parts = table.series.chunks(SAVED_SERIES).chain([&[][..]]);
            parts.map(move |series| {
                let settings = Cow::Borrowed(settings);
                let saved =
                    Saved { seed: self.seed, stage: stage.into(), settings, exported_at: table.exported_at, series };
                rmp_serde::to_vec(&saved).unwrap_or_default()
            })
        })
    }

    /// Returns false if the part is invalid. Call it before anything is added.
    pub fn restore(&mut self, part: &[u8]) -> bool {
        let Ok(saved) = rmp_serde::from_slice::<Saved<'_, Vec<Series>>>(part) else { return false };
        self.seed = saved.seed;
        let new = || Measured::new(saved.settings.into_owned(), saved.exported_at);
        let table = &mut self.by_stage.entry(saved.stage.into_owned()).or_insert_with(new).table;
        for series in saved.series {
            table.push(series);
        }
        true
    }

    pub fn is_empty(&self) -> bool {
        self.by_stage.is_empty()
    }

    /// Yields each stage with its number of label sets, and that of the records which it has counted as an overflow.
    pub fn statistics(&self) -> impl Iterator<Item = (&str, u64, u64)> {
        self.by_stage.iter().map(|(stage, it)| (stage.as_str(), it.table.series.len() as u64, it.overflowed))
    }
}

impl Measured {
    fn new(settings: InstrumentSettings, now: u64) -> Measured {
        let content = match settings.instrument {
            Instrument::Counter => Content::Count,
            Instrument::Sum => Content::Sum,
            Instrument::Histogram => Content::Distribution(0),
        };
        let mut table = Table::new(&settings.series, SCOPE, vec![Metric { name: settings.name.clone(), content }], now);
        table.description.clone_from(&settings.description);
        table.unit = (settings.unit.clone(), 1.0);
        table.expire_when_full_ns = EXPIRE_WHEN_FULL_NS;
        Measured { settings, table, overflowed: 0 }
    }
}

impl InstrumentSettings {
    fn labels(&self, key: &[u8], is_overflow: bool) -> Labels {
        let put = |out: &mut Vec<u8>, name: &str, value: &[u8]| {
            if !value.is_empty() {
                put_attribute(out, name, Any::Text(value));
            }
        };
        let mut values = label_values(key);
        let tenant = String::from_utf8_lossy(values.next().unwrap_or_default()).into_owned();
        let mut labels = Labels { tenant, ..Labels::default() };
        put(&mut labels.resource, "service.name", values.next().unwrap_or_default());
        for (name, value) in self.tenant_attributes.iter().zip(&mut values) {
            put(&mut labels.resource, name, value);
            // Two resources of one tenant could otherwise have the same series in Prometheus.
            if is_overflow || !self.dimensions.contains(name) {
                put(&mut labels.attributes, name, value);
            }
        }
        for (name, value) in self.dimensions.iter().zip(values).filter(|_| !is_overflow) {
            put(&mut labels.attributes, name, value);
        }
        if key.is_empty() && !is_overflow {
            put_attribute(&mut labels.attributes, super::OVERFLOW, Any::Bool(true));
        }
        labels
    }
}
