//! The WAL of one signal.
//!
//! Invariants: `append` only fills the current [`crate::group`]; only the result of `commit` allows an acknowledgement;
//! readers see nothing past the synced end. Locks are taken in the order `committer`, `intake`, `registry`, `visible`.
//! Appends are serialised by one lock.
//!
//! A *frame* is the payload of one request, and `items` are the telemetry records in it. The *open group* buffers the
//! frames until the next commit. `marks` are the [`Watermark`]s by which a frame that is sent twice is recognised.

use crate::disk::{Disk, DiskFile};
use crate::group::{CommitGroup, RunningTotals, SegmentRef};
use crate::origin::{Epoch, FrameOrigin, NodeId, ReceivedRange, Stream, Watermark, Watermarks};
use crate::record::{self, Codec, Header, PAYLOAD_BYTES_MAX, kind};
use crate::space::Space;
use crate::state::{Cursor, DestinationId, EVICTABLE_KIND, RegisteredDestination};
use crate::stats::{Stats, Waiting};
use crate::visible::VisibleState;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The maximum size of the frames that are appended but not yet committed. Further frames are refused.
pub const PENDING_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX;
/// The default of [`LogOptions::roll_age_ns`].
pub const ROLL_AGE_NS: u64 = 60 * 1_000_000_000;
/// The default of [`LogOptions::tail_bytes`].
pub const TAIL_BYTES: usize = 8 << 20;
/// A destination whose cursor lags by more than this many times `tail_bytes` is assumed to read from the disk. The
/// cursor follows the reader only when the backend has responded.
pub(crate) const LAGGING_TAILS: u64 = 2;

pub struct LogOptions {
    /// The name under which [`Space`] knows the WAL: a signal, "quarantine", or a shard.
    pub name: String,
    pub node: NodeId,
    /// The epoch of the current start.
    pub epoch: Epoch,
    /// The size limit that is shared with the other WALs.
    pub space: Arc<Space>,
    /// A segment is rolled when it is larger than this.
    pub segment_bytes: u64,
    /// A segment that holds frames is rolled at this age.
    pub roll_age_ns: u64,
    /// Generates random numbers for segment nonces and destination UIDs.
    pub nonce: Box<dyn FnMut() -> u64 + Send>,
    /// The maximum size of the recent commits that are kept in memory for readers. Their buffers may be twice as large.
    pub tail_bytes: usize,
    /// How long delivered segments are kept while there is space.
    pub retain_ns: u64,
    /// The newest delivered frames that are kept while there is space, even without `retain_ns`.
    pub recent: RecentFrames,
    /// The kinds of destination whose unread segments are deleted under pressure.
    pub evictable: Vec<String>,
    /// The initial value of [`Log::pin`].
    pub pinned_seq: u64,
    /// Measures ages. Without it, an age is the difference to the time that the caller passes.
    pub earliest_time: Option<EarliestTime>,
}

/// Returns the lowest time that the clock has shown within an age, so that a step of the clock deletes nothing.
pub type EarliestTime = Box<dyn Fn(u64) -> u64 + Send + Sync>;

/// Selects the frames that are both within an age and among the newest payload bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentFrames {
    pub age_ns: u64,
    pub bytes: u64,
}

impl LogOptions {
    /// Returns the default options: the segment size from `space`, no retention, and an evictable local view.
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
            roll_age_ns: ROLL_AGE_NS,
            space,
            nonce,
            tail_bytes: TAIL_BYTES,
            retain_ns: 0,
            recent: RecentFrames::default(),
            evictable: vec![EVICTABLE_KIND.into()],
            pinned_seq: u64::MAX,
            earliest_time: None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct NewFrame<'a> {
    /// The payload as it is stored. The parts are concatenated.
    pub parts: &'a [&'a [u8]],
    /// The number of records in the payload.
    pub items: u32,
    pub codec: Codec,
    /// The length of the payload after decompression.
    pub raw_len: u32,
    /// The number of gateways that the frame has passed.
    pub hops: u8,
    /// The frame's position in its source, if the source is numbered.
    pub origin: Option<&'a FrameOrigin>,
    /// The destinations that no longer need the frame.
    pub done: &'a [DestinationId],
    /// The time in Unix nanoseconds.
    pub appended_at: u64,
    /// The source's previous frame, or 0. If that one was refused, this one is refused too, which preserves order.
    pub after: u64,
    /// Whether a frame of another gateway may be stored before that gateway's earlier ones.
    pub may_overtake: bool,
    /// The data in the form in which it arrived. It is not written, so only readers that keep up get it.
    pub original: Option<&'a [u8]>,
}

