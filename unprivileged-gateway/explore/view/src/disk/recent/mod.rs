//! The newest log lines and spans, which the local view reads from the WALs when it is asked (ADR 44).
//!
//! No record is kept in memory. The [`Counter`] notes which frames are recent, and a query walks those with the
//! [`Selector`] of `arrival`. It needs no index, because the size of the recent frames is limited.
//!
//! Invariant: a query sees exactly the frames that the pass has seen, so it agrees with the figures of the services.

mod counter;
mod lines;
mod tail;
mod traces;
mod window;

pub(super) use counter::Counter;
pub use tail::Tail;
pub(crate) use traces::{OwnSpans, SeenTraces};
pub(super) use window::Position;
pub(crate) use window::Window;

use super::arrival::{Found, Scope, Selector};
use super::catalog::Storage;
use super::part::Paging;
use super::queries::{Matcher, Records, Request};
use super::walk::Walker;
use crate::View;
use api::CoveredRange;
use model::signal::Signal;
use std::cell::Cell;
use std::collections::VecDeque;
use store::history::is_recent_original;
use store::reader::BATCH_BYTES;
use wal::{Frame, Log};
use window::{Piece, Positions};

/// The recent frames of one signal at one moment.
#[derive(Default)]
struct Frames {
    storage: Storage,
    /// The WAL of each shard.
    logs: Vec<Log>,
    pieces: Vec<Piece>,
    /// The frames that are in no WAL.
    unstored: Vec<Frame>,
    covers: CoveredRange,
    /// The number of records that the last walk could not read.
    unreadable: Cell<u64>,
}

impl View {
    fn recent_frames(&self, signal: Signal) -> Frames {
        self.recent_frames_after(signal, &Positions::default(), |_| ())
    }

    /// Returns the recent frames from `cursor` on. `observe` sees the window in the state that they are taken from.
    fn recent_frames_after(&self, signal: Signal, cursor: &Positions, observe: impl FnOnce(&Window)) -> Frames {
        let storage = self.0.storage.lock().clone();
        let logs: Vec<Log> = storage.shards(signal).cloned().collect();
        let oldest_seqs: Vec<u64> = logs.iter().map(|log| log.stats().oldest_seq).collect();

        let buffers = &mut *self.buffers();
        let window = if signal == Signal::Logs { &mut buffers.logs } else { &mut buffers.traces };
        window.evict_deleted(&oldest_seqs);
        observe(window);

        let pieces = window.pieces_after(cursor);
        let mut frames = Frames { storage, logs, pieces, covers: window.covers(), ..Frames::default() };
        if signal == Signal::Traces {
            buffers.own_spans.add_to(&mut frames, window.evicted_until);
        }
        frames
    }
}

impl Frames {
    /// Returns the range of the frames. Records that the last walk could not read count as evicted.
    fn covers(&self) -> CoveredRange {
        CoveredRange { evicted: self.covers.evicted + self.unreadable.get(), ..self.covers }
    }

    /// Returns a number that identifies a frame among those of all shards.
    ///
    /// With several shards, it ascends with the time of arrival. Frames within 65 microseconds may be swapped.
    fn number(&self, shard: usize, frame: &Frame) -> u64 {
        if self.logs.len() == 1 {
            return frame.seq;
        }

        // The sequence numbers of shards overlap. The lowest 16 bits of the time make room for one of the 64 shards,
        // and for the lowest bits of the sequence number.
        (frame.appended_at & !0xffff) | (shard as u64) << 10 | (frame.seq & 0x3ff)
    }

    /// Visits the records that match, in about the order of their arrival. Each shard keeps its own order.
    fn each_match(&self, records: Records, visit: &mut dyn FnMut(Found<'_, '_>)) {
        self.walk(records, Scope::Matches, &mut Vec::new(), visit);
    }

    /// If `walkers` has those of a walk that ended where this one begins, unfinished lines need not be read again.
    fn walk(&self, records: Records, scope: Scope, walkers: &mut Vec<Walker>, visit: &mut dyn FnMut(Found<'_, '_>)) {
        let request = Request { records, paging: Paging::default(), node: String::new(), view: None };
        let mut matcher = Matcher::new(&request, &self.storage);
        let mut visit = |found: Found<'_, '_>, _: &mut Matcher<'_>| visit(found);

        let new_walker = || self.storage.walker();
        walkers.resize_with(self.logs.len(), new_walker);
        let mut readers: Vec<PieceReader<'_>> = self.logs.iter().map(PieceReader::new).collect();

        for piece in &self.pieces {
            let (Some(reader), Some(walker)) = (readers.get_mut(piece.shard), walkers.get_mut(piece.shard)) else {
                continue;
            };
            let log = reader.log;
            walker.seek(log, piece.start.read_from, piece.start.seq);
            reader.read(piece, |frame| {
                let number = self.number(piece.shard, frame);
                walker.walk(log, frame, &mut Selector::new(&mut matcher, scope, number, &mut visit));
            });
        }
        self.unreadable.set(readers.iter().map(|reader| reader.unreadable).sum());

        let mut walker = new_walker();
        for frame in &self.unstored {
            walker.walk_prepared(frame, &mut Selector::new(&mut matcher, scope, 0, &mut visit));
        }
    }
}

/// Reads the pieces of one shard in their order.
struct PieceReader<'a> {
    log: &'a Log,
    reader: Option<wal::Reader>,
    /// The frames that have been read beyond the last piece.
    ahead: VecDeque<Frame>,
    /// The number of records that were damaged or deleted. A read error counts as one for each frame.
    unreadable: u64,
    has_failed: bool,
}

impl<'a> PieceReader<'a> {
    fn new(log: &'a Log) -> PieceReader<'a> {
        PieceReader { log, reader: None, ahead: VecDeque::new(), unreadable: 0, has_failed: false }
    }

    fn read(&mut self, piece: &Piece, mut visit: impl FnMut(&Frame)) {
        self.reader.take_if(|reader| reader.position() < piece.start.seq);
        let reader = self.reader.get_or_insert_with(|| self.log.search_reader(piece.start.seq));

        loop {
            while let Some(frame) = self.ahead.pop_front_if(|frame| frame.seq < piece.end_seq) {
                if frame.seq >= piece.start.seq && is_recent_original(self.log, &frame) {
                    visit(&frame);
                }
            }
            if reader.position() >= piece.end_seq {
                return;
            }

            match reader.read(BATCH_BYTES) {
                Ok(batch) if batch.frames.is_empty() && batch.skipped.is_empty() => return,
                Ok(batch) => {
                    self.unreadable += batch.skipped.iter().map(|gap| gap.items).sum::<u64>();
                    self.ahead.extend(batch.frames);
                }
                Err(error) => {
                    if !std::mem::replace(&mut self.has_failed, true) {
                        tracing::warn!(log = self.log.name(), %error, "failed to read some recent records");
                    }
                    self.unreadable += piece.end_seq - reader.position().min(piece.end_seq);
                    return;
                }
            }
        }
    }
}
