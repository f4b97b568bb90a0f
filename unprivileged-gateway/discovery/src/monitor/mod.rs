//! Turns ServiceMonitors and PodMonitors into scrape jobs.
//!
//! [`Monitors::jobs`] walks all objects and recomputes only what has changed:
//!
//! 1. A monitor that is the same object as last time keeps its compiled rules ([`rules`]) and settings ([`endpoint_settings`]).
//! 2. The selector is matched against the labels of services (or pods) themselves ([`selector`]), and port and phase against the objects,
//!    with the result that the generated rules would have had. No label is written for whatever fails here.
//! 3. A few pointers remain for each target. If they are the same as last time, so is the target; otherwise its meta labels are
//!    written, the remaining rules run, and the result is remembered.
//! 4. A job in which nothing changed is the same `Arc<Job>` as before, so that scrapers can skip it by comparing pointers.
//!
//! Limitation: endpoints come in slices (`EndpointSlice`, at most 100 by default), and one changed address makes its whole slice new.

mod endpoint_settings;
#[cfg(test)]
pub(super) mod fixtures;
mod object_cache;
mod rules;
mod select_targets;
mod selector;
pub mod spec;
#[cfg(test)]
mod tests;

pub use object_cache::{Cluster, EndpointSliceCache, Named, ObjectCache};
pub use spec::{PodMonitor, ServiceMonitor};

use crate::kubernetes_labels::{Identified, RelabelCache};
use crate::{Access, Job, Jobs, Settings, TargetDefaults};
use config::Secret;
use endpoint_settings::EndpointSettings;
use model::relabel::{RuleError, Rules};
use rules::Step;
use select_targets::Ports;
use selector::LabelSelector;
use spec::{Monitor, PodEndpoint, ScrapeSpec, ServiceEndpoint};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Secrets and ConfigMaps. Called in each round, so results come from a cache; errors are for users.
pub trait Secrets {
    fn secret(&self, namespace: &str, name: &str, key: &str) -> Result<Secret, String>;
    fn config_map(&self, namespace: &str, name: &str, key: &str) -> Result<String, String>;
    /// Whether a monitor may use this local file. The author of the monitor decides where its content is sent.
    fn file(&self, path: &str) -> Result<PathBuf, String> {
        Ok(PathBuf::from(path))
    }
}

/// All monitors of a cluster, with their state from one round to the next.
#[derive(Debug)]
pub struct Monitors {
    usual: Settings,
    services: BTreeMap<Arc<str>, EndpointState<ServiceEndpoint>>,
    pods: BTreeMap<Arc<str>, EndpointState<PodEndpoint>>,
}

/// One endpoint of a monitor.
#[derive(Debug)]
struct EndpointState<E> {
    monitor: Arc<Monitor<E>>,
    /// The error is why the endpoint is not served.
    plan: Result<CompiledEndpoint, String>,
    memory: RelabelCache,
    job: Option<Arc<Job>>,
}

/// The part that depends only on the monitor.
#[derive(Debug)]
struct CompiledEndpoint {
    requested: ScrapeSpec,
    chosen: LabelSelector,
    ports: Ports,
    settings: Arc<Settings>,
    preset: Arc<TargetDefaults>,
    rules: Rules,
    notice: Option<String>,
}

/// An endpoint of either kind of monitor.
trait Kind: Sized {
    const NAME: &'static str;
    type Found: Identified;
    fn requested(&self) -> &ScrapeSpec;
    fn ports(&self) -> Result<Ports, String>;
    /// All generated rules, in order.
    fn steps(&self, monitor: &Monitor<Self>) -> Result<Vec<Step>, String>;
    /// The candidates that pass the prechecked steps.
    fn found(monitor: &Monitor<Self>, plan: &CompiledEndpoint, cluster: &Cluster) -> Vec<Self::Found>;
}

impl Monitors {
    /// `usual`: the defaults for what a monitor does not set. A new configuration needs new `Monitors`.
    pub fn new(usual: Settings) -> Monitors {
        Monitors { usual, services: BTreeMap::new(), pods: BTreeMap::new() }
    }

    /// The jobs of all monitors, by their ids: `serviceMonitor/NAMESPACE/NAME/INDEX`, `podMonitor/...`. An endpoint that cannot be used
    /// is a job with a problem and no targets; other endpoints are not affected.
    pub fn jobs(&mut self, cluster: &Cluster, secrets: &dyn Secrets) -> Jobs {
        let mut jobs = Jobs::new();
        round(&mut self.services, &cluster.service_monitors, &self.usual, cluster, secrets, &mut jobs);
        round(&mut self.pods, &cluster.pod_monitors, &self.usual, cluster, secrets, &mut jobs);
        jobs
    }
}

