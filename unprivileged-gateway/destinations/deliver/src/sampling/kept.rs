//! The traces that the cluster has kept, in memory and in the journal.
//!
//! Invariant: a trace is in the journal before a cursor moves on because of it, unless the disk fails.
//!
//! The journal is a sequence of [`Chunk`]s of decisions. A kept trace is *unfinished* until the records that a cursor
//! had passed before the decision are copied too. The sampler is *caught up* while no trace is unfinished.

use sampling::message::{Chunk, Group};
use sampling::{Passed, Recent, Rules, Threshold, TraceId, key};
use store::sampling::Journal;

/// The table of kept traces has `max_memory` divided by this.
const MEMORY_DIVISOR: usize = 4;
/// The filters of the traces that have not fitted have `max_memory` divided by this.
const FORGOTTEN_DIVISOR: usize = 16;
/// A decision outlives the period in which its trace was passed, so that no record is copied late twice.
const EXTRA_LIFETIME_MS: u64 = 80_000;
/// The maximum number of unfinished traces that fit into a chunk.
const UNFINISHED_MAX: usize = 16_384;

/// The kept traces that have been removed from the table for lack of memory.
struct Forgotten {
    /// `Passed` keeps its filters by sequence number, for which the count of `removals` stands in here.
    filters: Passed,
    removals: u64,
    lifetime_ms: u64,
    bytes_max: usize,
}

impl Forgotten {
    fn add(&mut self, keys: Vec<u64>, now_ms: u64) {
        if keys.is_empty() {
            return;
        }
        for key in keys {
            self.filters.add(key);
        }
        self.removals += 1;
        self.filters.advance(self.removals, now_ms);
        self.filters.end_period(now_ms);
    }
}

pub(super) struct Kept {
    pub(super) traces: Recent<Threshold>,
    forgotten: Forgotten,
    pub(super) journal: Journal,
    /// The chunks that other nodes have sent since the last call of [`Kept::add`].
    received: Vec<Chunk>,
    /// Whether the journal says that no late copies are due.
    is_caught_up: bool,
    /// The time of the last failed write to the journal.
    pub(super) failed_ms: u64,
    /// The start of this sampler if the journal could not be read then, and otherwise 0.
    pub(super) unreadable_ms: u64,
    started_ms: u64,
}

/// Yields each trace with the time before which it has no records.
pub(super) fn traces_since(group: &Group) -> impl Iterator<Item = (TraceId, u64)> {
    group.ids().map(|id| (id, group.since_ms))
}

fn report_unreadable(error: &std::io::Error) {
    tracing::error!(%error, "cannot read the journal of tail sampling; waiting spans are sent");
}

impl Kept {
    /// Reads the recent decisions from the journal. Also returns the unfinished traces, as [`traces_since`] does.
    pub(super) fn restore(
        files: std::sync::Arc<dyn wal::Disk>,
        rules: &Rules,
        now_ms: u64,
    ) -> (Kept, Vec<(TraceId, u64)>) {
        let journal = Journal::open(files.clone()).inspect_err(report_unreadable);
        let unreadable_ms = if journal.is_ok() { 0 } else { now_ms };
        let lifetime_ms = rules.late_ms + rules.give_up_ms() + EXTRA_LIFETIME_MS;
        let mut kept = Kept {
            traces: Recent::new(lifetime_ms, rules.memory_bytes / MEMORY_DIVISOR),
            forgotten: Forgotten {
                filters: Passed::new(Vec::new(), 0..0, now_ms),
                removals: 0,
                lifetime_ms: rules.late_ms,
                bytes_max: rules.memory_bytes / FORGOTTEN_DIVISOR,
            },
            journal: journal.unwrap_or_else(|_| Journal::empty(files)),
            received: Vec::new(),
            is_caught_up: false,
            failed_ms: 0,
            unreadable_ms,
            started_ms: now_ms,
        };
        let unfinished = kept.load_journal(lifetime_ms, now_ms);
        kept.is_caught_up = unfinished.is_empty();
        (kept, unfinished)
    }

    /// Remembers the decisions of the journal's last `lifetime_ms`, and returns the traces that are unfinished.
    fn load_journal(&mut self, lifetime_ms: u64, now_ms: u64) -> Vec<(TraceId, u64)> {
        // The lifetime of the decisions runs only while there is a sampler to apply them.
        let (last_file_ms, _) = self.journal.end();
        let ended_ms = last_file_ms.min(now_ms);
        let mut position = self.journal.position_at(ended_ms.saturating_sub(lifetime_ms));

        let mut unfinished = Vec::new();
        while position < self.journal.end() {
            match self.journal.read(&mut position) {
                Ok(chunks) => {
                    // A decision keeps the age that it had at the end of the journal.
                    let (file_ms, _) = position;
                    let learnt_ms = now_ms - ended_ms.saturating_sub(file_ms);
                    for chunk in chunks {
                        self.load_chunk(&chunk, &mut unfinished, learnt_ms, now_ms);
                    }
                }
                Err(error) => {
                    report_unreadable(&error);
                    self.unreadable_ms = now_ms;
                    break;
                }
            }
        }
        unfinished
    }

