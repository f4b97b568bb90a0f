//! Starts, restarts and stops the components.
//!
//! A reload first checks that every new component can start and binds the new listeners. Then it stops the changed
//! components, registers the destinations in the WALs, and starts the new components. Listeners are replaced last, so
//! they accept requests throughout. A restarted destination repeats the request that was in flight.

use super::component::{Component, certificates};
use super::listeners::BoundListeners;
use super::span_metrics::SpanMetricsTask;
use crate::status::Status;
use config::{Config, ServiceGraph, SpanMetrics, Stage};
use discovery::{Jobs, kubernetes};
use net::tls::FileVersion;
use peers::cluster::Cluster;
use peers::edge;
use receive::listener::{self, LocalAddress};
use receive::{journal, probe, remote_write};
use scrape::{Targets, profiles};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;
use store::budget::Budget;
use store::process::Stages;
use store::{SignalLog, Store, VIEW};
use telemetry::{DestinationState, Telemetry};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long tasks may take to stop before they are aborted.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);
/// How long destinations may keep sending at shutdown. Samples that are sent only after the next start are lost if the
/// receiver rejects late samples.
const FINAL_DRAIN: Duration = Duration::from_millis(750);
/// Shutdown does not wait for a destination with a larger backlog.
const FINAL_DRAIN_BYTES_MAX: u64 = 4 << 20;
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The services that all components share. Reloads do not replace them.
#[derive(Clone)]
pub struct SharedServices {
    pub store: Store,
    pub listener_threads: tokio::runtime::Handle,
    pub budget: Budget,
    pub status: Status,
    pub telemetry: Telemetry,
    pub cluster: Cluster,
    pub queries: peers::query::Queries,
    pub targets: Targets,
    pub watched: kubernetes::WatchOutputs,
    /// This is `None` if no probe is configured.
    pub probe: Option<probe::ProbeState>,
    /// The token that is cancelled when the gateway shuts down.
    pub stopped: CancellationToken,
    pub listeners: listener::ListenerContext,
    pub remote_write: remote_write::RemoteWriteState,
    pub edges: edge::receive::Binder,
}

struct RunningComponent {
    slice: Config,
    certificates: Vec<Option<FileVersion>>,
    stop: DropGuard,
    tasks: JoinSet<()>,
    threads: Vec<JoinHandle<()>>,
    /// This is empty unless the component is a listener.
    addresses: Vec<LocalAddress>,
}

impl RunningComponent {
    fn new(slice: Config) -> RunningComponent {
        let certificates = certificate_versions(&slice);
        let stop = CancellationToken::new().drop_guard();
        let tasks = JoinSet::new();
        RunningComponent { slice, certificates, stop, tasks, threads: Vec::new(), addresses: Vec::new() }
    }
}

pub struct Supervisor {
    services: SharedServices,
    workers: BTreeMap<Component, RunningComponent>,
    /// The active `process` stages.
    process: Vec<Stage>,
    /// The active sections `span_metrics` and `service_graph`.
    span_sections: (Option<SpanMetrics>, Option<ServiceGraph>),
    span_metrics: SpanMetricsTask,
    /// The tasks of active listeners, and of replaced ones that are finishing their requests.
    listener_tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
pub(super) struct Change {
    /// The display names of the components that were restarted, started or stopped.
    pub(super) parts: Vec<String>,
    /// Components that failed to start, with the reason.
    pub(super) failed: Vec<String>,
    /// The addresses of all active listeners.
    pub(super) addresses: Vec<LocalAddress>,
}

impl Supervisor {
    /// Starts all components. `listeners` must have been bound for `config`. After an error the process should exit.
    pub fn start(services: SharedServices, config: &Config, listeners: BoundListeners) -> anyhow::Result<Supervisor> {
        let workers = BTreeMap::new();
        let process = config.process.clone();
        let span_sections = (config.span_metrics.clone(), config.service_graph.clone());
        let span_metrics = SpanMetricsTask::start(&services);
        let mut supervisor =
            Supervisor { services, workers, process, span_sections, span_metrics, listener_tasks: JoinSet::new() };
        supervisor.services.store.process(Stages::new(config, &supervisor.services.watched.pods)?);
        supervisor.apply_shared_settings(config);
        for component in Component::enabled_in(config).into_iter().filter(|component| !component.is_listener()) {
            supervisor.start_component(component, config)?;
        }
        supervisor.serve(listeners, &[], config);
        Ok(supervisor)
    }

