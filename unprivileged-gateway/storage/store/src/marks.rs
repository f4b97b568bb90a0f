//! The fingerprints of all that the stages of a configuration hide; see [`crate::hiding`].

use config::Config;
use model::signal::Signal;
use serde::{Deserialize, Serialize};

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
            let stages = config.process.iter().filter(|stage| stage.signal.contains(signal));
            stages.fold(Vec::new(), |mark, stage| union(&mark, &stage.fingerprints()))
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

    pub(crate) fn is_empty(&self) -> bool {
        self.logs.is_empty() && self.traces.is_empty() && self.metrics.is_empty()
    }

    /// Whether records with the mark `passed` need none of the stages for their signal.
    pub(crate) fn are_passed(&self, signal: Signal, passed: &[u32]) -> bool {
        self.of(signal).iter().all(|fingerprint| passed.contains(fingerprint))
    }
}

pub(crate) fn union(first: &[u32], second: &[u32]) -> Vec<u32> {
    let mut all = [first, second].concat();
    all.sort_unstable();
    all.dedup();
    all
}
