//! The commit thread of one WAL: one write and one `fdatasync` for all waiting requests.
//!
//! A request that finds the disk idle is committed immediately. While requests keep arriving, a commit starts one
//! [`CommitWindow`] after the previous one, or as soon as [`FULL_GROUP_BYTES`] are pending, so that many requests share
//! one sync. Records for which no sender waits, such as scraped samples and lines of files, wait for another commit
//! until their [`Schedule::deadline`], and so do cursors for a limited time. This thread also reopens a closed intake.
//!
//! The frames of one commit are a *group*, and a frame is *urgent* if a sender waits for its sync. The window grows to
//! its *widest* while small requests keep arriving, and the load is *steady* once it has stayed so for several commits.
//! The thread *rests*, which means that it wakes less often, while the whole gateway is idle.
//!
//! Under a steady load, the receiving threads start each commit ([`crate::read_pause`]). A full group waits for up to
//! the maximum window while delivery is about to fall behind ([`Log::is_outrunning`]).
//!
//! Limitation: the window applies per WAL, not per device, so five WALs on one disk may sync five times per window.

use crate::commit_window::{Arrivals, CommitWindow};
use crate::read_pause::{CommitEnded, NextRead};
use crate::schedule::Schedule;
use parking_lot::{Condvar, Mutex, MutexGuard};
use retry::Backoff;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use telemetry::{Commit, Telemetry, now_ns};
use tokio::sync::watch;
use wal::Log;

/// A group of this size is committed immediately. Larger groups save nothing and cause writeback stalls.
const FULL_GROUP_BYTES: usize = 1 << 20;
/// A group of this size does not wait for delivery, because its buffer would be too large to be reused.
const WAITING_GROUP_BYTES_MAX: usize = 4 << 20;
/// How often a full group checks whether delivery has caught up.
const CATCH_UP_CHECK: Duration = Duration::from_millis(2);
/// How often a WAL without new frames saves its cursors and deletes segments, at most.
const IDLE_COMMIT: Duration = Duration::from_secs(1);
/// The same while the whole gateway is idle.
const RESTING_COMMIT: Duration = Duration::from_secs(30);
/// The initial and the maximum delay between attempts to reopen a closed intake.
const REOPEN_FIRST: Duration = Duration::from_secs(1);
const REOPEN_MAX: Duration = Duration::from_secs(10);

/// The value of [`CommitControl::read_pause_ns`] that stands for `None`.
const NO_READ_PAUSE: u64 = u64::MAX;

/// The phase in which the commit thread waits for the first frame of a group.
const IDLE: u8 = 0;
/// The phase in which it waits for further frames until the commit is due.
const GATHERING: u8 = 1;
/// The phase in which it commits.
const BUSY: u8 = 2;

/// The state that the commit thread shares with the threads that append.
struct CommitControl {
    /// The thread holds this lock from its checks until it sleeps. Others take it before they notify `wake`, so that no
    /// notification is lost.
    stop: Mutex<bool>,
    wake: Condvar,
    phase: AtomicU8,
    /// Whether a sender's response depends on the next sync.
    urgent: AtomicBool,
    rounds: watch::Sender<u64>,
    /// The bytes that have been synced. Receivers are notified once for each [`Committer::BATCH_BYTES`].
    batches: watch::Sender<u64>,
    window_state: Mutex<WindowState>,
    /// A lock-free copy of [`CommitWindow::read_pause`], because every receiving thread reads it for every WAL.
    read_pause_ns: AtomicU64,
}

impl CommitControl {
    fn new(window: Duration) -> CommitControl {
        CommitControl {
            stop: Mutex::new(false),
            wake: Condvar::new(),
            phase: AtomicU8::new(BUSY),
            urgent: AtomicBool::new(false),
            rounds: watch::Sender::new(0),
            batches: watch::Sender::new(0),
            window_state: Mutex::new(WindowState {
                window: CommitWindow::new(window),
                requests: 0,
                last_request: Instant::now(),
                commit_started: Instant::now(),
                has_paused_reader: false,
                is_reading_done: false,
            }),
            read_pause_ns: AtomicU64::new(NO_READ_PAUSE),
        }
    }
}

struct WindowState {
    window: CommitWindow,
    /// The number of urgent requests since the last commit began.
    requests: u64,
    last_request: Instant,
    /// The start of the last commit.
    commit_started: Instant,
    /// Whether a receiving thread has paused for this WAL since the last commit began.
    has_paused_reader: bool,
    /// Whether all receiving threads have finished reading, so that the next commit can start.
    is_reading_done: bool,
}

