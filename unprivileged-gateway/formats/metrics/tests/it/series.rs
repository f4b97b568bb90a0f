//! Checks the remote-write codec against prost, with valid and with damaged requests.

use crate::remote_write;

use metrics::series::{self, Family, Part, REQUEST_BYTES_MAX, Series, SeriesWriter, Type, parts};
use proptest::prelude::*;
use prost::Message;
use remote_write::{BucketSpan, Exemplar, Histogram, Label, Metadata, Sample, TimeSeries, WriteRequest, histogram};

fn pairs(series: &TimeSeries) -> Vec<(&str, &str)> {
    series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str())).collect()
}

fn label(pair: (&str, &str)) -> Label {
    let (name, value) = pair;
    Label { name: name.to_owned(), value: value.to_owned() }
}

fn official(it: series::Histogram) -> Histogram {
    let spans = |spans: Vec<series::Span>| {
        spans.into_iter().map(|span| BucketSpan { offset: span.offset, length: span.length }).collect()
    };
    Histogram {
        count: Some(match it.count {
            series::Count::Whole(count) => histogram::Count::Int(count),
            series::Count::Float(count) => histogram::Count::Float(count),
        }),
        sum: it.sum,
        schema: it.schema,
        zero_threshold: it.zero_threshold,
        zero_count: Some(match it.zero_count {
            series::Count::Whole(count) => histogram::ZeroCount::Int(count),
            series::Count::Float(count) => histogram::ZeroCount::Float(count),
        }),
        negative_spans: spans(it.negative.spans),
        negative_deltas: it.negative.deltas,
        negative_counts: it.negative.counts,
        positive_spans: spans(it.positive.spans),
        positive_deltas: it.positive.deltas,
        positive_counts: it.positive.counts,
        reset_hint: it.reset as i32,
        timestamp: it.at_ms,
        custom_values: it.custom_values,
    }
}

/// Decodes a request with the crate's decoder, and converts the result to prost's structs.
fn read(raw: &[u8]) -> Result<WriteRequest, model::Malformed> {
    let mut request = WriteRequest::default();
    for part in parts(raw) {
        match part? {
            Part::Family(Family { name, kind, help, unit }) => request.metadata.push(Metadata {
                kind: i32::from(kind as u8),
                metric_family_name: name.to_owned(),
                help: help.to_owned(),
                unit: unit.to_owned(),
            }),
            Part::Series(Series { labels, samples, exemplars, histograms, .. }) => {
                let exemplar = |it: series::Exemplar<'_>| {
                    let labels = it.labels.into_iter().map(label).collect();
                    Exemplar { labels, value: it.value, timestamp: it.at_ms }
                };
                request.timeseries.push(TimeSeries {
                    labels: labels.into_iter().map(label).collect(),
                    samples: samples.into_iter().map(|(timestamp, value)| Sample { value, timestamp }).collect(),
                    exemplars: exemplars.into_iter().map(exemplar).collect(),
                    histograms: histograms.iter().map(|it| it.open().map(official)).collect::<Result<_, _>>()?,
                });
            }
        }
    }
    Ok(request)
}

#[test]
fn labels_are_sorted_and_the_target_wins_over_the_series() {
    let mut writer = SeriesWriter::new(&[("job", "host"), ("instance", "n1")]);
    writer.family("node_cpu_seconds_total", Type::Counter, "Seconds.");
    let labels = [("mode", "idle"), ("cpu", "0"), ("job", "mine"), ("empty", ""), ("Zone", "z")];
    writer.sample("node_cpu_seconds_total", &labels, 1.5, 1_700_000_000_123);
    assert_eq!((writer.samples(), writer.cut()), (1, 0));
    let request = WriteRequest::decode(&writer.finish()[..]).unwrap();
    let series = &request.timeseries[0];
    assert_eq!(
        pairs(series),
        [
            ("Zone", "z"),
            ("__name__", "node_cpu_seconds_total"),
            ("cpu", "0"),
            ("exported_job", "mine"),
            ("instance", "n1"),
            ("job", "host"),
            ("mode", "idle")
        ]
    );
    assert_eq!(series.samples, [Sample { value: 1.5, timestamp: 1_700_000_000_123 }]);
    let metadata = Metadata {
        kind: 1,
        metric_family_name: "node_cpu_seconds_total".into(),
        help: "Seconds.".into(),
        ..Metadata::default()
    };
    assert_eq!(request.metadata, [metadata]);
}

#[test]
fn samples_over_a_limit_are_skipped_and_counted() {
    let mut writer = SeriesWriter::new(&[("job", "j")]);
    writer.sample("a", &[("x", "1"), ("x", "2")], 0.0, 0);
    writer.sample("a", &[("x", &"y".repeat(20 << 10))], 0.0, 0);
    let many: Vec<(String, &str)> = (0..200).map(|i| (format!("l{i}"), "v")).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    writer.sample("a", &many, 0.0, 0);
    assert_eq!((writer.samples(), writer.cut()), (0, 3));
    let long = "v".repeat(10 << 10);
    for _ in 0..1000 {
        writer.sample("a", &[("x", &long)], 0.0, 0);
    }
    let samples = writer.samples();
    let cut = writer.cut();
    assert_eq!(samples + cut, 1003);
    assert!(cut > 3 && samples > 700, "{samples} written, {cut} skipped");
    let raw = writer.finish();
    assert!(raw.len() <= REQUEST_BYTES_MAX);
    assert_eq!(read(&raw).unwrap().timeseries.len(), samples as usize);
}

