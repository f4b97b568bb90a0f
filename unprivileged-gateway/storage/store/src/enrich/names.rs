//! The resource attributes that describe a pod.
//!
//! They have the names and the values that the collector's `k8sattributes` processor gives them. By default a resource
//! gets [`BUILT_IN`], of which only logs get the application name. The values of `kubernetes.metadata` come last.

use model::attributes::put;
use model::pod_metadata::{
    ANNOTATED, APP_ATTRIBUTE, BUILT_IN, CLUSTER_UID, META_PREFIX, NODE_UID, OPTIONAL, RULES_MAX,
};
use model::pod_metadata::{VALUE_BYTES_MAX, Workload, known_attributes};
use model::signal::Signal;
use pods::chosen::Selection;
use pods::object::{Container, Pod, bare};
use std::borrow::Cow;

/// The pod label with the application name (Kubernetes, "Recommended Labels").
const APP: &str = "app.kubernetes.io/name";
/// The label that a Deployment sets on its pods. Its value is the suffix of the ReplicaSet's name.
const TEMPLATE_HASH: &str = "pod-template-hash";

const TYPICAL_ATTRIBUTES_BYTES: usize = 448;

const KNOWN: usize = BUILT_IN.len() + OPTIONAL.len();
/// [`ANNOTATED`] is the last of the known attributes.
const ANNOTATED_BIT: u32 = 1 << (KNOWN - 1);

/// The attributes that a resource has, among those that could be added: a bit for each of [`known_attributes`],
/// followed by a bit for each chosen one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AttributeSet(u64);

const _: () = assert!(KNOWN + RULES_MAX <= u64::BITS as usize);

/// What the resources of one signal get.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    /// A bit for each of [`known_attributes`].
    mask: u32,
    /// The rules of `kubernetes.metadata`, by which the operator chooses further attributes.
    chosen: Option<&'a Selection<'a>>,
}

impl<'a> Wanted<'a> {
    /// `listed` is the mask of `kubernetes.attributes`.
    pub(super) fn new(signal: Signal, listed: Option<u32>, chosen: Option<&'a Selection<'a>>) -> Wanted<'a> {
        // The application's name is the last of the built-in attributes.
        let app_bit: u32 = 1 << (BUILT_IN.len() - 1);
        let other_built_in_bits = app_bit - 1;
        let default = if signal == Signal::Logs { other_built_in_bits | app_bit } else { other_built_in_bits };
        let mut mask = listed.unwrap_or(default);
        // A rule of the operator with the same name replaces the built-in attribute.
        if chosen.is_some_and(|chosen| chosen_bit(chosen, APP_ATTRIBUTE.as_bytes()).is_some()) {
            mask &= !app_bit;
        }
        Wanted { mask, chosen }
    }

    /// Returns the wanted ones of the known attributes, with their positions.
    fn known(self) -> impl Iterator<Item = (usize, &'static str)> {
        // The search stops at the highest bit that is set.
        let count = (u32::BITS - self.mask.leading_zeros()) as usize;
        known_attributes().take(count).enumerate().filter(move |(at, _)| self.mask >> at & 1 == 1)
    }

    /// Returns the attributes that the pod's annotations name, if those are wanted.
    pub(super) fn annotated(self, pod: &Pod) -> Vec<(&str, &str)> {
        if self.mask & ANNOTATED_BIT == 0 {
            return Vec::new();
        }
        let prefix = ANNOTATED.trim_end_matches('*');
        let all = pod.meta.annotations.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(prefix)?, &value[..value.floor_char_boundary(VALUE_BYTES_MAX)]))
        });
        all.take(RULES_MAX).collect()
    }
}

impl AttributeSet {
    fn has_known(self, position: usize) -> bool {
        self.0 & (1 << position) != 0
    }

