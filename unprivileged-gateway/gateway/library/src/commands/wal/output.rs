//! The text output of the `gateway wal` commands.

use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{age, counted, printable, size, table};
use api::{
    DestinationReplay, ForgetResponse, QuarantineItem, QuarantineItemResponse, QuarantineReplayResponse,
    QuarantineResponse, ReplayResponse, SetAsideResponse, StorageInfo, VerifiedWal, VerifyResponse, WalDestination,
    WalStats, WalStatsResponse,
};
use std::io::{self, Write};

/// The maximum width of a text column.
const TEXT_CHARS_MAX: usize = 80;

fn timestamp(ms: u64) -> String {
    jiff::Timestamp::from_millisecond(ms as i64).map_or("-".to_owned(), |at| at.to_string())
}

fn since(ms: u64) -> f64 {
    telemetry::unix_ms().saturating_sub(ms) as f64 / 1000.0
}

fn storage_header(response: &StorageInfo, out: &mut dyn Write) -> io::Result<()> {
    let usage = match response.pid {
        Some(pid) => format!("in use by process {pid}, read through its API"),
        None => "not in use, read from disk".to_owned(),
    };
    writeln!(
        out,
        "{}: {usage}; node {}",
        printable(&response.path, usize::MAX),
        printable(response.node.as_deref().unwrap_or("-"), 32)
    )?;
    response
        .problems
        .iter()
        .flatten()
        .try_for_each(|problem| writeln!(out, "problem: {}", printable(problem, usize::MAX)))
}

/// Prints the output of `gateway wal stats`.
pub(super) fn stats(response: &WalStatsResponse, out: &mut dyn Write) -> io::Result<()> {
    storage_header(&response.storage, out)?;
    let bytes: u64 = response.logs.iter().map(|log| log.bytes).sum();
    writeln!(out, "{} of at most {}\n", size(bytes), size(response.max_bytes))?;
    let row = |log: &WalStats| {
        vec![
            printable(&log.name, 16),
            size(log.bytes),
            log.segments.to_string(),
            format!("{}..{}", log.oldest_seq, log.next_seq),
            log.fill.map_or("-".to_owned(), |fill| format!("{:.0} %", fill * 100.0)),
            match &log.closed {
                Some(why) => format!("closed: {}", printable(why, TEXT_CHARS_MAX)),
                None if log.state == "whole" => "ok".to_owned(),
                None => printable(&log.state, TEXT_CHARS_MAX),
            },
        ]
    };
    let rows: Vec<_> = response.logs.iter().map(row).collect();
    let headers =
        [("WAL", Left), ("SIZE", Right), ("SEGMENTS", Right), ("FRAMES", Right), ("FULL", Right), ("STATE", Left)];
    table(&headers, &rows, out)?;
    let row = |log: &WalStats, to: &WalDestination| {
        vec![
            printable(if to.destination == "operator/keep" { "quarantine" } else { &to.destination }, TEXT_CHARS_MAX),
            printable(&log.name, 16),
            to.waiting.records.to_string(),
            size(to.waiting.bytes),
            to.waiting.oldest_age_s.map_or("-".to_owned(), age),
            to.next_seq.to_string(),
            to.configured.map_or("unknown", |yes| if yes { "yes" } else { "no" }).to_owned(),
        ]
    };
    let rows: Vec<_> =
        response.logs.iter().flat_map(|log| log.destinations.iter().map(move |to| row(log, to))).collect();
    writeln!(out)?;
    let headers = [
        ("DESTINATION", Left),
        ("WAL", Left),
        ("WAITING", Right),
        ("SIZE", Right),
        ("OLDEST", Right),
        ("NEXT", Right),
        ("CONFIGURED", Left),
    ];
    table(&headers, &rows, out)
}

