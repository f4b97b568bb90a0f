//! Shares `storage.max` between the WALs.
//!
//! Used bytes are what the segments hold on disk. Each served log is guaranteed an eighth of the cap and quarantine a fiftieth; 70, 85, 95 and 100 %
//! are checked per log against its guarantee plus what is free of the shared part. Shards count as one log. Limitations: uncommitted bytes of other
//! logs and shards are not counted, so the cap may be exceeded by one group of each; and a log activated later gets its share immediately, though the
//! others may still occupy it.

use crate::log::lock;
use crate::shard::split_shard_name;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// Share of the cap guaranteed to a served log: one in this many.
pub(crate) const GUARANTEE_OF: u64 = 8;
/// Share of the cap guaranteed to quarantine.
pub(crate) const QUARANTINE_OF: u64 = 50;
/// The log that gets the smaller share.
pub const QUARANTINE: &str = "quarantine";
/// Reserve kept on disk for cursors and deletions: at most this, at most a sixteenth of the cap, for all logs together.
pub(crate) const RESERVE_BYTES_MAX: u64 = 64 << 20;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// How full a log is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Below 70 %.
    Ok,
    /// From 70 %: warn.
    Warn70,
    /// From 85 %: push back on senders.
    High85,
    /// From 95 %: skip what can be skipped.
    Critical95,
    /// Nothing more fits.
    Full,
}

/// How much of its available space a log uses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pressure {
    /// Used part of what this log may use now, 0 to 1 (above 1 when urgent writes went past the cap).
    pub fraction: f64,
    /// The threshold that it has reached.
    pub level: Level,
}

#[derive(Debug)]
struct LogShare {
    name: String,
    guarantee: u64,
    /// The sum of `used_by_shard`, which appends read without a lock.
    used: AtomicU64,
    used_by_shard: Mutex<BTreeMap<usize, u64>>,
    /// 0: not activated yet, so it has no share.
    shards: AtomicU64,
}

/// The byte cap shared by all logs of a folder.
#[derive(Debug)]
pub struct Space {
    max: u64,
    parts: Vec<LogShare>,
}

impl Space {
    /// `max` in bytes for the whole folder; `logs` are the served ones (and quarantine).
    pub fn new(max: u64, logs: &[&str]) -> Arc<Space> {
        Space::with_later(max, logs, &[])
    }

    /// The same, where `later` may be served after a reload: see [`Space::activate`].
    pub fn with_later(max: u64, logs: &[&str], later: &[&str]) -> Arc<Space> {
        let part = |name: &&str, shards| LogShare {
            name: name.to_string(),
            guarantee: max / if *name == QUARANTINE { QUARANTINE_OF } else { GUARANTEE_OF },
            used: AtomicU64::new(0),
            used_by_shard: Mutex::default(),
            shards: AtomicU64::new(shards),
        };
        let now = logs.iter().filter(|name| split_shard_name(name).1 == 0).map(|name| part(name, 1));
        let parts = now.chain(later.iter().map(|name| part(name, 0))).collect();
        Arc::new(Space { max, parts })
    }

    /// Gives a log its share, if it was named as a later one, and sets the number of its shards. Call before it is opened.
    pub fn activate(&self, log: &str, shards: usize) {
        if let Some(part) = self.parts.iter().find(|part| part.name == log) {
            part.shards.store(shards as u64, Relaxed);
        }
    }

    /// The cap in bytes.
    pub fn max(&self) -> u64 {
        self.max
    }

    /// Segment size for this cap, in bytes. It shrinks with the number of shards, since each keeps two delivered segments.
    pub fn segment_bytes(&self, log: &str) -> u64 {
        (self.max / 64 / self.shards(log)).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
    }

    /// Bytes that each shard of a log holds back on disk for cursors and deletions.
    pub fn reserve_bytes(&self, log: &str) -> u64 {
        reserve_of(self.max) / self.here().count().max(1) as u64 / self.shards(log)
    }

    /// Bytes of all segments of all logs.
    pub fn used(&self) -> u64 {
        self.parts.iter().map(|p| p.used.load(Relaxed)).sum()
    }

    /// The share guaranteed to a log, in bytes.
    pub fn guarantee(&self, log: &str) -> u64 {
        self.part(log).map_or(0, |p| p.guarantee)
    }

    /// How full a log is; an unknown one is full.
    pub fn pressure(&self, log: &str) -> Pressure {
        self.pressure_with(log, 0)
    }

    pub(crate) fn pressure_with(&self, log: &str, pending: u64) -> Pressure {
        let capacity = self.capacity(log);
        let used = self.part(log).map_or(0, |p| p.used.load(Relaxed)) + pending;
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

    /// Bytes this log may use now: its guarantee, what it has of the shared part, and what is free of it.
    pub fn capacity(&self, log: &str) -> u64 {
        let over = |p: &LogShare| p.used.load(Relaxed).saturating_sub(p.guarantee);
        let (promised, taken) = self.here().fold((0, 0), |(all, taken), p| (all + p.guarantee, taken + over(p)));
        let shared = self.max.saturating_sub(promised + reserve_of(self.max));
        self.part(log).map_or(0, |p| p.guarantee + over(p) + shared.saturating_sub(taken))
    }

    /// Whether the log has space for `more` additional bytes.
    pub(crate) fn fits(&self, log: &str, more: u64) -> bool {
        self.part(log).is_some_and(|p| p.used.load(Relaxed) + more <= self.capacity(log))
    }

    pub(crate) fn set_used(&self, log: &str, bytes: u64) {
        if let Some(p) = self.part(log) {
            let mut by_shard = lock(&p.used_by_shard);
            by_shard.insert(split_shard_name(log).1, bytes);
            p.used.store(by_shard.values().sum(), Relaxed);
        }
    }

    fn here(&self) -> impl Iterator<Item = &LogShare> {
        self.parts.iter().filter(|part| part.shards.load(Relaxed) > 0)
    }

    fn shards(&self, log: &str) -> u64 {
        self.part(log).map_or(1, |part| part.shards.load(Relaxed))
    }

    fn part(&self, log: &str) -> Option<&LogShare> {
        let (log, _) = split_shard_name(log);
        self.here().find(|part| part.name == log)
    }
}

fn reserve_of(max: u64) -> u64 {
    (max / 16).min(RESERVE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_log_never_takes_the_guaranteed_share_of_another() {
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
    fn a_log_that_comes_later_has_no_share_before_and_its_whole_share_after() {
        let s = Space::with_later(1600, &["logs"], &["traces"]);
        let alone = Space::new(1600, &["logs"]);
        assert_eq!((s.capacity("logs"), s.capacity("traces")), (alone.capacity("logs"), 0));
        assert_eq!(s.pressure("traces").level, Level::Full);
        s.set_used("logs", s.capacity("logs"));
        s.activate("traces", 1);
        assert_eq!(s.capacity("traces"), 200, "what the other holds of the shared part is not free");
        assert_eq!(s.reserve_bytes("logs"), alone.reserve_bytes("logs") / 2);
    }

    #[test]
    fn segments_are_a_sixty_fourth_within_bounds() {
        assert_eq!(Space::new(1 << 20, &["a"]).segment_bytes("a"), 1 << 20);
        assert_eq!(Space::new(1 << 30, &["a"]).segment_bytes("a"), 16 << 20);
        assert_eq!(Space::new(1 << 40, &["a"]).segment_bytes("a"), 64 << 20);
    }
}
