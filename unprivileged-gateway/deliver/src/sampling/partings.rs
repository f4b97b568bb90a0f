//! Says which decisions a member has applied to its records before it handed them over.
//!
//! Its last message says so.
//!
//! Limitation: a frame does not name the member that it comes from. If several have stopped at about the same
//! time, or a last message is lost, some records are sent twice.

use sampling::message::Applied;
use sampling::{ByKey, Rules};

/// The maximum number of traces in a last message. The records of further ones are sent twice.
pub(super) const APPLIED_MAX: usize = 200_000;

pub(super) struct Parting {
    life: u64,
    at_ms: u64,
    pub(super) applied_until_ms: u64,
    applied: ByKey<()>,
}

impl Parting {
    pub(super) fn has_applied(&self, key: u64, learnt_ms: u64) -> bool {
        learnt_ms < self.applied_until_ms || self.applied.contains_key(&key)
    }
}

pub(super) struct Partings {
    partings: Vec<Parting>,
    patience_ms: u64,
    lifetime_ms: u64,
    /// Two members learn of a decision within this time of each other.
    pub(super) margin_ms: u64,
}

impl Partings {
    pub(super) fn new(rules: &Rules) -> Partings {
        Partings {
            partings: Vec::new(),
            patience_ms: rules.patience_ms,
            lifetime_ms: 2 * rules.give_up_ms(),
            margin_ms: 3 * rules.round_ms() + 1_000,
        }
    }

    pub(super) fn add(&mut self, life: u64, applied: &Applied, now_ms: u64) {
        let applied_until_ms = now_ms.saturating_sub(applied.age_ms);
        // A last message is repeated until it has arrived, and only its time differs.
        self.partings.retain(|known| known.life != life);
        let applied = applied.keys.iter().take(APPLIED_MAX).map(|key| (*key, ())).collect();
        self.partings.push(Parting { life, at_ms: now_ms, applied_until_ms, applied });
    }

    /// Yields the members that may have handed over frames since `arrived_ms`.
    pub(super) fn since(&self, arrived_ms: u64) -> impl Iterator<Item = &Parting> {
        self.partings.iter().filter(move |it| it.at_ms + self.patience_ms >= arrived_ms)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partings.is_empty()
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.partings.retain(|parting| now_ms < parting.at_ms + self.lifetime_ms);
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
