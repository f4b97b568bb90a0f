//! Takes the frames of all sources: it applies the stages, derives metrics, and appends the result to a WAL.
//!
//! [`Intake`] owns only the current stages. It may append through [`Store`], contribute to [`Derived`], and tell
//! [`Releases`] about copies from other members. It never reads a WAL or moves a cursor.
//!
//! [`Intake::append`] returns a receipt, [`Store::wait_synced`] waits for its sync, and [`Intake::append_and_sync`]
//! does both. Frames with an [`IncomingFrame::origin`] are deduplicated.

mod loki_entries;
pub mod received;
mod relayed;

pub use crate::incoming::{FrameSink, IncomingFrame, Refusal, RefusalClass, RefusalReason};

use crate::append::Extras;
use crate::contribution::Contribution;
use crate::derived::spans::SpanRequest;
use crate::incoming::unavailable;
use crate::intake_pace::OVERLOADED;
use crate::process::{ProcessedFrame, Stages, refusal_by_rules};
use crate::sender_counts::count_drops;
use crate::{AppendResult, Derived, Receipt, Releases, SignalLog, Store};
use arc_swap::ArcSwap;
use bytes::Bytes;
use config::DestinationKind;
use model::envelope::{IntakeMetadata, header_with_hidden};
use model::signal::Signal;
use process::Tally;
use std::sync::Arc;

/// The rule under which records are counted as dropped if a stage `metric` is their only use.
const ONLY_MEASURED: &str = "only_measured";
/// The rule for spans whose only use is span metrics or the service graph.
const ONLY_SPAN_METRICS: &str = "span_metrics";

/// The result of [`Intake::append_and_sync`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubmitResult {
    /// The frame was stored and synced.
    New,
    /// The WAL already had the frame, and it is synced.
    Duplicate,
    /// See [`AppendResult::Trim`].
    Trim { from: u64, to: u64 },
    /// See [`AppendResult::Rewind`].
    Rewind { to: u64 },
}

/// A cheaply cloneable handle to the write path.
#[derive(Clone)]
pub struct Intake {
    store: Store,
    derived: Arc<Derived>,
    releases: Arc<Releases>,
    /// The stages that frames pass before they are appended.
    stages: Arc<ArcSwap<Stages>>,
}

