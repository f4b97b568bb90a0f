//! Parses the command line into an [`Invocation`].
//!
//! Every flag has an environment variable, named `BULKHEAD_` plus the flag's name. Flags override variables, and both
//! override the configuration files.

mod alloy;
mod config_commands;
mod convert;
mod man_pages;
pub mod query;
pub mod release;
mod wal;

pub use config_commands::{check, config_print, config_schema, refuse};
pub use man_pages::{completions, man};
pub use wal::{QuarantineCommand, WalCommand};

use crate::commands::convert::ConvertRequest;
use crate::commands::parse::ParseRequest;
use crate::commands::top::RefreshOptions;
use clap::builder::FalseyValueParser;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use config::{Finding, Layer, Override, OverrideValue, Request};
use model::labels::Labels;
use query::{FormatArgs, Query, QueryArgs};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// The exit codes, which are part of the public interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded, or the gateway shut down cleanly.
    Success = 0,
    /// The command failed at run time.
    Failed = 1,
    /// The command line is invalid.
    Usage = 2,
    /// Parts of the input could not be converted.
    IncompleteConversion = 4,
    /// A port, peer or backend is not available.
    Unavailable = 69,
    Storage = 74,
    /// The process should be restarted.
    TemporaryFailure = 75,
    /// A privilege is missing.
    Privilege = 77,
    Config = 78,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

#[derive(Clone, Debug)]
pub enum Invocation {
    Run { request: Request, log_format: LogFormat, log_level: Option<String> },
    Check { request: Request, offline: bool, format: Format },
    Test { request: Request, files: Vec<PathBuf>, format: Format },
    Parse { request: Request, sample: ParseRequest },
    ConfigSchema,
    ConfigPrint { request: Request, explain: bool },
    Demo { endpoint: Option<String> },
    Wal { request: Request, verb: WalCommand },
    Relabel { rules: PathBuf, labels: Labels, format: Format },
    Targets { request: Request, shown: ShownTargets },
    Top { request: Request, refresh: RefreshOptions },
    Cluster { request: Request, verb: ClusterCommand },
    Leave { request: Request },
    Reload { request: Request },
    Query { request: Request, query: Query },
    Release { request: Request, args: release::ReleaseArgs },
    Diff { request: Request, format: Format },
    Convert(ConvertRequest),
    LogLevel { request: Request, level: String },
    Support { request: Request, output: Option<PathBuf> },
    Man { dir: PathBuf },
    Completions { shell: clap_complete::Shell },
}

/// The minimum refresh interval of `gateway top`.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

const USAGE: &str = "gateway [run] [-c gateway.yaml] [OPTIONS] | gateway <COMMAND>";

/// Shown only in the long help, as is [`EXIT_CODES`].
const EXAMPLES: &str = "gateway                    show recent local telemetry in the web UI
gateway -c gateway.yaml    receive and forward telemetry as configured";

const EXIT_CODES: &str = "
`gateway run --help` lists the flags. Each has an environment variable, such as BULKHEAD_OTLP_GRPC.

Exit codes: 0 success, 1 failure, 2 invalid usage, 4 incomplete conversion, 69 backend or port
unavailable, 74 storage error, 77 missing privilege, 78 invalid configuration";

/// Receive telemetry, store it on disk, forward it and show it in a web UI.
#[derive(Parser)]
#[command(
    name = "gateway",
    version,
    after_long_help = format!("{EXAMPLES}\n{EXIT_CODES}"),
    override_usage = USAGE,
    max_term_width = 120
)]
// `parse` handles `help`, which keeps it out of every list of commands.
#[command(disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    verb: CliCommand,
}

