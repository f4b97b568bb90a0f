//! Tracks the records that were acknowledged to senders and those that arrived at each sink.
//!
//! A record that arrives twice violates the guarantee, except in two cases: a process exited before it synced the
//! cursor of the records that it had sent, or a member continued although a successor with some of its records could
//! not be queried. Both are recorded when they arise, not when the duplicate appears.

use std::collections::{BTreeMap, BTreeSet};

use super::member::SINKS;

#[derive(Default)]
pub(super) struct DeliveryLog {
    acknowledged: BTreeSet<u64>,
    /// The members that sent each record, by sink and record.
    delivered: BTreeMap<(usize, u64), Vec<usize>>,
    excused: BTreeSet<(usize, u64)>,
    /// The records that were handed over, by leaving node and successor.
    handed: BTreeMap<(usize, usize), BTreeSet<u64>>,
    pub(super) twice: u64,
}

impl DeliveryLog {
    pub(super) fn acknowledged(&mut self, record: u64) {
        self.acknowledged.insert(record);
    }

    pub(super) fn records(&self) -> u64 {
        self.acknowledged.len() as u64
    }

    pub(super) fn handed_over(&self) -> u64 {
        self.handed.values().map(|records| records.len() as u64).sum()
    }

    pub(super) fn delivered(&mut self, sink: usize, record: u64, by: usize) -> Result<(), String> {
        let before = self.delivered.entry((sink, record)).or_default();
        before.push(by);
        if before.len() == 1 {
            return Ok(());
        }
        self.twice += 1;
        if self.excused.contains(&(sink, record)) {
            Ok(())
        } else {
            Err(format!("sink {} received record {record} from each of {before:?}", SINKS[sink]))
        }
    }

    pub(super) fn allow_duplicate(&mut self, sink: usize, record: Option<u64>) {
        self.excused.extend(record.map(|record| (sink, record)));
    }

    pub(super) fn handed(&mut self, leaving_node: usize, successor: usize, record: u64) {
        self.handed.entry((leaving_node, successor)).or_default().insert(record);
    }

    /// Allows duplicates because `leaving_node` continues without a response from `successor`. `owes` returns whether
    /// it would send a record to a sink now.
    pub(super) fn no_response(&mut self, leaving_node: usize, successor: usize, owes: impl Fn(usize, u64) -> bool) {
        for record in self.handed.get(&(leaving_node, successor)).into_iter().flatten() {
            let owed = (0..SINKS.len()).filter(|sink| owes(*sink, *record)).map(|sink| (sink, *record));
            self.excused.extend(owed);
        }
    }

    /// Checks that every sink has every acknowledged record.
    pub(super) fn complete(&self) -> Result<(), String> {
        let missing =
            |sink| self.acknowledged.iter().filter(move |record| !self.delivered.contains_key(&(sink, **record)));
        for (sink, name) in SINKS.iter().enumerate() {
            if let Some(first) = missing(sink).next() {
                let count = missing(sink).count();
                let all = self.acknowledged.len();
                return Err(format!("sink {name} lacks {count} of {all} acknowledged records, the first is {first}"));
            }
        }
        Ok(())
    }
}
