//! The WAL of one signal: its options, the state that its threads share, and the queries about that state.
//!
//! Other modules add the larger operations to [`Log`], above all [`crate::append`] and [`crate::commit`].
//!
//! Invariants: `append` only fills the current [`crate::group`]; only the result of `commit` allows an acknowledgement;
//! readers see nothing past the synced end. Locks are taken in the order `committer`, `intake`, `registry`, `visible`.
//! Appends are serialised by one lock.
//!
//! A *frame* is the payload of one request, and `items` are the telemetry records in it. The *open group* buffers the
//! frames until the next commit. `marks` are the [`Watermarks`] by which a frame that is sent twice is recognised.
//! To *roll* is to begin a new segment. The *reserve* is a file that is deleted on a full disk, so that cursors can
//! still be written.

use crate::bad_sectors::SegmentFiles;
use crate::disk::{Disk, DiskFile};
use crate::group::{CommitGroup, RunningTotals, SegmentRef};
use crate::hang::WatchedMutex;
use crate::origin::{Epoch, NodeId, Watermarks};
use crate::recover::LogEnd;
use crate::space::Space;
use crate::state::{Cursor, DestinationId, EVICTABLE_KIND, RegisteredDestination};
use crate::stats::{Stats, Waiting};
use crate::visible::VisibleState;
use bytes::BytesMut;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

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
    /// An earlier result of [`Log::synced_end`]. Without it, a WAL cannot tell that its newest segment is missing.
    pub known_end: Option<LogEnd>,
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
            known_end: None,
        }
    }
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
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) name: String,
    pub(crate) node: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) space: Arc<Space>,
    pub(crate) segment_bytes: u64,
    pub(crate) roll_age_ns: u64,
    pub(crate) tail_bytes: usize,
    pub(crate) retain_ns: AtomicU64,
    pub(crate) recent: RecentFrames,
    pub(crate) evictable: Vec<String>,
    pub(crate) pinned_seq: AtomicU64,
    pub(crate) is_held_by_pin: AtomicBool,
    pub(crate) earliest_time: Option<EarliestTime>,
    pub(crate) known_end: Option<LogEnd>,
    pub(crate) payload_max: usize,
    pub(crate) committer: WatchedMutex<Committer>,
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
    /// The name of that segment's file, which every commit looks up.
    pub(crate) file_name: String,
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
    /// Whether [`Log::purge`] is running.
    pub(crate) is_purging: bool,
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
        self.by_uid.values().map(|destination| destination.cursor.seq).min().unwrap_or(u64::MAX)
    }
    pub(crate) fn find(&self, id: &DestinationId) -> Option<&RegisteredDestination> {
        self.by_uid.values().find(|destination| destination.id() == *id)
    }
    pub(crate) fn find_mut(&mut self, id: &DestinationId) -> Option<&mut RegisteredDestination> {
        self.by_uid.values_mut().find(|destination| destination.id() == *id)
    }
}

impl Log {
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

