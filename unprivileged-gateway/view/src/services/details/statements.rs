//! Groups database statements that differ only in their values, and finds the slowest.

use super::{Sampled, Scope};
use crate::services::MINUTES;
use crate::services::counts::Counts;
use crate::span::{HeldSpan, STATEMENT_FIELD};
use crate::value::head;
use api::Statement;
use regex::{Captures, Regex};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_64;

const SHOWN_MAX: usize = 20;
/// More statements are kept than are shown, because one that is fast on this node may be among the slowest of all.
const MEASURED_MAX: usize = 200;
/// Statements that are equal up to this length are one group.
const TEXT_BYTES_MAX: usize = 2000;

/// Matches a UUID, a quoted text, a placeholder of PostgreSQL, or a whole word. Words are matched so that the digits
/// within a name are not taken for a number.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let uuid = "[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}";
    let others = r"'(?:[^']|'')*(?:'|$)|\$[0-9]+|%s|[0-9]+\.[0-9]+|[0-9A-Za-z_]+";
    Regex::new(&format!("{uuid}|{others}")).expect("the expression is valid")
});
/// Matches a list of several values, or of several such lists.
static LIST: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\?(?:(?:, ?|\), ?\()\?)+").expect("the expression is valid"));

fn is_value(token: &str) -> bool {
    const ID_DIGITS_MIN: usize = 8;
    let is_id = token.len() >= ID_DIGITS_MIN
        && token.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        && token.bytes().any(|byte| byte.is_ascii_digit());
    is_id || !token.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
}

fn normalise(statement: &str) -> String {
    let words = statement.split_whitespace().collect::<Vec<_>>().join(" ");
    let text =
        TOKEN.replace_all(&words, |found: &Captures<'_>| if is_value(&found[0]) { "?" } else { &found[0] }.to_owned());
    head(&LIST.replace_all(&text, "?"), TEXT_BYTES_MAX).to_owned()
}

/// Returns the statement of a call to a database, or the span's name if the statement was not recorded.
fn statement(span: &HeldSpan) -> Option<String> {
    let json = Some(span.attributes.get()).filter(|json| json.contains("\"db."))?;
    let attributes: Map<String, Value> = serde_json::from_str(json).ok()?;
    let text = |names: [&str; 2]| names.iter().find_map(|name| attributes.get(*name)?.as_str());
    let unrecorded = || text(["db.system.name", "db.system"]).map(|_| &*span.name);
    text(["db.query.text", "db.statement"]).or_else(unrecorded).map(str::to_owned)
}

fn id(normalised: &str) -> String {
    format!("{:016x}", xxh3_64(normalised.as_bytes()))
}

/// Returns the value by which a search finds the statements of one group.
pub(crate) fn id_of(span: &HeldSpan) -> Option<String> {
    statement(span).map(|text| id(&normalise(&text)))
}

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
        (row.calls, row.errors, row.total_ms) = (all.records, all.failures, all.total_ms);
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
        scope.column(call.at_ms).into_iter().for_each(|column| add(&mut minutes[column]));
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
        statement(&sampled.span).into_iter().for_each(|text| by_text.entry(text).or_default().push(sampled));
    }
    // Most statements have placeholders already, so each distinct text is normalised only once.
    let mut groups: HashMap<String, Vec<&Sampled>> = HashMap::new();
    by_text.into_iter().for_each(|(text, calls)| groups.entry(normalise(&text)).or_default().extend(calls));
    let mut rows: Vec<Measured> = groups.iter().filter_map(|(text, calls)| row(scope, text, calls)).collect();
    rank(&mut rows);
    rows
}

fn rank(rows: &mut Vec<Measured>) {
    rows.iter_mut().for_each(Measured::update);
    rows.sort_by(|a, b| b.row.p95_ms.total_cmp(&a.row.p95_ms).then_with(|| a.row.text.cmp(&b.row.text)));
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

#[test]
fn values_become_question_marks_and_names_stay() {
    for (statement, expected) in [
        (
            "SELECT \"t1\".\"id\"\n  FROM t1 WHERE a = 'it''s' AND b > 1.5",
            "SELECT \"t1\".\"id\" FROM t1 WHERE a = ? AND b > ?",
        ),
        (
            "DELETE FROM t WHERE id IN (1, 2,3) OR id IN ($1, $2) OR c = %s",
            "DELETE FROM t WHERE id IN (?) OR id IN (?) OR c = ?",
        ),
        ("INSERT INTO t (a, b) VALUES (1, 'x'), (2, 'y')", "INSERT INTO t (a, b) VALUES (?)"),
        ("GET cart:47:a3f2c1d0-aaaa-4bbb-8ccc-0123456789ab", "GET cart:?:?"),
        ("HGET session:deadbeef01 added", "HGET session:? added"),
        ("SELECT größe FROM t WHERE a = 'never closed", "SELECT größe FROM t WHERE a = ?"),
    ] {
        assert_eq!(normalise(statement), expected);
    }
}
