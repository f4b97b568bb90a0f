//! Keeps the pages that are read from segments out of the working set.
//!
//! Linux counts a cached page as active from its second read on. The kubelet counts active pages as used memory, so a
//! search would make an autoscaler add replicas. `MADV_COLD` makes pages inactive again, and leaves them cached for the
//! next search. Limitation: before Linux 5.4 it fails, and the pages stay active.
//!
//! # Why `unsafe`
//! The advice exists only for mapped pages, and no library offers a safe mapping of a file, because another process may
//! change it. This mapping is read-only, is never accessed, and is removed before the function returns.
#![allow(unsafe_code)]

use nix::libc;
use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;

/// The kernel caches a file in units of up to this size, and has to split a unit that the advice covers in part.
const BATCH_BYTES: u64 = 2 << 20;
const USUAL_PAGE_BYTES: u64 = 4096;

/// The adjacent reads of one file whose pages may still be active.
#[derive(Default)]
pub(crate) struct ReadPages(Range<u64>);

impl ReadPages {
    /// Notes a read. Pages are deactivated when a batch is complete, or when reading continues somewhere else.
    pub(crate) fn add(&mut self, file: &File, read: Range<u64>) {
        if !(self.0.start..=self.0.end).contains(&read.start) {
            self.deactivate(file);
            self.0 = read.start..read.start;
        }
        self.0.end = self.0.end.max(read.end);
        let boundary = self.0.end / BATCH_BYTES * BATCH_BYTES;
        if boundary > self.0.start {
            deactivate(file, self.0.start..boundary);
            self.0.start = boundary;
        }
    }

    pub(crate) fn deactivate(&mut self, file: &File) {
        let range = std::mem::take(&mut self.0);
        if !range.is_empty() {
            deactivate(file, range);
        }
    }
}

/// The range must have just been read, because mapping it reads the pages that are not cached. A failure is ignored.
fn deactivate(file: &File, range: Range<u64>) {
    let page_bytes = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
    let page_bytes = page_bytes.map_or(USUAL_PAGE_BYTES, |bytes| bytes as u64);
    let start = range.start / page_bytes * page_bytes;
    let (Ok(offset), Ok(len)) = (libc::off_t::try_from(start), usize::try_from(range.end - start)) else { return };
    let flags = libc::MAP_SHARED | libc::MAP_POPULATE;
    // SAFETY: The kernel chooses the address, so the mapping replaces no memory of this process.
    let address = unsafe { libc::mmap(std::ptr::null_mut(), len, libc::PROT_READ, flags, file.as_raw_fd(), offset) };
    if address != libc::MAP_FAILED {
        // SAFETY: This is the mapping from above, to which no reference exists.
        unsafe {
            libc::madvise(address, len, libc::MADV_COLD);
            libc::munmap(address, len);
        }
    }
}
