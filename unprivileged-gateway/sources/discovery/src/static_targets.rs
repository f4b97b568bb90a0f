//! Provides the targets that the configuration lists, which are addresses or DNS names that resolve to several.
//!
//! Names are resolved every 30 s. While DNS fails, the previous addresses are kept.

use crate::job_template::JobTemplate;
use crate::{JobRegistry, Jobs, MissingReport};
use config::{IpFamily, StaticJob, split_dns_target};
use metrics::relabel::RuleError;
use model::labels::Labels;
use net::dns::DnsResolver;
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The interval at which names are resolved, like Prometheus' `refresh_interval`.
const REFRESH: Duration = Duration::from_secs(30);
/// Timeout for resolving one name.
const TIMEOUT: Duration = Duration::from_secs(10);

const SRV_PREFIX: &str = "dnssrv+";

/// The provider of the jobs below `scrape.static`.
pub struct StaticProvider {
    jobs: Vec<(JobTemplate, Vec<String>)>,
    names: DnsResolver,
    /// The last resolved addresses of a name.
    known: HashMap<(String, Option<IpFamily>), Vec<Labels>>,
}

impl StaticProvider {
    /// Fails if a relabelling rule is invalid.
    pub fn new(jobs: &BTreeMap<String, StaticJob>, names: DnsResolver) -> Result<StaticProvider, RuleError> {
        let template = |(name, job): (&String, &StaticJob)| {
            Ok((JobTemplate::new("static", name, &job.requested)?, job.targets.clone()))
        };
        Ok(StaticProvider { jobs: jobs.iter().map(template).collect::<Result<_, _>>()?, names, known: HashMap::new() })
    }

    /// Publishes the jobs, and again whenever a name resolves differently. Returns if there is no name to resolve.
    pub async fn run(mut self, registry: JobRegistry, missing: MissingReport, stop: CancellationToken) {
        let has_names = self.jobs.iter().flat_map(|(_, targets)| targets).any(|target| is_name(target));
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                jobs = self.resolve_jobs() => registry.replace_jobs("static", jobs),
            }
            missing.set(self.names_without_addresses());
            if !has_names {
                return;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(REFRESH) => {}
            }
        }
    }

    fn names_without_addresses(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (template, targets) in &self.jobs {
            for target in targets.iter().filter(|target| is_name(target)) {
                if self.known.get(&(target.clone(), template.ip_family())).is_none_or(Vec::is_empty) {
                    names.extend(template.shared_list(target));
                }
            }
        }
        names
    }

    async fn resolve_jobs(&mut self) -> Jobs {
        // All names are resolved concurrently, so that one that times out does not delay the others.
        let wanted = self.jobs.iter().flat_map(|(job, targets)| {
            targets.iter().filter(|target| is_name(target)).map(|target| (target.clone(), job.ip_family()))
        });
        let wanted: Vec<_> = wanted.collect();
        let lookups = wanted.iter().map(|(target, family)| resolve(&self.names, target, *family)).collect::<Vec<_>>();
        let results = futures_util::future::join_all(lookups).await;
        let results: HashMap<_, _> = wanted.into_iter().zip(results).collect();
        let mut jobs = Jobs::new();
        for (template, targets) in &mut self.jobs {
            let mut found = Vec::new();
            let mut problem = None;
            for target in targets.iter() {
                if !is_name(target) {
                    found.push(Labels::new([("__address__", target.as_str())]));
                    continue;
                }
                let key = (target.clone(), template.ip_family());
                match results[&key].clone() {
                    Ok(now) => drop(self.known.insert(key.clone(), now)),
                    Err(why) => problem = Some(why),
                }
                found.extend(self.known.get(&key).into_iter().flatten().cloned());
            }
            jobs.insert(template.id(), template.build_job(found, problem));
        }
        jobs
    }
}

/// Resolves a listed target without DNS: to itself, or to those of `found` that were discovered under the same name.
pub(super) fn known(target: &str, found: &[Labels]) -> Vec<Labels> {
    if !is_name(target) {
        return vec![Labels::new([("__address__", target)])];
    }
    let (name, port) = match target.strip_prefix(SRV_PREFIX) {
        Some(name) => (name, None),
        None => split_dns_target(target)
            .and_then(|(_, rest)| rest.rsplit_once(':'))
            .map_or((target, None), |(host, port)| (host, Some(port))),
    };
    let is_match = |labels: &&Labels| {
        let ends = |port: &str| labels.get("__address__").rsplit_once(':').is_some_and(|(_, given)| given == port);
        labels.get("__meta_dns_name") == name && port.is_none_or(ends)
    };
    found.iter().filter(is_match).cloned().collect()
}

fn is_name(target: &str) -> bool {
    split_dns_target(target).is_some() || target.starts_with(SRV_PREFIX)
}

/// Returns the targets that `dns+NAME:PORT` or `dnssrv+NAME` stands for now. The error is for users.
pub(super) async fn resolve(
    names: &DnsResolver,
    target: &str,
    family: Option<IpFamily>,
) -> Result<Vec<Labels>, String> {
    let timed_out = |_| format!("the DNS lookup of {target} timed out after {} s", TIMEOUT.as_secs());
    timeout(TIMEOUT, query(names, target, family)).await.map_err(timed_out)?
}

async fn query(names: &DnsResolver, target: &str, family: Option<IpFamily>) -> Result<Vec<Labels>, String> {
    if let Some(name) = target.strip_prefix(SRV_PREFIX) {
        let services = names.services(name).await.map_err(|e| e.to_string())?;
        let labels = services.iter().map(|(host, port)| {
            Labels::new([
                ("__address__", format!("{host}:{port}").as_str()),
                ("__meta_dns_name", name),
                ("__meta_dns_srv_record_target", host),
                ("__meta_dns_srv_record_port", &port.to_string()),
            ])
        });
        return Ok(labels.collect());
    }
    let (own_family, host_and_port) = split_dns_target(target).unwrap_or((None, target));
    let parts = host_and_port.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| format!("`{target}` has no port; write dns+NAME:PORT"))?;
    let addresses = names.addresses(host, own_family.or(family)).await.map_err(|e| e.to_string())?;
    let labels = addresses.iter().map(|ip| {
        Labels::new([("__address__", SocketAddr::new(*ip, port).to_string().as_str()), ("__meta_dns_name", host)])
    });
    Ok(labels.collect())
}
