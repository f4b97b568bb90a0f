//! Sends new frames on a stream of their own while an older backlog is on its way, for `fresh_first`.
//!
//! The core stores these frames under their own numbers, and reports them when a stream opens. The cursor stays with
//! the backlog, which later passes them without sending them again. The edge saves their numbers only so that
//! `at_most`, the setting that limits the size of a backlog, does not count them.
//!
//! For example, the cursor is at 100 and the WAL ends at 900. The backlog's stream sends from 100, and this one from
//! 900. Once the core has acknowledged up to 950, the frames `900..950` are *held*, and the backlog skips them.
//!
//! Limitation: their records count as waiting until the cursor has passed them.

use super::frame_source::FrameSource;
use super::in_flight::{InFlight, Records, empty_request};
use super::link::Link;
use super::open_stream::{Interruption, OpenStream, Step, StreamContext};
use crate::wire::{Begin, Cause, Open, RANGES_MAX};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use store::reader::progress::{Generation, Progress, ProgressFiles};
use store::{Outcome, Store};
use tokio::time::{Instant, sleep};
use wal::{Epoch, ReadBatch};

/// A backlog is overtaken if it has at least this size, and is older than the allowed delay by this time.
const BACKLOG_BYTES_MIN: u64 = 64 << 10;
const LATE_AFTER: Duration = Duration::from_secs(2);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after the core has refused a stream.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Overtaking {
    store: Store,
    /// The value of `fresh_first`. A backlog that is older than this is not overtaken.
    window: Option<Duration>,
    /// The frames ahead of the cursor that a core has acknowledged, or that it does not need.
    held: RefCell<Vec<Range<u64>>>,
    /// The number after the last frame that the backlog's stream has queued.
    backlog_end: Cell<u64>,
}

impl Overtaking {
    pub(super) fn new(store: &Store, window: Option<Duration>) -> Overtaking {
        Overtaking { store: store.clone(), window, held: RefCell::default(), backlog_end: Cell::default() }
    }

    pub(super) fn is_held(&self, seq: u64) -> bool {
        self.held.borrow().iter().any(|range| range.contains(&seq))
    }

    pub(super) fn add_held(&self, new: Range<u64>) {
        let mut held = self.held.borrow_mut();
        match held.iter().position(|range| range.start <= new.end && new.start <= range.end) {
            Some(at) => held[at] = held[at].start.min(new.start)..held[at].end.max(new.end),
            None if held.len() < RANGES_MAX => held.push(new),
            // The core discards these frames if they are sent again.
            None => {}
        }
    }

    pub(super) fn note_backlog(&self, cursor: u64, queued_end: u64) {
        self.backlog_end.set(queued_end);
        self.held.borrow_mut().retain(|range| range.end > cursor);
    }

    /// Never returns. A lost connection is noticed by the backlog's stream, whose owner then drops this future.
    pub(super) async fn run(&self, source: &Arc<FrameSource>, context: &StreamContext, link: &dyn Link, epoch: Epoch) {
        let Some(window) = self.window else { return std::future::pending().await };

        let mut rounds = context.rounds.clone();
        loop {
            if self.is_needed(source, context, window) {
                let is_refused = self.overtake(source, context, link, epoch, window).await.is_err();
                // The backlog may still look old for a moment, and a core that has refused needs time.
                sleep(if is_refused { REFUSED_PAUSE } else { CHECK_EVERY }).await;
            } else if rounds.changed().await.is_err() {
                // The WAL has closed. The pause keeps this loop from spinning until its owner drops it.
                sleep(REFUSED_PAUSE).await;
            }
        }
    }

    /// A WAL that is filling up is not overtaken, because only the delivery of its backlog frees space.
    fn is_needed(&self, source: &FrameSource, context: &StreamContext, window: Duration) -> bool {
        let min_age = context.schedule.max_delay() + LATE_AFTER;
        context.log.waiting(&source.id).bytes >= BACKLOG_BYTES_MIN
            && !self.store.is_filling(source.signal)
            && (min_age..=window).contains(&backlog_age(&self.store, source, context))
    }

    /// Saves the held ranges for `at_most`, in the format of a destination's progress file.
    fn save_held(&self, source: &FrameSource, context: &StreamContext) {
        let generations = vec![Generation::of_overtaken(self.held.borrow().clone())];
        let files = ProgressFiles::new(&self.store, &context.log, &source.id);
        if let Err(error) = files.write(&Progress { generations, ..Progress::default() }) {
            tracing::debug!(destination = %source.id, %error, "failed to save the progress");
        }
    }