    /// Returns the files whose change restarts a component.
    pub(super) fn certificates(&self) -> Vec<PathBuf> {
        let of_workers = self.workers.values().flat_map(|worker| certificates(&worker.slice));
        let keys = self.process.iter().filter_map(Stage::key_file);
        let all: BTreeSet<PathBuf> = of_workers.chain(keys).collect();
        all.into_iter().collect()
    }

    /// Applies `config`. After an error, every component keeps its previous configuration.
    pub(super) async fn apply(&mut self, config: &Config) -> anyhow::Result<Change> {
        let enabled = Component::enabled_in(config);
        let to_start: Vec<Component> =
            enabled.iter().filter(|component| self.needs_restart(component, config)).cloned().collect();
        for component in &to_start {
            deliver::start::validate(&component.slice(config))?;
        }
        let listeners = BoundListeners::of_components(&to_start, config, &self.services)?;
        let stages = Stages::new(config, &self.services.watched.pods)?;

        let must_stop = |component: &&Component| {
            to_start.contains(component) || !(enabled.contains(component) || component.is_permanent())
        };
        let to_stop: Vec<Component> = self.workers.keys().filter(must_stop).cloned().collect();
        let stopping: Vec<(Component, RunningComponent)> = to_stop
            .iter()
            .filter(|component| !component.is_listener())
            .filter_map(|component| self.workers.remove_entry(component))
            .collect();
        let before: Vec<(Component, Config)> =
            stopping.iter().map(|(component, worker)| (component.clone(), worker.slice.clone())).collect();
        stop_all(stopping.into_iter().map(|(_, worker)| worker).collect(), Instant::now() + STOP_TIMEOUT).await;

        let store = self.services.store.clone();
        let new_config = config.clone();
        let registered = tokio::task::spawn_blocking(move || store.reconfigure(&new_config)).await;
        if let Err(why) = registered.map_err(anyhow::Error::from).and_then(|registered| Ok(registered?)) {
            for (component, slice) in before {
                if let Err(why) = self.start_component(component, &slice) {
                    tracing::error!("{why}; the start is retried at the next reload");
                }
            }
            return Err(why);
        }

        // No restart is needed, because each request loads the current stages.
        self.services.store.process(stages);
        self.apply_shared_settings(config);
        let mut change = Change::default();
        for component in to_start.iter().filter(|component| !component.is_listener()) {
            if let Err(why) = self.start_component(component.clone(), config) {
                change.failed.push(why.to_string());
            }
        }
        let removed = to_stop.into_iter().filter(|component| !to_start.contains(component)).collect::<Vec<_>>();
        for component in &removed {
            self.remove_targets(component);
        }
        self.serve(listeners, &removed, config);
        change.parts = to_start.iter().chain(&removed).map(Component::to_string).collect();
        if self.process != config.process {
            change.parts.push("process".to_owned());
            self.process.clone_from(&config.process);
        }
        let sections = (config.span_metrics.clone(), config.service_graph.clone());
        let (span_metrics, service_graph) = std::mem::replace(&mut self.span_sections, sections);
        change.parts.extend((span_metrics != config.span_metrics).then(|| "span_metrics".to_owned()));
        change.parts.extend((service_graph != config.service_graph).then(|| "service_graph".to_owned()));
        change.addresses = self.workers.values().flat_map(|worker| worker.addresses.iter().copied()).collect();
        Ok(change)
    }

