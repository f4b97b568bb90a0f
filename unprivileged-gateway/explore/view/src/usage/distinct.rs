//! Counts distinct hashes by keeping the smallest ones. The counts of several nodes merge without counting twice.
//!
//! The count is exact until hashes are omitted. From then on its relative error is about one over the root of the
//! number that is kept.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Distinct {
    /// They are sorted.
    smallest: Vec<u32>,
    is_cut: bool,
}

impl Distinct {
    /// Returns whether it has grown.
    #[inline]
    pub(super) fn add(&mut self, hash: u64, kept_max: usize) -> bool {
        let hash = (hash >> 32) as u32;
        let is_beyond = self.is_cut && self.smallest.last().is_some_and(|last| hash > *last);
        let Some(at) = (!is_beyond).then(|| self.smallest.binary_search(&hash).err()).flatten() else { return false };
        let len = self.len();
        self.smallest.insert(at, hash);
        self.truncate(kept_max);
        self.len() > len
    }

    pub(super) fn len(&self) -> usize {
        self.smallest.len()
    }

    pub(super) fn truncate(&mut self, kept_max: usize) {
        self.is_cut |= self.len() > kept_max;
        self.smallest.truncate(kept_max);
    }

    pub(super) fn merge(&mut self, other: &Distinct, kept_max: usize) {
        let cut_at = [&*self, other].into_iter().filter(|it| it.is_cut).filter_map(|it| it.smallest.last().copied());
        let limit = cut_at.min().unwrap_or(u32::MAX);
        self.smallest.extend(&other.smallest);
        self.smallest.retain(|hash| *hash <= limit);
        self.smallest.sort_unstable();
        self.smallest.dedup();
        self.is_cut |= other.is_cut;
        self.truncate(kept_max);
    }

    pub(super) fn count(&self) -> u64 {
        let len = self.len() as u64;
        match self.smallest.last().filter(|_| self.is_cut) {
            Some(last) => (((len - 1) << 32) / u64::from(*last).max(1)).max(len),
            None => len,
        }
    }
}
