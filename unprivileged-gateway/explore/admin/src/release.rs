//! `POST /api/v1/release` and the webhook for Alertmanager: releases held-back records on all nodes (ADR 33).
//!
//! A search may take longer than a node has for its response. So a release has an ID, each node responds with its
//! progress after [`ROUND`], and the node that the client has asked repeats the request until all have finished.

use crate::App;
use crate::api_error::{ApiError, json};
use crate::nodes::{self, Answer, Scope};
use crate::query_string::Query;
use api::{Alert, AlertNotification, AlertReleaseResponse, NodeAnswer, ReleaseResponse};
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use futures_util::StreamExt;
use http::{Method, StatusCode, Uri};
use model::quantity::parse_duration;
use model::sort::CompactSort;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use store::release::{self, ReleaseRequest, Selection};
use tokio::time::{Instant, timeout};
use view::disk::Storage;

const PATH: &str = "/api/v1/release";
/// This parameter holds all others if a node must not ignore one of them. A node that does not know `rule` and `q` then
/// refuses the request, instead of releasing more than was asked.
const NESTED: &str = "selection";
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

pub(super) async fn release(State(app): State<Arc<App>>, uri: Uri) -> Result<Response, ApiError> {
    let query = Query::parse(uri.query());
    let response = match query.number("job")? {
        Some(job) if query.text(NESTED).is_empty() => round(&app, job, &query).await?,
        Some(job) => {
            round(&app, job, &Query::parse(Some(query.text(NESTED))).with("scope", query.text("scope"))).await?
        }
        None => complete(&app, &query, Instant::now() + WAIT_MAX).await?,
    };
    Ok(json(StatusCode::OK, &response))
}

fn request_of(query: &Query) -> Result<ReleaseRequest, ApiError> {
    let invalid = || ApiError::bad("trace_id must have 32 hexadecimal digits, and must not be zero");
    let trace_id = Some(query.text("trace_id")).filter(|text| !text.is_empty());
    let trace_id = trace_id.map(|text| release::trace_id(text).ok_or_else(invalid)).transpose()?;
    let [namespace, pod, service, search, destination, rule] =
        ["namespace", "pod", "service", "q", "destination", "rule"].map(|key| query.text(key).to_owned());
    if [&namespace, &pod, &service, &destination, &rule].iter().any(|name| name.len() > NAME_BYTES_MAX) {
        return Err(ApiError::bad(format!("a name in the request has more than {NAME_BYTES_MAX} bytes")));
    }
    let from_ms: Option<u64> = query.number("from_ms")?;
    let to_ms: Option<u64> = query.number("to_ms")?;
    let is_named = [&pod, &service, &search].iter().any(|text| !text.trim().is_empty());
    if trace_id.is_none() && rule.is_empty() && (!is_named || from_ms.is_none() || to_ms.is_none()) {
        let why = "a release needs trace_id or rule, or else pod, service or q together with from_ms and to_ms";
        return Err(ApiError::bad(why));
    }
    if let Some(mistake) = expression::query::mistake::find(&search) {
        let help = mistake.respelled.map(|text| format!("; write `{text}`")).unwrap_or_default();
        return Err(ApiError::bad(format!("the search has {}{help}", mistake.what)));
    }
    let to_ns = |ms: u64| ms.saturating_mul(1_000_000);
    let time = from_ms.map_or(0, to_ns)..=to_ms.map_or(u64::MAX, |ms| to_ns(ms).saturating_add(999_999));
    if time.is_empty() {
        return Err(ApiError::bad("from_ms is after to_ms"));
    }
    let is_dry_run = match query.text("dry_run") {
        "" | "false" | "0" => false,
        "true" | "1" => true,
        _ => return Err(ApiError::bad("dry_run must be true or false")),
    };
    let selection = Selection { trace_id, namespace, pod, service, search, time };
    Ok(ReleaseRequest { selection, destination, rule, is_dry_run })
}

