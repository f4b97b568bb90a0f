//! Joins chunks into whole lines.
//!
//! An unfinished line is buffered for at most [`OPEN_NS`] of receive time and [`OPEN_FRAMES`] frames, within a byte limit that evicts the oldest
//! first. A container's piece tagged `P` waits in the same way for its `F`, separately for stdout and stderr, and across a rotation.
//!
//! No clock is read: time advances only with frames ([`LineAssembler::advance_time`]), so the same frames give the same lines whenever they are read.
//! Frames from other gateways carry their original receive time, which applies only to their own lines. A reader that resumes must begin at
//! [`LineAssembler::first_needed_frame`], not after the last frame. Limitation: a line that was closed unfinished comes out in pieces, and a reader
//! that begins in the middle of an endless one cuts it elsewhere.

use super::LogFileInfo;
use crate::cri::{self, Stream};
use crate::envelope::FileRef;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// How long a line may stay open, by receive time. Unit: nanoseconds.
pub const OPEN_NS: u64 = 5_000_000_000;
/// How many frames a line may stay open, whatever their times; bounds what must be read again after a restart.
pub const OPEN_FRAMES: u64 = 65_536;
/// Generous overhead of an open piece: key, source, map.
const OPEN_OVERHEAD_BYTES: usize = 1_024;
/// Eviction frees space down to this share of the limit, so that it is rare. Unit: 1/4.
const EVICT_TO: usize = 3;

/// One frame of file bytes.
#[derive(Clone, Copy, Debug)]
pub struct FileChunk<'a> {
    pub seq: u64,
    /// Unix nanoseconds, by the clock `clock_id`.
    pub received_at: u64,
    /// Which gateway received it; 0: this one.
    pub clock_id: u64,
    pub file: &'a FileRef,
    /// As known at receipt.
    pub enrichment: &'a [(String, String)],
    pub raw: &'a [u8],
}

/// A line without its line feed.
#[derive(Clone, Debug, PartialEq)]
pub struct Line<'a> {
    pub source: Arc<LogFileInfo>,
    /// Unix nanoseconds: the runtime's time of the last piece, else receive time + the line's number in its chunk.
    pub at: u64,
    pub stream: Option<Stream>,
    pub text: Cow<'a, [u8]>,
    /// The line exceeded the buffer and was truncated.
    pub cut: bool,
}

/// The buffer of unfinished lines. Cloning is cheap: its content is copy-on-write.
#[derive(Clone)]
pub struct LineAssembler {
    /// Bytes of an open line that are kept.
    line_bytes: usize,
    /// Bytes that all open lines together may take.
    open_bytes_max: usize,
    open: BTreeMap<String, Arc<OpenLines>>,
    bytes: usize,
    ready: VecDeque<Line<'static>>,
}

/// The unfinished lines of one container or file.
#[derive(Clone)]
struct OpenLines {
    source: Arc<LogFileInfo>,
    /// The clock that measures its age.
    clock_id: u64,
    /// Where in the file the next byte should come from.
    next: u64,
    /// A line whose end has not been read.
    raw: Option<PartialLine>,
    /// Lines of which more pieces follow, by stream.
    parts: [Option<PartialLine>; 2],
    /// The file has ended and another one continues it.
    handed: bool,
}

#[derive(Clone)]
struct PartialLine {
    /// The frame in which it began.
    seq: u64,
    received_at: u64,
    /// Of its last piece.
    at: u64,
    bytes: Vec<u8>,
    cut: bool,
}

impl PartialLine {
    fn new((seq, received_at): (u64, u64)) -> PartialLine {
        PartialLine { seq, received_at, at: 0, bytes: Vec::new(), cut: false }
    }

    /// Returns how much longer it became.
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
    fn held(&self) -> impl Iterator<Item = &PartialLine> {
        self.raw.iter().chain(self.parts.iter().flatten())
    }

    fn is_empty(&self) -> bool {
        self.held().next().is_none()
    }

    fn bytes(&self) -> usize {
        self.held().map(|held| OPEN_OVERHEAD_BYTES + held.bytes.len()).sum()
    }
}

/// How far a frame has been read; [`LineAssembler::next`] continues from here.
#[derive(Clone, Debug)]
pub struct Walk {
    source: Arc<LogFileInfo>,
    key: String,
    clock_id: u64,
    /// In the frame's bytes.
    at: usize,
    line: u64,
    ended: bool,
}

