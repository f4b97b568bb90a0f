//! Settings of the Kubernetes API and of discovery through it. `docs/guides/kubernetes.md` lists the permissions.

use crate::Relabel;
use crate::pod_metadata::{PodAttributes, PodMetadata};
use crate::unit::{self, DurationText, FreeText, PathText};
use http::Uri;
use model::names::Names;
use model::pod_metadata::MetadataRule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Access to the Kubernetes API, which provides pod metadata and scrape targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Kubernetes {
    /// How to reach the API. `auto` uses the pod's service account if there is one, and `off` disables the API. An
    /// `http://` URL on loopback is accepted for tests.
    pub api: String,
    /// A kubeconfig file to use instead of the pod's service account.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "PathText")]
    pub kubeconfig: Option<PathBuf>,
    /// The name of this Kubernetes node. Unless pods are scraped, only this node's pods are watched, which saves memory
    /// and load on the API server. If empty, the pods of all nodes are watched.
    #[schemars(with = "FreeText")]
    pub node: String,
    /// Restricts watches that would cover the whole cluster to these namespaces. Each is watched separately, so Roles
    /// are sufficient. If empty, all namespaces are watched.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The collectors that report to this gateway. A node that should have one counts as down until it reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collectors: Option<Collectors>,
    /// Labels and annotations of pods, namespaces and nodes to add to the records of pods.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub metadata: Vec<crate::PodMetadata>,
    /// The attributes that the OTLP resources of a pod get, for each signal.
    #[serde(skip_serializing_if = "PodAttributes::is_default")]
    pub attributes: PodAttributes,
    /// How long records wait while the API server is unreachable, if a stage, a `where` or a tenant depends on their
    /// pod. After that time they are stored without it. `0s` turns the wait off.
    #[serde(with = "unit::duration", skip_serializing_if = "is_default_wait")]
    #[schemars(with = "DurationText", extend("default" = "1h"))]
    pub wait_for_pods: Duration,
    /// Let records wait for their pod even if no rule of this gateway depends on it. Set it if another gateway or the
    /// backend chooses tenants by the pod.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub always_wait_for_pods: bool,
}

const WAIT_FOR_PODS: Duration = Duration::from_secs(3600);

fn is_default_wait(wait: &Duration) -> bool {
    *wait == WAIT_FOR_PODS
}

/// The DaemonSet of the collectors, each of which has the name of its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Collectors {
    /// The namespace of the DaemonSet.
    pub namespace: String,
    /// The name of the DaemonSet.
    pub daemon_set: String,
    /// Whether it selects every node that has Linux and no taint. Such a node then counts even without its pod.
    #[serde(default)]
    pub on_all_nodes: bool,
}

impl Default for Kubernetes {
    fn default() -> Kubernetes {
        Kubernetes {
            api: "auto".to_owned(),
            kubeconfig: None,
            node: String::new(),
            namespaces: Vec::new(),
            collectors: None,
            metadata: Vec::new(),
            attributes: PodAttributes::default(),
            wait_for_pods: WAIT_FOR_PODS,
            always_wait_for_pods: false,
        }
    }
}

/// The parsed value of `kubernetes.api`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Api {
    Auto,
    Off,
    /// A URL that is used without credentials, and must therefore be on loopback.
    Url(Uri),
}

