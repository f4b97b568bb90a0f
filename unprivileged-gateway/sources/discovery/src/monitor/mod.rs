//! Turns the objects of the Prometheus operator into scrape jobs. Probes and ScrapeConfigs go through [`custom_jobs`],
//! and ServiceMonitors and PodMonitors through [`Monitors`].
//!
//! [`Monitors::jobs`] walks all objects and recomputes only what has changed:
//!
//! 1. An unchanged monitor keeps its compiled rules ([`rules`]) and settings ([`endpoint_settings`]).
//! 2. The selector ([`selector`]), the port and the phase are checked on the objects themselves, with the same result
//!    as the generated rules. No labels are built for objects that fail this check.
//! 3. Each target is identified by the pointers to its objects. If they are unchanged, the cached target is reused.
//!    Otherwise its meta labels are built, the remaining rules run, and the result is cached.
//! 4. An unchanged job is the same `Arc<Job>` as before, so that scrapers can skip it by comparing pointers.
//!
//! One changed address invalidates its whole `EndpointSlice`, which has up to 100 endpoints by default.

mod custom_jobs;
mod empty_reason;
mod endpoint_settings;
#[cfg(test)]
pub(super) mod fixtures;
mod probe;
mod rules;
mod scrape_config;
mod select_targets;
mod selector;
#[cfg(test)]
mod tests;

pub use crate::object_cache::{Cluster, EndpointSliceCache, Named, ObjectCache};
pub use crate::operator::{PodMonitor, Probe, ProbeSpec, ScrapeConfig, ScrapeConfigSpec, ServiceMonitor, spec};
pub use crate::secrets::Secrets;
pub(crate) use custom_jobs::CustomJobs;

use crate::job::{Emptiness, joined};
use crate::object_cache::Resource;
use crate::operator::spec::{Monitor, PodEndpoint, Port, ScrapeSpec, ServiceEndpoint};
use crate::provider::{Inputs, Needs, Provider};
use crate::relabel_cache::{Identified, RelabelCache};
use crate::{Job, Jobs, Settings, TargetDefaults};
use config::Scrape;
use endpoint_settings::EndpointSettings;
use metrics::relabel::{RuleError, Rules};
use rules::Step;
use select_targets::Ports;
use selector::LabelSelector;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A section of the configuration, which selects the objects of a kind and holds their default settings.
#[derive(Clone, Debug)]
struct Section {
    default_settings: Settings,
    /// An empty list means all.
    namespaces: Vec<String>,
    /// `None` stands for an invalid selector, which `gateway check` rejects. It selects nothing.
    selector: Option<config::LabelSelector>,
}

impl Section {
    fn new(written: &config::Monitors) -> Section {
        let default_settings = Settings::every(written.interval, written.clustered);
        Section {
            default_settings: Settings {
                native_histograms: written.native_histograms,
                names: written.names,
                ..default_settings
            },
            namespaces: written.namespaces.clone(),
            selector: config::LabelSelector::parse(&written.selector).ok(),
        }
    }

    fn select<'a, T: Named>(&'a self, objects: &'a ObjectCache<T>) -> impl Iterator<Item = &'a Arc<T>> {
        objects.within(&self.namespaces).filter(|object| {
            let label = |key: &str| object.meta().labels.get(key).map(String::as_str);
            self.selector.as_ref().is_some_and(|selector| selector.matches(label))
        })
    }
}

/// All monitors of a cluster, with their state from one round to the next.
#[derive(Debug)]
pub struct Monitors {
    services: Option<MonitorsOf<ServiceEndpoint>>,
    pods: MonitorsOf<PodEndpoint>,
}

/// The monitors of one kind.
#[derive(Debug)]
struct MonitorsOf<E> {
    section: Section,
    /// The endpoints by the ID of their job.
    endpoints: BTreeMap<Arc<str>, EndpointState<E>>,
}

/// One endpoint of a monitor.
#[derive(Debug)]
struct EndpointState<E> {
    monitor: Arc<Monitor<E>>,
    /// The error explains why the endpoint is not scraped.
    plan: Result<CompiledEndpoint, String>,
    cache: RelabelCache,
    job: Option<Arc<Job>>,
}

/// The part of an endpoint's job that depends only on its monitor.
#[derive(Debug)]
struct CompiledEndpoint {
    requested: ScrapeSpec,
    label_selector: LabelSelector,
    /// The namespaces of the targets. An empty list means all.
    namespaces: Vec<String>,
    ports: Ports,
    /// The port as the monitor names it.
    port: Option<Port>,
    settings: Arc<Settings>,
    defaults: Arc<TargetDefaults>,
    rules: Rules,
    notice: Option<String>,
}

