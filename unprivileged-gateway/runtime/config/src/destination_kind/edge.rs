//! Settings of `send.edge`: QUIC between gateways, with certificates on both sides.

use super::checks::check_signals;
use super::settings::{Facts, KindFacts, KindSettings};
use crate::HoldBack;
use crate::checker::Checker;
use crate::destination::{Common, DestinationTls, OnQuarantineFull, OnRemove, OnWalFull, StartAt};
use crate::unit::{self, DurationText, PathText, SizeText};
use crate::yaml_tree::join;
use crate::{ClientTls, Conditions, Route};
use model::destination::DestinationClass;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Another gateway that receives this one's frames unchanged.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "EdgeForm", into = "EdgeForm")]
pub struct EdgeDestination {
    pub endpoint: String,
    pub signals: Vec<Signal>,
    pub congestion: Congestion,
    pub transport: EdgeTransport,
    pub tcp_endpoint: Option<String>,
    /// This is `None` if the gateway gets its certificate by joining.
    pub tls: Option<ClientTls>,
    pub join_token_file: Option<PathBuf>,
    pub allow_queries: bool,
    /// Only the settings of the backlog and the proxy are used. The HTTP fields are never set.
    pub common: Common,
}

/// How the packets travel to another gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EdgeTransport {
    #[default]
    Auto,
    Udp,
    Tcp,
}

impl EdgeTransport {
    fn is_auto(&self) -> bool {
        *self == EdgeTransport::Auto
    }
}

/// The congestion control algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Congestion {
    #[default]
    Cubic,
    Bbr,
}

