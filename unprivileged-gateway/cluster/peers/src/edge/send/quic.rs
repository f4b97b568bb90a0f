//! Connects to a core over QUIC, and serves the connection's control stream and the core's queries.
//!
//! The name is resolved and the certificates are read again for each connection.

use super::core_selection::CoreSelector;
use super::link::{ConnectFailure, Connected, Connector, Ends, Link, Stream, Transport, WriteChunks};
use crate::edge::message_reader::MessageReader;
use crate::query::{self, Queries, Signals};
use crate::transport;
use crate::wire::{ALPN, GoAway, Hello, Message, Permission, QueryOffer, Refused, VERSION, Welcome};
use bytes::Bytes;
use config::EdgeDestination;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use net::client_tls::{ClientTlsError, quic_config};
use net::http::SetupError;
use quinn::{Connection, ConnectionError, Endpoint, PathStats, RecvStream, SendStream, VarInt, WriteError, Written};
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use telemetry::Telemetry;
use tokio::time::timeout;

/// The timeout for a core to accept the connection.
const WELCOME_MAX: Duration = Duration::from_secs(10);
/// The timeout of a DNS lookup.
const LOOK_UP_MAX: Duration = Duration::from_secs(5);
/// After GoAway, the edge closes the connection itself if the core has not done so within this time.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// The time that the connection close has to reach the core.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// The close codes of an orderly end, and for a core that has sent an invalid acknowledgement.
const CLOSED: VarInt = VarInt::from_u32(0);
const DISTRUSTED: VarInt = VarInt::from_u32(3);

/// The real transport. Besides records it carries this node's reports, and the core's queries.
#[derive(Clone)]
pub struct Quic {
    pub queries: Queries,
    pub telemetry: Telemetry,
}

impl Transport for Quic {
    fn connector(&self, ends: Ends) -> Result<Box<dyn Connector>, SetupError> {
        tls(&ends.to).map_err(|source| SetupError::Tls { destination: ends.id.to_string(), source })?;

        let invalid = |why: String| SetupError::Other { destination: ends.id.to_string(), why };
        let (host, port) = ends.to.endpoint.rsplit_once(':').ok_or_else(|| invalid("endpoint has no port".into()))?;
        Ok(Box::new(QuicConnector {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().map_err(|error| invalid(format!("invalid port: {error}")))?,
            cores: CoreSelector::new(ends.node),
            services: self.clone(),
            ends,
        }))
    }
}

fn tls(to: &EdgeDestination) -> Result<rustls::ClientConfig, ClientTlsError> {
    quic_config(&(&to.tls).into(), ALPN)
}

struct QuicConnector {
    ends: Ends,
    host: String,
    port: u16,
    cores: CoreSelector,
    services: Quic,
}

/// A connection that the core has accepted.
struct CoreConnection {
    endpoint: Endpoint,
    connection: Connection,
    address: SocketAddr,
    /// This stream carries node reports. The core treats its end as the end of the connection.
    out: SendStream,
    inbox: MessageReader<RecvStream>,
    core: Welcome,
}

impl Connector for QuicConnector {
    fn connect(&mut self) -> LocalBoxFuture<'_, Result<Connected<'_>, ConnectFailure>> {
        Box::pin(async move {
            let joined = self.join().await.inspect_err(|_| self.cores.failed(Instant::now()))?;
            self.cores.welcomed(joined.address);

            let core = joined.core.clone();
            let link = Box::new(joined.connection.clone());
            Ok(Connected { core, link, control: Box::pin(self.serve(joined)) })
        })
    }
}

impl QuicConnector {
    async fn select_core(&self) -> Result<SocketAddr, String> {
        let host = &self.host;
        let found = match timeout(LOOK_UP_MAX, tokio::net::lookup_host((host.as_str(), self.port))).await {
            Ok(Ok(found)) => found.collect::<Vec<_>>(),
            Ok(Err(error)) => return Err(format!("cannot look up {host}: {error}")),
            Err(_) => return Err(format!("looking up {host} took longer than {} s", LOOK_UP_MAX.as_secs())),
        };
        self.cores.select(&found, Instant::now()).ok_or_else(|| format!("{host} has no address"))
    }

    async fn join(&self) -> Result<CoreConnection, ConnectFailure> {
        let address = self.select_core().await?;
        let failed = |error: &dyn Display| self.failure(address, error);

        let config = tls(&self.ends.to).map_err(|e| failed(&e))?;
        let config = transport::client(config, self.ends.to.congestion).map_err(|e| failed(&e))?;
        // Each connection has a new socket, so that the network state of the previous one does not matter.
        let endpoint = transport::outgoing(address).map_err(|e| failed(&e))?;

        let handshake = async {
            let connecting = endpoint.connect_with(config, address, &self.host).map_err(|e| failed(&e))?;
            let connection = connecting.await.map_err(|e| failed(&explained(&e)))?;
            self.introduce(endpoint, connection, address).await
        };
        let joined = timeout(WELCOME_MAX, handshake).await;
        joined.map_err(|_| failed(&format!("no response within {} s", WELCOME_MAX.as_secs())))?
    }

    fn failure(&self, address: SocketAddr, error: &dyn Display) -> ConnectFailure {
        format!("core {} ({address}): {error}", self.host).into()
    }

