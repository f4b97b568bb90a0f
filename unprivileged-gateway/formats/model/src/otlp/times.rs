//! Repairs times that cannot be true, which backends would reject for good.
//!
//! A log record's time is impossible before the year 2000 and from ten minutes after its receipt. It is converted if it
//! is recent in another unit. Otherwise the observed time or the time of receipt replaces it. The original becomes an
//! attribute. A data point is only repaired if its time is recent in another unit, because a new attribute would be a
//! new series and equal times would be duplicates.

use super::{Counts, RequestKind};
use crate::attributes;
use crate::edit::{EditError, edit};
use crate::proto::otlp::{
    data_point, log_record, logs_data, metric, metric_data, metrics_data, resource_logs, resource_metrics, scope_logs,
    scope_metrics,
};
use crate::wire::{Fields, Value, fixed64_key};

/// A number is a Unix time only from the year 2000 on, so that durations and counters are not mistaken for one.
pub const EARLIEST_NS: u64 = 946_684_800_000_000_000;
/// A time may be this far ahead of its receipt. Loki rejects later ones by default.
pub const AHEAD_NS_MAX: u64 = 600_000_000_000;
/// The attribute that keeps the time which a log record had.
pub const ORIGINAL_TIME: &str = "original_time_unix_nano";
/// A time in another unit is converted if the result is at most this old.
const RECENT_NS: u64 = 7 * 86_400_000_000_000;

/// Returns the request with its times repaired, or `None` if all are possible. `counts` is the result of
/// [`super::check`], and `now` is the time of receipt in Unix nanoseconds.
pub fn with_possible_times(kind: RequestKind, request: &[u8], counts: Counts, now: u64) -> Option<Vec<u8>> {
    if !has_impossible_times(counts, now) {
        return None;
    }
    let mut count = 0;
    let repaired = match kind {
        RequestKind::Logs => rewrite(
            request,
            &[&[logs_data::RESOURCE_LOGS], &[resource_logs::SCOPE_LOGS], &[scope_logs::LOG_RECORDS]],
            &mut |record| {
                // Each record gets its own nanosecond, so that Loki keeps equal lines and their order.
                count += 1;
                log_record(record, now, count)
            },
        ),
        RequestKind::Metrics => rewrite(
            request,
            &[
                &[metrics_data::RESOURCE_METRICS],
                &[resource_metrics::SCOPE_METRICS],
                &[scope_metrics::METRICS],
                &[metric::GAUGE, metric::SUM, metric::HISTOGRAM, metric::EXPONENTIAL_HISTOGRAM, metric::SUMMARY],
                &[metric_data::DATA_POINTS],
            ],
            &mut |point| data_point(point, now),
        ),
        RequestKind::Traces => return None,
    };
    repaired.ok()?
}

/// Whether a log record that is received at `now` can have this time. Any time can if the gateway's clock is not set.
#[inline]
pub fn is_possible_time(at: u64, now: u64) -> bool {
    now < EARLIEST_NS || (EARLIEST_NS..=now.saturating_add(AHEAD_NS_MAX)).contains(&at)
}

/// Returns the nanoseconds of the unit in which a time is recent, if its sender has not used nanoseconds.
pub fn unit_of_time(at: u64, now: u64) -> Option<u64> {
    let recent = now.saturating_sub(RECENT_NS)..=now.saturating_add(AHEAD_NS_MAX);
    [1_000, 1_000_000, 1_000_000_000].into_iter().find(|unit| recent.contains(&at.saturating_mul(*unit)))
}

/// Whether [`with_possible_times`] may change the request. Nothing is judged if the gateway's own clock is not set.
pub fn has_impossible_times(counts: Counts, now: u64) -> bool {
    let (earliest, latest) = counts.times;
    latest > 0 && now >= EARLIEST_NS && (earliest < EARLIEST_NS || latest > now.saturating_add(AHEAD_NS_MAX))
}

type Change<'f> = &'f mut dyn FnMut(&[u8]) -> Option<Vec<u8>>;

/// Calls `change` for the messages below `path`, which lists the possible field numbers of each level.
fn rewrite(message: &[u8], path: &[&[u32]], change: Change<'_>) -> Result<Option<Vec<u8>>, EditError> {
    let Some((numbers, below)) = path.split_first() else { return Ok(change(message)) };
    edit(message, |number, inner| {
        Ok(if numbers.contains(&number) { rewrite(inner, below, change)? } else { None }.into())
    })
}

fn log_record(record: &[u8], now: u64, count: u64) -> Option<Vec<u8>> {
    let time = time_of(record, log_record::TIME_UNIX_NANO);
    let observed = time_of(record, log_record::OBSERVED_TIME_UNIX_NANO);
    let original = Some(if time > 0 { time } else { observed }).filter(|at| *at > 0 && !is_possible_time(*at, now))?;
    let converted = unit_of_time(original, now).map(|unit| original * unit + count % unit);
    let repaired = converted.or(is_possible_time(observed, now).then_some(observed)).unwrap_or(now + count);
    let mut out = with_time(record, log_record::TIME_UNIX_NANO, repaired);
    attributes::append(&mut out, log_record::ATTRIBUTES, ORIGINAL_TIME, &original.to_string());
    Some(out)
}

