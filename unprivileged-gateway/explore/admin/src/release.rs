//! `POST /api/v1/release` and the webhook for Alertmanager: releases held-back records on all nodes (ADR 33).
//!
//! A search may take longer than a node has for its response. So a release has an ID, each node responds with its
//! progress after [`ROUND`], and the node that the client has asked repeats the request until all have finished.

use crate::App;
use crate::api_error::{ApiError, json};
use crate::nodes::{self, Answer};
use crate::parameters::{Query, refusal};
use api::parameters::{
    AlertParameters, Caller, Parameters, ReleaseOptions, ReleaseParameters, ReleaseSelection, Scope,
};
use api::{Alert, AlertNotification, AlertReleaseResponse, NodeAnswer, ReleaseResponse};
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use futures_util::StreamExt;
use http::{Method, StatusCode};
use model::quantity::parse_duration;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use store::release::{self, ReleaseRequest, Selection};
use tokio::time::{Instant, timeout};
use view::disk::Storage;

const PATH: &str = "/api/v1/release";
/// How long a node waits for its search before it responds.
const ROUND: Duration = Duration::from_secs(3);
/// How long a client waits for all nodes.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// The time before and after the start of an alert.
const DEFAULT_WINDOW: Duration = Duration::from_secs(300);
const WINDOW_MAX: Duration = Duration::from_secs(86_400);
/// How long after its start an alert is retried if a node fails. A node that accepts no queries fails for ever.
const RETRY_FOR_MS: u64 = 15 * 60_000;
/// The maximum number of releases for one notification.
const SELECTIONS_MAX: usize = 20;
/// The maximum length of a name in a selection, which is that of a pod's name in Kubernetes.
const NAME_BYTES_MAX: usize = 253;
const TRACES_REMEMBERED_MAX: usize = 1024;

/// The traces of the latest releases by ID, since the start of this node.
#[derive(Default)]
pub(super) struct ReleasedTraces(parking_lot::Mutex<VecDeque<[u8; 16]>>);

impl ReleasedTraces {
    fn add(&self, id: [u8; 16]) {
        let mut ids = self.0.lock();
        ids.retain(|known| *known != id);
        ids.push_front(id);
        ids.truncate(TRACES_REMEMBERED_MAX);
    }
}

pub(super) async fn release(
    State(app): State<Arc<App>>,
    Query(query): Query<ReleaseParameters>,
) -> Result<Response, ApiError> {
    let wanted = if query.selection.is_empty() {
        query.wanted
    } else if query.wanted == ReleaseSelection::default() {
        ReleaseSelection::decode(&query.selection, Caller::ChangingClient).map_err(|error| refusal(PATH, error))?
    } else {
        return Err(ApiError::bad("selection cannot be combined with the parameters that it replaces"));
    };

    let scope = query.scope.unwrap_or(Scope::Cluster);
    let response = match query.job {
        Some(job) => round(&app, scope, job, &wanted).await?,
        None => complete(&app, scope, &wanted, Instant::now() + WAIT_MAX).await?,
    };
    Ok(json(StatusCode::OK, &response))
}

