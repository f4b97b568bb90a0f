//! Binds a port, and names the process that holds it if it is in use.
//!
//! Processes of other users cannot be identified; the error then explains how to find out.

use nix::sys::resource::Resource;
use nix::sys::resource::getrlimit;
use nix::sys::resource::setrlimit;
use std::fmt;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use tokio::net::{TcpListener, TcpSocket};

/// The length of the kernel's accept queue.
const BACKLOG: u32 = 1024;
/// The `LISTEN` state in `/proc/net/tcp`.
const LISTENING: &str = "0A";
/// The state of an unconnected socket in `/proc/net/udp`.
const UNCONNECTED: &str = "07";
const TCP_LISTENERS: SocketTable = SocketTable { protocol: "tcp", state: LISTENING };
const UDP_LISTENERS: SocketTable = SocketTable { protocol: "udp", state: UNCONNECTED };
const PRIVILEGED_PORTS: u16 = 1024;

/// A table in `/proc/net`, and the state that a listener has in it.
#[derive(Clone, Copy)]
struct SocketTable {
    protocol: &'static str,
    state: &'static str,
}

/// A listener could not be opened. The gateway exits with code 69.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process, or another listener of this one, uses the port.
    #[error("cannot listen on {address} ({key}): the port is in use by {holder}; stop it or change {key}")]
    Taken { key: String, address: SocketAddr, holder: Holder },
    #[error(
        "cannot listen on {address} ({key}): ports below 1024 are privileged; use a higher port, or give the gateway \
         CAP_NET_BIND_SERVICE, which under systemd also needs PrivateUsers=false"
    )]
    Privileged { key: String, address: SocketAddr },
    /// Binding failed for another reason, such as a non-local address.
    #[error("cannot listen on {address} ({key}): {source}; use an address of this machine in {key}")]
    Failed { key: String, address: SocketAddr, source: io::Error },
    #[error("{0}")]
    Tls(#[from] crate::tls::TlsError),
    /// A listener on a non-loopback address has neither credentials nor `auth: none`.
    #[error(
        "{key} listens on the non-loopback address {address} without authentication; set {section}.auth, or allow \
         this with `auth: none`"
    )]
    Unprotected { section: String, key: String, address: SocketAddr },
    /// Client certificates are required, but no CA is configured.
    #[error("{section}.auth is mtls, which requires a CA; set {section}.tls.client_ca_file")]
    NoClientCa { section: String },
}

/// The process that listens on a port.
#[derive(Debug, PartialEq, Eq)]
pub enum Holder {
    Process { pid: u32, name: String },
    Unknown { port: u16 },
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::Process { pid, name } => write!(f, "process {pid} ({name})"),
            Holder::Unknown { port } => {
                write!(f, "a process of another user (run `ss -ltunp 'sport = :{port}'` as root to identify it)")
            }
        }
    }
}

/// Opens a listener. Must run inside a tokio runtime.
pub fn listen(key: &str, address: SocketAddr) -> Result<TcpListener, BindError> {
    open(address).map_err(|source| bind_error(key, address, source, TCP_LISTENERS))
}

/// Opens a non-blocking UDP socket.
pub fn listen_udp(key: &str, address: SocketAddr) -> Result<UdpSocket, BindError> {
    let socket = UdpSocket::bind(address).and_then(|socket| socket.set_nonblocking(true).map(|()| socket));
    socket.map_err(|source| bind_error(key, address, source, UDP_LISTENERS))
}

fn bind_error(key: &str, address: SocketAddr, source: io::Error, table: SocketTable) -> BindError {
    let key = key.to_owned();
    match source.kind() {
        io::ErrorKind::AddrInUse => BindError::Taken { key, address, holder: holder(table, address.port()) },
        io::ErrorKind::PermissionDenied if address.port() < PRIVILEGED_PORTS => BindError::Privileged { key, address },
        _ => BindError::Failed { key, address, source },
    }
}

fn open(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // A restart must not wait for old connections to leave TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Returns the process whose socket of this protocol has this state on a local port, if this user may see it.
fn holder(table: SocketTable, port: u16) -> Holder {
    let SocketTable { protocol, state } = table;
    let tables = ["", "6"].map(|family| std::fs::read_to_string(format!("/proc/net/{protocol}{family}")));
    let inodes: Vec<String> = tables.iter().flatten().flat_map(|table| listening_inodes(table, state, port)).collect();
    let process = if inodes.is_empty() { None } else { process_with_socket(&inodes) };
    match process {
        Some((pid, name)) => Holder::Process { pid, name },
        None => Holder::Unknown { port },
    }
}

/// Returns the inodes of the sockets that listen on `port`, from the contents of `/proc/net/tcp` or a similar table.
fn listening_inodes(table: &str, listening: &str, port: u16) -> Vec<String> {
    let wanted = format!(":{port:04X}");
    table
        .lines()
        .skip(1)
        .filter_map(|line| {
            let columns: Vec<&str> = line.split_ascii_whitespace().collect();
            let local = columns.get(1)?;
            let state = columns.get(3)?;
            let inode = columns.get(9)?;
            (local.ends_with(&wanted) && *state == listening).then(|| (*inode).to_owned())
        })
        .collect()
}

fn process_with_socket(inodes: &[String]) -> Option<(u32, String)> {
    let wanted: Vec<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    for process in std::fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // Skip a process that is unreadable or has exited.
        let Ok(descriptors) = std::fs::read_dir(process.path().join("fd")) else { continue };
        let holds = descriptors.flatten().any(|descriptor| {
            std::fs::read_link(descriptor.path())
                .is_ok_and(|target| wanted.iter().any(|socket| target == Path::new(socket)))
        });
        if holds {
            let name = std::fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return Some((pid, name.trim_end().to_owned()));
        }
    }
    None
}

/// Raises the soft limit of open files to the hard limit, and returns the resulting limit.
pub fn raise_limit() -> u64 {
    const DEFAULT_LIMIT: u64 = 1024;
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return DEFAULT_LIMIT };
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(_) => soft,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listening_socket_is_found_among_others() {
        let table = r"  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
            0: 0100007F:10DD 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4711 1 0 100 0 0 10 0
            1: 0100007F:10DD 0100007F:9000 01 00000000:00000000 00:00000000 00000000  1000        0 4712 1 0 100 0 0 10 0
            2: 0100007F:10DE 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4713 1 0 100 0 0 10 0
            3: torn";
        assert_eq!(listening_inodes(table, LISTENING, 4317), ["4711"]);
        assert!(listening_inodes("", LISTENING, 4317).is_empty());
    }

    #[tokio::test]
    async fn the_error_for_a_port_in_use_names_its_process() -> Result<(), Box<dyn std::error::Error>> {
        let first = listen("receive.otlp.grpc", "127.0.0.1:0".parse()?)?;
        let address = first.local_addr()?;
        let Err(error) = listen("receive.otlp.grpc", address) else { return Err("the second bind should fail".into()) };
        let text = error.to_string();
        assert!(text.contains(&address.to_string()), "{text}");
        assert!(text.contains(&format!("process {}", std::process::id())), "{text}");
        assert!(text.contains("receive.otlp.grpc"), "{text}");
        Ok(())
    }

    #[tokio::test]
    async fn the_error_for_a_non_local_address_names_it() -> Result<(), Box<dyn std::error::Error>> {
        let Err(error) = listen("receive.otlp.http", "192.0.2.1:4318".parse()?) else {
            return Err("the bind should fail".into());
        };
        assert!(matches!(error, BindError::Failed { .. }));
        assert!(error.to_string().contains("192.0.2.1:4318"));
        Ok(())
    }
}
