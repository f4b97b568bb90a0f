//! The HTTP/1.1 listener of port 12345, with timeouts for clients that stop sending or reading.
//!
//! Connections beyond [`CONNECTIONS_MAX`] are refused. One that a node has upgraded no longer counts.

use crate::Admin;
use crate::connection::Connection;
use axum::Router;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use net::tls;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The maximum number of open connections, including event streams.
pub const CONNECTIONS_MAX: usize = 256;
/// The maximum size of the request line and headers.
pub const HEADER_BYTES_MAX: usize = 16 << 10;
/// The timeout for a TLS handshake and for a request's headers. It includes the idle time between requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write may stall before the connection is closed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long open requests may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after a failed `accept`. An immediate retry does not help when file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves until `shutdown`, then waits up to [`DRAIN_TIMEOUT`] for open requests. Event streams end immediately.
pub(super) async fn serve(
    admin: Admin,
    listener: TcpListener,
    tls: Option<Arc<tls::Server>>,
    shutdown: impl Future<Output = ()>,
) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let closed = admin.app.ended.clone();
    let mut connections = JoinSet::new();
    let mut shutdown = std::pin::pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            () = &mut shutdown => break,
            accepted = listener.accept() => accepted,
        };
        while connections.try_join_next().is_some() {}
        match (accepted, permits.clone().try_acquire_owned()) {
            (Ok((socket, peer)), Ok(permit)) => {
                connections.spawn(connection(admin.router.clone(), socket, tls.clone(), closed.clone(), permit));
                tracing::trace!(%peer, "accepted an admin connection");
            }
            (Ok((_, peer)), Err(_)) => {
                tracing::debug!(%peer, "refused an admin connection; {CONNECTIONS_MAX} are already open")
            }
            (Err(error), _) => {
                tracing::warn!(%error, "http.listen: failed to accept a connection");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
    drop(listener);
    closed.cancel();
    let _ = timeout(DRAIN_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

async fn connection(
    router: Router,
    socket: TcpStream,
    tls: Option<Arc<tls::Server>>,
    closed: CancellationToken,
    _permit: OwnedSemaphorePermit,
) {
    let (Ok(local), Ok(peer)) = (socket.local_addr(), socket.peer_addr()) else { return };
    // Send small responses without delay.
    let _ = socket.set_nodelay(true);
    let Some(tls) = tls else {
        return serve_connection(router, socket, Connection { local, peer, tls: false, certified: false }, closed)
            .await;
    };
    if let Ok(Ok(stream)) = timeout(REQUEST_TIMEOUT, tls.accept(socket)).await {
        let certified = stream.get_ref().1.peer_certificates().is_some_and(|chain| !chain.is_empty());
        serve_connection(router, stream, Connection { local, peer, tls: true, certified }, closed).await;
    }
}

pub(super) async fn serve_connection(
    router: Router,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    from: Connection,
    closed: CancellationToken,
) {
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(from);
        router.call(request)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT).max_buf_size(HEADER_BYTES_MAX);
    let connection = http.serve_connection(TokioIo::new(WriteTimeoutStream::new(stream)), service);
    let mut connection = std::pin::pin!(connection.with_upgrades());
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = closed.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::trace!(%error, "admin connection failed");
    }
}

/// A stream whose writes fail once the peer has read nothing for [`WRITE_TIMEOUT`].
struct WriteTimeoutStream<S> {
    stream: S,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeoutStream<S> {
    fn new(stream: S) -> WriteTimeoutStream<S> {
        WriteTimeoutStream { stream, stalled: None }
    }

    /// Starts the timer when a write is pending, and clears it when a write completes.
    fn evaluate<T>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let timer = self.stalled.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading")))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeoutStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.evaluate(context, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.evaluate(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.stream).poll_shutdown(context);
        self.evaluate(context, shut)
    }
}
