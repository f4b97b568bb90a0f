//! Settings of scrape jobs, with the meaning that Prometheus gives them.

use crate::server::Basic;
use crate::unit::{self, DurationText, PathText, SizeText};
use crate::{OAuth2, Relabel, Secret};
use model::quantity::print_duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Defaults of every kind of scrape job.
pub const SCRAPE_INTERVAL: Duration = Duration::from_secs(30);
pub const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

/// Targets that are listed here.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StaticJob {
    /// `HOST:PORT`; `dns+NAME:PORT` for every address of a name; `dnssrv+NAME` for every host and port of an SRV name.
    pub targets: Vec<String>,
    #[serde(flatten)]
    pub requested: ScrapeSettings,
}

/// Targets that are listed in files, in the form of Prometheus' `file_sd_configs`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FileSdJob {
    /// YAML or JSON files, read again when they change; the last part may hold one `*`.
    #[schemars(with = "Vec<PathText>")]
    pub paths: Vec<PathBuf>,
    #[serde(flatten)]
    pub requested: ScrapeSettings,
}

/// Scrape settings of a job, for every kind of discovery.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScrapeSettings {
    /// Time from one scrape of a target to the next.
    #[serde(default = "interval", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = print_duration(SCRAPE_INTERVAL)))]
    pub interval: Duration,
    /// How long one scrape may take; never longer than the interval.
    #[serde(default = "timeout", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = print_duration(SCRAPE_TIMEOUT)))]
    pub timeout: Duration,
    /// Where a target shows its metrics.
    #[serde(default = "path")]
    pub path: String,
    /// Protocol of the scrape.
    #[serde(default)]
    pub scheme: Scheme,
    /// Parameters of the URL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, Vec<String>>,
    /// Labels of every series of these targets; `job` is the job's name where none is given.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Share the targets out over the cluster; `false`: every node scrapes all of them.
    #[serde(default = "yes")]
    pub clustered: bool,
    /// Rules that change or drop targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// Rules that change or drop series.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metric_relabel: Vec<Relabel>,
    /// Labels of a series win over those of its target; otherwise they are renamed to `exported_NAME`.
    #[serde(default)]
    pub honor_labels: bool,
    /// Take the times that a target gives with its samples.
    #[serde(default = "yes")]
    pub honor_timestamps: bool,
    /// Series with times of their own end with a staleness marker when they leave the page, as others do.
    #[serde(default)]
    pub track_timestamps_staleness: bool,
    /// Request protobuf first, the only form with native histograms.
    #[serde(default = "yes")]
    pub native_histograms: bool,
    /// Follow redirects; credentials are not sent to other hosts.
    #[serde(default = "yes")]
    pub follow_redirects: bool,
    /// Beyond these a whole scrape fails.
    #[serde(default)]
    pub limits: ScrapeLimits,
    /// Certificates towards these targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TargetTls>,
    /// Credentials for these targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<TargetAuth>,
    /// Send these targets a token that is fetched with client credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth2: Option<OAuth2>,
    /// URL of a proxy that requests go through.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    pub proxy: Option<String>,
}

fn interval() -> Duration {
    SCRAPE_INTERVAL
}

fn timeout() -> Duration {
    SCRAPE_TIMEOUT
}

fn path() -> String {
    "/metrics".to_owned()
}

fn yes() -> bool {
    true
}

/// Protocol of the scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Scheme {
    #[default]
    Http,
    Https,
}

/// Beyond these a whole scrape fails, as in Prometheus; 0: no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ScrapeLimits {
    /// Most samples of one scrape, after `metric_relabel`.
    pub samples: u32,
    /// Most targets of the job; with more, none is scraped.
    pub targets: u32,
    /// Most labels of one series.
    pub labels: u32,
    /// Longest name of a label.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_name: u64,
    /// Longest value of a label.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_value: u64,
    /// Largest body, after decompression; 0: as large as `memory.budget`.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub body: u64,
    /// Most buckets of a native histogram; a finer one is made coarser.
    pub buckets: u32,
}

/// Certificates towards targets; `{}` trusts the system's authorities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TargetTls {
    /// PEM file with the authorities to trust; absent: those of the system.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub ca_file: Option<PathBuf>,
    /// PEM file with our certificate, for mutual TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub cert_file: Option<PathBuf>,
    /// PEM file with our private key, for mutual TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub key_file: Option<PathBuf>,
    /// Name to expect in a target's certificate, where it differs from the host dialled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// Take any certificate.
    pub insecure: bool,
}

/// Exactly one kind of credential.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TargetAuth {
    /// Token for `Authorization: Bearer`; better kept in `bearer_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bearer: Option<Secret>,
    /// File with the token for `Authorization: Bearer`; read at each use.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub bearer_file: Option<PathBuf>,
    /// User and password for `Authorization: Basic`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basic: Option<Basic>,
}
