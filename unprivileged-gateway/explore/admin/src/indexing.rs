//! Keeps the search index current.
//!
//! The index polls, so that a commit never has to notify it. It polls often enough to find the new frames in the WAL's
//! memory. Those of a sudden burst are read from the disk.

use crate::App;
use std::sync::Arc;
use std::time::{Duration, Instant};
use view::disk::Storage;

/// The interval of the updates that also index backlogs and remove the indexes of deleted segments.
const UPDATE_INTERVAL: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The bytes that should arrive during a pause. The WAL keeps several times as many for the index.
const PAUSE_BYTES: u64 = 1 << 20;

/// Returns the next pause, given the bytes that have arrived in the time `elapsed`. It grows slowly, because a load
/// that comes in bursts looks idle between them.
fn next_pause(pause: Duration, elapsed: Duration, bytes: u64) -> Duration {
    let at_this_rate = elapsed.mul_f64(PAUSE_BYTES as f64 / bytes.max(1) as f64);
    at_this_rate.min(2 * pause).clamp(PAUSE_MIN, UPDATE_INTERVAL)
}

/// It never returns.
pub(super) async fn keep_index(app: Arc<App>) {
    let mut update_at = Instant::now();
    let mut pause = PAUSE_MIN;
    let mut polled = (Instant::now(), 0);
    loop {
        if let Ok((store, config)) = app.parts.wal.store() {
            let storage = Storage::of(&store, &config);
            drop(store);
            let now = Instant::now();
            let bytes = storage.followed_bytes();
            pause = next_pause(pause, now - polled.0, bytes.saturating_sub(polled.1));
            polled = (now, bytes);
            let result = if now >= update_at {
                update_at = now + UPDATE_INTERVAL;
                app.searcher.update_index(storage).await
            } else {
                app.searcher.follow(storage).await
            };
            if let Err(error) = result {
                tracing::warn!(%error, "failed to update the search index, will retry");
            }
        }
        tokio::time::sleep(pause).await;
    }
}