#[derive(Subcommand)]
enum CliCommand {
    /// Run the gateway (the default command).
    Run(RunArgs),
    /// List services with their request rate, errors and latency and say where an incident begins, or show one service.
    Services(QueryArgs<query::ServicesQuery>),
    /// Print or search the stored log lines.
    Logs(QueryArgs<query::LogsQuery>),
    /// List the stored spans, or print one trace as a tree.
    Traces(QueryArgs<query::TracesQuery>),
    /// Show the functions that use the most CPU, or save a profile in pprof format.
    Profile(QueryArgs<query::ProfileQuery>),
    /// Send the held-back debug lines and spans of a trace, a pod or a service.
    ///
    /// Every node sends the stored records that the `where` of a destination has held back, if the destination has
    /// `release_ignores`. No record is sent twice, so the command can be repeated. Exits with 69 if a node fails.
    Release(QueryArgs<release::ReleaseArgs>),
    /// Show how the configuration given with -c differs from the running one.
    Diff(QueryArgs<FormatArgs>),
    /// Make the running gateway read its configuration again.
    ///
    /// The gateway also does this by itself when the files change. Exits with 78 if it rejects them.
    Reload(OnlyConfigArgs),
    /// Validate a configuration and report all errors.
    ///
    /// Without --offline, also check that the storage directory is writable, that referenced files are readable and
    /// that the backends are reachable.
    Check(CheckArgs),
    /// Run unit tests for the processing and relabelling rules of a configuration.
    ///
    /// Each FILE lists inputs and their expected results. Exits with 1 if a test fails.
    Test(TestArgs),
    /// Show what the rules for logs make of a sample file, record by record.
    ///
    /// Prints the text, time, level, trace ID, labels and metadata of each record, or the stage that drops it. Hashes
    /// of `redact` are computed without their key.
    Parse(ParseArgs),
    /// Show the configuration or its schema.
    Config(ShowArgs),
    /// Send sample logs and traces to a running gateway.
    Demo(DemoArgs),
    /// Inspect and manage the write-ahead log (WAL) and the quarantine.
    Wal(WalArgs),
    /// Apply relabelling rules to a label set and show each step.
    Relabel(RelabelArgs),
    /// List the scrape targets of all nodes and their errors.
    Targets(TargetsArgs),
    /// Show live ingestion rates, delivery rates and backlogs.
    ///
    /// On a terminal, the display refreshes until you press q or Ctrl-C. Otherwise the tables are printed one after
    /// another.
    Top(TopArgs),
    /// Query the running gateway about its cluster.
    Cluster(ClusterArgs),
    /// Make the running gateway hand over its backlog and exit.
    ///
    /// Another member of the cluster receives the backlog and delivers it.
    Leave(OnlyConfigArgs),
    /// Convert an Alloy, Prometheus, Promtail or OpenTelemetry Collector configuration.
    ///
    /// Multiple files are treated as one configuration. Exits with 4 if a part cannot be converted; the report lists
    /// each such part with its location and a remedy.
    Convert(convert::ConvertArgs),
    /// Change the log level of the running gateway until it exits.
    LogLevel(LogLevelArgs),
    /// Collect diagnostics in an archive, with secrets masked.
    Support(SupportArgs),
    /// Write the manual pages to a directory.
    Man {
        /// Output directory, which is created if necessary.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Print a shell completion script.
    Completions { shell: clap_complete::Shell },
}

/// The flags that select the configuration.
// Global, so that the file can follow a subcommand such as `gateway wal export`.
#[derive(Args)]
struct ConfigArgs {
    /// Configuration file, or a directory whose *.yaml files are read in name order. Can be repeated; later files
    /// override earlier ones. Without it, the built-in configuration runs the local view.
    #[arg(
        global = true,
        short = 'c',
        long = "config",
        value_name = "FILE_OR_DIR",
        env = "BULKHEAD_CONFIG",
        hide_env_values = true
    )]
    config: Vec<PathBuf>,
    /// Directory in which accepted records are stored until they are delivered.
    #[arg(global = true, long, value_name = "DIR", env = "BULKHEAD_STORAGE", hide_env_values = true)]
    storage: Option<String>,
    /// Listen address of the web UI, API, health checks and metrics.
    #[arg(global = true, long, value_name = "ADDR", env = "BULKHEAD_HTTP", hide_env_values = true)]
    http: Option<String>,
    /// Listen address for OTLP over gRPC.
    #[arg(global = true, long, value_name = "ADDR", env = "BULKHEAD_OTLP_GRPC", hide_env_values = true)]
    otlp_grpc: Option<String>,
    /// Listen address for OTLP over HTTP.
    #[arg(global = true, long, value_name = "ADDR", env = "BULKHEAD_OTLP_HTTP", hide_env_values = true)]
    otlp_http: Option<String>,
    /// Override a configuration value, such as storage.max=16GiB. Can be repeated; the environment variable holds one
    /// value per line.
    #[arg(global = true, long, value_name = "PATH=VALUE", env = "BULKHEAD_SET", hide_env_values = true)]
    set: Vec<String>,
}

/// The help heading that separates [`ConfigArgs`] from a command's own flags.
const CONFIGURATION: &str = "Configuration";

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Format of the process log; auto selects text on a terminal and JSON lines otherwise.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_LOG_FORMAT", hide_env_values = true, default_value = "auto")]
    log_format: LogFormat,
    /// Log level: error, warn, info, debug or trace. Modules can have their own level, as in info,gateway::scrape=debug
    /// [default: info].
    #[arg(long, value_name = "LEVEL", env = "BULKHEAD_LOG_LEVEL", hide_env_values = true)]
    log_level: Option<String>,
}

#[derive(Args)]
struct LogLevelArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// New log level: error, warn, info, debug or trace. Modules can have their own level, as in
    /// info,gateway::scrape=debug.
    #[arg(value_name = "LEVEL")]
    level: String,
}