impl LineAssembler {
    /// `line_bytes`: the limit of one open line. `capacity`: of all open lines together. Unit: bytes.
    pub fn new(line_bytes: usize, capacity: usize) -> LineAssembler {
        LineAssembler { line_bytes, open_bytes_max: capacity, open: BTreeMap::new(), bytes: 0, ready: VecDeque::new() }
    }

    /// An empty one with the same limits.
    pub fn new_empty(&self) -> LineAssembler {
        LineAssembler::new(self.line_bytes, self.open_bytes_max)
    }

    /// The first frame that must be read again to restore the open lines; none if there are none.
    pub fn first_needed_frame(&self) -> Option<u64> {
        self.open.values().flat_map(|open| open.held()).map(|held| held.seq).min()
    }

    /// When the oldest open line began. Unix nanoseconds of receipt.
    pub fn oldest(&self) -> Option<u64> {
        self.open.values().flat_map(|open| open.held()).map(|held| held.received_at).min()
    }

    /// Advances the clock `whose` (none: all clocks) and closes lines that have been open for too long. Fetch them with [`LineAssembler::closed`].
    pub fn advance_time(&mut self, seq: u64, received_at: u64, whose: Option<u64>) {
        let old = |held: &PartialLine| received_at.saturating_sub(held.received_at) >= OPEN_NS;
        let long = |held: &PartialLine| seq.saturating_sub(held.seq) >= OPEN_FRAMES;
        let is_same_clock = |open: &OpenLines| whose.is_none_or(|whose| whose == open.clock_id);
        let late = |open: &OpenLines| open.held().any(|held| long(held) || is_same_clock(open) && old(held));
        if self.open.is_empty() || !self.open.values().any(|open| late(open)) {
            return;
        }
        let found = self.open.iter().filter(|(_, open)| late(open));
        let keys: Vec<(String, bool)> = found.map(|(key, open)| (key.clone(), is_same_clock(open))).collect();
        for (key, is_same_clock) in keys {
            self.close(&key, &|held| long(held) || is_same_clock && old(held));
        }
    }

