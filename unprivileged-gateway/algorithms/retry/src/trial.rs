//! Chooses the record for a trial: a small request that shows whether the destination accepts anything.
//!
//! Trials rotate through the sources, so records that fail cannot hide those that would be accepted. A failed trial
//! leaves the backlog unchanged, so an outage of any length splits nothing.

use crate::backlog::{Backlog, BacklogKey};
use crate::{Failure, Order, Record, Request};
use fastrand::Rng;
use std::collections::HashMap;

/// A record, identified by its request and its index in that request.
type Candidate = (BacklogKey, usize);

/// The records of a source that may be sent now.
struct Candidates {
    first: Candidate,
    random: Candidate,
    count: u64,
}

/// The candidates of each source, in the order in which the sources occur in the backlog.
#[derive(Default)]
struct CandidatesBySource {
    sources: Vec<Candidates>,
    index_of_source: HashMap<u64, usize>,
}

impl CandidatesBySource {
    fn add(&mut self, source: u64, candidate: Candidate, rng: &mut Rng) {
        let index = *self.index_of_source.entry(source).or_insert(self.sources.len());
        if index == self.sources.len() {
            self.sources.push(Candidates { first: candidate, random: candidate, count: 0 });
        }

        let candidates = &mut self.sources[index];
        candidates.count += 1;
        // This is reservoir sampling: each record of the source is equally likely to remain.
        if rng.u64(..candidates.count) == 0 {
            candidates.random = candidate;
        }
    }

    /// Trials alternate between the oldest and the newest sources, because failing records collect at the front. Five
    /// sources come in the order 0, 4, 1, 3, 2. The first round takes their first records, and later ones random ones.
    fn for_trial(&self, trial: u32) -> Option<Candidate> {
        let count = self.sources.len();
        if count == 0 {
            return None;
        }

        let round = trial as usize / count;
        let turn = trial as usize % count;
        let candidates = &self.sources[if turn.is_multiple_of(2) { turn / 2 } else { count - 1 - turn / 2 }];
        Some(if round == 0 { candidates.first } else { candidates.random })
    }
}

/// The streams that a pass over the backlog has seen so far.
#[derive(Default)]
struct SeenStreams(HashMap<u64, SeenStream>);

struct SeenStream {
    first_time_s: u64,
    /// The number of its records that are too new to overtake the first one.
    beyond_window: u32,
}

impl SeenStreams {
    /// Adds the next record of the backlog, and returns whether the order allows sending it now.
    fn admit(&mut self, record: &Record, order: Order, failure: Failure) -> bool {
        let is_only_stream = self.0.len() == 1;
        let Some(stream) = self.0.get_mut(&record.stream) else {
            self.0.insert(record.stream, SeenStream { first_time_s: record.time_s, beyond_window: 0 });
            return true;
        };
        match order {
            Order::Strict => false,
            Order::Within(window) if record.time_s <= stream.first_time_s.saturating_add(window.as_secs()) => true,
            // If a single stream has only failing records within the window, nothing else can end the wait.
            Order::Within(_) => {
                stream.beyond_window += 1;
                is_only_stream && stream.beyond_window == 1 && !failure.is_transient()
            }
            Order::Any => true,
        }
    }
}

/// Returns a request with record `index` alone, and one with the other records, if there are any.
pub fn take_record<R: Request>(request: &R, index: usize) -> (R, Option<R>) {
    let part_of: Vec<usize> = (0..request.records().len()).map(|i| if i == index { 0 } else { 1 }).collect();
    let parts = if part_of.len() > 1 { request.partition(&part_of, 2) } else { None };
    match parts.map(<[R; 2]>::try_from) {
        Some(Ok([record, rest])) => (record, Some(rest)),
        _ => (request.clone(), None),
    }
}

impl<R: Request> Backlog<R> {
    /// Chooses the record for trial number `trial`, counted from 0. `failure` is the kind of the last failure.
    pub(crate) fn choose_trial(&self, trial: u32, failure: Failure, order: Order, rng: &mut Rng) -> Option<Candidate> {
        let mut candidates = CandidatesBySource::default();
        let mut streams = SeenStreams::default();
        for (key, entry) in &self.entries {
            let is_throttled = entry.group.is_some_and(|id| self.groups[&id].pace.is_some());
            let mut records = entry.request.records();
            if records.is_empty() {
                records.push(Record::default());
            }
            for (index, record) in records.iter().enumerate() {
                let is_in_order = streams.admit(record, order, failure);
                if entry.state.is_in_flight() || is_throttled || !is_in_order {
                    continue;
                }
                let candidate = (*key, index);
                if failure == Failure::Unreachable {
                    return Some(candidate);
                }
                candidates.add(record.source, candidate, rng);
            }
        }
        candidates.for_trial(trial)
    }
}
