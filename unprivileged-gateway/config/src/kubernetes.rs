//! Settings of the Kubernetes API and of discovery through it. The needed rights are in `docs/kubernetes.md`.

use crate::Config;
use crate::check::Checker;
use crate::unit::{self, DurationText, FreeText, PathText};
use crate::validate::join;
use http::Uri;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Shortest and longest interval of a scrape.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The Kubernetes API: whose pods these are, and what is to be scraped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Kubernetes {
    /// `auto` (the pod's own service account, else none), `off`, or an `http://` URL on loopback, for tests.
    pub api: String,
    /// A kubeconfig file to reach the API with, instead of the pod's service account.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "PathText")]
    pub kubeconfig: Option<PathBuf>,
    /// Name of this node, as the API has it: unless pods are scraped, only this node's pods are watched. Empty: all.
    #[schemars(with = "FreeText")]
    pub node: String,
}

impl Default for Kubernetes {
    fn default() -> Kubernetes {
        Kubernetes { api: "auto".to_owned(), kubeconfig: None, node: String::new() }
    }
}

/// `kubernetes.api`, parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Api {
    Auto,
    Off,
    /// Without credentials, hence only on loopback.
    Url(Uri),
}

impl Kubernetes {
    /// Errors: the expected form.
    pub fn api(&self) -> Result<Api, &'static str> {
        let url = match self.api.as_str() {
            "auto" => return Ok(Api::Auto),
            "off" => return Ok(Api::Off),
            other => other.parse::<Uri>().map_err(|_| "write `auto`, `off`, or `http://127.0.0.1:PORT`")?,
        };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        match url.scheme_str() {
            Some("http") if loopback => Ok(Api::Url(url)),
            _ => Err(
                "write `auto` or `off`, or name a kubeconfig; a bare URL carries no credentials and is for loopback",
            ),
        }
    }
}

/// ServiceMonitors and PodMonitors of the Prometheus operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Monitors {
    /// Time between two scrapes, where the monitor names none.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// Share the targets out over the cluster.
    pub clustered: bool,
    /// Request native histograms.
    pub native_histograms: bool,
    /// Let monitors name files of this machine (`bearerTokenFile`, `caFile`, `certFile`, `keyFile`). Set false where users write monitors who may not
    /// read those files: a monitor decides to whom a token is shown.
    pub files: bool,
}

impl Default for Monitors {
    fn default() -> Monitors {
        Monitors { interval: crate::SCRAPE_INTERVAL, clustered: true, native_histograms: true, files: true }
    }
}

/// Pods with the annotation `prometheus.io/scrape: "true"`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AnnotatedPods {
    /// Time between two scrapes.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// Share the targets out over the cluster.
    pub clustered: bool,
    /// Pods of these applications are left out, whatever their annotations are.
    pub exclude_apps: Vec<String>,
}

impl Default for AnnotatedPods {
    fn default() -> AnnotatedPods {
        let apps = ["prometheus", "loki", "tempo", "mimir", "pyroscope"];
        AnnotatedPods {
            interval: crate::SCRAPE_INTERVAL,
            clustered: true,
            exclude_apps: apps.map(str::to_owned).into(),
        }
    }
}

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    if let Some(kubernetes) = &config.kubernetes {
        if let Err(help) = kubernetes.api() {
            checker.error("kubernetes.api", "`kubernetes.api` names no API that can be used".to_owned(), help);
        }
        if kubernetes.api != "auto" && kubernetes.kubeconfig.is_some() {
            let message =
                "`kubernetes.kubeconfig` names an API server, and `kubernetes.api` specifies something else".to_owned();
            checker.error("kubernetes.kubeconfig", message, "keep one of the two");
        }
    }
    let scrape = config.scrape.as_ref();
    let intervals = [
        ("scrape.servicemonitors", scrape.and_then(|scrape| scrape.servicemonitors).map(|one| one.interval)),
        ("scrape.annotated_pods", scrape.and_then(|scrape| scrape.annotated_pods.as_ref()).map(|one| one.interval)),
    ];
    for (path, interval) in intervals.into_iter().filter_map(|(path, interval)| Some((path, interval?))) {
        checker.within(&join(path, "interval"), interval, INTERVAL_MIN, INTERVAL_MAX);
        if config.kubernetes.is_none() && !checker.is_tainted("kubernetes") {
            let message = format!("`{path}` is found through the Kubernetes API, and there is no `kubernetes`");
            checker.warning(path, message, "add `kubernetes: {}`, or remove this section");
        }
    }
}
