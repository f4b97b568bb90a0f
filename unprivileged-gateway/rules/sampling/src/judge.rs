//! Holds the summaries of the traces that a member owns, and applies the policies when they are due.
//!
//! A span that arrives after a refusal is judged as a trace of its own, together with the conditions that the refused
//! part has met. So it turns the decision only with new evidence, and never that of a `drop` policy.
//!
//! Limitations: the durations and the counts of the two parts are not added up. Refusals are only in memory, so a new
//! owner judges the late part alone.

use crate::message::Decisions;
use crate::policy::{Batch, CONDITIONS_MAX, Pick, Rules, remove};
use crate::recent::Recent;
use crate::summary::{ByKey, Summary, Threshold, TraceId, key};
use std::collections::BTreeMap;

/// The bit that marks a trace which a `drop` policy has selected.
const DROPPED: u64 = 1 << CONDITIONS_MAX;
/// The low bits of an entry of the index hold the position in a batch, and the others the batch's number.
const POSITION_BITS: u32 = 24;
const GROWING_BATCHES: usize = 8;
const TRACE_BYTES: usize = size_of::<(TraceId, Summary)>();
const INDEX_BYTES: usize = size_of::<(u64, u64)>() + 1;

pub struct Judge {
    rules: Rules,
    step_ms: u64,
    /// The open traces by the step at whose end they are due. One that has moved to an earlier step has no spans.
    batches: BTreeMap<u64, Vec<(TraceId, Summary)>>,
    index: ByKey<u64>,
    /// The number of entries in `batches`, and its limit.
    entries: usize,
    entries_max: usize,
    /// The conditions of the refused traces whose late spans could be misjudged without them.
    refused: Recent<u64>,
    is_monotone: bool,
}

impl Judge {
    pub fn new(rules: Rules) -> Judge {
        Judge {
            step_ms: rules.step_ms(),
            batches: BTreeMap::new(),
            index: ByKey::default(),
            entries: 0,
            entries_max: (rules.memory_bytes / 2 / (TRACE_BYTES + 2 * INDEX_BYTES)).min(1 << POSITION_BITS),
            refused: Recent::new(rules.late_ms, rules.memory_bytes / 8),
            is_monotone: rules.policies.iter().all(|policy| policy.drops || policy.test.is_monotone()),
            rules,
        }
    }

    /// Adds spans that have arrived at a time. Returns false if there is no memory for another trace.
    pub fn add(&mut self, id: TraceId, mut summary: Summary, arrived_ms: u64) -> bool {
        let step = (arrived_ms + self.rules.wait_ms).div_ceil(self.step_ms);
        let key = key(id);
        let is_full = self.entries >= self.entries_max;
        if let Some(place) = self.index.get(&key)
            && let Some(batch) = self.batches.get_mut(&(place >> POSITION_BITS))
        {
            let (_, known) = &mut batch[(place % (1 << POSITION_BITS)) as usize];
            known.merge(&summary);
            if place >> POSITION_BITS <= step || is_full {
                return true;
            }
            summary = std::mem::take(known);
        }
        if is_full {
            return false;
        }
        let batch = self.batches.entry(step).or_default();
        self.index.insert(key, step << POSITION_BITS | batch.len() as u64);
        batch.push((id, summary));
        self.entries += 1;
        true
    }

    /// Forgets the open traces, because their summaries will be sent again.
    pub(crate) fn clear(&mut self) {
        self.batches.clear();
        self.index = ByKey::default();
        self.entries = 0;
    }

    /// Decides the traces that are due by `until_ms`, and calls `keep` with each kept one, its policy and its
    /// threshold. Returns the time of arrival up to which all spans are decided.
    pub fn decide(
        &mut self,
        until_ms: u64,
        share: f64,
        keep: &mut dyn FnMut(TraceId, &Summary, &str, Threshold),
    ) -> u64 {
        let last_step = until_ms / self.step_ms;
        while let Some(due) = self.batches.first_entry().filter(|due| *due.key() <= last_step) {
            let (step, mut traces) = due.remove_entry();
            self.entries -= traces.len();
            traces.retain(|(_, summary)| summary.spans > 0);
            self.decide_batch(&mut traces, step * self.step_ms, share, keep);
        }
        // The newest batches are still growing.
        for batch in self.batches.values_mut().rev().skip(GROWING_BATCHES) {
            if batch.capacity() > batch.len() + batch.len() / 8 + 8 {
                batch.shrink_to_fit();
            }
        }
        if self.index.len() < self.index.capacity() / 8 {
            self.index.shrink_to_fit();
        }
        self.refused.expire(until_ms);
        (last_step * self.step_ms).saturating_sub(self.rules.wait_ms)
    }

