//! Runs the sums of this gateway: writes their points, and exchanges their samples with the other members.
//!
//! One member *owns* each sum. For the others it is *foreign*, and they send their samples to the owner. Members also
//! exchange [`News`], which say what their stages `sum` have admitted.
//!
//! Invariant: the changes of the sums are applied in the order of their frames in the WAL of metrics.

use super::Derived;
use super::journal::Entry;
use super::{Sums, frame_of_sums};
use crate::incoming::Refusal;
use crate::{AppendResult, Receipt, SCRAPE_SKIPPED_FROM};
use metrics::sum::{Batch, Change, Due, News, SeriesAggregator};
use model::signal::Signal;
use std::sync::atomic::Ordering::Relaxed;
use telemetry::source::Source;

/// The samples and points that wait may take the memory of the sums divided by this.
const BACKLOG_DIVISOR: usize = 5;

/// What has become of another member's batch.
enum BatchOutcome {
    Refused,
    /// The batch has no samples, so its sender need not wait for a sync.
    Applied,
    Appended(Receipt),
}

impl Derived {
    /// Whether this gateway has a stage `sum`, and so can own sums.
    pub fn sums_series(&self) -> bool {
        !self.sums.lock().stages.is_empty()
    }

    /// Lets the stages and the intake know how much memory the sums use.
    pub(super) fn note_memory(&self, Sums { aggregator, bytes_max, is_full, .. }: &mut Sums) {
        let backlog_max = *bytes_max / BACKLOG_DIVISOR;
        self.is_behind.store(aggregator.backlog_bytes() > backlog_max, Relaxed);

        let mut registry = self.registry.lock();
        let was_full = *is_full;
        *is_full = aggregator.bytes() + registry.bytes() >= *bytes_max - backlog_max;
        registry.set_full(*is_full);
        if *is_full && !was_full && *bytes_max > 0 {
            tracing::warn!("the sums have used up their memory, so new series pass unchanged; raise `memory.state`");
        }
    }

    /// Appends a change that no sender waits for, and applies it.
    fn change_sums(&self, sums: &mut Sums, change: Change) -> Result<Receipt, Refusal> {
        let mut entry = Entry::of_sums(change);
        let receipt = self.append_entry(self.store.log_for(Signal::Metrics)?, &entry.payload(), false)?;
        self.apply(&mut sums.aggregator, entry.sums.take().unwrap_or_default());
        self.note_memory(sums);
        Ok(receipt)
    }

    /// Stores what the stages have admitted since the last call, and returns it for the other members.
    pub fn take_sum_news(&self) -> Vec<News> {
        let registry = &self.registry;
        let mut all = registry.lock().advance(self.store.telemetry().clock().now_ms());
        if let Ok(log) = self.store.log_for(Signal::Metrics) {
            for news in &all {
                // The next samples are admitted again if this is lost.
                let _ = self.append_entry(log, &Entry::of_sums(Change::of_news(news.clone())).payload(), false);
            }
        }
        all.extend(registry.lock().warning());
        all
    }

    /// Returns all that the stages have admitted, for a member that has not been told.
    pub fn all_sum_news(&self) -> Vec<News> {
        self.registry.lock().all()
    }

    /// Returns the samples and sums that other members own, which stay here until [`Derived::sums_were_taken`]. `owner`
    /// is `None` for this member. The flag says whether further sums are to follow.
    pub fn foreign_sums(&self, owner: &dyn Fn(u64) -> Option<usize>, bytes_max: usize) -> (Vec<Batch>, bool) {
        let is_shared = true;
        let has_released = self.follow_owners(&|group| owner(group).is_some(), is_shared);
        let now_ms = self.store.telemetry().clock().now_ms();
        (self.sums.lock().aggregator.batches(owner, bytes_max, now_ms), has_released)
    }

    /// Keeps all samples from now on, because no other member takes any.
    pub fn keep_sums(&self) {
        let is_shared = false;
        self.follow_owners(&|_| false, is_shared);
    }

    /// Sets aside the sums and samples that other members own now. Returns whether this member has given up any sum.
    fn follow_owners(&self, is_foreign: &dyn Fn(u64) -> bool, is_shared: bool) -> bool {
        let now_ms = self.store.telemetry().clock().now_ms();
        let sums = &mut *self.sums.lock();
        sums.is_shared = is_shared;
        if sums.holds_samples(now_ms) {
            return false;
        }

        let change = sums.aggregator.plan_owners(is_foreign, now_ms);
        let releases = change.releases_sums();
        if change.is_empty() {
            return false;
        }
        let is_applied = self.change_sums(sums, change).is_ok();
        is_applied && releases
    }