impl Kubernetes {
    /// Parses `api`. The error is a help text.
    pub fn api(&self) -> Result<Api, &'static str> {
        let url = match self.api.as_str() {
            "auto" => return Ok(Api::Auto),
            "off" => return Ok(Api::Off),
            other => other.parse::<Uri>().map_err(|_| "use `auto`, `off`, or `http://127.0.0.1:PORT`")?,
        };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        match url.scheme_str() {
            Some("http") if loopback => Ok(Api::Url(url)),
            _ => Err(
                "use `auto` or `off`, or set `kubeconfig`; a URL has no credentials and must be http:// on loopback",
            ),
        }
    }

    /// Returns the entries of `metadata` with their sources parsed, and the rules that `attributes` needs. Validation
    /// has already reported invalid sources.
    pub(crate) fn metadata_rules(&self) -> Vec<MetadataRule> {
        let rule = |entry: &PodMetadata| MetadataRule {
            name: entry.name.clone(),
            from: entry.from.iter().filter_map(|source| source.parse().ok()).collect(),
            to: entry.to.clone(),
        };
        let of_attributes = self.attributes.by_target().into_iter().flat_map(|(_, target, names)| {
            names.into_iter().flatten().filter_map(move |name| MetadataRule::for_attribute(name, target))
        });
        self.metadata.iter().map(rule).chain(of_attributes).collect()
    }
}

/// Objects of the Prometheus operator: ServiceMonitors, PodMonitors, Probes or ScrapeConfigs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Monitors {
    /// The namespaces in which to look for these objects. Their targets may be in other namespaces. If empty, all
    /// namespaces are searched.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// A label selector for these objects, in the syntax of `kubectl -l`. If empty, all objects are used.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(with = "FreeText")]
    pub selector: String,
    /// The scrape interval for objects that do not set their own.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// Distribute the targets among the members of the cluster. If `false`, every member scrapes all of them.
    pub clustered: bool,
    /// Request native histograms for objects that do not set `scrapeNativeHistograms`.
    pub native_histograms: bool,
    /// How UTF-8 metric and label names such as `http.requests` are handled. `utf8` keeps them, and the other values
    /// escape them as Prometheus does.
    pub names: Names,
    /// Whether objects may name files of the gateway (`bearerTokenFile`, `caFile`, `certFile`, `keyFile`,
    /// `fileSDConfigs`), whose content they can send to any target. Defaults to those in trusted namespaces.
    /// `true` allows it in all namespaces, and `false` in none. A value in one section applies to all four kinds of
    /// object, and `false` takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<bool>,
    /// The namespaces whose objects may name files, besides that of the gateway's own pod. The list of one section
    /// applies to all four kinds of object.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_namespaces: Vec<String>,
}

impl Default for Monitors {
    fn default() -> Monitors {
        Monitors {
            namespaces: Vec::new(),
            selector: String::new(),
            interval: crate::SCRAPE_INTERVAL,
            clustered: true,
            native_histograms: true,
            names: Names::default(),
            files: None,
            trusted_namespaces: Vec::new(),
        }
    }
}

/// Scraping of pods that have the annotation `prometheus.io/scrape: "true"`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AnnotatedPods {
    /// How often each pod is scraped.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// Distribute the targets among the members of the cluster. If `false`, every member scrapes all of them.
    pub clustered: bool,
    /// How UTF-8 metric and label names such as `http.requests` are handled. `utf8` keeps them, and the other values
    /// escape them as Prometheus does.
    pub names: Names,
    /// Pods of these applications are skipped, regardless of their annotations.
    pub exclude_apps: Vec<String>,
    /// Rules that change or drop targets before the scrape, like Prometheus' `relabel_configs`. They see the meta
    /// labels of the role `pod`, and the labels `namespace`, `pod` and `container`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// Rules that change or drop series after the scrape, like Prometheus' `metric_relabel_configs`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub metric_relabel: Vec<Relabel>,
}

impl Default for AnnotatedPods {
    fn default() -> AnnotatedPods {
        let apps = ["prometheus", "loki", "tempo", "mimir", "pyroscope"];
        AnnotatedPods {
            interval: crate::SCRAPE_INTERVAL,
            clustered: true,
            names: Names::default(),
            exclude_apps: apps.map(str::to_owned).into(),
            relabel: Vec::new(),
            metric_relabel: Vec::new(),
        }
    }
}

/// Returns whether this is a valid namespace name. Such names become part of a URL's path.
pub fn is_namespace(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with('-') && !name.ends_with('-')
}
