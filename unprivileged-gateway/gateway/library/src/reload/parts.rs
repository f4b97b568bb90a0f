//! Runs the parts that a configuration describes: its components, its stages, and its destinations in the WALs.
//!
//! A *component*, such as a listener or a delivery loop, is restarted by the supervisor when its settings change. The
//! *stages* are the rules of `process`. They and the other settings of the shared services are replaced in place.
//!
//! Invariant: [`Parts::plan`] does everything that can fail, and has no effect besides opening the WAL of a signal that
//! had no destination. [`Parts::apply`] cannot fail, so a reload applies completely or not at all.

use super::derived_metrics::DerivedMetrics;
use crate::events::EventSettings;
use crate::status::Status;
use archive::{ArchiveServices, ArchiveSettings};
use component::{Components, Endpoint, STOP_TIMEOUT, StartError, Supervisor, Threads};
use config::{Config, ServiceGraph, SpanMetrics, Stage};
use deliver::{DeliveryServices, DeliverySettings, SamplerSettings};
use discovery::kubernetes;
use peers::cluster::Cluster;
use peers::edge::receive::{Binder, EdgeListenerServices, EdgeListenerSettings};
use peers::edge::send::{EdgeServices, EdgeSettings, Quic};
use receive::listener::ListenerServices;
use receive::{probe, remote_write};
use scrape::{ScrapeServices, Targets};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::budget::Budget;
use store::process::{Stages, StagesError};
use store::schedule::Schedule;
use store::{SignalLog, Storage, Store, StoreError};
use telemetry::{DestinationState, Telemetry};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// How long destinations may keep sending at shutdown. Samples that are sent only after the next start are lost if the
/// receiver rejects late samples.
const FINAL_DRAIN: Duration = Duration::from_millis(750);
/// Shutdown does not wait for a destination with a larger backlog.
const FINAL_DRAIN_BYTES_MAX: u64 = 4 << 20;
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The services that the components share. Reloads do not replace them.
#[derive(Clone)]
pub struct SharedServices {
    pub storage: Storage,
    pub budget: Budget,
    pub status: Status,
    pub telemetry: Telemetry,
    pub cluster: Cluster,
    pub queries: peers::query::Queries,
    pub orphans: peers::leave::OrphanedLogs,
    pub targets: Targets,
    /// What the watches of the Kubernetes API have found, such as the pods.
    pub watched: kubernetes::WatchOutputs,
    /// This is `None` if no probe is configured.
    pub probe: Option<probe::ProbeState>,
    /// The token that is cancelled when the gateway shuts down.
    pub stopped: CancellationToken,
    pub listeners: ListenerServices,
    pub remote_write: remote_write::RemoteWriteState,
    pub edges: Binder,
    pub searcher: view::disk::Searcher,
}

impl SharedServices {
    /// Returns every component of a configuration.
    fn components(&self, config: &Config) -> Components {
        let SharedServices { storage, budget, queries, watched, .. } = self;
        let Storage { store, intake, releases, offers, containers, .. } = storage;
        let mut all = Components::default();
        all.add(DeliverySettings::all(config), &DeliveryServices::new(store.clone(), offers.clone(), budget.clone()));
        all.add(ArchiveSettings::all(config), &ArchiveServices { store: store.clone(), objects: None });
        all.add(SamplerSettings::all(config), releases);
        let transport = Arc::new(Quic { queries: queries.clone(), telemetry: self.telemetry.clone() });
        all.add(EdgeSettings::all(config), &EdgeServices { store: store.clone(), transport });

        receive::add_components(&mut all, config, &self.listeners, &self.remote_write, self.probe.as_ref());
        let edges = EdgeListenerServices {
            binder: self.edges.clone(),
            intake: intake.clone(),
            budget: budget.clone(),
            queries: queries.clone(),
        };
        all.add(EdgeListenerSettings::of(config), &edges);
        all.add(EventSettings::of(config), &(intake.clone(), watched.status.clone()));
        let scraping = ScrapeServices {
            intake: intake.clone(),
            containers: containers.clone(),
            budget: budget.clone(),
            status: Arc::new(self.status.clone()),
            owner: Arc::new(self.cluster.clone()),
            targets: self.targets.clone(),
            watched: watched.clone(),
        };
        scrape::add_components(&mut all, config, &scraping);
        all
    }

