//! Detects a server that rejects the handshake after the client has finished it.
//!
//! With TLS 1.3 the rejection of a client certificate arrives in place of the first response. The HTTP libraries report
//! it as a broken connection and lose the cause, so it is recorded below them.

use super::ByteStream;
use crate::client_tls::explain;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The description of a TLS alert that a connection received before any data.
#[derive(Clone, Default)]
pub struct Alert(Arc<OnceLock<String>>);

impl Alert {
    pub fn text(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }

    pub(super) fn watch<S: ByteStream>(&self, stream: S) -> Watched<S> {
        Watched { stream, alert: Some(self.clone()) }
    }
}

pub(super) struct Watched<S> {
    stream: S,
    /// This is cleared by the first read, because data shows that the server accepted the handshake.
    alert: Option<Alert>,
}

impl<S: ByteStream> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        let alert = self.alert.take();
        Poll::Ready(result.map_err(|error| {
            let Some(text) = explain(&error) else { return error };
            if let Some(alert) = &alert {
                let _ = alert.0.set(text.clone());
            }
            io::Error::other(text)
        }))
    }
}

impl<S: ByteStream> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        // The server closes the connection after its alert, so a write may fail before the alert has been read.
        // A closed connection always becomes readable, although the event loop may not know that yet.
        let is_closed = |error: &io::Error| matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
        if self.alert.is_some() && result.as_ref().is_err_and(is_closed) {
            ready!(self.poll_read(cx, &mut ReadBuf::new(&mut [0])))?;
        }
        Poll::Ready(result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::testing::Request;
    use crate::client_tls::{Alpn, TlsClient, TlsSettings};
    use openssl::ssl::{Ssl, SslContext, SslMethod, SslVerifyMode};
    use std::sync::mpsc;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn an_alert_is_found_although_a_write_fails_first() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (closed, has_closed) = mpsc::channel();
        std::thread::spawn(move || {
            let own = Request::server().self_signed();
            let mut context = SslContext::builder(SslMethod::tls_server()).unwrap();
            context.set_certificate(&own.certificate).and_then(|()| context.set_private_key(&own.key)).unwrap();
            context.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
            drop(Ssl::new(&context.build()).unwrap().accept(listener.accept().unwrap().0));
            closed.send(()).unwrap();
        });
        let client = TlsClient::new(TlsSettings { insecure: true, ..TlsSettings::default() }).unwrap();
        let alert = Alert::default();
        let mut stream = alert.watch(client.connect(socket, "a", Alpn::Http1).await.unwrap());
        // Blocking keeps the event loop from learning that the alert has arrived.
        has_closed.recv().unwrap();
        while stream.write_all(b"request").await.is_ok() {}
        assert!(alert.text().is_some_and(|text| text.contains("requires a client certificate")), "{:?}", alert.text());
    }
}
