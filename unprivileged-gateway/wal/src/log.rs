//! The WAL of one signal.
//!
//! Invariants: `append` only fills the current [`crate::group`]; only the result of `commit` allows an acknowledgement; readers see
//! nothing past the synced end. Locks are taken in the order committer, intake, registry, shown. Appends are serialised by one lock.

use crate::commit::{Committer, Synced};
use crate::disk::Disk;
use crate::group::{Group, RunningTotals};
use crate::origin::{NodeId, Origin, ReceivedRange, Stream, Watermark, Watermarks};
use crate::record::{self, Codec, Epoch, Header, PAYLOAD_BYTES_MAX, kind};
use crate::recover::Recovery;
use crate::space::Space;
use crate::state::{Cursor, DestinationId, EVICTABLE_KIND, RegisteredDestination};
use crate::stats::{Stats, Waiting};
use crate::visible::VisibleState;
use bytes::BytesMut;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::*;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Appended and not yet committed: more than this is refused, whatever the disk is doing.
pub const PENDING_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX;
/// A segment that holds frames is rolled at this age.
pub const ROLL_AGE_NS: u64 = 60 * 1_000_000_000;
/// Recent commits kept in memory for readers, unless the options specify otherwise.
pub const TAIL_BYTES: usize = 8 << 20;

/// Parameters of a log.
pub struct LogOptions {
    /// "logs", "traces", ..., "quarantine", or a shard of one: known to [`Space`].
    pub name: String,
    /// The node that owns the log.
    pub node: NodeId,
    /// The current start.
    pub epoch: Epoch,
    /// The byte cap shared with the other logs.
    pub space: Arc<Space>,
    /// A segment is rolled when it is larger than this.
    pub segment_bytes: u64,
    /// Fresh random numbers: segment nonces, destination uids.
    pub nonce: Box<dyn FnMut() -> u64 + Send>,
    /// Recent commits kept in memory for readers.
    pub tail_bytes: usize,
    /// Delivered segments are kept this long while there is space, nanoseconds.
    pub retain_ns: u64,
    /// Destination kinds whose segments are deleted under pressure although they have not read them.
    pub evictable: Vec<String>,
}

impl LogOptions {
    /// Defaults: sizes from the space, no retention, and an evictable local view.
    pub fn new(
        name: &str,
        node: NodeId,
        epoch: Epoch,
        space: Arc<Space>,
        nonce: Box<dyn FnMut() -> u64 + Send>,
    ) -> Self {
        LogOptions {
            name: name.into(),
            node,
            epoch,
            segment_bytes: space.segment_bytes(name),
            space,
            nonce,
            tail_bytes: TAIL_BYTES,
            retain_ns: 0,
            evictable: vec![EVICTABLE_KIND.into()],
        }
    }
}

/// A frame to be appended.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewFrame<'a> {
    /// The payload as stored, in pieces.
    pub parts: &'a [&'a [u8]],
    /// Records inside.
    pub items: u32,
    /// How the payload is stored.
    pub codec: Codec,
    /// Its length once decoded.
    pub raw_len: u32,
    /// Nodes it has passed.
    pub hops: u8,
    /// Its position in the source, if the source is numbered.
    pub origin: Option<&'a Origin>,
    /// Destinations that need it no more.
    pub done: &'a [DestinationId],
    /// Unix nanoseconds.
    pub appended_at: u64,
    /// The frame that this one must not overtake: if that was refused, so is this. 0: none.
    pub after: u64,
}

/// The result of an append that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// Added to the open group with this sequence number; acknowledge when it is synced.
    New {
        /// Its number.
        seq: u64,
    },
    /// All of it is held already: discard it, and acknowledge when this seq is synced (0: already is).
    Duplicate {
        /// See [`Log::outcome`].
        seq: u64,
    },
    /// Something before it is missing: the sender goes back to this number, or declares a gap.
    Rewind {
        /// End of the contiguous part.
        to: u64,
    },
    /// Part of it is stored already: append only this range of the source, then what follows.
    Trim {
        /// First source byte that is new.
        from: u64,
        /// Behind the last.
        to: u64,
    },
}

