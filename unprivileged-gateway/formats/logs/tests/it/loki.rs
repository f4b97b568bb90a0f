//! Checks the output of the Loki encoder against a slow reference implementation and against examples.

use crate::push::{Pair, PushRequest, open};
use crate::reference::{Expected, expect, of_entry};
use fixtures::{Prng, damage, text};
use logs::loki::{EncodeResult, Encoder, Limits, LineFormat, Options, Packing, Part, Push, ResumePoint};
use model::attributes::{self, ResourceAttributesBuilder};
use model::envelope::IntakeMetadata;
use model::otlp::{RequestKind, check};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use proptest::prelude::*;
use prost::Message;
use std::collections::BTreeMap;

fn options(rng: &mut Prng) -> Options {
    let tight = |rng: &mut Prng, tight: usize, wide: usize| if rng.one_in(4) { tight } else { wide };
    let limits = Limits {
        line_bytes: if rng.one_in(2) { rng.below(40) } else { 256 << 10 },
        label_names: tight(rng, 4, 15),
        label_name_bytes: tight(rng, 12, 1_024),
        label_value_bytes: tight(rng, 12, 2_048),
        metadata_bytes: tight(rng, 200, 64 << 10),
        metadata_entries: tight(rng, 9, 128),
    };
    let external = [("cluster", "c1"), ("job", "outer"), ("zone", "\"z\"")];
    let external_labels = rng.many(3, |rng| rng.pick(&external)).into_iter().map(|(n, v)| (n.to_owned(), v.to_owned()));
    let external_labels: BTreeMap<String, String> = external_labels.collect();
    Options {
        external_labels: external_labels.into_iter().collect(),
        line: LineFormat::Body,
        limits,
        ..Options::default()
    }
}

fn intake_meta(rng: &mut Prng) -> IntakeMetadata {
    let keys = ["k8s.namespace.name", "k8s.pod.name", "host.name", "k8s.pod.uid", "service.name"];
    let enrichment = if rng.one_in(2) { vec![] } else { rng.many(3, |rng| (rng.pick(&keys).to_owned(), text(rng))) };
    let mut resources = ResourceAttributesBuilder::default();
    for _ in 0..rng.below(4) {
        let mut set = Vec::new();
        rng.many(3, |rng| attributes::put(&mut set, rng.pick(&keys), &text(rng)));
        let set = resources.add(set);
        resources.next(set);
    }
    let resources = resources.finish();
    IntakeMetadata {
        received_at: rng.roll() >> 1,
        peer: "10.0.0.1:4".into(),
        enrichment,
        resources,
        ..IntakeMetadata::default()
    }
}

fn streams(pushes: &[Push]) -> BTreeMap<String, Vec<crate::reference::Line>> {
    let mut found: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for stream in pushes.iter().flat_map(|p| open(p).streams) {
        found.entry(stream.labels).or_default().extend(stream.entries.iter().map(of_entry));
    }
    found
}

