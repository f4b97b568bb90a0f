//! Starts, replaces, restarts and stops the components.
//!
//! Invariants:
//! - [`Supervisor::plan`] changes nothing, and [`Supervisor::apply`] cannot fail.
//! - A component that panics, ends or stalls is reported within [`CHECK_EVERY`], and is restarted with backoff.
//! - No component can delay a reload or a shutdown by more than its timeout. A thread that does not stop is left
//!   behind, so it must not be able to harm its successor.

use crate::list::{Components, Entry, MakeTasks};
use crate::task::Executor;
use crate::worker::{Ready, Tasks, Worker, have_ended};
use crate::{Endpoint, PrepareError, Role};
use futures_util::StreamExt;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use telemetry::Telemetry;
use tokio::time::{Instant, timeout_at};

/// How often [`Supervisor::check`] must be called.
pub const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a component may take to stop.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(4);

/// A component cannot start with its settings.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct StartError {
    pub role: Role,
    pub error: PrepareError,
}

/// The components of a configuration, in order. Those that must be started are ready for it.
pub struct Plan(Vec<(Entry, Option<Ready>)>);

impl Plan {
    /// Returns the addresses of the listeners that will be started.
    pub fn listeners(&self) -> Vec<Endpoint> {
        self.0.iter().flat_map(|(_, ready)| ready).flat_map(|ready| ready.listeners.clone()).collect()
    }

    fn keeps(&self, worker: &Worker) -> bool {
        let wanted = self.0.iter().find(|(entry, _)| entry.name == worker.entry.name);
        match wanted {
            Some((_, replacement)) => replacement.is_none(),
            None => matches!(worker.entry.role, Role::Permanent | Role::Background),
        }
    }
}

pub struct Supervisor {
    executor: Box<dyn Executor>,
    telemetry: Telemetry,
    workers: Vec<Worker>,
    /// The tasks of stopped listeners and background components that are still finishing.
    finishing: Tasks,
}

impl Supervisor {
    pub fn new(executor: impl Executor + 'static, telemetry: Telemetry) -> Supervisor {
        Supervisor { executor: Box::new(executor), telemetry, workers: Vec::new(), finishing: Tasks::new() }
    }

    /// Prepares every component that is new, has changed or has failed.
    pub fn plan(&self, wanted: Components) -> Result<Plan, StartError> {
        let mut plan = Vec::new();
        for entry in wanted.0 {
            let current = self.workers.iter().find(|worker| worker.entry.name == entry.name);
            let is_kept = current.is_some_and(|worker| entry.role == Role::Permanent || worker.runs_as(&entry));
            let ready = (!is_kept).then(|| Ready::new(&entry, &*self.executor)).transpose();
            let ready = ready.map_err(|error| StartError { role: entry.role, error })?;
            plan.push((entry, ready));
        }
        Ok(Plan(plan))
    }

    /// Stops the components that the plan replaces or removes, calls `switch`, and starts the new ones. Listeners
    /// accept requests throughout. Returns the names of the components that have changed.
    pub async fn apply(&mut self, plan: Plan, switch: impl FnOnce()) -> Vec<String> {
        let until = Instant::now() + STOP_TIMEOUT;
        let outdated = self.workers.iter().filter(|worker| !plan.keeps(worker));
        let outdated: Vec<String> = outdated.map(|worker| worker.entry.name.clone()).collect();
        let is_outdated = |worker: &Worker| outdated.contains(&worker.entry.name);
        let stops_first = |worker: &Worker| worker.entry.role != Role::Listener && is_outdated(worker);
        let mut stopped = self.stop_where(stops_first, until).await;
        switch();
        stopped.extend(self.stop_where(is_outdated, until).await);
        stopped.retain(|old| plan.0.iter().all(|(entry, _)| entry.name != old.name));
        for removed in &stopped {
            removed.component.remove();
        }
        let mut changed = Vec::new();
        let mut kept = std::mem::take(&mut self.workers);
        for (entry, ready) in plan.0 {
            if let Some(ready) = ready {
                changed.push(entry.name.clone());
                self.workers.push(Worker::start(entry, ready));
            } else {
                self.workers.extend(kept.extract_if(.., |worker| worker.entry.name == entry.name));
            }
        }
        self.workers.append(&mut kept);
        self.publish();
        changed.extend(stopped.into_iter().map(|removed| removed.name));
        changed
    }

    /// Starts a component that no reload changes. `tasks` is called again after each failure.
    pub fn start_background(&mut self, name: &str, tasks: MakeTasks) -> Result<(), PrepareError> {
        let entry = Entry::background(name, tasks);
        let ready = Ready::new(&entry, &*self.executor)?;

        self.workers.push(Worker::start(entry, ready));
        self.publish();
        Ok(())
    }

    /// Notices the components that have failed, and restarts those whose pause is over.
    pub fn check(&mut self) {
        for worker in &mut self.workers {
            worker.check(&*self.executor, STOP_TIMEOUT);
        }
        have_ended(&mut self.finishing);
        self.publish();
    }

    /// Returns the files whose change restarts a component.
    pub fn secrets(&self) -> BTreeSet<PathBuf> {
        self.workers.iter().flat_map(|worker| worker.entry.secrets.iter().cloned()).collect()
    }

    /// Stops all components but the destinations. Listeners continue with the requests that they have.
    pub async fn stop_sources(&mut self, until: Instant) {
        self.stop_where(|worker| worker.entry.role != Role::Destination, until).await;
    }

    pub async fn stop_destinations(&mut self, until: Instant) {
        self.stop_where(|worker| worker.entry.role == Role::Destination, until).await;
    }

    /// Waits for the stopped listeners and background components. Returns whether all have finished.
    pub async fn finish_requests(&mut self, until: Instant) -> bool {
        timeout_at(until, async { while self.finishing.next().await.is_some() {} }).await.is_ok()
    }

    /// Stops the selected components together, and returns them. It does not wait for listeners.
    async fn stop_where(&mut self, is_selected: impl Fn(&Worker) -> bool, until: Instant) -> Vec<Entry> {
        let stopping: Vec<_> = self.workers.extract_if(.., |worker| is_selected(worker)).map(Worker::stop).collect();
        let mut stopped = Vec::new();
        for (entry, mut tasks) in stopping {
            if matches!(entry.role, Role::Listener | Role::Background) {
                self.finishing.extend(tasks);
            } else if timeout_at(until, wait_for(&entry.name, &mut tasks)).await.is_err() {
                // No task holds acknowledged records, so it is safe to abandon them.
                tracing::warn!(component = entry.name, "a component did not stop in time; continuing without it");
            }
            stopped.push(entry);
        }
        stopped
    }

    fn publish(&self) {
        self.telemetry.components().set_supervised(self.workers.iter().map(Worker::status).collect());
    }
}

async fn wait_for(component: &str, tasks: &mut Tasks) {
    while let Some(result) = tasks.next().await {
        if let Err(problem) = result {
            tracing::error!(component, problem, "a component has panicked while it stopped");
        }
    }
}

#[cfg(test)]
mod tests;
