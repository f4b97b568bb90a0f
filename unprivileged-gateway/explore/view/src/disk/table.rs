//! Divides a segment into blocks, and records where each one lies and which times it holds. It also sums up
//! its log lines.
//!
//! A segment has at most 64 blocks, usually of 1 MiB. The writer takes one frame at a time, so it can follow a
//! segment that still grows.

use super::summary::{Summary, SummaryWriter, level_number};
use super::walk::{Content, Head, Sender, Visitor, Walker};
use super::worker::{Stopped, Turn};
use crate::search::line::OwnPart;
use bloom::{BLOCKS_MAX, Detail, FilterKey, FilterWriter, SECTIONS, SectionKey, Selected};
use expression::Arena;
use model::otlp::RequestKind;
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use wal::{Frame, Log, SegmentInfo};

const BLOCK_BYTES: u64 = 1 << 20;
/// The blocks of a WAL with small segments are smaller, so that a full segment has at least this many.
const BLOCKS_MIN: u64 = 8;
/// A block keeps a few separate intervals, so that a sender with a wrong clock does not make it match every range.
const INTERVALS_MAX: usize = 4;
/// A time that is this near to an interval extends it.
const NEAR_NS: u64 = 10_000_000_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Table {
    pub(super) blocks: Vec<Block>,
    /// The frame in which the oldest line begins that is unfinished after the last block.
    pub(super) read_from: Option<u64>,
    /// The lines of all blocks but the last, and those of the last, which is read again if it grows.
    pub(super) summaries: [Summary; 2],
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Block {
    pub(super) offsets: Range<u64>,
    pub(super) first_seq: u64,
    /// The block's records, as in [`SegmentInfo::items`].
    pub(super) items: Range<u64>,
    /// The frame in which the oldest line begins that is unfinished before the block.
    pub(super) read_from: Option<u64>,
    /// Inclusive intervals that cover the times of all records, in Unix nanoseconds.
    pub(super) times: Vec<(u64, u64)>,
    /// The duration of the longest span or profile.
    pub(super) longest_ns: u64,
    /// Whether some records were unreadable. Such a block is always read, so that a search can report them.
    pub(super) is_damaged: bool,
    /// The boot whose clock was not set when its times were read, if they depend on that.
    unset_boot: Option<u64>,
    /// The starts of its sections after the first. Only a block with filters has any.
    sections: Vec<SectionStart>,
}

/// The distance from the start of a block to that of a section. No line is unfinished there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct SectionStart {
    bytes: u32,
    frames: u32,
    items: u32,
}

/// Adjacent sections of a block, which are read together. The fields are those of [`Block`].
pub(super) struct Extent {
    pub(super) offsets: Range<u64>,
    pub(super) first_seq: u64,
    pub(super) items: Range<u64>,
    pub(super) read_from: Option<u64>,
}

impl Table {
    /// The offset up to which the segment has been read.
    pub(super) fn end(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.offsets.end)
    }

    pub(super) fn unset_boot(&self) -> Option<u64> {
        self.blocks.iter().find_map(|block| block.unset_boot)
    }

    /// Whether it was made with knowledge of the lines that are unfinished at the end of the previous segment.
    pub(super) fn continues(&self, before: &Table) -> bool {
        self.blocks.first().is_none_or(|block| block.read_from == before.read_from)
    }

    /// Returns the table of a segment of which nothing has been read. `read_from` is that of the previous table.
    pub(super) fn begin(segment: &SegmentInfo, read_from: Option<u64>) -> Table {
        let offsets = segment.offsets.start..segment.offsets.start;
        let first_seq = segment.seqs.start;
        Table {
            blocks: vec![Block { offsets, first_seq, items: segment.items.clone(), read_from, ..Block::default() }],
            read_from,
            summaries: Default::default(),
        }
    }
}

