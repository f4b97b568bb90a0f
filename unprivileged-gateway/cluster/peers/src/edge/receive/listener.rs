//! Binds the sockets for edges and for members, limits their connections, and starts a [`session`] for each.
//!
//! A session passes up to three phases, and each has its own limit. Over TCP, it first *opens a tunnel*, for which it
//! holds a permit (its *turn*). It is then *in the handshake* until it has been *admitted* as the connection of a node.

use super::context::{OPENING_TUNNELS_MAX, Parts, PeerAuth, SessionContext};
use super::edge_access::{EdgeAccess, SharedState};
use super::errors::{HandOverListenError, ListenError};
use super::node_connections::NodeConnections;
use super::node_owners::NodeOwners;
use super::partial_frames::PartialFrames;
use super::session::{self, CLOSED};
use super::tcp::{self, ServerConfigs};
use super::trust::ListenerTrust;
use super::unpacker::Histories;
use crate::cluster_auth::{self, ClusterAuth};
use crate::orphans::OrphanedLogs;
use crate::transport;
use config::EdgeReceiver;
use net::tls::{self, ReloadOutcome};
use parking_lot::Mutex;
use quinn::{Endpoint, Incoming, TokioRuntime};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Above this many concurrent handshakes, clients must validate their address first. Above twice as many, they are
/// refused.
const HANDSHAKES: usize = 64;
/// The memory budget is divided by this to get the total size of the receive windows.
const WINDOW_SHARE: u64 = 4;
/// The time that the sessions have to send their last acknowledgements at shutdown.
const DRAIN: Duration = Duration::from_secs(3);
/// The time that the connection close has to reach the peer.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
/// The pause after an error such as a lack of descriptors, which would otherwise be repeated at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of concurrent hand-overs, and the maximum duration of one.
const MEMBERS_MAX: usize = 64;
const MEMBER_AGE: Duration = Duration::from_secs(600);

/// A listener that is bound but not yet served.
#[derive(Clone)]
pub struct Listener {
    /// During a reload, the endpoint is shared with the next listener on the same address.
    endpoint: Arc<Endpoint>,
    /// It is shared in the same way.
    tcp: Option<Arc<TcpListener>>,
    /// This is `None` for the hand-over listener.
    configs: Option<ServerConfigs>,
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
    tcp_listeners: Vec<(SocketAddr, Weak<TcpListener>)>,
    /// Sessions of an old and a new listener overlap, and a node must still have one owner and one connection.
    nodes: Option<(SharedState, NodeConnections)>,
}

impl Binder {
    /// Binds a listener without affecting one that is being served. It must run inside a tokio runtime.
    pub fn bind(&self, config: &EdgeReceiver, parts: &Parts<'_>) -> Result<Listener, ListenError> {
        let failed = |source| ListenError::Bind { address: config.listen, source };
        let trust = ListenerTrust::load(config, parts.storage)?;
        let configs = server_configs(&trust)?;

        let mut state = self.0.lock();
        let endpoint = shared_or_new(&mut state.endpoints, config.listen, || {
            let (socket, server) = (transport::socket(config.listen)?, Some(configs.quic.clone()));
            Endpoint::new(transport::listening(&trust.secret), server, socket, Arc::new(TokioRuntime))
        });
        let endpoint = endpoint.map_err(failed)?;
        let tcp = config.listen_tcp.map(|address| {
            shared_or_new(&mut state.tcp_listeners, address, || net::bind::listen("receive.edge.listen_tcp", address))
        });
        let tcp = tcp.transpose()?;

        let (shared, connections) =
            state.nodes.get_or_insert_with(|| (parts.shared_state(), parts.connections())).clone();
        let access =
            EdgeAccess { shared, trust, queries: parts.queries.clone(), name_label: config.name_label.clone() };
        let context =
            SessionContext::new(parts, PeerAuth::Edges(access.into()), connections, config.max_connection_age);
        Ok(Listener {
            endpoint,
            tcp,
            configs: Some(configs),
            context,
            max_connections: config.max_connections as usize,
        })
    }
}

