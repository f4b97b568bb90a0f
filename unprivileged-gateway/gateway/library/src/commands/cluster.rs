//! `gateway cluster peers` and `gateway cluster owner LABELS`.

use crate::cli::{ClusterCommand, Exit};
use crate::commands::client::{Client, WithJson, encode};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{print, printable, table};
use api::{ClusterMember, ClusterResponse, OwnersResponse, TargetOwner};
use config::Config;
use std::io::{self, Write};
use std::time::Duration;

/// Counting even tens of thousands of targets takes only milliseconds, but the gateway may be busy.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `peers` exits with 1 if the gateway reports a problem, and `owner` exits with 1 if no target matches.
pub fn run(config: &Config, command: &ClusterCommand, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let printed = Client::new(config).and_then(|client| match command {
        ClusterCommand::Peers { format } => {
            let response: WithJson<ClusterResponse> = client.get("cluster", TIMEOUT)?;
            Ok(print(&response, *format, peers, out).map(|()| response.body.notice.is_none()))
        }
        ClusterCommand::Owner { labels, format } => {
            let path = format!("cluster/owner?labels={}", encode(&labels.to_string()));
            let response: WithJson<OwnersResponse> = client.get(&path, TIMEOUT)?;
            Ok(print(&response, *format, owners, out).map(|()| response.body.total > 0))
        }
    });
    match printed {
        Ok(is_ok) => Ok(if is_ok? { Exit::Success } else { Exit::Failed }),
        Err(error) => error.report(err),
    }
}

fn peers(response: &ClusterResponse, out: &mut dyn Write) -> io::Result<()> {
    let row = |member: &ClusterMember| {
        let name = printable(&member.peer.name, 80);
        vec![
            if member.peer.is_self { format!("{name} (queried)") } else { name },
            printable(&member.peer.addr, 60),
            printable(if member.peer.state == "participant" { "up" } else { &member.peer.state }, 20),
            member.rtt_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms")),
            format!("{:.1} %", member.share * 100.0),
            member.owned_targets.to_string(),
        ]
    };
    let headers =
        [("MEMBER", Left), ("ADDRESS", Left), ("STATE", Left), ("RTT", Right), ("SHARE", Right), ("TARGETS", Right)];
    table(&headers, &response.peers.iter().map(row).collect::<Vec<_>>(), out)?;
    match &response.notice {
        Some(notice) => writeln!(out, "\n{}", printable(notice, 300)),
        None if !response.enabled => writeln!(out, "\nclustering is disabled, so this gateway scrapes every target"),
        None => Ok(()),
    }
}

fn owners(response: &OwnersResponse, out: &mut dyn Write) -> io::Result<()> {
    let row = |found: &TargetOwner| {
        let owner = found.owner.as_deref().unwrap_or(if found.clustered { "none" } else { "every member" });
        vec![printable(owner, 80), printable(&found.url, 200), printable(&found.job, 80)]
    };
    let rows: Vec<_> = response.matches.iter().map(row).collect();
    if rows.is_empty() {
        let hint = |owner| format!("; a target with exactly these labels would be scraped by {}", printable(owner, 80));
        let hint = response.would.as_deref().map(hint).unwrap_or_default();
        return writeln!(out, "no known target has these labels{hint}");
    }
    table(&[("OWNER", Left), ("TARGET", Left), ("JOB", Left)], &rows, out)?;
    let more = response.total.saturating_sub(rows.len());
    if more > 0 { writeln!(out, "and {more} more") } else { Ok(()) }
}
