//! Tests how frames get from the probe socket into the WAL, including repeats, overlaps, gaps and a full WAL.

use super::*;
use model::envelope::FrameKind as Envelope;
use store::intake::{FrameSink, IncomingFrame};
use telemetry::source::Source;

#[test]
fn frames_are_stored_in_order_and_acknowledged_after_the_sync() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    assert_eq!(connection.holds, [0, 0]);
    connection.open(3, 1, 0);
    let text: Vec<String> = (1..=50).map(|n| format!("line {n}\nand {n}\n")).collect();
    let mut offset = 0;
    for (n, piece) in text.iter().enumerate() {
        connection.bytes(n as u64 + 1, 3, offset, piece);
        offset += piece.len() as u64;
    }
    connection.close(3, offset);
    connection.stacks(1, 97);
    let mut held = [0; 2];
    while held != [50, 1] {
        let (index, seq) = connection.durable();
        held[index as usize] = seq;
    }
    assert_eq!(gateway.text(), text.concat());
    let held = gateway.held(Signal::Logs);
    let file = held[1].0.file.clone().expect("the frame has a file position");
    assert_eq!((file.root.as_str(), file.path.as_str()), ("pods", "ns_pod_uid/app/0.log"));
    assert_eq!((file.offset, file.end), (text[0].len() as u64, None));
    assert_eq!(held[1].0.enrichment, [("host.name".to_owned(), "machine".to_owned())]);
    let last =
        held.last().and_then(|(intake_meta, _)| intake_meta.file.clone()).expect("the frame has a file position");
    assert_eq!((last.offset, last.end.as_deref()), (offset, Some("deleted")));
    assert_eq!(gateway.telemetry.accepted_items(Signal::Logs), 100);

    let profiles = gateway.held(Signal::Profiles);
    let labels = |name: &str| profiles[0].0.enrichment.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str());
    assert_eq!(
        (labels("__name__"), labels("service_name"), labels("node")),
        (Some("process_cpu"), Some("ebpf/app"), Some("n1"))
    );
    let mut pprof = Vec::new();
    flate2::read::GzDecoder::new(&profiles[0].1[..]).read_to_end(&mut pprof).expect("the profile is gzipped");
    let profile = pprof::read(&pprof).expect("the profile is valid");
    assert_eq!((profile.period_ns, profile.samples[0].pid, profile.samples[0].count), (10_309_278, 7, 97));
    assert_eq!((profile.samples[0].end, profile.processes[0]), (UnwindEnd::Gap as u32, (7, "app")));
    gateway.end();
}

#[test]
fn an_empty_file_stores_nothing() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    connection.open(1, 1, 0);
    connection.close(1, 0);
    connection.open(2, 2, 0);
    connection.bytes(1, 2, 0, "x\n");
    connection.until(StreamId::Logs, 1);
    assert_eq!(gateway.held(Signal::Logs).len(), 1);
    gateway.end();
}

#[test]
fn frames_resent_on_a_new_connection_are_stored_once() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    connection.open(1, 1, 0);
    connection.bytes(1, 1, 0, "one\n");
    connection.bytes(2, 1, 4, "two\n");
    connection.until(StreamId::Logs, 2);
    // The probe behaves as if neither acknowledgement had arrived.
    drop(connection);
    let mut connection = probe.greet(1);
    connection.open(9, 1, 0);
    connection.bytes(1, 9, 0, "one\n");
    connection.bytes(2, 9, 4, "two\n");
    connection.bytes(3, 9, 8, "three\n");
    connection.until(StreamId::Logs, 3);
    assert_eq!(gateway.text(), "one\ntwo\nthree\n");
    gateway.end();
}

#[test]
fn bytes_that_overlap_stored_bytes_are_trimmed() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    connection.open(1, 1, 0);
    connection.bytes(1, 1, 0, "one\ntwo\n");
    connection.until(StreamId::Logs, 1);
    // A probe that has lost its positions restarts at offset 0, with other chunk boundaries.
    drop(connection);
    let mut connection = probe.greet(2);
    connection.open(1, 1, 0);
    connection.bytes(1, 1, 0, "one\n");
    connection.bytes(2, 1, 4, "two\nthree\nfour\n");
    connection.until(StreamId::Logs, 2);
    assert_eq!(gateway.text(), "one\ntwo\nthree\nfour\n");
    let offsets: Vec<u64> = gateway
        .held(Signal::Logs)
        .into_iter()
        .filter_map(|(intake_meta, _)| intake_meta.file.map(|f| f.offset))
        .collect();
    assert_eq!(offsets, [0, 8]);
    gateway.end();
}

