//! The common code of all listeners for pushed data: sockets, connection limits, TLS, authentication, and reading
//! bodies within the memory budget.
//!
//! A listener starts in two steps. [`bind`] does everything that can fail and accepts nothing, so a reload can still
//! fail as a whole. [`Bound::serve`] then accepts. A protocol implements [`Service`], or only [`http::Handler`] if it
//! runs on HTTP.
//!
//! Invariant: an address that stays across a reload is never closed, because the new listener takes over its socket.

pub(crate) mod auth;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod connection;
pub mod counters;
pub(crate) mod decompress;
pub(crate) mod errors;
pub(crate) mod header_timeout;
pub(crate) mod http;
mod http2_preface;
mod limits;
pub(crate) mod notices;
pub(crate) mod numbers;
pub(crate) mod refused_senders;
mod services;
pub(crate) mod sockets;
mod tenants;
mod threads;

pub use connection::DRAIN;
pub use http::KeepAlive;
pub use numbers::ConnectionNumbers;
pub use refused_senders::RefusedSenders;
pub use services::ListenerServices;
pub use threads::start_threads;

use component::Endpoint;
use config::{Access, Auth};
use connection::{Port, Service};
use counters::Counters;
use futures_util::future::BoxFuture;
use limits::Limits;
use net::bind::{BindError, raise_limit};
use net::tls;
use sockets::Sockets;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use store::budget::Budget;
use telemetry::source::Source;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The state that all listeners of a process share. It is kept across reloads.
#[derive(Clone)]
pub struct ListenerContext {
    pub(crate) budget: Budget,
    pub(crate) counters: Arc<dyn Counters>,
    pub keep_alive: KeepAlive,
    /// This is `None` if no probe is configured.
    pub numbers: Option<ConnectionNumbers>,
    pub refused_senders: RefusedSenders,
    pub(crate) sockets: Sockets,
}

impl ListenerContext {
    pub fn new(budget: Budget, counters: Arc<dyn Counters>) -> ListenerContext {
        ListenerContext {
            budget,
            counters,
            keep_alive: KeepAlive::default(),
            numbers: None,
            refused_senders: RefusedSenders::default(),
            sockets: Sockets::default(),
        }
    }
}

/// An address that is listened on. It differs from the configured one if that has port 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalAddress {
    pub source: Source,
    pub address: SocketAddr,
    pub is_tls: bool,
    pub is_udp: bool,
}

impl LocalAddress {
    pub fn find(all: &[LocalAddress], source: Source) -> Option<LocalAddress> {
        all.iter().find(|local| local.source == source).copied()
    }

    pub fn url(&self) -> String {
        format!("{}://{}", if self.is_tls { "https" } else { "http" }, self.address)
    }

    pub(crate) fn endpoint(&self, url: String, label: &'static str) -> Endpoint {
        Endpoint { source: self.source, address: self.address, url, label, remark: "" }
    }
}

/// Resolves when a listener must stop. The value is the grace period for its requests in flight.
pub type Stop = BoxFuture<'static, Duration>;

/// Listeners that are open but not yet served. Connections wait in the kernel meanwhile.
pub struct Bound {
    pub addresses: Vec<LocalAddress>,
    serve: Box<dyn FnOnce(Stop) -> BoxFuture<'static, ()> + Send>,
}

impl Bound {
    pub fn new<F: Future<Output = ()> + Send + 'static>(
        addresses: Vec<LocalAddress>,
        serve: impl FnOnce(Stop) -> F + Send + 'static,
    ) -> Bound {
        Bound { addresses, serve: Box::new(|stop| Box::pin(serve(stop))) }
    }

    /// Like [`Bound::new`], but serves on a thread of its own, which calls `on_idle` before it waits for events.
    pub(crate) fn on_thread<F: Future<Output = ()> + 'static>(
        addresses: Vec<LocalAddress>,
        name: &'static str,
        on_idle: impl Fn() + Send + Sync + 'static,
        serve: impl FnOnce(Stop) -> F + Send + 'static,
    ) -> Bound {
        Bound::new(addresses, move |stop| threads::run_on_thread(name, on_idle, || serve(stop)))
    }

    /// Accepts until `stop` resolves, and then lets the requests in flight finish.
    pub fn serve(self, stop: Stop) -> BoxFuture<'static, ()> {
        (self.serve)(stop)
    }
}

/// Opens the listeners of a section for HTTP; see [`bind_tcp`].
pub(crate) fn bind<S: Service>(
    receiver: &config::Receiver<'_>,
    shared: &ListenerContext,
    service: S,
) -> Result<Bound, BindError> {
    let max_age = Some(receiver.max_connection_age);
    bind_tcp(&receiver.access, &receiver.addresses, receiver.max_connections, max_age, shared, service)
}

/// Opens the TCP listeners of one section, which share its limits. It must run inside a tokio runtime. Connections
/// without a maximum age stay open until their peer closes them or stops responding to keep-alive probes.
///
/// Fails if a port is in use, a certificate cannot be loaded, or the section would accept unauthenticated clients by
/// accident.
pub(crate) fn bind_tcp<S: Service>(
    access: &Access<'_>,
    configured: &[(&str, SocketAddr)],
    max_connections: u32,
    max_age: Option<Duration>,
    shared: &ListenerContext,
    service: S,
) -> Result<Bound, BindError> {
    let section = access.section.to_string();
    let files = access.tls;
    if *access.auth == Auth::Mtls && files.is_none_or(|files| files.client_ca_file.is_none()) {
        return Err(BindError::NoClientCa { section });
    }
    let mut ports = Vec::new();
    let mut addresses = Vec::new();
    for &(key, address) in configured {
        if *access.auth == Auth::Unset && !address.ip().to_canonical().is_loopback() {
            return Err(BindError::Unprotected { section, key: key.to_owned(), address });
        }
        let source = S::source(key);
        let tls = files.map(|files| tls::Server::load(files, S::alpn(source))).transpose()?;
        let socket = shared.sockets.open(key, address)?;
        let address =
            socket.local_addr().map_err(|source| BindError::Failed { key: key.to_owned(), address, source })?;
        addresses.push(LocalAddress { source, address, is_tls: tls.is_some(), is_udp: false });
        ports.push(Port { socket, source, tls, max_age });
    }
    // The other half of the descriptors is for the WAL, scraping and destinations.
    let max_connections = u64::from(max_connections).min(raise_limit() / 2) as usize;
    let limits = Limits::new(section, max_connections, shared.budget.limit());
    let service = Arc::new(service);
    let shared = shared.clone();
    Ok(Bound::new(addresses, async move |stop: Stop| {
        let (stopping, stopped) = watch::channel(None);
        let mut watchers = JoinSet::new();
        let mut listeners = JoinSet::new();
        for port in ports {
            if let Some(tls) = port.tls.clone() {
                watchers.spawn(tls.watch());
            }
            listeners.spawn(connection::serve(port, limits.clone(), service.clone(), shared.clone(), stopped.clone()));
        }
        tokio::select! {
            grace = stop => drop(stopping.send_replace(Some(grace))),
            // The supervisor starts the section again if one of its ports has failed.
            Some(_) = listeners.join_next() => return,
        }
        while listeners.join_next().await.is_some() {}
    }))
}
