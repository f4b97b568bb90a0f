//! Settings of `kubernetes.metadata`: the labels and annotations that are added to the records of pods.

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
