//! Groups database statements that differ only in their values, and finds the slowest.

use super::{Sampled, Scope};
use crate::services::MINUTES;
use crate::services::counts::Counts;
use crate::span::STATEMENT_FIELD;
use crate::span::statement::{id, normalise, statement};
use api::Statement;
use model::sort::CompactSort;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

const SHOWN_MAX: usize = 20;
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
        let recent = minutes.iter().rev().filter(|counts| counts.records > 0).take(2);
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
    let mut minutes = vec![Counts::default(); MINUTES as usize];
    let mut all = Counts::default();
    for call in calls {
        let add = |counts: &mut Counts| {
            counts.add_timed(call.at_ms, call.span.end - call.span.start, call.span.status == "error");
        };
        add(&mut all);
        if let Some(column) = scope.column(call.at_ms) {
            add(&mut minutes[column]);
        }
    }
    let row = Statement {
        text: text.to_owned(),
        search: format!("{} {STATEMENT_FIELD}={}", scope.service, id(text)),
        max_ms: slowest.duration_ms(),
        slowest: slowest.reference(),
        ..Statement::default()
    };
    Some(Measured { row, all, minutes })
}

pub(super) fn measure(scope: &Scope, spans: &[Sampled]) -> Vec<Measured> {
    let mut by_text: HashMap<String, Vec<&Sampled>> = HashMap::new();
    for sampled in spans {
        if let Some(text) = statement(&sampled.span) {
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
    rows.compact_sort_by(|a, b| b.row.p95_ms.total_cmp(&a.row.p95_ms).then_with(|| a.row.text.cmp(&b.row.text)));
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

pub(super) fn slowest(rows: Vec<Measured>) -> Vec<Statement> {
    rows.into_iter().take(SHOWN_MAX).map(|measured| measured.row).collect()
}
