//! Queries over everything that the WAL holds, a page at a time.
//!
//! There is no index: the time is found by binary search, and a frame is decoded only if its bytes can match. Memory is one batch and one page. A query
//! never holds back deletion; what is deleted or damaged under it is counted. Limitation: a record is looked for only in what arrived from
//! [`EARLY_MS`] before the requested time to [`LATE_MS`] after it.

use crate::logs::{self, CompiledFilter};
use crate::profiles::Window;
use crate::reader::{first_since, is_of_time};
use crate::search::Search;
use crate::{
    LogFilter, MergedProfile, ProfileQuery, ShownLine, ShownSpan, TraceQuery, log_line, span, text_search, traces,
};
use config::Config;
use model::envelope::Kind;
use serde::Serialize;
use store::frame_codec;
use store::reader::cursor_tracker::BATCH_BYTES;
use store::reader::file_lines::{self, Chunk};
use wal::{Frame, Log};

const EARLY_MS: u64 = 60_000;
const LATE_MS: u64 = 3_600_000;
/// A page ends after so many bytes of records, or of frames that were read for it.
const PAGE_BYTES: usize = 2 << 20;
const READ_BYTES: u64 = 128 << 20;

pub type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// Where a query continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(into = "String")]
pub struct Cursor {
    /// The frame in which the oldest unfinished line begins.
    read_from: u64,
    seq: u64,
    /// Matches of that frame that earlier pages had.
    returned: u64,
}

impl From<Cursor> for String {
    fn from(cursor: Cursor) -> String {
        format!("{}.{}.{}", cursor.read_from, cursor.seq, cursor.returned)
    }
}

