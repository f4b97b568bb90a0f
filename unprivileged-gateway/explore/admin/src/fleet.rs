//! `/api/v1/fleet`: lists the reports of other nodes, and builds this node's report. `/api/v1/edges` removes and
//! revokes edges.

use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use crate::summary::given_up;
use crate::{AdminContext, App, blocking};
use api::parameters::{EdgeParameters, FleetParameters};
use api::{EdgeChange, FleetResponse, NodeReport};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use peers::edge_registry::EdgeRegistry;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use telemetry::fleet::NOTABLE_MS;
use telemetry::{DestinationStatus, StatusSnapshot};

const NAME_BYTES_MAX: usize = 253;

pub(super) async fn list(
    State(app): State<Arc<App>>,
    Query(query): Query<FleetParameters>,
) -> Result<Response, ApiError> {
    blocking(move || {
        let mut nodes = app.parts.telemetry.fleet().nodes(Instant::now());
        let total = nodes.len();
        nodes.truncate(query.limit.unwrap_or(total));
        json(StatusCode::OK, &FleetResponse { total, nodes })
    })
    .await
}

pub(super) async fn remove_edge(
    State(app): State<Arc<App>>,
    Query(query): Query<EdgeParameters>,
) -> Result<Response, ApiError> {
    change_edge(&app, &query, "removed", EdgeRegistry::remove).await
}

pub(super) async fn revoke_edge(
    State(app): State<Arc<App>>,
    Query(query): Query<EdgeParameters>,
) -> Result<Response, ApiError> {
    change_edge(&app, &query, "revoked", EdgeRegistry::revoke).await
}

async fn change_edge(
    app: &App,
    query: &EdgeParameters,
    done: &str,
    change: fn(&EdgeRegistry, &str),
) -> Result<Response, ApiError> {
    let name = query.name.as_str();
    let queries = &app.parts.queries;
    let is_forced = query.force && (1..=NAME_BYTES_MAX).contains(&name.len());
    if !is_forced && !queries.knows_edge(name).await {
        return Err(ApiError::missing("no edge has that name; `gateway edges` lists them"));
    }

    change(queries.edge_registry(), name);
    tracing::warn!(name, "an operator has {done} an edge");
    let unconfirmed_by = queries.publish_edge_decision(name).await.map_err(|error| {
        let message = format!("the edge is {done} only until a restart, because that cannot be saved: {error}");
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    })?;
    Ok(json(StatusCode::OK, &EdgeChange { unconfirmed_by }))
}

/// Notes the nodes that have fallen silent, and those that should report.
pub(super) fn follow_nodes(parts: &AdminContext, now_ms: u64) {
    // Kubernetes deletes the pods of a node that is removed.
    let machines = || {
        let existing = || parts.pods.all().into_iter().filter(|(_, is_deleted)| !is_deleted);
        parts.pods.is_watched().then(|| existing().map(|(pod, _)| pod.node.clone()).collect())
    };

    let fleet = parts.telemetry.fleet();
    parts.orphans.follow_fleet(&fleet.reporting_here(Instant::now()), now_ms);
    fleet.note_down(Instant::now(), machines);
    fleet.note_expected(Instant::now(), || nodes_with_collectors(parts));
}

pub(super) fn update_own_report(parts: &AdminContext, snapshot: &StatusSnapshot, now_ms: u64) {
    parts.telemetry.fleet().set_own(own_report(parts, snapshot, now_ms));
}

pub(super) fn nodes_with_collectors(parts: &AdminContext) -> BTreeMap<Arc<str>, bool> {
    let status = parts.reloads.status();
    let Some(set) = &status.collectors else { return BTreeMap::new() };
    let existing = parts.pods.all().into_iter().filter(|(_, is_deleted)| !is_deleted);
    let existing: Vec<_> = existing.map(|(pod, _)| pod).collect();
    pods::collectors::expected_nodes(&existing, &set.namespace, &set.daemon_set, set.on_all_nodes)
}

fn own_report(parts: &AdminContext, snapshot: &StatusSnapshot, now_ms: u64) -> NodeReport {
    let waiting = || snapshot.backends().map(|backend| backend.totals().waiting);
    let (error_age_ms, last_error) = last_error(parts, snapshot, now_ms).unwrap_or_default();
    NodeReport {
        name: parts.node.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        lag_ms: waiting().map(|waiting| (waiting.oldest_age_s * 1e3) as u64).max().unwrap_or(0),
        waiting_bytes: waiting().map(|waiting| waiting.bytes).max().unwrap_or(0),
        waiting_records: waiting().map(|waiting| waiting.records).max().unwrap_or(0),
        lost_bytes: parts.telemetry.probe().lost_log_bytes(),
        lost_records: snapshot.backends().map(|backend| given_up(backend) + backend.totals().damaged).sum(),
        last_error,
        error_age_ms,
        interval_ms: 0,
        problems: Some(parts.telemetry.problems().list()),
    }
}

/// Returns why this node does not collect or accept records now.
fn lasting_error(parts: &AdminContext, snapshot: &StatusSnapshot) -> Option<String> {
    if let Some(why) = snapshot.ready.why.first() {
        return Some(format!("not ready: {why}"));
    }

    let text = if snapshot.kubernetes.waiting_for_pods_ms.is_some() {
        "records wait for their pods, which the Kubernetes API has not reported"
    } else if snapshot.kubernetes.is_without_pods {
        "records are stored without their pods, which the Kubernetes API has not reported"
    } else if parts.probe.as_ref().is_some_and(|probe| !probe.is_connected()) {
        "the probe is not connected"
    } else {
        return None;
    };
    Some(text.to_owned())
}

/// Returns the age and text of the most relevant error. An ongoing condition takes precedence over a backend's error.
fn last_error(parts: &AdminContext, snapshot: &StatusSnapshot, now_ms: u64) -> Option<(u64, String)> {
    if let Some(text) = lasting_error(parts, snapshot) {
        return Some((0, text));
    }

    let backend_error = |backend: &DestinationStatus| {
        let error = backend.last_error.as_ref()?;
        Some((now_ms.saturating_sub(error.at_ms), format!("{}: {}", backend.info.label(), error.text)))
    };
    let newest = snapshot.backends().filter_map(backend_error).min();
    // A sampling error persists until the node is changed, so it must not hide a recent delivery error.
    let sampling = parts.telemetry.probe().sampling_error().map(|reason| (0, format!("no CPU profiles: {reason}")));
    newest.clone().filter(|(age_ms, _)| *age_ms < NOTABLE_MS).or(sampling).or(newest)
}
