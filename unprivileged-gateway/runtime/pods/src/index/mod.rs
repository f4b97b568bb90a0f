//! The pods and their lookup keys.
//!
//! Keys are seeded 64-bit hashes that are verified against the [`Pod`], so ten thousand pods cost about 2 MiB on top of
//! their objects. Two keys with the same hash (1 in 10^10 at that size) hide each other. A deleted pod is kept for its
//! late records, unless another pod takes over its key. Addresses are reused, so a pod loses its address soon after it
//! terminates.

use crate::hop::Role;
use crate::object::Pod;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a deleted pod is still found, for its last spans and for log files that are read late.
pub(crate) const DELETED_RETENTION: Duration = Duration::from_secs(600);
/// The maximum number of deleted pods that are still found; the oldest are evicted first.
pub(crate) const DELETED_MAX: usize = 4_096;
/// How long a pod that has terminated or was deleted is still found by its address, for its last requests.
pub const ENDED_GRACE: Duration = Duration::from_secs(5);

/// The result of a lookup by address.
#[derive(Clone, Debug)]
pub enum AddressOwner {
    Pod(Arc<Pod>, Role),
    /// A pod has just released the address, and a starting pod may have taken it.
    Contested,
    /// The address belonged to a pod that has terminated.
    Ended,
    /// The address belongs to a node. The node's programs and all pods with `hostNetwork` share it.
    Node,
    /// No pod has reported the address, but one could have it.
    Unknown,
    /// The address is public and outside the networks of all pods.
    External,
}

/// The result of a lookup by a name that several namespaces may have.
#[derive(Clone, Debug)]
pub enum NameMatch {
    One(Arc<Pod>),
    Several,
    None,
}

/// A lookup key that belongs to one pod at a time.
#[derive(Clone, Copy, Hash)]
pub(crate) enum PodLookupKey<'a> {
    Ip(IpAddr),
    Uid(&'a str),
    Container(&'a str),
    Name(&'a str, &'a str),
}

impl PodLookupKey<'_> {
    fn is_of(&self, pod: &Pod) -> bool {
        match *self {
            PodLookupKey::Ip(ip) => !pod.host_network && pod.has_address(ip),
            PodLookupKey::Uid(uid) => pod.meta.uid == uid || pod.mirror.as_deref() == Some(uid),
            PodLookupKey::Container(id) => pod.container_by_id(id).is_some(),
            PodLookupKey::Name(namespace, name) => *pod.meta.key.namespace == *namespace && *pod.meta.key.name == *name,
        }
    }
}

fn keys(pod: &Pod) -> impl Iterator<Item = PodLookupKey<'_>> {
    let ips = pod.ips.iter().filter(|_| !pod.host_network).map(|ip| PodLookupKey::Ip(ip.to_canonical()));
    let uids = [Some(pod.meta.uid.as_str()), pod.mirror.as_deref()].into_iter().flatten().map(PodLookupKey::Uid);
    let containers = pod.containers.iter().flat_map(|container| container.ids()).map(PodLookupKey::Container);
    ips.chain(uids).chain(containers).chain([PodLookupKey::Name(&pod.meta.key.namespace, &pod.meta.key.name)])
}

/// The pod's name, and its host name if that differs.
fn short_names(pod: &Pod) -> impl Iterator<Item = &str> {
    let name = &*pod.meta.key.name;
    [name].into_iter().chain(pod.own_hostname().filter(|hostname| *hostname != name))
}

fn node_addresses(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    pod.host_ip.iter().chain(pod.ips.iter().filter(|_| pod.host_network)).map(IpAddr::to_canonical)
}

/// Returns the first 8 bits of a public IPv4 address or the first 16 of a public IPv6 address, and `None` for other
/// addresses.
fn public_network(address: IpAddr) -> Option<u16> {
    match address {
        IpAddr::V4(v4) => {
            let [first, second, ..] = v4.octets();
            // RFC 6598 and the reserved class E are common for pods.
            let is_shared = first == 100 && second & 0xc0 == 64 || first >= 240;
            (!(v4.is_private() || v4.is_loopback() || is_shared)).then_some(first.into())
        }
        IpAddr::V6(v6) => Some(v6.segments()[0]).filter(|first| first & 0xe000 == 0x2000),
    }
}

