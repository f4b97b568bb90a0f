//! The lifecycle of a gateway: open, start, drain.
//!
//! The WAL is recovered before any listener is bound, and all listeners are bound before any component starts. On
//! SIGTERM or Ctrl-C the gateway reports that it is not ready and keeps serving for `shutdown_delay`. Then it stops the
//! listeners and the destinations, hands over its backlog if it is leaving, and leaves the cluster. Finally it commits
//! the last writes to the WAL and exits with 0.
//!
//! [`serve`] calls the three steps: [`open`], [`start`] and [`drain`]. [`Parts`] holds what a reload can change, and a
//! [`Plan`] is a configuration that is prepared for it. A *hand-over* moves the backlog of a member that leaves for
//! good to another member. Tasks are stopped by dropping the guard of their `CancellationToken`.

use crate::background;
use crate::banner::banner;
use crate::cli::Exit;
use crate::reload::files::FileVersions;
use crate::reload::{self, Parts, Plan, PlanError, Reloader, SharedServices};
use crate::status::{Phase, Status};
use crate::streams::report;
use crate::systemd;
use admin::reloads::{ReloadHandle, ReloadRequests};
use admin::wal_service::StoreAdmin;
use admin::{Admin, NodeInfo};
use arc_swap::ArcSwap;
use component::{Role, StartError};
use config::{Config, Loaded, Request};
use discovery::kubernetes;
use net::tls;
use peers::cluster::{Cluster, Engine, OpenError};
use peers::edge_registry::EdgeRegistry;
use peers::query::Queries;
use peers::{edge, leave};
use receive::listener::{self, ListenerServices};
use receive::{probe, remote_write};
use scrape::Targets;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use store::budget::Budget;
use store::enrich::remembered::RememberedPods;
use store::{Storage, StoreError};
use telemetry::Telemetry;
use tokio::net::TcpListener;
use tokio::signal;
use tokio::signal::unix::SignalKind;
use tokio_util::sync::{CancellationToken, DropGuard};
use view::View;

/// How long shutdown waits for requests in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
/// How long shutdown waits for leaving the cluster, which normally takes at most half a second.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(1);

/// An exit code and the error message to print.
struct Failure(Exit, String);

/// Runs the gateway until it is stopped, and prints any error to stderr. `request` is the source of `loaded` and is
/// read again at each reload.
pub fn run(loaded: Loaded, request: Request, first_versions: FileVersions) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("gateway").build() {
        Ok(runtime) => runtime,
        Err(e) => {
            report(format_args!("error: failed to start the async runtime: {e}"));
            return Exit::Failed.into();
        }
    };
    let code = match runtime.block_on(serve(loaded, request, first_versions)) {
        Ok(()) => Exit::Success,
        Err(Failure(code, text)) => {
            report(format_args!("error: {text}"));
            code
        }
    };
    // Only idle connections and watchers remain, and they hold no data.
    runtime.shutdown_background();
    code.into()
}

async fn serve(loaded: Loaded, request: Request, first_versions: FileVersions) -> Result<(), Failure> {
    // Without a handler, SIGHUP would terminate the process during recovery.
    let hang_up = listen_for(SignalKind::hangup())?;
    let opened = open(&loaded)?;
    if let Some(auth) = &opened.cluster_auth {
        leave::reconcile_after_restart(&loaded.config, &opened.services.storage.releases, auth).await;
    }

    let mut terminate = listen_for(SignalKind::terminate())?;
    let mut interrupt = listen_for(SignalKind::interrupt())?;
    let running = start(opened, &loaded, request, first_versions, hang_up).await?;
    let is_leave_requested = tokio::select! {
        _ = terminate.recv() => false,
        _ = interrupt.recv() => false,
        () = running.leave_signal.triggered() => true,
    };

    systemd::stopping();
    running.status.set_phase(Phase::Draining);
    // A second signal skips the rest of the delay.
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = delay_shutdown(&running) => {}
    }
    drain(running, &loaded.config, is_leave_requested).await
}

/// The recovered WAL and the bound sockets; no task runs yet.
struct Opened {
    services: SharedServices,
    active_config: Arc<ArcSwap<Config>>,
    /// Dropping it cancels `services.stopped`.
    stop: DropGuard,
    http: TcpListener,
    parts: Parts,
    plan: Plan,
    hand_over_listener: Option<edge::receive::Listener>,
    cluster_auth: Option<edge::ClusterAuth>,
    /// Runs the gossip protocol, if this gateway is a member of a cluster.
    engine: Option<Engine>,
}

