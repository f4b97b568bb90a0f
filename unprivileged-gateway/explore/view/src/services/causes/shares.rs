//! Divides the failures, or the extra time, of the bad traces among the subjects that differ from the normal traces.
//!
//! A failure goes to the deepest failed span below it. The time on the critical path goes to the spans that have it,
//! less their normal time. A missing call and a failed call of a slow request get the amount of their request too, so
//! the shares can add up to more than the whole.

use super::super::chance::CHANGED_ABOVE;
use super::super::evidence::Outline;
use super::measure::{Measures, Subject, call_counts};
use super::tree::{Call, Request, Tree};
use api::{LineKind, NodeKind};
use std::collections::{BTreeMap, BTreeSet};

/// A call's failure rate or duration is unusual from this multiple of its normal value.
const UNUSUAL_FROM: f64 = 3.0;

/// What one subject accounts for.
pub(super) struct Account<'a> {
    /// Milliseconds or failed requests.
    pub(super) amount: f64,
    /// The span with the largest part of it.
    pub(super) example: &'a Outline,
    largest: f64,
    /// The part of it in each trace.
    by_trace: BTreeMap<&'a str, f64>,
    /// The part of it on each instance of the service.
    pub(super) by_instance: BTreeMap<&'a str, f64>,
}

impl<'a> Account<'a> {
    /// Returns the traces that contribute at least half of the mean amount per trace.
    pub(super) fn traces(&self) -> BTreeSet<&'a str> {
        let least = self.amount / self.by_trace.len() as f64 / 2.0;
        self.by_trace.iter().filter(|(_, amount)| **amount >= least).map(|(id, _)| *id).collect()
    }
}