    /// Sends the new frames until the backlog's stream has reached them, or the backlog is too old or too large.
    async fn overtake(
        &self,
        source: &Arc<FrameSource>,
        context: &StreamContext,
        link: &dyn Link,
        epoch: Epoch,
        window: Duration,
    ) -> Result<(), Interruption> {
        let first = context.log.stats().synced_seq;
        let begin = Begin { signal: source.signal as u8, epoch, first, next: first, last: first };
        let (mut stream, _) = OpenStream::open(context, link, Open { begin, is_ahead: true }).await?;
        let mut reader = context.log.reader(first);
        let mut save_at = Instant::now();

        loop {
            match stream.next().await? {
                Step::Read => {
                    let cursor = context.log.cursor(&source.id).unwrap_or_default().seq;
                    // The backlog is delivered up to this stream's start, or its stream has passed this one.
                    let is_reached = cursor >= first || self.backlog_end.get() > stream.in_flight.next;
                    let batch = source.read(&mut reader)?;
                    stream.note_read(batch.frames.is_empty());
                    let must_end =
                        backlog_age(&self.store, source, context) > window || self.store.is_filling(source.signal);
                    if is_reached || must_end || has_damage_or_rejection(source, &batch) {
                        // This batch is left to the backlog's stream.
                        stream.in_flight.ends = true;
                    } else {
                        enqueue(source, &mut stream.in_flight, batch).await;
                    }
                }
                Step::Acknowledged(ack) => {
                    // The cursor step is discarded. The backlog's stream counts these records when it passes them.
                    stream.in_flight.settle(ack.upto, &mut empty_request(source.signal));
                    self.add_held(first..ack.upto);
                    if save_at <= Instant::now() {
                        save_at = Instant::now() + CHECK_EVERY;
                        self.save_held(source, context);
                    }
                }
                Step::Idle => {}
                Step::Finished => return Ok(()),
            }
        }
    }
}

fn backlog_age(store: &Store, source: &FrameSource, context: &StreamContext) -> Duration {
    let cursor = context.log.cursor(&source.id).unwrap_or_default().seq;
    let oldest = context.log.reader(cursor).read(1).ok().and_then(|batch| Some(batch.frames.first()?.appended_at));
    oldest.map_or(Duration::ZERO, |at| store.telemetry().clock().age_of(at))
}

/// Whether a frame is damaged or must be quarantined, which only the backlog's stream handles.
fn has_damage_or_rejection(source: &FrameSource, batch: &ReadBatch) -> bool {
    !batch.skipped.is_empty() || batch.frames.iter().any(|frame| source.hop_rejection(frame).is_some())
}

async fn enqueue(source: &Arc<FrameSource>, in_flight: &mut InFlight, batch: ReadBatch) {
    for mut frame in batch.frames {
        let end = frame.seq + 1;
        // Declare the unused sequence numbers before this frame, if there are any.
        in_flight.gap(frame.seq, Cause::Unused, Records::new(Outcome::Unwanted, 0));

        let is_excluded = source.exclusion(&mut frame).is_some();
        match source.select_without_blocking(frame).await {
            Ok((wanted, unwanted)) if !is_excluded => in_flight.frame(wanted, unwanted).await,
            // The frame is not for this destination (`Ok`), or the route selects none of its records (`Err`).
            Ok(_) | Err(_) => in_flight.gap(end, Cause::Excluded, Records::new(Outcome::Unwanted, 0)),
        }
    }
    in_flight.flush();
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Config;
    use model::signal::Signal;
    use store::Storage;
    use store::backlog::Backlog;
    use store::release::Recipient;
    use telemetry::Telemetry;
    use telemetry::steady_clock::Period;
    use tokio_util::sync::CancellationToken;
    use wal::{DestinationId, NewFrame};

    #[test]
    fn a_step_of_the_wall_clock_does_not_age_the_backlog() {
        const MINUTE: Duration = Duration::from_secs(60);
        const DAY_NS: u64 = 86_400_000_000_000;
        let dir = tempfile::tempdir().unwrap();
        let send = serde_json::json!({ "otlp": { "a": { "endpoint": "http://127.0.0.1:1" } } });
        let mut config = Config { send: serde_json::from_value(send).unwrap(), ..Config::default() };
        config.storage.path = dir.path().join("wal");
        config.storage.max = 64 << 20;
        config.storage.shards = 1;
        let storage = Storage::open(&config, Telemetry::new()).unwrap();
        let store = &storage.store;
        let shard = store.log(Signal::Logs).unwrap();

        // The frame was stored a minute ago, when the wall clock was a day behind.
        let appended_at = telemetry::now_ns() - DAY_NS;
        shard.log.append(NewFrame { parts: &[b"x"], items: 1, appended_at, ..NewFrame::default() }).unwrap();
        let _synced = shard.log.commit(telemetry::now_ns()).unwrap();
        let before_step = Period { from: 0, until: appended_at, offset: 0 };
        store.telemetry().clock().restore(vec![before_step], Some(MINUTE), Duration::ZERO);

        let id = DestinationId::new("otlp", "a");
        let stop = CancellationToken::new();
        let source = FrameSource {
            signal: Signal::Logs,
            backlog: Backlog::new(store, shard.ledger(&id).unwrap(), Default::default(), stop.clone()),
            recipient: Recipient::new(&config, &id),
            router: None,
            files: Arc::default(),
            id,
        };
        let context = StreamContext {
            log: shard.log.clone(),
            rounds: shard.committer.rounds(),
            schedule: store.schedule().clone(),
            rate_limit: None,
            stop,
            core: Default::default(),
        };
        let age = backlog_age(store, &source, &context);
        storage.close();
        assert!((MINUTE / 2..MINUTE * 60).contains(&age), "{age:?}");
    }
}
