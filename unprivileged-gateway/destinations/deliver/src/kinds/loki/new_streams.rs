//! Knows which streams Loki has, so that its limit on their number drops no lines in silence (ADR 34).
//!
//! Loki reports that limit only for the last stream of a push. So a stream is *new* until it has come last in a push
//! that Loki has accepted, and a new stream gets a push of its own. The success of another stream proves nothing about
//! it, because Loki may have had that one from another gateway, or from before a restart.
//!
//! Limitation: these pushes have a budget until a tenant has reached its limit. Beyond it, new streams share a push
//! that ends with one of them, and are all sent again if Loki refuses that one.

use crate::push::source_of;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Loki forgets a stream that has been idle for `chunk_idle_period`, which is 30 minutes by default.
const KEPT_FOR: Duration = Duration::from_secs(900);
/// How long all new streams of a tenant get their own pushes after Loki has refused one.
const LIMITED_FOR: Duration = Duration::from_secs(600);
/// The budget allows this many pushes at once, and [`PUSHES_PER_S`] more each second.
const PUSHES_MAX: f32 = 1_000.0;
const PUSHES_PER_S: f32 = 20.0;
/// The maximum number of streams that are remembered. Further ones stay new.
const STREAMS_MAX: usize = 100_000;
const PRUNE_EVERY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct NewStreams {
    /// The last accepted push of each stream that Loki has, by the hash of its tenant and its labels.
    accepted_at: HashMap<u64, Instant>,
    /// The last refusal of a stream, by the hash of its tenant.
    limited_at: HashMap<u64, Instant>,
    /// The used part of the budget, and the time for which it was computed.
    spent: Option<(f32, Instant)>,
    pruned_at: Option<Instant>,
}

fn key(tenant: u64, labels: &str) -> u64 {
    tenant.rotate_left(1) ^ source_of(labels)
}

impl NewStreams {
    pub(super) fn is_new(&self, tenant: u64, labels: &str, now: Instant) -> bool {
        self.accepted_at.get(&key(tenant, labels)).is_none_or(|at| now >= *at + KEPT_FOR)
    }

    /// Returns whether a stream is new and can have a push of its own, which is then charged to the budget.
    pub(super) fn needs_own_push(&mut self, tenant: u64, labels: &str, now: Instant) -> bool {
        if !self.is_new(tenant, labels, now) {
            return false;
        }
        if self.limited_at.get(&tenant).is_some_and(|at| now < *at + LIMITED_FOR) {
            return true;
        }

        let (spent, at) = self.spent.unwrap_or((0.0, now));
        let spent = (spent - now.duration_since(at).as_secs_f32() * PUSHES_PER_S).max(0.0) + 1.0;
        if spent <= PUSHES_MAX {
            self.spent = Some((spent, now));
        }
        spent <= PUSHES_MAX
    }

    /// Notes that Loki has accepted a push with these streams, in this order.
    pub(super) fn note_accepted(&mut self, tenant: u64, streams: &[String], now: Instant) {
        self.prune(now);
        let Some((last, preceding)) = streams.split_last() else { return };
        for labels in preceding {
            if let Some(at) = self.accepted_at.get_mut(&key(tenant, labels)).filter(|at| now < **at + KEPT_FOR) {
                *at = now;
            }
        }
        if self.accepted_at.len() < STREAMS_MAX || !self.is_new(tenant, last, now) {
            self.accepted_at.insert(key(tenant, last), now);
        }
    }

    /// Notes that Loki has refused these streams, because their tenant has too many.
    pub(super) fn note_refused(&mut self, tenant: u64, streams: &[String], now: Instant) {
        self.prune(now);
        self.limited_at.insert(tenant, now);
        for labels in streams {
            self.accepted_at.remove(&key(tenant, labels));
        }
    }

    fn prune(&mut self, now: Instant) {
        if self.pruned_at.is_none_or(|at| now >= at + PRUNE_EVERY) {
            self.pruned_at = Some(now);
            self.accepted_at.retain(|_, at| now < *at + KEPT_FOR);
            self.limited_at.retain(|_, at| now < *at + LIMITED_FOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_stream_of_an_accepted_push_ceases_to_be_new_until_it_is_idle() {
        let (mut streams, start) = (NewStreams::default(), Instant::now());
        streams.note_accepted(1, &["a".into(), "b".into()], start);
        let are_new = |streams: &NewStreams, at| [(1, "a"), (1, "b"), (2, "b")].map(|(t, s)| streams.is_new(t, s, at));
        assert_eq!(are_new(&streams, start), [true, false, true]);

        streams.note_accepted(1, &["b".into(), "a".into()], start + KEPT_FOR / 2);
        assert_eq!(are_new(&streams, start + KEPT_FOR), [false, false, true]);
        assert_eq!(are_new(&streams, start + 2 * KEPT_FOR), [true; 3]);
    }

    #[test]
    fn the_budget_applies_only_until_the_tenant_has_reached_its_limit() {
        let (mut streams, now) = (NewStreams::default(), Instant::now());
        assert_eq!((0..5_000).filter(|_| streams.needs_own_push(1, "a", now)).count(), PUSHES_MAX as usize);
        streams.note_refused(1, &["b".into()], now);
        assert!(streams.needs_own_push(1, "a", now) && !streams.needs_own_push(2, "a", now));
        assert!(streams.needs_own_push(2, "a", now + Duration::from_secs(1)));
    }
}
