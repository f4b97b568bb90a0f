//! Connects to a core, and serves the connection's control stream and the core's queries.
//!
//! The certificates are read again for each connection. While a connection runs over TCP, one over UDP is tried from
//! time to time, and replaces it.

use super::dial::{Addresses, Control, Dialed, Dialer, Path, explained};
use super::joining::{JoinError, join_unless_used};
use super::link::{ConnectFailure, Connected, Connector, Ends, Link, Stream, Transport, WriteChunks};
use crate::edge::message_reader::MessageReader;
use crate::join::{CORE_NAME, NewKey, Token};
use crate::query::{self, Queries, Signals};
use crate::transport::{self, KEEP_ALIVE, KEEP_ALIVE_MAX};
use crate::wire::{ALPN, GoAway, Hello, Message, Permission, QueryOffer, REVISION, Refused, Report, VERSION, Welcome};
use api::{NODE_REPORT_INTERVAL, NodeReport};
use bytes::Bytes;
use config::MAX_DELAY_DEFAULT;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use net::client_tls::quic_config;
use net::http::SetupError;
use quinn::{Connection, PathStats, RecvStream, SendStream, VarInt, WriteError, Written};
use retry::Backoff;
use std::time::{Duration, Instant};
use telemetry::Telemetry;
use telemetry::problems::{Finding, Kind, LOSS_LIFETIME};
use tokio::time::{sleep, timeout};

/// After GoAway, the edge closes the connection itself if the core has not done so within this time.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// The first and the longest pause between attempts to return from TCP to UDP.
const RETURN_FIRST: Duration = Duration::from_secs(15);
const RETURN_MAX: Duration = Duration::from_secs(3_600);
const JOINED_CHECK: Duration = Duration::from_secs(1);
/// The close codes of an orderly end, and for a core that has sent an invalid acknowledgement.
const CLOSED: VarInt = VarInt::from_u32(0);
const DISTRUSTED: VarInt = VarInt::from_u32(3);
const NOT_JOINED: &str = "this gateway has no certificate; run `gateway edges invite NAME` on the core, and then \
    `gateway join TOKEN` here, or set `tls` if the core uses a CA of your own";

/// The real transport. Besides records it carries this node's reports, and the core's queries.
#[derive(Clone)]
pub struct Quic {
    pub queries: Queries,
    pub telemetry: Telemetry,
}

impl Transport for Quic {
    fn connector(&self, ends: Ends) -> Result<Box<dyn Connector>, SetupError> {
        let destination = ends.id.to_string();
        if let Some(Err(source)) = ends.to.tls.as_ref().map(|tls| quic_config(&tls.into(), ALPN)) {
            return Err(SetupError::Tls { destination, source });
        }

        let dialer = Dialer::new(destination, ends.to.clone(), ends.node, self.telemetry.clone());
        let services = self.clone();
        Ok(Box::new(QuicConnector { ends, dialer, services, replacement: None, certificate: None }))
    }
}

struct QuicConnector {
    ends: Ends,
    dialer: Dialer,
    services: Quic,
    /// The connection over UDP that has replaced one over TCP.
    replacement: Option<CoreConnection>,
    /// The certificate that joining had given the edge at its last attempt to connect.
    certificate: Option<String>,
}

/// A connection that the core has accepted.
struct CoreConnection {
    dialed: Dialed,
    control: Control,
    core: Welcome,
}

impl Connector for QuicConnector {
    fn connect(&mut self) -> LocalBoxFuture<'_, Result<Connected<'_>, ConnectFailure>> {
        Box::pin(async move {
            self.certificate = self.ends.identity.certificate().ok();
            let accepted = match self.replacement.take() {
                Some(replacement) => replacement,
                None => self.connect_anew().await.inspect_err(|_| self.dialer.cores.failed(Instant::now()))?,
            };
            self.dialer.welcomed(&accepted.dialed);

            let core = accepted.core.clone();
            let link = Box::new(accepted.dialed.connection.clone());
            let is_tunnel = accepted.dialed.path == Path::Tcp;
            Ok(Connected { core, link, is_tunnel, control: Box::pin(self.serve(accepted)) })
        })
    }

    fn joined_anew(&self) -> LocalBoxFuture<'_, ()> {
        if self.ends.to.tls.is_some() {
            return Box::pin(std::future::pending());
        }

        // `gateway join` is another process, so the file is polled.
        Box::pin(async {
            sleep(JOINED_CHECK).await;
            while self.ends.identity.certificate().ok() == self.certificate {
                sleep(JOINED_CHECK).await;
            }
        })
    }
}

