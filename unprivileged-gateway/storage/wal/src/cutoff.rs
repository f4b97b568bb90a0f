//! Finds where a backlog must be cut to keep it within a size or an age.
//!
//! Results are exact to the frame. A search starts from positions that are known in memory (segment starts, and one
//! frame in each MiB that this process wrote), and reads only the frames after them.
//!
//! Limitation: a cut is one sequence number, so a frame that is older than its predecessor is kept as long as that one.

use crate::group::RunningTotals;
use crate::log::Log;
use crate::reader::{ReadError, Reader};
use crate::state::Cursor;

/// The amount of payload that a search reads at a time.
const READ_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
struct Position {
    seq: u64,
    bytes_before: u64,
    appended_at: u64,
}

/// Cuts the backlogs of several WALs at one point in time, so that together they keep their newest `bytes` of payload.
///
/// Each backlog is a WAL and the sequence number at which it begins. Returns the first sequence number that each one
/// keeps.
pub fn keep_newest(backlogs: &[(&Log, u64)], bytes: u64) -> Result<Vec<u64>, ReadError> {
    let positions: Vec<KnownPositions> = backlogs.iter().map(|(log, from)| KnownPositions::of(log, *from)).collect();
    // If the frames since a time exceed the limit by themselves, the older ones are dropped without being read.
    let dropped_before = latest_time_exceeding(&positions, bytes).unwrap_or(0);

    // From there on, the oldest frame of all backlogs is dropped until the rest fits.
    let mut scans = Vec::new();
    for ((log, from), backlog) in backlogs.iter().zip(&positions) {
        scans.push(Scan::new(log, backlog.last_before(dropped_before).unwrap_or(*from), backlog.end)?);
    }
    while scans.iter().map(Scan::bytes_left).sum::<u64>() > bytes {
        let heads = scans.iter_mut().filter_map(|scan| Some((scan.head()?.appended_at, scan)));
        let Some((_, oldest)) = heads.min_by_key(|(appended_at, _)| *appended_at) else { break };
        oldest.advance()?;
    }
    Ok(scans.iter().map(Scan::seq).collect())
}

/// Returns the latest known time since which the backlogs together have certainly got more than `bytes` of payload.
///
/// If they have got 30, 20 and 10 MB since the times 1, 2 and 3, the result for 15 MB is 2.
fn latest_time_exceeding(backlogs: &[KnownPositions], bytes: u64) -> Option<u64> {
    let mut times: Vec<u64> = backlogs.iter().flat_map(|backlog| &backlog.known).map(|p| p.appended_at).collect();
    times.sort_unstable();
    let exceeding = times.partition_point(|time| {
        let bytes_since: u64 = backlogs.iter().map(|backlog| backlog.bytes_since(*time)).sum();
        bytes_since > bytes
    });
    times[..exceeding].last().copied()
}

impl Log {
    /// Returns the lowest sequence number from which at most `bytes` of payload are stored.
    pub fn newest(&self, bytes: u64) -> Result<u64, ReadError> {
        Ok(keep_newest(&[(self, 0)], bytes)?[0])
    }

    /// Returns the start of the newest segments that together have at most `share` of the size of all, and at least
    /// that of the newest one.
    pub fn newest_segments(&self, share: f64) -> Cursor {
        let visible = self.0.visible.lock();
        let mut bytes: u64 = visible.segments.iter().map(|segment| segment.file_bytes).sum();
        let bytes_max = (bytes as f64 * share) as u64;
        let mut start = Cursor::default();
        for segment in &visible.segments {
            start =
                Cursor { seq: segment.first_seq, items: segment.items_before, bytes: segment.bytes_before, ..start };
            if bytes <= bytes_max {
                break;
            }
            bytes -= segment.file_bytes;
        }
        start
    }

