//! Settings of scrape jobs, which have the same meaning as in Prometheus.

use crate::server::Basic;
use crate::unit::{self, DurationText, PathText, SizeText};
use crate::{ClientTls, OAuth2, Relabel, Route, Secret};
use model::names::Names;
use model::quantity::print_duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The defaults of every kind of scrape job.
pub const SCRAPE_INTERVAL: Duration = Duration::from_secs(30);
pub const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

/// A scrape job with a fixed list of targets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StaticJob {
    /// The targets, each as `HOST:PORT` or `HOST`. `dns+NAME:PORT` expands to every address of a name, and `dns4+` or
    /// `dns6+` to those of one family. `dnssrv+NAME` expands to every host and port of its SRV records.
    pub targets: Vec<String>,
    #[serde(flatten)]
    pub requested: ScrapeSettings,
}

/// A scrape job that reads its targets from files, like Prometheus' `file_sd_configs`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FileSdJob {
    /// The YAML or JSON files that list the targets. They are read again when they change. The file name may contain
    /// `*`.
    #[schemars(with = "Vec<PathText>")]
    pub paths: Vec<PathBuf>,
    #[serde(flatten)]
    pub requested: ScrapeSettings,
}

/// A scrape job that fetches its targets from an HTTP server, like Prometheus' `http_sd_configs`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HttpSdJob {
    /// The URL that returns the list of targets as JSON.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// How often the list is fetched, from 1s to 1d. After an error, the last valid list stays in use.
    #[serde(default = "refresh", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = print_duration(HTTP_SD_REFRESH)))]
    pub refresh: Duration,
    /// Settings for the request to `url`. The job's own `auth`, `oauth2`, `tls` and `proxy` apply only to the targets.
    #[serde(default)]
    pub discovery: HttpSdRequest,
    #[serde(flatten)]
    pub requested: ScrapeSettings,
}

/// The default `scrape.http.NAME.refresh`.
pub const HTTP_SD_REFRESH: Duration = Duration::from_secs(60);

/// Settings for the request that fetches the list of targets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HttpSdRequest {
    /// The maximum size of the list after decompression. A larger list is an error.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max_size: u64,
    /// Whether to follow redirects. Credentials are not sent to other hosts.
    pub follow_redirects: bool,
    /// TLS settings for an `https://` URL. If not set, the system's CAs are trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// The credentials for the server. They cannot be combined with `oauth2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<TargetAuth>,
    /// Authenticate to the server with a token that is fetched with OAuth 2.0 client credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oauth2: Option<OAuth2>,
    #[serde(flatten)]
    pub route: Route,
}

impl Default for HttpSdRequest {
    fn default() -> HttpSdRequest {
        HttpSdRequest {
            max_size: 16 << 20,
            follow_redirects: true,
            tls: None,
            auth: None,
            oauth2: None,
            route: Route::default(),
        }
    }
}

/// The credentials, certificates and proxy for scrape targets, or for the server that lists them.
#[derive(Clone, Copy, Debug)]
pub struct TargetAccess<'a> {
    pub tls: Option<&'a ClientTls>,
    pub auth: Option<&'a TargetAuth>,
    pub oauth2: Option<&'a OAuth2>,
    pub route: &'a Route,
}

impl HttpSdRequest {
    pub fn access(&self) -> TargetAccess<'_> {
        let HttpSdRequest { tls, auth, oauth2, route, .. } = self;
        TargetAccess { tls: tls.as_ref(), auth: auth.as_ref(), oauth2: oauth2.as_ref(), route }
    }
}

impl ScrapeSettings {
    pub fn access(&self) -> TargetAccess<'_> {
        let ScrapeSettings { tls, auth, oauth2, route, .. } = self;
        TargetAccess { tls: tls.as_ref(), auth: auth.as_ref(), oauth2: oauth2.as_ref(), route }
    }
}

