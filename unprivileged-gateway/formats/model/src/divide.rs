//! Lists the records of an OTLP request and partitions them, to isolate rejected records or to fit a size limit.
//!
//! Each part is a complete request. A record's resource, scope and metric are copied into each part that needs them,
//! and the records keep their order. This is only used for requests that failed or are too large.

use crate::attributes::pairs;
use crate::otlp::{self, RequestKind};
use crate::proto::otlp::{
    exponential_histogram_data_point, histogram_data_point, metric, metric_data, number_data_point, request,
    resource_group, scope_group,
};
use crate::wire::{Fields, LEN, Value, WireError, put_varint};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A part of a request, and the number of log records, spans or data points in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub body: Vec<u8>,
    pub items: u32,
}

/// Identifies where a record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordId {
    /// A hash of the resource's attributes that identify a program.
    pub program: u64,
    /// For a data point this also covers its metric and attributes. For other records it equals `program`.
    pub series: u64,
}

const PROGRAM: [&str; 5] = ["service.name", "service.instance.id", "k8s.namespace.name", "k8s.pod.name", "host.name"];
/// The path from the request to a record, with the possible field numbers at each level.
pub(crate) const LOGS_OR_SPANS: [&[u32]; 3] =
    [&[request::RESOURCE_GROUPS], &[resource_group::SCOPE_GROUPS], &[scope_group::ITEMS]];
pub(crate) const POINTS: [&[u32]; 5] = [
    &[request::RESOURCE_GROUPS],
    &[resource_group::SCOPE_GROUPS],
    &[scope_group::ITEMS],
    &[metric::GAUGE, metric::SUM, metric::HISTOGRAM, metric::EXPONENTIAL_HISTOGRAM, metric::SUMMARY],
    &[metric_data::DATA_POINTS],
];

/// Returns the nested messages that have one of these field numbers.
pub fn messages<'a>(message: &'a [u8], numbers: &'a [u32]) -> impl Iterator<Item = (u32, &'a [u8])> {
    Fields(message).readable().filter_map(|field| match field {
        (number, Value::Bytes(content)) if numbers.contains(&number) => Some((number, content)),
        _ => None,
    })
}

fn program_attributes(resource_records: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let attributes = messages(resource_records, &[resource_group::RESOURCE]).flat_map(|(_, resource)| pairs(resource));
    attributes.filter(|(name, _)| PROGRAM.contains(name))
}

