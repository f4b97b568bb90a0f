//! The part of the status, and of the list of problems, that covers the other members, the collectors and the edges.
//!
//! They are asked only while someone looks at either, and at most once in [`FRESH_FOR`]. For a node that cannot be
//! asked, the list in its latest report is used.

use crate::api_error::{ApiError, json};
use crate::nodes::{Gathering, from_json};
use crate::outages::{OUTAGES_MAX, keep_latest};
use crate::parameters::Query;
use crate::{App, problems, status};
use api::parameters::{ProblemsParameters, Scope};
use api::{
    AllNodes, DestinationStatus, FleetNode, NodeHealth, NodeProblem, NodeState, Problem, ProblemList, ProblemsResponse,
    StatusResponse,
};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::problems::{Finding, Kind, Merged};

pub(super) const PART_PATH: &str = "/api/v1/status/node";
const FRESH_FOR: Duration = Duration::from_secs(5);
/// An older result is not shown, because it may call a failing node healthy.
const SHOWN_FOR: Duration = Duration::from_secs(30);
const PROBLEMS_MAX: usize = 20;
const INCIDENTS_MAX: usize = 500;
const TEXT_BYTES_MAX: usize = 512;

/// What the other nodes have said last.
#[derive(Default)]
pub(super) struct OtherNodes {
    latest: Mutex<Option<(Instant, Arc<Answers>)>>,
    /// It is held while the nodes are asked.
    turn: tokio::sync::Mutex<()>,
}

struct Answers {
    status: AllNodes,
    problems: ProblemList,
    /// The nodes that report to some member. Another member may still call them silent.
    heard: BTreeSet<String>,
}

impl OtherNodes {
    fn within(&self, age: Duration) -> Option<Arc<Answers>> {
        self.latest.lock().as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, answers)| answers.clone())
    }

    /// Adds the other nodes to this node's status, unless there are none or they have not been asked lately.
    pub(super) fn add_to(&self, own: &mut StatusResponse) {
        let Some(others) = self.within(SHOWN_FOR).filter(|others| others.status.count > 0) else { return };
        let mut all = others.status.clone();
        add(&mut all, NodeHealth { outages: Vec::new(), ..health(own) });
        all.count += 1;

        own.nodes = Some(all);
        own.problems = others.problems_with(std::mem::take(&mut own.problems));
    }

    /// Returns the number of all nodes, and their problems.
    fn problems_with(&self, own: ProblemList) -> (u64, ProblemList) {
        match self.within(SHOWN_FOR) {
            Some(others) => (others.status.count + 1, others.problems_with(own)),
            None => (1, own),
        }
    }
}

impl Answers {
    fn problems_with(&self, own: ProblemList) -> ProblemList {
        let mut merged = Merged::default();
        merged.add_list(without_heard(own, &self.heard));
        merged.add_list(self.problems.clone());
        merged.into_list()
    }
}

/// A node that has moved to another member is silent only on the previous one.
fn without_heard(mut list: ProblemList, heard: &BTreeSet<String>) -> ProblemList {
    list.problems.retain(|problem| problem.kind != Kind::NodeSilent.name() || !heard.contains(&problem.node));
    list
}

/// Whether there are other nodes, and they have not been asked lately.
pub(super) fn are_unknown(app: &App) -> bool {
    let has_others = || !app.parts.cluster.is_alone() || app.parts.telemetry.fleet().has_nodes();
    app.other_nodes.within(SHOWN_FOR).is_none() && has_others()
}

/// Asks the other nodes in the background, unless that is under way or not due.
pub(super) fn refresh_soon(app: &Arc<App>) {
    if app.other_nodes.within(FRESH_FOR).is_none() && app.other_nodes.turn.try_lock().is_ok() {
        let app = app.clone();
        tokio::spawn(async move { app.ended.run_until_cancelled(refresh(&app)).await });
    }
}

