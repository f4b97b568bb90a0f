//! Communication with other gateways.
//!
//! [`mod@cluster`] maintains the membership and assigns targets, [`edge`] transfers records over QUIC, and [`leave`]
//! hands undelivered records over at a permanent shutdown.

pub mod cluster;
pub mod edge;
pub mod fleet;
pub mod leave;
