//! Reads the chunks of all files in the WAL as whole lines, with one [`Splitter`] for each file or container.
//!
//! An unfinished line is buffered for at most [`OPEN_NS`] of receive time and [`OPEN_FRAMES`] frames. When the buffer
//! exceeds its byte limit, the oldest lines are evicted. The pieces of a container's line continue across a rotation.
//!
//! No clock is read: time advances only with frames ([`LineAssembler::advance_time`]), so the same frames always
//! produce the same lines. Frames from other gateways carry their original receive time, which applies only to their
//! own lines. A reader that resumes must begin at [`LineAssembler::first_needed_frame`], not after the last frame.
//! Limitation: a reader that starts in the middle of an endless line splits it at other positions.

use super::split::{LineStart, Slot, SplitLine, SplitOptions, Splitter, Wrapping};
use crate::file::LogFileInfo;
use crate::record::{Line, Record};
use model::envelope::FileRef;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum receive time for which a line stays open.
pub const OPEN_NS: u64 = 5_000_000_000;
/// The maximum number of frames for which a line stays open. It bounds how much is read again after a restart.
pub const OPEN_FRAMES: u64 = 65_536;
/// A generous estimate of the memory that an open line needs for its key, source and map entry.
const OPEN_OVERHEAD_BYTES: usize = 1_024;
/// Eviction shrinks the buffer to this many quarters of the limit, so that it runs rarely.
const EVICT_TO_QUARTERS: usize = 3;

/// One frame of file bytes.
#[derive(Clone, Copy, Debug)]
pub struct FileChunk<'a> {
    pub seq: u64,
    /// The receive time in Unix nanoseconds, according to the clock `clock_id`.
    pub received_at: u64,
    /// Identifies the gateway that received the chunk; 0 is this gateway.
    pub clock_id: u64,
    pub file: &'a FileRef,
    /// The enrichment that was known when the chunk was received.
    pub enrichment: &'a [(String, String)],
    pub raw: &'a [u8],
}

/// The buffer of unfinished lines. Cloning is cheap: its content is copy-on-write.
#[derive(Clone)]
pub struct LineAssembler {
    /// The maximum size of one open line.
    line_bytes: usize,
    /// The maximum total size of all open lines.
    open_bytes_max: usize,
    open: BTreeMap<String, Arc<OpenLines>>,
    /// The estimated memory of all open lines.
    bytes: usize,
    /// The lines that were closed before their end, and have not been returned yet.
    closed_lines: VecDeque<Line<'static>>,
}

/// The unfinished lines of one container or file.
#[derive(Clone)]
struct OpenLines {
    source: Arc<LogFileInfo>,
    /// The clock by which the age of these lines is measured.
    clock_id: u64,
    /// The file offset at which the next chunk is expected.
    next_offset: u64,
    /// The splitter stores with each line the sequence number and the receive time of the frame in which it began.
    splitter: Splitter,
    /// Whether the file was rotated, so that its successor continues these lines.
    is_rotated: bool,
}

impl OpenLines {
    fn starts(&self) -> impl Iterator<Item = LineStart> {
        self.splitter.unfinished().map(|(began, _)| began)
    }

    fn bytes(&self) -> usize {
        self.splitter.unfinished().map(|(_, len)| OPEN_OVERHEAD_BYTES + len).sum()
    }

    /// Whether the chunk continues the same file at the expected offset, or starts its successor after a rotation. A
    /// repeated end-of-file marker does not interrupt the lines either.
    fn is_continued_by(&self, chunk: &FileChunk<'_>) -> bool {
        let is_same_file = self.source.is(chunk.file);
        let is_next_chunk = if self.is_rotated {
            !is_same_file && chunk.file.offset == 0
        } else {
            is_same_file && chunk.file.offset == self.next_offset
        };
        is_next_chunk || self.is_repeated_end(chunk)
    }

    /// Whether the chunk is an end-of-file marker that a restarted probe sent again. It belongs either to an earlier
    /// file, or to the last one, whose open lines have already passed to its successor.
    fn is_repeated_end(&self, chunk: &FileChunk<'_>) -> bool {
        chunk.file.end.is_some() && chunk.raw.is_empty() && (self.is_rotated || !self.source.is(chunk.file))
    }
}

