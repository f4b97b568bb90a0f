//! A UDP relay that a test can cut.
//!
//! Each client gets its own outgoing socket; [`UdpProxy::change_source_ports`] replaces them, as a restarted NAT router does. Under overload it drops
//! datagrams.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::net::UdpSocket;
use tokio::task::{JoinHandle, JoinSet};

/// Longest datagram. Unit: bytes.
const DATAGRAM: usize = 1 << 16;

pub struct UdpProxy {
    pub at: SocketAddr,
    raised: Arc<AtomicBool>,
    forgotten: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl UdpProxy {
    /// Carries everything that comes to `at` on to `to`, and the answers back.
    pub async fn open(to: SocketAddr) -> UdpProxy {
        let near = Arc::new(UdpSocket::bind("127.0.0.1:0").await.expect("a free port"));
        let at = near.local_addr().expect("it is bound");
        let (raised, forgotten) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let task = tokio::spawn(carry(near, to, raised.clone(), forgotten.clone()));
        UdpProxy { at, raised, forgotten, task }
    }

    /// Blocks or unblocks all datagrams.
    pub fn set_blocked(&self, raised: bool) {
        self.raised.store(raised, Relaxed);
    }

    /// From now on, every client's datagrams leave from a new port.
    pub fn change_source_ports(&self) {
        self.forgotten.fetch_add(1, Relaxed);
    }
}

impl Drop for UdpProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn carry(near: Arc<UdpSocket>, to: SocketAddr, raised: Arc<AtomicBool>, forgotten: Arc<AtomicU64>) {
    let mut buffer = vec![0; DATAGRAM];
    let mut clients: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let (mut back, mut seen) = (JoinSet::new(), 0);
    loop {
        let Ok((len, client)) = near.recv_from(&mut buffer).await else { continue };
        if seen != forgotten.load(Relaxed) {
            seen = forgotten.load(Relaxed);
            clients.clear();
            back.abort_all();
        }
        if raised.load(Relaxed) {
            continue;
        }
        let far = match clients.get(&client) {
            Some(far) => far.clone(),
            None => {
                let Ok(far) = UdpSocket::bind("127.0.0.1:0").await else { continue };
                let far = Arc::new(far);
                clients.insert(client, far.clone());
                back.spawn(answer(far.clone(), near.clone(), client, raised.clone()));
                far
            }
        };
        let _ = far.send_to(&buffer[..len], to).await;
    }
}

async fn answer(far: Arc<UdpSocket>, near: Arc<UdpSocket>, client: SocketAddr, raised: Arc<AtomicBool>) {
    let mut buffer = vec![0; DATAGRAM];
    loop {
        // A port that nothing listens on is reported here, and is no reason to stop.
        let Ok((len, _)) = far.recv_from(&mut buffer).await else { continue };
        if !raised.load(Relaxed) {
            let _ = near.send_to(&buffer[..len], client).await;
        }
    }
}
