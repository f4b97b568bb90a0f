//! Checks that the WAL has space and keeps up, appends a frame, and reports when it is synced.
//!
//! [`Store::append`] returns a receipt, [`Store::wait_synced`] waits for its sync, and [`Store::append_and_sync`] does
//! both. Frames with an [`IncomingFrame::origin`] are deduplicated. Limitation: after many failed writes the oldest
//! receipts are discarded and then count as synced, so a receipt must be awaited within seconds.

use crate::contribution::Contribution;
use crate::intake::{IncomingFrame, Intake, RETRY_AFTER, Refusal, RefusalClass, RefusalReason, unavailable};
use crate::intake_pace::OVERLOADED;
use crate::process::refusal_by_rules;
use crate::{SignalLog, Store, frame_codec, is_sharded};
use bytes::Bytes;
use model::envelope::IntakeMetadata;
use model::record_limit::TOO_MANY_RECORDS;
use model::signal::Signal;
use process::Tally;
use std::sync::atomic::Ordering;
use telemetry::source::Source;
use wal::{Appended, Codec, NewFrame, Outcome, Refused, Stream, Watermark};
use xxhash_rust::xxh3::xxh3_64;

/// Senders are refused while more than this many bytes wait for the next sync of a WAL.
pub(super) const PENDING_BYTES_MAX: usize = 24 << 20;
/// The fill level of a signal's WAL at which pushes are refused, and files, journal and stacks are no longer read.
pub const PUSH_REFUSED_FROM: f64 = 0.85;
/// The fill level at which scrapes are skipped. Their series are small, and are needed most when space is short.
pub const SCRAPE_SKIPPED_FROM: f64 = 0.95;
/// The start of the peer of a frame of sums. The rest names their target, which has its own queue at a destination.
pub(crate) const SUM_PEER: &str = "sum/";
/// The rule under which records are counted as dropped if a stage `metric` is their only use.
const ONLY_MEASURED: &str = "only_measured";
/// The rule for spans whose only use is span metrics or the service graph.
const ONLY_SPAN_METRICS: &str = "span_metrics";

/// An appended frame whose sync can be awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub signal: Signal,
    shard: usize,
    seq: u64,
}

impl Receipt {
    pub(crate) fn new(signal_log: &SignalLog, seq: u64) -> Receipt {
        Receipt { signal: signal_log.signal, shard: signal_log.shard, seq }
    }

    /// Returns the number of the frame if it is in this WAL.
    pub(crate) fn seq_in(self, signal_log: &SignalLog) -> Option<u64> {
        (self.signal == signal_log.signal && self.shard == signal_log.shard).then_some(self.seq)
    }
}

/// The result of [`Store::append`]. Only `New` and `Duplicate` may be acknowledged, after their receipt is synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResult {
    /// The frame was appended and is not synced yet.
    New(Receipt),
    /// The WAL already has the whole frame. Nothing was stored.
    Duplicate(Receipt),
    /// The WAL already has a part of the frame. Nothing was stored; append the source's bytes `from..to` separately.
    Trim { from: u64, to: u64 },
    /// Earlier data is missing. Nothing was stored; resend from position `to`, or declare a gap.
    Rewind { to: u64 },
    /// Nothing is to be stored, because `process` dropped the records, and the source has no position to record.
    Dropped,
}

impl AppendResult {
    pub(crate) fn of(signal_log: &SignalLog, appended: Appended) -> AppendResult {
        match appended {
            Appended::New { seq } => AppendResult::New(Receipt::new(signal_log, seq)),
            Appended::Duplicate { seq } => AppendResult::Duplicate(Receipt::new(signal_log, seq)),
            Appended::Trim { from, to } => AppendResult::Trim { from, to },
            Appended::Rewind { to } => AppendResult::Rewind { to },
        }
    }
}

/// The result of [`Store::append_and_sync`].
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

/// What is appended with a frame.
#[derive(Clone, Copy, Default)]
struct Extras<'a> {
    /// The request as its sender has compressed it.
    original: Option<&'a [u8]>,
    after: Option<Receipt>,
    /// The payload of the frame with what the stages have derived.
    companion: Option<&'a [u8]>,
}