impl std::str::FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Cursor, ()> {
        match text.split('.').map(str::parse).collect::<Vec<_>>()[..] {
            [Ok(read_from), Ok(seq), Ok(returned)] => Ok(Cursor { read_from, seq, returned }),
            _ => Err(()),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Page<T> {
    pub records: Vec<T>,
    pub next: Cursor,
    /// False: `next` gives only what arrives from now on.
    pub has_more: bool,
    /// Records that were deleted during the query, or are damaged.
    pub unreadable: u64,
    /// On the first page, if the requested time begins before the oldest record that is left.
    pub held_since_ms: Option<u64>,
    #[serde(skip)]
    bytes: usize,
    /// Of the current frame.
    #[serde(skip)]
    matches: u64,
}

impl<T> Page<T> {
    fn offer(&mut self, seq: u64, bytes: usize, record: impl FnOnce() -> Option<T>) {
        self.matches += 1;
        if seq == self.next.seq && self.matches > self.next.returned && self.bytes < PAGE_BYTES {
            self.records.extend(record());
            (self.next.returned, self.bytes) = (self.matches, self.bytes + bytes);
        }
    }

    /// `visit` offers a frame's matches, and returns the first frame that it would need again.
    fn read(
        log: &Log,
        (from_ms, to_ms): (Option<u64>, Option<u64>),
        cursor: Option<Cursor>,
        mut visit: impl FnMut(&Frame, &mut Page<T>) -> Result<Option<u64>, ReadError>,
    ) -> Result<Page<T>, ReadError> {
        let next = cursor.unwrap_or_else(|| {
            let seq = first_since(log, from_ms.unwrap_or(0).saturating_sub(EARLY_MS).saturating_mul(1_000_000));
            Cursor { read_from: seq, seq, returned: 0 }
        });
        let mut page = Page {
            records: Vec::new(),
            next,
            has_more: false,
            unreadable: 0,
            held_since_ms: None,
            bytes: 0,
            matches: 0,
        };
        let mut is_at_oldest = cursor.is_none() && next.seq > 1 && next.seq == log.stats().oldest_seq;
        let (mut reader, mut read) = (log.reader(next.read_from), 0);
        loop {
            let batch = reader.read(BATCH_BYTES)?;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return Ok(page);
            }
            page.unreadable += batch.skipped.iter().filter(|gap| gap.to > next.seq).map(|gap| gap.items).sum::<u64>();
            for frame in &batch.frames {
                let (at_ms, is_new) = (frame.appended_at / 1_000_000, frame.seq >= page.next.seq);
                if std::mem::take(&mut is_at_oldest) && Some(at_ms) > from_ms {
                    page.held_since_ms = Some(at_ms);
                }
                if to_ms.is_some_and(|to| at_ms > to.saturating_add(LATE_MS)) {
                    return Ok(page);
                }
                if frame.seq > page.next.seq {
                    (page.next.seq, page.next.returned) = (frame.seq, 0);
                }
                page.matches = 0;
                let needed = visit(frame, &mut page).unwrap_or_else(|_| {
                    page.unreadable += if is_new { frame.items.into() } else { 0 };
                    Some(page.next.read_from)
                });
                if is_new && page.next.returned >= page.matches {
                    page.next = Cursor { read_from: needed.unwrap_or(frame.seq + 1), seq: frame.seq + 1, returned: 0 };
                    read += u64::from(frame.raw_len);
                }
                if page.bytes >= PAGE_BYTES || read >= READ_BYTES {
                    return Ok(Page { has_more: true, ..page });
                }
            }
        }
    }
}

/// The lines of a page are in the order of their time.
pub fn lines(
    log: &Log,
    config: &Config,
    filter: &LogFilter,
    cursor: Option<Cursor>,
) -> Result<Page<ShownLine>, ReadError> {
    let (compiled, labels) = (CompiledFilter::new(filter), file_lines::labels(config));
    let mut joiner = file_lines::joiner(config, log_line::LINE_BYTES_MAX);
    let mut page = Page::read(log, (filter.from_ms, filter.to_ms), cursor, |frame, page| {
        let mut offer = |chunks: Vec<log_line::Chunk>| {
            for chunk in chunks {
                for (at, line) in chunk.lines.iter().enumerate().filter(|(_, line)| compiled.passes(&chunk.group, line))
                {
                    page.offer(frame.seq, log_line::group_bytes(&chunk.group) + log_line::line_bytes(line), || {
                        logs::shown(&chunk, at)
                    });
                }
            }
        };
        let (chunk, mut index) = (Chunk::read(frame)?, 0);
        chunk.walk(&mut joiner, &mut None, &mut |line| {
            let is_service = line.source.service().is_none_or(|service| filter.has_service(service));
            if is_service && compiled.may_be_in(&line.text) && compiled.has_level(|| log_line::file_level(&line.text)) {
                offer(log_line::of_files((frame.seq, index), chunk.intake_meta.received_at, &[line], &labels, 0));
            }
            index += 1;
            true
        });
        if let Some(raw) = chunk.otlp().filter(|raw| compiled.may_be_in(raw)) {
            offer(log_line::decode(frame.seq, &chunk.intake_meta, raw, 0)?);
        }
        Ok(joiner.first_needed_frame())
    })?;
    page.records.sort_by_cached_key(|line| line.ts_ns.parse::<u64>().ok());
    Ok(page)
}

/// All spans of `trace_id`. Without one: the spans that match a search or have failed, if the query has such a filter, and else the requests.
pub fn spans(
    log: &Log,
    query: &TraceQuery,
    trace_id: &str,
    cursor: Option<Cursor>,
) -> Result<Page<ShownSpan>, ReadError> {
    let (search, id) = (Search::new(&query.q), text_search::trace_id(trace_id));
    let is_listed = |span: &span::HeldSpan| {
        let is_first = if query.service.is_empty() { span.parent_id.is_empty() } else { span.is_request() };
        (if query.failed { span.status == "error" } else { is_first || !search.is_empty() })
            && (query.service.is_empty() || *query.service == *span.origin.service)
            && query.overlaps(span.start, span.end)
            && (span.end - span.start) as f64 >= query.min_ms * 1e6
            && search.matches(span)
    };
    Page::read(log, (query.from_ms, query.to_ms), cursor, |frame, page| {
        let decoded = frame_codec::open(frame)?;
        if decoded.kind == Kind::OtlpTraces && id.is_none_or(|id| memchr::memmem::find(&decoded.raw, &id).is_some()) {
            let spans = span::decode(&decoded.intake_meta, &decoded.raw)?;
            for span in spans
                .iter()
                .filter(|span| if trace_id.is_empty() { is_listed(span) } else { id == Some(span.trace_id) })
            {
                page.offer(frame.seq, span.bytes() + span::origin_bytes(&span.origin), || Some(traces::shown(span)));
            }
        }
        Ok(None)
    })
}

pub fn profile(log: &Log, query: &ProfileQuery) -> Result<MergedProfile, ReadError> {
    let (mut merged, mut cursor) = (MergedProfile::default(), None);
    loop {
        let page = Page::<()>::read(log, (query.from_ms, query.to_ms), cursor, |frame, _| {
            let decoded = frame_codec::open(frame)?;
            if decoded.kind == Kind::Pprof && is_of_time(&decoded.intake_meta) {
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
