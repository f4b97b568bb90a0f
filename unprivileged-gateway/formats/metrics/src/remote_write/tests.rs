//! Decodes the output with generated decoders of both protocols, and compares it with the input.

use super::*;
use crate::relabel::Rule;
use model::drop_rule::DropRule;
use proptest::prelude::*;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(int64, tag = "2")]
    at_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Exemplar {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(double, tag = "2")]
    value: f64,
    #[prost(int64, tag = "3")]
    at_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Histogram {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "3")]
    sum: f64,
    #[prost(sint32, tag = "4")]
    schema: i32,
    #[prost(int64, tag = "15")]
    at_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Series {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    exemplars: Vec<Exemplar>,
    #[prost(message, repeated, tag = "4")]
    histograms: Vec<Histogram>,
}

#[derive(Clone, PartialEq, Message)]
struct Family {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "4")]
    help: String,
}

#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, repeated, tag = "1")]
    series: Vec<Series>,
    #[prost(message, repeated, tag = "3")]
    families: Vec<Family>,
}

#[derive(Clone, PartialEq, Message)]
struct ExemplarTwo {
    #[prost(uint32, repeated, tag = "1")]
    labels: Vec<u32>,
    #[prost(double, tag = "2")]
    value: f64,
    #[prost(int64, tag = "3")]
    at_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
struct FamilyTwo {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint32, tag = "3")]
    help: u32,
    #[prost(uint32, tag = "4")]
    unit: u32,
}

#[derive(Clone, PartialEq, Message)]
struct SeriesTwo {
    #[prost(uint32, repeated, tag = "1")]
    labels: Vec<u32>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    histograms: Vec<Histogram>,
    #[prost(message, repeated, tag = "4")]
    exemplars: Vec<ExemplarTwo>,
    #[prost(message, optional, tag = "5")]
    family: Option<FamilyTwo>,
}

#[derive(Clone, PartialEq, Message)]
struct RequestTwo {
    #[prost(string, repeated, tag = "4")]
    symbols: Vec<String>,
    #[prost(message, repeated, tag = "5")]
    series: Vec<SeriesTwo>,
}

impl RequestTwo {
    fn labels(&self, references: &[u32]) -> Vec<Label> {
        let text = |at: u32| self.symbols[at as usize].clone();
        references.chunks(2).map(|pair| Label { name: text(pair[0]), value: text(pair[1]) }).collect()
    }

    fn plain(&self) -> Vec<Series> {
        assert_eq!(self.symbols.first().map(String::as_str), Some(""), "symbol 0 is the empty string");
        let exemplar = |e: &ExemplarTwo| Exemplar { labels: self.labels(&e.labels), value: e.value, at_ms: e.at_ms };
        let series = |s: &SeriesTwo| Series {
            labels: self.labels(&s.labels),
            samples: s.samples.clone(),
            exemplars: s.exemplars.iter().map(exemplar).collect(),
            histograms: s.histograms.clone(),
        };
        self.series.iter().map(series).collect()
    }
}

fn options(protocol: Protocol) -> Options {
    let external_labels = BTreeMap::new();
    let relabel = Rules::default();
    Options {
        protocol,
        external_labels,
        relabel,
        names: Names::Utf8,
        native_histograms: true,
        samples_max: 1_000,
        label_value_bytes: None,
    }
}

fn labels(pairs: &[(&str, &str)]) -> Vec<Label> {
    pairs.iter().map(|(name, value)| Label { name: (*name).into(), value: (*value).into() }).collect()
}

fn one(name: &str, job: &str, value: f64) -> Series {
    let samples = vec![Sample { value, at_ms: 1_000 }];
    Series { labels: labels(&[("__name__", name), ("job", job)]), samples, ..Series::default() }
}

fn unpack(part: &Part) -> Vec<u8> {
    snap::raw::Decoder::new().decompress_vec(&body([part].into_iter())).expect("the body is a valid snappy block")
}

fn read(protocol: Protocol, part: &Part) -> Vec<Series> {
    let raw = unpack(part);
    match protocol {
        Protocol::One => Request::decode(&raw[..]).expect("the body is a valid 1.0 request").series,
        Protocol::Two => RequestTwo::decode(&raw[..]).expect("the body is a valid 2.0 request").plain(),
    }
}

