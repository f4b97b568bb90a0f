//! Queues the frames of one stream of the probe socket until they are appended and acknowledged.
//!
//! Invariants: a refused frame stays at the front. A frame is acknowledged when it and all earlier frames are synced.
//! If the WAL discards an appended frame after two failed writes, the connection is closed and the probe resends it.
//! The size of the queue is bounded ([`StreamQueue::is_full`]).
//!
//! A *window* holds the stacks of one profiling interval. A log record is *open* while a further line may be joined to
//! it. Its bytes are not in the WAL yet, so their acknowledgement asks the probe to *keep* them. A *receipt* identifies
//! an append to the WAL, so that its sync can be awaited.

use super::append::{AppendAttempt, BlockedReason};
use super::inbox::Disconnect;
use super::queued_frame::{AppendedTotals, Gap, QueuedFrame, SourceTotals};
use super::records::OpenRecords;
use futures_util::FutureExt;
use model::signal::Signal;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};
use store::budget::Permit;
use store::enrich::lines::LogFileMetadata;
use store::intake::Refusal;
use store::{Intake, Receipt, Store};
use telemetry::Telemetry;
use telemetry::source::Source;

/// Reading pauses when a queue holds this many bytes. The probe never has more than 4 MiB of log data in flight.
pub(super) const QUEUE_BYTES_MAX: u64 = 6 << 20;
/// With this many unsynced bytes or frames the sync is not delayed any further, so that the probe can keep sending.
const URGENT_BYTES: u64 = 1 << 20;
const URGENT_FRAMES: usize = 4_096;
/// An urgent sync that takes longer than this may have stopped the probe at its limit of unacknowledged data.
const SLOW_SYNC: Duration = Duration::from_millis(500);

struct QueueEntry {
    item: QueuedFrame,
    queued_at: Instant,
    /// The size with which it was queued.
    bytes: u64,
    permit: Option<Permit>,
    /// The records and bytes of this frame that are already appended, and the last receipt.
    appended: AppendedTotals,
    /// Whether a refusal of this frame has been counted, so that retries do not count it again.
    is_refusal_counted: bool,
}

/// An entry of the queue that is appended and waits for its sync.
struct AppendedEntry {
    /// This is `None` for records that were completed by a timeout or by the end of their file.
    seq: Option<u64>,
    totals: AppendedTotals,
    /// Pairs of a file's number and the offset from which the probe has to keep it.
    keeps: Vec<(u32, u64)>,
    bytes: u64,
}

/// The acknowledgements that are sent to the probe after a sync.
#[derive(Debug, Default)]
pub(super) struct Synced {
    /// For each file number, the offset from which the probe has to keep the file. These are sent first.
    pub(super) keeps: BTreeMap<u32, u64>,
    /// The number up to which all frames are synced or kept.
    pub(super) seq: Option<u64>,
}

/// The frames of one stream, from receipt to acknowledgement.
pub(super) struct StreamQueue {
    signal: Signal,
    waiting: VecDeque<QueueEntry>,
    /// The size of the data in `waiting`.
    bytes: u64,
    unacknowledged: VecDeque<AppendedEntry>,
    unacknowledged_bytes: u64,
    /// Since when so much is unacknowledged that the sync is urgent.
    urgent_since: Option<Instant>,
    /// The receipt of the last appended frame, which the next one must not overtake.
    last_receipt: Option<Receipt>,
    /// The highest sequence number received on this connection.
    newest_seq: Option<u64>,
    records: OpenRecords,
}

impl StreamQueue {
    pub(super) fn new(signal: Signal) -> StreamQueue {
        StreamQueue {
            signal,
            waiting: VecDeque::new(),
            bytes: 0,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            urgent_since: None,
            last_receipt: None,
            newest_seq: None,
            records: OpenRecords::default(),
        }
    }

    /// Checks that a sequence number is in order. Stacks may skip numbers, because the probe's ring buffer drops its
    /// oldest windows.
    pub(super) fn check_order(&mut self, seq: u64) -> Result<(), String> {
        let signal = self.signal;
        if let Some(newest) = self.newest_seq {
            let is_in_order = if signal == Signal::Logs { newest.checked_add(1) == Some(seq) } else { seq > newest };
            if !is_in_order {
                return Err(format!("frame {seq} of {signal} arrived after frame {newest}"));
            }
        }
        self.newest_seq = Some(seq);
        Ok(())
    }

    pub(super) fn push(&mut self, item: QueuedFrame, mut permit: Permit) {
        permit.shrink_to(item.bytes());
        self.enqueue(item, Some(permit));
    }

    fn enqueue(&mut self, item: QueuedFrame, permit: Option<Permit>) {
        self.bytes += item.bytes();
        self.waiting.push_back(QueueEntry {
            bytes: item.bytes(),
            item,
            queued_at: Instant::now(),
            permit,
            appended: AppendedTotals::default(),
            is_refusal_counted: false,
        });
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= QUEUE_BYTES_MAX
    }

