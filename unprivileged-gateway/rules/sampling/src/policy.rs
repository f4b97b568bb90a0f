//! The policies, and how each selects among the traces that are due at one time.
//!
//! They have the meanings of the Collector's `tail_sampling`. A rate is that of the cluster, so each owner applies its
//! share of it. Rates follow the times at which traces are due, so a backlog gets the same decisions as live traffic.

use crate::summary::{RANDOMNESS_BITS, Summary, Threshold, TraceId};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// One bit of [`Summary::conditions`] is reserved.
pub const CONDITIONS_MAX: usize = 63;
/// Traces are decided in batches of this period, unless a policy compares them with each other.
const STEP_MS: u64 = 250;
/// A budget is divided among the routes that have traces in this period.
const BUDGET_STEP_MS: u64 = 5_000;
const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

#[derive(Clone, Debug, PartialEq)]
pub struct Rules {
    pub policies: Vec<Policy>,
    /// The time from the first span of a trace to its decision.
    pub wait_ms: u64,
    /// How long decisions wait for a member that does not respond.
    pub patience_ms: u64,
    /// How long a decision is remembered, and can be turned.
    pub late_ms: u64,
    pub memory_bytes: usize,
    /// Members whose rules have another fingerprint do not understand each other's summaries.
    pub fingerprint: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    pub name: String,
    pub test: Test,
    /// Whether no other policy may keep the traces that this one selects.
    pub drops: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Test {
    /// Each test sees only the traces that the ones before it have selected.
    All(Vec<Test>),
    Not(Box<Test>),
    /// A span meets the condition with this number.
    Condition(usize),
    Latency {
        above_ms: u64,
        up_to_ms: Option<u64>,
    },
    SpanCount {
        min: u32,
        max: Option<u32>,
    },
    Probabilistic {
        salt: String,
        fraction: f64,
    },
    Rate(Limiter),
    /// The first share whose test selects a trace decides about it.
    Composite(Vec<Share>),
    Slowest {
        count: u32,
        interval_ms: u64,
    },
    Budget {
        unit: Unit,
        per_second: f64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Spans,
    Bytes,
}

/// A token bucket.
#[derive(Clone, Debug, PartialEq)]
pub struct Limiter {
    unit: Unit,
    per_second: f64,
    burst: f64,
    used: f64,
    at_ms: u64,
}

/// A part of a composite policy, which may keep a number of spans in each second.
#[derive(Clone, Debug, PartialEq)]
pub struct Share {
    test: Test,
    spans_per_second: f64,
    used: f64,
    second: u64,
}

/// The fields of a summary that some policy reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    pub route: bool,
    pub bytes: bool,
    pub trace_state: bool,
}

/// The traces that are due at one time.
pub(crate) struct Batch<'a> {
    pub(crate) traces: &'a [(TraceId, Summary)],
    pub(crate) due_ms: u64,
    pub(crate) step_ms: u64,
    /// The fraction of the cluster's traces that this owner sees.
    pub(crate) share: f64,
}

/// The index of a selected trace in its batch, and the threshold that has applied to it.
pub(crate) type Pick = (usize, Threshold);

impl Rules {
    fn tests(&self) -> Vec<&Test> {
        self.policies.iter().flat_map(|policy| policy.test.parts()).collect()
    }

    /// The period whose traces are decided together.
    pub fn step_ms(&self) -> u64 {
        let of_test = |test: &Test| match test {
            Test::Slowest { interval_ms, .. } => (2, *interval_ms),
            Test::Budget { .. } => (1, BUDGET_STEP_MS),
            _ => (0, STEP_MS),
        };
        self.tests().into_iter().map(of_test).max().map_or(STEP_MS, |(_, step_ms)| step_ms)
    }

    /// The interval at which members send messages to each other.
    pub fn round_ms(&self) -> u64 {
        (self.wait_ms.min(self.patience_ms) / 8).clamp(100, 1_000)
    }

    /// A member waits this long for the next decision. It covers the patience, and the reports that are repeated then.
    pub(crate) fn stall_ms(&self) -> u64 {
        self.patience_ms * 3 / 2 + 4 * self.round_ms()
    }

    /// The age at which a span is kept if there is still no decision.
    pub fn give_up_ms(&self) -> u64 {
        self.wait_ms + self.step_ms() + self.stall_ms()
    }

    /// The slowest traces of the cluster can only be found by a member that sees all.
    pub(crate) fn needs_one_owner(&self) -> bool {
        self.tests().iter().any(|test| matches!(test, Test::Slowest { .. }))
    }