impl Store {
    /// Copies a frame into the next group commit without waiting. `after` is the source's previous frame. If that one
    /// was refused, this one is refused too (reason `order`), which preserves order.
    ///
    /// After an error the sender still has the frame. The caller counts accepted and refused records.
    pub fn append(&self, incoming: &IncomingFrame, after: Option<Receipt>) -> Result<AppendResult, Refusal> {
        self.append_compressed(incoming, None, after, &Tally::default())
    }

    /// Like [`Store::append`], for records to which the caller has applied the stages. What those have measured is
    /// stored with the frame.
    pub fn append_processed(
        &self,
        incoming: &IncomingFrame,
        after: Option<Receipt>,
        tally: &Tally,
    ) -> Result<AppendResult, Refusal> {
        self.append_compressed(incoming, None, after, tally)
    }

    /// Appends a frame of sums with the journal's frame for it. Their inputs have passed the stages, so they do not.
    pub(crate) fn append_finished(
        &self,
        signal_log: &SignalLog,
        incoming: &IncomingFrame,
        companion: &[u8],
    ) -> Result<AppendResult, Refusal> {
        let header = self.encode_header(incoming, false);
        let appended = self.append_frame(
            signal_log,
            incoming,
            &header,
            Extras { companion: Some(companion), ..Extras::default() },
        )?;
        crate::usage::count(incoming, self.0.telemetry.usage());
        Ok(appended)
    }

    /// Admits, processes, encodes, appends and counts a frame. `original` is the request as its sender compressed it.
    fn append_compressed(
        &self,
        incoming: &IncomingFrame,
        original: Option<&[u8]>,
        after: Option<Receipt>,
        earlier: &Tally,
    ) -> Result<AppendResult, Refusal> {
        let signal_log = self.admit_frame(incoming)?;
        self.0.derived.check_backlog(incoming)?;

        let stages = self.0.stages.load();
        let mut processed = stages.apply(incoming)?;
        let summed = std::mem::take(&mut processed.tally.summed);
        if let Some(refusal) = refusal_by_rules(&processed.tally, incoming.source, incoming.items, &self.0.telemetry) {
            return Err(refusal);
        }
        let spans = self.0.derived.spans.of_received(incoming, &processed, &stages);
        let incoming = processed.modified.as_ref().unwrap_or(incoming);
        let original = if processed.modified.is_none() { original } else { None };

        let contribution = Contribution { measured: [&earlier.measured, &processed.tally.measured], summed };

        // A frame without records is still stored if it advances the position of its source.
        let has_content = !processed.is_all_dropped || incoming.origin.is_some();
        let signal_log = match signal_log {
            Some(signal_log) if has_content => signal_log,
            _ => {
                let rule = if spans.is_some() { ONLY_SPAN_METRICS } else { ONLY_MEASURED };
                let appended = self.contribute_alone(contribution, spans, signal_log, incoming.source)?;
                self.count_intake(&processed.tally, incoming);
                if !processed.is_all_dropped && incoming.items > 0 {
                    self.telemetry().processed(incoming.signal, rule, incoming.items.into());
                }
                return Ok(appended);
            }
        };

        let header = self.encode_header(incoming, spans.is_some());
        let appended = self.contribute(contribution, spans, true, |companion| {
            self.append_frame(signal_log, incoming, &header, Extras { original, after, companion })
        })?;

        // Any other result is a repeat, or will be sent again, and must not be counted twice.
        if let AppendResult::New(_) = appended {
            crate::usage::count(incoming, self.0.telemetry.usage());
            self.count_intake(&processed.tally, incoming);
        }
        Ok(appended)
    }

    /// Returns the frame's WAL if it has space, or `None` if the records are accepted only to derive metrics from them.
    fn admit_frame(&self, incoming: &IncomingFrame) -> Result<Option<&SignalLog>, Refusal> {
        match self.shard_for(incoming.signal, self.choose_shard(incoming)) {
            Ok(signal_log) => {
                self.check_capacity(signal_log, incoming.source)?;
                Ok(Some(signal_log))
            }
            Err(_) if self.counts_spans(incoming.signal) => Ok(None),
            // A source with an origin resumes from the WAL, so without one its records would be measured again.
            Err(_) if incoming.origin.is_none() && self.0.derived.measures(incoming.signal) => Ok(None),
            Err(refusal) => Err(refusal),
        }
    }

