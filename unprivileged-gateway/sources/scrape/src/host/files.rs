//! Reads small files of `/proc` and `/sys` whole, with a size limit, and classifies failures.

use config::HostMetrics;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The maximum size of a file. `/proc/stat` of a machine with many interrupts has several hundred KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;
const FILE_BYTES_USUAL: usize = 4 << 10;
/// The maximum number of entries of a directory that are looked at.
const ENTRIES_MAX: usize = 4_096;

/// The places at which the host's file systems are mounted.
#[derive(Clone, Debug)]
pub(super) struct Root {
    proc: PathBuf,
    pub(super) sys: PathBuf,
    pub(super) root: PathBuf,
}

/// The reason why a collector failed. It is a label value, so the set is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The file does not exist, because the kernel was built without it.
    Missing,
    /// The gateway's user may not read the file.
    Denied,
    /// Reading failed for another reason.
    Failed,
    /// The content does not match the kernel's documentation.
    Malformed,
    TooLarge,
    /// Something did not respond in time, such as a dead network mount.
    Stuck,
}

impl Reason {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Reason::Missing => "missing",
            Reason::Denied => "denied",
            Reason::Failed => "failed",
            Reason::Malformed => "malformed",
            Reason::TooLarge => "too_large",
            Reason::Stuck => "stuck",
        }
    }
}

/// The error of a collector.
#[derive(Debug)]
pub(crate) struct HostReadError {
    pub(super) what: String,
    pub(super) reason: Reason,
    pub(super) detail: String,
}

impl fmt::Display for HostReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot read {} ({}): {}", self.what, self.reason.name(), self.detail)
    }
}

impl Root {
    pub(super) fn of(settings: &HostMetrics) -> Root {
        Root { proc: settings.proc.clone(), sys: settings.sys.clone(), root: settings.root.clone() }
    }

    /// Reads `/proc/NAME`.
    pub(super) fn read(&self, name: &str) -> Result<String, HostReadError> {
        read_file(&self.proc.join(name))
    }
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> HostReadError {
    let reason = match error.kind() {
        io::ErrorKind::NotFound => Reason::Missing,
        io::ErrorKind::PermissionDenied => Reason::Denied,
        io::ErrorKind::TimedOut => Reason::Stuck,
        _ => Reason::Failed,
    };
    HostReadError { what: path.display().to_string(), reason, detail: error.to_string() }
}

/// Reads a file whole, and replaces invalid UTF-8.
pub(crate) fn read_file(path: &Path) -> Result<String, HostReadError> {
    let mut bytes = Vec::with_capacity(FILE_BYTES_USUAL);
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| unreadable(path, &error))? as u64 > FILE_BYTES_MAX {
        let detail = format!("the file is larger than {FILE_BYTES_MAX} bytes");
        return Err(HostReadError { what: path.display().to_string(), reason: Reason::TooLarge, detail });
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the paths in a directory, in the order of their names.
pub(super) fn entries(directory: &Path) -> Result<Vec<PathBuf>, HostReadError> {
    let listed = std::fs::read_dir(directory).map_err(|error| unreadable(directory, &error))?;
    let sorted: BTreeSet<PathBuf> = listed.flatten().take(ENTRIES_MAX).map(|entry| entry.path()).collect();
    Ok(sorted.into_iter().collect())
}

/// Builds the error for a file that a collector cannot parse.
pub(super) fn malformed(file: &str, expected: &str) -> HostReadError {
    HostReadError { what: format!("/proc/{file}"), reason: Reason::Malformed, detail: format!("expected {expected}") }
}

pub(crate) fn number(text: &str) -> Option<f64> {
    text.parse().ok()
}
