//! Splits requests to find the records that fail, to fit a size limit, and to separate isolated sources.
//!
//! A split is described by `part_of`, which gives each record the number of its part; see [`Request::partition`].
//!
//! The parts of a request are ordered by their *places* in the backlog, and an entry owns a *span* of places for its
//! own parts. For example, halving one stream at place 0 with span 8 gives entries at places 0 and 4, each with span 4.

use crate::backlog::{Backlog, BacklogKey};
use crate::entry::{Blame, Entry, Extent};
use crate::group::{GroupId, SAMPLES};
use crate::{Record, Request};
use std::collections::HashMap;
use std::hash::Hash;
use std::time::Instant;

/// Numbers the distinct values in the order of their first occurrence. Returns each item's number, and the values.
pub(crate) fn number_distinct<T: Copy + Eq + Hash>(items: impl Iterator<Item = T>) -> (Vec<usize>, Vec<T>) {
    let mut known = HashMap::new();
    let mut values = Vec::new();
    let mut numbers = Vec::with_capacity(items.size_hint().0);
    for item in items {
        let number = *known.entry(item).or_insert(values.len());
        if number == values.len() {
            values.push(item);
        }
        numbers.push(number);
    }
    (numbers, values)
}

/// Assigns records to two halves of similar size, so that records with the same key stay together.
fn halves_by(records: &[Record], key: impl Fn(&Record) -> u64) -> Option<Vec<usize>> {
    let (numbers, keys) = number_distinct(records.iter().map(key));
    if keys.len() < 2 {
        return None;
    }

    let mut sorted = numbers.clone();
    let (_, &mut median, _) = sorted.select_nth_unstable(numbers.len() / 2);
    // Each half gets at least one key.
    let second_half_from = median.clamp(1, keys.len() - 1);
    Some(numbers.iter().map(|number| if *number < second_half_from { 0 } else { 1 }).collect())
}

/// How an entry is split in two.
struct Halving {
    part_of: Vec<usize>,
    /// The number of places by which the second half follows the first.
    distance: u64,
    /// The span of each half.
    span: u64,
}

impl Halving {
    /// Returns `None` if the records cannot be halved within `span`.
    fn of(records: &[Record], span: u64) -> Option<Halving> {
        let by_key = halves_by(records, |record| record.source).or_else(|| halves_by(records, |record| record.stream));
        if let Some(part_of) = by_key {
            // These halves have no stream in common, so they share a place and may be sent concurrently.
            return Some(Halving { part_of, distance: 0, span });
        }
        if records.len() < 2 || span < 2 {
            return None;
        }

        // The halves of one stream must be sent in order.
        let part_of = (0..records.len()).map(|i| if i < records.len() / 2 { 0 } else { 1 }).collect();
        Some(Halving { part_of, distance: span / 2, span: span / 2 })
    }
}

impl<R: Request> Backlog<R> {
    /// Inserts the halves of an entry: by source, else by series, else in order. An entry that cannot be split is
    /// inserted as a single record.
    pub(crate) fn insert_halves(&mut self, key: BacklogKey, entry: Entry<R>, records: &[Record]) {
        if let Some(Halving { part_of, distance, span }) = Halving::of(records, entry.span)
            && let Some(halves) = entry.request.partition(&part_of, 2)
        {
            for (half, place) in halves.into_iter().zip([key.place, key.place + distance]) {
                let mut half_key = key;
                half_key.place = place;
                self.insert(half_key, Entry { span, ..entry.part(half) });
            }
        } else {
            self.insert(key, Entry { extent: entry.extent.max(Extent::Single), ..entry });
        }
    }

