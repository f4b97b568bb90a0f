//! Adds samples to the view, and removes the oldest.
//!
//! A sample of a known series costs one hash of its labels. A removal visits every series, so scrapes are removed
//! several at a time. Invariant: `bytes` is zero again once everything has been removed.

use super::{FamilyMetadata, Labels, Metrics, SampleTime, SeriesId, SeriesSamples};
use crate::log_line::ALLOCATION_BYTES;
use metrics::series::{Part, Series, Type, parts};
use model::envelope::IntakeMetadata;
use model::labels::NAME;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// The maximum number of series. Samples of further series are counted as evicted.
pub(super) const SERIES_MAX: usize = 50_000;
/// The maximum number of families whose type and help are stored, and the maximum length of name and help.
const FAMILIES_MAX: usize = 10_000;
const HELP_BYTES_MAX: usize = 1024;
/// The maximum number of distinct timestamps per request; a scrape has one. Further samples are counted as evicted.
pub(super) const TIMESTAMPS_MAX: usize = 1000;
/// A series grows by at least this many samples at a time.
const GROWTH_MIN: usize = 8;
/// One eviction removes this fraction of the scrapes, and at least one.
const EVICTION_DIVISOR: usize = 32;
/// A byte that no UTF-8 text contains.
const SEPARATOR: u8 = 0xff;

/// The state of adding one request.
struct Request {
    received_at: u64,
    /// No series is added once the view has this size.
    full_at_bytes: usize,
    /// The index of each timestamp.
    timestamps: BTreeMap<i64, u32>,
    /// A buffer for the bytes that identify a series.
    key: Vec<u8>,
}

/// Identifies the target of a scrape. The series of a remote-write request can come from any target.
fn target_of(intake_meta: &IntakeMetadata) -> Option<u64> {
    (!intake_meta.is_pushed()).then(|| xxh3_64(intake_meta.peer.as_bytes()))
}

impl Metrics {
    /// Whether this is a scrape of a target that has no series in the view, and there is no room for one.
    pub(crate) fn has_no_room_for(&self, intake_meta: &IntakeMetadata) -> bool {
        self.series() >= SERIES_MAX && target_of(intake_meta).is_some_and(|target| !self.targets.contains_key(&target))
    }

    /// Adds a frame of series like [`Metrics::push`], and notes its target.
    pub(crate) fn push_frame(
        &mut self,
        raw: &[u8],
        intake_meta: &IntakeMetadata,
        max: usize,
    ) -> Result<u64, model::Malformed> {
        let samples_before = self.samples;
        let result = self.push(raw, intake_meta.received_at, max);

        if let Some(target) = target_of(intake_meta).filter(|_| self.samples > samples_before) {
            self.targets.insert(target, self.newest_timestamp());
        }
        result
    }

    /// Adds one request and returns its number of samples. If it is invalid, the samples before the error are kept.
    /// Once the request has added half of `max` bytes, its further new series are counted as evicted.
    pub(crate) fn push(&mut self, raw: &[u8], received_at: u64, max: usize) -> Result<u64, model::Malformed> {
        let full_at_bytes = self.bytes.saturating_add(max / 2);
        let mut request = Request { received_at, full_at_bytes, timestamps: BTreeMap::new(), key: Vec::new() };

        let mut added = 0;
        for part in parts(raw) {
            match part? {
                Part::Family(family) => self.set_metadata(family.name, family.kind, family.help),
                Part::Series(series) => added += self.add_series(&series, &mut request),
            }
        }
        Ok(added)
    }

    fn set_metadata(&mut self, name: &str, kind: Type, help: &str) {
        let help = &help[..help.floor_char_boundary(HELP_BYTES_MAX)];
        let has_capacity = self.families.len() < FAMILIES_MAX && name.len() <= HELP_BYTES_MAX;
        match self.families.get_mut(name) {
            Some(known) if known.kind == kind && &*known.help == help => {}
            Some(known) => {
                self.bytes = self.bytes + help.len() - known.help.len();
                *known = FamilyMetadata { kind, help: help.into() };
            }
            None if has_capacity => {
                self.bytes += metadata_bytes(name, help);
                self.families.insert(name.into(), FamilyMetadata { kind, help: help.into() });
            }
            None => {}
        }
    }

    fn add_series(&mut self, series: &Series<'_>, request: &mut Request) -> u64 {
        let name = series.name();
        let mut added = 0;
        for (at_ms, value) in &series.samples {
            added += self.add_sample(name, series, *at_ms, *value, request);
        }

        // A native histogram is shown as `_count` and `_sum`, unless it also has classic buckets.
        if series.histograms.is_empty() || self.names.contains_key(format!("{name}_bucket").as_str()) {
            return added;
        }
        let [count, sum] = ["count", "sum"].map(|suffix| format!("{name}_{suffix}"));
        for histogram in &series.histograms {
            added += self.add_sample(&count, series, histogram.at_ms, histogram.count, request);
            added += self.add_sample(&sum, series, histogram.at_ms, histogram.sum, request);
        }
        added
    }

