//! Tests `receive.remote_write` with Prometheus and other senders while the gateway is killed, reloaded or replaced.
//! Every acknowledged sample must reach the backend in the order of its series.

use crate::edge::Certificates;
use crate::leave::sees_both;
use e2e::gateway::{Gateway, Setup};
use e2e::http::{self, Response};
use e2e::load::sink;
use e2e::prometheus::{Prometheus, Sample, Stored};
use e2e::{Scratch, eventually, free_address, now_ms, print_line, skip};
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use loadgen::sink::series::Counts;
use loadgen::wire::{put_bytes, put_fixed, put_int};
use nix::sys::signal::Signal;
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn listener(at: SocketAddr) -> String {
    format!("remote_write: {{ listen: '{at}' }}")
}

fn destination(at: SocketAddr, protocol: u32) -> String {
    format!("remote_write: {{ far: {{ url: 'http://{at}/api/v1/write', protocol: {protocol} }} }}")
}

/// Returns a gateway between a sender and the sink, and the address of its listener.
fn gateway_before(sink: &Sink) -> (Setup, SocketAddr) {
    let at = free_address();
    let send = destination(sink.remote_write.expect("the sink should have this listener"), 1);
    (Setup { receive: listener(at), send, ..Setup::default() }, at)
}

/// Writes one sample of each series for each time, like a Prometheus shard that has fallen behind.
pub(crate) fn write(to: SocketAddr, series: Range<u32>, times: Range<u64>) -> Response {
    let mut request = Vec::new();
    for (at_ms, number) in times.flat_map(|at_ms| series.clone().map(move |number| (at_ms, number))) {
        let mut entry = Vec::new();
        let mut sample = Vec::new();
        for (name, value) in [("__name__", "queue_length"), ("job", "shop"), ("number", &number.to_string())] {
            let mut label = Vec::new();
            put_bytes(&mut label, 1, name.as_bytes());
            put_bytes(&mut label, 2, value.as_bytes());
            put_bytes(&mut entry, 1, &label);
        }
        put_fixed(&mut sample, 1, (at_ms as f64).to_bits());
        put_int(&mut sample, 2, at_ms);
        put_bytes(&mut entry, 2, &sample);
        put_bytes(&mut request, 1, &entry);
    }
    let headers = [("content-type", "application/x-protobuf"), ("content-encoding", "identity")];
    http::request(to, "POST", "/api/v1/write", &headers, &request).expect("send the HTTP request")
}

fn assert_delivered_once_and_in_order(gateway: &Gateway, sink: &Sink, samples: u64) {
    let ledger = eventually("everything is delivered", TIMEOUT, || {
        Some(gateway.destination("remote_write", "far")).filter(|it| it.waiting == 0 && it.sent >= samples)
    });
    assert!(ledger.adds_up() && ledger.sent == samples, "{ledger:?}");
    let counts = sink.series(|series| series.counts.clone());
    let Counts { samples: stored, repeated, late, conflicting, .. } = counts;
    assert_eq!((stored, repeated, late, conflicting), (samples, 0, 0, 0), "{counts:?}");
}

fn backend_is_down(sink: &Sink) {
    sink.fault(Fault { status: Some(503), ..Fault::default() });
}

pub(crate) fn reload(setup: &Setup) -> Response {
    setup.write();
    http::request(setup.http, "POST", "/-/reload", &[], &[]).expect("send the HTTP request")
}

/// The agent scrapes some of its own series, among them native histograms with and without custom buckets.
fn agent_job(agent: SocketAddr) -> String {
    format!(
        "scrape_configs:
- job_name: agent
  scrape_interval: 250ms
  scrape_native_histograms: true
  convert_classic_histograms_to_nhcb: true
  static_configs: [ {{ targets: [ '{agent}' ], labels: {{ größe: ü }} }} ]
  metric_relabel_configs: [ {{ action: keep, source_labels: [ __name__ ], regex: 'go_g.*|.*_http_re.*s' }} ]
"
    )
}

