//! Workers that send batches and record the responses.
//!
//! At a fixed rate, batch `i` is due at `i * batch / rate`, and latency is measured from then, which avoids coordinated
//! omission. At saturation, a worker sends again as soon as it has its response. At most `connections * in_flight`
//! requests are in flight. Beyond that the schedule slips, which the summary reports as `late`.
//!
//! Each request of a pod is sent a little after its turn, because real pods do not take turns at equal intervals.

use crate::connection::{Connection, Target};
use crate::java_agent::Agent;
use crate::kube::generate::loopback_address;
use crate::payload::{Shape, Template, VARIANTS};
use crate::send_log::{self, Outcome, Writer};
use crate::summary::{Latency, Second, Summary};
use crate::{Compression, Endpoint, Protocol, Signal};
use bytes::{Bytes, BytesMut};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::Instant;

/// Higher latencies are recorded as this value.
const LATENCY_US_MAX: u64 = 600_000_000;
/// At saturation, a refused worker waits for the delay that the receiver requests, up to this maximum.
const PAUSE_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of distinct errors in [`Summary::broken_by_reason`].
const REASONS_MAX: usize = 50;
/// The maximum delay of a pod's request. It spans several commits of a gateway, to which the arrivals then look random.
const POD_DELAY_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Options {
    pub endpoint: Endpoint,
    pub signal: Signal,
    /// The number of records per request.
    pub batch: usize,
    pub body_bytes: usize,
    /// See [`Shape::has_calls`].
    pub has_calls: bool,
    /// See [`Shape::service`].
    pub service: Option<&'static str>,
    /// The records per second over all connections. `None` sends as fast as responses arrive.
    pub rate: Option<f64>,
    pub connections: usize,
    /// Whether each connection uses a separate loopback address, like connections from different pods.
    pub own_addresses: bool,
    /// Whether each connection is a [`crate::kube::generate::sending_pod`] with a Java agent. The pods take turns.
    pub as_pods: bool,
    /// The maximum number of concurrent requests per connection. HTTP/1.1 always has one.
    pub in_flight: usize,
    pub duration: Duration,
    /// Stop after this many records have been sent.
    pub records: Option<u64>,
    pub compression: Compression,
    pub timeout: Duration,
    /// The sender number of the first connection. The others count up from it.
    pub first_sender: u32,
    pub out: Option<PathBuf>,
    /// Whether to print a progress line to standard error every five seconds.
    pub progress: bool,
    pub live: Option<Arc<Live>>,
}

/// The acknowledgements of a run in progress.
#[derive(Debug)]
pub struct Live {
    acked: Mutex<(u64, Histogram<u64>)>,
    has_refusal: AtomicBool,
}

impl Live {
    pub fn new() -> io::Result<Live> {
        Ok(Live { acked: Mutex::new((0, histogram()?)), has_refusal: AtomicBool::new(false) })
    }

    /// Returns the number of acknowledged records and their latency since the last call.
    pub fn take(&self) -> (u64, Latency) {
        let (records, latencies) = &mut *self.acked.lock();
        let latency = Latency::of(latencies);
        latencies.reset();
        (std::mem::take(records), latency)
    }

    /// Returns whether the receiver has refused a request.
    pub fn has_refusal(&self) -> bool {
        self.has_refusal.load(Relaxed)
    }

    fn add(&self, count: u64, us: u64) {
        let (records, latencies) = &mut *self.acked.lock();
        *records += count;
        latencies.saturating_record(us);
    }
}

fn histogram() -> io::Result<Histogram<u64>> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).map_err(io::Error::other)
}

impl Options {
    pub fn new(endpoint: Endpoint, signal: Signal) -> Options {
        Options {
            endpoint,
            signal,
            batch: 100,
            body_bytes: 95,
            has_calls: false,
            service: None,
            rate: None,
            connections: 2,
            own_addresses: false,
            as_pods: false,
            in_flight: 4,
            duration: Duration::from_secs(10),
            records: None,
            compression: Compression::None,
            timeout: Duration::from_secs(10),
            first_sender: 1,
            out: None,
            progress: false,
            live: None,
        }
    }
}

struct RunStats {
    summary: Summary,
    acked: Histogram<u64>,
    refused: Histogram<u64>,
    ledger: Writer,
}

struct RunContext {
    options: Options,
    target: Target,
    stats: Mutex<RunStats>,
    batches: AtomicU64,
    batches_max: u64,
    start: Instant,
    stop: watch::Receiver<bool>,
}

