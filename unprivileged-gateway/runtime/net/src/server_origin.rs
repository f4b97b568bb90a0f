//! Identifies a server, which decides the proxy and the connections that a request may use.
//!
//! An address may come from a label, so it is validated only when it is split.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// The scheme, host and port of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerOrigin {
    pub https: bool,
    /// The address as `host:port`.
    pub address: Arc<str>,
}

impl ServerOrigin {
    /// Returns `None` unless the URL has a host and the scheme `http` or `https`.
    pub fn of(url: &url::Url) -> Option<ServerOrigin> {
        let address = format!("{}:{}", url.host_str()?, url.port_or_known_default()?).into();
        matches!(url.scheme(), "http" | "https").then(|| ServerOrigin { https: url.scheme() == "https", address })
    }

    /// Whether the host is an IP address rather than a name.
    pub fn is_ip(&self) -> bool {
        self.address.parse::<SocketAddr>().is_ok()
    }

    pub(crate) fn host_and_port(&self) -> Result<(&str, u16), InvalidAddress> {
        split(&self.address)
    }
}

impl fmt::Display for ServerOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.https { "https" } else { "http" }, self.address)
    }
}

/// An address lacks its host or its port.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{address:?} is not HOST:PORT")]
pub struct InvalidAddress {
    pub address: String,
}

/// Splits `host:port`. An IPv6 address loses its brackets.
pub(crate) fn split(address: &str) -> Result<(&str, u16), InvalidAddress> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let parts = parts.map(|(host, port)| (host.trim_matches(['[', ']']), port));
    parts.filter(|(host, _)| !host.is_empty()).ok_or_else(|| InvalidAddress { address: address.to_owned() })
}
