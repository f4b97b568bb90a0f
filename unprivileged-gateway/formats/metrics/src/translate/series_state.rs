//! The state of series between requests: the time and resource of their last write, and the running sums of deltas.
//!
//! The state depends only on the records read so far, so a checkpoint and the later records reproduce it.

use super::classic::ExplicitHistogram;
use super::generations::{LabelsHash, TwoGenerationMap, Weight};
use super::native::ExponentialHistogram;
use super::writers::Writers;
use crate::scrape::AHEAD_MAX_MS;
use serde::{Deserialize, Serialize};

/// The maximum time by which the samples of a sum may run ahead of its deltas, if several arrive per millisecond.
const AHEAD_MS: i64 = 10_000;

/// Records the resource and the round that last wrote to a series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Mark {
    /// A hash of the resource's attributes, or 0 if the resource is not known.
    pub(super) writer: u32,
    #[serde(skip)]
    round: u32,
}

impl Mark {
    fn after(self, earlier: Mark, last_ms: i64) -> Before {
        let is_other_writer = earlier.writer != 0 && earlier.writer != self.writer;
        Before { last_ms, is_in_round: earlier.round == self.round, is_other_writer }
    }
}

/// The state of a series before the current point.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    /// The time of its newest sample.
    pub(super) last_ms: i64,
    /// Whether the current round has already written to the series.
    pub(super) is_in_round: bool,
    pub(super) is_other_writer: bool,
}

/// The order of a point relative to the earlier points of its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Newer,
    /// The point is older than the last one, and is not a known duplicate.
    Late,
    /// A point with the same time was already seen.
    Repeated,
}

/// The number of earlier times that are kept in addition to the last one.
const EARLIER: usize = 2;

/// The times of the last points of a series, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored")]
struct Times {
    last: i64,
    /// The distances of earlier points from `last` in milliseconds, nearest first. 0 marks an unused element.
    earlier: [u32; EARLIER],
    mark: Mark,
}

/// The formats in which checkpoints of different releases store [`Times`].
#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    /// This format has only the last time.
    Last(i64),
    Times(i64, [u32; EARLIER]),
    Marked(i64, [u32; EARLIER], Mark),
}

impl From<Stored> for Times {
    fn from(stored: Stored) -> Times {
        match stored {
            Stored::Last(last) => Times::of(last),
            Stored::Times(last, earlier) => Times { earlier, ..Times::of(last) },
            Stored::Marked(last, earlier, mark) => Times { last, earlier, mark },
        }
    }
}

impl Times {
    fn of(last: i64) -> Times {
        Times { last, earlier: [0; EARLIER], mark: Mark::default() }
    }

    /// Compares a point's time, and remembers it.
    fn observe(&mut self, at_ms: i64) -> Order {
        // A distance of more than 49 days is not remembered.
        let distance = u32::try_from(at_ms.abs_diff(self.last)).unwrap_or(0);
        if at_ms > self.last {
            let further = |earlier: u32| if earlier == 0 { 0 } else { earlier.checked_add(distance).unwrap_or(0) };
            self.last = at_ms;
            self.earlier = [distance, further(self.earlier[0])];
            return Order::Newer;
        }
        if at_ms == self.last || distance > 0 && self.earlier.contains(&distance) {
            return Order::Repeated;
        }
        let [first, second] = self.earlier;
        if distance > 0 {
            self.earlier = match () {
                () if first == 0 || distance < first => [distance, first],
                () if second == 0 || distance < second => [first, distance],
                () => self.earlier,
            };
        }
        Order::Late
    }
}

impl Weight for Times {
    fn weight(&self) -> usize {
        64
    }
}

