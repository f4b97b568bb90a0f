#![forbid(unsafe_code)]
//! Helpers that the tests of all crates share: polling, SKIP lines, free ports and child processes.
//!
//! The crate depends on no other crate of the workspace, so every layer can use it. The feature `tokio` adds
//! `eventually_async`.

mod poll;
mod process;

pub use poll::*;
pub use process::Process;

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};

/// Prints why a test, or a part of it, does not run. `make test` collects these lines.
pub fn skip(name: &str, reason: &str) {
    print_line(&format!("SKIP {name}: {reason}"));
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

/// Returns a free port below the kernel's ephemeral range, so that no outgoing connection takes it.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = 20_000 + (std::process::id() % 500) as u16 * 24;
    let mut ports = (0..2_000).map(|_| base.wrapping_add(NEXT.fetch_add(1, Relaxed)).clamp(1_024, 32_700));
    ports.find(|port| TcpListener::bind(local(*port)).is_ok()).unwrap_or_else(|| panic!("no free port near {base}"))
}

pub fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

pub fn free_address() -> SocketAddr {
    local(free_port())
}
