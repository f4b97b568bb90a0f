//! Measures the cost of pod metadata: the work of receiving and forwarding a request, with and without enrichment.
//!
//!     cargo run --release -p gateway --example names_bench [ROUNDS]
//!
//! A request has 1,000 log records or spans of about 170 bytes, from one pod or, as a collector sends them, from forty.
//! Ten thousand pods are known. The two variants alternate, and the best round of each is reported to filter out noise.
//! Network, disk and TLS are excluded, because they cost the same in both variants and would flatter the ratio.

use bytes::Bytes;
use logs::loki::{Encoder, Options};
use model::attributes::{ResumePoint, splice};
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::otlp::{RequestKind, check};
use model::signal::Signal;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use pods::PodIndex;
use pods::hop::Via;
use pods::object::{Container, Meta, ObjectKey, Pod};
use prost::Message;
use std::hint::black_box;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;
use store::enrich::otlp::metadata;
use store::enrich::{Attributor, Sender};

const RECORDS: usize = 1_000;
const PODS: u32 = 10_000;
/// The number of requests per round.
const REQUESTS: usize = 4;

fn main() {
    let rounds = std::env::args().nth(1).and_then(|n| n.parse().ok()).unwrap_or(401);
    let bare = Attributor::new(PodIndex::default(), 0);
    let cluster = Attributor::new(cluster(), 0);
    println!("{rounds} rounds of {REQUESTS} x {RECORDS} records, {PODS} pods known");
    for senders in [1, 40] {
        let logs = logs(senders);
        let spans = spans(senders);
        compare(&format!("OTLP -> OTLP, {senders} pods per request"), rounds, |enriched| {
            let pods = if enriched { &cluster } else { &bare };
            otlp(pods, &spans)
        });
        let mut encoders = [Encoder::new(Options::default()), Encoder::new(Options::default())];
        compare(&format!("OTLP -> Loki, {senders} pods per request"), rounds, |enriched| {
            let pods = if enriched { &cluster } else { &bare };
            loki(pods, &logs, &mut encoders[usize::from(enriched)])
        });
    }
}

/// Prints both times and their ratio. `work` returns the number of bytes that would be sent.
fn compare(name: &str, rounds: usize, mut work: impl FnMut(bool) -> usize) {
    let mut best = [f64::INFINITY; 2];
    let mut bytes = [0; 2];
    for round in 0..rounds {
        // Alternate the order, because the second variant is more likely to be preempted.
        for enriched in [round % 2 == 0, round % 2 == 1] {
            let start = Instant::now();
            bytes[usize::from(enriched)] = black_box(work(enriched));
            let ns = start.elapsed().as_nanos() as f64 / (RECORDS * REQUESTS) as f64;
            best[usize::from(enriched)] = best[usize::from(enriched)].min(ns);
        }
    }
    let [bare, enriched] = best;
    let larger = bytes[1] as f64 / bytes[0] as f64;
    println!(
        "{name:34} {bare:6.1} ns per record, enriched {enriched:6.1} ns: ratio {:.3}; bytes out {larger:.3}",
        enriched / bare
    );
}

/// Does the listener's work: validates the request, finds its pods, and builds the WAL frame.
fn receive(
    pods: &Attributor,
    signal: Signal,
    request_kind: RequestKind,
    frame_kind: FrameKind,
    request: &[u8],
) -> Bytes {
    black_box(check(request_kind, request).expect("a request"));
    let peer = IpAddr::from(Ipv4Addr::new(10, 0, 0, 7));
    let sender = Sender::new(peer, Via::Direct);
    let attributed = pin!(pods.attribute(sender, request.len(), |finder| metadata(finder, signal, request)));
    let Poll::Ready(attributed) = attributed.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("a request of known pods does not wait");
    };
    let intake_meta = IntakeMetadata {
        received_at: 1,
        peer: peer.to_string(),
        resources: attributed.unwrap_or_default().0.resources,
        ..IntakeMetadata::default()
    };
    let mut frame = envelope::header(frame_kind, &intake_meta);
    frame.extend_from_slice(request);
    frame.into()
}

fn otlp(pods: &Attributor, request: &[u8]) -> usize {
    let mut sent = 0;
    for _ in 0..REQUESTS {
        let frame = receive(pods, Signal::Traces, RequestKind::Traces, FrameKind::OtlpTraces, black_box(request));
        let (_, intake_meta, raw) = envelope::decode(&frame).expect("an envelope");
        let mut body = Vec::with_capacity(raw.len() + 512);
        if intake_meta.resources.is_empty() {
            // Delivery concatenates requests, so the bytes are copied once in both variants.
            body.extend_from_slice(raw);
        } else {
            splice(raw, &intake_meta.resources, ResumePoint::default(), usize::MAX, &mut body).expect("a request");
        }
        sent += black_box(body).len();
    }
    sent
}

