//! The open connections of one [`super::HttpClient`].
//!
//! A connection leaves the pool at [`CONNECTION_AGE_MAX`], which also spreads the load behind a TCP load
//! balancer. Leaving the pool never interrupts a request: the socket closes when its last response has been read.

use crate::client_tls::Alpn;
use crate::connect::{Alert, CONNECTION_AGE_MAX, Connection, ServerOrigin};
use bytes::Bytes;
use futures_util::FutureExt;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The interval of HTTP/2 pings while a request waits for its response.
const PING_INTERVAL: Duration = Duration::from_secs(30);

pub(super) type Outgoing = Request<Full<Bytes>>;

#[derive(Default)]
pub(super) struct Pool(Arc<Mutex<Vec<Pooled>>>);

/// The properties of a connection.
pub(super) struct Link {
    pub(super) origin: ServerOrigin,
    pub(super) peer: SocketAddr,
    pub(super) opened: Instant,
    pub(super) alert: Alert,
    /// See [`crate::connect::Dialer::generation`].
    generation: u64,
}

pub(super) struct Pooled {
    pub(super) link: Arc<Link>,
    sender: Sender,
    used: Instant,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Pool {
    /// Begins HTTP on a new connection, and returns it for one request.
    pub(super) async fn add(
        &self,
        Connection { stream, peer, alert }: Connection,
        origin: ServerOrigin,
        generation: u64,
        alpn: Alpn,
    ) -> hyper::Result<Pooled> {
        let stream = TokioIo::new(stream);
        let opened = Instant::now();
        let link = Arc::new(Link { origin, peer, opened, alert, generation });
        let (sender, mut driver) = match alpn {
            Alpn::Http1 => {
                let (sender, driver) = http1::handshake(stream).await?;
                (Sender::Http1(sender), driver.boxed())
            }
            Alpn::Http2 => {
                let mut builder = http2::Builder::new(TokioExecutor::new());
                builder.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL);
                let (sender, driver) = builder.handshake(stream).await?;
                self.0.lock().push(Pooled { link: link.clone(), sender: Sender::Http2(sender.clone()), used: opened });
                (Sender::Http2(sender), driver.boxed())
            }
        };
        let pool = Arc::downgrade(&self.0);
        let own = link.clone();
        // The errors of a connection are reported by its requests.
        tokio::spawn(async move {
            let has_ended = timeout(CONNECTION_AGE_MAX, &mut driver).await.is_ok();
            if let Some(pool) = pool.upgrade() {
                Pool(pool).close(|link| std::ptr::eq(link, &*own));
            }
            if !has_ended {
                let _ = driver.await;
            }
        });
        Ok(Pooled { link, sender, used: opened })
    }

    /// Returns a ready connection. The most recently used one is preferred, so that surplus ones expire.
    pub(super) fn take(
        &self,
        origin: &ServerOrigin,
        peer: SocketAddr,
        generation: u64,
        idle_max: Duration,
    ) -> Option<Pooled> {
        let mut all = self.0.lock();
        let now = Instant::now();
        all.retain(|Pooled { link, used, .. }| now < link.opened + CONNECTION_AGE_MAX && now < *used + idle_max);
        let index = all.iter().rposition(|Pooled { link, sender, .. }| {
            (link.peer, link.generation) == (peer, generation) && link.origin == *origin && sender.is_ready()
        })?;
        let found = &mut all[index];
        found.used = now;
        Some(match &found.sender {
            Sender::Http1(_) => all.remove(index),
            Sender::Http2(sender) => {
                Pooled { link: found.link.clone(), sender: Sender::Http2(sender.clone()), used: now }
            }
        })
    }

    /// Sends a request. An HTTP/1 connection returns to the pool at once, and is ready when the body has been read.
    #[expect(clippy::result_large_err, reason = "hyper's error returns the request, so that it can be sent again")]
    pub(super) async fn send(
        &self,
        mut connection: Pooled,
        request: Outgoing,
    ) -> Result<Response<Incoming>, TrySendError<Outgoing>> {
        let response = match &mut connection.sender {
            Sender::Http1(sender) => sender.try_send_request(request).await?,
            Sender::Http2(sender) => return sender.try_send_request(request).await,
        };
        if connection.link.opened.elapsed() < CONNECTION_AGE_MAX {
            let mut all = self.0.lock();
            all.retain(|pooled| !matches!(&pooled.sender, Sender::Http1(sender) if sender.is_closed()));
            all.push(Pooled { used: Instant::now(), ..connection });
        }
        Ok(response)
    }

    pub(super) fn close(&self, is_chosen: impl Fn(&Link) -> bool) {
        self.0.lock().retain(|pooled| !is_chosen(&pooled.link));
    }

    /// Returns the addresses to which there are connections for a server.
    pub(super) fn peers(&self, origin: &ServerOrigin) -> Vec<SocketAddr> {
        let all = self.0.lock();
        let peers = all.iter().filter(|pooled| pooled.link.origin == *origin).map(|pooled| pooled.link.peer);
        peers.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
    }
}

impl Sender {
    fn is_ready(&self) -> bool {
        match self {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }
}
