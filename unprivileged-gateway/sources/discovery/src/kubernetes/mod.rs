//! Watches the Kubernetes API for pods and for scrape targets.
//!
//! Providers declare which kinds they need, and [`watch_set`] watches each once ([`watch`]). Objects are reduced while
//! they are parsed ([`wire`]). Pods go to the pod index ([`pod_feed`]), and all objects to [`job_publisher`]. Without
//! the API, targets stay as last known and other components continue.

pub mod events;
pub mod status;

mod client;
mod confirm;
mod file_access;
mod identity;
mod job_publisher;
mod pod_feed;
mod pod_metadata;
pub mod replicas;
mod secrets;
mod settings;
mod throttled;
mod transport;
mod watch;
mod watch_set;

pub use crate::kubectl_output;
pub use client::{ApiUnused, ClientError, plain_client};
pub use identity::IdentityError;
pub use job_publisher::PROVIDER;
pub use replicas::{ReplicaInfo, ReplicaQueryError, fetch_replica_info, ordinal};
pub use settings::WatchSettings;
pub use status::Status;
pub use transport::TransportError;
pub use watch::RetryDelays;

use crate::{JobRegistry, LookupClients, MissingReport, enabled_providers, wire};
use client::ApiLocation;
use config::{Role, RoleObjects};
use file_access::FileAccess;
use job_publisher::{JobBuilder, JobPublisher};
use kube::Client;
use pod_feed::PodFeed;
use pods::PodIndex;
use secrets::SecretCache;
use std::sync::Arc;
use std::time::Duration;
use telemetry::kubernetes::KubernetesSnapshot;
use watch::Watch;
use watch_set::WatchSet;

/// The retry interval when the API's settings cannot be read.
const SETTINGS_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A working watch ends every wait sooner.
const NOTABLE_WAIT: Duration = Duration::from_secs(5);

/// The indexes and registries that the watches update.
#[derive(Clone, Default)]
pub struct WatchOutputs {
    pub pods: PodIndex,
    pub registry: JobRegistry,
    /// The jobs of pods that serve profiles.
    pub profiles: JobRegistry,
    pub status: Status,
    pub missing: MissingReport,
}

impl WatchOutputs {
    /// Returns the state of the watches, and of the records that wait for them. It is called every second, so it also
    /// tells the index about missing permissions.
    pub fn snapshot(&self) -> KubernetesSnapshot {
        self.pods.set_forbidden(self.status.is_metadata_forbidden());
        let waiting = self.pods.waiting().filter(|waiting| waiting.duration >= NOTABLE_WAIT);
        let mut snapshot = self.status.snapshot();
        let is_unlisted = !snapshot.server.is_empty() && !self.pods.is_listed() && self.status.awaited().is_none();
        snapshot.waiting_for_pods_ms = waiting.filter(|it| !it.has_given_up).map(|it| it.duration.as_millis() as u64);
        snapshot.is_without_pods = waiting.map_or(is_unlisted, |waiting| waiting.has_given_up);
        snapshot
    }

    /// Returns the reason why `/-/ready` should wait.
    pub fn awaited(&self) -> Option<String> {
        let why = "records wait for the first list of pods, on which a rule depends (kubernetes.wait_for_pods)";
        self.pods.must_wait_for_list().then(|| why.to_owned()).or_else(|| self.status.awaited())
    }

    /// Returns the callback for a watch that was opened or reopened.
    fn opened(&self, feed: &PodFeed) -> client::Opened {
        let outputs = self.clone();
        let pod_watch_ids = feed.watch_ids();
        let renewals = feed.renewals.clone();
        Arc::new(move |id| {
            let renewal = pod_watch_ids.iter().any(|known| known == id).then(|| renewals.subscribe());
            outputs.status.opened(id);
            if renewal.is_some() {
                outputs.pods.watched(true);
            }
            renewal
        })
    }
}

