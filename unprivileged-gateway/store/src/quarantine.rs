//! The quarantine: a fifth WAL with the records that backends rejected permanently.
//!
//! Invariant: an item is synced here before the cursor passes it. It holds 1/50 of `storage.max`; beyond that the oldest items are
//! dropped and counted.
//!
//! Payload of a frame: envelope (kind 7) | header length u32 LE | header (MessagePack map, [`Header`]) | the refused bytes.
//!
//! [`QuarantineLog::mark_resolved`] appends the hashes of resolved items. Their space is freed when all older ones are resolved too.

mod summary;
#[cfg(test)]
mod tests;

pub use summary::Summary;

use crate::Committer;
use crate::intake::{Refusal, RefusalClass};
use bytes::Bytes;
use model::envelope::{self, IntakeMetadata, Kind};
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use telemetry::{Telemetry, now_ns};
use wal::inspect::LogView;
use wal::{Appended, Codec, DestinationId, NewFrame, Outcome, QUARANTINE, Refused, Stream};

/// The only reader that holds quarantined items back from deletion: the operator.
const OPERATOR_READER: (&str, &str) = ("operator", "keep");
/// Amount evicted at a time when the quarantine is full. Unit: bytes.
const EVICT_BYTES: usize = 1 << 20;
/// Limit of evictions for one item, and of commits awaited for it.
const EVICTIONS_MAX: u32 = 4;
/// Pieces that are appended before their sync is awaited. Unit: bytes.
const GROUP_BYTES: u64 = 4 << 20;
/// A quarantine left by an earlier start is counted eagerly up to this size. Unit: bytes.
const COUNTED_AT_START_MAX: u64 = 1 << 30;

/// Format of a resolution marker, whose bytes are the hashes of the resolved frames.
const NOTE: &str = "dealt_with";

const UNSYNCED: &str = "the quarantine log could not be synced";

/// Metadata of a quarantined item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub destination: String,
    pub signal: String,
    /// The record in the signal's log it came from.
    pub seq: u64,
    pub reason: String,
    /// The backend's error text.
    pub text: String,
    /// Label sets of the streams in it, separated by spaces.
    pub labels: String,
    pub items: u64,
    /// `frame`: a WAL payload; `otlp`: an OTLP request; `loki`: a snappy push body; `line`: one log line.
    pub format: String,
    /// Unix nanoseconds.
    pub at: u64,
    /// `node.name` of the gateway that quarantined it: another one may have taken it over.
    #[serde(default)]
    pub node: String,
}

/// Whether an item is synced. A clone counts as a new item.
#[derive(Debug, Default)]
struct Once(AtomicBool);

impl Clone for Once {
    fn clone(&self) -> Once {
        Once::default()
    }
}

/// An item to be quarantined.
#[derive(Clone, Debug)]
pub struct QuarantineItem {
    header: Header,
    pub reason: &'static str,
    pub items: u64,
    payload: Bytes,
    /// It is synced: [`QuarantineLog::keep_all`] passes it over when it is called again.
    is_kept: Once,
}

impl QuarantineItem {
    pub fn new(
        id: &DestinationId,
        signal: Signal,
        seq: u64,
        reason: &'static str,
        text: &str,
        format: &str,
    ) -> QuarantineItem {
        let header = Header {
            destination: id.to_string(),
            signal: signal.name().into(),
            seq,
            reason: reason.into(),
            text: text.into(),
            format: format.into(),
            at: now_ns(),
            ..Header::default()
        };
        QuarantineItem { header, reason, items: 1, payload: Bytes::new(), is_kept: Once::default() }
    }

    /// The backend's error text, or the limit that it exceeds.
    pub fn text(&self) -> &str {
        &self.header.text
    }

    /// The labels of its source, if known.
    pub fn labels(&self) -> &str {
        &self.header.labels
    }

    /// Whether [`QuarantineLog::keep_all`] has synced it.
    pub fn is_kept(&self) -> bool {
        self.is_kept.0.load(Relaxed)
    }

