//! Reports a Kubernetes API that cannot be used, and the annotations for this gateway that have no effect.

use crate::reloads::ConfigStatus;
use api::{ApiState, KubernetesSnapshot};
use pods::PodIndex;
use pods::object::Pod;
use std::time::Duration;
use telemetry::problems::{Finding, Kind, Observations};

/// An API server that restarts is back within this time.
const RESTART: Duration = Duration::from_secs(20);
const SUBJECT: &str = "the Kubernetes API";

pub(super) fn observe(api: &KubernetesSnapshot, pods: &PodIndex, config: &ConfigStatus, observed: &mut Observations) {
    for finding in failures(api).into_iter().chain(missing_pods(api)) {
        observed.add(finding.after(RESTART));
    }

    // The replicas know every pod too, but leave each to its collector pod.
    if config.collectors.is_some() {
        return;
    }
    for (pod, is_deleted) in pods.all() {
        let is_own = config.kubernetes_node.as_ref().is_none_or(|node| **node == *pod.node);
        if is_own && !is_deleted && !pod.has_ended() {
            observed.findings.extend(ignored_annotation(&pod));
        }
    }
}

fn failures(api: &KubernetesSnapshot) -> Vec<Finding> {
    if let Some(why) = &api.unusable {
        let remedy = "Check the section `kubernetes`, and that the pod has the token of its service account.";
        return vec![Finding::new(Kind::KubernetesFailing, SUBJECT, format!("it is not used: {why}"), remedy)];
    }
    if let ApiState::Unreachable(why) = &api.reach {
        let text = format!("{} cannot be reached, so new pods and targets are not found: {why}", api.server);
        return vec![Finding::new(Kind::KubernetesFailing, SUBJECT, text, "Check the API server and the network.")];
    }

    let mut findings = Vec::new();
    for (plural, watched) in &api.kinds {
        if let Some(why) = &watched.failure {
            let remedy = if why.starts_with("status 429") {
                "The API server limits requests. Give the gateway a FlowSchema, or lower the server's load."
            } else if why.starts_with("status 5") {
                "Check the API server."
            } else {
                "Check the rights of the gateway's service account."
            };
            findings.push(Finding::new(
                Kind::KubernetesFailing,
                plural,
                format!("they cannot be watched: {why}"),
                remedy,
            ));
        }
    }
    findings
}

fn missing_pods(api: &KubernetesSnapshot) -> Option<Finding> {
    let text = if api.waiting_for_pods_ms.is_some() {
        "records wait for their pods, which it has not reported"
    } else if api.is_without_pods {
        "records are stored without their pods, which it has not reported"
    } else {
        return None;
    };
    Some(Finding::new(Kind::PodsUnknown, SUBJECT, text, "Check that the gateway reaches it, and may list pods."))
}

fn ignored_annotation(pod: &Pod) -> Option<Finding> {
    let text = pods::own_annotations::new_warning(pod, None).or_else(|| invalid_parser(pod))?;
    let subject = format!("{}/{}", pod.meta.key.namespace, pod.meta.key.name);
    Some(Finding::new(Kind::AnnotationIgnored, subject, &text, "Correct the pod's annotations.").caused_by(text))
}

fn invalid_parser(pod: &Pod) -> Option<String> {
    for (key, value) in pod.meta.annotations.iter().filter(|(key, _)| key.starts_with("bulkhead/parse")) {
        if let Err(why) = config::Parse::read(value) {
            return Some(format!("ignoring the annotation {key}: {why}"));
        }
    }
    None
}
