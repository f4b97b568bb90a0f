//! Finds the pod that wrote a resource. `docs/guides/kubernetes.md` has the order of the rules.
//!
//! An ambiguous resource gets no pod, because wrong names do more harm than missing ones. The connection's address may
//! be that of a proxy, so it is used only if neither the request nor the resource names another origin.
//!
//! The lookup tries the resource's attributes, then the connection's address, and then a name without a namespace. The
//! *watch* of the Kubernetes API reports a starting pod with a delay, so a failed lookup notes what it could wait for.

use super::identity::{Identity, address};
use pods::hop::Via;
use pods::object::Pod;
use pods::{AddressOwner, NameMatch, PodIndex, Subject};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use telemetry::attribution::{Attribution, RequestAttribution};
use tokio::time::Instant;

/// Istio's sidecar connects to the application of its own pod from these addresses.
const MESH_INBOUND: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(127, 0, 0, 6)), IpAddr::V6(Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 6))];

/// The other end of a request's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    pub address: IpAddr,
    pub via: Via,
}

impl Sender {
    pub fn new(address: IpAddr, via: Via) -> Sender {
        let address = address.to_canonical();
        Sender { address, via: if MESH_INBOUND.contains(&address) { Via::Forwarded } else { via } }
    }
}

/// One attempt to find the pods of a request's resources.
pub struct PodFinder<'a> {
    pub(super) pods: &'a PodIndex,
    sender: Sender,
    /// The sender as it has connected, also once its resources have made it count as a forwarder.
    connection: Sender,
    /// When the request began to wait for the watch, or `None` in its first attempt.
    waiting_since: Option<Instant>,
    /// It is `None` until a resource needs the address of the connection.
    peer: Option<Peer>,
    pub(super) counts: RequestAttribution,
    has_resource_without_pod: bool,
    /// The pods that resources named, which are compared with the pod behind the connection at the end.
    named: Named,
    /// This is read before the lookups, so that a pod that is reported meanwhile is either found or waited for.
    had_starting_pods: bool,
    needs: Needs,
    /// The pods that were found, if a rule depends on them.
    pub(super) found: Option<Vec<Arc<Pod>>>,
    /// The pods that resources have named but that are unknown. They too are collected only if a rule depends on them.
    pub(super) unknown: Vec<Subject>,
}

/// What the watch would have to report for the failed lookups to succeed.
#[derive(Clone, Copy, Default)]
struct Needs {
    /// Whether a resource lacks a pod that may be starting.
    starting_pod: bool,
    /// Whether a resource states an unknown container id, which may be that of a restarted container.
    container: bool,
}

/// Who has the connection's address.
enum Peer {
    /// It passes on the records of others, so its address says nothing about their origin.
    Forwarder,
    Direct(AddressOwner),
}

impl Peer {
    fn look_up(pods: &PodIndex, sender: Sender, waiting_since: Option<Instant>) -> Peer {
        if sender.via == Via::Forwarded {
            return Peer::Forwarder;
        }
        match pods.by_address(sender.address, waiting_since) {
            AddressOwner::Pod(_, role) if role.forwards(sender.via) => Peer::Forwarder,
            owner => Peer::Direct(owner),
        }
    }
}

enum Named {
    None,
    One(Arc<Pod>),
    Several,
}

/// A pod and how it was found, or the reason why none was.
type LookupResult = Result<(Arc<Pod>, Attribution), Attribution>;

