//! What the sender needs of a connection to a core. [`super::Quic`] provides it, and so does the simulator.

use crate::join::Identity;
use crate::wire::Welcome;
use bytes::Bytes;
use config::EdgeDestination;
use futures_util::future::LocalBoxFuture;
use net::http::SetupError;
use quinn::{PathStats, WriteError, Written};
use std::time::Duration;
use tokio::io::AsyncRead;
use wal::{DestinationId, Epoch, NodeId};

/// The two ends of a connection: a destination, and the shard of this node that sends to it.
pub struct Ends {
    pub id: DestinationId,
    pub to: EdgeDestination,
    pub shard: usize,
    /// Each shard is a node of its own to the core.
    pub node: NodeId,
    pub node_name: String,
    /// The epoch of this process.
    pub epoch: Epoch,
    /// The certificate that joining gives the edge. It is used unless the destination has `tls`.
    pub identity: Identity,
    /// The value of `node.max_delay`.
    pub max_delay: Duration,
}

pub trait Transport: Send + Sync {
    /// Checks the settings, and does not connect yet.
    fn connector(&self, ends: Ends) -> Result<Box<dyn Connector>, SetupError>;
}

pub trait Connector: Send {
    fn connect(&mut self) -> LocalBoxFuture<'_, Result<Connected<'_>, ConnectFailure>>;

    /// Completes when the edge has another certificate than at its last attempt to connect.
    fn joined_anew(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}

/// A connection that the core has accepted.
pub struct Connected<'a> {
    pub core: Welcome,
    pub link: Box<dyn Link>,
    /// A tunnel loses no packet, so its congestion window does not show how slow the path is.
    pub is_tunnel: bool,
    /// All work of the connection other than sending records. It ends after the link has closed.
    pub control: LocalBoxFuture<'a, ()>,
}

pub struct ConnectFailure {
    pub why: String,
    /// The delay that the core has requested.
    pub retry_after: Option<Duration>,
}

impl From<String> for ConnectFailure {
    fn from(why: String) -> ConnectFailure {
        ConnectFailure { why, retry_after: None }
    }
}

pub trait Link {
    /// Returns `None` if the link has closed. The stream with the higher priority is sent first.
    fn open_stream(&self, priority: i32) -> LocalBoxFuture<'_, Option<Stream>>;

    fn path(&self) -> PathStats;

    /// `violation` tells the core how it has broken the protocol.
    fn close(&self, violation: Option<&str>);

    /// Resolves when either side has closed the link, or it is lost.
    fn closed(&self) -> LocalBoxFuture<'_, ()>;
}

/// A stream of frames to the core, and of its responses. Dropping it ends the stream in an orderly way.
pub struct Stream {
    pub frames: Box<dyn WriteChunks>,
    pub responses: Box<dyn AsyncRead + Unpin>,
}

pub trait WriteChunks {
    /// Writes some of the chunks without copying them, and shortens one that is partly written. It is cancel safe.
    fn write_chunks<'a>(&'a mut self, chunks: &'a mut [Bytes]) -> LocalBoxFuture<'a, Result<Written, WriteError>>;
}
