//! The loop that starts the scrapes of all targets when they are due.
//!
//! It never waits for one, and a target has at most one scrape in flight. [`TargetTask`] is the work itself: metrics or profiles. The
//! client limits concurrency.

use crate::client::FetchError;
use crate::schedule::{sample_timestamp, too_late};
use crate::target_set::{ActiveTarget, DueAction, LastScrape, SavedState, TargetSet, lock};
use arc_swap::ArcSwap;
use discovery::job::IsBehind;
use discovery::{JobRegistry, TargetOwnership};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use telemetry::Summary;
use telemetry::scrape::{DiscoveryCounts, Pools};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Longest time between two readings of the wall clock, which may be set at any moment.
const LOOK: Duration = Duration::from_secs(5);
/// How long running scrapes may take at shutdown: no other member covers their ticks.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Why a scrape failed.
#[derive(Debug)]
pub enum ScrapeFailure {
    /// The target gave no usable response: what happened, for users.
    Target(String),
    /// The timeout passed while this gateway had no connection or memory for it. The target counts as down.
    Busy(String),
    /// This gateway failed, which proves nothing about the target: a reason from a small fixed set, and a text.
    Ours(&'static str, String),
}

impl From<FetchError> for ScrapeFailure {
    fn from(fault: FetchError) -> ScrapeFailure {
        match fault.reason {
            FetchError::BUSY => ScrapeFailure::Busy(fault.text),
            _ => ScrapeFailure::Target(fault.text),
        }
    }
}

/// The wall clock was set, not just corrected, if it went back by more than this. Unit: milliseconds.
const SET_BACK_MS: i64 = 1000;

/// Unix milliseconds; a test has its own clock.
pub type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// The work for one target.
pub trait TargetTask: Send + Sync + 'static {
    /// Each target's state from one scrape to the next.
    type Memory: Default + Send + 'static;

    /// Scrapes once, within the job's timeout.
    fn fetch(
        &self,
        scrape: &ScheduledScrape,
        memory: &mut Self::Memory,
    ) -> impl Future<Output = Result<(), ScrapeFailure>> + Send;

    /// The target is gone permanently; `scrape.at_ms` is when it would have been scraped next.
    fn target_removed(&self, scrape: &ScheduledScrape, memory: Self::Memory) -> impl Future<Output = ()> + Send;
}

/// One scrape of one target.
pub struct ScheduledScrape {
    pub watched: Arc<ActiveTarget>,
    /// The timestamp of the results. Unit: Unix milliseconds.
    pub at_ms: i64,
    /// Since the last scrape began; none: this is the first.
    pub since: Option<Duration>,
    /// How long the target took to respond, if the scrape has more work after that.
    pub took: OnceLock<Duration>,
}

/// The active targets, for the web UI, and the loop's counters. Cheap to clone.
#[derive(Clone, Default)]
pub struct LoopStatus(Arc<Inner>);

#[derive(Default)]
struct Inner {
    watched: ArcSwap<Vec<Arc<ActiveTarget>>>,
    tally: Mutex<DiscoveryCounts>,
    sync_lengths: Mutex<Summary>,
    missed: Mutex<BTreeMap<&'static str, u64>>,
    plan: Mutex<Option<LoopSchedule>>,
}

/// The loop's next wake-up, and the interval of the target that is due then.
#[derive(Clone, Copy)]
struct LoopSchedule {
    at: Instant,
    interval: Duration,
}

impl LoopStatus {
    /// A status without a loop, for tests.
    pub fn fake(watched: Vec<Arc<ActiveTarget>>) -> LoopStatus {
        let loop_status = LoopStatus::default();
        loop_status.0.watched.store(Arc::new(watched));
        loop_status
    }

    /// By job and address.
    pub fn watched(&self) -> Arc<Vec<Arc<ActiveTarget>>> {
        self.0.watched.load_full()
    }

    /// Counts of changes to the lists of targets.
    pub fn tally(&self) -> DiscoveryCounts {
        *lock(&self.0.tally)
    }

    /// For `/metrics`.
    pub fn pools(&self) -> Pools {
        let mut by_job = BTreeMap::new();
        for watched in self.watched().iter() {
            by_job.entry(watched.job.clone()).or_insert((0, watched.settings.limits.targets)).0 += 1;
        }
        let sync_lengths = lock(&self.0.sync_lengths).clone();
        Pools { tally: self.tally(), missed: self.missed(), sync_lengths, by_job }
    }

    /// For the cluster's watchdog.
    pub fn lag_check(&self) -> IsBehind {
        let loop_status = self.clone();
        Box::new(move |now| loop_status.is_lagging(now))
    }

    /// True if the loop is two intervals, and at least [`LOOK`], behind its schedule: the loop or the machine has stalled.
    pub fn is_lagging(&self, now: Instant) -> bool {
        let late = |plan: LoopSchedule| now.saturating_duration_since(plan.at) >= LOOK.max(2 * plan.interval);
        lock(&self.0.plan).is_some_and(late)
    }

    /// Ticks that yielded no samples through no fault of the target, by reason: `running` (the last scrape was not over), `late` (this machine was
    /// busy or slept), `busy`, and those of [`ScrapeFailure::Ours`].
    pub fn missed(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.0.missed).clone()
    }

    fn miss(&self, reason: &'static str) {
        *lock(&self.0.missed).entry(reason).or_default() += 1;
    }
}

