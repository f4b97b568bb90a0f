//! Port 12345: the web UI, the API, health and metrics.
//!
//! [`Admin`] holds the routes. Every request passes [`authorization`] before it reaches its handler. Handlers that lock
//! the store run on blocking threads, so a deadlock makes `/-/live` fail instead of hang. Users and health checks share
//! one connection limit.

mod api_error;
mod assets;
mod authorization;
mod cluster;
mod events;
mod explore;
mod fleet;
mod health;
mod history;
mod preview;
mod query_string;
pub mod reloads;
mod serve;
mod status;
mod stored;
mod summary;
mod targets;
pub mod token;
mod usage;
mod wal;
pub mod wal_service;

pub use api_error::ApiError;
pub use serve::{CONNECTIONS_MAX, HEADER_BYTES_MAX};
pub use token::{TOKEN_FILE, TokenError, token};
pub use wal::{NoWalAdmin, WalAdmin};

use crate::reloads::{ConfigStatus, Refused, ReloadHandle};
use api_error::{json, text};
use arc_swap::ArcSwap;
use authorization::{Authorizer, Connection, Decision, RELOAD_PATH};
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use config::{Explained, Http, Loaded, Secret};
use history::{History, SAMPLES_MAX};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use net::tls;
use peers::cluster::{Cluster, EXCHANGE_PATH, PACKET_PATH};
use peers::leave::LeaveSignal;
use query_string::Query;
use receive::listener::LocalAddress;
use receive::probe::{self, ProbeState};
use scrape::Targets;
use serde::Serialize;
use telemetry::source::Source;
use telemetry::{StatusSnapshot, StatusSource, Telemetry, logging, unix_ms};
use tokio_util::sync::CancellationToken;
use view::View;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, timeout};

/// The maximum number of concurrent searches. Each may use a CPU core for tens of milliseconds.
const SEARCHES_MAX: usize = 2;
/// A store that does not respond within this time is considered deadlocked.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which the history is sampled and the status is sent to event streams.
const TICK: Duration = Duration::from_secs(1);

/// Allows scripts, styles and requests only from this origin, and images also from `data:`. Frames, forms and `<base>`
/// are forbidden.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
     form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

/// This node's identity, as the status shows it.
#[derive(Clone, Debug, Default)]
pub struct NodeInfo {
    pub name: String,
    /// The node ID as 32 hexadecimal digits.
    pub id: String,
    /// Either `node` or `cluster`.
    pub role: &'static str,
}

/// The gateway's addresses, as a user would type them.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Addresses {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ui: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp_grpc: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp_http: Option<String>,
    /// The full URL for senders, including the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote_write: Option<String>,
}

impl Addresses {
    /// Updates the addresses of the listeners for pushed data.
    pub fn take(&mut self, listeners: &[LocalAddress]) {
        let url = |source| LocalAddress::find(listeners, source).map(|local| local.url());
        (self.otlp_grpc, self.otlp_http) = (url(Source::OtlpGrpc), url(Source::OtlpHttp));
        self.remote_write = url(Source::RemoteWrite).map(|base| base + receive::remote_write::PATH);
    }
}

/// The active configuration with secrets masked, as `/api/v1/config` shows it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ConfigPage {
    pub yaml: String,
    pub files: Vec<String>,
    pub explain: Vec<Explained>,
}

impl ConfigPage {
    pub fn of(loaded: &Loaded) -> ConfigPage {
        let files = loaded.files.iter().map(|file| file.display().to_string()).collect();
        ConfigPage { yaml: loaded.yaml(), files, explain: loaded.explain() }
    }
}

/// The response of `/api/v1/config`: the active configuration, and the changes that have not been applied.
#[derive(Serialize)]
struct ConfigResponse<'a> {
    #[serde(flatten)]
    page: &'a ConfigPage,
    refused: &'a Option<Refused>,
    needs_restart: &'a [&'static str],
    /// Changed values that take effect only after a restart.
    waiting: Vec<preview::KeyChange>,
}

/// The state that the admin API serves.
pub struct AdminContext {
    pub telemetry: Telemetry,
    pub status: Arc<dyn StatusSource>,
    /// This is `None` if `local_view` is off.
    pub view: Option<View>,
    /// This is `None` if no probe is configured.
    pub probe: Option<ProbeState>,
    pub targets: Targets,
    pub cluster: Cluster,
    pub wal: Arc<dyn WalAdmin>,
    pub node: NodeInfo,
    /// The status of the active configuration, and the handle for requesting a reload.
    pub reloads: ReloadHandle,
    pub http: Http,
    /// The result of [`token()`]. Clients must present it while `http.auth` is unset.
    pub token: Secret,
    /// The signal that `gateway leave` triggers.
    pub leave: LeaveSignal,
}

