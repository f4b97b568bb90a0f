//! The event loop of a member. It feeds packets, timers and resolved seeds to the `cluster` crate and applies its
//! effects.
//!
//! The loop itself decides only whether this member has joined, and whether it may own targets. Exchanges and lookups
//! run concurrently. It stops after the rest of the gateway, so that a leaving member finds members that start
//! meanwhile.

use super::backlog::BacklogReporter;
use super::first_lists::FirstLists;
use super::seeds::{Lookup, Seeds};
use super::transport::{self, GossipTransport};
use super::watchdog::Watchdog;
use super::{Cluster, Membership};
use ::cluster::{Effect, MemberState, PACKET_BYTES_MAX};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

/// The intervals between lookups of `cluster.join`. They apply while this member starts alone or terminates, while no
/// peer is known, while a peer is missing, and otherwise.
const LOOKUP_URGENT: Duration = Duration::from_secs(1);
const LOOKUP_ALONE: Duration = Duration::from_secs(3);
const LOOKUP_MISSING: Duration = Duration::from_secs(10);
const LOOKUP_STEADY: Duration = Duration::from_secs(60);
/// The maximum number of unknown addresses that are contacted at a time. Those that respond know the others.
const QUERIED_MAX: usize = 8;
/// The interval at which the watchdog, the lists of targets and the backlogs are checked.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The time for gossiping the terminating state, and then for repeatedly announcing the departure.
const TERMINATING: Duration = Duration::from_millis(200);
const ANNOUNCE_LEAVE: Duration = Duration::from_millis(300);

/// The event loop, as prepared by [`Cluster::open`].
pub struct Engine {
    cluster: Cluster,
    gossip: Arc<GossipTransport>,
    listener: Option<TcpListener>,
    seeds: Seeds,
    /// This member's advertised address.
    addr: SocketAddr,
    calls: JoinSet<(SocketAddr, Result<Vec<u8>, String>)>,
    lookups: JoinSet<Lookup>,
    next_lookup: Instant,
    /// The last lookup got all responses that are needed to know which members to expect.
    is_lookup_complete: bool,
    /// The error of the Kubernetes API that was logged last.
    api_error: Option<String>,
    /// A seed was contacted or none is configured, so this member knows whether it is alone.
    introduced: bool,
    requested: bool,
    watchdog: Watchdog,
    first_lists: FirstLists,
    backlog: BacklogReporter,
    next_watch: Instant,
    state: MemberState,
    state_since: Instant,
}

impl Engine {
    pub(super) fn new(
        cluster: Cluster,
        gossip: Arc<GossipTransport>,
        listener: Option<TcpListener>,
        seeds: Seeds,
        addr: SocketAddr,
    ) -> Engine {
        let now = Instant::now();
        Engine {
            cluster,
            gossip,
            listener,
            addr,
            calls: JoinSet::new(),
            lookups: JoinSet::new(),
            next_lookup: now,
            is_lookup_complete: false,
            api_error: None,
            introduced: seeds.is_empty(),
            requested: false,
            seeds,
            watchdog: Watchdog::default(),
            first_lists: FirstLists::new(),
            backlog: BacklogReporter::default(),
            next_watch: now,
            state: MemberState::Viewer,
            state_since: now,
        }
    }

    /// Runs until `stopped` is cancelled, and then announces this member's departure, which takes up to half a second.
    pub async fn run(mut self, stopped: CancellationToken) {
        let cluster = self.cluster.clone();
        let Some(membership) = &cluster.0.membership else { return };
        tracing::info!("cluster: this member is {} at {}", cluster.0.me, self.addr);
        let mut tasks = JoinSet::new();
        tasks.spawn(cluster.clone().ask_for_older_samples());
        if let Some(listener) = self.listener.take() {
            tasks.spawn(transport::serve(listener, cluster.clone()));
        }
        let mut buffer = [0; PACKET_BYTES_MAX + 1];
        while !stopped.is_cancelled() {
            self.apply_effects(membership);
            self.update_joining(membership);
            self.update_role(membership);
            tokio::select! {
                () = stopped.cancelled() => {}
                () = self.step(membership, &mut buffer) => {}
            }
        }
        self.end(membership, &mut buffer).await;
    }

