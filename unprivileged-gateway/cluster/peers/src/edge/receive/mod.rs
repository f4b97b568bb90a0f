//! The core's QUIC listener.
//!
//! A client's address and certificate are validated within a deadline before a [`session`] begins. Renewed certificates
//! apply to new connections. Members that leave or query connect to a second listener and authenticate with the cluster
//! key ([`ClusterAuth`]).
//!
//! Limitation: a certificate that was revoked is noticed when its connection is renewed, within `max_connection_age`.
//! A change of `receive.edge` renews all connections.

mod node_connections;
mod node_owners;
mod quarantine;
mod session;
mod settings;
mod signal_receiver;

pub use settings::{EdgeListenerServices, EdgeListenerSettings};

use crate::cluster_auth::{self, CertificateError, ClusterAuth};
use crate::orphans::OrphanedLogs;
use crate::query::Queries;
use crate::transport;
use crate::wire::{ALPN, BUNDLE_BYTES_MAX};
use config::EdgeReceiver;
use net::tls::{self, ReloadOutcome, TlsError};
use node_connections::NodeConnections;
use node_owners::NodeOwners;
use parking_lot::Mutex;
use quinn::crypto::rustls::NoInitialCipherSuite;
use quinn::{Endpoint, Incoming, TokioRuntime, VarInt};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use store::Store;
use store::budget::Budget;
use telemetry::Telemetry;
use telemetry::source::Source;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use wal::NodeId;

/// Above this many concurrent handshakes, clients must validate their address first. Above twice as many, they are
/// refused.
const HANDSHAKES: usize = 64;
/// The memory budget is divided by this to get the total size of the receive windows.
const WINDOW_SHARE: u64 = 4;
/// The memory budget is divided by this to get the maximum size of a decompressed bundle.
const BUNDLE_SHARE: u64 = 16;
/// The time that the sessions have to send their last acknowledgements at shutdown.
const DRAIN: Duration = Duration::from_secs(3);
/// The time that the connection close has to reach the peer.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
/// The maximum number of concurrent hand-overs, and the maximum duration of one.
const MEMBERS_MAX: usize = 64;
const MEMBER_AGE: Duration = Duration::from_secs(600);
pub(super) const CLOSED: VarInt = VarInt::from_u32(0);

/// Why the listener for other gateways cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error(
        "cannot listen on UDP {address} (receive.edge.listen): {source}; if another process uses the port, stop it or \
         change the address"
    )]
    Bind { address: SocketAddr, source: io::Error },
    #[error("receive.edge.tls: {0}")]
    Tls(#[from] TlsError),
    #[error("receive.edge.tls: {0}")]
    Unusable(String),
}

/// Why the listener for hand-overs cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum HandOverListenError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    CipherSuite(#[from] NoInitialCipherSuite),
    #[error("cannot bind a UDP port on {ip}: {error}")]
    Bind { ip: IpAddr, error: io::Error },
    #[error(transparent)]
    Endpoint(io::Error),
}

/// How a peer authenticates.
enum PeerAuth {
    Edges(NodeOwners),
    Members { cluster_auth: ClusterAuth, orphans: OrphanedLogs },
}

/// The state that all sessions share.
struct SessionContext {
    store: Store,
    telemetry: Telemetry,
    budget: Budget,
    queries: Queries,
    listener: PeerAuth,
    connections: NodeConnections,
    node: NodeId,
    name: String,
    max_age: Duration,
    /// A reload has put another listener on the same address, so the edges of ending sessions should reconnect.
    is_replaced: AtomicBool,
}

impl SessionContext {
    fn new(parts: &Parts<'_>, listener: PeerAuth, connections: NodeConnections, max_age: Duration) -> Arc<Self> {
        Arc::new(SessionContext {
            store: parts.store.clone(),
            telemetry: parts.telemetry.clone(),
            budget: parts.budget.clone(),
            queries: parts.queries.clone(),
            listener,
            connections,
            node: parts.store.directory().node(),
            name: parts.name.to_owned(),
            max_age,
            is_replaced: AtomicBool::new(false),
        })
    }

