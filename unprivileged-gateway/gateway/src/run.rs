//! The life of a gateway, from configuration to the last commit.
//!
//! Order of starting: log first (nothing is accepted before what was accepted is known), then the listeners are bound, then destinations,
//! page and listeners begin to work. Order of ending, on SIGTERM or Ctrl-C: listeners, destinations, the last group, exit 0. The log stays.

use crate::certificates;
use crate::cli::Exit;
use crate::reload::{self, Reloader, Supervisor};
use crate::status::{Phase, Status};
use crate::systemd::Systemd;
use admin::reloads::{ReloadHandle, ReloadRequests};
use admin::wal_service::StoreAdmin;
use admin::{Admin, ConfigPage, NodeInfo};
use arc_swap::ArcSwap;
use config::{Auth, Config, Loaded, Request};
use discovery::kubernetes;
use model::signal::Signal;
use net::tls;
use peers::cluster::{Cluster, OpenError};
use peers::{edge, leave};
use receive::otlp::{self, LocalAddrs};
use receive::probe::{self, ProbeState};
use scrape::Targets;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use store::budget::Budget;
use store::{Store, StoreError};
use telemetry::{Telemetry, unix_ms};
use tokio::net::TcpListener;
use tokio::signal;
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;
use view::View;

/// A restart is over within this time, calls in flight included.
const DRAIN: Duration = Duration::from_secs(4);

/// Why the gateway did not start, and with which code it ends.
struct Failure(Exit, String);

/// Runs until a signal ends it. Errors go to stderr as one sentence each.
/// `request` is what `loaded` came from, and is read again when the configuration changes.
pub fn run(loaded: Loaded, request: Request) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("gateway").build() {
        Ok(runtime) => runtime,
        Err(e) => {
            eprintln!("error: no event loop could be started: {e}");
            return Exit::Failed.into();
        }
    };
    let code = match runtime.block_on(serve(loaded, request)) {
        Ok(()) => Exit::Success,
        Err(Failure(code, text)) => {
            eprintln!("error: {text}");
            code
        }
    };
    // Idle keep-alive connections and watchers hold nothing that must be kept.
    runtime.shutdown_background();
    code.into()
}

