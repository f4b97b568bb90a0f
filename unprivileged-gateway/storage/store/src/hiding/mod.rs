//! Lets stored records pass the stages `redact` and `delete` that were added after their receipt (ADR 55).
//!
//! Each thing that a stage hides has a fingerprint. A frame's *mark* lists those that its records have passed, and a
//! frame without one has the *baseline*: the mark of the first configuration that this directory has seen. Whoever
//! reads a frame to send it applies what its mark lacks. The WAL itself is never changed.
//!
//! Invariants: a record passes each fingerprint once. A frame that this gateway has appended with the current mark is
//! not opened again, except within [`APPENDED_WITHIN`] after a change.

mod edit;

use crate::frame_codec::{self, DecodedFrame};
use crate::incoming::IncomingFrame;
use crate::marks::{HASHED, MIXED, Marks, union};
use crate::process::Stages;
use crate::quarantine::{Header, ItemFormat};
use crate::{private_file, recipient, saved_state};
use arc_swap::ArcSwap;
use bytes::Bytes;
use config::Config;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use telemetry::SteadyClock;
use wal::{Frame, FrameOrigin};

const FILE: &str = "hiding.json";
/// A frame whose header has been encoded is appended within this time.
const APPENDED_WITHIN: Duration = Duration::from_secs(10);

pub struct Hiding {
    baseline: Marks,
    /// Without the file, the next start would assume another baseline, so every frame gets a mark.
    is_baseline_saved: bool,
    stages: ArcSwap<Stages>,
    /// The frames that this gateway has appended after this time on the steady clock have the current mark.
    current_after: AtomicU64,
    clock: SteadyClock,
}

impl Hiding {
    pub(crate) fn open(directory: &Path, config: &Config, clock: SteadyClock) -> Hiding {
        let path = directory.join(FILE);
        let saved = saved_state::read_file_at_start(&path).and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let mut is_baseline_saved = saved.is_some();
        let baseline: Marks = saved.unwrap_or_else(|| Marks::new(config));
        if !is_baseline_saved {
            match private_file::replace(&path, &serde_json::to_vec(&baseline).unwrap_or_default()) {
                Ok(()) => is_baseline_saved = true,
                Err(error) => tracing::warn!(%error, "cannot write {FILE}; the next start tries again"),
            }
        }
        Hiding { baseline, is_baseline_saved, stages: ArcSwap::default(), current_after: 0.into(), clock }
    }

    pub(crate) fn set_stages(&self, stages: Arc<Stages>) {
        if self.stages.load().hiding.marks != stages.hiding.marks {
            self.expect_earlier_marks();
        }
        self.stages.store(stages);
    }

    fn expect_earlier_marks(&self) {
        self.current_after.fetch_max(self.clock.now_ns() + APPENDED_WITHIN.as_nanos() as u64, Relaxed);
    }

    /// Returns the mark to store with a frame. `stages` are those that it has passed, unless its source has applied
    /// earlier ones.
    pub(crate) fn mark<'a>(&self, incoming: &'a IncomingFrame, stages: &'a Stages) -> Option<Cow<'a, [u32]>> {
        let current = stages.hiding.marks.of(incoming.signal);
        let passed = match &incoming.intake_meta.hidden {
            _ if incoming.items == 0 => current,
            Some(passed) => passed,
            None if incoming.kind == FrameKind::LogChunk => &[],
            None => current,
        };
        let mut passed = Cow::Borrowed(passed);
        if passed != current {
            self.expect_earlier_marks();
            // Its last records may have passed the current stages already.
            if current.contains(&HASHED) {
                passed = union(&passed, &[HASHED, MIXED]).into();
            }
        }
        if self.is_baseline_saved && passed == self.baseline.of(incoming.signal) { None } else { Some(passed) }
    }

    /// Like [`Hiding::mark`], for a frame that is made of records which have passed the current stages.
    pub(crate) fn mark_of_derived(&self, incoming: &IncomingFrame) -> Option<Vec<u32>> {
        self.mark(incoming, &self.stages.load()).map(Cow::into_owned)
    }

