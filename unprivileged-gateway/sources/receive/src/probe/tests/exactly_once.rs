//! Tests that each byte and window is stored exactly once, although connections, the probe and the gateway stop at
//! arbitrary moments.

use super::*;
use std::collections::BTreeSet;

/// Returns the times of the stored windows in Unix seconds, which equal their sequence numbers.
fn windows(held: &[(IntakeMetadata, Vec<u8>)]) -> Vec<u64> {
    let time = |raw: &Vec<u8>| {
        let mut pprof = Vec::new();
        flate2::read::GzDecoder::new(&raw[..]).read_to_end(&mut pprof).expect("the profile is gzipped");
        pprof::read(&pprof).expect("the profile is valid").time_ns / 1_000_000_000
    };
    held.iter().map(|(_, raw)| time(raw)).collect()
}

/// Copies the storage directory, which simulates a kill at this moment.
fn snapshot(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("the directory is created");
    for entry in std::fs::read_dir(from).expect("the directory is readable") {
        let entry = entry.expect("the entry is readable");
        let from = entry.path();
        let to = to.join(entry.file_name());
        match entry.file_type() {
            // The index is skipped, because the WAL rebuilds it.
            Ok(kind) if kind.is_dir() && entry.file_name() == "index" => {}
            Ok(kind) if kind.is_dir() => snapshot(&from, &to),
            _ => drop(std::fs::copy(from, to)),
        }
    }
}

#[test]
fn windows_of_one_probe_start_are_stored_exactly_once_across_starts_of_the_gateway() {
    let fixture = TestStorage::new();
    let mut probe = FakeProbe::listen(&fixture);
    let mut sent = 0;
    for round in 0..4 {
        let gateway = fixture.gateway(&fixture.storage);
        let mut connection = probe.greet(1);
        let holds = connection.holds[StreamId::Profiles as usize];
        assert!(round == 0 || holds >= sent - 3, "only {holds} of {sent} windows survived the restart");
        for seq in holds + 1..=sent + 5 {
            connection.stacks(seq, 1);
        }
        sent += 5;
        // Some rounds end in the middle, with frames in flight.
        if round % 2 == 0 {
            connection.until(StreamId::Profiles, sent);
        } else {
            eventually("something is appended", TIMEOUT, || connection.durable().1 > 0);
        }
        drop(connection);
        gateway.end();
    }
    let (storage, _) = fixture.store(&fixture.storage);
    let stored = windows(&held(&storage, Signal::Profiles));
    let distinct: BTreeSet<u64> = stored.iter().copied().collect();
    assert_eq!(stored.len(), distinct.len(), "a window was stored twice: {stored:?}");
    assert!(stored.windows(2).all(|w| w[0] + 1 == w[1]), "windows are missing or out of order: {stored:?}");
    storage.close();
}

#[test]
fn a_restarted_probe_has_its_own_sequence_numbers() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    connection.stacks(1, 1);
    connection.until(StreamId::Profiles, 1);
    drop(connection);
    probe.validator = AckValidator::default();
    let mut connection = probe.greet(2);
    assert_eq!(connection.holds, [0, 0]);
    connection.stacks(1, 1);
    connection.until(StreamId::Profiles, 1);
    assert_eq!(gateway.held(Signal::Profiles).len(), 2);
    gateway.end();
}

#[test]
#[ignore = "slow"]
fn a_crash_between_append_and_acknowledgement_loses_nothing_and_stores_nothing_twice() {
    let fixture = TestStorage::new();
    let line_of = |n: u64| format!("line {n:06}\n");
    let bytes = line_of(0).len() as u64;
    for round in 0..6u64 {
        let before = fixture.dir.path().join(format!("a{round}"));
        let after = fixture.dir.path().join(format!("b{round}"));
        let mut probe = FakeProbe::listen(&fixture);
        let gateway = fixture.gateway(&before);
        let mut connection = probe.greet(1);
        connection.open(1, 1, 0);
        let mut acked = [0, 0];
        for n in 0..40u64 {
            connection.bytes(n + 1, 1, n * bytes, &line_of(n));
            connection.stacks(n + 1, 1);
            if n == 20 + round * 3 {
                let (index, seq) = connection.durable();
                acked[index as usize] = seq;
                // The copy is made after this acknowledgement, so it may hold frames that are not yet acknowledged.
                snapshot(&before, &after);
            }
        }
        drop(connection);
        gateway.end();

        let gateway = fixture.gateway(&after);
        let mut connection = probe.greet(1);
        let held = connection.holds[StreamId::Profiles as usize];
        assert!(held >= acked[1], "only {held} of {} acknowledged windows are stored", acked[1]);
        // The probe resumes exactly after the acknowledged bytes.
        connection.open(8, 1, acked[0] * bytes);
        for n in acked[0]..40 {
            connection.bytes(n + 1, 8, n * bytes, &line_of(n));
        }
        for seq in held + 1..=40 {
            connection.stacks(seq, 1);
        }
        let mut now = [acked[0], held];
        while now != [40, 40] {
            let (index, seq) = connection.durable();
            now[index as usize] = seq;
        }
        assert_eq!(gateway.text(), (0..40).map(line_of).collect::<String>(), "round {round}");
        assert_eq!(windows(&gateway.held(Signal::Profiles)), (1..=40).collect::<Vec<u64>>(), "round {round}");
        drop(connection);
        gateway.end();
    }
}

#[test]
fn a_window_too_large_for_one_profile_is_stored_in_pieces_and_each_piece_once() {
    let (head, mut table) = window(3, 1);
    table.stacks = (0..100).map(|n| Stack { count: n + 1, ..table.stacks[0].clone() }).collect();
    let mut names = empty_metadata();
    let from = super::super::stacks::WindowContext {
        connections: &Default::default(),
        start: [1; 16],
        seq: 3,
        received_at: 1,
    };
    let limits = pprof::Limits { samples: 30, ..Default::default() };
    let window = super::super::stacks::window(&head, &table.encode(), &from, limits).expect("the window is valid");
    let origins: Vec<_> = window.pieces.iter().filter_map(|p| p.origin.clone()).collect();
    let distinct: BTreeSet<String> = origins.iter().map(|o| format!("{o:?}")).collect();
    assert_eq!((origins.len(), distinct.len()), (4, 4));
    let last = wal::FrameOrigin::Stack { start: [1; 16], seq: 3 };
    assert_eq!(origins.last(), Some(&last), "the window's own number comes with the last piece");

    let fixture = TestStorage::new();
    let (storage, telemetry) = fixture.store(&fixture.storage);
    let mut again = |storage: &Storage| {
        let mut queue = super::super::stream_queue::StreamQueue::new(Signal::Profiles);
        let pieces =
            super::super::stacks::window(&head, &table.encode(), &from, limits).expect("the window is valid").pieces;
        let item = super::super::queued_frame::QueuedFrame::Window {
            seq: 3,
            start: [1; 16],
            origin: Box::new(super::super::stacks::WindowOrigin::new(&head, "n")),
            pieces: pieces.into(),
            unreadable: false,
        };
        queue.push(item, Budget::new(1 << 20).permit(store::budget::BudgetShare::Ingest));
        assert!(matches!(queue.append(&storage.intake, &telemetry, &mut names, &mut |_| ()), Ok(None)));
    };
    again(&storage);
    again(&storage);
    storage.close();
    drop(storage);
    let (storage, _) = fixture.store(&fixture.storage);
    assert_eq!(held(&storage, Signal::Profiles).len(), 4);
    storage.close();
}
