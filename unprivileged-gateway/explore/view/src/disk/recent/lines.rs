//! Answers the local view's queries of log lines. Each reads the recent frames, so call it where blocking is allowed.
//!
//! A line is decoded only if it is in the response.

use super::{Found, Frames, Scope};
use crate::disk::queries::{Candidate, Records};
use crate::disk::walk::{Content, Sender, SenderDetails};
use crate::logs::{LINES_MAX, LineId, LogFilter, LogQuery};
use crate::services::details::Examined;
use crate::{DAY_MS, Grid, Patterns, TREND_POINTS, View};
use api::{AroundResponse, CoveredRange, LogFacets, LogHistogram, LogLine, LogsResponse, PatternsResponse};
use model::signal::Signal;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The approximate maximum size of the lines in a response.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The maximum number of distinct values per facet.
const FACET_VALUES_MAX: usize = 200;
/// The number of columns in the histogram.
const COLUMNS: u64 = 90;
const STEPS_MS: [u64; 9] = [1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 300_000, 900_000, 3_600_000];

pub(super) fn lines(filter: LogFilter) -> Records {
    Records::Lines { filter, with_context: false }
}

/// Keeps those of the offered lines that are first in an order.
pub(super) struct FirstLines {
    order: Order,
    limit: usize,
    kept: BTreeMap<LineId, Candidate>,
    /// The number of lines that were offered.
    pub(super) offered: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Order {
    Newest,
    Oldest,
}

impl FirstLines {
    pub(super) fn new(order: Order, limit: usize) -> FirstLines {
        FirstLines { order, limit, kept: BTreeMap::new(), offered: 0 }
    }

    pub(super) fn offer(&mut self, line: &Found<'_, '_>) {
        self.offered += 1;

        if self.kept.len() >= self.limit {
            let displaced = match self.order {
                Order::Newest => self.kept.first_entry().filter(|last| *last.key() < line.id),
                Order::Oldest => self.kept.last_entry().filter(|last| *last.key() > line.id),
            };
            let Some(displaced) = displaced else { return };
            displaced.remove();
        }
        self.kept.insert(line.id, Candidate::of(line.sender, line.head, true));
    }

    /// Decodes the lines in their order, until they have about `bytes_max`.
    pub(super) fn decode(&self, bytes_max: usize) -> Vec<LogLine> {
        let mut kept: Vec<_> = self.kept.iter().collect();
        if let Order::Newest = self.order {
            kept.reverse();
        }

        let mut lines = Vec::new();
        let mut bytes = 0;
        for line in kept.into_iter().filter_map(|(id, candidate)| candidate.line(id.to_text())) {
            bytes += shown_bytes(&line);
            lines.push(line);
            if bytes >= bytes_max {
                break;
            }
        }
        lines
    }
}

/// Returns the approximate size of a line in memory, and in a response.
fn shown_bytes(line: &LogLine) -> usize {
    let pairs = line.labels.iter().chain(&line.metadata);
    let pair_bytes = pairs.map(|(name, value)| size_of::<(String, String)>() + name.len() + value.len());
    size_of::<LogLine>() + line.service.len() + line.line.len() + pair_bytes.sum::<usize>()
}

/// Returns what the lines of one file or stream have in common.
fn origin(sender: &Sender) -> Vec<&str> {
    match &sender.shared {
        SenderDetails::Lines(group) => group.origin(),
        _ => Vec::new(),
    }
}

impl View {
    /// Returns the matching lines that have arrived last, with the counts of all that match.
    pub fn search(&self, query: &LogQuery) -> LogsResponse {
        let frames = self.recent_frames(Signal::Logs);
        let LogQuery { filter, limit, before } = query;
        let mut newest = FirstLines::new(Order::Newest, LINES_MAX.min(*limit));
        let mut response = LogsResponse {
            covers: frames.covers,
            total: 0,
            matched: 0,
            facets: LogFacets::default(),
            histogram: LogHistogram::default(),
            lines: Vec::new(),
        };

        let mut by_second = LinesBySecond::default();
        // Each facet ignores its own filter, so those two filters are applied here.
        let without_facets = LogFilter { levels: Vec::new(), services: Vec::new(), ..filter.clone() };
        frames.walk(lines(without_facets), Scope::TimeRange, &mut Vec::new(), &mut |line| {
            response.total += 1;
            if !line.is_match {
                return;
            }

            let level = line.head.level();
            let has_level = filter.has_level(level);
            let has_service = filter.has_service(&line.sender.service);
            if has_service {
                count(&mut response.facets.level, level);
            }
            if has_level {
                count(&mut response.facets.service, &line.sender.service);
            }

            if has_level && has_service {
                response.matched += 1;
                by_second.add(level, line.head.at);
                if before.is_none_or(|before| line.id < before) {
                    newest.offer(&line);
                }
            }
        });

        response.histogram = by_second.histogram(filter, frames.covers);
        LogsResponse { lines: newest.decode(RESPONSE_BYTES_MAX), covers: frames.covers(), ..response }
    }