/// The space that an append may use.
#[derive(Clone, Copy, PartialEq)]
enum Room {
    /// Only the WAL's share of `storage.max`.
    Share,
    /// Any free space on the disk.
    BeyondShare,
    /// Also the space that was set aside for a full disk.
    Reserve,
}

/// The result of an append that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The frame was added to the open group. Acknowledge it when `seq` is synced.
    New { seq: u64 },
    /// The frame is already stored. Acknowledge it when `seq` is synced, or immediately if `seq` is 0.
    Duplicate { seq: u64 },
    /// Earlier frames are missing. The sender must resend from `to`, the end of the contiguous range, or declare a gap.
    Rewind { to: u64 },
    /// Part of the frame is already stored. Append only the source bytes `[from, to)`, then the bytes that follow.
    Trim { from: u64, to: u64 },
}

/// The reason why a frame was refused. The sender still has it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Refused {
    /// The WAL has used its share of the size limit.
    #[error("the {log} WAL is full ({:.0} % of its share of storage.max); waiting for the backlog to be \
        delivered", fraction * 100.0)]
    Full {
        log: String,
        /// The used fraction of the WAL's capacity; see [`crate::Pressure`].
        fraction: f64,
    },
    #[error("the {log} WAL does not accept writes: {why}")]
    Closed { log: String, why: String },
    /// The source's previous frame ([`NewFrame::after`]) was refused.
    #[error("the {log} WAL refused the preceding frame {after}; the sender must resend that frame first")]
    Overtakes { log: String, after: u64 },
    #[error("a frame of {bytes} bytes is too large for the {log} WAL (maximum {max}); send smaller batches")]
    TooLarge { log: String, bytes: usize, max: usize },
}

/// Whether a sequence number may be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The frame is not yet synced.
    Pending,
    /// The frame may be acknowledged.
    Synced,
    /// The frame must be refused, so that the sender keeps it.
    Refused,
}

/// The data that the next commit would write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct PendingBytes {
    /// The size of the open group, including headers.
    pub bytes: usize,
    /// The number of frames in the open group.
    pub frames: u64,
    /// Whether a cursor has moved since it was last written.
    pub cursors: bool,
}

/// A thread-safe handle to a WAL. Clones refer to the same WAL.
#[derive(Clone)]
pub struct Log(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) name: String,
    pub(crate) node: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) space: Arc<Space>,
    pub(crate) segment_bytes: u64,
    pub(crate) roll_age_ns: u64,
    pub(crate) tail_bytes: usize,
    pub(crate) retain_ns: u64,
    pub(crate) recent: RecentFrames,
    pub(crate) evictable: Vec<String>,
    pub(crate) pinned_seq: AtomicU64,
    pub(crate) is_held_by_pin: AtomicBool,
    pub(crate) earliest_time: Option<EarliestTime>,
    pub(crate) payload_max: usize,
    pub(crate) committer: Mutex<Committer>,
    pub(crate) intake: Mutex<AppendState>,
    pub(crate) registry: Mutex<Registry>,
    pub(crate) visible: Mutex<VisibleState>,
    /// All frames below this number are synced or refused.
    pub(crate) synced_seq: AtomicU64,
    /// The payload bytes up to the newest frame that any reader has read.
    pub(crate) read_bytes: AtomicU64,
    /// The index speeds up seeks, but may be missing or wrong.
    pub(crate) index: Mutex<Option<Arc<crate::Index>>>,
    /// Whether a frame was refused for lack of space, or the disk is full. The next commit then tries to free space.
    pub(crate) out_of_space: AtomicBool,
}