/// Describes the program of the first resource for users, such as `service.name=cart k8s.pod.name=cart-0`.
pub fn first_program(request: &[u8]) -> String {
    let attributes =
        messages(request, &[request::RESOURCE_GROUPS]).take(1).flat_map(|(_, resource)| program_attributes(resource));
    attributes.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

/// Identifies each record of a request, in order.
pub fn record_ids(kind: RequestKind, request: &[u8]) -> Vec<RecordId> {
    let hash = |seed, (_, bytes): (u32, &[u8])| xxh3_64_with_seed(bytes, seed);
    let mut ids = Vec::new();
    for (_, resource) in messages(request, &[request::RESOURCE_GROUPS]) {
        let program = program_attributes(resource).map(|(_, value)| (0, value.as_bytes())).fold(0, hash);
        for (_, record) in messages(resource, &[resource_group::SCOPE_GROUPS])
            .flat_map(|(_, scope)| messages(scope, &[scope_group::ITEMS]))
        {
            if kind != RequestKind::Metrics {
                ids.push(RecordId { program, series: program });
                continue;
            }
            let metric = messages(record, &[metric::NAME]).fold(program, hash);
            for (data, points) in messages(record, POINTS[3]) {
                let attributes: &[u32] = match data {
                    metric::HISTOGRAM => &[histogram_data_point::ATTRIBUTES],
                    metric::EXPONENTIAL_HISTOGRAM => &[exponential_histogram_data_point::ATTRIBUTES],
                    _ => &[number_data_point::ATTRIBUTES],
                };
                let series = messages(points, &[metric_data::DATA_POINTS])
                    .map(|(_, point)| messages(point, attributes).fold(metric, hash));
                ids.extend(series.map(|series| RecordId { program, series }));
            }
        }
    }
    ids
}

/// Splits a request into one request per distinct value of `part_of`, which has one value per record. Returns `None` if
/// the records cannot be separated.
pub fn partition(kind: RequestKind, request: &[u8], part_of: &[usize]) -> Option<Vec<Part>> {
    let path = match kind {
        RequestKind::Logs | RequestKind::Traces => &LOGS_OR_SPANS[..],
        RequestKind::Metrics => &POINTS[..],
    };
    let part = |body: Vec<u8>| Some(Part { items: otlp::check(kind, &body).ok()?.items, body });
    let parts = split(request, path, &mut part_of.iter().copied()).ok()?;
    let parts: Vec<Part> = parts.into_values().map(part).collect::<Option<_>>()?;
    // If a oneof occurs twice, the records of the first occurrence are not counted. Such a request is not split.
    let items: usize = parts.iter().map(|part| part.items as usize).sum();
    (items == part_of.len() && parts.iter().all(|part| part.items > 0)).then_some(parts)
}

/// Returns a copy of `message` for each part that has records below it, with only those records.
fn split(
    message: &[u8],
    path: &[&[u32]],
    part_of: &mut dyn Iterator<Item = usize>,
) -> Result<BTreeMap<usize, Vec<u8>>, WireError> {
    let Some((numbers, below)) = path.split_first() else {
        return Ok([(part_of.next().unwrap_or_default(), message.to_vec())].into());
    };
    let mut fields = Fields(message);
    let mut shared = Vec::new();
    let mut parts = BTreeMap::<usize, Vec<u8>>::new();
    loop {
        let before = fields.0;
        match fields.next().transpose()? {
            None => return Ok(parts),
            Some((number, Value::Bytes(content))) if numbers.contains(&number) => {
                for (part, content) in split(content, below, part_of)? {
                    let out = parts.entry(part).or_insert_with(|| shared.clone());
                    put_varint(out, u64::from(number << 3 | u32::from(LEN)));
                    put_varint(out, content.len() as u64);
                    out.extend_from_slice(&content);
                }
            }
            Some(_) => {
                let whole = &before[..before.len() - fields.0.len()];
                for out in parts.values_mut().chain([&mut shared]) {
                    out.extend_from_slice(whole);
                }
            }
        }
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

    fn halves(kind: RequestKind, request: &[u8]) -> Option<[Part; 2]> {
        let records = record_ids(kind, request).len();
        let part_of: Vec<usize> = (0..records).map(|i| usize::from(i >= records / 2)).collect();
        partition(kind, request, &part_of)?.try_into().ok()
    }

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
    fn splitting_into_single_records_loses_and_duplicates_nothing() {
        let whole = logs(&[&[1, 2, 3], &[4], &[5, 6, 7, 8, 9]]);
        let mut open = vec![whole.encode_to_vec()];
        let mut single = Vec::new();
        while let Some(body) = open.pop() {
            match halves(RequestKind::Logs, &body) {
                Some([first, second]) => open.extend([second.body, first.body]),
                None => single.push(ExportLogsServiceRequest::decode(&body[..]).expect("the part is a valid request")),
            }
        }
        assert!(single.iter().all(|request| times(request).len() == 1));
        assert_eq!(single.iter().flat_map(times).collect::<Vec<_>>(), times(&whole));
    }

    #[test]
    fn interleaved_records_go_to_their_parts_with_their_resources() {
        let whole = logs(&[&[1, 2, 3], &[4], &[5, 6]]);
        let parts = partition(RequestKind::Logs, &whole.encode_to_vec(), &[2, 0, 2, 1, 0, 2])
            .expect("the request can be split");
        let read = |part: &Part| {
            times(&ExportLogsServiceRequest::decode(&part.body[..]).expect("the part is a valid request"))
        };
        let expected = [&[1, 4][..], &[3], &[0, 2, 5]]
            .map(|part| part.iter().map(|i| times(&whole)[*i].clone()).collect::<Vec<_>>());
        assert_eq!(parts.iter().map(read).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn data_points_of_one_metric_are_split() {
        let points = |n| (0..n).map(|i| NumberDataPoint { time_unix_nano: i, ..NumberDataPoint::default() }).collect();
        let gauge =
            Metric { name: "g".into(), data: Some(Data::Gauge(Gauge { data_points: points(3) })), ..Metric::default() };
        let sum = Sum { data_points: points(1), aggregation_temporality: 2, is_monotonic: true };
        let sum = Metric { name: "s".into(), data: Some(Data::Sum(sum)), ..Metric::default() };
        let scope = ScopeMetrics { metrics: vec![gauge, sum], ..ScopeMetrics::default() };
        let resource = ResourceMetrics { scope_metrics: vec![scope], ..ResourceMetrics::default() };
        let whole = ExportMetricsServiceRequest { resource_metrics: vec![resource] }.encode_to_vec();
        let ids = record_ids(RequestKind::Metrics, &whole);
        assert!(ids[0] == ids[2] && ids[0].program == ids[3].program && ids[0].series != ids[3].series);
        let [first, second] = halves(RequestKind::Metrics, &whole).expect("the request can be split");
        assert_eq!((first.items, second.items), (2, 2));
        let second = ExportMetricsServiceRequest::decode(&second.body[..]).expect("the part is a valid request");
        let metrics = &second.resource_metrics[0].scope_metrics[0].metrics;
        assert_eq!(metrics.iter().map(|m| &m.name[..]).collect::<Vec<_>>(), ["g", "s"]);
        assert!(
            matches!(&metrics[1].data, Some(Data::Sum(sum)) if sum.is_monotonic && sum.aggregation_temporality == 2)
        );
    }

    #[test]
    fn single_record_or_invalid_request_is_not_split() {
        assert_eq!(halves(RequestKind::Logs, &logs(&[&[1]]).encode_to_vec()), None);
        assert_eq!(halves(RequestKind::Logs, b"no request"), None);
        assert_eq!(halves(RequestKind::Traces, b""), None);
    }
}