    fn load_chunk(&mut self, chunk: &Chunk, unfinished: &mut Vec<(TraceId, u64)>, learnt_ms: u64, now_ms: u64) {
        // Such a chunk reports progress: either all earlier traces are finished, or all that it does not list.
        if chunk.groups.is_empty() || chunk.is_caught_up {
            unfinished.retain(|(id, _)| !chunk.has_finished(key(*id)));
        }
        for group in &chunk.groups {
            for id in group.ids() {
                self.remember(id, group.threshold, learnt_ms, now_ms);
            }
            unfinished.extend(traces_since(group));
        }
    }

    /// Puts a trace into the table, where its lifetime runs from `learnt_ms`.
    fn remember(&mut self, id: TraceId, threshold: Threshold, learnt_ms: u64, now_ms: u64) {
        let evicted = self.traces.insert(key(id), threshold, learnt_ms);
        self.forgotten.add(evicted, now_ms);
    }

    /// Notes the time from which the journal has every decision.
    pub(super) fn begin(&mut self, now_ms: u64) {
        if self.journal.begun_ms().is_none() {
            let is_caught_up = true;
            self.write(vec![Chunk::default()], is_caught_up, now_ms);
        }
    }

    /// Takes the chunks of another node. `offset_ms` is this node's clock less that one's.
    pub(super) fn receive(&mut self, chunks: Vec<Chunk>, offset_ms: i64) {
        let dated = |chunk: Chunk| Chunk { decided_ms: chunk.decided_ms.saturating_add_signed(offset_ms), ..chunk };
        self.received.extend(chunks.into_iter().map(dated));
    }

    /// Adds this member's decisions and the received ones. Returns the chunks, reduced to the traces that are new.
    pub(super) fn add(&mut self, own: Vec<Chunk>, now_ms: u64) -> Vec<Chunk> {
        // Another node's progress says nothing about the copies of this one, so only its decisions are used.
        let received = self.received.drain(..).map(|chunk| Chunk {
            is_own: false,
            is_caught_up: false,
            unfinished: Vec::new(),
            ..chunk
        });
        let mut chunks: Vec<Chunk> = received.chain(own).collect();
        for chunk in &mut chunks {
            self.remember_new_traces(chunk, now_ms);
        }
        chunks.retain(|chunk| !chunk.groups.is_empty());

        self.traces.expire(now_ms);
        let Forgotten { filters, lifetime_ms, bytes_max, .. } = &mut self.forgotten;
        filters.expire(now_ms.saturating_sub(*lifetime_ms), *bytes_max);
        chunks
    }

    /// Remembers the traces of a chunk that are new, and removes the others from the chunk.
    fn remember_new_traces(&mut self, chunk: &mut Chunk, now_ms: u64) {
        // A member that has just joined gets the earlier decisions, which are not news to the cluster.
        let learnt_ms = if chunk.decided_ms < self.started_ms { chunk.decided_ms } else { now_ms };
        let learnt_ms = learnt_ms.max(self.traces.oldest_ms(now_ms));
        for group in &mut chunk.groups {
            let threshold = group.threshold;
            group.retain(|id| {
                let is_new = self.traces.get(key(id)).is_none();
                if is_new {
                    self.remember(id, threshold, learnt_ms, now_ms);
                }
                is_new
            });
        }
        chunk.groups.retain(|group| !group.ids.is_empty());
    }

    /// Whether a trace that is not in the table may have been kept.
    pub(super) fn may_have_forgotten(&self, key: u64) -> bool {
        let since_ms = 0;
        self.forgotten.filters.ranges(key, since_ms).next().is_some()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.traces.memory_bytes() + self.forgotten.filters.memory_bytes()
    }

    /// Notes that the earlier records of all kept traces but these have been copied, so that a restart skips those.
    pub(super) fn note_progress(&mut self, mut unfinished: Vec<u64>, now_ms: u64) {
        unfinished.sort_unstable();
        unfinished.dedup();
        // An empty list would not read as progress, and a shortened one would mark the omitted traces as finished.
        if (1..=UNFINISHED_MAX).contains(&unfinished.len()) {
            let is_caught_up = false;
            self.write(vec![Chunk { unfinished, ..Chunk::default() }], is_caught_up, now_ms);
        }
    }

    /// `is_caught_up` says whether the earlier records of all kept traces, including these, have been copied.
    pub(super) fn write(&mut self, mut chunks: Vec<Chunk>, is_caught_up: bool, now_ms: u64) {
        let is_noted_already = self.is_caught_up && chunks.is_empty();
        if is_caught_up && !is_noted_already {
            chunks.push(Chunk { is_caught_up, ..Chunk::default() });
        }
        if chunks.is_empty() {
            return;
        }
        self.is_caught_up = is_caught_up;
        if let Err(error) = self.journal.append(&chunks, now_ms) {
            // Log only the first failure after a minute without any.
            if now_ms > self.failed_ms + 60_000 {
                tracing::error!(%error, "cannot write the journal of tail sampling; other members send all spans");
            }
            self.failed_ms = now_ms;
        }
    }
}