/// Prints the output of `gateway wal verify`.
pub(super) fn verified(response: &VerifyResponse, out: &mut dyn Write) -> io::Result<()> {
    storage_header(&response.storage, out)?;
    writeln!(out)?;
    let row = |log: &VerifiedWal| {
        vec![
            printable(&log.name, 16),
            log.segments.to_string(),
            log.frames.to_string(),
            log.records.to_string(),
            size(log.payload_bytes),
            log.lost_records.to_string(),
            size(log.damaged_bytes + log.torn_bytes),
            if log.ok { "ok" } else { "DAMAGED" }.to_owned(),
        ]
    };
    let rows: Vec<_> = response.logs.iter().map(row).collect();
    let headers = [
        ("WAL", Left),
        ("SEGMENTS", Right),
        ("FRAMES", Right),
        ("RECORDS", Right),
        ("PAYLOAD", Right),
        ("LOST", Right),
        ("UNREADABLE", Right),
        ("STATE", Left),
    ];
    table(&headers, &rows, out)?;
    for log in response.logs.iter().filter(|log| !log.ok) {
        for range in &log.stretches {
            let bytes = range.to.saturating_sub(range.from);
            let acknowledged =
                if range.was_synced { "the data was acknowledged" } else { "the data may have been acknowledged" };
            let file = printable(&range.file, TEXT_CHARS_MAX);
            let why = printable(&range.why, TEXT_CHARS_MAX);
            writeln!(out, "{file}: bytes {}..{} ({}): {why}; {acknowledged}", range.from, range.to, size(bytes))?;
        }
        let more = log.stretches_found.saturating_sub(log.stretches.len() as u64);
        if more > 0 {
            writeln!(
                out,
                "... and {} in the {} WAL",
                counted(more, "more unreadable range"),
                printable(&log.name, 16)
            )?;
        }
    }
    Ok(())
}

pub(super) fn signal_purged(response: &api::SignalPurgeResponse, out: &mut dyn Write) -> io::Result<()> {
    let (deleted, kept) = if response.is_confirmed { ("deleted", "kept") } else { ("would delete", "would keep") };
    let signal = printable(&response.signal, TEXT_CHARS_MAX);
    for api::NodePurge { name, purged, error } in &response.nodes {
        let name = printable(name, TEXT_CHARS_MAX);
        if let Some(error) = error {
            writeln!(out, "{name}: failed: {}", printable(error, TEXT_CHARS_MAX))?;
            continue;
        }
        writeln!(out, "{name}: {deleted} {} of {signal} ({})", counted(purged.records, "record"), size(purged.bytes))?;
        if purged.kept_records > 0 {
            let needed_by = printable(&purged.needed_by.join(", "), TEXT_CHARS_MAX);
            let why = if needed_by.is_empty() {
                "that are still in use".to_owned()
            } else {
                format!("that are not yet delivered to {needed_by}")
            };
            writeln!(out, "{name}: {kept} {} {why}; repeat the command later", counted(purged.kept_records, "record"))?;
        }
    }
    if !response.is_confirmed {
        writeln!(out, "nothing was deleted; add --yes to delete them")?;
    }
    Ok(())
}

/// Prints the output of `gateway wal forget`.
pub(super) fn forgotten(response: &ForgetResponse, out: &mut dyn Write) -> io::Result<()> {
    for log in &response.logs {
        writeln!(
            out,
            "removed {} from the {} WAL and dropped {} ({})",
            printable(&response.destination, TEXT_CHARS_MAX),
            printable(&log.log, 16),
            counted(log.records, "record"),
            size(log.bytes)
        )?;
    }
    if response.logs.is_empty() {
        writeln!(out, "no node has removed {}", printable(&response.destination, TEXT_CHARS_MAX))?;
    }
    for node in &response.nodes {
        let result = node.error.as_ref().map_or("done".to_owned(), |error| format!("failed: {error}"));
        writeln!(out, "{}: {}", printable(&node.name, TEXT_CHARS_MAX), printable(&result, TEXT_CHARS_MAX))?;
    }
    Ok(())
}

/// Prints the output of `gateway wal set-aside`.
pub(super) fn set_aside(response: &SetAsideResponse, out: &mut dyn Write) -> io::Result<()> {
    let name = printable(&response.destination, TEXT_CHARS_MAX);
    for row in &response.set_aside {
        let from = printable(&row.from, TEXT_CHARS_MAX);
        let source = if from.is_empty() { String::new() } else { format!(" from {from}") };
        let records = counted(row.records, "record");
        let why = printable(&row.text, TEXT_CHARS_MAX);
        writeln!(out, "{name}: {records}{source} will be quarantined at the next retry ({why})")?;
    }
    writeln!(out, "To send them again later, run: gateway wal quarantine replay {name}")
}

