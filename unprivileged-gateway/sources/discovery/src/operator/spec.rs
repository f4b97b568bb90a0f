//! The supported fields of ServiceMonitor and PodMonitor (`monitoring.coreos.com/v1`).
//!
//! Other fields get a notice ([`Ignored`]); an invalid one affects only its endpoint. Names, meaning and defaults are
//! those of the Prometheus operator's API reference.

use super::ignored::Ignored;
use pods::object::{Map, Meta};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};

/// Maximum number of namespaces that one object may name. Each may need watches of its own.
pub(crate) const NAMESPACES_MAX: usize = 1_000;

/// A Probe or a ScrapeConfig.
#[derive(Clone, Debug, PartialEq)]
pub struct Custom<S> {
    pub meta: Meta,
    /// The error explains why the spec is invalid.
    pub spec: Result<S, String>,
}

impl<S: DeserializeOwned> Custom<S> {
    /// Reads `spec` as the API server sends it.
    pub fn new(meta: Meta, mut spec: Value) -> Custom<S> {
        remove_nulls(&mut spec);
        Custom { meta, spec: serde_json::from_value(spec).map_err(|e| format!("cannot parse the object's spec: {e}")) }
    }
}

/// A ServiceMonitor or a PodMonitor.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Monitor<E> {
    pub meta: Meta,
    pub spec: Spec<E>,
}

pub type ServiceMonitor = Monitor<ServiceEndpoint>;
pub type PodMonitor = Monitor<PodEndpoint>;

impl<E: DeserializeOwned> Monitor<E> {
    /// Reads `spec` as the API server sends it. An unreadable part becomes an error in the list of endpoints.
    pub fn new(meta: Meta, mut spec: Value) -> Monitor<E> {
        remove_nulls(&mut spec);
        let spec = serde_json::from_value(spec).unwrap_or_else(|e| Spec {
            endpoints: vec![Err(format!("cannot parse the monitor's spec: {e}"))],
            ..Spec::default()
        });
        Monitor { meta, spec }
    }
}

/// Kubernetes treats null as absent.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            for value in map.values_mut() {
                remove_nulls(value);
            }
        }
        Value::Array(list) => {
            for item in list.iter_mut() {
                remove_nulls(item);
            }
        }
        _ => {}
    }
}

/// The fields that both kinds of monitor share. `E` is the kind's endpoint.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", bound = "E: DeserializeOwned")]
pub struct Spec<E> {
    /// The label of the service (or pod) whose value becomes `job`.
    #[serde(default)]
    pub job_label: Option<String>,
    /// The labels of the service that are added to every series.
    #[serde(default)]
    pub target_labels: Vec<String>,
    /// The labels of the pod that are added to every series.
    #[serde(default)]
    pub pod_target_labels: Vec<String>,
    #[serde(default, alias = "podMetricsEndpoints", deserialize_with = "each")]
    pub endpoints: Vec<Result<E, String>>,
    #[serde(default)]
    pub selector: Selector,
    #[serde(default)]
    pub namespace_selector: NamespaceSelector,
    #[serde(default)]
    pub attach_metadata: AttachMetadata,
    #[serde(default)]
    pub service_discovery_role: DiscoveryRole,
    #[serde(flatten)]
    pub job: JobSpec,
    #[serde(flatten)]
    pub ignored: Ignored,
}

/// The kind of object from which a ServiceMonitor's endpoints are discovered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum DiscoveryRole {
    #[default]
    Endpoints,
    EndpointSlice,
}

/// The limits and protocols that all four kinds of object have.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JobSpec {
    pub sample_limit: Option<u64>,
    pub target_limit: Option<u64>,
    pub label_limit: Option<u64>,
    pub label_name_length_limit: Option<u64>,
    pub label_value_length_limit: Option<u64>,
    /// A size such as `50MB`. Units are powers of 1024.
    pub body_size_limit: Option<String>,
    pub native_histogram_bucket_limit: Option<u64>,
    pub scrape_classic_histograms: Option<bool>,
    pub keep_dropped_targets: Option<u64>,
    pub scrape_protocols: Vec<String>,
    pub fallback_scrape_protocol: Option<String>,
    pub scrape_native_histograms: Option<bool>,
}

