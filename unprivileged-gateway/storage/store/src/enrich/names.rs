//! The resource attributes that describe a pod.
//!
//! These are the default attributes of the collector's `k8sattributes` processor, under the same names. Logs also get
//! the application name, which becomes Loki's `app` label. The values of `kubernetes.metadata` come last.

use model::attributes::put;
use model::pod_metadata::{APP_ATTRIBUTE, BUILT_IN, RULES_MAX};
use model::signal::Signal;
use pods::chosen::Selection;
use pods::object::{Container, Pod};

/// The pod label with the application name (Kubernetes, "Recommended Labels").
const APP: &str = "app.kubernetes.io/name";
/// The label that a Deployment sets on its pods. Its value is the suffix of the ReplicaSet's name.
const TEMPLATE_HASH: &str = "pod-template-hash";

const TYPICAL_ATTRIBUTES_BYTES: usize = 448;

/// The attributes that a resource has, among those that could be added: a bit for each of [`BUILT_IN`], followed by a
/// bit for each chosen one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AttributeSet(u64);

const _: () = assert!(BUILT_IN.len() + RULES_MAX <= u64::BITS as usize);

impl AttributeSet {
    pub(super) fn note(&mut self, name: &[u8], chosen: Option<&Selection<'_>>) {
        if let Some(at) = BUILT_IN.iter().position(|known| known.as_bytes() == name) {
            self.0 |= 1 << at;
        }
        if let Some(bit) = chosen.and_then(|chosen| chosen_bit(chosen, name)) {
            self.0 |= bit;
        }
    }
}

fn chosen_bit(chosen: &Selection<'_>, name: &[u8]) -> Option<u64> {
    let at = chosen.rules().take(RULES_MAX).position(|rule| rule.name.as_bytes() == name)?;
    Some(1 << (BUILT_IN.len() + at))
}

/// Encodes the pod's attributes, except those in `without`, for [`model::attributes::ResourceAttributes`].
pub(super) fn attributes(
    pod: &Pod,
    container: Option<&Container>,
    signal: Signal,
    chosen: Option<&Selection<'_>>,
    without: AttributeSet,
) -> Vec<u8> {
    let is_app_chosen = || chosen.is_some_and(|chosen| chosen_bit(chosen, APP_ATTRIBUTE.as_bytes()).is_some());
    let image = container.map(|c| Image::of(&c.image)).unwrap_or_default();
    let values = [
        Some(&*pod.meta.key.namespace),
        Some(&*pod.meta.key.name),
        Some(pod.meta.uid.as_str()),
        pod.started.as_deref(),
        deployment(pod),
        Some(&*pod.node),
        Some(image.name),
        Some(image.tag),
        container.map(|c| c.name.as_str()),
        (signal == Signal::Logs && !is_app_chosen()).then(|| app(pod)).flatten(),
    ];
    let mut out = Vec::with_capacity(TYPICAL_ATTRIBUTES_BYTES);
    for (at, (name, value)) in BUILT_IN.iter().zip(values).enumerate() {
        if let Some(value) = value.filter(|value| !value.is_empty() && without.0 >> at & 1 == 0) {
            put(&mut out, name, value);
        }
    }
    if let Some(chosen) = chosen {
        for (name, value) in chosen.attributes(pod) {
            if chosen_bit(chosen, name.as_bytes()).is_some_and(|bit| without.0 & bit == 0) {
                put(&mut out, name, &value);
            }
        }
    }
    out
}

pub(super) fn app(pod: &Pod) -> Option<&str> {
    pod.meta.labels.get(APP).map(String::as_str).filter(|app| !app.is_empty())
}

/// Returns the name of a pod's Deployment. Its ReplicaSet is named `DEPLOYMENT-HASH`.
fn deployment(pod: &Pod) -> Option<&str> {
    let (kind, name) = pod.controller.as_ref()?;
    let hash = pod.meta.labels.get(TEMPLATE_HASH)?;
    name.strip_suffix(hash.as_str())?.strip_suffix('-').filter(|_| kind == "ReplicaSet")
}

/// A parsed image reference, such as `registry:5000/shop/cart` and `1.4`.
#[derive(Debug, Default, PartialEq)]
struct Image<'a> {
    name: &'a str,
    /// The tag is `latest` if the reference has neither tag nor digest.
    tag: &'a str,
}

impl Image<'_> {
    fn of(reference: &str) -> Image<'_> {
        let (tagged, digest) =
            reference.split_once('@').map_or((reference, None), |(name, digest)| (name, Some(digest)));
        // A colon in front of a slash belongs to the registry's port.
        match tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
            Some((name, tag)) => Image { name, tag },
            None if digest.is_some() || tagged.is_empty() => Image { name: tagged, tag: "" },
            None => Image { name: tagged, tag: "latest" },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_a_name_and_a_tag() {
        let table = [
            ("nginx", "nginx", "latest"),
            ("nginx:1.27", "nginx", "1.27"),
            ("registry:5000/shop/cart", "registry:5000/shop/cart", "latest"),
            ("registry:5000/shop/cart:v2@sha256:00", "registry:5000/shop/cart", "v2"),
            ("ghcr.io/x/y@sha256:00", "ghcr.io/x/y", ""),
            ("", "", ""),
        ];
        for (reference, name, tag) in table {
            assert_eq!(Image::of(reference), Image { name, tag }, "{reference}");
        }
    }

    #[test]
    fn a_deployment_is_known_by_its_replica_set() {
        let pod = |controller: Option<(&str, &str)>, hash: Option<&str>| {
            let mut pod = Pod { controller: controller.map(|(k, n)| (k.into(), n.into())), ..Pod::default() };
            pod.meta.labels.extend(hash.map(|hash| (TEMPLATE_HASH.to_owned(), hash.to_owned())));
            deployment(&pod).map(str::to_owned)
        };
        assert_eq!(pod(Some(("ReplicaSet", "cart-web-5d9f")), Some("5d9f")).as_deref(), Some("cart-web"));
        assert_eq!(pod(Some(("ReplicaSet", "cart-web")), None), None, "the ReplicaSet has no Deployment");
        assert_eq!(pod(Some(("StatefulSet", "cart-5d9f")), Some("5d9f")), None);
        assert_eq!(pod(None, Some("5d9f")), None);
    }
}
