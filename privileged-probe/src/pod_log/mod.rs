//! Reads log files and hands their bytes to the outbox.
//!
//! Files are found by scanning ([`find`]), promptly through inotify ([`watch`]), and opened beneath their root only ([`safe_open`]). They are
//! recognised by their content ([`identity`]), read in turn ([`open_files`]), `.gz` files through a sandbox ([`compressed`]), and a
//! position moves when the gateway has the bytes on its disk ([`positions`]).
//!
//! Bytes are only cut at their last newline; records, encodings and labels are the gateway's work (ADR 0003).

mod compressed;
mod find;
mod glob;
pub(crate) mod identity;
mod names;
mod open_files;
mod positions;
mod safe_open;
mod tailed;
mod watch;

use crate::gzip::Sandbox;
use crate::outbox::Outbox;
use compressed::Decompressor;
use find::LogRoot;
use glob::Glob;
use ipc::{Closed, Count, Opened, Status};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use open_files::{Counts, FILES_MAX, OpenFiles};
use positions::Positions;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use watch::{Changes, Watch};

/// Where a container runtime writes; the default root.
pub const PODS_ROOT: &str = "/var/log/pods";
/// Interval of full scans, with or without inotify events. Unit: milliseconds.
const WALK_EVERY_MS: u64 = 5_000;
/// After an event about names, a scan follows within this time, and not more often. Unit: milliseconds.
const WALK_PACE_MS: u64 = 100;
/// Scans and saves of positions get at most one part in so many of the time, however many files there are.
const UPKEEP_ONE_IN: u64 = 10;
/// Interval of polling all open files, with or without inotify events. Unit: milliseconds.
const LOOK_EVERY_MS: u64 = 1_000;
/// Delay of the poll after an event about contents: ten lines in one chunk cost as much as one. Unit: milliseconds.
const LOOK_PACE_MS: u64 = 50;
/// Positions are written at most this often, and at the latest so long after they changed. Unit: milliseconds.
const SAVE_EVERY_MS: u64 = 1_000;
/// Descriptors that the rest of the process needs.
const OTHER_FILES: u64 = 512;

/// What to read.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `--log-root`, as often as given. Empty: [`PODS_ROOT`], if it is there.
    pub roots: Vec<PathBuf>,
    /// `--files NAME=GLOB`, as often as given.
    pub files: Vec<(String, String)>,
    /// Where positions are kept.
    pub state: PathBuf,
}

/// Why log files are not read at all.
#[derive(Debug, thiserror::Error)]
pub enum LogsError {
    /// An invalid pattern or name.
    #[error("--files {name}: {why}")]
    Files {
        /// As given.
        name: String,
        /// What is wrong and what to write instead.
        why: String,
    },
    /// Nothing to read was given and the default is not there.
    #[error("no log files: {PODS_ROOT} is not there; name some with --log-root DIR or --files NAME=GLOB")]
    Nothing,
}

/// The consumer of log bytes; implemented by [`Outbox`].
pub trait LogSink {
    /// Announces a file; its bytes follow.
    fn opened(&self, opened: Opened);
    /// No more bytes of the file follow.
    fn closed(&self, closed: Closed);
    /// Bytes from an offset on. False: stopping.
    fn log_bytes(&self, file: u32, offset: u64, bytes: Vec<u8>) -> bool;
    /// File numbers and end offsets that were acknowledged since the last call.
    fn take_durable(&self) -> Vec<(u32, u64)>;
    /// Readable when there is a new acknowledgement.
    fn durable_fd(&self) -> BorrowedFd<'_>;
    /// Whether to end.
    fn stopping(&self) -> bool;
    /// Readable once stopping.
    fn stop_fd(&self) -> BorrowedFd<'_>;
    /// Updates the status.
    fn status(&self, change: &mut dyn FnMut(&mut Status));
}

impl LogSink for Outbox {
    fn opened(&self, opened: Opened) {
        Outbox::opened(self, opened);
    }
    fn closed(&self, closed: Closed) {
        Outbox::closed(self, closed);
    }
    fn log_bytes(&self, file: u32, offset: u64, bytes: Vec<u8>) -> bool {
        Outbox::log_bytes(self, file, offset, bytes)
    }
    fn take_durable(&self) -> Vec<(u32, u64)> {
        Outbox::take_durable(self)
    }
    fn durable_fd(&self) -> BorrowedFd<'_> {
        Outbox::durable_fd(self)
    }
    fn stopping(&self) -> bool {
        Outbox::stopping(self)
    }
    fn stop_fd(&self) -> BorrowedFd<'_> {
        Outbox::stop_fd(self)
    }
    fn status(&self, change: &mut dyn FnMut(&mut Status)) {
        Outbox::status(self, change);
    }
}

