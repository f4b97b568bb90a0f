//! Reads log files and passes their bytes to the outbox.
//!
//! Files are found by periodic scans ([`find`]) and inotify ([`watch`]), and are opened only beneath their root
//! ([`safe_open`]). They are identified by their content ([`identity`]) and read round-robin ([`open_files`]); `.gz`
//! files are decompressed in a sandbox ([`compressed`]). A position advances once the gateway has synced the bytes
//! ([`positions`]), and a file that vanishes before that is reported ([`followed`]). Calls on network file systems have
//! a timeout ([`shares`]).
//!
//! The probe only splits bytes at their last line end, and skips what is not text ([`content`]). The gateway
//! handles records, encodings and labels (ADR 0003).
//!
//! A *set* is a named group of files with common options: the pods, Docker, or one `--files NAME`. A *scan* lists the
//! roots to find files, and a *poll* checks the known files for new bytes. A *writer* is the program that has last
//! written to a file. Whether it still has the file open decides how long an unfinished line waits.

mod compressed;
mod containers;
mod content;
mod docker_names;
mod find;
mod followed;
mod found;
mod glob;
mod identity;
mod links;
mod log_root;
mod names;
mod now;
mod open_files;
mod options;
mod permission;
mod positions;
mod safe_open;
mod sent_tails;
mod shares;
mod sink;
mod skipped;
mod tailed;
#[cfg(test)]
mod tests;
mod watch;

pub use crate::container_mounts::ContainerRoot;
pub use glob::{Exclusion, GlobError, split_at_commas};
pub use options::{DOCKER, DOCKER_ROOT, Options, PODS, PODS_ROOT, SetOptions, StartAt};
pub use sink::LogSink;

use crate::parser_sandbox::Sandbox;
use glob::Glob;
use ipc::{Count, SkippedPaths};
use log_root::{Kind, LogRoot};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use now::Now;
use open_files::{Counts, FILES_MAX, OpenFiles};
use positions::{Positions, Unsaved};
use shares::Shares;
use skipped::Skipped;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use watch::{Changes, Watch};

/// The interval between full scans, regardless of inotify events.
const SCAN_INTERVAL_MS: u64 = 5_000;
/// The minimum interval between scans that are triggered by created, renamed or deleted files.
const SCAN_MIN_INTERVAL_MS: u64 = 100;
/// The minimum interval at which a scan is followed by a search for files that have vanished.
const VANISHED_INTERVAL_MS: u64 = 1_000;
/// Scans and saves of positions each take about 1/N of the time at most, regardless of the number of files.
const UPKEEP_ONE_IN: u64 = 10;
/// The interval between rounds while a file waits for a timeout or a scan.
const WAITING_INTERVAL: Duration = Duration::from_millis(50);
/// The interval at which positions are saved if more than their offsets has changed.
const SAVE_INTERVAL_MS: u64 = 1_000;
/// Offsets are saved as often if this many bytes have been read, which a restart would have to read again.
const UNSAVED_BYTES_MAX: u64 = 64 << 20;
/// The number of descriptors reserved for the rest of the process.
const OTHER_FILES: u64 = 512;
/// The maximum length of the NAME in `--files NAME=GLOB`.
const NAME_BYTES_MAX: usize = 63;

/// An error that disables the log reader.
#[derive(Debug, thiserror::Error)]
pub enum LogsError {
    /// A `--files` value has an invalid name or pattern.
    #[error("--files {name}: {why}")]
    Files { name: String, why: String },
    #[error("failed to start the threads that read network file systems: {0}")]
    Threads(std::io::Error),
}

/// Tails the configured log files.
pub struct LogTailer {
    files: OpenFiles,
    watch: Watch,
    shares: Arc<Shares>,
    started: Instant,
}

