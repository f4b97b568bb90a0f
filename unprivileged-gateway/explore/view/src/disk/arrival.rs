//! Reads the matching records of this node in order of arrival, by which a client can follow new records.
//!
//! It needs no index: the start is found by binary search. A query keeps one batch and one page in memory. It never
//! holds back deletion, and counts the records that are deleted or damaged. Limitation: only frames received from
//! [`EARLY_MS`] before the requested range to [`LATE_MS`] after it are searched.

use super::catalog::Storage;
use super::part::SortKey;
use super::queries::{Candidate, Matcher, Request};
use super::walk::{Content, Head, Sender, Visitor, Walker};
use crate::logs::LineId;
use crate::profiles::ProfileMerger;
use crate::seek::first_since;
use crate::{MergedProfile, ProfileQuery};
use api::StoredPage;
use model::otlp::RequestKind;
use model::signal::Signal;
use serde_json::value::{RawValue, to_raw_value};
use std::sync::Arc;
use store::reader::BATCH_BYTES;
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

/// A page that is being filled. It becomes a [`StoredPage`].
struct Page {
    /// Each record with its time.
    records: Vec<(u64, Box<RawValue>)>,
    next: Cursor,
    has_more: bool,
    unreadable: u64,
    held_since_ms: Option<u64>,
    bytes: usize,
    /// The shard of the current frame.
    shard: usize,
    matches: u64,
}

impl Page {
    /// Counts a match of frame `seq`, and adds it if it belongs to this page.
    fn offer(&mut self, seq: u64, found: Found<'_, '_>, matcher: &mut Matcher<'_>) {
        self.matches += 1;
        let next = &mut self.next.0[self.shard];
        if seq != next.seq || self.matches <= next.returned || self.bytes >= PAGE_BYTES {
            return;
        }
        next.returned = self.matches;

        let candidate = Candidate::of(found.sender, found.head, found.is_match);
        let shown = match found.head.content {
            Content::Line(_) => candidate.line(found.id.to_text()).and_then(|line| to_raw_value(&line).ok()),
            _ => matcher.shown(SortKey::default(), &candidate),
        };
        if let Some(shown) = shown {
            self.bytes += shown.get().len();
            self.records.push((found.head.at, shown));
        }
    }