impl<E> Default for Spec<E> {
    fn default() -> Spec<E> {
        Spec {
            job_label: None,
            target_labels: Vec::new(),
            pod_target_labels: Vec::new(),
            endpoints: Vec::new(),
            selector: Selector::default(),
            namespace_selector: NamespaceSelector::default(),
            service_discovery_role: DiscoveryRole::default(),
            job: JobSpec::default(),
            ignored: Ignored::default(),
            attach_metadata: AttachMetadata::default(),
        }
    }
}

/// Deserialises each element separately, so that an invalid one does not affect the others.
fn each<'de, D: Deserializer<'de>, E: DeserializeOwned>(d: D) -> Result<Vec<Result<E, String>>, D::Error> {
    let read = |one| serde_json::from_value(one).map_err(|e| format!("cannot parse the endpoint: {e}"));
    Ok(Vec::<Value>::deserialize(d)?.into_iter().map(read).collect())
}

/// Selects all namespaces, the named ones, or by default the monitor's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NamespaceSelector {
    pub any: bool,
    pub match_names: Vec<String>,
}

impl NamespaceSelector {
    /// Returns the namespaces that an object in `own` selects. An empty list means all.
    pub(crate) fn names(&self, own: &str) -> Result<Vec<String>, String> {
        match self.match_names.len() {
            _ if self.any => Ok(Vec::new()),
            0 => Ok(vec![own.to_owned()]),
            1..=NAMESPACES_MAX => Ok(self.match_names.clone()),
            _ => Err(format!("`namespaceSelector` has more than {NAMESPACES_MAX} names; use `any: true`")),
        }
    }
}

/// A Kubernetes label selector. All its parts must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Selector {
    pub match_labels: Map,
    pub match_expressions: Vec<Requirement>,
}

/// One expression of a label selector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Requirement {
    pub key: String,
    /// One of `In`, `NotIn`, `Exists` and `DoesNotExist`.
    pub operator: String,
    pub values: Vec<String>,
}

/// The related objects whose labels are added before relabelling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct AttachMetadata {
    /// Adds the `__meta_kubernetes_node_...` labels of the pod's node.
    pub node: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum Port {
    Number(u16),
    Name(String),
}

impl Port {
    /// An empty name and the number 0 count as absent.
    fn is_some(&self) -> bool {
        !matches!(self, Port::Number(0)) && !matches!(self, Port::Name(name) if name.is_empty())
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Port::Number(number) => write!(f, "{number}"),
            Port::Name(name) => f.write_str(name),
        }
    }
}

/// An endpoint of a ServiceMonitor: a port of the service, and how it is scraped.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceEndpoint {
    /// The name of the service's port. It takes precedence over `target_port`.
    pub port: Option<String>,
    /// The name or number of the container's port.
    pub target_port: Option<Port>,
    #[serde(flatten)]
    pub requested: ScrapeSpec,
}

/// An endpoint of a PodMonitor: a port of the pod, and how it is scraped.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodEndpoint {
    /// The name of the container's port. It takes precedence over the other two.
    pub port: Option<String>,
    pub port_number: Option<u16>,
    /// The name or number of the container's port. The operator has deprecated it.
    pub target_port: Option<Port>,
    #[serde(flatten)]
    pub requested: ScrapeSpec,
}

impl ServiceEndpoint {
    /// Returns the selected container port, which applies if `port` is not set.
    pub(crate) fn container_port(&self) -> Option<Port> {
        self.target_port.clone().filter(Port::is_some)
    }
}