impl Block {
    /// Returns what must be read of the block with this number. `selected` is `None` if no filter has been asked.
    pub(super) fn extents(&self, number: usize, selected: Option<&Selected>) -> Vec<Extent> {
        let mut extents: Vec<Extent> = Vec::new();
        let starts = [SectionStart::default()].into_iter().chain(self.sections.iter().copied());
        for (section, start) in starts.enumerate() {
            if !self.is_damaged && selected.is_some_and(|selected| selected[section] >> number & 1 == 0) {
                continue;
            }
            let next = self.sections.get(section);
            let offset = self.offsets.start + u64::from(start.bytes);
            let end = next.map_or(self.offsets.end, |next| self.offsets.start + u64::from(next.bytes));
            let items_end = next.map_or(self.items.end, |next| self.items.start + u64::from(next.items));
            if let Some(last) = extents.last_mut().filter(|last| last.offsets.end == offset) {
                last.offsets.end = end;
                last.items.end = items_end;
                continue;
            }
            extents.push(Extent {
                offsets: offset..end,
                first_seq: self.first_seq + u64::from(start.frames),
                items: self.items.start + u64::from(start.items)..items_end,
                read_from: self.read_from.filter(|_| section == 0),
            });
        }
        extents
    }

    /// Returns the start of a section at this frame, if the current section is large enough and may have a successor.
    fn next_section(&self, offset: u64, frame: &Frame, bytes_min: u64) -> Option<SectionStart> {
        let distance = |to: u64, from: u64| u32::try_from(to.checked_sub(from)?).ok();
        let start = SectionStart {
            bytes: distance(offset, self.offsets.start)?,
            frames: distance(frame.seq, self.first_seq)?,
            items: distance(frame.items_before, self.items.start)?,
        };
        let bytes = start.bytes - self.sections.last().map_or(0, |last| last.bytes);
        (u64::from(bytes) >= bytes_min && self.sections.len() + 1 < SECTIONS).then_some(start)
    }

    #[inline]
    fn add_time(&mut self, at: u64) {
        let is_near =
            |(from, to): &&mut (u64, u64)| from.saturating_sub(NEAR_NS) <= at && at <= to.saturating_add(NEAR_NS);
        match self.times.iter_mut().find(is_near) {
            Some((from, to)) => {
                *from = at.min(*from);
                *to = at.max(*to);
            }
            None => self.add_interval(at),
        }
    }

    #[cold]
    fn add_interval(&mut self, at: u64) {
        self.times.push((at, at));
        self.times.sort_unstable();
        let gap = |second: &usize| self.times[*second].0.saturating_sub(self.times[second - 1].1);
        if let Some(second) = (1..self.times.len()).min_by_key(gap).filter(|_| self.times.len() > INTERVALS_MAX) {
            let (_, to) = self.times.remove(second);
            self.times[second - 1].1 = self.times[second - 1].1.max(to);
        }
    }
}

/// Returns the size of the blocks of a WAL.
pub(super) fn block_bytes(log: &Log) -> u64 {
    BLOCK_BYTES.min(log.segment_bytes().div_ceil(BLOCKS_MIN))
}

/// Adds the frames of a segment to its table.
pub(super) struct TableWriter {
    /// The finished blocks.
    table: Table,
    earlier_lines: SummaryWriter,
    builder: Builder,
    /// The offset of the segment's first block, and the size of its blocks.
    start: u64,
    block_bytes: u64,
}

impl TableWriter {
    /// Continues a table at the start of its last block, which may have grown. For `filters`, the table must be new.
    pub(super) fn new(log: &Log, mut table: Table, segment: &SegmentInfo, filters: Option<Detail>) -> TableWriter {
        let block = Block { sections: Vec::new(), ..table.blocks.pop().unwrap_or_default() };
        let block_bytes = block_bytes(log);
        let mut earlier_lines = SummaryWriter::default();
        earlier_lines.add_all(&table.summaries[0]);

        let builder = Builder {
            block,
            filters: filters.map(|detail| FilterWriter::new(block_bytes, detail)),
            summary: SummaryWriter::default(),
            senders: HashSet::new(),
            service: None,
            levels: 0,
            arena: Arena::default(),
            last_at: segment.begun_at,
        };
        TableWriter { table, earlier_lines, builder, start: segment.offsets.start, block_bytes }
    }

