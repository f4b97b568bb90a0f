//! Splits requests to find the records that fail, to fit a size limit, and to separate isolated sources.

use crate::backlog::{Backlog, BacklogKey};
use crate::entry::{Blame, Entry, Extent};
use crate::group::{GroupId, SAMPLES};
use crate::{Record, Request};
use std::collections::HashMap;
use std::hash::Hash;
use std::time::Instant;

/// Numbers the distinct values in the order of their first occurrence. Returns each item's number, and the values.
pub(crate) fn number<T: Copy + Eq + Hash>(items: impl Iterator<Item = T>) -> (Vec<usize>, Vec<T>) {
    let mut known = HashMap::new();
    let mut values = Vec::new();
    let mut number_of = |value: T| {
        *known.entry(value).or_insert_with(|| {
            values.push(value);
            values.len() - 1
        })
    };
    (items.map(&mut number_of).collect(), values)
}

/// Assigns records to two halves of similar size, so that records with the same key stay together.
fn halves_by(records: &[Record], key: impl Fn(&Record) -> u64) -> Option<Vec<usize>> {
    let (numbers, keys) = number(records.iter().map(key));
    let last = keys.len().checked_sub(1).filter(|last| *last > 0)?;
    let mut sorted = numbers.clone();
    let median = *sorted.select_nth_unstable(numbers.len() / 2).1;
    Some(numbers.iter().map(|number| usize::from(*number >= median.clamp(1, last))).collect())
}

impl<R: Request> Backlog<R> {
    /// Inserts the halves of an entry: by source, else by series, else in order. An entry that cannot be split is
    /// inserted as a single record.
    pub(crate) fn insert_halves(&mut self, key: BacklogKey, entry: Entry<R>, records: &[Record]) {
        let by_key = halves_by(records, |record| record.source).or_else(|| halves_by(records, |record| record.stream));
        let step = if by_key.is_some() { 0 } else { entry.span / 2 };
        let in_order = || (0..records.len()).map(|i| usize::from(i >= records.len() / 2)).collect();
        let part_of = by_key.or_else(|| (records.len() > 1 && step > 0).then(in_order));
        let Some(halves) = part_of.and_then(|part_of| entry.request.partition(&part_of, 2)) else {
            return self.insert(key, Entry { extent: entry.extent.max(Extent::Single), ..entry });
        };
        for (half, place) in halves.into_iter().zip([key.place, key.place + step]) {
            let span = if step > 0 { step } else { entry.span };
            let mut key = key;
            key.place = place;
            self.insert(key, Entry { span, ..entry.part(half) });
        }
    }

    /// Inserts evenly spread series of an entry one by one, and the others together. The responses to these samples
    /// show whether all series of a source fail or only some.
    pub(crate) fn insert_samples(&mut self, key: BacklogKey, entry: Entry<R>, records: &[Record]) {
        let (numbers, streams) = number(records.iter().map(|record| record.stream));
        let Some(step) = Some(streams.len() / SAMPLES).filter(|step| *step > 1) else {
            return self.insert_halves(key, entry, records);
        };
        // They are counted from the end, where a scrape has `up` and the other series that the gateway writes itself.
        let part = |number: &usize| match streams.len() - 1 - number {
            back if back % step == 0 => (back / step).min(SAMPLES),
            _ => SAMPLES,
        };
        match entry.request.partition(&numbers.iter().map(part).collect::<Vec<_>>(), SAMPLES + 1) {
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
        // A record passes through its source's group first, because earlier records of its series may be waiting there.
        let group_of = |record: &Record| {
            let source = GroupId::Source(record.source);
            let streams = GroupId::Streams(record.source);
            if current.is_none() && self.groups.contains_key(&source) {
                return Some(source);
            }
            let is_isolated = self.groups.get(&streams).is_some_and(|group| group.streams.contains_key(&record.stream));
            if is_isolated { Some(streams) } else { current }
        };
        let (part_of, groups) = number(entry.request.records().iter().map(group_of));
        let parts = match groups[..] {
            [] => None,
            [only] => (only != current).then(|| vec![entry.request.clone()]),
            _ => entry.request.partition(&part_of, groups.len()),
        };
        let Some((parts, entry)) = parts.and_then(|parts| Some((parts, self.remove(key)?))) else { return false };
        for (request, group) in parts.into_iter().zip(groups) {
            let mut part = entry.part(request);
            match group.filter(|_| group != current) {
                Some(id) => drop(self.isolate(&mut part, id, now)),
                // The records that were removed are the likely cause of its failures.
                None => {
                    part.blame = Blame::None;
                    part.failed_at = None;
                }
            }
            self.insert(key, part);
        }
        if current.is_some() {
            self.prune(current, now);
        }
        true
    }

    /// Splits off the [`Request::solitary_sources`] of an entry. Returns whether there were any.
    pub(crate) fn separate(&mut self, key: BacklogKey) -> bool {
        let Some(request) = self.entries.get(&key).map(|entry| &entry.request) else { return false };
        let solitary = request.solitary_sources();
        if solitary.is_empty() {
            return false;
        }
        let sources = request.records().into_iter().map(|record| record.source);
        let (part_of, parts) = number(sources.map(|source| solitary.contains(&source).then_some(source)));
        let parts = (parts.len() > 1).then(|| request.partition(&part_of, parts.len())).flatten();
        let Some((parts, entry)) = parts.and_then(|parts| Some((parts, self.remove(key)?))) else { return false };
        for part in parts {
            self.insert(key, entry.part(part));
        }
        true
    }

    fn may_hold_isolated(&self, entry: &Entry<R>) -> bool {
        match (entry.group, entry.request.queues()) {
            (None, []) => !self.groups.is_empty(),
            (None, queues) => queues.iter().any(|queue| self.isolated_queues.contains(queue)),
            (Some(GroupId::Source(source)), _) => self.groups.contains_key(&GroupId::Streams(source)),
            (Some(GroupId::Streams(_)), _) => false,
        }
    }
}
