//! Checks what rules do in doubt: without the pod, and before a later redaction. A mistake is an error.

use crate::{Logs, MAX, bodies, fields, logs, owned, pipeline, stage, stars};
use logs::parse::Failure;
use logs::record::Record;
use model::envelope::IntakeMetadata;
use model::pod_metadata::MissingMetadata;
use process::lines::{Draft, FileSource};
use process::route::{Route, RouteSettings, Target};
use process::{Action, CompileOptions, FrameFields, MetricSettings, Secret, Selector, Stage, StageSignal, Tally};
use prost::Message;

fn text(condition: &str) -> Selector {
    Selector::Text { key: "where".to_owned(), text: condition.to_owned() }
}

fn redact(selector: Selector) -> Stage {
    Stage { selector, ..Stage::new("hide", StageSignal::Logs, Action::Redact(owned(&[("pw", ".*")]), stars())) }
}

fn drop(selector: Selector) -> Stage {
    Stage::new("drop", StageSignal::Logs, Action::Drop(selector))
}

/// Returns what is left of the line `pw=1` of a service.
fn otlp(stages: &[Stage], service: &str, intake_meta: &IntakeMetadata) -> (String, Tally) {
    let request = logs(service, &["pw=1"]).encode_to_vec();
    let result = pipeline(stages).otlp(StageSignal::Logs, &request, intake_meta, MAX).unwrap();
    (bodies(&Logs::decode(&result.body.unwrap_or(request)[..]).unwrap()).concat(), result.tally)
}

/// Returns the same for a line of a pod.
fn of_pod(stages: &[Stage], line: &str, has_unknown_pod: bool) -> (String, Tally) {
    let frame = FrameFields { source: "pods", has_unknown_pod, ..FrameFields::default() };
    let known = &owned(&[("namespace", "shop"), ("container", "web")]);
    let pipeline = pipeline(stages);
    let mut draft = Draft::received(Record { text: line.as_bytes().into(), ..Record::default() }, 0);
    let mut tally = Tally::default();

    let is_kept = pipeline.for_file(FileSource { frame, known, ..FileSource::default() }).apply(&mut draft, &mut tally);
    (if is_kept { String::from_utf8_lossy(&draft.record.text).into_owned() } else { String::new() }, tally)
}

fn warnings(stage: Stage) -> Vec<String> {
    let sources = ["otlp".to_owned()];
    let findings = process::findings(&[stage], CompileOptions { sources: Some(&sources), ..CompileOptions::default() });
    findings.into_iter().map(|it| format!("{}; {}", it.finding.why, it.finding.help)).collect()
}

fn errors(stage: Stage) -> Vec<String> {
    let findings = process::findings(&[stage], CompileOptions::default()).into_iter();
    findings.filter(|it| it.finding.severity == process::Severity::Error).map(|it| it.finding.help).collect()
}

#[test]
#[ignore = "slow"]
fn a_foreign_operator_is_an_error_that_shows_the_right_spelling() {
    let meta = &IntakeMetadata::default();
    for (condition, respelled) in [
        ("service=shop || service=cart", "service=shop OR service=cart"),
        ("service=shop && pw=1", "service=shop AND pw=1"),
        ("service in (shop, cart)", "service=(shop OR cart)"),
        ("service=shop|cart", "service=(shop OR cart)"),
        ("service=shop,pw=1", "(service=shop pw=1)"),
        ("service=shop, pw=1", "service=shop pw=1"),
        ("service: shop", "service=shop"),
        ("service=~sh.*", "service=~\"sh.*\""),
        ("service=“shop”", "service=\"shop\""),
        ("service<>mail", "service!=mail"),
        ("!service=mail", "-service=mail"),
    ] {
        let found = errors(redact(text(condition)));
        assert!(found.len() == 1 && found[0].contains(&format!("write `{respelled}`")), "{condition}: {found:?}");
        assert_eq!(warnings(redact(text(respelled))), Vec::<String>::new(), "{respelled}");

        assert_eq!(otlp(&[redact(text(respelled))], "shop", meta).0, "pw=***", "{respelled}");
        assert_eq!(otlp(&[redact(text(respelled))], "mail", meta).0, "pw=1", "{respelled}");
    }
}

