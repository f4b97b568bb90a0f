//! Turns the events of the watches into scrape jobs.
//!
//! Events are debounced for at most a few seconds. A provider's earlier jobs stay until everything that it needs has
//! been listed, or targets would lack labels. Providers reuse unchanged jobs. After a rebuild the publisher
//! pauses nine times as long, so it uses at most a tenth of a core.

use super::WatchOutputs;
use super::secrets::{self, SecretCache};
use super::watch::RetryDelays;
use super::watch_set::{Report, WatchSet};
use crate::provider::{Inputs, Needs, Provider};
use crate::{Job, Jobs};
use kube::Client;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use telemetry::kubernetes::RejectedMonitor;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The provider name under which the jobs are published.
pub const PROVIDER: &str = "kubernetes";

/// The state that building jobs needs. It is shared with a blocking thread during a build.
pub(super) struct JobBuilder {
    pub(super) providers: Vec<Box<dyn Provider>>,
    pub(super) watches: WatchSet,
    pub(super) secret_cache: SecretCache,
}

pub(super) struct JobPublisher {
    builder: Arc<Mutex<JobBuilder>>,
    client: Client,
    outputs: WatchOutputs,
    delays: RetryDelays,
    changed: bool,
    /// The jobs in the registries, which initially are those of the previous configuration.
    published: Jobs,
    pause_until: Instant,
}

/// Removes the jobs of an earlier configuration that none of `providers` will replace.
pub(super) fn remove_other_jobs(providers: &[Box<dyn Provider>], outputs: &WatchOutputs) {
    for registry in [&outputs.registry, &outputs.profiles] {
        let mut jobs = registry.jobs_of(PROVIDER);
        jobs.retain(|id, _| providers.iter().any(|provider| provider.owns(id)));
        registry.replace_jobs(PROVIDER, jobs);
    }
    if providers.is_empty() {
        outputs.status.monitors(0, Vec::new());
    }
}

impl JobPublisher {
    /// `published` holds the jobs of the earlier configuration.
    pub(super) fn new(
        builder: JobBuilder,
        client: Client,
        outputs: WatchOutputs,
        delays: RetryDelays,
        published: Jobs,
    ) -> JobPublisher {
        let builder = Arc::new(Mutex::new(builder));
        JobPublisher { builder, client, outputs, delays, changed: false, published, pause_until: Instant::now() }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self, mut reports: mpsc::Receiver<Report>) {
        let mut secrets_timer = tokio::time::interval(self.delays.secrets);
        secrets_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The first round starts the watches.
        self.publish().await;
        loop {
            tokio::select! {
                Some(report) = reports.recv() => self.apply_report(report),
                _ = secrets_timer.tick() => self.refresh_secrets().await,
            }
            if self.changed {
                self.settle(&mut reports).await;
                self.publish().await;
            }
        }
    }

    fn apply_report(&mut self, report: Report) {
        let changed = self.builder.lock().watches.apply(report);
        self.changed |= changed;
    }

    /// Applies reports until none has arrived for `delays.settle`, or `delays.settle_max` has passed.
    async fn settle(&mut self, reports: &mut mpsc::Receiver<Report>) {
        let last = Instant::now() + self.delays.settle_max;
        loop {
            let due = (Instant::now() + self.delays.settle).min(last).max(self.pause_until);
            match tokio::time::timeout_at(due, reports.recv()).await {
                Ok(Some(report)) => self.apply_report(report),
                Ok(None) | Err(_) => return,
            }
            if Instant::now() >= last.max(self.pause_until) {
                return;
            }
        }
    }

