//! Finds what a pod states about itself although Kubernetes says otherwise, so that it cannot choose its own tenant.
//!
//! Limitation: a sender that passes on the records of others is believed, and a pod can pose as one.

use super::identity::{attributes, text_of};
use model::pod_metadata::NAMESPACE_ATTRIBUTE;
use pods::chosen::Selection;
use pods::object::Pod;

/// Returns the value of [`model::envelope::IntakeMetadata::disputed`] for a resource that `sender` has sent itself.
/// `named` is the pod that the resource was found to describe.
pub(super) fn disputed_attribute(
    content: &[u8],
    sender: &Pod,
    named: Option<&Pod>,
    chosen: Option<&Selection<'_>>,
) -> Option<String> {
    let namespace = &*sender.meta.key.namespace;
    let mut disputed = None;
    if named.is_some_and(|named| &*named.meta.key.namespace != namespace) {
        add(&mut disputed, NAMESPACE_ATTRIBUTE);
    }

    for (name, value) in attributes(content) {
        // A value of another type can name a tenant too.
        let differs_from = |known: &str| text_of(value).is_none_or(|text| !text.is_empty() && text != known.as_bytes());
        // The short name counts only for a resource that gets no namespace from its pod.
        let is_namespace = name == NAMESPACE_ATTRIBUTE.as_bytes() || (name == b"namespace" && named.is_none());
        if is_namespace && differs_from(namespace) {
            add(&mut disputed, NAMESPACE_ATTRIBUTE);
        }
        let Some(chosen) = chosen.filter(|chosen| chosen.rules().any(|rule| rule.name.as_bytes() == name)) else {
            continue;
        };
        // A value for which Kubernetes has none is the sender's to choose.
        for (known_name, known) in chosen.attributes(named.unwrap_or(sender)) {
            if known_name.as_bytes() == name && differs_from(&known) {
                add(&mut disputed, known_name);
            }
        }
    }
    disputed
}

/// Several attributes count as the namespace, which stands for all.
pub(super) fn add(disputed: &mut Option<String>, name: &str) {
    let is_another = disputed.as_deref().is_some_and(|earlier| earlier != name);
    *disputed = Some(if is_another { NAMESPACE_ATTRIBUTE } else { name }.to_owned());
}
