//! Tests the stages of `process` between real senders and backends. Dropped records must be acknowledged but never
//! stored, and redacted text must not reach the disk.

use crate::reload::noticed;
use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::{eventually, http};
use ipc::{ACK_BYTES, Ack, Hello, LogBytes, Message, Opened, Root, StreamId, VERSION};
use loadgen::sink::Sink;
use loadgen::sink::settings::{self, Settings};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Secrets that must reach neither the disk nor a backend.
const CARD: &str = "4111111111111111";
const TOKEN: &str = "hunter2-hunter2";
const POD: &[u8] = b"shop_cart-1_0d1c2b3a-0000-4000-8000-00000000abcd/web/0.log";
const STAGES: &str = "process:
  - { name: no-health, signal: logs, drop: { line: GET /healthz } }
  - { name: cards, signal: logs, redact: { line: '\\b\\d{16}\\b' } }
  - { name: team, signal: logs, where: { namespace: shop }, set: { team: blue } }
  - { name: env, signal: traces, set: { deployment.environment: prod } }
  - { name: fewer, signal: traces, sample: 50% }
  - { name: tokens, signal: metrics, redact: { token: .+ } }
  - { name: gc, signal: metrics, relabel: [ { action: drop, source_labels: [ __name__ ], regex: \"go_gc_.*\" } ] }
";

/// A fake probe that sends one container's log.
struct FakeProbe(UnixListener);

impl FakeProbe {
    fn greet(&self) -> Container {
        let hello =
            Hello { version: VERSION, start: [7; 16], host: "e2e".into(), cpus: 2, can_keep: true, ..Hello::default() };
        let hello = Message::Hello(hello);
        // On a busy machine the gateway may already have closed its first connections.
        let stream = eventually("a connection of the gateway", TIMEOUT, || {
            let (mut stream, _) = self.0.accept().expect("accept the gateway's connection");
            ipc::write_frame(&mut stream, 0, &hello, b"").is_ok().then_some(stream)
        });
        stream.set_read_timeout(Some(TIMEOUT)).expect("set the read timeout");
        let mut container = Container { stream, seq: 0 };
        for _ in StreamId::ALL {
            container.durable();
        }
        let path = POD.into();
        let id = [3; 16];
        let root = Root::Pods;
        let device = 1;
        let inode = 2;
        let length = 0;
        let opened = Opened {
            file: 1,
            root,
            path,
            id,
            generation: 1,
            device,
            inode,
            length,
            position: 0,
            rotated: false,
            container: None,
            text: Default::default(),
        };
        container.send_message(0, &Message::Opened(opened), b"");
        container
    }
}

struct Container {
    stream: UnixStream,
    seq: u64,
}

impl Container {
    fn durable(&mut self) -> (u32, u64) {
        let mut record = [0; ACK_BYTES];
        self.stream.read_exact(&mut record).expect("read an acknowledgement");
        let record = Ack::from_bytes(record);
        (record.index, record.seq)
    }

    fn send_message(&mut self, seq: u64, message: &Message, bytes: &[u8]) {
        ipc::write_frame(&mut self.stream, seq, message, bytes).expect("send a frame to the gateway");
    }

    /// Sends lines, waits for their acknowledgement, and returns the next offset.
    fn lines(&mut self, offset: u64, lines: &[&str]) -> u64 {
        let text: String = lines.iter().map(|line| format!("2026-01-01T00:00:00Z stdout F {line}\n")).collect();
        self.seq += 1;
        self.send_message(self.seq, &Message::LogBytes(LogBytes { file: 1, offset, has_more: false }), text.as_bytes());
        while self.durable() != (StreamId::Logs as u32, self.seq) {}
        offset + text.len() as u64
    }
}

/// Starts a target that responds to every scrape with the same three series.
fn target() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind the socket");
    let at = listener.local_addr().expect("get the listener's address");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let _ = stream.read(&mut [0; 4096]);
            let body = format!("go_gc_cycles 1\nqueue{{token=\"{TOKEN}\",shelf=\"upper-left\"}} 2\nplain 3\n");
            let head = "HTTP/1.1 200 OK\r\ncontent-type: text/plain; version=0.0.4\r\nconnection: close";
            let _ = write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }
    });
    at
}

fn post(setup: &Setup, signal: &str, request: &Value) {
    let headers = [("content-type", "application/json")];
    let response =
        http::request(setup.otlp_http, "POST", &format!("/v1/{signal}"), &headers, request.to_string().as_bytes());
    let response = response.expect("send the HTTP request");
    assert_eq!(response.status, 200, "{}", response.text());
}

