//! Arguments of `gateway sampling`.

use super::Format;
use super::times::unix_ms;
use clap::Args;

#[derive(Args, Clone, Debug)]
pub struct SamplingArgs {
    /// Try the policies on the spans that have arrived since this time, such as 30m or 14:05.
    #[arg(long, value_name = "TIME", env = "BULKHEAD_SINCE", hide_env_values = true)]
    #[arg(default_value = "1h", value_parser = unix_ms)]
    pub since: u64,
    /// Output format.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub format: Format,
}
