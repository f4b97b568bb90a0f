//! Processes the body of one scrape.
//!
//! [`ScrapePass::predict_next`] assumes the order of the last body, [`ScrapePass::find`] looks up a series that has
//! moved, and [`ScrapePass::add_series`] adds a new one. [`ScrapePass::finish`] writes staleness markers and stores the
//! new order, and [`ScrapePass::abort`] discards the pass.
//!
//! No hash table is needed while the series are in the order of the last scrape. [`SeriesLookup`] is built at the first
//! deviation and dropped after the pass.

mod finish;
mod lines;
mod proto;

use super::frames::COMPLETE_BYTES;
use super::labels::{Resolved, TargetLabels, resolve};
use super::series_cache::{CacheCursor, CacheLength};
use super::{FailureReason, Format, NEW_SERIES, ScrapeCounts, ScrapeError, ScrapeOptions, ScrapeTime, TargetCache};
use crate::series::{SERIES_BYTES_MAX, Type, put_exemplar, put_family, put_label, put_sample};
use model::labels::Labels;
use model::passthrough_hasher::PassthroughHasher;
use model::proto::remote_write::write_request;
use model::wire;
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::hash::BuildHasherDefault;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// As in Prometheus, samples that are further ahead of the scrape time are dropped.
pub const AHEAD_MAX_MS: i64 = 10 * 60 * 1000;
/// The series of a scrape may use this multiple of the body size in memory, and at least [`HELD_BYTES_MIN`]. Further
/// series are skipped. A text body can only reach the limit if rules add labels.
const GROWTH_MAX: usize = 10;
const HELD_BYTES_MIN: usize = 80 << 20;
/// The maximum size of the labels that one scrape processes without holding them, which are those behind placeholders
/// and those of oversized series. It bounds the time and disk space that a small response can cost.
const UNHELD_BYTES_MAX: u64 = 4 << 30;
/// Longer help texts are truncated, and metadata beyond the total is omitted, so that every frame fits into the WAL.
const HELP_BYTES_MAX: usize = 256 << 10;
const DESCRIBED_BYTES_MAX: usize = 16 << 20;
/// The report series, which every scrape writes in addition to the target's series.
pub const REPORT: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];
/// The maximum total length of an exemplar's label names and values, as in OpenMetrics. Longer exemplars are skipped.
const EXEMPLAR_CHARS_MAX: usize = 128;

/// The flags of a cache entry. A live series has a value in the WAL, and needs a staleness marker when it disappears.
/// `WAS_LIVE` is the state before the current record.
const LIVE: u8 = 1;
const WAS_LIVE: u8 = 2;
/// A relabelling rule drops the series.
const DROPPED: u8 = 4;
/// An earlier series of the same body has the same labels after relabelling.
const DUPLICATE: u8 = 8;
/// The series holds native histograms. `FLOAT_COUNTS` is set if their counts are floats.
const NATIVE: u8 = 16;
const FLOAT_COUNTS: u8 = 32;
/// The series exceeds the limits of a WAL record. [`DROPPED`] is set too.
const TOO_LARGE: u8 = 64;

/// Returns the flags as they were before the last record.
pub(super) fn rolled_back(flags: u8) -> u8 {
    (flags & !LIVE) | (flags & WAS_LIVE) >> 1
}

/// Returns the flags after the last record was accepted.
pub(super) fn committed(flags: u8) -> u8 {
    (flags & !WAS_LIVE) | (flags & LIVE) << 1
}

/// Per-series state that only some targets need.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeriesTimestamps {
    /// The time of the last sample in Unix milliseconds.
    at_ms: i64,
    /// The time of the last exemplar, or a negative hash if it had no timestamp.
    exemplar: i64,
}

impl Default for SeriesTimestamps {
    fn default() -> SeriesTimestamps {
        SeriesTimestamps { at_ms: i64::MIN, exemplar: i64::MIN }
    }
}

type ByHash = BuildHasherDefault<PassthroughHasher>;

/// The index of the cache entries, for a body whose order has changed.
struct SeriesLookup {
    slots: HashMap<u64, u32, ByHash>,
    /// Whether each cache entry occurred in this body.
    seen: Vec<bool>,
    /// The cache entries in the order of this body.
    order: Vec<u32>,
    /// The hashes of the label sets in this record.
    written: HashSet<u64, ByHash>,
    /// The flags before this pass.
    flags: Vec<u8>,
    /// The labels of the last cache entry.
    last: Vec<u8>,
}