/// State used by the commit thread only.
pub(crate) struct Committer {
    pub(crate) nonce: Box<dyn FnMut() -> u64 + Send>,
    pub(crate) file: Option<Arc<dyn DiskFile>>,
    pub(crate) place: SegmentRef,
    /// The offset up to which the current segment is written and synced.
    pub(crate) end: u64,
    pub(crate) opened_at: u64,
    pub(crate) holds_frames: bool,
    /// The highest segment number that has been used.
    pub(crate) newest: u64,
    /// Whether the name of a new segment is not yet synced.
    pub(crate) dir_dirty: bool,
    /// Whether the removal of a segment is not yet synced.
    pub(crate) removal_pending: bool,
    /// The segments whose snapshot is synced, in ascending order.
    pub(crate) with_snapshot: Vec<u64>,
    /// Whether the destinations have been registered since the start. Nothing is deleted before that.
    pub(crate) destinations_registered: bool,
    /// Whether unknown destinations start at the oldest frame, because some of the state was unreadable.
    pub(crate) start_unknown_at_oldest: bool,
    /// The error after two consecutive failures. While it is set, nothing is written until `reopen`.
    pub(crate) write_error: Option<String>,
    /// Whether a later version wrote one of the segments. If so, nothing is written or deleted.
    pub(crate) frozen: bool,
    /// Whether removing a delivered segment failed, in which case rolling would free nothing.
    pub(crate) delete_failed: bool,
    /// Whether the reserve was released because the disk is full.
    pub(crate) reserve_used: bool,
    pub(crate) reserve_bytes: u64,
    /// The kind and payload of each state record that is written with the next group.
    pub(crate) state_records: Vec<(u8, Vec<u8>)>,
    /// Deleted segments that have reappeared after a power cut, and must be removed again.
    pub(crate) stale_segments: Vec<u64>,
}

/// The state that appends modify.
pub(crate) struct AppendState {
    pub(crate) group: CommitGroup,
    pub(crate) totals: RunningTotals,
    pub(crate) marks: Watermarks,
    /// The reason why appends are refused, if they are.
    pub(crate) closed: Option<String>,
    /// Whether the disk still accepts writes while the intake is closed.
    pub(crate) lacks_only_reserve: bool,
    /// Buffers for reuse, from written groups that no reader needs any more.
    pub(crate) spares: Vec<BytesMut>,
}

#[derive(Default)]
pub(crate) struct Registry {
    pub(crate) by_uid: BTreeMap<u64, RegisteredDestination>,
    /// Removed destinations whose tombstones are not yet synced. They still prevent deletion.
    pub(crate) leaving: Vec<RegisteredDestination>,
}

impl Registry {
    /// Returns the sequence number below which every destination has finished all frames.
    pub(crate) fn passed(&self) -> u64 {
        self.by_uid.values().map(|d| d.cursor.seq).min().unwrap_or(u64::MAX)
    }
    pub(crate) fn find(&self, id: &DestinationId) -> Option<&RegisteredDestination> {
        self.by_uid.values().find(|d| d.id() == *id)
    }
    pub(crate) fn find_mut(&mut self, id: &DestinationId) -> Option<&mut RegisteredDestination> {
        self.by_uid.values_mut().find(|d| d.id() == *id)
    }
}

impl Log {
    /// Appends a frame to the open group. It copies the payload once and never waits for the disk.
    pub fn append(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.append_frame(frame, None, Room::Share)
    }

    /// Appends a frame regardless of the WAL's share of the space. The caller bounds the excess.
    pub fn append_beyond_cap(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.append_frame(frame, None, Room::BeyondShare)
    }

    /// Like [`Log::append_beyond_cap`], but on a full disk it may also use the space of the released reserve. It is for
    /// a frame that must be stored before a larger one can be deleted.
    pub fn append_into_reserve(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.append_frame(frame, None, Room::Reserve)
    }

    /// Appends a frame and, if that is new, a companion without records. One sync covers both or neither.
    pub fn append_with(&self, frame: NewFrame<'_>, companion: &[u8]) -> Result<Appended, Refused> {
        self.append_frame(frame, Some(companion), Room::Share)
    }

    /// Keeps the frames from `seq` on, whatever the destinations have passed. This is not saved.
    pub fn pin(&self, seq: u64) {
        self.0.pinned_seq.store(seq, Release);
        self.0.is_held_by_pin.store(false, Release);
    }