/// Whether a pod can still send.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lifecycle {
    Running,
    /// The watch reported the pod's termination at this time.
    EndedAt(Instant),
    /// A list showed the pod as terminated, possibly long ago.
    Ended,
}

struct PodEntry {
    pod: Arc<Pod>,
    role: Role,
    lifecycle: Lifecycle,
    deleted_at: Option<Instant>,
}

impl PodEntry {
    fn is_findable(&self) -> bool {
        self.deleted_at.is_none_or(|since| since.elapsed() < DELETED_RETENTION)
    }

    fn is_starting(&self) -> bool {
        self.lifecycle == Lifecycle::Running && self.pod.is_starting()
    }
}

#[derive(Default)]
pub(crate) struct Index {
    seed: RandomState,
    entries: Vec<Option<PodEntry>>,
    free: Vec<u32>,
    by_key: HashMap<u64, u32>,
    by_short_name: HashMap<u64, Vec<u32>>,
    /// Deleted pods in the order of their deletion; one that reappeared stays listed and is skipped.
    deleted: VecDeque<(Instant, u32)>,
    runtimes: HashMap<Arc<str>, Arc<str>>,
    /// The addresses of nodes, each with the number of references from entries.
    node_addresses: HashMap<IpAddr, u32>,
    /// The values of [`public_network`] that pods have had.
    public_networks: HashSet<u16>,
    /// This field counts the pods that are starting now, and the next one all that have ever started.
    starting: usize,
    starts: u64,
}

impl Index {
    fn entry(&self, at: u32) -> Option<&PodEntry> {
        self.entries.get(at as usize)?.as_ref()
    }

    fn entry_of(&self, key: &PodLookupKey<'_>) -> Option<&PodEntry> {
        let entry = self.entry(*self.by_key.get(&self.seed.hash_one(key))?)?;
        (entry.is_findable() && key.is_of(&entry.pod)).then_some(entry)
    }

    pub(crate) fn find(&self, key: &PodLookupKey<'_>) -> Option<Arc<Pod>> {
        self.entry_of(key).map(|entry| entry.pod.clone())
    }

    /// Returns the owner of an address. `is_watched` is true if the index would learn of a pod that has taken it over.
    pub(crate) fn owner(&self, address: IpAddr, waiting_since: Option<Instant>, is_watched: bool) -> AddressOwner {
        let entry = self.entry_of(&PodLookupKey::Ip(address));
        let found = |entry: &PodEntry| AddressOwner::Pod(entry.pod.clone(), entry.role);
        match entry.map(|entry| (entry, entry.lifecycle)) {
            Some((entry, Lifecycle::Running)) => found(entry),
            _ if self.node_addresses.contains_key(&address) => AddressOwner::Node,
            // The request predates the termination. A short job reports its address and its termination together.
            Some((entry, Lifecycle::EndedAt(end))) if waiting_since.is_some_and(|since| since < end) => found(entry),
            Some((entry, Lifecycle::EndedAt(end)))
                if is_watched && waiting_since.unwrap_or_else(Instant::now) < end + ENDED_GRACE =>
            {
                if self.has_starting_pods() { AddressOwner::Contested } else { found(entry) }
            }
            Some(_) => AddressOwner::Ended,
            None if public_network(address).is_none_or(|network| self.public_networks.contains(&network)) => {
                AddressOwner::Unknown
            }
            None => AddressOwner::External,
        }
    }

    pub(crate) fn by_short_name(&self, name: &str, accepts: impl Fn(&Pod) -> bool) -> NameMatch {
        let slots = self.by_short_name.get(&self.seed.hash_one(name)).into_iter().flatten();
        let mut matching = slots.filter_map(|at| self.entry(*at)).filter(|entry| {
            entry.is_findable() && short_names(&entry.pod).any(|own| own == name) && accepts(&entry.pod)
        });
        let Some(mut newest) = matching.next() else { return NameMatch::None };
        for other in matching {
            if other.pod.meta.key != newest.pod.meta.key {
                return NameMatch::Several;
            }
            // A StatefulSet's pod was created again under the same name.
            if newest.deleted_at.is_some_and(|at| other.deleted_at.is_none_or(|later| later > at)) {
                newest = other;
            }
        }
        NameMatch::One(newest.pod.clone())
    }

