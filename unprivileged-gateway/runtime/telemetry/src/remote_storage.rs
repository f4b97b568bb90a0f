//! Remote-write counters by data type.
//!
//! The ledger counts WAL records regardless of their contents, but remote-write dashboards query samples, histograms
//! and exemplars separately. These counters are updated by the same responses as the ledger. For scraped series, the
//! samples and histograms counted here add up to the ledger's `sent`.

use crate::buckets;
use crate::histogram::Histogram;
use metrics::remote_write::ItemCounts;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// One counter each for samples, exemplars, histograms and metadata.
#[derive(Default)]
pub(super) struct CountsByType(pub(super) [AtomicU64; 4]);

impl CountsByType {
    fn add(&self, counts: ItemCounts) {
        let counts = [counts.samples, counts.exemplars, counts.histograms, counts.families];
        for (counter, count) in self.0.iter().zip(counts) {
            counter.fetch_add(count.into(), Relaxed);
        }
    }
}

/// The remote-write counters of one destination. They stay at zero for other protocols.
pub struct RemoteStorage {
    pub(super) entered: CountsByType,
    pub(super) sent: CountsByType,
    pub(super) failed: CountsByType,
    pub(super) retried: CountsByType,
    pub(super) dropped: Mutex<BTreeMap<&'static str, u64>>,
    pub(super) bytes: AtomicU64,
    pub(super) metadata_bytes: AtomicU64,
    /// The time of the newest delivered record, in Unix milliseconds.
    pub(super) newest: AtomicU64,
    pub(super) shards: AtomicU64,
    /// The desired concurrency, stored as the bits of an `f64`.
    pub(super) wanted: AtomicU64,
    pub(super) shards_max: AtomicU64,
    pub(super) samples_max: AtomicU64,
    pub(super) restarted: AtomicU64,
    pub(super) active: AtomicU64,
    pub(super) records: AtomicU64,
    /// Request durations in seconds.
    pub(super) batches: Histogram,
}

impl Default for RemoteStorage {
    fn default() -> RemoteStorage {
        RemoteStorage {
            entered: CountsByType::default(),
            sent: CountsByType::default(),
            failed: CountsByType::default(),
            retried: CountsByType::default(),
            dropped: Mutex::default(),
            bytes: AtomicU64::default(),
            metadata_bytes: AtomicU64::default(),
            newest: AtomicU64::default(),
            shards: AtomicU64::default(),
            wanted: AtomicU64::default(),
            shards_max: AtomicU64::default(),
            samples_max: AtomicU64::default(),
            restarted: AtomicU64::default(),
            active: AtomicU64::default(),
            records: AtomicU64::default(),
            batches: Histogram::new(buckets::BATCH_S),
        }
    }
}

impl RemoteStorage {
    /// Records the configured limits at startup.
    pub fn limits(&self, samples: u32, requests: u32) {
        self.samples_max.store(samples.into(), Relaxed);
        self.shards_max.store(requests.into(), Relaxed);
    }

    /// Counts a record that was read from the WAL.
    pub fn read(&self) {
        self.records.fetch_add(1, Relaxed);
    }

    /// Counts items that were read from the WAL to be sent.
    pub fn entered(&self, counts: ItemCounts) {
        self.entered.add(counts);
    }

    /// Counts items that the receiver accepted. `bytes` is the size of the body, and `newest` is the time of its newest
    /// record in Unix nanoseconds.
    pub fn sent(&self, counts: ItemCounts, bytes: u64, newest: u64) {
        self.sent.add(counts);
        self.bytes.fetch_add(bytes, Relaxed);
        // A stored time in the future means that the clock was set back. Keeping it would hide any lag.
        if self.newest.fetch_max(newest / 1_000_000, Relaxed) > crate::unix_ms() + 1000 {
            self.newest.store(newest / 1_000_000, Relaxed);
        }
    }

    /// Counts metric metadata that the receiver accepted. `bytes` is the size of the body.
    pub fn described(&self, counts: ItemCounts, bytes: u64) {
        self.sent.add(counts);
        self.metadata_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts items that the receiver rejected permanently.
    pub fn failed(&self, counts: ItemCounts) {
        self.failed.add(counts);
    }

    pub fn retried(&self, counts: ItemCounts) {
        self.retried.add(counts);
    }

    /// Counts items that a rule of `metrics::remote_write` dropped.
    pub fn dropped(&self, rule: &'static str, count: u32) {
        *self.dropped.lock().entry(rule).or_default() += u64::from(count);
    }

    /// Counts cumulative sums of OTLP deltas that were reset.
    pub fn restarted(&self, counters: u32) {
        self.restarted.fetch_add(counters.into(), Relaxed);
    }

    /// Records that the number of active series of one tenant changed from `before` to `after`.
    pub fn active(&self, before: u64, after: u64) {
        self.active.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    /// Sets the current concurrency and its value before rounding.
    pub fn parallel(&self, now: usize, wanted: f64) {
        self.shards.store(now as u64, Relaxed);
        self.wanted.store(wanted.to_bits(), Relaxed);
    }
}