    /// Waits for one event and handles it.
    async fn step(&mut self, membership: &Membership, buffer: &mut [u8; PACKET_BYTES_MAX + 1]) {
        let node = &membership.node;
        let origin = membership.origin;
        let wake = origin + node.lock().next_deadline();
        tokio::select! {
            () = membership.wakeup.notified() => {}
            () = sleep_until(wake) => node.lock().tick(origin.elapsed()),
            (length, from) = self.gossip.receive(buffer) => self.cluster.packet(from, &buffer[..length]),
            Some(Ok((to, response))) = self.calls.join_next(), if !self.calls.is_empty() => {
                if let Err(why) = &response {
                    tracing::debug!("cluster: exchange with {to} failed: {why}");
                }
                node.lock().exchanged(origin.elapsed(), to, response.as_deref().ok());
                membership.received.send_modify(|count| *count += 1);
            }
            Some(Ok(found)) = self.lookups.join_next(), if !self.lookups.is_empty() => {
                self.contact_seeds(membership, found);
            }
            () = sleep_until(self.next_lookup), if self.lookups.is_empty() && !self.seeds.is_empty() => {
                self.lookups.spawn(self.seeds.clone().find(self.gossip.bound(), self.addr));
            }
            () = sleep_until(self.next_watch) => {
                self.next_watch = Instant::now() + WATCH_INTERVAL;
                self.report_backlog(membership);
            }
        }
    }

    fn apply_effects(&mut self, membership: &Membership) {
        let mut changed = false;
        loop {
            let effect = membership.node.lock().poll();
            match effect {
                Some(Effect::Send { to, bytes }) => {
                    if !self.gossip.send(to, bytes) {
                        membership.unsent.fetch_add(1, Ordering::Relaxed);
                    }
                }
                Some(Effect::Exchange { to, request }) => {
                    let gossip = self.gossip.clone();
                    self.calls
                        .spawn(async move { (to, gossip.exchange(to, request).await.map_err(|e| e.to_string())) });
                }
                Some(Effect::Changed) => changed = true,
                Some(Effect::Backlogs(reports)) => {
                    if let Some(hand_over) = &self.cluster.0.hand_over {
                        hand_over.orphans.receive(reports);
                    }
                }
                None => break,
            }
        }
        membership.calls.store(self.calls.len(), Ordering::Relaxed);
        if changed {
            self.cluster.refresh();
            // A new member should know this one's backlog at once.
            self.backlog.expedite();
            self.next_watch = Instant::now();
            self.look_up_within(if self.is_alone() { LOOKUP_ALONE } else { LOOKUP_MISSING });
        }
    }

    /// Sends this member's backlog report if it is due, and checks the other members' backlogs for orphans.
    fn report_backlog(&mut self, membership: &Membership) {
        let Some(hand_over) = &self.cluster.0.hand_over else { return };
        if membership.has_left.load(Ordering::SeqCst) {
            return;
        }
        hand_over.orphans.tick();
        if let Some(reports) = self.backlog.take_due(hand_over, &self.cluster.0.me, self.cluster.incarnation()) {
            membership.node.lock().report_backlogs(&reports);
        }
    }

    fn is_alone(&self) -> bool {
        self.cluster.0.table.load().members.len() < 2
    }

    fn look_up_within(&mut self, time: Duration) {
        self.next_lookup = self.next_lookup.min(Instant::now() + time);
    }