fn series() -> impl Strategy<Value = Series> {
    let label = ("[a-z]{1,6}", ".{1,9}");
    let sample = (any::<u64>(), any::<i64>()).prop_map(|(bits, at_ms)| Sample { value: f64::from_bits(bits), at_ms });
    let exemplar = ("[0-9a-f]{0,8}", any::<i64>()).prop_map(|(id, at_ms)| Exemplar {
        labels: labels(&[("trace_id", &id)]),
        value: 1.5,
        at_ms,
    });
    let histogram = (any::<u64>(), -4..=8).prop_map(|(count, schema)| Histogram { count, sum: 0.0, schema, at_ms: 7 });
    let lists = (
        prop::collection::btree_map(label.0, label.1, 1..5),
        prop::collection::vec(sample, 0..3),
        prop::collection::vec(exemplar, 0..2),
        prop::collection::vec(histogram, 0..2),
    );
    lists.prop_map(|(labels, samples, exemplars, histograms)| {
        let labels = labels.into_iter().map(|(name, value)| Label { name, value }).collect();
        Series { labels, samples, exemplars, histograms }
    })
}

/// Series are compared by their encoding, because a staleness marker is one specific NaN.
fn bits(series: &[Series]) -> Vec<Vec<u8>> {
    series.iter().map(Message::encode_to_vec).collect()
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn series_round_trip_bit_exactly_with_any_protocol_and_part_size(
        all in prop::collection::vec(series(), 0..20),
        samples_max in 1..20u32,
        rewritten in any::<bool>(),
        two in any::<bool>(),
    ) {
        let protocol = if two { Protocol::Two } else { Protocol::One };
        let mut options = Options { samples_max, ..options(protocol) };
        if rewritten {
            options.external_labels.insert("zone".into(), "z1".into());
        }
        let record = Request { series: all.clone(), families: vec![] }.encode_to_vec();
        let mut encoder = Encoder::new(options);
        let result = encoder.split(&record, SplitOptions::default()).unwrap();
        let mut expected = all;
        expected.retain(|s| s.samples.len() + s.histograms.len() > 0 || !two && !s.exemplars.is_empty());
        for s in expected.iter_mut().filter(|s| rewritten && s.labels.iter().all(|l| l.name != "zone")) {
            s.labels.push(Label { name: "zone".into(), value: "z1".into() });
            s.labels.sort_by(|a, b| a.name.cmp(&b.name));
        }
        let got: Vec<Series> = result.parts.iter().flat_map(|part| read(protocol, part)).collect();
        prop_assert_eq!(bits(&got), bits(&expected));
        for part in &result.parts {
            let series = read(protocol, part);
            let items: usize = series.iter().map(|s| s.samples.len() + s.histograms.len()).sum();
            prop_assert_eq!(part.tally.items() as usize, items);
            prop_assert!(items <= samples_max as usize || series.len() == 1, "{} items", items);
            prop_assert_eq!(part.series_ids(protocol).len(), series.len());
            let halves = part.partition(protocol, &mut (0..).map(|i| usize::from(i >= series.len() / 2)));
            prop_assert_eq!(halves.len(), series.len().min(2));
            prop_assert_eq!(halves.values().map(|half| half.tally.items()).sum::<u32>(), part.tally.items());
            let both: Vec<Series> = halves.values().flat_map(|half| read(protocol, half)).collect();
            prop_assert_eq!(bits(&both), bits(&series));
            let shown = part.plain(protocol);
            prop_assert_eq!(bits(&Request::decode(&shown[..]).unwrap().series), bits(&series));
        }
        prop_assert_eq!(
            result.parts,
            encoder.split(&record, SplitOptions::default()).unwrap().parts,
            "splitting is deterministic"
        );
    }

    #[test]
    fn splitting_arbitrary_bytes_never_panics(
        record in prop::collection::vec(any::<u8>(), 0..300),
        two in any::<bool>(),
    ) {
        let protocol = if two { Protocol::Two } else { Protocol::One };
        let mut options = options(protocol);
        options.external_labels.insert("a".into(), "b".into());
        let _ = Encoder::new(options).split(&record, SplitOptions { once: true, ..SplitOptions::default() });
    }
}

