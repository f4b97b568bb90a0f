//! Resolves quarantined items for a replay or a purge, and frees their space.
//!
//! An item is *resolved* once it has been replayed or purged. The *operator's cursor* keeps the items after it on the
//! disk. A *marker* is a frame that lists resolved items by their hashes, or that renames a destination.
//!
//! Resolved items at the beginning are released by moving the operator's cursor, and the others get a marker. A WAL can
//! only be deleted from its beginning, so if many resolved items follow an unresolved one, the unresolved items are
//! copied to the end in order, which gives them new sequence numbers.
//!
//! Invariant: an item is released only after its copy is synced, and never if a read has failed before it.
//!
//! Limitations: a crash or a disk failure while copying leaves up to [`COPY_BYTES`] of duplicate items. Markers and
//! copies may exceed the quarantine's share by a few segments until the copying ends. Everything here blocks on the
//! disk, and only one [`Resolver`] may exist at a time.

use super::{Header, Markers, QuarantineLog, encoding_failed, frame, head, markers, open, refusal};
use crate::incoming::{Refusal, RefusalReason};
use bytes::Bytes;
use frames::quarantine::{frames, quarantine_start};
use std::io;
use std::time::{Duration, Instant};
use telemetry::now_ns;
use wal::inspect::LogView;
use wal::{DestinationId, Frame, QUARANTINE};

/// Progress is saved after this time or this many hashes, which bounds what an interrupted replay sends again.
const SAVE_EVERY: Duration = Duration::from_secs(1);
const HASHES_MAX: usize = 65_536;
/// Items are copied only if that frees this many bytes and the quarantine's size divided by [`GARBAGE_DIVISOR`].
const GARBAGE_BYTES_MIN: u64 = 64 << 10;
const GARBAGE_DIVISOR: u64 = 16;
/// The size of the items that are copied per sync.
const COPY_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Compaction {
    Always,
    IfWorthwhile,
}

/// Selects quarantined items. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The current name of the items' destination.
    pub destination: Option<DestinationId>,
    /// The id of one item, as shown in the list.
    pub id: Option<u64>,
}

impl Selection {
    /// Returns the header and the rejected bytes of an item, if it is selected.
    pub fn of<'a>(&self, item: &'a StoredItem) -> Option<&'a (Header, Bytes)> {
        let content @ (header, _) = item.content.as_ref()?;
        let has_id = self.id.is_none_or(|id| id == item.frame.seq);
        let has_destination = self.destination.as_ref().is_none_or(|id| id.as_str() == header.destination);
        if has_id && has_destination { Some(content) } else { None }
    }
}

/// An unresolved item.
pub struct StoredItem {
    frame: Frame,
    /// The header has the destination's current name. It is `None` if only another version can decode the item.
    content: Option<(Header, Bytes)>,
}

impl StoredItem {
    pub(super) fn stored_bytes(&self) -> u64 {
        self.frame.payload.len() as u64
    }
}

pub(super) fn read_failed(error: io::Error) -> Refusal {
    refusal(RefusalReason::DiskFailed, format!("cannot read the {QUARANTINE}: {error}; check the disk, and try again"))
}

/// Returns the unresolved items, oldest first. After an error they are incomplete, so the caller must stop.
pub fn unresolved(view: &LogView) -> Result<impl Iterator<Item = Result<StoredItem, Refusal>>, Refusal> {
    let start = quarantine_start(view);
    let mut markers = Markers::default();
    for frame in frames(view, start) {
        let frame = frame.map_err(read_failed)?;
        markers.read(frame.seq, &frame.payload);
    }
    Ok(unresolved_with(view, markers))
}

/// Like [`unresolved`], for a caller that has all markers of `view`.
pub(super) fn unresolved_with(
    view: &LogView,
    mut markers: Markers,
) -> impl Iterator<Item = Result<StoredItem, Refusal>> {
    frames(view, quarantine_start(view)).filter_map(move |frame| match frame {
        Ok(frame) => unresolved_item(frame, &mut markers).map(Ok),
        Err(error) => Some(Err(read_failed(error))),
    })
}

fn unresolved_item(frame: Frame, markers: &mut Markers) -> Option<StoredItem> {
    let is_marker = markers.read(frame.seq, &frame.payload);
    if is_marker || markers.is_resolved(frame.hash) {
        return None;
    }
    let content = open(&frame.payload)
        .map(|(header, bytes)| (markers.renamed(frame.seq, header), frame.payload.slice_ref(bytes)));
    Some(StoredItem { frame, content })
}

/// A place in the WAL to which the operator's cursor can move.
#[derive(Clone, Copy, Default)]
struct Position {
    seq: u64,
    /// The number of records that were ever appended before `seq`.
    items_before: u64,
}

impl Position {
    fn before(frame: &Frame) -> Position {
        Position { seq: frame.seq, items_before: frame.items_before }
    }

    fn after(frame: &Frame) -> Position {
        Position { seq: frame.seq + 1, items_before: frame.items_before + u64::from(frame.items) }
    }
}

/// Records which items have been resolved. Pass each item of [`unresolved`] to [`Resolver::note`], in order.
pub struct Resolver<'a> {
    quarantine: &'a QuarantineLog,
    resolved_upto: Position,
    /// Whether an item has stayed unresolved. The cursor cannot pass it.
    has_kept_any: bool,
    /// The hashes of the resolved items after that one, for the next marker.
    hashes: Vec<u128>,
    saved_at: Instant,
}