    /// Makes a frame what may leave the gateway. The records of edges pass no stage.
    pub fn hide(&self, signal: Signal, frame: &mut Frame) -> Result<(), String> {
        let stages = self.stages.load();
        if stages.hiding.marks.of(signal).is_empty() || frame.hops > 0 {
            return Ok(());
        }
        let is_made_of_others =
            matches!(frame.origin, Some(FrameOrigin::Gateway { .. })) || recipient::is_released(frame);
        if !is_made_of_others && frame.appended_at > self.current_after.load(Relaxed) {
            return Ok(());
        }

        // The encoder quarantines a frame that cannot be opened.
        let Ok(decoded) = frame_codec::open(frame) else { return Ok(()) };
        let Some(edited) = self.edited(&stages, signal, &decoded, false)? else { return Ok(()) };
        let raw = edited.encode();
        frame.raw_len = raw.len() as u32;
        (frame.codec, frame.payload) = frame_codec::recompress(frame.codec, raw);
        (frame.original, frame.location) = (None, None);
        Ok(())
    }

    /// Returns a frame for another member, whose baseline may differ. That member applies what the mark still lacks.
    pub(crate) fn for_member(&self, signal: Signal, mut frame: Frame) -> Frame {
        if signal == Signal::Profiles || frame.hops > 0 {
            return frame;
        }
        if let Err(why) = self.hide(signal, &mut frame) {
            tracing::warn!("{why}; they are handed over as they are");
        }
        frame_codec::with_metadata(frame, |intake_meta| {
            let is_unmarked = intake_meta.hidden.is_none();
            intake_meta.hidden.get_or_insert_with(|| self.baseline.of(signal).to_vec());
            is_unmarked
        })
    }

    /// Returns the payload of a quarantined item as it may leave the gateway. `format` is not that of `remote_write`,
    /// which must be decompressed first.
    pub fn hidden_item(
        &self,
        signal: Signal,
        header: &Header,
        format: ItemFormat,
        bytes: &Bytes,
    ) -> Result<Bytes, String> {
        let stages = self.stages.load();
        let passed = header.hidden.as_deref().unwrap_or(self.baseline.of(signal));
        let Some(pipeline) = stages.hiding.missing(signal, passed, true)? else { return Ok(bytes.clone()) };

        let intake_meta = IntakeMetadata {
            hidden: Some(passed.to_vec()),
            tenant: header.tenant.clone(),
            ..IntakeMetadata::default()
        };
        let kind = match (format, signal) {
            (ItemFormat::Loki, _) => return edit::push(&pipeline, &intake_meta, bytes).map(Bytes::from),
            (ItemFormat::Frame, _) => {
                let mut decoded = frame_codec::decode(bytes).map_err(|error| error.to_string())?;
                decoded.intake_meta.hidden = intake_meta.hidden;
                return Ok(self.edited(&stages, signal, &decoded, false)?.unwrap_or(decoded).encode());
            }
            (ItemFormat::Series, _) => FrameKind::Series,
            (ItemFormat::Otlp, Signal::Logs) => FrameKind::OtlpLogs,
            (ItemFormat::Otlp, Signal::Traces) => FrameKind::OtlpTraces,
            (ItemFormat::Otlp, _) => FrameKind::OtlpMetrics,
            (ItemFormat::Line | ItemFormat::RemoteWrite | ItemFormat::Pprof | ItemFormat::Pyroscope, _) => {
                return Err(format!("an item in the format {:?} cannot pass the new stages", header.format));
            }
        };
        let decoded = DecodedFrame { kind, intake_meta, raw: bytes.clone() };
        Ok(self.edited(&stages, signal, &decoded, true)?.unwrap_or(decoded).raw)
    }

    /// Applies what a frame's mark lacks. Returns `None` if that changes nothing.
    fn edited(
        &self,
        stages: &Stages,
        signal: Signal,
        decoded: &DecodedFrame,
        is_request: bool,
    ) -> Result<Option<DecodedFrame>, String> {
        let passed = decoded.intake_meta.hidden.as_deref().unwrap_or(self.baseline.of(signal));
        let Some(pipeline) = stages.hiding.missing(signal, passed, is_request)? else { return Ok(None) };
        let mut edited = edit::frame(stages, &pipeline, decoded)
            .map_err(|error| format!("stored records cannot pass a new stage `redact` or `delete`: {error}"))?;
        if edited == *decoded {
            return Ok(None);
        }
        edited.intake_meta.hidden = Some(union(passed, stages.hiding.marks.of(signal)));
        Ok(Some(edited))
    }
}
