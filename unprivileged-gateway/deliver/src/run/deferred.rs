//! Defers Loki streams that exceed their rate limit: their entries stay in the WAL while all other streams continue.
//!
//! The retry engine paces the entries that were refused. Later entries of those streams are omitted from new batches,
//! and are reread in portions whenever the engine has sent the previous one. They therefore use no memory.

use super::DestinationLoop;
use crate::push::source_of;
use crate::transform::{EncodePosition, Part};
use model::chunk::join::LineAssembler;
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

/// The size of the portions that are read again.
const READ_BYTES: usize = 256 << 10;

/// A batch that was sent without these streams.
#[derive(Clone, Copy)]
struct Skipped {
    end: u64,
    batch: u64,
    since: Instant,
}

/// Streams that were limited together.
#[derive(Default)]
pub(super) struct Deferred {
    pub(super) streams: BTreeSet<String>,
    skipped: VecDeque<Skipped>,
    /// The first frame that is needed for unfinished lines, and the next frame to reread.
    from: Option<(u64, u64)>,
    assembler: Option<LineAssembler>,
    /// Whether the batch that is being encoded has entries of these streams.
    has_entries: bool,
}

impl Deferred {
    /// Begins a batch at frame `first` that omits these streams. Its unfinished lines begin in frame `lead`.
    pub(super) fn begin_batch(&mut self, lead: u64, first: u64) {
        self.from.get_or_insert((lead, first));
    }

    pub(super) fn note_skipped(&mut self, streams: &BTreeSet<String>) {
        self.has_entries |= !self.streams.is_disjoint(streams);
    }

    /// Ends a batch before frame `end`. Returns whether it has entries to reread, and so must stay unfinished.
    pub(super) fn end_batch(&mut self, end: u64, batch: u64) -> bool {
        let has_entries = std::mem::take(&mut self.has_entries);
        if has_entries {
            self.skipped.push_back(Skipped { end, batch, since: Instant::now() });
        } else if self.skipped.is_empty() {
            (self.from, self.assembler) = (None, None);
        }
        has_entries
    }

    /// Returns the first batch that waits for these streams.
    pub(super) fn first_batch(&self) -> Option<u64> {
        self.skipped.front().map(|skipped| skipped.batch)
    }
}

impl DestinationLoop {
    /// Omits streams that the backend has rate-limited from the next batches.
    pub(super) fn defer(&mut self, streams: &[String], text: &str) {
        let is_new = |stream: &&String| !self.deferred.iter().any(|deferred| deferred.streams.contains(*stream));
        let streams: BTreeSet<String> = streams.iter().filter(is_new).cloned().collect();
        let Some(stream) = streams.first() else { return };
        let (destination, signal) = (&self.setup.id, self.setup.signal);
        tracing::warn!(
            %destination, %signal, stream, answer = text, "stream exceeds Loki's limit; delaying its records"
        );
        self.deferred.push(Deferred { streams, ..Deferred::default() });
    }

    fn is_sending(&self, deferred: &Deferred) -> bool {
        deferred.streams.iter().any(|stream| self.engine.isolated_requests(source_of(stream)) > 0)
    }

    /// Stops deferring the streams that have no backlog left. No batch may be open.
    pub(super) fn end_deferrals(&mut self) {
        let mut all = std::mem::take(&mut self.deferred);
        all.retain(|deferred| !deferred.skipped.is_empty() || self.is_sending(deferred));
        self.deferred = all;
    }

    /// Gives the engine the next portion of each stream whose previous one is settled.
    pub(super) fn read_deferred(&mut self) {
        for at in 0..self.deferred.len() {
            while self.engine.has_capacity() && !self.is_sending(&self.deferred[at]) && self.read_again(at) == Some(0) {
            }
        }
    }

    /// Rereads the next deferred frames. Returns the number of pushes, or `None` if nothing was read.
    fn read_again(&mut self, at: usize) -> Option<usize> {
        let Deferred { from, skipped, assembler, streams, .. } = &mut self.deferred[at];
        let ((lead, first), end) = ((*from)?, skipped.back()?.end);
        let (Skipped { batch, since, .. }, streams) = (*skipped.front()?, streams.clone());
        // A failed read is retried at the next event.
        let read = self.setup.log.reader(lead).read(READ_BYTES).ok()?;
        let mut assembler = assembler.take().unwrap_or_else(|| self.setup.assembler.new_empty());
        let frames: Vec<_> = read.frames.into_iter().filter(|frame| frame.seq < end).collect();
        let next = frames.last().map_or(end, |frame| frame.seq + 1);
        let begin = frames.partition_point(|frame| frame.seq < first);
        self.filter().skim(&mut assembler, &frames[..begin]);
        let mut position = EncodePosition::new(Part { frames: begin..frames.len(), streams: Some(streams) }, assembler);
        let mut pushes = 0;
        while let Some(round) = self.round(&frames, &mut position, &BTreeSet::new()) {
            pushes += round.pushes.len();
            round.pushes.into_iter().for_each(|push| self.queue(push, batch, since));
        }
        let deferred = &mut self.deferred[at];
        (deferred.from, deferred.assembler) = (Some((next, next.max(first))), Some(position.into_assembler()));
        while let Some(done) = deferred.skipped.pop_front_if(|skipped| skipped.end <= next) {
            self.tracker.finish(done.batch, Default::default());
        }
        Some(pushes)
    }
}