#[test]
fn parts_of_two_records_are_one_request() {
    let mut encoder = Encoder::new(options(Protocol::One));
    let records = ["a", "b"].map(|job| Request { series: vec![one("up", job, 1.0)], families: vec![] }.encode_to_vec());
    let parts: Vec<Part> = records
        .iter()
        .flat_map(|r| encoder.split(r, SplitOptions::default()).expect("the record is valid").parts)
        .collect();
    let raw = snap::raw::Decoder::new().decompress_vec(&body(parts.iter())).expect("the body is a valid snappy block");
    let request = Request::decode(&raw[..]).expect("the body is a valid request");
    assert_eq!(request.series, [one("up", "a", 1.0), one("up", "b", 1.0)]);
}

#[test]
fn the_series_wins_over_an_external_label_and_rules_come_after_both() {
    let rule = |source: &str, regex: &str, action| Rule {
        source_labels: vec![source.into()],
        regex: regex.into(),
        action,
        ..Rule::default()
    };
    let rules =
        [rule("cluster", "c1", crate::relabel::Action::Keep), rule("job", "noise", crate::relabel::Action::Drop)];
    let mut options = options(Protocol::One);
    options.external_labels = [("cluster".into(), "c1".into()), ("job".into(), "mine".into())].into();
    options.relabel = Rules::new(&rules).expect("the rules are valid");
    let record = Request { series: vec![one("up", "node", 1.0), one("up", "noise", 1.0)], families: vec![] };
    let result =
        Encoder::new(options).split(&record.encode_to_vec(), SplitOptions::default()).expect("the record is valid");
    let got = read(Protocol::One, &result.parts[0]);
    assert_eq!(got[0].labels, labels(&[("__name__", "up"), ("cluster", "c1"), ("job", "node")]));
    assert_eq!((got.len(), result.dropped), (1, [(DropRule::WriteRelabel.name(), 1)].into()));
}

#[test]
fn histograms_are_sent_only_where_enabled_and_supported() {
    let histogram = |schema| Series {
        histograms: vec![Histogram { count: 3, sum: 0.0, schema, at_ms: 5 }],
        samples: vec![],
        ..one("h", "node", 0.0)
    };
    let record = Request { series: vec![histogram(3), histogram(-53)], families: vec![] }.encode_to_vec();
    let split = |options| {
        let result = Encoder::new(options).split(&record, SplitOptions::default()).expect("the record is valid");
        (result.parts.iter().map(|p| p.tally.histograms).sum::<u32>(), result.dropped)
    };
    assert_eq!(split(options(Protocol::One)), (1, [(CUSTOM_BUCKETS_DROPPED, 1)].into()));
    assert_eq!(split(options(Protocol::Two)), (2, BTreeMap::new()));
    let off = Options { native_histograms: false, ..options(Protocol::Two) };
    assert_eq!(split(off), (0, [(DropRule::NativeHistogramsOff.name(), 2)].into()));
}

#[test]
fn families_are_sent_separately_in_v1_and_with_each_series_in_v2() {
    let family = Family { kind: 3, name: "lat".into(), help: "how long".into() };
    let record =
        Request { series: vec![one("lat_bucket", "a", 1.0), one("x", "a", 1.0)], families: vec![family.clone()] };
    let record = record.encode_to_vec();
    let mut encoder = Encoder::new(options(Protocol::One));
    for _ in 0..2 {
        for _ in 0..3 {
            let result = encoder.split(&record, SplitOptions::default()).expect("the record is valid");
            let request = Request::decode(&unpack(&result.parts[0])[..]).expect("the body is a valid request");
            assert_eq!((request.series.len(), request.families.len()), (2, 0));
        }
        let parts = encoder.families();
        let request = Request::decode(&unpack(&parts[0])[..]).expect("the body is a valid request");
        assert_eq!((parts.len(), request.series.len(), request.families), (1, 0, vec![family.clone()]));
        assert_eq!(encoder.families(), [], "each family is returned only once");
    }
    let result =
        Encoder::new(options(Protocol::Two)).split(&record, SplitOptions::default()).expect("the record is valid");
    let request = RequestTwo::decode(&unpack(&result.parts[0])[..]).expect("the body is a valid request");
    let described = request.series[0].family.clone().expect("the series has metadata");
    assert_eq!((described.kind, request.symbols[described.help as usize].as_str()), (3, "how long"));
    assert_eq!(request.series[1].family, None);
}

