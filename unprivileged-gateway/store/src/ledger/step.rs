//! What a delivery loop reports to its ledger: a step of the cursor, with the outcomes of the finished records.
//!
//! Invariant: each record is counted under exactly one outcome.

use std::collections::BTreeMap;
use telemetry::RecordsAndBytes;

/// The number of a batch's records with each outcome. `bytes` is the size on the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The batch's records minus those with another outcome. `CursorTracker::step` fills it in.
    pub sent: u64,
    pub quarantined: BTreeMap<&'static str, RecordsAndBytes>,
    pub damaged: u64,
    /// The records that the destination's `where` does not select.
    pub unwanted: u64,
    /// The dropped records by rule, such as `intake_off` or `max_age`.
    pub dropped: BTreeMap<&'static str, u64>,
    /// The number of truncated lines. They are also counted under their outcome.
    pub cut: u64,
    pub bytes: u64,
}

impl Counts {
    pub(crate) fn records(&self) -> u64 {
        let quarantined: u64 = self.quarantined.values().map(|loss| loss.records).sum();
        self.sent + quarantined + self.dropped.values().sum::<u64>() + self.damaged + self.unwanted
    }

    pub fn sent(bytes: u64) -> Counts {
        Counts { bytes, ..Counts::default() }
    }

    pub fn damaged(records: u64) -> Counts {
        Counts { damaged: records, ..Counts::default() }
    }

    pub fn unwanted(records: u64) -> Counts {
        Counts { unwanted: records, ..Counts::default() }
    }

    pub fn dropped(rule: &'static str, records: u64) -> Counts {
        let dropped = if records > 0 { [(rule, records)].into() } else { BTreeMap::new() };
        Counts { dropped, ..Counts::default() }
    }

    pub fn quarantined(reason: &'static str, records: u64, bytes: u64) -> Counts {
        Counts { quarantined: [(reason, RecordsAndBytes { records, bytes })].into(), ..Counts::default() }
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.sent += other.sent;
        self.damaged += other.damaged;
        self.unwanted += other.unwanted;
        for (rule, records) in other.dropped {
            *self.dropped.entry(rule).or_default() += records;
        }
        self.cut += other.cut;
        self.bytes += other.bytes;
        for (reason, loss) in other.quarantined {
            let total = self.quarantined.entry(reason).or_default();
            total.records += loss.records;
            total.bytes += loss.bytes;
        }
    }
}

/// A step of the cursor: everything below `seq` is finished, everything below `sent_upto` has been sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CursorStep {
    pub seq: u64,
    pub sent_upto: u64,
    pub items: u64,
    /// The outcomes of newly finished records, whether or not the cursor has passed them.
    pub counts: Counts,
    /// Records beyond the cursor that are already counted, and so are no longer part of the backlog.
    pub ahead: u64,
}
