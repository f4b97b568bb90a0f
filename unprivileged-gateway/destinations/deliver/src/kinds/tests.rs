//! Encoding in rounds yields every record once, whatever its kind and however often it is repeated.

use super::loki::LokiEncoders;
use super::otlp::protocol::REQUEST_BYTES;
use super::otlp::series::SeriesAsOtlp;
use crate::kinds::loki::StreamRates;
use crate::push::Push;
use crate::transform::*;
use bytes::Bytes;
use config::Compression;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use model::attributes;
use model::envelope::{self, FileRef, FrameKind, IntakeMetadata};
use model::signal::Signal;
use model::wire::put_bytes;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use store::frame_codec;
use wal::{DestinationId, Frame};

fn value(text: String) -> Option<AnyValue> {
    Some(AnyValue { value: Some(Value::StringValue(text)) })
}

/// Returns a frame of `records` lines under a resource with `padding` bytes, which are sent with each line.
fn frame(seq: u64, records: u32, padding: usize) -> Frame {
    let attribute = KeyValue { key: "padding".into(), value: value("x".repeat(padding)), ..KeyValue::default() };
    let line = |i| LogRecord { body: value(format!("line {seq}/{i}")), time_unix_nano: 1, ..LogRecord::default() };
    let request = ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            resource: Some(Resource { attributes: vec![attribute], ..Resource::default() }),
            scope_logs: vec![ScopeLogs { log_records: (0..records).map(line).collect(), ..ScopeLogs::default() }],
            ..ResourceLogs::default()
        }],
    };
    let mut payload = envelope::header(FrameKind::OtlpLogs, &IntakeMetadata::default());
    request.encode(&mut payload).expect("writing to a vector cannot fail");
    Frame {
        seq,
        epoch: wal::Epoch { counter: 1, random: 1 },
        items: records,
        codec: wal::Codec::Raw,
        raw_len: payload.len() as u32,
        hops: 0,
        appended_at: 1,
        origin: None,
        done: Vec::new(),
        items_before: 0,
        hash: 0,
        payload: payload.into(),
        original: None,
        location: None,
    }
}

fn loki() -> LokiEncoders {
    loki_on(1)
}

fn loki_on(cores: usize) -> LokiEncoders {
    let config = config::Loki {
        attribute_labels: None,
        url: "http://127.0.0.1:1/loki/api/v1/push".into(),
        tenant: None,
        external_labels: Default::default(),
        line: config::LineFormat::Body,
        limits: config::LokiLimits::default(),
        common: config::Common::default(),
    };
    LokiEncoders::new(crate::kinds::loki::encoder(&config, Default::default()), cores)
}

