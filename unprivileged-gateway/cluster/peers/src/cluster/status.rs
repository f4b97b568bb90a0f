//! The cluster's status for the web UI, `/api/v0/web/*`, `/metrics` and `/-/ready`, and its comparison between members.
//!
//! It is computed on request, which takes milliseconds with ten thousand targets.

use super::{Cluster, InactiveReason, Membership};
use ::cluster::{Member, MemberState, Name};
use api::{ClusterMember, ClusterResponse, HashRing, OrphanedLog, OwnersResponse, Peer, PeerViewDiff, TargetOwner};
use discovery::{Job, Target};
use model::labels::Labels;
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use telemetry::cluster::ClusterSnapshot;
use telemetry::problems::{Finding, Kind, Observations};
use tokio::time::{Instant, timeout_at};

/// The timeout for fetching the other members' views.
const COMPARE_MAX: Duration = Duration::from_millis(2500);
/// The maximum number of targets that one owner query lists.
const MATCHES_MAX: usize = 100;
/// The maximum number of orphaned WALs, or of missing lists, that the notice names.
const NAMED_MAX: usize = 10;
/// A new member has joined and has its lists within this time after it has got its address.
const JOINING: Duration = Duration::from_secs(45);

fn peer(member: &Member) -> Peer {
    let info = &member.info;
    Peer {
        name: info.name.clone(),
        addr: info.addr.to_string(),
        is_self: member.is_self,
        state: info.state.as_str().to_owned(),
    }
}

impl Membership {
    fn lists_notice(&self) -> Option<String> {
        let named: Vec<String> = self.awaited_lists.lock().iter().take(NAMED_MAX).cloned().collect();
        if named.is_empty() {
            return None;
        }
        Some(format!("the other members scrape this member's share of the targets until it has {}", named.join(", ")))
    }
}

impl Cluster {
    /// Returns `None` for a standalone gateway.
    pub fn snapshot(&self) -> Option<ClusterSnapshot> {
        let membership = self.0.membership.as_ref()?;
        let table = self.0.table.load();
        let count = |state| table.members.iter().filter(|member| member.info.state == state).count() as u64;
        let counters = membership.node.lock().counters().clone();
        let state = table.members.iter().find(|member| member.is_self).map_or(MemberState::Viewer, |me| me.info.state);
        Some(ClusterSnapshot {
            name: membership.config.name.clone(),
            state,
            members: [MemberState::Viewer, MemberState::Participant, MemberState::Terminating]
                .map(|state| (state, count(state))),
            counters,
            unsent: membership.unsent.load(Ordering::Relaxed),
            streams: membership.calls.load(Ordering::Relaxed) as u64,
            updates: membership.updates.clone(),
            observers: self.0.registries.lock().len() as u64,
            size_wanted: membership.config.wait_for_size.into(),
            at_work: table.idle.is_none(),
            orphans: self.orphaned_volumes(),
        })
    }

    pub fn peers(&self) -> Vec<Peer> {
        self.members().iter().map(peer).collect()
    }

    /// Returns the members with their current round-trip times.
    fn members(&self) -> Vec<Member> {
        match &self.0.membership {
            Some(membership) => membership.node.lock().members(),
            None => self.0.table.load().members.clone(),
        }
    }

    /// Iterates over all known targets, so it must be called where blocking is allowed.
    pub fn shown(&self) -> ClusterResponse {
        let table = self.0.table.load_full();
        let members = self.members();
        let ring = &*table.ring;
        let mut owned = HashMap::<&str, usize>::new();
        let mut targets = 0;
        self.each_target(|job, target| {
            if job.shares(target) {
                targets += 1;
                if let Some(owner) = ring.owner(target.key) {
                    *owned.entry(owner).or_default() += 1;
                }
            }
        });
        let work = members.iter().find(|member| member.is_self).map(|me| me.info.config_hash);
        let row = |member: &Member| ClusterMember {
            peer: peer(member),
            http: member.info.http.to_string(),
            rtt_ms: member.rtt.map(|rtt| rtt.as_secs_f64() * 1000.0),
            incarnation: member.info.incarnation,
            owned_targets: owned.get(&*member.info.name).copied().unwrap_or_default(),
            share: ring.share(&member.info.name),
            same_work: Some(member.info.config_hash) == work,
        };
        ClusterResponse {
            peers: members.iter().map(row).collect(),
            ring: HashRing { tokens: ring.tokens(), version_hash: format!("{:016x}", ring.version_hash()) },
            me: self.0.me.clone(),
            targets,
            enabled: self.0.membership.is_some(),
            name: self.0.membership.as_ref().map(|membership| membership.config.name.clone()).unwrap_or_default(),
            notice: self.notice(),
            events: self.0.event_log.lock().events(),
            orphans: self.orphans(),
        }
    }