/// Two clocks, read once a round.
#[derive(Clone, Copy, Debug)]
struct Now {
    /// Monotonic milliseconds.
    mono: u64,
    /// Unix nanoseconds.
    wall: i128,
}

impl Now {
    fn wall_s(self) -> u64 {
        u64::try_from(self.wall / 1_000_000_000).unwrap_or(0)
    }

    /// Milliseconds since a time in Unix nanoseconds.
    fn age_ms(self, then: i128) -> u64 {
        u64::try_from((self.wall - then) / 1_000_000).unwrap_or(0)
    }
}

/// The log files of this machine.
pub struct LogTailer {
    files: OpenFiles,
    watch: Watch,
    started: Instant,
}

impl LogTailer {
    /// Opens roots and positions; to be called while the rights to do so are held. A root that is not there is waited for.
    pub fn open(options: &Options, sandbox: Arc<dyn Sandbox>) -> Result<LogTailer, LogsError> {
        let mut places: Vec<LogRoot> = options.roots.iter().map(|root| LogRoot::pods(root)).collect();
        if places.is_empty() && std::path::Path::new(PODS_ROOT).is_dir() {
            places.push(LogRoot::pods(PODS_ROOT.as_ref()));
        }
        for (name, pattern) in &options.files {
            let bad = |why: String| LogsError::Files { name: name.clone(), why };
            if name.is_empty() || name == "pods" || name.len() > NAME_BYTES_MAX {
                return Err(bad(format!("a name has 1 to {NAME_BYTES_MAX} characters and is not \"pods\"")));
            }
            places.push(LogRoot::files(name, Glob::parse(pattern).map_err(bad)?));
        }
        if places.is_empty() {
            return Err(LogsError::Nothing);
        }
        for place in &mut places {
            if let Err(e) = place.open() {
                tracing::warn!(root = %place.path().display(), error = %e, "a log root cannot be opened; waiting for it");
            }
        }
        let (positions, warning) = Positions::load(&options.state, wall_ns_now_s());
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        let files = OpenFiles::new(places, positions, Decompressor::new(sandbox), files_max());
        Ok(LogTailer { files, watch: Watch::new(), started: Instant::now() })
    }

    /// Reads until the sink signals the stop. Unacknowledged bytes are read again by the next start.
    pub fn run(mut self, sink: &impl LogSink) {
        let mut pace = Timers::default();
        let mut changes = Changes::default();
        while !sink.stopping() {
            self.watch.read(&self.files.places, &mut changes);
            let busy = self.round(sink, &mut changes, &mut pace);
            self.wait(sink, &changes, busy);
        }
        self.files.apply_acks(sink);
        if let Err(e) = self.files.positions.save() {
            tracing::error!(error = %e, "positions cannot be written; the last second is read again by the next start");
        }
    }

    /// One round. True: there is more to do immediately.
    fn round(&mut self, sink: &impl LogSink, changes: &mut Changes, pace: &mut Timers) -> bool {
        let now = self.now();
        self.files.apply_acks(sink);
        if pace.look.due(now, LOOK_EVERY_MS) {
            pace.look.done(now);
            changes.has_names |= self.open_roots();
            self.files.poll_all(sink, now);
            self.status(sink);
        }
        if pace.walk.due(now, if changes.has_names { WALK_PACE_MS } else { WALK_EVERY_MS }) {
            self.open_roots();
            let mut scanned = find::scan(&self.files.places);
            changes.has_names = self.watch.set(&self.files.places, std::mem::take(&mut scanned.dirs));
            self.files.apply_scan(scanned, sink, now);
            pace.walk.took(now, self.now());
        }
        if !changes.written.is_empty() && pace.written.due(now, LOOK_PACE_MS) {
            pace.written.done(now);
            changes.written.drain().for_each(|name| self.files.written(&name, sink, now));
        }
        let busy = self.files.advance(sink, now);
        changes.has_names |= self.files.wants_scan();
        if self.files.positions.is_dirty() && pace.save.due(now, SAVE_EVERY_MS) {
            let begun = self.now();
            if let Err(e) = self.files.positions.save() {
                tracing::error!(error = %e, "positions cannot be written; files are read again from the last ones after a restart");
            }
            pace.save.took(begun, self.now());
        }
        busy
    }

    /// Looks all roots up again: a folder may be created, replaced or mounted over at any time. True: one has changed.
    fn open_roots(&mut self) -> bool {
        self.files.places.iter_mut().fold(false, |changed, place| changed | place.open().unwrap_or(false))
    }

