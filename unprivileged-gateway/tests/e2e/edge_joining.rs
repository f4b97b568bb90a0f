//! Tests how edges join a core, stay on its list, and are removed or revoked.

use crate::leave::sees_both;
use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::{binary, eventually, free_address};
use loadgen::{Protocol, Signal};
use serde_json::Value;
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Configures a core that edges can join, and returns its address. `more` holds further keys of `receive.edge`.
pub(crate) fn open_core(more: &str) -> (Setup, SocketAddr) {
    let at = free_address();
    let receive = format!("edge: {{ listen: '{at}', join: {{}}, {more} }}");
    (Setup { name: "core".into(), receive, ..Setup::default() }, at)
}

/// `more` holds further keys of `send.edge.core`.
fn new_edge(core: SocketAddr, name: &str, more: &str) -> Setup {
    let send = format!("edge: {{ core: {{ endpoint: '{core}', {more} }} }}");
    Setup { name: name.into(), send, ..Setup::default() }
}

/// Configures an edge that joins a running core when it starts.
pub(crate) fn joined_edge(core: &Setup, at: SocketAddr, name: &str, more: &str) -> Setup {
    let file = core.scratch.path().join(format!("{name}.token"));
    fs::write(&file, invite(core, name)).expect("write the file");
    new_edge(at, name, &format!("join_token_file: {}, {more}", file.display()))
}

fn invite(core: &Setup, name: &str) -> String {
    core.run_ok(&["edges", "invite", name]).trim().to_owned()
}

/// Runs `gateway join -` as a user at a terminal does, who does not end the input.
fn paste_token(edge: &Setup, token: &str) {
    let mut command = Command::new(binary("gateway"));
    let mut join = command.args(["join", "-", "-c"]).arg(edge.write()).stdin(Stdio::piped()).spawn().expect("start it");
    let mut input = join.stdin.take().expect("the input is a pipe");
    writeln!(input, "\n{token}").expect("write the token");

    eventually("`gateway join -` ends", TIMEOUT, || join.try_wait().is_ok_and(|status| status.is_some()));
    assert!(join.wait().expect("get the exit status").success());
}

