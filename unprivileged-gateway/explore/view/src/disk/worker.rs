//! Runs searches and indexing so that intake and delivery come first.
//!
//! Each piece of work has a thread of low priority, and the threads take turns, so together they use at most one core.
//! The number of threads is limited, which bounds the memory of all searches. Limitation: priority does not help
//! against a container's CPU limit, which throttles all threads alike.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

/// The maximum number of threads. Further work waits.
const THREADS_MAX: usize = 4;
/// The nice value of the threads. On a busy core they get about a tenth of what a normal thread gets.
const NICE: i32 = 10;

/// The work did not finish.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    #[error("the search was cancelled")]
    Cancelled,
    #[error("the search panicked; see the gateway's process log")]
    Panicked,
    #[error("cannot start a thread for the search: {0}")]
    Thread(std::io::Error),
}

/// The right to use the CPU.
pub struct Turn<'a> {
    guard: MutexGuard<'a, ()>,
    cancelled: CancellationToken,
}

impl Turn<'_> {
    /// Lets the other threads run. Fails if the work has been cancelled.
    pub fn pass(&mut self) -> Result<(), Stopped> {
        MutexGuard::bump(&mut self.guard);
        if self.cancelled.is_cancelled() { Err(Stopped::Cancelled) } else { Ok(()) }
    }

    /// Lets the other threads run until `work` has ended. It must wait for the network, and not use the CPU.
    pub fn wait<T>(&mut self, runtime: &tokio::runtime::Handle, work: impl Future<Output = T>) -> Result<T, Stopped> {
        let until_cancelled = self.cancelled.run_until_cancelled(work);
        MutexGuard::unlocked(&mut self.guard, || runtime.block_on(until_cancelled)).ok_or(Stopped::Cancelled)
    }
}

#[derive(Clone)]
pub(super) struct Workers {
    threads: Arc<Semaphore>,
    turns: Arc<Mutex<()>>,
}

impl Default for Workers {
    fn default() -> Workers {
        Workers { threads: Arc::new(Semaphore::new(THREADS_MAX)), turns: Arc::default() }
    }
}

impl Workers {
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Turn<'_>) -> Result<T, Stopped> + Send + 'static,
    ) -> Result<T, Stopped> {
        let permit = self.threads.clone().acquire_owned().await;
        let turns = self.turns.clone();
        let cancelled = CancellationToken::new();
        let (sender, result) = oneshot::channel();
        let _cancel_on_drop = cancelled.clone().drop_guard();
        // A thread cannot raise its priority again, so it cannot be borrowed from a shared pool.
        let thread = std::thread::Builder::new().name("search".into()).spawn(move || {
            let _permit = permit;
            // On Linux this changes only the calling thread.
            if let Err(error) = rustix::process::setpriority_process(None, NICE) {
                tracing::debug!(%error, "failed to lower the priority of a search");
            }
            let _ = sender.send(work(&mut Turn { guard: turns.lock(), cancelled }));
        });
        thread.map_err(Stopped::Thread)?;
        result.await.unwrap_or(Err(Stopped::Panicked))
    }
}
