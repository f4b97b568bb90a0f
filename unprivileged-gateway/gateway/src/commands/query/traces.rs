//! `gateway traces`: a list of spans, or one trace as a tree.

use super::{Failure, duration, each_page, nanoseconds, parameter, parameters, time};
use crate::cli::Format;
use crate::cli::query::TracesQuery;
use crate::commands::client::{Client, WithJson};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{printable, table};
use std::collections::{HashMap, HashSet};
use std::io::{self, Write};

const TREE_SPANS_MAX: usize = 200_000;
const INDENT_MAX: usize = 40;

struct Span {
    id: String,
    parent: String,
    start: u64,
    end: u64,
    label: String,
}

impl From<&api::Span> for Span {
    fn from(span: &api::Span) -> Span {
        let text = |text: &str| printable(text, 200);
        let failure =
            if span.status == "error" { format!("  ERROR {}", text(&span.status_message)) } else { String::new() };
        let label = format!("{}: {}{failure}", text(&span.service), text(&span.name));
        let (start, end) = (nanoseconds(&span.start_ns), nanoseconds(&span.end_ns));
        Span { id: text(&span.span_id), parent: text(&span.parent_id), start, end, label }
    }
}

impl Span {
    fn length(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    /// Returns the time during which no child was running. `children` must be sorted by start time.
    fn self_time(&self, children: &[&Span]) -> u64 {
        let (mut idle, mut covered) = (0, self.start);
        for child in children {
            idle += child.start.min(self.end).saturating_sub(covered);
            covered = covered.max(child.end);
        }
        idle + self.end.saturating_sub(covered)
    }
}

pub(super) fn show(
    client: &Client,
    query: &TracesQuery,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let path = format!("spans?{}&status={}", parameters(&query.listing.selection, &query.id), parameter(&query.level));
    let is_json = query.listing.format == Format::Json;
    let line = |WithJson { body, json }: &WithJson<api::Span>| {
        let span = Span::from(body);
        let text = || {
            format!(
                "{} {:>9} {} {}",
                time(span.start / 1_000_000),
                duration(span.length() as f64),
                printable(&body.trace_id, 32),
                span.label
            )
        };
        (std::cmp::Reverse(span.length()), if is_json { json.to_string() } else { text() })
    };
    let (mut slowest, mut trace) = (Vec::new(), Vec::new());
    each_page(client, &path, &query.listing, err, |spans| {
        if let Some(count) = query.slowest {
            slowest.extend(spans.iter().map(line));
            slowest.sort();
            slowest.truncate(count.into());
        } else if query.id.is_none() || is_json {
            spans.iter().try_for_each(|span| writeln!(out, "{}", line(span).1))?;
        } else if trace.len() < TREE_SPANS_MAX {
            trace.extend(spans.iter().map(|span| Span::from(&span.body)));
        } else {
            return Err(Failure::Other(format!(
                "the trace has more than {TREE_SPANS_MAX} spans; use --format json to print them"
            )));
        }
        Ok(out.flush()?)
    })?;
    slowest.iter().try_for_each(|(_, line)| writeln!(out, "{line}"))?;
    Ok(tree(trace, out)?)
}

/// Prints each span once, even if it was stored twice, has no parent or is its own ancestor.
fn tree(mut spans: Vec<Span>, out: &mut dyn Write) -> io::Result<()> {
    spans.sort_by_key(|span| span.start);
    let Some(start) = spans.first().map(|span| span.start) else { return Ok(()) };
    let mut children: HashMap<&str, Vec<&Span>> = HashMap::new();
    spans.iter().for_each(|span| children.entry(&span.parent).or_default().push(span));
    let mut unprinted: HashSet<&str> = spans.iter().map(|span| &*span.id).collect();
    let roots = spans.iter().filter(|span| !unprinted.contains(&*span.parent));
    let (mut stack, mut rows): (Vec<_>, _) = (roots.chain(&spans).rev().map(|span| (span, 0)).collect(), Vec::new());
    while let Some((span, depth)) = stack.pop() {
        if unprinted.remove(&*span.id) {
            let children = children.remove(&*span.id).unwrap_or_default();
            let times = [span.start - start, span.length(), span.self_time(&children)].map(|ns| duration(ns as f64));
            rows.push(times.into_iter().chain(["  ".repeat(INDENT_MAX.min(depth)) + &span.label]).collect());
            stack.extend(children.into_iter().rev().map(|child| (child, depth + 1)));
        }
    }
    table(&[("START", Right), ("DURATION", Right), ("SELF", Right), ("SPAN", Left)], &rows, out)
}
