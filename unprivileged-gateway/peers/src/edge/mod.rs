//! The protocol between gateways: an edge sends its WAL frames to a core over QUIC.
//!
//! [`send`] sends frames in order with their sequence numbers; [`receive`] syncs, acknowledges and discards duplicates. Invariant: the
//! edge's cursor passes acknowledged frames only. [`wire`] has the messages (`docs/wire.md`).
//!
//! Limitation: "once" holds for each core. An edge whose core is gone for a minute goes to another one, and that one may get again what was
//! under way; it is counted.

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
async fn turned(flag: &mut tokio::sync::watch::Receiver<bool>) {
    let _ = flag.wait_for(|turned| *turned).await;
}
