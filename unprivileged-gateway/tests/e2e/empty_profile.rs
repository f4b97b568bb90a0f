//! Tests how `gateway profile` explains that it has found no samples.

use e2e::gateway::Setup;
use e2e::load::Load;
use e2e::{eventually, free_address};
use loadgen::{Protocol, Signal};
use std::time::Duration;

/// The table and the exports find out in different ways that a profile is empty.
#[track_caller]
fn assert_explains(setup: &Setup, flags: &[&str], expected: &str) {
    for format in ["--format=text", "--format=folded"] {
        let output = setup.run(&[&["profile", format], flags].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.starts_with(&format!("error: no samples match; {expected}")), "{format} {flags:?}: {error}");
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(1), &[][..]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_without_a_process_is_told_apart_from_an_unknown_one() {
    let setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let _gateway = setup.start();
    Load::new(&setup, Protocol::Grpc, Signal::Logs).records(100).send().await;
    eventually("the service is listed", Duration::from_secs(30), || setup.run_ok(&["services"]).contains("cart"));
    assert_explains(&setup, &[], "widen the time range or omit the service");
    assert_explains(&setup, &["--service=cart"], "no process of this service is known");
    assert_explains(&setup, &["--service=carts"], "no service named `carts`");
    assert_explains(&setup, &["--off-cpu"], "the probe records off-CPU time only with --off-cpu-ms");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_local_view_is_named() {
    let send = format!("pyroscope: {{ profiles: {{ url: 'http://{}' }} }}", free_address());
    let setup = Setup { send, ..Setup::default() };
    let _gateway = setup.start();
    assert_explains(&setup, &["--service=cart"], "widen the time range; without `local_view`");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_that_is_not_connected_comes_before_every_other_explanation() {
    let mut setup = Setup::default();
    let socket = setup.scratch.path().join("probe.sock");
    setup.extra = format!("local_view: {{}}\nprobe: {{ socket: '{}' }}\n", socket.display());
    let _gateway = setup.start();
    for flags in [&[][..], &["--service=cart"], &["--off-cpu"]] {
        assert_explains(&setup, flags, "the probe is not connected");
    }
}
