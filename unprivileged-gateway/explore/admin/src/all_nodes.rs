//! The part of the status that covers the other members, the collectors and the edges.
//!
//! They are asked only while someone looks at the status, and at most once in [`FRESH_FOR`]. A node that cannot be
//! asked is judged by its latest report, if it sends any.

use crate::api_error::{ApiError, json};
use crate::nodes::{Gathering, from_json};
use crate::outages::{OUTAGES_MAX, keep_latest};
use crate::parameters::Query;
use crate::{App, snapshot, status};
use api::parameters::Scope;
use api::{AllNodes, DestinationStatus, FleetNode, NodeHealth, NodeProblem, NodeState, StatusResponse};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::fleet::NOTABLE_MS;

pub(super) const PART_PATH: &str = "/api/v1/status/node";
const FRESH_FOR: Duration = Duration::from_secs(5);
/// An older result is not shown, because it may call a failing node healthy.
const SHOWN_FOR: Duration = Duration::from_secs(30);
const PROBLEMS_MAX: usize = 20;
const INCIDENTS_MAX: usize = 500;
const TEXT_BYTES_MAX: usize = 512;
/// The states of a WAL in which it does not refuse records, and will not soon.
const HEALTHY_STORAGE: [&str; 2] = ["ok", "warn"];

/// What the other nodes have said last.
#[derive(Default)]
pub(super) struct OtherNodes {
    latest: Mutex<Option<(Instant, AllNodes)>>,
    /// It is held while the nodes are asked.
    turn: tokio::sync::Mutex<()>,
}

impl OtherNodes {
    fn within(&self, age: Duration) -> Option<AllNodes> {
        self.latest.lock().as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, nodes)| nodes.clone())
    }

    /// Returns this node together with the others, or `None` if there are none or they have not been asked lately.
    pub(super) fn with(&self, own: &StatusResponse) -> Option<AllNodes> {
        let mut all = self.within(SHOWN_FOR).filter(|others| others.count > 0)?;
        add(&mut all, NodeHealth { problem: None, outages: Vec::new(), ..health(own, None) });
        all.count += 1;
        Some(all)
    }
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

    let mut all = AllNodes::default();
    let mut problems: BTreeMap<String, Option<NodeProblem>> = BTreeMap::new();
    let mut errors = BTreeMap::new();
    if let Some(mut others) = Gathering::begin(app, Scope::Cluster, None, PART_PATH, "").await {
        while let Some((mut health, _)) = others.next(from_json::<NodeHealth>).await {
            problems.insert(others.latest().to_owned(), health.problem.take());
            add(&mut all, health);
        }
        errors.extend(others.nodes().into_iter().filter_map(|node| Some((node.name, node.error?))));
    }

    let fleet = app.parts.telemetry.fleet();
    let mut reports = fleet.nodes(Instant::now());
    reports.sort_by_key(|node| node.report_age_ms);
    for node in reports {
        // A silent node that is not down has been removed, or has come back with another disk.
        errors.remove(&node.report.name);
        if node.state != NodeState::Silent || fleet.is_down(&node.report.name) {
            problems.entry(node.report.name.clone()).or_insert_with(|| reported_problem(&node));
        }
    }
    for name in fleet.unheard(Instant::now()) {
        problems.entry(name).or_insert(Some(waiting("its collector does not report".to_owned())));
    }
    for (name, error) in errors {
        problems.entry(name).or_insert(Some(waiting(error)));
    }

    all.count = problems.len() as u64;
    all.problems.extend(problems.into_iter().filter_map(|(name, problem)| Some(NodeProblem { name, ..problem? })));
    all.problems.sort_by_key(|problem| !problem.is_at_risk);
    all.with_problems = all.problems.len() as u64;
    all.problems.truncate(PROBLEMS_MAX);
    *app.other_nodes.latest.lock() = Some((Instant::now(), all));
}

pub(super) async fn part(State(app): State<Arc<App>>, _: Query<()>) -> Result<Response, ApiError> {
    let snapshot = snapshot(&app).await?;
    let condition = crate::fleet::lasting_error(&app.parts, &snapshot);
    Ok(json(StatusCode::OK, &health(&status::status(&app, &snapshot), condition)))
}

fn waiting(mut text: String) -> NodeProblem {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    NodeProblem { text, ..NodeProblem::default() }
}

fn at_risk(text: String) -> NodeProblem {
    NodeProblem { is_at_risk: true, ..waiting(text) }
}

fn reported_problem(FleetNode { state, report, report_age_ms, .. }: &FleetNode) -> Option<NodeProblem> {
    match state {
        NodeState::Silent => Some(waiting(format!("it has not reported for {} s", report_age_ms / 1000))),
        _ if report.lost_records > 0 => Some(at_risk(format!("it has lost {} records", report.lost_records))),
        NodeState::Failing => Some(waiting(report.last_error.clone())),
        NodeState::Behind => Some(waiting(format!("its delivery is {} s behind", report.lag_ms / 1000))),
        NodeState::Ok => None,
    }
}

/// `condition` is a problem that is not one of a destination.
fn health(status: &StatusResponse, condition: Option<String>) -> NodeHealth {
    let brief = |to: &DestinationStatus| {
        let DestinationStatus { kind, name, signals, configured, state, totals, given_up, dropped_by, .. } = to.clone();
        DestinationStatus { kind, name, signals, configured, state, totals, given_up, dropped_by, ..Default::default() }
    };
    let refused = status
        .signals
        .iter()
        .filter_map(|(name, signal)| Some((name.clone(), signal.details.as_ref()?.refused.values().sum())));

    NodeHealth {
        problem: problem(status, condition),
        destinations: status.destinations.iter().map(brief).collect(),
        refused: refused.collect(),
        outages: status.outages.clone(),
        targets: status.targets.clone(),
        incidents: status.incidents.clone(),
    }
}

/// Returns the most urgent problem of a node.
fn problem(status: &StatusResponse, condition: Option<String>) -> Option<NodeProblem> {
    if !HEALTHY_STORAGE.contains(&&*status.storage.state) {
        return Some(at_risk(format!("its WAL is in the state `{}`", status.storage.state)));
    }

    let backends = || status.destinations.iter().filter(|to| store::Role::of_kind(&to.kind) != store::Role::View);
    let of_backend = |is_affected: fn(&DestinationStatus) -> bool, text: fn(&DestinationStatus) -> String| {
        backends().find(|to| is_affected(to)).map(|to| format!("{}/{}: {}", to.kind, to.name, text(to)))
    };
    let lost = of_backend(
        |to| to.given_up + to.totals.damaged > 0,
        |to| format!("{} records were dropped or damaged", to.given_up + to.totals.damaged),
    );
    let failing = of_backend(
        |to| to.state == "retrying" || to.quarantine_full || to.suspects.is_some() || !to.failing_tenants.is_empty(),
        |to| to.summary.clone(),
    );
    let behind = of_backend(
        |to| to.totals.waiting.oldest_age_s * 1e3 > NOTABLE_MS as f64,
        |to| format!("{} records have waited for {:.0} s", to.totals.waiting.records, to.totals.waiting.oldest_age_s),
    );
    let quarantined = Some(status.quarantine.records).filter(|records| *records > 0);
    let outdated = status.config.refused.as_ref().map(|_| "it has rejected its new configuration".to_owned());

    let others = failing.or(condition).or(behind).or(quarantined.map(|it| format!("{it} records are in quarantine")));
    match (lost, others.or(outdated)) {
        (Some(lost), Some(other)) => Some(at_risk(format!("{lost}; {other}"))),
        (lost, other) => lost.map(at_risk).or(other.map(waiting)),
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