impl LogTailer {
    /// Opens the roots and loads the positions. A missing root is opened when it appears.
    ///
    /// This starts threads, so call it after capabilities are dropped and before the seccomp filter is installed.
    pub fn open(options: &Options, sandbox: Arc<dyn Sandbox>) -> Result<LogTailer, LogsError> {
        let shares = Shares::start().map_err(LogsError::Threads)?;
        let mut roots = configured_roots(options, &shares)?;
        for root in &mut roots {
            root.is_on_request = options.pods_on_request && (root.is_pods() || root.is_link_root());
            if root.is_on_request {
                root.pause();
            } else if let Err(error) = root.open() {
                warn_about_root(root, &error);
            }
        }

        let (mut positions, warning) = Positions::load(&options.state, unix_seconds());
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        positions.track_tails(&sent_tails::boot_id());

        let mut files = OpenFiles::new(roots, positions, sandbox, files_max());
        // In Kubernetes, the host name of a pod is its name.
        files.own_pod =
            nix::sys::utsname::uname().map(|it| it.nodename().as_encoded_bytes().to_vec()).unwrap_or_default();
        Ok(LogTailer { files, watch: Watch::new(), shares, started: Instant::now() })
    }

    /// Reads until the sink stops. Unacknowledged bytes are read again after a restart.
    pub fn run(mut self, sink: &impl LogSink) {
        let mut timers = Timers::default();
        let mut changes = Changes::default();
        while !sink.stopping() {
            self.watch.read(&self.files.places, &mut changes);
            let has_more_work = self.round(sink, &mut changes, &mut timers);
            self.wait(sink, &changes, &timers, has_more_work);
        }

        self.files.apply_acks(sink);
        self.files.unfollow_deleted(self.now());
        if let Err(e) = self.files.positions.save_at_stop() {
            tracing::error!(
                error = %e,
                "failed to save the read positions at shutdown; recent lines will be read again after a restart"
            );
        }
    }

    /// Runs one round. Returns whether there is more work to do immediately.
    fn round(&mut self, sink: &impl LogSink, changes: &mut Changes, timers: &mut Timers) -> bool {
        let now = self.now();
        let intervals = sink.intervals();
        self.files.previous_round_at = std::mem::replace(&mut timers.round_at, now.mono);
        self.files.apply_acks(sink);
        changes.needs_scan |= self.files.follow_request(sink, now);
        // These have the names from before a rename, so they must be applied before the scan.
        self.files.apply_writers(&mut std::mem::take(&mut changes.renamed_writers));

        let is_full_poll = timers.full_poll.is_due(now, millis(intervals.poll));
        if is_full_poll {
            timers.full_poll.record_run(now);
            self.poll_mounts_and_files(sink, changes, now);
        }

        // A scan may set `needs_scan` again for new directories, but it has still brought the known names up to date.
        let mut are_names_stale = changes.needs_scan;
        let scan_interval = if are_names_stale { SCAN_MIN_INTERVAL_MS } else { SCAN_INTERVAL_MS };
        if timers.full_scan.is_due(now, scan_interval) {
            self.scan_roots(sink, changes, now);
            if timers.vanished.is_due(now, VANISHED_INTERVAL_MS) {
                timers.vanished.record_run(now);
                self.files.look_for_vanished(now);
            }
            timers.full_scan.record_timed_run(now, self.now());
            are_names_stale = false;
        } else if are_names_stale {
            self.files.expect_scan();
        }

        if !changes.written.is_empty() && timers.written.is_due(now, millis(intervals.read)) {
            timers.written.record_run(now);
            for name in changes.written.drain() {
                self.files.written(&name, sink, now);
            }
        }

        let mut has_more_work = self.files.open_queued(sink, now);
        // Until the scan, a name may still stand for the file that had it before a rotation.
        if !are_names_stale && changes.written.is_empty() {
            self.files.apply_writers(&mut changes.writers);
            self.files.apply_closed(std::mem::take(&mut changes.closed_elsewhere));
        }
        has_more_work |= self.files.advance(sink, now);
        changes.needs_scan |= self.files.wants_scan();
        // Before the first scan, the status would report that no bytes wait.
        if is_full_poll {
            self.update_status(sink);
        }
        if timers.report.is_due(now, SCAN_INTERVAL_MS) {
            timers.report.record_run(now);
            let mut report = Some(self.files.report(now));
            sink.status(&mut |status| status.files = report.take());
        }

        has_more_work |= self.save_if_due(timers, now, intervals.save);
        has_more_work
    }

