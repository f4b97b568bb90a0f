//! What stays of a conversation with a target: an open connection without buffers, and how far the last question came.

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
    /// With which it was opened: renewed certificates require a new connection.
    pub(super) keys: Option<Arc<ClientConfig>>,
    pub(super) place: ConnectionSlot,
}

/// What stays between two questions to one target. Keep one a target, and hand it to each [`super::Client::get`].
#[derive(Default)]
pub struct TargetConnection {
    idle: Option<Box<(OpenConnection, Instant)>>,
    pub(super) step: RequestPhase,
    /// The last question had no answer: the next one waits in the line of the ailing.
    pub(super) failed: bool,
    /// The last body was too large for the shared memory budget.
    pub(super) is_large: bool,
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
        // An idle connection receives nothing: an end or a byte means that it is no good.
        let mut quiet = || open.stream.read(&mut [0]).now_or_never().is_none();
        (open.endpoint == *endpoint && same_keys && since.elapsed() < IDLE_MAX && quiet()).then_some(open)
    }

    pub(super) fn store_idle(&mut self, open: OpenConnection) {
        self.idle = Some(Box::new((open, Instant::now())));
    }

    /// The time is up: who is to blame, and what was missing.
    pub(super) fn timeout_error(&self, timeout: Duration) -> FetchError {
        let reason = match self.step {
            // A target that did not respond last time stays down until a slot is free to try again.
            RequestPhase::Queue if self.failed => "timeout",
            RequestPhase::Queue | RequestPhase::Room => FetchError::BUSY,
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
    /// Sent, and nothing has come.
    Answer,
    /// So many bytes of the body have come, before decompression.
    Body(u64),
    /// The memory budget has no room for more.
    Room,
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
            RequestPhase::Room => "no room in the memory budget for the answer; raise memory.budget".into(),
        }
    }
}
