//! The protocol with which an edge sends its WAL frames to a core over QUIC.
//!
//! [`send`] sends frames in order with their sequence numbers. [`receive`] syncs and acknowledges them, and discards
//! duplicates. [`wire`] has the messages (`docs/wire.md`). Invariant: the edge's cursor passes only acknowledged
//! frames.
//!
//! Limitation: duplicates are detected per core. If its core is unreachable for a minute, an edge moves to another one,
//! which may receive the frames in flight again. These are counted.

mod frame_work;
pub mod hand_over;
pub(crate) mod history;
mod message_reader;
mod pack;
pub mod receive;
pub mod send;
#[cfg(test)]
pub(crate) mod tests;

pub use crate::cluster_auth::{CertificateError, ClusterAuth, PeerMismatch};
pub use crate::wire;
pub use message_reader::ReadFailure;

fn hop_limit_message() -> String {
    format!("the frame has passed {} gateways; check for a forwarding loop", wire::HOPS_MAX)
}
