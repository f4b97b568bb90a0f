//! The arguments of `gateway why`.

use super::query::FormatArgs;
use super::times;
use clap::Args;

#[derive(Args, Clone, Debug)]
pub struct Why {
    #[command(flatten)]
    pub subject: Subject,
    /// Consider only this namespace.
    #[arg(short, long, value_name = "NAME", env = "BULKHEAD_NAMESPACE", hide_env_values = true)]
    pub namespace: Option<String>,
    /// Start of the time range: a duration before now (2h), a time of day or a timestamp [default: 15m, or all for a
    /// trace].
    #[arg(long, value_name = "TIME", env = "BULKHEAD_SINCE", hide_env_values = true, value_parser = times::unix_ms)]
    pub since: Option<u64>,
    #[command(flatten)]
    pub format: FormatArgs,
}

#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct Subject {
    /// The name of a pod.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_POD", hide_env_values = true)]
    pub pod: Option<String>,
    /// The name of a service.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_SERVICE", hide_env_values = true)]
    pub service: Option<String>,
    /// The absolute path of a log file.
    #[arg(long, value_name = "PATH", env = "BULKHEAD_FILE", hide_env_values = true)]
    pub file: Option<String>,
    /// The address, the URL or the pod of a scrape target.
    #[arg(long, value_name = "ADDRESS", env = "BULKHEAD_TARGET", hide_env_values = true)]
    pub target: Option<String>,
    /// The ID of a trace.
    #[arg(long, value_name = "ID", env = "BULKHEAD_TRACE", hide_env_values = true)]
    pub trace: Option<String>,
}
