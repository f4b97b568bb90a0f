//! Moves a sampler's cursor over one WAL, and copies the records of the kept traces on the way.
//!
//! Invariant: the cursor passes a frame only after its copies are synced. A crash in between repeats them.
//!
//! A frame is *passed* once its traces are decided. The traces that were passed without being kept are remembered in
//! one filter for each [`Period`], so that their records can be found if they are kept later. An *inherited* frame was
//! passed by a member that has left the cluster, which may have sent some of its records.
//!
//! A frame is *overdue* if it has waited too long for a decision. The sampler then *gives up*, and keeps its traces.

use super::kept::Kept;
use super::late::Late;
use super::report::{arrived_ms, receive};
use api::SamplingLedger;
use model::signal::Signal;
use sampling::{Passed, Period, Rules, Threshold, TraceId, key};
use std::collections::VecDeque;
use std::sync::Arc;
use store::intake::Refusal;
use store::reader::BATCH_BYTES;
use store::sampling::{Copier, FrameRole};
use wal::{Disk, Durability, Frame, Log, Outcome, Reader};

/// The number of batches that are passed before the sampler does its other work.
const BATCHES_PER_TURN: usize = 8;
const SUFFIX: &str = ".passed";
/// The sampling threshold of a trace that is not kept by chance.
pub(super) const ALWAYS_KEPT: Threshold = 0;

/// Why a stream cannot continue now.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    Read(#[from] wal::ReadError),
    #[error("{}", .0.message)]
    Append(Refusal),
}

impl From<Refusal> for StreamError {
    fn from(refusal: Refusal) -> StreamError {
        StreamError::Append(refusal)
    }
}

/// What a stream needs to know to pass a frame.
pub(super) struct Gate<'a> {
    pub(super) is_decided: &'a dyn Fn(&Frame) -> bool,
    /// If an inherited frame does not say what was sent from it, decisions that are this much older count as applied.
    pub(super) applied_after_ms: u64,
}

/// A position to which the cursor moves once some copies are synced.
struct Step {
    copies: Vec<u64>,
    seq: u64,
    items: u64,
}

/// Returns the outcome of all of these frames, of which a refusal is the worst.
pub(super) fn outcome(log: &Log, seqs: &[u64]) -> Outcome {
    let outcomes: Vec<Outcome> = seqs.iter().map(|seq| log.outcome(*seq)).collect();
    if outcomes.contains(&Outcome::Refused) {
        Outcome::Refused
    } else if outcomes.contains(&Outcome::Pending) {
        Outcome::Pending
    } else {
        Outcome::Synced
    }
}

/// Chooses the traces whose records are copied from one frame.
struct TraceChooser {
    is_inherited: bool,
    takes_all: bool,
    /// The sorted low halves of the keys of the traces that were sent from an inherited frame, if it lists them.
    sent: Option<Vec<u32>>,
    arrived_ms: u64,
    /// See [`Gate::applied_after_ms`].
    applied_after_ms: u64,
}

impl TraceChooser {
    /// Returns the sampling threshold of a trace that is copied. A trace that is not kept is added to `passed`.
    fn choose(&self, id: TraceId, kept: &mut Kept, passed: &mut Passed, now_ms: u64) -> Option<Threshold> {
        let key = key(id);
        if self.sent.as_ref().is_some_and(|sent| sent.binary_search(&(key as u32)).is_ok()) {
            return None;
        }

        if let Some(learnt_ms) = kept.traces.used_ms(key) {
            if !self.is_inherited {
                return kept.traces.renew(key, now_ms);
            }
            // The member that has left is assumed to have sent a trace that was kept long before the frame arrived.
            let is_assumed_sent = self.sent.is_none() && learnt_ms + self.applied_after_ms < self.arrived_ms;
            return if is_assumed_sent { None } else { kept.traces.get(key) };
        }

        // The trace is not kept so far. An ID of 0 means that the record has no trace, so no decision will come.
        if !self.is_inherited && (self.takes_all || id == 0) {
            return Some(ALWAYS_KEPT);
        }
        passed.add(key);
        None
    }
}

