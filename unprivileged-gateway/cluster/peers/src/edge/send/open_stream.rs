//! One stream to a core: it writes what is queued, reads the responses, and says when the WAL should be read again.
//!
//! After the WAL was read to its end, new frames wait for their deadline, so that they share packets and a pack. The
//! *deadline* is the next time at which the [`Schedule`] syncs and sends records, and a *pack* is several frames that
//! are compressed together. With `max_rate`, each write waits for a *turn*, a time that the [`RateLimit`] assigns.

use super::super::message_reader::{MessageReader, ReadFailure};
use super::in_flight::InFlight;
use super::link::{Link, Stream, WriteChunks};
use super::packer::{HISTORY_BYTES_MAX, Packer};
use crate::wire::{Ack, Message, Open, Ready, Refused};
use quinn::{WriteError, Written};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::rate_limit::RateLimit;
use store::schedule::Schedule;
use tokio::io::AsyncRead;
use tokio::sync::watch;
use tokio::time::sleep_until;
use tokio_util::sync::CancellationToken;
use wal::Log;

/// How long a frame waits after its deadline, so that the syncs which are due at the same time can end.
const LINGER: Duration = Duration::from_millis(50);
/// Frames do not wait for their deadline once this many bytes have gathered.
const GATHERED_BYTES_MAX: u64 = 128 << 10;
/// The delay after a stream has ended without a reason.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why a sender stops using a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Stopped,
    Lost,
    /// The core has acknowledged frames that were not sent.
    InvalidAck,
}

/// Why the next stream cannot begin at once.
pub(super) enum Interruption {
    Pause(Duration),
    Refused(Refused),
    /// The core has acknowledged frames that were not sent. Both numbers are exclusive ends.
    InvalidAck {
        acknowledged: u64,
        sent: u64,
    },
    End(End),
}

impl From<End> for Interruption {
    fn from(end: End) -> Interruption {
        Interruption::End(end)
    }
}

/// What the owner of a stream has to do next.
pub(super) enum Step {
    /// Read the WAL, queue the frames, and call [`OpenStream::note_read`].
    Read,
    Acknowledged(Ack),
    /// Everything has been acknowledged.
    Idle,
    /// The stream has ended, and the next one can begin at once.
    Finished,
}

/// What all streams of one signal share.
pub(super) struct StreamContext {
    pub(super) log: Log,
    /// Changes after each commit of the WAL.
    pub(super) rounds: watch::Receiver<u64>,
    pub(super) schedule: Arc<Schedule>,
    pub(super) rate_limit: Option<RateLimit>,
    pub(super) stop: CancellationToken,
    pub(super) core: CoreAbilities,
}

/// What the current connection allows.
#[derive(Clone, Copy, Default)]
pub(super) struct CoreAbilities {
    /// See [`crate::wire::Welcome::raw_bytes_max`].
    pub(super) raw_bytes_max: usize,
    /// Whether every frame is to be packed, whatever that costs.
    pub(super) is_metered: bool,
}

/// When the WAL is read next.
#[derive(Clone, Copy, PartialEq)]
enum NextRead {
    Now,
    AfterCommit,
    At(Instant),
}

pub(super) struct OpenStream<'a> {
    context: &'a StreamContext,
    pub(super) in_flight: InFlight,
    frames: Box<dyn WriteChunks>,
    responses: MessageReader<Box<dyn AsyncRead + Unpin>>,
    rounds: watch::Receiver<u64>,
    next_read: NextRead,
    /// The payload bytes of all frames of the WAL when it was last read to its end.
    read_bytes: u64,
    has_reported_idle: bool,
    /// With `max_rate`, the time from which the first chunk of the queue may be written.
    turn: Option<Instant>,
}

enum Event {
    Response(Result<Option<Message>, ReadFailure>),
    Wrote(Result<Written, WriteError>),
    Committed,
    ReadIsDue,
    MayWrite,
}