/// An endpoint of either kind of monitor.
trait Kind: Sized {
    const NAME: &'static str;
    const RESOURCE: Resource;
    type Found: Identified;
    fn monitors(cluster: &Cluster) -> &ObjectCache<Monitor<Self>>;
    /// Returns the kinds that its targets are built from.
    fn resources(cluster: &Cluster) -> &'static [Resource];
    fn port(&self) -> Option<Port>;
    fn requested(&self) -> &ScrapeSpec;
    fn ports(&self) -> Result<Ports, String>;
    /// Returns all generated rules, in order.
    fn steps(&self, monitor: &Monitor<Self>) -> Result<Vec<Step>, String>;
    /// Returns the candidates that pass the prechecked steps.
    fn found(monitor: &Monitor<Self>, plan: &CompiledEndpoint, cluster: &Cluster) -> Vec<Self::Found>;
    /// Explains why [`Kind::found`] returned nothing.
    fn empty_reason(plan: &CompiledEndpoint, cluster: &Cluster) -> Emptiness;
}

impl Monitors {
    /// Selects all monitors. `default_settings` applies to fields that a monitor does not set.
    pub fn new(default_settings: Settings) -> Monitors {
        let section = Section { default_settings, namespaces: Vec::new(), selector: Some(Default::default()) };
        Monitors { services: Some(MonitorsOf::new(section.clone())), pods: MonitorsOf::new(section) }
    }

    /// Returns the monitors that a configuration asks for, if any. A new configuration needs new `Monitors`.
    pub(crate) fn configured(scrape: &Scrape) -> Option<Monitors> {
        let pods = MonitorsOf::new(Section::new(scrape.podmonitors.as_ref().or(scrape.servicemonitors.as_ref())?));
        Some(Monitors { services: scrape.servicemonitors.as_ref().map(Section::new).map(MonitorsOf::new), pods })
    }

    /// Returns the jobs of all monitors, with IDs such as `serviceMonitor/NAMESPACE/NAME/INDEX`. An invalid endpoint
    /// becomes a job with a problem and no targets, and does not affect other endpoints.
    pub fn jobs(&mut self, cluster: &Cluster, secrets: &dyn Secrets) -> Jobs {
        let mut jobs = Jobs::new();
        if let Some(services) = &mut self.services {
            services.add_jobs(cluster, secrets, &mut jobs);
        }
        self.pods.add_jobs(cluster, secrets, &mut jobs);
        jobs
    }
}

impl Provider for Monitors {
    fn owns(&self, id: &str) -> bool {
        [ServiceEndpoint::NAME, PodEndpoint::NAME].contains(&id.split('/').next().unwrap_or_default())
    }

    fn needs(&mut self, inputs: &Inputs<'_>) -> Needs {
        let mut needs = Needs::default();
        if let Some(services) = &self.services {
            services.add_needs(inputs.caches.whole(), &mut needs);
        }
        self.pods.add_needs(inputs.caches.whole(), &mut needs);
        needs
    }

    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs {
        Monitors::jobs(self, inputs.caches.whole(), inputs.secrets)
    }
}

impl<E: Kind> MonitorsOf<E> {
    fn new(section: Section) -> MonitorsOf<E> {
        MonitorsOf { section, endpoints: BTreeMap::new() }
    }

    fn add_needs(&self, cluster: &Cluster, needs: &mut Needs) {
        needs.watch(E::RESOURCE, &self.section.namespaces, "");
        let monitors = || self.section.select(E::monitors(cluster));
        let selected = monitors().filter_map(|one| one.spec.namespace_selector.names(&one.meta.key.namespace).ok());
        // Monitors in any namespace may select targets in any namespace, and one watch of each kind serves them all.
        let everywhere = self.section.namespaces.is_empty().then(Vec::new);
        for namespaces in selected.chain(everywhere).collect::<BTreeSet<_>>() {
            for resource in E::resources(cluster) {
                needs.watch(*resource, &namespaces, "");
            }
        }
        if monitors().any(|monitor| monitor.spec.attach_metadata.node) {
            needs.watch(Resource::Nodes, &[], "");
        }
    }

