//! The health of each service, and the volume that it sends.

use std::collections::BTreeSet;

serializable!(
    /// A pod or process, which links records to CPU profiles.
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    #[serde(untagged)]
    pub enum Instance {
        Pod {
            namespace: String,
            pod: String,
        },
        /// A process on this machine that is not in a container.
        Process {
            pid: u32,
        },
    }

    /// A notable change in the last two minutes. Services are listed in the order of these values.
    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ServiceChange {
        MoreErrors,
        Slower,
        Silent,
        New,
        #[default]
        #[serde(other)]
        None,
    }
);

deserializable!(
    pub struct ServicesResponse {
        pub services: Vec<ServiceSummary>,
        /// Whether services were omitted because there are too many or a name is too long.
        pub is_cut: bool,
    }

    /// A service's rates over the current and the previous minute. A request is a root, server or consumer span.
    pub struct ServiceSummary {
        pub name: String,
        pub change: ServiceChange,
        pub requests_per_s: f64,
        pub errors_per_s: f64,
        pub p95_ms: Option<f64>,
        pub lines_per_s: f64,
        pub error_lines_per_s: f64,
        /// The time of the first error since the last whole minute without one.
        pub errors_since_ms: Option<u64>,
        /// The CPU cores in use, or null if no instance is profiled on this node.
        pub cores: Option<f64>,
        #[serde(skip_deserializing)]
        pub instances: BTreeSet<Instance>,
        /// The failed requests and error lines of each of the last 15 minutes.
        pub error_trend: Vec<u64>,
    }

    pub struct UsageResponse {
        /// The time at which counting began.
        pub since_ms: u64,
        /// The senders, highest rate first.
        pub rows: Vec<SenderUsage>,
    }

    pub struct SenderUsage {
        pub name: String,
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        /// The time of the sender's first record.
        pub first_ms: u64,
        pub bytes: u64,
        pub records: u64,
        /// The rate over the current and the previous minute.
        pub bytes_per_s: f64,
        pub records_per_s: f64,
        /// The cost of 30 days at the current rate, or null without `usage.price_per_gb`.
        pub cost_per_month: Option<f64>,
    }
);
