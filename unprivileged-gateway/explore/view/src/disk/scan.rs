//! Finds this node's part of one page.
//!
//! Blocks are read in the order of their first time at or after the cursor, until the part is full and no other block
//! can have an earlier record, or until the time for a page is up. Matches are decoded in order too, so a block with
//! thousands of them costs little more than those that the part has room for.
//!
//! Limitation: a page reads every block that has the cursor's time, so records whose times are spread at random over
//! the whole WAL make every page a full scan.

use super::catalog::{Catalog, Indexed, Storage};
use super::held::{self, Held};
use super::part::{Part, SortKey};
use super::queries::{Candidate, Matcher, Request};
use super::table::{Block, Extent};
use super::walk::{Head, Sender, Visitor, Walker};
use super::worker::{Stopped, Turn};
use bloom::Selected;
use model::otlp::RequestKind;
use model::sort::CompactSort;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A page is returned after this time even if it is empty, so that the client can show progress.
const EMPTY_PAGE_TIME: Duration = Duration::from_secs(1);
/// A page that has records is returned after this time.
const PAGE_TIME: Duration = Duration::from_millis(250);
/// The number of blocks that the disk may read while one is searched.
const READ_AHEAD_BLOCKS: usize = 8;
/// The maximum size of the matches that wait to be sorted and decoded.
const CANDIDATES_BYTES_MAX: usize = 4 << 20;

/// A block that may have matches.
struct Visit<'a> {
    /// The rank of its first time at or after the cursor.
    from: u64,
    /// The rank of its first time in the query's range, at which its unreadable records are reported.
    first: u64,
    /// The indices of its segment among all segments, and of the block in its segment.
    place: (usize, usize),
    block: &'a Block,
}

impl Visit<'_> {
    /// Returns what must be read of the block, given what the filters of its segment allow.
    fn extents(&self, selected: Option<&Selected>) -> Vec<Extent> {
        self.block.extents(self.place.1, selected)
    }
}

pub(super) fn page(
    catalog: &Catalog,
    storage: &Storage,
    request: &Request,
    turn: &mut Turn<'_>,
) -> Result<Part, Stopped> {
    let begun = Instant::now();
    let signal = request.records.signal();
    let cursor = request.paging.cursor.from;
    let mut scan = Scan {
        request,
        matcher: Matcher::new(request, storage),
        part: Part::of(Held::of(storage, request)),
        candidates: Vec::new(),
        bytes: 0,
    };
    let Some(segments) = catalog.segments(storage, signal, begun + EMPTY_PAGE_TIME, turn)? else {
        scan.part.end_before(cursor);
        return Ok(scan.part);
    };
    let mut walkers = HashMap::new();
    let mut filtered = vec![None; segments.len()];
    let visits = scan.visits(&segments);
    let mut announced = 0;
    for (at, visit) in visits.iter().enumerate() {
        let time = if scan.part.is_empty() { EMPTY_PAGE_TIME } else { PAGE_TIME };
        if visit.from > cursor.time() && begun.elapsed() > time {
            scan.part.end_before(SortKey::first_of(visit.from));
        }
        if !scan.part.admits(SortKey::first_of(visit.from)) {
            break;
        }
        let segment = &segments[visit.place.0];
        let selected = filtered[visit.place.0].get_or_insert_with(|| catalog.select(segment, &scan.matcher.wanted));
        let extents = visit.extents(selected.as_ref());
        if !extents.is_empty() {
            turn.pass()?;
            let from = announced.max(at);
            let to = visits.len().min(at + READ_AHEAD_BLOCKS);
            let soon = visits[from..to].iter().filter(|next| next.place.0 == visit.place.0);
            let soon = soon.flat_map(|next| next.extents(selected.as_ref()));
            segment.log.read_ahead(&segment.segment, soon.map(|extent| extent.offsets));
            announced = from + visits[from..to].iter().take_while(|next| next.place.0 == visit.place.0).count();
            let walker = walkers.entry(segment.log.name()).or_insert_with(|| Walker::new(storage.labels.clone()));
            let unreadable = extents.iter().map(|extent| segment.read(extent, walker, &mut scan)).sum();
            scan.decode();
            scan.report(visit.first, unreadable);
        }
    }
    for Indexed { segment, .. } in segments.iter().filter(|segment| segment.entry.is_none()) {
        scan.report(0, segment.items.end.saturating_sub(segment.items.start));
    }
    held::walk_cache(request, &segments, storage, &mut scan);
    scan.decode();
    scan.part.align();
    Ok(scan.part)
}

struct Scan<'a> {
    request: &'a Request,
    matcher: Matcher<'a>,
    part: Part,
    /// The records that match, and their size.
    candidates: Vec<(SortKey, Candidate)>,
    bytes: usize,
}

impl Scan<'_> {
    /// Returns the blocks that have times in the query's range from the cursor on, in the order in which to read them.
    fn visits<'a>(&self, segments: &'a [Indexed]) -> Vec<Visit<'a>> {
        let paging = &self.request.paging;
        let mut visits = Vec::new();
        for (at, entry) in segments.iter().enumerate().filter_map(|(at, segment)| Some((at, segment.entry.as_ref()?))) {
            for (number, block) in entry.table.blocks.iter().enumerate() {
                let ranks = block.times.iter().filter_map(|&(from, to)| self.matcher.clip(block, from, to)).map(
                    |(from, to)| {
                        let from = paging.order.rank(from);
                        let to = paging.order.rank(to);
                        (from.min(to), from.max(to))
                    },
                );
                let cursor = paging.cursor.from.time();
                let from = ranks.clone().filter(|(_, to)| *to >= cursor).map(|(from, _)| from.max(cursor)).min();
                let first = ranks.map(|(from, _)| from).min();
                visits.extend(from.zip(first).map(|(from, first)| Visit { from, first, place: (at, number), block }));
            }
        }
        visits.compact_sort_by_key(|visit| visit.from);
        visits
    }

    fn report(&mut self, time: u64, unreadable: u64) {
        if unreadable > 0 && SortKey::first_of(time) >= self.request.paging.cursor.from {
            self.part.unreadable.push((time, unreadable));
        }
    }

    fn hold(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes > CANDIDATES_BYTES_MAX {
            self.decode();
        }
    }

    fn decode(&mut self) {
        self.candidates.sort_unstable_by_key(|(key, _)| *key);
        self.bytes = 0;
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
        let (candidate, key) = Candidate::new(sender, index, &head, is_match);
        let key = SortKey(key.map(|value| order.rank(value)));
        if key >= cursor && self.part.admits(key) {
            let bytes = candidate.bytes();
            self.candidates.push((key, candidate));
            self.hold(bytes);
        }
    }
}
