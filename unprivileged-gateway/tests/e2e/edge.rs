//! Tests that each record that an edge accepted is stored exactly once at the core, while the processes and the link
//! between them fail.
//!
//! `BULKHEAD_CUTS` sets the number of interruptions.

use e2e::dns::Dns;
use e2e::gateway::{Gateway, Setup};
use e2e::load::{Load, Sending, sink};
use e2e::udp::UdpProxy;
use e2e::{eventually, free_address, free_port, http, local, rounds, skip};
use loadgen::certificates::CertificateAuthority;
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use loadgen::{Protocol, Signal as Records};
use nix::sys::signal::Signal;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The records per second of each signal.
const RATE: f64 = 1_000.0;

/// The CA and certificates of a test, stored in the core's directory.
pub(super) struct Certificates(CertificateAuthority);

impl Certificates {
    pub(super) fn new(setup: &Setup) -> Certificates {
        Certificates(CertificateAuthority::new(&setup.scratch.path().join("tls")).expect("create the CA"))
    }

    /// Issues a certificate for the edge or core `name`, and returns its `tls` key in YAML flow style. Calling it again
    /// overwrites the files with new keys.
    pub(super) fn tls(&self, name: &str) -> String {
        let pair = self.0.issue(name, &[&format!("{name}.example"), "cores", "127.0.0.1"]);
        let pair = pair.expect("issue a certificate");
        let ca = self.0.ca();
        let cert = pair.cert.display();
        let key = pair.key.display();
        let ca = ca.display();
        let trust = if name.starts_with("core") { "client_ca_file" } else { "ca_file" };
        format!("tls: {{ cert_file: {cert}, key_file: {key}, {trust}: {ca} }}")
    }
}

/// Configures a core that listens on `at` and sends logs and traces to the sink.
fn core(sink: &Sink, certificates: Option<&Certificates>, name: &str, at: SocketAddr) -> (Setup, Option<Certificates>) {
    // On a busy machine the sink can exceed the default timeout, and the retry would count as duplicates.
    let setup = Setup::default().loki("logs", sink.loki, "timeout: 2m");
    let mut setup = setup.otlp("tempo", sink.otlp_grpc, "signals: [ traces ], timeout: 2m");
    let own = certificates.is_none().then(|| Certificates::new(&setup));
    let certificates = certificates.or(own.as_ref()).expect("a CA should be given or created");
    setup.receive = format!("edge: {{ listen: \"{at}\", {} }}", certificates.tls(name));
    (setup, own)
}

fn edge(certificates: &Certificates, to: &str) -> Setup {
    let send = format!("edge: {{ core: {{ endpoint: \"{to}\", {} }} }}", certificates.tls("edge"));
    Setup { send, ..Setup::default() }
}

fn loads(edge: &Setup) -> Vec<Sending> {
    let pairs = [(Protocol::Grpc, Records::Logs), (Protocol::Http, Records::Traces)];
    let load = |(protocol, signal)| Load::new(edge, protocol, signal).rate(RATE, 600.0).with(|o| o.batch = 20).begin();
    pairs.map(load).into()
}

