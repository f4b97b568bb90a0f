//! The quarantine: a fifth WAL with the records that backends rejected permanently, and unreadable messages of Kafka.
//!
//! Invariant: an item is synced here before the cursor passes it, and it leaves only by a replay, a purge, or a counted
//! drop when its space is needed. The quarantine is guaranteed 1/50 of `storage.max`. When it is full it refuses new
//! items as [`RefusalReason::Full`].
//!
//! An *item* holds records that were rejected together, and is *resolved* when it leaves. The *operator's cursor* keeps
//! the items after it on the disk. A *marker* is a frame that lists resolved items after that cursor, or that renames a
//! destination.
//!
//! [`frames::quarantine`] has the format of its frames.

mod purge;
mod resolve;
mod shrink;
#[cfg(test)]
mod tests;

pub use frames::quarantine::{Causes, Header, ItemFormat, Markers, Summary, open, quarantine_start};
pub use frames::quarantine::{SET_ASIDE, TENANT_FAILED, TOO_MANY_TENANTS, UNACCOUNTED};
pub use purge::preview_purge;
pub use resolve::{Resolver, Selection, StoredItem, unresolved};

use crate::commit::{CommitSettings, Committer};
use crate::incoming::{Refusal, RefusalClass, RefusalReason};
use crate::marks::Marks;
use bytes::Bytes;
use config::Config;
use frames::quarantine::{EncodeError, head, markers, retaining_destination};
use model::signal::Signal;
use parking_lot::{Mutex, MutexGuard};
use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use std::vec;
use telemetry::{Telemetry, now_ns};
use wal::inspect::LogView;
use wal::{Appended, Codec, DestinationId, Frame, NewFrame, Outcome, QUARANTINE, Refused, Stream};

/// The size of the items that are appended before their sync is awaited.
const GROUP_BYTES: u64 = 4 << 20;
/// An existing quarantine is counted at startup only up to this size.
const COUNTED_AT_START_MAX: u64 = 1 << 30;

/// How long a replay or a purge waits while the oldest items are being dropped.
const RESOLVING_WAIT: Duration = Duration::from_secs(1);

const SYNC_FAILED: &str = "failed to sync the quarantine WAL";

/// Whether an item is synced. A clone counts as a new item.
#[derive(Debug, Default)]
struct SyncedFlag(AtomicBool);

impl Clone for SyncedFlag {
    fn clone(&self) -> SyncedFlag {
        SyncedFlag::default()
    }
}

#[derive(Clone, Debug)]
pub struct QuarantineItem {
    header: Header,
    pub reason: &'static str,
    pub items: u64,
    payload: Bytes,
    /// Whether the item is synced, in which case [`QuarantineLog::keep_all`] skips it.
    is_kept: SyncedFlag,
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
        QuarantineItem { header, reason, items: 1, payload: Bytes::new(), is_kept: SyncedFlag::default() }
    }

    /// Returns an item with a whole frame, which a replay routes and encodes again.
    pub fn of_frame(id: &DestinationId, signal: Signal, frame: &Frame, reason: &'static str, text: &str) -> Self {
        let item = QuarantineItem::new(id, signal, frame.seq, reason, text, "frame");
        item.with_payload(crate::frame_codec::raw_payload(frame), frame.items.into())
    }

    /// Returns the backend's error text, or the limit that the item exceeds.
    pub fn text(&self) -> &str {
        &self.header.text
    }

    /// Returns the first frame that has any of its records.
    pub fn seq(&self) -> u64 {
        self.header.seq
    }

    /// Returns the labels of the item's source, if known.
    pub fn labels(&self) -> &str {
        &self.header.labels
    }

    /// Whether [`QuarantineLog::keep_all`] has synced the item.
    pub fn is_kept(&self) -> bool {
        self.is_kept.0.load(Relaxed)
    }

    /// Returns the size of the rejected payload.
    pub fn bytes(&self) -> u64 {
        self.payload.len() as u64
    }

    pub fn with_labels(mut self, labels: String) -> QuarantineItem {
        self.header.labels = labels;
        self
    }

    pub fn with_tenant(mut self, tenant: &str) -> QuarantineItem {
        tenant.clone_into(&mut self.header.tenant);
        self
    }

    /// Makes a replay send it to its tenant, without routing it again.
    pub fn keep_tenant(&mut self) {
        self.header.keeps_tenant = true;
    }

    /// Allows the item to be dropped when its space is needed, whatever its reason.
    pub fn note_confirmed_elsewhere(&mut self) {
        self.header.is_confirmed_elsewhere = true;
    }

    pub(crate) fn must_be_kept(&self) -> bool {
        self.header.must_be_kept()
    }

    pub fn with_payload(mut self, payload: Bytes, items: u64) -> QuarantineItem {
        self.payload = payload;
        self.items = items;
        self.header.items = items;
        self
    }
}