    /// Whether the last call of [`Log::pin`] is all that keeps a segment from being deleted.
    pub fn is_held_by_pin(&self) -> bool {
        self.0.is_held_by_pin.load(Acquire)
    }

    /// Returns the sequence number of the next frame, and the payload bytes of all earlier ones.
    pub fn end(&self) -> (u64, u64) {
        let totals = self.0.intake.lock().totals;
        (totals.next_seq, totals.bytes)
    }

    fn append_frame(&self, frame: NewFrame<'_>, companion: Option<&[u8]>, room: Room) -> Result<Appended, Refused> {
        let is_capped = room == Room::Share;
        let inner = &*self.0;
        let max = if is_capped { inner.payload_max } else { PAYLOAD_BYTES_MAX };
        let payload: usize = frame.parts.iter().map(|p| p.len()).sum();
        if payload > max || frame.parts.len() > u16::MAX as usize {
            return Err(Refused::TooLarge { log: inner.name.clone(), bytes: payload, max });
        }
        let companion_bytes = companion.map_or(0, <[u8]>::len);
        if companion_bytes > max {
            return Err(Refused::TooLarge { log: inner.name.clone(), bytes: companion_bytes, max });
        }

        let companion = companion.map(|payload| (payload, xxhash_rust::xxh3::xxh3_128(payload)));
        // Hashing happens outside the lock, which all receiving threads share.
        let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
        for part in frame.parts {
            hasher.update(part);
        }
        let hash = hasher.digest128();
        let original = frame.original.map(Bytes::copy_from_slice);

        let mut intake = inner.intake.lock();
        let may_use_reserve = room == Room::Reserve && intake.lacks_only_reserve;
        if let Some(why) = &intake.closed
            && !may_use_reserve
        {
            return Err(Refused::Closed { log: inner.name.clone(), why: why.clone() });
        }
        // This is checked under the intake's lock, which `close` also holds while it refuses frames, so no refusal is
        // missed.
        if frame.after > 0 && inner.visible.lock().has_refused(frame.after) {
            return Err(Refused::Overtakes { log: inner.name.clone(), after: frame.after });
        }
        if let Some(origin) = frame.origin
            && let Some(appended) =
                check_origin(&intake.marks, origin, || inner.synced_covers(origin), intake.totals.next_seq)
        {
            let is_overtaking = frame.may_overtake && matches!(appended, Appended::Rewind { .. });
            if !is_overtaking {
                return Ok(appended);
            }
        }

        let ext = record::write_ext(frame.origin, frame.done);
        if ext.len() > u16::MAX as usize {
            return Err(Refused::TooLarge { log: inner.name.clone(), bytes: ext.len(), max: u16::MAX as usize });
        }
        let companion_cost = if companion.is_some() { CommitGroup::cost(0, companion_bytes) } else { 0 };
        inner.check_capacity(&intake, CommitGroup::cost(ext.len(), payload) + companion_cost, is_capped)?;

        let totals = intake.totals;
        let header = Header {
            kind: kind::FRAME,
            version: record::VERSION,
            codec: frame.codec,
            hops: frame.hops,
            payload_len: payload as u32,
            ext_len: ext.len() as u16,
            // The group fills in `synced` and `payload_crc`.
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
        if let Some(original) = original {
            intake.group.originals.push((totals.next_seq, original));
        }
        if let Some(origin) = frame.origin {
            let seen = ReceivedRange::of(origin, frame.appended_at);
            seen.apply(&mut intake.marks);
            intake.group.seen.push(seen);
        }
        intake.totals.next_seq += 1;
        intake.totals.items += u64::from(frame.items);
        intake.totals.bytes += payload as u64;

        if let Some((payload, hash)) = companion {
            let before = intake.totals;
            let ext = record::write_ext(None, &[] as &[DestinationId]);
            let header = Header {
                codec: Codec::Raw,
                payload_len: payload.len() as u32,
                ext_len: ext.len() as u16,
                seq: before.next_seq,
                items: 0,
                raw_len: payload.len() as u32,
                items_before: before.items,
                bytes_before: before.bytes,
                hash,
                ..header
            };
            intake.group.push(&header, &ext, &[payload], &before, false);
            intake.totals.next_seq += 1;
            intake.totals.bytes += payload.len() as u64;
        }
        Ok(Appended::New { seq: totals.next_seq })
    }

    /// The name of the WAL: a signal, "quarantine", or a shard.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    pub fn pending(&self) -> PendingBytes {
        let (bytes, frames) = {
            let intake = self.0.intake.lock();
            (intake.group.buf.len(), intake.group.frames)
        };
        let cursors = self.0.registry.lock().by_uid.values().any(RegisteredDestination::has_unsaved_cursor);
        PendingBytes { bytes, frames, cursors }
    }