/// Returns the socket that is still served on `address`, or else opens one.
fn shared_or_new<T, E>(
    served: &mut Vec<(SocketAddr, Weak<T>)>,
    address: SocketAddr,
    open: impl FnOnce() -> Result<T, E>,
) -> Result<Arc<T>, E> {
    served.retain(|(_, socket)| socket.strong_count() > 0);
    if let Some(socket) = served.iter().filter(|(at, _)| *at == address).find_map(|(_, socket)| socket.upgrade()) {
        return Ok(socket);
    }

    let socket = Arc::new(open()?);
    served.push((address, Arc::downgrade(&socket)));
    Ok(socket)
}

fn server_configs(trust: &ListenerTrust) -> Result<ServerConfigs, ListenError> {
    let configs = trust.configs()?;
    let quic = transport::server(configs.quic).map_err(|error| ListenError::Unusable(error.to_string()))?;
    Ok(ServerConfigs { quic, tunnel: configs.tunnel.into() })
}

/// Accepts the next connection, or waits forever if there is no listener. It is cancel safe.
async fn accept_tcp(listener: Option<&TcpListener>) -> (TcpStream, SocketAddr) {
    let Some(listener) = listener else { return std::future::pending().await };
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a TCP connection of an edge, will retry");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl Parts<'_> {
    fn shared_state(&self) -> SharedState {
        SharedState {
            owners: NodeOwners::new(self.storage),
            partial_frames: PartialFrames::open(self.storage, self.intake.store().space().max()),
            histories: Histories::new(self.budget),
        }
    }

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
        let secret = parts.intake.store().directory().node().0;
        let endpoint = Endpoint::new(transport::listening(&secret), Some(server), socket, Arc::new(TokioRuntime));
        let members = PeerAuth::Members { cluster_auth, orphans };
        let context = SessionContext::new(parts, members, parts.connections(), MEMBER_AGE);
        Ok(Listener {
            endpoint: Arc::new(endpoint.map_err(HandOverListenError::Endpoint)?),
            tcp: None,
            configs: None,
            context,
            max_connections: MEMBERS_MAX,
        })
    }

    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.endpoint.local_addr().ok()
    }

    pub fn tcp_addr(&self) -> Option<SocketAddr> {
        self.tcp.as_ref()?.local_addr().ok()
    }

    /// Serves until `stopped` is cancelled. Every session then sends its last acknowledgement and closes.
    pub async fn serve(mut self, stopped: CancellationToken) {
        // A reused endpoint still has the certificates of the previous listener.
        if let Some(configs) = &self.configs {
            self.endpoint.set_server_config(Some(configs.quic.clone()));
        }

        let mut sessions = JoinSet::new();
        let sessions_end = CancellationToken::new();
        let mut reload_check = tokio::time::interval(tls::CHECK_EVERY);
        loop {
            tokio::select! {
                biased;
                () = stopped.cancelled() => break,
                _ = reload_check.tick() => self.renew(),
                Some(_) = sessions.join_next(), if !sessions.is_empty() => {}
                accepted = accept_tcp(self.tcp.as_deref()) => self.start_tunnel(accepted, &mut sessions, &sessions_end),
                incoming = self.endpoint.accept() => {
                    let Some(incoming) = incoming else { break };
                    if let Some(incoming) = self.screen_incoming(incoming, sessions.len()) {
                        sessions.spawn(session::run(self.context.clone(), incoming, sessions_end.clone()));
                    }
                }
            }
        }
        self.shut_down(sessions, sessions_end).await;
    }

    /// Ends the sessions, and closes the endpoint unless the next listener shares it.
    async fn shut_down(self, mut sessions: JoinSet<()>, sessions_end: CancellationToken) {
        drop(self.tcp);
        let unshared_endpoint = match self.context.listener {
            PeerAuth::Edges(_) => Arc::into_inner(self.endpoint),
            // No reload replaces this listener. Its supervisor holds a clone only to restart it after a panic.
            PeerAuth::Members { .. } => Some(Arc::unwrap_or_clone(self.endpoint)),
        };
        self.context.is_replaced.store(unshared_endpoint.is_none(), Ordering::Relaxed);
        if let Some(endpoint) = &unshared_endpoint {
            endpoint.set_server_config(None);
        }

        sessions_end.cancel();
        let all = async { while sessions.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN, all).await.is_err() {
            tracing::warn!("some edges did not get their last acknowledgement; they will resend");
        }

        let Some(endpoint) = unshared_endpoint else { return };
        endpoint.close(CLOSED, b"the gateway has shut down");
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
    }

    /// Returns how many of the running sessions are neither admitted nor still opening their tunnel.
    fn in_handshake(&self, sessions: usize) -> usize {
        let opening_tunnels = OPENING_TUNNELS_MAX - self.context.tunnel_turns.available_permits();
        sessions.saturating_sub(self.context.connections.count() as usize + opening_tunnels)
    }

    /// Starts the session of a TCP connection, or drops the connection if a limit is reached.
    fn start_tunnel(
        &self,
        (stream, address): (TcpStream, SocketAddr),
        sessions: &mut JoinSet<()>,
        sessions_end: &CancellationToken,
    ) {
        let Ok(turn) = self.context.tunnel_turns.clone().try_acquire_owned() else {
            self.context.telemetry.edges().refused("crowded");
            return;
        };
        // With its permit, this connection counts as an opening tunnel, so it must count as a session too.
        if !self.check_room(address, sessions.len() + 1) {
            return;
        }
        if let Some(configs) = self.configs.clone() {
            sessions.spawn(tcp::serve(self.context.clone(), configs, (stream, address), turn, sessions_end.clone()));
        }
    }

    /// Returns whether there is room for a further connection. If not, it counts and logs a refusal.
    fn check_room(&self, address: SocketAddr, sessions: usize) -> bool {
        let admitted = self.context.connections.count() as usize;
        let in_handshake = self.in_handshake(sessions);
        let why = if admitted >= self.max_connections {
            "too many gateways are connected (receive.edge.max_connections)"
        } else if in_handshake >= 2 * HANDSHAKES {
            "too many handshakes are in progress"
        } else {
            return true;
        };

        tracing::warn!(%address, admitted, in_handshake, "{why}; refusing the connection");
        self.context.telemetry.edges().refused("crowded");
        session::note_refused(&self.context, address, "", "crowded", why);
        false
    }

    /// Returns `None` if the connection was refused or asked to validate its address.
    fn screen_incoming(&self, incoming: Incoming, sessions: usize) -> Option<Incoming> {
        if !self.check_room(incoming.remote_address(), sessions) {
            incoming.refuse();
            return None;
        }
        if self.in_handshake(sessions) >= HANDSHAKES && !incoming.remote_address_validated() && incoming.may_retry() {
            let _ = incoming.retry();
            return None;
        }
        Some(incoming)
    }

    /// Uses a renewed certificate for new connections.
    fn renew(&mut self) {
        let PeerAuth::Edges(edges) = &self.context.listener else { return };
        let renewed = match edges.trust.check() {
            ReloadOutcome::Unchanged => return,
            ReloadOutcome::Renewed => server_configs(&edges.trust),
            ReloadOutcome::Kept(error) => Err(error.into()),
        };

        match renewed {
            Ok(configs) => {
                self.endpoint.set_server_config(Some(configs.quic.clone()));
                self.configs = Some(configs);
                tracing::info!("reloaded the certificate of receive.edge; open connections are kept");
            }
            Err(error) => {
                tracing::error!(%error, "cannot reload the certificate of receive.edge; keeping the previous one")
            }
        }
    }
}
