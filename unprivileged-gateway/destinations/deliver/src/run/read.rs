//! Reads new batches from the WAL, and gives each tenant its part or leaves it behind.
//!
//! A tenant that is left *behind* gets its part later, from [`super::reread`]. With `fresh_first` it may still take
//! newer batches meanwhile, which *overtake* its backlog.
//!
//! A tenant is *admitted* if it gets its part at once. The *tracker* expects an outcome for each record of a batch, and
//! identifies the batch by any of its frames. A line of a file is *open* until the frame with its end has been read.
//!
//! A batch of the frames 7 to 9 is added to the tracker with its `end`, 10, and then identified by its `last` frame, 9.
//! Its *surplus* is the number of records that routing adds: -2 if three pieces are joined into one line.

use super::batch_size::FEW_TENANTS;
use super::overtaking::RecentPositions;
use super::quarantine::Owner;
use super::roster::Roster;
use super::slice::{Position, Slice};
use super::tenant::{Amount, MayWait, TenantName};
use super::tenants::Tenants;
use super::{DestinationLoop, Setup};
use process::route::{Recipients, Target};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use store::quarantine::TOO_MANY_TENANTS;
use store::reader::router::Parts;
use store::saved_state::READ_RETRY_DELAY;
use store::{Outcome, QuarantineItem};
use wal::{Frame, ReadBatch, Skipped};

/// How long new records wait for a fuller batch. A destination that is kept busy gets fewer and fuller pushes.
const LINGER: Duration = Duration::from_millis(200);
const LINGER_MAX: Duration = Duration::from_secs(1);
/// The wait grows by one [`LINGER`] per this many bytes of the last batch.
const LINGER_BYTES: u64 = 64 << 10;
/// The reader is late once it has had records to read for this long. It then waits for no tenant.
const LATE_AFTER: Duration = Duration::from_secs(1);
/// The reason of records whose tenant has an invalid name.
const INVALID_TENANT: &str = "invalid_tenant";

/// When the main reader reads next.
#[derive(Clone, Copy)]
pub(super) enum ReadSchedule {
    /// Nothing is unread, so the reader waits for a commit.
    Idle,
    /// Less than a batch is unread, so the reader waits until this time for more.
    LingerUntil(Instant),
    /// A batch or more may be unread, so the reader continues as soon as it can.
    Continue,
    /// As `Continue`, but not before this time.
    ContinueAt(Instant),
}

impl ReadSchedule {
    /// Whether less than a batch is unread.
    pub(super) fn is_caught_up(self) -> bool {
        matches!(self, ReadSchedule::Idle | ReadSchedule::LingerUntil(_))
    }

    fn planned_at(self) -> Option<Instant> {
        match self {
            ReadSchedule::LingerUntil(at) | ReadSchedule::ContinueAt(at) => Some(at),
            ReadSchedule::Idle | ReadSchedule::Continue => None,
        }
    }

    fn postpone_to(&mut self, at: Instant) {
        *self = if self.is_caught_up() { ReadSchedule::LingerUntil(at) } else { ReadSchedule::ContinueAt(at) };
    }
}

/// The reader that follows the end of the WAL.
pub(super) struct MainReader {
    reader: wal::Reader,
    pub(super) position: Position,
    pub(super) schedule: ReadSchedule,
    /// The time at which a read first became due. A read that catches up clears it.
    due_since: Option<Instant>,
    /// The start of the segment of its position, if the encoders have state.
    segment: u64,
    /// With `fresh_first`, the position from which no frame has changed the state of an encoder.
    stateless_from: u64,
    /// With `fresh_first`, the positions at which the batches of the last seconds began.
    recent: RecentPositions,
}

impl MainReader {
    pub(super) fn new(log: &wal::Log, position: Position) -> MainReader {
        let reader = log.reader(position.seq);
        let stateless_from = position.seq;
        MainReader {
            reader,
            position,
            schedule: ReadSchedule::Continue,
            due_since: None,
            segment: 0,
            stateless_from,
            recent: RecentPositions::default(),
        }
    }

