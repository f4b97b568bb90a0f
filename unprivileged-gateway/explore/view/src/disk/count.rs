//! Counts the matching records of this node. The node that received the query adds up the sums of all nodes.
//!
//! A node must respond within seconds, so it counts in rounds, newest segment first. The cursor of a round is the start
//! time of its last segment, so no node keeps state between rounds. A line counts at its own time and a span at its
//! end. A count by service and level takes its whole minutes from the summaries of the segments.

use super::Searcher;
use super::catalog::{Catalog, Indexed, Storage};
use super::held::Held;
use super::queries::{Matcher, Records, Request};
use super::summary::MINUTE_NS;
use super::table::{Block, Table};
use super::walk::{Content, Head, Sender, SenderDetails, Visitor, Walker};
use super::worker::{Stopped, Turn};
use crate::grid::Grid;
use crate::groups::{GroupCounter, Grouping, Groups};
use crate::patterns::Patterns;
use crate::services::combined::ServiceCounts;
use crate::services::replay::{Replay, ServiceRange};
use api::Searched;
use model::otlp::RequestKind;
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this time, a round does not start to read another segment.
pub(super) const ROUND_TIME: Duration = Duration::from_millis(1_500);

/// A record that is older than its segment by more than this comes from a wrong clock rather than from a backlog.
const BACKLOG_NS_MAX: u64 = 7 * 24 * 60 * MINUTE_NS;

#[derive(Clone, Debug)]
pub enum Aggregation {
    Groups(Grouping),
    /// Log patterns, with the time grid on which their trends are counted.
    Patterns(Grid),
    Services(ServiceRange),
}

/// The sums of one or more nodes and rounds. Only the field for the requested [`Aggregation`] is filled.
#[derive(Default, Serialize, Deserialize)]
pub struct Sums {
    pub groups: Groups,
    pub patterns: Patterns,
    pub services: ServiceCounts,
    /// The time of the earliest stored record, regardless of the query.
    pub earliest_ms: Option<u64>,
}

impl Sums {
    pub fn merge(&mut self, other: Sums) {
        self.groups.merge(other.groups);
        self.patterns.merge(other.patterns);
        self.services.merge(other.services, |_| false);
        self.earliest_ms = self.earliest_ms.into_iter().chain(other.earliest_ms).min();
    }
}

/// The result of one round on one node.
#[derive(Default, Serialize, Deserialize)]
pub struct Round {
    pub sums: Sums,
    /// The cursor of the next round, or `None` if the node has counted everything.
    pub next: Option<u64>,
    /// The latest time at which the node may have records that it has not counted yet.
    pub reached_ms: u64,
    /// The node's ID, under which the requesting node keeps the cursor.
    pub node_id: String,
    unreadable: u64,
    held: Held,
}

impl Round {
    /// Fields are identified by position, so any change of a contained type needs a new version.
    pub const VERSION: &str = "2";

    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(self).expect("MessagePack can represent every value of these types")
    }

    pub fn decode(bytes: &[u8]) -> Result<Round, String> {
        rmp_serde::from_slice(bytes).map_err(|error| format!("its counts are invalid: {error}"))
    }

    pub fn node_name(&self) -> &str {
        &self.held.node.name
    }

    /// Adds the node, the time range that it stores and its unreadable records to `searched`.
    pub fn report(&self, searched: &mut Searched) {
        searched.unreadable = searched.unreadable.saturating_add(self.unreadable);
        searched.deleted_before_ms = searched.deleted_before_ms.max(self.held.deleted_before_ms);
        if searched.nodes.iter().all(|node| node.name != self.held.node.name) {
            searched.nodes.push(self.held.node.clone());
        }
    }
}

enum Counter {
    Groups(GroupCounter),
    Patterns(Patterns, Grid),
    Services(Box<Replay>),
}

/// The visitor that counts the matching records of one round.
struct Count<'a> {
    matcher: Matcher<'a>,
    counter: Counter,
    /// The times whose lines the summary of the current segment has counted.
    summarised: Range<u64>,
}

