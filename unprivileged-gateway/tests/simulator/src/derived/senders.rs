//! The pods, each of which has a counter, a gauge, deltas and log lines. No name shows the type of its series.

use fastrand::Rng;
use metrics::series::{SeriesWriter, Type};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::metrics::v1::{
    Metric, MetricsData, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum,
};
use opentelemetry_proto::tonic::metrics::v1::{metric, number_data_point};
use prost::Message;
use std::collections::VecDeque;
use store::intake::IncomingFrame;
use telemetry::source::Source;

pub(super) const COUNTER: &str = "connections_accepted";
pub(super) const GAUGE: &str = "thread_count";
pub(super) const DELTAS: &str = "orders";
pub(super) const LINES: &str = "lines";
/// The value of each pod's gauge.
pub(super) const THREADS: f64 = 50.0;
/// The number of series of each pod's counter, which differ only in a label that a stage may make equal.
const PATHS: usize = 2;

/// A request, and what it adds to a metric at which time.
pub(super) struct Request {
    signal: Signal,
    kind: FrameKind,
    body: Vec<u8>,
    items: u32,
    pub(super) adds: (&'static str, u64, u64),
}

impl Request {
    pub(super) fn frame(&self) -> IncomingFrame {
        IncomingFrame {
            signal: self.signal,
            kind: self.kind,
            items: self.items,
            intake_meta: IntakeMetadata { received_at: telemetry::now_ns(), ..IntakeMetadata::default() },
            body: vec![self.body.clone().into()],
            source: Source::OtlpHttp,
            origin: None,
        }
    }
}

pub(super) struct Pod {
    name: String,
    /// The value of the counter, once it has had a sample.
    total: Option<u64>,
    pub(super) queue: VecDeque<Request>,
    /// It sends nothing before this time of the run.
    pub(super) offline_until_ms: u64,
}

fn text(key: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(any_value::Value::StringValue(value.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

impl Pod {
    pub(super) fn new(number: usize) -> Pod {
        Pod { name: format!("web-{number}"), total: None, queue: VecDeque::new(), offline_until_ms: 0 }
    }

    /// Queues the requests of one round. `is_described` says whether they state the types.
    pub(super) fn produce(&mut self, rng: &mut Rng, at_ms: u64, is_described: bool) {
        self.queue_series(rng, at_ms, is_described);
        self.queue_deltas(rng.u64(1..10), at_ms);

        let lines = rng.u32(1..4);
        let record = LogRecord { time_unix_nano: at_ms * 1_000_000, ..LogRecord::default() };
        let scope_logs = vec![ScopeLogs { log_records: vec![record; lines as usize], ..ScopeLogs::default() }];
        let body =
            LogsData { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] }.encode_to_vec();
        let adds = (LINES, at_ms, lines.into());
        self.queue.push_back(Request { signal: Signal::Logs, kind: FrameKind::OtlpLogs, body, items: lines, adds });
    }

    fn queue_series(&mut self, rng: &mut Rng, at_ms: u64, is_described: bool) {
        let increase = rng.u64(1..10);
        let (total, increase) = match self.total {
            None => (5_000_000, 0),
            // A reset is only visible if the value falls. The first one is, and there is no second.
            Some(5_000_000..) if rng.u8(..40) == 0 => (increase, increase),
            Some(total) => (total + increase, increase),
        };
        self.total = Some(total);

        let mut writer = SeriesWriter::new(&[("job", "web"), ("pod", &self.name)]);
        if is_described {
            writer.family(COUNTER, Type::Counter, "");
            writer.family(GAUGE, Type::Gauge, "");
        }
        for path in 0..PATHS {
            writer.sample(COUNTER, &[("path", &format!("/o/{path}"))], total as f64, at_ms as i64);
        }
        writer.sample(GAUGE, &[], THREADS, at_ms as i64);

        let adds = (COUNTER, at_ms, increase * PATHS as u64);
        let items = PATHS as u32 + 1;
        self.queue.push_back(Request {
            signal: Signal::Metrics,
            kind: FrameKind::Series,
            body: writer.finish(),
            items,
            adds,
        });
    }

    fn queue_deltas(&mut self, value: u64, at_ms: u64) {
        let point = |path| NumberDataPoint {
            attributes: vec![text("pod", &self.name), text("path", &format!("/o/{path}"))],
            start_time_unix_nano: (at_ms - 1) * 1_000_000,
            time_unix_nano: at_ms * 1_000_000,
            value: Some(number_data_point::Value::AsInt(value as i64)),
            ..NumberDataPoint::default()
        };
        let sum = Sum { data_points: (0..PATHS).map(point).collect(), aggregation_temporality: 1, is_monotonic: true };
        let metrics = vec![Metric { name: DELTAS.into(), data: Some(metric::Data::Sum(sum)), ..Metric::default() }];
        let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
        let resource_metrics = vec![ResourceMetrics { scope_metrics, ..ResourceMetrics::default() }];

        let body = MetricsData { resource_metrics }.encode_to_vec();
        let adds = (DELTAS, at_ms, value * PATHS as u64);
        self.queue.push_back(Request {
            signal: Signal::Metrics,
            kind: FrameKind::OtlpMetrics,
            body,
            items: PATHS as u32,
            adds,
        });
    }
}
