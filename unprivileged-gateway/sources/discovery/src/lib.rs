//! Discovers scrape targets from the configuration, files, DNS, HTTP servers and Kubernetes.
//!
//! Each provider publishes its [`Job`]s of [`Target`]s on the [`JobRegistry`], replacing its previous ones. Scrape
//! loops compare jobs by identity, so an unchanged job costs nothing. [`relabel`] is the last step of every provider.
//!
//! # Where to start
//!
//! - Each discovery role has a file beside `role/mod.rs`, and each object of the Prometheus operator one beside
//!   `monitor/mod.rs`. `provider.rs` lists what is watched for them.
//! - `relabel.rs` decides which targets are scraped, and `kubernetes/events/mod.rs` reads events (ADR 27).

pub mod access;
pub mod annotated;
mod annotated_profiles;
mod annotation_notices;
mod discovered;
pub mod dry_run;
mod duration;
mod enabled_providers;
pub mod file_sd;
mod http_list;
pub mod http_sd;
pub mod job;
mod job_template;
pub mod kubectl_output;
pub mod kubernetes;
mod list_watch_error;
mod lookup;
mod loopback;
mod missing;
pub mod monitor;
mod object_cache;
pub mod objects;
mod operator;
mod own_namespace;
pub mod profile_jobs;
mod provider;
pub mod relabel;
mod relabel_cache;
mod role;
pub mod secrets;
pub mod static_targets;
mod synthetic_pods;
mod target_groups;
mod wire;

pub use access::{Access, Credential};
pub use discovered::{DiscoveredTarget, Source, TargetDefaults};
pub use job::{Dropped, Job, Limits, Protocol, Settings, SingleNode, Target, TargetOptions, TargetOwnership};
pub use lookup::LookupClients;
pub use missing::{MissingLists, MissingReport};

use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// All jobs by their id.
pub type Jobs = BTreeMap<Arc<str>, Arc<Job>>;

/// The current jobs of all providers. Clones are cheap and refer to the same registry.
#[derive(Clone, Debug)]
pub struct JobRegistry {
    by_provider: Arc<watch::Sender<BTreeMap<&'static str, Arc<Jobs>>>>,
    loopback: Arc<parking_lot::Mutex<loopback::LoopbackTargets>>,
}

impl Default for JobRegistry {
    fn default() -> JobRegistry {
        JobRegistry { by_provider: Arc::new(watch::Sender::new(BTreeMap::new())), loopback: Arc::default() }
    }
}

impl JobRegistry {
    /// Replaces all jobs that `provider` has published. Jobs that did not change should be the same `Arc` as before.
    pub fn replace_jobs(&self, provider: &'static str, jobs: Jobs) {
        self.by_provider.send_modify(|by_provider| {
            by_provider.insert(provider, Arc::new(jobs));
        });
    }

    /// Makes the targets on loopback those of this node, or with `None` ordinary ones again.
    pub fn name_loopback_targets(&self, node: Option<&str>) {
        let mut loopback = self.loopback.lock();
        if loopback.node.as_deref() != node {
            *loopback = loopback::LoopbackTargets::of(node.map(str::to_owned));
            drop(loopback);
            self.by_provider.send_modify(|_| {});
        }
    }

    /// Subscribes to changes. Read the new jobs with [`JobRegistry::jobs`].
    pub fn changes(&self) -> watch::Receiver<BTreeMap<&'static str, Arc<Jobs>>> {
        self.by_provider.subscribe()
    }

    pub fn jobs_of(&self, provider: &str) -> Jobs {
        self.by_provider.borrow().get(provider).map(|jobs| (**jobs).clone()).unwrap_or_default()
    }

    /// Returns the jobs of all providers. Their IDs are unique, because each begins with the provider's kind.
    pub fn jobs(&self) -> Jobs {
        let by_provider = self.by_provider.borrow().clone();
        let mut jobs = by_provider.values().flat_map(|jobs| Jobs::clone(jobs)).collect();
        self.loopback.lock().rename(&mut jobs);
        jobs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn provider_replaces_only_its_own_jobs() {
        let registry = JobRegistry::default();
        let mut changes = registry.changes();
        let jobs = |ids: &[&str]| -> Jobs {
            ids.iter().map(|id| (Arc::from(*id), Arc::new(Job::new(id, Settings::default(), Vec::new())))).collect()
        };
        registry.replace_jobs("static", jobs(&["static/a", "static/b"]));
        registry.replace_jobs("files", jobs(&["files/c"]));
        changes.changed().await.expect("the registry is not dropped");
        registry.replace_jobs("static", jobs(&["static/b"]));
        let ids: Vec<String> = registry.jobs().keys().map(|id| id.to_string()).collect();
        assert_eq!(ids, ["files/c", "static/b"]);
    }
}
