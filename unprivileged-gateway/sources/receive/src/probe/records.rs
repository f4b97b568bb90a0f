//! Holds the open records of the files that have rules, and builds the frames of those that are complete (ADR 25).
//!
//! A record is *open* while a further line may still be joined to it. A *source* is one sequence of lines: a plain
//! file, or the successive files of a container.
//!
//! The bytes of an open record are not in the WAL, so the probe is asked to keep them ([`ipc::Ack::keep`]). After a
//! disconnect this state is discarded, and the probe sends those bytes again.
//!
//! A container's record may begin in one file and end in its successor. Its frame then covers the bytes of the
//! successor, and an empty frame for the bytes of the earlier file follows it. If only the first of the two survives a
//! crash, the stored bytes of the successor show that the earlier ones are stored too ([`OpenRecords::skip_stored`]).
//!
//! An *offset* counts the bytes of one file, whereas a *position* counts on through all files of a source. Suppose that
//! a record consists of the offsets 90..100 of a source's first file and 0..20 of the successor. It then has the
//! positions 90..120, and the source *holds* these 30 bytes in two [`FileRange`]s. Once the record is complete, it is
//! stored in a frame for 0..20, which an empty frame for 90..100 follows.
//!
//! There are two timeouts. An open record waits for its next line by its source's [`Source::record_clock`]. A source
//! whose file is closed waits for a successor by [`OpenRecords::clock`], and is *abandoned* after [`SUCCESSOR_NS`].

use super::files::{ChunkContext, LogFile, Taken};
use bytes::Bytes;
use ipc::{KEEP_NOTHING, KEPT_BYTES_MAX};
use logs::chunk::assemble::Times;
use model::envelope::FrameKind;
use process::Tally;
use process::lines::FileRules;
use process::stream::RecordStream;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use store::enrich::lines::FileMetadata;
use store::intake::IncomingFrame;
use store::process::Stages;

/// The maximum number of bytes in all open records. One chunk and one record more still fit into the probe's limit.
const HELD_BYTES_MAX: u64 = KEPT_BYTES_MAX as u64 / 2;
/// A container whose file was rotated is forgotten if no successor comes within this time.
const SUCCESSOR_NS: u64 = 60_000_000_000;

/// With this reason, the probe closes a file only to end a line that has no line feed, and announces it again at once.
const QUIET: &str = "quiet";

/// A frame that waits for its append.
pub(super) struct BuiltFrame {
    pub(super) frame: IncomingFrame,
    pub(super) file: Arc<LogFile>,
    pub(super) offset: u64,
    pub(super) len: u64,
    pub(super) tally: Tally,
}

/// The output of [`OpenRecords`]. The caller appends the frames before it sends the offsets to the probe.
#[derive(Default)]
pub(super) struct Pending {
    pub(super) frames: VecDeque<BuiltFrame>,
    /// Pairs of a file's number and the offset from which the probe has to keep it, once the frames are synced.
    pub(super) keeps: Vec<(u32, u64)>,
}

#[derive(Default)]
pub(super) struct OpenRecords {
    /// The state of each container or plain file, by [`LogFile::join_key`].
    sources: HashMap<Arc<str>, Source>,
    /// The sources that wait for a timeout.
    waiting: HashSet<Arc<str>>,
    /// The number of bytes that all sources hold.
    held_bytes: u64,
    /// The time in nanoseconds during which the probe could have sent further lines.
    clock: u64,
    /// The number of chunks that have been pushed.
    chunk_count: u64,
    pub(super) pending: Pending,
}

/// The open records of one container or plain file.
struct Source {
    stream: RecordStream,
    /// The bytes that are not in a frame yet, file by file. The last range is that of the current file, and is always
    /// present.
    ranges: VecDeque<FileRange>,
    /// The stream's position at the start of the first range.
    held_from: u64,
    context: ChunkContext,
    metadata: FileMetadata,
    /// Whether the current file was rotated, and no chunk of its successor has come yet.
    is_rotated: bool,
    /// The value of [`OpenRecords::clock`] since which the source waits for another file to continue it.
    closed_at: Option<u64>,
    /// The number of the last chunk of this source, which shows how recently it was active.
    last_chunk: u64,
    /// Whether the probe has said that more text waits to be read.
    has_more: bool,
    /// The clock for the timeouts of its records. It stands still while more text waits, however long that takes.
    record_clock: u64,
}

/// Consecutive bytes of one file.
struct FileRange {
    file: Arc<LogFile>,
    offset: u64,
    len: u64,
    /// The offset that the probe was last asked to keep, or [`KEEP_NOTHING`].
    kept_from: u64,
}

