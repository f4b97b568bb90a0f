//! Keeps a record from being counted twice when the WAL is read again from the cursor.
//!
//! While one tenant holds the cursor back, the records of the others are counted beyond it. The next reader finds them
//! again. It either knows that they are finished, or sends them once more.
//!
//! So a reader starts with a *credit*: the number of those records. Only their number is known, so each record that it
//! sends is assumed to be a repeat, and is not counted, until the credit is used up.
//!
//! For example, a reader with a credit of 5 sends 3 records. They are *withheld* from the count, and a credit of 2 is
//! left. It then skips 5 records as finished (`Counts::earlier`). The credit covers only 2 of those, so the 3 that it
//! has sent were no repeats, and are counted now.

use super::Counts;

/// The records beyond the cursor that earlier readers have counted, and that this one has not found yet.
#[derive(Debug, Default)]
pub(super) struct Credit {
    pub(super) records: u64,
    /// The confirmed records that were taken for repeats.
    withheld: u64,
}

/// What remains of some counts after the records that were counted before are removed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NewRecords {
    pub(super) sent: u64,
    pub(super) unwanted: u64,
}

impl Credit {
    pub(super) fn new(records: u64) -> Credit {
        Credit { records, withheld: 0 }
    }

    pub(super) fn deduct(&mut self, counts: &Counts) -> NewRecords {
        // Records that the reader has skipped as finished use the credit first.
        let known = counts.earlier.min(self.records);
        self.records -= known;

        // If the credit is used up, the records that were taken for repeats were new after all.
        let released = (counts.earlier - known).min(self.withheld);
        self.withheld -= released;

        let repeated = counts.sent.min(self.records);
        self.records -= repeated;
        self.withheld += repeated;

        // After a crash, a few finished records have no credit. Nothing confirms them in this run.
        let unknown = counts.earlier - known - released;
        NewRecords { sent: counts.sent - repeated + released, unwanted: counts.unwanted + unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Outcome::{Earlier, Sent};

    #[test]
    fn records_count_once_in_whatever_order_the_finished_and_the_new_ones_come() {
        let count = |steps: &[(crate::Outcome, u64)]| {
            let mut credit = Credit::new(100);
            let new: Vec<_> = steps.iter().map(|(outcome, n)| credit.deduct(&Counts::of(*outcome, *n))).collect();
            (new.iter().map(|new| new.sent).sum::<u64>(), new.iter().map(|new| new.unwanted).sum::<u64>())
        };
        assert_eq!(count(&[(Earlier, 100), (Sent, 5)]), (5, 0));
        assert_eq!(count(&[(Sent, 5), (Earlier, 100)]), (5, 0));
        assert_eq!(count(&[(Earlier, 60), (Sent, 45)]), (5, 0), "40 records are sent again");
        assert_eq!(count(&[(Sent, 5), (Earlier, 103)]), (5, 3), "3 records were never counted");
    }
}
