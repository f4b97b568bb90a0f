//! Whatever frames are written, the same records are read.

use super::footer::{Footer, TAIL_BYTES};
use super::{FileWriter, Frames, RecordReader, Unreadable};
use bytes::Bytes;
use logs::cri::Stream;
use logs::record::{Fields, Record, stored};
use model::envelope::{self, FileRef, FrameKind, IntakeMetadata};
use model::signal::Signal;
use model::wire::{self, put_bytes};
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, span};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use store::frame_codec;
use wal::Frame;

const RECEIVED_AT: u64 = 1_772_334_000_000_000_000;

fn frame(kind: FrameKind, file: Option<FileRef>, raw: &[u8]) -> Frame {
    let intake_meta = IntakeMetadata { received_at: RECEIVED_AT, file, ..IntakeMetadata::default() };
    Frame { payload: [&envelope::header(kind, &intake_meta), raw].concat().into(), items: 1, ..Frame::default() }
}

/// Returns a request with one resource and one scope, whose schema URLs follow their children.
fn request(records: &[Vec<u8>]) -> Vec<u8> {
    let [mut scope, mut resource, mut request] = Default::default();
    put_bytes(&mut scope, 1, b"\x0a\x03lib");
    for record in records {
        put_bytes(&mut scope, 2, record);
    }
    put_bytes(&mut scope, 3, b"scope-schema");
    put_bytes(&mut resource, 1, b"");
    put_bytes(&mut resource, 2, &scope);
    put_bytes(&mut resource, 3, b"resource-schema");
    put_bytes(&mut request, 1, &resource);
    request
}

fn write(signal: Signal, frames: &[Frame]) -> Bytes {
    let mut writer = FileWriter::new(signal);
    let mut reader = RecordReader::new(signal, Default::default());
    for frame in frames {
        reader.read(frame, "", &mut |group, record| _ = writer.add(group, record)).unwrap();
    }
    writer.finish().unwrap()
}

fn footer(signal: Signal, file: &Bytes) -> Result<Footer, Unreadable> {
    let size = file.len() as u64;
    let range = Footer::locate(size, &file[(size - TAIL_BYTES) as usize..])?;
    Footer::decode(signal, size, &file[range.start as usize..range.end as usize])
}

/// Returns the records of each frame as they are encoded.
fn read(signal: Signal, file: &Bytes) -> Result<Vec<Bytes>, Unreadable> {
    let footer = footer(signal, file)?;
    let range = &footer.groups[0].bytes;
    let frames = Frames::new(signal, &footer, 0, file.slice(range.start as usize..range.end as usize))?;
    frames.map(|frame| Ok(frame_codec::open(&frame?).unwrap().raw)).collect()
}

fn assert_survives(signal: Signal, records: &[Vec<u8>]) {
    let kind = if signal == Signal::Logs { FrameKind::OtlpLogs } else { FrameKind::OtlpTraces };
    let request = request(records);
    assert_eq!(read(signal, &write(signal, &[frame(kind, None, &request)])).unwrap(), [request]);
}

#[test]
fn the_copy_of_the_summaries_equals_the_footer_or_is_ignored() {
    let file = write(Signal::Logs, &[frame(FrameKind::OtlpLogs, None, &request(&[Vec::new()]))]);
    let size = file.len() as u64;
    let end = Footer::locate(size, &file[(size - TAIL_BYTES) as usize..]).unwrap().start as usize;
    assert_eq!(super::decode_copy(size, &file[..end]), Some(footer(Signal::Logs, &file).unwrap().groups));

    for at in end - super::copy_bytes(&file[..end]).unwrap() as usize..end {
        let mut damaged = file[..end].to_vec();
        damaged[at] ^= 1;
        assert_eq!(super::decode_copy(size, &damaged), None, "{at}");
    }
}

