//! Counters and histograms begin with a zero, and no zero is out of order.

use super::*;

const NOW_S: u64 = 10_000;

fn since(start_s: u64, at_s: u64, value: f64) -> m::NumberDataPoint {
    m::NumberDataPoint { start_time_unix_nano: start_s * SECOND, ..at(at_s, value) }
}

/// Returns the leading zeros, which are sent separately, and the other samples except `target_info`.
fn samples(translator: &mut Translator, data: Data) -> [Vec<String>; 2] {
    let intake_meta = IntakeMetadata { received_at: NOW_S * SECOND, ..IntakeMetadata::default() };
    let mut out = Vec::new();
    let counts =
        translator.request(&request_of(vec![a("x", "", data)]), &intake_meta, ResumePoint::default(), &mut out);
    <[&[u8]; 2]>::from(out.split_at(counts.expect("the request is valid").zero_bytes)).map(|part| {
        let rows = WriteRequest::decode(part).expect("the output is a valid request").timeseries;
        let rows = rows.iter().map(naive::read).filter(|row| row.labels["__name__"] != "target_info");
        rows.map(|row| format!("{} @{}", shown(&row), row.at_ms as f64 / 1e3)).collect()
    })
}

fn zeros(translator: &mut Translator, temporality: i32, point: m::NumberDataPoint) -> Vec<String> {
    let [zeros, _] = samples(translator, sum(temporality, true, vec![point]));
    zeros
}

#[test]
fn a_running_sum_begins_with_one_zero_also_across_a_restart_of_the_gateway() {
    let translator = &mut Translator::default();
    let [first, others] =
        samples(translator, sum(DELTA, true, vec![since(9_880, 9_940, 5.0), since(9_940, 9_950, 0.0)]));
    assert_eq!(first, ["x_total{} 0 @9880"]);
    assert_eq!(others, ["x_total{} 5 @9940", "x_total{} 5 @9950"]);
    let mut restarted = Translator::default();
    restarted.restore(&translator.checkpoint()).expect("the checkpoint is valid");
    assert_eq!(zeros(&mut restarted, DELTA, since(9_950, 9_960, 1.0)), [""; 0]);
}

#[test]
fn the_zero_of_a_running_sum_is_recent_and_after_the_last_sample() {
    for (start_s, zero) in [(0, "9989.999"), (9_990, "9989.999"), (1, "9390")] {
        assert_eq!(
            zeros(&mut Translator::default(), DELTA, since(start_s, 9_990, 1.0)),
            [format!("x_total{{}} 0 @{zero}")]
        );
    }
    let translator = &mut Translator::default();
    zeros(translator, DELTA, m::NumberDataPoint { flags: 1, ..since(9_900, 9_950, 0.0) });
    assert_eq!(
        zeros(translator, DELTA, since(9_900, 9_990, 1.0)),
        ["x_total{} 0 @9950.001"],
        "the zero follows the staleness marker"
    );
    let [first, _] = samples(&mut Translator::default(), sum(DELTA, false, vec![since(9_900, 9_990, 1.0)]));
    assert_eq!(first, [""; 0], "a sum that can fall is a gauge");
    assert_eq!(zeros(&mut without_zeros(), DELTA, since(9_900, 9_990, 1.0)), [""; 0]);
}

#[test]
fn a_new_cumulative_series_gets_a_zero_on_request_if_it_began_recently() {
    let all = || with(TranslateOptions { start_zeros: StartZeros::All, ..TranslateOptions::default() });
    assert_eq!(zeros(&mut all(), CUMULATIVE, since(9_900, 9_990, 5.0)), ["x_total{} 0 @9900"]);
    for start_s in [0, 9_000, 9_990, 9_995] {
        assert_eq!(zeros(&mut all(), CUMULATIVE, since(start_s, 9_990, 5.0)), [""; 0], "{start_s}");
    }
    assert_eq!(zeros(&mut Translator::default(), CUMULATIVE, since(9_900, 9_990, 5.0)), [""; 0]);
}

#[test]
fn a_start_time_after_the_last_sample_reveals_a_restart() {
    let translator = &mut Translator::default();
    zeros(translator, CUMULATIVE, since(9_800, 9_900, 5.0));
    assert_eq!(
        zeros(translator, CUMULATIVE, since(9_900, 9_910, 6.0)),
        [""; 0],
        "the receiver has a sample at that time"
    );
    assert_eq!(zeros(translator, CUMULATIVE, since(9_920, 9_930, 7.0)), ["x_total{} 0 @9920"]);
    let [first, others] =
        samples(translator, sum(CUMULATIVE, true, vec![since(9_920, 9_940, 8.0), since(9_950, 9_960, 9.0)]));
    assert_eq!(first, [""; 0], "the zero must not overtake the sample before it");
    assert_eq!(others, ["x_total{} 8 @9940", "x_total{} 0 @9950", "x_total{} 9 @9960"]);
}

#[test]
fn histograms_and_summaries_begin_with_zeros() {
    let start_time_unix_nano = 9_900 * SECOND;
    let time_unix_nano = 9_990 * SECOND;
    let bucket_counts = vec![1, 2];
    let explicit_bounds = vec![1.0];
    let sum = Some(4.0);
    let point = m::HistogramDataPoint { count: 3, sum, bucket_counts, explicit_bounds, ..Default::default() };
    let data_points = vec![m::HistogramDataPoint { start_time_unix_nano, time_unix_nano, ..point }];
    let classic = Data::Histogram(m::Histogram { data_points, aggregation_temporality: DELTA });
    let point = m::ExponentialHistogramDataPoint { scale: 3, zero_count: 2, ..Default::default() };
    let data_points = vec![m::ExponentialHistogramDataPoint { start_time_unix_nano, time_unix_nano, ..point }];
    let native = Data::ExponentialHistogram(m::ExponentialHistogram { data_points, aggregation_temporality: DELTA });
    let data_points =
        vec![m::SummaryDataPoint { start_time_unix_nano, time_unix_nano, count: 2, ..Default::default() }];
    let table: [(Data, &[&str]); 3] = [
        (classic, &["x_bucket{le=1} 0", "x_bucket{le=+Inf} 0", "x_count{} 0", "x_sum{} 0"]),
        (native, &["x{} schema 3 zero 0 count 0 sum 0 {} reset"]),
        (Data::Summary(m::Summary { data_points }), &["x_count{} 0", "x_sum{} 0"]),
    ];
    for (data, expected) in table {
        let [first, others] =
            samples(&mut with(TranslateOptions { start_zeros: StartZeros::All, ..Default::default() }), data);
        assert_eq!(first, expected.iter().map(|line| format!("{line} @9900")).collect::<Vec<_>>());
        assert_eq!(others.len(), expected.len());
    }
}
