//! Builds the frames of log records that arrive whole and with their own labels, such as those of Loki's push API.
//!
//! They are stored like the records of a file that has no name (ADR 25), so they pass the same stages and reach every
//! destination in the same form. The records that share their labels are one frame.
//!
//! Limitation: if the WAL fills up between two frames of a request, the sender repeats the earlier ones too.

use crate::contribution::Contribution;
use crate::incoming::{IncomingFrame, Refusal};
use crate::process::{Stages, refusal_by_rules};
use crate::{AppendResult, Intake, Receipt};
use bytes::Bytes;
use logs::multiline::Multiline;
use logs::parse::History;
use logs::record::{Record, stored};
use logs::time::timeline::Timeline;
use model::envelope::{FileRef, FrameKind, IntakeMetadata};
use model::signal::Signal;
use process::lines::{Draft, FileSource};
use process::{FrameFields, Pairs, StageSignal, Tally};
use std::collections::VecDeque;
use std::sync::Arc;
use telemetry::source::Source;

/// The label of records that have no other, because Loki rejects a stream without labels. Loki uses this value itself.
const UNKNOWN_SERVICE: (&str, &str) = ("service_name", "unknown_service");

/// The number of records that each stage has dropped.
type Drops = Vec<(Arc<str>, u32)>;

/// The records of one request, or of one read from a socket.
pub struct ReceivedLogs {
    stages: Arc<Stages>,
    source: Source,
    intake_meta: IntakeMetadata,
    frames: VecDeque<IncomingFrame>,
    tally: Tally,
    /// What the stages have dropped of each stream, with a frame without records that names the stream.
    drops: Vec<(IncomingFrame, Drops)>,
    /// The number of records that were added, including those that were dropped.
    records: u32,
    /// The receipt of the last append. If that frame is refused, so is the next one, which preserves their order.
    last_receipt: Option<Receipt>,
}

impl ReceivedLogs {
    /// `intake_meta` has the time of receipt, the peer, the name of the source and the sender's tenant.
    pub fn new(intake: &Intake, source: Source, intake_meta: IntakeMetadata) -> ReceivedLogs {
        ReceivedLogs::after(Tally::of(&intake_meta), intake.stages(), source, intake_meta)
    }

    /// Continues a request to which earlier stages have done what `tally` says.
    pub(crate) fn after(
        tally: Tally,
        stages: Arc<Stages>,
        source: Source,
        intake_meta: IntakeMetadata,
    ) -> ReceivedLogs {
        let records = tally.dropped_total();
        let (frames, drops) = Default::default();
        ReceivedLogs { stages, source, intake_meta, frames, tally, drops, records, last_receipt: None }
    }

    /// Returns the frames and what the stages have done, without storing anything.
    pub fn into_parts(self) -> (VecDeque<IncomingFrame>, Tally) {
        (self.frames, self.tally)
    }

    /// Returns how a stage wants the lines with these labels joined. The source does that before it adds them.
    pub fn multiline(&self, labels: &Pairs) -> Option<Multiline> {
        let pipeline = &self.stages.pipeline;
        if !pipeline.joins_lines() {
            return None;
        }
        let frame = FrameFields::of(&self.intake_meta.source, &self.intake_meta);
        pipeline
            .for_file(FileSource { frame, has_fields: true, known: labels, ..FileSource::default() })
            .multiline()
            .cloned()
    }

