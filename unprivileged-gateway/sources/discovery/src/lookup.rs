//! Lists of targets that are fetched at an interval: from an HTTP server, from DNS, or from files.
//!
//! A failed attempt reports its problem and no targets, so that the previous list stays in use.

use crate::file_sd::TargetFiles;
use crate::http_list::{HttpList, ListClient};
use crate::static_targets;
use futures_util::Stream;
use model::labels::Labels;
use net::dns::DnsResolver;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The maximum delay after a failure. With a long `refresh`, a job would otherwise stay empty after a first failure.
const RETRY_MAX: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct LookupClients {
    pub http: Arc<dyn ListClient>,
    pub names: DnsResolver,
}

/// One list of targets, and how often it is fetched.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Lookup {
    pub(crate) source: ListSource,
    pub(crate) refresh: Duration,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ListSource {
    Http(HttpList),
    /// A target such as `dns4+NAME:PORT` or `dnssrv+NAME`.
    Dns(String),
    Files(Vec<PathBuf>),
}

/// The result of one attempt.
#[derive(Debug)]
pub(crate) struct LookupResult {
    /// `None` leaves the last list in use.
    pub(crate) targets: Option<Vec<Labels>>,
    pub(crate) problem: Option<String>,
}

impl From<Result<Vec<Labels>, String>> for LookupResult {
    fn from(result: Result<Vec<Labels>, String>) -> LookupResult {
        let problem = result.as_ref().err().cloned();
        LookupResult { targets: result.ok(), problem }
    }
}

/// The targets of a lookup's last successful attempt, and the problem of its last attempt.
#[derive(Debug, Default)]
pub(crate) struct TargetList {
    pub(crate) targets: Vec<Arc<Labels>>,
    pub(crate) problem: Option<String>,
}

impl TargetList {
    /// Applies a result and returns whether anything changed. Unchanged targets keep their `Arc`.
    pub(crate) fn update(&mut self, result: LookupResult) -> bool {
        let mut has_changed = self.problem != result.problem;
        self.problem = result.problem;
        if let Some(mut targets) = result.targets {
            targets.sort_unstable();
            let shared = |labels: Labels| match self.targets.binary_search_by(|known| (**known).cmp(&labels)) {
                Ok(at) => self.targets[at].clone(),
                Err(_) => Arc::new(labels),
            };
            let targets: Vec<_> = targets.into_iter().map(shared).collect();
            has_changed |= targets != self.targets;
            self.targets = targets;
        }
        has_changed
    }
}

impl Lookup {
    /// Returns the result of an attempt now, and of another after each `refresh`.
    pub(crate) fn results(self, clients: LookupClients) -> impl Stream<Item = LookupResult> + Send {
        let start = (self, clients, None, Duration::ZERO);
        futures_util::stream::unfold(start, |(lookup, clients, mut files, wait)| async move {
            // Files, DNS and HTTP servers do not announce changes, so they are polled.
            tokio::time::sleep(wait).await;
            let result = lookup.attempt(&clients, &mut files).await;
            let wait = if result.targets.is_some() { lookup.refresh } else { lookup.refresh.min(RETRY_MAX) };
            Some((result, (lookup, clients, files, wait)))
        })
    }

    /// `files` keeps the content of files from one attempt to the next.
    async fn attempt(&self, clients: &LookupClients, files: &mut Option<TargetFiles>) -> LookupResult {
        match &self.source {
            ListSource::Http(list) => list.fetch(&*clients.http, self.refresh).await.into(),
            ListSource::Dns(name) => static_targets::resolve(&clients.names, name, None).await.into(),
            ListSource::Files(paths) => {
                let mut reader = files.take().unwrap_or_else(|| TargetFiles::new(paths.clone()));
                // Reading may block on an unresponsive disk.
                match tokio::task::spawn_blocking(move || (reader.poll(), reader)).await {
                    Ok(((targets, problem), reader)) => {
                        *files = Some(reader);
                        LookupResult { targets: Some(targets), problem }
                    }
                    Err(_) => Err("reading target files panicked".to_owned()).into(),
                }
            }
        }
    }
}
