//! Translates the series of the metrics WAL for an OTLP destination that has `series` enabled.
//!
//! Frames must come once each and in order, because the start times of counters depend on them.

use super::protocol::REQUEST_BYTES;
use crate::checkpoints::{Checkpoints, StatePlace};
use metrics::translate::to_otlp::{Round, SeriesSource, SeriesTranslator};
use model::Malformed;
use model::envelope::{FrameKind, IntakeMetadata};
use store::frame_codec::{self, DecodedFrame};
use wal::Frame;

/// The rule for samples that OTLP cannot express, such as native gauge histograms.
pub(crate) const NO_OTLP_FORM: &str = "no_otlp_form";

/// The default keeps no state on disk, and is used for replays.
#[derive(Default)]
pub(crate) struct SeriesAsOtlp {
    translator: SeriesTranslator,
    pub(crate) checkpoints: Option<Checkpoints>,
}

impl SeriesAsOtlp {
    pub(crate) fn open(place: StatePlace) -> SeriesAsOtlp {
        let mut translator = SeriesTranslator::default();
        let checkpoints = Checkpoints::open(place, |checkpoint| translator.restore(checkpoint));
        SeriesAsOtlp { translator, checkpoints: Some(checkpoints) }
    }

    /// Call it before each frame of the WAL, whatever its kind. Returns whether the start times lack that frame.
    pub(crate) fn begin_record(&mut self, seq: u64) -> bool {
        self.checkpoints
            .as_mut()
            .is_none_or(|checkpoints| checkpoints.begin_record(seq, || self.translator.checkpoint()))
    }

    /// Translates as many points of a frame as fit into one request, starting at index `from`.
    pub(crate) fn round(&mut self, intake_meta: &IntakeMetadata, raw: &[u8], from: usize) -> Result<Round, Malformed> {
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.note_change();
        }
        let origin = if intake_meta.is_pushed() { SeriesSource::RemoteWrite } else { SeriesSource::Scrape };
        let received_ms = (intake_meta.received_at / 1_000_000) as i64;
        self.translator.round(raw, origin, received_ms, from, REQUEST_BYTES)
    }

    /// Updates the start times from frames that are not sent.
    pub(crate) fn skip(&mut self, frames: &[Frame]) {
        for frame in frames {
            if !self.begin_record(frame.seq) {
                continue;
            }
            let Ok(DecodedFrame { kind: FrameKind::Series, intake_meta, raw }) = frame_codec::open(frame) else {
                continue;
            };
            let mut next = Some(0);
            while let Some(from) = next {
                next = self.round(&intake_meta, &raw, from).ok().and_then(|round| round.next);
            }
        }
    }
}