    /// Returns an empty page that continues at `cursor`, or else begins at `from_ms`.
    fn begin(shards: &[Log], from_ms: Option<u64>, cursor: Option<Cursor>) -> Result<Page, ReadError> {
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

    /// Reads one page. `visit` offers a frame's matches, and returns the first frame of its shard that it still needs,
    /// or nothing if the frame cannot be decoded.
    fn read(
        shards: &[Log],
        from_ms: Option<u64>,
        to_ms: Option<u64>,
        cursor: Option<Cursor>,
        mut visit: impl FnMut(&Frame, &mut Page) -> Option<Option<u64>>,
    ) -> Result<Page, ReadError> {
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
                let needed = visit(&frame, &mut page).unwrap_or_else(|| {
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

/// Which records a [`Selector`] visits.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    Matches,
    /// Also the lines that the request wants as context.
    WithContext,
    /// All records in the time range.
    TimeRange,
}

/// A record in the scope of a query.
pub(super) struct Found<'a, 'r> {
    /// Only the ID of a line has a meaning.
    pub(super) id: LineId,
    pub(super) sender: &'a Arc<Sender>,
    pub(super) head: &'a Head<'r>,
    pub(super) is_match: bool,
}

/// Numbers the records of one frame, and visits those in the scope of a query.
pub(super) struct Selector<'a, 'r, F> {
    matcher: &'a mut Matcher<'r>,
    scope: Scope,
    visit: F,
    frame_number: u64,
    next_index: u32,
    has_sender: bool,
}

impl<'a, 'r, F: FnMut(Found<'_, '_>, &mut Matcher<'_>)> Selector<'a, 'r, F> {
    pub(super) fn new(matcher: &'a mut Matcher<'r>, scope: Scope, frame_number: u64, visit: F) -> Self {
        Selector { matcher, scope, visit, frame_number, next_index: 0, has_sender: false }
    }
}

impl<F: FnMut(Found<'_, '_>, &mut Matcher<'_>)> Visitor for Selector<'_, '_, F> {
    fn request(&mut self, kind: RequestKind, raw: &[u8]) -> bool {
        self.scope == Scope::TimeRange || self.matcher.may_be_in_request(kind, raw)
    }

    /// The records of other senders are walked too, because an ID counts all lines of its frame.
    fn sender(&mut self, sender: &Arc<Sender>) -> bool {
        self.has_sender = self.matcher.has_sender(sender);
        true
    }

    fn record(&mut self, sender: &Arc<Sender>, _: u64, head: Head<'_>) {
        let id = LineId::new(self.frame_number, self.next_index);
        self.next_index = self.next_index.saturating_add(1);

        let may_match = self.has_sender && self.matcher.may_match(sender, &head);
        let is_match = may_match && self.matcher.matches(sender, &head);
        let is_in_scope = match self.scope {
            Scope::Matches => is_match,
            Scope::WithContext => may_match,
            Scope::TimeRange => is_match || self.matcher.times.contains(&head.at),
        };
        if is_in_scope {
            (self.visit)(Found { id, sender, head: &head, is_match }, self.matcher);
        }
    }
}

/// Returns one page of the matching lines or spans, each as JSON. Lines are sorted by time.
pub fn page(
    storage: &Storage,
    request: &Request,
    cursor: Option<Cursor>,
) -> Result<StoredPage<Box<RawValue>>, ReadError> {
    let signal = request.records.signal();
    let shards: Vec<Log> = storage.shards(signal).cloned().collect();
    let mut walkers: Vec<Walker> = shards.iter().map(|_| storage.walker()).collect();
    let mut matcher = Matcher::new(request, storage);
    let scope = if request.records.has_context() { Scope::WithContext } else { Scope::Matches };
    let to_ms = Some(matcher.times.end() / 1_000_000);
    let mut page = Page::read(&shards, request.records.start_ms(), to_ms, cursor, |frame, page| {
        let (walker, log) = (&mut walkers[page.shard], &shards[page.shard]);
        // The shard's number keeps the IDs of lines unique.
        let number = (page.shard as u64) << 56 | frame.seq;
        let mut selector =
            Selector::new(&mut matcher, scope, number, |found, matcher| page.offer(frame.seq, found, matcher));
        walker.walk(log, frame, &mut selector).then(|| walker.read_from())
    })?;
    if signal == Signal::Logs {
        page.records.sort_by_key(|(at, _)| *at);
    }
    let Page { records, next, has_more, unreadable, held_since_ms, .. } = page;
    let records = records.into_iter().map(|(_, record)| record).collect();
    Ok(StoredPage { records, next: next.into(), has_more, unreadable, held_since_ms, nodes: Vec::new() })
}

/// Adds the matching windows of profiles.
struct Matches<'a> {
    query: &'a ProfileQuery,
    merger: ProfileMerger,
}

impl Visitor for Matches<'_> {
    fn request(&mut self, _: RequestKind, _: &[u8]) -> bool {
        false
    }

    fn sender(&mut self, _: &Arc<Sender>) -> bool {
        true
    }

    fn record(&mut self, _: &Arc<Sender>, _: u64, head: Head<'_>) {
        if let Content::Profile(window, _) = head.content
            && window.is_within(self.query)
        {
            self.merger.add(window, self.query);
        }
    }
}

pub fn profile(storage: &Storage, query: &ProfileQuery) -> Result<MergedProfile, ReadError> {
    let shards: Vec<Log> = storage.shards(Signal::Profiles).cloned().collect();
    let mut walker = storage.walker();
    let mut matches = Matches { query, merger: ProfileMerger::default() };
    let mut cursor = None;
    loop {
        let visit =
            |frame: &Frame, page: &mut Page| walker.walk(&shards[page.shard], frame, &mut matches).then_some(None);
        let page = Page::read(&shards, query.from_ms, query.to_ms, cursor, visit)?;
        if !page.has_more {
            return Ok(matches.merger.finish(query));
        }
        cursor = Some(page.next);
    }
}