    /// Sends Hello, and waits for Welcome.
    async fn introduce(
        &self,
        endpoint: Endpoint,
        connection: Connection,
        address: SocketAddr,
    ) -> Result<CoreConnection, ConnectFailure> {
        // With TLS 1.3 the core verifies our certificate only now, and closes the connection if it is invalid.
        let failed = |error: &dyn Display| match connection.close_reason() {
            Some(reason) => self.failure(address, &explained(&reason)),
            None => self.failure(address, error),
        };

        let Ends { to, node, node_name, epoch, .. } = &self.ends;
        let queries = Some(QueryOffer { permission: self.permission(), forwards: Signals::of(&to.signals) });
        let hello = Hello { version: VERSION, node: *node, epoch: *epoch, name: node_name.clone(), queries };
        let (mut out, from) = connection.open_bi().await.map_err(|e| failed(&e))?;
        out.write_all(&Message::Hello(hello).bytes(0)).await.map_err(|e| failed(&e))?;

        let mut inbox = MessageReader::new(from, None);
        match inbox.next().await.map_err(|e| failed(&e))?.map(|arrived| arrived.message) {
            Some(Message::Welcome(core)) => Ok(CoreConnection { endpoint, connection, address, out, inbox, core }),
            Some(Message::Refused(Refused { after_ms, why, .. })) => Err(ConnectFailure {
                why: format!("core {} refused the connection: {why}", self.host),
                retry_after: Some(Duration::from_millis(after_ms.into())),
            }),
            _ => Err(failed(&"the core did not send Welcome")),
        }
    }

    fn permission(&self) -> Permission {
        if self.ends.shard > 0 {
            Permission::OtherShard
        } else if self.ends.to.allow_queries {
            Permission::Allowed
        } else {
            Permission::Refused
        }
    }

    /// Sends reports and responds to queries until the connection ends.
    async fn serve(&mut self, joined: CoreConnection) {
        let CoreConnection { endpoint, connection, mut out, mut inbox, core, .. } = joined;

        // The first shard reports for the whole node.
        let sends_reports = core.takes_reports && self.ends.shard == 0;
        let reports = async {
            tokio::select! {
                _ = connection.closed() => {}
                () = send_reports(&self.services.telemetry, &mut out), if sends_reports => {}
            }
        };
        // Without the permission, the limits of the connection do not let the core open a stream.
        let queries = async {
            if self.permission() == Permission::Allowed {
                query::quic::serve(&self.services.queries, &connection).await;
            }
        };
        let (go_away, (), ()) = tokio::join!(wait_for_end(&connection, &mut inbox), reports, queries);

        let why = connection.close_reason().map_or_else(String::new, |reason| explained(&reason));
        tracing::info!(destination = %self.ends.id, core = core.name, why, "disconnected from the core");
        let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
        self.cores.disconnected(go_away == Some(GoAway::Draining), Instant::now());
    }
}

/// Waits until the connection has closed, and returns the reason if the core has announced one.
async fn wait_for_end(connection: &Connection, inbox: &mut MessageReader<RecvStream>) -> Option<GoAway> {
    let message = inbox.next().await.ok().flatten().map(|arrived| arrived.message);
    let Some(Message::Leaving(go_away)) = message else {
        connection.closed().await;
        return None;
    };

    // The core acknowledges its synced frames and closes the connection.
    let _ = timeout(LEAVE_MAX, connection.closed()).await;
    connection.close(CLOSED, b"");
    Some(go_away)
}

/// Sends node reports until the stream fails.
async fn send_reports(telemetry: &Telemetry, out: &mut SendStream) {
    tokio::time::sleep(crate::fleet::FIRST_REPORT_AFTER).await;
    loop {
        if let Some(report) = telemetry.fleet().own()
            && out.write_all(&Message::Report(report).bytes(0)).await.is_err()
        {
            return;
        }
        tokio::time::sleep(api::NODE_REPORT_INTERVAL).await;
    }
}

/// Describes the end of a connection for users.
fn explained(e: &ConnectionError) -> String {
    match e {
        ConnectionError::TimedOut => "the connection timed out".to_owned(),
        ConnectionError::Reset => "the core was restarted".to_owned(),
        ConnectionError::ApplicationClosed(closed) => String::from_utf8_lossy(&closed.reason).into_owned(),
        ConnectionError::ConnectionClosed(closed) if u64::from(closed.error_code) & !0xff == 0x100 => {
            format!(
                "the core rejected our certificate ({closed}); check that it is signed by a CA in the core's \
                 client_ca_file and has not expired"
            )
        }
        other => other.to_string(),
    }
}

impl Link for Connection {
    fn open_stream(&self) -> LocalBoxFuture<'_, Option<Stream>> {
        Box::pin(async {
            let (frames, responses) = self.open_bi().await.ok()?;
            Some(Stream { frames: Box::new(frames), responses: Box::new(responses) })
        })
    }

    fn path(&self) -> PathStats {
        self.stats().path
    }

    fn close(&self, violation: Option<&str>) {
        let code = if violation.is_some() { DISTRUSTED } else { CLOSED };
        Connection::close(self, code, violation.unwrap_or_default().as_bytes());
    }

    fn closed(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(Connection::closed(self).map(drop))
    }
}

impl WriteChunks for SendStream {
    fn write_chunks<'a>(&'a mut self, chunks: &'a mut [Bytes]) -> LocalBoxFuture<'a, Result<Written, WriteError>> {
        Box::pin(SendStream::write_chunks(self, chunks))
    }
}
