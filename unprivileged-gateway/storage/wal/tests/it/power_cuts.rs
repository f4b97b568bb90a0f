//! Scenario: the power fails at any point.
//! Guarantee: every acknowledged frame is recovered.
//!
//! `BULKHEAD_POWER_CUTS=1000` runs more (200 by default); `BULKHEAD_SEED=n` repeats one run.

use crate::sim::*;
use wal::Index;

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default)
}

const BASE_WEIGHTS: Weights = Weights {
    append: 30,
    commit: 14,
    deliver: 10,
    configure: 1,
    time: 1,
    crash: 3,
    fail: 0,
    kill: 1,
    power: 3,
    full: 0,
    b_takes: false,
};

fn campaign(seed: u64) -> (Vec<Op>, Weights) {
    let mut rng = Prng(seed);
    let w = match seed % 4 {
        0 => BASE_WEIGHTS,
        1 => Weights { fail: 3, full: 2, ..BASE_WEIGHTS },
        2 => Weights { b_takes: true, deliver: 20, time: 3, ..BASE_WEIGHTS },
        _ => Weights { b_takes: true, fail: 4, full: 3, deliver: 20, time: 3, configure: 3, ..BASE_WEIGHTS },
    };
    (history(&mut rng, 60, &w), w)
}

/// Every run uses an index. At half of the starts it is deleted first; at the others it is left from the previous
/// start, and may list segments that no longer exist.
fn run_case(seed: u64, ops: &[Op]) -> Result<SimCounters, String> {
    let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
    let path = dir.path().join("index");
    let mut sim = Sim::new(seed, 2048 + (seed % 3) * 4096, 1 << 30);
    let mut rng = Prng(seed);
    sim.on_start = Some(Box::new(move |log, _| {
        if rng.below(2) == 0 {
            let _ = std::fs::remove_dir_all(&path);
        }
        let index = Index::open(&path);
        index.update(log);
        index.attach(log);
    }));
    sim.run(ops).map(|()| sim.tally)
}

#[test]
fn acknowledged_frames_stay_acknowledged_after_power_loss() {
    let wanted = number("BULKHEAD_POWER_CUTS", 200);
    let first = number("BULKHEAD_SEED", 1);
    let mut sum = SimCounters::default();
    let mut seed = first;
    while sum.cuts < wanted {
        let (ops, _) = campaign(seed);
        match run_case(seed, &ops) {
            Ok(t) => {
                sum.cuts += t.cuts;
                sum.kills += t.kills;
                sum.acked += t.acked;
                sum.duplicates += t.duplicates;
                sum.duplicates_allowed += t.duplicates_allowed;
                sum.refused += t.refused;
                sum.deleted += t.deleted;
                sum.rolls += t.rolls;
                sum.torn += t.torn;
                sum.failures += t.failures;
            }
            Err(first) => {
                eprintln!("seed {seed}: {first}");
                let (ops, why) = shrink::shrink(ops, |ops| run_case(seed, ops).err());
                panic!("seed {seed}: {why}\nshortest run: {ops:?}");
            }
        }
        seed += 1;
    }
    println!("campaigns {}: {sum:?}", seed - first);
    assert!(sum.acked > wanted && sum.deleted > 0 && sum.rolls > 0 && sum.torn > 0 && sum.failures > 0, "{sum:?}");
}

/// Cuts the power at every disk operation of the critical phases: before the first cursor, during a roll, during and
/// after a failed sync, during deletions, and with a destination that never acknowledges.
#[test]
#[ignore = "slow"]
fn a_cut_at_any_disk_operation_loses_nothing() {
    use wal::simulated_disk::Fault;
    let put = || Op::Append { source: Source::Plain, bytes: 300 };
    let take = || Op::Deliver { slot: 0, frames: 50, notified: true };
    let minute = || Op::Time { seconds: 61 };
    let crash = |after| Op::Arm { after, fault: Fault::Crash };
    let mut cuts = 0;
    for k in 0..24 {
        let scenarios: [(&str, Vec<Op>); 5] = [
            (
                "before the first cursor",
                vec![Op::PowerTwice { after: k % 7 }, put(), crash(k / 3), Op::Commit, put(), Op::Commit],
            ),
            (
                "inside a roll",
                vec![Op::Configure, put(), Op::Commit, minute(), put(), crash(k / 2), Op::Commit, put(), Op::Commit],
            ),
            (
                "inside a failed sync",
                vec![
                    Op::Configure,
                    put(),
                    Op::Commit,
                    put(),
                    Op::Arm { after: k % 5, fault: Fault::Fail },
                    crash(k / 2),
                    Op::Commit,
                    put(),
                    Op::Commit,
                    put(),
                    Op::Commit,
                ],
            ),
            (
                "inside deletions",
                vec![
                    put(),
                    Op::Commit,
                    minute(),
                    put(),
                    Op::Commit,
                    minute(),
                    put(),
                    Op::Commit,
                    take(),
                    crash(k / 2),
                    Op::Commit,
                    minute(),
                    put(),
                    Op::Commit,
                    Op::Commit,
                ],
            ),
            (
                "with a destination that never acknowledges",
                vec![
                    Op::Configure,
                    put(),
                    put(),
                    Op::Commit,
                    take(),
                    minute(),
                    crash(k),
                    Op::Commit,
                    put(),
                    Op::Commit,
                    take(),
                    minute(),
                    put(),
                    Op::Commit,
                    Op::Power,
                    take(),
                    Op::Commit,
                ],
            ),
        ];
        for (what, ops) in &scenarios {
            for seed in 0..6 {
                let mut sim = Sim::new(seed * 1000 + k, 1 << 20, 1 << 30);
                if let Err(why) = sim.run(ops) {
                    panic!("{what}, operation {k}, seed {seed}: {why}\n{ops:?}");
                }
                cuts += sim.tally.cuts;
            }
        }
    }
    println!("{cuts} cuts");
}