/// Why a frame was refused. The sender still holds it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Refused {
    /// No space under the cap.
    #[error("log {log} is full ({:.0} % of its share of storage.max): waits for destinations to take what is held", fraction * 100.0)]
    Full {
        /// Which log.
        log: String,
        /// See [`crate::Pressure`].
        fraction: f64,
    },
    /// Intake is closed.
    #[error("log {log} does not accept writes: {why}")]
    Closed {
        /// Which log.
        log: String,
        /// What happened.
        why: String,
    },
    /// The frame it follows was refused: the sender goes back to that one.
    #[error("log {log} refused frame {after}, which this one follows: the sender goes back to it")]
    Overtakes {
        /// Which log.
        log: String,
        /// See [`NewFrame::after`].
        after: u64,
    },
    /// The frame exceeds the size limit.
    #[error("a frame of {bytes} bytes is too large for log {log} (limit {max}): send smaller batches")]
    TooLarge {
        /// Which log.
        log: String,
        /// Payload bytes offered.
        bytes: usize,
        /// Payload bytes possible.
        max: usize,
    },
}

/// Whether a sequence number may be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Wait.
    Pending,
    /// Acknowledge.
    Synced,
    /// Refuse: the sender still holds it.
    Refused,
}

/// What the next commit would write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct PendingBytes {
    /// In the open group, headers included.
    pub bytes: usize,
    /// In the open group.
    pub frames: u64,
    /// Cursors have moved since they were written.
    pub cursors: bool,
}

/// Why a log cannot be opened at all. A log on a failing disk does open, with its intake closed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The folder cannot be listed, or a segment not opened.
    #[error("log {log} cannot be read: {source}: check the disk and the permissions of its folder")]
    Unreadable {
        /// Which log.
        log: String,
        /// The system's error.
        source: std::io::Error,
    },
}

/// A thread-safe handle; clones share one log.
#[derive(Clone)]
pub struct Log(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) name: String,
    pub(crate) node: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) space: Arc<Space>,
    pub(crate) segment_bytes: u64,
    pub(crate) tail_bytes: usize,
    pub(crate) retain_ns: u64,
    pub(crate) evictable: Vec<String>,
    pub(crate) payload_max: usize,
    pub(crate) committer: Mutex<Committer>,
    pub(crate) intake: Mutex<AppendState>,
    pub(crate) registry: Mutex<Registry>,
    pub(crate) shown: Mutex<VisibleState>,
    /// All frames below it are synced or refused.
    pub(crate) synced_seq: AtomicU64,
    /// Speeds up seeks; may be missing or wrong.
    pub(crate) index: Mutex<Option<Arc<crate::Index>>>,
    /// A frame was refused for lack of space, or the disk is full: the next commit tries to free some.
    pub(crate) out_of_space: AtomicBool,
}

/// The state of appending.
pub(crate) struct AppendState {
    pub(crate) group: Group,
    pub(crate) totals: RunningTotals,
    pub(crate) marks: Watermarks,
    pub(crate) closed: Option<String>,
    /// Written groups that no reader needs any more.
    pub(crate) spares: Vec<BytesMut>,
}

/// The registered destinations.
#[derive(Default)]
pub(crate) struct Registry {
    pub(crate) by_uid: BTreeMap<u64, RegisteredDestination>,
    /// Tombstones that are not yet synced: still consulted before anything is deleted.
    pub(crate) leaving: Vec<RegisteredDestination>,
}

impl Registry {
    pub(crate) fn find(&self, id: &DestinationId) -> Option<&RegisteredDestination> {
        self.by_uid.values().find(|d| d.id() == *id)
    }
    pub(crate) fn find_mut(&mut self, id: &DestinationId) -> Option<&mut RegisteredDestination> {
        self.by_uid.values_mut().find(|d| d.id() == *id)
    }
}