#[test]
fn a_query_that_is_invalid_unsupported_or_ambiguous_is_an_error() {
    let queries =
        [r#"{service="shop""#, r#"{service=~"("}"#, r#"{app="a"} | json | __error__="""#, r#"{app="a"} | user="bob""#];
    for condition in queries {
        assert_eq!(errors(redact(text(condition))).len(), 1, "{condition}");
        assert_eq!(errors(drop(Selector::Not(Box::new(text(condition))))).len(), 1, "{condition}");
    }
}

#[test]
fn every_notation_gets_the_same_checks() {
    for (condition, expected) in [
        ("level=wran", "did you mean `warn`"),
        (r#"{level="wran"}"#, "did you mean `warn`"),
        (r#"level == "wran""#, "can never hold"),
        ("service not in (mail, news)", "write `service!=(mail OR news)`"),
        ("timeout or refused", "write `timeout OR refused`"),
        ("NOT source=otpl", "did you mean `otlp`"),
        (r#"source=~"otpl|otlp""#, "did you mean `otlp`"),
        ("level=warn level=error", "can never hold"),
        ("status>500 status<400", "can never hold"),
        ("level>=wran", "neither a number"),
        ("service=~/shop|cart/", "write `service=~\"shop|cart\"`"),
    ] {
        let found = warnings(drop(text(condition)));
        assert!(found.len() == 1 && found[0].contains(expected), "{condition}: {found:?}");
    }
    for condition in ["level=WARNING source=OTLP", "error: timeout", "\"a || b\"", "/a|b/", "path=~/.ssh", "a, b"] {
        assert_eq!(warnings(drop(text(condition))), Vec::<String>::new(), "{condition}");
    }
}

#[test]
fn without_its_pod_a_record_is_redacted_and_not_dropped() {
    let missing = Some(MissingMetadata { names: vec!["team".to_owned()], lacks_objects: false });
    let lacking = &IntakeMetadata { missing, ..IntakeMetadata::default() };
    let is_red = [fields(&[("team", "red")]), text("team=red"), text(r#"resource.attributes["team"] == "red""#)];

    for selector in is_red {
        let is_other = Selector::Not(Box::new(selector.clone()));
        let delete = Stage { action: Action::Delete(vec!["pw".to_owned()]), ..redact(selector.clone()) };

        for (stage, decided, undecided) in [
            (redact(selector), "a=1 pw=1", "a=1 pw=***"),
            (delete, "a=1 pw=1", "a=1"),
            (drop(is_other), "", "a=1 pw=1"),
        ] {
            let stages = &[stage];
            assert_eq!(of_pod(stages, "a=1 pw=1", false).0, decided, "{stages:?}");
            let (left, tally) = of_pod(stages, "a=1 pw=1", true);
            assert_eq!(left, undecided, "{stages:?}");
            assert!(matches!(tally.failed[..], [((_, Failure::PodUnknown), 1)]) && tally.rules[0].failed == 0);

            let (left, tally) = otlp(stages, "shop", lacking);
            assert!(left.is_empty() == undecided.is_empty() || stages[0].name == "hide", "{stages:?}");
            assert!(matches!(tally.failed[..], [((_, Failure::PodUnknown), 1)]), "{stages:?}");
        }
    }

    // The label of the pod would outrank the line's own field, and the container's name as the service.
    for condition in ["team=red", "service=shop", r#"resource.attributes["service.name"] == "shop""#] {
        assert_eq!(of_pod(&[redact(text(condition))], "team=a service=b pw=1", true).0, "team=a service=b pw=***");
    }

    // What the path of the file or the request says is decided all the same.
    let elsewhere = fields(&[("namespace", "bank"), ("team", "red")]);
    assert_eq!(of_pod(&[redact(elsewhere)], "pw=1", true).0, "pw=1");
    assert_eq!(otlp(&[redact(fields(&[("http.route", "/pay")]))], "shop", lacking).0, "pw=1");
}

#[test]
fn relabelling_drops_no_line_for_a_label_that_its_unknown_pod_may_have() {
    use metrics::relabel::{Action::Keep, Rule};
    let keep = Rule { source_labels: vec!["team".into()], regex: "red".into(), action: Keep, ..Rule::default() };
    let stages = &[stage(StageSignal::Logs, &[], Action::Relabel(vec![keep]))];

    assert_eq!([false, true].map(|is_unknown| of_pod(stages, "a", is_unknown).0), ["", "a"]);
}

#[test]
fn a_tenant_that_depends_on_an_unknown_pod_is_the_undecided_one() {
    let tenant = |from: &str, undecided: &str, has_unknown_pod| {
        let settings = RouteSettings {
            tenant_fields: vec![from.to_owned()],
            default_tenant: "platform".to_owned(),
            undecided_tenant: undecided.to_owned(),
            ..RouteSettings::default()
        };
        let route = Route::new(&settings, model::signal::Signal::Logs).unwrap();
        let frame = FrameFields { source: "pods", has_unknown_pod, ..FrameFields::default() };
        let Target::Tenant(name) = route.of_labels(frame, &owned(&[("namespace", "shop")])) else { panic!() };
        name
    };

    assert_eq!(tenant("team", "unsorted", true), "unsorted");
    assert_eq!(tenant("team", "unsorted", false), "platform");
    assert_eq!(tenant("namespace", "unsorted", true), "shop");
}

#[test]
fn a_tenant_that_depends_on_a_disputed_attribute_is_the_undecided_one() {
    let tenant = |from: &[&str], disputed| {
        let settings = RouteSettings {
            tenant_fields: from.iter().map(|name| (*name).to_owned()).collect(),
            default_tenant: "platform".to_owned(),
            undecided_tenant: "unsorted".to_owned(),
            ..RouteSettings::default()
        };
        let route = Route::new(&settings, model::signal::Signal::Logs).unwrap();
        let frame = FrameFields { source: "otlp", sender_tenant: "token", disputed, ..FrameFields::default() };
        let labels = owned(&[("namespace", "bank"), ("team", "cash")]);
        let Target::Tenant(name) = route.of_labels(frame, &labels) else { panic!() };
        name
    };

    assert_eq!(tenant(&["namespace"], None), "bank");
    assert_eq!(tenant(&["namespace"], Some("team")), "bank");
    assert_eq!(tenant(&["team"], Some("team")), "unsorted");
    assert_eq!(tenant(&["team"], Some("k8s.namespace.name")), "unsorted");
    assert_eq!(tenant(&["namespace"], Some("k8s.namespace.name")), "unsorted");
    assert_eq!(tenant(&["sender_tenant", "namespace"], Some("k8s.namespace.name")), "token");
}

#[test]
fn a_metric_gets_its_dimensions_as_a_later_stage_redacts_them() {
    let settings = MetricSettings { dimensions: vec!["line".to_owned()], ..MetricSettings::default() };
    let metric = Stage { selector: text("pw=1"), ..Stage::new("count", StageSignal::Logs, Action::Metric(settings)) };
    let hide = Action::Redact(vec![("line".to_owned(), Secret::from("pw=1"))], stars());
    let set = Stage::new("mark", StageSignal::Logs, Action::Set(owned(&[("secret", "yes")])));
    let stages = &[metric, set, stage(StageSignal::Logs, &[("secret", "yes")], hide)];

    for (left, tally) in [otlp(stages, "shop", &IntakeMetadata::default()), of_pod(stages, "pw=1", false)] {
        let measured = format!("{:?}", tally.measured);
        let has = |text: &[u8]| measured.contains(format!("{text:?}").trim_matches(['[', ']']));
        assert!(left == "***" && has(b"***") && !has(b"pw=1"), "{measured}");
        assert_eq!(tally.rules.iter().map(|rule| rule.matched).collect::<Vec<_>>(), [1, 1, 1]);
    }
}
