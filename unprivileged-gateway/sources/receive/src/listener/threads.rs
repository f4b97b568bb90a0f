//! The threads of the listeners: one per CPU for those on HTTP, and a thread of its own for each address that needs
//! one.
//!
//! They are separate from the main runtime because they sleep in [`Store::pause_reading`], which must not delay
//! scrapes, gossip or health checks.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use store::Store;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Starts the threads, which run until the process exits.
pub fn start_threads(store: Store) -> io::Result<Handle> {
    let idle_threads = Arc::new(AtomicUsize::new(0));
    let still_idle = idle_threads.clone();
    let pause = move || {
        let idle = idle_threads.fetch_add(1, Ordering::Relaxed) + 1;
        store.pause_reading(idle == Handle::current().metrics().num_workers());
    };
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .thread_name("otlp")
        .on_thread_park(pause)
        .on_thread_unpark(move || _ = still_idle.fetch_sub(1, Ordering::Relaxed))
        .build()?;
    // The runtime is leaked because dropping it would block its owner, a task of the main runtime.
    Ok(Box::leak(Box::new(runtime)).handle().clone())
}

/// Runs the future that `start` returns on a thread of its own, and resolves when it and its tasks have been dropped.
/// `on_idle` is called before the thread waits for events.
pub(super) async fn run_on_thread<F: Future<Output = ()>>(
    name: &str,
    on_idle: impl Fn() + Send + Sync + 'static,
    start: impl FnOnce() -> F + Send + 'static,
) {
    let (running, ended) = oneshot::channel::<()>();
    let report =
        |error: io::Error| tracing::error!(%error, "cannot start the thread of a listener; restart the gateway");
    let run = move || {
        let _running = running;
        match Builder::new_current_thread().enable_all().on_thread_park(on_idle).build() {
            Ok(runtime) => runtime.block_on(async { start().await }),
            Err(error) => report(error),
        }
    };
    match std::thread::Builder::new().name(name.to_owned()).spawn(run) {
        Ok(_) => drop(ended.await),
        Err(error) => report(error),
    }
}
