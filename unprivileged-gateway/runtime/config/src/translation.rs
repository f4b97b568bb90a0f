//! Settings of the translation between OTLP metrics and series.

use metrics::translate::StartZeros;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How OTLP metrics are converted to series.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OtlpTranslation {
    /// The resource attributes that become labels of every series. `"*"` stands for all of them.
    pub resource_attributes: Vec<String>,
    /// The resource attributes that `"*"` does not include.
    pub ignored_attributes: Vec<String>,
    /// The resource attributes that are always added to `instance`, to distinguish resources that differ only in them.
    pub instance_attributes: Vec<String>,
    /// Which counters and histograms get a sample of 0 at their start time. `restarts` covers sums of deltas and series
    /// that have restarted. `all` also covers new cumulative series that started in the last 10 minutes. `off`
    /// also disables the samples that fill the gaps in a cluster member's sums.
    pub start_zeros: StartZeros,
}

impl OtlpTranslation {
    pub(crate) fn is_default(&self) -> bool {
        *self == OtlpTranslation::default()
    }
}
