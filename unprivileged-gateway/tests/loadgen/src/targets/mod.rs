//! Simulates thousands of scrape targets in one process, each with its own address.
//!
//! One listener serves all of 127.0.0.0/8 (Linux only), and the destination address selects the target: [`generated`]
//! or from a [`script`]. Requests are recorded, so lateness is measured outside the scraper.

pub mod generated;
pub mod script;

mod requests;

pub use requests::{Report, Scraper};

use crate::server::{accept_loop, query_parameter};
use bytes::Bytes;
use generated::BodyTemplate;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use requests::RequestLog;
use script::Script;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// The maximum number of generated targets. Their range, 127.16.0.0 to 127.31.255.255, has room for many more.
pub const COUNT_MAX: usize = 100_000;
/// The listen backlog is large, because a starting scraper opens many connections at once.
const BACKLOG: u32 = 4_096;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The port of all targets. 0 picks a free port.
    pub port: u16,
    /// The number of generated targets.
    pub count: usize,
    /// The number of series per generated target.
    pub series: usize,
    /// Compress generated bodies for a client that accepts gzip, as client libraries do.
    pub gzip: bool,
    pub scripts: Vec<Script>,
    /// The address that serves `GET /report?interval_ms=10000` and `POST /reset`.
    pub control: Option<SocketAddr>,
}

struct TargetServer {
    template: BodyTemplate,
    count: usize,
    gzip: bool,
    scripts: Vec<Script>,
    started: Instant,
    request_log: RequestLog,
}

/// Running targets. Dropping this stops them.
pub struct Targets {
    server: Arc<TargetServer>,
    port: u16,
    pub control: Option<SocketAddr>,
    _tasks: JoinSet<()>,
}

fn generated_address(i: usize) -> Ipv4Addr {
    let [_, a, b, c] = (i as u32).to_be_bytes();
    Ipv4Addr::new(127, 16 + a, b, c)
}

fn script_address(i: usize) -> Ipv4Addr {
    let [_, _, b, c] = (i as u32 + 1).to_be_bytes();
    Ipv4Addr::new(127, 2, b, c)
}

impl Targets {
    /// Opens the listeners. Fails if the port is in use, there are more than [`COUNT_MAX`] targets, or the control
    /// address is not loopback.
    pub async fn start(options: Options) -> io::Result<Targets> {
        if options.count > COUNT_MAX {
            return Err(io::Error::other(format!("{} targets exceed the maximum of {COUNT_MAX}", options.count)));
        }
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        // Binding to `lo` covers all of 127/8, and no address that another machine could reach.
        socket.bind_device(Some(b"lo"))?;
        let listen_error =
            |e: io::Error| io::Error::new(e.kind(), format!("cannot listen on port {}: {e}", options.port));
        socket.bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, options.port))).map_err(listen_error)?;
        let listener = socket.listen(BACKLOG)?;
        let port = listener.local_addr()?.port();
        let server = Arc::new(TargetServer {
            template: BodyTemplate::new(options.series),
            count: options.count,
            gzip: options.gzip,
            request_log: RequestLog::default(),
            scripts: options.scripts,
            started: Instant::now(),
        });
        let mut tasks = JoinSet::new();
        let control = match options.control {
            Some(at) if !at.ip().is_loopback() => {
                return Err(io::Error::other(format!("{at} is not a loopback address")));
            }
            Some(at) => {
                let listener = TcpListener::bind(at).await?;
                let bound = listener.local_addr()?;
                tasks.spawn(serve(listener, server.clone(), true));
                Some(bound)
            }
            None => None,
        };
        tasks.spawn(serve(listener, server.clone(), false));
        Ok(Targets { server, port, control, _tasks: tasks })
    }

    /// Returns the addresses of the generated targets in order, starting with `127.16.0.0:PORT`.
    pub fn generated(&self) -> impl Iterator<Item = SocketAddr> {
        (0..self.server.count).map(|i| SocketAddr::from((generated_address(i), self.port)))
    }

    /// Returns the name and address of every script.
    pub fn scripts(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        let scripts = self.server.scripts.iter().enumerate();
        scripts.map(|(i, script)| (script.name.as_str(), SocketAddr::from((script_address(i), self.port))))
    }

    /// Returns all targets as a `file_sd` list. Scripted targets have the label `script`.
    pub fn file_sd(&self) -> serde_json::Value {
        let mut groups = Vec::new();
        if self.server.count > 0 {
            groups.push(serde_json::json!({ "targets": self.generated().collect::<Vec<_>>() }));
        }
        groups.extend(
            self.scripts().map(|(name, at)| serde_json::json!({ "targets": [at], "labels": { "script": name } })),
        );
        groups.into()
    }

    /// Clears the recorded requests.
    pub fn forget(&self) {
        self.server.request_log.forget();
    }

    /// Summarises the recorded requests. `interval` is the scrape interval; with zero, lateness is not computed.
    pub fn report(&self, interval: Duration) -> Report {
        self.server.report(interval)
    }
}

