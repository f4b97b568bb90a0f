//! A whole cluster in one process, in virtual time; the same seed gives the same run, byte for byte.
//!
//! Host clocks have offsets and drift; datagrams are lost, duplicated, delayed and reordered; streams are slow under
//! packet loss, are refused by a dead process, and time out at a dead machine. A host can be frozen and resumed later.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use cluster::{Effect, MemberInfo, MemberState, Name, Node, Ring, Secret, Settings};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// The size of the IPv4 and UDP headers.
const DATAGRAM_HEADERS: u64 = 28;
/// The size of all headers of one short TCP connection, including handshake and teardown. Each side sends half of them.
const STREAM_HEADERS: u64 = 500;
/// The timeout of an exchange.
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// A SplitMix64 generator.
#[derive(Clone)]
pub(crate) struct Prng(pub u64);

impl Prng {
    pub(crate) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.roll() % n
    }

    pub(crate) fn chance(&mut self, one_in_a_thousand: u64) -> bool {
        self.below(1000) < one_in_a_thousand
    }

    pub(crate) fn between(&mut self, least: Duration, most: Duration) -> Duration {
        least + Duration::from_micros(self.below((most - least).as_micros() as u64 + 1))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct NetworkConditions {
    /// This field and the next are the numbers of lost and duplicated datagrams per thousand.
    pub(crate) loss: u64,
    pub(crate) duplicates: u64,
    pub(crate) delay: (Duration, Duration),
    /// Whether all datagrams are lost while streams work.
    pub(crate) streams_only: bool,
    /// The pairs (from, to) between which all traffic is blocked.
    pub(crate) cut: BTreeSet<(usize, usize)>,
}

impl Default for NetworkConditions {
    fn default() -> NetworkConditions {
        NetworkConditions { loss: 0, duplicates: 0, delay: (MS / 4, MS), streams_only: false, cut: BTreeSet::new() }
    }
}

pub(crate) struct Host {
    pub(crate) addr: SocketAddr,
    pub(crate) node: Option<Node>,
    /// The number of starts so far. Events for an earlier start are not delivered.
    start_count: u32,
    /// The host's clock shows `offset + time * (1 + drift / 1e6)`.
    offset: Duration,
    drift: u64,
    frozen_until: Duration,
    /// Events received while it was frozen.
    waiting: Vec<Event>,
    tick_at: Duration,
    /// The number of bytes sent, including headers.
    pub(crate) sent: u64,
    /// Reports that it has received and not yet read.
    pub(crate) backlogs: Vec<cluster::BacklogReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Tick { at: usize, start_count: u32 },
    Packet { to: usize, from: SocketAddr, bytes: Vec<u8> },
    Request { to: usize, from: usize, start_count: u32, request: Vec<u8> },
    Response { to: usize, start_count: u32, with: SocketAddr, response: Result<Vec<u8>, String> },
    Participate { at: usize, start_count: u32 },
    End { at: usize, start_count: u32 },
    Thaw { at: usize },
}

pub(crate) struct SimNetwork {
    pub(crate) now: Duration,
    pub(crate) hosts: Vec<Host>,
    pub(crate) net: NetworkConditions,
    pub(crate) rng: Prng,
    pub(crate) settings: Settings,
    /// Everything that was sent, for tests that send it again.
    pub(crate) recording: Option<Vec<(usize, SocketAddr, Vec<u8>)>>,
    pub(crate) trace: bool,
    events: BinaryHeap<Reverse<(Duration, u64, Event)>>,
    count: u64,
    /// A counter that increases when a node's view of the members changes, or a process starts or exits.
    changes: u64,
}

impl SimNetwork {
    pub(crate) fn new(seed: u64, size: usize) -> SimNetwork {
        let mut rng = Prng(seed);
        let hosts = (0..size).map(|at| Host {
            addr: SocketAddr::from((Ipv4Addr::new(10, 0, (at / 250) as u8, (at % 250 + 1) as u8), 7946)),
            node: None,
            start_count: 0,
            offset: Duration::from_secs(rng.below(1_000_000)),
            drift: rng.below(500),
            frozen_until: Duration::ZERO,
            waiting: Vec::new(),
            tick_at: Duration::MAX,
            sent: 0,
            backlogs: Vec::new(),
        });
        let key = Secret::new(*b"the key of a simulated cluster");
        SimNetwork {
            hosts: hosts.collect(),
            now: Duration::ZERO,
            net: NetworkConditions::default(),
            settings: Settings { name: "sim".into(), key, ..Settings::default() },
            recording: None,
            trace: false,
            events: BinaryHeap::new(),
            count: 0,
            changes: 0,
            rng,
        }
    }

    /// Starts a node that has all hosts as seeds, and becomes a participant a moment later. Its clock may have gone
    /// backwards.
    pub(crate) fn start(&mut self, at: usize) {
        let mut random = Prng(self.rng.roll());
        let clock = 1_700_000_000_000 + self.now.as_millis() as u64 - self.rng.below(600_000);
        let all: Vec<SocketAddr> = self.hosts.iter().map(|host| host.addr).collect();
        let host = &mut self.hosts[at];
        host.start_count += 1;
        host.tick_at = Duration::MAX;
        host.waiting.clear();
        host.backlogs.clear();
        let info = MemberInfo {
            name: format!("node-{at}").into(),
            addr: host.addr,
            http: SocketAddr::new(host.addr.ip(), 12345),
            hand_over: 7947,
            state: MemberState::Viewer,
            incarnation: clock,
            config_hash: 7,
        };
        let start_count = host.start_count;
        let now = self.clock(at);
        let mut node = Node::new(self.settings.clone(), info, move || random.roll(), now);
        node.join(now, &all);
        self.hosts[at].node = Some(node);
        self.changes += 1;
        self.emit(at, "starts");
        let soon = self.rng.between(MS, SECOND);
        self.after(soon, Event::Participate { at, start_count });
        self.drain(at);
    }

    /// Kills the process without notice.
    pub(crate) fn crash(&mut self, at: usize) {
        self.emit(at, "crashes");
        self.hosts[at].node = None;
        self.changes += 1;
    }

    /// Announces the departure; the process exits afterwards.
    pub(crate) fn leave(&mut self, at: usize) {
        self.emit(at, "leaves");
        self.with(at, |node, now| node.leave(now));
        let start_count = self.hosts[at].start_count;
        self.after(Node::LEAVE_DURATION + MS, Event::End { at, start_count });
    }

    /// Suspends the process for `length`. Incoming events are queued meanwhile.
    pub(crate) fn freeze(&mut self, at: usize, length: Duration) {
        self.emit(at, "freezes");
        self.hosts[at].frozen_until = self.now + length;
        self.after(length, Event::Thaw { at });
    }

    /// Partitions the hosts in `half` from the others.
    pub(crate) fn split(&mut self, half: &[usize]) {
        for a in 0..self.hosts.len() {
            for b in 0..self.hosts.len() {
                if half.contains(&a) != half.contains(&b) {
                    self.net.cut.insert((a, b));
                }
            }
        }
        if self.trace {
            println!("{:>10.3?} {half:?} cut off", self.now);
        }
    }

    pub(crate) fn living(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|at| self.hosts[*at].node.is_some()).collect()
    }

    pub(crate) fn run_for(&mut self, length: Duration) {
        let end = self.now + length;
        while self.step(end) {}
        self.now = end;
    }

    /// Runs until `done` is true, and returns the elapsed time, or `None` if that takes longer than `limit`.
    pub(crate) fn run_until(&mut self, limit: Duration, done: impl Fn(&SimNetwork) -> bool) -> Option<Duration> {
        let start = self.now;
        let end = self.now + limit;
        let mut looked = None;
        while looked == Some(self.changes) || !done(self) {
            looked = Some(self.changes);
            if !self.step(end) {
                self.now = end;
                return None;
            }
        }
        Some(self.now - start)
    }

    /// Whether all live nodes see exactly the live nodes, all as participants.
    pub(crate) fn agrees(&self) -> bool {
        let living = self.living();
        living.iter().all(|at| {
            let members = self.hosts[*at].node.as_ref().expect("the node is running").members();
            members.len() == living.len()
                && members.iter().all(|member| {
                    member.info.state == MemberState::Participant
                        && living.iter().any(|other| self.hosts[*other].addr == member.info.addr)
                })
        })
    }

    /// Whether a target has no owner, and whether one has several.
    pub(crate) fn unowned_and_shared(&self) -> (bool, bool) {
        let mut claims = [0; 64];
        let mut rings: BTreeMap<Vec<Name>, Ring> = BTreeMap::new();
        for node in self.hosts.iter().filter_map(|host| host.node.as_ref()) {
            let members = node.members();
            let participants = members.iter().filter(|member| member.info.state == MemberState::Participant);
            let names: Vec<Name> = participants.map(|member| member.info.name.clone()).collect();
            let ring = rings.entry(names.clone()).or_insert_with(|| Ring::new(names));
            let myself = members.iter().find(|member| member.is_self).map(|member| &*member.info.name);
            for (target, claims) in (0..).zip(&mut claims) {
                *claims += u32::from(ring.owner(Prng(target).roll()) == myself);
            }
        }
        (claims.contains(&0), claims.iter().any(|claims| *claims > 1))
    }

    /// Runs until a node's view changes, or for `limit`.
    pub(crate) fn run_until_change(&mut self, limit: Duration) {
        let seen = self.changes;
        self.run_until(limit, |world| world.changes != seen);
    }

    /// Whether host `a` does not list host `b` as a member.
    pub(crate) fn misses(&self, a: usize, b: usize) -> bool {
        let node = self.hosts[a].node.as_ref();
        node.is_none_or(|node| node.members().iter().all(|member| member.info.addr != self.hosts[b].addr))
    }

    /// Whether all members have removed this host.
    pub(crate) fn all_miss(&self, gone: usize) -> bool {
        let addr = self.hosts[gone].addr;
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        nodes.flat_map(Node::members).all(|member| member.info.addr != addr || member.is_self)
    }

    pub(crate) fn with<T>(&mut self, at: usize, call: impl FnOnce(&mut Node, Duration) -> T) -> T {
        let now = self.clock(at);
        let outcome = call(self.hosts[at].node.as_mut().expect("the node is running"), now);
        self.drain(at);
        outcome
    }

    fn clock(&self, at: usize) -> Duration {
        let host = &self.hosts[at];
        host.offset + self.now + self.now * host.drift as u32 / 1_000_000
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.count += 1;
        self.events.push(Reverse((self.now + delay, self.count, event)));
    }

    fn step(&mut self, end: Duration) -> bool {
        if self.events.peek().is_none_or(|Reverse((at, ..))| *at > end) {
            return false;
        }
        let Some(Reverse((at, _, event))) = self.events.pop() else { return false };
        self.now = at;
        self.dispatch(event);
        true
    }

    fn dispatch(&mut self, event: Event) {
        let at = match &event {
            Event::Tick { at, .. } | Event::Participate { at, .. } | Event::End { at, .. } | Event::Thaw { at } => *at,
            Event::Packet { to, .. } | Event::Request { to, .. } | Event::Response { to, .. } => *to,
        };
        if self.now < self.hosts[at].frozen_until {
            return self.hosts[at].waiting.push(event);
        }
        let is_running =
            |start_count: &u32| self.hosts[at].start_count == *start_count && self.hosts[at].node.is_some();
        match event {
            // A timer that was reset since is ignored.
            Event::Tick { start_count, .. } if is_running(&start_count) && self.hosts[at].tick_at <= self.now => {
                self.hosts[at].tick_at = Duration::MAX;
                self.with(at, |node, now| node.tick(now));
            }
            Event::Participate { start_count, .. } if is_running(&start_count) => {
                self.with(at, |node, now| node.set_state(now, MemberState::Participant));
            }
            Event::End { start_count, .. } if is_running(&start_count) => self.crash(at),
            Event::Packet { from, bytes, .. } if self.hosts[at].node.is_some() => {
                let refused = self.with(at, |node, now| node.packet(now, from, &bytes));
                if let (true, Err(why)) = (self.trace, refused) {
                    println!("{:>10.3?} node-{at} rejects a packet from {from}: {}", self.now, why.reason());
                }
            }
            Event::Request { from, start_count, request, .. } => self.respond(at, from, start_count, &request),
            Event::Response { start_count, with, response, .. } if is_running(&start_count) => {
                self.with(at, |node, now| node.exchanged(now, with, response.as_deref().ok()));
            }
            Event::Thaw { .. } => {
                // The order in which a woken process checks its sockets and its clock is undefined.
                let mut waiting = std::mem::take(&mut self.hosts[at].waiting);
                while !waiting.is_empty() {
                    let next = self.rng.below(waiting.len() as u64) as usize;
                    self.dispatch(waiting.remove(next));
                }
            }
            _ => {}
        }
    }

    fn respond(&mut self, at: usize, from: usize, start_count: u32, request: &[u8]) {
        let with = self.hosts[at].addr;
        let client = self.hosts[from].addr;
        let response = match self.hosts[at].node {
            None => Err("connection refused".to_owned()),
            Some(_) => self.with(at, |node, now| node.exchange(now, client, request)).map_err(|why| {
                if self.trace {
                    println!("{:>10.3?} node-{at} rejects a request from node-{from}: {}", self.now, why.reason());
                }
                "closed without a response".to_owned()
            }),
        };
        if self.net.cut.contains(&(at, from)) {
            return;
        }
        self.hosts[at].sent += STREAM_HEADERS / 2 + response.as_ref().map_or(0, Vec::len) as u64;
        let latency = self.stream_delay();
        self.after(latency, Event::Response { to: from, start_count, with, response });
    }

    /// Returns the one-way delay of a stream. Each lost segment adds a retransmission.
    fn stream_delay(&mut self) -> Duration {
        let (least, most) = self.net.delay;
        let mut latency = self.rng.between(least, most);
        while self.rng.chance(self.net.loss) {
            latency += 200 * MS;
        }
        latency
    }

    /// Performs a node's effects, and sets its timer.
    fn drain(&mut self, at: usize) {
        while let Some(effect) = self.hosts[at].node.as_mut().and_then(Node::poll) {
            match effect {
                Effect::Send { to, bytes } => self.post(at, to, bytes),
                Effect::Exchange { to, request } => {
                    let start_count = self.hosts[at].start_count;
                    self.hosts[at].sent += STREAM_HEADERS / 2 + request.len() as u64;
                    let late = Event::Response { to: at, start_count, with: to, response: Err("timed out".to_owned()) };
                    let other = self.hosts.iter().position(|host| host.addr == to);
                    match other.filter(|other| !self.net.cut.contains(&(at, *other))) {
                        // The handshake precedes the request.
                        Some(other) => {
                            let latency = self.stream_delay() + self.stream_delay() + self.stream_delay();
                            self.after(latency, Event::Request { to: other, from: at, start_count, request });
                        }
                        None => self.after(STREAM_TIMEOUT, late.clone()),
                    }
                    self.after(STREAM_TIMEOUT, late);
                }
                Effect::Backlogs(reports) => self.hosts[at].backlogs.extend(reports),
                Effect::Changed => {
                    self.changes += 1;
                    self.show(at);
                }
            }
        }
        let Some(node) = &self.hosts[at].node else { return };
        let wake = node.next_deadline();
        let host = &self.hosts[at];
        let ahead = wake.saturating_sub(self.clock(at)) + Duration::from_micros(1);
        if self.now + ahead < host.tick_at {
            let start_count = host.start_count;
            self.hosts[at].tick_at = self.now + ahead;
            self.after(ahead, Event::Tick { at, start_count });
        }
    }

    fn post(&mut self, at: usize, to: SocketAddr, bytes: Vec<u8>) {
        self.hosts[at].sent += DATAGRAM_HEADERS + bytes.len() as u64;
        let from = self.hosts[at].addr;
        let Some(other) = self.hosts.iter().position(|host| host.addr == to) else { return };
        if let Some(recording) = &mut self.recording {
            recording.push((other, from, bytes.clone()));
        }
        if self.net.streams_only || self.net.cut.contains(&(at, other)) {
            return;
        }
        for _ in 0..1 + u64::from(self.rng.chance(self.net.duplicates)) {
            if !self.rng.chance(self.net.loss) {
                let (least, most) = self.net.delay;
                let latency = self.rng.between(least, most);
                self.after(latency, Event::Packet { to: other, from, bytes: bytes.clone() });
            }
        }
    }

    fn show(&self, at: usize) {
        if let (true, Some(node)) = (self.trace, &self.hosts[at].node) {
            let members = node.members();
            let words = members
                .iter()
                .map(|m| format!("{}:{}", m.info.name.trim_start_matches("node-"), &m.info.state.as_str()[..1]));
            println!("{:>10.3?} node-{at} sees {}", self.now, words.collect::<Vec<_>>().join(" "));
        }
    }

    fn emit(&self, at: usize, what: &str) {
        if self.trace {
            println!("{:>10.3?} node-{at} {what}", self.now);
        }
    }
}
