//! Tests an edge on a network that blocks UDP or changes its address, and with `node.max_delay` and `at_most`.

use crate::edge_joining::{joined_edge, open_core, wait_for_log};
use crate::log_files::setups;
use crate::log_records::received;
use crate::target_access::proxy;
use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::probe::missing;
use e2e::udp::UdpProxy;
use e2e::{eventually, free_address, skip};
use loadgen::sink::Sink;
use loadgen::{Protocol, Signal};
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);

async fn deliver(edge: &Setup, sink: &Sink) {
    let sent = Load::new(edge, Protocol::Grpc, Signal::Logs).records(2_000).send().await;
    eventually("the records arrive", TIMEOUT, || sent.verdict(sink).lost == 0);
    sent.assert_complete_and_once(sink);
}

fn sent_over(edge: &Setup, transport: &str) -> f64 {
    let labels = format!(r#"transport="{transport}",direction="sent""#);
    edge.metric("bulkhead_core_link_bytes_total", &labels).unwrap_or(0.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_edge_joins_and_sends_through_a_proxy_while_udp_is_blocked_and_then_returns() {
    let sink = sink().await;
    let tcp = free_address();
    let (core, at) = open_core(&format!("listen_tcp: '{tcp}'"));
    let core = core.loki("logs", sink.loki, "");
    let _core = core.start();
    let (bridge, (proxy, requests)) = (UdpProxy::open(at).await, proxy().await);
    bridge.set_blocked(true);

    // Only the proxy can resolve this name.
    let inner = format!("inner.invalid:{}", tcp.port());
    let edge = joined_edge(&core, bridge.at, "north", &format!("tcp_endpoint: '{inner}', proxy: 'http://{proxy}'"));
    let _edge = edge.start();
    deliver(&edge, &sink).await;
    assert_eq!(requests.lock().unwrap()[0], format!("CONNECT {inner} HTTP/1.1"));
    assert!(sent_over(&edge, "tcp") > 10_000.0);

    bridge.set_blocked(false);
    wait_for_log(&edge, "disconnected from the core");
    let (over_tcp, over_udp) = (sent_over(&edge, "tcp"), sent_over(&edge, "udp"));
    deliver(&edge, &sink).await;
    assert!(sent_over(&edge, "tcp") < over_tcp + 1_000.0 && sent_over(&edge, "udp") > over_udp + 10_000.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_connection_survives_new_addresses_and_no_tcp_port_is_open_by_default() {
    let sink = sink().await;
    let (core, at) = open_core("");
    let core = core.loki("logs", sink.loki, "");
    let _core = core.start();
    let bridge = UdpProxy::open(at).await;
    let edge = joined_edge(&core, bridge.at, "north", "");
    let _edge = edge.start();

    for _ in 0..3 {
        deliver(&edge, &sink).await;
        bridge.change_source_ports();
    }

    let log = fs::read_to_string(edge.stderr_path()).expect("read the log");
    assert_eq!(log.matches("connected to a core").count(), 1, "{log}");
    assert!(TcpStream::connect(at).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_tcp_connections_keep_out_no_edge_over_udp() {
    let tcp = free_address();
    let (core, at) = open_core(&format!("listen_tcp: '{tcp}'"));
    let _core = core.start();
    let _silent: Vec<_> = (0..200).map(|_| TcpStream::connect(tcp).expect("connect to the listener")).collect();

    let edge = joined_edge(&core, at, "north", "transport: udp");
    let _edge = edge.start();
    wait_for_log(&edge, "connected to a core");
    assert!(core.metric("bulkhead_edges_refused_total", "crowded") <= Some(0.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn at_most_drops_the_oldest_records_while_the_core_is_away() {
    let sink = sink().await;
    let (core, at) = open_core("");
    let core = core.loki("logs", sink.loki, "");
    let running = core.start();
    let setup = joined_edge(&core, at, "north", "at_most: 4MiB");
    running.terminate();

    let edge = setup.start();
    let old = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(100).send().await;
    while edge.destination("edge", "core").dropped < 100 {
        Load::new(&setup, Protocol::Grpc, Signal::Logs).records(10_000).send().await;
    }
    edge.terminate();

    let (_core, edge) = (core.start(), setup.start());
    deliver(&setup, &sink).await;
    let ledger = edge.destination("edge", "core");
    assert!(ledger.adds_up() && old.verdict(&sink).lost == 100, "{ledger:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn lines_of_a_file_wait_for_the_sync_of_a_request_or_a_stop_and_survive_kills() {
    if let Some(why) = missing() {
        return skip("node.max_delay", &why);
    }
    let sink = sink().await;
    let (mut setup, mut probe_setup) = setups(&sink, "{ files: { app: {} } }");
    setup.name.push_str(", max_delay: 1m");
    let path = probe_setup.dir.join("app.log");
    let mut file = fs::File::create(&path).expect("create the file");
    probe_setup.arguments.extend(["--files".to_owned(), format!("app={}", path.display())]);

    let (probe, gateway) = (probe_setup.start(), setup.start());
    let read_bytes = || setup.metric("bulkhead_probe_log_bytes_total", "").unwrap_or(0.0);
    let mut append = |line: &str| {
        let before = read_bytes();
        writeln!(file, "{line}").expect("write the file");
        eventually("the gateway has the line", TIMEOUT, || read_bytes() > before);
    };
    append("a");
    append("b");
    assert!(sink.recent().is_empty());

    Load::new(&setup, Protocol::Grpc, Signal::Logs).records(1).with(|options| options.batch = 1).send().await;
    received(&sink, 3);
    eventually("the backlog is empty", TIMEOUT, || gateway.destination("loki", "logs").waiting == 0);
    append("c");
    gateway.terminate();
    received(&sink, 4);

    let gateway = setup.start();
    append("d");
    probe.kill();
    gateway.kill();

    setup.name = "e2e".into();
    let _running = (probe_setup.start(), setup.start());
    writeln!(file, "e").expect("write the file");
    eventually("the last line arrives", TIMEOUT, || sink.recent().iter().any(|record| record["line"] == "e"));
    let lines: Vec<_> = sink.recent().iter().filter_map(|it| Some(it["line"].as_str()?.to_owned())).collect();
    assert_eq!(lines.iter().filter(|line| line.len() == 1).collect::<Vec<_>>(), ["a", "b", "c", "d", "e"]);
}
