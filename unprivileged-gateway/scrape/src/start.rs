//! Starts scraping. Providers publish targets in the registry, and one loop scrapes them into the WAL.

use crate::ActiveTarget;
use crate::client::{Client, FetchError, ScrapeResponse, secrets_of};
use crate::host::{self, Host};
use crate::local_scrape::{LocalScrape, LocalTarget};
use crate::metrics::MetricsScraper;
use crate::scrape_loop::{LoopStatus, ScrapeLoop};
use crate::self_monitoring::SelfMetrics;
use config::{Config, SecretMask};
use discovery::file_sd::FileSdProvider;
use discovery::http_sd::HttpSdProvider;
use discovery::static_targets::StaticProvider;
use discovery::{JobRegistry, LookupClients, TargetOwnership};
use metrics::relabel::RuleError;
use net::dns::DnsResolver;
use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use store::Store;
use store::budget::Budget;
use telemetry::{StatusSource, Telemetry, now_ns};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The registry that discovery writes to, and the status of the scrape loop. The web UI reads both. It is cheap to
/// clone.
#[derive(Clone, Default)]
pub struct Targets {
    pub registry: JobRegistry,
    pub loop_status: LoopStatus,
    /// Whether any destination accepts created timestamps.
    pub start_timestamps: Arc<AtomicBool>,
    /// The client of the scrape loop.
    pub client: Arc<OnceLock<Client>>,
}

impl Targets {
    fn client(&self, parts: &Parts<'_>) -> &Client {
        self.client.get_or_init(|| Client::new(parts.budget.clone(), DnsResolver::system()))
    }

    /// Returns the clients with which discovery fetches lists of targets.
    pub fn lookup_clients(&self, parts: &Parts<'_>) -> LookupClients {
        LookupClients { http: Arc::new(self.client(parts).clone()), names: DnsResolver::system() }
    }

    /// Requests a target's metrics as text, now, with its job's credentials and limits. Nothing is stored.
    ///
    /// Returns the response, and the secrets that must be masked in it before it is shown.
    pub async fn fetch_text(&self, active: &ActiveTarget) -> Result<(ScrapeResponse, SecretMask), FetchTextError> {
        let client = self.client.get().ok_or(FetchTextError::NotRunning)?;
        let target = &active.target;
        let settings = &active.settings;
        let response = client.get(target, settings, "text/plain", &mut Default::default()).await?;
        let secrets = secrets_of(target, settings, response.authorization.as_ref());
        Ok((response, secrets))
    }
}

/// Why [`Targets::fetch_text`] has no response.
#[derive(Debug, thiserror::Error)]
pub enum FetchTextError {
    #[error("scraping is not running")]
    NotRunning,
    #[error(transparent)]
    Fetch(#[from] FetchError),
}

/// The dependencies of scraping.
pub struct Parts<'a> {
    pub config: &'a Config,
    pub store: &'a Store,
    pub budget: &'a Budget,
    pub status: Arc<dyn StatusSource>,
    pub telemetry: &'a Telemetry,
    pub owner: Arc<dyn TargetOwnership>,
    pub stopped: &'a CancellationToken,
}

/// Runs the loop over all targets in the registry.
pub fn run_scrape_loop(parts: &Parts<'_>, targets: &Targets) -> impl Future<Output = ()> + Send + use<> {
    let task = MetricsScraper {
        client: targets.client(parts).clone(),
        intake: parts.store.clone(),
        telemetry: parts.telemetry.clone(),
        keep_created_timestamps: targets.start_timestamps.clone(),
        denied: Default::default(),
    };
    let loop_status = targets.loop_status.clone();
    parts.telemetry.scrapes().watch(move || loop_status.pools());
    parts.owner.watch(targets.registry.clone(), targets.loop_status.lag_check());
    let scrape_loop = ScrapeLoop {
        registry: targets.registry.clone(),
        owner: parts.owner.clone(),
        task: Arc::new(task),
        clock: Arc::new(|| i64::try_from(now_ns() / 1_000_000).unwrap_or(i64::MAX)),
        loop_status: targets.loop_status.clone(),
    };
    scrape_loop.run(parts.stopped.clone())
}

/// Publishes the targets that the configuration lists. Fails on an invalid rule, which `gateway check` also rejects.
pub fn listed(parts: &Parts<'_>, registry: &JobRegistry) -> Result<impl Future<Output = ()> + Send + use<>, RuleError> {
    let listed = parts.config.scrape.as_ref().map(|scrape| scrape.listed.clone()).unwrap_or_default();
    Ok(StaticProvider::new(&listed, DnsResolver::system())?.run(registry.clone(), parts.stopped.clone()))
}

/// Publishes the targets that are listed in files. Fails on an invalid rule, which `gateway check` also rejects.
pub fn files(parts: &Parts<'_>, registry: &JobRegistry) -> Result<impl Future<Output = ()> + Send + use<>, RuleError> {
    let files = parts.config.scrape.as_ref().map(|scrape| scrape.files.clone()).unwrap_or_default();
    Ok(FileSdProvider::new(&files)?.run(registry.clone(), parts.stopped.clone()))
}

/// Publishes the targets that HTTP servers list. Fails on an invalid rule, which `gateway check` also rejects.
pub fn http(parts: &Parts<'_>, targets: &Targets) -> Result<impl Future<Output = ()> + Send + use<>, RuleError> {
    let jobs = parts.config.scrape.as_ref().map(|scrape| scrape.http.clone()).unwrap_or_default();
    Ok(HttpSdProvider::new(&jobs)?.run(targets.lookup_clients(parts), targets.registry.clone(), parts.stopped.clone()))
}

/// Starts the scrapes of the host and of the gateway itself.
pub fn start_local_scrapes(parts: &Parts<'_>, tasks: &mut JoinSet<()>) {
    let scrape = parts.config.scrape.clone().unwrap_or_default();
    let host: Arc<dyn LocalTarget> = Arc::new(Host::new(host::Root::default(), parts.telemetry.clone()));
    let own: Arc<dyn LocalTarget> = Arc::new(SelfMetrics::new(parts.telemetry.clone(), parts.status.clone()));
    for (every, target) in [(scrape.host, host), (scrape.own, own)] {
        let Some(every) = every else { continue };
        let instance = parts.config.node.name.clone();
        let round = LocalScrape { target, instance, intake: parts.store.clone(), telemetry: parts.telemetry.clone() };
        tasks.spawn(round.run(every.interval, parts.stopped.clone()));
    }
}