#[test]
fn a_request_that_expands_is_sent_in_rounds_with_every_record_once() {
    let mut to = loki();
    let frames = [frame(1, 3000, 4000), frame(2, 5, 10)];
    let id = DestinationId::new("loki", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let mut position = EncodePosition::new(Part { frames: 0..2, streams: None }, LineAssembler::new(1 << 20, 1 << 20));
    let mut rounds = 0;
    let mut items = 0;
    while let Some(round) =
        filter.loki(&mut to, &mut StreamRates::default(), &frames, &mut position, SpecialStreams::NONE)
    {
        assert!(round.rejected.is_empty() && round.surplus == 0);
        rounds += 1;
        items += round.pushes.iter().map(|p| p.items).sum::<u64>();
    }
    assert_eq!(items, 3005);
    assert!(rounds >= 3, "12 MB of lines should need at least 3 rounds, got {rounds}");
}

#[test]
fn a_deferred_stream_is_omitted() {
    let mut to = loki();
    let frames = [frame(1, 3, 10)];
    let id = DestinationId::new("loki", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let all = filter.loki(
        &mut to,
        &mut StreamRates::default(),
        &frames,
        &mut EncodePosition::new(Part { frames: 0..1, streams: None }, LineAssembler::new(1 << 20, 1 << 20)),
        SpecialStreams::NONE,
    );
    let streams: BTreeSet<String> =
        all.expect("there should be a round").pushes.into_iter().flat_map(|p| p.streams.to_vec()).collect();
    let mut position = EncodePosition::new(Part { frames: 0..1, streams: None }, LineAssembler::new(1 << 20, 1 << 20));
    let round = filter
        .loki(
            &mut to,
            &mut StreamRates::default(),
            &frames,
            &mut position,
            SpecialStreams { deferred: &streams, ..SpecialStreams::NONE },
        )
        .expect("there should be a round");
    assert!(round.pushes.iter().all(|p| p.items == 0), "{round:?}");
}

#[test]
fn frames_done_for_a_destination_are_not_sent_again() {
    let id = DestinationId::new("loki", "test");
    let labels = FileLabels::default();
    let mut done = frame(1, 3, 10);
    done.done.push(id.to_string());
    let frames = [done, frame(2, 4, 10)];
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let round = filter
        .otlp(
            None,
            Compression::None,
            &frames,
            &mut EncodePosition::new(Part { frames: 0..2, streams: None }, LineAssembler::new(1 << 20, 1 << 20)),
        )
        .expect("there should be a round");
    assert_eq!(round.pushes.iter().map(|p| p.items).sum::<u64>(), 4);
}

const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";

/// Returns a chunk of a container log at `offset`, received at `seconds`.
fn chunk(seq: u64, seconds: u64, offset: u64, raw: &str) -> Frame {
    let file =
        FileRef { root: "pods".into(), path: format!("shop_cart_{UID}/web/0.log"), offset, ..FileRef::default() };
    let intake_meta =
        IntakeMetadata { received_at: seconds * 1_000_000_000, file: Some(file), ..IntakeMetadata::default() };
    let mut payload = envelope::header(FrameKind::LogChunk, &intake_meta);
    payload.extend_from_slice(raw.as_bytes());
    Frame { items: raw.matches('\n').count() as u32, payload: payload.into(), ..frame(seq, 0, 0) }
}

fn record(tag: &str, text: &str) -> String {
    format!("2026-01-01T00:00:00.000000007Z stdout {tag} {text}\n")
}

/// Encodes all rounds, and returns the uncompressed pushes and the numbers of records and rounds.
fn sent(
    to: &mut LokiEncoders,
    filter: RecipientFilter<'_>,
    frames: &[Frame],
    position: &mut EncodePosition,
) -> (Vec<u8>, u64, usize) {
    let mut raw = Vec::new();
    let mut items = 0;
    let mut rounds = 0;
    while let Some(round) = filter.loki(to, &mut StreamRates::default(), frames, position, SpecialStreams::NONE) {
        assert!(round.rejected.is_empty());
        rounds += 1;
        items += round.pushes.iter().map(|p| p.items).sum::<u64>();
        for push in round.pushes {
            raw.extend(snap::raw::Decoder::new().decompress_vec(&push.body).expect("the push should be valid snappy"));
        }
    }
    (raw, items, rounds)
}

fn new_assembler() -> LineAssembler {
    LineAssembler::new(1 << 20, 1 << 20)
}

fn children(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    model::wire::Fields(message).filter_map(move |field| match field.expect("the message should be valid") {
        (found, model::wire::Value::Bytes(bytes)) if found == number => Some(bytes),
        _ => None,
    })
}

/// Returns the entries of each stream in order, the number of rounds, and the first frame of an unfinished line.
fn streams_on(cores: usize, frames: &[Frame]) -> (BTreeMap<String, Vec<u8>>, usize, Option<u64>) {
    let id = DestinationId::new("loki", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let mut position = EncodePosition::new(Part { frames: 0..frames.len(), streams: None }, new_assembler());
    let mut to = loki_on(cores);
    let mut streams = BTreeMap::<_, Vec<u8>>::new();
    let mut rounds = 0;
    while let Some(round) =
        filter.loki(&mut to, &mut StreamRates::default(), frames, &mut position, SpecialStreams::NONE)
    {
        rounds += 1;
        for push in round.pushes {
            let raw = snap::raw::Decoder::new().decompress_vec(&push.body).expect("the push should be valid snappy");
            let mut entries = 0;
            for (labels, stream) in push.streams.iter().zip(children(&raw, 1)) {
                entries += children(stream, 2).count() as u64;
                streams.entry(labels.clone()).or_default().extend(children(stream, 2).flatten());
            }
            assert_eq!(entries, push.items);
        }
    }
    assert_eq!(to.helpers_used(), if cores > 1 { cores } else { 0 });
    (streams, rounds, position.into_assembler().first_needed_frame())
}

#[test]
#[ignore = "slow"]
fn several_cores_give_each_stream_the_same_entries_as_one() {
    // With the padding, the first or the last section expands beyond its limit.
    for (padded, padding) in [(0, 10), (1, 4000), (58, 4000)] {
        let mut frames = Vec::new();
        let mut offset = 0;
        for seq in 0..60 {
            let lines: String = (0..300).map(|line| record("F", &format!("{seq}/{line} {}", "y".repeat(90)))).collect();
            // The last line of each chunk ends in the next one, so a line spans every boundary between sections.
            let text = lines + &record("P", &format!("begun in {seq} "));
            let next = match seq % 3 {
                1 => frame(seq, 1500, if seq == padded { padding } else { 10 }),
                _ => chunk(seq, 1, offset, &text),
            };
            offset += if seq % 3 == 1 { 0 } else { text.len() as u64 };
            frames.push(Frame { raw_len: next.payload.len() as u32, ..next });
        }
        let (expected, _, unfinished) = streams_on(1, &frames);
        assert_eq!((expected.len(), unfinished), (2, Some(59)));
        for cores in [2, 5] {
            let (streams, rounds, open) = streams_on(cores, &frames);
            assert!(streams == expected && open == unfinished, "{cores} cores, frame {padded} is padded");
            assert!(padding > 10 || rounds == 1, "{rounds} rounds");
        }
    }
}

#[test]
fn a_line_that_spans_batches_or_a_restart_is_sent_once_and_unchanged() {
    let texts = [record("P", "one "), record("P", "two "), record("F", "three") + &record("F", "next")];
    let mut frames = vec![frame(1, 2, 10)];
    let mut offset = 0;
    for (i, text) in texts.iter().enumerate() {
        frames.push(chunk(2 + i as u64, 1, offset, text));
        offset += text.len() as u64;
    }
    let id = DestinationId::new("loki", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let mut to = loki();
    let mut first = EncodePosition::new(Part { frames: 0..3, streams: None }, new_assembler());
    let (raw, items, _) = sent(&mut to, filter, &frames, &mut first);
    assert_eq!(items, 2, "the line is not yet complete: {}", String::from_utf8_lossy(&raw));
    let between = first.into_assembler();
    assert_eq!(between.first_needed_frame(), Some(2));
    let rest = || Part { frames: 3..4, streams: None };
    let (raw, items, _) = sent(&mut to, filter, &frames, &mut EncodePosition::new(rest(), between));
    assert_eq!(items, 2);
    let text = String::from_utf8_lossy(&raw);
    assert!(text.contains("one two three") && text.contains("next"), "{text}");
    // After a crash, reading resumes where the line began and skips the frames that were sent.
    let mut again = new_assembler();
    filter.skim(&mut again, &frames[1..3]);
    assert_eq!(sent(&mut loki(), filter, &frames, &mut EncodePosition::new(rest(), again)).0, raw);
}

#[test]
fn a_chunk_of_empty_lines_is_sent_in_rounds() {
    let frames = [chunk(1, 1, 0, &"\n".repeat(200_000)), chunk(2, 1, 200_000, "x\n")];
    let id = DestinationId::new("loki", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let (_, items, rounds) = sent(
        &mut loki(),
        filter,
        &frames,
        &mut EncodePosition::new(Part { frames: 0..2, streams: None }, new_assembler()),
    );
    assert_eq!(items, 200_001);
    assert!(rounds >= 4, "{rounds}");
    let mut position = EncodePosition::new(Part { frames: 0..2, streams: None }, new_assembler());
    let mut items = 0;
    while let Some(round) = filter.otlp(None, Compression::None, &frames, &mut position) {
        items += round.pushes.iter().map(|p| p.items).sum::<u64>();
        assert!(round.pushes.iter().map(|p| p.body.len()).sum::<usize>() < 2 * PUSH_BYTES + REQUEST_BYTES);
    }
    assert_eq!(items, 200_001);
}

#[test]
fn an_otlp_destination_gets_lines_of_files_as_requests_between_the_others() {
    let frames = [frame(1, 2, 10), chunk(2, 1, 0, &record("F", "level=warn a")), frame(3, 1, 10)];
    let id = DestinationId::new("otlp", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let round = filter
        .otlp(
            None,
            Compression::None,
            &frames,
            &mut EncodePosition::new(Part { frames: 0..3, streams: None }, new_assembler()),
        )
        .expect("there should be a round");
    assert_eq!((round.pushes.len(), round.pushes[0].items), (1, 4));
    let read = ExportLogsServiceRequest::decode(&round.pushes[0].body[..]).expect("the push should be a valid request");
    let records: Vec<_> = read.resource_logs.iter().flat_map(|r| &r.scope_logs).flat_map(|s| &s.log_records).collect();
    assert_eq!(records.len(), 4);
    assert_eq!((records[2].severity_number, records[2].time_unix_nano), (13, 1_767_225_600_000_000_007));
}

#[test]
fn a_line_that_stays_open_is_closed_by_any_later_frame_after_five_seconds() {
    let mut late = frame(2, 1, 10);
    let intake_meta = IntakeMetadata { received_at: 9_000_000_000, ..IntakeMetadata::default() };
    let (_, _, raw) = envelope::decode(&late.payload).expect("failed to decode the envelope");
    late.payload = [envelope::header(FrameKind::OtlpLogs, &intake_meta), raw.to_vec()].concat().into();
    let frames = [chunk(1, 1, 0, &record("P", "begun")), late];
    let id = DestinationId::new("loki", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let mut position = EncodePosition::new(Part { frames: 0..2, streams: None }, new_assembler());
    let (raw, items, _) = sent(&mut loki(), filter, &frames, &mut position);
    assert!(items == 2 && String::from_utf8_lossy(&raw).contains("begun"));
    assert_eq!(position.into_assembler().first_needed_frame(), None);
}

/// Returns a frame of `resources` resources, each with one span whose name has `padding` bytes. Every other resource
/// belongs to a known pod.
#[test]
fn a_line_that_a_compressed_request_closes_is_not_replaced_by_that_request() {
    let id = DestinationId::new("otlp", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Logs, files: &labels };
    let mut request = frame(2, 3, 10);
    let decoded = frame_codec::open(&request).unwrap();
    let late = IntakeMetadata { received_at: u64::MAX, ..decoded.intake_meta };
    request.payload = [&model::envelope::header(decoded.kind, &late), &decoded.raw[..]].concat().into();
    request.original = Some(Bytes::from_static(b"\x1f\x8b"));
    let frames = [chunk(1, 0, 0, &record("P", "open")), request];
    let mut position = EncodePosition::new(Part { frames: 0..2, streams: None }, new_assembler());
    let round = filter.otlp(None, Compression::Gzip, &frames, &mut position).unwrap();
    let pushes: Vec<_> = round.pushes.iter().map(|push| (push.items, push.original.is_some())).collect();
    assert_eq!(pushes, [(1, false), (3, true)]);
}

#[test]
fn the_items_of_translated_series_are_their_records_and_the_surplus() {
    let mut scrape = Vec::new();
    for name in ["up", "target_info"] {
        let mut series = Vec::new();
        put_bytes(&mut series, 1, &[b"\x0a\x08__name__\x12", &[name.len() as u8][..], name.as_bytes()].concat());
        put_bytes(&mut series, 2, &[&[0x09][..], &1_f64.to_le_bytes(), &[0x10, 1]].concat());
        put_bytes(&mut scrape, 1, &series);
    }
    let payload = [model::envelope::header(FrameKind::Series, &IntakeMetadata::default()), scrape].concat();
    let frames = [Frame::unstored(payload.into(), 2)];
    let id = DestinationId::new("otlp", "test");
    let filter = RecipientFilter { id: &id, signal: Signal::Metrics, files: &FileLabels::default() };
    let mut position = EncodePosition::new(Part { frames: 0..1, streams: None }, new_assembler());
    let round = filter.otlp(Some(&mut SeriesAsOtlp::default()), Compression::None, &frames, &mut position).unwrap();
    assert_eq!((round.pushes[0].items, round.surplus), (1, -1), "`target_info` becomes attributes");
}

fn traces(seq: u64, resources: usize, padding: usize) -> Frame {
    use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
    let span = Span { name: "x".repeat(padding), ..Span::default() };
    let spans = ResourceSpans {
        scope_spans: vec![ScopeSpans { spans: vec![span], ..ScopeSpans::default() }],
        ..ResourceSpans::default()
    };
    let mut table = attributes::ResourceAttributesBuilder::default();
    let mut pod = Vec::new();
    attributes::put(&mut pod, "k8s.pod.name", "cart-7d9f");
    let pod = table.add(pod);
    for i in 0..resources {
        table.next(if i % 2 == 0 { pod } else { 0 });
    }
    let mut payload = envelope::header(
        FrameKind::OtlpTraces,
        &IntakeMetadata { resources: table.finish(), ..IntakeMetadata::default() },
    );
    ExportTraceServiceRequest { resource_spans: vec![spans; resources] }
        .encode(&mut payload)
        .expect("writing to a vector cannot fail");
    Frame { items: resources as u32, payload: payload.into(), ..frame(seq, 1, 1) }
}

#[test]
fn pod_attributes_are_added_and_an_oversized_request_is_split_between_resources() {
    use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
    let id = DestinationId::new("otlp", "test");
    let labels = FileLabels::default();
    let filter = RecipientFilter { id: &id, signal: Signal::Traces, files: &labels };
    // The second frame has 12 MB, which needs several requests and more than one round.
    let frames = [traces(1, 2, 10), traces(2, 120, 100_000), traces(3, 1, 10)];
    let rounds = || {
        let mut position =
            EncodePosition::new(Part { frames: 0..3, streams: None }, LineAssembler::new(1 << 20, 1 << 20));
        std::iter::from_fn(|| filter.otlp(None, Compression::None, &frames, &mut position)).collect::<Vec<PushBatch>>()
    };
    let pushes: Vec<Push> = rounds().into_iter().flat_map(|round| round.pushes).collect();
    assert!(pushes.iter().all(|push| push.body.len() <= REQUEST_BYTES), "a request exceeds the size limit");
    let mut named = Vec::new();
    for push in &pushes {
        let request = ExportTraceServiceRequest::decode(push.body.clone()).expect("the push should be a valid request");
        assert_eq!(push.items, request.resource_spans.len() as u64);
        named.extend(request.resource_spans.iter().map(|spans| {
            spans.resource.as_ref().map_or(0, |resource| {
                assert_eq!(resource.attributes[0].key, "k8s.pod.name");
                resource.attributes.len()
            })
        }));
    }
    let expected: Vec<usize> = [2, 120, 1].into_iter().flat_map(|n| (0..n).map(|i| 1 - i % 2)).collect();
    assert_eq!(named, expected);
    let again: Vec<Push> = rounds().into_iter().flat_map(|round| round.pushes).collect();
    assert!(pushes.iter().map(|p| &p.body).eq(again.iter().map(|p| &p.body)), "a retry should send the same bytes");
}
