//! Opens a QUIC connection to a core, over UDP or through a [`Tunnel`] on TCP.
//!
//! The name is resolved again for each connection, and each connection has a new socket, so that the network state of
//! the previous one does not matter.

use super::core_selection::CoreSelector;
use super::metered_socket::MeteredSocket;
use crate::edge::message_reader::MessageReader;
use crate::transport;
use crate::tunnel::Tunnel;
use crate::wire::Message;
use config::{EdgeDestination, EdgeTransport, ProxyChoice};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net::client_tls::{Alpn, TlsClient, TlsSettings};
use net::connect::{ConnectSettings, Connector, ServerOrigin};
use net::dns::{DnsResolver, Freshness};
use quinn::{
    AsyncUdpSocket, ClientConfig, Connection, ConnectionError, Endpoint, EndpointConfig, RecvStream, Runtime,
    SendStream, TokioRuntime,
};
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::Telemetry;
use tokio::time::timeout;
use wal::NodeId;

/// The timeout for a core to accept the connection, and then for its response to the first message.
const RESPONSE_MAX: Duration = Duration::from_secs(10);
const LOOK_UP_MAX: Duration = Duration::from_secs(5);
/// The delay between the attempts at the addresses of one name, which then run concurrently.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The time that the connection close has to reach the core.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// The sizes of the headers of IPv4 and IPv6, of UDP, and of TCP with a TLS record and the datagram's length.
const IPV4_BYTES: usize = 20;
const IPV6_BYTES: usize = 40;
const UDP_BYTES: usize = 8;
const TUNNEL_BYTES: usize = 32 + 22 + 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    Udp,
    Tcp,
}

impl Path {
    pub(super) fn name(self) -> &'static str {
        match self {
            Path::Udp => "udp",
            Path::Tcp => "tcp",
        }
    }
}

/// A QUIC endpoint that is ready to begin a handshake with `peer`.
struct OpenPath {
    peer: SocketAddr,
    endpoint: Endpoint,
    tunnel: Option<Tunnel>,
}

/// A connection whose handshake has ended on this side.
pub(super) struct Dialed {
    pub(super) connection: Connection,
    pub(super) path: Path,
    endpoint: Endpoint,
    _tunnel: Option<Tunnel>,
}

/// The first stream of a connection. The core treats its end as the end of the connection.
pub(super) struct Control {
    pub(super) out: SendStream,
    pub(super) inbox: MessageReader<RecvStream>,
}

/// Which addresses of the core's name are tried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Addresses {
    /// Only those that the [`CoreSelector`] chooses, which moves on after a failure.
    Selected,
    All,
}

enum DialFailure {
    /// Nothing has come from a core, so the other path may work.
    Unreachable(String),
    Rejected(String),
}

pub(super) struct Dialer {
    destination: String,
    to: EdgeDestination,
    pub(super) cores: CoreSelector,
    /// The path that has worked last.
    preferred: Path,
    telemetry: Telemetry,
}

fn host_of(endpoint: &str) -> &str {
    endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host).trim_matches(['[', ']'])
}

fn not_reached(error: impl Display) -> DialFailure {
    DialFailure::Unreachable(error.to_string())
}

fn no_response_from(peer: impl Display) -> DialFailure {
    not_reached(format!("no response from {peer} within {} s", RESPONSE_MAX.as_secs()))
}

/// Names the proxy in an error, if there is one.
fn naming_proxy(dialer: &net::connect::Dialer<'_>, error: &dyn Display) -> String {
    dialer.proxy().map_or(error.to_string(), |proxy| proxy.describe(&error.to_string()))
}

impl Dialer {
    pub(super) fn new(destination: String, to: EdgeDestination, node: NodeId, telemetry: Telemetry) -> Dialer {
        Dialer { destination, to, cores: CoreSelector::new(node), preferred: Path::Udp, telemetry }
    }

    pub(super) fn host(&self) -> &str {
        host_of(&self.to.endpoint)
    }

