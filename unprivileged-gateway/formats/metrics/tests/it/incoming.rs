//! Tests how requests of both protocols, encoded by prost, are converted to a frame and sent to a destination.

use crate::remote_write as v1;

use metrics::remote_write::incoming::{Catalog, Decoded, Flaw, Overflow, Request};
use metrics::remote_write::{Encoder, Options, Protocol};
use metrics::series::{CUSTOM_BUCKETS, Part, STALE, Type, parts};
use model::wire::{Fields, Value};
use proptest::prelude::*;
use prost::Message;
use v1::{BucketSpan, Exemplar, Histogram, Label, Metadata, Sample, TimeSeries, WriteRequest, histogram};

/// An `io.prometheus.write.v2.Request` with the field numbers of the specification.
#[derive(Clone, PartialEq, Message)]
struct RequestV2 {
    #[prost(string, repeated, tag = "4")]
    symbols: Vec<String>,
    #[prost(message, repeated, tag = "5")]
    series: Vec<SeriesV2>,
}

#[derive(Clone, PartialEq, Message)]
struct SeriesV2 {
    #[prost(uint32, repeated, tag = "1")]
    labels: Vec<u32>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<SampleV2>,
    #[prost(message, repeated, tag = "3")]
    histograms: Vec<Histogram>,
    #[prost(message, repeated, tag = "4")]
    exemplars: Vec<ExemplarV2>,
    #[prost(message, optional, tag = "5")]
    metadata: Option<MetadataV2>,
    #[prost(int64, tag = "6")]
    created: i64,
}

#[derive(Clone, PartialEq, Message)]
struct SampleV2 {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(int64, tag = "2")]
    timestamp: i64,
    #[prost(int64, tag = "3")]
    start: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ExemplarV2 {
    #[prost(uint32, repeated, tag = "1")]
    labels: Vec<u32>,
    #[prost(double, tag = "2")]
    value: f64,
    #[prost(int64, tag = "3")]
    timestamp: i64,
}

#[derive(Clone, PartialEq, Message)]
struct MetadataV2 {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint32, tag = "3")]
    help: u32,
    #[prost(uint32, tag = "4")]
    unit: u32,
}

impl RequestV2 {
    fn of(all: &[TimeSeries]) -> RequestV2 {
        let mut request = RequestV2 { symbols: vec![String::new()], series: Vec::new() };
        for series in all {
            let sample = |it: &Sample| SampleV2 { value: it.value, timestamp: it.timestamp, start: 0 };
            let labels = request.references(&series.labels);
            let exemplar = |it: &Exemplar| ExemplarV2 {
                labels: request.references(&it.labels),
                value: it.value,
                timestamp: it.timestamp,
            };
            let exemplars = series.exemplars.iter().map(exemplar).collect();
            let samples = series.samples.iter().map(sample).collect();
            let histograms = series.histograms.clone();
            request.series.push(SeriesV2 { labels, samples, histograms, exemplars, ..SeriesV2::default() });
        }
        request
    }

    fn symbol(&mut self, text: &str) -> u32 {
        let known = self.symbols.iter().position(|symbol| symbol == text);
        self.symbols.extend(known.is_none().then(|| text.to_owned()));
        known.unwrap_or(self.symbols.len() - 1) as u32
    }

    fn references(&mut self, labels: &[Label]) -> Vec<u32> {
        labels.iter().flat_map(|label| [&label.name, &label.value]).map(|text| self.symbol(text)).collect()
    }
}

fn encode(protocol: Protocol, series: &[TimeSeries]) -> Vec<u8> {
    match protocol {
        Protocol::One => WriteRequest { timeseries: series.to_vec(), metadata: Vec::new() }.encode_to_vec(),
        Protocol::Two => RequestV2::of(series).encode_to_vec(),
    }
}

fn decode(protocol: Protocol, body: &[u8]) -> Decoded<'_> {
    Request::open(protocol, body).expect("the request is valid").decode(8 << 20).expect("the frame fits the capacity")
}

fn read(frame: &[u8]) -> WriteRequest {
    WriteRequest::decode(frame).expect("prost can decode the frame")
}

fn labels(pairs: &[(&str, &str)]) -> Vec<Label> {
    pairs.iter().map(|(name, value)| Label { name: (*name).to_owned(), value: (*value).to_owned() }).collect()
}

