//! Passes requests of the API to other nodes, and serves theirs (ADR 32).
//!
//! The node that a user asks finds all others ([`walk`]), and each of them responds only for itself. Members are
//! reached over QUIC with the cluster key ([`members`]). Edges and collectors are reached over the connection that they
//! have opened ([`links`]), through the node that holds it. [`quic`] and [`http2`] carry the messages of [`wire`].
//! The [`roster`] remembers the nodes that are away.
//!
//! Invariants: a node responds only on a connection for which its own configuration allows that, and the [`Handler`]
//! decides which requests it runs. Every response is read as soon as it arrives, so that it never occupies the receive
//! window of an edge's records.

mod edge_exchange;
pub mod http2;
pub(crate) mod links;
pub(crate) mod members;
mod page_size;
pub(crate) mod quic;
mod roster;
mod roster_keeper;
mod sampling;
#[cfg(test)]
mod tests;
mod walk;
mod wire;

pub use crate::wire::Signals;
pub(crate) use roster::Departure;
pub use roster::{Need, Past};
pub use walk::{Reach, Reply};
pub use wire::{ApiRequest, RESPONSE_BYTES_MAX};

use crate::cluster::Cluster;
use crate::cluster_auth::ClusterAuth;
use crate::edge_registry::EdgeRegistry;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use links::Links;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use wal::NodeId;
use wire::{Listing, Request};

/// How long a node may take to respond to a request of the API.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// An edge may take this long, as long as no pause in its response exceeds [`RESPONSE_TIMEOUT`].
const EDGE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of requests of other nodes that run at a time.
const RUNNING_MAX: usize = 16;
/// The maximum number of open requests on one connection. A member passes on those for all of its collectors.
const STREAMS_MAX: u32 = 512;
const NO_MEMORY: &str = "too many large responses are arriving at once; repeat the request";
/// The memory for all compressed responses that this node has received and not yet passed on.
const MEMORY_BYTES: usize = 32 << 20;

/// Runs another node's request. It returns the body of a successful response, or why there is none.
pub type Handler = Box<dyn Fn(ApiRequest) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// This node's part in queries. It is cheap to clone. The default is a node that is not a member.
#[derive(Clone)]
pub struct Queries(Arc<Inner>);

struct Inner {
    node: String,
    cluster_auth: Option<ClusterAuth>,
    /// Requests run on this runtime, and not on the thread that sends an edge's records.
    handler: OnceLock<(Handle, Handler)>,
    samplers: OnceLock<store::sampling::Samplers>,
    links: Links,
    edge_registry: Arc<EdgeRegistry>,
    /// It is cancelled when this member has asked the others for their decisions about edges for the first time.
    has_asked_for_edges: tokio_util::sync::CancellationToken,
    cluster: OnceLock<Cluster>,
    roster: parking_lot::Mutex<roster::Roster>,
    running: Semaphore,
    memory: Arc<Semaphore>,
    walks: walk::WalkLimits,
}

/// A connection on which this node can send requests.
#[derive(Clone)]
pub(crate) enum Channel {
    Quic(quinn::Connection),
    Http2(http2::Sender),
}

impl Default for Queries {
    fn default() -> Queries {
        Queries::new(NodeId([0; 16]), None)
    }
}

impl Queries {
    pub fn new(node: NodeId, cluster_auth: Option<ClusterAuth>) -> Queries {
        Queries::with_edges(node, cluster_auth, EdgeRegistry::default())
    }

    pub fn with_edges(node: NodeId, cluster_auth: Option<ClusterAuth>, edge_registry: EdgeRegistry) -> Queries {
        Queries(Arc::new(Inner {
            has_asked_for_edges: Default::default(),
            edge_registry: Arc::new(edge_registry),
            cluster: OnceLock::new(),
            node: node.to_string(),
            cluster_auth,
            handler: OnceLock::new(),
            samplers: OnceLock::new(),
            links: Links::default(),
            roster: Default::default(),
            running: Semaphore::new(RUNNING_MAX),
            memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
            walks: walk::WalkLimits::default(),
        }))
    }

    /// Sets the handler, once. It must run inside the tokio runtime on which requests are to run.
    pub fn set_handler(&self, handler: Handler) {
        self.0.handler.get_or_init(|| (Handle::current(), handler));
    }

