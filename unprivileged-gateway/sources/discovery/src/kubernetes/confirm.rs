//! Shows that a pod which records wait for does not exist, by opening the watches of pods again.
//!
//! A watch continues where it has ended, so this costs the API server one small request and no list.

use super::status::Status;
use pods::PodIndex;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// A watch reports the changes that it has missed within this time after it has been opened.
const CATCH_UP: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until it is dropped. A change of `renewals` ends the responses of the watches with these `ids`.
pub(super) async fn run(pods: PodIndex, status: Status, ids: Vec<String>, renewals: watch::Sender<()>) {
    loop {
        pods.doubted().await;
        let asked_at = Instant::now();
        renewals.send_replace(());
        // The status has no notification, and this loop runs only while records wait.
        while !status.open_since(&ids).is_some_and(|since| since >= asked_at && since.elapsed() >= CATCH_UP) {
            sleep(POLL_INTERVAL).await;
        }
        pods.confirm(asked_at);
    }
}