/// A handle to the commit thread of a WAL. Dropping it does not stop the thread; call [`Committer::stop`].
pub struct Committer {
    shared: Arc<CommitControl>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// A committer without a thread keeps its worker, for [`Committer::commit_now`].
    worker: Option<Mutex<Worker>>,
}

/// How the WALs of a store are committed.
#[derive(Clone)]
pub(crate) struct CommitSettings {
    pub(crate) window: Duration,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) ended: Arc<CommitEnded>,
    /// Without threads, nothing is committed until [`Committer::commit_now`] is called.
    pub(crate) has_threads: bool,
}

impl CommitSettings {
    pub(crate) fn new(window: Duration, max_delay: Duration) -> CommitSettings {
        CommitSettings {
            window,
            schedule: Arc::new(Schedule::new(max_delay)),
            ended: Arc::default(),
            has_threads: true,
        }
    }
}

impl Committer {
    /// A small part of the frames that a WAL keeps in memory, so that readers which wait for it need no disk.
    pub const BATCH_BYTES: u64 = 256 << 10;

    /// Fails if the thread cannot be spawned.
    pub(crate) fn start(
        name: &'static str,
        log: Log,
        settings: CommitSettings,
        telemetry: Telemetry,
    ) -> std::io::Result<Committer> {
        let CommitSettings { window, schedule, ended, has_threads } = settings;
        let shared = Arc::new(CommitControl::new(window));
        let builder = std::thread::Builder::new().name(format!("wal-{}", log.name()));
        let worker = Worker {
            name,
            log,
            max_window: window,
            schedule,
            telemetry,
            ended,
            shared: shared.clone(),
            reopen: Reopen::default(),
            damage: BTreeMap::new(),
        };
        if !has_threads {
            return Ok(Committer { shared, thread: Mutex::default(), worker: Some(Mutex::new(worker)) });
        }

        let thread = builder.spawn(move || {
            // After a panic in this thread, only recovery can determine the state on disk (ADR 12).
            if std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| worker.run())).is_err() {
                std::process::abort();
            }
        })?;
        Ok(Committer { shared, thread: Mutex::new(Some(thread)), worker: None })
    }

    /// Checks the WAL and commits on the calling thread, if the store has no commit threads.
    pub fn commit_now(&self) {
        if let Some(worker) = &self.worker {
            let mut worker = worker.lock();
            worker.check_wal();
            worker.commit(Instant::now());
        }
    }

    /// Reports that `pending_bytes` are waiting for a commit. `urgent` means that a sender waits for the sync. This
    /// makes a system call only if the thread is asleep and needs to wake.
    pub fn wake(&self, pending_bytes: usize, urgent: bool) {
        if urgent {
            let mut window_state = self.shared.window_state.lock();
            window_state.requests += 1;
            window_state.last_request = Instant::now();
        }

        let is_first_urgent = urgent && !self.shared.urgent.swap(true, SeqCst);
        let phase = self.shared.phase.load(SeqCst);
        let may_be_due_earlier = is_first_urgent || pending_bytes >= FULL_GROUP_BYTES;
        if phase == IDLE || (phase == GATHERING && may_be_due_earlier) {
            let _guard = self.shared.stop.lock();
            self.shared.wake.notify_one();
        }
    }

    /// Makes a thread that has rested check its WAL every second again.
    pub(crate) fn end_rest(&self) {
        let _guard = self.shared.stop.lock();
        self.shared.wake.notify_one();
    }

    pub(super) fn read_pause(&self) -> Option<Duration> {
        match self.shared.read_pause_ns.load(Relaxed) {
            NO_READ_PAUSE => None,
            nanoseconds => Some(Duration::from_nanos(nanoseconds)),
        }
    }

    /// Returns when an idle receiving thread should read again. It also starts the commit if that is due and this is
    /// the last receiving thread to become idle.
    pub(super) fn next_read(&self, now: Instant, is_last: bool) -> NextRead {
        let mut state = self.shared.window_state.lock();
        let next = NextRead::of(&state.window, state.commit_started, state.last_request, now);
        if next != NextRead::AnyTime {
            state.has_paused_reader = true;
        }

        if next == NextRead::AfterCommit && is_last {
            state.is_reading_done = true;
            drop(state);
            let _guard = self.shared.stop.lock();
            self.shared.wake.notify_one();
        }
        next
    }

    /// Returns a counter that changes after every commit, successful or not. [`Log::outcome`] has the result.
    pub fn rounds(&self) -> watch::Receiver<u64> {
        self.shared.rounds.subscribe()
    }

    /// Returns a counter that changes whenever another [`Committer::BATCH_BYTES`] have been synced.
    pub fn batches(&self) -> watch::Receiver<u64> {
        self.shared.batches.subscribe()
    }

    /// Commits the pending frames and stops the thread.
    pub fn stop(&self) {
        self.commit_now();
        *self.shared.stop.lock() = true;
        self.shared.wake.notify_one();

        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // `join` cannot fail, because a panic in the thread aborts the process.
            let _ = thread.join();
        }
    }
}

