//! Reads the small files beside the WALs, which a gateway could do without, but must not overwrite unread.
//!
//! A missing file is no error. A failed read is repeated for as long as a bad sector of a WAL ([`GIVE_UP_AFTER`]). Only
//! then is it logged as an error and the file taken for missing, so that one bad sector cannot prevent every start.

use std::io;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use wal::{GIVE_UP_AFTER, if_present, may_be_temporary};

/// The pause after a failed read of the disk.
pub const READ_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Logs a failed read, and returns whether to try again after [`READ_RETRY_DELAY`].
fn should_retry(what: &str, error: &io::Error, waited: Duration) -> bool {
    if waited >= GIVE_UP_AFTER || !may_be_temporary(error) {
        tracing::error!(%error, "cannot read {what}; continuing without it");
        return false;
    }
    if waited.is_zero() {
        tracing::warn!(%error, "cannot read {what}; waiting for the disk");
    }
    true
}

/// Returns the result of `read`, or `None` if the file is missing or has been given up. It blocks, so it is for a
/// start.
pub fn read_at_start<T>(what: &str, read: impl Fn() -> io::Result<T>) -> Option<T> {
    let mut waited = Duration::ZERO;
    loop {
        match if_present(read()) {
            Ok(found) => return found,
            Err(error) if should_retry(what, &error, waited) => telemetry::clock::sleep(READ_RETRY_DELAY),
            Err(_) => return None,
        }
        waited += READ_RETRY_DELAY;
    }
}

/// Like [`read_at_start`], for a file of the file system.
pub fn read_file_at_start(path: &Path) -> Option<Vec<u8>> {
    read_at_start(&path.display().to_string(), || std::fs::read(path))
}

/// The result of [`wait_until_readable`].
pub enum Awaited<T> {
    Read(T),
    GivenUp,
    Stopped,
}

/// Like [`read_at_start`], for a component that can be stopped. `report` gets each error after which it waits.
pub async fn wait_until_readable<T>(
    what: &str,
    stop: &CancellationToken,
    read: impl Fn() -> io::Result<T>,
    report: impl Fn(&io::Error),
) -> Awaited<T> {
    let mut waited = Duration::ZERO;
    loop {
        match read() {
            Ok(found) => return Awaited::Read(found),
            Err(error) if should_retry(what, &error, waited) => report(&error),
            Err(_) => return Awaited::GivenUp,
        }
        if stop.run_until_cancelled(tokio::time::sleep(READ_RETRY_DELAY)).await.is_none() {
            return Awaited::Stopped;
        }
        waited += READ_RETRY_DELAY;
    }
}

/// Fails if any file of a directory cannot be read.
pub fn check_files(disk: &dyn wal::Disk) -> io::Result<()> {
    for name in disk.list()? {
        if_present(disk.read_file(&name))?;
    }
    Ok(())
}
