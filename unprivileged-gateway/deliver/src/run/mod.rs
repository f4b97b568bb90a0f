//! The delivery loop of one destination and signal: it reads frames in order, encodes them, sends what the retry engine
//! chooses, and advances the cursor.
//!
//! Invariant: the cursor passes a record only when the backend has stored it, the quarantine has synced it, or an
//! operator's rule has dropped it. The loop decides nothing about retries; [`outcome`] accounts for the engine's
//! results.
//!
//! A line of a file may begin in one frame and end in another. The cursor then stays where the line began and
//! `sent_upto` records how far delivery got. After a restart, the frames in between are read only for unfinished lines.

mod deferred;
mod outcome;
mod report;

use crate::encoding::Encoding;
use crate::push::{Push, source_of};
use crate::remote_write::concurrency_limit::ConcurrencyLimit;
use crate::sender::Sender;
use crate::transform::{EncodePosition, Part, PushBatch, RecipientFilter};
use config::OnQuarantineFull;
use deferred::Deferred;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::chunk::FileLabels;
use model::chunk::join::LineAssembler;
use model::signal::Signal;
use outcome::{Exchange, Rejected};
use report::Unreported;
use retry::{Engine, Next, Ticket};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::cursor_tracker::{BATCH_BYTES, Counts, CursorTracker};
use store::reader::file_lines::IdleLineTimer;
use store::reader::unless_stopped;
use store::{INTAKE_OFF, Ledger, QuarantineLog};
use telemetry::{Request, now_ns};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Frame, Log};

/// How long new records wait for a fuller batch. A destination that is kept busy gets fewer and fuller pushes.
const LINGER: Duration = Duration::from_millis(200);
const LINGER_MAX: Duration = Duration::from_secs(1);
/// The wait grows by one [`LINGER`] per this many bytes of the last batch.
const LINGER_BYTES: u64 = 64 << 10;
/// This much unread data ends the wait, while it is still in the WAL's memory. It is less than a batch, so that no
/// small second batch follows.
const LINGER_END_BYTES: u64 = BATCH_BYTES as u64 * 3 / 4;
/// The maximum number of unfinished batches.
const TRACKER_MAX: usize = 8_192;
/// How long the remaining pushes of partly sent batches may still be started after the stop signal.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The pause after a failed read of the WAL.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Everything that one destination needs for one signal.
pub(crate) struct Setup {
    pub(crate) id: DestinationId,
    pub(crate) signal: Signal,
    /// The value of `node.name`.
    pub(crate) node: String,
    pub(crate) log: Log,
    pub(crate) rounds: watch::Receiver<u64>,
    pub(crate) encoding: Encoding,
    pub(crate) sender: Arc<Sender>,
    pub(crate) options: retry::Options,
    /// The adaptive limit, if any, which adjusts the concurrency in `options`.
    pub(crate) concurrency: Option<ConcurrencyLimit>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) quarantine: QuarantineLog,
    pub(crate) on_quarantine_full: OnQuarantineFull,
    pub(crate) stop: CancellationToken,
    pub(crate) files: Arc<FileLabels>,
    /// The assembler with the lines that are unfinished between two batches.
    pub(crate) assembler: LineAssembler,
}

/// A finished background operation of the loop.
enum Done {
    Responded(Box<Exchange>),
    /// Rejected records are settled. Each count comes with the batch that waits for it.
    Quarantined(Vec<(u64, Counts)>),
    /// The operation has no result, or the gateway stopped first.
    Nothing,
}

type Work = FuturesUnordered<Pin<Box<dyn Future<Output = Done>>>>;

/// Frames that are being encoded.
struct OpenBatch {
    frames: Vec<Frame>,
    batch: u64,
    position: EncodePosition,
    /// The streams that are omitted now and reread later.
    deferred: BTreeSet<String>,
}

pub(crate) struct DestinationLoop {
    setup: Setup,
    tracker: CursorTracker,
    engine: Engine<Push>,
    open: Option<OpenBatch>,
    deferred: Vec<Deferred>,
    /// The records that wait for the next write to the quarantine, and whether a write is in progress.
    rejected: Vec<Rejected>,
    is_writing_quarantine: bool,
    /// The number of each batch's records that are queued for the quarantine or being written to it.
    quarantining: BTreeMap<u64, u64>,
    failure: Option<Unreported>,
    /// An earlier run has sent the frames below this number.
    sent_upto: u64,
    idle_lines: IdleLineTimer,
    /// Whether the last read found nothing new. `read_at` is the time of the next read.
    is_caught_up: bool,
    read_at: Option<Instant>,
    last_batch_bytes: u64,
    /// The newest batch of which a push was sent.
    last_begun: u64,
    reported_at: Option<Instant>,
}