fn any_value() -> impl Strategy<Value = AnyValue> {
    let list = |n| Value::ArrayValue(ArrayValue { values: vec![AnyValue { value: Some(Value::IntValue(n)) }] });
    let value = prop_oneof![
        ".{0,200}".prop_map(Value::StringValue),
        any::<bool>().prop_map(Value::BoolValue),
        any::<i64>().prop_map(Value::IntValue),
        any::<u64>().prop_map(|bits| Value::DoubleValue(f64::from_bits(bits))),
        prop_oneof![Just(-0.0), Just(f64::INFINITY), Just(1e21), Just(0.1)].prop_map(Value::DoubleValue),
        vec(any::<u8>(), 0..9).prop_map(Value::BytesValue),
        any::<i64>().prop_map(list),
    ];
    proptest::option::of(value).prop_map(|value| AnyValue { value })
}

fn attributes() -> impl Strategy<Value = Vec<KeyValue>> {
    let pair = ("[a-c]{0,2}", proptest::option::of(any_value()));
    vec(pair.prop_map(|(key, value)| KeyValue { key, value, ..KeyValue::default() }), 0..5)
}

fn time() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), RECEIVED_AT..RECEIVED_AT + 9, any::<u64>()]
}

fn id() -> impl Strategy<Value = Vec<u8>> {
    vec(any::<u8>(), 0..17)
}

prop_compose! {
    fn log_record()(
        times in [time(), time()], severity_number in -1..300, severity_text in "[A-C]{0,2}",
        body in proptest::option::of(any_value()), attributes in attributes(), ids in [id(), id()], flags in 0..600u32,
    ) -> Vec<u8> {
        let ([time_unix_nano, observed_time_unix_nano], [trace_id, span_id]) = (times, ids);
        LogRecord {
            time_unix_nano, observed_time_unix_nano, severity_number, event_name: severity_text.clone(), severity_text,
            body, attributes, dropped_attributes_count: flags % 2, flags, trace_id, span_id,
        }.encode_to_vec()
    }
}

prop_compose! {
    fn span()(
        times in [time(), time()], kind in 0..8, name in "[A-C]{0,2}", attributes in attributes(), ids in [id(), id()],
        status in proptest::option::of((0..4, "[A-C]{0,2}")), events in vec((time(), attributes()), 0..3),
        links in vec((id(), attributes()), 0..3), flags in 0..2u32,
    ) -> Vec<u8> {
        let ([start_time_unix_nano, end_time_unix_nano], [trace_id, span_id]) = (times, ids);
        let event = |(time_unix_nano, attributes)| span::Event { time_unix_nano, attributes, ..Default::default() };
        let link = |(trace_id, attributes)| span::Link { trace_id, attributes, flags, ..Default::default() };
        Span {
            start_time_unix_nano, end_time_unix_nano, kind, trace_state: name.clone(), name, attributes, trace_id,
            span_id, flags, status: status.map(|(code, message)| Status { code, message }),
            events: events.into_iter().map(event).collect(), links: links.into_iter().map(link).collect(),
            ..Span::default()
        }.encode_to_vec()
    }
}

prop_compose! {
    fn line()(
        at in time(), text in prop_oneof![".{0,20}".prop_map(String::into_bytes), vec(any::<u8>(), 0..4)],
        flags in any::<[bool; 4]>(), fields in [vec(("[a-c]", "[a-c]?"), 0..3), vec(("[a-c]", "[a-c]?"), 0..3)],
    ) -> Record<'static> {
        let [labels, metadata] = fields.map(|pairs| {
            let mut fields = Fields::default();
            for (name, value) in pairs {
                fields.set(name.as_bytes(), value.as_bytes());
            }
            fields
        });
        Record {
            at, text: text.into(), stream: Some(Stream::Stderr), cut: flags[0], labels, metadata,
            trace_id: flags[1].then_some([7; 16]), span_id: flags[2].then_some([0; 8]),
            parsed_level: flags[3].then_some("warn"), has_time_of_receipt: false,
        }
    }
}

