//! The admin server on a loopback socket, with a fake store.

mod authorization;
mod members;
mod parameters;
mod profiles;
mod responses;
mod stored;
mod streams;
mod targets;

use super::*;
use config::Auth;
use model::signal::Signal;
use peers::cluster::Cluster;
use std::net::SocketAddr;
use std::sync::Mutex;
use telemetry::source::Source;
use telemetry::{
    BacklogTotals, Condition, Destination, DestinationInfo, DestinationState, DestinationStatus, ExportProtocol,
    FinishedRecords, LogStatus, Ready, RecordsAndBytes, Waiting,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A store with one WAL and one destination that has sent seven of ten records.
struct FakeStatus {
    destination: Arc<Destination>,
    why: Mutex<Vec<String>>,
    closed: Mutex<Option<String>>,
}

impl StatusSource for FakeStatus {
    fn snapshot(&self) -> StatusSnapshot {
        let waiting = Waiting { records: 2, bytes: 500, oldest_age_s: 1.5 };
        let ledger = self.destination.read(Signal::Logs, || BacklogTotals { accepted: 10, waiting });
        let destination = DestinationStatus {
            info: self.destination.info().clone(),
            configured: true,
            state: DestinationState::Ok,
            last_error: None,
            next_try_ms: None,
            ledgers: vec![ledger],
            condition: Condition::default(),
        };
        let closed = self.closed.lock().unwrap().clone();
        let log = LogStatus { name: "logs", served: true, bytes: 4096, segments: 2, closed, ..LogStatus::default() };
        StatusSnapshot {
            ready: Ready { why: self.why.lock().unwrap().clone(), notes: Vec::new() },
            logs: vec![log],
            destinations: vec![destination],
            ..StatusSnapshot::default()
        }
    }
}

pub(super) struct TestAdmin {
    pub(super) app: Arc<App>,
    address: SocketAddr,
    telemetry: Telemetry,
    view: View,
    fake: Arc<FakeStatus>,
    /// The directory of the token.
    storage: tempfile::TempDir,
    /// The server stops when this is dropped.
    _open: oneshot::Sender<()>,
    closed: tokio::task::JoinHandle<()>,
}

fn config_status() -> crate::reloads::ConfigStatus {
    let active = api::ActiveConfig { yaml: "node: {}\n".to_owned(), ..Default::default() };
    ConfigStatus { active, ..Default::default() }
}

pub(super) async fn fixture() -> TestAdmin {
    fixture_with(Http::default(), Arc::new(NoWalAdmin)).await
}

async fn fixture_with(http: Http, wal: Arc<dyn WalAdmin>) -> TestAdmin {
    fixture_on("127.0.0.1:0", http, wal, None).await
}

async fn fixture_on(listen: &str, http: Http, wal: Arc<dyn WalAdmin>, tls: Option<Arc<tls::Server>>) -> TestAdmin {
    let listener = TcpListener::bind(listen).await.unwrap();
    fixture_of(Cluster::alone("n1", SocketAddr::from(([127, 0, 0, 1], 12345))), listener, http, wal, tls)
}

fn fixture_of(
    cluster: Cluster,
    listener: TcpListener,
    http: Http,
    wal: Arc<dyn WalAdmin>,
    tls: Option<Arc<tls::Server>>,
) -> TestAdmin {
    let telemetry = Telemetry::new();
    telemetry.accepted(Source::OtlpGrpc, Signal::Logs, 10, 4000);
    telemetry.refused(Source::OtlpHttp, Signal::Logs, "full", 3);
    let destination = telemetry.register(DestinationInfo {
        kind: "loki".to_owned(),
        name: "logs".to_owned(),
        wire: ExportProtocol::LokiPush,
        signals: vec![Signal::Logs],
        url: "http://127.0.0.1:3100".to_owned(),
        host: "127.0.0.1:3100".to_owned(),
        tenant: String::new(),
        ..DestinationInfo::default()
    });
    let quarantined = [("line_too_long", RecordsAndBytes { records: 1, bytes: 9 })];
    let settled = FinishedRecords { sent: 7, sent_bytes: 700, quarantined: &quarantined, ..FinishedRecords::default() };
    destination.record_finished(Signal::Logs, &settled, || ());
    let fake = Arc::new(FakeStatus { destination, why: Mutex::default(), closed: Mutex::default() });
    let view = View::new(1 << 20, Duration::from_secs(900));
    let storage = tempfile::tempdir().unwrap();
    std::fs::write(storage.path().join(TOKEN_FILE), TOKEN).unwrap();
    let admin = Admin::new(AdminContext {
        pods: Default::default(),
        telemetry: telemetry.clone(),
        status: fake.clone(),
        view: Some(view.clone()),
        searcher: Searcher::default(),
        probe: None,
        targets: targets::fake(),
        cluster,
        queries: Default::default(),
        orphans: peers::leave::OrphanedLogs::open(std::path::Path::new("/nonexistent"), std::time::Duration::MAX),
        wal,
        node: NodeInfo { name: "n1".to_owned(), id: "ab".repeat(16), role: "node" },
        reloads: ReloadHandle::new(config_status()).0,
        http,
        token: Arc::new(GeneratedToken::open(storage.path()).unwrap()),
        leave: LeaveSignal::default(),
    });
    let address = listener.local_addr().unwrap();
    let (open, closing) = oneshot::channel::<()>();
    let app = admin.app.clone();
    let closed = tokio::spawn(admin.serve(listener, tls, async {
        let _ = closing.await;
    }));
    TestAdmin { app, address, telemetry, view, fake, storage, _open: open, closed }
}

#[derive(Debug)]
struct Reply {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Reply {
    fn of(bytes: &[u8]) -> Reply {
        let end = bytes.windows(4).position(|window| window == b"\r\n\r\n").expect("complete response headers");
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
        Reply { status, head, body: bytes[end + 4..].to_vec() }
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .skip(1)
            .filter_map(|line| line.split_once(": "))
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value)
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("invalid JSON: {}", self.text()))
    }
}