/// A chunk of a file.
pub(super) struct Chunk<'a> {
    pub(super) file: &'a Arc<LogFile>,
    pub(super) offset: u64,
    pub(super) context: &'a ChunkContext,
    pub(super) metadata: &'a FileMetadata,
}

impl OpenRecords {
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn holds_bytes_of(&self, file: &LogFile) -> bool {
        self.sources.get(&file.join_key).is_some_and(|source| source.held_bytes() > 0)
    }

    /// Records whether more text of a file's source waits to be read.
    pub(super) fn note_more(&mut self, file: &LogFile, has_more: bool) {
        let Some(source) = self.sources.get_mut(&file.join_key) else { return };
        source.has_more = has_more;
        if has_more {
            source.closed_at = None;
        }
    }

    /// Completes the records of a file's source unless the chunk continues them. Returns whether there were any.
    pub(super) fn end_unless_continued(&mut self, stages: &Stages, chunk: &Chunk<'_>) -> bool {
        let is_interrupted =
            self.sources.get(&chunk.file.join_key).is_some_and(|source| !source.is_continued_by(chunk));
        if !is_interrupted {
            return false;
        }
        self.end(stages, &chunk.file.join_key)
    }

    /// Completes the records of a source and forgets it. Returns whether it was known.
    pub(super) fn end(&mut self, stages: &Stages, key: &Arc<str>) -> bool {
        self.update_source(stages, key, |source, rules| source.stream.flush(rules));
        let was_known = self.sources.remove(key).is_some();
        if was_known {
            self.waiting.remove(key);
        }
        was_known
    }

    /// Handles the first `len` bytes of a chunk, which the WAL already has. Their frame is empty, and only yields the
    /// receipt that the acknowledgement waits for.
    pub(super) fn skip_stored(&mut self, stages: &Stages, chunk: &Chunk<'_>, len: u64) {
        let key = &chunk.file.join_key;
        if let Some(source) = self.sources.get_mut(key)
            && source.is_rotated
        {
            // The frame with the start of this file also holds the records that began in the earlier one.
            self.held_bytes -= source.held_bytes();
            source.discard_open_records(&mut self.pending);
        }
        self.end(stages, key);

        let range = FileRange { file: chunk.file.clone(), offset: chunk.offset, len, kept_from: KEEP_NOTHING };
        self.pending.frames.push_back(range.frame(len, chunk.context, chunk.metadata, Content::default()));
    }

    /// Handles the first bytes of a chunk whose source is dropped by a rule. Their frame is empty, and only records the
    /// position.
    pub(super) fn skip_dropped(&mut self, stages: &Stages, chunk: &Chunk<'_>, bytes: &[u8], rule: &str) {
        self.end(stages, &chunk.file.join_key);

        let len = bytes.len() as u64;
        let mut content = Content::default();
        content.tally.count_drops(&rule.into(), memchr::memchr_iter(b'\n', bytes).count() as u32);
        let range = FileRange { file: chunk.file.clone(), offset: chunk.offset, len, kept_from: KEEP_NOTHING };
        self.pending.frames.push_back(range.frame(len, chunk.context, chunk.metadata, content));
    }

    /// Adds the bytes of a chunk, which must continue its source. Returns how many were consumed, and whether they seem
    /// to have another encoding.
    pub(super) fn push(
        &mut self,
        stages: &Stages,
        rules: &FileRules<'_>,
        chunk: &Chunk<'_>,
        bytes: &Bytes,
    ) -> (usize, bool) {
        let Chunk { file, offset, context, metadata } = *chunk;
        let source = self.sources.entry(file.join_key.clone()).or_insert_with(|| Source::new(chunk));

        self.chunk_count += 1;
        source.last_chunk = self.chunk_count;
        source.context = context.clone();
        source.metadata = metadata.clone();
        source.is_rotated = false;
        source.closed_at = None;

        let held_before = source.held_bytes();
        if context.flags_times_of_receipt {
            source.stream.flag_times_of_receipt();
        }
        let times = Times { received_at: context.received_at, clock: source.record_clock };
        let (consumed, has_other_encoding) = file.decode_lines(offset, bytes, |text, source_len| {
            let consumed = source.stream.push(rules, text, source_len as u64, times) as usize;
            Taken { consumed, wants_more: !source.stream.is_full() }
        });
        source.add_range(file, offset, consumed as u64);

        self.take_completed(&file.join_key, rules, held_before);
        if self.held_bytes > HELD_BYTES_MAX {
            self.make_space(stages);
        }
        (consumed, has_other_encoding)
    }

    /// Completes the records of a source, but keeps its state for the next lines.
    pub(super) fn flush(&mut self, stages: &Stages, key: &Arc<str>) {
        self.update_source(stages, key, |source, rules| source.stream.flush(rules));
    }

