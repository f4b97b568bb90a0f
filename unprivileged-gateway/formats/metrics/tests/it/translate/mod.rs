//! Checks the translation of OTLP metrics against a naive implementation and against examples.

mod members;
mod naive;
mod official;
mod resources;
mod zeros;

use fixtures::{Prng, damage, key_value, metrics, resource, scope};
use metrics::translate::{ResumePoint, STATE_BYTES_MAX, StartZeros, TranslateCounts, TranslateOptions, Translator};
use model::attributes::{self, ResourceAttributesBuilder};
use model::envelope::IntakeMetadata;
use naive::{Labels, Reported, Row};
use official::WriteRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value as V};
use opentelemetry_proto::tonic::metrics::v1::exponential_histogram_data_point::Buckets;
use opentelemetry_proto::tonic::metrics::v1::{self as m, Metric, ResourceMetrics, ScopeMetrics, metric::Data};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;

const SECOND: u64 = 1_000_000_000;
const DELTA: i32 = 1;
const CUMULATIVE: i32 = 2;

/// Translates a request and returns the output and the counts of all rounds.
fn translated(
    translator: &mut Translator,
    raw: &[u8],
    extra: &[(String, String)],
    received_ms: i64,
) -> Result<(WriteRequest, Vec<TranslateCounts>), model::Malformed> {
    let received_at = received_ms as u64 * 1_000_000;
    // Half of the enrichment is for the whole request, half for its resources.
    let (whole, each) = extra.split_at(extra.len() / 2);
    let mut set = Vec::new();
    let mut resources = ResourceAttributesBuilder::default();
    for (name, value) in each {
        attributes::put(&mut set, name, value);
    }
    let set = resources.add(set);
    resources.next(set);
    let intake_meta = IntakeMetadata {
        received_at,
        enrichment: whole.to_vec(),
        resources: resources.finish(),
        ..IntakeMetadata::default()
    };
    let mut out = Vec::new();
    let mut rounds = Vec::new();
    let mut from = ResumePoint::default();
    loop {
        let mut round = Vec::new();
        let counts = translator.request(raw, &intake_meta, from, &mut round)?;
        let decoded = WriteRequest::decode(&round[..]).expect("each round is a valid request");
        assert_eq!(decoded.timeseries.len(), counts.items as usize);
        out.extend(round);
        rounds.push(counts);
        match counts.next {
            Some(next) => from = next,
            None => {
                return Ok((
                    WriteRequest::decode(&out[..]).expect("the concatenated rounds are a valid request"),
                    rounds,
                ));
            }
        }
    }
}

fn with(options: TranslateOptions) -> Translator {
    Translator::new(STATE_BYTES_MAX, options)
}

/// Zeros at start times are disabled here, because they have separate tests.
fn without_zeros() -> Translator {
    with(TranslateOptions { start_zeros: StartZeros::Off, ..TranslateOptions::default() })
}

/// Simulates a restart by restoring a checkpoint into a new translator.
fn restored(of: &Translator) -> Translator {
    let mut translator = without_zeros();
    translator.restore(&of.checkpoint()).expect("the checkpoint is valid");
    translator
}

fn point_time(rng: &mut Prng) -> u64 {
    if rng.one_in(9) { 0 } else { (1 + rng.below(12) as u64) * SECOND }
}

fn few_attributes(rng: &mut Prng) -> Vec<KeyValue> {
    match rng.below(3) {
        0 => rng.many(4, |rng| key_value(rng, 2)),
        _ => rng.many(1, |rng| pair("code", rng.pick(&["200", "500"]))),
    }
}

fn exemplar(rng: &mut Prng) -> m::Exemplar {
    m::Exemplar {
        filtered_attributes: rng.many(2, |rng| key_value(rng, 1)),
        time_unix_nano: point_time(rng),
        span_id: rng.pick(&[vec![], vec![7; 8]]),
        trace_id: rng.pick(&[vec![], vec![1; 16], vec![2; 80]]),
        value: Some(m::exemplar::Value::AsDouble(rng.below(30) as f64 / 2.0)),
    }
}

