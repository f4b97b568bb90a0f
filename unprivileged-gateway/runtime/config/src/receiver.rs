//! The settings that the receivers of pushed data share, and those of `receive.remote_write`, which has no others.
//!
//! [`Access`], [`Receiver`] and [`Listener`] borrow from a section, so that one rule can cover every protocol.

use crate::unit::{self, AddressText, DurationText, SizeText};
use crate::{Auth, Otlp, ServerTls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The default port of `receive.remote_write`. It is not 9090, which a Prometheus on the same machine would hold.
pub const REMOTE_WRITE_PORT: u16 = 9201;

/// The listener for Prometheus remote write 1.0 and 2.0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoteWriteReceiver {
    /// The address to listen on. Senders write to the path `/api/v1/write`.
    #[serde(with = "unit::address")]
    #[schemars(with = "AddressText")]
    pub listen: SocketAddr,
    /// The maximum size of a request after decompression. Larger requests are refused. It must not exceed half of
    /// `memory.budget`.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max_request: u64,
    /// How long a connection is used before it is closed gracefully, at least 1s. The sender then reconnects.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub max_connection_age: Duration,
    /// The maximum number of open connections. Further connections are closed after one request.
    pub max_connections: u32,
    /// Serve HTTPS with this certificate. If not set, plain HTTP is served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// Authentication of senders. It is required unless the listener is on loopback.
    #[serde(skip_serializing_if = "Auth::is_unset")]
    pub auth: Auth,
    /// The header in which a sender names its tenant, usually `X-Scope-OrgID`. If not set, the header is ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_header: Option<String>,
    /// Set this to `true` on a trusted network to suppress the warning about credentials without `tls`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_cleartext: bool,
    /// How long the gateway keeps serving after SIGTERM while it reports that it is not ready, at most 1m. If
    /// `receive.otlp.shutdown_delay` is longer, that value applies.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub shutdown_delay: Duration,
}

impl Default for RemoteWriteReceiver {
    fn default() -> RemoteWriteReceiver {
        let Otlp { max_request, max_connection_age, max_connections, shutdown_delay, .. } = Otlp::default();
        RemoteWriteReceiver {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, REMOTE_WRITE_PORT)),
            max_request,
            max_connection_age,
            max_connections,
            tls: None,
            auth: Auth::Unset,
            tenant_header: None,
            allow_cleartext: false,
            shutdown_delay,
        }
    }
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
        let Otlp { max_request, max_connection_age, max_connections, allow_cleartext, shutdown_delay, .. } = *self;
        let access = Access::of_http("receive.otlp", &self.auth, self.tls.as_ref(), allow_cleartext);
        let addresses = [(Otlp::GRPC_KEY, self.grpc), (Otlp::HTTP_KEY, self.http)];
        let addresses = addresses.into_iter().filter_map(|(key, address)| Some((key, address?))).collect();
        let tenant_header = self.tenant_header.as_deref();
        Receiver { access, addresses, max_request, max_connection_age, max_connections, shutdown_delay, tenant_header }
    }
}

impl RemoteWriteReceiver {
    pub fn receiver(&self) -> Receiver<'_> {
        let Self { max_request, max_connection_age, max_connections, allow_cleartext, shutdown_delay, .. } = *self;
        let access = Access::of_http("receive.remote_write", &self.auth, self.tls.as_ref(), allow_cleartext);
        let addresses = vec![("receive.remote_write.listen", self.listen)];
        let tenant_header = self.tenant_header.as_deref();
        Receiver { access, addresses, max_request, max_connection_age, max_connections, shutdown_delay, tenant_header }
    }
}
