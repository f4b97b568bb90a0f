//! Simulates Loki's OTLP endpoint, which converts log records to streams and validates them like a push.
//!
//! The resource attributes in [`INDEXED`] become labels, and all others become structured metadata of each line. A list
//! or a map becomes one value, whereas Loki flattens a map into several.

use super::labels::normalize;
use super::{Entry, Stream};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use std::borrow::Cow;
use std::collections::BTreeMap;

const INDEXED: [&str; 18] = [
    "service.name",
    "service.namespace",
    "service.instance.id",
    "deployment.environment",
    "deployment.environment.name",
    "cloud.region",
    "cloud.availability_zone",
    "k8s.cluster.name",
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.container.name",
    "container.name",
    "k8s.replicaset.name",
    "k8s.deployment.name",
    "k8s.statefulset.name",
    "k8s.daemonset.name",
    "k8s.cronjob.name",
    "k8s.job.name",
];

type Pair = (Cow<'static, str>, Cow<'static, str>);

/// Fails with Loki's message if an attribute has no valid name.
pub(in crate::sink) fn streams(request: ExportLogsServiceRequest, now_ns: i64) -> Result<Vec<Stream<'static>>, String> {
    let mut streams: BTreeMap<String, Vec<Entry<'static>>> = BTreeMap::new();
    for logs in request.resource_logs {
        let mut labels = BTreeMap::new();
        let mut shared = Vec::new();
        for attribute in logs.resource.map(|r| r.attributes).unwrap_or_default() {
            let is_indexed = INDEXED.contains(&attribute.key.as_str());
            let (name, value) = pair(attribute)?;
            if is_indexed {
                labels.insert(name, value);
            } else {
                shared.push((name, value));
            }
        }
        let labels: Vec<_> = labels.iter().map(|(n, v)| format!("{n}={}", crate::sink::go_format::quote(v))).collect();
        let entries = streams.entry(format!("{{{}}}", labels.join(", "))).or_default();
        for scope_logs in logs.scope_logs {
            let mut shared = shared.clone();
            if let Some(scope) = scope_logs.scope {
                for attribute in scope.attributes {
                    shared.push(pair(attribute)?);
                }
                add(&mut shared, "scope_name", scope.name);
                add(&mut shared, "scope_version", scope.version);
            }
            for record in scope_logs.log_records {
                entries.push(entry(record, &shared, now_ns)?);
            }
        }
    }
    Ok(streams.into_iter().map(|(labels, entries)| Stream { labels: labels.into(), entries }).collect())
}

fn entry(record: LogRecord, shared: &[Pair], now_ns: i64) -> Result<Entry<'static>, String> {
    let hex = |id: &[u8]| id.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let mut metadata = record.attributes.into_iter().map(pair).collect::<Result<Vec<_>, _>>()?;
    let time = record.time_unix_nano as i64;
    let observed = record.observed_time_unix_nano as i64;
    if time != 0 && observed != 0 {
        add(&mut metadata, "observed_timestamp", observed.to_string());
    }
    if record.severity_number != 0 {
        add(&mut metadata, "severity_number", record.severity_number.to_string());
    }
    add(&mut metadata, "severity_text", record.severity_text);
    add(&mut metadata, "trace_id", hex(&record.trace_id));
    add(&mut metadata, "span_id", hex(&record.span_id));
    metadata.extend_from_slice(shared);
    let at_ns = [time, observed].into_iter().find(|at| *at != 0).unwrap_or(now_ns);
    let line = record.body.map(text).unwrap_or_default().into_bytes();
    Ok(Entry { at_ns, line: line.into(), metadata })
}

fn add(pairs: &mut Vec<Pair>, name: &'static str, value: String) {
    if !value.is_empty() {
        pairs.push((name.into(), value.into()));
    }
}

fn pair(attribute: KeyValue) -> Result<Pair, String> {
    let name = normalize(&attribute.key).map_err(|why| format!("symbolizer lookup: {why}"))?.into_owned();
    Ok((name.into(), attribute.value.map(text).unwrap_or_default().into()))
}

fn text(value: AnyValue) -> String {
    match value.value {
        Some(Value::StringValue(text)) => text,
        Some(Value::BoolValue(value)) => value.to_string(),
        Some(Value::IntValue(value)) => value.to_string(),
        Some(Value::DoubleValue(value)) => value.to_string(),
        Some(other) => serde_json::to_string(&other).unwrap_or_default(),
        None => String::new(),
    }
}
