//! Runs records through converted stages, and compares the result with that of Alloy's stages.

use config::{FakeEnvironment, Request, Stage, load, read_section};
use convert::{Input, SourceFormat};
use logs::cri::Stream;
use logs::record::Record;
use model::envelope::IntakeMetadata;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use process::lines::{Draft, FileSource};
use process::{Hasher, StagePipeline, StageSignal, Tally};
use prost::Message;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const MAX: usize = 1 << 20;

/// Returns the stages of the converted test file, with or without the sampling stages.
fn stages(with_sampling: bool) -> StagePipeline {
    converted(include_str!("../../../../../../convert/tests/alloy/stages.alloy"), with_sampling)
}

fn converted(text: &str, with_sampling: bool) -> StagePipeline {
    let input = Input { name: "stages.alloy".to_owned(), text: text.to_owned() };
    let done = convert::convert(SourceFormat::Alloy, vec![input]);
    let yaml = done.unwrap_or_else(|unreadable| panic!("{unreadable}")).yaml;
    let stages: Vec<Stage> =
        read_section("x", &yaml, &["process"], &|_| None).unwrap_or_else(|e| panic!("{}", e.render()));
    let hasher = Hasher(Arc::new(|secret| secret.len() as u64));
    let kept = stages.iter().filter(|stage| with_sampling || stage.sample.is_none());
    let compiled: Vec<_> = kept.flat_map(|stage| stage.compiled(hasher.clone())).collect();
    StagePipeline::new(&compiled).expect("the converted stages are valid")
}

/// Returns a pod's log line after processing, or `None` if it was dropped.
fn line(pipeline: &StagePipeline, pod: [&str; 4], offset: u64, text: &str) -> Option<String> {
    let names = ["namespace", "app", "pod", "container"];
    let known: Vec<_> = names.iter().zip(pod).map(|(name, value)| ((*name).to_owned(), value.to_owned())).collect();
    let rules = pipeline.for_file(FileSource { is_pods: true, known: &known, parser: None, ..FileSource::default() });
    let record = Record { stream: Some(Stream::Stdout), text: text.as_bytes().into(), ..Record::default() };
    let mut draft = Draft::new(record, offset, 0);
    rules.apply(&mut draft, &mut Tally::default()).then(|| String::from_utf8_lossy(&draft.record.text).into_owned())
}

#[test]
fn converted_stages_process_lines_as_alloy_does() {
    let pipeline = stages(false);
    let shop = ["shop", "shop", "shop-1", "web"];
    let all = [
        (shop, "hello", Some("hello")),
        (shop, "GET /healthz 200", None),
        (shop, "POST /healthz 200", Some("POST /healthz 200")),
        (shop, "card=1234567890123456 ok", Some("card=**** ok")),
        // The selector excludes this pod and other applications.
        (["shop", "shop", "shop-0", "web"], "card=1234567890123456", Some("card=1234567890123456")),
        (["shop", "till", "shop-1", "web"], "card=1234567890123456", Some("card=1234567890123456")),
        (["shop", "shop", "shop-1", "istio-proxy"], "hello", None),
        (["shop", "shop", "shop-1", "my-istio-x"], "hello", Some("hello")),
        (["dev", "shop", "shop-1", "web"], "hello", None),
        (["developers", "shop", "shop-1", "web"], "hello", Some("hello")),
        (["kube-system", "dns", "dns-1", "dns"], "hello", None),
    ];
    for (pod, text, expected) in &all {
        assert_eq!(line(&pipeline, *pod, 0, text).as_deref(), *expected, "{pod:?} {text}");
    }
}

#[test]
#[ignore = "slow"]
fn sampling_applies_only_to_lines_that_match_the_selector() {
    let pipeline = stages(true);
    let processed =
        |app: &str| (0..4_000).filter(|n| line(&pipeline, ["shop", app, "x", "web"], *n, "hello").is_some()).count();
    assert_eq!(processed("shop"), 4_000);
    let kept_count = processed("till");
    assert!((900..1_100).contains(&kept_count), "expected a quarter of 4,000 lines, got {kept_count}");
}

#[test]
fn limits_templates_and_moved_labels_act_as_in_alloy() {
    let text = r#"loki.source.file "f" {
        targets = [{ __path__ = "/a.log", job = "a", team = "x" }]
        forward_to = [loki.process.p.receiver]
    }
    loki.process "p" {
        stage.drop { older_than = "24h" }
        stage.drop { longer_than = "30B" }
        stage.logfmt { mapping = { a = "" } }
        stage.template {
            source = "k"
            template = `{{ if and (eq .a "1") (not (contains "z" .Entry)) }}one{{ end }}`
        }
        stage.labels { values = { k = "" } }
        stage.structured_metadata { values = { team = "" } }
        forward_to = [loki.write.l.receiver]
    }
    loki.write "l" {
        endpoint { url = "http://l/push" }
    }"#;
    let pipeline = converted(text, true);
    let known = [("job", "a"), ("team", "x")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let rules = pipeline.for_file(FileSource { known: &known, ..FileSource::default() });
    assert!(rules.labels_over(&[]).contains(&("team".to_owned(), String::new())), "the label is removed");

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let processed = |text: &'static str, hours_ago: u64| {
        let at = (now - Duration::from_secs(3_600 * hours_ago)).as_nanos() as u64;
        let record = Record { at, text: text.as_bytes().into(), ..Record::default() };
        let mut draft = Draft::new(record, 0, now.as_nanos() as u64);
        rules.apply(&mut draft, &mut Tally::default()).then_some(draft.record)
    };
    assert!(processed("a=1", 25).is_none());
    assert!(processed("a=1 b=1234567890123456789012345", 0).is_none());

    let record = processed("a=1", 23).unwrap();
    assert_eq!((record.labels.get(b"k"), record.metadata.get(b"team")), (Some(&b"one"[..]), Some(&b"x"[..])));
    assert_eq!(processed("a=1 z", 0).unwrap().labels.get(b"k"), None);
}

fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let value = |text: &str| Some(AnyValue { value: Some(Value::StringValue(text.to_owned())) });
    pairs
        .iter()
        .map(|(key, text)| KeyValue { key: (*key).to_owned(), value: value(text), ..KeyValue::default() })
        .collect()
}

/// Returns the merged span and resource attributes after processing, or `None` if the span was dropped.
fn span(
    pipeline: &StagePipeline,
    name: &str,
    service: &[(&str, &str)],
    own: &[(&str, &str)],
) -> Option<BTreeMap<String, String>> {
    let span = Span { name: name.to_owned(), attributes: attributes(own), ..Span::default() };
    let resource = Some(Resource { attributes: attributes(service), ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans: vec![span], ..ScopeSpans::default() }];
    let request =
        TracesData { resource_spans: vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }] };
    let bytes = request.encode_to_vec();
    let processed = pipeline
        .otlp(StageSignal::Traces, &bytes, &IntakeMetadata::default(), MAX)
        .expect("the result is within the size limit")
        .body
        .unwrap_or(bytes);
    let processed = TracesData::decode(&processed[..]).expect("the result is a valid request");
    let resource_spans = processed.resource_spans.first()?;
    let span = resource_spans.scope_spans.first()?.spans.first()?;
    let all = resource_spans.resource.iter().flat_map(|resource| &resource.attributes).chain(&span.attributes);
    let text = |pair: &KeyValue| match pair.value.clone()?.value? {
        Value::StringValue(text) => Some((pair.key.clone(), text)),
        _ => None,
    };
    Some(all.filter_map(text).collect())
}

#[test]
fn converted_stages_process_spans_as_alloy_does() {
    let pipeline = stages(false);
    let shop = [("service.name", "shop")];
    let processed = |name: &str, service: &[(&str, &str)], own: &[(&str, &str)]| span(&pipeline, name, service, own);
    let expected =
        |pairs: &[(&str, &str)]| Some(pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect());
    let env = "deployment.environment";
    assert_eq!(processed("a", &shop, &[]), expected(&[("service.name", "shop"), (env, "prod"), ("team", "checkout")]));
    assert_eq!(processed("a", &[], &[(env, "dev")]), expected(&[(env, "dev")]), "`insert` keeps an existing value");
    assert_eq!(processed("a", &[], &[("http.route", "/healthz")]), None);
    let other = [("http.route", "/healthz/x")];
    assert_eq!(processed("a", &[], &other), expected(&[other[0], (env, "prod")]));
    assert_eq!(processed("poll queue", &[("service.name", "worker")], &[]), None);
    assert!(
        processed("poll queue", &shop, &[]).is_some()
            && processed("a poll", &[("service.name", "worker")], &[]).is_some()
    );
    let secret = [("http.request.header.cookie", "x"), ("enduser.id", "me"), ("process.command_args", "y")];
    let hash = "2744ccd10c7533bd736ad890f9dd5cab2adb27b07d500b9493f29cdc420cb2e0";
    // The last of them is deleted only from resources.
    assert_eq!(processed("a", &[], &secret), expected(&[("enduser.id", hash), secret[2], (env, "prod")]));
}

/// Covers all golden results except chart values, which the Helm tests check.
#[test]
fn every_converted_file_is_accepted_without_a_warning() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../convert/tests");
    let files = ["alloy", "others"]
        .iter()
        .flat_map(|name| std::fs::read_dir(dir.join(name)).expect("the test directory exists"));
    let files: Vec<PathBuf> = files.map(|entry| entry.expect("an entry").path()).collect();
    let converted = |path: &&PathBuf| {
        path.to_string_lossy().ends_with(".gateway.yaml") && !path.to_string_lossy().contains("-values")
    };
    let converted: Vec<&PathBuf> = files.iter().filter(converted).collect();
    assert!(converted.len() >= 6, "{converted:?}");
    let known = |name: &str| (name.to_owned(), "x".to_owned());
    let environment =
        FakeEnvironment { variables: ["LOKI_PASSWORD", "HOME"].map(known).into(), ..FakeEnvironment::default() };
    for path in converted {
        let request = Request { files: vec![path.clone()], ..Request::default() };
        let loaded = load(&request, &environment).unwrap_or_else(|e| panic!("{e}"));
        assert!(loaded.findings.is_empty(), "{}", loaded.findings.render());
    }
}
