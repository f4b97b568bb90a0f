//! Requests a tunnel from a proxy, by HTTP's CONNECT or by SOCKS5. The proxy resolves the server's name.

use super::Proxy;
use crate::byte_stream::ByteStream;
use crate::http_text::USER_AGENT;
use crate::server_origin::ServerOrigin;
use bytes::Bytes;
use futures_util::FutureExt;
use http::uri::Authority;
use http::{Request, StatusCode, Uri, header};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::rt::TokioIo;
use std::io::{Error, ErrorKind, Result};
use tower::ServiceExt;

type Stream = Box<dyn ByteStream>;

/// The maximum size of a response to CONNECT.
const HEAD_BYTES_MAX: usize = 8 << 10;

impl Proxy {
    /// Turns a connection to this proxy into one to `origin`.
    pub(crate) async fn tunnel(&self, stream: Stream, origin: &ServerOrigin) -> Result<Stream> {
        // An address may come from a label, which may hold a line break.
        let server = origin.address.parse().map_err(|_| Error::other("the address is not HOST:PORT"))?;
        if self.speaks_http() { self.connect(stream, server).await } else { self.socks(stream, server).await }
    }

    /// The `Tunnel` of `hyper-util` does not tell the status of a refusal, which the manual explains.
    async fn connect(&self, stream: Stream, server: Authority) -> Result<Stream> {
        let mut request = Request::connect(server.as_str()).header(header::HOST, server.as_str());
        for (name, value) in &self.settings.connect_headers {
            request = request.header(name, value.expose());
        }
        let mut request = request.body(Empty::<Bytes>::new()).map_err(Error::other)?;
        request.headers_mut().entry(header::USER_AGENT).or_insert(header::HeaderValue::from_static(USER_AGENT));
        self.authorize(request.headers_mut()).map_err(Error::other)?;

        let failed = |error| Error::other(format!("{error}; check that this is the port of an HTTP proxy"));
        // Some proxies recognise header names only in their canonical case.
        let mut options = http1::Builder::new();
        options.title_case_headers(true).max_buf_size(HEAD_BYTES_MAX);
        let (mut sender, connection) = options.handshake(TokioIo::new(stream)).await.map_err(failed)?;

        let upgraded = async {
            let response = sender.send_request(request).await.map_err(failed)?;
            if !response.status().is_success() {
                return Err(refusal(response.status()));
            }
            hyper::upgrade::on(response).await.map_err(failed)
        };
        let (tunnel, ()) = tokio::try_join!(upgraded, async { connection.with_upgrades().await.map_err(failed) })?;
        Ok(Box::new(TokioIo::new(tunnel)))
    }

    async fn socks(&self, stream: Stream, server: Authority) -> Result<Stream> {
        // The connection is open already, so the connector needs no address.
        let mut stream = Some(TokioIo::new(stream));
        let connector = tower::service_fn(move |_| std::future::ready(stream.take().ok_or(ErrorKind::NotConnected)));
        let mut socks = SocksV5::new(Uri::default(), connector);
        if let Some(credentials) = self.credentials().map_err(Error::other)? {
            let [Ok(user), Ok(password)] = credentials.map(String::from_utf8) else {
                return Err(Error::other("the user and the password of a SOCKS5 proxy must be UTF-8"));
            };
            socks = socks.with_auth(user, password);
        }

        let server =
            Uri::builder().scheme("http").authority(server).path_and_query("/").build().map_err(Error::other)?;
        let advice = "check that this is a SOCKS5 proxy, its user and password, and that it may reach this host";
        // Without the box, the compiler cannot prove that the future is `Send`.
        let tunnel = socks.oneshot(server).boxed().await;
        tunnel.map(TokioIo::into_inner).map_err(|error| Error::other(format!("{error}; {advice}")))
    }
}

fn refusal(status: StatusCode) -> Error {
    let advice = match status.as_u16() {
        407 => "check the proxy's user and password",
        500.. => "check that the proxy can reach this host",
        _ => "allow this host and port at the proxy, or add the host to `no_proxy`",
    };
    Error::other(format!("{status}; {advice}"))
}