    /// Adds an attribute to the set, if it is one of the wanted ones.
    pub(super) fn note(&mut self, name: &[u8], wanted: Wanted<'_>) {
        if let Some((at, _)) = wanted.known().find(|(_, known)| known.as_bytes() == name) {
            self.0 |= 1 << at;
        }
        if let Some(bit) = wanted.chosen.and_then(|chosen| chosen_bit(chosen, name)) {
            self.0 |= bit;
        }
    }
}

fn chosen_bit(chosen: &Selection<'_>, name: &[u8]) -> Option<u64> {
    let at = chosen.rules().take(RULES_MAX).position(|rule| rule.name.as_bytes() == name)?;
    Some(1 << (KNOWN + at))
}

/// Encodes the pod's attributes, except those in `without`, for [`model::attributes::ResourceAttributes`]. Those in
/// `annotated` take precedence.
pub(super) fn attributes(
    pod: &Pod,
    container: Option<&Container>,
    annotated: &[(&str, &str)],
    wanted: Wanted<'_>,
    mut without: AttributeSet,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(TYPICAL_ATTRIBUTES_BYTES);
    for (name, value) in annotated {
        without.note(name.as_bytes(), wanted);
        put(&mut out, name, value);
    }

    for (_, name) in wanted.known().filter(|(at, _)| !without.has_known(*at)) {
        if let Some(value) = value(name, pod, container, wanted.chosen).filter(|value| !value.is_empty()) {
            put(&mut out, name, &value);
        }
    }

    if let Some(chosen) = wanted.chosen {
        for (name, value) in chosen.attributes(pod) {
            if chosen_bit(chosen, name.as_bytes()).is_some_and(|bit| without.0 & bit == 0) {
                put(&mut out, name, &value);
            }
        }
    }
    out
}

/// Returns the value of one of the known attributes.
fn value<'a>(
    name: &str,
    pod: &'a Pod,
    container: Option<&'a Container>,
    chosen: Option<&Selection<'_>>,
) -> Option<Cow<'a, str>> {
    let text = match name {
        "k8s.namespace.name" | "service.namespace" => &*pod.meta.key.namespace,
        "k8s.pod.name" => &*pod.meta.key.name,
        "k8s.pod.uid" => &pod.meta.uid,
        "k8s.pod.start_time" => pod.started.as_deref()?,
        "k8s.deployment.name" => deployment(pod)?,
        "k8s.node.name" => &*pod.node,
        "container.image.name" => Image::of(&container?.image).name,
        "container.image.tag" => Image::of(&container?.image).tag,
        "k8s.container.name" => &container?.name,
        APP_ATTRIBUTE => app(pod)?,
        "k8s.pod.ip" => return Some(pod.ips.first()?.to_string().into()),
        "k8s.pod.hostname" => &pod.hostname,
        "k8s.replicaset.name" => owner_name(pod, "ReplicaSet")?,
        "k8s.replicaset.uid" => owner_uid(pod, "ReplicaSet")?,
        "k8s.statefulset.name" => owner_name(pod, "StatefulSet")?,
        "k8s.statefulset.uid" => owner_uid(pod, "StatefulSet")?,
        "k8s.daemonset.name" => owner_name(pod, "DaemonSet")?,
        "k8s.daemonset.uid" => owner_uid(pod, "DaemonSet")?,
        "k8s.job.name" => owner_name(pod, "Job")?,
        "k8s.job.uid" => owner_uid(pod, "Job")?,
        "k8s.cronjob.name" => cron_job(pod)?,
        NODE_UID | CLUSTER_UID => {
            let mut all = chosen?.meta_labels(pod).into_iter();
            return Some(all.find(|(key, _)| key.strip_prefix(META_PREFIX) == Some(name))?.1.into());
        }
        "container.id" => bare(&container?.id),
        // These three follow OpenTelemetry's conventions for services in Kubernetes.
        "service.name" => service_name(pod),
        "service.version" => service_version(pod, container)?,
        "service.instance.id" => {
            return Some(format!("{}.{}.{}", pod.meta.key.namespace, pod.meta.key.name, container?.name).into());
        }
        _ => return None,
    };
    Some(text.into())
}

