//! The state of series between requests: when each was last written, and the running sums of those that come as deltas.
//!
//! There are two generations. A used series moves to the new one; when that is full or an hour old, the old one is discarded. This
//! bounds memory without a search for the oldest entry.
//!
//! The state depends only on the records read so far: times are receive times, never read from a clock. So a checkpoint and the records since then
//! give the same state again.
//! Limitation: names are 128-bit hashes of the label sets; two sets with one hash would be one series.

use super::classic::ExplicitHistogram;
use super::native::ExponentialHistogram;
use crate::loki::resource::PassthroughHasher;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// A generation is closed after this time, so an idle series is evicted after one to two such periods. Unit: milliseconds.
const IDLE_MS: i64 = 3_600_000;

/// How far the samples of a sum may run ahead of its deltas when more than one comes in a millisecond.
const AHEAD_MS: i64 = 10_000;

/// XXH3-128 of a label set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Key(u64, u64);

impl From<u128> for Key {
    fn from(hash: u128) -> Key {
        Key((hash >> 64) as u64, hash as u64)
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.1);
    }
}

/// The bytes that an entry takes in a generation.
trait Weight {
    fn weight(&self) -> usize;
}

type Generation<V> = HashMap<Key, V, BuildHasherDefault<PassthroughHasher>>;

#[derive(Debug, Serialize, Deserialize)]
struct TwoGenerationMap<V> {
    new: Generation<V>,
    last: Generation<V>,
    new_bytes: usize,
    /// When the new generation was begun. Unix milliseconds.
    begun_ms: i64,
}

impl<V> Default for TwoGenerationMap<V> {
    fn default() -> TwoGenerationMap<V> {
        TwoGenerationMap { new: Generation::default(), last: Generation::default(), new_bytes: 0, begun_ms: 0 }
    }
}

impl<V: Weight> TwoGenerationMap<V> {
    /// Closes the new generation if its time is over. A clock that was set back begins the hour again.
    fn at(&mut self, now_ms: i64) {
        let age = now_ms.saturating_sub(self.begun_ms);
        if age >= IDLE_MS {
            self.close();
        }
        if !(0..IDLE_MS).contains(&age) {
            self.begun_ms = now_ms;
        }
    }

    /// Starts a new generation; returns how many entries were evicted with the old one.
    fn close(&mut self) -> usize {
        let gone = std::mem::replace(&mut self.last, std::mem::take(&mut self.new)).len();
        self.new_bytes = 0;
        gone
    }

    fn take(&mut self, key: Key) -> Option<V> {
        if let Some(value) = self.new.remove(&key) {
            self.new_bytes = self.new_bytes.saturating_sub(value.weight());
            return Some(value);
        }
        self.last.remove(&key)
    }

    /// Returns how many entries were evicted for it.
    fn put(&mut self, key: Key, value: V, capacity: usize) -> usize {
        let weight = value.weight();
        let full = !self.new.is_empty() && self.new_bytes + weight > capacity;
        let gone = if full { self.close() } else { 0 };
        self.new_bytes += weight;
        self.new.insert(key, value);
        gone
    }
}

/// How the time of a point compares with those of its series before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Newer,
    /// Older than the last one, and not known.
    Late,
    /// The same time again.
    Repeated,
}

/// Earlier times that are kept in addition to the last one.
const EARLIER: usize = 2;

/// Times of the last points of a series. Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored")]
struct Times {
    last: i64,
    /// How far before `last` the earlier ones are, the nearest first; 0: none. Unit: milliseconds.
    earlier: [u32; EARLIER],
}

/// Both forms that checkpoints have.
#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    /// Only the last time.
    Last(i64),
    Times(i64, [u32; EARLIER]),
}

impl From<Stored> for Times {
    fn from(stored: Stored) -> Times {
        match stored {
            Stored::Last(last) => Times::of(last),
            Stored::Times(last, earlier) => Times { last, earlier },
        }
    }
}

impl Times {
    fn of(last: i64) -> Times {
        Times { last, earlier: [0; EARLIER] }
    }

