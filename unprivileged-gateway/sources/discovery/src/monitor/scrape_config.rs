//! The operator's ScrapeConfig (`monitoring.coreos.com/v1alpha1`), with static, file, HTTP, DNS and Kubernetes
//! discovery.
//!
//! Any other mechanism gets a notice, and the job keeps the targets of those that are supported.

use super::custom_jobs::{CustomSpec, TargetSource, Translation, listed};
use super::{Cluster, endpoint_settings, rules};
use crate::object_cache::ObjectCache;
use crate::object_cache::Resource;
use crate::operator::scrape_config::{DnsConfig, FileConfig, KubernetesConfig, Namespaces, WrittenSelector};
use crate::operator::spec::{NAMESPACES_MAX, ScrapeSpec, filled};
use crate::operator::{ScrapeConfig, ScrapeConfigSpec};
use crate::role::RoleQuery;
use crate::{duration, file_sd};
use config::{Role, RoleSelector};
use std::time::Duration;

/// Maximum number of lookups and Kubernetes queries of one object. Each is a task or a set of watches.
const SOURCES_MAX: usize = 256;
const REFRESH_MIN: Duration = Duration::from_secs(1);
const DNS_REFRESH: Duration = Duration::from_secs(30);

impl CustomSpec for ScrapeConfigSpec {
    const NAME: &'static str = "scrapeConfig";
    const RESOURCE: Resource = Resource::ScrapeConfigs;

    fn objects(cluster: &Cluster) -> &ObjectCache<ScrapeConfig> {
        &cluster.scrape_configs
    }

    fn translate(&self, _: &str) -> Result<Translation<'_>, String> {
        let mut sources = Vec::new();
        let mut notices = Vec::new();
        for config in &self.files {
            sources.push(config.source().map_err(|why| format!("`fileSDConfigs`: {why}"))?);
        }
        for config in &self.http {
            let refresh = refresh(&config.refresh_interval, config::HTTP_SD_REFRESH)?;
            sources.push(TargetSource::Http {
                url: config.url.clone(),
                request: config.request.clone().into(),
                refresh,
            });
            notices.extend(endpoint_settings::ignored(&config.request, "httpSDConfigs."));
        }
        for config in &self.dns {
            sources.extend(config.sources(&mut notices).map_err(|why| format!("`dnsSDConfigs`: {why}"))?);
        }
        for config in &self.kubernetes {
            if filled(&config.api_server).is_some() {
                notices
                    .push("`kubernetesSDConfigs.apiServer` is not supported: its targets are not scraped".to_owned());
                continue;
            }
            sources.push(TargetSource::Role(config.query().map_err(|why| format!("`kubernetesSDConfigs`: {why}"))?));
            notices.extend(config.ignored.notices("kubernetesSDConfigs."));
        }
        if sources.len() > SOURCES_MAX {
            return Err(format!(
                "the object has more than {SOURCES_MAX} sources of targets; split it into several objects"
            ));
        }
        if !self.static_configs.is_empty() {
            sources.push(listed(self.static_configs.iter().map(|config| (&config.targets, &config.labels)))?);
        }
        let path = self.metrics_path.clone();
        let interval = self.scrape_interval.clone();
        Ok(Translation {
            job: &self.job,
            requested: ScrapeSpec { path, interval, ..self.requested.clone() },
            generated: rules::of_scrape_config(filled(&self.job_name)),
            own: ("relabelings", &self.requested.relabelings),
            sources,
            notices,
        })
    }
}

fn refresh(written: &Option<String>, default: Duration) -> Result<Duration, String> {
    let Some(text) = filled(written) else { return Ok(default) };
    let invalid =
        || format!("`refreshInterval: {text}` is not a valid duration; write a number and a unit, such as 30s");
    Ok(duration::parse(text).ok_or_else(invalid)?.max(REFRESH_MIN))
}

impl FileConfig {
    /// Prometheus notices a changed file at once, so `refreshInterval` is not used: the files are polled often.
    fn source(&self) -> Result<TargetSource, String> {
        let is_list = |path: &&String| [".json", ".yml", ".yaml"].iter().any(|end| path.to_lowercase().ends_with(end));
        match self.files.iter().find(|path| !is_list(path)) {
            Some(other) => Err(format!("`{other}` does not end with .json, .yml or .yaml")),
            None => Ok(TargetSource::Files { paths: self.files.clone(), refresh: file_sd::POLL_INTERVAL }),
        }
    }
}

impl DnsConfig {
    fn sources(&self, notices: &mut Vec<String>) -> Result<Vec<TargetSource>, String> {
        let refresh = refresh(&self.refresh_interval, DNS_REFRESH)?;
        let (start, end) = match (filled(&self.record).unwrap_or("SRV"), self.port) {
            ("SRV", _) => ("dnssrv+", String::new()),
            ("A", Some(port)) => ("dns4+", format!(":{port}")),
            ("AAAA", Some(port)) => ("dns6+", format!(":{port}")),
            (record @ ("A" | "AAAA"), None) => return Err(format!("`type: {record}` needs a `port`")),
            _ => {
                notices.push("`dnsSDConfigs` supports only the types SRV, A and AAAA".to_owned());
                return Ok(Vec::new());
            }
        };
        Ok(self.names.iter().map(|name| TargetSource::Dns { name: format!("{start}{name}{end}"), refresh }).collect())
    }
}

impl KubernetesConfig {
    fn query(&self) -> Result<RoleQuery, String> {
        let role = |name: &str| {
            let known = Role::ALL.into_iter().find(|role| role.name().eq_ignore_ascii_case(name));
            known.ok_or_else(|| {
                format!("`{name}` is not a valid role; write Node, Pod, Service, Endpoints, EndpointSlice or Ingress")
            })
        };
        let selector = |WrittenSelector { role: name, label, field }: &WrittenSelector| {
            Ok(RoleSelector { role: role(name)?, label: label.clone(), field: field.clone() })
        };
        let selectors = self.selectors.iter().map(selector).collect::<Result<Vec<_>, String>>()?;
        let Namespaces { names, own_namespace } = &self.namespaces;
        if names.len() > NAMESPACES_MAX {
            return Err(format!("`namespaces` has more than {NAMESPACES_MAX} names; omit it to select all namespaces"));
        }
        let attach = config::AttachMetadata { node: self.attach_metadata.node, ..Default::default() };
        RoleQuery::new(role(&self.role)?, names, *own_namespace, &selectors, attach)
    }
}
