//! Helpers for every delivery loop: cancelling work at shutdown, and quarantining records before a cursor passes them.

pub mod file_lines;
pub mod progress;
pub mod repeats;
pub mod reroute;
pub mod router;
pub mod stall;
pub mod whole;

use crate::intake::RefusalReason;
use crate::{Ledger, QuarantineItem, QuarantineLog};
use retry::Backoff;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The number of WAL bytes that are read per batch.
pub const BATCH_BYTES: usize = 1 << 20;
/// How long a push in flight may continue after the stop signal, so that its response still moves the cursor.
const GRACE: Duration = Duration::from_secs(1);
const CHECK_SPACE_EVERY: Duration = Duration::from_secs(1);

/// Returns the result of `work`, or `None` once [`GRACE`] has passed since the stop signal, so that an unresponsive
/// backend cannot delay a restart. The next run resends the requests that were in flight.
pub async fn unless_stopped<T>(stop: &CancellationToken, work: impl Future<Output = T>) -> Option<T> {
    let too_long = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = too_long => None,
    }
}

/// Stores many items with one sync, and returns false if the gateway stops first. While the quarantine is full it
/// waits, unless `may_drop` allows it to return with items that are not [kept](QuarantineItem::is_kept).
pub async fn keep_all(
    quarantine: &QuarantineLog,
    ledger: &Ledger,
    stop: &CancellationToken,
    items: &[QuarantineItem],
    may_drop: impl Fn() -> bool,
) -> bool {
    let mut backoff = Backoff::default();
    let is_done = loop {
        let pause = match unless_stopped(stop, quarantine.keep_all(items)).await {
            None => break false,
            Some(Ok(())) => break true,
            Some(Err(refusal)) if refusal.reason == RefusalReason::Full && may_drop() => break true,
            Some(Err(refusal)) if refusal.reason == RefusalReason::Full => {
                ledger.quarantine_full(true);
                CHECK_SPACE_EVERY
            }
            Some(Err(refusal)) => {
                let pause = backoff.jittered(fastrand::f64(), refusal.retry_after);
                tracing::error!(
                    destination = %ledger.id, error = %refusal, "failed to quarantine rejected records, will retry"
                );
                ledger.failed(format!("quarantine: {refusal}"), pause);
                pause
            }
        };
        if tokio::time::timeout(pause, stop.cancelled()).await.is_ok() {
            break false;
        }
    };
    ledger.quarantine_full(false);
    is_done
}
