//! Gives readers the frames of a WAL with whole records, whose fields can be read in one way for all sources.

use super::router::{Router, Split, part_of};
use crate::frame_codec::{self, DecodedFrame};
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use logs::file::Pairs;
use model::envelope::{self, IntakeMetadata};
use model::signal::Signal;
use process::route::{AllTenants, Part};
use process::stored::StoredFrame;
use wal::{DestinationId, Frame};

pub struct WholeRecords(Router);

/// A decoded frame that [`WholeRecords::assemble`] has returned.
pub struct WholeFrame<'a> {
    pub frame: &'a Frame,
    pub decoded: DecodedFrame,
    source: String,
    labels: Pairs,
}

impl WholeRecords {
    /// The lines of a frame that is done for `id` are not assembled.
    pub fn new(id: &DestinationId, files: &FileLabels, signal: Signal) -> WholeRecords {
        WholeRecords(Router::assembling(id, files, signal))
    }

    /// Returns the records that a frame holds or closes, and their [`Split::surplus`].
    pub fn assemble(&self, frame: &Frame, lines: &mut LineAssembler) -> (Vec<Frame>, i64) {
        if self.0.signal != Signal::Logs {
            return (vec![frame.clone()], 0);
        }
        let mut split = Split::default();
        self.0.route(frame, lines, &mut AllTenants::default(), &mut split);
        (split.parts.into_values().flatten().collect(), split.surplus)
    }

    /// Returns `None` if the frame cannot be decoded.
    pub fn open<'a>(&self, frame: &'a Frame) -> Option<WholeFrame<'a>> {
        let decoded = frame_codec::open(frame).ok()?;
        let of_request = || (decoded.intake_meta.source_name(decoded.kind).into_owned(), Pairs::new());
        let (source, labels) = self.0.file_of(&decoded.intake_meta).unwrap_or_else(of_request);
        Some(WholeFrame { frame, decoded, source, labels })
    }
}

impl WholeFrame<'_> {
    pub fn stored(&self) -> StoredFrame<'_> {
        let DecodedFrame { kind, intake_meta, raw } = &self.decoded;
        StoredFrame { kind: *kind, raw, intake_meta, source: &self.source, labels: &self.labels }
    }

    /// Returns the frame with only some of its records.
    pub(super) fn with_part(&self, part: Part) -> Frame {
        let intake_meta = IntakeMetadata { resources: part.resources, ..self.decoded.intake_meta.clone() };
        self.rebuilt(&intake_meta, &part.body, part.items)
    }

    pub(crate) fn rebuilt(&self, intake_meta: &IntakeMetadata, body: &[u8], items: u32) -> Frame {
        part_of(self.frame, [&envelope::header(self.decoded.kind, intake_meta), body].concat(), items)
    }
}
