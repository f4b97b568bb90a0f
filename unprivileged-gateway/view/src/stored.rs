//! Paginated queries of this node's WAL in order of arrival, by which a client can follow new records.
//!
//! Unlike [`crate::disk`], they use no index: the start is found by binary search, and a frame is decoded only if its
//! bytes can match. A query keeps one batch and one page in memory. It never holds back deletion, and counts the
//! records that are deleted or damaged. Limitation: only frames received from [`EARLY_MS`] before the requested range
//! to [`LATE_MS`] after it are searched.

use crate::logs::{self, CompiledFilter};
use crate::profiles::Window;
use crate::reader::is_time_profile;
use crate::search::Search;
use crate::seek::first_since;
use crate::value::LINE_BYTES_MAX;
use crate::{LogFilter, MergedProfile, ProfileQuery, TraceQuery, log_line, span, text_search, traces};
use api::{LogLine, StoredPage};
use config::Config;
use model::envelope::FrameKind;
use model::sort::CompactSort;
use store::frame_codec;
use store::reader::BATCH_BYTES;
use store::reader::file_lines::{self, Chunk};
use store::release::is_copy;
use wal::{Frame, Log, MergedItem, MergedReader};

const EARLY_MS: u64 = 60_000;
const LATE_MS: u64 = 3_600_000;
/// A page ends after this many bytes of results, or after `READ_BYTES` of frames have been read.
const PAGE_BYTES: usize = 2 << 20;
const READ_BYTES: u64 = 128 << 20;

pub type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// Where a query continues, in each shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor(Vec<Position>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    /// The frame in which the oldest unfinished line begins.
    read_from: u64,
    seq: u64,
    /// The number of matches in frame `seq` that earlier pages returned.
    returned: u64,
}

impl From<Cursor> for String {
    fn from(cursor: Cursor) -> String {
        let text = |at: &Position| format!("{}.{}.{}", at.read_from, at.seq, at.returned);
        cursor.0.iter().map(text).collect::<Vec<_>>().join("-")
    }
}

impl std::str::FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Cursor, ()> {
        let position = |text: &str| match text.split('.').map(str::parse).collect::<Vec<_>>()[..] {
            [Ok(read_from), Ok(seq), Ok(returned)] => Ok(Position { read_from, seq, returned }),
            _ => Err(()),
        };
        text.split('-').map(position).collect::<Result<_, _>>().map(Cursor)
    }
}

/// A page that is being filled. The first five fields become a [`StoredPage`].
struct Page<T> {
    records: Vec<T>,
    next: Cursor,
    has_more: bool,
    unreadable: u64,
    held_since_ms: Option<u64>,
    bytes: usize,
    /// The shard of the current frame.
    shard: usize,
    matches: u64,
}

impl<T: Default> Page<T> {
    fn finish(self) -> StoredPage<T> {
        let Page { records, next, has_more, unreadable, held_since_ms, .. } = self;
        StoredPage { records, next: next.into(), has_more, unreadable, held_since_ms }
    }

    fn offer(&mut self, seq: u64, bytes: impl FnOnce() -> usize, record: impl FnOnce() -> Option<T>) {
        self.matches += 1;
        let next = &mut self.next.0[self.shard];
        if seq == next.seq && self.matches > next.returned && self.bytes < PAGE_BYTES {
            self.records.extend(record());
            next.returned = self.matches;
            self.bytes += bytes();
        }
    }

    /// Returns false once this page is full and a further match has shown that the next page begins in this frame.
    fn wants_more(&self) -> bool {
        self.bytes < PAGE_BYTES || self.matches <= self.next.0[self.shard].returned
    }

    /// Returns an empty page that continues at `cursor`, or else begins at `from_ms`.
    fn begin(shards: &[Log], from_ms: Option<u64>, cursor: Option<Cursor>) -> Result<Page<T>, ReadError> {
        let mut next = cursor.unwrap_or_default();
        let mut held_since_ms = None;
        if next.0.is_empty() {
            for log in shards {
                let seq = first_since(log, from_ms.unwrap_or(0).saturating_sub(EARLY_MS).saturating_mul(1_000_000));
                next.0.push(Position { read_from: seq, seq, returned: 0 });
                if seq > 1 && seq == log.stats().oldest_seq {
                    let oldest_ms = log.reader(seq).read(1)?.frames.first().map(|frame| frame.appended_at / 1_000_000);
                    held_since_ms = held_since_ms.max(oldest_ms.filter(|_| oldest_ms > from_ms));
                }
            }
        }
        // A restart may have added shards since the cursor was issued.
        next.0.resize(shards.len(), Position::default());
        let records = Vec::new();
        Ok(Page { records, next, has_more: false, unreadable: 0, held_since_ms, bytes: 0, shard: 0, matches: 0 })
    }

