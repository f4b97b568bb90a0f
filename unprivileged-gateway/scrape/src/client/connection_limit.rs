//! Limits the connections to scrape targets.
//!
//! Targets whose last scrape failed share a quarter of the limit, so they cannot delay the others. A connection is kept open between
//! scrapes only while a quarter is free.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Open files that everything else may need: the log, senders, the page.
const FILES_OF_OTHERS: u64 = 1024;
/// More connections than this are of no use: they would be one machine's whole range of ports to one address.
const PLACES_MAX: u64 = 60_000;

pub(super) struct ConnectionLimit {
    all: Arc<Semaphore>,
    failing_targets: Arc<Semaphore>,
    total: usize,
}

/// The right to one open connection.
pub(super) struct ConnectionSlot {
    _one: Option<OwnedSemaphorePermit>,
    /// Held only by those who came through the side entrance, and given back when they are well again.
    failing_targets: Option<OwnedSemaphorePermit>,
}

impl ConnectionLimit {
    /// `files`: what the process may have open.
    pub(super) fn new(files: u64) -> ConnectionLimit {
        let total = files.saturating_sub(FILES_OF_OTHERS).max(files / 2).clamp(4, PLACES_MAX) as usize;
        ConnectionLimit {
            all: Arc::new(Semaphore::new(total)),
            failing_targets: Arc::new(Semaphore::new(total / 4)),
            total,
        }
    }

    /// Waits for a place. `failed`: the last question to this target had no answer.
    pub(super) async fn place(&self, failed: bool) -> ConnectionSlot {
        // Neither semaphore is ever closed.
        let failing = if failed { self.failing_targets.clone().acquire_owned().await.ok() } else { None };
        ConnectionSlot { _one: self.all.clone().acquire_owned().await.ok(), failing_targets: failing }
    }

    /// May a connection stay open until its next question?
    pub(super) fn may_keep(&self, place: &mut ConnectionSlot) -> bool {
        place.failing_targets = None;
        self.all.available_permits() >= self.total / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn those_who_never_answer_fill_a_quarter_and_no_more() {
        let sockets = ConnectionLimit::new(16);
        assert_eq!(sockets.total, 8);
        let failing = [sockets.place(true).await, sockets.place(true).await];
        assert!(sockets.place(true).now_or_never().is_none(), "the third waits");
        let mut well = Vec::new();
        for _ in 0..6 {
            well.push(sockets.place(false).now_or_never().expect("there is room for the others"));
        }
        assert!(!sockets.may_keep(&mut well[0]), "no place is free");
        drop(failing);
        assert!(sockets.may_keep(&mut well[0]));
    }
}
