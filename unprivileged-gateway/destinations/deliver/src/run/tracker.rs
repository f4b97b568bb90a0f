//! Counts the outcomes of each batch, and computes how far a destination's cursor may advance.
//!
//! A batch consists of the frames of one read, and the sequence number of any of them identifies it. Its records finish
//! in any order, and are counted as they do. Invariant: the cursor passes a batch only if every outcome that it expects
//! has arrived.
//!
//! A backend confirms *items*, which are not always records of the WAL: the pieces of a line become one entry, and a
//! data point may become several samples. The encoders report that difference ([`CursorTracker::expect`]). While items
//! are unfinished, each of them is assumed to belong to a record of its own, so `sent` is never too high.
//!
//! For example, 10 data points become 14 samples. When 6 samples are confirmed, the other 8 may belong to 8 different
//! points, so only 2 records count as sent. When all 14 are confirmed, 10 do.
//!
//! Records that the destination's conditions *filter* are counted only when the cursor passes them, because a reload
//! before then may select them.
//!
//! A line of a file is *open* after a batch if it ends in a later one. The cursor must stay before its beginning.

use model::drop_rule::DropRule::{self, NativeHistogramsOff, SeriesNotOtlp, WriteRelabel};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Instant;
use store::{Counts, Coverage, CursorStep, Outcome};

/// Once there are this many batches, adjacent ones without a [`CursorTracker::hold`] are merged.
const MERGE_FROM: usize = 256;
/// A batch with more separate ranges of excluded frames counts as unconfirmed.
const EXCLUDED_MAX: usize = 256;

fn coverage_of(outcome: Outcome) -> Coverage {
    match outcome {
        Outcome::Sent | Outcome::Unwanted => Coverage::Selected,
        Outcome::Dropped(rule)
            if matches!(DropRule::from_name(rule), Some(WriteRelabel | NativeHistogramsOff | SeriesNotOtlp)) =>
        {
            Coverage::Encoded
        }
        Outcome::Earlier | Outcome::Dropped(_) | Outcome::Damaged | Outcome::Quarantined(_) => Coverage::Unknown,
    }
}

struct Batch {
    /// The sequence number after its last frame.
    end: u64,
    records: u64,
    /// The stored size of its frames.
    bytes: usize,
    read_at: Instant,
    /// The first frame to read again if delivery restarts after this batch. It is `end` if no line is unfinished.
    resume_from: u64,
    /// The number of calls to [`CursorTracker::hold`] that are not released yet, because their items are unfinished.
    holds: u32,
    /// The number of items that have no outcome yet. It is negative while more are finished than were announced.
    unfinished: i64,
    /// The confirmed items that have not been counted as records.
    confirmed: u64,
    /// The records that are counted under an outcome, or are `filtered`.
    counted: u64,
    filtered: u64,
    worst_outcome: Option<Outcome>,
    /// Whether some frames were missing when it was read again.
    is_damaged: bool,
    /// How much the backend has confirmed of the frames that are not `excluded`.
    coverage: Coverage,
    /// The frames that this run has passed without a decision about their records, in order.
    excluded: Vec<Range<u64>>,
}

impl Batch {
    /// Returns the number of outcomes that are still expected.
    fn missing_outcomes(&self) -> u64 {
        self.unfinished.max(0) as u64
    }

    /// Counts as many confirmed items as are certain to be whole records.
    fn count_confirmed(&mut self, counts: &mut Counts) {
        let finished_records = (self.records - self.counted).saturating_sub(self.missing_outcomes());
        let records = self.confirmed.min(finished_records);
        self.confirmed -= records;
        self.counted += records;
        counts.add(Outcome::Sent, records, 0);
    }

    fn finish(&mut self, outcome: Outcome, items: u64, counts: &mut Counts) {
        self.unfinished -= items as i64;
        if items > 0 {
            self.worst_outcome = self.worst_outcome.max(Some(outcome));
            self.coverage = self.coverage.max(coverage_of(outcome));
        }

        if outcome == Outcome::Sent {
            self.confirmed += items;
        } else {
            let records = items.min(self.records - self.counted);
            self.counted += records;
            counts.add(outcome, records, 0);
        }
        self.count_confirmed(counts);
    }

