//! Finds the socket that is already open on an address, so that a reload can hand it to the next listener.

use net::bind::{BindError, listen, listen_udp};
use parking_lot::Mutex;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use tokio::net::TcpListener;

/// Clones share the lists. A socket closes when the last listener that uses it has stopped accepting.
#[derive(Clone, Default)]
pub(crate) struct Sockets {
    tcp: OpenSockets<TcpListener>,
    udp: OpenSockets<DatagramSocket>,
}

type OpenSockets<T> = Arc<Mutex<Vec<OpenSocket<T>>>>;

struct OpenSocket<T> {
    key: String,
    /// The configured address, which may have port 0.
    address: SocketAddr,
    socket: Weak<T>,
}

pub(crate) struct DatagramSocket {
    pub(crate) socket: UdpSocket,
    /// The kernel's count of dropped datagrams when it was last reported, by this listener or the one before it.
    pub(crate) reported_drops: Mutex<u32>,
}

impl Sockets {
    pub(super) fn open(&self, key: &str, address: SocketAddr) -> Result<Arc<TcpListener>, BindError> {
        find_or_open(&self.tcp, key, address, || listen(key, address))
    }

    pub(crate) fn open_udp(&self, key: &str, address: SocketAddr) -> Result<Arc<DatagramSocket>, BindError> {
        let open = || Ok(DatagramSocket { socket: listen_udp(key, address)?, reported_drops: Mutex::new(0) });
        find_or_open(&self.udp, key, address, open)
    }
}

fn find_or_open<T>(
    all: &OpenSockets<T>,
    key: &str,
    address: SocketAddr,
    open: impl FnOnce() -> Result<T, BindError>,
) -> Result<Arc<T>, BindError> {
    let mut all = all.lock();
    all.retain(|open| open.socket.strong_count() > 0);
    // A fixed port may move to another listener, but port 0 stands for a different port in each listener.
    let mut same = all.iter().filter(|open| open.address == address && (address.port() != 0 || open.key == key));
    if let Some(socket) = same.find_map(|open| open.socket.upgrade()) {
        return Ok(socket);
    }
    let socket = Arc::new(open()?);
    all.push(OpenSocket { key: key.to_owned(), address, socket: Arc::downgrade(&socket) });
    Ok(socket)
}
