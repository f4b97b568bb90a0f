//! Deletes segments, oldest first.
//!
//! Invariant: a segment is deleted only when every destination's synced cursor or tombstone has passed it, and two
//! later snapshots are on the disk. Under pressure a delivered active segment is rolled so that it can be deleted, and
//! `retain` and evictable destinations are ignored. A full disk's reserve is released for cursors and deletions; the
//! intake reopens once it is reallocated. If even that is not enough, [`crate::full_disk`] takes over. Limitation: one
//! destination that never advances retains everything from its cursor on; the status shows which one.
//!
//! `retain` gives way before there is pressure; see `Space::may_retain`.

use crate::commit::RESERVE;
use crate::log::{Committer, Inner};
use crate::segment;
use crate::space::Level;
use crate::state::RegisteredDestination;
use std::io;
use std::sync::atomic::Ordering::*;

impl Inner {
    /// Deletes the segments that are no longer needed, and returns whether there were any.
    pub(crate) fn delete(&self, c: &mut Committer, now: u64) -> bool {
        if !c.ready || c.frozen {
            return false;
        }
        for stale in std::mem::take(&mut c.stale_segments) {
            let _ = self.disk.remove(&segment::name(stale));
        }
        let mut has_deleted = false;
        while let Some(n) = self.deletable(c, now) {
            if !self.remove_segment(c, n) {
                break;
            }
            has_deleted = true;
        }
        has_deleted
    }

    /// Removes the oldest segment from the disk and the table. Returns false on an I/O error.
    pub(crate) fn remove_segment(&self, c: &mut Committer, n: u64) -> bool {
        // With one unsynced removal at a time, a power cut may bring back the newest deleted segment, but never an
        // older one with a hole after it.
        if c.removal_pending && self.disk.sync_dir().is_err() {
            return false;
        }
        c.removal_pending = true;
        if let Err(error) = self.disk.remove(&segment::name(n))
            && error.kind() != io::ErrorKind::NotFound
        {
            let segment = segment::name(n);
            tracing::warn!(log = self.name, segment, %error, "failed to delete a delivered segment");
            self.visible.lock().count("undeletable");
            c.delete_failed = true;
            return false;
        }
        let mut visible = self.visible.lock();
        visible.segments.retain(|s| s.n != n);
        visible.deleted += 1;
        let bytes = visible.bytes();
        self.space.set_used(&self.name, bytes);
        c.with_snapshot.retain(|k| *k != n);
        c.delete_failed = false;
        true
    }

    /// Returns the oldest segment if two later snapshots are synced and every registered destination's *synced* cursor
    /// has passed it.
    fn deletable(&self, c: &Committer, now: u64) -> Option<u64> {
        let under_pressure = self.is_under_pressure();
        let registry = self.registry.lock();
        let visible = self.visible.lock();
        let keep = *c.with_snapshot.get(c.with_snapshot.len().checked_sub(2)?)?;
        let oldest = visible.segments.first().filter(|s| s.n < keep)?;
        let is_evictable = |d: &RegisteredDestination| under_pressure && self.evictable.contains(&d.kind);
        let retaining = registry.by_uid.values().filter(|d| !is_evictable(d)).chain(&registry.leaving);
        let passed = retaining.map(|d| d.synced.map_or(0, |s| s.seq)).min().unwrap_or(u64::MAX);
        let is_recent = self.retain_ns > 0 && oldest.last_time.max(oldest.first_time) + self.retain_ns > now;
        let retained = is_recent && !under_pressure && self.space.may_retain(&self.name);
        (oldest.upper <= passed && !retained).then_some(oldest.n)
    }

    fn is_under_pressure(&self) -> bool {
        self.out_of_space.load(Acquire) || self.space.pressure(&self.name).level >= Level::High85
    }

    /// Under pressure, rolls a delivered active segment so that it can be deleted. It rolls twice, because two
    /// snapshots must follow a deleted segment. Reopens the intake once the reserve is allocated.
    pub(crate) fn free_space(&self, c: &mut Committer, now: u64) {
        if c.frozen {
            return;
        }
        if c.write_error.is_none() && c.ready && !c.delete_failed && self.is_under_pressure() {
            for _ in 0..2 {
                if !self.would_free(c) || self.write_group(c, now, true).is_err() {
                    break;
                }
                self.delete(c, now);
            }
        }
        self.out_of_space.store(c.reserve_used, Release);
        if c.reserve_used && c.write_error.is_none() && self.take_reserve(c) {
            self.intake.lock().closed = None;
            self.visible.lock().closed = None;
            tracing::info!(log = self.name, "reallocated the reserve; intake is open again");
        }
    }

    /// Whether another snapshot would make a segment with frames deletable.
    fn would_free(&self, c: &Committer) -> bool {
        let registry = self.registry.lock();
        let visible = self.visible.lock();
        let is_evictable = |d: &RegisteredDestination| self.evictable.contains(&d.kind);
        let retaining = registry.by_uid.values().filter(|d| !is_evictable(d)).chain(&registry.leaving);
        let passed = retaining.map(|d| d.synced.map_or(0, |s| s.seq)).min().unwrap_or(u64::MAX);
        let active = c.place.segment;
        let oldest = visible.segments.iter().find(|s| s.upper > s.first_seq);
        oldest.is_some_and(|s| s.upper <= passed && (s.n != active || c.holds_frames))
    }

    pub(crate) fn take_reserve(&self, c: &mut Committer) -> bool {
        let bytes = c.reserve_bytes;
        let allocated = self.disk.create(RESERVE).and_then(|f| f.allocate(bytes).and_then(|()| f.sync_data()));
        if allocated.is_err() {
            let _ = self.disk.remove(RESERVE);
        }
        c.reserve_used = allocated.is_err();
        self.out_of_space.store(c.reserve_used, Release);
        allocated.is_ok()
    }

    pub(crate) fn release_reserve(&self, c: &mut Committer) {
        c.reserve_used = true;
        self.out_of_space.store(true, Release);
        let _ = self.disk.remove(RESERVE);
    }
}
