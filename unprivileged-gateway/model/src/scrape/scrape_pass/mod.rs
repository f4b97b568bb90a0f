//! One scrape in progress.
//!
//! [`ScrapePass::predict_next`] expects the order of the last body, [`ScrapePass::find`] looks up a series that has moved,
//! [`ScrapePass::add_series`] adds a new one. [`ScrapePass::finish`] writes staleness markers and stores the new order;
//! [`ScrapePass::give_up`] discards the pass.
//!
//! While the series come in the order of the last scrape, no hash table is needed: [`SeriesLookup`] is built at the first deviation and dropped after
//! the pass.

mod finish;
mod lines;
mod proto;

use super::frames::{COMPLETE_BYTES, SERIES, SERIES_WITH_PLACEHOLDERS};
use super::labels::{Resolved, TargetLabels, resolve};
use super::series_cache::{CacheCursor, CacheLength};
use super::{Format, ScrapeCounts, ScrapeError, ScrapeOptions, ScrapeTime, TargetCache};
use crate::labels::Labels;
use crate::series::{SERIES_BYTES_MAX, Type, put_exemplar, put_family, put_label, put_sample};
use crate::wire;
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Samples further ahead of the scrape are dropped, as Prometheus does. Unit: milliseconds.
pub const AHEAD_MAX_MS: i64 = 10 * 60 * 1000;
/// The series of a scrape may take this many times the size of its body in memory, or [`HELD_BYTES_MIN`]. A text page
/// cannot reach that without rules that add labels. Further series are left out.
const GROWTH_MAX: usize = 10;
const HELD_BYTES_MIN: usize = 80 << 20;
/// Maximum size of the labels that one scrape processes without holding them: those that placeholders stand for, and
/// those of series that are too large. It bounds the time and the disk space that a small page can cost.
const UNHELD_BYTES_MAX: u64 = 4 << 30;
/// A longer help text is cut. Families beyond the total are not described, so that every frame fits into the WAL.
const HELP_BYTES_MAX: usize = 256 << 10;
const DESCRIBED_BYTES_MAX: usize = 16 << 20;
/// What is reported of every scrape, in addition to the target's series.
pub const REPORT: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];
/// An exemplar's names and values together; longer ones are left out, as OpenMetrics has it. Unit: characters.
const EXEMPLAR_CHARS_MAX: usize = 128;

/// Flags of a cache entry. The series has a value in the WAL and needs a staleness marker when it is gone; and the same before this record.
const LIVE: u8 = 1;
const WAS_LIVE: u8 = 2;
/// A rule drops it.
const DROPPED: u8 = 4;
/// Another series of the same body has the same labels after relabelling, and comes first.
const DUPLICATE: u8 = 8;
/// Its samples are native histograms, with integer or float counts.
const NATIVE: u8 = 16;
const FRACTIONS: u8 = 32;
/// No record can carry it. It is [`DROPPED`] too.
const TOO_LARGE: u8 = 64;

/// The flags before the last record.
pub(super) fn before(mark: u8) -> u8 {
    (mark & !LIVE) | (mark & WAS_LIVE) >> 1
}

/// The flags once the last record is accepted.
pub(super) fn settled(mark: u8) -> u8 {
    (mark & !WAS_LIVE) | (mark & LIVE) << 1
}

/// Per-series state that only some targets need.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeriesTimestamps {
    /// Time of the last sample, Unix milliseconds.
    at_ms: i64,
    /// Of the last exemplar: its time, or a negative hash if it had none.
    exemplar: i64,
}

impl Default for SeriesTimestamps {
    fn default() -> SeriesTimestamps {
        SeriesTimestamps { at_ms: i64::MIN, exemplar: i64::MIN }
    }
}

/// Keys are hashes already.
#[derive(Default)]
struct PassthroughHasher(u64);

impl Hasher for PassthroughHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64(bytes);
    }
    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

type ByHash = BuildHasherDefault<PassthroughHasher>;

/// The index of the cache entries, for a body whose order has changed.
struct SeriesLookup {
    places: HashMap<u64, u32, ByHash>,
    /// Of each cache entry: it was in this body.
    seen: Vec<bool>,
    /// Cache entries in the order of this body.
    order: Vec<u32>,
    /// Hashes of the label sets that this record has.
    written: HashSet<u64, ByHash>,
    /// The flags before this pass.
    marks: Vec<u8>,
    /// The labels of the last cache entry.
    last: Vec<u8>,
}

