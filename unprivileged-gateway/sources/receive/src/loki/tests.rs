//! Tests how pushes are decoded. `tests/e2e/loki_input.rs` tests the listener.

use super::decode::{Format, decode};
use super::labels::LabelCache;
use super::writer::{Decoded, METADATA_PAIRS_MAX, Writer};
use config::{LokiReceiver, Relabel, RelabelAction, TimeSource};
use logs::record::stored;
use model::wire::{put_bytes, put_varint};

const NOW: u64 = 9_000;

fn decoded(config: &LokiReceiver, format: Format, body: &[u8], capacity: usize) -> Result<Option<Decoded>, String> {
    let cache = LabelCache::new(config.label_keys().compile("").expect("the rules are valid"));
    let mut writer = Writer::new(&cache, config.time, NOW, capacity);
    decode(format, body, &mut writer)?;
    Ok(writer.finish())
}

/// Describes each stream as `labels: time line metadata; ...`, followed by what was not stored.
fn shown_with(config: &LokiReceiver, format: Format, body: &[u8]) -> Vec<String> {
    let decoded = match decoded(config, format, body, 1 << 20) {
        Ok(decoded) => decoded.expect("the capacity is sufficient"),
        Err(why) => return vec![why],
    };
    let mut shown = Vec::new();
    for stream in decoded.streams {
        let records = stream.parts.iter().flat_map(|part| stored::records(part)).map(|record| {
            let mut words = vec![record.at.to_string(), String::from_utf8_lossy(&record.text).into_owned()];
            words.extend(record.metadata.iter().map(|(name, value)| format!("{name}={value}")));
            words.extend(record.parsed_level.map(|level| format!("<{level}>")));
            words.extend(record.span_id.map(|id| format!("<{:x}>", u64::from_be_bytes(id))));
            words.join(" ")
        });
        let records: Vec<String> = records.collect();
        assert_eq!(records.len(), stream.entries as usize);
        let labels: Vec<String> = stream.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        shown.push(format!("{}: {}", labels.join(","), records.join("; ")));
    }
    shown.extend(decoded.skipped.iter().map(|(flaw, it)| format!("{} {}: {}", it.count, flaw.reason(), it.first)));
    shown.extend((decoded.dropped > 0).then(|| format!("{} dropped", decoded.dropped)));
    shown
}

fn shown(format: Format, body: &[u8]) -> Vec<String> {
    shown_with(&LokiReceiver::default(), format, body)
}

