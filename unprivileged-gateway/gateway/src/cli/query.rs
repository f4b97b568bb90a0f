//! Arguments of the commands that query what a running gateway has stored.

use super::{CONFIGURATION, ConfigArgs, Format};
use clap::builder::FalseyValueParser;
use clap::{Args, ValueEnum};
use model::quantity::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Clone, Debug)]
pub enum Query {
    Logs(LogsQuery),
    Traces(TracesQuery),
    Profile(ProfileQuery),
    Services(ServicesQuery),
    Usage { by: String, format: Format },
    Status,
}

#[derive(Args)]
pub(super) struct QueryArgs<T: Args> {
    #[command(flatten)]
    pub(super) query: T,
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
}

#[derive(Args, Clone, Debug)]
pub struct Selection {
    /// Show only this service.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_SERVICE", hide_env_values = true)]
    pub service: Option<String>,
    /// Start of the time range: a duration before now (2h), a timestamp (2026-03-01T03:10Z) or `all` [default: 15m, or
    /// all for a single trace].
    #[arg(long, value_name = "TIME", env = "BULKHEAD_SINCE", hide_env_values = true, value_parser = unix_ms)]
    pub since: Option<u64>,
    /// End of the time range: a duration before now or a timestamp.
    #[arg(long, value_name = "TIME", env = "BULKHEAD_UNTIL", hide_env_values = true, value_parser = unix_ms)]
    pub until: Option<u64>,
    /// Search only this gateway, and not the other members, collectors and edges.
    #[arg(long, env = "BULKHEAD_LOCAL", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub local: bool,
}

#[derive(Args, Clone, Debug)]
pub struct Listing {
    #[command(flatten)]
    pub selection: Selection,
    /// Search expression: words in any order, "a phrase", -excluded, key=value or /regex/.
    #[arg(long, value_name = "SEARCH", env = "BULKHEAD_GREP", hide_env_values = true, allow_hyphen_values = true)]
    pub grep: Option<String>,
    /// Show only the records of this Kubernetes namespace.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_NAMESPACE", hide_env_values = true, conflicts_with = "follow")]
    pub namespace: Option<String>,
    /// Show only the records of this pod.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_POD", hide_env_values = true, conflicts_with = "follow")]
    pub pod: Option<String>,
    /// Keep printing new records as they arrive at this gateway. Other nodes are not asked.
    #[arg(
        short,
        long,
        env = "BULKHEAD_FOLLOW",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        conflicts_with = "until"
    )]
    pub follow: bool,
    /// Also print the attributes and stack traces of each record.
    #[arg(long, env = "BULKHEAD_DETAILS", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub details: bool,
    /// Output format; json prints one object per line.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}

pub const LEVELS: [&str; 7] = ["trace", "debug", "info", "warn", "error", "critical", "fatal"];

#[derive(Args, Clone, Debug)]
pub struct LogsQuery {
    #[command(flatten)]
    pub listing: Listing,
    /// Show only this level and more severe ones.
    #[arg(long, value_name = "LEVEL", env = "BULKHEAD_LEVEL", hide_env_values = true, value_parser = LEVELS)]
    pub level: Option<String>,
    /// Show only the lines of this trace.
    #[arg(long, value_name = "ID", env = "BULKHEAD_TRACE", hide_env_values = true, value_parser = trace_id)]
    pub trace: Option<String>,
    /// Also print N lines of the same file or stream before and after each match. This reads all lines of the time
    /// range, so it is much faster with --service.
    #[arg(
        short = 'C',
        long,
        value_name = "N",
        env = "BULKHEAD_CONTEXT",
        hide_env_values = true,
        conflicts_with = "patterns"
    )]
    pub context: Option<u16>,
    /// Count the lines of the local view by pattern.
    #[arg(
        long,
        env = "BULKHEAD_PATTERNS",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        conflicts_with_all = ["follow", "namespace", "pod"]
    )]
    pub patterns: bool,
}