struct App {
    parts: AdminContext,
    authorizer: ArcSwap<Authorizer>,
    history: History,
    searches: Semaphore,
    /// WAL searches have their own limit, so that a long query does not block the web UI.
    wal_searches: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    /// The latest status as JSON. It is empty until the first tick.
    latest_status: watch::Sender<Arc<str>>,
    /// It is cancelled when the listener closes, which ends the connections and their endless event streams.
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
        let app = Arc::new(App {
            authorizer: ArcSwap::from_pointee(authorizer(&parts, &parts.http)),
            history: History::default(),
            searches: Semaphore::new(SEARCHES_MAX),
            wal_searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            streams: Arc::new(Semaphore::new(events::STREAMS_MAX)),
            latest_status: watch::channel("".into()).0,
            ended: CancellationToken::new(),
            parts,
        });
        Admin { router: router(app.clone()), app }
    }

    /// Applies the allowed hosts and the credentials of `http`. The listener is not changed.
    pub fn follow(&self, http: &Http) {
        self.app.authorizer.store(Arc::new(authorizer(&self.app.parts, http)));
    }

    /// Serves `listener` and samples the history until `shutdown`. Open requests then get one second to finish.
    pub async fn serve(self, listener: TcpListener, tls: Option<Arc<tls::Server>>, shutdown: impl Future<Output = ()>) {
        // Dropping the set on return aborts the tick task.
        let mut ticks = JoinSet::new();
        ticks.spawn(tick(self.app.clone()));
        serve::serve(self, listener, tls, shutdown).await;
    }
}

impl App {
    /// Returns the number of traces that the view has seen since startup.
    fn traces_seen(&self) -> u64 {
        self.parts.view.as_ref().map_or(0, |view| view.stats().traces_seen)
    }
}

fn authorizer(parts: &AdminContext, http: &Http) -> Authorizer {
    Authorizer::new(http.auth.clone(), parts.token.clone(), &http.hosts)
}

fn router(app: Arc<App>) -> Router {
    let api = Router::new()
        .route("/status", get(current_status))
        .route("/events", get(events::events))
        .route("/history", get(history))
        .route("/logs", get(explore::logs))
        .route("/traces", get(explore::traces))
        .route("/traces/{id}", get(explore::trace))
        .route("/series", get(explore::series))
        .route("/query_range", get(explore::query_range))
        .route("/processes", get(explore::processes))
        .route("/profile", get(explore::profile))
        .route("/patterns", get(explore::patterns))
        .route("/services", get(explore::services))
        .route("/usage", get(usage::usage))
        .route("/stored/logs", get(stored::logs))
        .route("/stored/spans", get(stored::spans))
        .route("/stored/profile", get(stored::profile))
        .route("/config/diff", post(preview::diff))
        .route("/targets/relabeling", get(targets::relabeling))
        .route("/targets/response", post(targets::response))
        .route("/probe", get(probe))
        .route("/config", get(config))
        .route("/log", get(process_log).post(log_level))
        .route("/targets", get(targets::targets))
        .route("/cluster", get(cluster::cluster))
        .route("/cluster/owner", get(cluster::owner))
        .route("/cluster/compare", get(cluster::compare))
        .route("/fleet", get(fleet::list))
        .route("/fleet/{id}", post(fleet::record))
        .route("/wal/stats", get(wal::stats))
        .route("/leave", post(leave))
        .route("/wal/verify", post(wal::verify))
        .route("/wal/quarantine", get(wal::quarantine))
        .route("/wal/quarantine/{id}", get(wal::quarantined))
        .route("/wal/quarantine/replay", post(wal::replay_quarantine))
        .route("/wal/quarantine/purge", post(wal::purge_quarantine))
        .route("/wal/replay/{kind}/{name}", post(wal::replay))
        .route("/wal/export/{log}", get(wal::export))
        .route("/wal/forget/{kind}/{name}", post(wal::forget))
        .route("/wal/set-aside/{kind}/{name}", post(wal::set_aside));
    Router::new()
        .nest("/api/v1", api)
        .route("/api/v0/web/peers", get(cluster::peers))
        .route("/api/v0/web/cluster", get(cluster::cluster))
        .route(PACKET_PATH, post(cluster::packet))
        .route(EXCHANGE_PATH, post(cluster::exchange))
        .route("/-/ready", get(health::ready))
        .route("/-/healthy", get(health::healthy))
        .route("/-/live", get(health::live))
        .route(RELOAD_PATH, post(health::reload))
        .route("/metrics", get(health::metrics))
        .route("/", get(index))
        .fallback(not_found)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(app.clone(), guard))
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
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        // A store that does not respond leaves a gap in the history; the web UI notices the missing status.
        let Ok(snapshot) = snapshot(&app).await else { continue };
        let now_ms = unix_ms();
        app.history.sample(now_ms, &app.parts.telemetry, &snapshot);
        if let Some(view) = &app.parts.view {
            view.expire(now_ms.saturating_mul(1_000_000));
        }
        app.parts.telemetry.fleet().set_own(fleet::own_report(&app.parts, &snapshot, now_ms));
        app.latest_status.send_replace(status::status(&app.parts, &snapshot).to_string().into());
    }
}

