//! Times out peers that send the head of a request too slowly.
//!
//! Hyper's own timer starts at the end of the previous response, so it must be as long as the keep-alive timeout. This
//! timer starts at the first byte.
//!
//! Limitation: if a head arrives together with the end of the previous body, timing begins only after the response to
//! that request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The maximum time from the first to the last byte of a request head.
pub(crate) const HEAD: Duration = Duration::from_secs(5);

const IDLE: u8 = 0;
const READING_HEAD: u8 = 1;
const BUSY: u8 = 2;

/// Tracks whether a connection is idle, reading a head or handling a request.
pub(super) struct HeaderTimer {
    phase: AtomicU8,
    /// The number of heads begun so far, which distinguishes a slow head from the next one.
    head: AtomicU64,
    begun: Notify,
}

impl HeaderTimer {
    pub(super) fn new() -> Arc<HeaderTimer> {
        Arc::new(HeaderTimer { phase: AtomicU8::new(IDLE), head: AtomicU64::new(0), begun: Notify::new() })
    }

    pub(super) fn on_read(&self) {
        if self.phase.compare_exchange(IDLE, READING_HEAD, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            self.head.fetch_add(1, Ordering::AcqRel);
            self.begun.notify_one();
        }
    }

    /// Suspends the timer until the response is sent.
    pub(super) fn head_is_read(self: &Arc<HeaderTimer>) -> RequestInProgress {
        self.phase.store(BUSY, Ordering::Release);
        RequestInProgress(self.clone())
    }

    /// Resolves when a head is still incomplete after [`HEAD`].
    pub(super) async fn head_is_late(&self) {
        loop {
            self.begun.notified().await;
            let head = self.head.load(Ordering::Acquire);
            sleep(HEAD).await;
            let same = self.head.load(Ordering::Acquire) == head;
            if same && self.phase.load(Ordering::Acquire) == READING_HEAD {
                return;
            }
            if !same {
                // Another head began while this one was timed, and the two notifications may have been merged.
                self.begun.notify_one();
            }
        }
    }
}

/// Marks the connection as idle when it is dropped.
pub(super) struct RequestInProgress(Arc<HeaderTimer>);

impl Drop for RequestInProgress {
    fn drop(&mut self) {
        self.0.phase.store(IDLE, Ordering::Release);
    }
}
