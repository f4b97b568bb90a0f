//! Lets the receiving threads sleep while many small requests wait for the next commit anyway.
//!
//! Waking a thread costs as much CPU as several small requests, because its caches are cold. Under a steady load, a
//! thread therefore wakes twice per commit. It reads all requests when the commit is due and then starts it, and it
//! responds when the commit has ended. Under any other load, it reads once per narrowest commit window, or does not
//! pause at all.
//!
//! Limitation: a pause delays every connection of the thread, and each step of a handshake or of a large body.

use crate::Store;
use crate::commit_window::{CommitWindow, READ_PAUSE_MAX};
use parking_lot::{Condvar, Mutex};
use std::time::{Duration, Instant};

/// Tells a pausing thread that a commit has ended.
#[derive(Default)]
pub(crate) struct CommitEnded {
    /// Whether a commit has ended since the last wait.
    has_ended: Mutex<bool>,
    changed: Condvar,
}

impl CommitEnded {
    pub(crate) fn notify(&self) {
        *self.has_ended.lock() = true;
        self.changed.notify_one();
    }

    /// Blocks until a commit ends or the deadline passes. Returns at once if a commit has ended since the last call.
    fn wait_until(&self, deadline: Instant) {
        let mut has_ended = self.has_ended.lock();
        self.changed.wait_while_until(&mut has_ended, |has_ended| !*has_ended, deadline);
        *has_ended = false;
    }
}

/// The time at which an idle receiving thread should read again, from the point of view of one WAL.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextRead {
    /// The WAL has had no recent requests.
    AnyTime,
    /// The senders may be waiting for responses before they send more.
    Soon,
    /// The next commit is due at this time.
    At(Instant),
    /// The commit is due, and starts when all threads have finished reading.
    AfterCommit,
}

impl NextRead {
    /// `last_commit` is the start of the last commit.
    pub(crate) fn of(window: &CommitWindow, last_commit: Instant, last_request: Instant, now: Instant) -> NextRead {
        if !window.is_steady() {
            let has_recent_request = now < last_request + 2 * window.max;
            return if has_recent_request { NextRead::Soon } else { NextRead::AnyTime };
        }

        // A commit may start early, so that the commits of several WALs come to share their wake-ups.
        let early_start_max = window.max.min(READ_PAUSE_MAX) / 2;
        let due = last_commit + window.max;
        if now + early_start_max < due { NextRead::At(due) } else { NextRead::AfterCommit }
    }
}

impl Store {
    /// Blocks an idle receiving thread until it should read again. `is_last` means that the others are idle too.
    pub fn pause_reading(&self, is_last: bool) {
        let Some(shortest_pause) = self.logs().filter_map(|log| log.committer.read_pause()).min() else { return };
        if shortest_pause == Duration::ZERO {
            return;
        }

        let now = Instant::now();
        let deadlines = self.logs().filter_map(|log| match log.committer.next_read(now, is_last) {
            NextRead::AnyTime => None,
            NextRead::At(due) => Some(due.min(now + READ_PAUSE_MAX)),
            NextRead::AfterCommit if is_last => Some(now + READ_PAUSE_MAX),
            NextRead::AfterCommit | NextRead::Soon => Some(now + shortest_pause),
        });
        self.0.commits.ended.wait_until(deadlines.min().unwrap_or(now + shortest_pause));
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
