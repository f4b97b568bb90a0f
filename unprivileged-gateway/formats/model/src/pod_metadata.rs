//! Defines the attributes that every pod's records get, and the rules that select further values.
//!
//! The configuration parses and checks the rules, and the pod index evaluates them.

use crate::metric_names::label;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

pub const NAMESPACE_ATTRIBUTE: &str = "k8s.namespace.name";

/// The attributes that OTLP resources of a known pod get, in the order in which they are written.
pub const BUILT_IN: [&str; 10] = [
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.pod.uid",
    "k8s.pod.start_time",
    "k8s.deployment.name",
    "k8s.node.name",
    "container.image.name",
    "container.image.tag",
    "k8s.container.name",
    APP_ATTRIBUTE,
];

/// The further attributes that `kubernetes.attributes` can list.
pub const OPTIONAL: [&str; 19] = [
    "k8s.pod.ip",
    "k8s.pod.hostname",
    "k8s.replicaset.name",
    "k8s.replicaset.uid",
    "k8s.statefulset.name",
    "k8s.statefulset.uid",
    "k8s.daemonset.name",
    "k8s.daemonset.uid",
    "k8s.job.name",
    "k8s.job.uid",
    "k8s.cronjob.name",
    NODE_UID,
    CLUSTER_UID,
    "container.id",
    "service.namespace",
    "service.name",
    "service.version",
    "service.instance.id",
    ANNOTATED,
];
pub const NODE_UID: &str = "k8s.node.uid";
pub const CLUSTER_UID: &str = "k8s.cluster.uid";
/// This entry stands for the attributes that a pod's annotations with this prefix name.
pub const ANNOTATED: &str = "resource.opentelemetry.io/*";

/// Returns the names that `kubernetes.attributes` can list.
pub fn known_attributes() -> impl Iterator<Item = &'static str> {
    BUILT_IN.into_iter().chain(OPTIONAL)
}

/// Returns a bit for each of [`known_attributes`] that is among `names`.
pub fn attribute_mask(names: &[impl AsRef<str>]) -> u32 {
    let is_listed = |known: &str| names.iter().any(|name| name.as_ref() == known);
    known_attributes().enumerate().filter(|(_, known)| is_listed(known)).map(|(at, _)| 1 << at).sum()
}

/// The attribute with the application's name. Only logs get it, where it becomes the label `app`.
pub const APP_ATTRIBUTE: &str = "k8s.pod.label.app.kubernetes.io/name";

/// The start of the names of Kubernetes' meta labels.
pub const META_PREFIX: &str = "__meta_kubernetes_";

/// The maximum number of rules.
pub const RULES_MAX: usize = 32;

/// Longer values are truncated. An annotation may have 256 KiB, and Loki rejects a label of more than 2 KiB.
pub const VALUE_BYTES_MAX: usize = 1024;

/// One value that is added to the records of pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataRule {
    /// The name of the attribute. [`crate::metric_names::label`] gives the name of the label.
    pub name: String,
    /// The first source that has a value is used.
    pub from: Vec<MetadataSource>,
    pub to: Vec<MetadataTarget>,
}

impl MetadataRule {
    /// Returns the rule that provides a meta label of a namespace or a node, such as
    /// `__meta_kubernetes_node_label_zone`, or `None` for any other name.
    pub fn for_meta_label(name: &str, to: MetadataTarget) -> Option<MetadataRule> {
        let (object, rest) = name.strip_prefix(META_PREFIX)?.split_once('_')?;
        let (map, key) = rest.split_once('_')?;
        let source: MetadataSource = format!("{object}.{map}.{key}").parse().ok()?;
        let rule = || MetadataRule { name: name.to_owned(), from: vec![source.clone()], to: vec![to] };
        (source.object() != SourceObject::Pod).then(rule)
    }

    /// Returns the rule that provides [`NODE_UID`] or [`CLUSTER_UID`], or `None` for any other attribute.
    pub fn for_attribute(name: &str, to: MetadataTarget) -> Option<MetadataRule> {
        let source = match name {
            NODE_UID => MetadataSource::NodeUid,
            CLUSTER_UID => MetadataSource::ClusterUid,
            _ => return None,
        };
        Some(MetadataRule { name: format!("{META_PREFIX}{name}"), from: vec![source], to: vec![to] })
    }

