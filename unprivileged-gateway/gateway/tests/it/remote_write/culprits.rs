//! Tests how failures are isolated, and at what cost, for requests that fail because of their content and for receivers
//! that fail regardless of it.

use super::feeder::{BEGIN_MS, SeriesPlan, SeriesSource};
use super::{TIMEOUT, faulted, missing, receiver, settle, url};
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use loadgen::sink::series::{Family, OrderingRules, identity};
use metrics::series::{SeriesWriter, Type};
use model::drop_rule::DropRule;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{
    Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, number_data_point,
};
use std::time::Duration;
use testkit::eventually_async;

/// Each target has a hundred series. The receiver fails on exactly one, the culprit.
const PLAN: SeriesPlan = SeriesPlan { targets: 3, series: 100 };
const CULPRIT: &str = "m_42\",instance=\"t1\"";

fn requests(sink: &Sink) -> u64 {
    sink.report(false).listeners.get("remote_write").map_or(0, |listener| listener.requests)
}

/// Counts the missing samples of a round, without the culprit's.
fn missing_in_round(sink: &Sink, round: u32) -> u64 {
    missing(sink, &PLAN, (0..PLAN.targets).map(|target| (target, round))).saturating_sub(1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_failing_request_is_split_even_if_no_other_is_in_flight() {
    for protocol in [1, 2] {
        let sink = receiver(OrderingRules::Prometheus).await;
        let dir = tempfile::tempdir().expect("a temporary directory");
        sink.fault(Fault { status: Some(500), stream: Some(CULPRIT.into()), ..Fault::default() });
        let feeder = SeriesSource::start(dir.path(), &url(&sink), protocol);
        // One request holds the samples of all targets.
        feeder.feed(&PLAN, 1).await;
        let ledger = feeder.drained().await;
        assert_eq!((missing_in_round(&sink, 1), ledger.waiting.records), (0, 0), "{ledger:?}");
        assert_eq!(ledger.quarantined.get("server_error").map(|loss| loss.records), Some(1), "{ledger:?}");
        let kept = feeder.quarantined();
        assert!(kept.len() == 1 && kept[0].1.contains("m_42") && kept[0].1.contains("t1"), "{kept:?}");
        let health = feeder.destination().health();
        let rejection = health.rejections.get("server_error").expect("the rejection is reported");
        assert!(rejection.records == 1 && rejection.from.contains("m_42"), "{rejection:?}");
        assert!(rejection.text.contains("HTTP 500") && health.suspects.is_none(), "{health:?}");
        // The series is now a known culprit. The tests of `retry` bound the requests, which depend on timing here.
        feeder.feed(&PLAN, 2).await;
        let ledger = feeder.drained().await;
        assert_eq!((missing_in_round(&sink, 2), ledger.dropped.len()), (0, 0), "{ledger:?}");
        assert!(ledger.adds_up() && feeder.quarantined().len() == 2, "{ledger:?}");
        feeder.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_series_that_gets_503_is_retried_while_its_target_continues() {
    let sink = receiver(OrderingRules::Any).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let plan = SeriesPlan { targets: 1, series: 2 };
    sink.fault(Fault { status: Some(503), stream: Some("m_1\"".into()), ..Fault::default() });
    let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
    feeder.feed(&plan, 1).await;
    let healthy = SeriesPlan { series: 1, ..plan };
    feeder.feed(&healthy, 2).await;
    eventually_async("the next scrape overtakes the failing series", TIMEOUT, || {
        missing(&sink, &healthy, [(0, 1), (0, 2)].into_iter()) == 0
    })
    .await;
    sink.fault(Fault::default());
    let ledger = feeder.drained().await;
    assert_eq!((missing(&sink, &plan, [(0, 1)].into_iter()), ledger.quarantined_records()), (0, 0), "{ledger:?}");
    feeder.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejection_is_recognised_by_its_text_whatever_the_status() {
    let sink = receiver(OrderingRules::Prometheus).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let text = Some("too old sample\n".to_owned());
    sink.fault(Fault { status: Some(500), text, stream: Some(CULPRIT.into()), ..Fault::default() });
    let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
    feeder.feed(&PLAN, 1).await;
    let ledger = feeder.drained().await;
    assert_eq!((missing_in_round(&sink, 1), ledger.quarantined_records()), (0, 1), "{ledger:?}");
    assert_eq!(ledger.quarantined.get("out_of_order").map(|loss| loss.records), Some(1), "{ledger:?}");
    feeder.stop().await;
}

/// If one series got ahead of another, a further crash would mix their stored and new samples in one request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_series_gets_ahead_of_the_others_while_repeats_are_refused() {
    let sink = receiver(OrderingRules::Prometheus).await;
    let plan = SeriesPlan { targets: 1, series: 20 };
    let earlier_dir = tempfile::tempdir().expect("a temporary directory");
    let earlier = SeriesSource::start(earlier_dir.path(), &url(&sink), 1);
    // Only these series are refused and isolated, so the others could get ahead of them.
    earlier.feed_at_once(&SeriesPlan { series: 4, ..plan }, 10).await;
    earlier.drained().await;
    earlier.stop().await;

    // This backlog begins before the samples that the receiver has, as it does after a crash.
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let dir = tempfile::tempdir().expect("a temporary directory");
    let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
    for round in 1..30 {
        feeder.feed_at_once(&plan, round).await;
    }
    feeder.stop().await;

    sink.fault(Fault { delay_ms: 10, ..Fault::default() });
    let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
    let missing_in = |round| missing(&sink, &plan, [(0, round)].into_iter());
    eventually_async("the new samples arrive", TIMEOUT, || {
        for round in 11..29 {
            let has_next_begun = missing_in(round + 1) < u64::from(plan.series);
            assert!(!has_next_begun || missing_in(round) == 0, "round {round} was overtaken");
        }
        missing_in(29) == 0
    })
    .await;
    feeder.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_series_that_is_always_rejected_costs_one_extra_request_per_scrape() {
    let sink = receiver(OrderingRules::Prometheus).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
    let plan = SeriesPlan { targets: 1, series: 1_000 };
    feeder.feed(&plan, 5).await;
    feeder.drained().await;
    feeder.feed_late(&plan, 0, 6, &[17]).await;
    feeder.drained().await;
    let before = requests(&sink);
    let rounds = 7..17;
    for round in rounds.clone() {
        feeder.feed_late(&plan, 0, round, &[17]).await;
        feeder.drained().await;
    }
    let ledger = feeder.drained().await;
    assert_eq!(requests(&sink) - before, 2 * rounds.len() as u64, "{ledger:?}");
    assert_eq!(missing(&sink, &plan, rounds.map(|round| (0, round))), 10, "only the rejected samples are missing");
    assert_eq!((ledger.quarantined_records(), ledger.dropped.len()), (11, 0), "{ledger:?}");
    assert!(ledger.adds_up() && feeder.quarantined().len() == 11);
    assert_eq!(feeder.destination().health().rejections["out_of_order"].records, 11, "each rejection is reported");
    // Once the series is accepted again, it is sent together with the others.
    feeder.feed(&plan, 20).await;
    feeder.drained().await;
    let before = requests(&sink);
    feeder.feed(&plan, 21).await;
    feeder.drained().await;
    assert_eq!((requests(&sink) - before, missing(&sink, &plan, [(0, 20), (0, 21)].into_iter())), (1, 0));
    feeder.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_receiver_that_fails_most_of_the_time_loses_no_record() {
    let sink = receiver(OrderingRules::Prometheus).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let feeder = SeriesSource::start_with(dir.path(), &url(&sink), "limits: { samples: 20, patience: 1s }");
    let plan = SeriesPlan { targets: 10, series: 2 };
    for (status, first) in [(500, 0), (503, 10), (429, 20)] {
        sink.fault(Fault { status: Some(status), ratio: Some(0.8), ..Fault::default() });
        let before = faulted(&sink);
        for round in first..first + 5 {
            feeder.feed(&plan, round).await;
        }
        let is_over = || faulted(&sink) >= before + 40 || feeder.ledger().waiting.records == 0;
        // The outage lasts at most 8 s, because the backoff can stretch forty failures over minutes.
        let _ =
            tokio::time::timeout(Duration::from_secs(8), eventually_async("the outage ends", TIMEOUT, is_over)).await;
        sink.fault(Fault::default());
        let ledger = feeder.drained().await;
        assert!(ledger.waiting.records == 0 && ledger.quarantined.is_empty(), "{status}: {ledger:?}");
        let all = (0..plan.targets).flat_map(|target| (first..first + 5).map(move |round| (target, round)));
        assert_eq!((missing(&sink, &plan, all), ledger.dropped.len()), (0, 0), "{status}: {ledger:?}");
    }
    feeder.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_receiver_that_is_down_is_reported_and_gets_everything_when_it_recovers() {
    let sink = receiver(OrderingRules::Prometheus).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
    for round in 0..20 {
        feeder.feed(&PLAN, round).await;
    }
    eventually_async("several requests have failed", TIMEOUT, || faulted(&sink) >= 6).await;
    let health = feeder.destination().health();
    let suspects = health.suspects.expect("suspects are reported during the failure");
    assert!(suspects.records > 0 && !suspects.others_accepted && suspects.text.contains("503"), "{suspects:?}");
    sink.fault(Fault::default());
    let ledger = feeder.drained().await;
    let all = || (0..20).flat_map(|round| (0..PLAN.targets).map(move |target| (target, round)));
    assert_eq!(missing(&sink, &PLAN, all()), 0);
    assert!(ledger.adds_up() && ledger.quarantined.is_empty(), "{ledger:?}");
    eventually_async("the suspects are cleared", TIMEOUT, || feeder.destination().health().suspects.is_none()).await;
    feeder.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn failing_records_can_be_set_aside_and_at_most_drops_the_oldest() {
    let sink = receiver(OrderingRules::Prometheus).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
    feeder.feed(&PLAN, 0).await;
    eventually_async("a request fails", TIMEOUT, || feeder.destination().health().suspects.is_some()).await;
    feeder.destination().set_aside();
    let ledger = feeder.drained().await;
    let all = u64::from(PLAN.targets * PLAN.series);
    assert_eq!(ledger.quarantined.get("set_aside").map(|loss| loss.records), Some(all), "{ledger:?}");
    // Each round has three WAL records. Those of the first two rounds have been read ahead and are in flight or queued.
    for round in 1..5 {
        feeder.feed(&PLAN, round).await;
    }
    // The receiver may count as down by now. Then only trials are sent, and they name no suspects.
    let before = requests(&sink);
    eventually_async("the new rounds are tried", TIMEOUT, || requests(&sink) > before).await;
    let next = feeder.next_seq();
    feeder.destination().drop_below(next - u64::from(2 * PLAN.targets), store::Floor::AtMost);
    eventually_async("the oldest records are dropped", TIMEOUT, || feeder.ledger().waiting.records == 2 * all).await;
    sink.fault(Fault::default());
    let ledger = feeder.drained().await;
    assert_eq!(
        (ledger.dropped.get(DropRule::AtMost.name()), ledger.quarantined_records()),
        (Some(&(2 * all)), all),
        "{ledger:?}"
    );
    let rounds = |rounds: std::ops::Range<u32>| rounds.flat_map(|round| (0..PLAN.targets).map(move |t| (t, round)));
    assert_eq!((missing(&sink, &PLAN, rounds(0..3)), missing(&sink, &PLAN, rounds(3..5))), (3 * all, 0));
    assert!(ledger.adds_up(), "{ledger:?}");
    feeder.stop().await;
}

/// Returns a gauge with one point for each pair of seconds after `BEGIN_MS` and value.
fn gauge(name: &str, points: &[(i64, f64)]) -> ExportMetricsServiceRequest {
    let point = |(second, value): &(i64, f64)| NumberDataPoint {
        time_unix_nano: (BEGIN_MS + second * 1_000) as u64 * 1_000_000,
        value: Some(number_data_point::Value::AsDouble(*value)),
        ..NumberDataPoint::default()
    };
    let data = Some(Data::Gauge(Gauge { data_points: points.iter().map(point).collect() }));
    let metrics = vec![Metric { name: name.into(), description: "How warm it is.".into(), data, ..Metric::default() }];
    let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
    ExportMetricsServiceRequest { resource_metrics: vec![ResourceMetrics { scope_metrics, ..Default::default() }] }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_receiver_decides_about_late_samples_of_otlp() {
    for (order, late) in [(OrderingRules::Any, Some(2.0)), (OrderingRules::Prometheus, None)] {
        let sink = receiver(order).await;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
        feeder.feed_otlp(&gauge("heat", &[(60, 1.0)]), BEGIN_MS + 60_000).await;
        feeder.drained().await;
        feeder.feed_otlp(&gauge("heat", &[(0, 2.0), (120, 3.0)]), BEGIN_MS + 120_000).await;
        // The sender repeats the request, as if it had missed the response.
        feeder.feed_otlp(&gauge("heat", &[(0, 2.0), (120, 3.0)]), BEGIN_MS + 121_000).await;
        feeder.feed_otlp(&gauge("heat", &[(7_200, 4.0)]), BEGIN_MS + 122_000).await;
        let ledger = feeder.drained().await;
        let series = identity([("__name__", "heat")].into_iter());
        let at = |second: i64| sink.series(|all| all.at(series, BEGIN_MS + second * 1_000)).map(f64::from_bits);
        assert_eq!([at(60), at(0), at(120), at(7_200)], [Some(1.0), late, Some(3.0), None], "{order:?} {ledger:?}");
        let kept = ledger.quarantined.get("out_of_order").map(|loss| loss.records);
        assert_eq!(kept, late.is_none().then_some(1), "{order:?} {ledger:?}");
        assert_eq!(ledger.dropped.get("too_far_ahead"), Some(&1), "{ledger:?}");
        assert_eq!(sink.series(|all| all.counts.repeated), 0);
        feeder.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn metadata_is_sent_separately_and_no_sample_waits_for_it() {
    let scraped = || {
        let mut writer = SeriesWriter::new(&[("job", "j")]);
        writer.family("lat_seconds", Type::Histogram, "How long it took.");
        writer.sample("lat_seconds_count", &[], 1.0, BEGIN_MS);
        (writer.samples(), writer.finish())
    };
    for refuses in [false, true] {
        let sink = receiver(OrderingRules::Prometheus).await;
        let dir = tempfile::tempdir().expect("a temporary directory");
        if refuses {
            sink.fault(Fault { status: Some(400), stream: Some("# TYPE".into()), ..Fault::default() });
        }
        let feeder = SeriesSource::start(dir.path(), &url(&sink), 1);
        let (items, record) = scraped();
        feeder.feed_series(record, items, "one").await;
        feeder.feed_otlp(&gauge("heat", &[(0, 1.0)]), BEGIN_MS).await;
        let left = settle(&sink, || 2_u64.saturating_sub(sink.series(|all| all.counts.series))).await;
        assert_eq!(left, 0, "both series arrive");
        if refuses {
            eventually_async("the metadata is rejected", TIMEOUT, || faulted(&sink) > 0).await;
            feeder.feed_otlp(&gauge("heat", &[(1, 1.0)]), BEGIN_MS + 1_000).await;
        } else {
            eventually_async("the metadata arrives", TIMEOUT, || sink.series(|all| all.families.len()) >= 2).await;
            let family = |name: &str| sink.series(|all| all.families.get(name).cloned());
            let described = |kind, help: &str| Some(Family { kind, help: help.into(), unit: String::new() });
            assert_eq!(family("lat_seconds"), described(3, "How long it took."));
            assert_eq!(family("heat"), described(2, "How warm it is."));
        }
        let ledger = feeder.drained().await;
        assert!(ledger.waiting.records == 0 && ledger.quarantined.is_empty(), "{ledger:?}");
        feeder.stop().await;
    }
}
