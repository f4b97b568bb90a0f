//! Settings of `receive.kafka`: named consumers of Kafka's topics or of event hubs.

use crate::credential::CredentialKeys;
use crate::source_labels::with_defaults;
use crate::unit::{self, DurationText};
use crate::{Common, Credential, CredentialSecret, DestinationTls, KafkaAccess, KafkaCluster};
use crate::{LabelKeys, Relabel, StartAt, TimeSource};
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A consumer of topics in Kafka or Azure Event Hubs (docs/guides/kafka.md).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaSource {
    #[serde(flatten)]
    pub cluster: KafkaCluster,
    /// The topics to read, by the signal that they carry. A name that begins with `^` is a regular expression.
    pub topics: SourceTopics,
    /// The consumer group. The gateways that have the same one share the partitions.
    #[serde(default = "default_group")]
    pub group: String,
    /// The content of a message: an OTLP request as `otlp_proto` or `otlp_json`, one log record as `lines`, or the
    /// records that Azure's diagnostic settings write as `azure_resource_logs`.
    #[serde(default)]
    pub encoding: MessageEncoding,
    /// Where a group starts in a topic for which it has no offsets: at the `oldest` message, or `now`.
    #[serde(default = "oldest")]
    pub from: StartAt,
    /// The time after which the partitions of a gateway that has crashed go to the others, from 1s to 5m. Brokers
    /// usually require at least 6s.
    #[serde(default = "default_session_timeout", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "30s"))]
    pub session_timeout: Duration,
    /// Labels to add to every log record, unless the encoding is OTLP. Unless it is set here, `job` is `kafka`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Labels that come from the message, as `LABEL: FIELD`. The fields are `topic`, `partition`, `group_id`,
    /// `message_key`, and Azure's `category` and `resource`. If not set, `topic`, `category` and `resource` are labels;
    /// `{}` means none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field_labels: Option<BTreeMap<String, String>>,
    /// Relabelling rules that are applied after `labels` and `field_labels`. They see each field as the label
    /// `__meta_kafka_FIELD`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// Whether log records keep the time of their message or of Azure's record, or get the time of receipt. OTLP always
    /// keeps its times.
    #[serde(default = "sender")]
    pub time: TimeSource,
    /// The TLS settings, or `off` for an unencrypted connection. It is required with `brokers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<DestinationTls>,
    #[serde(flatten)]
    #[schemars(with = "CredentialKeys")]
    pub credential: Credential,
}

/// The topics of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SourceTopics {
    /// The topics with log records. The OpenTelemetry Collector writes to `otlp_logs`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logs: Vec<String>,
    /// The topics with spans. The OpenTelemetry Collector writes to `otlp_spans`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub traces: Vec<String>,
    /// The topics with metrics. The OpenTelemetry Collector writes to `otlp_metrics`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub metrics: Vec<String>,
}

/// The content of the messages that are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum MessageEncoding {
    #[default]
    OtlpProto,
    OtlpJson,
    Lines,
    AzureResourceLogs,
}

impl MessageEncoding {
    pub fn is_otlp(self) -> bool {
        matches!(self, MessageEncoding::OtlpProto | MessageEncoding::OtlpJson)
    }
}

fn default_group() -> String {
    "bulkhead".to_owned()
}

fn oldest() -> StartAt {
    StartAt::Oldest
}

fn default_session_timeout() -> Duration {
    Duration::from_secs(30)
}

fn sender() -> TimeSource {
    TimeSource::Sender
}

impl KafkaSource {
    /// The fields from which labels can be made.
    pub const FIELDS: [&str; 6] = ["topic", "partition", "group_id", "message_key", "category", "resource"];
    /// It turns the name of a field into the label that `relabel` sees.
    pub const FIELD_PREFIX: &str = "__meta_kafka_";

    /// Returns the key of the source `name`.
    pub fn section(name: &str) -> String {
        format!("receive.kafka.{name}")
    }

    /// Returns the name by which conditions know the source `name`.
    pub fn source_name(name: &str) -> String {
        format!("kafka/{name}")
    }

    /// Returns each signal that has topics, with those.
    pub fn subscriptions(&self) -> impl Iterator<Item = (Signal, &[String])> {
        let SourceTopics { logs, traces, metrics } = &self.topics;
        let all = [(Signal::Logs, &logs[..]), (Signal::Traces, &traces[..]), (Signal::Metrics, &metrics[..])];
        all.into_iter().filter(|(_, topics)| !topics.is_empty())
    }

    /// Returns `tls` and the credential in the form that destinations have, which is how they are checked and used.
    pub fn common(&self) -> Common {
        Common { tls: self.tls.clone(), credential: self.credential.clone(), ..Common::default() }
    }

    pub fn access(&self) -> KafkaAccess {
        self.cluster.access(&self.common())
    }

    pub fn secrets(&self) -> Vec<CredentialSecret> {
        [self.credential.secrets(), self.cluster.secrets()].concat()
    }

    /// Calls `read` with `labels`, `field_labels` and `relabel`, after their defaults have been filled in.
    pub fn with_label_keys<T>(&self, read: impl FnOnce(LabelKeys<'_>) -> T) -> T {
        let usual = [("topic", "topic"), ("category", "category"), ("resource", "resource")];
        let (labels, field_labels) = with_defaults(&self.labels, self.field_labels.as_ref(), "kafka", &usual);
        read(LabelKeys { labels: &labels, field_labels: &field_labels, relabel: &self.relabel })
    }
}
