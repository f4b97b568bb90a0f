//! `gateway services` and `gateway top --by`.

use super::figures::{decimal, milliseconds, share};
use super::pages::Warnings;
use super::{Failure, TIMEOUT, WAIT, parameter, service_changes, services_page, short_time};
use crate::cli::Format;
use crate::cli::query::ServicesQuery;
use crate::commands::client::{Client, WithJson};
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, print, printable, size, table};
use api::{
    Call, Cause, Figures, FiguresPeriod, LineKind, NodeKind, NodeName, Searched, SenderUsage, ServiceChange,
    ServiceMapResponse, ServiceSummary, ServicesResponse, Symptom, UsageResponse,
};
use std::io::{self, Write};

pub(super) fn show(client: &Client, query: &ServicesQuery, out: &mut dyn Write) -> Result<(), Failure> {
    let format = query.output.format;
    let start_ms = query.range.until.as_ref().map(|end| end.after(0).saturating_sub(super::DEFAULT_SINCE_MS));
    let selection =
        format!("scope={}&{}&wait_ms={}", query.nodes.scope(), query.range.parameters(start_ms), WAIT.as_millis());
    if query.changes {
        let [old, new] = query.versions.clone().unwrap_or_default().map(|version| parameter(&Some(version)));
        let compared = format!("before_from_ms={}&before_version={old}&version={new}", parameter(&query.baseline));
        let path = format!("service/changes?name={}&{compared}&{selection}", parameter(&query.name));
        print(&client.get(&path, TIMEOUT)?, format, service_changes::print, out)?;
    } else if query.name.is_some() {
        let path = format!("service?name={}&route={}&{selection}", parameter(&query.name), parameter(&query.route));
        print(&client.get(&path, TIMEOUT)?, format, services_page::print, out)?;
        // The route fails for a service without a profile, which the output has said.
        let path = format!("service/replicas?name={}&{selection}", parameter(&query.name));
        if let Some(Ok(replicas)) = (format == Format::Text).then(|| client.get(&path, TIMEOUT)) {
            service_changes::print_replicas(&replicas, out)?;
        }
    } else if query.calls {
        print(&client.get(&format!("service_map?{selection}"), TIMEOUT)?, format, print_map, out)?;
    } else {
        print(&client.get(&format!("services?{selection}"), TIMEOUT)?, format, print_list, out)?;
    }
    Ok(())
}

/// Names the time range of figures that are not live, and what they lack.
pub(super) fn print_period(period: &FiguresPeriod, out: &mut dyn Write) -> io::Result<()> {
    let Some(searched) = &period.searched else { return Ok(()) };
    let [from, to] = [period.from_ms, period.to_ms].map(|ms| short_time(ms, true));
    writeln!(out, "\nthe figures are those of the stored records from {from} to {to}")?;
    Warnings::print_for_count(&Searched { nodes: Vec::new(), ..searched.clone() }, out)
}

/// Returns a text such as `since 10:00Z` or `from 10:00Z to 10:03Z`.
fn during(since_ms: u64, until_ms: Option<u64>, with_seconds: bool) -> String {
    let since = short_time(since_ms, with_seconds);
    until_ms.map_or(format!("since {since}"), |ms| format!("from {since} to {}", short_time(ms, with_seconds)))
}

fn slowdown(since_ms: Option<u64>, until_ms: Option<u64>) -> Option<String> {
    Some(format!("slower {}", during(since_ms?, until_ms, false)))
}

fn errors(since_ms: Option<u64>, until_ms: Option<u64>, are_more: bool) -> Option<String> {
    Some(format!("{}errors {}", if are_more { "more " } else { "" }, during(since_ms?, until_ms, true)))
}

