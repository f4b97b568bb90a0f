//! Notices a destination that has a backlog and does nothing about it.

use crate::Store;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wal::DestinationId;

/// Watches all signals and shards of one destination.
pub struct StallWatch {
    store: Store,
    id: DestinationId,
    limit: Duration,
    /// The time since which each WAL has had a backlog, by its name.
    backlog_since: BTreeMap<String, Instant>,
}

impl StallWatch {
    /// `limit` is how long a delivery loop may be overdue.
    pub fn new(store: Store, id: DestinationId, limit: Duration) -> StallWatch {
        StallWatch { store, id, limit, backlog_since: BTreeMap::new() }
    }

    /// Describes the stall, if there is one. Call it regularly.
    pub fn check(&mut self) -> Option<String> {
        let now = telemetry::now();
        for shard in self.store.logs().filter(|shard| shard.is_configured(&self.id)) {
            let Some(ledger) = shard.ledger(&self.id) else { continue };
            let records = ledger.backlog().records;
            // Only an operator can free space in the quarantine, and the state of the destination says so.
            if records == 0 || ledger.health().is_quarantine_full || self.store.unset_clock().is_waiting() {
                self.backlog_since.remove(shard.log.name());
                continue;
            }
            let backlog_since = *self.backlog_since.entry(shard.log.name().to_owned()).or_insert(now);
            let overdue = now.saturating_duration_since(ledger.active_until().max(backlog_since));
            if overdue > self.limit {
                let seconds = overdue.as_secs();
                return Some(format!(
                    "it has made no attempt for {seconds} s: {records} records of {} wait",
                    shard.signal
                ));
            }
        }
        None
    }
}
