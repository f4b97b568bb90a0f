//! The members of a cluster add up their shares of a sender's deltas in series of their own.

use super::*;
use std::collections::BTreeMap;

const START_S: u64 = 100_000;
const INTERVAL_S: u64 = 60;

/// The samples of each series as Unix seconds and values. A native histogram has the value of its count.
type Stored = BTreeMap<Labels, Vec<(i64, f64)>>;

fn member(id: &str) -> Translator {
    with(TranslateOptions { member: Some(id.to_owned()), ..TranslateOptions::default() })
}

/// Returns export number `n`, which adds 1 to a counter and to both kinds of histogram.
fn export(n: u64) -> Vec<Metric> {
    let (start, end) = ((START_S + n * INTERVAL_S) * SECOND, (START_S + (n + 1) * INTERVAL_S) * SECOND);
    let number = m::NumberDataPoint { start_time_unix_nano: start, ..at(end / SECOND, 1.0) };
    let classic = m::HistogramDataPoint {
        start_time_unix_nano: start,
        time_unix_nano: end,
        count: 1,
        bucket_counts: vec![1],
        ..Default::default()
    };
    let native = m::ExponentialHistogramDataPoint {
        start_time_unix_nano: start,
        time_unix_nano: end,
        count: 1,
        zero_count: 1,
        ..Default::default()
    };
    let native = m::ExponentialHistogram { data_points: vec![native], aggregation_temporality: DELTA };
    vec![
        a("orders", "", sum(DELTA, true, vec![number])),
        a("classic", "", Data::Histogram(m::Histogram { data_points: vec![classic], aggregation_temporality: DELTA })),
        a("native", "", Data::ExponentialHistogram(native)),
    ]
}

fn store(stored: &mut Stored, translator: &mut Translator, metrics: Vec<Metric>, n: u64) {
    let received_ms = (START_S + (n + 1) * INTERVAL_S) as i64 * 1_000;
    let (output, _) = translated(translator, &request_of(metrics), &[], received_ms).unwrap();
    for series in output.timeseries {
        let empty = official::TimeSeries { samples: Vec::new(), histograms: Vec::new(), ..series.clone() };
        let samples =
            series.samples.iter().map(|it| official::TimeSeries { samples: vec![it.clone()], ..empty.clone() });
        let histograms =
            series.histograms.iter().map(|it| official::TimeSeries { histograms: vec![it.clone()], ..empty.clone() });
        for row in samples.chain(histograms).map(|one| naive::read(&one)) {
            let value = match row.value {
                Reported::Number(bits) => f64::from_bits(bits),
                Reported::Native(histogram) => histogram.count as f64,
            };
            stored.entry(row.labels).or_default().push((row.at_ms / 1_000, value));
        }
    }
}

#[test]
fn each_export_is_an_increase_between_two_samples_that_are_one_interval_apart() {
    for seed in 0..50 {
        let mut rng = Prng(seed);
        let mut members = ["a", "b", "c"].map(member);
        let mut stored = Stored::new();
        for n in 0..40 {
            store(&mut stored, &mut members[rng.below(3)], export(n), n);
        }

        for name in ["orders_total", "classic_count", "classic_bucket", "native"] {
            let mut increases = Vec::new();
            for (labels, samples) in stored.iter().filter(|(labels, _)| labels["__name__"] == name) {
                assert!(["a", "b", "c"].contains(&labels["collector_instance_id"].as_str()));
                assert!(samples.is_sorted_by(|a, b| a.0 < b.0), "seed {seed}: {samples:?}");
                for pair in samples.windows(2).filter(|pair| pair[0].1 != pair[1].1) {
                    increases.push((pair[0].0, pair[1].0, pair[1].1 - pair[0].1));
                }
            }
            increases.sort_by_key(|increase| increase.0);
            let time = |n: u64| (START_S + n * INTERVAL_S) as i64;
            let expected: Vec<_> = (0..40).map(|n| (time(n), time(n + 1), 1.0)).collect();
            assert_eq!(increases, expected, "seed {seed}: {name}");
        }
    }
}

#[test]
fn only_the_recent_part_of_a_gap_is_filled_and_only_in_a_cluster() {
    let without_zeros =
        TranslateOptions { member: Some("a".into()), start_zeros: StartZeros::Off, ..Default::default() };
    let filled: Vec<u64> = [0, 1].into_iter().chain(21..=31).collect();
    let cases = [(member("a"), filled), (Translator::default(), vec![0, 1, 31]), (with(without_zeros), vec![1, 31])];
    for (mut translator, expected) in cases {
        let mut stored = Stored::new();
        for n in [0, 30] {
            store(&mut stored, &mut translator, export(n), n);
        }
        let (_, samples) = stored.iter().find(|(labels, _)| labels["__name__"] == "orders_total").unwrap();
        let intervals: Vec<u64> = samples.iter().map(|(at_s, _)| (*at_s as u64 - START_S) / INTERVAL_S).collect();
        assert_eq!(intervals, expected);
    }
}

#[test]
fn the_label_is_only_on_sums_of_deltas_and_keeps_that_of_a_collector() {
    let labelled = |temporality, own: &[&str]| {
        let attributes = own.iter().map(|id| pair("collector.instance.id", id)).collect();
        let point = m::NumberDataPoint { attributes, ..at(5, 1.0) };
        lines(&mut member("a"), vec![a("x", "", sum(temporality, false, vec![point]))])
    };
    assert_eq!(labelled(CUMULATIVE, &[]), ["x{} 1"]);
    assert_eq!(labelled(DELTA, &[]), ["x{collector_instance_id=a} 1"]);
    assert_eq!(labelled(DELTA, &["a"]), ["x{collector_instance_id=a} 1"]);
    assert_eq!(labelled(DELTA, &["theirs"]), ["x{collector_instance_id=theirs;a} 1"]);
}
