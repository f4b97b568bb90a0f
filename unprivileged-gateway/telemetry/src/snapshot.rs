//! One consistent snapshot of the WALs and destinations, from which metrics, status and the web UI are printed.

use crate::destination::{DestinationInfo, Pace, RECENT_S};
use crate::kubernetes::KubernetesSnapshot;
use model::signal::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The owner of the logs and the destinations. Called at every scrape and once a second; it must not wait for the disk.
pub trait StatusSource: Send + Sync + 'static {
    fn snapshot(&self) -> StatusSnapshot;
}

/// Everything that is read rather than counted.
#[derive(Clone, Debug, Default)]
pub struct StatusSnapshot {
    pub ready: Ready,
    pub storage: StorageStatus,
    pub memory: MemoryStatus,
    /// One row a log that exists or could exist: the four signals, and `quarantine`.
    pub logs: Vec<LogStatus>,
    /// Every registered destination, those that left the configuration included, and the local view (kind `view`, name `local`).
    pub destinations: Vec<DestinationStatus>,
    /// Records that destinations rejected permanently. Replayed ones still count while an older one stays.
    pub in_quarantine: u64,
    pub kubernetes: KubernetesSnapshot,
    /// What `process` dropped.
    pub processed: crate::Processed,
    /// None: a standalone gateway.
    pub cluster: Option<crate::cluster::ClusterSnapshot>,
}

impl StatusSnapshot {
    /// The destinations without the local view.
    pub fn backends(&self) -> impl Iterator<Item = &DestinationStatus> {
        self.destinations.iter().filter(|destination| destination.info.kind != "view")
    }

    /// The part of the lag that more replicas could reduce.
    pub fn backlog_seconds(&self) -> f64 {
        let accepts = |backend: &&DestinationStatus| {
            let Condition { limited, suspects, .. } = &backend.condition;
            matches!(backend.state, DestinationState::Ok | DestinationState::Idle)
                && limited.is_empty()
                && suspects.is_none()
        };
        self.backends().filter(accepts).map(|backend| backend.totals().waiting.oldest_age_s).fold(0.0, f64::max)
    }
}

/// `/-/ready`: 200 only while `why` is empty. Each entry is a sentence.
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

/// The worst state of any served log. Thresholds: [`THRESHOLDS`].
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

/// Shares of a log's capacity at which it is called warn, high and critical.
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

    /// The state of a log that has used `fill` of its capacity; 1.0 and above is full.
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
    /// Of `used_bytes`; the rest is requests.
    pub scrape_bytes: u64,
    pub wal_bytes: u64,
}

impl MemoryStatus {
    /// What the resident memory is for. Reserved bytes count although they may not be resident yet.
    pub fn parts(&self) -> [(&'static str, u64); 5] {
        let [anonymous, program] = crate::alloy::status_bytes(["RssAnon:", "RssFile:"]);
        [
            ("requests", self.used_bytes.saturating_sub(self.scrape_bytes)),
            ("scrapes", self.scrape_bytes),
            ("wal", self.wal_bytes),
            ("program", program),
            ("other", anonymous.saturating_sub(self.used_bytes + self.wal_bytes)),
        ]
    }
}

/// The name of the fifth log, in addition to the four of [`Signal::name`].
pub const QUARANTINE: &str = "quarantine";

/// One log of the folder.
#[derive(Clone, Debug, Default)]
pub struct LogStatus {
    /// A signal's name or [`QUARANTINE`].
    pub name: &'static str,
    /// False: neither destination nor view, so nothing is taken; the other fields are zero.
    pub served: bool,
    pub bytes: u64,
    pub segments: u64,
    /// What this log may always use.
    pub guarantee_bytes: u64,
    /// Guarantee plus what is free of the shared part now: the denominator of `fill`.
    pub capacity_bytes: u64,
    /// 0.0 to 1.0.
    pub fill: f64,
    /// Why intake is closed, as a sentence.
    pub closed: Option<String>,
}

/// What a destination is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DestinationState {
    /// Sending, or ready to.
    Ok,
    /// The last request failed; the data waits.
    Retrying,
    /// The destination responds and refuses every request. It is retried, and the data waits.
    Refused,
    /// Nothing to send.
    #[default]
    Idle,
    /// It will not continue without an operator, because the quarantine is full.
    Stopped,
    /// Registered, but no longer in the configuration.
    Removed,
}

impl DestinationState {
    /// The field `state` of the API. A refused destination is `retrying` there, and has the field `refusal`.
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

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LastError {
    /// Unix milliseconds.
    pub at_ms: u64,
    pub text: String,
}

/// The response with which a destination refuses every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The signals whose requests are refused. An OTLP destination may accept the others.
    pub signals: Vec<Signal>,
    /// Unix milliseconds of the first refusal.
    pub since_ms: u64,
    /// The HTTP status, or None if there was none, as after a TLS error.
    pub status: Option<u16>,
    /// The status, the requested URL and the backend's text.
    pub text: String,
}

