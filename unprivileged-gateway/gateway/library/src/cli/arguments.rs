//! The flags of the commands that have no file of their own in this directory.

use super::{CONFIGURATION, ConfigArgs, WalCommand};
use clap::builder::FalseyValueParser;
use clap::{Args, Subcommand, ValueEnum};
use model::labels::Labels;
use std::path::PathBuf;
use std::time::Duration;
use telemetry::logging::check_filter;

/// The minimum refresh interval of `gateway top`.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(super) struct RunArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// Format of the process log; auto selects text on a terminal and JSON lines otherwise.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_LOG_FORMAT", hide_env_values = true, default_value = "auto")]
    pub(super) log_format: LogFormat,
    /// Log level: error, warn, info, debug or trace. Modules can have their own level, as in info,gateway::scrape=debug
    /// [default: info].
    #[arg(long, value_name = "LEVEL", env = "BULKHEAD_LOG_LEVEL", hide_env_values = true)]
    pub(super) log_level: Option<String>,
}

// These flags of `run` are only validated, so that a service can give the same flags to `run` and `check`.
#[derive(Args)]
struct RunOnlyArgs {
    #[arg(long, hide = true, env = "BULKHEAD_LOG_FORMAT", hide_env_values = true)]
    log_format: Option<LogFormat>,
    #[arg(long, hide = true, env = "BULKHEAD_LOG_LEVEL", hide_env_values = true, value_parser = check_filter)]
    log_level: Option<()>,
}

#[derive(Args)]
pub(super) struct ReloadArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// For ExecReload= of a systemd unit: ask through the socket in its RuntimeDirectory=, and create the file
    /// `restart` there if a change needs a restart.
    #[arg(long, value_name = "DIR", env = "BULKHEAD_RUNTIME_DIRECTORY", hide_env_values = true)]
    pub(super) runtime_directory: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct LogLevelArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// New log level: error, warn, info, debug or trace. Modules can have their own level, as in
    /// info,gateway::scrape=debug.
    #[arg(value_name = "LEVEL")]
    pub(super) level: String,
}

#[derive(Args)]
pub(super) struct SupportArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// Write the archive to this file, or to standard output with - [default: bulkhead-support-TIME.tar.gz].
    #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
    pub(super) output: Option<PathBuf>,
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
pub(super) struct CheckArgs {
    /// Configuration files or directories, as with -c.
    #[arg(value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// Validate only the configuration, without accessing storage, referenced files or backends.
    #[arg(long, env = "BULKHEAD_OFFLINE", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(super) offline: bool,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub(super) format: Format,
    #[command(flatten)]
    run_only: RunOnlyArgs,
}

#[derive(Args)]
pub(super) struct TestArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// YAML files that contain a `tests` list.
    #[arg(value_name = "FILE", required = true)]
    pub(super) files: Vec<PathBuf>,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub(super) format: Format,
}

#[derive(Args)]
pub(super) struct ParseArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    #[command(flatten)]
    pub(super) sample: ParseRequest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Text,
    Json,
}

#[derive(Args)]
pub(super) struct ShowArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
    #[command(subcommand)]
    pub(super) verb: ConfigCommand,
}

#[derive(Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the JSON schema of the configuration, for editors.
    Schema,
    /// Print the effective configuration with secrets masked.
    Print(PrintArgs),
}

#[derive(Args)]
pub(super) struct PrintArgs {
    /// Show where each value was set.
    #[arg(long, env = "BULKHEAD_EXPLAIN", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(super) explain: bool,
}

#[derive(Args)]
pub(super) struct DemoArgs {
    /// URL of the gateway's OTLP/HTTP listener [default: http://127.0.0.1:4318].
    #[arg(long, value_name = "URL", env = "BULKHEAD_ENDPOINT", hide_env_values = true)]
    pub(super) endpoint: Option<String>,
}

#[derive(Args)]
pub(super) struct ProblemsArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    #[command(flatten)]
    pub(super) scope: ScopeArgs,
    #[command(flatten)]
    pub(super) format: super::query::FormatArgs,
}

#[derive(Args)]
pub(super) struct TargetsArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    #[command(flatten)]
    pub(super) shown: ShownTargets,
}

#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ScopeArgs {
    /// Show only this gateway, and not the other members, collector pods and edges.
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

#[derive(Clone, Debug, Args)]
pub struct ParseRequest {
    /// A log file, or `-` for standard input.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// The source whose rules apply: the name of a set of files, `pods`, or NAMESPACE/POD/CONTAINER. Without it,
    /// `logs.parse` applies.
    #[arg(long, value_name = "SOURCE", env = "BULKHEAD_SOURCE", hide_env_values = true)]
    pub source: Option<String>,
    /// Settings of `parse` in YAML, which replace those of the source. The default without a configuration is `auto`.
    #[arg(long, value_name = "SETTINGS", env = "BULKHEAD_PARSE", hide_env_values = true)]
    pub parse: Option<String>,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefreshOptions {
    pub interval: Duration,
    /// The number of refreshes, or `None` to run until the user quits.
    pub count: Option<u64>,
    pub is_local: bool,
}

#[derive(Args)]
pub(super) struct TopArgs {
    /// Time between refreshes, such as 1s.
    #[arg(
        long,
        value_name = "TIME",
        env = "BULKHEAD_INTERVAL",
        hide_env_values = true,
        default_value = "1s",
        value_parser = interval
    )]
    pub(super) interval: Duration,
    /// Exit after this many refreshes.
    #[arg(
        long,
        value_name = "N",
        env = "BULKHEAD_COUNT",
        hide_env_values = true,
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    pub(super) count: Option<u64>,
    #[command(flatten)]
    pub(super) scope: ScopeArgs,
    /// Print the largest senders, grouped by this dimension, and exit.
    #[arg(
        long,
        value_name = "DIMENSION",
        env = "BULKHEAD_BY",
        hide_env_values = true,
        value_parser = telemetry::usage::DIMENSIONS
    )]
    pub(super) by: Option<String>,
    /// Output format; json prints the counters once and exits.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub(super) format: Format,
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = model::quantity::parse_duration(text).ok().filter(|interval| *interval >= INTERVAL_MIN);
    interval.ok_or_else(|| "expected a duration of at least 100ms, such as 1s".to_owned())
}

#[derive(Args)]
pub(super) struct ClusterArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
    #[command(subcommand)]
    pub(super) verb: ClusterCommand,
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
pub(super) struct OnlyConfigArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
}

#[derive(Args)]
pub(super) struct RelabelArgs {
    /// YAML file with a list of rules in the format of Prometheus' `relabel_configs`.
    #[arg(value_name = "RULES")]
    pub(super) rules: PathBuf,
    /// Input labels, such as '{job="node", instance="a:9100"}'.
    #[arg(long, value_name = "LABELS", env = "BULKHEAD_LABELS", hide_env_values = true, default_value = "{}")]
    pub(super) labels: Labels,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub(super) format: Format,
}

#[derive(Args)]
pub(super) struct WalArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
    #[command(subcommand)]
    pub(super) verb: WalCommand,
}