#[test]
fn many_families_are_several_requests_and_their_number_is_bounded() {
    let family = |n: usize| Family { kind: 1, name: format!("m_{n}"), help: "h".into() };
    let mut encoder = Encoder::new(options(Protocol::One));
    let record = Request { series: vec![], families: (0..25_000).map(family).collect() }.encode_to_vec();
    encoder.split(&record, SplitOptions::default()).expect("the record is valid");
    let parts = encoder.families();
    assert_eq!(parts.iter().map(|part| part.tally.families).collect::<Vec<_>>(), [2_000; 10]);
    let last = Request::decode(&unpack(&parts[9])[..]).expect("the body is a valid request");
    assert_eq!(last.families, (18_000..20_000).map(family).collect::<Vec<_>>());
}

#[test]
fn exemplars_of_a_dropped_histogram_are_dropped_too() {
    let exemplars = vec![Exemplar { labels: labels(&[("trace_id", "t")]), value: 1.0, at_ms: 5 }];
    let histograms = vec![Histogram { count: 3, sum: 0.0, schema: 3, at_ms: 5 }];
    let lone = Series { histograms, samples: vec![], exemplars, ..one("h", "node", 0.0) };
    let record = Request { series: vec![lone, one("x", "node", 1.0)], families: vec![] }.encode_to_vec();
    for protocol in [Protocol::One, Protocol::Two] {
        let off = Options { native_histograms: false, ..options(protocol) };
        let result = Encoder::new(off).split(&record, SplitOptions::default()).expect("the record is valid");
        assert_eq!(read(protocol, &result.parts[0]).last(), Some(&one("x", "node", 1.0)));
        assert_eq!(
            (result.parts[0].tally.exemplars, result.dropped),
            (0, [(DropRule::NativeHistogramsOff.name(), 1)].into())
        );
    }
}

#[test]
fn a_dropped_histogram_keeps_its_count_and_sum_unless_it_has_classic_series() {
    let stale = f64::from_bits(crate::series::STALE);
    let native = |job, sum| {
        let histograms = vec![Histogram { count: 3, sum, schema: 3, at_ms: 5 }];
        Series { histograms, samples: vec![], ..one("h", job, 0.0) }
    };
    let sample = |name, job, value| {
        let mut labels = labels(&[("__name__", name), ("job", job), ("le", "+Inf")]);
        labels.truncate(if name == "h_bucket" { 3 } else { 2 });
        Series { labels, samples: vec![Sample { value, at_ms: 5 }], ..Series::default() }
    };
    let series = vec![native("only", 2.5), sample("h_count", "both", 3.0), native("both", 2.5), native("ended", stale)];
    let record = Request { series, families: vec![] }.encode_to_vec();
    let mut expected =
        vec![sample("h_count", "only", 3.0), sample("h_sum", "only", 2.5), sample("h_bucket", "only", 3.0)];
    expected.push(sample("h_count", "both", 3.0));
    expected.extend(["h_count", "h_sum", "h_bucket"].map(|name| sample(name, "ended", stale)));

    for protocol in [Protocol::One, Protocol::Two] {
        let mut encoder = Encoder::new(Options { native_histograms: false, ..options(protocol) });
        let result = encoder.split(&record, SplitOptions::default()).unwrap();
        assert_eq!(bits(&read(protocol, &result.parts[0])), bits(&expected));
        assert_eq!((result.added, result.dropped), (6, [(DropRule::NativeHistogramsOff.name(), 3)].into()));
        assert_eq!(encoder.split_pushed(&record).unwrap().parts[0].tally.items(), 1);
    }
}

