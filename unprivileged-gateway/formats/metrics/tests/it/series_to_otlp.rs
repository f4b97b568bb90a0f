//! Scraped and remote-written series become the OTLP metrics that OpenTelemetry's specification describes.

use metrics::scrape::{Format, ScrapeOptions, ScrapeTime, TargetCache};
use metrics::series::{self, Buckets, CUSTOM_BUCKETS, Count, Histogram, Reset, STALE, Span};
use metrics::translate::to_otlp::{SeriesSource, SeriesTranslator, samples_in};
use model::labels::Labels;
use model::wire;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::metrics::v1::{self as m, metric::Data};
use prost::Message;

fn pairs(attributes: &[KeyValue]) -> String {
    let pair = |pair: &KeyValue| match pair.value.as_ref().and_then(|value| value.value.as_ref()) {
        Some(Value::StringValue(text)) => format!("{}={text}", pair.key),
        other => panic!("{other:?}"),
    };
    format!("{{{}}}", attributes.iter().map(pair).collect::<Vec<_>>().join(","))
}

/// Describes a point, with its start time and time in milliseconds.
fn point(attributes: &[KeyValue], times: [u64; 2], flags: u32, value: String, exemplars: &[m::Exemplar]) -> String {
    let [start, at] = times.map(|ns| ns / 1_000_000);
    let exemplar = |e: &m::Exemplar| format!(" #{}{}", e.trace_id.len(), pairs(&e.filtered_attributes));
    let ended = if flags == 1 { " ended" } else { "" };
    format!("{} {value} {start}..{at}{ended}{}", pairs(attributes), exemplars.iter().map(exemplar).collect::<String>())
}

fn points(data: &Data) -> (&'static str, Vec<String>) {
    macro_rules! each {
        ($data:expr, |$p:ident| $value:expr, $exemplars:expr) => {
            $data
                .data_points
                .iter()
                .map(|$p| {
                    point(&$p.attributes, [$p.start_time_unix_nano, $p.time_unix_nano], $p.flags, $value, $exemplars)
                })
                .collect()
        };
    }
    let number = |p: &m::NumberDataPoint| match p.value {
        Some(m::number_data_point::Value::AsDouble(value)) => value.to_string(),
        other => panic!("{other:?}"),
    };
    let side = |side: &Option<m::exponential_histogram_data_point::Buckets>| {
        side.as_ref().map_or("-".into(), |side| format!("{}:{:?}", side.offset, side.bucket_counts))
    };
    match data {
        Data::Gauge(data) => ("gauge", each!(data, |p| number(p), &p.exemplars)),
        Data::Sum(data) => {
            assert_eq!(data.aggregation_temporality, 2);
            (if data.is_monotonic { "counter" } else { "updown" }, each!(data, |p| number(p), &p.exemplars))
        }
        Data::Histogram(data) => {
            let value = |p: &m::HistogramDataPoint| {
                format!("{} {:?} {:?} {:?}", p.count, p.sum, p.explicit_bounds, p.bucket_counts)
            };
            ("histogram", each!(data, |p| value(p), &p.exemplars))
        }
        Data::ExponentialHistogram(data) => {
            let value = |p: &m::ExponentialHistogramDataPoint| {
                format!(
                    "{} scale {} zero {} {} {}",
                    p.count,
                    p.scale,
                    p.zero_count,
                    side(&p.positive),
                    side(&p.negative)
                )
            };
            ("exponential", each!(data, |p| value(p), &p.exemplars))
        }
        Data::Summary(data) => {
            let quantiles =
                |p: &m::SummaryDataPoint| p.quantile_values.iter().map(|q| (q.quantile, q.value)).collect::<Vec<_>>();
            ("summary", each!(data, |p| format!("{} {} {:?}", p.count, p.sum, quantiles(p)), &[]))
        }
    }
}

