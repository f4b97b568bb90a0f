//! Moves a destination's cursor together with its counts.
//!
//! Records may finish out of order, so some are counted *ahead* of the cursor. A new reader starts at the cursor and
//! meets them again. Its [`Credit`] keeps them from being counted twice.
//!
//! For example, 3 records are ahead, and a step reports 10 new outcomes and moves the cursor over 8 records. Then
//! 3 + 10 - 8 = 5 are ahead. Had the cursor moved over 15 records, 2 of them would lack an outcome, which is a fault.
//!
//! Invariant: one reader at a time moves the cursor. A thread that has hung and was replaced may continue later, and
//! its steps are ignored.

use super::credit::Credit;
use super::{CursorStep, Ledger};
use model::drop_rule::DropRule;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use telemetry::{FinishedRecords, RecordsAndBytes};

/// What a ledger has counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counted {
    /// The number of records before the cursor, and of those after it that have an outcome.
    pub records: u64,
    /// The position up to which the WAL has been read.
    pub upto: u64,
}

#[derive(Debug, Default)]
pub(super) struct CurrentReader {
    /// It increases with each new reader. Only the [`Reading`] with this number may move the cursor.
    number: u64,
    credit: Credit,
    /// The position up to which this reader or an earlier one has read.
    read_upto: u64,
}

impl CurrentReader {
    pub(super) fn after(read_upto: u64) -> CurrentReader {
        CurrentReader { read_upto, ..CurrentReader::default() }
    }
}

/// The right to move a cursor, for a reader that finishes records out of order.
pub struct Reading {
    ledger: Arc<Ledger>,
    number: u64,
}

impl Reading {
    pub fn is_current(&self) -> bool {
        self.ledger.reader.lock().number == self.number
    }

    /// Advances the cursor and the counts together. The reader has got to `read_upto`.
    pub fn pass(&self, step: &CursorStep, read_upto: u64) {
        let mut reader = self.ledger.reader.lock();
        if reader.number == self.number {
            reader.read_upto = reader.read_upto.max(read_upto);
            self.ledger.apply(step, &mut reader.credit);
        }
    }

    /// Notes the first frame with a record that has no outcome, from which the age of the backlog counts.
    pub fn note_unfinished(&self, seq: u64) {
        self.ledger.unfinished_seq.store(seq, Relaxed);
    }

    /// Returns what this reader and the earlier ones have counted.
    pub fn counted(&self) -> Counted {
        let Ledger { log, id, ahead, reader, .. } = &*self.ledger;
        let reader = reader.lock();
        Counted { records: log.cursor(id).unwrap_or_default().items + ahead.load(Relaxed), upto: reader.read_upto }
    }
}

impl Ledger {
    /// Ends the current reading, and begins another at the cursor.
    pub fn begin_reading(self: &Arc<Ledger>) -> Reading {
        let mut reader = self.reader.lock();
        self.replace_reader(&mut reader);
        Reading { ledger: self.clone(), number: reader.number }
    }

    /// Ends the current reading, and applies a step whose counts are exactly those of the records that it passes.
    pub fn pass(&self, step: &CursorStep) {
        let mut reader = self.reader.lock();
        self.replace_reader(&mut reader);
        self.apply(step, &mut reader.credit);
    }

    /// Reports records whose outcome is missing.
    pub fn unaccounted(&self, records: u64) {
        let destination = &self.id;
        let signal = self.signal;
        tracing::error!(%destination, %signal, records, "records have no outcome; please report this fault");
        self.account.unaccounted(signal, records);
    }

    fn replace_reader(&self, reader: &mut CurrentReader) {
        reader.number += 1;
        // 0 means that the new reader has not reported an unfinished frame yet.
        self.unfinished_seq.store(0, Relaxed);
        reader.credit = Credit::new(self.ahead.load(Relaxed));
    }

    fn apply(&self, step: &CursorStep, credit: &mut Credit) {
        // A step shows that the delivery loop is active now.
        self.acts_in(Duration::ZERO);
        let counts = &step.counts;
        // The credit removes the records that an earlier reader has counted.
        let first_time = credit.deduct(counts);
        let quarantined: Vec<(&str, RecordsAndBytes)> =
            counts.quarantined.iter().map(|(reason, loss)| (*reason, *loss)).collect();
        let mut dropped: Vec<(&str, u64)> = counts.dropped.iter().map(|(rule, records)| (*rule, *records)).collect();
        let copied = self.remove_copied(&mut dropped, step.seq);
        let finished = FinishedRecords {
            sent: first_time.sent,
            sent_bytes: counts.bytes,
            quarantined: &quarantined,
            dropped: &dropped,
            damaged: counts.damaged,
            unwanted: first_time.unwanted + copied,
            cut: counts.cut,
        };

        // Lost records are counted without regard to the credit.
        let new_outcomes = first_time.sent + first_time.unwanted + counts.lost();
        let outcomes_after_old_cursor = self.ahead.load(Relaxed) + new_outcomes;
        // The callback runs under the lock of the counters, so that no snapshot sees them without the cursor's move.
        self.account.record_finished(self.signal, &finished, || {
            self.log.advance(&self.id, step.seq, step.items, step.sent_upto);
            self.set_ahead(outcomes_after_old_cursor.saturating_sub(step.items), credit);
        });

        if outcomes_after_old_cursor < step.items {
            self.unaccounted(step.items - outcomes_after_old_cursor);
        }
    }

    /// Takes the records that are sent later as copies out of the dropped ones, and returns their number.
    fn remove_copied(&self, dropped: &mut Vec<(&str, u64)>, cursor: u64) -> u64 {
        let mut none = 0;
        let records = dropped
            .iter_mut()
            .find(|(rule, _)| *rule == DropRule::WalFull.name())
            .map_or(&mut none, |(_, records)| records);
        let copied = self.given_up.lock().take_copied(*records, cursor);
        *records -= copied;
        dropped.retain(|(_, records)| *records > 0);
        copied
    }

    /// Stores how many records are ahead, given the number of `outcomes` that are counted after the cursor.
    ///
    /// A record has two outcomes if an earlier reader has sent it and this one drops it, because a drop uses no credit.
    /// So 5 outcomes in a backlog of 3 records show that 2 were counted twice. Those count as accepted twice too, and
    /// their credit is cancelled.
    fn set_ahead(&self, outcomes: u64, credit: &mut Credit) {
        let counted_twice =
            if credit.records > 0 { outcomes.saturating_sub(self.log.waiting(&self.id).items) } else { 0 };
        credit.records = credit.records.saturating_sub(counted_twice);
        self.recounted.fetch_add(counted_twice, Relaxed);
        self.ahead.store(outcomes - counted_twice, Relaxed);
    }
}
