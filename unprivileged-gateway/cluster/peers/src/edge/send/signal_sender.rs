//! Sends one signal to a core in WAL order ([`SignalSender::enqueue`]), and advances the cursor on acknowledgement
//! ([`SignalSender::apply_ack`]).
//!
//! Sequence numbers without a frame for this core are declared as gaps. Retries read the WAL again. A stream carries
//! one epoch, and the next stream begins when all of it is acknowledged. Records beyond `max_age` or `at_most` are
//! dropped even while there is no core.
//!
//! An *epoch* is one run of the process that stored the frames. The *ledger* has the destination's counters and health.
//! `reading.pass` moves the cursor and counts the records that it passes. With `fresh_first`, [`Overtaking`] sends new
//! frames on a second stream. Those that the core has are *held*, and are not sent again with the backlog.

use super::frame_source::FrameSource;
use super::in_flight::{InFlight, Records, empty_request};
use super::link::Link;
use super::open_stream::{CoreAbilities, End, Interruption, OpenStream, RETRY_DELAY, Step, StreamContext};
use super::overtaking::Overtaking;
use crate::wire::{Ack, Begin, Cause, Open, Reason, Refused};
use logs::chunk::FileLabels;
use model::signal::Signal;
use retry::Backoff;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::backlog::Backlog;
use store::backlog::BacklogSettings;
use store::reader::rate_limit::RateLimit;
use store::reader::router::Router;
use store::release::Recipient;
use store::{CursorStep, Ledger, Outcome, QuarantineItem, Reading, SignalLog, Store};
use telemetry::{Request, Telemetry};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wal::{Epoch, Frame, ReadBatch, Reader, Skipped};

/// How often expired records are dropped while nothing can be sent.
const DROP_EVERY: Duration = Duration::from_secs(1);
/// A frame is quarantined after the core has reported it as malformed this many times.
const MALFORMED_MAX: u32 = 4;

pub(super) struct SignalSender {
    source: Arc<FrameSource>,
    context: StreamContext,
    overtaking: Overtaking,
    ledger: Arc<Ledger>,
    reading: Reading,
    /// The epoch of this process.
    epoch: Epoch,
    retries: RefCell<Retries>,
    telemetry: Telemetry,
}

/// What earlier streams have left for the next one.
#[derive(Default)]
struct Retries {
    rejected: Option<RejectedFrame>,
    malformed: Option<MalformedReports>,
    /// The number of records that were in flight when the last connection ended.
    under_way: u64,
    backoff: Backoff,
    /// Why there is no connection, and when the next attempt is due.
    outage: Option<(String, Instant)>,
}

/// A frame that the core will never accept. The next stream quarantines it.
struct RejectedFrame {
    seq: u64,
    why: String,
}

/// The core's consecutive reports of malformed data while `seq` was the first unacknowledged frame.
struct MalformedReports {
    seq: u64,
    count: u32,
}

impl Retries {
    /// Counts a report of malformed data at the frame `seq`, and returns the number of consecutive reports for it.
    fn count_malformed(&mut self, seq: u64) -> u32 {
        let count = match &self.malformed {
            Some(reports) if reports.seq == seq => reports.count + 1,
            _ => 1,
        };
        self.malformed = Some(MalformedReports { seq, count });
        count
    }
}

/// What the configuration of a destination decides for one [`SignalSender`].
pub(super) struct SenderSettings {
    pub(super) backlog: BacklogSettings,
    pub(super) recipient: Recipient,
    pub(super) router: Option<Router>,
    pub(super) files: Arc<FileLabels>,
    pub(super) rate_limit: Option<RateLimit>,
    pub(super) fresh_first: Option<Duration>,
}

impl SignalSender {
    /// Returns `None` if the destination is not registered in this WAL.
    pub(super) fn new(
        log: &SignalLog,
        store: &Store,
        settings: SenderSettings,
        stop: &CancellationToken,
    ) -> Option<SignalSender> {
        let SenderSettings { backlog, recipient, router, files, rate_limit, fresh_first } = settings;
        let ledger = log.ledger(recipient.id())?;
        let backlog = Backlog::new(store, ledger.clone(), backlog, stop.clone());

        Some(SignalSender {
            source: Arc::new(FrameSource {
                id: recipient.id().clone(),
                signal: log.signal,
                backlog,
                recipient,
                router,
                files,
            }),
            context: StreamContext {
                log: log.log.clone(),
                rounds: log.committer.rounds(),
                schedule: store.schedule().clone(),
                rate_limit,
                stop: stop.clone(),
                core: CoreAbilities::default(),
            },
            // A backend rejects the older samples of a series, and deltas must be added up in order.
            overtaking: Overtaking::new(store, if log.signal == Signal::Metrics { None } else { fresh_first }),
            reading: ledger.begin_reading(),
            ledger,
            epoch: store.directory().epoch(),
            retries: RefCell::default(),
            telemetry: store.telemetry().clone(),
        })
    }

