//! Finds where the newest N bytes of a log begin, for a destination with a limited backlog.
//!
//! Uses known positions: segment starts, one at each MiB that this process wrote, and those that readers passed. Only where none is near, as in data
//! of an earlier process, is the log read between the two nearest; that records new positions.

use crate::group::{FramePosition, POINT_EVERY_BYTES};
use crate::log::{Log, lock};
use crate::reader::ReadError;
use crate::visible::VisibleState;

/// Tolerance of the result. Unit: payload bytes.
const NEAR_BYTES: u64 = 2 * POINT_EVERY_BYTES;

impl Log {
    /// A sequence number from which at most `bytes` of payload are stored: the lowest one, or one up to about 2 MiB after it.
    pub fn newest(&self, bytes: u64) -> Result<u64, ReadError> {
        let (border, (below, above)) = {
            let shown = lock(&self.0.shown);
            let border = shown.totals.bytes.saturating_sub(bytes);
            (border, shown.around(border))
        };
        if above.bytes_before - border <= NEAR_BYTES {
            return Ok(above.seq);
        }
        let (mut reader, mut at) = (self.reader(below.seq), below.bytes_before);
        loop {
            let batch = reader.read(POINT_EVERY_BYTES as usize)?;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return Ok(above.seq);
            }
            for frame in &batch.frames {
                if at >= border || frame.seq >= above.seq {
                    return Ok(frame.seq.min(above.seq));
                }
                at += frame.payload.len() as u64;
            }
        }
    }
}

impl VisibleState {
    /// The known places next to the one with `border` payload bytes before it: the last below it, and the first at or behind it.
    fn around(&self, border: u64) -> (FramePosition, FramePosition) {
        let end = FramePosition {
            seq: self.totals.next_seq,
            offset: 0,
            items_before: self.totals.items,
            bytes_before: self.totals.bytes,
            appended_at: 0,
        };
        let begin = self.segments.iter().map(|s| FramePosition {
            seq: s.first_seq,
            offset: 0,
            items_before: s.items_before,
            bytes_before: s.bytes_before,
            appended_at: s.first_time,
        });
        let places = begin.chain(self.segments.iter().flat_map(|s| &s.points).copied());
        let places = places.chain(self.notes.values().copied());
        let (mut below, mut above) =
            (FramePosition { seq: 0, offset: 0, items_before: 0, bytes_before: 0, appended_at: 0 }, end);
        for place in places {
            if place.bytes_before < border {
                if place.seq > below.seq {
                    below = place;
                }
            } else if place.seq < above.seq {
                above = place;
            }
        }
        (below, above)
    }
}
