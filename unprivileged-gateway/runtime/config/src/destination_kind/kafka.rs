//! Settings of `send.kafka`.

use super::checks::{check_series, check_signals};
use super::otlp::served_signals;
use super::settings::{Facts, KindFacts, KindSettings};
use crate::checker::Checker;
use crate::kafka::{KafkaAccess, KafkaCluster, check_topic};
use crate::unit::{self, SizeText};
use crate::yaml_tree::join;
use crate::{Common, CredentialSecret};
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// This is below the default limit of a broker, and below that of Event Hubs.
const MESSAGE_BYTES_DEFAULT: u64 = 1_000_000;
const MESSAGE_BYTES_MIN: u64 = 4 << 10;
/// Event Hubs accepts requests of 1,046,528 bytes, which include the names of the topic and the client.
const EVENT_HUBS_MESSAGE_BYTES_MAX: u64 = 1_046_000;

/// A Kafka cluster or a namespace of Azure Event Hubs (docs/guides/kafka.md).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaDestination {
    #[serde(flatten)]
    pub cluster: KafkaCluster,
    /// The signals to send: `logs`, `traces` and `metrics`.
    #[serde(default = "served_signals")]
    pub signals: Vec<Signal>,
    /// The topic of each signal.
    #[serde(default)]
    pub topics: KafkaTopics,
    /// The content of a message: an OTLP request as `otlp_proto` or `otlp_json`, or one log record as `json`.
    #[serde(default)]
    pub encoding: KafkaEncoding,
    /// Put the spans of each trace into messages of their own, with the trace ID as the key, so that one partition has
    /// the whole trace.
    #[serde(default)]
    pub key_by_trace: bool,
    /// Also send scraped series, and series received through remote write, as OTLP metrics. It is `true` by
    /// default if the gateway has such series, and no other kind of destination takes them.
    #[serde(default)]
    pub series: bool,
    /// The compression of messages. With `event_hubs` it defaults to `none`, and only Premium and Dedicated accept
    /// `gzip`.
    #[serde(default)]
    pub compression: KafkaCompression,
    /// The limits of the brokers.
    #[serde(default)]
    pub limits: KafkaLimits,
    #[serde(flatten)]
    pub common: Common,
}

/// The topics of a destination. The defaults are those of the OpenTelemetry Collector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KafkaTopics {
    /// The topic of log records.
    pub logs: String,
    /// The topic of spans.
    pub traces: String,
    /// The topic of metrics.
    pub metrics: String,
}

impl Default for KafkaTopics {
    fn default() -> KafkaTopics {
        KafkaTopics { logs: "otlp_logs".into(), traces: "otlp_spans".into(), metrics: "otlp_metrics".into() }
    }
}

impl KafkaTopics {
    /// Returns `None` for profiles.
    pub fn of(&self, signal: Signal) -> Option<&str> {
        match signal {
            Signal::Logs => Some(&self.logs),
            Signal::Traces => Some(&self.traces),
            Signal::Metrics => Some(&self.metrics),
            Signal::Profiles => None,
        }
    }
}

/// The content of the messages that are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum KafkaEncoding {
    #[default]
    OtlpProto,
    OtlpJson,
    Json,
}

/// The compression of batches of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum KafkaCompression {
    None,
    Gzip,
    Snappy,
    Lz4,
    #[default]
    Zstd,
}

/// The limits of Kafka's brokers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KafkaLimits {
    /// The maximum size of a message or a batch before compression, from 4KiB to 16MiB. It should not exceed the
    /// topic's `max.message.bytes`. A single record that does not fit is quarantined.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub message: u64,
}

impl KafkaLimits {
    pub const MESSAGE_BYTES_MAX: u64 = 16 << 20;
}

impl Default for KafkaLimits {
    fn default() -> KafkaLimits {
        KafkaLimits { message: MESSAGE_BYTES_DEFAULT }
    }
}

