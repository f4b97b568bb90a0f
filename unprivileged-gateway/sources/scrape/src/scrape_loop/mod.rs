//! The loop that starts the scrapes of all targets when they are due.
//!
//! The loop never waits for a scrape. A target has at most one scrape in flight, and one that becomes due meanwhile
//! begins as soon as the previous one has ended. A [`TargetTask`] scrapes metrics or profiles. The client limits
//! concurrency.

use crate::client::FetchError;
use crate::schedule::{sample_timestamp, too_late};
use crate::target_set::{ActiveTarget, DueAction, LastScrape, SavedState, TargetSet};
use arc_swap::ArcSwap;
use discovery::job::IsBehind;
use discovery::{JobRegistry, TargetOwnership};
use metrics::scrape::FailureReason;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use telemetry::Summary;
use telemetry::scrape::{DiscoveryCounts, Pools};
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The maximum time between two readings of the wall clock, which may be set at any moment.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long running scrapes may take at shutdown. They are awaited because no other member covers their ticks.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The wall clock was set, not just corrected, if it moved by more than this against the monotonic clock.
const CLOCK_STEP_MS: i64 = 1000;
/// A loop that is this far behind has stalled, however long the interval of the next target is.
const LAG_MAX: Duration = Duration::from_secs(300);

/// The reason why a scrape gave no result.
#[derive(Debug)]
pub enum ScrapeFailure {
    /// The target gave no usable response. The text is for users.
    Target(String),
    /// The timeout passed while this gateway had no connection or memory for it. The target counts as down.
    Busy(String),
    /// This gateway failed, so the state of the target is unknown. It holds a reason from a fixed set, and a message.
    Ours(&'static str, String),
}

impl From<FetchError> for ScrapeFailure {
    fn from(error: FetchError) -> ScrapeFailure {
        match error.reason {
            FailureReason::Busy => ScrapeFailure::Busy(error.text),
            _ => ScrapeFailure::Target(error.text),
        }
    }
}

/// Returns the time in Unix milliseconds. Tests supply their own clock.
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

    /// Handles the permanent removal of a target. `scrape.at_ms` is the time of its next tick.
    fn target_removed(&self, scrape: &ScheduledScrape, memory: Self::Memory) -> impl Future<Output = ()> + Send;
}

/// One scrape of one target.
pub struct ScheduledScrape {
    pub watched: Arc<ActiveTarget>,
    /// The timestamp of the results, in Unix milliseconds.
    pub at_ms: i64,
    /// The target's timeout, or less where that is needed to keep the schedule.
    pub timeout: Duration,
    /// The time since the previous scrape began, or `None` for the first scrape.
    pub since: Option<Duration>,
    /// How long the target took to respond, if the scrape has more work after that.
    pub took: OnceLock<Duration>,
    /// The warning about the skipped samples of a successful scrape.
    pub warning: OnceLock<String>,
    /// The samples of a valid response, and those that the job keeps.
    pub samples: OnceLock<(u32, u32)>,
}

impl ScheduledScrape {
    fn new(watched: Arc<ActiveTarget>, at_ms: i64) -> ScheduledScrape {
        let timeout = watched.target.timeout;
        let (took, warning, samples) = Default::default();
        ScheduledScrape { watched, at_ms, timeout, since: None, took, warning, samples }
    }
}

/// The active targets, for the web UI, and the loop's counters. It is cheap to clone.
#[derive(Clone, Default)]
pub struct LoopStatus(Arc<Inner>);

#[derive(Default)]
struct Inner {
    watched: ArcSwap<Vec<Arc<ActiveTarget>>>,
    tally: Mutex<DiscoveryCounts>,
    sync_lengths: Mutex<Summary>,
    missed: Mutex<BTreeMap<&'static str, u64>>,
    schedule: Mutex<Option<LoopSchedule>>,
}

/// The loop's next wake-up, and the interval of the target that is due then.
#[derive(Clone, Copy)]
struct LoopSchedule {
    at: Instant,
    interval: Duration,
}

impl LoopStatus {
    /// Creates a status without a loop, for tests.
    pub fn fake(watched: Vec<Arc<ActiveTarget>>) -> LoopStatus {
        let loop_status = LoopStatus::default();
        loop_status.0.watched.store(Arc::new(watched));
        loop_status
    }

    /// Returns the active targets, sorted by job and address.
    pub fn watched(&self) -> Arc<Vec<Arc<ActiveTarget>>> {
        self.0.watched.load_full()
    }

    /// Returns the counts of changes to the target lists.
    pub fn tally(&self) -> DiscoveryCounts {
        *self.0.tally.lock()
    }

    /// Returns the values for `/metrics`.
    pub fn pools(&self) -> Pools {
        let mut by_job = BTreeMap::new();
        for watched in self.watched().iter() {
            let (targets, _) = by_job.entry(watched.job.clone()).or_insert((0, watched.settings.limits.targets));
            *targets += 1;
        }

        let sync_lengths = self.0.sync_lengths.lock().clone();
        Pools { tally: self.tally(), missed: self.missed(), sync_lengths, by_job }
    }