impl Refusal {
    /// Takes the status from a `text` that begins like `HTTP 400`.
    pub fn new(signal: Signal, since_ms: u64, text: String) -> Refusal {
        let status = text.strip_prefix("HTTP ").and_then(|rest| rest.get(..3)?.parse().ok());
        Refusal { signals: vec![signal], since_ms, status, text }
    }
}

/// Whether a response at `at_ms` still shows what its destination does at `now_ms`. The period is that of [`Pace`].
pub fn is_recent(at_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(at_ms) < RECENT_S * 1_000
}

/// Why a destination is slow or blocked, and what it rejected, over all its signals.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    /// Since the start, by reason.
    pub rejections: BTreeMap<String, Rejection>,
    /// Records that it fails on.
    pub suspects: Option<Suspects>,
    /// Label sets of the streams that it limits.
    pub limited: Vec<String>,
    /// Unix milliseconds of the first failure since it accepted something.
    pub failing_since_ms: Option<u64>,
    /// Unix milliseconds of the last accepted request.
    pub accepted_at_ms: Option<u64>,
    /// Set while it refuses every request of some signal.
    pub refusal: Option<Refusal>,
    /// It has stopped because rejected records do not fit into the quarantine.
    pub is_quarantine_full: bool,
    /// None: no recent requests.
    pub pace: Option<Pace>,
}

/// One destination. Its ledgers were each read under one lock, so that [`LedgerSnapshot::adds_up`].
#[derive(Clone, Debug)]
pub struct DestinationStatus {
    pub info: Arc<DestinationInfo>,
    pub configured: bool,
    pub state: DestinationState,
    pub last_error: Option<LastError>,
    /// Unix milliseconds.
    pub next_try_ms: Option<u64>,
    /// One a signal it takes.
    pub ledgers: Vec<LedgerSnapshot>,
    pub condition: Condition,
}

/// The numbers of a destination over all its signals. `/api/v1/status` has each under its name here.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct DestinationTotals {
    pub accepted: u64,
    pub sent: u64,
    pub waiting: Waiting,
    pub quarantined: u64,
    pub dropped: u64,
    pub damaged: u64,
    pub sent_bytes: u64,
    pub retries: u64,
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
            sent_bytes: sum(|ledger| ledger.sent_bytes),
            retries: sum(|ledger| ledger.retries),
        }
    }
}

/// What is between a destination's cursor and the synced end of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Waiting {
    pub records: u64,
    pub bytes: u64,
    /// Seconds since the oldest waiting record was appended; 0 when none waits.
    pub oldest_age_s: f64,
}

/// The log's own answer: what entered it for this destination, and what is still there. `accepted` starts at a restart with the
/// waiting count that recovery found.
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

/// One destination's ledger of one signal. Units: records, unless named bytes.
#[derive(Clone, Debug, PartialEq)]
pub struct LedgerSnapshot {
    pub signal: Signal,
    pub accepted: u64,
    pub sent: u64,
    /// As sent on the wire, so compressed.
    pub sent_bytes: u64,
    pub waiting: Waiting,
    /// By reason.
    pub quarantined: BTreeMap<String, RecordsAndBytes>,
    /// By rule.
    pub dropped: BTreeMap<String, u64>,
    /// Dropped by `process` before the log, by stage.
    pub processed: BTreeMap<String, u64>,
    pub damaged: u64,
    /// Requests that were sent again.
    pub retries: u64,
    /// Lines sent without their end.
    pub cut: u64,
}

impl LedgerSnapshot {
    /// All zero.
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
            retries: 0,
            cut: 0,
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

    /// The ledger's invariant: every accepted record has exactly one outcome.
    pub fn adds_up(&self) -> bool {
        let dropped = self.dropped_records() + self.processed_records();
        self.accepted == self.sent + self.waiting.records + self.quarantined_records() + dropped + self.damaged
    }
}

/// Records that a destination will not take: they are in quarantine, or dropped by the destination itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejection {
    pub records: u64,
    /// Unix milliseconds, of the newest.
    pub at_ms: u64,
    /// The destination's error text for the newest.
    pub text: String,
    /// The source of the newest: the labels of its stream, or its `service.name`. Empty: not known.
    pub from: String,
}

/// The push that a destination fails on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Suspects {
    /// Records that wait because of it.
    pub records: u64,
    /// Their source, as in [`Rejection::from`].
    pub from: String,
    pub text: String,
    /// Unix milliseconds.
    pub since_ms: u64,
    /// The destination has accepted others meanwhile.
    pub others_accepted: bool,
}
