//! Compares the containers that Kubernetes runs on this node with those whose logs the probe reads.
//!
//! The list of containers comes from the API server, so a container is found missing even if the probe does not know
//! that it has skipped it.

use super::files::pod_file_info;
use api::WhyInput;
use ipc::{PodContainers, directory_key};
use logs::file::PodLogPath;
use pods::PodIndex;
use pods::object::Pod;
use std::collections::HashSet;
use std::time::Duration;
use store::process::Stages;
use telemetry::problems::{Counted, Finding, Kind, Observations, Tally};

/// The probe reports a new container within two of its scans, and later on a busy node.
const NEW_CONTAINER: Duration = Duration::from_secs(30);

/// What has become of the log of one container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Read,
    Excluded,
    /// Another problem names the cause.
    Explained,
    Unexplained,
}

/// What the probe says about the directories of pods.
pub(super) struct Reported {
    read: HashSet<u32>,
    skipped: HashSet<u32>,
    excluded: HashSet<u32>,
}

impl Reported {
    pub(super) fn new(containers: &PodContainers) -> Reported {
        let set = |keys: &[u32]| keys.iter().copied().collect();
        Reported { read: set(&containers.read), skipped: set(&containers.skipped), excluded: set(&containers.excluded) }
    }

    /// Stands for a probe that reads nothing, for a reason that is already listed.
    pub(super) fn nothing() -> Reported {
        Reported::new(&PodContainers { skipped: vec![directory_key(b"")], ..PodContainers::default() })
    }

    fn outcome(&self, log: &PodLogPath) -> Outcome {
        let pod = format!("{}_{}_{}", log.namespace, log.pod, log.uid);
        let container = format!("{pod}/{}", log.container);
        let [root, pod, container] = ["", &pod, &container].map(|path| directory_key(path.as_bytes()));

        if self.read.contains(&container) && !self.skipped.contains(&container) {
            Outcome::Read
        } else if [root, pod, container].iter().any(|key| self.skipped.contains(key)) {
            Outcome::Explained
        } else if [pod, container].iter().any(|key| self.excluded.contains(key)) {
            Outcome::Excluded
        } else {
            Outcome::Unexplained
        }
    }
}

/// `node` is the name that Kubernetes has for this machine.
pub(super) fn observe(reported: &Reported, node: &str, pods: &PodIndex, stages: &Stages, observed: &mut Observations) {
    let mut tally = Tally::default();
    for (pod, is_deleted) in pods.all() {
        if is_deleted || *pod.node != *node {
            continue;
        }
        for log in logs_of_running_containers(&pod) {
            let is_dropped = matches!(stages.relabel_file(&log, || pod_file_info(&log, pods)), Some(Err(_)));
            tally.total += 1;
            match if is_dropped { Outcome::Excluded } else { reported.outcome(&log) } {
                Outcome::Read => tally.collected += 1,
                Outcome::Excluded => tally.excluded += 1,
                Outcome::Explained => {}
                Outcome::Unexplained => observed.add(unread(&log)),
            }
        }
    }
    observed.coverage.push(Counted::Containers.coverage(tally, false));
}

/// Says for each running container of a pod whether its log is read.
pub(super) fn inputs(reported: &Reported, pod: &Pod, pods: &PodIndex, stages: &Stages) -> Vec<WhyInput> {
    let input = |log: PodLogPath| {
        let (state, remedy) = match (stages.relabel_file(&log, || pod_file_info(&log, pods)), reported.outcome(&log)) {
            (Some(Err(rule)), _) => (format!("is dropped by `{rule}`"), "change that rule"),
            (_, Outcome::Read) => ("is read".to_owned(), ""),
            (_, Outcome::Excluded) => ("is excluded".to_owned(), "change the selection in `logs.pods`"),
            (_, Outcome::Explained) => ("is not read".to_owned(), "`gateway problems` has the cause"),
            (_, Outcome::Unexplained) => {
                ("has no log file that the probe has found".to_owned(), "look in the node's /var/log/pods")
            }
        };
        WhyInput { name: format!("the container {}", log.container), state, remedy: remedy.to_owned() }
    };
    logs_of_running_containers(pod).into_iter().map(input).collect()
}

fn logs_of_running_containers(pod: &Pod) -> Vec<PodLogPath> {
    let mut logs = Vec::new();
    for (position, container) in pod.containers.iter().enumerate() {
        if pod.phase == "Running" && !container.id.is_empty() && !pod.has_finished(position) {
            logs.push(log_path(pod, &container.name));
        }
    }
    logs
}

fn log_path(pod: &Pod, container: &str) -> PodLogPath {
    PodLogPath {
        namespace: pod.meta.key.namespace.to_string(),
        pod: pod.meta.key.name.to_string(),
        uid: pod.mirror.as_ref().unwrap_or(&pod.meta.uid).clone(),
        container: container.to_owned(),
        restart: 0,
    }
}

fn unread(log: &PodLogPath) -> Finding {
    let PodLogPath { namespace, pod, uid, container, .. } = log;
    let text = "the container runs, but the probe reads no log file of it";
    let remedy = format!(
        "Look for {namespace}_{pod}_{uid}/{container} in the node's /var/log/pods, and check that the probe reads that \
         directory."
    );
    let finding = Finding::new(Kind::ContainerUnread, format!("{namespace}/{pod}/{container}"), text, remedy);
    finding.caused_by("unknown").after(NEW_CONTAINER)
}
