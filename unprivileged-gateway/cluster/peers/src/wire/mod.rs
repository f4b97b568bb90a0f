//! The edge protocol: [`message`] defines its messages and [`bytes`] encodes them. Neither does any I/O.

pub mod bytes;
mod message;
mod signals;

pub use bytes::{BODY_BYTES_MAX, HEAD_BYTES, MessageHeader};
pub use message::*;
pub use signals::Signals;

/// The protocol's name in the TLS handshake.
pub const ALPN: &[u8] = b"bulkhead-hop/1";
/// The protocol's name in the TLS handshake of a hand-over.
pub const HAND_OVER_ALPN: &[u8] = b"bulkhead-hand-over/1";
/// The protocol's name in the TLS handshake of a member's queries.
pub const QUERY_ALPN: &[u8] = b"bulkhead-query/1";
