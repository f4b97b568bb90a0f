//! Port 12345: the web UI, the API, health and metrics.
//!
//! [`Admin`] holds the routes. Every request passes [`guard`] before it reaches its handler. Handlers that lock
//! the store run on blocking threads, so a deadlock makes `/-/live` fail instead of hang. Users and health checks share
//! one connection limit.
//!
//! # Where to start
//!
//! - `search.rs` and `count.rs` ask all nodes through `nodes.rs`. `evidence.rs` finds the traces of an incident,
//!   and `incident_times.rs` its start and end.
//! - `problems/mod.rs` gathers the list of problems, and `all_nodes.rs` adds those of the other nodes.
//! - `silence/` compares sources with their past, and `why/` follows the records of one sender.
//! - `release.rs` sends held-back records on all nodes (ADR 33), `usage/offer.rs` suggests rules (ADR 42), and
//!   `service_changes.rs` selects the records of two versions.

mod all_nodes;
mod api_error;
mod archive;
mod assets;
mod authorization;
mod changes;
mod cluster;
mod connection;
mod count;
mod events;
mod evidence;
mod explore;
mod fields;
mod fleet;
mod forget;
mod guard;
mod health;
mod history;
mod incident_times;
mod indexing;
mod nodes;
mod outages;
mod parameters;
mod preview;
mod problems;
mod purge;
mod quarantine;
mod release;
pub mod reloads;
mod reports;
mod sampling;
mod search;
mod selection;
mod series;
mod serve;
mod service_changes;
mod services;
mod session;
mod sign_in;
mod silence;
mod status;
mod stored;
mod summary;
mod targets;
pub mod token;
mod usage;
mod wal;
mod wal_reports;
pub mod wal_service;
mod why;

pub use api_error::ApiError;
pub use serve::{CONNECTIONS_MAX, HEADER_BYTES_MAX};
pub use token::{GeneratedToken, TOKEN_FILE, TokenError};
pub use wal::{NoWalAdmin, WalAdmin};

use crate::reloads::{ConfigStatus, ReloadHandle};
use api::parameters::{HistoryParameters, LogLevelParameters, PatternsParameters, Scope, StatusParameters};
use api::{ConfigResponse, LeaveResponse, LogLevelResponse, ProcessLogResponse};
use api_error::{json, text};
use arc_swap::ArcSwap;
use authorization::{Authorizer, RELOAD_PATH};
use axum::Router;
use axum::extract::State;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use config::Http;
use history::{History, SAMPLES_MAX};
use http::{HeaderMap, Method, StatusCode, Uri};
use net::tls;
use parameters::Query;
use peers::cluster::{Cluster, EXCHANGE_PATH, PACKET_PATH};
use peers::leave::{LeaveSignal, OrphanedLogs};
use peers::query::Queries;
use receive::probe::ProbeState;
use scrape::Targets;
use store::schedule::Schedule;
use telemetry::{StatusSnapshot, StatusSource, Telemetry, logging, unix_ms};
use tokio_util::sync::CancellationToken;
use view::View;
use view::disk::Searcher;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The maximum number of concurrent searches. Each may use a CPU core for tens of milliseconds.
const SEARCHES_MAX: usize = 2;
/// A store that does not respond within this time is considered deadlocked.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which the history is sampled and the status is sent to event streams.
const TICK: Duration = Duration::from_secs(1);
/// The gauge of the open incidents is updated this often.
const INCIDENTS_INTERVAL_MS: u64 = 15_000;

/// This node's identity, as the status shows it.
#[derive(Clone, Debug, Default)]
pub struct NodeInfo {
    pub name: String,
    /// The node ID as 32 hexadecimal digits.
    pub id: String,
    /// Either `node` or `cluster`.
    pub role: &'static str,
}

