//! Opens all of the gateway's outgoing TCP connections: it chooses the proxy, resolves the name, connects, requests a
//! tunnel, and verifies the certificate.
//!
//! A [`Connector`] holds the settings, and a [`Dialer`] applies them to one server. Callers decide the order of the
//! addresses and set the deadline. Errors do not name the proxy; [`Proxy::describe`] adds it.

mod alerts;
mod race;

pub use crate::byte_stream::ByteStream;
pub use crate::server_origin::{InvalidAddress, ServerOrigin};
pub use alerts::Alert;

use crate::client_tls::{Alpn, ClientTlsError, HandshakeFailure, TlsClient, TlsSettings};
use crate::dns::{DnsResolver, Freshness};
use crate::proxy::{Proxies, Proxy, ProxySettings};
use crate::server_origin::split;
use config::{ClientTls, IpFamily, ProxyChoice, ProxyProtocol, Route};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The maximum age of a connection whose server could change its address unnoticed.
pub const CONNECTION_AGE_MAX: Duration = Duration::from_secs(50);

/// The settings for outgoing connections. The default uses no proxy and trusts the system's CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectSettings {
    pub tls: TlsSettings,
    pub proxy: ProxySettings,
    pub family: Option<IpFamily>,
}

impl ConnectSettings {
    /// `default_proxy` applies where the configuration names none.
    pub fn new(tls: Option<&ClientTls>, route: &Route, default_proxy: ProxyChoice) -> ConnectSettings {
        let choice = route.proxy_choice().unwrap_or(default_proxy);
        ConnectSettings {
            tls: tls.map(TlsSettings::from).unwrap_or_default(),
            proxy: ProxySettings {
                choice,
                password_file: route.proxy_password_file.clone(),
                no_proxy: route.no_proxy.clone(),
                connect_headers: Vec::new(),
            },
            family: route.ip_family,
        }
    }
}

/// A step of opening a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Resolve,
    Connect,
    Tunnel,
    Handshake,
}

impl Step {
    /// Describes a timeout during this step.
    pub fn unfinished(self) -> &'static str {
        match self {
            Step::Resolve => "the DNS lookup did not complete",
            Step::Connect => "the connection was not established",
            Step::Tunnel => "the proxy did not open a tunnel",
            Step::Handshake => "the TLS handshake did not complete",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ConnectError {
    pub cause: Cause,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The name is invalid or cannot be resolved.
    Name,
    /// No address of the server accepted the connection.
    Unreachable,
    /// The proxy is misconfigured or unreachable, or did not open a tunnel.
    Proxy,
    /// The network interrupted the TLS handshake, so the TLS settings are not at fault.
    CutOff,
    /// The certificates cannot be used, or one side rejected the TLS handshake.
    Tls,
}

fn because<T: ToString>(cause: Cause) -> impl Fn(T) -> ConnectError {
    move |text| ConnectError { cause, text: text.to_string() }
}

/// An open connection on which HTTP can begin.
pub struct Connection {
    pub stream: Box<dyn ByteStream>,
    /// The address of the server, or of its proxy.
    pub peer: SocketAddr,
    pub alert: Alert,
}

/// The progress that a [`Dialer`] reports, so that the caller knows the current step after a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// This step has begun, with this address.
    Began(Step, SocketAddr),
    /// This address has failed, or a later one was quicker.
    Skipped(SocketAddr),
}

/// Opens connections with one set of settings.
pub struct Connector {
    names: DnsResolver,
    family: Option<IpFamily>,
    proxies: Proxies,
    tls: LazyTls,
    proxy_tls: LazyTls,
}

/// Certificates are read at their first use, so that plain HTTP works on a machine without any.
struct LazyTls(TlsSettings, OnceLock<TlsClient>);

impl LazyTls {
    fn get(&self) -> Result<&TlsClient, ClientTlsError> {
        if let Some(client) = self.1.get() {
            return Ok(client);
        }
        let client = TlsClient::new(self.0.clone())?;
        Ok(self.1.get_or_init(|| client))
    }
}

impl Connector {
    pub fn new(settings: ConnectSettings, names: DnsResolver) -> Connector {
        // An HTTPS proxy may be under the server's CA or under a public one, and has a name of its own.
        let proxy_tls = TlsSettings { server_name: None, adds_system_roots: true, ..settings.tls.clone() };
        Connector {
            names,
            family: settings.family,
            proxies: Proxies::new(&settings.proxy, |name| std::env::var(name).ok()),
            tls: LazyTls(settings.tls, OnceLock::new()),
            proxy_tls: LazyTls(proxy_tls, OnceLock::new()),
        }
    }

    /// Reads the certificates now, if that has not happened yet.
    pub fn load_tls(&self) -> Result<(), ClientTlsError> {
        self.tls.get().map(drop)
    }

