//! Appends the front of a [`super::stream_queue`] to the WAL: the bytes or records of a file, or a window of stacks.
//!
//! An attempt that is blocked leaves the rest of its frame in the queue, and the next attempt resumes there.
//!
//! A *chunk* is the bytes of a file in one frame from the probe. It is either stored unchanged, or passed to
//! [`OpenRecords`], which joins its lines to records and builds the frames of those that are complete. A record is
//! *open* while a further line may still be joined to it.
//!
//! The WAL's *watermark* of a stream lists the file offsets or window numbers that it has stored. It shows what the
//! probe sends twice, and the *gaps*, which the probe will never send. A *window* holds the stacks of one profiling
//! interval, and is stored as one or more *pieces*.

use super::containers;
use super::files::{ChunkContext, LogFile};
use super::inbox::Disconnect;
use super::problems::note_file_fault;
use super::queued_frame::{AppendedTotals, Gap, QueuedFrame};
use super::records::{BuiltFrame, Chunk, OpenRecords};
use super::stacks::{self, WindowOrigin};
use bytes::Bytes;
use ipc::Closed;
use model::signal::Signal;
use process::lines::FileRules;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use store::enrich::lines::{FileMetadata, LogFileMetadata};
use store::intake::{IncomingFrame, Refusal, RefusalClass, RefusalReason};
use store::process::Stages;
use store::process::files::ANNOTATION;
use store::{AppendResult, Intake, Receipt, SignalLog};
use telemetry::source::Source;
use telemetry::{FileFault, Telemetry, now_ns};
use wal::Stream;

/// A chunk that the WAL rejects as too large is halved until it is no larger than this.
const CHUNK_BYTES_MIN: usize = 4 << 10;
const FIRST_FILE_OFFSET: u64 = 0;
const FIRST_WINDOW_SEQ: u64 = 1;

/// The reason why a frame stays at the front of the queue.
pub(super) enum BlockedReason {
    /// The metadata of the frame's pod has not arrived yet.
    AwaitsMetadata,
    Refused(Refusal),
    Lost(Disconnect),
}

/// The first bytes of a chunk, as far as they are all stored or all new.
struct LeadingRange {
    len: usize,
    is_stored: bool,
}

/// The result of appending some bytes of a file as one frame.
enum FrameOutcome {
    /// The WAL covers all of the bytes now.
    Covered,
    /// Nothing was appended, because the WAL has some of the bytes. After the first `stored_len`, `new_len` are new.
    Overlaps { stored_len: usize, new_len: usize },
    /// Nothing was appended, and the bytes must be split.
    TooLarge,
}

/// One attempt to append the front of the queue.
pub(super) struct AppendAttempt<'a> {
    pub(super) intake: &'a Intake,
    pub(super) telemetry: &'a Telemetry,
    pub(super) log: &'a SignalLog,
    pub(super) pod_metadata: &'a mut LogFileMetadata,
    /// The time at which the frame was queued.
    pub(super) since: Instant,
    pub(super) records: &'a mut OpenRecords,
    /// The receipt of the last appended frame, which the next one must not overtake.
    pub(super) last: &'a mut Option<Receipt>,
    pub(super) sum: &'a mut AppendedTotals,
    pub(super) report_gap: &'a mut dyn FnMut(Gap),
}

