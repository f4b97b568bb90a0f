//! A Kubernetes API server for tests, over loopback HTTP.
//!
//! It stores objects unchanged ([`store`]), serves paged lists and resumable watches ([`serve`]), and applies selectors
//! ([`select`]). There are no controllers, so a pod is running only if it is applied with that `status`. On request it
//! discards its history (410 Gone), closes connections, stalls, fails or forbids a kind. Custom resources are served
//! while their CustomResourceDefinition exists. It checks neither schemas nor RBAC, and supports only the selectors and
//! verbs that a collector and its tests use.

pub mod generate;
pub mod select;
pub mod store;

mod serve;

use crate::server::accept_loop;
use crate::sink::fault::{Fault, Faults};
use anyhow::anyhow;
use parking_lot::Mutex;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use store::{Refused, Store};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The maximum number of requests that are recorded for [`Api::requests`]. Later ones are not recorded.
const REQUESTS_KEPT: usize = 100_000;

/// The server's behaviour when no fault is active.
#[derive(Clone, Debug)]
pub struct Options {
    /// A loopback address. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// The number of changes that are kept. A watch from an older resource version gets 410 Gone.
    pub history: usize,
    /// The interval between bookmarks for a watch that requested them. A real server sends one per minute.
    pub bookmarks: Duration,
    /// The maximum duration of a watch, whatever timeout it requests.
    pub watch_max: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            history: 10_000,
            bookmarks: Duration::from_millis(200),
            watch_max: Duration::from_secs(1800),
        }
    }
}

/// The state that all connections share.
pub(crate) struct ApiServerState {
    store: Mutex<Store>,
    /// The newest resource version; watches wait for it to increase.
    version: watch::Sender<u64>,
    /// Incrementing this closes all open watches.
    cuts: watch::Sender<u64>,
    /// Incrementing this stalls all open watches.
    silences: AtomicU64,
    /// The only namespaces in which requests are allowed. `None` allows all requests.
    granted: Mutex<Option<Vec<String>>>,
    faults: Faults,
    requests: Mutex<Vec<String>>,
    bookmarks: Duration,
    bookmarks_sent: AtomicU64,
    watch_max: Duration,
}

impl ApiServerState {
    fn change<T>(&self, act: impl FnOnce(&mut Store) -> T) -> T {
        let (done, version) = {
            let mut store = self.store.lock();
            let done = act(&mut store);
            (done, store.version())
        };
        self.version.send_if_modified(|known| std::mem::replace(known, version) != version);
        done
    }
}

/// A running server. Dropping it closes its listener and connections.
pub struct Api {
    shared: Arc<ApiServerState>,
    _tasks: JoinSet<()>,
    address: SocketAddr,
}

impl Api {
    /// Fails if the address cannot be bound or is not loopback.
    pub async fn start(options: Options) -> io::Result<Api> {
        let at = options.listen;
        if !at.ip().is_loopback() {
            return Err(io::Error::other(format!("{at} is not a loopback address; this server has no authentication")));
        }
        let listener =
            TcpListener::bind(at).await.map_err(|e| io::Error::new(e.kind(), format!("cannot listen on {at}: {e}")))?;
        let address = listener.local_addr()?;
        let store = Store::new(options.history);
        let shared = Arc::new(ApiServerState {
            version: watch::Sender::new(store.version()),
            store: Mutex::new(store),
            cuts: watch::Sender::new(0),
            silences: AtomicU64::new(0),
            granted: Mutex::default(),
            faults: Faults::default(),
            requests: Mutex::default(),
            bookmarks: options.bookmarks,
            bookmarks_sent: AtomicU64::new(0),
            watch_max: options.watch_max,
        });
        let mut tasks = JoinSet::new();
        let state = shared.clone();
        tasks.spawn(accept_loop(listener, move |socket| serve::connection(socket, state.clone())));
        Ok(Api { shared, _tasks: tasks, address })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Creates or replaces the object, and returns its resource version. Fails if its kind is unknown or it has no
    /// name.
    pub fn apply(&self, object: Value) -> Result<u64, Refused> {
        self.shared.change(|store| store.apply(object))
    }

    /// Applies every document of a YAML text.
    pub fn apply_yaml(&self, text: &str) -> anyhow::Result<()> {
        for object in documents(text)? {
            self.apply(object)?;
        }
        Ok(())
    }

    /// Fails if there is no such object.
    pub fn delete(&self, plural: &str, namespace: &str, name: &str) -> Result<(), Refused> {
        self.shared.change(|store| store.delete(plural, namespace, name))
    }

    /// Discards the history, so that every earlier resource version gets 410 Gone.
    pub fn forget_history(&self) {
        self.shared.change(Store::forget_history);
    }

    /// Aborts every open watch in the middle of its response.
    pub fn cut_watches(&self) {
        self.shared.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Stalls every open watch without closing its connection, as a network failure would.
    pub fn silence_watches(&self) {
        self.shared.silences.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
    }

    /// Responds with 403 outside these namespaces, as for a client that has only Roles. `None` allows everything again.
    pub fn grant_only(&self, namespaces: Option<&[&str]>) {
        *self.shared.granted.lock() = namespaces.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
    }

    /// Sets the active fault; its `listener` is the plural name of a kind, such as `pods`.
    pub fn fault(&self, fault: Fault) {
        self.shared.faults.set(fault);
    }

    /// Returns the number of bookmarks that were sent to all watches.
    pub fn bookmarks(&self) -> u64 {
        self.shared.bookmarks_sent.load(Ordering::Relaxed)
    }

    /// Returns the recorded requests as `METHOD /path?query`.
    pub fn requests(&self) -> Vec<String> {
        self.shared.requests.lock().clone()
    }
}

/// Loads the objects of a file, or of all YAML and JSON files in a directory. CustomResourceDefinitions come first.
pub fn load(path: &Path) -> anyhow::Result<Vec<Value>> {
    let failed = |e: io::Error| anyhow!("{}: {e}", path.display());
    let mut files = vec![path.to_owned()];
    if path.is_dir() {
        let entries: Result<Vec<PathBuf>, io::Error> =
            std::fs::read_dir(path).map_err(failed)?.map(|entry| entry.map(|e| e.path())).collect();
        files = entries.map_err(failed)?;
        files.retain(|file| {
            file.extension().is_some_and(|end| ["yaml", "yml", "json"].iter().any(|known| end == *known))
        });
        files.sort();
    }
    let mut objects = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).map_err(|e| anyhow!("{}: {e}", file.display()))?;
        objects.extend(documents(&text).map_err(|e| anyhow!("{}: {e}", file.display()))?);
    }
    objects.sort_by_key(|object| object["kind"] != "CustomResourceDefinition");
    Ok(objects)
}

/// Parses the documents of a YAML text. A `List` is replaced by its items.
pub fn documents(text: &str) -> anyhow::Result<Vec<Value>> {
    let documents: Vec<Value> = serde_saphyr::from_multiple(text)?;
    let unpacked = documents.into_iter().flat_map(|mut document| {
        if document["kind"] == "List" {
            serde_json::from_value::<Vec<Value>>(document["items"].take()).unwrap_or_default()
        } else {
            vec![document]
        }
    });
    Ok(unpacked.filter(|object| !object.is_null()).collect())
}
