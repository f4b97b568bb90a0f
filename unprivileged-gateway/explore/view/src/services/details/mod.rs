//! Examines the stored spans and log lines of one service for its page.
//!
//! Only the newest records are examined: up to [`SPANS_MAX`] spans, and [`BYTES_MAX`] each of spans and of lines.

mod differences;
mod exceptions;
mod statements;

use super::periods::{POINTS, Periods};
use super::{OTHER_ROUTE, Services};
use crate::log_line::{Line, line_bytes};
use crate::search::line::OwnPart;
use crate::span::{HeldSpan, shown_id};
use api::{ExceptionGroup, ServiceResponse, SpanReference};
use exceptions::may_have_exception;
pub(super) use exceptions::shown_message;
use expression::query::field_term;
use model::hex;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet, VecDeque};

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
        SpanReference { trace_id: hex::encode(self.span.trace_id), span_id: shown_id(self.span.span_id).into() }
    }
}

/// Copies of the spans of one service, and of those of its lines that may name an exception.
#[derive(Default)]
pub(crate) struct Examined {
    spans: VecDeque<HeldSpan>,
    span_bytes: usize,
    lines: VecDeque<Line>,
    line_bytes: usize,
}

impl Examined {
    pub(crate) fn add_span(&mut self, span: HeldSpan) {
        self.span_bytes += span.bytes();
        self.spans.push_back(span);
    }

    pub(crate) fn add_line(&mut self, line: OwnPart<'_>, at: u64) {
        if may_have_exception(line, line.level())
            && let Some(line) = line.decode(at)
        {
            self.line_bytes += line_bytes(&line);
            self.lines.push_back(line);
        }
    }

    pub(super) fn has_room_for_span(&self) -> bool {
        self.span_bytes < BYTES_MAX
    }

    pub(super) fn has_room_for_line(&self) -> bool {
        self.line_bytes < BYTES_MAX
    }

    /// Removes the records that were added first, until there is room again.
    pub(crate) fn keep_last(&mut self) {
        while !self.has_room_for_span()
            && let Some(span) = self.spans.pop_front()
        {
            self.span_bytes -= span.bytes();
        }
        while !self.has_room_for_line()
            && let Some(line) = self.lines.pop_front()
        {
            self.line_bytes -= line_bytes(&line);
        }
    }

    /// Returns the spans of each trace, in the order of their first spans.
    fn traces(&self) -> Vec<Vec<&HeldSpan>> {
        let mut traces: Vec<Vec<&HeldSpan>> = Vec::new();
        let mut indexes = HashMap::new();
        for span in &self.spans {
            let index = *indexes.entry(span.trace_id).or_insert(traces.len());
            if index == traces.len() {
                traces.push(Vec::new());
            }
            traces[index].push(span);
        }
        traces
    }

    /// Returns the newest spans. If the scope has a route, they must be its requests or lie below them.
    fn sample(&self, scope: &Scope) -> Vec<Sampled> {
        let mut sampled = Vec::new();
        for mut spans in self.traces().into_iter().rev() {
            if scope.has_route() {
                let by_id: HashMap<[u8; 8], &HeldSpan> = spans.iter().map(|span| (span.span_id, *span)).collect();
                spans.retain(|span| {
                    let ancestors = std::iter::successors(Some(*span), |span| by_id.get(&span.parent_id).copied());
                    let request = ancestors.take(DEPTH_MAX).find(|span| span.is_request);
                    request.is_some_and(|request| scope.is_route(&request.name()))
                });
            }

            for span in spans.into_iter().filter(|span| span.end / 1_000_000 >= scope.from_ms) {
                if sampled.len() >= SPANS_MAX {
                    return sampled;
                }
                sampled.push(Sampled { at_ms: span.end.min(span.received_at) / 1_000_000, span: span.clone() });
            }
        }
        sampled
    }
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
    pub(super) fn find(scope: &Scope, examined: &Examined) -> Details {
        let spans = &examined.sample(scope);

        // A log line belongs to a route only through its trace.
        let traces: Option<HashSet<[u8; 16]>> =
            (!scope.route.is_empty()).then(|| spans.iter().map(|sampled| sampled.span.trace_id).collect());
        let is_in_route = |line: &&Line| traces.as_ref().is_none_or(|traces| traces.contains(&line.trace_id));
        let lines = examined.lines.iter().rev().filter(|line| line.at / 1_000_000 >= scope.from_ms).filter(is_in_route);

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
        exceptions::join_short_names(&mut self.exceptions);
        self.exceptions.truncate(exceptions::SHOWN_MAX);
        page.exceptions = self.exceptions;
        page.statements = statements::slowest(self.statements, &self.requests.trend);
        (page.failed, page.slow, page.slow_above_ms) = self.requests.compare(&page.requests);
        page.spans_since_ms = self.spans_since_ms;
    }
}

/// What the rows of one page share.
pub(crate) struct Scope {
    pub(crate) name: String,
    /// This is empty for all routes.
    route: String,
    /// The routes that are counted under their own names.
    routes: HashSet<String>,
    /// The search term that selects the service's spans.
    service: String,
    periods: Periods,
    first_period: u64,
    /// The start of the minutes that a query has chosen, or 0.
    from_ms: u64,
}

impl Scope {
    pub(crate) fn has_route(&self) -> bool {
        !self.route.is_empty()
    }

    /// Whether a request with this name belongs to the page's route.
    pub(crate) fn is_route(&self, name: &str) -> bool {
        if self.route == OTHER_ROUTE { !self.routes.contains(name) } else { name == self.route }
    }

    /// `to_ms` is the end of the curves.
    pub(super) fn new(services: &Services, name: &str, route: &str, to_ms: u64) -> Scope {
        Scope {
            name: name.to_owned(),
            route: route.to_owned(),
            routes: services.by_name.get(name).iter().flat_map(|service| service.routes.keys().cloned()).collect(),
            service: field_term("service", name),
            periods: services.periods,
            first_period: services.periods.first_of_curves(to_ms),
            from_ms: services
                .periods
                .minutes
                .map_or(0, |_| services.periods.start_ms(services.periods.first_covered(to_ms))),
        }
    }

    /// Returns the index of a time in the curves.
    fn column(&self, at_ms: u64) -> Option<usize> {
        let column = self.periods.number(at_ms).checked_sub(self.first_period)?;
        (column < POINTS).then_some(column as usize)
    }
}
