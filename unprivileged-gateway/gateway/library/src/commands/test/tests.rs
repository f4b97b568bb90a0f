//! Runs test files through `gateway test` with the real rules.

use super::*;
use config::FakeEnvironment;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/examples");

fn run_command(config: &Path, tests: &Path, format: Format) -> (Exit, String, String) {
    let request = Request { files: vec![config.to_owned()], ..Request::default() };
    let mut out = Vec::new();
    let mut err = Vec::new();
    let exit = run(&request, &[tests.to_owned()], format, &FakeEnvironment::default(), &mut out, &mut err);
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    (exit.expect("writing to a Vec cannot fail"), text(out), text(err))
}

/// `rules` is appended to a minimal configuration.
fn result(rules: &str, tests: &str, format: Format) -> (Exit, String, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name);
    let rules = rules.replace("DIR", &dir.path().display().to_string());
    std::fs::write(path("key"), "0123456789abcdef").expect("the key is written");
    std::fs::write(path("a.yaml"), format!("storage: {{ path: /d }}\nlocal_view: {{}}\n{rules}")).expect("written");
    std::fs::write(path("t.yaml"), tests).expect("the tests are written");
    let (exit, out, err) = run_command(&path("a.yaml"), &path("t.yaml"), format);
    let short = |text: String| text.replace(&format!("{}/", dir.path().display()), "");
    (exit, short(out), short(err))
}

#[test]
fn the_documented_example_passes() {
    let example = |name: &str| Path::new(EXAMPLES).join(name);
    let (exit, out, err) = run_command(&example("rules.yaml"), &example("rules.test.yaml"), Format::Text);
    assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Success, "12 tests passed\n", ""));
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
fn a_failure_shows_its_line_the_differences_and_the_responsible_rule() {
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
    let expected = r#"t.yaml:2: one
  - line: "card 12345678"
  + line: "card ***"
  - team: "red"
  + team: "blue"
  stage `cards` of process changed its text
  stage `team` of process changed team

t.yaml:5: two
  - result: kept
  + result: dropped by `noise`
  stage `noise` of process dropped it

t.yaml:8: three
  - result: dropped by `noise`
  + result: kept
  no rule changed it

t.yaml:11: four
  - job: "n"
  + job: "z"
  - instance: missing
  + instance: "a:1"
  rule 1 of scrape.static.n.relabel changed x
  rule 2 of scrape.static.n.relabel changed job

4 of 5 tests failed
"#;
    assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Failed, expected, ""));
    let (exit, out, _) = result(RULES, tests, Format::Json);
    let json: Value = serde_json::from_str(&out).expect("it is JSON");
    assert_eq!((exit, &json["failed"], &json["tests"][4]["ok"]), (Exit::Failed, &json!(4), &json!(true)));
    let one = json!({ "rule": "stage `noise` of process", "did": "dropped it" });
    assert_eq!((&json["tests"][1]["line"], &json["tests"][1]["road"]), (&json!(5), &json!([one])));
}

#[test]
fn sampling_follows_the_test_setting_and_key_files_are_read() {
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
    // The expected hash is the start of the value's HMAC-SHA256.
    tests += "  - { name: h, log: { line: x, attributes: { user: ann } }, expect: { attributes: { user: HASH } } }\n";
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"0123456789abcdef");
    let hash: String = ring::hmac::sign(&key, b"ann").as_ref().iter().take(8).map(|b| format!("{b:02x}")).collect();
    let (exit, out, err) = result(rules, &tests.replace("HASH", &format!("'{hash}'")), Format::Text);
    assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Success, "40 tests passed\n", ""));
    let real: String = (1..20).map(|id| span("real", id << 64 | id, "name: a")).collect();
    let (_, out, _) = result(rules, &format!("tests:\n{real}"), Format::Json);
    let json: Value = serde_json::from_str(&out).expect("it is JSON");
    let failed = json["failed"].as_u64().unwrap_or_default();
    assert!((1..19).contains(&failed), "real sampling must drop some spans but not all, and dropped {failed}");
    let (exit, _, err) = result(&rules.replace("DIR/key", "DIR/other"), &tests, Format::Text);
    assert!(exit == Exit::Config && err.contains("key_file of stage `id`") && err.contains("other"), "{err}");
}

#[test]
fn errors_are_shown_with_their_position() {
    let reported = |test: &str| {
        let (exit, out, err) = result(RULES, &format!("tests:\n  - {test}\n"), Format::Text);
        assert_eq!((exit, out.as_str()), (Exit::Config, ""), "{err}");
        err
    };
    // Each row has a test, the text at which the error must point, and a part of the message.
    for (test, marked, message) in [
        ("{ name: a, log: { lime: x }, expect: { line: x } }", "lime", "did you mean `line`?"),
        ("{ name: a, log: { line: x }, span: { name: x }, expect: { line: x } }", "{ name: a", "exactly one input"),
        ("{ name: a, log: { line: x }, expect: { } }", "expect", "has no expectations"),
        ("{ name: a, log: { line: x }, expect: { dropped: nose } }", "nose", "did you mean `noise`?"),
        ("{ name: a, log: { line: x }, expect: { line: { matches: 'a**' } } }", "'a**'", "after another repetition"),
        ("{ name: a, log: { line: x }, expect: { labels: { a: b } } }", "b } }", "this input has no `labels`"),
        ("{ name: a, log: { pod: A/b/c, line: x }, expect: { line: x } }", "A/b/c", "NAMESPACE/POD/CONTAINER"),
        ("{ name: a, target: { __address__: x }, expect: { dropped: true } }", "target", "add `scrape: static/n`"),
        ("{ name: a, series: { a: x }, scrape: static/m, expect: { dropped: true } }", "static/m", "`static/n`?"),
        ("{ name: a, series: { a: x }, send: p, expect: { dropped: true } }", "p, ", "(none)"),
    ] {
        let err = reported(test);
        let column = "  - ".len() + test.find(marked).expect("the test contains the marked text") + 1;
        assert!(err.contains(&format!(" t.yaml:2:{column}\n")) && err.contains(message), "{test}\n{err}");
    }
    let (exit, _, err) = result(RULES, "- { name: a }\n", Format::Text);
    assert!(exit == Exit::Config && err.contains("add `tests:` at the top"), "{err}");
    let (exit, _, err) = result(RULES, "", Format::Text);
    assert!(exit == Exit::Config && err.contains("the file contains no tests"), "{err}");
    let (exit, _, err) = result("proces: []\n", "tests: []\n", Format::Text);
    assert!(exit == Exit::Config && err.contains("did you mean `process`?"), "{err}");
}
