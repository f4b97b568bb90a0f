//! Chooses how much of the WAL to wait for and to read, so that a batch becomes full requests.
//!
//! Loki's pushes are limited by their encoded size, which may be many times the stored size or a fraction of it. The
//! ratio is therefore learned from the recent batches. Limitation: a batch consists of whole frames, so the pushes of
//! very large frames are less full.
//!
//! The *worth* of a push is the stored size that fills it. For example, if 100 KiB in the WAL have become 400 KiB of
//! pushes, a push of 1 MiB is worth about 250 KiB, and a batch is planned as one to four times that.

use crate::push::PLANNED_BYTES;
use store::reader::BATCH_BYTES;
use wal::Frame;

/// A batch with more tenants than this makes the next one larger, so that the pushes are not too small.
pub(super) const FEW_TENANTS: usize = 4;
/// The maximum number of pushes that a batch is meant to fill. Pushes of different streams are sent concurrently.
const PUSHES_MAX: usize = 4;
/// The share of a push that is planned. The rest absorbs errors of the estimate.
const PLANNED_FILL: f64 = 0.96;
/// The maximum stored size of a planned batch. That much must fit into the WAL's memory while the reader waits.
const STORED_BYTES_MAX: usize = 3 << 20;
/// A batch should have at least this many frames, so that the last one matters little.
const FRAMES_MIN: usize = 8;

#[derive(Default)]
pub(super) struct BatchSize {
    planned_bytes_max: usize,
    /// The stored and the encoded size of recent batches for Loki. Each batch halves the weight of the earlier ones.
    stored_bytes: usize,
    pushed_bytes: usize,
    /// The stored size of the last batch, and the average size of its frames.
    pub(super) last_bytes: usize,
    frame_bytes: usize,
    pub(super) last_tenants: usize,
}

impl BatchSize {
    /// Waiting for a batch must not fill a small WAL, so a batch is at most half of [`retry::Options::lead_bytes`].
    pub(super) fn new(lead_bytes: u64) -> BatchSize {
        let planned_bytes_max = (lead_bytes / 2).clamp(1, STORED_BYTES_MAX as u64) as usize;
        BatchSize { planned_bytes_max, ..BatchSize::default() }
    }

    pub(super) fn note_batch(&mut self, frames: &[Frame]) {
        self.last_bytes = frames.iter().map(|frame| frame.payload.len()).sum();
        self.frame_bytes = self.last_bytes / frames.len().max(1);
        self.stored_bytes = self.stored_bytes / 2 + self.last_bytes;
        self.pushed_bytes /= 2;
    }

    pub(super) fn note_push(&mut self, raw_bytes: usize) {
        self.pushed_bytes += raw_bytes;
    }

    /// Returns the stored size that fills one push to Loki, if it is known and the tenants are few.
    fn push_worth(&self) -> Option<usize> {
        if self.pushed_bytes == 0 || self.last_tenants > FEW_TENANTS {
            return None;
        }
        let bytes = PLANNED_FILL * PLANNED_BYTES as f64 * self.stored_bytes as f64 / self.pushed_bytes as f64;
        Some((bytes as usize).clamp(1, self.planned_bytes_max))
    }

    /// Returns the unread size that ends the wait for more. `has_queue` means that the backend is the bottleneck.
    pub(super) fn enough(&self, has_queue: bool) -> usize {
        // Without a plan, this is less than a batch, so that no small second batch follows.
        let Some(worth) = self.push_worth() else { return self.unplanned_bytes() * 3 / 4 };
        // A batch should have `FRAMES_MIN` frames, and a push for each tenant.
        let wanted = (FRAMES_MIN * self.frame_bytes).div_ceil(worth).max(self.last_tenants);
        let pushes = if has_queue { self.pushes_max(worth) } else { wanted.clamp(1, self.pushes_max(worth)) };
        pushes * worth
    }

    /// Returns the size to read. `unread` is `None` for a reader that is far behind.
    pub(super) fn to_read(&self, unread: Option<u64>) -> usize {
        let Some(worth) = self.push_worth() else {
            return self.unplanned_bytes();
        };
        let unread = unread.map_or(usize::MAX, |bytes| bytes as usize);
        let enough = self.enough(false);
        if unread < enough {
            // The wait has ended before enough had arrived.
            return enough;
        }

        let pushes = (unread / worth).min(self.pushes_max(worth));
        // A read ends with the frame that exceeds its size, so it asks for one frame less.
        (pushes * worth).saturating_sub(self.frame_bytes).max(1)
    }

    fn unplanned_bytes(&self) -> usize {
        if self.last_tenants > FEW_TENANTS { 4 * BATCH_BYTES } else { BATCH_BYTES }
    }

    fn pushes_max(&self, push_worth: usize) -> usize {
        PUSHES_MAX.min(self.planned_bytes_max / push_worth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_wal_gets_small_batches() {
        let size = BatchSize { stored_bytes: 1, pushed_bytes: 1, ..BatchSize::new(2 << 20) };
        assert!(size.enough(true) <= 1 << 20 && size.to_read(None) <= 1 << 20);
    }

    #[test]
    fn batches_fill_their_pushes_whatever_the_ratio_of_the_sizes() {
        for (ratio, frame_bytes) in [0.5, 1.1, 1.45, 8.0].into_iter().flat_map(|r| [(r, 1_600), (r, 30_000)]) {
            let pushed_bytes = (1e6 * ratio) as usize;
            let size = BatchSize { stored_bytes: 1_000_000, pushed_bytes, frame_bytes, ..BatchSize::new(u64::MAX) };
            for unread in [Some(size.enough(false) as u64), Some(size.enough(true) as u64 + 1), None] {
                let read = size.to_read(unread).next_multiple_of(frame_bytes);
                let pushes = read as f64 * ratio / PLANNED_BYTES as f64;
                assert!(pushes.ceil() <= 1.2 * pushes, "{pushes} pushes for {ratio}, {frame_bytes}, {unread:?}");
            }
        }
    }
}
