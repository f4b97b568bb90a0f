//! The cached series of one target, in the order of its last body.
//!
//! Entries are prefix-compressed to about ten bytes. Every sixteenth entry is complete, so random access reads up to
//! fifteen others. Each entry has a hash of the series as it was exposed ([`SeriesCache::keys`]) and a byte of flags.
//! Entries can only be appended.

use model::wire;

/// The distance between two complete entries.
const BLOCK: usize = 16;
/// The maximum length of the prefix that an entry shares with the previous one. It is stored in one byte.
const SHARED_MAX: usize = u8::MAX as usize;

/// The cache entries, stored by column.
#[derive(Clone, Debug, Default)]
pub(super) struct SeriesCache {
    /// The hash of each series as the target exposed it.
    pub(super) keys: Vec<u64>,
    /// The length of each series' text, or 0 if it has no text or is too long for prediction.
    pub(super) lengths: Vec<u16>,
    pub(super) flags: Vec<u8>,
    /// Each entry has a byte with the shared prefix length, a varint with the suffix length, and the suffix.
    coded: Vec<u8>,
    /// The offset of every sixteenth entry.
    blocks: Vec<u32>,
}

#[derive(Debug, Default)]
pub(super) struct CacheCursor {
    /// The index and the offset of the next entry.
    index: usize,
    offset: usize,
    /// The labels of the entry that was read last.
    pub(super) labels: Vec<u8>,
}

/// An earlier length of the cache.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CacheLength {
    pub(super) slots: usize,
    coded: usize,
}

impl SeriesCache {
    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn end(&self) -> CacheLength {
        CacheLength { slots: self.len(), coded: self.coded.len() }
    }

    /// Returns the size of the labels that were added after `end`.
    pub(super) fn bytes_since(&self, end: CacheLength) -> usize {
        self.coded.len() - end.coded
    }

    /// Returns the heap usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.keys.capacity() * size_of::<u64>()
            + self.lengths.capacity() * size_of::<u16>()
            + self.flags.capacity()
            + self.coded.capacity()
            + self.blocks.capacity() * size_of::<u32>()
    }

    /// Appends an entry. `before` holds the previous entry's labels, and is updated to the new ones.
    pub(super) fn push(&mut self, key: u64, length: u16, flags: u8, labels: &[u8], before: &mut Vec<u8>) {
        let mut shared = 0;
        if self.len().is_multiple_of(BLOCK) {
            // A target's record is far below 4 GiB, and its entries are smaller.
            self.blocks.push(u32::try_from(self.coded.len()).unwrap_or(u32::MAX));
        } else {
            shared = before.iter().zip(labels).take(SHARED_MAX).take_while(|(a, b)| a == b).count();
        }
        self.coded.push(shared as u8);
        wire::put_varint(&mut self.coded, (labels.len() - shared) as u64);
        self.coded.extend_from_slice(&labels[shared..]);
        before.truncate(shared);
        before.extend_from_slice(&labels[shared..]);
        self.keys.push(key);
        self.lengths.push(length);
        self.flags.push(flags);
    }

    /// Reads the next entry. There must be one.
    #[inline]
    pub(super) fn step(&self, cursor: &mut CacheCursor) {
        let mut rest = &self.coded[cursor.offset..];
        let begin = rest.len();
        let Some((shared, after)) = rest.split_first() else { return };
        rest = after;
        let length = wire::varint(&mut rest).unwrap_or_default() as usize;
        cursor.labels.truncate(usize::from(*shared));
        cursor.labels.extend_from_slice(&rest[..length]);
        cursor.offset += begin - rest.len() + length;
        cursor.index += 1;
    }

    /// Reads the entry at `index`, and seeks there first if necessary.
    #[inline]
    pub(super) fn read(&self, cursor: &mut CacheCursor, index: usize) {
        if cursor.index != index {
            self.seek(cursor, index);
        }
        self.step(cursor);
    }

    #[cold]
    fn seek(&self, cursor: &mut CacheCursor, index: usize) {
        let block = index / BLOCK;
        if cursor.index > index || cursor.index < block * BLOCK {
            cursor.index = block * BLOCK;
            cursor.offset = self.blocks[block] as usize;
        }
        while cursor.index < index {
            self.step(cursor);
        }
    }

    /// Removes the entries after `end`.
    pub(super) fn truncate(&mut self, end: CacheLength) {
        self.keys.truncate(end.slots);
        self.lengths.truncate(end.slots);
        self.flags.truncate(end.slots);
        self.coded.truncate(end.coded);
        self.blocks.truncate(end.slots.div_ceil(BLOCK));
    }

    pub(super) fn drop_last(&mut self, count: usize) {
        let slots = self.len() - count;
        let mut cursor = CacheCursor::default();
        if slots > 0 {
            self.read(&mut cursor, slots - 1);
        }
        self.truncate(CacheLength { slots, coded: cursor.offset });
    }

    pub(super) fn shrink(&mut self) {
        self.keys.shrink_to_fit();
        self.lengths.shrink_to_fit();
        self.flags.shrink_to_fit();
        self.coded.shrink_to_fit();
        self.blocks.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        #[ignore = "slow"]
        fn every_entry_reads_back_from_any_cursor_position(
            slots in prop::collection::vec("[ab]{0,6}(x{250,300})?[ab]{0,3}", 1..60),
            path in prop::collection::vec(any::<prop::sample::Index>(), 1..40),
            cut in any::<prop::sample::Index>(),
        ) {
            let mut cache = SeriesCache::default();
            let mut before = Vec::new();
            let cut = cut.index(slots.len());
            let mut end = CacheLength::default();
            for (at, slot) in slots.iter().enumerate() {
                if at == cut {
                    end = cache.end();
                }
                cache.push(at as u64, 1, 2, slot.as_bytes(), &mut before);
                prop_assert_eq!(&before[..], slot.as_bytes());
            }
            let mut cursor = CacheCursor::default();
            for index in path.iter().map(|index| index.index(slots.len())) {
                cache.read(&mut cursor, index);
                prop_assert_eq!(&cursor.labels[..], slots[index].as_bytes(), "entry {}", index);
            }
            // Truncating and appending again gives the same cache.
            let whole = cache.clone();
            cache.truncate(end);
            let mut before = Vec::new();
            if cut > 0 {
                cache.read(&mut cursor, cut - 1);
                before.clone_from(&cursor.labels);
            }
            for (at, slot) in slots.iter().enumerate().skip(cut) {
                cache.push(at as u64, 1, 2, slot.as_bytes(), &mut before);
            }
            prop_assert_eq!((cache.coded, cache.blocks), (whole.coded, whole.blocks));
        }
    }
}
