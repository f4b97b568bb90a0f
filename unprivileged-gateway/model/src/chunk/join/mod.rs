//! Joins chunks into whole lines.
//!
//! An unfinished line is buffered for at most [`OPEN_NS`] of receive time and [`OPEN_FRAMES`] frames. When the buffer
//! exceeds its byte limit, the oldest lines are evicted. A CRI record tagged `P` is buffered in the same way until its
//! `F` arrives, separately for stdout and stderr, and across a rotation.
//!
//! No clock is read: time advances only with frames ([`LineAssembler::advance_time`]), so the same frames always
//! produce the same lines. Frames from other gateways carry their original receive time, which applies only to their
//! own lines. A reader that resumes must begin at [`LineAssembler::first_needed_frame`], not after the last frame.
//! Limitation: a line that is closed before its end is emitted in parts, and a reader that starts in the middle of an
//! endless line splits it at other positions.

use super::LogFileInfo;
use crate::cri::{self, Stream};
use crate::envelope::FileRef;
use std::borrow::Cow;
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

/// A line without its line feed.
#[derive(Clone, Debug, PartialEq)]
pub struct Line<'a> {
    pub source: Arc<LogFileInfo>,
    /// The time in Unix nanoseconds: the runtime's timestamp of the last CRI record, or else the receive time plus the
    /// line's index in its chunk.
    pub at: u64,
    pub stream: Option<Stream>,
    pub text: Cow<'a, [u8]>,
    /// The line exceeded the buffer and was truncated.
    pub cut: bool,
}

/// The buffer of unfinished lines. Cloning is cheap: its content is copy-on-write.
#[derive(Clone)]
pub struct LineAssembler {
    /// The maximum size of one open line.
    line_bytes: usize,
    /// The maximum total size of all open lines.
    open_bytes_max: usize,
    open: BTreeMap<String, Arc<OpenLines>>,
    bytes: usize,
    ready: VecDeque<Line<'static>>,
}

/// The unfinished lines of one container or file.
#[derive(Clone)]
struct OpenLines {
    source: Arc<LogFileInfo>,
    /// The clock by which the age of these lines is measured.
    clock_id: u64,
    /// The file offset at which the next chunk is expected.
    next: u64,
    /// A line whose end has not been read.
    raw: Option<PartialLine>,
    /// The partial CRI lines, indexed by stream.
    parts: [Option<PartialLine>; 2],
    /// The file was rotated, and its successor continues these lines.
    rotated: bool,
}

#[derive(Clone)]
struct PartialLine {
    /// The frame in which the line began.
    seq: u64,
    received_at: u64,
    /// The timestamp of the last fragment.
    at: u64,
    bytes: Vec<u8>,
    cut: bool,
}

impl PartialLine {
    fn new((seq, received_at): (u64, u64)) -> PartialLine {
        PartialLine { seq, received_at, at: 0, bytes: Vec::new(), cut: false }
    }

    /// Appends up to a total of `max` bytes, and returns the number of bytes appended.
    fn add(&mut self, bytes: &[u8], max: usize, at: u64) -> usize {
        let capacity = max.saturating_sub(self.bytes.len());
        let kept = bytes.get(..capacity).unwrap_or(bytes);
        self.bytes.extend_from_slice(kept);
        self.cut |= kept.len() < bytes.len();
        self.at = at;
        kept.len()
    }
}

impl OpenLines {
    fn partial_lines(&self) -> impl Iterator<Item = &PartialLine> {
        self.raw.iter().chain(self.parts.iter().flatten())
    }

    fn is_empty(&self) -> bool {
        self.partial_lines().next().is_none()
    }

    fn bytes(&self) -> usize {
        self.partial_lines().map(|line| OPEN_OVERHEAD_BYTES + line.bytes.len()).sum()
    }
}

/// How far a frame has been read; [`LineAssembler::next`] continues from here.
#[derive(Clone, Debug)]
pub struct Walk {
    source: Arc<LogFileInfo>,
    key: String,
    clock_id: u64,
    /// The offset in the frame's bytes.
    at: usize,
    line: u64,
    ended: bool,
}