/// Why the commit thread has woken.
struct Due {
    is_stopping: bool,
    is_urgent: bool,
}

struct Worker {
    name: &'static str,
    log: Log,
    max_window: Duration,
    schedule: Arc<Schedule>,
    telemetry: Telemetry,
    ended: Arc<CommitEnded>,
    shared: Arc<CommitControl>,
    reopen: Reopen,
    /// The damage that has been counted, by kind.
    damage: BTreeMap<&'static str, u64>,
}

impl Worker {
    fn run(mut self) {
        let mut commit_started = Instant::now().checked_sub(self.max_window).unwrap_or_else(Instant::now);
        let mut checked_at = commit_started;
        let mut written_at = commit_started;
        let mut had_paused_reader = false;
        loop {
            let commit_ended = Instant::now();
            let Due { is_stopping, is_urgent } = self.wait_until_due(commit_started, had_paused_reader);
            had_paused_reader = self.adapt_window(commit_ended);
            commit_started = Instant::now();

            // `Log::stats` allocates a list of destinations, so it is called only once per second.
            if commit_started.duration_since(checked_at) >= IDLE_COMMIT {
                checked_at = commit_started;
                self.check_wal();
            }

            if is_stopping || is_urgent || !self.may_postpone_commit(written_at) {
                let has_written = self.commit(commit_started);
                if has_written {
                    written_at = commit_started;
                }
            }

            // Receiving threads that have paused until this commit may read again.
            if had_paused_reader {
                self.ended.notify();
            }

            if is_stopping && self.log.pending().frames == 0 {
                if !self.log.is_writable() {
                    // This saves the cursors if it can, so that the next start does not repeat what was delivered.
                    Reopen::default().attempt(self.log.name(), &self.log);
                }
                return;
            }
        }
    }

    /// Counts damage that readers found since the last call, and tries to reopen a closed intake.
    fn check_wal(&mut self) {
        let stats = self.log.stats();
        for (kind, count) in stats.damage {
            let before = self.damage.insert(kind, count).unwrap_or_default();
            if count > before {
                self.telemetry.damaged(self.name, kind, count - before);
            }
        }

        if stats.closed.is_some() {
            self.reopen.attempt(self.log.name(), &self.log);
        }
    }

    /// A change of cursors alone may wait for a while after the last write, because losing it only repeats a delivery.
    fn may_postpone_commit(&self, written_at: Instant) -> bool {
        self.schedule.is_relaxed() && written_at.elapsed() < self.schedule.cursor_delay() && self.has_only_cursors()
    }

    fn has_only_cursors(&self) -> bool {
        let pending = self.log.pending();
        pending.cursors && pending.bytes == 0
    }

    /// Returns whether anything was written.
    fn commit(&self, started: Instant) -> bool {
        let had_frames = self.log.pending().frames > 0;
        let was_writable = self.log.is_writable();
        let result = self.log.commit(now_ns());
        let has_written = result.as_ref().is_ok_and(wal::Synced::wrote);

        match result {
            Ok(synced) => {
                if has_written {
                    self.count_synced_bytes(synced.bytes());
                }
                if had_frames {
                    let seconds = started.elapsed().as_secs_f64();
                    self.telemetry.committed(self.name, seconds);
                    self.trace(seconds, Some(&synced));
                } else {
                    self.log.release_memory();
                }
            }
            // `Reopen::attempt` logs why the WAL is still closed.
            Err(_) if !was_writable => {}
            Err(e) => {
                self.trace(started.elapsed().as_secs_f64(), None);
                tracing::error!(
                    log = self.log.name(),
                    error = %e,
                    "commit failed; its records were not acknowledged, so senders will retry them"
                )
            }
        }

        self.shared.rounds.send_modify(|rounds| *rounds += 1);
        has_written
    }

