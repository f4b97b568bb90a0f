//! The gateway's own counters, spans and process log.
//!
//! Components count their events in [`Telemetry`]. `/metrics`, `/api/v1/status` and the web UI combine those counters
//! with one [`StatusSnapshot`] from a [`StatusSource`]. A counter is exported only if [`families`] or [`alloy`] lists
//! it.
//!
//! # Where to start
//!
//! `source.rs` lists the sources, `snapshot.rs` names the counters of a destination, and `problems/mod.rs` says how a
//! component reports a problem.

mod alloy;
pub mod attribution;
mod buckets;
pub mod clock;
pub mod cluster;
mod components;
pub mod destination;
mod destination_info;
mod edge;
mod exposition;
mod families;
pub mod fleet;
mod histogram;
pub mod incidents;
pub mod kafka;
pub mod kernel_clock;
pub mod kubernetes;
mod labels;
mod listeners;
pub mod logging;
mod memory;
mod probe;
pub mod problems;
mod remote_storage;
mod remote_storage_families;
pub mod rules;
pub mod sampling;
pub mod scrape;
pub mod senders;
mod snapshot;
pub mod source;
mod span_metrics;
mod spans;
pub mod steady_clock;
pub mod usage;

pub use api::{FailingTenant, LastError, Suspects, Waiting};
pub use clock::{now, now_ns, unix_ms};
pub use components::Components;
pub use destination::{Destination, FinishedRecords};
pub use destination_info::{DestinationInfo, Pace, Request};
pub use edge::{Edges, LinkBytes};
pub use exposition::negotiate;
pub use histogram::Histogram;
pub use listeners::Listeners;
pub use memory::memory_bytes;
pub use metrics::page::Format;
pub use model::destination::ExportProtocol;
pub use probe::{FileFault, Probe, ProbeGap};
pub use remote_storage::RemoteStorage;
pub use scrape::{Scrapes, Summary};
pub use snapshot::{
    BacklogTotals, Condition, DestinationState, DestinationStatus, LedgerSnapshot, LogStatus, LostBacklogs,
    MemoryStatus, QUARANTINE, Ready, RecordsAndBytes, Refusal, Rejection, StatusSnapshot, StatusSource, StorageState,
    StorageStatus, THRESHOLDS, is_recent,
};
pub use steady_clock::SteadyClock;

pub use span_metrics::SpanMetrics;
pub use spans::{Commit, SERVICE as OWN_SERVICE};

use crate::source::Source;
use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The refusal reasons that are initialised to zero: first the WAL's, then the listeners'. Others appear when they are
/// first counted.
pub const REFUSAL_REASONS: [&str; 11] = [
    "full",
    "closed",
    "disk_slow",
    "malformed",
    "too_large",
    "unsupported",
    "unserved",
    "auth",
    "origin",
    "budget",
    "slow",
];

/// The number of commit durations from which the status computes percentiles.
const COMMITS_KEPT: usize = 1024;

/// The gateway's counters. Clones are cheap and share their state.
#[derive(Clone)]
pub struct Telemetry(Arc<Inner>);

#[derive(Default)]
struct AcceptedCounters {
    items: AtomicU64,
    bytes: AtomicU64,
}

