//! Reads the backlog of a destination, and gives an outcome to the records that expire or are rejected. The delivery
//! loop and the sender of `send.edge` both use it, so the same settings have the same effect in both.
//!
//! Invariant: a rejected record has an outcome only when the quarantine has synced it, or an operator's rule drops it.

use crate::hiding::Hiding;
use crate::incoming::RefusalReason;
use crate::recipient::Recipient;
use crate::saved_state::{CANNOT_READ, READ_RETRY_DELAY};
use crate::unset_clock::UnsetClock;
use crate::{DropRule, INTAKE_OFF, Ledger, Outcome, QUARANTINE_FULL, QuarantineItem, QuarantineLog, Store};
use config::OnQuarantineFull;
use retry::Backoff;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use wal::{Frame, ReadBatch, Reader, Skipped};

/// How long a push in flight may continue after the stop signal, so that its response still moves the cursor.
const GRACE: Duration = Duration::from_secs(1);
const CHECK_SPACE_EVERY: Duration = Duration::from_secs(1);

/// The backlog of one destination in one WAL. It is cheap to clone.
#[derive(Clone)]
pub struct Backlog {
    ledger: Arc<Ledger>,
    unset_clock: Arc<UnsetClock>,
    hiding: Arc<Hiding>,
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
            ledger,
            unset_clock,
            hiding: store.hiding().clone(),
            waiting_frame: Arc::new(u64::MAX.into()),
            quarantine,
            on_quarantine_full,
            stop,
        }
    }

    /// Reads about `bytes`, with the true times and without what the stages hide. Returns `None` after a failure, which
    /// it reports itself, and while the next frame waits for the clock. The caller then retries after
    /// [`READ_RETRY_DELAY`].
    pub fn read(&self, reader: &mut Reader, bytes: usize) -> Option<ReadBatch> {
        if self.unset_clock.is_waiting() && reader.position() == self.waiting_frame.load(Relaxed) {
            return None;
        }
        match reader.read(bytes) {
            Ok(mut batch) => {
                let waits = self.unset_clock.correct_or_stop(&mut batch, reader);
                if waits {
                    self.waiting_frame.store(reader.position(), Relaxed);
                }
                if !self.hide_or_stop(&mut batch, reader) && !waits {
                    return Some(batch);
                }
                (!batch.frames.is_empty() || !batch.skipped.is_empty()).then_some(batch)
            }
            Err(error) => {
                self.ledger.failed(format!("{CANNOT_READ} the WAL: {error}"), READ_RETRY_DELAY);
                None
            }
        }
    }

    /// If a frame cannot pass the stages, the batch ends before it, the reader returns to it, and the result is true.
    fn hide_or_stop(&self, batch: &mut ReadBatch, reader: &mut Reader) -> bool {
        for (at, frame) in batch.frames.iter_mut().enumerate() {
            if let Err(why) = self.hiding.hide(self.ledger.signal, frame) {
                self.ledger.failed(format!("{why}; shorten the stage's `with`"), READ_RETRY_DELAY);
                reader.return_to(frame);
                batch.frames.truncate(at);
                return true;
            }
        }
        false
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
