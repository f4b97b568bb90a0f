//! Examines the stored spans and log lines of one service for its page.
//!
//! The newest spans are copied under the view's lock, up to [`SPANS_MAX`] and [`BYTES_MAX`], and parsed outside it.

mod differences;
mod exceptions;
mod statements;

use super::periods::{POINTS, Periods};
use super::{OTHER_ROUTE, Services};
use crate::log_line::Line;
use crate::span::{HeldSpan, shown_id};
use crate::traces::Traces;
use api::{ExceptionGroup, ServiceResponse, SpanReference};
pub(super) use exceptions::may_have_exception;
use expression::query::field_term;
use model::hex;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};

const SPANS_MAX: usize = 20_000;
const BYTES_MAX: usize = 16 << 20;
/// A span that lies deeper below its request belongs to no route. This also ends a cycle of parents.
const DEPTH_MAX: usize = 64;

/// A span with the time at which it counts.
pub(super) struct Sampled {
    at_ms: u64,
    span: HeldSpan,
}

impl Sampled {
    fn duration_ms(&self) -> f64 {
        (self.span.end - self.span.start) as f64 / 1e6
    }

    fn reference(&self) -> SpanReference {
        SpanReference { trace_id: hex::encode(&self.span.trace_id), span_id: shown_id(self.span.span_id).into() }
    }
}

/// Copies the newest spans of a service. If the scope has a route, they must be its requests or lie below them.
pub(super) fn sample(traces: &Traces, scope: &Scope) -> Vec<Sampled> {
    let Scope { name, route, routes, .. } = scope;
    let is_chosen = |name: &str| if route == OTHER_ROUTE { !routes.contains(name) } else { name == route };
    let mut sampled = Vec::new();
    let mut bytes = 0;
    for (_, spans) in traces.newest_first() {
        let own = spans.iter().filter(|span| *span.origin.service == **name);
        let by_id: HashMap<[u8; 8], &HeldSpan> =
            if route.is_empty() { HashMap::new() } else { own.clone().map(|span| (span.span_id, span)).collect() };
        let is_in_route = |span: &&HeldSpan| {
            let ancestors = std::iter::successors(Some(*span), |span| by_id.get(&span.parent_id).copied());
            ancestors.take(DEPTH_MAX).find(|span| span.is_request).is_some_and(|request| is_chosen(&request.name()))
        };
        for span in own.filter(|span| route.is_empty() || is_in_route(span)) {
            if sampled.len() >= SPANS_MAX || bytes >= BYTES_MAX {
                return sampled;
            }
            bytes += span.bytes();
            sampled.push(Sampled { at_ms: span.end.min(span.received_at) / 1_000_000, span: span.clone() });
        }
    }
    sampled
}

/// What the records of one or several nodes show about a service.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Details {
    spans_since_ms: Option<u64>,
    exceptions: Vec<ExceptionGroup>,
    statements: Vec<statements::Measured>,
    requests: differences::Requests,
}

impl Details {
    /// `spans` are the result of [`sample`], and `lines` are those of the service.
    pub(super) fn find<'a>(scope: &Scope, spans: &[Sampled], lines: impl Iterator<Item = &'a Line>) -> Details {
        // A log line belongs to a route only through its trace.
        let traces: Option<HashSet<[u8; 16]>> =
            (!scope.route.is_empty()).then(|| spans.iter().map(|sampled| sampled.span.trace_id).collect());
        let lines = lines.filter(|line| traces.as_ref().is_none_or(|traces| traces.contains(&line.trace_id)));
        Details {
            spans_since_ms: spans.iter().map(|sampled| sampled.at_ms).min(),
            exceptions: exceptions::group(scope, spans, lines),
            statements: statements::measure(scope, spans),
            requests: differences::Requests::of(scope, spans),
        }
    }

    /// Adds another node's details.
    pub(super) fn merge(&mut self, other: Details, with_exceptions: bool) {
        self.spans_since_ms = self.spans_since_ms.into_iter().chain(other.spans_since_ms).min();
        if with_exceptions {
            exceptions::merge(&mut self.exceptions, other.exceptions);
        }
        statements::merge(&mut self.statements, other.statements);
        self.requests.merge(other.requests);
    }

    pub(super) fn add_to(mut self, page: &mut ServiceResponse) {
        self.exceptions.truncate(exceptions::SHOWN_MAX);
        page.exceptions = self.exceptions;
        page.statements = statements::slowest(self.statements, &self.requests.trend);
        (page.failed, page.slow, page.slow_above_ms) = self.requests.compare(&page.requests);
        page.spans_since_ms = self.spans_since_ms;
    }
}

/// What the rows of one page share.
pub(super) struct Scope {
    pub(super) name: String,
    /// This is empty for all routes.
    route: String,
    /// The routes that are counted under their own names.
    routes: HashSet<String>,
    /// The search term that selects the service's spans.
    service: String,
    periods: Periods,
    first_period: u64,
}

impl Scope {
    /// `to_ms` is the end of the curves.
    pub(super) fn new(services: &Services, name: &str, route: &str, to_ms: u64) -> Scope {
        Scope {
            name: name.to_owned(),
            route: route.to_owned(),
            routes: services.by_name.get(name).iter().flat_map(|service| service.routes.keys().cloned()).collect(),
            service: field_term("service", name),
            periods: services.periods,
            first_period: services.periods.first_of_curves(to_ms),
        }
    }

    /// Returns the index of a time in the curves.
    fn column(&self, at_ms: u64) -> Option<usize> {
        let column = self.periods.number(at_ms).checked_sub(self.first_period)?;
        (column < POINTS).then_some(column as usize)
    }
}
