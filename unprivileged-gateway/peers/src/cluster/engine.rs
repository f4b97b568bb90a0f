//! The event loop of a member: feeds packets, timers and resolved seeds to the crate `cluster` and performs its actions.
//!
//! It decides only whether this member is fit to own targets. Exchanges and DNS lookups run concurrently.

use super::seeds::Seeds;
use super::transport::{self, GossipTransport};
use super::watchdog::Watchdog;
use super::{Cluster, Membership, lock};
use ::cluster::{Effect, MemberState, PACKET_BYTES_MAX};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Interval between lookups of `cluster.join`: while no peer is known, while a peer is missing, and otherwise.
const LOOK_ALONE: Duration = Duration::from_secs(3);
const LOOK_MISSING: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_secs(60);
/// Maximum number of unknown addresses contacted at a time; those that answer know the others.
const QUERIED_MAX: usize = 8;
/// Interval of the watchdog's checks.
const WATCH: Duration = Duration::from_secs(1);
/// Time to gossip the terminating state, and then the departure, which is repeated.
const TERMINATING: Duration = Duration::from_millis(200);
const ANNOUNCE_LEAVE: Duration = Duration::from_millis(300);

/// The event loop, as prepared by [`Cluster::open`].
pub struct Engine {
    cluster: Cluster,
    wire: Arc<GossipTransport>,
    listener: Option<TcpListener>,
    seeds: Seeds,
    /// Our own address, as the others know it.
    addr: SocketAddr,
    calls: JoinSet<(SocketAddr, Result<Vec<u8>, String>)>,
    looks: JoinSet<BTreeSet<SocketAddr>>,
    next_look: Instant,
    /// A seed was contacted, or there is none: from then on this member knows whether it is alone.
    introduced: bool,
    requested: bool,
    watchdog: Watchdog,
    next_watch: Instant,
    state: MemberState,
}

impl Engine {
    pub(super) fn new(
        cluster: Cluster,
        wire: GossipTransport,
        listener: Option<TcpListener>,
        seeds: Seeds,
        addr: SocketAddr,
    ) -> Engine {
        let now = Instant::now();
        Engine {
            cluster,
            wire: Arc::new(wire),
            listener,
            addr,
            calls: JoinSet::new(),
            looks: JoinSet::new(),
            next_look: now,
            introduced: seeds.is_empty(),
            requested: false,
            seeds,
            watchdog: Watchdog::default(),
            next_watch: now,
            state: MemberState::Viewer,
        }
    }

