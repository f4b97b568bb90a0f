//! A DNS server whose records a test changes.
//!
//! Processes are started in a mount namespace in which `/etc/resolv.conf` names this server, so that they ask as they always do.
//! Limitation: port 53 and the namespace need root or user namespaces; where neither is to be had, [`Dns::open`] says so.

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

/// Longest question.
const DATAGRAM: usize = 4096;

/// One line of the book.
#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    Address(IpAddr),
    /// A host, itself a name here, and a port: SRV.
    Service(String, u16),
}

#[derive(Default)]
struct Pages {
    entries: BTreeMap<String, Vec<Entry>>,
    asked: BTreeSet<String>,
}

type Book = Arc<Mutex<Pages>>;

pub struct Dns {
    resolv_conf: PathBuf,
    book: Book,
    task: JoinHandle<()>,
}

impl Dns {
    /// Listens on a loopback address that no other scenario uses. `stored`: a folder for one file. Errors: why this machine does not let us.
    pub async fn open(stored: &Path) -> Result<Dns, String> {
        let (socket, at) = listen().await?;
        let resolv_conf = stored.join("resolv.conf");
        std::fs::write(&resolv_conf, format!("nameserver {at}\noptions timeout:1 attempts:2\n")).expect("a file");
        let book = Book::default();
        let task = tokio::spawn(answer(socket, book.clone()));
        let dns = Dns { resolv_conf, book, task };
        let tried = Command::new("unshare").args(&dns.inside(&["true".to_owned()])[1..]).output();
        match tried {
            Ok(tried) if tried.status.success() => Ok(dns),
            Ok(tried) => Err(format!("no mount namespace: {}", String::from_utf8_lossy(&tried.stderr).trim())),
            Err(e) => Err(format!("unshare: {e}")),
        }
    }

    /// Who is behind a name from now on; nobody: the name is unknown.
    pub fn set(&self, name: &str, entries: &[Entry]) {
        let book = &mut self.book.lock().unwrap_or_else(PoisonError::into_inner).entries;
        match entries {
            [] => book.remove(name),
            _ => book.insert(name.to_owned(), entries.to_vec()),
        };
    }

    /// Has anybody asked for this name yet?
    pub fn was_asked(&self, name: &str) -> bool {
        self.book.lock().unwrap_or_else(PoisonError::into_inner).asked.contains(name)
    }

    pub fn addresses(&self, name: &str, addresses: &[IpAddr]) {
        self.set(name, &addresses.iter().copied().map(Entry::Address).collect::<Vec<_>>());
    }

    /// The same command where this server is the one that is asked.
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

async fn answer(socket: UdpSocket, book: Book) {
    let mut buffer = vec![0; DATAGRAM];
    loop {
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        let Ok(question) = Message::from_vec(&buffer[..length]) else { continue };
        let said = reply(question, &mut book.lock().unwrap_or_else(PoisonError::into_inner));
        if let Ok(bytes) = said.to_vec() {
            let _ = socket.send_to(&bytes, from).await;
        }
    }
}

fn reply(question: Message, book: &mut Pages) -> Message {
    let mut said = question.into_response();
    for query in said.queries.clone() {
        let name = query.name().to_ascii().trim_end_matches('.').to_ascii_lowercase();
        book.asked.insert(name.clone());
        let Some(entries) = book.entries.get(&name) else {
            said.metadata.response_code = ResponseCode::NXDomain;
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
        // Nobody may remember an answer that is true for a moment.
        said.answers.extend(data.map(|data| Record::from_rdata(query.name().clone(), 0, data)));
    }
    said
}