pub struct AdminContext {
    pub telemetry: Telemetry,
    pub status: Arc<dyn StatusSource>,
    /// This is `None` if `local_view` is off.
    pub view: Option<View>,
    pub searcher: Searcher,
    /// This is `None` if no probe is configured.
    pub probe: Option<ProbeState>,
    pub targets: Targets,
    pub pods: pods::PodIndex,
    pub cluster: Cluster,
    pub queries: Queries,
    pub orphans: OrphanedLogs,
    pub wal: Arc<dyn WalAdmin>,
    pub node: NodeInfo,
    /// The status of the active configuration, and the handle for requesting a reload.
    pub reloads: ReloadHandle,
    pub http: Http,
    /// Clients must present it while `http.auth` is unset.
    pub token: Arc<GeneratedToken>,
    /// The signal that `gateway leave` triggers.
    pub leave: LeaveSignal,
}

struct App {
    parts: AdminContext,
    authorizer: ArcSwap<Authorizer>,
    history: History,
    schedule: Arc<Schedule>,
    searches: Semaphore,
    /// WAL searches have their own limit, so that a long query does not block the web UI.
    wal_searches: Arc<Semaphore>,
    evidence: evidence::EvidenceCache,
    incident_times: incident_times::IncidentTimes,
    outages: outages::Outages,
    problem_updates: problems::Updates,
    silence: silence::Silence,
    released_traces: release::ReleasedTraces,
    archives: archive::Archives,
    other_nodes: all_nodes::OtherNodes,
    streams: Arc<Semaphore>,
    /// Connections that were upgraded to TLS no longer count as those of the listener, so they have their own limit.
    report_connections: Arc<Semaphore>,
    /// The latest status as JSON. It is empty until the first tick.
    latest_status: watch::Sender<Arc<str>>,
    /// The token is cancelled when the listener closes, which ends the connections and their endless event streams.
    ended: CancellationToken,
}

/// The server of the web UI and the admin API. It is cheap to clone.
#[derive(Clone)]
pub struct Admin {
    app: Arc<App>,
    router: Router,
}

impl Admin {
    pub fn new(parts: AdminContext) -> Admin {
        let ended = CancellationToken::new();
        let app = Arc::new(App {
            authorizer: ArcSwap::from_pointee(Authorizer::new(&parts.http, parts.token.clone(), Arc::default())),
            history: History::default(),
            schedule: parts
                .wal
                .store()
                .map_or_else(|_| Arc::new(Schedule::new(TICK)), |(store, _)| store.schedule().clone()),
            searches: Semaphore::new(SEARCHES_MAX),
            wal_searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            evidence: evidence::EvidenceCache::default(),
            incident_times: incident_times::IncidentTimes::default(),
            outages: outages::Outages::default(),
            problem_updates: problems::Updates::default(),
            silence: silence::Silence::default(),
            released_traces: release::ReleasedTraces::default(),
            other_nodes: all_nodes::OtherNodes::default(),
            streams: Arc::new(Semaphore::new(events::STREAMS_MAX)),
            report_connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            latest_status: watch::channel("".into()).0,
            archives: archive::Archives::new(ended.clone(), parts.wal.clone()),
            ended,
            parts,
        });
        Admin { router: router(app.clone()), app }
    }

    /// Applies the allowed hosts and the credentials of `http`. The listener is not changed.
    pub fn set_authorization(&self, http: &Http) {
        self.app.authorizer.store(Arc::new(self.app.authorizer.load().with(http)));
    }

    /// Serves `listener` until `shutdown`, and meanwhile samples the history, keeps the search index and reloads
    /// changed certificates. Open requests then get one second to finish.
    pub async fn serve(self, listener: TcpListener, tls: Option<Arc<tls::Server>>, shutdown: impl Future<Output = ()>) {
        // Dropping the set on return aborts the tasks.
        let mut ticks = JoinSet::new();
        ticks.spawn(tick(self.app.clone()));
        ticks.spawn(silence::watch(self.app.clone()));
        ticks.spawn(indexing::keep_index(self.app.clone()));
        if let Some(tls) = tls.clone() {
            ticks.spawn(tls.watch());
        }
        nodes::answer_queries(&self.app);
        sampling::offer_index(&self.app);
        archive::resume_release(&self.app);
        serve::serve(self, listener, tls, shutdown).await;
    }
}

