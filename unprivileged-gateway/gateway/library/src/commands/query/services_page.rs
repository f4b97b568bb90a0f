//! `gateway services NAME`: the details of one service as text.

use super::figures::{curve, decimal, milliseconds};
use super::services::{cells, notes, print_calls, print_incidents, print_period, replicas_of_cores};
use super::short_time;
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::Alignment::{self, Left, Right};
use crate::commands::text::{counted, printable, table};
use api::{Comparison, Difference, ExceptionGroup, Route, ServiceResponse, Statement};
use std::io::{self, Write};

/// Prints a table after an empty line, unless it has no rows.
fn section<T>(
    headers: &[(&str, Alignment)],
    rows: &[T],
    cells: impl Fn(&T) -> Vec<String>,
    out: &mut dyn Write,
) -> io::Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(out)?;
    table(headers, &rows.iter().map(cells).collect::<Vec<_>>(), out)
}

pub(super) fn print(page: &ServiceResponse, out: &mut dyn Write) -> io::Result<()> {
    print_heading(page, out)?;
    print_incidents(&page.causes, &page.unexplained, out)?;
    let routes = if page.requests.name.is_empty() { &page.routes[..] } else { std::slice::from_ref(&page.requests) };
    print_routes(routes, out)?;
    if !page.calls.is_empty() {
        writeln!(out)?;
        print_calls(&page.calls, out)?;
    }
    print_exceptions(&page.exceptions, out)?;
    print_statements(&page.statements, out)?;
    print_comparison("failed", &page.failed, out)?;
    print_comparison(&format!("took over {}", milliseconds(page.slow_above_ms)), &page.slow, out)?;
    match page.spans_since_ms {
        Some(since) => {
            writeln!(out, "\nexceptions, statements and differences cover the spans since {}", short_time(since, true))
        }
        None => writeln!(out, "\nno spans of this service are stored for this time"),
    }?;
    print_period(&page.period, out)?;
    print_missing(&page.nodes, out)
}

fn print_heading(page: &ServiceResponse, out: &mut dyn Write) -> io::Result<()> {
    let summary = &page.summary;
    writeln!(
        out,
        "{}: {} requests/s, {} of {} failed, p50 {}, p95 {}, p99 {}, {} error lines/s{}",
        printable(&summary.name, 256),
        decimal(summary.requests_per_s),
        summary.errors,
        summary.requests,
        milliseconds(summary.p50_ms),
        milliseconds(summary.p95_ms),
        milliseconds(summary.p99_ms),
        decimal(summary.error_lines_per_s),
        summary
            .cores
            .map(|cores| format!(", {} cores{}", decimal(cores), replicas_of_cores(summary)))
            .unwrap_or_default(),
    )?;
    let notes: Vec<String> = notes(summary).collect();
    if notes.is_empty() { Ok(()) } else { writeln!(out, "{}", notes.join(", ")) }
}

fn print_routes(routes: &[Route], out: &mut dyn Write) -> io::Result<()> {
    let headers = [
        ("ROUTE", Left),
        ("REQUESTS/S", Right),
        ("FAILED", Right),
        ("FAILURES", Left),
        ("P95", Right),
        ("P95 OVER TIME", Left),
        ("CHANGE", Left),
    ];
    let row = |Route { name, figures, curves, .. }: &Route| {
        let [rate, failed, p95, change] = cells(figures);
        vec![printable(name, 64), rate, failed, curve(&curves.errors_per_s), p95, curve(&curves.p95_ms), change]
    };
    section(&headers, routes, row, out)
}

fn print_exceptions(exceptions: &[ExceptionGroup], out: &mut dyn Write) -> io::Result<()> {
    let headers = [("EXCEPTION", Left), ("TRACES", Right), ("LINES", Right), ("LATEST TRACE", Left), ("MESSAGE", Left)];
    let row = |group: &ExceptionGroup| {
        let trace = group.example.as_ref().map_or("-".into(), |span| printable(&span.trace_id, 32));
        let traces = group.traces.to_string();
        let lines = group.lines.to_string();
        vec![printable(&group.name, 100), traces, lines, trace, printable(&group.message, 200)]
    };
    section(&headers, exceptions, row, out)
}

fn print_statements(statements: &[Statement], out: &mut dyn Write) -> io::Result<()> {
    let headers = [
        ("CALLS/REQUEST", Right),
        ("TIME/REQUEST", Right),
        ("ADDED", Right),
        ("P95", Right),
        ("MAX", Right),
        ("CALLS", Right),
        ("FAILED", Right),
        ("SLOWEST TRACE", Left),
        ("STATEMENT", Left),
    ];
    let row = |statement: &Statement| {
        vec![
            decimal(statement.calls_per_request),
            milliseconds(statement.ms_per_request),
            milliseconds(statement.added_ms),
            milliseconds(statement.p95_ms),
            milliseconds(statement.max_ms),
            statement.calls.to_string(),
            statement.errors.to_string(),
            printable(&statement.slowest.trace_id, 32),
            printable(&statement.text, 400),
        ]
    };
    section(&headers, statements, row, out)
}

fn print_comparison(verb: &str, comparison: &Comparison, out: &mut dyn Write) -> io::Result<()> {
    let Comparison { requests, others, differences } = comparison;
    if *requests == 0 {
        return Ok(());
    }
    let result = match differences.len() {
        _ if *others == 0 => "so there are none to compare them with",
        0 => "and no attribute sets them apart",
        _ => "and these attributes set them apart:",
    };
    writeln!(out, "\n{requests} of {} {verb}, {result}", counted(requests + others, "request"))?;
    let share = |part: u64, whole: u64| format!("{:.0} %", 100.0 * part as f64 / whole.max(1) as f64);
    let row = |difference: &Difference| {
        let attribute = printable(&format!("{}={}", difference.key, difference.value), 200);
        vec![share(difference.requests, *requests), share(difference.others, *others), attribute]
    };
    if differences.is_empty() {
        return Ok(());
    }
    let rows: Vec<_> = differences.iter().map(row).collect();
    table(&[("THESE", Right), ("OTHERS", Right), ("ATTRIBUTE", Left)], &rows, out)
}
