//! Shares `storage.max` between the WALs.
//!
//! Usage is the size of the segments on disk. Each active WAL is guaranteed an eighth of the cap, and the quarantine a
//! fiftieth. The thresholds of 70, 85, 95 and 100 % apply to a WAL's guarantee plus the free space in the shared part.
//! Shards count as one WAL. Limitations: uncommitted bytes of other WALs and shards are not counted, so the cap may be
//! exceeded by one group of each. A WAL that is activated later gets its share immediately, although the others may
//! still occupy it.

use crate::shard::split_shard_name;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// An active WAL is guaranteed the cap divided by this number.
pub(crate) const GUARANTEE_DIVISOR: u64 = 8;
/// The quarantine is guaranteed the cap divided by this number.
pub(crate) const QUARANTINE_DIVISOR: u64 = 50;
pub const QUARANTINE: &str = "quarantine";
/// The maximum reserve for cursors and deletions, for all WALs together. It is also limited to a sixteenth of the cap.
pub(crate) const RESERVE_BYTES_MAX: u64 = 64 << 20;
/// A WAL keeps delivered records only below this fraction of its capacity, so that they cause no warning or refusal.
const RETAINED_BELOW: f64 = 0.60;
/// From this fraction on, a WAL needs the shared space in which others keep delivered records. Its own delivered
/// records never take it that far, so those of a busy signal do not displace those of a quiet one.
const CROWDED_FROM: f64 = 0.65;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// The highest usage threshold that a WAL has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Usage is below 70 %.
    Ok,
    /// Usage is at least 70 %.
    Warn70,
    /// Usage is at least 85 %.
    High85,
    /// Usage is at least 95 %.
    Critical95,
    /// The WAL has used all of its capacity.
    Full,
}

/// How much of its available space a WAL uses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pressure {
    /// The used fraction of the WAL's current capacity. It exceeds 1 if frames were appended beyond the cap.
    pub fraction: f64,
    pub level: Level,
}

#[derive(Debug)]
struct LogShare {
    name: String,
    guarantee: u64,
    /// The sum of `used_by_shard`, which appends read without a lock.
    used: AtomicU64,
    used_by_shard: Mutex<BTreeMap<usize, u64>>,
    /// The number of shards. It is 0 until the WAL is activated and gets a share.
    shards: AtomicU64,
}

impl LogShare {
    fn new(name: &str, max: u64, shards: u64) -> LogShare {
        let divisor = if name == QUARANTINE { QUARANTINE_DIVISOR } else { GUARANTEE_DIVISOR };
        LogShare {
            name: name.to_string(),
            guarantee: max / divisor,
            used: AtomicU64::new(0),
            used_by_shard: Mutex::default(),
            shards: AtomicU64::new(shards),
        }
    }
}

/// The size limit that all WALs of a storage directory share.
#[derive(Debug)]
pub struct Space {
    max: u64,
    shares: Vec<LogShare>,
    retain_limit: AtomicU64,
    /// The size of all WALs at which the file system is full.
    disk_limit: AtomicU64,
}

impl Space {
    /// Shares `max` bytes between `logs`, which are the active WALs and the quarantine.
    pub fn new(max: u64, logs: &[&str]) -> Arc<Space> {
        Space::with_later(max, logs, &[])
    }

    /// Like [`Space::new`], but the WALs in `later` may be activated by a reload; see [`Space::activate`].
    pub fn with_later(max: u64, logs: &[&str], later: &[&str]) -> Arc<Space> {
        let first_shards = logs.iter().filter(|name| split_shard_name(name).1 == 0);
        let active = first_shards.map(|name| LogShare::new(name, max, 1));
        let shares = active.chain(later.iter().map(|name| LogShare::new(name, max, 0))).collect();
        Arc::new(Space { max, shares, retain_limit: AtomicU64::new(u64::MAX), disk_limit: AtomicU64::new(u64::MAX) })
    }

