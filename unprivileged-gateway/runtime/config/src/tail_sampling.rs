//! Settings of `tail_sampling`, with the keys of the OpenTelemetry Collector's processor of that name.
//!
//! A schema cannot be recursive here, so each level at which policies can be nested has a type of its own.

use crate::Conditions;
use crate::unit::{self, DurationText, FreeText, SizeText};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Sends only the traces that a policy selects, each of them whole. The others stay in the WAL for `storage.retain`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TailSampling {
    /// A trace is sent if one of these selects it, and no `drop` policy does.
    pub policies: Vec<SamplingPolicy>,
    /// The time from the arrival of a trace's first span to its decision, from 1s to 10m.
    #[serde(default = "seconds::<30>", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "30s"))]
    pub decision_wait: Duration,
    /// How long after a decision further spans follow it or can turn it, at most 6h.
    #[serde(default = "seconds::<900>", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "15m"))]
    pub late_window: Duration,
    /// How long decisions wait for a member that is restarting or leaving, from 2s to 5m.
    #[serde(default = "seconds::<60>", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "1m"))]
    pub patience: Duration,
    /// The maximum memory for summaries and decisions, in addition to `memory.budget`. Traces that do not fit are sent.
    #[serde(default = "default_memory", with = "unit::size")]
    #[schemars(with = "SizeText", extend("default" = "128MiB"))]
    pub max_memory: u64,
}

fn seconds<const SECONDS: u64>() -> Duration {
    Duration::from_secs(SECONDS)
}

fn default_memory() -> u64 {
    128 << 20
}

/// A policy, which has exactly one of the sections that select traces.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SamplingPolicy {
    #[serde(flatten)]
    pub simple: SimplePolicy,
    /// Selects the traces that all of its policies select.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub and: Option<AndPolicy>,
    /// Selects the traces that its policy does not select.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not: Option<NotPolicy>,
    /// Excludes the traces that all of its policies select, whatever the other policies say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop: Option<DropPolicy>,
    /// Divides a rate among policies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub composite: Option<CompositePolicy>,
}

/// A policy that contains no others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SimplePolicy {
    /// The name in metrics and in the web UI. The default is the policy's type.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(with = "FreeText")]
    pub name: String,
    /// The name of the section that the policy has. It is needed only for `always_sample`, which selects all traces,
    /// and for `trace_flags`, which selects those with the flag `sampled`.
    #[serde(rename = "type", skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Selects the traces with a span that meets these conditions, which are written as in `process`.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub selector: Option<Conditions>,
    /// Selects the traces with a span that has one of these statuses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_code: Option<StatusPolicy>,
    /// Selects by the time from the earliest start to the latest end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency: Option<LatencyPolicy>,
    /// Selects by a string attribute of a span or its resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub string_attribute: Option<StringPolicy>,
    /// Selects by an integer attribute of a span or its resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numeric_attribute: Option<NumericPolicy>,
    /// Selects by a boolean attribute of a span or its resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boolean_attribute: Option<BooleanPolicy>,
    /// Selects by a member of a span's trace state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_state: Option<TraceStatePolicy>,
    /// Selects the traces with a span or an event that meets a condition in OTTL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ottl_condition: Option<OttlPolicy>,
    /// Selects by the number of spans.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub span_count: Option<SpanCountPolicy>,
    /// Selects a percentage of the traces by their IDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probabilistic: Option<ProbabilisticPolicy>,
    /// Selects traces up to a number of spans per second in the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limiting: Option<SpanRatePolicy>,
    /// Selects traces up to a number of bytes per second in the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_limiting: Option<ByteRatePolicy>,
    /// Selects the slowest traces of each route in each interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slowest: Option<SlowestPolicy>,
    /// Selects the traces of rare routes, and as many of the frequent ones as a rate for the whole cluster allows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<BudgetPolicy>,
}

/// A policy within `and` or `drop`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AndSubPolicy {
    #[serde(flatten)]
    pub simple: SimplePolicy,
    /// Selects the traces that its policy does not select.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not: Option<NotPolicy>,
}

/// A policy within `composite`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CompositeSubPolicy {
    #[serde(flatten)]
    pub simple: SimplePolicy,
    /// Selects the traces that all of its policies select.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub and: Option<AndPolicy>,
}

/// Defines the sections of policies, which all have the same derives.
macro_rules! sections {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        $item
    )*};
}

