//! The prices with which the Usage page estimates costs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The prices with which usage is shown as the cost of 30 days.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Usage {
    #[serde(flatten)]
    pub prices: Prices,
    /// The currency of the prices, such as `EUR`, which Usage and `gateway usage` name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// The prices of the destinations that have others, by `KIND/NAME`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub destinations: BTreeMap<String, Prices>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Prices {
    /// The price of 10^9 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub price_per_gb: Option<f64>,
    /// The price of 1,000 active series for 30 days. For metrics it replaces `price_per_gb`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub price_per_1000_series: Option<f64>,
}

impl Usage {
    pub fn prices_of(&self, destination: &str) -> Prices {
        self.destinations.get(destination).copied().unwrap_or(self.prices)
    }
}
