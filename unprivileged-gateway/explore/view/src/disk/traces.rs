//! Sums up the traces of a page of spans.
//!
//! A list of traces takes two searches: one for the matching spans, and one for all spans of their traces, which may
//! lie on other nodes. Limitation: a summary omits spans that are more than [`MARGIN_MS`] from the matching ones.

use crate::traces::SERVICES_MAX;
use api::{Span, TraceSummary};
use serde_json::value::RawValue;

const MARGIN_MS: u64 = 15 * 60_000;

/// The traces of one page, in the order of their first matching spans.
pub struct TraceSummaries {
    /// The service whose longest span a summary reports, or an empty string.
    service: String,
    traces: Vec<Sum>,
    matches_ms: (u64, u64),
}

struct Sum {
    summary: TraceSummary,
    /// The earliest start and the latest end, in Unix nanoseconds.
    times: (u64, u64),
    /// Whether the span that names the trace has a parent, and its start.
    root: (bool, u64),
}

fn spans(records: &[Box<RawValue>]) -> impl Iterator<Item = (Span, u64, u64)> {
    let spans = records.iter().filter_map(|record| serde_json::from_str::<Span>(record.get()).ok());
    spans.filter_map(|span| {
        span.start_ns.parse().ok().zip(span.end_ns.parse().ok()).map(|(start, end)| (span, start, end))
    })
}

impl TraceSummaries {
    /// Begins an empty summary for the trace of each matching span.
    pub fn new(matches: &[Box<RawValue>], service: &str) -> TraceSummaries {
        let mut traces = Vec::<Sum>::new();
        let mut matches_ms = (u64::MAX, 0);
        for (Span { trace_id, .. }, start, end) in spans(matches) {
            matches_ms = (matches_ms.0.min(start / 1_000_000), matches_ms.1.max(end / 1_000_000));
            if traces.iter().all(|sum| sum.summary.trace_id != trace_id) {
                let summary = TraceSummary { trace_id, ..TraceSummary::default() };
                traces.push(Sum { summary, times: (start, end), root: (true, u64::MAX) });
            }
        }
        TraceSummaries { service: service.to_owned(), traces, matches_ms }
    }

    pub fn trace_ids(&self) -> Vec<&str> {
        self.traces.iter().map(|sum| sum.summary.trace_id.as_str()).collect()
    }

    /// Returns the time range in which to look for the spans, in Unix milliseconds.
    pub fn range_ms(&self) -> (u64, u64) {
        (self.matches_ms.0.saturating_sub(MARGIN_MS), self.matches_ms.1.saturating_add(MARGIN_MS))
    }

    pub fn add(&mut self, records: &[Box<RawValue>]) {
        for (span, start, end) in spans(records) {
            let sum = self.traces.iter_mut().find(|sum| sum.summary.trace_id == span.trace_id);
            let Some(Sum { summary, times, root }) = sum else { continue };
            *times = (times.0.min(start), times.1.max(end));
            summary.spans += 1;
            summary.errors += usize::from(span.status == "error");
            if summary.services.len() < SERVICES_MAX && !summary.services.contains(&span.service) {
                summary.services.push(span.service.clone());
            }
            if !self.service.is_empty() && *span.service == *self.service {
                summary.service_ms =
                    Some(summary.service_ms.unwrap_or(0.0).max(end.saturating_sub(start) as f64 / 1e6));
            }
            let rank = (!span.parent_id.is_empty(), start);
            if rank <= *root {
                *root = rank;
                summary.service = span.service;
                summary.name = span.name.into();
            }
        }
    }

    /// Returns the summaries. A trace whose spans have all been deleted since the first search is omitted.
    pub fn finish(self) -> Vec<TraceSummary> {
        let summary = |Sum { summary, times: (start, end), .. }| TraceSummary {
            start_ms: start as f64 / 1e6,
            duration_ms: end.saturating_sub(start) as f64 / 1e6,
            ..summary
        };
        self.traces.into_iter().filter(|sum| sum.summary.spans > 0).map(summary).collect()
    }
}
