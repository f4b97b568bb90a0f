//! Accesses the files that a configuration names, without waiting for one that does not respond.
//!
//! A file on a network share, or a pipe, can block a read for ever, and the kernel offers no timeout for that. The
//! access therefore runs on a worker thread. If it exceeds [`DEADLINE`], that thread is left behind, and later accesses
//! to the same file fail immediately until it returns. A file that has been replaced is read again.
//!
//! Limitation: the first access to such a file blocks its caller until the deadline.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(3);
/// A path whose metadata does not respond is retried after this time, because it may have been mounted again.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The maximum number of threads that are left behind for one path.
const BLOCKED_MAX: usize = 16;

type Job = Box<dyn FnOnce() + Send>;

/// An access that is in progress.
struct Access {
    path: PathBuf,
    begun: Instant,
    /// The device and the inode of the file, once they are known.
    file: OnceLock<(u64, u64)>,
}

struct Workers {
    idle: Vec<Sender<Job>>,
    /// The accesses that have exceeded the deadline. Their workers own them, so they vanish when they return.
    blocked: Vec<Weak<Access>>,
}

fn workers() -> MutexGuard<'static, Workers> {
    static WORKERS: Mutex<Workers> = Mutex::new(Workers { idle: Vec::new(), blocked: Vec::new() });
    WORKERS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn blocked_on(path: &Path) -> Vec<Arc<Access>> {
    let mut workers = workers();
    workers.blocked.retain(|access| access.strong_count() > 0);
    workers.blocked.iter().filter_map(Weak::upgrade).filter(|access| access.path == path).collect()
}

fn not_responding() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("it has not responded within {} s", DEADLINE.as_secs()))
}

/// Calls `operation` with `path`. Fails with `TimedOut` if the file does not respond.
pub fn access<T: Send + 'static>(
    path: &Path,
    operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (reply, result) = mpsc::sync_channel(1);
    let access = begin(path)?;
    let pending = Arc::downgrade(&access);
    let worker = run(Box::new(move || {
        // The caller may have given up.
        let _ = reply.send(identify(&access).and_then(|()| operation(&access.path)));
    }))?;
    match result.recv_timeout(DEADLINE) {
        Ok(result) => {
            workers().idle.push(worker);
            result
        }
        Err(_) => {
            workers().blocked.push(pending);
            Err(not_responding())
        }
    }
}

/// Returns the paths of the entries of a directory that `is_wanted` selects, up to `max`.
pub fn list(
    directory: &Path,
    max: usize,
    is_wanted: impl Fn(&Path) -> bool + Send + 'static,
) -> io::Result<Vec<PathBuf>> {
    access(directory, move |directory| {
        let paths = std::fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
        paths.filter(|path| path.as_deref().map_or(true, &is_wanted)).take(max).collect()
    })
}

fn begin(path: &Path) -> io::Result<Arc<Access>> {
    let blocked = blocked_on(path);
    let has_no_metadata = |access: &Arc<Access>| access.file.get().is_none() && access.begun.elapsed() < RETRY_AFTER;
    if blocked.len() >= BLOCKED_MAX || blocked.iter().any(has_no_metadata) {
        return Err(not_responding());
    }
    Ok(Arc::new(Access { path: path.to_owned(), begun: Instant::now(), file: OnceLock::new() }))
}

/// Finds the file that the path names now. Fails if an earlier access to that file is still blocked.
fn identify(access: &Access) -> io::Result<()> {
    let metadata = std::fs::metadata(&access.path)?;
    let file = (metadata.dev(), metadata.ino());
    let is_blocked = blocked_on(&access.path).iter().any(|earlier| earlier.file.get() == Some(&file));
    access.file.get_or_init(|| file);
    if is_blocked { Err(not_responding()) } else { Ok(()) }
}

/// Gives a job to an idle worker or to a new one, and returns that worker. It ends when the result is dropped.
fn run(job: Job) -> io::Result<Sender<Job>> {
    let idle = workers().idle.pop();
    let worker = idle.map_or_else(spawn_worker, Ok)?;
    worker.send(job).map_err(|_| io::Error::other("the thread that reads files has ended"))?;
    Ok(worker)
}

fn spawn_worker() -> io::Result<Sender<Job>> {
    let (worker, jobs) = mpsc::channel::<Job>();
    std::thread::Builder::new().name("files".into()).spawn(move || {
        for job in jobs {
            job();
        }
    })?;
    Ok(worker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_blocks_is_given_up_and_its_replacement_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, "old").unwrap();
        let (release, released) = mpsc::channel::<()>();
        let blocked = access(&path, move |_| Ok(released.recv()));
        assert_eq!(blocked.unwrap_err().kind(), io::ErrorKind::TimedOut);
        let read = || access(&path, |path| std::fs::read_to_string(path));
        assert_eq!(read().unwrap_err().kind(), io::ErrorKind::TimedOut, "no second thread may wait for the file");

        std::fs::rename(&path, directory.path().join("kept")).unwrap();
        std::fs::write(&path, "new").unwrap();
        assert_eq!(read().unwrap(), "new");
        drop(release);
    }
}
