//! Runs journalctl for one source.
//!
//! Entries are selected by boot with a match. `--boot` would not do, because it looks a boot up by its time.

use super::cursor;
use super::export::{self, Fields, Wanted};
use config::Journal;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::thread::JoinHandle;

/// The maximum number of bytes of journalctl's standard error that are logged.
const STDERR_BYTES_MAX: u64 = 2_048;
/// The maximum size of the list of boots, which has 33 bytes for each.
const BOOT_LIST_BYTES_MAX: u64 = 4 << 20;

/// The entries that are asked for.
#[derive(Clone, Copy)]
pub(super) enum Range<'a> {
    All,
    /// The entry of this cursor, and all later ones.
    From(&'a str),
    Newest(usize),
    /// The entries from this time on, in Unix seconds.
    Since(u64),
}

pub(super) struct Journalctl {
    pub(super) journal: Journal,
    /// The section of the configuration.
    pub(super) path: String,
}

impl Journalctl {
    /// Returns the IDs of all boots in the journal, in no order.
    pub(super) fn boots(&self) -> Result<Vec<String>, String> {
        self.list_boots(self.command())
    }

    /// Returns the IDs of the boots that have an entry in one of these files.
    pub(super) fn boots_in(&self, files: &[PathBuf]) -> Result<Vec<String>, String> {
        let mut command = Command::new("journalctl");
        for file in files {
            command.arg("--file").arg(file);
        }
        self.list_boots(command)
    }

    fn list_boots(&self, mut command: Command) -> Result<Vec<String>, String> {
        let (process, output) = self.spawn(command.args(["--quiet", "--field=_BOOT_ID"]))?;
        let mut boots = Vec::new();
        for line in output.take(BOOT_LIST_BYTES_MAX).split(b'\n') {
            let line = line.map_err(|error| format!("cannot read the output of journalctl: {error}"))?;
            if line.len() == 32 && line.iter().all(u8::is_ascii_hexdigit) {
                boots.push(String::from_utf8_lossy(&line).into_owned());
            }
        }
        process.wait()?;
        Ok(boots)
    }

    /// Returns the cursor of a boot's last entry, whether the source selects that or not.
    pub(super) fn last_cursor(&self, boot: &str) -> Result<Option<String>, String> {
        let mut command = self.command();
        command.args(["--output=export", "--output-fields=_BOOT_ID", "--lines=1", &format!("_BOOT_ID={boot}")]);
        let (process, mut output) = self.spawn(&mut command)?;
        let entry = export::next_entry(&mut output, &only_cursor());
        process.wait()?;
        Ok(entry.ok().map(|fields| cursor::of(&fields).to_owned()))
    }

    /// Passes the cursor of each selected entry to `visit`, until that returns false.
    pub(super) fn visit_cursors(
        &self,
        boot: Option<&str>,
        range: Range<'_>,
        mut visit: impl FnMut(&str) -> bool,
    ) -> Result<(), String> {
        let (process, mut output) = self.spawn(self.select(boot, range).arg("--output-fields=_BOOT_ID"))?;
        let wanted = only_cursor();
        while let Ok(fields) = export::next_entry(&mut output, &wanted) {
            if !visit(cursor::of(&fields)) {
                return Ok(());
            }
        }
        process.wait()
    }

    /// Starts a journalctl that prints the selected entries of a boot, and then follows it if `should_follow` is set.
    pub(super) fn entries(
        &self,
        boot: &str,
        range: Range<'_>,
        wanted: &Wanted,
        should_follow: bool,
    ) -> Result<(Process, Entries), String> {
        let mut command = self.select(Some(boot), range);
        if !wanted.has_all {
            command.arg(format!("--output-fields={}", Vec::from_iter(wanted.named.clone()).join(",")));
        }
        if should_follow {
            command.args(["--follow", "--no-tail"]);
        }
        // Without this flag, `--follow` keeps to the newest boot of a directory. Without a directory, the flag would
        // add the journals of other machines.
        if self.journal.directory.is_some() {
            command.arg("--merge");
        }
        let (process, output) = self.spawn(&mut command)?;
        Ok((process, Entries { output, wanted: wanted.clone() }))
    }