    /// Applies the stages to records that have the same labels, and keeps the result as a frame.
    pub fn add<'a>(&mut self, labels: Pairs, records: impl IntoIterator<Item = Record<'a>>) {
        let frame = FrameFields::of(&self.intake_meta.source, &self.intake_meta);
        let source = FileSource { frame, has_fields: true, known: &labels, ..FileSource::default() };
        let rules = self.stages.pipeline.for_file(source);

        let dropped_before = self.tally.dropped.clone();
        let mut body = Vec::new();
        let mut items = 0;
        let mut timeline = Timeline::default();
        let mut history = History::default();
        for record in records {
            self.records += 1;
            let mut draft = Draft::received(record, self.intake_meta.received_at);
            draft.history = history;
            let is_kept = rules.apply(&mut draft, &mut self.tally);
            history = draft.history;
            if is_kept {
                // The timeline prefers the time in the text, and adds nanoseconds to keep equal times apart.
                if draft.wants_time && !draft.own_time.is_some_and(|own| is_rounded(draft.record.at, own)) {
                    draft.record.at = timeline.place(draft.own_time, draft.reference);
                }
                draft.record.has_time_of_receipt &= draft.has_first_time();
                stored::write(&mut body, &draft.record);
                items += 1;
            }
        }

        let labels = rules.labels_over(&labels);
        if self.tally.dropped != dropped_before {
            self.drops
                .push((self.frame(labels.clone(), Vec::new(), 0), increase(&dropped_before, &self.tally.dropped)));
        }
        self.push_frame(labels, vec![body.into()], items);
    }

    /// Like [`ReceivedLogs::add`], for `items` records that [`stored::write`] has encoded. Each part holds whole
    /// records. They are not copied unless there are stages for logs.
    pub fn add_stored(&mut self, labels: Pairs, parts: Vec<Bytes>, items: u32) {
        if self.stages.pipeline.is_for(StageSignal::Logs) {
            return self.add(labels, parts.iter().flat_map(|part| stored::records(part)));
        }
        self.records += items;
        self.push_frame(labels, parts, items);
    }

    fn push_frame(&mut self, labels: Pairs, body: Vec<Bytes>, items: u32) {
        if items > 0 {
            self.frames.push_back(self.frame(labels, body, items));
        }
    }

    fn frame(&self, mut labels: Pairs, body: Vec<Bytes>, items: u32) -> IncomingFrame {
        if labels.iter().all(|(_, value)| value.is_empty()) {
            labels.push((UNKNOWN_SERVICE.0.to_owned(), UNKNOWN_SERVICE.1.to_owned()));
        }
        let file = Some(FileRef { labels, ..FileRef::default() });
        let hidden = Some(self.stages.pipeline.mark().to_vec());
        IncomingFrame {
            signal: Signal::Logs,
            kind: FrameKind::LogRecords,
            items,
            intake_meta: IntakeMetadata { file, hidden, ..self.intake_meta.clone() },
            body,
            source: self.source,
            origin: None,
        }
    }

    /// Counts records that the source itself has dropped by a rule of the operator, like those that a stage drops.
    pub fn dropped(&mut self, rule: &Arc<str>, records: u32) {
        self.records += records;
        self.tally.count_drops(rule, records);
    }

    pub fn records(&self) -> u32 {
        self.records
    }

    /// Appends the frames without waiting for their sync, and returns the receipt of the last one, if any. After an
    /// error, another call appends the rest.
    pub fn append(&mut self, intake: &Intake) -> Result<Option<Receipt>, Refusal> {
        if let Some(refusal) =
            refusal_by_rules(&self.tally, Signal::Logs, self.source, self.records, intake.store.telemetry())
        {
            return Err(refusal);
        }

        while let Some(frame) = self.frames.front() {
            let appended;
            if self.frames.len() > 1 {
                appended = intake.append(frame, self.last_receipt)?;
            } else {
                // The last frame carries what the stages have measured in all of them.
                appended = intake.append_processed(frame, self.last_receipt, &self.tally)?;
                self.tally.measured.clear();
            }
            if let AppendResult::New(receipt) = appended {
                self.last_receipt = Some(receipt);
            }
            self.frames.pop_front();
        }

        // If there was no frame to carry the measured values, they are stored alone.
        let alone = Contribution { measured: [&self.tally.measured, &[]], ..Contribution::default() };
        if let AppendResult::New(receipt) = intake.derived.contribute_alone(alone, None, None, self.source)? {
            self.last_receipt = Some(receipt);
        }
        intake.count_processed(&self.tally.take(), Signal::Logs);
        for (stream, dropped) in self.drops.drain(..) {
            intake.count_sender_drops(&stream, &dropped);
        }
        Ok(self.last_receipt)
    }

    /// Resolves when all frames are synced.
    pub async fn accept(mut self, intake: &Intake) -> Result<(), Refusal> {
        match self.append(intake)? {
            Some(receipt) => intake.store.wait_synced(receipt).await,
            None => Ok(()),
        }
    }
}

/// Returns the records that each stage has dropped between two states of a tally, which only appends stages.
fn increase(before: &[(Arc<str>, u32)], after: &[(Arc<str>, u32)]) -> Drops {
    let before = before.iter().map(|(_, records)| *records).chain(std::iter::repeat(0));
    after.iter().zip(before).map(|((stage, records), earlier)| (stage.clone(), records - earlier)).collect()
}

/// Whether a time in the text of a record is the record's time in whole seconds or milliseconds. The precise one is
/// kept then, because it keeps identical records of different frames apart.
fn is_rounded(precise: u64, in_text: u64) -> bool {
    [1_000_000_000, 1_000_000].into_iter().any(|unit_ns| precise - precise % unit_ns == in_text)
}