impl Intake {
    pub(crate) fn new(store: Store, derived: Arc<Derived>, releases: Arc<Releases>) -> Intake {
        Intake { store, derived, releases, stages: Arc::default() }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Sets the stages for subsequent frames; frames in progress use the previous ones.
    pub(crate) fn set_stages(&self, stages: Arc<Stages>) {
        stages.announce(self.store.telemetry());
        stages.pipeline.attach(&self.derived.registry);
        self.store.quarantine().set_hidden(stages.hiding.marks.clone());
        let logs = Vec::from_iter(self.store.logs().map(|shard| &shard.log));
        self.store.outlet().hiding.set_stages(stages.clone(), &logs);
        self.stages.store(stages);
    }

    /// Returns the current stages, for the source that assembles the records of files.
    pub fn stages(&self) -> Arc<Stages> {
        self.stages.load_full()
    }

    /// Copies a frame into the next group commit without waiting. `after` is the source's previous frame. If that one
    /// was refused, this one is refused too (reason `order`), which preserves order.
    ///
    /// After an error the sender still has the frame. The caller counts accepted and refused records.
    pub fn append(&self, incoming: &IncomingFrame, after: Option<Receipt>) -> Result<AppendResult, Refusal> {
        self.process_and_append(incoming, None, after, &Tally::default())
    }

    /// Like [`Intake::append`], for records to which the caller has applied the stages. What those have measured is
    /// stored with the frame.
    pub fn append_processed(
        &self,
        incoming: &IncomingFrame,
        after: Option<Receipt>,
        tally: &Tally,
    ) -> Result<AppendResult, Refusal> {
        self.process_and_append(incoming, None, after, tally)
    }

    /// Admits, processes, encodes, appends and counts a frame. `original` is the request as its sender compressed it.
    /// `earlier` is the tally of the stages that the caller has already applied.
    fn process_and_append(
        &self,
        incoming: &IncomingFrame,
        original: Option<&[u8]>,
        after: Option<Receipt>,
        earlier: &Tally,
    ) -> Result<AppendResult, Refusal> {
        let signal_log = self.admit_frame(incoming)?;
        self.derived.check_backlog(incoming)?;

        let stages = self.stages.load();
        let mut processed = stages.apply(incoming)?;
        let summed = std::mem::take(&mut processed.tally.summed);
        if let Some(refusal) =
            refusal_by_rules(&processed.tally, incoming.signal, incoming.source, incoming.items, self.store.telemetry())
        {
            return Err(refusal);
        }
        let spans = self.derived.spans.of_received(incoming, &processed, &stages);
        let received = incoming;
        let incoming = processed.modified.as_ref().unwrap_or(incoming);
        let original = if processed.modified.is_none() { original } else { None };

        let contribution = Contribution { measured: [&earlier.measured, &processed.tally.measured], summed };

        // A frame without records is still stored if it advances the position of its source.
        let has_content = !processed.is_all_dropped || incoming.origin.is_some();
        if !has_content {
            return self.append_only_derived(received, &processed, contribution, spans, signal_log);
        }
        let Some(signal_log) = signal_log else {
            return self.append_only_derived(received, &processed, contribution, spans, None);
        };

        let passed = crate::hiding::passed_on_receipt(incoming, &stages);
        let header = self.encode_header(incoming, passed, spans.is_some());
        // The companion is a second frame with what the records add to derived metrics. One sync covers both.
        let has_frame = true;
        let appended = self.derived.contribute(contribution, spans, has_frame, |companion| {
            self.store.append_frame(signal_log, incoming, &header, Extras { original, after, companion, passed })
        })?;

        // Any other result is a repeat, or will be sent again, and must not be counted twice.
        if let AppendResult::New(_) = appended {
            crate::usage::count(incoming, self.store.telemetry());
            self.count_intake(received, &processed);
        }
        Ok(appended)
    }

    /// Stores what the records add to derived metrics, if they are all dropped or their signal has no WAL.
    fn append_only_derived(
        &self,
        received: &IncomingFrame,
        processed: &ProcessedFrame,
        contribution: Contribution<'_>,
        spans: Option<SpanRequest>,
        signal_log: Option<&SignalLog>,
    ) -> Result<AppendResult, Refusal> {
        let incoming = processed.modified.as_ref().unwrap_or(received);
        let rule = if spans.is_some() { ONLY_SPAN_METRICS } else { ONLY_MEASURED };
        let appended = self.derived.contribute_alone(contribution, spans, signal_log, incoming.source)?;
        self.count_intake(received, processed);
        if !processed.is_all_dropped && incoming.items > 0 {
            self.store.telemetry().processed(incoming.signal, rule, incoming.items.into());
            self.count_sender_drops(incoming, &[(rule.into(), incoming.items)]);
        }
        Ok(appended)
    }

    /// Returns the frame's WAL if it has space, or `None` if the records are accepted only to derive metrics from them.
    fn admit_frame(&self, incoming: &IncomingFrame) -> Result<Option<&SignalLog>, Refusal> {
        match self.store.shard_for(incoming.signal, self.store.choose_shard(incoming)) {
            Ok(signal_log) => {
                self.store.check_capacity(signal_log, incoming.source)?;
                Ok(Some(signal_log))
            }
            Err(_) if self.counts_spans(incoming.signal) => Ok(None),
            // A source with an origin resumes from the WAL, so without one its records would be measured again.
            Err(_) if incoming.origin.is_none() && self.derived.measures(incoming.signal) => Ok(None),
            Err(refusal) => Err(refusal),
        }
    }

    /// The header marks spans that are counted here, so that a gateway which receives them does not count them again.
    /// It marks logs and scrapes whose times may be wrong, and tells what the stages have hidden.
    fn encode_header(&self, incoming: &IncomingFrame, passed: &[u32], are_spans_counted: bool) -> Vec<u8> {
        let mark = self.store.outlet().hiding.stored_mark(incoming.signal, passed);
        let header = |intake_meta: &IntakeMetadata| header_with_hidden(incoming.kind, intake_meta, mark);
        if let Some(mark) = self.store.unset_clock().mark(incoming.kind, &incoming.intake_meta) {
            header(&IntakeMetadata { clock: Some(mark), ..incoming.intake_meta.clone() })
        } else if are_spans_counted {
            header(&IntakeMetadata { counted: self.derived.spans.counts(), ..incoming.intake_meta.clone() })
        } else {
            header(&incoming.intake_meta)
        }
    }

    /// Appends a frame and waits for its sync.
    pub async fn append_and_sync(&self, incoming: IncomingFrame) -> Result<SubmitResult, Refusal> {
        self.submit(incoming, None).await
    }

    /// Slows a sender while delivery lacks CPU time.
    async fn wait_for_delivery(&self, incoming: &IncomingFrame) -> Result<(), Refusal> {
        if !incoming.source.is_listener() {
            return Ok(());
        }
        let Some(shard) = self.store.shards(incoming.signal).get(self.store.choose_shard(incoming)) else {
            return Ok(());
        };

        if shard.intake_pace.admit(incoming.body.iter().map(Bytes::len).sum()).await {
            return Ok(());
        }
        Err(Refusal { class: RefusalClass::Exhausted, ..unavailable(RefusalReason::Overloaded, OVERLOADED.to_owned()) })
    }

    async fn submit(&self, incoming: IncomingFrame, original: Option<Bytes>) -> Result<SubmitResult, Refusal> {
        let signal = incoming.signal;
        // The stage `line` turns OTLP logs into Loki entries, which are stored in place of the request.
        let entries = self.stages.load().entries_of(&incoming);
        if let Some(entries) = entries {
            drop((incoming, original));
            return entries?.accept(self).await.map(|()| SubmitResult::New);
        }

        let appended = self.process_and_append(&incoming, original.as_deref(), None, &Tally::default())?;
        // The bytes are in the group's buffer, so the request can be freed before the sync.
        drop((incoming, original));

        let (receipt, result) = match appended {
            AppendResult::New(receipt) => (receipt, SubmitResult::New),
            AppendResult::Duplicate(receipt) => (receipt, SubmitResult::Duplicate),
            AppendResult::Trim { from, to } => return Ok(SubmitResult::Trim { from, to }),
            AppendResult::Rewind { to } => return Ok(SubmitResult::Rewind { to }),
            AppendResult::Dropped => return Ok(SubmitResult::New),
        };

        let synced = self.store.wait_synced(receipt).await;
        if signal == Signal::Traces {
            self.derived.count_synced_spans();
        }
        synced.map(|()| result)
    }

    /// Whether the signal is accepted for the metrics that are made of it, even without a destination.
    pub fn is_measured(&self, signal: Signal) -> bool {
        self.counts_spans(signal) || self.derived.measures(signal)
    }

    /// Whether any metrics may be derived from records.
    pub fn may_derive(&self) -> bool {
        self.counts_spans(Signal::Traces) || !self.stages.load().pipeline.rules().is_empty()
    }

    fn count_intake(&self, received: &IncomingFrame, processed: &ProcessedFrame) {
        let incoming = processed.modified.as_ref().unwrap_or(received);
        self.count_processed(&processed.tally, incoming.signal);
        let kept = (!processed.is_all_dropped).then_some(incoming);
        count_drops(received, kept, &processed.tally.dropped, self.store.telemetry().senders());
        if incoming.intake_meta.lacks_pod() {
            self.store.telemetry().parse_failed(
                "kubernetes",
                logs::parse::Failure::PodUnknown.name(),
                incoming.items.into(),
            );
        }
    }

    fn counts_spans(&self, signal: Signal) -> bool {
        signal == Signal::Traces && !self.derived.spans.counts().is_empty()
    }

    /// Counts what the rules did to the records of a frame. Call it after the append.
    pub fn count_processed(&self, tally: &Tally, signal: Signal) {
        crate::process::count(tally, signal, self.store.telemetry());
    }

    /// Attributes dropped records to the sender of `frame`, which need not have any records itself.
    pub fn count_sender_drops(&self, frame: &IncomingFrame, dropped: &[(Arc<str>, u32)]) {
        count_drops(frame, None, dropped, self.store.telemetry().senders());
    }

    /// Appends the metrics of the stages that are due, or with `is_last` all that have changed. Calls must not overlap,
    /// because the points of a series must stay in order.
    pub async fn export_stage_metrics(&self, is_last: bool) {
        self.derived.export_measured(is_last, &|frame| self.append(frame, None)).await;
        self.derived.export_sums().await;
    }

    /// Does the same for span metrics and the service graph.
    pub async fn export_span_metrics(&self, is_last: bool) {
        self.derived.export_span_metrics(is_last, &|frame| self.append(frame, None)).await;
    }
}

impl FrameSink for Intake {
    fn serves(&self, signal: Signal) -> bool {
        self.store.is_served(signal) || self.is_measured(signal)
    }