async fn current_status(State(app): State<Arc<App>>) -> Result<Response, ApiError> {
    let snapshot = snapshot(&app).await?;
    Ok(json(StatusCode::OK, &status::status(&app.parts, &snapshot)))
}

/// Makes this gateway hand over its backlog and exit. Fails with 409 if clustering is disabled.
async fn leave(State(app): State<Arc<App>>) -> Result<Response, ApiError> {
    if app.parts.cluster.is_alone() {
        let why = "clustering is disabled, so no member can take over the backlog; stop the process instead, which \
            keeps the WAL";
        return Err(ApiError::new(StatusCode::CONFLICT, why));
    }
    app.parts.leave.trigger();
    Ok(json(StatusCode::ACCEPTED, &serde_json::json!({ "leaves": true })))
}

async fn history(State(app): State<Arc<App>>, uri: Uri) -> Result<Response, ApiError> {
    let window_s = Query::parse(uri.query()).number("window_s")?.unwrap_or(SAMPLES_MAX as u64);
    Ok(json(StatusCode::OK, &app.history.window(window_s)))
}

async fn config(State(app): State<Arc<App>>) -> Response {
    let ConfigStatus { page, refused, needs_restart, at_start, .. } = &*app.parts.reloads.shown();
    let mut waiting = preview::changes(at_start, &page.explain, needs_restart);
    waiting.retain(|change| change.needs_restart);
    json(StatusCode::OK, &ConfigResponse { page, refused, needs_restart, waiting })
}

/// Returns the recent lines of the process log and its level.
async fn process_log() -> Response {
    json(StatusCode::OK, &serde_json::json!({ "level": logging::filter(), "lines": logging::last_lines() }))
}

/// Sets the log level. The `level` parameter has the syntax of `gateway log-level`.
async fn log_level(uri: Uri) -> Result<Response, ApiError> {
    logging::set_filter(Query::parse(uri.query()).text("level")).map_err(ApiError::bad)?;
    Ok(json(StatusCode::OK, &serde_json::json!({ "level": logging::filter() })))
}

async fn probe(State(app): State<Arc<App>>) -> Response {
    let shown = app.parts.probe.as_ref().map_or_else(probe::ProbeReport::unconfigured, ProbeState::shown);
    json(StatusCode::OK, &shown)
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

/// Authorises the request, and adds the security headers to the response.
async fn guard(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let Some(connection) = request.extensions().get::<Connection>().copied() else {
        return with_headers(text(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal error: the request has no connection information",
        ));
    };
    let decision = app.authorizer.load().authorize(request.method(), request.uri(), request.headers(), connection);
    with_headers(match decision {
        Decision::Pass => next.run(request).await,
        Decision::SetCookie { cookie, to } => redirect_with_cookie(&cookie, &to),
        Decision::Refuse { status, message, challenge } => refuse(&request, status, message, challenge),
    })
}

fn redirect_with_cookie(cookie: &str, to: &str) -> Response {
    let mut response = text(StatusCode::SEE_OTHER, "redirecting");
    for (name, value) in [(header::SET_COOKIE, cookie), (header::LOCATION, to)] {
        if let Ok(value) = HeaderValue::from_str(value) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

fn refuse(request: &Request, status: StatusCode, message: String, challenge: Option<&'static str>) -> Response {
    let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut response = if is_api(request.uri().path()) {
        ApiError::new(status, message).into_response()
    } else if status == StatusCode::UNAUTHORIZED && header("accept").contains("text/html") {
        // Browsers omit a SameSite=Strict cookie when they follow a link from another site, but send it on a refresh.
        let refresh =
            if header("sec-fetch-site") == "cross-site" { "<meta http-equiv=\"refresh\" content=\"0\">" } else { "" };
        let page = format!(
            "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">{refresh}\
             <title>Bulkhead</title><h1>Bulkhead</h1><p>{}</p></html>",
            message.replace('&', "&amp;").replace('<', "&lt;")
        );
        api_error::typed(status, "text/html; charset=utf-8", page)
    } else {
        text(status, &message)
    };
    if let Some(challenge) = challenge {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}

fn with_headers(mut response: Response) -> Response {
    let fixed = [
        (header::CONTENT_SECURITY_POLICY, CSP),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    ];
    for (name, value) in fixed {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests;
