//! Sends one signal to a core in WAL order ([`SignalSender::enqueue`]), and advances the cursor on acknowledgement
//! ([`SignalSender::apply_ack`]).
//!
//! Sequence numbers without a frame for this core are declared as gaps. Retries read the WAL again. A stream carries
//! one epoch, and the next stream begins when all of it is acknowledged. Records beyond `max_age` are dropped even
//! while there is no core.

use super::super::hop_limit_message;
use super::super::message_reader::{MessageReader, ReadFailure};
use super::in_flight::InFlight;
use super::in_flight::Records;
use crate::wire::{Ack, Begin, Cause, HOPS_MAX, Message, Reason, Refused};
use config::OnQuarantineFull;
use model::signal::Signal;
use quinn::{Connection, RecvStream, SendStream, VarInt, WriteError, Written};
use retry::Backoff;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::keep_all;
use store::reader::router::Router;
use store::release::{self, Recipient};
use store::{CursorStep, Outcome};
use store::{INTAKE_OFF, Ledger, QuarantineItem, QuarantineLog, SignalLog, Store, frame_codec};
use telemetry::{Request, Telemetry};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Epoch, Frame, Log, ReadBatch, Reader, Skipped};

/// The number of stored bytes that are read from the WAL at a time.
const READ_BYTES: usize = 512 << 10;
/// How long the first record after an idle period waits for more.
const LINGER: Duration = Duration::from_millis(50);
/// The delay after a failed read of the WAL, and after a stream ended without a reason.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often expired records are dropped while nothing can be sent.
const DROP_EVERY: Duration = Duration::from_secs(1);
/// The close code for a core that sent an invalid acknowledgement.
const DISTRUSTED: VarInt = VarInt::from_u32(3);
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

enum StreamEnd {
    /// Sending continues at once on a new stream.
    Next,
    Pause(Duration),
    End(End),
}

