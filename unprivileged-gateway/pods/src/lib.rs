//! An index of pods by IP address, uid, container id and name. Discovery fills [`PodIndex`]; enrichment reads it.
//!
//! Keys are keyed 64-bit hashes that are verified against the [`Pod`], so ten thousand pods cost about 1 MiB on top of their objects. A
//! deleted pod stays for a while for its late records, unless another takes its key. Two keys with one hash (1 in 10^10 at that size)
//! hide each other.

pub mod object;

use crate::object::{Container, Meta, Pod};
use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a deleted pod is still found: its last spans, and log files that are read late.
const KEPT: Duration = Duration::from_secs(600);
/// How long startup waits for the first list of pods: a gateway is ready within this time, with or without it.
const FIRST_LIST: Duration = Duration::from_secs(2);
/// Deleted pods that are still found, at most; the oldest go first.
const KEPT_MAX: usize = 4_096;

/// The index. Cheap to clone; all clones are the same one. Without a watch that feeds it, it is empty and costs one load to query.
#[derive(Clone, Default)]
pub struct PodIndex(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// Whether any pod was ever inserted.
    any: AtomicBool,
    /// The first list is on its way; see [`PodIndex::expect`].
    expected: AtomicBool,
    expected_until: OnceLock<tokio::time::Instant>,
    /// The watch works, so it is worth waiting for a pod.
    watched: AtomicBool,
    index: RwLock<Index>,
    changes: watch::Sender<()>,
}

impl PodIndex {
    /// A pod appeared or changed.
    pub fn put(&self, pod: Arc<Pod>) {
        self.change(|index, now| index.put(pod, now));
    }

    /// A pod was deleted. It stays findable for [`KEPT`].
    pub fn remove(&self, uid: &str) {
        self.change(|index, now| index.remove(uid, now));
    }

    /// A watch begins. Until its first list arrives, for at most [`FIRST_LIST`], incoming records wait for enrichment.
    pub fn expect(&self) {
        self.0.expected_until.get_or_init(|| tokio::time::Instant::now() + FIRST_LIST);
        self.0.expected.store(true, Relaxed);
    }

    /// Whether the first list is still waited for.
    pub fn is_expected(&self) -> bool {
        self.0.expected.load(Relaxed) && {
            let waits = self.0.expected_until.get().is_some_and(|until| tokio::time::Instant::now() < *until);
            if !waits {
                self.0.expected.store(false, Relaxed);
            }
            waits
        }
    }

    /// Returns immediately, except while the first list is waited for.
    pub async fn listed(&self) {
        let mut changes = self.changes();
        while self.is_expected() {
            let until = self.0.expected_until.get().copied().unwrap_or_else(tokio::time::Instant::now);
            let _ = tokio::time::timeout_at(until, changes.changed()).await;
        }
    }

    /// Replaces all pods: after a start, and whenever the watch had to restart.
    pub fn replace_all(&self, pods: Vec<Arc<Pod>>) {
        self.0.watched.store(true, Relaxed);
        self.change(|index, now| index.replace_all(pods, now));
        self.0.expected.store(false, Relaxed);
        self.0.changes.send_replace(());
    }

    /// Records whether the watch works. While it does not, no caller waits for a missing pod.
    pub fn watched(&self, works: bool) {
        self.0.watched.store(works, Relaxed);
        if !works {
            self.0.expected.store(false, Relaxed);
        }
        self.0.changes.send_replace(());
    }

    /// Whether a pod that is not here yet may come soon.
    pub fn is_watched(&self) -> bool {
        self.0.watched.load(Relaxed)
    }

    /// False as long as there is nothing to be found.
    pub fn is_fed(&self) -> bool {
        self.0.any.load(Relaxed)
    }

    /// Changes whenever the index does.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// The pod that has this address. Pods in their node's network are never found by it: the address is shared.
    pub fn by_ip(&self, ip: IpAddr) -> Option<Arc<Pod>> {
        self.find(&Key::Ip(ip.to_canonical()))
    }

    /// By the API object's uid, or by the hash under which the logs of a static pod are stored.
    pub fn by_uid(&self, uid: &str) -> Option<Arc<Pod>> {
        self.find(&Key::Uid(uid))
    }

    /// `0123...` or `containerd://0123...`.
    pub fn by_container(&self, id: &str) -> Option<Arc<Pod>> {
        self.find(&Key::Container(bare(id)))
    }

