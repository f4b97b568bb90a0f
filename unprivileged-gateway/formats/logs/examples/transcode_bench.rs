//! Measures the cost per record of converting OTLP to a Loki push, relative to decoding into owned types.
//!
//!     cargo run --release -p logs --example transcode_bench [ROUNDS]
//!
//! The payload has 1,000 records, 4 resources, bodies of 95 bytes and two attributes per record. The variants alternate
//! in every round, and the best and the median round of each are printed. Times are wall-clock times, so on a busy
//! machine rely on the best round and on the ratio, which is computed per round.

#[path = "../tests/it/push.rs"]
#[allow(dead_code, unused_imports, reason = "shared with the tests")]
mod push;

use logs::loki::{Encoder, Options};
use model::envelope::IntakeMetadata;
use model::otlp::{RequestKind, check};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as V;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use std::collections::HashMap;
use std::hint::black_box;
use std::time::Instant;

const RECORDS: usize = 1_000;
const RESOURCES: usize = 4;
/// The number of requests per round. They are combined into one push, as in the gateway.
const REQUESTS: usize = 8;

fn main() {
    let rounds = std::env::args().nth(1).and_then(|n| n.parse().ok()).unwrap_or(41);
    let payload = payload();
    let mut encoder = Encoder::new(Options::default());
    let mut bodies = [0; 2];
    let variants: [(&str, &mut dyn FnMut() -> usize); 3] = [
        ("check (structural walk at intake)", &mut || validate(&payload)),
        ("transcode (bytes to push, snappy included)", &mut || transcode(&mut encoder, &payload)),
        ("baseline (decode, own, encode, snappy)", &mut || conventional(black_box(&payload))),
    ];
    let mut times: [Vec<f64>; 3] = Default::default();
    let mut run: Vec<_> = variants.into_iter().collect();
    for round in 0..rounds + 2 {
        for (variant, (_, work)) in run.iter_mut().enumerate() {
            let start = Instant::now();
            let bytes = black_box(work());
            let ns = start.elapsed().as_nanos() as f64 / (RECORDS * REQUESTS) as f64;
            if variant > 0 {
                bodies[variant - 1] = bytes;
            }
            if round >= 2 {
                times[variant].push(ns);
            }
        }
    }
    let mut ratios: Vec<f64> =
        times[2].iter().zip(&times[1]).map(|(baseline, transcode)| baseline / transcode).collect();
    println!("{} bytes per OTLP record, {rounds} rounds of {REQUESTS} x {RECORDS} records", payload.len() / RECORDS);
    for ((name, _), times) in run.iter().zip(&mut times) {
        times.sort_by(f64::total_cmp);
        println!("{name:40} best {:7.1} ns, median {:7.1} ns per record", times[0], times[times.len() / 2]);
    }
    ratios.sort_by(f64::total_cmp);
    println!("baseline / transcode: median {:.1}", ratios[ratios.len() / 2]);
    let per_line = |bytes: usize| bytes / (RECORDS * REQUESTS);
    println!("bytes per line before compression: transcode {}, baseline {}", per_line(bodies[0]), per_line(bodies[1]));
}

/// This function and [`transcode`] are not inlined, because `test_instructions.py` finds them by name.
#[inline(never)]
fn validate(payload: &[u8]) -> usize {
    (0..REQUESTS)
        .map(|_| check(RequestKind::Logs, black_box(payload)).expect("the payload is valid").items as usize)
        .sum()
}

#[inline(never)]
fn transcode(encoder: &mut Encoder, payload: &[u8]) -> usize {
    let intake_meta = IntakeMetadata::default();
    for seq in 0..REQUESTS {
        black_box(encoder.add(seq as u64, &intake_meta, black_box(payload)));
    }
    encoder.finish(&logs::loki::Packing::default()).iter().map(|push| push.raw_bytes).sum()
}