impl DestinationLoop {
    pub(crate) fn new(setup: Setup) -> DestinationLoop {
        let mut engine = Engine::new(setup.options, fastrand::u64(..));
        setup.concurrency.iter().for_each(|limit| engine.set_concurrency(limit.limit()));
        DestinationLoop {
            setup,
            tracker: CursorTracker::default(),
            engine,
            open: None,
            deferred: Vec::new(),
            rejected: Vec::new(),
            is_writing_quarantine: false,
            quarantining: BTreeMap::new(),
            failure: None,
            sent_upto: 0,
            idle_lines: IdleLineTimer::default(),
            is_caught_up: false,
            read_at: None,
            last_batch_bytes: 0,
            last_begun: 0,
            reported_at: None,
        }
    }

    /// Runs until `stop` is cancelled. Unfinished records are read again after a restart.
    pub(crate) async fn run(mut self) {
        let cursor = self.setup.log.cursor(&self.setup.id).unwrap_or_default();
        self.sent_upto = if self.setup.signal == Signal::Logs { cursor.sent_upto } else { 0 };
        self.resume(cursor.seq);
        let mut reader = self.setup.log.reader(cursor.seq);
        let mut work = Work::new();
        while !self.setup.stop.is_cancelled() {
            if let Err(text) = self.fill(&mut reader) {
                self.setup.ledger.failed(text, READ_RETRY_DELAY);
                (self.read_at, self.is_caught_up) = (Some(Instant::now() + READ_RETRY_DELAY), false);
            }
            self.read_deferred();
            self.apply_operators_rules();
            let send_at = self.send(&mut work);
            let describe_at = self.send_metadata(&mut work);
            let report_at = self.report(send_at, work.is_empty());
            self.write_quarantine(&mut work);
            self.step();
            self.wait(&reader, &mut work, [send_at, describe_at, report_at]).await;
        }
        self.shut_down(&mut work).await;
    }