pub(super) struct Stream {
    pub(super) copier: Copier,
    pub(super) late: Late,
    pub(super) passed: Passed,
    files: Arc<dyn Disk>,
    reader: Reader,
    /// The frames that have been read and not passed, and the position of the first.
    waiting: VecDeque<(Frame, FrameRole)>,
    pub(super) position: u64,
    /// The traces of the frames before this position have been kept for lack of a decision.
    given_up_to: u64,
    steps: VecDeque<Step>,
    /// The records of this process's copies that the cursor has not passed yet.
    copies_ahead: u64,
}

impl Stream {
    pub(super) fn new(copier: Copier, files: Arc<dyn Disk>, rules: &Rules, now_ms: u64) -> Stream {
        let log = &copier.shard().log;
        let position = log.cursor(copier.cursor()).map_or_else(|| log.stats().next_seq, |cursor| cursor.seq);
        let oldest = oldest_late_seq(&copier, rules, position);
        let saved = period_files(&*files, &copier).into_iter().filter_map(|(name, _)| load(&*files, &name)).collect();
        Stream {
            late: Late::default(),
            passed: Passed::new(saved, oldest..position, now_ms),
            reader: log.reader(position),
            waiting: VecDeque::new(),
            position,
            given_up_to: 0,
            steps: VecDeque::new(),
            copies_ahead: 0,
            files,
            copier,
        }
    }

    pub(super) fn signal(&self) -> Signal {
        self.copier.shard().signal
    }

    /// Returns the waiting frames that have become overdue. Their traces must be kept before the next pass.
    pub(super) fn give_up(&mut self, is_overdue: impl Fn(&Frame) -> bool) -> Vec<Frame> {
        let undecided =
            self.waiting.iter().filter(|(frame, role)| *role == FrameRole::Undecided && frame.seq >= self.given_up_to);
        let overdue: Vec<Frame> =
            undecided.map(|(frame, _)| frame).take_while(|frame| is_overdue(frame)).cloned().collect();
        self.given_up_to = overdue.last().map_or(self.given_up_to, |frame| frame.seq + 1);
        overdue
    }

    /// Passes the frames that are decided. Returns whether there may be more of them.
    pub(super) fn pass(
        &mut self,
        gate: &Gate<'_>,
        kept: &mut Kept,
        ledger: &mut SamplingLedger,
        now_ms: u64,
    ) -> Result<bool, StreamError> {
        self.move_cursor();
        let mut step = Step { copies: Vec::new(), seq: self.position, items: 0 };
        let result = self.pass_batches(gate, kept, ledger, &mut step, now_ms);
        if step.seq > self.position {
            self.position = step.seq;
            let shard = self.copier.shard();
            if !step.copies.is_empty() {
                let is_urgent = true;
                shard.committer.wake(shard.log.pending().bytes, is_urgent);
            }
            self.steps.push_back(step);
            self.move_cursor();
        }
        if let Some(period) = self.passed.advance(self.position, now_ms) {
            save(&*self.files, &self.copier, period);
        }
        result
    }

    /// Copies from the decided frames, and extends `step` over them. After an error, `step` covers what was passed.
    fn pass_batches(
        &mut self,
        gate: &Gate<'_>,
        kept: &mut Kept,
        ledger: &mut SamplingLedger,
        step: &mut Step,
        now_ms: u64,
    ) -> Result<bool, StreamError> {
        for _ in 0..BATCHES_PER_TURN {
            if self.waiting.is_empty() {
                self.read_batch(ledger, step)?;
            }

            let passed_frames = self.pass_waiting(gate, kept, ledger, step, now_ms)?;
            if passed_frames == 0 || !self.waiting.is_empty() {
                return Ok(false);
            }
            // The whole batch was overdue, so the next may be too. End the turn, since `give_up` runs between passes.
            if step.seq <= self.given_up_to {
                return Ok(true);
            }
        }
        Ok(true)
    }