    fn is_late(&self, now: Instant) -> bool {
        self.due_since.is_some_and(|since| now >= since + LATE_AFTER)
    }
}

/// The bytes that the parts of one read may still copy. Parts repeat the labels that their records share.
pub(super) struct CopyLimit(usize);

impl CopyLimit {
    pub(super) fn new(frames: &[Frame], window_bytes: usize) -> CopyLimit {
        CopyLimit(2 * frames.iter().map(|frame| frame.raw_len as usize).sum::<usize>() + window_bytes)
    }

    pub(super) fn note_copy(&mut self, bytes: usize) {
        self.0 = self.0.saturating_sub(bytes);
    }

    pub(super) fn is_reached(&self) -> bool {
        self.0 == 0
    }
}

/// Decides which tenants get the records of a new batch.
struct Admission<'a> {
    tenants: &'a mut Tenants,
    roster: &'a Roster,
    is_late: bool,
    /// The first frame of the batch, and whether it is at the end of the WAL.
    seq: u64,
    is_fresh: bool,
    may_wait: MayWait<'a>,
    copies: CopyLimit,
    /// Whether each tenant of the batch gets its records now.
    admitted: BTreeMap<TenantName, bool>,
    /// The records that go to the quarantine share one part for each reason.
    first_invalid: Option<Target>,
    first_excess: Option<Target>,
    /// No tenant may be removed for another, because each has records in this batch.
    is_full: bool,
}

impl Admission<'_> {
    /// Adds a tenant to the loop if it is new. Returns false if there is no room for it.
    fn ensure_tenant(&mut self, name: &TenantName) -> bool {
        if self.tenants.get(name).is_some() {
            return true;
        }
        if self.is_full {
            return false;
        }
        let is_added = self.roster.add(self.tenants, name);
        self.is_full = !is_added;
        is_added
    }

    /// Decides whether a tenant is admitted, and keeps it from being removed while the batch is distributed.
    fn decide(&mut self, name: TenantName) {
        let may_take_batch = if self.roster.fresh_first.is_some() { self.try_overtake(&name) } else { true };
        let is_admitted = may_take_batch && self.tenants.admits(&name, self.is_late);
        if let Some(tenant) = self.tenants.get_mut(&name) {
            tenant.active_at = telemetry::now();
            tenant.is_being_read = true;
        }
        self.admitted.insert(name, is_admitted);
    }

    /// Lets the batch overtake the tenant's backlog, or returns false.
    fn try_overtake(&mut self, name: &TenantName) -> bool {
        let Some(tenant) = self.tenants.get_mut(name) else { return false };
        tenant.overtake(self.seq, self.is_fresh, self.may_wait, telemetry::now())
    }
}

impl Recipients for Admission<'_> {
    /// Admits a tenant or not at its first record in the batch, and returns the part to which the record goes.
    fn redirect(&mut self, target: Target) -> Target {
        match target {
            Target::Tenant(name) if !self.admitted.contains_key(name.as_str()) => {
                let shared_name = TenantName::from(name.as_str());
                if !self.ensure_tenant(&shared_name) {
                    return self.first_excess.get_or_insert(Target::ExcessTenant(name)).clone();
                }
                self.decide(shared_name);
                Target::Tenant(name)
            }
            Target::InvalidTenant(_) => self.first_invalid.get_or_insert(target).clone(),
            _ => target,
        }
    }

    /// Tells the router whether to copy records for `target`. A tenant that needs a copy beyond the [`CopyLimit`] loses
    /// its admission, and so is left behind.
    fn wants(&mut self, target: &Target) -> bool {
        let Target::Tenant(name) = target else { return *target != Target::Unwanted };
        let Some(is_admitted) = self.admitted.get_mut(name.as_str()) else { return false };
        if self.roster.has_tenants() && self.copies.is_reached() {
            *is_admitted = false;
        }
        *is_admitted
    }

    fn note_copy(&mut self, bytes: usize) {
        self.copies.note_copy(bytes);
    }
}

