//! Settings of `send.remote_write`: receivers of Prometheus remote write.

use super::checks::tls_agrees;
use super::settings::{Facts, KindFacts, KindSettings};
use crate::checker::Checker;
use crate::checker::connection::url;
use crate::checker::names::{is_label, label_names};
use crate::unit::{self, DurationText};
use crate::yaml_tree::join;
use crate::{Common, Config, Relabel, Tenant};
use metrics::relabel::{Rule, Rules};
use metrics::translate::{ALL_ATTRIBUTES, TranslateOptions};
use model::destination::ExportProtocol;
use model::names::Names;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const LABEL_VALUE_MIN: u64 = 64;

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

impl KindSettings for RemoteWrite {
    fn kind_facts() -> KindFacts {
        let why_no_replay = Some("remote-write receivers reject samples that are out of order");
        KindFacts { takes_series: true, why_no_replay, ..KindFacts::default() }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            protocol: ExportProtocol::RemoteWrite,
            tenant: self.tenant.as_ref(),
            address_that_may_loop: Some(("url", &self.url)),
            needs_start_times: self.protocol == 2,
            series_writer: Some(self),
            ..Facts::new(&self.common, &[Signal::Metrics])
        }
    }

    fn url(&self) -> String {
        self.url.clone()
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        (vec![&mut self.url], &mut self.common)
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        if let Some(uri) = url(checker, &join(path, "url"), &self.url) {
            tls_agrees(checker, path, "url", uri.scheme_str() == Some("https"), &self.common);
            if matches!(uri.path(), "" | "/") {
                let message = format!("`{path}.url` has no path");
                checker.warning(
                    &join(path, "url"),
                    message,
                    "the path is /api/v1/write for Prometheus, and /api/v1/push for Mimir",
                );
            }
        }
        if !matches!(self.protocol, 1 | 2) {
            let message = format!("`{path}.protocol` is {}, which is not a version of remote write", self.protocol);
            checker.error(&join(path, "protocol"), message, "use 1, or 2 if the receiver supports it");
        }
        self.check_series(checker, path);
        if let Some(bytes) = self.limits.label_value {
            checker.at_least(&join(path, "limits.label_value"), bytes, LABEL_VALUE_MIN);
        }
        for (key, value) in [("samples", self.limits.samples), ("requests", self.limits.requests)] {
            if value == 0 {
                let at = format!("{path}.limits.{key}");
                checker.error(&at, format!("`{at}` is 0, so nothing could be sent"), "set it to 1 or more");
            }
        }
        self.check_translation(checker, path);
    }
}

impl RemoteWrite {
    pub(super) fn check_series(&self, checker: &mut Checker<'_>, path: &str) {
        let allows_utf8 = self.names.is_some();
        // Receivers give a meaning to some reserved names, such as Mimir's `__replica__`.
        let is_reserved = |name: &str| name != "__name__" && name.starts_with("__") && is_label(&format!("a{name}"));
        let names = self.external_labels.keys().filter(|name| !is_reserved(name));
        label_names(checker, &join(path, "external_labels"), names, allows_utf8);
        let rules: Vec<Rule> = self.write_relabel.iter().map(crate::Relabel::rule).collect();
        if let Err(bad) = Rules::with_utf8(&rules, allows_utf8) {
            let at = format!("{path}.write_relabel.{}", bad.at);
            checker.error(
                &at,
                format!("`{at}` is invalid: {}", bad.why),
                "rules have the same syntax as Prometheus' write_relabel_configs",
            );
        }
    }

    fn check_translation(&self, checker: &mut Checker<'_>, path: &str) {
        let otlp = &self.otlp;
        let has_all = |names: &[String]| names.iter().any(|name| name == ALL_ATTRIBUTES);
        let path = |key: &str| format!("{path}.otlp.{key}");
        if !otlp.ignored_attributes.is_empty() && !has_all(&otlp.resource_attributes) {
            let path = path("ignored_attributes");
            let help = "set `resource_attributes: [\"*\"]`, or remove this list";
            checker.warning(
                &path,
                format!("`{path}` has no effect, because `resource_attributes` does not contain `\"*\"`"),
                help,
            );
        }
        let lists = [
            ("resource_attributes", &otlp.resource_attributes),
            ("ignored_attributes", &otlp.ignored_attributes),
            ("instance_attributes", &otlp.instance_attributes),
        ];
        for (key, names) in lists {
            let is_all = |name: &str| key == "resource_attributes" && name == ALL_ATTRIBUTES;
            if let Some(at) = names.iter().position(|name| name.contains(ALL_ATTRIBUTES) && !is_all(name)) {
                let message = format!("`{}` contains a pattern, but only exact names are supported", path(key));
                checker.error(&format!("{}.{at}", path(key)), message, "list each attribute");
            }
        }
    }
}

impl Config {
    /// Returns the conversion options of the first destination of this kind, or the defaults if there is none.
    pub fn first_translate_options(&self) -> TranslateOptions {
        self.translate_options(self.send.remote_write.values().next())
    }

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