    /// Passes the waiting frames up to the first that lacks a decision, and returns their number.
    fn pass_waiting(
        &mut self,
        gate: &Gate<'_>,
        kept: &mut Kept,
        ledger: &mut SamplingLedger,
        step: &mut Step,
        now_ms: u64,
    ) -> Result<usize, StreamError> {
        let ready = self.waiting.iter().take_while(|(frame, role)| self.can_pass(frame, *role, gate)).count();
        for _ in 0..ready {
            let Some((frame, role)) = self.waiting.pop_front() else { break };
            match self.copy(&frame, role, gate, kept, ledger, now_ms) {
                Ok(copies) => step.copies.extend(copies),
                Err(error) => {
                    self.waiting.push_front((frame, role));
                    return Err(error);
                }
            }
            step.seq = frame.seq + 1;
            step.items += u64::from(frame.items);
        }
        Ok(ready)
    }

    /// Adds the next frames to the waiting ones, and extends `step` over those that are unreadable.
    fn read_batch(&mut self, ledger: &mut SamplingLedger, step: &mut Step) -> Result<(), StreamError> {
        let batch = self.reader.read(BATCH_BYTES)?;
        for gap in batch.skipped {
            ledger.damaged += gap.items;
            step.items += gap.items;
            step.seq = gap.to;
        }
        for mut frame in batch.frames {
            let role = receive(&self.copier, &mut frame);
            self.waiting.push_back((frame, role));
        }
        Ok(())
    }

    fn can_pass(&self, frame: &Frame, role: FrameRole, gate: &Gate<'_>) -> bool {
        role != FrameRole::Undecided || frame.seq < self.given_up_to || (gate.is_decided)(frame)
    }

    /// Appends the records of a frame's kept traces to the WAL, and returns the sequence numbers of those copies.
    fn copy(
        &mut self,
        frame: &Frame,
        role: FrameRole,
        gate: &Gate<'_>,
        kept: &mut Kept,
        ledger: &mut SamplingLedger,
        now_ms: u64,
    ) -> Result<Vec<u64>, StreamError> {
        // A foreign frame is not to be sampled. This stream's own copies return here, since they are in the same WAL.
        if role == FrameRole::Foreign {
            let copies = if self.copier.is_own_copy(frame) { frame.items.into() } else { 0 };
            self.copies_ahead = self.copies_ahead.saturating_sub(copies);
            return Ok(Vec::new());
        }

        // Decisions from the frame's time were evicted or are unreadable, so a kept trace may look as if it were not.
        let is_doubtful = arrived_ms(frame) <= kept.traces.evicted_until_ms().max(kept.unreadable_ms);
        let chooser = TraceChooser {
            is_inherited: role == FrameRole::Inherited,
            takes_all: role == FrameRole::Released || (is_doubtful && self.signal() == Signal::Traces),
            sent: self.copier.sent_from(frame),
            arrived_ms: arrived_ms(frame),
            applied_after_ms: gate.applied_after_ms,
        };

        // The spans of a trace usually follow each other, so the last choice is reused.
        let mut last = None;
        let mut seen = 0;
        let copied = self.copier.copy(frame, &mut |id, _| {
            seen += 1;
            if let Some((last_id, choice)) = last
                && last_id == id
            {
                return choice;
            }
            let choice = chooser.choose(id, kept, &mut self.passed, now_ms);
            last = Some((id, choice));
            choice
        })?;
        let Some(copied) = copied else {
            ledger.damaged += u64::from(frame.items);
            return Ok(Vec::new());
        };

        self.copies_ahead += copied.records;
        if role == FrameRole::Inherited {
            ledger.late += copied.records;
        } else {
            ledger.chosen += copied.records;
            ledger.not_chosen += seen - copied.records;
            ledger.unjudged += if is_doubtful { copied.records } else { 0 };
        }
        Ok(copied.seqs)
    }

