//! Accepts connections, completes their TLS handshake and hands them to a [`Service`].
//!
//! Each has a task until its peer closes it, it reaches its maximum age, or the listener stops.

use super::ListenerContext;
use super::counters::Counters;
use super::limits::{Admitted, Limits};
use super::numbers::{ConnectionNumber, Numbered};
use net::tls;
use nix::sys::socket::{setsockopt, sockopt};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use telemetry::source::Source;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How long a connection over the limit may be idle before its single request.
pub(super) const BRIEF_IDLE: Duration = Duration::from_secs(2);
/// The timeout of a TLS handshake, and of the HTTP/2 preface.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(5);
/// How long requests in flight may take to finish once their connection begins to close.
pub(crate) const REPLACED_DRAIN: Duration = Duration::from_secs(30);
/// How long requests in flight may take to finish at shutdown. The gateway must exit within 5 s.
pub const DRAIN: Duration = Duration::from_secs(3);
/// The maximum connection age varies by this percentage in both directions, so that senders do not all reconnect at
/// once.
const AGE_JITTER_PERCENT: u64 = 10;
/// The delay after a failed accept, usually for lack of file descriptors. An immediate retry would spin the CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The idle time after which the kernel begins to check whether the peer of a connection still exists.
const KEEP_ALIVE_IDLE_SECONDS: u32 = 120;

/// A byte stream, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// The protocol of a section's listeners.
pub(crate) trait Service: Send + Sync + 'static {
    /// Returns the source of the listener whose address has this path in the configuration.
    fn source(key: &str) -> Source;

    /// Returns the protocols that TLS offers.
    fn alpn(source: Source) -> &'static [&'static [u8]];

    /// Reads what precedes the protocol and its TLS. Returns `false` if the connection is to be closed.
    fn open(
        &self,
        _socket: &mut TcpStream,
        _has_tls: bool,
        _connection: &mut Connection,
    ) -> impl Future<Output = bool> + Send {
        std::future::ready(true)
    }

    /// Serves a connection. It must begin to close at [`Connection::old_at`] and when the listener stops.
    fn serve(&self, stream: impl Stream, connection: Connection) -> impl Future<Output = ()> + Send;
}

pub(super) struct Port {
    /// During a reload, the socket is shared with the next listener.
    pub(super) socket: Arc<TcpListener>,
    pub(super) source: Source,
    pub(super) tls: Option<Arc<tls::Server>>,
    pub(super) max_age: Option<Duration>,
}

/// An accepted connection. It counts as open until it is dropped.
pub(crate) struct Connection {
    pub(crate) source: Source,
    pub(crate) admitted: Admitted,
    /// The address of the peer, or the one that a load balancer has named.
    pub(crate) sender: IpAddr,
    /// This is `None` if the connection has no maximum age.
    pub(crate) old_at: Option<Instant>,
    pub(crate) shared: ListenerContext,
    numbered: Option<Numbered>,
    /// Holds `None` until the listener stops, and then the time that requests in flight may still take.
    stop: watch::Receiver<Option<Duration>>,
}

impl Connection {
    pub(super) fn number(&self) -> Option<ConnectionNumber> {
        self.numbered.as_ref().map(|numbered| numbered.number)
    }