fn series(name: &str, times: &[i64]) -> TimeSeries {
    let samples = times.iter().map(|at| Sample { value: 1.0, timestamp: *at }).collect();
    TimeSeries { labels: labels(&[("__name__", name)]), samples, ..TimeSeries::default() }
}

fn exemplar_of(name: &str, at: i64) -> TimeSeries {
    let exemplar = Exemplar { labels: labels(&[("trace_id", "ab")]), value: 0.5, timestamp: at };
    TimeSeries { exemplars: vec![exemplar], ..series(name, &[]) }
}

fn one_bucket(schema: i32, count: u32, timestamp: i64) -> Histogram {
    Histogram {
        count: Some(histogram::Count::Int(count.into())),
        schema,
        positive_spans: vec![BucketSpan { offset: 0, length: 1 }],
        positive_deltas: vec![count.into()],
        custom_values: if schema == CUSTOM_BUCKETS { vec![0.5] } else { Vec::new() },
        timestamp,
        ..Histogram::default()
    }
}

fn encoder(protocol: Protocol) -> Encoder {
    let (external_labels, relabel) = Default::default();
    Encoder::new(Options {
        names: model::names::Names::Utf8,
        protocol,
        external_labels,
        relabel,
        native_histograms: true,
        samples_max: 2_000,
        label_value_bytes: None,
    })
}

/// Returns the series of each request that a destination gets for a frame.
fn delivered(encoder: &mut Encoder, frame: &[u8]) -> Vec<Vec<TimeSeries>> {
    let parts = encoder.split_pushed(frame).expect("the frame is valid").parts;
    parts.iter().map(|part| read(&part.plain(encoder.protocol())).timeseries).collect()
}

fn any_labels() -> impl Strategy<Value = Vec<Label>> {
    let pairs = prop::collection::btree_map("[a-zü.]{1,6}", ".{0,8}", 0..5);
    pairs
        .prop_map(|pairs| pairs.into_iter().map(|(name, value)| Label { name, value }).collect::<Vec<_>>())
        .prop_shuffle()
}

fn any_series() -> impl Strategy<Value = TimeSeries> {
    let sample = (-1e9..1e9, any::<i64>()).prop_map(|(value, timestamp)| Sample { value, timestamp });
    let exemplar =
        (any_labels(), any::<i64>()).prop_map(|(labels, timestamp)| Exemplar { labels, value: 2.0, timestamp });
    let histogram = (prop_oneof![Just(CUSTOM_BUCKETS), -4..=8], any::<u32>(), any::<i64>());
    let histogram = histogram.prop_map(|(schema, count, at)| one_bucket(schema, count, at));
    let points =
        (prop::collection::vec(sample, 1..3), prop::collection::vec(exemplar, 0..2), prop::option::of(histogram));
    (".{1,8}", any_labels(), points).prop_map(|(name, mut own, (samples, exemplars, histogram))| {
        own.extend(labels(&[("__name__", &name)]));
        TimeSeries { labels: own, samples, exemplars, histograms: histogram.into_iter().collect() }
    })
}

fn any_protocol() -> impl Strategy<Value = Protocol> {
    prop_oneof![Just(Protocol::One), Just(Protocol::Two)]
}

