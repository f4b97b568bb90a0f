//! Maps a BPF array of 64-bit cells into memory, where accessing it needs no system call and no capability.
//!
//! This module needs `unsafe` because no crate can map a BPF array. The kernel accesses the cells concurrently, so they
//! are exposed only as atomics.

#![allow(unsafe_code)]

use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use std::io;
use std::num::NonZeroUsize;
use std::os::fd::AsFd;
use std::ptr::NonNull;
use std::sync::atomic::AtomicU64;

#[derive(Debug)]
pub(super) struct Cells(NonNull<[AtomicU64]>);

// SAFETY: the mapping belongs to this value alone and is valid in every thread.
unsafe impl Send for Cells {}
// SAFETY: the mapping is accessed only through atomics.
unsafe impl Sync for Cells {}

impl Cells {
    pub(super) fn map(map: impl AsFd, cells: usize) -> io::Result<Cells> {
        let bytes = cells.checked_mul(8).and_then(NonZeroUsize::new).ok_or(io::ErrorKind::InvalidInput)?;
        // SAFETY: a new shared mapping at an address that the kernel chooses does not overlap existing memory.
        let memory =
            unsafe { mmap(None, bytes, ProtFlags::PROT_READ | ProtFlags::PROT_WRITE, MapFlags::MAP_SHARED, map, 0) }?;
        Ok(Cells(NonNull::slice_from_raw_parts(memory.cast(), cells)))
    }
}

impl std::ops::Deref for Cells {
    type Target = [AtomicU64];

    fn deref(&self) -> &[AtomicU64] {
        // SAFETY: the mapping is page-aligned and keeps this length until the drop, and every bit pattern is a valid
        // value.
        unsafe { self.0.as_ref() }
    }
}

impl Drop for Cells {
    fn drop(&mut self) {
        // SAFETY: `map` created the mapping with this length, and no borrow outlives `self`.
        let _ = unsafe { munmap(self.0.cast(), self.0.len() * 8) };
    }
}
