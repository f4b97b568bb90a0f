//! Manages the table that is shared with the BPF program: its directory of processes and the allocation of its blocks.
//!
//! A [`Block`] frees its cells when it is dropped. A [`Published`] process owns the blocks that it points to, and is
//! removed from the directory before they are freed. So nothing leaks, and the directory never points to a free block.
//! If a block is reused while a stack is being unwound, that one stack is wrong.

use super::cells::Cells;
use super::shared::lock;
use ebpf_abi::table::{BUCKET_CELLS, BUCKETS, CELL_BLOCKS, CELL_DIRECTORY};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::{Arc, Mutex};

/// The first cell and the number of cells.
type Range = (u32, u32);

#[derive(Debug)]
pub(super) struct Table {
    cells: Cells,
    free: Mutex<FreeList>,
}

#[derive(Debug)]
pub(super) struct Block {
    table: Arc<Table>,
    range: Range,
}

/// A process's entry in the directory. Dropping it removes the entry.
#[derive(Debug)]
pub(super) struct Published {
    slot: usize,
    entry: u64,
    block: Block,
    files: Vec<Arc<Block>>,
}

impl Table {
    pub(super) fn new(cells: Cells) -> Arc<Table> {
        let mut free = FreeList::new(cells.len() as u32);
        free.take(CELL_BLOCKS as u32);
        Arc::new(Table { cells, free: Mutex::new(free) })
    }

    /// Sets a control cell.
    pub(super) fn set(&self, cell: usize, value: u64) {
        self.cells[cell].store(value, Release);
    }

    /// Copies `content` into a new block. Returns `None` if no free range is large enough.
    pub(super) fn store(self: &Arc<Table>, content: &[u64]) -> Option<Block> {
        let count = u32::try_from(content.len()).ok()?;
        let first = lock(&self.free).take(count)?;
        for (cell, value) in self.cells[first as usize..].iter().zip(content) {
            cell.store(*value, Relaxed);
        }
        Some(Block { table: self.clone(), range: (first, count) })
    }

    /// Adds or atomically replaces the directory entry of `tgid`. Returns `None` if its bucket is full.
    pub(super) fn publish(&self, tgid: u32, block: Block, files: Vec<Arc<Block>>) -> Option<Published> {
        let bucket = CELL_DIRECTORY + tgid as usize % BUCKETS * BUCKET_CELLS;
        let slot_of = |tgid: u32| {
            (bucket..bucket + BUCKET_CELLS).find(|slot| self.cells[*slot].load(Relaxed) >> 32 == u64::from(tgid))
        };
        let slot = slot_of(tgid).or_else(|| slot_of(0))?;
        let entry = u64::from(tgid) << 32 | u64::from(block.first());
        self.cells[slot].store(entry, Release);
        Some(Published { slot, entry, block, files })
    }

    /// Returns the number of cells that can hold blocks.
    pub(super) fn capacity(&self) -> usize {
        self.cells.len() - CELL_BLOCKS
    }

    pub(super) fn free_cells(&self) -> usize {
        lock(&self.free).total() as usize
    }
}

impl Block {
    pub(super) fn first(&self) -> u32 {
        self.range.0
    }

    pub(super) fn equals(&self, content: &[u64]) -> bool {
        let cells = &self.table.cells[self.range.0 as usize..][..self.range.1 as usize];
        cells.len() == content.len() && cells.iter().zip(content).all(|(cell, value)| cell.load(Relaxed) == *value)
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let (first, count) = self.range;
        lock(&self.table.free).give(first, count);
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        // The exchange fails if a newer entry of the process has replaced this one.
        let _ = self.block.table.cells[self.slot].compare_exchange(self.entry, 0, Release, Relaxed);
        self.files.clear();
    }
}

/// A first-fit allocator that maps the first cell of each free range to its length. Adjacent ranges are always merged.
#[derive(Debug)]
struct FreeList(BTreeMap<u32, u32>);

impl FreeList {
    fn new(cells: u32) -> FreeList {
        FreeList(BTreeMap::from([(0, cells)]))
    }

    fn take(&mut self, count: u32) -> Option<u32> {
        if count == 0 {
            return Some(0);
        }
        let (&first, &size) = self.0.iter().find(|(_, size)| **size >= count)?;
        self.0.remove(&first);
        if size > count {
            self.0.insert(first + count, size - count);
        }
        Some(first)
    }

    fn give(&mut self, mut first: u32, mut count: u32) {
        if count == 0 {
            return;
        }
        if let Some((&before, &size)) = self.0.range(..first).next_back()
            && before + size == first
        {
            self.0.remove(&before);
            first = before;
            count += size;
        }
        if let Some(size) = self.0.remove(&(first + count)) {
            count += size;
        }
        self.0.insert(first, count);
    }

    fn total(&self) -> u32 {
        self.0.values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_freed_block_joins_adjacent_free_space() {
        let mut free = FreeList::new(10);
        assert_eq!(free.take(4), Some(0));
        assert_eq!(free.take(4), Some(4));
        assert_eq!(free.take(4), None);
        free.give(4, 4);
        assert_eq!(free.take(6), Some(4));
        free.give(0, 4);
        free.give(4, 6);
        assert_eq!(free.0, BTreeMap::from([(0, 10)]));
    }

    proptest! {
            #[test]
            fn no_cell_is_allocated_twice_or_leaked(
                steps in proptest::collection::vec((any::<bool>(), 1u32..40), 1..200),
            ) {
                let mut free = FreeList::new(200);
                let mut held: Vec<Range> = Vec::new();
                for (take, n) in steps {
                    if take {
                        if let Some(first) = free.take(n) {
                            prop_assert!(first + n <= 200);
                            prop_assert!(held.iter().all(|(f, c)| first + n <= *f || *f + c <= first));
                            held.push((first, n));
                        }
                    } else if !held.is_empty() {
                        let (first, count) = held.remove(n as usize % held.len());
    free.give(first, count);
                    }
                    prop_assert_eq!(free.total() + held.iter().map(|h| h.1).sum::<u32>(), 200);
                }
            }
        }
}
