//! Implements the stage `line`, which turns the OTLP log records of senders into Loki entries.
//!
//! The stages before it see the OTLP record, and those after it see the entry. The entries are stored like those of
//! Loki's push API. The records of other sources pass all stages in their own form.

use super::received::ReceivedLogs;
use crate::incoming::{IncomingFrame, Refusal, RefusalClass, RefusalReason};
use crate::process::{EntryStages, GROWTH_BYTES_MAX, Stages};
use logs::loki::{AlloyStreamsError, alloy_streams};
use model::envelope::{FrameKind, IntakeMetadata};

impl Stages {
    /// Returns the processed entries of a request, or `None` if the stage `line` does not apply to it.
    pub fn entries_of(&self, incoming: &IncomingFrame) -> Option<Result<ReceivedLogs, Refusal>> {
        if incoming.kind != FrameKind::OtlpLogs || !incoming.source.is_listener() {
            return None;
        }
        Some(self.entries.as_ref()?.convert(incoming))
    }
}

impl EntryStages {
    fn convert(&self, incoming: &IncomingFrame) -> Result<ReceivedLogs, Refusal> {
        let processed = Stages::apply_pipeline(&self.before, incoming)?;
        let frame = processed.modified.as_ref().unwrap_or(incoming);
        let request = frame.body.concat();
        let streams = alloy_streams(&request, &frame.intake_meta, request.len() + GROWTH_BYTES_MAX).map_err(|why| {
            let (reason, fix) = match why {
                AlloyStreamsError::TooLarge(_) => (RefusalReason::TooLarge, "send smaller requests"),
                AlloyStreamsError::Malformed => (RefusalReason::Encoding, "correct the sender"),
            };
            let message = format!("cannot apply the stage `line` to this request: {why}; {fix}");
            Refusal { class: RefusalClass::Invalid, reason, message, retry_after: None }
        })?;

        let IntakeMetadata { received_at, peer, tenant, missing, .. } = frame.intake_meta.clone();
        let source = "otlp".to_owned();
        let intake_meta = IntakeMetadata { received_at, peer, source, tenant, missing, ..IntakeMetadata::default() };
        let mut logs = ReceivedLogs::after(processed.tally, self.after.clone(), incoming.source, intake_meta);
        for (labels, records) in streams {
            logs.add(labels, records);
        }
        Ok(logs)
    }
}
