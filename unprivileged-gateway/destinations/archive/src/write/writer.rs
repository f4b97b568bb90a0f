//! Writes the backlog of one archive in one WAL, a batch at a time.
//!
//! A batch is read only when it is due, so its records wait in the WAL. Its steps are: read and upload the parts, save
//! the [`Plan`], commit the objects, and move the cursor. Between batches the writer holds no record.

use super::batch::{Batch, End, Input};
use super::objects::{Committed, Objects, Output};
use super::plan::Plan;
use super::{ArchiveSettings, WriteError};
use crate::bucket::Bucket;
use crate::format::RecordReader;
use logs::chunk::FileLabels;
use logs::chunk::join::OPEN_NS;
use retry::Backoff;
use std::time::{Duration, Instant};
use store::backlog::{Backlog, BacklogSettings, unless_stopped};
use store::reader::file_lines::{self, IdleLineTimer, OTLP_LINE_BYTES};
use store::reader::progress::ProgressFiles;
use store::reader::rate_limit::RateLimit;
use store::reader::router::Router;
use store::saved_state::{Awaited, READ_RETRY_DELAY, wait_until_readable};
use store::{Reading, SignalLog, Store};
use telemetry::{Request, now_ns};
use tokio_util::sync::CancellationToken;
use wal::Cursor;

/// How often the size of the backlog and the rules that drop records are checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The bytes of the WAL that are assumed for one byte of an object, until a batch has shown it.
const FIRST_RATIO: u64 = 8;
/// A batch is due when its backlog has the WAL's space divided by the first number, or by the second if that is
/// filling.
const SPACE_DIVISORS: [u64; 2] = [4, 32];

pub(super) struct Writer {
    settings: ArchiveSettings,
    store: Store,
    input: Input,
    output: Output,
    files: ProgressFiles,
    stop: CancellationToken,
    /// The plan that was saved last, whether or not its batch has ended.
    plan: Plan,
    /// The bytes of the WAL that fill one object.
    wal_bytes_of_object: u64,
    /// Whether a batch has ended since the start, so that the open lines are known.
    has_read: bool,
    idle_lines: IdleLineTimer,
    close_lines_at: Option<Instant>,
}

impl Writer {
    /// Returns `None` if the destination is not registered in the WAL, or is stopped before it has begun.
    pub(super) async fn open(
        settings: &ArchiveSettings,
        store: &Store,
        shard: &SignalLog,
        (bucket, rate_limit): (Bucket, Option<RateLimit>),
        stop: CancellationToken,
    ) -> Option<Writer> {
        let (id, log) = (settings.recipient.id(), &shard.log);
        let ledger = shard.ledger(id)?;
        let files = ProgressFiles::new(store, log, id);
        let read = || {
            let plan: Plan = files.read_plan()?;
            Ok(if plan.is_of(log).map_err(|error| error.source)? { plan } else { Plan::default() })
        };
        let what = format!("the saved state of {id}");
        let report = |error: &_| ledger.failed_to_read(&what, error, READ_RETRY_DELAY);
        let plan = match wait_until_readable(&what, &stop, read, report).await {
            Awaited::Read(plan) => plan,
            Awaited::GivenUp => Plan::default(),
            Awaited::Stopped => return None,
        };

        let to = settings.to();
        let backlog = Backlog::new(store, ledger.clone(), BacklogSettings::of(to, &settings.files), stop.clone());
        let fixed_tenant = to.tenant().unwrap_or_default().to_owned();
        let writer = format!("{}-{}-{:x}", store.directory().node(), log.name(), log.registration(id)?);
        Some(Writer {
            input: Input { log: log.clone(), backlog, recipient: settings.recipient.clone(), ledger, fixed_tenant },
            output: Output { bucket, signal: shard.signal, writer, rate_limit },
            wal_bytes_of_object: FIRST_RATIO * settings.archive.object_size,
            settings: settings.clone(),
            store: store.clone(),
            files,
            stop,
            plan,
            has_read: false,
            idle_lines: IdleLineTimer::default(),
            close_lines_at: None,
        })
    }