    /// Forgets a batch of [`Derived::foreign_sums`] that its owner has accepted.
    pub fn sums_were_taken(&self, batch: &Batch) {
        let sums = &mut *self.sums.lock();
        if self.change_sums(sums, batch.accepted.clone()).is_err() {
            // After a crash the batch is then sent again, and its owner recognises it.
            sums.aggregator.apply(batch.accepted.clone());
        }
    }

    /// Adds the bytes of another member's [`Batch`]. Returns whether they are synced.
    pub async fn receive_sums(&self, batch: &[u8]) -> bool {
        match self.add_batch(batch) {
            BatchOutcome::Refused => false,
            BatchOutcome::Applied => true,
            BatchOutcome::Appended(receipt) => {
                self.store.urge(receipt);
                self.store.wait_synced(receipt).await.is_ok()
            }
        }
    }

    fn add_batch(&self, batch: &[u8]) -> BatchOutcome {
        let Ok(log) = self.store.log_for(Signal::Metrics) else { return BatchOutcome::Refused };
        if self.store.check_capacity_below(log, SCRAPE_SKIPPED_FROM).is_err() {
            return BatchOutcome::Refused;
        }
        let now_ms = self.store.telemetry().clock().now_ms();
        let Some(mut change) = SeriesAggregator::plan_batch(batch, now_ms) else { return BatchOutcome::Refused };

        let sums = &mut *self.sums.lock();
        if sums.stages.is_empty() || !self.has_checkpoint.load(Relaxed) {
            return BatchOutcome::Refused;
        }
        if !change.is_worth_storing() {
            self.apply(&mut sums.aggregator, change);
            return BatchOutcome::Applied;
        }

        if sums.holds_samples(now_ms) {
            sums.aggregator.hold_all(&mut change);
        }
        let has_samples = change.has_parts();
        let Ok(receipt) = self.change_sums(sums, change) else { return BatchOutcome::Refused };
        log.committer.wake(log.log.pending().bytes, has_samples);
        if has_samples { BatchOutcome::Appended(receipt) } else { BatchOutcome::Applied }
    }

    /// Appends the points that are due. While the WAL is full, they stay due.
    pub(crate) async fn export_sums(&self) {
        let now_ms = self.store.telemetry().clock().now_ms();
        let Some(mut due) = self.begin_export_of_sums(now_ms) else { return };
        loop {
            let appended = self.append_sums_for_one_sync(&mut due, now_ms);
            if appended.is_empty() {
                return;
            }
            self.sync_and_count_exports(appended).await;
        }
    }

    /// Notes the memory in use, and finds the due sums. Returns `None` while points must wait.
    fn begin_export_of_sums(&self, now_ms: u64) -> Option<Due> {
        let sums = &mut *self.sums.lock();
        self.note_memory(sums);
        if now_ms < sums.resumes_ms || self.awaits_checkpoint() {
            return None;
        }
        let Sums { aggregator, stages, .. } = sums;
        Some(aggregator.due(|stage| stages.contains_key(stage), now_ms))
    }

    fn append_sums_for_one_sync(&self, due: &mut Due, now_ms: u64) -> Vec<super::AppendedExport> {
        let mut appended = Vec::new();
        let mut bytes = 0;
        while bytes < super::SYNC_BYTES
            && let Some(export) = self.append_next_sums(due, now_ms)
        {
            // The extra byte also bounds the number of exports without points.
            bytes += export.bytes as usize + 1;
            appended.push(export);
        }
        appended
    }

    /// Returns `None` if nothing more is due, or the WAL cannot take it.
    fn append_next_sums(&self, due: &mut Due, now_ms: u64) -> Option<super::AppendedExport> {
        let log = self.store.log_for(Signal::Metrics).ok().filter(|log| log.log.stats().closed.is_none())?;
        self.store.check_capacity(log, Source::Process).ok()?;

        let sums = &mut *self.sums.lock();
        let mut export = sums.aggregator.export(due, &self.registry.lock(), sums.is_full, now_ms)?;
        let payload = Entry::of_sums(std::mem::take(&mut export.change)).payload();
        let frame = frame_of_sums(export);
        let result = if frame.items == 0 {
            self.append_entry(log, &payload, false).map(AppendResult::New)
        } else {
            self.store.append_finished(log, &frame, &payload)
        };
        Some(super::AppendedExport::of(&frame, result))
    }
}
