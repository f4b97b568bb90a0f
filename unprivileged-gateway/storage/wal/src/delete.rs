//! Deletes segments, oldest first.
//!
//! Invariant: a segment is deleted only when every destination's synced cursor or tombstone has passed it, it is
//! not pinned, and two later snapshots are on the disk.
//!
//! When space is short, a delivered active segment is rolled so that it can be deleted, and `retain` and evictable
//! destinations are ignored. `retain` may be ignored even earlier; see `Space::may_retain`. On a full disk, the reserve
//! is released for cursors and deletions, and the intake reopens once it is allocated again. If even that is not
//! enough, [`crate::full_disk`] takes over.
//!
//! Limitation: a destination that never advances retains everything from its cursor on. The status shows which one.
//!
//! A *tombstone* is the record of a destination's removal. An *evictable* destination, such as the local view, may lose
//! its backlog. The frames from `pinned_seq` on are *pinned*. A segment's `upper` is the number after its last frame.

use crate::commit::{AbortOnPanic, CommitFailed, RESERVE};
use crate::log::{Committer, Inner, Log, Registry};
use crate::segment::{self, Segment};
use crate::space::Level;
use crate::state::RegisteredDestination;
use std::io;
use std::sync::atomic::Ordering::*;

impl Log {
    /// Deletes every segment that no destination needs, as if space were short. That includes the active one.
    pub fn purge(&self, now: u64) -> Result<(), CommitFailed> {
        let _guard = AbortOnPanic;
        let mut committer = self.0.committer.lock();
        self.0.check_writable(&committer)?;
        // Two snapshots must follow a deleted segment.
        let roll = true;
        for _ in 0..2 {
            self.0.write_group(&mut committer, now, roll).map(drop)?;
        }
        committer.is_purging = true;
        self.0.delete(&mut committer, now);
        committer.is_purging = false;
        Ok(())
    }
}

impl Inner {
    /// Deletes the segments that are no longer needed, and returns whether there were any.
    pub(crate) fn delete(&self, committer: &mut Committer, now: u64) -> bool {
        if !committer.destinations_registered || committer.frozen {
            return false;
        }

        // These segments were deleted before, and have reappeared after a power cut.
        for stale in std::mem::take(&mut committer.stale_segments) {
            let _ = self.disk.remove(&segment::name(stale));
        }

        let mut has_deleted = false;
        while let Some(number) = self.deletable(committer, now) {
            if !self.remove_segment(committer, number) {
                break;
            }
            has_deleted = true;
        }
        has_deleted
    }

    /// Removes the oldest segment from the disk and the table. Returns false on an I/O error.
    pub(crate) fn remove_segment(&self, committer: &mut Committer, number: u64) -> bool {
        // With one unsynced removal at a time, a power cut may bring back the newest deleted segment, but never an
        // older one with a hole after it.
        if committer.removal_pending && self.disk.sync_dir().is_err() {
            return false;
        }

        committer.removal_pending = true;
        if let Err(error) = self.disk.remove(&segment::name(number))
            && error.kind() != io::ErrorKind::NotFound
        {
            let segment = segment::name(number);
            tracing::warn!(log = self.name, segment, %error, "failed to delete a delivered segment");
            self.visible.lock().count_damage("undeletable");
            committer.delete_failed = true;
            return false;
        }

        let mut visible = self.visible.lock();
        visible.segments.retain(|segment| segment.n != number);
        visible.deleted += 1;
        let bytes = visible.bytes();
        self.space.set_used(&self.name, bytes);

        committer.with_snapshot.retain(|other| *other != number);
        committer.delete_failed = false;
        true
    }

    /// Returns the oldest segment if two later snapshots are synced and every registered destination's *synced* cursor
    /// has passed it.
    fn deletable(&self, committer: &Committer, now: u64) -> Option<u64> {
        let is_under_pressure = self.is_under_pressure() || committer.is_purging;
        let registry = self.registry.lock();
        let visible = self.visible.lock();

        let [.., second_newest_snapshot, _] = committer.with_snapshot[..] else { return None };
        let oldest = visible.segments.first()?;
        if oldest.n >= second_newest_snapshot {
            return None;
        }

        let ignored_kinds: &[String] = if is_under_pressure { &self.evictable } else { &[] };
        let is_delivered = oldest.upper <= lowest_synced_cursor(&registry, ignored_kinds);
        let later_bytes = visible.totals.bytes.saturating_sub(visible.segments.get(1)?.bytes_before);
        let is_recent = self.is_recent(oldest, later_bytes, now);
        let is_retained = is_recent && !is_under_pressure && self.space.may_retain(&self.name);
        if !is_delivered || is_retained {
            return None;
        }

        let is_pinned = oldest.upper > self.pinned_seq.load(Acquire);
        self.is_held_by_pin.store(is_pinned, Release);
        if is_pinned { None } else { Some(oldest.n) }
    }