/// The settings that all kinds of scrape job share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScrapeSettings {
    /// How often each target is scraped, from 100ms to 1d. Lower values give a finer resolution and produce more
    /// samples.
    #[serde(default = "interval", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = print_duration(SCRAPE_INTERVAL)))]
    pub interval: Duration,
    /// The timeout of one scrape. It must not exceed `interval`, and the default is lowered to a shorter interval.
    #[serde(default = "timeout", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = print_duration(SCRAPE_TIMEOUT)))]
    pub timeout: Duration,
    /// The HTTP path from which metrics are fetched.
    #[serde(default = "path")]
    pub path: String,
    /// The protocol scheme of scrape requests.
    #[serde(default)]
    pub scheme: Scheme,
    /// Query parameters to add to the URL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, Vec<String>>,
    /// Labels to add to every series of these targets. `job` defaults to the name of the job.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Distribute the targets among the members of the cluster. If `false`, every member scrapes all of them.
    #[serde(default = "yes")]
    pub clustered: bool,
    /// Rules that change or drop targets before the scrape, like Prometheus' `relabel_configs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// Rules that change or drop series after the scrape, like Prometheus' `metric_relabel_configs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metric_relabel: Vec<Relabel>,
    /// How a conflict between a scraped label and a target label is resolved. If `true`, the scraped label is kept. If
    /// `false`, it is renamed to `exported_NAME`.
    #[serde(default)]
    pub honor_labels: bool,
    /// Whether to use the timestamps that a target exposes. If `false`, samples get the time of the scrape.
    #[serde(default = "yes")]
    pub honor_timestamps: bool,
    /// Whether series with explicit timestamps also get a staleness marker when they disappear from the target.
    #[serde(default)]
    pub track_timestamps_staleness: bool,
    /// Whether to prefer the protobuf format, which is the only one with native histograms.
    #[serde(default = "yes")]
    pub native_histograms: bool,
    /// The format to assume if a response has a missing or unknown `Content-Type`.
    #[serde(default)]
    pub fallback_format: PageFormat,
    /// How UTF-8 metric and label names such as `http.requests` are handled. `utf8` keeps them, and the other values
    /// escape them as Prometheus does.
    #[serde(default)]
    pub names: Names,
    /// Whether to follow redirects. Credentials are not sent to other hosts.
    #[serde(default = "yes")]
    pub follow_redirects: bool,
    /// Limits that fail the whole scrape when they are exceeded.
    #[serde(default)]
    pub limits: ScrapeLimits,
    /// TLS settings for the targets. If not set, `https` trusts the system's CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// The credentials for the targets. They cannot be combined with `oauth2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<TargetAuth>,
    /// Authenticate to the targets with a token that is fetched with OAuth 2.0 client credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth2: Option<OAuth2>,
    #[serde(flatten)]
    pub route: Route,
}

fn interval() -> Duration {
    SCRAPE_INTERVAL
}

fn refresh() -> Duration {
    HTTP_SD_REFRESH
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

/// The protocol scheme of scrape requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Scheme {
    #[default]
    Http,
    Https,
}

/// The exposition format of a scrape response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum PageFormat {
    #[default]
    Text,
    OpenMetrics,
    Protobuf,
}

/// Limits that fail the whole scrape when they are exceeded, as in Prometheus. With 0, a limit fails no scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ScrapeLimits {
    /// The maximum number of samples per scrape, after `metric_relabel`.
    pub samples: u32,
    /// The maximum number of targets of the job. If there are more, none is scraped.
    pub targets: u32,
    /// The maximum number of labels per series.
    pub labels: u32,
    /// The maximum length of a label name.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_name: u64,
    /// The maximum length of a label value.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_value: u64,
    /// The maximum size of a response after decompression. With 0, a response is truncated at `memory.budget` and the
    /// scrape succeeds.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub body: u64,
    /// The maximum number of buckets of a native histogram. The resolution of a larger histogram is reduced to fit.
    pub buckets: u32,
}

/// The credentials for a target. Exactly one key must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TargetAuth {
    /// The token for the `Authorization: Bearer` header. Prefer `bearer_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bearer: Option<Secret>,
    /// The file that contains the token for the `Authorization: Bearer` header. It is read at each use.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub bearer_file: Option<PathBuf>,
    /// The user and password for HTTP basic authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basic: Option<Basic>,
}
