//! Sends the retained records of a leaving member to another member. [`store::history`] decides which.
//!
//! Each WAL has one stream, whose frames are numbered anew because the newest segment goes first. The connections have
//! a node ID of their own, so that those numbers are never mistaken for positions in the backlog.

use super::hand_over::{HandshakeError, ShardConnection};
use super::message_reader::{MessageReader, ReadFailure};
use crate::cluster_auth::ClusterAuth;
use crate::wire::{Ack, Begin, Frame, Message, PendingDestination, Refused};
use futures_util::future::{join_all, try_join_all};
use quinn::{RecvStream, SendStream};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use store::Store;
use store::hand_over::Offer;
use store::history::{self, History};
use tokio::time::{Instant, timeout_at};
use wal::{Epoch, NodeId};

const FIRST_SEQ: u64 = 1;

/// Why some of the records have stayed behind.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HistoryError {
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error("the time for the shutdown has run out")]
    TimedOut,
    #[error("{0}")]
    Refused(String),
    #[error("cannot send a segment: {0}")]
    Disk(#[from] std::io::Error),
    #[error(transparent)]
    Connection(#[from] quinn::ConnectionError),
    #[error(transparent)]
    Write(#[from] quinn::WriteError),
    #[error(transparent)]
    Read(#[from] ReadFailure),
}

/// The member that is leaving.
pub(crate) struct HistorySender<'a> {
    pub(crate) cluster_auth: &'a ClusterAuth,
    pub(crate) store: &'a Store,
    pub(crate) name: &'a str,
}

impl HistorySender<'_> {
    /// Sends what the member at `at` accepts before `until`, and notes that in `histories`.
    pub(crate) async fn send(
        &self,
        at: SocketAddr,
        histories: &mut [History],
        until: Instant,
    ) -> Result<(), HistoryError> {
        let shards = self.connect_shards(at, until).await?;
        let result = self.send_wals(&shards, histories, until).await;
        join_all(shards.into_iter().map(|shard| shard.finish(None))).await;
        result
    }

    async fn connect_shards(&self, at: SocketAddr, until: Instant) -> Result<Vec<ShardConnection>, HistoryError> {
        let attempt = fastrand::u64(..);
        let handshakes = (0..self.store.shard_count()).map(|shard| {
            ShardConnection::connect(at, self.cluster_auth, self.store, self.node_id(shard, attempt), self.name)
        });
        match timeout_at(until, try_join_all(handshakes)).await {
            Ok(connected) => connected.map_err(HistoryError::Handshake),
            Err(_) => Err(HistoryError::TimedOut),
        }
    }

    /// Returns the ID of a shard's connection. It differs for each attempt, because each numbers the frames anew.
    fn node_id(&self, shard: usize, attempt: u64) -> NodeId {
        let identity = format!("{} hands over history {attempt}", self.store.directory().node().of_shard(shard));
        NodeId(xxhash_rust::xxh3::xxh3_128(identity.as_bytes()).to_le_bytes())
    }

    /// Sends all WALs concurrently. The failure of one does not stop the others.
    async fn send_wals(
        &self,
        shards: &[ShardConnection],
        histories: &mut [History],
        until: Instant,
    ) -> Result<(), HistoryError> {
        let epoch = self.store.directory().epoch();
        let streams = histories.iter_mut().map(|history| send_wal(&shards[history.shard], epoch, history));
        match timeout_at(until, join_all(streams)).await {
            Ok(results) => results.into_iter().collect(),
            Err(_) => Err(HistoryError::TimedOut),
        }
    }
}

/// The state that the writing and the reading half of a stream share.
struct Progress<'a> {
    history: &'a mut History,
    /// The number after the last frame of each segment that has been sent and is not confirmed.
    segment_ends: VecDeque<u64>,
    acknowledged: u64,
}

impl Progress<'_> {
    fn confirm(&mut self) {
        while self.segment_ends.pop_front_if(|end| *end <= self.acknowledged).is_some() {
            self.history.confirm_segment();
        }
    }
}

async fn send_wal(shard: &ShardConnection, epoch: Epoch, history: &mut History) -> Result<(), HistoryError> {
    if history.segments().is_empty() {
        return Ok(());
    }
    let (mut out, from) = shard.connection.open_bi().await?;
    let begin = Begin { signal: history.signal as u8, epoch, first: FIRST_SEQ, next: FIRST_SEQ, last: FIRST_SEQ };
    let listed = PendingDestination { id: history::destination().to_string(), last: true };
    out.write_all(&[Message::Begin(begin).bytes(0), Message::Waiting(listed).bytes(0)].concat()).await?;

    let progress = RefCell::new(Progress { history, segment_ends: VecDeque::new(), acknowledged: FIRST_SEQ });
    let offers = &shard.offers;
    let (written, read) = tokio::join!(write(out, offers, &progress), read(MessageReader::new(from, None), &progress));
    // The successor's reason is more useful than the stream's error.
    read.and(written)
}

async fn write(mut out: SendStream, offers: &[Offer], progress: &RefCell<Progress<'_>>) -> Result<(), HistoryError> {
    let segments = progress.borrow().history.segments();
    let mut seq = FIRST_SEQ;
    for segment in segments {
        let frames = progress.borrow().history.frames(&segment, offers)?;
        for frame in frames {
            let (wal::Frame { items, raw_len, codec, hops, payload, .. }, done) = frame?;
            let header = Message::Frame(Frame { seq, items, raw_len, codec, hops, done });
            out.write_all(&header.bytes(payload.len())).await?;
            out.write_chunk(payload).await?;
            seq += 1;
        }
        progress.borrow_mut().segment_ends.push_back(seq);
        progress.borrow_mut().confirm();
        // Reading a segment that has only backlog never waits, and the deadline must still be noticed.
        tokio::task::yield_now().await;
    }
    let _ = out.finish();
    Ok(())
}

async fn read(mut inbox: MessageReader<RecvStream>, progress: &RefCell<Progress<'_>>) -> Result<(), HistoryError> {
    while let Some(received) = inbox.next().await? {
        match received.message {
            Message::Durable(Ack { upto }) => {
                let mut progress = progress.borrow_mut();
                progress.acknowledged = upto;
                progress.confirm();
            }
            Message::Refused(Refused { why, .. }) => return Err(HistoryError::Refused(why)),
            _ => return Err(HistoryError::Refused("it has sent an unexpected message".into())),
        }
    }
    Ok(())
}