/// Recovers the WAL, binds all sockets, and prepares the components.
fn open(loaded: &Loaded) -> Result<Opened, Failure> {
    let config = Arc::new(loaded.config.clone());
    let active_config = Arc::new(ArcSwap::new(config.clone()));
    let telemetry = Telemetry::new();
    telemetry.config_loaded(&reload::fingerprint(loaded));
    let storage = Storage::open(&config, telemetry.clone()).map_err(storage_failure)?;
    let budget = Budget::new(config.memory.budget);
    let watched = kubernetes::WatchOutputs::default();
    let http = net::bind::listen("http.listen", config.http.listen).map_err(unavailable)?;
    let http_address = http.local_addr().map_err(unavailable)?;

    let PeerServices { cluster_auth, queries, orphans, hand_over_listener, cluster, engine } =
        open_peer_services(&config, &storage, &telemetry, &budget, http_address)?;

    let status =
        Status::new(&config, storage.store.clone(), budget.clone(), watched.clone(), cluster.clone(), orphans.clone());
    let pods = watched.pods.clone();
    if config.kubernetes.is_some() {
        // Incoming records and readiness wait for the first list of pods.
        pods.expect();
        watched.status.expect();
    }

    // Create the state of the sources, which outlives reloads.
    let mut listener_context = listener::ListenerContext::new(budget.clone(), Arc::new(telemetry.clone()));
    listener_context.refused_senders = listener::RefusedSenders::new(telemetry.problems().clone(), pods.clone());
    let members = cluster.clone();
    let remote_write = remote_write::RemoteWriteState::new(move || members.is_member_leaving());
    if config.receive.remote_write.is_some() {
        remote_write.recover(&storage.store);
    }
    let probe = config.probe.as_ref().map(|probe| probe::ProbeState::new(&probe.socket, telemetry.clone()));
    listener_context.numbers = probe.as_ref().map(|probe| probe.connections().clone());
    let targets =
        Targets { registry: watched.registry.clone(), profiles: watched.profiles.clone(), ..Targets::default() };

    let stopped = CancellationToken::new();
    let stop = stopped.clone().drop_guard();
    let listener_threads = listener::start_threads(storage.store.clone())
        .map_err(|e| Failure(Exit::Failed, format!("failed to start the listener threads: {e}")))?;
    let listeners = ListenerServices {
        storage: storage.clone(),
        budget: budget.clone(),
        pods,
        context: listener_context,
        threads: listener_threads,
        shutdown: stopped.clone(),
    };

    let services = SharedServices {
        storage,
        budget,
        status,
        telemetry,
        cluster,
        queries,
        orphans,
        targets,
        watched,
        probe,
        stopped,
        listeners,
        remote_write,
        edges: edge::receive::Binder::default(),
        searcher: view::disk::Searcher::default(),
    };
    let parts = Parts::new(services.clone());
    let plan = parts.plan(&config).map_err(plan_failure)?;
    Ok(Opened { services, active_config, stop, http, parts, plan, hand_over_listener, cluster_auth, engine })
}

/// What the traffic with other gateways needs.
struct PeerServices {
    cluster_auth: Option<edge::ClusterAuth>,
    queries: Queries,
    orphans: leave::OrphanedLogs,
    hand_over_listener: Option<edge::receive::Listener>,
    cluster: Cluster,
    engine: Option<Engine>,
}

/// Reads the cluster key and what is known about other nodes, and binds the sockets for members.
fn open_peer_services(
    config: &Config,
    storage: &Storage,
    telemetry: &Telemetry,
    budget: &Budget,
    http_address: SocketAddr,
) -> Result<PeerServices, Failure> {
    let cluster_auth =
        edge::ClusterAuth::open(config).map_err(|e| Failure(Exit::Config, format!("cluster.key_file: {e}")))?;
    let edges = EdgeRegistry::open(&config.storage.path, telemetry.clone());
    let edges = edges.map_err(|error| Failure(Exit::Storage, error.to_string()))?;
    let queries = Queries::with_edges(storage.store.directory().node(), cluster_auth.clone(), edges);
    // Load what the previous process has saved: the list of known nodes, and the segments that it has handed over.
    queries.restore_roster(&config.storage.path);
    storage.store.restore_handed_over();
    let orphaned_after = config.cluster.clone().unwrap_or_default().orphaned_after;
    let orphans = leave::OrphanedLogs::open(&config.storage.path, orphaned_after);

    let edge_parts = edge::receive::Parts {
        intake: &storage.intake,
        telemetry,
        budget,
        queries: &queries,
        storage: &config.storage.path,
        name: &config.node.name,
    };
    let (hand_over_listener, hand_over_info) = match &cluster_auth {
        Some(auth) => {
            let (listener, info) =
                leave::HandOverListener::open(config, auth, orphans.clone(), &edge_parts).map_err(unavailable)?;
            (Some(listener), Some(info))
        }
        None => (None, None),
    };
    let (cluster, engine) = Cluster::open(config, http_address, hand_over_info).map_err(|e| match e {
        OpenError::Bind(_) => unavailable(&e),
        _ => Failure(Exit::Config, e.to_string()),
    })?;
    queries.connect_samplers(storage.releases.samplers(), cluster.clone());

    Ok(PeerServices { cluster_auth, queries, orphans, hand_over_listener, cluster, engine })
}

