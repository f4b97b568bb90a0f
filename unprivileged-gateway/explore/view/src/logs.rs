//! The last minutes of log lines, and queries over them.
//!
//! A query scans a snapshot without an index, which takes tens of milliseconds for 64 MiB.

use crate::instance::PodFilter;
use crate::log_line::{Chunk, Line, LineGroup, shown_bytes};
use crate::patterns::PatternFilter;
use crate::search::Search;
use crate::search::line::LineRecord;
use api::{AroundResponse, CoveredRange, LogFacets, LogHistogram, LogLine, LogsResponse};
use model::signal::Signal;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of lines in a response.
pub const LINES_MAX: usize = 1000;
/// The approximate maximum size of the lines in a response.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The maximum number of distinct values per facet.
const FACET_VALUES_MAX: usize = 200;
/// The number of columns in the histogram.
const COLUMNS: u64 = 90;

/// Selects log lines. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct LogFilter {
    /// See [`expression::query`].
    pub q: String,
    /// A line must have one of these levels. An empty list matches all.
    pub levels: Vec<String>,
    pub services: Vec<String>,
    pub place: PodFilter,
    /// A hexadecimal trace id. An empty string matches all.
    pub trace_id: String,
    /// Label or metadata names with their exact values. All must match.
    pub pairs: Vec<(String, String)>,
    pub pattern: Option<PatternFilter>,
    /// The inclusive range of the lines' own timestamps, in Unix milliseconds.
    pub from_ms: Option<u64>,
    pub to_ms: Option<u64>,
}

impl LogFilter {
    /// Whether only the service, the level and the time of a line decide.
    pub(super) fn needs_no_content(&self) -> bool {
        let LogFilter { q, trace_id, pairs, pattern, place, .. } = self;
        q.trim().is_empty() && trace_id.is_empty() && pairs.is_empty() && pattern.is_none() && place.is_empty()
    }

    pub(super) fn has_service(&self, service: &str) -> bool {
        self.services.is_empty() || self.services.iter().any(|wanted| wanted == service)
    }
}

#[derive(Clone, Debug, Default)]
pub struct LogQuery {
    pub filter: LogFilter,
    /// The number of lines to return, capped at [`LINES_MAX`].
    pub limit: usize,
    /// If set, only lines that arrived before this one are returned.
    pub before: Option<LineId>,
}

/// Identifies a line by its frame and its index. It is printed as 24 hex digits, so text order is arrival order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LineId {
    seq: u64,
    index: u32,
}

impl LineId {
    /// Parses the output of [`LineId::to_text`], and returns `None` for anything else.
    pub fn parse(text: &str) -> Option<LineId> {
        if text.len() != 24 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let (seq, index) = text.split_at(16);
        Some(LineId { seq: u64::from_str_radix(seq, 16).ok()?, index: u32::from_str_radix(index, 16).ok()? })
    }

    pub(super) fn new(seq: u64, index: u32) -> LineId {
        LineId { seq, index }
    }

    pub(super) fn to_text(self) -> String {
        format!("{:016x}{:08x}", self.seq, self.index)
    }
}

#[derive(Default)]
pub(super) struct Logs {
    pub(super) chunks: VecDeque<Arc<Chunk>>,
    pub(super) bytes: usize,
    pub(super) lines: u64,
    pub(super) seen: u64,
    pub(super) evicted: u64,
    pub(super) last_seq: Option<u64>,
}

impl Logs {
    pub(super) fn push(&mut self, chunk: Arc<Chunk>) {
        self.bytes += chunk.bytes;
        self.lines += chunk.lines.len() as u64;
        self.seen += chunk.lines.len() as u64;
        self.chunks.push_back(chunk);
    }

    /// Removes the oldest chunk; returns its number of lines.
    pub(super) fn pop(&mut self) -> u64 {
        let Some(chunk) = self.chunks.pop_front() else { return 0 };
        self.bytes -= chunk.bytes;
        self.lines -= chunk.lines.len() as u64;
        chunk.lines.len() as u64
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.chunks.front().map(|chunk| chunk.received_at)
    }

    pub(super) fn snapshot(&self) -> (VecDeque<Arc<Chunk>>, CoveredRange) {
        (self.chunks.clone(), self.covers())
    }

