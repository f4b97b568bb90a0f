//! Identifies the container of a window of stacks.
//!
//! The probe reads the container id and the pod uid from the cgroup path, and both are looked up in the pod index.
//! Limitation: the id of a container that has since restarted twice is unknown, so it is found only if its pod has no
//! other container.

use model::pod_metadata::MetadataTarget;
use pods::PodIndex;
use pods::object::Pod;
use std::sync::Arc;

/// Annotations that set the service name of a pod's profiles, highest priority first.
const SERVICE: [&str; 3] =
    ["profiles.grafana.com/service_name", "pyroscope.io/service_name", "resource.opentelemetry.io/service.name"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    pub pod: Arc<Pod>,
    pub container: pods::object::Container,
    /// The service name from an annotation.
    pub service: Option<String>,
    /// The labels of `kubernetes.metadata`.
    pub chosen: Vec<(String, String)>,
}

/// Looks up a container by its id or its pod's uid; either may be empty. Returns `None` if the pod is unknown, or has
/// several containers and none matches `id`.
pub fn container(pods: &PodIndex, id: &str, uid: &str) -> Option<Container> {
    let mut pod = if id.is_empty() { None } else { pods.by_container(id) };
    if pod.is_none() && !uid.is_empty() {
        pod = pods.by_uid(uid);
    }
    let pod = pod?;

    let index = pod.container_by_id(id).or_else(|| pod.only_container())?;
    let container = pod.containers.get(index)?;
    let service = SERVICE.iter().filter_map(|name| pod.meta.annotations.get(*name)).find(|name| !name.is_empty());
    Some(Container {
        pod: pod.clone(),
        container: container.clone(),
        service: service.cloned(),
        chosen: pods
            .chosen()
            .for_target(MetadataTarget::Profiles)
            .map(|chosen| chosen.labels(&pod))
            .unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_annotation_does_not_hide_the_next_one() {
        let mut pod = pods::sample("a", "10.0.0.1");
        pod.meta.annotations.insert(SERVICE[0].into(), String::new());
        pod.meta.annotations.insert(SERVICE[1].into(), "cart".into());
        let pods = PodIndex::default();
        pods.put(Arc::new(pod));
        assert_eq!(container(&pods, "", "a").unwrap().service.as_deref(), Some("cart"));
    }
}
