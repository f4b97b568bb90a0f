//! Settings of `kubernetes.metadata` and `kubernetes.attributes`, which choose what is added to the records of pods.

use model::pod_metadata::MetadataTarget;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A label or an annotation of a pod, its namespace or its node that is added to the pod's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PodMetadata {
    /// The name of the attribute. In the name of a label, characters other than letters and digits become `_`.
    pub name: String,
    /// The sources, of which the first with a value is used. A source is `node.name`, or `pod`, `namespace` or `node`
    /// followed by `.label.KEY` or `.annotation.KEY`.
    pub from: Vec<String>,
    /// The kinds of records that get the value.
    #[serde(default = "all_targets")]
    pub to: Vec<MetadataTarget>,
}

fn all_targets() -> Vec<MetadataTarget> {
    MetadataTarget::ALL.into()
}

/// The attributes that the gateway adds to the OTLP resources of a pod. A list replaces the default attributes of its
/// signal, and an empty one adds none. docs/guides/kubernetes.md lists the names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PodAttributes {
    /// The attributes of log records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs: Option<Vec<String>>,
    /// The attributes of spans.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traces: Option<Vec<String>>,
    /// The attributes of metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<Vec<String>>,
}

impl PodAttributes {
    pub(crate) fn is_default(&self) -> bool {
        *self == PodAttributes::default()
    }

    /// Returns each list with its key and the kind of record that it is for.
    pub fn by_target(&self) -> [(&'static str, MetadataTarget, Option<&[String]>); 3] {
        [
            ("logs", MetadataTarget::OtlpLogs, self.logs.as_deref()),
            ("traces", MetadataTarget::OtlpTraces, self.traces.as_deref()),
            ("metrics", MetadataTarget::OtlpMetrics, self.metrics.as_deref()),
        ]
    }
}
