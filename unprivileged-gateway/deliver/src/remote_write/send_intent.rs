//! Persists `sent_upto`, the bound of what may be sent, before sending.
//!
//! Invariant: nothing at or beyond the cursor's `sent_upto` is sent before a higher one is synced. After a crash only the records
//! between the cursor and `sent_upto` can be duplicates.
//!
//! The bound is written well ahead, so that normally no request waits for it. If the disk rejects writes, sending continues and may cause more
//! duplicates.

use wal::{DestinationId, Log};

/// Bytes of the log that the bound reaches ahead, at the mean record size so far.
const AHEAD_BYTES: u64 = 32 << 20;
/// Records that the bound reaches ahead, at least and at most.
const AHEAD_RECORDS: std::ops::RangeInclusive<u64> = 4..=4_096;

#[derive(Default)]
pub(super) struct SendIntent {
    /// In memory; may not be on the disk yet.
    requested_up_to: u64,
    /// Of records so far, for their mean size.
    records: u64,
    bytes: u64,
}

impl SendIntent {
    /// A record of this many stored bytes was read.
    pub(super) fn add_record(&mut self, bytes: usize) {
        self.records += 1;
        self.bytes += bytes as u64;
    }

    /// Writes a new bound when the reader, at `position`, nears the last one. Returns the number below which records may be sent now.
    pub(super) fn extend(&mut self, log: &Log, id: &DestinationId, position: u64) -> u64 {
        let mean = (self.bytes / self.records.max(1)).max(1);
        let ahead = (AHEAD_BYTES / mean).clamp(*AHEAD_RECORDS.start(), *AHEAD_RECORDS.end());
        if position + ahead / 2 >= self.requested_up_to {
            self.requested_up_to = position + ahead;
            log.advance(id, 0, 0, self.requested_up_to);
        }
        match log.is_closed() {
            true => u64::MAX,
            false => log.cursor_synced(id).map_or(0, |cursor| cursor.sent_upto),
        }
    }
}