    fn serves_ingest(&self) -> bool {
        let Ok(log) = self.store.log_for(Signal::Profiles) else { return false };
        log.ledgers()
            .keys()
            .filter_map(|id| DestinationKind::from_name(id.kind()))
            .any(|kind| kind.facts().takes_ingest)
    }

    async fn accept(&self, incoming: IncomingFrame) -> Result<(), Refusal> {
        self.accept_compressed(incoming, None).await
    }

    async fn accept_compressed(&self, incoming: IncomingFrame, original: Option<Bytes>) -> Result<(), Refusal> {
        let signal = incoming.signal;
        self.wait_for_delivery(&incoming).await?;
        match self.submit(incoming, original).await? {
            SubmitResult::New | SubmitResult::Duplicate => Ok(()),
            // Sources with an origin must call `append` or `append_and_sync`, which can return this result.
            other => {
                Err(unavailable(RefusalReason::Origin, format!("unexpected result from the {signal} WAL: {other:?}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Storage, frame_codec};
    use config::{FakeEnvironment, Request, load};
    use model::envelope::FrameKind;
    use telemetry::Telemetry;
    use telemetry::source::Source;
    use wal::{Codec, FileKey, FrameOrigin, Stream};

    fn store(dir: &std::path::Path, compress: bool) -> Storage {
        let file = dir.join("gateway.yaml");
        let storage = dir.join("storage");
        let text = format!(
            "storage: {{ path: '{}', max: 64MiB, compress: {compress} }}\nlocal_view: {{ window: 1m }}\n",
            storage.display()
        );
        std::fs::write(&file, text).expect("failed to write the configuration");
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));
        Storage::open(&loaded.config, Telemetry::new()).expect("failed to open the store")
    }

    fn chunk(offset: u64, bytes: &'static str) -> IncomingFrame {
        let file = FileKey { id: [7; 16], generation: 1 };
        IncomingFrame {
            signal: Signal::Logs,
            kind: FrameKind::LogChunk,
            items: 1,
            intake_meta: IntakeMetadata { received_at: 1, ..IntakeMetadata::default() },
            body: vec![bytes.into()],
            source: Source::Probe,
            origin: Some(FrameOrigin::LogBytes { file, offset, len: bytes.len() as u64 }),
        }
    }

    #[tokio::test]
    async fn frames_with_an_origin_are_deduplicated_across_restarts() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let first = store(dir.path(), false);
        assert_eq!(first.intake.append_and_sync(chunk(0, "0123\n")).await, Ok(SubmitResult::New));
        assert_eq!(first.intake.append_and_sync(chunk(0, "0123\n")).await, Ok(SubmitResult::Duplicate));
        assert_eq!(first.intake.append_and_sync(chunk(2, "23\n56\n")).await, Ok(SubmitResult::Trim { from: 5, to: 8 }));
        assert!(
            first.intake.accept(chunk(2, "23\n56\n")).await.is_err(),
            "a partly stored frame must not be acknowledged"
        );
        first.close();
        drop(first);
        let second = store(dir.path(), false);
        let stream = Stream::File(FileKey { id: [7; 16], generation: 1 });
        assert_eq!(second.store.synced_watermark(Signal::Logs, &stream).and_then(|m| m.contiguous_end()), Some(5));
        assert_eq!(second.intake.append_and_sync(chunk(0, "0123\n")).await, Ok(SubmitResult::Duplicate));
        let appended = [second.intake.append(&chunk(5, "56\n"), None), second.intake.append(&chunk(8, "89\n"), None)];
        for appended in appended {
            let Ok(AppendResult::New(receipt)) = appended else { panic!("{appended:?}") };
            assert_eq!(second.store.wait_synced(receipt).await, Ok(()));
        }
        second.close();
    }

    #[tokio::test]
    async fn compression_can_be_switched_between_starts() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let lines = &*"a line\n".repeat(1000).leak();
        let mut frames = Vec::new();
        for (offset, compress) in [(0, false), (7000, true), (14_000, false)] {
            let storage = store(dir.path(), compress);
            assert_eq!(storage.intake.append_and_sync(chunk(offset, lines)).await, Ok(SubmitResult::New));
            frames = storage
                .store
                .log(Signal::Logs)
                .expect("logs should be served")
                .log
                .reader(0)
                .read(usize::MAX)
                .expect("failed to read the WAL")
                .frames;
            storage.close();
        }
        assert!(frames.iter().map(|frame| frame.codec).eq([Codec::Raw, Codec::Lz4, Codec::Raw]));
        assert!(frames.iter().all(|frame| frame_codec::open(frame).is_ok_and(|opened| opened.raw == lines)));
    }
}