pub(super) fn request_of(query: &ReleaseSelection) -> Result<ReleaseRequest, ApiError> {
    let invalid = || ApiError::bad("trace_id must have 32 hexadecimal digits, and must not be zero");
    let trace_id = Some(&query.trace_id).filter(|text| !text.is_empty());
    let trace_id = trace_id.map(|text| release::trace_id(text).ok_or_else(invalid)).transpose()?;
    let ReleaseSelection { namespace, pod, service, q: search, rule, from_ms, to_ms, options, .. } = query.clone();
    let ReleaseOptions { destination, dry_run: is_dry_run } = options;
    if [&namespace, &pod, &service, &destination, &rule].iter().any(|name| name.len() > NAME_BYTES_MAX) {
        return Err(ApiError::bad(format!("a name in the request has more than {NAME_BYTES_MAX} bytes")));
    }
    let is_named = [&pod, &service, &search].iter().any(|text| !text.trim().is_empty());
    if trace_id.is_none() && rule.is_empty() && (!is_named || from_ms.is_none() || to_ms.is_none()) {
        let why = "a release needs trace_id or rule, or else pod, service or q together with from_ms and to_ms";
        return Err(ApiError::bad(why));
    }
    if let Some(mistake) = expression::query::mistake::find(&search, model::signal::Signal::Logs) {
        let help = mistake.respelled.map(|text| format!("; write `{text}`"));
        let help = help.or(mistake.ambiguity.map(|advice| format!("; {advice}"))).unwrap_or_default();
        return Err(ApiError::bad(format!("the search has {}{help}", mistake.what)));
    }
    let to_ns = |ms: u64| ms.saturating_mul(1_000_000);
    let time = from_ms.map_or(0, to_ns)..=to_ms.map_or(u64::MAX, |ms| to_ns(ms).saturating_add(999_999));
    if time.is_empty() {
        return Err(ApiError::bad("from_ms is after to_ms"));
    }
    let selection = Selection { trace_id, namespace, pod, service, search, time };
    Ok(ReleaseRequest { selection, destination, rule, is_dry_run })
}

/// A release with `rule` or `q` is nested in one parameter. A node that does not know those two then refuses the
/// request, instead of releasing more than was asked.
fn for_other_nodes(job: u64, wanted: &ReleaseSelection) -> ReleaseParameters {
    let request = ReleaseParameters { job: Some(job), ..ReleaseParameters::default() };
    if wanted.rule.is_empty() && wanted.q.is_empty() {
        return ReleaseParameters { wanted: wanted.clone(), ..request };
    }
    ReleaseParameters { selection: wanted.encode(), ..request }
}

/// Starts the release on each node that does not know it, and returns the progress of all.
async fn round(app: &App, scope: Scope, job: u64, query: &ReleaseSelection) -> Result<ReleaseResponse, ApiError> {
    let request = request_of(query)?;
    let (store, config) = app.parts.wal.store()?;
    let frames = app.parts.searcher.for_release(Storage::of(&store, &config), request.selection.clone());
    if let Some(id) = request.selection.trace_id.filter(|_| !request.is_dry_run) {
        app.released_traces.add(id);
    }
    let mut progress = app.parts.wal.releases()?.start(job, config, request, frames);
    let others = nodes::ask(app, scope, Method::POST, PATH, &for_other_nodes(job, query).encode());
    let own = async { drop(timeout(ROUND, progress.wait_for(|response| !response.is_running)).await) };
    let ((), answers) = tokio::join!(own, others.collect::<Vec<_>>());
    let mut total = progress.borrow().clone();
    for Answer { name, body } in answers {
        let unexpected = |error| format!("the response has an unexpected format ({error})");
        match body.and_then(|body| serde_json::from_slice(&body).map_err(unexpected)) {
            Ok(part) => add(&mut total, part),
            Err(error) => total.nodes.push(NodeAnswer { name, held_since_ms: None, error: Some(error) }),
        }
    }
    Ok(total)
}

/// Starts a release, and waits until all nodes have finished it or `deadline` has passed.
async fn finish(
    app: &App,
    scope: Scope,
    query: &ReleaseSelection,
    deadline: Instant,
) -> Result<ReleaseResponse, ApiError> {
    let job = release::new_job();
    let mut response = round(app, scope, job, query).await?;
    while response.is_running && Instant::now() < deadline {
        response = round(app, scope, job, query).await?;
    }
    Ok(response)
}

