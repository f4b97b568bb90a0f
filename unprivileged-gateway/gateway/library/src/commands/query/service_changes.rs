//! `gateway services NAME --changes`, and the replicas of a service, as text.

use super::figures::{curve, decimal, milliseconds, share};
use super::pages::Warnings;
use super::short_time;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, printable, size, table};
use api::{Change, ChangeKind, ChangeUnit, ChangesResponse, ComparedSide, Replica, ReplicasResponse};
use std::io::{self, Write};

fn side(side: &ComparedSide) -> String {
    let [from, to] = [side.from_ms, side.to_ms].map(|ms| short_time(ms, true));
    let version =
        if side.version.is_empty() { String::new() } else { format!("version {}, ", printable(&side.version, 64)) };
    format!("{version}{from} to {to}, {}", counted(side.requests, "request"))
}

fn amount(value: f64, unit: ChangeUnit) -> String {
    let number = if value < 0.1 { format!("{value:.4}") } else { decimal(value) };
    match unit {
        _ if value == 0.0 => "-".into(),
        ChangeUnit::PerRequest => format!("{number}/request"),
        ChangeUnit::PerSecond => format!("{number}/s"),
        ChangeUnit::MsPerRequest => format!("{}/request", milliseconds(value)),
        ChangeUnit::MsPerSecond => format!("{}/s", milliseconds(value)),
        ChangeUnit::Ms => milliseconds(value),
        ChangeUnit::Bytes => size(value as u64),
        ChangeUnit::Share => share(value, 1.0),
    }
}

fn row(change: &Change) -> Vec<String> {
    let kind = match change.kind {
        ChangeKind::Figure => "requests",
        ChangeKind::Status => "status",
        ChangeKind::Exception => "exception",
        ChangeKind::Pattern => "log pattern",
        ChangeKind::Call => "calls to",
        ChangeKind::Statement => "statement",
        ChangeKind::Function => "CPU in",
        ChangeKind::Memory => "memory of",
    };
    let factor = match [change.before, change.after].map(|value| value > 0.0) {
        [true, true] => format!("{:.1}x", change.after / change.before),
        [false, true] => "new".into(),
        [true, false] => "gone".into(),
        [false, false] => "-".into(),
    };
    let [before, after] = [change.before, change.after].map(|value| amount(value, change.unit));
    vec![before, after, factor, kind.into(), printable(&change.name, 120)]
}

pub(super) fn print(response: &ChangesResponse, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "before: {}\nafter:  {}\n", side(&response.before), side(&response.after))?;
    if !response.figures.is_empty() {
        let headers = [("BEFORE", Right), ("AFTER", Right), ("CHANGE", Right), ("WHAT", Left), ("", Left)];
        table(&headers, &response.figures.iter().chain(&response.changes).map(row).collect::<Vec<_>>(), out)?;
        writeln!(
            out,
            "{}",
            if response.changes.is_empty() { "\nNothing else has changed by more than chance." } else { "" }
        )?;
    }
    response.notes.iter().try_for_each(|note| writeln!(out, "{}", printable(note, 500)))?;
    Warnings::print_for_count(&response.searched, out)
}

pub(super) fn print_replicas(response: &ReplicasResponse, out: &mut dyn Write) -> io::Result<()> {
    if response.replicas.is_empty() {
        return Ok(());
    }
    let row = |replica: &Replica| {
        let name = replica.pid.map_or(replica.pod.clone(), |pid| format!("{} {pid}", replica.program));
        let trend: Vec<Option<f64>> =
            replica.memory_trend.iter().map(|bytes| bytes.map(|bytes| bytes as f64)).collect();
        let [first, last] = [replica.first_ms, replica.last_ms].map(|ms| short_time(ms, false));
        vec![
            printable(&name, 100),
            printable(&replica.node, 64),
            decimal(replica.cores),
            replica.resident_bytes.map_or("-".into(), size),
            curve(&trend),
            replica.restarts_ms.len().to_string(),
            format!("{first} to {last}"),
        ]
    };
    let headers = [
        ("REPLICA", Left),
        ("NODE", Left),
        ("CORES", Right),
        ("MEMORY", Right),
        ("OVER TIME", Left),
        ("RESTARTS", Right),
        ("SEEN", Left),
    ];
    writeln!(out)?;
    table(&headers, &response.replicas.iter().map(row).collect::<Vec<_>>(), out)
}
