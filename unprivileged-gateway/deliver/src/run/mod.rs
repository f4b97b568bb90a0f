//! The delivery loop of one destination and signal: reads frames in log order, encodes, sends, advances the cursor.
//!
//! A batch of frames becomes pushes, which a [`Dispatcher`] sends and retries: several at a time, each stream in order, and a failing one alongside
//! the others. Rejected records are synced in quarantine before the cursor passes them. Streams that the destination limits by name are read again
//! later, at their own pace ([`crate::limited`]). Nothing is dropped because a destination is down.
//!
//! Lines of files may begin in one frame and end in another: then the cursor stays where the line began, `sent_upto` records what was sent, and the
//! next start reads what is between for its unfinished lines only.

mod outcome;

use crate::dispatch::{Dispatcher, Load, Piece};
use crate::exporter::{Exporter, PushPayload};
use crate::limited::Limited;
use crate::response::SendResult;
use crate::transform::{EncodePosition, Part, PushBatch, RecipientFilter};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::chunk::FileLabels;
use model::chunk::join::LineAssembler;
use model::signal::Signal;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::cursor_tracker::{BATCH_BYTES, Counts, CursorTracker};
use store::reader::file_lines::IdleLineTimer;
use store::reader::{keep_all, unless_stopped};
use store::{AT_MOST, Ledger, QuarantineItem, QuarantineLog};
use telemetry::destination::NOT_OTLP;
use telemetry::{Request, Suspects, now_ns};
use tokio::sync::watch;
use wal::{DestinationId, Frame, Log};

/// How long new records wait for a fuller batch. A destination that is kept busy gets fewer and fuller pushes.
const LINGER: Duration = Duration::from_millis(200);
const LINGER_MAX: Duration = Duration::from_secs(1);
/// Log bytes of a batch that earn one more [`LINGER`].
const LINGER_BYTES: u64 = 64 << 10;
/// Ends the wait, while the records are still in the WAL's memory. Less than a batch, so that no small second one follows.
const ENOUGH_BYTES: u64 = BATCH_BYTES as u64 * 3 / 4;
/// Batches that may queue behind an unfinished one before the loop waits for it.
const TRACKER_MAX: usize = 512;
/// Reason of records that an operator set aside.
const SET_ASIDE: &str = "set_aside";
/// Reason of records that were isolated when the gateway ended.
const UNSETTLED: &str = "unsettled";
/// How long after the stop the remaining pushes of partly sent batches are still begun.
const FINISH_FOR: Duration = Duration::from_millis(1_500);
/// Pause after a failed read of the log.
const READ_AGAIN: Duration = Duration::from_secs(1);
/// How often the process log reports that a destination fails.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// How often the status is brought up to date while the destination fails.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Everything one destination needs for one signal.
pub struct Setup {
    pub id: DestinationId,
    pub signal: Signal,
    /// `node.name`.
    pub node: String,
    pub log: Log,
    pub rounds: watch::Receiver<u64>,
    pub out: Exporter,
    pub ledger: Arc<Ledger>,
    pub quarantine: QuarantineLog,
    pub stream_patience: Duration,
    pub stop: watch::Receiver<bool>,
    pub files: Arc<FileLabels>,
    /// Empty: for lines of files that are open between two batches.
    pub joiner: LineAssembler,
}

/// A finished background operation of the loop.
pub(super) enum Done {
    /// A push has its answer. None: the process ends.
    Sent(Piece<PushPayload>, Option<SendResult>),
    /// The same for a push of a limited stream, by the number of its [`Limited`].
    SentLimited(u64, PushPayload, Option<SendResult>),
    /// Records are synced in quarantine, each with the batch that waits for it; false: the process ends.
    Kept(Vec<QuarantineItem>, Vec<u64>, bool),
}

type Work = FuturesUnordered<Pin<Box<dyn Future<Output = Done>>>>;

