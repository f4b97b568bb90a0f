//! `gateway targets`: lists the scrape jobs and targets of the running gateway and its cluster.

use crate::cli::{Exit, Format, ShownTargets};
use crate::commands::client::{Client, ClientError, WithJson, encode};
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::{Alignment, printable, table};
use api::{ClusterResponse, ScrapeJob, Target, TargetsData, TargetsResponse};
use config::Config;
use std::io::{self, Write};
use std::time::Duration;

/// A list of ten thousand targets is several megabytes long.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum width of the error column.
const ERROR_CHARS: usize = 120;

/// The maximum length of a note about a job.
const NOTE_CHARS: usize = 1_000;

/// Prints the jobs, then the targets. Exits with 1 if a target is down or a job has a problem. Targets of members that
/// are not asked or do not respond are only counted.
pub fn run(config: &Config, shown: &ShownTargets, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let health = shown.health.as_deref().unwrap_or_default();
    let search = shown.search.as_deref().map(encode).unwrap_or_default();
    let path = format!("targets?state=active&health={health}&search={search}&scope={}", shown.nodes.scope());
    let WithJson { body: data, json } = &match Client::new(config).and_then(|client| all_pages(&client, &path)) {
        Ok(data) => data,
        Err(error) => return error.report(err),
    };
    match shown.format {
        Format::Json => writeln!(out, "{json:#}")?,
        Format::Text => {
            text(data, out)?;
            print_missing(&data.nodes, out)?;
            if count_elsewhere(data) > 0 && data.nodes.is_empty() {
                let cluster = Client::new(config).and_then(|client| client.get("cluster", TIMEOUT)).unwrap_or_default();
                writeln!(out, "\n{}", other_members(&cluster))?;
            }
        }
    }
    let has_problem = data.jobs.iter().any(|job| job.down > 0 || job.problem.is_some());
    Ok(if has_problem { Exit::Failed } else { Exit::Success })
}

/// A response for several nodes has a limited number of targets.
fn all_pages(client: &Client, path: &str) -> Result<WithJson<TargetsData>, ClientError> {
    let first: TargetsResponse<WithJson<TargetsData>> = client.get(path, TIMEOUT)?;
    if first.data.body.nodes.is_empty() {
        return Ok(first.data);
    }
    let mut all = first.data.body;
    while all.active_targets.len() < all.total {
        let page: TargetsResponse = client.get(&format!("{path}&offset={}", all.active_targets.len()), TIMEOUT)?;
        if page.data.nodes.iter().any(|node| node.error.is_some()) {
            all.nodes = page.data.nodes;
        }
        if page.data.active_targets.is_empty() {
            break;
        }
        all.active_targets.extend(page.data.active_targets);
    }
    Ok(WithJson::new(all))
}

/// Counts the targets that this gateway has discovered but does not scrape.
fn count_elsewhere(data: &TargetsData) -> usize {
    data.jobs.iter().map(|job| job.elsewhere).sum()
}

/// Explains which members scrape the targets in the ELSEWHERE column.
fn other_members(cluster: &ClusterResponse) -> String {
    let owners = cluster.peers.iter().filter(|member| !member.peer.is_self && member.owned_targets > 0);
    let owners: Vec<String> =
        owners.map(|member| format!("{} ({})", printable(&member.peer.name, 128), member.owned_targets)).collect();
    if owners.is_empty() {
        "ELSEWHERE counts targets that this gateway does not scrape now; see `gateway cluster peers`".to_owned()
    } else {
        format!("ELSEWHERE counts the targets of other members: {}; omit --local to see their state", owners.join(", "))
    }
}

fn text(data: &TargetsData, out: &mut dyn Write) -> io::Result<()> {
    if data.jobs.is_empty() {
        return writeln!(out, "no scrape jobs are configured; add targets to scrape.static or scrape.files");
    }
    let is_shared = count_elsewhere(data) > 0;
    let job_row = |job: &ScrapeJob| {
        let mut row = vec![printable(&job.id, 80), job.up.to_string(), job.down.to_string(), job.unknown.to_string()];
        row.extend(is_shared.then(|| job.elsewhere.to_string()));
        row.extend([job.dropped.to_string(), printable(job.problem.as_deref().unwrap_or_default(), ERROR_CHARS)]);
        row
    };
    let left = Alignment::Left;
    let right = Alignment::Right;
    let mut headers = vec![("JOB", left), ("UP", right), ("DOWN", right), ("UNKNOWN", right)];
    headers.extend(is_shared.then_some(("ELSEWHERE", right)));
    headers.extend([("DROPPED", right), ("PROBLEM", left)]);
    table(&headers, &data.jobs.iter().map(job_row).collect::<Vec<_>>(), out)?;
    for job in &data.jobs {
        for (note, title) in [(&job.empty_reason, "has no targets"), (&job.notice, "has a notice")] {
            if let Some(note) = note {
                writeln!(out, "{} {title}: {}", printable(&job.id, 200), printable(note, NOTE_CHARS))?;
            }
        }
    }
    writeln!(out)?;
    let mut targets: Vec<_> = data.active_targets.iter().map(target_row).collect();
    let mut headers = vec![("STATE", left), ("TARGET", left), ("JOB", left), ("LAST SCRAPE", left)];
    if !data.nodes.is_empty() {
        headers.insert(3, ("NODE", left));
        for (row, it) in targets.iter_mut().zip(&data.active_targets) {
            row.insert(3, printable(&it.owner, 128));
        }
    }
    table(&headers, &targets, out)
}

fn target_row(target: &Target) -> Vec<String> {
    let last = match (&*target.last_error, &*target.last_skipped, &*target.last_warning) {
        ("", "", "") => format!("{:.0} ms", target.last_scrape_duration * 1000.0),
        ("", "", warning) => printable(warning, ERROR_CHARS),
        ("", skipped, _) => format!("skipped: {}", printable(skipped, ERROR_CHARS)),
        (error, ..) => printable(error, ERROR_CHARS),
    };
    let mut url = printable(&target.scrape_url, 200);
    // The targets of an exporter such as blackbox differ only in their masked parameters.
    if url.contains(config::MASK) {
        url = format!("{url} for {}", printable(target.labels.get("instance").map_or("-", String::as_str), 200));
    }
    vec![printable(&target.health, 8), url, printable(&target.scrape_pool, 80), last]
}
