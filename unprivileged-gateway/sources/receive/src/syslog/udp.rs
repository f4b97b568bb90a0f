//! Reads the datagrams of a syslog listener, many with one system call, and counts those that the kernel drops.
//!
//! UDP has no back-pressure. While the gateway does not read, datagrams wait in the socket's buffer, and the kernel
//! drops those that do not fit. Limitation: datagrams that are lost before they reach the socket are not counted.

use super::SOURCE;
use super::batch::{Sender, Transport};
use super::collector::{Collector, Room};
use super::framing::without_length;
use crate::listener::sockets::DatagramSocket;
use crate::listener::{Bound, ListenerContext, LocalAddress, Stop};
use config::{Access, Auth};
use model::quantity::print_size;
use model::signal::Signal;
use net::bind::BindError;
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, getsockopt, recvmmsg, setsockopt, sockopt};
use std::cell::Cell;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::{Telemetry, now_ns};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::sleep;

/// The size of the socket's buffer, unless `net.core.rmem_max` is lower.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;
const DATAGRAMS_PER_READ: usize = 32;
const DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// The thread sleeps for this long after it has emptied the socket's buffer, so that the next read gets several
/// datagrams. Even the smallest usual buffer holds what 100,000 datagrams per second add meanwhile.
const PAUSE: Duration = Duration::from_millis(1);
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// The maximum time for emptying the socket's buffer at a stop.
const DRAIN_MAX: Duration = Duration::from_millis(500);
const DROP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The `rule` under which the datagrams are counted that the kernel has dropped.
const OVERFLOW: &str = "syslog_udp_overflow";

/// Opens the socket, or takes it over from the listener that this one replaces.
pub(super) fn bind(
    key: &str,
    address: SocketAddr,
    access: &Access<'_>,
    max_message: usize,
    collector: Arc<Collector>,
    telemetry: Telemetry,
    shared: &ListenerContext,
) -> Result<Bound, BindError> {
    if *access.auth != Auth::Open && !address.ip().to_canonical().is_loopback() {
        return Err(BindError::Unprotected { section: access.section.to_string(), key: key.to_owned(), address });
    }
    let open = shared.sockets.open_udp(key, address)?;
    // The first option ignores `net.core.rmem_max`, and needs CAP_NET_ADMIN.
    let _ = setsockopt(&open.socket, sockopt::RcvBufForce, &SOCKET_BUFFER_BYTES)
        .or_else(|_| setsockopt(&open.socket, sockopt::RcvBuf, &SOCKET_BUFFER_BYTES));
    let failed = |source| BindError::Failed { key: key.to_owned(), address, source };
    let local = LocalAddress {
        source: SOURCE,
        address: open.socket.local_addr().map_err(failed)?,
        is_tls: false,
        is_udp: true,
    };
    // This creates the counter before the first drop.
    telemetry.dropped(Signal::Logs, OVERFLOW, 0);
    let listener = Listener { key: key.to_owned(), open, max_message, collector, telemetry };
    Ok(Bound::on_thread(vec![local], "syslog-udp", || std::thread::sleep(PAUSE), |stop| listener.serve(stop)))
}

struct Listener {
    key: String,
    open: Arc<DatagramSocket>,
    max_message: usize,
    collector: Arc<Collector>,
    telemetry: Telemetry,
}

/// The memory for one read.
struct Buffers {
    headers: MultiHeaders<SockaddrStorage>,
    bytes: Vec<u8>,
    /// The sender of the last datagram, whose text is reused.
    sender: Sender,
}

impl Listener {
    async fn serve(self, stop: Stop) {
        // The copy is registered with this thread, and the original stays available to the next listener.
        let socket = match self.open.socket.try_clone().and_then(UdpSocket::from_std) {
            Ok(socket) => socket,
            Err(error) => {
                return tracing::error!(listener = self.key, %error, "cannot read syslog; restart the gateway");
            }
        };
        let mut buffers = Buffers {
            headers: MultiHeaders::preallocate(DATAGRAMS_PER_READ, None),
            bytes: vec![0; DATAGRAMS_PER_READ * self.max_message.min(DATAGRAM_BYTES_MAX)],
            sender: Sender::new(Ipv4Addr::UNSPECIFIED.into(), Transport::Udp),
        };
        let has_read = Cell::new(false);
        tokio::select! {
            _ = stop => {}
            () = self.keep_reading(&socket, &mut buffers, &has_read) => {}
            () = self.watch_drops(&has_read) => {}
        }
        let _ = tokio::time::timeout(DRAIN_MAX, self.drain(&mut buffers)).await;
        self.count_drops();
    }

