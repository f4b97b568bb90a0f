//! An index of pods by IP address, uid, container id, name and host name. Discovery fills [`PodIndex`], and enrichment
//! reads it.
//!
//! [`index`] holds the pods and decides who owns an address. [`hop`] recognises pods that forward the records of
//! others, and [`waits`] limits how often a sender waits for the watch. [`chosen`] holds the values that
//! `kubernetes.metadata` adds. [`required`] makes records wait much longer if a rule depends on their pod.
//!
//! # Where to start
//!
//! `hop.rs` decides which pod a forwarded record belongs to, and `chosen.rs` holds the labels that
//! `kubernetes.metadata` selects.

pub mod chosen;
pub mod collectors;
pub mod hop;
mod index;
pub mod meta_labels;
pub mod object;
pub mod own_annotations;
mod required;
mod waits;

pub use index::{AddressOwner, ENDED_GRACE, NameMatch};
pub use required::{PodNeeds, Subject, Waiting};
pub use waits::WAIT_MAX;

use crate::object::{Container, Meta, Pod, bare};
use chosen::ChosenMetadata;
use index::{Index, PodLookupKey};
use model::pod_metadata::{MetadataTarget, SourceObject};
use parking_lot::{Mutex, RwLock};
use required::Requirement;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use waits::Waits;

/// How long startup waits for the first list of pods. The gateway becomes ready within this time even without it.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the index; clones refer to the same one. Without a watch, the index is empty and a query costs one
/// atomic load.
#[derive(Clone, Default)]
pub struct PodIndex(Arc<IndexAndWaits>);

#[derive(Default)]
struct IndexAndWaits {
    /// Whether any pod was ever inserted.
    has_source: AtomicBool,
    /// Whether the first list is pending; see [`PodIndex::expect`].
    expected: AtomicBool,
    expected_until: OnceLock<Instant>,
    /// Whether the watch works, so that waiting for a pod can succeed.
    watched: AtomicBool,
    /// Whether the index has starting pods. This copy can be read without the index's lock.
    has_starting_pods: AtomicBool,
    index: RwLock<Index>,
    /// The pods that an earlier process has known or that were deleted long ago, by the UID of their log files.
    remembered: RwLock<HashMap<String, Arc<Pod>>>,
    waits: Mutex<Waits>,
    chosen: ChosenMetadata,
    /// Whether [`Requirement::needs`] has any target. This copy can be read without its lock.
    has_needs: AtomicBool,
    required: Mutex<Requirement>,
    /// Signals that a record waits for an unknown pod.
    asked: Notify,
    changes: watch::Sender<()>,
}

impl PodIndex {
    /// Adds or updates a pod.
    pub fn put(&self, pod: Arc<Pod>) {
        // Earlier waits for these addresses timed out before this update, so they must not prevent the next one.
        for address in pod.ips.iter().filter(|_| !pod.host_network) {
            self.end_wait(*address);
            self.0.required.lock().forget(*address);
        }
        self.change(|index, now| index.put(pod, now));
    }

    /// Marks a pod as deleted. It is still found for ten minutes, but by its address only for [`ENDED_GRACE`].
    pub fn remove(&self, uid: &str) {
        self.change(|index, now| index.remove(uid, now));
    }

    /// Records that a watch has started. Until its first list arrives, for at most [`FIRST_LIST_TIMEOUT`], incoming
    /// records wait for enrichment.
    pub fn expect(&self) {
        self.0.expected_until.get_or_init(|| Instant::now() + FIRST_LIST_TIMEOUT);
        self.0.expected.store(true, Relaxed);
    }

    /// Whether the first list of pods, or of the namespaces and nodes that are needed, is still pending.
    pub fn is_expected(&self) -> bool {
        (self.0.expected.load(Relaxed) || self.0.chosen.is_awaited()) && {
            let waits = self.0.expected_until.get().is_some_and(|until| Instant::now() < *until);
            if !waits {
                self.0.expected.store(false, Relaxed);
            }
            waits
        }
    }

    /// Waits while the first list is pending.
    pub async fn listed(&self) {
        if !self.is_expected() {
            return;
        }
        let mut changes = self.changes();
        while self.is_expected() {
            let until = self.0.expected_until.get().copied().unwrap_or_else(Instant::now);
            let _ = tokio::time::timeout_at(until, changes.changed()).await;
        }
    }

    /// The values that `kubernetes.metadata` adds to the records of pods.
    pub fn chosen(&self) -> &ChosenMetadata {
        &self.0.chosen
    }

    /// Records that the first list of namespaces or of nodes has arrived or failed.
    pub fn stop_awaiting(&self, object: SourceObject) {
        self.0.chosen.stop_awaiting(object);
        self.0.changes.send_replace(());
    }

