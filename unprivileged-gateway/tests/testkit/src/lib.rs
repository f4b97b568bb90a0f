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
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const PORTS: Range<u16> = 20_000..32_700;

/// Prints why a test, or a part of it, does not run. `make test` then does not count that test as passed, and CI
/// fails unless `.ci/allowed-skips.toml` lists the name.
pub fn skip(name: &str, reason: &str) {
    print_line(&format!("SKIP {name}: {} [in {}]", reason.replace('\n', " "), test_name()));
}

/// Returns the name of the running test, which libtest gives to its thread.
pub fn test_name() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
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
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let mut ports = PORTS.map(|_| nth_port(std::process::id(), NEXT.fetch_add(1, Relaxed)));
    ports.find(|port| TcpListener::bind(local(*port)).is_ok()).unwrap_or_else(|| panic!("no free port in {PORTS:?}"))
}

/// Processes begin at different ports, and each uses the whole range before it repeats a port.
fn nth_port(pid: u32, n: usize) -> u16 {
    PORTS.start + ((pid as usize * 24 + n) % PORTS.len()) as u16
}

pub fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

pub fn free_address() -> SocketAddr {
    local(free_port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_gets_every_port_once_wherever_it_begins() {
        for pid in [0, 495, 529, 4_194_304] {
            let mut ports: Vec<u16> = (0..PORTS.len()).map(|n| nth_port(pid, n)).collect();
            ports.sort_unstable();
            assert!(ports.into_iter().eq(PORTS), "PID {pid}");
        }
    }
}
