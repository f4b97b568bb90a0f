#![forbid(unsafe_code)]
//! The harness of the end-to-end tests. It starts gateways, recording sinks and loads, and verifies the results.
//!
//! Each test has its own directory, ports and configuration. The harness does not build the binary, so run `cargo build
//! -p gateway` first or set `BULKHEAD_BIN_DIR`.

pub mod dns;
pub mod gateway;
pub mod http;
pub mod load;
pub mod pods;
pub mod probe;
pub mod prometheus;
pub mod rotation;
pub mod tool;
pub mod udp;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Prints why a scenario (or a part of it) does not run. `make test` collects these lines.
pub fn skip(name: &str, reason: &str) {
    print_line(&format!("SKIP {name}: {reason}"));
}

/// Prints a line that bypasses libtest's capture, so it is visible without --nocapture.
pub fn print_line(line: &str) {
    use std::io::Write;
    let _ = writeln!(std::io::stdout().lock(), "\n{line}");
}

/// Reads a number of rounds from an environment variable.
pub fn rounds(variable: &str, default: u32) -> u32 {
    std::env::var(variable).ok().and_then(|v| v.parse().ok()).unwrap_or(default)
}

/// Returns the path of a binary in `BULKHEAD_BIN_DIR`, or else in this test's build directory.
pub fn binary(name: &str) -> PathBuf {
    let dir = match std::env::var_os("BULKHEAD_BIN_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => {
            let this = std::env::current_exe().expect("find the test binary");
            this.ancestors().nth(2).expect("the test binary should be in target/PROFILE/deps").to_owned()
        }
    };
    let path = dir.join(name);
    assert!(path.exists(), "{} does not exist; run `cargo build -p {name}`, or set BULKHEAD_BIN_DIR", path.display());
    path
}

/// Returns the workspace's `target/tools`, where senders in other languages are installed.
pub fn tools() -> PathBuf {
    workspace().join("target/tools")
}

pub fn workspace() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).expect("the crate should be two levels below the workspace root").to_owned()
}

/// Returns a free port below the kernel's ephemeral range.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = 20_000 + (std::process::id() % 500) as u16 * 24;
    for _ in 0..2_000 {
        let port = base.wrapping_add(NEXT.fetch_add(1, Relaxed)).clamp(1_024, 32_700);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
    panic!("no free port near {base}");
}

/// Polls until `found` returns a value. On timeout, panics with the condition `what`.
pub fn wait_for<T>(what: &str, limit: Duration, mut found: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = found() {
            return value;
        }
        assert!(begun.elapsed() < limit, "timed out after {limit:?} waiting for: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A temporary directory on a real disk. If the test fails, it is kept and its path is printed.
pub struct Scratch(Option<tempfile::TempDir>);

impl Default for Scratch {
    fn default() -> Self {
        // Use the build directory, because /tmp may be a tmpfs, which the gateway rejects.
        let parent = workspace().join("target/e2e");
        std::fs::create_dir_all(&parent).expect("create the directory");
        Scratch(Some(
            tempfile::Builder::new().prefix("scenario-").tempdir_in(parent).expect("create a temporary directory"),
        ))
    }
}

impl Scratch {
    pub fn path(&self) -> &Path {
        self.0.as_ref().map(tempfile::TempDir::path).expect("the directory should exist until it is dropped")
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let (true, Some(dir)) = (std::thread::panicking(), self.0.take()) {
            eprintln!("keeping the test directory: {}", dir.keep().display());
        }
    }
}
