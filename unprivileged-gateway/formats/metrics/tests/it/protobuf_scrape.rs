//! Tests the scraping of protobuf expositions, with each type of family and with damaged bodies.

use crate::client_model::{
    Bucket, BucketSpan, Exemplar, Histogram, LabelPair, Metric, MetricFamily, Quantile, Simple, Summary, Timestamp,
    body,
};
use metrics::scrape::{Format, Limits, REPORT, ScrapeCounts, ScrapeOptions, ScrapeTime, TargetCache};
use metrics::series::{self, Part, Reset, STALE, parts};
use model::labels::Labels;
use proptest::prelude::*;

const AT_MS: i64 = 1_700_000_000_000;

fn scrape(
    cache: &mut TargetCache,
    options: &ScrapeOptions,
    body: &[u8],
    at_ms: i64,
) -> Result<(ScrapeCounts, Vec<u8>), String> {
    let mut out = Vec::new();
    let time = ScrapeTime { at_ms, ..ScrapeTime::default() };
    let labels = Labels::new([("job", "j")]);
    let counts = cache.scraped(options, &labels, body, Format::Protobuf, time, &mut out);
    counts.map(|counts| (counts, out)).map_err(|failure| format!("{}: {failure}", failure.reason.name()))
}

/// Returns each sample as `name{labels} value`, and the native histograms.
fn read(raw: &[u8]) -> (Vec<String>, Vec<(String, series::Histogram)>) {
    let mut rows = Vec::new();
    let mut histograms = Vec::new();
    for part in parts(raw) {
        let Part::Series(series) = part.unwrap() else { continue };
        if REPORT.contains(&series.name()) {
            continue;
        }
        let labels = series.labels.iter().filter(|(name, _)| !["__name__", "job"].contains(name));
        let labels: Vec<String> = labels.map(|(name, value)| format!("{name}={value}")).collect();
        let name = format!("{}{{{}}}", series.name(), labels.join(","));
        rows.extend(series.samples.iter().map(|(_, value)| format!("{name} {value}")));
        histograms.extend(series.histograms.iter().map(|it| (name.clone(), it.open().unwrap())));
        for it in &series.exemplars {
            rows.push(format!("{name} example {:?} {} {}", it.labels, it.value, it.at_ms - AT_MS));
        }
    }
    (rows, histograms)
}

fn pair(name: &str, value: &str) -> LabelPair {
    LabelPair { name: name.to_owned(), value: value.to_owned() }
}

fn family(name: &str, kind: i32, metric: Metric) -> MetricFamily {
    let name = name.to_owned();
    MetricFamily { name, kind, help: "Help.".to_owned(), metric: vec![metric], unit: String::new() }
}

fn exemplar(trace: &str, value: f64, at_ms: i64) -> Option<Exemplar> {
    let timestamp = Some(Timestamp { seconds: at_ms / 1000, nanos: (at_ms % 1000) as i32 * 1_000_000 });
    Some(Exemplar { label: vec![pair("trace_id", trace)], value, timestamp })
}

/// Returns a histogram of schema 1 with two observations at zero and one in each of four buckets.
fn histogram() -> Histogram {
    let bucket = |upper_bound, cumulative_count| Bucket { upper_bound, cumulative_count, ..Bucket::default() };
    Histogram {
        sample_count: 6,
        sample_sum: 12.5,
        bucket: vec![bucket(1.0, 2), Bucket { exemplar: exemplar("t", 1.5, AT_MS - 20), ..bucket(2.5, 4) }],
        schema: 1,
        zero_threshold: 0.001,
        zero_count: 2,
        positive_span: vec![BucketSpan { offset: 1, length: 3 }, BucketSpan { offset: 2, length: 1 }],
        positive_delta: vec![1, 0, 0, 0],
        ..Histogram::default()
    }
}

fn with_histogram(histogram: Histogram) -> Vec<u8> {
    body(&[family("h", 4, Metric { histogram: Some(histogram), ..Metric::default() })])
}

const CLASSIC: [&str; 6] = [
    "h_count{} 6",
    "h_sum{} 12.5",
    "h_bucket{le=1.0} 2",
    "h_bucket{le=2.5} 4",
    "h_bucket{le=2.5} example [(\"trace_id\", \"t\")] 1.5 -20",
    "h_bucket{le=+Inf} 6",
];