/// Whether a recent release of a trace has sent all its stored spans to a destination. Only the copies in the WALs
/// tell, so this is a dry run on all nodes. That takes a turn among the releases, which other traces must not.
pub(super) async fn has_sent(app: &App, trace_id: &str, destination: &str) -> bool {
    if !release::trace_id(trace_id).is_some_and(|id| app.released_traces.0.lock().contains(&id)) {
        return false;
    }

    let options = ReleaseOptions { destination: destination.to_owned(), dry_run: true };
    let query = ReleaseSelection { trace_id: trace_id.to_owned(), options, ..ReleaseSelection::default() };
    let Ok(response) = round(app, Scope::Cluster, release::new_job(), &query).await else { return false };
    let is_complete = !response.is_running && response.unreadable == 0 && failure(&response).is_none();
    is_complete && response.spans == 0 && response.released_earlier > 0
}

/// The release of a rule is repeated while a node reaches its limit, so that one request sends all that it holds.
async fn complete(
    app: &App,
    scope: Scope,
    query: &ReleaseSelection,
    deadline: Instant,
) -> Result<ReleaseResponse, ApiError> {
    let ReleaseRequest { rule, is_dry_run, .. } = request_of(query)?;
    let mut response = finish(app, scope, query, deadline).await?;
    let has_ended = |response: &ReleaseResponse| !response.is_running && failure(response).is_none();
    while response.is_cut && !rule.is_empty() && !is_dry_run && has_ended(&response) && Instant::now() < deadline {
        let more = finish(app, scope, query, deadline).await?;
        response.is_cut = false;
        add(&mut response, ReleaseResponse { released_earlier: 0, unreadable: 0, ..more });
    }

    if response.destinations.is_empty() && has_ended(&response) {
        if !rule.is_empty() {
            let (_, config) = app.parts.wal.store()?;
            let why = match query.options.destination.as_str() {
                _ if config.process.iter().any(|stage| stage.name == rule) => {
                    format!("{rule} is a stage, and what a stage drops is not stored")
                }
                "" => format!(
                    "no rule of `hold_back` named {rule} holds lines, or spans without tail sampling; \
                     `gateway usage --since all` lists the rules"
                ),
                name => format!(
                    "no destination named {name} has had a rule of `hold_back` named {rule}; \
                     `gateway usage --since all` lists the rules with their destinations"
                ),
            };
            return Err(ApiError::new(StatusCode::CONFLICT, why));
        }
        let what = match query.options.destination.as_str() {
            "" => "no destination has `hold_back`, `release_ignores` or `tail_sampling`".to_owned(),
            name => format!("no destination named {name} has `hold_back` or `release_ignores`"),
        };
        let help = "list the fields of its `where` that a release overrides, as in `release_ignores: [ level ]`";
        return Err(ApiError::new(StatusCode::CONFLICT, format!("{what}, so nothing can be released; {help}")));
    }
    Ok(response)
}

/// Adds the result of other nodes, or of another release. A node is listed once, with its first error.
fn add(total: &mut ReleaseResponse, part: ReleaseResponse) {
    let sum = |total: &mut u64, part: u64| *total = total.saturating_add(part);
    sum(&mut total.logs, part.logs);
    sum(&mut total.spans, part.spans);
    sum(&mut total.released_earlier, part.released_earlier);
    sum(&mut total.unreadable, part.unreadable);
    total.is_cut |= part.is_cut;
    total.is_running |= part.is_running;
    for row in part.destinations {
        match total.destinations.iter_mut().find(|known| known.destination == row.destination) {
            Some(known) => {
                sum(&mut known.logs, row.logs);
                sum(&mut known.spans, row.spans);
            }
            None => total.destinations.push(row),
        }
    }
    for node in part.nodes {
        match total.nodes.iter_mut().find(|known| known.name == node.name) {
            Some(known) => known.error = known.error.take().or(node.error),
            None => total.nodes.push(node),
        }
    }
}

/// Describes the first node that has failed.
fn failure(response: &ReleaseResponse) -> Option<String> {
    response.nodes.iter().find_map(|node| Some(format!("node {}: {}", node.name, node.error.as_ref()?)))
}

