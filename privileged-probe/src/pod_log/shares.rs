//! Keeps a file system that stops responding from blocking the log reader.
//!
//! A call on a local disk is made directly. A call on any other file system (a share) is made by a worker thread, and
//! the reader waits at most [`PATIENCE`] for it. After that the share counts as hung: its calls fail at once with
//! `TimedOut` until the worker returns, so each hung share occupies one worker. The workers start before the seccomp
//! filter, which forbids new threads. While all [`WORKERS`] are occupied, the other shares count as hung too.

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(2);
const WORKERS: usize = 8;
/// The file systems that do not depend on a server or on another process.
const LOCAL: [&str; 13] = [
    "ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs", "devtmpfs", "ramfs", "rootfs",
    "overlay",
];

type Job = Box<dyn FnOnce() + Send>;

/// Returns whether a call failed because its share does not respond. It is worth repeating later.
pub(super) fn is_hang(error: &io::Error) -> bool {
    error.kind() == ErrorKind::TimedOut
}

fn hang_error() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "the file system does not respond")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
struct Share {
    jobs: mpsc::Sender<Job>,
    health: Mutex<Health>,
}

#[derive(Debug)]
enum Health {
    Responding,
    /// A call has timed out. The files that are dropped meanwhile are closed once it returns.
    Hung {
        files_to_close: Vec<Arc<File>>,
    },
}

impl Share {
    /// Runs on a worker, and passes the result of a call to the reader if that still waits for it.
    fn finish_call<T>(&self, result: T, reply: &mpsc::Sender<T>) {
        // The lock makes the worker and the reader agree on whether the result came in time.
        let health = lock(&self.health);
        if matches!(*health, Health::Responding) {
            let _ = reply.send(result);
        } else {
            // The reader has given up on this call, whose return shows that the share responds again.
            drop(health);
            drop(result);
            self.recover();
        }
    }

    /// Runs on the reader, and waits for the result of a call. If that is late, it marks the share as hung.
    fn wait_for_result<T>(&self, replies: &mpsc::Receiver<T>) -> io::Result<T> {
        if let Ok(result) = replies.recv_timeout(PATIENCE) {
            return Ok(result);
        }

        // The result may have arrived between the timeout and this lock.
        let mut health = lock(&self.health);
        if let Ok(result) = replies.try_recv() {
            return Ok(result);
        }
        *health = Health::Hung { files_to_close: Vec::new() };
        Err(hang_error())
    }

    /// Closes the files that were given up during a hang, and ends it.
    fn recover(&self) {
        loop {
            let mut health = lock(&self.health);
            let Health::Hung { files_to_close } = &mut *health else { return };
            let Some(file) = files_to_close.pop() else {
                *health = Health::Responding;
                return;
            };
            // Closing may block again, and the reader must not wait for the lock meanwhile.
            drop(health);
            drop(file);
        }
    }
}

/// The way to call one file system. The default is that of a local disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Access(Option<Arc<Share>>);

impl Access {
    pub(super) fn is_hung(&self) -> bool {
        self.0.as_ref().is_some_and(|share| matches!(*lock(&share.health), Health::Hung { .. }))
    }

    /// Makes a call that may block. Fails only if the share hangs; the call may then still be made later.
    pub(super) fn run<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let Some(share) = &self.0 else { return Ok(call()) };
        if self.is_hung() {
            return Err(hang_error());
        }

        let (reply, replies) = mpsc::channel();
        let worker_share = share.clone();
        let job: Job = Box::new(move || worker_share.finish_call(call(), &reply));
        share.jobs.send(job).map_err(|_| hang_error())?;
        share.wait_for_result(&replies)
    }
}

/// An open file whose calls go through an [`Access`]. That includes closing it, which waits for a FUSE server.
#[derive(Debug)]
pub(super) struct GuardedFile {
    /// It is `None` only while it is dropped.
    file: Option<Arc<File>>,
    access: Access,
}

impl GuardedFile {
    pub(super) fn new(file: File, access: Access) -> GuardedFile {
        GuardedFile { file: Some(Arc::new(file)), access }
    }

    pub(super) fn is_hung(&self) -> bool {
        self.access.is_hung()
    }

    /// Returns the descriptor, in order to pass it to another process.
    pub(super) fn descriptor(&self) -> io::Result<&Arc<File>> {
        match &self.file {
            Some(file) if !self.is_hung() => Ok(file),
            _ => Err(ErrorKind::TimedOut.into()),
        }
    }

    pub(super) fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = self.descriptor()?.clone();
        self.access.run(move || call(&file))?
    }
}