#[test]
fn a_gap_is_declared_counted_and_passed() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    connection.open(1, 1, 0);
    connection.bytes(1, 1, 0, "one\n");
    connection.bytes(2, 1, 104, "after a hole\n");
    connection.stacks(4, 1);
    connection.stacks(6, 1);
    let mut held = [0; 2];
    while held != [2, 6] {
        let (index, seq) = connection.durable();
        held[index as usize] = seq;
    }
    let stats =
        gateway.telemetry.exposition(telemetry::Format::Classic, &Default::default()).expect("the metrics are encoded");
    let text = String::from_utf8(stats).expect("the text is UTF-8");
    assert!(text.contains("bulkhead_probe_gaps_total{stream=\"log_bytes\"} 100"), "{text}");
    assert!(text.contains("bulkhead_probe_gaps_total{stream=\"stacks\"} 4"), "{text}");
    let mark = gateway.storage.store.synced_watermark(Signal::Profiles, &wal::Stream::Stack([1; 16]));
    assert_eq!(mark.and_then(|m| m.contiguous_end()), Some(7), "nothing is requested again");
    gateway.end();
}

#[test]
fn an_invalid_window_is_skipped_and_does_not_block_the_next() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    let (head, table) = window(1, 5);
    connection.emit(1, &Message::Stacks(head), &table.encode()[1..]);
    connection.stacks(2, 7);
    connection.until(StreamId::Profiles, 2);
    assert_eq!(gateway.held(Signal::Profiles).len(), 1);
    drop(connection);
    assert_eq!(probe.greet(1).holds, [0, 2]);
    gateway.end();
}

/// Appends OTLP requests until the WAL is full.
fn fill(gateway: &Gateway) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("the runtime starts");
    loop {
        let frame = IncomingFrame {
            signal: Signal::Logs,
            kind: Envelope::OtlpLogs,
            items: 1,
            intake_meta: IntakeMetadata::default(),
            body: vec![vec![0; 1 << 20].into()],
            source: Source::OtlpHttp,
            origin: None,
        };
        if runtime.block_on(gateway.storage.intake.accept(frame)).is_err() {
            return;
        }
    }
}

#[test]
fn a_full_wal_keeps_the_probe_waiting_in_order_and_the_other_stream_continues() {
    let (_fixture, mut probe, gateway) = setup();
    fill(&gateway);
    let mut connection = probe.greet(1);
    connection.open(1, 1, 0);
    for n in 0..20u64 {
        connection.bytes(n + 1, 1, n * 4, &format!("{n:03}\n"));
    }
    connection.stacks(1, 1);
    assert_eq!(connection.durable(), (StreamId::Profiles, 1), "stacks do not wait for space in the logs' WAL");
    let refused = |g: &Gateway| g.telemetry.refused_by_reason(Signal::Logs)["full"];
    eventually("a refusal is counted", TIMEOUT, || refused(&gateway) > 0);
    assert_eq!(
        gateway.telemetry.sources().iter().map(|s| s.refused).max(),
        Some(1),
        "retries of a frame are not counted"
    );
    // Advancing the destination's cursor frees space.
    let log = &gateway.storage.store.log(Signal::Logs).expect("logs have a WAL").log;
    let loki = wal::DestinationId::new("loki", "logs");
    let upto = log.stats().synced_seq;
    log.advance(&loki, upto, 1, upto);
    connection.until(StreamId::Logs, 20);
    let text: String = (0..20).map(|n| format!("{n:03}\n")).collect();
    let held: Vec<u8> = gateway
        .held(Signal::Logs)
        .into_iter()
        .filter(|(intake_meta, _)| intake_meta.file.is_some())
        .flat_map(|(_, raw)| raw)
        .collect();
    assert_eq!(String::from_utf8(held).expect("the text is UTF-8"), text);
    gateway.end();
}

#[test]
fn the_status_shows_the_connected_probe_and_the_last_error() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(7);
    for n in 1..=3u64 {
        let cpus = vec![ipc::CpuCount { cpu: 0, samples: n * 97 }];
        let status = ipc::Status { at_ns: n * 1_000_000_000, cpus, cpu_ns: n * 5_000_000, ..ipc::Status::default() };
        connection.emit(0, &Message::Status(Box::new(status)), b"");
    }
    let third = |status: &ipc::Status| status.cpus[0].samples == 291;
    eventually("three status messages arrive", TIMEOUT, || {
        gateway.probe_state.shown().status.as_ref().is_some_and(third)
    });
    let shown = gateway.probe_state.shown();
    assert!(shown.connected && shown.configured);
    assert_eq!(shown.hello.map(|hello| hello.start), Some("07".repeat(16)));
    assert_eq!(shown.status.map(|status| status.cpus[0].samples), Some(291));
    assert!((shown.rates.probe_cpu_percent - 0.5).abs() < 1e-9);
    assert_eq!(gateway.telemetry.probe().samples(), (291, 0));
    connection.emit(0, &Message::Hello(hello(7)), b"");
    connection.hung_up();
    eventually("the probe is disconnected", TIMEOUT, || !gateway.probe_state.is_connected());
    let error = gateway.probe_state.shown().last_error.expect("the error is recorded");
    assert!(error.text.contains("second Hello"), "{error:?}");
    gateway.end();
}