#[test]
fn a_series_and_its_target_are_identified_alike_in_both_protocols() {
    let series = vec![one("a", "j", 1.0), one("b", "j", 1.0), one("a", "k", 1.0), one("a", "j", 2.0)];
    let record = Request { series, families: vec![] }.encode_to_vec();
    let [one, two] = [Protocol::One, Protocol::Two].map(|protocol| {
        let late = SplitOptions { late: true, ..SplitOptions::default() };
        let parts = Encoder::new(options(protocol)).split(&record, late).expect("the record is valid").parts;
        assert!(parts[0].is_late && parts[0].first_labels(protocol).contains("job=\"j\""));
        parts[0].series_ids(protocol)
    });
    assert_eq!(one, two);
    assert_eq!(one.iter().map(|id| id.target == one[0].target).collect::<Vec<_>>(), [true, true, false, true]);
    assert_eq!(one.iter().map(|id| id.series == one[0].series).collect::<Vec<_>>(), [true, false, false, true]);
}

#[test]
fn repeated_series_starts_a_new_part_if_once_is_set() {
    let all = vec![one("a", "x", 1.0), one("b", "x", 1.0), one("a", "x", 2.0), one("c", "x", 1.0)];
    let record = Request { series: all, families: vec![] }.encode_to_vec();
    let result = Encoder::new(options(Protocol::One))
        .split(&record, SplitOptions { once: true, ..SplitOptions::default() })
        .expect("the record is valid");
    let sizes: Vec<usize> = result.parts.iter().map(|p| p.series.len()).collect();
    assert_eq!(sizes, [2, 2]);
    assert!(result.parts[1].series.contains(&result.parts[0].series[0]));
}

#[test]
fn names_are_escaped_last_in_series_exemplars_and_families() {
    use crate::series::{self, Type, put_exemplar, put_family, put_sample};
    let mut record = Vec::new();
    let mut trace = Vec::new();
    put_family(&mut record, "a.b", Type::Gauge, "Help.", "");
    let start = wire::open(&mut record, 1);
    for (n, v) in &[("__name__", "a.b"), ("c.z", "1"), ("cA", "2")] {
        put_label(&mut record, n, v);
    }
    put_sample(&mut record, 1, 1.0);
    put_label(&mut trace, "trace.id", "3");
    put_exemplar(&mut record, &trace, 1, 1.0);
    wire::close(&mut record, start);
    for protocol in [Protocol::One, Protocol::Two] {
        let external_labels = [("k8s.cluster".to_owned(), "x".to_owned())].into();
        let mut encoder = Encoder::new(Options { names: Names::Underscores, external_labels, ..options(protocol) });
        let sent = encoder.split(&record, SplitOptions::default()).unwrap().parts[0].plain(protocol);
        let Some(Ok(series::Part::Series(sent))) = series::parts(&sent).next() else { panic!("{sent:?}") };
        assert_eq!(sent.labels, [("__name__", "a_b"), ("cA", "2"), ("c_z", "1"), ("k8s_cluster", "x")]);
        assert_eq!((&sent.samples[..], &sent.exemplars[0].labels[..]), (&[(1, 1.0)][..], &[("trace_id", "3")][..]));
        if protocol == Protocol::One {
            let described = encoder.families()[0].plain(protocol);
            let family = series::Family { name: "a_b", kind: Type::Gauge, help: "Help.", unit: "" };
            assert_eq!(series::parts(&described).next(), Some(Ok(series::Part::Family(family))));
        }
    }
}

#[test]
fn long_values_are_truncated_and_stay_distinct() {
    let mut record = crate::series::SeriesWriter::new(&[]);
    for end in ["1", "2"] {
        record.sample("target_info", &[("args", &format!("{}{end}", "é".repeat(50))), ("job", "web")], 1.0, 7_000);
    }
    let record = record.finish();

    for protocol in [Protocol::One, Protocol::Two] {
        let options = Options { label_value_bytes: Some(40), ..options(protocol) };
        let parts = Encoder::new(options).split(&record, SplitOptions::default()).expect("the record is valid").parts;
        let first = parts[0].first_labels(protocol);
        assert!(first.contains(&format!("args=\"{}...", "é".repeat(10))) && first.contains("job=\"web\""), "{first}");

        let ids = parts[0].series_ids(protocol);
        assert!(ids[0].series != ids[1].series && ids[0].time_s == 7, "{ids:?}");
    }
}