    pub fn needs(&self) -> Needs {
        let mut needs = Needs::default();
        for test in self.tests() {
            needs.route |= matches!(test, Test::Slowest { .. } | Test::Budget { .. });
            needs.bytes |=
                matches!(test, Test::Budget { unit: Unit::Bytes, .. } | Test::Rate(Limiter { unit: Unit::Bytes, .. }));
            needs.trace_state |= matches!(test, Test::Probabilistic { .. } | Test::Budget { .. });
        }
        needs
    }
}

impl Unit {
    fn of(self, summary: &Summary) -> f64 {
        f64::from(if self == Unit::Spans { summary.spans } else { summary.bytes })
    }
}

impl Limiter {
    pub fn new(unit: Unit, per_second: f64, burst: f64) -> Limiter {
        Limiter { unit, per_second, burst, used: 0.0, at_ms: 0 }
    }

    /// The burst is not divided among the owners, because it also limits the size of one trace.
    fn allows(&mut self, summary: &Summary, batch: &Batch<'_>) -> bool {
        let seconds = batch.due_ms.saturating_sub(self.at_ms) as f64 / 1000.0;
        self.at_ms = self.at_ms.max(batch.due_ms);
        self.used = (self.used - seconds * self.per_second * batch.share).max(0.0);
        // A batch may cover more time than the burst allows for.
        let of_batch = self.per_second * batch.share * batch.step_ms as f64 / 1000.0;
        take(&mut self.used, self.unit.of(summary), self.burst.max(of_batch))
    }
}

impl Share {
    pub fn new(test: Test, spans_per_second: f64) -> Share {
        Share { test, spans_per_second, used: 0.0, second: 0 }
    }

    fn allows(&mut self, summary: &Summary, batch: &Batch<'_>) -> bool {
        let second = batch.due_ms / 1000;
        let seconds = second.saturating_sub(self.second) as f64;
        self.second = self.second.max(second);
        let own = self.spans_per_second * batch.share;
        self.used = (self.used - seconds * own).max(0.0);
        // A trace that exceeds only this owner's share is paid for in the following seconds.
        let limit = if self.used == 0.0 { self.spans_per_second.max(own) } else { own };
        take(&mut self.used, summary.spans.into(), limit * (batch.step_ms / 1000).max(1) as f64)
    }
}

fn take(used: &mut f64, cost: f64, limit: f64) -> bool {
    let fits = *used + cost <= limit;
    if fits {
        *used += cost;
    }
    fits
}

impl Test {
    /// Returns this test and all that it contains.
    fn parts(&self) -> Vec<&Test> {
        let inner = match self {
            Test::All(tests) => tests.iter().flat_map(Test::parts).collect(),
            Test::Not(test) => test.parts(),
            Test::Composite(shares) => shares.iter().flat_map(|share| share.test.parts()).collect(),
            _ => Vec::new(),
        };
        [vec![self], inner].concat()
    }

    /// Whether it selects every trace of which it selects a part.
    pub(crate) fn is_monotone(&self) -> bool {
        self.parts().into_iter().all(|test| {
            matches!(
                test,
                Test::All(_)
                    | Test::Condition(_)
                    | Test::Latency { up_to_ms: None, .. }
                    | Test::SpanCount { max: None, .. }
                    | Test::Probabilistic { .. }
            )
        })
    }

    pub(crate) fn reads_durations(&self) -> bool {
        self.parts().into_iter().any(|test| matches!(test, Test::Latency { .. } | Test::Slowest { .. }))
    }

    /// Returns the bits of the conditions that it reads.
    pub(crate) fn conditions(&self) -> u64 {
        let bit = |test: &Test| if let Test::Condition(number) = test { 1 << number } else { 0 };
        self.parts().into_iter().fold(0, |bits, test| bits | bit(test))
    }

