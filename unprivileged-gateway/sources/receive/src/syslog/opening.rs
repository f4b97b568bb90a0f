//! Examines the first bytes of a connection: a header of the PROXY protocol, or TLS on a port without it.
//!
//! The address in a header is used only if the peer is a listed load balancer, because any sender could write one.

use crate::listener::connection::{Connection, HANDSHAKE};
use ipnet::IpNet;
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const VERSION_1: [&[u8]; 2] = [b"PROXY TCP", b"PROXY UNKNOWN"];
const VERSION_1_BYTES_MAX: usize = 107;
const VERSION_2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const TLS: &[u8] = b"\x16\x03";
/// The bytes are examined again after this time, while they are only a part of a signature.
const PEEK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Version1,
    Version2,
    Tls,
    Other,
}

/// A valid header of the PROXY protocol.
struct ProxyHeader {
    /// This is `None` if the header has no address, as for a health check.
    sender: Option<IpAddr>,
}

/// Removes a header, and sets the sender of the connection. Returns `false` if the connection is to be closed.
pub(super) async fn open(
    socket: &mut TcpStream,
    has_tls: bool,
    balancers: &[IpNet],
    connection: &mut Connection,
) -> bool {
    // Without any bytes, a TLS handshake has timed out. A plain connection is still served, which closes it in order.
    let Some(mut start) = first_bytes(socket, has_tls, connection).await else { return !has_tls };
    if matches!(start, Start::Version1 | Start::Version2) {
        let is_valid = apply_header(socket, start, balancers, connection).await;
        if !is_valid {
            return false;
        }
        let Some(next) = first_bytes(socket, has_tls, connection).await else { return !has_tls };
        start = next;
    }
    let is_refused = start == Start::Tls && !has_tls;
    if is_refused {
        let problem = "the sender uses TLS on a plain port; turn it off there, or add `tls` to the listener";
        connection.admitted.notices().warn(connection.sender, problem);
        connection.list_as_refused(problem);
    }
    !is_refused
}

/// Consumes a PROXY header, and uses its address if the peer is a load balancer. Returns whether it is valid.
async fn apply_header(socket: &mut TcpStream, start: Start, balancers: &[IpNet], connection: &mut Connection) -> bool {
    let peer = connection.admitted.peer.to_canonical();
    let Ok(Some(header)) = timeout(HANDSHAKE, read_header(socket, start)).await else {
        let problem = "closing a connection whose PROXY header is invalid; check the load balancer";
        connection.admitted.notices().warn(peer, problem);
        connection.list_as_refused("its PROXY header is invalid; check the load balancer");
        return false;
    };
    if balancers.iter().any(|network| network.contains(&peer)) {
        connection.sender = header.sender.unwrap_or(peer);
    } else {
        let problem = "ignoring a PROXY header; if the sender is a load balancer, add it to `proxy_protocol_from`";
        connection.admitted.notices().warn(peer, problem);
    }
    true
}

/// Waits for the next bytes, without consuming them. A plain connection may be idle for as long as it may stay open.
/// Returns `None` if the wait ends before the socket is readable.
async fn first_bytes(socket: &TcpStream, has_tls: bool, connection: &Connection) -> Option<Start> {
    tokio::select! {
        biased;
        _ = socket.readable() => Some(timeout(HANDSHAKE, peek(socket)).await.unwrap_or(Start::Other)),
        () = sleep(HANDSHAKE), if has_tls => None,
        () = connection.stopped(), if !has_tls => None,
        () = connection.aged(), if !has_tls => None,
    }
}

async fn peek(socket: &TcpStream) -> Start {
    let signatures = [
        (VERSION_1[0], Start::Version1),
        (VERSION_1[1], Start::Version1),
        (VERSION_2, Start::Version2),
        (TLS, Start::Tls),
    ];
    let mut buffer = [0; 16];
    while let Ok(len @ 1..) = socket.peek(&mut buffer).await {
        let bytes = &buffer[..len];
        if let Some((_, start)) = signatures.iter().find(|(signature, _)| bytes.starts_with(signature)) {
            return *start;
        }
        if !signatures.iter().any(|(signature, _)| signature.starts_with(bytes)) {
            break;
        }
        sleep(PEEK_INTERVAL).await;
    }
    Start::Other
}

/// Reads exactly the header. Returns `None` if it is invalid.
async fn read_header(socket: &mut TcpStream, start: Start) -> Option<ProxyHeader> {
    if start == Start::Version1 {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") && line.len() < VERSION_1_BYTES_MAX {
            line.push(socket.read_u8().await.ok()?);
        }
        return parse_version_1(&line);
    }

    let mut fixed = [0; 16];
    socket.read_exact(&mut fixed).await.ok()?;
    let [.., command, family, high, low] = fixed;
    let len = usize::from(u16::from_be_bytes([high, low]));
    // The sender's address comes first. The rest is skipped without being held.
    let mut buffer = [0; 16];
    let address = &mut buffer[..len.min(16)];
    socket.read_exact(address).await.ok()?;
    let mut rest = socket.take((len - address.len()) as u64);
    tokio::io::copy(&mut rest, &mut tokio::io::sink()).await.ok()?;
    parse_version_2(command, family, address)
}

fn parse_version_1(line: &[u8]) -> Option<ProxyHeader> {
    let mut words = str::from_utf8(line.strip_suffix(b"\n")?).ok()?.split_ascii_whitespace().skip(1);
    match words.next()? {
        "UNKNOWN" => Some(ProxyHeader { sender: None }),
        "TCP4" | "TCP6" => Some(ProxyHeader { sender: Some(words.next()?.parse().ok()?) }),
        _ => None,
    }
}

fn parse_version_2(command: u8, family: u8, address: &[u8]) -> Option<ProxyHeader> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const IPV4: u8 = 1;
    const IPV6: u8 = 2;
    let sender = match (command, family >> 4) {
        (PROXY, IPV4) => Some(IpAddr::from(*address.first_chunk::<4>()?)),
        (PROXY, IPV6) => Some(IpAddr::from(*address.first_chunk::<16>()?)),
        (LOCAL | PROXY, _) => None,
        _ => return None,
    };
    Some(ProxyHeader { sender })
}
