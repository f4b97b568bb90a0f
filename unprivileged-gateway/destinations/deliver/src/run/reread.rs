//! Reads the WAL again: for tenants that are behind, for gaps, for limited streams, and for records without outcome.
//!
//! Invariant: a second read stays within one batch, because its outcomes are counted for that batch.
//!
//! A tenant is *behind* if it could not take its records at the first read. A *gap* is a range that newer records have
//! overtaken, and a *limited* stream is one that Loki throttles. The functions that return `Option<()>` do so only to
//! end early, if a read fails or there is nothing to read.

use super::DestinationLoop;
use super::quarantine::Owner;
use super::read::CopyLimit;
use super::slice::Position;
use super::tenant::{Streams, TenantName};
use super::tracker::Unaccounted;
use process::route::{Recipients, Target};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;
use store::Outcome;
use store::quarantine::UNACCOUNTED;
use store::reader::router::Parts;
use store::saved_state::READ_RETRY_DELAY;
use wal::{Frame, Reader};

/// The size of a read for a tenant that fails, or for streams that are limited.
const SMALL_READ_BYTES: usize = 256 << 10;
/// The number of readers that are kept open. Reads alternate between the oldest and the newest backlog.
const READERS_MAX: usize = 2;

#[derive(Default)]
pub(super) struct Rereads {
    readers: Vec<Reader>,
    /// After an error, nothing is read before this time.
    paused_until: Option<Instant>,
    /// The frames that have yet to be copied to the quarantine, because some of their records have no outcome.
    pub(super) unaccounted: Option<Unaccounted>,
}

/// Selects the records of the tenants that share a read.
struct Sharing {
    /// The tenant for which the frames are read. It always gets its records.
    chosen: TenantName,
    /// The tenants that get their records, each from its position on.
    positions: BTreeMap<TenantName, u64>,
    copies: CopyLimit,
}

impl Recipients for Sharing {
    fn redirect(&mut self, target: Target) -> Target {
        match &target {
            Target::Tenant(name) if self.positions.contains_key(name.as_str()) => target,
            _ => Target::Unwanted,
        }
    }

    fn wants(&mut self, target: &Target) -> bool {
        let Target::Tenant(name) = target else { return false };
        if self.copies.is_reached() && *name != *self.chosen {
            self.positions.remove(name.as_str());
        }
        self.positions.contains_key(name.as_str())
    }

    fn note_copy(&mut self, bytes: usize) {
        self.copies.note_copy(bytes);
    }
}

/// The maximum size of a read, and the frame before which it must end (`u64::MAX` if there is none).
struct ReadLimit {
    bytes: usize,
    before_seq: u64,
}

/// The result of reading frames again.
struct Reread {
    parts: Parts,
    positions: BTreeMap<TenantName, u64>,
    end: Position,
}

impl DestinationLoop {
    /// Returns the time at which the WAL can be read again without another event, if there is one.
    pub(super) fn next_reread_at(&mut self, now: Instant) -> Option<Instant> {
        let can_rescue = self.rereads.unaccounted.is_some() && self.rejected.unowned_bytes() == 0;
        let has_work = can_rescue || self.tenants.next_to_catch_up().is_some();
        if !has_work {
            return None;
        }
        Some(self.rereads.paused_until.map_or(now, |until| until.max(now)))
    }

    /// Makes the next read for those that are behind, if that is due.
    pub(super) fn read_again(&mut self) {
        let now = telemetry::now();
        if self.next_reread_at(now) != Some(now) {
            return;
        }
        self.setup.note_activity();
        self.rescue_unaccounted();

        let Some(name) = self.tenants.next_to_catch_up() else { return };
        let Some(tenant) = self.tenants.get(&name) else { return };
        let Some((start, only)) = tenant.next_read() else { return };
        let start = start.clone();
        match only.cloned() {
            Some(streams) => self.catch_up_streams(&name, start, streams),
            None if tenant.first_gap().is_some() => self.catch_up_gap(&name, start),
            None => self.catch_up_tenants(&name, &start),
        };
        if self.tenants.first_omitted().is_none() {
            self.rereads.readers.clear();
        }
    }