    /// Returns 0 if the request has too many timestamps, and 1 otherwise.
    fn add_sample(&mut self, name: &str, series: &Series<'_>, at_ms: i64, value: f64, request: &mut Request) -> u64 {
        if request.timestamps.len() == TIMESTAMPS_MAX && !request.timestamps.contains_key(&at_ms) {
            self.evicted += 1;
            return 0;
        }
        let received_at = request.received_at;
        let timestamp = *request.timestamps.entry(at_ms).or_insert_with(|| self.add_timestamp(at_ms, received_at));

        let labels = || series.labels.iter().filter(|(label, _)| *label != NAME);
        request.key.clear();
        for text in labels().flat_map(|(label, value)| [*label, *value]).chain([name]) {
            request.key.extend_from_slice(text.as_bytes());
            request.key.push(SEPARATOR);
        }
        let id = xxh3_128(&request.key);

        if !self.stored.contains_key(&id) {
            if self.series() >= SERIES_MAX || self.bytes >= request.full_at_bytes {
                self.evicted += 1;
                return 1;
            }
            self.add_labels(name, labels().map(|(label, value)| ((*label).into(), (*value).into())).collect(), id);
        }

        let stored = self.stored.entry(id).or_default();
        self.bytes -= stored.bytes();
        stored.push(timestamp, value);
        self.bytes += stored.bytes();
        self.samples += 1;
        1
    }

    fn add_timestamp(&mut self, at_ms: i64, received_at: u64) -> u32 {
        self.bytes += size_of::<SampleTime>();
        self.timestamps.push_back(SampleTime { at_ms, received_at });
        self.newest_timestamp()
    }

    fn newest_timestamp(&self) -> u32 {
        self.first.wrapping_add(self.timestamps.len() as u32).wrapping_sub(1)
    }

    fn add_labels(&mut self, name: &str, labels: Labels, id: SeriesId) {
        if !self.names.contains_key(name) {
            self.bytes += name_bytes(name);
        }
        self.bytes += labels_bytes(&labels);
        self.names.entry(name.into()).or_default().insert(labels, id);
    }

    /// Removes the scrapes that were received before a time.
    pub(crate) fn expire(&mut self, before: u64) {
        self.remove_oldest(self.timestamps.iter().take_while(|time| time.received_at < before).count());
    }

    /// Removes some of the oldest scrapes, and returns their number of samples.
    pub(crate) fn pop(&mut self) -> u64 {
        self.remove_oldest(self.timestamps.len().div_ceil(EVICTION_DIVISOR))
    }

    fn remove_oldest(&mut self, count: usize) -> u64 {
        if count == 0 {
            return 0;
        }
        self.timestamps.drain(..count);
        self.bytes -= count * size_of::<SampleTime>();
        self.first = self.first.wrapping_add(count as u32);
        let first = self.first;
        self.targets.retain(|_, newest| !is_before(*newest, first));

        let series_before = self.series();
        let mut samples = 0;
        self.stored.retain(|_, stored| {
            samples += stored.remove_before(first);
            if stored.timestamps.is_empty() {
                self.bytes -= stored.bytes();
            }
            !stored.timestamps.is_empty()
        });
        self.samples -= samples;

        if self.series() < series_before || self.stored.is_empty() {
            self.remove_unused_labels();
        }
        samples
    }

    fn remove_unused_labels(&mut self) {
        self.names.retain(|name, by_labels| {
            by_labels.retain(|labels, id| {
                let is_used = self.stored.contains_key(id);
                if !is_used {
                    self.bytes -= labels_bytes(labels);
                }
                is_used
            });
            if by_labels.is_empty() {
                self.bytes -= name_bytes(name);
            }
            !by_labels.is_empty()
        });

        if self.names.is_empty() {
            let families = self.families.drain();
            self.bytes -= families.map(|(name, metadata)| metadata_bytes(&name, &metadata.help)).sum::<usize>();
        }
    }
}

/// Compares two indexes of timestamps, which wrap around.
fn is_before(index: u32, other: u32) -> bool {
    index.wrapping_sub(other) > u32::MAX / 2
}

impl SeriesSamples {
    fn push(&mut self, timestamp: u32, value: f64) {
        // The capacity grows exactly, so that the accounted size is the allocated size.
        if self.timestamps.len() == self.timestamps.capacity() {
            let more = (self.timestamps.len() / 4).max(GROWTH_MIN);
            self.timestamps.reserve_exact(more);
            self.values.reserve_exact(more);
        }
        self.timestamps.push_back(timestamp);
        self.values.push_back(value);
    }

    /// Removes the leading samples whose timestamp index is before `first`, and returns their number.
    fn remove_before(&mut self, first: u32) -> u64 {
        let mut removed = 0;
        // A request with several timestamps may number them in a different order than a series has them.
        while self.timestamps.front().is_some_and(|front| is_before(*front, first)) {
            self.timestamps.pop_front();
            self.values.pop_front();
            removed += 1;
        }
        removed
    }

    fn bytes(&self) -> usize {
        self.timestamps.capacity() * size_of::<u32>() + self.values.capacity() * size_of::<f64>()
    }
}

fn name_bytes(name: &str) -> usize {
    name.len() + size_of::<Box<str>>() + size_of::<BTreeMap<Labels, SeriesId>>() + 2 * ALLOCATION_BYTES
}

fn labels_bytes(labels: &Labels) -> usize {
    let texts: usize = labels.iter().map(|(name, value)| name.len() + value.len() + 2 * ALLOCATION_BYTES).sum();
    let pairs = labels.len() * size_of::<(Box<str>, Box<str>)>();
    texts + pairs + size_of::<(Labels, SeriesId)>() + size_of::<(SeriesId, SeriesSamples)>() + 3 * ALLOCATION_BYTES
}

fn metadata_bytes(name: &str, help: &str) -> usize {
    name.len() + help.len() + size_of::<Box<str>>() + size_of::<FamilyMetadata>() + 2 * ALLOCATION_BYTES
}