    /// Resolves when the listener stops.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stop = self.stop.clone();
        async move { drop(stop.wait_for(Option::is_some).await) }
    }

    /// Resolves when the connection has reached its maximum age.
    pub(crate) async fn aged(&self) {
        match self.old_at {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// Adds the sender to the list of problems.
    pub(crate) fn list_as_refused(&self, why: &str) {
        self.shared.refused_senders.note_connection(self.source, self.sender, why);
    }

    pub(crate) fn count_failed_handshake(&self) {
        self.shared.counters.rejected_connection(self.source, "handshake");
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.counters.connections(self.source, -1);
    }
}

/// Accepts connections until `stop` is signalled, then waits for requests in flight for at most the time in `stop`.
pub(super) async fn serve(
    port: Port,
    limits: Arc<Limits>,
    service: Arc<impl Service>,
    shared: ListenerContext,
    mut stop: watch::Receiver<Option<Duration>>,
) {
    let source = port.source;
    let counters: &dyn Counters = &*shared.counters;
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            // A sender that reconnects because of the stop must reach the listener that replaces this one.
            biased;
            _ = stop.wait_for(Option::is_some) => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = accept(&port, &limits, &shared.refused_senders) => accepted,
        };
        let (socket, admitted) = match accepted {
            Some(Ok(accepted)) => accepted,
            Some(Err(peer)) => {
                counters.rejected_connection(source, "too_many");
                shared.refused_senders.note_connection(source, peer, "it has too many; raise `max_connections`");
                continue;
            }
            None => continue,
        };
        // A *brief* connection is over the limit. It is counted as rejected, but still served for a short time.
        if admitted.is_brief {
            counters.rejected_connection(source, "over_limit");
        }

        let max_age = if admitted.is_brief { Some(BRIEF_IDLE) } else { port.max_age.map(jittered) };
        if max_age.is_none() {
            enable_keep_alive(&socket);
        }
        let old_at = max_age.map(|age| Instant::now() + age);
        counters.connections(source, 1);
        let numbered = number_connection(&socket, source, &shared);
        let connection = Connection {
            source,
            sender: admitted.peer,
            admitted,
            old_at,
            shared: shared.clone(),
            numbered,
            stop: stop.clone(),
        };
        connections.spawn(handshake_and_serve(socket, port.tls.clone(), service.clone(), connection));
    }

    drop(port.socket);
    let max_wait = stop.borrow().unwrap_or(DRAIN);
    let _ = timeout(max_wait, async { while connections.join_next().await.is_some() {} }).await;
}

/// Gives an OTLP connection the number by which its sender's process is found, if a probe is configured.
fn number_connection(socket: &TcpStream, source: Source, shared: &ListenerContext) -> Option<Numbered> {
    let numbers = shared.numbers.as_ref()?;
    if !matches!(source, Source::OtlpGrpc | Source::OtlpHttp) {
        return None;
    }
    Some(numbers.add(socket.peer_addr().ok()?, socket.local_addr().ok()?.port()))
}

/// Waits for the next connection. The error is the address of a peer that has too many.
async fn accept(
    port: &Port,
    limits: &Arc<Limits>,
    refused: &super::RefusedSenders,
) -> Option<Result<(TcpStream, Admitted), IpAddr>> {
    loop {
        let slot = limits.slot().await?;
        match port.socket.accept().await {
            Ok((socket, peer)) => {
                let _ = socket.set_nodelay(true);
                return Some(limits.admit(peer.ip(), slot).map(|admitted| (socket, admitted)).ok_or(peer.ip()));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection; retrying");
                refused.note_accept_failure(port.source, &error);
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn handshake_and_serve(
    mut socket: TcpStream,
    tls: Option<Arc<tls::Server>>,
    service: Arc<impl Service>,
    mut connection: Connection,
) {
    if !service.open(&mut socket, tls.is_some(), &mut connection).await {
        return connection.count_failed_handshake();
    }
    match tls {
        // The state of TLS has several kilobytes, which every connection would hold if this future were not boxed.
        Some(tls) => Box::pin(serve_with_tls(socket, tls, service, connection)).await,
        None => service.serve(socket, connection).await,
    }
}

async fn serve_with_tls(socket: TcpStream, tls: Arc<tls::Server>, service: Arc<impl Service>, connection: Connection) {
    // A health check closes its connection without having sent anything.
    let mut has_begun = false;
    let handshake = async {
        has_begun = socket.peek(&mut [0]).await.is_ok_and(|bytes| bytes > 0);
        tls.accept(socket).await
    };
    match timeout(HANDSHAKE, handshake).await {
        Ok(Ok(stream)) => service.serve(stream, connection).await,
        Ok(Err(error)) => {
            if let Some(cause) = connection.admitted.notices().handshake_failed(connection.sender, &error) {
                connection.list_as_refused(&format!("the TLS handshake has failed: {cause}"));
            } else if has_begun {
                connection.shared.refused_senders.note_abandoned_handshake(connection.source, connection.sender);
            }
            connection.count_failed_handshake();
        }
        Err(_) => connection.count_failed_handshake(),
    }
}

/// A device that is switched off does not close its connection, which would otherwise count against the limit forever.
fn enable_keep_alive(socket: &TcpStream) {
    let _ = setsockopt(socket, sockopt::KeepAlive, &true);
    let _ = setsockopt(socket, sockopt::TcpKeepIdle, &KEEP_ALIVE_IDLE_SECONDS);
}

fn jittered(age: Duration) -> Duration {
    let percent = 100 - AGE_JITTER_PERCENT + fastrand::u64(0..=2 * AGE_JITTER_PERCENT);
    age.saturating_mul(percent as u32) / 100
}
