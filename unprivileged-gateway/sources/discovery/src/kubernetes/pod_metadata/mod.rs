//! Implements `kubernetes.metadata`: watches the namespaces and nodes that it reads, and labels the targets of pods.
//!
//! A kind is watched only if a rule reads it, and each object is reduced to the chosen keys as it is parsed. A change
//! of any other key therefore causes no event. Without permission to watch a kind, records lack its values.

mod targets;

use super::WatchOutputs;
use super::watch::{RetryDelays, Watch, WatchEvent};
use crate::wire::{Kind, ObjectMetadata};
use kube::Client;
use model::pod_metadata::{MetadataRule, MetadataTarget, SourceObject};
use pods::PodIndex;
use pods::chosen::{reads, reduce};
use pods::object::Meta;
use serde::Deserialize;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

tokio::task_local! {
    /// [`Kind::convert`] is called by serde and has no parameter for the rules, so a watch's task holds them.
    static RULES: Arc<[MetadataRule]>;
}

/// Starts the tasks that the rules need. They run until the returned set is dropped.
///
/// Jobs must be published to the returned outputs, which pass them on to `outputs` with their labels. `has_all_pods`
/// tells whether pods of other nodes than `kubernetes.node` are watched.
pub(super) fn start(
    config: &super::settings::WatchSettings,
    client: &Client,
    mut outputs: WatchOutputs,
    delays: RetryDelays,
    has_all_pods: bool,
) -> (WatchOutputs, JoinSet<()>) {
    let kubernetes = config.kubernetes.clone().unwrap_or_default();
    let rules: Arc<[MetadataRule]> = config.metadata.as_slice().into();
    outputs.pods.chosen().set_rules(&rules);
    let mut tasks = JoinSet::new();
    let changes = watch::Sender::new(());
    let watch = |fields| Watch { client: client.clone(), fields, delays, status: outputs.status.clone() };
    if reads(&rules, SourceObject::Namespace) {
        let follow = follow::<false>(watch(String::new()), outputs.pods.clone(), changes.clone());
        tasks.spawn(RULES.scope(rules.clone(), follow));
    }
    if reads(&rules, SourceObject::Node) {
        let fields = node_selector(&rules, &kubernetes.node, has_all_pods);
        tasks.spawn(RULES.scope(rules.clone(), follow::<true>(watch(fields), outputs.pods.clone(), changes.clone())));
    }
    for (registry, target) in
        [(&mut outputs.registry, MetadataTarget::Scrapes), (&mut outputs.profiles, MetadataTarget::Profiles)]
    {
        if outputs.pods.chosen().for_target(target).is_some() {
            let labelled = std::mem::take(registry);
            let missing = outputs.missing.another(targets::LABELS);
            let pods = outputs.pods.clone();
            tasks.spawn(targets::label(registry.clone(), labelled, pods, target, changes.clone(), missing));
        }
    }
    (outputs, tasks)
}

/// Selects only the local node, unless records of pods on other nodes may need the metadata of their nodes.
fn node_selector(rules: &[MetadataRule], node: &str, has_all_pods: bool) -> String {
    let needs_others = |rule: &MetadataRule| {
        reads(std::slice::from_ref(rule), SourceObject::Node) && rule.to.iter().any(|to| *to != MetadataTarget::PodLogs)
    };
    if node.is_empty() || has_all_pods && rules.iter().any(needs_others) {
        return String::new();
    }
    format!("metadata.name={node}")
}

async fn follow<const NODES: bool>(watch: Watch, pods: PodIndex, changes: watch::Sender<()>) {
    let object = Reduced::<NODES>::OBJECT;
    let feed = |event: WatchEvent<Meta>| {
        if !matches!(event, WatchEvent::Interrupted(_)) {
            pods.objects_arrived();
        }
        match event {
            WatchEvent::Listed { all, .. } => pods.chosen().replace_all(object, &all),
            WatchEvent::Changed(change) => match change.new {
                Some(new) => pods.chosen().put(object, new),
                None => pods.chosen().remove(object, &change.key.name),
            },
            // The last known values stay in use.
            WatchEvent::Interrupted(_) => {}
        }
        pods.stop_awaiting(object);
        changes.send_replace(());
        std::future::ready(())
    };
    watch.run::<Reduced<NODES>, _>(feed).await;
}

/// The kind `Node` or `Namespace`, reduced to the chosen keys.
struct Reduced<const NODES: bool>;

impl<const NODES: bool> Reduced<NODES> {
    const OBJECT: SourceObject = if NODES { SourceObject::Node } else { SourceObject::Namespace };
}

#[derive(Deserialize)]
struct ReducedWire {
    metadata: ObjectMetadata,
}

impl<const NODES: bool> Kind for Reduced<NODES> {
    const GROUP: &'static str = "";
    const KIND: &'static str = if NODES { "Node" } else { "Namespace" };
    const PLURAL: &'static str = if NODES { "nodes" } else { "namespaces" };
    type Wire = ReducedWire;
    type Object = Meta;

    fn convert(ReducedWire { mut metadata }: ReducedWire) -> Meta {
        RULES.with(|rules| reduce(rules, Self::OBJECT, metadata.meta()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pods::chosen::sample_rule;

    #[test]
    fn only_the_local_node_is_watched_where_that_suffices() {
        let everywhere = [sample_rule("zone", &["node.label.zone"])];
        let lines_only = [
            MetadataRule { to: vec![MetadataTarget::PodLogs], ..everywhere[0].clone() },
            sample_rule("n", &["node.name"]),
        ];
        assert_eq!(node_selector(&everywhere, "n1", false), "metadata.name=n1");
        assert_eq!(node_selector(&lines_only, "n1", true), "metadata.name=n1");
        assert_eq!(node_selector(&everywhere, "n1", true), "");
        assert_eq!(node_selector(&lines_only, "", true), "");
    }
}
