//! Arguments of the commands that query what a running gateway has stored.

use super::times::{self, End};
use super::{CONFIGURATION, ConfigArgs, Format};
use clap::builder::FalseyValueParser;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

#[derive(Clone, Debug)]
pub enum Query {
    Logs(LogsQuery),
    Traces(TracesQuery),
    Metrics(MetricsQuery),
    Profile(ProfileQuery),
    Services(ServicesQuery),
    Usage { by: String, format: Format, is_local: bool },
    Causes(super::usage::UsageQuery),
    Status { is_local: bool },
}

impl Query {
    pub fn range(&self) -> Option<&TimeRange> {
        match self {
            Query::Logs(LogsQuery { listing, .. }) | Query::Traces(TracesQuery { listing, .. }) => {
                Some(&listing.selection.range)
            }
            Query::Metrics(MetricsQuery { range, .. }) | Query::Services(ServicesQuery { range, .. }) => Some(range),
            Query::Profile(query) => Some(&query.selection.range),
            Query::Causes(query) => Some(&query.range),
            Query::Usage { .. } | Query::Status { .. } => None,
        }
    }
}

#[derive(Args)]
pub(super) struct QueryArgs<T: Args> {
    #[command(flatten)]
    pub(super) query: T,
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
}

#[derive(Args, Clone, Debug)]
pub struct TimeRange {
    /// Start of the time range: a duration before now (2h), a time of day (14:05), a timestamp (2026-03-01T03:10Z) or
    /// `all` [default: 15m, or all for a single trace].
    #[arg(long, value_name = "TIME", env = "BULKHEAD_SINCE", hide_env_values = true, value_parser = times::unix_ms)]
    pub since: Option<u64>,
    /// End of the time range: a duration before now, a time of day or a timestamp.
    #[arg(long, value_name = "TIME", env = "BULKHEAD_UNTIL", hide_env_values = true, value_parser = times::end)]
    pub until: Option<End>,
}

impl TimeRange {
    pub fn is_reversed(&self) -> bool {
        self.since.zip(self.until.as_ref()).is_some_and(|(since, until)| until.after(since) < since)
    }

    /// Returns the parameters of the API. `default_ms` is the start if none was given.
    pub fn parameters(&self, default_ms: Option<u64>) -> String {
        let until = self.until.as_ref().map(|end| end.after(self.since.unwrap_or(0)));
        let [from, to] = [self.since.or(default_ms), until].map(|ms| ms.map(|ms| ms.to_string()).unwrap_or_default());
        format!("from_ms={from}&to_ms={to}")
    }
}

#[derive(Args, Clone, Debug)]
pub struct Selection {
    /// Show only this service.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_SERVICE", hide_env_values = true)]
    pub service: Option<String>,
    #[command(flatten)]
    pub range: TimeRange,
    /// Search only this gateway, and not the other members, collector pods and edges.
    #[arg(long, env = "BULKHEAD_LOCAL", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub local: bool,
}

#[derive(Args, Clone, Debug)]
pub struct Listing {
    #[command(flatten)]
    pub selection: Selection,
    /// Search, such as `timeout OR refused`, `status>=500` or `"a phrase" -health`.
    #[arg(long, value_name = "SEARCH", env = "BULKHEAD_GREP", hide_env_values = true, allow_hyphen_values = true)]
    pub grep: Option<String>,
    /// Show only the records of this Kubernetes namespace.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_NAMESPACE", hide_env_values = true)]
    pub namespace: Option<String>,
    /// Show only the records of this pod.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_POD", hide_env_values = true)]
    pub pod: Option<String>,
    /// Count the records by up to four fields, such as `service,level`.
    #[arg(
        long,
        value_name = "FIELDS",
        env = "BULKHEAD_COUNT_BY",
        hide_env_values = true,
        value_delimiter = ',',
        conflicts_with_all = ["follow", "details"]
    )]
    pub count_by: Vec<String>,
    /// Keep printing new records as they arrive.
    #[arg(
        short,
        long,
        env = "BULKHEAD_FOLLOW",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        conflicts_with = "until"
    )]
    pub follow: bool,
    /// Search this archive of `send.archive` instead of the records that the nodes hold.
    #[arg(
        long,
        value_name = "NAME",
        env = "BULKHEAD_ARCHIVE",
        hide_env_values = true,
        value_parser = clap::builder::NonEmptyStringValueParser::new(),
        conflicts_with_all = ["follow", "count_by", "local"]
    )]
    pub archive: Option<String>,
    /// Also print the attributes and stack traces of each record.
    #[arg(long, env = "BULKHEAD_DETAILS", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub details: bool,
    /// Output format; json prints one object per line.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}