    /// Replaces all pods. It is called after a start, and whenever the watch restarts.
    pub fn replace_all(&self, pods: Vec<Arc<Pod>>) {
        self.0.watched.store(true, Relaxed);
        self.change(|index, now| index.replace_all(pods, now));
        self.0.expected.store(false, Relaxed);
        let mut required = self.0.required.lock();
        required.is_listed = true;
        required.pods_arrived();
        drop(required);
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

    /// Whether the watch works, so that a missing pod may appear soon.
    pub fn is_watched(&self) -> bool {
        self.0.watched.load(Relaxed)
    }

    /// Whether the index has ever been updated.
    pub fn has_source(&self) -> bool {
        self.0.has_source.load(Relaxed)
    }

    /// Returns a receiver that is notified of every change.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Returns the owner of an address when a request arrived. `waiting_since` is that time, or `None` for a new
    /// request.
    pub fn by_address(&self, address: IpAddr, waiting_since: Option<Instant>) -> AddressOwner {
        self.0.index.read().owner(address.to_canonical(), waiting_since, self.is_watched())
    }

    /// The pod that has this address now.
    pub fn by_ip(&self, address: IpAddr) -> Option<Arc<Pod>> {
        match self.by_address(address, None) {
            AddressOwner::Pod(pod, _) => Some(pod),
            _ => None,
        }
    }

    /// Whether some pod is starting, so that it may soon report its address and its containers.
    pub fn has_starting_pods(&self) -> bool {
        self.0.has_starting_pods.load(Acquire)
    }

    /// Returns until when a request from `peer` may wait for the watch, or `None` if it should not wait.
    ///
    /// The wait counts as unsuccessful until [`PodIndex::end_wait`] is called for the same address.
    pub fn begin_wait(&self, peer: IpAddr) -> Option<Instant> {
        let starts = self.0.index.read().starts();
        self.is_watched().then(|| self.0.waits.lock().begin(peer.to_canonical(), starts, Instant::now())).flatten()
    }

    /// Lets the next request from `peer` wait again.
    pub fn end_wait(&self, peer: IpAddr) {
        self.0.waits.lock().end(peer.to_canonical());
    }

    /// Finds a pod by its UID, or by the hash under which the logs of a static pod are stored.
    pub fn by_uid(&self, uid: &str) -> Option<Arc<Pod>> {
        self.find(&PodLookupKey::Uid(uid)).or_else(|| self.0.remembered.read().get(uid).cloned())
    }

    /// Returns the pods that the watch has reported, each with whether it has been deleted.
    pub fn all(&self) -> Vec<(Arc<Pod>, bool)> {
        self.0.index.read().all().collect()
    }

    /// Replaces the pods that [`PodIndex::by_uid`] finds even if the watch does not know them.
    pub fn remember(&self, pods: impl Iterator<Item = Arc<Pod>>) {
        let with_uid = |pod: Arc<Pod>| (pod.mirror.clone().unwrap_or_else(|| pod.meta.uid.clone()), pod);
        *self.0.remembered.write() = pods.map(with_uid).collect();
    }

    /// Finds a pod by a container ID, such as `0123...` or `containerd://0123...`.
    pub fn by_container(&self, id: &str) -> Option<Arc<Pod>> {
        self.find(&PodLookupKey::Container(bare(id)))
    }

    pub fn by_name(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.find(&PodLookupKey::Name(namespace, name))
    }

    /// Finds the pod whose name or host name is `name` among those that `accepts` is true for, in any namespace.
    pub fn by_short_name(&self, name: &str, accepts: impl Fn(&Pod) -> bool) -> NameMatch {
        self.0.index.read().by_short_name(name, accepts)
    }

    /// The container runtime of a node (`containerd`), as reported for any of its containers.
    pub fn runtime_of(&self, node: &str) -> Option<Arc<str>> {
        self.0.index.read().runtime_of(node)
    }

    fn find(&self, key: &PodLookupKey<'_>) -> Option<Arc<Pod>> {
        if !self.has_source() {
            return None;
        }
        self.0.index.read().find(key)
    }

    fn change(&self, change: impl FnOnce(&mut Index, Instant)) {
        let mut index = self.0.index.write();
        change(&mut index, Instant::now());
        self.0.has_starting_pods.store(index.has_starting_pods(), Release);
        drop(index);
        self.0.has_source.store(true, Relaxed);
        self.0.changes.send_replace(());
    }
}

/// The waits of the records on whose pods a rule depends.
impl PodIndex {
    pub fn require(&self, needs: PodNeeds) {
        let mut required = self.0.required.lock();
        self.0.has_needs.store(!needs.targets.is_empty(), Relaxed);
        required.needs = needs;
    }