    pub(super) async fn run(mut self) {
        let stop = self.stop.clone();
        let mut backoff = Backoff::default();
        let mut retry_at = None;
        let mut is_hurried = false;
        while !stop.is_cancelled() {
            let now = telemetry::now();
            let due_at = retry_at.or_else(|| self.due_at(now, is_hurried));
            let is_due = due_at.is_some_and(|at| at <= now);
            let work = async {
                self.pass_floor().await?;
                if is_due { self.write(&|| false).await } else { Ok(false) }
            };
            let Some(result) = unless_stopped(&stop, work).await else { return };

            match result {
                Ok(has_more) if is_due => {
                    (backoff, retry_at) = (Backoff::default(), None);
                    if has_more {
                        continue;
                    }
                }
                Ok(_) => {}
                Err(WriteError::Replaced) => return,
                Err(error) => retry_at = Some(telemetry::now() + self.report(&error, &mut backoff)),
            }
            self.close_idle_lines();
            is_hurried = self.wait(retry_at.or(due_at.filter(|_| !is_due))).await;
        }
    }

    /// Returns whether someone has asked for the records that wait.
    async fn wait(&self, due_at: Option<Instant>) -> bool {
        let ledger = &self.input.ledger;
        ledger.idle();
        if self.input.log.waiting(&ledger.id).items == 0 {
            ledger.settled();
        }
        let pause = due_at.map(|at| at.saturating_duration_since(telemetry::now()));
        ledger.acts_in(pause.unwrap_or(self.settings.archive.close_after));

        tokio::select! {
            biased;
            () = self.stop.cancelled() => false,
            () = ledger.hurried() => true,
            // The next batch or retry is due then.
            () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => false,
            () = self.store.schedule().next_check(CHECK_EVERY) => false,
        }
    }

    /// Returns the pause before the next attempt.
    fn report(&self, error: &WriteError, backoff: &mut Backoff) -> Duration {
        let ledger = &self.input.ledger;
        let pause = backoff.jittered(fastrand::f64(), None);
        match error {
            WriteError::Waiting | WriteError::Replaced => return READ_RETRY_DELAY,
            WriteError::Wal(error) => ledger.failed_to_read("the WAL", error, pause),
            WriteError::Bucket(error) if error.needs_operator() => ledger.refused(error.to_string(), pause),
            other => ledger.failed(other.to_string(), pause),
        }
        if let WriteError::Bucket(error) = error {
            ledger.requested(self.request(error.status.map_or(-1, i32::from), Duration::ZERO));
        }
        pause
    }

    fn request(&self, status: i32, duration: Duration) -> Request {
        let (signal, shard, seconds) = (self.output.signal, self.input.ledger.shard, duration.as_secs_f64());
        Request { signal, status, seconds, bytes: 0, items: 0, age_s: None, shard, last_seq: 0 }
    }

    fn cursor(&self) -> Cursor {
        self.input.log.cursor(&self.input.ledger.id).unwrap_or_default()
    }

    /// Returns the frame before which the cursor has passed all records, except for the lines that are open.
    fn passed_upto(&self) -> u64 {
        let Cursor { seq, sent_upto, .. } = self.cursor();
        seq.max(sent_upto)
    }

