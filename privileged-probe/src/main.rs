//! The `probe` binary, which parses the command line and runs the chosen command.

// The macros panic if the write fails, which would end a service or replace its exit code.
#![deny(clippy::print_stdout, clippy::print_stderr)]

use clap::{CommandFactory, Parser};
use probe::cli::{Cli, Command, Prepare};
use probe::{config, doctor, lifecycle, prepare};
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

const EXIT_CONFIG: u8 = 78;
const EXIT_PRIVILEGE: u8 = 77;

/// Writes a line, and ignores a failure, because there is no other place to report it.
fn print_line(mut stream: impl Write, line: impl Display) {
    let _ = writeln!(stream, "{line}");
}

fn prepare(args: &Prepare) -> ExitCode {
    match prepare::run(args, &mut |line| print_line(io::stdout(), line)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            print_line(io::stderr(), format_args!("probe: {e}"));
            ExitCode::from(EXIT_PRIVILEGE)
        }
    }
}

fn man(dir: &Path) -> ExitCode {
    let mut cli = Cli::command().disable_help_subcommand(true);
    cli.build();
    for command in cli.get_subcommands().filter(|command| !command.is_hide_set()).chain([&cli]) {
        let page = clap_mangen::Man::new(command.clone()).section("8");
        if let Err(e) = std::fs::create_dir_all(dir).and_then(|()| page.generate_to(dir)) {
            print_line(io::stderr(), format_args!("probe: cannot write to {}: {e}", dir.display()));
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let (flags, report) = match cli.command {
        None => (cli.flags, None),
        Some(Command::Run(flags)) => (flags, None),
        Some(Command::Doctor { json, flags }) => (flags, Some(json)),
        Some(Command::Prepare(args)) => return prepare(&args),
        Some(Command::Man { dir }) => return man(&dir),
        Some(Command::Completions { shell }) => {
            clap_complete::generate(shell, &mut Cli::command(), "probe", &mut io::stdout());
            return ExitCode::SUCCESS;
        }
    };
    let options = match config::load(&flags) {
        Ok(options) => options,
        Err(e) => {
            print_line(io::stderr(), format_args!("probe: {e}"));
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    match report {
        None => lifecycle::run(&options, flags.log_format),
        Some(json) => {
            for warning in &options.warnings {
                print_line(io::stderr(), format_args!("warning: {warning}"));
            }
            let rows = doctor::examine(&options);
            let text =
                if json { serde_json::to_string(&rows).unwrap_or_default() + "\n" } else { doctor::table(&rows) };
            if let Err(e) = io::stdout().write_all(text.as_bytes())
                && e.kind() != io::ErrorKind::BrokenPipe
            {
                print_line(io::stderr(), format_args!("probe: cannot write the output: {e}"));
                return ExitCode::FAILURE;
            }
            ExitCode::from(u8::from(rows.iter().any(|r| !r.ok)))
        }
    }
}
