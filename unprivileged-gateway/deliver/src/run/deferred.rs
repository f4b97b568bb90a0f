//! Loki streams that are over their rate limit: their entries stay in the WAL while all other streams continue.
//!
//! The retry engine paces the entries that were refused. Later entries of those streams are left out of new batches, and
//! are read again in portions whenever the engine has sent the previous one. They therefore take no memory.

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
    /// Where the lines began that are open at the next frame to be read again, and that frame.
    from: Option<(u64, u64)>,
    joiner: Option<LineAssembler>,
    /// Whether the batch that is being encoded has entries of these streams.
    is_met: bool,
}

impl Deferred {
    /// A batch begins that leaves them out. `lead` is where the lines began that are open at its `first` frame.
    pub(super) fn follows(&mut self, lead: u64, first: u64) {
        self.from.get_or_insert((lead, first));
    }

    pub(super) fn met(&mut self, streams: &BTreeSet<String>) {
        self.is_met |= !self.streams.is_disjoint(streams);
    }

    /// A batch ends before `end`. Returns whether it has entries that are read again, and so must stay unfinished.
    pub(super) fn passes(&mut self, end: u64, batch: u64) -> bool {
        let is_met = std::mem::take(&mut self.is_met);
        if is_met {
            self.skipped.push_back(Skipped { end, batch, since: Instant::now() });
        } else if self.skipped.is_empty() {
            (self.from, self.joiner) = (None, None);
        }
        is_met
    }

    /// The first batch that waits for these streams.
    pub(super) fn first_batch(&self) -> Option<u64> {
        self.skipped.front().map(|skipped| skipped.batch)
    }
}

impl DestinationLoop {
    /// Leaves streams that the backend has refused for their rate out of the next batches.
    pub(super) fn defer(&mut self, streams: &[String], text: &str) {
        let is_new = |stream: &&String| !self.deferred.iter().any(|deferred| deferred.streams.contains(*stream));
        let streams: BTreeSet<String> = streams.iter().filter(is_new).cloned().collect();
        let Some(stream) = streams.first() else { return };
        let (destination, signal) = (&self.setup.id, self.setup.signal);
        tracing::warn!(%destination, %signal, stream, answer = text, "stream is over its limit, its records wait");
        self.deferred.push(Deferred { streams, ..Deferred::default() });
    }

    fn is_sending(&self, deferred: &Deferred) -> bool {
        deferred.streams.iter().any(|stream| self.engine.isolated_requests(source_of(stream)) > 0)
    }

    /// Lets streams of which nothing waits go with the others again. No batch may be open.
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

    /// Reads the next frames that streams were left out of. Returns the number of pushes, or `None` if nothing was read.
    fn read_again(&mut self, at: usize) -> Option<usize> {
        let Deferred { from, skipped, joiner, streams, .. } = &mut self.deferred[at];
        let ((lead, first), end) = ((*from)?, skipped.back()?.end);
        let (Skipped { batch, since, .. }, streams) = (*skipped.front()?, streams.clone());
        // A WAL that cannot be read now is read again at the next event.
        let read = self.setup.log.reader(lead).read(READ_BYTES).ok()?;
        let mut joiner = joiner.take().unwrap_or_else(|| self.setup.joiner.new_empty());
        let frames: Vec<_> = read.frames.into_iter().filter(|frame| frame.seq < end).collect();
        let next = frames.last().map_or(end, |frame| frame.seq + 1);
        let begin = frames.partition_point(|frame| frame.seq < first);
        self.filter().skim(&mut joiner, &frames[..begin]);
        let mut walk = EncodePosition::new(Part { frames: begin..frames.len(), streams: Some(streams) }, joiner);
        let mut pushes = 0;
        while let Some(round) = self.round(&frames, &mut walk, &BTreeSet::new()) {
            pushes += round.pushes.len();
            round.pushes.into_iter().for_each(|push| self.queue(push, batch, since));
        }
        let deferred = &mut self.deferred[at];
        (deferred.from, deferred.joiner) = (Some((next, next.max(first))), Some(walk.into_joiner()));
        while let Some(done) = deferred.skipped.pop_front_if(|skipped| skipped.end <= next) {
            self.tracker.finish(done.batch, Default::default());
        }
        Some(pushes)
    }
}
