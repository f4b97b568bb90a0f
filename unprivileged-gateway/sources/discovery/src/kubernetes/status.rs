//! The status of the Kubernetes API and of each watch, aggregated by kind. A change is logged once.

pub use crate::list_watch_error::ListWatchError;

use super::watch::WatchEvent;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::kubernetes::{ApiState, KubernetesSnapshot, RejectedMonitor};

/// How long `/-/ready` waits for the first list of pods.
const FIRST_LIST_MAX: Duration = Duration::from_secs(10);

/// The shared status. Clones are cheap and refer to the same state.
#[derive(Clone, Default)]
pub struct Status(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    snapshot: KubernetesSnapshot,
    connecting: Option<Instant>,
    /// The running watches, by the number of their [`WatchStatus`].
    watches: BTreeMap<u64, WatchState>,
    watches_started: u64,
}

struct WatchState {
    plural: &'static str,
    /// The name under which the client reports it as opened.
    id: String,
    objects: usize,
    trouble: Option<String>,
    is_forbidden: bool,
    /// Whether `trouble` is a fault. A kind that is not installed, or an excluded namespace, is none.
    is_failing: bool,
    /// Whether it needs a list, or is reading one.
    is_listing: bool,
    opened_at: Option<tokio::time::Instant>,
}

impl Inner {
    fn recovered(&mut self, number: u64) {
        if let ApiState::Unreachable(_) = &self.snapshot.reach {
            tracing::info!("the Kubernetes API at {} is reachable again", self.snapshot.server);
        }
        self.snapshot.reach = ApiState::Reachable;
        if let Some(watch) = self.watches.get_mut(&number)
            && let Some(trouble) = watch.trouble.take()
        {
            tracing::info!("watching {} again; the last error was: {trouble}", watch.plural);
        }
    }
}

impl Status {
    pub fn snapshot(&self) -> KubernetesSnapshot {
        let inner = self.0.lock();
        let mut snapshot = inner.snapshot.clone();
        for watch in inner.watches.values() {
            let kind = snapshot.kinds.entry(watch.plural).or_default();
            kind.objects += watch.objects;
            kind.trouble = kind.trouble.take().or_else(|| watch.trouble.clone());
            if watch.is_failing && kind.failure.is_none() {
                kind.failure.clone_from(&watch.trouble);
            }
        }
        snapshot
    }

    /// Makes readiness wait until it is known whether the API is used.
    pub fn expect(&self) {
        self.0.lock().connecting = Some(Instant::now());
    }

    /// Records that the API is not used, temporarily or permanently.
    pub(super) fn unused(&self) {
        self.0.lock().connecting = None;
    }

    /// Records why the API is not used although the configuration needs it, or that this has ended.
    pub(super) fn set_unusable(&self, why: Option<String>) {
        self.0.lock().snapshot.unusable = why;
    }

    pub fn connecting(&self, server: &str) {
        let mut inner = self.0.lock();
        inner.snapshot.server = server.to_owned();
        inner.snapshot.reach = ApiState::Connecting;
        inner.connecting = Some(Instant::now());
    }

    /// Returns the reason why `/-/ready` should wait, while pods are not listed and [`FIRST_LIST_MAX`] has not passed.
    pub fn awaited(&self) -> Option<String> {
        let inner = self.0.lock();
        let waited = inner.connecting?.elapsed();
        let listed = inner.snapshot.kinds.get("pods").is_some_and(|pods| pods.listed);
        (!listed && waited < FIRST_LIST_MAX)
            .then(|| format!("waiting up to {} s for the first list of pods", FIRST_LIST_MAX.as_secs()))
    }

    /// Registers a watch until the result is dropped. The counters of its kind are kept.
    pub(super) fn watches(&self, kind: &'static str, plural: &'static str, id: String) -> WatchStatus {
        let mut inner = self.0.lock();
        inner.snapshot.kinds.entry(plural).or_default().kind = kind;
        inner.watches_started += 1;
        let number = inner.watches_started;
        inner.watches.insert(
            number,
            WatchState {
                plural,
                id,
                objects: 0,
                trouble: None,
                is_forbidden: false,
                is_failing: false,
                is_listing: true,
                opened_at: None,
            },
        );
        WatchStatus { status: self.clone(), number, kind, plural }
    }

    /// Records that a watch was opened or reopened.
    pub(super) fn opened(&self, id: &str) {
        let mut inner = self.0.lock();
        let numbers: Vec<u64> = inner.watches.iter().filter(|(_, watch)| watch.id == id).map(|(at, _)| *at).collect();
        for number in numbers {
            inner.watches.entry(number).and_modify(|watch| watch.opened_at = Some(tokio::time::Instant::now()));
            inner.recovered(number);
        }
    }