async fn serve(loaded: Loaded, request: Request) -> Result<(), Failure> {
    // Until somebody listens for it, a hang-up ends the process.
    let hang_up = listen_for(SignalKind::hangup())?;
    let config = Arc::new(loaded.config.clone());
    let in_force = Arc::new(ArcSwap::new(config.clone()));
    let telemetry = Telemetry::new();
    telemetry.config_loaded(&reload::fingerprint(&loaded));
    let store = Store::open(&config, telemetry.clone()).map_err(storage)?;
    let budget = Budget::new(config.memory.budget);
    let watched = kubernetes::WatchOutputs::default();
    let unavailable = |e: &dyn std::fmt::Display| Failure(Exit::Unavailable, e.to_string());
    let listener = net::bind::listen("http.listen", config.http.listen).map_err(|e| unavailable(&e))?;
    let page_at = listener.local_addr().map_err(|e| unavailable(&e))?;
    let hop = edge::receive::Parts {
        store: &store,
        telemetry: &telemetry,
        budget: &budget,
        storage: &config.storage.path,
        name: &config.node.name,
    };
    let bond = edge::ClusterAuth::open(in_force.clone())
        .map_err(|e| Failure(Exit::Config, format!("cluster.key_file: {e}")))?;
    let entrance = bond.as_ref().map(|bond| leave::HandOverListener::open(&config, bond, &hop)).transpose();
    let (entrance, undelivered) = entrance.map_err(|e| unavailable(&e))?.unzip();
    let (cluster, engine) = Cluster::open(&config, page_at, undelivered).map_err(|e| match e {
        OpenError::Bind(_) => unavailable(&e),
        _ => Failure(Exit::Config, e.to_string()),
    })?;
    let status = Status::new(&config, store.clone(), budget.clone(), watched.status.clone(), cluster.clone());
    let (stop, stopped) = watch::channel(false);

    let pods = watched.pods.clone();
    if config.kubernetes.is_some() {
        pods.expect();
        watched.status.expect();
    }
    let counters = Arc::new(telemetry.clone());
    let listeners = match &config.receive.otlp {
        Some(otlp) => Some(
            otlp::Otlp::bind(otlp, &config.http.hosts, budget.clone(), counters)
                .map_err(|e| Failure(Exit::Unavailable, e.to_string()))?
                .with_pods(pods.clone()),
        ),
        None => None,
    };
    let edges = match &config.receive.edge {
        Some(edge) => Some(edge::receive::Listener::bind(edge, &hop).map_err(|e| unavailable(&e))?),
        None => None,
    };
    let addresses = listeners.as_ref().map(otlp::BoundListeners::local_addrs).unwrap_or_default();
    let view = config.local_view.as_ref().map(|v| View::new(v.max, v.window));
    let probe = config.probe.as_ref().map(|probe| probe::ProbeState::new(&probe.socket, telemetry.clone()));
    let targets = Targets { board: watched.board.clone(), ..Targets::default() };
    let shown =
        AdminSources { view: view.clone(), probe: probe.clone(), targets: targets.clone(), cluster: cluster.clone() };
    let bell = leave::LeaveSignal::default();
    let (reloads, asked) = reloads(&loaded, addresses);
    let page = AdminListener::open(
        &loaded,
        &store,
        &status,
        &telemetry,
        shown,
        (listener, &reloads, &in_force, bell.clone()),
    )?;
    if let Some(bond) = &bond {
        leave::reconcile_after_restart(&config, &store, bond).await;
    }
    let means = reload::SharedServices {
        store: store.clone(),
        budget,
        status: status.clone(),
        telemetry: telemetry.clone(),
        cluster: cluster.clone(),
        targets,
        watched,
        probe,
        stopped: stopped.clone(),
    };
    let supervisor = Supervisor::start(means, &config, listeners).map_err(|why| Failure(Exit::Config, why))?;
    let shown = view.clone();
    let mut threads = Vec::new();
    if let Some(view) = view {
        threads.extend(
            view::reader::start(&config, &store, &view, &stopped).map_err(|e| Failure(Exit::Failed, e.to_string()))?,
        );
    }

    let hop = edges.as_ref().and_then(edge::receive::Listener::local_addr);
    banner(&loaded, &store, &page.url, addresses, hop);
    let mut tasks = tokio::task::JoinSet::new();
    for entrance in edges.into_iter().chain(entrance) {
        tasks.spawn(entrance.serve(stopped.clone()));
    }
    let admin = page.admin.clone();
    tasks.spawn(page.admin.serve(page.listener, page.tls, ended(stopped.clone())));
    tasks.spawn(store::watch(store.clone(), in_force.clone(), stopped.clone()));
    tasks.spawn(certificates::look(in_force.clone(), telemetry.clone(), stopped.clone()));
    if let Some(view) = shown {
        let node = config.node.name.clone();
        tasks.spawn(view::own_traces::run(telemetry.clone(), view, node, stopped.clone()));
    }
    if let Some(engine) = engine {
        tasks.spawn(engine.run(stopped.clone()));
    }
    status.set_phase(Phase::Serving);
    cluster.activate();
    let systemd = Systemd::from_environment();
    systemd.ready(&format!("serving; the page is at {page_at}"));
    // Beats on while calls drain: nothing but the end of the process ends it.
    tokio::spawn(systemd.clone().run_watchdog(Arc::new(status.clone())));
    let force = in_force.clone();
    let reloader = Reloader { request, config: force, supervisor, admin, telemetry, systemd: systemd.clone(), reloads };
    let supervisor = tokio::spawn(reloader.run(asked, hang_up, stopped));
    let asked = tokio::select! {
        signal = wait_for_signal() => signal.map(|()| false)?,
        () = bell.triggered() => true,
    };
    systemd.stopping();

    let until = tokio::time::Instant::now() + leave::GRACE;
    tracing::info!("draining: calls in flight finish, the log stays");
    status.set_phase(Phase::Draining);
    // While the others are still known to us.
    let successors = cluster.successors();
    let _ = stop.send(true);
    let drained = tokio::time::timeout(DRAIN, async { while tasks.join_next().await.is_some() {} });
    let (drained, why) = tokio::join!(drained, leave::LeaveReason::find(&config, asked));
    if drained.is_err() {
        tracing::warn!("some calls did not finish in {} s; their senders hold what was not answered", DRAIN.as_secs());
    }
    supervisor.await.map_err(|e| Failure(Exit::Failed, format!("waiting for destinations: {e}")))?;
    let config = in_force.load_full();
    let joined = tokio::task::spawn_blocking(move || {
        for thread in threads {
            if thread.join().is_err() {
                tracing::error!("the local view ended by panic; records are still in the log");
            }
        }
    });
    joined.await.map_err(|e| Failure(Exit::Failed, format!("waiting for destinations: {e}")))?;
    let left = match (why, &bond) {
        (Some(why), Some(bond)) => {
            tracing::info!("this gateway leaves for good: {why}");
            let (successors, life) = (why.judge(successors), cluster.incarnation());
            leave::LeavingNode { config: &config, store: &store, bond, successors, life }.leave(until).await
        }
        // Nobody is there to take anything.
        _ => leave::check_undelivered(&config, &store),
    };
    let closing = tokio::task::spawn_blocking(move || {
        store.close();
        let unsure = left?;
        leave::remove_hand_over_file(&config, &store, unsure);
        Ok(())
    });
    let closed = closing.await.map_err(|e| Failure(Exit::Failed, format!("closing the log: {e}")))?;
    closed.map_err(|why| Failure(Exit::Failed, why))
}

