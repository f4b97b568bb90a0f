//! Appends the frames of other gateways unchanged, with one more hop and their node, epoch and sequence number.
//!
//! Duplicates are recognised by that origin. Only the number of records is checked; a reader that cannot decode a frame
//! quarantines it. Only the mark of [`crate::spans`] and a [`crate::name_label`] may be added to it.

use crate::append::too_large;
use crate::contribution::Contribution;
use crate::incoming::{Refusal, RefusalReason, unavailable};
use crate::{AppendResult, Intake, Relayed, history, recipient};
use model::record_limit::TOO_MANY_RECORDS;
use model::signal::Signal;
use std::sync::atomic::Ordering;
use telemetry::now_ns;
use telemetry::source::Source;
use wal::{DestinationId, FrameOrigin, NewFrame};

impl Intake {
    /// Appends a sender's next frame, and returns `false` for a duplicate. After an error the sender still has it.
    pub fn relay(&self, signal: Signal, source: Source, frame: &Relayed<'_>) -> Result<bool, Refusal> {
        let signal_log = self.store.log_for(signal)?;
        self.store.check_capacity(signal_log, source)?;
        // A leaving member could not keep a refused frame, so its frames are left to the quarantine here.
        if source == Source::Edge && frame.has_too_many_records() {
            return Err(too_large(TOO_MANY_RECORDS.to_owned()));
        }

        // A backlog that is handed over is what `intake: false` lets a destination finish.
        let draining = if source == Source::HandOver { Default::default() } else { signal_log.draining.load_full() };
        let both: Vec<DestinationId>;
        let done = match frame.done {
            [] => &draining[..],
            done => {
                both = draining.iter().chain(done).cloned().collect();
                &both
            }
        };

        let origin = FrameOrigin::Gateway { node: frame.node, epoch: frame.epoch, seq: frame.seq };
        let is_forwarded = signal_log.is_forwarded.load(Ordering::Relaxed);
        let is_copy = recipient::addressee(frame.codec, frame.payload).is_some();
        let is_old = !frame.done.is_empty() && frame.done.contains(&history::destination().delivered());
        let (spans, marked) = if signal == Signal::Traces
            && !is_copy
            && !is_old
            && let Some((spans, marked)) = self.derived.spans.of_relayed(frame, source, is_forwarded)
        {
            (Some(spans), marked)
        } else {
            (None, None)
        };
        let (payload, codec, raw_len) = match &marked {
            Some(marked) => (&marked.bytes[..], marked.codec, marked.raw_len),
            None => (frame.payload, frame.codec, frame.raw_len),
        };

        let new = NewFrame {
            parts: &[payload],
            items: frame.items,
            codec,
            raw_len,
            hops: frame.hops,
            origin: Some(&origin),
            done,
            appended_at: now_ns(),
            may_overtake: frame.is_ahead,
            ..NewFrame::default()
        };

        let appended = self.derived.contribute(Contribution::default(), spans, true, |companion| {
            let append = || match companion {
                Some(companion) => signal_log.log.append_with(new, companion),
                None => signal_log.log.append(new),
            };
            // The position of a released copy must be noted first, so that later releases find it.
            let appended =
                if is_copy { self.releases.notes.note_before_append(&signal_log.log, append) } else { Ok(append()) };
            let appended = appended.map_err(|error| unavailable(RefusalReason::DiskFailed, error.to_string()))?;
            Ok(AppendResult::of(signal_log, appended.map_err(|refused| self.store.refusal(signal_log, &refused))?))
        });

        match appended? {
            AppendResult::New(_) => {
                signal_log.committer.wake(signal_log.log.pending().bytes, true);
                Ok(true)
            }
            AppendResult::Duplicate(_) | AppendResult::Dropped => Ok(false),
            // An earlier frame was refused after its append, because the disk failed.
            AppendResult::Rewind { to } | AppendResult::Trim { from: to, .. } => Err(unavailable(
                RefusalReason::Order,
                format!("the {signal} WAL needs frame {to} before frame {}", frame.seq),
            )),
        }
    }
}
