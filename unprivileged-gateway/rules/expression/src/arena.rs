//! Holds the values that are computed for one record, and bounds their size.
//!
//! Every function takes time in proportion to what it reads and allocates, so this limit also bounds the time.

use crate::Fault;
use bumpalo::Bump;
use std::cell::Cell;

/// The maximum size of everything that is computed for one record.
const BYTES_MAX: usize = 32 << 20;
/// The maximum size of one text, and of a value that is stored in a record.
pub const VALUE_BYTES_MAX: usize = 8 << 20;

pub(crate) type ArenaVec<'a, T> = bumpalo::collections::Vec<'a, T>;

/// An empty arena has allocated nothing.
#[derive(Debug, Default)]
pub struct Arena {
    bump: Bump,
    used: Cell<usize>,
    serial: Cell<u64>,
}

impl Arena {
    /// Frees all values, and keeps the memory for the next record.
    pub fn reset(&mut self) {
        self.bump.reset();
        self.used.set(0);
    }

    /// Counts memory against the limit before it is allocated.
    #[inline]
    pub(crate) fn charge(&self, bytes: usize) -> Result<(), Fault> {
        let used = self.used.get().saturating_add(bytes);
        if used > BYTES_MAX {
            return Err(Fault::TooLarge);
        }
        self.used.set(used);
        Ok(())
    }

    #[inline]
    pub fn copy<T: Copy>(&self, items: &[T]) -> Result<&[T], Fault> {
        self.charge(size_of_val(items))?;
        Ok(self.bump.alloc_slice_copy(items))
    }

    /// Returns an empty list, which must grow only through [`Arena::push`].
    #[inline]
    pub(crate) fn list<T>(&self) -> ArenaVec<'_, T> {
        ArenaVec::new_in(&self.bump)
    }

    /// Returns an empty list with space for `capacity` items.
    #[inline]
    pub(crate) fn list_for<T>(&self, capacity: usize) -> Result<ArenaVec<'_, T>, Fault> {
        self.charge(capacity.saturating_mul(size_of::<T>()))?;
        Ok(ArenaVec::with_capacity_in(capacity, &self.bump))
    }

    #[inline]
    pub(crate) fn push<T>(&self, list: &mut ArenaVec<'_, T>, item: T) -> Result<(), Fault> {
        if list.len() == list.capacity() {
            let more = list.len().max(8);
            self.charge((list.len() + more) * size_of::<T>())?;
            list.reserve_exact(more);
        }
        list.push(item);
        Ok(())
    }

    #[inline]
    pub fn collect<T: Copy>(&self, items: impl IntoIterator<Item = Result<T, Fault>>) -> Result<&[T], Fault> {
        let mut list = self.list();
        for item in items {
            self.push(&mut list, item?)?;
        }
        Ok(list.into_bump_slice())
    }

    /// Returns a number that this arena has not returned before.
    pub(crate) fn next_serial(&self) -> u64 {
        self.serial.replace(self.serial.get() + 1)
    }
}

/// Appends to a text unless it would become too large.
pub(crate) fn append(text: &mut Vec<u8>, more: &[u8]) -> Result<(), Fault> {
    if text.len() + more.len() > VALUE_BYTES_MAX {
        return Err(Fault::TooLarge);
    }
    text.extend_from_slice(more);
    Ok(())
}
