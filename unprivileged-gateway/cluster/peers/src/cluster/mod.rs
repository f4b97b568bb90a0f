//! Runs the membership protocol of the `cluster` crate over the network.
//!
//! [`transport`] carries gossip, [`seeds`] resolves `join`, and [`engine`] is the event loop. The scrape loop queries
//! [`Cluster`] for owners when targets or members change. [`calls`] brings the two halves of a call together.
//!
//! Limitation: a crashed member's targets are not scraped for some seconds, and after a change a target may be scraped
//! twice.

mod address;
mod backlog;
mod calls;
mod engine;
mod events;
mod first_lists;
mod key_file;
mod older_samples;
mod owners;
mod seeds;
mod status;
#[cfg(test)]
mod tests;
mod transport;
mod watchdog;

pub use calls::CallForwarder;
pub use engine::Engine;
pub use key_file::follow_key_file;
pub use transport::{EXCHANGE_PATH, PACKET_PATH};

use crate::orphans::OrphanedLogs;
use ::cluster::{Member, MemberInfo, MemberState, Name, Node, Refused, Ring, Secret, Settings};
use arc_swap::ArcSwap;
use config::{Config, SecretError, Transport};
use discovery::job::IsBehind;
use discovery::{JobRegistry, MissingLists, TargetOwnership};
use events::EventLog;
use net::bind::BindError;
use net::client_tls::ClientTlsError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use telemetry::Histogram;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a node is still named as missing after it was lost.
pub(crate) const MISSED_FOR: Duration = Duration::from_secs(600);
/// The interval at which the warning about a misconfigured peer is repeated.
const REPEAT_WARNING_AFTER: Duration = Duration::from_secs(60);
/// A gateway that lacks a member contacts it more often than this, so an older refusal says nothing.
const REFUSED_FOR: Duration = Duration::from_secs(30);

/// The reason why this gateway cannot join a cluster. The process then exits.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("cluster.key_file: {0}")]
    Key(#[from] SecretError),
    #[error("cluster.key_file: the key is shorter than {min} bytes; create one with `openssl rand -hex 32`")]
    ShortKey { min: usize },
    #[error("http.tls, which is also used for gossip (cluster.transport: http): {0}")]
    Tls(#[from] ClientTlsError),
    #[error("cluster.advertise: {0}; set it to the address at which other members reach this machine")]
    Address(String),
    #[error("cannot join the cluster: {0}")]
    Other(String),
}

/// The cluster's members, and the targets that this node owns. It is cheap to clone.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    me: Name,
    /// This is `None` on a standalone gateway.
    membership: Option<Membership>,
    table: ArcSwap<MembershipTable>,
    changes: watch::Sender<u64>,
    event_log: Mutex<EventLog>,
    /// The registries of clustered jobs, each with a check whether its scrape loop is behind.
    registries: Mutex<Vec<(JobRegistry, IsBehind)>>,
    missing_lists: MissingLists,
    /// This is `None` on a standalone gateway.
    hand_over: Option<HandOverInfo>,
}

/// This member's hand-over port, its list of orphaned WALs, and its own backlog.
pub struct HandOverInfo {
    /// The UDP port of the hand-over listener, or 0 if there is none.
    pub port: u16,
    pub orphans: OrphanedLogs,
    pub store: store::Store,
    /// The ID of this member's disk, if that goes away with the member.
    pub ephemeral_disk: Option<String>,
    /// Returns the records and stored bytes that would remain on this member's volume if it exited now.
    pub backlog: Box<dyn Fn() -> (u64, u64) + Send + Sync>,
}

/// A member that a query covers.
pub(crate) struct OtherMember {
    pub(crate) name: String,
    pub(crate) incarnation: u64,
    /// The address of its hand-over listener, or why it cannot be asked.
    pub(crate) address: Result<SocketAddr, String>,
    pub(crate) is_leaving: bool,
}