fn round<E: Kind>(
    lines: &mut BTreeMap<Arc<str>, EndpointState<E>>,
    monitors: &ObjectCache<Monitor<E>>,
    usual: &Settings,
    cluster: &Cluster,
    secrets: &dyn Secrets,
    jobs: &mut Jobs,
) {
    let mut before = std::mem::take(lines);
    for monitor in monitors.iter() {
        let key = &monitor.meta.key;
        for (index, endpoint) in monitor.spec.endpoints.iter().enumerate() {
            let id: Arc<str> = format!("{}/{}/{}/{index}", E::NAME, key.namespace, key.name).into();
            let mut line = before.remove(&id).filter(|line| Arc::ptr_eq(&line.monitor, monitor)).unwrap_or_else(|| {
                let plan = endpoint
                    .as_ref()
                    .map_err(String::clone)
                    .and_then(|e| CompiledEndpoint::new(&id, monitor, e, usual));
                EndpointState { monitor: monitor.clone(), plan, memory: RelabelCache::default(), job: None }
            });
            jobs.insert(id.clone(), line.job(&id, usual, cluster, secrets));
            lines.insert(id, line);
        }
    }
}

impl<E: Kind> EndpointState<E> {
    /// The job of this round; the one of the last round if nothing changed.
    fn job(&mut self, id: &Arc<str>, usual: &Settings, cluster: &Cluster, secrets: &dyn Secrets) -> Arc<Job> {
        let job = self.work(id, cluster, secrets).unwrap_or_else(|why| {
            self.memory.clear();
            Job { problem: Some(why), ..Job::new(id, usual.clone(), Vec::new()) }
        });
        let job = self.job.take().filter(|before| before.is(&job)).unwrap_or_else(|| Arc::new(job));
        self.job = Some(job.clone());
        job
    }

    fn work(&mut self, id: &Arc<str>, cluster: &Cluster, secrets: &dyn Secrets) -> Result<Job, String> {
        let EndpointState { monitor, plan, memory, .. } = self;
        let plan = plan.as_mut().map_err(|why| why.clone())?;
        plan.show(endpoint_settings::access(&plan.requested, &monitor.meta.key.namespace, secrets)?);
        let found = E::found(monitor, plan, cluster);
        let collector = memory.round(found, &plan.preset, &plan.rules, plan.settings.keep_dropped);
        Ok(Job { notice: plan.notice.clone(), ..collector.into_job(id.clone(), plan.settings.clone()) })
    }
}

impl CompiledEndpoint {
    fn new<E: Kind>(
        id: &str,
        monitor: &Monitor<E>,
        endpoint: &E,
        usual: &Settings,
    ) -> Result<CompiledEndpoint, String> {
        let EndpointSettings { settings, preset, notice } =
            endpoint_settings::form(id, &monitor.spec, endpoint.requested(), usual)?;
        let chosen = LabelSelector::new(&monitor.spec.selector)?;
        let unknown = endpoint.steps(monitor)?.into_iter().filter(|step| !step.prechecked).map(|step| step.rule);
        let rules: Vec<_> = unknown.collect();
        let generated = rules.len() - endpoint.requested().relabelings.len();
        let rules = Rules::new(&rules).map_err(|RuleError { at, why }| match at.checked_sub(generated) {
            Some(at) => format!("`relabelings`: {}", RuleError { at, why }),
            None => format!("`targetLabels` or `podTargetLabels`: {why}"),
        })?;
        Ok(CompiledEndpoint {
            requested: endpoint.requested().clone(),
            chosen,
            ports: endpoint.ports()?,
            settings: settings.into(),
            preset: preset.into(),
            rules,
            notice,
        })
    }

    /// Updates the credentials if they have changed.
    fn show(&mut self, access: Access) {
        if access != *self.settings.access {
            self.settings = Arc::new(Settings { access: access.into(), ..(*self.settings).clone() });
        }
    }

    /// Whether a pod in this phase can be a target.
    fn runs(&self, phase: &str) -> bool {
        self.requested.filter_running == Some(false) || !matches!(phase, "Failed" | "Succeeded")
    }
}
