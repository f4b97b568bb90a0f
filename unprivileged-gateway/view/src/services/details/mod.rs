//! Examines the stored spans and log lines of one service for its page.
//!
//! The newest spans are copied under the view's lock, up to [`SPANS_MAX`] and [`BYTES_MAX`], and parsed outside it.

mod differences;
mod exceptions;
mod statements;

use super::{MINUTE_MS, MINUTES, OTHER_ROUTE};
use crate::log_line::Chunk;
use crate::span::{HeldSpan, term};
use crate::traces::Traces;
use crate::value::hex;
use api::{Comparison, ExceptionGroup, ServiceResponse, SpanReference};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

const SPANS_MAX: usize = 20_000;
const BYTES_MAX: usize = 16 << 20;
/// A span that lies deeper below its request belongs to no route. This also ends a cycle of parents.
const DEPTH_MAX: usize = 64;

/// A span with the time at which its trace was received.
pub(crate) struct Sampled {
    at_ms: u64,
    span: HeldSpan,
}

impl Sampled {
    fn duration_ms(&self) -> f64 {
        (self.span.end - self.span.start) as f64 / 1e6
    }

    fn reference(&self) -> SpanReference {
        SpanReference { trace_id: hex(&self.span.trace_id), span_id: self.span.span_id.to_string() }
    }
}

/// Copies the newest spans of a service. If `page` has chosen a route, they must be its requests or lie below them.
pub(crate) fn sample(traces: &Traces, page: &ServiceResponse) -> Vec<Sampled> {
    let service = &*page.summary.name;
    let route = &*page.requests.name;
    let listed: HashSet<&str> = page.routes.iter().map(|route| &*route.name).collect();
    let is_chosen = |name: &str| if route == OTHER_ROUTE { !listed.contains(name) } else { name == route };
    let mut sampled = Vec::new();
    let mut bytes = 0;
    for (received_at, spans) in traces.newest_first() {
        let own = spans.iter().filter(|span| *span.origin.service == *service);
        let by_id: HashMap<&str, &HeldSpan> =
            if route.is_empty() { HashMap::new() } else { own.clone().map(|span| (&*span.span_id, span)).collect() };
        let is_in_route = |span: &&HeldSpan| {
            let ancestors = std::iter::successors(Some(*span), |span| by_id.get(&*span.parent_id).copied());
            ancestors.take(DEPTH_MAX).find(|span| span.is_request()).is_some_and(|request| is_chosen(&request.name))
        };
        for span in own.filter(|span| route.is_empty() || is_in_route(span)) {
            if sampled.len() >= SPANS_MAX || bytes >= BYTES_MAX {
                return sampled;
            }
            bytes += span.bytes();
            sampled.push(Sampled { at_ms: received_at / 1_000_000, span: span.clone() });
        }
    }
    sampled
}

/// What the records of one or several nodes show about a service.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Details {
    spans_since_ms: Option<u64>,
    exceptions: Vec<ExceptionGroup>,
    statements: Vec<statements::Measured>,
    failed: Comparison,
    slow: Comparison,
    slow_above_ms: Option<f64>,
}

impl Details {
    /// `spans` are the result of [`sample`].
    pub(crate) fn find(page: &ServiceResponse, spans: &[Sampled], chunks: &VecDeque<Arc<Chunk>>) -> Details {
        let scope = Scope { service: term("service", &page.summary.name), from_ms: page.curves_from_ms };
        // A log line belongs to a route only through its trace.
        let traces: Option<HashSet<[u8; 16]>> =
            (!page.requests.name.is_empty()).then(|| spans.iter().map(|sampled| sampled.span.trace_id).collect());
        let chunks = chunks.iter().rev().filter(|chunk| chunk.group.service == page.summary.name);
        let lines = chunks.flat_map(|chunk| chunk.lines.iter().rev().map(|line| (chunk.received_at / 1_000_000, line)));
        let lines = lines.filter(|(_, line)| traces.as_ref().is_none_or(|traces| traces.contains(&line.trace_id)));
        let (failed, slow, slow_above_ms) = differences::compare(&page.requests, spans);
        Details {
            spans_since_ms: spans.last().map(|sampled| sampled.at_ms),
            exceptions: exceptions::group(&scope, spans, lines),
            statements: statements::measure(&scope, spans),
            failed,
            slow,
            slow_above_ms,
        }
    }

    /// Adds another node's details. A comparison needs the requests themselves, so the one that has examined more of
    /// the failed or the slow ones is kept.
    pub(crate) fn merge(&mut self, other: Details, with_exceptions: bool) {
        self.spans_since_ms = self.spans_since_ms.into_iter().chain(other.spans_since_ms).min();
        if with_exceptions {
            exceptions::merge(&mut self.exceptions, other.exceptions);
        }
        statements::merge(&mut self.statements, other.statements);
        let size = |comparison: &Comparison| (comparison.requests, comparison.others);
        if size(&other.failed) > size(&self.failed) {
            self.failed = other.failed;
        }
        if size(&other.slow) > size(&self.slow) {
            self.slow = other.slow;
            self.slow_above_ms = other.slow_above_ms;
        }
    }

    pub(crate) fn add_to(mut self, page: &mut ServiceResponse) {
        self.exceptions.truncate(exceptions::SHOWN_MAX);
        page.exceptions = self.exceptions;
        page.statements = statements::slowest(self.statements);
        page.failed = self.failed;
        page.slow = self.slow;
        page.slow_above_ms = self.slow_above_ms;
        page.spans_since_ms = self.spans_since_ms;
    }
}

/// What the rows of one page share.
struct Scope {
    /// The search term that selects the service's spans.
    service: String,
    /// The start of the curves.
    from_ms: u64,
}

impl Scope {
    /// Returns the index of a time in the curves.
    fn column(&self, at_ms: u64) -> Option<usize> {
        let column = at_ms.checked_sub(self.from_ms)? / MINUTE_MS;
        (column < MINUTES).then_some(column as usize)
    }
}
