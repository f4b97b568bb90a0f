//! Chooses the record for a trial: a small request that shows whether the destination accepts anything.
//!
//! Trials rotate through the sources, so records that fail cannot hide those that would be accepted. A failed trial
//! leaves the backlog unchanged, so an outage of any length splits nothing.

use crate::backlog::{Backlog, BacklogKey};
use crate::{Failure, Order, Request};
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

/// Returns a request with record `index` alone, and one with the other records, if there are any.
pub fn take_record<R: Request>(request: &R, index: usize) -> (R, Option<R>) {
    let part_of: Vec<usize> = (0..request.records().len()).map(|i| usize::from(i != index)).collect();
    let parts = (part_of.len() > 1).then(|| request.partition(&part_of, 2)).flatten();
    match parts.map(<[R; 2]>::try_from) {
        Some(Ok([record, rest])) => (record, Some(rest)),
        _ => (request.clone(), None),
    }
}

impl<R: Request> Backlog<R> {
    /// Chooses the record for trial number `trial`, counted from 0. `failure` is the kind of the last failure.
    pub(crate) fn choose_trial(&self, trial: u32, failure: Failure, order: Order, rng: &mut Rng) -> Option<Candidate> {
        let mut sources = Vec::<Candidates>::new();
        let mut numbers = HashMap::new();
        // For each stream this holds the time of its first record, and how many records were too late for it.
        let mut streams: HashMap<u64, (u64, u32)> = HashMap::new();
        for (key, entry) in &self.entries {
            let is_throttled = entry.group.is_some_and(|id| self.groups[&id].pace.is_some());
            let mut records = entry.request.records();
            records.resize(records.len().max(1), Default::default());
            for (index, record) in records.iter().enumerate() {
                let is_first = !streams.contains_key(&record.stream);
                let is_only = streams.len() == 1;
                let (first_s, too_late) = streams.entry(record.stream).or_insert((record.time_s, 0));
                let may_overtake = match order {
                    Order::Strict => false,
                    Order::Within(window) if record.time_s <= first_s.saturating_add(window.as_secs()) => true,
                    // If a single stream has only failing records within the window, nothing else can end the wait.
                    Order::Within(_) => {
                        *too_late += 1;
                        is_only && *too_late == 1 && !failure.is_transient()
                    }
                    Order::Any => true,
                };
                if entry.state.is_in_flight() || is_throttled || !(is_first || may_overtake) {
                    continue;
                }
                let candidate = (*key, index);
                if failure == Failure::Unreachable {
                    return Some(candidate);
                }
                let number = *numbers.entry(record.source).or_insert_with(|| {
                    sources.push(Candidates { first: candidate, random: candidate, count: 0 });
                    sources.len() - 1
                });
                let source = &mut sources[number];
                source.count += 1;
                if rng.u64(..source.count) == 0 {
                    source.random = candidate;
                }
            }
        }
        let round = (trial as usize).checked_div(sources.len())?;
        // The newest source is tried second, because failing records collect at the front.
        let turn = trial as usize % sources.len();
        let source = &sources[if turn.is_multiple_of(2) { turn / 2 } else { sources.len() - 1 - turn / 2 }];
        Some(if round == 0 { source.first } else { source.random })
    }
}
