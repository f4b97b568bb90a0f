#![forbid(unsafe_code)]
//! Helpers that the tests of all crates share: polling, SKIP lines, free ports and child processes.
//!
//! The crate depends on no other crate of the workspace, so every layer can use it. The feature `tokio` adds
//! `eventually_async`.

mod poll;
mod ports;
mod process;

pub use poll::*;
pub use ports::{free_address, free_port, local};
pub use process::Process;

use std::io::Write;

/// Prints why a test, or a part of it, does not run. `make test` then does not count that test as passed, and CI
/// fails unless `.ci/allowed-skips.toml` lists the name.
pub fn skip(name: &str, reason: &str) {
    print_line(&format!("SKIP {name}: {}", reason.replace('\n', " ")));
}

/// Prints a line that bypasses libtest's capture, so it is visible without --nocapture.
pub fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout().lock(), "\n{line}");
}

pub fn rounds(variable: &str, default: u32) -> u32 {
    std::env::var(variable).ok().and_then(|v| v.parse().ok()).unwrap_or(default)
}

/// Returns the current time in Unix milliseconds.
pub fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("the clock should be after 1970").as_millis() as u64
}