/// State that exists only with a `cluster` section.
struct Membership {
    config: config::Cluster,
    node: Mutex<Node>,
    gossip: Arc<transport::GossipTransport>,
    /// The receiver of the halves of calls that other members send.
    derived: OnceLock<Arc<store::Derived>>,
    /// Wakes the engine after the node was used elsewhere and may have new effects.
    wakeup: Notify,
    /// Counts finished exchanges, so that a task can wait for one.
    received: watch::Sender<u64>,
    origin: Instant,
    /// The configuration is served, so this member may own targets.
    serving: AtomicBool,
    /// The process is shutting down, so this member owns no targets and accepts no hand-overs.
    terminating: AtomicBool,
    /// The departure has been announced, so the node no longer lists other members.
    has_left: AtomicBool,
    /// This member is not ready because it has not found the others yet. Once false, it stays false.
    joining: AtomicBool,
    /// The lists of targets because of which this member is a viewer.
    awaited_lists: Mutex<BTreeSet<String>>,
    /// The addresses of `cluster.join` at which another member is expected, as of the last lookup.
    expected: Mutex<BTreeSet<SocketAddr>>,
    /// The expected hosts that have sent a message with another key, and when they did so last.
    other_keys: Mutex<BTreeMap<IpAddr, Instant>>,
    /// The number of outgoing exchanges in progress.
    calls: AtomicUsize,
    /// The number of datagrams that could not be sent.
    unsent: AtomicU64,
    updates: Histogram,
    last_warned: Mutex<BTreeMap<&'static str, Instant>>,
}

/// The members, and the ownership derived from them.
#[derive(Clone, Debug, Default)]
struct MembershipTable {
    members: Vec<Member>,
    ring: Arc<Ring>,
    idle: Option<InactiveReason>,
}

/// The reason why this member scrapes no clustered targets.
#[derive(Clone, Debug, PartialEq, Eq)]
enum InactiveReason {
    /// The member is starting or stopping, lacks a list of targets, or its watchdog has deactivated it.
    NotReady,
    /// The cluster has fewer members than `cluster.wait_for_size`.
    Waiting { present: usize },
    /// An older member has the same name.
    Conflict(SocketAddr),
}

impl MembershipTable {
    fn of(members: Vec<Member>, conflict: Option<SocketAddr>, size: u32, before: &MembershipTable) -> MembershipTable {
        let at_work = members.iter().filter(|member| member.info.state == MemberState::Participant);
        let names: Vec<Name> = at_work.map(|member| member.info.name.clone()).collect();
        let same = before.ring.participants() == names;
        let ring = if same { before.ring.clone() } else { Arc::new(Ring::new(names)) };
        let is_inactive = members.iter().any(|member| member.is_self && member.info.state != MemberState::Participant);
        let present = members.iter().filter(|member| member.info.state != MemberState::Terminating).count();
        let idle = match conflict {
            Some(other) => Some(InactiveReason::Conflict(other)),
            None if present < size as usize => Some(InactiveReason::Waiting { present }),
            None => is_inactive.then_some(InactiveReason::NotReady),
        };
        MembershipTable { members, ring, idle }
    }
}

impl Cluster {
    /// Creates the state of a standalone gateway, which owns every target. `http` is the address of its web UI.
    pub fn alone(name: &str, http: SocketAddr) -> Cluster {
        let state = MemberState::Participant;
        let info =
            MemberInfo { name: name.into(), addr: http, http, hand_over: 0, state, incarnation: 0, config_hash: 0 };
        let myself = Member { info, is_self: true, rtt: None, since: Duration::ZERO };
        Cluster::new(name.into(), None, MembershipTable::of(vec![myself], None, 0, &MembershipTable::default()), None)
    }

    fn new(
        me: Name,
        membership: Option<Membership>,
        table: MembershipTable,
        hand_over: Option<HandOverInfo>,
    ) -> Cluster {
        Cluster(Arc::new(Inner {
            me,
            membership,
            table: ArcSwap::from_pointee(table),
            changes: watch::Sender::new(0),
            event_log: Mutex::default(),
            registries: Mutex::default(),
            missing_lists: MissingLists::default(),
            hand_over,
        }))
    }