    pub fn links(&self) -> &Links {
        &self.0.links
    }

    /// Returns the encoded response to an encoded request. Dropping the future cancels the request.
    async fn respond(&self, request: &[u8]) -> Bytes {
        if let Some((&wire::SAMPLING, message)) = request.split_first() {
            return self.respond_to_sampler(message).await;
        }
        let response = async {
            let request = Request::decode(request)?;
            let (runtime, _) = self.0.handler.get().ok_or("it is still starting")?;
            let mut task = JoinSet::new();
            task.spawn_on(self.clone().run(request), runtime);
            task.join_next().await.and_then(Result::ok).ok_or("the request failed there; see its process log")?
        };
        response.await.unwrap_or_else(|why: String| wire::failure(&why))
    }

    async fn run(self, mut request: Request) -> Result<Bytes, String> {
        if !request.via.is_empty() {
            let channel = self.links().channel(&request.via.remove(0))?;
            // Only the node that holds the connection sees whether anything arrives.
            let pause_max = request.via.is_empty().then_some(RESPONSE_TIMEOUT);
            return self.call_patiently(&channel, request.encode(), pause_max).await;
        }
        let Some(request) = request.api else {
            let roster = request.wants_roster.then(|| self.0.roster.lock().clone());
            if let Some(mut departure) = request.departure {
                departure.name = wire::shown(&departure.name);
                self.0.roster.lock().depart(departure, telemetry::unix_ms());
            }
            let mut listing = Listing { node: self.0.node.clone(), roster, ..Listing::default() };
            match request.edges {
                Some(request) => listing.edges = Some(self.respond_with_edges(request).await),
                None => listing.links = self.links().list(),
            }
            return wire::success(serde_json::to_vec(&listing).map_err(|e| e.to_string())?.into()).await;
        };
        let _turn = self.0.running.acquire().await;
        let (_, handler) = self.0.handler.get().ok_or("it is still starting")?;
        wire::success(handler(request).await?).await
    }

    /// Sends a request and returns the encoded response. The node that began the query sets the timeout.
    async fn call(&self, channel: &Channel, request: &Request) -> Result<Bytes, String> {
        self.call_encoded(channel, request.encode()).await
    }

    async fn call_encoded(&self, channel: &Channel, request: Bytes) -> Result<Bytes, String> {
        self.call_patiently(channel, request, None).await
    }

    /// Fails if nothing arrives for `pause_max`.
    async fn call_patiently(
        &self,
        channel: &Channel,
        request: Bytes,
        pause_max: Option<Duration>,
    ) -> Result<Bytes, String> {
        match channel {
            Channel::Quic(connection) => self.read(quic::send(connection, request).await?, pause_max).await,
            Channel::Http2(sender) => self.read(http2::send(sender.clone(), request).await?, pause_max).await,
        }
    }

    /// Reads a response. Its memory stays reserved until the result is dropped.
    async fn read(
        &self,
        chunks: impl Stream<Item = Result<Bytes, String>>,
        pause_max: Option<Duration>,
    ) -> Result<Bytes, String> {
        let reserve = |bytes: usize| {
            let permit = self.0.memory.clone().try_acquire_many_owned(bytes as u32);
            permit.map_err(|_| NO_MEMORY)
        };
        let mut response = Reserved(Vec::new(), reserve(0)?);
        let mut chunks = std::pin::pin!(chunks);
        let pause_max = pause_max.unwrap_or(EDGE_RESPONSE_TIMEOUT);
        while let Some(chunk) =
            timeout(pause_max, chunks.next()).await.map_err(|_| no_response(pause_max))?.transpose()?
        {
            if response.0.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(wire::too_large());
            }
            response.1.merge(reserve(chunk.len())?);
            response.0.extend_from_slice(&chunk);
        }
        Ok(Bytes::from_owner(response))
    }
}

struct Reserved(Vec<u8>, OwnedSemaphorePermit);

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

fn no_response(limit: Duration) -> String {
    format!("it did not respond within {} s", limit.as_secs())
}

fn connection_lost(error: impl std::fmt::Display) -> String {
    format!("the connection to it was lost: {error}")
}
