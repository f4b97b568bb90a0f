//! Tests configuration reloads under load. Only changed components may restart, no record may be lost, and an invalid
//! file must change nothing.

use e2e::gateway::{Gateway, Setup};
use e2e::http::{self, Response};
use e2e::load::{Load, sink};
use e2e::{binary, eventually};
use loadgen::sink::Sink;
use loadgen::{Protocol, Signal as Kind};
use nix::sys::signal::Signal;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn post(setup: &Setup) -> Response {
    http::request(setup.http, "POST", "/-/reload", &[], &[]).expect("send the HTTP request")
}

/// Returns the exit code and standard error of `gateway check` for the current file.
fn check(setup: &Setup) -> (Option<i32>, String) {
    let file = setup.scratch.path().join("gateway.yaml");
    let mut command = Command::new(binary("gateway"));
    let out = command.args(["check", "--offline", "-c"]).arg(file).output().expect("run the command");
    (out.status.code(), String::from_utf8_lossy(&out.stderr).into_owned())
}

/// Runs `change`, and waits until `field` of the configuration status changes.
pub(super) fn noticed(gateway: &Gateway, field: &str, change: impl FnOnce()) {
    let before = gateway.status()["config"][field].clone();
    change();
    eventually(&format!("another config.{field}"), TIMEOUT, || gateway.status()["config"][field] != before);
}

