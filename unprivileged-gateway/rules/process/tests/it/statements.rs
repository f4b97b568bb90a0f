//! Checks what the Collector cannot be asked about: statements for lines, their failures, their limits and their
//! counts.

use crate::lines::Setup;
use crate::{Logs, MAX, bodies, logs, pipeline};
use model::envelope::IntakeMetadata;
use process::otlp::ProcessedRequest;
use process::{Action, CompileOptions, ErrorMode, RuleCounts, Stage, StageSignal, StatementGroup};
use prost::Message;

fn transform(statements: &[&str], error_mode: ErrorMode) -> Stage {
    let statements = statements.iter().map(|text| ("transform".to_owned(), (*text).to_owned())).collect();
    let group = StatementGroup { statements, error_mode, ..StatementGroup::default() };
    Stage::new("t", StageSignal::Logs, Action::Transform(vec![group]))
}

fn run(stage: Stage, lines: &[&str]) -> ProcessedRequest {
    let request = logs("shop", lines).encode_to_vec();
    pipeline(&[stage]).otlp(StageSignal::Logs, &request, &IntakeMetadata::default(), MAX).unwrap()
}

#[test]
fn a_line_appears_as_the_collector_presents_it() {
    let statements = [
        r#"merge_maps(log.cache, ParseJSON(log.body), "upsert")"#,
        r#"set(log.attributes["status"], Int(log.cache["status"]))"#,
        r#"set(resource.attributes["team"], log.cache["team"])"#,
        r#"set(log.body, Concat([log.attributes["log.file.name"], log.cache["msg"]], ": "))"#,
    ];
    let setup = Setup::of(None, vec![transform(&statements, ErrorMode::Ignore)]);
    let shown = setup.shown("{\"status\":503,\"team\":\"shop\",\"msg\":\"paid\"}\n");
    assert_eq!(shown, ["{team=shop} status=503 a.log: paid"]);
}

#[test]
fn a_statement_that_fails_changes_nothing_and_is_counted_without_the_record() {
    let statements = [r#"set(log.body, ParseJSON(log.body)["a"]) where log.body != "skipped""#];
    for (mode, has_example) in [(ErrorMode::Ignore, true), (ErrorMode::Silent, false), (ErrorMode::Propagate, true)] {
        let result = run(transform(&statements, mode), &[r#"{"a":"new"}"#, "hunter2", "skipped"]);
        assert_eq!(bodies(&Logs::decode(&result.body.unwrap()[..]).unwrap()), ["new", "hunter2", "skipped"]);
        let [RuleCounts { seen: 3, matched: 2, changed: 1, failed: 1, example, .. }] = &result.tally.rules[..] else {
            panic!("{:?}", result.tally.rules);
        };
        let expected = format!("{}: the string is not a JSON object or array", statements[0]);
        assert_eq!(*example, has_example.then_some(expected));
        assert_eq!(result.tally.propagated.is_some(), mode == ErrorMode::Propagate);
    }
}

#[test]
fn a_request_that_no_statement_changes_is_not_encoded_again() {
    let statements = [r#"set(log.cache["a"], 1)"#, r#"set(resource.attributes["service.name"], "shop")"#];
    assert_eq!(run(transform(&statements, ErrorMode::Ignore), &["a"]).body, None);
}

#[test]
#[ignore = "slow"]
fn results_that_double_or_nest_without_end_fail() {
    let growing = [
        (r#"set(log.body, Concat([log.body, log.body], ""))"#, "too large"),
        ("set(log.body, [log.body, log.body])", "too large"),
        (r#"set(log.body, {"a": log.body})"#, "nested too deeply"),
    ];
    for (statement, reason) in growing {
        let result = run(transform(&[statement; 40], ErrorMode::Ignore), &["abc"]);
        assert!(result.tally.rules[0].example.as_ref().unwrap().ends_with(reason), "{:?}", result.tally.rules);
        Logs::decode(&result.body.unwrap()[..]).unwrap();
    }
}

#[test]
fn an_error_has_its_column() {
    let table = [
        (r#"set(log.bdy, "a")"#, "column 5", "did you mean `log.body`?"),
        ("set(log.body, ParseXML(log.body))", "column 15", "ExtractPatterns"),
        (r#"set(log.body, "a") where log.body = "b""#, "column 35", "write `==` to compare"),
        (r#"set(log.severity_number, "ERROR")"#, "column 1", "SEVERITY_NUMBER_ERROR"),
    ];
    for (statement, column, help) in table {
        let findings = process::findings(&[transform(&[statement], ErrorMode::Ignore)], CompileOptions::default());
        let finding = &findings[0].finding;
        assert!(finding.why.contains(column) && finding.help.contains(help), "{finding:?}");
    }
}

#[test]
fn with_flatten_data_each_record_changes_its_own_resource() {
    let statements = [
        r#"set(resource.attributes["service.name"], Concat([resource.attributes["service.name"], log.body], "/"))"#,
        r#"set(scope.schema_url, log.body)"#,
        r#"set(resource.schema_url, "https://example.org/1")"#,
    ];
    let mut stage = transform(&statements, ErrorMode::Ignore);
    let warnings = |stage: &Stage| process::findings(std::slice::from_ref(stage), CompileOptions::default()).len();
    assert_eq!(warnings(&stage), 2);

    let Action::Transform(groups) = &mut stage.action else { unreachable!() };
    groups[0].flatten_data = true;
    assert_eq!(warnings(&stage), 0);

    let result = run(stage, &["bank", "mail", "bank", "news", "mail"]);
    let mut found = Vec::new();
    for resource in Logs::decode(&result.body.unwrap()[..]).unwrap().resource_logs {
        let service = format!("{:?}", resource.resource.unwrap().attributes[0].value);
        let [scope] = &resource.scope_logs[..] else { panic!() };
        assert!(service.contains(&format!("\"shop/{}\"", scope.schema_url)), "{service}");
        assert_eq!(resource.schema_url, "https://example.org/1");
        found.push((scope.schema_url.clone(), scope.log_records.len()));
    }
    assert_eq!(found, [("bank".to_owned(), 2), ("mail".to_owned(), 2), ("news".to_owned(), 1)]);
    assert_eq!(result.tally.rules[0].seen, 5);
}