    /// Compares a point's time, and remembers it.
    fn meet(&mut self, at_ms: i64) -> Order {
        // A distance of more than 49 days is not remembered.
        let distance = u32::try_from(at_ms.abs_diff(self.last)).unwrap_or(0);
        if at_ms > self.last {
            let further = |earlier: u32| if earlier == 0 { 0 } else { earlier.checked_add(distance).unwrap_or(0) };
            *self = Times { last: at_ms, earlier: [distance, further(self.earlier[0])] };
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
    /// A stale marker was the last that was written.
    Ended,
    Number(f64),
    Classic(Box<ExplicitHistogram>),
    Native(Box<ExponentialHistogram>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Running {
    at_ms: i64,
    sum: CumulativeSum,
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

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SeriesState {
    /// Bytes of a generation of times and of one of running sums.
    room: [usize; 2],
    times: TwoGenerationMap<Times>,
    sums: TwoGenerationMap<Running>,
}

impl SeriesState {
    /// `capacity`: bytes, a third for times and the rest for sums, each halved between two generations.
    pub(super) fn new(capacity: usize) -> SeriesState {
        SeriesState {
            room: [capacity / 6, capacity / 3],
            times: TwoGenerationMap::default(),
            sums: TwoGenerationMap::default(),
        }
    }

    /// Advances the time to that of the next request.
    pub(super) fn at(&mut self, received_ms: i64) {
        self.times.at(received_ms);
        self.sums.at(received_ms);
    }

    /// Compares the time of a non-delta point with those of its series, and records it.
    pub(super) fn meet(&mut self, key: Key, at_ms: i64) -> Order {
        if let Some(times) = self.times.new.get_mut(&key) {
            return times.meet(at_ms);
        }
        let (order, times) = match self.times.last.remove(&key) {
            None => (Order::Newer, Times::of(at_ms)),
            Some(mut times) => (times.meet(at_ms), times),
        };
        self.times.put(key, times, self.room[0]);
        order
    }

    /// Adds a delta to the running sum of its series, whatever its time: several workers may feed one series. `add` maps the old sum to the new one.
    /// `at_ms` becomes the time of the sample, which is later than the one before. `lost` grows by the running sums that were evicted for this one.
    /// None: samples are [`AHEAD_MS`] ahead already, so the sum is sent with a later one.
    pub(super) fn add(
        &mut self,
        key: Key,
        (at_ms, received_ms): (&mut i64, i64),
        lost: &mut u32,
        add: impl FnOnce(Option<CumulativeSum>) -> CumulativeSum,
    ) -> Option<&CumulativeSum> {
        let before = self.sums.take(key);
        let last_ms = before.as_ref().map_or(i64::MIN, |before| before.at_ms);
        let is_written = last_ms < received_ms.max(*at_ms).saturating_add(AHEAD_MS);
        *at_ms = (*at_ms).max(last_ms + i64::from(is_written));
        let gone =
            self.sums.put(key, Running { at_ms: *at_ms, sum: add(before.map(|before| before.sum)) }, self.room[1]);
        *lost = lost.saturating_add(u32::try_from(gone).unwrap_or(u32::MAX));
        self.sums.new.get(&key).map(|running| &running.sum).filter(|_| is_written)
    }

    /// True if there is no state that could affect the output.
    pub(super) fn is_empty(&self) -> bool {
        [self.times.new.len(), self.times.last.len(), self.sums.new.len(), self.sums.last.len()] == [0; 4]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_times_are_distinguished_from_repeated_ones() {
        let mut times = Times::of(100);
        let orders: Vec<Order> =
            [100, 160, 220, 160, 100, 130, 130, 40, 40, 280].into_iter().map(|at_ms| times.meet(at_ms)).collect();
        use Order::{Late, Newer, Repeated};
        assert_eq!(
            orders,
            [Repeated, Newer, Newer, Repeated, Repeated, Late, Repeated, Late, Late, Newer],
            "40 is older than all that are remembered"
        );
        let mut far = Times::of(0);
        assert_eq!((far.meet(i64::MAX), far.meet(0), far.meet(i64::MIN)), (Newer, Late, Late));
    }

    #[test]
    fn checkpoint_with_one_time_per_series_is_read() {
        let old = rmp_serde::to_vec(&7_i64).expect("a number");
        let now = rmp_serde::to_vec(&Times { last: 7, earlier: [3, 5] }).expect("times");
        let read = |bytes: &[u8]| rmp_serde::from_slice::<Times>(bytes).expect("times");
        assert_eq!((read(&old), read(&now)), (Times::of(7), Times { last: 7, earlier: [3, 5] }));
    }
}