    pub fn by_name(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.find(&Key::Name(namespace, name))
    }

    /// The container runtime of a node (`containerd`), as any of its containers reported.
    pub fn runtime_of(&self, node: &str) -> Option<Arc<str>> {
        self.read().runtimes.get(node).cloned()
    }

    fn find(&self, key: &Key<'_>) -> Option<Arc<Pod>> {
        if !self.is_fed() {
            return None;
        }
        self.read().find(key)
    }

    fn change(&self, change: impl FnOnce(&mut Index, Instant)) {
        let mut index: RwLockWriteGuard<'_, Index> = self.0.index.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut index, Instant::now());
        drop(index);
        self.0.any.store(true, Relaxed);
        self.0.changes.send_replace(());
    }

    fn read(&self) -> RwLockReadGuard<'_, Index> {
        self.0.index.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A container's id without the name of its runtime.
pub fn bare(id: &str) -> &str {
    id.rsplit_once("://").map_or(id, |(_, id)| id)
}

/// A lookup key of a pod.
#[derive(Clone, Copy, Hash)]
enum Key<'a> {
    Ip(IpAddr),
    Uid(&'a str),
    Container(&'a str),
    Name(&'a str, &'a str),
}

impl Key<'_> {
    fn is_of(&self, pod: &Pod) -> bool {
        match *self {
            Key::Ip(ip) => !pod.host_network && pod.ips.iter().any(|own| own.to_canonical() == ip),
            Key::Uid(uid) => pod.meta.uid == uid || pod.mirror.as_deref() == Some(uid),
            Key::Container(id) => pod.containers.iter().any(|c| bare(&c.id) == id),
            Key::Name(namespace, name) => *pod.meta.key.namespace == *namespace && *pod.meta.key.name == *name,
        }
    }
}

/// All keys of a pod.
fn keys(pod: &Pod) -> impl Iterator<Item = Key<'_>> {
    let ips = pod.ips.iter().filter(|_| !pod.host_network).map(|ip| Key::Ip(ip.to_canonical()));
    let uids = [Some(pod.meta.uid.as_str()), pod.mirror.as_deref()].into_iter().flatten().map(Key::Uid);
    let containers = pod.containers.iter().filter(|c| !c.id.is_empty()).map(|c| Key::Container(bare(&c.id)));
    ips.chain(uids).chain(containers).chain([Key::Name(&pod.meta.key.namespace, &pod.meta.key.name)])
}

/// It will not send again, though its status still shows an address.
fn has_terminated(pod: &Pod) -> bool {
    matches!(pod.phase.as_str(), "Succeeded" | "Failed")
}

struct PodEntry {
    pod: Arc<Pod>,
    /// When it was deleted.
    gone: Option<Instant>,
}

#[derive(Default)]
struct Index {
    seed: RandomState,
    entries: Vec<Option<PodEntry>>,
    free: Vec<u32>,
    by_key: HashMap<u64, u32>,
    /// Deleted pods in the order of their deletion; one that came back stays listed and is skipped.
    gone: VecDeque<(Instant, u32)>,
    runtimes: HashMap<Arc<str>, Arc<str>>,
}

impl Index {
    fn entry(&self, at: u32) -> Option<&PodEntry> {
        self.entries.get(at as usize)?.as_ref()
    }

    fn find(&self, key: &Key<'_>) -> Option<Arc<Pod>> {
        let entry = self.entry(*self.by_key.get(&self.seed.hash_one(key))?)?;
        let is_here = entry.gone.is_none_or(|since| since.elapsed() < KEPT);
        (is_here && key.is_of(&entry.pod)).then(|| entry.pod.clone())
    }

