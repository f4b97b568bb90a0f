//! The commit thread of one WAL: one write and one `fdatasync` for all waiting requests.
//!
//! A request that finds the disk idle is committed immediately. While requests keep arriving, commits start at least a [`CommitWindow`] apart, or as
//! soon as [`ENOUGH`] bytes wait, so that many requests share one sync. Records for which no sender waits, such as scraped ones, wait up to
//! [`TIMEOUT`] for another commit. Moved cursors are committed once a second even without requests. This thread also reopens a closed intake.
//!
//! Limitation: the pace is per log, not per device; five logs on one disk may sync five times in a window.

use crate::commit_window::{Arrivals, CommitWindow};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use telemetry::{Commit, Telemetry, now_ns};
use tokio::sync::watch;
use wal::Log;

/// A group this large is worth a sync of its own: larger ones bring writeback stalls, not savings. Unit: bytes.
const ENOUGH: usize = 1 << 20;
/// Records that no sender waits for may wait this long for a sync: five commits a second carry the samples of thousands of targets, where two hundred
/// would cost a fifth of the processor time that scraping takes.
const TIMEOUT: Duration = Duration::from_millis(200);
/// Cursors that moved are written at the latest after this time.
const IDLE_COMMIT: Duration = Duration::from_secs(1);
/// First and longest pause between attempts to reopen a closed intake.
const REOPEN_FIRST: Duration = Duration::from_millis(500);
const REOPEN_MAX: Duration = Duration::from_secs(10);

const NO_READ_PAUSE: u64 = u64::MAX;

const IDLE: u8 = 0;
const GATHERING: u8 = 1;
const BUSY: u8 = 2;

struct Shared {
    stop: Mutex<bool>,
    wake: Condvar,
    phase: AtomicU8,
    /// A sender waits for an answer that the next sync allows.
    urgent: AtomicBool,
    rounds: watch::Sender<u64>,
    pace: Mutex<Pace>,
    /// A copy of the window's, since every receiving thread reads that of every WAL.
    read_pause_ns: AtomicU64,
}

struct Pace {
    window: CommitWindow,
    /// Urgent requests since the last commit began, and when the last of them came.
    requests: u64,
    last_request: Instant,
}

impl Shared {
    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Handle to a log's commit thread. Dropping it does not stop the thread; [`Committer::stop`] does.
pub struct Committer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Committer {
    /// Errors: the thread cannot be spawned.
    pub fn start(name: &'static str, log: Log, window: Duration, telemetry: Telemetry) -> std::io::Result<Committer> {
        Committer::paced(name, log, (window, TIMEOUT), telemetry)
    }

    fn paced(
        name: &'static str,
        log: Log,
        (window, max_wait): (Duration, Duration),
        telemetry: Telemetry,
    ) -> std::io::Result<Committer> {
        let shared = Arc::new(Shared {
            stop: Mutex::new(false),
            wake: Condvar::new(),
            phase: AtomicU8::new(BUSY),
            urgent: AtomicBool::new(false),
            rounds: watch::Sender::new(0),
            pace: Mutex::new(Pace { window: CommitWindow::new(window), requests: 0, last_request: Instant::now() }),
            read_pause_ns: AtomicU64::new(NO_READ_PAUSE),
        });
        let thread = std::thread::Builder::new().name(format!("wal-{}", log.name()));
        let worker = Worker { name, log, window, max_wait, telemetry, shared: shared.clone() };
        let thread = thread.spawn(move || {
            // After a panic in here only recovery can determine what is on the disk (ADR 0012).
            if std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| worker.run())).is_err() {
                std::process::abort();
            }
        })?;
        Ok(Committer { shared, thread: Mutex::new(Some(thread)) })
    }

    /// Signals that `waiting` bytes wait now, and whether a sender waits with them. Costs a system call only if the thread sleeps and has reason to
    /// wake.
    pub fn wake(&self, waiting: usize, urgent: bool) {
        if urgent {
            let mut pace = self.shared.pace();
            (pace.requests, pace.last_request) = (pace.requests + 1, Instant::now());
        }
        let is_first_urgent = urgent && !self.shared.urgent.swap(true, SeqCst);
        let phase = self.shared.phase.load(SeqCst);
        if phase == IDLE || phase == GATHERING && (is_first_urgent || waiting >= ENOUGH) {
            let _held = self.shared.stop.lock().unwrap_or_else(PoisonError::into_inner);
            self.shared.wake.notify_one();
        }
    }

    pub(super) fn read_pause(&self) -> Option<Duration> {
        Some(self.shared.read_pause_ns.load(Relaxed)).filter(|ns| *ns != NO_READ_PAUSE).map(Duration::from_nanos)
    }

    /// Changes after every commit, successful or not: then query the log for the outcome.
    pub fn rounds(&self) -> watch::Receiver<u64> {
        self.shared.rounds.subscribe()
    }

    /// Commits what waits, then ends the thread.
    pub fn stop(&self) {
        *self.shared.stop.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.shared.wake.notify_one();
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread {
            // It cannot have panicked: a panic in there ends the process.
            let _ = thread.join();
        }
    }
}

