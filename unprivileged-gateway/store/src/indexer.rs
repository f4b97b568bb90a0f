//! Updates the sled index of segments and offsets once a second, off the commit threads.
//!
//! It only speeds up readers that are behind, is opened after the WALs, and is rebuilt on any error (ADR 13).

use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use wal::{Index, Log};

/// Pause between two walks when nothing old is left to read.
const WALK_EVERY: Duration = Duration::from_secs(1);
/// Folder of the index, next to the logs.
const FOLDER: &str = "index";

/// Commands to the indexer thread.
#[derive(Default)]
struct IndexerState {
    stop: bool,
    /// Logs that were opened since.
    new: Vec<Log>,
}

/// Handle of the index thread.
pub(super) struct Indexer {
    shared: Arc<(Mutex<IndexerState>, Condvar)>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Indexer {
    /// Errors: the thread cannot be spawned.
    pub(super) fn start(storage: PathBuf, mut logs: Vec<Log>) -> std::io::Result<Indexer> {
        let shared = Arc::new((Mutex::<IndexerState>::default(), Condvar::new()));
        let mine = shared.clone();
        let thread = std::thread::Builder::new().name("wal-index".into()).spawn(move || {
            let index = Index::open(&storage.join(FOLDER));
            logs.iter().for_each(|log| index.attach(log));
            loop {
                let left: usize = logs.iter().map(|log| index.update(log)).sum();
                // Old segments are read one a walk, so that catching up never floods the disk.
                let pause = if left > 0 { WALK_EVERY / 10 } else { WALK_EVERY };
                let notified = mine.0.lock().unwrap_or_else(PoisonError::into_inner);
                let notified =
                    mine.1.wait_timeout_while(notified, pause, |notified| !notified.stop && notified.new.is_empty());
                let mut notified = notified.unwrap_or_else(PoisonError::into_inner).0;
                if notified.stop {
                    return;
                }
                let new = std::mem::take(&mut notified.new);
                drop(notified);
                new.iter().for_each(|log| index.attach(log));
                logs.extend(new);
            }
        })?;
        Ok(Indexer { shared, thread: Mutex::new(Some(thread)) })
    }

    /// One more log to walk.
    pub(super) fn add(&self, log: Log) {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner).new.push(log);
        self.shared.1.notify_one();
    }

    pub(super) fn stop(&self) {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner).stop = true;
        self.shared.1.notify_one();
        if let Some(thread) = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take()
            && thread.join().is_err()
        {
            tracing::error!("the index thread ended by panic; the index is rebuilt at the next start");
        }
    }
}