pub(super) struct Comparison<'a> {
    pub(super) bad: Measures<'a>,
    pub(super) normal: Measures<'a>,
    pub(super) accounts: BTreeMap<Subject<'a>, Account<'a>>,
    /// Whether the current trace lacks spans. A request that seems to call nothing may then have called something.
    has_gaps: bool,
    /// The number of requests whose time is being divided. The time below them must not be counted twice.
    delay_depth: usize,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(bad: Measures<'a>, normal: Measures<'a>) -> Comparison<'a> {
        Comparison { bad, normal, accounts: BTreeMap::new(), has_gaps: false, delay_depth: 0 }
    }

    pub(super) fn add_failure(&mut self, tree: &'a Tree<'a>) {
        self.has_gaps = tree.has_gaps;
        self.divide_failure(&tree.root, 1.0);
    }

    pub(super) fn add_delay(&mut self, tree: &'a Tree<'a>) {
        self.has_gaps = tree.has_gaps;
        self.divide_delay(&tree.root, 1.0);
    }

    pub(super) fn add_wait(&mut self, tree: &'a Tree<'a>) {
        if tree.wait_ms().is_some() {
            self.add(Subject::of_request(LineKind::Wait, &tree.root), 1.0, &tree.root, tree.root.span);
        }
    }

    /// Adds `amount` to the subject's account, and returns it unchanged so that the caller can sum it up.
    fn add(&mut self, subject: Subject<'a>, amount: f64, request: &'a Request<'a>, example: &'a Outline) -> f64 {
        let new =
            Account { amount: 0.0, example, largest: amount, by_trace: BTreeMap::new(), by_instance: BTreeMap::new() };
        let account = self.accounts.entry(subject).or_insert(new);
        account.amount += amount;
        *account.by_trace.entry(&example.trace_id).or_default() += amount;
        *account.by_instance.entry(&request.span.instance).or_default() += amount;
        if amount > account.largest {
            account.largest = amount;
            account.example = example;
        }
        amount
    }

    fn unusual_calls(&self, request: &'a Request<'a>) -> Vec<(&'a Call<'a>, Subject<'a>)> {
        let mut found = Vec::new();
        for call in &request.calls {
            if let Some(outcome) = Subject::of_outcome(request, call)
                && let Some(failure_rate) = self.bad.mean(outcome)
                && failure_rate >= UNUSUAL_FROM * self.normal.mean(outcome).unwrap_or(0.0)
            {
                found.push((call, outcome));
            }
        }
        found
    }

    fn divide_failure(&mut self, request: &'a Request<'a>, amount: f64) {
        let has_failed_calls = self.divide_among_failed_calls(request, amount);
        if has_failed_calls || self.has_gaps {
            return;
        }
        self.add(Subject::of_request(LineKind::Failure, request), amount, request, request.span);

        // The request has ended before its first missing call, so the later ones say nothing more.
        let made = call_counts(request);
        let missing = self
            .normal
            .calls_of(request)
            .filter(|calls| !made.contains_key(calls) && self.normal.mean(*calls) >= Some(1.0));
        if let Some(first) = missing.min_by_key(|calls| self.normal.example(*calls).map(|span| span.start)) {
            self.add(first, amount, request, request.span);
        }
    }

    /// Divides an amount among the unusual failures of a request's calls. Returns false if it has none.
    fn divide_among_failed_calls(&mut self, request: &'a Request<'a>, amount: f64) -> bool {
        let calls = self.unusual_calls(request);
        let part = amount / calls.len() as f64;
        let is_time_already_counted = self.delay_depth > 0;
        for &(call, outcome) in &calls {
            let normal_ms = self.normal.mean(outcome.with(LineKind::CallTime)).unwrap_or(f64::MAX);
            match &call.server {
                Some(server) if server.span.has_failed => self.divide_failure(server, part),
                Some(server) if outcome.status.is_some() => {
                    // The callee may have responded with 4xx because one of its own calls failed.
                    let has_failed_calls = self.divide_among_failed_calls(server, part);
                    if !has_failed_calls {
                        self.add(outcome, part, request, call.span);
                    }
                }
                // The caller has stopped waiting for a callee that was slow.
                Some(server) if server.span.ms() > UNUSUAL_FROM * normal_ms => {
                    if !is_time_already_counted {
                        self.divide_delay(server, part / (server.span.ms() - normal_ms));
                    }
                }
                _ => {
                    self.add(outcome, part, request, call.span);
                }
            }
        }
        !calls.is_empty()
    }

    /// Adds the extra milliseconds of a request, multiplied by `weight`, and returns their sum.
    fn divide_delay(&mut self, request: &'a Request<'a>, weight: f64) -> f64 {
        self.delay_depth += 1;
        let mut extra = 0.0;
        let own = Subject::of_request(LineKind::OwnTime, request);
        if !self.has_gaps
            && let Some(normal_ms) = self.normal.mean(own)
        {
            extra += self.add(own, weight * (request.own_ms() - normal_ms), request, request.span);
        }

        let counts = call_counts(request);
        // This is the time that the normal calls take at their normal speed, in the order that they have now.
        let mut as_before_ms = 0.0;
        for (call, critical_ms) in request.critical_calls() {
            let calls = Subject::of_call(LineKind::CallCount, request, call);
            let mut call_weight = weight * critical_ms / call.ms();
            // If the calls are slower too, that is taken for a result of their number.
            if counts[&calls] > CHANGED_ABOVE * self.normal.highest(calls)
                && let Some(normal) = self.normal.mean(calls)
            {
                let normal_part = normal / counts[&calls];
                extra += self.add(calls, call_weight * call.ms() * (1.0 - normal_part), request, call.span);
                call_weight *= normal_part;
            }
            extra += self.divide_call_delay(request, call, call_weight);
            as_before_ms += call_weight * self.normal.mean(calls.with(LineKind::CallTime)).unwrap_or(0.0);
        }

        let concurrency = own.with(LineKind::Concurrency);
        if request.calls.len() > 1
            && let Some(normal) = self.normal.mean(concurrency)
        {
            let lost_concurrency = 1.0 - request.concurrency() / normal;
            extra += self.add(concurrency, as_before_ms * lost_concurrency, request, request.span);
        }
        // A request that meets an unusual failure spends its further time on retries, pauses and fallbacks.
        self.divide_among_failed_calls(request, extra.max(0.0));
        self.delay_depth -= 1;
        extra
    }

    fn divide_call_delay(&mut self, request: &'a Request<'a>, call: &'a Call<'a>, weight: f64) -> f64 {
        let whole = Subject::of_call(LineKind::CallTime, request, call);
        let between = whole.with(LineKind::TimeBetween);
        if let Some(server) = &call.server
            && let Some(between_ms) = call.between_ms()
            && let Some(normal_ms) = self.normal.mean(between)
        {
            let extra_between = self.add(between, weight * (between_ms - normal_ms), request, call.span);
            // The callee may have continued after the caller stopped waiting.
            let awaited_part = (call.ms() / server.span.ms()).min(1.0);
            let extra_in_callee = self.divide_delay(server, weight * awaited_part);
            return extra_between + extra_in_callee;
        }

        if self.has_gaps && call.callee.kind == NodeKind::Service {
            return 0.0;
        }
        let normal_ms = self.normal.mean(whole).unwrap_or(0.0);
        self.add(whole, weight * (call.ms() - normal_ms), request, call.span)
    }
}
