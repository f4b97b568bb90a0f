//! A BPF array of 64-bit cells as shared memory. Using it takes no system call and no capability.
//!
//! Why unsafe: no crate offers the mapping of a BPF map. The kernel accesses it concurrently, so it is exposed as atomics only.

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
// SAFETY: it is accessed through atomics only.
unsafe impl Sync for Cells {}

impl Cells {
    pub(super) fn map(map: impl AsFd, cells: usize) -> io::Result<Cells> {
        let bytes = cells.checked_mul(8).and_then(NonZeroUsize::new).ok_or(io::ErrorKind::InvalidInput)?;
        // SAFETY: a new shared mapping at an address of the kernel's choice touches no memory of ours.
        let memory =
            unsafe { mmap(None, bytes, ProtFlags::PROT_READ | ProtFlags::PROT_WRITE, MapFlags::MAP_SHARED, map, 0) }?;
        Ok(Cells(NonNull::slice_from_raw_parts(memory.cast(), cells)))
    }
}

impl std::ops::Deref for Cells {
    type Target = [AtomicU64];

    fn deref(&self) -> &[AtomicU64] {
        // SAFETY: the mapping is page-aligned, has this length until the drop, and any bits are a valid value.
        unsafe { self.0.as_ref() }
    }
}

impl Drop for Cells {
    fn drop(&mut self) {
        // SAFETY: mapped by `map` with this length, and no borrow outlives `self`.
        let _ = unsafe { munmap(self.0.cast(), self.0.len() * 8) };
    }
}
