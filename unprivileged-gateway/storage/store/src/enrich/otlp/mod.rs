//! Adds pod metadata to the resources of an OTLP request.
//!
//! It takes one pass over the attributes of each resource; records are skipped by their length.

use super::identity::Identity;
use super::names::{self, AttributeSet};
use super::sender::PodFinder;
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder};
use model::pod_metadata::MetadataTarget;
use model::proto::otlp::request;
use model::signal::Signal;
use model::wire::{Fields, Value};
use pods::object::Pod;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The pod, the position of the container and the attributes that are present determine what a resource gets.
type SetKey = (*const Pod, Option<usize>, AttributeSet);

/// The fields of [`model::envelope::IntakeMetadata`] that hold a request's pod metadata.
#[derive(Debug, Default)]
pub struct RequestMetadata {
    pub resources: ResourceAttributes,
    pub promoted: Vec<String>,
}

/// Returns the pod metadata of a request that passed [`model::otlp::check`].
pub fn metadata(finder: &mut PodFinder<'_>, signal: Signal, request: &[u8]) -> RequestMetadata {
    let chosen = finder.pods.chosen().for_target(match signal {
        Signal::Logs => MetadataTarget::OtlpLogs,
        Signal::Traces => MetadataTarget::OtlpTraces,
        Signal::Metrics => MetadataTarget::OtlpMetrics,
        Signal::Profiles => MetadataTarget::Profiles,
    });
    let chosen = chosen.as_ref();
    let mut table = ResourceAttributesBuilder::default();
    // A collector sends many resources of the same few pods. Each pod is held, so that its pointer stays unique.
    let mut sets: BTreeMap<SetKey, (u32, Arc<Pod>)> = BTreeMap::new();
    let mut fields = Fields(request);
    while let Some(Ok(field)) = fields.next() {
        let (request::RESOURCE_GROUPS, Value::Bytes(content)) = field else { continue };
        let mut present = AttributeSet::default();
        let identity = Identity::of_resource(content, |name| present.note(name, chosen));
        let set = finder.find(&identity).map_or(0, |pod| {
            let container = identity.container_in(&pod);
            let key = (Arc::as_ptr(&pod), container, present);
            if let Some((set, _)) = sets.get(&key) {
                return *set;
            }
            let container = container.and_then(|at| pod.containers.get(at));
            let set = table.add(names::attributes(&pod, container, signal, chosen, present));
            // An SDK sends one resource, which then needs no map.
            if !fields.0.is_empty() {
                sets.insert(key, (set, pod));
            }
            set
        });
        table.next(set);
    }
    // Trace backends have no labels to promote attributes to.
    let promoted = chosen.filter(|_| signal != Signal::Traces).into_iter().flat_map(|chosen| chosen.rules());
    RequestMetadata { resources: table.finish(), promoted: promoted.map(|rule| rule.name.clone()).collect() }
}

#[cfg(test)]
mod tests;
