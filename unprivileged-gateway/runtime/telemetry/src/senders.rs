//! Counts what each pod, file and target has sent since the start, and which rules have dropped its records.
//!
//! `gateway why` reads it, and so does the search for sources that have fallen silent.
//!
//! Limitation: beyond [`SENDERS_MAX`] senders, a new one is counted only once another has been idle for an hour.

use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

const SENDERS_MAX: usize = 20_000;
const RULES_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 256;
const IDLE_MS: u64 = 3_600_000;
const SWEEP_INTERVAL_MS: u64 = 60_000;

/// A name that a sender lacks is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Sender<'a> {
    /// The value of the field `source`.
    pub source: &'a str,
    pub namespace: &'a str,
    pub pod: &'a str,
    pub service: &'a str,
    /// The path of a file that belongs to no pod, or the URL of a target.
    pub place: &'a str,
}

#[derive(Clone, Debug)]
pub struct Drops {
    pub rule: Arc<str>,
    pub records: u64,
    pub last_ms: u64,
}

#[derive(Debug)]
pub struct SenderCounts {
    pub signal: Signal,
    /// The names in one allocation, and where each ends.
    names: Box<str>,
    name_ends: [u16; 5],
    pub stored: u64,
    pub dropped: Vec<Drops>,
    pub last_ms: u64,
    /// The stored and dropped records since the last [`Senders::take_new`].
    new: u64,
}

impl SenderCounts {
    fn new(signal: Signal, Sender { source, namespace, pod, service, place }: Sender<'_>) -> SenderCounts {
        let mut names = String::new();
        let name_ends = [source, namespace, pod, service, place].map(|name| {
            names += &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
            names.len() as u16
        });
        SenderCounts { signal, names: names.into(), name_ends, stored: 0, dropped: Vec::new(), last_ms: 0, new: 0 }
    }

    pub fn sender(&self) -> Sender<'_> {
        let mut start = 0;
        let [source, namespace, pod, service, place] =
            self.name_ends.map(|end| &self.names[std::mem::replace(&mut start, end.into())..end.into()]);
        Sender { source, namespace, pod, service, place }
    }
}

#[derive(Default)]
struct Table {
    /// The key is a hash of the signal and the names, so that counting does not allocate.
    by_hash: HashMap<u64, Box<SenderCounts>>,
    swept_ms: u64,
    /// When a sender last found no room.
    full_ms: Option<u64>,
    times_forgotten: u64,
}

#[derive(Default)]
pub struct Senders {
    hasher: RandomState,
    table: Mutex<Table>,
}

impl Senders {
    pub fn add_stored(&self, signal: Signal, sender: Sender<'_>, records: u64, now_ms: u64) {
        self.add(signal, sender, records, now_ms, |counts| counts.stored += records);
    }

    pub fn add_dropped(&self, signal: Signal, sender: Sender<'_>, rule: &Arc<str>, records: u64, now_ms: u64) {
        self.add(signal, sender, records, now_ms, |SenderCounts { dropped, .. }| {
            let earlier = dropped.iter().position(|drops| drops.rule == *rule).map(|at| dropped.remove(at));
            dropped.truncate(RULES_MAX - 1);
            dropped.reserve_exact(1);
            let records = records + earlier.map_or(0, |drops| drops.records);
            dropped.insert(0, Drops { rule: rule.clone(), records, last_ms: now_ms });
        });
    }

    fn add(&self, signal: Signal, sender: Sender<'_>, records: u64, now_ms: u64, add: impl FnOnce(&mut SenderCounts)) {
        if records == 0 {
            return;
        }
        let hash = self.hasher.hash_one((signal, sender));
        let Table { by_hash, swept_ms, full_ms, .. } = &mut *self.table.lock();
        if by_hash.len() >= SENDERS_MAX && !by_hash.contains_key(&hash) {
            if now_ms.abs_diff(*swept_ms) >= SWEEP_INTERVAL_MS {
                *swept_ms = now_ms;
                by_hash.retain(|_, counts| now_ms.abs_diff(counts.last_ms) < IDLE_MS);
            }
            if by_hash.len() >= SENDERS_MAX {
                *full_ms = Some(now_ms);
                return;
            }
        }

        let counts = by_hash.entry(hash).or_insert_with(|| Box::new(SenderCounts::new(signal, sender)));
        counts.last_ms = now_ms;
        counts.new += records;
        add(counts);
    }

    /// Whether the records of some sender have not been counted since this time.
    pub fn was_full_since(&self, since_ms: u64) -> bool {
        self.table.lock().full_ms.is_some_and(|at| at >= since_ms)
    }

    /// The intake waits meanwhile, so `visit` must be quick.
    pub fn visit(&self, mut visit: impl FnMut(&SenderCounts)) {
        for counts in self.table.lock().by_hash.values() {
            visit(counts);
        }
    }

    /// Visits the senders that have had records since the last call, with their number.
    pub fn take_new(&self, mut visit: impl FnMut(&SenderCounts, u64)) {
        for counts in self.table.lock().by_hash.values_mut().filter(|counts| counts.new > 0) {
            let records = std::mem::take(&mut counts.new);
            visit(counts, records);
        }
    }

    pub fn forget(&self, signal: Signal) {
        let mut table = self.table.lock();
        table.by_hash.retain(|_, counts| counts.signal != signal);
        table.times_forgotten += 1;
    }

    /// Counts the calls of [`Senders::forget`]. A caller that has copied names must delete them when it changes.
    pub fn times_forgotten(&self) -> u64 {
        self.table.lock().times_forgotten
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_says_so_and_evicts_only_idle_senders() {
        let senders = Senders::default();
        let add = |pod: &str, now_ms| senders.add_stored(Signal::Logs, Sender { pod, ..Sender::default() }, 2, now_ms);
        let stored_of = |pod: &str| {
            let mut stored = 0;
            senders.visit(|counts| stored += if counts.sender().pod == pod { counts.stored } else { 0 });
            stored
        };
        for number in 0..=SENDERS_MAX {
            add(&number.to_string(), 1);
        }
        assert!(senders.was_full_since(1) && stored_of(&SENDERS_MAX.to_string()) == 0);

        add("7", IDLE_MS);
        add("new", IDLE_MS + 1);
        assert_eq!((["6", "7", "new"].map(stored_of), senders.was_full_since(2)), ([0, 4, 2], false));
    }
}
