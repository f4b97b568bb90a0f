//! Tests the listeners on loopback sockets, with a fake intake.

mod grpc;
mod hostile;
mod http;
mod lifetime;
mod pressure;
mod push;
mod senders;
mod tls;
mod values;

use super::*;
use crate::listener::counters::{Counters, FinishedRequest};
use crate::listener::{DRAIN, LocalAddress};
use ::http::{HeaderMap, Request, Response, StatusCode, header};
use bytes::Bytes;
use config::Auth;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use model::signal::Signal;
use model::wire::put_bytes;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;
use store::budget::Budget;
use store::intake::{IncomingFrame, Refusal};
use telemetry::attribution::RequestAttribution;
use testkit::eventually_async;
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// The timeout of waits. It is shorter than the listener's own timeouts, which would also release a request's memory.
pub(crate) const SOON: Duration = Duration::from_secs(5);

pub(crate) type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// A frame that the intake has accepted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Got {
    pub(crate) signal: Signal,
    pub(crate) source: Source,
    pub(crate) items: u32,
    pub(crate) peer: String,
    pub(crate) tenant: String,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

/// An intake that records its frames, and can be set to refuse them or to block.
#[derive(Clone)]
pub(crate) struct FakeIntake(Arc<Inner>);

struct Inner {
    serves: Vec<Signal>,
    refusal: Mutex<Option<Refusal>>,
    got: Mutex<Vec<Got>>,
    /// The number of frames offered so far, including those that are still blocked.
    pub(crate) offers: watch::Sender<usize>,
    open: watch::Sender<bool>,
}

impl FakeIntake {
    pub(crate) fn serving(serves: &[Signal]) -> FakeIntake {
        FakeIntake(Arc::new(Inner {
            serves: serves.to_vec(),
            refusal: Mutex::default(),
            got: Mutex::default(),
            offers: watch::channel(0).0,
            open: watch::channel(true).0,
        }))
    }

    pub(crate) fn new() -> FakeIntake {
        FakeIntake::serving(&[Signal::Logs, Signal::Traces])
    }

    pub(crate) fn refuse(&self, refusal: Refusal) {
        *self.0.refusal.lock().unwrap() = Some(refusal);
    }

    /// After `open(false)`, every offer blocks until `open(true)`.
    pub(crate) fn open(&self, open: bool) {
        self.0.open.send_replace(open);
    }

    pub(crate) fn got(&self) -> Vec<Got> {
        self.0.got.lock().unwrap().clone()
    }

    pub(crate) fn offers(&self) -> watch::Receiver<usize> {
        self.0.offers.subscribe()
    }
}

impl FrameSink for FakeIntake {
    fn serves(&self, signal: Signal) -> bool {
        self.0.serves.contains(&signal)
    }

    async fn accept(&self, frame: IncomingFrame) -> Result<(), Refusal> {
        self.0.offers.send_modify(|offers| *offers += 1);
        let mut open = self.0.open.subscribe();
        let _ = open.wait_for(|open| *open).await;
        if let Some(refusal) = self.0.refusal.lock().unwrap().clone() {
            return Err(refusal);
        }
        let IncomingFrame { signal, source, items, intake_meta, body, .. } = frame;
        let body = Bytes::from(body.concat());
        let model::envelope::IntakeMetadata { peer, tenant, enrichment: labels, .. } = intake_meta;
        self.0.got.lock().unwrap().push(Got { signal, source, items, peer, tenant, labels, body });
        Ok(())
    }
}

/// Counts that a test can read.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) accepted: Mutex<u64>,
    pub(crate) repeated: Mutex<u64>,
    pub(crate) refused: Mutex<Vec<(&'static str, u32)>>,
    pub(crate) attributed: Mutex<Vec<RequestAttribution>>,
    pub(crate) calls: Mutex<Vec<FinishedRequest>>,
    pub(crate) rejected_connections: Mutex<Vec<&'static str>>,
    pub(crate) open: watch::Sender<i64>,
}

impl Counters for Tally {
    fn connections(&self, _: Source, change: i64) {
        self.open.send_modify(|open| *open += change);
    }
    fn rejected_connection(&self, _: Source, why: &'static str) {
        self.rejected_connections.lock().unwrap().push(why);
    }
    fn accepted(&self, _: Source, _: Signal, records: u32, _: u64) {
        *self.accepted.lock().unwrap() += u64::from(records);
    }
    fn refused(&self, _: Source, _: Option<Signal>, reason: &'static str, records: u32) {
        self.refused.lock().unwrap().push((reason, records));
    }
    fn repaired(&self, _: Source) {}
    fn repeated(&self, _: Source) {
        *self.repeated.lock().unwrap() += 1;
    }
    fn attributed(&self, counts: &RequestAttribution) {
        self.attributed.lock().unwrap().push(*counts);
    }
    fn responded(&self, call: FinishedRequest) {
        self.calls.lock().unwrap().push(call);
    }
}

