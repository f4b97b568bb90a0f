//! Tests that `gateway why` names the cause of a missing record on a member that has never had the record.

use crate::log_files::setups;
use crate::node_logs::now_text;
use crate::problems::{listed, wait_for_problem};
use crate::queries::{expect_nodes, get, member};
use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::probe::missing;
use e2e::{eventually, free_address, http, skip, stand_in};
use loadgen::kube::{Api, Options, generate};
use loadgen::sink::fault::Fault;
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for a cause whose conclusion contains `part`.
fn expect_cause(at: &Setup, query: &str, cause: &str, part: &str) {
    eventually(&format!("the cause for {query} is {cause}, with {part:?}"), TIMEOUT, || {
        let response = get(at, &format!("why?{query}"));
        let is_right =
            response["cause"] == cause && response["conclusion"].as_str().is_some_and(|it| it.contains(part));
        if is_right { Ok(()) } else { Err(response) }
    });
}

/// Sends one request with a line of each service.
fn send_lines(to: &Setup, lines: &[(&str, &str)]) {
    let resource = |(service, line): &(&str, &str)| {
        json!({
            "resource": { "attributes": [{ "key": "service.name", "value": { "stringValue": service } }] },
            "scopeLogs": [{ "logRecords": [{ "body": { "stringValue": line } }] }],
        })
    };
    let body = json!({ "resourceLogs": Vec::from_iter(lines.iter().map(resource)) }).to_string();
    let response =
        http::request(to.otlp_http, "POST", "/v1/logs", &[("content-type", "application/json")], body.as_bytes());
    assert_eq!(response.expect("send the HTTP request").status, 200);
}

/// Returns a member without a source, and makes `other` the second member.
fn member_beside(other: &mut Setup) -> Setup {
    let first = free_address();
    let mut asked = member("asked", first, first, "k");
    asked.extra = Vec::from_iter(asked.extra.lines().filter(|line| !line.starts_with("scrape"))).join("\n") + "\n";
    let (listen, key) = (free_address(), asked.scratch.path().join("key"));
    let cluster = format!("listen: '{listen}', join: [ '{first}' ], hand_over_port: 0, key_file: {}", key.display());
    other.extra += &format!("local_view: {{}}\ncluster: {{ {cluster} }}\n");
    asked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_cause_of_a_missing_line_of_a_pod_is_named() {
    if let Some(why) = missing() {
        return skip("why a pod's line is missing", &why);
    }
    let (api, sink) = (Api::start(Options::default()).await.expect("start the test server"), sink().await);
    let mut pods: [Value; 11] = std::array::from_fn(generate::pod);
    let names = pods.each_ref().map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned());
    let [sent, relabelled, dropped, held, unselected, rejected, unreadable, pending, elsewhere, mute, waiting] =
        std::array::from_fn(|at| at);
    pods[relabelled]["metadata"]["labels"]["logs"] = "unwanted".into();
    pods[pending]["status"]["phase"] = "Pending".into();
    pods[elsewhere]["spec"]["nodeName"] = "node-7".into();

    let rule = "{ source_labels: [ __meta_kubernetes_pod_label_logs ], regex: unwanted, action: drop }";
    let (mut setup, probe) = setups(&sink, &format!("{{ pods: {{ relabel: [ {rule} ] }} }}"));
    setup.name = "node-0".into();
    setup.loki[0].2 = format!(
        "where: {{ pod: {{ not: {} }} }}, hold_back: {{ noise: {{ signal: logs, where: {{ pod: {} }} }} }}",
        names[unselected], names[held]
    );
    setup.extra += &format!("process: [ {{ name: quiet, signal: logs, drop: {{ pod: {} }} }} ]\n", names[dropped]);
    setup.extra += &format!("kubernetes: {{ api: '{}', node: node-0 }}\n", api.url());
    let mut asked = member_beside(&mut setup);
    asked.extra += &format!("kubernetes: {{ api: '{}' }}\n", api.url());

    let write = |at: usize, lines: usize, mode: u32| {
        let name = ["namespace", "name", "uid"].map(|key| pods[at]["metadata"][key].as_str().unwrap()).join("_");
        let directory = probe.log_root.join(name).join("main");
        fs::create_dir_all(&directory).unwrap();
        let mut file = fs::File::options().append(true).create(true).mode(mode).open(directory.join("0.log")).unwrap();
        file.write_all(format!("{} stdout F a line\n", now_text()).repeat(lines).as_bytes()).unwrap();
    };
    for pod in &pods {
        api.apply(pod.clone()).expect("apply the pod");
    }
    for at in [sent, relabelled, dropped, held, unselected] {
        write(at, 3, 0o644);
    }
    write(unreadable, 1, 0o600);
    write(mute, 0, 0o644);

    block_in_place(|| {
        let _running = (probe.start(), asked.start(), setup.start());
        expect_nodes(&asked, &[("node-0", "")]);
        let expect = |at: usize, cause, part| expect_cause(&asked, &format!("pod={}", names[at]), cause, part);
        expect(sent, "sent", "loki/logs");
        expect(relabelled, "not_read", "logs.pods.relabel");
        expect(dropped, "dropped", "`quiet` has dropped 3 records");
        expect(held, "held_back", "`noise` has held back 3 records");
        expect(unselected, "unselected", "excludes 3 records");
        expect(unreadable, "problem", "0600");
        expect(pending, "nothing_received", "has not started");
        expect(elsewhere, "not_read", "node-7");
        expect(mute, "nothing_received", "kubectl logs");
        expect_cause(&asked, "pod=mistyped", "not_found", "mistyped");

        sink.fault(Fault { status: Some(400), stream: Some(names[rejected].clone()), ..Fault::default() });
        write(rejected, 1, 0o644);
        expect(rejected, "rejected", "HTTP 400");
        sink.fault(Fault { status: Some(503), ..Fault::default() });
        write(waiting, 1, 0o644);
        expect(waiting, "waiting", "503");
        expect(sent, "sent", "loki/logs");

        let printed = asked.run_ok(&["why", "--pod", &names[held]]);
        let steps = Vec::from_iter(printed.lines().filter_map(|line| line.split_whitespace().next()));
        assert_eq!(steps, ["found", "read", "received", "stored", "loki/logs", "The"], "{printed}");
    });
}