    /// Returns the check that the cluster's watchdog uses.
    pub fn lag_check(&self) -> IsBehind {
        let loop_status = self.clone();
        Box::new(move |now| loop_status.is_lagging(now))
    }

    /// Returns true if the loop is two intervals behind its schedule, which means that it or the machine has stalled.
    /// The threshold is clamped between [`CLOCK_CHECK_INTERVAL`] and [`LAG_MAX`].
    pub fn is_lagging(&self, now: Instant) -> bool {
        let Some(schedule) = *self.0.schedule.lock() else { return false };
        let threshold = schedule.interval.saturating_mul(2).clamp(CLOCK_CHECK_INTERVAL, LAG_MAX);
        now.saturating_duration_since(schedule.at) >= threshold
    }

    /// Returns the number of ticks that yielded no samples through no fault of the target. The reasons are `running`
    /// (the previous scrape had not finished), `late` (this machine was busy or suspended), `busy`, and those of
    /// [`ScrapeFailure::Ours`].
    pub fn missed(&self) -> BTreeMap<&'static str, u64> {
        self.0.missed.lock().clone()
    }

    fn count_missed(&self, reason: &'static str, ticks: u64) {
        *self.0.missed.lock().entry(reason).or_default() += ticks;
    }
}

/// The wall clock and the monotonic clock at one moment.
#[derive(Clone, Copy)]
struct ClockReading {
    unix_ms: i64,
    monotonic: Instant,
}