/// Whether frame `seq` is not known to be older than `fresh_first`, and the WAL has space for it to wait.
fn may_be_overtaken(setup: &Setup, fresh_first: Option<Duration>, seq: u64) -> bool {
    let age = setup.log.time_at(seq).map(|at| setup.store.telemetry().clock().age_of(at));
    let is_recent = age.is_none_or(|age| fresh_first.is_some_and(|age_max| age <= age_max));
    // Only the delivery of the oldest frames frees space.
    is_recent && !setup.store.is_filling(setup.signal)
}

fn is_empty(batch: &ReadBatch) -> bool {
    batch.frames.is_empty() && batch.skipped.is_empty()
}

pub(super) fn stored_bytes(frames: &[Frame]) -> usize {
    frames.iter().map(|frame| frame.payload.len()).sum()
}

impl DestinationLoop {
    /// Returns the time at which the main reader can continue without another event, if there is one.
    /// If a read is due, this also starts the timer after which the reader is late.
    pub(super) fn poll_read_schedule(&mut self, now: Instant) -> Option<Instant> {
        if matches!(self.main.schedule, ReadSchedule::Idle) {
            return None;
        }
        let due_at = self.main.schedule.planned_at().unwrap_or(now);
        if due_at > now {
            return Some(due_at);
        }

        let late_at = *self.main.due_since.get_or_insert(now) + LATE_AFTER;
        // Rejected records without a tenant cannot be left behind, so reading waits until they are quarantined.
        if self.rejected.unowned_bytes() >= self.tenants.window_bytes() {
            return None;
        }

        let is_late = late_at <= now;
        if self.tenants.can_read(is_late) {
            Some(now)
        } else if is_late {
            None
        } else {
            Some(late_at)
        }
    }

    /// Reads the next batch, if that is due.
    pub(super) fn read_new(&mut self) {
        let now = telemetry::now();
        if self.poll_read_schedule(now) != Some(now) {
            return;
        }

        let bytes = self.batch_size.to_read(self.main.reader.unread_bytes()).min(self.tenants.window_bytes());
        let Some(mut batch) = self.setup.backlog.read(&mut self.main.reader, bytes, self.slicer.purpose()) else {
            self.main.schedule.postpone_to(telemetry::now() + READ_RETRY_DELAY);
            return;
        };
        self.note_read(&batch.frames);
        let was_empty = is_empty(&batch);
        self.main.schedule = if was_empty { ReadSchedule::Idle } else { ReadSchedule::Continue };

        if self.main.position.seq < self.slicer.cursor {
            self.restore_state(batch, now);
        } else {
            for gap in batch.skipped.drain(..) {
                self.skip_gap(&gap, now);
            }
            self.distribute(batch.frames, now);
            // A small remainder waits for the next batch, like records that arrive from now on.
            if self.main.reader.unread_bytes().is_some() && !was_empty {
                self.schedule_read();
            }
        }

        if self.main.schedule.is_caught_up() {
            self.main.due_since = None;
        }
    }

    /// Gives the encoders the frames before the cursor, from which they rebuild their state.
    fn restore_state(&mut self, mut batch: ReadBatch, now: Instant) {
        let cursor = self.slicer.cursor;
        let is_complete = is_empty(&batch) || self.main.reader.position() >= cursor;
        batch.frames.retain(|frame| frame.seq < cursor);
        self.distribute(batch.frames, now);
        if is_complete {
            // Only a reader that begins at a cursor knows how many records a gap there has.
            self.main = MainReader::new(&self.setup.log, Position { seq: cursor, ..self.main.position.clone() });
            self.pass_segment();
        }
    }

    fn skip_gap(&mut self, gap: &Skipped, now: Instant) {
        self.setup.backlog.report_gap(gap);
        // The unreadable frames form a batch of zero bytes, which is finished at once.
        let end = gap.to;
        let last = end - 1;
        self.tracker.add(end, gap.items, 0, now);
        self.tracker.finish(last, Outcome::Damaged, gap.items);
        self.main.position.seq = end;
        self.hold_open_lines(last);
    }