    pub(crate) fn runtime_of(&self, node: &str) -> Option<Arc<str>> {
        self.runtimes.get(node).cloned()
    }

    /// Returns the pods that can be found, each with whether it has been deleted.
    pub(crate) fn all(&self) -> impl Iterator<Item = (Arc<Pod>, bool)> {
        let entries = self.entries.iter().flatten().filter(|entry| entry.is_findable());
        entries.map(|entry| (entry.pod.clone(), entry.deleted_at.is_some()))
    }

    pub(crate) fn has_starting_pods(&self) -> bool {
        self.starting > 0
    }

    /// A counter that increases whenever another pod begins to start.
    pub(crate) fn starts(&self) -> u64 {
        self.starts
    }

    pub(crate) fn put(&mut self, pod: Arc<Pod>, now: Instant) {
        self.insert(pod, now, Lifecycle::EndedAt(now));
    }

    pub(crate) fn remove(&mut self, uid: &str, now: Instant) {
        self.delete(uid, now, Lifecycle::EndedAt(now));
    }

    pub(crate) fn replace_all(&mut self, mut pods: Vec<Arc<Pod>>, now: Instant) {
        self.runtimes.clear(); // Nodes may have been removed too.
        let uids: HashSet<&str> = pods.iter().map(|pod| pod.meta.uid.as_str()).collect();
        let existing = self.entries.iter().flatten().filter(|entry| entry.deleted_at.is_none());
        let missing: Vec<Arc<Pod>> = existing
            .filter(|entry| !uids.contains(entry.pod.meta.uid.as_str()))
            .map(|entry| entry.pod.clone())
            .collect();
        for pod in &missing {
            self.delete(&pod.meta.uid, now, Lifecycle::Ended);
        }
        // Of two pods with the same address, the newer one owns it.
        pods.sort_by(|a, b| (!a.has_ended(), &a.started).cmp(&(!b.has_ended(), &b.started)));
        for pod in pods {
            self.insert(pod, now, Lifecycle::Ended);
        }
    }

    fn slot_of(&self, uid: &str) -> Option<u32> {
        let at = *self.by_key.get(&self.seed.hash_one(PodLookupKey::Uid(uid)))?;
        self.entry(at).filter(|entry| entry.pod.meta.uid == uid).map(|_| at)
    }

    /// Adds or updates a pod. `end` becomes its lifecycle state if this is the first report of its termination.
    fn insert(&mut self, pod: Arc<Pod>, now: Instant, end: Lifecycle) {
        self.expire(now);
        self.record_runtime(&pod);
        let known = self.slot_of(&pod.meta.uid);
        if known.and_then(|at| self.entry(at)).is_some_and(|entry| entry.deleted_at.is_none() && entry.pod == pod) {
            return;
        }
        let at = known.or_else(|| self.free.pop()).unwrap_or(self.entries.len() as u32);
        let before = self.take(at);
        let lifecycle = match before.as_ref().map(|before| before.lifecycle) {
            _ if !pod.has_ended() => Lifecycle::Running,
            None | Some(Lifecycle::Running) => end,
            Some(ended) => ended,
        };
        let entry = PodEntry { pod: pod.clone(), role: Role::of(&pod), lifecycle, deleted_at: None };
        self.starts += u64::from(entry.is_starting() && !before.as_ref().is_some_and(PodEntry::is_starting));
        self.place(at, entry);
        if let Some(before) = &before {
            self.remove_keys(at, &before.pod, |key| !key.is_of(&pod));
        }
        for key in keys(&pod) {
            let hash = self.seed.hash_one(key);
            let holder = self.by_key.get(&hash).and_then(|&holder| self.entry(holder));
            // The pod that got a key last owns it, so a change in another field does not reclaim it.
            let is_new = before.as_ref().is_none_or(|before| !key.is_of(&before.pod));
            let takes_over = holder.is_none_or(|holder| match (holder.lifecycle, lifecycle) {
                (Lifecycle::Running, Lifecycle::Running) => is_new,
                (Lifecycle::Running, _) => false,
                (_, Lifecycle::Running) => true,
                _ => is_new,
            });
            if takes_over {
                self.by_key.insert(hash, at);
            }
        }
    }