    fn orphans(&self) -> Vec<OrphanedLog> {
        self.0.hand_over.as_ref().map(|hand_over| hand_over.orphans.all()).unwrap_or_default()
    }

    /// Returns the orphans whose volume can return.
    fn orphaned_volumes(&self) -> Vec<OrphanedLog> {
        self.orphans().into_iter().filter(|orphan| !orphan.is_lost).collect()
    }

    /// Reports why this member scrapes no clustered targets, or may scrape the wrong ones.
    pub fn observe(&self, observed: &mut Observations) {
        if let Some(notice) = self.targets_notice() {
            let remedy = if self.0.membership.as_ref().and_then(Membership::lists_notice).as_ref() == Some(&notice) {
                "Let this member read those lists. Its other problems and its log have the errors."
            } else {
                "Check that the other members run, reach this one, and have the same name and key of the cluster."
            };
            observed.add(Finding::new(Kind::ClusterIncomplete, "cluster", notice, remedy).after(JOINING));
        }
    }

    /// Whether a member of this name takes part in the work, and so is neither starting nor stopping.
    pub fn has_participant(&self, name: &str) -> bool {
        let table = self.0.table.load();
        table.members.iter().any(|member| *member.info.name == *name && member.info.state == MemberState::Participant)
    }

    fn each_target(&self, mut visit: impl FnMut(&Job, &Target)) {
        let registries: Vec<_> = self.0.registries.lock().iter().map(|(registry, _)| registry.clone()).collect();
        for job in registries.iter().flat_map(|registry| registry.jobs().into_values()) {
            for target in &job.targets {
                visit(&job, target);
            }
        }
    }

    /// Returns why this member is not ready. If a roll-out continued now, it could stop the only member that knows the
    /// others, or the targets.
    pub fn awaited(&self) -> Option<String> {
        let membership = self.0.membership.as_ref()?;
        if !membership.joining.load(Ordering::SeqCst) {
            return membership.lists_notice().filter(|_| membership.origin.elapsed() < JOINING);
        }
        let limit = model::quantity::print_duration(membership.config.join_timeout());
        Some(format!("joining: waiting for other members of the cluster for at most {limit} (cluster.join_timeout)"))
    }

    /// Returns a warning about the cluster for the operator. The member stays ready, because OTLP intake is not
    /// sharded.
    pub fn notice(&self) -> Option<String> {
        [self.targets_notice(), self.orphans_notice()]
            .into_iter()
            .flatten()
            .reduce(|one, other| format!("{one}; {other}"))
    }

    fn orphans_notice(&self) -> Option<String> {
        let orphans = Some(self.orphaned_volumes()).filter(|orphans| !orphans.is_empty())?;
        let describe = |orphan: &OrphanedLog| {
            format!("{} ({} {})", orphan.node, orphan.records, if orphan.records == 1 { "record" } else { "records" })
        };
        let mut named: Vec<String> = orphans.iter().take(NAMED_MAX).map(describe).collect();
        if orphans.len() > named.len() {
            named.push(format!("and {} more", orphans.len() - named.len()));
        }
        Some(format!(
            "undelivered records remain on the volumes of departed members until a member with the same name starts \
             on them: {}",
            named.join(", ")
        ))
    }