    /// Like [`Judge::decide`], and collects the kept traces.
    pub(crate) fn decide_into(&mut self, until_ms: u64, share: f64, kept: &mut Decisions) -> u64 {
        self.decide(until_ms, share, &mut |id, summary, policy, threshold| {
            kept.add(id, policy, threshold, summary.since_ms(until_ms));
        })
    }

    fn decide_batch(
        &mut self,
        traces: &mut [(TraceId, Summary)],
        due_ms: u64,
        share: f64,
        keep: &mut dyn FnMut(TraceId, &Summary, &str, Threshold),
    ) {
        // For each trace that was refused before, this has the conditions that it has not met until now.
        let mut news: Vec<Option<u64>> = Vec::with_capacity(traces.len());
        for (id, summary) in traces.iter_mut() {
            self.index.remove(&key(*id));
            let earlier = self.refused.get(key(*id));
            news.push(earlier.map(|earlier| summary.conditions & !earlier));
            summary.conditions |= earlier.unwrap_or_default();
        }
        let batch = Batch { traces, due_ms, step_ms: self.step_ms, share };
        let is_open = |at: &usize| traces[*at].1.conditions & DROPPED == 0;
        let mut open: Vec<Pick> = (0..traces.len()).filter(is_open).map(|at| (at, 0)).collect();
        // Spans that are late because they have taken long are new evidence too.
        let long_ns = self.rules.wait_ms * 1_000_000 / 2;
        let mut dropped = Vec::new();
        let mut chosen: Vec<Option<(Threshold, usize)>> = vec![None; traces.len()];
        let mut policies: Vec<_> = self.rules.policies.iter_mut().enumerate().collect();
        policies.sort_by_key(|(_, policy)| !policy.drops);
        for (number, policy) in policies {
            let is_monotone = policy.test.is_monotone();
            let reads = policy.test.conditions();
            let reads_durations = policy.test.reads_durations();
            let applies = |(at, _): &&Pick| {
                let is_long = reads_durations && traces[*at].1.duration_ns() >= long_ns;
                is_monotone || is_long || news[*at].is_none_or(|new| new & reads != 0)
            };
            let selected = policy.test.select(&batch, open.iter().filter(applies).copied().collect());
            if policy.drops {
                remove(&mut open, &selected);
                dropped.extend(selected);
                continue;
            }
            for (at, threshold) in selected {
                chosen[at] = chosen[at].into_iter().chain([(threshold, number)]).min();
            }
        }
        for (at, _) in dropped {
            traces[at].1.conditions |= DROPPED;
        }
        for ((id, summary), choice) in traces.iter().zip(chosen) {
            match choice {
                Some((threshold, number)) => keep(*id, summary, &self.rules.policies[number].name, threshold),
                None if self.is_monotone && summary.conditions == 0 => {}
                None => drop(self.refused.insert(key(*id), summary.conditions, due_ms)),
            }
        }
    }

    pub fn open_traces(&self) -> usize {
        self.index.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.entries * TRACE_BYTES + self.index.capacity() * INDEX_BYTES + self.refused.memory_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Limiter, Policy, Share, Test, Unit};

    fn judge(tests: Vec<(&str, Test)>) -> Judge {
        let policy = |(name, test): (&str, Test)| Policy { name: name.into(), test, drops: name == "drop" };
        let policies = tests.into_iter().map(policy).collect();
        let memory_bytes = 64 << 20;
        Judge::new(Rules { policies, wait_ms: 1_000, patience_ms: 0, late_ms: 60_000, memory_bytes, fingerprint: 0 })
    }

    fn span(conditions: u64) -> Summary {
        Summary { conditions, spans: 1, ..Summary::default() }
    }

    fn kept(judge: &mut Judge, until_ms: u64) -> Vec<(TraceId, Threshold)> {
        let mut kept = Vec::new();
        judge.decide(until_ms, 1.0, &mut |id, _, _, threshold| kept.push((id, threshold)));
        kept
    }

    fn random_id(number: u128) -> TraceId {
        number << 64 | u128::from(key(number))
    }

    #[test]
    fn a_trace_is_due_by_its_earliest_span_whichever_is_reported_first() {
        let mut judge = judge(vec![("both", Test::All(vec![Test::Condition(0), Test::Condition(1)]))]);
        judge.add(7, span(1), 5_900);
        judge.add(7, span(2), 5_000);
        assert_eq!(kept(&mut judge, 5_999), []);
        assert_eq!(kept(&mut judge, 6_000), [(7, 0)]);
        assert_eq!((kept(&mut judge, 9_000), judge.open_traces(), judge.entries), (vec![], 0, 0));
    }

