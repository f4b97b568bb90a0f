//! Appends the frames of other gateways, with one more hop and their node, epoch and sequence number.
//!
//! Duplicates are recognised by that origin. Only the number of records is checked; a reader that cannot decode a frame
//! quarantines it. The frames of edges pass the stages `redact` and `delete` that they lack, before any metric is
//! derived from them. Otherwise only the mark of [`crate::spans`] and a [`crate::name_label`] may be added to a frame.
//!
//! That *mark* says that the spans are counted in span metrics. A frame's *done set* lists the destinations that skip
//! it. A *copy* repeats held-back records for one destination.

use crate::append::too_large;
use crate::contribution::Contribution;
use crate::derived::spans::{MarkedPayload, SpanRequest};
use crate::incoming::{Refusal, RefusalReason, unavailable};
use crate::process::Stages;
use crate::{AppendResult, Intake, Relayed, SignalLog, frame_codec, hiding, history, recipient};
use bytes::Bytes;
use model::record_limit::TOO_MANY_RECORDS;
use model::signal::Signal;
use std::borrow::Cow;
use std::sync::atomic::Ordering;
use telemetry::now_ns;
use telemetry::source::Source;
use wal::{Appended, DestinationId, FrameOrigin, NewFrame, Refused};

impl Intake {
    /// Appends a sender's next frame, and returns `false` for a duplicate. After an error the sender still has it.
    pub fn relay(&self, signal: Signal, source: Source, frame: &Relayed<'_>) -> Result<bool, Refusal> {
        let signal_log = self.store.log_for(signal)?;
        self.store.check_capacity(signal_log, source)?;
        // A leaving member could not keep a refused frame, so its frames are left to the quarantine here.
        if source == Source::Edge && frame.has_too_many_records() {
            return Err(too_large(TOO_MANY_RECORDS.to_owned()));
        }

        // A member has accepted its backlog for certain routes, so that is hidden only when it leaves.
        if source != Source::Edge {
            return self.append_from_gateway(signal_log, source, frame, &[]);
        }
        let stages = self.stages.load();
        let passed = stages.hiding.marks.of(signal);
        let Some(raw) = hidden_payload(&stages, signal, frame)? else {
            return self.append_from_gateway(signal_log, source, frame, passed);
        };
        let raw_len = raw.len() as u32;
        let (codec, payload) = frame_codec::recompress(frame.codec, raw);
        self.append_from_gateway(signal_log, source, &Relayed { codec, raw_len, payload: &payload, ..*frame }, passed)
    }

    /// `passed` are the fingerprints that the frame is known to have passed.
    fn append_from_gateway(
        &self,
        signal_log: &SignalLog,
        source: Source,
        frame: &Relayed<'_>,
        passed: &[u32],
    ) -> Result<bool, Refusal> {
        let signal = signal_log.signal;
        // A backlog that is handed over is what `intake: false` lets a destination finish.
        let draining = if source == Source::HandOver { Default::default() } else { signal_log.draining.load_full() };
        let done = done_set(&draining, frame.done);

        let origin = FrameOrigin::Gateway { node: frame.node, epoch: frame.epoch, seq: frame.seq };
        let is_copy = recipient::addressee(frame.codec, frame.payload).is_some();
        let (spans, marked) = if is_copy { (None, None) } else { self.spans_to_count(signal_log, source, frame) };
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
            done: &done,
            appended_at: now_ns(),
            may_overtake: frame.is_ahead,
            ..NewFrame::default()
        };

        let has_frame = true;
        let appended = self.derived.contribute(Contribution::default(), spans, has_frame, |companion| {
            self.append_relayed(signal_log, is_copy, || self.store.append_passed(signal_log, new, companion, passed))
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

    /// Returns the spans that derived metrics are to count, and the payload to store instead if it needs the mark.
    fn spans_to_count(
        &self,
        signal_log: &SignalLog,
        source: Source,
        frame: &Relayed<'_>,
    ) -> (Option<SpanRequest>, Option<MarkedPayload>) {
        // A leaving member marks its retained frames in this way if they are too old for the local view.
        let is_old = !frame.done.is_empty() && frame.done.contains(&history::destination().delivered());
        if signal_log.signal != Signal::Traces || is_old {
            return (None, None);
        }

        let is_forwarded = signal_log.is_forwarded.load(Ordering::Relaxed);
        match self.derived.spans.of_relayed(frame, source, is_forwarded) {
            Some((spans, marked)) => (Some(spans), marked),
            None => (None, None),
        }
    }

    fn append_relayed(
        &self,
        signal_log: &SignalLog,
        is_copy: bool,
        append: impl FnOnce() -> Result<Appended, Refused>,
    ) -> Result<AppendResult, Refusal> {
        let appended = if is_copy {
            // The position of a released copy must be noted first, so that later releases find it.
            let noted = self.releases.notes.note_before_append(&signal_log.log, append);
            noted.map_err(|error| unavailable(RefusalReason::DiskFailed, error.to_string()))?
        } else {
            append()
        };
        match appended {
            Ok(appended) => Ok(AppendResult::of(signal_log, appended)),
            Err(refused) => Err(self.store.refusal(signal_log, &refused)),
        }
    }
}

/// Returns the uncompressed payload of an edge's frame after the stages that it lacks, unless they change nothing.
fn hidden_payload(stages: &Stages, signal: Signal, frame: &Relayed<'_>) -> Result<Option<Bytes>, Refusal> {
    if stages.hiding.marks.of(signal).is_empty() {
        return Ok(None);
    }
    let Ok(decoded) = frame.decode() else { return Ok(None) };
    let mut passed = decoded.intake_meta.hidden.clone().unwrap_or_default();
    passed.retain(|fingerprint| !stages.hiding.of_edge_name.contains(fingerprint));

    // The edge quarantines a frame that is refused in this way.
    let edited = hiding::edited(stages, signal, &passed, &decoded).map_err(|error| too_large(error.to_string()))?;
    Ok(edited.map(|edited| edited.encode()))
}

/// Joins the destinations that get no new frames here with those to which the sender has delivered the frame.
fn done_set<'a>(draining: &'a [DestinationId], delivered: &[DestinationId]) -> Cow<'a, [DestinationId]> {
    if delivered.is_empty() { Cow::Borrowed(draining) } else { Cow::Owned([draining, delivered].concat()) }
}
