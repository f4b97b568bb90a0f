//! The global allocator. The small blocks of busy threads come from mimalloc, which was the fastest for blocks that one
//! thread allocates and another frees. All others come from glibc, which merges adjacent free blocks. mimalloc would
//! keep several blocks of every size that a request ever had, and pages of every size for each quiet thread.
//!
//! Why unsafe: `GlobalAlloc` is an unsafe trait. Also, both allocators release free memory only while they are busy, so
//! an idle gateway would stay at its peak size, and the functions that force a release have no safe wrappers.

#![allow(unsafe_code)]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: ByUse = ByUse;

/// Other C libraries are not used, because they map and unmap each large block.
const HAS_GLIBC: bool = cfg!(target_env = "gnu");
const LARGE_BYTES: usize = 32 << 10;
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);
/// A thread is busy if it has made this many allocations in the current interval, or in the last one in which it made
/// any.
const BUSY_ALLOCATIONS: u32 = 100_000;

/// The number of the current interval.
static INTERVAL: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// The interval in which this thread has last allocated, its allocations in it, and whether it was busy before.
    static ACTIVITY: Cell<(u32, u32, bool)> = const { Cell::new((0, 0, false)) };
}

/// Counts an allocation, and returns whether mimalloc is to make it.
#[inline]
fn is_for_mimalloc(size: usize) -> bool {
    if !HAS_GLIBC {
        return true;
    }
    if size >= LARGE_BYTES {
        return false;
    }
    let now = INTERVAL.load(Ordering::Relaxed);
    let (interval, mut count, mut was_busy) = ACTIVITY.get();
    if interval != now {
        (count, was_busy) = (0, count >= BUSY_ALLOCATIONS);
    }
    ACTIVITY.set((now, count.saturating_add(1), was_busy));
    was_busy || count >= BUSY_ALLOCATIONS
}

#[inline]
fn is_of_mimalloc(block: *mut u8) -> bool {
    // SAFETY: the function only looks the address up, and accepts any.
    !HAS_GLIBC || unsafe { libmimalloc_sys::mi_any_heap_contains(block.cast()) }
}

struct ByUse;

/// Evaluates `$call` with mimalloc if `$is_mimalloc`, and otherwise with the C library's allocator.
macro_rules! with_owner {
    ($is_mimalloc:expr, |$owner:ident| $call:expr) => {
        if $is_mimalloc {
            let $owner = MiMalloc;
            $call
        } else {
            let $owner = System;
            $call
        }
    };
}

// SAFETY: a block's address shows which allocator has created it, and that one resizes and frees it. The caller's
// guarantees are passed on unchanged.
unsafe impl GlobalAlloc for ByUse {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        with_owner!(is_for_mimalloc(layout.size()), |owner| unsafe { owner.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        with_owner!(is_for_mimalloc(layout.size()), |owner| unsafe { owner.alloc_zeroed(layout) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: see above.
        with_owner!(is_of_mimalloc(block), |owner| unsafe { owner.dealloc(block, layout) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let is_mimalloc = is_of_mimalloc(block);
        if is_mimalloc == is_for_mimalloc(size) {
            // SAFETY: see above.
            return with_owner!(is_mimalloc, |owner| unsafe { owner.realloc(block, layout, size) });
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
            INTERVAL.fetch_add(1, Ordering::Relaxed);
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
    use super::*;

    fn is_in_mimalloc(block: &[u32]) -> bool {
        is_of_mimalloc(block.as_ptr().cast_mut().cast())
    }

    fn become_busy() {
        for _ in 0..BUSY_ALLOCATIONS {
            drop(std::hint::black_box(Box::new(0)));
        }
    }

    #[test]
    #[cfg(target_env = "gnu")]
    fn a_block_keeps_its_contents_when_it_moves_between_the_allocators() {
        let mut block: Vec<u32> = (0..100).collect();
        assert!(!is_in_mimalloc(&block), "a quiet thread uses glibc");

        become_busy();
        block.extend(100..200);
        assert!(is_in_mimalloc(&block) && block.iter().copied().eq(0..200));
        block.extend(200..100_000);
        assert!(!is_in_mimalloc(&block) && block.iter().copied().eq(0..100_000));
        block.truncate(100);
        block.shrink_to_fit();
        assert!(is_in_mimalloc(&block));

        let in_quiet_thread = std::thread::spawn(move || {
            block.extend(100..200);
            block
        });
        let block = in_quiet_thread.join().unwrap();
        assert!(!is_in_mimalloc(&block) && block.iter().copied().eq(0..200));
    }
}