/// Waits until the edge has delivered everything, and checks that its ledger adds up.
fn settled(edge: &Gateway) {
    let ledger = eventually("the edge's backlog is empty", TIMEOUT, || {
        Some(edge.destination("edge", "core")).filter(|d| d.waiting == 0 && d.accepted > 0)
    });
    assert!(ledger.adds_up() && ledger.damaged + ledger.dropped + ledger.quarantined == 0, "{ledger:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_four_signals_go_from_an_edge_through_a_core_to_their_backends() {
    let sink = sink().await;
    let (mut core, certificates) = core(&sink, None, "core", free_address());
    let at = core.receive.split('"').nth(1).expect("the configuration should have an address").to_owned();
    core.send = format!(
        "pyroscope: {{ p: {{ url: \"http://{}\" }} }}\n  remote_write: {{ m: {{ url: \"http://{}/api/v1/write\" }} }}",
        sink.pyroscope.expect("the sink should have this listener"),
        sink.remote_write.expect("the sink should have this listener")
    );
    let mut edge = edge(&certificates.expect("the core should have created a CA"), &at);
    edge.extra = "scrape: { self: { interval: 1s }, host: { interval: 1s } }\n".into();
    let there = core.start();
    let here = edge.start();
    let headers = [("content-type", "application/octet-stream")];
    let path = "/ingest?name=shop&from=1700000000&until=1700000010&format=jfr";
    assert_eq!(
        http::request(edge.otlp_http, "POST", path, &headers, b"FLR").expect("send the HTTP request").status,
        200
    );
    let logs = Load::new(&edge, Protocol::Grpc, Records::Logs).records(20_000).send().await;
    let traces = Load::new(&edge, Protocol::Http, Records::Traces).records(20_000).send().await;
    logs.assert_complete_and_once(&sink);
    traces.assert_complete_and_once(&sink);
    eventually("the profile", TIMEOUT, || sink.profiles().ingested.len() == 1);
    let series = eventually("series of three scrapes", TIMEOUT, || {
        Some(sink.series(|s| s.counts.clone())).filter(|c| c.samples > 3 * c.series.max(100))
    });
    assert_eq!((series.repeated, series.conflicting, series.refused), (0, 0, 0), "{series:?}");
    let status = there.status();
    let peers = status["edges"].as_object().expect("the value should be an object");
    let (_, peer) = peers.iter().next().expect("the edge should be listed");
    assert_eq!((peers.len(), &peer["name"], &peer["certificate"][0]), (1, &"e2e".into(), &"edge.example".into()));
    let ledger = here.destination("edge", "core");
    assert!(ledger.adds_up() && ledger.sent > 40_000, "{ledger:?}");
    println!("through two gateways: {} records of {} series, {ledger:?}", series.samples, series.series);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backlog_takes_the_new_way_when_an_edge_replaces_the_backends_and_back() {
    let sink = sink().await;
    let (core, certificates) = core(&sink, None, "core", free_address());
    let at = core.receive.split('"').nth(1).expect("the configuration should have an address").to_owned();
    let mut setup = edge(&certificates.expect("the core should have created a CA"), &at);
    setup.storage_more = "reroute_backlog: true".into();
    let through_core = std::mem::take(&mut setup.send);
    let has_only = |gateway: &Gateway, kind: &str, other: &str| {
        let destinations = gateway.status()["destinations"].to_string();
        assert!(destinations.contains(kind) && !destinations.contains(other), "{destinations}");
    };

    // This destination is removed by another change, so its backlog stays where it is.
    setup = setup.loki("earlier", Some(free_address()), "");
    let gateway = setup.start();
    Load::new(&setup, Protocol::Grpc, Records::Logs).records(100).send().await;
    gateway.terminate();

    setup.loki.clear();
    setup = setup.loki("logs", Some(free_address()), "");
    let gateway = setup.start();
    let first = Load::new(&setup, Protocol::Grpc, Records::Logs).records(500).send().await;
    gateway.terminate();

    setup.loki.clear();
    setup.send = through_core;
    let (there, gateway) = (core.start(), setup.start());
    first.assert_complete_and_once(&sink);
    eventually("the edge has sent its backlog", TIMEOUT, || gateway.destination("edge", "core").sent >= 500);
    assert_eq!(gateway.destination("edge", "core").sent, 500);
    has_only(&gateway, "\"earlier", "\"name\":\"logs");
    there.terminate();
    let second = Load::new(&setup, Protocol::Grpc, Records::Logs).records(500).send().await;
    gateway.terminate();

    setup.send.clear();
    setup = setup.loki("logs", sink.loki, "");
    let gateway = setup.start();
    second.assert_complete_and_once(&sink);
    first.assert_complete_and_once(&sink);
    has_only(&gateway, "\"loki", "\"edge");
}

/// The failure that is injected in one round.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Interruption {
    KillEdge,
    KillCore,
    /// The link is blocked for less than any timeout.
    Silence,
    StopCore,
    KillBoth,
    Credentials,
    StopEdge,
    /// The edge's source address changes, which both sides have to detect.
    Readdress,
}

const CUTS: [Interruption; 8] = [
    Interruption::KillEdge,
    Interruption::KillCore,
    Interruption::Silence,
    Interruption::StopCore,
    Interruption::KillBoth,
    Interruption::Credentials,
    Interruption::StopEdge,
    Interruption::Readdress,
];

/// Kills or terminates a gateway, and starts it again.
fn restart(setup: &Setup, process: Gateway, kill: bool) -> Gateway {
    if kill {
        process.kill();
    } else {
        let (status, took) = process.terminate();
        assert!(status.success() && took < Duration::from_secs(5), "{status} after {took:?}");
    }
    setup.start()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_interruptions_between_edge_and_core_neither_lose_nor_duplicate_records() {
    let sink = sink().await;
    let port = free_port();
    let (core, certificates) = core(&sink, None, "core", local(port));
    let certificates = certificates.expect("the core should have created a CA");
    let bridge = UdpProxy::open(local(port)).await;
    let edge = edge(&certificates, &bridge.at.to_string());
    // The backend is down until the end, so any duplicate at the sink was stored twice at the core.
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let mut there = core.start();
    let mut here = edge.start();
    let cuts = rounds("BULKHEAD_CUTS", 8);
    let begun = Instant::now();
    let mut sent = Vec::new();
    for round in 0..cuts {
        let cut = CUTS[round as usize % CUTS.len()];
        let loads = loads(&edge);
        // Spread the failures over commits, acknowledgements and cursor updates, identically in every run.
        tokio::time::sleep(Duration::from_millis(200 + u64::from(round) * 617 % 900)).await;
        match cut {
            Interruption::KillEdge | Interruption::StopEdge => {
                here = restart(&edge, here, cut == Interruption::KillEdge)
            }
            Interruption::KillCore | Interruption::StopCore => {
                there = restart(&core, there, cut == Interruption::KillCore)
            }
            Interruption::KillBoth => {
                there.signal(Signal::SIGKILL);
                here = restart(&edge, here, true);
                there = restart(&core, there, true);
            }
            Interruption::Credentials => {
                certificates.tls("edge");
                certificates.tls("core");
                here = restart(&edge, here, false);
            }
            Interruption::Silence => {
                bridge.set_blocked(true);
                // The outage is shorter than the idle timeout, so the connection must resume.
                tokio::time::sleep(Duration::from_millis(300)).await;
                bridge.set_blocked(false);
            }
            Interruption::Readdress => bridge.change_source_ports(),
        }
        for load in loads {
            sent.push(load.stop().await);
        }
        println!("round {round}: {cut:?}");
    }
    settled(&here);
    let took = begun.elapsed().as_secs();
    // Restart the core, because the old process may have backed off for a minute.
    let there = restart(&core, there, false);
    sink.fault(Fault::default());
    for (kind, name) in [("loki", "logs"), ("otlp", "tempo")] {
        eventually("the core's backlog is empty", TIMEOUT, || there.destination(kind, name).waiting == 0);
    }
    let mut acked = 0;
    let mut lost = 0;
    let mut twice = 0;
    for one in &sent {
        let v = one.verdict(&sink);
        acked += v.acked;
        lost += v.lost;
        twice += v.duplicated;
    }
    e2e::print_line(&format!(
        "edge-core-cut: {cuts} interruptions in {took} s, {acked} records, {lost} lost, {twice} stored twice"
    ));
    assert!(acked > u64::from(cuts) * 100, "too few records were acknowledged");
    assert_eq!((lost, twice), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_edge_goes_to_another_core_when_its_own_drains() {
    let sink = sink().await;
    let port = free_port();
    let (first, certificates) = core(&sink, None, "core-1", local(port));
    let certificates = certificates.expect("the core should have created a CA");
    let (second, _) = core(&sink, Some(&certificates), "core-2", SocketAddr::from(([127, 0, 0, 2], port)));
    let edge = edge(&certificates, &format!("cores:{port}"));
    let dns = match Dns::open(edge.scratch.path()).await {
        Ok(dns) => dns,
        Err(why) => return skip("an_edge_goes_to_another_core_when_its_own_drains", &why),
    };
    let both = [IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2])];
    dns.addresses("cores", &both);
    let mut cores = vec![first.start(), second.start()];
    let mut here = edge.spawn(&dns.inside(&edge.command()));
    here.wait_ready(e2e::gateway::READY_MAX);
    let has_edge = |core: &Gateway| core.status()["edges"].as_object().is_some_and(|edges| !edges.is_empty());
    let loads = loads(&edge);
    let own = eventually("a core has the edge", TIMEOUT, || cores.iter().position(has_edge));
    eventually("the edge sends records", TIMEOUT, || here.destination("edge", "core").sent > 500);
    let begun = Instant::now();
    // Both addresses stay in DNS, as they do when DNS updates lag behind a rollout.
    let (status, _) = cores.remove(own).terminate();
    assert!(status.success());
    eventually("the edge connects to the other core", Duration::from_secs(10), || has_edge(&cores[0]));
    let moved = begun.elapsed();
    // The drained core's backlog stays on its disk until it starts again.
    let _again = if own == 0 { first.start() } else { second.start() };
    for load in loads {
        let v = load.stop().await.verdict(&sink);
        assert_eq!(v.lost, 0, "{v:?}");
    }
    settled(&here);
    assert_eq!(edge.metric("bulkhead_core_moves_total", "edge/core"), Some(1.0));
    println!("moved to the other core {} ms after SIGTERM", moved.as_millis());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_core_lists_its_edge_and_a_node_that_reports_over_http() {
    let sink = sink().await;
    let at = free_address();
    let (core, certificates) = core(&sink, None, "core", at);
    let edge = Setup { name: "edge".into(), ..edge(&certificates.unwrap(), &at.to_string()) };
    let extra = format!("fleet: {{ url: \"http://localhost:{}\" }}\nscrape: null\n", core.http.port());
    let failing = Setup { name: "failing".into(), extra, ..Setup::default() }.loki("down", Some(free_address()), "");
    let _gateways = [&core, &edge, &failing].map(Setup::start);
    let post = |at, path: &str, body: &str| {
        e2e::http::request(at, "POST", path, &[("Content-Type", "application/json")], body.as_bytes()).unwrap().status
    };
    let line = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a"}}]}]}]}"#;
    assert_eq!(post(failing.otlp_http, "/v1/logs", line), 200);
    let nodes = eventually("both nodes are listed, the failing one first", TIMEOUT, || {
        let nodes = e2e::http::get(core.http, "/api/v1/fleet").ok()?.json()["nodes"].take();
        (nodes[0]["last_error"].as_str()?.starts_with("loki/down: ") && nodes[1]["state"] == "ok").then_some(nodes)
    });
    assert!(nodes[0]["state"] == "failing" && nodes[0]["lag_ms"] != 0 && nodes[0]["waiting_bytes"] != 0, "{nodes}");
    assert!(nodes[1]["name"] == "edge" && nodes[1]["version"] == env!("CARGO_PKG_VERSION"), "{nodes}");
    assert_eq!(post(core.http, "/api/v1/fleet/n1", "{}"), 400);
    assert_eq!(post(core.http, &format!("/api/v1/fleet/{}", "0".repeat(32)), r#"{"lag_ms":-1}"#), 400);
}
