#![forbid(unsafe_code)]
//! The load generator and the test servers. It sends numbered OTLP records, receives them behind the system under test,
//! and verifies that none is lost.
//!
//! [`payload`] builds requests, [`run`] sends them and writes the [`send_log`] (the "ledger"), [`sink`] simulates every
//! backend, and [`verify`] compares both sides. [`report`] does all this at increasing rates and charts the result.
//! [`in_cluster`] loads the replicas of a Helm release instead.
//! [`pod_logs`] writes files instead of sending. [`targets`] simulates scrape targets, [`kube`] an API server, and
//! [`link_emulation`] a lossy network. The crate shares no code with the gateway, so they cannot share a bug.

pub mod certificates;
pub mod in_cluster;
pub mod kube;
pub mod link_emulation;
pub mod payload;
pub mod pod_logs;
pub mod report;
pub mod run;
pub mod send_log;
pub mod sequence_set;
pub mod sink;
pub mod summary;
pub mod targets;
pub mod verify;
pub mod wire;

mod connection;
mod java_agent;
mod server;

use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::str::FromStr;
use std::time::Duration;

const RESPONSE_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Signal {
    Logs,
    Traces,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    None,
    Gzip,
    Zstd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Grpc,
    Http,
}

/// An endpoint such as `grpc://127.0.0.1:4317` or `http://127.0.0.1:4318`. Only loopback addresses are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub protocol: Protocol,
    pub address: SocketAddr,
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Endpoint, String> {
        let (protocol, rest) = match text.split_once("://") {
            Some(("grpc", rest)) => (Protocol::Grpc, rest),
            Some(("http", rest)) => (Protocol::Http, rest),
            _ => {
                return Err(format!(
                    "`{text}` is not a valid endpoint; write grpc://127.0.0.1:4317 or http://127.0.0.1:4318"
                ));
            }
        };
        let rest = rest.trim_end_matches('/').replace("localhost", "127.0.0.1");
        let address: SocketAddr = rest.parse().map_err(|_| format!("`{text}`: `{rest}` is not ADDRESS:PORT"))?;
        if !address.ip().is_loopback() {
            return Err(format!("`{text}` is not a loopback address; loadgen does not send to other machines"));
        }
        Ok(Endpoint { protocol, address })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.protocol == Protocol::Grpc { "grpc" } else { "http" };
        write!(f, "{scheme}://{}", self.address)
    }
}

/// Sends a blocking GET to a control port and returns the body. Fails on an I/O error or a status other than 200.
pub fn http_get(at: SocketAddr, path: &str) -> io::Result<Vec<u8>> {
    let mut socket = TcpStream::connect_timeout(&at, Duration::from_secs(5))?;
    socket.set_read_timeout(Some(Duration::from_secs(30)))?;
    write!(socket, "GET {path} HTTP/1.1\r\nhost: {at}\r\nconnection: close\r\n\r\n")?;
    let mut response = Vec::new();
    socket.take(RESPONSE_BYTES_MAX).read_to_end(&mut response)?;
    let end = response.windows(4).position(|w| w == b"\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    if !response.starts_with(b"HTTP/1.1 200") {
        let first = response.split(|b| *b == b'\r').next().unwrap_or(&[]);
        return Err(io::Error::other(String::from_utf8_lossy(first).into_owned()));
    }
    Ok(response.split_off(end + 4))
}
