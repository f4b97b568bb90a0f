//! What the sessions of one listener share. A session serves one connection of an edge or a member.

use super::edge_access::EdgeAccess;
use super::node_connections::NodeConnections;
use crate::cluster_auth::ClusterAuth;
use crate::orphans::OrphanedLogs;
use crate::query::Queries;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use store::Intake;
use store::budget::Budget;
use telemetry::Telemetry;
use telemetry::source::Source;
use tokio::sync::Semaphore;
use wal::NodeId;

/// The maximum number of TCP connections that have not begun their QUIC handshake. They keep out no edge over UDP.
pub(super) const OPENING_TUNNELS_MAX: usize = 256;
/// The memory budget is divided by this to get the size up to which a frame may arrive uncompressed.
const RAW_FRAME_SHARE: u64 = 16;
const RAW_FRAME_BYTES_MAX: u64 = 4 << 20;

/// The parts of the gateway that a listener uses.
pub struct Parts<'a> {
    pub intake: &'a Intake,
    pub telemetry: &'a Telemetry,
    pub budget: &'a Budget,
    pub queries: &'a Queries,
    pub storage: &'a Path,
    pub name: &'a str,
}

/// How a peer authenticates.
pub(super) enum PeerAuth {
    Edges(Box<EdgeAccess>),
    Members { cluster_auth: ClusterAuth, orphans: OrphanedLogs },
}

/// The state that all sessions share.
pub(super) struct SessionContext {
    pub(super) intake: Intake,
    pub(super) telemetry: Telemetry,
    pub(super) budget: Budget,
    pub(super) queries: Queries,
    pub(super) listener: PeerAuth,
    pub(super) connections: NodeConnections,
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) max_age: Duration,
    pub(super) tunnel_turns: Arc<Semaphore>,
    /// A reload has put another listener on the same address, so the edges of ending sessions should reconnect.
    pub(super) is_replaced: AtomicBool,
}

impl SessionContext {
    pub(super) fn new(
        parts: &Parts<'_>,
        listener: PeerAuth,
        connections: NodeConnections,
        max_age: Duration,
    ) -> Arc<Self> {
        Arc::new(SessionContext {
            intake: parts.intake.clone(),
            telemetry: parts.telemetry.clone(),
            budget: parts.budget.clone(),
            queries: parts.queries.clone(),
            listener,
            connections,
            node: parts.intake.store().directory().node(),
            name: parts.name.to_owned(),
            max_age,
            tunnel_turns: Arc::new(Semaphore::new(OPENING_TUNNELS_MAX)),
            is_replaced: AtomicBool::new(false),
        })
    }

    pub(super) fn raw_bytes_max(&self) -> u32 {
        (self.budget.limit() / RAW_FRAME_SHARE).min(RAW_FRAME_BYTES_MAX) as u32
    }

    pub(super) fn source(&self) -> Source {
        match self.listener {
            PeerAuth::Edges(_) => Source::Edge,
            PeerAuth::Members { .. } => Source::HandOver,
        }
    }
}
