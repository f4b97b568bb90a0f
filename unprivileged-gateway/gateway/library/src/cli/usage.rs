//! Arguments of `gateway usage`.

use super::Format;
use super::query::TimeRange;
use super::times::unix_ms;
use clap::{Args, ValueEnum};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RuleForm {
    Yaml,
    Helm,
    Nix,
    Test,
}

#[derive(Args, Clone, Debug)]
#[command(mut_arg("since", |since| since.help("Start of the time range, such as 6h, 14:05 or all [default: 1h]")))]
pub struct UsageQuery {
    /// Show the log pattern, span name or metric with this ID, and what can be done about it.
    pub id: Option<String>,
    /// Try an action on those records, and print its effect and its rule.
    #[arg(long = "try", value_name = "ACTION", env = "BULKHEAD_TRY", hide_env_values = true, requires = "id")]
    #[arg(value_parser = ["hold", "sample", "count", "merge", "sum", "drop", "delete"])]
    pub action: Option<String>,
    /// For `sample`, the percentage that is sent [default: 10].
    #[arg(long, value_name = "NUMBER", env = "BULKHEAD_PERCENT", hide_env_values = true, requires = "action")]
    pub percent: Option<f64>,
    /// For `sum`, the labels to remove [default: the one with the most values].
    #[arg(long, value_name = "LABELS", env = "BULKHEAD_WITHOUT", hide_env_values = true, requires = "action")]
    pub without: Option<String>,
    /// Print only the rule in this form, or its test. The effect goes to standard error.
    #[arg(long, value_name = "FORM", env = "BULKHEAD_PRINT", hide_env_values = true, requires = "action")]
    pub print: Option<RuleForm>,
    /// Show only this destination.
    #[arg(long, value_name = "KIND/NAME", env = "BULKHEAD_DESTINATION", hide_env_values = true)]
    pub destination: Option<String>,
    /// Show only this namespace.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_NAMESPACE", hide_env_values = true)]
    pub namespace: Option<String>,
    /// Show only this service.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_SERVICE", hide_env_values = true)]
    pub service: Option<String>,
    #[command(flatten)]
    pub range: TimeRange,
    /// End of the range that the growth refers to [default: the start of the time range].
    #[arg(long, value_name = "TIME", env = "BULKHEAD_COMPARE", hide_env_values = true, value_parser = unix_ms)]
    pub compare: Option<u64>,
    /// The number of senders, and of patterns, span names or metrics, that are shown for each destination.
    #[arg(long, value_name = "N", env = "BULKHEAD_LIMIT", hide_env_values = true, default_value_t = 10)]
    pub limit: usize,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}
