//! Applies stages to a frame that is already stored, for previews.
//!
//! Limitation: the lines are joined already, and a parser reads a line as it was stored. So its fields are gone if
//! it has replaced the line.

use super::Stages;
use crate::incoming::IncomingFrame;
use crate::reader::whole::WholeFrame;
use logs::file::LogFileInfo;
use logs::record::stored;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use process::lines::{Draft, FileSource};
use process::{FrameFields, StageSignal, Tally};
use telemetry::source::Source;
use wal::Frame;

impl Stages {
    /// Returns the new frame, or `None` if the stages leave it as it is.
    pub fn reapply(&self, signal: Signal, whole: &WholeFrame<'_>) -> (Option<Frame>, Tally) {
        let decoded = &whole.decoded;
        if !StageSignal::of(signal).is_some_and(|signal| self.pipeline.is_for(signal)) {
            return Default::default();
        }
        if decoded.kind == FrameKind::LogRecords {
            return self.reapply_to_lines(whole);
        }

        let incoming = IncomingFrame {
            signal,
            kind: decoded.kind,
            items: whole.frame.items,
            intake_meta: decoded.intake_meta.clone(),
            body: vec![decoded.raw.clone()],
            source: Source::OtlpHttp,
            origin: None,
        };
        let processed = self.apply(&incoming).unwrap_or_default();
        let frame = processed.modified.map(|new| whole.rebuilt(&new.intake_meta, &new.body.concat(), new.items));
        (frame, processed.tally)
    }

    fn reapply_to_lines(&self, whole: &WholeFrame<'_>) -> (Option<Frame>, Tally) {
        let stored = whole.stored();
        let frame = FrameFields::of(stored.source, stored.intake_meta);
        let file = stored.intake_meta.file.as_ref().map(|file| LogFileInfo::new(file, &stored.intake_meta.enrichment));
        let parser = file.filter(LogFileInfo::is_file).and_then(|file| self.for_file(&file).parser);
        let source = FileSource {
            frame,
            has_fields: true,
            known: stored.labels,
            parser: parser.as_deref(),
            ..FileSource::default()
        };
        let rules = self.pipeline.for_file(source);

        let mut tally = Tally::of(stored.intake_meta);
        let mut body = Vec::new();
        let mut items = 0;
        for record in stored::records(stored.raw) {
            let mut draft = Draft::received(record, frame.received_at);
            if rules.apply(&mut draft, &mut tally) {
                stored::write(&mut body, &draft.record);
                items += 1;
            }
        }

        let mut file = stored.intake_meta.file.clone().unwrap_or_default();
        file.labels = rules.labels_over(&file.labels);
        let intake_meta = IntakeMetadata { file: Some(file), ..stored.intake_meta.clone() };
        let has_changed = body != stored.raw || intake_meta.file != stored.intake_meta.file;
        (has_changed.then(|| whole.rebuilt(&intake_meta, &body, items)), tally)
    }
}
