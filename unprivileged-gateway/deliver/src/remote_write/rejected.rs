//! Series that the receiver rejected lately.
//!
//! Their next samples are sent separately, so that a series that is always rejected costs one more request per scrape instead of a bisection. Of each
//! series and reason one sample in [`KEEP_EVERY`] goes to quarantine; the others are dropped and counted under [`REJECTED_AGAIN`]. Limitation: at
//! most [`SERIES_MAX`] are remembered; the samples of others all go to quarantine.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Rule under which a sample is dropped whose series was rejected for the same reason a moment ago.
pub(super) const REJECTED_AGAIN: &str = "rejected_again";
/// Least time between two entries of quarantine for one series and reason.
const KEEP_EVERY: Duration = Duration::from_secs(600);
/// Some 40 bytes each.
const SERIES_MAX: usize = 10_000;

struct Entry {
    reason: &'static str,
    kept_at: Instant,
    rejected_at: Instant,
    /// Its next samples are sent apart.
    is_apart: bool,
}

/// By [`model::remote_write::identity`].
#[derive(Default)]
pub(super) struct RejectedSeries(Mutex<HashMap<u64, Entry>>);

impl RejectedSeries {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Whether the samples of a series belong into a request of their own.
    pub(super) fn is_apart(&self, series: u64) -> bool {
        self.lock().get(&series).is_some_and(|entry| entry.is_apart)
    }

    /// Whether it was rejected for this reason before.
    pub(super) fn is_known(&self, series: u64, reason: &str) -> bool {
        self.lock().get(&series).is_some_and(|entry| entry.reason == reason)
    }

    /// A single series was rejected. `is_apart`: its next samples may be, too. True: the sample is to be quarantined.
    pub(super) fn add(&self, series: u64, reason: &'static str, is_apart: bool) -> bool {
        let (mut all, now) = (self.lock(), Instant::now());
        if let Some(entry) = all.get_mut(&series).filter(|entry| entry.reason == reason) {
            (entry.rejected_at, entry.is_apart) = (now, entry.is_apart || is_apart);
            let is_due = now.duration_since(entry.kept_at) >= KEEP_EVERY;
            if is_due {
                entry.kept_at = now;
            }
            return is_due;
        }
        if all.len() >= SERIES_MAX {
            all.retain(|_, entry| now.duration_since(entry.rejected_at) < KEEP_EVERY);
        }
        if all.len() < SERIES_MAX {
            all.insert(series, Entry { reason, kept_at: now, rejected_at: now, is_apart });
        }
        true
    }

    /// A series that was sent apart was accepted: it may travel with the others again.
    pub(super) fn accepted(&self, series: u64) {
        if let Some(entry) = self.lock().get_mut(&series) {
            entry.is_apart = false;
        }
    }

    /// Forgets series of which nothing was received for long.
    pub(super) fn tidy(&self) {
        let now = Instant::now();
        self.lock().retain(|_, entry| now.duration_since(entry.rejected_at) < KEEP_EVERY * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn quarantine_gets_one_sample_of_a_series_and_reason_in_ten_minutes() {
        let rejected = RejectedSeries::default();
        let mut kept = 0;
        for _ in 0..(3_600 / 15) {
            kept += u32::from(rejected.add(1, "out_of_bounds", true));
            assert!(rejected.is_apart(1) && !rejected.is_apart(2));
            tokio::time::advance(Duration::from_secs(15)).await;
        }
        assert_eq!(kept, 6);
        assert!(rejected.add(1, "out_of_order", true), "another reason is news");
        rejected.accepted(1);
        assert!(!rejected.is_apart(1) && !rejected.add(1, "out_of_order", false) && !rejected.is_apart(1));
        tokio::time::advance(KEEP_EVERY * 2).await;
        rejected.tidy();
        assert!(rejected.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_remembered_series_is_bounded() {
        let rejected = RejectedSeries::default();
        (0..SERIES_MAX as u64 + 5).for_each(|series| assert!(rejected.add(series, "refused", true)));
        assert!(rejected.add(SERIES_MAX as u64, "refused", true) && !rejected.is_apart(SERIES_MAX as u64));
        tokio::time::advance(KEEP_EVERY).await;
        assert!(rejected.add(SERIES_MAX as u64, "refused", true) && rejected.is_apart(SERIES_MAX as u64));
    }
}