/// Parts of the gateway that the front office shows.
struct AdminSources {
    view: Option<View>,
    probe: Option<ProbeState>,
    targets: Targets,
    cluster: Cluster,
}

/// The front office, bound and ready to serve.
struct AdminListener {
    admin: Admin,
    listener: TcpListener,
    tls: Option<Arc<tls::Server>>,
    /// With the token, if one is asked for: what a person opens.
    url: String,
}

impl AdminListener {
    fn open(
        loaded: &Loaded,
        store: &Store,
        status: &Status,
        telemetry: &Telemetry,
        AdminSources { view, probe, targets, cluster }: AdminSources,
        (listener, reloads, in_force, leave): (TcpListener, &ReloadHandle, &Arc<ArcSwap<Config>>, leave::LeaveSignal),
    ) -> Result<AdminListener, Failure> {
        let http = &loaded.config.http;
        let unavailable = |e: &dyn std::fmt::Display| Failure(Exit::Unavailable, e.to_string());
        let address = listener.local_addr().map_err(|e| unavailable(&e))?;
        let tls = match &http.tls {
            Some(files) => Some(tls::Server::load(files, &[tls::ALPN_HTTP1]).map_err(|e| unavailable(&e))?),
            None => None,
        };
        let token = admin::token(&loaded.config.storage.path).map_err(|e| Failure(Exit::Storage, e.to_string()))?;
        let base = format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
        let url = match http.auth.is_unset() {
            true => format!("{base}/?token={}", token.expose()),
            false => format!("{base}/"),
        };
        reloads.change(|shown| shown.addresses.ui = Some(base.clone()));
        let role = if cluster.is_alone() { "node" } else { "cluster" };
        let parts = admin::AdminContext {
            telemetry: telemetry.clone(),
            status: Arc::new(status.clone()),
            view,
            probe,
            targets,
            cluster,
            wal: Arc::new(StoreAdmin::new(store.clone(), in_force.clone(), telemetry.clone())),
            node: NodeInfo { name: loaded.config.node.name.clone(), id: store.folder().node().to_string(), role },
            reloads: reloads.clone(),
            http: http.clone(),
            token,
            leave,
        };
        Ok(AdminListener { admin: Admin::new(parts), listener, tls, url })
    }
}