/// Another gateway that receives records over QUIC.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct EdgeForm {
    /// The UDP address as `HOST:PORT`. If the name has several addresses, one is used until that gateway drains or has
    /// been unreachable for a minute.
    #[schemars(extend("format" = "endpoint"))]
    endpoint: String,
    /// The signals to send.
    #[serde(default = "all_signals")]
    signals: Vec<Signal>,
    /// Restricts the destination to the records that meet these conditions, which are written as in `process`. If not
    /// set, the destination gets all records.
    #[serde(default, rename = "where", skip_serializing_if = "Conditions::is_empty")]
    selector: Conditions,
    /// The fields of `where` whose conditions `gateway release` overrides, such as `level` or `trace_percent`. The
    /// other conditions always apply. If not set, a release sends only what `hold_back` selects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    release_ignores: Vec<String>,
    /// Rules for the records that the destination gets only from `gateway release`, by name (docs/guides/cost.md).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    hold_back: BTreeMap<String, HoldBack>,
    /// The congestion control algorithm. `cubic` slows down when packets are lost. `bbr` measures the available
    /// bandwidth, and is faster on long, lossy links but can starve other traffic.
    #[serde(default)]
    congestion: Congestion,
    /// With `auto`, TCP is used while the other gateway does not respond over UDP. `udp` and `tcp` use only that one.
    #[serde(default, skip_serializing_if = "EdgeTransport::is_auto")]
    #[schemars(extend("default" = "auto"))]
    transport: EdgeTransport,
    /// The address of the other gateway's `listen_tcp`, as `HOST:PORT`. Defaults to `endpoint`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "endpoint"))]
    tcp_endpoint: Option<String>,
    /// The URL of an HTTP, HTTPS or SOCKS5 proxy for TCP, `off` for no proxy, or `environment` to use `HTTPS_PROXY` and
    /// related variables, which is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    proxy: Option<String>,
    /// The file that contains the password of the user in the proxy's URL, without percent-encoding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    proxy_password_file: Option<PathBuf>,
    /// The trusted CAs and this gateway's client certificate. The files are read for each connection. If not set, the
    /// gateway uses the certificate that it has got by joining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<ClientTls>,
    /// The file with a token of `gateway edges invite`. The gateway joins with it, unless it has done so before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    join_token_file: Option<PathBuf>,
    /// Lets the users of the core search and release all records of this gateway and of the nodes that allow it the
    /// same, see their services, targets and usage, and forget their removed destinations. `signals` and `where` do not
    /// restrict this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    allow_queries: bool,
    /// Where a new destination starts in the WAL. `now` sends only records that arrive later, and `oldest` starts at
    /// the oldest stored record. It has no effect on a destination that already has a position.
    #[serde(default)]
    from: StartAt,
    /// The previous name of a renamed destination. The destination takes over that name's position and backlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    was: Option<String>,
    /// Whether the destination gets new records. If `false`, it only sends its backlog, which lets you drain it before
    /// you remove it.
    #[serde(default = "yes")]
    intake: bool,
    /// What happens to the backlog when the destination is removed from the configuration. `keep` keeps it until the
    /// destination is added again or removed with `gateway wal forget`, but drops the oldest records while the WAL is
    /// 70 % full. `discard` deletes it.
    #[serde(default)]
    on_remove: OnRemove,
    /// The maximum size of the backlog across all signals, at least 4MiB. Above it, the oldest records are dropped and
    /// counted. If not set, the backlog can fill the WAL.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::size_if_set")]
    #[schemars(with = "Option<SizeText>")]
    at_most: Option<u64>,
    /// The maximum age of records in the backlog, measured from their receipt, and at least 2s. Older records are
    /// dropped and counted. If not set, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::duration_if_set")]
    #[schemars(with = "Option<DurationText>")]
    max_age: Option<Duration>,
    /// The maximum number of bytes of records that are sent in a second, across all signals and after compression, at
    /// least 1KiB. If not set, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::size_if_set")]
    #[schemars(with = "Option<SizeText>")]
    max_rate: Option<u64>,
    /// Send new logs, spans and profiles before the backlog, as long as that is not older than this. It must be below
    /// the age up to which the backends accept records out of order. If not set, the oldest records are sent first.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::duration_if_set")]
    #[schemars(with = "Option<DurationText>")]
    fresh_first: Option<Duration>,
    /// What happens when the backlog fills the WAL while the destination fails. `drop_confirmed` drops and counts the
    /// oldest records that another backend has confirmed. `wait` keeps all, so that the WAL refuses new records.
    #[serde(default, skip_serializing_if = "OnWalFull::is_default")]
    #[schemars(extend("default" = "drop_confirmed"))]
    on_wal_full: OnWalFull,
    /// What happens when rejected records fill the quarantine. `drop_oldest` drops and counts the oldest of them, also
    /// when a backlog needs their space. `drop` drops the new ones instead, and `wait` pauses delivery.
    #[serde(default, skip_serializing_if = "OnQuarantineFull::is_default")]
    #[schemars(extend("default" = "drop_oldest"))]
    on_quarantine_full: OnQuarantineFull,
}

fn all_signals() -> Vec<Signal> {
    Signal::ALL.to_vec()
}

fn yes() -> bool {
    true
}

impl From<EdgeForm> for EdgeDestination {
    fn from(form: EdgeForm) -> EdgeDestination {
        let common = Common {
            selector: form.selector,
            release_ignores: form.release_ignores,
            hold_back: form.hold_back,
            tls: form.tls.clone().map(DestinationTls::On),
            route: Route { proxy: form.proxy, proxy_password_file: form.proxy_password_file, ..Route::default() },
            from: form.from,
            was: form.was,
            intake: form.intake,
            on_remove: form.on_remove,
            at_most: form.at_most,
            max_age: form.max_age,
            max_rate: form.max_rate,
            fresh_first: form.fresh_first,
            on_wal_full: form.on_wal_full,
            on_quarantine_full: form.on_quarantine_full,
            ..Common::default()
        };

        EdgeDestination {
            endpoint: form.endpoint,
            signals: form.signals,
            congestion: form.congestion,
            transport: form.transport,
            tcp_endpoint: form.tcp_endpoint,
            tls: form.tls,
            join_token_file: form.join_token_file,
            allow_queries: form.allow_queries,
            common,
        }
    }
}