#[derive(Args)]
struct SupportArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Write the archive to this file, or to standard output with - [default: bulkhead-support-TIME.tar.gz].
    #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    Auto,
    Text,
    Json,
}

impl LogFormat {
    /// Returns `None` if the format depends on whether stderr is a terminal.
    pub fn is_json(self) -> Option<bool> {
        match self {
            LogFormat::Json => Some(true),
            LogFormat::Text => Some(false),
            LogFormat::Auto => None,
        }
    }
}

#[derive(Args)]
struct CheckArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Validate only the configuration, without accessing storage, referenced files or backends.
    #[arg(long, env = "BULKHEAD_OFFLINE", hide_env_values = true, value_parser = FalseyValueParser::new())]
    offline: bool,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    format: Format,
}

#[derive(Args)]
struct TestArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// YAML files that contain a `tests` list.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    format: Format,
}

#[derive(Args)]
struct ParseArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    sample: ParseRequest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Text,
    Json,
}

#[derive(Args)]
struct ShowArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    config: ConfigArgs,
    #[command(subcommand)]
    verb: ConfigCommand,
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Print the JSON schema of the configuration, for editors.
    Schema,
    /// Print the effective configuration with secrets masked.
    Print(PrintArgs),
}

#[derive(Args)]
struct PrintArgs {
    /// Show where each value was set.
    #[arg(long, env = "BULKHEAD_EXPLAIN", hide_env_values = true, value_parser = FalseyValueParser::new())]
    explain: bool,
}

#[derive(Args)]
struct DemoArgs {
    /// URL of the gateway's OTLP/HTTP listener [default: http://127.0.0.1:4318].
    #[arg(long, value_name = "URL", env = "BULKHEAD_ENDPOINT", hide_env_values = true)]
    endpoint: Option<String>,
}

#[derive(Args)]
struct TargetsArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    shown: ShownTargets,
}

#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ScopeArgs {
    /// Show only this gateway, and not the other members, collectors and edges.
    #[arg(long, env = "BULKHEAD_LOCAL", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub local: bool,
}

impl ScopeArgs {
    /// Returns the value of the API's parameter `scope`.
    pub fn scope(&self) -> &'static str {
        if self.local { "node" } else { "cluster" }
    }
}

/// The filters and the output format of `gateway targets`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ShownTargets {
    /// Show only targets in this state.
    #[arg(
        long,
        value_name = "STATE",
        env = "BULKHEAD_HEALTH",
        hide_env_values = true,
        value_parser = ["up", "down", "unknown"]
    )]
    pub health: Option<String>,
    /// Show only targets whose address, labels or error contain all of these words.
    #[arg(long, value_name = "WORDS", env = "BULKHEAD_SEARCH", hide_env_values = true)]
    pub search: Option<String>,
    #[command(flatten)]
    pub nodes: ScopeArgs,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}

#[derive(Args)]
struct TopArgs {
    /// Time between refreshes, such as 1s.
    #[arg(
        long,
        value_name = "TIME",
        env = "BULKHEAD_INTERVAL",
        hide_env_values = true,
        default_value = "1s",
        value_parser = interval
    )]
    interval: Duration,
    /// Exit after this many refreshes.
    #[arg(
        long,
        value_name = "N",
        env = "BULKHEAD_COUNT",
        hide_env_values = true,
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    count: Option<u64>,
    /// Print the largest senders, grouped by this dimension, and exit.
    #[arg(
        long,
        value_name = "DIMENSION",
        env = "BULKHEAD_BY",
        hide_env_values = true,
        value_parser = telemetry::usage::DIMENSIONS
    )]
    by: Option<String>,
    /// Output format; json prints the counters once and exits.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    format: Format,
    #[command(flatten, next_help_heading = CONFIGURATION)]
    config: ConfigArgs,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = model::quantity::parse_duration(text).ok().filter(|interval| *interval >= INTERVAL_MIN);
    interval.ok_or_else(|| "expected a duration of at least 100ms, such as 1s".to_owned())
}

#[derive(Args)]
struct ClusterArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    config: ConfigArgs,
    #[command(subcommand)]
    verb: ClusterCommand,
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ClusterCommand {
    /// List the cluster's members with their round-trip time and number of targets.
    Peers {
        /// Output format.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
    },
    /// Show which member scrapes the targets that have the given labels.
    Owner {
        /// Target labels to match, such as '{job="node", instance="a:9100"}'.
        #[arg(value_name = "LABELS")]
        labels: Labels,
        /// Output format.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
    },
}

#[derive(Args)]
struct OnlyConfigArgs {
    #[command(flatten)]
    config: ConfigArgs,
}

