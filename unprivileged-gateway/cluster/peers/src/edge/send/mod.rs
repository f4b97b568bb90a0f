//! The edge's side of the protocol. Each destination and shard has one thread and one connection, with one stream for
//! each signal.
//!
//! The thread chooses a core ([`core_selection`]), runs a [`signal_sender`] for each signal, and reconnects with
//! backoff. Certificates are read for each connection. Limitation: one thread encrypts all signals of a destination, at
//! about one gigabyte per second.

mod core_selection;
mod in_flight;
mod signal_sender;

use super::message_reader::MessageReader;
use crate::query::{self, Queries, Signals};
use crate::transport;
use crate::wire::{ALPN, GoAway, Hello, Message, Permission, QueryOffer, Refused, VERSION, Welcome};
use component::{Component, PrepareError, Prepared, Role, Task};
use config::{Config, DestinationRef, EdgeDestination};
use core_selection::CoreSelector;
use futures_util::FutureExt;
use futures_util::future::join_all;
use logs::chunk::FileLabels;
use model::signal::Signal;
use net::client_tls::quic_config;
use net::http::SetupError;
use quinn::{Connection, ConnectionError, Endpoint, RecvStream, SendStream, VarInt};
use retry::Backoff;
use signal_sender::{SenderSettings, SignalSender};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Store;
use store::destination_config::KIND;
use store::reader::file_lines;
use store::reader::router::Router;
use store::reader::stall::StallWatch;
use store::release::Recipient;
use telemetry::Telemetry;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Epoch, NodeId};

/// The timeout for a core to accept the connection.
const WELCOME_MAX: Duration = Duration::from_secs(10);
/// The timeout of a DNS lookup.
const LOOK_UP_MAX: Duration = Duration::from_secs(5);
/// After GoAway, the edge closes the connection itself if the core has not done so within this time.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// The time that the connection close has to reach the core.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// The delay before reconnecting after an established connection. It is short because the core may already be back.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// A sender has stalled after this time without an acknowledgement or an error. A large frame needs long on a slow
/// path.
const STALLED_AFTER: Duration = Duration::from_secs(900);
const CLOSED: VarInt = VarInt::from_u32(0);

/// The sender of one `send.edge` entry, for one shard.
struct EdgeSender {
    id: DestinationId,
    to: EdgeDestination,
    host: String,
    port: u16,
    node: NodeId,
    /// One shard reports for the whole node.
    sends_reports: bool,
    queries: Queries,
    epoch: Epoch,
    name: String,
    telemetry: Telemetry,
    stop: CancellationToken,
    cores: CoreSelector,
    /// The core that last accepted a connection.
    core: Option<NodeId>,
}

/// One entry of `send.edge`.
#[derive(Clone, PartialEq)]
pub struct EdgeSettings {
    recipient: Recipient,
    to: EdgeDestination,
    /// The value of `node.name`.
    node: String,
    /// Another gateway gets the lines without labels, so these only decide whether it wants them.
    files: Arc<FileLabels>,
}

impl EdgeSettings {
    pub fn all(config: &Config) -> impl Iterator<Item = EdgeSettings> {
        config.send.edge.iter().map(|(name, to)| {
            let needs_labels = to.signals.contains(&Signal::Logs)
                && (!to.common.selector.is_empty() || !to.common.hold_back.is_empty());
            EdgeSettings {
                recipient: Recipient::new(config, &DestinationId::new(KIND, name)),
                to: to.clone(),
                node: config.node.name.clone(),
                files: if needs_labels { file_lines::labels(config) } else { Arc::default() },
            }
        })
    }

    /// Returns the task of one shard, or `None` if no signal of the destination has that shard.
    fn task(
        &self,
        store: &Store,
        queries: &Queries,
        shard: usize,
        stop: &CancellationToken,
    ) -> Result<Option<Task>, String> {
        let id = self.recipient.id();
        let (host, port) = self.to.endpoint.rsplit_once(':').ok_or("endpoint has no port")?;
        let mut signals = Vec::new();
        for signal in self.to.signals.iter().filter(|signal| shard < store.shards(**signal).len()) {
            let router = Router::new(id, &DestinationRef::Edge(&self.to).routing(), &self.files, *signal);
            let settings = SenderSettings {
                on_quarantine_full: self.to.common.on_quarantine_full,
                recipient: self.recipient.clone(),
                router: router.map_err(|error| error.to_string())?,
            };
            signals.push((*signal, settings));
        }
        if signals.is_empty() {
            return Ok(None);
        }
        let node = store.directory().node().of_shard(shard);
        let mut sender = EdgeSender {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().map_err(|e| format!("invalid port: {e}"))?,
            node,
            sends_reports: shard == 0,
            queries: queries.clone(),
            epoch: store.directory().epoch(),
            name: self.node.clone(),
            telemetry: store.telemetry().clone(),
            stop: stop.clone(),
            cores: CoreSelector::new(node),
            core: None,
            to: self.to.clone(),
            id: id.clone(),
        };
        let store = store.clone();
        Ok(Some(Task::thread(id.to_string(), async move || {
            let EdgeSender { id, telemetry, stop, to, .. } = &sender;
            telemetry.edges().sends(id.as_str(), &to.signals);
            let open = |(signal, settings)| {
                SignalSender::new(id, &store.shards(signal)[shard], &store, telemetry, settings, stop)
            };
            if let Some(mut senders) = signals.into_iter().map(open).collect::<Option<Vec<_>>>() {
                sender.run_connections(&mut senders).await;
            }
        })))
    }
}

