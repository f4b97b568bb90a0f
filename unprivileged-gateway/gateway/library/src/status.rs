//! Takes snapshots of the gateway's current state: WALs, destinations, memory and readiness.
//!
//! In the names of this file, a *log* is a WAL. A signal is *served* if it has one, which may consist of several
//! *shards*. Each shard has a *ledger* for each destination, with its counters and its health. A snapshot merges them
//! into one row per WAL and one per destination.

use config::Config;
use discovery::kubernetes;
use model::signal::Signal;
use peers::cluster::Cluster;
use peers::leave::OrphanedLogs;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Instant;
use store::budget::{Budget, BudgetShare};
use store::{Health, Ledger, Role, Store};
use telemetry::{
    Condition, DestinationState, DestinationStatus, LogStatus, MemoryStatus, Processed, Ready, StatusSnapshot,
    StatusSource, StorageState, StorageStatus, Suspects, is_recent, unix_ms,
};
use wal::QUARANTINE;

/// A gateway whose WALs were all full is ready again when one is this far below its limit, so that it does not flap.
const READY_MARGIN: f64 = 0.05;

/// The lifecycle phase of the process. It determines `/-/ready`, together with the state of the WALs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Phase {
    Starting = 0,
    Serving = 1,
    Draining = 2,
}

/// The source of status snapshots. It is cheap to clone.
#[derive(Clone)]
pub struct Status(Arc<Inner>);

struct Inner {
    store: Store,
    budget: Budget,
    kubernetes: kubernetes::WatchOutputs,
    cluster: Cluster,
    orphans: OrphanedLogs,
    path: String,
    phase: AtomicU8,
    /// Whether the WALs of all signals were full at the last check.
    is_full: AtomicBool,
}

impl Status {
    pub fn new(
        config: &Config,
        store: Store,
        budget: Budget,
        kubernetes: kubernetes::WatchOutputs,
        cluster: Cluster,
        orphans: OrphanedLogs,
    ) -> Status {
        Status(Arc::new(Inner {
            store,
            budget,
            kubernetes,
            cluster,
            orphans,
            path: config.storage.path.display().to_string(),
            phase: AtomicU8::new(Phase::Starting as u8),
            is_full: AtomicBool::default(),
        }))
    }

    pub fn set_phase(&self, phase: Phase) {
        self.0.phase.store(phase as u8, Ordering::SeqCst);
    }

    /// Collects the reasons `why` the gateway is not ready, and `notes` that only warn. It updates `is_full`.
    fn ready(&self, logs: &[LogStatus]) -> Ready {
        let mut why = Vec::new();
        match self.0.phase.load(Ordering::SeqCst) {
            p if p == Phase::Starting as u8 => why.push("starting: listeners are not bound yet".to_owned()),
            p if p == Phase::Draining as u8 => why.push("draining: the gateway is shutting down".to_owned()),
            _ => {}
        }
        // Each gives a reason while readiness must wait for it, such as for the first list of pods.
        why.extend(self.0.kubernetes.awaited());
        why.extend(self.0.cluster.awaited());

        // A closed quarantine does not affect readiness, because no sender writes to it.
        let served: Vec<&LogStatus> = logs.iter().filter(|log| is_signal_wal(log)).collect();
        let path = &self.0.path;
        for log in &served {
            if let Some(reason) = &log.closed {
                why.push(format!("the {} WAL in {path} is closed: {reason}", log.name));
            }
        }

        // The gateway stays ready until all WALs are full, so that it still gets the other signals.
        let was_full = self.0.is_full.load(Ordering::Relaxed);
        let limit = if was_full { store::PUSH_REFUSED_FROM - READY_MARGIN } else { store::PUSH_REFUSED_FROM };
        let is_full = !served.is_empty() && served.iter().all(|log| log.fill >= limit);
        self.0.is_full.store(is_full, Ordering::Relaxed);

        let mut notes: Vec<String> = self.0.cluster.notice().into_iter().collect();
        for log in served.iter().filter(|log| log.fill >= limit && log.closed.is_none()) {
            let effect = if log.fill >= store::PUSH_REFUSED_FROM { " and refuses new records" } else { "" };
            let message = format!("the {} WAL in {path} is {:.0} % full{effect}", log.name, log.fill * 100.0);
            if is_full {
                why.push(message);
            } else {
                notes.push(message);
            }
        }
        Ready { why, notes }
    }
}