    fn add_jobs(&mut self, cluster: &Cluster, secrets: &dyn Secrets, jobs: &mut Jobs) {
        let mut before = std::mem::take(&mut self.endpoints);
        let default_settings = &self.section.default_settings;
        for monitor in self.section.select(E::monitors(cluster)) {
            let key = &monitor.meta.key;
            for (index, endpoint) in monitor.spec.endpoints.iter().enumerate() {
                let id: Arc<str> = format!("{}/{}/{}/{index}", E::NAME, key.namespace, key.name).into();
                let known = before.remove(&id).filter(|state| Arc::ptr_eq(&state.monitor, monitor));
                let mut state = known.unwrap_or_else(|| {
                    let endpoint = endpoint.as_ref().map_err(String::clone);
                    let plan =
                        endpoint.and_then(|endpoint| CompiledEndpoint::new(&id, monitor, endpoint, default_settings));
                    EndpointState { monitor: monitor.clone(), plan, cache: RelabelCache::default(), job: None }
                });
                jobs.insert(id.clone(), state.job(&id, default_settings, cluster, secrets));
                self.endpoints.insert(id, state);
            }
        }
    }
}

impl<E: Kind> EndpointState<E> {
    /// Returns the job, which is the same `Arc` as in the last round if nothing changed.
    fn job(
        &mut self,
        id: &Arc<str>,
        default_settings: &Settings,
        cluster: &Cluster,
        secrets: &dyn Secrets,
    ) -> Arc<Job> {
        let job = self.build(id, cluster, secrets).unwrap_or_else(|why| {
            self.cache.clear();
            Job::new(id, default_settings.clone(), Vec::new()).with_problem(Some(why))
        });
        job.or_unchanged(&mut self.job)
    }

    fn build(&mut self, id: &Arc<str>, cluster: &Cluster, secrets: &dyn Secrets) -> Result<Job, String> {
        let EndpointState { monitor, plan, cache, .. } = self;
        let plan = plan.as_mut().map_err(|why| why.clone())?;
        let access = endpoint_settings::access(&plan.requested, &monitor.meta.key.namespace, secrets)?;
        endpoint_settings::set_access(&mut plan.settings, access);
        let found = E::found(monitor, plan, cluster);
        let collector = cache.round(found, &plan.defaults, &plan.rules, plan.settings.keep_dropped);
        let job = Job { notice: plan.notice.clone(), ..collector.into_job(id.clone(), plan.settings.clone()) };
        // Endpoints stand in for slices in a cluster that has none, so a missing kind is not an error here.
        let mut resources = E::resources(cluster).iter().filter(|resource| !cluster.lacks(**resource));
        let refusal = resources.find_map(|resource| cluster.refusal(*resource, &plan.namespaces));
        let of_nodes = || cluster.refusal(Resource::Nodes, &[]).filter(|_| monitor.spec.attach_metadata.node);
        Ok(job.with_problem(refusal.or_else(of_nodes)).explained(|| E::empty_reason(plan, cluster)))
    }
}

impl CompiledEndpoint {
    fn new<E: Kind>(
        id: &str,
        monitor: &Monitor<E>,
        endpoint: &E,
        default_settings: &Settings,
    ) -> Result<CompiledEndpoint, String> {
        let EndpointSettings { settings, defaults, notices } =
            endpoint_settings::compile(id, &monitor.spec.job, endpoint.requested(), default_settings)?;
        let label_selector = LabelSelector::new(&monitor.spec.selector)?;
        let unchecked = endpoint.steps(monitor)?.into_iter().filter(|step| !step.prechecked).map(|step| step.rule);
        let rules: Vec<_> = unchecked.collect();
        let generated = rules.len() - endpoint.requested().relabelings.len();
        let rules =
            default_settings.rules(&rules).map_err(|RuleError { at, why }| match at.checked_sub(generated) {
                Some(at) => format!("`relabelings`: {}", RuleError { at, why }),
                None => format!("`targetLabels` or `podTargetLabels`: {why}"),
            })?;
        Ok(CompiledEndpoint {
            requested: endpoint.requested().clone(),
            label_selector,
            namespaces: monitor.spec.namespace_selector.names(&monitor.meta.key.namespace)?,
            ports: endpoint.ports()?,
            port: endpoint.port(),
            settings: settings.into(),
            defaults: defaults.into(),
            rules,
            notice: joined(notices.into_iter().chain(monitor.spec.ignored.notices(""))),
        })
    }

    /// Whether a pod in this phase can be a target.
    fn runs(&self, phase: &str) -> bool {
        self.requested.filter_running == Some(false) || !matches!(phase, "Failed" | "Succeeded")
    }
}