    /// Reads the rest of the segment from the disk, as far as it is synced.
    pub(super) fn read(
        &mut self,
        log: &Log,
        segment: &SegmentInfo,
        walker: &mut Walker,
        turn: &mut Turn<'_>,
    ) -> Result<std::io::Result<()>, Stopped> {
        let Block { offsets, first_seq, read_from, .. } = &self.builder.block;
        let mut reader = match log.read_segment(segment, offsets.start..segment.offsets.end) {
            Ok(reader) => reader,
            Err(error) => return Ok(Err(error)),
        };
        walker.seek(log, *read_from, *first_seq);

        while let Some(read) = reader.next() {
            let (offset, frame) = match read {
                Ok(read) => read,
                Err(error) => return Ok(Err(error)),
            };
            if reader.take_damage() {
                self.builder.add_damage();
            }
            if self.begin_frame(offset, &frame, walker.read_from()) {
                turn.pass()?;
            }
            if !walker.walk(log, &frame, &mut self.builder) {
                self.builder.add_damage();
            }
        }

        if reader.take_damage() {
            self.builder.add_damage();
        }
        Ok(Ok(()))
    }

    /// Prepares for the records of the next frame, and returns whether it begins a block. `read_from` is the result of
    /// [`Walker::read_from`] before the frame.
    pub(super) fn begin_frame(&mut self, offset: u64, frame: &Frame, read_from: Option<u64>) -> bool {
        let TableWriter { table, earlier_lines, builder, start, block_bytes } = self;
        builder.last_at = frame.appended_at;

        // A block ends at a multiple of the size, so that large frames cannot make the blocks too many.
        let number = |offset: u64| ((offset - *start) / *block_bytes).min(BLOCKS_MAX - 1);
        if number(offset) > number(builder.block.offsets.start) {
            let items = frame.items_before..frame.items_before;
            let next = Block { offsets: offset..offset, first_seq: frame.seq, items, read_from, ..Block::default() };
            builder.end_block(next, table);
            earlier_lines.add_all(&std::mem::take(&mut builder.summary).finish());
            return true;
        }

        if builder.filters.is_some()
            && read_from.is_none()
            && let Some(start) = builder.block.next_section(offset, frame, *block_bytes / SECTIONS as u64)
        {
            builder.block.sections.push(start);
            builder.levels = 0;
        }
        false
    }

    pub(super) fn builder(&mut self) -> &mut Builder {
        &mut self.builder
    }

    /// Returns a table of the finished blocks, which [`TableWriter::new`] can continue.
    pub(super) fn finished_blocks(&self) -> Table {
        let Block { offsets, first_seq, items, read_from, .. } = self.builder.block.clone();
        let mut blocks = self.table.blocks.clone();
        blocks.push(Block { offsets, first_seq, items, read_from, ..Block::default() });
        Table { blocks, read_from, summaries: [self.earlier_lines.clone().finish(), Summary::default()] }
    }

    /// Ends the last block. All frames of `segment` must have been added, and `read_from` is that after the last.
    pub(super) fn finish(self, segment: &SegmentInfo, read_from: Option<u64>) -> (Table, Option<FilterWriter>) {
        let TableWriter { mut table, earlier_lines, mut builder, .. } = self;
        let offset = segment.offsets.end;
        let items = segment.items.end;
        builder.end_block(Block { offsets: offset..offset, items: items..items, ..Block::default() }, &mut table);
        let summaries = [earlier_lines.finish(), builder.summary.finish()];
        (Table { read_from, summaries, ..table }, builder.filters)
    }
}

/// Adds records to the current block.
pub(super) struct Builder {
    block: Block,
    filters: Option<FilterWriter>,
    summary: SummaryWriter,
    /// The senders whose values are in the filters of the block. They are kept, so that no other has their address.
    senders: HashSet<SameSender>,
    arena: Arena,
    /// The service of the current sender, and a bit for each level that has been entered for it in this section.
    service: Option<Arc<str>>,
    levels: u8,
    /// The time of the latest frame.
    last_at: u64,
}

/// Compares senders by their address.
struct SameSender(Arc<Sender>);

impl PartialEq for SameSender {
    fn eq(&self, other: &SameSender) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SameSender {}

impl std::hash::Hash for SameSender {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        Arc::as_ptr(&self.0).hash(state);
    }
}

