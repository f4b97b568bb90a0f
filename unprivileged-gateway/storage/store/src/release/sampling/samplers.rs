//! Connects the samplers with the parts of the gateway that reach other nodes and that have the search index.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use model::signal::Signal;
use parking_lot::Mutex;
use prost::Message as _;
use sampling::TraceId;
use sampling::message::{Ack, Message};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use tokio::sync::{mpsc, oneshot};

/// The number of messages that may wait for one sampler.
const INBOX_MESSAGES: usize = 16;

/// A member by its name, or a node that has connected to this one by its ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    Member(String),
    /// It is connected to every member.
    Collector(String),
    /// It is connected to only one member.
    Edge(String),
}

#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The other members continue without such a member, so a sampler that is only starting must not cause this.
    #[error("it does not sample for this destination")]
    NoSampler,
    #[error("{0}")]
    Failed(String),
}

/// The other nodes. The default is that there are none.
pub trait Peers: Send + Sync {
    fn list(&self) -> Vec<Peer>;
    /// Sends an encoded [`Message`], and returns the encoded [`Ack`].
    fn exchange(&self, to: &Peer, message: Bytes) -> BoxFuture<'static, Result<Bytes, ExchangeError>>;
}

/// Narrows the frames of a WAL in which each trace may have records. Without it, all of those frames are read.
pub type TraceIndex = Box<
    dyn Fn(Signal, wal::Log, Vec<(TraceId, Range<u64>)>) -> BoxFuture<'static, Option<Vec<Range<u64>>>> + Send + Sync,
>;

pub type Inbound = (Message, oneshot::Sender<Ack>);

#[derive(Clone, Default)]
pub struct Samplers(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The inbox of each sampler by the name of its destination. That of a stopped one is closed.
    inboxes: Mutex<BTreeMap<String, mpsc::Sender<Inbound>>>,
    /// What each sampler that has stopped says if its member then leaves.
    farewells: Mutex<BTreeMap<String, Message>>,
    peers: OnceLock<Box<dyn Peers>>,
    index: OnceLock<TraceIndex>,
}

impl Samplers {
    /// It must be called before a sampler starts.
    pub fn set_peers(&self, peers: Box<dyn Peers>) {
        self.0.peers.get_or_init(|| peers);
    }

    pub fn peers(&self) -> Option<&dyn Peers> {
        self.0.peers.get().map(Box::as_ref)
    }

    pub fn set_index(&self, index: TraceIndex) {
        self.0.index.get_or_init(|| index);
    }

    pub fn index(&self) -> Option<&TraceIndex> {
        self.0.index.get()
    }

    pub fn open_inbox(&self, name: &str) -> mpsc::Receiver<Inbound> {
        let (sender, inbox) = mpsc::channel(INBOX_MESSAGES);
        self.0.inboxes.lock().insert(name.to_owned(), sender);
        inbox
    }

    /// Keeps the message by which [`Samplers::announce_departure`] speaks for a sampler that has stopped.
    pub fn leave_farewell(&self, message: Message) {
        self.0.farewells.lock().insert(message.destination.clone(), message);
    }

    /// Tells the other members that they need not wait for this one. It must have handed over all its spans.
    pub async fn announce_departure(&self) {
        let Some(peers) = self.peers() else { return };
        let farewells = std::mem::take(&mut *self.0.farewells.lock());

        let mut exchanges = Vec::new();
        for member in peers.list().iter().filter(|peer| matches!(peer, Peer::Member(_))) {
            exchanges.extend(farewells.values().map(|message| peers.exchange(member, message.encode_to_vec().into())));
        }
        // A member that misses it learns it from the others.
        futures_util::future::join_all(exchanges).await;
    }

    /// Passes another node's message to its sampler, and returns the response.
    pub async fn receive(&self, message: &[u8]) -> Result<Bytes, ExchangeError> {
        let message = Message::decode(message).or(Err(ExchangeError::NoSampler))?;
        let inbox = self.0.inboxes.lock().get(&message.destination).cloned().ok_or(ExchangeError::NoSampler)?;
        let (reply, ack) = oneshot::channel();
        inbox.send((message, reply)).await.or(Err(ExchangeError::NoSampler))?;
        match ack.await {
            Ok(ack) => Ok(ack.encode_to_vec().into()),
            Err(_) => Err(ExchangeError::Failed("its sampler is starting or stopping".into())),
        }
    }
}