    /// Whether a destination will soon have to read from the disk, but could still catch up in memory. Evictable
    /// destinations are ignored. It is false while less than half of `tail_bytes` is unread, because a cursor also lags
    /// while its reader waits for a full batch.
    pub fn is_outrunning(&self) -> bool {
        let synced = self.0.visible.lock().totals.bytes;
        let tail = self.0.tail_bytes as u64;
        if synced.saturating_sub(self.0.read_bytes.load(Relaxed)) < tail / 2 {
            return false;
        }
        let registry = self.0.registry.lock();
        let needed = registry.by_uid.values().filter(|destination| !self.0.evictable.contains(&destination.kind));
        let mut lags = needed.map(|destination| synced.saturating_sub(destination.cursor.bytes));
        lags.any(|lag| (tail / 2..=LAGGING_TAILS * tail).contains(&lag))
    }

    /// Returns whether a sequence number may be acknowledged now. 0 is always synced; see [`Appended::Duplicate`].
    pub fn outcome(&self, seq: u64) -> Outcome {
        // The synced end is read first. Refusals are listed before it moves past them, so none below it can be missed.
        if seq >= self.0.synced_seq.load(Acquire) {
            return Outcome::Pending;
        }
        if self.0.visible.lock().has_refused(seq) { Outcome::Refused } else { Outcome::Synced }
    }

    /// The memory used by the open group, spare buffers, and the groups kept for readers.
    pub fn memory_bytes(&self) -> usize {
        let intake = self.0.intake.lock();
        let buffers: usize = intake.spares.iter().chain([&intake.group.buf]).map(BytesMut::capacity).sum();
        buffers + self.0.visible.lock().group_memory
    }

    /// Frees spare buffers, and the groups that every destination has passed.
    pub fn release_memory(&self) {
        let mut intake = self.0.intake.lock();
        intake.spares.clear();
        if intake.group.buf.is_empty() {
            intake.group.buf = BytesMut::new();
        }
        let passed = self.0.registry.lock().passed();
        let mut visible = self.0.visible.lock();
        while visible.remove_oldest_group_if(|_, group| group.next_seq <= passed).is_some() {}
    }

    pub fn cursor(&self, d: &DestinationId) -> Option<Cursor> {
        self.0.registry.lock().find(d).map(|r| r.cursor)
    }

    /// Returns the registered destinations that the last [`Log::register`] has not named.
    pub fn unconfigured(&self) -> Vec<DestinationId> {
        self.0.registry.lock().by_uid.values().filter(|r| !r.configured).map(|r| r.id()).collect()
    }

    /// Returns a number that identifies the registration of a destination. It stays the same through a rename.
    pub fn registration(&self, d: &DestinationId) -> Option<u64> {
        self.0.registry.lock().find(d).map(|r| r.uid)
    }

    /// The cursor of a registered destination as it is on the disk.
    pub fn cursor_synced(&self, d: &DestinationId) -> Option<Cursor> {
        self.0.registry.lock().find(d).and_then(|r| r.synced)
    }

    /// Returns the first sequence number of the segment that holds or would hold `seq`, or 0 if `seq` precedes all
    /// segments.
    pub fn segment_of(&self, seq: u64) -> u64 {
        let visible = self.0.visible.lock();
        visible.segments.iter().rev().find(|s| s.first_seq <= seq).map_or(0, |s| s.first_seq)
    }

    pub fn is_closed(&self) -> bool {
        self.0.visible.lock().closed.is_some()
    }

