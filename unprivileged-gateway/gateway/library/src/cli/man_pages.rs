//! Generates manual pages and shell completions from the definition of the command line.

use super::{Cli, Exit};
use clap::CommandFactory;
use std::io::{self, Write};
use std::path::Path;

/// Writes `gateway.1` and one manual page per command to `dir`, which is created if necessary.
pub fn man(dir: &Path, err: &mut dyn Write) -> io::Result<Exit> {
    let written = std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(super::help::without_rare_variables(Cli::command()), dir));
    match written {
        Ok(()) => Ok(Exit::Success),
        Err(e) => {
            writeln!(err, "error: cannot write the manual pages to {}: {e}", dir.display())?;
            Ok(Exit::Failed)
        }
    }
}

pub fn completions(shell: clap_complete::Shell, out: &mut dyn Write) -> io::Result<Exit> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "gateway", &mut text);
    out.write_all(&text)?;
    Ok(Exit::Success)
}
