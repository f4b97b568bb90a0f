//! The counters of one destination.
//!
//! The cursor is moved and the counters are read under one lock, so a record is counted exactly once. The closure that moves the cursor
//! must not do I/O.

use crate::remote_storage::RemoteStorage;
use crate::snapshot::{BacklogTotals, LedgerSnapshot, RecordsAndBytes};
use model::signal::Signal;
use prometheus_client::metrics::histogram::Histogram;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How the records travel; decides which of Alloy's metric names a destination also appears under.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExportProtocol {
    LokiPush,
    OtlpGrpc,
    OtlpHttp,
    PyroscopePush,
    RemoteWrite,
    /// QUIC to another gateway.
    Edge,
    /// Stays in this process (the local view) or is not known any more.
    None,
}

/// A destination's identity. Fixed from registration on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DestinationInfo {
    /// The configuration key: `loki`, `otlp`, `pyroscope`, `remote_write`, `edge`, `view`.
    pub kind: String,
    pub name: String,
    pub wire: ExportProtocol,
    pub signals: Vec<Signal>,
    /// With secrets masked; empty if there is none.
    pub url: String,
    /// `host:port` of the URL.
    pub host: String,
    pub tenant: String,
}

impl DestinationInfo {
    /// One that is registered in a log but no longer configured.
    pub fn orphan(kind: &str, name: &str, signals: Vec<Signal>) -> DestinationInfo {
        DestinationInfo {
            kind: kind.to_owned(),
            name: name.to_owned(),
            wire: ExportProtocol::None,
            signals,
            url: String::new(),
            host: String::new(),
            tenant: String::new(),
        }
    }

    /// `kind/name`, the label `destination`.
    pub fn label(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    /// Alloy's component id for the same job, if there is one.
    pub fn component_id(&self) -> Option<String> {
        match self.wire {
            ExportProtocol::LokiPush => Some(format!("loki.write.{}", self.name)),
            ExportProtocol::OtlpGrpc => Some(format!("otelcol.exporter.otlp.{}", self.name)),
            ExportProtocol::OtlpHttp => Some(format!("otelcol.exporter.otlphttp.{}", self.name)),
            ExportProtocol::PyroscopePush => Some(format!("pyroscope.write.{}", self.name)),
            ExportProtocol::RemoteWrite => Some(format!("prometheus.remote_write.{}", self.name)),
            ExportProtocol::Edge | ExportProtocol::None => None,
        }
    }
}

/// Records that have left the waiting state, in one step.
#[derive(Clone, Debug, Default)]
pub struct FinishedRecords<'a> {
    pub sent: u64,
    pub sent_bytes: u64,
    /// (reason, what).
    pub quarantined: &'a [(&'a str, RecordsAndBytes)],
    /// (rule, records).
    pub dropped: &'a [(&'a str, u64)],
    pub damaged: u64,
    /// Lines whose end was cut off to fit the backend's limit.
    pub cut: u64,
}

/// One finished request to a backend, whatever the outcome.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub signal: Signal,
    /// HTTP or gRPC status; -1 when there was no answer.
    pub status: i32,
    pub seconds: f64,
    /// Body as sent.
    pub bytes: u64,
    pub items: u64,
    /// Seconds from receipt to this request, of the oldest record in it.
    pub age_s: Option<f64>,
    /// The shard of the WAL that it was read from.
    pub shard: usize,
    /// Of the last frame in it; 0 where it is not known.
    pub last_seq: u64,
}

#[derive(Default)]
struct Account {
    sent: u64,
    sent_bytes: u64,
    quarantined: BTreeMap<String, RecordsAndBytes>,
    dropped: BTreeMap<String, u64>,
    damaged: u64,
    cut: u64,
    retries: u64,
}

/// The pace is computed from the events of the last seconds, up to a maximum number.
pub(super) const RECENT_S: u64 = 10;
const RECENT_MAX: usize = 2048;