/// Sends load until the duration or the number of records is reached, or `stop` becomes true. Fails if the ledger
/// cannot be written.
pub async fn run(options: Options, stop: watch::Receiver<bool>) -> io::Result<Summary> {
    let in_flight =
        if options.endpoint.protocol == Protocol::Http || options.as_pods { 1 } else { options.in_flight.max(1) };
    let templates_per_worker = (VARIANTS / (options.connections * in_flight).max(1)).max(1);
    let shape = Shape {
        signal: options.signal,
        batch: options.batch.max(1),
        body_bytes: options.body_bytes,
        has_calls: options.has_calls,
        service: options.service,
    };
    // The templates are built before the clock starts, since on a slow machine this takes as long as a short run.
    let variants = if options.as_pods { 0 } else { VARIANTS };
    let templates: Vec<Template> = (0..variants).map(|variant| Template::build(shape, variant)).collect();
    let gap_ns = options.rate.map_or(0, |rate| (1e9 * shape.batch as f64 / rate) as u64);
    let shared = Arc::new(RunContext::new(options, stop)?);
    let o = &shared.options;
    let mut workers = tokio::task::JoinSet::new();
    // A connection stays open until the run ends, even after its last request.
    let mut connections = Vec::new();
    for connection in 0..o.connections.max(1) {
        let source = o.own_addresses.then(|| Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + connection as u32));
        let source = if o.as_pods { Some(loopback_address(connection)) } else { source };
        let sender = o.first_sender.wrapping_add(connection as u32);
        let shared_connection = Arc::new(Connection::new(Target { source, ..shared.target }));
        let next_seq = Arc::new(AtomicU64::new(0));
        for call in 0..in_flight {
            let first = (connection * in_flight + call) * templates_per_worker;
            let content = if o.as_pods {
                Content::Pod(connection, Agent::new(connection, o.connections, sender, gap_ns))
            } else {
                Content::Templates(
                    (0..templates_per_worker).map(|i| templates[(first + i) % VARIANTS].clone()).collect(),
                )
            };
            let worker = Worker {
                shared: shared.clone(),
                connection: shared_connection.clone(),
                sender,
                next_seq: next_seq.clone(),
                content,
                buffer: BytesMut::new(),
            };
            workers.spawn(worker.work());
        }
        connections.push(shared_connection);
    }
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    let mut ticks = 0;
    loop {
        tokio::select! {
            done = workers.join_next() => match done {
                None => break,
                Some(Err(e)) => return Err(io::Error::other(format!("a worker panicked: {e}"))),
                Some(Ok(())) => {}
            },
            _ = tick.tick() => {
                ticks += 1;
                shared.tick(ticks);
            }
        }
    }
    drop(workers);
    shared.finish()
}

impl RunContext {
    fn new(options: Options, stop: watch::Receiver<bool>) -> io::Result<RunContext> {
        let mut ledger = Writer::create(options.out.as_deref())?;
        ledger.write(&send_log::Line::Begin {
            version: 1,
            endpoint: options.endpoint.to_string(),
            signal: options.signal,
            batch: options.batch,
            started_ms: unix_ns() / 1_000_000,
        });
        let summary = Summary { offered_rate: options.rate, ..Summary::default() };
        let batch = options.batch.max(1) as u64;
        let by_rate = options.rate.map(|r| (r * options.duration.as_secs_f64() / batch as f64).ceil() as u64);
        let by_records = options.records.map(|r| r.div_ceil(batch));
        Ok(RunContext {
            target: Target {
                protocol: options.endpoint.protocol,
                address: options.endpoint.address,
                source: None,
                signal: options.signal,
                compression: options.compression,
            },
            stats: Mutex::new(RunStats { summary, acked: histogram()?, refused: histogram()?, ledger }),
            batches: AtomicU64::new(0),
            batches_max: by_rate.unwrap_or(u64::MAX).min(by_records.unwrap_or(u64::MAX)),
            start: Instant::now(),
            stop,
            options,
        })
    }

    /// Returns how long after its turn a batch is sent. That is the same in every run, and before the pod's next turn.
    fn delay_of(&self, batch_index: u64) -> Duration {
        let Options { as_pods: true, rate: Some(rate), connections, batch, .. } = self.options else {
            return Duration::ZERO;
        };
        // The last requests must still be sent before the run ends.
        let turns_max = (connections as u64).min(self.batches_max - batch_index - 1);
        let delay_max_s = (turns_max as f64 * batch as f64 / rate.max(1e-9)).min(POD_DELAY_MAX.as_secs_f64());
        // The first numbers of consecutive seeds are correlated.
        let share = fastrand::Rng::with_seed(batch_index).fork().f64();
        Duration::from_secs_f64(share * delay_max_s)
    }

