//! Settings of outgoing connections, which destinations, scrape jobs and token requests share.

use crate::unit::PathText;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// TLS settings of a client. With `{}`, the system's CAs are trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClientTls {
    /// The PEM file with the CAs to trust, or with the server's own certificate. If not set, the system's CAs are
    /// trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub ca_file: Option<PathBuf>,
    /// The PEM file with the client certificate, for mutual TLS. It requires `key_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub cert_file: Option<PathBuf>,
    /// The PEM file with the client's private key, for mutual TLS. It requires `cert_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub key_file: Option<PathBuf>,
    /// The name that is sent in the handshake (SNI) and expected in the server's certificate. Defaults to the host of
    /// the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// Disables verification of the server's certificate. The connection is encrypted, but the server is not
    /// authenticated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub insecure: bool,
    /// The minimum TLS version. Defaults to `TLS12`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_version: Option<TlsVersion>,
    /// The maximum TLS version. Defaults to `TLS13`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_version: Option<TlsVersion>,
}

/// A TLS version, named as in Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(inline)]
pub enum TlsVersion {
    Tls10,
    Tls11,
    Tls12,
    Tls13,
}

impl TlsVersion {
    pub fn name(self) -> &'static str {
        match self {
            TlsVersion::Tls10 => "TLS10",
            TlsVersion::Tls11 => "TLS11",
            TlsVersion::Tls12 => "TLS12",
            TlsVersion::Tls13 => "TLS13",
        }
    }
}

// How a server is reached. A doc comment would replace the description of the sections that include these keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Route {
    /// The URL of an HTTP, HTTPS or SOCKS5 proxy, `off` for no proxy, or `environment` to use `HTTPS_PROXY` and related
    /// variables. Defaults to `environment` for destinations and token servers, and to `off` for scraping.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    pub proxy: Option<String>,
    /// The file that contains the password of the user in the proxy's URL, without percent-encoding. It is read at each
    /// use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub proxy_password_file: Option<PathBuf>,
    /// A comma-separated list of hosts, domains and CIDR ranges that are reached without the proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_proxy: Option<String>,
    /// Resolve host names to addresses of this family only. If not set, both families are used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family: Option<IpFamily>,
}

/// A family of IP addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum IpFamily {
    Ipv4,
    Ipv6,
}

/// The parsed value of `proxy`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ProxyChoice {
    #[default]
    Off,
    Environment,
    /// The URL may be invalid, and may contain a password.
    Url(crate::Secret),
}

impl Route {
    /// Returns the parsed value of `proxy`, if it is set.
    pub fn proxy_choice(&self) -> Option<ProxyChoice> {
        Some(match self.proxy.as_deref()? {
            "off" => ProxyChoice::Off,
            "environment" => ProxyChoice::Environment,
            url => ProxyChoice::Url(crate::Secret::new(url)),
        })
    }

    /// Whether the proxy is reached over TLS, so that `tls` has an effect also on an `http://` address.
    pub(crate) fn has_tls_proxy(&self) -> bool {
        self.proxy.as_ref().is_some_and(|url| url.starts_with("https://"))
    }
}

/// Splits a target of the form `dns+NAME:PORT`, `dns4+NAME:PORT` or `dns6+NAME:PORT` into the address family that it
/// asks for and `NAME:PORT`.
pub fn split_dns_target(target: &str) -> Option<(Option<IpFamily>, &str)> {
    match target.split_once('+')? {
        ("dns", rest) => Some((None, rest)),
        ("dns4", rest) => Some((Some(IpFamily::Ipv4), rest)),
        ("dns6", rest) => Some((Some(IpFamily::Ipv6), rest)),
        _ => None,
    }
}