fn found(added: Vec<EncodeResult>, pushes: &[Push]) -> Expected {
    let cut = added.iter().map(|a| a.cut).sum();
    let entries: u32 = added.iter().map(|a| a.entries).sum();
    assert_eq!(entries, pushes.iter().map(|p| p.entries).sum::<u32>());
    let rejected_records = added.into_iter().flat_map(|a| a.rejected_records);
    let text = |line: Vec<u8>| String::from_utf8(line).expect("the line is valid UTF-8");
    let rejected_records = rejected_records.map(|o| (o.reason, o.labels.to_string(), text(o.line))).collect();
    Expected { streams: streams(pushes), rejected_records, cut }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3_000, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    /// This covers valid requests, and damaged ones that prost still decodes (duplicate, reordered or unknown fields).
    #[test]
    #[ignore = "slow"]
    fn pushes_match_the_reference(seed in any::<u64>()) {
        let rng = &mut Prng(seed);
        let options = options(rng);
        let mut encoder = Encoder::new(options.clone());
        let mut added = vec![];
        let mut expected = Expected::default();
        for seq in 0..1 + rng.below(4) as u64 {
            let intake_meta = intake_meta(rng);
            let mut bytes = fixtures::logs(rng).encode_to_vec();
            if rng.one_in(2) {
                let other = fixtures::logs(rng).encode_to_vec();
                bytes = damage(rng, &bytes, &other);
            }
            let decoded = ExportLogsServiceRequest::decode(&bytes[..]);
            prop_assert_eq!(decoded.is_ok(), check(RequestKind::Logs, &bytes).is_ok());
            let Ok(decoded) = decoded else { continue };
            expect(&decoded, &intake_meta, &options, &mut expected);
            let one = encoder.add(seq, &intake_meta, &bytes);
            prop_assert_eq!(&one.malformed, &None);
            prop_assert!(one.next.is_none());
            prop_assert_eq!((one.entries + one.rejected_records.len() as u32) as usize, items(&decoded));
            added.push(one);
        }
        let pushes = encoder.finish(&Packing::default());
        prop_assert_eq!(found(added, &pushes), expected);
    }

    #[test]
    #[ignore = "slow"]
    fn the_same_input_gives_the_same_bytes_whatever_came_before(seed in any::<u64>()) {
        let rng = &mut Prng(seed);
        let options = Options { line: rng.pick(&[LineFormat::Body, LineFormat::AlloyJson]), ..options(rng) };
        let mut fresh = Encoder::new(options.clone());
        let mut used = Encoder::new(options);
        for _ in 0..3 {
            used.add(9, &intake_meta(rng), &fixtures::logs(rng).encode_to_vec());
            used.finish(&Packing::default());
        }
        let batch: Vec<_> = (0..3).map(|seq| (seq, intake_meta(rng), fixtures::logs(rng).encode_to_vec())).collect();
        for (seq, intake_meta, bytes) in &batch {
            used.add(*seq, intake_meta, bytes);
            fresh.add(*seq, intake_meta, bytes);
        }
        prop_assert_eq!(used.bytes(), fresh.bytes());
        let pushes = used.finish(&Packing::default());
        prop_assert_eq!(&pushes, &fresh.finish(&Packing::default()));
        prop_assert!(used.is_empty() && used.bytes() == 0);

        // Smaller pushes hold the same entries in the same order, and discarded streams can be encoded again.
        let size = 1 + rng.below(2_000);
        for encoder in [&mut used, &mut fresh] {
            encoder.set_push_bytes(size);
        }
        for (seq, intake_meta, bytes) in &batch {
            fresh.add(*seq, intake_meta, bytes);
            used.add(*seq, intake_meta, bytes);
        }
        let odd = |labels: &str| labels.len() % 2 == 1;
        let alone = |_: Part<'_>| size.is_multiple_of(3);
        let kept = fresh.finish(&Packing { keep: &odd, alone: &alone, ..Packing::default() });
        let left = used.finish(&Packing { keep: &|labels| !odd(labels), alone: &alone, ..Packing::default() });
        prop_assert_eq!(streams(&pushes), streams(&[kept, left].concat()));
    }

    #[test]
    #[ignore = "slow"]
    fn request_can_be_added_in_parts(seed in any::<u64>(), until in 1usize..2_000) {
        let rng = &mut Prng(seed);
        let options = options(rng);
        let intake_meta = intake_meta(rng);
let bytes = fixtures::logs(rng).encode_to_vec();
        let mut encoder = Encoder::new(options);
        let whole = encoder.add(1, &intake_meta, &bytes);
        let whole = found(vec![whole], &encoder.finish(&Packing::default()));
        let mut resume_point = Some(ResumePoint::default());
let mut added = vec![];
let mut pushes = vec![];
        while let Some(from) = resume_point {
            let one = encoder.add_from(1, &intake_meta, &bytes, from, until);
            resume_point = one.next;
            prop_assert!(resume_point.is_none() || resume_point != Some(from), "the resume point did not advance");
            added.push(one);
            pushes.extend(encoder.finish(&Packing::default()));
        }
        prop_assert_eq!(found(added, &pushes), whole);
    }

    #[test]
    #[ignore = "slow"]
    fn arbitrary_bytes_never_panic_and_every_push_is_valid(seed in any::<u64>()) {
        let rng = &mut Prng(seed);
        let options = Options { line: rng.pick(&[LineFormat::Body, LineFormat::AlloyJson]), ..options(rng) };
        let mut encoder = Encoder::new(options);
        let whole = fixtures::logs(rng).encode_to_vec();
let other = fixtures::metrics(rng).encode_to_vec();
        for _ in 0..4 {
            let bytes = if rng.one_in(3) { rng.many(80, |rng| rng.roll() as u8) } else { damage(rng, &whole, &other) };
            let intake_meta = intake_meta(rng);
let until = rng.below(500);
            encoder.add_from(1, &intake_meta, &bytes, ResumePoint::default(), until);
        }
        for push in encoder.finish(&Packing::default()) {
            prop_assert!(snap::raw::Decoder::new().decompress_vec(&push.body).is_ok());
        }
    }
}

