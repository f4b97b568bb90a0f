//! Allows one connection for each node ID.
//!
//! A reconnect of the same process replaces the old connection. Another process replaces it only if the old one does
//! not respond within [`LIVENESS_TIMEOUT`]; otherwise it is rejected as a duplicate identity, with both addresses. All
//! connections share one budget of receive windows.

use crate::transport::CONNECTION_WINDOW;
use parking_lot::Mutex;
use quinn::{Connection, VarInt};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wal::{Epoch, NodeId};

/// How long a connected node has to respond, in addition to the round-trip time.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(750);
/// The polling interval during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The minimum receive window of a connection, in bytes.
const WINDOW_MIN: u64 = 64 << 10;
/// The close code for a connection that is replaced by a newer one of the same node.
const REPLACED: VarInt = VarInt::from_u32(2);

#[derive(Clone)]
struct ActiveConnection {
    epoch: Epoch,
    connection: Connection,
    /// This channel closes when the slot is released.
    taken: watch::Receiver<()>,
}

/// The slots of all nodes.
#[derive(Clone)]
pub(super) struct NodeConnections(Arc<Mutex<Inner>>);

struct Inner {
    admitted: BTreeMap<NodeId, ActiveConnection>,
    /// The total receive window of all connections and the current window of each, in bytes.
    receive_window_total: u64,
    window: u32,
}

/// A node's right to send. The node's next connection waits until it is dropped.
pub(super) struct NodeSlot {
    connections: NodeConnections,
    node: NodeId,
    _taken: watch::Sender<()>,
}

/// The node is already connected from another process.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {node} is already connected from {first} and now also connects from {second}; two gateways have the same \
     identity, so give one of them its own storage.path"
)]
pub(super) struct InUse {
    node: NodeId,
    first: SocketAddr,
    second: SocketAddr,
}

impl NodeConnections {
    /// `space` is the total receive window of all connections, in bytes.
    pub(super) fn new(space: u64) -> NodeConnections {
        NodeConnections(Arc::new(Mutex::new(Inner {
            admitted: BTreeMap::new(),
            receive_window_total: space,
            window: CONNECTION_WINDOW,
        })))
    }

    pub(super) fn count(&self) -> u64 {
        self.0.lock().admitted.len() as u64
    }

    /// Claims the node's slot, replacing a dead connection if necessary. It is cancel safe.
    pub(super) async fn take(&self, node: NodeId, epoch: Epoch, connection: &Connection) -> Result<NodeSlot, InUse> {
        loop {
            let mut before = match self.try_claim(node, epoch, connection) {
                Ok(slot) => return Ok(slot),
                Err(before) => before,
            };
            // An epoch is one start of a process, so a different one means a restart or a duplicate.
            if before.epoch != epoch && self.is_alive(&before.connection).await {
                let first = before.connection.remote_address();
                let second = connection.remote_address();
                return Err(InUse { node, first, second });
            }
            before.connection.close(REPLACED, b"the node has reconnected");
            // Nothing is ever sent on this channel. It fails when the slot is released.
            let _ = before.taken.changed().await;
        }
    }

    /// Returns the current holder as the error if the slot is taken.
    fn try_claim(&self, node: NodeId, epoch: Epoch, connection: &Connection) -> Result<NodeSlot, ActiveConnection> {
        let mut inner = self.0.lock();
        if let Some(before) = inner.admitted.get(&node) {
            return Err(before.clone());
        }
        let (sender, taken) = watch::channel(());
        inner.admitted.insert(node, ActiveConnection { epoch, connection: connection.clone(), taken });
        connection.set_receive_window(VarInt::from_u32(inner.window));
        inner.resize_windows();
        Ok(NodeSlot { connections: self.clone(), node, _taken: sender })
    }

    /// Returns whether the peer responds to a liveness check.
    async fn is_alive(&self, connection: &Connection) -> bool {
        let received = || connection.stats().udp_rx.datagrams;
        let before = received();
        // Quinn has no API for a ping. A larger window is announced to the peer, which must acknowledge it.
        let window = self.0.lock().window;
        connection.set_receive_window(VarInt::from_u32(window + 1));
        connection.set_receive_window(VarInt::from_u32(window));
        let max_wait = LIVENESS_TIMEOUT + connection.rtt() * 3;
        let listen = async {
            while received() == before {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        connection.close_reason().is_none() && tokio::time::timeout(max_wait, listen).await.is_ok()
    }
}

impl Inner {
    /// Resizes the windows in powers of two, so that a thousand successive connections do not cause a thousand resizes.
    fn resize_windows(&mut self) {
        let each = self.receive_window_total / self.admitted.len().next_power_of_two() as u64;
        let window = each.clamp(WINDOW_MIN, CONNECTION_WINDOW.into()) as u32;
        if window != self.window {
            self.window = window;
            for one in self.admitted.values() {
                one.connection.set_receive_window(VarInt::from_u32(window));
            }
        }
    }
}

impl Drop for NodeSlot {
    fn drop(&mut self) {
        let mut inner = self.connections.0.lock();
        inner.admitted.remove(&self.node);
        inner.resize_windows();
    }
}
