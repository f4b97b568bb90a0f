//! Sends one signal to a core in WAL order ([`SignalSender::enqueue`]), and advances the cursor on acknowledgement
//! ([`SignalSender::apply_ack`]).
//!
//! Sequence numbers without a frame for this core are declared as gaps. Retries read the WAL again. A stream carries
//! one epoch, and the next stream begins when all of it is acknowledged. Records beyond `max_age` are dropped even
//! while there is no core.

use super::super::hop_limit_message;
use super::super::message_reader::{MessageReader, ReadFailure};
use super::in_flight::{InFlight, Records};
use super::link::{Link, Stream};
use crate::wire::{Ack, Begin, Cause, HOPS_MAX, Message, Reason, Refused};
use config::OnQuarantineFull;
use model::signal::Signal;
use quinn::{WriteError, Written};
use retry::Backoff;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::backlog::{Backlog, READ_RETRY_DELAY, exclusion};
use store::reader::router::Router;
use store::release::{self, Recipient};
use store::{CursorStep, Ledger, Outcome, QuarantineItem, Reading, SignalLog, Store};
use telemetry::{Request, Telemetry};
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Epoch, Frame, Log, ReadBatch, Reader, Skipped};

/// The number of stored bytes that are read from the WAL at a time.
const READ_BYTES: usize = 512 << 10;
/// How long the first record after an idle period waits for more.
const LINGER: Duration = Duration::from_millis(50);
/// The delay after a stream has ended without a reason.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often expired records are dropped while nothing can be sent.
const DROP_EVERY: Duration = Duration::from_secs(1);
/// A frame is quarantined after the core has reported it as malformed this many times.
const MALFORMED_MAX: u32 = 4;

/// Why a sender stops using a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Stopped,
    Lost,
    /// The core has acknowledged frames that were not sent.
    InvalidAck,
}

/// Why the next stream cannot begin at once.
enum Interruption {
    Pause(Duration),
    End(End),
}

impl From<End> for Interruption {
    fn from(end: End) -> Interruption {
        Interruption::End(end)
    }
}

pub(super) struct SignalSender {
    id: DestinationId,
    signal: Signal,
    log: Log,
    rounds: watch::Receiver<u64>,
    ledger: Arc<Ledger>,
    backlog: Backlog,
    reading: Reading,
    recipient: Recipient,
    router: Option<Router>,
    stop: CancellationToken,
    /// The epoch of this process.
    epoch: Epoch,
    /// The frame that the core has permanently rejected, and the reason.
    unfit: Option<(u64, String)>,
    /// The first unacknowledged frame when the core last reported malformed data, and the number of consecutive reports
    /// for it.
    malformed: Option<(u64, u32)>,
    /// The number of records that were in flight when the last connection ended.
    under_way: u64,
    backoff: Backoff,
    /// The maximum size of a bundle for this core in bytes, or 0 if it accepts none.
    bundles: usize,
    telemetry: Telemetry,
}

/// The events that the send loop waits for.
enum Event {
    Response(Result<Option<Message>, ReadFailure>),
    Wrote(Result<Written, WriteError>),
    /// The WAL has committed new frames.
    Committed,
}

/// What the configuration of a destination decides for one [`SignalSender`].
pub(super) struct SenderSettings {
    pub(super) on_quarantine_full: OnQuarantineFull,
    pub(super) recipient: Recipient,
    pub(super) router: Option<Router>,
}

impl SignalSender {
    /// Returns `None` if the destination is not registered in this WAL.
    pub(super) fn new(
        log: &SignalLog,
        store: &Store,
        settings: SenderSettings,
        stop: &CancellationToken,
    ) -> Option<SignalSender> {
        let SenderSettings { on_quarantine_full, recipient, router } = settings;
        let ledger = log.ledger(recipient.id())?;

        Some(SignalSender {
            id: recipient.id().clone(),
            signal: log.signal,
            log: log.log.clone(),
            rounds: log.committer.rounds(),
            backlog: Backlog::new(store, ledger.clone(), on_quarantine_full, stop.clone()),
            reading: ledger.begin_reading(),
            ledger,
            recipient,
            router,
            stop: stop.clone(),
            epoch: store.directory().epoch(),
            unfit: None,
            malformed: None,
            under_way: 0,
            backoff: Backoff::default(),
            bundles: 0,
            telemetry: store.telemetry().clone(),
        })
    }