impl LineAssembler {
    /// `line_bytes` limits one open line and `capacity` limits all open lines together, both in bytes.
    pub fn new(line_bytes: usize, capacity: usize) -> LineAssembler {
        LineAssembler { line_bytes, open_bytes_max: capacity, open: BTreeMap::new(), bytes: 0, ready: VecDeque::new() }
    }

    /// Returns an empty assembler with the same limits.
    pub fn new_empty(&self) -> LineAssembler {
        LineAssembler::new(self.line_bytes, self.open_bytes_max)
    }

    /// Returns the first frame that must be read again to restore the open lines, if there are any.
    pub fn first_needed_frame(&self) -> Option<u64> {
        self.open.values().flat_map(|open| open.partial_lines()).map(|held| held.seq).min()
    }

    /// Returns the receive time of the oldest open line, in Unix nanoseconds.
    pub fn oldest(&self) -> Option<u64> {
        self.open.values().flat_map(|open| open.partial_lines()).map(|held| held.received_at).min()
    }

    /// Advances the clock `clock_id`, or all clocks if it is `None`, and closes lines that have been open for too long.
    /// Fetch them with [`LineAssembler::closed`].
    pub fn advance_time(&mut self, seq: u64, received_at: u64, clock_id: Option<u64>) {
        let timed_out = |held: &PartialLine| received_at.saturating_sub(held.received_at) >= OPEN_NS;
        let too_many_frames = |held: &PartialLine| seq.saturating_sub(held.seq) >= OPEN_FRAMES;
        let is_same_clock = |open: &OpenLines| clock_id.is_none_or(|clock_id| clock_id == open.clock_id);
        let has_expired = |open: &OpenLines| {
            open.partial_lines().any(|held| too_many_frames(held) || is_same_clock(open) && timed_out(held))
        };
        if self.open.is_empty() || !self.open.values().any(|open| has_expired(open)) {
            return;
        }
        let found = self.open.iter().filter(|(_, open)| has_expired(open));
        let keys: Vec<(String, bool)> = found.map(|(key, open)| (key.clone(), is_same_clock(open))).collect();
        for (key, is_same_clock) in keys {
            self.close(&key, &|held| too_many_frames(held) || is_same_clock && timed_out(held));
        }
    }

