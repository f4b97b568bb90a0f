//! Files of tests as users write them, run against the real rules.

use super::*;
use config::FakeEnvironment;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples");

fn ran(config: &Path, tests: &Path, format: Format) -> (Exit, String, String) {
    let request = Request { files: vec![config.to_owned()], ..Request::default() };
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let exit = run(&request, &[tests.to_owned()], format, &FakeEnvironment::default(), &mut out, &mut err);
    let text = |bytes| String::from_utf8(bytes).expect("answers are text");
    (exit.expect("memory takes every answer"), text(out), text(err))
}

/// `rules`: of the configuration, beyond what every one needs.
fn result(rules: &str, tests: &str, format: Format) -> (Exit, String, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let rules = rules.replace("DIR", &folder.path().display().to_string());
    std::fs::write(path("key"), "0123456789abcdef").expect("the key is written");
    std::fs::write(path("a.yaml"), format!("storage: {{ path: /d }}\nlocal_view: {{}}\n{rules}")).expect("written");
    std::fs::write(path("t.yaml"), tests).expect("the tests are written");
    let (exit, out, err) = ran(&path("a.yaml"), &path("t.yaml"), format);
    let short = |text: String| text.replace(&format!("{}/", folder.path().display()), "");
    (exit, short(out), short(err))
}

#[test]
fn the_example_holds() {
    let example = |name: &str| Path::new(EXAMPLES).join(name);
    let (exit, out, err) = ran(&example("rules.yaml"), &example("rules.test.yaml"), Format::Text);
    assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Success, "11 tests passed\n", ""));
}

const RULES: &str = "process:
  - { name: noise, signal: logs, drop: { line: ^noise } }
  - { name: cards, signal: logs, redact: { line: '\\d{8}' } }
  - { name: team, signal: logs, where: { tier: backend }, set: { team: blue } }
  - { name: half, signal: logs, sample: 50% }
scrape:
  static:
    n: { targets: [ 'a:1' ], relabel: [ { target_label: x, replacement: y }, { target_label: job, replacement: z } ] }
";

#[test]
fn a_failure_names_its_line_what_differs_and_the_rule_that_did_it() {
    let tests = "tests:
  - name: one
    log: { line: card 12345678, resource: { tier: backend } }
    expect: { line: 'card 12345678', attributes: { team: red, tier: backend } }
  - name: two
    log: { line: noise }
    expect: { line: noise }
  - name: three
    log: { line: music }
    expect: { dropped: noise }
  - name: four
    target: { __address__: 'a:1' }
    scrape: static/n
    expect: { labels: { job: n, x: y } }
  - { name: fine, log: { line: music }, expect: { line: music } }
";
    let (exit, out, err) = result(RULES, tests, Format::Text);
    let wanted = r#"t.yaml:2: one
  - line: "card 12345678"
  + line: "card ***"
  - team: "red"
  + team: "blue"
  stage `cards` of process changed its text
  stage `team` of process changed team

t.yaml:5: two
  - it: kept
  + it: dropped by `noise`
  stage `noise` of process dropped it

t.yaml:8: three
  - it: dropped by `noise`
  + it: kept
  no rule changed it

t.yaml:11: four
  - job: "n"
  + job: "z"
  - instance: not there
  + instance: "a:1"
  rule 1 of scrape.static.n.relabel changed x
  rule 2 of scrape.static.n.relabel changed job

4 of 5 tests failed
"#;
    assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Failed, wanted, ""));
    let (exit, out, _) = result(RULES, tests, Format::Json);
    let json: Value = serde_json::from_str(&out).expect("it is JSON");
    assert_eq!((exit, &json["failed"], &json["tests"][4]["ok"]), (Exit::Failed, &json!(4), &json!(true)));
    let one = json!({ "rule": "stage `noise` of process", "did": "dropped it" });
    assert_eq!((&json["tests"][1]["line"], &json["tests"][1]["road"]), (&json!(5), &json!([one])));
}

