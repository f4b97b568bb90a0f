//! Parses the command line into an [`Invocation`].
//!
//! Every flag has an environment variable, named `BULKHEAD_` plus the flag's name. Flags override variables, and both
//! override the configuration files.

mod alloy;
mod arguments;
mod config_flags;
mod convert;
mod edges;
mod exit;
mod help;
mod man_pages;
pub mod query;
pub mod release;
pub mod sampling;
mod times;
pub mod usage;
mod verbs;
mod wal;
pub mod why;

pub use arguments::{ClusterCommand, Format, LogFormat, ParseRequest, RefreshOptions, ScopeArgs, ShownTargets};
pub use convert::ConvertRequest;
pub use edges::{EdgesCommand, JoinRequest};
pub use exit::Exit;
pub use man_pages::{completions, man};
pub use wal::{QuarantineCommand, WalCommand};

use arguments::{ConfigCommand, RunArgs, ShowArgs, TopArgs};
use clap::{CommandFactory, FromArgMatches};
use config::Request;
use config_flags::{CONFIGURATION, ConfigArgs, request};
use model::labels::Labels;
use query::Query;
use std::ffi::OsString;
use std::path::PathBuf;
use verbs::{Cli, CliCommand};

/// The commands of other collectors, and ours for the same task. Their spellings are too different for a suggestion.
const OTHER_NAMES: [(&str, &str); 2] = [("validate", "gateway check"), ("status", "gateway top")];

#[derive(Clone, Debug)]
pub enum Invocation {
    Run {
        request: Request,
        log_format: LogFormat,
        log_level: Option<String>,
    },
    Check {
        request: Request,
        offline: bool,
        format: Format,
    },
    Test {
        request: Request,
        files: Vec<PathBuf>,
        format: Format,
    },
    Parse {
        request: Request,
        sample: ParseRequest,
    },
    ConfigSchema,
    ConfigPrint {
        request: Request,
        explain: bool,
    },
    Demo {
        endpoint: Option<String>,
    },
    Wal {
        request: Request,
        verb: WalCommand,
    },
    Relabel {
        rules: PathBuf,
        labels: Labels,
        format: Format,
    },
    Targets {
        request: Request,
        shown: ShownTargets,
    },
    Why {
        request: Request,
        args: why::Why,
    },
    Problems {
        request: Request,
        scope: ScopeArgs,
        format: Format,
    },
    Top {
        request: Request,
        refresh: RefreshOptions,
    },
    Cluster {
        request: Request,
        verb: ClusterCommand,
    },
    Edges {
        request: Request,
        verb: Option<EdgesCommand>,
        format: Format,
    },
    Join {
        request: Request,
        join: JoinRequest,
    },
    Leave {
        request: Request,
    },
    Reload {
        request: Request,
        runtime_directory: Option<PathBuf>,
    },
    Query {
        request: Request,
        query: Query,
    },
    Release {
        request: Request,
        args: release::ReleaseArgs,
    },
    /// Try the policies of tail sampling.
    Sampling {
        request: Request,
        args: sampling::SamplingArgs,
    },
    Diff {
        request: Request,
        format: Format,
    },
    Convert(ConvertRequest),
    LogLevel {
        request: Request,
        level: String,
    },
    Support {
        request: Request,
        output: Option<PathBuf>,
    },
    Man {
        dir: PathBuf,
    },
    Completions {
        shell: clap_complete::Shell,
    },
}