/// Describes each point of a request in one line, except those of the report series.
fn lines(request: &ExportMetricsServiceRequest) -> Vec<String> {
    let scopes = request.resource_metrics.iter().flat_map(|resource| &resource.scope_metrics);
    let metrics =
        scopes.flat_map(|scope| &scope.metrics).filter(|metric| !metrics::scrape::REPORT.contains(&&*metric.name));
    let lines = metrics.flat_map(|metric| {
        let (kind, points) = points(metric.data.as_ref().expect("a metric has points"));
        points.into_iter().map(move |point| format!("{kind} {}{point}", metric.name))
    });
    lines.collect()
}

/// A target whose scrapes are translated, with a restart of the gateway after each.
#[derive(Default)]
struct Target {
    cache: TargetCache,
    checkpoint: Option<Vec<u8>>,
}

impl Target {
    fn scrape(&mut self, at_ms: i64, format: Format, page: &str) -> ExportMetricsServiceRequest {
        let labels = Labels::new([("instance", "a:80"), ("job", "shop")]);
        let mut record = Vec::new();
        let time = ScrapeTime { at_ms, duration: Default::default() };
        let scraped =
            self.cache.scraped(&ScrapeOptions::default(), &labels, page.as_bytes(), format, time, &mut record);
        let counts = scraped.expect("the body is valid");
        let mut translator = SeriesTranslator::default();
        if let Some(checkpoint) = &self.checkpoint {
            translator.restore(checkpoint).expect("the checkpoint is valid");
        }
        let round = translator.round(&record, SeriesSource::Scrape, at_ms, 0, usize::MAX).expect("the record is valid");
        self.checkpoint = Some(translator.checkpoint());
        let infos = page.matches("\ntarget_info").count() as u64;
        assert_eq!(samples_in(&round.request) + infos, u64::from(counts.items), "every sample is in a point");
        ExportMetricsServiceRequest::decode(&round.request[..]).expect("the output is a valid request")
    }
}

const FAMILIES: &str = r#"# TYPE served_bytes counter
# UNIT served_bytes bytes
# HELP served_bytes What was sent.
served_bytes_total{code="200"} 10 # {trace_id="0af7651916cd43dd8448eb211c80319c",span_id="s"} 1
# TYPE wait histogram
wait_bucket{le="0.5"} 1
wait_bucket{le="2"} 3 # {user="u"} 1.5
wait_bucket{le="+Inf"} 4
wait_sum 9.5
wait_count 4
wait_created 1.5
# TYPE pause summary
pause{quantile="0.5"} 2
pause_sum 8
pause_count 3
# TYPE build info
build_info{version="1"} 1
loose 7
# EOF
"#;

#[test]
fn each_type_of_family_becomes_its_metric_and_ends_as_that_metric() {
    let target = &mut Target::default();
    let request = target.scrape(5_000, Format::OpenMetrics, FAMILIES);
    let expected = [
        "counter served_bytes_total{code=200} 10 5000..5000 #16{span_id=s}",
        "gauge wait_created{} 1.5 0..5000",
        "updown build_info{version=1} 1 5000..5000",
        "gauge loose{} 7 0..5000",
        "histogram wait{} 4 Some(9.5) [0.5, 2.0] [1, 2, 1] 1500..5000 #0{user=u}",
        "summary pause{} 3 8 [(0.5, 2.0)] 5000..5000",
    ];
    assert_eq!(lines(&request), expected);
    let served = &request.resource_metrics[0].scope_metrics[0].metrics[0];
    let described = (&*served.unit, &*served.description, &*pairs(&served.metadata));
    assert_eq!(described, ("By", "What was sent.", "{prometheus.type=counter}"));

    let request = target.scrape(6_000, Format::OpenMetrics, "# EOF\n");
    let expected = [
        "counter served_bytes_total{code=200} 0 5000..6000 ended",
        "gauge wait_created{} 0 0..6000 ended",
        "updown build_info{version=1} 0 5000..6000 ended",
        "gauge loose{} 0 0..6000 ended",
        "histogram wait{} 0 Some(0.0) [0.5, 2.0] [0, 0, 0] 6000..6000 ended",
        "summary pause{} 0 0 [(0.5, 0.0)] 5000..6000 ended",
    ];
    assert_eq!(lines(&request), expected);
    assert_eq!(request.resource_metrics[0].scope_metrics[0].metrics[0].unit, "By");
}

