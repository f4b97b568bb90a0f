//! The fingerprints of all that the stages of a configuration hide; see [`crate::hiding`].

use config::Config;
use model::signal::Signal;
use serde::{Deserialize, Serialize};

/// A mark has this fingerprint if any of its stages hashes.
pub(crate) const HASHED: u32 = 0;
/// No stage has this fingerprint. It marks a frame of which some records may have passed more than the mark says.
pub(crate) const MIXED: u32 = 1;

/// The sorted mark of each signal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Marks {
    logs: Vec<u32>,
    traces: Vec<u32>,
    metrics: Vec<u32>,
}

impl Marks {
    pub(crate) fn new(config: &Config) -> Marks {
        let mark = |signal| {
            let mut mark = Vec::new();
            for stage in config.process.iter().filter(|stage| stage.signal.contains(signal)) {
                mark = union(&mark, &stage.fingerprints());
                if stage.is_hashed() {
                    mark = union(&mark, &[HASHED]);
                }
            }
            mark
        };
        Marks { logs: mark(Signal::Logs), traces: mark(Signal::Traces), metrics: mark(Signal::Metrics) }
    }

    pub(crate) fn of(&self, signal: Signal) -> &[u32] {
        match signal {
            Signal::Logs => &self.logs,
            Signal::Traces => &self.traces,
            Signal::Metrics => &self.metrics,
            Signal::Profiles => &[],
        }
    }
}

pub(crate) fn union(first: &[u32], second: &[u32]) -> Vec<u32> {
    let mut all = [first, second].concat();
    all.sort_unstable();
    all.dedup();
    all
}