    fn over(&self) -> bool {
        *self.stop.borrow() || self.start.elapsed() >= self.options.duration
    }

    /// Resolves when the load must stop.
    async fn end(&self) {
        let mut stop = self.stop.clone();
        let stopped = async {
            let is_sender_gone = stop.wait_for(|s| *s).await.is_err();
            if is_sender_gone {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = tokio::time::sleep_until(self.start + self.options.duration) => {}
            () = stopped => {}
        }
    }

    fn account(&self, sender: u32, from: u64, count: u64, bytes: u64, since: Instant, outcome: &Outcome) {
        let now = Instant::now();
        let us = (now.saturating_duration_since(since).as_micros() as u64).clamp(1, LATENCY_US_MAX);
        let mut stats = self.stats.lock();
        let RunStats { summary: s, acked, refused, ledger } = &mut *stats;
        ledger.account(sender, from, count, outcome);
        s.bytes += bytes;
        let row = (now - self.start).as_secs() as usize;
        if s.seconds.len() <= row {
            s.seconds.resize(row + 1, Second::default());
        }
        match outcome {
            Outcome::Acked => {
                s.acked += count;
                s.calls_acked += 1;
                s.seconds[row].acked += count;
                acked.saturating_record(us);
                if let Some(live) = &self.options.live {
                    live.add(count, us);
                }
            }
            Outcome::Refused(refusal) => {
                s.refused += count;
                s.calls_refused += 1;
                s.seconds[row].refused += count;
                s.refused_with_retry += u64::from(refusal.retry_after_ms.is_some());
                *s.refusals_by_code.entry(refusal.code).or_default() += 1;
                refused.saturating_record(us);
                if let Some(live) = &self.options.live {
                    live.has_refusal.store(true, Relaxed);
                }
            }
            Outcome::Unanswered(why) => {
                s.broken += count;
                s.calls_broken += 1;
                s.seconds[row].broken += count;
                let known = s.broken_by_reason.len() < REASONS_MAX || s.broken_by_reason.contains_key(why);
                *s.broken_by_reason.entry(if known { why.clone() } else { "other".into() }).or_default() += 1;
            }
        }
    }

    fn tick(&self, ticks: u64) {
        let mut stats = self.stats.lock();
        stats.ledger.flush();
        if self.options.progress && ticks % 5 == 1 && ticks > 1 {
            let s = &stats.summary;
            let _ = writeln!(
                io::stderr(),
                "{:4} s: acked {}, refused {}, broken {}, ack p99 {:.1} ms",
                self.start.elapsed().as_secs(),
                s.acked,
                s.refused,
                s.broken,
                stats.acked.value_at_quantile(0.99) as f64 / 1e3
            );
        }
    }

    fn finish(&self) -> io::Result<Summary> {
        let mut stats = self.stats.lock();
        let elapsed = self.start.elapsed().as_secs_f64();
        let acked = Latency::of(&stats.acked);
        let refused = Latency::of(&stats.refused);
        let s = &mut stats.summary;
        s.elapsed_s = elapsed;
        s.sent_rate = (s.acked + s.refused + s.broken) as f64 / elapsed.max(1e-9);
        s.acked_rate = s.acked as f64 / elapsed.max(1e-9);
        if self.options.rate.is_some() {
            let calls = s.calls_acked + s.calls_refused + s.calls_broken;
            s.late = self.batches_max.saturating_sub(calls);
        }
        s.acked_latency_us = acked;
        s.refused_latency_us = refused;
        let summary = s.clone();
        let mut ledger = std::mem::replace(&mut stats.ledger, Writer::create(None)?);
        ledger.flush();
        ledger.write(&send_log::Line::End(Box::new(summary.clone())));
        ledger.finish()?;
        Ok(summary)
    }
}

enum Content {
    Templates(Vec<Template>),
    Pod(usize, Agent),
}

struct Worker {
    shared: Arc<RunContext>,
    connection: Arc<Connection>,
    sender: u32,
    next_seq: Arc<AtomicU64>,
    content: Content,
    buffer: BytesMut,
}

impl Worker {
    async fn work(mut self) {
        let shared = self.shared.clone();
        for round in 0usize.. {
            let batch_index = match self.content {
                Content::Templates(_) => shared.batches.fetch_add(1, Relaxed),
                Content::Pod(pod, _) => (round * shared.options.connections.max(1) + pod) as u64,
            };
            if batch_index >= shared.batches_max || shared.over() {
                return;
            }
            let turn = shared.options.rate.map(|r| {
                shared.start + Duration::from_secs_f64(batch_index as f64 * shared.options.batch as f64 / r.max(1e-9))
            });
            let due = turn.map(|turn| turn + shared.delay_of(batch_index));
            let connect = async {
                if let Some(due) = due {
                    tokio::time::sleep_until(due).await;
                }
                self.connection.channel(|_| shared.stats.lock().summary.connects_failed += 1).await
            };
            let channel = tokio::select! {
                channel = connect => channel,
                () = shared.end() => return,
            };
            self.send(channel, round, turn, due).await;
        }
    }

