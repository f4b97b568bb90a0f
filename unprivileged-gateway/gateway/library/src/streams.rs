//! The standard output and error of the commands.
//!
//! Scripts act on a command's exit code, so it must not depend on whether anybody reads the output. A failed write to
//! stderr is ignored, because there is no other place to report it. A failed write to stdout is an error, unless the
//! reader has closed the pipe, as `head` does. The macros `println!` and `eprintln!` would panic in all these cases.
//!
//! Commands whose output can be endless write to `io::stdout` directly, so that a closed pipe ends them. A pipe that
//! `--output` names, or that gets a support archive, must take the whole output.

use model::visible::Escaping;
use std::fmt::Display;
use std::io::{self, Write};

/// Escapes control characters, because commands print text from senders and backends. Commands that write YAML, pprof
/// or full-screen output do their own escaping.
pub(crate) fn stdout() -> impl Write {
    Escaping(unescaped_stdout())
}

pub(crate) fn unescaped_stdout() -> impl Write {
    Discarding { stream: io::stdout(), is_ignored: is_closed_pipe }
}

pub(crate) fn stderr() -> impl Write {
    Escaping(Discarding { stream: io::stderr(), is_ignored: |_| true })
}

/// Writes a line to stderr.
pub(crate) fn report(line: impl Display) {
    let _ = writeln!(stderr(), "{line}");
}

/// Flushes the output of a command that has ended. A closed pipe is no error, so that the command's result stands.
pub(crate) fn flush(out: &mut dyn Write) -> io::Result<()> {
    Discarding { stream: out, is_ignored: is_closed_pipe }.flush()
}

fn is_closed_pipe(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}

/// Discards the text of a write that fails with an ignored error, so that the command runs to its end.
struct Discarding<W> {
    stream: W,
    is_ignored: fn(&io::Error) -> bool,
}

impl<W: Write> Write for Discarding<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        match self.stream.write_all(text) {
            Err(error) if !(self.is_ignored)(&error) => Err(error),
            _ => Ok(text.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.stream.flush() {
            Err(error) if !(self.is_ignored)(&error) => Err(error),
            _ => Ok(()),
        }
    }
}
