//! Runs records through converted stages, and compares the result with that of Alloy's stages.

use config::{FakeEnvironment, Request, Stage, load, read_section};
use convert::{Input, SourceFormat};
use model::attributes::ResourceAttributes;
use model::process::lines::{ContinuedLines, FileChunk};
use model::process::{Hasher, StagePipeline, StageSignal};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAX: usize = 1 << 20;

/// The stages of the converted test file; `chance`: whether to include those that sample.
fn stages(chance: bool) -> StagePipeline {
    let text = include_str!("../../../../../convert/tests/alloy/stages.alloy").to_owned();
    let done = convert::convert(SourceFormat::Alloy, vec![Input { name: "stages.alloy".to_owned(), text }]);
    let yaml = done.unwrap_or_else(|unreadable| panic!("{unreadable}")).yaml;
    let stages: Vec<Stage> =
        read_section("x", &yaml, &["process"], &|_| None).unwrap_or_else(|e| panic!("{}", e.render()));
    let hasher = Hasher(Arc::new(|secret| secret.len() as u64));
    let kept = stages.iter().filter(|stage| chance || stage.sample.is_none());
    let compiled: Vec<_> = kept.filter_map(|stage| stage.compiled(hasher.clone())).collect();
    StagePipeline::new(&compiled).expect("what is converted is sound")
}

/// What is left of a line of a pod; none: it was dropped.
fn line(chain: &StagePipeline, pod: [&str; 4], offset: u64, text: &str) -> Option<String> {
    let names = ["namespace", "app", "pod", "container"];
    let known: Vec<_> = names.iter().zip(pod).map(|(name, value)| ((*name).to_owned(), value.to_owned())).collect();
    let raw = format!("2026-01-01T00:00:00Z stdout F {text}\n");
    let piece =
        FileChunk { raw: raw.as_bytes(), offset, is_pods: true, known: &known, open: ContinuedLines::default() };
    let left = chain.lines(&piece, MAX).expect("it does not grow").body.unwrap_or_else(|| raw.clone().into_bytes());
    let left = String::from_utf8(left).expect("text stays text");
    left.trim_end().split_once(" F ").map(|(_, text)| text.to_owned())
}

#[test]
fn lines_become_what_alloys_stages_made_of_them() {
    let chain = stages(false);
    let shop = ["shop", "shop", "shop-1", "web"];
    let all = [
        (shop, "hello", Some("hello")),
        (shop, "GET /healthz 200", None),
        (shop, "POST /healthz 200", Some("POST /healthz 200")),
        (shop, "card=1234567890123456 ok", Some("card=**** ok")),
        // The selector leaves this pod out, and other applications.
        (["shop", "shop", "shop-0", "web"], "card=1234567890123456", Some("card=1234567890123456")),
        (["shop", "till", "shop-1", "web"], "card=1234567890123456", Some("card=1234567890123456")),
        (["shop", "shop", "shop-1", "istio-proxy"], "hello", None),
        (["shop", "shop", "shop-1", "my-istio-x"], "hello", Some("hello")),
        (["dev", "shop", "shop-1", "web"], "hello", None),
        (["developers", "shop", "shop-1", "web"], "hello", Some("hello")),
        (["kube-system", "dns", "dns-1", "dns"], "hello", None),
    ];
    all.iter()
        .for_each(|(pod, text, wanted)| assert_eq!(line(&chain, *pod, 0, text).as_deref(), *wanted, "{pod:?} {text}"));
}

#[test]
fn a_share_of_the_lines_stays_where_the_selector_reports_it() {
    let chain = stages(true);
    let left =
        |app: &str| (0..4_000).filter(|n| line(&chain, ["shop", app, "x", "web"], *n, "hello").is_some()).count();
    assert_eq!(left("shop"), 4_000);
    let some = left("till");
    assert!((900..1_100).contains(&some), "{some} of 4,000 are not a quarter");
}

fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let value = |text: &str| Some(AnyValue { value: Some(Value::StringValue(text.to_owned())) });
    pairs
        .iter()
        .map(|(key, text)| KeyValue { key: (*key).to_owned(), value: value(text), ..KeyValue::default() })
        .collect()
}

/// All attributes of a span, its own over its resource's; none: it was dropped.
fn span(
    chain: &StagePipeline,
    name: &str,
    service: &[(&str, &str)],
    own: &[(&str, &str)],
) -> Option<BTreeMap<String, String>> {
    let span = Span { name: name.to_owned(), attributes: attributes(own), ..Span::default() };
    let resource = Some(Resource { attributes: attributes(service), ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans: vec![span], ..ScopeSpans::default() }];
    let request = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }],
    };
    let bytes = request.encode_to_vec();
    let left = chain
        .otlp(StageSignal::Traces, &bytes, &ResourceAttributes::default(), MAX)
        .expect("it does not grow")
        .body
        .unwrap_or(bytes);
    let left = ExportTraceServiceRequest::decode(&left[..]).expect("it stays a request");
    let folder = left.resource_spans.first()?;
    let span = folder.scope_spans.first()?.spans.first()?;
    let all = folder.resource.iter().flat_map(|resource| &resource.attributes).chain(&span.attributes);
    let text = |pair: &KeyValue| match pair.value.clone()?.value? {
        Value::StringValue(text) => Some((pair.key.clone(), text)),
        _ => None,
    };
    Some(all.filter_map(text).collect())
}

#[test]
fn spans_become_what_alloys_processors_made_of_them() {
    let chain = stages(false);
    let shop = [("service.name", "shop")];
    let left = |name: &str, service: &[(&str, &str)], own: &[(&str, &str)]| span(&chain, name, service, own);
    let wanted = |pairs: &[(&str, &str)]| Some(pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect());
    let env = "deployment.environment";
    assert_eq!(left("a", &shop, &[]), wanted(&[("service.name", "shop"), (env, "prod"), ("team", "checkout")]));
    assert_eq!(left("a", &[(env, "dev")], &[]), wanted(&[(env, "dev")]), "`insert` leaves alone what is there");
    assert_eq!(left("a", &[], &[("http.route", "/healthz")]), None);
    let other = [("http.route", "/healthz/x")];
    assert_eq!(left("a", &[], &other), wanted(&[other[0], (env, "prod")]));
    assert_eq!(left("poll queue", &[("service.name", "worker")], &[]), None);
    assert!(left("poll queue", &shop, &[]).is_some() && left("a poll", &[("service.name", "worker")], &[]).is_some());
    let secret = [("http.request.header.cookie", "x"), ("enduser.id", "me"), ("process.command_args", "y")];
    assert_eq!(left("a", &[], &secret), wanted(&[("enduser.id", "0000000000000002"), (env, "prod")]));
}

/// Every result that is beside the file it was made from, but values of the chart, which Helm's tests read.
#[test]
fn every_converted_file_is_accepted_without_a_warning() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../convert/tests");
    let files =
        ["alloy", "others"].iter().flat_map(|name| std::fs::read_dir(folder.join(name)).expect("a folder of ours"));
    let files: Vec<PathBuf> = files.map(|entry| entry.expect("an entry").path()).collect();
    let converted = |path: &&PathBuf| {
        path.to_string_lossy().ends_with(".gateway.yaml") && !path.to_string_lossy().contains("-values")
    };
    let converted: Vec<&PathBuf> = files.iter().filter(converted).collect();
    assert!(converted.len() >= 6, "{converted:?}");
    let known = |name: &str| (name.to_owned(), "x".to_owned());
    let around =
        FakeEnvironment { variables: ["LOKI_PASSWORD", "HOME"].map(known).into(), ..FakeEnvironment::default() };
    for path in converted {
        let request = Request { files: vec![path.clone()], ..Request::default() };
        let loaded = load(&request, &around).unwrap_or_else(|e| panic!("{e}"));
        assert!(loaded.findings.is_empty(), "{}", loaded.findings.render());
    }
}
