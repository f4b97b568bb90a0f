//! Tests the decoders with fragmented, truncated, altered and random input.

use ipc::stacks::{Location, LocationKind, Mapping, Stack, StringTable, Table, UnwindEnd};
use ipc::*;
use proptest::prelude::*;

fn samples() -> Vec<(u64, Message, Vec<u8>)> {
    let hello = Hello {
        version: VERSION,
        start: [7; 16],
        boot: "b".into(),
        host: "h".into(),
        kernel: "6.18".into(),
        cpus: 2,
        hz: 97,
        features: vec![Feature { name: "cpu".into(), on: false, reason: "no BTF".into() }],
        can_keep: true,
        takes_delay: false,
        pods_on_request: false,
    };
    let opened = Opened {
        file: 3,
        root: Root::Files { name: "syslog".into() },
        path: b"/var/log/\xff\n".to_vec(),
        id: [200; 16],
        generation: 1,
        device: u64::MAX,
        inode: 5,
        length: 10,
        position: 4,
        rotated: true,
        container: None,
        text: Default::default(),
    };
    let status = Status {
        dropped_proof: vec![("BPF_MAP_CREATE".into(), true)],
        cpus: vec![CpuCount { cpu: 0, samples: 97 }],
        ..Status::default()
    };
    vec![
        (0, Message::Hello(hello), vec![]),
        (0, Message::Opened(opened.clone()), vec![]),
        (0, Message::Opened(Opened { root: Root::Pods, ..opened }), vec![]),
        (1, Message::LogBytes(LogBytes { file: 3, offset: 4, has_more: false }), b"one\ntwo\n".to_vec()),
        (0, Message::Closed(Closed { file: 3, end: 12, reason: "deleted".into() }), vec![]),
        (1, Message::Stacks(Stacks { samples: 2, ..Stacks::default() }), table().encode()),
        (0, Message::Status(Box::new(status)), vec![]),
    ]
}

fn table() -> Table {
    let mut strings = StringTable::default();
    let file = strings.number("/bin/x");
    let function = strings.number("main");
    let cut = strings.number("[truncated: gap]");
    let location = |address, mapping, function, kind| Location { address, mapping, function, file: 0, line: 0, kind };
    Table {
        strings: strings.into_list(),
        mappings: vec![Mapping { start: 1, limit: 2, offset: 0, file, build_id: 0 }],
        locations: vec![location(1, 1, function, LocationKind::User), location(0, 0, cut, LocationKind::Truncated)],
        stacks: vec![Stack { process: 0, count: 2, end: UnwindEnd::Gap, locations: vec![0, 1] }],
    }
}

fn wire() -> Vec<u8> {
    let mut out = Vec::new();
    for (seq, message, bulk) in samples() {
        write_frame(&mut out, seq, &message, &bulk).expect("the samples are within the limits");
    }
    out
}

/// Feeds `bytes` in chunks of `chunk_bytes`, and returns the frames up to the end or the first error.
fn read(bytes: &[u8], chunk_bytes: usize) -> (Vec<Frame>, Option<Malformed>, Decoder) {
    let mut decoder = Decoder::new();
    let mut frames = Vec::new();
    for mut part in bytes.chunks(chunk_bytes.max(1)) {
        loop {
            match decoder.feed(&mut part) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(e) => return (frames, Some(e), decoder),
            }
        }
    }
    (frames, None, decoder)
}

#[test]
fn every_message_round_trips_at_any_chunk_size() {
    let wire = wire();
    for chunk_bytes in [1, 7, 24, 1000, wire.len()] {
        let (frames, error, decoder) = read(&wire, chunk_bytes);
        assert_eq!(error, None);
        assert!(decoder.at_boundary());
        let got: Vec<_> = frames.into_iter().map(|f| (f.seq, f.message, f.bulk)).collect();
        assert_eq!(got, samples());
    }
}

#[test]
fn the_header_has_the_documented_layout() {
    let head = encode_head(0x0102, &Message::LogBytes(LogBytes { file: 1, offset: 2, has_more: false }), 5)
        .expect("the frame is within the limits");
    assert_eq!(&head[..8], b"BKD1\x03\x01\0\0");
    assert_eq!(head[8..12], (head.len() as u32 - 24).to_le_bytes());
    assert_eq!(&head[12..24], &[5, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0]);
    assert_eq!(&head[24..], b"\x82\xa4file\x01\xa6offset\x02");
}

