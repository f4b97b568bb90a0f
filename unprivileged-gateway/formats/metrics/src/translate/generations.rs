//! A bounded map for the state of series and resources.
//!
//! There are two generations, and a used entry moves to the new one. When that is full or an hour old, the old one is
//! discarded. This bounds memory without a search for the oldest entry. All times are receive times and no clock is
//! read, so the same records always give the same map.
//!
//! Limitation: keys are 128-bit hashes, and two label sets with one hash would share an entry.

use model::passthrough_hasher::PassthroughHasher;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// A generation is closed after this time, so an idle entry is evicted after one to two such periods.
const IDLE_MS: i64 = 3_600_000;

/// The XXH3-128 hash of a label set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LabelsHash(u64, u64);

impl From<u128> for LabelsHash {
    fn from(hash: u128) -> LabelsHash {
        LabelsHash((hash >> 64) as u64, hash as u64)
    }
}

impl Hash for LabelsHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.1);
    }
}

/// The memory in bytes that an entry takes in a generation.
pub(super) trait Weight {
    fn weight(&self) -> usize;
}

type Generation<V> = HashMap<LabelsHash, V, BuildHasherDefault<PassthroughHasher>>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TwoGenerationMap<V> {
    new: Generation<V>,
    last: Generation<V>,
    new_bytes: usize,
    /// The start time of the new generation in Unix milliseconds.
    begun_ms: i64,
}

impl<V> Default for TwoGenerationMap<V> {
    fn default() -> TwoGenerationMap<V> {
        TwoGenerationMap { new: Generation::default(), last: Generation::default(), new_bytes: 0, begun_ms: 0 }
    }
}

impl<V: Weight> TwoGenerationMap<V> {
    /// Closes the new generation if it has expired. If the clock was set back, the period starts again.
    pub(super) fn at(&mut self, now_ms: i64) {
        let age = now_ms.saturating_sub(self.begun_ms);
        if age >= IDLE_MS {
            self.close();
        }
        if !(0..IDLE_MS).contains(&age) {
            self.begun_ms = now_ms;
        }
    }

    /// Starts a new generation, and returns the number of entries that were evicted with the old one.
    fn close(&mut self) -> usize {
        let evicted = std::mem::replace(&mut self.last, std::mem::take(&mut self.new)).len();
        self.new_bytes = 0;
        evicted
    }

    pub(super) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.last.is_empty()
    }

    /// Looks an entry up without counting it as used.
    pub(super) fn get(&self, key: LabelsHash) -> Option<&V> {
        self.new.get(&key).or_else(|| self.last.get(&key))
    }

    /// Returns an entry of the new generation. The caller must not change its weight.
    pub(super) fn recent(&mut self, key: LabelsHash) -> Option<&mut V> {
        self.new.get_mut(&key)
    }

    pub(super) fn take(&mut self, key: LabelsHash) -> Option<V> {
        if let Some(value) = self.new.remove(&key) {
            self.new_bytes = self.new_bytes.saturating_sub(value.weight());
            return Some(value);
        }
        self.last.remove(&key)
    }

    /// Inserts an entry, and returns the number of entries that were evicted to make space.
    pub(super) fn put(&mut self, key: LabelsHash, value: V, capacity: usize) -> usize {
        let weight = value.weight();
        let full = !self.new.is_empty() && self.new_bytes + weight > capacity;
        let evicted = if full { self.close() } else { 0 };
        self.new_bytes += weight;
        self.new.insert(key, value);
        evicted
    }
}