fn number(rng: &mut Prng) -> m::NumberDataPoint {
    use m::number_data_point::Value::{AsDouble, AsInt};
    m::NumberDataPoint {
        attributes: few_attributes(rng),
        time_unix_nano: point_time(rng),
        exemplars: rng.many(2, exemplar),
        flags: u32::from(rng.one_in(8)),
        value: rng.pick(&[
            None,
            Some(AsDouble(0.5)),
            Some(AsDouble(1e9)),
            Some(AsInt(-3)),
            Some(AsInt(7)),
            Some(AsInt(1)),
        ]),
        ..Default::default()
    }
}

fn classic(rng: &mut Prng) -> m::HistogramDataPoint {
    let explicit_bounds = rng.pick(&[vec![], vec![0.5, 10.0], vec![0.5, 10.0], vec![-1.0, 1e-9, 12.25]]);
    let bucket_counts: Vec<u64> = (0..=explicit_bounds.len()).map(|_| rng.below(5) as u64).collect();
    m::HistogramDataPoint {
        attributes: few_attributes(rng),
        time_unix_nano: point_time(rng),
        count: bucket_counts.iter().sum(),
        sum: rng.maybe(|rng| rng.below(100) as f64),
        bucket_counts,
        explicit_bounds,
        exemplars: rng.many(2, exemplar),
        flags: u32::from(rng.one_in(8)),
        ..Default::default()
    }
}

fn exponential(rng: &mut Prng) -> m::ExponentialHistogramDataPoint {
    let buckets = |rng: &mut Prng| Buckets {
        offset: rng.below(40) as i32 - 20,
        bucket_counts: rng.many(40, |rng| if rng.one_in(2) { 0 } else { rng.below(1000) as u64 }),
    };
    m::ExponentialHistogramDataPoint {
        attributes: few_attributes(rng),
        time_unix_nano: point_time(rng),
        sum: rng.maybe(|rng| rng.below(100) as f64),
        scale: rng.below(18) as i32 - 5,
        zero_count: rng.below(3) as u64,
        positive: rng.maybe(buckets),
        negative: rng.maybe(buckets),
        flags: u32::from(rng.one_in(8)),
        exemplars: rng.many(2, exemplar),
        zero_threshold: rng.pick(&[0.0, 0.0, 0.0, 1e-3]),
        ..Default::default()
    }
}

fn summary(rng: &mut Prng) -> m::SummaryDataPoint {
    let quantile = |(quantile, value)| m::summary_data_point::ValueAtQuantile { quantile, value };
    m::SummaryDataPoint {
        attributes: few_attributes(rng),
        time_unix_nano: point_time(rng),
        count: rng.below(9) as u64,
        sum: 4.5,
        quantile_values: [(0.5, 1.0), (0.99, 2.0)].into_iter().take(rng.below(3)).map(quantile).collect(),
        flags: u32::from(rng.one_in(8)),
        ..Default::default()
    }
}

fn metric(rng: &mut Prng) -> Metric {
    let temporality = |rng: &mut Prng| rng.pick(&[DELTA, DELTA, CUMULATIVE, CUMULATIVE, 0]);
    let data = match rng.below(7) {
        0 => None,
        1 => Some(Data::Gauge(m::Gauge { data_points: rng.many(4, number) })),
        2 | 3 => Some(Data::Sum(m::Sum {
            data_points: rng.many(4, number),
            aggregation_temporality: temporality(rng),
            is_monotonic: rng.one_in(2),
        })),
        4 => Some(Data::Histogram(m::Histogram {
            data_points: rng.many(4, classic),
            aggregation_temporality: temporality(rng),
        })),
        5 => Some(Data::ExponentialHistogram(m::ExponentialHistogram {
            data_points: rng.many(4, exponential),
            aggregation_temporality: temporality(rng),
        })),
        _ => Some(Data::Summary(m::Summary { data_points: rng.many(3, summary) })),
    };
    let name = rng.pick(&["http.requests", "latency", "2nd", "größe", ""]).to_owned();
    Metric { name, unit: rng.pick(&["", "s", "By", "1", "{x}/s"]).to_owned(), data, ..Default::default() }
}

/// Removes qualifying attributes, because the naive translation does not separate resources with the same `instance`.
fn unqualified(mut resource: Resource) -> Resource {
    resource.attributes.retain(|pair| !matches!(&*pair.key, "k8s.namespace.name" | "k8s.container.name"));
    resource
}