/// Everything that [`drain`] has to stop and wait for.
struct Running {
    storage: Storage,
    status: Status,
    cluster: Cluster,
    queries: Queries,
    active_config: Arc<ArcSwap<Config>>,
    cluster_auth: Option<edge::ClusterAuth>,
    /// Dropping it stops `tasks` and the supervisor.
    stop: DropGuard,
    leave_signal: leave::LeaveSignal,
    keep_alive: listener::KeepAlive,
    tasks: tokio::task::JoinSet<()>,
    membership: Membership,
    supervisor: tokio::task::JoinHandle<()>,
}

/// The tasks that keep this gateway in its cluster. They must outlast the other tasks, because the hand-over needs
/// them, so they have a token of their own.
struct Membership {
    /// Dropping it cancels `departed`.
    guard: DropGuard,
    tasks: tokio::task::JoinSet<()>,
    departed: CancellationToken,
}

impl Membership {
    fn new() -> Membership {
        let departed = CancellationToken::new();
        Membership { tasks: tokio::task::JoinSet::new(), guard: departed.clone().drop_guard(), departed }
    }

    /// Starts to follow the key file and to gossip, as far as those are configured.
    fn start(
        &mut self,
        cluster: &Cluster,
        auth: Option<edge::ClusterAuth>,
        engine: Option<Engine>,
        telemetry: &Telemetry,
    ) {
        if let Some(auth) = auth {
            self.tasks.spawn(peers::cluster::follow_key_file(cluster.clone(), auth, self.departed.clone()));
        }
        if let Some(engine) = engine {
            let gossip = engine.run(self.departed.clone());
            // `watched` makes the gateway unhealthy if the task panics or ends early.
            self.tasks.spawn(component::watched("cluster", telemetry.clone(), self.departed.clone(), gossip));
        }
    }
}

/// Starts the components, the web UI, the cluster's tasks and the supervisor, and reports that the gateway is ready.
async fn start(
    opened: Opened,
    loaded: &Loaded,
    request: Request,
    first_versions: FileVersions,
    hang_up: signal::unix::Signal,
) -> Result<Running, Failure> {
    let Opened { services, active_config, stop, http, mut parts, plan, hand_over_listener, cluster_auth, engine } =
        opened;
    let SharedServices { storage, status, telemetry, cluster, queries, stopped, .. } = services.clone();
    let keep_alive = services.listeners.context.keep_alive.clone();
    let config = active_config.load_full();
    let http_address = http.local_addr().map_err(unavailable)?;
    let addresses = plan.listeners();
    let view = config.local_view.as_ref().map(|v| View::new(v.max, v.window));
    let leave_signal = leave::LeaveSignal::default();
    let (reloads, reload_requests) = reloads(loaded, &request);
    let web_ui =
        AdminListener::open(loaded, &services, view.clone(), http, &reloads, &active_config, leave_signal.clone())?;

    // The pods must be known before the probe's first lines arrive.
    let remembered = open_remembered_pods(&config, &services);
    parts.apply(plan, &config).await;
    let context = background::Context { services, config: active_config.clone() };
    background::start(&mut parts, &context, view, remembered, hand_over_listener)
        .map_err(|error| Failure(Exit::Failed, error.to_string()))?;
    if let Err(error) = banner(loaded, &storage.intake, &web_ui.url, &addresses) {
        tracing::warn!(%error, "cannot print the startup summary on stdout");
    }

    let mut tasks = tokio::task::JoinSet::new();
    let admin = web_ui.admin.clone();
    let mut membership = Membership::new();
    if cluster.over_http() {
        // The other members reach this one on the admin port, so it stays open until departure.
        web_ui.spawn(&mut membership.tasks, &membership.departed);
    } else {
        web_ui.spawn(&mut tasks, &stopped);
    }
    membership.start(&cluster, cluster_auth.clone(), engine, &telemetry);

    status.set_phase(Phase::Serving);
    cluster.activate();
    reload::service::start(reloads.clone());
    systemd::ready(&format!("serving; the web UI is at {http_address}"));
    // This task is never stopped, so that the watchdog is also fed during shutdown.
    tokio::spawn(systemd::run_watchdog(Arc::new(status.clone())));

    let reloader = Reloader {
        request,
        first_versions,
        config: active_config.clone(),
        parts,
        admin,
        telemetry,
        reloads,
        applied: (crate::reload::fingerprint(loaded), None),
    };
    let reloading = reloader.run(reload_requests, hang_up, stopped.clone());
    let supervising = component::watched("supervisor", storage.store.telemetry().clone(), stopped, reloading);
    // A reload blocks on the disk, so the supervisor gets a thread of its own.
    let runtime = tokio::runtime::Handle::current();
    let supervisor = tokio::task::spawn_blocking(move || runtime.block_on(supervising));
    Ok(Running {
        storage,
        status,
        cluster,
        queries,
        active_config,
        cluster_auth,
        stop,
        leave_signal,
        keep_alive,
        tasks,
        membership,
        supervisor,
    })
}

