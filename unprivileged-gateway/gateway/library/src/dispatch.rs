//! Parses the command line, runs the command, and returns a documented exit code.

use crate::cli::{self, Exit, Invocation};
use crate::commands::{self, configuration, locate};
use crate::streams::{report, stderr, stdout, unescaped_stdout};
use config::{Loaded, Request, SystemEnvironment};
use std::io::{self, Write};
use std::process::ExitCode;
use telemetry::logging;

/// Runs the command of this process. `before_serving` is called only for `gateway run`, once it can write to the log.
pub fn main(before_serving: fn()) -> ExitCode {
    let invocation = match cli::parse(std::env::args_os()) {
        Ok(invocation) => invocation,
        Err(e) => return cli::print_error(&e).into(),
    };
    match invocation {
        Invocation::Run { request, log_format, log_level } => {
            if let Err(why) = logging::start(log_format.is_json(), log_level.as_deref()) {
                report(format_args!("error: {why}"));
                return Exit::Usage.into();
            }
            before_serving();
            let first_versions = crate::reload::files::versions(&request, &[]);
            match load(&request) {
                Ok(loaded) => crate::run::run(loaded, request, first_versions),
                Err(code) => code,
            }
        }
        Invocation::Check { request, offline, format } => {
            exit_code(configuration::check(&request, offline, format, &mut stdout(), &mut stderr()))
        }
        Invocation::Test { request, files, format } => {
            exit_code(commands::test::run(&request, &files, format, &SystemEnvironment, &mut stdout(), &mut stderr()))
        }
        Invocation::Parse { request, sample } if request.files.is_empty() => {
            exit_code(commands::parse::run(None, &sample, &mut stdout(), &mut stderr()))
        }
        Invocation::Parse { request, sample } => match load(&request) {
            Ok(loaded) => exit_code(commands::parse::run(Some(&loaded.config), &sample, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::ConfigSchema => exit_code(configuration::config_schema(&mut stdout())),
        Invocation::ConfigPrint { request, explain } => {
            exit_code(configuration::config_print(&request, explain, &SystemEnvironment, &mut stdout(), &mut stderr()))
        }
        Invocation::Demo { endpoint } => demo(endpoint.as_deref().unwrap_or("http://127.0.0.1:4318")),
        Invocation::Relabel { rules, labels, format } => {
            exit_code(commands::relabel::run(&rules, &labels, format, &mut stdout(), &mut stderr()))
        }
        Invocation::Convert(task) => exit_code(commands::convert::run(&task, &mut unescaped_stdout(), &mut stderr())),
        Invocation::Wal { request, verb } => match locate_storage(&request) {
            Ok(loaded) => commands::wal::run(&loaded, &verb),
            Err(code) => code,
        },
        Invocation::Cluster { request, verb } => match locate(&request) {
            Ok(loaded) => exit_code(commands::cluster::run(&loaded.config, &verb, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Edges { request, verb, format } => {
            // A token is made from the files, and not by the running gateway.
            let is_invitation = matches!(verb, Some(cli::EdgesCommand::Invite { .. }));
            let loaded = if is_invitation { load_installed(&request) } else { locate(&request) };
            match loaded {
                Ok(loaded) => {
                    exit_code(commands::edges::run(&loaded.config, verb.as_ref(), format, &mut stdout(), &mut stderr()))
                }
                Err(code) => code,
            }
        }
        Invocation::Join { request, join } => match load_installed(&request) {
            Ok(loaded) => exit_code(commands::join::run(&loaded.config, &join, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Leave { request } => match locate(&request) {
            Ok(loaded) => exit_code(commands::leave::run(&loaded.config, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Targets { request, shown } => match locate_to_read(&request) {
            Ok(loaded) => exit_code(commands::targets::run(&loaded.config, &shown, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Why { request, args } => match locate_to_read(&request) {
            Ok(loaded) => exit_code(commands::why::run(&loaded.config, args, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Problems { request, scope, format } => match locate_to_read(&request) {
            Ok(loaded) => {
                exit_code(commands::problems::run(&loaded.config, &scope, format, &mut stdout(), &mut stderr()))
            }
            Err(code) => code,
        },
        Invocation::Top { request, refresh } => match locate_to_read(&request) {
            Ok(loaded) => exit_code(commands::top::run(&loaded.config, refresh, &mut io::stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Reload { runtime_directory: Some(directory), .. } => {
            exit_code(commands::reload::run_in_unit(&directory, &mut stdout(), &mut stderr()))
        }
        Invocation::Reload { request, runtime_directory: None } => match locate(&request) {
            Ok(loaded) => exit_code(commands::reload::run(&loaded.config, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::LogLevel { request, level } => match locate(&request) {
            Ok(loaded) => exit_code(commands::log_level::run(&loaded.config, &level, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Support { request, output } => support(&request, output.as_deref()),
        Invocation::Query { request, query } => match locate_to_read(&request) {
            Ok(loaded) => exit_code(commands::query::run(&loaded.config, &query, &mut io::stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Release { request, args } => match locate(&request) {
            Ok(loaded) => exit_code(commands::release::run(&loaded.config, &args, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Sampling { request, args } => match load(&request) {
            Ok(loaded) => exit_code(commands::sampling::run(&loaded.config, &args, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Diff { request, format } => match load(&request) {
            Ok(loaded) => exit_code(commands::diff::run(&request, &loaded, format, &mut stdout(), &mut stderr())),
            Err(code) => code,
        },
        Invocation::Man { dir } => exit_code(cli::man(&dir, &mut stderr())),
        Invocation::Completions { shell } => exit_code(cli::completions(shell, &mut stdout())),
    }
}

/// A closed pipe that ends an endless output (`gateway top | head`) needs no message.
fn exit_code(result: io::Result<Exit>) -> ExitCode {
    match result {
        Ok(exit) => exit.into(),
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => Exit::Success.into(),
        Err(e) => {
            report(format_args!("error: cannot write the output: {e}"));
            Exit::Failed.into()
        }
    }
}

/// An archive is most needed when something is broken, and that may be the configuration.
fn support(request: &Request, output: Option<&std::path::Path>) -> ExitCode {
    let (loaded, errors) = match locate::despite_errors(request) {
        Some((loaded, errors)) => (loaded, Some(errors)),
        None => match locate(request) {
            Ok(loaded) => (loaded, None),
            Err(code) => return code,
        },
    };
    exit_code(commands::support::run(&loaded, errors.as_ref(), output, &mut stdout(), &mut stderr()))
}

/// A command that only reads needs the address and the token, so an error elsewhere in the file does not stop it.
fn locate_to_read(request: &Request) -> Result<Loaded, ExitCode> {
    match locate::despite_errors(request) {
        Some((loaded, _)) if locate::is_running(&loaded) => {
            report("warning: the configuration has errors, which `gateway check` prints; asking the running gateway");
            Ok(loaded)
        }
        Some(_) => locate(request).inspect_err(|_| {
            report("help: to ask a gateway that runs with its previous configuration, pass --http and --storage");
        }),
        None => locate(request),
    }
}

/// Returns the configuration of the gateway that a command should query.
fn locate(request: &Request) -> Result<Loaded, ExitCode> {
    locate::system_gateway(request).map_or_else(|| locate_storage(request), Ok)
}

/// Returns the configuration of the gateway whose storage directory a command should open.
fn locate_storage(request: &Request) -> Result<Loaded, ExitCode> {
    locate::system_storage(request, &mut stderr()).map_or_else(|| load(request), Ok)
}

/// Returns the configuration of a gateway that need not be running.
fn load_installed(request: &Request) -> Result<Loaded, ExitCode> {
    match locate::installed(request) {
        Some(installed) => installed.map_err(|findings| exit_code(configuration::refuse(&findings, &mut stderr()))),
        None => load(request),
    }
}

/// Loads the configuration and prints its warnings and errors. Returns the exit code if there are errors.
fn load(request: &Request) -> Result<Loaded, ExitCode> {
    match config::load(request, &SystemEnvironment) {
        Ok(loaded) => {
            if !loaded.findings.is_empty() {
                let _ = write!(stderr(), "{}", loaded.findings.render());
            }
            Ok(loaded)
        }
        Err(findings) => Err(exit_code(configuration::refuse(&findings, &mut stderr()))),
    }
}

fn demo(endpoint: &str) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => {
            report(format_args!("error: failed to start the async runtime: {e}"));
            return Exit::Failed.into();
        }
    };
    match runtime.block_on(commands::demo::run(endpoint)) {
        Ok(()) => Exit::Success.into(),
        Err(e) => {
            report(format_args!("error: {e:#}"));
            Exit::Unavailable.into()
        }
    }
}