    /// Until `stopped` is true; then this member announces its departure, which takes half a second.
    pub async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        let cluster = self.cluster.clone();
        let Some(membership) = &cluster.0.membership else { return };
        tracing::info!("cluster: this member is {} at {}", cluster.0.me, self.addr);
        let mut endpoint = JoinSet::new();
        if let Some(listener) = self.listener.take() {
            endpoint.spawn(transport::answer(listener, cluster.clone()));
        }
        let mut buffer = [0; PACKET_BYTES_MAX + 1];
        while !*stopped.borrow_and_update() {
            self.carry_out(membership);
            self.update_role(membership);
            tokio::select! {
                // A dropped sender also means stop.
                changed = stopped.changed() => if changed.is_err() { break },
                () = self.step(membership, &mut buffer) => {}
            }
        }
        self.end(membership, &mut buffer).await;
    }

    /// Waits for one event and handles it.
    async fn step(&mut self, membership: &Membership, buffer: &mut [u8; PACKET_BYTES_MAX + 1]) {
        let (node, origin) = (&membership.node, membership.origin);
        let wake = origin + lock(node).next_deadline();
        tokio::select! {
            () = membership.wakeup.notified() => {}
            () = sleep_until(wake) => lock(node).tick(origin.elapsed()),
            (length, from) = self.wire.receive(buffer) => self.cluster.packet(from, &buffer[..length]),
            Some(Ok((to, answer))) = self.calls.join_next(), if !self.calls.is_empty() => {
                if let Err(why) = &answer {
                    tracing::debug!("cluster: exchange with {to} failed: {why}");
                }
                lock(node).exchanged(origin.elapsed(), to, answer.as_deref().map_err(Clone::clone));
                membership.received.send_modify(|count| *count += 1);
            }
            Some(Ok(found)) = self.looks.join_next(), if !self.looks.is_empty() => self.contact_seeds(membership, found),
            () = sleep_until(self.next_look), if self.looks.is_empty() && !self.seeds.is_empty() => {
                self.looks.spawn(self.seeds.clone().find(self.wire.bound().port()));
            }
            () = sleep_until(self.next_watch) => self.next_watch = Instant::now() + WATCH,
        }
    }

    fn carry_out(&mut self, membership: &Membership) {
        let mut changed = false;
        loop {
            let todo = lock(&membership.node).poll();
            match todo {
                Some(Effect::Send { to, bytes }) => {
                    if !self.wire.send(to, bytes) {
                        membership.unsent.fetch_add(1, Ordering::Relaxed);
                    }
                }
                Some(Effect::Exchange { to, request }) => {
                    let wire = self.wire.clone();
                    self.calls.spawn(async move { (to, wire.exchange(to, request).await) });
                }
                Some(Effect::Changed) => changed = true,
                None => break,
            }
        }
        membership.calls.store(self.calls.len(), Ordering::Relaxed);
        if changed {
            self.cluster.refresh();
            if self.is_alone() {
                self.next_look = self.next_look.min(Instant::now() + LOOK_ALONE);
            }
        }
    }

    fn is_alone(&self) -> bool {
        self.cluster.0.table.load().members.len() < 2
    }

    /// Contacts every address of `cluster.join` that is not a member.
    fn contact_seeds(&mut self, membership: &Membership, found: BTreeSet<SocketAddr>) {
        let table = self.cluster.0.table.load();
        let others: BTreeSet<SocketAddr> = found.into_iter().filter(|at| *at != self.addr).collect();
        let known = |at: &SocketAddr| table.members.iter().any(|member| member.info.addr == *at);
        let mut unknown_peers: Vec<SocketAddr> = others.iter().filter(|at| !known(at)).copied().collect();
        *lock(&membership.expected) = others;
        let pace = match unknown_peers.is_empty() {
            _ if table.members.len() < 2 => LOOK_ALONE,
            true => LOOK,
            false => LOOK_MISSING,
        };
        self.next_look = Instant::now() + pace;
        self.requested = true;
        if !unknown_peers.is_empty() {
            fastrand::shuffle(&mut unknown_peers);
            unknown_peers.truncate(QUERIED_MAX);
            lock(&membership.node).join(membership.origin.elapsed(), &unknown_peers);
        }
    }

    /// Participant while the configuration is served, the others know of us, and the scrape loop keeps up.
    fn update_role(&mut self, membership: &Membership) {
        self.introduced |= !self.is_alone() || (self.requested && self.calls.is_empty());
        let behind = lock(&self.cluster.0.rounds).iter().any(|(_, is_behind)| is_behind(Instant::now()));
        let unfit = self.watchdog.look(Instant::now(), behind);
        let fit = self.introduced && membership.serving.load(Ordering::SeqCst) && !unfit;
        self.enter(membership, if fit { MemberState::Participant } else { MemberState::Viewer });
    }

    fn enter(&mut self, membership: &Membership, state: MemberState) {
        if self.state != state {
            self.state = state;
            lock(&membership.node).set_state(membership.origin.elapsed(), state);
            self.carry_out(membership);
        }
    }

    async fn end(&mut self, membership: &Membership, buffer: &mut [u8; PACKET_BYTES_MAX + 1]) {
        self.enter(membership, MemberState::Terminating);
        self.run_for(membership, buffer, TERMINATING).await;
        lock(&membership.node).leave(membership.origin.elapsed());
        self.run_for(membership, buffer, ANNOUNCE_LEAVE).await;
    }

    async fn run_for(&mut self, membership: &Membership, buffer: &mut [u8; PACKET_BYTES_MAX + 1], time: Duration) {
        let end = Instant::now() + time;
        self.carry_out(membership);
        while timeout_at(end, self.step(membership, buffer)).await.is_ok() {
            self.carry_out(membership);
        }
    }
}