    /// Returns the paths to try, in order.
    pub(super) fn paths(&self) -> &'static [Path] {
        match (self.to.transport, self.preferred) {
            (EdgeTransport::Udp, _) => &[Path::Udp],
            (EdgeTransport::Tcp, _) => &[Path::Tcp],
            (EdgeTransport::Auto, Path::Udp) => &[Path::Udp, Path::Tcp],
            (EdgeTransport::Auto, Path::Tcp) => &[Path::Tcp, Path::Udp],
        }
    }

    pub(super) fn welcomed(&mut self, dialed: &Dialed) {
        self.preferred = dialed.path;
        self.cores.welcomed(dialed.connection.remote_address());
    }

    /// `name` is sent in the handshake.
    pub(super) async fn dial(
        &self,
        paths: &[Path],
        addresses: Addresses,
        config: &ClientConfig,
        name: &str,
    ) -> Result<Dialed, String> {
        let mut failures = Vec::new();
        for path in paths {
            match self.dial_over(*path, addresses, config, name).await {
                Ok(dialed) => return Ok(dialed),
                Err(DialFailure::Rejected(why)) => return Err(format!("core {}: {why}", self.host())),
                Err(DialFailure::Unreachable(why)) => {
                    failures.push(format!("over {}: {why}", path.name().to_uppercase()))
                }
            }
        }

        let advice = if paths.contains(&Path::Udp) {
            "if the core runs and the network blocks UDP, set `receive.edge.listen_tcp` on the core"
        } else {
            "check `tcp_endpoint`, the proxy, and `receive.edge.listen_tcp` on the core"
        };
        Err(format!("cannot reach the core {} {}; {advice}", self.host(), failures.join("; ")))
    }

    /// Returns the first connection that succeeds.
    async fn dial_over(
        &self,
        path: Path,
        addresses: Addresses,
        config: &ClientConfig,
        name: &str,
    ) -> Result<Dialed, DialFailure> {
        let candidates = self.candidates(path, addresses).await.map_err(not_reached)?;
        let mut attempts = FuturesUnordered::new();
        for (index, address) in (0..).zip(candidates) {
            attempts.push(async move {
                tokio::time::sleep(ATTEMPT_DELAY * index).await;
                self.dial_address(path, address, config, name).await
            });
        }

        let mut rejection = None;
        let mut failures = Vec::new();
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(dialed) => return Ok(dialed),
                Err(DialFailure::Unreachable(why)) => failures.push(why),
                Err(rejected) => rejection = Some(rejected),
            }
        }
        // A rejection shows that a core was reached, so it outranks the other failures.
        Err(rejection.unwrap_or_else(|| not_reached(failures.join(", "))))
    }

    /// `address` is that of the proxy if the tunnel has one.
    async fn dial_address(
        &self,
        path: Path,
        address: SocketAddr,
        config: &ClientConfig,
        name: &str,
    ) -> Result<Dialed, DialFailure> {
        let OpenPath { peer, endpoint, tunnel } = self.open_path(path, address).await?;

        let connecting = endpoint.connect_with(config.clone(), peer, name).map_err(not_reached)?;
        match timeout(RESPONSE_MAX, connecting).await {
            Ok(Ok(connection)) => Ok(Dialed { connection, path, endpoint, _tunnel: tunnel }),
            Ok(Err(ConnectionError::TimedOut)) | Err(_) => Err(no_response_from(peer)),
            // Only the end of a tunnel closes an endpoint during the handshake.
            Ok(Err(ConnectionError::LocallyClosed)) => {
                Err(not_reached("the connection was closed (a proxy must not intercept the TLS of this host)"))
            }
            Ok(Err(error)) => Err(DialFailure::Rejected(format!("{peer}: {}", explained(&error)))),
        }
    }

    async fn open_path(&self, path: Path, address: SocketAddr) -> Result<OpenPath, DialFailure> {
        match path {
            Path::Udp => self.open_udp(address).map_err(not_reached),
            Path::Tcp => match timeout(RESPONSE_MAX, self.open_tunnel(address)).await {
                Ok(opened) => opened.map_err(not_reached),
                Err(_) => Err(no_response_from(self.tcp_endpoint())),
            },
        }
    }

    fn open_udp(&self, peer: SocketAddr) -> std::io::Result<OpenPath> {
        let socket = TokioRuntime.wrap_udp_socket(transport::socket_for(peer)?)?;
        let endpoint = self.endpoint(socket, Path::Udp, peer)?;
        Ok(OpenPath { peer, endpoint, tunnel: None })
    }

    fn endpoint(&self, socket: Arc<dyn AsyncUdpSocket>, path: Path, peer: SocketAddr) -> std::io::Result<Endpoint> {
        let ip_bytes = if peer.is_ipv4() { IPV4_BYTES } else { IPV6_BYTES };
        let header_bytes = ip_bytes + if path == Path::Udp { UDP_BYTES } else { TUNNEL_BYTES };
        let bytes = self.telemetry.edges().link(&self.destination, path.name());

        let socket = Arc::new(MeteredSocket { socket, bytes, header_bytes });
        Endpoint::new_with_abstract_socket(EndpointConfig::default(), None, socket, Arc::new(TokioRuntime))
    }

    /// Returns at least one address.
    async fn candidates(&self, path: Path, addresses: Addresses) -> Result<Vec<SocketAddr>, String> {
        let host = if path == Path::Udp { self.host() } else { host_of(self.tcp_endpoint()) };
        let found = timeout(LOOK_UP_MAX, self.look_up(path)).await;
        let (found, is_proxy) =
            found.map_err(|_| format!("looking up {host} took longer than {} s", LOOK_UP_MAX.as_secs()))??;

        if found.is_empty() {
            return Err(format!("{host} has no address"));
        }
        // The addresses of a proxy do not stand for different cores, so all of them are tried.
        Ok(if is_proxy || addresses == Addresses::All { found } else { self.cores.candidates(&found, Instant::now()) })
    }

    /// Returns the addresses of a path, and whether they are those of a proxy.
    async fn look_up(&self, path: Path) -> Result<(Vec<SocketAddr>, bool), String> {
        if path == Path::Udp {
            let found = tokio::net::lookup_host(&self.to.endpoint).await;
            return Ok((found.map_err(|error| format!("cannot look up {}: {error}", self.host()))?.collect(), false));
        }

        let (connector, origin) = self.tcp_route();
        let dialer = connector.dialer(&origin, Alpn::Http2).map_err(|error| error.to_string())?;
        let found = dialer.resolve(Freshness::Current).await.map_err(|error| naming_proxy(&dialer, &error))?;
        Ok((found, dialer.proxy().is_some()))
    }

    fn tcp_endpoint(&self) -> &str {
        self.to.tcp_endpoint.as_ref().unwrap_or(&self.to.endpoint)
    }

    fn tcp_route(&self) -> (Connector, ServerOrigin) {
        let settings = ConnectSettings::new(None, &self.to.common.route, ProxyChoice::Environment);
        // As for gRPC without TLS, a proxy is asked for a tunnel, and the connector starts no handshake in it.
        let origin = ServerOrigin { https: false, address: self.tcp_endpoint().into() };
        (Connector::new(settings, DnsResolver::system()), origin)
    }

    async fn open_tunnel(&self, address: SocketAddr) -> Result<OpenPath, String> {
        let (connector, origin) = self.tcp_route();
        let dialer = connector.dialer(&origin, Alpn::Http2).map_err(|error| error.to_string())?;
        let connection =
            dialer.connect(&[address], &mut |_| {}).await.map_err(|error| naming_proxy(&dialer, &error))?;

        // This TLS only lets the connection pass firewalls. QUIC inside it verifies the core.
        let tls =
            TlsClient::new(TlsSettings { insecure: true, ..TlsSettings::default() }).map_err(|e| e.to_string())?;
        let stream = tls.connect(connection.stream, host_of(self.tcp_endpoint()), Alpn::Http1).await;
        let stream = stream.map_err(|error| naming_proxy(&dialer, &format!("the TLS handshake failed: {error}")))?;

        let peer = connection.peer;
        let started = Tunnel::start(stream, peer, |socket| self.endpoint(socket, Path::Tcp, peer));
        let (tunnel, endpoint) = started.map_err(|error| error.to_string())?;
        Ok(OpenPath { peer, endpoint, tunnel: Some(tunnel) })
    }
}