    /// The header marks spans that are counted here, so that a gateway which receives them does not count them again.
    fn encode_header(&self, incoming: &IncomingFrame, are_spans_counted: bool) -> Vec<u8> {
        if are_spans_counted {
            let marked = IntakeMetadata { counted: self.0.derived.spans.counts(), ..incoming.intake_meta.clone() };
            model::envelope::header(incoming.kind, &marked)
        } else {
            model::envelope::header(incoming.kind, &incoming.intake_meta)
        }
    }

    /// Compresses a frame if that is configured, and copies it into the WAL's next group commit.
    fn append_frame(
        &self,
        signal_log: &SignalLog,
        incoming: &IncomingFrame,
        header: &[u8],
        Extras { original, after, companion }: Extras<'_>,
    ) -> Result<AppendResult, Refusal> {
        // Stages may have made the records smaller, and readers must accept every frame that is acknowledged.
        if incoming.body.iter().any(|part| incoming.kind.has_too_many_records(part)) {
            return Err(too_large(TOO_MANY_RECORDS.to_owned()));
        }

        let mut parts: Vec<&[u8]> = Vec::with_capacity(incoming.body.len() + 1);
        parts.push(header);
        parts.extend(incoming.body.iter().map(|part| &part[..]));
        crate::refused_tenants::check(signal_log, incoming, &parts)?;

        let raw_len = parts.iter().map(|part| part.len()).sum::<usize>() as u32;
        let compressed = frame_codec::compress(incoming.kind, signal_log.compresses.load(Ordering::Relaxed), &parts);
        if let Some(block) = &compressed {
            parts.clear();
            parts.push(block);
        }

        let previous_seq = after.and_then(|receipt| receipt.seq_in(signal_log)).unwrap_or(0);
        let draining = signal_log.draining.load();
        let frame = NewFrame {
            parts: &parts,
            items: incoming.items,
            codec: if compressed.is_some() { Codec::Lz4 } else { Codec::Raw },
            raw_len,
            hops: 0,
            origin: incoming.origin.as_ref(),
            done: &draining,
            appended_at: incoming.intake_meta.received_at,
            after: previous_seq,
            may_overtake: false,
            original: if signal_log.keeps_originals.load(Ordering::Relaxed) { original } else { None },
        };

        let appended = match companion {
            Some(companion) => signal_log.log.append_with(frame, companion),
            None => signal_log.log.append(frame),
        };
        let appended = appended.map_err(|refused| self.refusal(signal_log, &refused))?;
        signal_log.committer.wake(signal_log.log.pending().bytes, incoming.source.is_urgent());

        Ok(AppendResult::of(signal_log, appended))
    }

    pub(crate) fn outcome(&self, receipt: Receipt) -> Outcome {
        self.shards(receipt.signal)[receipt.shard].log.outcome(receipt.seq)
    }

    /// Waits for the sync that covers a frame. This is cancel safe.
    pub async fn wait_synced(&self, receipt: Receipt) -> Result<(), Refusal> {
        let signal_log = self.shard_for(receipt.signal, receipt.shard)?;
        let mut rounds = signal_log.committer.rounds();
        loop {
            match signal_log.log.outcome(receipt.seq) {
                Outcome::Synced => return Ok(()),
                Outcome::Refused => {
                    let why = signal_log.log.stats().closed.unwrap_or_else(|| "a write or sync failed".into());
                    return Err(unavailable(
                        RefusalReason::DiskFailed,
                        format!("cannot write to the {} WAL in {}: {why}", signal_log.log.name(), self.0.path),
                    ));
                }
                Outcome::Pending => drop(rounds.changed().await),
            }
        }
    }