    /// Contacts every address of `cluster.join` that is not a member.
    fn contact_seeds(&mut self, membership: &Membership, lookup: Lookup) {
        let table = self.cluster.0.table.load();
        let known = |at: &SocketAddr| table.members.iter().any(|member| member.info.addr == *at);
        let mut unknown_peers: Vec<SocketAddr> = lookup.addresses.iter().filter(|at| !known(at)).copied().collect();
        *membership.expected.lock() = lookup.expected;
        self.is_lookup_complete = !lookup.is_incomplete;
        if let Some(why) = lookup.api_error.as_ref().filter(|why| self.api_error.as_ref() != Some(why)) {
            tracing::warn!(why, "cluster.join: cannot list the pods; retrying, and using the other entries meanwhile");
        }
        self.api_error = lookup.api_error;
        let is_starting = membership.origin.elapsed() < membership.config.join_timeout();
        let interval = match (table.members.len() < 2, unknown_peers.is_empty()) {
            (true, true) if lookup.is_only_pod => LOOKUP_STEADY,
            (true, _) if is_starting => LOOKUP_URGENT,
            (true, _) => LOOKUP_ALONE,
            (false, true) => LOOKUP_STEADY,
            (false, false) => LOOKUP_MISSING,
        };
        self.next_lookup = Instant::now() + interval;
        self.requested = true;
        if !unknown_peers.is_empty() {
            fastrand::shuffle(&mut unknown_peers);
            unknown_peers.truncate(QUERIED_MAX);
            membership.node.lock().join(membership.origin.elapsed(), &unknown_peers);
        }
    }

    /// Joining ends when a member is found that is not terminating, when no other member is expected, or after
    /// `cluster.join_timeout`.
    fn update_joining(&self, membership: &Membership) {
        if !membership.joining.load(Ordering::SeqCst) {
            return;
        }
        let table = self.cluster.0.table.load();
        let has_met = table.members.iter().any(|one| !one.is_self && one.info.state != MemberState::Terminating);
        let known = |at: &SocketAddr| table.members.iter().any(|member| member.info.addr == *at);
        let is_joined = has_met || (self.is_lookup_complete && membership.expected.lock().iter().all(known));
        let limit = membership.config.join_timeout();
        let is_late = !is_joined && membership.origin.elapsed() >= limit;
        if is_late {
            tracing::warn!(
                "cluster: no other member responded within {}; becoming ready alone and continuing to look for members",
                model::quantity::print_duration(limit)
            );
        }
        membership.joining.store(!is_joined && !is_late, Ordering::SeqCst);
    }

    /// This member is a participant while its configuration is served, the others know about it, it knows their
    /// targets, and the scrape loop keeps up.
    fn update_role(&mut self, membership: &Membership) {
        self.introduced |= !self.is_alone() || (self.requested && self.calls.is_empty());
        let is_terminating = membership.terminating.load(Ordering::SeqCst);
        // A member that leaves has stopped its scrape loops on purpose.
        let behind =
            !is_terminating && self.cluster.0.registries.lock().iter().any(|(_, is_behind)| is_behind(Instant::now()));
        let unfit = self.watchdog.update(Instant::now(), behind);
        let awaited = self.first_lists.awaited(&self.cluster, self.state == MemberState::Participant);
        let fit = self.introduced && membership.serving.load(Ordering::SeqCst) && !unfit && awaited.is_empty();
        *membership.awaited_lists.lock() = awaited;
        if is_terminating {
            self.look_up_within(LOOKUP_URGENT);
            return self.enter(membership, MemberState::Terminating);
        }
        self.enter(membership, if fit { MemberState::Participant } else { MemberState::Viewer });
    }

    fn enter(&mut self, membership: &Membership, state: MemberState) {
        if self.state != state {
            self.state = state;
            self.state_since = Instant::now();
            membership.node.lock().set_state(membership.origin.elapsed(), state);
            self.apply_effects(membership);
        }
    }

    async fn end(&mut self, membership: &Membership, buffer: &mut [u8; PACKET_BYTES_MAX + 1]) {
        self.enter(membership, MemberState::Terminating);
        self.run_for(membership, buffer, TERMINATING.saturating_sub(self.state_since.elapsed())).await;
        self.backlog.expedite();
        self.report_backlog(membership);
        membership.has_left.store(true, Ordering::SeqCst);
        membership.node.lock().leave(membership.origin.elapsed());
        if let Some(hand_over) = &self.cluster.0.hand_over {
            hand_over.orphans.save();
        }
        self.run_for(membership, buffer, ANNOUNCE_LEAVE).await;
    }

    async fn run_for(&mut self, membership: &Membership, buffer: &mut [u8; PACKET_BYTES_MAX + 1], time: Duration) {
        let end = Instant::now() + time;
        self.apply_effects(membership);
        while timeout_at(end, self.step(membership, buffer)).await.is_ok() {
            self.apply_effects(membership);
        }
    }
}
