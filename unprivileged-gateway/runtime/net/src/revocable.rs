//! A connection that fails once its client's certificate is no longer accepted.
//!
//! It lies beneath TLS, so it ends whatever runs above: requests on a connection that is kept alive, event streams and
//! upgraded connections. Limitation: it notices a revocation only while it is being read or written.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// The verifier of the newest `client_ca_file`, if the listener has one.
pub(crate) type Verifier = Option<Arc<dyn ClientCertVerifier>>;

pub struct Revocable<S> {
    socket: S,
    state: State,
}

enum State {
    /// The client has shown no certificate.
    Unwatched,
    Watched(Pin<Box<dyn Future<Output = ()> + Send + Sync>>),
    Revoked,
}

/// Resolves when a new verifier refuses a chain.
async fn until_refused(chain: Vec<CertificateDer<'static>>, mut verifiers: watch::Receiver<Verifier>) {
    while verifiers.changed().await.is_ok() {
        if let Some(verifier) = &*verifiers.borrow_and_update()
            && let Some((own, intermediates)) = chain.split_first()
            && let Err(error) = verifier.verify_client_cert(own, intermediates, UnixTime::now())
        {
            return tracing::info!(%error, "closing a connection whose certificate `client_ca_file` no longer accepts");
        }
    }
    // The listener has ended, and closes its connections itself.
    std::future::pending().await
}

impl<S> Revocable<S> {
    pub(crate) fn new(socket: S) -> Revocable<S> {
        Revocable { socket, state: State::Unwatched }
    }

    pub(crate) fn watch(&mut self, chain: Vec<CertificateDer<'static>>, verifiers: watch::Receiver<Verifier>) {
        self.state = State::Watched(Box::pin(until_refused(chain, verifiers)));
    }

    /// Returns the socket unless the certificate has been revoked. The task is woken when that happens.
    fn socket(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut S>>
    where
        S: Unpin,
    {
        if let State::Watched(refused) = &mut self.state
            && refused.as_mut().poll(context).is_ready()
        {
            self.state = State::Revoked;
        }
        if matches!(self.state, State::Revoked) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the client's certificate has been revoked"));
        }
        Ok(Pin::new(&mut self.socket))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.socket(context)?.poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.socket(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket(context)?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