    /// Allocates sequence numbers and sends them. Every allocated number ends up in the ledger.
    async fn send(
        &mut self,
        mut channel: crate::connection::Channel,
        round: usize,
        turn: Option<Instant>,
        due: Option<Instant>,
    ) {
        let shared = self.shared.clone();
        let count = shared.options.batch.max(1) as u64;
        let from = self.next_seq.fetch_add(count, Relaxed);
        let body = self.body(round, from, count, turn);
        let bytes = body.len() as u64;
        let since = due.unwrap_or_else(Instant::now);
        let outcome = channel.export(&shared.target, body.clone(), shared.options.timeout).await;
        shared.account(self.sender, from, count, bytes, since, &outcome);
        // If the transport has released the buffer, the next request reuses it.
        if let Ok(buffer) = body.try_into_mut() {
            self.buffer = buffer;
        }
        match outcome {
            // An HTTP/1.1 channel is dropped with its connection. HTTP/2 detects the failure in `ready`.
            Outcome::Unanswered(_) => {}
            Outcome::Refused(refusal) => {
                self.connection.put_back(channel).await;
                if due.is_none() {
                    let requested = refusal.retry_after_ms.map_or(PAUSE, Duration::from_millis).min(PAUSE_MAX);
                    tokio::select! {
                        () = tokio::time::sleep(requested) => {}
                        () = shared.end() => {}
                    }
                }
            }
            Outcome::Acked => self.connection.put_back(channel).await,
        }
    }

    /// Returns the numbered request as it is sent, reusing the previous request's buffer if possible.
    fn body(&mut self, round: usize, from: u64, count: u64, turn: Option<Instant>) -> Bytes {
        let target = &self.shared.target;
        let framing = if target.protocol == Protocol::Grpc { 5 } else { 0 };
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        buffer.extend_from_slice(&[0; 5][..framing]);
        let level = match &self.content {
            Content::Templates(templates) => {
                let template = &templates[round % templates.len()];
                buffer.extend_from_slice(&template.bytes);
                template.stamp(&mut buffer, framing, self.sender, from, unix_ns());
                flate2::Compression::fast()
            }
            Content::Pod(_, agent) => {
                let turn_ns = unix_ns().saturating_sub(turn.map_or(0, |turn| turn.elapsed().as_nanos() as u64));
                buffer.extend_from_slice(&agent.request(target.signal, from, count, turn_ns));
                flate2::Compression::default()
            }
        };
        if target.compression != Compression::None {
            let packed = compress(target.compression, level, &buffer[framing..]);
            buffer.truncate(framing);
            buffer.extend_from_slice(&packed);
        }
        if framing > 0 {
            let length = (buffer.len() - framing) as u32;
            buffer[0] = u8::from(target.compression != Compression::None);
            buffer[1..5].copy_from_slice(&length.to_be_bytes());
        }
        buffer.freeze()
    }
}

fn compress(compression: Compression, gzip_level: flate2::Compression, bytes: &[u8]) -> Vec<u8> {
    let packed = match compression {
        Compression::None => Ok(bytes.to_vec()),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), gzip_level);
            encoder.write_all(bytes).and_then(|()| encoder.finish())
        }
        Compression::Zstd => zstd::bulk::compress(bytes, 1),
    };
    // Writing to memory cannot fail, and an empty request would show in the counts.
    packed.unwrap_or_default()
}

fn unix_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64)
}
