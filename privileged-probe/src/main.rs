//! The `probe` binary, which parses the command line and runs the chosen command.

use clap::Parser;
use probe::cli::{Cli, Command, Prepare};
use probe::{config, doctor, lifecycle, prepare};
use std::process::ExitCode;

const EXIT_CONFIG: u8 = 78;
const EXIT_PRIVILEGE: u8 = 77;

fn prepare(args: &Prepare) -> ExitCode {
    match prepare::run(args, &mut |line| println!("{line}")) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("probe: {e}");
            ExitCode::from(EXIT_PRIVILEGE)
        }
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let (flags, report) = match cli.command {
        None => (cli.flags, None),
        Some(Command::Run(flags)) => (flags, None),
        Some(Command::Doctor { json, flags }) => (flags, Some(json)),
        Some(Command::Prepare(args)) => return prepare(&args),
    };
    let options = match config::load(&flags) {
        Ok(options) => options,
        Err(e) => {
            eprintln!("probe: {e}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    match report {
        None => lifecycle::run(&options, flags.log_format),
        Some(json) => {
            for warning in &options.warnings {
                eprintln!("warning: {warning}");
            }
            let rows = doctor::examine(&options);
            if json {
                println!("{}", serde_json::to_string(&rows).unwrap_or_default());
            } else {
                print!("{}", doctor::table(&rows));
            }
            ExitCode::from(u8::from(rows.iter().any(|r| !r.ok)))
        }
    }
}