    /// Bytes of the refused piece.
    pub fn bytes(&self) -> u64 {
        self.payload.len() as u64
    }

    pub fn with_labels(mut self, labels: String) -> QuarantineItem {
        self.header.labels = labels;
        self
    }

    pub fn with_payload(mut self, payload: Bytes, items: u64) -> QuarantineItem {
        self.payload = payload;
        self.items = items;
        self.header.items = items;
        self
    }
}

/// Reads a quarantine frame's payload. None: invalid, or a resolution marker.
pub fn open(payload: &[u8]) -> Option<(Header, &[u8])> {
    read(payload).filter(|(header, _)| header.format != NOTE)
}

/// Hashes of the frames that a resolution marker resolves. None: the payload is not a marker.
pub fn resolved_hashes(payload: &[u8]) -> Option<impl Iterator<Item = u128>> {
    let (_, hashes) = read(payload).filter(|(header, _)| header.format == NOTE)?;
    Some(hashes.as_chunks().0.iter().map(|hash| u128::from_le_bytes(*hash)))
}

fn read(payload: &[u8]) -> Option<(Header, &[u8])> {
    let (Kind::Quarantined, _, raw) = envelope::decode(payload).ok()? else { return None };
    let length = u32::from_le_bytes(raw.get(..4)?.try_into().ok()?) as usize;
    let header = rmp_serde::from_slice(raw.get(4..4usize.checked_add(length)?)?).ok()?;
    Some((header, raw.get(4 + length..)?))
}

struct Inner {
    log: wal::Log,
    summary: Mutex<Summary>,
    /// This gateway's `node.name`.
    node: String,
    committer: Committer,
    telemetry: Telemetry,
}

/// A cheap handle to the quarantine log.
#[derive(Clone)]
pub struct QuarantineLog(Arc<Inner>);

impl QuarantineLog {
    pub(super) fn start(
        log: wal::Log,
        node: &str,
        window: Duration,
        telemetry: Telemetry,
    ) -> std::io::Result<QuarantineLog> {
        let committer = Committer::start(QUARANTINE, log.clone(), window, telemetry.clone())?;
        Ok(QuarantineLog(Arc::new(Inner {
            log,
            summary: Mutex::default(),
            node: node.to_owned(),
            committer,
            telemetry,
        })))
    }

    /// The destination that represents the operator in the quarantine log.
    pub fn retaining_destination() -> wal::Destination {
        wal::Destination {
            kind: OPERATOR_READER.0.into(),
            name: OPERATOR_READER.1.into(),
            from: wal::From::Oldest,
            was: None,
            on_remove: wal::OnRemove::Keep,
        }
    }

    pub fn log(&self) -> &wal::Log {
        &self.0.log
    }

    pub(super) fn stop(&self) {
        self.0.committer.stop();
    }

    /// Resolves when the item is synced.
    ///
    /// Errors: the quarantine log is full even after evicting its oldest items, or its disk fails; the caller keeps the item.
    pub async fn store(&self, item: &QuarantineItem) -> Result<(), Refusal> {
        let seq = self.append_item(item).await?;
        self.wake();
        self.synced(seq).await
    }

    /// Appends all items and waits for one sync, or for one each 4 MiB. Resolves when all are synced.
    ///
    /// Errors: as [`QuarantineLog::store`]. Some may be kept by then; call again with the same items, and only the others are appended.
    pub async fn keep_all(&self, items: &[QuarantineItem]) -> Result<(), Refusal> {
        let rest: Vec<&QuarantineItem> = items.iter().filter(|item| !item.is_kept()).collect();
        let mut rest = rest.into_iter().peekable();
        while rest.peek().is_some() {
            let (mut appended, mut bytes, mut failed) = (Vec::new(), 0, None);
            while bytes < GROUP_BYTES
                && let Some(item) = rest.next()
            {
                match self.append_item(item).await {
                    Ok(seq) => appended.push((item, seq)),
                    Err(refusal) => {
                        failed = Some(refusal);
                        break;
                    }
                }
                bytes += item.bytes();
            }
            self.wake();
            for (item, seq) in appended {
                match self.synced(seq).await {
                    Ok(()) => item.is_kept.0.store(true, Relaxed),
                    Err(refusal) => failed = Some(refusal),
                }
            }
            if let Some(refusal) = failed {
                return Err(refusal);
            }
        }
        Ok(())
    }

