//! Searches this node's WALs for its part of one page of results.
//!
//! Blocks are read in the order of their first time at or after the cursor, until the part is full and no other block
//! can have an earlier record, or until the time for a page is up. Matches are decoded in order too, so a block with
//! thousands of them costs little more than those that the part has room for.
//!
//! Limitation: a page reads every block that has the cursor's time, so records whose times are spread at random over
//! the whole WAL make every page a full scan.

use super::catalog::{Catalog, Indexed, Storage};
use super::held::Held;
use super::part::{Part, SortKey};
use super::queries::{Candidate, Matcher, Request};
use super::table::{Block, Extent};
use super::walk::{Head, Sender, Visitor};
use super::worker::{Stopped, Turn};
use bloom::Selected;
use model::otlp::RequestKind;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A page is returned after this time even if it is empty, so that the client can show progress.
const EMPTY_PAGE_TIME: Duration = Duration::from_secs(1);
/// A page that has records is returned after this time.
const PAGE_TIME: Duration = Duration::from_millis(250);
/// The number of blocks that are read ahead while one is searched.
const READ_AHEAD_BLOCKS: usize = 8;
/// The maximum size of the matches that wait to be sorted and decoded.
const CANDIDATES_BYTES_MAX: usize = 4 << 20;

/// A block that may have matches.
struct BlockVisit<'a> {
    /// The rank of its first time at or after the cursor.
    from: u64,
    /// The rank of its first time in the query's range, at which its unreadable records are reported.
    first_in_range: u64,
    /// The index of its segment among all segments.
    segment_index: usize,
    /// The index of the block in its segment.
    block_index: usize,
    block: &'a Block,
}

impl BlockVisit<'_> {
    /// Returns the extents of the block that must be read, given the sections that its segment's filters select.
    fn extents(&self, selected: Option<&Selected>) -> Vec<Extent> {
        self.block.extents(self.block_index, selected)
    }
}

/// Returns this node's matches from the request's cursor on.
pub(super) fn page(
    catalog: &Catalog,
    storage: &Storage,
    request: &Request,
    turn: &mut Turn<'_>,
) -> Result<Part, Stopped> {
    let started = Instant::now();
    let signal = request.records.signal();
    let cursor = request.paging.cursor.from;

    let mut scan = Scan::new(request, storage, Part::of(Held::of(storage, request)));
    let Some(segments) = catalog.segments(storage, signal, started + EMPTY_PAGE_TIME, turn)? else {
        scan.part.end_before(cursor);
        return Ok(scan.part);
    };

    scan.search_blocks(catalog, storage, &segments, started, turn)?;

    // A segment without an index cannot be opened, so all its records are unreadable.
    for Indexed { segment, .. } in segments.iter().filter(|segment| segment.entry.is_none()) {
        scan.report_unreadable(0, segment.items.end.saturating_sub(segment.items.start));
    }

    scan.part.align();
    Ok(scan.part)
}

/// Starts to read those of the `upcoming` blocks that lie in `segment`. Returns how many of them come before the first
/// block of another segment.
fn read_ahead(
    segment: &Indexed,
    segment_index: usize,
    selected: Option<&Selected>,
    upcoming: &[BlockVisit<'_>],
) -> usize {
    let in_segment = upcoming.iter().filter(|visit| visit.segment_index == segment_index);
    let extents = in_segment.flat_map(|visit| visit.extents(selected));
    segment.log.read_ahead(&segment.segment, extents.map(|extent| extent.offsets));

    upcoming.iter().take_while(|visit| visit.segment_index == segment_index).count()
}

/// The visitor that collects the matching records of one page.
pub(super) struct Scan<'a> {
    request: &'a Request,
    pub(super) matcher: Matcher<'a>,
    pub(super) part: Part,
    /// The matching records that have not been decoded yet.
    candidates: Vec<(SortKey, Candidate)>,
    candidate_bytes: usize,
}