fn data_point(point: &[u8], now: u64) -> Option<Vec<u8>> {
    let start = time_of(point, data_point::START_TIME_UNIX_NANO);
    let time = time_of(point, data_point::TIME_UNIX_NANO);
    let unit = unit_of_time(time, now)?;
    let point = with_time(point, data_point::TIME_UNIX_NANO, time * unit);
    Some(if (1..=time).contains(&start) {
        with_time(&point, data_point::START_TIME_UNIX_NANO, start * unit)
    } else {
        point
    })
}

fn time_of(message: &[u8], number: u32) -> u64 {
    let times = Fields(message).readable().filter_map(|field| match field {
        (found, Value::Fixed64(time)) if found == number => Some(time),
        _ => None,
    });
    times.last().unwrap_or(0)
}

fn with_time(message: &[u8], number: u32, time: u64) -> Vec<u8> {
    let mut out = vec![fixed64_key(number)];
    out.extend_from_slice(&time.to_le_bytes());
    crate::wire::copy_fields(&mut out, message, |found| found != number);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest as Logs;
    use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest as Metrics;
    use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
    use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
    use opentelemetry_proto::tonic::metrics::v1::{
        Exemplar, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, exemplar, metric,
    };
    use prost::Message;

    const SECOND: u64 = 1_000_000_000;
    const NOW: u64 = 1_772_359_200 * SECOND;

    fn repaired(kind: RequestKind, request: &[u8], now: u64) -> Option<Vec<u8>> {
        with_possible_times(kind, request, crate::otlp::check(kind, request).unwrap(), now)
    }

    /// Returns the time and the original time of a record after the repair, or `None` if it is unchanged.
    fn log(time_unix_nano: u64, observed_time_unix_nano: u64, now: u64) -> Option<(u64, String)> {
        let log_records = vec![LogRecord { time_unix_nano, observed_time_unix_nano, ..LogRecord::default() }];
        let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
        let request = Logs { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] };
        let request = Logs::decode(&repaired(RequestKind::Logs, &request.encode_to_vec(), now)?[..]).unwrap();
        let record = &request.resource_logs[0].scope_logs[0].log_records[0];
        let Some(StringValue(original)) = record.attributes[0].value.clone().unwrap().value else { panic!() };
        assert_eq!(record.attributes[0].key, "original_time_unix_nano");
        Some((record.time_unix_nano, original))
    }

    #[test]
    fn an_impossible_time_of_a_log_record_is_replaced_and_kept_as_an_attribute() {
        for time in [NOW / SECOND - 60, NOW / 1_000_000 - 60_000] {
            assert_eq!(log(time, NOW, NOW), Some((NOW - 60 * SECOND + 1, time.to_string())));
        }
        for time in [86_400, 952_557_003_472_458, 11_651_379_494_838_206_464, NOW + 3600 * SECOND] {
            assert_eq!(log(time, 0, NOW), Some((NOW + 1, time.to_string())));
            assert_eq!(log(time, NOW - 5, NOW), Some((NOW - 5, time.to_string())));
            assert_eq!(log(0, time, NOW), Some((NOW + 1, time.to_string())));
            assert_eq!(log(NOW, time, NOW), None, "the observed time is not used");
        }
        for time in [0, NOW - 400 * 86_400 * SECOND, NOW + 60 * SECOND] {
            assert_eq!(log(time, 0, NOW), None);
        }
        assert_eq!(log(NOW, 0, 60 * SECOND), None, "the gateway's own clock is not set");
    }

    fn request_of(point: NumberDataPoint) -> Metrics {
        let data = Some(metric::Data::Sum(Sum { data_points: vec![point], ..Sum::default() }));
        let scope_metrics =
            vec![ScopeMetrics { metrics: vec![Metric { data, ..Metric::default() }], ..Default::default() }];
        Metrics { resource_metrics: vec![ResourceMetrics { scope_metrics, ..Default::default() }] }
    }

    #[test]
    fn the_value_of_an_exemplar_is_not_taken_for_a_time() {
        let exemplars = vec![Exemplar { value: Some(exemplar::Value::AsDouble(1.5)), ..Exemplar::default() }];
        let request = request_of(NumberDataPoint { time_unix_nano: NOW, exemplars, ..Default::default() });
        assert_eq!(crate::otlp::check(RequestKind::Metrics, &request.encode_to_vec()).unwrap().times, (NOW, NOW));
    }

    #[test]
    fn a_recent_time_of_a_data_point_is_converted_from_its_unit() {
        let request = |start_time_unix_nano, time_unix_nano| {
            request_of(NumberDataPoint { start_time_unix_nano, time_unix_nano, ..Default::default() })
        };
        let repair = |request: Metrics| repaired(RequestKind::Metrics, &request.encode_to_vec(), NOW);
        let start = NOW - 60 * SECOND;
        for unit in [SECOND, 1_000_000, 1_000] {
            let repaired = repair(request(start / unit, NOW / unit)).unwrap();
            assert_eq!(Metrics::decode(&repaired[..]).unwrap(), request(start, NOW));
        }
        assert_eq!((repair(request(start, NOW)), repair(request(0, SECOND))), (None, None));
    }
}
