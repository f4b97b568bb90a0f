//! Arguments of `gateway release`.

use super::Format;
use super::query::trace_id;
use super::times::unix_ms;
use clap::builder::{FalseyValueParser, NonEmptyStringValueParser};
use clap::{ArgGroup, Args};
use model::quantity::parse_duration;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
#[command(group(
    ArgGroup::new("records").args(["trace", "pod", "service", "rule", "search", "cancel"]).multiple(true).required(true)
))]
pub struct ReleaseArgs {
    /// Release the spans and log lines of this trace.
    #[arg(long, value_name = "ID", env = "BULKHEAD_TRACE", hide_env_values = true, value_parser = trace_id)]
    pub trace: Option<String>,
    /// Release the log lines and spans of this pod.
    #[arg(
        long,
        value_name = "NAME",
        env = "BULKHEAD_POD",
        hide_env_values = true,
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub pod: Option<String>,
    /// Release the log lines and spans of this service.
    #[arg(
        long,
        value_name = "NAME",
        env = "BULKHEAD_SERVICE",
        hide_env_values = true,
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub service: Option<String>,
    /// Release what this rule of `hold_back` has held. Only with --archive must the rule still exist.
    #[arg(
        long,
        value_name = "NAME",
        env = "BULKHEAD_RULE",
        hide_env_values = true,
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub rule: Option<String>,
    /// Release the log lines and spans that this search finds.
    #[arg(
        long,
        value_name = "SEARCH",
        env = "BULKHEAD_SEARCH",
        hide_env_values = true,
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub search: Option<String>,
    /// Release only records of this namespace [default: all].
    #[arg(long, value_name = "NAME", env = "BULKHEAD_NAMESPACE", hide_env_values = true)]
    pub namespace: Option<String>,
    /// Middle of the time range: `now`, a duration before now (10m) or a timestamp (2026-03-01T03:10Z). This or --since
    /// is required without --trace and --rule.
    #[arg(
        long,
        value_name = "TIME",
        env = "BULKHEAD_AROUND",
        hide_env_values = true,
        value_parser = moment_ms,
        required_unless_present_any = ["trace", "rule", "since", "cancel"]
    )]
    pub around: Option<u64>,
    /// Start of a time range that ends now, such as 6h, 14:05 or all. --around takes precedence.
    #[arg(long, value_name = "TIME", env = "BULKHEAD_SINCE", hide_env_values = true, value_parser = unix_ms)]
    pub since: Option<u64>,
    /// Time before and after --around.
    #[arg(
        long,
        value_name = "TIME",
        env = "BULKHEAD_WINDOW",
        hide_env_values = true,
        default_value = "5m",
        value_parser = window,
        requires = "around"
    )]
    pub window: Duration,
    /// Release only to this destination [default: all that hold records back].
    #[arg(long, value_name = "KIND/NAME", env = "BULKHEAD_DESTINATION", hide_env_values = true)]
    pub destination: Option<String>,
    /// Nodes that release their records: the whole cluster, this node and its edges, or only this node.
    #[arg(
        long,
        value_name = "SCOPE",
        env = "BULKHEAD_SCOPE",
        hide_env_values = true,
        default_value = "cluster",
        value_parser = ["cluster", "edges", "node"]
    )]
    pub scope: String,
    /// Take the records from this archive of `send.archive`, whether or not they were held back. It needs --around or
    /// --since.
    #[arg(
        long,
        value_name = "NAME",
        env = "BULKHEAD_ARCHIVE",
        hide_env_values = true,
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub archive: Option<String>,
    /// End the release from an archive that is running.
    #[arg(
        long,
        env = "BULKHEAD_CANCEL",
        hide_env_values = true,
        value_parser = FalseyValueParser::new(),
        conflicts_with_all = ["trace", "pod", "service", "rule", "search", "dry_run"]
    )]
    pub cancel: bool,
    /// Only count the records.
    #[arg(long, env = "BULKHEAD_DRY_RUN", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub dry_run: bool,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}

fn moment_ms(text: &str) -> Result<u64, &'static str> {
    match text {
        "now" => Ok(telemetry::unix_ms()),
        "all" => Err("expected one point in time; use --window to widen the range"),
        _ => unix_ms(text),
    }
}

fn window(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).map_err(|_| "expected a duration such as 5m")
}
