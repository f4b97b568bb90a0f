//! Parses the parts of a pod's spec that restrict its nodes.

use super::absent;
use pods::object::Placement;
use serde::Deserialize;
use std::sync::Arc;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Toleration {
    key: String,
    effect: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeSelector {
    #[serde(rename = "kubernetes.io/os")]
    os: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Affinity {
    #[serde(deserialize_with = "absent")]
    node_affinity: NodeAffinity,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeAffinity {
    #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution", deserialize_with = "absent")]
    required: Terms,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Terms {
    #[serde(deserialize_with = "absent")]
    node_selector_terms: Vec<Term>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Term {
    #[serde(deserialize_with = "absent")]
    match_fields: Vec<Requirement>,
    #[serde(deserialize_with = "absent")]
    match_expressions: Vec<Requirement>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Requirement {
    key: String,
    operator: String,
    #[serde(deserialize_with = "absent")]
    values: Vec<Arc<str>>,
}

impl Affinity {
    /// Returns the only value that it allows for a label or a field of the node.
    fn required(&self, key: &str) -> Option<Arc<str>> {
        let mut required = None;
        // The terms are alternatives, so all of them must demand the same value.
        for term in &self.node_affinity.required.node_selector_terms {
            let mut all = term.match_fields.iter().chain(&term.match_expressions);
            let value = &all.find(|it| it.key == key && it.operator == "In" && it.values.len() == 1)?.values[0];
            if required.is_some_and(|earlier| earlier != value) {
                return None;
            }
            required = Some(value);
        }
        required.cloned()
    }
}

pub(super) fn placement(tolerations: &[Toleration], selector: &NodeSelector, affinity: &Affinity) -> Placement {
    Placement {
        wanted_node: affinity.required("metadata.name"),
        // Every DaemonSet tolerates the taints that Kubernetes itself sets.
        tolerates_taints: tolerations
            .iter()
            .any(|it| !it.key.starts_with("node.kubernetes.io/") && it.effect != "PreferNoSchedule"),
        is_for_windows: selector.os == "windows" || affinity.required("kubernetes.io/os").as_deref() == Some("windows"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_value_of_all_alternatives_is_required() {
        let required = |systems: [&str; 2]| {
            let terms =
                systems.map(|os| json!({ "matchExpressions": [{ "key": "os", "operator": "In", "values": [os] }] }));
            let rules = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } });
            serde_json::from_value::<Affinity>(json!({ "nodeAffinity": rules })).unwrap().required("os")
        };
        assert_eq!(required(["windows", "windows"]).as_deref(), Some("windows"));
        assert_eq!(required(["windows", "linux"]), None);
    }
}