    fn append(&mut self, next: Batch) {
        self.end = next.end;
        self.records += next.records;
        self.bytes += next.bytes;
        self.read_at = next.read_at;
        self.resume_from = next.resume_from;
        self.holds += next.holds;
        self.unfinished += next.unfinished;
        self.confirmed += next.confirmed;
        self.counted += next.counted;
        self.filtered += next.filtered;
        self.worst_outcome = self.worst_outcome.max(next.worst_outcome);
        self.is_damaged |= next.is_damaged;
        self.coverage = self.coverage.max(next.coverage);
        for frames in next.excluded {
            self.exclude(frames);
        }
    }

    fn exclude(&mut self, frames: Range<u64>) {
        let is_full = self.excluded.len() >= EXCLUDED_MAX;
        match self.excluded.last_mut() {
            Some(last) if last.end == frames.start => last.end = frames.end,
            _ if is_full => self.coverage = Coverage::Unknown,
            _ => self.excluded.push(frames),
        }
    }

    /// Adds the frames that the backend has confirmed to a step. The batch begins at `start`.
    fn confirm(&self, mut start: u64, step: &mut CursorStep) {
        for frames in &self.excluded {
            step.confirm(start..frames.start, self.coverage);
            start = frames.end;
        }
        step.confirm(start..self.end, self.coverage);
    }
}

/// Frames whose delivery has ended, although some of their items have no outcome.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unaccounted {
    pub(super) frames: Range<u64>,
    pub(super) items: u64,
}

pub(super) struct CursorTracker {
    batches: VecDeque<Batch>,
    /// The position of the first batch.
    start: u64,
    /// The end of the leading finished batches. It is ahead of `start` while an open line holds the cursor.
    sent_upto: u64,
    /// The outcomes since the last step.
    counts: Counts,
    /// The number of batches at which they are merged next.
    merge_at: usize,
}

impl CursorTracker {
    pub(super) fn new(start: u64) -> CursorTracker {
        CursorTracker { batches: VecDeque::new(), start, sent_upto: 0, counts: Counts::default(), merge_at: MERGE_FROM }
    }

    /// Adds a batch that ends before the frame `end`. It expects an outcome for each record.
    pub(super) fn add(&mut self, end: u64, records: u64, bytes: usize, read_at: Instant) {
        self.batches.push_back(Batch {
            end,
            records,
            bytes,
            read_at,
            resume_from: end,
            holds: 0,
            unfinished: records as i64,
            confirmed: 0,
            counted: 0,
            filtered: 0,
            worst_outcome: None,
            is_damaged: false,
            coverage: Coverage::Selected,
            excluded: Vec::new(),
        });
    }

    /// Returns the start of the first batch that still expects an outcome, or else the end of the last one.
    pub(super) fn first_unfinished(&self) -> u64 {
        let finished = self.batches.iter().take_while(|batch| batch.holds == 0 && batch.unfinished <= 0);
        finished.last().map_or(self.start, |batch| batch.end)
    }

    fn index_of(&self, frame: u64) -> usize {
        self.batches.partition_point(|batch| batch.end <= frame)
    }

    fn update_batch(&mut self, frame: u64, change: impl FnOnce(&mut Batch, &mut Counts)) {
        let at = self.index_of(frame);
        if let Some(batch) = self.batches.get_mut(at) {
            change(batch, &mut self.counts);
        }
    }

    /// Keeps the batch of `frame` unfinished until [`CursorTracker::release`].
    pub(super) fn hold(&mut self, frame: u64) {
        self.update_batch(frame, |batch, _| batch.holds += 1);
    }

    pub(super) fn release(&mut self, frame: u64) {
        self.update_batch(frame, |batch, _| batch.holds -= 1);
    }