    async fn append_item(&self, item: &QuarantineItem) -> Result<u64, Refusal> {
        let header = Header { node: self.0.node.clone(), ..item.header.clone() };
        let items = u32::try_from(item.items).unwrap_or(u32::MAX);
        let head = head(&header)?;
        self.append(frame(&[&head, &item.payload], items, item.header.at)).await
    }

    /// Requests an immediate sync.
    fn wake(&self) {
        self.0.committer.wake(self.0.log.pending().bytes, true);
    }

    /// Marks items as resolved by the hashes of their frames; returns when that is synced. Evicts nothing, since that would lose other items.
    ///
    /// Errors: the log is full, or its disk fails; the pieces are still there.
    pub async fn mark_resolved(&self, frames: &[u128]) -> Result<(), Refusal> {
        let now = now_ns();
        let head = head(&Header { format: NOTE.into(), at: now, ..Header::default() })?;
        let hashes: Vec<u8> = frames.iter().flat_map(|hash| hash.to_le_bytes()).collect();
        let seq = match self.0.log.append(frame(&[&head, &hashes], 0, now)) {
            Ok(Appended::New { seq } | Appended::Duplicate { seq }) => seq,
            Ok(other) => return Err(refusal("origin", format!("the quarantine log answered {other:?}"))),
            Err(e) => return Err(refusal("full", e.to_string())),
        };
        self.summary().add_resolved(frames.iter().copied());
        self.wake();
        self.synced(seq).await
    }

    /// Everything below `seq` is resolved. Its space is freed in whole segments.
    pub fn release_up_to(&self, seq: u64, items: u64) {
        self.0.log.advance(&QuarantineLog::retaining_destination().id(), seq, items, seq);
    }

    /// Appends a frame, evicting the oldest ones if there is no space. Returns its number, or that of the stored duplicate.
    pub async fn append_frames(&self, frame: NewFrame<'_>) -> Result<u64, Refusal> {
        // Another node's resolution markers arrive here.
        if let Some(hashes) = frame.parts.first().and_then(|part| resolved_hashes(part)) {
            self.summary().add_resolved(hashes);
        }
        let seq = self.append(frame).await?;
        self.wake();
        Ok(seq)
    }

    async fn append(&self, frame: NewFrame<'_>) -> Result<u64, Refusal> {
        let mut tries = 0;
        loop {
            match self.0.log.append(frame) {
                Ok(Appended::New { seq } | Appended::Duplicate { seq }) => return Ok(seq),
                Ok(other) => return Err(refusal("origin", format!("the quarantine log answered {other:?}"))),
                Err(Refused::Full { .. }) if tries < EVICTIONS_MAX => {
                    tries += 1;
                    let upto = self.evict_oldest();
                    self.0.committer.wake(usize::MAX, true);
                    self.passed(upto).await;
                }
                Err(e) => return Err(refusal("full", e.to_string())),
            }
        }
    }

    /// Waits until the operator's cursor is synced at `upto`, which deletes what is below it, and nothing else waits for its sync: only synced pieces
    /// can be dropped. Gives up after a few commits.
    async fn passed(&self, upto: u64) {
        let retaining_destination = QuarantineLog::retaining_destination().id();
        for _ in 0..EVICTIONS_MAX {
            // A commit that had begun before the cursor moved does not carry it.
            let mut rounds = self.0.committer.rounds();
            let is_synced = self.0.log.cursor_synced(&retaining_destination).is_some_and(|cursor| cursor.seq >= upto);
            if is_synced && self.0.log.pending().frames == 0 {
                return;
            }
            let _ = rounds.changed().await;
        }
    }

