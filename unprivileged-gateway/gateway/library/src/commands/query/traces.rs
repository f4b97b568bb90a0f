//! `gateway traces`: a list of spans, or one trace as a tree.

use super::pages::each_page;
use super::{Failure, TIMEOUT, counts, detail, duration, nanoseconds, parameter, parameters, time};
use crate::cli::Format;
use crate::cli::query::{TracesQuery, trace_id};
use crate::commands::client::{Client, WithJson};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{printable, table};
use api::{TraceDecision, TraceDecisions, TraceState};
use serde_json::{Map, Value};
use std::collections::{HashMap, HashSet};
use std::io::{self, Write};

const TREE_SPANS_MAX: usize = 200_000;
const INDENT_MAX: usize = 40;
/// The attributes that are printed beside a span's name: what it asked for, and the status of the response. The first
/// of each list that the span has is used, since OpenTelemetry has renamed them.
const ESSENTIALS: [&[&str]; 2] = [
    &["db.query.text", "db.statement", "url.full", "http.url", "url.path", "http.target", "messaging.destination.name"],
    &["http.response.status_code", "http.status_code", "rpc.grpc.status_code"],
];

struct Span {
    id: String,
    parent: String,
    start: u64,
    end: u64,
    label: String,
    /// The lines that `--details` adds.
    details: String,
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Span {
    fn new(span: &api::Span, with_details: bool) -> Span {
        let text = |text: &str| printable(text, 200);
        let attributes: Map<String, Value> = serde_json::from_str(span.attributes.get()).unwrap_or_default();
        let essentials = ESSENTIALS.iter().filter_map(|names| names.iter().find_map(|name| attributes.get(*name)));
        let essentials = essentials.map(|value| text(&plain(value).split_whitespace().collect::<Vec<_>>().join(" ")));
        let failure = (span.status == "error").then(|| format!("ERROR {}", text(&span.status_message)));
        let name = format!("{}: {}", text(&span.service), text(&span.name));
        let label = [name].into_iter().chain(essentials).chain(failure).collect::<Vec<_>>().join("  ");
        let details = if with_details { details(&attributes, span) } else { String::new() };
        let start = nanoseconds(&span.start_ns);
        let end = nanoseconds(&span.end_ns);
        Span { id: text(&span.span_id), parent: text(&span.parent_id), start, end, label, details }
    }

    fn length(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    /// Returns the time during which no child was running. `children` must be sorted by start time.
    fn self_time(&self, children: &[&Span]) -> u64 {
        let mut idle = 0;
        let mut covered = self.start;
        for child in children {
            idle += child.start.min(self.end).saturating_sub(covered);
            covered = covered.max(child.end);
        }
        idle + self.end.saturating_sub(covered)
    }
}

/// Returns the attributes of a span and of its events, each on a new line.
fn details(attributes: &Map<String, Value>, span: &api::Span) -> String {
    let events: Vec<Value> = serde_json::from_str(span.events.get()).unwrap_or_default();
    let of_events = events.iter().flat_map(|event| {
        let attributes = event["attributes"].as_object().into_iter().flatten().map(|(name, value)| (&**name, value));
        [("event", &event["name"])].into_iter().chain(attributes)
    });
    let all = attributes.iter().map(|(name, value)| (&**name, value)).chain(of_events);
    all.flat_map(|(name, value)| ["\n".to_owned(), detail(name, &plain(value))]).collect()
}

pub(super) fn show(
    client: &Client,
    query: &TracesQuery,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let is_list =
        query.listing.follow || query.slowest.is_some() || query.tail.is_some() || !query.listing.count_by.is_empty();
    let id = match &query.words[..] {
        [word] if !is_list => trace_id(word).ok(),
        _ => None,
    };
    let listing = &query.listing.with_words(if id.is_some() { &[] } else { &query.words });
    let filter = format!("{}&status={}", parameters(&listing.selection, &id), parameter(&query.level));
    if !query.listing.count_by.is_empty() {
        return counts::show(client, if query.all_spans { "span" } else { "request" }, &filter, listing, out, err);
    }
    let path = format!("spans?{filter}");
    let is_json = query.listing.format == Format::Json;
    let line = |WithJson { body, json }: &WithJson<api::Span>| {
        let span = Span::new(body, query.listing.details);
        let text = || {
            format!(
                "{} {:>9} {} {}{}",
                time(span.start / 1_000_000),
                duration(span.length() as f64),
                printable(&body.trace_id, 32),
                span.label,
                span.details
            )
        };
        (std::cmp::Reverse(span.length()), if is_json { json.to_string() } else { text() })
    };
    let mut slowest = Vec::new();
    let mut trace = Vec::new();
    each_page(client, &path, listing, query.tail, err, |spans| {
        if let Some(count) = query.slowest {
            slowest.extend(spans.iter().map(line));
            slowest.sort();
            slowest.truncate(count.into());
        } else if id.is_none() || is_json {
            spans.iter().try_for_each(|span| writeln!(out, "{}", line(span).1))?;
        } else if trace.len() < TREE_SPANS_MAX {
            trace.extend(spans.iter().map(|span| Span::new(&span.body, query.listing.details)));
        } else {
            return Err(Failure::Other(format!(
                "the trace has more than {TREE_SPANS_MAX} spans; use --format json to print them"
            )));
        }
        out.flush()?;
        Ok(!spans.is_empty())
    })?;
    slowest.iter().try_for_each(|(_, line)| writeln!(out, "{line}"))?;

    let ended_ms = trace.iter().map(|span| span.end / 1_000_000).min();
    tree(trace, out)?;
    if let Some((id, ended_ms)) = id.zip(ended_ms).filter(|_| listing.archive.is_none()) {
        let path = format!("sampling/trace?trace_id={id}&ended_ms={ended_ms}");
        // The trace has been printed, so the command succeeds without the decisions too.
        let lines = match client.get::<TraceDecisions>(&path, TIMEOUT) {
            Ok(decisions) => decisions.destinations.iter().map(sampling).collect(),
            Err(error) => vec![format!("The decisions of tail sampling are unknown: {error}")],
        };
        for line in lines {
            writeln!(out, "\n{}", printable(&line, 500))?;
        }
    }
    Ok(())
}

fn sampling(TraceDecision { destination: to, state, policy }: &TraceDecision) -> String {
    match (state, policy.as_deref().unwrap_or_default()) {
        (TraceState::Sent, "_unreachable") => format!("Sent to {to} because a member could not be reached."),
        (TraceState::Sent, "_memory") => format!("Sent to {to} because memory was short."),
        (TraceState::Sent, "_release") => format!("Sent to {to} by a release."),
        (TraceState::Sent, policy) => format!("Sent to {to} by the policy {policy}."),
        (TraceState::Undecided, _) => format!("Tail sampling for {to} has not decided yet."),
        (TraceState::NotChosen, _) => format!("No policy has chosen this trace, so {to} gets it only by a release."),
        (TraceState::Unknown, _) => format!("This node does not have the decision for {to}."),
    }
}

/// Prints each span once, even if it was stored twice, has no parent or is its own ancestor.
fn tree(mut spans: Vec<Span>, out: &mut dyn Write) -> io::Result<()> {
    spans.sort_by_key(|span| span.start);
    let Some(start) = spans.first().map(|span| span.start) else { return Ok(()) };
    let mut children: HashMap<&str, Vec<&Span>> = HashMap::new();
    for span in &spans {
        children.entry(&span.parent).or_default().push(span);
    }
    let mut unprinted: HashSet<&str> = spans.iter().map(|span| &*span.id).collect();
    let roots = spans.iter().filter(|span| !unprinted.contains(&*span.parent));
    let mut stack: Vec<_> = roots.chain(&spans).rev().map(|span| (span, 0)).collect();
    let mut rows = Vec::new();
    while let Some((span, depth)) = stack.pop() {
        if unprinted.remove(&*span.id) {
            let children = children.remove(&*span.id).unwrap_or_default();
            let times = [span.start - start, span.length(), span.self_time(&children)].map(|ns| duration(ns as f64));
            rows.push(times.into_iter().chain(["  ".repeat(INDENT_MAX.min(depth)) + &span.label]).collect());
            let details = span.details.lines().skip(1).map(|line| "  ".repeat(INDENT_MAX.min(depth)) + line);
            rows.extend(details.map(|line| vec![String::new(), String::new(), String::new(), line]));
            stack.extend(children.into_iter().rev().map(|child| (child, depth + 1)));
        }
    }
    table(&[("START", Right), ("DURATION", Right), ("SELF", Right), ("SPAN", Left)], &rows, out)
}
