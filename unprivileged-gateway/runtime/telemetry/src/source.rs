//! Describes each source of records in one table, which the metrics, the status, the store and the web UI share.

use model::signal::Signal;
use model::signal::Signal::{Logs, Metrics, Profiles, Traces};

/// Whether a sender waits until its records are durable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// The sender keeps the records until they are acknowledged, and retries.
    Acknowledged,
    /// The same, but the sender continues meanwhile, so the sync can wait.
    Pipelined,
    /// The sender does not retry, so records that are refused are lost.
    Once,
}

/// How the records reach the gateway.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ingress {
    /// Programs connect to a listener of `receive::listener`.
    Listener,
    Other,
}

struct Description {
    name: &'static str,
    title: &'static str,
    signals: &'static [Signal],
    delivery: Delivery,
    ingress: Ingress,
}

/// Defines the enum, the list of all sources and their descriptions from one table, so that they cannot disagree.
macro_rules! sources {
    ($($source:ident: $name:literal, $title:literal, $signals:expr, $delivery:ident, $ingress:ident;)*) => {
        /// The origin of a record, which is the `source` label of `bulkhead_accepted_records_total`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Source {
            $(#[doc = $title] $source,)*
        }

        impl Source {
            /// A source's position in this list is `source as usize`.
            pub const ALL: &[Source] = &[$(Source::$source,)*];

            const fn description(self) -> Description {
                match self {
                    $(Source::$source => Description {
                        name: $name,
                        title: $title,
                        signals: &$signals,
                        delivery: Delivery::$delivery,
                        ingress: Ingress::$ingress,
                    },)*
                }
            }
        }
    };
}

sources! {
    OtlpGrpc: "otlp/grpc", "OTLP", Signal::ALL, Acknowledged, Listener;
    OtlpHttp: "otlp/http", "OTLP", Signal::ALL, Acknowledged, Listener;
    RemoteWrite: "remote_write", "Remote write", [Metrics], Acknowledged, Listener;
    Loki: "loki", "Loki push", [Logs], Acknowledged, Listener;
    Syslog: "syslog", "Syslog", [Logs], Once, Listener;
    Kafka: "kafka", "Kafka", [Logs, Traces, Metrics], Acknowledged, Other;
    Probe: "probe", "Probe", [Logs, Profiles], Pipelined, Other;
    Journal: "journal", "Journal", [Logs], Acknowledged, Other;
    Docker: "docker", "Containers", [Logs], Pipelined, Other;
    Events: "events", "Kubernetes events", [Logs], Acknowledged, Other;
    Host: "host", "This host", [Metrics], Once, Other;
    SelfMetrics: "own", "This gateway", [Metrics, Traces], Once, Other;
    Scrape: "scrape", "Targets", [Metrics, Profiles], Once, Other;
    SpanMetrics: "span_metrics", "Span metrics", [Metrics], Once, Other;
    Process: "process", "Stages", [Metrics], Once, Other;
    Edge: "edge", "Other gateways", Signal::ALL, Acknowledged, Other;
    Scrapers: "scrapers", "Scrapers", [], Acknowledged, Other;
    HandOver: "leaver", "Leaving members", Signal::ALL, Acknowledged, Other;
}

impl Source {
    pub const fn name(self) -> &'static str {
        self.description().name
    }

    /// Returns the name that the web UI shows.
    pub const fn title(self) -> &'static str {
        self.description().title
    }

    /// Returns whether the sender keeps the records until they are acknowledged.
    pub fn expects_ack(self) -> bool {
        self.description().delivery != Delivery::Once
    }

    /// Returns whether the sender is blocked until its records are synced.
    pub fn is_urgent(self) -> bool {
        self.description().delivery == Delivery::Acknowledged
    }

    /// Returns whether programs connect to this source. If so, connections are counted and the sender's address selects
    /// the shard.
    pub fn is_listener(self) -> bool {
        self.description().ingress == Ingress::Listener
    }

    pub fn can_carry(self, signal: Signal) -> bool {
        self.description().signals.contains(&signal)
    }
}