impl Component for EdgeSettings {
    type Services = (Store, Queries);
    const ROLE: Role = Role::Destination;

    fn name(&self) -> String {
        self.recipient.section()
    }

    fn secrets(&self) -> Vec<PathBuf> {
        self.to.common.certificate_files()
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let (store, queries) = services;
        let id = self.recipient.id();
        tls(&self.to).map_err(|source| SetupError::Tls { destination: id.to_string(), source })?;
        let mut tasks = Vec::new();
        for shard in 0..store.shard_count() {
            let task = self.task(store, queries, shard, stop);
            tasks.extend(task.map_err(|why| SetupError::Other { destination: id.to_string(), why })?);
        }
        let mut watch = StallWatch::new(store.clone(), id.clone(), STALLED_AFTER);
        Ok(Prepared { stall_check: Some(Box::new(move || watch.check())), ..tasks.into() })
    }
}

fn tls(to: &EdgeDestination) -> Result<rustls::ClientConfig, net::client_tls::ClientTlsError> {
    quic_config(&(&to.tls).into(), ALPN)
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

/// Why connecting failed, and the delay that the core requested.
struct ConnectFailure(String, Option<Duration>);

impl From<String> for ConnectFailure {
    fn from(why: String) -> ConnectFailure {
        ConnectFailure(why, None)
    }
}

impl EdgeSender {
    async fn run_connections(&mut self, senders: &mut [SignalSender]) {
        let mut backoff = Backoff::default();
        while !self.stop.is_cancelled() {
            let stop = self.stop.clone();
            let joined = tokio::select! {
                () = stop.cancelled() => return,
                joined = while_dropping(senders, self.join()) => joined,
            };
            let pause = match joined {
                Ok(joined) => {
                    backoff.reset();
                    self.cores.welcomed(joined.address);
                    self.greet(&joined.core, senders);
                    let drains = self.serve(joined, senders).await;
                    self.cores.disconnected(drains, Instant::now());
                    RECONNECT_PAUSE.mul_f64(1.0 + fastrand::f64())
                }
                Err(ConnectFailure(why, after)) => {
                    self.cores.failed(Instant::now());
                    let pause = backoff.jittered(fastrand::f64(), after);
                    tracing::warn!(
                        destination = %self.id,
                        why,
                        pause_ms = pause.as_millis() as u64,
                        "cannot connect to a core; records remain in the WAL"
                    );
                    for sender in senders.iter() {
                        sender.failed(&why, pause);
                    }
                    pause
                }
            };
            // Records keep expiring during the pause before the next connection attempt.
            let paused = while_dropping(senders, tokio::time::sleep(pause));
            stop.run_until_cancelled(paused).await;
        }
    }

    /// Handles the Welcome. A different core does not know what the previous one has stored.
    fn greet(&mut self, core: &Welcome, senders: &mut [SignalSender]) {
        let moved = self.core.replace(core.node).is_some_and(|before| before != core.node);
        tracing::info!(destination = %self.id, core = core.name, node = %core.node, moved, "connected to a core");
        let counters = self.telemetry.edges();
        if moved {
            counters.moved(self.id.as_str());
        }
        for sender in senders {
            let under_way = sender.welcomed(core.bundles as usize);
            if moved {
                counters.repeated(self.id.as_str(), sender.signal(), under_way);
            }
        }
    }

    async fn join(&self) -> Result<CoreConnection, ConnectFailure> {
        let host = &self.host;
        let port = self.port;
        let found = match timeout(LOOK_UP_MAX, tokio::net::lookup_host((host.as_str(), port))).await {
            Ok(Ok(found)) => found.collect::<Vec<_>>(),
            Ok(Err(e)) => return Err(format!("cannot look up {host}: {e}").into()),
            Err(_) => return Err(format!("looking up {host} took longer than {} s", LOOK_UP_MAX.as_secs()).into()),
        };
        let address = self.cores.select(&found, Instant::now()).ok_or_else(|| format!("{host} has no address"))?;
        let at = |e: &dyn std::fmt::Display| ConnectFailure(format!("core {host} ({address}): {e}"), None);
        let config = tls(&self.to).map_err(|e| at(&e))?;
        let config = transport::client(config, self.to.congestion).map_err(|e| at(&e))?;
        // A new socket for each connection, so that network state of the previous one does not matter.
        let endpoint = transport::outgoing(address).map_err(|e| at(&e))?;
        let handshake = async {
            let connection = endpoint.connect_with(config, address, host).map_err(|e| at(&e))?.await;
            self.introduce(connection.map_err(|e| at(&explained(&e)))?).await
        };
        match timeout(WELCOME_MAX, handshake).await {
            Ok(Ok((connection, out, inbox, core))) => {
                Ok(CoreConnection { endpoint, connection, address, out, inbox, core })
            }
            Ok(Err(ConnectFailure(why, after))) => Err(ConnectFailure(why, after)),
            Err(_) => Err(at(&format!("no response within {} s", WELCOME_MAX.as_secs()))),
        }
    }

    async fn introduce(
        &self,
        connection: Connection,
    ) -> Result<(Connection, SendStream, MessageReader<RecvStream>, Welcome), ConnectFailure> {
        // With TLS 1.3 the core verifies our certificate only now, and closes the connection if it is invalid.
        let gone = |connection: &Connection, e: &dyn std::fmt::Display| {
            let why = connection.close_reason().map_or_else(|| e.to_string(), |reason| explained(&reason));
            ConnectFailure(format!("core {} ({}): {why}", self.host, connection.remote_address()), None)
        };
        let (mut out, from) = connection.open_bi().await.map_err(|e| gone(&connection, &e))?;
        let queries = Some(QueryOffer { permission: self.permission(), forwards: Signals::of(&self.to.signals) });
        let hello = Hello { version: VERSION, node: self.node, epoch: self.epoch, name: self.name.clone(), queries };
        out.write_all(&Message::Hello(hello).bytes(0)).await.map_err(|e| gone(&connection, &e))?;
        let mut inbox = MessageReader::new(from, None);
        match inbox.next().await.map_err(|e| gone(&connection, &e))?.map(|arrived| arrived.message) {
            Some(Message::Welcome(core)) => Ok((connection, out, inbox, core)),
            Some(Message::Refused(Refused { after_ms, why, .. })) => Err(ConnectFailure(
                format!("core {} refused the connection: {why}", self.host),
                Some(Duration::from_millis(after_ms.into())),
            )),
            _ => Err(gone(&connection, &"the core did not send Welcome")),
        }
    }

    fn permission(&self) -> Permission {
        match (self.sends_reports, self.to.allow_queries) {
            (false, _) => Permission::OtherShard,
            (true, true) => Permission::Allowed,
            (true, false) => Permission::Refused,
        }
    }

    /// Sends until the connection ends. Returns true if the core is shutting down.
    async fn serve(&mut self, joined: CoreConnection, senders: &mut [SignalSender]) -> bool {
        let CoreConnection { endpoint, connection, mut out, mut inbox, core, .. } = joined;
        let mut drains = false;
        let work = join_all(senders.iter_mut().map(|sender| sender.run(&connection)));
        let go_away = async {
            match inbox.next().await.ok().flatten().map(|arrived| arrived.message) {
                Some(Message::Leaving(leaving)) => {
                    drains = leaving == GoAway::Draining;
                    // The core acknowledges its synced frames and closes the connection.
                    let _ = timeout(LEAVE_MAX, connection.closed()).await;
                    connection.close(CLOSED, b"");
                }
                _ => drop(connection.closed().await),
            }
        };
        // The senders end with the connection, at shutdown, or when one of them receives an invalid acknowledgement.
        let work = async {
            let ends = work.await;
            connection.close(CLOSED, b"");
            ends
        };
        let reports = async {
            tokio::select! {
                _ = connection.closed() => {}
                () = send_reports(&self.telemetry, &mut out), if core.takes_reports && self.sends_reports => {}
            }
        };
        // Without the permission, the limits of the connection do not let the core open a stream.
        let queries = async {
            if self.permission() == Permission::Allowed {
                query::quic::serve(&self.queries, &connection).await;
            }
        };
        let (ends, (), (), ()) = tokio::join!(work, go_away, reports, queries);
        if ends.contains(&signal_sender::End::InvalidAck) {
            self.telemetry.edges().distrusted(self.id.as_str());
        }
        let why = connection.close_reason().map_or_else(String::new, |reason| explained(&reason));
        tracing::info!(destination = %self.id, core = core.name, why, "disconnected from the core");
        let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
        drains
    }
}

/// Awaits `work`, and meanwhile drops the records that expire.
async fn while_dropping<T>(senders: &[SignalSender], work: impl Future<Output = T>) -> T {
    let dropping = join_all(senders.iter().map(SignalSender::keep_dropping)).then(|_| std::future::pending());
    tokio::select! { done = work => done, never = dropping => never }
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
