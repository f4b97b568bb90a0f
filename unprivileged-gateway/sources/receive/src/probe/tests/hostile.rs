//! Tests input from a compromised probe, or from another program on its socket.

use super::*;
use crate::probe::inbox::{Disconnect, FrameReader};
use crate::probe::session::{ProbeContext, run};
use proptest::prelude::*;
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;

fn gateway(storage: &Storage, telemetry: &Telemetry) -> ProbeContext {
    ProbeContext {
        intake: storage.intake.clone(),
        known_containers: storage.containers.clone(),
        telemetry: telemetry.clone(),
        probe_state: ProbeState::new(Path::new("/none"), telemetry.clone()),
        node: "n".into(),
        sources: Default::default(),
        containers: crate::probe::ContainerRules::new(&Default::default()).expect("the default rules are valid"),
        window: None,
        limits: Default::default(),
        lines: empty_metadata(),
        warned: Default::default(),
    }
}

/// Runs a session that receives these bytes and then the end of the stream.
fn run_session(storage: &Storage, telemetry: &Telemetry, budget: &Budget, bytes: &[u8]) -> (Disconnect, bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("the runtime starts");
    runtime.block_on(async {
        let (ours, mut theirs) = tokio::io::duplex(bytes.len().max(4096));
        let stopped = CancellationToken::new();
        theirs.write_all(bytes).await.expect("the pipe is open");
        theirs.shutdown().await.expect("the pipe is open");
        let budget = budget.clone();
        let mut gateway = gateway(storage, telemetry);
        let session = run(&mut gateway, |from| FrameReader::new(from, budget), ours, stopped);
        tokio::time::timeout(TIMEOUT, session).await.expect("the session ends")
    })
}

fn script() -> Vec<u8> {
    let mut out = Vec::new();
    let (head, table) = window(1, 3);
    let messages: [(u64, Message, Vec<u8>); 7] = [
        (0, Message::Hello(hello(1)), vec![]),
        (0, Message::Opened(opened(3, 1, 0)), vec![]),
        (1, Message::LogBytes(LogBytes { file: 3, offset: 0, has_more: false }), b"one\ntwo\n".to_vec()),
        (1, Message::Stacks(head), table.encode()),
        (0, Message::Status(Box::default()), vec![]),
        (2, Message::LogBytes(LogBytes { file: 3, offset: 8, has_more: false }), b"three\n".to_vec()),
        (0, Message::Closed(Closed { file: 3, end: 14, reason: "deleted".into() }), vec![]),
    ];
    for (seq, message, bulk) in messages {
        ipc::write_frame(&mut out, seq, &message, &bulk).expect("the frame is encoded");
    }
    out
}

#[test]
fn invalid_bytes_only_close_the_connection() {
    let fixture = TestStorage::new();
    let (storage, telemetry) = fixture.store(&fixture.storage);
    let budget = Budget::new(16 << 20);
    let honest = script();
    assert_eq!(
        run_session(&storage, &telemetry, &budget, &honest),
        (Disconnect::Gone("the probe closed the connection".into()), true)
    );
    let config = ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() };
    let strategy = (
        any::<bool>(),
        prop::collection::vec(any::<u8>(), 0..200),
        prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        any::<prop::sample::Index>(),
    );
    proptest!(config, |((altered, noise, hits, cut) in strategy)| {
            let bytes = if altered {
                    let mut bytes = honest.clone();
                    for (at, value) in &hits {
                        let at = at.index(bytes.len());
                        bytes[at] = *value;
                    }
                    bytes.truncate(cut.index(bytes.len()) + 1);
                    bytes
                } else {
    noise
    };
            let (end, _) = run_session(&storage, &telemetry, &budget, &bytes);
            prop_assert!(matches!(end, Disconnect::Gone(_) | Disconnect::Broken(_)), "{end:?}");
            prop_assert_eq!(budget.used(), 0);
        });
    storage.close();
}

#[test]
fn frames_out_of_order_and_files_never_announced_are_rejected() {
    let fixture = TestStorage::new();
    let (storage, telemetry) = fixture.store(&fixture.storage);
    let budget = Budget::new(16 << 20);
    let bytes = |frames: &[(u64, Message)]| {
        let mut out = Vec::new();
        ipc::write_frame(&mut out, 0, &Message::Hello(hello(1)), b"").expect("the frame is encoded");
        for (seq, message) in frames {
            ipc::write_frame(&mut out, *seq, message, b"").expect("the frame is encoded");
        }
        out
    };
    let open = |file, id| Message::Opened(opened(file, id, 0));
    let piece = |file| Message::LogBytes(LogBytes { file, offset: 0, has_more: false });
    let wild = Message::LogBytes(LogBytes { file: 1, offset: u64::MAX, has_more: false });
    let cases: [(&str, Vec<(u64, Message)>); 5] = [
        ("was not announced", vec![(1, piece(7))]),
        ("after frame 1", vec![(0, open(1, 1)), (1, piece(1)), (3, piece(1))]),
        ("after frame 5", vec![(5, Message::Stacks(window(1, 1).0)), (5, Message::Stacks(window(1, 1).0))]),
        ("second file", vec![(0, open(1, 1)), (0, open(1, 2))]),
        ("second Hello", vec![(0, Message::Hello(hello(1)))]),
    ];
    for (why, frames) in cases {
        let (end, greeted) = run_session(&storage, &telemetry, &budget, &bytes(&frames));
        assert!(greeted && matches!(&end, Disconnect::Broken(text) if text.contains(why)), "{why}: {end:?}");
    }
    let mut far = bytes(&[(0, open(1, 1))]);
    ipc::write_frame(&mut far, 1, &wild, b"x\n").expect("the frame is encoded");
    assert!(matches!(run_session(&storage, &telemetry, &budget, &far).0, Disconnect::Broken(_)));
    let mut late = Vec::new();
    ipc::write_frame(&mut late, 0, &Message::Status(Box::default()), b"").expect("the frame is encoded");
    assert!(matches!(run_session(&storage, &telemetry, &budget, &late), (Disconnect::Broken(_), false)));
    let mut other = Vec::new();
    let newer = Hello { version: VERSION + 1, ..hello(1) };
    ipc::write_frame(&mut other, 0, &Message::Hello(newer), b"").expect("the frame is encoded");
    let (end, _) = run_session(&storage, &telemetry, &budget, &other);
    assert!(matches!(&end, Disconnect::Broken(text) if text.contains("update both")), "{end:?}");
    storage.close();
}

#[test]
fn a_probe_that_breaks_the_protocol_is_retried_with_backoff() {
    let (_fixture, mut probe, gateway) = setup();
    let begun = Instant::now();
    for _ in 0..2 {
        let mut connection = probe.accept();
        connection.raw(&[b'?'; 64]);
        connection.hung_up();
    }
    // The backoff after the first protocol error has passed; a valid probe on the same socket is served.
    let mut connection = probe.greet(1);
    assert!(begun.elapsed() >= Duration::from_secs(3), "the backoff was only {:?}", begun.elapsed());
    connection.open(1, 1, 0);
    connection.bytes(1, 1, 0, "x\n");
    connection.until(StreamId::Logs, 1);
    gateway.end();
}