pub(super) struct SignalSender {
    id: DestinationId,
    signal: Signal,
    log: Log,
    rounds: watch::Receiver<u64>,
    ledger: Arc<Ledger>,
    quarantine: QuarantineLog,
    on_quarantine_full: OnQuarantineFull,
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
    Stop,
    Response(Result<Option<Message>, ReadFailure>),
    Wrote(Result<Written, WriteError>),
    /// The WAL has committed new frames.
    More,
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
        id: &DestinationId,
        log: &SignalLog,
        store: &Store,
        telemetry: &Telemetry,
        settings: SenderSettings,
        stop: &CancellationToken,
    ) -> Option<SignalSender> {
        let SenderSettings { on_quarantine_full, recipient, router } = settings;
        Some(SignalSender {
            id: id.clone(),
            signal: log.signal,
            log: log.log.clone(),
            rounds: log.committer.rounds(),
            ledger: log.ledger(id)?,
            quarantine: store.quarantine().clone(),
            on_quarantine_full,
            recipient,
            router,
            stop: stop.clone(),
            epoch: store.directory().epoch(),
            unfit: None,
            malformed: None,
            under_way: 0,
            backoff: Backoff::default(),
            bundles: 0,
            telemetry: telemetry.clone(),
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
    pub(super) async fn run(&mut self, connection: &Connection) -> End {
        let stop = self.stop.clone();
        loop {
            match self.stream(connection).await {
                StreamEnd::Next => {}
                StreamEnd::End(end) => return end,
                StreamEnd::Pause(pause) => tokio::select! {
                    () = stop.cancelled() => return End::Stopped,
                    _ = connection.closed() => return End::Lost,
                    () = tokio::time::sleep(pause) => {}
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
            tokio::time::sleep(DROP_EVERY).await;
        }
    }

    /// Moves the cursor to the ledger's floor. The core learns of it from the beginning of the next stream.
    async fn drop_expired(&self) {
        let mut reader = self.log.reader(self.log.cursor(&self.id).unwrap_or_default().seq);
        while reader.position() < self.ledger.floor() && !self.stop.is_cancelled() {
            let Ok(batch) = self.read(&mut reader) else { return };
            let mut step = CursorStep::default();
            for hole in &batch.skipped {
                self.damaged(hole).add_to(&mut step, hole.to);
            }
            for frame in &batch.frames {
                let Some((_, records)) = self.skip_cause(frame) else { break };
                records.add_to(&mut step, frame.seq + 1);
            }
            if step.seq == 0 {
                return;
            }
            self.ledger.pass(&step);
            if step.seq < reader.position() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    fn damaged(&self, hole: &Skipped) -> Records {
        let id = &self.id;
        let signal = self.signal;
        tracing::error!(destination = %id, %signal, from = hole.from, to = hole.to, "skipping unreadable records");
        Records::new(Outcome::Damaged, hole.items)
    }

    /// If a frame must be skipped, returns the cause and how it is counted.
    fn skip_cause(&self, frame: &Frame) -> Option<(Cause, Records)> {
        let records = |outcome| Records::new(outcome, frame.items.into());
        if frame.was_delivered(&self.id) {
            return Some((Cause::Delivered, records(Outcome::Unwanted)));
        }
        if self.recipient.is_foreign(frame) {
            return Some((Cause::Excluded, records(Outcome::Unwanted)));
        }
        let rule = if frame.is_done(&self.id) { INTAKE_OFF } else { self.ledger.drop_rule(frame.seq)? };
        Some((Cause::Excluded, records(Outcome::Dropped(rule))))
    }

    async fn stream(&mut self, connection: &Connection) -> StreamEnd {
        self.drop_expired().await;
        let next = self.log.cursor(&self.id).unwrap_or_default().seq;
        let mut reader = self.log.reader(next);
        let batch = match self.first(&mut reader, connection).await {
            Ok(batch) => batch,
            Err(over) => return over,
        };
        let Ok((out, from)) = connection.open_bi().await else { return StreamEnd::End(End::Lost) };
        // A hole with no frame after it belongs to the current epoch.
        let epoch = batch.frames.first().map_or(self.epoch, |frame| frame.epoch);
        let begin = Begin {
            signal: self.signal as u8,
            epoch,
            first: self.log.cursor_synced(&self.id).unwrap_or_default().seq.min(next),
            next,
            last: self.log.stats().next_seq.max(next),
        };
        let mut in_flight = InFlight::new(&begin);
        let over = if self.enqueue(&mut in_flight, batch, connection).await {
            self.drive(&mut in_flight, &mut reader, connection, out, MessageReader::new(from, None)).await
        } else {
            StreamEnd::End(End::Stopped)
        };
        self.under_way = in_flight.under_way();
        over
    }

    /// Waits for the first batch, so that no idle stream is opened.
    async fn first(&mut self, reader: &mut Reader, connection: &Connection) -> Result<ReadBatch, StreamEnd> {
        loop {
            let batch = self.read(reader)?;
            if !(batch.frames.is_empty() && batch.skipped.is_empty()) {
                return Ok(batch);
            }
            self.ledger.idle();
            tokio::select! {
                () = self.stop.cancelled() => return Err(StreamEnd::End(End::Stopped)),
                _ = connection.closed() => return Err(StreamEnd::End(End::Lost)),
                _ = self.rounds.changed() => {}
            }
        }
    }

    fn read(&self, reader: &mut Reader) -> Result<ReadBatch, StreamEnd> {
        reader.read(READ_BYTES).map_err(|e| {
            tracing::error!(destination = %self.id, signal = %self.signal, error = %e, "cannot read the WAL; retrying");
            self.failed(&format!("cannot read the WAL: {e}"), RETRY_DELAY);
            StreamEnd::Pause(RETRY_DELAY)
        })
    }

    async fn drive(
        &mut self,
        in_flight: &mut InFlight,
        reader: &mut Reader,
        connection: &Connection,
        mut out: SendStream,
        mut inbox: MessageReader<RecvStream>,
    ) -> StreamEnd {
        // After an idle period, this is the time at which the WAL is read again.
        let mut wake: Option<Instant> = None;
        loop {
            let mut caught_up = false;
            if in_flight.has_capacity() && wake.is_none_or(|at| at <= Instant::now()) {
                let batch = match self.read(reader) {
                    Ok(batch) => batch,
                    Err(over) => return over,
                };
                wake = None;
                caught_up = batch.frames.is_empty() && batch.skipped.is_empty();
                if !self.enqueue(in_flight, batch, connection).await {
                    return StreamEnd::End(End::Stopped);
                }
            }
            if in_flight.is_idle() {
                if in_flight.ends {
                    let _ = out.finish();
                    return StreamEnd::Next;
                }
                self.ledger.idle();
            }
            let writes = !in_flight.queue.is_empty();
            let event = tokio::select! {
                () = self.stop.cancelled() => Event::Stop,
                response = inbox.next() => Event::Response(response.map(|arrived| arrived.map(|a| a.message))),
                written = out.write_chunks(in_flight.queue.make_contiguous()), if writes => Event::Wrote(written),
                _ = self.rounds.changed(), if caught_up => Event::More,
                () = tokio::time::sleep_until(wake.unwrap_or_else(Instant::now).into()), if wake.is_some() => continue,
            };
            match event {
                Event::Stop => return StreamEnd::End(End::Stopped),
                Event::More => wake = Some(Instant::now() + LINGER),
                Event::Wrote(Ok(written)) => in_flight.wrote(written.bytes, written.chunks),
                // The core has stopped reading, and sends the reason on its side of the stream.
                Event::Wrote(Err(WriteError::Stopped(_))) => in_flight.give_up(),
                Event::Response(Ok(Some(Message::Durable(durable)))) => {
                    if !self.apply_ack(in_flight, durable) {
                        return self.distrust(in_flight, durable, connection);
                    }
                }
                Event::Response(Ok(Some(Message::Refused(refused)))) => return self.refused(refused),
                Event::Response(Ok(_)) => return StreamEnd::Pause(RETRY_DELAY),
                Event::Wrote(Err(_)) | Event::Response(Err(_)) => return StreamEnd::End(End::Lost),
            }
        }
    }

    fn distrust(&self, in_flight: &InFlight, durable: Ack, connection: &Connection) -> StreamEnd {
        let why = format!(
            "the core acknowledged {} up to number {}, but they were only sent up to {}; nothing is marked as \
             delivered",
            self.signal, durable.upto, in_flight.written_end
        );
        tracing::error!(destination = %self.id, why, "invalid acknowledgement from the core; closing the connection");
        self.failed(&why, RETRY_DELAY);
        connection.close(DISTRUSTED, why.as_bytes());
        StreamEnd::End(End::InvalidAck)
    }

    fn refused(&mut self, refused: Refused) -> StreamEnd {
        let Refused { reason, after_ms, at, why } = refused;
        if reason == Reason::UnacceptableFrame {
            self.unfit = Some((at, why));
            return StreamEnd::Next;
        }
        if reason == Reason::Malformed {
            // A core that cannot read a bundle may still be able to read single frames.
            self.bundles = 0;
            // Everything before the unreadable frame is acknowledged by now. A frame that fails repeatedly is the
            // cause.
            let next = self.log.cursor(&self.id).unwrap_or_default().seq;
            let times = self.malformed.filter(|(at, _)| *at == next).map_or(1, |(_, times)| times + 1);
            self.malformed = Some((next, times));
            if times >= MALFORMED_MAX {
                self.unfit = Some((next, why));
                self.malformed = None;
                return StreamEnd::Next;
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
        StreamEnd::Pause(pause)
    }

    /// Queues a batch. Returns false if the gateway stops meanwhile.
    async fn enqueue(&self, in_flight: &mut InFlight, batch: ReadBatch, connection: &Connection) -> bool {
        if !batch.frames.is_empty() {
            let more = batch.frames.iter().map(|frame| frame.payload.len() as u64).sum();
            in_flight.update_path(&connection.stats().path, more, self.bundles, Instant::now());
        }
        for hole in batch.skipped {
            in_flight.gap(hole.to, Cause::Damaged, self.damaged(&hole));
        }
        for frame in batch.frames {
            if frame.epoch != in_flight.epoch {
                in_flight.ends = true;
                break;
            }
            let items = u64::from(frame.items);
            if frame.seq > in_flight.next {
                in_flight.gap(frame.seq, Cause::Unused, Records::new(Outcome::Unwanted, 0));
            }
            if let Some((cause, records)) = self.skip_cause(&frame) {
                in_flight.gap(frame.seq + 1, cause, records);
            } else if let Some((reason, why)) = self.unfit(&frame) {
                let item = QuarantineItem::new(&self.id, self.signal, frame.seq, reason, &why, "frame")
                    .with_payload(frame_codec::raw_payload(&frame), items);
                let rule = || self.ledger.drop_rule(frame.seq);
                let may_drop = || self.on_quarantine_full == OnQuarantineFull::Drop || rule().is_some();
                if !keep_all(&self.quarantine, &self.ledger, &self.stop, std::slice::from_ref(&item), may_drop).await {
                    return false;
                }
                let (cause, records) = if item.is_kept() {
                    (
                        Cause::Quarantined,
                        Records { bytes: item.bytes(), ..Records::new(Outcome::Quarantined(reason), items) },
                    )
                } else {
                    (Cause::Excluded, Records::new(Outcome::Dropped(rule().unwrap_or(store::QUARANTINE_FULL)), items))
                };
                in_flight.gap(frame.seq + 1, cause, records);
            } else {
                let end = frame.seq + 1;
                let frame = release::forwarded(frame);
                match if let Some(router) = &self.router { router.wanted(&frame) } else { Some(frame) } {
                    Some(wanted) => {
                        let unwanted = items.saturating_sub(wanted.items.into());
                        in_flight.frame(wanted, unwanted);
                    }
                    None => in_flight.gap(end, Cause::Excluded, Records::new(Outcome::Unwanted, items)),
                }
            }
        }
        in_flight.flush();
        if in_flight.bundled > 0 {
            let records = std::mem::take(&mut in_flight.bundled);
            self.telemetry.edges().bundled(self.id.as_str(), self.signal, records);
        }
        true
    }

    /// Marks acknowledged frames as delivered. Returns false if the acknowledgement covers frames that were never sent.
    fn apply_ack(&mut self, in_flight: &mut InFlight, durable: Ack) -> bool {
        if durable.upto > in_flight.written_end {
            return false;
        }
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
            self.ledger.pass(&step);
            self.ledger.requested(request);
        }
        self.ledger.succeeded();
        self.backoff.reset();
        true
    }

    /// If no core can accept a frame, returns the quarantine reason and a message.
    fn unfit(&self, frame: &Frame) -> Option<(&'static str, String)> {
        if frame.hops >= HOPS_MAX {
            return Some(("hops", hop_limit_message()));
        }
        self.unfit.as_ref().filter(|(at, _)| *at == frame.seq).map(|(_, why)| ("unfit", why.clone()))
    }
}
