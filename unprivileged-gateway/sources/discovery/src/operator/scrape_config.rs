//! The supported fields of ScrapeConfig (`monitoring.coreos.com/v1alpha1`).

use super::ignored::Ignored;
use super::spec::{AttachMetadata, Custom, JobSpec, ScrapeSpec};
use pods::object::Map;
use serde::Deserialize;

pub type ScrapeConfig = Custom<ScrapeConfigSpec>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScrapeConfigSpec {
    pub(crate) job_name: Option<String>,
    pub(crate) metrics_path: Option<String>,
    pub(crate) scrape_interval: Option<String>,
    pub(crate) static_configs: Vec<StaticConfig>,
    #[serde(rename = "fileSDConfigs")]
    pub(crate) files: Vec<FileConfig>,
    #[serde(rename = "httpSDConfigs")]
    pub(crate) http: Vec<HttpConfig>,
    #[serde(rename = "dnsSDConfigs")]
    pub(crate) dns: Vec<DnsConfig>,
    #[serde(rename = "kubernetesSDConfigs")]
    pub(crate) kubernetes: Vec<KubernetesConfig>,
    #[serde(flatten)]
    pub(crate) job: JobSpec,
    #[serde(flatten)]
    pub(crate) requested: ScrapeSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct StaticConfig {
    pub(crate) targets: Vec<String>,
    pub(crate) labels: Map,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct FileConfig {
    pub(crate) files: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HttpConfig {
    pub(crate) url: String,
    pub(crate) refresh_interval: Option<String>,
    #[serde(flatten)]
    pub(crate) request: ScrapeSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DnsConfig {
    pub(crate) names: Vec<String>,
    pub(crate) refresh_interval: Option<String>,
    /// The type of record; the default is `SRV`.
    #[serde(rename = "type")]
    pub(crate) record: Option<String>,
    pub(crate) port: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct KubernetesConfig {
    pub(crate) api_server: Option<String>,
    pub(crate) role: String,
    pub(crate) namespaces: Namespaces,
    pub(crate) selectors: Vec<WrittenSelector>,
    pub(crate) attach_metadata: AttachMetadata,
    #[serde(flatten)]
    pub(crate) ignored: Ignored,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Namespaces {
    pub(crate) names: Vec<String>,
    /// As in Prometheus, this is the scraper's namespace and not the object's.
    pub(crate) own_namespace: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct WrittenSelector {
    pub(crate) role: String,
    pub(crate) label: String,
    pub(crate) field: String,
}
