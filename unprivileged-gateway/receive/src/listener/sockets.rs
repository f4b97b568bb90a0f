//! Finds the socket that is already open on an address, so that a reload can hand it to the next listener.

use net::bind::{BindError, listen};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use tokio::net::TcpListener;

/// Clones share the list. A socket closes when the last listener that uses it has stopped accepting.
#[derive(Clone, Default)]
pub(super) struct Sockets(Arc<Mutex<Vec<OpenSocket>>>);

struct OpenSocket {
    key: &'static str,
    /// The configured address, which may have port 0.
    address: SocketAddr,
    socket: Weak<TcpListener>,
}

impl Sockets {
    pub(super) fn open(&self, key: &'static str, address: SocketAddr) -> Result<Arc<TcpListener>, BindError> {
        let mut all = self.0.lock();
        all.retain(|open| open.socket.strong_count() > 0);
        // A fixed port may move to another listener, but port 0 stands for a different port in each listener.
        let mut same = all.iter().filter(|open| open.address == address && (address.port() != 0 || open.key == key));
        if let Some(socket) = same.find_map(|open| open.socket.upgrade()) {
            return Ok(socket);
        }
        let socket = Arc::new(listen(key, address)?);
        all.push(OpenSocket { key, address, socket: Arc::downgrade(&socket) });
        Ok(socket)
    }
}
