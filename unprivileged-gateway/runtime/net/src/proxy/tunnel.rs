//! Requests a tunnel from a proxy, by HTTP's CONNECT or by SOCKS5. The proxy resolves the server's name.

use super::Proxy;
use crate::byte_stream::ByteStream;
use crate::server_origin::ServerOrigin;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use std::io::{Error, ErrorKind, Result};
use tower::{Service, ServiceExt};

type Stream = Box<dyn ByteStream>;

const ADVICE: &str =
    "check the proxy's user and password, and that it allows and can reach this host and port, or use `no_proxy`";

impl Proxy {
    /// Turns a connection to this proxy into one to `origin`.
    pub(crate) async fn tunnel(&self, stream: Stream, origin: &ServerOrigin) -> Result<Stream> {
        // An address may come from a label, which may hold a line break.
        let server = Uri::builder().scheme("http").authority(&*origin.address).path_and_query("/").build();
        let server = server.map_err(|_| Error::other("the address is not HOST:PORT"))?;

        let opened = if self.speaks_http() {
            self.http(connected(stream))?.oneshot(server).await.map_err(refused)
        } else {
            self.socks(connected(stream))?.oneshot(server).await.map_err(refused)
        };
        opened.map(TokioIo::into_inner)
    }

    fn http<C>(&self, connector: C) -> Result<Tunnel<C>> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.settings.connect_headers {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.expose().as_bytes()).ok());
            let (name, value) = header.ok_or_else(|| Error::other(format!("the header {name:?} is not valid")))?;
            headers.append(name, value);
        }
        self.authorize(&mut headers).map_err(Error::other)?;

        let tunnel = Tunnel::new(Uri::default(), connector);
        // Some proxies recognise a header's name only in its canonical case, which only `with_auth` writes.
        Ok(match headers.get(PROXY_AUTHORIZATION) {
            Some(credentials) if headers.len() == 1 => tunnel.with_auth(credentials.clone()),
            _ => tunnel.with_headers(headers),
        })
    }

    fn socks<C>(&self, connector: C) -> Result<SocksV5<C>> {
        let socks = SocksV5::new(Uri::default(), connector);
        let Some(credentials) = self.credentials().map_err(Error::other)? else { return Ok(socks) };
        let [Ok(user), Ok(password)] = credentials.map(String::from_utf8) else {
            return Err(Error::other("the user and the password of a SOCKS5 proxy must be UTF-8"));
        };
        Ok(socks.with_auth(user, password))
    }
}

/// Returns a connector that ignores its address, and hands out a connection that is open already.
fn connected(stream: Stream) -> impl Service<Uri, Response = TokioIo<Stream>, Error = Error, Future: Send + 'static> {
    let mut stream = Some(TokioIo::new(stream));
    tower::service_fn(move |_| std::future::ready(stream.take().ok_or(ErrorKind::NotConnected.into())))
}

fn refused(error: impl std::error::Error) -> Error {
    Error::other(format!("{error}; {ADVICE}"))
}