    /// Reads the backlog of `chosen`, and shares the read with the other tenants whose backlog begins within it.
    fn catch_up_tenants(&mut self, chosen: &TenantName, start: &Position) -> Option<()> {
        let ReadLimit { bytes, before_seq } = self.plan_shared_read(chosen, start)?;
        let (frames, end_seq) = self.read_frames(start.seq..before_seq, bytes)?;

        let positions = self.tenants.begin_catch_up(&(start.seq..end_seq));
        let reread = self.divide(chosen, positions, start, frames, end_seq);
        self.hand_out_reread(reread)
    }

    /// Chooses how much of the backlog of `chosen` is read, and merges the batches that the read will cover.
    fn plan_shared_read(&mut self, chosen: &TenantName, start: &Position) -> Option<ReadLimit> {
        let health = &self.tenants.get(chosen)?.health;
        // A failing tenant gets a small read, unless these records are given up and go straight to the quarantine.
        let is_retry = health.has_failed && start.seq >= health.given_up_to;
        let wanted_bytes = if is_retry { SMALL_READ_BYTES } else { self.batch_size.to_read(None) };
        let limit = self.limit_read(chosen, start, wanted_bytes)?;

        // The read must stay within one batch, so the following batches are merged into it, up to the limit.
        let (batch_end, batch_bytes) = self.tracker.extend(start.seq, limit.bytes)?;
        // Frames that only restore the state of an encoder may precede the batch.
        let is_restoring = start.seq < self.tenants.get(chosen)?.restores_upto;
        let bytes = if is_restoring { self.tenants.window_bytes() } else { limit.bytes.min(batch_bytes) };
        Some(ReadLimit { bytes, before_seq: batch_end.min(limit.before_seq) })
    }

    /// Gives each tenant its part of a shared read. It stays behind unless the read has reached the main reader.
    fn hand_out_reread(&mut self, Reread { mut parts, positions, end }: Reread) -> Option<()> {
        for (name, position) in positions {
            let mut frames = parts.remove(&Target::Tenant(name.to_string())).unwrap_or_default();
            frames.retain(|frame| frame.seq >= position);
            let tenant = self.tenants.get_mut(&name)?;
            let start = tenant.behind.take()?;
            tenant.behind = if end.seq < self.main.position.seq { Some(end.clone()) } else { None };
            self.give(&name, frames, start, end.clone());
        }
        Some(())
    }

    /// Limits a read of `bytes` to the tenant's memory, and to the pace of an overtaken backlog.
    fn limit_read(&self, name: &TenantName, start: &Position, bytes: usize) -> Option<ReadLimit> {
        let bytes = bytes.min(self.tenants.window_bytes());
        let floor = self.setup.ledger.floor();
        Some(match &self.tenants.get(name)?.overtaking {
            None => ReadLimit { bytes, before_seq: u64::MAX },
            // A rule drops the frames below the floor, so they need not be read at the backend's pace.
            Some(_) if start.seq < floor => ReadLimit { bytes, before_seq: floor },
            Some(overtaking) => ReadLimit { bytes: bytes.min(overtaking.read_bytes()), before_seq: u64::MAX },
        })
    }

    fn catch_up_gap(&mut self, name: &TenantName, start: Position) -> Option<()> {
        let gap_end = self.tenants.get(name)?.next_gap()?.end;
        let ReadLimit { bytes, before_seq } = self.limit_read(name, &start, self.batch_size.to_read(None))?;
        let (batch_end, _) = self.tracker.extend(start.seq, bytes)?;
        let (frames, end_seq) = self.read_frames(start.seq..batch_end.min(before_seq).min(gap_end), bytes)?;
        let Reread { parts, end, .. } = self.divide_for_one(name, &start, frames, end_seq);

        self.tenants.get_mut(name)?.overtaking.as_mut()?.shorten_gap(end.clone());
        self.give(name, parts.into_values().flatten().collect(), start, end);
        Some(())
    }

    fn catch_up_streams(&mut self, name: &TenantName, start: Position, streams: Streams) -> Option<()> {
        let given_upto = self.tenants.get(name)?.given_upto;
        // A size of 0 merges no batches, and only finds the end of this one.
        let (batch_end, _) = self.tracker.extend(start.seq, 0)?;
        let bytes = SMALL_READ_BYTES.min(self.tenants.window_bytes());
        let (frames, end_seq) = self.read_frames(start.seq..batch_end.min(given_upto), bytes)?;
        let Reread { parts, end, .. } = self.divide_for_one(name, &start, frames, end_seq);

        let limited = self.tenants.get_mut(name)?.limited.iter_mut().find(|limited| limited.streams == streams)?;
        limited.behind = if end.seq < given_upto { Some(end.clone()) } else { None };
        self.give_streams(name, parts.into_values().flatten().collect(), start, &end, streams);
        Some(())
    }