impl KafkaDestination {
    pub fn access(&self) -> KafkaAccess {
        self.cluster.access(&self.common)
    }

    fn check_topics(&self, checker: &mut Checker<'_>, path: &str) {
        let signals_at = join(path, "signals");
        if self.encoding == KafkaEncoding::Json && self.signals != [Signal::Logs] {
            let message = format!("the encoding `json` of `{path}` carries only logs");
            return checker.error(&signals_at, message, "set `signals: [ logs ]`, or use `otlp_json`");
        }

        for (index, signal) in self.signals.iter().enumerate() {
            let Some(topic) = self.topics.of(*signal) else {
                checker.error(&signals_at, format!("`{path}` cannot send {signal}"), format!("remove `{signal}`"));
                continue;
            };
            let at = format!("{path}.topics.{signal}");
            check_topic(checker, &at, topic);
            let is_shared = |other: &&Signal| *other != signal && self.topics.of(**other) == Some(topic);
            if let Some(other) = self.signals[..index].iter().find(is_shared) {
                let message = format!("`{path}` sends {other} and {signal} to the same topic");
                checker.error(
                    &at,
                    message,
                    "give each signal its own topic, because a message does not name its signal",
                );
            }
        }
    }

    fn check_limits(&self, checker: &mut Checker<'_>, path: &str) {
        let at = join(path, "limits.message");
        checker.at_least(&at, self.limits.message, MESSAGE_BYTES_MIN);
        if self.cluster.event_hubs.is_none() {
            if self.limits.message > KafkaLimits::MESSAGE_BYTES_MAX {
                checker.error(&at, format!("`{at}` is above the maximum"), "set it to 16MiB or less");
            }
            return;
        }

        if self.limits.message > EVENT_HUBS_MESSAGE_BYTES_MAX {
            let message = format!("`{at}` allows requests at which Event Hubs closes the connection");
            checker.error(&at, message, format!("set it to {EVENT_HUBS_MESSAGE_BYTES_MAX}B or less"));
        }
        if !matches!(self.compression, KafkaCompression::None | KafkaCompression::Gzip) {
            let message = "Event Hubs supports only gzip, and only on Premium and Dedicated".to_owned();
            checker.error(&join(path, "compression"), message, "use `none` or `gzip`");
        }
    }
}

impl KindSettings for KafkaDestination {
    fn kind_facts() -> KindFacts {
        KindFacts { translates_series: true, needs_kafka: true, ..KindFacts::default() }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            asks_for_series: self.series,
            needs_start_times: self.series,
            ..Facts::new(&self.common, &self.signals)
        }
    }

    fn url(&self) -> String {
        format!("kafka://{}", self.access().address())
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        (Vec::new(), &mut self.common)
    }

    fn own_secrets(&self) -> Vec<CredentialSecret> {
        self.cluster.secrets()
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        self.cluster.check(checker, path, &self.common);
        check_signals(checker, path, &self.signals, "logs, traces and metrics");
        check_series(checker, path, self.series, &self.signals);
        self.check_topics(checker, path);
        self.check_limits(checker, path);
        if self.key_by_trace && !self.signals.contains(&Signal::Traces) {
            let at = join(path, "key_by_trace");
            checker.error(&at, format!("`{at}` has no effect, because `{path}` does not send traces"), "remove it");
        }

        let Common { route, headers, success_texts, .. } = &self.common;
        let unused = [
            ("proxy", route.proxy.as_ref().is_some_and(|proxy| proxy != "off")),
            ("no_proxy", route.no_proxy.is_some()),
            ("headers", !headers.is_empty()),
            ("success_texts", !success_texts.is_empty()),
        ];
        for (key, _) in unused.into_iter().filter(|(_, is_set)| *is_set) {
            let at = join(path, key);
            checker.error(&at, format!("`{at}` does not apply to Kafka"), "remove it");
        }
    }
}
