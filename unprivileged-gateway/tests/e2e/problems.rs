//! Tests that what is configured and not collected is in the list of problems, with its subject, until it is mended.

use crate::edge_joining::joined_edge;
use crate::log_files::setups;
use crate::node_logs::now_text;
use crate::queries::{expect_nodes, get, member};
use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::probe::missing;
use e2e::{binary, eventually, free_address, http, skip};
use loadgen::kube::{Api, Options, generate};
use loadgen::{Protocol, Signal};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(90);

fn all(at: &Setup) -> Vec<Value> {
    get(at, "problems")["problems"].as_array().cloned().expect("the response has a list")
}

pub(crate) fn listed(at: &Setup, kind: &str) -> Vec<Value> {
    all(at).into_iter().filter(|problem| problem["kind"] == kind).collect()
}

/// Waits for a problem whose subject contains `subject`.
pub(crate) fn wait_for_problem(at: &Setup, kind: &str, subject: &str) -> Value {
    eventually(&format!("{} lists {kind} for {subject}", at.name), TIMEOUT, || {
        let problems = all(at);
        let found = problems.iter().find(|it| it["kind"] == kind && text(it, "subject").contains(subject));
        found.cloned().ok_or(problems)
    })
}

fn wait_for_empty_list(at: &Setup) {
    eventually("the list is empty", TIMEOUT, || {
        let problems = all(at);
        if problems.is_empty() { Ok(()) } else { Err(problems) }
    });
}

fn text<'a>(problem: &'a Value, key: &str) -> &'a str {
    problem[key].as_str().unwrap_or_default()
}

fn post(to: &Setup, path: &str, headers: &[(&str, &str)]) -> u16 {
    let headers = [headers, &[("content-type", "application/json")]].concat();
    http::request(to.otlp_http, "POST", path, &headers, b"{}").expect("send the HTTP request").status
}

fn write_with_mode(path: &Path, content: &str, mode: u32) {
    fs::create_dir_all(path.parent().expect("the path has a directory")).expect("create the directory");
    // A running probe would open the file before a later change of its mode.
    let mut file = fs::File::options().write(true).create_new(true).mode(mode).open(path).expect("create the file");
    file.write_all(content.as_bytes()).expect("write the file");
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("set the permissions");
}

#[tokio::test]
async fn senders_whose_tenants_are_merged_are_listed() {
    let setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let _gateway = setup.start();
    for tenant in ["shop", "shop", "bank"] {
        assert_eq!(post(&setup, "/v1/logs", &[("x-scope-orgid", tenant)]), 200);
    }
    let problem = wait_for_problem(&setup, "tenants_merged", "receive.otlp").to_string();
    assert!(problem.contains("shop") && problem.contains("bank"), "{problem}");
}

#[tokio::test]
async fn a_deleted_newest_segment_is_listed_and_its_records_are_counted() {
    let setup = Setup::default().loki("logs", Some(free_address()), "");
    let gateway = setup.start();
    let line = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [{ "body": { "stringValue": "a" } }] }] }] });
    let store_line = || {
        let headers = [("content-type", "application/json")];
        let response = http::request(setup.otlp_http, "POST", "/v1/logs", &headers, line.to_string().as_bytes());
        assert_eq!(response.unwrap().status, 200);
    };
    // Each start begins a segment.
    assert!(gateway.terminate().0.success());
    let gateway = setup.start();
    store_line();
    assert!(gateway.terminate().0.success());

    let files = fs::read_dir(setup.storage.join("logs")).unwrap().map(|entry| entry.unwrap().path());
    fs::remove_file(files.filter(|path| path.extension().is_some_and(|it| it == "seg")).max().unwrap()).unwrap();
    let gateway = setup.start();
    wait_for_problem(&setup, "wal_damaged", "logs");
    eventually("the line counts as damaged", TIMEOUT, || gateway.destination("loki", "logs").damaged == 1);
}