    /// Selects one tenant's records from a read that no other tenant shares.
    fn divide_for_one(&mut self, name: &TenantName, start: &Position, frames: Vec<Frame>, end_seq: u64) -> Reread {
        // Let the reads alternate between the oldest and the newest backlog. The empty range selects no other tenant.
        self.tenants.begin_catch_up(&(0..0));
        self.divide(name, [(name.clone(), start.seq)].into(), start, frames, end_seq)
    }

    fn divide(
        &self,
        chosen: &TenantName,
        positions: BTreeMap<TenantName, u64>,
        start: &Position,
        frames: Vec<Frame>,
        end_seq: u64,
    ) -> Reread {
        let copies = CopyLimit::new(&frames, self.tenants.window_bytes());
        let mut sharing = Sharing { chosen: chosen.clone(), positions, copies };
        // The first read has counted the records that no tenant gets.
        let (slice, end) = self.slicer.slice(frames, start, end_seq, &mut sharing);
        Reread { parts: slice.parts, positions: sharing.positions, end }
    }

    /// Returns about `bytes` of the frames in `range`, and the position after them.
    fn read_frames(&mut self, range: Range<u64>, bytes: usize) -> Option<(Vec<Frame>, u64)> {
        let readers = &mut self.rereads.readers;
        let known = readers.iter().position(|reader| reader.position() == range.start).map(|at| readers.remove(at));
        let mut reader = known.unwrap_or_else(|| self.setup.log.reader(range.start));
        let Some(mut batch) = self.setup.backlog.read(&mut reader, bytes.max(1), self.slicer.purpose()) else {
            self.rereads.paused_until = Some(telemetry::now() + READ_RETRY_DELAY);
            return None;
        };

        for gap in batch.skipped.iter().filter(|gap| gap.from < range.end) {
            self.setup.backlog.report_gap(gap);
            self.tracker.note_damage(gap.from..gap.to);
        }
        batch.frames.retain(|frame| frame.seq < range.end);
        self.note_read(&batch.frames);
        let end = reader.position().min(range.end);
        self.rereads.readers.insert(0, reader);
        self.rereads.readers.truncate(READERS_MAX);
        Some((batch.frames, end))
    }

    /// Begins to keep the frames of a batch that has ended without all its outcomes, if there is one.
    pub(super) fn find_unaccounted(&mut self, given_upto: u64) {
        if self.rereads.unaccounted.is_none()
            && let Some(unaccounted) = self.tracker.take_unaccounted(given_upto)
        {
            self.setup.ledger.unaccounted(unaccounted.items);
            self.rereads.unaccounted = Some(unaccounted);
        }
    }

    /// Copies the next frames of such a batch to the quarantine. It is not known which of their records are missing.
    fn rescue_unaccounted(&mut self) -> Option<()> {
        if self.rejected.unowned_bytes() > 0 {
            return None;
        }
        let range = self.rereads.unaccounted.as_ref()?.frames.clone();
        let (frames, end) = self.read_frames(range.clone(), self.tenants.window_bytes())?;
        let mut items = self.rereads.unaccounted.take()?.items;
        let text = "the gateway has lost the outcome of some records of this frame; the others have been delivered";
        for frame in &frames {
            let item = self.frame_item(frame, UNACCOUNTED, text);
            // All missing outcomes are counted with the first frame.
            self.quarantine(item, frame.seq, Owner::Batch { frame: frame.seq, items: std::mem::take(&mut items) });
        }

        if end < range.end {
            self.rereads.unaccounted = Some(Unaccounted { frames: end..range.end, items });
        } else {
            // `items` is 0 unless no frame could be read. The release ends the hold of `take_unaccounted`.
            self.tracker.finish(range.start, Outcome::Damaged, items);
            self.tracker.release(range.start);
        }
        Some(())
    }
}
