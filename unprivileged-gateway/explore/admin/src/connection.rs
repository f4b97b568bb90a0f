//! What the listener knows about the connection of a request.

use http::Extensions;
use std::net::SocketAddr;

#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    pub(super) local: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) tls: bool,
    /// Whether the client presented a valid certificate.
    pub(super) certified: bool,
}

impl Connection {
    pub(super) fn of(request: &Extensions) -> Connection {
        *request.get().expect("the listener adds it to every request")
    }
}