/// Loads the pods that an earlier process has saved, if this gateway can get the logs of pods from a probe.
fn open_remembered_pods(config: &Config, services: &SharedServices) -> Option<RememberedPods> {
    if config.kubernetes.is_none() || config.probe.is_none() {
        return None;
    }
    Some(RememberedPods::open(services.storage.store.directory().path(), &config.node.name, &services.watched.pods))
}

/// Keeps serving until load balancers have noticed that this gateway is not ready, and makes senders reconnect.
async fn delay_shutdown(running: &Running) {
    let Some((delay, section)) = running.active_config.load().shutdown_delay() else { return };
    running.keep_alive.disable();
    tracing::info!("stopping in {} ({section}.shutdown_delay)", model::quantity::print_duration(delay));
    if running.cluster.has_other_participant() {
        // Give up the scrape targets now, because another member can take them over.
        running.cluster.deactivate();
    }
    // A pod cannot find out when all load balancers have removed it, so the delay is fixed.
    tokio::time::sleep(delay).await;
}

/// Stops the components, hands over the backlog if the gateway leaves for good, and closes the WAL.
async fn drain(running: Running, config: &Config, is_leave_requested: bool) -> Result<(), Failure> {
    let Running {
        storage,
        cluster,
        queries,
        active_config,
        cluster_auth,
        stop,
        mut tasks,
        mut membership,
        supervisor,
        ..
    } = running;

    let leave_deadline = tokio::time::Instant::now() + leave::GRACE;
    tracing::info!("shutting down; finishing requests in flight and keeping the WAL");
    cluster.deactivate();
    drop(stop);
    let drained = tokio::time::timeout(DRAIN_TIMEOUT, wait_for_all(&mut tasks));
    let (drained, leave_reason) = tokio::join!(drained, leave::LeaveReason::find(config, is_leave_requested));
    if drained.is_err() {
        tracing::warn!(
            "some requests did not finish within {} s; their senders must retry them",
            DRAIN_TIMEOUT.as_secs()
        );
    }
    supervisor.await.map_err(|e| Failure(Exit::Failed, format!("failed to stop the components: {e}")))?;

    let config = active_config.load_full();
    if leave_reason.is_some() {
        // The archives get half of the time if a member may have to take the rest.
        let spare = if cluster_auth.is_some() { leave::GRACE / 2 } else { DRAIN_TIMEOUT };
        let services = archive::ArchiveServices { store: storage.store.clone(), objects: None };
        archive::finish(&config, &services, (leave_deadline - spare).into_std()).await;
    }
    let hand_over = match (leave_reason, &cluster_auth) {
        (Some(reason), Some(cluster_auth)) => {
            tracing::info!("leaving the cluster permanently: {reason}");
            if let Err(error) = storage.open_unserved(&config) {
                tracing::error!(%error, "failed to open a WAL that has no destinations; it is not handed over");
            }
            leave::LeavingNode {
                config: &config,
                releases: &storage.releases,
                cluster_auth,
                cluster: &cluster,
                queries: &queries,
                reason,
            }
            .leave(leave_deadline)
            .await
        }
        // No other member takes over the backlog.
        _ => leave::check_undelivered(&config, &storage.store),
    };

    drop(membership.guard);
    let _ = tokio::time::timeout(DEPARTURE_TIMEOUT, wait_for_all(&mut membership.tasks)).await;

    // The WAL is closed even if the hand-over has failed.
    let closing = tokio::task::spawn_blocking(move || {
        storage.close();
        let keep_file = hand_over?;
        leave::remove_hand_over_file(&config, &storage.store, keep_file);
        Ok(())
    });
    let closed = closing.await.map_err(|e| Failure(Exit::Failed, format!("failed to close the WAL: {e}")))?;
    closed.map_err(|lost: leave::RecordsLost| Failure(Exit::Failed, lost.to_string()))
}