/// Starts each scrape when it is due.
pub struct ScrapeLoop<E> {
    pub registry: JobRegistry,
    pub owner: Arc<dyn TargetOwnership>,
    pub task: Arc<E>,
    pub clock: Clock,
    pub loop_status: LoopStatus,
}

impl<E: TargetTask> ScrapeLoop<E> {
    /// Runs until `stop` is true and running scrapes finish or time out. No series is marked stale: the next process continues them.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut registry = self.registry.changes();
        let mut owners = self.owner.changes();
        let mut target_set = TargetSet::new();
        let mut scrapes = JoinSet::new();
        let mut last_ms = (self.clock)();
        self.read(&mut target_set, true, last_ms);
        loop {
            let now_ms = (self.clock)();
            if now_ms < last_ms - SET_BACK_MS {
                tracing::warn!("the clock went back by {} ms: targets are scraped at its new times", last_ms - now_ms);
                target_set.reset(now_ms);
            }
            last_ms = now_ms;
            while let Some(due) = target_set.due(now_ms) {
                self.send(&mut scrapes, due);
            }
            while scrapes.try_join_next().is_some() {}
            let (next_ms, interval) = target_set.next().unwrap_or((i64::MAX, LOOK));
            let wait = Duration::from_millis(u64::try_from(next_ms.saturating_sub(now_ms)).unwrap_or(0)).min(LOOK);
            *lock(&self.loop_status.0.plan) = Some(LoopSchedule { at: Instant::now() + wait, interval });
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => break,
                Ok(()) = registry.changed() => {
                    registry.mark_unchanged();
                    self.read(&mut target_set, false, now_ms);
                }
                Ok(()) = owners.changed() => self.read(&mut target_set, true, now_ms),
                () = sleep(wait) => {}
            }
        }
        let _ = timeout(SHUTDOWN_TIMEOUT, async { while scrapes.join_next().await.is_some() {} }).await;
    }

    fn read(&self, target_set: &mut TargetSet<E::Memory>, owners_changed: bool, now_ms: i64) {
        let begun = Instant::now();
        target_set.read(&self.registry.jobs(), &*self.owner, owners_changed, now_ms);
        self.loop_status.0.watched.store(Arc::new(target_set.watched()));
        *lock(&self.loop_status.0.tally) = target_set.tally;
        lock(&self.loop_status.0.sync_lengths).note(begun.elapsed());
    }

    fn send(&self, scrapes: &mut JoinSet<()>, due: DueAction<E::Memory>) {
        let (task, clock, loop_status) = (self.task.clone(), self.clock.clone(), self.loop_status.clone());
        match due {
            DueAction::Request { watched, state, tick_ms } => {
                scrapes.spawn(async move {
                    let Some(mut out) = BorrowedState::take(state) else { return };
                    let (begun_ms, last) = (clock(), watched.last());
                    if too_late(tick_ms, begun_ms, watched.target.interval, last.skipped.is_some()) {
                        watched.set_skipped("this gateway had no processor time for it when it was due");
                        return loop_status.miss("late");
                    }
                    let since = last
                        .begun_ms
                        .and_then(|before| u64::try_from(begun_ms - before).ok())
                        .map(Duration::from_millis);
                    let scrape = ScheduledScrape {
                        at_ms: sample_timestamp(tick_ms, begun_ms, watched.target.interval),
                        watched,
                        since,
                        took: OnceLock::new(),
                    };
                    let begun = Instant::now();
                    let error = match task.fetch(&scrape, &mut out.memory).await {
                        Ok(()) => None,
                        Err(ScrapeFailure::Target(text)) => Some(text.into()),
                        Err(ScrapeFailure::Busy(text)) => {
                            loop_status.miss(FetchError::BUSY);
                            Some(text.into())
                        }
                        Err(ScrapeFailure::Ours(reason, text)) => {
                            scrape.watched.set_skipped(&text);
                            return loop_status.miss(reason);
                        }
                    };
                    let took = scrape.took.get().copied().unwrap_or_else(|| begun.elapsed());
                    let down_since_ms = error.is_some().then(|| last.down_since_ms.unwrap_or(begun_ms));
                    scrape.watched.set_last(LastScrape {
                        begun_ms: Some(begun_ms),
                        took,
                        error,
                        down_since_ms,
                        skipped: None,
                    });
                });
            }
            DueAction::Busy => loop_status.miss("running"),
            DueAction::End { watched, memory, at_ms } => {
                scrapes.spawn(async move {
                    task.target_removed(&ScheduledScrape { watched, at_ms, since: None, took: OnceLock::new() }, memory)
                        .await
                });
            }
        }
    }
}

/// A target's state during a scrape; returned on drop, even after a panic.
struct BorrowedState<M: Default> {
    memory: M,
    home: SavedState<M>,
}

impl<M: Default> BorrowedState<M> {
    fn take(home: SavedState<M>) -> Option<BorrowedState<M>> {
        let memory = lock(&home).take()?;
        Some(BorrowedState { memory, home })
    }
}

impl<M: Default> Drop for BorrowedState<M> {
    fn drop(&mut self) {
        let memory = std::mem::take(&mut self.memory);
        // A panic may have left the state inconsistent: the next scrape starts with a fresh one.
        *lock(&self.home) = Some(if std::thread::panicking() { M::default() } else { memory });
    }
}

#[cfg(test)]
#[path = "scrape_loop_tests.rs"]
mod tests;
