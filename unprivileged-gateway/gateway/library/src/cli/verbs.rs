//! The list of commands, with the text of `gateway --help`.

use super::arguments::{
    CheckArgs, ClusterArgs, DemoArgs, LogLevelArgs, OnlyConfigArgs, ParseArgs, ProblemsArgs, RelabelArgs, ReloadArgs,
    RunArgs, ShowArgs, SupportArgs, TargetsArgs, TestArgs, TopArgs, WalArgs,
};
use super::query::{self, FormatArgs, QueryArgs};
use super::{convert, edges, release, sampling, usage, why};
use clap::{Parser, Subcommand};
use std::path::PathBuf;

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
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) verb: CliCommand,
}

#[derive(Subcommand)]
pub(super) enum CliCommand {
    /// Run the gateway (the default command).
    Run(RunArgs),
    /// List the services and their incidents, or show one service.
    Services(QueryArgs<query::ServicesQuery>),
    /// Print, search or count the stored log lines.
    Logs(QueryArgs<query::LogsQuery>),
    /// List or count the stored spans, or print one trace as a tree.
    Traces(QueryArgs<query::TracesQuery>),
    /// List the metrics of the local view, or print the series of one.
    Metrics(QueryArgs<query::MetricsQuery>),
    /// Show the functions that use the most CPU, or save a profile in pprof format.
    Profile(QueryArgs<query::ProfileQuery>),
    /// Send the held-back records of a trace, a pod, a service, a search or a rule.
    ///
    /// Every node sends the stored records that a destination has held back with `hold_back`, or with `where` and
    /// `release_ignores`. It skips those that it has released before, except with --archive.
    /// Exits with 69 if a node fails.
    Release(QueryArgs<release::ReleaseArgs>),
    /// Show what each destination gets and why, and try a rule that sends less.
    ///
    /// The figures come from the stored records of all nodes. Nothing is applied.
    Usage(QueryArgs<usage::UsageQuery>),
    /// Show which share of the stored traces the tail sampling given with -c would keep.
    ///
    /// The running gateway applies the policies to the spans of all nodes, and changes nothing.
    Sampling(QueryArgs<sampling::SamplingArgs>),
    /// Show how the configuration given with -c differs from the running one.
    ///
    /// The new stages and destinations are tried on the stored records of the last hour.
    Diff(QueryArgs<FormatArgs>),
    /// Make the running gateway read its configuration again.
    ///
    /// The gateway also does this by itself when the files change. Exits with 78 if it rejects them.
    Reload(ReloadArgs),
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
    /// List everything that should be collected or delivered and is not, on all nodes.
    ///
    /// The exit code is 0 if the list is empty, and 1 otherwise. It is 69 if the list is empty, but a node has not been
    /// heard from within 40 s.
    Problems(ProblemsArgs),
    /// Say what has become of the records of one pod, service, file, target or trace.
    ///
    /// It prints one line for each step from the source to the destinations, and then the cause and the remedy. The
    /// exit code is 69 if a node has not responded.
    Why(QueryArgs<why::Why>),
    /// List the scrape targets of all nodes and their errors.
    Targets(TargetsArgs),
    /// Show live ingestion rates, delivery rates and backlogs.
    ///
    /// On a terminal, the display refreshes until you press q or Ctrl-C. Otherwise the tables are printed one after
    /// another.
    Top(TopArgs),
    /// Query the running gateway about its cluster.
    Cluster(ClusterArgs),
    /// List the edges of this core with their last contact, or invite, remove or revoke one.
    Edges(edges::EdgesArgs),
    /// Get this edge's certificate from its core, with a token of `gateway edges invite`.
    ///
    /// The gateway need not be running. Exits with 1 if the core refuses the token, and with 69 if it is unreachable.
    Join(edges::JoinArgs),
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
