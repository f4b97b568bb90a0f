//! Tests that each of a thousand targets has exactly one owner among six gateways, while one is killed, one leaves, and
//! the network is partitioned and repaired.
//!
//! Ownership is read from the gateways and from the targets' request log. Detection times come from each gateway's own
//! event list, and are only printed. The simulation in the crate `cluster` checks their limits on a simulated clock.

use e2e::dns::{Dns, DnsRecord};
use e2e::gateway::{Gateway, Setup};
use e2e::{eventually, free_address, free_port, http, now_ms, print_line, skip};
use loadgen::targets::{self, Targets};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const MEMBERS: usize = 6;
const TARGETS: usize = 1000;
const INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Member {
    pub(super) setup: Setup,
    pub(super) gateway: Gateway,
}

fn get(at: SocketAddr, path: &str) -> Value {
    let response = http::get(at, path).expect("send the HTTP request");
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.json()
}

/// Configures a gateway that gossips at `gossip`, contacts every address in `join`, and reads its targets from `file`.
fn setup(name: &str, gossip: SocketAddr, join: &[SocketAddr], key: &Path, file: &Path) -> Setup {
    let seconds = INTERVAL.as_secs();
    let join = join.iter().map(|at| format!("'{at}'")).collect::<Vec<_>>().join(", ");
    let extra = format!(
        "cluster: {{ name: c1, listen: '{gossip}', join: [ {join} ], key_file: {} }}\n\
         scrape: {{ files: {{ web: {{ paths: [ '{}' ], interval: {seconds}s, timeout: 1s }} }} }}\nlocal_view: {{}}\n",
        key.display(),
        file.display()
    );
    Setup { name: name.to_owned(), extra, ..Setup::default() }
}

impl Member {
    pub(super) fn wait(&mut self) {
        self.gateway.wait_ready(TIMEOUT);
    }

    fn cluster(&self) -> Value {
        get(self.setup.http, "/api/v0/web/cluster")
    }

