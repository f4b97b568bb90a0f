//! Tests that every sample of a scripted probe reaches Pyroscope, even after an outage. The backend is a recording
//! sink, or the real one that `BULKHEAD_PYROSCOPE_BIN` names.

use crate::real_backends::{UP, start};
use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::{eventually, free_address, free_port, http};
use ipc::stacks::{Location, LocationKind, Stack, StringTable, Table, UnwindEnd};
use ipc::{ACK_BYTES, Ack, Hello, Message, Process, Stacks, StreamId, VERSION};
use loadgen::sink::fault::Fault;
use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(30);
const SECOND_NS: u64 = 1_000_000_000;
/// A window has its sequence number times this many samples.
const SAMPLES_PER_WINDOW: u64 = 10;

/// A probe that follows a script.
pub(crate) struct FakeProbe(UnixListener);

/// One connection of the fake probe, and the last window that the gateway had acknowledged when it connected.
pub(crate) struct FakeConnection {
    stream: UnixStream,
    holds: u64,
}

impl FakeProbe {
    pub(crate) fn listen(setup: &Setup) -> FakeProbe {
        FakeProbe(UnixListener::bind(socket(setup)).expect("bind the socket"))
    }

    pub(crate) fn greet(&self) -> FakeConnection {
        let (mut stream, _) = self.0.accept().expect("accept the gateway's connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("set the read timeout");
        let hello = Hello {
            version: VERSION,
            start: [7; 16],
            host: "e2e".into(),
            cpus: 2,
            hz: 97,
            can_keep: true,
            ..Hello::default()
        };
        ipc::write_frame(&mut stream, 0, &Message::Hello(hello), b"").expect("send a frame to the gateway");
        let mut connection = FakeConnection { stream, holds: 0 };
        for _ in StreamId::ALL {
            if let (StreamId::Profiles, seq) = connection.durable() {
                connection.holds = seq;
            }
        }
        connection
    }
}

impl FakeConnection {
    fn durable(&mut self) -> (StreamId, u64) {
        let mut record = [0; ACK_BYTES];
        self.stream.read_exact(&mut record).expect("read an acknowledgement");
        let record = Ack::from_bytes(record);
        (StreamId::from_number(record.index).expect("the stream number should be valid"), record.seq)
    }

    /// Sends consecutive windows of 15 s, the last of which ends now.
    fn windows(&mut self, seqs: std::ops::RangeInclusive<u64>) {
        let last = *seqs.end();
        self.windows_of_age(seqs, |seq| (last - seq) * 15);
    }

    /// Sends a window of the container with this ID in the pod with this UID, and waits for its acknowledgement.
    pub(crate) fn window_of(&mut self, seq: u64, container: &str, pod_uid: &str) {
        let (head, table) = window(seq, e2e::now_ms() * 1_000_000);
        let head = Stacks { container: container.into(), pod_uid: pod_uid.into(), ..head };
        ipc::write_frame(&mut self.stream, seq, &Message::Stacks(head), &table.encode())
            .expect("send a frame to the gateway");
        while self.durable() != (StreamId::Profiles, seq) {}
    }