impl From<EdgeDestination> for EdgeForm {
    fn from(edge: EdgeDestination) -> EdgeForm {
        let common = edge.common;
        EdgeForm {
            endpoint: edge.endpoint,
            signals: edge.signals,
            selector: common.selector,
            release_ignores: common.release_ignores,
            hold_back: common.hold_back,
            congestion: edge.congestion,
            transport: edge.transport,
            tcp_endpoint: edge.tcp_endpoint,
            proxy: common.route.proxy,
            proxy_password_file: common.route.proxy_password_file,
            tls: edge.tls,
            join_token_file: edge.join_token_file,
            allow_queries: edge.allow_queries,
            from: common.from,
            was: common.was,
            intake: common.intake,
            on_remove: common.on_remove,
            at_most: common.at_most,
            max_age: common.max_age,
            max_rate: common.max_rate,
            fresh_first: common.fresh_first,
            on_wal_full: common.on_wal_full,
            on_quarantine_full: common.on_quarantine_full,
        }
    }
}

impl JsonSchema for EdgeDestination {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "EdgeOut".into()
    }
    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        EdgeForm::json_schema(generator)
    }
}

impl KindSettings for EdgeDestination {
    fn kind_facts() -> KindFacts {
        let why_no_replay = Some("the receiving gateway would discard them as duplicates");
        KindFacts {
            class: DestinationClass::Gateway,
            takes_ingest: true,
            takes_series: true,
            takes_loki_entries: false,
            translates_series: false,
            needs_kafka: false,
            why_no_replay,
        }
    }

    fn facts(&self) -> Facts<'_> {
        Facts { gateway: Some(self), ..Facts::new(&self.common, &self.signals) }
    }

    fn url(&self) -> String {
        format!("quic://{}", self.endpoint)
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        ([&mut self.endpoint].into_iter().chain(&mut self.tcp_endpoint).collect(), &mut self.common)
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        endpoint(checker, &join(path, "endpoint"), &self.endpoint, "UDP");
        if let Some(address) = &self.tcp_endpoint {
            endpoint(checker, &join(path, "tcp_endpoint"), address, "TCP");
        }
        for key in ["tcp_endpoint", "proxy"].into_iter().filter(|_| self.transport == EdgeTransport::Udp) {
            let at = join(path, key);
            if checker.is_written(&at) {
                checker.warning(
                    &at,
                    format!("`{at}` has no effect with `transport: udp`"),
                    "remove one of the two keys",
                );
            }
        }

        if let Some(tls) = &self.tls {
            own_certificate(checker, path, tls);
            if self.join_token_file.is_some() {
                let message = format!("`{path}` has both `tls` and `join_token_file`");
                checker.error(&join(path, "join_token_file"), message, "remove `tls` in order to join with the token");
            }
        }

        check_signals(checker, path, &self.signals, "all of them");
        if self.common.fresh_first.is_some() && self.signals == [Signal::Metrics] {
            let at = join(path, "fresh_first");
            let message = format!("`{at}` has no effect, because another gateway always gets metrics in order");
            checker.warning(&at, message, "remove the key");
        }
    }
}

fn endpoint(checker: &mut Checker<'_>, at: &str, address: &str, protocol: &str) {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    if !matches!(parts, Some((host, 1..)) if !host.is_empty() && host.chars().all(is_allowed)) {
        let help = format!("use only the host name and the {protocol} port, such as core:4319");
        checker.error(at, format!("`{at}` is not of the form HOST:PORT"), help);
    }
}

fn own_certificate(checker: &mut Checker<'_>, path: &str, tls: &ClientTls) {
    if tls.cert_file.is_none() && tls.key_file.is_none() {
        let message = format!("`{path}.tls` has no client certificate, which the other gateway requires");
        checker.error(&join(path, "tls"), message, "add `cert_file: PATH, key_file: PATH`");
    }
    if tls.insecure || tls.max_version.is_some_and(|max| max < crate::TlsVersion::Tls13) {
        let message = format!("`{path}.tls` is invalid, because gateways always verify each other and use TLS 1.3");
        checker.error(&join(path, "tls"), message, "remove `insecure` and `max_version`");
    }
}