    /// Returns the time since which all of these watches have been open, or `None` if one fails or reads a list.
    pub(super) fn open_since(&self, ids: &[String]) -> Option<tokio::time::Instant> {
        let inner = self.0.lock();
        let since = |id: &String| {
            let watch = inner.watches.values().find(|watch| watch.id == *id)?;
            watch.opened_at.filter(|_| !watch.is_listing && watch.trouble.is_none())
        };
        ids.iter().map(since).min()?
    }

    /// Whether a permission is missing for a kind from which records get their metadata.
    pub(super) fn is_metadata_forbidden(&self) -> bool {
        let is_forbidden = |watch: &WatchState| watch.is_forbidden && watch.trouble.is_some();
        self.0
            .lock()
            .watches
            .values()
            .any(|it| ["pods", "namespaces", "nodes"].contains(&it.plural) && is_forbidden(it))
    }

    /// Records how many monitors are served, and which were rejected.
    pub(super) fn monitors(&self, served: usize, rejected: Vec<RejectedMonitor>) {
        let mut inner = self.0.lock();
        for new in rejected.iter().filter(|new| !inner.snapshot.rejected.contains(new)) {
            tracing::warn!("some or all targets of {} are not scraped: {}", new.id, new.why);
        }
        inner.snapshot.monitors = served;
        inner.snapshot.rejected = rejected;
    }
}

/// The part of the status that one watch writes.
pub(super) struct WatchStatus {
    status: Status,
    number: u64,
    kind: &'static str,
    plural: &'static str,
}

impl Drop for WatchStatus {
    fn drop(&mut self) {
        self.status.0.lock().watches.remove(&self.number);
    }
}

impl WatchStatus {
    /// Records that the watch works, and its number of objects.
    pub(super) fn works(&self, objects: usize) {
        let mut inner = self.status.0.lock();
        inner.snapshot.kinds.entry(self.plural).or_default().listed = true;
        inner.watches.entry(self.number).and_modify(|watch| {
            watch.objects = objects;
            watch.is_listing = false;
        });
        inner.recovered(self.number);
    }

    pub(super) fn fails(&self, trouble: &ListWatchError) {
        let mut inner = self.status.0.lock();
        let plural = self.plural;
        inner.watches.entry(self.number).and_modify(|watch| {
            watch.is_listing |= trouble.needs_new_list();
            watch.is_forbidden = matches!(trouble, ListWatchError::Forbidden(_));
        });
        if *trouble == ListWatchError::Outdated {
            return;
        }
        if *trouble != ListWatchError::Absent {
            inner.snapshot.failures += 1;
        }
        match trouble {
            ListWatchError::Unreachable(why) => {
                if !matches!(inner.snapshot.reach, ApiState::Unreachable(_)) {
                    let server = &inner.snapshot.server;
                    tracing::warn!("cannot reach the Kubernetes API at {server}: {why}; retrying");
                }
                inner.snapshot.reach = ApiState::Unreachable(why.clone());
            }
            _ => inner.snapshot.reach = ApiState::Reachable,
        }
        let Some(watched) = inner.watches.get_mut(&self.number) else { return };
        let text = trouble.to_string();
        let is_new = watched.trouble.as_deref() != Some(&text);
        watched.trouble = Some(text);
        watched.is_failing = !matches!(trouble, ListWatchError::Absent | ListWatchError::Excluded);
        if !is_new {
            return;
        }
        match trouble {
            ListWatchError::Absent => {
                tracing::info!(
                    "{} is not installed in this cluster; it will be watched once it is installed",
                    self.kind
                );
            }
            ListWatchError::Forbidden(why) => {
                tracing::warn!(
                    "{plural} cannot be watched: {why}; docs/guides/kubernetes.md lists the required permissions"
                );
            }
            ListWatchError::Invalid(why) | ListWatchError::Failed(why) => {
                tracing::warn!("{plural} cannot be watched: {why}; retrying")
            }
            ListWatchError::Unreachable(_) | ListWatchError::Outdated | ListWatchError::Excluded => {}
        }
    }

    pub(super) fn count<O>(&self, event: &WatchEvent<O>) {
        let mut inner = self.status.0.lock();
        let events = &mut inner.snapshot.kinds.entry(self.plural).or_default().events;
        for change in event.changes() {
            events[match (&change.old, &change.new) {
                (None, _) => 0,
                (Some(_), Some(_)) => 1,
                (Some(_), None) => 2,
            }] += 1;
        }
    }
}