#[tokio::test]
async fn drops_belong_to_their_service_and_a_target_has_its_samples() {
    let exporter = stand_in::start(|_| (200, "requests 1\nerrors 2\n"));
    let job = format!("targets: [ '{exporter}' ], interval: 1s, metric_relabel: [ {{ action: drop }} ]");
    let stage = "{ name: quiet, signal: logs, drop: { line: noise } }";
    let extra = format!("local_view: {{}}\nprocess: [ {stage} ]\nscrape: {{ static: {{ db: {{ {job} }} }} }}\n");
    let setup = Setup { extra, ..Setup::default() };
    let _gateway = setup.start();

    send_lines(&setup, &[("cart", "noise"), ("shop", "sold"), ("cart", "noise")]);
    expect_cause(&setup, "service=cart", "dropped", "`quiet` has dropped 2 records");
    expect_cause(&setup, "service=shop", "no_destination", "`send`");
    expect_cause(&setup, "service=sho", "not_found", "sho");
    expect_cause(&setup, &format!("target={exporter}"), "not_read", "has 2 samples, and its job drops all");
    expect_cause(&setup, &format!("trace_id={}", "ab".repeat(16)), "not_found", "this trace");
    assert_eq!(http::get(setup.http, "/api/v1/why?pod=a&service=b").unwrap().status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_quarantine_of_another_member_is_listed_by_destination_and_replayed() {
    let sink = sink().await;
    sink.fault(Fault { status: Some(400), ..Fault::default() });
    let mut setup = Setup::default().loki("one", sink.loki, "").loki("two", sink.loki, "");
    let asked = member_beside(&mut setup);

    block_in_place(|| {
        let _running = (asked.start(), setup.start());
        expect_nodes(&asked, &[("e2e", "")]);
        send_lines(&setup, &[("shop", "sold")]);
        for destination in ["loki/one", "loki/two"] {
            assert_eq!(wait_for_problem(&asked, "records_quarantined", destination)["cost"]["amount"], 1);
        }
        assert_eq!(asked.run_ok(&["wal", "quarantine", "list"]), "quarantine is empty\n");
        assert!(asked.run_ok(&["wal", "quarantine", "list", "--all-nodes"]).contains("2 items, 2 records"));

        sink.fault(Fault::default());
        let replayed = asked.run_ok(&["wal", "quarantine", "replay", "loki/one", "--all-nodes"]);
        assert_eq!((replayed.as_str(), sink.recent().len()), ("loki/one: sent 1 item (1 record)\n", 1));
        let purged = asked.run_ok(&["wal", "quarantine", "purge", "--all-nodes", "--yes"]);
        assert!(purged.starts_with("loki/two: deleted 1 record"), "{purged}");
        eventually("the problems end", TIMEOUT, || listed(&asked, "records_quarantined").is_empty());
    });
}
