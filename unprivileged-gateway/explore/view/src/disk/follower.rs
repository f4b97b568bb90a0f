//! Fills the index of a WAL's newest segment with the keys of the frames that the [`super::Pass`] walks.
//!
//! Invariant: it saves an index only if it has seen every frame of the segment. It leaves any other segment to
//! [`Catalog::update`], which reads it from the disk.

use super::catalog::{Catalog, Storage};
use super::table::{Builder, Table, TableWriter};
use bloom::Detail;
use std::sync::Arc;
use wal::{Frame, Location, Log, SegmentInfo};

pub(super) struct Follower {
    catalog: Arc<Catalog>,
    storage: Storage,
    /// The stamp of `storage` when the current segment was begun.
    stamp: u64,
    log: Log,
    /// The segments below this number are finished, or left to the catalog.
    next_segment: u64,
    growing: Option<Growing>,
}

struct Growing {
    /// The segment as it was at its first frame.
    segment: SegmentInfo,
    writer: TableWriter,
    next_seq: u64,
}

impl Follower {
    pub(super) fn new(catalog: Arc<Catalog>, storage: Storage, log: Log) -> Follower {
        let after = |newest: &SegmentInfo| newest.number + u64::from(newest.sealed_at.is_some());
        let next_segment = log.segments().last().map_or(0, after);

        catalog.follow_from(&log, Some(next_segment));
        Follower { catalog, stamp: storage.stamp(), storage, log, next_segment, growing: None }
    }

    pub(super) fn configure(&mut self, storage: &Storage) {
        self.storage = storage.clone();
        self.abandon_if_outdated();
    }

    /// A reload changes the stages at once, so the stamp is checked again before an index is saved.
    fn abandon_if_outdated(&mut self) {
        let stamp = self.storage.stamp();
        if std::mem::replace(&mut self.stamp, stamp) != stamp {
            self.abandon();
        }
    }

    /// Returns the builder for the records of a frame. `read_from` is that of the walker before the frame.
    pub(super) fn begin_frame(&mut self, frame: &Frame, read_from: Option<u64>) -> Option<&mut Builder> {
        let Location { segment, offset } = frame.location?;
        if segment >= self.next_segment {
            self.finish_if_complete(read_from);
            self.begin_segment(segment, frame.seq, read_from);
        }

        let growing = self.growing.as_mut().filter(|growing| growing.segment.number == segment)?;
        growing.next_seq = frame.seq + 1;
        if growing.writer.begin_frame(offset, frame, read_from) {
            // A search then has to read only the last block to complete the table.
            self.catalog.insert_unfinished(self.stamp, &self.log, &growing.segment, growing.writer.finished_blocks());
        }
        Some(growing.writer.builder())
    }

    fn begin_segment(&mut self, number: u64, first_seq: u64, read_from: Option<u64>) {
        self.next_segment = number + 1;

        match self.segment(number) {
            Some(segment) if segment.seqs.start == first_seq => {
                let writer =
                    TableWriter::new(&self.log, Table::begin(&segment, read_from), &segment, Some(Detail::Keys));
                self.growing = Some(Growing { segment, writer, next_seq: first_seq });
                self.catalog.follow_from(&self.log, Some(number));
            }
            _ => self.abandon(),
        }
    }

    /// Saves the index if its segment is sealed and has no further frame.
    pub(super) fn finish_if_complete(&mut self, read_from: Option<u64>) {
        self.abandon_if_outdated();
        let Some(segment) = self.growing.as_ref().and_then(|growing| self.segment(growing.segment.number)) else {
            return;
        };
        let is_complete = |growing: &mut Growing| segment.sealed_at.is_some() && segment.seqs.end == growing.next_seq;
        let Some(Growing { writer, .. }) = self.growing.take_if(is_complete) else { return };

        self.catalog.insert_finished(&self.storage, &self.log, &segment, writer, read_from);
        self.catalog.follow_from(&self.log, Some(self.next_segment));
    }

    /// Leaves the current segment to the catalog.
    pub(super) fn abandon(&mut self) {
        self.growing = None;
        self.catalog.follow_from(&self.log, Some(self.next_segment));
    }

    fn segment(&self, number: u64) -> Option<SegmentInfo> {
        self.log.segments().into_iter().rfind(|segment| segment.number == number)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.catalog.follow_from(&self.log, None);
    }
}
