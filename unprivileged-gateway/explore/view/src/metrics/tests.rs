use super::update::{SERIES_MAX, TIMESTAMPS_MAX};
use super::*;
use crate::View;
use metrics::series::SeriesWriter;
use model::envelope::IntakeMetadata;
use std::time::Duration;

const T0_MS: i64 = 1_700_000_000_000;

fn intake_meta(at_ms: i64) -> IntakeMetadata {
    IntakeMetadata { received_at: at_ms as u64 * 1_000_000, ..IntakeMetadata::default() }
}

/// Encodes one scrape from rows of name, mode and value.
fn scrape(at_ms: i64, rows: &[(&str, &str, f64)]) -> Vec<u8> {
    let mut writer = SeriesWriter::new(&[("job", "host"), ("instance", "n1")]);
    writer.family("node_cpu_seconds_total", Type::Counter, "Seconds the CPUs spent.");
    writer.family("node_load1", Type::Gauge, "1m load average.");
    writer.family("lag", Type::Histogram, "How late.");
    for (name, mode, value) in rows {
        writer.sample(name, &[("mode", mode)], *value, at_ms);
    }
    writer.finish()
}

fn view() -> View {
    View::new(64 << 20, Duration::from_secs(900))
}

/// Adds a gauge that reports the current second, and a counter that is reset halfway.
fn minute(view: &View) {
    for second in 0..60 {
        let at_ms = T0_MS + second * 1000;
        let counter = if second < 30 { 100.0 + second as f64 * 2.0 } else { (second - 30) as f64 * 4.0 };
        let rows = [("node_load1", "", second as f64), ("node_cpu_seconds_total", "idle", counter)];
        view.series(second as u64 + 1, &intake_meta(at_ms), &scrape(at_ms, &rows)).unwrap();
    }
}

fn query(view: &View, selector: &str, max_points: usize, rate: bool) -> RangeResponse {
    let selector = Selector::parse(selector).unwrap();
    view.range(&RangeQuery { selector, from_ms: None, to_ms: None, max_points, rate, sum: None })
}

fn values(response: &RangeResponse) -> Vec<Option<f64>> {
    response.series[0].points.iter().map(|(_, value)| *value).collect()
}

#[test]
fn names_are_found_with_type_help_and_label_values() {
    let view = view();
    let rows =
        [("node_cpu_seconds_total", "idle", 1.0), ("node_cpu_seconds_total", "user", 2.0), ("lag_bucket", "x", 0.0)];
    view.series(1, &intake_meta(T0_MS), &scrape(T0_MS, &rows)).unwrap();
    let all = view.series_names("", "", 500);
    assert_eq!((all.total, all.names.len()), (2, 2));
    assert_eq!((all.covers.from_ms, all.covers.to_ms), (T0_MS as u64, T0_MS as u64));
    let found = view.series_names("CPU", "", 500);
    let cpu = &found.names[0];
    assert_eq!(
        (cpu.name.as_str(), &*cpu.kind, cpu.help.as_str()),
        ("node_cpu_seconds_total", "counter", "Seconds the CPUs spent.")
    );
    assert_eq!(cpu.series, 2);
    let modes: Vec<&str> = cpu.labels["mode"].iter().map(String::as_str).collect();
    assert_eq!(modes, ["idle", "user"]);
    assert_eq!(view.series_names("how late", "", 500).names[0].kind, "histogram");
    let limited = view.series_names("", "", 1);
    assert_eq!((limited.total, limited.names.len()), (2, 1));
}

#[test]
fn the_points_of_a_series_are_its_samples_where_they_fit() {
    let view = view();
    minute(&view);
    let response = query(&view, "node_load1", 300, false);
    assert_eq!(values(&response), (0..60).map(|i| Some(f64::from(i))).collect::<Vec<_>>());
    assert_eq!((response.step_ms, response.cut, &*response.kind), (1000, 0, "gauge"));
    let labels: Vec<_> = response.series[0].labels.iter().map(|(n, v)| format!("{n}={v}")).collect();
    assert_eq!(labels, ["instance=n1", "job=host"], "the name and empty labels should be omitted");
    let part = RangeQuery {
        selector: Selector::parse("node_load1").unwrap(),
        from_ms: Some(T0_MS as u64 + 10_000),
        to_ms: Some(T0_MS as u64 + 12_000),
        max_points: 300,
        rate: false,
        sum: None,
    };
    assert_eq!(values(&view.range(&part)), [Some(10.0), Some(11.0), Some(12.0)]);
    assert!(query(&view, "none", 300, false).series.is_empty());
}