impl AppendAttempt<'_> {
    pub(super) fn append(&mut self, item: &mut QueuedFrame) -> Result<(), BlockedReason> {
        // Frames that a blocked attempt or a timeout has left come first. For `Expired`, that is all the work.
        self.append_built_frames()?;
        match item {
            QueuedFrame::Expired => Ok(()),
            QueuedFrame::Bytes { file, offset, bytes, has_more, chunk_context, .. } => {
                if !bytes.is_empty() {
                    self.append_bytes(file, offset, bytes, *has_more, chunk_context)?;
                }
                self.records.note_more(file, *has_more);
                Ok(())
            }
            QueuedFrame::Close { file, closed, chunk_context } => self.close_file(file, closed, chunk_context),
            QueuedFrame::Window { seq, start, origin, pieces, unreadable } => {
                if origin.must_wait(self.pod_metadata.pods()) {
                    return Err(BlockedReason::AwaitsMetadata);
                }
                let stages = self.intake.stages();
                self.label_or_drop_window(&stages, origin, pieces);
                self.append_window(*seq, *start, pieces, *unreadable)
            }
        }
    }

    /// Removes the appended part from the front of `bytes`, so that the next attempt resumes after it.
    fn append_bytes(
        &mut self,
        file: &Arc<LogFile>,
        offset: &mut u64,
        bytes: &mut Bytes,
        has_more: bool,
        context: &ChunkContext,
    ) -> Result<(), BlockedReason> {
        let is_first_chunk = *offset == 0;
        if let Some(pod) = &file.pod
            && self.pod_metadata.should_wait(pod, is_first_chunk, self.since)
        {
            return Err(BlockedReason::AwaitsMetadata);
        }
        let stages = self.intake.stages();
        let (metadata, dropped_by) = self.metadata_of(&stages, file, context);
        let chosen = stages.for_file(&file.info(context, &metadata));
        if chosen.has_invalid_annotation {
            self.telemetry.parse_failed(ANNOTATION, "annotation", memchr::memchr_iter(b'\n', bytes).count() as u64);
        }
        // Bytes that need no processing are stored as they are, after any records that are still open.
        if !chosen.has_rules() && dropped_by.is_none() && !self.has_partial_line(file, *offset, bytes, has_more) {
            self.records.end(&stages, &file.join_key);
            self.append_built_frames()?;
            return self.append_unchanged_bytes(file, offset, bytes, context, &metadata);
        }

        let rules = chosen.rules();
        while !bytes.is_empty() {
            let chunk = Chunk { file, offset: *offset, context, metadata: &metadata };
            let consumed = self.add_to_records(&stages, &rules, &chunk, bytes, dropped_by);
            consume(offset, bytes, consumed);
            self.append_built_frames()?;
        }
        Ok(())
    }

    /// Passes the first bytes of a chunk to the open records, and returns how many were consumed. `dropped_by` names
    /// the relabelling rules if they drop the file.
    fn add_to_records(
        &mut self,
        stages: &Stages,
        rules: &FileRules<'_>,
        chunk: &Chunk<'_>,
        bytes: &Bytes,
        dropped_by: Option<&str>,
    ) -> usize {
        let LeadingRange { len, is_stored } = self.leading_range(chunk.file, chunk.offset, bytes.len());
        let has_ended_earlier_records = self.records.end_unless_continued(stages, chunk);
        if has_ended_earlier_records {
            // The caller appends those records first, and then passes the same bytes again.
            return 0;
        }
        if is_stored {
            self.records.skip_stored(stages, chunk, len as u64);
            return len;
        }
        if let Some(rule) = dropped_by {
            self.records.skip_dropped(stages, chunk, &bytes[..len], rule);
            return len;
        }

        let (consumed, is_misread) = self.records.push(stages, rules, chunk, &bytes.slice(..len));
        if is_misread {
            note_file_fault(self.telemetry, &chunk.file.path, FileFault::Encoding);
        }
        consumed
    }

    /// Whether a line begins before a chunk or ends after it. Such a chunk is assembled here even without rules,
    /// because a reader of the WAL cannot tell a delay from a line that never ends.
    fn has_partial_line(&self, file: &LogFile, offset: u64, bytes: &[u8], has_more: bool) -> bool {
        let continues_earlier_chunk = self.records.holds_bytes_of(file);
        if continues_earlier_chunk {
            return true;
        }
        let ends_within_line = has_more && file.whole_lines(offset, bytes) != Some(bytes.len());
        // A container runtime writes a long line of a pod as several lines of the file.
        ends_within_line || (file.root == model::file_roots::PODS && logs::cri::ends_in_piece(bytes))
    }

    /// Compares the `len` bytes at `offset` with the watermark of their file. If that lists `100..200`, the bytes
    /// `80..300` begin with 20 new bytes, and `150..300` with 50 stored ones.
    fn leading_range(&self, file: &LogFile, offset: u64, len: usize) -> LeadingRange {
        let ranges = self.log.log.watermark(&file.stream()).map(|mark| mark.ranges).unwrap_or_default();
        let (end, is_stored) = match ranges.into_iter().find(|(from, to)| *to > offset && from < to) {
            Some((from, to)) if from <= offset => (to, true),
            Some((from, _)) => (from, false),
            None => (u64::MAX, false), // Nothing after `offset` is stored.
        };
        LeadingRange { len: (end - offset).min(len as u64) as usize, is_stored }
    }

    /// Appends the frames of completed records.
    fn append_built_frames(&mut self) -> Result<(), BlockedReason> {
        while let Some(built) = self.records.pending.frames.pop_front() {
            if let Err(blocked) = self.append_built_frame(&built) {
                self.records.pending.frames.push_front(built);
                return Err(blocked);
            }
        }
        Ok(())
    }

    fn append_built_frame(
        &mut self,
        BuiltFrame { frame, file, offset, len, tally }: &BuiltFrame,
    ) -> Result<(), BlockedReason> {
        self.record_file_gap(file, *offset)?;
        match self.intake.append_processed(frame, *self.last, tally).map_err(blocked)? {
            AppendResult::New(receipt) => {
                self.count(receipt, frame.source, u64::from(frame.items) + u64::from(tally.dropped_total()), *len);
                self.intake.count_processed(tally, Signal::Logs);
                self.intake.count_sender_drops(frame, &tally.dropped);
            }
            AppendResult::Duplicate(receipt) => self.note_receipt(receipt),
            // The next connection begins at the stored position, with new records.
            other => return Err(BlockedReason::Lost(Disconnect::Refused(format!("the WAL returned {other:?}")))),
        }
        Ok(())
    }

    fn record_file_gap(&mut self, file: &LogFile, offset: u64) -> Result<(), BlockedReason> {
        self.record_gap(&file.stream(), FIRST_FILE_OFFSET, offset, |missing| Gap {
            what: format!("{} bytes of {}/{} before byte {offset}", missing, file.root, file.path),
            // The probe counts the bytes that it skips on purpose.
            amount: if file.flushed_at == Some(offset) { 0 } else { missing },
        })
    }

    /// Appends the bytes of a file without rules. They become one frame, unless they are too large for that or the WAL
    /// already has a part of them.
    fn append_unchanged_bytes(
        &mut self,
        file: &Arc<LogFile>,
        offset: &mut u64,
        bytes: &mut Bytes,
        context: &ChunkContext,
        metadata: &FileMetadata,
    ) -> Result<(), BlockedReason> {
        let mut len_max = bytes.len();
        while !bytes.is_empty() {
            self.record_file_gap(file, *offset)?;
            let len = len_max.min(bytes.len());
            let chunk = Chunk { file, offset: *offset, context, metadata };
            match self.append_as_one_frame(&chunk, bytes.slice(..len))? {
                FrameOutcome::Covered => {
                    consume(offset, bytes, len);
                    len_max = bytes.len();
                }
                FrameOutcome::Overlaps { stored_len, new_len } => {
                    consume(offset, bytes, stored_len);
                    len_max = new_len;
                }
                FrameOutcome::TooLarge => len_max = file.split_point(*offset, &bytes[..len]),
            }
        }
        Ok(())
    }

    /// Tries to append the first bytes of a chunk, and counts them if they are new.
    fn append_as_one_frame(&mut self, chunk: &Chunk<'_>, bytes: Bytes) -> Result<FrameOutcome, BlockedReason> {
        let Chunk { file, offset, context, metadata } = *chunk;
        let len = bytes.len();
        let (frame, is_misread) = file.bytes_frame(context, metadata, offset, bytes);
        match self.intake.append(&frame, *self.last) {
            Ok(AppendResult::New(receipt)) => {
                self.count(receipt, frame.source, frame.items.into(), len as u64);
                if is_misread {
                    note_file_fault(self.telemetry, &file.path, FileFault::Encoding);
                }
                Ok(FrameOutcome::Covered)
            }
            Ok(AppendResult::Duplicate(receipt)) => {
                self.note_receipt(receipt);
                Ok(FrameOutcome::Covered)
            }
            // The range of a file's bytes is recorded even if they are dropped.
            Ok(AppendResult::Dropped) => Ok(FrameOutcome::Covered),
            Ok(AppendResult::Trim { from, to }) => Ok(FrameOutcome::Overlaps {
                stored_len: usize::try_from(from.saturating_sub(offset)).unwrap_or(len).min(len),
                new_len: usize::try_from(to.saturating_sub(from)).unwrap_or(len).max(1),
            }),
            Ok(AppendResult::Rewind { to }) => {
                Err(blocked(unexpected_append(format!("the WAL expects the file to continue at byte {to}"))))
            }
            Err(refusal) if refusal.class == RefusalClass::Invalid && len > CHUNK_BYTES_MIN => {
                Ok(FrameOutcome::TooLarge)
            }
            Err(refusal) => Err(blocked(refusal)),
        }
    }

    /// Returns what is stored with the lines of a file, and the name of the relabelling rules if they drop it.
    fn metadata_of<'s>(
        &self,
        stages: &'s Stages,
        file: &LogFile,
        context: &ChunkContext,
    ) -> (FileMetadata, Option<&'s str>) {
        if let Some(container) = &file.container {
            return (container.metadata.clone(), container.is_dropped.then_some(containers::RULE));
        }

        let Some(pod) = &file.pod else { return Default::default() };
        let metadata = self.pod_metadata.known(pod);
        match stages.relabel_file(pod, || file.info(context, &metadata)) {
            None => (metadata, None),
            Some(Ok(labels)) => (FileMetadata { labels, ..metadata }, None),
            Some(Err(rule)) => (metadata, Some(rule)),
        }
    }

    /// Readers need an end marker only for a file whose bytes are stored as they are.
    fn close_file(
        &mut self,
        file: &LogFile,
        closed: &Closed,
        chunk_context: &ChunkContext,
    ) -> Result<(), BlockedReason> {
        let stages = self.intake.stages();
        let (metadata, dropped_by) = self.metadata_of(&stages, file, chunk_context);
        self.records.closed(&stages, file, &closed.reason);
        self.append_built_frames()?;
        if self.log.log.watermark(&file.stream()).is_none()
            || dropped_by.is_some()
            || stages.for_file(&file.info(chunk_context, &metadata)).has_rules()
        {
            return Ok(());
        }
        match self.intake.append(&file.end_marker(chunk_context, &metadata, closed), *self.last).map_err(blocked)? {
            AppendResult::New(receipt) | AppendResult::Duplicate(receipt) => self.note_receipt(receipt),
            AppendResult::Trim { .. } | AppendResult::Rewind { .. } | AppendResult::Dropped => {}
        }
        Ok(())
    }

    /// Gives the pieces of a window their labels, or removes them if the relabelling rules drop the window.
    fn label_or_drop_window(&mut self, stages: &Stages, origin: &WindowOrigin, pieces: &mut VecDeque<IncomingFrame>) {
        let rules = stages.cpu_profile_rules.as_ref();
        if let Some(labels) = stacks::labels(origin, self.pod_metadata.pods(), rules) {
            for piece in pieces {
                piece.intake_meta.enrichment = labels.clone();
            }
        } else if let Some(rules) = rules {
            let dropped = std::mem::take(pieces).len() as u64;
            self.sum.probe.records += dropped;
            self.telemetry.processed(Signal::Profiles, &rules.name, dropped);
        }
    }

    /// Appends the pieces of window `seq`. `start` is the random ID of this start of the probe, and names its stream.
    fn append_window(
        &mut self,
        seq: u64,
        start: [u8; 16],
        pieces: &mut VecDeque<IncomingFrame>,
        unreadable: bool,
    ) -> Result<(), BlockedReason> {
        let stream = Stream::Stack(start);
        self.record_gap(&stream, FIRST_WINDOW_SEQ, seq, |missing| Gap {
            what: format!("{missing} windows of stacks before number {seq}"),
            amount: missing,
        })?;
        while let Some(piece) = pieces.front() {
            self.append_piece(start, piece)?;
            pieces.pop_front();
        }
        // The number is always marked as stored. Otherwise the window would be requested again after a restart.
        self.record_gap(&stream, FIRST_WINDOW_SEQ, seq.saturating_add(1), |missing| Gap {
            what: format!("window {seq} of stacks, which could not be read"),
            amount: if unreadable { missing } else { 0 },
        })
    }

    /// Appends one piece of a window. The last piece is in the stream `start`, and each additional one in another.
    fn append_piece(&mut self, start: [u8; 16], piece: &IncomingFrame) -> Result<(), BlockedReason> {
        if let Some(origin @ wal::FrameOrigin::Stack { start: piece_stream, .. }) = &piece.origin
            && *piece_stream != start
        {
            // The streams of additional pieces skip every window that was not split, so their gaps are not losses.
            let (stream, from, _) = origin.range();
            self.record_gap(&stream, FIRST_WINDOW_SEQ, from, |_| Gap { what: String::new(), amount: 0 })?;
        }
        match self.intake.append(piece, *self.last) {
            Ok(AppendResult::New(receipt)) => {
                let bytes = piece.body.iter().map(|b| b.len() as u64).sum();
                self.count(receipt, piece.source, piece.items.into(), bytes);
            }
            Ok(AppendResult::Duplicate(receipt)) => self.note_receipt(receipt),
            Ok(other) => {
                return Err(blocked(unexpected_append(format!("the WAL returned {other:?} for a window of stacks"))));
            }
            Err(e) if e.class == RefusalClass::Invalid => {
                (self.report_gap)(Gap { what: format!("an invalid profile: {e}"), amount: 1 });
            }
            Err(e) => return Err(blocked(e)),
        }
        Ok(())
    }

    /// Records a gap between the stored end of a stream and `upto`, if there is one. `first` is the stream's lowest
    /// position. `describe` gets the size of the gap, and its result is reported unless its amount is 0.
    fn record_gap(
        &mut self,
        stream: &Stream,
        first: u64,
        upto: u64,
        describe: impl Fn(u64) -> Gap,
    ) -> Result<(), BlockedReason> {
        let stored_end = self.log.log.watermark(stream).and_then(|m| m.contiguous_end());
        let from = stored_end.unwrap_or(first).max(first);
        if from >= upto {
            return Ok(());
        }
        let reason = match stored_end {
            Some(_) => "the probe is beyond what this log holds",
            None => "the probe began here, or an earlier log held what is before",
        };
        let declared = self.log.log.gap(stream, from, upto, reason, now_ns());
        declared.map_err(|e| blocked(Refusal { reason: RefusalReason::Closed, ..unexpected_append(e.to_string()) }))?;
        let gap = describe(upto - from);
        if gap.amount > 0 {
            (self.report_gap)(gap);
        }
        Ok(())
    }

    fn note_receipt(&mut self, receipt: Receipt) {
        *self.last = Some(receipt);
        self.sum.receipt = Some(receipt);
    }

    fn count(&mut self, receipt: Receipt, source: Source, items: u64, bytes: u64) {
        self.note_receipt(receipt);
        let sum = if source == Source::Docker { &mut self.sum.docker } else { &mut self.sum.probe };
        sum.records += items;
        sum.bytes += bytes;
    }
}

/// Removes `len` bytes from the front of a chunk, and advances its offset in the file.
fn consume(offset: &mut u64, bytes: &mut Bytes, len: usize) {
    *offset += len as u64;
    drop(bytes.split_to(len));
}

/// A refusal is retried unless the WAL has discarded the previous frame, in which case the connection must be closed.
fn blocked(refusal: Refusal) -> BlockedReason {
    match refusal.reason {
        RefusalReason::Order => BlockedReason::Lost(Disconnect::Refused(refusal.message)),
        _ => BlockedReason::Refused(refusal),
    }
}

fn unexpected_append(message: String) -> Refusal {
    Refusal { class: RefusalClass::Unavailable, reason: RefusalReason::Origin, message, retry_after: None }
}