fn storage(e: StoreError) -> Failure {
    Failure(Exit::Storage, e.to_string())
}

/// What is shown of the configuration, and the bell for another one.
fn reloads(loaded: &Loaded, otlp: LocalAddrs) -> (ReloadHandle, ReloadRequests) {
    let mut shown =
        admin::reloads::ConfigStatus { page: ConfigPage::of(loaded), loaded_ms: unix_ms(), ..Default::default() };
    shown.addresses.take(otlp);
    ReloadHandle::new(shown)
}

async fn ended(mut stopped: watch::Receiver<bool>) {
    // The sender lives as long as `serve`; should it be gone, the end has come too.
    let _ = stopped.wait_for(|s| *s).await;
}

fn listen_for(kind: SignalKind) -> Result<signal::unix::Signal, Failure> {
    signal::unix::signal(kind).map_err(|e| Failure(Exit::Failed, format!("signals cannot be received: {e}")))
}

async fn wait_for_signal() -> Result<(), Failure> {
    let (mut term, mut int) = (listen_for(SignalKind::terminate())?, listen_for(SignalKind::interrupt())?);
    tokio::select! {
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
    Ok(())
}

/// What a person needs to know, on stdout; programs read `/api/v1/status`.
fn banner(loaded: &Loaded, store: &Store, url: &str, otlp: LocalAddrs, hop: Option<SocketAddr>) {
    let config: &Config = &loaded.config;
    let what = match loaded.built_in() {
        true => "no configuration: everything stays on this machine",
        false => "running",
    };
    let shown = |a: Option<SocketAddr>| a.map_or("off".to_owned(), |a| a.to_string());
    println!("gateway {}  {what}", env!("CARGO_PKG_VERSION"));
    println!("  page        {url}");
    println!("  OTLP        grpc {}   http {}", shown(otlp.grpc), shown(otlp.http));
    if let Some(hop) = hop {
        println!("  edges       {hop} (QUIC, with certificates)");
    }
    println!("  log         {} (at most {})", config.storage.path.display(), human(config.storage.max));
    for clear in config.sent_in_the_clear() {
        println!("  in clear    {clear}");
    }
    for open in open_listeners(config) {
        println!("  no auth     {open}");
    }
    let unserved: Vec<&str> =
        [Signal::Logs, Signal::Traces].into_iter().filter(|s| store.log(*s).is_none()).map(Signal::name).collect();
    if !unserved.is_empty() {
        println!("  not served  {}: no destination takes it and local_view is off", unserved.join(", "));
    }
    if let (true, Some(endpoint)) = (loaded.built_in(), otlp.http) {
        println!("  try         OTEL_EXPORTER_OTLP_ENDPOINT=http://{endpoint} your-app");
        println!("              gateway demo --endpoint http://{endpoint}");
    }
    // A script that waits for this line must not wait for a full buffer.
    let _ = std::io::Write::flush(&mut std::io::stdout());
}

/// Listeners off loopback that ask nobody who they are: allowed because somebody said `auth: none`, and said again at every start.
fn open_listeners(config: &Config) -> Vec<String> {
    let mut listeners = Vec::new();
    let mut judge = |key: &str, address: Option<SocketAddr>, auth: &Auth| {
        if let Some(address) = address.filter(|a| *auth == Auth::Open && !a.ip().to_canonical().is_loopback()) {
            listeners.push(format!("{key} {address}: whoever reaches it is let in (auth: none)"));
        }
    };
    judge("http.listen", Some(config.http.listen), &config.http.auth);
    if let Some(otlp) = &config.receive.otlp {
        judge("receive.otlp.grpc", otlp.grpc, &otlp.auth);
        judge("receive.otlp.http", otlp.http, &otlp.auth);
    }
    listeners
}

fn human(bytes: u64) -> String {
    match bytes {
        b if b >= 1 << 30 => format!("{:.1} GiB", b as f64 / f64::from(1 << 30)),
        b => format!("{} MiB", b >> 20),
    }
}