    /// Counts a write, and wakes the readers of [`Committer::batches`] if the total has reached another whole batch.
    fn count_synced_bytes(&self, bytes: u64) {
        self.telemetry.synced(self.name, bytes);
        self.schedule.note_activity();
        self.shared.batches.send_if_modified(|total| {
            let batches_before = *total / Committer::BATCH_BYTES;
            *total += bytes;
            *total / Committer::BATCH_BYTES > batches_before
        });
    }

    /// Reports a commit to the telemetry. `synced` is `None` if the commit has failed.
    fn trace(&self, seconds: f64, synced: Option<&wal::Synced>) {
        let (frames, bytes, below) =
            synced.map_or((0, 0, 0), |synced| (synced.frames(), synced.bytes(), synced.below()));
        let (_, shard) = wal::split_shard_name(self.log.name());
        let commit = Commit { log: self.name, shard, seconds, frames, bytes, below, ok: synced.is_some() };
        self.telemetry.traced(&commit, now_ns());
    }

    /// Blocks until a commit is due.
    fn wait_until_due(&self, last_commit: Instant, had_paused_reader: bool) -> Due {
        let mut stop = self.shared.stop.lock();
        let window = self.shared.window_state.lock().window;

        self.shared.phase.store(IDLE, SeqCst);
        self.wait_for_first_frame(&mut stop, &window);

        self.shared.phase.store(GATHERING, SeqCst);
        self.gather_frames(&mut stop, &window, last_commit, had_paused_reader);

        self.shared.phase.store(BUSY, SeqCst);
        // This is reset before the commit, because an urgent request that arrives from now on may miss it.
        Due { is_urgent: self.shared.urgent.swap(false, SeqCst), is_stopping: *stop }
    }

    /// Blocks until a frame is pending, but for at most [`IDLE_COMMIT`] or [`RESTING_COMMIT`].
    fn wait_for_first_frame(&self, stop: &mut MutexGuard<'_, bool>, window: &CommitWindow) {
        let is_resting = self.schedule.is_idle() && self.log.is_writable() && !self.log.pending().cursors;
        let mut idle_until = Instant::now() + if is_resting { RESTING_COMMIT } else { IDLE_COMMIT };
        // At the widest window more requests are expected, and the first need not wake this thread. So the group
        // counts as urgent in advance, and the wait below is skipped.
        self.shared.urgent.fetch_or(window.is_widest(), SeqCst);
        while !**stop && !window.is_widest() && self.log.pending().frames == 0 {
            // Any activity ends a rest.
            if self.shared.urgent.load(SeqCst) || !self.schedule.is_idle() {
                idle_until = idle_until.min(Instant::now() + IDLE_COMMIT);
            }
            let Some(remaining) = idle_until.checked_duration_since(Instant::now()) else { break };
            self.shared.wake.wait_for(stop, remaining);
        }
    }

    /// Blocks while further frames may join the group. `last_commit` is the start of the previous commit.
    fn gather_frames(
        &self,
        stop: &mut MutexGuard<'_, bool>,
        window: &CommitWindow,
        last_commit: Instant,
        had_paused_reader: bool,
    ) {
        let started = Instant::now();
        // A pausing reader starts the commit itself, so this thread only needs to wake if the reader is late.
        let grace = if had_paused_reader && window.is_steady() {
            window.read_pause().unwrap_or_default()
        } else {
            Duration::ZERO
        };

        while !**stop && !self.shared.window_state.lock().is_reading_done {
            let pending = self.log.pending();
            let now = Instant::now();
            let due = if pending.bytes >= FULL_GROUP_BYTES {
                self.full_group_waits_until(pending.bytes, last_commit, now)
            } else if self.shared.urgent.load(SeqCst) || pending.frames == 0 {
                last_commit + window.current + grace
            } else {
                // No sender waits for these frames.
                self.schedule.deadline(started).max(last_commit + self.max_window)
            };

            if due <= now {
                break;
            }
            self.shared.wake.wait_until(stop, due);
        }
    }

    /// A full group is due `now`, unless delivery needs time to catch up. Then this returns when to check again.
    fn full_group_waits_until(&self, group_bytes: usize, last_commit: Instant, now: Instant) -> Instant {
        let waits_for_delivery = group_bytes < WAITING_GROUP_BYTES_MAX && self.log.is_outrunning();
        if waits_for_delivery { (last_commit + self.max_window).min(now + CATCH_UP_CHECK) } else { now }
    }