    /// Builds the jobs, reads the credentials that they refer to, and publishes them.
    async fn publish(&mut self) {
        self.changed = false;
        let mut build_time = Duration::ZERO;
        let (jobs, missing_lists) = loop {
            let builder = self.builder.clone();
            let earlier = self.published.clone();
            let started = Instant::now();
            let build = move || builder.lock().jobs(&earlier);
            let Ok(built) = tokio::task::spawn_blocking(build).await else {
                tracing::error!("building scrape jobs panicked; keeping the previous jobs");
                return;
            };
            build_time += started.elapsed();
            let missing = self.builder.lock().secret_cache.missing();
            if missing.is_empty() {
                break built;
            }
            let read = secrets::read(&self.client, missing).await;
            self.builder.lock().secret_cache.put(read);
        };
        self.pause_until = Instant::now() + build_time.saturating_mul(9).min(Duration::from_secs(60));
        let rejected = jobs.values().filter_map(|job| {
            let why = job.problem.clone()?;
            Some(RejectedMonitor { id: job.id.to_string(), why })
        });
        self.outputs.status.monitors(jobs.len(), rejected.collect());
        self.replace_jobs(jobs);
        self.outputs.missing.set(missing_lists);
    }

    fn replace_jobs(&mut self, jobs: Jobs) {
        let pair = |(old, new): (&Arc<Job>, &Arc<Job>)| Arc::ptr_eq(old, new);
        if self.published.len() == jobs.len() && self.published.values().zip(jobs.values()).all(pair) {
            return;
        }
        for (id, job) in &jobs {
            let earlier = self.published.get(id).and_then(|job| job.notice.as_ref());
            if let Some(notice) = job.notice.as_ref().filter(|notice| Some(*notice) != earlier) {
                tracing::warn!("{id}: {notice}");
            }
        }
        let (profiles, others): (Jobs, Jobs) =
            jobs.clone().into_iter().partition(|(id, _)| id.starts_with("profiles/"));
        self.outputs.registry.replace_jobs(PROVIDER, others);
        self.outputs.profiles.replace_jobs(PROVIDER, profiles);
        self.published = jobs;
    }

    /// Reads the credentials in use again; changed ones cause a rebuild.
    async fn refresh_secrets(&mut self) {
        let cached = self.builder.lock().secret_cache.held();
        if !cached.is_empty() {
            let read = secrets::read(&self.client, cached).await;
            let changed = self.builder.lock().secret_cache.put(read);
            for object in &changed {
                tracing::info!("{object} has changed; rebuilding the jobs that use it");
            }
            self.changed |= !changed.is_empty();
        }
    }
}

impl JobBuilder {
    /// Adjusts the watches to the providers' needs, and returns all jobs with the names of the lists that they lack.
    /// A provider that is waiting for a list keeps its jobs from `earlier`.
    fn jobs(&mut self, earlier: &Jobs) -> (Jobs, Vec<String>) {
        let JobBuilder { providers, watches, secret_cache } = self;
        let inputs = Inputs { caches: &watches.caches, lists: &watches.lists, secrets: secret_cache };
        let needs: Vec<Needs> = providers.iter_mut().map(|provider| provider.needs(&inputs)).collect();
        watches.reconcile(&needs);
        let inputs = Inputs { caches: &watches.caches, lists: &watches.lists, secrets: secret_cache };
        let mut jobs = Jobs::new();
        let mut missing = Vec::new();
        let mut is_complete = true;
        for (provider, needs) in providers.iter_mut().zip(&needs) {
            if watches.is_complete(needs) {
                jobs.extend(provider.jobs(&inputs));
                missing.extend(watches.missing(needs));
                continue;
            }
            is_complete = false;
            let mut kept = earlier.iter().filter(|(id, _)| provider.owns(id)).peekable();
            if kept.peek().is_none() {
                missing.extend(watches.missing(needs));
            }
            jobs.extend(kept.map(|(id, job)| (id.clone(), job.clone())));
        }
        // A waiting provider has not requested its credentials in this round, but will need them again.
        if is_complete {
            secret_cache.keep_used();
        }
        missing.extend(secret_cache.unreadable());
        (jobs, missing)
    }
}