/// Returns a remote write queue that sets the label `way` to `way` followed by the protocol version.
fn agent_queue(to: SocketAddr, protocol: u32, way: &str) -> String {
    let message = if protocol == 1 { "prometheus.WriteRequest" } else { "io.prometheus.write.v2.Request" };
    format!(
        "- url: http://{to}/api/v1/write
  protobuf_message: {message}
  send_native_histograms: true
  write_relabel_configs: [ {{ target_label: way, replacement: {way}{protocol} }} ]
  queue_config: {{ min_shards: 3, max_samples_per_send: 25, batch_send_deadline: 500ms, max_backoff: 200ms }}
"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_prometheus_agent_loses_no_sample_when_the_gateway_is_killed() {
    let Some(prometheus) = std::env::var_os("BULKHEAD_PROMETHEUS_3").map(PathBuf::from) else {
        return skip(
            "a Prometheus agent writes into the gateway",
            "BULKHEAD_PROMETHEUS_3 is not set; `make test-all` compiles it",
        );
    };
    let scratch = Scratch::default();
    let agent_at = free_address();
    let far = Prometheus::start(&prometheus, &scratch.path().join("far"), "", free_address());
    // Each protocol goes in through one gateway and out as the other, and also directly for comparison.
    let mut config = agent_job(agent_at) + "remote_write:\n";
    let setups = [(1, 2), (2, 1)].map(|(from, to)| {
        let at = free_address();
        config += &(agent_queue(at, from, "gateway") + &agent_queue(far.at, from, "direct"));
        Setup { receive: listener(at), send: destination(far.at, to), ..Setup::default() }
    });
    let mut gateways = setups.each_ref().map(Setup::start);
    let _agent = Prometheus::start_agent(&prometheus, &scratch.path().join("agent"), &config, agent_at);
    let wait_for_a_later_scrape = || {
        let later = format!("count(timestamp(up) > {}) == 4", (now_ms() as i64 + 500) as f64 / 1000.0);
        eventually("a later scrape arrives by all four routes", TIMEOUT, || far.query(&later).ok()?.pop());
    };
    wait_for_a_later_scrape();
    let begin_ms = now_ms() as i64;
    for _ in 0..3 {
        wait_for_a_later_scrape();
        for gateway in gateways {
            gateway.kill();
        }
        gateways = setups.each_ref().map(Setup::start);
    }
    let end_ms = now_ms() as i64 + 500;
    // The second wait is for the agent's other shards, which send up to one deadline later.
    for _ in 0..2 {
        wait_for_a_later_scrape();
    }

    let stored = |way: &str| -> Stored {
        let mut all = Stored::new();
        for (mut labels, mut samples) in far.stored("way", way) {
            labels.remove("way");
            samples.retain(|at_ms, _| (begin_ms..end_ms).contains(at_ms));
            all.extend((!samples.is_empty()).then_some((labels, samples)));
        }
        all
    };
    for (from, gateway) in [1, 2].into_iter().zip(&gateways) {
        let direct = eventually("the gateway has delivered what the agent wrote directly", TIMEOUT, || {
            Some(stored(&format!("direct{from}"))).filter(|direct| *direct == stored(&format!("gateway{from}")))
        });
        let samples = || direct.values().flat_map(|samples| samples.values());
        let histograms = samples().filter(|sample| matches!(sample, Sample::Histogram(_))).count();
        assert!(samples().count() > 200 && histograms > 0, "{} samples, {histograms} histograms", samples().count());
        assert!(direct.keys().all(|labels| labels["größe"] == "ü"));
        let ledger = gateway.destination("remote_write", "far");
        assert!(ledger.adds_up() && ledger.dropped + ledger.damaged == 0, "{ledger:?}");
        print_line(&format!(
            "remote write {from}.0 through 3 kills: {} samples ({histograms} histograms), 0 missing; {ledger:?}",
            samples().count()
        ));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_request_that_is_repeated_after_a_kill_is_delivered_once() {
    let sink = sink().await;
    backend_is_down(&sink);
    let (setup, at) = gateway_before(&sink);
    let gateway = setup.start();
    assert_eq!(write(at, 0..50, 1..4).status, 204);
    // Other shards keep writing, so the request is not the last in the WAL.
    for time in 0..100 {
        assert_eq!(write(at, 50..51, time..time + 1).status, 204);
    }
    gateway.kill();
    let gateway = setup.start();
    assert_eq!([write(at, 0..50, 1..4).status, write(at, 0..50, 4..5).status], [204, 204]);
    sink.fault(Fault::default());
    assert_delivered_once_and_in_order(&gateway, &sink, 300);
    assert_eq!(setup.metric("bulkhead_receiver_repeated_requests_total", "remote_write"), Some(1.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn parallel_shards_stay_in_order_over_the_edge_hop_while_its_listener_is_reloaded() {
    let sink = sink().await;
    // A third of the requests fail, so that any request that is allowed to overtake another does.
    sink.fault(Fault { status: Some(503), ratio: Some(0.3), ..Fault::default() });
    let core_at = free_address();
    let at = free_address();
    let mut core = Setup {
        send: destination(sink.remote_write.expect("the sink should have this listener"), 1),
        ..Setup::default()
    };
    let certificates = Certificates::new(&core);
    let tls = certificates.tls("core");
    core.receive = format!("edge: {{ listen: '{core_at}', {tls} }}");
    let send = format!("edge: {{ core: {{ endpoint: '{core_at}', {} }} }}", certificates.tls("edge"));
    let edge = Setup { receive: listener(at), send, shards: 4, ..Setup::default() };
    let there = core.start();
    let _here = edge.start();
    let write_shards = |times: Range<u64>| {
        std::thread::scope(|scope| {
            for first in [0, 100, 200, 300] {
                let times = times.clone().step_by(2);
                scope.spawn(move || {
                    for t in times {
                        assert_eq!(write(at, first..first + 100, t..t + 2).status, 204);
                    }
                });
            }
        });
    };
    let connected_since = || there.status()["edges"].as_object()?.values().next()?["since_ms"].as_u64();
    write_shards(0..10);
    let before = eventually("the edge is connected", TIMEOUT, connected_since);
    core.receive = format!("edge: {{ listen: '{core_at}', max_connections: 7, {tls} }}");
    assert_eq!(reload(&core).text(), "loaded; changed: receive.edge\n");
    write_shards(10..20);
    eventually("the edge has connected again", TIMEOUT, || connected_since().filter(|since| *since > before));
    assert_delivered_once_and_in_order(&there, &sink, 8_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_that_moves_on_from_a_leaving_member_waits_for_the_hand_over() {
    let sink = sink().await;
    backend_is_down(&sink);
    let (mut stays, new) = gateway_before(&sink);
    let (mut goes, old) = gateway_before(&sink);
    let key = stays.scratch.path().join("key");
    let gossip = [free_address(), free_address()];
    std::fs::write(&key, "a key that both of them know").expect("write the file");
    for (number, member) in [&mut stays, &mut goes].into_iter().enumerate() {
        let own = gossip[number];
        let other = gossip[1 - number];
        let key = key.display();
        member.name = format!("member-{number}");
        member.extra = format!(
            "cluster: {{ name: c, listen: '{own}', join: [ '{other}' ], key_file: {key}, hand_over_port: 0, \
             join_timeout: 0s }}\n"
        );
    }
    goes.receive = format!("remote_write: {{ listen: '{old}', shutdown_delay: 1m }}");
    let successor = stays.start();
    let mut leaving = goes.spawn(&[goes.command(), vec!["--set".into(), "storage.ephemeral=true".into()]].concat());
    eventually("both members see each other", TIMEOUT, || sees_both(&goes).and(sees_both(&stays)));
    assert_eq!(write(old, 0..50, 1..3).status, 204);
    leaving.signal(Signal::SIGTERM);
    eventually("the successor knows of the departure", TIMEOUT, || sees_both(&stays).is_none());
    assert_eq!(write(new, 0..50, 3..4).status, 503);
    // The second signal ends the delay.
    leaving.signal(Signal::SIGTERM);
    eventually("the sender is admitted", TIMEOUT, || write(new, 0..50, 3..4).status == 204);
    assert!(leaving.wait_exit(TIMEOUT).success());
    sink.fault(Fault::default());
    assert_delivered_once_and_in_order(&successor, &sink, 150);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_opens_and_closes_the_listener_and_its_series_appear_everywhere() {
    let sink = sink().await;
    let (mut setup, at) = gateway_before(&sink);
    setup.receive.clear();
    setup.extra = "local_view: {}\nprocess:\n- { name: no-zero, signal: metrics, drop: { number: '0' } }\n".into();
    let gateway = setup.start();
    let source = || {
        let status = gateway.status();
        status["sources"].as_array()?.iter().find(|source| source["name"] == "remote_write").cloned()
    };
    assert_eq!(source(), None);

    // A port that is in use fails the whole reload.
    let holder = TcpListener::bind(at).expect("bind the socket");
    setup.receive = listener(at);
    setup.otlp_more = "max_connections: 9".into();
    let refused = reload(&setup);
    assert!(refused.status == 400 && refused.text().contains("receive.remote_write.listen"), "{}", refused.text());
    drop(holder);
    assert_eq!(reload(&setup).text(), "loaded; changed: receive.otlp, receive.remote_write\n");
    assert_eq!(gateway.status()["addresses"]["remote_write"], format!("http://{at}/api/v1/write"));

    let now = now_ms();
    assert_eq!(write(at, 0..10, now..now + 1).status, 204);
    assert_delivered_once_and_in_order(&gateway, &sink, 9);
    assert_eq!(source().map(|source| source["accepted"].clone()), Some(10.into()));
    eventually("the local view has the series", TIMEOUT, || {
        let names = http::get(setup.http, "/api/v1/series?q=queue_length").ok()?.json();
        (names["series"] == 9).then_some(())
    });
    let export = setup.run(&["wal", "export", "--signal", "metrics"]);
    let export = String::from_utf8_lossy(&[export.stdout, export.stderr].concat()).into_owned();
    assert!(export.contains("\"digest\"") && export.contains("queue_length"), "{export}");

    setup.receive.clear();
    assert_eq!(reload(&setup).text(), "loaded; changed: receive.remote_write\n");
    eventually("the port is free", TIMEOUT, || TcpListener::bind(at).ok());
}