    /// Returns `None` while the intake is closed, because the newest segment may then not be durable.
    pub fn synced_end(&self) -> Option<LogEnd> {
        let visible = self.0.visible.lock();
        let newest = visible.segments.last().filter(|_| visible.closed.is_none())?;
        Some(LogEnd { segment: newest.n, next_seq: visible.totals.next_seq, items: visible.totals.items })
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

    /// Returns whether a sequence number may be acknowledged now. 0 is always synced; see
    /// [`crate::Appended::Duplicate`].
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

    pub fn cursor(&self, destination: &DestinationId) -> Option<Cursor> {
        self.0.registry.lock().find(destination).map(|registered| registered.cursor)
    }

    /// Returns the registered destinations that the last [`Log::register`] has not named.
    pub fn unconfigured(&self) -> Vec<DestinationId> {
        let registry = self.0.registry.lock();
        let unconfigured = registry.by_uid.values().filter(|registered| !registered.configured);
        unconfigured.map(RegisteredDestination::id).collect()
    }

    /// Returns a number that identifies the registration of a destination. It stays the same through a rename.
    pub fn registration(&self, destination: &DestinationId) -> Option<u64> {
        self.0.registry.lock().find(destination).map(|registered| registered.uid)
    }

    /// The cursor of a registered destination as it is on the disk.
    pub fn cursor_synced(&self, destination: &DestinationId) -> Option<Cursor> {
        self.0.registry.lock().find(destination).and_then(|registered| registered.synced)
    }

    /// Returns the first sequence number of the segment that holds or would hold `seq`, or 0 if `seq` precedes all
    /// segments.
    pub fn segment_of(&self, seq: u64) -> u64 {
        let visible = self.0.visible.lock();
        visible.segments.iter().rev().find(|s| s.first_seq <= seq).map_or(0, |s| s.first_seq)
    }

    pub fn is_closed(&self) -> bool {
        self.0.visible.lock().closed.is_some() || self.0.committer.hang_reason().is_some()
    }

    /// Closes the intake if earlier calls have found the same commit running for [`crate::HANG_AFTER`]. Call it every
    /// few seconds. It never waits for the disk.
    pub fn check_for_hang(&self, now: Instant) {
        self.0.committer.check(self.name(), now);
    }

    /// Waits for the commit that is running, if there is one. Returns false if it has not ended within `timeout`.
    pub fn commits_within(&self, timeout: std::time::Duration) -> bool {
        self.0.committer.is_free_within(timeout)
    }

    /// Whether a commit of this WAL was found to hang, and has not returned since.
    pub fn hangs(&self) -> bool {
        self.0.committer.does_holder_hang()
    }

    /// Closes or opens the intake because of another WAL on the same disk.
    pub fn set_neighbour_hangs(&self, hangs: bool) {
        self.0.committer.does_neighbour_hang.store(hangs, std::sync::atomic::Ordering::SeqCst);
    }

    /// Reads the sectors again that have failed, and gives up those that have done so for [`crate::GIVE_UP_AFTER`].
    /// `elapsed` is the time since the previous call. It blocks on the disk, and calls must not overlap.
    pub fn retry_failed_reads(&self, elapsed: Duration) {
        self.0.retry_failed_reads(elapsed);
    }

    /// Moves a cursor in memory; the next commit writes it. `seq` is the lowest unfinished sequence number, and `items`
    /// were finished since the last call. A cursor never moves back and never passes the synced end.
    pub fn advance(&self, destination: &DestinationId, seq: u64, items: u64, sent_upto: u64) {
        let mut registry = self.0.registry.lock();
        let Some(registered) = registry.find_mut(destination) else { return };
        let visible = self.0.visible.lock();
        let seq = seq.min(visible.totals.next_seq);
        registered.cursor.sent_upto = registered.cursor.sent_upto.max(sent_upto);
        if seq <= registered.cursor.seq {
            return;
        }
        let (items, bytes) = match visible.exact_position(seq) {
            Some(p) => (p.items_before, p.bytes_before),
            None => visible.estimate(&registered.cursor, items),
        };
        let items = items.max(registered.cursor.items);
        let bytes = bytes.max(registered.cursor.bytes);
        registered.cursor = Cursor { seq, items, bytes, sent_upto: registered.cursor.sent_upto };
    }

    /// Returns a destination's backlog, which is empty for an unknown destination.
    pub fn waiting(&self, destination: &DestinationId) -> Waiting {
        let registry = self.0.registry.lock();
        let Some(registered) = registry.find(destination) else { return Waiting::default() };
        self.0.visible.lock().waiting(&registered.cursor)
    }

    /// Returns about the time at which a synced frame was appended.
    pub fn time_at(&self, seq: u64) -> Option<u64> {
        let visible = self.0.visible.lock();
        if seq < visible.totals.next_seq { visible.time_at(seq) } else { None }
    }

    /// Formats the cursors and the segment table on one line, for debugging tests.
    #[cfg(feature = "testing")]
    pub fn describe(&self) -> String {
        let registry = self.0.registry.lock();
        let visible = self.0.visible.lock();
        let cursors: Vec<String> = registry
            .by_uid
            .values()
            .map(|registered| format!("{} {:?} synced {:?}", registered.id(), registered.cursor, registered.synced))
            .collect();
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
        let destinations = registry.by_uid.values().map(|registered| visible.destination(registered)).collect();
        Stats {
            bytes: visible.bytes(),
            segments: visible.segments.len(),
            next_seq,
            synced_seq: visible.totals.next_seq,
            items: visible.totals.items,
            oldest_seq: visible.segments.first().map_or(next_seq, |s| s.first_seq),
            closed: visible.closed.clone().or_else(|| inner.committer.hang_reason()),
            damage: visible.damage.clone(),
            destinations,
            pressure: inner.space.pressure(&inner.name),
            commits: visible.commits,
            rolls: visible.rolls,
            deleted: visible.deleted,
            failures: visible.failures,
            refused_end: visible.refused.last().map_or(0, |(_, end)| *end),
        }
    }
}

impl Inner {
    /// Returns whether a sector has failed again although the disk works.
    pub(crate) fn retry_failed_reads(&self, elapsed: Duration) -> bool {
        let retried = self.files.retry(elapsed);
        if retried.given_up > 0 {
            *self.visible.lock().damage.entry("sectors").or_default() += retried.given_up;
        }
        retried.has_bad_sector
    }

    /// Returns the time up to which a stored time is at least `age_ns` old.
    pub(crate) fn aged_until(&self, age_ns: u64, now: u64) -> u64 {
        self.earliest_time.as_ref().map_or(now.saturating_sub(age_ns), |earliest| earliest(age_ns))
    }
}