impl App {
    /// Returns the number of traces that the view has seen since startup.
    fn traces_seen(&self) -> u64 {
        self.parts.view.as_ref().map_or(0, |view| view.stats().traces_seen)
    }
}

/// Returns every path except those of the web UI. A test compares them with `docs/openapi.json`.
fn routes() -> Vec<(&'static str, MethodRouter<Arc<App>>)> {
    vec![
        ("/api/v1/status", get(current_status)),
        ("/api/v1/problems", get(all_nodes::list)),
        (all_nodes::PART_PATH, get(all_nodes::part)),
        (silence::PART_PATH, get(silence::part)),
        ("/api/v1/why", get(why::why)),
        (why::PART_PATH, get(why::part)),
        ("/api/v1/events", get(events::events)),
        ("/api/v1/history", get(history)),
        ("/api/v1/logs", get(explore::logs)),
        ("/api/v1/traces", get(explore::traces)),
        ("/api/v1/traces/{id}", get(explore::trace)),
        ("/api/v1/series", get(series::names)),
        ("/api/v1/query_range", get(series::query_range)),
        ("/api/v1/processes", get(explore::processes)),
        ("/api/v1/profile", get(explore::profile)),
        ("/api/v1/logs/around", get(explore::around)),
        ("/api/v1/patterns", get(patterns)),
        ("/api/v1/services", get(services::list)),
        ("/api/v1/service", get(services::one)),
        ("/api/v1/service/changes", get(service_changes::changes)),
        ("/api/v1/service/replicas", get(service_changes::replicas)),
        ("/api/v1/service_map", get(services::map)),
        ("/api/v1/usage", get(usage::usage)),
        ("/api/v1/usage/causes", get(usage::causes::causes)),
        ("/api/v1/usage/rule", get(usage::offer::rule)),
        (usage::causes::PART_PATH, get(usage::causes::part)),
        ("/api/v1/stored/logs", get(stored::logs)),
        ("/api/v1/stored/spans", get(stored::spans)),
        ("/api/v1/stored/profile", get(stored::profile)),
        ("/api/v1/search/logs", get(search::logs)),
        ("/api/v1/search/spans", get(search::spans)),
        ("/api/v1/search/traces", get(search::traces)),
        ("/api/v1/search/processes", get(search::processes)),
        ("/api/v1/search/profile", get(search::profile)),
        ("/api/v1/search/count", get(count::count)),
        ("/api/v1/search/patterns", get(count::patterns)),
        ("/api/v1/search/terms", get(count::terms)),
        ("/api/v1/search/fields", get(fields::fields)),
        ("/api/v1/search/selection", get(selection::compare)),
        (count::ROUND_PATH, get(count::round)),
        (search::PART_PATH, get(search::part)),
        ("/api/v1/sampling/trace", get(sampling::decisions)),
        ("/api/v1/sampling/preview", get(sampling::preview)),
        ("/api/v1/release", post(release::release)),
        ("/api/v1/release/archive", post(archive::release)),
        ("/api/v1/release/archive/cancel", post(archive::cancel_release)),
        (parameters::ALERT_PATH, post(release::alertmanager)),
        ("/api/v1/config/diff", post(preview::diff)),
        ("/api/v1/config/sample", post(preview::sample)),
        ("/api/v1/targets/relabeling", get(targets::relabeling)),
        ("/api/v1/targets/response", post(targets::response)),
        ("/api/v1/probe", get(probe)),
        ("/api/v1/config", get(config)),
        ("/api/v1/log", get(process_log).post(log_level)),
        ("/api/v1/targets", get(targets::targets)),
        ("/api/v1/cluster", get(cluster::cluster)),
        ("/api/v1/cluster/owner", get(cluster::owner)),
        ("/api/v1/cluster/compare", get(cluster::compare)),
        ("/api/v1/fleet", get(fleet::list)),
        (reports::PATH, post(reports::record)),
        ("/api/v1/edges/remove", post(fleet::remove_edge)),
        ("/api/v1/edges/revoke", post(fleet::revoke_edge)),
        ("/api/v1/wal/stats", get(wal::stats)),
        ("/api/v1/leave", post(leave)),
        ("/api/v1/wal/verify", post(wal::verify)),
        ("/api/v1/wal/quarantine", get(quarantine::list)),
        ("/api/v1/wal/quarantine/{id}", get(wal::quarantined)),
        ("/api/v1/wal/quarantine/replay", post(quarantine::replay)),
        ("/api/v1/wal/quarantine/purge", post(quarantine::purge)),
        ("/api/v1/wal/replay/{kind}/{name}", post(wal::replay)),
        ("/api/v1/wal/export/{log}", get(wal::export)),
        ("/api/v1/wal/purge", post(purge::purge)),
        ("/api/v1/wal/forget/{kind}/{name}", post(forget::forget)),
        ("/api/v1/wal/set-aside/{kind}/{name}", post(wal::set_aside)),
        ("/api/v0/web/peers", get(cluster::peers)),
        ("/api/v0/web/cluster", get(cluster::cluster)),
        (PACKET_PATH, post(cluster::packet)),
        (EXCHANGE_PATH, post(cluster::exchange)),
        ("/-/ready", get(health::ready)),
        ("/-/healthy", get(health::healthy)),
        ("/-/live", get(health::live)),
        (RELOAD_PATH, post(health::reload)),
        ("/metrics", get(health::metrics)),
    ]
}

