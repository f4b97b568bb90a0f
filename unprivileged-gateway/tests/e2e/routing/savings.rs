//! Tests that the figures of usage are those of the backend, that a preview names all that a rule takes, and that a
//! release undoes a rule which is gone.

use super::backend::Backend;
use super::cost::{causes, count, json_of, save, send_lines};
use super::release::{OTLP, SPANS, members, release, resource, retaining, trace};
use super::{TIMEOUT, attributes, finished, post};
use crate::leave::sees_both;
use e2e::gateway::Setup;
use e2e::{eventually, http};
use serde_json::{Value, json};
use tokio::task::block_in_place;

const HOLDS_NOISE: &str = "hold_back: { quiet: { signal: logs, where: { line: '<<noise' } } }";

fn reload(setup: &Setup) {
    setup.write();
    assert_eq!(http::request(setup.http, "POST", "/-/reload", &[], b"").expect("reload").status, 200);
}

fn try_action(setup: &Setup, cause: &Value, action: &str) -> Value {
    json_of(setup, &["usage", cause["id"].as_str().expect("an ID"), "--try", action])
}

fn list<'a>(rows: &'a Value, [text, number]: [&str; 2]) -> Vec<(&'a str, u64)> {
    let row = |row: &'a Value| {
        (row[text].as_str().expect("a text"), row.pointer(number).and_then(Value::as_u64).expect("a number"))
    };
    rows.as_array().expect("a list").iter().map(row).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rule_is_made_of_the_message_and_its_preview_lists_the_rarest_one() {
    let backend = Backend::start();
    let setup = retaining().loki("logs", Some(backend.address), "");
    let messages = [("cache hit", 400), ("served the cart of monitor", 60), ("served the cart of bob", 5)];
    let messages = messages.into_iter().chain([("password changed", 3), ("served the cart of eve", 1)]);
    let line = |message| format!(r#"{{"level":"info","time":1,"logger":"app","msg":"{message}","user":7}}"#);

    block_in_place(|| {
        let gateway = setup.start();
        send_lines(&setup, "shop/web", "INFO", messages.flat_map(|(message, times)| vec![line(message); times]));
        finished(&gateway, "loki", "logs", 469);
        let found = causes(&setup)["causes"].take();
        assert_eq!(
            list(&found, ["name", "/figures/records"]),
            [
                ("cache hit", 400),
                ("served the cart of monitor", 60),
                ("served the cart of <*>", 6),
                ("password changed", 3)
            ]
        );

        for action in ["drop", "hold"] {
            let offers = [0, 2].map(|at| try_action(&setup, &found[at], action));
            let taken =
                offers.each_ref().map(|it| list(&it["effect"]["flows"][0]["messages"], ["message", "/records"]));
            assert_eq!(taken[0], [("cache hit", 400)]);
            assert_eq!(taken[1], [("served the cart of bob", 5), ("served the cart of eve", 1)]);
            let rule = offers[0]["yaml"].as_str().expect("a text");
            assert!(rule.contains("line.message: 'cache hit'\n"), "{rule}");
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_are_those_that_loki_gets_and_deleting_an_attribute_saves_its_share() {
    let backend = Backend::start();
    let setup = retaining().loki("logs", Some(backend.address), "");
    let send = |round: u32| {
        let shared = attributes(&[("service.name", "web"), ("process.command_line", &"python app.py ".repeat(9))]);
        let record = |number: u32| {
            let body = json!({ "stringValue": format!("<<line>> {round} {number}") });
            let attributes = attributes(&[("a.b", "c")]);
            json!({ "severityText": "INFO", "body": body, "traceId": trace(7), "attributes": attributes })
        };
        let scopes = json!([{ "scope": { "name": "app" }, "logRecords": (0..50).map(record).collect::<Vec<_>>() }]);
        let request = json!({ "resourceLogs": [{ "resource": { "attributes": shared }, "scopeLogs": scopes }] });
        post(&setup, "/v1/logs", "", &request);
    };

    block_in_place(|| {
        let gateway = setup.start();
        send(1);
        finished(&gateway, "loki", "logs", 50);
        let flow = causes(&setup);
        let first_round = backend.loki_bytes();
        assert_eq!(flow["figures"]["bytes"], first_round);
        assert_eq!(list(&flow["attributes"], ["name", "/figures/bytes"])[0], ("process_command_line", 50 * 146));
        assert_eq!([0, 1].map(|at| &flow["attributes"][at]["actions"]), [&json!(["delete"]), &json!([])]);

        let offer = try_action(&setup, &flow["attributes"][0], "delete");
        let rule = save(&setup, "rule.yaml", &offer["yaml"]);
        assert!(gateway.terminate().0.success());
        let mut gateway = setup.spawn(&[setup.command(), vec!["-c".into(), rule.display().to_string()]].concat());
        gateway.wait_ready(TIMEOUT);
        send(2);
        finished(&gateway, "loki", "logs", 50);
        assert_eq!(backend.loki_bytes() - first_round, first_round - 50 * 146);
        assert_eq!(offer["effect"]["flows"][0]["after"]["bytes"], first_round - 50 * 146);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn usage_keeps_the_past_and_a_removed_rule_is_released_once() {
    let [backend, later] = [(); 2].map(|()| Backend::start());
    let mut setup = retaining().loki("logs", Some(backend.address), "");
    let other_rule = "hold_back: { other: { signal: logs, where: { line: '<<order' } } }";

    block_in_place(|| {
        let gateway = setup.start();
        for (round, keys) in (1..).zip(["", HOLDS_NOISE, other_rule, ""]) {
            setup.loki[0].2 = keys.into();
            reload(&setup);
            send_lines(&setup, "shop/web", "INFO", (0..30).map(|n| format!("<<noise>> {round} {n}")));
            send_lines(&setup, "shop/web", "INFO", (0..5).map(|n| format!("<<order>> {round} {n}")));
            finished(&gateway, "loki", "logs", round * 35);
            assert_eq!(causes(&setup)["figures"]["records"], backend.markers().len(), "round {round}");
        }

        setup = setup.loki("later", Some(later.address), "");
        reload(&setup);
        let rules = || {
            let usage = json_of(&setup, &["usage"]);
            let flow = |name| usage["flows"].as_array().into_iter().flatten().find(|it| it["destination"] == name);
            assert_eq!(flow("loki/logs").expect("a flow")["figures"]["bytes"], backend.loki_bytes());
            assert_eq!(flow("loki/later").map_or(json!(0), |it| it["figures"]["records"].clone()), later.count());
            let row = |it: &Value| format!("{} {} {} {}", it["name"], it["is_active"], it["held"], it["released"]);
            usage["rules"].as_array().into_iter().flatten().map(row).collect::<Vec<_>>()
        };
        assert_eq!(rules(), [r#""quiet" false 30 0"#, r#""other" false 5 0"#]);

        assert_eq!(release(&setup, "--search order --since 1h --dry-run"), (5, 0));
        assert_eq!(release(&setup, "--rule quiet --destination loki/logs"), (30, 0));
        assert_eq!(release(&setup, "--rule quiet"), (0, 0));
        finished(&gateway, "loki", "logs", 170);
        assert_eq!([count(&backend, "noise"), count(&backend, "order")], [120, 15]);
        assert_eq!(rules(), [r#""other" false 5 0"#, r#""quiet" false 0 30"#]);

        let noise = causes(&setup)["causes"][0].clone();
        let preview = try_action(&setup, &noise, "hold");
        assert_eq!(preview["effect"]["flows"][0]["messages"][0]["records"], 120, "released lines count once");

        setup.loki.truncate(1);
        setup.loki[0].2 = HOLDS_NOISE.into();
        reload(&setup);
        let preview = try_action(&setup, &noise, "drop");
        assert_eq!(preview["effect"]["flows"], json!([]));
        assert_eq!(list(&preview["effect"]["unsent_messages"], ["level", "/records"]), [("info", 120)]);

        let unknown = setup.run(&["release", "--rule", "qiet"]);
        assert!(String::from_utf8_lossy(&unknown.stderr).contains("no rule of `hold_back` named qiet"), "{unknown:?}");
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_successor_that_never_had_a_rule_releases_what_it_still_holds() {
    let backend = Backend::start();
    let [mut stays, mut goes] = members(&backend);
    stays.loki[0].2 = String::new();
    goes.loki[0].2 = HOLDS_NOISE.into();

    block_in_place(|| {
        let _stays = stays.start();
        let mut leaving = goes.start();
        eventually("both members see each other", TIMEOUT, || sees_both(&stays).and(sees_both(&goes)));
        for (pod, marker) in [("shop/web", "noise"), ("shop/cart", "noise"), ("shop/web", "order")] {
            send_lines(&goes, pod, "INFO", (0..10).map(|n| format!("<<{marker}>> {n}")));
        }
        assert_eq!(finished(&leaving, "loki", "logs", 30).unwanted, 20);
        assert_eq!(release(&goes, "--service cart --since 1h"), (10, 0));
        finished(&leaving, "loki", "logs", 40);
        goes.run_ok(&["leave"]);
        assert!(leaving.wait_exit(TIMEOUT).success());

        let usage = json_of(&stays, &["usage"]);
        assert_eq!(usage["flows"][0]["figures"]["records"], 20, "{usage:#}");
        assert_eq!(usage["rules"][0]["records"], 10, "{usage:#}");
        assert_eq!(release(&stays, "--rule quiet --scope node"), (10, 0));
        assert_eq!(release(&stays, "--rule quiet --scope node"), (0, 0));
        eventually("the released lines arrive", TIMEOUT, || count(&backend, "noise") == 20);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_preview_counts_the_spans_that_would_lose_their_parent() {
    let backend = Backend::start();
    let setup = retaining().otlp("tempo", Some(backend.address), OTLP);

    block_in_place(|| {
        let gateway = setup.start();
        for (name, id, parent) in [("query", 3, 2), ("query", 4, 2), ("handler", 2, 1), ("request", 1, 0)] {
            let [id, parent] = [id, parent].map(|id: u64| if id == 0 { String::new() } else { format!("{id:016x}") });
            let span = |number| json!({ "traceId": trace(number), "spanId": id, "parentSpanId": parent, "name": name });
            let scopes = json!([{ "spans": (1..=7).map(span).collect::<Vec<_>>() }]);
            post(
                &setup,
                SPANS,
                "",
                &json!({ "resourceSpans": [{ "resource": resource("shop/web"), "scopeSpans": scopes }] }),
            );
        }
        finished(&gateway, "otlp", "tempo", 28);

        for cause in causes(&setup)["causes"].as_array().into_iter().flatten() {
            let orphans = [("query", 0), ("handler", 14), ("request", 7)].into_iter().find(|it| cause["name"] == it.0);
            let (name, orphans) = orphans.expect("a span has this name");
            for action in ["hold", "drop"] {
                let effect = try_action(&setup, cause, action)["effect"].take();
                assert_eq!(effect["flows"][0]["orphaned_spans"], orphans, "{name}");
                assert_eq!(effect["warnings"].to_string().contains("without their parents"), orphans > 0, "{name}");
            }
        }
    });
}
