//! Compares what a service has done in two time ranges or in two versions.
//!
//! Amounts are divided by the requests, so that more traffic alone changes nothing. Without requests on both sides they
//! are divided by the time.

use crate::patterns::Patterns;
use api::{Change, ChangeKind, ChangeUnit, ProfileResponse, Replica, ServiceResponse};
use expression::query::field_term;
use std::collections::BTreeMap;

/// OpenTelemetry has renamed the attribute of an HTTP status.
pub const STATUS_KEYS: [&str; 2] = ["http.response.status_code", "http.status_code"];
const LISTED_MAX: usize = 10;
/// A smaller factor is the usual variation.
const FACTOR_MIN: f64 = 1.5;
/// A difference of counts must be this many standard deviations.
const DEVIATIONS_MIN: f64 = 3.0;
const STATEMENT_MS_MIN: f64 = 1.0;
const MEMORY_FACTOR_MIN: f64 = 1.2;
const MEMORY_BYTES_MIN: f64 = (16 << 20) as f64;

/// One side of a comparison.
#[derive(Default)]
pub struct Observed {
    pub seconds: f64,
    pub page: ServiceResponse,
    pub patterns: Patterns,
    /// The number of responses with each HTTP status.
    pub statuses: Vec<(String, u64)>,
    /// These may cover only a part of the side's time, of this many seconds.
    pub profile: ProfileResponse,
    pub replicas: Vec<Replica>,
    pub profiled_seconds: f64,
}

/// The amounts of one thing on both sides.
#[derive(Default)]
struct Tally {
    amounts: [f64; 2],
    row: Change,
}

/// The things of one kind by their names, and what their amounts are divided by on each side.
struct Tallies {
    kind: ChangeKind,
    unit: ChangeUnit,
    divisors: [f64; 2],
    by_name: BTreeMap<String, Tally>,
}

impl Tallies {
    fn new(kind: ChangeKind, unit: ChangeUnit, divisors: [f64; 2]) -> Tallies {
        Tallies { kind, unit, divisors, by_name: BTreeMap::new() }
    }

    /// Returns the row, to which the caller adds the searches.
    fn add(&mut self, side: usize, name: &str, amount: f64) -> &mut Change {
        let tally = self.by_name.entry(name.to_owned()).or_default();
        tally.amounts[side] += amount;
        &mut tally.row
    }

    /// Returns what has changed, the largest difference first. `is_real` gets the amounts, and the share of their sum
    /// that the later side would have if nothing had changed.
    fn changes(self, is_real: impl Fn([f64; 2], f64) -> bool) -> Vec<Change> {
        let Tallies { kind, unit, divisors, by_name } = self;
        if divisors.contains(&0.0) {
            return Vec::new();
        }
        let expected_share = divisors[1] / (divisors[0] + divisors[1]);
        let change = |(name, Tally { amounts, row }): (String, Tally)| {
            let [before, after] = [0, 1].map(|side| amounts[side] / divisors[side]);
            let is_large = before.max(after) >= FACTOR_MIN * before.min(after);
            (is_large && is_real(amounts, expected_share)).then_some(Change { kind, name, unit, before, after, ..row })
        };
        let mut changes: Vec<Change> = by_name.into_iter().filter_map(change).collect();
        let size = |change: &Change| (change.after - change.before).abs();
        let is_old = |change: &Change| change.before > 0.0;
        changes.sort_by(|a, b| is_old(a).cmp(&is_old(b)).then(size(b).total_cmp(&size(a))));
        changes.truncate(LISTED_MAX);
        changes
    }
}

/// Whether two counts differ by more than chance.
fn differ(counts: [f64; 2], expected_share: f64) -> bool {
    let sum = counts[0] + counts[1];
    let deviation = (sum * expected_share * (1.0 - expected_share)).sqrt();
    (counts[1] - sum * expected_share).abs() > DEVIATIONS_MIN * deviation
}

/// One occurrence of something new is worth showing.
fn differ_or_new(counts: [f64; 2], expected_share: f64) -> bool {
    counts[0] == 0.0 && counts[1] > 0.0 || differ(counts, expected_share)
}

/// Returns the figures of the requests, and what else has changed.
pub fn compare(mut sides: [Observed; 2]) -> (Vec<Change>, Vec<Change>) {
    let [before, after] = sides.each_mut().map(|side| std::mem::take(&mut side.patterns));
    let requests = sides.each_ref().map(|side| side.page.summary.requests as f64);
    let (unit, divisors) = if requests.contains(&0.0) {
        (ChangeUnit::PerSecond, sides.each_ref().map(|side| side.seconds))
    } else {
        (ChangeUnit::PerRequest, requests)
    };
    let mut patterns = Tallies::new(ChangeKind::Pattern, unit, divisors);
    for pattern in before.compare(after) {
        for (side, lines) in pattern.trend.iter().enumerate() {
            let name = format!("{}: {}", pattern.level, pattern.pattern.trim());
            patterns.add(side, &name, *lines as f64).pattern.clone_from(&pattern.filter);
        }
    }
    let mut changes = statuses(&sides);
    changes.extend(exceptions(&sides, unit, divisors));
    changes.extend(patterns.changes(differ_or_new));
    changes.extend(calls(&sides, unit, divisors));
    changes.extend(statements(&sides));
    changes.extend(functions(&sides, unit));
    changes.extend(memory(&sides));
    (figures(&sides), changes)
}