impl TestAdmin {
    /// Sends raw bytes and reads until the server closes the connection.
    async fn raw(&self, request: &[u8]) -> Vec<u8> {
        let mut socket = TcpStream::connect(self.address).await.unwrap();
        socket.write_all(request).await.unwrap();
        let mut response = Vec::new();
        // The server may reset the connection after it rejects a request, so keep what was read.
        let _ = socket.read_to_end(&mut response).await;
        response
    }

    async fn send_request(&self, line: &str, headers: &[&str]) -> Reply {
        let mut request = format!("{line} HTTP/1.1\r\nConnection: close\r\n");
        if !headers.iter().any(|header| header.to_ascii_lowercase().starts_with("host:")) {
            request += &format!("Host: {}\r\n", self.address);
        }
        for header in headers {
            request += &format!("{header}\r\n");
        }
        Reply::of(&self.raw(format!("{request}\r\n").as_bytes()).await)
    }

    /// Submits the sign-in form.
    async fn sign_in(&self, token: &str, header: &str) -> Reply {
        let form = format!("token={token}");
        let head = format!("Host: localhost\r\nConnection: close\r\nContent-Length: {}\r\n{header}", form.len());
        Reply::of(&self.raw(format!("POST / HTTP/1.1\r\n{head}\r\n\r\n{form}").as_bytes()).await)
    }

    /// Signs in, and returns the header that a browser would then send.
    async fn session(&self, token: &str) -> String {
        let reply = self.sign_in(token, "Origin: null").await;
        assert_eq!((reply.status, reply.header("location")), (303, Some("./")));
        format!("Cookie: {}", reply.header("set-cookie").unwrap().split(';').next().unwrap())
    }

    /// Sends a GET request with the token.
    async fn get(&self, path: &str) -> Reply {
        self.send_request(&format!("GET {path}"), &[&format!("Authorization: Bearer {TOKEN}")]).await
    }
}