impl PodEndpoint {
    /// Returns the selected container port. `None` means all ports.
    pub(crate) fn container_port(&self) -> Option<Port> {
        let name = filled(&self.port).map(|name| Port::Name(name.to_owned()));
        let number = || self.port_number.map(Port::Number).filter(Port::is_some);
        name.or_else(number).or_else(|| self.target_port.clone().filter(Port::is_some))
    }
}

/// Returns the text unless it is empty, which the Prometheus operator treats as absent.
pub(crate) fn filled(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}

/// How an endpoint is scraped, and how the response is processed.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScrapeSpec {
    pub path: Option<String>,
    /// `http` or `https`, ignoring case.
    pub scheme: Option<String>,
    pub params: BTreeMap<String, Vec<String>>,
    pub interval: Option<String>,
    pub scrape_timeout: Option<String>,
    pub honor_labels: bool,
    pub honor_timestamps: Option<bool>,
    pub track_timestamps_staleness: Option<bool>,
    pub relabelings: Vec<Relabeling>,
    pub metric_relabelings: Vec<Relabeling>,
    pub follow_redirects: Option<bool>,
    /// Whether to drop terminated pods. The default is true.
    pub filter_running: Option<bool>,
    pub basic_auth: Option<BasicAuth>,
    pub authorization: Option<Authorization>,
    pub oauth2: Option<OAuth2>,
    /// The file takes precedence over `bearer_token_secret`.
    pub bearer_token_file: Option<String>,
    pub bearer_token_secret: Option<KeySelector>,
    pub tls_config: Option<TlsConfig>,
    #[serde(flatten)]
    pub proxy: ProxySpec,
    #[serde(flatten)]
    pub ignored: Ignored,
}

/// The proxy of an endpoint, a prober or a token server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProxySpec {
    pub proxy_url: Option<String>,
    pub no_proxy: Option<String>,
    pub proxy_from_environment: Option<bool>,
    pub proxy_connect_header: BTreeMap<String, Vec<KeySelector>>,
}

/// A relabelling rule. Absent fields have Prometheus' defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Relabeling {
    pub source_labels: Vec<String>,
    pub separator: Option<String>,
    pub target_label: Option<String>,
    pub regex: Option<String>,
    pub modulus: Option<u64>,
    /// An empty string differs from an absent one, and removes the label.
    pub replacement: Option<String>,
    /// The action, ignoring case, so `HashMod` is `hashmod`.
    pub action: Option<String>,
}

/// A key of a Secret or of a ConfigMap in the monitor's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct KeySelector {
    pub name: String,
    pub key: String,
    /// Whether a missing key is ignored.
    pub optional: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SecretOrConfigMap {
    pub secret: Option<KeySelector>,
    pub config_map: Option<KeySelector>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct BasicAuth {
    pub username: KeySelector,
    pub password: KeySelector,
}

/// The header `Authorization: TYPE CREDENTIALS`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Authorization {
    /// The default is `Bearer`.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub credentials: Option<KeySelector>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OAuth2 {
    pub client_id: SecretOrConfigMap,
    pub client_secret: KeySelector,
    pub token_url: String,
    pub scopes: Vec<String>,
    pub endpoint_params: Map,
    pub tls_config: Option<TlsConfig>,
    #[serde(flatten)]
    pub proxy: ProxySpec,
    #[serde(flatten)]
    pub ignored: Ignored,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsConfig {
    pub ca: SecretOrConfigMap,
    pub ca_file: Option<String>,
    pub cert: SecretOrConfigMap,
    pub cert_file: Option<String>,
    pub key_secret: Option<KeySelector>,
    pub key_file: Option<String>,
    pub server_name: Option<String>,
    pub insecure_skip_verify: bool,
    /// A version from `TLS10` to `TLS13`.
    pub min_version: Option<String>,
    pub max_version: Option<String>,
    #[serde(flatten)]
    pub ignored: Ignored,
}