struct Worker {
    name: &'static str,
    log: Log,
    window: Duration,
    max_wait: Duration,
    telemetry: Telemetry,
    shared: Arc<Shared>,
}

impl Worker {
    fn run(self) {
        let mut last = Instant::now().checked_sub(self.window).unwrap_or_else(Instant::now);
        let (mut reopen, mut damage) = (Reopen::default(), BTreeMap::new());
        let mut looked = last;
        loop {
            let stopping = self.wait(last);
            last = Instant::now();
            // Querying the log costs a list of its destinations: once a second is often enough.
            if last.duration_since(looked) >= IDLE_COMMIT {
                looked = last;
                self.look_after(&mut reopen, &mut damage);
            }
            self.commit(last);
            self.shared.rounds.send_modify(|n| *n += 1);
            if stopping && self.log.pending().frames == 0 {
                if !self.log.is_writable() {
                    // This saves the cursors if it can, so that the next start does not repeat what was delivered.
                    Reopen::default().attempt(self.log.name(), &self.log);
                }
                return;
            }
        }
    }

    /// Counts damage that readers found since the last call, and tries to reopen a closed intake.
    fn look_after(&self, reopen: &mut Reopen, seen: &mut BTreeMap<&'static str, u64>) {
        let stats = self.log.stats();
        for (kind, count) in stats.damage {
            let before = seen.insert(kind, count).unwrap_or_default();
            if count > before {
                self.telemetry.damaged(self.name, kind, count - before);
            }
        }
        if stats.closed.is_some() {
            reopen.attempt(self.log.name(), &self.log);
        }
    }

    fn commit(&self, started: Instant) {
        let (had_frames, was_writable) = (self.log.pending().frames > 0, self.log.is_writable());
        match self.log.commit(now_ns()) {
            Ok(synced) if had_frames => {
                let seconds = started.elapsed().as_secs_f64();
                self.telemetry.committed(self.name, seconds);
                self.trace(seconds, Some(&synced));
            }
            Ok(_) => self.log.release_memory(),
            // The attempts to reopen the log report why it stays closed.
            Err(_) if !was_writable => {}
            Err(e) => {
                self.trace(started.elapsed().as_secs_f64(), None);
                tracing::error!(log = self.log.name(), error = %e, "commit failed; senders keep what was not acknowledged")
            }
        }
    }

    fn trace(&self, seconds: f64, synced: Option<&wal::Synced>) {
        let (frames, bytes, below) = synced.map_or((0, 0, 0), |s| (s.frames(), s.bytes(), s.below()));
        let (_, shard) = wal::split_shard_name(self.log.name());
        let commit = Commit { log: self.name, shard, seconds, frames, bytes, below, ok: synced.is_some() };
        self.telemetry.traced(&commit, now_ns());
    }