#[test]
fn a_rate_survives_the_reset_of_its_counter() {
    let view = view();
    minute(&view);
    let response = query(&view, "node_cpu_seconds_total{mode=\"idle\"}", 300, true);
    let rates = values(&response);
    assert_eq!(rates.len(), 59);
    assert_eq!((rates[0], rates[28], rates[29], rates[30]), (Some(2.0), Some(2.0), Some(0.0), Some(4.0)));
    assert!(rates.iter().all(|rate| rate.is_some_and(|rate| rate >= 0.0)));
    // The rate of the first point in the range uses the sample before it.
    let part = RangeQuery {
        selector: Selector::parse("node_cpu_seconds_total").unwrap(),
        from_ms: Some(T0_MS as u64 + 10_000),
        to_ms: Some(T0_MS as u64 + 10_000),
        max_points: 300,
        rate: true,
        sum: None,
    };
    assert_eq!(values(&view.range(&part)), [Some(2.0)]);
}

#[test]
fn downsampling_loses_no_spike() {
    let view = view();
    for second in 0..900_i64 {
        let at_ms = T0_MS + second * 1000;
        let value = match second {
            137 => 1000.0,
            611 => -1000.0,
            _ => (second % 7) as f64,
        };
        view.series(second as u64 + 1, &intake_meta(at_ms), &scrape(at_ms, &[("node_load1", "", value)])).unwrap();
    }
    let response = query(&view, "node_load1", 50, false);
    let points = &response.series[0].points;
    assert!(points.len() <= 50, "{} points", points.len());
    assert!(points.is_sorted_by_key(|(at, _)| *at));
    assert!(points.contains(&(T0_MS + 137_000, Some(1000.0))) && points.contains(&(T0_MS + 611_000, Some(-1000.0))));
    assert_eq!(response.step_ms, 899_000 / 25 + 1);
}

#[test]
fn nan_and_infinity_are_null() {
    let view = view();
    for (seq, value) in [f64::NAN, f64::INFINITY, 3.0].into_iter().enumerate() {
        let at_ms = T0_MS + seq as i64 * 1000;
        view.series(seq as u64 + 1, &intake_meta(at_ms), &scrape(at_ms, &[("node_load1", "", value)])).unwrap();
    }
    assert_eq!(values(&query(&view, "node_load1", 300, false)), [None, None, Some(3.0)]);
    let json = serde_json::to_value(query(&view, "node_load1", 300, false)).unwrap();
    assert_eq!(json["series"][0]["points"][0], serde_json::json!([T0_MS, null]));
    assert_eq!((json["type"].as_str(), json["rate"].as_bool()), (Some("gauge"), Some(false)));
}

#[test]
fn a_frame_is_shown_once_and_a_damaged_one_not_at_all() {
    let view = view();
    let raw = scrape(T0_MS, &[("node_load1", "", 1.0)]);
    assert_eq!(view.series(5, &intake_meta(T0_MS), &raw).unwrap(), 1);
    assert_eq!(view.series(5, &intake_meta(T0_MS), &raw).unwrap(), 0);
    assert!(view.series(6, &intake_meta(T0_MS), &raw[..raw.len() - 3]).unwrap_err().to_string().contains("frame 6"));
    assert_eq!(values(&query(&view, "node_load1", 300, false)), [Some(1.0)]);
}

#[test]
fn eviction_frees_every_counted_byte() {
    let mut metrics = Metrics::default();
    for second in 0..200_i64 {
        let rows: Vec<(String, f64)> = (0..20).map(|i| (format!("mode{}", i + second % 3), 1.0)).collect();
        let rows: Vec<(&str, &str, f64)> = rows.iter().map(|(mode, v)| ("node_load1", mode.as_str(), *v)).collect();
        metrics.push(&scrape(T0_MS + second, &rows), second as u64, usize::MAX).unwrap();
    }
    assert!(metrics.bytes > 200 * 20 * 12 && metrics.samples == 4000 && metrics.series() == 22);
    let mut removed = 0;
    while metrics.oldest().is_some() {
        removed += metrics.pop();
    }
    assert_eq!(removed, 4000);
    assert_eq!((metrics.bytes, metrics.samples, metrics.series()), (0, 0, 0));
}