    /// Moves a cursor in memory; the next commit writes it. `seq` is the lowest unfinished sequence number, and `items`
    /// were finished since the last call. A cursor never moves back and never passes the synced end.
    pub fn advance(&self, d: &DestinationId, seq: u64, items: u64, sent_upto: u64) {
        let mut registry = self.0.registry.lock();
        let Some(r) = registry.find_mut(d) else { return };
        let visible = self.0.visible.lock();
        let seq = seq.min(visible.totals.next_seq);
        r.cursor.sent_upto = r.cursor.sent_upto.max(sent_upto);
        if seq <= r.cursor.seq {
            return;
        }
        let (items, bytes) = match visible.exact_position(seq) {
            Some(p) => (p.items_before, p.bytes_before),
            None => visible.estimate(&r.cursor, items),
        };
        let items = items.max(r.cursor.items);
        let bytes = bytes.max(r.cursor.bytes);
        r.cursor = Cursor { seq, items, bytes, sent_upto: r.cursor.sent_upto };
    }

    /// Returns a destination's backlog, which is empty for an unknown destination.
    pub fn waiting(&self, d: &DestinationId) -> Waiting {
        let registry = self.0.registry.lock();
        registry.find(d).map_or(Waiting::default(), |r| self.0.visible.lock().waiting(&r.cursor))
    }

    /// Returns about the time at which a synced frame was appended.
    pub fn time_at(&self, seq: u64) -> Option<u64> {
        let visible = self.0.visible.lock();
        if seq < visible.totals.next_seq { visible.time_at(seq) } else { None }
    }

    /// The appended ranges of a stream; the intake deduplicates against them.
    pub fn watermark(&self, stream: &Stream) -> Option<Watermark> {
        self.0.intake.lock().marks.get(stream).cloned()
    }

    /// The appended ranges of the selected streams.
    pub fn marks(&self, of: &dyn Fn(&Stream) -> bool) -> Vec<Watermark> {
        self.0.intake.lock().marks.iter().filter(|(stream, _)| of(stream)).map(|(_, mark)| mark.clone()).collect()
    }

    /// The synced ranges of the selected streams.
    pub fn marks_synced(&self, of: &dyn Fn(&Stream) -> bool) -> Vec<Watermark> {
        self.0.visible.lock().marks.iter().filter(|(stream, _)| of(stream)).map(|(_, mark)| mark.clone()).collect()
    }

    /// The synced ranges of a stream. Only these may be acknowledged.
    pub fn synced_watermark(&self, stream: &Stream) -> Option<Watermark> {
        self.0.visible.lock().marks.get(stream).cloned()
    }

    /// Records where a stream begins. The range between there and the first stored item then counts as missing instead
    /// of unknown.
    pub fn set_stream_start(&self, stream: &Stream, first: u64) {
        self.0.intake.lock().marks.entry(stream.clone()).or_default().begin(first);
        self.0.visible.lock().marks.entry(stream.clone()).or_default().begin(first);
    }

    /// Forgets streams that their senders no longer list. Takes effect with the next snapshot.
    pub fn forget_streams(&self, keep: &dyn Fn(&Stream, &Watermark) -> bool) {
        let mut intake = self.0.intake.lock();
        let pending: Vec<Stream> = intake.group.seen.iter().map(|s| s.stream.clone()).collect();
        let stays = |s: &Stream, m: &Watermark| keep(s, m) || pending.contains(s);
        intake.marks.retain(|s, m| stays(s, m));
        self.0.visible.lock().marks.retain(|s, m| stays(s, m));
    }

    /// Records that the sender cannot supply `[from, to)` of a stream. The gap is stored in order with the frames, so
    /// that the watermark passes it only together with its record.
    pub fn gap(&self, stream: &Stream, from: u64, to: u64, reason: &str, now: u64) -> Result<(), Refused> {
        let inner = &*self.0;
        let mut intake = inner.intake.lock();
        if let Some(why) = &intake.closed {
            return Err(Refused::Closed { log: inner.name.clone(), why: why.clone() });
        }
        let seen =
            ReceivedRange { stream: stream.clone(), from, to, at: now, text: reason.chars().take(200).collect() };
        let payload = crate::state::gap_payload(&seen);
        let totals = intake.totals;
        intake.group.push_state(kind::GAP, &payload, inner.epoch, &totals, now);

        // The reason must not reach the watermark, whose text is the journal's cursor.
        let seen = ReceivedRange { text: String::new(), ..seen };
        seen.apply(&mut intake.marks);
        intake.group.seen.push(seen);
        Ok(())
    }