    /// Starts the sync of a frame that would otherwise wait for `node.max_delay`.
    pub fn urge(&self, receipt: Receipt) {
        if let Some(shard) = self.shards(receipt.signal).get(receipt.shard)
            && shard.log.outcome(receipt.seq) == Outcome::Pending
        {
            shard.committer.wake(0, true);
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
        let Some(shard) = self.shards(incoming.signal).get(self.choose_shard(incoming)) else { return Ok(()) };

        if shard.intake_pace.admit(incoming.body.iter().map(Bytes::len).sum()).await {
            return Ok(());
        }
        Err(Refusal { class: RefusalClass::Exhausted, ..unavailable(RefusalReason::Overloaded, OVERLOADED.to_owned()) })
    }

    async fn submit(&self, incoming: IncomingFrame, original: Option<Bytes>) -> Result<SubmitResult, Refusal> {
        let signal = incoming.signal;
        let entries = self.0.stages.load().entries_of(&incoming);
        if let Some(entries) = entries {
            drop((incoming, original));
            return entries?.accept(self).await.map(|()| SubmitResult::New);
        }

        let appended = self.append_compressed(&incoming, original.as_deref(), None, &Tally::default())?;
        // The bytes are in the group's buffer, so the request can be freed before the sync.
        drop((incoming, original));

        let (receipt, result) = match appended {
            AppendResult::New(receipt) => (receipt, SubmitResult::New),
            AppendResult::Duplicate(receipt) => (receipt, SubmitResult::Duplicate),
            AppendResult::Trim { from, to } => return Ok(SubmitResult::Trim { from, to }),
            AppendResult::Rewind { to } => return Ok(SubmitResult::Rewind { to }),
            AppendResult::Dropped => return Ok(SubmitResult::New),
        };

        let synced = self.wait_synced(receipt).await;
        if signal == Signal::Traces {
            self.count_synced_spans();
        }
        synced.map(|()| result)
    }

    /// Whether the signal is accepted for the metrics that are made of it, even without a destination.
    pub fn is_measured(&self, signal: Signal) -> bool {
        self.counts_spans(signal) || self.0.derived.measures(signal)
    }

    /// Whether any metrics may be derived from records.
    pub fn may_derive(&self) -> bool {
        self.counts_spans(Signal::Traces) || !self.0.stages.load().pipeline.rules().is_empty()
    }

    fn count_intake(&self, tally: &Tally, incoming: &IncomingFrame) {
        self.count_processed(tally, incoming.signal);
        if incoming.intake_meta.lacks_pod() {
            self.0.telemetry.parse_failed("kubernetes", logs::parse::Failure::PodUnknown.name(), incoming.items.into());
        }
    }

    fn counts_spans(&self, signal: Signal) -> bool {
        signal == Signal::Traces && !self.0.derived.spans.counts().is_empty()
    }

    /// Returns the synced ranges from which a source resumes after a restart, or `None` if the source is unknown.
    pub fn synced_watermark(&self, signal: Signal, stream: &Stream) -> Option<Watermark> {
        self.log(signal)?.log.synced_watermark(stream)
    }

    /// Hashes the sender's address, so that its records stay in order across connections. Sources other than listeners
    /// use the first shard, which has their watermarks.
    fn choose_shard(&self, incoming: &IncomingFrame) -> usize {
        if !is_sharded(incoming.signal) || !incoming.source.is_listener() {
            return 0;
        }
        (xxh3_64(incoming.intake_meta.peer.as_bytes()) % self.0.intake_shards as u64) as usize
    }

    pub(super) fn log_for(&self, signal: Signal) -> Result<&SignalLog, Refusal> {
        self.shard_for(signal, 0)
    }

    fn shard_for(&self, signal: Signal, shard: usize) -> Result<&SignalLog, Refusal> {
        self.shards(signal).get(shard).filter(|signal_log| signal_log.served.load(Ordering::Relaxed)).ok_or_else(|| {
            unavailable(
                RefusalReason::Unserved,
                format!("no destination is configured for {signal}; add one or enable the local view"),
            )
        })
    }

    pub(super) fn check_capacity(&self, signal_log: &SignalLog, source: Source) -> Result<(), Refusal> {
        self.check_capacity_below(signal_log, refused_from(source))
    }

    /// `limit` is the fill level from which the frame is refused.
    pub(super) fn check_capacity_below(&self, signal_log: &SignalLog, limit: f64) -> Result<(), Refusal> {
        let pressure = self.0.space.pressure(signal_log.signal.name());
        self.limit_unconfigured(signal_log.signal, pressure.fraction);
        if pressure.fraction >= limit {
            return Err(self.full(signal_log, pressure.fraction));
        }

        if signal_log.log.pending().bytes > PENDING_BYTES_MAX {
            let path = &self.0.path;
            return Err(unavailable(
                RefusalReason::DiskSlow,
                format!("the {} WAL in {path} is waiting for a slow disk; retry later", signal_log.signal),
            ));
        }
        Ok(())
    }

    pub(super) fn refusal(&self, signal_log: &SignalLog, refused: &Refused) -> Refusal {
        match refused {
            Refused::Full { fraction, .. } => self.full(signal_log, *fraction),
            Refused::TooLarge { .. } => too_large(refused.to_string()),
            Refused::Overtakes { .. } => unavailable(RefusalReason::Order, refused.to_string()),
            Refused::Closed { .. } => unavailable(RefusalReason::Closed, refused.to_string()),
        }
    }

    fn full(&self, signal_log: &SignalLog, fraction: f64) -> Refusal {
        let mut message = format!(
            "the {} WAL in {} is {:.0} % full because its destinations are behind; fix them or raise storage.max",
            signal_log.signal,
            self.0.path,
            fraction * 100.0
        );
        for id in signal_log.log.unconfigured() {
            message += &format!("; {id} is no longer configured, and `gateway wal forget {id}` removes its backlog");
        }
        Refusal { class: RefusalClass::Exhausted, reason: RefusalReason::Full, message, retry_after: Some(RETRY_AFTER) }
    }
}

impl Intake for Store {
    fn serves(&self, signal: Signal) -> bool {
        self.is_served(signal) || self.is_measured(signal)
    }