/// Describes how a service differs from its usual state, the most urgent change first.
pub(super) fn notes(row: &ServiceSummary) -> impl Iterator<Item = String> {
    let of_route = row.slower_route.as_ref().and_then(|route| {
        Some(format!(
            "{} {}",
            printable(&route.name, 40),
            slowdown(route.figures.slower_since_ms, route.figures.slower_until_ms)?
        ))
    });
    let start = row
        .starts
        .iter()
        .rfind(|start| start.is_deploy)
        .map(|start| format!("deploy of {} at {}", printable(&start.version, 40), short_time(start.at_ms, false)));
    let notes = [
        errors(row.errors_since_ms, row.errors_until_ms, row.change == ServiceChange::MoreErrors),
        slowdown(row.slower_since_ms, row.slower_until_ms).or(of_route),
        row.behind_by_ms.map(|ms| format!("its messages wait {}", milliseconds(ms))),
        row.silent_since_ms.map(|since| format!("stopped sending at {}", short_time(since, true))),
        row.less_traffic_since_ms.map(|since| format!("less traffic since {}", short_time(since, false))),
        row.late_by_ms.map(|ms| format!("its records arrive {} min late", ms / 60_000)),
        (row.change == ServiceChange::New).then(|| "new".to_owned()),
        start,
    ];
    notes.into_iter().flatten()
}

/// Returns the cells of the rate, the failures, the p95 and the change.
pub(super) fn cells(figures: &Figures) -> [String; 4] {
    let Figures { requests_per_s, errors_per_s, client_errors_per_s, .. } = *figures;
    let slow = figures.slow_share.zip(figures.slow_above_ms);
    let notes = [
        errors(figures.errors_since_ms, figures.errors_until_ms, true),
        slowdown(figures.slower_since_ms, figures.slower_until_ms),
        slow.map(|(part, ms)| format!("{} over {}", share(part, 1.0), milliseconds(ms))),
        (client_errors_per_s > 0.0).then(|| format!("{} with 4xx", share(client_errors_per_s, requests_per_s))),
    ];
    let notes: Vec<String> = notes.into_iter().flatten().collect();
    [decimal(requests_per_s), share(errors_per_s, requests_per_s), milliseconds(figures.p95_ms), notes.join(", ")]
}

/// Prints each incident with its evidence, after an empty line.
pub(super) fn print_incidents(causes: &[Cause], unexplained: &[Cause], out: &mut dyn Write) -> io::Result<()> {
    for cause in causes.iter().chain(unexplained) {
        let Cause { traces, examined, requests, .. } = *cause;
        let times = cause.since_ms.map(|ms| format!(", {}", during(ms, cause.until_ms, cause.wait_ms.is_none())));
        let note =
            if cause.is_internal { "; no incident, because no requests at the system's entry suffer" } else { "" };
        writeln!(out, "\n{}{}{note}", printable(&cause.text, 1000), times.unwrap_or_default())?;
        for (at, text) in cause.differences.iter().enumerate() {
            let measured = cause.lines.get(at).filter(|line| ![LineKind::Deploy, LineKind::Rate].contains(&line.kind));
            let share = measured.map(|line| format!("{:.0} %", 100.0 * line.share)).unwrap_or_default();
            writeln!(out, "  {share:>5}  {}", printable(text, 1000))?;
        }

        let kind = if cause.symptom == Symptom::Errors { "failed" } else { "slow" };
        let is_marked_call = examined == 0 && cause.lines.first().is_some_and(|line| line.callee.is_some());
        let noun = match cause.wait_ms {
            Some(_) => "message".to_owned(),
            None if is_marked_call => format!("{kind} call"),
            None => format!("{kind} request"),
        };
        let hit = if requests > 0 { format!("about {}; ", counted(requests, &noun)) } else { String::new() };
        let shown = if traces > 0 {
            format!("{traces} of {examined} {kind} traces show the first line")
        } else {
            format!("{examined} {kind} traces were examined")
        };
        match examined {
            0 => writeln!(out, "  {hit}no trace was examined")?,
            _ => writeln!(out, "  {hit}{shown}, such as {}", printable(&cause.example.trace_id, 32))?,
        }
        if let Some(normal) = &cause.normal_example {
            writeln!(out, "  a normal trace is {}", printable(&normal.trace_id, 32))?;
        }
    }
    Ok(())
}

/// Says how many replicas the cores of a service cover, unless they cover all.
pub(super) fn replicas_of_cores(row: &ServiceSummary) -> String {
    let is_partial = row.cores.is_some() && row.profiled_replicas < row.replicas;
    if is_partial { format!(" ({} of {} replicas)", row.profiled_replicas, row.replicas) } else { String::new() }
}