/// How fast a destination takes records, over the last ten seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Pace {
    /// Records per second that count as sent. A status of 2xx alone does not show that.
    pub records_per_s: f64,
    /// Of all requests, failed ones included.
    pub p99_ms: f64,
}

/// An event that the pace is computed from.
#[derive(Clone, Copy)]
enum Recent {
    /// A request has ended, whatever the outcome.
    Request {
        seconds: f64,
    },
    Sent {
        records: u64,
    },
}

/// Histograms of one destination; all clones share their numbers.
#[derive(Clone)]
pub(super) struct RequestSizes {
    pub(super) bytes: Histogram,
    pub(super) items: Histogram,
    pub(super) age_s: Histogram,
}

/// The counters of one registered destination, by signal. Made by `Telemetry::register`.
pub struct Destination {
    info: std::sync::Arc<DestinationInfo>,
    accounts: BTreeMap<Signal, Mutex<Account>>,
    /// By signal and status; the unit is that of `new_duration`.
    pub(super) durations: Mutex<BTreeMap<(Signal, i32), Histogram>>,
    pub(super) sizes: RequestSizes,
    /// Remote-write counters, by data type.
    pub remote: RemoteStorage,
    recent: Mutex<VecDeque<(Instant, Recent)>>,
    spans: std::sync::Arc<crate::spans::Spans>,
}

