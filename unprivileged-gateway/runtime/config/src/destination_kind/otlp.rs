//! Settings of `send.otlp`.

use super::checks::{check_series, check_signals, tls_agrees};
use super::settings::{Facts, KindFacts, KindSettings};
use crate::checker::Checker;
use crate::checker::connection::url;
use crate::unit::{self, SizeText};
use crate::yaml_tree::join;
use crate::{Common, Config, DestinationTls, Tenant, mask_url};
use model::destination::ExportProtocol;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A destination that receives OTLP.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OtlpDestination {
    /// The address as `HOST:PORT`, which requires `tls`, or as a URL. With `protocol: http`, the path of the signal is
    /// appended: `/v1/logs`, `/v1/traces`, `/v1/metrics` or `/v1development/profiles`.
    #[schemars(extend("format" = "endpoint"))]
    pub endpoint: String,
    /// Whether to send OTLP over gRPC, or over HTTP with protobuf bodies.
    #[serde(default)]
    pub protocol: Protocol,
    /// The signals to send. `profiles` is not in the default, because its OTLP format is not stable yet.
    #[serde(default = "served_signals")]
    pub signals: Vec<Signal>,
    /// The tenant ID, which is sent in the `X-Scope-OrgID` header, or a map that chooses one for each record. If not
    /// set, the header is omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// Also send scraped series, and series received through remote write, as OTLP metrics. It is `true` by
    /// default if the gateway has such series, and no other kind of destination takes them.
    #[serde(default)]
    pub series: bool,
    /// The compression of request bodies. `none` uses the least CPU and the most bandwidth.
    #[serde(default)]
    pub compression: Compression,
    /// The limits of this backend.
    #[serde(default)]
    pub limits: OtlpLimits,
    /// Send only the traces that policies select, once all their spans have arrived (docs/guides/tail-sampling.md).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail_sampling: Option<crate::TailSampling>,
    #[serde(flatten)]
    pub common: Common,
}

/// The limits of an OTLP destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OtlpLimits {
    /// The maximum size of a request before compression. Larger requests are split. It should not exceed the backend's
    /// own limit.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub request: u64,
}

impl Default for OtlpLimits {
    /// gRPC servers accept 4 MiB by default.
    fn default() -> OtlpLimits {
        OtlpLimits { request: 4 * 1024 * 1024 }
    }
}

/// Returns the signals that are stable in OTLP.
pub fn served_signals() -> Vec<Signal> {
    vec![Signal::Logs, Signal::Traces, Signal::Metrics]
}

/// The transport of OTLP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Protocol {
    #[default]
    Grpc,
    Http,
}

/// The compression of OTLP request bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Compression {
    None,
    #[default]
    Gzip,
    Zstd,
}

impl KindSettings for OtlpDestination {
    fn kind_facts() -> KindFacts {
        KindFacts { translates_series: true, ..KindFacts::default() }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            protocol: if self.protocol == Protocol::Grpc { ExportProtocol::OtlpGrpc } else { ExportProtocol::OtlpHttp },
            tenant: self.tenant.as_ref(),
            address_that_may_loop: Some(("endpoint", &self.endpoint)),
            asks_for_series: self.series,
            needs_start_times: self.series,
            needs_originals: self.compression != Compression::None,
            tail_sampling: self.tail_sampling.as_ref(),
            ..Facts::new(&self.common, &self.signals)
        }
    }

    fn url(&self) -> String {
        if self.endpoint.contains("://") {
            self.endpoint.clone()
        } else if self.common.tls == Some(DestinationTls::Off) {
            format!("http://{}", self.endpoint)
        } else {
            format!("https://{}", self.endpoint)
        }
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        (vec![&mut self.endpoint], &mut self.common)
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        endpoint(checker, path, self);
        if let Some(end) = signal_path_in(&self.endpoint).filter(|_| self.protocol == Protocol::Http) {
            let at = join(path, "endpoint");
            let message = format!("`{at}` ends in `{end}`, but the path of each signal is appended automatically");
            checker.warning(&at, message, format!("remove `{end}`"));
        }
        checker.at_least(&join(path, "limits.request"), self.limits.request, 1 << 10);
        check_signals(checker, path, &self.signals, "logs, traces and metrics");
        check_series(checker, path, self.series, &self.signals);
    }
}

fn endpoint(checker: &mut Checker<'_>, path: &str, otlp: &OtlpDestination) {
    let at = join(path, "endpoint");
    if otlp.endpoint.contains("://") {
        let Some(uri) = url(checker, &at, &otlp.endpoint) else { return };
        tls_agrees(checker, path, "endpoint", uri.scheme_str() == Some("https"), &otlp.common);
        if otlp.protocol == Protocol::Grpc && !matches!(uri.path(), "" | "/") {
            let message = format!("`{at}` has a path, which OTLP over gRPC does not support");
            checker.error(&at, message, "remove the path, or set `protocol: http`");
        }
        return;
    }
    let Some(uri) = url(checker, &at, &format!("http://{}", otlp.endpoint)) else { return };
    if !matches!(uri.path(), "" | "/") {
        let message = format!("`{at}` has a path but no scheme");
        checker.error(&at, message, "use a full URL that starts with http:// or https://");
    } else if uri.port_u16().is_none() {
        checker.error(&at, format!("`{at}` has no port"), "use HOST:4317 for gRPC, or HOST:4318 for HTTP");
    }
    if otlp.common.tls.is_none() {
        let message = format!("`{at}` has no scheme, and `{path}` does not specify whether to use TLS");
        let help = "add `tls: {}` to use TLS with the system's CAs, or `tls: off` to send unencrypted";
        checker.error(&at, message, help);
    }
}

/// Returns the path of a signal, such as `/v1/traces`, if an OTLP endpoint ends in one.
fn signal_path_in(endpoint: &str) -> Option<&'static str> {
    let path = endpoint.split('?').next().unwrap_or_default().trim_end_matches('/');
    ["/v1/logs", "/v1/traces", "/v1/metrics", "/v1development/profiles"].into_iter().find(|end| path.ends_with(end))
}

impl Config {
    /// Returns the destinations that send unencrypted because of `tls: off`. They are logged at startup.
    pub fn sent_without_tls(&self) -> Vec<String> {
        let off = |to: &&OtlpDestination| to.common.tls == Some(DestinationTls::Off) && !to.endpoint.contains("://");
        let named = self.send.otlp.iter().filter(|(_, to)| off(to));
        named.map(|(name, to)| format!("send.otlp.{name} ({})", mask_url(&to.endpoint))).collect()
    }
}