/// The result of the last [`QuarantineLog::count`].
#[derive(Clone, Copy, Default)]
struct ResolvedCount {
    /// The position of the operator's cursor at that time.
    cursor_seq: u64,
    /// The number of records after the cursor that were already replayed or purged.
    records: u64,
}

struct Inner {
    log: wal::Log,
    summary: Mutex<Summary>,
    resolved: Mutex<ResolvedCount>,
    /// A copy from the summary, which is locked while the disk is read.
    causes: Mutex<Causes>,
    /// This gateway's `node.name`.
    node: String,
    /// What the current stages hide. The destinations restart when it changes, so their items have passed it.
    hidden: Mutex<Marks>,
    /// Whoever uses a [`Resolver`] holds this lock.
    resolving: Mutex<()>,
    /// The end of the pause after an attempt to free space has failed.
    shrinks_again_at: Mutex<Option<Instant>>,
    committer: Committer,
    telemetry: Telemetry,
}

/// A cheaply cloneable handle to the quarantine WAL.
#[derive(Clone)]
pub struct QuarantineLog(Arc<Inner>);

impl QuarantineLog {
    /// Starts the commit thread of `log`, in which [`QuarantineLog::retaining_destination`] must be registered.
    pub fn start(log: wal::Log, node: &str, window: Duration, telemetry: Telemetry) -> std::io::Result<QuarantineLog> {
        QuarantineLog::with_commits(log, node, CommitSettings::new(window, config::MAX_DELAY_DEFAULT), telemetry)
    }

    pub(crate) fn with_commits(
        log: wal::Log,
        node: &str,
        commits: CommitSettings,
        telemetry: Telemetry,
    ) -> std::io::Result<QuarantineLog> {
        let committer = Committer::start(QUARANTINE, log.clone(), commits, telemetry.clone())?;
        Ok(QuarantineLog(Arc::new(Inner {
            log,
            summary: Mutex::default(),
            resolved: Mutex::default(),
            causes: Mutex::default(),
            node: node.to_owned(),
            hidden: Mutex::default(),
            resolving: Mutex::default(),
            shrinks_again_at: Mutex::default(),
            committer,
            telemetry,
        })))
    }

    /// Returns the destination that represents the operator in the quarantine WAL.
    pub fn retaining_destination() -> wal::Destination {
        retaining_destination()
    }

    pub fn log(&self) -> &wal::Log {
        &self.0.log
    }

    pub fn committer(&self) -> &Committer {
        &self.0.committer
    }

