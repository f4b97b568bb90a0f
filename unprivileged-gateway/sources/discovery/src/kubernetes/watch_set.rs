//! Runs the watches and lookups that the providers need, and applies their results to the caches.
//!
//! Each kind is watched once for each field selector. A watch of all namespaces also serves providers that need only
//! some. If the server refuses it, their namespaces are watched one by one, so that Roles suffice. Objects stay in the
//! cache while one watch takes over from another, and are removed when no watch covers them.

use super::pod_feed::PodFeed;
use super::status::ListWatchError;
use super::watch::{Watch, WatchEvent};
use crate::lookup::{Lookup, LookupClients, LookupResult, TargetList};
use crate::object_cache::{Cached, KindVisitor};
use crate::object_cache::{Caches, Cluster};
use crate::provider::{Needs, Scope};
use crate::wire;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The watches wait while this many reports are queued.
const REPORT_QUEUE_CAPACITY: usize = 1_024;

/// A type-erased change to the caches.
type Edit = Box<dyn FnOnce(&mut Cluster) + Send>;

/// A result of a watch or a lookup, with the number of its task. Reports of stopped tasks are ignored.
pub(super) struct Report(u64, Update);

enum Update {
    Listed(Arc<Scope>, Edit),
    Changed(Arc<Scope>, Edit),
    Interrupted(Arc<Scope>, ListWatchError),
    LookedUp(String, LookupResult),
}

/// A task that is aborted when this is dropped.
struct Task {
    number: u64,
    handle: JoinHandle<()>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

struct RunningWatch {
    task: Task,
    is_listed: bool,
    /// A permanent error. Jobs are then built without this watch.
    refusal: Option<ListWatchError>,
}

pub(super) struct WatchSet {
    pub(super) caches: Caches,
    /// The results of the lookups that have had a first attempt.
    pub(super) lists: BTreeMap<String, TargetList>,
    /// The parameters that all watches share.
    template: Watch,
    /// The value of `kubernetes.namespaces`.
    allowed: Vec<String>,
    feed: Arc<PodFeed>,
    clients: LookupClients,
    reports: mpsc::Sender<Report>,
    watches: BTreeMap<Scope, RunningWatch>,
    lookups: BTreeMap<String, (Lookup, Task)>,
    tasks_started: u64,
}

impl WatchSet {
    /// Returns the set, and the queue whose reports have to be passed to [`WatchSet::apply`].
    pub(super) fn new(
        template: Watch,
        allowed: Vec<String>,
        feed: Arc<PodFeed>,
        clients: LookupClients,
    ) -> (WatchSet, mpsc::Receiver<Report>) {
        let (reports, reported) = mpsc::channel(REPORT_QUEUE_CAPACITY);
        let set = WatchSet {
            caches: Caches::default(),
            lists: BTreeMap::new(),
            template,
            allowed,
            feed,
            clients,
            reports,
            watches: BTreeMap::new(),
            lookups: BTreeMap::new(),
            tasks_started: 0,
        };
        (set, reported)
    }

    /// Returns the watches that serve a need now.
    fn serving(&self, need: &Scope) -> Vec<Scope> {
        let within = |namespace: Option<&String>| Scope { namespace: namespace.cloned(), ..need.clone() };
        if !self.allowed.is_empty() && need.resource.is_namespaced() {
            let names = self.allowed.iter().filter(|name| need.namespace.as_ref().is_none_or(|only| only == *name));
            return names.map(|name| within(Some(name))).collect();
        }
        let everywhere = within(None);
        match self.watches.get(&everywhere) {
            Some(watch) if watch.refusal.is_none() => vec![everywhere],
            _ => vec![need.clone()],
        }
    }

    /// Starts the watches and lookups in `needs`, and stops all others.
    pub(super) fn reconcile(&mut self, needs: &[Needs]) {
        let feed = self.feed.clone();
        let needed: BTreeSet<&Scope> = needs.iter().flat_map(|needs| &needs.scopes).chain(&feed.scopes).collect();
        // The watches of all namespaces are settled first, since they decide whether the others are needed.
        self.watches.retain(|scope, _| scope.namespace.is_some() || needed.contains(scope));
        let (wide, narrow): (Vec<&Scope>, Vec<&Scope>) = needed.iter().partition(|need| need.namespace.is_none());
        let mut wanted = BTreeSet::new();
        let mut excluded = Vec::new();
        for need in wide.into_iter().chain(narrow) {
            let serving = self.serving(need);
            if serving.is_empty() {
                excluded.push(need);
            }
            for scope in serving {
                self.start_watch(&scope);
                wanted.insert(scope);
            }
        }
        self.watches.retain(|scope, _| wanted.contains(scope));
        self.describe_watches(&excluded);
        self.reconcile_lookups(needs.iter().flat_map(|needs| &needs.lookups).collect());
    }