    /// Polls all open files, and asks for a scan if a change of the mounts has replaced a root.
    fn poll_mounts_and_files(&mut self, sink: &impl LogSink, changes: &mut Changes, now: Now) {
        let have_mounts_changed = self.shares.refresh();
        if have_mounts_changed {
            changes.needs_scan |= self.reopen_roots();
        }
        self.files.poll_all(sink, now);
    }

    /// Saves the positions if that is due. Returns whether the save was urgent, since files may have waited for it.
    fn save_if_due(&mut self, timers: &mut Timers, now: Now, offsets_interval: Duration) -> bool {
        let needs_save = self.files.needs_save;
        // An urgent save waits only for the timer's minimum interval.
        let is_save_urgent = needs_save && timers.save.is_due(now, 0);
        let has_read_much = self.files.read_bytes - timers.saved_at_bytes >= UNSAVED_BYTES_MAX;
        let is_save_due = match self.files.positions.unsaved() {
            Unsaved::Nothing => false,
            Unsaved::Offsets if !has_read_much => timers.save.is_due(now, millis(offsets_interval)),
            Unsaved::Offsets | Unsaved::More => timers.save.is_due(now, SAVE_INTERVAL_MS),
        };
        if !is_save_urgent && !is_save_due {
            return false;
        }

        timers.saved_at_bytes = self.files.read_bytes;
        self.save_positions(&mut timers.save);
        needs_save
    }

    /// Searches all roots for files, and updates the watched directories.
    fn scan_roots(&mut self, sink: &impl LogSink, changes: &mut Changes, now: Now) {
        self.reopen_roots();
        let mut scanned = find::scan(&self.files.places);
        // A directory that was not watched yet may have changed since it was listed, so it needs another scan.
        changes.needs_scan = self.watch.set(&self.files.places, std::mem::take(&mut scanned.watched));
        self.files.note_writes_to_closed(&changes.written);
        self.files.apply_scan(scanned, sink, now);
    }

    fn save_positions(&mut self, timer: &mut LastRun) {
        let started = self.now();
        if let Err(e) = self.files.save() {
            tracing::error!(
                error = %e,
                "failed to save the read positions; after a restart, reading resumes from the last saved ones"
            );
        }
        timer.record_timed_run(started, self.now());
    }

    /// Reopens all roots, because a directory can be created, replaced or mounted over at any time. Returns whether one
    /// changed.
    fn reopen_roots(&mut self) -> bool {
        self.shares.refresh();

        let mut has_changed = false;
        for root in &mut self.files.places {
            has_changed |= root.open().unwrap_or(false);
        }
        has_changed
    }

    fn update_status(&self, sink: &impl LogSink) {
        let to_list = |counts: &Counts| -> Vec<Count> {
            counts.iter().map(|(name, value)| Count { name: (*name).to_owned(), value: *value }).collect()
        };
        let files = &self.files;
        let unread = files.unread_bytes();
        let watches_refused = self.watch.refused;

        sink.status(&mut |status| {
            status.log.read = files.read_bytes;
            status.log.unread = unread.named;
            status.log.unread_deleted = unread.deleted;
            status.log.files_open = files.len() as u64;
            status.log.files_known = files.positions.len() as u64;

            // The profiler's counters are in the same list, and must be kept.
            status.files_refused.retain(|count| count.name.starts_with("executable_"));
            status.files_refused.extend(to_list(&files.refused));
            let unreadable = files.descriptions.unreadable;
            if unreadable > 0 {
                status.files_refused.push(Count { name: "container_details".to_owned(), value: unreadable });
            }

            status.log_dropped = to_list(&files.dropped);
            if watches_refused > 0 {
                status.log_dropped.push(Count { name: "watches_refused".to_owned(), value: watches_refused });
            }
        });
    }