/// Watches until it is dropped; returns immediately if there is nothing to watch.
pub async fn run(config: &WatchSettings, outputs: WatchOutputs, clients: LookupClients, delays: RetryDelays) {
    let scrape = &config.scrape;
    let providers = enabled_providers::configured(scrape, config.pull.as_ref()).unwrap_or_else(|e| {
        tracing::error!("no Kubernetes targets are scraped, because a rule below `scrape.kubernetes` is invalid: {e}");
        Vec::new()
    });
    job_publisher::remove_other_jobs(&providers, &outputs);
    if providers.is_empty() {
        outputs.missing.set([]);
    }
    let feed = Arc::new(PodFeed::new(config, outputs.pods.clone()));
    let is_needed = !providers.is_empty() || config.reads_events;
    let Some(client) = connect(config, &outputs, &feed, delays, is_needed).await else {
        job_publisher::remove_other_jobs(&[], &outputs);
        outputs.missing.set([]);
        return outputs.pods.watched(false);
    };
    // This is read first, since `pod_metadata` may put empty registries in front of the real ones.
    let earlier = [&outputs.registry, &outputs.profiles].into_iter().flat_map(|jobs| jobs.jobs_of(PROVIDER)).collect();
    let has_pods = |job: &RoleObjects| matches!(job.role, Role::Pod | Role::Endpoints | Role::EndpointSlice);
    let has_all_pods = feed.scopes.iter().any(|scope| scope.fields.is_empty())
        || scrape.scrapeconfigs.is_some()
        || scrape.kubernetes.values().any(|job| has_pods(&job.objects))
        || config.pull.iter().flat_map(|pull| pull.kubernetes.values()).any(|job| has_pods(&job.objects));
    let (outputs, mut tasks) = pod_metadata::start(config, &client, outputs, delays, has_all_pods);
    tasks.spawn(confirm::run(outputs.pods.clone(), outputs.status.clone(), feed.watch_ids(), feed.renewals.clone()));
    let watch = |fields: String| Watch { client: client.clone(), fields, delays, status: outputs.status.clone() };
    if providers.is_empty() {
        let feed = &feed;
        let watches = feed.scopes.iter().map(|scope| {
            watch(scope.fields.clone()).run_in::<wire::Pods, _>(scope.namespace.clone(), move |event| {
                feed.apply(scope, &event);
                std::future::ready(())
            })
        });
        futures_util::future::join_all(watches.collect::<Vec<_>>()).await;
        return;
    }
    let namespaces = config.kubernetes.as_ref().map(|kubernetes| kubernetes.namespaces.clone()).unwrap_or_default();
    let (watches, reports) = WatchSet::new(watch(String::new()), namespaces, feed, clients);
    let file_access = FileAccess::new(scrape, service_account_namespace(config, &client));
    let builder = JobBuilder { providers, watches, secret_cache: SecretCache::new(file_access) };
    JobPublisher::new(builder, client.clone(), outputs.clone(), delays, earlier).run(reports).await;
}

/// Returns the namespace of the pod's service account if `client` uses that account. A kubeconfig may lead to another
/// cluster, in which a namespace of the same name belongs to someone else.
fn service_account_namespace<'a>(config: &WatchSettings, client: &'a Client) -> Option<&'a str> {
    let kubernetes = config.kubernetes.as_ref()?;
    if kubernetes.api() != Ok(config::Api::Auto) || kubernetes.kubeconfig.is_some() {
        return None;
    }
    Some(client.default_namespace())
}

/// Returns a client as soon as the API's settings can be read, or `None` if the API is absent or disabled.
/// `is_needed` says that targets or events are then missing, and not only metadata.
async fn connect(
    config: &WatchSettings,
    outputs: &WatchOutputs,
    feed: &PodFeed,
    delays: RetryDelays,
    is_needed: bool,
) -> Option<Client> {
    outputs.status.set_unusable(None);
    let kubernetes = config.kubernetes.as_ref()?;
    let mut reported = String::new();
    outputs.pods.set_api_off(false);
    loop {
        let why = match client::find(kubernetes).await {
            Ok(ApiLocation::Off(why)) => {
                tracing::info!("the Kubernetes API is not used: {why}");
                outputs.status.unused();
                outputs.status.set_unusable(is_needed.then(|| why.to_string()));
                outputs.pods.set_api_off(true);
                return None;
            }
            Ok(ApiLocation::At(mut found)) => {
                // A live server ends each watch in time, so a longer silence means that the connection is dead.
                found.read_timeout = Some(delays.silence_max());
                found.reset_reader_on_write = true;
                outputs.status.connecting(&config::mask_url(&found.cluster_url.to_string()));
                match client::client(*found, delays.watches, outputs.opened(feed)) {
                    Ok(client) => {
                        outputs.status.set_unusable(None);
                        return Some(client);
                    }
                    Err(why) => why.to_string(),
                }
            }
            Err(why) => why.to_string(),
        };
        outputs.status.unused();
        outputs.status.set_unusable(Some(why.clone()));
        if why != reported {
            tracing::warn!("cannot use the Kubernetes API: {why}; retrying");
            reported = why;
            outputs.pods.watched(false);
        }
        tokio::time::sleep(SETTINGS_RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests;