    /// Handles the end of a file. [`ipc::Closed`] lists the reasons.
    pub(super) fn closed(&mut self, stages: &Stages, file: &LogFile, reason: &str) {
        let key = &file.join_key;
        let Some(source) = self.sources.get_mut(key) else { return };
        let is_current = source.ranges.back().is_some_and(|current| current.file.key == file.key);
        // This starts the timeout for a successor, which matters only if the source is not ended below.
        let awaits_successor = source.is_rotated || (is_current && reason != QUIET);
        if awaits_successor {
            source.closed_at = Some(self.clock);
        }
        // A restarted probe may announce and close an earlier file of the container once more.
        if !is_current && reason != ipc::DROPPED {
            return;
        }

        match reason {
            // The records stay open, because the successor may continue them.
            "rotated" if file.has_successors() => self.update_source(stages, key, |source, rules| {
                source.stream.end_file(rules, source.record_clock);
                source.is_rotated = true;
            }),
            // The file's archive or copy continues it.
            ipc::EVICTED | "truncated" if source.has_more => {
                self.waiting.insert(key.clone());
            }
            QUIET => self.flush(stages, key),
            _ => {
                self.end(stages, key);
            }
        }
    }

    /// Advances the clock, and completes the records that have waited long enough.
    pub(super) fn advance(&mut self, stages: &Stages, nanoseconds: u64) {
        self.clock += nanoseconds;
        let mut due = Vec::new();
        for key in &self.waiting {
            let Some(source) = self.sources.get_mut(key) else { continue };
            if !source.has_more {
                source.record_clock += nanoseconds;
            }
            let is_abandoned = source.closed_at.is_some_and(|at| self.clock - at >= SUCCESSOR_NS);
            if is_abandoned || (!source.has_more && source.stream.is_due(source.record_clock)) {
                due.push((key.clone(), is_abandoned));
            }
        }

        for (key, is_abandoned) in due {
            if is_abandoned {
                self.end(stages, &key);
            } else {
                self.update_source(stages, &key, |source, rules| source.stream.expire(rules, source.record_clock));
            }
        }
    }

    /// Completes open records until half of the limit is free. It begins with those that are least likely to continue:
    /// the records of silent streams, and then those of the sources that have sent nothing for the longest time.
    #[cold]
    fn make_space(&mut self, stages: &Stages) {
        // Sources up to this size are skipped, because together they hold at most half of the limit.
        let small_bytes_max = HELD_BYTES_MAX / 2 / self.waiting.len().max(1) as u64;
        let large = self.sources.iter().filter(|(_, source)| source.held_bytes() > small_bytes_max);
        let mut large: Vec<_> = large.map(|(key, source)| (source.last_chunk, key.clone())).collect();
        large.sort();

        for release in [RecordStream::release_silent, RecordStream::flush] {
            for (_, key) in &large {
                if self.held_bytes <= HELD_BYTES_MAX / 2 {
                    return;
                }
                self.update_source(stages, key, |source, rules| release(&mut source.stream, rules));
            }
        }
    }

    /// Calls `change` with the current rules of a source, and builds the frames that result.
    fn update_source(&mut self, stages: &Stages, key: &Arc<str>, change: impl FnOnce(&mut Source, &FileRules<'_>)) {
        let Some(source) = self.sources.get_mut(key) else { return };
        let Some(current) = source.ranges.back() else { return };
        let context = stages.for_file(&current.file.info(&source.context, &source.metadata));
        let rules = context.rules();

        let held_before = source.held_bytes();
        change(source, &rules);
        self.take_completed(key, &rules, held_before);
    }

    /// Builds the frames of the records that a source has completed, and updates `held_bytes` and `waiting`.
    /// `held_before` is the number of bytes that the source held before it was changed.
    fn take_completed(&mut self, key: &Arc<str>, rules: &FileRules<'_>, held_before: u64) {
        let Some(source) = self.sources.get_mut(key) else { return };
        let (end, content) = source.take_records();
        source.build_frames(end, content, rules.labels_over(&source.metadata.labels), &mut self.pending);

        self.held_bytes = self.held_bytes - held_before + source.held_bytes();
        if source.held_bytes() > 0 || source.closed_at.is_some() {
            self.waiting.insert(key.clone());
        } else {
            self.waiting.remove(key);
        }
    }
}

/// The records of a frame.
struct Content {
    kind: FrameKind,
    body: Bytes,
    records: u32,
    tally: Tally,
    /// What the stages have hidden in them.
    hidden: Option<Vec<u32>>,
}

impl Default for Content {
    fn default() -> Content {
        Content { kind: FrameKind::LogChunk, body: Bytes::new(), records: 0, tally: Tally::default(), hidden: None }
    }
}

impl Source {
    /// Returns a source that begins at the start of `chunk`, and has none of its bytes yet.
    fn new(chunk: &Chunk<'_>) -> Source {
        let Chunk { file, offset, context, metadata } = *chunk;
        Source {
            // The stream resumes after stored records, unless the probe begins at this offset on purpose.
            stream: RecordStream::at(offset, file.flushed_at != Some(offset)),
            ranges: VecDeque::new(),
            held_from: offset,
            context: context.clone(),
            metadata: metadata.clone(),
            is_rotated: false,
            closed_at: None,
            last_chunk: 0,
            has_more: false,
            record_clock: 0,
        }
    }

