//! Lets the receiving threads sleep while many small requests wait for the next commit anyway.
//!
//! Waking a thread costs as much CPU as several small requests, because its caches are cold. Under a steady load, a
//! thread therefore wakes twice per commit. It reads all requests when the commit is due and then starts it, and it
//! responds when the commit has ended. Any other load is read every quarter of the commit window, or at once.
//!
//! Limitation: a pause delays every connection of the thread, and each step of a handshake or of a large body.

use crate::Store;
use crate::commit_window::{CommitWindow, READ_PAUSE_MAX};
use parking_lot::{Condvar, Mutex};
use std::time::{Duration, Instant};

/// Tells a pausing thread that a commit has ended.
#[derive(Default)]
pub(crate) struct CommitEnded {
    is_unseen: Mutex<bool>,
    changed: Condvar,
}

impl CommitEnded {
    pub(crate) fn notify(&self) {
        *self.is_unseen.lock() = true;
        self.changed.notify_one();
    }

    /// Returns at once if a commit has ended since the last call.
    fn wait_until(&self, deadline: Instant) {
        let mut is_unseen = self.is_unseen.lock();
        self.changed.wait_while_until(&mut is_unseen, |is_unseen| !*is_unseen, deadline);
        *is_unseen = false;
    }
}

/// What a WAL needs from a receiving thread that has nothing more to read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextRead {
    /// It has had no recent requests.
    AnyTime,
    /// Its senders may be waiting for responses before they send more.
    Soon,
    /// Its next commit is due then.
    At(Instant),
    /// Its commit is due, and starts when all threads have finished reading.
    AfterCommit,
}

impl NextRead {
    /// `committed` is the start of the last commit.
    pub(crate) fn of(window: &CommitWindow, committed: Instant, last_request: Instant, now: Instant) -> NextRead {
        let due = committed + window.max;
        if !window.is_steady() {
            if now < last_request + 2 * window.max { NextRead::Soon } else { NextRead::AnyTime }
        } else if now + window.max.min(READ_PAUSE_MAX) / 2 < due {
            NextRead::At(due)
        } else {
            // A commit may start early, so that the commits of several WALs come to share their wake-ups.
            NextRead::AfterCommit
        }
    }
}

impl Store {
    /// Blocks an idle receiving thread until it should read again. `is_last` means that the others are idle too.
    pub fn pause_reading(&self, is_last: bool) {
        let shortest = self.logs().filter_map(|log| log.committer.read_pause()).min();
        let Some(short) = shortest.filter(|pause| *pause > Duration::ZERO) else { return };
        let now = Instant::now();
        let deadlines = self.logs().filter_map(|log| match log.committer.next_read(now, is_last) {
            NextRead::AnyTime => None,
            NextRead::At(due) => Some(due.min(now + READ_PAUSE_MAX)),
            NextRead::AfterCommit if is_last => Some(now + READ_PAUSE_MAX),
            NextRead::AfterCommit | NextRead::Soon => Some(now + short),
        });
        self.0.commits.ended.wait_until(deadlines.min().unwrap_or(now + short));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commit_window::Arrivals;

    #[test]
    fn only_a_steady_wal_lets_the_reader_sleep_until_its_commit() {
        let start = Instant::now();
        let mut window = CommitWindow::new(Duration::from_millis(20));
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(NextRead::of(&window, start, start, at(39)), NextRead::Soon);
        assert_eq!(NextRead::of(&window, start, start, at(40)), NextRead::AnyTime);
        while !window.is_steady() {
            window.adapt(&Arrivals { requests: 9, bytes: 100, waited: window.current, silence: Duration::ZERO });
        }
        assert_eq!(NextRead::of(&window, start, start, at(9)), NextRead::At(at(20)));
        assert_eq!(NextRead::of(&window, start, start, at(10)), NextRead::AfterCommit);
    }

    #[test]
    fn a_commit_that_ends_before_the_pause_begins_is_not_missed() {
        let ended = std::sync::Arc::new(CommitEnded::default());
        ended.notify();
        let paused = std::thread::spawn(move || ended.wait_until(Instant::now() + Duration::from_secs(3600)));
        testkit::eventually("the pause has ended", Duration::from_secs(30), || paused.is_finished());
    }
}
