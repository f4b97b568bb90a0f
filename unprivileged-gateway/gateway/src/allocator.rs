//! The allocator: mimalloc was the cheapest of those tried for small blocks that one thread takes and another frees.
//!
//! Why unsafe: mimalloc returns free memory only while it is busy, so an idle gateway would keep its peak, and the call that prompts it has no safe
//! wrapper.

#![allow(unsafe_code)]

use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const RETURN_EVERY: Duration = Duration::from_secs(10);

/// Starts a thread that returns free memory to the kernel.
pub(crate) fn keep_returning_memory() {
    let started = std::thread::Builder::new().name("allocator".into()).spawn(|| {
        loop {
            std::thread::sleep(RETURN_EVERY);
            // SAFETY: neither takes a pointer, and any thread may call them at any time.
            unsafe {
                libmimalloc_sys::mi_thread_init();
                libmimalloc_sys::mi_collect(true);
            }
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "free memory will stay resident: its thread cannot be started; raise the limit of processes");
    }
}
