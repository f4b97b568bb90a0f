//! The one walk that every log line and span gets in advance (ADR 44). It serves the figures of the local view and the
//! keys of the index together, because finding the records of a frame costs more than either of them.

use super::Searcher;
use super::catalog::Storage;
use super::follower::Follower;
use super::recent::{Counter, Position};
use super::table::Builder;
use super::walk::{Head, Sender, Visitor, Walker};
use crate::View;
use logs::chunk::join::LineAssembler;
use model::otlp::RequestKind;
use model::signal::Signal;
use std::sync::Arc;
use store::frame_codec::DecodedFrame;
use wal::{Frame, Log};

/// Follows the WALs of logs or those of traces.
pub(crate) struct Pass {
    shards: Vec<Shard>,
    /// This is `None` without a local view.
    counter: Option<Counter>,
}

struct Shard {
    log: Log,
    walker: Walker,
    /// Only a WAL that retains records has one.
    follower: Option<Follower>,
}

impl Pass {
    pub(crate) fn new(storage: &Storage, signal: Signal, view: Option<View>, searcher: &Searcher) -> Pass {
        let shard = |log: &Log| Shard {
            log: log.clone(),
            walker: storage.walker().of_names(),
            follower: log.retains().then(|| Follower::new(searcher.catalog.clone(), storage.clone(), log.clone())),
        };

        Pass {
            shards: storage.shards(signal).map(shard).collect(),
            counter: view.map(|view| Counter::new(view, signal)),
        }
    }

    /// Applies the labels of a reloaded configuration.
    pub(crate) fn configure(&mut self, storage: &Storage) {
        for Shard { walker, follower, .. } in &mut self.shards {
            walker.set_labels(storage.labels.clone());
            if let Some(follower) = follower {
                follower.configure(storage);
            }
        }
    }

    /// Indexes the next frame of a shard, and counts it if it `is_recent`.
    ///
    /// Returns false if the frame cannot be decoded. Its records before the fault are counted.
    pub(crate) fn add(&mut self, shard: usize, frame: &Frame, is_recent: bool) -> bool {
        let Shard { log, walker, follower } = &mut self.shards[shard];
        let before = Position { seq: frame.seq, read_from: walker.read_from() };

        let mut visitors = Visitors {
            counter: if is_recent { self.counter.as_mut() } else { None },
            builder: follower.as_mut().and_then(|follower| follower.begin_frame(frame, before.read_from)),
        };
        let is_valid = walker.walk(log, frame, &mut visitors);

        if let Some(builder) = visitors.builder
            && !is_valid
        {
            builder.add_damage();
        }
        if let Some(counter) = visitors.counter {
            let after = Position { seq: frame.seq + 1, read_from: walker.read_from() };
            counter.end_frame(shard, frame, before, after);
        }
        is_valid
    }

    /// Notes that some frames of a shard could not be read.
    pub(crate) fn skip(&mut self, shard: usize) {
        if let Some(follower) = &mut self.shards[shard].follower {
            follower.abandon();
        }
    }

    /// Saves the indexes of segments that were sealed after their last frame. Call it when no frame is unread.
    pub(crate) fn finish_sealed(&mut self) {
        for Shard { walker, follower, .. } in &mut self.shards {
            if let Some(follower) = follower {
                follower.finish_if_complete(walker.read_from());
            }
        }
    }

    /// Returns the assembler of the first shard, which has the lines of files.
    pub(crate) fn assembler(&self) -> Option<&LineAssembler> {
        self.shards.first().map(|shard| shard.walker.assembler())
    }
}

/// Those who want the records of the current frame.
struct Visitors<'a> {
    counter: Option<&'a mut Counter>,
    builder: Option<&'a mut Builder>,
}

impl Visitor for Visitors<'_> {
    fn times_may_change(&mut self, boot: u64) {
        if let Some(builder) = &mut self.builder {
            builder.times_may_change(boot);
        }
    }

    fn frame(&mut self, frame: &DecodedFrame) {
        if let Some(counter) = &mut self.counter {
            counter.begin_frame(frame);
        }
    }

    fn request(&mut self, _: RequestKind, _: &[u8]) -> bool {
        self.counter.is_some() || self.builder.is_some()
    }

    fn sender(&mut self, sender: &Arc<Sender>) -> bool {
        if let Some(counter) = &mut self.counter {
            counter.begin_sender(sender);
        }
        if let Some(builder) = &mut self.builder {
            builder.sender(sender);
        }
        self.counter.is_some() || self.builder.is_some()
    }

    #[inline]
    fn record(&mut self, sender: &Arc<Sender>, _: u64, head: Head<'_>) {
        // For a line of a file, finding the level is the largest cost.
        let level = head.level();

        if let Some(counter) = &mut self.counter {
            counter.add(&head, level);
        }
        if let Some(builder) = &mut self.builder {
            builder.add_keys(sender, &head, level);
        }
    }
}