    /// Sleeps until an event or an acknowledgement arrives, or a timer is due.
    fn wait(&self, sink: &impl LogSink, changes: &Changes, timers: &Timers, has_more_work: bool) {
        let mut fds = vec![PollFd::new(sink.stop_fd(), PollFlags::POLLIN)];
        if self.files.unacked.has_bytes() || self.files.places.iter().any(|place| place.is_paused) {
            fds.push(PollFd::new(sink.durable_fd(), PollFlags::POLLIN));
        }
        fds.extend(self.files.pipes().map(|pipe| PollFd::new(pipe, PollFlags::POLLIN)));

        // While changes wait for their timer, further inotify events would only cause useless rounds.
        let has_pending_changes = changes.needs_scan || !changes.written.is_empty();
        if !has_pending_changes && let Some(fd) = self.watch.fd() {
            fds.push(PollFd::new(fd, PollFlags::POLLIN));
        }

        let intervals = sink.intervals();
        let timeout = if has_more_work {
            Duration::ZERO
        } else if changes.needs_scan || self.files.is_waiting() {
            WAITING_INTERVAL
        } else if has_pending_changes {
            timers.written.remaining(self.now(), intervals.read)
        } else if self.files.positions.unsaved() == Unsaved::More {
            Duration::from_millis(SAVE_INTERVAL_MS)
        } else {
            intervals.poll
        };
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::ZERO);
        // An interrupted wait only causes an extra round.
        let _ = poll(&mut fds, timeout);
    }

    fn now(&self) -> Now {
        let mono = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        // Start above zero, so that a timer that has never run is due.
        Now { mono: mono + SCAN_INTERVAL_MS, wall: wall_ns() }
    }
}

/// Scans the roots once, and returns what a probe with the rights of this process would skip. It reads no file, so it
/// does not find those that are not text.
pub fn skipped_paths(options: &Options) -> Result<Vec<SkippedPaths>, LogsError> {
    let shares = Shares::start().map_err(LogsError::Threads)?;
    let mut roots = configured_roots(options, &shares)?;
    for root in &mut roots {
        // The root keeps its error.
        let _ = root.open();
    }

    let scanned = find::scan(&roots);
    let mut skipped = Skipped::default();
    skipped.add_roots(&roots, &skipped::unmatched_roots(&roots, &scanned));
    for ((index, path), why) in &scanned.refused {
        skipped.add_refused(&roots[*index], path, *why, 0);
    }
    for found in &scanned.files {
        if let Err(why) = log_root::open_found(&roots, found) {
            skipped.add_refused(&roots[found.place], &found.path, why, found.len);
        }
    }
    Ok(skipped.into_entries())
}

/// Returns the roots of all sets.
fn configured_roots(options: &Options, shares: &Arc<Shares>) -> Result<Vec<LogRoot>, LogsError> {
    let mut roots: Vec<LogRoot> =
        options.roots.iter().map(|path| new_root(Kind::Pods, path, PODS, options, shares)).collect();
    if roots.is_empty() {
        roots.push(new_root(Kind::Pods, PODS_ROOT.as_ref(), PODS, options, shares));
    }
    for container_root in &options.containers {
        roots.push(new_root(Kind::Docker(container_root.clone()), &container_root.path, DOCKER, options, shares));
    }

    add_files_roots(&mut roots, options, shares)?;
    roots.extend(options.link_roots.iter().map(|path| new_root(Kind::Links, path, "", options, shares)));
    Ok(roots)
}