/// Returns the exit code and the error of a command.
fn failure(setup: &Setup, words: &[&str]) -> (Option<i32>, String) {
    let output = setup.run(words);
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn listed(core: &Setup) -> Vec<Value> {
    let list: Value = serde_json::from_str(&core.run_ok(&["edges", "--format", "json"])).expect("the output is JSON");
    list["nodes"].as_array().cloned().unwrap_or_default()
}

fn wait_for_list(core: &Setup, expected: &[&str]) {
    eventually(&format!("{} lists {expected:?}", core.name), TIMEOUT, || {
        let mut names: Vec<String> = listed(core).iter().filter_map(|it| Some(it["edge"].as_str()?.into())).collect();
        names.sort();
        names == expected
    });
}

pub(crate) fn wait_for_log(setup: &Setup, text: &str) {
    eventually(text, TIMEOUT, || fs::read_to_string(setup.stderr_path()).is_ok_and(|log| log.contains(text)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_token_lets_one_edge_in_and_every_other_use_gets_the_same_refusal() {
    let sink = sink().await;
    let (core, at) = open_core("");
    let core = core.loki("logs", sink.loki, "");
    let (foreign, _) = open_core("");
    let _cores = [core.start(), foreign.start()];
    let [north, other] = ["north", "other"].map(|name| new_edge(at, name, ""));
    let [token, same_name] = [(); 2].map(|()| invite(&core, "north"));
    let expired = core.run_ok(&["edges", "invite", "late", "--valid-for", "1ms"]);

    let _edge = north.start();
    let sent = Load::new(&north, Protocol::Grpc, Signal::Logs).records(100).send().await;
    wait_for_log(&north, "gateway join TOKEN");
    assert_eq!(north.run_ok(&["join", &token]), format!("joined {at} as north\n"));
    wait_for_list(&core, &["north"]);
    sent.assert_complete_and_once(&sink);

    let lost = invite(&core, "lost");
    assert_eq!(failure(&core, &["edges", "revoke", "lost"]).0, Some(1));
    core.run_ok(&["edges", "revoke", "lost", "--force"]);

    let refusals = [&token, &same_name, expired.trim(), &lost].map(|token| failure(&other, &["join", token]));
    assert!(refusals[0].0 == Some(1) && refusals[0].1.contains("gateway edges invite"), "{refusals:?}");
    assert!(refusals.iter().all(|refusal| *refusal == refusals[0]), "{refusals:?}");

    let south = invite(&core, "south");
    assert!(failure(&north, &["join", &south]).1.contains("this gateway is north, but the token is for south"));
    let (code, error) = failure(&other, &["join", "south", &south]);
    assert!(code == Some(2) && !error.contains(&south), "{code:?} {error}");

    let (code, error) = failure(&other, &["join", &invite(&foreign, "other")]);
    assert!(code == Some(69) && error.contains("token"), "{code:?} {error}");
    let (code, error) = failure(&other, &["join", &token[..token.len() / 2]]);
    assert!(code == Some(2) && !error.contains(&token[10..30]), "{code:?} {error}");
    wait_for_list(&core, &["north"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_dead_edge_stays_listed_through_a_kill_of_the_core_until_it_is_removed() {
    let (mut core, at) = open_core("");
    core.extra = "local_view: {}\n".into();
    let running = core.start();
    let edge = joined_edge(&core, at, "north", "allow_queries: true");
    let dead = edge.start();
    let is_saved = || fs::read_to_string(core.storage.join("edges.json")).is_ok_and(|it| it.contains("report_age_ms"));
    eventually("the list is saved", TIMEOUT, is_saved);
    dead.kill();
    running.kill();

    let running = core.start();
    let row = listed(&core).remove(0);
    assert!(row["edge"] == "north" && row["version"] == env!("CARGO_PKG_VERSION"), "{row}");
    assert!(row["clock_offset_ms"].is_i64(), "{row}");
    assert!(core.metric("bulkhead_edge_last_contact_age_seconds", r#"edge="north""#) > Some(0.0));
    eventually("a search names the edge as missing", TIMEOUT, || failure(&core, &["logs"]).1.contains("north"));

    assert_eq!(failure(&core, &["edges", "remove", "nord"]).0, Some(1));
    assert_eq!(core.run_ok(&["edges", "remove", "north"]), "removed north\n");
    running.kill();
    let _running = core.start();
    assert!(listed(&core).is_empty());
    assert_eq!(core.metric("bulkhead_edge_silent", ""), None);

    let _alive = edge.start();
    wait_for_list(&core, &["north"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn all_members_know_a_used_token_and_a_revoked_edge() {
    let sink = sink().await;
    let (gossip, listeners) = ([free_address(), free_address()], [free_address(), free_address()]);
    let [first, second] = [0, 1].map(|n| {
        let mut setup = Setup { name: format!("core-{n}"), ..Setup::default() }.loki("logs", sink.loki, "");
        let key = setup.scratch.path().join("key");
        fs::write(&key, "the key that both members of this core have").expect("write the file");

        let (key, join) = (key.display(), format!("[ '{}', '{}' ]", gossip[0], gossip[1]));
        setup.receive = format!("edge: {{ listen: '{}', join: {{ key_file: {key} }} }}", listeners[n]);
        setup.extra =
            format!("cluster: {{ listen: '{}', join: {join}, join_timeout: 0s, key_file: {key} }}\n", gossip[n]);
        setup
    });
    let members = [first.start(), second.start()];
    eventually("the members see each other", TIMEOUT, || sees_both(&first).and(sees_both(&second)));

    let token = invite(&first, "north");
    let north = new_edge(listeners[1], "north", "");
    north.run_ok(&["join", &token]);
    assert_eq!(failure(&new_edge(listeners[0], "thief", ""), &["join", &token]).0, Some(1));
    let edge = north.start();
    wait_for_list(&second, &["north"]);

    assert_eq!(first.run_ok(&["edges", "revoke", "north"]), "revoked north\n");
    assert!(listed(&second).is_empty());
    wait_for_log(&second, "the edge has been revoked");
    let sent = Load::new(&north, Protocol::Grpc, Signal::Logs).records(100).send().await;

    // The member that was only told of the revocation has saved it too.
    for member in members {
        member.kill();
    }
    edge.kill();
    fs::remove_file(north.stderr_path()).expect("remove the log");
    let (_second, edge) = (second.start(), north.start());
    wait_for_log(&north, "this edge has been revoked");
    assert_eq!(edge.destination("edge", "core").waiting, 100);
    assert!(north.run_ok(&["join", &token]).contains("needs a new token"));

    // The core has told the edge to wait for five minutes, but its new certificate ends that pause.
    paste_token(&north, &invite(&second, "north"));
    wait_for_list(&second, &["north"]);
    sent.assert_complete_and_once(&sink);
}
