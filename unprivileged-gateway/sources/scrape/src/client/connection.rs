//! The state between scrapes of a target: an open connection without buffers, and the progress of the last request.

use super::FetchError;
use super::connection_limit::ConnectionSlot;
use futures_util::FutureExt;
use metrics::scrape::FailureReason;
use model::quantity::print_duration;
use net::connect::{ByteStream, Connection, Connector, Dialer, ServerOrigin, Step};
use net::proxy::Proxy;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

/// A connection that was idle for longer is not reused, because firewalls may have dropped it and the error would cost
/// a scrape.
const IDLE_MAX: Duration = Duration::from_secs(300);

pub(super) struct OpenConnection {
    pub(super) stream: Box<dyn ByteStream>,
    pub(super) link: Link,
    pub(super) slot: ConnectionSlot,
}

/// The peer of a connection, and the settings with which it was opened.
pub(super) struct Link {
    endpoint: ServerOrigin,
    peer: SocketAddr,
    opened: Instant,
    /// This is `None` for plain HTTP without a proxy, so that such a connection survives a change of the job's
    /// settings.
    connector: Option<Arc<Connector>>,
    generation: u64,
    /// Whether the address came from a name, which may later resolve differently. Most targets are IP addresses and
    /// skip that check.
    may_move: bool,
}

impl OpenConnection {
    pub(super) fn new(
        Connection { stream, peer, .. }: Connection,
        endpoint: &ServerOrigin,
        connector: &Arc<Connector>,
        dialer: &Dialer<'_>,
        slot: ConnectionSlot,
    ) -> OpenConnection {
        let connector = (endpoint.https || dialer.proxy().is_some()).then(|| connector.clone());
        let endpoint = endpoint.clone();
        let opened = Instant::now();
        let generation = dialer.generation();
        let may_move = !endpoint.is_ip() || dialer.proxy().is_some();
        OpenConnection { stream, link: Link { endpoint, peer, opened, connector, generation, may_move }, slot }
    }
}

/// The state between two requests to one target. Keep one per target, and pass it to each [`super::Client::get`].
#[derive(Default)]
pub struct TargetConnection {
    idle: Option<Box<(OpenConnection, Instant)>>,
    pub(super) step: RequestPhase,
    /// The last request failed, so the next one waits for one of the slots for failing targets.
    pub(super) failed: bool,
    /// The last body was too large for the shared memory budget.
    pub(super) is_large: bool,
    /// The credential of the request that is in progress.
    pub(super) authorization: Option<http::HeaderValue>,
    /// The proxy of the request that is in progress.
    pub(super) proxy: Option<Arc<Proxy>>,
    /// The address that was last connected to.
    pub(super) peer: Option<SocketAddr>,
}

impl TargetConnection {
    /// Returns the idle connection if it is still open, has the current settings, and the name still resolves to its
    /// peer.
    pub(super) async fn reuse(
        &mut self,
        endpoint: &ServerOrigin,
        connector: &Arc<Connector>,
        dialer: &Dialer<'_>,
    ) -> Option<OpenConnection> {
        let (mut open, since) = *self.idle.take()?;
        let link = &open.link;
        let has_same_settings = match &link.connector {
            Some(own) => Arc::ptr_eq(own, connector) && link.generation == dialer.generation(),
            None => dialer.proxy().is_none(),
        };
        self.step = RequestPhase::Connecting(Step::Resolve);
        let is_current = link.endpoint == *endpoint
            && has_same_settings
            && since.elapsed() < IDLE_MAX
            && (!link.may_move || dialer.leads_to(link.peer, link.opened.elapsed()).await);
        // An idle connection receives nothing, so EOF or any byte means that it is unusable.
        (is_current && open.stream.read(&mut [0]).now_or_never().is_none()).then_some(open)
    }

    /// Ends a request. If it went through a proxy, its error names the proxy.
    pub(super) fn name_proxy<T>(&mut self, result: Result<T, FetchError>) -> Result<T, FetchError> {
        match (self.proxy.take(), result) {
            (Some(proxy), Err(error)) if error.reason != FailureReason::Busy => {
                Err(FetchError { text: proxy.describe(&error.text), ..error })
            }
            (_, result) => result,
        }
    }

    pub(super) fn store_idle(&mut self, open: OpenConnection) {
        self.idle = Some(Box::new((open, Instant::now())));
    }

    /// Builds the error for a timeout. It names the phase, and whether the target or this gateway was the cause.
    pub(super) fn timeout_error(&self, timeout: Duration) -> FetchError {
        let reason = match self.step {
            // A target that failed last time stays down until a slot is free for a retry.
            RequestPhase::Queue if self.failed => FailureReason::Timeout,
            RequestPhase::Queue | RequestPhase::Budget => FailureReason::Busy,
            _ => FailureReason::Timeout,
        };
        FetchError::new(reason, format!("timed out after {}: {}", print_duration(timeout), self.step.missing()))
    }
}

/// The progress of a request, for the message of a timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RequestPhase {
    /// The request waits for a connection slot.
    #[default]
    Queue,
    Connecting(Step),
    /// The request is sent, and nothing has been received.
    Response,
    /// This many bytes of the body were received, before decompression.
    Body(u64),
    /// The request waits for capacity in the memory budget.
    Budget,
}

impl RequestPhase {
    fn missing(self) -> String {
        match self {
            RequestPhase::Queue => {
                "no connection slot was free because too many scrapes are in progress; raise the limit of open files"
                    .into()
            }
            RequestPhase::Connecting(step) => step.unfinished().into(),
            RequestPhase::Response => "connected, but received no response".into(),
            RequestPhase::Body(bytes) => format!("the response was incomplete after {bytes} bytes"),
            RequestPhase::Budget => "no space in the memory budget for the response; raise memory.budget".into(),
        }
    }
}