impl Drop for GuardedFile {
    fn drop(&mut self) {
        let Some(file) = self.file.take() else { return };
        let Some(share) = &self.access.0 else {
            // A file on a local disk is closed directly.
            drop(file);
            return;
        };
        if let Health::Hung { files_to_close } = &mut *lock(&share.health) {
            files_to_close.push(file);
            return;
        }
        // After a timeout the worker still closes the file.
        let _ = self.access.run(move || drop(file));
    }
}

/// The mounted shares.
#[derive(Debug)]
pub(super) struct Shares {
    jobs: mpsc::Sender<Job>,
    /// `/proc/self/mountinfo`. Without it, all file systems count as local.
    table: Option<File>,
    /// The mount ID and the access of each share, by mount point.
    mounts: Mutex<HashMap<PathBuf, (Vec<u8>, Access)>>,
}

impl Shares {
    /// Starts the workers. They inherit the caller's capabilities, and end when the last [`Access`] is dropped.
    pub(super) fn start() -> io::Result<Arc<Shares>> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..WORKERS {
            let queue = queue.clone();
            let work = move || {
                for job in std::iter::from_fn(|| lock(&queue).recv().ok()) {
                    job();
                }
            };
            std::thread::Builder::new().name("shares".into()).spawn(work)?;
        }
        let shares = Shares { jobs, table: File::open("/proc/self/mountinfo").ok(), mounts: Mutex::default() };
        shares.read_table();
        Ok(Arc::new(shares))
    }

    /// Returns an access that belongs to no mount, for a path that may lead anywhere.
    pub(super) fn new_access(&self) -> Access {
        Access(Some(Arc::new(Share { jobs: self.jobs.clone(), health: Mutex::new(Health::Responding) })))
    }

    /// Returns the access of the innermost share on an absolute path without symlinks, if there is one.
    pub(super) fn of(&self, path: &Path) -> Option<Access> {
        let mounts = lock(&self.mounts);
        path.ancestors().find_map(|dir| mounts.get(dir)).map(|(_, access)| access.clone())
    }

    /// Reads the mount table again if the kernel reports a change, and returns whether it has.
    pub(super) fn refresh(&self) -> bool {
        let Some(table) = &self.table else { return false };
        let ready = poll(&mut [PollFd::new(table.as_fd(), PollFlags::POLLPRI)], PollTimeout::ZERO);

        let has_changed = ready.is_ok_and(|ready| ready > 0);
        if has_changed {
            self.read_table();
        }
        has_changed
    }

    fn read_table(&self) {
        let Some(mut table) = self.table.as_ref() else { return };
        let mut text = Vec::new();
        if table.rewind().and_then(|()| table.read_to_end(&mut text)).is_err() {
            return;
        }
        let mut mounts = lock(&self.mounts);
        let before = std::mem::take(&mut *mounts);
        for (id, path) in text.split(|b| *b == b'\n').filter_map(share_in) {
            // An unchanged mount keeps its access, so that a hang is not forgotten.
            let known = before.get(&path).filter(|(known_id, _)| known_id == id).cloned();
            mounts.insert(path, known.unwrap_or_else(|| (id.to_vec(), self.new_access())));
        }
    }
}

/// Returns the mount ID and the mount point in a line of the mount table, unless its file system is local.
fn share_in(line: &[u8]) -> Option<(&[u8], PathBuf)> {
    // A line is `ID PARENT DEVICE ROOT MOUNT_POINT OPTIONS... - TYPE ...`.
    let mut fields = line.split(|b| *b == b' ');
    let id = fields.next()?;
    let mut escaped = fields.nth(3)?;
    let kind = fields.skip_while(|field| *field != b"-").nth(1)?;
    if LOCAL.iter().any(|local| local.as_bytes() == kind) {
        return None;
    }

    // The kernel writes some bytes of a path as a backslash and three octal digits.
    let mut path = Vec::new();
    loop {
        let (byte, rest) = match escaped {
            [b'\\', high @ b'0'..=b'3', middle, low, rest @ ..] => {
                (((high & 3) << 6) | ((middle & 7) << 3) | (low & 7), rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return Some((id, OsString::from_vec(path).into())),
        };
        path.push(byte);
        escaped = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_system_that_is_not_local_is_a_share() {
        let share = share_in(br"61 25 0:52 / /mnt/team\040logs rw shared:3 - nfs4 files:/logs rw,hard");
        assert_eq!(share, Some((&b"61"[..], "/mnt/team logs".into())));
        assert_eq!(share_in(b"25 1 254:0 / / rw - ext4 /dev/vda rw"), None);
        assert_eq!(share_in(b""), None);
    }
}