/// How far a frame has been read; [`LineAssembler::next`] continues from here.
#[derive(Clone, Debug)]
pub struct Walk {
    source: Arc<LogFileInfo>,
    key: String,
    clock_id: u64,
    /// The offset in the frame's bytes.
    offset: usize,
    /// The number of lines read so far. It is added to the receive time, so that the lines keep their order.
    lines_read: u64,
    is_finished: bool,
}

impl LineAssembler {
    /// `line_bytes` limits one open line and `capacity` limits all open lines together, both in bytes.
    pub fn new(line_bytes: usize, capacity: usize) -> LineAssembler {
        LineAssembler {
            line_bytes,
            open_bytes_max: capacity,
            open: BTreeMap::new(),
            bytes: 0,
            closed_lines: VecDeque::new(),
        }
    }

    /// Returns an empty assembler with the same limits.
    pub fn new_empty(&self) -> LineAssembler {
        LineAssembler::new(self.line_bytes, self.open_bytes_max)
    }

    /// Returns the first frame that must be read again to restore the open lines, if there are any.
    pub fn first_needed_frame(&self) -> Option<u64> {
        self.open.values().flat_map(|open| open.starts()).map(|began| began.position).min()
    }

    /// Returns the receive time of the oldest open line, in Unix nanoseconds.
    pub fn oldest(&self) -> Option<u64> {
        self.open.values().flat_map(|open| open.starts()).map(|began| began.time).min()
    }

    /// Advances the clock `clock_id`, or all clocks if it is `None`, and closes lines that have been open for too long.
    /// Fetch them with [`LineAssembler::closed`].
    pub fn advance_time(&mut self, seq: u64, received_at: u64, clock_id: Option<u64>) {
        let timed_out = |began: LineStart| received_at.saturating_sub(began.time) >= OPEN_NS;
        let too_many_frames = |began: LineStart| seq.saturating_sub(began.position) >= OPEN_FRAMES;
        let is_same_clock = |open: &OpenLines| clock_id.is_none_or(|clock_id| clock_id == open.clock_id);
        let has_expired = |open: &OpenLines| {
            open.starts().any(|began| too_many_frames(began) || is_same_clock(open) && timed_out(began))
        };
        if self.open.is_empty() || !self.open.values().any(|open| has_expired(open)) {
            return;
        }

        let expired = self.open.iter().filter(|(_, open)| has_expired(open));
        let keys: Vec<(String, bool)> = expired.map(|(key, open)| (key.clone(), is_same_clock(open))).collect();
        for (key, is_same_clock) in keys {
            self.close(&key, &|began| too_many_frames(began) || is_same_clock && timed_out(began));
        }
    }