fn logs(setup: &Setup, lines: &[&str]) {
    let records: Vec<Value> = lines.iter().map(|line| json!({ "body": { "stringValue": line } })).collect();
    post(setup, "logs", &json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] }));
}

/// Sends a hundred traces of two spans each, split over two requests.
fn traces(setup: &Setup) {
    for half in 0..2 {
        let span = |trace: u32| {
            json!({ "traceId": format!("{:032x}", trace + 1), "spanId": format!("{:016x}", trace * 2 + half + 1),
                    "name": trace.to_string(),
                    "startTimeUnixNano": "1", "endTimeUnixNano": "2" })
        };
        let spans: Vec<Value> = (0..100).map(span).collect();
        post(setup, "traces", &json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }));
    }
}

/// Returns the sorted lines at the backend.
fn lines(sink: &Sink) -> Vec<String> {
    let kept = sink.recent();
    let mut lines: Vec<String> = kept.iter().filter_map(|kept| Some(kept["line"].as_str()?.to_owned())).collect();
    lines.sort();
    lines
}

/// Returns the number of spans of each trace at the backend, and asserts that each has the environment attribute.
fn spans(sink: &Sink) -> BTreeMap<String, u64> {
    let mut found = BTreeMap::new();
    let kept = sink.recent();
    for group in kept.iter().flat_map(|kept| kept["request"]["resourceSpans"].as_array().into_iter().flatten()) {
        let attributes = &group["resource"]["attributes"];
        let only = (&attributes[0]["key"], &attributes[0]["value"]["stringValue"], &attributes[1]);
        assert_eq!(only, (&json!("deployment.environment"), &json!("prod"), &Value::Null), "{group}");
        for span in group["scopeSpans"][0]["spans"].as_array().into_iter().flatten() {
            *found.entry(span["name"].to_string()).or_default() += 1;
        }
    }
    found
}

