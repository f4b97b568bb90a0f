//! A UDP relay that a test can block.
//!
//! Each client gets its own outgoing socket; [`UdpProxy::change_source_ports`] replaces them, as a restarted NAT router
//! does. Under overload it drops datagrams.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::net::UdpSocket;
use tokio::task::{JoinHandle, JoinSet};

const DATAGRAM_BYTES_MAX: usize = 1 << 16;

pub struct UdpProxy {
    pub at: SocketAddr,
    blocked: Arc<AtomicBool>,
    generation: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl UdpProxy {
    /// Starts a relay that forwards datagrams from `at` to `to`, and the replies back.
    pub async fn open(to: SocketAddr) -> UdpProxy {
        let near = Arc::new(UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket"));
        let at = near.local_addr().expect("get the listener's address");
        let blocked = Arc::new(AtomicBool::new(false));
        let generation = Arc::new(AtomicU64::new(0));
        let task = tokio::spawn(relay(near, to, blocked.clone(), generation.clone()));
        UdpProxy { at, blocked, generation, task }
    }

    pub fn set_blocked(&self, blocked: bool) {
        self.blocked.store(blocked, Relaxed);
    }

    /// From now on, every client's datagrams leave from a new port.
    pub fn change_source_ports(&self) {
        self.generation.fetch_add(1, Relaxed);
    }
}

impl Drop for UdpProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn relay(near: Arc<UdpSocket>, to: SocketAddr, blocked: Arc<AtomicBool>, generation: Arc<AtomicU64>) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    let mut clients: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut back = JoinSet::new();
    let mut seen = 0;
    loop {
        let Ok((len, client)) = near.recv_from(&mut buffer).await else { continue };
        if seen != generation.load(Relaxed) {
            seen = generation.load(Relaxed);
            clients.clear();
            back.abort_all();
        }
        if blocked.load(Relaxed) {
            continue;
        }
        let far = match clients.get(&client) {
            Some(far) => far.clone(),
            None => {
                let Ok(far) = UdpSocket::bind("127.0.0.1:0").await else { continue };
                let far = Arc::new(far);
                clients.insert(client, far.clone());
                back.spawn(relay_replies(far.clone(), near.clone(), client, blocked.clone()));
                far
            }
        };
        let _ = far.send_to(&buffer[..len], to).await;
    }
}

async fn relay_replies(far: Arc<UdpSocket>, near: Arc<UdpSocket>, client: SocketAddr, blocked: Arc<AtomicBool>) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // A closed port is reported here as an error, which must not stop the relay.
        let Ok((len, _)) = far.recv_from(&mut buffer).await else { continue };
        if !blocked.load(Relaxed) {
            let _ = near.send_to(&buffer[..len], client).await;
        }
    }
}