    /// Returns why this member scrapes no clustered targets, or may scrape the wrong ones.
    fn targets_notice(&self) -> Option<String> {
        let membership = self.0.membership.as_ref()?;
        let table = self.0.table.load();
        let present = |at: &SocketAddr| table.members.iter().any(|member| member.info.addr == *at);
        let missing = Vec::from_iter(membership.expected.lock().iter().filter(|at| !present(at)).copied());
        let (absent, first) = (missing.len(), missing.first().map(SocketAddr::to_string).unwrap_or_default());
        match &table.idle {
            Some(InactiveReason::Conflict(other)) => Some(format!(
                "the member at {other} is also named {}, so this gateway scrapes no clustered targets; give each \
                 gateway a unique node.name",
                self.0.me
            )),
            Some(InactiveReason::Waiting { present }) => Some(format!(
                "the cluster has {present} of {} required members, so clustered targets are not scraped \
                 (cluster.wait_for_size)",
                membership.config.wait_for_size
            )),
            _ if table.members.len() < 2 && absent > 0 => Some(format!(
                "alone in the cluster, but {absent} more expected (cluster.join); {first} does not respond"
            )),
            Some(InactiveReason::NotReady) => membership
                .lists_notice()
                .or_else(|| Some("this member currently scrapes no clustered targets".to_owned())),
            None if absent > 0 => Some(format!(
                "{absent} of the addresses behind cluster.join did not respond, such as {first}; if a gateway runs \
                 there, the network is partitioned, and both sides scrape every target"
            )),
            None => None,
        }
    }

    /// Returns the owners of the targets that have at least these labels.
    pub fn owners(&self, labels: &Labels) -> OwnersResponse {
        let table = self.0.table.load_full();
        let owner = |key| table.ring.owner(key).map(Name::from);
        let mut matches = Vec::new();
        let mut total = 0;
        self.each_target(|job, target| {
            let has = |(name, value): (&str, &str)| match name {
                "__address__" => *target.address == *value,
                _ => target.labels.get(name) == value,
            };
            if !labels.is_empty() && labels.iter().all(has) {
                total += 1;
                if matches.len() < MATCHES_MAX {
                    let clustered = job.shares(target);
                    let url = target.masked_url();
                    let labels = config::SecretMask::default().apply(&target.labels.to_string());
                    let owner = if clustered { owner(target.key) } else { None };
                    matches.push(TargetOwner { owner, clustered, job: job.id.clone(), url, labels });
                }
            }
        });
        let would = if total == 0 { owner(labels.hash_of(|name| !name.starts_with("__meta_"))) } else { None };
        OwnersResponse { matches, total, would }
    }

    /// Queries the views of all members concurrently, and waits for at most [`COMPARE_MAX`].
    pub async fn compare(&self) -> Vec<PeerViewDiff> {
        let Some(membership) = &self.0.membership else { return Vec::new() };
        let mut received = membership.received.subscribe();
        let requested = membership.origin.elapsed();
        let end = Instant::now() + COMPARE_MAX;
        membership.node.lock().request_views(requested);
        membership.wakeup.notify_one();
        loop {
            let peer_views = self.peer_views(membership, requested);
            let all = peer_views.iter().all(|view| view.answered);
            if all || !matches!(timeout_at(end, received.changed()).await, Ok(Ok(()))) {
                return peer_views;
            }
        }
    }

    fn peer_views(&self, membership: &Membership, requested: Duration) -> Vec<PeerViewDiff> {
        let (members, views) = {
            let node = membership.node.lock();
            (node.members(), node.views())
        };
        let ours: BTreeMap<Name, MemberState> =
            members.iter().map(|member| (member.info.name.clone(), member.info.state)).collect();
        let one = |member: &Member| {
            let of = member.info.name.clone();
            let view = views.iter().find(|view| view.of == of && view.at >= requested);
            compare(of, &ours, view.map(|view| view.members.as_slice()))
        };
        members.iter().filter(|member| !member.is_self).map(one).collect()
    }
}

fn compare(of: Name, ours: &BTreeMap<Name, MemberState>, theirs: Option<&[(Name, MemberState)]>) -> PeerViewDiff {
    let Some(theirs) = theirs else {
        return PeerViewDiff { of, answered: false, misses: Vec::new(), adds: Vec::new(), differs: Vec::new() };
    };
    let theirs: BTreeMap<Name, MemberState> = theirs.iter().cloned().collect();
    let only = |one: &BTreeMap<Name, MemberState>, other: &BTreeMap<Name, MemberState>| -> Vec<Name> {
        one.keys().filter(|name| !other.contains_key(*name)).cloned().collect()
    };
    let differs = theirs.iter().filter_map(|(name, state)| {
        let here = ours.get(name).filter(|here| *here != state)?;
        Some((name.clone(), state.as_str(), here.as_str()))
    });
    PeerViewDiff {
        of,
        answered: true,
        misses: only(ours, &theirs),
        adds: only(&theirs, ours),
        differs: differs.collect(),
    }
}