#[test]
#[ignore = "slow"]
fn the_view_stays_within_its_size_and_counts_evictions() {
    let view = View::new(1 << 20, Duration::from_secs(900));
    for second in 0..600_i64 {
        let rows: Vec<String> = (0..200).map(|i| format!("mode{i}")).collect();
        let rows: Vec<(&str, &str, f64)> = rows.iter().map(|mode| ("node_load1", mode.as_str(), 1.0)).collect();
        view.series(second as u64 + 1, &intake_meta(T0_MS + second), &scrape(T0_MS + second, &rows)).unwrap();
        assert!(view.stats().bytes <= 1 << 20);
    }
    let response = query(&view, "node_load1{mode=\"mode7\"}", 2000, false);
    assert!(response.covers.evicted > 0 && response.series[0].points.len() > 100, "{:?}", response.covers);
    assert_eq!(query(&view, "node_load1", 2, false).series.len(), RESPONSE_SERIES_MAX);
    view.expire(u64::MAX);
    assert_eq!((view.stats().series, view.stats().bytes), (0, 0));
}

#[test]
#[ignore = "slow"]
fn a_full_view_skips_only_the_scrapes_of_targets_that_it_does_not_show() {
    let view = view();
    let from = |peer: &str, at_ms| IntakeMetadata { peer: peer.to_owned(), ..intake_meta(at_ms) };
    let modes: Vec<String> = (0..SERIES_MAX).map(|i| i.to_string()).collect();
    let rows: Vec<_> = modes.iter().map(|mode| ("node_load1", mode.as_str(), 1.0)).collect();
    assert!(!view.skip_series(&from("late", T0_MS), 7));

    view.series(1, &from("shown", T0_MS), &scrape(T0_MS, &rows)).unwrap();
    view.series(2, &from("late", T0_MS), &scrape(T0_MS, &[("other", "", 1.0)])).unwrap();
    assert!(view.skip_series(&from("late", T0_MS), 7));
    assert!(!view.skip_series(&from("shown", T0_MS), 7));
    assert!(!view.skip_series(&IntakeMetadata { digest: Some([1; 16]), ..from("late", T0_MS) }, 7));
    assert_eq!((view.stats().series, view.stats().samples_evicted), (SERIES_MAX as u64, 1 + 7));

    // The series of a target that has ended make room for another.
    assert!(!view.skip_series(&from("late", T0_MS + 1_000_000), 7));
    assert_eq!((view.stats().series, view.stats().bytes), (0, 0));
}

#[test]
fn the_timestamps_of_one_request_are_limited() {
    let mut metrics = Metrics::default();
    let mut writer = SeriesWriter::new(&[]);
    for i in 0..5000 {
        writer.sample("m", &[], 0.0, i);
    }
    assert_eq!(metrics.push(&writer.finish(), 1, usize::MAX).unwrap(), TIMESTAMPS_MAX as u64);
    assert_eq!((metrics.timestamps.len(), metrics.evicted), (TIMESTAMPS_MAX, 4000));
}

#[test]
fn metrics_that_come_as_otlp_show_their_sums_and_histograms_their_count() {
    use opentelemetry_proto::tonic::metrics::v1 as m;
    use opentelemetry_proto::tonic::metrics::v1::MetricsData;
    use opentelemetry_proto::tonic::metrics::v1::exponential_histogram_data_point::Buckets;
    use opentelemetry_proto::tonic::metrics::v1::metric::Data;
    use prost::Message;
    let view = view();
    let metric = |name: &str, data| m::Metric { name: name.to_owned(), data: Some(data), ..Default::default() };
    for second in 1..=3_u64 {
        let time_unix_nano = T0_MS as u64 * 1_000_000 + second * 1_000_000_000;
        let value = Some(m::number_data_point::Value::AsInt(second as i64));
        let hits = m::NumberDataPoint { time_unix_nano, value, ..Default::default() };
        let hits = m::Sum { data_points: vec![hits], aggregation_temporality: 1, is_monotonic: true };
        let positive = Some(Buckets { offset: 0, bucket_counts: vec![second, 1] });
        let wait = m::ExponentialHistogramDataPoint { time_unix_nano, sum: Some(0.5), positive, ..Default::default() };
        let wait = m::ExponentialHistogram { data_points: vec![wait], aggregation_temporality: 2 };
        let metrics = vec![metric("hits", Data::Sum(hits)), metric("wait", Data::ExponentialHistogram(wait))];
        let scope_metrics = vec![m::ScopeMetrics { metrics, ..Default::default() }];
        let request =
            MetricsData { resource_metrics: vec![m::ResourceMetrics { scope_metrics, ..Default::default() }] };
        let raw = request.encode_to_vec();
        let samples = view.otlp_metrics(second, &intake_meta(T0_MS + 1000 * second as i64), &raw).unwrap();
        assert_eq!(samples, if second == 1 { 5 } else { 4 }, "the running sum begins with a zero");
        assert_eq!(view.otlp_metrics(second, &intake_meta(T0_MS), &raw).unwrap(), 0, "the frame was already added");
    }
    assert_eq!(values(&query(&view, "hits_total", 100, false)), [0.0, 1.0, 3.0, 6.0].map(Some), "deltas add up");
    assert_eq!(values(&query(&view, "wait_count", 100, false)), [2.0, 3.0, 4.0].map(Some));
    assert_eq!(values(&query(&view, "wait_sum", 100, false)), [0.5; 3].map(Some));
    assert!(view.otlp_metrics(9, &intake_meta(T0_MS), b"\xff\xff").is_err());
}

