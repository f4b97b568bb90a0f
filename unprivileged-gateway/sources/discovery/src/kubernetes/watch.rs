//! Watches the objects of one kind.
//!
//! `kube`'s watcher handles paging, bookmarks, reconnects and 410 Gone. Changes to fields that are not kept cause no
//! event. Retries back off while the server is unreachable. They continue slowly while it lacks the kind, so a kind
//! that is installed later is found. The size of a page in bytes is not limited. Each watch lasts
//! [`RetryDelays::watch_seconds`], so that a dead connection is noticed soon after that.

use super::status::{ListWatchError, Status};
use crate::wire::{self, Kind, RawObject};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use kube::core::ApiResource;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource};
use pods::object::ObjectKey;
use retry::Backoff;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// The number of objects per page of a list. It is below the usual 500, because it determines peak memory at startup.
const PAGE_SIZE: u32 = 250;

/// Delays and intervals; tests use shorter ones.
#[derive(Clone, Copy, Debug)]
pub struct RetryDelays {
    /// The first delay after an error. It doubles up to `error_max`.
    pub error: Duration,
    pub error_max: Duration,
    /// The first delay while the server does not know the kind. It doubles up to `absent_max`.
    pub absent: Duration,
    pub absent_max: Duration,
    /// The minimum time between two watches of one kind. `kube` itself reopens a closed watch immediately.
    pub watches: Duration,
    /// The server is asked to end a watch after this many seconds. The next one continues where it ended.
    pub watch_seconds: u32,
    /// The timeout for one page of a list.
    pub page: Duration,
    /// Interval at which Secrets and ConfigMaps in use are read again.
    pub secrets: Duration,
    /// Jobs are built when nothing has changed for this long, and at the latest `settle_max` after the first change.
    pub settle: Duration,
    pub settle_max: Duration,
}

impl Default for RetryDelays {
    fn default() -> RetryDelays {
        RetryDelays {
            error: Duration::from_millis(500),
            error_max: Duration::from_secs(30),
            absent: Duration::from_secs(5),
            absent_max: Duration::from_secs(60),
            watches: Duration::from_secs(1),
            watch_seconds: 40,
            page: Duration::from_secs(60),
            secrets: Duration::from_secs(30),
            settle: Duration::from_millis(300),
            settle_max: Duration::from_secs(5),
        }
    }
}

impl RetryDelays {
    /// Returns the read timeout of a connection. It is shorter than the 5 s that `kube` adds to a watch, since
    /// `kube` reconnects without reporting an error.
    pub(super) fn silence_max(&self) -> Duration {
        Duration::from_secs(u64::from(self.watch_seconds) + 3)
    }
}

/// Returns the name under which the client reports a watch as opened.
pub(super) fn id<K: Kind>(namespace: Option<&str>, fields: &str) -> String {
    let mut parameters = kube::api::WatchParams::default();
    if !fields.is_empty() {
        parameters = parameters.fields(fields);
    }
    let request =
        kube::core::Request::new(RawObject::url_path(&wire::resource::<K>(), namespace)).watch(&parameters, "0");
    request.map(|request| super::client::watch_id(request.uri())).unwrap_or_default()
}

/// An object before and after a change. `old` is `None` for a new object, and `new` for a deleted one.
#[derive(Clone, Debug)]
pub(super) struct Change<O> {
    pub(super) key: ObjectKey,
    pub(super) old: Option<Arc<O>>,
    pub(super) new: Option<Arc<O>>,
}

#[derive(Clone, Debug)]
pub(super) enum WatchEvent<O> {
    /// A complete list, which is sent at the start and whenever the watch had to restart.
    Listed {
        all: Vec<Arc<O>>,
        changes: Vec<Change<O>>,
    },
    Changed(Change<O>),
    /// The watch is failing; the known objects are kept.
    Interrupted(ListWatchError),
}

impl<O> WatchEvent<O> {
    /// Returns the changes since the last event.
    pub(super) fn changes(&self) -> &[Change<O>] {
        match self {
            WatchEvent::Listed { changes, .. } => changes,
            WatchEvent::Changed(change) => std::slice::from_ref(change),
            WatchEvent::Interrupted(_) => &[],
        }
    }
}

/// The known objects of a kind.
struct ObjectMap<O>(BTreeMap<ObjectKey, Arc<O>>);

impl<O: PartialEq> ObjectMap<O> {
    fn put(&mut self, key: ObjectKey, new: Arc<O>) -> Option<Change<O>> {
        let old = self.0.get(&key).cloned();
        if old.as_ref() == Some(&new) {
            return None;
        }
        self.0.insert(key.clone(), new.clone());
        Some(Change { key, old, new: Some(new) })
    }

    fn remove(&mut self, key: ObjectKey) -> Option<Change<O>> {
        self.0.remove(&key).map(|old| Change { key, old: Some(old), new: None })
    }

    fn replace(&mut self, all: BTreeMap<ObjectKey, Arc<O>>) -> Vec<Change<O>> {
        let deleted: Vec<ObjectKey> = self.0.keys().filter(|key| !all.contains_key(*key)).cloned().collect();
        let mut changes: Vec<Change<O>> = deleted.into_iter().filter_map(|key| self.remove(key)).collect();
        changes.extend(all.into_iter().filter_map(|(key, new)| self.put(key, new)));
        changes
    }
}

#[derive(Clone)]
pub(super) struct Watch {
    pub(super) client: Client,
    /// The field selector. An empty one selects everything.
    pub(super) fields: String,
    pub(super) delays: RetryDelays,
    pub(super) status: Status,
}

