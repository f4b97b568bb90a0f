//! Helpers for every delivery loop: cancelling work at shutdown, and quarantining records before a cursor passes them.

pub mod cursor_tracker;
pub mod file_lines;
pub mod retry;

use crate::reader::retry::Backoff;
use crate::{Ledger, QuarantineItem, QuarantineLog};
use std::time::Duration;
use tokio::sync::watch;

/// How long a push in flight may continue after the stop signal, so that its response still moves the cursor.
const GRACE: Duration = Duration::from_secs(1);

/// The result of `work`, or None once [`GRACE`] has passed since the stop signal: a restart does not wait for an unresponsive backend. The next start
/// resends what was in flight.
pub async fn unless_stopped<T>(stop: &watch::Receiver<bool>, work: impl Future<Output = T>) -> Option<T> {
    let mut stop = stop.clone();
    let too_long = async {
        // A dropped sender also means stop.
        let _ = stop.wait_for(|s| *s).await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        done = work => Some(done),
        () = too_long => None,
    }
}

/// True once the item is synced in the quarantine log. It is tried until then: the cursor must not pass it before.
pub async fn quarantine_until_synced(
    quarantine: &QuarantineLog,
    ledger: &Ledger,
    stop: &watch::Receiver<bool>,
    item: &QuarantineItem,
) -> bool {
    keep_all(quarantine, ledger, stop, std::slice::from_ref(item)).await
}

/// The same for many: they wait for one sync together.
pub async fn keep_all(
    quarantine: &QuarantineLog,
    ledger: &Ledger,
    stop: &watch::Receiver<bool>,
    items: &[QuarantineItem],
) -> bool {
    let (mut backoff, mut stop) = (Backoff::default(), stop.clone());
    while !*stop.borrow() || backoff.tries() == 0 {
        let refusal = match unless_stopped(&stop, quarantine.keep_all(items)).await {
            Some(Ok(())) => return true,
            Some(Err(refusal)) => refusal,
            None => return false,
        };
        let pause = backoff.next(fastrand::f64(), refusal.retry_after);
        tracing::error!(destination = %ledger.id, error = %refusal, "quarantine cannot take rejected records, will retry");
        ledger.failed(format!("quarantine: {refusal}"), pause);
        tokio::select! { _ = stop.changed() => {} () = tokio::time::sleep(pause) => {} }
    }
    false
}