    /// Reads one page. `visit` offers a frame's matches, and returns the first frame of its shard that it still needs.
    fn read(
        shards: &[Log],
        from_ms: Option<u64>,
        to_ms: Option<u64>,
        cursor: Option<Cursor>,
        mut visit: impl FnMut(&Frame, &mut Page<T>) -> Result<Option<u64>, ReadError>,
    ) -> Result<Page<T>, ReadError> {
        let mut page = Page::begin(shards, from_ms, cursor)?;
        let mut read = 0;
        let mut reader: MergedReader =
            shards.iter().zip(&page.next.0).map(|(log, at)| log.reader(at.read_from)).collect();
        loop {
            let items = reader.read(BATCH_BYTES)?;
            if items.is_empty() {
                return Ok(page);
            }
            for (shard, item) in items {
                let next = &mut page.next.0[shard];
                let frame = match item {
                    MergedItem::Frame(frame) if is_copy(&frame) => continue,
                    MergedItem::Frame(frame) => frame,
                    MergedItem::Skipped(gap) => {
                        page.unreadable += if gap.to > next.seq { gap.items } else { 0 };
                        continue;
                    }
                };
                if to_ms.is_some_and(|to| frame.appended_at / 1_000_000 > to.saturating_add(LATE_MS)) {
                    return Ok(page);
                }
                let is_new = frame.seq >= next.seq;
                let read_from = next.read_from;
                if frame.seq > next.seq {
                    next.seq = frame.seq;
                    next.returned = 0;
                }
                page.shard = shard;
                page.matches = 0;
                let needed = visit(&frame, &mut page).unwrap_or_else(|_| {
                    page.unreadable += if is_new { frame.items.into() } else { 0 };
                    Some(read_from)
                });
                let next = &mut page.next.0[shard];
                let seq = frame.seq + 1;
                if is_new && next.returned >= page.matches {
                    *next = Position { read_from: needed.unwrap_or(seq), seq, returned: 0 };
                    read += u64::from(frame.raw_len);
                }
                if page.bytes >= PAGE_BYTES || read >= READ_BYTES {
                    return Ok(Page { has_more: true, ..page });
                }
            }
        }
    }
}

/// Returns one page of matching lines, sorted by time. `with_context` adds the other lines of the services and the time
/// range, from which the caller picks those near a match.
pub fn lines(
    shards: &[Log],
    config: &Config,
    filter: &LogFilter,
    with_context: bool,
    cursor: Option<Cursor>,
) -> Result<StoredPage<LogLine>, ReadError> {
    let LogFilter { services, from_ms, to_ms, .. } = filter.clone();
    let context = LogFilter { services, from_ms, to_ms, ..LogFilter::default() };
    let wanted = CompiledFilter::new(filter);
    let compiled = CompiledFilter::new(if with_context { &context } else { filter });
    let labels = file_lines::labels(config);
    let mut assembler = file_lines::assembler(file_lines::open_line_bytes(config), LINE_BYTES_MAX);
    let mut page = Page::read(shards, filter.from_ms, filter.to_ms, cursor, |frame, page| {
        // Files are in the first shard. The shard's number keeps the ids of lines unique.
        let has_files = page.shard == 0;
        let number = (page.shard as u64) << 56 | frame.seq;
        let mut offer = |chunk: log_line::Chunk| {
            for (at, line) in chunk.lines.iter().enumerate().filter(|(_, line)| compiled.passes(&chunk.group, line)) {
                let is_context = with_context && !wanted.passes(&chunk.group, line);
                let shown = || Some(LogLine { is_context, ..logs::shown(&chunk, at)? });
                page.offer(frame.seq, || log_line::shown_bytes(&chunk.group, line), shown);
            }
            page.wants_more()
        };
        let chunk = Chunk::read(frame)?;
        let mut index = 0;
        if has_files {
            chunk.walk(&mut assembler, &mut None, &mut |line| {
                let is_service = line.source.service().is_none_or(|service| filter.has_service(service));
                if is_service
                    && (line.has_fields() || compiled.may_be_in(&line.text))
                    && compiled.has_level(|| log_line::file_level(&line))
                {
                    let received_at = chunk.decoded.intake_meta.received_at;
                    for lines in log_line::of_files(number, index, received_at, &[line], &labels, 0) {
                        offer(lines);
                    }
                }
                index += 1;
                true
            });
        }
        if let Some(raw) = chunk.otlp().filter(|raw| compiled.may_be_in(raw)) {
            log_line::decode(number, &chunk.decoded.intake_meta, raw, 0, &mut offer)?;
        }
        Ok(assembler.first_needed_frame().filter(|_| has_files))
    })?;
    page.records.compact_sort_by_key(|line| line.ts_ns.parse::<u64>().ok());
    Ok(page.finish())
}

/// Returns one page of the spans of `trace_id`. Without an id, it returns those that the query lists.
pub fn spans(
    shards: &[Log],
    query: &TraceQuery,
    trace_id: &str,
    cursor: Option<Cursor>,
) -> Result<StoredPage<api::Span>, ReadError> {
    let search = Search::new(&query.q);
    let id = text_search::trace_id(trace_id);
    Page::read(shards, query.from_ms, query.to_ms, cursor, |frame, page| {
        let decoded = frame_codec::open(frame)?;
        if decoded.kind == FrameKind::OtlpTraces
            && id.is_none_or(|id| memchr::memmem::find(&decoded.raw, &id).is_some())
        {
            let is_wanted = |span: &&span::HeldSpan| {
                if trace_id.is_empty() { query.lists(span, &search) } else { id == Some(span.trace_id) }
            };
            span::decode(&decoded.intake_meta, &decoded.raw, &mut |spans| {
                for span in spans.iter().filter(is_wanted) {
                    page.offer(frame.seq, || span::shown_bytes(span), || Some(traces::shown(span)));
                }
                page.wants_more()
            })?;
        }
        Ok(None)
    })
    .map(Page::finish)
}

pub fn profile(shards: &[Log], query: &ProfileQuery) -> Result<MergedProfile, ReadError> {
    let mut merged = MergedProfile::default();
    let mut cursor = None;
    loop {
        let page = Page::<()>::read(shards, query.from_ms, query.to_ms, cursor, |frame, _| {
            let decoded = frame_codec::open(frame)?;
            if decoded.kind == FrameKind::Pprof && is_time_profile(&decoded.intake_meta) {
                let window = Window::read(&decoded.intake_meta, &decoded.raw)?;
                if window.is_within(query) {
                    merged.add(&window, query);
                }
            }
            Ok(None)
        })?;
        if !page.has_more {
            return Ok(merged);
        }
        cursor = Some(page.next);
    }
}