    /// Restores the state of the encoding as it was at `cursor`.
    fn resume(&mut self, cursor: u64) {
        let Some(checkpoints) = self.setup.encoding.checkpoints() else { return };
        let mut reader = self.setup.log.reader(checkpoints.resumes_at());
        while reader.position() < cursor && !self.setup.stop.is_cancelled() {
            let Ok(batch) = reader.read(BATCH_BYTES) else { return };
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return;
            }
            self.setup.encoding.skip(&batch.frames[..batch.frames.partition_point(|frame| frame.seq < cursor)]);
        }
    }

    async fn shut_down(&mut self, work: &mut Work) {
        // Records that are proven to fail hold the cursor, so a restart would resend everything after them.
        for settled in self.engine.withdraw_proven(Instant::now()) {
            let text = "the destination accepted other records but kept failing on these until the gateway stopped or \
                reloaded";
            self.reject(&settled.request, "unsettled", text, settled.request.items);
            self.finish(&settled);
        }
        // Partly sent batches are completed, because a restart would resend them in full.
        // Later batches stay unfinished in the tracker, so the cursor stops before them.
        let (until, begun) = (Instant::now() + DRAIN_TIMEOUT, self.last_begun);
        self.engine.withdraw(|push| push.batch > begun);
        self.open.take_if(|open| open.batch > begun);
        loop {
            if Instant::now() < until && self.failure.is_none() && !self.engine.is_down() {
                while self.can_read() && self.encode_next() {}
                self.send(work);
            }
            self.write_quarantine(work);
            // Requests in flight may finish within the grace period, and their responses still move the cursor.
            let Some(done) = work.next().await else { break };
            self.done(done);
        }
        self.step();
        if !self.engine.is_empty() || self.open.is_some() {
            let (destination, signal) = (&self.setup.id, self.setup.signal);
            tracing::info!(%destination, %signal, "stopped during a batch; it will be resent after the restart");
        }
    }

    fn can_read(&self) -> bool {
        self.engine.has_capacity() && self.rejected.is_empty()
    }

    /// Reads and encodes as far as there is capacity. After an error the position in the WAL is unchanged.
    fn fill(&mut self, reader: &mut wal::Reader) -> Result<(), String> {
        while self.can_read() {
            if self.encode_next() {
                continue;
            }
            self.end_deferrals();
            if self.tracker.len() >= TRACKER_MAX || self.read_at.is_some_and(|at| at > Instant::now()) {
                return Ok(());
            }
            let (destination, signal) = (&self.setup.id, self.setup.signal);
            let batch = reader.read(BATCH_BYTES).map_err(|e| {
                tracing::error!(%destination, %signal, error = %e, "failed to read the WAL, will retry");
                format!("cannot read the WAL: {e}")
            })?;
            self.read_at = None;
            self.is_caught_up = batch.frames.is_empty() && batch.skipped.is_empty();
            if self.is_caught_up {
                return Ok(());
            }
            for gap in &batch.skipped {
                tracing::error!(
                    %destination, %signal, from = gap.from, to = gap.to, "skipped unreadable records in the WAL"
                );
                let id = self.tracker.add_batch(gap.to, gap.items);
                self.tracker.finish(id, Counts::damaged(gap.items));
            }
            self.begin(batch.frames);
        }
        Ok(())
    }

    /// Adds a batch to the cursor tracker. It stays unfinished until all of it is encoded.
    fn begin(&mut self, frames: Vec<Frame>) {
        let (Some(first), Some(last)) = (frames.first(), frames.last()) else { return };
        self.last_batch_bytes = frames.iter().map(|frame| frame.payload.len() as u64).sum();
        let batch = self.tracker.add_batch(last.seq + 1, frames.iter().map(|frame| u64::from(frame.items)).sum());
        let mut dropped = 0;
        for (frame, rule) in frames.iter().map_while(|frame| Some((frame, self.setup.ledger.drop_rule(frame.seq)?))) {
            self.tracker.count(batch, Counts::dropped(rule, frame.items.into()));
            dropped += 1;
        }
        self.tracker.count(batch, Counts::dropped(INTAKE_OFF, self.filter().count_excluded(&frames[dropped..])));
        let begin = frames.partition_point(|frame| frame.seq < self.sent_upto).max(dropped);
        let mut assembler = self.setup.assembler.clone();
        let lead = assembler.first_needed_frame().unwrap_or(first.seq).min(first.seq);
        self.setup.encoding.skip(&frames[..begin]);
        if self.setup.signal == Signal::Logs {
            self.filter().skim(&mut assembler, &frames[..begin]);
        }
        let position = EncodePosition::new(Part { frames: begin..frames.len(), streams: None }, assembler);
        for deferred in &mut self.deferred {
            deferred.begin_batch(lead, frames[begin.min(frames.len() - 1)].seq);
        }
        let deferred = self.deferred.iter().flat_map(|deferred| deferred.streams.iter().cloned()).collect();
        self.open = Some(OpenBatch { batch, position, deferred, frames });
    }

    /// Encodes the next round of the open batch. Returns false if no batch is open.
    fn encode_next(&mut self) -> bool {
        let Some(mut open) = self.open.take() else { return false };
        let (batch, end) = (open.batch, open.frames.last().map_or(0, |frame| frame.seq + 1));
        let Some(round) = self.round(&open.frames, &mut open.position, &open.deferred) else {
            for deferred in &mut self.deferred {
                if deferred.end_batch(end, batch) {
                    self.tracker.hold(batch);
                }
            }
            self.setup.assembler = open.position.into_assembler();
            if let Some(seq) = self.setup.assembler.first_needed_frame() {
                self.tracker.hold_cursor_at(batch, seq);
            }
            self.tracker.finish(batch, Counts::default());
            return true;
        };
        self.deferred.iter_mut().for_each(|deferred| deferred.note_skipped(&round.skipped_deferred));
        self.tracker.count(batch, Counts { cut: round.cut, dropped: round.dropped, ..Counts::default() });
        round.rejected.into_iter().for_each(|item| self.quarantine(item, batch, end - 1));
        let now = Instant::now();
        round.pushes.into_iter().for_each(|push| self.queue(push, batch, now));
        self.open = Some(open);
        true
    }

    fn filter(&self) -> RecipientFilter<'_> {
        RecipientFilter { id: &self.setup.id, signal: self.setup.signal, files: &self.setup.files }
    }

    fn round(
        &mut self,
        frames: &[Frame],
        position: &mut EncodePosition,
        deferred: &BTreeSet<String>,
    ) -> Option<PushBatch> {
        let filter = RecipientFilter { id: &self.setup.id, signal: self.setup.signal, files: &self.setup.files };
        let is_isolated = |labels: &str| self.engine.is_isolated(source_of(labels));
        self.setup.encoding.round(filter, frames, position, (deferred, &is_isolated))
    }

    fn queue(&mut self, mut push: Push, batch: u64, waiting_since: Instant) {
        push.batch = batch;
        self.tracker.hold(batch);
        self.engine.push(push, waiting_since);
    }

    /// Starts the requests that the engine chooses, and returns when to poll it again.
    fn send(&mut self, work: &mut Work) -> Option<Instant> {
        loop {
            match self.engine.next(Instant::now()) {
                Next::Send(ticket) => {
                    self.last_begun = self.last_begun.max(ticket.request().batch);
                    work.push(Box::pin(self.exchange(ticket)));
                }
                Next::Wait(until) => return until,
            }
        }
    }

    fn exchange(&self, ticket: Ticket<Push>) -> impl Future<Output = Done> + use<> {
        let (sender, ledger, stop) = (self.setup.sender.clone(), self.setup.ledger.clone(), self.setup.stop.clone());
        async move {
            let (push, begun) = (ticket.request(), Instant::now());
            let sending = sender.send(push.body(), push.items, ticket.retries());
            let Some((response, bytes)) = unless_stopped(&stop, sending).await else { return Done::Nothing };
            let (took, oldest_ns) = (begun.elapsed(), push.target_parts().iter().map(|part| part.received_at_ns).min());
            ledger.requested(Request {
                signal: ledger.signal,
                status: response.status_number(),
                seconds: took.as_secs_f64(),
                bytes,
                items: push.items,
                age_s: oldest_ns.map(|at| Duration::from_nanos(now_ns().saturating_sub(at)).as_secs_f64()),
                shard: ledger.shard,
                last_seq: push.seqs.end - 1,
            });
            Done::Responded(Box::new(Exchange { ticket, response, took }))
        }
    }

    /// Sends metric metadata, and returns when more is due. It is not retried, because it is sent again every minute.
    fn send_metadata(&mut self, work: &mut Work) -> Option<Instant> {
        let Encoding::Series(encoder) = &mut self.setup.encoding else { return None };
        let (parts, due) = if self.engine.is_down() { Default::default() } else { encoder.metadata(Instant::now()) };
        for part in parts {
            let (sender, ledger, stop) =
                (self.setup.sender.clone(), self.setup.ledger.clone(), self.setup.stop.clone());
            work.push(Box::pin(async move {
                let (body, remote) = (model::remote_write::body([&part].into_iter()), &ledger.account().remote);
                remote.entered(part.tally);
                match unless_stopped(&stop, sender.send(body.into(), 0, 0)).await {
                    Some((response, bytes)) if response.is_plain_success() => remote.described(part.tally, bytes),
                    Some((response, _)) => {
                        tracing::debug!(
                            destination = %ledger.id, error = response.text, "receiver did not accept metric metadata"
                        );
                        remote.failed(part.tally);
                    }
                    None => {}
                }
                Done::Nothing
            }));
        }
        due
    }

    /// Waits for a finished operation, for new records, or for the first of the `timers`.
    async fn wait(&mut self, reader: &wal::Reader, work: &mut Work, timers: [Option<Instant>; 3]) {
        let now = Instant::now();
        let idle_lines = self.idle_lines.due(&self.setup.assembler).filter(|_| self.is_caught_up);
        let can_read = self.can_read() && (self.open.is_some() || self.tracker.len() < TRACKER_MAX);
        // Requests that were dropped or moved to the quarantine may have freed capacity since the last read.
        let read_at = self.read_at.or((!self.is_caught_up).then_some(now)).filter(|_| can_read);
        let due = timers.into_iter().chain([read_at]).flatten().min();
        let timer = async |at: Option<Instant>| match at {
            Some(at) => tokio::time::sleep_until(at.into()).await,
            None => std::future::pending().await,
        };
        let waits_for_more = self.is_caught_up && self.read_at.is_none_or(|at| at > now);
        // While requests are queued for the backend, more small ones would only queue behind them.
        let linger = match self.engine.has_queue() && !self.engine.is_down() {
            true => LINGER_MAX,
            false => LINGER.mul_f64(1.0 + self.last_batch_bytes as f64 / LINGER_BYTES as f64).min(LINGER_MAX),
        };
        let setup = &mut self.setup;
        tokio::select! {
            () = setup.stop.cancelled() => {}
            Some(done) = work.next(), if !work.is_empty() => self.done(done),
            () = timer(due) => {}
            () = timer(idle_lines) => self.idle_lines.append(&setup.log, now_ns()),
            _ = setup.rounds.changed(), if waits_for_more => {
                let now = Instant::now();
                let is_enough = reader.unread_bytes().is_none_or(|bytes| bytes >= LINGER_END_BYTES);
                self.read_at = Some(if is_enough { now } else { self.read_at.unwrap_or(now + linger) });
            }
        }
    }

    fn done(&mut self, done: Done) {
        match done {
            Done::Nothing => {}
            Done::Responded(exchange) => self.responded(*exchange),
            Done::Quarantined(counts) => self.quarantined(counts),
        }
    }

    fn step(&mut self) {
        let Some(step) = self.tracker.step() else { return };
        self.setup.ledger.pass(&self.setup.log, &step);
        if let Some(checkpoints) = self.setup.encoding.checkpoints() {
            checkpoints.cursor_moved();
        }
    }
}