/// Frames that are being encoded.
struct Open {
    frames: Vec<Frame>,
    batch: u64,
    walk: EncodePosition,
    /// Streams that are left out: they are read again later.
    held: BTreeSet<String>,
}

pub struct DestinationLoop {
    pub(super) setup: Setup,
    pub(super) tracker: CursorTracker,
    dispatcher: Dispatcher<PushPayload>,
    open: Option<Open>,
    pub(super) limited: Vec<Limited>,
    /// Records on their way to quarantine, and their batches.
    aside: (Vec<QuarantineItem>, Vec<u64>),
    is_keeping: bool,
    /// Frames below it were sent by an earlier run.
    sent_upto: u64,
    closing: IdleLineTimer,
    /// The log held nothing new; when to look again after something came.
    caught_up: bool,
    look_at: Option<Instant>,
    last_batch: u64,
    /// The newest batch of which a push was sent.
    last_begun: u64,
    reported: Option<Instant>,
    warned: Option<Instant>,
}

impl DestinationLoop {
    pub fn new(setup: Setup) -> DestinationLoop {
        let mut dispatcher = Dispatcher::new(setup.out.width());
        if let Some(bytes) = setup.out.largest() {
            dispatcher.limit(bytes);
        }
        DestinationLoop {
            setup,
            tracker: CursorTracker::default(),
            dispatcher,
            open: None,
            limited: Vec::new(),
            aside: Default::default(),
            is_keeping: false,
            sent_upto: 0,
            closing: IdleLineTimer::default(),
            caught_up: false,
            look_at: None,
            last_batch: 0,
            last_begun: 0,
            reported: None,
            warned: None,
        }
    }

    /// Runs until `stop` turns true. Whatever was not finished is read again by the next start.
    pub async fn run(mut self) {
        let cursor = self.setup.log.cursor(&self.setup.id).unwrap_or_default();
        self.sent_upto = if self.setup.signal == Signal::Logs { cursor.sent_upto } else { 0 };
        let mut reader = self.setup.log.reader(cursor.seq);
        let mut work = Work::new();
        while !*self.setup.stop.borrow() {
            self.give_up();
            if let Err(text) = self.fill(&mut reader) {
                self.setup.ledger.failed(text, READ_AGAIN);
                tokio::select! { _ = self.setup.stop.changed() => {} () = tokio::time::sleep(READ_AGAIN) => {} }
                continue;
            }
            self.report();
            self.send(&mut work);
            self.step();
            self.wait(&reader, &mut work).await;
        }
        self.finish_batches(&mut work).await;
        // A record that fails alone would have the next start send again all that was sent after it.
        for outgoing in self.dispatcher.remove(|outgoing, failures| outgoing.is_single() && failures.confirmed() > 0) {
            self.reject(
                outgoing,
                UNSETTLED,
                "the destination failed on it and accepted others, until this gateway ended",
            );
        }
        self.keep_aside(&mut work);
        // What is on its way may end within its grace; its answer still moves the cursor.
        while let Some(done) = work.next().await {
            self.done(done);
            self.keep_aside(&mut work);
        }
        self.step();
        if !self.dispatcher.is_empty() || self.open.is_some() {
            let (destination, signal) = (&self.setup.id, self.setup.signal);
            tracing::info!(%destination, %signal, "stopped within a batch; the next start sends it again");
        }
    }

    /// Sends the rest of the batches that were begun, while the destination stores them: the next start would repeat a partly sent batch whole.
    async fn finish_batches(&mut self, work: &mut Work) {
        let (until, begun) = (Instant::now() + FINISH_FOR, self.last_begun);
        // Later batches stay unfinished in the tracker, so the cursor stops before them.
        self.dispatcher.remove(|outgoing, _| outgoing.batch > begun);
        self.open.take_if(|open| open.batch > begun);
        while Instant::now() < until && !self.dispatcher.is_paused() {
            while self.dispatcher.has_capacity() && self.aside.0.is_empty() && self.encode_next() {}
            self.send_queued(work);
            let Some(done) = work.next().await else { return };
            let is_stored = matches!(done, Done::Sent(_, Some(SendResult::Stored { .. })));
            self.done(done);
            if !is_stored {
                return;
            }
        }
    }

