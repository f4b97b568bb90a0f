//! Splits the bytes of one file or container into lines. This is the only place where that happens (ADR 25).
//!
//! A line ends at a line feed. A container runtime wraps each line with its time and output stream, and cuts a long
//! line into pieces, which are joined separately for stdout and stderr. The splitter reads no clock; its owner decides
//! when an unfinished line has waited long enough, and closes it.
//!
//! Limitation: a line that is closed before its end is returned in parts.

use crate::cri::{self, Stream};
use crate::json;
use crate::json::DOCKER_START;
use std::borrow::Cow;

/// The wrappings that are removed from lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wrapping {
    None,
    /// The CRI format, which container runtimes write below a log root.
    Cri,
    /// The CRI format or Docker's json-file format. A line of a plain file is in the CRI format only if it has a time.
    Any {
        is_pods: bool,
    },
}

/// The place and time at which a line began, in units that the splitter's owner chooses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LineStart {
    pub position: u64,
    pub time: u64,
}

/// The settings of a splitter, which may change between lines.
#[derive(Clone, Copy, Debug)]
pub struct SplitOptions {
    pub wrapping: Wrapping,
    /// An unfinished line is truncated at this length.
    pub line_bytes: usize,
}

/// A line without its wrapping and its line ending.
#[derive(Debug)]
pub struct SplitLine<'a> {
    pub text: Cow<'a, [u8]>,
    /// The time in Unix nanoseconds: the runtime's for the last piece, or else the one that the caller gave.
    pub at: u64,
    pub stream: Option<Stream>,
    /// Whether the line was truncated.
    pub cut: bool,
    pub began: LineStart,
}

/// Selects one of the unfinished lines of a splitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// The bytes after the last line feed.
    Raw,
    /// The pieces of a line of this stream.
    Pieces(Stream),
}

impl Slot {
    /// The order in which lines are closed. The raw bytes come first, because they may be a piece of another line.
    pub const ALL: [Slot; 3] = [Slot::Raw, Slot::Pieces(Stream::Stdout), Slot::Pieces(Stream::Stderr)];

    fn index(self) -> usize {
        match self {
            Slot::Raw => 0,
            Slot::Pieces(stream) => 1 + stream as usize,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Splitter {
    unfinished: [Option<Unfinished>; 3],
}

#[derive(Clone, Debug)]
struct Unfinished {
    began: LineStart,
    /// The time of the last piece.
    at: u64,
    bytes: Vec<u8>,
    cut: bool,
}

impl Splitter {
    /// Removes one line of the file from the front of `rest`, or all bytes if there is no line feed. Returns `None` if
    /// they do not complete a line. `at` is the time for a line that has none from a runtime.
    #[inline]
    pub fn next<'a>(
        &mut self,
        rest: &mut &'a [u8],
        began: LineStart,
        at: u64,
        options: SplitOptions,
    ) -> Option<SplitLine<'a>> {
        let piece = |text| SplitLine { text: Cow::Borrowed(text), at, stream: None, cut: false, began };
        let Some(end) = memchr::memchr(b'\n', rest) else {
            self.hold(Slot::Raw, &piece(std::mem::take(rest)), options);
            return None;
        };
        let mut line = self.completed(Slot::Raw, piece(&rest[..end]), options);
        *rest = &rest[end + 1..];
        if line.text.ends_with(b"\r") {
            line.text = slice(line.text, |text| &text[..text.len() - 1]);
        }
        match (unwrap(&mut line, options.wrapping), line.stream) {
            (true, Some(stream)) => {
                self.hold(Slot::Pieces(stream), &line, options);
                None
            }
            (false, Some(stream)) => Some(self.completed(Slot::Pieces(stream), line, options)),
            (_, None) => Some(line),
        }
    }

    /// Returns an unfinished line as it is.
    pub fn close(&mut self, slot: Slot, options: SplitOptions) -> Option<SplitLine<'static>> {
        let Unfinished { began, at, bytes, cut } = self.unfinished[slot.index()].take()?;
        let mut line = SplitLine { text: Cow::Owned(bytes), at, stream: None, cut, began };
        if let Slot::Pieces(stream) = slot {
            return Some(SplitLine { stream: Some(stream), ..line });
        }
        unwrap(&mut line, options.wrapping);
        Some(match line.stream {
            Some(stream) => self.completed(Slot::Pieces(stream), line, options),
            None => line,
        })
    }