impl<'r> Scan<'r> {
    pub(super) fn new(request: &'r Request, storage: &Storage, part: Part) -> Scan<'r> {
        Scan { request, matcher: Matcher::new(request, storage), part, candidates: Vec::new(), candidate_bytes: 0 }
    }

    /// Searches the blocks in the order of their times, until the part is complete or the time for a page is up.
    fn search_blocks(
        &mut self,
        catalog: &Catalog,
        storage: &Storage,
        segments: &[Indexed],
        started: Instant,
        turn: &mut Turn<'_>,
    ) -> Result<(), Stopped> {
        let cursor = self.request.paging.cursor.from;
        let visits = self.plan_visits(segments);
        let mut walkers = HashMap::new();
        // The filters of a segment are evaluated once, when its first block is reached.
        let mut selected_by_segment = vec![None; segments.len()];
        let mut read_ahead_upto = 0;

        for (position, visit) in visits.iter().enumerate() {
            // The blocks at the cursor's own time are always read, so that every page makes progress.
            let time_limit = if self.part.is_empty() { EMPTY_PAGE_TIME } else { PAGE_TIME };
            if visit.from > cursor.time() && started.elapsed() > time_limit {
                self.part.end_before(SortKey::first_of(visit.from));
            }
            if !self.part.admits(SortKey::first_of(visit.from)) {
                break;
            }

            let segment = &segments[visit.segment_index];
            let selected = selected_by_segment[visit.segment_index]
                .get_or_insert_with(|| catalog.select(segment, &self.matcher.wanted));
            let extents = visit.extents(selected.as_ref());
            if extents.is_empty() {
                continue;
            }
            turn.pass()?;

            let from = read_ahead_upto.max(position);
            let to = visits.len().min(position + READ_AHEAD_BLOCKS);
            read_ahead_upto = from + read_ahead(segment, visit.segment_index, selected.as_ref(), &visits[from..to]);

            let walker = walkers.entry(segment.log.name()).or_insert_with(|| storage.walker());
            let mut unreadable = 0;
            for extent in &extents {
                unreadable += segment.read(extent, walker, self);
            }
            self.decode_candidates();
            self.report_unreadable(visit.first_in_range, unreadable);
        }
        Ok(())
    }

    /// Returns the blocks that have times in the query's range from the cursor on, in the order in which to read them.
    fn plan_visits<'a>(&self, segments: &'a [Indexed]) -> Vec<BlockVisit<'a>> {
        let paging = &self.request.paging;
        let cursor = paging.cursor.from.time();
        let to_ranks = |(from, to): (u64, u64)| {
            let from = paging.order.rank(from);
            let to = paging.order.rank(to);
            (from.min(to), from.max(to))
        };

        let mut visits = Vec::new();
        for (segment_index, segment) in segments.iter().enumerate() {
            let Some(entry) = &segment.entry else { continue };
            for (block_index, block) in entry.table.blocks.iter().enumerate() {
                let intervals = block.times.iter().filter_map(|&(from, to)| self.matcher.clip(block, from, to));
                let ranks = intervals.map(to_ranks);
                let from = ranks.clone().filter(|(_, to)| *to >= cursor).map(|(from, _)| from.max(cursor)).min();
                let first_in_range = ranks.map(|(from, _)| from).min();

                if let (Some(from), Some(first_in_range)) = (from, first_in_range) {
                    visits.push(BlockVisit { from, first_in_range, segment_index, block_index, block });
                }
            }
        }

        visits.sort_by_key(|visit| visit.from);
        visits
    }

    /// Records unreadable records at the rank `time`, unless an earlier page has reported them.
    fn report_unreadable(&mut self, time: u64, unreadable: u64) {
        if unreadable > 0 && SortKey::first_of(time) >= self.request.paging.cursor.from {
            self.part.unreadable.push((time, unreadable));
        }
    }

    /// Counts the memory of a new candidate, and decodes all candidates if they exceed their limit.
    fn count_candidate_bytes(&mut self, bytes: usize) {
        self.candidate_bytes += bytes;
        if self.candidate_bytes > CANDIDATES_BYTES_MAX {
            self.decode_candidates();
        }
    }

    /// Adds the candidates to the part in order, and discards the rest without decoding once it is full.
    pub(super) fn decode_candidates(&mut self) {
        self.candidates.sort_unstable_by_key(|(key, _)| *key);
        self.candidate_bytes = 0;

        for (key, candidate) in self.candidates.drain(..) {
            if !self.part.admits(key) {
                break;
            }
            if let Some(record) = self.matcher.shown(key, &candidate) {
                self.part.add(key, record, self.request.paging.node_size());
            }
        }
    }
}

impl Visitor for Scan<'_> {
    fn request(&mut self, kind: RequestKind, raw: &[u8]) -> bool {
        self.matcher.may_be_in_request(kind, raw)
    }

    fn sender(&mut self, sender: &Arc<Sender>) -> bool {
        self.matcher.has_sender(sender)
    }

    #[inline]
    fn record(&mut self, sender: &Arc<Sender>, index: u64, head: Head<'_>) {
        let order = self.request.paging.order;
        let cursor = self.request.paging.cursor.from;
        let time = order.rank(head.at);
        if time < cursor.time() || !self.part.admits(SortKey::first_of(time)) || !self.matcher.may_match(sender, &head)
        {
            return;
        }

        let is_match = self.matcher.matches(sender, &head);
        if !is_match && !self.request.records.has_context() {
            return;
        }

        let candidate = Candidate::of(sender, &head, is_match);
        let key = SortKey(candidate.key(head.at, index).map(|value| order.rank(value)));
        if key >= cursor && self.part.admits(key) {
            let bytes = candidate.bytes();
            self.candidates.push((key, candidate));
            self.count_candidate_bytes(bytes);
        }
    }
}
