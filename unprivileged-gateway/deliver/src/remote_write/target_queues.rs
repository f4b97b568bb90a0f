//! One queue for each target, from which requests are filled.
//!
//! Invariants: a target has at most one [`RequestParts`] in flight, so its samples arrive in order and it delays no other. A load has at most
//! one sample of a series, so a partly stored request can be retried in pieces. A load is filled from the first [`HEADS_MAX`] queues.

use model::remote_write::Part;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

/// A part of a record on its way.
pub(super) struct QueuedPart {
    /// Its record in the cursor tracker.
    pub(super) batch: u64,
    pub(super) seq: u64,
    /// The queue of its target.
    pub(super) lane: u64,
    pub(super) part: Part,
    /// Unix nanoseconds.
    pub(super) received_at: u64,
    /// An earlier run may have sent it.
    pub(super) possibly_sent: bool,
}

/// Lanes that are looked at for one load.
const HEADS_MAX: usize = 2_048;

/// Parts of one request.
pub(super) type RequestParts = Vec<QueuedPart>;

/// Everything that has been read and not yet sent.
#[derive(Default)]
pub(super) struct TargetQueues {
    lanes: HashMap<u64, TargetQueue>,
    /// First part of each lane that may move, by its record: the order of the log.
    ready: BTreeMap<u64, u64>,
    bytes: usize,
    samples: u64,
}

#[derive(Default)]
struct TargetQueue {
    waiting: VecDeque<QueuedPart>,
    /// Some of it is in flight.
    busy: bool,
}

impl TargetQueues {
    pub(super) fn push(&mut self, item: QueuedPart) {
        self.bytes += item.part.bytes();
        self.samples += u64::from(item.part.tally.items());
        let lane = self.lanes.entry(item.lane).or_default();
        if !lane.busy && lane.waiting.is_empty() {
            self.ready.insert(item.seq, item.lane);
        }
        lane.waiting.push_back(item);
    }

    /// Compressed bytes that wait.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Samples and histograms that wait.
    pub(super) fn samples(&self) -> u64 {
        self.samples
    }

    pub(super) fn is_empty(&self) -> bool {
        self.samples == 0 && self.lanes.values().all(|lane| lane.waiting.is_empty())
    }

    /// The next load, of records below `below`, with at most `samples` in it if it is more than one part. None: everything that waits
    /// must wait longer. `joined`: parts of different lanes may share a request.
    pub(super) fn next(&mut self, below: u64, samples: u32, joined: bool) -> Option<RequestParts> {
        let (mut load, mut taken, mut series): (RequestParts, u32, HashSet<u64>) = (Vec::new(), 0, HashSet::new());
        let heads: Vec<(u64, u64)> =
            self.ready.range(..below).take(HEADS_MAX).map(|(seq, lane)| (*seq, *lane)).collect();
        for (seq, name) in heads {
            let Some(lane) = self.lanes.get_mut(&name) else { continue };
            let mut first = true;
            while let Some(next) = lane.waiting.front().filter(|next| next.seq < below) {
                let (items, hashes) = (next.part.tally.items(), &next.part.series);
                let is_alone = next.possibly_sent || next.part.doubt.is_some();
                let fits = load.is_empty() || joined && !is_alone && taken + items <= samples;
                let apart = first || !hashes.is_empty() && hashes.iter().all(|hash| !series.contains(hash));
                if !fits || !apart {
                    break;
                }
                let Some(item) = lane.waiting.pop_front() else { break };
                taken += items;
                self.bytes -= item.part.bytes();
                self.samples -= u64::from(items);
                series.extend(&item.part.series);
                let alone = is_alone || !joined;
                load.push(item);
                (first, lane.busy) = (false, true);
                self.ready.remove(&seq);
                if alone || taken >= samples {
                    return Some(load);
                }
            }
        }
        (!load.is_empty()).then_some(load)
    }

    /// Takes out what waits of records below `seq`.
    pub(super) fn drop_below(&mut self, seq: u64) -> Vec<QueuedPart> {
        let mut dropped = Vec::new();
        self.ready.retain(|first, _| *first >= seq);
        self.lanes.retain(|name, lane| {
            let before = dropped.len();
            while let Some(item) = lane.waiting.pop_front_if(|item| item.seq < seq) {
                self.bytes -= item.part.bytes();
                self.samples -= u64::from(item.part.tally.items());
                dropped.push(item);
            }
            if let Some(next) = lane.waiting.front().filter(|_| !lane.busy && dropped.len() > before) {
                self.ready.insert(next.seq, *name);
            }
            lane.busy || !lane.waiting.is_empty()
        });
        dropped
    }