async fn wait_for_all(tasks: &mut tokio::task::JoinSet<()>) {
    while tasks.join_next().await.is_some() {}
}

/// The listener of the web UI and the API, bound and ready to serve.
struct AdminListener {
    admin: Admin,
    listener: TcpListener,
    tls: Option<Arc<tls::Server>>,
    /// The URL for the user, with the token if one is required.
    url: String,
}

impl AdminListener {
    fn open(
        loaded: &Loaded,
        services: &SharedServices,
        view: Option<View>,
        listener: TcpListener,
        reloads: &ReloadHandle,
        active_config: &Arc<ArcSwap<Config>>,
        leave: leave::LeaveSignal,
    ) -> Result<AdminListener, Failure> {
        let SharedServices { storage, status, telemetry, probe, targets, cluster, queries, searcher, .. } = services;
        let http = &loaded.config.http;
        let address = listener.local_addr().map_err(unavailable)?;
        let tls = match &http.tls {
            Some(files) => Some(tls::Server::load(files, &[tls::ALPN_HTTP1]).map_err(unavailable)?),
            None => None,
        };
        let token = admin::GeneratedToken::open(&loaded.config.storage.path);
        let token = Arc::new(token.map_err(|e| Failure(Exit::Storage, e.to_string()))?);
        let base = format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
        let url = crate::banner::link(&loaded.config, &base, &token.latest());
        reloads.change(|config_status| config_status.ui_address = Some(base.clone()));

        let role = if cluster.is_alone() { "node" } else { "cluster" };
        let parts = admin::AdminContext {
            telemetry: telemetry.clone(),
            status: Arc::new(status.clone()),
            view,
            searcher: searcher.clone(),
            probe: probe.clone(),
            targets: targets.clone(),
            pods: services.watched.pods.clone(),
            cluster: cluster.clone(),
            queries: queries.clone(),
            orphans: services.orphans.clone(),
            wal: Arc::new(StoreAdmin::new(storage.clone(), active_config.clone(), telemetry.clone())),
            node: NodeInfo {
                name: loaded.config.node.name.clone(),
                id: storage.store.directory().node().to_string(),
                role,
            },
            reloads: reloads.clone(),
            http: http.clone(),
            token,
            leave,
        };
        Ok(AdminListener { admin: Admin::new(parts), listener, tls, url })
    }

    fn spawn(self, tasks: &mut tokio::task::JoinSet<()>, until: &CancellationToken) {
        tasks.spawn(self.admin.serve(self.listener, self.tls, until.clone().cancelled_owned()));
    }
}

fn unavailable(e: impl std::fmt::Display) -> Failure {
    Failure(Exit::Unavailable, e.to_string())
}

fn plan_failure(error: PlanError) -> Failure {
    match error {
        PlanError::Store(error) => storage_failure(error),
        PlanError::Component(StartError { role: Role::Listener, error }) => unavailable(error),
        PlanError::Component(_) | PlanError::Stages(_) => Failure(Exit::Config, error.to_string()),
    }
}

fn storage_failure(e: StoreError) -> Failure {
    Failure(Exit::Storage, e.to_string())
}

/// Returns both ends of the channel through which the API requests reloads.
fn reloads(loaded: &Loaded, request: &Request) -> (ReloadHandle, ReloadRequests) {
    let mut config_status = admin::reloads::ConfigStatus {
        at_start: loaded.explain(),
        overrides: request.overrides.clone(),
        ..Default::default()
    };
    config_status.set_loaded(loaded);
    ReloadHandle::new(config_status)
}

fn listen_for(kind: SignalKind) -> Result<signal::unix::Signal, Failure> {
    signal::unix::signal(kind).map_err(|e| Failure(Exit::Failed, format!("failed to install a signal handler: {e}")))
}
