//! Groups database statements that differ only in their values, and finds those that add the most time to a request.

use super::{Sampled, Scope};
use crate::counts::Counts;
use crate::services::periods::POINTS;
use api::Statement;
use expression::STATEMENT_NAME;
use expression::statement::{id, normalise};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

const SHOWN_MAX: usize = 20;
/// The time per request in this many of the last periods is compared with that in as many of the first.
const RECENT_PERIODS: usize = 2;
const ADDED_MS_MIN: f64 = 1.0;
/// More statements are kept than are shown, because one that is fast on this node may be among the slowest of all.
const MEASURED_MAX: usize = 200;

/// A statement with the durations of all its calls, and of those in each minute of the curve.
#[derive(Serialize, Deserialize)]
pub(super) struct Measured {
    row: Statement,
    all: Counts,
    minutes: Vec<Counts>,
}

impl Measured {
    /// Derives the figures of the row from the counts.
    fn update(&mut self) {
        let Measured { row, all, minutes } = self;
        let recent = minutes.iter().rev().filter(|counts| counts.records > 0).take(RECENT_PERIODS);
        row.calls = all.records;
        row.errors = all.failures;
        row.total_ms = all.total_ms;
        // The centre of a bucket may lie above the longest duration in it.
        let p95_ms = recent.fold(Counts::default(), Counts::merge).p95_ms().or(all.p95_ms());
        row.p95_ms = p95_ms.unwrap_or_default().min(row.max_ms);
        row.p95_trend = minutes.iter().map(Counts::p95_ms).collect();
    }
}

fn row(scope: &Scope, text: &str, calls: &[&Sampled]) -> Option<Measured> {
    let slowest = calls.iter().max_by(|a, b| a.duration_ms().total_cmp(&b.duration_ms()))?;
    let mut minutes = vec![Counts::default(); POINTS as usize];
    let mut all = Counts::default();
    for call in calls {
        let add = |counts: &mut Counts| {
            counts.add_timed(call.at_ms, call.span.end - call.span.start, call.span.has_failed);
        };
        add(&mut all);
        if let Some(column) = scope.column(call.at_ms) {
            add(&mut minutes[column]);
        }
    }
    let row = Statement {
        text: text.to_owned(),
        search: format!("{} {STATEMENT_NAME}={}", scope.service, id(text)),
        max_ms: slowest.duration_ms(),
        slowest: slowest.reference(),
        ..Statement::default()
    };
    Some(Measured { row, all, minutes })
}

pub(super) fn measure(scope: &Scope, spans: &[Sampled]) -> Vec<Measured> {
    let mut by_text: HashMap<String, Vec<&Sampled>> = HashMap::new();
    for sampled in spans {
        if let Some(text) = sampled.span.head().statement() {
            by_text.entry(text).or_default().push(sampled);
        }
    }
    // Most statements have placeholders already, so each distinct text is normalised only once.
    let mut groups: HashMap<String, Vec<&Sampled>> = HashMap::new();
    for (text, calls) in by_text {
        groups.entry(normalise(&text)).or_default().extend(calls);
    }
    let mut rows: Vec<Measured> = groups.iter().filter_map(|(text, calls)| row(scope, text, calls)).collect();
    rank(&mut rows);
    rows
}

fn rank(rows: &mut Vec<Measured>) {
    for row in rows.iter_mut() {
        row.update();
    }
    rows.sort_by(|a, b| b.row.total_ms.total_cmp(&a.row.total_ms).then_with(|| a.row.text.cmp(&b.row.text)));
    rows.truncate(MEASURED_MAX);
}

/// Adds the statements of another node.
pub(super) fn merge(rows: &mut Vec<Measured>, others: Vec<Measured>) {
    for other in others.into_iter().take(MEASURED_MAX) {
        let Some(known) = rows.iter_mut().find(|known| known.row.text == other.row.text) else {
            rows.push(other);
            continue;
        };
        for (counts, more) in known.minutes.iter_mut().zip(&other.minutes).chain([(&mut known.all, &other.all)]) {
            *counts = std::mem::take(counts).merge(more);
        }
        if other.row.max_ms > known.row.max_ms {
            known.row = other.row;
        }
    }
    rank(rows);
}

/// Returns the statements that have added the most time to a request, and then those that take the most. `requests`
/// are the numbers of the examined requests in each period.
pub(super) fn slowest(rows: Vec<Measured>, requests: &[u64]) -> Vec<Statement> {
    let busy: Vec<usize> = (0..requests.len()).filter(|at| requests[*at] > 0).collect();
    let (earlier, recent) = busy.split_at(busy.len().saturating_sub(RECENT_PERIODS));
    let earlier = &earlier[..earlier.len().min(RECENT_PERIODS)];
    let shown = |Measured { row, minutes, .. }: Measured| {
        let per_request = |periods: &[usize], amount: fn(&Counts) -> f64| {
            let sum: f64 = periods.iter().filter_map(|at| minutes.get(*at)).map(amount).sum();
            (!periods.is_empty()).then(|| sum / periods.iter().map(|at| requests[*at] as f64).sum::<f64>())
        };
        let ms_per_request = per_request(recent, |counts| counts.total_ms);
        let earlier_ms = per_request(earlier, |counts| counts.total_ms);
        let added_ms = ms_per_request.zip(earlier_ms).map(|(now, before)| now - before);
        // A smaller change is the usual variation.
        let added_ms = added_ms.filter(|added| Some(*added) >= earlier_ms.map(|ms| (ms / 2.0).max(ADDED_MS_MIN)));
        Statement {
            calls_per_request: per_request(recent, |counts| counts.records as f64),
            ms_per_request,
            added_ms,
            ..row
        }
    };
    let mut rows: Vec<Statement> = rows.into_iter().map(shown).collect();
    rows.sort_by(|a, b| b.added_ms.unwrap_or(0.0).total_cmp(&a.added_ms.unwrap_or(0.0)));
    rows.truncate(SHOWN_MAX);
    rows
}
