//! Adds pod metadata to the resources of an OTLP request.
//!
//! It takes one pass over the attributes of each resource; records are skipped by their length.
//!
//! The request itself is not changed. The result is a table of numbered attribute sets, which says for each resource in
//! turn which set it gets. The number 0 stands for no attributes.

use super::disputed::{self, disputed_attribute};
use super::identity::Identity;
use super::names::{self, AttributeSet, Wanted};
use super::sender::PodFinder;
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder};
use model::pod_metadata::{MetadataTarget, MissingMetadata};
use model::proto::otlp::request;
use model::signal::Signal;
use model::wire::{Fields, Value};
use pods::object::Pod;
use std::collections::BTreeMap;
use std::sync::Arc;

const NO_ATTRIBUTES: u32 = 0;

/// The pod, the position of the container and the attributes that are present determine what a resource gets.
type SetKey = (*const Pod, Option<usize>, AttributeSet);

/// A resource whose pod has been found.
struct PodResource<'a> {
    /// The encoded `Resource{Logs,Spans,Metrics}`.
    content: &'a [u8],
    pod: Arc<Pod>,
    /// The position of its container in the pod.
    container: Option<usize>,
    /// The wanted attributes that it already has.
    present: AttributeSet,
    is_last: bool,
}

/// The attribute sets of one request.
#[derive(Default)]
struct Sets {
    table: ResourceAttributesBuilder,
    /// A collector sends many resources of the same few pods. Each pod is held, so that its pointer stays unique.
    reusable: BTreeMap<SetKey, (u32, Arc<Pod>)>,
}

impl Sets {
    /// Returns the number of the set with the attributes that a resource lacks.
    fn find_or_add(&mut self, resource: PodResource<'_>, wanted: Wanted<'_>) -> u32 {
        let PodResource { content, pod, container, present, is_last } = resource;
        let key = (Arc::as_ptr(&pod), container, present);
        if let Some((set, _)) = self.reusable.get(&key) {
            return *set;
        }

        // Annotations can name any attribute, so the key does not say which of those the resource has.
        let mut annotated = wanted.annotated(&pod);
        let is_reusable = annotated.is_empty();
        if !is_reusable {
            Identity::of_resource(content, |own| annotated.retain(|(name, _)| name.as_bytes() != own));
        }

        let container = container.and_then(|at| pod.containers.get(at));
        let set = self.table.add(names::attributes(&pod, container, &annotated, wanted, present));
        // An SDK sends one resource, which then needs no map.
        if is_reusable && !is_last {
            self.reusable.insert(key, (set, pod));
        }
        set
    }
}

/// The fields of [`model::envelope::IntakeMetadata`] that hold a request's pod metadata.
#[derive(Debug, Default)]
pub struct RequestMetadata {
    pub resources: ResourceAttributes,
    pub promoted: Vec<String>,
    pub missing: Option<MissingMetadata>,
    pub disputed: Option<String>,
}

/// Returns the pod metadata of a request that passed [`model::otlp::check`].
pub fn metadata(finder: &mut PodFinder<'_>, signal: Signal, request: &[u8]) -> RequestMetadata {
    let target = match signal {
        Signal::Logs => MetadataTarget::OtlpLogs,
        Signal::Traces => MetadataTarget::OtlpTraces,
        Signal::Metrics => MetadataTarget::OtlpMetrics,
        Signal::Profiles => MetadataTarget::Profiles,
    };
    let pods = finder.pods;
    // The operator chooses further attributes with `kubernetes.metadata`.
    let chosen = pods.chosen().for_target(target);
    let chosen = chosen.as_ref();
    let wanted = Wanted::new(signal, pods.chosen().attributes(target), chosen);
    let is_read_by_rule = pods.is_read(target);
    let mut lacks_pod = false;
    let mut lacks_objects = false;
    let sending_pod = if is_read_by_rule { finder.sending_pod() } else { None };
    let mut disputed = None;

    let mut sets = Sets::default();
    let mut fields = Fields(request);
    while let Some(Ok(field)) = fields.next() {
        let (request::RESOURCE_GROUPS, Value::Bytes(content)) = field else { continue };
        let mut present = AttributeSet::default();
        let identity = Identity::of_resource(content, |name| present.note(name, wanted));
        let pod = finder.find(&identity);
        if is_read_by_rule {
            // While the watch works, a sender that names no pod and has the address of none is known to be no pod.
            lacks_pod |= pod.is_none() && (identity.names_a_pod() || !pods.is_watched());
            lacks_objects |= pod.as_ref().is_some_and(|pod| pods.lacks_objects(target, Some(pod)));
        }
        if let Some(sender) = &sending_pod
            && let Some(name) = disputed_attribute(content, sender, pod.as_deref(), chosen)
        {
            disputed::add(&mut disputed, &name);
        }

        let Some(pod) = pod else {
            sets.table.next(NO_ATTRIBUTES);
            continue;
        };
        let container = identity.container_in(&pod);
        let resource = PodResource { content, pod, container, present, is_last: fields.0.is_empty() };
        let set = sets.find_or_add(resource, wanted);
        sets.table.next(set);
    }

    let chosen_names = || chosen.into_iter().flat_map(|chosen| chosen.rules()).map(|rule| rule.name.clone()).collect();
    RequestMetadata {
        resources: sets.table.finish(),
        // Trace backends have no labels to promote attributes to.
        promoted: if signal == Signal::Traces { Vec::new() } else { chosen_names() },
        missing: (lacks_pod || lacks_objects).then(|| MissingMetadata { names: chosen_names(), lacks_objects }),
        disputed,
    }
}

#[cfg(test)]
mod tests;
