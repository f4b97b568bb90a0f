//! Scenario: the configuration changes under load.
//! Guarantee: only what differs is restarted, no record is lost, and an invalid file changes nothing.

use crate::shared;
use e2e::gateway::{Gateway, Setup};
use e2e::http::{self, Answer};
use e2e::load::{Load, sink};
use e2e::{binary, wait_for};
use loadgen::sink::Sink;
use loadgen::{Protocol, Signal as Kind};
use nix::sys::signal::Signal;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn post(setup: &Setup) -> Answer {
    http::request(setup.http, "POST", "/-/reload", &[], &[]).expect("an answer")
}

/// What `gateway check` reports of the file as it is now.
fn check(setup: &Setup) -> (Option<i32>, String) {
    let file = setup.scratch.path().join("gateway.yaml");
    let mut command = Command::new(binary("gateway"));
    let out = command.args(["check", "--offline", "-c"]).arg(file).output().expect("gateway check");
    (out.status.code(), String::from_utf8_lossy(&out.stderr).into_owned())
}

/// Does `change` and waits until the gateway's status shows that it has noticed.
pub(super) fn noticed(gateway: &Gateway, field: &str, change: impl FnOnce()) {
    let before = gateway.status()["config"][field].clone();
    change();
    wait_for(&format!("another config.{field}"), TIMEOUT, || {
        (gateway.status()["config"][field] != before).then_some(())
    });
}

/// Until the sink has some hundred records more: the load runs while the configuration changes, not before and after.
fn more_at(sink: &Sink) {
    let before = sink.report(false).unique;
    wait_for("more records at the sink", TIMEOUT, || (sink.report(false).unique > before + 200).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn twenty_reloads_good_and_bad_lose_no_record_and_repeat_none_of_an_unchanged_destination() {
    let _guard = shared().await;
    let (steady, moving) = (sink().await, sink().await);
    let mut setup = Setup::default().loki("steady", steady.loki, "");
    let gateway = setup.start();
    let early = Load::new(&setup, Protocol::Grpc, Kind::Logs).rate(1_000.0, 120.0).begin();

    setup.loki.push(("moving".into(), moving.loki.expect("a listener"), String::new()));
    setup.write();
    let answer = post(&setup);
    assert_eq!((answer.status, answer.text().contains("send.loki.moving")), (200, true), "{}", answer.text());
    // Accepted after the reload has returned, so both destinations must get it.
    let late = Load::new(&setup, Protocol::Http, Kind::Logs).rate(1_000.0, 120.0).begin();

    tokio::task::block_in_place(|| {
        for round in 1..=5 {
            // Bad: refused with the message of `gateway check`, shown everywhere, and nothing changes.
            setup.extra = "memory: { budgte: 1MiB }\n".into();
            setup.write();
            let (refused, (code, reported)) = (post(&setup), check(&setup));
            assert_eq!((refused.status, code), (400, Some(78)));
            assert_eq!(refused.text(), reported);
            assert!(reported.contains("gateway.yaml:") && reported.contains("`budget`"), "{reported}");
            assert_eq!(
                gateway.status()["config"]["refused"]["text"].as_str().map(str::trim_end),
                Some(reported.trim_end())
            );
            assert_eq!(setup.metric("alloy_config_last_load_successful", ""), Some(0.0));
            more_at(&steady);

            // Good, by signal: another timeout towards one of the two.
            setup.extra.clear();
            setup.loki[1].2 = format!("timeout: {}s", 10 + round);
            noticed(&gateway, "loaded_ms", || {
                setup.write();
                gateway.signal(Signal::SIGHUP);
            });
            assert!(gateway.status()["config"]["refused"].is_null());
            assert_eq!(setup.metric("alloy_config_last_load_successful", ""), Some(1.0));
            more_at(&moving);

            // Good, by request: other listeners on the same ports, under both loads.
            setup.otlp_more = format!("max_connection_age: {}m", 10 + round);
            setup.write();
            let answer = post(&setup);
            assert_eq!(answer.text(), "loaded; changed: receive.otlp\n");
            more_at(&steady);

            // Good, by a file change alone: the destination is removed, keeps its cursor, and gets what it missed when it is back.
            let row = setup.loki.pop().expect("two destinations");
            noticed(&gateway, "loaded_ms", || drop(setup.write()));
            assert!(!gateway.destination("loki", "moving").configured);
            more_at(&steady);
            setup.loki.push(row);
            setup.write();
            assert_eq!(post(&setup).status, 200);
        }
    });

    let (early, late) = (early.stop().await, late.stop().await);
    for sent in [&early, &late] {
        sent.assert_complete_and_once(&steady);
    }
    // A destination that is changed repeats what was under way; it misses nothing.
    let verdict = late.verdict(&moving);
    assert_eq!((verdict.lost, verdict.stored_though_refused), (0, 0), "{verdict:?}");
    for name in ["steady", "moving"] {
        let row = wait_for("nothing waits", TIMEOUT, || {
            Some(gateway.destination("loki", name)).filter(|row| row.waiting == 0)
        });
        assert!(row.adds_up() && row.quarantined + row.dropped == 0, "{row:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_serves_a_new_signal_and_restart_only_settings_wait_for_a_restart() {
    let _guard = shared().await;
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let refused = Load::new(&setup, Protocol::Grpc, Kind::Traces).records(10).send().await;
    assert_eq!(refused.summary.acked, 0);

    let mut setup = setup.otlp("tempo", sink.otlp_grpc, "protocol: grpc, signals: [ traces ]");
    setup.storage_max = "2GiB".into();
    setup.write();
    let answer = post(&setup).text();
    assert!(answer.contains("send.otlp.tempo") && answer.contains("needs a restart: storage.max"), "{answer}");
    assert_eq!(gateway.status()["config"]["needs_restart"][0], "storage.max");
    let sent = Load::new(&setup, Protocol::Grpc, Kind::Traces).records(2_000).send().await;
    sent.assert_complete_and_once(&sink);
    assert_eq!(gateway.terminate().0.code(), Some(0));

    let gateway = setup.start();
    assert_eq!(gateway.status()["storage"]["max_bytes"], 2u64 << 30);
    assert_eq!(gateway.status()["config"]["needs_restart"].as_array().map(Vec::len), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_is_taken_refuses_the_whole_reload() {
    let _guard = shared().await;
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let before = std::mem::replace(&mut setup.grpc, taken.local_addr().expect("its address"));
    let mut setup = setup.loki("second", sink.loki, "");
    setup.write();
    let answer = post(&setup);
    assert!(answer.status == 400 && answer.text().contains(&setup.grpc.to_string()), "{}", answer.text());
    let known = gateway.status()["destinations"].as_array().map(Vec::len);
    assert_eq!(known, Some(1), "nothing of a refused configuration is begun");
    setup.grpc = before;
    let sent = Load::new(&setup, Protocol::Grpc, Kind::Logs).records(1_000).send().await;
    sent.assert_complete_and_once(&sink);
}