/// Parses a command line that starts with the program name. `--help` and `--version` also return `Err`; see
/// [`print_error`].
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Invocation, clap::Error> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    if args.get(1).is_some_and(|first| first == "help") {
        args.remove(1);
        args.push("--help".into());
    }
    let leading_flag = args.get(1).is_none_or(|first| {
        let first = first.to_string_lossy();
        first.starts_with('-') && !matches!(first.as_ref(), "-h" | "--help" | "-V" | "--version")
    });
    if leading_flag {
        args.insert(args.len().min(1), "run".into());
    }
    let is_run = args.get(1).is_some_and(|verb| verb == "run");
    let alloy_flags = if is_run { alloy::take(&mut args) } else { alloy::TranslatedFlags::default() };
    let mut command = help::with_groups(Cli::command());
    // `--help` names every variable, because the check of compatibility reads them there.
    if args.iter().any(|arg| arg == "-h") {
        command = help::without_rare_variables(command);
    }
    if let Some((typed, meant)) = OTHER_NAMES.iter().find(|(typed, _)| args.get(1).is_some_and(|verb| verb == typed)) {
        let message = format!("unrecognized subcommand '{typed}'\n\n  tip: use '{meant}'");
        return Err(command.error(clap::error::ErrorKind::InvalidSubcommand, message));
    }
    let matches = command.try_get_matches_from(args)?;
    let cli = Cli::from_arg_matches(&matches)?;
    let mut deepest = &matches;
    let mut with_config = &matches;
    while let Some((_, next)) = deepest.subcommand() {
        deepest = next;
        if next.try_contains_id("storage").is_ok() {
            with_config = next;
        }
    }
    let request = |args: ConfigArgs| request(args, with_config, std::env::vars_os().map(|(name, _)| name));
    Ok(match cli.verb {
        CliCommand::Run(RunArgs { config, log_format, log_level }) => {
            let mut request = request(config);
            request.overrides.extend(alloy_flags.overrides);
            request.notices.extend(alloy_flags.notices);
            Invocation::Run { request, log_format, log_level }
        }
        CliCommand::Check(args) => {
            let mut request = request(args.config);
            if !args.files.is_empty()
                && with_config.value_source("config") == Some(clap::parser::ValueSource::EnvVariable)
            {
                request.files.clear();
            }
            request.files.extend(args.files);
            Invocation::Check { request, offline: args.offline, format: args.format }
        }
        CliCommand::Test(args) => {
            Invocation::Test { request: request(args.config), files: args.files, format: args.format }
        }
        CliCommand::Parse(args) => Invocation::Parse { request: request(args.config), sample: args.sample },
        CliCommand::Config(ShowArgs { verb: ConfigCommand::Schema, .. }) => Invocation::ConfigSchema,
        CliCommand::Config(ShowArgs { config, verb: ConfigCommand::Print(args) }) => {
            Invocation::ConfigPrint { request: request(config), explain: args.explain }
        }
        CliCommand::Demo(args) => Invocation::Demo { endpoint: args.endpoint },
        CliCommand::Relabel(args) => {
            Invocation::Relabel { rules: args.rules, labels: args.labels, format: args.format }
        }
        CliCommand::Wal(args) => Invocation::Wal { request: request(args.config), verb: args.verb },
        CliCommand::Problems(args) => {
            Invocation::Problems { request: request(args.config), scope: args.scope, format: args.format.format }
        }
        CliCommand::Why(args) => Invocation::Why { request: request(args.config), args: args.query },
        CliCommand::Targets(args) => Invocation::Targets { request: request(args.config), shown: args.shown },
        CliCommand::Services(args) => {
            Invocation::Query { request: request(args.config), query: Query::Services(args.query) }
        }
        CliCommand::Logs(args) => Invocation::Query { request: request(args.config), query: Query::Logs(args.query) },
        CliCommand::Traces(args) => {
            Invocation::Query { request: request(args.config), query: Query::Traces(args.query) }
        }
        CliCommand::Metrics(args) => {
            Invocation::Query { request: request(args.config), query: Query::Metrics(args.query) }
        }
        CliCommand::Profile(args) => {
            Invocation::Query { request: request(args.config), query: Query::Profile(args.query) }
        }
        CliCommand::Usage(args) => {
            Invocation::Query { request: request(args.config), query: Query::Causes(args.query) }
        }
        CliCommand::Sampling(args) => Invocation::Sampling { request: request(args.config), args: args.query },
        CliCommand::Release(args) => Invocation::Release { request: request(args.config), args: args.query },
        CliCommand::Diff(args) => Invocation::Diff { request: request(args.config), format: args.query.format },
        CliCommand::Top(TopArgs { by: Some(by), format, config, scope, .. }) => {
            Invocation::Query { request: request(config), query: Query::Usage { by, format, is_local: scope.local } }
        }
        CliCommand::Top(TopArgs { format: Format::Json, config, scope, .. }) => {
            Invocation::Query { request: request(config), query: Query::Status { is_local: scope.local } }
        }
        CliCommand::Top(args) => {
            let refresh = RefreshOptions { interval: args.interval, count: args.count, is_local: args.scope.local };
            Invocation::Top { request: request(args.config), refresh }
        }
        CliCommand::Convert(args) => Invocation::Convert(args.into()),
        CliCommand::Cluster(args) => Invocation::Cluster { request: request(args.config), verb: args.verb },
        CliCommand::Edges(args) => {
            Invocation::Edges { request: request(args.config), verb: args.verb, format: args.format }
        }
        CliCommand::Join(args) => Invocation::Join {
            request: request(args.config),
            join: JoinRequest {
                token: config::Secret::new(args.token),
                has_surplus: !args.surplus.is_empty(),
                destination: args.destination,
                may_rename: args.rename,
            },
        },
        CliCommand::Leave(args) => Invocation::Leave { request: request(args.config) },
        CliCommand::Reload(args) => {
            Invocation::Reload { request: request(args.config), runtime_directory: args.runtime_directory }
        }
        CliCommand::LogLevel(args) => Invocation::LogLevel { request: request(args.config), level: args.level },
        CliCommand::Support(args) => Invocation::Support { request: request(args.config), output: args.output },
        CliCommand::Man { folder } => Invocation::Man { dir: folder },
        CliCommand::Completions { shell } => Invocation::Completions { shell },
    })
}

/// Prints an error of [`parse`]. Help goes to standard output, and usage errors go to standard error.
pub fn print_error(error: &clap::Error) -> Exit {
    let _ = error.print();
    if error.use_stderr() { Exit::Usage } else { Exit::Success }
}

#[cfg(test)]
mod tests;