fn router(app: Arc<App>) -> Router {
    routes()
        .into_iter()
        .fold(Router::new(), |router, (path, methods)| router.route(path, methods))
        .route("/", get(index))
        .fallback(not_found)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(app.clone(), guard::guard))
        .with_state(app)
}

/// Runs work that may wait for a lock or scan the view on a blocking thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "the request handler panicked; see the gateway's process log")
    })
}

/// Takes a status snapshot. Fails with 503 on timeout.
async fn snapshot(app: &App) -> Result<StatusSnapshot, ApiError> {
    let source = app.parts.status.clone();
    match timeout(SNAPSHOT_TIMEOUT, blocking(move || source.snapshot())).await {
        Ok(result) => result,
        Err(_) => Err(ApiError::busy(format!("the store did not respond within {} s", SNAPSHOT_TIMEOUT.as_secs()))),
    }
}

/// Once per second, samples the history, publishes the status to the event streams, and expires old data in the view.
async fn tick(app: Arc<App>) {
    let mut is_first = true;
    let mut incidents_at_ms = 0;
    loop {
        let was_idle = app.schedule.is_idle();
        if !std::mem::take(&mut is_first) {
            app.schedule.next_check(TICK).await;
        }

        // A store that does not respond leaves a gap in the history; the web UI notices the missing status.
        let Ok(snapshot) = snapshot(&app).await else { continue };
        let now_ms = unix_ms();
        app.history.sample(now_ms, &app.parts.telemetry, &snapshot);
        if was_idle {
            app.history.fill_pause();
        }
        if let Some(view) = &app.parts.view {
            view.expire(now_ms.saturating_mul(1_000_000));
            if now_ms.abs_diff(incidents_at_ms) >= INCIDENTS_INTERVAL_MS {
                incidents_at_ms = now_ms;
                app.parts.telemetry.incidents().set(view.open_incidents(now_ms));
            }
        }
        let is_watched = app.latest_status.receiver_count() > 0;
        fleet::follow_nodes(&app.parts, now_ms);
        problems::update(&app, &snapshot, if is_watched { Duration::ZERO } else { problems::UPDATE_INTERVAL });
        fleet::update_own_report(&app.parts, &snapshot, now_ms);
        app.outages.note(&app.parts.node.name, &snapshot.destinations, now_ms);

        if is_watched {
            app.schedule.note_activity();
            all_nodes::refresh_soon(&app);
        }
        let mut status = status::status(&app, &snapshot);
        app.other_nodes.add_to(&mut status);
        status.is_asking_nodes = all_nodes::are_unknown(&app);
        if let Ok(status) = serde_json::to_string(&status) {
            app.latest_status.send_replace(status.into());
        }
    }
}

