//! One component under supervision: its running instance, or the failure after which it waits for a restart.

use crate::list::Entry;
use crate::task::{Executor, Reserved, Running, describe_end};
use crate::{Endpoint, PrepareError, Prepared, StallCheck};
use api::{ComponentStatus, ListenerStatus};
use config::FileVersion;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use retry::Backoff;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A restarted component counts as healthy after this time, so that one that keeps failing stays unhealthy.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// The pauses before restarts begin again at their minimum once a component has run this long.
const STABLE_AFTER: Duration = Duration::from_secs(300);
/// A component is not restarted while this many of its earlier instances are blocked, because each keeps its threads.
const BLOCKED_MAX: usize = 8;

/// The tasks of an instance that have not ended.
pub(crate) type Tasks = FuturesUnordered<Running>;

/// An instance whose start cannot fail any more.
pub(crate) struct Ready {
    stop: DropGuard,
    tasks: Vec<Reserved>,
    pub(crate) listeners: Vec<Endpoint>,
    stall_check: Option<StallCheck>,
    secrets: Vec<Option<FileVersion>>,
}

impl Ready {
    pub(crate) fn new(entry: &Entry, executor: &dyn Executor) -> Result<Ready, PrepareError> {
        // A file that changes while it is read is then read again by the next reload.
        let secrets = versions(entry);
        let stop = CancellationToken::new();
        let prepared = catch_unwind(AssertUnwindSafe(|| entry.component.prepare(&stop)));
        let Prepared { tasks, listeners, stall_check } =
            prepared.map_err(|_| format!("{} has panicked while it was set up", entry.name))??;
        let tasks: Result<Vec<Reserved>, _> = tasks.into_iter().map(|task| executor.reserve(task)).collect();
        let tasks = tasks.map_err(|error| format!("cannot create a thread for {}: {error}", entry.name))?;
        Ok(Ready { stop: stop.drop_guard(), tasks, listeners, stall_check, secrets })
    }

    fn start(self) -> Instance {
        let Ready { stop, tasks, listeners, stall_check, secrets } = self;
        let tasks = tasks.into_iter().map(|start| start()).collect();
        Instance { stop, tasks, listeners, stall_check, secrets, started_at: Instant::now() }
    }
}

fn versions(entry: &Entry) -> Vec<Option<FileVersion>> {
    entry.secrets.iter().map(|path| FileVersion::of(path)).collect()
}

struct Instance {
    stop: DropGuard,
    tasks: Tasks,
    listeners: Vec<Endpoint>,
    stall_check: Option<StallCheck>,
    secrets: Vec<Option<FileVersion>>,
    started_at: Instant,
}

impl Instance {
    fn problem(&mut self) -> Option<String> {
        match self.tasks.next().now_or_never().flatten() {
            Some(result) => Some(describe_end(result)),
            None => self.stall_check.as_mut()?(),
        }
    }
}

enum Phase {
    Running(Instance),
    /// The tasks of the failed instance have been asked to stop. The restart waits for them up to `patience_ends`.
    Failed {
        tasks: Tasks,
        restart_at: Instant,
        patience_ends: Instant,
    },
}

pub(crate) struct Worker {
    pub(crate) entry: Entry,
    phase: Phase,
    /// The last failure, until the component counts as healthy again.
    problem: Option<String>,
    restarts: u64,
    backoff: Backoff,
    /// The tasks of earlier instances that did not stop.
    blocked: Vec<Tasks>,
}

impl Worker {
    pub(crate) fn start(entry: Entry, ready: Ready) -> Worker {
        let phase = Phase::Running(ready.start());
        Worker { entry, phase, problem: None, restarts: 0, backoff: Backoff::default(), blocked: Vec::new() }
    }

    /// Whether the component runs with the settings and the secrets of `wanted`.
    pub(crate) fn runs_as(&self, wanted: &Entry) -> bool {
        let Phase::Running(instance) = &self.phase else { return false };
        self.entry.component.has_settings_of(&*wanted.component) && instance.secrets == versions(wanted)
    }

    /// Asks the tasks to stop, and returns them.
    pub(crate) fn stop(self) -> (Entry, Tasks) {
        match self.phase {
            Phase::Running(Instance { stop, tasks, .. }) => {
                drop(stop);
                (self.entry, tasks)
            }
            Phase::Failed { tasks, .. } => (self.entry, tasks),
        }
    }

    /// Notices a failure, or restarts the component if that is due.
    pub(crate) fn check(&mut self, executor: &dyn Executor, stop_timeout: Duration) {
        let now = Instant::now();
        self.blocked.retain_mut(|tasks| !have_ended(tasks));
        match &mut self.phase {
            Phase::Running(instance) => {
                let age = now.duration_since(instance.started_at);
                if age >= STABLE_AFTER {
                    self.backoff.reset();
                }
                if let Some(problem) = instance.problem() {
                    let tasks = std::mem::take(&mut instance.tasks);
                    self.fail(problem, tasks, stop_timeout);
                } else if age >= HEALTHY_AFTER && self.problem.take().is_some() {
                    tracing::warn!(component = self.entry.name, "a component works again");
                }
            }
            Phase::Failed { tasks, restart_at, patience_ends } => {
                let has_ended = have_ended(tasks);
                if now < *restart_at || !has_ended && (now < *patience_ends || self.blocked.len() >= BLOCKED_MAX) {
                    return;
                }
                self.blocked.extend((!has_ended).then(|| std::mem::take(tasks)));
                self.restarts += 1;
                match Ready::new(&self.entry, executor) {
                    Ok(ready) => self.phase = Phase::Running(ready.start()),
                    Err(error) => self.fail(format!("it cannot start: {error}"), Tasks::new(), stop_timeout),
                }
            }
        }
    }

    fn fail(&mut self, problem: String, tasks: Tasks, stop_timeout: Duration) {
        let now = Instant::now();
        let pause = self.backoff.pause();
        tracing::error!(
            component = self.entry.name,
            problem,
            pause_s = pause.as_secs(),
            "a component has failed, will restart it"
        );
        // Dropping the instance asks its other tasks to stop.
        self.phase = Phase::Failed { tasks, restart_at: now + pause, patience_ends: now + stop_timeout };
        self.problem = Some(problem);
    }

    pub(crate) fn status(&self) -> ComponentStatus {
        let listeners = if let Phase::Running(instance) = &self.phase { &instance.listeners[..] } else { &[] };
        let listener = |it: &Endpoint| ListenerStatus { source: it.source.name().to_owned(), url: it.url.clone() };
        ComponentStatus {
            name: self.entry.name.clone(),
            problem: self.problem.clone(),
            restarts: self.restarts,
            sources: self.entry.sources.iter().map(|source| source.name().to_owned()).collect(),
            listeners: listeners.iter().map(listener).collect(),
        }
    }
}

/// Removes the tasks that have ended, and returns whether none is left.
pub(crate) fn have_ended(tasks: &mut Tasks) -> bool {
    while let Some(Some(_)) = tasks.next().now_or_never() {}
    tasks.is_empty()
}
