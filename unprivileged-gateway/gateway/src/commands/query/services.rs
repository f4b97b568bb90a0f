//! `gateway services` and `gateway top --by`.

use super::{Failure, TIMEOUT, duration, parameter, services_page, time};
use crate::cli::Format;
use crate::cli::query::ServicesQuery;
use crate::commands::client::{Client, WithJson};
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, print, printable, size, table};
use api::{
    Call, Cause, Figures, NodeKind, NodeName, SenderUsage, ServiceChange, ServiceMapResponse, ServiceSummary,
    ServicesResponse, UsageResponse,
};
use std::io::{self, Write};

pub(super) fn decimal(value: impl Into<Option<f64>>) -> String {
    value.into().map_or("-".into(), |number| format!("{number:.2}"))
}

pub(super) fn milliseconds(value: impl Into<Option<f64>>) -> String {
    value.into().map_or("-".into(), |ms| duration(ms * 1e6))
}

pub(super) fn show(client: &Client, query: &ServicesQuery, out: &mut dyn Write) -> Result<(), Failure> {
    let format = query.output.format;
    let scope = query.nodes.scope();
    if query.name.is_some() {
        let path = format!("service?name={}&route={}&scope={scope}", parameter(&query.name), parameter(&query.route));
        print(&client.get(&path, TIMEOUT)?, format, services_page::print, out)?;
    } else if query.calls {
        print(&client.get(&format!("service_map?scope={scope}"), TIMEOUT)?, format, print_map, out)?;
    } else {
        print(&client.get(&format!("services?scope={scope}"), TIMEOUT)?, format, print_list, out)?;
    }
    Ok(())
}

fn slowdown(since_ms: Option<u64>, usual_p95_ms: Option<f64>) -> Option<String> {
    since_ms.map(|since| format!("slower since {}, usually {}", time(since), milliseconds(usual_p95_ms)))
}

/// Describes how a service differs from its usual state, except for its errors.
pub(super) fn notes(row: &ServiceSummary) -> impl Iterator<Item = String> {
    let of_route = row.slower_route.as_ref().and_then(|route| {
        let Figures { slower_since_ms, usual_p95_ms, p95_ms, .. } = route.figures;
        let slowdown = slowdown(slower_since_ms, usual_p95_ms)?;
        Some(format!("{} {slowdown}, now {}", printable(&route.name, 64), milliseconds(p95_ms)))
    });
    let notes = [
        (row.change == ServiceChange::New).then(|| "new".to_owned()),
        slowdown(row.slower_since_ms, row.usual_p95_ms).or(of_route),
        row.silent_since_ms.map(|since| format!("silent since {}", time(since))),
    ];
    notes.into_iter().flatten()
}

/// Returns the cells of the rate, the failures, the p95 and the change.
pub(super) fn cells(figures: &Figures) -> [String; 4] {
    let errors = figures.errors_since_ms.map(|since| format!("more errors since {}", time(since)));
    let notes: Vec<String> =
        errors.into_iter().chain(slowdown(figures.slower_since_ms, figures.usual_p95_ms)).collect();
    [decimal(figures.requests_per_s), decimal(figures.errors_per_s), milliseconds(figures.p95_ms), notes.join(", ")]
}

/// Prints one sentence for each cause, after an empty line.
pub(super) fn print_causes(causes: &[Cause], out: &mut dyn Write) -> io::Result<()> {
    for (index, cause) in causes.iter().enumerate() {
        let since = cause.since_ms.map(|since| format!(", since {}", time(since))).unwrap_or_default();
        writeln!(out, "{}{}{since}", if index == 0 { "\n" } else { "" }, printable(&cause.text, 1000))?;
    }
    Ok(())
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
        [("FROM", Left), ("TO", Left), ("CALLS/S", Right), ("FAILED/S", Right), ("P95", Right), ("CHANGE", Left)];
    table(&headers, &calls.iter().map(row).collect::<Vec<_>>(), out)
}

fn print_map(response: &ServiceMapResponse, out: &mut dyn Write) -> io::Result<()> {
    print_calls(&response.calls, out)?;
    print_causes(&response.causes, out)?;
    if response.is_cut {
        writeln!(out, "\nsome services or calls are omitted, because there are too many")?;
    }
    print_missing(&response.asked_nodes, out)
}

fn print_list(response: &ServicesResponse, out: &mut dyn Write) -> io::Result<()> {
    let row = |row: &ServiceSummary| {
        let errors = (row.change == ServiceChange::MoreErrors).then(|| "more errors".to_owned());
        vec![
            printable(&row.name, 64),
            decimal(row.requests_per_s),
            decimal(row.errors_per_s),
            milliseconds(row.p95_ms),
            decimal(row.error_lines_per_s),
            decimal(row.cores),
            errors.into_iter().chain(notes(row)).collect::<Vec<_>>().join(", "),
            row.errors_since_ms.map(time).unwrap_or_default(),
        ]
    };
    let headers = [
        ("SERVICE", Left),
        ("REQUESTS/S", Right),
        ("FAILED/S", Right),
        ("P95", Right),
        ("ERROR LINES/S", Right),
        ("CORES", Right),
        ("CHANGE", Left),
        ("ERRORS SINCE", Left),
    ];
    table(&headers, &response.services.iter().map(row).collect::<Vec<_>>(), out)?;
    print_causes(&response.causes, out)?;
    if let Some(cause) = response.causes.first() {
        writeln!(out, "`gateway services {}` shows the details", printable(&cause.service, 256))?;
    }
    if response.is_cut {
        writeln!(out, "\nsome services are omitted; `gateway top --by service` lists more")?;
    }
    print_missing(&response.nodes, out)
}

pub(super) fn usage(client: &Client, by: &str, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let path = format!("usage?scope=cluster&by={by}&grouped={}", u8::from(format == Format::Text));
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
            decimal(row.cost_per_month),
        ]
    };
    let headers = [
        (&*by.to_uppercase(), Left),
        ("SIGNAL", Left),
        ("BYTES/S", Right),
        ("RECORDS/S", Right),
        ("BYTES", Right),
        ("RECORDS", Right),
        ("COST/MONTH", Right),
    ];
    table(&headers, &response.rows.iter().map(row).collect::<Vec<_>>(), out)?;
    for group in response.rows.iter().filter(|row| !row.parts.is_empty()) {
        let name = printable(&group.name, 64);
        let programs = counted(group.parts.len() as u64, "program");
        writeln!(out, "\n{name} stands for {programs} that the probe profiles; --format json lists them")?;
    }
    Ok(print_missing(&response.nodes, out)?)
}
