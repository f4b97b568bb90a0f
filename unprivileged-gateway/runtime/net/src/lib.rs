//! Networking shared by the gateway's listeners and clients.
//!
//! [`tls`] and [`bind`] serve listeners; [`http`], [`credentials`] and [`oauth2`] serve clients, whose connections
//! [`connect`] opens with [`dns`], [`proxy`] and [`client_tls`].
//!
//! # Where to start
//!
//! `connect/mod.rs` opens every outgoing connection, `certificate/trust.rs` decides which certificates are trusted (ADR
//! 9), and `oauth2/mod.rs` obtains tokens.

pub mod bind;
mod byte_stream;
pub mod certificate;
pub mod client_tls;
pub mod connect;
pub mod credentials;
pub mod dns;
pub mod http;
mod http_text;
pub mod oauth2;
pub mod proxy;
mod revocable;
mod server_origin;
pub mod tls;
