//! Keeps the work on a large frame off the thread that keeps connections alive. With a fraction of a core, that work
//! could otherwise last longer than a connection may be silent.

use tokio::sync::Semaphore;

/// Up to this uncompressed size, the work is short enough, and a change of threads would only cost CPU time.
const INLINE_BYTES_MAX: u32 = 1 << 20;

/// One large frame is decompressed at a time, however many streams have one.
static TURN: Semaphore = Semaphore::const_new(1);

/// Runs `work`, whose duration and memory depend on a frame of `raw_len` uncompressed bytes.
pub(super) async fn run<T: Send + 'static>(raw_len: u32, work: impl FnOnce() -> T + Send + 'static) -> T {
    if raw_len <= INLINE_BYTES_MAX {
        tokio::task::coop::consume_budget().await;
        return work();
    }

    let turn = TURN.acquire().await;
    let task = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and is about to drop this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn other_tasks_of_the_thread_run_during_the_work_on_a_large_frame() {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        assert_eq!(run(INLINE_BYTES_MAX + 1, move || receiver.recv_timeout(Duration::from_secs(60))).await, Ok(()));
    }
}
