//! The input, the position and the result that all encoders share. Encoding does no I/O.
//!
//! The same records and configuration always give the same entries, whether for a retry, a part of a batch or a restart
//! after a crash. Only the grouping of streams into pushes depends on their rates.
//!
//! A *round* is one call of an encoder. It continues from an [`EncodePosition`], and returns a [`PushBatch`].

use crate::push::Push;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use logs::loki::{DistinctTimes, ResumePoint};
use model::attributes;
use model::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use store::QuarantineItem;
use store::reader::file_lines::{Chunk, Place};
use wal::{DestinationId, Frame};

/// The uncompressed size at which a round ends, however large the original request was.
pub(crate) const PUSH_BYTES: usize = 4 << 20;

/// A part of a batch to send: a range of frames, and optionally only some of their streams.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) frames: Range<usize>,
    pub(crate) streams: Option<BTreeSet<String>>,
}

/// One round of a part. Its pushes hold different streams and may be sent concurrently, before the next round.
#[derive(Debug, Default)]
pub(crate) struct PushBatch {
    pub(crate) pushes: Vec<Push>,
    /// Records that can never be sent as they are.
    pub(crate) rejected: Vec<QuarantineItem>,
    /// By how many the items that were read exceed the records of their frames. The pieces of a line are one item, and
    /// a data point may be several. It is counted where the frames are read, not from the pushes, so that an item which
    /// is lost in between shows.
    pub(crate) surplus: i64,
    /// The number of truncated lines.
    pub(crate) cut: u64,
    /// The numbers of records that the protocol cannot carry or that a rule drops, by rule.
    pub(crate) dropped: BTreeMap<&'static str, u64>,
}

/// The progress of encoding a part. A part is encoded once, and only one round is in memory at a time.
pub(crate) struct EncodePosition {
    pub(crate) part: Part,
    /// The index of the next frame. It is the end of the part once everything is encoded.
    pub(crate) at: usize,
    pub(crate) place: ResumePoint,
    /// The position within a request that is sent as OTLP. `place` is the one for Loki.
    pub(crate) resource: attributes::ResumePoint,
    /// The index of the next point, for series that are sent as OTLP.
    pub(crate) point: usize,
    /// The unfinished lines of files. `lines` is the position of the next line within a chunk.
    pub(crate) assembler: LineAssembler,
    pub(crate) lines: Option<Place>,
    /// The lines of the next frame that have been encoded for Loki.
    pub(crate) times: DistinctTimes,
    /// Whether a part of the next frame has been encoded.
    pub(crate) is_within_frame: bool,
}

impl EncodePosition {
    /// `assembler` must have the state from just before the part's first frame.
    pub(crate) fn new(part: Part, assembler: LineAssembler) -> EncodePosition {
        EncodePosition {
            at: part.frames.start,
            place: ResumePoint::default(),
            resource: attributes::ResumePoint::default(),
            point: 0,
            part,
            assembler,
            lines: None,
            times: DistinctTimes::default(),
            is_within_frame: false,
        }
    }

    /// Returns the assembler with the lines that are unfinished at this position.
    pub(crate) fn into_assembler(self) -> LineAssembler {
        self.assembler
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.at >= self.part.frames.end
    }

    /// Returns the frames that are left, if there are any, and advances past them.
    pub(crate) fn take_rest(&mut self) -> Option<Range<usize>> {
        let rest = self.at..self.part.frames.end;
        self.at = rest.end;
        if rest.is_empty() { None } else { Some(rest) }
    }

    /// Advances to the next frame unless `more` of the current one remains.
    pub(crate) fn step(&mut self, more: bool) {
        self.is_within_frame = more;
        if !more {
            self.at += 1;
            self.lines = None;
            (self.place, self.resource, self.point) = Default::default();
        }
    }
}

/// The Loki streams of a tenant that are not encoded together with the others.
#[derive(Clone, Copy)]
pub(crate) struct SpecialStreams<'a> {
    pub(crate) tenant: &'a str,
    /// These streams are omitted.
    pub(crate) deferred: &'a BTreeSet<String>,
    /// Whether a stream gets pushes of its own.
    pub(crate) is_isolated: &'a dyn Fn(&str) -> bool,
}

impl SpecialStreams<'static> {
    /// Treats all streams of the destination's own tenant alike.
    pub(crate) const NONE: Self = SpecialStreams { tenant: "", deferred: &BTreeSet::new(), is_isolated: &|_| false };
}

/// Selects the records for one destination, skipping those it already has.
#[derive(Clone, Copy)]
pub(crate) struct RecipientFilter<'a> {
    pub(crate) id: &'a DestinationId,
    pub(crate) signal: Signal,
    pub(crate) files: &'a FileLabels,
}

impl RecipientFilter<'_> {
    pub(crate) fn malformed(self, frame: &Frame, why: &str) -> QuarantineItem {
        QuarantineItem::of_frame(self.id, self.signal, frame, "malformed", why)
    }

    /// Reads frames that are not sent, because lines that begin in them may end in later frames.
    pub(crate) fn skim(self, assembler: &mut LineAssembler, frames: &[Frame]) {
        for frame in frames.iter().filter(|f| !f.is_done(self.id)) {
            if let Some(chunk) = Chunk::open(frame) {
                chunk.read_open_lines(assembler);
            }
        }
    }
}
