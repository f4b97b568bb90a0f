//! The status of the Kubernetes API and of each watched kind. A change is logged once.

use super::watch::WatchEvent;
use kube::runtime::watcher;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use telemetry::kubernetes::{ApiState, KubernetesSnapshot, Rejected};

/// How long `/-/ready` waits for the first list of pods.
const FIRST_LIST_MAX: Duration = Duration::from_secs(10);

/// Why a list or a watch does not work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListWatchError {
    /// 404: the server does not know the kind (yet).
    Absent,
    /// 403 and 401, with the server's message.
    Forbidden(String),
    /// 410: the resource version is too old to resume from; a new list follows. Not a failure.
    Outdated,
    /// No response.
    Unreachable(String),
    /// Any other response.
    Failed(String),
}

impl ListWatchError {
    pub fn of(error: &watcher::Error) -> ListWatchError {
        match error {
            watcher::Error::InitialListFailed(e)
            | watcher::Error::WatchStartFailed(e)
            | watcher::Error::WatchFailed(e) => ListWatchError::of_call(e),
            watcher::Error::WatchError(status) => ListWatchError::of_code(status.code, &status.message),
            watcher::Error::NoResourceVersion => {
                ListWatchError::Failed("an answer without a resource version".to_owned())
            }
        }
    }

    pub fn of_call(error: &kube::Error) -> ListWatchError {
        match error {
            kube::Error::Api(status) => ListWatchError::of_code(status.code, &status.message),
            kube::Error::SerdeError(e) => ListWatchError::Failed(format!("an answer that cannot be read: {e}")),
            other => ListWatchError::Unreachable(root(other)),
        }
    }

    fn of_code(code: u16, message: &str) -> ListWatchError {
        match code {
            404 => ListWatchError::Absent,
            401 | 403 => ListWatchError::Forbidden(message.to_owned()),
            410 => ListWatchError::Outdated,
            _ => ListWatchError::Failed(format!("status {code}: {message}")),
        }
    }

    /// True where `kube` would retry the same watch forever.
    pub(super) fn needs_new_list(&self) -> bool {
        matches!(self, ListWatchError::Absent | ListWatchError::Outdated | ListWatchError::Forbidden(_))
    }
}

impl fmt::Display for ListWatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListWatchError::Absent => f.write_str("not installed in this cluster"),
            ListWatchError::Outdated => f.write_str("the list is read again"),
            ListWatchError::Forbidden(why) | ListWatchError::Unreachable(why) | ListWatchError::Failed(why) => {
                f.write_str(why)
            }
        }
    }
}

/// The innermost reason: "connection refused" explains more than "service error".
fn root(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// The shared status. Cheap to clone; all clones are the same one.
#[derive(Clone, Default)]
pub struct Status(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    look: KubernetesSnapshot,
    connecting: Option<Instant>,
}

impl Inner {
    fn recovered(&mut self, plural: &str) {
        if let ApiState::Unreachable(_) = &self.look.reach {
            tracing::info!("the Kubernetes API at {} answers again", self.look.server);
        }
        self.look.reach = ApiState::Reachable;
        if let Some(trouble) = self.look.kinds.get_mut(plural).and_then(|watched| watched.trouble.take()) {
            tracing::info!("{plural} are watched again; before: {trouble}");
        }
    }
}

impl Status {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn look(&self) -> KubernetesSnapshot {
        self.lock().look.clone()
    }

    /// The API may be used: readiness waits until that is known.
    pub fn expect(&self) {
        self.lock().connecting = Some(Instant::now());
    }

    /// The API is not used, for now or at all.
    pub(super) fn unused(&self) {
        self.lock().connecting = None;
    }

    /// Records that connecting to `server` has begun.
    pub fn connecting(&self, server: &str) {
        let mut inner = self.lock();
        inner.look.server = server.to_owned();
        inner.look.reach = ApiState::Connecting;
        inner.connecting = Some(Instant::now());
    }

    /// Why `/-/ready` should wait: the first list of pods is not in, and 10 s have not passed.
    pub fn awaited(&self) -> Option<String> {
        let inner = self.lock();
        let waited = inner.connecting?.elapsed();
        let listed = inner.look.kinds.get("pods").is_some_and(|pods| pods.listed);
        (!listed && waited < FIRST_LIST_MAX).then(|| {
            format!("the first list of pods is not in yet; not waited for after {} s", FIRST_LIST_MAX.as_secs())
        })
    }

    /// Registers a watched kind; its counters begin at zero.
    pub(super) fn watches(&self, kind: &'static str, plural: &'static str) {
        self.lock().look.kinds.entry(plural).or_default().kind = kind;
    }

    /// Records that a kind's watch works, and its number of objects.
    pub(super) fn works(&self, plural: &'static str, objects: usize) {
        let mut inner = self.lock();
        let watched = inner.look.kinds.entry(plural).or_default();
        (watched.objects, watched.listed) = (objects, true);
        inner.recovered(plural);
    }

    /// A watch was opened, or opened again.
    pub(super) fn opened(&self, plural: &str) {
        self.lock().recovered(plural);
    }

    pub(super) fn fails(&self, plural: &'static str, trouble: &ListWatchError) {
        let mut inner = self.lock();
        if *trouble == ListWatchError::Outdated {
            return;
        }
        if *trouble != ListWatchError::Absent {
            inner.look.failures += 1;
        }
        match trouble {
            ListWatchError::Unreachable(why) => {
                if !matches!(inner.look.reach, ApiState::Unreachable(_)) {
                    let server = &inner.look.server;
                    tracing::warn!(
                        "the Kubernetes API at {server} cannot be reached: {why}; everything else continues"
                    );
                }
                inner.look.reach = ApiState::Unreachable(why.clone());
            }
            _ => inner.look.reach = ApiState::Reachable,
        }
        let watched = inner.look.kinds.entry(plural).or_default();
        let text = trouble.to_string();
        let is_new = watched.trouble.as_deref() != Some(&text);
        watched.trouble = Some(text);
        if !is_new {
            return;
        }
        match trouble {
            ListWatchError::Absent => {
                tracing::info!("{} is not installed in this cluster; it is picked up when it appears", watched.kind);
            }
            ListWatchError::Forbidden(why) => {
                tracing::warn!(
                    "{plural} cannot be watched: {why}; docs/kubernetes.md lists the rights that are needed"
                );
            }
            ListWatchError::Failed(why) => tracing::warn!("{plural} cannot be watched: {why}; tried again"),
            ListWatchError::Unreachable(_) | ListWatchError::Outdated => {}
        }
    }

    pub(super) fn count<O>(&self, plural: &'static str, news: &WatchEvent<O>) {
        let changes = match news {
            WatchEvent::Listed { changes, .. } => changes.as_slice(),
            WatchEvent::Changed(change) => std::slice::from_ref(change),
            WatchEvent::Interrupted(_) => return,
        };
        let mut inner = self.lock();
        let events = &mut inner.look.kinds.entry(plural).or_default().events;
        for change in changes {
            events[match (&change.old, &change.new) {
                (None, _) => 0,
                (Some(_), Some(_)) => 1,
                (Some(_), None) => 2,
            }] += 1;
        }
    }

    /// Records how many monitors are served, and which were rejected.
    pub(super) fn monitors(&self, served: usize, rejected: Vec<Rejected>) {
        let mut inner = self.lock();
        for new in rejected.iter().filter(|new| !inner.look.rejected.contains(new)) {
            tracing::warn!("{} is not scraped: {}", new.id, new.why);
        }
        (inner.look.monitors, inner.look.rejected) = (served, rejected);
    }
}