#[test]
fn unknown_fields_are_skipped_and_unsorted_labels_are_rejected() {
    let label = |name: &str| Label { name: name.into(), value: "v".into() };
    let series = TimeSeries { labels: vec![label("a"), label("b")], ..TimeSeries::default() };
    let request = WriteRequest { timeseries: vec![series.clone()], metadata: Vec::new() };
    let mut raw = request.encode_to_vec();
    raw.extend([0x7a, 2, 1, 2]); // This is field 15 with two bytes.
    assert_eq!(read(&raw).unwrap().timeseries[0].labels, series.labels);
    for labels in [vec![label("b"), label("a")], vec![label("a"), label("a")]] {
        let series = TimeSeries { labels, ..series.clone() };
        let raw = WriteRequest { timeseries: vec![series], metadata: Vec::new() }.encode_to_vec();
        assert!(read(&raw).is_err_and(|e| e.to_string().contains("not sorted")));
    }
}

fn pair() -> impl Strategy<Value = (String, String)> {
    ("[a-zA-Z_][a-z0-9_]{0,5}", ".{0,8}")
}

fn buckets() -> impl Strategy<Value = series::Buckets> {
    let spans = prop::collection::vec((any::<i32>(), any::<u32>()), 0..4);
    let deltas = prop::collection::vec(any::<i64>(), 0..5);
    let counts = prop::collection::vec(any::<f64>(), 0..5);
    (spans, deltas, counts).prop_map(|(spans, deltas, counts)| {
        let spans = spans.into_iter().map(|(offset, length)| series::Span { offset, length }).collect();
        series::Buckets { spans, deltas, counts }
    })
}

fn count() -> impl Strategy<Value = series::Count> {
    prop_oneof![any::<u64>().prop_map(series::Count::Whole), any::<f64>().prop_map(series::Count::Float)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    #[ignore = "slow"]
    fn histograms_and_exemplars_are_the_official_ones(
        (count, zero_count, sum, schema) in (count(), count(), any::<f64>(), any::<i32>()),
        (negative, positive, at_ms) in (buckets(), buckets(), any::<i64>()),
        (custom_values, began_ms) in (prop::collection::vec(any::<f64>(), 0..300), prop::option::of(any::<i64>())),
        reset in prop::sample::select(vec![
            series::Reset::Unknown, series::Reset::Yes, series::Reset::No, series::Reset::Gauge,
        ]),
        (trace, value) in ("[a-f0-9]{0,32}", any::<f64>()),
    ) {
        let zero_threshold = 0.001;
        let histogram = series::Histogram {
            at_ms, count, sum, schema, zero_threshold, zero_count, negative, positive, reset, custom_values,
            // This field belongs to remote write 2.0, and receivers of 1.0 skip it.
            began_ms,
        };
        let mut raw = Vec::new();
        let open = model::wire::open(&mut raw, 1);
        series::put_label(&mut raw, "__name__", "m");
        histogram.put(&mut raw, 4);
        let mut labels = Vec::new();
        series::put_label(&mut labels, "trace_id", &trace);
        series::put_exemplar(&mut raw, &labels, at_ms, value);
        model::wire::close(&mut raw, open);
        let theirs = WriteRequest::decode(&raw[..]).unwrap();
        let expected = TimeSeries {
            labels: vec![label(("__name__", "m"))],
            samples: Vec::new(),
            exemplars: vec![Exemplar { labels: vec![label(("trace_id", &trace))], value, timestamp: at_ms }],
            histograms: vec![official(histogram)],
        };
        prop_assert_eq!(theirs.timeseries[0].encode_to_vec(), expected.encode_to_vec());
        prop_assert_eq!(read(&raw).unwrap().encode_to_vec(), theirs.encode_to_vec());
        // prost's encoding may differ from this crate's, and must be decoded too.
        prop_assert_eq!(read(&theirs.encode_to_vec()).unwrap().encode_to_vec(), theirs.encode_to_vec());
    }

    #[test]
    #[ignore = "slow"]
    fn prost_reads_what_is_written_and_so_do_we(
        rows in prop::collection::vec((prop::collection::vec(pair(), 0..6), any::<f64>(), any::<i64>()), 0..8)
    ) {
        let mut writer = SeriesWriter::new(&[("job", "j"), ("instance", "i")]);
        writer.family("m", Type::Gauge, "Help.");
        for (labels, value, at_ms) in &rows {
            let labels: Vec<(&str, &str)> = labels.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            writer.sample("m", &labels, *value, *at_ms);
        }
        let samples = writer.samples();
let cut = writer.cut();
        prop_assert_eq!((samples + cut) as usize, rows.len());
        let raw = writer.finish();
        let theirs = WriteRequest::decode(&raw[..]).unwrap();
        prop_assert_eq!(theirs.timeseries.len(), samples as usize);
        for series in &theirs.timeseries {
            prop_assert!(series.labels.is_sorted_by(|a, b| a.name < b.name), "{:?}", series.labels);
        }
        // The encodings are compared, because NaN is not equal to itself.
        prop_assert_eq!(read(&raw).unwrap().encode_to_vec(), theirs.encode_to_vec());
    }

    #[test]
    fn damaged_request_is_rejected_or_decoded_as_by_prost(
        at in any::<usize>(),
        to in any::<u8>(),
        cut in any::<usize>(),
    ) {
        let mut writer = SeriesWriter::new(&[("job", "j")]);
        writer.family("m", Type::Counter, "Help.");
        for i in 0..5 {
writer.sample("m", &[("cpu", &i.to_string())], f64::from(i), 7);
}
        let mut raw = writer.finish();
        let at = at % raw.len();
        raw[at] = to;
        raw.truncate(raw.len() - cut % 3);
        if let (Ok(ours), Ok(theirs)) = (read(&raw), WriteRequest::decode(&raw[..])) {
            prop_assert_eq!(ours.timeseries.len(), theirs.timeseries.len());
        }
    }
}
