//! Fetches profiles at an interval from endpoints such as those of Go's `net/http/pprof`.
//!
//! It uses the same loop and client as metrics. [`pull`] fetches the profiles. [`response`] turns cumulative profiles
//! into differences and splits large ones. Limitation: a type that is measured during the request (`cpu`) keeps its
//! connection open for nearly all of the interval.

mod pull;
mod response;
mod static_jobs;

use crate::Parts;
use crate::client::Client;
use crate::scrape_loop::{LoopStatus, ScrapeLoop};
use config::Pull;
use discovery::JobRegistry;
use net::dns::DnsResolver;
use std::sync::Arc;
use telemetry::now_ns;

/// Publishes the programs that the configuration lists. Annotated pods are published by the pod watch.
pub fn list(config: Option<&Pull>, registry: &JobRegistry) {
    registry.replace_jobs("static", config.map(static_jobs::jobs).unwrap_or_default());
}

/// Scrapes all targets of `registry`.
pub fn rounds(parts: &Parts<'_>, registry: &JobRegistry) -> impl Future<Output = ()> + Send + use<> {
    let client = Client::new(parts.budget.clone(), DnsResolver::system());
    let task = pull::Puller { client, intake: parts.store.clone(), telemetry: parts.telemetry.clone() };
    let clock = Arc::new(|| i64::try_from(now_ns() / 1_000_000).unwrap_or(i64::MAX));
    let registry = registry.clone();
    let owner = parts.owner.clone();
    let loop_status = LoopStatus::default();
    owner.watch(registry.clone(), loop_status.lag_check());
    ScrapeLoop { registry, owner, task: Arc::new(task), clock, loop_status }.run(parts.stopped.clone())
}
