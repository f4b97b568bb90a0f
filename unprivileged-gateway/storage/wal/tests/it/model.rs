//! Scenario: seeded sequences of crashes, failed writes and syncs, full disks, renames and discards.
//! Guarantee: the invariants of `sim` hold; a failing sequence is shrunk and printed.
//!
//! With `--ignored`, `BULKHEAD_RUNS=5000` runs more sequences; `BULKHEAD_SEED=n` repeats one.

use crate::sim::*;

const MIXED: Weights = Weights {
    append: 30,
    commit: 16,
    deliver: 16,
    configure: 2,
    time: 2,
    crash: 2,
    fail: 4,
    kill: 2,
    power: 2,
    full: 4,
    b_takes: true,
};

fn run_case(seed: u64, ops: &[Op]) -> Result<(), String> {
    Sim::new(seed, 1500 + (seed % 5) * 2500, 1 << 26).run(ops)
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default)
}

#[test]
fn a_few_simulated_runs_keep_the_invariants() {
    run_seeds(1..21);
}

#[test]
#[ignore = "slow"]
fn every_simulated_run_keeps_the_invariants() {
    let first = number("BULKHEAD_SEED", 1);
    run_seeds(first..first + number("BULKHEAD_RUNS", 400));
}

fn run_seeds(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let mut rng = Prng(seed.wrapping_mul(77));
        let weights = match seed % 4 {
            0 => MIXED,
            1 => Weights { fail: 0, full: 0, crash: 0, power: 1, deliver: 30, ..MIXED },
            2 => Weights { fail: 8, full: 8, ..MIXED },
            _ => Weights { append: 12, configure: 10, fail: 14, full: 8, power: 5, time: 0, ..MIXED },
        };
        let ops = history(&mut rng, 120, &weights);
        if let Err(first) = run_case(seed, &ops) {
            eprintln!("seed {seed}: {first}");
            let (ops, why) = shrink::shrink(ops, |ops| run_case(seed, ops).err());
            let _ = Sim::new(seed, 1500 + (seed % 5) * 2500, 1 << 26).run_verbose(&ops);
            panic!("seed {seed}: {why}\nshortest run: {ops:?}");
        }
    }
}

#[test]
fn forwarded_frames_are_rewound_to_a_gap_and_file_bytes_are_deduplicated() {
    use wal::*;
    let disk = simulated_disk::SimulatedDisk::new(3);
    let open = |start: u64| {
        let mut rng = Prng(start);
        let space = Space::new(1 << 30, &["logs"]);
        let epoch = Epoch { counter: start, random: start };
        let options = LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(move || rng.next()));
        Log::open(std::sync::Arc::new(disk.clone()), options, 1).map(|(log, _)| log).unwrap()
    };
    let log = open(1);
    let epoch = Epoch { counter: 8, random: 8 };
    let node = NodeId([5; 16]);
    let stream = Stream::Gateway(NodeId([5; 16]), epoch);
    let hop = |log: &Log, seq| {
        let origin = FrameOrigin::Gateway { node, epoch, seq };
        log.append(NewFrame { parts: &[b"x"], items: 1, origin: Some(&origin), ..NewFrame::default() }).unwrap()
    };
    log.set_stream_start(&stream, 4);
    assert_eq!(hop(&log, 6), Appended::Rewind { to: 4 });
    let Appended::New { seq } = hop(&log, 4) else { panic!("frame 4 must be new") };
    assert_eq!(hop(&log, 4), Appended::Duplicate { seq }, "the frame is appended but not yet synced");
    let _ = log.commit(2).unwrap();
    assert_eq!(hop(&log, 4), Appended::Duplicate { seq: 0 });
    log.gap(&stream, 5, 9, "the sender's disk lost them", 3).unwrap();
    assert_eq!(log.synced_watermark(&stream).unwrap().ranges, [(4, 5)], "a gap counts when it is synced");
    assert!(matches!(hop(&log, 9), Appended::New { .. }));
    let file = |log: &Log, offset, len| {
        let origin = FrameOrigin::LogBytes { file: FILE, offset, len };
        log.append(NewFrame { parts: &[b"x"], items: 1, origin: Some(&origin), ..NewFrame::default() }).unwrap()
    };
    assert!(matches!(file(&log, 0, 10), Appended::New { .. }));
    assert_eq!(file(&log, 5, 10), Appended::Trim { from: 10, to: 15 });
    assert!(matches!(file(&log, 10, 5), Appended::New { .. }));
    let journal = FrameOrigin::Journal { journal: [2; 16], seq: 3, cursor: "s=2;i=3".into() };
    log.append(NewFrame { parts: &[b"x"], items: 1, origin: Some(&journal), ..NewFrame::default() }).unwrap();
    for seq in [0, 1, 5] {
        let stack = FrameOrigin::Stack { start: [4; 16], seq };
        log.append(NewFrame { parts: &[b"x"], items: 1, origin: Some(&stack), ..NewFrame::default() }).unwrap();
    }
    let _ = log.commit(4).unwrap();
    drop(log);
    disk.power_cut();
    let log = open(2);
    assert_eq!(log.synced_watermark(&stream).unwrap().ranges, [(4, 10)]);
    assert_eq!(log.synced_watermark(&Stream::File(FILE)).unwrap().contiguous_end(), Some(15));
    assert_eq!(log.synced_watermark(&Stream::Journal([2; 16])).unwrap().text, "s=2;i=3");
    let stacks = log.synced_watermark(&Stream::Stack([4; 16])).unwrap();
    assert_eq!(
        (stacks.contiguous_end(), stacks.covers(5, 6)),
        (Some(2), true),
        "a range after a gap is stored, but does not extend the contiguous part"
    );
    assert_eq!(hop(&log, 9), Appended::Duplicate { seq: 0 });
    log.forget_streams(&|s, _| !matches!(s, Stream::Gateway(..)));
    assert!(log.watermark(&stream).is_none());
}
