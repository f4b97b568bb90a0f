//! Lists the sources and services that have delivered steadily, still exist, and now deliver little or nothing.
//!
//! [`mod@activity`] counts this node's records, and [`judge`] compares them with their past. Senders move between the
//! members of a cluster, so the listeners are judged by the sum of all members, on the one whose name comes first.
//!
//! Limitation: the past is kept in memory, so a source that fails at a restart of that gateway is not listed.

mod activity;
mod judge;

use crate::api_error::{ApiError, json};
use crate::nodes::{Gathering, from_json};
use crate::parameters::Query;
use crate::{App, blocking};
use activity::Subjects;
use api::parameters::Scope;
use api::{Activity, ActivityResponse};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use judge::Judge;
use parking_lot::Mutex;
use peers::query::Signals;
use std::sync::Arc;
use std::time::Instant;
use telemetry::problems::steady::SAMPLE_INTERVAL;
use telemetry::problems::{Kind, Observations};

pub(super) const PART_PATH: &str = "/api/v1/search/activity";

pub(super) struct Silence {
    started: Instant,
    subjects: Mutex<Subjects>,
    own: Mutex<Judge>,
    of_cluster: Mutex<Judge>,
}

impl Default for Silence {
    fn default() -> Silence {
        let (subjects, own, of_cluster) = Default::default();
        Silence { started: Instant::now(), subjects, own, of_cluster }
    }
}

impl Silence {
    /// Call it after the other findings have been added.
    pub(super) fn observe(&self, observed: &mut Observations) {
        // These problems already say why nothing arrives.
        let has = |kinds: [Kind; 2]| observed.findings.iter().any(|finding| kinds.contains(&finding.kind));
        let lacks_probe = has([Kind::ProbeDisconnected, Kind::ProbeStalled]);
        if has([Kind::WalFull, Kind::WalClosed]) {
            return;
        }
        for judge in [&self.own, &self.of_cluster] {
            let findings = judge.lock().findings.clone().into_iter();
            observed.findings.extend(findings.filter(|it| !lacks_probe || is_listener(&it.problem.cause)));
        }
    }
}

pub(super) async fn watch(app: Arc<App>) {
    let mut forgotten = 0;
    loop {
        // Rates are compared between samples, so their interval must be even, also while the gateway is idle.
        tokio::time::sleep_until(app.schedule.next_tick(SAMPLE_INTERVAL).into()).await;
        // The name of a service may be a secret that a stage now hides, or that was purged.
        if std::mem::replace(&mut forgotten, app.parts.telemetry.senders().times_forgotten()) != forgotten {
            app.silence.subjects.lock().forget_services();
        }
        let Ok(mut own) = activity(&app).await else { continue };
        let (now_s, unix_ms) = (app.silence.started.elapsed().as_secs(), telemetry::unix_ms());

        let is_alone = app.parts.cluster.is_alone();
        let shared = own.extract_if(.., |subject| !is_alone && is_shared(subject)).collect();
        app.silence.own.lock().add(vec![(String::new(), own)], now_s, unix_ms);
        match of_all_members(&app, shared).await {
            Some(members) => app.silence.of_cluster.lock().add(members, now_s, unix_ms),
            None => app.silence.of_cluster.lock().findings.clear(),
        }
    }
}

fn is_shared(subject: &Activity) -> bool {
    is_listener(&subject.section)
}

fn is_listener(section: &str) -> bool {
    section.starts_with("receive.")
}

async fn activity(app: &Arc<App>) -> Result<Vec<Activity>, ApiError> {
    let app = app.clone();
    blocking(move || {
        let (parts, mut subjects) = (&app.parts, app.silence.subjects.lock());
        let now_s = app.silence.started.elapsed().as_secs();
        subjects.update(parts.telemetry.senders(), &parts.pods, &parts.reloads.status(), now_s)
    })
    .await
}

/// Returns `None` if another member judges, or if one has not responded.
async fn of_all_members(app: &App, own: Vec<Activity>) -> Option<Vec<(String, Vec<Activity>)>> {
    let (cluster, own_name) = (&app.parts.cluster, &app.parts.node.name);
    let first = cluster
        .peers()
        .into_iter()
        .filter(|peer| cluster.has_participant(&peer.name))
        .min_by(|a, b| a.name.cmp(&b.name));
    if cluster.is_alone() || !first?.is_self {
        return None;
    }

    let mut members = vec![(own_name.clone(), own)];
    // Every edge forwards all of no signals, so only the members are asked.
    let Some(mut others) = Gathering::begin(app, Scope::Cluster, Some(Signals::default()), PART_PATH, "").await else {
        return Some(members);
    };
    while let Some((ActivityResponse { subjects }, _)) = others.next(from_json).await {
        members.push((others.latest().to_owned(), subjects));
    }
    let is_incomplete = others.nodes().iter().any(|node| node.error.is_some() && cluster.has_participant(&node.name));
    if is_incomplete { None } else { Some(members) }
}

pub(super) async fn part(State(app): State<Arc<App>>, _: Query<()>) -> Result<Response, ApiError> {
    let mut subjects = activity(&app).await?;
    subjects.retain(is_shared);
    Ok(json(StatusCode::OK, &ActivityResponse { subjects }))
}