    pub(super) fn signal(&self) -> Signal {
        self.source.signal
    }

    fn failed(&self, why: &str, pause: Duration) {
        self.ledger.failed(why.to_owned(), pause);
    }

    pub(super) fn failed_to_connect(&self, why: &str, pause: Duration) {
        self.retries.borrow_mut().outage = Some((why.to_owned(), telemetry::now() + pause));
        self.failed(why, pause);
    }

    /// Reports the last failure to connect again once there is a backlog.
    ///
    /// A ledger forgets a failure while it has no backlog, and the next attempt to connect may be minutes away.
    fn repeat_outage(&self) {
        let has_backlog = || self.context.log.waiting(&self.source.id).items > 0;
        if let Some((why, next_attempt)) = &self.retries.borrow().outage
            && self.ledger.health().failing_since_ms.is_none()
            && has_backlog()
        {
            self.failed(why, next_attempt.saturating_duration_since(telemetry::now()));
        }
    }

    /// Records that a core has accepted the connection. Returns the number of records that were in flight on the
    /// previous connection.
    pub(super) fn welcomed(&mut self, core: CoreAbilities) -> u64 {
        self.ledger.succeeded();
        self.context.core = core;
        self.retries.get_mut().outage = None;
        std::mem::take(&mut self.retries.get_mut().under_way)
    }

    /// Sends until the connection ends or the gateway stops.
    pub(super) async fn run(&mut self, link: &dyn Link) -> End {
        loop {
            // Overtaking never ends by itself. It runs beside the backlog's streams, and is dropped with them.
            let interruption = tokio::select! {
                biased;
                () = self.overtaking.run(&self.source, &self.context, link, self.epoch) => continue,
                interruption = self.send_streams(link) => interruption,
            };

            let pause = match interruption {
                Interruption::End(end) => return end,
                Interruption::InvalidAck { acknowledged, sent } => {
                    return self.close_after_invalid_ack(acknowledged, sent, link);
                }
                Interruption::Refused(refused) => self.handle_refusal(refused),
                Interruption::Pause(pause) => pause,
            };
            tokio::select! {
                biased;
                () = self.context.stop.cancelled() => return End::Stopped,
                () = link.closed() => return End::Lost,
                () = sleep(pause) => {}
                () = self.keep_dropping() => {}
            }
        }
    }

    /// Drops records as they expire, and never returns. It may be cancelled, and must not run concurrently with a
    /// stream.
    pub(super) async fn keep_dropping(&self) {
        loop {
            self.drop_expired().await;
            self.repeat_outage();
            // Records expire by age, so there is no event to wait for.
            self.context.schedule.next_check(DROP_EVERY).await;
        }
    }

    fn cursor(&self) -> u64 {
        self.context.log.cursor(&self.source.id).unwrap_or_default().seq
    }