/// Changes some bytes, and appends a part of the record, which repeats fields or cuts one.
fn mutate(mut record: Vec<u8>, changes: &[(usize, u8)], repeated: usize) -> Vec<u8> {
    record.extend_from_within(..repeated.min(record.len()));
    for (at, byte) in changes {
        let at = at % record.len().max(1);
        record.splice(at..record.len().min(at + 1), [*byte]);
    }
    record
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn log_records_keep_their_bytes(records in vec(log_record(), 1..20)) {
        assert_survives(Signal::Logs, &records);
    }

    #[test]
    fn spans_keep_their_bytes(records in vec(span(), 1..10)) {
        assert_survives(Signal::Traces, &records);
    }

    #[test]
    fn malformed_records_keep_their_bytes(
        records in vec((log_record(), span(), vec(any::<(usize, u8)>(), 0..3), 0..400usize), 1..10),
    ) {
        let logs = records.iter().map(|(log, _, changes, repeated)| mutate(log.clone(), changes, *repeated));
        assert_survives(Signal::Logs, &Vec::from_iter(logs));
        let spans = records.iter().map(|(_, span, changes, repeated)| mutate(span.clone(), changes, *repeated));
        assert_survives(Signal::Traces, &Vec::from_iter(spans));
    }

    #[test]
    fn lines_of_files_keep_their_bytes(lines in vec(line(), 1..20)) {
        let mut raw = Vec::new();
        for line in &lines {
            stored::write(&mut raw, line);
        }
        let file = write(Signal::Logs, &[frame(FrameKind::LogRecords, Some(FileRef::default()), &raw)]);
        prop_assert_eq!(read(Signal::Logs, &file).unwrap(), [raw]);
    }
}

/// The stages of `process` write such lengths.
#[test]
fn padded_lengths_are_kept_without_a_second_copy_of_the_record() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut record = |is_padded| {
        let text = String::from_iter((0..200).map(|_| random.alphanumeric()));
        let body = AnyValue { value: Some(Value::StringValue(text)) }.encode_to_vec();
        let mut record = Vec::new();
        if is_padded {
            let start = wire::open(&mut record, 5);
            record.extend(body);
            wire::close(&mut record, start);
        } else {
            put_bytes(&mut record, 5, &body);
        }
        record
    };
    let [plain, padded] = [false, true].map(|is_padded| Vec::from_iter((0..200).map(|_| record(is_padded))));
    assert_survives(Signal::Logs, &padded);

    let size = |records| write(Signal::Logs, &[frame(FrameKind::OtlpLogs, None, &request(records))]).len();
    assert!(size(&padded) < size(&plain) * 11 / 10);
}

#[test]
fn the_bloom_filter_has_every_trace_and_few_others() {
    let id = |number: u128| (number * 0x9e37_79b9_7f4a_7c15).to_be_bytes();
    let record = |number| LogRecord { trace_id: id(number).into(), ..LogRecord::default() }.encode_to_vec();
    let request = request(&Vec::from_iter((1..=2000).map(record)));
    let file = write(Signal::Logs, &[frame(FrameKind::OtlpLogs, None, &request)]);

    let filter = footer(Signal::Logs, &file).unwrap().groups[0].traces.clone();
    let has = |number: &u128| {
        let range = filter.bytes_for(&[id(*number)]).unwrap();
        assert_eq!(range.end - range.start, 32);
        filter.may_have_any(&[id(*number)], range.start, &file[range.start as usize..range.end as usize])
    };
    assert!((1..=2000).all(|number| has(&number)));
    assert!((2001..=4000).filter(has).count() < 20);
}

#[test]
fn a_changed_byte_never_changes_a_record() {
    let body = Some(AnyValue { value: Some(Value::StringValue("payment refused".into())) });
    let request = request(&[LogRecord { body, ..LogRecord::default() }.encode_to_vec()]);
    let file = write(Signal::Logs, &[frame(FrameKind::OtlpLogs, None, &request)]);
    let needed = footer(Signal::Logs, &file).unwrap().groups[0].bytes.clone();

    for at in (needed.start..needed.end).step_by(13) {
        let mut changed = file.to_vec();
        changed[at as usize] ^= 1;
        assert_eq!(read(Signal::Logs, &changed.into()), Err(Unreadable::Damaged));
    }
    assert_eq!(read(Signal::Logs, &file.slice(..file.len() - 1)), Err(Unreadable::Damaged));
    assert_eq!(read(Signal::Traces, &file), Err(Unreadable::Foreign));
}