    #[test]
    fn a_late_span_turns_a_refusal_only_with_new_evidence_and_never_a_drop() {
        let mut judge = judge(vec![
            ("others", Test::Not(Box::new(Test::Condition(0)))),
            ("errors", Test::Condition(1)),
            ("drop", Test::Condition(2)),
        ]);
        for (id, conditions) in [(1, 1), (2, 1), (3, 4)] {
            judge.add(id, span(conditions), 1_000);
        }
        assert_eq!(kept(&mut judge, 2_000), []);
        for (id, conditions) in [(1, 0), (2, 2), (3, 2)] {
            judge.add(id, span(conditions), 9_000);
        }
        assert_eq!(kept(&mut judge, 10_000), [(2, 0)]);
    }

    #[test]
    fn a_long_root_span_that_ends_late_is_new_evidence() {
        let mut judge = judge(vec![("slow", Test::Latency { above_ms: 2_000, up_to_ms: Some(60_000) })]);
        let lasting = |ms: u64| Summary { start_ns: 1, end_ns: 1 + ms * 1_000_000, ..span(0) };
        judge.add(7, lasting(5), 1_000);
        assert_eq!(kept(&mut judge, 2_000), []);
        judge.add(7, lasting(4_100), 5_000);
        assert_eq!(kept(&mut judge, 6_000), [(7, 0)]);
    }

    #[test]
    fn a_rate_holds_while_another_policy_makes_the_batches_long() {
        let rate = Test::Rate(Limiter::new(Unit::Spans, 20.0, 40.0));
        let mut judge = judge(vec![("rate", rate), ("slowest", Test::Slowest { count: 1, interval_ms: 10_000 })]);
        for id in 0..2_000 {
            judge.add(id, span(0), 9_010 + id as u64 * 10);
        }
        assert_eq!(kept(&mut judge, 30_000).len(), 400);
    }

    #[test]
    fn slowest_takes_the_longest_traces_of_each_route_in_each_interval() {
        let mut judge = judge(vec![("slowest", Test::Slowest { count: 2, interval_ms: 10_000 })]);
        for id in 0..40u32 {
            let summary = Summary { start_ns: 1, end_ns: u64::from(100 + id), route: id % 2, ..span(0) };
            judge.add(id.into(), summary, 9_500 + u64::from(id) * 500);
        }
        let ids: Vec<TraceId> = kept(&mut judge, 60_000).into_iter().map(|(id, _)| id).collect();
        assert_eq!(ids, [16, 17, 18, 19, 36, 37, 38, 39]);
    }

    #[test]
    fn a_budget_keeps_a_rare_route_and_thins_frequent_ones_with_a_threshold_that_restores_their_counts() {
        let mut judge = judge(vec![("budget", Test::Budget { unit: Unit::Spans, per_second: 410.0 })]);
        let route = |number: u128| [50, 5_050, 25_050].partition_point(|end| *end <= number);
        for number in 0..25_050 {
            judge.add(random_id(number), Summary { route: route(number) as u32, ..span(0) }, 1_000);
        }
        let mut counts = [(0, 0.0); 3];
        for (id, threshold) in kept(&mut judge, 5_000) {
            let (count, adjusted) = &mut counts[route(id >> 64)];
            *count += 1;
            *adjusted += 1.0 / (1.0 - f64::from(threshold) / 2f64.powi(32));
        }
        assert_eq!(counts[0], (50, 50.0));
        for ((count, adjusted), all) in counts[1..].iter().zip([5_000.0, 20_000.0]) {
            assert!((900..1_100).contains(count) && (adjusted / all - 1.0).abs() < 0.1, "{counts:?}");
        }
    }

    #[test]
    fn rates_are_divided_among_the_owners() {
        let shares = vec![Share::new(Test::Condition(0), 60.0), Share::new(Test::All(Vec::new()), 20.0)];
        for (test, expected) in
            [(Test::Rate(Limiter::new(Unit::Spans, 80.0, 160.0)), 160 + 9 * 40), (Test::Composite(shares), 10 * 40)]
        {
            let mut judge = judge(vec![("rate", test)]);
            for id in 0..10_000 {
                judge.add(id, span(id as u64 % 2), 1_000 + id as u64 / 1_000 * 1_000);
            }
            let mut count = 0;
            judge.decide(60_000, 0.5, &mut |_, _, _, _| count += 1);
            assert_eq!(count, expected);
        }
    }
}
