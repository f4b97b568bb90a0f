//! Communication with other gateways.
//!
//! [`mod@cluster`] maintains the membership and assigns targets, [`edge`] transfers records over QUIC, [`leave`]
//! hands undelivered records over at a permanent shutdown, and [`query`] passes requests of the API on.

pub mod cluster;
pub mod edge;
pub mod fleet;
pub mod leave;
pub mod query;