/// Ignores poisoning: the committer aborts the process on a panic, and nothing else leaves these structures half-changed.
pub(crate) fn lock<T>(m: &Mutex<T>) -> MutexGuard<'_, T> {
    m.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Log {
    /// Reads the folder, copies the tail, begins a segment. On a disk that cannot be written it opens with its intake
    /// closed: what is held can be read, sent and deleted.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions, now: u64) -> Result<(Log, Recovery), OpenError> {
        let log = options.name.clone();
        crate::open::open(disk, options, now).map_err(|source| OpenError::Unreadable { log, source })
    }

    /// Appends a frame to the group. Copies once; never waits for the disk.
    pub fn append(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.append_frame(frame, true)
    }

    /// Appends a frame regardless of the log's share of the space. The caller bounds the excess.
    pub fn append_beyond_cap(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.append_frame(frame, false)
    }

    fn append_frame(&self, frame: NewFrame<'_>, is_capped: bool) -> Result<Appended, Refused> {
        let inner = &*self.0;
        let max = if is_capped { inner.payload_max } else { PAYLOAD_BYTES_MAX };
        let payload: usize = frame.parts.iter().map(|p| p.len()).sum();
        if payload > max || frame.parts.len() > u16::MAX as usize {
            return Err(Refused::TooLarge { log: inner.name.clone(), bytes: payload, max });
        }
        // Outside the lock, which all receiving threads share.
        let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
        frame.parts.iter().for_each(|part| hasher.update(part));
        let hash = hasher.digest128();
        let mut intake = lock(&inner.intake);
        if let Some(why) = &intake.closed {
            return Err(Refused::Closed { log: inner.name.clone(), why: why.clone() });
        }
        // Checked under the intake's lock, which is also held while a closing intake refuses frames, so no refusal is missed.
        if frame.after > 0 && lock(&inner.shown).has_refused(frame.after) {
            return Err(Refused::Overtakes { log: inner.name.clone(), after: frame.after });
        }
        if let Some(origin) = frame.origin
            && let Some(answer) = known(&intake.marks, origin, || inner.shown_covers(origin), intake.totals.next_seq)
        {
            return Ok(answer);
        }
        let ext = record::write_ext(frame.origin, frame.done);
        if ext.len() > u16::MAX as usize {
            return Err(Refused::TooLarge { log: inner.name.clone(), bytes: ext.len(), max: u16::MAX as usize });
        }
        inner.check_capacity(&intake, Group::cost(ext.len(), payload), is_capped)?;
        let totals = intake.totals;
        let header = Header {
            kind: kind::FRAME,
            version: record::VERSION,
            codec: frame.codec,
            hops: frame.hops,
            payload_len: payload as u32,
            ext_len: ext.len() as u16,
            synced: 0,
            seq: totals.next_seq,
            epoch: inner.epoch,
            items: frame.items,
            raw_len: frame.raw_len,
            appended_at: frame.appended_at,
            items_before: totals.items,
            bytes_before: totals.bytes,
            hash,
            payload_crc: 0,
        };
        intake.group.push(&header, &ext, frame.parts, &totals, false);
        if let Some(origin) = frame.origin {
            let seen = ReceivedRange::of(origin, frame.appended_at);
            seen.apply(&mut intake.marks);
            intake.group.seen.push(seen);
        }
        intake.totals.next_seq += 1;
        intake.totals.items += u64::from(frame.items);
        intake.totals.bytes += payload as u64;
        Ok(Appended::New { seq: totals.next_seq })
    }

    /// "logs", "traces", ..., "quarantine".
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// What the next commit would write.
    pub fn pending(&self) -> PendingBytes {
        let (bytes, frames) = {
            let intake = lock(&self.0.intake);
            (intake.group.buf.len(), intake.group.frames)
        };
        let cursors = lock(&self.0.registry).by_uid.values().any(RegisteredDestination::has_unsaved_cursor);
        PendingBytes { bytes, frames, cursors }
    }

    /// Whether a sequence number may be acknowledged now. 0 is synced: see [`Appended::Duplicate`].
    pub fn outcome(&self, seq: u64) -> Outcome {
        // The end is read first: a number below it whose refusal is not yet listed cannot exist, because refusals are
        // listed before the end moves over them.
        if seq >= self.0.synced_seq.load(Acquire) {
            return Outcome::Pending;
        }
        if lock(&self.0.shown).has_refused(seq) { Outcome::Refused } else { Outcome::Synced }
    }

    /// One write and one sync for the open group, the moved cursors and other pending state; rolls and deletes segments. Does no I/O when there is
    /// nothing to do. One caller at a time; appends continue meanwhile.
    pub fn commit(&self, now: u64) -> Result<Synced, crate::CommitFailed> {
        self.0.commit(now)
    }

    /// Bytes in memory: the open group, spare buffers, and the groups kept for readers.
    pub fn memory_bytes(&self) -> usize {
        let intake = lock(&self.0.intake);
        let buffers: usize = intake.spares.iter().chain([&intake.group.buf]).map(BytesMut::capacity).sum();
        buffers + lock(&self.0.shown).chunk_bytes
    }

    /// Frees spare buffers, and the groups that every destination has passed.
    pub fn release_memory(&self) {
        let mut intake = lock(&self.0.intake);
        intake.spares.clear();
        if intake.group.buf.is_empty() {
            intake.group.buf = BytesMut::new();
        }
        let passed = lock(&self.0.registry).by_uid.values().map(|d| d.cursor.seq).min().unwrap_or(u64::MAX);
        let mut shown = lock(&self.0.shown);
        while let Some(group) = shown.chunks.pop_front_if(|group| group.next_seq <= passed) {
            shown.chunk_bytes -= group.capacity;
        }
    }

    /// The cursor of a registered destination.
    pub fn cursor(&self, d: &DestinationId) -> Option<Cursor> {
        lock(&self.0.registry).find(d).map(|r| r.cursor)
    }

    /// The cursor of a registered destination as it is on the disk.
    pub fn cursor_synced(&self, d: &DestinationId) -> Option<Cursor> {
        lock(&self.0.registry).find(d).and_then(|r| r.synced)
    }

    /// The first number of the segment in which `seq` is, or would be; 0: before everything held.
    pub fn segment_of(&self, seq: u64) -> u64 {
        let shown = lock(&self.0.shown);
        shown.segments.iter().rev().find(|s| s.first_seq <= seq).map_or(0, |s| s.first_seq)
    }

    /// Whether nothing can be written at the moment.
    pub fn is_closed(&self) -> bool {
        lock(&self.0.shown).closed.is_some()
    }

    /// Moves a cursor in memory: `seq` is the lowest unfinished one, `items` were finished since the last call. It is written with the next commit. A
    /// cursor never goes back and never passes the synced end.
    pub fn advance(&self, d: &DestinationId, seq: u64, items: u64, sent_upto: u64) {
        let mut registry = lock(&self.0.registry);
        let Some(r) = registry.find_mut(d) else { return };
        let shown = lock(&self.0.shown);
        let seq = seq.min(shown.totals.next_seq);
        r.cursor.sent_upto = r.cursor.sent_upto.max(sent_upto);
        if seq <= r.cursor.seq {
            return;
        }
        let (items, bytes) = match shown.place(seq) {
            Some(p) => (p.items_before, p.bytes_before),
            None => shown.estimate(&r.cursor, items),
        };
        let (items, bytes) = (items.max(r.cursor.items), bytes.max(r.cursor.bytes));
        r.cursor = Cursor { seq, items, bytes, sent_upto: r.cursor.sent_upto };
    }

    /// A destination's backlog; empty for an unknown one.
    pub fn waiting(&self, d: &DestinationId) -> Waiting {
        let registry = lock(&self.0.registry);
        registry.find(d).map_or(Waiting::default(), |r| lock(&self.0.shown).waiting(&r.cursor))
    }

    /// The appended ranges of a stream; the intake deduplicates against them.
    pub fn watermark(&self, stream: &Stream) -> Option<Watermark> {
        lock(&self.0.intake).marks.get(stream).cloned()
    }

    /// The appended ranges of the selected streams.
    pub fn marks(&self, of: &dyn Fn(&Stream) -> bool) -> Vec<Watermark> {
        lock(&self.0.intake).marks.iter().filter(|(stream, _)| of(stream)).map(|(_, mark)| mark.clone()).collect()
    }

    /// The synced ranges of the selected streams.
    pub fn marks_synced(&self, of: &dyn Fn(&Stream) -> bool) -> Vec<Watermark> {
        lock(&self.0.shown).marks.iter().filter(|(stream, _)| of(stream)).map(|(_, mark)| mark.clone()).collect()
    }

    /// The synced ranges of a stream: only these may be acknowledged.
    pub fn synced_watermark(&self, stream: &Stream) -> Option<Watermark> {
        lock(&self.0.shown).marks.get(stream).cloned()
    }

    /// The sender declares where a stream begins: the range before the first stored item is then missing, not unknown.
    pub fn set_stream_start(&self, stream: &Stream, first: u64) {
        lock(&self.0.intake).marks.entry(stream.clone()).or_default().begin(first);
        lock(&self.0.shown).marks.entry(stream.clone()).or_default().begin(first);
    }

    /// Forgets streams that their senders no longer list. Takes effect with the next snapshot.
    pub fn forget_streams(&self, keep: &dyn Fn(&Stream, &Watermark) -> bool) {
        let mut intake = lock(&self.0.intake);
        let pending: Vec<Stream> = intake.group.seen.iter().map(|s| s.stream.clone()).collect();
        let stays = |s: &Stream, m: &Watermark| keep(s, m) || pending.contains(s);
        intake.marks.retain(|s, m| stays(s, m));
        lock(&self.0.shown).marks.retain(|s, m| stays(s, m));
    }

    /// The sender declares that it cannot supply `[from, to)` of a stream. Stored in order with the frames, so that the
    /// mark moves over the gap only together with its record.
    pub fn gap(&self, stream: &Stream, from: u64, to: u64, reason: &str, now: u64) -> Result<(), Refused> {
        let inner = &*self.0;
        let mut intake = lock(&inner.intake);
        if let Some(why) = &intake.closed {
            return Err(Refused::Closed { log: inner.name.clone(), why: why.clone() });
        }
        let seen =
            ReceivedRange { stream: stream.clone(), from, to, at: now, text: reason.chars().take(200).collect() };
        let payload = crate::state::gap_payload(&seen);
        let totals = intake.totals;
        intake.group.push_state(kind::GAP, &payload, inner.epoch, &totals, now);
        let seen = ReceivedRange { text: String::new(), ..seen };
        seen.apply(&mut intake.marks);
        intake.group.seen.push(seen);
        Ok(())
    }

    /// Cursors and segment table on a line, for a test that failed.
    #[cfg(feature = "testing")]
    pub fn describe(&self) -> String {
        let registry = lock(&self.0.registry);
        let shown = lock(&self.0.shown);
        let cursors: Vec<String> =
            registry.by_uid.values().map(|r| format!("{} {:?} synced {:?}", r.id(), r.cursor, r.synced)).collect();
        let segment = |s: &crate::recover::Segment| {
            format!("[{} seq {}..{} to {} of {}]", s.n, s.first_seq, s.upper, s.end, s.file_bytes)
        };
        let segments: Vec<String> = shown.segments.iter().map(segment).collect();
        format!("{cursors:?} {:?} {segments:?} closed {:?} refused {:?}", shown.totals, shown.closed, shown.refused)
    }

    /// Current statistics.
    pub fn stats(&self) -> Stats {
        let inner = &*self.0;
        let next_seq = lock(&inner.intake).totals.next_seq;
        let registry = lock(&inner.registry);
        let shown = lock(&inner.shown);
        let destinations = registry.by_uid.values().map(|r| shown.destination(r)).collect();
        Stats {
            bytes: shown.bytes(),
            segments: shown.segments.len(),
            next_seq,
            synced_seq: inner.synced_seq.load(Acquire),
            items: shown.totals.items,
            oldest_seq: shown.segments.first().map_or(next_seq, |s| s.first_seq),
            closed: shown.closed.clone(),
            damage: shown.damage.clone(),
            destinations,
            pressure: inner.space.pressure(&inner.name),
            commits: shown.commits,
            rolls: shown.rolls,
            deleted: shown.deleted,
            failures: shown.failures,
        }
    }
}

