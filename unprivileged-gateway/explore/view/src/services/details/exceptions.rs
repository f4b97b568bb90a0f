//! Groups exceptions by their type.
//!
//! A span has the exception of its last `exception` event. A log record has that of its `exception.type`, or, if it is
//! an error, the one that its text names. An exception is often recorded by several spans and also logged, so traces
//! and log records are counted separately, and each trace counts once.

use super::{Sampled, Scope};
use crate::instance::NAME_BYTES_MAX;
use crate::log_line::Line;
use crate::search::line::OwnPart;
use crate::services::is_error_level;
use crate::services::periods::POINTS;
use crate::span::EXCEPTION_FIELD;
use crate::value::head;
use api::ExceptionGroup;
use expression::query::{field_term, phrase};
use regex::Regex;
use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

pub(super) const SHOWN_MAX: usize = 50;
const TYPES_MAX: usize = 1000;
const MESSAGE_BYTES_MAX: usize = 300;

/// Matches `java.io.IOException: message` and `KeyError: message` at the start of a line of a stack trace, or after a
/// space.
static NAMED: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?m)(?:^|[ \t])((?:[A-Za-z_][0-9A-Za-z_]*\.)*[A-Z][0-9A-Za-z_$]*(?:Exception|Error))(?::(.*)|$)")
        .expect("the expression is valid")
});

/// Whether it is worth decoding a line to look for its exception.
pub(super) fn may_have_exception(line: OwnPart<'_>, level: &str) -> bool {
    is_error_level(level)
        || match line {
            OwnPart::Otlp(record, _) => memchr::memmem::find(record.bytes(), EXCEPTION_FIELD.as_bytes()).is_some(),
            OwnPart::File(line) => line.metadata.pairs().any(|(name, _)| name.starts_with(b"exception")),
        }
}

/// Returns the type and the message, and whether they come from attributes.
fn of_line(line: &Line) -> Option<(&str, &str, bool)> {
    let value = |name: &str| line.metadata.iter().find(|(key, _)| key == name).map(|(_, value)| &**value);
    if let Some(name) = value("exception_type") {
        return Some((name, value("exception_message").unwrap_or(&line.line), true));
    }
    let mut found = is_error_level(line.level).then(|| NAMED.captures_iter(&line.line))?;
    // Python prints the exception that ended the request last, and other languages print it first.
    let found = if line.line.contains("Traceback (most recent call last)") { found.last() } else { found.next() }?;
    Some((found.get(1)?.as_str(), found.get(2).map_or("", |message| message.as_str()), false))
}

#[derive(Default)]
struct ExceptionTally {
    row: ExceptionGroup,
    traces: HashSet<[u8; 16]>,
    /// The traces and the log records of each period.
    trend: [(u64, u64); POINTS as usize],
    is_named_in_text: bool,
}

pub(crate) fn shown_message(message: &str) -> &str {
    head(message.trim().lines().next().unwrap_or_default(), MESSAGE_BYTES_MAX)
}

/// Returns the group of an exception, or `None` if it does not fit.
fn entry<'a>(
    groups: &'a mut HashMap<String, ExceptionTally>,
    name: &str,
    message: &str,
    at_ms: u64,
) -> Option<&'a mut ExceptionTally> {
    if !groups.contains_key(name) && groups.len() < TYPES_MAX && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        groups.insert(name.to_owned(), ExceptionTally::default());
    }
    let group = groups.get_mut(name)?;
    if at_ms > group.row.last_ms {
        group.row.last_ms = at_ms;
        group.row.message = shown_message(message).to_owned();
    }
    Some(group)
}

