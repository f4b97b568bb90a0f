//! Carries the messages of tail sampling over the connections of queries (ADR 41).
//!
//! Messages are sent in every round, so the connection to each member stays open until an exchange fails.

use super::wire::{SAMPLING, failure};
use super::{Channel, Queries, members};
use crate::cluster::Cluster;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::sampling::{ExchangeError, Peer, Peers, Samplers};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// The connections by the name and the incarnation of their member. One is taken out while it is in use.
type Connections = Arc<Mutex<BTreeMap<(String, u64), quinn::Connection>>>;

struct Transport {
    queries: Queries,
    cluster: Cluster,
    connections: Connections,
    /// A connection lasts longer than the runtime of the sampler that has opened it.
    runtime: Handle,
}

impl Queries {
    /// Lets the samplers reach the other nodes, and be reached by them. It must run inside a tokio runtime.
    pub fn connect_samplers(&self, samplers: &Samplers, cluster: Cluster) {
        self.0.samplers.get_or_init(|| samplers.clone());
        let connections = Connections::default();
        samplers.set_peers(Box::new(Transport {
            queries: self.clone(),
            cluster,
            connections,
            runtime: Handle::current(),
        }));
    }

    /// An error text means that there is no sampler, so one that is not ready sends no bytes.
    pub(super) async fn respond_to_sampler(&self, message: &[u8]) -> Bytes {
        let Some(samplers) = self.0.samplers.get() else { return Bytes::new() };
        match samplers.receive(message).await {
            Ok(ack) => [&[SAMPLING], &ack[..]].concat().into(),
            Err(ExchangeError::Failed(_)) => Bytes::new(),
            Err(error @ ExchangeError::NoSampler) => failure(&error.to_string()),
        }
    }

    pub(super) async fn send_message(&self, channel: &Channel, message: &[u8]) -> Result<Bytes, ExchangeError> {
        let response = self.call_encoded(channel, [&[SAMPLING], message].concat().into()).await;
        match response.map_err(ExchangeError::Failed)? {
            response if response.first() == Some(&SAMPLING) => Ok(response.slice(1..)),
            response if response.is_empty() => Err(ExchangeError::Failed("it has sent no response".into())),
            _ => Err(ExchangeError::NoSampler),
        }
    }
}

impl Peers for Transport {
    fn list(&self) -> Vec<Peer> {
        let members = self.cluster.present_members();
        self.connections.lock().retain(|(name, incarnation), _| {
            members.iter().any(|it| (&it.name, &it.incarnation) == (name, incarnation))
        });
        let mut nodes: BTreeMap<String, Peer> = BTreeMap::new();
        let is_member = |name: &String| members.iter().any(|member| member.name == *name);
        for link in self.queries.links().list().into_iter().filter(|it| it.error.is_none() && !is_member(&it.name)) {
            let peer = if link.is_collector() { Peer::Collector } else { Peer::Edge };
            nodes.entry(link.node.clone()).or_insert(peer(link.node));
        }
        members.into_iter().map(|member| Peer::Member(member.name)).chain(nodes.into_values()).collect()
    }

    fn exchange(&self, to: &Peer, message: Bytes) -> BoxFuture<'static, Result<Bytes, ExchangeError>> {
        let queries = self.queries.clone();
        let mut task = JoinSet::new();
        match to {
            Peer::Collector(node) | Peer::Edge(node) => {
                let channel = queries.links().channel(node).map_err(ExchangeError::Failed);
                task.spawn_on(async move { queries.send_message(&channel?, &message).await }, &self.runtime);
            }
            Peer::Member(name) => {
                let member = self.cluster.present_members().into_iter().find(|member| member.name == *name);
                let connections = self.connections.clone();
                let exchange = async move {
                    let member = member.ok_or_else(|| ExchangeError::Failed("it is not in the cluster".into()))?;
                    let incarnation = (member.name, member.incarnation);
                    let open = connections.lock().remove(&incarnation);
                    let connection = match open {
                        Some(connection) => connection,
                        None => connect(&queries, member.address).await?,
                    };
                    let response = queries.send_message(&Channel::Quic(connection.clone()), &message).await;
                    if !matches!(response, Err(ExchangeError::Failed(_))) {
                        connections.lock().insert(incarnation, connection);
                    }
                    response
                };
                task.spawn_on(exchange, &self.runtime);
            }
        }
        Box::pin(async move {
            let ended = task.join_next().await.and_then(Result::ok);
            ended.unwrap_or_else(|| Err(ExchangeError::Failed("the exchange was cancelled".into())))
        })
    }
}

async fn connect(
    queries: &Queries,
    address: Result<std::net::SocketAddr, String>,
) -> Result<quinn::Connection, ExchangeError> {
    let address = address.map_err(ExchangeError::Failed)?;
    let connected = members::connect(queries.0.cluster_auth.as_ref(), address).await;
    connected.map_err(|error| ExchangeError::Failed(error.to_string()))
}