    /// Stops all components: sources first, then destinations.
    pub async fn end(mut self) {
        let until = Instant::now() + STOP_TIMEOUT;
        let is_destination = |component: &Component| matches!(component, Component::Send(..));
        let (destinations, others): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.workers).into_iter().partition(|(component, _)| is_destination(component));
        let workers = |all: Vec<(Component, RunningComponent)>| all.into_iter().map(|(_, worker)| worker).collect();
        stop_all(workers(others), until).await;
        let _ = timeout_at(until, self.span_metrics.flush()).await;
        let _ = timeout_at(until.min(Instant::now() + FINAL_DRAIN), drain_destinations(&self.services.store)).await;
        stop_all(workers(destinations), until).await;
        let finished = async { while self.listener_tasks.join_next().await.is_some() {} };
        if timeout_at(until, finished).await.is_err() {
            tracing::warn!("some requests did not finish before shutdown; their senders must retry them");
        }
        // The metrics of the last requests wait in the WAL for the next start or the hand-over.
        let _ = timeout_at(until + FINAL_DRAIN, self.span_metrics.flush()).await;
    }

    fn needs_restart(&self, component: &Component, config: &Config) -> bool {
        self.workers.get(component).is_none_or(|worker| {
            let slice = component.slice(config);
            !component.is_permanent() && (worker.slice != slice || worker.certificates != certificate_versions(&slice))
        })
    }

    fn start_component(&mut self, component: Component, config: &Config) -> anyhow::Result<()> {
        let mut worker = RunningComponent::new(component.slice(config));
        let stopped = worker.stop.token().clone();
        if let Err(why) = self.set_up(&component, &stopped, &mut worker) {
            // Dropping `worker` stops the tasks and threads that have already started.
            return Err(anyhow::anyhow!("{component}: {why}"));
        }
        self.workers.insert(component, worker);
        Ok(())
    }

    fn set_up(
        &self,
        component: &Component,
        stopped: &CancellationToken,
        worker: &mut RunningComponent,
    ) -> anyhow::Result<()> {
        let SharedServices { store, budget, status, telemetry, cluster, targets, watched, probe, .. } = &self.services;
        let RunningComponent { slice, tasks, threads, .. } = worker;
        let parts = scrape::Parts {
            config: slice,
            store,
            budget,
            status: Arc::new(status.clone()),
            telemetry,
            owner: Arc::new(cluster.clone()),
            stopped,
        };
        match component {
            Component::Send(config::DestinationKind::Edge, _) => {
                let queries = &self.services.queries;
                threads.extend(edge::send::start(slice, store, telemetry, queries, stopped)?)
            }
            Component::Send(..) => threads.extend(deliver::start::start(slice, store, stopped)?),
            // `serve` starts the listeners.
            Component::Otlp | Component::RemoteWrite | Component::Loki | Component::Syslog(_) | Component::Edges => {}
            Component::Journal => threads.extend(journal::start(slice, store, telemetry, stopped)?),
            Component::Events => {
                let store = store.clone();
                let telemetry = telemetry.clone();
                let status = watched.status.clone();
                tasks.spawn(crate::events::run(slice.clone(), store, telemetry, status, stopped.clone()));
            }
            Component::Probe => {
                let Some(registry) = probe else { return Ok(()) };
                let client = probe::start(slice, registry, store, budget, telemetry, &watched.pods, stopped);
                threads.extend(client?);
            }
            Component::LocalMetrics => scrape::start_local_scrapes(&parts, tasks),
            Component::StaticTargets => drop(tasks.spawn(scrape::listed(&parts, &targets.registry)?)),
            Component::Files => drop(tasks.spawn(scrape::files(&parts, &targets.registry)?)),
            Component::HttpTargets => drop(tasks.spawn(scrape::http(&parts, targets)?)),
            Component::ProfiledPrograms => {
                let pull = slice.profiles.as_ref().and_then(|profiles| profiles.pull.as_ref());
                profiles::list(pull, &watched.profiles);
            }
            Component::Kubernetes => {
                let clients = targets.lookup_clients(&parts);
                let slice = slice.clone();
                let outputs = watched.clone();
                let until = stopped.clone();
                tasks.spawn(async move {
                    tokio::select! {
                        () = kubernetes::run(&slice, outputs, clients, kubernetes::RetryDelays::default()) => {}
                        () = until.cancelled() => {}
                    }
                });
            }
            Component::Scrapes => drop(tasks.spawn(scrape::run_scrape_loop(&parts, targets))),
            Component::Pulls => drop(tasks.spawn(profiles::rounds(&parts, &watched.profiles))),
        }
        Ok(())
    }