fn normalised(mut series: TimeSeries) -> TimeSeries {
    for labels in series.exemplars.iter_mut().map(|exemplar| &mut exemplar.labels).chain([&mut series.labels]) {
        labels.retain(|label| !label.value.is_empty());
        labels.sort_by(|a, b| a.name.cmp(&b.name));
    }
    series
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn series_of_either_protocol_reach_a_destination_of_either(
        sent in prop::collection::vec(any_series(), 0..12), from in any_protocol(), to in any_protocol(),
    ) {
        let body = encode(from, &sent);
        let decoded = decode(from, &body);
        let mut expected: Vec<TimeSeries> = sent.into_iter().map(normalised).collect();
        prop_assert!(decoded.skipped.is_empty());
        prop_assert_eq!(&read(&decoded.body).timeseries, &expected);
        let records: usize = expected.iter().map(|series| series.samples.len() + series.histograms.len()).sum();
        prop_assert_eq!(decoded.written.items() as usize, records);
        let mut arrived = delivered(&mut encoder(to), &decoded.body).concat();
        for all in [&mut arrived, &mut expected] {
            all.sort_by_key(|series| format!("{:?}", series.labels));
        }
        prop_assert_eq!(arrived, expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    #[ignore = "slow"]
    fn a_damaged_request_gives_a_readable_frame_within_its_capacity(
        sent in prop::collection::vec(any_series(), 1..4),
        protocol in any_protocol(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        capacity in 0..2_000usize,
    ) {
        let mut body = encode(protocol, &sent);
        for (at, byte) in damage {
*at.get_mut(&mut body) = byte;
}
        if let Ok(Ok(decoded)) = Request::open(protocol, &body).map(|request| request.decode(capacity)) {
            prop_assert!(decoded.body.len() <= capacity);
            prop_assert!(parts(&decoded.body).all(|part| part.is_ok()));
            let split = encoder(protocol).split_pushed(&decoded.body).expect("the frame is valid");
            prop_assert_eq!(split.parts.iter().map(|part| part.tally.items()).sum::<u32>(), decoded.written.items());
        }
    }
}

#[test]
fn invalid_items_are_counted_and_do_not_affect_the_rest() {
    let with = |pairs| TimeSeries { labels: labels(pairs), ..series("", &[1, 2]) };
    let miscounted = Histogram { positive_deltas: vec![9], ..one_bucket(0, 3, 1) };
    let mut bad_exemplar = exemplar_of("e", 1);
    bad_exemplar.exemplars[0].labels[0].name.clear();
    let long = "x".repeat(8 << 20);
    let table = [
        (with(&[("job", "a")]), Flaw::NoName, 2),
        (with(&[("__name__", "")]), Flaw::NoName, 2),
        (with(&[("__name__", "m"), ("", "a")]), Flaw::Label, 2),
        (with(&[("a", "1"), ("__name__", "m"), ("a", "2")]), Flaw::DuplicateLabel, 2),
        (TimeSeries { labels: labels(&[("__name__", "m"), ("a", &long)]), ..series("", &[1]) }, Flaw::LabelLimit, 1),
        (TimeSeries { histograms: vec![miscounted], ..series("h", &[]) }, Flaw::Histogram, 1),
        (bad_exemplar, Flaw::Exemplar, 1),
    ];
    for (bad, flaw, count) in table {
        for protocol in [Protocol::One, Protocol::Two] {
            let body = encode(protocol, &[series("before", &[1]), bad.clone(), series("after", &[1])]);
            let decoded = Request::open(protocol, &body).unwrap().decode(32 << 20).unwrap();
            let skipped: Vec<_> = decoded.skipped.iter().map(|(flaw, skipped)| (*flaw, skipped.count)).collect();
            assert_eq!(skipped, [(flaw, count)], "{protocol:?}");
            assert_eq!(read(&decoded.body).timeseries, [series("before", &[1]), series("after", &[1])]);
        }
    }
    let mut request = RequestV2::of(&[series("odd", &[1]), series("beyond", &[1]), series("good", &[1])]);
    request.series[0].labels.push(1);
    request.series[1].labels[1] = 99;
    let body = request.encode_to_vec();
    let decoded = decode(Protocol::Two, &body);
    assert_eq!((decoded.skipped[&Flaw::Label].count, decoded.written.samples), (2, 1));
}

#[test]
fn request_of_the_other_protocol_is_rejected() {
    for (sent, named) in [(Protocol::One, Protocol::Two), (Protocol::Two, Protocol::One)] {
        assert!(Request::open(named, &encode(sent, &[series("up", &[1])])).is_err());
    }
}

#[test]
fn symbols_cannot_grow_beyond_the_capacity_even_in_series_that_are_skipped() {
    let value = "x".repeat(10_000);
    for second in ["b", "a"] {
        let wide =
            TimeSeries { labels: labels(&[("__name__", "m"), ("a", &value), (second, &value)]), ..series("", &[1]) };
        let body = encode(Protocol::Two, &vec![wide; 100]);
        assert_eq!(Request::open(Protocol::Two, &body).unwrap().decode(1 << 20).err(), Some(Overflow));
    }
}

#[test]
fn a_long_series_becomes_several_entries_and_a_staleness_marker_keeps_its_bits() {
    let mut long = series("m", &(0..2_500).collect::<Vec<_>>());
    long.samples[2_499].value = f64::from_bits(STALE);
    let body = encode(Protocol::One, &[long]);
    let entries = read(&decode(Protocol::One, &body).body).timeseries;
    assert_eq!(entries.iter().map(|entry| entry.samples.len()).collect::<Vec<_>>(), [1_000, 1_000, 500]);
    assert_eq!(entries[2].samples[499].value.to_bits(), STALE);
}

fn families(frame: &[u8]) -> Vec<(String, Type, String)> {
    let family = |part| match part {
        Part::Family(family) => Some((family.name.to_owned(), family.kind, family.help.to_owned())),
        Part::Series(_) => None,
    };
    parts(frame).flatten().filter_map(family).collect()
}

#[test]
fn metadata_and_start_times_of_protocol_2_reach_a_destination() {
    let mut request = RequestV2::of(&[series("lag_bucket", &[9]), series("lag_sum", &[9]), series("rows_count", &[9])]);
    let help = request.symbol("Help.");
    let unit = request.symbol("seconds");
    for (series, kind) in request.series.iter_mut().zip([Type::Histogram, Type::Histogram, Type::Gauge]) {
        series.metadata = Some(MetadataV2 { kind: kind as i32, help, unit });
    }
    request.series[0].samples[0].start = 5;
    request.series[1].created = 6;
    let body = request.encode_to_vec();
    let frame = decode(Protocol::Two, &body).body;
    let described = |name: &str, kind| (name.to_owned(), kind, "Help.".to_owned());
    assert_eq!(families(&frame), [described("lag", Type::Histogram), described("rows_count", Type::Gauge)]);

    let parts = encoder(Protocol::Two).split_pushed(&frame).unwrap().parts;
    let sent = snap::raw::Decoder::new().decompress_vec(&metrics::remote_write::body(parts.iter())).unwrap();
    let sent = RequestV2::decode(&sent[..]).unwrap();
    let summary = |series: &SeriesV2| {
        let metadata = series.metadata.clone().unwrap();
        (series.samples[0].start, metadata.kind, sent.symbols[metadata.unit as usize].as_str())
    };
    assert!(sent.series.iter().map(summary).eq([(5, 3, "seconds"), (6, 3, "seconds"), (0, 2, "seconds")]));
}

#[test]
fn metadata_of_protocol_1_is_added_to_later_frames_of_its_series() {
    let described =
        |name: &str| Metadata { kind: 3, metric_family_name: name.into(), help: "Help.".into(), unit: "".into() };
    let alone = WriteRequest { timeseries: Vec::new(), metadata: vec![described("lag"), described("unused")] };
    let mut catalog = Catalog::default();
    let alone = alone.encode_to_vec();
    let decoded = decode(Protocol::One, &alone);
    assert_eq!((decoded.written.families, catalog.complete(&decoded).len()), (2, 0));
    let later = encode(Protocol::One, &[series("lag_bucket", &[1]), series("lag_sum", &[1]), series("up", &[1])]);
    let added = catalog.complete(&decode(Protocol::One, &later)).concat();
    assert_eq!(families(&added), [("lag".to_owned(), Type::Histogram, "Help.".to_owned())]);
    assert!(Fields(&added).all(|field| matches!(field, Ok((3, Value::Bytes(_))))));
}

#[test]
fn repeated_series_are_split_into_the_fewest_requests() {
    let sent = [series("a", &[1]), series("a", &[2]), series("b", &[1]), series("b", &[2]), series("c", &[1])];
    let body = encode(Protocol::One, &sent);
    let requests = delivered(&mut encoder(Protocol::One), &decode(Protocol::One, &body).body);
    assert_eq!(requests, [[0, 2, 4].map(|at| sent[at].clone()).to_vec(), vec![sent[1].clone(), sent[3].clone()]]);
}

#[test]
fn separate_exemplar_joins_a_sample_of_its_series() {
    let joined =
        |name, sample_at, at| TimeSeries { exemplars: exemplar_of(name, at).exemplars, ..series(name, &[sample_at]) };
    let frame = |series: &[TimeSeries]| decode(Protocol::One, &encode(Protocol::One, series)).body;
    let first = frame(&[series("a", &[1]), exemplar_of("a", 1), exemplar_of("b", 1)]);
    let second = frame(&[series("b", &[2])]);
    assert_eq!(delivered(&mut encoder(Protocol::One), &first), [[joined("a", 1, 1), exemplar_of("b", 1)]]);
    // Protocol 2 has no series without samples.
    let mut two = encoder(Protocol::Two);
    assert_eq!(delivered(&mut two, &first), [[joined("a", 1, 1)]]);
    assert_eq!(delivered(&mut two, &second), [[joined("b", 2, 1)]]);
    assert_eq!(delivered(&mut two, &second), [[series("b", &[2])]]);
}
