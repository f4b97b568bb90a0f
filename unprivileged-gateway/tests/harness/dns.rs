//! A DNS server whose records a test changes.
//!
//! Processes run in a mount namespace whose `/etc/resolv.conf` points to this server, so they use their normal
//! resolver. Port 53 and the namespace need root or user namespaces; without them, [`Dns::open`] returns an error.

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

/// The maximum size of a query.
const DATAGRAM_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq)]
pub enum DnsRecord {
    Address(IpAddr),
    /// An SRV record with its target host and port.
    Service(String, u16),
}

#[derive(Default)]
struct Zone {
    entries: BTreeMap<String, Vec<DnsRecord>>,
    requested: BTreeSet<String>,
}

type SharedZone = Arc<Mutex<Zone>>;

pub struct Dns {
    resolv_conf: PathBuf,
    zone: SharedZone,
    task: JoinHandle<()>,
}

impl Dns {
    /// Listens on a loopback address that no other test uses, and writes `resolv.conf` to the directory `stored`. Fails
    /// if this machine does not permit it.
    pub async fn open(stored: &Path) -> Result<Dns, String> {
        let (socket, at) = listen().await?;
        let resolv_conf = stored.join("resolv.conf");
        std::fs::write(&resolv_conf, format!("nameserver {at}\noptions timeout:1 attempts:2\n"))
            .expect("write the file");
        let zone = SharedZone::default();
        let task = tokio::spawn(serve(socket, zone.clone()));
        let dns = Dns { resolv_conf, zone, task };
        let tried = Command::new("unshare").args(&dns.inside(&["true".to_owned()])[1..]).output();
        match tried {
            Ok(tried) if tried.status.success() => Ok(dns),
            Ok(tried) => {
                Err(format!("cannot create a mount namespace: {}", String::from_utf8_lossy(&tried.stderr).trim()))
            }
            Err(e) => Err(format!("unshare: {e}")),
        }
    }

    /// Sets the records of a name. An empty list removes the name.
    pub fn set(&self, name: &str, entries: &[DnsRecord]) {
        let zone = &mut self.zone.lock().unwrap_or_else(PoisonError::into_inner).entries;
        match entries {
            [] => zone.remove(name),
            _ => zone.insert(name.to_owned(), entries.to_vec()),
        };
    }

    pub fn was_requested(&self, name: &str) -> bool {
        self.zone.lock().unwrap_or_else(PoisonError::into_inner).requested.contains(name)
    }

    pub fn addresses(&self, name: &str, addresses: &[IpAddr]) {
        self.set(name, &addresses.iter().copied().map(DnsRecord::Address).collect::<Vec<_>>());
    }

    /// Wraps a command so that it queries this server.
    pub fn inside(&self, command: &[String]) -> Vec<String> {
        let script = format!("mount --bind '{}' /etc/resolv.conf && exec \"$@\"", self.resolv_conf.display());
        let around = ["unshare", "-rm", "sh", "-c", &script, "sh"].map(str::to_owned);
        [&around[..], command].concat()
    }
}

impl Drop for Dns {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn listen() -> Result<(UdpSocket, IpAddr), String> {
    let mut last = String::new();
    for n in 1..=200 {
        let at = IpAddr::from([127, 53, (std::process::id() % 250) as u8, n]);
        match UdpSocket::bind((at, 53)).await {
            Ok(socket) => return Ok((socket, at)),
            Err(e) if e.kind() == std::io::ErrorKind::AddrInUse => last = e.to_string(),
            Err(e) => return Err(format!("cannot bind port 53 of {at}: {e}")),
        }
    }
    Err(format!("cannot bind port 53: {last}"))
}

async fn serve(socket: UdpSocket, zone: SharedZone) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        let Ok(request) = Message::from_vec(&buffer[..length]) else { continue };
        let response = reply(request, &mut zone.lock().unwrap_or_else(PoisonError::into_inner));
        if let Ok(bytes) = response.to_vec() {
            let _ = socket.send_to(&bytes, from).await;
        }
    }
}

fn reply(request: Message, zone: &mut Zone) -> Message {
    let mut response = request.into_response();
    for query in response.queries.clone() {
        let name = query.name().to_ascii().trim_end_matches('.').to_ascii_lowercase();
        zone.requested.insert(name.clone());
        let Some(entries) = zone.entries.get(&name) else {
            response.metadata.response_code = ResponseCode::NXDomain;
            continue;
        };
        let data = entries.iter().filter_map(|entry| match (entry, query.query_type()) {
            (DnsRecord::Address(IpAddr::V4(ip)), RecordType::A) => Some(RData::A((*ip).into())),
            (DnsRecord::Address(IpAddr::V6(ip)), RecordType::AAAA) => Some(RData::AAAA((*ip).into())),
            (DnsRecord::Service(host, port), RecordType::SRV) => Some(RData::SRV(SRV::new(
                0,
                0,
                *port,
                Name::from_ascii(format!("{host}.")).expect("parse the DNS name"),
            ))),
            _ => None,
        });
        // Records change quickly, so a TTL of 0 prevents caching.
        response.answers.extend(data.map(|data| Record::from_rdata(query.name().clone(), 0, data)));
    }
    response
}