    /// Whether a delivered segment stays if space allows. It does for `retain_ns`, and also for `recent.age_ns` unless
    /// the later segments already hold `recent.bytes`.
    fn is_recent(&self, segment: &Segment, later_bytes: u64, now: u64) -> bool {
        self.was_written_within(segment, self.retain_ns.load(Acquire), now)
            || (self.was_written_within(segment, self.recent.age_ns, now) && later_bytes < self.recent.bytes)
    }

    /// An age of 0 turns its rule off, and so includes no segment.
    fn was_written_within(&self, segment: &Segment, age_ns: u64, now: u64) -> bool {
        age_ns > 0 && segment.last_time.max(segment.first_time) >= self.aged_until(age_ns, now + 1)
    }

    fn is_under_pressure(&self) -> bool {
        self.out_of_space.load(Acquire) || self.space.pressure(&self.name).level >= Level::High85
    }

    /// Under pressure, rolls a delivered active segment so that it can be deleted. Reopens the intake once the reserve
    /// is allocated.
    pub(crate) fn free_space(&self, committer: &mut Committer, now: u64) {
        if committer.frozen {
            return;
        }

        if committer.write_error.is_none()
            && committer.destinations_registered
            && !committer.delete_failed
            && self.is_under_pressure()
        {
            self.roll_and_delete(committer, now);
        }

        self.out_of_space.store(committer.reserve_used, Release);
        if committer.reserve_used && committer.write_error.is_none() && self.allocate_reserve(committer) {
            self.intake.lock().closed = None;
            self.visible.lock().closed = None;
            tracing::info!(log = self.name, "reallocated the reserve; intake is open again");
        }
    }

    /// Rolls up to twice, because two snapshots must follow a deleted segment.
    fn roll_and_delete(&self, committer: &mut Committer, now: u64) {
        for _ in 0..2 {
            if !self.would_free(committer) {
                return;
            }
            let roll = true;
            if self.write_group(committer, now, roll).is_err() {
                return;
            }
            self.delete(committer, now);
        }
    }

    /// Whether another snapshot would make a segment with frames deletable.
    fn would_free(&self, committer: &Committer) -> bool {
        let registry = self.registry.lock();
        let visible = self.visible.lock();
        let Some(oldest) = visible.segments.iter().find(|segment| segment.upper > segment.first_seq) else {
            return false;
        };

        let is_delivered =
            oldest.upper <= lowest_synced_cursor(&registry, &self.evictable).min(self.pinned_seq.load(Acquire));
        let is_active = oldest.n == committer.place.segment;
        is_delivered && (!is_active || committer.holds_frames)
    }

    /// Allocates the reserve file, and returns whether that has succeeded.
    pub(crate) fn allocate_reserve(&self, committer: &mut Committer) -> bool {
        let bytes = committer.reserve_bytes;
        let allocated = self.disk.create(RESERVE).and_then(|file| file.allocate(bytes).and_then(|()| file.sync_data()));
        if allocated.is_err() {
            let _ = self.disk.remove(RESERVE);
        }

        committer.reserve_used = allocated.is_err();
        self.out_of_space.store(committer.reserve_used, Release);
        allocated.is_ok()
    }

    /// Deletes the reserve file, so that cursors can still be written on a full disk.
    pub(crate) fn release_reserve(&self, committer: &mut Committer) {
        committer.reserve_used = true;
        self.out_of_space.store(true, Release);
        let _ = self.disk.remove(RESERVE);
    }
}

/// Returns the lowest sequence number that a destination still needs according to the cursors on disk. Destinations of
/// `ignored_kinds` do not count, unless they were removed and their tombstone is not synced yet.
fn lowest_synced_cursor(registry: &Registry, ignored_kinds: &[String]) -> u64 {
    // A destination without a cursor on disk needs everything (0). Without destinations, nothing is needed (MAX).
    let synced_seq = |destination: &RegisteredDestination| destination.synced.map_or(0, |cursor| cursor.seq);
    let registered = registry.by_uid.values().filter(|destination| !ignored_kinds.contains(&destination.kind));
    registered.chain(&registry.leaving).map(synced_seq).min().unwrap_or(u64::MAX)
}
