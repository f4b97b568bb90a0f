//! Finds the position of a time in a WAL, without an index.

use wal::Log;

/// The number of bytes read in each step of the binary search.
const PROBE_BYTES: usize = 64 << 10;

/// Returns the first frame appended at or after `since` (Unix nanoseconds), by binary search. If the clock was set
/// back, the result may be slightly early or late.
pub(super) fn first_since(log: &Log, since: u64) -> u64 {
    let stats = log.stats();
    let mut low = stats.oldest_seq;
    let mut high = stats.synced_seq;
    while low < high {
        let middle = low + (high - low) / 2;
        let found =
            log.reader(middle).read(PROBE_BYTES).ok().and_then(|b| b.frames.first().map(|f| (f.seq, f.appended_at)));
        match found {
            Some((seq, at)) if at < since => low = seq.max(middle) + 1,
            Some(_) | None => high = middle,
        }
    }
    low
}
