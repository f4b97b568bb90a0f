//! A commit whose sync does not return. It runs on a thread of its own, which is blocked whenever the world runs.

use std::sync::Arc;
use std::thread::JoinHandle;
use wal::Log;
use wal::simulated_disk::{Hang, SimulatedDisk};

pub(crate) struct HungCommit {
    pub(crate) log: Log,
    /// The seconds at which it has begun and at which it ends.
    pub(crate) seconds: std::ops::Range<u64>,
    hang: Arc<Hang>,
    thread: Option<JoinHandle<()>>,
}

impl HungCommit {
    /// Returns `None` if the commit has failed before its sync.
    pub(crate) fn begin(log: &Log, disk: &SimulatedDisk, seconds: std::ops::Range<u64>) -> Option<HungCommit> {
        let hang = disk.hang_next_sync();
        let (now, now_ns, seed) = (telemetry::now(), telemetry::now_ns(), fastrand::u64(..));
        let (committed, finished) = (log.clone(), hang.clone());
        let thread = std::thread::spawn(move || {
            telemetry::clock::simulate(now, now_ns);
            fastrand::seed(seed);
            // A roll has something to sync even if no frame is pending.
            let _ = committed.roll(now_ns);
            finished.end();
        });
        let commit = HungCommit { log: log.clone(), seconds, hang, thread: Some(thread) };
        commit.hang.wait_until_reached().then_some(commit)
    }
}

/// Lets the sync return, and waits for the end of the commit.
impl Drop for HungCommit {
    fn drop(&mut self) {
        self.hang.end();
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}
