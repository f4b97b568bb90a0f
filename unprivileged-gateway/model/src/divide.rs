//! Divides an OTLP request: to find the record that a backend rejects, or to fit a backend's limit.
//!
//! Both halves are whole requests. Resource, scope and metric of a record are copied into each half that has records of them; the order
//! of records stays. Only requests that failed or are too large come here.

use crate::otlp::{self, RequestKind};
use crate::wire::{Fields, LEN, Value, WireError, put_varint};

/// A part of a request, and the log records, spans or data points in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Half {
    pub body: Vec<u8>,
    pub items: u32,
}

/// The fields that lead to a record, from the request down: any of these numbers at each level.
const LOGS_OR_SPANS: [&[u32]; 3] = [&[1], &[2], &[2]];
/// Gauge, sum, histogram, exponential histogram and summary have their points in field 1.
const POINTS: [&[u32]; 5] = [&[1], &[2], &[2], &[5, 7, 9, 10, 11], &[1]];

/// Two requests that hold the records of this one, in order. None: it holds one record, or is not such a request.
pub fn halves(kind: RequestKind, request: &[u8]) -> Option<[Half; 2]> {
    let items = otlp::check(kind, request).ok()?.items;
    if items < 2 {
        return None;
    }
    let path = match kind {
        RequestKind::Logs | RequestKind::Traces => &LOGS_OR_SPANS[..],
        RequestKind::Metrics => &POINTS[..],
    };
    let mut left = items / 2;
    let (mut first, mut second) = (Vec::with_capacity(request.len() / 2), Vec::with_capacity(request.len() / 2));
    divide(request, path, &mut left, &mut first, &mut second).ok()?;
    let half = |body: Vec<u8>| Some(Half { items: otlp::check(kind, &body).ok()?.items, body });
    let halves = [half(first)?, half(second)?];
    // A oneof that is written twice has records that do not count; such a request is left whole.
    (halves[0].items > 0 && halves[1].items > 0 && halves[0].items + halves[1].items == items).then_some(halves)
}

/// Writes the first `left` records below `message` to `first` and the others to `second`. Returns whether each of them got one.
fn divide(
    message: &[u8],
    path: &[&[u32]],
    left: &mut u32,
    first: &mut Vec<u8>,
    second: &mut Vec<u8>,
) -> Result<(bool, bool), WireError> {
    let Some((numbers, below)) = path.split_first() else { return Ok((false, false)) };
    let (mut fields, mut got) = (Fields(message), (false, false));
    loop {
        let before = fields.0;
        let Some(field) = fields.next() else { return Ok(got) };
        let whole = &before[..before.len() - fields.0.len()];
        let (number, content) = match field? {
            (number, Value::Bytes(content)) if numbers.contains(&number) => (number, content),
            _ => {
                first.extend_from_slice(whole);
                second.extend_from_slice(whole);
                continue;
            }
        };
        if below.is_empty() {
            let is_first = *left > 0;
            *left -= u32::from(is_first);
            if is_first { &mut *first } else { &mut *second }.extend_from_slice(whole);
            got = (got.0 || is_first, got.1 || !is_first);
            continue;
        }
        let (mut a, mut b) = (Vec::new(), Vec::new());
        let (has_first, has_second) = divide(content, below, left, &mut a, &mut b)?;
        for (has, part, out) in [(has_first, &a, &mut *first), (has_second, &b, &mut *second)] {
            if has {
                put_varint(out, u64::from(number << 3 | u32::from(LEN)));
                put_varint(out, part.len() as u64);
                out.extend_from_slice(part);
            }
        }
        got = (got.0 || has_first, got.1 || has_second);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
    use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
    use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
    use opentelemetry_proto::tonic::metrics::v1::{
        Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, metric::Data,
    };
    use prost::Message;

    fn logs(shape: &[&[u64]]) -> ExportLogsServiceRequest {
        let record = |at: &u64| LogRecord { time_unix_nano: *at, ..LogRecord::default() };
        let scope = |times: &[u64]| ScopeLogs {
            log_records: times.iter().map(record).collect(),
            schema_url: "scope".into(),
            ..ScopeLogs::default()
        };
        let resource = |times: &&[u64]| ResourceLogs {
            scope_logs: vec![scope(&times[..times.len() / 2]), scope(&times[times.len() / 2..])],
            schema_url: format!("resource {}", times.len()),
            ..ResourceLogs::default()
        };
        ExportLogsServiceRequest { resource_logs: shape.iter().map(resource).collect() }
    }

    fn times(request: &ExportLogsServiceRequest) -> Vec<(String, u64)> {
        let of = |r: &ResourceLogs| {
            let records = r.scope_logs.iter().flat_map(|s| &s.log_records).map(|l| l.time_unix_nano);
            records.map(|at| (r.schema_url.clone(), at)).collect::<Vec<_>>()
        };
        request.resource_logs.iter().flat_map(of).collect()
    }

    #[test]
    fn dividing_down_to_single_records_loses_and_duplicates_nothing() {
        let whole = logs(&[&[1, 2, 3], &[4], &[5, 6, 7, 8, 9]]);
        let (mut open, mut single) = (vec![whole.encode_to_vec()], Vec::new());
        while let Some(body) = open.pop() {
            match halves(RequestKind::Logs, &body) {
                Some([first, second]) => open.extend([second.body, first.body]),
                None => single.push(ExportLogsServiceRequest::decode(&body[..]).expect("a request")),
            }
        }
        assert!(single.iter().all(|request| times(request).len() == 1));
        assert_eq!(single.iter().flat_map(times).collect::<Vec<_>>(), times(&whole));
    }

    #[test]
    fn data_points_of_one_metric_are_divided() {
        let points = |n| (0..n).map(|i| NumberDataPoint { time_unix_nano: i, ..NumberDataPoint::default() }).collect();
        let gauge =
            Metric { name: "g".into(), data: Some(Data::Gauge(Gauge { data_points: points(3) })), ..Metric::default() };
        let sum = Sum { data_points: points(1), aggregation_temporality: 2, is_monotonic: true };
        let sum = Metric { name: "s".into(), data: Some(Data::Sum(sum)), ..Metric::default() };
        let scope = ScopeMetrics { metrics: vec![gauge, sum], ..ScopeMetrics::default() };
        let resource = ResourceMetrics { scope_metrics: vec![scope], ..ResourceMetrics::default() };
        let whole = ExportMetricsServiceRequest { resource_metrics: vec![resource] }.encode_to_vec();
        let [first, second] = halves(RequestKind::Metrics, &whole).expect("four points");
        assert_eq!((first.items, second.items), (2, 2));
        let second = ExportMetricsServiceRequest::decode(&second.body[..]).expect("a request");
        let metrics = &second.resource_metrics[0].scope_metrics[0].metrics;
        assert_eq!(metrics.iter().map(|m| &m.name[..]).collect::<Vec<_>>(), ["g", "s"]);
        assert!(
            matches!(&metrics[1].data, Some(Data::Sum(sum)) if sum.is_monotonic && sum.aggregation_temporality == 2)
        );
    }

    #[test]
    fn indivisible_request_is_left_whole() {
        assert_eq!(halves(RequestKind::Logs, &logs(&[&[1]]).encode_to_vec()), None);
        assert_eq!(halves(RequestKind::Logs, b"no request"), None);
        assert_eq!(halves(RequestKind::Traces, b""), None);
    }
}