pub(super) async fn refresh(app: &App) {
    let _turn = app.other_nodes.turn.lock().await;
    if app.other_nodes.within(FRESH_FOR).is_some() {
        return;
    }

    let mut status = AllNodes::default();
    let mut lists: BTreeMap<String, ProblemList> = BTreeMap::new();
    let mut reports = Vec::new();
    let mut unanswered = Vec::new();
    if let Some(mut others) = Gathering::begin(app, Scope::Cluster, None, PART_PATH, "").await {
        while let Some((mut health, _)) = others.next(from_json::<NodeHealth>).await {
            let name = others.latest();
            let list = std::mem::take(&mut health.problems);
            lists.insert(name.to_owned(), list);
            reports.append(&mut health.edges);
            add(&mut status, health);
        }
        unanswered.extend(others.nodes().into_iter().filter_map(|node| Some((node.name, node.error?))));
    }

    reports.extend(app.parts.telemetry.fleet().heard_with_problems(Instant::now()));
    // The copy of an edge's report that members exchange has no list.
    reports.sort_by_key(|node| (node.report.problems.is_none(), node.report_age_ms));
    for node in reports {
        lists.entry(node.report.name.clone()).or_insert_with(|| reported_list(node));
    }
    let heard: BTreeSet<String> = lists.keys().cloned().collect();

    // A member that starts or stops does not respond, and any other node has sent a report or is silent.
    for (name, error) in unanswered.into_iter().filter(|(name, _)| app.parts.cluster.has_participant(name)) {
        let text = format!("its problems are not known, because {error}");
        lists.entry(name.clone()).or_insert_with(|| failing_node(&name, text));
    }

    let own = without_heard(app.parts.telemetry.problems().list(), &heard);
    let lists: Vec<ProblemList> = lists.into_values().map(|list| without_heard(list, &heard)).collect();
    add_node_problems(&mut status, lists.iter().chain([&own]), &heard, &app.parts.node.name);

    let mut merged = Merged::default();
    for list in lists {
        merged.add_list(list);
    }
    let mut problems = merged.into_list();
    if let Some(previous) = app.other_nodes.within(SHOWN_FOR) {
        keep_starts(&mut problems, &previous.problems);
    }
    *app.other_nodes.latest.lock() = Some((Instant::now(), Arc::new(Answers { status, problems, heard })));
}

/// The problems about failing nodes are made anew each time, and begin when they were first seen.
fn keep_starts(list: &mut ProblemList, previous: &ProblemList) {
    for problem in list.problems.iter_mut().filter(|problem| problem.kind == Kind::NodeFailing.name()) {
        if let Some(known) = previous.problems.iter().find(|it| it.kind == problem.kind && it.cause == problem.cause) {
            problem.since_ms = problem.since_ms.min(known.since_ms);
        }
    }
}

/// Counts the other nodes, and names the most urgent problem of each.
fn add_node_problems<'a>(
    status: &mut AllNodes,
    lists: impl Iterator<Item = &'a ProblemList>,
    heard: &BTreeSet<String>,
    own_name: &str,
) {
    let mut by_node: BTreeMap<&str, &Problem> = BTreeMap::new();
    let mut nodes: BTreeSet<&str> = heard.iter().map(String::as_str).collect();
    for problem in lists.flat_map(|list| &list.problems).filter(|problem| problem.node != own_name) {
        by_node.entry(&problem.node).or_insert(problem);
        // A node that has left a backlog behind no longer exists.
        if [Kind::NodeSilent.name(), Kind::NodeFailing.name()].contains(&&*problem.kind) {
            nodes.insert(&problem.node);
        }
    }

    status.count = nodes.len() as u64;
    status.with_problems = by_node.len() as u64;
    status.problems = by_node.into_values().map(brief).collect();
    status.problems.sort_by_key(|problem| !problem.is_at_risk);
    status.problems.truncate(PROBLEMS_MAX);
}

/// `/api/v1/problems`
pub(super) async fn list(
    State(app): State<Arc<App>>,
    Query(query): Query<ProblemsParameters>,
) -> Result<Response, ApiError> {
    let is_of_all = query.scope != Some(Scope::Node);
    if is_of_all {
        refresh(&app).await;
    }
    problems::current_snapshot(&app).await?;

    let own = app.parts.telemetry.problems().list();
    let (nodes, list) = if is_of_all { app.other_nodes.problems_with(own) } else { (1, own) };
    let unheard = if is_of_all { unheard(&app, &list) } else { Vec::new() };
    Ok(json(StatusCode::OK, &ProblemsResponse { now_ms: telemetry::unix_ms(), nodes, unheard, list }))
}

/// Returns the expected nodes that have neither told their problems nor become one.
fn unheard(app: &App, list: &ProblemList) -> Vec<String> {
    let (parts, answers) = (&app.parts, app.other_nodes.within(SHOWN_FOR));
    let is_silent = |name: &str| list.problems.iter().any(|it| it.kind == Kind::NodeSilent.name() && it.node == name);
    let is_known = |name: &str| answers.as_ref().is_some_and(|answers| answers.heard.contains(name)) || is_silent(name);

    let expected = crate::fleet::nodes_with_collectors(parts).into_keys();
    let mut unheard = Vec::from_iter(expected.filter(|name| !is_known(name)).map(|name| name.to_string()));
    if parts.reloads.status().collectors.is_some() && !parts.pods.has_source() {
        unheard.push("the Kubernetes API".to_owned());
    }
    unheard.extend(parts.cluster.awaited().map(|_| "the other members".to_owned()));
    unheard
}

