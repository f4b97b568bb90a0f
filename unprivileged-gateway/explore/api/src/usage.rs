//! What each destination gets and why, and what a change of the rules would save.

use crate::NodeAnswer;

deserializable!(
    /// What the active rules send of the records that have arrived in a time range.
    pub struct UsageCauses {
        pub from_ms: u64,
        pub to_ms: u64,
        /// One entry for each destination and signal, the largest first.
        pub flows: Vec<UsageFlow>,
        /// The metrics that have exceeded the `max_series` of a stage `sum`.
        pub overflows: Vec<SeriesOverflow>,
        /// Whether the figures were scaled up from a part of the records.
        pub is_estimate: bool,
        pub nodes: Vec<NodeAnswer>,
    }

    /// The records of one signal that one destination gets.
    pub struct UsageFlow {
        /// The destination as `KIND/NAME`.
        pub destination: String,
        pub signal: String,
        /// The start of the part of the range that is stored.
        pub from_ms: u64,
        pub figures: UsageFigures,
        /// The largest come first, here and in `causes`.
        pub senders: Vec<UsageSender>,
        /// The largest log patterns, span names or metrics.
        pub causes: Vec<UsageCause>,
    }

    pub struct UsageFigures {
        pub records: u64,
        /// The text and the attributes of log records, and the encoded size of other records.
        pub bytes: u64,
        /// For metrics, the series that are active at the end of the range.
        pub series: Option<u64>,
        /// The change of the series, or else of the bytes per second, since the earlier range: 0.5 is half as much
        /// again. It is null if that range is not stored, or if it had none.
        pub growth: Option<f64>,
        /// Whether the earlier range is stored and had none.
        pub is_new: bool,
        /// The cost of 30 days at this rate, or null without a price in `usage`.
        pub cost_per_month: Option<f64>,
    }

    pub struct UsageSender {
        pub namespace: String,
        pub service: String,
        pub figures: UsageFigures,
    }

    /// A log pattern, a span name or a metric of one service.
    pub struct UsageCause {
        /// A hash of its destination, its sender, its level and its name.
        pub id: String,
        pub namespace: String,
        pub service: String,
        pub level: String,
        /// In a pattern, `<*>` stands for a variable word. A name that ends in `_bucket` covers the whole histogram.
        pub name: String,
        pub figures: UsageFigures,
        /// The labels that have more than one value, the one with the most first.
        pub labels: Vec<UsageLabel>,
        /// The values of `action` that `/api/v1/usage/rule` accepts for it.
        pub actions: Vec<String>,
    }

    pub struct UsageLabel {
        pub name: String,
        pub values: u64,
        /// The number of its values in the earlier range, or null if that is not stored.
        pub earlier_values: Option<u64>,
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    pub struct SeriesOverflow {
        pub stage: String,
        pub metric: String,
        /// The label that has the most values among the series beyond the limit.
        pub label: String,
    }

    /// What a change of the rules would have done to the records of a time range.
    pub struct RuleEffect {
        pub from_ms: u64,
        pub to_ms: u64,
        /// The destinations and signals that it changes.
        pub flows: Vec<FlowEffect>,
        /// The effects that are probably not intended.
        pub warnings: Vec<String>,
        /// What the figures do not include.
        pub notes: Vec<String>,
        pub is_estimate: bool,
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct FlowEffect {
        pub destination: String,
        pub signal: String,
        pub before: UsageFigures,
        pub after: UsageFigures,
        pub examples: Vec<ChangedRecord>,
        /// The error lines or failed spans that would no longer be sent, and some of them.
        pub lost_errors: u64,
        pub error_examples: Vec<String>,
    }

    pub struct ChangedRecord {
        /// It is null for a record that is not sent now.
        pub before: Option<String>,
        /// It is null for a record that would not be sent.
        pub after: Option<String>,
    }

    /// A rule for one cause, with its effect.
    pub struct RuleOffer {
        pub effect: RuleEffect,
        /// The rule for `gateway.yaml`, for Helm values and for NixOS.
        pub yaml: String,
        pub helm: String,
        pub nix: String,
        /// A file for `gateway test`, or null if no stored record is affected.
        pub test: Option<String>,
    }
);