#[test]
fn simple_metrics_and_summaries_become_series() {
    let simple = |value, exemplar| Some(Simple { value, exemplar, start: Some(Timestamp { seconds: 1, nanos: 0 }) });
    let label = vec![pair("http.method", "GET"), pair("empty", "")];
    let quantile = vec![Quantile { quantile: 0.5, value: 7.0 }, Quantile { quantile: 1.0, value: 9.0 }];
    let summary = Summary { sample_count: 3, sample_sum: 21.0, quantile };
    let bytes = body(&[
        family(
            "c_total",
            0,
            Metric { label, counter: simple(5.0, exemplar("x", 1.0, AT_MS - 5)), ..Metric::default() },
        ),
        family("g.auge", 1, Metric { gauge: simple(-1.5, None), ..Metric::default() }),
        family("s", 2, Metric { summary: Some(summary), ..Metric::default() }),
        family("u", 3, Metric { untyped: simple(f64::INFINITY, None), timestamp_ms: AT_MS - 9, ..Metric::default() }),
        MetricFamily { metric: Vec::new(), ..family("empty", 1, Metric::default()) },
    ]);
    let mut cache = TargetCache::new(1);
    let (counts, raw) = scrape(&mut cache, &ScrapeOptions::default(), &bytes, AT_MS).unwrap();
    let expected = [
        "c_total{http_method=GET} 5",
        "c_total{http_method=GET} example [(\"trace_id\", \"x\")] 1 -5",
        "g_auge{} -1.5",
        "s_count{} 3",
        "s_sum{} 21",
        "s{quantile=0.5} 7",
        "s{quantile=1.0} 9",
        "u{} inf",
    ];
    assert_eq!(read(&raw).0, expected);
    assert_eq!((counts.scraped, counts.added, counts.exemplars), (7, 7, 1));
    let (counts, _) = scrape(&mut cache, &ScrapeOptions::default(), &bytes, AT_MS + 1).unwrap();
    assert_eq!((counts.scraped, counts.added, counts.exemplars), (7, 0, 0));
}

#[test]
fn a_histogram_is_kept_in_both_forms_or_in_one() {
    let bytes = with_histogram(histogram());
    let both = ScrapeOptions::default();
    let mut cache = TargetCache::new(1);
    let (rows, native) = read(&scrape(&mut cache, &both, &bytes, AT_MS).unwrap().1);
    assert_eq!(rows[0], "h{} example [(\"trace_id\", \"t\")] 1.5 -20");
    assert_eq!(rows[1..], CLASSIC);
    let [(name, it)] = &native[..] else { panic!("{native:?}") };
    assert_eq!(
        (&**name, it.schema, it.count, it.zero_count),
        ("h{}", 1, series::Count::Whole(6), series::Count::Whole(2))
    );
    assert_eq!((it.at_ms, it.sum, it.reset, &it.positive.deltas[..]), (AT_MS, 12.5, Reset::Unknown, &[1, 0, 0, 0][..]));
    assert_eq!(it.positive.spans[1], series::Span { offset: 2, length: 1 });

    let native_only = ScrapeOptions { classic_histograms: false, ..ScrapeOptions::default() };
    let (rows, native) = read(&scrape(&mut TargetCache::new(1), &native_only, &bytes, AT_MS).unwrap().1);
    assert_eq!((rows.len(), native.len()), (1, 1));
    let classic_only = ScrapeOptions { native_histograms: false, ..ScrapeOptions::default() };
    let (rows, native) = read(&scrape(&mut TargetCache::new(1), &classic_only, &bytes, AT_MS).unwrap().1);
    assert_eq!((&rows[..], native.len()), (&CLASSIC.map(str::to_owned)[..], 0));

    // When the series disappears, the native histogram gets its staleness marker in the sum.
    let (rows, native) = read(&scrape(&mut cache, &both, &[], AT_MS + 5).unwrap().1);
    assert_eq!((rows.len(), native.len()), (5, 1));
    assert_eq!((native[0].1.sum.to_bits(), native[0].1.count), (STALE, series::Count::Whole(0)));
}