    pub(super) fn signal(&self) -> Signal {
        self.signal
    }

    pub(super) fn failed(&self, why: &str, pause: Duration) {
        self.ledger.failed(why.to_owned(), pause);
    }

    /// Records that a core has accepted the connection with this bundle limit. Returns the number of records that were
    /// in flight on the previous connection.
    pub(super) fn welcomed(&mut self, bundles: usize) -> u64 {
        self.ledger.succeeded();
        // Profiles are already compressed.
        self.bundles = if self.signal == Signal::Profiles { 0 } else { bundles };
        std::mem::take(&mut self.under_way)
    }

    /// Sends until the connection ends or the gateway stops.
    pub(super) async fn run(&mut self, link: &dyn Link) -> End {
        loop {
            match self.send_stream(link).await {
                Ok(()) => {}
                Err(Interruption::End(end)) => return end,
                Err(Interruption::Pause(pause)) => tokio::select! {
                    biased;
                    () = self.stop.cancelled() => return End::Stopped,
                    () = link.closed() => return End::Lost,
                    () = sleep(pause) => {}
                    () = self.keep_dropping() => {}
                },
            }
        }
    }

    /// Drops records as they expire, and never returns. It may be cancelled, and must not run concurrently with a
    /// stream.
    pub(super) async fn keep_dropping(&self) {
        loop {
            self.drop_expired().await;
            // Records expire by age, so there is no event to wait for.
            sleep(DROP_EVERY).await;
        }
    }

    fn cursor(&self) -> u64 {
        self.log.cursor(&self.id).unwrap_or_default().seq
    }