sections!(
    pub struct AndPolicy {
        /// Each policy sees only the traces that the ones before it have selected.
        pub and_sub_policy: Vec<AndSubPolicy>,
    }

    pub struct NotPolicy {
        /// The policy whose result is inverted.
        pub not_sub_policy: SimplePolicy,
    }

    pub struct DropPolicy {
        /// The policies that must all select a trace.
        pub drop_sub_policy: Vec<AndSubPolicy>,
    }

    pub struct CompositePolicy {
        /// The rate of the whole cluster.
        pub max_total_spans_per_second: u64,
        /// The first of these that selects a trace decides: the trace is sent if that policy's rate allows it.
        pub composite_sub_policy: Vec<CompositeSubPolicy>,
        /// The names of the policies. If it is set, it must have the order of `composite_sub_policy`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub policy_order: Vec<String>,
        /// The policies' parts of the rate. A policy that is not listed gets the rate divided by their number.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub rate_allocation: Vec<RateAllocation>,
    }

    pub struct RateAllocation {
        /// The name of a policy in `composite_sub_policy`.
        #[schemars(with = "FreeText")]
        pub policy: String,
        /// Its percentage of the rate.
        pub percent: u32,
    }

    pub struct StatusPolicy {
        /// The statuses.
        pub status_codes: Vec<SpanStatus>,
    }

    pub struct LatencyPolicy {
        /// The trace takes more than this many whole milliseconds.
        #[serde(default)]
        pub threshold_ms: u64,
        /// The trace takes at most this many. 0 means no limit.
        #[serde(default)]
        pub upper_threshold_ms: u64,
    }

    pub struct StringPolicy {
        /// The name of the attribute.
        pub key: String,
        /// The attribute has one of these values.
        #[schemars(with = "Vec<FreeText>")]
        pub values: Vec<String>,
        /// Whether the values are regular expressions, which may match any part of the attribute.
        #[serde(default)]
        pub enabled_regex_matching: bool,
        /// Select the traces in which no span and no resource has such a value.
        #[serde(default)]
        pub invert_match: bool,
    }

    pub struct NumericPolicy {
        /// The name of the attribute.
        pub key: String,
        /// The smallest selected value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub min_value: Option<f64>,
        /// The largest selected value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub max_value: Option<f64>,
        /// Select the traces in which no span and no resource has such a value.
        #[serde(default)]
        pub invert_match: bool,
    }

    pub struct BooleanPolicy {
        /// The name of the attribute.
        pub key: String,
        /// The selected value.
        #[serde(default)]
        pub value: bool,
        /// Select the traces in which no span and no resource has that value.
        #[serde(default)]
        pub invert_match: bool,
    }

    pub struct TraceStatePolicy {
        /// The key of the member.
        pub key: String,
        /// The member has one of these values.
        #[schemars(with = "Vec<FreeText>")]
        pub values: Vec<String>,
    }

    pub struct OttlPolicy {
        /// Conditions on a span, of which one must hold.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(with = "Vec<FreeText>")]
        pub span: Vec<String>,
        /// Conditions on an event of a span, of which one must hold.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(with = "Vec<FreeText>")]
        pub spanevent: Vec<String>,
        /// A condition that fails for a span does not hold for it, in either mode.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub error_mode: Option<PolicyErrorMode>,
    }

    pub struct SpanCountPolicy {
        /// The smallest selected number.
        #[serde(default)]
        pub min_spans: u32,
        /// The largest selected number. 0 means no limit.
        #[serde(default)]
        pub max_spans: u32,
    }

    pub struct ProbabilisticPolicy {
        /// The percentage, from 0 to 100.
        pub sampling_percentage: f64,
        /// Another text selects other traces.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        #[schemars(with = "FreeText")]
        pub hash_salt: String,
    }

    pub struct SpanRatePolicy {
        /// The rate.
        pub spans_per_second: u64,
        /// The number of spans that each member may select at once. The default is twice the rate.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub burst_capacity: Option<u64>,
    }

    pub struct ByteRatePolicy {
        /// The rate, in bytes of the encoded spans.
        pub bytes_per_second: u64,
        /// The number of bytes that each member may select at once. The default is twice the rate.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub burst_capacity: Option<u64>,
    }

    pub struct SlowestPolicy {
        /// The number of traces of each route. A route is the service and the name of the root span.
        pub count: u32,
        /// The interval, from 1s to 5m. All decisions wait for its end, and are made by one member.
        #[serde(default = "seconds::<60>", with = "unit::duration")]
        #[schemars(with = "DurationText", extend("default" = "1m"))]
        pub interval: Duration,
    }

    pub struct BudgetPolicy {
        /// The rate in spans.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub spans_per_second: Option<u64>,
        /// The rate in bytes of the encoded spans, in place of `spans_per_second`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub bytes_per_second: Option<u64>,
    }
);

/// The variants have the numbers of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(inline)]
pub enum SpanStatus {
    Unset,
    Ok,
    Error,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum PolicyErrorMode {
    Ignore,
    Silent,
}
