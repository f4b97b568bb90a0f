//! The components of scraping. Providers publish targets in a registry, and one loop scrapes them into the WAL.

use crate::client::Client;
use crate::containers::Containers;
use crate::host::Host;
use crate::local_scrape::{LocalScrape, LocalTarget};
use crate::metrics::MetricsScraper;
use crate::profiles;
use crate::scrape_loop::ScrapeLoop;
use crate::self_monitoring::SelfMetrics;
use crate::targets::Targets;
use component::{Component, Components, PrepareError, Prepared, Role, Task};
use config::Config;
use discovery::file_sd::FileSdProvider;
use discovery::http_sd::{self, HttpSdProvider};
use discovery::kubernetes::{self, RetryDelays, WatchOutputs, WatchSettings};
use discovery::static_targets::StaticProvider;
use discovery::{Jobs, LookupClients, MissingReport, TargetOwnership};
use model::signal::Signal;
use net::dns::DnsResolver;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use store::budget::Budget;
use store::containers::KnownContainers;
use store::{Intake, destinations_of};
use telemetry::source::Source;
use telemetry::{StatusSource, now_ns};
use tokio_util::sync::CancellationToken;

/// What scraping shares with the rest of the gateway.
#[derive(Clone)]
pub struct ScrapeServices {
    pub intake: Intake,
    pub containers: KnownContainers,
    pub budget: Budget,
    pub status: Arc<dyn StatusSource>,
    pub owner: Arc<dyn TargetOwnership>,
    pub targets: Targets,
    pub watched: WatchOutputs,
}

impl ScrapeServices {
    fn client(&self) -> &Client {
        self.targets.client.get_or_init(|| Client::new(self.budget.clone(), DnsResolver::system()))
    }

    /// Reports a provider's targets as missing. This must precede its task, or the cluster might not wait for them.
    fn missing(&self, provider: &impl Component) -> MissingReport {
        self.owner.missing_lists().report(&format!("the targets of {}", provider.name()))
    }

    /// Returns the clients with which discovery fetches lists of targets.
    fn lookup_clients(&self) -> LookupClients {
        LookupClients { http: Arc::new(self.client().clone()), names: DnsResolver::system() }
    }
}

/// Adds the components of scraping that a configuration enables.
pub fn add_components(all: &mut Components, config: &Config, services: &ScrapeServices) {
    let has_destination = |signal| !destinations_of(config, signal).is_empty();
    let scrape = config.scrape.as_ref().filter(|_| has_destination(Signal::Metrics));
    let pull = config.profiles.as_ref().and_then(|it| it.pull.as_ref()).filter(|_| has_destination(Signal::Profiles));
    if let Some(scrape) = scrape {
        let local = LocalMetrics {
            instance: config.node.name.clone(),
            host: scrape.host.clone(),
            containers: scrape.containers.clone(),
            own: scrape.own.clone(),
            is_member: config.cluster.as_ref().is_some_and(|cluster| cluster.enabled),
        };
        all.add((local.host.is_some() || local.containers.is_some() || local.own.is_some()).then_some(local), services);
        all.add((!scrape.listed.is_empty()).then(|| StaticTargets(scrape.listed.clone())), services);
        all.add((!scrape.files.is_empty()).then(|| FileTargets(scrape.files.clone())), services);
        all.add((!scrape.http.is_empty()).then(|| HttpTargets(scrape.http.clone())), services);
    }
    all.add(pull.cloned().map(ProfiledPrograms), services);
    all.add([KubernetesDiscovery(WatchSettings::of(config))], services);
    all.add(scrape.map(|_| Scrapes), services);
    all.add(pull.map(|_| Pulls), services);
}

/// Runs `work`, which may end early if it has nothing more to publish, and then waits for `stop`.
fn until_stopped(stop: &CancellationToken, work: impl Future<Output = ()> + Send + 'static) -> Prepared {
    let stop = stop.clone();
    let task = Task::shared(async move {
        stop.run_until_cancelled(work).await;
        stop.cancelled().await;
    });
    task.into()
}

fn clock() -> Arc<dyn Fn() -> i64 + Send + Sync> {
    Arc::new(|| i64::try_from(now_ns() / 1_000_000).unwrap_or(i64::MAX))
}

/// The metrics of the host, of its containers and of the gateway itself.
#[derive(PartialEq)]
struct LocalMetrics {
    instance: String,
    host: Option<config::HostMetrics>,
    containers: Option<config::ContainerMetrics>,
    own: Option<config::OwnMetrics>,
    is_member: bool,
}

impl Component for LocalMetrics {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "scrape.self and scrape.host".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let telemetry = services.intake.store().telemetry();
        let mut targets: Vec<(Duration, Arc<dyn LocalTarget>)> = Vec::new();
        if let Some(settings) = self.host.clone() {
            targets.push((settings.interval, Arc::new(Host::new(settings, telemetry.clone()))));
        }
        if let Some(settings) = self.containers.clone() {
            let known = services.containers.clone();
            targets.push((settings.interval, Arc::new(Containers::new(settings, known))));
        }
        if let Some(config::OwnMetrics { interval, labels }) = self.own.clone() {
            targets.push((interval, Arc::new(SelfMetrics::new(telemetry.clone(), services.status.clone(), labels))));
        }
        let mut tasks = Vec::new();
        for (interval, target) in targets {
            let instance = self.instance.clone();
            // The alerts on the cluster would otherwise count a member for five minutes after it has left.
            let ends_series = self.is_member && target.source() == Source::SelfMetrics;
            let scrape = LocalScrape {
                target,
                instance,
                ends_series,
                intake: services.intake.clone(),
                telemetry: telemetry.clone(),
            };
            tasks.push(Task::shared(scrape.run(interval, stop.clone())));
        }
        Ok(tasks.into())
    }
}