    pub(super) fn covers(&self) -> CoveredRange {
        let ms = |chunk: Option<&Arc<Chunk>>| chunk.map_or(0, |chunk| chunk.received_at / 1_000_000);
        CoveredRange { from_ms: ms(self.chunks.front()), to_ms: ms(self.chunks.back()), evicted: self.evicted }
    }
}

/// A filter that is prepared for matching many lines.
pub(super) struct CompiledFilter {
    filter: LogFilter,
    pub(super) search: Search,
    trace_id: Option<[u8; 16]>,
    from: u64,
    to: u64,
}

impl CompiledFilter {
    pub(super) fn new(filter: &LogFilter) -> CompiledFilter {
        let ns = |ms: u64| ms.saturating_mul(1_000_000);
        CompiledFilter {
            filter: filter.clone(),
            search: Search::new(&filter.q, Signal::Logs),
            trace_id: crate::text_search::trace_id(&filter.trace_id),
            from: filter.from_ms.map_or(0, ns),
            to: filter.to_ms.map_or(u64::MAX, |ms| ns(ms).saturating_add(999_999)),
        }
    }

    fn in_time(&self, line: &Line) -> bool {
        (self.from..=self.to).contains(&line.at)
    }

    pub(super) fn has_level(&self, level: impl Fn() -> &'static str) -> bool {
        self.filter.levels.is_empty() || self.filter.levels.iter().any(|wanted| wanted == level())
    }

    /// Applies all conditions except those on the time, the level, the service and the pod.
    pub(super) fn matches_content(&self, line: &LineRecord<'_>, trace_id: [u8; 16]) -> bool {
        let LogFilter { pairs, pattern, .. } = &self.filter;
        (self.filter.trace_id.is_empty() || self.trace_id == Some(trace_id))
            && pairs.iter().all(|(name, value)| line.has_label(name, value))
            && self.search.query.matches(line)
            && pattern.as_ref().is_none_or(|pattern| pattern.matches(line))
    }

    pub(super) fn passes(&self, group: &LineGroup, line: &Line) -> bool {
        self.in_time(line)
            && self.has_level(|| line.level)
            && self.filter.has_service(&group.service)
            && (self.filter.place.is_empty() || self.filter.place.has(group.pod()))
            && self.matches_content(&LineRecord::held(group, line), line.trace_id)
    }
}

pub(super) fn shown(chunk: &Chunk, index: usize) -> Option<LogLine> {
    Some(shown_line(&chunk.group, chunk.lines.get(index)?, id_of(chunk, index).to_text()))
}

pub(super) fn shown_line(group: &LineGroup, line: &Line, id: String) -> LogLine {
    let mut metadata = group.metadata.clone();
    metadata.extend(line.metadata.iter().cloned());
    LogLine {
        id,
        ts_ns: line.at.to_string(),
        level: line.level.to_string(),
        service: group.service.clone(),
        line: line.line.to_string(),
        labels: group.labels.clone(),
        metadata,
        trace_id: line.trace_hex(),
        span_id: line.span_hex(),
        is_context: false,
    }
}

fn id_of(chunk: &Chunk, index: usize) -> LineId {
    let index = u32::try_from(index).unwrap_or(u32::MAX);
    LineId { seq: chunk.place.number, index: chunk.first_index.saturating_add(index) }
}

/// Searches a snapshot of the buffer. It takes milliseconds per MiB, so call it where blocking is allowed.
pub(super) fn search(chunks: &VecDeque<Arc<Chunk>>, covers: CoveredRange, query: &LogQuery) -> LogsResponse {
    let compiled = CompiledFilter::new(&query.filter);
    let mut response = LogsResponse {
        covers,
        total: 0,
        matched: 0,
        facets: LogFacets::default(),
        histogram: empty_histogram(chunks, &query.filter, covers),
        lines: Vec::new(),
    };
    let mut bytes = 0;
    for chunk in chunks.iter().rev() {
        let is_in_place = query.filter.place.has(chunk.group.pod());
        let service = query.filter.has_service(&chunk.group.service);
        for (index, line) in chunk.lines.iter().enumerate().rev() {
            if !compiled.in_time(line) {
                continue;
            }
            response.total += 1;
            let level = compiled.has_level(|| line.level);
            if !(level || service)
                || !is_in_place
                || !compiled.matches_content(&LineRecord::held(&chunk.group, line), line.trace_id)
            {
                continue;
            }
            if service {
                count(&mut response.facets.level, line.level);
            }
            if level {
                count(&mut response.facets.service, &chunk.group.service);
            }
            if !(level && service) {
                continue;
            }
            response.matched += 1;
            add_line(&mut response.histogram, line.level, line.at);
            let wanted = query.before.is_none_or(|before| id_of(chunk, index) < before);
            if wanted && response.lines.len() < query.limit.min(LINES_MAX) && bytes < RESPONSE_BYTES_MAX {
                bytes += shown_bytes(&chunk.group, line);
                response.lines.extend(shown(chunk, index));
            }
        }
    }
    response
}