    /// Gives a WAL its share if it was listed in `later`, and sets its number of shards. Call it before opening the
    /// WAL.
    pub fn activate(&self, log: &str, shards: usize) {
        if let Some(share) = self.shares.iter().find(|share| share.name == log) {
            share.shards.store(shards as u64, Relaxed);
        }
    }

    /// The cap in bytes.
    pub fn max(&self) -> u64 {
        self.max
    }

    /// The segment size for this cap. It shrinks with the number of shards, since each keeps two delivered segments.
    pub fn segment_bytes(&self, log: &str) -> u64 {
        // Only simulations have a cap that is too small for sixteen of the smallest segments.
        let smallest = SEGMENT_BYTES_MIN.min(self.max / 16);
        (self.max / 64 / self.shards(log)).clamp(smallest, SEGMENT_BYTES_MAX)
    }

    /// The size of the reserve that each shard of a WAL allocates for cursors and deletions.
    pub fn reserve_bytes(&self, log: &str) -> u64 {
        reserve_of(self.max) / self.active_shares().count().max(1) as u64 / self.shards(log)
    }

    /// The size of all segments of all WALs.
    pub fn used(&self) -> u64 {
        self.shares.iter().map(|share| share.used.load(Relaxed)).sum()
    }

    /// The share guaranteed to a WAL, in bytes.
    pub fn guarantee(&self, log: &str) -> u64 {
        self.share(log).map_or(0, |share| share.guarantee)
    }

    /// Returns how full a WAL is. An unknown WAL counts as full.
    pub fn pressure(&self, log: &str) -> Pressure {
        self.pressure_with(log, 0)
    }

    /// Whether a WAL exists, and has reached a fill level.
    pub fn is_filled_to(&self, log: &str, fraction: f64) -> bool {
        self.share(log).is_some() && self.pressure(log).fraction >= fraction
    }

    pub(crate) fn pressure_with(&self, log: &str, pending: u64) -> Pressure {
        let capacity = self.capacity(log);
        let used = self.share(log).map_or(0, |share| share.used.load(Relaxed)) + pending;
        let fraction = if capacity == 0 { 1.0 } else { used as f64 / capacity as f64 };
        let level = match fraction {
            f if f >= 1.0 => Level::Full,
            f if f >= 0.95 => Level::Critical95,
            f if f >= 0.85 => Level::High85,
            f if f >= 0.70 => Level::Warn70,
            _ => Level::Ok,
        };
        Pressure { fraction, level }
    }

    /// The number of bytes that a WAL may use now: its guarantee, its usage of the shared part, and the free space in
    /// that part, as far as the file system has it.
    pub fn capacity(&self, log: &str) -> u64 {
        self.capacity_with(log, self.disk_limit.load(Relaxed).saturating_sub(self.used()))
    }

    pub fn note_free_on_disk(&self, bytes: u64) {
        self.disk_limit.store(self.used().saturating_add(bytes), Relaxed);
    }

    pub(crate) fn capacity_with(&self, log: &str, free_on_disk: u64) -> u64 {
        let shared_used = |share: &LogShare| share.used.load(Relaxed).saturating_sub(share.guarantee);
        let mut guaranteed = 0;
        let mut taken = 0;
        for share in self.active_shares() {
            guaranteed += share.guarantee;
            taken += shared_used(share);
        }
        let shared = self.max.saturating_sub(guaranteed + reserve_of(self.max));
        let free = shared.saturating_sub(taken).min(free_on_disk);
        self.share(log).map_or(0, |share| share.guarantee + shared_used(share) + free)
    }

    /// Sets the size of all WALs from which on they keep no delivered segments, and returns the previous one.
    pub fn limit_retention(&self, bytes: u64) -> u64 {
        self.retain_limit.swap(bytes, Relaxed)
    }

