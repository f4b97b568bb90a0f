//! The loop that starts the scrapes of all targets when they are due.
//!
//! It never waits for one, and a target has at most one scrape in flight. [`Errand`] is the work itself: metrics or profiles. The
//! client limits concurrency.

use crate::client::Fault;
use crate::schedule::{stamp, too_late};
use crate::target_set::{Due, Last, Notebook, Roster, Watched, lock};
use arc_swap::ArcSwap;
use discovery::job::IsBehind;
use discovery::{Board, Owner};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use telemetry::Summary;
use telemetry::scrape::{Pools, Tally};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Longest time between two looks at the wall clock, which may be set at any moment.
const LOOK: Duration = Duration::from_secs(5);
/// How long visits under way may take once the gateway ends: nobody else asks for the moments at which they began.
const LAST_VISITS: Duration = Duration::from_secs(1);
/// Why a visit brought nothing home.
#[derive(Debug)]
pub enum Failure {
    /// The target gave no usable answer: what happened, for people.
    Target(String),
    /// The timeout passed while this gateway had no connection or memory for it. The target counts as down.
    Busy(String),
    /// This gateway did not get round to it, which says nothing about the target: a reason from a small fixed set, and a text.
    Ours(&'static str, String),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Failure {
        match fault.reason {
            Fault::BUSY => Failure::Busy(fault.text),
            _ => Failure::Target(fault.text),
        }
    }
}

/// The wall clock was set, not just corrected, if it went back by more than this. Unit: milliseconds.
const SET_BACK_MS: i64 = 1000;

/// Unix milliseconds; a test has its own clock.
pub type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// What is done at a target.
pub trait Errand: Send + Sync + 'static {
    /// Remembered of each target from one visit to the next.
    type Memory: Default + Send + 'static;

    /// Asks once, within the job's timeout.
    fn ask(&self, visit: &Visit, memory: &mut Self::Memory) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The target is gone for good; `visit.at_ms` is when it would have been asked next.
    fn end(&self, visit: &Visit, memory: Self::Memory) -> impl Future<Output = ()> + Send;
}

/// One visit to one target.
pub struct Visit {
    pub watched: Arc<Watched>,
    /// The time that what is found carries. Unit: Unix milliseconds.
    pub at_ms: i64,
    /// Since the last visit began; none: this is the first.
    pub since: Option<Duration>,
    /// How long the target took, where the visit goes on after its answer.
    pub took: OnceLock<Duration>,
}

/// Who is asked now, for the page, and what the loop has counted. Cheap to clone.
#[derive(Clone, Default)]
pub struct Roll(Arc<Inner>);

#[derive(Default)]
struct Inner {
    watched: ArcSwap<Vec<Arc<Watched>>>,
    tally: Mutex<Tally>,
    sync_lengths: Mutex<Summary>,
    missed: Mutex<BTreeMap<&'static str, u64>>,
    plan: Mutex<Option<Plan>>,
}

/// When the loop means to look at its calendar next, and the interval of whoever is due then.
#[derive(Clone, Copy)]
struct Plan {
    at: Instant,
    interval: Duration,
}

impl Roll {
    /// A roll that nobody keeps, for tests of what shows it.
    pub fn played(watched: Vec<Arc<Watched>>) -> Roll {
        let roll = Roll::default();
        roll.0.watched.store(Arc::new(watched));
        roll
    }

    /// By job and address.
    pub fn watched(&self) -> Arc<Vec<Arc<Watched>>> {
        self.0.watched.load_full()
    }

    /// What has happened to the lists of targets.
    pub fn tally(&self) -> Tally {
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
        let roll = self.clone();
        Box::new(move |now| roll.is_behind(now))
    }

    /// True if the loop is two intervals behind its own plan, and no less than [`LOOK`]: it stands still, or this machine does.
    pub fn is_behind(&self, now: Instant) -> bool {
        let late = |plan: Plan| now.saturating_duration_since(plan.at) >= LOOK.max(2 * plan.interval);
        lock(&self.0.plan).is_some_and(late)
    }

    /// Strokes that brought nothing home through no fault of the target, by reason: `running` (the last visit was not over), `late`
    /// (this machine was busy or slept), `busy`, and those of [`Failure::Ours`].
    pub fn missed(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.0.missed).clone()
    }

    fn miss(&self, reason: &'static str) {
        *lock(&self.0.missed).entry(reason).or_default() += 1;
    }
}

/// The dispatcher.
pub struct Rounds<E> {
    pub board: Board,
    pub owner: Arc<dyn Owner>,
    pub errand: Arc<E>,
    pub clock: Clock,
    pub roll: Roll,
}

