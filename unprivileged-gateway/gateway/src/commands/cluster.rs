//! `gateway cluster peers` and `gateway cluster owner LABELS`.

use crate::cli::{ClusterCommand, Exit, Format};
use crate::commands::client::{Client, ClientError};
use crate::commands::text::{Alignment, each, escape, number, printable, table};
use config::Config;
use serde_json::Value;
use std::io::{self, Write};
use std::time::Duration;

/// Counting even tens of thousands of targets takes only milliseconds, but the gateway may be busy.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `peers` exits with 1 if the gateway reports a problem, and `owner` exits with 1 if no target matches.
pub fn run(config: &Config, command: &ClusterCommand, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let (path, format) = match command {
        ClusterCommand::Peers { format } => ("cluster".to_owned(), *format),
        ClusterCommand::Owner { labels, format } => {
            (format!("cluster/owner?labels={}", escape(&labels.to_string())), *format)
        }
    };
    let response = match Client::new(config).and_then(|client| client.api(&path, TIMEOUT)) {
        Ok(response) => response,
        Err(error) => {
            writeln!(err, "error: {error}")?;
            return Ok(if matches!(error, ClientError::Impossible(_)) { Exit::Failed } else { Exit::Unavailable });
        }
    };
    let is_ok = match command {
        ClusterCommand::Peers { .. } => response["notice"].is_null(),
        ClusterCommand::Owner { .. } => number(&response["total"]) > 0,
    };
    match (format, command) {
        (Format::Json, _) => writeln!(out, "{response:#}")?,
        (Format::Text, ClusterCommand::Peers { .. }) => peers(&response, out)?,
        (Format::Text, ClusterCommand::Owner { .. }) => owner(&response, out)?,
    }
    Ok(if is_ok { Exit::Success } else { Exit::Failed })
}

fn peers(response: &Value, out: &mut dyn Write) -> io::Result<()> {
    let row = |peer: &Value| {
        let rtt = peer["rtt_ms"].as_f64().map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"));
        let share = format!("{:.1} %", peer["share"].as_f64().unwrap_or_default() * 100.0);
        let name = printable(&peer["name"], 80);
        vec![
            if peer["isSelf"] == true { format!("{name} (queried)") } else { name },
            printable(&peer["addr"], 60),
            printable(&peer["state"], 20),
            rtt,
            share,
            number(&peer["owned_targets"]).to_string(),
        ]
    };
    let (left, right) = (Alignment::Left, Alignment::Right);
    let headers =
        [("MEMBER", left), ("ADDRESS", left), ("STATE", left), ("RTT", right), ("SHARE", right), ("TARGETS", right)];
    table(&headers, &each(&response["peers"]).map(row).collect::<Vec<_>>(), out)?;
    match response["notice"].as_str() {
        Some(_) => writeln!(out, "\n{}", printable(&response["notice"], 300)),
        None if response["enabled"] == false => {
            writeln!(out, "\nclustering is disabled, so this gateway scrapes every target")
        }
        None => Ok(()),
    }
}

fn owner(response: &Value, out: &mut dyn Write) -> io::Result<()> {
    let rows: Vec<Vec<String>> = each(&response["matches"])
        .map(|found| {
            let owner = match &found["owner"] {
                Value::String(_) => printable(&found["owner"], 80),
                _ if found["clustered"] == false => "every member".to_owned(),
                _ => "none".to_owned(),
            };
            vec![owner, printable(&found["url"], 200), printable(&found["job"], 80)]
        })
        .collect();
    if rows.is_empty() {
        let hint = match response["would"].as_str() {
            Some(_) => format!(
                "; a target with exactly these labels would be scraped by {}",
                printable(&response["would"], 80)
            ),
            None => String::new(),
        };
        return writeln!(out, "no known target has these labels{hint}");
    }
    table(&[("OWNER", Alignment::Left), ("TARGET", Alignment::Left), ("JOB", Alignment::Left)], &rows, out)?;
    let more = number(&response["total"]).saturating_sub(rows.len() as u64);
    if more > 0 { writeln!(out, "and {more} more") } else { Ok(()) }
}