#[test]
fn float_and_gauge_histograms_are_distinguished() {
    let float = Histogram {
        sample_count: 0,
        sample_count_float: 2.5,
        zero_count: 0,
        positive_delta: Vec::new(),
        positive_count: vec![0.5, 1.0, 0.0, 1.0],
        ..histogram()
    };
    let metric = Metric { histogram: Some(float), ..Metric::default() };
    let mut cache = TargetCache::new(1);
    let (_, native) =
        read(&scrape(&mut cache, &ScrapeOptions::default(), &body(&[family("h", 5, metric)]), AT_MS).unwrap().1);
    let it = &native[0].1;
    assert_eq!(
        (it.count, it.reset, &it.positive.counts[..]),
        (series::Count::Float(2.5), Reset::Gauge, &[0.5, 1.0, 1.0][..])
    );
    let mut out = Vec::new();
    cache.end_series(&ScrapeOptions::default(), &Labels::new([("job", "j")]), AT_MS + 1, &mut out);
    assert_eq!(read(&out).1[0].1.count, series::Count::Float(0.0));
}

#[test]
fn a_histogram_becomes_coarser_until_it_fits() {
    let options =
        |buckets| ScrapeOptions { limits: Limits { buckets, ..Limits::default() }, ..ScrapeOptions::default() };
    let bytes = with_histogram(histogram());
    let (_, native) = read(&scrape(&mut TargetCache::new(1), &options(2), &bytes, AT_MS).unwrap().1);
    // Buckets 1, 2, 3 and 6 of schema 1 are 1, 1, 2 and 3 of schema 0, and 1, 1, 1 and 2 of schema -1.
    let it = &native[0].1;
    assert_eq!((it.schema, &it.positive.deltas[..]), (-1, &[3, -2][..]));
    // A schema that receivers do not accept is reduced to the finest one that they do.
    let fine = with_histogram(Histogram { schema: 9, ..histogram() });
    let (_, native) = read(&scrape(&mut TargetCache::new(1), &options(0), &fine, AT_MS).unwrap().1);
    assert_eq!((native[0].1.schema, &native[0].1.positive.deltas[..]), (8, &[2, -1, 0][..]));
    let negative_span = vec![BucketSpan { offset: 0, length: 1 }];
    let two_signs = Histogram { sample_count: 7, negative_span, negative_delta: vec![1], ..histogram() };
    let failure = scrape(&mut TargetCache::new(1), &options(1), &with_histogram(two_signs), AT_MS).unwrap_err();
    assert_eq!(failure, "bucket_limit: a histogram has 2 buckets at its lowest resolution, the limit is 1 in \"h\"");
}

#[test]
fn body_that_prometheus_rejects_fails_the_scrape() {
    let invalid = [
        (with_histogram(Histogram { sample_count: 7, ..histogram() }), "do not add up"),
        (with_histogram(Histogram { positive_delta: vec![1], ..histogram() }), "do not match"),
        (body(&[family("", 1, Metric::default())]), "no name"),
        (body(&[family("m", 9, Metric::default())]), "unknown metric type"),
        (body(&[family("m", 1, Metric { label: vec![pair("a", "1"), pair("a", "2")], ..Metric::default() })]), "twice"),
        (vec![200, 1, 10], "past the end of the message"),
    ];
    for (bytes, why) in invalid {
        let failure = scrape(&mut TargetCache::new(1), &ScrapeOptions::default(), &bytes, AT_MS).unwrap_err();
        assert!(failure.contains(why), "{failure}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2048))]

    #[test]
    fn damaged_bodies_never_panic(
        at in any::<prop::sample::Index>(),
        to in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = with_histogram(histogram());
        let length = bytes.len();
        bytes[at.index(length)] = to;
        bytes.truncate(length - cut.index(length) / 4);
        let mut cache = TargetCache::new(1);
        let _ = scrape(&mut cache, &ScrapeOptions::default(), &with_histogram(histogram()), AT_MS);
        let known = scrape(&mut cache, &ScrapeOptions::default(), &bytes, AT_MS + 1).map(|(counts, _)| counts.scraped);
        let fresh = scrape(&mut TargetCache::new(2), &ScrapeOptions::default(), &bytes, AT_MS + 1)
            .map(|(counts, _)| counts.scraped);
        prop_assert_eq!(known, fresh);
    }
}