impl<'a> PodFinder<'a> {
    fn new(pods: &'a PodIndex, sender: Sender, waiting_since: Option<Instant>, is_required: bool) -> PodFinder<'a> {
        PodFinder {
            pods,
            sender,
            connection: sender,
            waiting_since,
            peer: None,
            counts: RequestAttribution::default(),
            has_resource_without_pod: false,
            named: Named::None,
            had_starting_pods: pods.has_starting_pods(),
            needs: Needs::default(),
            found: is_required.then(Vec::new),
            unknown: Vec::new(),
        }
    }

    /// Runs `work`, which calls [`PodFinder::find`] for each resource of a request.
    ///
    /// If one resource shows that the sender is a forwarder, `work` runs again without using the sender's address.
    /// `is_required` says that a rule depends on the pods, so that `found` and `unknown` are collected.
    pub(super) fn run<T>(
        pods: &'a PodIndex,
        sender: Sender,
        waiting_since: Option<Instant>,
        is_required: bool,
        work: &impl Fn(&mut PodFinder<'_>) -> T,
    ) -> (T, PodFinder<'a>) {
        let mut finder = PodFinder::new(pods, sender, waiting_since, is_required);
        let result = work(&mut finder);
        let has_used_address = finder.counts.count(Attribution::ByAddress) > 0;
        if !has_used_address || !finder.has_seen_other_origin() {
            return (result, finder);
        }

        let forwarder = Sender { via: Via::Forwarded, ..sender };
        let mut retried =
            PodFinder { connection: sender, ..PodFinder::new(pods, forwarder, waiting_since, is_required) };
        let result = work(&mut retried);
        // Only a lookup by the connection's address can notice a restarted container.
        retried.needs.container = finder.needs.container;
        (result, retried)
    }

    /// Whether a later watch event could identify the pod of a resource that has none.
    pub(super) fn may_find_more(&self) -> bool {
        self.needs.container || (self.needs.starting_pod && self.had_starting_pods)
    }

    /// Whether every resource has its pod or is known to have none.
    pub(super) fn is_complete(&self) -> bool {
        !self.needs.container && !self.needs.starting_pod
    }

    /// Whether a resource lacks a pod that a failing watch may have missed.
    pub(super) fn may_lack_pod(&self) -> bool {
        self.needs.starting_pod || self.counts.count(Attribution::UnknownPod) > 0
    }

    /// Whether the connection's address was a pod's until a moment ago.
    pub(super) fn is_contested(&self) -> bool {
        matches!(self.peer, Some(Peer::Direct(AddressOwner::Contested)))
    }

    /// Returns the pod behind the connection, unless it is known to pass on the records of others.
    pub(super) fn sending_pod(&self) -> Option<Arc<Pod>> {
        let Peer::Direct(owner) = Peer::look_up(self.pods, self.connection, self.waiting_since) else { return None };
        pod_of(&owner).ok().cloned()
    }

    pub(super) fn find(&mut self, identity: &Identity<'_>) -> Option<Arc<Pod>> {
        let needs_before = self.needs;
        match self.lookup(identity) {
            Ok((pod, how)) => {
                // The pod is found, so the request need not wait for what an earlier step of the lookup has missed.
                self.needs = needs_before;
                self.note_found(&pod, how);
                Some(pod)
            }
            Err(why) => {
                self.note_not_found(identity, why);
                None
            }
        }
    }

    fn note_found(&mut self, pod: &Arc<Pod>, how: Attribution) {
        self.counts.add(how);
        if let Some(found) = &mut self.found {
            found.push(pod.clone());
        }
        if how != Attribution::ByAddress {
            self.named = match &self.named {
                Named::None => Named::One(pod.clone()),
                Named::One(first) if first.meta.uid == pod.meta.uid => Named::One(pod.clone()),
                _ => Named::Several,
            };
        }
    }

    fn note_not_found(&mut self, identity: &Identity<'_>, why: Attribution) {
        let is_required = self.found.is_some();
        self.counts.add(why);
        self.has_resource_without_pod = true;
        if is_required && let Some(hash) = identity.stated_pod() {
            self.unknown.push(Subject::Stated(hash));
        }
    }

    /// Whether some resource has no pod, or names another pod than the one with the connection's address.
    fn has_seen_other_origin(&self) -> bool {
        if self.has_resource_without_pod {
            return true;
        }
        match (&self.named, &self.peer) {
            (Named::None, _) => false,
            (Named::One(named), Some(Peer::Direct(AddressOwner::Pod(peer, _)))) => named.meta.uid != peer.meta.uid,
            _ => true,
        }
    }

    fn lookup(&mut self, identity: &Identity<'_>) -> LookupResult {
        if let Some(pod) = self.by_attributes(identity) {
            let agrees = identity.agrees_with(&pod);
            return if agrees { Ok((pod, Attribution::ByAttributes)) } else { Err(Attribution::UnknownPod) };
        }
        let why = match self.by_connection(identity) {
            Ok(pod) => return Ok((pod, Attribution::ByAddress)),
            Err(why) => why,
        };
        // No known pod has this container id, so it may belong to one that is starting.
        self.needs.starting_pod |= !identity.container_id.is_empty();
        match self.by_short_name(identity) {
            (NameMatch::One(pod), how) => Ok((pod, how)),
            (NameMatch::Several, _) => Err(Attribution::AmbiguousName),
            (NameMatch::None, _) if identity.names_a_pod() => Err(Attribution::UnknownPod),
            (NameMatch::None, _) => Err(why),
        }
    }

    /// Tries identifiers that are never reused first, and addresses last.
    fn by_attributes(&mut self, identity: &Identity<'_>) -> Option<Arc<Pod>> {
        let pods = self.pods;
        stated(identity.uid)
            .and_then(|uid| pods.by_uid(uid))
            .or_else(|| stated(identity.container_id).and_then(|id| pods.by_container(id)))
            .or_else(|| pods.by_name(stated(identity.namespace)?, stated(identity.pod)?))
            .or_else(|| self.by_stated_address(identity.pod_ip))
            .or_else(|| self.by_stated_address(identity.ip))
    }

    fn by_stated_address(&mut self, text: &str) -> Option<Arc<Pod>> {
        let owner = self.pods.by_address(address(text)?, self.waiting_since);
        self.needs.starting_pod |= may_be_starting_pod(&owner);
        pod_of(&owner).ok().cloned()
    }

    fn by_connection(&mut self, identity: &Identity<'_>) -> Result<Arc<Pod>, Attribution> {
        let Self { pods, sender, waiting_since, .. } = *self;
        let peer = self.peer.get_or_insert_with(|| Peer::look_up(pods, sender, waiting_since));
        let Peer::Direct(owner) = peer else { return Err(Attribution::Forwarded) };

        self.needs.starting_pod |= may_be_starting_pod(owner);
        let pod = pod_of(owner)?;
        if identity.may_come_from(pod) {
            return Ok(pod.clone());
        }
        // The kubelet reports the new id of a restarted container with the same delay as the address of a new pod.
        self.needs.container |= Identity { container_id: "", ..*identity }.may_come_from(pod);
        Err(Attribution::OtherOrigin)
    }

    /// Looks for `k8s.pod.name` without a namespace, or else for `host.name`.
    fn by_short_name(&mut self, identity: &Identity<'_>) -> (NameMatch, Attribution) {
        if let Some(name) = stated(identity.pod) {
            return (self.pods.by_short_name(name, |pod| identity.fits(pod)), Attribution::ByAttributes);
        }
        let found = match identity.short_host() {
            ("" | "localhost", _) => NameMatch::None,
            (host, _) if address(host).is_some() => {
                self.by_stated_address(host).filter(|pod| identity.fits(pod)).map_or(NameMatch::None, NameMatch::One)
            }
            (host, _) => self.pods.by_short_name(host, |pod| identity.names_host_of(pod) && identity.fits(pod)),
        };
        (found, Attribution::ByHostName)
    }
}

/// Returns the owner's pod, or the reason why there is none.
fn pod_of(owner: &AddressOwner) -> Result<&Arc<Pod>, Attribution> {
    match owner {
        AddressOwner::Pod(pod, _) => Ok(pod),
        AddressOwner::Contested | AddressOwner::Ended => Err(Attribution::EndedPod),
        AddressOwner::Unknown | AddressOwner::External => Err(Attribution::UnknownAddress),
        AddressOwner::Node => Err(Attribution::NodeAddress),
    }
}

/// Whether the address may belong to a pod that the watch has not reported yet.
fn may_be_starting_pod(owner: &AddressOwner) -> bool {
    matches!(owner, AddressOwner::Contested | AddressOwner::Ended | AddressOwner::Unknown)
}

fn stated(value: &str) -> Option<&str> {
    Some(value).filter(|value| !value.is_empty())
}