    /// Returns the names of the participants that this member sees.
    pub(super) fn sees(&self) -> BTreeSet<String> {
        let peers = get(self.setup.http, "/api/v0/web/peers");
        let peers = peers
            .as_array()
            .expect("the value should be an array")
            .iter()
            .filter(|peer| peer["state"] == "participant");
        peers.map(|peer| peer["name"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// Returns the URLs that this member scrapes.
    pub(super) fn scraped_urls(&self) -> Vec<String> {
        let targets = get(self.setup.http, "/api/v1/targets?state=active");
        let targets = targets["data"]["activeTargets"].as_array().expect("the value should be an array").iter();
        targets.map(|target| target["scrapeUrl"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// Returns the time at which this member recorded the event `what` for `member`.
    fn learnt(&self, member: &str, what: &str) -> Option<u64> {
        let cluster = self.cluster();
        let mut events = cluster["events"].as_array()?.iter();
        events.find(|event| event["member"] == member && event["what"] == what)?["at_ms"].as_u64()
    }
}

/// Returns how long after `at_ms` the last member recorded the event `what` for the departed member.
pub(super) fn known_after(members: &[Member], gone: &str, what: &str, at_ms: u64) -> Duration {
    // Ignore events from an earlier departure of the same member.
    let since = |member: &Member| member.learnt(gone, what).filter(|learnt| *learnt >= at_ms);
    let learnt = |member: &Member| eventually("the member detects the departure", TIMEOUT, || since(member));
    Duration::from_millis(members.iter().map(learnt).max().unwrap_or(u64::MAX).saturating_sub(at_ms))
}

pub(super) fn names(members: &[Member]) -> BTreeSet<String> {
    members.iter().map(|member| member.setup.name.clone()).collect()
}

/// Waits until all members see each other and every target has exactly one owner.
fn agree(members: &[Member]) {
    let all = names(members);
    eventually("all members see each other", TIMEOUT, || members.iter().all(|member| member.sees() == all));
    let mut last = 0;
    eventually("each target has one owner", TIMEOUT, || {
        let mut requested = BTreeMap::<String, usize>::new();
        for url in members.iter().flat_map(Member::scraped_urls) {
            *requested.entry(url).or_default() += 1;
        }
        last = requested.len();
        requested.len() == TARGETS && requested.values().all(|times| *times == 1)
    });
    // An alert compares these metrics. A target with no owner or two owners changes the sum.
    for Member { setup, .. } in members {
        assert_eq!(setup.metric("bulkhead_cluster_targets", ""), Some(TARGETS as f64));
    }
    let owned = members.iter().filter_map(|member| member.setup.metric("bulkhead_cluster_targets_owned", ""));
    assert_eq!(owned.sum::<f64>(), TARGETS as f64);
}

/// Checks in the targets' request log that, over three intervals, each target was scraped by exactly one member.
fn each_scraped_by_one(fixture: &Targets) {
    let begun = Instant::now();
    fixture.forget();
    let report = eventually("three scrapes of every target", TIMEOUT, || {
        let report = fixture.report(INTERVAL).remove("Bulkhead").unwrap_or_default();
        if report.targets as usize == TARGETS && report.fewest >= 3 { Ok(report) } else { Err(report) }
    });

    // One owner scrapes once in each interval that has begun, and one earlier scrape may have arrived late.
    let scrapes_max = begun.elapsed().as_secs() / INTERVAL.as_secs() + 2;
    assert!(report.most <= scrapes_max, "more than {scrapes_max} scrapes of one target: {report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_join_kill_leave_each_of_a_thousand_targets_has_one_owner() {
    let options = targets::Options { count: TARGETS, series: 1, ..targets::Options::default() };
    let fixture = Targets::start(options).await.expect("start the test server");
    let stored = e2e::Scratch::default();
    let key = stored.path().join("key");
    let file = stored.path().join("targets.json");
    std::fs::write(&key, "a key that all six of them know").expect("write the file");
    std::fs::write(&file, fixture.file_sd().to_string()).expect("write the file");
    let listeners: Vec<SocketAddr> = (0..MEMBERS).map(|_| free_address()).collect();
    // Each member is configured with two others, and learns the rest by gossip.
    let of = |n: usize| {
        setup(&format!("n{}", n + 1), listeners[n], &[listeners[(n + 1) % MEMBERS], listeners[0]], &key, &file)
    };
    let mut members: Vec<Member> =
        (0..MEMBERS).map(of).map(|setup| Member { gateway: setup.spawn(&setup.command()), setup }).collect();
    for member in &mut members {
        member.wait();
    }
    agree(&members);
    each_scraped_by_one(&fixture);
    let peer_views = get(members[0].setup.http, "/api/v1/cluster/compare");
    let agrees = |one: &Value| {
        one["answered"] == true && ["misses", "adds", "differs"].iter().all(|key| one[key] == Value::Array(Vec::new()))
    };
    assert!(
        peer_views.as_array().is_some_and(|all| all.len() == MEMBERS - 1 && all.iter().all(agrees)),
        "{peer_views:#}"
    );

    let killed = members.remove(3);
    let name = killed.setup.name.clone();
    let at_ms = now_ms();
    killed.gateway.kill();
    let missed = known_after(&members, &name, "lost", at_ms);
    agree(&members);

    let leaving_node = members.remove(1);
    let name = leaving_node.setup.name.clone();
    let at_ms = now_ms();
    leaving_node.gateway.signal(Signal::SIGTERM);
    let left = known_after(&members, &name, "left", at_ms);
    print_line(&format!(
        "cluster of {MEMBERS}: all members detected a kill after {missed:?}, and a leave after {left:?}"
    ));
    let (status, took) = leaving_node.gateway.terminate();
    assert!(status.success() && took < Duration::from_secs(5), "{status} after {took:?}");
    agree(&members);
    each_scraped_by_one(&fixture);

    let send_request = |words: &[&str]| {
        let process = members[0].setup.run(&[&["cluster"], words].concat());
        (process.status.code(), String::from_utf8_lossy(&process.stdout).into_owned())
    };
    let (code, text) = send_request(&["peers"]);
    assert!(members.iter().all(|member| text.contains(&member.setup.name)), "{text}");
    assert!(code == Some(1) && text.contains("1 of the addresses behind cluster.join did not respond"), "{text}");
    let url = members[1].scraped_urls().remove(0);
    let instance = url.trim_start_matches("http://").trim_end_matches("/metrics");
    let (code, text) = send_request(&["owner", &format!("{{instance=\"{instance}\"}}")]);
    assert!(code == Some(0) && text.contains(&members[1].setup.name) && text.contains(&url), "{text}");

    let listed = members[0].setup.run(&["targets", "--local"]);
    let text = String::from_utf8_lossy(&listed.stdout);
    let job: Vec<&str> = text.lines().nth(1).unwrap_or_default().split_whitespace().collect();
    assert_eq!(job.get(4), Some(&(TARGETS - members[0].scraped_urls().len()).to_string().as_str()), "{text}");
    for other in &members[1..] {
        assert!(text.contains(&format!("{} ({})", other.setup.name, other.scraped_urls().len())), "{text}");
    }
    let all: Value = serde_json::from_slice(&members[0].setup.run(&["targets", "--format", "json"]).stdout).unwrap();
    let urls = all["activeTargets"].as_array().into_iter().flatten().filter_map(|target| target["scrapeUrl"].as_str());
    assert_eq!((urls.collect::<BTreeSet<_>>().len(), &all["jobs"][0]["elsewhere"]), (TARGETS, &0.into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_join_over_the_admin_port_and_one_with_another_key_stays_alone() {
    let stored = e2e::Scratch::default();
    let key = stored.path().join("key");
    let other = stored.path().join("other");
    std::fs::write(&key, "a key that two of them know").expect("write the file");
    std::fs::write(&other, "a key that only the third knows").expect("write the file");
    let first = free_port();
    let start = |name: &str, port: u16, key: &Path| {
        let extra = format!(
            "cluster: {{ transport: http, join: [ 'dns+localhost:{first}' ], key_file: {} }}\nlocal_view: {{}}\n",
            key.display()
        );
        let http = SocketAddr::from(([127, 0, 0, 1], port));
        let setup = Setup { name: name.to_owned(), extra, http, ..Setup::default() };
        Member { gateway: setup.start(), setup }
    };
    let members = [start("n1", first, &key), start("n2", free_port(), &key)];
    let foreign = start("n3", free_port(), &other);
    let all = names(&members);
    eventually("both members see each other", TIMEOUT, || members.iter().all(|member| member.sees() == all));
    // `localhost` may have one address or two.
    let alone = "ready; alone in the cluster, but ";
    let reports =
        || http::get(foreign.setup.http, "/-/ready").ok().filter(|response| response.text().starts_with(alone));
    eventually("the third member reports that it is alone", TIMEOUT, reports);
    assert_eq!(foreign.sees(), BTreeSet::from(["n3".to_owned()]));
    let log = || std::fs::read_to_string(members[0].setup.stderr_path()).unwrap_or_default();
    eventually("the first member logs the key mismatch", TIMEOUT, || {
        log().contains("check that `cluster.key_file` has the same contents")
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_found_by_every_kind_of_name_once_dns_knows_them() {
    let stored = e2e::Scratch::default();
    let dns = match Dns::open(stored.path()).await {
        Ok(dns) => dns,
        Err(why) => return skip("members_are_found_by_every_kind_of_name", &why),
    };
    let port = free_port();
    let at = |n: u8| IpAddr::from([127, 0, 7, n]);
    let start = |n: u8, join: &str| {
        let gossip = SocketAddr::new(at(n), port);
        let extra = format!("cluster: {{ name: c1, listen: '{gossip}', join: [ {join} ] }}\nlocal_view: {{}}\n");
        let setup = Setup { name: format!("n{n}"), extra, ..Setup::default() };
        Member { gateway: setup.spawn(&dns.inside(&setup.command())), setup }
    };
    let names = ["addresses.town.test", "services.town.test", "headless.town.test", "_gossip._udp.town.test"];
    // The first member waits to be found. Each of the others uses a different kind of name for it.
    let mut members = vec![
        start(1, ""),
        start(2, &format!("'dns+{}:{port}'", names[0])),
        start(3, &format!("'dnssrv+{}'", names[1])),
        start(4, &format!("'{}:{port}'", names[2])),
        start(5, &format!("'{}'", names[3])),
    ];
    for member in &mut members {
        member.wait();
    }
    eventually("all names were queried", TIMEOUT, || names.iter().all(|name| dns.was_requested(name)));
    assert!(
        members.iter().all(|member| member.sees().len() <= 1),
        "no member should have joined before DNS has records"
    );
    // Each name has several addresses, and nothing listens on the first.
    let unreachable_address = at(99);
    let first = at(1);
    dns.addresses(names[0], &[unreachable_address, first]);
    dns.addresses(names[2], &[unreachable_address, first]);
    dns.addresses("a.town.test", &[unreachable_address]);
    dns.addresses("b.town.test", &[unreachable_address, first]);
    let hosts = ["a.town.test", "b.town.test"].map(|host| DnsRecord::Service(host.to_owned(), port));
    dns.set(names[1], &hosts);
    dns.set(names[3], &hosts);
    let all = self::names(&members);
    eventually("all members see each other", TIMEOUT, || members.iter().all(|member| member.sees() == all));
}

/// Runs `ip` with these arguments. The error contains its standard error.
fn ip(words: &str) -> Result<(), String> {
    let reported = Command::new("ip").args(words.split(' ')).output().map_err(|e| format!("ip: {e}"))?;
    let error = String::from_utf8_lossy(&reported.stderr).trim().to_owned();
    if reported.status.success() { Ok(()) } else { Err(format!("ip {words}: {error}")) }
}

/// Network namespaces on two bridges with one link between them, and a second network through which the test queries
/// them.
struct NetworkNamespaces {
    id: String,
    /// It differs between runs, because the bridge of a killed run keeps its route.
    subnet: u8,
}

impl NetworkNamespaces {
    /// Creates the namespaces, or returns why that is impossible. Namespace N (from 0) gossips at 10.77.S.N+1 and is
    /// queried at 10.78.S.N+1, where S is the subnet.
    fn build(count: usize) -> Result<NetworkNamespaces, String> {
        let subnet = std::process::id() as u8;
        let network = NetworkNamespaces { id: format!("bh{}", std::process::id() % 10_000), subnet };
        let id = &network.id;
        ip(&format!("netns add {id}x"))?;
        for bridge in ["left", "right"] {
            ip(&format!("-n {id}x link add name {bridge} type bridge"))?;
            ip(&format!("-n {id}x link set {bridge} up"))?;
        }
        ip(&format!("-n {id}x link add name cable type veth peer name elbac"))?;
        for (end, bridge) in [("cable", "left"), ("elbac", "right")] {
            ip(&format!("-n {id}x link set {end} master {bridge}"))?;
            ip(&format!("-n {id}x link set {end} up"))?;
        }
        ip(&format!("link add name {id}w type bridge"))?;
        ip(&format!("addr add 10.78.{subnet}.254/24 dev {id}w"))?;
        ip(&format!("link set {id}w up"))?;
        for n in 0..count {
            let namespace = format!("{id}r{n}");
            let bridge = if n < count / 2 { "left" } else { "right" };
            ip(&format!("netns add {namespace}"))?;
            ip(&format!("-n {namespace} link set lo up"))?;
            ip(&format!("link add name {id}g{n} netns {id}x type veth peer name gossip netns {namespace}"))?;
            ip(&format!("link add name {id}v{n} type veth peer name view netns {namespace}"))?;
            ip(&format!("-n {id}x link set {id}g{n} master {bridge}"))?;
            ip(&format!("-n {id}x link set {id}g{n} up"))?;
            ip(&format!("link set {id}v{n} master {id}w"))?;
            ip(&format!("link set {id}v{n} up"))?;
            for (device, net) in [("gossip", 77), ("view", 78)] {
                ip(&format!("-n {namespace} addr add 10.{net}.{subnet}.{}/24 dev {device}", n + 1))?;
                ip(&format!("-n {namespace} link set {device} up"))?;
            }
        }
        Ok(network)
    }

    /// Cuts the link between the two networks, or restores it.
    fn set_link(&self, state: &str) {
        ip(&format!("-n {}x link set cable {state}", self.id)).expect("set the link state");
    }
}

impl Drop for NetworkNamespaces {
    fn drop(&mut self) {
        let _ = ip(&format!("link del {}w", self.id));
        for n in 0..MEMBERS {
            let _ = ip(&format!("netns del {}r{n}", self.id));
        }
        let _ = ip(&format!("netns del {}x", self.id));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn partition_heal_each_side_works_alone_and_both_sides_merge_again() {
    let network = match NetworkNamespaces::build(MEMBERS) {
        Ok(network) => network,
        Err(why) => return skip("partition_heal", &format!("it needs network namespaces, and {why}")),
    };
    let stored = e2e::Scratch::default();
    let key = stored.path().join("key");
    let file = stored.path().join("targets.json");
    std::fs::write(&key, "a key that all six of them know").expect("write the file");
    // The namespaces have no route to this address, because only ownership is tested.
    let list: Vec<String> = (1..=TARGETS).map(|port| format!("\"192.0.2.1:{port}\"")).collect();
    std::fs::write(&file, format!("[ {{ \"targets\": [ {} ] }} ]", list.join(", "))).expect("write the file");
    let address_of =
        |net: u8, n: usize, port: u16| SocketAddr::new(IpAddr::from([10, net, network.subnet, n as u8 + 1]), port);
    let start = |n: usize| {
        let seeds = [address_of(77, 0, 7946), address_of(77, MEMBERS - 1, 7946)];
        let mut setup = setup(&format!("n{}", n + 1), address_of(77, n, 7946), &seeds, &key, &file);
        setup.http = address_of(78, n, 12345);
        let command: Vec<String> = ["ip", "netns", "exec", &format!("{}r{n}", network.id)].map(str::to_owned).into();
        let gateway = setup.spawn(&[command, setup.command()].concat());
        Member { setup, gateway }
    };
    let mut members: Vec<Member> = (0..MEMBERS).map(start).collect();
    for member in &mut members {
        member.wait();
    }
    agree(&members);

    network.set_link("down");
    let right = members.split_off(MEMBERS / 2);
    agree(&members);
    agree(&right);
    network.set_link("up");
    members.extend(right);
    agree(&members);
}