impl<'a> OpenStream<'a> {
    /// Also returns the later frames that the core already has.
    pub(super) async fn open(
        context: &'a StreamContext,
        link: &dyn Link,
        open: Open,
    ) -> Result<(OpenStream<'a>, Vec<Range<u64>>), Interruption> {
        let priority = open.is_ahead.into();
        let Stream { frames, responses } = link.open_stream(priority).await.ok_or(End::Lost)?;
        let mut stream = OpenStream {
            context,
            in_flight: InFlight::new(&open.begin),
            frames,
            responses: MessageReader::new(responses, None),
            rounds: context.rounds.clone(),
            next_read: NextRead::Now,
            read_bytes: 0,
            has_reported_idle: false,
            turn: None,
        };
        stream.in_flight.put(Message::Open(open).bytes(0).into());
        let ready = stream.wait_for_ready().await?;
        let CoreAbilities { raw_bytes_max, is_metered } = context.core;
        if raw_bytes_max > 0 {
            stream.in_flight.pack_with(Packer::new(&ready, raw_bytes_max), is_metered);
        }
        Ok((stream, ready.held))
    }

    /// Writes the queued `Open`, and returns the core's `Ready`, which says how to pack.
    async fn wait_for_ready(&mut self) -> Result<Ready, Interruption> {
        self.next_read = NextRead::AfterCommit;
        loop {
            match self.next_event().await? {
                Event::Response(Ok(Some(Message::Ready(ready)))) if ready.history <= HISTORY_BYTES_MAX => {
                    self.next_read = NextRead::Now;
                    return Ok(ready);
                }
                // A refusal, or a `Ready` that asks for too much history, becomes an error here.
                event => {
                    self.handle(event)?;
                }
            }
        }
    }

    /// Records whether the last read has found no further frame.
    pub(super) fn note_read(&mut self, is_at_end: bool) {
        if is_at_end {
            self.next_read = NextRead::AfterCommit;
            let (_, total_bytes) = self.context.log.end();
            self.read_bytes = total_bytes;
        } else {
            self.has_reported_idle = false;
        }
    }

    pub(super) async fn next(&mut self) -> Result<Step, Interruption> {
        // What has just been queued gets its turn to be written before more is read.
        let mut may_read = self.in_flight.queue.is_empty();
        loop {
            if may_read && self.next_read == NextRead::Now && self.in_flight.has_capacity() {
                return Ok(Step::Read);
            }
            if self.in_flight.is_idle() && self.in_flight.ends {
                return Ok(Step::Finished);
            }
            if self.in_flight.is_idle() && !self.has_reported_idle {
                self.has_reported_idle = true;
                return Ok(Step::Idle);
            }

            let event = self.next_event().await?;
            if let Some(ack) = self.handle(event)? {
                return Ok(Step::Acknowledged(ack));
            }
            may_read = true;
        }
    }

    async fn next_event(&mut self) -> Result<Event, End> {
        let StreamContext { schedule, rate_limit, stop, .. } = self.context;
        let now = telemetry::now();
        if self.turn.is_none()
            && let Some(limit) = rate_limit
        {
            self.take_turn(limit, now);
        }

        let queue = &mut self.in_flight.queue;
        let blocked_until = self.turn.filter(|begins| *begins > now);
        let writes = !queue.is_empty() && blocked_until.is_none();
        let chunks = if rate_limit.is_some() { queue.len().min(1) } else { queue.len() };

        let read_at = if let NextRead::At(at) = self.next_read { Some(at) } else { None };
        Ok(tokio::select! {
            biased;
            () = stop.cancelled() => return Err(End::Stopped),
            response = self.responses.next() => Event::Response(response.map(|arrived| arrived.map(|it| it.message))),
            written = self.frames.write_chunks(&mut queue.make_contiguous()[..chunks]), if writes => {
                Event::Wrote(written)
            }
            () = sleep_until(blocked_until.unwrap_or(now).into()), if blocked_until.is_some() => Event::MayWrite,
            () = sleep_until(read_at.unwrap_or(now).into()), if read_at.is_some() => Event::ReadIsDue,
            () = schedule.hurried(), if read_at.is_some() => Event::ReadIsDue,
            _ = self.rounds.changed(), if self.next_read != NextRead::Now => Event::Committed,
        })
    }