fn a_request(rng: &mut Prng) -> ExportMetricsServiceRequest {
    let resource_metrics = rng.many(3, |rng| ResourceMetrics {
        resource: rng.maybe(|rng| if rng.one_in(2) { shop(vec![]) } else { unqualified(resource(rng)) }),
        scope_metrics: rng.many(2, |rng| ScopeMetrics {
            scope: rng.maybe(scope),
            metrics: rng.many(5, metric),
            ..Default::default()
        }),
        ..Default::default()
    });
    ExportMetricsServiceRequest { resource_metrics }
}

#[test]
#[ignore = "slow"]
fn output_matches_the_naive_translation() {
    let mut rows = 0;
    let mut restarts = 0;
    for seed in 0..600 {
        let rng = &mut Prng(seed);
        let extra: Vec<(String, String)> = rng
            .many(2, |rng| (rng.pick(&["k8s.pod.name", "service.name", "host.name"]).to_owned(), "known".to_owned()));
        let mut ours = without_zeros();
        let mut theirs = naive::Translator::default();
        for nth in 0..6 {
            let request = a_request(rng);
            let received_ms = 1_000 + 2_000 * nth;
            let (output, _) =
                translated(&mut ours, &request.encode_to_vec(), &extra, received_ms).expect("the request is valid");
            let output: Vec<Row> = output.timeseries.iter().map(naive::read).collect();
            let expected = theirs.request(&request, &extra, received_ms);
            rows += expected.len();
            for (row, expected) in output.iter().zip(&expected) {
                assert_eq!(row, expected, "seed {seed}, request {nth}");
            }
            assert_eq!(output.len(), expected.len(), "seed {seed}, request {nth}");
            if rng.one_in(3) {
                ours = restored(&ours);
                restarts += 1;
            }
        }
    }
    assert!(rows > 20_000 && restarts > 500, "{rows} rows, {restarts} restarts: the generator produces too few cases");
}

#[test]
#[ignore = "slow"]
fn damaged_request_is_rejected_or_gives_valid_output() {
    let mut read = 0;
    let mut rejected = 0;
    for seed in 0..20_000 {
        let rng = &mut Prng(seed);
        let one = metrics(rng).encode_to_vec();
        let other = a_request(rng).encode_to_vec();
        let whole = if rng.one_in(2) { &one } else { &other };
        let raw = damage(rng, whole, &one);
        let is_valid = ExportMetricsServiceRequest::decode(&raw[..]).is_ok();
        let mut out = b"before".to_vec();
        match Translator::default().request(&raw, &IntakeMetadata::default(), ResumePoint::default(), &mut out) {
            Ok(counts) if is_valid => {
                let output = WriteRequest::decode(&out[6..]).expect("the output is a valid request");
                assert_eq!(output.timeseries.len(), counts.items as usize, "seed {seed}");
                read += 1;
            }
            Ok(_) => {}
            Err(error) => {
                assert!(!is_valid, "seed {seed}: {error}");
                assert_eq!(out, b"before");
                rejected += 1;
            }
        }
    }
    assert!(read > 3_000 && rejected > 1_000, "{read} read, {rejected} rejected");
}

