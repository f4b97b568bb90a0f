//! Limits the requests that searches for failing records add to those that were pushed (ADR 47).
//!
//! Each failing source has a budget of its own, so that one which always fails cannot use up that of another. The
//! sources share what the pushed requests earn. A budget outlives its source's groups, which come and go.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A source may cause this many further requests at once.
const REQUESTS_MAX: f64 = 128.0;
/// The sources together earn one request with each pushed one, and this many each second.
const REQUESTS_PER_S: f64 = 0.1;
/// A search begins again only with this many, because a few requests at a time would always split the same halves.
const RESUME_FROM: f64 = REQUESTS_MAX / 2.0;
const REMEMBER_FOR: Duration = Duration::from_secs(600);
const SOURCES_MAX: usize = 10_000;

#[derive(Debug)]
struct Budget {
    requests: f64,
    is_spent: bool,
    /// The number of pushed requests and the time when it was last used.
    pushed: u64,
    used_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Budgets {
    by_source: HashMap<u64, Budget>,
    pushed: u64,
}

impl Budgets {
    pub(crate) fn note_push(&mut self) {
        self.pushed += 1;
    }

    fn left(&self, source: u64, now: Instant) -> f64 {
        let Some(budget) = self.by_source.get(&source) else { return REQUESTS_MAX };
        let seconds = now.saturating_duration_since(budget.used_at).as_secs_f64();
        let earned = (self.pushed - budget.pushed) as f64 + seconds * REQUESTS_PER_S;
        (budget.requests + earned / self.by_source.len() as f64).min(REQUESTS_MAX)
    }

    pub(crate) fn is_spent(&self, source: u64, now: Instant) -> bool {
        self.by_source.get(&source).is_some_and(|budget| budget.is_spent) && self.left(source, now) < RESUME_FROM
    }

    /// A budget that is too small is only emptied.
    pub(crate) fn spend(&mut self, source: u64, requests: usize, now: Instant) {
        self.add(source, -(requests as f64), now);
    }

    pub(crate) fn refund(&mut self, source: u64, requests: usize, now: Instant) {
        self.add(source, requests as f64, now);
    }

    fn add(&mut self, source: u64, requests: f64, now: Instant) {
        let requests = (self.left(source, now) + requests).clamp(0.0, REQUESTS_MAX);
        let is_spent = requests < 1.0 || self.is_spent(source, now);
        if self.by_source.len() >= SOURCES_MAX {
            self.by_source.clear();
        }
        self.by_source.insert(source, Budget { requests, is_spent, pushed: self.pushed, used_at: now });
    }

    pub(crate) fn prune(&mut self, now: Instant) {
        self.by_source.retain(|_, budget| now < budget.used_at + REMEMBER_FOR);
    }
}