/// Returns whether any file below a directory contains this text.
fn holds(dir: &Path, text: &str) -> bool {
    let entries = std::fs::read_dir(dir).expect("list the directory");
    entries.map(|entry| entry.expect("read the directory entry").path()).any(|path| {
        if path.is_dir() {
            holds(&path, text)
        } else {
            std::fs::read(&path).is_ok_and(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
        }
    })
}

fn series(setup: &Setup, name: &str) -> Vec<Value> {
    let response = http::get(setup.http, &format!("/api/v1/query_range?query={name}&max_points=2000"))
        .expect("send the HTTP request");
    response.json()["series"].as_array().cloned().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn drops_are_counted_and_secrets_reach_no_disk() {
    let sink = sink().await;
    // The lines of the container have a fixed date.
    let loki = settings::Loki { reject_old_samples: false, ..settings::Loki::default() };
    sink.set(Settings { loki, ..Settings::default() });
    let mut setup = Setup::default().loki("logs", sink.loki, "").otlp(
        "tempo",
        sink.otlp_grpc,
        "protocol: grpc, signals: [ traces ]",
    );
    let socket = setup.scratch.path().join("probe.sock");
    let listener = FakeProbe(UnixListener::bind(&socket).expect("bind the socket"));
    let rest = format!(
        "probe: {{ socket: {} }}\nlogs: {{ pods: {{}} }}\nlocal_view: {{}}\n\
         scrape: {{ static: {{ t: {{ targets: [ \"{}\" ], interval: 1s }} }} }}\n",
        socket.display(),
        target()
    );
    setup.extra = format!("{rest}{STAGES}");
    tokio::task::block_in_place(|| {
        let gateway = setup.start();
        logs(&setup, &["GET /healthz 200"]);
        logs(&setup, &["GET /healthz 200", &format!("ann paid with {CARD}"), "hello"]);
        traces(&setup);
        let mut container = listener.greet();
        let noise = ["GET /healthz 200", "GET /healthz 200"];
        let behind = container.lines(0, &noise);
        let end = container.lines(behind, &["GET /healthz 200", &format!("bob paid with {CARD}"), "bye"]);

        let expected = ["ann paid with ***", "bob paid with ***", "bye", "hello"];
        eventually("the lines at the backend", TIMEOUT, || lines(&sink).len() >= 4);
        assert_eq!(lines(&sink), expected);
        let of_pod = sink
            .recent()
            .iter()
            .filter(|kept| kept["line"] == "bye")
            .map(|kept| kept["labels"].to_string())
            .collect::<String>();
        assert!(of_pod.contains("team=") && of_pod.contains("blue") && of_pod.contains("cart-1"), "{of_pod}");

        let row = |name| gateway.destination(if name == "tempo" { "otlp" } else { "loki" }, name);
        let sent = eventually("the traces at the backend", TIMEOUT, || {
            Some(row("tempo")).filter(|row| row.waiting == 0 && row.sent > 0)
        });
        let kept = spans(&sink);
        assert!((20..80).contains(&kept.len()) && kept.values().all(|spans| *spans == 2), "{kept:?}");
        assert_eq!((sent.accepted, sent.sent, sent.dropped), (200, 2 * kept.len() as u64, 200 - 2 * kept.len() as u64));
        let logs_row =
            eventually("the backlog of logs is empty", TIMEOUT, || Some(row("logs")).filter(|row| row.waiting == 0));
        assert_eq!((logs_row.accepted, logs_row.sent, logs_row.dropped), (9, 4, 5));
        assert!(logs_row.adds_up() && sent.adds_up());
        let status = gateway.status();
        assert_eq!(
            (&status["signals"]["logs"]["accepted"], &status["signals"]["logs"]["dropped"]["no-health"]),
            (&json!(9), &json!(5))
        );
        assert_eq!(setup.metric("bulkhead_dropped_records_total", "no-health"), Some(5.0));

        let queue = eventually("a scraped series", TIMEOUT, || series(&setup, "queue").first().cloned());
        assert_eq!(
            (&queue["labels"]["token"], &queue["labels"]["shelf"]),
            (&json!("***"), &json!("upper-left")),
            "{queue}"
        );
        assert!(series(&setup, "go_gc_cycles").is_empty() && !series(&setup, "plain").is_empty());
        for (kept, secret) in [("paid with ***", CARD), ("upper-left", TOKEN)] {
            assert!(holds(&setup.storage, kept), "{kept} should be on the disk, which proves that the search works");
            assert!(!holds(&setup.storage, secret), "{secret} is on the disk");
        }

        // Dropped lines must not be stored later. The probe resends them, and the WAL recognises the range.
        gateway.kill();
        drop(container);
        setup.extra = rest.clone();
        let changed = setup.yaml();
        setup.extra = format!("{rest}{STAGES}");
        let gateway = setup.start();
        let mut container = listener.greet();
        assert_eq!(container.lines(0, &noise), behind);
        assert_eq!(
            gateway.status()["signals"]["logs"]["dropped"]["no-health"],
            0,
            "resent lines should not be processed again"
        );
        container.lines(end, &["GET /healthz 200"]);
        assert_eq!(gateway.status()["signals"]["logs"]["dropped"]["no-health"], 1);

        // After a reload without the stages, all records pass on the same connections.
        std::fs::write(setup.scratch.path().join("gateway.yaml"), changed).expect("write the file");
        let response = http::request(setup.http, "POST", "/-/reload", &[], b"").expect("send the HTTP request");
        assert_eq!(response.status, 200, "{}", response.text());
        logs(&setup, &["GET /healthz 404"]);
        eventually("a previously dropped line arrives", TIMEOUT, || {
            lines(&sink).contains(&"GET /healthz 404".to_owned())
        });
        // Lines that were sent in the last second before the kill may be duplicated.
        let mut all = lines(&sink);
        all.dedup();
        assert_eq!(all.len(), 5, "{all:?}");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_changed_hash_key_takes_effect_automatically() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let key = setup.scratch.path().join("redact.key");
    let write = |text: &str| std::fs::write(&key, text).expect("write the file");
    let redact = format!("redact: {{ line: '\\d{{16}}', with: hash, key_file: '{}' }}", key.display());
    setup.extra = format!("process: [ {{ name: cards, signal: logs, {redact} }} ]\n");
    write("one key");
    tokio::task::block_in_place(|| {
        let gateway = setup.start();
        logs(&setup, &[&format!("1 {CARD}")]);
        noticed(&gateway, "loaded_ms", || write("another key"));
        logs(&setup, &[&format!("2 {CARD}")]);
        noticed(&gateway, "loaded_ms", || write("one key"));
        logs(&setup, &[&format!("3 {CARD}")]);
        eventually("the lines at the backend", TIMEOUT, || lines(&sink).len() == 3);
        let hashes: Vec<String> = lines(&sink).iter().map(|line| line[2..].to_owned()).collect();
        assert!(hashes[0] == hashes[2] && hashes[0] != hashes[1] && hashes[0] != CARD, "{hashes:?}");
    });
}