    /// Returns the next line that was closed before its end, oldest first.
    pub fn closed(&mut self) -> Option<Line<'static>> {
        self.ready.pop_front()
    }

    pub fn begin(&mut self, chunk: &FileChunk<'_>) -> Walk {
        self.advance_time(chunk.seq, chunk.received_at, Some(chunk.clock_id));
        let source = Arc::new(LogFileInfo::new(chunk.file, chunk.enrichment));
        let key = source.key(chunk.file);
        let continues = self.open.get(&key).is_none_or(|open| {
            // The chunk continues the same file at the expected offset, or starts its successor after a rotation.
            (open.source.is(chunk.file) && open.next == chunk.file.offset && !open.rotated)
                || (open.rotated && !open.source.is(chunk.file) && chunk.file.offset == 0)
                || self.is_repeated(chunk, open)
        });
        if !continues {
            self.close(&key, &|_| true);
        }
        Walk { source, key, clock_id: chunk.clock_id, at: 0, line: 0, ended: false }
    }

    /// Whether the chunk is an end-of-file marker that a restarted probe sent again. It belongs either to an earlier
    /// file, or to the last one, whose open lines have already passed to its successor.
    fn is_repeated(&self, chunk: &FileChunk<'_>, open: &OpenLines) -> bool {
        chunk.file.end.is_some() && chunk.raw.is_empty() && (open.rotated || !open.source.is(chunk.file))
    }

    /// Returns the next line that the frame contains or closes, or `None` at the end of the frame.
    pub fn next<'a>(&mut self, chunk: &FileChunk<'a>, walk: &mut Walk) -> Option<Line<'a>> {
        loop {
            if let Some(line) = self.ready.pop_front() {
                return Some(line);
            }
            let rest = chunk.raw.get(walk.at..).unwrap_or_default();
            let at = chunk.received_at.saturating_add(walk.line);
            if rest.is_empty() {
                if walk.ended {
                    return None;
                }
                walk.ended = true;
                self.end(chunk, walk);
                continue;
            }
            let Some(end) = memchr::memchr(b'\n', rest) else {
                walk.at = chunk.raw.len();
                self.buffer(walk, Slot::Raw, (chunk.seq, chunk.received_at), rest, at);
                continue;
            };
            walk.at += end + 1;
            walk.line += 1;
            let line = rest.get(..end).unwrap_or_default();
            let complete = match self.take(&walk.key, Slot::Raw) {
                None => {
                    CompleteLine { bytes: Cow::Borrowed(line), at, cut: false, began: (chunk.seq, chunk.received_at) }
                }
                Some(mut held) => {
                    held.add(line, self.line_bytes, at);
                    let began = (held.seq, held.received_at);
                    CompleteLine { bytes: Cow::Owned(held.bytes), at, cut: held.cut, began }
                }
            };
            if let Some(line) = self.parse_line(walk, complete) {
                return Some(line);
            }
        }
    }

    /// Parses a terminated line. Returns `None` if it is a partial CRI record, which is buffered.
    fn parse_line<'a>(&mut self, walk: &Walk, mut complete: CompleteLine<'a>) -> Option<Line<'a>> {
        if complete.bytes.last() == Some(&b'\r') {
            complete.bytes = slice(complete.bytes, |b| &b[..b.len() - 1]);
        }
        let source = walk.source.clone();
        let record = if source.is_pods() { cri::parse(&complete.bytes) } else { None };
        let Some(record) = record else {
            return Some(Line { source, at: complete.at, stream: None, text: complete.bytes, cut: complete.cut });
        };
        let (at, stream, partial) = (record.at.unwrap_or(complete.at), record.stream, record.partial);
        let content_start = complete.bytes.len() - record.content.len();
        let slot = Slot::Part(stream);
        if partial {
            self.buffer(walk, slot, complete.began, &complete.bytes[content_start..], at);
            if complete.cut
                && let Some(held) = self.held_mut(&walk.key, slot)
            {
                held.cut = true;
            }
            return None;
        }
        let content = slice(complete.bytes, |b| &b[content_start..]);
        let (text, cut) = match self.take(&walk.key, slot) {
            None => (content, complete.cut),
            Some(mut held) => {
                held.add(&content, self.line_bytes, at);
                (Cow::Owned(held.bytes), held.cut || complete.cut)
            }
        };
        Some(Line { source, at, stream: Some(stream), text, cut })
    }

    /// Appends bytes to the buffer. `began` is the frame and the receive time of the first byte.
    fn buffer(&mut self, walk: &Walk, slot: Slot, began: (u64, u64), bytes: &[u8], at: u64) {
        let fresh = || OpenLines {
            source: walk.source.clone(),
            clock_id: walk.clock_id,
            next: 0,
            raw: None,
            parts: [None, None],
            rotated: false,
        };
        let open = Arc::make_mut(self.open.entry(walk.key.clone()).or_insert_with(|| Arc::new(fresh())));
        (open.source, open.rotated) = (walk.source.clone(), false);
        let place = slot.of(open);
        let before = place.as_ref().map_or(0, |_| OPEN_OVERHEAD_BYTES);
        let held = place.get_or_insert_with(|| PartialLine::new(began));
        self.bytes += OPEN_OVERHEAD_BYTES - before + held.add(bytes, self.line_bytes, at);
        if self.bytes > self.open_bytes_max {
            self.evict();
        }
    }

    fn held_mut(&mut self, key: &str, slot: Slot) -> Option<&mut PartialLine> {
        slot.of(Arc::make_mut(self.open.get_mut(key)?)).as_mut()
    }

    fn take(&mut self, key: &str, slot: Slot) -> Option<PartialLine> {
        let entry = self.open.get_mut(key)?;
        slot.of_ref(entry)?;
        let open = Arc::make_mut(entry);
        let held = slot.of(open).take()?;
        if open.is_empty() {
            self.open.remove(key);
        }
        self.bytes = self.bytes.saturating_sub(OPEN_OVERHEAD_BYTES + held.bytes.len());
        Some(held)
    }

    /// Finishes a frame: records where the file continues, and closes lines that cannot continue.
    fn end(&mut self, chunk: &FileChunk<'_>, walk: &Walk) {
        if self.open.get(&walk.key).is_some_and(|open| self.is_repeated(chunk, open)) {
            return;
        }
        let reason = chunk.file.end.as_deref();
        if let Some("rotated") = reason {
            // An unterminated line of the old file is closed. A partial CRI record continues in the new file.
            self.close_slot(&walk.key, Slot::Raw);
        } else if reason.is_some_and(|reason| reason != "evicted") {
            self.close(&walk.key, &|_| true);
        }
        if let Some(open) = self.open.get_mut(&walk.key) {
            let open = Arc::make_mut(open);
            open.next = chunk.file.offset.saturating_add(chunk.file.len.unwrap_or(chunk.raw.len() as u64));
            open.rotated = reason == Some("rotated");
            open.source = walk.source.clone();
        }
    }

    /// Closes the open lines of one entry that `selected` matches. The raw remainder is closed first, because it may
    /// belong to a partial CRI line.
    fn close(&mut self, key: &str, selected: &dyn Fn(&PartialLine) -> bool) {
        for slot in [Slot::Raw, Slot::Part(Stream::Stdout), Slot::Part(Stream::Stderr)] {
            if self.open.get(key).and_then(|open| slot.of_ref(open)).is_some_and(selected) {
                self.close_slot(key, slot);
            }
        }
    }

    fn close_slot(&mut self, key: &str, slot: Slot) {
        let Some(source) = self.open.get(key).map(|open| open.source.clone()) else { return };
        let Some(held) = self.take(key, slot) else { return };
        let stream = match slot {
            Slot::Part(stream) => Some(stream),
            Slot::Raw => None,
        };
        let record = if slot == Slot::Raw && source.is_pods() { cri::parse(&held.bytes) } else { None };
        let Some(record) = record else {
            let text = Cow::Owned(held.bytes);
            return self.ready.push_back(Line { source, at: held.at, stream, text, cut: held.cut });
        };
        // The record is unterminated. Its content so far belongs to the open line of its stream.
        let (at, part) = (record.at.unwrap_or(held.at), Slot::Part(record.stream));
        let (mut bytes, mut cut) = self.take(key, part).map_or((Vec::new(), false), |part| (part.bytes, part.cut));
        bytes.extend_from_slice(record.content);
        cut |= held.cut || bytes.len() > self.line_bytes;
        bytes.truncate(self.line_bytes);
        self.ready.push_back(Line { source, at, stream: Some(record.stream), text: Cow::Owned(bytes), cut });
    }

    #[cold]
    fn evict(&mut self) {
        let mut ages: Vec<(u64, u64, String)> = Vec::new();
        for (key, open) in &self.open {
            ages.extend(open.partial_lines().map(|held| (held.seq, held.received_at, key.clone())));
        }
        ages.sort();
        for (seq, _, key) in ages {
            if self.bytes <= self.open_bytes_max / 4 * EVICT_TO_QUARTERS {
                break;
            }
            self.close(&key, &|held| held.seq <= seq);
        }
        debug_assert_eq!(self.bytes, self.open.values().map(|open| open.bytes()).sum::<usize>());
    }
}