struct Inner {
    started_ms: u64,
    clock: SteadyClock,
    accepted: [[AcceptedCounters; 4]; Source::ALL.len()],
    refused: Mutex<BTreeMap<(Source, Signal, &'static str), u64>>,
    dropped: Mutex<BTreeMap<(Signal, String), u64>>,
    processed: Mutex<Processed>,
    /// The records above a quota, by stage and value.
    quota_exceeded: Mutex<BTreeMap<(String, String), u64>>,
    rules: Mutex<Vec<rules::RuleStats>>,
    parse_failures: Mutex<BTreeMap<(String, &'static str), u64>>,
    damaged: Mutex<BTreeMap<(&'static str, String), u64>>,
    recoveries: Mutex<BTreeMap<&'static str, Duration>>,
    commits: Mutex<Commits>,
    calls: Mutex<BTreeMap<(Source, Signal, u16), Histogram>>,
    destinations: Mutex<Vec<Arc<Destination>>>,
    config: Mutex<ConfigLoad>,
    /// Failed reads of host metrics, by collector and reason.
    host_unread: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
    certificates: Mutex<Expiries>,
    spans: Arc<spans::Spans>,
    probe: Probe,
    problems: problems::Problems,
    listeners: Listeners,
    kafka_lags: kafka::KafkaLags,
    components: Components,
    span_metrics: SpanMetrics,
    attributions: attribution::Attributions,
    scrapes: Scrapes,
    edges: Edges,
    fleet: fleet::Fleet,
    incidents: incidents::OpenIncidents,
    sampling: sampling::Sampling,
    senders: senders::Senders,
    usage: usage::Usage,
    /// The time at which metrics were last accepted, in Unix milliseconds.
    newest_metrics: AtomicU64,
}

/// The histogram does not expose its count, so it is kept here too, under the same lock.
#[derive(Default)]
struct Commits {
    by_log: BTreeMap<&'static str, Histogram>,
    /// The number of syncs and the bytes written, including those of cursors alone.
    written: BTreeMap<&'static str, (u64, u64)>,
    count: u64,
    recent_s: VecDeque<f64>,
}

#[derive(Clone, Default)]
struct ConfigLoad {
    sha256: String,
    ok: bool,
    ok_at_s: f64,
    failures: u64,
}

/// Percentiles of the last 1024 commits of all WALs. `count` is the total since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CommitTimes {
    pub count: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

/// Records that `process` dropped, by signal and stage.
pub type Processed = BTreeMap<Signal, BTreeMap<String, u64>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceTotals {
    pub source: Source,
    pub signal: Signal,
    pub accepted: u64,
    pub refused: u64,
    /// The raw size of the accepted requests.
    pub bytes: u64,
}

impl Default for Telemetry {
    fn default() -> Telemetry {
        Telemetry::new()
    }
}

impl Telemetry {
    /// Creates zeroed counters, and records the current time as the start time.
    pub fn new() -> Telemetry {
        let mut refused = BTreeMap::new();
        for &source in Source::ALL {
            let signals = Signal::ALL.into_iter().filter(|signal| source.can_carry(*signal));
            for (signal, reason) in signals.flat_map(|s| REFUSAL_REASONS.map(|r| (s, r))) {
                refused.insert((source, signal, reason), 0);
            }
        }
        Telemetry(Arc::new(Inner {
            started_ms: unix_ms(),
            clock: SteadyClock::new(),
            accepted: Default::default(),
            refused: Mutex::new(refused),
            dropped: Mutex::default(),
            processed: Mutex::default(),
            quota_exceeded: Mutex::default(),
            rules: Mutex::default(),
            parse_failures: Mutex::default(),
            damaged: Mutex::default(),
            recoveries: Mutex::default(),
            commits: Mutex::default(),
            calls: Mutex::default(),
            destinations: Mutex::default(),
            config: Mutex::default(),
            host_unread: Mutex::default(),
            certificates: Mutex::default(),
            spans: Arc::default(),
            probe: Probe::default(),
            problems: problems::Problems::default(),
            listeners: Listeners::default(),
            kafka_lags: kafka::KafkaLags::default(),
            components: Components::default(),
            span_metrics: SpanMetrics::default(),
            attributions: attribution::Attributions::default(),
            scrapes: Scrapes::default(),
            edges: Edges::default(),
            fleet: fleet::Fleet::default(),
            incidents: incidents::OpenIncidents::default(),
            sampling: sampling::Sampling::default(),
            senders: senders::Senders::default(),
            usage: usage::Usage::default(),
            newest_metrics: AtomicU64::default(),
        }))
    }

    /// Counts records that were synced and acknowledged. `bytes` is the raw size of the request.
    pub fn accepted(&self, source: Source, signal: Signal, items: u64, bytes: u64) {
        let counters = &self.0.accepted[source as usize][signal as usize];
        counters.items.fetch_add(items, Ordering::Relaxed);
        counters.bytes.fetch_add(bytes, Ordering::Relaxed);
        if signal == Signal::Metrics {
            self.0.newest_metrics.store(unix_ms(), Ordering::Relaxed);
        }
    }

    /// Counts records that the sender still has. A request that cannot be decoded counts as one record.
    pub fn refused(&self, source: Source, signal: Signal, reason: &'static str, items: u64) {
        *self.0.refused.lock().entry((source, signal, reason)).or_default() += items;
    }

    /// Counts records that were dropped by a rule or because the WAL refused a scrape, independently of any
    /// destination.
    pub fn dropped(&self, signal: Signal, rule: &str, items: u64) {
        *self.0.dropped.lock().entry((signal, rule.to_owned())).or_default() += items;
    }

    /// Counts records that a stage of `process` dropped. Their sender got a success response, so they also count as
    /// accepted.
    pub fn processed(&self, signal: Signal, stage: &str, items: u64) {
        let mut processed = self.0.processed.lock();
        *processed.entry(signal).or_default().entry(stage.to_owned()).or_default() += items;
    }

    /// Counts log records that were kept without all that a rule of `parse` asks for.
    pub fn parse_failed(&self, rule: &str, reason: &'static str, records: u64) {
        *self.0.parse_failures.lock().entry((rule.to_owned(), reason)).or_default() += records;
    }

    /// Counts records above the quota of `value`, and logs the first ones.
    pub fn quota_exceeded(&self, rule: &str, value: &str, records: u64) {
        /// Senders choose the values, so further ones are counted together.
        const VALUES_MAX: usize = 1_000;
        let mut counts = self.0.quota_exceeded.lock();
        let mut key = (rule.to_owned(), value.to_owned());
        if counts.len() >= VALUES_MAX && !counts.contains_key(&key) {
            key.1 = "(others)".into();
        }
        *counts.entry(key).or_insert_with_key(|(rule, value)| {
            tracing::warn!(rule, value, "a sender exceeds its quota, or a metric its `max_series`");
            0
        }) += records;
    }

    pub fn clock(&self) -> &SteadyClock {
        &self.0.clock
    }

    pub fn span_metrics(&self) -> &SpanMetrics {
        &self.0.span_metrics
    }

    pub fn processed_so_far(&self) -> Processed {
        self.0.processed.lock().clone()
    }

    /// Counts damage that recovery or a reader found in a WAL. `log` is a [`Signal::name`] or [`QUARANTINE`].
    pub fn damaged(&self, log: &'static str, kind: &str, count: u64) {
        *self.0.damaged.lock().entry((log, kind.to_owned())).or_default() += count;
    }

    /// Replaces the expiry times of all certificates in use.
    pub fn certificates(&self, expiries: Expiries) {
        *self.0.certificates.lock() = expiries;
    }

    pub fn certificate_expiries(&self) -> Expiries {
        self.0.certificates.lock().clone()
    }

    /// Counts a failed read of a host metrics collector.
    pub fn host_unread(&self, collector: &'static str, reason: &'static str) {
        *self.0.host_unread.lock().entry((collector, reason)).or_default() += 1;
    }

    /// Records the duration of one write and sync of a WAL.
    pub fn committed(&self, log: &'static str, seconds: f64) {
        let mut commits = self.0.commits.lock();
        commits.by_log.entry(log).or_insert_with(|| Histogram::new(buckets::COMMIT_S)).observe(seconds);
        commits.count += 1;
        if commits.recent_s.len() == COMMITS_KEPT {
            commits.recent_s.pop_front();
        }
        commits.recent_s.push_back(seconds);
    }

    /// Counts one sync of a WAL, and the bytes that it has covered.
    pub fn synced(&self, log: &'static str, bytes: u64) {
        let mut commits = self.0.commits.lock();
        let (syncs, written) = commits.written.entry(log).or_default();
        *syncs += 1;
        *written += bytes;
    }

    /// Offers a successful or failed commit to the gateway's own traces. `now_ns` is the time at which it ended.
    pub fn traced(&self, commit: &Commit, now_ns: u64) {
        self.0.spans.commit(commit, now_ns);
    }

    /// Enables the sampling of commits and pushes as spans, which is off by default.
    pub fn trace(&self) {
        self.0.spans.turn_on();
    }

    /// Returns the spans since the last call as an OTLP request with their count, or `None` if there are none.
    pub fn own_spans(&self, node: &str) -> Option<(Vec<u8>, u32)> {
        self.0.spans.take(node)
    }

    /// Records the duration of a request to a receiver. `status` is the gRPC code or the HTTP status.
    pub fn call(&self, source: Source, signal: Signal, status: u16, seconds: f64) {
        let new = || Histogram::new(buckets::CALL_MS);
        self.0.calls.lock().entry((source, signal, status)).or_insert_with(new).observe(seconds * 1000.0);
    }

    /// Returns the counters of a destination, and creates them if necessary. They are reset if the destination keeps
    /// its kind and name but changes otherwise, for example in its URL or signals.
    pub fn register(&self, info: DestinationInfo) -> Arc<Destination> {
        let mut destinations = self.0.destinations.lock();
        if let Some(known) = destinations.iter().find(|d| **d.info() == info) {
            return known.clone();
        }
        destinations.retain(|d| (&d.info().kind, &d.info().name) != (&info.kind, &info.name));
        let destination = Arc::new(Destination::new(info, self.0.spans.clone()));
        destinations.push(destination.clone());
        destination
    }

    /// Records a successful configuration load. `sha256` is a hexadecimal hash of the configuration.
    pub fn config_loaded(&self, sha256: &str) {
        let mut config = self.0.config.lock();
        config.sha256 = sha256.to_owned();
        config.ok = true;
        config.ok_at_s = unix_ms() as f64 / 1000.0;
    }

    pub fn config_refused(&self) {
        let mut config = self.0.config.lock();
        config.ok = false;
        config.failures += 1;
    }

    /// Records how long the recovery of a WAL took at startup.
    pub fn recovered(&self, log: &'static str, took: Duration) {
        self.0.recoveries.lock().insert(log, took);
    }

    fn metrics_log(&self) -> remote_storage_families::MetricsLog {
        let name = Signal::Metrics.name();
        remote_storage_families::MetricsLog {
            newest_s: self.0.newest_metrics.load(Ordering::Relaxed) as f64 / 1000.0,
            recovery_s: self.0.recoveries.lock().get(name).map_or(0.0, Duration::as_secs_f64),
            damage: self.0.damaged.lock().iter().filter(|((log, _), _)| *log == name).map(|(_, count)| count).sum(),
        }
    }

    pub fn probe(&self) -> &Probe {
        &self.0.probe
    }

    pub fn problems(&self) -> &problems::Problems {
        &self.0.problems
    }

    pub fn components(&self) -> &Components {
        &self.0.components
    }

    pub fn listeners(&self) -> &Listeners {
        &self.0.listeners
    }

    pub fn kafka_lags(&self) -> &kafka::KafkaLags {
        &self.0.kafka_lags
    }

    pub fn attributions(&self) -> &attribution::Attributions {
        &self.0.attributions
    }

    pub fn scrapes(&self) -> &Scrapes {
        &self.0.scrapes
    }

    pub fn edges(&self) -> &Edges {
        &self.0.edges
    }

    pub fn sampling(&self) -> &sampling::Sampling {
        &self.0.sampling
    }

    pub fn fleet(&self) -> &fleet::Fleet {
        &self.0.fleet
    }

    pub fn incidents(&self) -> &incidents::OpenIncidents {
        &self.0.incidents
    }

    pub fn senders(&self) -> &senders::Senders {
        &self.0.senders
    }

    pub fn usage(&self) -> &usage::Usage {
        &self.0.usage
    }

    pub fn started_ms(&self) -> u64 {
        self.0.started_ms
    }

    pub fn accepted_items(&self, signal: Signal) -> u64 {
        self.sum_accepted(signal, |counters| &counters.items)
    }

    /// Returns the refused records by reason, summed over all sources.
    pub fn refused_by_reason(&self, signal: Signal) -> BTreeMap<&'static str, u64> {
        let mut by_reason = BTreeMap::new();
        for ((_, _, reason), count) in self.0.refused.lock().iter().filter(|((_, s, _), _)| *s == signal) {
            *by_reason.entry(*reason).or_default() += count;
        }
        by_reason
    }

    /// Returns the dropped records by rule, both before the WAL and for each destination. Drops by `process` are
    /// counted once and not per destination.
    pub fn dropped_by_rule(&self, signal: Signal, snapshot: &StatusSnapshot) -> BTreeMap<String, u64> {
        let mut by_rule = BTreeMap::new();
        for ((s, rule), count) in self.0.dropped.lock().iter() {
            if *s == signal {
                *by_rule.entry(rule.clone()).or_default() += count;
            }
        }
        for (stage, count) in snapshot.processed.get(&signal).into_iter().flatten() {
            *by_rule.entry(stage.clone()).or_default() += count;
        }
        let ledgers = snapshot.destinations.iter().flat_map(|d| &d.ledgers).filter(|l| l.signal == signal);
        for (rule, count) in ledgers.flat_map(|ledger| &ledger.dropped) {
            *by_rule.entry(rule.clone()).or_default() += count;
        }
        by_rule
    }

    /// Returns the records that were dropped independently of any destination, by signal and rule.
    pub fn dropped_before_delivery(&self) -> BTreeMap<(Signal, String), u64> {
        self.0.dropped.lock().clone()
    }

    /// Returns the damage by WAL and kind.
    pub fn damage(&self) -> BTreeMap<(&'static str, String), u64> {
        self.0.damaged.lock().clone()
    }

    /// Returns the damage by kind, summed over all WALs.
    pub fn damage_by_kind(&self) -> BTreeMap<String, u64> {
        let mut by_kind = BTreeMap::new();
        for ((_, kind), count) in self.0.damaged.lock().iter() {
            *by_kind.entry(kind.clone()).or_default() += count;
        }
        by_kind
    }

    /// Returns a row for each source and each signal that it can carry, and for any other pair that has counted
    /// records.
    pub fn sources(&self) -> Vec<SourceTotals> {
        let refused = self.0.refused.lock();
        let refused_of = |source, signal| {
            let following = refused.range((source, signal, "")..);
            following.take_while(|((s, g, _), _)| (*s, *g) == (source, signal)).map(|(_, count)| count).sum()
        };
        let mut rows = Vec::new();
        for &source in Source::ALL {
            for signal in Signal::ALL {
                let counters = &self.0.accepted[source as usize][signal as usize];
                rows.push(SourceTotals {
                    source,
                    signal,
                    accepted: counters.items.load(Ordering::Relaxed),
                    refused: refused_of(source, signal),
                    bytes: counters.bytes.load(Ordering::Relaxed),
                });
            }
        }
        rows.retain(|row| row.source.can_carry(row.signal) || row.accepted + row.refused > 0);
        rows
    }

    pub fn commit_times(&self) -> CommitTimes {
        let commits = self.0.commits.lock();
        let count = commits.count;
        let mut recent = commits.recent_s.iter().copied().collect::<Vec<f64>>();
        drop(commits);
        recent.sort_by(f64::total_cmp);
        let at = |share: f64| {
            let rank = (recent.len() as f64 * share).ceil() as usize;
            recent.get(rank.saturating_sub(1)).map_or(0.0, |seconds| seconds * 1000.0)
        };
        CommitTimes { count, p50_ms: at(0.50), p99_ms: at(0.99) }
    }

    /// Returns the body of `/metrics`. It writes to memory, so it does not fail in practice.
    pub fn exposition(&self, format: Format, snapshot: &StatusSnapshot) -> Result<Vec<u8>, std::fmt::Error> {
        let mut families = families::own(self, snapshot);
        families.extend(alloy::parity(self, snapshot));
        Ok(exposition::encode(&families, format))
    }

    fn sum_accepted(&self, signal: Signal, counter: impl Fn(&AcceptedCounters) -> &AtomicU64) -> u64 {
        self.0.accepted.iter().map(|of_source| counter(&of_source[signal as usize]).load(Ordering::Relaxed)).sum()
    }
}

/// The expiry time of each certificate in Unix seconds, by configuration section (such as `http.tls`) and file.
pub type Expiries = BTreeMap<(String, String), i64>;

#[cfg(test)]
mod tests;
