//! Tests the way from a cause of usage to its rule, and the rules `hold_back` and `repeats` of a destination.

use super::backend::Backend;
use super::release::{log, members, receives, release, resource, retaining};
use super::{PUSH, TENANT, TIMEOUT, finished, post};
use crate::leave::sees_both;
use e2e::gateway::Setup;
use e2e::probe::{ProbeSetup, missing};
use e2e::{binary, eventually, http, skip};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tokio::task::block_in_place;

/// This text would end a string, or start a reference, in YAML, Helm, Nix or a regular expression.
const HOSTILE: &str = r#"say "${HOME}" '' {{ .Values }} \d (a|b # c: d"#;

pub(super) fn send_lines(to: &Setup, pod: &str, level: &str, lines: impl IntoIterator<Item = String>) {
    let record = |line| json!({ "severityText": level, "body": { "stringValue": line } });
    let scopes = json!([{ "logRecords": lines.into_iter().map(record).collect::<Vec<_>>() }]);
    post(to, "/v1/logs", "", &json!({ "resourceLogs": [{ "resource": resource(pod), "scopeLogs": scopes }] }));
}

/// Sends 200 lines of one pattern, 20 of another, and 2 errors.
fn send_mixture(to: &Setup) {
    send_lines(to, "shop/web", "INFO", (0..200).map(|n| format!("<<noise>> {HOSTILE} took {n} ms")));
    send_lines(to, "shop/web", "INFO", (0..20).map(|n| format!("<<order>> {n}")));
    send_lines(to, "shop/cart", "ERROR", (0..2).map(|n| format!("<<failed>> attempt {n}")));
}

pub(super) fn count(backend: &Backend, text: &str) -> usize {
    backend.markers().iter().filter(|marker| marker.text == text).count()
}

pub(super) fn json_of(setup: &Setup, words: &[&str]) -> Value {
    let words = [words, &["--format", "json"]].concat();
    serde_json::from_str(&setup.run_ok(&words)).expect("the output should be JSON")
}

/// Returns null until the first record has arrived.
pub(super) fn causes(setup: &Setup) -> Value {
    json_of(setup, &["usage"])["flows"][0].clone()
}