#[test]
fn an_unknown_field_is_skipped() {
    let control = b"\x83\xa4file\x01\xa3new\x93\x01\xc0\xa1x\xa6offset\x02";
    let mut frame = encode_head(9, &Message::LogBytes(LogBytes { file: 0, offset: 0, has_more: false }), 0)
        .expect("the frame is within the limits");
    frame.truncate(24);
    frame[8..12].copy_from_slice(&(control.len() as u32).to_le_bytes());
    frame.extend_from_slice(control);
    let (frames, error, _) = read(&frame, 3);
    assert_eq!(error, None);
    assert_eq!(frames[0].message, Message::LogBytes(LogBytes { file: 1, offset: 2, has_more: false }));
}

/// Decodes only a header, after applying `change` to it.
fn header(change: impl FnOnce(&mut Vec<u8>)) -> Option<Malformed> {
    let mut h = encode_head(1, &Message::LogBytes(LogBytes { file: 1, offset: 2, has_more: false }), 5)
        .expect("the frame is within the limits");
    h.truncate(24);
    change(&mut h);
    read(&h, 24).1
}

#[test]
fn an_invalid_header_is_rejected_before_allocation() {
    assert_eq!(header(|_| {}), None);
    assert_eq!(header(|h| h[0] = b'X'), Some(Malformed::Magic(*b"XKD1")));
    assert_eq!(header(|h| h[4] = 7), Some(Malformed::Kind(7)));
    assert_eq!(header(|h| h[5] = 2), Some(Malformed::Version(2)));
    assert_eq!(header(|h| h[7] = 1), Some(Malformed::Reserved(256)));
    assert_eq!(header(|h| h[16] = 0), Some(Malformed::Seq { kind: 3, seq: 0 }));
    let long = |what, len, max| Some(Malformed::Length { what, len, max });
    assert_eq!(header(|h| h[10] = 2), long("control", 131_072 + 15, 65_536));
    assert_eq!(header(|h| h[12..16].fill(0xff)), long("bulk", u64::from(u32::MAX), 1_048_576));
    assert_eq!(
        header(|h| (h[4], h[12], h[16]) = (1, 1, 0)),
        long("bulk", 1, 0),
        "Hello, Opened, Closed and Status carry no bulk"
    );
}

#[test]
fn a_frame_above_the_limits_is_not_written() {
    let bytes = Message::LogBytes(LogBytes { file: 1, offset: 0, has_more: false });
    assert_eq!(encode_head(1, &bytes, 1 << 20).map(|_| ()), Ok(()));
    assert_eq!(encode_head(1, &bytes, (1 << 20) + 1), Err(TooLarge { what: "bulk", len: (1 << 20) + 1, max: 1 << 20 }));
    let closed = Message::Closed(Closed { file: 1, end: 0, reason: "x".repeat(70_000) });
    assert!(matches!(encode_head(0, &closed, 0), Err(TooLarge { what: "control", .. })));
    assert!(encode_head(0, &Message::Hello(Hello::default()), 1).is_err());
}

/// Decodes a Status frame with this control part. Every field of Status has a default.
fn status(control: &[u8]) -> Result<Message, Malformed> {
    let mut frame = b"BKD1\x06\x01\0\0".to_vec();
    frame.extend_from_slice(&(control.len() as u32).to_le_bytes());
    frame.extend_from_slice(&[0; 12]);
    frame.extend_from_slice(control);
    let (mut frames, error, _) = read(&frame, 4096);
    match error {
        Some(e) => Err(e),
        None => Ok(frames.remove(0).message),
    }
}

#[test]
fn a_control_part_is_exactly_one_map_of_limited_depth() {
    assert!(status(b"\x80").is_ok());
    let why = |c: &[u8]| match status(c) {
        Err(Malformed::Control { why, .. }) => why,
        other => panic!("{other:?}"),
    };
    assert_eq!(why(b""), "expected a MessagePack map");
    assert_eq!(why(b"\x90"), "expected a MessagePack map");
    assert_eq!(why(b"\x80\x80"), "trailing data of length 1");
    let nested = |levels: usize| {
        let mut c = b"\x81\xa1x".to_vec();
        c.extend(std::iter::repeat_n(0x91, levels));
        c.push(0xc0);
        c
    };
    assert!(status(&nested(CONTROL_DEPTH_MAX - 2)).is_ok());
    assert!(why(&nested(CONTROL_DEPTH_MAX)).contains("depth"), "{}", why(&nested(CONTROL_DEPTH_MAX)));
    assert!(why(&nested(60_000)).contains("depth"));
    // This list declares four billion entries.
    assert!(status(b"\x81\xa4lost\xdd\xff\xff\xff\xff").is_err());
}