pub(super) async fn part(State(app): State<Arc<App>>, _: Query<()>) -> Result<Response, ApiError> {
    let status = status::status(&app, &problems::current_snapshot(&app).await?);
    let edges = app.parts.telemetry.fleet().connected_edges(Instant::now());
    Ok(json(StatusCode::OK, &NodeHealth { problems: status.problems.clone(), edges, ..health(&status) }))
}

fn brief(problem: &Problem) -> NodeProblem {
    let mut text = if problem.subject == problem.node { problem.text.clone() } else { problem.summary() };
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    NodeProblem { name: problem.node.clone(), is_at_risk: problem.is_at_risk, text }
}

/// Returns the list of an edge. One that the core refuses, or that has only just started, has sent none.
fn reported_list(FleetNode { state, report, .. }: FleetNode) -> ProblemList {
    if let Some(list) = report.problems {
        return list;
    }
    if state == NodeState::Failing { failing_node(&report.name, report.last_error) } else { ProblemList::default() }
}

fn failing_node(node: &str, text: String) -> ProblemList {
    let remedy = "Run `gateway problems --local` or `gateway top` on that node.";
    let finding = Finding::new(Kind::NodeFailing, node, text, remedy).on_node(node);
    let problem = Problem { is_at_risk: false, since_ms: telemetry::unix_ms(), ..finding.problem };
    ProblemList { problems: vec![problem], ..ProblemList::default() }
}

/// Returns the figures of one node.
fn health(status: &StatusResponse) -> NodeHealth {
    let brief = |to: &DestinationStatus| {
        let DestinationStatus { kind, name, signals, configured, state, totals, given_up, dropped_by, .. } = to.clone();
        DestinationStatus { kind, name, signals, configured, state, totals, given_up, dropped_by, ..Default::default() }
    };
    let refused = status
        .signals
        .iter()
        .filter_map(|(name, signal)| Some((name.clone(), signal.details.as_ref()?.refused.values().sum())));

    NodeHealth {
        destinations: status.destinations.iter().map(brief).collect(),
        refused: refused.collect(),
        outages: status.outages.clone(),
        targets: status.targets.clone(),
        incidents: status.incidents.clone(),
        ..NodeHealth::default()
    }
}

fn add(all: &mut AllNodes, NodeHealth { destinations, refused, outages, targets, incidents, .. }: NodeHealth) {
    all.targets.total = all.targets.total.saturating_add(targets.total);
    all.targets.down = all.targets.down.saturating_add(targets.down);
    all.incidents.extend(incidents);
    all.incidents.sort_unstable();
    all.incidents.dedup();
    all.incidents.truncate(INCIDENTS_MAX);

    all.outages.extend(outages.into_iter().take(OUTAGES_MAX));
    keep_latest(&mut all.outages);

    for (signal, records) in refused {
        let sum = all.refused.entry(signal).or_default();
        *sum = sum.saturating_add(records);
    }

    for part in destinations {
        match all.destinations.iter_mut().find(|sum| sum.kind == part.kind && sum.name == part.name) {
            Some(sum) => add_destination(sum, part),
            None => all.destinations.push(part),
        }
    }
}

fn add_destination(sum: &mut DestinationStatus, part: DestinationStatus) {
    let (ours, theirs) = (&mut sum.totals, part.totals);
    ours.waiting.oldest_age_s = ours.waiting.oldest_age_s.max(theirs.waiting.oldest_age_s);
    for (number, more) in [
        (&mut ours.accepted, theirs.accepted),
        (&mut ours.sent, theirs.sent),
        (&mut ours.waiting.records, theirs.waiting.records),
        (&mut ours.waiting.bytes, theirs.waiting.bytes),
        (&mut ours.quarantined, theirs.quarantined),
        (&mut ours.dropped, theirs.dropped),
        (&mut ours.damaged, theirs.damaged),
        (&mut ours.unwanted, theirs.unwanted),
        (&mut ours.unaccounted, theirs.unaccounted),
        (&mut ours.sent_bytes, theirs.sent_bytes),
        (&mut ours.retries, theirs.retries),
        (&mut sum.given_up, part.given_up),
    ] {
        *number = number.saturating_add(more);
    }

    for dropped in part.dropped_by {
        match sum.dropped_by.iter_mut().find(|known| known.rule == dropped.rule) {
            Some(known) => known.records = known.records.saturating_add(dropped.records),
            None => sum.dropped_by.push(dropped),
        }
    }
    for signal in part.signals {
        if !sum.signals.contains(&signal) {
            sum.signals.push(signal);
        }
    }
    if part.state == "retrying" || sum.state == "idle" {
        sum.state = part.state;
    }
}