/// A series whose samples are still to be written. [`ScrapePass::close`] ends it.
struct OpenSeries {
    message: usize,
    at_ms: i64,
}

pub(super) struct ScrapePass<'a> {
    state: &'a mut TargetCache,
    options: &'a ScrapeOptions,
    target: &'a Labels,
    target_labels: TargetLabels,
    time: ScrapeTime,
    out: &'a mut Vec<u8>,
    /// The offset of this record in `out`.
    begin: usize,
    /// The length of `out` beyond which series are skipped.
    out_max: usize,
    /// The length of `out` beyond which series have placeholders.
    complete_max: usize,
    unheld_bytes: u64,
    described_bytes: usize,
    end: CacheLength,
    timestamps: Vec<SeriesTimestamps>,
    cursor: CacheCursor,
    /// The cache entry that is expected next.
    next: usize,
    lookup: Option<SeriesLookup>,
    /// The number of samples that passed relabelling and the timestamp checks.
    accepted: u64,
    counts: ScrapeCounts,
    /// An encoded sample with the scrape's time, whose value at [`SAMPLE_VALUE`] is patched for each series.
    sample: Vec<u8>,
    /// A buffer for the labels of an exemplar.
    scratch: Vec<u8>,
}

/// The offset of the value in an encoded sample.
const SAMPLE_VALUE: usize = 3;

