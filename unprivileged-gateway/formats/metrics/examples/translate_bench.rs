//! Measures the cost per data point of converting OTLP to remote write, relative to decoding into owned types.
//!
//!     cargo run --release -p metrics --example translate_bench [ROUNDS]
//!
//! The payload resembles an instrumented web service: 40 counters and 20 histograms with 15 bounds, each with 25 points
//! of three attributes. The translator also keeps state to detect duplicates and accumulate deltas; the baseline does
//! not. The variants alternate in every round.

#[path = "../tests/it/translate/official.rs"]
#[allow(dead_code, reason = "shared with the tests")]
mod official;

use metrics::translate::{ResumePoint, Translator};
use model::envelope::IntakeMetadata;
use official::{Label, Sample, TimeSeries, WriteRequest};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as V;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{self as m, Metric, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use std::hint::black_box;
use std::time::Instant;

const COUNTERS: usize = 40;
const HISTOGRAMS: usize = 20;
const POINTS: usize = 25;
const BOUNDS: [f64; 15] =
    [0.0, 5.0, 10.0, 25.0, 50.0, 75.0, 100.0, 250.0, 500.0, 750.0, 1000.0, 2500.0, 5000.0, 7500.0, 10000.0];

fn main() {
    let rounds: usize = std::env::args().nth(1).and_then(|n| n.parse().ok()).unwrap_or(101);
    let mut translator = Translator::default();
    let mut ours = Vec::new();
    let mut baseline = Vec::new();
    let mut ratios = Vec::new();
    let mut bytes = [0; 2];
    let mut series = 0;
    for round in 0..rounds + 5 {
        let payload = payload(round as u64 + 1);
        let intake_meta =
            IntakeMetadata { received_at: (round as u64 + 1) * 1_000_000_000, ..IntakeMetadata::default() };
        let start = Instant::now();
        let mut from = Some(ResumePoint::default());
        let mut out = Vec::new();
        series = 0;
        while let Some(resume_point) = from {
            let summary = translator
                .request(black_box(&payload), &intake_meta, resume_point, &mut out)
                .expect("the payload is valid");
            from = summary.next;
            series += summary.items;
        }
        let translator_ns = start.elapsed().as_nanos() as f64;
        let start = Instant::now();
        let owned = conventional(black_box(&payload));
        let baseline_ns = start.elapsed().as_nanos() as f64;
        bytes = [out.len(), owned.len()];
        if round >= 5 {
            let points = (POINTS * (COUNTERS + HISTOGRAMS)) as f64;
            ours.push(translator_ns / points);
            baseline.push(baseline_ns / points);
            ratios.push(baseline_ns / translator_ns);
        }
    }
    let median = |times: &mut Vec<f64>| {
        times.sort_by(f64::total_cmp);
        (times[0], times[times.len() / 2])
    };
    println!(
        "{series} series of {} points; bytes written: translator {}, baseline {}",
        POINTS * (COUNTERS + HISTOGRAMS),
        bytes[0],
        bytes[1]
    );
    for (name, times) in [("translator (bytes to bytes)", &mut ours), ("baseline (decode, own, encode)", &mut baseline)]
    {
        let (best, median) = median(times);
        println!("{name:30} best {best:7.0} ns, median {median:7.0} ns per point");
    }
    println!("baseline / translator: median {:.1}", median(&mut ratios).1);
}

fn kv(key: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(V::StringValue(value.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..Default::default() }
}

fn payload(second: u64) -> Vec<u8> {
    let time_unix_nano = second * 1_000_000_000;
    let attributes =
        |n: usize| vec![kv("http.route", &format!("/cart/{n}")), kv("http.method", "GET"), kv("code", "200")];
    let counter = |n: usize| {
        let value = Some(m::number_data_point::Value::AsInt(second as i64));
        let point = |n| m::NumberDataPoint { attributes: attributes(n), time_unix_nano, value, ..Default::default() };
        let data_points = (0..POINTS).map(point).collect();
        let data = Data::Sum(m::Sum { data_points, aggregation_temporality: 2, is_monotonic: true });
        Metric {
            name: format!("http.server.requests.{n}"),
            unit: "{request}".to_owned(),
            data: Some(data),
            ..Default::default()
        }
    };
    let histogram = |n: usize| {
        let point = |n| m::HistogramDataPoint {
            attributes: attributes(n),
            time_unix_nano,
            count: 16 * second,
            sum: Some(12.5),
            bucket_counts: vec![second; 16],
            explicit_bounds: BOUNDS.to_vec(),
            ..Default::default()
        };
        let data =
            Data::Histogram(m::Histogram { data_points: (0..POINTS).map(point).collect(), aggregation_temporality: 2 });
        Metric {
            name: format!("http.server.duration.{n}"),
            unit: "ms".to_owned(),
            data: Some(data),
            ..Default::default()
        }
    };
    let metrics = (0..COUNTERS).map(counter).chain((0..HISTOGRAMS).map(histogram)).collect();
    let scope = Some(InstrumentationScope { name: "io.opentelemetry.http".to_owned(), ..Default::default() });
    let attributes =
        vec![kv("service.name", "shop"), kv("service.instance.id", "shop-5d9c7b"), kv("host.name", "node-1")];
    let resource = Some(Resource { attributes, ..Default::default() });
    let scope_metrics = vec![ScopeMetrics { scope, metrics, ..Default::default() }];
    ExportMetricsServiceRequest {
        resource_metrics: vec![ResourceMetrics { resource, scope_metrics, ..Default::default() }],
    }
    .encode_to_vec()
}

/// The baseline uses owned structs, and builds names once per metric and labels once per point.
fn conventional(payload: &[u8]) -> Vec<u8> {
    use model::metric_names::{Shape, label, metric};
    let mut out = WriteRequest::default();
    let pair = |name: &str, value: String| Label { name: name.to_owned(), value };
    for resource in ExportMetricsServiceRequest::decode(payload).expect("the payload is valid").resource_metrics {
        let attributes = resource.resource.map(|resource| resource.attributes).unwrap_or_default();
        let of =
            |key: &str| attributes.iter().find(|kv| kv.key == key).map(|kv| text(kv.value.clone())).unwrap_or_default();
        let own = [pair("job", of("service.name")), pair("instance", of("service.instance.id"))];
        for scope in resource.scope_metrics {
            let scope_name = pair("otel_scope_name", scope.scope.map(|scope| scope.name).unwrap_or_default());
            for one in scope.metrics {
                let labels = |attributes: Vec<KeyValue>| {
                    let mut labels: Vec<Label> = own.iter().cloned().chain([scope_name.clone()]).collect();
                    labels.extend(attributes.into_iter().map(|kv| pair(&label(&kv.key), text(kv.value))));
                    labels
                };
                let mut emit = |name: &str, labels: &[Label], le: Option<String>, value: f64, time: u64| {
                    let mut labels = labels.to_vec();
                    labels.push(pair("__name__", name.to_owned()));
                    labels.extend(le.map(|le| pair("le", le)));
                    labels.sort_by(|a, b| a.name.cmp(&b.name));
                    let samples = vec![Sample { value, timestamp: (time / 1_000_000) as i64 }];
                    out.timeseries.push(TimeSeries { labels, samples, ..Default::default() });
                };
                match one.data {
                    Some(Data::Sum(sum)) => {
                        let name = metric(&one.name, &one.unit, Shape::Counter);
                        for point in sum.data_points {
                            let Some(m::number_data_point::Value::AsInt(value)) = point.value else { continue };
                            emit(&name, &labels(point.attributes), None, value as f64, point.time_unix_nano);
                        }
                    }
                    Some(Data::Histogram(histogram)) => {
                        let name = metric(&one.name, &one.unit, Shape::Other);
                        let [bucket, count, total] = ["bucket", "count", "sum"].map(|end| format!("{name}_{end}"));
                        for point in histogram.data_points {
                            let labels = labels(point.attributes);
                            let mut below = 0;
                            for (bound, count) in point.explicit_bounds.iter().zip(&point.bucket_counts) {
                                below += count;
                                emit(&bucket, &labels, Some(bound.to_string()), below as f64, point.time_unix_nano);
                            }
                            emit(&bucket, &labels, Some("+Inf".to_owned()), point.count as f64, point.time_unix_nano);
                            emit(&count, &labels, None, point.count as f64, point.time_unix_nano);
                            emit(&total, &labels, None, point.sum.unwrap_or_default(), point.time_unix_nano);
                        }
                    }
                    _ => {}
                }
            }
        }
    }
    out.encode_to_vec()
}

fn text(any: Option<AnyValue>) -> String {
    match any.and_then(|any| any.value) {
        Some(V::StringValue(text)) => text,
        other => format!("{other:?}"),
    }
}
