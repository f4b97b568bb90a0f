//! Reads small files of `/proc` whole, with a size limit, and classifies failures.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The maximum size of a file. `/proc/stat` of a machine with many interrupts has several hundred KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The location of `/proc`.
#[derive(Clone, Debug)]
pub struct Root {
    proc: PathBuf,
}

impl Default for Root {
    fn default() -> Root {
        Root { proc: PathBuf::from("/proc") }
    }
}

/// The reason why a collector failed. It is a label value, so the set is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The file does not exist, because the kernel was built without it.
    Missing,
    /// The gateway's user may not read the file.
    Denied,
    /// Reading failed for another reason.
    Failed,
    /// The content does not match the kernel's documentation.
    Malformed,
    TooLarge,
    /// A file system did not respond in time, such as a dead network mount.
    Stuck,
}

impl Reason {
    pub const fn name(self) -> &'static str {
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
pub(super) struct HostReadError {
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
    /// Uses another directory in place of `/proc`, for tests.
    pub fn at(proc: &Path) -> Root {
        Root { proc: proc.to_owned() }
    }

    /// Reads `/proc/NAME`, and replaces invalid UTF-8.
    pub(super) fn read(&self, name: &str) -> Result<String, HostReadError> {
        let path = self.proc.join(name);
        let unread = |reason, detail: String| HostReadError { what: path.display().to_string(), reason, detail };
        let mut bytes = Vec::new();
        let read = std::fs::File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
        match read {
            Ok(_) if bytes.len() as u64 > FILE_BYTES_MAX => {
                Err(unread(Reason::TooLarge, format!("the file is larger than {FILE_BYTES_MAX} bytes")))
            }
            Ok(_) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => Err(unread(
                match error.kind() {
                    std::io::ErrorKind::NotFound => Reason::Missing,
                    std::io::ErrorKind::PermissionDenied => Reason::Denied,
                    _ => Reason::Failed,
                },
                error.to_string(),
            )),
        }
    }
}

/// Builds the error for a file that a collector cannot parse.
pub(super) fn malformed(file: &str, expected: &str) -> HostReadError {
    HostReadError { what: format!("/proc/{file}"), reason: Reason::Malformed, detail: format!("expected {expected}") }
}

pub(super) fn number(text: &str) -> Option<f64> {
    text.parse().ok()
}
