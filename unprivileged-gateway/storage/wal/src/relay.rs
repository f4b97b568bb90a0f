//! Tracks which sequence numbers of another node are stored here, across restarts of either.
//!
//! Frames arrive through [`Log::append`] with their [`FrameOrigin`](crate::FrameOrigin). Limitation: a storage
//! directory that is restored from an old backup reuses sequence numbers, so its new frames are mistaken for
//! duplicates.
//!
//! An *epoch* is one start of the other node. Each is a [`Stream`], whose [`Watermark`] lists the stored ranges.

use crate::append::Refused;
use crate::log::Log;
use crate::origin::{Epoch, NodeId, Stream, Watermark};

/// The sequence numbers up to which a stream is stored without a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct StreamProgress {
    /// Everything below this number is on the disk, or is recorded there as missing.
    pub synced: u64,
    /// Everything below this number is synced by the next commit, unless that fails.
    pub appended: u64,
}

fn end(mark: Option<Watermark>) -> u64 {
    mark.and_then(|mark| mark.contiguous_end()).unwrap_or_default()
}

/// Returns the end of the stored range that contains `first`, or `first` itself if that is not stored.
fn end_from(mark: Option<Watermark>, first: u64) -> u64 {
    let ranges = mark.unwrap_or_default().ranges;
    ranges.into_iter().find(|(from, to)| (*from..*to).contains(&first)).map_or(first, |(_, to)| to)
}

impl Log {
    /// Prepares to receive one epoch from another node. Nothing below `first` will be sent again, so earlier epochs
    /// that end below it are forgotten. This node or another has already acknowledged the frames from `first` to
    /// `next`.
    pub fn begin_epoch(&self, node: NodeId, epoch: Epoch, first: u64, next: u64, now: u64) -> Result<(), Refused> {
        let stream = Stream::Gateway(node, epoch);
        // The streams for which the closure returns true are kept.
        self.forget_streams(&|known, mark| match known {
            Stream::Gateway(sender, other_epoch) if *sender == node && *other_epoch != epoch => {
                mark.end().is_some_and(|end| end > first)
            }
            _ => true,
        });
        self.set_stream_start(&stream, first);
        let stored_end = self.stream_progress(&stream).appended;
        if stored_end < next {
            self.gap(&stream, stored_end, next, "acknowledged elsewhere", now)?;
        }
        Ok(())
    }

    pub fn stream_progress(&self, stream: &Stream) -> StreamProgress {
        StreamProgress { synced: end(self.synced_watermark(stream)), appended: end(self.watermark(stream)) }
    }

    /// Like [`Log::stream_progress`], for the frames from `first` on, which have overtaken earlier ones.
    pub fn progress_from(&self, stream: &Stream, first: u64) -> StreamProgress {
        StreamProgress {
            synced: end_from(self.synced_watermark(stream), first),
            appended: end_from(self.watermark(stream), first),
        }
    }

    /// Returns how far another node's WAL is stored, across all its epochs. Every frame below that is here or is needed
    /// by no destination.
    pub fn node_progress(&self, node: NodeId) -> StreamProgress {
        let is_from_node = |stream: &Stream| matches!(stream, Stream::Gateway(of, _) if *of == node);
        let furthest =
            |marks: Vec<Watermark>| marks.iter().filter_map(Watermark::contiguous_end).max().unwrap_or_default();
        StreamProgress {
            synced: furthest(self.marks_synced(&is_from_node)),
            appended: furthest(self.marks(&is_from_node)),
        }
    }
}
