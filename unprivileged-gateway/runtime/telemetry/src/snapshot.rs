//! A consistent snapshot of the WALs and destinations, from which the metrics, the status and the web UI are built.

use crate::destination_info::{DestinationInfo, Pace, RECENT_S};
use api::{DestinationTotals, FailingTenant, KubernetesSnapshot, LastError, OrphanedLog, Suspects, Waiting};
use model::signal::Signal;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Provides snapshots. It is called at every scrape and once per second, so it must not wait for the disk.
pub trait StatusSource: Send + Sync + 'static {
    fn snapshot(&self) -> StatusSnapshot;
}

/// The gateway's current state, as opposed to its counters.
#[derive(Clone, Debug, Default)]
pub struct StatusSnapshot {
    pub ready: Ready,
    pub storage: StorageStatus,
    pub memory: MemoryStatus,
    /// One row for each of the four signals and one for the quarantine, whether or not the WAL exists.
    pub logs: Vec<LogStatus>,
    /// All registered destinations, including those that are no longer configured and the local view (`view/local`).
    pub destinations: Vec<DestinationStatus>,
    /// Records that destinations rejected permanently. Replayed records still count while an older one remains.
    pub in_quarantine: u64,
    pub kubernetes: KubernetesSnapshot,
    /// The records that `process` dropped.
    pub processed: crate::Processed,
    /// This is `None` for a standalone gateway.
    pub cluster: Option<crate::cluster::ClusterSnapshot>,
    pub lost: LostBacklogs,
}

/// The backlogs that have gone away with a collector pod, an edge or an ephemeral member.
#[derive(Clone, Debug, Default)]
pub struct LostBacklogs {
    /// Those of the last day.
    pub listed: Vec<OrphanedLog>,
    /// The number that this process has learnt of.
    pub total: u64,
}

impl StatusSnapshot {
    /// Returns the destinations without the local view.
    pub fn backends(&self) -> impl Iterator<Item = &DestinationStatus> {
        self.destinations.iter().filter(|destination| destination.info.kind != "view")
    }

    /// Returns the age of the oldest backlog that more replicas could reduce.
    pub fn backlog_seconds(&self) -> f64 {
        let accepts = |backend: &&DestinationStatus| {
            let Condition { limited, suspects, failing_tenants, .. } = &backend.condition;
            matches!(backend.state, DestinationState::Ok | DestinationState::Idle)
                && limited.is_empty()
                && failing_tenants.is_empty()
                && suspects.is_none()
        };
        self.backends().filter(accepts).map(|backend| backend.totals().waiting.oldest_age_s).fold(0.0, f64::max)
    }
}

/// The state of `/-/ready`, which returns 200 only while `why` is empty.
#[derive(Clone, Debug, Default)]
pub struct Ready {
    pub why: Vec<String>,
    /// Warnings that do not affect readiness.
    pub notes: Vec<String>,
}

impl Ready {
    pub fn ok(&self) -> bool {
        self.why.is_empty()
    }
}

#[derive(Clone, Debug, Default)]
pub struct StorageStatus {
    pub path: String,
    pub max_bytes: u64,
    pub state: StorageState,
}

/// The worst state of any served WAL, according to [`THRESHOLDS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StorageState {
    #[default]
    Ok,
    Warn,
    High,
    Critical,
    Full,
    Closed,
}

/// The fill ratios at which a WAL's state becomes warn, high and critical.
pub const THRESHOLDS: [f64; 3] = [0.70, 0.85, 0.95];