    /// Returns where an unfinished line began, if there is one.
    #[inline]
    pub fn began(&self, slot: Slot) -> Option<LineStart> {
        self.unfinished[slot.index()].as_ref().map(|line| line.began)
    }

    /// Returns the origin and the length of each unfinished line.
    #[inline]
    pub fn unfinished(&self) -> impl Iterator<Item = (LineStart, usize)> {
        self.unfinished.iter().flatten().map(|line| (line.began, line.bytes.len()))
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.unfinished.iter().all(Option::is_none)
    }

    fn hold(&mut self, slot: Slot, piece: &SplitLine<'_>, options: SplitOptions) {
        let fresh = || Unfinished { began: piece.began, at: 0, bytes: Vec::new(), cut: false };
        let line = self.unfinished[slot.index()].get_or_insert_with(fresh);
        let kept = piece.text.len().min(options.line_bytes.saturating_sub(line.bytes.len()));
        line.bytes.extend_from_slice(&piece.text[..kept]);
        line.cut |= piece.cut || kept < piece.text.len();
        line.at = piece.at;
    }

    /// Returns the line whose last piece is `last`.
    #[inline(always)]
    fn completed<'a>(&mut self, slot: Slot, last: SplitLine<'a>, options: SplitOptions) -> SplitLine<'a> {
        if self.unfinished[slot.index()].is_none() { last } else { self.joined(slot, last, options) }
    }

    #[cold]
    fn joined<'a>(&mut self, slot: Slot, last: SplitLine<'a>, options: SplitOptions) -> SplitLine<'a> {
        self.hold(slot, &last, options);
        match self.unfinished[slot.index()].take() {
            Some(Unfinished { began, bytes, cut, .. }) => SplitLine { text: Cow::Owned(bytes), cut, began, ..last },
            None => last,
        }
    }
}

/// Removes the runtime's wrapping, and sets the time and the stream. Returns whether the line is only a piece.
#[inline]
fn unwrap(line: &mut SplitLine<'_>, wrapping: Wrapping) -> bool {
    let needs_time = match wrapping {
        Wrapping::None => return false,
        Wrapping::Any { .. } if line.text.starts_with(DOCKER_START) => return unwrap_docker(line),
        Wrapping::Any { is_pods } => !is_pods,
        Wrapping::Cri => false,
    };
    let Some(record) = cri::parse(&line.text).filter(|record| record.at.is_some() || !needs_time) else { return false };
    let is_piece = record.partial;
    let start = line.text.len() - record.content.len();
    line.at = record.at.unwrap_or(line.at);
    line.stream = Some(record.stream);
    line.text = slice(std::mem::take(&mut line.text), |text| &text[start..]);
    is_piece
}

/// Docker marks a piece by omitting the line feed.
fn unwrap_docker(line: &mut SplitLine<'_>) -> bool {
    let mut text = None;
    let mut stream = None;
    let mut at = None;
    let is_json = json::members(&line.text, |key, value| match key {
        b"log" => text = Some(value.text().into_owned()),
        b"stream" => stream = Stream::named(&value.text()),
        b"time" => at = cri::time_ns(&value.text()),
        _ => {}
    });
    let (true, Some(mut text), Some(_), Some(at)) = (is_json, text, stream, at) else { return false };
    let is_piece = text.pop_if(|last| *last == b'\n').is_none();
    text.pop_if(|last| *last == b'\r' && !is_piece);
    line.text = Cow::Owned(text);
    line.stream = stream;
    line.at = at;
    is_piece
}

/// Returns a subslice of `bytes`, which is borrowed if `bytes` is.
#[inline]
fn slice(bytes: Cow<'_, [u8]>, part: impl for<'b> Fn(&'b [u8]) -> &'b [u8]) -> Cow<'_, [u8]> {
    match bytes {
        Cow::Borrowed(bytes) => Cow::Borrowed(part(bytes)),
        Cow::Owned(bytes) => Cow::Owned(part(&bytes).to_vec()),
    }
}