    /// Reads until it is cancelled. It sets `has_read` after each read, and [`Self::watch_drops`] clears it.
    async fn keep_reading(&self, socket: &UdpSocket, buffers: &mut Buffers, has_read: &Cell<bool>) {
        loop {
            // Datagrams that wait may be lost, so they may also use the collector's reserve.
            self.collector.wait_for_room(Room::Reserve).await;
            if let Err(error) = socket.async_io(Interest::READABLE, || self.read(buffers)).await {
                tracing::warn!(listener = self.key, %error, "cannot read a datagram; retrying");
                sleep(ERROR_PAUSE).await;
            }
            has_read.set(true);
        }
    }

    /// Reads what is still in the socket's buffer after the stop.
    async fn drain(&self, buffers: &mut Buffers) {
        self.collector.wait_for_room(Room::Reserve).await;
        while self.read(buffers).is_ok() {
            tokio::task::yield_now().await;
            self.collector.wait_for_room(Room::Reserve).await;
        }
    }

    /// Reads the datagrams that are waiting, or fails with `WouldBlock` if there are none.
    fn read(&self, Buffers { headers, bytes, sender }: &mut Buffers) -> io::Result<()> {
        let slot_bytes = bytes.len() / DATAGRAMS_PER_READ;
        let mut slots: Vec<_> = bytes.chunks_mut(slot_bytes).map(|slot| [IoSliceMut::new(slot)]).collect();
        let datagrams = recvmmsg(self.open.socket.as_raw_fd(), headers, &mut slots, MsgFlags::MSG_DONTWAIT, None)?;
        let now = now_ns();
        self.collector.add(|encoder| {
            for datagram in datagrams {
                if let Some(address) = datagram.address.and_then(ip_address).filter(|ip| *ip != sender.address()) {
                    *sender = Sender::new(address, Transport::Udp);
                }
                let message = without_length(datagram.iovs().next().unwrap_or_default());
                encoder.add(message, datagram.flags.contains(MsgFlags::MSG_TRUNC), sender, now);
            }
        });
        Ok(())
    }

    async fn watch_drops(&self, has_read: &Cell<bool>) {
        let mut warned_at: Option<Instant> = None;
        loop {
            sleep(DROP_CHECK_INTERVAL).await;
            // The buffer of a socket that is read and yields nothing cannot have overflowed.
            let may_have_dropped = has_read.take() || !self.collector.has_room(Room::Reserve);
            let dropped = if may_have_dropped { self.count_drops() } else { 0 };
            if dropped > 0 && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned_at = Some(Instant::now());
                // The kernel reports twice the size, because it includes its own overhead.
                let buffer = print_size(getsockopt(&self.open.socket, sockopt::RcvBuf).unwrap_or(0) as u64 / 2);
                tracing::warn!(
                    listener = self.key,
                    dropped,
                    buffer,
                    "the kernel has dropped syslog datagrams; check that the WAL is not full, raise net.core.rmem_max \
                     to {SOCKET_BUFFER_BYTES}, or use TCP"
                );
            }
        }
    }

    /// Counts and returns the datagrams that the kernel has dropped since the last call.
    fn count_drops(&self) -> u32 {
        let mut reported = self.open.reported_drops.lock();
        let Some(total) = kernel_drops(&self.open.socket) else { return 0 };
        let dropped = total.wrapping_sub(std::mem::replace(&mut reported, total));
        self.telemetry.dropped(Signal::Logs, OVERFLOW, dropped.into());
        dropped
    }
}

fn ip_address(address: SockaddrStorage) -> Option<IpAddr> {
    address.as_sockaddr_in().map(|v4| v4.ip().into()).or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
}

/// Returns the kernel's count of the datagrams that a socket has dropped. The option `SO_RXQ_OVFL` would report a drop
/// only with the next datagram, which may never come.
fn kernel_drops(socket: &std::net::UdpSocket) -> Option<u32> {
    const INODE_COLUMN: usize = 9;
    let inode = nix::sys::stat::fstat(socket).ok()?.st_ino.to_string();
    let path = if socket.local_addr().ok()?.is_ipv4() { "/proc/self/net/udp" } else { "/proc/self/net/udp6" };
    let table = std::fs::read_to_string(path).ok()?;
    let row = table.lines().find(|row| row.split_ascii_whitespace().nth(INODE_COLUMN) == Some(&inode))?;
    row.split_ascii_whitespace().next_back()?.parse().ok()
}