    /// Gives the services their new settings. The supervisor calls it between stopping the outdated components and
    /// starting the new ones.
    fn switch_to(&self, config: &Config, stages: Arc<Stages>) {
        let SharedServices { storage, targets, watched, .. } = self;
        storage.reconfigure(config);

        // Choose the metadata of pods that records get, and that the stages need.
        watched.pods.chosen().announce_rules(&config.metadata_rules().into());
        let attributes = config.kubernetes.clone().unwrap_or_default().attributes;
        for (_, target, names) in attributes.by_target() {
            watched.pods.chosen().set_attributes(target, names);
        }
        watched.pods.require(stages.pod_needs(config));
        storage.set_stages(stages);

        let needs_start_times = config.send.all().any(|(_, to)| to.facts().needs_start_times);
        targets.start_timestamps.store(needs_start_times, Ordering::Relaxed);
        let has_neighbours = config.send.gateways().next().is_some() || self.cluster.may_span_machines();
        for registry in [&targets.registry, &watched.profiles] {
            registry.name_loopback_targets(has_neighbours.then_some(&config.node.name));
        }
        targets.has_sums.store(storage.derived.sums_series(), Ordering::Relaxed);
    }
}

/// Why a valid configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Stages(#[from] StagesError),
    #[error(transparent)]
    Component(#[from] StartError),
}

/// A configuration that is ready to be applied.
pub struct Plan {
    components: component::Plan,
    stages: Arc<Stages>,
}

impl Plan {
    pub fn listeners(&self) -> Vec<Endpoint> {
        self.components.listeners()
    }
}

pub struct Parts {
    services: SharedServices,
    pub supervisor: Supervisor,
    /// The active sections that take effect without a restart of a component.
    process: Vec<Stage>,
    span_metrics: Option<SpanMetrics>,
    service_graph: Option<ServiceGraph>,
    pub derived_metrics: DerivedMetrics,
    /// Whether a destination has merged repeated lines (`repeats`) since the start. Its last counts must be sent at
    /// shutdown, even if a reload has removed the setting.
    has_repeats: bool,
}

impl Parts {
    pub fn new(services: SharedServices) -> Parts {
        Parts {
            supervisor: Supervisor::new(Threads, services.telemetry.clone()),
            process: Vec::new(),
            span_metrics: None,
            service_graph: None,
            has_repeats: false,
            derived_metrics: DerivedMetrics::new(
                &services.storage.intake,
                &services.storage.derived,
                &services.cluster,
            ),
            services,
        }
    }

    /// Returns the files whose change causes a reload.
    pub(super) fn secrets(&self) -> Vec<PathBuf> {
        let mut all = self.supervisor.secrets();
        all.extend(self.process.iter().filter_map(Stage::key_file));
        all.into_iter().collect()
    }

    /// Whether every sync that is running ends within `timeout`.
    pub(super) fn disk_responds(&self, timeout: Duration) -> bool {
        self.services.storage.store.logs().all(|shard| shard.log.commits_within(timeout))
    }

    /// Prepares a configuration. It blocks on the disk.
    pub fn plan(&self, config: &Config) -> Result<Plan, PlanError> {
        let stages = Stages::new(config, &self.services.watched.pods)?;
        self.services.storage.open_signals(config)?;
        Ok(Plan { components: self.supervisor.plan(self.services.components(config))?, stages })
    }

    /// Applies the plan of `config`, and returns the names of the parts that have changed. It blocks on the disk.
    pub async fn apply(&mut self, plan: Plan, config: &Config) -> Vec<String> {
        let switch = || self.services.switch_to(config, plan.stages);
        let mut changed = self.supervisor.apply(plan.components, switch).await;
        self.has_repeats |= config.send.all().any(|(_, to)| to.common().repeats.is_some());

        if update(&mut self.process, &config.process) {
            changed.push("process".to_owned());
        }
        if update(&mut self.span_metrics, &config.span_metrics) {
            changed.push("span_metrics".to_owned());
        }
        if update(&mut self.service_graph, &config.service_graph) {
            changed.push("service_graph".to_owned());
        }
        changed
    }