#[test]
fn a_share_is_decided_by_the_test_and_a_key_is_read_as_at_run_time() {
    let rules =
        "process:\n  - { name: half, signal: traces, sample: 50% }\n  - { name: none, signal: metrics, sample: 0% }
  - { name: id, signal: logs, redact: { user: '.+', with: hash, key_file: DIR/key } }\n";
    let span = |sample: &str, id: u128, expect: &str| {
        format!(
            "  - {{ name: s, span: {{ name: a, trace_id: '{id:032x}' }}, sample: {sample}, expect: {{ {expect} }} }}\n"
        )
    };
    let mut tests = "tests:\n".to_owned();
    for id in 1..20 {
        tests += &span("keep", id, "name: a");
        tests += &span("drop", id, "dropped: half");
    }
    tests += "  - { name: nothing is nothing, series: { __name__: a }, expect: { dropped: none } }\n";
    // The first half of HMAC-SHA256 of the value.
    tests += "  - { name: h, log: { line: x, attributes: { user: ann } }, expect: { attributes: { user: HASH } } }\n";
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"0123456789abcdef");
    let hash: String = ring::hmac::sign(&key, b"ann").as_ref().iter().take(8).map(|b| format!("{b:02x}")).collect();
    let (exit, out, err) = result(rules, &tests.replace("HASH", &format!("'{hash}'")), Format::Text);
    assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Success, "40 tests passed\n", ""));
    let real: String = (1..20).map(|id| span("real", id << 64 | id, "name: a")).collect();
    let (_, out, _) = result(rules, &format!("tests:\n{real}"), Format::Json);
    let json: Value = serde_json::from_str(&out).expect("it is JSON");
    let failed = json["failed"].as_u64().unwrap_or_default();
    assert!((1..19).contains(&failed), "half of them is neither all nor nothing: {failed}");
    let (exit, _, err) = result(&rules.replace("DIR/key", "DIR/other"), &tests, Format::Text);
    assert!(exit == Exit::Config && err.contains("the key of stage `id`") && err.contains("other"), "{err}");
}

#[test]
fn mistakes_are_shown_with_their_position() {
    let reported = |test: &str| {
        let (exit, out, err) = result(RULES, &format!("tests:\n  - {test}\n"), Format::Text);
        assert_eq!((exit, out.as_str()), (Exit::Config, ""), "{err}");
        err
    };
    // What is to be marked, and a part of what is reported about it.
    for (test, marked, words) in [
        ("{ name: a, log: { lime: x }, expect: { line: x } }", "lime", "did you mean `line`?"),
        ("{ name: a, log: { line: x }, span: { name: x }, expect: { line: x } }", "{ name: a", "specifies it twice"),
        ("{ name: a, log: { line: x }, expect: { } }", "expect", "nothing is expected"),
        ("{ name: a, log: { line: x }, expect: { dropped: nose } }", "nose", "did you mean `noise`?"),
        ("{ name: a, log: { line: x }, expect: { line: { matches: 'a**' } } }", "'a**'", "repeats a repetition"),
        ("{ name: a, log: { line: x }, expect: { labels: { a: b } } }", "b } }", "this has no `labels`"),
        ("{ name: a, log: { pod: A/b/c, line: x }, expect: { line: x } }", "A/b/c", "NAMESPACE/POD/CONTAINER"),
        ("{ name: a, target: { __address__: x }, expect: { dropped: true } }", "target", "add `scrape: static/n`"),
        ("{ name: a, series: { a: x }, scrape: static/m, expect: { dropped: true } }", "static/m", "`static/n`?"),
        ("{ name: a, series: { a: x }, send: p, expect: { dropped: true } }", "p, ", "there is none"),
    ] {
        let err = reported(test);
        let column = "  - ".len() + test.find(marked).expect("it is there") + 1;
        assert!(err.contains(&format!(" t.yaml:2:{column}\n")) && err.contains(words), "{test}\n{err}");
    }
    let (exit, _, err) = result(RULES, "- { name: a }\n", Format::Text);
    assert!(exit == Exit::Config && err.contains("write `tests:` above it"), "{err}");
    let (exit, _, err) = result(RULES, "", Format::Text);
    assert!(exit == Exit::Config && err.contains("there is no test in it"), "{err}");
    let (exit, _, err) = result("proces: []\n", "tests: []\n", Format::Text);
    assert!(exit == Exit::Config && err.contains("did you mean `process`?"), "{err}");
}
