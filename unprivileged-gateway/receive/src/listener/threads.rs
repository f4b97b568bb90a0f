//! The threads of the TCP listeners for pushed data, one per CPU.
//!
//! They are separate from the main runtime because they sleep for [`Store::read_pause`], which must not delay scrapes,
//! gossip or health checks.

use std::io;
use store::Store;
use tokio::runtime::{Builder, Handle};

/// Starts the threads, which run until the process exits.
pub fn start_threads(store: Store) -> io::Result<Handle> {
    let pause = move || std::thread::sleep(store.read_pause());
    let runtime = Builder::new_multi_thread().enable_all().thread_name("otlp").on_thread_park(pause).build()?;
    // The runtime is leaked because dropping it would block its owner, a task of the main runtime.
    Ok(Box::leak(Box::new(runtime)).handle().clone())
}