    /// Returns the maximum content size of a bundle, so that one bundle uses only a part of the memory budget.
    fn bundles(&self) -> u32 {
        (self.budget.limit() / BUNDLE_SHARE).min(BUNDLE_BYTES_MAX as u64) as u32
    }

    fn source(&self) -> Source {
        match self.listener {
            PeerAuth::Edges(_) => Source::Edge,
            PeerAuth::Members { .. } => Source::HandOver,
        }
    }
}

/// A listener that is bound but not yet served.
#[derive(Clone)]
pub struct Listener {
    /// During a reload, the endpoint is shared with the next listener on the same address.
    endpoint: Arc<Endpoint>,
    /// This is `None` for the hand-over listener.
    tls: Option<Arc<tls::Server>>,
    context: Arc<SessionContext>,
    max_connections: usize,
}

/// Opens the listener for edges, again after each change of `receive.edge`. Clones share the state.
#[derive(Clone, Default)]
pub struct Binder(Arc<Mutex<BinderState>>);

#[derive(Default)]
struct BinderState {
    /// The configured address of each endpoint that is still served.
    endpoints: Vec<(SocketAddr, Weak<Endpoint>)>,
    /// Sessions of an old and a new listener overlap, and a node must still have one owner and one connection.
    nodes: Option<(NodeOwners, NodeConnections)>,
}

impl Binder {
    /// Binds a listener without affecting one that is being served. It must run inside a tokio runtime.
    pub fn bind(&self, config: &EdgeReceiver, parts: &Parts<'_>) -> Result<Listener, ListenError> {
        let failed = |source| ListenError::Bind { address: config.listen, source };
        let tls = tls::Server::load(&config.tls, &[ALPN])?;
        let secret = config::slow_file::access(&config.tls.key_file, |path| std::fs::read(path));
        let secret = secret.map_err(|e| ListenError::Unusable(e.to_string()))?;
        let server = transport::server(tls.current()).map_err(|e| ListenError::Unusable(e.to_string()))?;
        let mut state = self.0.lock();
        state.endpoints.retain(|(_, endpoint)| endpoint.strong_count() > 0);
        let same = state.endpoints.iter().find(|(address, _)| *address == config.listen);
        let endpoint = match same.and_then(|(_, endpoint)| endpoint.upgrade()) {
            Some(endpoint) => endpoint,
            None => {
                let socket = transport::socket(config.listen).map_err(failed)?;
                let endpoint =
                    Endpoint::new(transport::listening(&secret), Some(server), socket, Arc::new(TokioRuntime));
                let endpoint = Arc::new(endpoint.map_err(failed)?);
                state.endpoints.push((config.listen, Arc::downgrade(&endpoint)));
                endpoint
            }
        };
        let nodes = state.nodes.get_or_insert_with(|| (NodeOwners::new(parts.storage), parts.connections()));
        let (owners, connections) = nodes.clone();
        let context = SessionContext::new(parts, PeerAuth::Edges(owners), connections, config.max_connection_age);
        Ok(Listener { endpoint, tls: Some(tls), context, max_connections: config.max_connections as usize })
    }
}

pub struct Parts<'a> {
    pub store: &'a Store,
    pub telemetry: &'a Telemetry,
    pub budget: &'a Budget,
    pub queries: &'a Queries,
    pub storage: &'a Path,
    pub name: &'a str,
}

impl Parts<'_> {
    fn connections(&self) -> NodeConnections {
        NodeConnections::new(self.budget.limit() / WINDOW_SHARE)
    }
}

