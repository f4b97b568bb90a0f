//! Communication with other gateways.
//!
//! [`mod@cluster`] maintains the membership and assigns targets, [`edge`] transfers records over QUIC, [`leave`]
//! hands undelivered records over at a permanent shutdown, and [`query`] passes requests of the API on. The
//! last three share the messages of [`wire`], the QUIC settings and the proof of the cluster key.

pub mod cluster;
mod cluster_auth;
pub mod edge;
pub mod fleet;
pub mod leave;
mod orphans;
pub mod query;
mod transport;
pub mod wire;