impl QuicConnector {
    async fn connect_anew(&self) -> Result<CoreConnection, ConnectFailure> {
        self.join_with_token_file().await?;
        self.introduce(self.dialer.paths()).await
    }

    /// Joins if the token is new. An edge that has a certificate keeps using it if that fails.
    async fn join_with_token_file(&self) -> Result<(), String> {
        let Ends { to, identity, shard, id, .. } = &self.ends;
        let Some(file) = &to.join_token_file else { return Ok(()) };
        let has_joined = || identity.has_joined().map_err(|error| error.to_string());
        if *shard > 0 {
            // The first shard joins, and reports why it cannot. The file is polled, because `gateway join` may
            // write it too.
            while !has_joined()? {
                sleep(JOINED_CHECK).await;
            }
            return Ok(());
        }
        let has_joined = has_joined()?;

        let token = match Token::read(file) {
            Ok(token) => token,
            // The operator may delete a token that has been used.
            Err(_) if has_joined => return Ok(()),
            Err(why) => return Err(why),
        };

        match join_unless_used(&self.dialer, identity, &token).await {
            Err(error @ JoinError::Refused(_)) if has_joined => {
                tracing::warn!(destination = %id, %error, "cannot use join_token_file; keeping the certificate");
                Ok(())
            }
            Err(JoinError::Unreachable(_)) if has_joined => Ok(()),
            joined => joined.map_err(|error| error.to_string()),
        }
    }

    fn keep_alive(&self) -> Duration {
        (self.ends.max_delay * 5 / 2).clamp(KEEP_ALIVE, KEEP_ALIVE_MAX)
    }