    /// Binds the cluster port if clustering is enabled. [`Engine::run`] then runs the protocol. `http` is the address
    /// of the web UI. It must run inside a tokio runtime.
    pub fn open(
        config: &Config,
        http: SocketAddr,
        undelivered: Option<HandOverInfo>,
    ) -> Result<(Cluster, Option<Engine>), OpenError> {
        let name = &config.node.name;
        let Some(cluster) = config.cluster.as_ref().filter(|cluster| cluster.enabled) else {
            return Ok((Cluster::alone(name, http), None));
        };
        let key = match &cluster.key_file {
            Some(file) => {
                let text = config::Secret::read_key(file)?;
                let short = || OpenError::ShortKey { min: ::cluster::KEY_BYTES_MIN };
                Some(Secret::new(text.expose().as_bytes()).ok_or_else(short)?)
            }
            None => None,
        };
        let seeds = seeds::Seeds::new(config);
        let (wire, listener) = transport::GossipTransport::open(cluster, http, config.http.tls.as_ref())?;
        let addr = address::advertised(cluster, wire.bound(), &seeds.addresses())?;
        let info = MemberInfo {
            name: name.as_str().into(),
            addr,
            http: SocketAddr::new(if http.ip().is_unspecified() { addr.ip() } else { http.ip() }, http.port()),
            hand_over: undelivered.as_ref().map_or(0, |undelivered| undelivered.port),
            state: MemberState::Viewer,
            incarnation: telemetry::unix_ms(),
            config_hash: scrape_config_hash(config),
        };
        let settings = Settings { name: cluster.name.clone(), key, ..Settings::default() };
        let node = Node::new(settings, info.clone(), randomness()?, Duration::ZERO);
        let table = MembershipTable::of(node.members(), None, cluster.wait_for_size, &MembershipTable::default());
        let wire = Arc::new(wire);
        let membership = Membership {
            config: cluster.clone(),
            node: Mutex::new(node),
            gossip: wire.clone(),
            derived: OnceLock::new(),
            wakeup: Notify::new(),
            received: watch::Sender::new(0),
            origin: Instant::now(),
            serving: AtomicBool::new(false),
            terminating: AtomicBool::new(false),
            has_left: AtomicBool::new(false),
            joining: AtomicBool::new(!seeds.is_empty() && !cluster.join_timeout().is_zero()),
            awaited_lists: Mutex::default(),
            expected: Mutex::default(),
            other_keys: Mutex::default(),
            calls: AtomicUsize::new(0),
            unsent: AtomicU64::new(0),
            updates: Histogram::new([0.0001, 0.001, 0.01, 0.1, 1.0]),
            last_warned: Mutex::default(),
        };
        let cluster = Cluster::new(info.name, Some(membership), table, undelivered);
        let engine = Engine::new(cluster.clone(), wire, listener, seeds, addr);
        Ok((cluster, Some(engine)))
    }

    pub fn is_alone(&self) -> bool {
        self.0.membership.is_none()
    }

    /// Whether other members may run on other machines, which is not so if this one is reached on loopback.
    pub fn may_span_machines(&self) -> bool {
        let table = self.0.table.load();
        let is_local = |member: &Member| member.is_self && member.info.addr.ip().to_canonical().is_loopback();
        !self.is_alone() && !table.members.iter().any(is_local)
    }

    /// Lets this member own targets. It is called once the configuration is served.
    pub fn activate(&self) {
        if let Some(membership) = &self.0.membership {
            membership.serving.store(true, Ordering::SeqCst);
            membership.wakeup.notify_one();
        }
    }

    /// Gives up this member's targets at shutdown, and looks for new members more often.
    pub fn deactivate(&self) {
        if let Some(membership) = &self.0.membership {
            membership.terminating.store(true, Ordering::SeqCst);
            membership.wakeup.notify_one();
        }
    }

    /// Returns whether another member would scrape the targets that this one gives up.
    pub fn has_other_participant(&self) -> bool {
        self.0.table.load().ring.participants().iter().any(|name| *name != self.0.me)
    }

    /// Returns whether another member is shutting down and may hand its backlog over.
    pub fn is_member_leaving(&self) -> bool {
        self.0.table.load().members.iter().any(|it| !it.is_self && it.info.state == MemberState::Terminating)
    }

    /// Returns the incarnation that the other members know, or 0 for a standalone gateway.
    pub fn incarnation(&self) -> u64 {
        let table = self.0.table.load();
        table.members.iter().find(|member| member.is_self).map_or(0, |member| member.info.incarnation)
    }

    /// Returns the members that can take over a backlog. Participants come first, in an order that differs for each
    /// leaving node.
    pub fn successors(&self) -> Vec<(String, SocketAddr)> {
        let table = self.0.table.load();
        let takes = |member: &&Member| {
            !member.is_self && member.info.hand_over != 0 && member.info.state != MemberState::Terminating
        };
        let mut all: Vec<&MemberInfo> = table.members.iter().filter(takes).map(|member| &member.info).collect();
        let rank = |name: &str| xxhash_rust::xxh3::xxh3_64(format!("{} {name}", self.0.me).as_bytes());
        all.sort_by_cached_key(|info| (info.state != MemberState::Participant, rank(&info.name)));
        all.iter().map(|info| (info.name.to_string(), SocketAddr::new(info.addr.ip(), info.hand_over))).collect()
    }

