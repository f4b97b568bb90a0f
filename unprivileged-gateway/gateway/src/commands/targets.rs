//! `gateway targets`: lists the scrape jobs and targets of the running gateway.

use crate::cli::{Exit, Format, ShownTargets};
use crate::commands::client::{Client, ClientError};
use crate::commands::text::{Alignment, each, escape, number, printable, table};
use config::Config;
use serde_json::Value;
use std::io::{self, Write};
use std::time::Duration;

/// A list of ten thousand targets is several megabytes long.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum width of the error column.
const ERROR_CHARS: usize = 120;

/// The maximum length of a note about a job.
const NOTE_CHARS: usize = 1_000;

/// Prints the jobs, then the targets. Exits with 1 if a target is down or a job has a problem. Targets of other cluster
/// members are only counted, because their state is not known here.
pub fn run(config: &Config, shown: &ShownTargets, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let health = shown.health.as_deref().unwrap_or_default();
    let search = shown.search.as_deref().map(escape).unwrap_or_default();
    let path = format!("targets?state=active&health={health}&search={search}");
    let response = match Client::new(config).and_then(|client| client.api(&path, TIMEOUT)) {
        Ok(response) => response,
        Err(error) => {
            writeln!(err, "error: {error}")?;
            return Ok(if matches!(error, ClientError::Impossible(_)) { Exit::Failed } else { Exit::Unavailable });
        }
    };
    let data = &response["data"];
    match shown.format {
        Format::Json => writeln!(out, "{data:#}")?,
        Format::Text => {
            text(data, out)?;
            if count_elsewhere(data) > 0 {
                let cluster = Client::new(config).and_then(|client| client.api("cluster", TIMEOUT)).unwrap_or_default();
                writeln!(out, "\n{}", other_members(&cluster))?;
            }
        }
    }
    let has_problem = each(&data["jobs"]).any(|job| number(&job["down"]) > 0 || !job["problem"].is_null());
    Ok(if has_problem { Exit::Failed } else { Exit::Success })
}

/// Counts the targets that this gateway has discovered but does not scrape.
fn count_elsewhere(data: &Value) -> u64 {
    each(&data["jobs"]).map(|job| number(&job["elsewhere"])).sum()
}

/// Explains which members scrape the targets in the ELSEWHERE column. `cluster` is the response of `/api/v1/cluster`,
/// or null.
fn other_members(cluster: &Value) -> String {
    let owners = each(&cluster["peers"]).filter(|peer| peer["isSelf"] == false && number(&peer["owned_targets"]) > 0);
    let owners: Vec<String> =
        owners.map(|peer| format!("{} ({})", printable(&peer["name"], 128), number(&peer["owned_targets"]))).collect();
    match owners.is_empty() {
        true => {
            "ELSEWHERE counts targets that this gateway does not scrape now; see `gateway cluster peers`".to_owned()
        }
        false => format!(
            "ELSEWHERE counts the targets of other members: {}; run `gateway targets` there to see their state",
            owners.join(", ")
        ),
    }
}

fn text(data: &Value, out: &mut dyn Write) -> io::Result<()> {
    if each(&data["jobs"]).next().is_none() {
        return writeln!(out, "no scrape jobs are configured; add targets to scrape.static or scrape.files");
    }
    let is_shared = count_elsewhere(data) > 0;
    let jobs: Vec<Vec<String>> = each(&data["jobs"])
        .map(|job| {
            let count = |key: &str| number(&job[key]).to_string();
            let problem =
                if job["problem"].is_null() { String::new() } else { printable(&job["problem"], ERROR_CHARS) };
            let mut row = vec![printable(&job["id"], 80), count("up"), count("down"), count("unknown")];
            row.extend(is_shared.then(|| count("elsewhere")));
            row.extend([count("dropped"), problem]);
            row
        })
        .collect();
    let (left, right) = (Alignment::Left, Alignment::Right);
    let mut headers = vec![("JOB", left), ("UP", right), ("DOWN", right), ("UNKNOWN", right)];
    headers.extend(is_shared.then_some(("ELSEWHERE", right)));
    headers.extend([("DROPPED", right), ("PROBLEM", left)]);
    table(&headers, &jobs, out)?;
    for job in each(&data["jobs"]) {
        for (key, title) in [("emptyReason", "has no targets"), ("notice", "has a notice")] {
            if job[key].is_string() {
                writeln!(out, "{} {title}: {}", printable(&job["id"], 200), printable(&job[key], NOTE_CHARS))?;
            }
        }
    }
    writeln!(out)?;
    let targets: Vec<Vec<String>> = each(&data["activeTargets"])
        .map(|target| {
            let seconds = target["lastScrapeDuration"].as_f64().unwrap_or_default();
            let is_set = |key: &str| !matches!(target[key].as_str(), Some("") | None);
            let last = match (is_set("lastError"), is_set("lastSkipped")) {
                (true, _) => printable(&target["lastError"], ERROR_CHARS),
                (_, true) => format!("skipped: {}", printable(&target["lastSkipped"], ERROR_CHARS)),
                _ if is_set("lastWarning") => printable(&target["lastWarning"], ERROR_CHARS),
                _ => format!("{:.0} ms", seconds * 1000.0),
            };
            let mut url = printable(&target["scrapeUrl"], 200);
            // The targets of an exporter such as blackbox differ only in their masked parameters.
            if url.contains(config::MASK) {
                url = format!("{url} for {}", printable(&target["labels"]["instance"], 200));
            }
            vec![printable(&target["health"], 8), url, printable(&target["scrapePool"], 80), last]
        })
        .collect();
    table(&[("STATE", left), ("TARGET", left), ("JOB", left), ("LAST SCRAPE", left)], &targets, out)
}
