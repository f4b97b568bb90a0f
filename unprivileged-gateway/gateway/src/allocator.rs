//! The allocator: mimalloc was the cheapest of those tried for small blocks that one thread takes and another frees. Large blocks go to glibc,
//! which joins free neighbours: mimalloc would keep several blocks of every size that a request or a batch ever had.
//!
//! Why unsafe: an allocator cannot be written without. Both return free memory only while they are busy, so an idle gateway would keep its peak,
//! and the calls that prompt them have no safe wrappers.

#![allow(unsafe_code)]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: BySize = BySize;

/// Other C libraries map and unmap each large block.
const LARGE_BYTES: usize = if cfg!(target_env = "gnu") { 32 << 10 } else { usize::MAX };
const RETURN_EVERY: Duration = Duration::from_secs(10);

struct BySize;

/// Evaluates `$call` with the allocator of a block of this size.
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

// SAFETY: the caller passes the size that a block has, so each block returns to the allocator that it came from. Both get the caller's
// guarantees unchanged.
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
        // SAFETY: the caller guarantees that `size` is valid with this alignment. The blocks are distinct, and both hold what is copied.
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

/// Starts a thread that returns free memory to the kernel.
pub(crate) fn keep_returning_memory() {
    let started = std::thread::Builder::new().name("allocator".into()).spawn(|| {
        loop {
            std::thread::sleep(RETURN_EVERY);
            // SAFETY: none takes a pointer, and any thread may call them at any time.
            unsafe {
                libmimalloc_sys::mi_thread_init();
                libmimalloc_sys::mi_collect(true);
                #[cfg(target_env = "gnu")]
                nix::libc::malloc_trim(0);
            }
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "free memory will stay resident: its thread cannot be started; raise the limit of processes");
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_block_keeps_its_bytes_while_it_grows_and_shrinks_across_the_limit() {
        let mut block: Vec<u32> = Vec::new();
        (0..100_000).for_each(|n| block.push(n));
        assert!(block.iter().copied().eq(0..100_000));
        block.truncate(100);
        block.shrink_to_fit();
        assert!(block.iter().copied().eq(0..100));
    }
}