/// Waits for 200 more records at the sink, which ensures that the load is running while the configuration changes.
fn more_at(sink: &Sink) {
    let before = sink.report(false).unique;
    eventually("more records at the sink", TIMEOUT, || sink.report(false).unique > before + 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[ignore = "slow"]
async fn twenty_reloads_good_and_bad_lose_no_record_and_repeat_none_of_an_unchanged_destination() {
    let steady = sink().await;
    let moving = sink().await;
    let mut setup = Setup::default().loki("steady", steady.loki, "");
    let gateway = setup.start();
    let early = Load::new(&setup, Protocol::Grpc, Kind::Logs).rate(1_000.0, 120.0).begin();

    setup.loki.push(("moving".into(), moving.loki.expect("the sink should have this listener"), String::new()));
    setup.write();
    let response = post(&setup);
    assert_eq!((response.status, response.text().contains("send.loki.moving")), (200, true), "{}", response.text());
    // This load is accepted after the reload has returned, so both destinations must receive it.
    let late = Load::new(&setup, Protocol::Http, Kind::Logs).rate(1_000.0, 120.0).begin();

    tokio::task::block_in_place(|| {
        for round in 1..=5 {
            // An invalid file is rejected with the message of `gateway check`, which the status shows too.
            setup.extra = "memory: { budgte: 1MiB }\n".into();
            setup.write();
            let refused = post(&setup);
            let (code, reported) = check(&setup);
            assert_eq!((refused.status, code), (400, Some(78)));
            assert_eq!(refused.text(), reported);
            assert!(reported.contains("gateway.yaml:") && reported.contains("`budget`"), "{reported}");
            assert_eq!(
                gateway.status()["config"]["refused"]["text"].as_str().map(str::trim_end),
                Some(reported.trim_end())
            );
            assert_eq!(setup.metric("alloy_config_last_load_successful", ""), Some(0.0));
            more_at(&steady);

            // Reload by signal, changing the timeout of one destination.
            setup.extra.clear();
            setup.loki[1].2 = format!("timeout: {}s", 10 + round);
            noticed(&gateway, "loaded_ms", || {
                setup.write();
                gateway.signal(Signal::SIGHUP);
            });
            assert!(gateway.status()["config"]["refused"].is_null());
            assert_eq!(setup.metric("alloy_config_last_load_successful", ""), Some(1.0));
            more_at(&moving);

            // Reload by HTTP request, replacing the listeners on the same ports while both loads run.
            setup.otlp_more = format!("max_connection_age: {}m", 10 + round);
            setup.write();
            let response = post(&setup);
            assert_eq!(response.text(), "loaded; changed: receive.otlp\n");
            more_at(&steady);

            // Reload by a file change alone. The removed destination keeps its cursor, and catches up when it is added
            // again.
            let row = setup.loki.pop().expect("the setup should have two destinations");
            noticed(&gateway, "loaded_ms", || drop(setup.write()));
            assert!(!gateway.destination("loki", "moving").configured);
            more_at(&steady);
            setup.loki.push(row);
            setup.write();
            assert_eq!(post(&setup).status, 200);
        }
    });

    let early = early.stop().await;
    let late = late.stop().await;
    for sent in [&early, &late] {
        sent.assert_complete_and_once(&steady);
    }
    // A changed destination may resend requests that were in flight, but must lose nothing.
    let verdict = late.verdict(&moving);
    assert_eq!((verdict.lost, verdict.stored_though_refused), (0, 0), "{verdict:?}");
    for name in ["steady", "moving"] {
        let row = eventually("the backlog is empty", TIMEOUT, || {
            Some(gateway.destination("loki", name)).filter(|row| row.waiting == 0)
        });
        assert!(row.adds_up() && row.quarantined + row.dropped == 0, "{row:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_reload_serves_a_new_signal_and_restart_only_settings_wait_for_a_restart() {
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let refused = Load::new(&setup, Protocol::Grpc, Kind::Traces).records(10).send().await;
    assert_eq!(refused.summary.acked, 0);

    let mut setup = setup.otlp("tempo", sink.otlp_grpc, "protocol: grpc, signals: [ traces ]");
    setup.storage_max = "2GiB".into();
    setup.write();
    let response = post(&setup).text();
    assert!(response.contains("send.otlp.tempo") && response.contains("needs a restart: storage.max"), "{response}");
    assert_eq!(gateway.status()["config"]["needs_restart"][0], "storage.max");
    let sent = Load::new(&setup, Protocol::Grpc, Kind::Traces).records(2_000).send().await;
    sent.assert_complete_and_once(&sink);
    assert_eq!(gateway.terminate().0.code(), Some(0));

    let gateway = setup.start();
    assert_eq!(gateway.status()["storage"]["max_bytes"], 2u64 << 30);
    assert_eq!(gateway.status()["config"]["needs_restart"].as_array().map(Vec::len), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_in_use_fails_the_whole_reload() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("bind the socket");
    let before = std::mem::replace(&mut setup.grpc, taken.local_addr().expect("get the listener's address"));
    let mut setup = setup.loki("second", sink.loki, "");
    setup.write();
    let response = post(&setup);
    assert!(response.status == 400 && response.text().contains(&setup.grpc.to_string()), "{}", response.text());
    let known = gateway.status()["destinations"].as_array().map(Vec::len);
    assert_eq!(known, Some(1), "no part of a rejected configuration should be applied");
    setup.grpc = before;
    let sent = Load::new(&setup, Protocol::Grpc, Kind::Logs).records(1_000).send().await;
    sent.assert_complete_and_once(&sink);
}

#[test]
fn a_unit_learns_whether_a_change_is_rejected_or_needs_a_restart() {
    let mut setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let directory = setup.scratch.path().to_owned();
    let variable = format!("RUNTIME_DIRECTORY={}", directory.display());
    let mut gateway = setup.spawn(&[vec!["env".to_owned(), variable], setup.command()].concat());
    gateway.wait_ready(TIMEOUT);
    let reload = |setup: &Setup| {
        let output = setup.run(&["reload", &format!("--runtime-directory={}", directory.display())]);
        let is_kept = String::from_utf8_lossy(&output.stderr).contains("the previous configuration is still active");
        (output.status.code(), is_kept, std::fs::remove_file(directory.join("restart")).is_ok())
    };
    let (applied, rejected, restarted) = ((Some(0), false, false), (Some(78), true, false), (Some(0), false, true));

    setup.extra = "local_view: {}\nusage: { price_per_gb: 1 }\n".into();
    assert_eq!(reload(&setup), applied);
    setup.extra = "local_view: { windw: 1m }\n".into();
    assert_eq!(reload(&setup), rejected);

    // Only the running gateway notices the port in use, although the file gives it another address.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("bind a port");
    let free = std::mem::replace(&mut setup.grpc, taken.local_addr().expect("the port is bound"));
    setup.extra = "local_view: {}\n".into();
    setup.http = Setup::default().http;
    assert_eq!(reload(&setup), rejected);
    setup.grpc = free;
    assert_eq!(reload(&setup), restarted);
}