async fn serve(listener: TcpListener, server: Arc<TargetServer>, control: bool) {
    accept_loop(listener, |socket| connection(socket, server.clone(), control)).await;
}

async fn connection(socket: TcpStream, server: Arc<TargetServer>, control: bool) {
    let Ok(destination) = socket.local_addr() else { return };
    let service = service_fn(move |request: Request<Incoming>| {
        let server = server.clone();
        async move {
            Ok::<_, Infallible>(if control {
                server.control(&request)
            } else {
                server.respond(destination.ip(), &request).await
            })
        }
    });
    // There is no idle timeout, because a connection may idle for a whole scrape interval.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service).await;
}

fn plain(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}

impl TargetServer {
    async fn respond(&self, destination: IpAddr, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let headers = request.headers();
        let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok()).unwrap_or_default();
        let scraper = text(USER_AGENT).split('/').next().unwrap_or_default();
        let IpAddr::V4(destination) = destination else { return plain(StatusCode::NOT_FOUND, "no such target\n") };
        let [_, kind, b, c] = destination.octets();
        let number = usize::from(b) << 8 | usize::from(c);
        if kind == 2 {
            let Some(script) = number.checked_sub(1).and_then(|i| self.scripts.get(i)) else {
                return plain(StatusCode::NOT_FOUND, "no such script\n");
            };
            let step = script.step(self.request_log.note(scraper, destination, self.started.elapsed()));
            tokio::time::sleep(step.delay).await;
            let mut response = plain(StatusCode::OK, step.body.clone());
            // Parsing a script accepts any number as a status, including invalid ones such as 99.
            *response.status_mut() = StatusCode::from_u16(step.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            let content_type = step.content_type.as_deref().and_then(|t| HeaderValue::from_bytes(t.as_bytes()).ok());
            set_headers(response.headers_mut(), content_type, step.gzip);
            return response;
        }
        let target = usize::from(kind.saturating_sub(16)) << 16 | number;
        if kind < 16 || target >= self.count {
            return plain(StatusCode::NOT_FOUND, "no such target\n");
        }
        self.request_log.note(scraper, destination, self.started.elapsed());
        let body = self.template.fill(target, self.started.elapsed().as_secs());
        let zip = self.gzip && text(ACCEPT_ENCODING).contains("gzip");
        let body = if zip { script::gzip(body.as_bytes()) } else { body.into_bytes() };
        let mut response = plain(StatusCode::OK, body);
        set_headers(
            response.headers_mut(),
            Some(HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8")),
            zip,
        );
        response
    }

    fn control(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        match (request.method().as_str(), request.uri().path()) {
            ("GET", "/report") => {
                let query = query_parameter(request.uri(), "interval_ms");
                let interval = Duration::from_millis(query.and_then(|ms| ms.parse().ok()).unwrap_or(0));
                plain(StatusCode::OK, serde_json::to_vec(&self.report(interval)).unwrap_or_default())
            }
            ("POST", "/reset") => {
                self.request_log.forget();
                plain(StatusCode::OK, "reset\n")
            }
            _ => plain(StatusCode::NOT_FOUND, "paths: GET /report?interval_ms=10000, POST /reset\n"),
        }
    }

    fn report(&self, interval: Duration) -> Report {
        let scripts = self.scripts.iter().enumerate().map(|(i, script)| (script_address(i), script.name.clone()));
        self.request_log.report(interval, &scripts.collect())
    }
}

fn set_headers(headers: &mut HeaderMap, content_type: Option<HeaderValue>, gzip: bool) {
    if let Some(content_type) = content_type {
        headers.insert(CONTENT_TYPE, content_type);
    }
    if gzip {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
}