    /// Chooses the route to a server. It fails if the certificates or the proxy's URL cannot be used.
    pub fn dialer<'a>(&'a self, origin: &'a ServerOrigin, alpn: Alpn) -> Result<Dialer<'a>, ConnectError> {
        let proxy = self.proxies.choose(origin, alpn == Alpn::Http2).map_err(because(Cause::Proxy))?;
        let tls = origin.https.then(|| self.tls.get()).transpose().map_err(because(Cause::Tls))?;
        Ok(Dialer { connector: self, origin, alpn, proxy, tls })
    }
}

/// The route to one server.
pub struct Dialer<'a> {
    connector: &'a Connector,
    origin: &'a ServerOrigin,
    alpn: Alpn,
    proxy: Option<&'a Arc<Proxy>>,
    tls: Option<&'a TlsClient>,
}

impl Dialer<'_> {
    pub fn proxy(&self) -> Option<&Arc<Proxy>> {
        self.proxy
    }

    /// Returns the proxy if it forwards each request instead of opening a tunnel. Requests then need the whole URL and
    /// [`Proxy::authorize`].
    pub fn forwarding_proxy(&self) -> Option<&Proxy> {
        let is_plain = !self.origin.https && self.alpn == Alpn::Http1;
        self.proxy.filter(|proxy| is_plain && proxy.speaks_http()).map(|proxy| &**proxy)
    }

    /// Returns a number that increases when the certificates have changed. Older connections should not be reused.
    pub fn generation(&self) -> u64 {
        self.tls.map_or(0, TlsClient::generation)
    }

    /// Returns the addresses to connect to, which are the proxy's if there is one. There is at least one.
    pub async fn resolve(&self, freshness: Freshness) -> Result<Vec<SocketAddr>, ConnectError> {
        let address = self.proxy.map_or(&*self.origin.address, |proxy| &proxy.url.address);
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let (host, port) = split(address).map_err(because(Cause::Name))?;
        let found = self.connector.names.resolve(host, self.connector.family, freshness).await;
        let mut addresses = found.map_err(because(Cause::Name))?.to_vec();
        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(addresses)
    }

    /// Whether the name still resolves to `peer`, for a connection of this `age`. A failed lookup counts as yes.
    pub async fn leads_to(&self, peer: SocketAddr, age: Duration) -> bool {
        // The proxy resolves the name for a tunnel, so a change of address is not visible here.
        let is_hidden = self.proxy.is_some() && self.forwarding_proxy().is_none() && !self.origin.is_ip();
        !(is_hidden && age >= CONNECTION_AGE_MAX)
            && self.resolve(Freshness::Recent).await.map_or(true, |addresses| addresses.contains(&peer))
    }

    /// Connects to one of `addresses`, preferring the earlier ones.
    pub async fn connect(
        &self,
        addresses: &[SocketAddr],
        report: &mut (dyn FnMut(Progress) + Send),
    ) -> Result<Connection, ConnectError> {
        let cause = if self.proxy.is_some() { Cause::Proxy } else { Cause::Unreachable };
        let (socket, peer) = race::connect(addresses, report).await.map_err(because(cause))?;
        let mut connection = Connection { stream: Box::new(socket), peer, alert: Alert::default() };
        if let Some(proxy) = self.proxy {
            if proxy.url.protocol == ProxyProtocol::Https {
                report(Progress::Began(Step::Handshake, peer));
                let tls = self.connector.proxy_tls.get().map_err(because(Cause::Tls))?;
                connection = secure(connection, tls, &proxy.url.address, Alpn::Http1).await?;
            }
            if self.forwarding_proxy().is_none() {
                report(Progress::Began(Step::Tunnel, peer));
                let failed =
                    |error| format!("cannot open a tunnel to {}: {}", self.origin.address, describe_io_error(&error));
                let opened = proxy.tunnel(connection.stream, self.origin).await;
                connection.stream = opened.map_err(failed).map_err(because(Cause::Proxy))?;
            }
        }
        let Some(tls) = self.tls else { return Ok(connection) };
        report(Progress::Began(Step::Handshake, peer));
        secure(connection, tls, &self.origin.address, self.alpn).await
    }
}

async fn secure(plain: Connection, tls: &TlsClient, address: &str, alpn: Alpn) -> Result<Connection, ConnectError> {
    let (host, _) = split(address).map_err(because(Cause::Name))?;
    let stream = tls.connect(plain.stream, host, alpn).await.map_err(|error| ConnectError {
        cause: if error.kind == HandshakeFailure::CutOff { Cause::CutOff } else { Cause::Tls },
        text: format!("TLS handshake with {address} failed: {error}"),
    })?;
    Ok(Connection { stream: Box::new(plain.alert.watch(stream)), ..plain })
}

/// Formats an I/O error without its OS error number.
fn describe_io_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the connection was closed".to_owned(),
        _ => error.to_string().split(" (os error").next().unwrap_or_default().to_owned(),
    }
}