#[test]
fn a_decoding_error_is_permanent() {
    let mut bytes = wire();
    bytes[0] = 0;
    let (frames, error, mut decoder) = read(&bytes, 24);
    assert!(frames.is_empty());
    let good = wire();
    assert_eq!(decoder.feed(&mut &good[..]).err(), error);
}

#[test]
fn a_table_round_trips_and_a_truncated_one_is_rejected() {
    let bytes = table().encode();
    assert_eq!(Table::decode(&bytes), Ok(table()));
    assert!(table().process_indexes_valid(1));
    assert!(!table().process_indexes_valid(0));
    for cut in 0..bytes.len() {
        assert!(Table::decode(&bytes[..cut]).is_err(), "{cut} bytes of {}", bytes.len());
    }
    let longer = [&bytes[..], b"x"].concat();
    assert_eq!(Table::decode(&longer), Err(stacks::Malformed::Trailing(1)));
}

#[test]
fn an_index_out_of_range_is_rejected() {
    let broken = |change: fn(&mut Table)| {
        let mut t = table();
        change(&mut t);
        Table::decode(&t.encode()).expect_err("the table must be rejected").to_string()
    };
    assert_eq!(broken(|t| t.stacks[0].locations[1] = 2), "location of stack 0 has invalid index 2");
    assert_eq!(broken(|t| t.locations[0].mapping = 2), "mapping of location 0 has invalid index 2");
    assert_eq!(broken(|t| t.locations[0].function = 9), "function of location 0 has invalid index 9");
    assert_eq!(broken(|t| t.locations[1].file = 4), "file of location 1 has invalid index 4");
    assert_eq!(broken(|t| t.mappings[0].build_id = 4), "build id of mapping 0 has invalid index 4");
    assert_eq!(broken(|t| t.mappings[0].file = 4), "file of mapping 0 has invalid index 4");
    assert_eq!(broken(|t| t.strings[0] = "x".into()), "string 0 of a stack table is not valid");
    assert!(broken(|t| t.stacks[0].locations = vec![0; 1025]).contains("1025 locations in a stack"));
}

#[test]
fn a_long_name_is_truncated_at_a_character_boundary() {
    let mut t = table();
    t.strings[2] = "é".repeat(20_000);
    let back = Table::decode(&t.encode()).expect("a long string is truncated when it is encoded");
    assert_eq!(back.strings[2], "é".repeat(stacks::STRING_BYTES_MAX / 2));
}

proptest! {
    #[test]
    fn random_input_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400), chunk_bytes in 1usize..50) {
        let _ = read(&bytes, chunk_bytes);
        let _ = Table::decode(&bytes);
        let _ = status(&[b"\x81\xa4lost", &bytes[..]].concat());
    }

    #[test]
    fn altered_frames_decode_identically_at_any_chunk_size(
        changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..4),
        chunk_bytes in 1usize..200,
    ) {
        let mut bytes = wire();
        for (at, value) in changes {
            let i = at.index(bytes.len());
            bytes[i] = value;
        }
        let a = read(&bytes, chunk_bytes);
let b = read(&bytes, bytes.len());
        prop_assert_eq!(&a.0, &b.0);
        prop_assert_eq!(&a.1, &b.1);
        prop_assert_eq!(a.2.at_boundary(), b.2.at_boundary());
    }

    #[test]
    fn altered_tables_are_rejected_or_have_valid_indexes(
        changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let mut bytes = table().encode();
        for (at, value) in changes {
            let i = at.index(bytes.len());
            bytes[i] = value;
        }
        if let Ok(t) = Table::decode(&bytes) {
            // The decoder guarantees valid indexes, so plain indexing must not panic.
            for s in &t.stacks {
                for l in &s.locations {
                    let l = t.locations[*l as usize];
                    let _ = (&t.strings[l.function as usize], &t.strings[l.file as usize]);
                    if l.mapping > 0 {
                        let m = t.mappings[l.mapping as usize - 1];
                        let _ = (&t.strings[m.file as usize], &t.strings[m.build_id as usize]);
                    }
                }
            }
            prop_assert_eq!(Table::decode(&t.encode()), Ok(t));
        }
    }
}
