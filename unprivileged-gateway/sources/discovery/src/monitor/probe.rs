//! The operator's Probe (`monitoring.coreos.com/v1`): listed targets or ingresses, each checked by a prober such as
//! the blackbox exporter.

use super::custom_jobs::{CustomSpec, TargetSource, Translation, listed};
use super::selector::LabelSelector;
use super::{Cluster, rules};
use crate::object_cache::ObjectCache;
use crate::object_cache::Resource;
use crate::operator::spec::{ScrapeSpec, filled};
use crate::operator::{Probe, ProbeSpec};
use crate::role::RoleQuery;
use config::Role;

impl CustomSpec for ProbeSpec {
    const NAME: &'static str = "probe";
    const RESOURCE: Resource = Resource::Probes;

    fn objects(cluster: &Cluster) -> &ObjectCache<Probe> {
        &cluster.probes
    }

    fn translate(&self, namespace: &str) -> Result<Translation<'_>, String> {
        let prober = &self.prober;
        if prober.url.is_empty() || prober.url.contains(['/', '@']) {
            return Err("`prober.url` is not HOST:PORT; set `scheme` and `path` separately".to_owned());
        }
        let params = self.params.iter().map(|one| (one.name.clone(), one.values.clone()));
        let module = filled(&self.module).map(|module| ("module".to_owned(), vec![module.to_owned()]));
        let requested = ScrapeSpec {
            path: Some(filled(&prober.path).unwrap_or("/probe").to_owned()),
            scheme: prober.scheme.clone(),
            params: params.chain(module).collect(),
            proxy: prober.proxy.clone(),
            ..self.requested.clone()
        };
        let mut notices: Vec<String> = prober.ignored.notices("prober.").collect();
        let (source, own) = match (&self.targets.static_config, &self.targets.ingress) {
            (Some(written), ingress) => {
                notices.extend(
                    ingress.as_ref().map(|_| "`targets.ingress` is ignored, because `staticConfig` is set".to_owned()),
                );
                let mut labels = written.labels.clone();
                labels.entry("namespace".to_owned()).or_insert_with(|| namespace.to_owned());
                (listed([(&written.targets, &labels)].into_iter())?, &written.relabeling_configs)
            }
            (None, Some(ingress)) => {
                let namespaces = ingress.namespace_selector.names(namespace)?;
                let query = RoleQuery::new(Role::Ingress, &namespaces, false, &[], Default::default())?;
                let label_selector = LabelSelector::new(&ingress.selector)?;
                (TargetSource::Ingresses(query, label_selector, namespaces), &ingress.relabeling_configs)
            }
            (None, None) => return Err("`targets` has neither `staticConfig` nor `ingress`".to_owned()),
        };
        let of_ingresses = matches!(source, TargetSource::Ingresses(..));
        Ok(Translation {
            job: &self.job,
            requested,
            generated: rules::of_probe(filled(&self.job_name), &prober.url, of_ingresses),
            own: ("relabelingConfigs", own),
            sources: vec![source],
            notices,
        })
    }
}
