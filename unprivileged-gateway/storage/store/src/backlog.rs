//! Reads the backlog of a destination, and gives an outcome to the records that expire or are rejected. The delivery
//! loop and the sender of `send.edge` both use it, so the same settings have the same effect in both.
//!
//! Invariant: a rejected record has an outcome only when the quarantine has synced it, or an operator's rule drops it.

use crate::incoming::RefusalReason;
use crate::recipient::Recipient;
use crate::saved_state::{CANNOT_READ, READ_RETRY_DELAY};
use crate::unset_clock::UnsetClock;
use crate::{DropRule, INTAKE_OFF, Ledger, Outcome, Outlet, QUARANTINE_FULL, QuarantineItem, QuarantineLog, Store};
use config::OnQuarantineFull;
use retry::Backoff;
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use wal::{Frame, ReadBatch, Reader, Skipped};

/// How long a push in flight may continue after the stop signal, so that its response still moves the cursor.
const GRACE: Duration = Duration::from_secs(1);
const CHECK_SPACE_EVERY: Duration = Duration::from_secs(1);

/// What happens to the frames of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// They are encoded as they are, so they are returned as they may leave.
    Send,
    /// They are split by their stored values, and each part must then pass [`Backlog::prepare_part`].
    Route,
}

/// The backlog of one destination in one WAL. It is cheap to clone.
#[derive(Clone)]
pub struct Backlog {
    ledger: Arc<Ledger>,
    unset_clock: Arc<UnsetClock>,
    outlet: Outlet,
    /// The name of the WAL.
    log: Arc<str>,
    /// The frame that was last found to wait for the clock.
    waiting_frame: Arc<AtomicU64>,
    quarantine: QuarantineLog,
    on_quarantine_full: OnQuarantineFull,
    stop: CancellationToken,
}

impl Backlog {
    pub fn new(
        store: &Store,
        ledger: Arc<Ledger>,
        on_quarantine_full: OnQuarantineFull,
        stop: CancellationToken,
    ) -> Backlog {
        let (unset_clock, quarantine) = (store.unset_clock().clone(), store.quarantine().clone());
        Backlog {
            log: store.shards(ledger.signal)[ledger.shard].log.name().into(),
            ledger,
            unset_clock,
            outlet: store.outlet().clone(),
            waiting_frame: Arc::new(u64::MAX.into()),
            quarantine,
            on_quarantine_full,
            stop,
        }
    }

    /// Reads about `bytes`. Returns `None` after a failure, which it reports itself, and while the next frame waits for
    /// the clock. The caller then retries after [`READ_RETRY_DELAY`].
    pub fn read(&self, reader: &mut Reader, bytes: usize, purpose: Purpose) -> Option<ReadBatch> {
        if self.unset_clock.is_waiting() && reader.position() == self.waiting_frame.load(Relaxed) {
            return None;
        }
        let report = |error: &_| self.ledger.failed(format!("{CANNOT_READ} the WAL: {error}"), READ_RETRY_DELAY);
        let mut batch = reader.read(bytes).inspect_err(report).ok()?;

        let Some(held_at) = batch.frames.iter_mut().position(|frame| !self.prepare(frame, purpose)) else {
            return Some(batch);
        };
        reader.return_to(&batch.frames[held_at]);
        batch.frames.truncate(held_at);
        (!batch.frames.is_empty() || !batch.skipped.is_empty()).then_some(batch)
    }

    /// Returns false if the frame cannot leave yet.
    fn prepare(&self, frame: &mut Frame, purpose: Purpose) -> bool {
        if self.unset_clock.delays(frame) {
            self.waiting_frame.store(frame.seq, Relaxed);
            return false;
        }
        // A frame for a route is prepared too, because its parts can no longer wait if they fail.
        match (self.outlet.prepare(&self.log, frame), purpose) {
            (Ok(Cow::Borrowed(_)), _) => {}
            (Ok(Cow::Owned(prepared)), Purpose::Send) => *frame = prepared,
            (Ok(Cow::Owned(_)), Purpose::Route) => *frame = self.outlet.with_true_times(frame).into_owned(),
            (Err(error), _) => {
                self.ledger.failed(format!("{error}; shorten the stage's `with`"), READ_RETRY_DELAY);
                return false;
            }
        }
        true
    }

