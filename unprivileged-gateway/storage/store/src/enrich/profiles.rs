//! Adds the chosen labels to profiles that programs push, over OTLP or to `/ingest`.
//!
//! The pod is found by the same rules as that of an OTLP resource, from the labels that the profile has.

use super::identity::Identity;
use super::sender::PodFinder;
use crate::profiles::LabelledProfile;
use model::pod_metadata::MetadataTarget;

/// The maximum size of the labels added to one request. The remaining profiles get none.
pub const ADDED_BYTES_MAX: usize = 1 << 20;

/// The labels of a profile that identify its origin, and the attributes that mean the same.
const ORIGIN: [(&str, &str); 9] = [
    ("namespace", "k8s.namespace.name"),
    ("pod", "k8s.pod.name"),
    ("pod_uid", "k8s.pod.uid"),
    ("k8s_pod_ip", "k8s.pod.ip"),
    ("container", "k8s.container.name"),
    ("container_id", "container.id"),
    ("node", "host.name"),
    ("hostname", "host.name"),
    ("k8s_node_name", "k8s.node.name"),
];

/// Returns the chosen labels of the profile's pod, except those that the profile already has.
pub fn missing_labels<S: AsRef<str>>(finder: &mut PodFinder<'_>, labels: &[(S, S)]) -> Vec<(String, String)> {
    let Some(selection) = finder.pods.chosen().for_target(MetadataTarget::Profiles) else { return Vec::new() };
    let value_of = |name: &str| labels.iter().find(|(own, _)| own.as_ref() == name).map(|(_, value)| value.as_ref());
    let mut identity = Identity::default();
    for (label, attribute) in ORIGIN {
        if let (Some(value), Some(field)) = (value_of(label), identity.field(attribute.as_bytes())) {
            *field = value;
        }
    }
    let mut chosen = finder.find(&identity).map(|pod| selection.labels(&pod)).unwrap_or_default();
    chosen.retain(|(name, _)| value_of(name).is_none());
    chosen
}

/// Returns the [`missing_labels`] of each profile of an OTLP request, in order.
pub fn of_request(finder: &mut PodFinder<'_>, profiles: &[LabelledProfile]) -> Vec<Vec<(String, String)>> {
    let mut bytes = 0;
    let mut added = Vec::new();
    for profile in profiles {
        let labels = missing_labels(finder, &profile.labels);
        bytes += size_of_val(&labels) + size_of_labels(&labels);
        if bytes > ADDED_BYTES_MAX {
            break;
        }
        added.push(labels);
    }
    added
}

/// Returns the memory used by `labels`, in bytes.
pub fn size_of_labels(labels: &[(String, String)]) -> usize {
    size_of_val(labels) + labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

/// Splits the parameter `name=APP{LABEL=VALUE,...}` of a push to `/ingest` into the application and its labels.
pub fn split_name(name: &str) -> (&str, Vec<(&str, &str)>) {
    let (application, labels) = name.split_once('{').unwrap_or((name, ""));
    let labels = labels.trim_end().trim_end_matches('}').split(',').filter_map(|pair| pair.split_once('='));
    (application, labels.map(|(label, value)| (label.trim(), value.trim())).collect())
}

/// Returns the labels of a push to `/ingest`. The application is `service_name`, unless it has that label.
pub(crate) fn labels_of_query(query: &str) -> Vec<(String, String)> {
    let name =
        form_urlencoded::parse(query.as_bytes()).find(|(parameter, _)| parameter == "name").unwrap_or_default().1;
    let (application, labels) = split_name(&name);
    let labels = labels.into_iter().chain([("service_name", application)]);
    labels.map(|(label, value)| (label.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::enrich::Sender;
    use pods::chosen::sample_rule;
    use pods::hop::Via;
    use pods::{PodIndex, sample};
    use std::sync::Arc;

    /// Returns the labels that are added to profiles sent by pod `a`, which has the label `team`.
    fn added(team: &str, profiles: &[&[(&str, &str)]]) -> Vec<Vec<(String, String)>> {
        let pods = PodIndex::default();
        pods.chosen().set_rules(&Arc::from([sample_rule("team.name", &["pod.label.team"])]));
        for (mut pod, team) in [(sample("a", "10.0.0.1"), team), (sample("b", "10.0.0.2"), "other")] {
            pod.meta.labels.insert("team".into(), team.into());
            pods.put(pod.into());
        }
        let profile = |labels: &&[(&str, &str)]| LabelledProfile {
            labels: labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            gzip: Vec::new(),
        };
        let profiles: Vec<_> = profiles.iter().map(profile).collect();
        let sender = Sender::new([10, 0, 0, 1].into(), Via::Direct);
        PodFinder::run(&pods, sender, None, false, &|finder| of_request(finder, &profiles)).0
    }

    #[test]
    fn a_profile_gets_the_labels_of_the_pod_that_sent_it() {
        let team = |value: &str| vec![("team_name".to_owned(), value.to_owned())];
        assert_eq!(added("own", &[&[], &[("team_name", "theirs")]]), [team("own"), vec![]]);
        assert_eq!(added("own", &[&[("container_id", "c-b")], &[("node", "vm-1")]]), [team("other"), vec![]]);
    }

    #[test]
    fn the_labels_that_one_request_gets_are_bounded() {
        let added = added(&"x".repeat(1000), &vec![&[][..]; 5000]);
        assert!((900..1100).contains(&added.len()), "{}", added.len());
    }
}
