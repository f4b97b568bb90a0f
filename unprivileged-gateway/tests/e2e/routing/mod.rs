//! Tests that each record reaches the destinations that want it, under its tenant, and that tenants do not affect each
//! other.

mod backend;
mod cost;
mod isolation;
mod limits;
mod release;
mod sampling;
mod savings;

use crate::edge::Certificates;
use backend::Backend;
use e2e::gateway::{Destination, Gateway, Setup};
use e2e::probe::{ProbeSetup, missing};
use e2e::{eventually, free_address, http, now_ms, print_line, rounds, skip};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const TENANT: &str = "tenant: { from: [ sender_tenant, namespace ], default: rest }";
const PUSH: &str = "/push";

/// Returns a gateway that accepts the tenants of senders, and sends logs to the backend.
fn setup(backend: &Backend, loki: &str) -> Setup {
    Setup {
        otlp_more: "tenant_header: X-Scope-OrgID".into(),
        ..Setup::default().loki("logs", Some(backend.address), loki)
    }
}

fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}

/// Returns a request with a log record for each pair of a namespace and a line.
fn logs(records: &[(&str, &str)]) -> Value {
    let resource = |&(namespace, line): &(&str, &str)| {
        let record = json!({ "body": { "stringValue": line }, "severityText": line.split('<').next().map(str::trim) });
        let resource = json!({ "attributes": attributes(&[("k8s.namespace.name", namespace)]) });
        json!({ "resource": resource, "scopeLogs": [{ "logRecords": [record] }] })
    };
    json!({ "resourceLogs": records.iter().map(resource).collect::<Vec<_>>() })
}

/// Returns a request with one delta of a counter, for the second that ended `age_s` seconds before `now_ms`.
fn delta(marker: &str, value: u32, now_ms: u64, age_s: u64) -> Value {
    let time = |age_s: u64| ((now_ms - age_s * 1_000) * 1_000_000).to_string();
    let start = time(age_s + 1);
    let end = time(age_s);
    let attributes = attributes(&[("marker", marker)]);
    let point = json!({ "startTimeUnixNano": start, "timeUnixNano": end, "asInt": value, "attributes": attributes });
    let sum = json!({ "aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point] });
    json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [{ "name": "orders", "sum": sum }] }] }] })
}

fn request(setup: &Setup, path: &str, header: (&str, &str), body: &Value) -> http::Response {
    let headers = [("content-type", "application/json"), header];
    http::request(setup.otlp_http, "POST", path, &headers, body.to_string().as_bytes()).expect("send the request")
}