    pub(crate) fn name(&self) -> &str {
        &self.0.me
    }

    pub(crate) fn present_members(&self) -> Vec<OtherMember> {
        let table = self.0.table.load();
        let present = table.members.iter().filter(|member| !member.is_self).map(|Member { info, .. }| OtherMember {
            name: info.name.to_string(),
            incarnation: info.incarnation,
            address: match info.hand_over {
                0 => Err("it has no hand-over port".to_owned()),
                port => Ok(SocketAddr::new(info.addr.ip(), port)),
            },
            is_leaving: info.state == MemberState::Terminating,
        });
        present.collect()
    }

    /// Returns the names of the members with which contact was recently lost.
    pub(crate) fn lost_members(&self) -> Vec<String> {
        let since_ms = telemetry::unix_ms().saturating_sub(MISSED_FOR.as_millis() as u64);
        let gone = self.0.event_log.lock().gone_since(since_ms).into_iter();
        gone.filter(|event| event.what == "lost").map(|event| event.member.to_string()).collect()
    }

    /// Returns the members that are away and may return: the names of those that were lost or have left within a day,
    /// and the addresses of `cluster.join` without a member if those are more.
    pub(crate) fn absent_members(&self) -> Vec<String> {
        const DAY_MS: u64 = 86_400_000;
        let Some(membership) = &self.0.membership else { return Vec::new() };
        let gone = self.0.event_log.lock().gone_since(telemetry::unix_ms().saturating_sub(DAY_MS));
        let mut absent: Vec<String> = gone.iter().map(|event| event.member.to_string()).collect();

        let table = self.0.table.load();
        let mut addresses = membership.expected.lock().clone();
        addresses.retain(|at| table.members.iter().all(|member| member.info.addr != *at));
        if addresses.len() > absent.len() {
            absent.extend(addresses.iter().map(SocketAddr::to_string));
        }
        absent
    }

    /// Returns the addresses at which `cluster.join` finds a gateway that is no member, and whose gossip is refused.
    pub fn refused_members(&self) -> Vec<SocketAddr> {
        let Some(membership) = &self.0.membership else { return Vec::new() };
        let table = self.0.table.load();
        let is_member = |at: &SocketAddr| table.members.iter().any(|member| member.info.addr == *at);
        let other_keys = membership.other_keys.lock().clone();
        let has_other_key = |at: &SocketAddr| other_keys.get(&at.ip()).is_some_and(|at| at.elapsed() < REFUSED_FOR);

        let expected = membership.expected.lock();
        expected.iter().filter(|at| !is_member(at) && has_other_key(at)).copied().collect()
    }

    /// Returns true if gossip uses the HTTP port.
    pub fn over_http(&self) -> bool {
        self.0.membership.as_ref().is_some_and(|membership| membership.config.transport == Transport::Http)
    }

    /// Handles a datagram sent as the body of a POST. Returns `None` if this transport is not in use.
    pub fn posted_packet(&self, from: SocketAddr, bytes: &[u8]) -> Option<()> {
        self.over_http().then(|| self.packet(from, bytes))
    }

    /// Handles an exchange request sent as the body of a POST. Returns `None` if this transport is not in use or the
    /// request is refused.
    pub async fn posted_exchange(&self, from: SocketAddr, request: &[u8]) -> Option<Vec<u8>> {
        if self.over_http() { self.exchange(from, request).await } else { None }
    }

    fn packet(&self, from: SocketAddr, bytes: &[u8]) {
        let Some(membership) = &self.0.membership else { return };
        if let Err(why) = membership.node.lock().packet(membership.origin.elapsed(), from, bytes) {
            membership.refused(from, why);
        }
        membership.wakeup.notify_one();
    }

