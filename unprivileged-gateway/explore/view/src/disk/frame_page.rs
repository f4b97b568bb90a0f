//! One page of a search whose frames come from somewhere else than the WAL, such as an archive.
//!
//! The caller passes blocks of frames in the order of their first times. The records pass the same tests, and get the
//! same keys and cursors, as those of the WAL.

use super::catalog::Storage;
use super::part::{Order, Part, SortKey};
use super::queries::Request;
use super::scan::Scan;
use super::walk::Walker;
use std::ops::RangeInclusive;
use wal::Frame;

pub struct FramePage<'a> {
    request: &'a Request,
    storage: &'a Storage,
    scan: Scan<'a>,
    walker: Walker,
}

impl<'a> FramePage<'a> {
    /// `storage` provides the labels of files and the stages that hide.
    pub fn new(storage: &'a Storage, request: &'a Request) -> FramePage<'a> {
        FramePage { request, storage, scan: Scan::new(request, storage, Part::default()), walker: storage.walker() }
    }

    /// Returns the Unix nanoseconds that a match overlaps.
    pub fn times(&self) -> RangeInclusive<u64> {
        self.scan.matcher.times.clone()
    }

    /// Returns the Unix nanoseconds in which the matches of this page and the later ones begin.
    pub fn starts(&self) -> RangeInclusive<u64> {
        let paging = &self.request.paging;
        let at = paging.order.rank(paging.cursor.from.time());
        if paging.order == Order::Newest { 0..=at } else { at..=u64::MAX }
    }

    /// Returns the traces of which a match has one, if the request names any.
    pub fn trace_ids(&self) -> Option<Vec<[u8; 16]>> {
        self.scan.matcher.trace_ids().map(<[_]>::to_vec)
    }

    fn first_key(&self, starts: &RangeInclusive<u64>) -> SortKey {
        let order = self.request.paging.order;
        SortKey::first_of(order.rank(*starts.start()).min(order.rank(*starts.end())))
    }

    /// Whether the page has room for a record that begins in these times.
    pub fn admits(&self, starts: &RangeInclusive<u64>) -> bool {
        self.scan.part.admits(self.first_key(starts))
    }

    /// Ends the page before these times, unless it would then make no progress.
    pub fn end_before(&mut self, starts: &RangeInclusive<u64>) {
        let key = self.first_key(starts);
        if key.time() > self.request.paging.cursor.from.time() {
            self.scan.part.end_before(key);
        }
    }

    /// Searches a frame as it may leave the gateway. Its records count as unreadable if it cannot.
    pub fn add(&mut self, frame: &Frame) {
        let prepared = self.storage.outlet.prepare_archived(self.request.records.signal(), frame);
        if !prepared.is_ok_and(|frame| self.walker.walk_prepared(&frame, &mut self.scan)) {
            self.scan.part.unreadable.push((self.request.paging.cursor.from.time(), frame.items.into()));
        }
    }

    /// Must be called after the frames of each block.
    pub fn end_block(&mut self) {
        self.scan.decode_candidates();
    }

    pub fn finish(mut self) -> Part {
        self.scan.part.align();
        self.scan.part
    }
}
