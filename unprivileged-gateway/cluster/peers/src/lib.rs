//! Communication with other gateways.
//!
//! [`mod@cluster`] maintains the membership and assigns targets, [`edge`] transfers records over QUIC, [`leave`]
//! hands undelivered records over at a permanent shutdown, and [`query`] passes requests of the API on. The
//! last three share the messages of [`wire`], the QUIC settings and the proof of the cluster key. [`join`] gives an
//! edge its certificate, and the [`edge_registry`] knows which edges have joined or are revoked.
//!
//! # Where to start
//!
//! `edge/send/signal_sender.rs` forwards to another gateway, `leave/mod.rs` hands a backlog over (ADR 19), and
//! `cluster/calls.rs` pairs the spans of a call between members (ADR 29).

pub mod cluster;
mod cluster_auth;
pub mod edge;
pub mod edge_registry;
pub mod fleet;
pub mod join;
pub mod leave;
mod orphans;
pub mod query;
mod transport;
mod tunnel;
pub mod wire;