impl Listing {
    /// Adds the words that follow the command to the search.
    pub fn with_words(&self, words: &[String]) -> Listing {
        let words = (!words.is_empty()).then(|| words.join(" "));
        let grep = match (&self.grep, words) {
            (Some(grep), Some(words)) => Some(format!("({grep}) ({words})")),
            (grep, words) => words.or(grep.clone()),
        };
        Listing { grep, ..self.clone() }
    }
}

const SERVICES_SINCE: &str = "Count the stored records from this time on, instead of showing the live figures: a \
    duration before now (2h), a time of day (14:05), a timestamp (2026-03-01T03:10Z) or `all`";

pub const LEVELS: [&str; 7] = ["trace", "debug", "info", "warn", "error", "critical", "fatal"];

#[derive(Args, Clone, Debug)]
pub struct LogsQuery {
    /// Search, as with --grep. Put `--` before a term that begins with a minus sign.
    #[arg(value_name = "SEARCH")]
    pub words: Vec<String>,
    #[command(flatten)]
    pub listing: Listing,
    /// Show only the last N lines of the time range. With --follow, new lines follow them.
    #[arg(
        short = 'n',
        long,
        value_name = "N",
        env = "BULKHEAD_TAIL",
        hide_env_values = true,
        value_parser = clap::value_parser!(u32).range(1..=100_000),
        conflicts_with_all = ["context", "patterns", "count_by"]
    )]
    pub tail: Option<u32>,
    /// Show only this level and more severe ones: trace, debug, info, warn, error, critical or fatal.
    #[arg(long, value_name = "LEVEL", env = "BULKHEAD_LEVEL", hide_env_values = true, value_parser = level)]
    pub level: Option<&'static str>,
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
        conflicts_with_all = ["patterns", "count_by"]
    )]
    pub context: Option<u16>,
    /// Print a line of JSON as it is stored, and not as its message followed by its other fields.
    #[arg(long, env = "BULKHEAD_RAW", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub raw: bool,
    /// Count the lines by pattern.
    #[arg(
        long,
        env = "BULKHEAD_PATTERNS",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        conflicts_with_all = ["follow", "count_by", "archive"]
    )]
    pub patterns: bool,
}

#[derive(Args, Clone, Debug)]
pub struct TracesQuery {
    /// The ID of a trace to print as a tree, or a search, as with --grep.
    #[arg(value_name = "ID | SEARCH", value_parser = search_word)]
    pub words: Vec<String>,
    #[command(flatten)]
    pub listing: Listing,
    /// Show only the last N spans of the time range. With --follow, new spans follow them.
    #[arg(
        short = 'n',
        long,
        value_name = "N",
        env = "BULKHEAD_TAIL",
        hide_env_values = true,
        value_parser = clap::value_parser!(u32).range(1..=100_000),
        conflicts_with_all = ["slowest", "count_by"]
    )]
    pub tail: Option<u32>,
    /// Show only failed spans.
    #[arg(long, value_name = "LEVEL", env = "BULKHEAD_LEVEL", hide_env_values = true, value_parser = ["error"])]
    pub level: Option<String>,
    /// Show only the N slowest spans.
    #[arg(
        long,
        value_name = "N",
        env = "BULKHEAD_SLOWEST",
        hide_env_values = true,
        conflicts_with_all = ["follow", "count_by"]
    )]
    pub slowest: Option<u16>,
    /// With --count-by, count all spans and not only the requests.
    #[arg(
        long,
        env = "BULKHEAD_ALL_SPANS",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        requires = "count_by"
    )]
    pub all_spans: bool,
}