/// A running pair of listeners.
pub(crate) struct TestReceiver {
    pub(crate) intake: FakeIntake,
    pub(crate) tally: Arc<Tally>,
    pub(crate) budget: Budget,
    pub(crate) pods: PodIndex,
    pub(crate) grpc: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) stop: Option<oneshot::Sender<()>>,
    pub(crate) served: JoinHandle<()>,
}

impl TestReceiver {
    async fn permits_released(&self) {
        eventually_async("the permits are released", SOON, || self.budget.used() == 0).await;
    }
}

pub(crate) fn config() -> config::Otlp {
    let any = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    config::Otlp { grpc: any, http: any, ..Default::default() }
}

pub(crate) fn open_with(config: config::Otlp, hosts: &[&str], budget: u64, intake: FakeIntake) -> TestReceiver {
    let tally = Arc::new(Tally::default());
    let budget = Budget::new(budget);
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let pods = PodIndex::default();
    let shared = ListenerContext::new(budget.clone(), tally.clone());
    let bound = bind_to(&config, &hosts, pods.clone(), intake.clone(), &shared).unwrap();
    let [grpc, http] = [Source::OtlpGrpc, Source::OtlpHttp]
        .map(|source| LocalAddress::find(&bound.addresses, source).unwrap().address);
    let (stop, stopped) = oneshot::channel();
    let served = tokio::spawn(bound.serve(Box::pin(async move {
        let _ = stopped.await;
        DRAIN
    })));
    TestReceiver { intake, tally, budget, pods, grpc, http, stop: Some(stop), served }
}

pub(crate) fn open_listeners() -> TestReceiver {
    open_with(config(), &[], 64 << 20, FakeIntake::new())
}

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    put_bytes(&mut field, number, content);
    field
}

fn text(value: &str) -> Option<AnyValue> {
    Some(AnyValue { value: Some(Value::StringValue(value.to_owned())) })
}

fn attribute(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.into(), value: text(value), ..Default::default() }
}

/// Builds a request of `records` log records, each with a body of `size` bytes.
pub(crate) fn logs(records: usize, size: usize) -> ExportLogsServiceRequest {
    let record = |n: usize| LogRecord {
        time_unix_nano: 1_700_000_000_000_000_000 + n as u64,
        severity_number: 9,
        severity_text: "INFO".into(),
        body: text(&"x".repeat(size)),
        attributes: vec![attribute("n", &n.to_string())],
        trace_id: vec![7; 16],
        span_id: vec![8; 8],
        ..Default::default()
    };
    let scope = InstrumentationScope { name: "test".into(), ..Default::default() };
    let resource = Resource { attributes: vec![attribute("service.name", "shop")], ..Default::default() };
    let records = (0..records).map(record).collect();
    let scopes = vec![ScopeLogs { scope: Some(scope), log_records: records, ..Default::default() }];
    let resources = vec![ResourceLogs { resource: Some(resource), scope_logs: scopes, ..Default::default() }];
    ExportLogsServiceRequest { resource_logs: resources }
}

pub(crate) fn traces(spans: usize) -> ExportTraceServiceRequest {
    let span = |n: usize| Span {
        trace_id: vec![1; 16],
        span_id: vec![n as u8 + 1; 8],
        name: "GET /".into(),
        start_time_unix_nano: 1,
        end_time_unix_nano: 2,
        ..Default::default()
    };
    let scopes = vec![ScopeSpans { spans: (0..spans).map(span).collect(), ..Default::default() }];
    ExportTraceServiceRequest { resource_spans: vec![ResourceSpans { scope_spans: scopes, ..Default::default() }] }
}

/// Connects with `TCP_NODELAY`.
pub(crate) async fn dial(to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpStream::connect(to).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Sends one HTTP/1.1 request on a new connection.
pub(crate) async fn send(
    to: SocketAddr,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, HeaderMap, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let socket = dial(to).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    tokio::spawn(connection);
    read(sender.send_request(request).await?).await
}

pub(crate) async fn read(
    response: Response<hyper::body::Incoming>,
) -> Result<(StatusCode, HeaderMap, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let (parts, body) = response.into_parts();
    Ok((parts.status, parts.headers, body.collect().await?.to_bytes()))
}

/// Builds a POST request. The content type is protobuf unless `headers` sets another.
pub(crate) fn post(path: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let mut request = Request::post(path).header(header::HOST, "localhost");
    if !headers.iter().any(|(name, _)| *name == "content-type") {
        request = request.header(header::CONTENT_TYPE, "application/x-protobuf");
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(Full::new(body.into())).unwrap()
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    use std::io::Write;
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn zlib(bytes: &[u8]) -> Vec<u8> {
    use std::io::Write;
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn zstd(bytes: &[u8]) -> Vec<u8> {
    ::zstd::encode_all(bytes, 1).unwrap()
}

pub(crate) fn snappy_stream(bytes: &[u8]) -> Vec<u8> {
    use std::io::Write;
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.into_inner().unwrap()
}

pub(crate) fn lz4(bytes: &[u8]) -> Vec<u8> {
    use std::io::Write;
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}