    /// Returns a line with up to `count` lines of its file or stream on each side, or `None` if it is not recent.
    /// The lines are in order of arrival, which for a file is the order in which they were written.
    pub fn around(&self, id: LineId, count: usize) -> Option<AroundResponse> {
        let frames = self.recent_frames(Signal::Logs);
        let (sender, line) = frames.line(id)?;
        let wanted = origin(&sender);

        let count = count.min(LINES_MAX / 2);
        let mut earlier = FirstLines::new(Order::Newest, count);
        let mut later = FirstLines::new(Order::Oldest, count);
        let mut compared = (sender.clone(), true);
        let of_service = LogFilter { services: vec![sender.service.to_string()], ..LogFilter::default() };
        frames.each_match(lines(of_service), &mut |other| {
            if !Arc::ptr_eq(&compared.0, other.sender) {
                compared = (other.sender.clone(), origin(other.sender) == wanted);
            }

            let (_, has_same_origin) = compared;
            if has_same_origin && other.id < id {
                earlier.offer(&other);
            } else if has_same_origin && other.id > id {
                later.offer(&other);
            }
        });

        let before = earlier.decode(RESPONSE_BYTES_MAX / 2);
        let after = later.decode(RESPONSE_BYTES_MAX / 2);
        let has_earlier = earlier.offered > before.len() as u64;
        let has_later = later.offered > after.len() as u64;

        let as_context = |line| LogLine { is_context: true, ..line };
        let mut lines: Vec<LogLine> = before.into_iter().rev().map(as_context).collect();
        lines.push(line);
        lines.extend(after.into_iter().map(as_context));
        Some(AroundResponse { lines, has_earlier, has_later })
    }

    /// Groups the matching lines by pattern.
    pub fn patterns(&self, filter: &LogFilter) -> PatternsResponse {
        let frames = self.recent_frames(Signal::Logs);
        let grid = Grid::parts(frames.covers.from_ms, frames.covers.to_ms, TREND_POINTS);

        let mut patterns = Patterns::default();
        frames.each_match(lines(filter.clone()), &mut |Found { sender, head, .. }| {
            head.with_record(sender, |line| patterns.add(line, head.shape(sender), head.at, &grid));
        });
        patterns.into_response(frames.covers())
    }

    /// Returns the number of lines with a hexadecimal trace ID.
    pub(super) fn count_lines_of_trace(&self, trace_id: &str) -> u64 {
        let filter = LogFilter { trace_id: trace_id.to_owned(), ..LogFilter::default() };

        let mut count = 0;
        self.recent_frames(Signal::Logs).each_match(lines(filter), &mut |_| count += 1);
        count
    }

    /// Adds the newest lines of a service that its page examines.
    pub(crate) fn add_recent_lines(&self, service: &str, examined: &mut Examined) {
        let filter = LogFilter { services: vec![service.to_owned()], ..LogFilter::default() };
        self.recent_frames(Signal::Logs).each_match(lines(filter), &mut |Found { head, .. }| {
            if let Content::Line(line) = head.content {
                examined.add_line(line, head.at);
                examined.keep_last();
            }
        });
    }
}

impl Frames {
    fn line(&self, id: LineId) -> Option<(Arc<Sender>, LogLine)> {
        let mut found = None;
        self.each_match(lines(LogFilter::default()), &mut |line| {
            if line.id == id {
                found = Some((line.sender.clone(), Candidate::of(line.sender, line.head, true)));
            }
        });

        let (sender, candidate) = found?;
        Some((sender, candidate.line(id.to_text())?))
    }
}

fn count(facet: &mut BTreeMap<String, u64>, value: &str) {
    if let Some(count) = facet.get_mut(value) {
        *count += 1;
    } else if facet.len() < FACET_VALUES_MAX {
        facet.insert(value.to_owned(), 1);
    }
}

/// The numbers of matching lines by their level and by the start of their second, in milliseconds.
#[derive(Default)]
struct LinesBySecond(BTreeMap<String, BTreeMap<u64, u64>>);

impl LinesBySecond {
    fn add(&mut self, level: &str, at_ns: u64) {
        let seconds = match self.0.get_mut(level) {
            Some(seconds) => seconds,
            None => self.0.entry(level.to_owned()).or_default(),
        };
        *seconds.entry(at_ns / 1_000_000_000 * 1000).or_default() += 1;
    }

    /// The range is the requested one, or else that of the view. The view goes by the time of arrival, so the range is
    /// extended to the lines whose own times are outside it.
    fn histogram(self, filter: &LogFilter, covers: CoveredRange) -> LogHistogram {
        if covers.to_ms == 0 {
            return LogHistogram { step_ms: 1000, ..LogHistogram::default() };
        }

        let mut from = filter.from_ms.unwrap_or(covers.from_ms).max(covers.from_ms.saturating_sub(DAY_MS));
        let mut to = filter.to_ms.unwrap_or(covers.to_ms).min(covers.to_ms.saturating_add(DAY_MS)).max(from);
        for at_ms in self.0.values().flat_map(BTreeMap::keys) {
            from = from.min(*at_ms);
            to = to.max(*at_ms);
        }
        let [.., longest_step] = STEPS_MS;
        let usual_step = STEPS_MS.into_iter().find(|step| (to - from) / step < COLUMNS);
        let step_ms = usual_step.unwrap_or(((to - from) / COLUMNS + 1).next_multiple_of(longest_step));

        let mut histogram = LogHistogram { t0_ms: from / step_ms * step_ms, step_ms, levels: BTreeMap::new() };
        for (level, seconds) in self.0 {
            let mut counts = vec![0; COLUMNS as usize + 1];
            for (at_ms, lines) in seconds {
                counts[((at_ms - histogram.t0_ms) / step_ms) as usize] += lines;
            }
            histogram.levels.insert(level, counts);
        }
        histogram
    }
}
