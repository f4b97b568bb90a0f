//! Tracks which sequence numbers of another node are stored here, across restarts of either.
//!
//! Frames come by [`Log::append`] with their [`Origin`](crate::Origin). Limitation: a folder that is restored from an old copy reuses
//! numbers, and its new frames pass for duplicates.

use crate::log::{Log, Refused};
use crate::origin::{NodeId, Stream, Watermark};
use crate::record::Epoch;

/// How far a stream is held without a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct StreamProgress {
    /// Everything below it is on the disk, or declared missing there.
    pub synced: u64,
    /// Everything below it is synced by the next commit, unless that fails.
    pub appended: u64,
}

fn end(mark: Option<Watermark>) -> u64 {
    mark.and_then(|mark| mark.contiguous_end()).unwrap_or_default()
}

impl Log {
    /// Another node begins to send the frames of one epoch. Nothing below `first` will be sent again, so earlier epochs that end below it are
    /// forgotten. Frames from `first` to `next` were acknowledged to it, by this node or by another.
    pub fn begin_epoch(&self, node: NodeId, epoch: Epoch, (first, next): (u64, u64), now: u64) -> Result<(), Refused> {
        let stream = Stream::Gateway(node, epoch);
        self.forget_streams(&|s, mark| match s {
            Stream::Gateway(of, other) if *of == node && *other != epoch => mark.end().is_some_and(|end| end > first),
            _ => true,
        });
        self.set_stream_start(&stream, first);
        let held = self.stream_progress(&stream).appended;
        if held < next {
            self.gap(&stream, held, next, "acknowledged elsewhere", now)?;
        }
        Ok(())
    }

    /// How far a stream is held.
    pub fn stream_progress(&self, stream: &Stream) -> StreamProgress {
        StreamProgress { synced: end(self.synced_watermark(stream)), appended: end(self.watermark(stream)) }
    }

    /// How far another node's log is held, whichever of its starts gave the numbers: everything below is here, or needed by no destination.
    pub fn node_progress(&self, node: NodeId) -> StreamProgress {
        let is_its = |stream: &Stream| matches!(stream, Stream::Gateway(of, _) if *of == node);
        let furthest =
            |marks: Vec<Watermark>| marks.iter().filter_map(Watermark::contiguous_end).max().unwrap_or_default();
        StreamProgress { synced: furthest(self.marks_synced(&is_its)), appended: furthest(self.marks(&is_its)) }
    }
}