    /// Returns the right to resolve items, or `None` if a replay or a purge has it.
    pub fn lock_for_resolving(&self) -> Option<MutexGuard<'_, ()>> {
        self.0.resolving.try_lock_for(RESOLVING_WAIT)
    }

    pub fn stop(&self) {
        self.0.committer.stop();
    }

    /// Resolves when the item is synced.
    ///
    /// Fails if the quarantine is full or the disk fails. The caller must then keep the item.
    pub async fn store(&self, item: &QuarantineItem) -> Result<(), Refusal> {
        let seq = self.append_item(item)?;
        self.request_sync();
        self.wait_synced(seq).await
    }

    /// Appends all items with one sync per 4 MiB, and resolves when all are synced.
    ///
    /// Fails like [`QuarantineLog::store`]. A retry with the same items appends only those that were not stored.
    pub async fn keep_all(&self, items: &[QuarantineItem]) -> Result<(), Refusal> {
        let unsynced: Vec<&QuarantineItem> = items.iter().filter(|item| !item.is_kept()).collect();
        let mut unsynced = unsynced.into_iter().peekable();

        while unsynced.peek().is_some() {
            self.keep_next_group(&mut unsynced).await?;
        }
        Ok(())
    }

    /// Appends items up to [`GROUP_BYTES`] or the first refusal, and marks those that are then synced.
    async fn keep_next_group(&self, unsynced: &mut Peekable<vec::IntoIter<&QuarantineItem>>) -> Result<(), Refusal> {
        let mut appended = Vec::new();
        let mut bytes = 0;
        let mut last_refusal = None;
        while bytes < GROUP_BYTES
            && let Some(item) = unsynced.next()
        {
            match self.append_item(item) {
                Ok(seq) => appended.push((item, seq)),
                Err(refusal) => {
                    last_refusal = Some(refusal);
                    break;
                }
            }
            bytes += item.bytes();
        }

        self.request_sync();
        for (item, seq) in appended {
            match self.wait_synced(seq).await {
                Ok(()) => item.is_kept.0.store(true, Relaxed),
                Err(refusal) => last_refusal = Some(refusal),
            }
        }

        match last_refusal {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }

    pub(crate) fn set_hidden(&self, hidden: Marks) {
        *self.0.hidden.lock() = hidden;
    }

    fn append_item(&self, item: &QuarantineItem) -> Result<u64, Refusal> {
        let signal = Signal::ALL.into_iter().find(|signal| signal.name() == item.header.signal);
        let hidden = signal.map(|signal| self.0.hidden.lock().of(signal).to_vec());
        // No stage has seen such a message, so it could have what they keep from the disk.
        let may_have_secret =
            item.header.format == ItemFormat::Message.name() && hidden.as_ref().is_some_and(|marks| !marks.is_empty());
        let payload = if may_have_secret { &[] } else { &item.payload[..] };
        let header = Header { node: self.0.node.clone(), hidden, covers_edges: true, ..item.header.clone() };
        let items = u32::try_from(item.items).unwrap_or(u32::MAX);
        let head = head(&header).map_err(encoding_failed)?;
        self.append(frame(&[&head, payload], items, item.header.at))
    }

    /// Wakes the commit thread, so that it syncs at once.
    fn request_sync(&self) {
        self.0.committer.wake(self.0.log.pending().bytes, true);
    }

    /// Appends a frame of another node. Returns its sequence number, or that of the stored duplicate.
    pub fn append_frames(&self, frame: NewFrame<'_>) -> Result<u64, Refusal> {
        let seq = self.append(frame)?;
        self.request_sync();
        Ok(seq)
    }

    fn append(&self, frame: NewFrame<'_>) -> Result<u64, Refusal> {
        let log = &self.0.log;
        let is_empty = || log.pending().frames == 0 && self.cursor_seq() >= log.stats().synced_seq;
        match log.append(frame) {
            // An item that is larger than the quarantine's share would otherwise stop its destination for ever.
            Err(Refused::Full { .. } | Refused::TooLarge { .. }) if is_empty() => self.append_beyond_cap(frame),
            appended => seq_of(appended),
        }
    }

    fn append_beyond_cap(&self, frame: NewFrame<'_>) -> Result<u64, Refusal> {
        seq_of(self.0.log.append_beyond_cap(frame))
    }

    /// Blocks until the marker is synced.
    fn append_marker(&self, payload: &[u8]) -> Result<(), Refusal> {
        let seq = self.append_beyond_cap(frame(&[payload], 0, now_ns()))?;
        self.sync_now([seq])
    }

    /// Commits on the calling thread, and checks that the frames `seqs` are synced.
    fn sync_now(&self, seqs: impl IntoIterator<Item = u64>) -> Result<(), Refusal> {
        let _ = self.0.log.commit(now_ns()).map_err(|e| refusal(RefusalReason::Closed, e.to_string()))?;
        let is_synced = seqs.into_iter().all(|seq| self.0.log.outcome(seq) == Outcome::Synced);
        if is_synced { Ok(()) } else { Err(refusal(RefusalReason::Closed, SYNC_FAILED.into())) }
    }

    /// Permanently moves the items of each destination that `config` renames with `was` to the new name. It blocks on
    /// the disk, and writes nothing if no item has an old name.
    pub fn follow_renames(&self, config: &Config) {
        let id_of =
            |destination: config::DestinationRef<'_>, name: &str| DestinationId::new(destination.kind().name(), name);
        let configured: Vec<DestinationId> =
            config.send.all().map(|(name, destination)| id_of(destination, name)).collect();

        for (name, destination) in config.send.all() {
            let Some(old) = destination.common().was.as_deref().map(|was| id_of(destination, was)) else { continue };
            if configured.contains(&old) || !self.0.log.is_writable() {
                continue;
            }

            self.count();
            if !self.summary().has_destination(old.as_str()) {
                continue;
            }

            let new = id_of(destination, name);
            let marker = markers::rename(old.as_str(), new.as_str(), now_ns()).map_err(encoding_failed);
            match marker.and_then(|marker| self.append_marker(&marker)) {
                Ok(()) => tracing::info!(%old, %new, "moved quarantined records to the destination's new name"),
                Err(error) => {
                    tracing::debug!(%old, %new, %error, "failed to save the rename in the quarantine, will retry")
                }
            }
        }
    }

    async fn wait_synced(&self, seq: u64) -> Result<(), Refusal> {
        let mut rounds = self.0.committer.rounds();
        loop {
            match self.0.log.outcome(seq) {
                Outcome::Synced => return Ok(()),
                Outcome::Refused => return Err(refusal(RefusalReason::Closed, SYNC_FAILED.into())),
                Outcome::Pending => drop(rounds.changed().await),
            }
        }
    }

    /// Resolves when all frames of `stream` below `upto` are synced. Fails if some of them never will be.
    pub async fn reached(&self, stream: &Stream, upto: u64) -> Result<(), Refusal> {
        let mut rounds = self.0.committer.rounds();
        loop {
            match self.0.log.stream_progress(stream) {
                progress if progress.synced >= upto => return Ok(()),
                progress if progress.appended < upto => return Err(refusal(RefusalReason::Closed, SYNC_FAILED.into())),
                _ => drop(rounds.changed().await),
            }
        }
    }

    /// Returns the number of records in unresolved items. Until the next count it may include newly resolved ones.
    pub fn kept(&self) -> u64 {
        let id = QuarantineLog::retaining_destination().id();
        let waiting = self.0.log.waiting(&id).items;
        let resolved = *self.0.resolved.lock();
        if resolved.cursor_seq == self.cursor_seq() { waiting.saturating_sub(resolved.records) } else { waiting }
    }

    /// Returns why the items of the last count were rejected. It does not wait for the disk.
    pub fn causes(&self) -> Causes {
        let mut causes = self.0.causes.lock();
        if let Some(summary) = self.0.summary.try_lock() {
            *causes = summary.total().causes;
        }
        causes.clone()
    }

    /// Returns the position of the operator's cursor, before which all items are resolved.
    fn cursor_seq(&self) -> u64 {
        self.0.log.cursor(&QuarantineLog::retaining_destination().id()).unwrap_or_default().seq
    }

    /// Returns the totals and markers that have been read so far.
    pub fn summary(&self) -> MutexGuard<'_, Summary> {
        self.0.summary.lock()
    }

    /// Reads what was added since the last call, so that a later listing need not count it.
    pub fn count(&self) {
        let mut summary = self.summary();
        let is_current =
            summary.upto() >= self.0.log.stats().synced_seq && self.0.resolved.lock().cursor_seq == self.cursor_seq();
        if is_current {
            return;
        }

        // After a failed read, the old count stays until the next call.
        let Ok(view) = LogView::live(&self.0.log) else { return };
        if summary.update(&view).is_err() {
            return;
        }

        let cursor = view.cursor(&QuarantineLog::retaining_destination().id()).unwrap_or_default();
        let records = view.items.saturating_sub(cursor.items + summary.total().records);
        *self.0.resolved.lock() = ResolvedCount { cursor_seq: cursor.seq, records };
    }

    /// Calls [`QuarantineLog::count`], unless the quarantine is so large that a first count would slow delivery. In
    /// that case the first listing counts it.
    pub(super) fn count_some(&self) {
        let bytes = self.0.log.waiting(&QuarantineLog::retaining_destination().id()).bytes;
        if self.summary().upto() > 0 || bytes <= COUNTED_AT_START_MAX {
            self.count();
        }
    }
}

