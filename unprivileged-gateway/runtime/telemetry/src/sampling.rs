//! The latest status of each destination's tail sampling, and its metrics.

use crate::exposition::Family;
use api::SamplerStatus;
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Sampling(Mutex<BTreeMap<String, SamplerStatus>>);

impl Sampling {
    pub fn get(&self, destination: &str) -> Option<SamplerStatus> {
        self.0.lock().get(destination).cloned()
    }

    pub fn set(&self, status: SamplerStatus) {
        self.0.lock().insert(status.destination.clone(), status);
    }

    pub fn remove(&self, destination: &str) {
        self.0.lock().remove(destination);
    }

    pub fn all(&self) -> Vec<SamplerStatus> {
        self.0.lock().values().cloned().collect()
    }

    pub(crate) fn families(&self) -> Vec<Family> {
        let mut records = Family::counter(
            "bulkhead_sampling_records",
            "Records that tail sampling has passed, by outcome. `late` counts those that it has chosen afterwards.",
        );
        let mut undecided = Family::gauge(
            "bulkhead_sampling_undecided_records",
            "Records that wait for the decision about their trace.",
        );
        let mut oldest = Family::gauge("bulkhead_sampling_oldest_undecided_seconds", "The age of the oldest of them.");
        let mut unjudged = Family::counter(
            "bulkhead_sampling_unjudged_records",
            "Chosen records that were taken because decisions had been lost.",
        );
        let mut kept = Family::counter(
            "bulkhead_sampling_kept_traces",
            "Traces kept by this member, by policy. `_unreachable` and `_memory` count those it could not judge.",
        );
        let mut incomplete = Family::counter(
            "bulkhead_sampling_incomplete_traces",
            "Traces that were kept late, and whose earlier records were not looked for because too many were due.",
        );
        let mut open =
            Family::gauge("bulkhead_sampling_open_traces", "Traces that this member owns and has not decided.");
        let mut missing =
            Family::gauge("bulkhead_sampling_missing_members", "Members that do not respond, or have other policies.");
        let mut stalled =
            Family::gauge("bulkhead_sampling_failing", "Whether the WAL cannot be read or takes no copies.");
        let mut memory = Family::gauge("bulkhead_sampling_memory_bytes", "The memory of summaries and decisions.");
        let mut exchanged = Family::counter(
            "bulkhead_sampling_exchanged_bytes",
            "Summaries and decisions that were sent to other nodes.",
        );
        for status in self.0.lock().values() {
            for ledger in &status.ledgers {
                let labels = || vec![("destination", ledger.destination.clone()), ("signal", ledger.signal.clone())];
                let outcomes = [
                    ("chosen", ledger.chosen),
                    ("not_chosen", ledger.not_chosen),
                    ("late", ledger.late),
                    ("damaged", ledger.damaged),
                ];
                for (outcome, count) in outcomes {
                    records.count([labels(), vec![("outcome", outcome.to_owned())]].concat(), count);
                }
                undecided.count(labels(), ledger.undecided);
                oldest.count(labels(), ledger.oldest_ms / 1000);
                unjudged.count(labels(), ledger.unjudged);
            }
            let labels = || vec![("destination", status.destination.clone())];
            for (policy, traces) in &status.kept_traces {
                kept.count([labels(), vec![("policy", policy.clone())]].concat(), *traces);
            }
            incomplete.count(labels(), status.incomplete_traces);
            open.count(labels(), status.open_traces);
            missing.count(labels(), status.missing_members.len() as u64);
            stalled.count(labels(), status.error.is_some().into());
            memory.count(labels(), status.memory_bytes);
            exchanged.count(labels(), status.exchanged_bytes);
        }
        vec![records, undecided, oldest, unjudged, kept, incomplete, open, missing, stalled, memory, exchanged]
    }
}