impl<'a> ScrapePass<'a> {
    pub(super) fn new(
        state: &'a mut TargetCache,
        options: &'a ScrapeOptions,
        target: &'a Labels,
        time: ScrapeTime,
        out: &'a mut Vec<u8>,
    ) -> ScrapePass<'a> {
        let mut sample = Vec::with_capacity(24);
        put_sample(&mut sample, time.at_ms, 0.0);
        ScrapePass {
            options,
            target,
            target_labels: TargetLabels::new(target),
            time,
            begin: out.len(),
            out_max: usize::MAX,
            complete_max: out.len() + COMPLETE_BYTES,
            unheld_bytes: 0,
            described_bytes: 0,
            out,
            end: state.cache.end(),
            timestamps: state.timestamps.clone(),
            cursor: CacheCursor::default(),
            next: 0,
            lookup: None,
            accepted: 0,
            counts: ScrapeCounts::default(),
            sample,
            scratch: Vec::new(),
            state,
        }
    }

    pub(super) fn body(&mut self, body: &[u8], format: Format) -> Result<(), ScrapeError> {
        self.out_max = self.begin + HELD_BYTES_MIN.max(body.len().saturating_mul(GROWTH_MAX));
        let limit = self.options.limits.body;
        if limit > 0 && body.len() as u64 > limit {
            let text = format!("the body has {} bytes, the limit is {limit}", body.len());
            return Err(ScrapeError { reason: FailureReason::BodyLimit, text });
        }
        match format {
            Format::Text => self.text(body, false),
            Format::OpenMetrics => self.text(body, true),
            Format::Protobuf => self.protobuf(body),
        }
    }

    /// Returns the length and key of the series that is expected next, if it came from a text body.
    #[inline]
    fn predict_next(&self) -> Option<(usize, u64)> {
        let length = *self.state.cache.lengths.get(self.next)?;
        let seen = self.lookup.as_ref().is_some_and(|lookup| lookup.seen[self.next]);
        (length > 0 && !seen).then(|| (usize::from(length), self.state.cache.keys[self.next]))
    }

    /// Returns the cache entry of a series, if there is one.
    fn find(&mut self, key: u64) -> Option<usize> {
        if self.state.cache.keys.get(self.next) == Some(&key)
            && self.lookup.as_ref().is_none_or(|lookup| !lookup.seen[self.next])
        {
            return Some(self.next);
        }
        self.build_lookup().slots.get(&key).map(|slot| *slot as usize)
    }

    /// Returns the lookup table, and builds it on first use.
    fn build_lookup(&mut self) -> &mut SeriesLookup {
        self.lookup.get_or_insert_with(|| {
            let cache = &self.state.cache;
            let next = self.next;
            let mut cursor = CacheCursor::default();
            let mut written: HashSet<u64, ByHash> =
                REPORT.iter().map(|name| xxh3_64(&self.target_labels.named(name, self.target))).collect();
            for slot in (0..next).filter(|slot| cache.flags[*slot] & (DROPPED | DUPLICATE) == 0) {
                cache.read(&mut cursor, slot);
                written.insert(xxh3_64(&cursor.labels));
            }
            if let Some(last) = cache.len().checked_sub(1) {
                cache.read(&mut cursor, last);
            }
            SeriesLookup {
                slots: cache.keys.iter().zip(0..).map(|(key, slot)| (*key, slot)).collect(),
                seen: (0..cache.len()).map(|slot| slot < next).collect(),
                order: (0..next as u32).collect(),
                written,
                flags: cache.flags.clone(),
                last: cursor.labels,
            }
        })
    }

    /// Adds a cache entry for a new series. `length` is the length of its text, or 0 for protobuf. If the memory limit
    /// is reached, it counts the sample and returns `None`. An error fails the whole scrape.
    fn add_series<'b>(
        &mut self,
        key: u64,
        length: usize,
        scraped: impl Iterator<Item = (Cow<'b, str>, Cow<'b, str>)>,
    ) -> Result<Option<usize>, ScrapeError> {
        if self.is_full() || self.state.cache.bytes_since(self.end) > self.out_max {
            self.counts.scraped += 1;
            self.counts.kept += 1;
            self.counts.too_many += 1;
            self.accepted += 1;
            return Ok(None);
        }
        // Prometheus counts the sample at which a scrape fails.
        let (flags, labels) =
            match resolve(self.options, self.target, scraped).inspect_err(|_| self.counts.scraped += 1)? {
                Resolved::Labels(labels) => (0, Some(labels)),
                Resolved::Dropped => (DROPPED, None),
                Resolved::TooLarge(name) => {
                    self.state.too_large = name;
                    self.unheld_bytes += SERIES_BYTES_MAX as u64;
                    (DROPPED | TOO_LARGE, None)
                }
            };
        self.build_lookup();
        let slot = self.state.cache.len();
        let Some(lookup) = &mut self.lookup else { return Ok(Some(slot)) };
        // A dropped series repeats the previous entry's labels, which costs only two bytes.
        let labels = labels.unwrap_or_else(|| lookup.last.clone());
        let length = u16::try_from(length).unwrap_or_default();
        self.state.cache.push(key, length, flags, &labels, &mut lookup.last);
        if !self.state.timestamps.is_empty() {
            self.state.timestamps.push(SeriesTimestamps::default());
        }
        lookup.slots.insert(key, slot as u32);
        lookup.seen.push(false);
        Ok(Some(slot))
    }

    fn is_full(&self) -> bool {
        self.out.len() > self.out_max || self.unheld_bytes > UNHELD_BYTES_MAX
    }

    /// Writes the metadata of a family.
    fn describe(&mut self, family: &str, kind: Type, help: &str, unit: &str) {
        let start = self.out.len();
        let help = &help[..help.floor_char_boundary(HELP_BYTES_MAX)];
        if self.described_bytes + family.len() + help.len() + unit.len() <= DESCRIBED_BYTES_MAX {
            put_family(self.out, &self.options.names.metric(family), kind, help, unit);
            self.described_bytes += self.out.len() - start;
        }
    }

    /// Writes the labels of a series with a sample at `at_ms` or the scrape time. Returns `None` if it is skipped.
    #[inline]
    fn open(&mut self, slot: usize, at_ms: Option<i64>) -> Option<OpenSeries> {
        let at_ms = at_ms.filter(|_| self.options.honor_timestamps);
        self.counts.scraped += 1;
        self.next = slot + 1;
        self.state.cache.read(&mut self.cursor, slot);
        let is_repeat = self.lookup.is_some() && self.mark_seen(slot);
        let flags = self.state.cache.flags[slot];
        if flags & DROPPED != 0 {
            let too_large = u32::from(flags & TOO_LARGE != 0);
            self.counts.kept += too_large;
            self.counts.too_large += too_large;
            return None;
        }
        self.counts.kept += 1;
        if flags & DUPLICATE != 0 || (is_repeat && at_ms.is_none()) {
            self.counts.duplicates += 1;
            return None;
        }
        let sample_ms = at_ms.unwrap_or(self.time.at_ms);
        if (at_ms.is_some() || !self.state.timestamps.is_empty()) && !self.check_time(slot, sample_ms) {
            return None;
        }
        let live = at_ms.is_none() || self.options.track_timestamps_staleness;
        self.state.cache.flags[slot] = if live { flags | LIVE } else { flags & !LIVE };
        self.accepted += 1;
        self.counts.added += u32::from(slot >= self.end.slots && !is_repeat);
        let limit = self.options.limits.samples;
        if limit > 0 && self.accepted > limit {
            return None;
        }
        if self.out.len() > self.complete_max && self.is_full() {
            self.counts.too_many += 1;
            return None;
        }

        let message = self.begin_series();
        if slot >= self.end.slots && self.options.marks_new_series && self.state.is_complete {
            wire::put_bytes(self.out, NEW_SERIES, &[1]);
        }
        Some(OpenSeries { message, at_ms: sample_ms })
    }

    /// Writes the labels of the cache entry that was read last. Returns where the series begins, for [`wire::close`].
    #[inline]
    fn begin_series(&mut self) -> usize {
        self.counts.items += 1;
        if self.out.len() > self.complete_max {
            return self.begin_series_with_placeholders();
        }
        let message = wire::open(self.out, write_request::TIMESERIES);
        self.target_labels.write(self.out, &self.cursor.labels);
        message
    }

    #[cold]
    fn begin_series_with_placeholders(&mut self) -> usize {
        self.unheld_bytes += self.target_labels.bytes() as u64;
        let message = wire::open(self.out, write_request::TIMESERIES_WITH_PLACEHOLDERS);
        self.out.extend_from_slice(&self.cursor.labels);
        message
    }

    fn close(&mut self, opened: OpenSeries) {
        wire::close(self.out, opened.message);
    }

    /// Marks a cache entry as seen, once the order has deviated. Returns whether it was already seen.
    fn mark_seen(&mut self, slot: usize) -> bool {
        let Some(lookup) = &mut self.lookup else { return false };
        if std::mem::replace(&mut lookup.seen[slot], true) {
            return true;
        }
        lookup.order.push(slot as u32);
        let flags = &mut self.state.cache.flags[slot];
        if *flags & DROPPED == 0 {
            let first = lookup.written.insert(xxh3_64(&self.cursor.labels));
            *flags = if first { *flags & !DUPLICATE } else { *flags | DUPLICATE };
        }
        false
    }

    /// Whether the sample is newer than the last one of its series, and not too far in the future.
    fn check_time(&mut self, slot: usize, sample_ms: i64) -> bool {
        if sample_ms > self.time.at_ms.saturating_add(AHEAD_MAX_MS) && !self.options.is_clock_doubted {
            self.counts.too_far_ahead += 1;
            return false;
        }
        let before = &mut self.timestamps(slot).at_ms;
        if sample_ms > *before {
            *before = sample_ms;
            return true;
        }
        // An equal timestamp is not an error. It means that the target updates less often than it is scraped.
        self.counts.out_of_order += u32::from(sample_ms < *before);
        false
    }

    fn timestamps(&mut self, slot: usize) -> &mut SeriesTimestamps {
        if self.state.timestamps.is_empty() {
            self.state.timestamps.resize(self.state.cache.len(), SeriesTimestamps::default());
        }
        &mut self.state.timestamps[slot]
    }

    #[inline]
    fn value(&mut self, at_ms: i64, value: f64) {
        if at_ms != self.time.at_ms {
            return put_sample(self.out, at_ms, value);
        }
        self.sample[SAMPLE_VALUE..SAMPLE_VALUE + size_of::<f64>()].copy_from_slice(&value.to_le_bytes());
        self.out.extend_from_slice(&self.sample);
    }

    /// Adds an exemplar to the open series, unless the last scrape had it. `at_ms` is the exemplar's own timestamp.
    fn exemplar<'b>(
        &mut self,
        slot: usize,
        labels: impl Iterator<Item = (Cow<'b, str>, Cow<'b, str>)>,
        value: f64,
        at_ms: Option<i64>,
        sample_ms: i64,
    ) {
        self.scratch.clear();
        let mut chars = 0;
        for (name, text) in labels {
            let name = self.options.names.label(&name);
            chars += name.chars().count() + text.chars().count();
            put_label(&mut self.scratch, &name, &text);
        }
        if chars > EXEMPLAR_CHARS_MAX {
            return;
        }
        let hash = xxh3_64_with_seed(&self.scratch, value.to_bits());
        let id = at_ms.unwrap_or(-1 - (hash >> 1) as i64);
        let before = &mut self.timestamps(slot).exemplar;
        if id == *before || (at_ms.is_some() && id < *before) {
            return;
        }
        *before = id;
        self.counts.exemplars += 1;
        put_exemplar(self.out, &self.scratch, at_ms.unwrap_or(sample_ms), value);
    }
}