fn payload() -> Vec<u8> {
    let string = |s: &str| Some(AnyValue { value: Some(V::StringValue(s.into())) });
    let kv = |k: &str, v: &str| KeyValue { key: k.into(), value: string(v), ..Default::default() };
    let words = ["request", "served", "from", "cache", "in", "milliseconds", "user", "checkout", "retry", "upstream"];
    let record = |i: usize| {
        let mut body = format!("{i:08} ");
        for n in 0.. {
            body.push_str(words[(i * 7 + n * 3 + i * n) % words.len()]);
            body.push(' ');
            if body.len() >= 95 {
                break;
            }
        }
        body.truncate(95);
        LogRecord {
            time_unix_nano: 1_760_000_000_000_000_000 + i as u64 * 1_001,
            observed_time_unix_nano: 1_760_000_000_000_000_500 + i as u64 * 1_001,
            severity_number: 9,
            severity_text: "INFO".into(),
            body: string(&body),
            attributes: vec![kv("http.method", "GET"), kv("http.route", "/cart")],
            ..Default::default()
        }
    };
    let resource = |r: usize| Resource {
        attributes: vec![
            kv("service.name", &format!("service-{r}")),
            kv("service.namespace", "shop"),
            kv("k8s.pod.name", &format!("service-{r}-5d9c7b-{r}x")),
            kv("host.name", "node-1"),
        ],
        ..Default::default()
    };
    let scope = InstrumentationScope { name: "app.logger".into(), ..Default::default() };
    let group = |r: usize| ResourceLogs {
        resource: Some(resource(r)),
        scope_logs: vec![ScopeLogs {
            scope: Some(scope.clone()),
            log_records: (0..RECORDS / RESOURCES).map(|i| record(i * RESOURCES + r)).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    ExportLogsServiceRequest { resource_logs: (0..RESOURCES).map(group).collect() }.encode_to_vec()
}

/// An efficient conventional implementation: it uses owned structs, builds labels once per resource and moves strings.
fn conventional(payload: &[u8]) -> usize {
    let mut streams: HashMap<String, Vec<push::Entry>> = HashMap::new();
    for _ in 0..REQUESTS {
        for group in ExportLogsServiceRequest::decode(payload).expect("the payload is valid").resource_logs {
            let attributes = group.resource.map(|r| r.attributes).unwrap_or_default();
            let mut labels = vec![("exporter".to_owned(), "OTLP".to_owned())];
            let mut shared = Vec::new();
            for kv in attributes {
                let value = text(kv.value);
                match kv.key.as_str() {
                    "service.name" => labels.push(("service_name".into(), value)),
                    "service.namespace" => labels.push(("service_namespace".into(), value)),
                    "k8s.pod.name" => labels.push(("pod".into(), value)),
                    _ => shared.push(push::Pair { name: clean(&kv.key), value }),
                }
            }
            labels.sort();
            let labels: Vec<String> = labels.iter().map(|(k, v)| format!("{k}={v:?}")).collect();
            let entries = streams.entry(format!("{{{}}}", labels.join(", "))).or_default();
            for scope_logs in group.scope_logs {
                let name = scope_logs.scope.map(|s| s.name).unwrap_or_default();
                for record in scope_logs.log_records {
                    let mut metadata: Vec<push::Pair> = record
                        .attributes
                        .into_iter()
                        .map(|kv| push::Pair { name: clean(&kv.key), value: text(kv.value) })
                        .collect();
                    metadata.extend(shared.iter().cloned());
                    metadata.push(push::Pair { name: "scope_name".into(), value: name.clone() });
                    metadata
                        .push(push::Pair { name: "detected_level".into(), value: record.severity_text.to_lowercase() });
                    let t = record.time_unix_nano;
                    let timestamp =
                        push::Timestamp { seconds: (t / 1_000_000_000) as i64, nanos: (t % 1_000_000_000) as i32 };
                    entries.push(push::Entry { timestamp: Some(timestamp), line: text(record.body), metadata });
                }
            }
        }
    }
    let streams = streams.into_iter().map(|(labels, entries)| push::Stream { labels, entries }).collect();
    let raw = push::PushRequest { streams }.encode_to_vec();
    black_box(snap::raw::Encoder::new().compress_vec(&raw).expect("the push is below snappy's size limit"));
    raw.len()
}

fn text(any: Option<AnyValue>) -> String {
    match any.and_then(|a| a.value) {
        Some(V::StringValue(s)) => s,
        other => format!("{other:?}"),
    }
}

fn clean(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}