impl Builder {
    /// Unreadable records have no times of their own, so the time of a frame near them is used.
    pub(super) fn add_damage(&mut self) {
        self.block.is_damaged = true;
        self.block.add_time(self.last_at);
    }

    fn end_block(&mut self, next: Block, table: &mut Table) {
        self.block.offsets.end = next.offsets.start;
        self.block.items.end = next.items.start;
        if let Some(filters) = &mut self.filters {
            filters.end_block();
        }
        self.block.times.shrink_to_fit();
        self.block.sections.shrink_to_fit();
        table.blocks.push(std::mem::replace(&mut self.block, next));
        self.service = None;
        self.senders.clear();
    }
}

/// Returns the filters if they hold texts.
fn with_texts(filters: &mut Option<FilterWriter>) -> Option<&mut FilterWriter> {
    filters.as_mut().filter(|filters| filters.layout.detail() == Detail::Texts)
}

impl Visitor for Builder {
    fn times_may_change(&mut self, boot: u64) {
        self.block.unset_boot = Some(boot);
    }

    fn request(&mut self, _: RequestKind, raw: &[u8]) -> bool {
        if let Some(filters) = with_texts(&mut self.filters) {
            filters.add_words(raw);
        }
        true
    }

    fn sender(&mut self, sender: &Arc<Sender>) -> bool {
        let is_other_service = self.service.as_ref() != Some(&sender.service);
        if is_other_service {
            self.summary.begin_service(&sender.service);
            self.service = Some(sender.service.clone());
            self.levels = 0;
        }

        let Some(filters) = &mut self.filters else { return true };
        if !self.senders.insert(SameSender(sender.clone())) {
            return true;
        }
        filters.add_key(FilterKey::Namespace(&sender.namespace));
        filters.add_key(FilterKey::Pod(&sender.pod));

        if let Some(filters) = with_texts(&mut self.filters) {
            // These values may come from the metadata of a pod or from the configuration instead of the request.
            sender.any_text(&mut |text| {
                filters.add_words(text);
                filters.add_tokens(text);
                false
            });
        }
        true
    }

    #[inline]
    fn record(&mut self, sender: &Arc<Sender>, _: u64, head: Head<'_>) {
        self.add_keys(sender, &head, head.level());
        if with_texts(&mut self.filters).is_some() {
            self.add_texts(sender, &head);
        }
    }
}

impl Builder {
    /// Adds all of a record but its texts.
    #[inline]
    pub(super) fn add_keys(&mut self, sender: &Sender, head: &Head<'_>, level: &str) {
        self.block.add_time(head.at);
        self.block.longest_ns = self.block.longest_ns.max(head.end - head.at);

        let level_number = level_number(level);
        if let Content::Line(_) = head.content {
            self.summary.add(head.at, level_number);
        }

        let Some(filters) = &mut self.filters else { return };
        if head.trace_id != [0; 16] {
            filters.add_key(FilterKey::Trace(&head.trace_id));
        }
        if self.levels & 1 << level_number == 0 {
            self.levels |= 1 << level_number;
            let service = Some(&*sender.service);
            for (service, level) in [(service, Some(level)), (service, None), (None, Some(level))] {
                filters.add_section_key(SectionKey::new(service, level), self.block.sections.len());
            }
        }
    }

    #[inline(never)]
    fn add_texts(&mut self, sender: &Sender, head: &Head<'_>) {
        let Some(filters) = &mut self.filters else { return };
        match head.content {
            Content::Line(OwnPart::Otlp(record, _)) if filters.add_log_record(record.bytes()).is_some() => return,
            Content::Line(OwnPart::File(line)) => {
                for text in &[&*line.text, line.labels.as_bytes(), line.metadata.as_bytes()] {
                    filters.add_words(text);
                }
                filters.add_without_colours(&line.text);
            }
            _ => {}
        }

        // The bytes around a value may be digits, so numbers are taken from the texts that a search sees.
        let mut add_tokens = |text: &[u8]| {
            filters.add_tokens(text);
            false
        };
        self.arena.reset();
        let signal = if let Content::Line(_) = head.content { Signal::Logs } else { Signal::Traces };
        head.with_record(sender, |record| record.any_text(signal, &self.arena, &mut add_tokens));
    }
}