    /// Returns when a commit is due; true when the thread is to end.
    fn wait(&self, last: Instant) -> bool {
        let mut stop = self.shared.stop.lock().unwrap_or_else(PoisonError::into_inner);
        let (window, ended) = (self.shared.pace().window, Instant::now());
        self.shared.phase.store(IDLE, SeqCst);
        let idle_until = ended + IDLE_COMMIT;
        // At the widest window more requests are expected, and the first need not wake this thread.
        self.shared.urgent.fetch_or(window.is_widest(), SeqCst);
        while !*stop && !window.is_widest() && self.log.pending().frames == 0 {
            let Some(rest) = idle_until.checked_duration_since(Instant::now()) else { break };
            stop = self.shared.wake.wait_timeout(stop, rest).unwrap_or_else(PoisonError::into_inner).0;
        }
        self.shared.phase.store(GATHERING, SeqCst);
        let begun = Instant::now();
        while !*stop && self.log.pending().bytes < ENOUGH {
            let urgent = self.shared.urgent.load(SeqCst) || self.log.pending().frames == 0;
            let due = if urgent { last + window.current } else { begun + self.max_wait.max(self.window) };
            let Some(rest) = due.checked_duration_since(Instant::now()) else { break };
            if rest.is_zero() {
                break;
            }
            stop = self.shared.wake.wait_timeout(stop, rest).unwrap_or_else(PoisonError::into_inner).0;
        }
        self.shared.phase.store(BUSY, SeqCst);
        // Before the commit: an urgent request from now on may come too late for it.
        self.shared.urgent.store(false, SeqCst);
        let (bytes, mut pace) = (self.log.pending().bytes, self.shared.pace());
        let (requests, silence) = (std::mem::take(&mut pace.requests), pace.last_request.elapsed());
        pace.window.adapt(&Arrivals { requests, bytes, waited: ended.elapsed(), silence });
        let pause = pace.window.read_pause().map_or(NO_READ_PAUSE, |pause| pause.as_nanos() as u64);
        self.shared.read_pause_ns.store(pause, Relaxed);
        *stop
    }
}

/// When to try again to open an intake that two failed segments have closed.
struct Reopen {
    not_before: Instant,
    pause: Duration,
}

impl Default for Reopen {
    fn default() -> Self {
        Reopen { not_before: Instant::now(), pause: REOPEN_FIRST }
    }
}

impl Reopen {
    fn attempt(&mut self, name: &str, log: &Log) {
        if Instant::now() < self.not_before {
            return;
        }
        match log.reopen(now_ns()) {
            Ok(()) => {
                tracing::info!(log = name, "intake open again");
                *self = Reopen::default();
            }
            Err(e) => {
                tracing::warn!(log = name, error = %e, "intake stays closed; records on disk are still read and sent");
                self.pause = (self.pause * 2).min(REOPEN_MAX);
                self.not_before = Instant::now() + self.pause;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::{Appended, Epoch, LogOptions, NewFrame, NodeId, Outcome, RealDisk, Space};

    #[test]
    fn records_that_are_not_urgent_join_the_next_urgent_commit() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let disk = Arc::new(RealDisk::open(dir.path()).expect("a fresh folder opens"));
        let space = Space::new(64 << 20, &["metrics"]);
        let epoch = Epoch { counter: 1, random: 1 };
        let options = LogOptions::new("metrics", NodeId([1; 16]), epoch, space, Box::new(|| fastrand::u64(..)));
        let (log, _) = Log::open(disk, options, 1).expect("a fresh log opens");
        let hour = Duration::from_secs(3600);
        let committer =
            Committer::paced("metrics", log.clone(), (Duration::ZERO, hour), Telemetry::new()).expect("a thread");
        let append_frames = |urgent| {
            let Ok(Appended::New { seq }) = log.append(NewFrame { parts: &[b"x"], items: 1, ..NewFrame::default() })
            else {
                panic!("an empty log has space")
            };
            committer.wake(1, urgent);
            seq
        };
        let until = |what: &str, reached: &dyn Fn() -> bool| {
            let begun = Instant::now();
            while !reached() {
                assert!(begun.elapsed() < Duration::from_secs(30), "{what}");
                std::thread::yield_now();
            }
        };
        until("the thread rests", &|| committer.shared.phase.load(SeqCst) == IDLE);
        let before = log.stats().commits;
        let scraped = append_frames(false);
        until("the thread gathers", &|| committer.shared.phase.load(SeqCst) == GATHERING);
        let pushed = append_frames(true);
        until("a sender is answered", &|| log.outcome(pushed) == Outcome::Synced);
        assert_eq!(log.outcome(scraped), Outcome::Synced);
        assert_eq!(log.stats().commits - before, 1, "one sync for both");
        committer.stop();
    }
}