    /// Whether its value is only an input of relabelling or of `kubernetes.attributes`, and is not added by itself.
    pub fn is_meta_label(&self) -> bool {
        self.name.starts_with(META_PREFIX)
    }
}

/// A kind of record that can get pod metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum MetadataTarget {
    PodLogs,
    OtlpLogs,
    OtlpTraces,
    OtlpMetrics,
    Scrapes,
    Profiles,
}

impl MetadataTarget {
    pub const ALL: [MetadataTarget; 6] = [
        MetadataTarget::PodLogs,
        MetadataTarget::OtlpLogs,
        MetadataTarget::OtlpTraces,
        MetadataTarget::OtlpMetrics,
        MetadataTarget::Scrapes,
        MetadataTarget::Profiles,
    ];
}

/// The pod itself, its namespace or its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceObject {
    Pod,
    Namespace,
    Node,
}

/// The source of a value. It is written as `pod.label.KEY`, `node.annotation.KEY`, `node.name` and so on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataSource {
    Label(SourceObject, String),
    Annotation(SourceObject, String),
    NodeName,
    NodeUid,
    /// The UID of the namespace `kube-system`, by which OpenTelemetry identifies a cluster.
    ClusterUid,
    /// The name of the pod's workload, if that is of this kind.
    Workload(Workload),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    StatefulSet,
    DaemonSet,
    Job,
    CronJob,
}

/// The number of digits of the minute for which a CronJob has made a Job.
const SCHEDULE_DIGITS: usize = 8;

impl Workload {
    /// Returns its name, given the kind and the name of a pod's controller. The Job of a CronJob is named
    /// `NAME-MINUTE`.
    pub fn name_of<'a>(self, kind: &str, name: &'a str) -> Option<&'a str> {
        let is_minute = |text: &str| text.len() == SCHEDULE_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
        match (self, kind) {
            (Workload::StatefulSet, "StatefulSet") | (Workload::DaemonSet, "DaemonSet") | (Workload::Job, "Job") => {
                Some(name)
            }
            (Workload::CronJob, "Job") => name.rsplit_once('-').filter(|(_, end)| is_minute(end)).map(|(name, _)| name),
            _ => None,
        }
    }
}

impl MetadataSource {
    /// The object whose labels or annotations are read. The names of node and workload are fields of the pod.
    pub fn object(&self) -> SourceObject {
        match self {
            MetadataSource::Label(object, _) | MetadataSource::Annotation(object, _) => *object,
            MetadataSource::NodeUid => SourceObject::Node,
            MetadataSource::ClusterUid => SourceObject::Namespace,
            MetadataSource::NodeName | MetadataSource::Workload(_) => SourceObject::Pod,
        }
    }
}

/// The error for text that is not a valid [`MetadataSource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceError {
    UnknownForm,
    InvalidKey,
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SourceError::UnknownForm => {
                "write `pod`, `namespace` or `node` followed by `.label.KEY` or `.annotation.KEY`, or write \
                 `node`, `statefulset`, `daemonset`, `job` or `cronjob` followed by `.name`"
            }
            SourceError::InvalidKey => "write one key of letters, digits and `_ . - /`; patterns are not supported",
        })
    }
}

impl FromStr for MetadataSource {
    type Err = SourceError;

    fn from_str(text: &str) -> Result<MetadataSource, SourceError> {
        let (object, rest) = match text.split_once('.') {
            Some(("node", "name")) => return Ok(MetadataSource::NodeName),
            Some(("statefulset", "name")) => return Ok(MetadataSource::Workload(Workload::StatefulSet)),
            Some(("daemonset", "name")) => return Ok(MetadataSource::Workload(Workload::DaemonSet)),
            Some(("job", "name")) => return Ok(MetadataSource::Workload(Workload::Job)),
            Some(("cronjob", "name")) => return Ok(MetadataSource::Workload(Workload::CronJob)),
            Some(("pod", rest)) => (SourceObject::Pod, rest),
            Some(("namespace", rest)) => (SourceObject::Namespace, rest),
            Some(("node", rest)) => (SourceObject::Node, rest),
            _ => return Err(SourceError::UnknownForm),
        };
        match rest.split_once('.') {
            Some(("label" | "annotation", key)) if !is_key(key) => Err(SourceError::InvalidKey),
            Some(("label", key)) => Ok(MetadataSource::Label(object, key.to_owned())),
            Some(("annotation", key)) => Ok(MetadataSource::Annotation(object, key.to_owned())),
            _ => Err(SourceError::UnknownForm),
        }
    }
}

