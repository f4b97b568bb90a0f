//! Computes how far a destination's cursor may advance.
//!
//! Parts of batches finish in any order; the cursor stops at the first batch with an unfinished part. Records finished beyond it are
//! counted immediately ([`CursorStep::ahead`]). An unfinished line holds the cursor at the batch where it began ([`CursorTracker::hold_cursor_at`]).

use std::collections::{BTreeMap, VecDeque};
use telemetry::RecordsAndBytes;

/// Number of batches from which finished ones are merged.
const MERGE_FROM: usize = 256;

/// What became of the records of a batch. Unit: records; `bytes` as sent over the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Filled in by [`CursorTracker::step`]: the batch's records minus those with another outcome.
    pub sent: u64,
    pub quarantined: BTreeMap<&'static str, RecordsAndBytes>,
    pub damaged: u64,
    /// By rule: it takes nothing new (`intake_off`), or an operator wanted them left out.
    pub dropped: BTreeMap<&'static str, u64>,
    /// Lines whose end was cut off; they are among the others.
    pub cut: u64,
    pub bytes: u64,
}

impl Counts {
    fn records(&self) -> u64 {
        let quarantined: u64 = self.quarantined.values().map(|loss| loss.records).sum();
        self.sent + quarantined + self.dropped.values().sum::<u64>() + self.damaged
    }

    pub fn sent(bytes: u64) -> Counts {
        Counts { bytes, ..Counts::default() }
    }

    pub fn damaged(records: u64) -> Counts {
        Counts { damaged: records, ..Counts::default() }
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
    /// Of batches that are finished now, whether the cursor has passed them or not.
    pub counts: Counts,
    /// Records beyond the cursor that are already counted: they no longer wait.
    pub ahead: u64,
}

struct Batch {
    id: u64,
    end: u64,
    items: u64,
    pending_parts: u32,
    /// The first frame that is read again after a stop behind this batch; the batch's end if nothing is open there.
    needs: u64,
    counts: Counts,
    /// The records that are not finished yet, if the caller has said so since the last step.
    unfinished: Option<u64>,
    /// The records that earlier steps have reported.
    counted: u64,
    is_counted: bool,
}

#[derive(Default)]
pub struct CursorTracker {
    batches: VecDeque<Batch>,
    next_id: u64,
    sent_upto: u64,
    /// [`CursorStep::ahead`] of the last step.
    ahead: u64,
}

impl CursorTracker {
    /// A batch of `items` records that ends before `end`, with one open piece. Returns its id.
    pub fn add_batch(&mut self, end: u64, items: u64) -> u64 {
        self.next_id += 1;
        self.batches.push_back(Batch {
            id: self.next_id,
            end,
            items,
            pending_parts: 1,
            needs: end,
            counts: Counts::default(),
            unfinished: None,
            counted: 0,
            is_counted: false,
        });
        self.next_id
    }

    /// One piece of batch `id` is finished. Unknown ids are ignored: the batch has already been passed.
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

    /// One more piece of batch `id` stays open.
    pub fn hold(&mut self, id: u64) {
        if let Some(b) = self.find(id) {
            b.pending_parts += 1;
        }
    }

    /// A piece that was never held open separately.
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

    /// Lines that began in frame `seq` are still open after batch `id`: the cursor must not pass that frame meanwhile.
    pub fn hold_cursor_at(&mut self, id: u64, seq: u64) {
        if let Some(b) = self.find(id) {
            b.needs = b.needs.min(seq);
        }
    }

    /// Counts finished batches, and advances over the leading ones that no open line needs.
    pub fn step(&mut self) -> Option<CursorStep> {
        let mut step = CursorStep::default();
        for b in self.batches.iter_mut().filter(|b| !b.is_counted) {
            b.is_counted = b.pending_parts == 0;
            if let Some(unfinished) = if b.is_counted { Some(0) } else { b.unfinished.take() } {
                step.counts += b.settled(unfinished);
            }
        }
        let finished = self.batches.iter().take_while(|b| b.pending_parts == 0).count();
        let last = finished.checked_sub(1).and_then(|last| self.batches.get(last)).map(|last| (last.needs, last.end));
        let (needs, sent_upto) = last.unwrap_or_default();
        step.sent_upto = sent_upto;
        while self.batches.front().is_some_and(|b| b.pending_parts == 0 && b.end <= needs) {
            let Some(b) = self.batches.pop_front() else { break };
            step.seq = b.end;
            step.items += b.items;
        }
        self.merge_finished();
        step.ahead = self.batches.iter().map(|b| b.counted).sum();
        // The ledger's equation, step by step: the cursor passes no record that is not accounted for.
        assert_eq!(self.ahead + step.counts.records(), step.items + step.ahead, "the ledger would not add up");
        self.ahead = step.ahead;
        let moved = step.seq > 0 || sent_upto > self.sent_upto || step.counts != Counts::default();
        self.sent_upto = self.sent_upto.max(sent_upto);
        moved.then_some(step)
    }