/// A series in the record whose samples are still to be written; [`ScrapePass::close`] ends it.
struct Opened {
    message: usize,
    at_ms: i64,
}

pub(super) struct ScrapePass<'a> {
    memory: &'a mut TargetCache,
    how: &'a ScrapeOptions,
    target: &'a Labels,
    form: TargetLabels,
    stamp: ScrapeTime,
    out: &'a mut Vec<u8>,
    /// Where this record begins in `out`, and the length of the cache before it.
    begin: usize,
    /// The length of `out` beyond which series are left out.
    out_max: usize,
    /// The length of `out` beyond which series have placeholders.
    complete_max: usize,
    unheld_bytes: u64,
    described_bytes: usize,
    end: CacheLength,
    extra: Vec<SeriesTimestamps>,
    walk: CacheCursor,
    /// The cache entry that should come next.
    next: usize,
    lookup: Option<SeriesLookup>,
    /// Samples that rules and order let through.
    passed: u64,
    sums: ScrapeCounts,
    /// A sample of this scrape: its value is at [`SAMPLE_VALUE`].
    sample: Vec<u8>,
    /// Labels of an exemplar.
    scratch: Vec<u8>,
}

/// Where the value begins in an encoded sample.
const SAMPLE_VALUE: usize = 3;

impl<'a> ScrapePass<'a> {
    pub(super) fn new(
        memory: &'a mut TargetCache,
        how: &'a ScrapeOptions,
        target: &'a Labels,
        stamp: ScrapeTime,
        out: &'a mut Vec<u8>,
    ) -> ScrapePass<'a> {
        let mut sample = Vec::with_capacity(24);
        put_sample(&mut sample, stamp.at_ms, 0.0);
        ScrapePass {
            how,
            target,
            form: TargetLabels::new(target),
            stamp,
            begin: out.len(),
            out_max: usize::MAX,
            complete_max: out.len() + COMPLETE_BYTES,
            unheld_bytes: 0,
            described_bytes: 0,
            out,
            end: memory.cache.end(),
            extra: memory.extra.clone(),
            walk: CacheCursor::default(),
            next: 0,
            lookup: None,
            passed: 0,
            sums: ScrapeCounts::default(),
            sample,
            scratch: Vec::new(),
            memory,
        }
    }

    pub(super) fn body(&mut self, body: &[u8], format: Format) -> Result<(), ScrapeError> {
        self.out_max = self.begin + HELD_BYTES_MIN.max(body.len().saturating_mul(GROWTH_MAX));
        let limit = self.how.limits.body;
        if limit > 0 && body.len() as u64 > limit {
            let text = format!("the body has {} bytes, the limit is {limit}", body.len());
            return Err(ScrapeError { reason: "body_limit", text });
        }
        match format {
            Format::Text => self.text(body, false),
            Format::OpenMetrics => self.text(body, true),
            Format::Protobuf => self.protobuf(body),
        }
    }

    /// Length and key of the series that should come next, if it was text.
    #[inline]
    fn predict_next(&self) -> Option<(usize, u64)> {
        let length = *self.memory.cache.lengths.get(self.next)?;
        let seen = self.lookup.as_ref().is_some_and(|lookup| lookup.seen[self.next]);
        (length > 0 && !seen).then(|| (usize::from(length), self.memory.cache.keys[self.next]))
    }

    /// The cache entry of a series, if there is one.
    fn find(&mut self, key: u64) -> Option<usize> {
        if self.memory.cache.keys.get(self.next) == Some(&key)
            && self.lookup.as_ref().is_none_or(|lookup| !lookup.seen[self.next])
        {
            return Some(self.next);
        }
        self.build_lookup().places.get(&key).map(|place| *place as usize)
    }

    /// The lookup table; built on first use.
    fn build_lookup(&mut self) -> &mut SeriesLookup {
        self.lookup.get_or_insert_with(|| {
            let (cache, next) = (&self.memory.cache, self.next);
            let mut walk = CacheCursor::default();
            let mut written: HashSet<u64, ByHash> =
                REPORT.iter().map(|name| xxh3_64(&self.form.named(name, self.target))).collect();
            for slot in (0..next).filter(|slot| cache.marks[*slot] & (DROPPED | DUPLICATE) == 0) {
                cache.read(&mut walk, slot);
                written.insert(xxh3_64(&walk.labels));
            }
            if let Some(last) = cache.len().checked_sub(1) {
                cache.read(&mut walk, last);
            }
            SeriesLookup {
                places: cache.keys.iter().zip(0..).map(|(key, slot)| (*key, slot)).collect(),
                seen: (0..cache.len()).map(|slot| slot < next).collect(),
                order: (0..next as u32).collect(),
                written,
                marks: cache.marks.clone(),
                last: walk.labels,
            }
        })
    }

    /// A cache entry for a series that was never seen. `length`: of its text; 0: it has none. None: there is no
    /// memory for it, which is counted. Errors: the whole scrape fails.
    fn add_series<'b>(
        &mut self,
        key: u64,
        length: usize,
        scraped: impl Iterator<Item = (Cow<'b, str>, Cow<'b, str>)>,
    ) -> Result<Option<usize>, ScrapeError> {
        if self.is_full() || self.memory.cache.bytes_since(self.end) > self.out_max {
            self.sums.scraped += 1;
            self.sums.kept += 1;
            self.sums.too_many += 1;
            self.passed += 1;
            return Ok(None);
        }
        // Prometheus counts the sample at which a scrape fails.
        let (mark, labels) = match resolve(self.how, self.target, scraped).inspect_err(|_| self.sums.scraped += 1)? {
            Resolved::Labels(labels) => (0, Some(labels)),
            Resolved::Dropped => (DROPPED, None),
            Resolved::TooLarge(name) => {
                self.memory.too_large = name;
                self.unheld_bytes += SERIES_BYTES_MAX as u64;
                (DROPPED | TOO_LARGE, None)
            }
        };
        self.build_lookup();
        let slot = self.memory.cache.len();
        let Some(lookup) = &mut self.lookup else { return Ok(Some(slot)) };
        // A dropped one repeats the previous entry's labels, which costs two bytes.
        let labels = labels.unwrap_or_else(|| lookup.last.clone());
        let length = u16::try_from(length).unwrap_or_default();
        self.memory.cache.push(key, length, mark, &labels, &mut lookup.last);
        if !self.memory.extra.is_empty() {
            self.memory.extra.push(SeriesTimestamps::default());
        }
        lookup.places.insert(key, slot as u32);
        lookup.seen.push(false);
        Ok(Some(slot))
    }

    fn is_full(&self) -> bool {
        self.out.len() > self.out_max || self.unheld_bytes > UNHELD_BYTES_MAX
    }

    /// Writes the description of a family.
    fn describe(&mut self, family: &str, kind: Type, help: &str, unit: &str) {
        let (start, help) = (self.out.len(), &help[..help.floor_char_boundary(HELP_BYTES_MAX)]);
        if self.described_bytes + family.len() + help.len() + unit.len() <= DESCRIBED_BYTES_MAX {
            put_family(self.out, &self.how.names.metric(family), kind, help, unit);
            self.described_bytes += self.out.len() - start;
        }
    }

    /// Writes the labels of a series that has a sample at `at_ms`, or now. None: the sample is left out, and counted if that is an error.
    #[inline]
    fn open(&mut self, slot: usize, at_ms: Option<i64>) -> Option<Opened> {
        let at_ms = at_ms.filter(|_| self.how.honor_timestamps);
        self.sums.scraped += 1;
        self.next = slot + 1;
        self.memory.cache.read(&mut self.walk, slot);
        let again = self.lookup.is_some() && self.mark_seen(slot);
        let mark = self.memory.cache.marks[slot];
        if mark & DROPPED != 0 {
            let too_large = u32::from(mark & TOO_LARGE != 0);
            self.sums.kept += too_large;
            self.sums.too_large += too_large;
            return None;
        }
        self.sums.kept += 1;
        if mark & DUPLICATE != 0 || (again && at_ms.is_none()) {
            self.sums.duplicates += 1;
            return None;
        }
        let when = at_ms.unwrap_or(self.stamp.at_ms);
        if (at_ms.is_some() || !self.memory.extra.is_empty()) && !self.in_time(slot, when) {
            return None;
        }
        let live = at_ms.is_none() || self.how.track_timestamps_staleness;
        self.memory.cache.marks[slot] = if live { mark | LIVE } else { mark & !LIVE };
        self.passed += 1;
        self.sums.added += u32::from(slot >= self.end.slots && !again);
        let limit = self.how.limits.samples;
        if limit > 0 && self.passed > limit {
            return None;
        }
        if self.out.len() > self.complete_max && self.is_full() {
            self.sums.too_many += 1;
            return None;
        }
        Some(Opened { message: self.begin_series(), at_ms: when })
    }

    /// Writes the labels of the cache entry that was read last. Returns where the series begins, for [`wire::close`].
    #[inline]
    fn begin_series(&mut self) -> usize {
        self.sums.items += 1;
        if self.out.len() > self.complete_max {
            return self.begin_series_with_placeholders();
        }
        let message = wire::open(self.out, SERIES);
        self.form.write(self.out, &self.walk.labels);
        message
    }

    #[cold]
    fn begin_series_with_placeholders(&mut self) -> usize {
        self.unheld_bytes += self.form.bytes() as u64;
        let message = wire::open(self.out, SERIES_WITH_PLACEHOLDERS);
        self.out.extend_from_slice(&self.walk.labels);
        message
    }

    fn close(&mut self, opened: Opened) {
        wire::close(self.out, opened.message);
    }

    /// Marks a cache entry as seen, once the order has deviated. True: it was seen already.
    fn mark_seen(&mut self, slot: usize) -> bool {
        let Some(lookup) = &mut self.lookup else { return false };
        if std::mem::replace(&mut lookup.seen[slot], true) {
            return true;
        }
        lookup.order.push(slot as u32);
        let mark = &mut self.memory.cache.marks[slot];
        if *mark & DROPPED == 0 {
            let first = lookup.written.insert(xxh3_64(&self.walk.labels));
            *mark = if first { *mark & !DUPLICATE } else { *mark | DUPLICATE };
        }
        false
    }

    /// Whether this is newer than the series' last sample, and not too far ahead.
    fn in_time(&mut self, slot: usize, when: i64) -> bool {
        if when > self.stamp.at_ms.saturating_add(AHEAD_MAX_MS) {
            self.sums.too_far_ahead += 1;
            return false;
        }
        let before = &mut self.extra(slot).at_ms;
        if when > *before {
            *before = when;
            return true;
        }
        // The same time again is the same sample: the target updates less often than it is scraped.
        self.sums.out_of_order += u32::from(when < *before);
        false
    }

    fn extra(&mut self, slot: usize) -> &mut SeriesTimestamps {
        if self.memory.extra.is_empty() {
            self.memory.extra.resize(self.memory.cache.len(), SeriesTimestamps::default());
        }
        &mut self.memory.extra[slot]
    }

    #[inline]
    fn value(&mut self, at_ms: i64, value: f64) {
        if at_ms != self.stamp.at_ms {
            return put_sample(self.out, at_ms, value);
        }
        self.sample[SAMPLE_VALUE..SAMPLE_VALUE + size_of::<f64>()].copy_from_slice(&value.to_le_bytes());
        self.out.extend_from_slice(&self.sample);
    }

    /// Adds an exemplar to the open series, unless the last scrape had it. `at_ms`: its own time; `when`: its sample's.
    fn exemplar<'b>(
        &mut self,
        slot: usize,
        labels: impl Iterator<Item = (Cow<'b, str>, Cow<'b, str>)>,
        value: f64,
        at_ms: Option<i64>,
        when: i64,
    ) {
        self.scratch.clear();
        let mut chars = 0;
        for (name, text) in labels {
            let name = self.how.names.label(&name);
            chars += name.chars().count() + text.chars().count();
            put_label(&mut self.scratch, &name, &text);
        }
        if chars > EXEMPLAR_CHARS_MAX {
            return;
        }
        let hash = xxh3_64_with_seed(&self.scratch, value.to_bits());
        let id = at_ms.unwrap_or(-1 - (hash >> 1) as i64);
        let before = &mut self.extra(slot).exemplar;
        if id == *before || (at_ms.is_some() && id < *before) {
            return;
        }
        *before = id;
        self.sums.exemplars += 1;
        put_exemplar(self.out, &self.scratch, at_ms.unwrap_or(when), value);
    }
}