/// Selects one of the lines in an [`OpenLines`].
#[derive(Clone, Copy, PartialEq)]
enum Slot {
    Raw,
    Part(Stream),
}

impl Slot {
    fn of(self, open: &mut OpenLines) -> &mut Option<PartialLine> {
        match self {
            Slot::Raw => &mut open.raw,
            Slot::Part(stream) => &mut open.parts[stream as usize],
        }
    }

    fn of_ref(self, open: &OpenLines) -> Option<&PartialLine> {
        match self {
            Slot::Raw => open.raw.as_ref(),
            Slot::Part(stream) => open.parts[stream as usize].as_ref(),
        }
    }
}

struct CompleteLine<'a> {
    bytes: Cow<'a, [u8]>,
    at: u64,
    cut: bool,
    /// The frame and the receive time of the first byte.
    began: (u64, u64),
}

/// Returns a subslice of `bytes`, which is borrowed if `bytes` is.
fn slice(bytes: Cow<'_, [u8]>, part: impl for<'b> Fn(&'b [u8]) -> &'b [u8]) -> Cow<'_, [u8]> {
    match bytes {
        Cow::Borrowed(bytes) => Cow::Borrowed(part(bytes)),
        Cow::Owned(bytes) => Cow::Owned(part(&bytes).to_vec()),
    }
}

#[cfg(test)]
mod tests;