fn pair(key: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(V::StringValue(value.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..Default::default() }
}

fn shop(more: Vec<KeyValue>) -> Resource {
    let own = [("service.name", "shop"), ("service.namespace", "web"), ("service.instance.id", "i1")];
    let attributes = own.into_iter().map(|(key, value)| pair(key, value)).chain(more).collect();
    Resource { attributes, ..Default::default() }
}

fn request_of(metrics: Vec<Metric>) -> Vec<u8> {
    let scope = Some(InstrumentationScope { name: "lib".to_owned(), version: "1".to_owned(), ..Default::default() });
    let scope_metrics = vec![ScopeMetrics { scope, metrics, ..Default::default() }];
    let resource = Some(shop(vec![pair("host.name", "h1")]));
    let resource_metrics = vec![ResourceMetrics { resource, scope_metrics, ..Default::default() }];
    ExportMetricsServiceRequest { resource_metrics }.encode_to_vec()
}

fn a(name: &str, unit: &str, data: Data) -> Metric {
    Metric { name: name.to_owned(), unit: unit.to_owned(), data: Some(data), ..Default::default() }
}

fn at(seconds: u64, value: f64) -> m::NumberDataPoint {
    let value = Some(m::number_data_point::Value::AsDouble(value));
    m::NumberDataPoint { time_unix_nano: seconds * SECOND, value, ..Default::default() }
}

fn sum(aggregation_temporality: i32, is_monotonic: bool, data_points: Vec<m::NumberDataPoint>) -> Data {
    Data::Sum(m::Sum { data_points, aggregation_temporality, is_monotonic })
}

/// Formats a row like an exposition, without the labels that all rows share.
fn shown(row: &Row) -> String {
    let common = ["__name__", "job", "instance", "otel_scope_name", "otel_scope_version"];
    let own: Vec<String> = row
        .labels
        .iter()
        .filter(|(name, _)| !common.contains(&name.as_str()))
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let value = match &row.value {
        Reported::Number(0x7ff0_0000_0000_0002) => "stale".to_owned(),
        Reported::Number(bits) => f64::from_bits(*bits).to_string(),
        Reported::Native(h) => format!(
            "schema {} zero {} count {} sum {} {:?}{}",
            h.schema,
            h.zero,
            h.count,
            f64::from_bits(h.sum),
            h.positive,
            if h.reset { " reset" } else { "" }
        ),
    };
    format!("{}{{{}}} {value}", row.labels["__name__"], own.join(","))
}

fn lines(translator: &mut Translator, metrics: Vec<Metric>) -> Vec<String> {
    let (output, _) = translated(translator, &request_of(metrics), &[], 77_000).expect("the request is valid");
    let rows: Vec<Row> = output.timeseries.iter().map(naive::read).collect();
    let common = |labels: &Labels| (labels["job"].clone(), labels["instance"].clone());
    assert!(rows.iter().all(|row| common(&row.labels) == ("web/shop".to_owned(), "i1".to_owned())));
    rows.iter().filter(|row| row.labels["__name__"] != "target_info").map(shown).collect()
}

#[test]
fn each_kind_of_metric_becomes_the_usual_prometheus_series() {
    let classic = m::HistogramDataPoint {
        time_unix_nano: SECOND,
        count: 6,
        sum: Some(9.5),
        bucket_counts: vec![1, 2, 3],
        explicit_bounds: vec![0.005, 10.0],
        ..Default::default()
    };
    let exponential = m::ExponentialHistogramDataPoint {
        time_unix_nano: SECOND,
        scale: 9,
        sum: Some(3.0),
        zero_count: 1,
        positive: Some(Buckets { offset: 1, bucket_counts: vec![1, 2, 3] }),
        ..Default::default()
    };
    let quantile_values = vec![m::summary_data_point::ValueAtQuantile { quantile: 0.5, value: 2.0 }];
    let summary =
        m::SummaryDataPoint { time_unix_nano: SECOND, count: 4, sum: 8.0, quantile_values, ..Default::default() };
    let ended = m::NumberDataPoint { flags: 1, ..at(1, 0.0) };
    let table: Vec<(Metric, Vec<&str>)> = vec![
        (a("cpu.use", "1", Data::Gauge(m::Gauge { data_points: vec![at(1, 0.5)] })), vec!["cpu_use_ratio{} 0.5"]),
        (a("hits", "{hit}", sum(CUMULATIVE, true, vec![at(1, 7.0)])), vec!["hits_total{} 7"]),
        (a("open", "", sum(CUMULATIVE, false, vec![at(1, -7.0)])), vec!["open{} -7"]),
        (a("gone", "", Data::Gauge(m::Gauge { data_points: vec![ended] })), vec!["gone{} stale"]),
        (
            a(
                "wait",
                "s",
                Data::Histogram(m::Histogram { data_points: vec![classic], aggregation_temporality: CUMULATIVE }),
            ),
            vec![
                "wait_seconds_bucket{le=0.005} 1",
                "wait_seconds_bucket{le=10} 3",
                "wait_seconds_bucket{le=+Inf} 6",
                "wait_seconds_count{} 6",
                "wait_seconds_sum{} 9.5",
            ],
        ),
        (
            a(
                "size",
                "By",
                Data::ExponentialHistogram(m::ExponentialHistogram {
                    data_points: vec![exponential],
                    aggregation_temporality: CUMULATIVE,
                }),
            ),
            // Buckets 1, 2, 3 of scale 9 are 0, 1, 1 of scale 8, which Prometheus numbers 1, 2, 2.
            vec!["size_bytes{} schema 8 zero 1 count 7 sum 3 {1: 1, 2: 5}"],
        ),
        (
            a("old", "", Data::Summary(m::Summary { data_points: vec![summary] })),
            vec!["old{quantile=0.5} 2", "old_count{} 4", "old_sum{} 8"],
        ),
    ];
    for (metric, expected) in table {
        assert_eq!(lines(&mut Translator::default(), vec![metric]), expected);
    }
}

#[test]
fn enrichment_counts_as_attributes_of_its_own_resource() {
    let mut table = ResourceAttributesBuilder::default();
    let set = ["k8s.pod.name", "host.name"].map(|name| {
        let mut set = Vec::new();
        attributes::put(&mut set, name, "known");
        set
    });
    let set = table.add(set.concat());
    for set in [0, set] {
        table.next(set);
    }
    let intake_meta = IntakeMetadata { resources: table.finish(), ..IntakeMetadata::default() };
    let one = request_of(vec![a("up", "", Data::Gauge(m::Gauge { data_points: vec![at(1, 1.0)] }))]);
    let mut out = Vec::new();
    let two = [one.clone(), one].concat();
    Translator::default()
        .request(&two, &intake_meta, ResumePoint::default(), &mut out)
        .expect("two concatenated requests are a valid request");
    let output = WriteRequest::decode(&out[..]).expect("the output is a valid request");
    let shown: Vec<String> = output.timeseries.iter().map(|series| shown(&naive::read(series))).collect();
    let second = "target_info{host_name=h1,k8s_pod_name=known} 1";
    assert_eq!(shown, ["target_info{host_name=h1} 1", "up{} 1", second], "the sender's own host name stays");
}

#[test]
fn deltas_add_up_and_duplicates_are_added_once() {
    let translator = &mut without_zeros();
    let hits = |points: Vec<m::NumberDataPoint>| vec![a("hits", "", sum(DELTA, true, points))];
    assert_eq!(lines(translator, hits(vec![at(1, 3.0), at(2, 4.0)])), ["hits_total{} 3", "hits_total{} 7"]);
    assert!(lines(translator, hits(vec![at(1, 3.0), at(2, 4.0)])).is_empty(), "a retried request is not added again");
    let mut translator = restored(translator);
    assert_eq!(lines(&mut translator, hits(vec![at(3, 1.0)])), ["hits_total{} 8"]);
    assert_eq!(
        lines(&mut without_zeros(), hits(vec![at(3, 1.0)])),
        ["hits_total{} 1"],
        "without a checkpoint the sum starts again"
    );
}

#[test]
fn late_points_are_written_apart_from_the_others() {
    let translator = &mut Translator::default();
    let heat = |points: Vec<m::NumberDataPoint>| a("heat", "", Data::Gauge(m::Gauge { data_points: points }));
    assert_eq!(lines(translator, vec![heat(vec![at(60, 1.0)])]), ["heat{} 1"]);
    let metrics = vec![heat(vec![at(10, 2.0), at(61, 3.0)]), a("hits", "", sum(CUMULATIVE, true, vec![at(61, 4.0)]))];
    let (output, rounds) =
        translated(translator, &request_of(metrics.clone()), &[], 77_000).expect("the request is valid");
    assert!(rounds[0].late_bytes > 0 && rounds[0].repeated == 0, "{rounds:?}");
    let rows: Vec<String> = output.timeseries.iter().map(|series| shown(&naive::read(series))).collect();
    assert_eq!(rows, ["heat{} 3", "hits_total{} 4", "heat{} 2"], "the late point comes last");
    let (output, rounds) =
        translated(&mut restored(translator), &request_of(metrics), &[], 77_000).expect("the request is valid");
    assert_eq!(
        (output.timeseries.len(), rounds[0].repeated, rounds[0].late_bytes),
        (0, 3, 0),
        "repeated points are skipped"
    );
}

#[test]
fn deltas_of_several_workers_add_up_whatever_their_times() {
    let translator = &mut without_zeros();
    let mut samples = |seconds: &[u64]| -> Vec<(i64, String)> {
        let request = request_of(vec![a("hits", "", sum(DELTA, true, seconds.iter().map(|s| at(*s, 1.0)).collect()))]);
        let rows = translated(translator, &request, &[], 77_000).expect("the request is valid").0.timeseries;
        rows.iter().map(naive::read).map(|row| (row.at_ms, shown(&row))).filter(|row| row.1.contains("hits")).collect()
    };
    let total = |at_ms, sum| (at_ms, format!("hits_total{{}} {sum}"));
    assert_eq!(samples(&[70, 70]), [total(70_000, 1), total(70_001, 2)]);
    assert_eq!(samples(&[65]), [total(70_002, 3)]);
    assert_eq!(samples(&[70, 70]), [], "a retry is detected after another worker's request");
    assert_eq!(
        samples(&[77; 20_000]).last().map(|sample| sample.0),
        Some(87_000),
        "samples run ahead by at most ten seconds"
    );
    assert_eq!(samples(&[90]), [total(90_000, 20_004)]);
}

#[test]
fn a_missing_instance_is_made_of_the_pod_or_the_host() {
    let metrics = vec![a("up", "", Data::Gauge(m::Gauge { data_points: vec![at(1, 1.0)] }))];
    let scope_metrics = vec![m::ScopeMetrics { metrics, ..Default::default() }];
    let resource_metrics = vec![m::ResourceMetrics { scope_metrics, ..Default::default() }];
    let request = ExportMetricsServiceRequest { resource_metrics }.encode_to_vec();
    let known = [
        ("host.name", "h"),
        ("k8s.namespace.name", "n"),
        ("k8s.pod.name", "p"),
        ("k8s.container.name", "c"),
        ("service.instance.id", "i"),
    ];
    let known = known.map(|(name, value)| (name.to_owned(), value.to_owned()));
    for (count, instance) in [(2, "h"), (3, "n.p"), (4, "n.p.c"), (5, "i")] {
        let (output, _) =
            translated(&mut Translator::default(), &request, &known[..count], 77_000).expect("the request is valid");
        assert_eq!(
            output.timeseries.iter().map(|series| naive::read(series).labels["instance"].clone()).collect::<Vec<_>>(),
            [instance; 2]
        );
    }
}

#[test]
fn points_too_far_in_the_future_are_skipped() {
    let received_ms = 77_000;
    let last = received_ms as u64 / 1_000 + 600;
    for (second, too_far_ahead) in [(last, 0), (last + 1, 1)] {
        for data in
            [sum(DELTA, true, vec![at(second, 1.0)]), Data::Gauge(m::Gauge { data_points: vec![at(second, 1.0)] })]
        {
            let translator = &mut without_zeros();
            let (output, rounds) = translated(translator, &request_of(vec![a("x", "", data)]), &[], received_ms)
                .expect("the request is valid");
            let written = output.timeseries.len() as u32 - 1;
            assert_eq!(
                (written, rounds[0].too_far_ahead),
                (1 - too_far_ahead, too_far_ahead),
                "target_info is not counted"
            );
        }
    }
}

#[test]
fn idle_sum_is_evicted_and_active_sum_is_kept() {
    let translator = &mut Translator::default();
    let hits = |name: &str, second| vec![a(name, "", sum(DELTA, true, vec![at(second, 1.0)]))];
    let minute = |n: i64| n * 60_000;
    let mut value = |name: &str, now: i64| {
        let (output, _) =
            translated(translator, &request_of(hits(name, now as u64 / 1000)), &[], now).expect("the request is valid");
        output.timeseries.last().expect("the output has a series").samples[0].value
    };
    assert_eq!((value("busy", minute(1)), value("silent", minute(2))), (1.0, 1.0));
    for nth in 2..20 {
        assert_eq!(value("busy", minute(15 * nth)), nth as f64);
    }
    assert_eq!(value("silent", minute(301)), 1.0);
}

#[test]
fn a_large_request_comes_in_rounds_that_are_bounded_and_lose_nothing() {
    let long = "x".repeat(2_000);
    let points: Vec<m::NumberDataPoint> = (0..9_000)
        .map(|n| m::NumberDataPoint { attributes: vec![pair("n", &n.to_string())], ..at(1, f64::from(n)) })
        .collect();
    let metric = a("many", "", sum(DELTA, true, points));
    let resource = Some(shop(vec![]));
    let scope = Some(InstrumentationScope { name: long, ..Default::default() });
    let scope_metrics = vec![ScopeMetrics { scope, metrics: vec![metric], ..Default::default() }];
    let resource_metrics = vec![ResourceMetrics { resource, scope_metrics, ..Default::default() }];
    let raw = ExportMetricsServiceRequest { resource_metrics }.encode_to_vec();
    let (output, rounds) = translated(&mut without_zeros(), &raw, &[], 5).expect("the request is valid");
    assert_eq!(rounds.len(), 5, "18 MiB need five rounds of 4 MiB");
    assert_eq!(rounds.iter().map(|round| round.points).sum::<u32>(), 9_000);
    assert_eq!(output.metadata.len(), 2, "metadata is written once");
    let values: Vec<f64> = output.timeseries[1..].iter().map(|series| series.samples[0].value).collect();
    assert_eq!(values, (0..9_000).map(f64::from).collect::<Vec<_>>());
}

#[test]
fn untranslatable_point_is_counted_with_its_reason() {
    let many = (0..200).map(|n| pair(&format!("l{n}"), "v")).collect();
    let coarse = m::ExponentialHistogramDataPoint { scale: -5, ..Default::default() };
    let coarse = m::ExponentialHistogram { data_points: vec![coarse], aggregation_temporality: CUMULATIVE };
    let table = [
        (sum(0, true, vec![at(1, 1.0)]), "neither"),
        (sum(CUMULATIVE, true, vec![m::NumberDataPoint { attributes: many, ..at(1, 1.0) }]), "128 labels"),
        (Data::ExponentialHistogram(coarse), "scale below -4"),
    ];
    for (data, reason) in table {
        let raw = request_of(vec![a("x", "", data)]);
        let (output, rounds) = translated(&mut Translator::default(), &raw, &[], 5).expect("the request is valid");
        assert_eq!((output.timeseries.len(), rounds[0].unfit), (1, 1), "only target_info is written");
        assert!(rounds[0].why.is_some_and(|why| why.contains(reason)), "{:?}", rounds[0]);
    }
}

#[test]
fn damaged_or_truncated_checkpoint_is_rejected() {
    let mut translator = Translator::default();
    lines(&mut translator, vec![a("hits", "", sum(DELTA, true, vec![at(1, 3.0)]))]);
    let good = translator.checkpoint();
    assert_eq!(restored(&translator).checkpoint(), good);
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert!(Translator::default().restore(&bad).is_err(), "byte {at}");
        assert!(Translator::default().restore(&good[..at]).is_err(), "truncated at {at}");
    }
}

