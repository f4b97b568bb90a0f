//! A DNS server whose records a test changes.
//!
//! Processes are started in a mount namespace in which `/etc/resolv.conf` names this server, so that they resolve as they always do. Limitation: port
//! 53 and the namespace need root or user namespaces; where neither is to be had, [`Dns::open`] reports it.

use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

/// Longest query.
const DATAGRAM: usize = 4096;

/// One record.
#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    Address(IpAddr),
    /// A host, itself a name here, and a port: SRV.
    Service(String, u16),
}

#[derive(Default)]
struct Zone {
    entries: BTreeMap<String, Vec<Entry>>,
    requested: BTreeSet<String>,
}

type SharedZone = Arc<Mutex<Zone>>;

pub struct Dns {
    resolv_conf: PathBuf,
    zone: SharedZone,
    task: JoinHandle<()>,
}

impl Dns {
    /// Listens on a loopback address that no other scenario uses. `stored`: a folder for one file. Errors: why this machine does not allow it.
    pub async fn open(stored: &Path) -> Result<Dns, String> {
        let (socket, at) = listen().await?;
        let resolv_conf = stored.join("resolv.conf");
        std::fs::write(&resolv_conf, format!("nameserver {at}\noptions timeout:1 attempts:2\n")).expect("a file");
        let zone = SharedZone::default();
        let task = tokio::spawn(answer(socket, zone.clone()));
        let dns = Dns { resolv_conf, zone, task };
        let tried = Command::new("unshare").args(&dns.inside(&["true".to_owned()])[1..]).output();
        match tried {
            Ok(tried) if tried.status.success() => Ok(dns),
            Ok(tried) => Err(format!("no mount namespace: {}", String::from_utf8_lossy(&tried.stderr).trim())),
            Err(e) => Err(format!("unshare: {e}")),
        }
    }

    /// Sets the addresses of a name; none: the name is unknown.
    pub fn set(&self, name: &str, entries: &[Entry]) {
        let zone = &mut self.zone.lock().unwrap_or_else(PoisonError::into_inner).entries;
        match entries {
            [] => zone.remove(name),
            _ => zone.insert(name.to_owned(), entries.to_vec()),
        };
    }

    /// Whether this name has been queried.
    pub fn was_requested(&self, name: &str) -> bool {
        self.zone.lock().unwrap_or_else(PoisonError::into_inner).requested.contains(name)
    }

    pub fn addresses(&self, name: &str, addresses: &[IpAddr]) {
        self.set(name, &addresses.iter().copied().map(Entry::Address).collect::<Vec<_>>());
    }

    /// The same command where this server is the one that is queried.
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
            Err(e) => return Err(format!("port 53 of {at}: {e}")),
        }
    }
    Err(format!("port 53: {last}"))
}

async fn answer(socket: UdpSocket, zone: SharedZone) {
    let mut buffer = vec![0; DATAGRAM];
    loop {
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        let Ok(question) = Message::from_vec(&buffer[..length]) else { continue };
        let response = reply(question, &mut zone.lock().unwrap_or_else(PoisonError::into_inner));
        if let Ok(bytes) = response.to_vec() {
            let _ = socket.send_to(&bytes, from).await;
        }
    }
}

fn reply(question: Message, zone: &mut Zone) -> Message {
    let mut response = question.into_response();
    for query in response.queries.clone() {
        let name = query.name().to_ascii().trim_end_matches('.').to_ascii_lowercase();
        zone.requested.insert(name.clone());
        let Some(entries) = zone.entries.get(&name) else {
            response.metadata.response_code = ResponseCode::NXDomain;
            continue;
        };
        let data = entries.iter().filter_map(|entry| match (entry, query.query_type()) {
            (Entry::Address(IpAddr::V4(ip)), RecordType::A) => Some(RData::A((*ip).into())),
            (Entry::Address(IpAddr::V6(ip)), RecordType::AAAA) => Some(RData::AAAA((*ip).into())),
            (Entry::Service(host, port), RecordType::SRV) => {
                Some(RData::SRV(SRV::new(0, 0, *port, Name::from_ascii(format!("{host}.")).expect("a name"))))
            }
            _ => None,
        });
        // Answers change quickly, so they must not be cached.
        response.answers.extend(data.map(|data| Record::from_rdata(query.name().clone(), 0, data)));
    }
    response
}
