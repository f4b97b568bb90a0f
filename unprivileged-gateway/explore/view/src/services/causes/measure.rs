//! Measures a group of traces. Each figure is a mean over the spans of one subject, such as the calls of one route to
//! one callee. None is a sum over a trace, so a span that is as fast as before never seems slower.

use super::super::evidence::Outline;
use super::tree::{Call, Outcome, Request, Tree};
use api::{LineKind, NodeName};
use std::collections::BTreeMap;

/// What is measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject<'a> {
    pub(super) kind: LineKind,
    pub(super) service: &'a str,
    pub(super) route: &'a str,
    pub(super) callee: Option<&'a NodeName>,
    pub(super) statement: &'a str,
    /// Only a failure can have a 4xx status or an exception type.
    pub(super) status: Option<u16>,
    pub(super) exception: &'a str,
}

impl<'a> Subject<'a> {
    pub(super) fn of_request(kind: LineKind, request: &'a Request<'_>) -> Subject<'a> {
        let route = request.span.route.as_deref().unwrap_or_default();
        let exception = if kind == LineKind::Failure { &*request.span.exception } else { "" };
        Subject { kind, service: &request.span.service, route, exception, ..Subject::default() }
    }

    pub(super) fn of_call(kind: LineKind, request: &'a Request<'_>, call: &'a Call<'_>) -> Subject<'a> {
        Subject { callee: Some(&call.callee), statement: &call.span.statement, ..Subject::of_request(kind, request) }
    }

    /// Returns `None` if the call has succeeded.
    pub(super) fn of_outcome(request: &'a Request<'_>, call: &'a Call<'_>) -> Option<Subject<'a>> {
        let subject = Subject::of_call(LineKind::FailedCalls, request, call);
        Some(match call.outcome()? {
            Outcome::Failed => Subject { exception: &call.span.exception, ..subject },
            Outcome::Status(status) => Subject { status: Some(status), ..subject },
        })
    }

    /// Returns another figure of the same calls or requests.
    pub(super) fn with(self, kind: LineKind) -> Subject<'a> {
        Subject { kind, status: None, exception: "", ..self }
    }

    /// Returns the subject whose spans the mean is taken over. Every call has a `CallTime`, and every request an
    /// `OwnTime`, so those two count all calls and all requests.
    fn base(self) -> Subject<'a> {
        match self.kind {
            LineKind::FailedCalls => self.with(LineKind::CallTime),
            LineKind::Failure | LineKind::CallCount => {
                Subject { callee: None, statement: "", ..self.with(LineKind::OwnTime) }
            }
            _ => self,
        }
    }
}

pub(super) fn call_counts<'a>(request: &'a Request<'_>) -> BTreeMap<Subject<'a>, f64> {
    let mut counts = BTreeMap::new();
    for call in &request.calls {
        *counts.entry(Subject::of_call(LineKind::CallCount, request, call)).or_default() += 1.0;
    }
    counts
}

struct Sum<'a> {
    total: f64,
    spans: usize,
    highest: f64,
    example: &'a Outline,
}

/// Times are in milliseconds, and a failure counts as 1.
#[derive(Default)]
pub(super) struct Measures<'a>(BTreeMap<Subject<'a>, Sum<'a>>);

impl<'a> Measures<'a> {
    pub(super) fn of(trees: impl IntoIterator<Item = &'a Tree<'a>>) -> Measures<'a> {
        let mut measures = Measures::default();
        for tree in trees {
            if let Some(ms) = tree.wait_ms() {
                measures.add(Subject::of_request(LineKind::Wait, &tree.root), ms, tree.root.span);
            }
            for request in tree.root.all() {
                measures.add_request(request);
            }
        }
        measures
    }

    fn add_request(&mut self, request: &'a Request<'a>) {
        self.add(Subject::of_request(LineKind::OwnTime, request), request.own_ms(), request.span);
        if request.calls.len() > 1 {
            self.add(Subject::of_request(LineKind::Concurrency, request), request.concurrency(), request.span);
        }
        if request.span.has_failed {
            self.add(Subject::of_request(LineKind::Failure, request), 1.0, request.span);
        }
        let mut counts = call_counts(request);
        for call in &request.calls {
            let calls = Subject::of_call(LineKind::CallCount, request, call);
            // Removing the count adds it only once per request, with the first call as its example.
            if let Some(count) = counts.remove(&calls) {
                self.add(calls, count, call.span);
            }
            self.add(calls.with(LineKind::CallTime), call.ms(), call.span);
            if let Some(ms) = call.between_ms() {
                self.add(calls.with(LineKind::TimeBetween), ms, call.span);
            }
            if let Some(outcome) = Subject::of_outcome(request, call) {
                self.add(outcome, 1.0, call.span);
            }
        }
    }

    fn add(&mut self, subject: Subject<'a>, value: f64, example: &'a Outline) {
        let sum = self.0.entry(subject).or_insert(Sum { total: 0.0, spans: 0, highest: 0.0, example });
        sum.total += value;
        sum.spans += 1;
        sum.highest = sum.highest.max(value);
    }

    /// Returns `None` if the traces have no span to take the mean over.
    pub(super) fn mean(&self, subject: Subject<'a>) -> Option<f64> {
        let spans = self.0.get(&subject.base())?.spans;
        Some(self.0.get(&subject).map_or(0.0, |sum| sum.total) / spans as f64)
    }

    pub(super) fn highest(&self, subject: Subject<'a>) -> f64 {
        self.0.get(&subject).map_or(0.0, |sum| sum.highest)
    }

    pub(super) fn example(&self, subject: Subject<'a>) -> Option<&'a Outline> {
        self.0.get(&subject).or(self.0.get(&subject.base())).map(|sum| sum.example)
    }

    /// Returns the `CallCount` subjects of all calls that were measured on the route of `request`.
    pub(super) fn calls_of(&self, request: &'a Request<'_>) -> impl Iterator<Item = Subject<'a>> {
        // A subject without a callee sorts directly before those of the same route that have one.
        let first = Subject::of_request(LineKind::CallCount, request);
        let later = self.0.range(first..).map(|(subject, _)| *subject);
        later.take_while(move |subject| subject.kind == first.kind && subject.base() == first.base())
    }
}