    fn held_bytes(&self) -> u64 {
        self.stream.position() - self.held_from
    }

    /// Whether a chunk follows the last bytes of the current file, or begins the successor of a rotated file.
    fn is_continued_by(&self, chunk: &Chunk<'_>) -> bool {
        self.ranges.back().is_none_or(|range| {
            if self.is_rotated {
                range.file.key != chunk.file.key && chunk.offset == 0
            } else {
                range.file.key == chunk.file.key && chunk.offset == range.offset + range.len
            }
        })
    }

    /// Adds `len` bytes to the range of the current file, or starts a range if they belong to another file.
    fn add_range(&mut self, file: &Arc<LogFile>, offset: u64, len: u64) {
        match self.ranges.back_mut() {
            Some(range) if range.file.number == file.number => {
                range.file = file.clone();
                range.len += len;
            }
            _ => {
                self.ranges.retain(|range| range.len > 0);
                self.ranges.push_back(FileRange { file: file.clone(), offset, len, kept_from: KEEP_NOTHING });
            }
        }
    }

    /// Forgets the open records, and builds empty frames for their bytes.
    fn discard_open_records(&mut self, pending: &mut Pending) {
        let is_resumed = true;
        self.stream = RecordStream::at(self.stream.position(), is_resumed);
        self.build_frames(self.stream.position(), None, Vec::new(), pending);
    }

    /// Takes the complete records out of the stream, and returns the position of their end with them.
    fn take_records(&mut self) -> (u64, Option<Content>) {
        let Some(batch) = self.stream.take() else { return (self.held_from, None) };
        let end = batch.end;
        let records = batch.records;
        let tally = batch.tally.clone();
        let hidden = Some(batch.mark.to_vec());
        (end, Some(Content { kind: FrameKind::LogRecords, body: batch.into_body().into(), records, tally, hidden }))
    }

    /// Builds the frames for the bytes up to the position `end`, and updates what the probe has to keep.
    fn build_frames(
        &mut self,
        end: u64,
        mut content: Option<Content>,
        labels: Vec<(String, String)>,
        pending: &mut Pending,
    ) {
        let metadata = FileMetadata { enrichment: self.metadata.enrichment.clone(), labels };
        let first_frame = pending.frames.len();

        for range in &mut self.ranges {
            let len = range.len.min(end - self.held_from);
            self.held_from += len;
            if len > 0 {
                let is_last_frame = self.held_from == end;
                if is_last_frame && let Some(content) = content.take() {
                    // This frame holds the records, and is appended before the empty frames of the earlier files.
                    pending.frames.insert(first_frame, range.frame(len, &self.context, &metadata, content));
                } else {
                    pending.frames.push_back(range.frame(len, &self.context, &metadata, Content::default()));
                }
                range.offset += len;
                range.len -= len;
            }
            range.update_keep(pending);
        }

        // The range of the current file stays even if it is empty.
        while self.ranges.len() > 1 && self.ranges[0].len == 0 {
            self.ranges.pop_front();
        }
    }
}

impl FileRange {
    /// Queues a request that the probe keep the bytes of this range, unless that was the last request.
    fn update_keep(&mut self, pending: &mut Pending) {
        let kept_from = if self.len > 0 { self.offset } else { KEEP_NOTHING };
        if self.kept_from != kept_from {
            self.kept_from = kept_from;
            pending.keeps.push((self.file.number, kept_from));
        }
    }

    /// Builds the frame for the first `len` bytes.
    fn frame(&self, len: u64, context: &ChunkContext, metadata: &FileMetadata, content: Content) -> BuiltFrame {
        let Content { kind, body, records, tally, hidden } = content;
        let mut frame = IncomingFrame { kind, ..self.file.frame(context, metadata, self.offset, len, records, body) };
        frame.intake_meta.hidden = hidden;
        BuiltFrame { frame, file: self.file.clone(), offset: self.offset, len, tally }
    }
}
