//! The counters of one destination.
//!
//! The cursor is moved and the counters are read under one lock, so a record is counted exactly once. The closure that
//! moves the cursor must not do I/O.

use crate::destination_info::{DestinationInfo, Pace, RECENT_S, Request};
use crate::histogram::Histogram;
use crate::remote_storage::RemoteStorage;
use crate::snapshot::{BacklogTotals, LedgerSnapshot, RecordsAndBytes};
use model::destination::ExportProtocol;
use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// Records that leave the backlog together.
#[derive(Clone, Debug, Default)]
pub struct FinishedRecords<'a> {
    pub sent: u64,
    pub sent_bytes: u64,
    /// Quarantined records, by reason.
    pub quarantined: &'a [(&'a str, RecordsAndBytes)],
    /// Dropped records, by rule.
    pub dropped: &'a [(&'a str, u64)],
    pub damaged: u64,
    pub unwanted: u64,
    /// Lines that were truncated to the backend's limit.
    pub cut: u64,
}

#[derive(Default)]
struct Account {
    sent: u64,
    sent_bytes: u64,
    quarantined: BTreeMap<String, RecordsAndBytes>,
    dropped: BTreeMap<String, u64>,
    damaged: u64,
    unwanted: u64,
    cut: u64,
    unaccounted: u64,
    retries: u64,
    released: u64,
}

/// [`Pace`] is computed from at most this many events.
const RECENT_MAX: usize = 2048;

/// An event from which [`Pace`] is computed.
#[derive(Clone, Copy)]
enum RecentEvent {
    /// A request has finished, whether or not it succeeded.
    Request {
        seconds: f64,
    },
    Sent {
        records: u64,
    },
}

/// The histograms of one destination. Clones share their state.
#[derive(Clone)]
pub(super) struct RequestSizes {
    pub(super) bytes: Histogram,
    pub(super) items: Histogram,
    pub(super) age_s: Histogram,
}

