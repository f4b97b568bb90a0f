//! Tests that profiles pulled from a Go program with `net/http/pprof` reach Pyroscope.

use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::{Process, eventually, free_address, http, skip};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Builds and starts the Go program. Returns `None` if Go is not installed.
fn program(setup: &Setup, at: SocketAddr) -> Option<Process> {
    let source = e2e::workspace().join("unprivileged-gateway/tests/senders/pprof/main.go");
    let binary = setup.scratch.path().join("profiled");
    let built = Command::new("go").args(["build", "-o"]).args([&binary, &source]).env("GO111MODULE", "off").output();
    let built = built.ok()?;
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    Some(Process::spawn(Command::new(binary).arg(at.to_string())).expect("start the process"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn five_types_of_profiles_come_from_a_go_program_under_the_names_that_queries_use() {
    let scenario = "five_types_of_profiles_come_from_a_go_program_under_the_names_that_queries_use";
    let sink = sink().await;
    let at = free_address();
    let pull = format!("profiles: {{ pull: {{ interval: 2s, static: {{ shop: {{ targets: [ \"{at}\" ] }} }} }} }}");
    let to = sink.pyroscope.expect("the sink should have this listener");
    let extra = format!("{pull}\nsend: {{ pyroscope: {{ p: {{ url: \"http://{to}\" }} }} }}\n");
    let setup = Setup { extra, ..Setup::default() };
    let Some(_program) = program(&setup, at) else {
        return skip(scenario, "no `go` in PATH: Debian's golang-go provides it");
    };
    eventually("the program listens", TIMEOUT, || http::get(at, "/debug/pprof/").ok());
    let gateway = setup.start();
    let names = ["block", "goroutine", "memory", "mutex", "process_cpu"];
    let found = eventually("all five profile types arrive", TIMEOUT, || {
        let profiles = sink.profiles().by_id.into_values().filter(|profile| profile.value > 0);
        let found: BTreeMap<String, _> = profiles.map(|p| (p.labels["__name__"].clone(), p.labels)).collect();
        (found.len() == names.len()).then_some(found)
    });
    assert_eq!(found.keys().collect::<Vec<_>>(), names);
    for (name, labels) in found {
        assert_eq!((&*labels["service_name"], &*labels["instance"]), ("shop", &*at.to_string()));
        let difference = matches!(&*name, "memory" | "mutex" | "block");
        assert_eq!(labels.get("__delta__").map(String::as_str), difference.then_some("false"), "{name}");
    }
    assert!(gateway.destination("pyroscope", "p").adds_up());
}