fn figures([before, after]: &[Observed; 2]) -> Vec<Change> {
    let figure = |name: &str, unit, value: fn(&Observed) -> Option<f64>| {
        Some(Change { name: name.into(), unit, before: value(before)?, after: value(after)?, ..Change::default() })
    };
    let failed = |side: &Observed| {
        let summary = &side.page.summary;
        (summary.requests > 0).then(|| summary.errors as f64 / summary.requests as f64)
    };
    let figures = [
        figure("rate", ChangeUnit::PerSecond, |side| Some(side.page.summary.requests_per_s)),
        figure("failed", ChangeUnit::Share, failed),
        figure("p50", ChangeUnit::Ms, |side| side.page.summary.p50_ms),
        figure("p95", ChangeUnit::Ms, |side| side.page.summary.p95_ms),
        figure("p99", ChangeUnit::Ms, |side| side.page.summary.p99_ms),
    ];
    figures.into_iter().flatten().collect()
}

/// A status below 400 is omitted, since its share only mirrors that of the others.
fn statuses(sides: &[Observed; 2]) -> Vec<Change> {
    let responses = sides.each_ref().map(|side| side.statuses.iter().map(|(_, count)| *count as f64).sum());
    let mut tallies = Tallies::new(ChangeKind::Status, ChangeUnit::Share, responses);
    for (at, side) in sides.iter().enumerate() {
        for (status, count) in side.statuses.iter().filter(|(status, _)| status.starts_with(['4', '5'])) {
            let either = STATUS_KEYS.map(|key| field_term(key, status)).join(" OR ");
            tallies.add(at, status, *count as f64).traces_search = format!("kind=server ({either})");
        }
    }
    tallies.changes(differ)
}

/// The exceptions and statements of a page come from only some of its requests.
fn examined(side: &Observed) -> f64 {
    (side.page.failed.requests + side.page.failed.others) as f64
}

fn exceptions(sides: &[Observed; 2], unit: ChangeUnit, divisors: [f64; 2]) -> Vec<Change> {
    let mut tallies = Tallies::new(ChangeKind::Exception, unit, divisors);
    for (at, side) in sides.iter().enumerate() {
        let unexamined_factor = (side.page.summary.requests as f64 / examined(side).max(1.0)).max(1.0);
        for group in &side.page.exceptions {
            let row = tallies.add(at, &group.name, (group.traces as f64 * unexamined_factor).max(group.lines as f64));
            match group.traces {
                0 => row.lines_search.clone_from(&group.lines_search),
                _ => row.traces_search.clone_from(&group.traces_search),
            }
        }
    }
    tallies.changes(differ_or_new)
}

fn calls(sides: &[Observed; 2], unit: ChangeUnit, divisors: [f64; 2]) -> Vec<Change> {
    let mut tallies = Tallies::new(ChangeKind::Call, unit, divisors);
    for (at, Observed { page, .. }) in sides.iter().enumerate() {
        for call in page.calls.iter().filter(|call| call.from.name == page.summary.name) {
            tallies.add(at, &call.to.name, call.figures.requests as f64).traces_search.clone_from(&call.search);
        }
    }
    tallies.changes(differ_or_new)
}

/// A statement that runs as often as before may still take longer.
fn statements(sides: &[Observed; 2]) -> Vec<Change> {
    let divisors = sides.each_ref().map(examined);
    let mut calls = Tallies::new(ChangeKind::Statement, ChangeUnit::PerRequest, divisors);
    let mut times = Tallies::new(ChangeKind::Statement, ChangeUnit::MsPerRequest, divisors);
    for (at, side) in sides.iter().enumerate() {
        for statement in &side.page.statements {
            calls.add(at, &statement.text, statement.calls as f64).traces_search.clone_from(&statement.search);
            times.add(at, &statement.text, statement.total_ms).traces_search.clone_from(&statement.search);
        }
    }
    let mut changes = calls.changes(differ_or_new);
    times.by_name.retain(|text, _| changes.iter().all(|change| change.name != *text));
    changes.extend(times.changes(|ms, _| (ms[1] / divisors[1] - ms[0] / divisors[0]).abs() >= STATEMENT_MS_MIN));
    changes.truncate(LISTED_MAX);
    changes
}

/// Compares the CPU time in each function itself.
fn functions(sides: &[Observed; 2], unit: ChangeUnit) -> Vec<Change> {
    let is_per_request = unit == ChangeUnit::PerRequest;
    // A count of samples divided by this is a time in milliseconds for each request or second.
    let divisor = |side: &Observed| {
        let rate = if is_per_request { side.page.summary.requests_per_s } else { 1.0 };
        if side.profile.samples == 0 { 0.0 } else { rate * side.profiled_seconds * 1e6 / side.profile.period_ns as f64 }
    };
    let unit = if is_per_request { ChangeUnit::MsPerRequest } else { ChangeUnit::MsPerSecond };
    let mut tallies = Tallies::new(ChangeKind::Function, unit, sides.each_ref().map(divisor));
    for (at, Observed { profile, .. }) in sides.iter().enumerate() {
        for &[_, name, _, _, own, _] in profile.nodes.iter().skip(1).filter(|node| node[4] > 0) {
            tallies.add(at, &profile.names[name as usize], own as f64);
        }
    }
    // Many functions are compared, so some of those with few samples would differ by chance.
    tallies.changes(|samples, expected_share| samples[0] + samples[1] >= 20.0 && differ(samples, expected_share))
}

fn memory(sides: &[Observed; 2]) -> Option<Change> {
    let largest = |side: &Observed| side.replicas.iter().filter_map(|replica| replica.resident_bytes).max();
    let before = largest(&sides[0])? as f64;
    let after = largest(&sides[1])? as f64;
    let is_large =
        before.max(after) >= MEMORY_FACTOR_MIN * before.min(after) && (after - before).abs() >= MEMORY_BYTES_MIN;
    let name = "the largest replica".to_owned();
    is_large.then(|| Change {
        kind: ChangeKind::Memory,
        name,
        unit: ChangeUnit::Bytes,
        before,
        after,
        ..Change::default()
    })
}
