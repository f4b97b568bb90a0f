//! What a reader of the WAL reports to its ledger: a step of the cursor, with the outcomes of the finished records.
//!
//! Invariant: each record is counted under exactly one outcome, and no outcome is the remainder of the others.

use std::collections::BTreeMap;
use std::ops::Range;
use telemetry::RecordsAndBytes;

/// How much of some frames a backend has confirmed. A later variant is less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coverage {
    /// It has confirmed all records that its conditions select.
    #[default]
    Selected,
    /// It has confirmed those that were left after settings such as `write_relabel` had removed some.
    Encoded,
    Unknown,
}

/// What has happened to a record. A later variant is worse than an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The destination does not need the record.
    Unwanted,
    /// The destination has confirmed the record.
    Sent,
    /// The record was finished before a reload or a restart. This is worse than `Sent`, since it may be quarantined.
    Earlier,
    /// The record was dropped under this rule, such as `intake_off` or `max_age`.
    Dropped(&'static str),
    Damaged,
    /// The record was quarantined for this reason.
    Quarantined(&'static str),
}

/// The number of records with each outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub sent: u64,
    pub earlier: u64,
    pub quarantined: BTreeMap<&'static str, RecordsAndBytes>,
    pub damaged: u64,
    pub unwanted: u64,
    pub dropped: BTreeMap<&'static str, u64>,
    /// The number of truncated lines. They are also counted under their outcome.
    pub cut: u64,
    /// The size of the confirmed requests.
    pub bytes: u64,
}

impl Counts {
    pub fn of(outcome: Outcome, records: u64) -> Counts {
        let mut counts = Counts::default();
        counts.add(outcome, records, 0);
        counts
    }

    /// `bytes` is the size in a request or in the quarantine. The other outcomes have none.
    pub fn add(&mut self, outcome: Outcome, records: u64, bytes: u64) {
        match outcome {
            _ if records == 0 && bytes == 0 => {}
            Outcome::Unwanted => self.unwanted += records,
            Outcome::Earlier => self.earlier += records,
            Outcome::Sent => {
                self.sent += records;
                self.bytes += bytes;
            }
            Outcome::Dropped(rule) => *self.dropped.entry(rule).or_default() += records,
            Outcome::Damaged => self.damaged += records,
            Outcome::Quarantined(reason) => {
                let total = self.quarantined.entry(reason).or_default();
                total.records += records;
                total.bytes += bytes;
            }
        }
    }

    /// Returns the number of records with any outcome.
    pub fn records(&self) -> u64 {
        self.sent + self.earlier + self.unwanted + self.lost()
    }

    /// Returns the number of records that were quarantined, dropped or damaged.
    pub(super) fn lost(&self) -> u64 {
        let quarantined: u64 = self.quarantined.values().map(|loss| loss.records).sum();
        quarantined + self.dropped.values().sum::<u64>() + self.damaged
    }
}

/// A step of the cursor: everything below `seq` is finished, and everything below `sent_upto` has been sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CursorStep {
    pub seq: u64,
    pub sent_upto: u64,
    /// The number of records that the cursor passes.
    pub items: u64,
    /// The outcomes of newly finished records, whether or not the cursor passes them.
    pub counts: Counts,
    /// Those of the passed frames that the backend has confirmed.
    pub confirmed: Vec<(Range<u64>, Coverage)>,
}

impl CursorStep {
    /// Extends the step over `items` records in the frames below `end`. The caller counts their outcomes.
    pub fn extend(&mut self, end: u64, items: u64) {
        self.seq = end;
        self.sent_upto = end;
        self.items += items;
    }

    /// Notes how much of some frames the backend has confirmed. They must follow those of the previous call.
    pub fn confirm(&mut self, seqs: Range<u64>, coverage: Coverage) {
        match self.confirmed.last_mut() {
            _ if seqs.is_empty() || coverage == Coverage::Unknown => {}
            Some((last, known)) if last.end == seqs.start && *known == coverage => last.end = seqs.end,
            _ => self.confirmed.push((seqs, coverage)),
        }
    }
}
