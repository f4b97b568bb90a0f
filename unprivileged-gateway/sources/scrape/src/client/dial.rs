//! Opens connections to targets with the connector of their job.
//!
//! A target whose name has several addresses stays with one of them while that works, because its counters would
//! otherwise jump between hosts. A redirect to another host gets no client certificate and no `server_name`.

use super::FetchError;
use super::connection::{RequestPhase, TargetConnection};
use discovery::Access;
use metrics::scrape::FailureReason;
use net::connect::{Cause, ConnectError, Connection, Connector, Dialer, Progress, Step};
use net::dns::{DnsResolver, Freshness};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The connectors of all jobs, by the address of their settings and by whether the host is the target's own.
pub(super) struct Connectors {
    names: DnsResolver,
    known: Mutex<HashMap<(usize, bool), CachedConnector>>,
}

/// The weak reference keeps the address of the settings from being reused while the entry exists.
type CachedConnector = (Weak<Access>, Arc<Connector>);

impl Connectors {
    pub(super) fn new(names: DnsResolver) -> Connectors {
        Connectors { names, known: Mutex::default() }
    }

    pub(super) fn get(&self, access: &Arc<Access>, same_host: bool) -> Arc<Connector> {
        let key = (Arc::as_ptr(access) as usize, same_host);
        let mut known = self.known.lock();
        if let Some((_, connector)) = known.get(&key) {
            return connector.clone();
        }
        let mut settings = access.connection.clone();
        if !same_host {
            settings.tls.cert = None;
            settings.tls.key = None;
            settings.tls.server_name = None;
        }
        let connector = Arc::new(Connector::new(settings, self.names.clone()));
        known.retain(|_, (owner, _)| owner.strong_count() > 0);
        known.insert(key, (Arc::downgrade(access), connector.clone()));
        connector
    }
}

pub(super) async fn dial(dialer: &Dialer<'_>, connection: &mut TargetConnection) -> Result<Connection, FetchError> {
    connection.step = RequestPhase::Connecting(Step::Resolve);
    let mut addresses = dialer.resolve(Freshness::Current).await?;
    if let Some(last) = addresses.iter().position(|address| Some(*address) == connection.peer) {
        addresses.rotate_left(last + usize::from(connection.failed));
    }
    let mut report = |progress| {
        if let Progress::Began(step, address) = progress {
            connection.step = RequestPhase::Connecting(step);
            connection.peer = Some(address);
        }
    };
    Ok(dialer.connect(&addresses, &mut report).await?)
}

impl From<ConnectError> for FetchError {
    fn from(ConnectError { cause, text }: ConnectError) -> FetchError {
        let reason = match cause {
            Cause::Name => FailureReason::Name,
            Cause::Unreachable | Cause::Proxy | Cause::CutOff => FailureReason::Connect,
            Cause::Tls => FailureReason::Tls,
        };
        FetchError::new(reason, text)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Client;
    use super::*;
    use discovery::{Settings, TargetDefaults};
    use model::labels::Labels;
    use std::net::SocketAddr;
    use std::sync::atomic::{AtomicU16, Ordering};
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Starts a target on `127.0.0.HOST` that responds with that number. Returns its port.
    async fn serve(host: u8, port: u16, status: Arc<AtomicU16>) -> u16 {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, host], port))).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let status = status.clone();
                tokio::spawn(async move {
                    while socket.read(&mut [0; 4096]).await.is_ok_and(|bytes| bytes > 0) {
                        let status = status.load(Ordering::Relaxed);
                        let response = format!("HTTP/1.1 {status} x\r\nContent-Length: 1\r\n\r\n{host}");
                        let _ = socket.write_all(response.as_bytes()).await;
                    }
                });
            }
        });
        port
    }

    #[tokio::test]
    async fn a_target_stays_with_one_address_until_that_fails_or_leaves_its_name() {
        let status = Arc::new(AtomicU16::new(200));
        let hosts = Arc::new(Mutex::new(Vec::new()));
        let port = serve(1, 0, status.clone()).await;
        serve(2, port, Arc::new(AtomicU16::new(200))).await;
        let current = hosts.clone();
        let names = DnsResolver::with(move |_, _| Ok(current.lock().clone()));
        let client = Client::new(store::budget::Budget::new(1 << 20), names);
        let settings = Settings::default();
        let labels = Labels::new([("__address__", &*format!("my_db:{port}"))]);
        let preset = TargetDefaults::new("t", &settings);
        let job = discovery::relabel::job("t", settings.clone(), preset, &Default::default(), [labels]);
        let mut connection = TargetConnection::default();
        for (step, (listed, first_status, seconds, expected)) in [
            (&[1, 2][..], 200, 0, "1"),
            (&[2, 1], 200, 30, "1"),
            (&[2, 1], 200, 400, "1"),
            (&[], 200, 30, "1"),
            (&[2], 200, 30, "2"),
            (&[1], 200, 30, "1"),
            (&[2], 503, 1, "status"),
            (&[2], 503, 1, "2"),
            (&[1], 503, 30, "status"),
            (&[1, 2], 503, 1, "2"),
        ]
        .into_iter()
        .enumerate()
        {
            *hosts.lock() = listed.iter().map(|host| SocketAddr::from(([127, 0, 0, *host], 0))).collect();
            status.store(first_status, Ordering::Relaxed);
            // The clock must run during a scrape, or it would jump to the timeout.
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(seconds)).await;
            tokio::time::resume();
            let result = client.get(&job.targets[0], &settings, "*/*", &mut connection).await;
            let found = result.map_or_else(
                |e| e.reason.name().into(),
                |response| String::from_utf8_lossy(&response.body).into_owned(),
            );
            assert_eq!(found, expected, "step {step}");
        }
    }
}
