//! The book in which everything stands: what senders were promised, and what has arrived where.
//!
//! A letter that arrives twice breaks the promise, unless it is excused. There are two excuses, both written down when they arise and not when
//! they are needed: a process ended before the cursor of what it had sent was on its disk; and somebody went on although whoever had got a part
//! of his letters could not be asked.

use std::collections::{BTreeMap, BTreeSet};

use super::member::SINKS;

#[derive(Default)]
pub(super) struct Book {
    acknowledged: BTreeSet<u64>,
    /// By sink and letter: who has sent it.
    delivered: BTreeMap<(usize, u64), Vec<usize>>,
    excused: BTreeSet<(usize, u64)>,
    /// Letters that came to a member from one that left: by (leaver, heir).
    handed: BTreeMap<(usize, usize), BTreeSet<u64>>,
    pub(super) twice: u64,
}

impl Book {
    pub(super) fn acknowledged(&mut self, letter: u64) {
        self.acknowledged.insert(letter);
    }

    pub(super) fn letters(&self) -> u64 {
        self.acknowledged.len() as u64
    }

    pub(super) fn handed_over(&self) -> u64 {
        self.handed.values().map(|letters| letters.len() as u64).sum()
    }

    pub(super) fn delivered(&mut self, sink: usize, letter: u64, by: usize) -> Result<(), String> {
        let before = self.delivered.entry((sink, letter)).or_default();
        before.push(by);
        if before.len() == 1 {
            return Ok(());
        }
        self.twice += 1;
        match self.excused.contains(&(sink, letter)) {
            true => Ok(()),
            false => Err(format!("sink {} has got letter {letter} from each of {before:?}", SINKS[sink])),
        }
    }

    pub(super) fn excuse(&mut self, sink: usize, letter: Option<u64>) {
        self.excused.extend(letter.map(|letter| (sink, letter)));
    }

    pub(super) fn handed(&mut self, leaver: usize, heir: usize, letter: u64) {
        self.handed.entry((leaver, heir)).or_default().insert(letter);
    }

    /// `leaver` goes on without a word from `heir`. `owes`: whether it would send a letter to a sink now.
    pub(super) fn unanswered(&mut self, leaver: usize, heir: usize, owes: impl Fn(usize, u64) -> bool) {
        for letter in self.handed.get(&(leaver, heir)).into_iter().flatten() {
            let owed = (0..SINKS.len()).filter(|sink| owes(*sink, *letter)).map(|sink| (sink, *letter));
            self.excused.extend(owed);
        }
    }

    /// Every sink has every letter that anybody was promised.
    pub(super) fn complete(&self) -> Result<(), String> {
        let missing =
            |sink| self.acknowledged.iter().filter(move |letter| !self.delivered.contains_key(&(sink, **letter)));
        for (sink, name) in SINKS.iter().enumerate() {
            if let Some(first) = missing(sink).next() {
                let (count, all) = (missing(sink).count(), self.acknowledged.len());
                return Err(format!("sink {name} lacks {count} of {all} acknowledged letters, the first is {first}"));
            }
        }
        Ok(())
    }
}