impl ClockReading {
    /// Returns how far the wall clock has moved against the monotonic clock since an earlier reading.
    fn step_ms_since(self, earlier: ClockReading) -> i64 {
        let elapsed_ms = i64::try_from((self.monotonic - earlier.monotonic).as_millis()).unwrap_or(0);
        self.unix_ms - earlier.unix_ms - elapsed_ms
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
    /// Runs until `stop` is cancelled and running scrapes finish or time out. No series is marked stale, because the
    /// next process continues them.
    pub async fn run(self, stop: CancellationToken) {
        let mut registry = self.registry.changes();
        let mut owners = self.owner.changes();
        let mut target_set = TargetSet::new();
        let mut scrapes = JoinSet::new();
        let mut last_reading = self.read_clocks();
        let mut must_read_targets = true;
        let mut owners_changed = true;

        loop {
            let reading = self.read_clocks();
            let now_ms = reading.unix_ms;
            let step_ms = reading.step_ms_since(last_reading);
            last_reading = reading;
            if step_ms.abs() > CLOCK_STEP_MS {
                let direction = if step_ms < 0 { "back" } else { "forward" };
                tracing::warn!(
                    "the system clock jumped {direction} by {} ms; scraping continues with the new time",
                    step_ms.abs()
                );
                target_set.shift(step_ms);
            }

            if must_read_targets {
                self.read_targets(&mut target_set, owners_changed, now_ms);
                must_read_targets = false;
                owners_changed = false;
                // Reading many targets takes time, so the clocks are read again.
                continue;
            }

            while let Some(due) = target_set.due(now_ms) {
                self.spawn_action(&mut scrapes, due);
            }
            while scrapes.try_join_next().is_some() {}

            let (next_ms, interval) = target_set.next().unwrap_or((i64::MAX, CLOCK_CHECK_INTERVAL));
            let wait = Duration::from_millis(u64::try_from(next_ms.saturating_sub(now_ms)).unwrap_or(0))
                .min(CLOCK_CHECK_INTERVAL);
            *self.loop_status.0.schedule.lock() = Some(LoopSchedule { at: Instant::now() + wait, interval });
            tokio::select! {
                () = stop.cancelled() => break,
                Ok(()) = registry.changed() => {
                    registry.mark_unchanged();
                    must_read_targets = true;
                }
                Ok(()) = owners.changed() => {
                    must_read_targets = true;
                    owners_changed = true;
                }
                () = sleep(wait) => {}
            }
        }

        let _ = timeout(SHUTDOWN_TIMEOUT, async { while scrapes.join_next().await.is_some() {} }).await;
    }

    /// Reads both clocks at one moment. It retries if the thread was suspended between the two readings, because that
    /// would look like a step of the wall clock.
    fn read_clocks(&self) -> ClockReading {
        loop {
            let before = Instant::now();
            let now_ms = (self.clock)();
            if before.elapsed() < Duration::from_millis(100) {
                return ClockReading { unix_ms: now_ms, monotonic: before };
            }
        }
    }

    /// Updates the targets from the jobs and their owners, and publishes them in the status.
    fn read_targets(&self, target_set: &mut TargetSet<E::Memory>, owners_changed: bool, now_ms: i64) {
        let begun = Instant::now();
        target_set.read(&self.registry.jobs(), &*self.owner, owners_changed, now_ms);

        self.loop_status.0.watched.store(Arc::new(target_set.watched()));
        *self.loop_status.0.tally.lock() = target_set.tally;
        self.loop_status.0.sync_lengths.lock().note(begun.elapsed());
    }

    /// Starts the task that scrapes a target or handles its removal.
    fn spawn_action(&self, scrapes: &mut JoinSet<()>, due: DueAction<E::Memory>) {
        let task = self.task.clone();
        let clock = self.clock.clone();
        let loop_status = self.loop_status.clone();

        match due {
            DueAction::Request { watched, state, tick_ms, skipped } => {
                if skipped > 0 {
                    loop_status.count_missed("late", skipped);
                }
                scrapes.spawn(async move {
                    let Some((scrape, mut state, begun_ms)) =
                        begin_scrape(watched, state, tick_ms, &clock, &loop_status).await
                    else {
                        return;
                    };

                    let begun = Instant::now();
                    let result = task.fetch(&scrape, &mut state.0).await;
                    record_result(&scrape, result, begun_ms, begun.elapsed(), &loop_status);
                });
            }
            DueAction::End { watched, state, at_ms } => {
                scrapes.spawn(async move {
                    let memory = std::mem::take(&mut *state.lock().await);
                    task.target_removed(&ScheduledScrape::new(watched, at_ms), memory).await;
                });
            }
        }
    }
}

/// Waits for the target's previous scrape to end. Returns the next scrape, the target's state and the start time in
/// Unix milliseconds, or `None` if the tick is counted as missed.
async fn begin_scrape<M: Default>(
    watched: Arc<ActiveTarget>,
    state: SavedState<M>,
    tick_ms: i64,
    clock: &Clock,
    loop_status: &LoopStatus,
) -> Option<(ScheduledScrape, BorrowedState<M>, i64)> {
    let interval = watched.target.interval;
    if too_late(tick_ms, clock(), interval, watched.last().skipped.is_some()) {
        watched.set_skipped("the gateway had no CPU time for the scrape when it was due", false);
        loop_status.count_missed("late", 1);
        return None;
    }

    let (state, has_waited) = match state.clone().try_lock_owned() {
        Ok(state) => (Some(state), false),
        // The wait ends before the next tick, so at most one scrape waits.
        Err(_) => (timeout(interval - interval / 10, state.lock_owned()).await.ok(), true),
    };
    let Some(state) = state else {
        loop_status.count_missed("running", 1);
        return None;
    };

    let begun_ms = clock();
    let last = watched.last();
    let mut scrape = ScheduledScrape::new(watched, sample_timestamp(tick_ms, begun_ms, interval));
    scrape.since = last.begun_ms.and_then(|before| u64::try_from(begun_ms - before).ok()).map(Duration::from_millis);

    // If a target keeps timing out and its timeout equals its interval, each scrape begins a little later. Before that
    // costs a tick, one scrape is cut short at the next tick.
    let delay = Duration::from_millis(u64::try_from(begun_ms - tick_ms).unwrap_or(0));
    if has_waited && last.error.is_some() && (interval / 2..interval).contains(&delay) {
        scrape.timeout = scrape.timeout.min(interval - delay);
    }
    Some((scrape, BorrowedState(state), begun_ms))
}

/// Records the result of a scrape in its target's status.
fn record_result(
    scrape: &ScheduledScrape,
    result: Result<(), ScrapeFailure>,
    begun_ms: i64,
    took: Duration,
    loop_status: &LoopStatus,
) {
    let error: Option<Arc<str>> = match result {
        Ok(()) => None,
        Err(ScrapeFailure::Target(text)) => Some(text.into()),
        Err(ScrapeFailure::Busy(text)) => {
            loop_status.count_missed(FailureReason::Busy.name(), 1);
            Some(text.into())
        }
        Err(ScrapeFailure::Ours(reason, text)) => {
            scrape.watched.set_skipped(&text, true);
            loop_status.count_missed(reason, 1);
            return;
        }
    };

    let LastScrape { down_since_ms, samples, .. } = scrape.watched.last();
    let down_since_ms = error.is_some().then(|| down_since_ms.unwrap_or(begun_ms));
    scrape.watched.set_last(LastScrape {
        begun_ms: Some(begun_ms),
        took: scrape.took.get().copied().unwrap_or(took),
        down_since_ms,
        error,
        warning: scrape.warning.get().map(|text| text.as_str().into()),
        samples: scrape.samples.get().map_or(samples, |&(scraped, kept)| samples.next(scraped, kept, begun_ms)),
        ..LastScrape::default()
    });
}

/// A target's state during a scrape.
struct BorrowedState<M: Default>(OwnedMutexGuard<M>);

impl<M: Default> Drop for BorrowedState<M> {
    fn drop(&mut self) {
        // A panic may have left the state inconsistent, so the next scrape starts with a fresh one.
        if std::thread::panicking() {
            *self.0 = M::default();
        }
    }
}

#[cfg(test)]
mod tests;
