//! The supported fields of Probe (`monitoring.coreos.com/v1`).

use super::ignored::Ignored;
use super::spec::{Custom, JobSpec, NamespaceSelector, ProxySpec, Relabeling, ScrapeSpec, Selector};
use pods::object::Map;
use serde::Deserialize;

pub type Probe = Custom<ProbeSpec>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProbeSpec {
    pub(crate) job_name: Option<String>,
    pub(crate) prober: Prober,
    /// The `module` parameter. It overrides an entry of that name in `params`.
    pub(crate) module: Option<String>,
    pub(crate) params: Vec<Parameter>,
    pub(crate) targets: Targets,
    #[serde(flatten)]
    pub(crate) job: JobSpec,
    #[serde(flatten)]
    pub(crate) requested: ScrapeSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Prober {
    /// `HOST:PORT`, without a scheme.
    pub(crate) url: String,
    pub(crate) scheme: Option<String>,
    pub(crate) path: Option<String>,
    #[serde(flatten)]
    pub(crate) proxy: ProxySpec,
    #[serde(flatten)]
    pub(crate) ignored: Ignored,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Parameter {
    pub(crate) name: String,
    pub(crate) values: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Targets {
    /// Static targets take precedence over `ingress`.
    pub(crate) static_config: Option<StaticTargets>,
    pub(crate) ingress: Option<IngressTargets>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct StaticTargets {
    #[serde(rename = "static")]
    pub(crate) targets: Vec<String>,
    pub(crate) labels: Map,
    pub(crate) relabeling_configs: Vec<Relabeling>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct IngressTargets {
    pub(crate) selector: Selector,
    pub(crate) namespace_selector: NamespaceSelector,
    pub(crate) relabeling_configs: Vec<Relabeling>,
}
