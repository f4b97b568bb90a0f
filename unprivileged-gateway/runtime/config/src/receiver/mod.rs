//! The settings that the receivers of pushed data share, and those of `receive.remote_write`, which has no others.
//!
//! [`Access`], [`Receiver`] and [`Listener`] borrow from a section, so that one rule can cover every protocol.

mod section;

pub(crate) use section::receiver_section;

use crate::unit::{self, AddressText};
use crate::{Auth, Otlp, ServerTls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The default port of `receive.remote_write`. It is not 9090, which a Prometheus on the same machine would hold.
pub const REMOTE_WRITE_PORT: u16 = 9201;

receiver_section! {
    /// The listener for Prometheus remote write 1.0 and 2.0.
    pub struct RemoteWriteReceiver {
        /// The address to listen on. Senders write to the path `/api/v1/write`.
        #[serde(with = "unit::address")]
        #[schemars(with = "AddressText")]
        pub listen: SocketAddr = SocketAddr::from((Ipv4Addr::LOCALHOST, REMOTE_WRITE_PORT)),
    }
    /// The maximum size of a request after decompression. Larger requests are refused. It must not exceed half of
    /// `memory.budget`.
    max_request,
    /// How long a connection is used before it is closed gracefully, at least 1s. The sender then reconnects.
    max_connection_age,
    /// The maximum number of open connections. Further connections are closed after one request.
    max_connections,
    /// Serve HTTPS with this certificate. If not set, plain HTTP is served.
    tls,
    /// Authentication of senders. It is required unless the listener is on loopback.
    auth,
    /// How long the gateway keeps serving after SIGTERM while it reports that it is not ready, at most 1m. If
    /// `receive.otlp.shutdown_delay` is longer, that value applies.
    shutdown_delay,
}

/// The origin of the times of received log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum TimeSource {
    Sender,
    Receipt,
}

/// The authentication and TLS settings of one section's listeners.
#[derive(Clone, Debug)]
pub struct Access<'a> {
    /// The section's path, such as `receive.otlp`.
    pub section: Cow<'static, str>,
    pub auth: &'a Auth,
    pub tls: Option<&'a ServerTls>,
    pub allow_cleartext: bool,
    /// Whether the protocol has headers, in which clients can send a token or a password.
    pub has_headers: bool,
}

impl<'a> Access<'a> {
    pub(super) fn of_http(
        section: &'static str,
        auth: &'a Auth,
        tls: Option<&'a ServerTls>,
        allow_cleartext: bool,
    ) -> Access<'a> {
        Access { section: section.into(), auth, tls, allow_cleartext, has_headers: true }
    }
}

/// A section whose listeners receive pushed data over HTTP.
#[derive(Clone, Debug)]
pub struct Receiver<'a> {
    pub access: Access<'a>,
    /// The path and the address of each listener that is not off.
    pub addresses: Vec<(&'static str, SocketAddr)>,
    pub max_request: u64,
    pub max_connection_age: Duration,
    pub max_connections: u32,
    pub shutdown_delay: Duration,
    pub tenant_header: Option<&'a str>,
}

/// One address that the gateway listens on.
#[derive(Clone, Debug)]
pub struct Listener<'a> {
    /// The address's path, such as `receive.otlp.grpc`.
    pub key: Cow<'static, str>,
    pub address: SocketAddr,
    pub is_tcp: bool,
    pub is_udp: bool,
    /// The access settings, or `None` if the protocol has its own authentication.
    pub access: Option<Access<'a>>,
}

impl Listener<'_> {
    /// Whether other machines can reach it.
    pub fn is_reachable(&self) -> bool {
        !self.address.ip().to_canonical().is_loopback()
    }
}

impl Otlp {
    pub const GRPC_KEY: &str = "receive.otlp.grpc";
    pub const HTTP_KEY: &str = "receive.otlp.http";

    pub fn receiver(&self) -> Receiver<'_> {
        let addresses = [(Otlp::GRPC_KEY, self.grpc), (Otlp::HTTP_KEY, self.http)];
        let addresses = addresses.into_iter().filter_map(|(key, address)| Some((key, address?))).collect();
        self.receiver_at("receive.otlp", addresses)
    }
}

impl RemoteWriteReceiver {
    pub fn receiver(&self) -> Receiver<'_> {
        self.receiver_at("receive.remote_write", vec![("receive.remote_write.listen", self.listen)])
    }
}