    /// Whether objects of the last plan may exist whose records the cursor has not passed.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.passed_upto() < self.plan.end
    }

    fn has_open_lines(&self) -> bool {
        self.cursor().seq < self.passed_upto()
    }

    fn has_new_frames(&self) -> bool {
        let wal::Waiting { items, bytes, .. } = self.input.log.waiting(&self.input.ledger.id);
        items + bytes > 0 && self.passed_upto() < self.input.log.stats().synced_seq
    }

    /// Returns the age of the oldest frame of the backlog.
    fn age(&self) -> Duration {
        let received_at = self.input.log.time_at(self.cursor().seq);
        received_at.map_or(Duration::MAX, |at| self.store.telemetry().clock().age_of(at))
    }

    /// Returns `None` if there is nothing to write.
    fn due_at(&self, now: Instant, is_hurried: bool) -> Option<Instant> {
        if self.is_in_doubt() || self.has_open_lines() && !self.has_read {
            return Some(now);
        }
        if !self.has_new_frames() {
            return None;
        }
        let is_enough = self.input.log.waiting(&self.input.ledger.id).bytes >= self.enough_bytes();
        let wait = self.settings.archive.close_after.saturating_sub(self.age());
        Some(if is_hurried || is_enough { now } else { now + wait })
    }

    /// Returns the size of the backlog from which a batch is due.
    fn enough_bytes(&self) -> u64 {
        let signal = self.output.signal;
        let space =
            self.store.space().capacity(signal.name()) / SPACE_DIVISORS[usize::from(self.store.is_filling(signal))];
        // `at_most` limits all WALs together.
        let allowed = self.settings.archive.common.at_most.map_or(u64::MAX, |bytes| bytes / SPACE_DIVISORS[0]);
        self.wal_bytes_of_object.min(space.min(allowed) / self.store.shards(signal).len() as u64)
    }

    /// A line stays open until a later frame ends it, so one is appended if none comes.
    fn close_idle_lines(&mut self) {
        if self.close_lines_at.take_if(|at| *at <= telemetry::now()).is_some() && !self.has_new_frames() {
            self.idle_lines.append(&self.input.log, now_ns());
        }
    }

    /// Makes the next batch end at least the oldest open line. Returns false if there is nothing more to write.
    pub(super) fn close_lines(&mut self) -> bool {
        if !self.has_open_lines() {
            return false;
        }
        // Only a batch finds out when the line began, which after a step of the clock may be later than now.
        if self.has_read {
            self.idle_lines.append(&self.input.log, now_ns() + OPEN_NS);
        } else {
            file_lines::append_idle_marker(&self.input.log, "", now_ns() + OPEN_NS);
        }
        self.input.log.commit(now_ns()).is_ok() && self.has_new_frames()
    }

    /// Returns the plan of a batch that begins now.
    fn new_plan(&self) -> Plan {
        let from = self.passed_upto().max(self.plan.from);
        let node: String = self.store.directory().node().to_string().chars().take(8).collect();
        Plan {
            stem: format!("{node}-{}-{from:012}-{:016x}", self.input.log.name(), fastrand::u64(..)),
            from,
            routing: self.settings.to().routing(),
            labels: self.settings.files.files.clone(),
            ..Plan::default()
        }
    }

    fn batch<'a>(&'a self, objects: Objects<'a>) -> Result<Batch<'a>, WriteError> {
        let (id, signal) = (&self.input.ledger.id, self.output.signal);
        let labels = FileLabels { files: objects.plan.labels.clone(), ..FileLabels::clone(&self.settings.files) };
        let router = Router::new(id, &objects.plan.routing, &labels, signal)?;
        let router = router.unwrap_or_else(|| Router::assembling(id, &labels, signal));
        let lines = file_lines::assembler(self.settings.open_line_bytes, OTLP_LINE_BYTES);
        Ok(Batch::new(&self.input, router, RecordReader::new(signal, labels.into()), objects, lines))
    }

    /// Passes the frames that a rule such as `max_age` drops. That needs no store, so it also frees space in an outage.
    async fn pass_floor(&self) -> Result<(), WriteError> {
        let floor = self.input.ledger.floor();
        if floor <= self.cursor().seq {
            return Ok(());
        }
        let reading = self.input.ledger.begin_reading();
        let mut batch = self.batch(Objects::new(&self.output, self.new_plan()))?;
        batch.read(&End::Exactly(floor)).await?;
        let step = batch.finish(0)?;
        reading.pass(&step, step.sent_upto);
        Ok(())
    }

    /// Writes the batch that is in doubt, or else a new one. Returns whether another batch should follow at once.
    pub(super) async fn write(&mut self, is_late: &dyn Fn() -> bool) -> Result<bool, WriteError> {
        let reading = self.input.ledger.begin_reading();
        if let Err(error) = self.output.bucket.clear_staging(&self.output.writer) {
            tracing::debug!(destination = %self.input.ledger.id, %error, "failed to remove unfinished files");
        }

        let (is_retry, upto_before) = (self.is_in_doubt(), self.passed_upto());
        let (objects, end) = if is_retry {
            let plan = Plan { from: self.passed_upto().max(self.plan.from), ..self.plan.clone() };
            (Objects::resume(&self.output, plan).await?, End::Exactly(self.plan.end))
        } else {
            let (seq, object_bytes) = (self.input.log.stats().synced_seq, self.settings.archive.object_size);
            (Objects::new(&self.output, self.new_plan()), End::About { seq, object_bytes, is_late })
        };

        let mut batch = self.batch(objects)?;
        let mut saved = None;
        let result = self.complete(&mut batch, &end, &reading, &mut saved).await;
        batch.objects.abort().await;
        let Batch { lines, wal_bytes, .. } = batch;
        if let Some(plan) = saved {
            self.plan = plan;
        }

        let (has_more, object_bytes) = result?;
        if !is_retry && object_bytes >= self.settings.archive.object_size / 16 {
            let ratio = wal_bytes as f64 / object_bytes as f64;
            self.wal_bytes_of_object = (ratio * self.settings.archive.object_size as f64) as u64;
        }
        self.has_read = true;
        self.close_lines_at = self.idle_lines.due(&lines);
        Ok((has_more || is_retry) && self.passed_upto() > upto_before)
    }

    /// Returns whether the batch has ended early, and the size of the objects that it has committed. `saved` gets the
    /// plan as soon as the disk may have it.
    async fn complete(
        &self,
        batch: &mut Batch<'_>,
        end: &End<'_>,
        reading: &Reading,
        saved: &mut Option<Plan>,
    ) -> Result<(bool, u64), WriteError> {
        let Input { ledger, backlog, .. } = &self.input;
        let has_more = batch.read(end).await?;
        if !batch.objects.is_empty() {
            if !reading.is_current() {
                return Err(WriteError::Replaced);
            }
            // A plan is saved again for a retry, because the earlier attempt may have failed at this step.
            let plan = Plan { end: batch.step.seq, ..batch.objects.plan.clone() };
            self.files.write_plan(saved.insert(plan)).map_err(WriteError::Plan)?;
        }

        let mut object_bytes = 0;
        let mut begun = telemetry::now();
        while let Some(Committed { records, bytes }) = batch.objects.commit_next().await? {
            let duration = telemetry::now() - std::mem::replace(&mut begun, telemetry::now());
            let age_s = Some(self.age().as_secs_f64());
            ledger.requested(Request { bytes, items: records, age_s, ..self.request(200, duration) });
            object_bytes += bytes;
        }
        if object_bytes > 0 || batch.objects.is_saved() {
            ledger.succeeded();
        }

        for item in &batch.rejected {
            backlog.report_rejection(item);
        }
        if !batch.rejected.is_empty() && !backlog.quarantine(&batch.rejected, batch.step.seq).await {
            return Err(WriteError::Waiting);
        }
        let step = batch.finish(object_bytes)?;
        backlog.note_confirmed(&step);
        reading.pass(&step, step.sent_upto);
        Ok((has_more, object_bytes))
    }

    /// Writes batches until no frame is left or it `is_late`.
    pub(super) async fn write_all(&mut self, is_late: &dyn Fn() -> bool) -> Result<(), WriteError> {
        while self.is_in_doubt() || self.has_new_frames() && !is_late() {
            let before = self.passed_upto();
            self.write(is_late).await?;
            if self.passed_upto() == before {
                return Err(WriteError::Waiting);
            }
        }
        Ok(())
    }
}