    /// Keeps the cursor before the lines that are unfinished after the batch of `frame`.
    pub(super) fn hold_open_lines(&mut self, frame: u64) {
        if let Some(needed) = self.main.position.first_needed_frame() {
            self.tracker.hold_cursor_at(frame, needed);
        }
    }

    /// Returns the size from which unread frames fill a batch.
    pub(super) fn enough_bytes(&mut self) -> u64 {
        self.batch_size.enough(self.tenants.has_queue()).min(self.tenants.window_bytes()) as u64
    }

    /// Sets the time at which new records are read: now if they fill a batch, and otherwise after a wait for more.
    pub(super) fn schedule_read(&mut self) {
        let linger = self.linger();
        let enough = self.enough_bytes();

        let now = telemetry::now();
        let linger_until = self.main.schedule.planned_at().unwrap_or(now + linger);
        self.main.schedule = match self.main.reader.unread_bytes() {
            Some(0) => ReadSchedule::Idle,
            Some(bytes) if bytes < enough => ReadSchedule::LingerUntil(linger_until),
            // `None` means that the reader is so far behind that only the disk could tell the size.
            Some(_) | None => ReadSchedule::ContinueAt(now),
        };
    }

    /// Returns how long new records wait for a fuller batch.
    fn linger(&mut self) -> Duration {
        // While requests are queued for the backend, more small ones would only queue behind them.
        let has_queue = self.tenants.has_queue();
        if self.roster.fresh_first.is_some() && self.tenants.first_omitted().is_some() {
            LINGER
        } else if has_queue || self.batch_size.last_tenants > FEW_TENANTS {
            LINGER_MAX
        } else {
            LINGER.mul_f64(1.0 + self.batch_size.last_bytes as f64 / LINGER_BYTES as f64).min(LINGER_MAX)
        }
    }

    /// Gives the frames of a new batch to the tenants that can take them.
    fn distribute(&mut self, frames: Vec<Frame>, now: Instant) {
        let Some(last) = frames.last().map(|frame| frame.seq) else { return };
        let end = last + 1;
        self.setup.note_activity();
        self.batch_size.note_batch(&frames);
        let counted = frames.iter().filter(|frame| frame.seq >= self.slicer.cursor);
        self.tracker.add(end, counted.map(|frame| u64::from(frame.items)).sum(), stored_bytes(&frames), now);

        let start = self.main.position.clone();
        let (Slice { parts, finished, filtered, surplus, excluded }, admitted) =
            self.slice_and_admit(frames, &start, end, now);
        self.tracker.expect(last, surplus);
        for frame in excluded {
            self.tracker.exclude(frame);
        }
        for (outcome, records) in finished {
            self.tracker.finish(last, outcome, records);
        }
        self.tracker.filter(last, filtered);
        // Without a router the encoder assembles the lines, and knows only later which of them stay open.
        if self.slicer.router.is_some() || parts.is_empty() {
            self.hold_open_lines(last);
        }

        self.batch_size.last_tenants = parts.len();
        self.hand_out_parts(parts, admitted, &start, last);
        self.pass_segment();
    }

