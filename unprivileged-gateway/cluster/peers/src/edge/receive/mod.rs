//! The core's listener for QUIC, over UDP and optionally through [`tcp`].
//!
//! A client's address and certificate are validated within a deadline before a [`session`] begins. Renewed certificates
//! apply to new connections. Members that leave or query connect to a second listener and authenticate with the cluster
//! key (`ClusterAuth`).
//!
//! Limitation: a certificate in a CRL is noticed when its connection is renewed, within `max_connection_age`. A change
//! of `receive.edge` renews all connections.

mod context;
mod edge_access;
mod errors;
mod listener;
mod node_connections;
mod node_owners;
mod partial_frames;
mod quarantine;
mod responses;
mod session;
mod settings;
mod signal_receiver;
mod tcp;
mod trust;
mod unpacker;

pub use context::Parts;
pub use errors::{HandOverListenError, ListenError};
pub use listener::{Binder, Listener};
pub use settings::{EdgeListenerServices, EdgeListenerSettings};