    pub(super) fn schedule(&self) -> Arc<Schedule> {
        self.services.storage.store.schedule().clone()
    }

    /// Stops all components: sources first, then destinations.
    pub(super) async fn end(mut self) {
        let until = Instant::now() + STOP_TIMEOUT;

        // End all batching delays and request a sync, so that the sources can finish.
        self.services.storage.store.schedule().hurry();
        for log in self.services.storage.store.logs() {
            request_sync(log, 0);
        }
        self.supervisor.stop_sources(until).await;

        // Write what is still being counted, and give the destinations a moment to send it.
        if self.has_repeats {
            self.services.storage.store.end_repeats();
        }
        let _ = timeout_at(until, self.derived_metrics.flush()).await;
        let drain_until = until.min(Instant::now() + FINAL_DRAIN);
        let _ = timeout_at(drain_until, drain_destinations(&self.services.storage.store)).await;
        // Destinations get a new timeout, because one that is abandoned cannot save its progress.
        self.supervisor.stop_destinations(Instant::now() + STOP_TIMEOUT).await;

        if !self.supervisor.finish_requests(until).await {
            tracing::warn!("some requests did not finish before shutdown; their senders must retry them");
        }
        // The metrics of the last requests wait in the WAL for the next start or the hand-over.
        let _ = timeout_at(until + FINAL_DRAIN, self.derived_metrics.flush()).await;
        self.services.storage.derived.save_at_stop();
        self.services.storage.offers.save();
    }
}

/// Sets `active` to `new`, and returns whether that has changed it.
fn update<T: Clone + PartialEq>(active: &mut T, new: &T) -> bool {
    std::mem::replace(active, new.clone()) != *new
}

/// Waits until every healthy destination has sent its backlog. Destinations that are failing or far behind are skipped.
async fn drain_destinations(store: &Store) {
    // Scraped samples wait for a group commit, so trigger one now by reporting a full group.
    for log in store.logs() {
        request_sync(log, usize::MAX);
    }
    while store.logs().any(has_records_to_drain) {
        for shard in store.logs() {
            hurry_destinations(shard);
        }
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Wakes the committer of a WAL as if a sender waited for the sync of `pending_bytes`.
fn request_sync(shard: &SignalLog, pending_bytes: usize) {
    let is_urgent = true;
    shard.committer.wake(pending_bytes, is_urgent);
}

/// Ends the waiting of the destinations that hold their records on purpose, if those are few.
fn hurry_destinations(shard: &SignalLog) {
    let awaited = shard.log.stats().destinations.into_iter().filter(|it| is_worth_waiting_for(shard, it));
    for ledger in awaited.filter_map(|destination| shard.ledger(&destination.id)) {
        ledger.hurry();
    }
}

fn has_records_to_drain(shard: &SignalLog) -> bool {
    let wal = &shard.log;
    // The frames of a commit that is in progress are not in any backlog yet.
    if wal.is_writable() {
        let synced_seq = wal.stats().synced_seq;
        let (next_seq, _) = wal.end();
        if synced_seq < next_seq {
            return true;
        }
    }
    wal.stats().destinations.iter().any(|destination| is_worth_waiting_for(shard, destination))
}

fn is_worth_waiting_for(shard: &SignalLog, destination: &wal::DestinationStats) -> bool {
    let has_small_backlog = (1..=FINAL_DRAIN_BYTES_MAX).contains(&destination.waiting.bytes);
    let is_local_view = store::Role::of(&destination.id) == store::Role::View;
    if !has_small_backlog || !destination.configured || is_local_view {
        return false;
    }
    let Some(ledger) = shard.ledger(&destination.id) else { return false };
    matches!(ledger.health().state, DestinationState::Ok | DestinationState::Idle)
}