    /// Returns the next line that was closed before its end, oldest first.
    pub fn closed(&mut self) -> Option<Line<'static>> {
        self.closed_lines.pop_front()
    }

    /// Begins to read a frame, and closes the open lines of its file unless the frame continues them.
    pub fn begin(&mut self, chunk: &FileChunk<'_>) -> Walk {
        self.advance_time(chunk.seq, chunk.received_at, Some(chunk.clock_id));
        let source = Arc::new(LogFileInfo::new(chunk.file, chunk.enrichment));
        let key = source.key(chunk.file);

        if let Some(open) = self.open.get(&key)
            && !open.is_continued_by(chunk)
        {
            self.close(&key, &|_| true);
        }

        Walk { source, key, clock_id: chunk.clock_id, offset: 0, lines_read: 0, is_finished: false }
    }

    /// Returns the next line that the frame contains or closes, or `None` at the end of the frame.
    pub fn next<'a>(&mut self, chunk: &FileChunk<'a>, walk: &mut Walk) -> Option<Line<'a>> {
        loop {
            if let Some(line) = self.closed_lines.pop_front() {
                return Some(line);
            }

            let mut rest = chunk.raw.get(walk.offset..).unwrap_or_default();
            if rest.is_empty() {
                if walk.is_finished {
                    return None;
                }
                walk.is_finished = true;
                self.finish_frame(chunk, walk);
                continue;
            }

            let began = LineStart { position: chunk.seq, time: chunk.received_at };
            let at = chunk.received_at.saturating_add(walk.lines_read);
            let options = self.options(&walk.source);
            let mut split = |splitter: &mut Splitter| splitter.next(&mut rest, began, at, options);
            let line = match self.update_splitter(&walk.key, &mut split) {
                Some(line) => line,
                None => {
                    let mut splitter = Splitter::default();
                    let line = split(&mut splitter);
                    if line.is_none() {
                        self.insert(walk, splitter);
                    }
                    line
                }
            };

            walk.offset = chunk.raw.len() - rest.len();
            walk.lines_read += 1;
            match line {
                Some(line) => return Some(line_of(walk.source.clone(), line)),
                None if self.bytes > self.open_bytes_max => self.evict(),
                None => {}
            }
        }
    }

    fn options(&self, source: &LogFileInfo) -> SplitOptions {
        let wrapping = if source.is_pods() { Wrapping::Cri } else { Wrapping::None };
        SplitOptions { wrapping, line_bytes: self.line_bytes }
    }

    fn insert(&mut self, walk: &Walk, splitter: Splitter) {
        let open = OpenLines {
            source: walk.source.clone(),
            clock_id: walk.clock_id,
            next_offset: 0,
            splitter,
            is_rotated: false,
        };
        self.bytes += open.bytes();
        self.open.insert(walk.key.clone(), Arc::new(open));
    }

    /// Calls `change` with the splitter of `key` and updates the byte count. Returns `None` if no line is open there.
    fn update_splitter<T>(&mut self, key: &str, change: impl FnOnce(&mut Splitter) -> T) -> Option<T> {
        let open = Arc::make_mut(self.open.get_mut(key)?);
        let before = open.bytes();
        let result = change(&mut open.splitter);
        self.bytes = self.bytes - before + open.bytes();

        if open.splitter.is_empty() {
            self.open.remove(key);
        }
        Some(result)
    }

    /// Finishes a frame: records where the file continues, and closes lines that cannot continue.
    fn finish_frame(&mut self, chunk: &FileChunk<'_>, walk: &Walk) {
        if self.open.get(&walk.key).is_some_and(|open| open.is_repeated_end(chunk)) {
            return;
        }

        let reason = chunk.file.end.as_deref();
        let is_rotated = reason == Some("rotated");
        if is_rotated {
            // An unterminated line of the old file is closed. A partial CRI record continues in the new file.
            self.close_slot(&walk.key, Slot::Raw);
        } else if reason.is_some_and(|reason| reason != "evicted") {
            self.close(&walk.key, &|_| true);
        }

        if let Some(open) = self.open.get_mut(&walk.key) {
            let open = Arc::make_mut(open);
            open.next_offset = chunk.file.offset.saturating_add(chunk.file.len.unwrap_or(chunk.raw.len() as u64));
            open.is_rotated = is_rotated;
            open.source = walk.source.clone();
        }
    }

    /// Closes those open lines of the file or container `key` whose start `is_selected` accepts.
    fn close(&mut self, key: &str, is_selected: &dyn Fn(LineStart) -> bool) {
        for slot in Slot::ALL {
            if self.open.get(key).and_then(|open| open.splitter.began(slot)).is_some_and(is_selected) {
                self.close_slot(key, slot);
            }
        }
    }

    fn close_slot(&mut self, key: &str, slot: Slot) {
        let Some(source) = self.open.get(key).map(|open| open.source.clone()) else { return };
        let options = self.options(&source);
        if let Some(line) = self.update_splitter(key, |splitter| splitter.close(slot, options)).flatten() {
            self.closed_lines.push_back(line_of(source, line));
        }
    }

    /// Closes the oldest lines until the buffer has shrunk to [`EVICT_TO_QUARTERS`] of its limit.
    #[cold]
    fn evict(&mut self) {
        let mut oldest_first: Vec<(u64, u64, String)> = Vec::new();
        for (key, open) in &self.open {
            oldest_first.extend(open.starts().map(|began| (began.position, began.time, key.clone())));
        }
        oldest_first.sort();

        for (seq, _, key) in oldest_first {
            if self.bytes <= self.open_bytes_max / 4 * EVICT_TO_QUARTERS {
                break;
            }
            self.close(&key, &|began| began.position <= seq);
        }
        debug_assert_eq!(self.bytes, self.open.values().map(|open| open.bytes()).sum::<usize>());
    }
}

fn line_of(source: Arc<LogFileInfo>, line: SplitLine<'_>) -> Line<'_> {
    let SplitLine { text, at, stream, cut, .. } = line;
    Line { source, record: Record { at, stream, text, cut, ..Record::default() } }
}

#[cfg(test)]
mod tests;
