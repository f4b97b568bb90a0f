//! Computes how far a destination's cursor may advance.
//!
//! Parts of batches finish in any order; the cursor stops at the first batch with an unfinished part. Records finished
//! beyond it are counted immediately ([`CursorStep::ahead`]). An unfinished line holds the cursor at the batch where it
//! began ([`CursorTracker::hold_cursor_at`]). So do the records of a tenant that are left in the WAL to be read again
//! ([`CursorTracker::omit`]).

pub use crate::ledger::{Counts, CursorStep};

use std::collections::VecDeque;

/// Finished batches are merged once the tracker holds this many batches.
const MERGE_FROM: usize = 256;

struct Batch {
    id: u64,
    end: u64,
    items: u64,
    pending_parts: u32,
    /// The first frame to reread after a restart behind this batch. It is the batch's end if no line is unfinished.
    resume_from: u64,
    counts: Counts,
    /// The number of unfinished records, if the caller has set it since the last step.
    unfinished: Option<u64>,
    /// The records that have not been given to their tenants.
    omitted: u64,
    /// The number of batches that were merged into this one, including itself.
    merged: usize,
    /// The records that earlier steps have reported.
    counted: u64,
    is_counted: bool,
}

#[derive(Default)]
pub struct CursorTracker {
    batches: VecDeque<Batch>,
    next_id: u64,
    sent_upto: u64,
    /// The value of [`CursorStep::ahead`] in the last step.
    ahead: u64,
    /// The first frame with omitted records.
    omitted_from: Option<u64>,
}

impl CursorTracker {
    /// Adds a batch of `items` records that ends before `end` and has one pending part. Returns its id.
    pub fn add_batch(&mut self, end: u64, items: u64) -> u64 {
        self.next_id += 1;
        self.batches.push_back(Batch {
            id: self.next_id,
            end,
            items,
            pending_parts: 1,
            resume_from: end,
            counts: Counts::default(),
            unfinished: None,
            omitted: 0,
            merged: 1,
            counted: 0,
            is_counted: false,
        });
        self.next_id
    }

    /// Finishes one part of batch `id`. An unknown id is ignored, because the cursor has already passed that batch.
    pub fn finish(&mut self, id: u64, counts: Counts) {
        if let Some(b) = self.find(id) {
            b.pending_parts = b.pending_parts.saturating_sub(1);
            b.counts += counts;
        }
    }

    fn find(&mut self, id: u64) -> Option<&mut Batch> {
        let at = self.batches.binary_search_by_key(&id, |b| b.id).ok()?;
        self.batches.get_mut(at)
    }

    /// Adds a pending part to batch `id`.
    pub fn hold(&mut self, id: u64) {
        if let Some(b) = self.find(id) {
            b.pending_parts += 1;
            b.is_counted = false;
        }
    }

    /// Adds `counts` to batch `id` without changing its pending parts.
    pub fn count(&mut self, id: u64, counts: Counts) {
        self.hold(id);
        self.finish(id, counts);
    }

    /// States that only `records` of batch `id` are unfinished, so that the next step counts the others.
    pub fn set_unfinished(&mut self, id: u64, records: u64) {
        if let Some(b) = self.find(id) {
            b.unfinished = Some(records);
        }
    }

    /// Keeps the cursor from passing frame `seq`, in which a line begins that is still unfinished after batch `id`.
    pub fn hold_cursor_at(&mut self, id: u64, seq: u64) {
        if let Some(b) = self.find(id) {
            b.resume_from = b.resume_from.min(seq);
        }
    }

    /// States that `records` of batch `id` stay unfinished without a pending part. Such a batch can still be merged
    /// with others, so a tenant may be behind by any number of batches.
    pub fn omit(&mut self, id: u64, records: u64) {
        if let Some(b) = self.find(id) {
            b.omitted += records;
        }
    }

    /// Reverses [`CursorTracker::omit`]. The caller adds a pending part for the records.
    pub fn include(&mut self, id: u64, records: u64) {
        if let Some(b) = self.find(id) {
            b.omitted = b.omitted.saturating_sub(records);
        }
    }

    /// Keeps the cursor from passing the first frame that has omitted records. Call it before each step.
    pub fn set_omitted_from(&mut self, seq: Option<u64>) {
        self.omitted_from = seq;
    }

    /// Returns the id and the end of the batch that holds frame `seq`. The id is valid while the batch has a pending
    /// part, or else until the next step.
    pub fn batch_of(&self, seq: u64) -> Option<(u64, u64)> {
        self.batches.get(self.batches.partition_point(|b| b.end <= seq)).map(|b| (b.id, b.end))
    }