    fn delete(&mut self, uid: &str, now: Instant, end: Lifecycle) {
        self.expire(now);
        let Some(at) = self.slot_of(uid) else { return };
        let Some(Some(entry)) = self.entries.get_mut(at as usize) else { return };
        if entry.deleted_at.is_none() {
            self.starting -= usize::from(entry.is_starting());
            entry.deleted_at = Some(now);
            if entry.lifecycle == Lifecycle::Running {
                entry.lifecycle = end;
            }
            self.deleted.push_back((now, at));
        }
    }

    /// Evicts pods that were deleted long enough ago.
    fn expire(&mut self, now: Instant) {
        while let Some(&(since, at)) = self.deleted.front()
            && (self.deleted.len() > DELETED_MAX || now.saturating_duration_since(since) >= DELETED_RETENTION)
        {
            self.deleted.pop_front();
            if self.entry(at).is_some_and(|entry| entry.deleted_at == Some(since))
                && let Some(entry) = self.take(at)
            {
                self.remove_keys(at, &entry.pod, |_| true);
                self.free.push(at);
            }
        }
    }

    /// Fills an empty slot and adds the entry to the tables that several pods share.
    fn place(&mut self, at: u32, entry: PodEntry) {
        self.starting += usize::from(entry.is_starting());
        for name in short_names(&entry.pod) {
            self.by_short_name.entry(self.seed.hash_one(name)).or_default().push(at);
        }
        for address in node_addresses(&entry.pod) {
            *self.node_addresses.entry(address).or_default() += 1;
        }
        // Nodes count too, since the first pod that this gateway sees may get an address near theirs.
        let addresses = entry.pod.ips.iter().chain(&entry.pod.host_ip);
        self.public_networks.extend(addresses.filter_map(|address| public_network(address.to_canonical())));
        match self.entries.get_mut(at as usize) {
            Some(slot) => *slot = Some(entry),
            None => self.entries.push(Some(entry)),
        }
    }

    /// Reverses [`Index::place`].
    fn take(&mut self, at: u32) -> Option<PodEntry> {
        let entry = self.entries.get_mut(at as usize)?.take()?;
        self.starting -= usize::from(entry.is_starting());
        for name in short_names(&entry.pod) {
            if let Entry::Occupied(mut slots) = self.by_short_name.entry(self.seed.hash_one(name)) {
                slots.get_mut().retain(|slot| *slot != at);
                if slots.get().is_empty() {
                    slots.remove();
                }
            }
        }
        for address in node_addresses(&entry.pod) {
            if let Entry::Occupied(mut references) = self.node_addresses.entry(address) {
                *references.get_mut() -= 1;
                if *references.get() == 0 {
                    references.remove();
                }
            }
        }
        Some(entry)
    }

    /// Removes the keys of a pod that `is_selected` selects and that still point to its slot `at`.
    fn remove_keys(&mut self, at: u32, pod: &Pod, is_selected: impl Fn(&PodLookupKey<'_>) -> bool) {
        for key in keys(pod).filter(is_selected) {
            let hash = self.seed.hash_one(key);
            if self.by_key.get(&hash) == Some(&at) {
                self.by_key.remove(&hash);
            }
        }
    }

    fn record_runtime(&mut self, pod: &Pod) {
        let runtime = pod.containers.iter().find_map(|c| c.id.split_once("://")).map(|(runtime, _)| runtime);
        if let Some(runtime) = runtime
            && self.runtimes.get(&pod.node).is_none_or(|known| **known != *runtime)
        {
            self.runtimes.insert(pod.node.clone(), runtime.into());
        }
    }
}

#[cfg(test)]
mod tests;