    /// Chooses and begins the next window. Returns whether a receiving thread has paused during the last one.
    fn adapt_window(&self, commit_ended: Instant) -> bool {
        let bytes = self.log.pending().bytes;
        let mut state = self.shared.window_state.lock();
        let requests = std::mem::take(&mut state.requests);
        let silence = state.last_request.elapsed();
        state.window.adapt(&Arrivals { requests, bytes, waited: commit_ended.elapsed(), silence });

        state.commit_started = Instant::now();
        state.is_reading_done = false;
        let pause = state.window.read_pause().map_or(NO_READ_PAUSE, |pause| pause.as_nanos() as u64);
        self.shared.read_pause_ns.store(pause, Relaxed);
        std::mem::take(&mut state.has_paused_reader)
    }
}

/// The backoff for reopening an intake that was closed after two segments failed.
struct Reopen {
    not_before: Instant,
    backoff: Backoff,
}

impl Default for Reopen {
    fn default() -> Self {
        Reopen { not_before: telemetry::now(), backoff: Backoff::new(REOPEN_FIRST, REOPEN_MAX) }
    }
}

impl Reopen {
    fn attempt(&mut self, name: &str, log: &Log) {
        if telemetry::now() < self.not_before {
            return;
        }
        match log.reopen(now_ns()) {
            Ok(()) => {
                tracing::info!(log = name, "WAL reopened; accepting records again");
                *self = Reopen::default();
            }
            Err(e) => {
                tracing::warn!(
                    log = name, error = %e, "failed to reopen the WAL for writing; stored records are still delivered"
                );
                self.not_before = telemetry::now() + self.backoff.pause();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::{Appended, Epoch, LogOptions, NewFrame, NodeId, Outcome, RealDisk, Space};

    const HOUR: Duration = Duration::from_secs(3600);
    const TIMEOUT: Duration = Duration::from_secs(30);

    fn start(dir: &tempfile::TempDir, window: Duration) -> (Log, Committer) {
        let disk = Arc::new(RealDisk::open(dir.path()).expect("failed to open the directory"));
        let space = Space::new(64 << 20, &["metrics"]);
        let epoch = Epoch { counter: 1, random: 1 };
        let options = LogOptions::new("metrics", NodeId([1; 16]), epoch, space, Box::new(|| fastrand::u64(..)));
        let (log, _) = Log::open(disk, options, 1).expect("failed to open the WAL");
        let committer = Committer::start("metrics", log.clone(), CommitSettings::new(window, HOUR), Telemetry::new())
            .expect("failed to start the commit thread");
        (log, committer)
    }

    fn append(log: &Log, committer: &Committer, urgent: bool) -> u64 {
        let Ok(Appended::New { seq }) = log.append(NewFrame { parts: &[b"x"], items: 1, ..NewFrame::default() }) else {
            panic!("failed to append to an empty WAL")
        };
        committer.wake(1, urgent);
        seq
    }

    #[test]
    fn records_that_are_not_urgent_join_the_next_urgent_commit() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let (log, committer) = start(&dir, Duration::ZERO);
        testkit::eventually("the thread is idle", TIMEOUT, || committer.shared.phase.load(SeqCst) == IDLE);
        let before = log.stats().commits;
        let scraped = append(&log, &committer, false);
        testkit::eventually("the thread is gathering frames", TIMEOUT, || {
            committer.shared.phase.load(SeqCst) == GATHERING
        });
        let pushed = append(&log, &committer, true);
        testkit::eventually("the urgent frame is synced", TIMEOUT, || log.outcome(pushed) == Outcome::Synced);
        assert_eq!(log.outcome(scraped), Outcome::Synced);
        assert_eq!(log.stats().commits - before, 1, "both frames should share one sync");
        committer.stop();
    }

    #[test]
    fn the_last_idle_reader_starts_a_steady_commit() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let (log, committer) = start(&dir, HOUR);
        // The first commit may be due anyway.
        for _ in 0..2 {
            let arrivals = Arrivals { requests: 9, bytes: 100, waited: HOUR, silence: Duration::ZERO };
            let mut state = committer.shared.window_state.lock();
            while !state.window.is_steady() {
                state.window.adapt(&arrivals);
            }
            drop(state);
            let seq = append(&log, &committer, true);
            committer.next_read(Instant::now() + HOUR, true);
            testkit::eventually("the frame is synced", TIMEOUT, || log.outcome(seq) == Outcome::Synced);
        }
        committer.stop();
    }
}