pub(super) fn print_calls(calls: &[Call], out: &mut dyn Write) -> io::Result<()> {
    let node = |node: &NodeName| {
        let kind = match node.kind {
            NodeKind::Service => "",
            NodeKind::Database => " (database)",
            NodeKind::Queue => " (queue)",
            NodeKind::External => " (external)",
        };
        printable(&node.name, 64) + kind
    };
    let row = |call: &Call| [node(&call.from), node(&call.to)].into_iter().chain(cells(&call.figures)).collect();
    let headers =
        [("FROM", Left), ("TO", Left), ("CALLS/S", Right), ("FAILED", Right), ("P95", Right), ("CHANGE", Left)];
    table(&headers, &calls.iter().map(row).collect::<Vec<_>>(), out)
}

fn print_map(response: &ServiceMapResponse, out: &mut dyn Write) -> io::Result<()> {
    print_calls(&response.calls, out)?;
    print_incidents(&response.causes, &response.unexplained, out)?;
    if response.is_cut {
        writeln!(out, "\nsome services or calls are omitted, because there are too many")?;
    }
    print_period(&response.period, out)?;
    print_missing(&response.asked_nodes, out)
}

fn print_list(response: &ServicesResponse, out: &mut dyn Write) -> io::Result<()> {
    let row = |row: &ServiceSummary| {
        vec![
            printable(&row.name, 64),
            decimal(row.requests_per_s),
            share(row.errors_per_s, row.requests_per_s),
            milliseconds(row.p50_ms),
            milliseconds(row.p95_ms),
            milliseconds(row.p99_ms),
            decimal(row.error_lines_per_s),
            decimal(row.cores) + &replicas_of_cores(row),
            notes(row).take(2).collect::<Vec<_>>().join(", "),
        ]
    };
    let headers = [
        ("SERVICE", Left),
        ("REQUESTS/S", Right),
        ("FAILED", Right),
        ("P50", Right),
        ("P95", Right),
        ("P99", Right),
        ("ERROR LINES/S", Right),
        ("CORES", Right),
        ("CHANGE", Left),
    ];
    table(&headers, &response.services.iter().map(row).collect::<Vec<_>>(), out)?;
    if response.services.is_empty() {
        writeln!(out, "\nno service has sent logs or spans in this time; `gateway demo` sends some")?;
    }
    print_incidents(&response.causes, &response.unexplained, out)?;
    if let Some(cause) = response.causes.first() {
        writeln!(out, "`gateway services {}` shows the details", printable(&cause.service, 256))?;
    }
    if response.is_cut {
        writeln!(out, "\nsome services are omitted; `gateway top --by service` lists more")?;
    }
    print_period(&response.period, out)?;
    print_missing(&response.nodes, out)
}

pub(super) fn usage(
    client: &Client,
    by: &str,
    is_local: bool,
    format: Format,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let scope = if is_local { "node" } else { "cluster" };
    let path = format!("usage?scope={scope}&by={by}&grouped={}", u8::from(format == Format::Text));
    let WithJson::<UsageResponse> { body: response, json } = client.get(&path, TIMEOUT)?;
    if format == Format::Json {
        return Ok(writeln!(out, "{json:#}")?);
    }
    let row = |row: &SenderUsage| {
        vec![
            if row.name.is_empty() { "(none)".into() } else { printable(&row.name, 64) },
            printable(&row.signal, 16),
            size(row.bytes_per_s as u64),
            decimal(row.records_per_s),
            size(row.bytes),
            row.records.to_string(),
        ]
    };
    let headers = [
        (&*by.to_uppercase(), Left),
        ("SIGNAL", Left),
        ("BYTES/S", Right),
        ("RECORDS/S", Right),
        ("BYTES", Right),
        ("RECORDS", Right),
    ];
    table(&headers, &response.rows.iter().map(row).collect::<Vec<_>>(), out)?;
    for group in response.rows.iter().filter(|row| !row.parts.is_empty()) {
        let name = printable(&group.name, 64);
        let programs = counted(group.parts.len() as u64, "program");
        writeln!(out, "\n{name} stands for {programs} that the probe profiles; --format json lists them")?;
    }
    Ok(print_missing(&response.nodes, out)?)
}
