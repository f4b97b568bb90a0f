//! The state between scrapes of a target: an open connection without buffers, and the progress of the last request.

use super::FetchError;
use super::connection_limit::ConnectionSlot;
use futures_util::FutureExt;
use model::quantity::print_duration;
use rustls::ClientConfig;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::Instant;

/// A connection that was idle for longer is closed rather than used: firewalls forget it, and a late error costs a scrape.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// A socket, with TLS around it or not.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Scheme, host and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostPort {
    pub(super) https: bool,
    /// `host:port`.
    pub(super) address: Arc<str>,
}

impl HostPort {
    /// The address, if it is one rather than a name.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.address.parse::<SocketAddr>().ok().map(|address| address.ip())
    }
}

/// `http://10.0.0.1:9100`.
impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.https { "https" } else { "http" }, self.address)
    }
}

/// An open connection.
pub(super) struct OpenConnection {
    pub(super) stream: Box<dyn ByteStream>,
    pub(super) endpoint: HostPort,
    /// The TLS settings it was opened with: renewed certificates require a new connection.
    pub(super) keys: Option<Arc<ClientConfig>>,
    pub(super) place: ConnectionSlot,
}

/// The state between two requests to one target. Keep one per target, and pass it to each [`super::Client::get`].
#[derive(Default)]
pub struct TargetConnection {
    idle: Option<Box<(OpenConnection, Instant)>>,
    pub(super) step: RequestPhase,
    /// The last request had no response: the next one waits for a slot of the failing targets.
    pub(super) failed: bool,
    /// The last body was too large for the shared memory budget.
    pub(super) is_large: bool,
    /// The credential of the request that is in progress.
    pub(super) authorization: Option<http::HeaderValue>,
}

impl TargetConnection {
    /// The idle connection, if it leads to this endpoint and is still open.
    pub(super) fn reuse(&mut self, endpoint: &HostPort, keys: Option<&Arc<ClientConfig>>) -> Option<OpenConnection> {
        let (mut open, since) = *self.idle.take()?;
        let same_keys = match (&open.keys, keys) {
            (None, None) => true,
            (Some(then), Some(now)) => Arc::ptr_eq(then, now),
            _ => false,
        };
        // An idle connection receives nothing: EOF or a byte means that it is unusable.
        let mut quiet = || open.stream.read(&mut [0]).now_or_never().is_none();
        (open.endpoint == *endpoint && same_keys && since.elapsed() < IDLE_MAX && quiet()).then_some(open)
    }

    pub(super) fn store_idle(&mut self, open: OpenConnection) {
        self.idle = Some(Box::new((open, Instant::now())));
    }

    /// The error for a timeout: whether the target or this gateway caused it, and in which phase.
    pub(super) fn timeout_error(&self, timeout: Duration) -> FetchError {
        let reason = match self.step {
            // A target that did not respond last time stays down until a slot is free to try again.
            RequestPhase::Queue if self.failed => "timeout",
            RequestPhase::Queue | RequestPhase::Budget => FetchError::BUSY,
            _ => "timeout",
        };
        FetchError::new(reason, format!("timed out after {}: {}", print_duration(timeout), self.step.missing()))
    }
}

/// The progress of a request, for the message of a timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RequestPhase {
    /// Waiting for a free connection of ours.
    #[default]
    Queue,
    Name,
    Connect,
    Handshake,
    /// Sent, and nothing received.
    Answer,
    /// This many bytes of the body were received, before decompression.
    Body(u64),
    /// Waiting for space in the memory budget.
    Budget,
}

impl RequestPhase {
    fn missing(self) -> String {
        match self {
            RequestPhase::Queue => {
                "no connection was free: too many others wait for their targets; raise the limit of open files".into()
            }
            RequestPhase::Name => "its name was not resolved".into(),
            RequestPhase::Connect => "no connection was made".into(),
            RequestPhase::Handshake => "the TLS handshake did not end".into(),
            RequestPhase::Answer => "connected, but no answer began".into(),
            RequestPhase::Body(bytes) => format!("the answer did not end: {bytes} bytes had come"),
            RequestPhase::Budget => "no space in the memory budget for the response; raise memory.budget".into(),
        }
    }
}