#[tokio::test]
async fn a_refused_sender_is_listed_by_the_api_and_the_commands_and_the_gateway_stays_ready() {
    let setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let gateway = setup.start();
    assert_eq!(post(&setup, "/v1/logs", &[]), 200);
    assert_eq!(http::get(setup.otlp_http, "/favicon.ico").expect("send the HTTP request").status / 100, 4);
    assert_eq!(post(&setup, "/grpc.health.v1.Health/Check", &[]), 404);
    assert_eq!(http::request(setup.otlp_http, "OPTIONS", "/", &[], b"").expect("send the HTTP request").status, 404);
    assert_eq!(setup.run_ok(&["problems"]), "No problems.\n");

    let browser = [("origin", "https://shop.example"), ("user-agent", "Mozilla/5.0 <b>\u{9b}2J")];
    assert_eq!(post(&setup, "/v1/traces?key=hunter2", &browser), 403);
    assert_eq!(post(&setup, "/push.v2.PusherService/Push", &[("user-agent", "pyroscope-rs")]), 404);
    let mut with_tls = TcpStream::connect(setup.otlp_http).expect("connect");
    with_tls.write_all(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 the start of a handshake").expect("write");
    let _ = with_tls.read_to_end(&mut Vec::new());

    let refused = wait_for_problem(&setup, "sender_refused", "Mozilla");
    assert_eq!(refused["subject"], "127.0.0.1 (Mozilla/5.0 <b> 2J, to /v1/traces)");
    assert!(text(&refused, "text").contains("403: the origin https://shop.example is not"), "{refused}");
    assert!(text(&wait_for_problem(&setup, "sender_refused", "pyroscope-rs"), "text").contains("404"));
    eventually("the handshake is listed", TIMEOUT, || all(&setup).iter().any(|it| text(it, "text").contains("TLS")));

    let printed = setup.run(&["problems"]);
    assert_eq!(printed.status.code(), Some(1));
    for output in [String::from_utf8_lossy(&printed.stdout).into_owned(), setup.run_ok(&["top", "--count", "1"])] {
        assert!(output.contains("3 problems") && output.contains("to /push.v2.PusherService/Push"), "{output}");
    }
    assert_eq!(setup.metric("bulkhead_problems", "kind=\"sender_refused\""), Some(3.0));
    assert!(gateway.ready());

    let headers = [("content-type", "application/json"), ("user-agent", "twice")];
    http::request(setup.otlp_http, "POST", "/v1/logs", &headers, b"\"hunter2\"").expect("send the HTTP request");
    wait_for_problem(&setup, "sender_refused", "twice");
    assert!(!get(&setup, "problems").to_string().contains("hunter2"), "a body or a query is quoted");

    http::request(setup.http, "POST", "/api/v1/write", &[], b"").expect("send the HTTP request");
    assert!(text(&wait_for_problem(&setup, "sender_refused", "/api/v1/write"), "text").contains("web UI"));
}

#[tokio::test]
async fn a_rejected_reload_is_listed_until_one_succeeds() {
    let mut setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let _gateway = setup.start();
    let reload = |setup: &Setup| {
        setup.write();
        http::request(setup.http, "POST", "/-/reload", &[], b"").expect("send the HTTP request").status
    };

    setup.extra += "scrap: {}\n";
    assert_ne!(reload(&setup), 200);
    let rejected = wait_for_problem(&setup, "reload_rejected", ".yaml");
    assert!(text(&rejected, "text").contains("unknown key `scrap`"), "{rejected}");

    // The commands that read need only the address and the token of the rejected file.
    assert!(setup.run_ok(&["top", "--format", "json"]).contains("reload_rejected"));
    let search = setup.run(&["logs"]);
    assert!(String::from_utf8_lossy(&search.stderr).contains("no records match"), "{search:?}");

    // If the error is in the section `http`, a flag gives the address.
    let file = setup.write();
    fs::write(&file, setup.yaml().replace("auth: none", "aut: none")).expect("write the file");
    let top = ["top", "--format", "json", "--http", &setup.http.to_string(), "-c"];
    let output = std::process::Command::new(binary("gateway")).args(top).arg(file).output().expect("run the command");
    assert!(String::from_utf8_lossy(&output.stdout).contains("reload_rejected"), "{output:?}");

    setup.extra = "local_view: {}\n".into();
    assert_eq!(reload(&setup), 200);
    wait_for_empty_list(&setup);

    setup.extra = "local_view: {}\nusage: { price_per_gb: 1 }\n".into();
    assert_eq!(reload(&setup), 200);
    let again = setup.run_ok(&["reload"]);
    assert!(again.contains("these files were already applied at 20"), "{again}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn files_that_are_not_read_are_listed_until_they_are_mended() {
    if let Some(why) = missing() {
        return skip("problems of log files", &why);
    }
    let sink = sink().await;
    let (setup, mut probe) = setups(&sink, "{ files: { app: {}, late: {}, forgotten: {} } }");
    let [app, late] = ["app", "late"].map(|name| probe.dir.join(name));
    write_with_mode(&app.join("open.log"), "readable\n", 0o644);
    write_with_mode(&app.join("secret.log"), "only for root\n", 0o600);
    write_with_mode(&app.join("debug.log"), "excluded\n", 0o600);
    for (set, directory) in [("app", &app), ("late", &late)] {
        probe.arguments.extend(["--files".into(), format!("{set}={}/*.log", directory.display())]);
    }
    probe.arguments.extend(["--exclude".into(), "app=debug*".into()]);
    write_with_mode(&probe.dir.join("quiet/app.log.1.gz"), "", 0o644);
    probe.arguments.extend(["--files".into(), format!("quiet={}/quiet/app.log", probe.dir.display())]);

    block_in_place(|| {
        let _gateway = setup.start();
        wait_for_problem(&setup, "probe_disconnected", "probe.sock");

        let _probe = probe.start();
        let skipped = wait_for_problem(&setup, "file_skipped", "app/secret.log");
        assert!(skipped["count"] == 1 && skipped["cost"]["amount"] == 14, "{skipped}");
        assert!(skipped.to_string().contains("has the group root (0) and the mode 0600"), "{skipped}");
        wait_for_problem(&setup, "source_inactive", "logs.files.forgotten");
        wait_for_problem(&setup, "pattern_unmatched", "late/*.log");
        assert_eq!(all(&setup).len(), 3, "{:?}", all(&setup));

        fs::set_permissions(app.join("secret.log"), fs::Permissions::from_mode(0o644)).expect("set the permissions");
        write_with_mode(&late.join("first.log"), "late\n", 0o644);
        let mut mended = setup;
        mended.extra = mended.extra.replace(", forgotten: {}", "");
        mended.run_ok(&["reload"]);
        wait_for_empty_list(&mended);
        eventually("the three lines arrive", TIMEOUT, || sink.recent().len() == 3);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_busy_file_that_is_truncated_while_the_probe_is_stalled_is_a_loss() {
    if let Some(why) = missing() {
        return skip("a truncated log file", &why);
    }
    let sink = sink().await;
    let (setup, mut probe) = setups(&sink, "{ files: { app: {} } }");
    let path = probe.dir.join("app/busy.log");
    write_with_mode(&path, "first\n", 0o644);
    probe.arguments.extend(["--files".into(), format!("app={}", path.display())]);
    let mut file = fs::File::options().append(true).open(&path).unwrap();

    block_in_place(|| {
        let (probe, _gateway) = (probe.start(), setup.start());
        eventually("lines arrive", TIMEOUT, || writeln!(file, "more").is_ok() && sink.recent().len() > 1);
        probe.signal(nix::sys::signal::Signal::SIGSTOP);
        // The file's last change that the probe has seen is then no longer recent.
        std::thread::sleep(Duration::from_secs(3));
        writeln!(file, "never read").unwrap();
        file.set_len(0).unwrap();
        probe.signal(nix::sys::signal::Signal::SIGCONT);
        assert!(text(&wait_for_problem(&setup, "probe_data_lost", "busy.log"), "text").contains("truncated"));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn running_containers_are_compared_with_those_that_are_read() {
    if let Some(why) = missing() {
        return skip("counting containers", &why);
    }
    let (api, sink) = (Api::start(Options::default()).await.expect("start the test server"), sink().await);
    let rule = "{ source_labels: [ __meta_kubernetes_pod_label_logs ], regex: unwanted, action: drop }";
    let (mut setup, probe) = setups(&sink, &format!("{{ pods: {{ relabel: [ {rule} ] }} }}"));
    setup.extra += &format!("kubernetes: {{ api: '{}', node: node-0 }}\n", api.url());

    let [read, hard_linked, symlinked, without_file, mut unwanted] = [0, 1, 2, 3, 4].map(generate::pod);
    unwanted["metadata"]["labels"]["logs"] = "unwanted".into();
    let log_of = |pod: &Value| {
        let name = ["namespace", "name", "uid"].map(|key| text(&pod["metadata"], key)).join("_");
        probe.log_root.join(name).join("main/0.log")
    };
    for pod in [&read, &hard_linked, &symlinked] {
        write_with_mode(&log_of(pod), &format!("{} stdout F started\n", now_text()), 0o644);
    }
    fs::hard_link(log_of(&hard_linked), probe.dir.join("second-name")).expect("create the link");
    fs::rename(log_of(&symlinked), probe.dir.join("elsewhere.log")).expect("move the log");
    std::os::unix::fs::symlink(probe.dir.join("elsewhere.log"), log_of(&symlinked)).expect("create the link");
    let on_another_node = generate::pod(generate::PODS_PER_NODE);
    for pod in [&read, &hard_linked, &symlinked, &without_file, &unwanted, &on_another_node] {
        api.apply(pod.clone()).expect("apply the pod");
    }

    block_in_place(|| {
        let (_probe, _gateway) = (probe.start(), setup.start());
        let unread = wait_for_problem(&setup, "container_unread", text(&without_file["metadata"], "name"));
        assert_eq!(unread["count"], 1, "a container whose cause is known is not listed twice: {unread}");
        let skipped = wait_for_problem(&setup, "file_skipped", text(&symlinked["metadata"], "name"));
        assert!(text(&skipped, "text").contains("symlink"), "{skipped}");
        assert_eq!(get(&setup, "problems")["coverage"][0]["text"], "logs of 2 of 5 containers (1 excluded)");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn monitors_and_targets_that_are_not_scraped_are_listed() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let [service, slice] = generate::service(0);
    let namespace = service["metadata"]["namespace"].clone();
    let monitor = |name: &str, endpoint: Value| {
        json!({
            "apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor",
            "metadata": { "name": name, "namespace": namespace },
            "spec": { "selector": { "matchLabels": { "monitored": "yes" } }, "endpoints": [endpoint] },
        })
    };
    let token = json!({ "credentials": { "name": "prometheus-token", "key": "token" } });
    let without_secret = monitor("kubelet", json!({ "port": "http", "authorization": token }));
    let wrong_port = monitor("shop", json!({ "port": "metrics" }));
    for object in [generate::definition("ServiceMonitor"), service, slice, without_secret, wrong_port] {
        api.apply(object).expect("apply the object");
    }

    let closed = free_address();
    let scrape = format!("{{ servicemonitors: {{}}, static: {{ db: {{ targets: [ '{closed}' ], interval: 2s }} }} }}");
    let extra = format!("local_view: {{}}\nkubernetes: {{ api: '{}' }}\nscrape: {scrape}\n", api.url());
    let setup = Setup { extra, ..Setup::default() };
    block_in_place(|| {
        let _gateway = setup.start();
        let unusable = wait_for_problem(&setup, "job_unusable", "/kubelet/");
        assert!(text(&unusable, "text").contains("prometheus-token"), "{unusable}");
        wait_for_problem(&setup, "job_without_targets", "/shop/");
        wait_for_problem(&setup, "target_down", &closed.to_string());
        assert_eq!(get(&setup, "problems")["coverage"][0]["text"], "targets of 0 of 2 monitors");
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn a_job_whose_rules_merge_its_targets_is_listed() {
    let targets = [(); 2].map(|()| format!("'{}'", e2e::stand_in::start(|_| (200, "requests 1\n")))).join(", ");
    let drop = "{ action: labeldrop, regex: instance }";
    let copy = "{ source_labels: [ instance ], target_label: host }";
    let job = |name, rules: &str| format!("{name}: {{ targets: [ {targets} ], metric_relabel: [ {rules} ] }}");
    let jobs = [job("merged", drop), job("copied", &format!("{copy}, {drop}")), job("plain", "")].join(", ");
    let setup = Setup { extra: format!("local_view: {{}}\nscrape: {{ static: {{ {jobs} }} }}\n"), ..Setup::default() };
    let _gateway = setup.start();
    wait_for_problem(&setup, "metrics_incomplete", "static/merged");
    assert_eq!(all(&setup).len(), 1, "{:?}", all(&setup));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_list_is_not_called_empty_before_an_expected_collector_has_reported() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let mut pod = generate::pod(0);
    let owner = &mut pod["metadata"]["ownerReferences"][0];
    (owner["kind"], owner["name"]) = ("DaemonSet".into(), "collector".into());
    let set = format!("{{ namespace: {}, daemon_set: collector }}", text(&pod["metadata"], "namespace"));
    api.apply(pod).expect("apply the pod");
    let extra = format!("local_view: {{}}\nkubernetes: {{ api: '{}', collectors: {set} }}\n", api.url());
    let gateway = Setup { extra, ..Setup::default() };
    let extra = format!("local_view: {{}}\nfleet: {{ url: 'http://{}' }}\n", gateway.http);
    let collector = Setup { name: "node-0".into(), extra, ..Setup::default() };

    block_in_place(|| {
        let _gateway = gateway.start();
        let unknown = gateway.run(&["problems"]);
        let printed = String::from_utf8_lossy(&unknown.stdout);
        assert!(unknown.status.code() == Some(69) && printed.ends_with("heard from node-0.\n"), "{unknown:?}");

        let _collector = collector.start();
        assert!(gateway.run_ok(&["problems"]).starts_with("No problems on 2 nodes"));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_listener_that_has_fallen_silent_is_listed_until_it_has_records_again() {
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "");
    let _gateway = setup.start();
    let load = || Load::new(&setup, Protocol::Grpc, Signal::Logs);
    load().with(|options| options.batch = 20).rate(20.0, 140.0).send().await;
    assert_eq!(all(&setup), [Value::Null; 0]);

    block_in_place(|| wait_for_problem(&setup, "source_silent", "the logs of receive.otlp"));
    load().records(1_000).send().await;
    block_in_place(|| wait_for_empty_list(&setup));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_lists_the_problems_of_the_other_members_and_of_their_edges() {
    let first = free_address();
    let (mut asked, mut core) = (member("asked", first, first, "k"), member("core", free_address(), first, "k"));
    let (at, key) = (free_address(), core.scratch.path().join("key"));
    core.receive = format!("edge: {{ listen: '{at}', join: {{ key_file: {} }} }}", key.display());
    for setup in [&mut asked, &mut core] {
        setup.extra = setup.extra.lines().filter(|line| !line.starts_with("scrape")).collect::<Vec<_>>().join("\n");
    }
    let _members = (asked.start(), core.start());
    expect_nodes(&asked, &[("core", "")]);
    let edge = joined_edge(&core, at, "north", "");
    let _edge = edge.start();

    assert_eq!(post(&edge, "/v1/log", &[("user-agent", "till")]), 404);
    assert_eq!(post(&core, "/v1/logs", &[("origin", "https://shop.example"), ("user-agent", "browser")]), 403);
    assert_eq!(wait_for_problem(&asked, "sender_refused", "till")["node"], "north");
    assert_eq!(wait_for_problem(&asked, "sender_refused", "browser")["node"], "core");
    assert_eq!(asked.run_ok(&["problems", "--local"]), "No problems.\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn thousands_of_files_and_senders_are_two_entries_and_take_little_memory() {
    const FILES: u64 = 5_000;
    const SENDERS: u32 = 10_000;
    if let Some(why) = missing() {
        return skip("thousands of problems", &why);
    }
    let sink = sink().await;
    let (setup, mut probe) = setups(&sink, "{ files: { app: {} } }");
    let directory = probe.dir.join("app");
    write_with_mode(&directory.join("open.log"), "readable\n", 0o644);
    probe.arguments.extend(["--files".into(), format!("app={}/*.log", directory.display())]);
    let (_probe, gateway) = block_in_place(|| (probe.start(), setup.start()));
    eventually("the first line arrives", TIMEOUT, || sink.recent().len() == 1);
    assert_eq!(all(&setup), [Value::Null; 0]);
    let (before, _) = gateway.data_memory();

    for number in 0..FILES {
        write_with_mode(&directory.join(format!("{number}.log")), "only for root\n", 0o600);
    }
    for number in 0..SENDERS {
        let socket = tokio::net::TcpSocket::new_v4().expect("create a socket");
        socket.bind((Ipv4Addr::from(0x7f01_0000 + number), 0).into()).expect("bind the socket");
        let mut stream = socket.connect(setup.otlp_http).await.expect("connect");
        let agent = format!("{number:x>2000}");
        let request = format!("POST /{number} HTTP/1.1\r\nhost: a\r\nconnection: close\r\nuser-agent: {agent}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("send the request");
        stream.read_to_end(&mut Vec::new()).await.expect("read the response");
    }

    eventually("all are counted", TIMEOUT, || {
        let counts: Vec<Value> = all(&setup).iter().map(|problem| problem["count"].clone()).collect();
        if counts == [json!(FILES), json!(SENDERS)] { Ok(()) } else { Err(counts) }
    });
    let bytes = get(&setup, "problems").to_string().len();
    let growth = gateway.data_memory().0.saturating_sub(before);
    e2e::print_line(&format!("{FILES} files and {SENDERS} senders: a list of {bytes} bytes, {growth} more in memory"));
    assert!(bytes < 5_000 && growth < 8 << 20, "the list has {bytes} bytes, and memory has grown by {growth}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_sender_that_keeps_leaving_during_the_tls_handshake_is_listed() {
    let mut setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("make a certificate");
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| setup.scratch.path().join(name));
    write_with_mode(&cert, &issued.cert.pem(), 0o644);
    write_with_mode(&key, &issued.signing_key.serialize_pem(), 0o600);
    setup.otlp_more = format!("tls: {{ cert_file: {}, key_file: {} }}", cert.display(), key.display());
    let _gateway = setup.start();

    let listed = eventually("the sender is listed", TIMEOUT, || {
        drop(TcpStream::connect(setup.otlp_http).expect("connect as a health check does"));
        let mut sender = TcpStream::connect(setup.grpc).expect("connect");
        sender.write_all(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03").expect("write");
        drop(sender);
        Some(all(&setup)).filter(|problems| !problems.is_empty())
    });
    assert!(listed.len() == 1 && text(&listed[0], "text").starts_with("otlp/grpc"), "{listed:?}");
}