#[test]
fn samples_are_evicted_in_whatever_order_a_request_first_names_their_times() {
    let mut metrics = Metrics::default();
    let rows = [(2, "a"), (1, "b"), (2, "b")].map(|(at_ms, mode)| scrape(at_ms, &[("node_load1", mode, 1.0)]));
    metrics.push(&rows.concat(), 1, 1 << 20).unwrap();
    assert_eq!((metrics.pop() + metrics.pop(), metrics.series()), (3, 0));
}

/// Adds one sample of the metric `m`.
fn sample(view: &View, labels: &[(&str, &str)], second: i64, value: f64) {
    let mut writer = SeriesWriter::new(&[]);
    let at_ms = T0_MS + second * 1000;
    writer.sample("m", labels, value, at_ms);
    let seq = view.buffers().metrics.last_seq.unwrap_or(0) + 1;
    view.series(seq, &intake_meta(at_ms), &writer.finish()).unwrap();
}

fn sum(view: &View, rate: bool, by: &[&str], quantiles: &[f64]) -> RangeResponse {
    let sum = Some(Sum { by: by.iter().map(ToString::to_string).collect(), quantiles: quantiles.into() });
    view.range(&RangeQuery {
        selector: Selector::parse("m").unwrap(),
        max_points: 300,
        rate,
        sum,
        ..Default::default()
    })
}

fn assert_all_near(response: &RangeResponse, expected: f64) {
    let values = values(response);
    assert!(values.len() > 50 && values.iter().all(|v| v.is_some_and(|v| (v - expected).abs() < 1e-9)), "{values:?}");
}

#[test]
fn workers_that_export_at_different_moments_add_up_to_a_flat_line() {
    let counters = view();
    let gauges = view();
    for second in (0..600).step_by(20) {
        let worker = [("worker", ["a", "b", "c"][second as usize / 20 % 3])];
        sample(&counters, &worker, second, 0.79 * second as f64);
        sample(&gauges, &worker, second, 4.0);
    }
    assert_all_near(&sum(&counters, true, &[], &[]), 2.37);
    assert_all_near(&sum(&gauges, false, &[], &[]), 12.0);
    assert_eq!(sum(&gauges, false, &["worker", "absent"], &[]).series.len(), 3);
}

#[test]
fn a_worker_that_was_replaced_is_not_counted_with_its_successor() {
    let counters = view();
    let gauges = view();
    for second in (0..=600).step_by(30) {
        if second <= 300 {
            sample(&counters, &[("worker", "old")], second, 2.0 * second as f64);
        }
        if second >= 300 {
            sample(&counters, &[("worker", "new")], second, 2.0 * (second - 300) as f64);
        }
        sample(&gauges, &[("worker", if second < 300 { "old" } else { "new" })], second, 4.0);
    }
    assert_all_near(&sum(&counters, true, &[], &[]), 2.0);
    assert_all_near(&sum(&gauges, false, &[], &[]), 4.0);
}