#[derive(Args)]
struct RelabelArgs {
    /// YAML file with a list of rules in the format of Prometheus' `relabel_configs`.
    #[arg(value_name = "RULES")]
    rules: PathBuf,
    /// Input labels, such as '{job="node", instance="a:9100"}'.
    #[arg(long, value_name = "LABELS", env = "BULKHEAD_LABELS", hide_env_values = true, default_value = "{}")]
    labels: Labels,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    format: Format,
}

#[derive(Args)]
struct WalArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    config: ConfigArgs,
    #[command(subcommand)]
    verb: WalCommand,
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
    let matches = Cli::command().try_get_matches_from(args)?;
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
            Invocation::Check { request: request(args.config), offline: args.offline, format: args.format }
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
        CliCommand::Targets(args) => Invocation::Targets { request: request(args.config), shown: args.shown },
        CliCommand::Services(args) => {
            Invocation::Query { request: request(args.config), query: Query::Services(args.query) }
        }
        CliCommand::Logs(args) => Invocation::Query { request: request(args.config), query: Query::Logs(args.query) },
        CliCommand::Traces(args) => {
            Invocation::Query { request: request(args.config), query: Query::Traces(args.query) }
        }
        CliCommand::Profile(args) => {
            Invocation::Query { request: request(args.config), query: Query::Profile(args.query) }
        }
        CliCommand::Release(args) => Invocation::Release { request: request(args.config), args: args.query },
        CliCommand::Diff(args) => Invocation::Diff { request: request(args.config), format: args.query.format },
        CliCommand::Top(TopArgs { by: Some(by), format, config, .. }) => {
            Invocation::Query { request: request(config), query: Query::Usage { by, format } }
        }
        CliCommand::Top(TopArgs { format: Format::Json, config, .. }) => {
            Invocation::Query { request: request(config), query: Query::Status }
        }
        CliCommand::Top(args) => {
            let refresh = RefreshOptions { interval: args.interval, count: args.count };
            Invocation::Top { request: request(args.config), refresh }
        }
        CliCommand::Convert(args) => Invocation::Convert(args.into()),
        CliCommand::Cluster(args) => Invocation::Cluster { request: request(args.config), verb: args.verb },
        CliCommand::Leave(args) => Invocation::Leave { request: request(args.config) },
        CliCommand::Reload(args) => Invocation::Reload { request: request(args.config) },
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

/// Orders environment variables before flags, so that flags win. Each override keeps the name that the user typed.
fn request(args: ConfigArgs, matches: &ArgMatches, variables: impl Iterator<Item = OsString>) -> Request {
    let from_variable = |id: &str| matches.value_source(id) == Some(ValueSource::EnvVariable);
    let given = |id: &str, flag: &str, value: OverrideValue| {
        let variable = format!("BULKHEAD_{}", id.to_ascii_uppercase());
        let (layer, name) = if from_variable(id) { (Layer::Env, variable) } else { (Layer::Flag, flag.to_owned()) };
        Override { layer, name, value }
    };
    let fixed = [
        ("storage", "--storage", "storage.path", args.storage),
        ("http", "--http", "http.listen", args.http),
        ("otlp_grpc", "--otlp-grpc", "receive.otlp.grpc", args.otlp_grpc),
        ("otlp_http", "--otlp-http", "receive.otlp.http", args.otlp_http),
    ];
    let mut overrides: Vec<Override> = fixed
        .into_iter()
        .filter_map(|(id, flag, path, text)| Some(given(id, flag, OverrideValue::At(path, text?))))
        .collect();
    let lines = |text: &String| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let sets = if from_variable("set") { args.set.iter().flat_map(lines).collect() } else { args.set };
    let sets = sets.into_iter().filter(|text| !text.trim().is_empty());
    overrides.extend(sets.map(|text| given("set", "--set", OverrideValue::Set(text))));
    overrides.sort_by_key(|given| given.layer);
    Request { files: args.config, overrides, notices: suggest_variable(variables) }
}

/// The candidates for correcting a misspelt `BULKHEAD_` variable. A name that resembles none of them is ignored.
const VARIABLES: [&str; 7] = ["CONFIG", "STORAGE", "HTTP", "OTLP_GRPC", "OTLP_HTTP", "SET", "LOG_FORMAT"];

fn suggest_variable(variables: impl Iterator<Item = OsString>) -> Vec<Finding> {
    let without_prefix = |name: OsString| Some(name.to_str()?.strip_prefix("BULKHEAD_")?.to_owned());
    let notice = |name: String| {
        let known = VARIABLES.map(str::to_ascii_lowercase);
        let near = config::nearest(&name, known.iter().map(String::as_str))?.to_ascii_uppercase();
        let help = format!("did you mean BULKHEAD_{near}?");
        (near != name)
            .then(|| Finding::warning("", None, format!("unknown environment variable BULKHEAD_{name}")).help(help))
    };
    variables.filter_map(without_prefix).filter_map(notice).collect()
}

#[cfg(test)]
mod tests;