/// The targets that the configuration lists.
#[derive(PartialEq)]
struct StaticTargets(BTreeMap<String, config::StaticJob>);

impl Component for StaticTargets {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "scrape.static".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let provider =
            StaticProvider::new(&self.0, DnsResolver::system()).map_err(|e| format!("scrape.static: {e}"))?;
        Ok(until_stopped(stop, provider.run(services.targets.registry.clone(), services.missing(self), stop.clone())))
    }

    fn remove(&self, services: &ScrapeServices) {
        services.targets.registry.replace_jobs("static", Jobs::new());
    }
}

/// The targets that are listed in files.
#[derive(PartialEq)]
struct FileTargets(BTreeMap<String, config::FileSdJob>);

impl Component for FileTargets {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "scrape.files".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let provider = FileSdProvider::new(&self.0).map_err(|e| format!("scrape.files: {e}"))?;
        Ok(Task::shared(provider.run(services.targets.registry.clone(), services.missing(self), stop.clone())).into())
    }

    fn remove(&self, services: &ScrapeServices) {
        services.targets.registry.replace_jobs("files", Jobs::new());
    }
}

/// The targets that HTTP servers list.
#[derive(PartialEq)]
struct HttpTargets(BTreeMap<String, config::HttpSdJob>);

impl Component for HttpTargets {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "scrape.http".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let provider = HttpSdProvider::new(&self.0).map_err(|e| format!("scrape.http: {e}"))?;
        let registry = services.targets.registry.clone();
        Ok(Task::shared(provider.run(services.lookup_clients(), registry, services.missing(self), stop.clone())).into())
    }

    fn remove(&self, services: &ScrapeServices) {
        services.targets.registry.replace_jobs(http_sd::PROVIDER, Jobs::new());
    }
}

/// The programs that `profiles.pull` lists. Annotated pods are published by the watch of the pods.
#[derive(PartialEq)]
struct ProfiledPrograms(config::Pull);

impl Component for ProfiledPrograms {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "profiles.pull".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let jobs = discovery::profile_jobs::listed(&self.0).map_err(|e| format!("profiles.pull: {e}"))?;
        let registry = services.watched.profiles.clone();
        Ok(until_stopped(stop, async move { registry.replace_jobs("static", jobs) }))
    }

    fn remove(&self, services: &ScrapeServices) {
        services.watched.profiles.replace_jobs("static", Jobs::new());
    }
}

/// The watches of the Kubernetes API. The component always exists, because it also removes their targets.
#[derive(PartialEq)]
struct KubernetesDiscovery(WatchSettings);

impl Component for KubernetesDiscovery {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "Kubernetes discovery".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let settings = self.0.clone();
        let outputs = WatchOutputs { missing: services.missing(self), ..services.watched.clone() };
        let clients = services.lookup_clients();
        Ok(until_stopped(
            stop,
            async move { kubernetes::run(&settings, outputs, clients, RetryDelays::default()).await },
        ))
    }
}

/// The loop over all targets of metrics. It tracks the series of each target, so a reload never restarts it.
#[derive(PartialEq)]
struct Scrapes;

impl Component for Scrapes {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Permanent;

    fn name(&self) -> String {
        "scraping".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let Targets { registry, loop_status, start_timestamps, has_sums, .. } = services.targets.clone();
        let telemetry = services.intake.store().telemetry().clone();
        let owner = services.owner.clone();
        let task = Arc::new(MetricsScraper {
            client: services.client().clone(),
            intake: services.intake.clone(),
            telemetry: telemetry.clone(),
            keep_created_timestamps: start_timestamps,
            has_sums,
            denied: Default::default(),
        });
        let stop = stop.clone();
        let work = async move {
            let pools = loop_status.clone();
            telemetry.scrapes().watch(move || pools.pools());
            owner.watch(registry.clone(), loop_status.lag_check());
            ScrapeLoop { registry, owner, task, clock: clock(), loop_status }.run(stop).await;
        };
        Ok(Task::shared(work).into())
    }
}

/// The loop over all targets of profiles.
#[derive(PartialEq)]
struct Pulls;

impl Component for Pulls {
    type Services = ScrapeServices;
    const ROLE: Role = Role::Permanent;

    fn name(&self) -> String {
        "fetching profiles".to_owned()
    }

    fn prepare(&self, services: &ScrapeServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let client = Client::new(services.budget.clone(), DnsResolver::system());
        let telemetry = services.intake.store().telemetry().clone();
        let task = Arc::new(profiles::Puller { client, intake: services.intake.clone(), telemetry });
        let registry = services.watched.profiles.clone();
        let owner = services.owner.clone();
        let loop_status = services.targets.pull_status.clone();
        let stop = stop.clone();
        let work = async move {
            owner.watch(registry.clone(), loop_status.lag_check());
            ScrapeLoop { registry, owner, task, clock: clock(), loop_status }.run(stop).await;
        };
        Ok(Task::shared(work).into())
    }
}