    fn status(&self, sink: &impl LogSink) {
        let counts = |counts: &Counts| -> Vec<Count> {
            counts.iter().map(|(name, value)| Count { name: (*name).to_owned(), value: *value }).collect()
        };
        let (files, refused) = (&self.files, self.watch.refused);
        sink.status(&mut |status| {
            status.log.read = files.read_bytes;
            status.log.files_open = files.len() as u64;
            status.log.files_known = files.positions.len() as u64;
            // The profiler keeps its own in the same list.
            status.files_refused.retain(|c| c.name.starts_with("executable_"));
            status.files_refused.extend(counts(&files.refused));
            status.log_dropped = counts(&files.dropped);
            if refused > 0 {
                status.log_dropped.push(Count { name: "watches_refused".to_owned(), value: refused });
            }
        });
    }

    /// Sleeps until an event or an acknowledgement arrives, or a timer is due.
    fn wait(&self, sink: &impl LogSink, changes: &Changes, busy: bool) {
        let mut fds = vec![PollFd::new(sink.stop_fd(), PollFlags::POLLIN)];
        if self.files.has_unacked() {
            fds.push(PollFd::new(sink.durable_fd(), PollFlags::POLLIN));
        }
        fds.extend(self.files.pipes().map(|pipe| PollFd::new(pipe, PollFlags::POLLIN)));
        let pending = changes.has_names || !changes.written.is_empty();
        if let Some(fd) = self.watch.fd().filter(|_| !pending) {
            fds.push(PollFd::new(fd, PollFlags::POLLIN));
        }
        let ms = match (busy, pending || self.files.is_waiting()) {
            (true, _) => 0,
            (false, true) => LOOK_PACE_MS,
            (false, false) => LOOK_EVERY_MS,
        };
        let timeout = PollTimeout::try_from(Duration::from_millis(ms)).unwrap_or(PollTimeout::ZERO);
        // An interrupted wait only causes an extra round.
        let _ = poll(&mut fds, timeout);
    }

    fn now(&self) -> Now {
        let mono = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        // Monotonic time begins above zero, so that "never" is not "just now".
        Now { mono: mono + WALK_EVERY_MS, wall: wall_ns() }
    }
}

/// Longest name of a set of plain files. Unit: bytes.
const NAME_BYTES_MAX: usize = 63;

/// When things were last done.
#[derive(Default)]
struct Timers {
    walk: LastRun,
    look: LastRun,
    save: LastRun,
    written: LastRun,
}

/// Monotonic milliseconds.
#[derive(Default)]
struct LastRun {
    at: u64,
    /// The least time until the next run.
    rest: u64,
}

impl LastRun {
    fn due(&self, now: Now, every: u64) -> bool {
        now.mono.saturating_sub(self.at) >= every.max(self.rest)
    }

    fn done(&mut self, now: Now) {
        self.at = now.mono;
    }

    fn took(&mut self, begun: Now, ended: Now) {
        (self.at, self.rest) = (begun.mono, ((ended.mono - begun.mono) * UPKEEP_ONE_IN).min(WALK_EVERY_MS));
    }
}

fn wall_ns() -> i128 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as i128)
}

fn wall_ns_now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs())
}

/// Files that may be held open: as many as the system allows, up to our own limit.
fn files_max() -> usize {
    let wanted = FILES_MAX as u64 + OTHER_FILES;
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return FILES_MAX };
    let limit = soft.max(wanted.min(hard));
    if limit > soft && setrlimit(Resource::RLIMIT_NOFILE, limit, hard).is_err() {
        return soft.saturating_sub(OTHER_FILES) as usize;
    }
    limit.saturating_sub(OTHER_FILES) as usize
}

/// For tests of races: opens one path beneath a root `times` times as the reader does. Returns how often it was opened and how often refused. Panics
/// if another file than the expected one was opened.
#[doc(hidden)]
pub fn race_open(root: &std::path::Path, path: &[u8], times: u32) -> (u32, u32) {
    let Ok(root) = safe_open::Root::open(root) else { return (0, 0) };
    let (mut opened, mut refused) = (0, 0);
    for i in 0..times {
        // Half of the attempts skip the first check, as if the file had been swapped after it.
        let attempt = if i % 2 == 0 { root.open_file(path, true) } else { root.open_checked(path, true) };
        match attempt {
            safe_open::OpenResult::Open(file, _) => {
                let mut text = String::new();
                let read = std::io::Read::read_to_string(&mut &file, &mut text);
                assert!(read.is_ok() && (text.is_empty() || text == "honest\n"), "{text:?}");
                opened += 1;
            }
            safe_open::OpenResult::Refused(_) => refused += 1,
            safe_open::OpenResult::Gone => {}
        }
    }
    (opened, refused)
}