    /// Connects, sends Hello, and waits for Welcome.
    async fn introduce(&self, paths: &[Path]) -> Result<CoreConnection, ConnectFailure> {
        let Ends { to, node, node_name, epoch, identity, .. } = &self.ends;
        let host = self.dialer.host();
        let (tls, name) = match &to.tls {
            Some(tls) => (quic_config(&tls.into(), ALPN).map_err(|error| error.to_string())?, host),
            None => (identity.tls().map_err(|error| error.to_string())?.ok_or(NOT_JOINED.to_owned())?, CORE_NAME),
        };
        let config =
            transport::client_with(tls, to.congestion, self.keep_alive()).map_err(|error| error.to_string())?;
        let dialed = self.dialer.dial(paths, Addresses::Selected, &config, name).await?;

        let queries = Some(QueryOffer { permission: self.permission(), forwards: Signals::of(&to.signals) });
        let hello = Hello { version: VERSION, node: *node, epoch: *epoch, name: node_name.clone(), queries };
        let failed = |why: &str| format!("core {host} ({}): {why}", dialed.connection.remote_address());
        match dialed.greet(&Message::Hello(hello)).await.map_err(|why| failed(&why))? {
            (Message::Welcome(core), _) if core.revision < REVISION => {
                Err(failed("it is older than version 0.7.0; upgrade it").into())
            }
            (Message::Welcome(core), control) => Ok(CoreConnection { dialed, control, core }),
            (Message::Refused(Refused { after_ms, why, .. }), _) => Err(ConnectFailure {
                why: format!("core {host} refused the connection: {why}"),
                retry_after: Some(Duration::from_millis(after_ms.into())),
            }),
            _ => Err(failed("the core did not send Welcome").into()),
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
    async fn serve(&mut self, accepted: CoreConnection) {
        let CoreConnection { dialed, control: Control { mut out, mut inbox }, core } = accepted;
        let connection = &dialed.connection;
        // The first shard speaks for the whole node.
        let is_first = self.ends.shard == 0;
        let new_key = if core.is_renewal_due && is_first { self.request_renewal(&mut out).await } else { None };

        let reports = async {
            tokio::select! {
                _ = connection.closed() => {}
                () = self.send_reports(&mut out), if is_first => {}
            }
        };
        // Without the permission, the limits of the connection do not let the core open a stream.
        let queries = async {
            if self.permission() == Permission::Allowed {
                query::quic::serve_core(&self.services.queries, connection).await;
            }
        };
        let (go_away, replacement, (), ()) = tokio::join!(
            self.wait_for_end(connection, &mut inbox, new_key),
            self.return_to_udp(&dialed),
            reports,
            queries
        );

        let why = connection.close_reason().map_or_else(String::new, |reason| explained(&reason));
        tracing::info!(destination = %self.ends.id, core = core.name, why, "disconnected from the core");
        dialed.finish().await;
        self.replacement = replacement;
        self.dialer.cores.disconnected(go_away == Some(GoAway::Draining), Instant::now());
    }

    /// Returns a connection over UDP if one succeeds while a tunnel is open. The core then closes the tunnel.
    async fn return_to_udp(&self, tunnel: &Dialed) -> Option<CoreConnection> {
        if tunnel.path == Path::Udp || !self.dialer.paths().contains(&Path::Udp) {
            return None;
        }

        let mut backoff = Backoff::new(RETURN_FIRST, RETURN_MAX);
        // Each pause that ends with the tunnel still open is followed by one attempt.
        while timeout(backoff.pause(), tunnel.connection.closed()).await.is_err() {
            let mut attempt = std::pin::pin!(self.introduce(&[Path::Udp]));
            let result = tokio::select! {
                result = &mut attempt => result,
                // The end of the tunnel may overtake the Welcome that has caused it.
                _ = tunnel.connection.closed() => timeout(Duration::from_secs(1), attempt).await.ok()?,
            };
            if let Ok(replacement) = result {
                tunnel.connection.close(CLOSED, b"the edge has returned to UDP");
                return Some(replacement);
            }
        }
        None
    }

    async fn request_renewal(&self, out: &mut SendStream) -> Option<NewKey> {
        let key = self.ends.identity.new_key(None);
        let key = key.inspect_err(|error| self.note_failed_renewal(error)).ok()?;
        out.write_all(&Message::CertificateRequest(key.request.clone()).bytes(0)).await.ok()?;
        Some(key)
    }

    /// The edge tries again with its next connection, and loses its core when the certificate expires.
    fn note_failed_renewal(&self, error: &dyn std::fmt::Display) {
        tracing::warn!(%error, "cannot renew the certificate; keeping the previous one");
        let subject = format!("the certificate for {}", self.ends.id);
        let remedy = "Make `storage.path` writable, and restart the gateway.";
        let finding = Finding::new(Kind::CredentialUnusable, subject, format!("it cannot be renewed: {error}"), remedy);
        self.services.telemetry.problems().note(finding, LOSS_LIFETIME);
    }

    /// Waits until the connection has closed, and returns the reason if the core has announced one.
    async fn wait_for_end(
        &self,
        connection: &Connection,
        inbox: &mut MessageReader<RecvStream>,
        mut new_key: Option<NewKey>,
    ) -> Option<GoAway> {
        while let Ok(Some(arrived)) = inbox.next().await {
            match (arrived.message, new_key.take()) {
                (Message::Issued(certificate), Some(key)) => match self.ends.identity.save(key, &certificate) {
                    Ok(()) => tracing::info!(destination = %self.ends.id, "renewed the certificate"),
                    Err(error) => self.note_failed_renewal(&error),
                },
                (Message::Leaving(go_away), _) => {
                    // The core acknowledges its synced frames and closes the connection.
                    let _ = timeout(LEAVE_MAX, connection.closed()).await;
                    connection.close(CLOSED, b"");
                    return Some(go_away);
                }
                _ => break,
            }
        }

        connection.closed().await;
        None
    }

    /// Sends node reports until the stream fails.
    async fn send_reports(&self, out: &mut SendStream) {
        let interval = NODE_REPORT_INTERVAL.max(6 * self.ends.max_delay);
        // The delay that the operator allows is no backlog.
        let allowed_ms = self.ends.max_delay.saturating_sub(MAX_DELAY_DEFAULT).as_millis() as u64;

        sleep(crate::fleet::FIRST_REPORT_AFTER).await;
        loop {
            if let Some(own) = self.services.telemetry.fleet().own() {
                let lag_ms = own.lag_ms.saturating_sub(allowed_ms);
                let node = NodeReport { lag_ms, interval_ms: interval.as_millis() as u64, ..own };
                let report = Message::Report(Report { node, sent_ms: telemetry::unix_ms() });
                if out.write_all(&report.bytes(0)).await.is_err() {
                    return;
                }
            }
            sleep(interval).await;
        }
    }
}

impl Link for Connection {
    fn open_stream(&self, priority: i32) -> LocalBoxFuture<'_, Option<Stream>> {
        Box::pin(async move {
            let (frames, responses) = self.open_bi().await.ok()?;
            frames.set_priority(priority).ok()?;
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