    /// Returns the selected ones of `picks`, which are and stay in the order of the batch.
    pub(crate) fn select(&mut self, batch: &Batch<'_>, mut picks: Vec<Pick>) -> Vec<Pick> {
        let summary = |(at, _): &Pick| &batch.traces[*at].1;
        match self {
            Test::All(tests) => return tests.iter_mut().fold(picks, |picks, test| test.select(batch, picks)),
            Test::Not(test) => {
                let selected = test.select(batch, picks.clone());
                remove(&mut picks, &selected);
            }
            Test::Condition(number) => picks.retain(|pick| summary(pick).conditions >> *number & 1 == 1),
            Test::Latency { above_ms, up_to_ms } => {
                let range = above_ms.saturating_add(1)..=up_to_ms.unwrap_or(u64::MAX);
                picks.retain(|pick| range.contains(&(summary(pick).duration_ns() / 1_000_000)));
            }
            Test::SpanCount { min, max } => {
                picks.retain(|pick| (*min..=max.unwrap_or(u32::MAX)).contains(&summary(pick).spans));
            }
            Test::Probabilistic { salt, fraction } => by_hash(batch, &mut picks, salt, *fraction),
            Test::Rate(limiter) => picks.retain(|pick| limiter.allows(summary(pick), batch)),
            Test::Composite(shares) => {
                let mut kept = Vec::new();
                for share in shares {
                    let selected = share.test.select(batch, picks.clone());
                    remove(&mut picks, &selected);
                    kept.extend(selected.into_iter().filter(|pick| share.allows(summary(pick), batch)));
                }
                kept.sort_unstable();
                return kept;
            }
            Test::Slowest { count, .. } => return slowest(batch, picks, *count),
            Test::Budget { unit, per_second } => within_budget(batch, &mut picks, *unit, *per_second),
        }
        picks
    }
}

pub(crate) fn remove(picks: &mut Vec<Pick>, removed: &[Pick]) {
    picks.retain(|(at, _)| removed.binary_search_by_key(at, |(at, _)| *at).is_err());
}

/// Returns the threshold of 56 bits at or above which the randomness of this fraction of the traces lies.
fn rejection_threshold(fraction: f64) -> u64 {
    let values = 1u64 << RANDOMNESS_BITS;
    values - (fraction.clamp(0.0, 1.0) * values as f64).round() as u64
}

fn apply(threshold: u64, applied: &mut Threshold) {
    let shortened = threshold >> (RANDOMNESS_BITS - Threshold::BITS);
    *applied = (*applied).max(Threshold::try_from(shortened).unwrap_or(Threshold::MAX));
}

/// A trace that an earlier sampler has marked is judged by its randomness, so that the two probabilities are
/// consistent.
fn by_hash(batch: &Batch<'_>, picks: &mut Vec<Pick>, salt: &str, fraction: f64) {
    let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    let salted = salt.bytes().fold(FNV_BASIS, fnv);
    let hash_max = (fraction * u64::MAX as f64) as u64;
    let threshold = rejection_threshold(fraction);
    picks.retain_mut(|pick| {
        let (id, summary) = &batch.traces[pick.0];
        apply(threshold, &mut pick.1);
        match summary.sampling {
            0 => id.to_be_bytes().into_iter().fold(salted, fnv) <= hash_max,
            _ => summary.randomness(*id) >= threshold,
        }
    });
}

fn slowest(batch: &Batch<'_>, mut picks: Vec<Pick>, count: u32) -> Vec<Pick> {
    let route = |(at, _): &Pick| batch.traces[*at].1.route;
    picks.sort_unstable_by_key(|pick| {
        let (id, summary) = &batch.traces[pick.0];
        (route(pick), Reverse(summary.duration_ns()), *id)
    });
    let count = (f64::from(count) * batch.share).ceil() as usize;
    let by_route = picks.chunk_by(|a, b| route(a) == route(b));
    let mut kept: Vec<Pick> = by_route.flat_map(|of_route| of_route.iter().take(count)).copied().collect();
    kept.sort_unstable();
    kept
}

/// Gives every route an equal part of the budget, and what a rare route does not use to the others.
fn within_budget(batch: &Batch<'_>, picks: &mut Vec<Pick>, unit: Unit, per_second: f64) {
    let mut by_route: BTreeMap<u32, f64> = BTreeMap::new();
    for (_, summary) in picks.iter().map(|(at, _)| &batch.traces[*at]) {
        *by_route.entry(summary.route).or_default() += unit.of(summary);
    }
    let mut costs: Vec<f64> = by_route.values().copied().collect();
    costs.sort_unstable_by(|a, b| b.total_cmp(a));
    let mut left = per_second * batch.share * batch.step_ms as f64 / 1000.0;
    while let Some(cheapest) = costs.last().filter(|cost| **cost * costs.len() as f64 <= left) {
        left -= cheapest;
        costs.pop();
    }
    if costs.is_empty() {
        return;
    }
    let part = left / costs.len() as f64;
    picks.retain_mut(|pick| {
        let (id, summary) = &batch.traces[pick.0];
        let threshold = rejection_threshold(part / by_route[&summary.route].max(1.0));
        apply(threshold, &mut pick.1);
        summary.randomness(*id) >= threshold
    });
}