    /// Counts finished batches, and advances over the leading ones that no open line needs.
    pub fn step(&mut self) -> Option<CursorStep> {
        let mut step = CursorStep::default();
        let limit = self.omitted_from.unwrap_or(u64::MAX);
        // A second read may find fewer lines in the same bytes, if the first one had to split a long line.
        for b in self.batches.iter_mut().take_while(|b| b.end <= limit).filter(|b| b.omitted > 0) {
            b.omitted = 0;
            b.is_counted = false;
        }
        for b in self.batches.iter_mut().filter(|b| !b.is_counted) {
            b.is_counted = b.pending_parts == 0;
            if let Some(unfinished) = if b.is_counted { Some(0) } else { b.unfinished.take() } {
                step.counts += b.settled(unfinished + b.omitted);
            }
        }
        let finished = self.batches.iter().take_while(|b| b.pending_parts == 0 && b.end <= limit).count();
        let last =
            finished.checked_sub(1).and_then(|last| self.batches.get(last)).map(|last| (last.resume_from, last.end));
        let (resume_from, sent_upto) = last.unwrap_or_default();
        step.sent_upto = sent_upto;
        while self.batches.front().is_some_and(|b| b.pending_parts == 0 && b.end <= resume_from) {
            let Some(b) = self.batches.pop_front() else { break };
            step.seq = b.end;
            step.items += b.items;
        }
        self.merge_finished();
        step.ahead = self.batches.iter().map(|b| b.counted).sum();
        // This enforces the ledger's invariant at each step: every record that the cursor passes is accounted for.
        assert_eq!(
            self.ahead + step.counts.records(),
            step.items + step.ahead,
            "ledger counts do not match the cursor's advance"
        );
        self.ahead = step.ahead;
        let moved = step.seq > 0 || sent_upto > self.sent_upto || step.counts != Counts::default();
        self.sent_upto = self.sent_upto.max(sent_upto);
        moved.then_some(step)
    }

    /// Merges adjacent finished batches if there are many: only their record count matters, and the list stays short
    /// behind an unfinished batch. Merged batches stay of similar size, so that the cursor can follow a tenant that
    /// catches up.
    fn merge_finished(&mut self) {
        if self.batches.len() < MERGE_FROM {
            return;
        }
        let mut merged: VecDeque<Batch> = VecDeque::with_capacity(self.batches.len());
        let max = self.batches.iter().map(|b| b.merged).sum::<usize>() / (MERGE_FROM / 4);
        for b in self.batches.drain(..) {
            match merged.back_mut().filter(|last| last.is_counted && b.is_counted && last.merged + b.merged <= max) {
                Some(last) => {
                    last.id = b.id;
                    last.end = b.end;
                    last.resume_from = b.resume_from;
                    last.items += b.items;
                    last.counted += b.counted;
                    last.omitted += b.omitted;
                    last.merged += b.merged;
                }
                None => merged.push_back(b),
            }
        }
        self.batches = merged;
    }

    pub fn len(&self) -> usize {
        self.batches.len()
    }

    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }
}

impl Batch {
    /// Returns the outcomes of the newly finished records. Parts are counted in entries and batches in records, and a
    /// partly stored request counts in full, so the other outcomes are capped at the batch's size and `sent` is the
    /// rest.
    fn settled(&mut self, unfinished: u64) -> Counts {
        let mut left = (self.items - self.counted).saturating_sub(unfinished);
        self.counted += left;
        let mut counts = std::mem::take(&mut self.counts);
        counts.damaged = counts.damaged.min(left);
        left -= counts.damaged;
        counts.unwanted = counts.unwanted.min(left);
        left -= counts.unwanted;
        for records in counts.dropped.values_mut() {
            *records = (*records).min(left);
            left -= *records;
        }
        for loss in counts.quarantined.values_mut() {
            loss.records = loss.records.min(left);
            left -= loss.records;
        }
        counts.sent = left;
        counts
    }
}