/// Counts the segments that were started before `cursor`, until all are counted or the time for a round is up.
pub(super) fn round(
    searcher: &Searcher,
    storage: &Storage,
    request: &Request,
    aggregation: &Aggregation,
    cursor: Option<u64>,
    turn: &mut Turn<'_>,
) -> Result<Round, Stopped> {
    let catalog = &searcher.catalog;
    let deadline = Instant::now() + searcher.round_time;
    let signal = request.records.signal();
    let cursor = cursor.unwrap_or(u64::MAX);

    let mut round = Round { held: Held::of(storage, request), ..Round::default() };
    let Some(segments) = catalog.segments(storage, signal, deadline, turn)? else {
        return Ok(Round { next: Some(cursor), reached_ms: telemetry::unix_ms(), ..round });
    };
    round.sums.earliest_ms = segments.iter().filter_map(earliest_ms).min();

    let mut count = Count::new(request, storage, aggregation, signal);
    let mut remaining: Vec<&Indexed> = segments.iter().filter(|indexed| indexed.segment.begun_at < cursor).collect();
    remaining.retain(|indexed| indexed.entry.as_ref().is_none_or(|entry| count.latest_time(&entry.table).is_some()));
    remaining.sort_by_key(|indexed| std::cmp::Reverse(indexed.segment.begun_at));

    // The cursor cannot tell apart segments with the same start time, so they are counted in the same round.
    let mut walkers = HashMap::new();
    let mut counted = 0;
    for same_start in remaining.chunk_by(|a, b| a.segment.begun_at == b.segment.begun_at) {
        for indexed in same_start {
            let walker = walkers.entry(indexed.log.name()).or_insert_with(|| storage.walker());
            round.unreadable += count.add_segment(catalog, indexed, request, walker, turn)?;
        }
        counted += same_start.len();

        if Instant::now() >= deadline && counted < remaining.len() {
            let uncounted = remaining[counted..].iter().filter_map(|indexed| indexed.entry.as_ref());
            let latest = uncounted.filter_map(|entry| count.latest_time(&entry.table)).max();
            round.next = Some(same_start[0].segment.begun_at);
            round.reached_ms = latest.unwrap_or(0).min(telemetry::now_ns()) / 1_000_000;
            break;
        }
    }

    match count.counter {
        Counter::Groups(counter) => round.sums.groups = counter.finish(),
        Counter::Patterns(patterns, _) => round.sums.patterns = patterns,
        Counter::Services(replay) => round.sums.services = replay.finish(),
    }
    Ok(round)
}

/// Returns the earliest time in a segment, ignoring times that must come from a wrong clock.
fn earliest_ms(indexed: &Indexed) -> Option<u64> {
    let blocks = &indexed.entry.as_ref()?.table.blocks;
    let starts = blocks.iter().flat_map(|block| &block.times).map(|(from, _)| *from);
    let plausible_from = indexed.segment.begun_at.saturating_sub(BACKLOG_NS_MAX);
    starts.filter(|start| *start >= plausible_from).min().map(|start| start / 1_000_000)
}