fn streams(json: &str) -> Vec<u8> {
    format!(r#"{{"streams":[{json}]}}"#).into()
}

fn protobuf_entry(seconds: i64, line: &[u8], metadata: &[(&str, &str)]) -> Vec<u8> {
    let mut entry = Vec::new();
    let mut time = vec![8];
    put_varint(&mut time, seconds as u64);
    time.extend([16, 7]);
    put_bytes(&mut entry, 1, &time);
    put_bytes(&mut entry, 2, line);
    for (name, value) in metadata {
        let mut pair = Vec::new();
        put_bytes(&mut pair, 1, name.as_bytes());
        put_bytes(&mut pair, 2, value.as_bytes());
        put_bytes(&mut entry, 3, &pair);
    }
    entry
}

fn protobuf_push(streams: &[(&str, &[Vec<u8>])]) -> Vec<u8> {
    let mut push = Vec::new();
    for (labels, entries) in streams {
        let mut stream = Vec::new();
        put_bytes(&mut stream, 1, labels.as_bytes());
        for entry in *entries {
            put_bytes(&mut stream, 2, entry);
        }
        put_bytes(&mut push, 1, &stream);
    }
    push
}

#[test]
fn json_is_read_as_clients_send_it() {
    let table: [(&str, &[&str]); 11] = [
        (
            r#"{"stream":{"b":"2","a":"1"},"values":[["5","x",{"user":"ann"}],["4","y"]]}"#,
            &["a=1,b=2: 5 x user=ann; 4 y"],
        ),
        (r#" { "values" : [ [ 5 , "a\"\u00e9\ud83d" ] ] , "stream" : { "n" : 1 } } "#, &["n=1: 5 a\"é\u{fffd}"]),
        (
            r#"{"labels":"{a=\"1\"}","entries":[{"ts":"1970-01-01T01:00:01.5+01:00","line":"x"}]}"#,
            &["a=1: 1500000000 x"],
        ),
        (
            r#"{"stream":{"a":"1"},"values":[["1.5e3",{"k":1},{"n":2,"o":{"p":true}}]]}"#,
            &[r#"a=1: 1500 {"k":1} n=2 o={"p":true}"#],
        ),
        (
            r#"{"stream":{"a":"1"},"values":[["5","x",[]],["6","",null],["7","z",{"k":"1","k":"2"}]]}"#,
            &["a=1: 5 x; 6 ; 7 z k=2"],
        ),
        (r#"{"stream":{"a":"1","e":"","__tenant_id__":"t"},"values":[["5","x"]]}"#, &["a=1: 5 x"]),
        (r#"{"stream":{"a":"1"},"values":[]},{"stream":{"a":"2"},"values":null}"#, &[]),
        (
            r#"{"stream":{"a":"1"},"values":[["1","x"]]},{"stream":{"a":"2"},"values":[["2","y"]]},
               {"stream":{"a":"1"},"values":[["3","z"]]}"#,
            &["a=1: 1 x; 3 z", "a=2: 2 y"],
        ),
        (
            r#"{"stream":{"level":"WARNING"},"values":[["1","x"],["2","y",{"severity":"err"}],
               ["3","z",{"detected_level":"info","level":"debug"}]]}"#,
            &["level=WARNING: 1 x <warn>; 2 y severity=err <error>; 3 z level=debug <info>"],
        ),
        (
            r#"{"values":[["1","x",{"span_id":"1f1f1f1f1f1f1f1f"}],["2","y",{"span_id":"1F1F1F1F1F1F1F1F"}]]}"#,
            &[": 1 x <1f1f1f1f1f1f1f1f>; 2 y span_id=1F1F1F1F1F1F1F1F"],
        ),
        (
            r#"{"stream":{"a":"1"},"values":[["soon","x"],["-5","x"],[null,"x"]]}"#,
            &["a=1: 9000 x original_timestamp=soon; 9001 x original_timestamp=-5; 9002 x"],
        ),
    ];
    for (json, expected) in table {
        assert_eq!(shown(Format::Json, &streams(json)), expected, "{json}");
    }
}

#[test]
fn a_bad_entry_or_stream_is_skipped_with_its_position_and_the_others_are_kept() {
    let pairs: Vec<String> = (0..=METADATA_PAIRS_MAX).map(|number| format!(r#""k{number}":"v""#)).collect();
    let json = format!(
        r#"{{"labels":"{{a=1}}","values":[["1","x"],["2","x"]]}}, 7,
           {{"stream":{{"a":"1"}},"values":[["1"],["2","kept"],"x",["3","x",{{{}}}],["4","too"]]}},
           {{"stream":{{"a":"{}"}},"values":[["1","x"]]}}"#,
        pairs.join(","),
        "x".repeat(20_000)
    );
    let found = shown(Format::Json, &streams(&json));
    let expected = [
        "a=1: 2 kept; 4 too",
        "2 invalid_label: stream 1: invalid labels: expected a value in double quotes at character 4",
        "1 label_limit: stream 4: the labels have more than 16384 bytes",
        "1 metadata_limit: stream 3, entry 4: ",
        "3 malformed: stream 2: a stream must be an object",
    ];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    for (found, expected) in found.iter().zip(expected) {
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn a_push_whose_streams_cannot_be_found_is_an_error() {
    let table: [(Format, &[u8], &str); 5] = [
        (Format::Json, br#"{"streams":[{"stream":{},"values":[["1","x"] ["2","y"]]}]}"#, "at line 1 column 46"),
        (Format::Json, b"", "not valid JSON"),
        (Format::Json, br#"{"stream":{"a":"1"},"values":[["1","x"]]}"#, "no array `streams`"),
        (Format::Json, b"[]", "no array `streams`"),
        (Format::Protobuf, b"\x0a\x05ab", "not a PushRequest"),
    ];
    for (format, body, expected) in table {
        let why = decoded(&LokiReceiver::default(), format, body, 1 << 20).err().unwrap_or_default();
        assert!(why.contains(expected), "{}: {why}", body.escape_ascii());
    }
}

#[test]
fn protobuf_keeps_labels_times_and_metadata() {
    let mut broken = protobuf_entry(2, b"lost", &[("of", "the broken entry")]);
    broken.extend(b"\x12\x7f");
    let entries = [protobuf_entry(1, b"x", &[("user", "ann")]), broken, protobuf_entry(-1, b"y", &[])];
    let push = protobuf_push(&[(r#"{b="\"2\"", a="1"}"#, &entries), ("{a", &entries[..1])]);
    let found = shown(Format::Protobuf, &push);
    assert_eq!(found[0], r#"a=1,b="2": 1000000007 x user=ann; 9001 y original_timestamp=-999999993"#);
    assert!(found[1].starts_with("1 invalid_label: stream 2: "), "{found:?}");
    assert!(found[2].starts_with("1 malformed: stream 1, entry 2: "), "{found:?}");
}

#[test]
fn the_settings_override_labels_drop_streams_and_replace_times() {
    let drop = Relabel {
        source_labels: vec!["via".into(), "app".into()],
        regex: "edge;noisy".into(),
        action: RelabelAction::Drop,
        ..Relabel::default()
    };
    let labels = [("via".to_owned(), "edge".to_owned())].into();
    let config = LokiReceiver { labels, relabel: vec![drop], time: TimeSource::Receipt, ..LokiReceiver::default() };
    let json =
        r#"{"stream":{"via":"me"},"values":[["1","x"],["1","x"]]},{"stream":{"app":"noisy"},"values":[["1","x"]]}"#;
    assert_eq!(shown_with(&config, Format::Json, &streams(json)), ["via=edge: 9000 x; 9001 x", "1 dropped"]);
    assert_eq!(shown_with(&config, Format::Lines, b"a\r\n\n b"), ["via=edge: 9000 a; 9001  b"]);
}

#[test]
fn tiny_entries_and_many_streams_cannot_exceed_the_capacity() {
    let many: Vec<String> = (0..200).map(|number| format!(r#"{{"stream":{{"n":{number}}},"values":[]}}"#)).collect();
    for (format, body) in [(Format::Lines, b"a\n".repeat(5_000)), (Format::Json, streams(&many.join(",")))] {
        let within = |capacity| decoded(&LokiReceiver::default(), format, &body, capacity).expect("the push is valid");
        assert!(within(4 * body.len()).is_none(), "{format:?}");
        assert!(within(1 << 20).is_some_and(|decoded| decoded.bytes > 4 * body.len()), "{format:?}");
    }
}

#[test]
#[ignore = "slow"]
fn damaged_pushes_never_panic_and_yield_only_valid_records() {
    let entries = [protobuf_entry(1, b"x", &[("user", "ann"), ("span_id", "1f1f1f1f1f1f1f1f")]), Vec::new()];
    let json = r#"{"stream":{"a":"1"},"values":[["5","x\n",{"u":"a"}]]},{"labels":"{a=\"1\"}","entries":[{"line":1}]}"#;
    let seeds = [(Format::Protobuf, protobuf_push(&[(r#"{a="\x41"}"#, &entries)])), (Format::Json, streams(json))];
    let mut random = fastrand::Rng::with_seed(31);
    for (format, mut body) in seeds.iter().cycle().take(20_000).cloned() {
        for _ in 0..random.usize(1..4) {
            let to = random.usize(..body.len());
            let from = random.usize(..body.len());
            body[to] = if random.bool() { random.u8(..) } else { body[from] };
        }
        let capacity = random.usize(..4_000);
        let Ok(Some(decoded)) = decoded(&LokiReceiver::default(), format, &body, capacity) else { continue };
        assert!(decoded.bytes <= capacity, "{}", body.escape_ascii());
        let mut parts = decoded.streams.iter().flat_map(|stream| &stream.parts);
        assert!(parts.all(|part| stored::check(part).is_ok()), "{}", body.escape_ascii());
    }
}

#[test]
fn a_time_in_another_unit_is_converted_and_an_impossible_one_is_replaced() {
    const SECOND: u64 = 1_000_000_000;
    let now = 1_772_359_200 * SECOND;
    let cache = LabelCache::new(LokiReceiver::default().label_keys().compile("").expect("the rules are valid"));
    let times = ["1772359140", "1772359140000", "1772359140000000", "1772359140000000000", "86400"];
    let values = times.map(|time| format!(r#"["{time}","x"]"#)).join(",");
    let body = streams(&format!(r#"{{"stream":{{"a":"b"}},"values":[{values}]}}"#));
    let mut writer = Writer::new(&cache, TimeSource::Sender, now, 1 << 20);
    decode(Format::Json, &body, &mut writer).unwrap();
    let decoded = writer.finish().expect("the capacity is sufficient");
    let shown = |record: logs::record::Record<'_>| (record.at, record.metadata.get(b"original_timestamp").is_some());
    let found: Vec<_> = stored::records(&decoded.streams[0].parts[0]).map(shown).collect();
    let sent = now - 60 * SECOND;
    assert_eq!(found, [(sent, true), (sent + 1, true), (sent + 2, true), (sent, false), (now + 4, true)]);
}

#[test]
fn a_text_that_is_not_utf_8_has_the_charset_of_the_request_or_latin_1() {
    let encoding = |content_type: &'static str, text: &[u8]| {
        let headers =
            http::HeaderMap::from_iter([(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type))]);
        super::protocol::other_encoding(&headers, text).map(|encoding| encoding.name())
    };
    assert_eq!(encoding("application/json; charset=gbk", b"\xd3\xc3"), Some("GBK"));
    assert_eq!(encoding("application/json", b"Ger\xe4t"), Some("windows-1252"));
    assert_eq!(encoding("application/json; charset=gbk", "ä".as_bytes()), None);
    assert_eq!(encoding("application/json", b"\xc3\xa4 is cut: \xc3"), None);
}
