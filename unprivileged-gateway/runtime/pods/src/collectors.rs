//! Finds the nodes that should have a collector, from the pods alone.
//!
//! A node should have one if the collector's DaemonSet has made a pod for it, or if another pod shows that the node has
//! no taint that would keep the collector away.
//!
//! Limitation: if the DaemonSet has not created a node's pod, that node is found only if it has no taint, and the
//! DaemonSet no selector.

use crate::object::Pod;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the nodes for the pods of a DaemonSet, each with whether that pod exists. `on_all_nodes` says that the
/// DaemonSet selects all nodes with Linux.
pub fn expected_nodes(
    pods: &[Arc<Pod>],
    namespace: &str,
    daemon_set: &str,
    on_all_nodes: bool,
) -> BTreeMap<Arc<str>, bool> {
    let controller = Some(("DaemonSet".to_owned(), daemon_set.to_owned()));
    let mut nodes = BTreeMap::new();
    for pod in pods {
        if pod.controller == controller && *pod.meta.key.namespace == *namespace {
            // A pod that is not scheduled yet names its node only in its affinity.
            nodes.insert(pod.placement.wanted_node.as_ref().unwrap_or(&pod.node).clone(), true);
        } else if on_all_nodes && shows_untainted_node(pod) {
            nodes.entry(pod.node.clone()).or_insert(false);
        }
    }

    for pod in pods.iter().filter(|pod| pod.placement.is_for_windows) {
        nodes.remove(&pod.node);
    }
    // Other unscheduled pods have added an empty name.
    nodes.remove("");
    nodes
}

/// Whether the pod could not run on a node with a taint. A static pod, which has `mirror`, runs despite any taint.
fn shows_untainted_node(pod: &Pod) -> bool {
    !pod.placement.tolerates_taints && pod.mirror.is_none() && !pod.has_ended()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(node: &str, change: fn(&mut Pod)) -> Arc<Pod> {
        let mut pod = Pod { node: node.into(), ..crate::sample("a", "") };
        change(&mut pod);
        Arc::new(pod)
    }

    #[test]
    fn a_node_is_expected_only_if_the_collector_could_run_there() {
        let pods = [
            on("crashing", |pod| pod.controller = Some(("DaemonSet".into(), "agent".into()))),
            on("", |pod| {
                pod.controller = Some(("DaemonSet".into(), "agent".into()));
                pod.placement.wanted_node = Some("full".into());
            }),
            on("", |_| {}),
            on("crashing", |_| {}),
            on("plain", |_| {}),
            on("tainted", |pod| pod.placement.tolerates_taints = true),
            on("control-plane", |pod| pod.mirror = Some("1".into())),
            on("windows", |pod| pod.placement.is_for_windows = true),
            on("windows", |_| {}),
        ];
        let expected = |namespace, on_all| format!("{:?}", expected_nodes(&pods, namespace, "agent", on_all));

        assert_eq!(expected("shop", true), r#"{"crashing": true, "full": true, "plain": false}"#);
        assert_eq!(expected("shop", false), r#"{"crashing": true, "full": true}"#);
        assert_eq!(expected("other", false), "{}");
    }
}
