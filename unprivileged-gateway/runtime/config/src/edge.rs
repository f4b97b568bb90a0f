//! Settings of `send.edge` and `receive.edge`: QUIC between gateways, with certificates on both sides.
//!
//! Limitation: QUIC uses UDP, so a network that allows only TCP needs `send.otlp` instead.

use crate::HoldBack;
use crate::destination::{Common, DestinationTls, OnQuarantineFull, OnRemove, StartAt};
use crate::server::ServerTls;
use crate::unit::{self, AddressText, DurationText};
use crate::{ClientTls, Conditions};
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The default port of `receive.edge`.
pub const EDGE_PORT: u16 = 4319;

/// The listener for other gateways, which connect over QUIC and are identified by their client certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EdgeReceiver {
    /// The UDP address to listen on.
    #[serde(default = "default_listen", with = "unit::address")]
    #[schemars(with = "AddressText", extend("default" = "0.0.0.0:4319"))]
    pub listen: SocketAddr,
    /// The server certificate. `client_ca_file` is required, and names the CA that signs the certificates of the other
    /// gateways.
    pub tls: ServerTls,
    /// How long a connection is used before it is renewed and its certificate is verified again, from 10s to 1d. Lower
    /// values lock out an untrusted certificate sooner, at the cost of more handshakes.
    #[serde(default = "default_connection_age", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "1h"))]
    pub max_connection_age: Duration,
    /// The maximum number of gateways that are connected at the same time. Further connections are refused.
    #[serde(default = "default_max_connections")]
    pub max_connections: u32,
}

fn default_listen() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::UNSPECIFIED, EDGE_PORT))
}

fn default_connection_age() -> Duration {
    Duration::from_secs(3600)
}

fn default_max_connections() -> u32 {
    1_000
}

/// Another gateway that receives this one's frames unchanged.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "EdgeForm", into = "EdgeForm")]
pub struct EdgeDestination {
    pub endpoint: String,
    pub signals: Vec<Signal>,
    pub congestion: Congestion,
    pub tls: ClientTls,
    pub allow_queries: bool,
    /// Only the WAL settings are used. The HTTP fields are never set.
    pub common: Common,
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
    /// The trusted CAs and this gateway's client certificate. The files are read for each connection.
    tls: ClientTls,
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
    /// destination is added again or removed with `gateway wal forget`. `discard` deletes it.
    #[serde(default)]
    on_remove: OnRemove,
    /// The maximum age of records in the backlog, measured from their receipt, and at least 2s. Older records are
    /// dropped and counted. If not set, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::duration_if_set")]
    #[schemars(with = "Option<DurationText>")]
    max_age: Option<Duration>,
    /// What happens to rejected records while the quarantine is full. `wait` pauses delivery until there is space.
    /// `drop` drops and counts them.
    #[serde(default, skip_serializing_if = "OnQuarantineFull::is_default")]
    #[schemars(extend("default" = "wait"))]
    on_quarantine_full: OnQuarantineFull,
}

fn all_signals() -> Vec<Signal> {
    Signal::ALL.to_vec()
}

fn yes() -> bool {
    true
}

impl std::convert::From<EdgeForm> for EdgeDestination {
    fn from(form: EdgeForm) -> EdgeDestination {
        let EdgeForm { endpoint, signals, selector, congestion, tls, from, was, intake, on_remove, .. } = form;
        let EdgeForm { release_ignores, hold_back, max_age, on_quarantine_full, allow_queries, .. } = form;
        let common = Common {
            selector,
            release_ignores,
            hold_back,
            tls: Some(DestinationTls::On(tls.clone())),
            from,
            was,
            intake,
            on_remove,
            max_age,
            on_quarantine_full,
            ..Common::default()
        };
        EdgeDestination { endpoint, signals, congestion, tls, allow_queries, common }
    }
}

impl std::convert::From<EdgeDestination> for EdgeForm {
    fn from(edge: EdgeDestination) -> EdgeForm {
        let EdgeDestination { endpoint, signals, congestion, tls, allow_queries, common } = edge;
        let Common {
            selector,
            release_ignores,
            hold_back,
            from,
            was,
            intake,
            on_remove,
            max_age,
            on_quarantine_full,
            ..
        } = common;
        EdgeForm {
            endpoint,
            signals,
            selector,
            release_ignores,
            hold_back,
            congestion,
            tls,
            allow_queries,
            from,
            was,
            intake,
            on_remove,
            max_age,
            on_quarantine_full,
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
