//! `gateway cluster peers` and `gateway cluster owner LABELS`: the cluster at a terminal.

use crate::cli::{ClusterCommand, Exit, Format};
use crate::commands::client::{Client, ClientError};
use crate::commands::text::{Alignment, each, escape, number, table, words};
use config::Config;
use serde_json::Value;
use std::io::{self, Write};
use std::time::Duration;

/// Counting ten thousands of targets takes some milliseconds; the gateway may be busy.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Prints the answer. `peers` ends with 1 if the gateway reports a problem, `owner` if nothing matches.
pub fn verb(config: &Config, verb: &ClusterCommand, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let (path, format) = match verb {
        ClusterCommand::Peers { format } => ("cluster".to_owned(), *format),
        ClusterCommand::Owner { labels, format } => {
            (format!("cluster/owner?labels={}", escape(&labels.to_string())), *format)
        }
    };
    let answer = match Client::new(config).and_then(|client| client.api(&path, TIMEOUT)) {
        Ok(answer) => answer,
        Err(trouble) => {
            writeln!(err, "error: no running gateway could be reached: {trouble}")?;
            return Ok(if matches!(trouble, ClientError::Impossible(_)) { Exit::Failed } else { Exit::Unavailable });
        }
    };
    let well = match verb {
        ClusterCommand::Peers { .. } => answer["notice"].is_null(),
        ClusterCommand::Owner { .. } => number(&answer["total"]) > 0,
    };
    match (format, verb) {
        (Format::Json, _) => writeln!(out, "{answer:#}")?,
        (Format::Text, ClusterCommand::Peers { .. }) => peers(&answer, out)?,
        (Format::Text, ClusterCommand::Owner { .. }) => owner(&answer, out)?,
    }
    Ok(if well { Exit::Success } else { Exit::Failed })
}

fn peers(answer: &Value, out: &mut dyn Write) -> io::Result<()> {
    let row = |peer: &Value| {
        let rtt = peer["rtt_ms"].as_f64().map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"));
        let share = format!("{:.1} %", peer["share"].as_f64().unwrap_or_default() * 100.0);
        let name = words(&peer["name"], 80);
        vec![
            if peer["isSelf"] == true { format!("{name} (queried)") } else { name },
            words(&peer["addr"], 60),
            words(&peer["state"], 20),
            rtt,
            share,
            number(&peer["owned_targets"]).to_string(),
        ]
    };
    let (left, right) = (Alignment::Left, Alignment::Right);
    let heads =
        [("MEMBER", left), ("ADDRESS", left), ("STATE", left), ("RTT", right), ("SHARE", right), ("TARGETS", right)];
    table(&heads, &each(&answer["peers"]).map(row).collect::<Vec<_>>(), out)?;
    match answer["notice"].as_str() {
        Some(_) => writeln!(out, "\n{}", words(&answer["notice"], 300)),
        None if answer["enabled"] == false => writeln!(out, "\nthis gateway has no `cluster`: it owns every target"),
        None => Ok(()),
    }
}

fn owner(answer: &Value, out: &mut dyn Write) -> io::Result<()> {
    let rows: Vec<Vec<String>> = each(&answer["matches"])
        .map(|found| {
            let owner = match &found["owner"] {
                Value::String(_) => words(&found["owner"], 80),
                _ if found["clustered"] == false => "every member".to_owned(),
                _ => "nobody".to_owned(),
            };
            vec![owner, words(&found["url"], 200), words(&found["job"], 80)]
        })
        .collect();
    if rows.is_empty() {
        let would = match answer["would"].as_str() {
            Some(_) => format!("; a target with exactly these would be scraped by {}", words(&answer["would"], 80)),
            None => String::new(),
        };
        return writeln!(out, "no target that is known has these labels{would}");
    }
    table(&[("OWNER", Alignment::Left), ("TARGET", Alignment::Left), ("JOB", Alignment::Left)], &rows, out)?;
    let more = number(&answer["total"]).saturating_sub(rows.len() as u64);
    if more > 0 { writeln!(out, "and {more} more") } else { Ok(()) }
}