    fn put(&mut self, pod: Arc<Pod>, now: Instant) {
        self.expire(now);
        self.note_runtime(&pod);
        let known = self.by_key.get(&self.seed.hash_one(Key::Uid(&pod.meta.uid))).copied();
        let known =
            known.and_then(|at| Some((at, self.entry(at)?))).filter(|(_, entry)| entry.pod.meta.uid == pod.meta.uid);
        let (at, before) = match known {
            Some((_, entry)) if entry.gone.is_none() && entry.pod == pod => return,
            Some((at, entry)) => (at, Some(entry.pod.clone())),
            None => (self.free.pop().unwrap_or(self.entries.len() as u32), None),
        };
        let entry = Some(PodEntry { pod: pod.clone(), gone: None });
        match self.entries.get_mut(at as usize) {
            Some(place) => *place = entry,
            None => self.entries.push(entry),
        }
        if let Some(before) = &before {
            self.remove_keys(at, before, |key| !key.is_of(&pod));
        }
        for key in keys(&pod) {
            let hash = self.seed.hash_one(key);
            let holder = self.by_key.get(&hash).and_then(|&holder| self.entry(holder));
            let may = holder.is_none_or(|holder| {
                // The pod that got an address last owns it: a change in another field does not reclaim it.
                let is_new = before.as_ref().is_none_or(|before| !key.is_of(before));
                holder.gone.is_some() || has_terminated(&holder.pod) || is_new && !has_terminated(&pod)
            });
            if may {
                self.by_key.insert(hash, at);
            }
        }
    }

    fn remove(&mut self, uid: &str, now: Instant) {
        self.expire(now);
        let Some(&at) = self.by_key.get(&self.seed.hash_one(Key::Uid(uid))) else { return };
        if let Some(Some(entry)) = self.entries.get_mut(at as usize)
            && entry.pod.meta.uid == uid
            && entry.gone.is_none()
        {
            entry.gone = Some(now);
            self.gone.push_back((now, at));
        }
    }

    fn replace_all(&mut self, mut pods: Vec<Arc<Pod>>, now: Instant) {
        self.runtimes.clear(); // nodes come and go as well
        let uids: HashSet<&str> = pods.iter().map(|pod| pod.meta.uid.as_str()).collect();
        let living = self.entries.iter().flatten().filter(|entry| entry.gone.is_none());
        let missing: Vec<Arc<Pod>> =
            living.filter(|entry| !uids.contains(entry.pod.meta.uid.as_str())).map(|entry| entry.pod.clone()).collect();
        missing.iter().for_each(|pod| self.remove(&pod.meta.uid, now));
        // Of two pods with the same address, the younger one owns it.
        pods.sort_by(|a, b| (!has_terminated(a), &a.started).cmp(&(!has_terminated(b), &b.started)));
        pods.into_iter().for_each(|pod| self.put(pod, now));
    }

    /// Evicts pods that were deleted long enough ago.
    fn expire(&mut self, now: Instant) {
        while let Some(&(since, at)) = self.gone.front()
            && (self.gone.len() > KEPT_MAX || now.saturating_duration_since(since) >= KEPT)
        {
            self.gone.pop_front();
            let Some(place) = self.entries.get_mut(at as usize) else { continue };
            if let Some(entry) = place.take_if(|entry| entry.gone == Some(since)) {
                self.remove_keys(at, &entry.pod, |_| true);
                self.free.push(at);
            }
        }
    }

    /// Removes the keys of a pod that `which` selects and that still point to its slot `at`.
    fn remove_keys(&mut self, at: u32, pod: &Pod, which: impl Fn(&Key<'_>) -> bool) {
        for key in keys(pod).filter(which) {
            let hash = self.seed.hash_one(key);
            if self.by_key.get(&hash) == Some(&at) {
                self.by_key.remove(&hash);
            }
        }
    }

    fn note_runtime(&mut self, pod: &Pod) {
        let runtime = pod.containers.iter().find_map(|c| c.id.split_once("://")).map(|(runtime, _)| runtime);
        if let Some(runtime) = runtime
            && self.runtimes.get(&pod.node).is_none_or(|known| **known != *runtime)
        {
            self.runtimes.insert(pod.node.clone(), runtime.into());
        }
    }
}

/// For tests: a running pod `shop/cart-UID` on node `n1` with one container, `web`.
pub fn sample(uid: &str, ip: &str) -> Pod {
    let key = object::Key { namespace: "shop".into(), name: format!("cart-{uid}").into() };
    let container = Container { name: "web".into(), id: format!("containerd://c-{uid}"), ..Container::default() };
    Pod {
        meta: Meta { key, uid: uid.into(), ..Meta::default() },
        node: "n1".into(),
        ips: ip.parse().into_iter().collect(),
        phase: "Running".into(),
        containers: vec![container],
        ..Pod::default()
    }
}

#[cfg(test)]
mod tests;