    /// Inserts evenly spread series of an entry one by one, and the others together. The responses to these samples
    /// show whether all series of a source fail or only some.
    pub(crate) fn insert_samples(&mut self, key: BacklogKey, entry: Entry<R>, records: &[Record]) {
        let (numbers, streams) = number_distinct(records.iter().map(|record| record.stream));
        let step = streams.len() / SAMPLES;
        if step <= 1 {
            return self.insert_halves(key, entry, records);
        }

        // Every `step`th series is a sample with a part of its own, and part `SAMPLES` takes all others.
        // They are counted from the end, where a scrape has `up` and the other series that the gateway writes itself.
        let part_of: Vec<usize> = numbers
            .iter()
            .map(|number| streams.len() - 1 - number)
            .map(|from_end| if from_end % step == 0 { (from_end / step).min(SAMPLES) } else { SAMPLES })
            .collect();
        match entry.request.partition(&part_of, SAMPLES + 1) {
            Some(parts) => {
                for part in parts {
                    self.insert(key, entry.part(part));
                }
            }
            None => self.insert_halves(key, entry, records),
        }
    }

    /// Moves the records of isolated sources and series from an entry to their groups. Returns whether there were any.
    pub(crate) fn route(&mut self, key: BacklogKey, now: Instant) -> bool {
        let Some(entry) = self.entries.get(&key).filter(|entry| self.may_hold_isolated(entry)) else { return false };
        let current = entry.group;
        let (part_of, groups) =
            number_distinct(entry.request.records().iter().map(|record| self.group_of(record, current)));
        let parts = match groups[..] {
            [] => None,
            [only] if only == current => None,
            [_] => Some(vec![entry.request.clone()]),
            _ => entry.request.partition(&part_of, groups.len()),
        };
        let Some(parts) = parts else { return false };

        let Some(entry) = self.remove(key) else { return false };
        for (request, group) in parts.into_iter().zip(groups) {
            let mut part = entry.part(request);
            if group != current
                && let Some(id) = group
            {
                self.isolate(&mut part, id, now);
            } else {
                // The records that were removed are the likely cause of its failures.
                part.blame = Blame::None;
                part.failed_at = None;
            }
            self.insert(key, part);
        }
        if current.is_some() {
            self.prune(current, now);
        }
        true
    }

    /// Returns the group to which a record belongs that is now in the group `current`.
    fn group_of(&self, record: &Record, current: Option<GroupId>) -> Option<GroupId> {
        let source = GroupId::Source(record.source);
        let streams = GroupId::Streams(record.source);
        // A record passes through its source's group first, because earlier records of its series may be waiting there.
        if current.is_none() && self.groups.contains_key(&source) {
            return Some(source);
        }
        let is_isolated = self.groups.get(&streams).is_some_and(|group| group.streams.contains_key(&record.stream));
        if is_isolated { Some(streams) } else { current }
    }

    /// Splits off the [`Request::solitary_sources`] of an entry. Returns whether there were any.
    pub(crate) fn separate(&mut self, key: BacklogKey) -> bool {
        let Some(request) = self.entries.get(&key).map(|entry| &entry.request) else { return false };
        let solitary = request.solitary_sources();
        if solitary.is_empty() {
            return false;
        }

        // All other sources become `None`, and so share one part.
        let sources = request.records().into_iter().map(|record| record.source);
        let (part_of, parts) = number_distinct(sources.map(|source| solitary.contains(&source).then_some(source)));
        if parts.len() <= 1 {
            return false;
        }

        let Some(parts) = request.partition(&part_of, parts.len()) else { return false };
        let Some(entry) = self.remove(key) else { return false };
        for part in parts {
            self.insert(key, entry.part(part));
        }
        true
    }

    /// Whether an entry may have records that belong in another group. It is cheap, because it reads no records.
    fn may_hold_isolated(&self, entry: &Entry<R>) -> bool {
        match (entry.group, entry.request.queues()) {
            // A request that names no queues may have records of any source.
            (None, []) => !self.groups.is_empty(),
            (None, queues) => queues.iter().any(|queue| self.isolated_queues.contains(queue)),
            (Some(GroupId::Source(source)), _) => self.groups.contains_key(&GroupId::Streams(source)),
            (Some(GroupId::Streams(_)), _) => false,
        }
    }
}