impl<'a> Resolver<'a> {
    pub fn new(quarantine: &'a QuarantineLog) -> Resolver<'a> {
        Resolver {
            quarantine,
            resolved_upto: Position::default(),
            has_kept_any: false,
            hashes: Vec::new(),
            saved_at: Instant::now(),
        }
    }

    /// Returns whether everything so far has been saved.
    /// Until the first unresolved item, the cursor follows the items. Resolved ones after it need a marker.
    pub fn note(&mut self, StoredItem { frame, .. }: &StoredItem, is_resolved: bool) -> Result<bool, Refusal> {
        if self.has_kept_any {
            if is_resolved {
                self.hashes.push(frame.hash);
            }
        } else if is_resolved {
            self.resolved_upto = Position::after(frame);
        } else {
            self.resolved_upto = Position::before(frame);
            self.has_kept_any = true;
        }

        let is_due = self.saved_at.elapsed() >= SAVE_EVERY || self.hashes.len() >= HASHES_MAX;
        if is_due {
            self.save()?;
        }
        Ok(is_due)
    }

    /// Saves the remaining progress and frees the space. Call it after the last item of `view`.
    pub fn finish(mut self, view: &LogView) -> Result<(), Refusal> {
        if !self.has_kept_any {
            self.resolved_upto = Position { seq: view.next_seq, items_before: view.items };
        }
        self.save()?;
        if let Err(error) = self.quarantine.compact(Compaction::IfWorthwhile) {
            tracing::warn!(%error, "failed to free quarantine space; the next replay or purge will retry");
        }
        self.quarantine.count();
        Ok(())
    }

    /// Saves the progress so far. Call it instead of [`Resolver::finish`] if the remaining items cannot be read.
    pub fn save(&mut self) -> Result<(), Refusal> {
        if !self.hashes.is_empty() {
            self.quarantine.mark_resolved(&self.hashes)?;
            self.hashes.clear();
        }
        let Position { seq, items_before } = self.resolved_upto;
        self.quarantine.release_up_to(seq, items_before);
        self.saved_at = Instant::now();
        Ok(())
    }
}

impl QuarantineLog {
    /// Marks items as resolved by the hashes of their frames, also in a full quarantine. It returns after the sync.
    pub fn mark_resolved(&self, frames: &[u128]) -> Result<(), Refusal> {
        self.append_marker(&markers::resolution(frames, now_ns()).map_err(encoding_failed)?)
    }

    /// Moves the operator's cursor to `seq`, before which `items_before` records were ever appended.
    pub(super) fn release_up_to(&self, seq: u64, items_before: u64) {
        let id = QuarantineLog::retaining_destination().id();
        let passed = self.log().cursor(&id).unwrap_or_default().items;
        self.log().advance(&id, seq, items_before.saturating_sub(passed), seq);
    }

    /// Deletes the bytes of the items that have been replayed or purged. No replay or purge may run meanwhile.
    pub(crate) fn erase_resolved(&self) -> Result<(), Refusal> {
        self.compact(Compaction::Always)?;
        self.log().purge(now_ns()).map_err(|error| refusal(RefusalReason::Closed, error.to_string()))
    }

    /// Copies the unresolved items to the end of the WAL and releases the originals.
    fn compact(&self, when: Compaction) -> Result<(), Refusal> {
        let log = self.log();
        let view = LogView::live(log).map_err(read_failed)?;
        // The segment that holds the cursor is kept whole, including its released items.
        let first_held = log.segment_of(quarantine_start(&view));
        let mut held = 0;
        for frame in frames(&view, first_held) {
            held += frame.map_err(read_failed)?.payload.len() as u64;
        }
        let mut needed = 0;
        for item in unresolved(&view)? {
            needed += item?.frame.payload.len() as u64;
        }
        let garbage_min = if when == Compaction::Always { 1 } else { GARBAGE_BYTES_MIN.max(held / GARBAGE_DIVISOR) };
        if held.saturating_sub(needed) < garbage_min {
            return Ok(());
        }

        let roll = || log.roll(now_ns()).map_err(|e| refusal(RefusalReason::Closed, e.to_string()));
        // The copies must not share a segment with the items that will be deleted.
        roll()?;
        let mut copies = Vec::new();
        let mut copied_upto = Position::default();
        for item in unresolved(&view)? {
            let item = match item {
                Ok(item) => item,
                // The originals of the copies so far would otherwise stay as duplicates.
                Err(error) => return self.release_copied(copies, copied_upto).and(Err(error)),
            };
            copies.push(self.append_copy(&item)?);
            copied_upto = Position::after(&item.frame);
            if log.pending().bytes >= COPY_BYTES || copies.len() >= HASHES_MAX {
                self.release_copied(std::mem::take(&mut copies), copied_upto)?;
            }
        }

        self.release_copied(copies, Position { seq: view.next_seq, items_before: view.items })?;
        // A segment is deleted once two newer ones exist.
        roll()
    }

    /// Syncs copies, and then releases the originals before a position.
    fn release_copied(&self, copies: Vec<u64>, upto: Position) -> Result<(), Refusal> {
        self.sync_now(copies)?;
        self.release_up_to(upto.seq, upto.items_before);
        Ok(())
    }

    fn append_copy(&self, StoredItem { frame: stored, content }: &StoredItem) -> Result<u64, Refusal> {
        // The copy follows the rename markers, so it needs the current name.
        let (head, bytes) = match content {
            Some((header, bytes)) => (head(header).map_err(encoding_failed)?, bytes),
            None => (Vec::new(), &stored.payload),
        };
        self.append_beyond_cap(frame(&[&head, bytes], stored.items, stored.appended_at))
    }
}