#[derive(Args, Clone, Debug)]
pub struct MetricsQuery {
    /// Print the matching series, such as `up` or `up{job="node"}`.
    #[arg(value_name = "SELECTOR", conflicts_with_all = ["grep", "service"])]
    pub selector: Option<String>,
    /// List only the metrics whose name or help contains this text.
    #[arg(long, value_name = "TEXT", env = "BULKHEAD_GREP", hide_env_values = true)]
    pub grep: Option<String>,
    /// List only the metrics of this service.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_SERVICE", hide_env_values = true)]
    pub service: Option<String>,
    /// Print the increase per second.
    #[arg(
        long,
        env = "BULKHEAD_RATE",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        requires = "selector"
    )]
    pub rate: bool,
    /// Print the sum of the series.
    #[arg(
        long,
        env = "BULKHEAD_SUM",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        requires = "selector"
    )]
    pub sum: bool,
    /// Print one sum for each combination of these labels.
    #[arg(
        long,
        value_name = "LABELS",
        env = "BULKHEAD_SUM_BY",
        hide_env_values = true,
        value_delimiter = ',',
        requires = "selector"
    )]
    pub sum_by: Vec<String>,
    #[command(flatten)]
    pub range: TimeRange,
    #[command(flatten)]
    pub nodes: super::ScopeArgs,
    #[command(flatten)]
    pub output: FormatArgs,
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
#[command(mut_arg("since", |arg| arg.help(SERVICES_SINCE)))]
pub struct ServicesQuery {
    /// Print the routes, calls, exceptions and slowest statements of this service.
    #[arg(value_name = "NAME", conflicts_with = "calls")]
    pub name: Option<String>,
    /// Examine only the requests of this route, such as "GET /cart".
    #[arg(long, value_name = "ROUTE", env = "BULKHEAD_ROUTE", hide_env_values = true, requires = "name")]
    pub route: Option<String>,
    /// Print what has changed: between the two newest versions in the time range, or else since the range before it.
    #[arg(
        long,
        env = "BULKHEAD_CHANGES",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        requires = "name",
        conflicts_with = "route"
    )]
    pub changes: bool,
    /// With --changes, compare with the equally long range that begins at this time.
    #[arg(
        long,
        value_name = "TIME",
        env = "BULKHEAD_BASELINE",
        hide_env_values = true,
        value_parser = times::unix_ms,
        requires = "changes"
    )]
    pub baseline: Option<u64>,
    /// With --changes, compare these two versions, such as `1.4.2,1.5.0`.
    #[arg(
        long,
        value_name = "OLD,NEW",
        env = "BULKHEAD_VERSIONS",
        hide_env_values = true,
        value_parser = versions,
        requires = "changes",
        conflicts_with = "baseline"
    )]
    pub versions: Option<[String; 2]>,
    /// List calls to services, databases and queues.
    #[arg(long, env = "BULKHEAD_CALLS", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub calls: bool,
    #[command(flatten)]
    pub range: TimeRange,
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

fn versions(text: &str) -> Result<[String; 2], &'static str> {
    let (old, new) = text.split_once(',').ok_or("expected two versions, such as 1.4.2,1.5.0")?;
    Ok([old, new].map(|version| version.trim().to_owned()))
}

fn level(text: &str) -> Result<&'static str, &'static str> {
    let level = view::level_named(text).filter(|level| LEVELS.contains(level));
    level.ok_or("expected trace, debug, info, warn, error, critical or fatal")
}

/// A long hexadecimal word is a trace ID that was not copied whole, since a span ID has 16 digits.
fn search_word(text: &str) -> Result<String, &'static str> {
    if text.len() > 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        trace_id(text)
    } else {
        Ok(text.to_owned())
    }
}

pub fn trace_id(text: &str) -> Result<String, &'static str> {
    (text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then(|| text.to_owned())
        .ok_or("expected a trace ID of 32 hexadecimal digits")
}
