//! The totals of the quarantine WAL, and the set of its resolved items.
//!
//! The totals cover the unresolved items from the operator's cursor to the end. An update reads only new frames, but
//! recounts everything after a new marker. The summary uses one [`Count`] per MiB or 1,024 items, and 16 bytes per item
//! resolved since the quarantine was last empty.
//!
//! An *item* holds records that were rejected together. It is *resolved* once it is replayed or purged. A *marker* is a
//! later frame that resolves items or renames their destination. All items below the *operator's cursor* are resolved.

use super::{Markers, frames, frames_between, open, quarantine_start};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use wal::Frame;
use wal::inspect::LogView;

/// The maximum number of items in one [`Count`]. They are reread when the cursor stops among them.
const ITEMS_MAX: u64 = 1_024;
const BYTES_MAX: u64 = 1 << 20;

/// The number of records and the time of the oldest item in Unix nanoseconds, by destination and reason.
pub type Causes = BTreeMap<(String, String), (u64, u64)>;

/// Totals of consecutive items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// The sequence number of the first item.
    from: u64,
    /// The number of items.
    pub pieces: u64,
    pub records: u64,
    /// The size of the rejected data, without headers.
    pub bytes: u64,
    pub causes: Causes,
}

impl Count {
    fn add(&mut self, other: &Count) {
        self.pieces += other.pieces;
        self.records += other.records;
        self.bytes += other.bytes;
        for (cause, &(records, at)) in &other.causes {
            self.causes.entry(cause.clone()).or_insert((0, at)).0 += records;
        }
    }
}

/// A summary of the quarantine WAL. The default has read nothing yet.
#[derive(Debug, Default)]
pub struct Summary {
    /// Everything below this number has been read.
    upto: u64,
    counts: VecDeque<Count>,
    markers: Markers,
    /// The current names of the items' destinations. A name may outlast its last item.
    destinations: BTreeSet<String>,
}

impl Summary {
    /// Reads what was added since the last call. After an error, the next call reads everything again.
    pub fn update(&mut self, view: &LogView) -> io::Result<()> {
        self.read_new(view).inspect_err(|_| *self = Summary::default())
    }

    fn read_new(&mut self, view: &LogView) -> io::Result<()> {
        let start = quarantine_start(view);
        if start >= view.next_seq {
            // The quarantine is empty. Markers refer only to earlier items, so they can be forgotten too.
            (self.counts, self.markers, self.destinations) = Default::default();
        }
        loop {
            let markers_before = self.markers.count();
            for frame in frames(view, self.upto.max(start)) {
                self.add(&frame?);
            }
            if self.markers.count() == markers_before {
                break;
            }
            // A new marker may change items that are already counted, so counting starts again.
            (self.upto, self.counts, self.destinations) = Default::default();
        }
        self.begin_at(start, view)
    }

    pub fn markers(&self) -> &Markers {
        &self.markers
    }

    pub fn has_destination(&self, name: &str) -> bool {
        self.destinations.contains(name)
    }

    pub fn is_handled(&self, frame: &Frame) -> bool {
        self.markers.is_resolved(frame.hash)
    }

    /// Returns the sequence number below which everything has been read.
    pub fn upto(&self) -> u64 {
        self.upto
    }

    pub fn total(&self) -> Count {
        let mut total = Count::default();
        for count in &self.counts {
            total.add(count);
        }
        total
    }

    fn add(&mut self, frame: &Frame) {
        self.upto = frame.seq + 1;
        let is_marker = self.markers.read(frame.seq, &frame.payload);
        if is_marker {
            return;
        }
        let one = self.count_item(frame);
        match self.counts.back_mut().filter(|last| last.pieces < ITEMS_MAX && last.bytes < BYTES_MAX) {
            Some(last) => last.add(&one),
            None => self.counts.push_back(one),
        }
    }

    /// Returns the totals of one frame, and notes its destination. Markers, invalid frames and resolved items count 0.
    fn count_item(&mut self, frame: &Frame) -> Count {
        let nothing = Count { from: frame.seq, ..Count::default() };
        let Some((header, bytes)) = open(&frame.payload) else { return nothing };
        if self.is_handled(frame) {
            return nothing;
        }

        let header = self.markers.renamed(frame.seq, header);
        self.destinations.insert(header.destination.clone());
        let causes = [((header.destination, header.reason), (header.items, header.at))].into();
        Count { pieces: 1, records: header.items, bytes: bytes.len() as u64, causes, ..nothing }
    }

    /// Removes the items below the operator's cursor from the totals.
    fn begin_at(&mut self, start: u64, view: &LogView) -> io::Result<()> {
        while self.counts.get(1).is_some_and(|next| next.from <= start) {
            self.counts.pop_front();
        }

        // If the cursor is inside the first count, the items after it are counted again.
        let end = self.counts.get(1).map_or(self.upto, |next| next.from);
        if self.counts.front().is_some_and(|first| first.from < start) {
            let mut rest = Count { from: start, ..Count::default() };
            for frame in frames_between(view, start, end) {
                rest.add(&self.count_item(&frame?));
            }
            self.counts[0] = rest;
        }
        Ok(())
    }
}