impl StatusSource for Status {
    fn snapshot(&self) -> StatusSnapshot {
        let store = &self.0.store;
        let mut logs: Vec<LogStatus> = Signal::ALL
            .into_iter()
            .map(|signal| log_status(signal.name(), store.shards(signal).iter().map(|shard| &shard.log), store))
            .collect();
        logs.push(log_status(QUARANTINE, [store.quarantine().log()], store));

        let state = logs.iter().filter(|log| is_signal_wal(log)).map(storage_state).max().unwrap_or_default();
        let processed = store.processed();
        StatusSnapshot {
            ready: self.ready(&logs),
            storage: StorageStatus { path: self.0.path.clone(), max_bytes: self.0.store.space().max(), state },
            memory: MemoryStatus {
                budget_bytes: self.0.budget.limit(),
                used_bytes: self.0.budget.used(),
                scrape_bytes: self.0.budget.used_by(BudgetShare::Scrape),
                delivery_bytes: self.0.budget.used_by(BudgetShare::Delivery),
                wal_bytes: store.logs().map(|l| l.log.memory_bytes() as u64).sum(),
            },
            logs,
            destinations: destinations(store, &processed),
            in_quarantine: store.quarantine().kept(),
            processed,
            kubernetes: self.0.kubernetes.snapshot(),
            cluster: self.0.cluster.snapshot(),
            lost: self.0.orphans.lost(),
        }
    }
}

fn is_signal_wal(log: &LogStatus) -> bool {
    log.served && log.name != QUARANTINE
}

fn storage_state(log: &LogStatus) -> StorageState {
    if log.closed.is_some() { StorageState::Closed } else { StorageState::of_fill(log.fill) }
}

/// Sums the statistics of a WAL's shards. A WAL without shards is reported as not served.
fn log_status<'a>(name: &'static str, shards: impl IntoIterator<Item = &'a wal::Log>, store: &Store) -> LogStatus {
    shards.into_iter().map(wal::Log::stats).fold(LogStatus { name, ..LogStatus::default() }, |sum, stats| LogStatus {
        name,
        served: true,
        bytes: sum.bytes + stats.bytes,
        segments: sum.segments + stats.segments as u64,
        guarantee_bytes: store.space().guarantee(name),
        capacity_bytes: store.space().capacity(name),
        fill: stats.pressure.fraction,
        closed: sum.closed.or(stats.closed),
    })
}

/// Returns one row per destination, with the worst state of all its signals and shards.
/// It also clears the failures of the ledgers that have no backlog any more.
fn destinations(store: &Store, processed: &Processed) -> Vec<DestinationStatus> {
    let mut rows: BTreeMap<String, DestinationStatus> = BTreeMap::new();
    let empty = BTreeMap::new();
    for shard in store.logs() {
        let log = &shard.log;
        let processed = processed.get(&shard.signal).unwrap_or(&empty);
        let is_configured: BTreeMap<_, _> =
            log.stats().destinations.into_iter().map(|d| (d.id, d.configured)).collect();
        for (id, ledger) in shard.ledgers().iter() {
            // Skip destinations that `wal forget` has removed since startup.
            let Some(&configured) = is_configured.get(id) else { continue };
            let row = rows.entry(id.to_string()).or_insert_with(|| idle_row(ledger, configured));

            // The shards of a signal are adjacent, and the snapshot at the first of them covers them all.
            if row.ledgers.last().is_none_or(|row_ledger| row_ledger.signal != shard.signal) {
                row.ledgers.push(ledger.snapshot(store.shards(shard.signal), processed));
            }
            let is_backlog_empty = row.ledgers.last().is_some_and(|row_ledger| row_ledger.waiting.records == 0);
            if is_backlog_empty {
                ledger.settled();
            }

            let health = health_among_shards(ledger, store);
            merge_into_row(row, if configured { health } else { as_removed(health) });
        }
    }

    // The local view comes last.
    let mut rows: Vec<DestinationStatus> = rows.into_values().collect();
    rows.sort_by_cached_key(|r| (Role::of_kind(&r.info.kind) == Role::View, r.info.label()));
    rows
}

/// Returns the row of a destination before any shard is merged into it.
fn idle_row(ledger: &Ledger, configured: bool) -> DestinationStatus {
    DestinationStatus {
        info: ledger.account().info().clone(),
        configured,
        state: DestinationState::Idle,
        last_error: None,
        next_try_ms: None,
        ledgers: Vec::new(),
        condition: Condition { pace: ledger.account().pace(Instant::now()), ..Condition::default() },
    }
}

/// Returns the health to show for a destination that is still in the WAL, but no longer in the configuration.
fn as_removed(mut health: Health) -> Health {
    health.state = DestinationState::Removed;
    health.refusal = None;
    health.is_quarantine_full = false;
    health
}

/// Adds the health of one signal and shard. The row keeps the worst state and the newest error.
fn merge_into_row(row: &mut DestinationStatus, health: Health) {
    if rank(health.state) > rank(row.state) {
        row.state = health.state;
        row.next_try_ms = health.next_try_ms;
    }
    if health.last_error.as_ref().map(|error| error.at_ms) > row.last_error.as_ref().map(|error| error.at_ms) {
        row.last_error = health.last_error.clone();
    }
    merge_health(&mut row.condition, health);
}