#[test]
fn a_counter_keeps_its_start_time_through_a_gap_and_gets_a_new_one_at_a_reset() {
    let target = &mut Target::default();
    let values =
        [(1_000, "n 5\n"), (2_000, "n 6\n"), (3_000, ""), (4_000, "n 7\n"), (5_000, "n 2\n"), (6_000, "n 3\n")];
    let scrape = |(at_ms, line)| lines(&target.scrape(at_ms, Format::Text, &format!("# TYPE n counter\n{line}")));
    let expected =
        ["5 1000..1000", "6 1000..2000", "0 1000..3000 ended", "7 1000..4000", "2 4001..5000", "3 4001..6000"];
    assert_eq!(values.map(scrape).concat(), expected.map(|point| format!("counter n{{}} {point}")));
}

#[test]
fn target_info_and_scope_labels_describe_the_resource_and_the_scope() {
    let page = "n{otel_scope_name=\"lib\",otel_scope_version=\"2\",otel_scope_mascot=\"bear\",x=\"y\"} 1\n\
        target_info{zone=\"a\"} 1\n";
    let request = Target::default().scrape(1_000, Format::Text, page);
    assert_eq!(lines(&request), ["gauge n{x=y} 1 0..1000"]);
    let [resource] = &request.resource_metrics[..] else { panic!("{request:?}") };
    let attributes = &resource.resource.as_ref().expect("the resource is set").attributes;
    assert_eq!(pairs(attributes), "{service.name=shop,service.instance.id=a:80,zone=a}");
    let scopes = resource.scope_metrics.iter().filter_map(|metrics| metrics.scope.as_ref());
    let scopes: Vec<_> =
        scopes.map(|scope| format!("{} {} {}", scope.name, scope.version, pairs(&scope.attributes))).collect();
    assert_eq!(scopes, ["lib 2 {mascot=bear}", "bulkhead  {}"]);
}

#[test]
fn a_histogram_that_does_not_add_up_is_sent_as_its_series() {
    let falling = "# TYPE h histogram\nh_bucket{le=\"1\"} 5\nh_bucket{le=\"+Inf\"} 4\nh_count 4\n";
    let expected = ["updown h_bucket{le=1} 5 7..7", "updown h_bucket{le=+Inf} 4 7..7", "gauge h_count{} 4 0..7"];
    assert_eq!(lines(&Target::default().scrape(7, Format::Text, falling)), expected);
    let uncounted = "# TYPE s summary\ns{quantile=\"0.5\"} 1\ns_sum 2\n";
    let expected = ["gauge s{quantile=0.5} 1 0..7", "gauge s_sum{} 2 0..7"];
    assert_eq!(lines(&Target::default().scrape(7, Format::Text, uncounted)), expected);
}

/// Appends a series of the job `shop` whose samples `put` writes. The names of `labels` sort after `job`.
fn put_series(record: &mut Vec<u8>, name: &str, labels: &[(&str, &str)], put: impl FnOnce(&mut Vec<u8>)) {
    let message = wire::open(record, 1);
    for (name, value) in [("__name__", name), ("job", "shop")].iter().chain(labels) {
        series::put_label(record, name, value);
    }
    put(record);
    wire::close(record, message);
}

/// Returns the lines of each round, and the number of samples that OTLP cannot represent.
fn pushed(record: &[u8], max_bytes: usize) -> (Vec<Vec<String>>, u32) {
    let mut translator = SeriesTranslator::default();
    let mut next = Some(0);
    let mut rounds = Vec::new();
    let mut unfit = 0;
    while let Some(from) = next {
        let round =
            translator.round(record, SeriesSource::RemoteWrite, 1, from, max_bytes).expect("the record is valid");
        rounds.push(lines(
            &ExportMetricsServiceRequest::decode(&round.request[..]).expect("the output is a valid request"),
        ));
        next = round.next;
        unfit += round.unfit;
    }
    (rounds, unfit)
}