impl Listener {
    /// Binds the hand-over listener. If `at` is in use, any free port will do, because the port is gossiped. It must
    /// run inside a tokio runtime.
    pub fn bind_hand_over(
        at: SocketAddr,
        cluster_auth: ClusterAuth,
        orphans: OrphanedLogs,
        parts: &Parts<'_>,
    ) -> Result<Listener, HandOverListenError> {
        let server = transport::server(cluster_auth::server()?)?;
        let socket = transport::socket(at).or_else(|error| {
            tracing::info!(%error, "UDP {at} (cluster.hand_over_port) is not available; using another port");
            transport::socket(SocketAddr::new(at.ip(), 0))
        });
        let socket = socket.map_err(|error| HandOverListenError::Bind { ip: at.ip(), error })?;
        let secret = parts.store.directory().node().0;
        let endpoint = Endpoint::new(transport::listening(&secret), Some(server), socket, Arc::new(TokioRuntime));
        let members = PeerAuth::Members { cluster_auth, orphans };
        let context = SessionContext::new(parts, members, parts.connections(), MEMBER_AGE);
        Ok(Listener {
            endpoint: Arc::new(endpoint.map_err(HandOverListenError::Endpoint)?),
            tls: None,
            context,
            max_connections: MEMBERS_MAX,
        })
    }

    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.endpoint.local_addr().ok()
    }

    /// Serves until `stopped` is cancelled. Every session then sends its last acknowledgement and closes.
    pub async fn serve(self, stopped: CancellationToken) {
        // A reused endpoint still has the certificates of the previous listener.
        if let Some(Ok(config)) = self.tls.as_ref().map(|tls| transport::server(tls.current())) {
            self.endpoint.set_server_config(Some(config));
        }
        let mut sessions = JoinSet::new();
        let sessions_end = CancellationToken::new();
        let mut reload_check = tokio::time::interval(tls::CHECK_EVERY);
        loop {
            let incoming = tokio::select! {
                biased;
                () = stopped.cancelled() => break,
                _ = reload_check.tick() => {
                    self.renew();
                    continue;
                }
                Some(_) = sessions.join_next(), if !sessions.is_empty() => continue,
                incoming = self.endpoint.accept() => incoming,
            };
            let Some(incoming) = incoming else { break };
            if let Some(incoming) = self.screen_incoming(incoming, sessions.len()) {
                sessions.spawn(session::run(self.context.clone(), incoming, sessions_end.clone()));
            }
        }

        let last_user = match self.context.listener {
            PeerAuth::Edges(_) => Arc::into_inner(self.endpoint),
            // No reload replaces this listener. Its supervisor holds a clone only to restart it after a panic.
            PeerAuth::Members { .. } => Some(Arc::unwrap_or_clone(self.endpoint)),
        };
        self.context.is_replaced.store(last_user.is_none(), Ordering::Relaxed);
        if let Some(endpoint) = &last_user {
            endpoint.set_server_config(None);
        }
        sessions_end.cancel();
        let all = async { while sessions.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN, all).await.is_err() {
            tracing::warn!("some edges did not get their last acknowledgement; they will resend");
        }
        let Some(endpoint) = last_user else { return };
        endpoint.close(CLOSED, b"the gateway has shut down");
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
    }

    /// Returns `None` if the connection was refused or asked to validate its address.
    fn screen_incoming(&self, incoming: Incoming, sessions: usize) -> Option<Incoming> {
        let admitted = self.context.connections.count() as usize;
        let in_handshake = sessions.saturating_sub(admitted);
        if admitted >= self.max_connections || in_handshake >= 2 * HANDSHAKES {
            tracing::warn!(
                address = %incoming.remote_address(),
                admitted,
                in_handshake,
                "too many gateways are connected; refusing the connection (receive.edge.max_connections)"
            );
            self.context.telemetry.edges().refused("crowded");
            incoming.refuse();
            return None;
        }
        if in_handshake >= HANDSHAKES && !incoming.remote_address_validated() && incoming.may_retry() {
            let _ = incoming.retry();
            return None;
        }
        Some(incoming)
    }

    /// Uses a renewed certificate for new connections.
    fn renew(&self) {
        let Some(tls) = &self.tls else { return };
        match tls.check() {
            ReloadOutcome::Unchanged => {}
            ReloadOutcome::Renewed => match transport::server(tls.current()) {
                Ok(config) => {
                    self.endpoint.set_server_config(Some(config));
                    tracing::info!("reloaded the certificate of receive.edge; open connections are kept");
                }
                Err(error) => tracing::error!(%error, "cannot reload the certificate of receive.edge"),
            },
            ReloadOutcome::Kept(error) => {
                tracing::error!(%error, "cannot reload the certificate of receive.edge; keeping the previous one")
            }
        }
    }
}
