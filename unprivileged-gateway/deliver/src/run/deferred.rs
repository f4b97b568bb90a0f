//! Defers Loki streams that exceed their rate limit: their entries stay in the WAL while all other streams continue.
//!
//! The retry engine paces the entries that were refused. Later entries of those streams are omitted from new batches,
//! and are reread in portions whenever the engine has sent the previous one. They therefore use no memory.

use super::DestinationLoop;
use crate::push::{Push, source_of};
use crate::transform::{EncodePosition, Part};
use logs::chunk::join::LineAssembler;
use process::route::Target;
use retry::{Engine, TenantName};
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
            self.from = None;
            self.assembler = None;
        }
        has_entries
    }

    /// Returns the first frame in which entries of these streams may have been omitted.
    pub(super) fn first_frame(&self) -> Option<u64> {
        self.from.map(|(_, first)| first)
    }

    /// Returns the first batch that waits for these streams.
    pub(super) fn first_batch(&self) -> Option<u64> {
        self.skipped.front().map(|skipped| skipped.batch)
    }

    fn is_sending(&self, engine: &Engine<Push>) -> bool {
        self.streams.iter().any(|stream| engine.isolated_requests(source_of(stream)) > 0)
    }
}

impl DestinationLoop {
    /// Omits streams that the backend has rate-limited from the next batches of their tenant.
    pub(super) fn defer(&mut self, name: &str, streams: &[String], text: &str) {
        let Some(all) = self.tenants.get_mut(name).map(|tenant| &mut tenant.state.deferred) else { return };
        let is_new = |stream: &&String| !all.iter().any(|deferred| deferred.streams.contains(*stream));
        let streams: BTreeSet<String> = streams.iter().filter(is_new).cloned().collect();
        let Some(stream) = streams.first() else { return };
        let destination = &self.setup.id;
        let signal = self.setup.signal;
        tracing::warn!(
            %destination, %signal, stream, answer = text, "stream exceeds Loki's limit; delaying its records"
        );
        all.push(Deferred { streams, ..Deferred::default() });
    }

    /// Stops deferring the streams that have no backlog left.
    pub(super) fn end_deferrals(&mut self) {
        for (_, tenant) in self.tenants.iter_mut().filter(|(_, tenant)| tenant.state.open.is_none()) {
            tenant
                .state
                .deferred
                .retain(|deferred| !deferred.skipped.is_empty() || deferred.is_sending(&tenant.engine));
        }
    }

    /// Gives the engines the next portion of each stream whose previous one is settled.
    pub(super) fn read_deferred(&mut self) {
        let all = self
            .tenants
            .iter()
            .flat_map(|(name, tenant)| (0..tenant.state.deferred.len()).map(|at| (name.clone(), at)));
        for (name, at) in all.collect::<Vec<_>>() {
            while self.read_again(&name, at) == Some(0) {}
        }
    }

    /// Rereads the next deferred frames. Returns the number of pushes, or `None` if nothing was read.
    fn read_again(&mut self, name: &TenantName, at: usize) -> Option<usize> {
        let tenant = self.tenants.get_mut(name).filter(|tenant| tenant.engine.has_capacity())?;
        let deferred = tenant.state.deferred.get_mut(at).filter(|deferred| !deferred.is_sending(&tenant.engine))?;
        let Deferred { from, skipped, assembler, streams, .. } = deferred;
        let (lead, first) = (*from)?;
        let end = skipped.back()?.end;
        let Skipped { batch, since, .. } = *skipped.front()?;
        let streams = streams.clone();
        // A failed read is retried at the next event.
        let read = self.setup.log.reader(lead).read(READ_BYTES).ok()?;
        let mut assembler = assembler.take().unwrap_or_else(|| self.setup.assembler.new_empty());
        let mut frames: Vec<_> = read.frames.into_iter().filter(|frame| frame.seq < end).collect();
        let next = frames.last().map_or(end, |frame| frame.seq + 1);
        frames.retain(|frame| !self.setup.recipient.is_foreign(frame));
        // A router assembles the lines itself.
        let mut routed_lines = None;
        if let Some(router) = &self.setup.router {
            let lines = routed_lines.insert(std::mem::replace(&mut assembler, self.setup.assembler.new_empty()));
            frames = router.split(&frames, lines).remove(&Target::Tenant(name.to_string())).unwrap_or_default();
        }
        let begin = frames.partition_point(|frame| frame.seq < first);
        self.filter().skim(&mut assembler, &frames[..begin]);
        let mut position = EncodePosition::new(Part { frames: begin..frames.len(), streams: Some(streams) }, assembler);
        let mut pushes = 0;
        while let Some(round) = self.round(name, &frames, &mut position, &BTreeSet::new()) {
            pushes += round.pushes.len();
            for push in round.pushes {
                self.queue(name, push, batch, since);
            }
        }
        let deferred = self.tenants.get_mut(name)?.state.deferred.get_mut(at)?;
        deferred.from = Some((next, next.max(first)));
        deferred.assembler = routed_lines.or(Some(position.into_assembler()));
        while let Some(done) = deferred.skipped.pop_front_if(|skipped| skipped.end <= next) {
            self.tracker.finish(done.batch, Default::default());
        }
        Some(pushes)
    }
}