impl<'a> Count<'a> {
    fn new(request: &'a Request, storage: &Storage, aggregation: &Aggregation, signal: Signal) -> Count<'a> {
        let counter = match aggregation {
            Aggregation::Groups(grouping) => Counter::Groups(GroupCounter::new(grouping, signal)),
            Aggregation::Patterns(grid) => Counter::Patterns(Patterns::default(), *grid),
            Aggregation::Services(range) => {
                Counter::Services(Box::new(Replay::new(range, &storage.calls, request.view.as_ref())))
            }
        };
        Count { matcher: Matcher::new(request, storage), counter, summarised: 0..0 }
    }

    /// Returns the latest time at which a match in a segment may count.
    fn latest_time(&self, table: &Table) -> Option<u64> {
        let latest_in_block = |block: &Block| {
            let intervals = block.times.iter().filter_map(|&(from, to)| self.matcher.clip(block, from, to));
            intervals.map(|(_, to)| to.saturating_add(block.longest_ns).min(*self.matcher.times.end())).max()
        };
        table.blocks.iter().filter_map(latest_in_block).max()
    }

    /// Whether a block may have matches that the summaries have not counted.
    fn must_read(&self, block: &Block) -> bool {
        let mut intervals = block.times.iter().filter_map(|&(from, to)| self.matcher.clip(block, from, to));
        intervals
            .any(|(from, to)| block.is_damaged || !self.summarised.contains(&from) || !self.summarised.contains(&to))
    }

    /// Counts the matches in a segment. Returns the number of unreadable records.
    fn add_segment(
        &mut self,
        catalog: &Catalog,
        indexed: &Indexed,
        request: &Request,
        walker: &mut Walker,
        turn: &mut Turn<'_>,
    ) -> Result<u64, Stopped> {
        let Some(entry) = &indexed.entry else {
            return Ok(indexed.segment.items.end.saturating_sub(indexed.segment.items.start));
        };
        self.summarised = self.add_summaries(&entry.table, &request.records).unwrap_or(0..0);

        let blocks: Vec<_> = entry.table.blocks.iter().enumerate().filter(|(_, block)| self.must_read(block)).collect();
        let selected = if blocks.is_empty() { None } else { catalog.select(indexed, &self.matcher.wanted) };
        let extents: Vec<_> =
            blocks.iter().flat_map(|(number, block)| block.extents(*number, selected.as_ref())).collect();
        indexed.log.read_ahead(&indexed.segment, extents.iter().map(|extent| extent.offsets.clone()));

        let mut unreadable = 0;
        for extent in &extents {
            turn.pass()?;
            unreadable += indexed.read(extent, walker, self);
        }

        if let Counter::Services(replay) = &mut self.counter {
            replay.end_segment();
        }
        Ok(unreadable)
    }

    /// Counts the whole minutes of the range from a segment's summaries, and returns those minutes. Returns `None` if
    /// the summaries cannot answer the query.
    fn add_summaries(&mut self, table: &Table, records: &Records) -> Option<Range<u64>> {
        let (Counter::Groups(counter), Records::Lines { filter, .. }) = (&mut self.counter, records) else {
            return None;
        };
        let is_complete = table.summaries.iter().all(|summary| !summary.is_incomplete);
        let can_use_summaries = is_complete && filter.needs_no_content() && counter.can_add_minutes();
        if !can_use_summaries {
            return None;
        }

        let start = self.matcher.times.start().checked_next_multiple_of(MINUTE_NS)?;
        let end = self.matcher.times.end().saturating_add(1) / MINUTE_NS * MINUTE_NS;
        let minutes = start..end;

        for row in table.summaries.iter().flat_map(|summary| summary.rows()) {
            if minutes.contains(&row.at) && filter.has_level(row.level) && filter.has_service(row.service) {
                counter.add_lines(row.at, row.service, row.level, row.lines);
            }
        }
        Some(minutes)
    }
}

impl Visitor for Count<'_> {
    fn request(&mut self, kind: RequestKind, raw: &[u8]) -> bool {
        self.matcher.may_be_in_request(kind, raw)
    }

    fn sender(&mut self, sender: &Arc<Sender>) -> bool {
        self.matcher.has_sender(sender)
    }

    #[inline]
    fn record(&mut self, sender: &Arc<Sender>, _: u64, head: Head<'_>) {
        if !self.matcher.times.contains(&head.end)
            || self.summarised.contains(&head.end)
            || !self.matcher.may_match(sender, &head)
            || !self.matcher.matches(sender, &head)
        {
            return;
        }

        match (&mut self.counter, &sender.shared, &head.content) {
            (Counter::Groups(counter), _, content) => {
                let span = if let Content::Span(span) = content { Some(span) } else { None };
                head.with_record(sender, |record| counter.add(head.end, &sender.service, record, span));
            }
            (Counter::Patterns(patterns, grid), _, Content::Line(_)) => {
                head.with_record(sender, |line| patterns.add(line, head.shape(sender), head.at, grid));
            }
            (Counter::Services(replay), SenderDetails::Lines(group), Content::Line(own)) => {
                replay.add_line(group, *own, head.at);
            }
            (Counter::Services(replay), SenderDetails::Spans(origin, scope), Content::Span(span)) => {
                replay.add_span(span, origin, scope);
            }
            _ => {}
        }
    }
}