    /// Prepares what a route has made of frames that were read with [`Purpose::Route`], the oldest being `first_seq`.
    /// Returns whether that has changed it.
    pub fn prepare_part(&self, first_seq: u64, part: &mut Frame) -> bool {
        let prepared = self.outlet.prepare_part(&self.log, first_seq, part);
        let Cow::Owned(prepared) = prepared.expect("the whole frame has passed the same stages") else { return false };
        *part = prepared;
        true
    }

    pub fn report_gap(&self, gap: &Skipped) {
        let Ledger { id: destination, signal, .. } = &*self.ledger;
        tracing::error!(%destination, %signal, from = gap.from, to = gap.to, "skipped unreadable records in the WAL");
    }

    /// Returns the outcome of a frame that `max_age` or `at_most` drops, or whose records have been moved.
    pub fn expired(&self, seq: u64) -> Option<Outcome> {
        let rule = self.ledger.drop_rule(seq)?;
        Some(if rule == DropRule::Moved.name() { Outcome::Unwanted } else { Outcome::Dropped(rule) })
    }

    pub fn drops_if_quarantine_is_full(&self) -> bool {
        self.on_quarantine_full == OnQuarantineFull::Drop
    }

    /// Shows a rejection in the status and the log. Call it once for each item.
    pub fn report_rejection(&self, item: &QuarantineItem) {
        self.ledger.rejected(item.reason, item.items, item.text(), item.labels());
    }

    /// Stores items with one sync, and returns false if the gateway stops first. While the quarantine is full it waits,
    /// unless a rule drops the items. `last_frame` is the last frame that has any of their records.
    pub async fn quarantine(&self, items: &[QuarantineItem], last_frame: u64) -> bool {
        let is_done = self.retry_quarantine(items, last_frame).await;
        self.ledger.quarantine_full(false);
        is_done
    }

    /// Returns true when the items are synced or may be dropped, and false if the gateway stops first.
    async fn retry_quarantine(&self, items: &[QuarantineItem], last_frame: u64) -> bool {
        let Backlog { ledger, quarantine, stop, .. } = self;
        let mut backoff = Backoff::default();
        loop {
            let Some(result) = unless_stopped(stop, quarantine.keep_all(items)).await else { return false };
            let Err(error) = result else { return true };

            let mut pause = CHECK_SPACE_EVERY;
            if error.reason == RefusalReason::Full {
                if self.drops_if_quarantine_is_full() || self.expired(last_frame).is_some() {
                    return true;
                }
                ledger.quarantine_full(true);
            } else {
                pause = backoff.jittered(fastrand::f64(), error.retry_after);
                let destination = &ledger.id;
                tracing::error!(%destination, %error, "failed to quarantine rejected records, will retry");
                ledger.failed(format!("quarantine: {error}"), pause);
            }

            let is_stopped = tokio::time::timeout(pause, stop.cancelled()).await.is_ok();
            if is_stopped {
                return false;
            }
        }
    }

    /// Returns the outcome of an item for which [`Backlog::quarantine`] has returned true.
    pub fn outcome_of(&self, item: &QuarantineItem, last_frame: u64) -> Outcome {
        if item.is_kept() {
            Outcome::Quarantined(item.reason)
        } else {
            self.expired(last_frame).unwrap_or(Outcome::Dropped(QUARANTINE_FULL))
        }
    }
}

/// Returns the outcome of a frame that was never part of this recipient's backlog, because it is a copy for another
/// destination, another member has delivered it, or it has arrived during `intake: false`.
pub fn exclusion(recipient: &Recipient, frame: &mut Frame) -> Option<Outcome> {
    recipient.follow_rename(frame);

    if recipient.is_foreign(frame) || frame.was_delivered(recipient.id()) {
        Some(Outcome::Unwanted)
    } else if frame.is_done(recipient.id()) {
        Some(Outcome::Dropped(INTAKE_OFF))
    } else {
        None
    }
}

/// Returns the result of `work`, or `None` once [`GRACE`] has passed since the stop signal, so that an unresponsive
/// backend cannot delay a restart. The next run resends the requests that were in flight.
pub async fn unless_stopped<T>(stop: &CancellationToken, work: impl Future<Output = T>) -> Option<T> {
    let too_long = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = too_long => None,
    }
}
