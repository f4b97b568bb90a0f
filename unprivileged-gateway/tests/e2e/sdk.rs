//! Tests that the backends receive exactly the values that OpenTelemetry's own SDKs sent.

use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::{eventually, skip, tool};
use loadgen::sink::Sink;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const RECORDS: usize = 70;
/// Resource attributes that become stream labels.
const LABELS: [(&str, &str); 2] = [("service.name", "service_name"), ("service.namespace", "service_namespace")];

struct SdkSetup {
    setup: Setup,
    sink: Sink,
    _gateway: e2e::gateway::Gateway,
}

async fn scenario() -> SdkSetup {
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "").otlp(
        "tempo",
        sink.otlp_grpc,
        "protocol: grpc, signals: [ traces ], compression: gzip",
    );
    let gateway = setup.start();
    SdkSetup { setup, sink, _gateway: gateway }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_python_sdk_is_delivered_value_by_value() {
    for protocol in ["grpc", "http"] {
        let scenario = scenario().await;
        let endpoint = match protocol {
            "grpc" => scenario.setup.grpc.to_string(),
            _ => format!("http://{}", scenario.setup.otlp_http),
        };
        match tokio::task::block_in_place(|| tool::python(protocol, &endpoint, RECORDS)) {
            Ok(sent) => compare(&sent, &scenario.sink),
            Err(why) => return skip("the_python_sdk_is_delivered_value_by_value", &why),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_javascript_sdk_is_delivered_value_by_value() {
    for form in ["json", "proto"] {
        let scenario = scenario().await;
        let endpoint = format!("http://{}", scenario.setup.otlp_http);
        match tokio::task::block_in_place(|| tool::javascript(form, &endpoint, RECORDS)) {
            Ok(sent) => compare(&sent, &scenario.sink),
            Err(why) => return skip("the_javascript_sdk_is_delivered_value_by_value", &why),
        }
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

fn compare(sent: &Value, sink: &Sink) {
    let logs = list(&sent["logs"]);
    let spans = list(&sent["spans"]);
    assert_eq!((logs.len(), spans.len()), (RECORDS, 2 * RECORDS));
    let records = |listener: &str| sink.report(false).listeners.get(listener).map_or(0, |d| d.records);
    eventually("all lines and spans at the backends", Duration::from_secs(20), || {
        records("loki") >= RECORDS as u64 && records("otlp/grpc") >= 2 * RECORDS as u64
    });
    let kept = sink.recent();
    let lines: Vec<&Value> = kept.iter().filter(|r| r["lane"] == "loki").collect();
    assert_eq!(lines.len(), RECORDS, "each line should arrive once");
    for log in logs {
        let equal = logs.iter().filter(|other| other["body"] == log["body"] && other["ts_ns"] == log["ts_ns"]);
        compare_log(log, equal.count() as u64, &sent["resource"], &lines);
    }
    let received = spans_of(&kept);
    assert_eq!(received.len(), 2 * RECORDS, "each span should arrive once");
    for span in spans {
        let (found, resource) =
            received.get(text(&span["span_id"])).unwrap_or_else(|| panic!("span {span} did not arrive"));
        compare_span(span, found, resource, &sent["resource"]);
    }
}

/// Returns whether `line` is the string form of a body. Strings are unchanged, and other values are JSON.
fn same_line(body: &Value, line: &str) -> bool {
    match body {
        Value::String(s) => s == line,
        other => serde_json::from_str::<Value>(line).is_ok_and(|l| &l == other),
    }
}

/// `equal` is the number of records with its time and body, which are sent a nanosecond apart.
fn compare_log(log: &Value, equal: u64, resource: &Value, lines: &[&Value]) {
    let metadata = |line: &Value| -> BTreeMap<String, String> {
        let pairs = list(&line["metadata"]).iter();
        pairs.map(|p| (text(&p[0]).to_owned(), text(&p[1]).to_owned())).collect()
    };
    let number = log["attributes"]["number"].to_string();
    let line = lines.iter().find(|l| metadata(l).get("number") == Some(&number));
    let line = line.unwrap_or_else(|| panic!("no line for {log}"));
    assert!(same_line(&log["body"], text(&line["line"])), "sent {}, arrived {}", log["body"], line["line"]);
    let [sent_ns, arrived_ns] = [log, *line].map(|it| text(&it["ts_ns"]).parse::<u64>().expect("a time"));
    assert!((sent_ns..sent_ns + equal).contains(&arrived_ns), "sent at {sent_ns}, arrived with {arrived_ns}");
    let metadata = metadata(line);
    let is = |name: &str| metadata.get(name).map(String::as_str);
    assert_eq!(is("http_route"), Some(text(&log["attributes"]["http.route"])), "{metadata:?}");
    assert_eq!(is("flag"), Some(log["attributes"]["flag"].to_string().as_str()), "{metadata:?}");
    assert_eq!((is("trace_id"), is("span_id")), (Some(text(&log["trace_id"])), Some(text(&log["span_id"]))));
    assert_eq!(is("deployment_environment"), Some(text(&resource["deployment.environment"])), "{metadata:?}");
    let level = match log["severity_number"].as_u64().unwrap_or(0) {
        1..=4 => "trace",
        5..=8 => "debug",
        9..=12 => "info",
        13..=16 => "warn",
        17..=20 => "error",
        _ => "fatal",
    };
    assert_eq!(is("detected_level"), Some(level), "{metadata:?}");
    for (attribute, label) in LABELS {
        let wanted = format!("{label}=\"{}\"", text(&resource[attribute]));
        assert!(text(&line["labels"]).contains(&wanted), "{wanted} is missing from {}", line["labels"]);
    }
}

/// Returns the spans by ID, each with its resource.
fn spans_of(kept: &[Value]) -> BTreeMap<String, (Value, Value)> {
    let requests =
        kept.iter().filter(|r| r["lane"] == "otlp_traces").flat_map(|r| list(&r["request"]["resourceSpans"]));
    let mut spans = BTreeMap::new();
    for resource in requests {
        for span in list(&resource["scopeSpans"]).iter().flat_map(|s| list(&s["spans"])) {
            let twice = spans.insert(text(&span["spanId"]).to_owned(), (span.clone(), resource["resource"].clone()));
            assert!(twice.is_none(), "span {} arrived twice", span["spanId"]);
        }
    }
    spans
}

/// Converts an OTLP key-value list to plain JSON.
fn plain(attributes: &Value) -> BTreeMap<String, Value> {
    list(attributes).iter().map(|kv| (text(&kv["key"]).to_owned(), plain_value(&kv["value"]))).collect()
}

fn plain_value(any: &Value) -> Value {
    let Some((kind, value)) = any.as_object().and_then(|o| o.iter().next()) else { return Value::Null };
    match kind.as_str() {
        // 64-bit integers are strings in OTLP's JSON.
        "intValue" => text(value).parse::<i64>().map_or(value.clone(), Value::from),
        "arrayValue" => list(&value["values"]).iter().map(plain_value).collect(),
        _ => value.clone(),
    }
}

fn compare_span(sent: &Value, span: &Value, resource: &Value, sent_resource: &Value) {
    for (ours, theirs) in [("trace_id", "traceId"), ("parent_id", "parentSpanId"), ("name", "name")] {
        assert_eq!(text(&sent[ours]), text(&span[theirs]), "{ours} of {span:#}");
    }
    assert_eq!(sent["kind"], span["kind"], "{span:#}");
    assert_eq!(sent["status"].as_u64().unwrap_or(0), span["status"]["code"].as_u64().unwrap_or(0), "{span:#}");
    let attributes = plain(&span["attributes"]);
    for (name, value) in sent["attributes"].as_object().into_iter().flatten() {
        // 0.0 and 1.0 may come back as JSON integers.
        let same =
            attributes.get(name).is_some_and(|v| v == value || v.as_f64().is_some() && v.as_f64() == value.as_f64());
        assert!(same, "{name}: sent {value}, arrived {:?}", attributes.get(name));
    }
    let events: Vec<&str> = list(&span["events"]).iter().map(|e| text(&e["name"])).collect();
    assert_eq!(list(&sent["events"]).iter().map(text).collect::<Vec<_>>(), events);
    let resource = plain(&resource["attributes"]);
    for (name, value) in sent_resource.as_object().into_iter().flatten() {
        assert_eq!(resource.get(name), Some(value), "resource attributes should be forwarded unchanged");
    }
}
