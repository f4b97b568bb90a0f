//! What each destination gets and why, and what a change of the rules would save.

use crate::NodeAnswer;

deserializable!(
    /// What was sent of the records that have arrived in a time range, by the rules of their time.
    pub struct UsageCauses {
        pub from_ms: u64,
        pub to_ms: u64,
        /// One entry for each destination and signal, the largest first.
        pub flows: Vec<UsageFlow>,
        /// The rules of destinations that are active or have saved something in the range, the largest saving first.
        pub rules: Vec<RuleSaving>,
        pub stages: Vec<StageSaving>,
        /// The metrics that have exceeded the `max_series` of a stage `sum`.
        pub overflows: Vec<SeriesOverflow>,
        /// Whether the figures were scaled up from a part of the records.
        pub is_estimate: bool,
        /// The value of `usage.currency`, or an empty string.
        pub currency: String,
        pub nodes: Vec<NodeAnswer>,
    }

    /// The records of one signal that one destination gets.
    pub struct UsageFlow {
        /// The destination as `KIND/NAME`.
        pub destination: String,
        pub signal: String,
        /// The name of an archive that gets all these records too, so that holding them back loses none.
        pub archive: Option<String>,
        /// The start of the part of the range that is stored.
        pub from_ms: u64,
        pub figures: UsageFigures,
        /// The largest come first, here and in `causes`.
        pub senders: Vec<UsageSender>,
        /// The largest log patterns, span names or metrics.
        pub causes: Vec<UsageCause>,
        /// The largest attributes of lines and spans. Their bytes are a part of those in `causes`.
        pub attributes: Vec<UsageCause>,
    }

    /// What one rule has kept from its destination. A record that several rules hold counts for each of them.
    pub struct RuleSaving {
        pub destination: String,
        pub signal: String,
        /// `hold_back` or `repeats`.
        pub kind: String,
        /// The name of a rule of `hold_back`.
        pub name: String,
        /// Whether some node still has the rule.
        pub is_active: bool,
        /// The records that the destination has not got, and their size in its format.
        pub records: u64,
        pub bytes: u64,
        /// The cost of these bytes in 30 days at the same rate, or null without a price in `usage`.
        pub cost_per_month: Option<f64>,
        /// The records that a release of the rule would send, and those that releases have sent in the range.
        pub held: u64,
        pub released: u64,
    }

    /// A stage `drop` or `sample`.
    pub struct StageSaving {
        pub name: String,
        pub signal: String,
        /// The records that it has dropped since the nodes started. They are not stored, so the range does not apply.
        pub dropped: u64,
    }

    pub struct UsageFigures {
        pub records: u64,
        /// The size before compression. For Loki it is that of the lines and their structured metadata, and for other
        /// destinations that of the encoded records.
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

    /// A log pattern, a span name, a metric or an attribute of one service.
    pub struct UsageCause {
        /// A hash of its destination, its sender, its level and its name.
        pub id: String,
        pub namespace: String,
        pub service: String,
        pub level: String,
        /// In a pattern, `<*>` stands for a variable word. A name that ends in `_bucket` covers the whole histogram.
        pub name: String,
        pub is_attribute: bool,
        /// The more specific patterns that have some of the lines which this pattern covers.
        pub except: Vec<String>,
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
        /// The messages or names of the records that would no longer be stored, although no destination gets them now.
        /// They are limited like the `messages` of a flow.
        pub unsent_messages: Vec<TakenMessage>,
        /// The number of such records whose messages are not listed.
        pub other_unsent_records: u64,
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
        /// The different messages or names of which fewer records would be sent, the most frequent first. Of more than
        /// 200, it has the 100 most frequent and the 100 rarest.
        pub messages: Vec<TakenMessage>,
        /// The records that would no longer be sent, and whose messages are not listed.
        pub other_records: u64,
        /// Like `messages` and `other_records`, for the records that would still be sent, but with another message.
        #[serde(default)]
        pub changed_messages: Vec<TakenMessage>,
        #[serde(default)]
        pub other_changed_records: u64,
        /// The spans that would still be sent, but without their parents.
        pub orphaned_spans: u64,
    }

    pub struct TakenMessage {
        pub namespace: String,
        pub service: String,
        pub level: String,
        /// The message of a line, in which `<*>` stands for a word with a digit, or the name of a span or a metric.
        pub message: String,
        pub records: u64,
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