    /// Returns the first frame from `from` on that was received at or after `since` (Unix nanoseconds), or the end of
    /// the WAL.
    pub fn first_since(&self, from: u64, since: u64) -> Result<u64, ReadError> {
        let visible = self.0.visible.lock();
        let mut start = from;
        for pair in visible.segments.windows(2).skip_while(|pair| pair[1].first_seq <= from) {
            let (segment, next) = (&pair[0], &pair[1]);
            // A segment's frames were received before the next segment was created. A lost header has time 0, and a
            // decreasing time means that the clock was changed. Neither proves anything about the frames.
            let are_times_reliable = segment.first_time > 0 && segment.first_time <= next.first_time;
            if !are_times_reliable || next.first_time >= since {
                break;
            }
            start = next.first_seq;
        }
        let end = visible.totals;
        drop(visible);

        let mut scan = Scan::new(self, start, end)?;
        while scan.head().is_some_and(|head| head.appended_at < since) {
            scan.advance()?;
        }
        Ok(scan.seq())
    }
}

/// The positions of a backlog that are known in memory. Their times are adjusted so that they never decrease.
struct KnownPositions {
    known: Vec<Position>,
    end: RunningTotals,
}

impl KnownPositions {
    fn of(log: &Log, from: u64) -> KnownPositions {
        let visible = log.0.visible.lock();
        let mut positions = KnownPositions { known: Vec::new(), end: visible.totals };
        for segment in visible.segments.iter().filter(|segment| segment.upper > from) {
            for point in &segment.points {
                positions.add(from, point.seq, point.bytes_before, point.appended_at);
            }
            // This is only a fallback, because a segment may be created long before its first frame, or after it if
            // recovery copied that frame.
            if segment.points.is_empty() {
                positions.add(from, segment.first_seq, segment.bytes_before, segment.first_time);
            }
        }
        positions
    }

    /// Appends the position of frame `seq` if that is in the backlog, which begins at `from`.
    fn add(&mut self, from: u64, seq: u64, bytes_before: u64, time: u64) {
        if (from..self.end.next_seq).contains(&seq) {
            let latest = self.known.last().map_or(0, |last| last.appended_at);
            self.known.push(Position { seq, bytes_before, appended_at: time.max(latest) });
        }
    }

    /// Returns a lower bound of the payload bytes that were appended at or after `time`.
    fn bytes_since(&self, time: u64) -> u64 {
        let first = self.known.get(self.known.partition_point(|p| p.appended_at < time));
        first.map_or(0, |p| self.end.bytes.saturating_sub(p.bytes_before))
    }

    fn last_before(&self, time: u64) -> Option<u64> {
        self.known[..self.known.partition_point(|p| p.appended_at < time)].last().map(|p| p.seq)
    }
}

/// Steps through the readable frames of a WAL, up to the end that it had when the search began.
struct Scan {
    reader: Reader,
    /// The frames that were read and not yet consumed, in reverse order. It is empty only at the end.
    ahead: Vec<Position>,
    end: RunningTotals,
}

impl Scan {
    fn new(log: &Log, from: u64, end: RunningTotals) -> Result<Scan, ReadError> {
        let mut scan = Scan { reader: log.search_reader(from), ahead: Vec::new(), end };
        scan.advance()?;
        Ok(scan)
    }

    fn head(&self) -> Option<Position> {
        self.ahead.last().copied().filter(|head| head.seq < self.end.next_seq)
    }

    fn seq(&self) -> u64 {
        self.head().map_or(self.end.next_seq, |head| head.seq)
    }

    fn bytes_left(&self) -> u64 {
        self.head().map_or(0, |head| self.end.bytes.saturating_sub(head.bytes_before))
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        self.ahead.pop();
        while self.ahead.is_empty() {
            let batch = self.reader.read(READ_BYTES)?;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                break;
            }
            let mut bytes_before = self.reader.bytes_passed();
            for frame in batch.frames.iter().rev() {
                bytes_before = bytes_before.saturating_sub(frame.payload.len() as u64);
                self.ahead.push(Position { seq: frame.seq, bytes_before, appended_at: frame.appended_at });
            }
        }
        Ok(())
    }
}