    /// Returns `None` if the request is refused. The peer gets no reason.
    async fn exchange(&self, from: SocketAddr, request: &[u8]) -> Option<Vec<u8>> {
        let membership = self.0.membership.as_ref()?;
        let calls = membership.node.lock().open_calls(request);
        if let Some(calls) = calls {
            let (batch, ticket) = calls.map_err(|why| membership.refused(from, why)).ok()?;
            let is_accepted = match batch.first() {
                Some(&first_lists::QUESTION) => first_lists::answer(&batch, &self.0.missing_lists.names()),
                Some(&older_samples::QUESTION) => self.has_older_samples(&batch).await,
                _ => self.receive_calls(&batch).await,
            };
            return Some(membership.node.lock().seal_receipt(ticket, is_accepted));
        }
        let response = membership.node.lock().exchange(membership.origin.elapsed(), from, request);
        membership.wakeup.notify_one();
        response.map_err(|why| membership.refused(from, why)).ok()
    }

    /// Reloads the node's members after it has reported a change.
    fn refresh(&self) {
        let Some(membership) = &self.0.membership else { return };
        if membership.has_left.load(Ordering::SeqCst) {
            return;
        }
        let begun = Instant::now();
        let (members, conflict) = {
            let node = membership.node.lock();
            (node.members(), node.conflict())
        };
        let before = self.0.table.load_full();
        let table = MembershipTable::of(members, conflict, membership.config.wait_for_size, &before);
        if let Some(hand_over) = &self.0.hand_over {
            hand_over.orphans.set_members(&table.members);
        }
        self.0.event_log.lock().compare(&before.members, &table.members, telemetry::unix_ms());
        if let Some(InactiveReason::Conflict(other)) = &table.idle
            && before.idle != table.idle
        {
            let me = &self.0.me;
            tracing::error!(
                "the older member at {other} is also named {me}, so this gateway scrapes no clustered targets; give \
                 each gateway a unique `node.name`"
            );
        }
        let moved = !Arc::ptr_eq(&before.ring, &table.ring) || before.idle.is_some() != table.idle.is_some();
        if moved && table.idle.is_none() {
            self.expect_new_targets();
        }
        self.0.table.store(Arc::new(table));
        if moved {
            self.0.changes.send_modify(|count| *count += 1);
        }
        membership.updates.observe(begun.elapsed().as_secs_f64());
    }
}

impl TargetOwnership for Cluster {
    fn watch(&self, targets: JobRegistry, is_behind: IsBehind) {
        self.0.registries.lock().push((targets, is_behind));
    }

    fn missing_lists(&self) -> MissingLists {
        self.0.missing_lists.clone()
    }

    fn owns(&self, key: u64) -> bool {
        let table = self.0.table.load();
        table.idle.is_none() && table.ring.owner(key) == Some(&*self.0.me)
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }
}

impl Membership {
    /// Logs a refused message, with a rate limit.
    fn refused(&self, from: SocketAddr, why: Refused) {
        if why == Refused::Seal {
            let expected: BTreeSet<IpAddr> = self.expected.lock().iter().map(SocketAddr::ip).collect();
            let mut other_keys = self.other_keys.lock();
            other_keys.insert(from.ip().to_canonical(), Instant::now());
            other_keys.retain(|host, _| expected.contains(host));
        }

        let is_misconfigured = matches!(why, Refused::Cluster | Refused::Unsealed | Refused::Seal | Refused::Full);
        let now = Instant::now();
        let mut last_warned = self.last_warned.lock();
        if is_misconfigured && last_warned.get(why.reason()).is_none_or(|last| now - *last >= REPEAT_WARNING_AFTER) {
            last_warned.insert(why.reason(), now);
            tracing::warn!("refused gossip from {}: {why}", from.ip());
        } else {
            tracing::debug!("refused gossip from {}: {why}", from.ip());
        }
    }
}

/// Hashes the scrape configuration to detect members that differ. A target that only one of them knows may have no
/// owner.
fn scrape_config_hash(config: &Config) -> u64 {
    let pull = config.profiles.as_ref().and_then(|profiles| profiles.pull.as_ref());
    let text = serde_json::to_vec(&(&config.scrape, pull)).unwrap_or_default();
    xxhash_rust::xxh3::xxh3_64(&text)
}

/// Returns the system's random number generator, because session numbers must be unpredictable.
fn randomness() -> Result<impl FnMut() -> u64 + Send + 'static, OpenError> {
    let source = net::certificate::provider().secure_random;
    source.fill(&mut [0; 8]).map_err(|_| OpenError::Other("the system's random number generator failed".to_owned()))?;
    Ok(move || {
        let mut bytes = [0; 8];
        source.fill(&mut bytes).expect("the random number generator worked at startup");
        u64::from_le_bytes(bytes)
    })
}