    /// Records in the caches which watches fill them, and removes the objects that no watch covers.
    fn describe_watches(&mut self, excluded: &[&Scope]) {
        let caches = &mut self.caches.0;
        let before: Vec<_> = caches
            .iter_mut()
            .flat_map(|(fields, cluster)| {
                std::mem::take(&mut cluster.watches).into_keys().map(|of| (fields.clone(), of))
            })
            .collect();
        let running = self.watches.iter().map(|(scope, watch)| (scope, watch.refusal.clone()));
        for (scope, refusal) in running.chain(excluded.iter().map(|scope| (*scope, Some(ListWatchError::Excluded)))) {
            let watches = caches.entry(scope.fields.clone()).or_default().watches.entry(scope.resource).or_default();
            watches.insert(scope.namespace.clone(), refusal);
        }
        for (fields, resource) in before {
            let Some(cluster) = caches.get_mut(&fields) else { continue };
            let covered = cluster.watches.get(&resource).cloned().unwrap_or_default();
            let everywhere = self.watches.get(&Scope { resource, fields, namespace: None });
            if !everywhere.is_some_and(|watch| watch.is_listed || watch.refusal.is_none()) {
                resource.retain_namespaces(cluster, &|namespace| covered.contains_key(&Some(namespace.to_owned())));
            }
        }
        caches.retain(|_, cluster| !cluster.watches.is_empty());
    }

    fn reconcile_lookups(&mut self, needed: BTreeMap<&String, &Lookup>) {
        self.lists.retain(|key, _| needed.contains_key(key));
        self.lookups.retain(|key, (lookup, _)| needed.get(key) == Some(&&*lookup));
        for (key, lookup) in needed {
            if self.lookups.contains_key(key) {
                continue;
            }
            let name = key.clone();
            let results = lookup.clone().results(self.clients.clone());
            let task = self.spawn(|number, reports| {
                Box::pin(async move {
                    let mut results = pin!(results);
                    while let Some(result) = results.next().await {
                        let _ = reports.send(Report(number, Update::LookedUp(name.clone(), result))).await;
                    }
                })
            });
            self.lookups.insert(key.clone(), (lookup.clone(), task));
        }
    }

    fn spawn(&mut self, work: impl FnOnce(u64, mpsc::Sender<Report>) -> BoxFuture<'static, ()>) -> Task {
        self.tasks_started += 1;
        Task { number: self.tasks_started, handle: tokio::spawn(work(self.tasks_started, self.reports.clone())) }
    }

    fn start_watch(&mut self, scope: &Scope) {
        if self.watches.contains_key(scope) {
            return;
        }
        let watch = Watch { fields: scope.fields.clone(), ..self.template.clone() };
        let feed = self.feed.scopes.contains(scope).then(|| self.feed.clone());
        let task = self.spawn(|number, reports| {
            let follower = Follower { watch, scope: Arc::new(scope.clone()), number, reports };
            match feed {
                Some(feed) => follower.follow::<wire::Pods>(move |scope, event| feed.apply(scope, event)),
                None => scope.resource.visit(follower),
            }
        });
        self.watches.insert(scope.clone(), RunningWatch { task, is_listed: false, refusal: None });
    }

    /// Whether everything in `needs` has been listed or permanently refused. Jobs that lack targets or labels because
    /// of a temporary error would be worse than the old ones.
    pub(super) fn is_complete(&self, needs: &Needs) -> bool {
        let is_settled =
            |scope: Scope| self.watches.get(&scope).is_some_and(|watch| watch.is_listed || watch.refusal.is_some());
        needs.scopes.iter().flat_map(|need| self.serving(need)).all(is_settled)
            && needs.lookups.keys().all(|key| self.lists.contains_key(key))
    }