    /// The request of these lanes has finished.
    pub(super) fn release(&mut self, lanes: &[u64]) {
        for name in lanes {
            let Some(lane) = self.lanes.get_mut(name) else { continue };
            lane.busy = false;
            if let Some(next) = lane.waiting.front() {
                self.ready.insert(next.seq, *name);
            } else {
                self.lanes.remove(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::remote_write::{Doubt, ItemCounts};

    fn item(seq: u64, lane: u64, samples: u32, series: &[u64]) -> QueuedPart {
        let mut part = Part::default();
        (part.tally, part.series) = (ItemCounts { samples, ..ItemCounts::default() }, series.to_vec());
        QueuedPart { batch: seq, seq, lane, part, received_at: 0, possibly_sent: false }
    }

    fn seqs(load: Option<RequestParts>) -> Vec<u64> {
        load.unwrap_or_default().iter().map(|item| item.seq).collect()
    }

    #[test]
    fn a_lane_stays_in_order_and_holds_up_no_other() {
        let mut lanes = TargetQueues::default();
        for (seq, lane) in [(1, 7), (2, 8), (3, 7), (4, 9)] {
            lanes.push(item(seq, lane, 10, &[]));
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [1, 2]);
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [4], "3 waits for 1");
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [0; 0]);
        lanes.release(&[7, 8]);
        assert_eq!(seqs(lanes.next(3, 20, true)), [0; 0], "not yet claimed");
        assert_eq!(seqs(lanes.next(4, 20, true)), [3]);
        assert!(lanes.is_empty() && lanes.samples() == 0);
    }

    #[test]
    fn a_smaller_part_does_not_overtake_a_larger_one_of_its_lane() {
        let mut lanes = TargetQueues::default();
        for (seq, lane, n) in [(1, 1, 15), (2, 2, 10), (3, 2, 1), (4, 3, 5)] {
            lanes.push(item(seq, lane, n, &[]));
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [1, 4]);
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [2]);
    }

    #[test]
    fn records_of_one_lane_share_a_load_only_if_no_series_comes_twice() {
        let mut lanes = TargetQueues::default();
        for (seq, series) in [(1, &[1, 2][..]), (2, &[3]), (3, &[2]), (4, &[5])] {
            lanes.push(item(seq, 0, 1, series));
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1, 2]);
        lanes.release(&[0]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [3, 4]);
    }

    #[test]
    fn doubtful_parts_go_alone_and_behind_the_others_of_their_record() {
        let mut lanes = TargetQueues::default();
        for (seq, lane, doubt) in [(1, 1, None), (1, 1, Some(Doubt::Refused)), (2, 2, None), (3, 1, None)] {
            let mut item = item(seq, lane, 1, &[]);
            item.part.doubt = doubt;
            lanes.push(item);
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1, 2]);
        lanes.release(&[1, 2]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1]);
        lanes.release(&[1]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [3]);
    }

    #[test]
    fn old_records_are_taken_out_and_the_rest_continues_in_order() {
        let mut lanes = TargetQueues::default();
        (1..=6).for_each(|seq| lanes.push(item(seq, seq % 2, 1, &[])));
        assert_eq!(seqs(lanes.next(2, 1, true)), [1]);
        assert_eq!(seqs(Some(lanes.drop_below(5))).len(), 3, "2, 3 and 4; 1 is on its way");
        assert_eq!(lanes.samples(), 2);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [6]);
        lanes.release(&[1]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [5]);
        lanes.release(&[0, 1]);
        assert!(lanes.is_empty() && lanes.drop_below(9).is_empty());
    }

    #[test]
    fn possibly_sent_and_unjoinable_parts_are_sent_alone() {
        let mut lanes = TargetQueues::default();
        (1..=4).for_each(|seq| lanes.push(QueuedPart { possibly_sent: seq <= 2, ..item(seq, seq, 1, &[]) }));
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [2]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, false)), [3]);
    }
}