impl Watch {
    /// Watches all namespaces until it is dropped.
    pub(super) async fn run<K: Kind, F: Future<Output = ()> + Send>(
        self,
        notify: impl FnMut(WatchEvent<K::Object>) -> F + Send,
    ) {
        self.run_in::<K, F>(None, notify).await;
    }

    /// Watches one namespace, or all, until it is dropped. `notify` is awaited: a slow reader slows the watch down
    /// instead of growing a queue.
    pub(super) async fn run_in<K, F>(
        self,
        namespace: Option<String>,
        mut notify: impl FnMut(WatchEvent<K::Object>) -> F + Send,
    ) where
        K: Kind,
        F: Future<Output = ()> + Send,
    {
        let status = self.status.watches(K::KIND, K::PLURAL, id::<K>(namespace.as_deref(), &self.fields));
        let mut watcher = Watcher::new(&self, &wire::resource::<K>(), namespace.as_deref());
        let mut known = ObjectMap(BTreeMap::new());
        let mut list = BTreeMap::new();
        loop {
            let outcome = match watcher.next().await {
                Ok(Event::Init) => {
                    list.clear();
                    continue;
                }
                Ok(Event::InitApply(raw)) => match watcher.parse::<K>(&raw) {
                    Ok(object) => {
                        list.insert(raw.key(), object);
                        continue;
                    }
                    Err(failure) => Err(failure),
                },
                Ok(Event::InitDone) => {
                    let changes = known.replace(std::mem::take(&mut list));
                    Ok(Some(WatchEvent::Listed { all: known.0.values().cloned().collect(), changes }))
                }
                Ok(Event::Apply(raw)) => {
                    watcher.parse::<K>(&raw).map(|object| known.put(raw.key(), object).map(WatchEvent::Changed))
                }
                Ok(Event::Delete(raw)) => Ok(known.remove(raw.key()).map(WatchEvent::Changed)),
                Err(failure) => Err(failure),
            };
            match outcome {
                Ok(event) => {
                    watcher.backoff.reset();
                    status.works(known.0.len());
                    if let Some(event) = event {
                        status.count(&event);
                        notify(event).await;
                    }
                }
                Err(failure) => {
                    list.clear();
                    status.fails(&failure);
                    if failure != ListWatchError::Outdated {
                        notify(WatchEvent::Interrupted(failure.clone())).await;
                    }
                    tokio::time::sleep(watcher.pause_after(&failure)).await;
                    if failure == ListWatchError::Absent && !known.0.is_empty() {
                        // The definition was removed, and every object with it.
                        let changes = known.replace(BTreeMap::new());
                        notify(WatchEvent::Listed { all: Vec::new(), changes }).await;
                    }
                }
            }
        }
    }
}

/// Runs `kube`'s watcher for one kind, and starts it again whenever a new list is needed.
struct Watcher {
    api: Api<RawObject>,
    config: watcher::Config,
    delays: RetryDelays,
    backoff: Backoff,
    events: BoxStream<'static, watcher::Result<Event<RawObject>>>,
    /// Whether a list has begun and has neither ended nor failed.
    is_listing: bool,
}

impl Watcher {
    fn new(watch: &Watch, resource: &ApiResource, namespace: Option<&str>) -> Watcher {
        let api = match namespace {
            Some(namespace) => Api::namespaced_with(watch.client.clone(), namespace, resource),
            None => Api::all_with(watch.client.clone(), resource),
        };
        let mut config = watcher::Config::default().page_size(PAGE_SIZE).timeout(watch.delays.watch_seconds);
        if !watch.fields.is_empty() {
            config = config.fields(&watch.fields);
        }
        let events = watcher::watcher(api.clone(), config.clone()).boxed();
        Watcher { api, config, delays: watch.delays, backoff: Backoff::default(), events, is_listing: false }
    }

    /// Closes the current request. The next event begins a new list.
    fn restart(&mut self) {
        self.events = watcher::watcher(self.api.clone(), self.config.clone()).boxed();
        self.is_listing = false;
    }

    async fn next(&mut self) -> Result<Event<RawObject>, ListWatchError> {
        // A running watch has its own timeout; a list has none.
        let received = if self.is_listing {
            tokio::time::timeout(self.delays.page, self.events.next()).await
        } else {
            Ok(self.events.next().await)
        };
        let failure = match received {
            Ok(Some(Ok(event))) => {
                self.is_listing = matches!(event, Event::Init | Event::InitApply(_));
                return Ok(event);
            }
            Ok(Some(Err(error))) => {
                self.is_listing = false;
                let failure = ListWatchError::of(&error);
                if !failure.needs_new_list() {
                    return Err(failure);
                }
                failure
            }
            Ok(None) => ListWatchError::Failed("the watch stream was closed".to_owned()),
            Err(_) => ListWatchError::Unreachable(format!("no response within {} s", self.delays.page.as_secs())),
        };
        self.restart();
        Err(failure)
    }

    /// Parses an object. A list with an invalid object fails as a whole, so that the object does not seem deleted.
    fn parse<K: Kind>(&mut self, raw: &RawObject) -> Result<Arc<K::Object>, ListWatchError> {
        raw.parse::<K>().map(Arc::new).map_err(|error| {
            if self.is_listing {
                self.restart();
            }
            ListWatchError::of_call(&kube::Error::SerdeError(error))
        })
    }

    fn pause_after(&mut self, failure: &ListWatchError) -> Duration {
        let RetryDelays { error, error_max, absent, absent_max, .. } = self.delays;
        let pause = match failure {
            ListWatchError::Absent => self.backoff.pause_within(absent, absent_max),
            _ => self.backoff.pause_within(error, error_max),
        };
        // Jitter keeps many nodes from retrying at the same moment.
        pause / 2 + pause.mul_f64(fastrand::f64() / 2.0)
    }
}