    /// Moves the cursor past the expired frames, which lie below the ledger's floor. The next stream tells the core.
    async fn drop_expired(&self) {
        let mut reader = self.context.log.reader(self.cursor());
        while reader.position() < self.ledger.floor() && !self.context.stop.is_cancelled() {
            let Ok(batch) = self.source.read(&mut reader) else { return };

            let step = self.step_over_skipped(batch);
            let has_advanced = step.seq > 0;
            if !has_advanced {
                return;
            }

            self.reading.pass(&step, step.seq);
            // The step has stopped within the batch, at a frame that must still be sent.
            if step.seq < reader.position() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns the step that moves the cursor through a batch, up to the first frame that must still be sent.
    fn step_over_skipped(&self, batch: ReadBatch) -> CursorStep {
        let mut step = CursorStep::default();
        for gap in &batch.skipped {
            self.report_damage(gap).add_to(&mut step, gap.to);
        }
        for mut frame in batch.frames {
            let Some((records, _)) = self.reason_to_skip(&mut frame) else { break };
            records.add_to(&mut step, frame.seq + 1);
        }
        step
    }

    fn report_damage(&self, gap: &Skipped) -> Records {
        self.source.backlog.report_gap(gap);
        Records::new(Outcome::Damaged, gap.items)
    }

    /// If a frame must not be sent, or has overtaken the backlog, returns how it is counted and what the core is told.
    fn reason_to_skip(&self, frame: &mut Frame) -> Option<(Records, Cause)> {
        if let Some(excluded) = self.source.exclusion(frame) {
            return Some(excluded);
        }
        if !self.overtaking.is_held(frame.seq) {
            return self.source.expiry(frame).map(|records| (records, Cause::Excluded));
        }

        // The core already has this frame, so its records only need to be counted.
        let records = match self.source.select(frame.clone()) {
            Ok((wanted, unwanted)) => Records { unwanted, ..Records::new(Outcome::Sent, wanted.items.into()) },
            Err(all_unwanted) => all_unwanted,
        };
        Some((records, Cause::Delivered))
    }

    async fn send_streams(&self, link: &dyn Link) -> Interruption {
        loop {
            if let Err(interruption) = self.send_stream(link).await {
                return interruption;
            }
        }
    }

    /// Sends one stream from the cursor on. If it returns without an error, the next stream can begin at once.
    async fn send_stream(&self, link: &dyn Link) -> Result<(), Interruption> {
        self.drop_expired().await;
        let log = &self.context.log;
        let next = self.cursor();
        let mut reader = log.reader(next);
        let batch = self.wait_for_batch(&mut reader, link).await?;

        let begin = Begin {
            signal: self.signal() as u8,
            // A gap with no frame after it belongs to the current epoch.
            epoch: batch.frames.first().map_or(self.epoch, |frame| frame.epoch),
            first: log.cursor_synced(&self.source.id).unwrap_or_default().seq.min(next),
            next,
            last: log.stats().next_seq.max(next),
        };
        let (mut stream, held) = OpenStream::open(&self.context, link, Open { begin, is_ahead: false }).await?;
        // The core cannot have what this node has not stored yet.
        for range in held.into_iter().filter(|range| range.end <= log.end().0) {
            self.overtaking.add_held(range);
        }
        self.enqueue(&mut stream.in_flight, batch, link).await?;

        let result = self.drive(&mut stream, &mut reader, link).await;
        self.retries.borrow_mut().under_way = stream.in_flight.under_way();
        result
    }

    /// Waits for the first batch, so that no idle stream is opened.
    async fn wait_for_batch(&self, reader: &mut Reader, link: &dyn Link) -> Result<ReadBatch, Interruption> {
        let mut rounds = self.context.rounds.clone();
        loop {
            let batch = self.source.read(reader)?;
            if !(batch.frames.is_empty() && batch.skipped.is_empty()) {
                return Ok(batch);
            }

            self.ledger.idle();
            tokio::select! {
                biased;
                () = self.context.stop.cancelled() => return Err(End::Stopped.into()),
                () = link.closed() => return Err(End::Lost.into()),
                _ = rounds.changed() => {}
            }
        }
    }

    /// Reads the WAL and applies the responses, until the stream ends.
    async fn drive(
        &self,
        stream: &mut OpenStream<'_>,
        reader: &mut Reader,
        link: &dyn Link,
    ) -> Result<(), Interruption> {
        loop {
            match stream.next().await? {
                Step::Read => {
                    let batch = self.source.read(reader)?;
                    stream.note_read(batch.frames.is_empty() && batch.skipped.is_empty());
                    self.enqueue(&mut stream.in_flight, batch, link).await?;
                }
                Step::Acknowledged(ack) => self.apply_ack(&mut stream.in_flight, ack),
                Step::Idle => self.ledger.idle(),
                Step::Finished => return Ok(()),
            }
        }
    }

    fn close_after_invalid_ack(&self, acknowledged: u64, sent: u64, link: &dyn Link) -> End {
        let why = format!(
            "the core acknowledged {} up to number {acknowledged}, but they were only sent up to {sent}; nothing is \
             marked as delivered",
            self.signal()
        );
        let destination = &self.source.id;
        tracing::error!(%destination, why, "invalid acknowledgement from the core; closing the connection");
        self.failed(&why, RETRY_DELAY);
        link.close(Some(&why));
        End::InvalidAck
    }

    /// Returns the pause before the next stream.
    fn handle_refusal(&mut self, refused: Refused) -> Duration {
        let Refused { reason, after_ms, at, why } = refused;
        let next = self.cursor();
        let retries = self.retries.get_mut();
        // The next stream quarantines a rejected frame when it reaches it, so no pause is needed.
        if reason == Reason::UnacceptableFrame {
            retries.rejected = Some(RejectedFrame { seq: at, why });
            return Duration::ZERO;
        }

        if reason == Reason::Malformed {
            // A core that cannot read a pack may still be able to read single frames.
            self.context.core = CoreAbilities::default();
            // Everything before the unreadable frame is acknowledged by now. A frame that fails repeatedly is the
            // cause.
            let reports = retries.count_malformed(next);
            if reports >= MALFORMED_MAX {
                retries.rejected = Some(RejectedFrame { seq: next, why });
                retries.malformed = None;
                return Duration::ZERO;
            }
        }

        let pause = retries.backoff.jittered(fastrand::f64(), Some(Duration::from_millis(after_ms.into())));
        tracing::warn!(
            destination = %self.source.id,
            signal = %self.signal(),
            why,
            pause_ms = pause.as_millis() as u64,
            "the core refused records; retrying"
        );
        self.failed(&format!("the core refused records: {why}"), pause);
        pause
    }

    /// Queues a batch, up to the end of the stream's epoch.
    async fn enqueue(&self, in_flight: &mut InFlight, batch: ReadBatch, link: &dyn Link) -> Result<(), End> {
        if !batch.frames.is_empty() {
            let more = batch.frames.iter().map(|frame| frame.payload.len() as u64).sum();
            in_flight.update_path(&link.path(), more, telemetry::now());
        }

        for gap in batch.skipped {
            in_flight.gap(gap.to, Cause::Damaged, self.report_damage(&gap));
        }
        for frame in batch.frames {
            if frame.epoch != in_flight.epoch {
                in_flight.ends = true;
                break;
            }
            self.enqueue_frame(in_flight, frame).await?;
        }

        in_flight.flush();
        self.overtaking.note_backlog(self.cursor(), in_flight.next);
        if in_flight.packed > 0 {
            let records = std::mem::take(&mut in_flight.packed);
            self.telemetry.edges().bundled(self.source.id.as_str(), self.signal(), records);
        }
        Ok(())
    }

    /// Queues the records of a frame that the core needs, or a gap in their place.
    async fn enqueue_frame(&self, in_flight: &mut InFlight, mut frame: Frame) -> Result<(), End> {
        let backlog = &self.source.backlog;
        let end = frame.seq + 1;
        // Declare the unused sequence numbers before this frame, if there are any.
        in_flight.gap(frame.seq, Cause::Unused, Records::new(Outcome::Unwanted, 0));

        if let Some((records, cause)) = self.reason_to_skip(&mut frame) {
            in_flight.gap(end, cause, records);
        } else if let Some(item) = self.rejection(&frame) {
            backlog.report_rejection(&item);
            if !backlog.quarantine(std::slice::from_ref(&item), frame.seq).await {
                return Err(End::Stopped);
            }

            let cause = if item.is_kept() { Cause::Quarantined } else { Cause::Excluded };
            let records = Records::new(backlog.outcome_of(&item, frame.seq), frame.items.into());
            in_flight.gap(end, cause, Records { bytes: item.bytes(), ..records });
        } else {
            match self.source.select_without_blocking(frame).await {
                Ok((wanted, unwanted)) => in_flight.frame(wanted, unwanted).await,
                Err(records) => in_flight.gap(end, Cause::Excluded, records),
            }
        }
        Ok(())
    }

    /// Marks acknowledged frames as delivered.
    fn apply_ack(&self, in_flight: &mut InFlight, durable: Ack) {
        let last_seq = durable.upto.saturating_sub(1);
        let mut request = Request { shard: self.ledger.shard, last_seq, ..empty_request(self.signal()) };
        if let Some(step) = in_flight.settle(durable.upto, &mut request) {
            self.source.backlog.note_confirmed(&step);
            self.reading.pass(&step, step.seq);
            self.ledger.requested(request);
        }

        self.ledger.succeeded();
        self.retries.borrow_mut().backoff.reset();
    }

    /// If no core can accept a frame, returns its item for the quarantine.
    fn rejection(&self, frame: &Frame) -> Option<QuarantineItem> {
        self.source.hop_rejection(frame).or_else(|| {
            let retries = self.retries.borrow();
            let rejected = retries.rejected.as_ref().filter(|rejected| rejected.seq == frame.seq)?;
            Some(self.source.rejection(frame, "unfit", &rejected.why))
        })
    }
}