/// Returns the sequence number of an appended frame, or the reason why it was refused.
fn seq_of(appended: Result<Appended, Refused>) -> Result<u64, Refusal> {
    match appended {
        Ok(Appended::New { seq } | Appended::Duplicate { seq }) => Ok(seq),
        Ok(other) => {
            Err(refusal(RefusalReason::Origin, format!("unexpected result from the quarantine WAL: {other:?}")))
        }
        Err(Refused::Full { .. } | Refused::TooLarge { .. }) => {
            let advice = "run `gateway wal quarantine replay` or `gateway wal quarantine purge`";
            Err(refusal(RefusalReason::Full, format!("the quarantine is full: {advice}")))
        }
        Err(e) => Err(refusal(RefusalReason::Closed, e.to_string())),
    }
}

fn encoding_failed(error: EncodeError) -> Refusal {
    refusal(RefusalReason::Encoding, format!("failed to encode the quarantine header: {error}"))
}

fn frame<'a>(parts: &'a [&'a [u8]], items: u32, appended_at: u64) -> NewFrame<'a> {
    let raw_len = parts.iter().map(|part| part.len()).sum::<usize>() as u32;
    NewFrame { parts, items, codec: Codec::Raw, raw_len, appended_at, ..NewFrame::default() }
}

fn refusal(reason: RefusalReason, message: String) -> Refusal {
    Refusal { class: RefusalClass::Unavailable, reason, message, retry_after: Some(Duration::from_secs(1)) }
}