    /// Returns the names of the watches in `needs` that have not been listed, and of the lookups without targets. A
    /// kind that the server does not know is not missing, because no other gateway has its objects either.
    pub(super) fn missing(&self, needs: &Needs) -> Vec<String> {
        let mut names = Vec::new();
        for scope in needs.scopes.iter().flat_map(|need| self.serving(need)) {
            let watch = self.watches.get(&scope);
            if !watch.is_some_and(|watch| watch.is_listed || watch.refusal == Some(ListWatchError::Absent)) {
                let place = scope.namespace.as_deref().unwrap_or("all namespaces");
                names.push(format!("the {} of {place}", scope.resource.plural()));
            }
        }
        let is_empty = |key: &&String| self.lists.get(*key).is_none_or(|list| list.targets.is_empty());
        for key in needs.lookups.keys().filter(is_empty) {
            // The rest of the key may be a URL with a credential.
            let mut words = key.split(' ');
            let (job, number) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            names.push(format!("list {number} of {job}"));
        }
        names
    }

    /// Applies a report, and returns whether jobs may have changed.
    pub(super) fn apply(&mut self, Report(number, update): Report) -> bool {
        let scope = match update {
            Update::Listed(ref scope, _) | Update::Changed(ref scope, _) | Update::Interrupted(ref scope, _) => {
                scope.clone()
            }
            Update::LookedUp(key, result) => {
                if self.lookups.get(&key).is_none_or(|(_, task)| task.number != number) {
                    return false;
                }
                let is_first = !self.lists.contains_key(&key);
                return self.lists.entry(key).or_default().update(result) || is_first;
            }
        };
        let watch = self.watches.get_mut(&*scope).filter(|watch| watch.task.number == number);
        let (Some(watch), Some(cluster)) = (watch, self.caches.0.get_mut(&scope.fields)) else { return false };
        match update {
            Update::Listed(_, edit) => {
                watch.is_listed = true;
                watch.refusal = None;
                edit(cluster);
            }
            Update::Changed(_, edit) => edit(cluster),
            Update::Interrupted(_, error) if error.is_refusal() && watch.refusal.as_ref() != Some(&error) => {
                watch.refusal = Some(error);
            }
            Update::Interrupted(..) | Update::LookedUp(..) => return false,
        }
        // Providers read this before the next `reconcile`, to decide what they need.
        if let Some(known) = cluster.watches.get_mut(&scope.resource).and_then(|all| all.get_mut(&scope.namespace)) {
            known.clone_from(&watch.refusal);
        }
        true
    }
}

/// Turns the events of one watch into reports.
struct Follower {
    watch: Watch,
    scope: Arc<Scope>,
    number: u64,
    reports: mpsc::Sender<Report>,
}

impl Follower {
    /// `observe` is called with each event before it is queued.
    fn follow<K: Cached>(
        self,
        observe: impl Fn(&Scope, &WatchEvent<K::Object>) + Send + Sync + 'static,
    ) -> BoxFuture<'static, ()> {
        let Follower { watch, scope, number, reports } = self;
        let namespace = scope.namespace.clone();
        let notify = move |event| {
            observe(&scope, &event);
            let report = Report(number, to_update::<K>(scope.clone(), event));
            let reports = reports.clone();
            async move { drop(reports.send(report).await) }
        };
        Box::pin(watch.run_in::<K, _>(namespace, notify))
    }
}

impl KindVisitor for Follower {
    type Output = BoxFuture<'static, ()>;

    fn visit<K: Cached>(self) -> BoxFuture<'static, ()> {
        self.follow::<K>(|_, _| ())
    }
}

fn to_update<K: Cached>(scope: Arc<Scope>, event: WatchEvent<K::Object>) -> Update {
    match event {
        // The whole scope is replaced, since an earlier watch may have left objects that have since been deleted.
        WatchEvent::Listed { all, .. } => {
            let listed = scope.namespace.clone();
            let replace = move |cluster: &mut Cluster| {
                let cache = K::cache(cluster);
                cache.retain_namespaces(&|namespace| listed.as_ref().is_some_and(|listed| listed != namespace));
                for object in all {
                    cache.insert(object);
                }
            };
            Update::Listed(scope, Box::new(replace))
        }
        WatchEvent::Changed(change) => {
            let edit = move |cluster: &mut Cluster| match change.new {
                Some(new) => K::cache(cluster).insert(new),
                None => K::cache(cluster).delete(&change.key),
            };
            Update::Changed(scope, Box::new(edit))
        }
        WatchEvent::Interrupted(error) => Update::Interrupted(scope, error),
    }
}