/// The counters of one destination, by signal. `Telemetry::register` creates them.
pub struct Destination {
    info: std::sync::Arc<DestinationInfo>,
    accounts: BTreeMap<Signal, Mutex<Account>>,
    /// Request durations by signal and status. `new_duration` determines the unit.
    pub(super) durations: Mutex<BTreeMap<(Signal, i32), Histogram>>,
    pub(super) sizes: RequestSizes,
    /// Remote-write counters, by data type.
    pub remote: RemoteStorage,
    recent: Mutex<VecDeque<(Instant, RecentEvent)>>,
    spans: std::sync::Arc<crate::spans::Spans>,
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
        // Create the series of the success status now, so that `rate()` has a first point.
        let success_status = match destination.info.wire {
            ExportProtocol::LokiPush | ExportProtocol::RemoteWrite => Some(204),
            ExportProtocol::OtlpGrpc => Some(0),
            ExportProtocol::OtlpHttp | ExportProtocol::PyroscopePush => Some(200),
            ExportProtocol::None => None,
        };
        if let Some(success_status) = success_status {
            let keys = destination.info.signals.iter().map(|signal| (*signal, success_status));
            destination.durations.lock().extend(keys.map(|key| (key, destination.new_duration())));
        }
        destination
    }

    /// Alloy measures Loki pushes in seconds and OTLP requests in milliseconds.
    fn new_duration(&self) -> Histogram {
        match self.info.wire {
            ExportProtocol::OtlpGrpc | ExportProtocol::OtlpHttp => Histogram::new(crate::buckets::CALL_MS),
            ExportProtocol::LokiPush
            | ExportProtocol::PyroscopePush
            | ExportProtocol::RemoteWrite
            | ExportProtocol::None => Histogram::new(crate::buckets::REQUEST_S),
        }
    }

    pub fn info(&self) -> &std::sync::Arc<DestinationInfo> {
        &self.info
    }

    /// Counts finished records and runs `advance`, which moves the WAL cursor, as one atomic step. `advance` must not
    /// do I/O. For an unregistered signal, `advance` runs and nothing is counted.
    pub fn record_finished<T>(&self, signal: Signal, finished: &FinishedRecords<'_>, advance: impl FnOnce() -> T) -> T {
        let Some(account) = self.accounts.get(&signal) else { return advance() };
        if finished.sent > 0 {
            self.remember(RecentEvent::Sent { records: finished.sent });
        }
        let mut account = account.lock();
        account.sent += finished.sent;
        account.sent_bytes += finished.sent_bytes;
        account.damaged += finished.damaged;
        account.unwanted += finished.unwanted;
        account.cut += finished.cut;
        for (reason, loss) in finished.quarantined {
            let total = account.quarantined.entry((*reason).to_owned()).or_default();
            total.records += loss.records;
            total.bytes += loss.bytes;
        }
        for (rule, records) in finished.dropped {
            *account.dropped.entry((*rule).to_owned()).or_default() += records;
        }
        advance()
    }

    /// Returns the number of records that `rule` dropped for this destination.
    pub fn dropped(&self, signal: Signal, rule: &str) -> u64 {
        self.accounts.get(&signal).and_then(|account| account.lock().dropped.get(rule).copied()).unwrap_or_default()
    }

    pub fn retried(&self, signal: Signal) {
        if let Some(account) = self.accounts.get(&signal) {
            account.lock().retries += 1;
        }
    }

    /// Counts records that have no outcome although their delivery has ended, which is a fault of the gateway.
    pub fn unaccounted(&self, signal: Signal, records: u64) {
        if let Some(account) = self.accounts.get(&signal) {
            account.lock().unaccounted += records;
        }
    }

    /// Counts records that a release has added to the backlog.
    pub fn released(&self, signal: Signal, records: u64) {
        if let Some(account) = self.accounts.get(&signal) {
            account.lock().released += records;
        }
    }

    /// Records the duration and size of a finished request.
    pub fn request(&self, request: Request) {
        let scale =
            if matches!(self.info.wire, ExportProtocol::OtlpGrpc | ExportProtocol::OtlpHttp) { 1000.0 } else { 1.0 };
        let key = (request.signal, request.status);
        self.durations.lock().entry(key).or_insert_with(|| self.new_duration()).observe(request.seconds * scale);
        self.remote.batches.observe(request.seconds);
        self.sizes.bytes.observe(request.bytes as f64);
        self.sizes.items.observe(request.items as f64);
        if let Some(age_s) = request.age_s {
            self.sizes.age_s.observe(age_s);
        }
        self.remember(RecentEvent::Request { seconds: request.seconds });
        self.spans.push(&self.info, &request, crate::now_ns());
    }

    fn remember(&self, event: RecentEvent) {
        let mut recent = self.recent.lock();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back((crate::now(), event));
    }

    /// Returns the throughput and latency at `now`, or `None` if there were no recent requests.
    pub fn pace(&self, now: Instant) -> Option<Pace> {
        // The window is at least one second, so that a single fast request does not yield a huge rate.
        let mut span_s = 1.0_f64;
        let mut sent = 0;
        let mut times = Vec::new();
        for (at, event) in self.recent.lock().iter() {
            let age = now.saturating_duration_since(*at);
            match *event {
                _ if age >= Duration::from_secs(RECENT_S) => {}
                RecentEvent::Request { seconds } => {
                    span_s = span_s.max(age.as_secs_f64() + seconds);
                    times.push(seconds);
                }
                RecentEvent::Sent { records } => {
                    span_s = span_s.max(age.as_secs_f64());
                    sent += records;
                }
            }
        }
        times.sort_by(f64::total_cmp);
        let p99 = times.get((times.len() * 99).div_ceil(100).checked_sub(1)?)?;
        Some(Pace { records_per_s: sent as f64 / span_s, p99_ms: p99 * 1000.0 })
    }

    /// Returns the ledger of `signal`. `backlog` queries the WAL, under the same lock as
    /// [`Destination::record_finished`].
    pub fn read(&self, signal: Signal, backlog: impl FnOnce() -> BacklogTotals) -> LedgerSnapshot {
        let mut ledger = LedgerSnapshot::new(signal);
        let fill = |ledger: &mut LedgerSnapshot, backlog: BacklogTotals| {
            ledger.accepted = backlog.accepted;
            ledger.waiting = backlog.waiting;
        };
        let Some(account) = self.accounts.get(&signal) else {
            fill(&mut ledger, backlog());
            return ledger;
        };
        let account = account.lock();
        fill(&mut ledger, backlog());
        ledger.sent = account.sent;
        ledger.sent_bytes = account.sent_bytes;
        ledger.quarantined = account.quarantined.clone();
        ledger.dropped = account.dropped.clone();
        ledger.damaged = account.damaged;
        ledger.unwanted = account.unwanted;
        ledger.unaccounted = account.unaccounted;
        ledger.cut = account.cut;
        ledger.released = account.released;
        ledger.retries = account.retries;
        ledger
    }
}