#[test]
fn remote_written_series_are_translated_alone_in_rounds_of_any_size() {
    let mut record = Vec::new();
    put_series(&mut record, "h_bucket", &[("le", "1.0")], |out| series::put_sample(out, 10, 2.0));
    put_series(&mut record, "n_total", &[], |out| series::put_sample(out, 10, 1.0));
    put_series(&mut record, "h_count", &[], |out| series::put_sample(out, 10, 3.0));
    put_series(&mut record, "target_info", &[("zone", "a")], |out| series::put_sample(out, 10, 1.0));
    put_series(&mut record, "n_total", &[], |out| {
        for at in [20, 0] {
            series::put_sample(out, at, 2.0);
        }
    });
    put_series(&mut record, "n_total", &[], |out| series::put_exemplar(out, &[], 15, 1.0));
    put_series(&mut record, "stated_total", &[], |out| series::put_sample_with_start(out, 10, 1.0, 4));
    series::put_family(&mut record, "h", series::Type::Histogram, "", "");
    let expected = [
        "updown h_bucket{le=1.0} 2 10..10",
        "counter n_total{} 1 10..10",
        "counter n_total{} 2 10..20 #0{}",
        "gauge h_count{} 3 0..10",
        "gauge target_info{zone=a} 1 0..10",
        "counter stated_total{} 1 4..10",
    ];
    for (max_bytes, count) in [(usize::MAX, 1), (1, 6)] {
        let (rounds, unfit) = pushed(&record, max_bytes);
        assert_eq!((rounds.len(), unfit), (count, 1), "OTLP cannot represent the time 0");
        assert_eq!(rounds.concat(), expected);
    }
}

#[test]
fn native_histograms_become_exponential_or_explicit_ones() {
    let buckets = |spans: &[(i32, u32)], deltas: &[i64]| Buckets {
        spans: spans.iter().map(|&(offset, length)| Span { offset, length }).collect(),
        deltas: deltas.to_vec(),
        counts: Vec::new(),
    };
    let two = Histogram {
        at_ms: 9,
        count: Count::Whole(5),
        positive: buckets(&[(0, 1), (1, 1)], &[2, 1]),
        ..Default::default()
    };
    let signed = Histogram {
        count: Count::Whole(7),
        zero_count: Count::Whole(1),
        negative: buckets(&[(4, 1)], &[1]),
        ..two.clone()
    };
    let far_apart = buckets(&[(0, 1), (1 << 30, 1)], &[2, 1]);
    let table = [
        (
            Histogram { schema: 3, began_ms: Some(2), ..signed },
            Some("exponential h{} 7 scale 3 zero 1 -1:[2, 0, 3] 3:[1] 2..9"),
        ),
        (
            Histogram { schema: CUSTOM_BUCKETS, custom_values: vec![1.0, 5.0], ..two.clone() },
            Some("histogram h{} 5 Some(0.0) [1.0, 5.0] [2, 0, 3] 9..9"),
        ),
        (
            Histogram { sum: f64::from_bits(STALE), ..two.clone() },
            Some("exponential h{} 0 scale 0 zero 0 - - 9..9 ended"),
        ),
        (Histogram { reset: Reset::Gauge, ..two.clone() }, None),
        (Histogram { positive: far_apart, ..two }, None),
    ];
    for (histogram, expected) in table {
        let mut record = Vec::new();
        put_series(&mut record, "h", &[], |out| histogram.put(out, 4));
        let (rounds, unfit) = pushed(&record, usize::MAX);
        assert_eq!((rounds[0].first().map(String::as_str), unfit), (expected, u32::from(expected.is_none())));
    }
}