#[test]
fn quantiles_come_from_all_series_however_many_there_are() {
    let view = view();
    for second in [0, 60] {
        for route in 0..100 {
            // The routes that sort last are the slow ones.
            let name = format!("/{route:03}");
            let is_slow = route >= 50;
            for (bound, share) in [(if is_slow { "1" } else { "1.0" }, !is_slow), ("2", true), ("+Inf", true)] {
                sample(&view, &[("le", bound), ("route", &name)], second, f64::from(u8::from(share)) * second as f64);
            }
        }
    }
    assert_all_near(&sum(&view, true, &[], &[0.75]), 1.5);
    let by_route = sum(&view, true, &["route"], &[0.5, 0.9, 0.99]);
    assert_eq!((by_route.series.len(), by_route.cut, &*by_route.series[1].labels["quantile"]), (198, 102, "0.9"));
}

/// Returns the value of a sum at the first point from this second on.
fn value_at(response: &RangeResponse, series: usize, second: i64) -> Option<f64> {
    response.series[series].points.iter().find(|(at_ms, _)| *at_ms >= T0_MS + second * 1000).unwrap().1
}

#[test]
fn a_gauge_ends_at_a_stale_marker_and_after_five_minutes_without_a_sample() {
    let view = view();
    for second in (0..=600).step_by(30) {
        sample(&view, &[("worker", "steady")], second, 1.0);
        sample(&view, &[("worker", "stale")], second, if second < 90 { 10.0 } else { f64::NAN });
        if !(60..570).contains(&second) {
            sample(&view, &[("worker", "paused")], second, 100.0);
        }
    }
    let response = sum(&view, false, &[], &[]);
    assert_eq!([60, 120, 400, 580].map(|second| value_at(&response, 0, second)), [111.0, 101.0, 1.0, 101.0].map(Some));
}

#[test]
fn the_rate_of_a_short_first_interval_is_not_continued() {
    let view = view();
    for second in [0, 60, 120, 180] {
        sample(&view, &[("worker", "steady")], second, second as f64);
    }
    sample(&view, &[("worker", "new")], 119, 0.0);
    sample(&view, &[("worker", "new")], 120, 30.0);
    assert_eq!(value_at(&sum(&view, true, &[], &[]), 0, 150), Some(2.0));
}

#[test]
fn a_quantile_is_interpolated_limited_to_the_highest_bound_and_missing_without_requests() {
    let view = view();
    for second in [0, 60, 120] {
        // Two libraries spell the same bounds differently.
        for (bound, rate) in [("1", 10), ("1.0", 10), ("2", 20), ("2.0", 20), ("+Inf", 25), ("inf", 25)] {
            sample(&view, &[("le", bound)], second, (rate * second.min(60)) as f64);
        }
    }
    let response = sum(&view, true, &[], &[0.2, 0.5, 0.9]);
    assert_eq!([0, 1, 2].map(|series| value_at(&response, series, 30)), [0.5, 1.25, 2.0].map(Some));
    assert_eq!([0, 1, 2].map(|series| value_at(&response, series, 90)), [None; 3]);
}

#[test]
fn extreme_timestamps_give_a_bounded_sum() {
    let view = view();
    for (seq, at_ms) in [i64::MIN, -1, 0, T0_MS, i64::MAX].into_iter().enumerate() {
        let mut writer = SeriesWriter::new(&[]);
        writer.sample("m", &[("le", "+Inf")], seq as f64, at_ms);
        view.series(seq as u64 + 1, &intake_meta(T0_MS), &writer.finish()).unwrap();
        for (rate, quantiles) in [(false, &[][..]), (true, &[]), (true, &[0.5])] {
            assert!(sum(&view, rate, &[], quantiles).series[0].points.len() <= 302);
        }
    }
}

#[test]
fn the_names_of_a_service_list_only_its_series_and_a_missing_label_is_a_value() {
    let view = view();
    sample(&view, &[("job", "shop/orders"), ("route", "/a")], 0, 1.0);
    sample(&view, &[("job", "shop/orders")], 0, 1.0);
    sample(&view, &[("job", "backorders"), ("route", "/b")], 0, 1.0);
    let row = &view.series_names("", "orders", 9).names[0];
    assert_eq!((row.series, Vec::from_iter(&row.labels["route"])), (2, vec![&String::new(), &"/a".to_owned()]));
    assert_eq!(view.series_names("", "billing", 9).total, 0);
    let buffers = view.buffers();
    let jobs = |second: u64| buffers.metrics.active_jobs(T0_MS as u64 + second * 1000).len();
    assert_eq!((jobs(100), jobs(130)), (2, 0));
}