/// Returns the lines in order of arrival, which for a file is the order in which they were written.
pub(super) fn around(chunks: &VecDeque<Arc<Chunk>>, id: LineId, count: usize) -> Option<AroundResponse> {
    let has_line = |chunk: &&Arc<Chunk>| (id_of(chunk, 0)..id_of(chunk, chunk.lines.len())).contains(&id);
    let origin = chunks.iter().find(has_line)?.group.origin();
    let own = chunks.iter().filter(|chunk| chunk.group.origin() == origin);
    let lines: Vec<_> = own.flat_map(|chunk| (0..chunk.lines.len()).map(move |index| (chunk, index))).collect();
    let at = lines.iter().position(|(chunk, index)| id_of(chunk, *index) == id)?;
    let mut first = at;
    let mut end = at + 1;
    let mut bytes = 0;
    while bytes < RESPONSE_BYTES_MAX && (at - first).max(end - at - 1) < count.min(LINES_MAX / 2) {
        let wider = (first.saturating_sub(1), lines.len().min(end + 1));
        if wider == (first, end) {
            break;
        }
        let added = lines[wider.0..first].iter().chain(&lines[end..wider.1]);
        bytes += added.map(|(chunk, index)| shown_bytes(&chunk.group, &chunk.lines[*index])).sum::<usize>();
        (first, end) = wider;
    }
    let shown = |(chunk, index): &(&Arc<Chunk>, usize)| {
        Some(LogLine { is_context: id_of(chunk, *index) != id, ..shown(chunk, *index)? })
    };
    let has_earlier = first > 0;
    let has_later = end < lines.len();
    Some(AroundResponse { lines: lines[first..end].iter().filter_map(shown).collect(), has_earlier, has_later })
}

fn count(facet: &mut BTreeMap<String, u64>, value: &str) {
    if let Some(count) = facet.get_mut(value) {
        *count += 1;
    } else if facet.len() < FACET_VALUES_MAX {
        facet.insert(value.to_owned(), 1);
    }
}

/// Returns an empty histogram over the requested time range, which defaults to the range of the view.
fn empty_histogram(chunks: &VecDeque<Arc<Chunk>>, filter: &LogFilter, covers: CoveredRange) -> LogHistogram {
    if chunks.is_empty() {
        return LogHistogram { step_ms: 1000, ..LogHistogram::default() };
    }
    let from = filter.from_ms.unwrap_or(covers.from_ms).max(covers.from_ms.saturating_sub(crate::DAY_MS));
    let to = filter.to_ms.unwrap_or(covers.to_ms).min(covers.to_ms.saturating_add(crate::DAY_MS)).max(from);
    const STEPS_MS: [u64; 9] = [1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 300_000, 900_000, 3_600_000];
    let step_ms = STEPS_MS.into_iter().find(|step| (to - from) / step < COLUMNS).unwrap_or(STEPS_MS[8]);
    LogHistogram { t0_ms: from / step_ms * step_ms, step_ms, levels: BTreeMap::new() }
}

fn add_line(histogram: &mut LogHistogram, level: &str, at: u64) {
    let Some(since) = (at / 1_000_000).checked_sub(histogram.t0_ms) else { return };
    let column = since / histogram.step_ms.max(1);
    if column > COLUMNS {
        return;
    }
    if !histogram.levels.contains_key(level) {
        if histogram.levels.len() >= FACET_VALUES_MAX {
            return;
        }
        histogram.levels.insert(level.to_owned(), vec![0; COLUMNS as usize + 1]);
    }
    if let Some(count) = histogram.levels.get_mut(level).and_then(|counts| counts.get_mut(column as usize)) {
        *count += 1;
    }
}