impl<E: Errand> Rounds<E> {
    /// Until `stop` says true and the visits under way are over, or take too long. Nothing is ended, the next process goes on.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut board = self.board.changes();
        let mut owners = self.owner.changes();
        let mut roster = Roster::new();
        let mut visits = JoinSet::new();
        let mut last_ms = (self.clock)();
        self.read(&mut roster, true, last_ms);
        loop {
            let now_ms = (self.clock)();
            if now_ms < last_ms - SET_BACK_MS {
                tracing::warn!("the clock went back by {} ms: targets are asked at its new times", last_ms - now_ms);
                roster.reset(now_ms);
            }
            last_ms = now_ms;
            while let Some(due) = roster.due(now_ms) {
                self.send(&mut visits, due);
            }
            while visits.try_join_next().is_some() {}
            let (next_ms, interval) = roster.next().unwrap_or((i64::MAX, LOOK));
            let wait = Duration::from_millis(u64::try_from(next_ms.saturating_sub(now_ms)).unwrap_or(0)).min(LOOK);
            *lock(&self.roll.0.plan) = Some(Plan { at: Instant::now() + wait, interval });
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => break,
                Ok(()) = board.changed() => {
                    board.mark_unchanged();
                    self.read(&mut roster, false, now_ms);
                }
                Ok(()) = owners.changed() => self.read(&mut roster, true, now_ms),
                () = sleep(wait) => {}
            }
        }
        let _ = timeout(LAST_VISITS, async { while visits.join_next().await.is_some() {} }).await;
    }

    fn read(&self, roster: &mut Roster<E::Memory>, owners_changed: bool, now_ms: i64) {
        let begun = Instant::now();
        roster.read(&self.board.jobs(), &*self.owner, owners_changed, now_ms);
        self.roll.0.watched.store(Arc::new(roster.watched()));
        *lock(&self.roll.0.tally) = roster.tally;
        lock(&self.roll.0.sync_lengths).note(begun.elapsed());
    }

    fn send(&self, visits: &mut JoinSet<()>, due: Due<E::Memory>) {
        let (errand, clock, roll) = (self.errand.clone(), self.clock.clone(), self.roll.clone());
        match due {
            Due::Ask { watched, notebook, stroke_ms } => {
                visits.spawn(async move {
                    let Some(mut out) = Out::take(notebook) else { return };
                    let (begun_ms, last) = (clock(), watched.last());
                    if too_late(stroke_ms, begun_ms, watched.target.interval, last.skipped.is_some()) {
                        watched.set_skipped("this gateway had no processor time for it when it was due");
                        return roll.miss("late");
                    }
                    let since = last
                        .begun_ms
                        .and_then(|before| u64::try_from(begun_ms - before).ok())
                        .map(Duration::from_millis);
                    let visit = Visit {
                        at_ms: stamp(stroke_ms, begun_ms, watched.target.interval),
                        watched,
                        since,
                        took: OnceLock::new(),
                    };
                    let begun = Instant::now();
                    let error = match errand.ask(&visit, &mut out.memory).await {
                        Ok(()) => None,
                        Err(Failure::Target(text)) => Some(text.into()),
                        Err(Failure::Busy(text)) => {
                            roll.miss(Fault::BUSY);
                            Some(text.into())
                        }
                        Err(Failure::Ours(reason, text)) => {
                            visit.watched.set_skipped(&text);
                            return roll.miss(reason);
                        }
                    };
                    let took = visit.took.get().copied().unwrap_or_else(|| begun.elapsed());
                    visit.watched.set_last(Last { begun_ms: Some(begun_ms), took, error, skipped: None });
                });
            }
            Due::Busy => roll.miss("running"),
            Due::End { watched, memory, at_ms } => {
                visits.spawn(async move {
                    errand.end(&Visit { watched, at_ms, since: None, took: OnceLock::new() }, memory).await
                });
            }
        }
    }
}

/// A notebook that is out, and comes back whatever happens.
struct Out<M: Default> {
    memory: M,
    home: Notebook<M>,
}

impl<M: Default> Out<M> {
    fn take(home: Notebook<M>) -> Option<Out<M>> {
        let memory = lock(&home).take()?;
        Some(Out { memory, home })
    }
}

impl<M: Default> Drop for Out<M> {
    fn drop(&mut self) {
        let memory = std::mem::take(&mut self.memory);
        // What a panic left half written is not to be trusted: the next visit begins anew.
        *lock(&self.home) = Some(if std::thread::panicking() { M::default() } else { memory });
    }
}

#[cfg(test)]
#[path = "scrape_loop_tests.rs"]
mod tests;