    /// Changes the number of outcomes that the batch of `frame` expects.
    pub(super) fn expect(&mut self, frame: u64, more: i64) {
        self.update_batch(frame, |batch, counts| {
            batch.unfinished += more;
            batch.count_confirmed(counts);
        });
    }

    pub(super) fn finish(&mut self, frame: u64, outcome: Outcome, items: u64) {
        self.update_batch(frame, |batch, counts| batch.finish(outcome, items, counts));
    }

    /// Finishes items that the destination's conditions do not select.
    pub(super) fn filter(&mut self, frame: u64, items: u64) {
        self.update_batch(frame, |batch, counts| {
            let unwanted_before = counts.unwanted;
            batch.finish(Outcome::Unwanted, items, counts);
            batch.filtered += std::mem::replace(&mut counts.unwanted, unwanted_before) - unwanted_before;
        });
    }

    /// Notes that a frame of the newest batch was not offered to the backend.
    pub(super) fn exclude(&mut self, frame: u64) {
        self.update_batch(frame, |batch, _| batch.exclude(frame..frame + 1));
    }

    /// Counts the size of a confirmed request or of a quarantined item.
    pub(super) fn count_bytes(&mut self, outcome: Outcome, bytes: u64) {
        self.counts.add(outcome, 0, bytes);
    }

    pub(super) fn count_cut(&mut self, lines: u64) {
        self.counts.cut += lines;
    }

    /// Keeps the cursor from passing the frame `needed`, in which a line begins that the batch of `frame` leaves open.
    pub(super) fn hold_cursor_at(&mut self, frame: u64, needed: u64) {
        self.update_batch(frame, |batch, _| batch.resume_from = batch.resume_from.min(needed));
    }

    /// Notes that frames cannot be read again. The items of their batches that get no outcome count as damaged.
    pub(super) fn note_damage(&mut self, frames: Range<u64>) {
        let first = self.index_of(frames.start);
        let last = self.index_of(frames.end - 1);
        for batch in self.batches.iter_mut().take(last + 1).skip(first) {
            batch.is_damaged = true;
        }
    }

    /// Merges the following batches into that of `frame` as far as they fit into `bytes_max`, so that they are sent in
    /// fewer requests. Returns the end and the size of the merged batch.
    pub(super) fn extend(&mut self, frame: u64, bytes_max: usize) -> Option<(u64, usize)> {
        let at = self.index_of(frame);
        if at >= self.batches.len() {
            return None;
        }

        // An empty batch counts as one byte, so that a maximum of 0 merges nothing.
        let mut bytes = self.batches[at].bytes.max(1);
        let mut end = at + 1;
        while let Some(next) = self.batches.get(end) {
            bytes += next.bytes.max(1);
            if bytes > bytes_max {
                break;
            }
            end += 1;
        }

        for next in self.batches.drain(at + 1..end).collect::<Vec<_>>() {
            self.batches[at].append(next);
        }
        Some((self.batches[at].end, self.batches[at].bytes))
    }