fn items(request: &ExportLogsServiceRequest) -> usize {
    request.resource_logs.iter().flat_map(|r| &r.scope_logs).map(|s| s.log_records.len()).sum()
}

/// Returns the labels, line and sorted metadata of the only entry of a push.
fn only_entry(push: &PushRequest) -> (&str, &str, Vec<(&str, &str)>) {
    let [stream] = &push.streams[..] else { panic!("expected exactly one stream") };
    let [entry] = &stream.entries[..] else { panic!("expected exactly one entry") };
    let mut pairs: Vec<_> = entry.metadata.iter().map(|Pair { name, value }| (&name[..], &value[..])).collect();
    pairs.sort_unstable();
    (&stream.labels, &entry.line, pairs)
}

mod tables {
    use super::*;
    use opentelemetry_proto::tonic::common::v1::any_value::Value as V;
    use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList};
    use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
    use opentelemetry_proto::tonic::resource::v1::Resource;

    fn kv(key: &str, value: &str) -> KeyValue {
        KeyValue { key: key.into(), value: string(value), ..Default::default() }
    }

    fn string(s: &str) -> Option<AnyValue> {
        Some(AnyValue { value: Some(V::StringValue(s.into())) })
    }

    fn request(resource: Vec<KeyValue>, scope: InstrumentationScope, records: Vec<LogRecord>) -> Vec<u8> {
        let scope_logs = vec![ScopeLogs { scope: Some(scope), log_records: records, ..Default::default() }];
        let resource = Some(Resource { attributes: resource, ..Default::default() });
        let resource_logs = vec![ResourceLogs { resource, scope_logs, ..Default::default() }];
        ExportLogsServiceRequest { resource_logs }.encode_to_vec()
    }

    fn push(options: Options, intake_meta: &IntakeMetadata, request: &[u8]) -> (EncodeResult, PushRequest) {
        let mut encoder = Encoder::new(options);
        let added = encoder.add(7, intake_meta, request);
        let pushes = encoder.finish(&Packing::default());
        (added, pushes.first().map(open).unwrap_or_default())
    }

    #[test]
    fn severity_omits_redundant_pairs() {
        type Case = (i32, &'static str, &'static [(&'static str, &'static str)]);
        let table: [Case; 15] = [
            (0, "", &[]),
            (9, "INFO", &[("detected_level", "info")]),
            (9, "", &[("detected_level", "info")]),
            (9, "Information", &[("detected_level", "info"), ("severity_text", "Information")]),
            (10, "info", &[("detected_level", "info"), ("severity_number", "10")]),
            (13, "WARNING", &[("detected_level", "warn"), ("severity_text", "WARNING")]),
            (13, "WARN", &[("detected_level", "warn")]),
            (17, "Error", &[("detected_level", "error")]),
            (21, "CRITICAL", &[("detected_level", "fatal"), ("severity_text", "CRITICAL")]),
            (24, "", &[("detected_level", "fatal"), ("severity_number", "24")]),
            (0, "WARNING", &[("detected_level", "warn"), ("severity_text", "WARNING")]),
            (0, "Critical", &[("detected_level", "critical")]),
            (0, "SEVERE", &[("detected_level", "error"), ("severity_text", "SEVERE")]),
            (0, "Audit", &[("detected_level", "unknown"), ("severity_text", "Audit")]),
            (99, "debug", &[("detected_level", "debug"), ("severity_number", "99")]),
        ];
        for (severity_number, severity_text, expected) in table {
            let record = LogRecord { severity_number, severity_text: severity_text.into(), ..Default::default() };
            let bytes = request(vec![], Default::default(), vec![record]);
            let (_, push) = push(Options::default(), &IntakeMetadata::default(), &bytes);
            assert_eq!(only_entry(&push).2, expected, "{severity_number} {severity_text}");
        }
    }

    #[test]
    fn labels_come_from_the_resource_and_the_enrichment() {
        let resource = vec![kv("service.name", "ca\"rt"), kv("k8s.pod.name", "own"), kv("host.name", "h1")];
        let bytes = request(resource, Default::default(), vec![LogRecord::default()]);
        let known = [("k8s.pod.name", "seen"), ("k8s.namespace.name", "shop"), ("k8s.node.name", "n1")];
        let enrichment = known.map(|(k, v)| (k.to_owned(), v.to_owned())).to_vec();
        let intake_meta = IntakeMetadata { received_at: 5, enrichment, ..Default::default() };
        let external_labels = vec![("cluster".into(), "c1".into()), ("exporter".into(), "x".into())];
        let (_, push) = push(Options { external_labels, ..Default::default() }, &intake_meta, &bytes);
        let labels =
            r#"{cluster="c1", exporter="OTLP", job="ca\"rt", namespace="shop", pod="own", service_name="ca\"rt"}"#;
        assert_eq!(only_entry(&push), (labels, "", vec![("host_name", "h1"), ("k8s_node_name", "n1")]));
        assert_eq!(of_entry(&push.streams[0].entries[0]).nanoseconds, 5);
    }

    #[test]
    fn empty_resource_still_gets_one_label() {
        let bytes = request(vec![], Default::default(), vec![LogRecord::default()]);
        let (_, push) = push(Options::default(), &IntakeMetadata::default(), &bytes);
        assert_eq!(only_entry(&push).0, r#"{exporter="OTLP"}"#);
    }

    #[test]
    fn record_wins_if_sanitised_names_collide() {
        let scope = InstrumentationScope {
            name: "lib".into(),
            version: "1".into(),
            attributes: vec![kv("b", "scope"), kv("c", "scope"), kv("scope.name", "attribute")],
            ..Default::default()
        };
        let record = LogRecord {
            attributes: vec![kv("x.y", "first"), kv("c", "record"), kv("x/y", "last"), kv("trace.id", "attribute")],
            trace_id: vec![0xab; 16],
            ..Default::default()
        };
        let resource = vec![kv("a", "resource"), kv("b", "resource"), kv("c", "resource"), kv("a", "again")];
        let (_, push) = push(Options::default(), &IntakeMetadata::default(), &request(resource, scope, vec![record]));
        let trace_id = "ab".repeat(16);
        let expected = [
            ("a", "again"),
            ("b", "scope"),
            ("c", "record"),
            ("scope_name", "lib"),
            ("scope_version", "1"),
            ("trace_id", &trace_id),
            ("x_y", "last"),
        ];
        assert_eq!(only_entry(&push).2, expected);
    }

    #[test]
    fn long_line_is_cut_between_characters_and_marked() {
        let record = |body: &str| LogRecord { body: string(body), ..Default::default() };
        let limits = Limits { line_bytes: 20, ..Default::default() };
        let options = Options { limits, ..Default::default() };
        for (body, line) in [
            ("12345678901234567890", "12345678901234567890"),
            ("123456789012345678901", "123456789012...[cut]"),
            ("12345678901é345678901", "12345678901...[cut]"),
        ] {
            let bytes = request(vec![], Default::default(), vec![record(body)]);
            let (added, push) = push(options.clone(), &IntakeMetadata::default(), &bytes);
            assert_eq!((only_entry(&push).1, added.cut), (line, u32::from(line.contains("cut"))));
        }
        let (_, push) = push(
            Options::default(),
            &IntakeMetadata::default(),
            &request(vec![], Default::default(), vec![record(&"x".repeat(1 << 20))]),
        );
        assert_eq!(only_entry(&push).1.len(), 256 << 10);
    }

    #[test]
    fn metadata_over_a_limit_is_cut_and_the_line_is_sent() {
        let many = |n: usize| (0..n).map(|i| kv(&format!("k{i}"), "v")).collect::<Vec<_>>();
        let record = |attributes| LogRecord { attributes, body: string("line"), ..Default::default() };
        let records = vec![
            record(vec![]),
            record(many(129)),
            record(vec![kv("big", &"x".repeat(64 << 10)), kv("small", "y")]),
            record(many(128)),
            record(many(100).into_iter().chain(many(100)).collect()),
        ];
        let bytes = request(vec![kv("service.name", "s")], Default::default(), records);
        let (added, push) = push(Options::default(), &IntakeMetadata::default(), &bytes);
        assert_eq!((added.entries, added.cut, added.rejected_records.len()), (5, 2, 0));
        let sizes: Vec<_> = push.streams[0].entries.iter().map(|entry| entry.metadata.len()).collect();
        assert_eq!(sizes, [0, 128, 2, 128, 100]);
        let large = &push.streams[0].entries[2].metadata;
        assert_eq!(large.iter().map(|pair| pair.name.len() + pair.value.len()).sum::<usize>(), 64 << 10);
        assert!(large[0].value.ends_with("x...[cut]") && large[1].value == "y");
    }

    #[test]
    fn a_record_over_a_limit_of_labels_can_be_sent_again() {
        let record = LogRecord { body: string("line"), ..Default::default() };
        let resource = vec![kv("service.name", &"n".repeat(2_049))];
        let bytes = request(resource.clone(), Default::default(), vec![record.clone()]);
        let (added, _) = push(Options::default(), &IntakeMetadata::default(), &bytes);
        let [offender] = &added.rejected_records[..] else { panic!("expected exactly one rejected record") };
        assert_eq!((&offender.line[..], offender.seq), (&b"line"[..], 7));
        let again = ExportLogsServiceRequest::decode(&offender.request()[..]).unwrap();
        assert_eq!(again.resource_logs[0].scope_logs[0].log_records, [record]);
        assert_eq!(again.resource_logs[0].resource.as_ref().unwrap().attributes, resource);
    }

    #[test]
    fn labels_over_a_limit_reject_every_record_of_the_resource() {
        let resource = vec![kv("service.name", &"n".repeat(2_049))];
        let bytes = request(resource, Default::default(), vec![LogRecord::default(); 3]);
        let (added, push) = push(Options::default(), &IntakeMetadata::default(), &bytes);
        let reasons: Vec<_> = added.rejected_records.iter().map(|o| o.reason).collect();
        assert_eq!((reasons, push.streams.len()), (vec!["label_value_too_long"; 3], 0));
    }

    #[test]
    fn a_stream_larger_than_many_blocks_arrives_in_order() {
        let records: Vec<_> = (0..5_000)
            .map(|i| LogRecord { body: string(&format!("{i} {}", "pad".repeat(i % 97))), ..Default::default() })
            .collect();
        let bytes = request(vec![kv("service.name", "s")], Default::default(), records.clone());
        let (added, push) = push(Options::default(), &IntakeMetadata::default(), &bytes);
        assert_eq!(added.entries, 5_000);
        let lines: Vec<_> = push.streams[0].entries.iter().map(|e| e.line.clone()).collect();
        let bodies = records.iter().map(|r| fixtures::value_text::text(r.body.as_ref().unwrap()));
        assert_eq!(lines, bodies.collect::<Vec<_>>());
    }

    fn alloy(resource: Vec<KeyValue>, record: LogRecord) -> (String, String) {
        let scope = InstrumentationScope { name: "lib".into(), version: "2".into(), ..Default::default() };
        let options = Options { line: LineFormat::AlloyJson, ..Default::default() };
        let intake_meta =
            IntakeMetadata { enrichment: vec![("k8s.node.name".into(), "n<1>".into())], ..Default::default() };
        let (added, push) = push(options, &intake_meta, &request(resource, scope, vec![record]));
        assert_eq!((added.entries, added.malformed), (1, None));
        let (labels, line, metadata) = only_entry(&push);
        assert_eq!(metadata, []);
        (labels.to_owned(), line.to_owned())
    }

    #[test]
    fn the_alloy_line_holds_everything_and_its_labels_are_alloys() {
        let resource = vec![
            kv("service.name", "cart"),
            kv("service.namespace", "shop"),
            kv("service.instance.id", "i1"),
            kv("loki.resource.labels", "host.name , missing"),
            kv("host.name", "h1"),
        ];
        let nested = V::KvlistValue(KeyValueList { values: vec![kv("id", "7"), kv("b", "<")] });
        let hint = V::ArrayValue(ArrayValue { values: vec![string("user.id").unwrap(), string("b").unwrap()] });
        let record = LogRecord {
            severity_number: 10,
            severity_text: "Info".into(),
            body: string("he<llo"),
            attributes: vec![
                KeyValue { key: "user".into(), value: Some(AnyValue { value: Some(nested) }), ..Default::default() },
                KeyValue {
                    key: "loki.attribute.labels".into(),
                    value: Some(AnyValue { value: Some(hint) }),
                    ..Default::default()
                },
                kv("b", "label"),
                kv("z", "1"),
                kv("a", "2"),
            ],
            trace_id: vec![1; 16],
            flags: 1,
            ..Default::default()
        };
        let (labels, line) = alloy(resource, record);
        let expected = concat!(
            r#"{b="label", exporter="OTLP", host_name="h1", instance="i1", "#,
            r#"job="shop/cart", level="INFO2", user_id="7"}"#
        );
        assert_eq!(labels, expected);
        let expected = concat!(
            r#"{"body":"he\u003cllo","traceid":"01010101010101010101010101010101","severity":"Info","flags":1,"#,
            r#""attributes":{"a":"2","user":{"b":"\u003c","id":"7"},"z":"1"},"#,
            r#""resources":{"k8s.node.name":"n\u003c1\u003e","service.instance.id":"i1","service.name":"cart","#,
            r#""service.namespace":"shop"},"instrumentation_scope":{"name":"lib","version":"2"}}"#
        );
        assert_eq!(line, expected);
        assert!(serde_json::from_str::<serde_json::Value>(&line).is_ok());
    }

    #[test]
    fn the_alloy_line_has_the_attributes_of_the_scope() {
        let line = |format: &str| {
            let attributes = vec![kv("z", "1"), kv("a", "2")];
            let scope = InstrumentationScope { name: "lib".into(), attributes, ..Default::default() };
            let options = Options { line: LineFormat::AlloyJson, ..Default::default() };
            let logs = request(vec![kv("loki.format", format)], scope, vec![LogRecord::default()]);
            let (_, push) = push(options, &IntakeMetadata::default(), &logs);
            only_entry(&push).1.to_owned()
        };
        assert_eq!(line("json"), r#"{"instrumentation_scope":{"name":"lib","attributes":{"a":"2","z":"1"}}}"#);
        let pairs = "instrumentation_scope_attribute_a=2 instrumentation_scope_attribute_z=1";
        assert!(line("logfmt").ends_with(&format!("instrumentation_scope_name=lib {pairs}")));
    }

    #[test]
    fn a_level_attribute_is_the_alloy_label_if_there_is_a_severity() {
        let record = |severity_number| LogRecord {
            severity_number,
            attributes: vec![kv("level", "custom")],
            ..Default::default()
        };
        let (labels, line) = alloy(vec![], record(17));
        assert_eq!(labels, r#"{exporter="OTLP", level="custom"}"#);
        assert!(!line.contains("custom"));
        let (labels, line) = alloy(vec![], record(0));
        assert_eq!(labels, r#"{exporter="OTLP"}"#);
        assert!(line.contains(r#""attributes":{"level":"custom"}"#));
    }

    #[test]
    fn the_alloy_format_hint_is_followed() {
        let record = |format: &str, body: &str| LogRecord {
            body: string(body),
            severity_text: "warn".into(),
            attributes: vec![kv("loki.format", format), kv("n", "a b")],
            ..Default::default()
        };
        let tail = "severity=warn attribute_n=\"a b\" resource_k8s.node.name=n<1> instrumentation_scope_name=lib \
                    instrumentation_scope_version=2";
        assert_eq!(alloy(vec![], record("raw", "as it is")).1, "as it is");
        assert_eq!(alloy(vec![], record("logfmt", "x=1 severity=old")).1, format!("x=1 {tail}"));
        assert_eq!(alloy(vec![], record("logfmt", "it \"was\"")).1, format!("msg=\"it \\\"was\\\"\" {tail}"));
        assert!(alloy(vec![], record("unknown", "x")).1.starts_with(r#"{"body":"x""#));
    }
}
