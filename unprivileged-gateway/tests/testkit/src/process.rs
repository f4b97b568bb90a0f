//! A child process that does not outlive its test.

use crate::{Check, eventually};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

const LOG_TAIL_BYTES: usize = 4_000;
/// The words with which a gateway logs that it has lost the outcome of records.
const UNACCOUNTED: &str = "records have no outcome";

/// A child process that is killed when dropped. If the test fails, the end of its log is printed.
pub struct Process {
    pub child: Child,
    log: Option<PathBuf>,
}

impl Process {
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        Ok(Process { child: command.spawn()?, log: None })
    }

    /// Starts a process that appends its output to `log`. Panics if it cannot be started.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> Process {
        let file = || File::options().create(true).append(true).open(log).expect("open the log file");
        let child = command.stdin(Stdio::null()).stdout(file()).stderr(file()).spawn();
        Process { child: child.unwrap_or_else(|e| panic!("{command:?}: {e}")), log: Some(log.to_owned()) }
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("poll the child process")
    }

    /// Like [`eventually`], but fails immediately if the process exits.
    #[track_caller]
    pub fn wait_until<C: Check>(&mut self, what: &str, limit: Duration, mut check: impl FnMut() -> C) -> C::Value {
        eventually(what, limit, || {
            assert_eq!(self.exit_status(), None, "the process exited during the wait for: {what}");
            check()
        })
    }

    #[track_caller]
    pub fn wait_exit(&mut self, limit: Duration) -> ExitStatus {
        eventually("the process exits", limit, || self.exit_status())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let Some(log) = &self.log else { return };
        let bytes = fs::read(log).unwrap_or_default();
        if std::thread::panicking() {
            let tail = String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(LOG_TAIL_BYTES)..]);
            return eprintln!("--- the end of {}:\n{tail}", log.display());
        }
        // Every test that runs a gateway fails if its counter `unaccounted` has risen, even if it was killed later.
        let text = String::from_utf8_lossy(&bytes);
        if let Some(line) = text.lines().find(|line| line.contains(UNACCOUNTED)) {
            panic!("{}: {line}", log.display());
        }
    }
}