/// Starts the release on each node that does not know it, and returns the progress of all.
async fn round(app: &App, job: u64, query: &Query) -> Result<ReleaseResponse, ApiError> {
    let request = request_of(query)?;
    let scope = Scope::of(query, Scope::Cluster)?;
    let (store, config) = app.parts.wal.store()?;
    let frames = app.parts.searcher.for_release(Storage::of(&store, &config), request.selection.clone());
    if let Some(id) = request.selection.trace_id.filter(|_| !request.is_dry_run) {
        app.released_traces.add(id);
    }
    let mut progress = store.release(job, config, request, frames);
    // Only these parameters are passed on, because the query may also have the client's token.
    let keys = ["trace_id", "namespace", "pod", "service", "q", "from_ms", "to_ms", "destination", "rule", "dry_run"];
    let passed = keys.into_iter().fold(Query::default(), |passed, key| passed.with(key, query.text(key)));
    let is_nested = ["rule", "q"].iter().any(|key| !query.text(key).is_empty());
    let passed = if is_nested { Query::default().with(NESTED, &passed.encode()) } else { passed };
    let others = nodes::ask(app, scope, Method::POST, PATH, &passed.with("job", &job.to_string()));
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
async fn finish(app: &App, query: &Query, deadline: Instant) -> Result<ReleaseResponse, ApiError> {
    let job = release::new_job();
    let mut response = round(app, job, query).await?;
    while response.is_running && Instant::now() < deadline {
        response = round(app, job, query).await?;
    }
    Ok(response)
}

/// Whether a recent release of a trace has sent all its stored spans to a destination. Only the copies in the WALs
/// tell, so this is a dry run on all nodes. That takes a turn among the releases, which other traces must not.
pub(super) async fn has_sent(app: &App, trace_id: &str, destination: &str) -> bool {
    if !release::trace_id(trace_id).is_some_and(|id| app.released_traces.0.lock().contains(&id)) {
        return false;
    }

    let query = Query::default().with("trace_id", trace_id).with("destination", destination).with("dry_run", "true");
    let Ok(response) = round(app, release::new_job(), &query).await else { return false };
    let is_complete = !response.is_running && response.unreadable == 0 && failure(&response).is_none();
    is_complete && response.spans == 0 && response.released_earlier > 0
}

/// The release of a rule is repeated while a node reaches its limit, so that one request sends all that it holds.
async fn complete(app: &App, query: &Query, deadline: Instant) -> Result<ReleaseResponse, ApiError> {
    let ReleaseRequest { rule, is_dry_run, .. } = request_of(query)?;
    let mut response = finish(app, query, deadline).await?;
    let has_ended = |response: &ReleaseResponse| !response.is_running && failure(response).is_none();
    while response.is_cut && !rule.is_empty() && !is_dry_run && has_ended(&response) && Instant::now() < deadline {
        let more = finish(app, query, deadline).await?;
        response.is_cut = false;
        add(&mut response, ReleaseResponse { released_earlier: 0, unreadable: 0, ..more });
    }

    if response.destinations.is_empty() && has_ended(&response) {
        if !rule.is_empty() {
            let (_, config) = app.parts.wal.store()?;
            let why = match query.text("destination") {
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
        let what = match query.text("destination") {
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
pub(super) async fn alertmanager(State(app): State<Arc<App>>, uri: Uri, body: Bytes) -> Result<Response, ApiError> {
    let query = Query::parse(uri.query());
    let deadline = Instant::now() + WAIT_MAX;
    let AlertNotification { alerts } = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad(format!("the request body must be a notification of Alertmanager: {error}")))?;
    let window = match query.text("window") {
        "" => Some(DEFAULT_WINDOW),
        text => parse_duration(text).ok().filter(|window| *window <= WINDOW_MAX),
    };
    let window = window.ok_or_else(|| ApiError::bad("window must be a duration of at most 24h, such as 5m"))?;
    let mut selections: Vec<(u64, Query)> = alerts.iter().filter_map(|alert| selection_of(alert, window)).collect();
    let mut response = AlertReleaseResponse { ignored: (alerts.len() - selections.len()) as u64, ..Default::default() };
    // The newest alerts come first, because earlier notifications have had the older ones.
    selections.compact_sort_by_key(|(start_ms, selection)| (std::cmp::Reverse(*start_ms), selection.encode()));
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
        let options = ["destination", "dry_run", "scope"].into_iter();
        let selection = options.fold(selection, |selection, key| selection.with(key, query.text(key)));
        add(&mut response.released, complete(&app, &selection, deadline).await?);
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
fn selection_of(alert: &Alert, window: Duration) -> Option<(u64, Query)> {
    let start: jiff::Timestamp = alert.starts_at.parse().ok().filter(|_| alert.status == "firing")?;
    let start_ms = u64::try_from(start.as_millisecond()).ok()?;
    let window_ms = window.as_millis() as u64;
    let label = |name: &str| alert.labels.get(name).map_or("", String::as_str);
    let around = |name: &str| {
        Query::default()
            .with(name, label(name))
            .with("namespace", label("namespace"))
            .with("from_ms", &start_ms.saturating_sub(window_ms).to_string())
            .with("to_ms", &(start_ms + window_ms).to_string())
    };
    let selections = [Query::default().with("trace_id", label("trace_id")), around("pod"), around("service")];
    Some((start_ms, selections.into_iter().find(|selection| request_of(selection).is_ok())?))
}
