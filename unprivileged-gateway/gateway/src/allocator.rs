//! The global allocator. Small blocks use mimalloc, which was the fastest for blocks that one thread allocates and
//! another frees. Large blocks use glibc, which merges adjacent free blocks; mimalloc would keep several blocks of
//! every size that a request or batch ever had.
//!
//! Why unsafe: `GlobalAlloc` is an unsafe trait. Also, both allocators release free memory only while they are busy, so
//! an idle gateway would stay at its peak size, and the functions that force a release have no safe wrappers.

#![allow(unsafe_code)]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: BySize = BySize;

/// The minimum size of a block for glibc. Other C libraries are not used, because they map and unmap each large block.
const LARGE_BYTES: usize = if cfg!(target_env = "gnu") { 32 << 10 } else { usize::MAX };
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

struct BySize;

/// Evaluates `$call` with the allocator that is responsible for blocks of `$size` bytes.
macro_rules! with_owner {
    ($size:expr, |$owner:ident| $call:expr) => {
        if $size < LARGE_BYTES {
            let $owner = MiMalloc;
            $call
        } else {
            let $owner = System;
            $call
        }
    };
}

// SAFETY: the caller passes the block's actual size, so each block is freed by the allocator that created it. The
// caller's guarantees are passed on unchanged.
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        with_owner!(layout.size(), |owner| unsafe { owner.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        with_owner!(layout.size(), |owner| unsafe { owner.alloc_zeroed(layout) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: see above.
        with_owner!(layout.size(), |owner| unsafe { owner.dealloc(block, layout) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if (layout.size() < LARGE_BYTES) == (size < LARGE_BYTES) {
            // SAFETY: see above.
            return with_owner!(size, |owner| unsafe { owner.realloc(block, layout, size) });
        }
        // SAFETY: the caller guarantees that `size` is valid with this alignment. The blocks do not overlap, and both
        // are large enough for the copy.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

/// Starts a thread that returns free memory to the kernel. Call it before other threads allocate.
pub(crate) fn keep_returning_memory() {
    // glibc gives each new thread the next of many arenas, and `malloc_trim` shrinks only the first. The threads that
    // reloads start would leave their free buffers in all the others.
    // SAFETY: the function takes no pointers, and only sets a number that later allocations read.
    #[cfg(target_env = "gnu")]
    unsafe {
        nix::libc::mallopt(nix::libc::M_ARENA_MAX, 1);
    }

    let started = std::thread::Builder::new().name("allocator".into()).spawn(|| {
        loop {
            std::thread::sleep(RELEASE_INTERVAL);
            // SAFETY: these functions take no pointers, and any thread may call them at any time.
            unsafe {
                libmimalloc_sys::mi_thread_init();
                libmimalloc_sys::mi_collect(true);
                #[cfg(target_env = "gnu")]
                nix::libc::malloc_trim(0);
            }
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "failed to start the thread that releases free memory; raise the process limit");
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn realloc_across_the_size_threshold_preserves_contents() {
        let mut block: Vec<u32> = Vec::new();
        for n in 0..100_000 {
            block.push(n);
        }
        assert!(block.iter().copied().eq(0..100_000));
        block.truncate(100);
        block.shrink_to_fit();
        assert!(block.iter().copied().eq(0..100));
    }
}