    fn serves_ingest(&self) -> bool {
        use config::DestinationKind::{self, Edge, Pyroscope};
        let accepts_ingest =
            |id: &wal::DestinationId| matches!(DestinationKind::from_name(id.kind()), Some(Pyroscope | Edge));
        self.log_for(Signal::Profiles).is_ok_and(|log| log.ledgers().keys().any(accepts_ingest))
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

pub(crate) fn too_large(message: String) -> Refusal {
    Refusal { class: RefusalClass::Invalid, reason: RefusalReason::TooLarge, message, retry_after: None }
}

fn refused_from(source: Source) -> f64 {
    if source.expects_ack() { PUSH_REFUSED_FROM } else { SCRAPE_SKIPPED_FROM }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{FakeEnvironment, Request, load};
    use model::envelope::FrameKind;
    use telemetry::Telemetry;
    use wal::{FileKey, FrameOrigin};

    fn store(dir: &std::path::Path, compress: bool) -> Store {
        let file = dir.join("gateway.yaml");
        let storage = dir.join("storage");
        let text = format!(
            "storage: {{ path: '{}', max: 64MiB, compress: {compress} }}\nlocal_view: {{ window: 1m }}\n",
            storage.display()
        );
        std::fs::write(&file, text).expect("failed to write the configuration");
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));
        Store::open(&loaded.config, Telemetry::new()).expect("failed to open the store")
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
        assert_eq!(first.append_and_sync(chunk(0, "0123\n")).await, Ok(SubmitResult::New));
        assert_eq!(first.append_and_sync(chunk(0, "0123\n")).await, Ok(SubmitResult::Duplicate));
        assert_eq!(first.append_and_sync(chunk(2, "23\n56\n")).await, Ok(SubmitResult::Trim { from: 5, to: 8 }));
        assert!(first.accept(chunk(2, "23\n56\n")).await.is_err(), "a partly stored frame must not be acknowledged");
        first.close();
        drop(first);
        let second = store(dir.path(), false);
        let stream = Stream::File(FileKey { id: [7; 16], generation: 1 });
        assert_eq!(second.synced_watermark(Signal::Logs, &stream).and_then(|m| m.contiguous_end()), Some(5));
        assert_eq!(second.append_and_sync(chunk(0, "0123\n")).await, Ok(SubmitResult::Duplicate));
        let appended = [second.append(&chunk(5, "56\n"), None), second.append(&chunk(8, "89\n"), None)];
        for appended in appended {
            let Ok(AppendResult::New(receipt)) = appended else { panic!("{appended:?}") };
            assert_eq!(second.wait_synced(receipt).await, Ok(()));
        }
        second.close();
    }

    #[tokio::test]
    async fn compression_can_be_switched_between_starts() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let lines = &*"a line\n".repeat(1000).leak();
        let mut frames = Vec::new();
        for (offset, compress) in [(0, false), (7000, true), (14_000, false)] {
            let store = store(dir.path(), compress);
            assert_eq!(store.append_and_sync(chunk(offset, lines)).await, Ok(SubmitResult::New));
            frames = store
                .log(Signal::Logs)
                .expect("logs should be served")
                .log
                .reader(0)
                .read(usize::MAX)
                .expect("failed to read the WAL")
                .frames;
            store.close();
        }
        assert!(frames.iter().map(|frame| frame.codec).eq([Codec::Raw, Codec::Lz4, Codec::Raw]));
        assert!(frames.iter().all(|frame| frame_codec::open(frame).is_ok_and(|opened| opened.raw == lines)));
    }
}