#[track_caller]
fn post(setup: &Setup, path: &str, tenant: &str, body: &Value) {
    let response = request(setup, path, ("x-scope-orgid", tenant), body);
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Waits until a destination has finished `accepted` records, and returns its ledger.
#[track_caller]
fn finished(gateway: &Gateway, kind: &str, name: &str, accepted: u64) -> Destination {
    let is_finished = |ledger: &Destination| ledger.waiting == 0 && ledger.accepted == accepted;
    let ledger = eventually("every record is finished", TIMEOUT, || {
        let ledger = gateway.destination(kind, name);
        if is_finished(&ledger) { Ok(ledger) } else { Err(format!("{ledger:?}")) }
    });
    assert!(ledger.adds_up() && ledger.dropped == 0, "{ledger:?}");
    ledger
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tenant_of_a_sender_reaches_the_backend_of_each_signal_through_a_core() {
    let backend = Backend::start();
    let core_address = free_address();
    let at = backend.address;
    let mut core = Setup::default().loki("logs", Some(at), TENANT);
    core = core.otlp("traces", Some(at), &format!("signals: [ traces ], protocol: http, compression: none, {TENANT}"));
    core.send = format!(
        "remote_write: {{ a: {{ url: 'http://{at}/write', {TENANT} }} }}\n  \
         pyroscope: {{ a: {{ url: 'http://{at}', {TENANT} }} }}"
    );
    let certificates = Certificates::new(&core);
    core.receive = format!("edge: {{ listen: '{core_address}', {} }}", certificates.tls("core"));
    let selector = "where: { level: { not: debug }, namespace: { not: private } }";
    let send = format!("edge: {{ core: {{ endpoint: '{core_address}', {selector}, {} }} }}", certificates.tls("edge"));
    let edge = Setup { send, otlp_more: "tenant_header: X-Scope-OrgID".into(), ..Setup::default() };
    block_in_place(|| {
        let _core = core.start();
        let gateway = edge.start();
        for tenant in ["a", "b", ""] {
            let span = json!({ "traceId": "1".repeat(32), "spanId": "2".repeat(16), "name": "<<span>>" });
            post(&edge, "/v1/traces", tenant, &json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] }));
            post(&edge, "/v1/logs", tenant, &logs(&[("shop", "INFO <<line>>"), ("shop", "DEBUG <<no>>")]));
            post(&edge, "/v1/logs", tenant, &logs(&[("private", "INFO <<no>>")]));
            post(&edge, "/v1/metrics", tenant, &delta("<<point>>", 1, now_ms(), 1));
            post(&edge, "/ingest?name=app%7Bnamespace%3Dshop%7D", tenant, &json!("<<profile>>"));
        }
        assert_eq!(request(&edge, "/v1/logs", ("x-scope-orgid", "a|b"), &logs(&[("", "<<no>>")])).status, 400);
        assert_eq!(finished(&gateway, "edge", "core", 18).unwanted, 6);
        let received = || {
            let mut all = [PUSH, "/v1/traces", "/write", "/ingest"].map(|path| backend.received(path));
            for list in &mut all {
                list.dedup();
            }
            all.map(|markers| markers.join(", "))
        };
        let expected = [
            "a line, b line, shop line",
            "a span, b span, rest span",
            "a point, b point, rest point",
            "a profile, b profile, shop profile",
        ];
        eventually(
            "every record",
            TIMEOUT,
            || if received() == expected { Ok(()) } else { Err(received().join("; ")) },
        );
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lines_of_pods_go_to_the_destinations_that_want_them_under_their_namespace() {
    if let Some(why) = missing() {
        return skip("routes of pod logs", &why);
    }
    let all = Backend::start();
    let errors = Backend::start();
    let mut probe = ProbeSetup::default();
    let selector = "where: { source: pods, level: error, namespace: shop }";
    let mut setup = setup(&all, TENANT).loki("errors", Some(errors.address), selector);
    let core_address = free_address();
    let behind_core = Backend::start();
    let mut core = Setup::default().loki("logs", Some(behind_core.address), "");
    let certificates = Certificates::new(&core);
    core.receive = format!("edge: {{ listen: '{core_address}', {} }}", certificates.tls("core"));
    probe.arguments = vec!["--no-cpu".into()];
    setup.extra = format!("probe: {{ socket: {} }}\nlogs: {{ pods: {{}} }}\n", probe.socket().display());
    let write = |namespace: &str, lines: &[&str]| {
        let directory = probe.log_root.join(format!("{namespace}_web_0d1c2b3a-0000-4000-8000-00000000abcd/web"));
        fs::create_dir_all(&directory).expect("create the directory");
        let text: String = lines.iter().map(|line| format!("2026-12-26T10:00:00Z stdout {line}\n")).collect();
        let file = fs::File::options().create(true).append(true).open(directory.join("0.log"));
        file.and_then(|mut file| file.write_all(text.as_bytes())).expect("append to the file");
    };
    write("shop", &["F INFO <<1>>", "P ERROR <<2", "F >>"]);
    write("office", &["F ERROR <<3>>"]);
    block_in_place(|| {
        let _probe = probe.start();
        let gateway = setup.start();
        post(&setup, "/v1/logs", "", &logs(&[("shop", "ERROR <<4>>")]));
        assert_eq!(finished(&gateway, "loki", "logs", 5).unwanted, 0);
        assert_eq!(finished(&gateway, "loki", "errors", 5).unwanted, 3);
        assert_eq!(all.received(PUSH), ["office 3", "shop 1", "shop 2", "shop 4"]);
        assert_eq!(errors.received(PUSH), ["- 2"]);
        assert_eq!(setup.metric("bulkhead_dropped_records_total", "").unwrap_or(0.0), 0.0);
        gateway.terminate();
        setup.send =
            format!("edge: {{ core: {{ endpoint: '{core_address}', {selector}, {} }} }}", certificates.tls("edge"));
        let _core = core.start();
        let gateway = setup.start();
        write("shop", &["F INFO <<5>>", "F ERROR <<6>>", "F INFO <<7>>"]);
        assert_eq!(finished(&gateway, "edge", "core", 3).unwanted, 2);
        eventually("the core delivers", TIMEOUT, || behind_core.received(PUSH) == ["- 6"]);
    });
}

/// `BULKHEAD_TENANT_OUTAGE_S` makes the outage last at least that long.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn one_of_200_tenants_gets_429_and_delays_no_other_even_across_a_restart() {
    const TENANTS: usize = 200;
    let large_lines = |round: usize| if round < 4 { 12 } else { 1 };
    let backend = Backend::start();
    let setup = setup(&backend, TENANT);
    let outage = Duration::from_secs(rounds("BULKHEAD_TENANT_OUTAGE_S", 0).into());
    backend.respond("t0", 429);
    block_in_place(|| {
        let mut gateway = setup.start();
        let begun = Instant::now();
        let mut sent_at = Vec::new();
        // The limited tenant gets more than it may hold in memory.
        let padding = "x".repeat(200_000);
        let mut has_restarted = false;
        while sent_at.len() < 4 || begun.elapsed() < outage {
            let round = sent_at.len();
            let line = |tenant: usize, padding| (format!("t{tenant}"), format!("<<t{tenant} {round}>>{padding}"));
            let large = (0..large_lines(round)).map(|_| line(0, &padding[..]));
            let lines: Vec<_> = (1..TENANTS).map(|tenant| line(tenant, "")).chain(large).collect();
            sent_at.push(Instant::now());
            post(&setup, "/v1/logs", "", &logs(&lines.iter().map(|(a, b)| (&**a, &**b)).collect::<Vec<_>>()));
            eventually("the other tenants' records", TIMEOUT, || backend.count() >= (TENANTS - 1) * sent_at.len());
            if round >= 2 && begun.elapsed() >= outage / 2 && !std::mem::replace(&mut has_restarted, true) {
                let waiting = || setup.metric("bulkhead_failing_tenant_waiting_records", "tenant=\"t0\"");
                eventually("the tenant is reported", TIMEOUT, || waiting() >= Some(36.0));
                assert!(gateway.terminate().0.success());
                gateway = setup.start();
            }
        }
        let others = backend.markers();
        let peak_bytes = gateway.data_memory().1;
        backend.respond("t0", 200);
        let own: usize = (0..sent_at.len()).map(large_lines).sum();
        eventually("the limited tenant's records", TIMEOUT, || backend.count() >= others.len() + own);
        let ledger = eventually("the backlog ends", TIMEOUT, || {
            Some(gateway.destination("loki", "logs")).filter(|it| it.waiting == 0)
        });
        assert!(ledger.adds_up() && ledger.sent == ledger.accepted, "{ledger:?}");
        let mut rounds_of = BTreeMap::<String, Vec<usize>>::new();
        for marker in backend.markers() {
            let (tenant, round) = marker.text.split_once(' ').expect("a marker has a tenant and a round");
            assert_eq!(marker.tenant, tenant);
            rounds_of.entry(marker.tenant.clone()).or_default().push(round.parse().expect("a round is a number"));
        }
        // A trial request may take a later record first, which Loki allows.
        let mut limited = rounds_of.remove("t0").unwrap_or_default();
        limited.sort_unstable();
        let expected = (0..sent_at.len()).flat_map(|round| std::iter::repeat_n(round, large_lines(round)));
        assert!(limited.iter().copied().eq(expected), "{limited:?}");
        assert!(rounds_of.values().all(|rounds| rounds.iter().copied().eq(0..sent_at.len())), "{rounds_of:?}");
        let delay =
            |marker: &backend::Marker| Some(marker.at - sent_at[marker.text.split_once(' ')?.1.parse::<usize>().ok()?]);
        let mut delays: Vec<Duration> = others.iter().filter_map(delay).collect();
        delays.sort();
        print_line(&format!(
            "tenants: one limited for {:.0?} with {own} records; the others' {} records took {:.2?} (median) and \
             {:.2?} (maximum); peak memory {} MiB",
            begun.elapsed(),
            delays.len(),
            delays[delays.len() / 2],
            delays[delays.len() - 1],
            peak_bytes >> 20
        ));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_failing_and_invalid_tenants_are_quarantined_and_replayed_to_the_right_one() {
    let backend = Backend::start();
    let mut setup = setup(&backend, "tenant: { from: [ sender_tenant, namespace ], default: rest, patience: 1s }");
    setup.extra = "local_view: {}\n".into();
    backend.respond("gone", 401);
    block_in_place(|| {
        let gateway = setup.start();
        post(&setup, "/v1/logs", "gone", &logs(&[("shop", "<<1>>")]));
        post(&setup, "/v1/logs", "", &logs(&[("two words", "<<2>>")]));
        eventually("both records are quarantined", TIMEOUT, || {
            post(&setup, "/v1/logs", "other", &logs(&[("", "without a marker")]));
            gateway.destination("loki", "logs").quarantined == 2
        });
        for reason in ["tenant_failed", "invalid_tenant"] {
            assert_eq!(setup.metric("bulkhead_quarantined_records_total", reason), Some(1.0));
        }
        assert!(gateway.terminate().0.success());
        backend.respond("gone", 200);
        let rules = "rules: [ { where: { namespace: two words }, name: two } ]";
        setup.loki[0].2 = format!("tenant: {{ {rules}, from: [ sender_tenant ], default: rest }}");
        let _gateway = setup.start();
        setup.run_ok(&["wal", "quarantine", "replay"]);
        assert_eq!(backend.received(PUSH), ["gone 1", "two 2"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_its_own_sum_of_deltas_across_restarts() {
    let backend = Backend::start();
    let send = format!("remote_write: {{ a: {{ url: 'http://{}/write', {TENANT} }} }}", backend.address);
    let setup = Setup { send, ..setup(&backend, "") };
    let now_ms = now_ms();
    block_in_place(|| {
        for age_s in (1..=4).rev() {
            let gateway = setup.start();
            // One tenant sends only in the first and the last run, so its sum is in no segment that remains.
            let senders = if matches!(age_s, 1 | 4) { &[("a", 5), ("b", 700)][..] } else { &[("a", 5)] };
            for (tenant, value) in senders {
                post(&setup, "/v1/metrics", tenant, &delta("<<point>>", *value, now_ms, age_s));
            }
            eventually("the points are accepted", TIMEOUT, || gateway.destination("remote_write", "a").accepted > 0);
            finished(&gateway, "remote_write", "a", senders.len() as u64);
            assert!(gateway.terminate().0.success());
        }
    });
    for (tenant, sum) in [("a", 20.0_f64), ("b", 1_400.0)] {
        let last =
            backend.markers().into_iter().rfind(|marker| marker.tenant == tenant).expect("the tenant has a sample");
        assert!(last.body.windows(8).any(|bytes| bytes == sum.to_le_bytes()), "{tenant} lacks the sum {sum}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_decides_the_tenant_and_its_quota_refuses_no_other() {
    let backend = Backend::start();
    let mut setup = setup(&backend, TENANT);
    let tokens = setup.scratch.path().join("tokens");
    fs::create_dir(&tokens).and_then(|()| fs::write(tokens.join("a"), "token-a\n")).expect("write a token");
    setup.otlp_more = format!("auth: {{ tenant_tokens: {} }}", tokens.display());
    setup.extra =
        "process: [ { name: fair, signal: logs, quota: { per: tenant, rate: 1B, burst: 100B, above: refuse } } ]\n"
            .into();
    block_in_place(|| {
        let gateway = setup.start();
        let send =
            |token: &str, line: &str| request(&setup, "/v1/logs", ("authorization", token), &logs(&[("shop", line)]));
        assert_eq!(send("Bearer token-a", &format!("<<1>>{:500}", "")).status, 200);
        let refused = send("Bearer token-a", "<<no>>");
        assert_eq!((refused.status, refused.header("retry-after")), (429, Some("60")));
        assert!(refused.text().contains("the quota `fair` of"), "{}", refused.text());
        assert_eq!(send("Bearer token-b", "<<no>>").status, 401);
        fs::write(tokens.join("b"), "token-b").expect("write a token");
        eventually("the new tenant is accepted", TIMEOUT, || send("Bearer token-b", "<<2>>").status == 200);
        let forged =
            [("content-type", "application/json"), ("authorization", "Bearer token-a"), ("x-scope-orgid", "b")];
        let body = logs(&[("shop", "<<no>>")]).to_string();
        let response = http::request(setup.otlp_http, "POST", "/v1/logs", &forged, body.as_bytes());
        assert_eq!(response.expect("send the request").status, 403);
        finished(&gateway, "loki", "logs", 2);
        assert_eq!(backend.received(PUSH), ["a 1", "b 2"]);
        assert_eq!(setup.metric("bulkhead_quota_exceeded_records_total", "value=\"a\""), Some(1.0));
    });
}
