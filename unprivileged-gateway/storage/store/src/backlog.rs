//! Reads the backlog of a destination, and gives an outcome to the records that expire or are rejected. The delivery
//! loop and the sender of `send.edge` both use it, so the same settings have the same effect in both.
//!
//! Invariant: a rejected record has an outcome only when the quarantine has synced it, or a rule has dropped it.

use crate::confirmed::{Confirmed, Scope};
use crate::incoming::RefusalReason;
use crate::moved_targets::MovedTargets;
use crate::recipient::Recipient;
use crate::saved_state::READ_RETRY_DELAY;
use crate::unset_clock::UnsetClock;
use crate::{CursorStep, Floor, Ledger, Outcome, Outlet};
use crate::{QuarantineItem, QuarantineLog, Store};
use config::{DestinationRef, OnQuarantineFull, OnWalFull};
use logs::chunk::FileLabels;
use model::destination::DestinationClass;
use model::drop_rule::DropRule;
use model::signal::Signal;
use retry::Backoff;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use wal::{Frame, ReadBatch, Reader, Skipped};

/// How long a push in flight may continue after the stop signal, so that its response still moves the cursor.
const GRACE: Duration = Duration::from_secs(1);
const CHECK_SPACE_EVERY: Duration = Duration::from_secs(1);
/// A full quarantine normally drops its oldest items within this time.
const SHRINKS_WITHIN: Duration = Duration::from_secs(3);

/// What the configuration of a destination decides for its backlog.
#[derive(Clone, Debug, Default)]
pub struct BacklogSettings {
    /// It is `None` for a destination that stores nothing, and so confirms nothing.
    scope: Option<Arc<Scope>>,
    on_wal_full: OnWalFull,
    on_quarantine_full: OnQuarantineFull,
}

impl BacklogSettings {
    pub fn of(to: DestinationRef<'_>, files: &FileLabels) -> BacklogSettings {
        let is_backend = to.class() != DestinationClass::Listener;
        BacklogSettings {
            scope: is_backend.then(|| Arc::new(Scope::of(to, files))),
            on_wal_full: to.common().on_wal_full,
            on_quarantine_full: to.common().on_quarantine_full,
        }
    }
}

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
    confirmed: Arc<Confirmed>,
    moved_targets: Arc<MovedTargets>,
    settings: BacklogSettings,
    stop: CancellationToken,
}

impl Backlog {
    pub fn new(store: &Store, ledger: Arc<Ledger>, settings: BacklogSettings, stop: CancellationToken) -> Backlog {
        let shard = &store.shards(ledger.signal)[ledger.shard];
        let (unset_clock, quarantine) = (store.unset_clock().clone(), store.quarantine().clone());
        Backlog {
            log: shard.log.name().into(),
            ledger,
            unset_clock,
            outlet: store.outlet().clone(),
            waiting_frame: Arc::new(u64::MAX.into()),
            quarantine,
            confirmed: shard.confirmed.clone(),
            moved_targets: store.moved_targets().clone(),
            settings,
            stop,
        }
    }

    /// Reads about `bytes`. Returns `None` after a failure, which it reports itself, and while the next frame waits for
    /// the clock or for another member. The caller then retries after [`READ_RETRY_DELAY`].
    pub fn read(&self, reader: &mut Reader, bytes: usize, purpose: Purpose) -> Option<ReadBatch> {
        if self.unset_clock.is_waiting() && reader.position() == self.waiting_frame.load(Relaxed) {
            return None;
        }
        if self.is_behind_barrier(reader.position()) {
            // The wait is no stall.
            self.ledger.acts_in(READ_RETRY_DELAY);
            return None;
        }
        let report = |error: &_| self.ledger.failed_to_read("the WAL", error, READ_RETRY_DELAY);
        let mut batch = reader.read(bytes).inspect_err(report).ok()?;

        let Some(held_at) = batch.frames.iter_mut().position(|frame| !self.prepare(frame, purpose)) else {
            return Some(batch);
        };
        reader.return_to(&batch.frames[held_at]);
        batch.frames.truncate(held_at);
        (!batch.frames.is_empty() || !batch.skipped.is_empty()).then_some(batch)
    }

    /// Whether a frame waits for the older samples of another member, and no rule drops it.
    fn is_behind_barrier(&self, seq: u64) -> bool {
        self.ledger.signal == Signal::Metrics
            && self.moved_targets.first_held(&self.ledger.id).is_some_and(|held| seq >= held.max(self.ledger.floor()))
    }

    /// Returns false if the frame cannot leave yet.
    fn prepare(&self, frame: &mut Frame, purpose: Purpose) -> bool {
        if self.is_behind_barrier(frame.seq) {
            return false;
        }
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

    /// Returns the outcome of a frame that a rule such as `max_age` drops, or whose records have been moved.
    pub fn expired(&self, seq: u64) -> Option<Outcome> {
        self.ledger.floor_above(seq).map(Floor::outcome)
    }

    pub fn drops_if_quarantine_is_full(&self) -> bool {
        self.settings.on_quarantine_full == OnQuarantineFull::Drop
    }

    /// Notes the frames that the backend has confirmed, which other destinations may then give up.
    pub fn note_confirmed(&self, step: &CursorStep) {
        let Some(scope) = &self.settings.scope else { return };
        // The records below the floor may only have been moved to the end of the WAL.
        let floor = self.ledger.floor();
        for (seqs, coverage) in &step.confirmed {
            self.confirmed.add(scope, seqs.start.max(floor)..seqs.end, *coverage);
        }
    }

    /// Whether the destination may give up these frames for lack of space, because another backend has confirmed them.
    pub fn may_give_up(&self, seqs: Range<u64>) -> bool {
        let BacklogSettings { scope, on_wal_full, .. } = &self.settings;
        *on_wal_full == OnWalFull::DropConfirmed && scope.as_ref().is_some_and(|it| self.confirmed.has_all(it, seqs))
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
        let shrinks_until = telemetry::now() + SHRINKS_WITHIN;
        loop {
            let Some(result) = unless_stopped(stop, quarantine.keep_all(items)).await else { return false };
            let Err(error) = result else { return true };

            let mut pause = CHECK_SPACE_EVERY;
            if error.reason == RefusalReason::Full {
                let may_shrink = telemetry::now() < shrinks_until && !quarantine.cannot_shrink();
                let is_dropped = match self.settings.on_quarantine_full {
                    // No older item can be dropped, so these are the oldest that can.
                    OnQuarantineFull::DropOldest => {
                        !may_shrink && items.iter().all(|item| item.is_kept() || !item.must_be_kept())
                    }
                    OnQuarantineFull::Drop => true,
                    OnQuarantineFull::Wait => false,
                };
                if is_dropped || self.expired(last_frame).is_some() {
                    return true;
                }
                ledger.quarantine_full(!may_shrink);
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
            self.expired(last_frame).unwrap_or(Outcome::Dropped(DropRule::QuarantineFull.name()))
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
        Some(Outcome::Dropped(DropRule::IntakeOff.name()))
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