    /// Sends windows that each ended `age_s(seq)` seconds ago, and waits for their acknowledgement.
    pub(crate) fn windows_of_age(&mut self, seqs: std::ops::RangeInclusive<u64>, age_s: impl Fn(u64) -> u64) {
        let last = *seqs.end();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock should be after 1970");
        for seq in seqs {
            let (head, table) = window(seq, now.as_nanos() as u64 - age_s(seq) * SECOND_NS);
            ipc::write_frame(&mut self.stream, seq, &Message::Stacks(head), &table.encode())
                .expect("send a frame to the gateway");
        }
        while self.durable() != (StreamId::Profiles, last) {}
    }
}

fn window(seq: u64, to_ns: u64) -> (Stacks, Table) {
    let mut strings = StringTable::default();
    let functions = ["work", "main"].map(|name| strings.number(name));
    let location =
        |function| Location { address: 4096, mapping: 0, function, file: 0, line: 0, kind: LocationKind::User };
    let count = (seq * SAMPLES_PER_WINDOW) as u32;
    let table = Table {
        strings: strings.into_list(),
        mappings: vec![],
        locations: functions.map(location).into(),
        stacks: vec![Stack { process: 0, count, end: UnwindEnd::Complete, locations: vec![0, 1] }],
    };
    let head = Stacks {
        from_ns: to_ns - 15 * SECOND_NS,
        to_ns,
        hz: 97,
        comm: "app".into(),
        processes: vec![Process { tgid: 7, comm: "app".into(), resident_kib: Some(seq as u32 * 102_400) }],
        samples: count.into(),
        ..Stacks::default()
    };
    (head, table)
}

fn socket(setup: &Setup) -> PathBuf {
    setup.scratch.path().join("probe.sock")
}

/// Configures a gateway that reads from the probe socket and sends to a Pyroscope.
pub(crate) fn setup(pyroscope: SocketAddr) -> Setup {
    let mut setup = Setup::default();
    setup.extra = format!(
        "probe: {{ socket: {} }}\nprofiles: {{ cpu: {{ }} }}\n\
         send: {{ pyroscope: {{ p: {{ url: \"http://{pyroscope}\", external_labels: {{ cluster: c1 }} }} }} }}\n",
        socket(&setup).display()
    );
    setup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_memory_of_a_replica_is_stored_with_its_profiles() {
    let setup = setup(e2e::free_address());
    let probe = FakeProbe::listen(&setup);
    let gateway = setup.start();
    probe.greet().windows(1..=10);
    gateway.kill();
    let _gateway = setup.start();
    let response = crate::queries::get(&setup, "service/replicas?name=app");
    let replica = &response["replicas"][0];
    let trend: Vec<u64> = replica["memory_trend"].as_array().unwrap().iter().filter_map(|it| it.as_u64()).collect();
    assert!(replica["pid"] == 7 && replica["resident_bytes"] == 1000 << 20 && trend[0] < 500 << 20, "{response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn windows_reach_pyroscope_through_an_outage_a_kill_and_a_refusal() {
    let sink = sink().await;
    let setup = setup(sink.pyroscope.expect("the sink should have this listener"));
    let probe = FakeProbe::listen(&setup);
    sink.fault(Fault { status: Some(503), text: Some(r#"{"code":"unavailable"}"#.into()), ..Fault::default() });
    let gateway = setup.start();
    probe.greet().windows(1..=10);
    let waiting = gateway.destination("pyroscope", "p");
    assert!(
        waiting.adds_up() && waiting.waiting == 10,
        "the profiles should be in the backlog during the outage: {waiting:?}"
    );
    gateway.kill();

    let gateway = setup.start();
    let mut connection = probe.greet();
    assert_eq!(connection.holds, 10, "the WAL should remember the acknowledged windows of this probe process");
    sink.fault(Fault::default());
    eventually("ten windows arrive", TIMEOUT, || sink.profiles().by_id.len() == 10);
    let text = r#"{"code":"invalid_argument","message":"too old: outside of ingestion window"}"#.to_owned();
    sink.fault(Fault { status: Some(400), text: Some(text), ..Fault::default() });
    connection.windows(11..=11);
    let ledger = eventually("the rejected profile is quarantined", TIMEOUT, || {
        Some(gateway.destination("pyroscope", "p")).filter(|d| d.quarantined == 1)
    });
    assert!(ledger.adds_up() && ledger.sent == 10, "{ledger:?}");
    sink.fault(Fault::default());
    connection.windows(12..=12);
    eventually("the next profile arrives", TIMEOUT, || sink.profiles().by_id.len() == 11);

    let profiles = sink.profiles();
    assert_eq!(profiles.stacks(), SAMPLES_PER_WINDOW * ((1..=10).sum::<u64>() + 12));
    let labels = profiles.by_id.values().next().expect("the sink should have a profile").labels.clone();
    let expected = [("__name__", "process_cpu"), ("cluster", "c1"), ("node", "e2e"), ("service_name", "ebpf/app")];
    assert_eq!(labels, expected.map(|(n, v)| (n.to_owned(), v.to_owned())).into());
    assert!(profiles.by_id.values().all(|p| (p.period, p.duration_ns) == (10_309_278, 15 * SECOND_NS)));
    let shown = http::get(setup.http, "/api/v1/probe").expect("send the HTTP request").json();
    assert_eq!((&shown["connected"], &shown["hello"]["host"]), (&true.into(), &"e2e".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_of_an_sdk_survives_a_kill_and_arrives_unchanged() {
    let sink = sink().await;
    let setup = setup(sink.pyroscope.expect("the sink should have this listener"));
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let gateway = setup.start();
    let push = |query: &str, body: &[u8]| {
        let headers = [("content-type", "multipart/form-data; boundary=x")];
        let path = format!("/ingest?{query}");
        http::request(setup.otlp_http, "POST", &path, &headers, body).expect("send the HTTP request").status
    };
    let query = "name=shop.cpu%7Benv%3Dtest%7D&from=1700000000&until=1700000010&format=jfr&spyName=javaspy";
    let body = b"--x\r\n\r\nFLR\0\x01\xff\r\n--x--\r\n";
    assert_eq!(push(query, body), 200);
    assert_eq!(push("format=pprof", body), 400, "a profile without a name should be rejected");
    gateway.kill();

    let gateway = setup.start();
    sink.fault(Fault::default());
    eventually("the profile arrives", TIMEOUT, || gateway.destination("pyroscope", "p").sent == 1);
    let [arrived] = &sink.profiles().ingested[..] else {
        panic!("expected exactly one profile: {:?}", sink.profiles().ingested)
    };
    assert_eq!((&arrived.body[..], arrived.content_type.as_str()), (&body[..], "multipart/form-data; boundary=x"));
    assert_eq!(
        arrived.query,
        query.replace("%7Benv", "%7Bcluster%3Dc1%2Cenv"),
        "the destination's label should be added"
    );
}

fn pyroscope_yaml(dir: &std::path::Path, at: u16, grpc: u16) -> String {
    let dir = dir.display();
    format!(
        "server: {{ http_listen_address: 127.0.0.1, http_listen_port: {at}, grpc_listen_address: 127.0.0.1, \
         grpc_listen_port: {grpc} }}
pyroscopedb: {{ data_path: {dir}/data }}
storage: {{ backend: filesystem, filesystem: {{ dir: {dir}/blocks }} }}
memberlist: {{ bind_addr: [ 127.0.0.1 ], bind_port: 0 }}
analytics: {{ reporting_enabled: false }}
"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_real_pyroscope_returns_every_sample() {
    let scenario = "a_real_pyroscope_returns_every_sample";
    let at = free_address();
    let setup = setup(at);
    let dir = setup.scratch.path().join("pyroscope");
    let yaml = pyroscope_yaml(&dir, at.port(), free_port());
    let Some(_pyroscope) = start("BULKHEAD_PYROSCOPE_BIN", scenario, &dir, &yaml) else { return };
    eventually("Pyroscope is ready", UP, || http::get(at, "/ready").ok().filter(|a| a.status == 200));
    let probe = FakeProbe::listen(&setup);
    let gateway = setup.start();
    probe.greet().windows(1..=3);
    eventually("three windows are sent", UP, || gateway.destination("pyroscope", "p").sent == 3);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock should be after 1970").as_millis() as u64;
    let query = serde_json::json!({
        "profileTypeID": "process_cpu:cpu:nanoseconds:cpu:nanoseconds",
        "labelSelector": "{service_name=\"ebpf/app\", cluster=\"c1\"}",
        "start": now - 600_000,
        "end": now + 60_000,
    });
    let total = (SAMPLES_PER_WINDOW * 6 * 10_309_278).to_string();
    let path = "/querier.v1.QuerierService/SelectMergeStacktraces";
    let headers = [("content-type", "application/json")];
    let graph = eventually("a query returns every sample", UP, || {
        let response = http::request(at, "POST", path, &headers, query.to_string().as_bytes()).ok()?;
        let graph = Some(response).filter(|a| a.status == 200)?.json()["flamegraph"].clone();
        (graph["total"].as_str() == Some(total.as_str())).then_some(graph)
    });
    let names = graph["names"].as_array().cloned().unwrap_or_default();
    assert!(["main", "work"].iter().all(|name| names.contains(&(*name).into())), "{graph:#}");
}