    /// Records whether there is an API server at all. Without one, nothing waits.
    pub fn set_api_off(&self, is_off: bool) {
        self.0.required.lock().is_api_off = is_off;
    }

    /// Records whether the API server refuses a watch for lack of permission.
    pub fn set_forbidden(&self, is_forbidden: bool) {
        self.0.required.lock().is_forbidden = is_forbidden;
    }

    /// Whether a rule for these records depends on their pod. Without any such rule this costs one atomic load.
    pub fn is_required(&self, target: MetadataTarget) -> bool {
        self.0.has_needs.load(Relaxed) && self.0.required.lock().applies_to(target)
    }

    /// Whether a rule for these records reads their pod, even if they do not wait for it.
    pub fn is_read(&self, target: MetadataTarget) -> bool {
        self.0.has_needs.load(Relaxed) && self.0.required.lock().is_read(target)
    }

    /// Whether the namespace or the node of a pod is unknown, although `kubernetes.metadata` reads it.
    pub fn lacks_objects(&self, target: MetadataTarget, pod: Option<&Pod>) -> bool {
        self.chosen().for_target(target).is_some_and(|chosen| chosen.lacks_object(pod))
    }

    /// Whether a list of pods has ever arrived.
    pub fn is_listed(&self) -> bool {
        self.0.required.lock().is_listed
    }

    /// Whether a record must keep waiting for its unknown pod. The caller must ask again at least twice a second.
    pub fn must_wait_for(&self, subject: Subject) -> bool {
        self.ask(|required| required.wait_for_pod(Some(subject), Instant::now()))
    }

    /// Whether all records of pods must keep waiting, because the first list has not arrived.
    pub fn must_wait_for_list(&self) -> bool {
        self.0.has_needs.load(Relaxed)
            && self.ask(|required| {
                let is_needed =
                    !required.is_listed && MetadataTarget::ALL.into_iter().any(|it| required.applies_to(it));
                is_needed && required.wait_for_pod(None, Instant::now())
            })
    }

    fn ask(&self, must_wait: impl FnOnce(&mut Requirement) -> bool) -> bool {
        let asked_at = Instant::now();
        let mut required = self.0.required.lock();
        let must_wait = must_wait(&mut required);
        if required.is_asked_since(asked_at) {
            self.0.asked.notify_one();
        }
        must_wait
    }

    /// Whether a record must keep waiting, because a namespace or a node that it reads is unknown. With `None`, this
    /// asks for their first lists.
    pub fn must_wait_for_objects(&self, target: MetadataTarget, pod: Option<&Pod>) -> bool {
        self.lacks_objects(target, pod) && self.0.required.lock().wait_for_object(Instant::now())
    }

    /// Whether a record of the pod with this uid must keep waiting for anything that a rule depends on.
    pub fn must_wait_for_uid(&self, target: MetadataTarget, uid: &str) -> bool {
        self.is_required(target)
            && match self.by_uid(uid) {
                Some(pod) => self.must_wait_for_objects(target, Some(&pod)),
                None => self.must_wait_for(Subject::Uid(uid.to_owned())),
            }
    }

    /// Records that a namespace or a node has arrived.
    pub fn objects_arrived(&self) {
        self.0.required.lock().objects_arrived();
    }

    /// Waits until a record has lacked its pod for [`WAIT_MAX`], in which a working watch would have reported it.
    pub async fn doubted(&self) {
        /// The records that still wait have asked again within this time.
        const ASKED_WITHIN: Duration = Duration::from_secs(1);
        loop {
            self.0.asked.notified().await;
            tokio::time::sleep(WAIT_MAX).await;
            let mut required = self.0.required.lock();
            if !self.is_watched() || required.is_asked_since(Instant::now() - ASKED_WITHIN) {
                return;
            }
            required.pods_arrived();
        }
    }

    /// Records that a watch which was opened after `opened_after` has reported all that it knows.
    pub fn confirm(&self, opened_after: Instant) {
        self.0.required.lock().confirm(opened_after - WAIT_MAX);
        self.0.changes.send_replace(());
    }

    pub fn waiting(&self) -> Option<Waiting> {
        self.0.required.lock().waiting(Instant::now())
    }
}

/// Returns a running pod `shop/cart-UID` on node `n1` with one container, `web`, for tests.
pub fn sample(uid: &str, ip: &str) -> Pod {
    let key = object::ObjectKey { namespace: "shop".into(), name: format!("cart-{uid}").into() };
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
