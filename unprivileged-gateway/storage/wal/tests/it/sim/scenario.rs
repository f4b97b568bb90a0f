//! The operations of a simulated run, and their frequencies.

use super::Prng;
use wal::simulated_disk::Fault;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Source {
    Plain,
    Hop,
    File,
}

/// One step of a run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Op {
    Append {
        source: Source,
        bytes: u64,
    },
    Commit,
    /// The backend accepts up to `frames` frames. If `notified` is false, its response is lost.
    Deliver {
        slot: usize,
        frames: u64,
        notified: bool,
    },
    /// Switches to the next configuration.
    Configure,
    Time {
        seconds: u64,
    },
    /// Injects a fault at the n-th disk operation from now.
    Arm {
        after: u64,
        fault: Fault,
    },
    Kill,
    Power,
    /// Cuts the power, and cuts it again at the n-th operation of the following start.
    PowerTwice {
        after: u64,
    },
    Reopen,
    /// Limits the free space of the disk to `left` bytes, or removes the limit.
    Full {
        left: Option<u64>,
    },
}

/// Relative frequency of each operation.
#[derive(Clone, Copy)]
pub(crate) struct Weights {
    pub(crate) append: u64,
    pub(crate) commit: u64,
    pub(crate) deliver: u64,
    pub(crate) configure: u64,
    pub(crate) time: u64,
    pub(crate) crash: u64,
    pub(crate) fail: u64,
    pub(crate) kill: u64,
    pub(crate) power: u64,
    pub(crate) full: u64,
    /// Whether slot 1 ever receives frames.
    pub(crate) b_takes: bool,
}

/// Generates a random run of `n` steps.
pub(crate) fn history(rng: &mut Prng, n: usize, w: &Weights) -> Vec<Op> {
    let kinds = [w.append, w.commit, w.deliver, w.configure, w.time, w.crash, w.fail, w.kill, w.power, w.full];
    let total: u64 = kinds.iter().sum();
    let mut ops = Vec::new();
    while ops.len() < n {
        let mut at = rng.below(total);
        let kind = kinds.iter().position(|k| {
            let here = at < *k;
            at = at.saturating_sub(*k);
            here
        });
        ops.push(match kind {
            Some(0) => {
                let source = [Source::Plain, Source::Plain, Source::Hop, Source::File][rng.below(4) as usize];
                let bytes = if rng.below(8) == 0 { rng.below(9000) } else { rng.below(400) };
                Op::Append { source, bytes }
            }
            Some(1) => Op::Commit,
            Some(2) => {
                let slot = if w.b_takes { rng.below(3) } else { rng.below(2) * 2 } as usize;
                Op::Deliver { slot, frames: rng.below(6), notified: rng.below(8) > 0 }
            }
            Some(3) => Op::Configure,
            Some(4) => Op::Time { seconds: rng.below(90) },
            Some(5) => Op::Arm { after: rng.below(8), fault: Fault::Crash },
            Some(6) => Op::Arm { after: rng.below(6), fault: Fault::Fail },
            Some(7) => Op::Kill,
            Some(8) if rng.below(3) == 0 => Op::PowerTwice { after: rng.below(7) },
            Some(8) => Op::Power,
            _ => [Op::Reopen, Op::Full { left: Some(rng.below(4000)) }, Op::Full { left: None }][rng.below(3) as usize]
                .clone(),
        });
    }
    ops
}