    /// A line that was closed without its end, oldest first.
    pub fn closed(&mut self) -> Option<Line<'static>> {
        self.ready.pop_front()
    }

    /// Starts reading a frame.
    pub fn begin(&mut self, piece: &FileChunk<'_>) -> Walk {
        self.advance_time(piece.seq, piece.received_at, Some(piece.clock_id));
        let source = Arc::new(LogFileInfo::new(piece.file, piece.enrichment));
        let key = source.key(piece.file);
        let stays = self.open.get(&key).is_none_or(|open| {
            // The same file where it stopped, or the one that a rotation put in its place.
            (open.source.is(piece.file) && open.next == piece.file.offset && !open.handed)
                || (open.handed && !open.source.is(piece.file) && piece.file.offset == 0)
                || self.is_repeated(piece, open)
        });
        if !stays {
            self.close(&key, &|_| true);
        }
        Walk { source, key, clock_id: piece.clock_id, at: 0, line: 0, ended: false }
    }

    /// Whether this repeats an end of file after a probe's restart: that of an earlier file, or of the last one, whose open lines already belong to
    /// the next file.
    fn is_repeated(&self, piece: &FileChunk<'_>, open: &OpenLines) -> bool {
        piece.file.end.is_some() && piece.raw.is_empty() && (open.handed || !open.source.is(piece.file))
    }

    /// The next line of the frame, or one that the frame closes. None: the frame is read.
    pub fn next<'a>(&mut self, piece: &FileChunk<'a>, walk: &mut Walk) -> Option<Line<'a>> {
        loop {
            if let Some(line) = self.ready.pop_front() {
                return Some(line);
            }
            let rest = piece.raw.get(walk.at..).unwrap_or_default();
            let at = piece.received_at.saturating_add(walk.line);
            if rest.is_empty() {
                if walk.ended {
                    return None;
                }
                walk.ended = true;
                self.end(piece, walk);
                continue;
            }
            let Some(end) = memchr::memchr(b'\n', rest) else {
                walk.at = piece.raw.len();
                self.wait(walk, Slot::Raw, (piece.seq, piece.received_at), rest, at);
                continue;
            };
            walk.at += end + 1;
            walk.line += 1;
            let line = rest.get(..end).unwrap_or_default();
            let whole = match self.take(&walk.key, Slot::Raw) {
                None => {
                    CompleteLine { bytes: Cow::Borrowed(line), at, cut: false, began: (piece.seq, piece.received_at) }
                }
                Some(mut held) => {
                    held.add(line, self.line_bytes, at);
                    let began = (held.seq, held.received_at);
                    CompleteLine { bytes: Cow::Owned(held.bytes), at, cut: held.cut, began }
                }
            };
            if let Some(line) = self.whole(walk, whole) {
                return Some(line);
            }
        }
    }

    /// A line that has its end. None: it is a piece of one that continues.
    fn whole<'a>(&mut self, walk: &Walk, mut whole: CompleteLine<'a>) -> Option<Line<'a>> {
        if whole.bytes.last() == Some(&b'\r') {
            whole.bytes = slice(whole.bytes, |b| &b[..b.len() - 1]);
        }
        let source = walk.source.clone();
        let record = if source.is_pods() { cri::parse(&whole.bytes) } else { None };
        let Some(record) = record else {
            return Some(Line { source, at: whole.at, stream: None, text: whole.bytes, cut: whole.cut });
        };
        let (at, stream, partial) = (record.at.unwrap_or(whole.at), record.stream, record.partial);
        let behind = whole.bytes.len() - record.content.len();
        let slot = Slot::Part(stream);
        if partial {
            self.wait(walk, slot, whole.began, &whole.bytes[behind..], at);
            if whole.cut
                && let Some(held) = self.held_mut(&walk.key, slot)
            {
                held.cut = true;
            }
            return None;
        }
        let content = slice(whole.bytes, |b| &b[behind..]);
        let (text, cut) = match self.take(&walk.key, slot) {
            None => (content, whole.cut),
            Some(mut held) => {
                held.add(&content, self.line_bytes, at);
                (Cow::Owned(held.bytes), held.cut || whole.cut)
            }
        };
        Some(Line { source, at, stream: Some(stream), text, cut })
    }

    /// Appends bytes to the buffer. `began`: frame and receive time of their first one.
    fn wait(&mut self, walk: &Walk, slot: Slot, began: (u64, u64), bytes: &[u8], at: u64) {
        let fresh = || OpenLines {
            source: walk.source.clone(),
            clock_id: walk.clock_id,
            next: 0,
            raw: None,
            parts: [None, None],
            handed: false,
        };
        let open = Arc::make_mut(self.open.entry(walk.key.clone()).or_insert_with(|| Arc::new(fresh())));
        (open.source, open.handed) = (walk.source.clone(), false);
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
    fn end(&mut self, piece: &FileChunk<'_>, walk: &Walk) {
        if self.open.get(&walk.key).is_some_and(|open| self.is_repeated(piece, open)) {
            return;
        }
        let reason = piece.file.end.as_deref();
        if let Some("rotated") = reason {
            // An unfinished line of the old file stays unfinished; a container's half record is continued in the new one.
            self.close_slot(&walk.key, Slot::Raw);
        } else if reason.is_some_and(|reason| reason != "evicted") {
            self.close(&walk.key, &|_| true);
        }
        if let Some(open) = self.open.get_mut(&walk.key) {
            let open = Arc::make_mut(open);
            open.next = piece.file.offset.saturating_add(piece.file.len.unwrap_or(piece.raw.len() as u64));
            open.handed = reason == Some("rotated");
            open.source = walk.source.clone();
        }
    }

    /// Closes the open lines of one entry that `which` selects; the raw rest first, since it may belong to a partial line.
    fn close(&mut self, key: &str, which: &dyn Fn(&PartialLine) -> bool) {
        for slot in [Slot::Raw, Slot::Part(Stream::Stdout), Slot::Part(Stream::Stderr)] {
            if self.open.get(key).and_then(|open| slot.of_ref(open)).is_some_and(which) {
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
        // An incomplete record: its content so far belongs to the open line of its stream.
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
            ages.extend(open.held().map(|held| (held.seq, held.received_at, key.clone())));
        }
        ages.sort();
        for (seq, _, key) in ages {
            if self.bytes <= self.open_bytes_max / 4 * EVICT_TO {
                break;
            }
            self.close(&key, &|held| held.seq <= seq);
        }
        debug_assert_eq!(self.bytes, self.open.values().map(|open| open.bytes()).sum::<usize>());
    }
}

/// Which of an entry's open lines.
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
    /// Frame and receive time of its first byte.
    began: (u64, u64),
}

/// A part of bytes, borrowed if they were.
fn slice(bytes: Cow<'_, [u8]>, part: impl for<'b> Fn(&'b [u8]) -> &'b [u8]) -> Cow<'_, [u8]> {
    match bytes {
        Cow::Borrowed(bytes) => Cow::Borrowed(part(bytes)),
        Cow::Owned(bytes) => Cow::Owned(part(&bytes).to_vec()),
    }
}

#[cfg(test)]
mod tests;