/// Whether a text has only the characters that Kubernetes allows in the key of a label or an annotation.
pub fn is_key(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-/".contains(&byte))
}

/// Whether `wanted` is `key`, or `key` as Prometheus spells it in a meta label (`app_kubernetes_io_name`).
pub fn matches_key(wanted: &str, key: &str) -> bool {
    let same = |(wanted, real): (u8, u8)| wanted == real || wanted == b'_' && !real.is_ascii_alphanumeric();
    wanted.len() == key.len() && wanted.bytes().zip(key.bytes()).all(same)
}

/// The name of a pair in the enrichment of a pod's log file. It says that a rule reads the pod, and that the gateway
/// did not know all of it. Its value is empty, so no backend gets it.
pub const UNKNOWN_POD: &str = "bulkhead.pod.unknown";

pub fn has_unknown_pod(enrichment: &[(String, String)]) -> bool {
    enrichment.iter().any(|(name, _)| name == UNKNOWN_POD)
}

/// Whether a name in a rule for a pod's log file may refer to something that only the Kubernetes API knows.
///
/// A stage can match every label of the pod, so that is any name but those of the file's path and content.
pub fn may_be_of_file_pod(name: &str) -> bool {
    const OF_FILES: [&str; 10] = [
        "namespace",
        "pod",
        "container",
        "k8s_namespace_name",
        "k8s_pod_name",
        "k8s_container_name",
        "stream",
        "filename",
        "trace_id",
        "span_id",
    ];
    !OF_FILES.contains(&&*label(name))
}

/// Whether the gateway may add an attribute with this name to a request even without `kubernetes.metadata`.
pub fn is_built_in(name: &str) -> bool {
    let name = label(name);
    ["namespace", "pod", "container", "node", "app"].contains(&&*name)
        || name.starts_with("k8s_")
        || name.starts_with("container_")
}

/// What the gateway could not add to the resources of an OTLP request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MissingMetadata {
    /// The names of `kubernetes.metadata`.
    pub names: Vec<String>,
    /// Whether a resource whose pod was found may lack them too, because its namespace or its node was unknown.
    pub lacks_objects: bool,
}

impl MissingMetadata {
    /// Whether a resource may lack an attribute for this reason.
    pub fn includes(&self, name: &str, has_pod: bool) -> bool {
        let is_chosen = || self.names.iter().any(|chosen| label(chosen) == label(name));
        if has_pod { self.lacks_objects && is_chosen() } else { is_built_in(name) || is_chosen() }
    }

    pub(crate) fn shortened(&self, name_bytes_max: usize) -> MissingMetadata {
        let names = self.names.iter().filter(|name| name.len() <= name_bytes_max).take(RULES_MAX);
        MissingMetadata { names: names.cloned().collect(), ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_an_object_a_field_and_a_key() {
        use MetadataSource::{Annotation, Label, NodeName};
        let table = [
            ("pod.label.example.org/team", Ok(Label(SourceObject::Pod, "example.org/team".into()))),
            ("namespace.annotation.a", Ok(Annotation(SourceObject::Namespace, "a".into()))),
            ("node.label.name", Ok(Label(SourceObject::Node, "name".into()))),
            ("node.name", Ok(NodeName)),
            ("pod.name", Err(SourceError::UnknownForm)),
            ("pod.labels.team", Err(SourceError::UnknownForm)),
            ("service.label.team", Err(SourceError::UnknownForm)),
            ("pod.label.", Err(SourceError::InvalidKey)),
            ("pod.label.team*", Err(SourceError::InvalidKey)),
        ];
        for (text, expected) in table {
            assert_eq!(text.parse(), expected, "{text}");
        }
    }

    #[test]
    fn a_key_may_be_spelled_as_in_a_meta_label() {
        assert!(matches_key("app_kubernetes_io_name", "app.kubernetes.io/name"));
        assert!(!matches_key("a.b", "a_b") && !matches_key("a_b", "axb") && !matches_key("a", "ab"));
    }
}
