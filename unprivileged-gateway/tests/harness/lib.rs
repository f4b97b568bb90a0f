#![forbid(unsafe_code)]
//! The harness of the end-to-end tests. It starts gateways, recording sinks and loads, and verifies the results.
//!
//! Each test has its own directory, ports and configuration. The harness does not build the binary, so run `cargo build
//! -p gateway` first or set `BULKHEAD_BIN_DIR`.

pub mod dns;
pub mod gateway;
pub mod http;
pub mod load;
pub mod probe;
pub mod prometheus;
pub mod stand_in;
pub mod tool;
pub mod udp;

pub use testkit::*;

use std::path::{Path, PathBuf};

/// Returns the path of a binary in `BULKHEAD_BIN_DIR`, or else in this test's build directory.
pub fn binary(name: &str) -> PathBuf {
    let dir = match std::env::var_os("BULKHEAD_BIN_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => {
            let this = std::env::current_exe().expect("find the test binary");
            let build = this.ancestors().find(|directory| directory.ends_with("build"));
            build.and_then(Path::parent).expect("the test binary should be below target/PROFILE/build").to_owned()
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

/// Works like `assert!`, for a condition that holds only while no other scenario uses the CPUs.
#[macro_export]
macro_rules! assert_timely {
    ($($arguments:tt)*) => {
        if $crate::is_alone() {
            assert!($($arguments)*);
        } else {
            $crate::skip("limits on response times", "they need an idle machine; `make test-all` checks them");
        }
    };
}
