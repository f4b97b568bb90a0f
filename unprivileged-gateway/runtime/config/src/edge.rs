//! Settings of `receive.edge`: QUIC between gateways, with certificates on both sides.

use crate::server::ServerTls;
use crate::unit::{self, AddressText, DurationText, PathText};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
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
    /// The TCP address to listen on, for gateways whose network blocks UDP. If not set, no TCP port is opened.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::address_if_set")]
    #[schemars(with = "Option<AddressText>")]
    pub listen_tcp: Option<SocketAddr>,
    /// The server certificate, if you have a CA of your own. `client_ca_file` is required, and names the CA that signs
    /// the certificates of the other gateways. Set this key, `join` or both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// Lets gateways join with a token of `gateway edges invite`. This gateway then issues and renews their
    /// certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<EdgeJoin>,
    /// The name of a label that every record gets, with the verified name of the gateway that has sent it as the value.
    /// It replaces a label or attribute of that name. If not set, no label is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_label: Option<String>,
    /// How long a connection is used before it is renewed and its certificate is verified again, from 10s to 1d. Lower
    /// values lock out an untrusted certificate sooner, at the cost of more handshakes.
    #[serde(default = "default_connection_age", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "1h"))]
    pub max_connection_age: Duration,
    /// The maximum number of gateways that are connected at the same time. Further connections are refused.
    #[serde(default = "default_max_connections")]
    pub max_connections: u32,
}

/// Joining with a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EdgeJoin {
    /// The file with a secret of at least 32 characters, from which this gateway's identity and its tokens are derived.
    /// All members of a cluster need the same one. If not set, a secret is generated in `storage.path`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub key_file: Option<PathBuf>,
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