pub(super) fn save(setup: &Setup, name: &str, text: &Value) -> PathBuf {
    let path = setup.scratch.path().join(name);
    fs::write(&path, text.as_str().expect("the response has this text")).expect("write the file");
    path
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_generated_rule_saves_what_its_preview_said_and_a_release_undoes_it() {
    let backend = Backend::start();
    let mut setup = retaining().loki("logs", Some(backend.address), "");
    setup.extra = "usage: { price_per_gb: 1 }\n".into();
    block_in_place(|| {
        let gateway = setup.start();
        send_mixture(&setup);
        finished(&gateway, "loki", "logs", 222);
        let flow = causes(&setup);
        let largest = &flow["causes"][0];
        assert_eq!(largest["name"], format!("<<noise>> {HOSTILE} took <*> ms"));
        assert_eq!((&flow["figures"]["records"], &largest["figures"]["records"]), (&json!(222), &json!(200)));
        assert!(largest["figures"]["cost_per_month"].as_f64() > Some(0.0));

        let offer = json_of(&setup, &["usage", largest["id"].as_str().expect("an ID"), "--try", "hold"]);
        let effect = &offer["effect"]["flows"][0];
        assert_eq!((&effect["after"]["records"], &effect["lost_errors"]), (&json!(22), &json!(0)));
        assert_eq!(offer["effect"]["warnings"], json!([]));
        let rule = save(&setup, "rule.yaml", &offer["yaml"]);
        let test = save(&setup, "test.yaml", &offer["test"]);
        let passes = |layers: &[&PathBuf]| {
            let mut command = Command::new(binary("gateway"));
            command.arg("test").arg(&test).arg("-c").arg(setup.write());
            command.args(layers.iter().flat_map(|layer| ["-c".as_ref(), layer.as_os_str()]));
            command.output().expect("run the test").status.success()
        };
        assert_eq!([passes(&[]), passes(&[&rule])], [false, true]);

        assert!(gateway.terminate().0.success());
        let mut gateway = setup.spawn(&[setup.command(), vec!["-c".into(), rule.display().to_string()]].concat());
        gateway.wait_ready(TIMEOUT);
        send_mixture(&setup);
        assert_eq!(finished(&gateway, "loki", "logs", 222).unwanted, 200);
        assert_eq!([count(&backend, "noise"), count(&backend, "order")], [200, 40]);
        assert_eq!(causes(&setup)["figures"]["records"], 244, "usage has what was sent at the time");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_back_share_is_released_once() {
    let [backend, other] = [(); 2].map(|()| Backend::start());
    let keys = "hold_back: { noise: { signal: logs, where: { line: '<<noise.*' }, except: 25% } }";
    let setup = retaining().loki("logs", Some(backend.address), keys).loki("other", Some(other.address), "");
    block_in_place(|| {
        let gateway = setup.start();
        send_mixture(&setup);
        let held = finished(&gateway, "loki", "logs", 222).unwanted;
        assert!((130..170).contains(&held), "{held} of 200 lines are held back");
        assert_eq!(count(&backend, "noise") as u64, 200 - held);
        assert_eq!(release(&setup, "--service web --around now"), (held, 0));
        eventually("the released lines arrive", TIMEOUT, || count(&backend, "noise") == 200);
        assert_eq!(release(&setup, "--service web --around now"), (0, 0));
        assert_eq!(finished(&gateway, "loki", "other", 222 + held).sent, 222);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_is_removed_during_an_outage_leaves_nothing_counted_as_filtered() {
    let backend = Backend::start();
    backend.respond("-", 503);
    let keys = "hold_back: { noise: { signal: logs, where: { line: '<<noise.*' } } }";
    let mut setup = retaining().loki("logs", Some(backend.address), keys);
    block_in_place(|| {
        let gateway = setup.start();
        send_lines(&setup, "shop/web", "INFO", (0..100).map(|n| if n < 60 { "<<noise>>" } else { "<<order>>" }.into()));
        eventually("the outage shows", TIMEOUT, || !gateway.destination("loki", "logs").last_error.is_empty());

        setup.loki[0].2.clear();
        assert_eq!(crate::remote_write_input::reload(&setup).status, 200);
        backend.respond("-", 200);
        let ledger = finished(&gateway, "loki", "logs", 100);
        assert_eq!((ledger.sent, ledger.unwanted, backend.count()), (100, 0, 100));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_reloads_add_and_remove_keeps_its_records_for_a_release() {
    let backend = Backend::start();
    let mut setup = Setup { storage_max: "64MiB".into(), ..Setup::default() }.loki("logs", Some(backend.address), "");
    block_in_place(|| {
        let gateway = setup.start();
        setup.loki[0].2 = "hold_back: { noise: { signal: logs, where: { line: '<<noise.*' } } }".into();
        assert_eq!(crate::remote_write_input::reload(&setup).status, 200);
        // Without a retention, only the two newest segments would stay.
        for round in 1..=8 {
            send_lines(&setup, "shop/web", "INFO", (0..250).map(|n| format!("<<noise>> {round} {n:3000}")));
            finished(&gateway, "loki", "logs", round * 250);
        }

        setup.loki[0].2.clear();
        assert_eq!(crate::remote_write_input::reload(&setup).status, 200);
        assert_eq!(release(&setup, "--rule noise --since 1h"), (2_000, 0));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_of_a_file_warns_about_a_rule_that_hides_all_errors_of_a_service() {
    let backend = Backend::start();
    let mut setup = retaining().loki("logs", Some(backend.address), "");
    block_in_place(|| {
        let gateway = setup.start();
        send_mixture(&setup);
        finished(&gateway, "loki", "logs", 222);
        setup.extra = "process: [ { name: quiet, signal: logs, drop: { service: cart } } ]\n".into();
        let printed = String::from_utf8_lossy(&setup.run(&["diff"]).stdout).into_owned();
        for part in ["records    222 -> 220", "2 errors would no longer be sent", "! <<failed>> attempt"] {
            assert!(printed.contains(part), "{printed}");
        }
        assert!(printed.lines().any(|line| line.starts_with("warning:") && line.contains("cart")), "{printed}");
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn usage_adds_up_the_members_and_names_one_that_is_missing() {
    let backend = Backend::start();
    let [one, other] = members(&backend);
    block_in_place(|| {
        let first = one.start();
        let second = other.start();
        eventually("both members see each other", TIMEOUT, || sees_both(&one).and(sees_both(&other)));
        for (setup, gateway) in [(&one, &first), (&other, &second)] {
            send_mixture(setup);
            log(setup, "shop/web", &[("DEBUG", "held", 1, 0)]);
            finished(gateway, "loki", "logs", 223);
        }
        let flow = causes(&one);
        let records: Vec<&Value> = (0..3).map(|at| &flow["causes"][at]["figures"]["records"]).collect();
        assert_eq!((records, &flow["figures"]["records"]), (vec![&json!(400), &json!(40), &json!(4)], &json!(444)));
        second.kill();
        let response = http::get(one.http, "/api/v1/usage/causes").expect("ask for the causes").json();
        let missing = response["nodes"].as_array().into_iter().flatten().find(|node| !node["error"].is_null());
        assert_eq!(missing.map(|node| &node["name"]), Some(&json!("member-1")), "{response}");
    });
}

/// Returns the number of the lines with a marker that a backend's records stand for, and the number of those records.
fn represented(backend: &Backend, text: &str) -> (u64, usize) {
    let own: Vec<_> = backend.markers().into_iter().filter(|marker| marker.text == text).collect();
    let repeats = |marker: &super::backend::Marker| -> Option<u64> {
        let body = String::from_utf8_lossy(&marker.body);
        let value = body.split("repeat_count\u{12}").nth(1)?;
        value.get(1..=usize::from(value.as_bytes()[0]))?.parse().ok()
    };
    // A marker has the body of its whole request, which may hold both the first line and the count.
    let count = own.iter().filter_map(repeats).max().unwrap_or(1);
    (own.len() as u64 + count - 1, own.len())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn repeats_become_a_count_that_survives_a_stop_and_a_kill() {
    let [merged, whole] = [(); 2].map(|()| Backend::start());
    let keys = "repeats: { where: { level: warn }, interval: 2s, ignore_digits: true }";
    let setup = retaining().loki("merged", Some(merged.address), keys).loki("whole", Some(whole.address), "");
    let burst = |marker: &str| send_lines(&setup, "shop/web", "WARN", (0..500).map(|n| format!("<<{marker}>> {n}")));
    let stands_for = |marker: &str, lines: u64| {
        eventually("the count arrives", TIMEOUT, || {
            merged.markers().iter().any(|it| it.text == marker && it.body.windows(12).any(|it| it == b"repeat_count"))
        });
        assert_eq!(represented(&merged, marker), (lines, 2), "{marker}");
    };
    block_in_place(|| {
        let gateway = setup.start();
        burst("idle");
        stands_for("idle", 500);
        send_lines(&setup, "shop/web", "INFO", ["<<other>>".to_owned(), "<<other>>".to_owned()]);
        let ledger = eventually("the backlog ends", TIMEOUT, || {
            Some(gateway.destination("loki", "merged")).filter(|it| it.waiting == 0 && it.sent == 3)
        });
        assert!(ledger.adds_up() && ledger.unwanted == 499, "{ledger:?}");
        burst("stop");
        assert!(gateway.terminate().0.success());
        stands_for("stop", 500);

        merged.respond("-", 503);
        let gateway = setup.start();
        burst("kill");
        gateway.kill();
        merged.respond("-", 200);
        let _gateway = setup.start();
        eventually("the last burst arrives", TIMEOUT, || count(&merged, "kill") >= 2);
        let body_has = |part: &[u8]| merged.markers().iter().any(|it| it.body.windows(part.len()).any(|it| it == part));
        assert!(body_has(b"<<kill>> 0") && body_has(b"<<kill>> 1"));
        assert_eq!(["idle", "stop", "kill"].map(|marker| count(&merged, marker)), [2; 3]);
        eventually("the other destination gets every line", TIMEOUT, || whole.count() >= 1_502);
        assert_eq!(setup.run_ok(&["logs", "--since", "all", "--tail", "2000"]).matches("<<").count(), 1_502);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn only_lines_that_are_sent_are_merged_and_a_reload_loses_no_count() {
    let backend = Backend::start();
    let hold_back = "hold_back: { first: { signal: logs, where: { trace_id: '0+1' } } }";
    let mut setup =
        retaining().loki("logs", Some(backend.address), &format!("repeats: {{ interval: 1m }}, {hold_back}"));
    block_in_place(|| {
        let gateway = setup.start();
        log(&setup, "shop/web", &[1, 1, 2, 2, 2, 2].map(|trace| ("INFO", "same", trace, 0)));
        eventually("the first line arrives", TIMEOUT, || gateway.destination("loki", "logs").sent == 1);
        setup.loki[0].2 = String::new();
        setup.write();
        assert_eq!(http::request(setup.http, "POST", "/-/reload", &[], b"").expect("reload").status, 200);
        log(&setup, "shop/web", &[("INFO", "later", 2, 0); 3]);
        eventually("the later lines arrive unmerged", TIMEOUT, || count(&backend, "later") == 3);
        assert!(gateway.terminate().0.success());
        assert_eq!(represented(&backend, "same"), (4, 2));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_are_far_apart_are_no_repeats_and_an_open_window_is_no_backlog() {
    let backend = Backend::start();
    let setup = retaining().loki("logs", Some(backend.address), "repeats: { interval: 1m }");
    block_in_place(|| {
        let gateway = setup.start();
        log(&setup, "shop/web", &[50, 40, 30, 20, 10].map(|minutes| ("INFO", "rare", 1, minutes * 60_000)));
        eventually("every line arrives", TIMEOUT, || gateway.destination("loki", "logs").sent == 5);
        assert_eq!(represented(&backend, "rare"), (5, 5));
        assert_eq!(setup.metric("bulkhead_backlog_seconds", ""), Some(0.0));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_survives_two_changes_while_another_tenant_fails() {
    let backend = Backend::start();
    let repeats = "repeats: { interval: 1m }";
    let mut setup = retaining().loki("logs", Some(backend.address), &format!("{TENANT}, {repeats}"));
    let change = |setup: &mut Setup, keys: String| {
        setup.loki[0].2 = keys;
        setup.write();
        assert_eq!(http::request(setup.http, "POST", "/-/reload", &[], b"").expect("reload").status, 200);
    };
    backend.respond("limited", 429);

    block_in_place(|| {
        let gateway = setup.start();
        log(&setup, "limited/web", &[("INFO", "waits", 1, 0)]);
        log(&setup, "shop/web", &[("INFO", "before", 1, 0)]);
        eventually("the healthy tenant is served", TIMEOUT, || count(&backend, "before") > 0);

        change(&mut setup, format!("{TENANT}, {repeats}, where: {{ level: info }}"));
        log(&setup, "shop/web", &[("INFO", "same", 1, 0); 1_000]);
        eventually("the first line arrives", TIMEOUT, || count(&backend, "same") > 0);
        change(&mut setup, format!("{TENANT}, where: {{ level: info }}"));

        backend.respond("limited", 200);
        assert!(gateway.terminate().0.success());
        let _gateway = setup.start();
        eventually("the count arrives", TIMEOUT, || represented(&backend, "same").0 >= 1_000);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rule_takes_no_line_of_another_cause() {
    let backend = Backend::start();
    let setup = retaining().loki("logs", Some(backend.address), "");
    block_in_place(|| {
        let gateway = setup.start();
        let lines = |count: usize, end: &str| {
            (0..count).map(|n| format!(r#"{{"result":"ok","n":{n}{end}}}"#)).collect::<Vec<_>>()
        };
        send_lines(&setup, "shop/web", "", lines(20, ""));
        send_lines(&setup, "shop/web", "", lines(3, r#","card":"declined""#));
        send_lines(&setup, "shop/web", "ERROR", lines(2, ""));
        send_lines(&setup, "/", "", lines(5, ""));
        send_lines(&setup, "shop/web", "", ["Loading…".to_owned(), "Loading has failed".to_owned()]);
        finished(&gateway, "loki", "logs", 32);
        let flow = causes(&setup);
        assert_eq!(flow["causes"].as_array().map(Vec::len), Some(6), "{flow:#}");
        for cause in flow["causes"].as_array().into_iter().flatten() {
            let offer = json_of(&setup, &["usage", cause["id"].as_str().expect("an ID"), "--try", "hold"]);
            let left = offer["effect"]["flows"][0]["after"]["records"].as_u64();
            assert_eq!(left.map(|left| 32 - left), cause["figures"]["records"].as_u64(), "{}", offer["yaml"]);
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lines_of_pods_are_counted_merged_and_held_back() {
    if let Some(why) = missing() {
        return skip("usage of pod logs", &why);
    }
    let backend = Backend::start();
    let mut probe = ProbeSetup::default();
    probe.arguments = vec!["--no-cpu".into()];
    let keys = "repeats: { interval: 1s }, hold_back: { checks: { signal: logs, where: { line: '<<health.*' } } }";
    let mut setup = retaining().loki("logs", Some(backend.address), keys);
    setup.extra = format!("probe: {{ socket: {} }}\nlogs: {{ pods: {{}} }}\n", probe.socket().display());
    let directory = probe.log_root.join("shop_web_0d1c2b3a-0000-4000-8000-00000000abcd/web");
    let lines = [["P <<aga", "F in>>"].repeat(50), vec!["F <<health>>", "F <<once>>"]].concat();
    let text: String = lines.iter().map(|line| format!("2025-12-26T10:00:00Z stdout {line}\n")).collect();
    fs::create_dir_all(&directory).and_then(|()| fs::write(directory.join("0.log"), text)).expect("write the file");
    block_in_place(|| {
        let _probe = probe.start();
        let gateway = setup.start();
        receives(&backend, PUSH, &["- again", "- again", "- once"]);
        let last = backend.markers().pop().expect("the count has arrived");
        assert!(String::from_utf8_lossy(&last.body).contains("repeat_count\u{12}\u{2}49"), "{last:?}");
        assert!(gateway.destination("loki", "logs").adds_up());
        assert_eq!(causes(&setup)["figures"]["records"], 3);
        assert_eq!(release(&setup, "--pod web --namespace shop --around 2025-12-26T10:01Z"), (1, 0));
        receives(&backend, PUSH, &["- again", "- again", "- health", "- once"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_host_and_the_gateway_each_have_their_series() {
    let mut setup = retaining();
    let send = "send: { remote_write: { mimir: { url: 'http://127.0.0.1:9/push' } } }";
    setup.extra = format!("scrape: {{ host: {{ interval: 1s }}, self: {{ interval: 1s }} }}\n{send}\n");
    block_in_place(|| {
        let _gateway = setup.start();
        eventually("both senders have series", TIMEOUT, || {
            let senders = causes(&setup)["senders"].take();
            let has_series = |sender: &&Value| sender["figures"]["series"].as_u64() > Some(10);
            (senders.as_array().into_iter().flatten().filter(has_series).count() == 2).then_some(()).ok_or(senders)
        });
    });
}