    async fn synced(&self, seq: u64) -> Result<(), Refusal> {
        let mut rounds = self.0.committer.rounds();
        loop {
            match self.0.log.outcome(seq) {
                Outcome::Synced => return Ok(()),
                Outcome::Refused => return Err(refusal("closed", UNSYNCED.into())),
                Outcome::Pending => drop(rounds.changed().await),
            }
        }
    }

    /// Resolves when all of another node's numbers below `upto` are on the disk. Errors: they are not, and will not be.
    pub async fn reached(&self, stream: &Stream, upto: u64) -> Result<(), Refusal> {
        let mut rounds = self.0.committer.rounds();
        loop {
            match self.0.log.stream_progress(stream) {
                reach if reach.synced >= upto => return Ok(()),
                reach if reach.appended < upto => return Err(refusal("closed", UNSYNCED.into())),
                _ => drop(rounds.changed().await),
            }
        }
    }

    /// Unresolved items. Unit: records.
    pub fn kept(&self) -> u64 {
        self.0
            .log
            .stats()
            .destinations
            .iter()
            .map(|retaining_destination| retaining_destination.waiting.items)
            .max()
            .unwrap_or_default()
    }

    /// Totals and resolved items, as far as they have been read.
    pub fn summary(&self) -> MutexGuard<'_, Summary> {
        self.0.summary.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads what was added since the last call, so that a later listing need not count it.
    pub fn count(&self) {
        let counted = self.summary().upto();
        if counted < self.0.log.stats().synced_seq
            && let Ok(view) = LogView::live(&self.0.log)
        {
            self.summary().update(&view);
        }
    }

    /// The same, unless reading that much would slow the destinations: then the first listing does it.
    pub(super) fn count_some(&self) {
        let bytes = self.0.log.waiting(&QuarantineLog::retaining_destination().id()).bytes;
        if self.summary().upto() > 0 || bytes <= COUNTED_AT_START_MAX {
            self.count();
        }
    }

    /// The oldest items are evicted and counted as lost. Returns the number of the oldest one that stays.
    fn evict_oldest(&self) -> u64 {
        let id = DestinationId::new(OPERATOR_READER.0, OPERATOR_READER.1);
        let from = self.0.log.cursor(&id).map_or(0, |c| c.seq);
        let Ok(batch) = self.0.log.reader(from).read(EVICT_BYTES) else { return from };
        let Some(last) = batch.frames.last() else { return from };
        self.count();
        let summary = self.summary();
        for frame in batch.frames.iter().filter(|frame| !summary.is_handled(frame)) {
            if let Some((header, _)) = open(&frame.payload) {
                tracing::error!(
                    destination = header.destination,
                    seq = header.seq,
                    "quarantine is full: its oldest item is dropped"
                );
                if let Some(signal) = Signal::ALL.into_iter().find(|s| s.name() == header.signal) {
                    self.0.telemetry.dropped(signal, "quarantine_full", header.items);
                }
            }
        }
        self.0.log.advance(&id, last.seq + 1, batch.frames.iter().map(|f| u64::from(f.items)).sum(), last.seq + 1);
        last.seq + 1
    }
}

/// Encodes the envelope and header that precede an item's bytes.
fn head(header: &Header) -> Result<Vec<u8>, Refusal> {
    let known = rmp_serde::to_vec_named(header)
        .map_err(|e| refusal("encoding", format!("quarantine header cannot be encoded: {e}")))?;
    let mut head =
        envelope::header(Kind::Quarantined, &IntakeMetadata { received_at: header.at, ..IntakeMetadata::default() });
    head.extend_from_slice(&(known.len() as u32).to_le_bytes());
    head.extend_from_slice(&known);
    Ok(head)
}

fn frame<'a>(parts: &'a [&'a [u8]], items: u32, appended_at: u64) -> NewFrame<'a> {
    let raw_len = parts.iter().map(|part| part.len()).sum::<usize>() as u32;
    NewFrame { parts, items, codec: Codec::Raw, raw_len, appended_at, ..NewFrame::default() }
}

fn refusal(reason: &'static str, message: String) -> Refusal {
    Refusal { class: RefusalClass::Unavailable, reason, message, retry_after: Some(Duration::from_secs(1)) }
}