fn service_name(pod: &Pod) -> &str {
    label(pod, "app.kubernetes.io/instance")
        .or_else(|| app(pod))
        .or_else(|| deployment(pod))
        .or_else(|| cron_job(pod))
        .or_else(|| pod.controller.as_ref().map(|(_, name)| name.as_str()))
        .unwrap_or(&pod.meta.key.name)
}

fn service_version<'a>(pod: &'a Pod, container: Option<&'a Container>) -> Option<&'a str> {
    if let Some(version) = label(pod, "app.kubernetes.io/version") {
        return Some(version);
    }
    let image = &container?.image;
    // The version is the tag and the digest, which follow the name and one separator.
    image.get(Image::of(image).name.len() + 1..)
}

/// Returns the name of the pod's controller, if that is of this kind.
fn owner_name<'a>(pod: &'a Pod, kind: &str) -> Option<&'a str> {
    let (owner_kind, name) = pod.controller.as_ref()?;
    if owner_kind == kind { Some(name.as_str()) } else { None }
}

fn owner_uid<'a>(pod: &'a Pod, kind: &str) -> Option<&'a str> {
    if owner_name(pod, kind).is_some() { Some(pod.controller_uid.as_str()) } else { None }
}

fn cron_job(pod: &Pod) -> Option<&str> {
    let (kind, name) = pod.controller.as_ref()?;
    Workload::CronJob.name_of(kind, name)
}

fn label<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.meta.labels.get(key).map(String::as_str).filter(|value| !value.is_empty())
}

pub(super) fn app(pod: &Pod) -> Option<&str> {
    label(pod, APP)
}

/// Returns the name of a pod's Deployment. Its ReplicaSet is named `DEPLOYMENT-HASH`.
pub fn deployment(pod: &Pod) -> Option<&str> {
    let (kind, name) = pod.controller.as_ref()?;
    if kind != "ReplicaSet" {
        return None;
    }
    let hash = pod.meta.labels.get(TEMPLATE_HASH)?;
    name.strip_suffix(hash.as_str())?.strip_suffix('-')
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

    fn added(pod: &Pod, names: &[&str], present: &[&str]) -> String {
        let wanted = Wanted::new(Signal::Traces, Some(model::pod_metadata::attribute_mask(names)), None);
        let mut without = AttributeSet::default();
        for name in present {
            without.note(name.as_bytes(), wanted);
        }

        let encoded = attributes(pod, pod.containers.first(), &wanted.annotated(pod), wanted, without);
        let pairs = model::any_value::map_pairs(&encoded).unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        pairs.iter().map(|(name, any)| format!("{}={}", text(name), text(&any[2..]))).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_the_listed_attributes_are_added() {
        let mut pod = pods::sample("a", "10.0.0.1");
        pod.controller = Some(("Job".into(), "report-29000000".into()));
        pod.controller_uid = "j1".into();
        pod.containers[0].image = "registry:5000/report:v2@sha256:00".into();
        assert_eq!(added(&pod, &[], &[]), "");

        let of_owners = ["k8s.job.uid", "k8s.cronjob.name", "k8s.replicaset.uid"];
        assert_eq!(added(&pod, &of_owners, &[]), "k8s.job.uid=j1 k8s.cronjob.name=report");

        let service = ["service.name", "service.version", "service.instance.id", ANNOTATED];
        let derived = "service.name=report service.version=v2@sha256:00 service.instance.id=shop.cart-a.web";
        assert_eq!(added(&pod, &service, &[]), derived);

        pod.meta.annotations.insert("resource.opentelemetry.io/service.name".into(), "own".into());
        assert_eq!(added(&pod, &service, &["service.version", "service.instance.id"]), "service.name=own");
    }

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
