//! The protocol between gateways: an edge sends its WAL frames to a core over QUIC.
//!
//! [`send`] sends frames in order with their sequence numbers; [`receive`] syncs, acknowledges and discards duplicates. Invariant: the
//! edge's cursor passes acknowledged frames only. [`wire`] has the messages (`docs/wire.md`).
//!
//! Limitation: duplicates are detected per core. An edge whose core is gone for a minute moves to another one, which may receive the frames in flight
//! again; they are counted.

mod bundle;
mod cluster_auth;
pub mod hand_over;
mod message_reader;
pub mod receive;
pub mod send;
#[cfg(test)]
mod tests;
mod transport;
pub mod wire;

pub use cluster_auth::ClusterAuth;

/// Until the flag turns true. The sender outlives the receivers.
async fn until_set(flag: &mut tokio::sync::watch::Receiver<bool>) {
    let _ = flag.wait_for(|until_set| *until_set).await;
}