fn loki(pods: &Attributor, request: &[u8], encoder: &mut Encoder) -> usize {
    for seq in 0..REQUESTS {
        let frame = receive(pods, Signal::Logs, RequestKind::Logs, FrameKind::OtlpLogs, black_box(request));
        let (_, intake_meta, raw) = envelope::decode(&frame).expect("an envelope");
        black_box(encoder.add(seq as u64, &intake_meta, raw));
    }
    encoder.finish(&logs::loki::Packing::default()).iter().map(|push| push.body.len()).sum()
}

fn cluster() -> PodIndex {
    let pod = |n: u32| {
        let name = format!("cart-5d9f8b6c5-{n:05}");
        let labels = [("app.kubernetes.io/name", "cart"), ("pod-template-hash", "5d9f8b6c5")];
        let container = Container {
            name: "web".into(),
            image: "registry.example/shop/cart:1.42.0".into(),
            id: format!("containerd://{n:064x}"),
            ..Container::default()
        };
        Pod {
            meta: Meta {
                key: ObjectKey { namespace: "shop".into(), name: name.into() },
                uid: format!("6f2c7d1e-0000-4000-8000-{n:012x}"),
                labels: labels.map(|(n, v)| (n.to_owned(), v.to_owned())).into(),
                ..Meta::default()
            },
            node: format!("node-{}", n % 100).into(),
            ips: vec![Ipv4Addr::from(0x0a00_0000 | n).into()],
            phase: "Running".into(),
            started: Some("2026-01-01T00:00:00Z".into()),
            controller: Some(("ReplicaSet".into(), "cart-5d9f8b6c5".into())),
            containers: vec![container],
            ..Pod::default()
        }
    };
    let pods = PodIndex::default();
    pods.replace_all((0..PODS).map(|n| pod(n).into()).collect());
    pods
}

fn text(value: &str) -> Option<AnyValue> {
    Some(AnyValue { value: Some(Value::StringValue(value.into())) })
}

fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.into(), value: text(value), ..KeyValue::default() }
}

/// A direct sender is identified by its address; a collector names the pod in each resource.
fn resource(sender: usize, senders: usize) -> Option<Resource> {
    let mut attributes = vec![
        pair("service.name", &format!("service-{sender}")),
        pair("service.namespace", "shop"),
        pair("telemetry.sdk.name", "opentelemetry"),
        pair("telemetry.sdk.language", "go"),
    ];
    if senders > 1 {
        attributes.push(pair("k8s.pod.ip", &format!("10.0.0.{}", sender + 1)));
    }
    Some(Resource { attributes, ..Resource::default() })
}

fn attributes() -> Vec<KeyValue> {
    vec![pair("http.method", "GET"), pair("http.route", "/cart")]
}

fn logs(senders: usize) -> Vec<u8> {
    let body = "request served from cache in milliseconds user checkout retry upstream request served from cac";
    let record = |i: usize| LogRecord {
        time_unix_nano: 1_760_000_000_000_000_000 + i as u64 * 1_001,
        severity_number: 9,
        severity_text: "INFO".into(),
        body: text(&format!("{i:08} {body}")),
        attributes: attributes(),
        ..LogRecord::default()
    };
    let resource_of = |sender: usize| ResourceLogs {
        resource: resource(sender, senders),
        scope_logs: vec![ScopeLogs {
            log_records: (0..RECORDS / senders).map(record).collect(),
            ..ScopeLogs::default()
        }],
        ..ResourceLogs::default()
    };
    ExportLogsServiceRequest { resource_logs: (0..senders).map(resource_of).collect() }.encode_to_vec()
}

fn spans(senders: usize) -> Vec<u8> {
    let span = |i: usize| Span {
        trace_id: vec![i as u8; 16],
        span_id: vec![i as u8; 8],
        name: "GET /cart".into(),
        kind: 2,
        start_time_unix_nano: 1_760_000_000_000_000_000 + i as u64,
        end_time_unix_nano: 1_760_000_000_001_000_000 + i as u64,
        attributes: attributes(),
        ..Span::default()
    };
    let resource_of = |sender: usize| ResourceSpans {
        resource: resource(sender, senders),
        scope_spans: vec![ScopeSpans { spans: (0..RECORDS / senders).map(span).collect(), ..ScopeSpans::default() }],
        ..ResourceSpans::default()
    };
    ExportTraceServiceRequest { resource_spans: (0..senders).map(resource_of).collect() }.encode_to_vec()
}
