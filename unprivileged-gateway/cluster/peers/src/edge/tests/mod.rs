//! Tests edge and core in one process over loopback, and each of them against a peer that violates the protocol.

mod exactly_once;
mod fuzz;
mod hand_over;
mod hostile;
mod max_age;
mod narrow_link;
mod renewal;
mod slow_path;

use super::receive::{Listener, Parts};
use config::{Config, EdgeReceiver, FakeEnvironment, Request, load};
use loadgen::certificates::{CertificateAuthority, Pair};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Storage;
use store::budget::Budget;
use store::intake::IncomingFrame;
use telemetry::Telemetry;
use telemetry::source::Source;
use testkit::eventually_async;
use tokio_util::sync::{CancellationToken, DropGuard};
use wal::Frame;

/// No passing test takes this long.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Frames are offered by this many addresses in turn.
const SENDERS: u32 = 8;

/// Returns the accepting and the connecting end of a QUIC connection with the settings of core and edge.
pub(crate) async fn connected_pair() -> (quinn::Connection, quinn::Connection) {
    use crate::{cluster_auth, transport, wire};
    let server = transport::server(cluster_auth::server().unwrap()).unwrap();
    let server = quinn::Endpoint::server(server, SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = server.local_addr().unwrap();
    let client = transport::client(cluster_auth::client(wire::QUERY_ALPN).unwrap(), Default::default()).unwrap();
    let connecting = transport::outgoing(address).unwrap().connect_with(client, address, cluster_auth::ANY_NAME);
    let (accepted, connected) = tokio::join!(async { server.accept().await.unwrap().await }, connecting.unwrap());
    (accepted.unwrap(), connected.unwrap())
}

/// The certificates and directories of one test.
struct TestSetup {
    dir: tempfile::TempDir,
    authority: CertificateAuthority,
    /// The number of shards of the gateways that are opened from now on.
    shards: usize,
}

/// A gateway without listeners and web UI.
struct Gateway {
    storage: Storage,
    telemetry: Telemetry,
    config: Config,
    stop: DropGuard,
}

impl TestSetup {
    fn new() -> TestSetup {
        let dir = tempfile::tempdir().expect("the directory is created");
        let authority = CertificateAuthority::new(&dir.path().join("tls")).expect("the CA is created");
        TestSetup { authority, dir, shards: 1 }
    }

    fn pair(&self, name: &str) -> Pair {
        self.authority.issue(name, &[&format!("{name}.example"), "127.0.0.1"]).expect("the certificate is issued")
    }

    fn open(&self, name: &str, more: &str) -> Gateway {
        let file = self.dir.path().join(format!("{name}.yaml"));
        let mut text = format!("node: {{ name: {name} }}\n");
        let path = self.dir.path().join(name);
        let _ = writeln!(text, "storage: {{ path: '{}', max: 64MiB, shards: {} }}", path.display(), self.shards);
        text.push_str(more);
        std::fs::write(&file, text).expect("the configuration is written");
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        let telemetry = Telemetry::new();
        let storage = Storage::open(&config, telemetry.clone()).expect("the store opens");
        Gateway { storage, telemetry, config, stop: CancellationToken::new().drop_guard() }
    }

    /// Starts a core on `port`, or on any port for 0.
    fn core(&self, port: u16) -> (Gateway, SocketAddr, tokio::task::JoinHandle<()>) {
        self.core_with(port, 32 << 20, |_| {})
    }

    fn core_with(
        &self,
        port: u16,
        budget: u64,
        change: impl FnOnce(&mut EdgeReceiver),
    ) -> (Gateway, SocketAddr, tokio::task::JoinHandle<()>) {
        let Pair { cert, key } = self.pair("core");
        let ca = self.authority.ca();
        let cert = cert.display();
        let key = key.display();
        let ca = ca.display();
        let tls = format!("tls: {{ cert_file: '{cert}', key_file: '{key}', client_ca_file: '{ca}' }}");
        // The unreachable destination accepts every signal, so nothing is ever deleted.
        let sends = "send:\n  edge: { next: { endpoint: 'nowhere.invalid:1', tls: { cert_file: x, key_file: x } } }";
        let core = self.open("core", &format!("receive:\n  edge: {{ listen: '127.0.0.1:{port}', {tls} }}\n{sends}\n"));
        let mut edge = core.config.receive.edge.clone().expect("receive.edge is configured");
        change(&mut edge);
        let parts = Parts {
            intake: &core.storage.intake,
            telemetry: &core.telemetry,
            budget: &Budget::new(budget),
            queries: &Default::default(),
            storage: &core.config.storage.path,
            name: "core",
        };
        let listener = super::receive::Binder::default().bind(&edge, &parts).unwrap_or_else(|e| panic!("{e}"));
        let address = listener.local_addr().expect("the listener is bound");
        let task = tokio::spawn(listener.serve(core.stop.token().clone()));
        (core, address, task)
    }

    fn edge(&self, name: &str, core: SocketAddr) -> Gateway {
        self.edge_with(name, core, "")
    }

    /// `settings` are further keys of the destination, in flow form.
    fn edge_with(&self, name: &str, core: SocketAddr, settings: &str) -> Gateway {
        let Pair { cert, key } = self.pair(name);
        let cert = cert.display().to_string();
        let key = key.display().to_string();
        let ca = self.authority.ca();
        let tls = format!("tls: {{ ca_file: '{}', cert_file: '{cert}', key_file: '{key}' }}", ca.display());
        self.open(name, &format!("send:\n  edge:\n    core: {{ endpoint: '{core}', {tls}, {settings} }}\n"))
    }
}

impl Gateway {
    /// Starts the sender threads, which run until `stop` is set.
    fn send(&self) -> Vec<std::thread::JoinHandle<()>> {
        use component::Component;
        let quic = super::send::Quic { queries: Default::default(), telemetry: self.storage.store.telemetry().clone() };
        let services =
            super::send::EdgeServices { store: self.storage.store.clone(), transport: std::sync::Arc::new(quic) };
        let prepare =
            |settings: super::send::EdgeSettings| settings.prepare(&services, self.stop.token()).unwrap().tasks;
        super::send::EdgeSettings::all(&self.config).flat_map(prepare).map(component::Task::spawn_thread).collect()
    }

    async fn offer(&self, signal: Signal, n: u32, body: Vec<u8>) {
        let kind = match signal {
            Signal::Logs => FrameKind::OtlpLogs,
            Signal::Traces => FrameKind::OtlpTraces,
            Signal::Metrics => FrameKind::Series,
            Signal::Profiles => FrameKind::Pprof,
        };
        let intake_meta = IntakeMetadata {
            received_at: n.into(),
            peer: format!("10.0.0.{}", n % SENDERS),
            ..IntakeMetadata::default()
        };
        let body = vec![body.into()];
        let frame = IncomingFrame { signal, kind, items: n, intake_meta, body, source: Source::OtlpGrpc, origin: None };
        self.storage.intake.append_and_sync(frame).await.unwrap_or_else(|e| panic!("{e}"));
    }

    /// Returns all frames in the WAL of a signal.
    fn frames(&self, signal: Signal) -> Vec<Frame> {
        let mut reader = self.storage.store.log(signal).expect("the signal has a WAL").log.reader(0);
        let mut frames = Vec::new();
        loop {
            let batch = reader.read(1 << 20).expect("the WAL is readable");
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return frames;
            }
            frames.extend(batch.frames);
        }
    }

    /// Asserts that the frames `1..=last` of a gateway with shards are here once, those of each sender in order.
    fn assert_holds_in_order(&self, signal: Signal, last: u32) {
        let mut held: Vec<u32> = self.frames(signal).iter().map(|frame| frame.items).collect();
        let mut sent: Vec<u32> = (1..=last).collect();
        for frames in [&mut held, &mut sent] {
            frames.sort_by_key(|n| n % SENDERS);
        }
        assert_eq!(held, sent, "{signal}");
    }

    fn ledger(&self, signal: Signal) -> telemetry::LedgerSnapshot {
        let log = self.storage.store.log(signal).expect("the signal has a WAL");
        log.ledgers()
            .values()
            .next()
            .expect("the signal has a destination")
            .snapshot(self.storage.store.shards(signal), &Default::default())
    }

    fn last_error(&self, signal: Signal) -> String {
        let log = self.storage.store.log(signal).expect("the signal has a WAL");
        let health = log.ledgers().values().next().expect("the signal has a destination").health();
        health.last_error.map(|e| e.text).unwrap_or_default()
    }

    fn refused(&self, reason: &str) -> u64 {
        self.telemetry.edges().refused_by_reason().get(reason).copied().unwrap_or_default()
    }

    async fn end(self, threads: Vec<std::thread::JoinHandle<()>>) {
        self.stop.token().cancel();
        let storage = self.storage;
        let closed = tokio::task::spawn_blocking(move || {
            for t in threads {
                t.join().expect("the sender stops cleanly");
            }
            storage.close();
        });
        closed.await.expect("the store closes");
    }
}

/// Returns a deterministic, compressible body for frame `n`.
fn body(n: u32, bytes: usize) -> Vec<u8> {
    (0..bytes as u32).map(|i| (i / 64).wrapping_mul(2_654_435_761).wrapping_add(n) as u8).collect()
}
