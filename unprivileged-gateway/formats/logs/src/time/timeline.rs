//! Gives the records of one file distinct times that keep their order.
//!
//! Loki discards an entry that has the time and the text of an earlier one, and many logs have only whole seconds. The
//! first record with a time therefore gets it exactly, and each further one a nanosecond more.

use super::Reference;

/// The number of recent times that are remembered, because the processes that share a log do not write in order.
const RECENT_MAX: usize = 8;
const MILLISECOND_NS: u64 = 1_000_000;
/// A record without a time follows the one before it only if both were received within this time.
const FOLLOWS_WITHIN_NS: u64 = 60_000_000_000;

#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// Recent times, each with the number of records that had it.
    recent: [(u64, u64); RECENT_MAX],
    newest: usize,
    /// The receive time of the last record that had a time.
    received_at: u64,
    /// The number of nanoseconds that is added to the first time; see [`Timeline::resumed_at`].
    skipped: u64,
}

impl Timeline {
    /// Returns the timeline for a file that is read from this offset. Earlier records may have had the same time as the
    /// next one, so it starts at a fraction of a millisecond that they are unlikely to have reached.
    pub fn resumed_at(offset: u64) -> Timeline {
        let skipped = if offset == 0 { 0 } else { MILLISECOND_NS / 2 + offset % (MILLISECOND_NS / 4) };
        Timeline { skipped, ..Timeline::default() }
    }

    /// Returns the time for a record whose own time is `own`.
    #[inline]
    pub fn place(&mut self, own: Option<u64>, reference: Reference) -> u64 {
        let (last, _) = self.recent[self.newest];
        let is_recent = last > 0 && reference.at.saturating_sub(self.received_at) < FOLLOWS_WITHIN_NS;
        let at = match own {
            Some(own) => {
                self.received_at = reference.at;
                own
            }
            None if is_recent && !reference.is_of_writing => last,
            None => return reference.at,
        };
        self.newest = self.recent.iter().position(|(time, _)| *time == at).unwrap_or_else(|| {
            let oldest = (0..RECENT_MAX).min_by_key(|index| self.recent[*index].0).unwrap_or(0);
            let skipped = std::mem::take(&mut self.skipped);
            self.recent[oldest] = (at, if at.is_multiple_of(MILLISECOND_NS) { skipped } else { 0 });
            oldest
        });
        let (_, count) = &mut self.recent[self.newest];
        *count += 1;
        at + *count - 1
    }
}
