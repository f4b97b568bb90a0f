//! A cache of limited size that keeps what is in use when it is full.
//!
//! It has two generations, and an entry that is not used for a whole generation is evicted. Limitation: if more entries
//! than one generation holds are used in turn, few of them are found.

use crate::passthrough_hasher::PassthroughHasher;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;

/// The values with their sizes, by keys that are already hashes.
type Generation<V> = HashMap<u64, (V, usize), BuildHasherDefault<PassthroughHasher>>;

pub struct Generations<V> {
    young: Generation<V>,
    old: Generation<V>,
    young_bytes: usize,
    generation_bytes: usize,
}

impl<V: Clone> Generations<V> {
    pub fn new(generation_bytes: usize) -> Generations<V> {
        Generations { young: Generation::default(), old: Generation::default(), young_bytes: 0, generation_bytes }
    }

    #[inline]
    pub fn get(&mut self, key: u64) -> Option<V> {
        if let Some((value, _)) = self.young.get(&key) {
            return Some(value.clone());
        }
        let (value, bytes) = self.old.remove(&key)?;
        self.insert(key, value.clone(), bytes);
        Some(value)
    }

    /// A value that would take more than an eighth of a generation is not kept.
    #[cold]
    pub fn insert(&mut self, key: u64, value: V, bytes: usize) {
        if bytes > self.generation_bytes / 8 {
            return;
        }
        if self.young_bytes + bytes > self.generation_bytes {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        if let Some((_, replaced)) = self.young.insert(key, (value, bytes)) {
            self.young_bytes -= replaced;
        }
    }

    pub fn clear(&mut self) {
        *self = Generations::new(self.generation_bytes);
    }

    pub fn bytes(&self) -> usize {
        self.young.values().chain(self.old.values()).map(|(_, bytes)| bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_in_use_survives_any_number_of_others() {
        let mut cache = Generations::new(80);
        cache.insert(0, "used", 10);
        for key in 1..100 {
            cache.insert(key, "unused", 10);
            assert_eq!(cache.get(0), Some("used"));
            assert!(cache.bytes() <= 160);
        }
        assert_eq!(cache.get(1), None);
    }
}