/// Responds with 503 if a node has not finished the release of a recent alert, so that Alertmanager retries.
pub(super) async fn alertmanager(
    State(app): State<Arc<App>>,
    Query(query): Query<AlertParameters>,
    body: Bytes,
) -> Result<Response, ApiError> {
    let deadline = Instant::now() + WAIT_MAX;
    let AlertNotification { alerts } = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad(format!("the request body must be a notification of Alertmanager: {error}")))?;
    let window = match query.window.as_str() {
        "" => Some(DEFAULT_WINDOW),
        text => parse_duration(text).ok().filter(|window| *window <= WINDOW_MAX),
    };
    let window = window.ok_or_else(|| ApiError::bad("window must be a duration of at most 24h, such as 5m"))?;
    let mut selections: Vec<(u64, ReleaseSelection)> =
        alerts.iter().filter_map(|alert| selection_of(alert, window)).collect();
    let mut response = AlertReleaseResponse { ignored: (alerts.len() - selections.len()) as u64, ..Default::default() };
    // The newest alerts come first, because earlier notifications have had the older ones.
    selections.sort_by_cached_key(|(start_ms, selection)| (std::cmp::Reverse(*start_ms), selection.encode()));
    let mut seen = std::collections::HashSet::new();
    selections.retain(|(_, selection)| seen.insert(selection.encode()));
    response.omitted = selections.len().saturating_sub(SELECTIONS_MAX) as u64;
    if response.omitted > 0 {
        tracing::warn!(
            omitted = response.omitted,
            "a notification has more than {SELECTIONS_MAX} selections; the oldest ones are not released"
        );
    }
    let is_recent = selections.first().is_some_and(|(start_ms, _)| telemetry::unix_ms() < start_ms + RETRY_FOR_MS);
    for (_, selection) in selections.into_iter().take(SELECTIONS_MAX) {
        if Instant::now() >= deadline {
            response.released.is_running = true;
            break;
        }
        let selection = ReleaseSelection { options: query.options.clone(), ..selection };
        add(&mut response.released, complete(&app, query.scope.unwrap_or(Scope::Cluster), &selection, deadline).await?);
        response.selections += 1;
    }
    let slow = || response.released.is_running.then(|| format!("it takes more than {} s", WAIT_MAX.as_secs()));
    if let Some(why) = failure(&response.released).or_else(slow) {
        if is_recent {
            return Err(ApiError::busy(format!("the release is incomplete, and can safely be repeated: {why}")));
        }
        tracing::warn!(why, "the release for an alert is incomplete, and the alert is too old for a retry");
    }
    Ok(json(StatusCode::OK, &response))
}

/// Returns the start of a firing alert in Unix milliseconds, and the parameters that its most specific label selects.
/// An alert about a pod often has the `service` of the exporter that has measured it, so labels are not combined.
fn selection_of(alert: &Alert, window: Duration) -> Option<(u64, ReleaseSelection)> {
    let start: jiff::Timestamp = alert.starts_at.parse().ok().filter(|_| alert.status == "firing")?;
    let start_ms = u64::try_from(start.as_millisecond()).ok()?;
    let window_ms = window.as_millis() as u64;
    let [trace_id, namespace, pod, service] =
        ["trace_id", "namespace", "pod", "service"].map(|name| alert.labels.get(name).cloned().unwrap_or_default());
    let around = ReleaseSelection {
        namespace,
        from_ms: Some(start_ms.saturating_sub(window_ms)),
        to_ms: Some(start_ms + window_ms),
        ..ReleaseSelection::default()
    };

    let selections = [
        ReleaseSelection { trace_id, ..ReleaseSelection::default() },
        ReleaseSelection { pod, ..around.clone() },
        ReleaseSelection { service, ..around },
    ];
    Some((start_ms, selections.into_iter().find(|selection| request_of(selection).is_ok())?))
}