    /// Reserves a turn for the first chunk of the queue. A chunk that is too large for one turn is split.
    fn take_turn(&mut self, limit: &RateLimit, now: Instant) {
        let queue = &mut self.in_flight.queue;
        let Some(first) = queue.front_mut() else { return };
        self.turn = Some(limit.take_turn(first.len().min(limit.turn_bytes()), now));
        if first.len() > limit.turn_bytes() {
            let part = first.split_to(limit.turn_bytes());
            queue.push_front(part);
        }
    }

    /// Applies an event, and returns the acknowledgement if it is one.
    fn handle(&mut self, event: Event) -> Result<Option<Ack>, Interruption> {
        match event {
            Event::Committed => self.schedule_read(),
            Event::ReadIsDue => self.next_read = NextRead::Now,
            Event::MayWrite => {}
            Event::Wrote(Ok(written)) => {
                self.in_flight.wrote(written.bytes, written.chunks);
                if written.chunks > 0 {
                    self.turn = None;
                }
            }
            // The core has stopped reading, and sends the reason on its side of the stream.
            Event::Wrote(Err(WriteError::Stopped(_))) => self.in_flight.give_up(),
            Event::Response(Ok(Some(Message::Durable(ack)))) if ack.upto > self.in_flight.written_end => {
                return Err(Interruption::InvalidAck { acknowledged: ack.upto, sent: self.in_flight.written_end });
            }
            Event::Response(Ok(Some(Message::Durable(ack)))) => return Ok(Some(ack)),
            Event::Response(Ok(Some(Message::Refused(refused)))) => return Err(Interruption::Refused(refused)),
            Event::Response(Ok(_)) => return Err(Interruption::Pause(RETRY_DELAY)),
            Event::Wrote(Err(_)) | Event::Response(Err(_)) => return Err(End::Lost.into()),
        }
        Ok(None)
    }

    /// Sets the time of the next read from the oldest frame that is not queued.
    fn schedule_read(&mut self) {
        let now = telemetry::now();
        let (_, total_bytes) = self.context.log.end();
        let has_gathered = total_bytes.saturating_sub(self.read_bytes) >= GATHERED_BYTES_MAX;

        match self.next_read {
            NextRead::At(at) if has_gathered => self.next_read = NextRead::At(at.min(now + LINGER)),
            NextRead::AfterCommit if has_gathered => self.next_read = NextRead::At(now + LINGER),
            NextRead::AfterCommit => {
                if let Some(age) = self.age_of_next_frame() {
                    self.next_read = NextRead::At(self.read_time(age, now));
                }
            }
            NextRead::Now | NextRead::At(_) => {}
        }
    }

    /// Returns the age of the oldest frame that is not queued, or `None` if the WAL has nothing new.
    fn age_of_next_frame(&self) -> Option<Duration> {
        let read = self.context.log.reader(self.in_flight.next).read(1);
        if read.as_ref().is_ok_and(|batch| batch.frames.is_empty() && batch.skipped.is_empty()) {
            return None;
        }
        // Without a readable frame, the time 0 gives the maximum age, so the read is due soonest.
        let appended_at = read.ok().and_then(|batch| Some(batch.frames.first()?.appended_at)).unwrap_or(0);
        Some(Duration::from_nanos(telemetry::now_ns().saturating_sub(appended_at)))
    }

    /// Returns when a frame of this age is read: [`LINGER`] after its deadline, or after `now` if that has passed.
    ///
    /// A source that has itself waited for a deadline appends just after it, and its frame should not wait for the next
    /// one too. So every frame counts as `LINGER` older. With deadlines at 1 s and 2 s, a frame that is appended and
    /// committed at 1.02 s is read at 1.07 s, and one of 1.20 s at 2.05 s.
    fn read_time(&self, age: Duration, now: Instant) -> Instant {
        let schedule = &self.context.schedule;
        let waited = (age + LINGER).min(schedule.max_delay());
        let arrived_at = now.checked_sub(waited).unwrap_or(now);
        schedule.deadline(arrived_at).max(now) + LINGER
    }
}