/// Adds the roots of the `--files` patterns. Those that take the braces of a pattern literally are optional.
fn add_files_roots(roots: &mut Vec<LogRoot>, options: &Options, shares: &Arc<Shares>) -> Result<(), LogsError> {
    for (name, pattern) in &options.files {
        for Glob { root, levels, has_literal_braces } in parse_files_option(name, pattern)? {
            // The patterns of one set that begin in the same directory share a root.
            match roots.iter_mut().find(|known| known.set() == Some(name) && known.path() == root) {
                Some(LogRoot { kind: Kind::Files { patterns, .. }, .. }) => patterns.push(levels),
                _ => {
                    let kind = Kind::Files { name: name.clone(), patterns: vec![levels] };
                    let mut root = new_root(kind, &root, name, options, shares);
                    root.is_optional = has_literal_braces;
                    roots.push(root);
                }
            }
        }
    }
    Ok(())
}

fn new_root(kind: Kind, path: &Path, set: &str, options: &Options, shares: &Arc<Shares>) -> LogRoot {
    LogRoot::new(kind, path, options.sets.get(set).cloned().unwrap_or_default(), shares)
}

/// Validates one `--files NAME=GLOB`, and returns the alternatives of its pattern.
fn parse_files_option(name: &str, pattern: &str) -> Result<Vec<Glob>, LogsError> {
    if name.is_empty() || name == PODS || name.len() > NAME_BYTES_MAX {
        let why = format!("the name must be 1 to {NAME_BYTES_MAX} bytes long and must not be {PODS:?}");
        return Err(LogsError::Files { name: name.to_owned(), why });
    }
    Glob::parse(pattern).map_err(|error| LogsError::Files { name: name.to_owned(), why: error.to_string() })
}

fn warn_about_root(log_root: &LogRoot, error: &std::io::Error) {
    let is_missing = error.kind() == std::io::ErrorKind::NotFound;
    if is_missing && log_root.is_optional {
        return;
    }

    let remedy =
        if log_root.is_docker_or_podman() && !is_missing { Some(crate::container_mounts::REMEDY) } else { None };
    let root = log_root.path().display();
    tracing::warn!(%root, %error, remedy, "cannot open a log root; retrying periodically");
}

/// The last run of each periodic task.
#[derive(Default)]
struct Timers {
    full_scan: LastRun,
    full_poll: LastRun,
    save: LastRun,
    written: LastRun,
    report: LastRun,
    vanished: LastRun,
    /// When the last round began.
    round_at: u64,
    /// The number of bytes that had been read at the last save.
    saved_at_bytes: u64,
}

/// The timing of a periodic task, in monotonic milliseconds.
#[derive(Default)]
struct LastRun {
    at: u64,
    /// The minimum interval until the next run.
    min_interval: u64,
}

impl LastRun {
    fn is_due(&self, now: Now, interval: u64) -> bool {
        now.mono.saturating_sub(self.at) >= interval.max(self.min_interval)
    }

    fn remaining(&self, now: Now, interval: Duration) -> Duration {
        interval.saturating_sub(Duration::from_millis(now.mono.saturating_sub(self.at)))
    }

    fn record_run(&mut self, now: Now) {
        self.at = now.mono;
    }

    /// Records a run, and delays the next one in proportion to its duration. See [`UPKEEP_ONE_IN`].
    fn record_timed_run(&mut self, started: Now, ended: Now) {
        self.at = started.mono;
        self.min_interval = ((ended.mono - started.mono) * UPKEEP_ONE_IN).min(SCAN_INTERVAL_MS);
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn wall_ns() -> i128 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_nanos() as i128)
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs())
}

/// Raises the open file limit, and returns how many log files it allows to be open.
fn files_max() -> usize {
    let wanted = FILES_MAX as u64 + OTHER_FILES;
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return FILES_MAX };

    let limit = soft.max(wanted.min(hard));
    if limit > soft && setrlimit(Resource::RLIMIT_NOFILE, limit, hard).is_err() {
        return soft.saturating_sub(OTHER_FILES) as usize;
    }
    limit.saturating_sub(OTHER_FILES) as usize
}
