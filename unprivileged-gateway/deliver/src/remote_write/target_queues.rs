//! One queue for each target, from which requests are filled.
//!
//! Invariants: a target has at most one [`Load`] in flight, so its samples arrive in order and it delays no other. A load has at most
//! one sample of a series, so a partly stored request can be retried in pieces. A load is filled from the first [`HEADS_MAX`] queues.

use model::remote_write::Part;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

/// A part of a record on its way.
pub(super) struct Parcel {
    /// Its record on the belt.
    pub(super) batch: u64,
    pub(super) seq: u64,
    /// Whose series they are.
    pub(super) lane: u64,
    pub(super) part: Part,
    /// Unix nanoseconds.
    pub(super) received_at: u64,
    /// An earlier run may have sent it.
    pub(super) again: bool,
}

/// Lanes that are looked at for one load.
const HEADS_MAX: usize = 2_048;

/// Parts of one request.
pub(super) type Load = Vec<Parcel>;

/// Everything that has been read and not yet sent.
#[derive(Default)]
pub(super) struct Lanes {
    lanes: HashMap<u64, Lane>,
    /// First part of each lane that may move, by its record: the order of the log.
    ready: BTreeMap<u64, u64>,
    bytes: usize,
    samples: u64,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Parcel>,
    /// Some of it is on the road.
    busy: bool,
}

impl Lanes {
    pub(super) fn push(&mut self, parcel: Parcel) {
        self.bytes += parcel.part.bytes();
        self.samples += u64::from(parcel.part.tally.items());
        let lane = self.lanes.entry(parcel.lane).or_default();
        if !lane.busy && lane.waiting.is_empty() {
            self.ready.insert(parcel.seq, parcel.lane);
        }
        lane.waiting.push_back(parcel);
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
    pub(super) fn next(&mut self, below: u64, samples: u32, joined: bool) -> Option<Load> {
        let (mut load, mut taken, mut series): (Load, u32, HashSet<u64>) = (Vec::new(), 0, HashSet::new());
        let heads: Vec<(u64, u64)> =
            self.ready.range(..below).take(HEADS_MAX).map(|(seq, lane)| (*seq, *lane)).collect();
        for (seq, name) in heads {
            let Some(lane) = self.lanes.get_mut(&name) else { continue };
            let mut first = true;
            while let Some(next) = lane.waiting.front().filter(|next| next.seq < below) {
                let (items, hashes) = (next.part.tally.items(), &next.part.series);
                let is_alone = next.again || next.part.doubt.is_some();
                let fits = load.is_empty() || joined && !is_alone && taken + items <= samples;
                let apart = first || !hashes.is_empty() && hashes.iter().all(|hash| !series.contains(hash));
                if !fits || !apart {
                    break;
                }
                let Some(parcel) = lane.waiting.pop_front() else { break };
                taken += items;
                self.bytes -= parcel.part.bytes();
                self.samples -= u64::from(items);
                series.extend(&parcel.part.series);
                let alone = is_alone || !joined;
                load.push(parcel);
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
    pub(super) fn drop_below(&mut self, seq: u64) -> Vec<Parcel> {
        let mut dropped = Vec::new();
        self.ready.retain(|first, _| *first >= seq);
        self.lanes.retain(|name, lane| {
            let before = dropped.len();
            while let Some(parcel) = lane.waiting.pop_front_if(|parcel| parcel.seq < seq) {
                self.bytes -= parcel.part.bytes();
                self.samples -= u64::from(parcel.part.tally.items());
                dropped.push(parcel);
            }
            if let Some(next) = lane.waiting.front().filter(|_| !lane.busy && dropped.len() > before) {
                self.ready.insert(next.seq, *name);
            }
            lane.busy || !lane.waiting.is_empty()
        });
        dropped
    }

    /// The load of these lanes is back.
    pub(super) fn free(&mut self, lanes: &[u64]) {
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
    use model::remote_write::{Doubt, Tally};

    fn parcel(seq: u64, lane: u64, samples: u32, series: &[u64]) -> Parcel {
        let mut part = Part::default();
        (part.tally, part.series) = (Tally { samples, ..Tally::default() }, series.to_vec());
        Parcel { batch: seq, seq, lane, part, received_at: 0, again: false }
    }

    fn seqs(load: Option<Load>) -> Vec<u64> {
        load.unwrap_or_default().iter().map(|parcel| parcel.seq).collect()
    }

    #[test]
    fn a_lane_stays_in_order_and_holds_nobody_else() {
        let mut lanes = Lanes::default();
        for (seq, lane) in [(1, 7), (2, 8), (3, 7), (4, 9)] {
            lanes.push(parcel(seq, lane, 10, &[]));
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [1, 2]);
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [4], "3 waits for 1");
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [0; 0]);
        lanes.free(&[7, 8]);
        assert_eq!(seqs(lanes.next(3, 20, true)), [0; 0], "not yet claimed");
        assert_eq!(seqs(lanes.next(4, 20, true)), [3]);
        assert!(lanes.is_empty() && lanes.samples() == 0);
    }

    #[test]
    fn a_smaller_part_does_not_overtake_a_larger_one_of_its_lane() {
        let mut lanes = Lanes::default();
        for (seq, lane, n) in [(1, 1, 15), (2, 2, 10), (3, 2, 1), (4, 3, 5)] {
            lanes.push(parcel(seq, lane, n, &[]));
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [1, 4]);
        assert_eq!(seqs(lanes.next(u64::MAX, 20, true)), [2]);
    }

    #[test]
    fn records_of_one_lane_share_a_load_only_if_no_series_comes_twice() {
        let mut lanes = Lanes::default();
        for (seq, series) in [(1, &[1, 2][..]), (2, &[3]), (3, &[2]), (4, &[5])] {
            lanes.push(parcel(seq, 0, 1, series));
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1, 2]);
        lanes.free(&[0]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [3, 4]);
    }

    #[test]
    fn doubtful_parts_go_alone_and_behind_the_others_of_their_record() {
        let mut lanes = Lanes::default();
        for (seq, lane, doubt) in [(1, 1, None), (1, 1, Some(Doubt::Refused)), (2, 2, None), (3, 1, None)] {
            let mut parcel = parcel(seq, lane, 1, &[]);
            parcel.part.doubt = doubt;
            lanes.push(parcel);
        }
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1, 2]);
        lanes.free(&[1, 2]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1]);
        lanes.free(&[1]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [3]);
    }

    #[test]
    fn old_records_are_taken_out_and_the_rest_goes_on_in_order() {
        let mut lanes = Lanes::default();
        (1..=6).for_each(|seq| lanes.push(parcel(seq, seq % 2, 1, &[])));
        assert_eq!(seqs(lanes.next(2, 1, true)), [1]);
        assert_eq!(seqs(Some(lanes.drop_below(5))).len(), 3, "2, 3 and 4; 1 is on its way");
        assert_eq!(lanes.samples(), 2);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [6]);
        lanes.free(&[1]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [5]);
        lanes.free(&[0, 1]);
        assert!(lanes.is_empty() && lanes.drop_below(9).is_empty());
    }

    #[test]
    fn what_may_be_stored_already_and_what_cannot_be_joined_goes_alone() {
        let mut lanes = Lanes::default();
        (1..=4).for_each(|seq| lanes.push(Parcel { again: seq <= 2, ..parcel(seq, seq, 1, &[]) }));
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [1]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, true)), [2]);
        assert_eq!(seqs(lanes.next(u64::MAX, 100, false)), [3]);
    }
}
