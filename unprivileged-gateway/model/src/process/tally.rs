//! Counts what the rules did to the records of a request or a file. The caller reports it once the rest is stored.

use crate::parse::Failure;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of records that each stage dropped.
    pub dropped: Vec<(Arc<str>, u32)>,
    /// The number of records that did not get all that a rule asks for.
    pub failed: Vec<((Arc<str>, Failure), u32)>,
    /// The receive time of the records in Unix nanoseconds.
    pub(super) now: u64,
}

impl Tally {
    pub fn dropped_total(&self) -> u32 {
        self.dropped.iter().fold(0, |sum, (_, records)| sum.saturating_add(*records))
    }

    pub fn fail(&mut self, rule: &Arc<str>, failure: Failure) {
        match self.failed.iter_mut().find(|((name, reason), _)| name == rule && *reason == failure) {
            Some((_, sum)) => *sum = sum.saturating_add(1),
            None => self.failed.push(((rule.clone(), failure), 1)),
        }
    }

    pub(super) fn count_drops(&mut self, stage: &Arc<str>, records: u32) {
        match self.dropped.iter_mut().find(|(name, _)| name == stage) {
            Some((_, sum)) => *sum = sum.saturating_add(records),
            None if records > 0 => self.dropped.push((stage.clone(), records)),
            None => {}
        }
    }

    /// Returns the counts and resets them.
    pub(super) fn take(&mut self) -> Tally {
        std::mem::replace(self, Tally { now: self.now, ..Tally::default() })
    }
}
