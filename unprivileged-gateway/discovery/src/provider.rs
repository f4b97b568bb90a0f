//! The providers that build jobs from Kubernetes objects.
//!
//! Each [`Provider`] declares which kinds it needs and builds its jobs from the shared caches. The union of all
//! [`Needs`] is watched once. Needs may depend on the objects: a monitor decides in which namespaces services are
//! needed.

use crate::annotated::AnnotatedPods;
use crate::annotated_profiles::{self, ProfiledPods};
use crate::kubernetes::Resource;
use crate::lookup::{Lookup, TargetList};
use crate::monitor::{CustomJobs, Monitors, ProbeSpec, ScrapeConfigSpec, Secrets};
use crate::object_cache::Caches;
use crate::role::RoleJob;
use crate::{Jobs, Settings};
use config::{Pull, Scrape};
use metrics::relabel::RuleError;
use std::collections::{BTreeMap, BTreeSet};

/// A source of jobs. It caches its results from one round to the next.
pub(crate) trait Provider: Send {
    /// Whether a job's id is one of this provider's. Its earlier jobs stay while it waits for a list.
    fn owns(&self, id: &str) -> bool;

    /// Returns the required watches and lookups, given the objects that are known so far.
    fn needs(&mut self, inputs: &Inputs<'_>) -> Needs;

    /// Returns all its jobs. A job in which nothing changed is the same `Arc` as in the last round.
    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs;
}

/// Everything that jobs are built from.
pub(crate) struct Inputs<'a> {
    pub(crate) caches: &'a Caches,
    /// The results of [`Needs::lookups`], under the same keys.
    pub(crate) lists: &'a BTreeMap<String, TargetList>,
    pub(crate) secrets: &'a dyn Secrets,
}

/// The objects that one watch covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    pub(crate) resource: Resource,
    /// The field selector, which may be empty.
    pub(crate) fields: String,
    /// `None` means all namespaces.
    pub(crate) namespace: Option<String>,
}

/// The watches and lookups that a provider needs to build its jobs.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    pub(crate) scopes: BTreeSet<Scope>,
    /// Lists of targets from outside Kubernetes, by a key that begins with the id of their job.
    pub(crate) lookups: BTreeMap<String, Lookup>,
}

impl Needs {
    /// Adds the objects of a kind in these namespaces, or in all if the list is empty.
    pub(crate) fn watch(&mut self, resource: Resource, namespaces: &[String], fields: &str) {
        let scope = |namespace| Scope { resource, fields: fields.to_owned(), namespace };
        if namespaces.is_empty() || !resource.is_namespaced() {
            self.scopes.insert(scope(None));
        } else {
            // The names come from objects that any user may write, and become part of a URL.
            let valid = namespaces.iter().filter(|name| config::is_namespace(name));
            self.scopes.extend(valid.map(|name| scope(Some(name.clone()))));
        }
    }

    fn all_pods() -> Needs {
        let mut needs = Needs::default();
        needs.watch(Resource::Pods, &[], "");
        needs
    }
}

/// Returns the providers that a configuration enables. Fails if a relabelling rule is invalid.
pub(crate) fn configured(scrape: &Scrape, pull: Option<&Pull>) -> Result<Vec<Box<dyn Provider>>, RuleError> {
    let mut providers: Vec<Box<dyn Provider>> = Vec::new();
    for (name, job) in &scrape.kubernetes {
        providers.push(Box::new(RoleJob::new(name, job)?));
    }
    if let Some(monitors) = Monitors::configured(scrape) {
        providers.push(Box::new(monitors));
    }
    if let Some(section) = &scrape.probes {
        providers.push(Box::new(CustomJobs::<ProbeSpec>::new(section)));
    }
    if let Some(section) = &scrape.scrapeconfigs {
        providers.push(Box::new(CustomJobs::<ScrapeConfigSpec>::new(section)));
    }
    if let Some(pods) = &scrape.annotated_pods {
        let settings = Settings { names: pods.names, ..Settings::every(pods.interval, pods.clustered) };
        providers.push(Box::new(AnnotatedPods::new(settings, pods.exclude_apps.clone())));
    }
    if let Some(pull) = pull {
        let (settings, types) = (annotated_profiles::settings(pull), annotated_profiles::types(pull));
        providers.push(Box::new(ProfiledPods::new(settings, &types)));
    }
    Ok(providers)
}

impl Provider for AnnotatedPods {
    fn owns(&self, id: &str) -> bool {
        id == "annotated_pods"
    }

    fn needs(&mut self, _: &Inputs<'_>) -> Needs {
        Needs::all_pods()
    }

    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs {
        let job = self.job(&inputs.caches.whole().pods);
        Jobs::from([(job.id.clone(), job)])
    }
}

impl Provider for ProfiledPods {
    fn owns(&self, id: &str) -> bool {
        id.starts_with("profiles/")
    }

    fn needs(&mut self, _: &Inputs<'_>) -> Needs {
        Needs::all_pods()
    }

    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs {
        ProfiledPods::jobs(self, &inputs.caches.whole().pods)
    }
}