/// The running sum of a delta series.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum CumulativeSum {
    /// The last sample was a staleness marker.
    Ended,
    Number(f64),
    Classic(Box<ExplicitHistogram>),
    Native(Box<ExponentialHistogram>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Running {
    at_ms: i64,
    sum: CumulativeSum,
    #[serde(default)]
    mark: Mark,
}

impl Weight for Running {
    fn weight(&self) -> usize {
        let own = match &self.sum {
            CumulativeSum::Ended | CumulativeSum::Number(_) => 0,
            CumulativeSum::Classic(buckets) => 96 + 8 * (buckets.bounds.len() + buckets.counts.len()),
            CumulativeSum::Native(native) => 128 + 16 * (native.positive.len() + native.negative.len()),
        };
        64 + own
    }
}

pub(super) struct Added {
    /// `false` if the samples are already [`AHEAD_MS`] ahead. The sum is then sent with a later delta.
    pub(super) is_written: bool,
    pub(super) before: Option<Before>,
    /// The number of running sums that were evicted for this one.
    pub(super) evicted: u32,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SeriesState {
    /// The size in bytes of one generation of times, and of one generation of running sums.
    room: [usize; 2],
    times: TwoGenerationMap<Times>,
    sums: TwoGenerationMap<Running>,
    #[serde(default)]
    pub(super) writers: Writers,
    /// The resource and the round that the next points belong to.
    #[serde(skip)]
    pub(super) mark: Mark,
    #[serde(skip)]
    received_ms: i64,
}

impl SeriesState {
    /// A third of `capacity` bytes is for times and the rest for sums, each halved between two generations. Resources
    /// take up to a third more.
    pub(super) fn new(capacity: usize) -> SeriesState {
        SeriesState {
            room: [capacity / 6, capacity / 3],
            times: TwoGenerationMap::default(),
            sums: TwoGenerationMap::default(),
            writers: Writers::default(),
            mark: Mark::default(),
            received_ms: 0,
        }
    }

    /// Begins a round of a request that was received at this time.
    pub(super) fn begin_round(&mut self, received_ms: i64) {
        self.received_ms = received_ms;
        // Restored series have round 0.
        self.mark.round = self.mark.round.checked_add(1).unwrap_or(1);
        self.times.at(received_ms);
        self.sums.at(received_ms);
        self.writers.at(received_ms, self.room[0] / 2);
    }

    /// Returns the latest time that a series can have. A later one was written before the clock was set back, and
    /// would block the series until the clock has caught up.
    fn horizon_ms(&self) -> i64 {
        if self.received_ms > 0 { self.received_ms.saturating_add(AHEAD_MAX_MS + AHEAD_MS) } else { i64::MAX }
    }

    /// Compares the time of a non-delta point with those of its series, and records it.
    pub(super) fn observe(&mut self, key: LabelsHash, at_ms: i64) -> (Order, Option<Before>) {
        let mark = self.mark;
        let horizon_ms = self.horizon_ms();
        let observe = |times: &mut Times| {
            let before = mark.after(std::mem::replace(&mut times.mark, mark), times.last);
            if times.last > horizon_ms {
                *times = Times { mark, ..Times::of(at_ms) };
                return (Order::Newer, Some(before));
            }
            (times.observe(at_ms), Some(before))
        };
        if let Some(times) = self.times.recent(key) {
            return observe(times);
        }
        let (result, times) = match self.times.take(key) {
            None => ((Order::Newer, None), Times { mark, ..Times::of(at_ms) }),
            Some(mut times) => (observe(&mut times), times),
        };
        self.times.put(key, times, self.room[0]);
        result
    }

    /// Adds a delta to the running sum of its series, whatever its time, because several workers may feed one series.
    /// `add` maps the old sum to the new one. `at_ms` becomes the time of the sample, which is later than the last.
    pub(super) fn add(
        &mut self,
        key: LabelsHash,
        at_ms: &mut i64,
        add: impl FnOnce(Option<CumulativeSum>) -> CumulativeSum,
    ) -> Added {
        let running = self.sums.take(key);
        let before = running.as_ref().map(|running| self.mark.after(running.mark, running.at_ms));
        let last_ms = before.map(|before| before.last_ms).filter(|ms| *ms <= self.horizon_ms()).unwrap_or(i64::MIN);
        let is_written = last_ms < self.received_ms.max(*at_ms).saturating_add(AHEAD_MS);
        *at_ms = (*at_ms).max(last_ms + i64::from(is_written));
        let running = Running { at_ms: *at_ms, sum: add(running.map(|running| running.sum)), mark: self.mark };
        let evicted = u32::try_from(self.sums.put(key, running, self.room[1])).unwrap_or(u32::MAX);
        Added { is_written, before, evicted }
    }

    pub(super) fn sum(&self, key: LabelsHash) -> Option<&CumulativeSum> {
        self.sums.get(key).map(|running| &running.sum)
    }

    /// Returns a running sum and the time of its last sample, unless the current round has written that.
    pub(super) fn sum_of_earlier_round(&self, key: LabelsHash) -> Option<(i64, &CumulativeSum)> {
        let running = self.sums.get(key).filter(|running| running.mark.round != self.mark.round)?;
        Some((running.at_ms, &running.sum))
    }

    /// Whether there is no state that could affect the output.
    pub(super) fn is_empty(&self) -> bool {
        self.times.is_empty() && self.sums.is_empty() && self.writers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_times_are_distinguished_from_repeated_ones() {
        let mut times = Times::of(100);
        let orders: Vec<Order> =
            [100, 160, 220, 160, 100, 130, 130, 40, 40, 280].into_iter().map(|at_ms| times.observe(at_ms)).collect();
        use Order::{Late, Newer, Repeated};
        assert_eq!(
            orders,
            [Repeated, Newer, Newer, Repeated, Repeated, Late, Repeated, Late, Late, Newer],
            "40 is older than all remembered times"
        );
        let mut far = Times::of(0);
        assert_eq!((far.observe(i64::MAX), far.observe(0), far.observe(i64::MIN)), (Newer, Late, Late));
    }

    #[test]
    fn earlier_forms_of_times_are_read() {
        let old = rmp_serde::to_vec(&7_i64).expect("a number can be encoded");
        let unmarked = rmp_serde::to_vec(&(7_i64, [3_u32, 5])).expect("a tuple can be encoded");
        let read = |bytes: &[u8]| rmp_serde::from_slice::<Times>(bytes).expect("the old format is decoded");
        assert_eq!((read(&old), read(&unmarked)), (Times::of(7), Times { earlier: [3, 5], ..Times::of(7) }));
    }
}