    /// Takes the steps whose copies are synced. If the WAL has refused a copy, reading restarts at the cursor.
    fn move_cursor(&mut self) {
        let log = &self.copier.shard().log;
        while let Some(step) = self.steps.front() {
            match outcome(log, &step.copies) {
                Outcome::Pending => return,
                Outcome::Synced => log.advance(self.copier.cursor(), step.seq, step.items, 0),
                Outcome::Refused => {
                    self.position = log.cursor(self.copier.cursor()).unwrap_or_default().seq;
                    self.reader = log.reader(self.position);
                    self.waiting.clear();
                    self.copies_ahead = 0;
                    self.steps.clear();
                    return;
                }
            }
            self.steps.pop_front();
        }
    }

    /// Whether copies are waiting for their sync.
    pub(super) fn has_unsynced(&self) -> bool {
        !self.steps.is_empty()
    }

    pub(super) fn copy_late(&mut self, kept: &Kept, ledger: &mut SamplingLedger) -> Result<(), StreamError> {
        let records = self.late.copy(&self.copier, kept)?;
        self.copies_ahead += records;
        ledger.late += records;
        Ok(())
    }

    /// Returns the number of records that wait for a decision, and the time at which the oldest has arrived.
    pub(super) fn undecided(&self) -> (u64, Option<u64>) {
        let passed: u64 = self.steps.iter().map(|step| step.items).sum();
        let records = self.copier.shard().log.waiting(self.copier.cursor()).items;
        (records.saturating_sub(passed + self.copies_ahead), self.waiting.front().map(|(frame, _)| arrived_ms(frame)))
    }

    /// Forgets the periods that have ended before a time, and keeps their filters within a size.
    pub(super) fn expire(&mut self, before_ms: u64, bytes_max: usize) {
        self.passed.expire(before_ms, bytes_max);
        for (name, first_seq) in period_files(&*self.files, &self.copier) {
            if first_seq < self.passed.oldest_seq() {
                // A file that cannot be removed is found again the next time.
                let _ = self.files.remove(&name);
            }
        }
    }

    pub(super) fn close(&mut self, now_ms: u64) {
        self.move_cursor();
        if let Some(period) = self.passed.end_period(now_ms) {
            save(&*self.files, &self.copier, period);
        }
    }
}

/// Returns the oldest frame whose traces may still be kept late, or `position` if that is earlier.
fn oldest_late_seq(copier: &Copier, rules: &Rules, position: u64) -> u64 {
    let log = &copier.shard().log;
    let since_ns = copier.clock().earliest_within((rules.late_ms + rules.give_up_ms()) * 1_000_000);
    let mut recent = log.segments().into_iter().filter(|segment| segment.sealed_at.is_none_or(|at| at >= since_ns));
    recent.next().map_or(position, |segment| segment.seqs.start.min(position))
}

/// The files of a stream's periods are named after its registration, so that they follow a rename.
fn file_prefix(copier: &Copier) -> String {
    let log = &copier.shard().log;
    format!("{}-{:016x}-", log.name(), log.registration(copier.cursor()).unwrap_or_default())
}

/// Returns the name of each file, and the first sequence number of its period.
fn period_files(files: &dyn Disk, copier: &Copier) -> Vec<(String, u64)> {
    let prefix = file_prefix(copier);
    let with_seq = |name: String| {
        let seq = name.strip_prefix(&prefix)?.strip_suffix(SUFFIX)?.parse().ok()?;
        Some((name, seq))
    };
    files.list().unwrap_or_default().into_iter().filter_map(with_seq).collect()
}

fn load(files: &dyn Disk, name: &str) -> Option<Period> {
    Period::decode(&files.read_file(name).ok()?)
}

/// Without its file, a period is searched for every trace after a restart, so a failure loses nothing.
fn save(files: &dyn Disk, copier: &Copier, period: &Period) {
    let name = format!("{}{}{SUFFIX}", file_prefix(copier), period.seqs.start);
    let _ = files.replace_file(&name, &period.encode(), Durability::Cached);
}