    /// Encodes the next round of the open batch. False: no batch is open.
    fn encode_next(&mut self) -> bool {
        let Some(mut open) = self.open.take() else { return false };
        match self.round(&open.frames, &mut open.walk, &open.held) {
            Some(round) => {
                self.take_round(&open, round);
                self.open = Some(open);
            }
            None => self.close(open),
        }
        true
    }

    /// Reads and encodes as far as there is capacity. Errors: a message; the position in the log is unchanged.
    fn fill(&mut self, reader: &mut wal::Reader) -> Result<(), String> {
        while self.dispatcher.has_capacity() && self.aside.0.is_empty() {
            if self.encode_next() {
                continue;
            }
            if self.tracker.len() >= TRACKER_MAX || self.look_at.is_some_and(|at| at > Instant::now()) {
                return Ok(());
            }
            let batch = reader.read(BATCH_BYTES).map_err(|e| {
                let (destination, signal) = (&self.setup.id, self.setup.signal);
                tracing::error!(%destination, %signal, error = %e, "reading the log failed, will retry");
                format!("reading the log: {e}")
            })?;
            self.look_at = None;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                self.caught_up = true;
                return Ok(());
            }
            self.caught_up = false;
            self.skip_damage(&batch);
            self.begin(batch.frames);
        }
        Ok(())
    }

    fn skip_damage(&mut self, batch: &wal::ReadBatch) {
        for gap in &batch.skipped {
            let (destination, signal) = (&self.setup.id, self.setup.signal);
            tracing::error!(%destination, %signal, from = gap.from, to = gap.to, "unreadable records skipped");
            let id = self.tracker.add_batch(gap.to, gap.items);
            self.tracker.finish(id, Counts::damaged(gap.items));
        }
    }

    /// Places a batch in the cursor tracker. It is one open piece itself until all of it is encoded.
    fn begin(&mut self, frames: Vec<Frame>) {
        let (Some(first), Some(last)) = (frames.first(), frames.last()) else { return };
        self.last_batch = frames.iter().map(|frame| frame.payload.len() as u64).sum();
        let items = |frames: &[Frame]| frames.iter().map(|f| u64::from(f.items)).sum::<u64>();
        let floor = self.setup.ledger.floor();
        let given_up = frames.partition_point(|frame| frame.seq < floor);
        let begin = frames.partition_point(|frame| frame.seq < self.sent_upto.max(floor));
        let batch = self.tracker.add_batch(last.seq + 1, items(&frames));
        self.tracker.count(batch, Counts::dropped("intake_off", self.reader().count_excluded(&frames[given_up..])));
        self.tracker.count(batch, Counts::dropped(AT_MOST, items(&frames[..given_up])));
        let mut joiner = self.setup.joiner.clone();
        let lead = joiner.first_needed_frame().unwrap_or(first.seq).min(first.seq);
        if self.setup.signal == Signal::Logs {
            self.reader().skim(&mut joiner, &frames[..begin]);
        }
        let walk = EncodePosition::new(Part { frames: begin..frames.len(), streams: None }, joiner);
        // Nothing is being encoded now, so that nothing of them can be left out any more.
        self.limited.retain(|limited| !limited.is_over());
        let held = self.limited.iter().flat_map(|limited| limited.streams().cloned()).collect();
        for limited in &mut self.limited {
            limited.follows(lead, frames[begin.min(frames.len() - 1)].seq);
        }
        self.open = Some(Open { batch, walk, held, frames });
    }

    /// All of a batch is encoded.
    fn close(&mut self, open: Open) {
        let end = open.frames.last().map_or(0, |frame| frame.seq + 1);
        for limited in &mut self.limited {
            if limited.passes(end, open.batch) {
                self.tracker.hold(open.batch);
            }
        }
        self.setup.joiner = open.walk.into_joiner();
        if let Some(seq) = self.setup.joiner.first_needed_frame() {
            self.tracker.hold_cursor_at(open.batch, seq);
        }
        self.tracker.finish(open.batch, Counts::default());
    }

    pub(super) fn reader(&self) -> RecipientFilter<'_> {
        RecipientFilter { id: &self.setup.id, signal: self.setup.signal, files: &self.setup.files }
    }

    /// The next round of a part. None: there is no more of it.
    pub(super) fn round(
        &mut self,
        frames: &[Frame],
        walk: &mut EncodePosition,
        held: &BTreeSet<String>,
    ) -> Option<PushBatch> {
        let reader = RecipientFilter { id: &self.setup.id, signal: self.setup.signal, files: &self.setup.files };
        self.setup.out.round(reader, frames, walk, held)
    }

    fn take_round(&mut self, open: &Open, round: PushBatch) {
        let batch = open.batch;
        for limited in &mut self.limited {
            limited.met(&round.skipped_deferred);
        }
        self.tracker.count(batch, Counts { cut: round.cut, ..Counts::dropped(NOT_OTLP, round.series) });
        for item in round.rejected {
            self.put_aside(item, batch);
        }
        for push in round.pushes {
            let seqs = open.frames[push.frames.start].seq..open.frames[push.frames.end - 1].seq + 1;
            self.tracker.hold(batch);
            let format = self.setup.out.format();
            self.dispatcher.push(PushPayload::new(push, batch, seqs, self.setup.signal, format));
        }
    }

    fn send_queued(&mut self, work: &mut Work) {
        while let Some(piece) = self.dispatcher.next(Instant::now()) {
            self.last_begun = self.last_begun.max(piece.load.batch);
            let request = self.request(&piece.load);
            work.push(Box::pin(async move {
                let answer = request.await;
                Done::Sent(piece, answer)
            }));
        }
    }

    /// Starts whatever can be started now.
    fn send(&mut self, work: &mut Work) {
        self.send_queued(work);
        if !self.dispatcher.is_paused() {
            self.send_limited(work);
        }
        self.keep_aside(work);
    }

    /// One request with one push. None: the process ends before there is an answer.
    pub(super) fn request(&self, outgoing: &PushPayload) -> impl Future<Output = Option<SendResult>> + use<> {
        let (sender, ledger, stop) = (self.setup.out.sender(), self.setup.ledger.clone(), self.setup.stop.clone());
        let (body, items, last_seq) =
            (outgoing.push.body.clone(), outgoing.push.items, outgoing.seqs.end.saturating_sub(1));
        async move {
            let begun = Instant::now();
            let (answer, bytes) = unless_stopped(&stop, sender.send(body)).await?;
            ledger.requested(Request {
                signal: ledger.signal,
                status: answer.status(),
                seconds: begun.elapsed().as_secs_f64(),
                bytes,
                items,
                age_s: None,
                shard: ledger.shard,
                last_seq,
            });
            Some(answer)
        }
    }

    fn keep_aside(&mut self, work: &mut Work) {
        if self.aside.0.is_empty() || self.is_keeping {
            return;
        }
        self.is_keeping = true;
        let (items, batches) = std::mem::take(&mut self.aside);
        let (quarantine, ledger, stop) =
            (self.setup.quarantine.clone(), self.setup.ledger.clone(), self.setup.stop.clone());
        work.push(Box::pin(async move {
            let is_synced = keep_all(&quarantine, &ledger, &stop, &items).await;
            Done::Kept(items, batches, is_synced)
        }));
    }

    /// Records that go to quarantine; their batch waits until they are synced there.
    pub(super) fn put_aside(&mut self, item: QuarantineItem, batch: u64) {
        self.setup.ledger.rejected(item.reason, item.items, item.text(), item.labels());
        self.tracker.hold(batch);
        self.aside.0.push(item);
        self.aside.1.push(batch);
    }

    /// Waits for a finished operation, a timer or new records.
    async fn wait(&mut self, reader: &wal::Reader, work: &mut Work) {
        let now = Instant::now();
        let nothing_waits = self.dispatcher.is_empty() && self.limited.iter().all(Limited::is_over);
        if nothing_waits && self.open.is_none() && work.is_empty() {
            self.setup.ledger.idle();
        }
        let closing = self.closing.due(&self.setup.joiner).filter(|_| self.caught_up);
        let can_read = self.dispatcher.has_capacity() && self.aside.0.is_empty() && self.tracker.len() < TRACKER_MAX;
        let reads = self.look_at.filter(|_| can_read);
        let is_paused = self.dispatcher.is_paused();
        let limited = self.limited.iter().filter_map(|limited| limited.due()).min().filter(|_| !is_paused);
        let reports = (is_paused || self.reported.is_some()).then(|| now + REPORT_EVERY);
        let due = [self.dispatcher.wakes(now), reads, limited, reports].into_iter().flatten().min();
        let timer = async |at: Option<Instant>| match at {
            Some(at) => tokio::time::sleep_until(at.into()).await,
            None => std::future::pending().await,
        };
        let waits_for_more = self.caught_up && self.look_at.is_none_or(|at| at > now);
        let it = &mut self.setup;
        tokio::select! {
            _ = it.stop.changed() => {}
            Some(done) = work.next(), if !work.is_empty() => self.done(done),
            () = timer(due) => {}
            () = timer(closing) => self.closing.append(&it.log, now_ns()),
            _ = it.rounds.changed(), if waits_for_more => {
                let (now, is_enough) = (Instant::now(), reader.unread_bytes().is_none_or(|bytes| bytes >= ENOUGH_BYTES));
                let linger = LINGER.mul_f64(1.0 + self.last_batch as f64 / LINGER_BYTES as f64).min(LINGER_MAX);
                self.look_at = Some(if is_enough { now } else { self.look_at.unwrap_or(now + linger) });
            }
        }
    }

    fn done(&mut self, done: Done) {
        match done {
            Done::Sent(_, None) | Done::SentLimited(_, _, None) | Done::Kept(_, _, false) => {}
            Done::Sent(piece, Some(answer)) => self.answered(piece, answer),
            Done::SentLimited(number, outgoing, Some(answer)) => self.answered_limited(number, outgoing, answer),
            Done::Kept(items, batches, true) => {
                self.is_keeping = false;
                for (item, batch) in items.into_iter().zip(batches) {
                    self.tracker.finish(batch, Counts::quarantined(item.reason, item.items, item.bytes()));
                }
            }
        }
    }

    fn step(&mut self) {
        if let Some(step) = self.tracker.step() {
            self.setup.ledger.pass(&self.setup.log, &step);
        }
    }

    /// What the destination fails on and limits, for users.
    fn report(&mut self) {
        let now = Instant::now();
        if self.reported.is_some_and(|at| now.duration_since(at) < REPORT_EVERY) {
            return;
        }
        let suspects = self.dispatcher.suspect().map(|(outgoing, since, others_accepted)| Suspects {
            records: outgoing.push.items,
            from: outgoing.from(),
            text: self.setup.ledger.health().last_error.map_or(String::new(), |error| error.text),
            since_ms: (now_ns() / 1_000_000).saturating_sub(now.duration_since(since).as_millis() as u64),
            others_accepted,
        });
        if suspects.is_none() && self.dispatcher.is_retrying() {
            return;
        }
        let is_quiet = suspects.is_none() && self.limited.is_empty();
        if is_quiet && self.reported.is_none() {
            return;
        }
        self.setup.ledger.suspects(suspects);
        self.setup.ledger.limited(self.limited.iter().flat_map(|limited| limited.streams().cloned()).collect());
        self.reported = (!is_quiet).then_some(now);
    }
}
