//! Says which decisions a member has applied to its records before it handed them over.
//!
//! Its last message says so. That is saved, because the records may still wait here after a restart.
//!
//! Limitation: a frame does not name the member that it comes from. If several have stopped at about the same
//! time, or a last message is lost, some records are sent twice.

use sampling::Rules;
use sampling::message::Applied;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use wal::{Disk, Durability};

/// The maximum number of traces in a last message. The records of further ones are sent twice.
pub(super) const APPLIED_MAX: usize = 200_000;

const FILE: &str = "partings.json";

#[derive(Serialize, Deserialize)]
pub(super) struct Parting {
    life: u64,
    at_ms: u64,
    pub(super) applied_until_ms: u64,
    /// The sorted keys of the traces.
    applied: Vec<u64>,
}

impl Parting {
    pub(super) fn has_applied(&self, key: u64, learnt_ms: u64) -> bool {
        learnt_ms < self.applied_until_ms || self.applied.binary_search(&key).is_ok()
    }
}

pub(super) struct Partings {
    files: Arc<dyn Disk>,
    partings: Vec<Parting>,
    patience_ms: u64,
    lifetime_ms: u64,
    /// Two members learn of a decision within this time of each other.
    pub(super) margin_ms: u64,
}

impl Partings {
    pub(super) fn restore(files: Arc<dyn Disk>, rules: &Rules) -> Partings {
        Partings {
            partings: serde_json::from_slice(&files.read_file(FILE).unwrap_or_default()).unwrap_or_default(),
            files,
            patience_ms: rules.patience_ms,
            lifetime_ms: 2 * rules.give_up_ms(),
            margin_ms: 3 * rules.round_ms() + 1_000,
        }
    }

    pub(super) fn add(&mut self, life: u64, applied: &Applied, now_ms: u64) {
        let applied_until_ms = now_ms.saturating_sub(applied.age_ms);
        // A last message is repeated until it has arrived, and only its time differs.
        self.partings.retain(|known| known.life != life);
        let mut applied: Vec<u64> = applied.keys.iter().take(APPLIED_MAX).copied().collect();
        applied.sort_unstable();
        self.partings.push(Parting { life, at_ms: now_ms, applied_until_ms, applied });
        self.save();
    }

    fn save(&self) {
        let bytes = serde_json::to_vec(&self.partings).unwrap_or_default();
        if let Err(error) = self.files.replace_file(FILE, &bytes, Durability::Synced) {
            tracing::debug!(%error, "cannot save the last messages of tail sampling");
        }
    }

    /// Yields the members that may have handed over frames since `arrived_ms`.
    pub(super) fn since(&self, arrived_ms: u64) -> impl Iterator<Item = &Parting> {
        self.partings.iter().filter(move |it| it.at_ms + self.patience_ms >= arrived_ms)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partings.is_empty()
    }

    /// `waiting_ms` is the time at which the oldest frame that has not been passed may have arrived.
    pub(super) fn expire(&mut self, waiting_ms: u64, now_ms: u64) {
        let before = self.partings.len();
        self.partings.retain(|it| now_ms < it.at_ms + self.lifetime_ms || waiting_ms <= it.at_ms + self.patience_ms);
        if self.partings.len() < before {
            self.save();
        }
    }

    /// Whether the decision about a trace was applied to a frame that has arrived here at `arrived_ms`.
    pub(super) fn is_applied(&self, key: u64, learnt_ms: u64, arrived_ms: u64) -> bool {
        let earliest_ms = arrived_ms.saturating_sub(self.patience_ms);
        let mut senders = self.partings.iter().filter(|it| (earliest_ms..=arrived_ms).contains(&it.at_ms)).peekable();
        if senders.peek().is_none() {
            return learnt_ms + self.margin_ms < earliest_ms;
        }
        senders.all(|sender| sender.has_applied(key, learnt_ms))
    }
}
