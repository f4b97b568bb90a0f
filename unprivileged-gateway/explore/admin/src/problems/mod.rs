//! Gathers the findings of all components into this node's list of problems.
//!
//! The list itself is in [`telemetry::problems`], and `all_nodes.rs` adds those of the other nodes. The sources report
//! their own state. The modules here derive findings from the status snapshot, which is the state of the store and of
//! the Kubernetes API.

mod counters;
mod delivery;
mod kubernetes;
mod process;

use crate::api_error::ApiError;
use crate::{App, blocking, snapshot};
use counters::Counters;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::StatusSnapshot;
use telemetry::problems::{Moment, Observations};

/// The interval at which the list is updated while no web UI is open.
pub(super) const UPDATE_INTERVAL: Duration = Duration::from_millis(4_500);

/// What one update of the list passes to the next.
#[derive(Default)]
pub(super) struct Updates(Mutex<LastUpdate>);

#[derive(Default)]
struct LastUpdate {
    at: Option<Instant>,
    counters: Counters,
}

/// Takes a snapshot, and updates the list from it.
pub(super) async fn current_snapshot(app: &Arc<App>) -> Result<StatusSnapshot, ApiError> {
    let snapshot = snapshot(app).await?;
    let app = app.clone();
    blocking(move || {
        update(&app, &snapshot, Duration::ZERO);
        snapshot
    })
    .await
}

/// Updates the list, unless it is younger than `max_age`.
pub(super) fn update(app: &App, snapshot: &StatusSnapshot, max_age: Duration) {
    let mut last = app.problem_updates.0.lock();
    let now = Moment::now();
    if last.at.is_some_and(|at| now.at.duration_since(at) < max_age) {
        return;
    }
    last.at = Some(now.at);

    let parts = &app.parts;
    let config = parts.reloads.status();
    let mut observed = Observations::default();
    last.counters.note_increases(&parts.telemetry, snapshot);
    delivery::observe(snapshot, now.unix_ms, &mut observed);
    if snapshot.in_quarantine > 0
        && let Ok((store, _)) = parts.wal.store()
    {
        delivery::observe_quarantine(snapshot, store.quarantine().causes(), &mut observed);
    }
    // The problem `clock_unset` already says why records wait.
    if parts.wal.store().is_ok_and(|(store, _)| store.unset_clock().is_waiting()) {
        observed.findings.retain(|finding| finding.kind != telemetry::problems::Kind::DestinationBehind);
    }
    process::observe(&parts.telemetry, &config, now.unix_ms, &mut observed);
    kubernetes::observe(&snapshot.kubernetes, &parts.pods, &config, &mut observed);

    if let Some(probe) = &parts.probe {
        probe.observe(config.kubernetes_node.as_ref().unwrap_or(&parts.node.name), &mut observed);
    }
    parts.targets.observe(config.kubernetes_node.is_some() && parts.cluster.is_alone(), &parts.pods, &mut observed);
    parts.cluster.observe(&mut observed);
    parts.orphans.observe(&mut observed);
    parts.telemetry.fleet().observe(now, &mut observed);
    app.silence.observe(&mut observed);

    parts.telemetry.problems().update(&parts.node.name, observed, &|section| config.asks_for(section), now);
}