    /// Returns when the batch of `frame` was first read.
    pub(super) fn read_at(&self, frame: u64) -> Option<Instant> {
        self.batches.get(self.index_of(frame)).map(|batch| batch.read_at)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns the first batch that lacks outcomes although none can arrive any more, and holds it. All records below
    /// `given_upto` have been passed to their tenants.
    pub(super) fn take_unaccounted(&mut self, given_upto: u64) -> Option<Unaccounted> {
        let mut start = self.start;
        for batch in self.batches.iter_mut().take_while(|batch| batch.holds == 0 && batch.end <= given_upto) {
            let items = batch.missing_outcomes();
            if batch.is_damaged {
                batch.finish(Outcome::Damaged, items, &mut self.counts);
            } else if items > 0 {
                batch.holds += 1;
                return Some(Unaccounted { frames: start..batch.end, items });
            }
            start = batch.end;
        }
        None
    }

    /// Returns the new counts, and advances over the leading batches that are finished and that no open line needs.
    pub(super) fn step(&mut self, given_upto: u64) -> Option<CursorStep> {
        let is_finished = |batch: &&Batch| batch.holds == 0 && batch.end <= given_upto && batch.missing_outcomes() == 0;
        let last_finished = self.batches.iter().take_while(is_finished).last();
        // A position of 0 means no movement, here and in the step, because a cursor never moves back.
        let resume_from = last_finished.map_or(0, |batch| batch.resume_from);
        let mut step = CursorStep { sent_upto: last_finished.map_or(0, |batch| batch.end), ..CursorStep::default() };

        while let Some(batch) = self.batches.pop_front_if(|batch| batch.end <= resume_from) {
            // The records that are still uncounted are pieces of lines, which had no outcome of their own.
            let pieces = batch.records - batch.counted;
            if pieces > 0 {
                self.counts.add(self.outcome_of_pieces(&batch), pieces, 0);
            }
            self.counts.add(Outcome::Unwanted, batch.filtered, 0);
            batch.confirm(self.start, &mut step);
            self.start = batch.end;
            step.seq = batch.end;
            step.items += batch.records;
        }
        self.merge_unheld();

        step.counts = std::mem::take(&mut self.counts);
        let has_moved = step.seq > 0 || step.sent_upto > self.sent_upto || step.counts != Counts::default();
        self.sent_upto = self.sent_upto.max(step.sent_upto);
        if has_moved { Some(step) } else { None }
    }

    /// Returns the outcome of the pieces that were joined to other lines: the worst that any of those lines can have.
    fn outcome_of_pieces(&self, batch: &Batch) -> Outcome {
        let mut worst = batch.worst_outcome;
        let mut resume_from = batch.resume_from;
        // A line may end in a later batch. Follow them until no open line began before the end of `batch`.
        for later in &self.batches {
            if resume_from >= batch.end {
                break;
            }
            worst = worst.max(later.worst_outcome);
            resume_from = later.resume_from;
        }
        worst.unwrap_or(Outcome::Unwanted)
    }

    /// Keeps the list short while a tenant is behind. The merged batches stay of similar size, so that the cursor can
    /// follow that tenant when it catches up.
    fn merge_unheld(&mut self) {
        // Merging visits every batch, so it waits until the list is twice its shortest length since the last merge.
        self.merge_at = self.merge_at.min(2 * self.batches.len()).max(MERGE_FROM);
        if self.batches.len() < self.merge_at {
            return;
        }

        let bytes_max = self.batches.iter().map(|batch| batch.bytes).sum::<usize>() / (MERGE_FROM / 4);
        for batch in std::mem::take(&mut self.batches) {
            match self.batches.back_mut() {
                Some(last) if last.holds + batch.holds == 0 && last.bytes + batch.bytes <= bytes_max => {
                    last.append(batch)
                }
                _ => self.batches.push_back(batch),
            }
        }

        self.merge_at = 2 * self.batches.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use store::Outcome::{Quarantined, Sent, Unwanted};

    const ALL: u64 = u64::MAX;

    /// Returns a tracker whose batches have ten frames each, and these numbers of records.
    fn with_batches(records: &[u64]) -> CursorTracker {
        let mut tracker = CursorTracker::new(0);
        for (number, records) in (1..).zip(records) {
            tracker.add(number * 10, *records, 1, Instant::now());
        }
        tracker
    }

    #[test]
    fn records_are_counted_as_they_finish_and_the_cursor_waits_for_the_slowest() {
        let mut tracker = with_batches(&[100, 50]);
        tracker.finish(19, Sent, 50);
        tracker.finish(0, Sent, 75);
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.items, step.counts.sent), (0, 0, 125));
        assert_eq!(tracker.step(ALL), None, "nothing has changed since");
        tracker.finish(9, Quarantined("refused"), 25);
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.items, step.counts), (20, 150, Counts::of(Quarantined("refused"), 25)));
    }

    #[test]
    fn a_step_confirms_only_the_frames_whose_records_the_backend_has_got() {
        let mut tracker = with_batches(&[1, 2, 2, 1]);
        tracker.exclude(3);
        for frame in [0, 10, 20, 30] {
            tracker.finish(frame, Sent, 1);
        }
        tracker.finish(10, Quarantined("refused"), 1);
        tracker.finish(20, Outcome::Dropped(DropRule::WriteRelabel.name()), 1);
        let selected = Coverage::Selected;
        let expected = [(0..3, selected), (4..10, selected), (20..30, Coverage::Encoded), (30..40, selected)];
        assert_eq!(tracker.step(ALL).unwrap().confirmed, expected);
    }

    #[test]
    fn a_record_without_an_outcome_stops_the_cursor_and_is_reported_once() {
        let mut tracker = with_batches(&[5, 5, 5]);
        for (frame, items) in [(0, 5), (10, 3), (20, 5)] {
            tracker.finish(frame, Sent, items);
        }
        assert_eq!(tracker.take_unaccounted(19), None, "a tenant has not been given its records yet");
        assert_eq!(tracker.take_unaccounted(ALL), Some(Unaccounted { frames: 10..20, items: 2 }));
        assert_eq!(tracker.take_unaccounted(ALL), None);
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.counts.sent), (10, 13));
    }

    #[test]
    fn records_that_cannot_be_read_again_count_as_damaged() {
        let mut tracker = with_batches(&[5, 5, 5]);
        tracker.finish(0, Sent, 4);
        tracker.note_damage(3..20);
        assert_eq!(tracker.take_unaccounted(ALL), Some(Unaccounted { frames: 20..30, items: 5 }));
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.counts.sent, step.counts.damaged), (20, 4, 6));
    }

    #[test]
    fn a_data_point_is_not_sent_while_any_of_its_samples_may_be_unfinished() {
        let mut tracker = with_batches(&[3]);
        tracker.expect(0, 27);
        tracker.finish(0, Sent, 27);
        assert_eq!(tracker.step(ALL), None);
        tracker.finish(0, Sent, 2);
        assert_eq!(tracker.step(ALL).unwrap().counts.sent, 2);
        tracker.finish(0, Sent, 1);
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.counts.sent), (10, 1));
    }

    #[test]
    fn an_open_line_holds_the_cursor_and_its_pieces_get_its_outcome() {
        let mut tracker = with_batches(&[1, 4, 1]);
        tracker.finish(0, Sent, 1);
        tracker.expect(10, -3);
        tracker.finish(10, Sent, 1);
        tracker.hold_cursor_at(10, 13);
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.sent_upto, step.counts.sent), (10, 20, 2));
        tracker.finish(20, Quarantined("refused"), 1);
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.items, step.counts), (30, 5, Counts::of(Quarantined("refused"), 4)));
    }

    #[test]
    fn an_open_line_also_holds_the_cursor_after_its_batch_was_merged() {
        let mut tracker = with_batches(&[1, 1]);
        tracker.hold_cursor_at(10, 13);
        assert_eq!(tracker.extend(0, usize::MAX), Some((20, 2)));
        tracker.finish(0, Sent, 2);
        let step = tracker.step(ALL).unwrap();
        assert_eq!((step.seq, step.sent_upto), (0, 20));
    }

    #[test]
    fn a_tenant_may_be_behind_by_any_number_of_batches_and_the_cursor_follows_it() {
        let mut tracker = CursorTracker::new(0);
        for number in 1..=10_000 {
            tracker.add(number * 10, 10, 1, Instant::now());
            tracker.finish(number * 10 - 1, Unwanted, 7);
            assert_eq!(tracker.step(0).unwrap().counts.unwanted, 7);
            assert!(tracker.batches.len() <= MERGE_FROM);
        }
        let mut position = 0;
        let mut steps = 0;
        while let Some((end, _)) = tracker.extend(position, 0) {
            tracker.finish(position, Sent, (end - position) / 10 * 3);
            let step = tracker.step(end).unwrap();
            assert_eq!((step.seq, step.items, step.counts.sent), (end, end - position, (end - position) / 10 * 3));
            position = end;
            steps += 1;
        }
        assert!(position == 100_000 && steps >= MERGE_FROM / 4);
    }
}