/// Returns the health of one shard. A shard sees only its own requests and may hold the records of a single program, so
/// its refusal counts as an ordinary failure while the destination accepts other records of the signal.
fn health_among_shards(ledger: &Ledger, store: &Store) -> Health {
    let mut health = ledger.health();
    let Some(refusal) = &health.refusal else { return health };

    // Suspects are the records on which the destination keeps failing.
    let only_suspects_fail = health.suspects.as_ref().is_some_and(|suspects| suspects.others_accepted);
    let shards = store.shards(ledger.signal).iter().filter_map(|shard| shard.ledger(&ledger.id));
    let last_accepted = shards.filter_map(|shard| shard.health().accepted_at_ms).max();
    let Some(accepted_at_ms) = last_accepted else { return health };

    let has_accepted_since_refusal = accepted_at_ms > refusal.since_ms;
    if is_recent(accepted_at_ms, unix_ms()) && (only_suspects_fail || has_accepted_since_refusal) {
        health.refusal = None;
        if health.state == DestinationState::Refused {
            health.state = DestinationState::Retrying;
        }
    }
    health
}

/// Merges the health of one signal and shard into the destination's condition.
fn merge_health(all: &mut Condition, one: Health) {
    // Keep the newest rejection for each reason, with the total number of records.
    for (reason, rejection) in one.rejections {
        let known = all.rejections.entry(reason).or_default();
        let records = known.records + rejection.records;
        if rejection.at_ms >= known.at_ms {
            *known = rejection;
        }
        known.records = records;
    }

    // Prefer suspects whose destination accepts other records.
    let weight = |suspects: &Suspects| (suspects.others_accepted, suspects.records);
    if one.suspects.as_ref().map(weight) > all.suspects.as_ref().map(weight) {
        all.suspects = one.suspects;
    }

    match (&mut all.refusal, one.refusal) {
        (Some(known), Some(refusal)) => {
            known.since_ms = known.since_ms.min(refusal.since_ms);
            // `dedup` is enough, because the shards of a signal are adjacent.
            known.signals.extend(refusal.signals);
            known.signals.dedup();
        }
        (known @ None, refusal) => *known = refusal,
        (Some(_), None) => {}
    }

    all.is_quarantine_full |= one.is_quarantine_full;
    all.is_disk_unreadable |= one.is_disk_unreadable;
    all.accepted_at_ms = all.accepted_at_ms.max(one.accepted_at_ms);
    all.limited.extend(one.limited);
    for tenant in one.failing_tenants {
        match all.failing_tenants.iter_mut().find(|known| known.name == tenant.name) {
            Some(known) => known.records += tenant.records,
            None => all.failing_tenants.push(tenant),
        }
    }
    all.failing_since_ms = all.failing_since_ms.into_iter().chain(one.failing_since_ms).min();
}

/// A worse state has a higher rank.
fn rank(state: DestinationState) -> u8 {
    match state {
        DestinationState::Idle => 0,
        DestinationState::Ok => 1,
        DestinationState::Removed => 2,
        DestinationState::Retrying => 3,
        DestinationState::Refused => 4,
        DestinationState::Stopped => 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{FakeEnvironment, Request, load};
    use model::envelope::{FrameKind, IntakeMetadata};
    use std::time::Duration;
    use store::intake::{FrameSink, IncomingFrame};
    use telemetry::Telemetry;
    use telemetry::source::Source;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_refusal_in_one_shard_is_reported_only_while_no_other_shard_is_accepted() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("c.yaml");
        let text = format!(
            "storage: {{ path: '{}/s', shards: 2 }}\nsend: {{ loki: {{ logs: {{ url: 'http://127.0.0.1:1' }} }} }}\n",
            dir.path().display()
        );
        std::fs::write(&file, text).expect("written");
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        let storage = store::Storage::open(&config, Telemetry::new()).expect("a fresh store opens");
        let intake_meta = IntakeMetadata::default();
        let body = vec![vec![7_u8; 100].into()];
        let signal = Signal::Logs;
        let kind = FrameKind::OtlpLogs;
        let source = Source::OtlpHttp;
        let frame = IncomingFrame { signal, kind, items: 1, intake_meta, body, source, origin: None };
        storage.intake.accept(frame).await.expect("there is space");
        let ledger = |shard: usize| {
            storage.store.shards(signal)[shard].ledger(&wal::DestinationId::new("loki", "logs")).expect("registered")
        };
        let summary = || {
            let row = destinations(&storage.store, &Processed::new()).remove(0);
            (row.state, row.condition.refusal.and_then(|refusal| refusal.status), row.condition.is_quarantine_full)
        };

        ledger(0).refused("HTTP 403 from http://127.0.0.1:1: forbidden".to_owned(), Duration::ZERO);
        assert_eq!(summary(), (DestinationState::Refused, Some(403), false));
        assert_eq!(summary().0.name(), "retrying", "the API reports the refused state as `retrying`");
        // The times have a resolution of one millisecond.
        while ledger(1).health().accepted_at_ms <= ledger(0).health().failing_since_ms {
            ledger(1).succeeded();
        }
        assert_eq!(summary(), (DestinationState::Retrying, None, false));
        ledger(0).quarantine_full(true);
        assert_eq!(summary(), (DestinationState::Stopped, None, true));
        storage.close();
    }
}