impl Dialed {
    /// Opens the first stream with a message, and returns the core's response.
    pub(super) async fn greet(&self, first: &Message) -> Result<(Message, Control), String> {
        // With TLS 1.3 the core verifies our certificate only now, and closes the connection if it is invalid.
        let failed =
            |error: &dyn Display| self.connection.close_reason().map_or(error.to_string(), |it| explained(&it));

        let exchange = async {
            let (mut out, from) = self.connection.open_bi().await.map_err(|error| failed(&error))?;
            // A report that waited behind a backlog would make the edge's clock seem wrong.
            let _ = out.set_priority(i32::MAX);
            out.write_all(&first.bytes(0)).await.map_err(|error| failed(&error))?;

            let mut inbox = MessageReader::new(from, None);
            let response = inbox.next().await.map_err(|error| failed(&error))?;
            Ok((response.ok_or_else(|| failed(&"it has not responded"))?.message, Control { out, inbox }))
        };
        let response = timeout(RESPONSE_MAX, exchange).await;
        response.map_err(|_| format!("no response within {} s", RESPONSE_MAX.as_secs()))?
    }

    /// Closes the connection if it is still open, and gives the core time to learn of it.
    pub(super) async fn finish(self) {
        if self.connection.close_reason().is_none() {
            self.connection.close(0_u8.into(), b"");
        }
        let _ = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
    }
}

/// Describes the end of a connection for users.
pub(super) fn explained(error: &ConnectionError) -> String {
    match error {
        ConnectionError::TimedOut => "the connection timed out".to_owned(),
        ConnectionError::Reset => "the core was restarted".to_owned(),
        ConnectionError::LocallyClosed => "the connection was closed".to_owned(),
        ConnectionError::ApplicationClosed(closed) => String::from_utf8_lossy(&closed.reason).into_owned(),
        // QUIC reports TLS alerts with the codes 0x100 to 0x1ff.
        ConnectionError::ConnectionClosed(closed) if u64::from(closed.error_code) & !0xff == 0x100 => {
            format!(
                "the core rejected our certificate ({closed}); check that it is signed by a CA in the core's \
                 client_ca_file, and is neither expired nor revoked"
            )
        }
        other => other.to_string(),
    }
}
