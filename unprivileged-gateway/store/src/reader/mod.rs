//! What every delivery loop needs: work that ends with the process, and records that must be in quarantine before a cursor passes them.

pub mod cursor_tracker;
pub mod file_lines;
pub mod retry;

use crate::reader::retry::Backoff;
use crate::{Ledger, QuarantineItem, QuarantineLog};
use std::time::Duration;
use tokio::sync::watch;

/// How long a push that is on its way may continue after the end has come, so that its answer still moves the cursor.
const GRACE: Duration = Duration::from_secs(1);

/// What `work` gives, or None when the end has come and [`GRACE`] has passed since: a restart does not wait for a backend that does
/// not answer. What was on its way is then sent again by the next start.
pub async fn unless_stopped<T>(stop: &watch::Receiver<bool>, work: impl Future<Output = T>) -> Option<T> {
    let mut stop = stop.clone();
    let too_long = async {
        // A sender that is gone means the same.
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