impl StorageState {
    pub const fn name(self) -> &'static str {
        match self {
            StorageState::Ok => "ok",
            StorageState::Warn => "warn",
            StorageState::High => "high",
            StorageState::Critical => "critical",
            StorageState::Full => "full",
            StorageState::Closed => "closed",
        }
    }

    /// Returns the state of a WAL that has used the fraction `fill` of its capacity.
    pub fn of_fill(fill: f64) -> StorageState {
        match fill {
            f if f >= 1.0 => StorageState::Full,
            f if f >= THRESHOLDS[2] => StorageState::Critical,
            f if f >= THRESHOLDS[1] => StorageState::High,
            f if f >= THRESHOLDS[0] => StorageState::Warn,
            _ => StorageState::Ok,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryStatus {
    pub budget_bytes: u64,
    pub used_bytes: u64,
    /// The parts of `used_bytes` that scrapes and delivery use. Requests use the rest.
    pub scrape_bytes: u64,
    pub delivery_bytes: u64,
    pub wal_bytes: u64,
}

impl MemoryStatus {
    /// Breaks the resident memory down by purpose. Reserved bytes count although they may not be resident yet.
    pub fn parts(&self) -> [(&'static str, u64); 6] {
        let [anonymous, program] = crate::memory::status_bytes(["RssAnon:", "RssFile:"]);
        [
            ("requests", self.used_bytes.saturating_sub(self.scrape_bytes + self.delivery_bytes)),
            ("scrapes", self.scrape_bytes),
            ("delivery", self.delivery_bytes),
            ("wal", self.wal_bytes),
            ("program", program),
            ("other", anonymous.saturating_sub(self.used_bytes + self.wal_bytes)),
        ]
    }
}

/// The name of the fifth WAL. The other four are named by [`Signal::name`].
pub const QUARANTINE: &str = "quarantine";

#[derive(Clone, Debug, Default)]
pub struct LogStatus {
    /// A signal's name or [`QUARANTINE`].
    pub name: &'static str,
    /// Whether a destination or the local view uses the signal. If not, it is refused and the other fields are zero.
    pub served: bool,
    pub bytes: u64,
    pub segments: u64,
    /// The space that is always available to this WAL.
    pub guarantee_bytes: u64,
    /// The guarantee plus the currently free shared space. It is the denominator of `fill`.
    pub capacity_bytes: u64,
    /// The used fraction of the capacity, from 0 to 1.
    pub fill: f64,
    /// Why the WAL accepts no records, if it is closed.
    pub closed: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DestinationState {
    /// The destination is sending or is ready to send.
    Ok,
    /// The last request failed, and the records stay in the backlog.
    Retrying,
    /// The destination responds but refuses every request. It is retried, and the records stay in the backlog.
    Refused,
    /// There is nothing to send.
    #[default]
    Idle,
    /// The quarantine is full, so delivery does not continue until an operator acts.
    Stopped,
    /// The destination is registered but no longer configured.
    Removed,
}

impl DestinationState {
    /// Returns the API's `state` field. A refused destination is `retrying` there, and also has a `refusal` field.
    pub const fn name(self) -> &'static str {
        match self {
            DestinationState::Ok => "ok",
            DestinationState::Retrying | DestinationState::Refused => "retrying",
            DestinationState::Idle => "idle",
            DestinationState::Stopped => "stopped",
            DestinationState::Removed => "removed",
        }
    }
}

/// The response with which a destination refuses every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The signals whose requests are refused. An OTLP destination may accept the others.
    pub signals: Vec<Signal>,
    /// The time of the first refusal.
    pub since_ms: u64,
    /// The HTTP status, or `None` if there was none, for example after a TLS error.
    pub status: Option<u16>,
    /// The status, the request URL and the backend's error text.
    pub text: String,
}

impl Refusal {
    /// Parses the status from a `text` that starts like `HTTP 400`.
    pub fn new(signal: Signal, since_ms: u64, text: String) -> Refusal {
        let status = text.strip_prefix("HTTP ").and_then(|rest| rest.get(..3)?.parse().ok());
        Refusal { signals: vec![signal], since_ms, status, text }
    }
}

/// Returns whether `at_ms` lies within the window of [`Pace`] that ends at `now_ms`.
pub fn is_recent(at_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(at_ms) < RECENT_S * 1_000
}

/// Why a destination is slow or blocked, and what it rejected, over all its signals.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    /// The rejections since startup, by reason.
    pub rejections: BTreeMap<String, Rejection>,
    /// The records that the destination keeps failing on.
    pub suspects: Option<Suspects>,
    /// The label sets of the streams that the destination rate-limits.
    pub limited: Vec<String>,
    /// The tenants that the destination fails on while it accepts others.
    pub failing_tenants: Vec<FailingTenant>,
    /// The time of the first failure since the last accepted request.
    pub failing_since_ms: Option<u64>,
    /// The time of the last accepted request.
    pub accepted_at_ms: Option<u64>,
    /// This is set while the destination refuses every request of some signal.
    pub refusal: Option<Refusal>,
    /// Whether delivery has stopped because rejected records do not fit into the quarantine.
    pub is_quarantine_full: bool,
    /// Whether the last failure was one of the gateway's own disk.
    pub is_disk_unreadable: bool,
    /// This is `None` if there were no recent requests.
    pub pace: Option<Pace>,
}

/// The state of one destination. Each ledger is read under one lock, so [`LedgerSnapshot::adds_up`] holds.
#[derive(Clone, Debug)]
pub struct DestinationStatus {
    pub info: Arc<DestinationInfo>,
    pub configured: bool,
    pub state: DestinationState,
    pub last_error: Option<LastError>,
    pub next_try_ms: Option<u64>,
    /// One ledger for each signal of the destination.
    pub ledgers: Vec<LedgerSnapshot>,
    pub condition: Condition,
}

impl DestinationStatus {
    pub fn totals(&self) -> DestinationTotals {
        let sum = |of: fn(&LedgerSnapshot) -> u64| self.ledgers.iter().map(of).sum();
        DestinationTotals {
            accepted: sum(|ledger| ledger.accepted),
            sent: sum(|ledger| ledger.sent),
            waiting: Waiting {
                records: sum(|ledger| ledger.waiting.records),
                bytes: sum(|ledger| ledger.waiting.bytes),
                oldest_age_s: self.ledgers.iter().map(|ledger| ledger.waiting.oldest_age_s).fold(0.0, f64::max),
            },
            quarantined: sum(LedgerSnapshot::quarantined_records),
            dropped: sum(|ledger| ledger.dropped_records() + ledger.processed_records()),
            damaged: sum(|ledger| ledger.damaged),
            unwanted: sum(|ledger| ledger.unwanted),
            unaccounted: sum(|ledger| ledger.unaccounted),
            sent_bytes: sum(|ledger| ledger.sent_bytes),
            retries: sum(|ledger| ledger.retries),
        }
    }
}

/// The WAL's side of a destination's ledger. After a restart, `accepted` starts at the size of the recovered backlog.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct BacklogTotals {
    pub accepted: u64,
    pub waiting: Waiting,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordsAndBytes {
    pub records: u64,
    pub bytes: u64,
}

/// A destination's ledger for one signal. Counts are in records unless the name ends in `bytes`.
#[derive(Clone, Debug, PartialEq)]
pub struct LedgerSnapshot {
    pub signal: Signal,
    pub accepted: u64,
    pub sent: u64,
    /// The compressed size on the wire.
    pub sent_bytes: u64,
    pub waiting: Waiting,
    /// Quarantined records, by reason.
    pub quarantined: BTreeMap<String, RecordsAndBytes>,
    /// Dropped records, by rule.
    pub dropped: BTreeMap<String, u64>,
    /// Records that `process` dropped before the WAL, by stage.
    pub processed: BTreeMap<String, u64>,
    pub damaged: u64,
    /// Records that the destination's `where` does not select, or that it has got from another member.
    pub unwanted: u64,
    /// The records for which delivery has lost the outcome. They are also counted as quarantined.
    pub unaccounted: u64,
    pub retries: u64,
    /// Lines that were truncated.
    pub cut: u64,
    /// Records that releases have added to the backlog. They are a part of `accepted`.
    pub released: u64,
}

impl LedgerSnapshot {
    pub fn new(signal: Signal) -> LedgerSnapshot {
        LedgerSnapshot {
            signal,
            accepted: 0,
            sent: 0,
            sent_bytes: 0,
            waiting: Waiting::default(),
            quarantined: BTreeMap::new(),
            dropped: BTreeMap::new(),
            processed: BTreeMap::new(),
            damaged: 0,
            unwanted: 0,
            unaccounted: 0,
            retries: 0,
            cut: 0,
            released: 0,
        }
    }

    pub fn quarantined_records(&self) -> u64 {
        self.quarantined.values().map(|loss| loss.records).sum()
    }

    pub fn dropped_records(&self) -> u64 {
        self.dropped.values().sum()
    }

    pub fn processed_records(&self) -> u64 {
        self.processed.values().sum()
    }

    /// Checks the ledger's invariant that every accepted record has exactly one outcome.
    pub fn adds_up(&self) -> bool {
        let dropped = self.dropped_records() + self.processed_records();
        let lost = self.quarantined_records() + dropped + self.damaged;
        self.accepted == self.sent + self.waiting.records + self.unwanted + lost && self.unaccounted == 0
    }
}

/// Records that a destination rejected permanently. They were quarantined or dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejection {
    pub records: u64,
    /// The time of the latest rejection.
    pub at_ms: u64,
    /// The destination's error text for the latest rejection.
    pub text: String,
    /// The stream labels or `service.name` of the latest rejected record. It is empty if they are unknown.
    pub from: String,
}