/// Prints the output of `gateway wal quarantine replay`.
pub(super) fn replayed(response: &QuarantineReplayResponse, out: &mut dyn Write) -> io::Result<()> {
    if response.destinations.is_empty() {
        writeln!(out, "no quarantined record matches")?;
    }
    for row in &response.destinations {
        let name = printable(&row.destination, TEXT_CHARS_MAX);
        let DestinationReplay { sent, records, refused, left, .. } = *row;
        writeln!(out, "{name}: sent {} ({})", counted(sent, "item"), counted(records, "record"))?;
        if refused + left > 0 {
            let why = printable(row.why.as_deref().unwrap_or("-"), usize::MAX);
            writeln!(out, "{name}: {refused} rejected again, {left} not tried; still in quarantine: {why}")?;
        }
    }
    Ok(())
}

/// Prints the output of `gateway wal replay`.
pub(super) fn replayed_retained(response: &ReplayResponse, out: &mut dyn Write) -> io::Result<()> {
    let name = printable(&response.destination, TEXT_CHARS_MAX);
    for row in &response.signals {
        let signal = printable(&row.signal, 16);
        let [sent, refused] = [row.sent, row.refused].map(|records| counted(records, "record"));
        write!(
            out,
            "{name}: {sent} of {signal} sent, {refused} rejected; the WAL covers the last {}",
            age(since(row.held_since_ms))
        )?;
        let why = printable(row.why.as_deref().unwrap_or("-"), usize::MAX);
        match row.stopped_at_ms {
            Some(at) => {
                writeln!(out, "\n{name}: stopped early; continue with --since {}s: {why}", since(at).ceil() as u64)?;
            }
            None if row.why.is_none() => writeln!(out)?,
            None => writeln!(out, "\n{name}: {why}")?,
        }
    }
    Ok(())
}

/// Prints the output of `gateway wal quarantine list`.
pub(super) fn quarantine(response: &QuarantineResponse, out: &mut dyn Write) -> io::Result<()> {
    if response.total == 0 {
        return writeln!(out, "quarantine is empty");
    }
    let row = |item: &QuarantineItem| {
        vec![
            item.id.to_string(),
            timestamp(item.at_ms),
            printable(&item.node, TEXT_CHARS_MAX),
            printable(&item.destination, TEXT_CHARS_MAX),
            printable(&item.reason, TEXT_CHARS_MAX),
            item.records.to_string(),
            size(item.bytes),
            printable(&item.text, TEXT_CHARS_MAX),
        ]
    };
    let rows: Vec<Vec<String>> = response.items.iter().map(row).collect();
    let headers = [
        ("ID", Right),
        ("TIME", Left),
        ("NODE", Left),
        ("DESTINATION", Left),
        ("REASON", Left),
        ("RECORDS", Right),
        ("SIZE", Right),
        ("TEXT", Left),
    ];
    table(&headers, &rows, out)?;
    let older = response.total.saturating_sub(rows.len() as u64);
    let rest = if older > 0 { format!("; {} not shown", counted(older, "older item")) } else { String::new() };
    let items = counted(response.total, "item");
    let records = counted(response.records, "record");
    writeln!(out, "\n{items}, {records}, {}{rest}", size(response.bytes))
}

/// Prints the output of `gateway wal quarantine show`.
pub(super) fn quarantine_item(response: &QuarantineItemResponse, out: &mut dyn Write) -> io::Result<()> {
    let QuarantineItemResponse { item, payload } = response;
    writeln!(out, "id           {}", item.id)?;
    writeln!(out, "time         {} ({} ago)", timestamp(item.at_ms), age(since(item.at_ms)))?;
    let names = ["node", "destination", "signal", "reason", "text", "labels", "format"];
    let texts = [&item.node, &item.destination, &item.signal, &item.reason, &item.text, &item.labels, &item.format];
    for (name, text) in names.into_iter().zip(texts).filter(|(_, text)| !text.is_empty()) {
        writeln!(out, "{name:<12} {}", printable(text, usize::MAX))?;
    }
    writeln!(out, "frame        {}", item.seq)?;
    writeln!(out, "records      {}", item.records)?;
    writeln!(out, "size         {}\n", size(item.bytes))?;
    writeln!(out, "{payload:#}")
}
