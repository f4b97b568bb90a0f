//! Discovers targets from an HTTP server, in the format of Prometheus' `http_sd_configs`.
//!
//! After an error the previous list stays in use, also across a reload. The list is not stored on disk.

pub use crate::http_list::{ListBody, ListClient, ListError};

use crate::http_list::{HttpList, URL_LABEL};
use crate::job::Emptiness;
use crate::job_template::JobTemplate;
use crate::lookup::{ListSource, Lookup, LookupClients, LookupResult, TargetList};
use crate::relabel_cache::RelabelCache;
use crate::role::Found;
use crate::{Job, JobRegistry, Jobs, MissingReport};
use config::HttpSdJob;
use futures_util::StreamExt;
use metrics::relabel::RuleError;
use model::labels::{Labels, LabelsBuilder};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The provider name under which the jobs are published.
pub const PROVIDER: &str = "http";

/// The provider of the jobs below `scrape.http`.
pub struct HttpSdProvider(Vec<ListedJob>);

struct ListedJob {
    template: JobTemplate,
    url: String,
    lookup: Lookup,
    list: TargetList,
    cache: RelabelCache,
}

impl HttpSdProvider {
    /// Fails if a relabelling rule is invalid.
    pub fn new(jobs: &BTreeMap<String, HttpSdJob>) -> Result<HttpSdProvider, RuleError> {
        let listed = |(name, job): (&String, &HttpSdJob)| {
            let source = ListSource::Http(HttpList {
                url: job.url.clone(),
                access: Arc::new(job.discovery.access().into()),
                follow_redirects: job.discovery.follow_redirects,
                max_bytes: job.discovery.max_size,
            });
            Ok(ListedJob {
                template: JobTemplate::new(PROVIDER, name, &job.requested)?,
                url: job.url.clone(),
                lookup: Lookup { source, refresh: job.refresh },
                list: TargetList::default(),
                cache: RelabelCache::default(),
            })
        };
        jobs.iter().map(listed).collect::<Result<_, _>>().map(HttpSdProvider)
    }

    /// Publishes the jobs, and again whenever a list has changed.
    pub async fn run(
        mut self,
        clients: LookupClients,
        registry: JobRegistry,
        missing: MissingReport,
        stop: CancellationToken,
    ) {
        let earlier = registry.jobs();
        let mut jobs = Jobs::new();
        for job in &mut self.0 {
            let targets = earlier.get(&job.template.id()).map(|earlier| listed_targets(earlier, &job.url));
            job.list.update(LookupResult { targets, problem: None });
            jobs.insert(job.template.id(), job.build(false));
        }
        drop(earlier);
        registry.replace_jobs(PROVIDER, jobs.clone());
        let results = self.0.iter().enumerate();
        let results = results.map(|(at, job)| job.lookup.clone().results(clients.clone()).map(move |new| (at, new)));
        let mut results = futures_util::stream::select_all(results.map(Box::pin).collect::<Vec<_>>());
        let mut has_result = vec![false; self.0.len()];
        loop {
            let empty = self.0.iter().filter(|job| job.list.targets.is_empty());
            missing.set(empty.filter_map(|job| job.template.shared_list("the list")));
            let (at, result) = tokio::select! {
                () = stop.cancelled() => return,
                Some(next) = results.next() => next,
            };
            let job = &mut self.0[at];
            match (&job.list.problem, &result.problem) {
                (None, Some(problem)) => tracing::warn!("{}: {problem}", job.template.id()),
                (Some(_), None) => tracing::info!("{}: fetching targets succeeded again", job.template.id()),
                _ => {}
            }
            let is_first = !std::mem::replace(&mut has_result[at], true);
            if job.list.update(result) || is_first {
                jobs.insert(job.template.id(), job.build(true));
                registry.replace_jobs(PROVIDER, jobs.clone());
            }
        }
    }
}

impl ListedJob {
    fn build(&mut self, has_result: bool) -> Arc<Job> {
        let found = self.list.targets.iter().cloned().map(Found::Listed);
        let job = self.template.relabel(found, &mut self.cache).with_problem(self.list.problem.clone());
        let reason =
            if has_result { "the server returned no targets" } else { "waiting for the server's first response" };
        Arc::new(job.explained(|| Emptiness::Idle(reason.to_owned())))
    }
}

/// Returns the targets that a job of an earlier configuration got from `url`.
fn listed_targets(job: &Job, url: &str) -> Vec<Labels> {
    let kept = job.targets.iter().map(|target| &target.discovered);
    let labels = kept.chain(job.dropped.iter().map(|dropped| &dropped.discovered)).map(|target| {
        let mut labels = LabelsBuilder::default();
        target.source.describe(&mut labels);
        labels.finish()
    });
    labels.filter(|labels| labels.get(URL_LABEL) == url).collect()
}