    /// Formats the cursors and the segment table on one line, for debugging tests.
    #[cfg(feature = "testing")]
    pub fn describe(&self) -> String {
        let registry = self.0.registry.lock();
        let visible = self.0.visible.lock();
        let cursors: Vec<String> =
            registry.by_uid.values().map(|r| format!("{} {:?} synced {:?}", r.id(), r.cursor, r.synced)).collect();
        let segment = |s: &crate::segment::Segment| {
            format!("[{} seq {}..{} to {} of {}]", s.n, s.first_seq, s.upper, s.end, s.file_bytes)
        };
        let segments: Vec<String> = visible.segments.iter().map(segment).collect();
        format!(
            "{cursors:?} {:?} {segments:?} closed {:?} refused {:?}",
            visible.totals, visible.closed, visible.refused
        )
    }

    pub fn stats(&self) -> Stats {
        let inner = &*self.0;
        let next_seq = inner.intake.lock().totals.next_seq;
        let registry = inner.registry.lock();
        let visible = inner.visible.lock();
        let destinations = registry.by_uid.values().map(|r| visible.destination(r)).collect();
        Stats {
            bytes: visible.bytes(),
            segments: visible.segments.len(),
            next_seq,
            synced_seq: visible.totals.next_seq,
            items: visible.totals.items,
            oldest_seq: visible.segments.first().map_or(next_seq, |s| s.first_seq),
            closed: visible.closed.clone(),
            damage: visible.damage.clone(),
            destinations,
            pressure: inner.space.pressure(&inner.name),
            commits: visible.commits,
            rolls: visible.rolls,
            deleted: visible.deleted,
            failures: visible.failures,
        }
    }
}

/// Checks a frame's origin against the watermarks. Returns `None` if the frame is new and must be stored.
fn check_origin(
    marks: &Watermarks,
    origin: &FrameOrigin,
    synced: impl Fn() -> bool,
    next_seq: u64,
) -> Option<Appended> {
    let (stream, from, to) = origin.range();
    let mark = marks.get(&stream)?;
    if mark.covers(from, to) {
        // The frame is acknowledged with the open group, or immediately if it is already synced.
        return Some(Appended::Duplicate { seq: if synced() { 0 } else { next_seq.saturating_sub(1) } });
    }
    match origin {
        FrameOrigin::Gateway { .. } => {
            mark.contiguous_end().filter(|end| from > *end).map(|to| Appended::Rewind { to })
        }
        FrameOrigin::LogBytes { .. } => {
            let (new_from, new_to) = mark.trim(from, to);
            let is_all_new = new_from == from && new_to == to;
            if is_all_new { None } else { Some(Appended::Trim { from: new_from, to: new_to }) }
        }
        FrameOrigin::Stack { .. } | FrameOrigin::Journal { .. } => None,
    }
}

impl Inner {
    /// Returns the time up to which a stored time is at least `age_ns` old.
    pub(crate) fn aged_until(&self, age_ns: u64, now: u64) -> u64 {
        self.earliest_time.as_ref().map_or(now.saturating_sub(age_ns), |earliest| earliest(age_ns))
    }

    fn synced_covers(&self, origin: &FrameOrigin) -> bool {
        let (stream, from, to) = origin.range();
        self.visible.lock().marks.get(&stream).is_some_and(|m| m.covers(from, to))
    }

    fn check_capacity(&self, intake: &AppendState, cost: u64, is_capped: bool) -> Result<(), Refused> {
        let pending_bytes = intake.group.buf.len();
        if pending_bytes + cost as usize > PENDING_BYTES_MAX {
            let why = format!("the disk is slower than the senders; {pending_bytes} bytes are waiting to be written");
            return Err(Refused::Closed { log: self.name.clone(), why });
        }
        if !is_capped || self.space.fits(&self.name, pending_bytes as u64 + cost) {
            return Ok(());
        }
        self.out_of_space.store(true, Release);
        let fraction = self.space.pressure_with(&self.name, pending_bytes as u64).fraction;
        Err(Refused::Full { log: self.name.clone(), fraction })
    }
}
