//! A stable sort that adds little code to the program, for lists that people read.
//!
//! The standard library compiles about 6 KiB for each type and comparison. Here all callers share one sort of indices,
//! and call their comparison through a pointer. That is slower, so the codecs use the standard library.

use std::cmp::Ordering;

pub trait CompactSort<T> {
    /// Gives the same order as [`slice::sort_by`].
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Gives the same order as [`slice::sort_by_key`], and computes each key once.
    fn compact_sort_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_indices(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        rearrange(order, &mut |a, b| self.swap(a, b));
    }

    fn compact_sort_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let order = sorted_indices(keys.len(), &mut |a, b| keys[a].cmp(&keys[b]));
        rearrange(order, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_indices(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices: Vec<usize> = (0..length).collect();
    indices.sort_by(|a, b| compare(*a, *b));
    indices
}

/// Moves the element at `order[i]` to `i`, one cycle of the permutation at a time.
fn rearrange(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut place = start;
        loop {
            // A place that is filled points to itself, so that its cycle is not followed again.
            let source = std::mem::replace(&mut order[place], place);
            if source == start || source == place {
                break;
            }
            swap(place, source);
            place = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_standard_sort(pairs in prop::collection::vec((0..8_u8, any::<u8>()), 0..60)) {
            let mut expected = pairs.clone();
            expected.sort_by_key(|pair| pair.0);
            let mut by_key = pairs.clone();
            by_key.compact_sort_by_key(|pair| pair.0);
            prop_assert_eq!(&by_key, &expected);
            let mut by_comparison = pairs;
            by_comparison.compact_sort_by(|a, b| a.0.cmp(&b.0));
            prop_assert_eq!(&by_comparison, &expected);
        }
    }
}