    pub(super) fn has_queued_frames(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether any record waits for its next line.
    pub(super) fn has_open_records(&self) -> bool {
        self.records.is_waiting()
    }

    /// Counts time in which the probe could have sent further lines, and queues the records that are complete by then.
    /// The time does not count while the WAL is behind, because the probe then stops reading.
    pub(super) fn advance(&mut self, intake: &Intake, elapsed: Duration) {
        if self.has_queued_frames() || self.urgent_since.is_some_and(|since| since.elapsed() > SLOW_SYNC) {
            return;
        }

        self.records.advance(&intake.stages(), elapsed.as_nanos() as u64);
        if !self.records.pending.frames.is_empty() {
            self.enqueue(QueuedFrame::Expired, None);
        }
    }

    /// Appends frames until one is blocked, and passes every gap to `emit`. Returns the refusal that blocks the queue,
    /// if any. A frame that waits for its pod's metadata blocks the queue too, but without a refusal.
    pub(super) fn append(
        &mut self,
        intake: &Intake,
        telemetry: &Telemetry,
        pod_metadata: &mut LogFileMetadata,
        emit: &mut dyn FnMut(Gap),
    ) -> Result<Option<Refusal>, Disconnect> {
        let Some(log) = intake.store().log(self.signal) else { return Ok(None) };

        while let Some(front) = self.waiting.front_mut() {
            let bytes_before = front.item.bytes();
            let since = front.queued_at;
            let mut attempt = AppendAttempt {
                intake,
                telemetry,
                log,
                pod_metadata,
                since,
                records: &mut self.records,
                last: &mut self.last_receipt,
                sum: &mut front.appended,
                report_gap: emit,
            };
            let result = attempt.append(&mut front.item);

            // Even a blocked attempt may have appended a part of the frame, whose memory is released now.
            let bytes_left = front.item.bytes();
            self.bytes = self.bytes.saturating_sub(bytes_before.saturating_sub(bytes_left));
            if let Some(permit) = &mut front.permit {
                permit.shrink_to(bytes_left);
            }

            match result {
                Ok(()) => {}
                Err(BlockedReason::Lost(disconnect)) => return Err(disconnect),
                Err(BlockedReason::AwaitsMetadata) => return Ok(None),
                Err(BlockedReason::Refused(refusal)) => {
                    if !front.is_refusal_counted {
                        front.is_refusal_counted = true;
                        telemetry.refused(front.item.source(), self.signal, refusal.reason.name(), front.item.items());
                    }
                    return Ok(Some(refusal));
                }
            }

            self.finish_front();
            self.urge_if_needed(intake.store());
        }

        self.urge_if_needed(intake.store());
        Ok(None)
    }

    /// Removes the first entry, which is completely appended, and lets it wait for its acknowledgement.
    fn finish_front(&mut self) {
        let Some(done) = self.waiting.pop_front() else { return };
        let seq = done.item.seq();
        let keeps = std::mem::take(&mut self.records.pending.keeps);
        self.bytes = self.bytes.saturating_sub(done.item.bytes());
        // An entry with neither a number nor offsets to keep has nothing to tell the probe.
        if seq.is_some() || !keeps.is_empty() {
            self.unacknowledged.push_back(AppendedEntry { seq, totals: done.appended, keeps, bytes: done.bytes });
            self.unacknowledged_bytes += done.bytes;
        }
    }

    /// Asks for an early sync before the probe reaches its limit of unacknowledged data. The WAL cannot tell that
    /// itself, because rules may drop most of what the probe sends.
    fn urge_if_needed(&mut self, store: &Store) {
        let is_needed = self.unacknowledged_bytes >= URGENT_BYTES || self.unacknowledged.len() >= URGENT_FRAMES;
        if is_needed
            && self.urgent_since.is_none()
            && let Some(receipt) = self.last_receipt
        {
            self.urgent_since = Some(Instant::now());
            store.urge(receipt);
        }
    }

    /// Waits until the next frame is synced, and returns the acknowledgements. It stays pending while nothing is
    /// appended, and is cancel safe. Fails if the WAL has discarded an appended frame.
    pub(super) async fn acknowledged(&mut self, store: &Store, telemetry: &Telemetry) -> Result<Synced, Disconnect> {
        let Some(first) = self.unacknowledged.iter().position(|entry| self.triggers_ack(entry)) else {
            return std::future::pending().await;
        };
        self.wait_synced(store, first).await?;

        // Later entries that are already synced share the acknowledgement.
        let mut last = first;
        for index in first + 1..self.unacknowledged.len() {
            if !self.triggers_ack(&self.unacknowledged[index]) {
                continue;
            }
            let Some(result) = self.wait_synced(store, index).now_or_never() else { break };
            result?;
            last = index;
        }

        Ok(self.remove_synced(last, telemetry))
    }

    /// Whether an entry causes an acknowledgement. If not, it is acknowledged with the next entry that does.
    fn triggers_ack(&self, entry: &AppendedEntry) -> bool {
        // Log bytes without a receipt are all in open records, so they are acknowledged without a sync.
        if entry.totals.receipt.is_some() || self.signal == Signal::Logs {
            return true;
        }
        // A window without a receipt is only a gap, unless it has records, which a rule has dropped. It must not wait
        // then, because the rule may drop all later windows too.
        entry.totals.probe.records > 0
    }

    /// Removes the entries up to and including `last`, counts their records, and merges their acknowledgements.
    fn remove_synced(&mut self, last: usize, telemetry: &Telemetry) -> Synced {
        self.urgent_since = None;
        let mut synced = Synced::default();
        for entry in self.unacknowledged.drain(..=last) {
            self.unacknowledged_bytes -= entry.bytes;
            let AppendedTotals { probe, docker, .. } = entry.totals;
            for (source, SourceTotals { records, bytes }) in [(Source::Probe, probe), (Source::Docker, docker)] {
                if records > 0 || bytes > 0 {
                    telemetry.accepted(source, self.signal, records, bytes);
                }
            }
            synced.seq = entry.seq.or(synced.seq);
            synced.keeps.extend(entry.keeps);
        }
        synced
    }

    /// Waits for the sync of an entry of `unacknowledged`, if it has a receipt.
    async fn wait_synced(&self, store: &Store, index: usize) -> Result<(), Disconnect> {
        match self.unacknowledged.get(index).and_then(|entry| entry.totals.receipt) {
            Some(receipt) => store.wait_synced(receipt).await.map_err(|refusal| Disconnect::Refused(refusal.message)),
            None => Ok(()),
        }
    }
}