    /// Whether a WAL may keep delivered segments, which is only in space that nothing else needs.
    pub(crate) fn may_retain(&self, log: &str) -> bool {
        let uses_shared = self.share(log).is_some_and(|share| share.used.load(Relaxed) > share.guarantee);
        let is_crowded = |share: &LogShare| self.pressure(&share.name).fraction >= CROWDED_FROM;
        let is_needed = uses_shared && self.active_shares().any(is_crowded);
        self.used() < self.retain_limit.load(Relaxed) && !is_needed && self.pressure(log).fraction < RETAINED_BELOW
    }

    /// Whether the WAL has space for `more` additional bytes.
    pub(crate) fn fits(&self, log: &str, more: u64) -> bool {
        self.share(log).is_some_and(|share| share.used.load(Relaxed) + more <= self.capacity(log))
    }

    pub(crate) fn set_used(&self, log: &str, bytes: u64) {
        if let Some(share) = self.share(log) {
            let mut by_shard = share.used_by_shard.lock();
            by_shard.insert(split_shard_name(log).1, bytes);
            share.used.store(by_shard.values().sum(), Relaxed);
        }
    }

    fn active_shares(&self) -> impl Iterator<Item = &LogShare> {
        self.shares.iter().filter(|share| share.shards.load(Relaxed) > 0)
    }

    fn shards(&self, log: &str) -> u64 {
        self.share(log).map_or(1, |share| share.shards.load(Relaxed))
    }

    fn share(&self, log: &str) -> Option<&LogShare> {
        let (log, _) = split_shard_name(log);
        self.active_shares().find(|share| share.name == log)
    }
}

fn reserve_of(max: u64) -> u64 {
    (max / 16).min(RESERVE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_wal_never_takes_the_guaranteed_share_of_another() {
        let s = Space::new(1600, &["logs", "traces", QUARANTINE]);
        assert_eq!((s.guarantee("logs"), s.guarantee(QUARANTINE)), (200, 32));
        let shared = 1600 - 100 - 200 - 200 - 32;
        assert_eq!(s.capacity("logs"), 200 + shared);
        s.set_used("traces", 200 + shared);
        assert_eq!(s.pressure("traces").level, Level::Full);
        assert!(!s.fits("traces", 1) && s.fits("logs", 200) && !s.fits("logs", 201));
        assert_eq!(s.pressure("logs").level, Level::Ok);
        s.set_used("logs", 150);
        assert_eq!(s.pressure("logs").level, Level::Warn70);
        assert_eq!(s.pressure("nobody").level, Level::Full);
    }

    #[test]
    fn a_wal_gets_its_share_only_when_it_is_activated() {
        let s = Space::with_later(1600, &["logs"], &["traces"]);
        let alone = Space::new(1600, &["logs"]);
        assert_eq!((s.capacity("logs"), s.capacity("traces")), (alone.capacity("logs"), 0));
        assert_eq!(s.pressure("traces").level, Level::Full);
        s.set_used("logs", s.capacity("logs"));
        s.activate("traces", 1);
        assert_eq!(s.capacity("traces"), 200, "shared space that another WAL uses is not free");
        assert_eq!(s.reserve_bytes("logs"), alone.reserve_bytes("logs") / 2);
    }

    #[test]
    fn a_wal_is_full_when_its_file_system_is() {
        let s = Space::new(1600, &["logs"]);
        s.set_used("logs", 300);
        s.note_free_on_disk(200);
        assert_eq!(s.capacity("logs"), 500);
        s.set_used("logs", 450);
        assert_eq!((s.capacity("logs"), s.pressure("logs").level), (500, Level::High85));
        s.note_free_on_disk(10_000);
        assert_eq!(s.capacity("logs"), 1500);
    }

    #[test]
    fn segments_are_a_sixty_fourth_within_bounds() {
        assert_eq!(Space::new(16 << 20, &["a"]).segment_bytes("a"), 1 << 20);
        assert_eq!(Space::new(1 << 30, &["a"]).segment_bytes("a"), 16 << 20);
        assert_eq!(Space::new(1 << 40, &["a"]).segment_bytes("a"), 64 << 20);
    }
}
