//! The exit codes of all commands.

use std::process::ExitCode;

/// The exit codes, which are part of the public interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded, or the gateway shut down cleanly.
    Success = 0,
    /// The command failed at run time.
    Failed = 1,
    /// The command line is invalid.
    Usage = 2,
    /// Parts of the input could not be converted.
    IncompleteConversion = 4,
    /// A port, peer or backend is not available.
    Unavailable = 69,
    Storage = 74,
    /// The process should be restarted.
    TemporaryFailure = 75,
    /// A privilege is missing.
    Privilege = 77,
    Config = 78,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}
