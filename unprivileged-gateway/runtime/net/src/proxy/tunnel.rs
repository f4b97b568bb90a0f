//! Requests a tunnel from a proxy, by HTTP's CONNECT or by SOCKS5 (RFC 1928 and RFC 1929).
//!
//! The proxy resolves the server's name. No byte beyond its response is read, because that belongs to the server.

use super::Proxy;
use crate::byte_stream::ByteStream;
use crate::http_text::{USER_AGENT, one_line};
use crate::server_origin::ServerOrigin;
use http::{HeaderName, HeaderValue};
use std::io::{Error, Result};
use std::net::IpAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The maximum size of a response to CONNECT.
const HEAD_BYTES_MAX: usize = 8 << 10;
const CREDENTIALS_ADVICE: &str = "check the proxy's user and password";

impl Proxy {
    /// Turns a connection to this proxy into one to `origin`.
    pub(crate) async fn tunnel(&self, stream: &mut dyn ByteStream, origin: &ServerOrigin) -> Result<()> {
        if self.speaks_http() { self.connect(stream, &origin.address).await } else { self.socks(stream, origin).await }
    }

    async fn connect(&self, stream: &mut dyn ByteStream, address: &str) -> Result<()> {
        // An address may come from a label, which may hold a line break.
        address.parse::<http::uri::Authority>().map_err(|_| Error::other("the address is not HOST:PORT"))?;
        let mut headers = http::HeaderMap::new();
        for (name, value) in &self.settings.connect_headers {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.expose().as_bytes()).ok());
            let (name, value) = header.ok_or_else(|| Error::other(format!("the header {name:?} is not valid")))?;
            headers.append(name, value);
        }
        let mut request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n").into_bytes();
        headers.entry(http::header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
        self.authorize(&mut headers).map_err(Error::other)?;
        for (name, value) in &headers {
            // Some proxies recognise header names only in their canonical case.
            let words = name.as_str().split('-').map(|word| {
                let (first, rest) = word.split_at(word.len().min(1));
                first.to_ascii_uppercase() + rest
            });
            request.extend([words.collect::<Vec<_>>().join("-").as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        send(stream, &request).await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            if head.len() >= HEAD_BYTES_MAX {
                return Err(Error::other(
                    "the response header is too long; check that this is the port of an HTTP proxy",
                ));
            }
            head.push(stream.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let line = head.lines().next().unwrap_or_default();
        let advice = match line.split_whitespace().nth(1).and_then(|status| status.parse().ok()) {
            Some(200..=299) => return Ok(()),
            Some(407) => CREDENTIALS_ADVICE,
            Some(500..) => "check that the proxy can reach this host",
            _ => "allow this host and port at the proxy, or add the host to `no_proxy`",
        };
        // The line is masked before it is shortened, so that no part of a secret is left at its end.
        Err(Error::other(format!("{}; {advice}", one_line(self.mask().apply(line).as_bytes()))))
    }

    async fn socks(&self, stream: &mut dyn ByteStream, origin: &ServerOrigin) -> Result<()> {
        const ANONYMOUS: u8 = 0;
        const PASSWORD: u8 = 2;
        let credentials = self.credentials().map_err(Error::other)?;
        send(stream, if credentials.is_some() { &[5, 2, ANONYMOUS, PASSWORD] } else { &[5, 1, ANONYMOUS] }).await?;
        let rejected = || Error::other(format!("the proxy rejected the credentials; {CREDENTIALS_ADVICE}"));
        match (receive(stream).await?, credentials) {
            ([5, ANONYMOUS], _) => {}
            ([5, PASSWORD], Some([user, password])) => {
                send(stream, &[vec![1], with_length(&user)?, with_length(&password)?].concat()).await?;
                let [_, 0] = receive(stream).await? else { return Err(rejected()) };
            }
            ([5, _], _) => return Err(rejected()),
            _ => return Err(Error::other("the proxy does not support SOCKS5; check the scheme of the proxy's URL")),
        }
        let (host, port) = origin.host_and_port().map_err(Error::other)?;
        let (kind, host) = match host.parse() {
            Ok(IpAddr::V4(ip)) => (1, ip.octets().to_vec()),
            Ok(IpAddr::V6(ip)) => (4, ip.octets().to_vec()),
            Err(_) => (3, with_length(host.as_bytes())?),
        };
        send(stream, &[&[5, 1, 0, kind], &host[..], &port.to_be_bytes()].concat()).await?;
        let address_bytes = match receive(stream).await? {
            [_, 0, _, 1] => 4,
            [_, 0, _, 4] => 16,
            [_, 0, _, _] => stream.read_u8().await?.into(),
            [_, 2, ..] => return Err(Error::other("the proxy's rules forbid the connection")),
            [_, 3 | 4, ..] => return Err(Error::other("the proxy cannot reach the host")),
            [_, 5, ..] => return Err(Error::other("the host refused the connection")),
            [_, code, ..] => return Err(Error::other(format!("the proxy returned SOCKS5 error {code}"))),
        };
        stream.read_exact(&mut vec![0; address_bytes + 2]).await.map(drop)
    }
}

async fn send(stream: &mut dyn ByteStream, bytes: &[u8]) -> Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn receive<const N: usize>(stream: &mut dyn ByteStream) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn with_length(field: &[u8]) -> Result<Vec<u8>> {
    let too_long = |_| Error::other("SOCKS5 allows at most 255 bytes for a host, a user or a password");
    Ok([&[u8::try_from(field.len()).map_err(too_long)?], field].concat())
}