/// A panic elsewhere must not stop the counting: each update leaves the counters consistent.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Destination {
    pub(super) fn new(info: DestinationInfo, spans: std::sync::Arc<crate::spans::Spans>) -> Destination {
        let accounts = info.signals.iter().map(|signal| (*signal, Mutex::default())).collect();
        let sizes = RequestSizes {
            bytes: Histogram::new(crate::buckets::REQUEST_BYTES),
            items: Histogram::new(crate::buckets::BATCH_ITEMS),
            age_s: Histogram::new(crate::buckets::PROPAGATION_S),
        };
        let info = std::sync::Arc::new(info);
        let destination = Destination {
            info,
            accounts,
            durations: Mutex::default(),
            sizes,
            remote: RemoteStorage::default(),
            recent: Mutex::default(),
            spans,
        };
        // The series of the success status exists from the start, so that a rate has a first point.
        let stored = match destination.info.wire {
            ExportProtocol::LokiPush | ExportProtocol::RemoteWrite => Some(204),
            ExportProtocol::OtlpGrpc => Some(0),
            ExportProtocol::OtlpHttp | ExportProtocol::PyroscopePush => Some(200),
            ExportProtocol::Edge | ExportProtocol::None => None,
        };
        if let Some(stored) = stored {
            let keys = destination.info.signals.iter().map(|signal| (*signal, stored));
            lock(&destination.durations).extend(keys.map(|key| (key, destination.new_duration())));
        }
        destination
    }

    /// Alloy counts a Loki push in seconds and an OTLP call in milliseconds.
    fn new_duration(&self) -> Histogram {
        match self.info.wire {
            ExportProtocol::OtlpGrpc | ExportProtocol::OtlpHttp => Histogram::new(crate::buckets::CALL_MS),
            ExportProtocol::LokiPush
            | ExportProtocol::PyroscopePush
            | ExportProtocol::RemoteWrite
            | ExportProtocol::Edge
            | ExportProtocol::None => Histogram::new(crate::buckets::REQUEST_S),
        }
    }

    pub fn info(&self) -> &std::sync::Arc<DestinationInfo> {
        &self.info
    }

    /// Counts finished records and runs `advance`, which moves the cursor in the log, atomically for every reader. `advance` must not do I/O. For an
    /// unregistered signal it runs `advance` and counts nothing.
    pub fn record_finished<T>(&self, signal: Signal, settled: &FinishedRecords<'_>, advance: impl FnOnce() -> T) -> T {
        let Some(account) = self.accounts.get(&signal) else { return advance() };
        if settled.sent > 0 {
            self.remember(Recent::Sent { records: settled.sent });
        }
        let mut account = lock(account);
        account.sent += settled.sent;
        account.sent_bytes += settled.sent_bytes;
        account.damaged += settled.damaged;
        account.cut += settled.cut;
        for (reason, loss) in settled.quarantined {
            let total = account.quarantined.entry((*reason).to_owned()).or_default();
            total.records += loss.records;
            total.bytes += loss.bytes;
        }
        for (rule, records) in settled.dropped {
            *account.dropped.entry((*rule).to_owned()).or_default() += records;
        }
        advance()
    }

    /// Records dropped on the way to it under one rule.
    pub fn dropped(&self, signal: Signal, rule: &str) -> u64 {
        self.accounts.get(&signal).and_then(|account| lock(account).dropped.get(rule).copied()).unwrap_or_default()
    }

    /// A request is about to be sent again.
    pub fn retried(&self, signal: Signal) {
        if let Some(account) = self.accounts.get(&signal) {
            lock(account).retries += 1;
        }
    }

    /// Notes duration and size of one request that has just ended.
    pub fn request(&self, request: Request) {
        let scale =
            if matches!(self.info.wire, ExportProtocol::OtlpGrpc | ExportProtocol::OtlpHttp) { 1000.0 } else { 1.0 };
        let key = (request.signal, request.status);
        lock(&self.durations).entry(key).or_insert_with(|| self.new_duration()).observe(request.seconds * scale);
        self.remote.batches.observe(request.seconds);
        self.sizes.bytes.observe(request.bytes as f64);
        self.sizes.items.observe(request.items as f64);
        if let Some(age_s) = request.age_s {
            self.sizes.age_s.observe(age_s);
        }
        self.remember(Recent::Request { seconds: request.seconds });
        self.spans.push(&self.info, &request, crate::now_ns());
    }

    fn remember(&self, event: Recent) {
        let mut recent = lock(&self.recent);
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back((Instant::now(), event));
    }

    /// How fast it takes records at `now`. None: no recent requests.
    pub fn pace(&self, now: Instant) -> Option<Pace> {
        // A lone request in a second is not faster than one a second.
        let (mut span_s, mut sent, mut times) = (1.0_f64, 0, Vec::new());
        for (at, event) in lock(&self.recent).iter() {
            let age = now.saturating_duration_since(*at);
            match *event {
                _ if age >= Duration::from_secs(RECENT_S) => {}
                Recent::Request { seconds } => {
                    span_s = span_s.max(age.as_secs_f64() + seconds);
                    times.push(seconds);
                }
                Recent::Sent { records } => {
                    span_s = span_s.max(age.as_secs_f64());
                    sent += records;
                }
            }
        }
        times.sort_by(f64::total_cmp);
        let p99 = times.get((times.len() * 99).div_ceil(100).checked_sub(1)?)?;
        Some(Pace { records_per_s: sent as f64 / span_s, p99_ms: p99 * 1000.0 })
    }

    /// The ledger of `signal` now; `held` queries the log and runs under the same lock as [`Destination::record_finished`].
    pub fn read(&self, signal: Signal, held: impl FnOnce() -> BacklogTotals) -> LedgerSnapshot {
        let mut ledger = LedgerSnapshot::new(signal);
        let fill = |ledger: &mut LedgerSnapshot, held: BacklogTotals| {
            ledger.accepted = held.accepted;
            ledger.waiting = held.waiting;
        };
        let Some(account) = self.accounts.get(&signal) else {
            fill(&mut ledger, held());
            return ledger;
        };
        let account = lock(account);
        fill(&mut ledger, held());
        ledger.sent = account.sent;
        ledger.sent_bytes = account.sent_bytes;
        ledger.quarantined = account.quarantined.clone();
        ledger.dropped = account.dropped.clone();
        ledger.damaged = account.damaged;
        ledger.cut = account.cut;
        ledger.retries = account.retries;
        ledger
    }
}

/// Rule under which scraped series are left out of an OTLP destination: they are not in its form.
pub const NOT_OTLP: &str = "series_not_otlp";