#[test]
fn sums_and_times_continue_from_a_checkpoint_without_writers() {
    let mut translator = Translator::default();
    translator
        .restore(include_bytes!("without-writers.checkpoint"))
        .expect("the checkpoint of an earlier version is valid");
    let heat = a("heat", "", Data::Gauge(m::Gauge { data_points: vec![at(1, 3.0)] }));
    assert_eq!(
        lines(&mut translator, vec![a("hits", "", sum(DELTA, true, vec![at(2, 4.0)])), heat]),
        ["hits_total{} 7"]
    );
}

#[test]
fn series_continue_after_the_clock_was_set_back() {
    let translator = &mut without_zeros();
    let mut send = |now_s: u64| {
        let heat = a("heat", "", Data::Gauge(m::Gauge { data_points: vec![at(now_s, 1.0)] }));
        let request = request_of(vec![a("hits", "", sum(DELTA, true, vec![at(now_s, 1.0)])), heat]);
        let (output, rounds) =
            translated(translator, &request, &[], now_s as i64 * 1_000).expect("the request is valid");
        let rows = output.timeseries.iter().map(naive::read);
        (rows.map(|row| format!("{} @{}", shown(&row), row.at_ms / 1_000)).collect::<Vec<_>>(), rounds[0].late_bytes)
    };
    send(9_000);
    let (rows, late_bytes) = send(5_000);
    assert_eq!(rows, ["target_info{host_name=h1} 1 @5000", "hits_total{} 2 @5000", "heat{} 1 @5000"]);
    assert_eq!(late_bytes, 0);
}