    /// Splits a batch by tenant, and moves the reader's position to `end`. Also returns which tenants are admitted.
    fn slice_and_admit(
        &mut self,
        frames: Vec<Frame>,
        start: &Position,
        end: u64,
        now: Instant,
    ) -> (Slice, BTreeMap<TenantName, bool>) {
        // Only earlier frames can be overtaken, so the admission needs the value from before this batch.
        let stateless_from = self.main.stateless_from;
        if self.roster.fresh_first.is_some() {
            self.main.recent.note_batch(start, frames[frames.len() - 1].appended_at);
            if frames.iter().any(|frame| self.roster.encoders.are_changed_by(frame)) {
                self.main.stateless_from = end;
            }
        }

        let unread = self.main.reader.unread_bytes();
        let mut admission = Admission {
            seq: start.seq,
            is_fresh: unread.is_some_and(|bytes| bytes <= stored_bytes(&frames) as u64),
            may_wait: MayWait {
                is_recent: &|seq| may_be_overtaken(&self.setup, self.roster.fresh_first, seq),
                stateless_from,
                recent: &self.main.recent,
            },
            is_late: self.main.is_late(now),
            copies: CopyLimit::new(&frames, self.tenants.window_bytes()),
            tenants: &mut self.tenants,
            roster: &self.roster,
            admitted: BTreeMap::new(),
            first_invalid: None,
            first_excess: None,
            is_full: false,
        };
        let (slice, after_batch) = self.slicer.slice(frames, start, end, &mut admission);
        let admitted = admission.admitted;
        self.main.position = after_batch;
        (slice, admitted)
    }

    /// Gives the admitted tenants their parts of the batch from `start` to frame `last`, and leaves the others behind.
    fn hand_out_parts(&mut self, mut parts: Parts, admitted: BTreeMap<TenantName, bool>, start: &Position, last: u64) {
        for (name, is_admitted) in admitted {
            let frames = parts.remove(&Target::Tenant(name.to_string())).unwrap_or_default();
            if is_admitted {
                self.give(&name, frames, start.clone(), self.main.position.clone());
            } else {
                self.leave_behind(&name, &frames, start);
            }
            if let Some(tenant) = self.tenants.get_mut(&name) {
                tenant.is_being_read = false;
            }
        }

        // The parts that remain have an invalid tenant, or one beyond the maximum number.
        for (target, frames) in parts {
            self.quarantine_unroutable(&target, &frames, last);
        }
    }

    pub(super) fn amount(&self, frames: &[Frame]) -> Amount {
        Amount { records: self.slicer.records(frames), bytes: stored_bytes(frames) as u64 }
    }

    fn leave_behind(&mut self, name: &TenantName, frames: &[Frame], start: &Position) {
        let amount = self.amount(frames);
        if let Some(tenant) = self.tenants.get_mut(name) {
            tenant.behind.get_or_insert_with(|| start.clone());
            tenant.omitted.add(amount);
        }
    }

    /// Quarantines frames as they are, so that a replay routes them again.
    fn quarantine_unroutable(&mut self, target: &Target, frames: &[Frame], batch: u64) {
        let (reason, text) = match target {
            Target::InvalidTenant(name) => {
                (INVALID_TENANT, format!("the tenant {name:?} is not {}; add a rule for it", model::tenant::SYNTAX))
            }
            Target::ExcessTenant(name) => {
                let max = self.roster.max();
                (TOO_MANY_TENANTS, format!("the tenant {name} exceeds the maximum of {max} tenants with a backlog"))
            }
            Target::Tenant(_) | Target::Unwanted => return,
        };

        for frame in frames {
            if !self.slicer.is_done(frame) {
                let item = self.frame_item(frame, reason, &text);
                self.quarantine(item, frame.seq, Owner::Batch { frame: batch, items: frame.items.into() });
            }
        }
    }

    pub(super) fn frame_item(&self, frame: &Frame, reason: &'static str, text: &str) -> QuarantineItem {
        QuarantineItem::of_frame(&self.setup.id, self.setup.signal, frame, reason, text)
    }

    /// Lets the encoders of quiet tenants write their checkpoints before the cursor can leave a segment.
    pub(super) fn pass_segment(&mut self) {
        if !self.slicer.is_stateful {
            // The loop before a reload may have had state.
            return self.setup.ledger.note_state_saved(u64::MAX);
        }
        let position = self.main.position.seq;
        let segment = self.setup.log.segment_of(position);
        if segment != self.main.segment {
            self.main.segment = segment;
            for (_, tenant) in self.tenants.iter() {
                tenant.pass(position);
            }
            self.setup.ledger.note_state_saved(segment);
        }
    }
}