async fn current_status(
    State(app): State<Arc<App>>,
    Query(query): Query<StatusParameters>,
) -> Result<Response, ApiError> {
    let is_of_all = query.scope == Some(Scope::Cluster);
    if is_of_all {
        all_nodes::refresh(&app).await;
    }

    let mut status = status::status(&app, &problems::current_snapshot(&app).await?);
    if is_of_all {
        app.other_nodes.add_to(&mut status);
    }
    Ok(json(StatusCode::OK, &status))
}

/// Makes this gateway hand over its backlog and exit. Fails with 409 if clustering is disabled.
async fn leave(State(app): State<Arc<App>>, _: Query<()>) -> Result<Response, ApiError> {
    if app.parts.cluster.is_alone() {
        let why = "clustering is disabled, so no member can take over the backlog; stop the process instead, which \
            keeps the WAL";
        return Err(ApiError::new(StatusCode::CONFLICT, why));
    }
    app.parts.leave.trigger();
    Ok(json(StatusCode::ACCEPTED, &LeaveResponse { leaves: true }))
}

async fn history(State(app): State<Arc<App>>, Query(query): Query<HistoryParameters>) -> Result<Response, ApiError> {
    let window_s = query.window_s.unwrap_or(SAMPLES_MAX as u64);
    Ok(json(StatusCode::OK, &app.history.window(window_s)))
}

async fn config(State(app): State<Arc<App>>, _: Query<()>) -> Response {
    let ConfigStatus { active, refused, needs_restart, at_start, .. } =
        ConfigStatus::clone(&app.parts.reloads.status());
    let mut waiting = changes::changes(&at_start, &active.explain, &needs_restart);
    waiting.retain(|change| change.needs_restart);
    json(StatusCode::OK, &ConfigResponse { active, refused, needs_restart, waiting })
}

/// Returns the recent lines of the process log and its level.
async fn process_log(_: Query<()>) -> Response {
    json(StatusCode::OK, &ProcessLogResponse { level: logging::filter(), lines: logging::last_lines() })
}

/// Sets the log level. The `level` parameter has the syntax of `gateway log-level`.
async fn log_level(Query(query): Query<LogLevelParameters>) -> Result<Response, ApiError> {
    logging::set_filter(&query.level).map_err(|error| ApiError::bad(error.to_string()))?;
    Ok(json(StatusCode::OK, &LogLevelResponse { level: logging::filter() }))
}

/// Counts the lines of the local view, or with a wider scope those of all nodes.
async fn patterns(app: State<Arc<App>>, Query(query): Query<PatternsParameters>) -> Result<Response, ApiError> {
    match query.scope {
        None | Some(Scope::Node) => explore::patterns(&app, &query).await,
        _ => count::patterns(app, Query(query)).await,
    }
}

async fn probe(State(app): State<Arc<App>>, _: Query<()>) -> Response {
    json(StatusCode::OK, &app.parts.probe.as_ref().map(ProbeState::shown).unwrap_or_default())
}

async fn index(uri: Uri, headers: HeaderMap) -> Response {
    assets::file(&uri, &headers)
}

async fn not_found(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    match uri.path() {
        path if is_api(path) => ApiError::missing("unknown API path").into_response(),
        _ if method == Method::GET || method == Method::HEAD => assets::file(&uri, &headers),
        _ => text(StatusCode::NOT_FOUND, "not found"),
    }
}

async fn wrong_method(uri: Uri) -> Response {
    let error = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method not allowed for this path");
    if is_api(uri.path()) { error.into_response() } else { text(error.status, &error.message) }
}

fn is_api(path: &str) -> bool {
    path == "/api" || path.starts_with("/api/")
}

#[cfg(test)]
mod tests;
