//! Summarises a group of traces, so that one bad trace can be compared with the normal ones of its route.

use super::tree::{Call, Outcome, Request, Tree};
use api::NodeName;
use std::collections::{BTreeMap, BTreeSet};

/// A caller and its callee.
type Edge<'t> = (&'t str, &'t NodeName);

/// The calls that one route of a service makes to one callee, in the requests that make any.
#[derive(Default)]
struct Calls {
    counts: Vec<f64>,
    durations_ns: Vec<f64>,
}

/// What is usual for such calls.
#[derive(Clone, Copy)]
pub(super) struct UsualCalls {
    pub(super) count: f64,
    pub(super) count_max: f64,
    pub(super) duration_ns: f64,
}

#[derive(Default)]
pub(super) struct Summary<'t> {
    pub(super) traces: usize,
    calls: BTreeMap<(Edge<'t>, Option<&'t str>), UsualCalls>,
    /// The number of traces in which a call to a callee has an outcome.
    outcomes: BTreeMap<(Edge<'t>, Outcome), usize>,
}

impl<'t> Summary<'t> {
    pub(super) fn of(trees: impl IntoIterator<Item = &'t Tree<'t>>) -> Summary<'t> {
        let mut calls: BTreeMap<_, Calls> = BTreeMap::new();
        let mut outcomes = BTreeMap::new();
        let mut traces = 0;
        for tree in trees {
            traces += 1;
            let mut seen = BTreeSet::new();
            for request in tree.root.all() {
                let mut by_callee: BTreeMap<&NodeName, Vec<f64>> = BTreeMap::new();
                for call in &request.calls {
                    seen.extend(call.outcome().map(|outcome| ((&*request.span.service, &call.callee), outcome)));
                    by_callee.entry(&call.callee).or_default().push(call.duration() as f64);
                }
                for (callee, durations_ns) in by_callee {
                    let key = ((&*request.span.service, callee), request.span.route.as_deref());
                    let known = calls.entry(key).or_default();
                    known.counts.push(durations_ns.len() as f64);
                    known.durations_ns.extend(durations_ns);
                }
            }
            for key in seen {
                *outcomes.entry(key).or_default() += 1;
            }
        }

        let usual = |Calls { counts, durations_ns }| UsualCalls {
            count_max: counts.iter().copied().fold(0.0, f64::max),
            count: median(counts),
            duration_ns: median(durations_ns),
        };
        let calls = calls.into_iter().map(|(key, calls)| (key, usual(calls))).collect();
        Summary { traces, calls, outcomes }
    }

    pub(super) fn calls(&self, request: &'t Request<'_>, callee: &'t NodeName) -> Option<UsualCalls> {
        self.calls.get(&((&*request.span.service, callee), request.span.route.as_deref())).copied()
    }

    /// Returns the share of the traces in which a call like this one has the same outcome.
    pub(super) fn share_of(&self, request: &'t Request<'_>, call: &'t Call<'_>, outcome: Outcome) -> f64 {
        let traces = self.outcomes.get(&((&*request.span.service, &call.callee), outcome));
        traces.map_or(0.0, |traces| *traces as f64 / self.traces as f64)
    }
}

/// Returns 0 if there are no values.
pub(super) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(0.0)
}