/// The number of WAL bytes that are read per batch.
pub const BATCH_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use telemetry::RecordsAndBytes;

    #[test]
    fn the_cursor_waits_for_the_slowest_part() {
        let mut tracker = CursorTracker::default();
        let a = tracker.add_batch(10, 100);
        let b = tracker.add_batch(20, 50);
        tracker.hold(a);
        tracker.finish(b, Counts::sent(1));
        tracker.finish(a, Counts::sent(1));
        let step = tracker.step().expect("the second batch is finished");
        assert_eq!(
            (step.seq, step.items, step.counts.sent, step.ahead),
            (0, 0, 50, 50),
            "a part of the first batch is still pending"
        );
        assert_eq!(tracker.step(), None, "nothing has changed since");
        tracker.finish(a, Counts::quarantined("refused", 10, 7));
        let step = tracker.step().expect("both batches are finished");
        assert_eq!((step.seq, step.items, step.ahead), (20, 150, 0));
        assert_eq!((step.counts.sent, step.counts.bytes), (90, 1));
        assert_eq!(step.counts.quarantined["refused"], RecordsAndBytes { records: 10, bytes: 7 });
        assert!(tracker.is_empty());
    }

    #[test]
    fn records_are_counted_while_a_few_others_of_their_batch_wait() {
        let mut tracker = CursorTracker::default();
        let batch = tracker.add_batch(10, 100);
        tracker.count(batch, Counts::quarantined("refused", 5, 1));
        tracker.set_unfinished(batch, 20);
        let step = tracker.step().expect("most of the batch should be finished");
        assert_eq!(
            (step.seq, step.counts.sent, step.counts.quarantined["refused"].records, step.ahead),
            (0, 75, 5, 80)
        );
        tracker.finish(batch, Counts::quarantined("refused", 19, 1));
        let step = tracker.step().expect("the batch should be finished");
        assert_eq!((step.seq, step.items, step.counts.sent, step.ahead), (10, 100, 1, 0));
    }

    #[test]
    fn an_open_line_holds_the_cursor_but_not_sent_upto() {
        let mut tracker = CursorTracker::default();
        let ids: Vec<u64> = (1..=3).map(|i| tracker.add_batch(i * 10, 5)).collect();
        tracker.hold_cursor_at(ids[1], 13);
        tracker.hold_cursor_at(ids[2], 25);
        tracker.finish(ids[0], Counts::default());
        tracker.finish(ids[1], Counts::default());
        let step = tracker.step().expect("the cursor should pass the first batch");
        assert_eq!((step.seq, step.sent_upto, step.items), (10, 20, 5));
        assert_eq!(tracker.step(), None, "nothing has moved since");
        tracker.finish(ids[2], Counts::default());
        let step = tracker.step().expect("the line that began in frame 13 should be closed");
        assert_eq!((step.seq, step.sent_upto, step.items), (20, 30, 5));
        let last = tracker.add_batch(40, 5);
        tracker.finish(last, Counts::default());
        let step = tracker.step().expect("no line should be open");
        assert_eq!((step.seq, step.sent_upto, step.items), (40, 40, 10));
    }

    #[test]
    fn many_batches_behind_an_open_line_take_little_memory_and_lose_no_count() {
        let mut tracker = CursorTracker::default();
        let mut counts = Counts::default();
        for i in 1..=2_000 {
            let id = tracker.add_batch(i * 10, 3);
            tracker.hold_cursor_at(id, 5);
            tracker.finish(id, Counts::quarantined("refused", 1, 1));
            let step = tracker.step().expect("each batch should advance `sent_upto`");
            assert_eq!((step.seq, step.sent_upto, step.ahead), (0, i * 10, i * 3));
            counts += step.counts;
            assert!(tracker.len() <= MERGE_FROM);
        }
        let last = tracker.add_batch(20_010, 3);
        tracker.finish(last, Counts::default());
        let step = tracker.step().expect("the line is closed");
        assert_eq!((step.seq, step.items, step.ahead), (20_010, 6_003, 0));
        counts += step.counts;
        assert_eq!((counts.sent, counts.quarantined["refused"].records), (4_003, 2_000));
    }

    #[test]
    fn omitted_records_wait_in_few_batches_and_the_cursor_follows_their_second_read() {
        let mut tracker = CursorTracker::default();
        let mut counts = Counts::default();
        tracker.set_omitted_from(Some(0));
        for i in 1..=10_000 {
            let id = tracker.add_batch(i * 10, 10);
            tracker.omit(id, 3);
            tracker.finish(id, Counts::unwanted(2));
            let step = tracker.step().expect("the records of the other tenants should be counted");
            assert_eq!((step.seq, step.sent_upto, step.ahead), (0, 0, i * 7));
            assert!(tracker.len() <= MERGE_FROM);
            counts += step.counts;
        }
        let mut at = 0;
        let mut steps = 0;
        while let Some((id, end)) = tracker.batch_of(at) {
            tracker.include(id, (end - at) / 10 * 3);
            tracker.hold(id);
            tracker.set_omitted_from(Some(end));
            assert_eq!(tracker.step(), None, "the records have only been read");
            tracker.finish(id, Counts::quarantined("refused", 1, 1));
            let step = tracker.step().expect("the batch should be finished");
            assert_eq!((step.seq, step.items), (end, end - at));
            counts += step.counts;
            at = end;
            steps += 1;
        }
        assert!(steps >= MERGE_FROM as u64 / 4);
        assert_eq!(
            (counts.sent, counts.unwanted, counts.quarantined["refused"].records),
            (80_000 - steps, 20_000, steps)
        );
    }

    #[test]
    fn the_counts_of_a_step_add_up_to_the_records_of_the_batch() {
        let mut tracker = CursorTracker::default();
        let a = tracker.add_batch(5, 3);
        tracker.count(a, Counts::damaged(1));
        tracker.count(a, Counts::dropped("intake_off", 1));
        tracker.finish(a, Counts::quarantined("refused", 9, 0));
        let step = tracker.step().expect("the batch should be finished");
        let quarantined: u64 = step.counts.quarantined.values().map(|l| l.records).sum();
        assert_eq!(
            (step.counts.sent, quarantined, step.counts.dropped["intake_off"], step.counts.damaged, step.items),
            (0, 1, 1, 1, 3)
        );
    }
}