    /// Moves the cursor to the ledger's floor. The core learns of it from the beginning of the next stream.
    async fn drop_expired(&self) {
        let mut reader = self.log.reader(self.cursor());
        while reader.position() < self.ledger.floor() && !self.stop.is_cancelled() {
            let Ok(batch) = self.read(&mut reader) else { return };

            let mut step = CursorStep::default();
            for gap in &batch.skipped {
                self.damaged(gap).add_to(&mut step, gap.to);
            }
            for mut frame in batch.frames {
                let Some(records) = self.skipped(&mut frame) else { break };
                records.add_to(&mut step, frame.seq + 1);
            }
            if step.seq == 0 {
                return;
            }

            self.reading.pass(&step, step.seq);
            if step.seq < reader.position() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    fn damaged(&self, gap: &Skipped) -> Records {
        self.backlog.report_gap(gap);
        Records::new(Outcome::Damaged, gap.items)
    }

    /// If a frame must not be sent, returns how it is counted.
    fn skipped(&self, frame: &mut Frame) -> Option<Records> {
        let outcome = exclusion(&self.recipient, frame).or_else(|| self.backlog.expired(frame.seq))?;
        Some(Records::new(outcome, frame.items.into()))
    }

    /// Sends one stream from the cursor on. If it returns without an error, the next stream can begin at once.
    async fn send_stream(&mut self, link: &dyn Link) -> Result<(), Interruption> {
        self.drop_expired().await;
        let next = self.cursor();
        let mut reader = self.log.reader(next);
        let batch = self.wait_for_batch(&mut reader, link).await?;

        let stream = link.open_stream().await.ok_or(End::Lost)?;
        let mut in_flight = InFlight::new(&Begin {
            signal: self.signal as u8,
            // A gap with no frame after it belongs to the current epoch.
            epoch: batch.frames.first().map_or(self.epoch, |frame| frame.epoch),
            first: self.log.cursor_synced(&self.id).unwrap_or_default().seq.min(next),
            next,
            last: self.log.stats().next_seq.max(next),
        });
        self.enqueue(&mut in_flight, batch, link).await?;

        let result = self.drive(&mut in_flight, &mut reader, link, stream).await;
        self.under_way = in_flight.under_way();
        result
    }

    /// Waits for the first batch, so that no idle stream is opened.
    async fn wait_for_batch(&mut self, reader: &mut Reader, link: &dyn Link) -> Result<ReadBatch, Interruption> {
        loop {
            let batch = self.read(reader)?;
            if !(batch.frames.is_empty() && batch.skipped.is_empty()) {
                return Ok(batch);
            }

            self.ledger.idle();
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Err(End::Stopped.into()),
                () = link.closed() => return Err(End::Lost.into()),
                _ = self.rounds.changed() => {}
            }
        }
    }

    fn read(&self, reader: &mut Reader) -> Result<ReadBatch, Interruption> {
        self.backlog.read(reader, READ_BYTES).ok_or(Interruption::Pause(READ_RETRY_DELAY))
    }

    /// Reads the WAL, writes the stream and applies the responses, until the stream ends.
    async fn drive(
        &mut self,
        in_flight: &mut InFlight,
        reader: &mut Reader,
        link: &dyn Link,
        Stream { mut frames, responses }: Stream,
    ) -> Result<(), Interruption> {
        let mut responses = MessageReader::new(responses, None);
        // After an idle period, this is the time at which the WAL is read again.
        let mut read_at: Option<Instant> = None;
        loop {
            let now = telemetry::now();
            read_at.take_if(|at| *at <= now);
            let mut is_caught_up = false;
            if in_flight.has_capacity() && read_at.is_none() {
                let batch = self.read(reader)?;
                is_caught_up = batch.frames.is_empty() && batch.skipped.is_empty();
                self.enqueue(in_flight, batch, link).await?;
            }

            if in_flight.is_idle() {
                if in_flight.ends {
                    return Ok(());
                }
                self.ledger.idle();
            }

            let writes = !in_flight.queue.is_empty();
            let event = tokio::select! {
                biased;
                () = self.stop.cancelled() => return Err(End::Stopped.into()),
                response = responses.next() => Event::Response(response.map(|arrived| arrived.map(|it| it.message))),
                written = frames.write_chunks(in_flight.queue.make_contiguous()), if writes => Event::Wrote(written),
                _ = self.rounds.changed(), if is_caught_up => Event::Committed,
                () = sleep_until(read_at.unwrap_or(now).into()), if read_at.is_some() => continue,
            };

            match event {
                Event::Committed => read_at = Some(telemetry::now() + LINGER),
                Event::Wrote(Ok(written)) => in_flight.wrote(written.bytes, written.chunks),
                // The core has stopped reading, and sends the reason on its side of the stream.
                Event::Wrote(Err(WriteError::Stopped(_))) => in_flight.give_up(),
                Event::Response(Ok(Some(Message::Durable(ack)))) if ack.upto > in_flight.written_end => {
                    self.distrust(in_flight, ack, link);
                    return Err(End::InvalidAck.into());
                }
                Event::Response(Ok(Some(Message::Durable(ack)))) => self.apply_ack(in_flight, ack),
                Event::Response(Ok(Some(Message::Refused(refused)))) => return self.refused(refused),
                Event::Response(Ok(_)) => return Err(Interruption::Pause(RETRY_DELAY)),
                Event::Wrote(Err(_)) | Event::Response(Err(_)) => return Err(End::Lost.into()),
            }
        }
    }

    fn distrust(&self, in_flight: &InFlight, durable: Ack, link: &dyn Link) {
        let why = format!(
            "the core acknowledged {} up to number {}, but they were only sent up to {}; nothing is marked as \
             delivered",
            self.signal, durable.upto, in_flight.written_end
        );
        tracing::error!(destination = %self.id, why, "invalid acknowledgement from the core; closing the connection");
        self.failed(&why, RETRY_DELAY);
        link.close(Some(&why));
    }

    fn refused(&mut self, refused: Refused) -> Result<(), Interruption> {
        let Refused { reason, after_ms, at, why } = refused;
        if reason == Reason::UnacceptableFrame {
            self.unfit = Some((at, why));
            return Ok(());
        }

        if reason == Reason::Malformed {
            // A core that cannot read a bundle may still be able to read single frames.
            self.bundles = 0;
            // Everything before the unreadable frame is acknowledged by now. A frame that fails repeatedly is the
            // cause.
            let next = self.cursor();
            let times = self.malformed.filter(|(at, _)| *at == next).map_or(1, |(_, times)| times + 1);
            self.malformed = Some((next, times));
            if times >= MALFORMED_MAX {
                self.unfit = Some((next, why));
                self.malformed = None;
                return Ok(());
            }
        }

        let pause = self.backoff.jittered(fastrand::f64(), Some(Duration::from_millis(after_ms.into())));
        tracing::warn!(
            destination = %self.id,
            signal = %self.signal,
            why,
            pause_ms = pause.as_millis() as u64,
            "the core refused records; retrying"
        );
        self.failed(&format!("the core refused records: {why}"), pause);
        Err(Interruption::Pause(pause))
    }

    /// Queues a batch, up to the end of the stream's epoch.
    async fn enqueue(&self, in_flight: &mut InFlight, batch: ReadBatch, link: &dyn Link) -> Result<(), End> {
        if !batch.frames.is_empty() {
            let more = batch.frames.iter().map(|frame| frame.payload.len() as u64).sum();
            in_flight.update_path(&link.path(), more, self.bundles, telemetry::now());
        }

        for gap in batch.skipped {
            in_flight.gap(gap.to, Cause::Damaged, self.damaged(&gap));
        }
        for frame in batch.frames {
            if frame.epoch != in_flight.epoch {
                in_flight.ends = true;
                break;
            }
            self.enqueue_frame(in_flight, frame).await?;
        }

        in_flight.flush();
        if in_flight.bundled > 0 {
            let records = std::mem::take(&mut in_flight.bundled);
            self.telemetry.edges().bundled(self.id.as_str(), self.signal, records);
        }
        Ok(())
    }

    /// Queues the records of a frame that the core needs, or a gap in their place.
    async fn enqueue_frame(&self, in_flight: &mut InFlight, mut frame: Frame) -> Result<(), End> {
        let end = frame.seq + 1;
        let items = u64::from(frame.items);
        if frame.seq > in_flight.next {
            in_flight.gap(frame.seq, Cause::Unused, Records::new(Outcome::Unwanted, 0));
        }

        if let Some(records) = self.skipped(&mut frame) {
            let cause = if frame.was_delivered(&self.id) { Cause::Delivered } else { Cause::Excluded };
            in_flight.gap(end, cause, records);
        } else if let Some(item) = self.rejection(&frame) {
            self.backlog.report_rejection(&item);
            if !self.backlog.quarantine(std::slice::from_ref(&item), frame.seq).await {
                return Err(End::Stopped);
            }

            let cause = if item.is_kept() { Cause::Quarantined } else { Cause::Excluded };
            let outcome = self.backlog.outcome_of(&item, frame.seq);
            in_flight.gap(end, cause, Records { bytes: item.bytes(), ..Records::new(outcome, items) });
        } else if let Some(wanted) = self.wanted(frame) {
            let unwanted = items.saturating_sub(wanted.items.into());
            in_flight.frame(wanted, unwanted);
        } else {
            in_flight.gap(end, Cause::Excluded, Records::new(Outcome::Unwanted, items));
        }
        Ok(())
    }

    /// Returns the part of a frame that the destination's route selects.
    fn wanted(&self, frame: Frame) -> Option<Frame> {
        let frame = release::forwarded(frame);
        match &self.router {
            Some(router) => router.wanted(&frame),
            None => Some(frame),
        }
    }

    /// Marks acknowledged frames as delivered.
    fn apply_ack(&mut self, in_flight: &mut InFlight, durable: Ack) {
        let mut request = Request {
            signal: self.signal,
            status: 0,
            seconds: 0.0,
            bytes: 0,
            items: 0,
            age_s: None,
            shard: self.ledger.shard,
            last_seq: durable.upto.saturating_sub(1),
        };
        if let Some(step) = in_flight.settle(durable.upto, &mut request) {
            self.reading.pass(&step, step.seq);
            self.ledger.requested(request);
        }

        self.ledger.succeeded();
        self.backoff.reset();
    }

    /// If no core can accept a frame, returns its item for the quarantine.
    fn rejection(&self, frame: &Frame) -> Option<QuarantineItem> {
        let item = |reason, why: &str| Some(QuarantineItem::of_frame(&self.id, self.signal, frame, reason, why));
        if frame.hops >= HOPS_MAX {
            return item("hops", &hop_limit_message());
        }
        match &self.unfit {
            Some((seq, why)) if *seq == frame.seq => item("unfit", why),
            _ => None,
        }
    }
}
