//! Settings of `send.remote_write`: receivers of Prometheus remote write.

use crate::unit::{self, DurationText};
use crate::{Common, Config, Relabel, Tenant};
use metrics::translate::TranslateOptions;
use model::names::Names;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A destination that receives Prometheus remote write, such as Prometheus or Mimir.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RemoteWrite {
    /// The full URL. Its path is `/api/v1/write` for Prometheus, and `/api/v1/push` for Mimir.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// The version of the remote write protocol, 1 or 2. Use 2 only if the receiver supports it.
    #[serde(default = "default_protocol")]
    pub protocol: u32,
    /// The tenant ID, which is sent in the `X-Scope-OrgID` header, or a map that chooses one for each record. If not
    /// set, the header is omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// Labels to add to every series. A series' own label of the same name takes precedence. Labels with an empty value
    /// are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "unit::filled_labels")]
    #[schemars(with = "BTreeMap<String, unit::FreeText>")]
    pub external_labels: BTreeMap<String, String>,
    /// Relabelling rules that are applied after `external_labels`, like Prometheus' `write_relabel_configs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write_relabel: Vec<Relabel>,
    /// How UTF-8 names are escaped, for a receiver that rejects them. If not set, names are sent unchanged. Any value
    /// allows UTF-8 names in `external_labels` and `write_relabel`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub names: Option<Names>,
    /// Whether to send native histograms. If `false`, they are dropped and counted. One that was scraped or came by
    /// OTLP still gives `_count`, `_sum` and the bucket `+Inf`.
    #[serde(default = "yes")]
    pub native_histograms: bool,
    /// How OTLP metrics are converted to series.
    #[serde(default, skip_serializing_if = "crate::OtlpTranslation::is_default")]
    pub otlp: crate::OtlpTranslation,
    /// The size, concurrency and retry time of requests.
    #[serde(default)]
    pub limits: RemoteWriteLimits,
    #[serde(flatten)]
    pub common: Common,
}

/// The limits of a remote write destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoteWriteLimits {
    /// The maximum number of samples and native histograms per request. Higher values send fewer but larger requests.
    pub samples: u32,
    /// The maximum number of concurrent requests. The actual number adapts to the receiver's response time. Higher
    /// values drain a backlog faster and put more load on the receiver.
    pub requests: u32,
    /// How long to retry a series that keeps timing out or getting 429 or 502 to 504 while other series succeed. It is
    /// then quarantined.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub patience: Duration,
    /// The maximum size of a label's value, at least 64 bytes. A longer one is truncated, and ends with its hash. If
    /// not set, values are sent unchanged. Mimir accepts 2KiB by default.
    #[serde(skip_serializing_if = "Option::is_none", with = "unit::size_if_set")]
    #[schemars(with = "Option<unit::SizeText>")]
    pub label_value: Option<u64>,
}

impl Default for RemoteWriteLimits {
    fn default() -> RemoteWriteLimits {
        RemoteWriteLimits { samples: 2_000, requests: 16, patience: Duration::from_secs(600), label_value: None }
    }
}

fn default_protocol() -> u32 {
    1
}

fn yes() -> bool {
    true
}

impl Config {
    /// Returns the conversion options of a destination, or the defaults for `None`.
    pub fn translate_options(&self, to: Option<&RemoteWrite>) -> TranslateOptions {
        let settings = to.map(|to| to.otlp.clone()).unwrap_or_default();
        TranslateOptions {
            promoted: settings.resource_attributes,
            ignored: settings.ignored_attributes,
            identifying: settings.instance_attributes,
            start_zeros: settings.start_zeros,
            has_replicas: self.cluster.is_some(),
            member: None,
        }
    }
}
