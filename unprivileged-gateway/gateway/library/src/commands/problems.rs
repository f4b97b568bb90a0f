//! `gateway problems`: prints the list of problems. `gateway top` and the support bundle print it in the same way.

use crate::cli::{Exit, Format, ScopeArgs};
use crate::commands::client::{Client, ClientError, WithJson};
use crate::commands::text::{age, counted, print, printable, size, wrapped};
use api::{Cost, Problem, ProblemList, ProblemsResponse};
use config::Config;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// It leaves time for a node that does not respond.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A collector pod reports to a new gateway pod within this time.
const WAIT_FOR_NODES: Duration = Duration::from_secs(40);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const UNHEARD_MAX: usize = 10;

/// Exits with 0 only if the list is empty and covers all nodes.
pub fn run(
    config: &Config,
    scope: &ScopeArgs,
    format: Format,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let path = format!("problems?scope={}", scope.scope());
    let response = match Client::new(config).and_then(|client| known_problems(&client, &path)) {
        Ok(response) => response,
        Err(error) => return error.report(err),
    };

    let width = terminal_size::terminal_size_of(io::stdout()).map_or(0, |(width, _)| usize::from(width.0));
    let width = if width == 0 { usize::MAX } else { width };
    print(&response, format, |body, out| write!(out, "{}", with_details(body, width)), out)?;
    Ok(match &response.body {
        body if !body.list.is_empty() => Exit::Failed,
        body if !body.unheard.is_empty() => Exit::Unavailable,
        _ => Exit::Success,
    })
}

/// Asks again while the list may be empty only because a node has not been heard from.
fn known_problems(client: &Client, path: &str) -> Result<WithJson<ProblemsResponse>, ClientError> {
    let deadline = Instant::now() + WAIT_FOR_NODES;
    loop {
        let response: WithJson<ProblemsResponse> = client.get(path, TIMEOUT)?;
        if response.body.unheard.is_empty() || !response.body.list.is_empty() || Instant::now() >= deadline {
            return Ok(response);
        }
        // The API has no request that waits for a node's first report.
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Returns the list with each problem's examples and remedy on lines of their own.
pub(super) fn with_details(
    ProblemsResponse { now_ms, nodes, unheard, list }: &ProblemsResponse,
    width: usize,
) -> String {
    let mut text = if unheard.is_empty() { String::new() } else { wrapped("", &not_heard_from(unheard), width) };
    if unheard.is_empty() || !list.is_empty() {
        text += &headline(list, *nodes, width);
    }
    for problem in &list.problems {
        text += "\n";
        text += &wrapped("", &line(problem, *nodes, *now_ms), width);
        for example in &problem.examples {
            text += &wrapped("  ", &format!("also {}", printable(example, usize::MAX)), width);
        }
        text += &wrapped("  ", &printable(&problem.remedy, usize::MAX), width);
    }
    text + &omitted(list)
}

/// Returns the list with one problem on each line. A line that is wider than `width` is wrapped, and never cut.
pub(super) fn brief(list: &ProblemList, nodes: u64, now_ms: u64, width: usize) -> String {
    let mut text = headline(list, nodes, width);
    for problem in &list.problems {
        let remedy = printable(&problem.remedy, usize::MAX);
        text += &wrapped("", &format!("{} {remedy}", line(problem, nodes, now_ms)), width);
    }
    text + &omitted(list)
}

fn headline(list: &ProblemList, nodes: u64, width: usize) -> String {
    let mut text = match (list.problems.len() as u64).saturating_add(list.omitted) {
        0 => "No problems".to_owned(),
        count => counted(count, "problem"),
    };
    if nodes > 1 {
        text += &format!(" on {nodes} nodes");
    }
    for (position, coverage) in list.coverage.iter().enumerate() {
        text += if position == 0 { "; " } else { ", " };
        text += &printable(&coverage.text, usize::MAX);
    }
    wrapped("", &format!("{text}."), width)
}

fn not_heard_from(nodes: &[String]) -> String {
    let (named, others) = nodes.split_at(nodes.len().min(UNHEARD_MAX));
    let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    let named = printable(&named.join(", "), usize::MAX);
    format!("Not all problems are known, because nothing has been heard from {named}{others}.")
}

fn omitted(list: &ProblemList) -> String {
    match list.omitted {
        0 => String::new(),
        count => format!("The list has no room for {}.\n", counted(count, "further problem")),
    }
}

fn line(problem: &Problem, nodes: u64, now_ms: u64) -> String {
    let mut facts = Vec::new();
    if nodes > 1 {
        facts.push(match problem.node_count.saturating_sub(1) {
            0 => format!("on {}", problem.node),
            others => format!("on {} and {}", problem.node, counted(others, "more node")),
        });
    }
    facts.push(format!("for {}", age((now_ms.saturating_sub(problem.since_ms) / 1000) as f64)));
    facts.extend(problem.cost.as_ref().map(cost));

    let mark = if problem.is_at_risk { "!!" } else { "!" };
    printable(&format!("{mark} {} ({}).", problem.summary().trim_end_matches('.'), facts.join(", ")), usize::MAX)
}

fn cost(Cost { amount, unit }: &Cost) -> String {
    match unit.strip_prefix("bytes ") {
        Some(state) => format!("{} {state}", size(*amount)),
        None if *amount == 1 => format!("1 {}", unit.replacen("s ", " ", 1)),
        None => format!("{amount} {unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use telemetry::problems::{Counted, Finding, Kind, Tally, Unit};

    #[test]
    fn a_problem_has_its_subjects_nodes_age_cost_and_remedy() {
        let finding = Finding::new(Kind::FileSkipped, "/log/a", "it is not read", "Allow it.").on_node("n1");
        let mut problem = finding.among(40, &["/log/b".into()]).since(1_000).costing(2048, Unit::BytesUnread).problem;
        problem.node_count = 3;
        problem.subject += "\u{1b}[2J";
        let coverage = Counted::Containers.coverage(Tally { total: 43, collected: 41, excluded: 0 }, false);
        let list = ProblemList { problems: vec![problem], omitted: 1, coverage: vec![coverage] };

        let expected = "\
2 problems on 5 nodes; logs of 41 of 43 containers.

! /log/a [2J and 39 more: it is not read (on n1 and 2 more nodes, for 1 min 1 s, 2.0 KiB unread).
  also /log/b
  Allow it.
The list has no room for 1 further problem.
";
        assert_eq!(
            with_details(&ProblemsResponse { now_ms: 62_000, nodes: 5, unheard: Vec::new(), list }, usize::MAX),
            expected
        );
    }
}
