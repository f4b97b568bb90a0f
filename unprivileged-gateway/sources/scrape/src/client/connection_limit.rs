//! Limits the connections to scrape targets.
//!
//! Targets whose last scrape failed share a quarter of the limit, so they cannot delay the others. A connection is kept
//! open between scrapes only while a quarter is free.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of file descriptors that are reserved for the WAL, senders and the web UI.
const RESERVED_FILES: u64 = 1024;
/// More connections would exhaust the local ports towards a single address.
const SLOTS_MAX: u64 = 60_000;

pub(super) struct ConnectionLimit {
    all: Arc<Semaphore>,
    failing_targets: Arc<Semaphore>,
    total: usize,
}

/// The permit for one open connection.
pub(super) struct ConnectionSlot {
    _one: Option<OwnedSemaphorePermit>,
    /// This permit is held only for targets whose last scrape failed, and is released when they recover.
    failing_targets: Option<OwnedSemaphorePermit>,
}

impl ConnectionLimit {
    /// `files` is the process's limit of open files.
    pub(super) fn new(files: u64) -> ConnectionLimit {
        let total = files.saturating_sub(RESERVED_FILES).max(files / 2).clamp(4, SLOTS_MAX) as usize;
        ConnectionLimit {
            all: Arc::new(Semaphore::new(total)),
            failing_targets: Arc::new(Semaphore::new(total / 4)),
            total,
        }
    }

    /// Waits for a slot. `failed` is true if the last request to this target failed.
    pub(super) async fn slot(&self, failed: bool) -> ConnectionSlot {
        // Neither semaphore is ever closed.
        let failing = if failed { self.failing_targets.clone().acquire_owned().await.ok() } else { None };
        ConnectionSlot { _one: self.all.clone().acquire_owned().await.ok(), failing_targets: failing }
    }

    /// Returns whether a connection may stay open until its next request.
    pub(super) fn may_keep(&self, slot: &mut ConnectionSlot) -> bool {
        slot.failing_targets = None;
        self.all.available_permits() >= self.total / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn failing_targets_use_at_most_a_quarter_of_the_slots() {
        let sockets = ConnectionLimit::new(16);
        assert_eq!(sockets.total, 8);
        let failing = [sockets.slot(true).await, sockets.slot(true).await];
        assert!(sockets.slot(true).now_or_never().is_none(), "a third failing target waits");
        let mut healthy = Vec::new();
        for _ in 0..6 {
            healthy.push(sockets.slot(false).now_or_never().expect("there are slots for the others"));
        }
        assert!(!sockets.may_keep(&mut healthy[0]), "no slot is free");
        drop(failing);
        assert!(sockets.may_keep(&mut healthy[0]));
    }
}
