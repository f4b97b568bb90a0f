//! Tests backends that are at a limit, that deduplicate, or that have a backlog to take.

use super::*;
use e2e::{free_address, stand_in};
use model::edit::{all, last};
use model::proto::loki::{entry_adapter, push_request, stream_adapter};
use model::proto::remote_write::write_request;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

const SERIES_LIMIT: &str = "user=anonymous: per-user series limit of 150000 exceeded (err-mimir-max-series-per-user).";

/// Returns a gateway between a sender and a backend of remote write, and the address of its listener.
fn before(backend: SocketAddr, more: &str) -> (Setup, SocketAddr) {
    let at = free_address();
    let receive = format!("remote_write: {{ listen: '{at}' }}");
    let send = format!("remote_write: {{ r: {{ url: 'http://{backend}/api/v1/push', {more} }} }}");
    (Setup { receive, send, ..Setup::default() }, at)
}

/// Writes a sample for each name, with the further fields in `more`.
fn write(to: SocketAddr, names: impl Iterator<Item = String>, at_ms: u64, more: &[u8]) {
    let label = |name: &str, value: &str| message(&[(1, name.as_bytes()), (2, value.as_bytes())]);
    let mut sample = Vec::new();
    put_fixed(&mut sample, 1, 1f64.to_bits());
    put_int(&mut sample, 2, at_ms);

    let series = |name: String| {
        let own = message(&[(1, &label("__name__", &name)), (1, &label("job", "shop")), (2, &sample)]);
        message(&[(1, &[&own, more].concat())])
    };
    let body = snap::raw::Encoder::new().compress_vec(&names.flat_map(series).collect::<Vec<u8>>()).unwrap();
    let headers = [("content-type", "application/x-protobuf"), ("content-encoding", "snappy")];
    let response = http::request(to, "POST", "/api/v1/write", &headers, &body).expect("send the HTTP request");
    assert_eq!(response.status, 204, "{}", response.text());
}

