//! The road between gateways: what an edge holds travels to a core over QUIC, as it lies on the disk, and is there once.
//!
//! Like registered mail between two post offices of one company. The edge ([`send`]) reads letters off its own pile, in order, and hands
//! them over with the numbers they have there; the core ([`receive`]) locks them away, says up to which number, and recognises what comes
//! again. The edge crosses off what was confirmed, never what was merely sent. [`wire`] is the form both fill in, drawn in `docs/wire.md`.
//!
//! Weakness: "once" holds for each core. An edge whose core is gone for a minute goes to another one, and that one may get again what was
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

pub use cluster_auth::Bond;

/// Until the flag turns true. Whoever turns it outlives those who wait.
async fn turned(flag: &mut tokio::sync::watch::Receiver<bool>) {
    let _ = flag.wait_for(|turned| *turned).await;
}