    fn command(&self) -> Command {
        let mut command = Command::new("journalctl");
        command.arg("--quiet");
        if let Some(directory) = &self.journal.directory {
            command.arg("--directory").arg(directory);
        }
        command
    }

    fn select(&self, boot: Option<&str>, range: Range<'_>) -> Command {
        let mut command = self.command();
        command.args(["--all", "--output=export"]);
        match range {
            Range::All => {}
            // `--after-cursor` skips the first matching entry in older releases, even if a changed filter makes that
            // another one than the cursor's.
            Range::From(cursor) => _ = command.arg(format!("--cursor={cursor}")),
            Range::Newest(count) => _ = command.arg(format!("--lines={count}")),
            Range::Since(seconds) => _ = command.arg(format!("--since=@{seconds}")),
        }
        command.args(self.journal.units.iter().map(|unit| format!("--unit={unit}")));

        // `+` separates alternatives, and the boot must hold for each.
        for (number, alternative) in self.journal.matches.split(|item| item == "+").enumerate() {
            if number > 0 {
                command.arg("+");
            }
            command.args(alternative).args(boot.map(|boot| format!("_BOOT_ID={boot}")));
        }
        command
    }

    fn spawn(&self, command: &mut Command) -> Result<(Process, BufReader<ChildStdout>), String> {
        let mut child = match command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
            Ok(child) => child,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(format!("journalctl was not found; install systemd's tools, or remove `{}`", self.path));
            }
            Err(error) => return Err(format!("cannot start journalctl: {error}")),
        };
        let pipes = child.stdout.take().zip(child.stderr.take());
        let mut process = Process { child, stderr: None };
        let (stdout, stderr) = pipes.ok_or("the output pipes of journalctl are missing")?;

        let thread = std::thread::Builder::new().name("journal-errors".into()).spawn(move || read_stderr(stderr));
        process.stderr = Some(thread.map_err(|error| format!("cannot start a thread: {error}"))?);
        Ok((process, BufReader::new(stdout)))
    }
}

fn only_cursor() -> Wanted {
    Wanted { named: ["__CURSOR".to_owned()].into(), has_all: false }
}

/// The output of journalctl. It ends before an entry that is truncated.
pub(super) struct Entries {
    output: BufReader<ChildStdout>,
    wanted: Wanted,
}

impl Iterator for Entries {
    type Item = Fields;

    fn next(&mut self) -> Option<Fields> {
        export::next_entry(&mut self.output, &self.wanted).ok()
    }
}

/// A running journalctl, which is killed and reaped when this is dropped.
pub(super) struct Process {
    child: Child,
    stderr: Option<JoinHandle<String>>,
}

impl Process {
    /// Waits for a journalctl whose output has ended, and returns its error if it has failed.
    pub(super) fn wait(mut self) -> Result<(), String> {
        let status = self.child.wait().map_err(|error| format!("cannot wait for journalctl: {error}"))?;
        if status.success() {
            return Ok(());
        }
        let reported = self.stderr.take().and_then(|thread| thread.join().ok()).unwrap_or_default();
        Err(format!("journalctl exited ({status}): {}{}", reported.trim(), permission_hint(&reported)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads the standard error of journalctl to its end, and returns the beginning.
fn read_stderr(mut err: ChildStderr) -> String {
    let mut text = String::new();
    let _ = err.by_ref().take(STDERR_BYTES_MAX).read_to_string(&mut text);
    // If the pipe were closed, the next warning would end journalctl with SIGPIPE.
    let _ = std::io::copy(&mut err, &mut std::io::sink());
    text
}

/// Returns advice to append to the errors of journalctl, if they show that it lacks a permission.
fn permission_hint(reported: &str) -> &'static str {
    // The first pattern matches both "Permission" and "permission".
    if reported.contains("ermission") || reported.contains("not seeing messages") {
        "; add the gateway's user to the group systemd-journal (usermod -aG systemd-journal USER) and restart the \
         gateway"
    } else {
        ""
    }
}
