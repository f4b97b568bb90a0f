//! Generates manual pages and shell completions from the definition of the command line.

use super::{Cli, Exit};
use clap::CommandFactory;
use std::io::{self, Write};
use std::path::Path;

/// Writes `gateway.1` and a page for each verb into `folder`, which is made if it is not there.
pub fn man(folder: &Path, err: &mut dyn Write) -> io::Result<Exit> {
    let written = std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(Cli::command(), folder));
    match written {
        Ok(()) => Ok(Exit::Success),
        Err(e) => {
            writeln!(err, "error: the manual cannot be written to {}: {e}", folder.display())?;
            Ok(Exit::Failed)
        }
    }
}

/// Prints the completions for `shell`.
pub fn completions(shell: clap_complete::Shell, out: &mut dyn Write) -> io::Result<Exit> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "gateway", &mut text);
    out.write_all(&text)?;
    Ok(Exit::Success)
}