/// The spans must be newest first.
pub(super) fn group<'a>(
    scope: &Scope,
    spans: &[Sampled],
    lines: impl Iterator<Item = &'a Line>,
) -> Vec<ExceptionGroup> {
    let mut groups = HashMap::new();
    for sampled in spans {
        let Some((name, message)) = sampled.span.head().exception() else { continue };
        let Some(group) = entry(&mut groups, &name, &message, sampled.at_ms) else { continue };
        group.row.example.get_or_insert_with(|| sampled.reference());
        if let (true, Some(column)) = (group.traces.insert(sampled.span.trace_id), scope.column(sampled.at_ms)) {
            group.trend[column].0 += 1;
        }
    }
    for line in lines {
        let at_ms = line.at / 1_000_000;
        let Some((name, message, is_attribute)) = of_line(line) else { continue };
        let Some(group) = entry(&mut groups, name, message, at_ms) else { continue };
        group.row.lines += 1;
        group.is_named_in_text |= !is_attribute;
        if let Some(column) = scope.column(at_ms) {
            group.trend[column].1 += 1;
        }
    }
    let row = |(name, group): (String, ExceptionTally)| ExceptionGroup {
        traces: group.traces.len() as u64,
        traces_search: format!("{} {}", scope.service, field_term(EXCEPTION_FIELD, &name)),
        lines_search: if group.is_named_in_text { phrase(&name) } else { field_term(EXCEPTION_FIELD, &name) },
        trend: group.trend.iter().map(|(traces, lines)| *traces.max(lines)).collect(),
        name,
        ..group.row
    };
    let mut rows: Vec<ExceptionGroup> = groups.into_iter().map(row).collect();
    sort(&mut rows);
    rows
}

fn sort(rows: &mut [ExceptionGroup]) {
    rows.sort_by(|a, b| b.traces.max(b.lines).cmp(&a.traces.max(a.lines)).then_with(|| a.name.cmp(&b.name)));
}

/// Adds the groups of another node.
pub(super) fn merge(rows: &mut Vec<ExceptionGroup>, others: Vec<ExceptionGroup>) {
    for other in others.into_iter().take(TYPES_MAX) {
        match rows.iter_mut().find(|row| row.name == other.name) {
            Some(row) => add(row, other),
            None => rows.push(other),
        }
    }
    sort(rows);
    rows.truncate(TYPES_MAX);
}

/// Adds a type such as `HTTPError` to the only one that is named like `requests.exceptions.HTTPError`, because Python
/// names one exception in both ways.
pub(super) fn join_short_names(rows: &mut Vec<ExceptionGroup>) {
    let short: Vec<ExceptionGroup> = rows.extract_if(.., |row| !row.name.contains('.')).collect();
    for other in short {
        let suffix = format!(".{}", other.name);
        let mut qualified = rows.iter_mut().filter(|row| row.name.ends_with(&suffix));
        match (qualified.next(), qualified.next()) {
            (Some(row), None) => add(row, ExceptionGroup { name: row.name.clone(), ..other }),
            _ => rows.push(other),
        }
    }
    sort(rows);
}

fn add(row: &mut ExceptionGroup, mut other: ExceptionGroup) {
    if other.last_ms > row.last_ms {
        std::mem::swap(row, &mut other);
    }
    if other.lines > row.lines {
        row.lines_search = other.lines_search;
    }
    if other.traces > row.traces {
        row.traces_search = other.traces_search;
    }

    // One group may have the spans of the exceptions, and the other one their log lines.
    let are_the_same = (row.traces, other.lines) == (0, 0) || (row.lines, other.traces) == (0, 0);
    for (count, more) in row.trend.iter_mut().zip(other.trend) {
        *count = if are_the_same { more.max(*count) } else { count.saturating_add(more) };
    }
    row.traces = row.traces.saturating_add(other.traces);
    row.lines = row.lines.saturating_add(other.lines);
    row.example = row.example.take().or(other.example);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_joins_the_only_qualified_one() {
        let group = |name: &str, traces, lines| ExceptionGroup {
            name: name.into(),
            traces,
            lines,
            traces_search: name.into(),
            lines_search: name.into(),
            ..ExceptionGroup::default()
        };
        let mut rows = vec![
            group("HTTPError", 0, 9),
            group("requests.HTTPError", 8, 0),
            group("Timeout", 3, 0),
            group("a.Timeout", 2, 0),
            group("b.Timeout", 1, 0),
        ];
        join_short_names(&mut rows);

        let names: Vec<&str> = rows.iter().map(|row| &*row.name).collect();
        assert_eq!(names, ["requests.HTTPError", "Timeout", "a.Timeout", "b.Timeout"]);
        let ExceptionGroup { traces, lines, traces_search, lines_search, .. } = &rows[0];
        assert_eq!((*traces, *lines, &**traces_search, &**lines_search), (8, 9, "requests.HTTPError", "HTTPError"));
    }
}