    /// Merges adjacent finished batches if there are many: only their record count matters, and the list stays short behind an unfinished batch.
    fn merge_finished(&mut self) {
        if self.batches.len() < MERGE_FROM {
            return;
        }
        let mut squeezed: VecDeque<Batch> = VecDeque::with_capacity(self.batches.len());
        for b in self.batches.drain(..) {
            match squeezed.back_mut().filter(|last| last.is_counted && b.is_counted) {
                Some(last) => {
                    (last.id, last.end, last.needs) = (b.id, b.end, b.needs);
                    (last.items, last.counted) = (last.items + b.items, last.counted + b.counted);
                }
                None => squeezed.push_back(b),
            }
        }
        self.batches = squeezed;
    }

    pub fn len(&self) -> usize {
        self.batches.len()
    }

    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }
}

impl Batch {
    /// Pieces are counted in entries, a batch in records, and a request that a backend stored in part counts whole: the outcomes other than `sent`
    /// never add up to more than the batch, and `sent` is the rest.
    fn settled(&mut self, unfinished: u64) -> Counts {
        let mut left = (self.items - self.counted).saturating_sub(unfinished);
        self.counted += left;
        let mut counts = std::mem::take(&mut self.counts);
        counts.damaged = counts.damaged.min(left);
        left -= counts.damaged;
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

/// Log bytes that make a batch.
pub const BATCH_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_waits_for_the_slowest_piece() {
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
            "a piece of the first one is open"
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
        let step = tracker.step().expect("most of it is finished");
        assert_eq!(
            (step.seq, step.counts.sent, step.counts.quarantined["refused"].records, step.ahead),
            (0, 75, 5, 80)
        );
        tracker.finish(batch, Counts::quarantined("refused", 19, 1));
        let step = tracker.step().expect("all of it is finished");
        assert_eq!((step.seq, step.items, step.counts.sent, step.ahead), (10, 100, 1, 0));
    }

    #[test]
    fn an_open_line_holds_the_cursor_but_not_what_is_sent() {
        let mut tracker = CursorTracker::default();
        let ids: Vec<u64> = (1..=3).map(|i| tracker.add_batch(i * 10, 5)).collect();
        tracker.hold_cursor_at(ids[1], 13);
        tracker.hold_cursor_at(ids[2], 25);
        tracker.finish(ids[0], Counts::default());
        tracker.finish(ids[1], Counts::default());
        let step = tracker.step().expect("the first batch can go");
        assert_eq!((step.seq, step.sent_upto, step.items), (10, 20, 5));
        assert_eq!(tracker.step(), None, "nothing has moved since");
        tracker.finish(ids[2], Counts::default());
        let step = tracker.step().expect("the line that began in 13 is closed");
        assert_eq!((step.seq, step.sent_upto, step.items), (20, 30, 5));
        let last = tracker.add_batch(40, 5);
        tracker.finish(last, Counts::default());
        let step = tracker.step().expect("nothing is open any more");
        assert_eq!((step.seq, step.sent_upto, step.items), (40, 40, 10));
    }

    #[test]
    fn many_batches_behind_an_open_line_take_little_memory_and_lose_no_count() {
        let (mut tracker, mut counts) = (CursorTracker::default(), Counts::default());
        for i in 1..=2_000 {
            let id = tracker.add_batch(i * 10, 3);
            tracker.hold_cursor_at(id, 5);
            tracker.finish(id, Counts::quarantined("refused", 1, 1));
            let step = tracker.step().expect("more is sent");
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
    fn the_counts_of_a_step_add_up_to_the_records_of_the_batch() {
        let mut tracker = CursorTracker::default();
        let a = tracker.add_batch(5, 3);
        tracker.count(a, Counts::damaged(1));
        tracker.count(a, Counts::dropped("intake_off", 1));
        tracker.finish(a, Counts::quarantined("refused", 9, 0));
        let step = tracker.step().expect("finished");
        let quarantined: u64 = step.counts.quarantined.values().map(|l| l.records).sum();
        assert_eq!(
            (step.counts.sent, quarantined, step.counts.dropped["intake_off"], step.counts.damaged, step.items),
            (0, 1, 1, 1, 3)
        );
    }
}