    /// Removes the targets of a component that was disabled.
    fn remove_targets(&self, component: &Component) {
        let SharedServices { targets, watched, .. } = &self.services;
        match component {
            Component::StaticTargets => targets.registry.replace_jobs("static", Jobs::new()),
            Component::Files => targets.registry.replace_jobs("files", Jobs::new()),
            Component::HttpTargets => targets.registry.replace_jobs(discovery::http_sd::PROVIDER, Jobs::new()),
            Component::ProfiledPrograms => watched.profiles.replace_jobs("static", Jobs::new()),
            _ => {}
        }
    }

    /// Starts serving `bound`. Replaced and `removed` listeners finish their requests in the background.
    fn serve(&mut self, bound: BoundListeners, removed: &[Component], config: &Config) {
        for component in bound.0.keys().chain(removed.iter().filter(|component| component.is_listener())) {
            // Dropping the worker stops it.
            self.workers.remove(component);
        }
        for (component, bound) in bound.0 {
            let mut worker = RunningComponent::new(component.slice(config));
            worker.addresses.clone_from(&bound.addresses);
            let stopped = worker.stop.token().clone();
            let ended = self.services.stopped.clone();
            let serving = bound.serve(Box::pin(async move {
                tokio::select! {
                    biased;
                    () = ended.cancelled() => listener::DRAIN,
                    () = stopped.cancelled() => listener::REPLACED_DRAIN,
                }
            }));
            match component {
                // The listener threads pause between batches, which would delay QUIC acknowledgements.
                Component::Edges => self.listener_tasks.spawn(serving),
                _ => self.listener_tasks.spawn_on(serving, &self.services.listener_threads),
            };
            self.workers.insert(component, worker);
        }
        while self.listener_tasks.try_join_next().is_some() {}
    }

    /// Applies the settings that need no component restart.
    fn apply_shared_settings(&self, config: &Config) {
        let needs_start_times = config.send.remote_write.values().any(|to| to.protocol == 2)
            || config.send.otlp.values().any(|to| to.series);
        self.services.targets.start_timestamps.store(needs_start_times, Ordering::Relaxed);
    }
}

fn certificate_versions(slice: &Config) -> Vec<Option<FileVersion>> {
    certificates(slice).iter().map(|path| FileVersion::of(path)).collect()
}

/// Waits until every healthy destination has sent its backlog. Destinations that are failing or far behind are skipped.
async fn drain_destinations(store: &Store) {
    let is_healthy = |state| matches!(state, DestinationState::Ok | DestinationState::Idle);
    let has_backlog = |log: &SignalLog| {
        let behind = |d: &wal::DestinationStats| {
            let is_small = (1..=FINAL_DRAIN_BYTES_MAX).contains(&d.waiting.bytes);
            is_small
                && d.configured
                && d.id.kind() != VIEW.0
                && log.ledger(&d.id).is_some_and(|ledger| is_healthy(ledger.health().state))
        };
        log.log.pending().frames > 0 || log.log.stats().destinations.iter().any(behind)
    };
    // Scraped samples wait for a group commit, so trigger one now.
    for log in store.logs() {
        log.committer.wake(usize::MAX, true);
    }
    while store.logs().any(has_backlog) {
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Signals all `workers` to stop and waits for them.
async fn stop_all(workers: Vec<RunningComponent>, until: Instant) {
    for worker in &workers {
        worker.stop.token().cancel();
    }
    for RunningComponent { mut tasks, threads, .. } in workers {
        // Dropping the remaining tasks aborts them. That is safe, because no task holds acknowledged data.
        let _ = timeout_at(until, async { while tasks.join_next().await.is_some() {} }).await;
        let joined = tokio::task::spawn_blocking(move || threads.into_iter().filter_map(|t| t.join().err()).count());
        if joined.await.unwrap_or(1) > 0 {
            tracing::error!("a destination or the probe client panicked; its records remain in the WAL or the probe");
        }
    }
}