/// Checks a frame's origin against the watermarks. `None`: it is new and has to be stored.
fn known(marks: &Watermarks, origin: &Origin, synced: impl Fn() -> bool, next_seq: u64) -> Option<Appended> {
    let (stream, from, to) = origin.range();
    let mark = marks.get(&stream)?;
    if mark.covers(from, to) {
        // Already appended: it is acknowledged with the open group, or immediately if it is synced.
        return Some(Appended::Duplicate { seq: if synced() { 0 } else { next_seq.saturating_sub(1) } });
    }
    match origin {
        Origin::Gateway { .. } => mark.contiguous_end().filter(|end| from > *end).map(|to| Appended::Rewind { to }),
        Origin::LogBytes { .. } => {
            let (a, b) = mark.trim(from, to);
            ((a, b) != (from, to)).then_some(Appended::Trim { from: a, to: b })
        }
        Origin::Stack { .. } | Origin::Journal { .. } => None,
    }
}

impl Inner {
    fn shown_covers(&self, origin: &Origin) -> bool {
        let (stream, from, to) = origin.range();
        lock(&self.shown).marks.get(&stream).is_some_and(|m| m.covers(from, to))
    }

    fn check_capacity(&self, intake: &AppendState, cost: u64, is_capped: bool) -> Result<(), Refused> {
        let held = intake.group.buf.len();
        if held + cost as usize > PENDING_BYTES_MAX {
            let why = format!("{held} bytes wait for the disk, which is slower than the senders");
            return Err(Refused::Closed { log: self.name.clone(), why });
        }
        if !is_capped || self.space.fits(&self.name, held as u64 + cost) {
            return Ok(());
        }
        self.out_of_space.store(true, Release);
        let fraction = self.space.pressure_with(&self.name, held as u64).fraction;
        Err(Refused::Full { log: self.name.clone(), fraction })
    }
}