#[derive(Args, Clone, Debug)]
pub struct TracesQuery {
    /// Print this trace as a tree.
    #[arg(value_name = "ID", value_parser = trace_id, conflicts_with_all = ["follow", "slowest"])]
    pub id: Option<String>,
    #[command(flatten)]
    pub listing: Listing,
    /// Show only failed spans.
    #[arg(long, value_name = "LEVEL", env = "BULKHEAD_LEVEL", hide_env_values = true, value_parser = ["error"])]
    pub level: Option<String>,
    /// Show only the N slowest spans.
    #[arg(long, value_name = "N", env = "BULKHEAD_SLOWEST", hide_env_values = true, conflicts_with = "follow")]
    pub slowest: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProfileFormat {
    Text,
    Json,
    Folded,
    Pprof,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProfileOrder {
    /// The time in the function itself.
    #[value(name = "self")]
    Own,
    /// The time in the function and its callees.
    Total,
}

#[derive(Args, Clone, Debug)]
pub struct ProfileQuery {
    #[command(flatten)]
    pub selection: Selection,
    /// Show only this pod.
    #[arg(long, value_name = "NAMESPACE/NAME", env = "BULKHEAD_POD", hide_env_values = true)]
    pub pod: Option<String>,
    /// Show only the process with this PID.
    #[arg(long, value_name = "N", env = "BULKHEAD_PID", hide_env_values = true)]
    pub pid: Option<u32>,
    /// Show off-CPU time instead of CPU time. The probe must run with --off-cpu-ms.
    #[arg(long, env = "BULKHEAD_OFF_CPU", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub off_cpu: bool,
    /// Add file names and line numbers to folded stacks where they are known.
    #[arg(long, env = "BULKHEAD_LINES", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub lines: bool,
    /// Column by which the table of functions is sorted.
    #[arg(long, value_name = "COLUMN", env = "BULKHEAD_SORT", hide_env_values = true, default_value = "self")]
    pub sort: ProfileOrder,
    /// Keep the frames of interpreters, of the common trunk and of the kernel's sleep in the table. The other formats
    /// always have them.
    #[arg(long, env = "BULKHEAD_ALL_FRAMES", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub all_frames: bool,
    /// Output format: a table of functions (text), a call tree (json), folded stacks or pprof [default: text, or pprof
    /// with -o].
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true)]
    pub format: Option<ProfileFormat>,
    /// Write to this file [default: standard output].
    #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
    pub output: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
pub struct ServicesQuery {
    /// Print the routes, calls, exceptions and slowest statements of this service.
    #[arg(value_name = "NAME", conflicts_with = "calls")]
    pub name: Option<String>,
    /// Examine only the requests of this route, such as "GET /cart".
    #[arg(long, value_name = "ROUTE", env = "BULKHEAD_ROUTE", hide_env_values = true, requires = "name")]
    pub route: Option<String>,
    /// List who calls whom, including databases and queues.
    #[arg(long, env = "BULKHEAD_CALLS", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub calls: bool,
    #[command(flatten)]
    pub nodes: super::ScopeArgs,
    #[command(flatten)]
    pub output: FormatArgs,
}

#[derive(Args, Clone, Debug)]
pub struct FormatArgs {
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}

pub(super) fn unix_ms(text: &str) -> Result<u64, &'static str> {
    let ago = |ago: Duration| telemetry::unix_ms().saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX));
    let at = || text.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok();
    (text == "all")
        .then_some(0)
        .or(parse_duration(text).ok().map(ago))
        .or_else(at)
        .ok_or("expected a duration such as 2h, or a timestamp with a time zone such as 2026-03-01T03:10Z")
}

pub(super) fn trace_id(text: &str) -> Result<String, &'static str> {
    (text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then(|| text.to_owned())
        .ok_or("expected a trace ID of 32 hexadecimal digits")
}