fn counters(count: u32) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("hits_{number}_total"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_limit_of_series_adds_few_requests_and_is_named() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let backend = stand_in::start(move |request| {
        counted.fetch_add(1, SeqCst);
        if request.contains("beyond") { (400, SERIES_LIMIT) } else { (200, "") }
    });
    let (setup, at) = before(backend, "");
    let gateway = setup.start();

    let name = |number: u32| format!("{}_{number}", if number.is_multiple_of(5) { "beyond" } else { "known" });
    for round in 0..20 {
        write(at, (0..1_000).map(name), e2e::now_ms() + round, &[]);
        idle(&gateway, "remote_write", "r");
    }

    // The first requests may use the budget that has been saved.
    assert!(requests.load(SeqCst) <= 2 * 20 + 32, "{requests:?} requests");
    let ledger = gateway.destination("remote_write", "r");
    assert!(ledger.sent <= 16_000 && ledger.sent + ledger.quarantined == 20_000, "{ledger:?}");
    assert!(gateway.status().to_string().contains("raise `max_global_series_per_user`"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_exemplars_cost_one_request_and_no_sample() {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    let backend = stand_in::start(move |request| {
        let has_exemplars = request.contains("trace_id");
        seen.lock().push((all(&request.body, write_request::TIMESERIES).count(), has_exemplars));
        if has_exemplars { (400, "user=a: err: out of order exemplar. timestamp=1") } else { (200, "") }
    });
    let (setup, at) = before(backend, "");
    let gateway = setup.start();

    let mut exemplar = message(&[(1, &message(&[(1, b"trace_id"), (2, b"ab")]))]);
    put_int(&mut exemplar, 3, e2e::now_ms());
    write(at, counters(200), e2e::now_ms(), &message(&[(3, &exemplar)]));
    idle(&gateway, "remote_write", "r");

    assert_eq!(*requests.lock(), [(200, true), (200, false)]);
    let ledger = gateway.destination("remote_write", "r");
    assert_eq!((ledger.sent, ledger.quarantined), (200, 0));
    assert_eq!(setup.metric("prometheus_remote_storage_exemplars_failed_total", ""), Some(200.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replica_that_is_not_elected_keeps_no_backlog() {
    let backend = stand_in::start(|request| {
        if request.contains("__replica__") {
            (202, "replicas did not match, rejecting sample: replica=b, elected=a")
        } else {
            (503, "the label is missing")
        }
    });

    for protocol in [1, 2] {
        let labels = "external_labels: { cluster: prod, __replica__: b }";
        let (setup, at) = before(backend, &format!("protocol: {protocol}, {labels}"));
        let gateway = setup.start();
        write(at, counters(10), e2e::now_ms(), &[]);
        idle(&gateway, "remote_write", "r");
        assert_eq!(gateway.destination("remote_write", "r").sent, 10);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sum_without_temporality_is_quarantined_with_its_name_and_sender() {
    let (setup, _) = before(stand_in::start(|_| (200, "")), "");
    let _gateway = setup.start();

    let mut point = Vec::new();
    put_fixed(&mut point, 3, unix_ns() as u64);
    put_fixed(&mut point, 6, 1);
    accepted(&setup, "metrics", &request("agent", &[message(&[(1, b"uptime"), (7, &message(&[(1, &point)]))])]));

    let item = eventually("the point is quarantined", SETTLED, || quarantine(&setup).pop());
    assert_eq!(item["labels"], r#"uptime{job="agent"}"#, "{item:#}");
}

/// Returns the encoded time and the text of each entry of a push.
fn entries(push: &[u8]) -> Vec<(Vec<u8>, String)> {
    let entries = all(push, push_request::STREAMS).flat_map(|stream| all(stream, stream_adapter::ENTRIES));
    let text = |entry| String::from_utf8_lossy(last(entry, entry_adapter::LINE)).into_owned();
    entries.map(|entry| (last(entry, entry_adapter::TIMESTAMP).to_vec(), text(entry))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_lines_get_distinct_times_and_the_same_ones_after_a_crash() {
    let pushes = Arc::new(Mutex::new(Vec::new()));
    let seen = pushes.clone();
    let backend = stand_in::start(move |request| {
        seen.lock().push(entries(&request.body));
        (503, "down")
    });
    let setup = Setup::default().loki("l", Some(backend), "");
    let gateway = setup.start();

    let timed = line(1, 0, 0, &[]);
    let untimed = message(&[(5, &message(&[(1, b"retrying")]))]);
    accepted(&setup, "logs", &request("shop", &[timed.clone(), timed.clone(), timed, untimed.clone(), untimed]));
    let whole_push = || pushes.lock().iter().find(|push| push.len() == 5).cloned();
    let first = eventually("the lines are sent", SETTLED, whole_push);
    assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), 5, "{first:?}");

    gateway.kill();
    pushes.lock().clear();
    let _gateway = setup.start();
    assert_eq!(eventually("the lines are sent again", SETTLED, whole_push), first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn new_lines_overtake_a_backlog_only_with_fresh_first_and_a_crash_loses_none() {
    const BACKLOG: u64 = 600;
    for (setting, is_overtaken) in [("max_rate: 128KiB, fresh_first: 30m", true), ("max_rate: 1MiB", false)] {
        let stored = Arc::new(Mutex::new(Vec::new()));
        let is_down = Arc::new(AtomicBool::new(true));
        let (seen, fails) = (stored.clone(), is_down.clone());
        let backend = stand_in::start(move |request| {
            if fails.load(SeqCst) {
                return (503, "down");
            }
            seen.lock().extend(entries(&request.body).into_iter().map(|(_, text)| text[..24].to_owned()));
            (204, "")
        });
        let mut setup = Setup::default().loki("l", Some(backend), setting);
        let gateway = setup.start();

        // Random text keeps its size when it is compressed.
        let mut rng = fastrand::Rng::with_seed(1);
        for seq in 0..BACKLOG {
            let text: String = number(1, seq).chars().chain((0..10_000).map(|_| rng.alphanumeric())).collect();
            accepted(&setup, "logs", &request("shop", &[message(&[(5, &message(&[(1, text.as_bytes())]))])]));
        }
        is_down.store(false, SeqCst);
        eventually("the backlog begins to arrive", SETTLED, || !stored.lock().is_empty());

        accepted(&setup, "logs", &request("shop", &[line(2, 0, 0, &[])]));
        let is_new = |text: &String| *text == number(2, 0);
        let earlier = eventually("the new line arrives", SETTLED, || stored.lock().iter().position(is_new));
        assert_eq!((earlier as u64) < BACKLOG / 2, is_overtaken, "{earlier} lines came first with `{setting}`");

        gateway.kill();
        setup.loki[0].2 = setting.replace("128KiB", "64MiB");
        idle(&setup.start(), "loki", "l");
        assert_eq!(stored.lock().iter().collect::<BTreeSet<_>>().len() as u64, BACKLOG + 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_full_signal_leaves_the_gateway_ready_for_the_others() {
    let setup = Setup { storage_max: "16MiB".into(), ..Setup::default() };
    let setup = setup.loki("l", Some(free_address()), "").otlp("o", Some(free_address()), "signals: [ traces ]");
    let _gateway = setup.start();

    let large = request("shop", &lines(1, 20, 10_000));
    eventually("the WAL of logs is full", SETTLED, || (0..10).any(|_| post(&setup, "logs", &large).status == 429));
    let ready = eventually("readiness names the full WAL", SETTLED, || {
        post(&setup, "logs", &request("shop", &lines(1, 1, 10_000)));
        http::get(setup.http, "/-/ready").ok().filter(|response| response.text().contains("the logs WAL"))
    });
    assert_eq!(ready.status, 200, "{}", ready.text());
    accepted(&setup, "traces", &request("shop", &[traces::good(1, 0)]));
}
