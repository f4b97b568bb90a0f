//! Adds the chosen labels to the targets of pods, whichever job found them.
//!
//! This happens after relabelling and never replaces a label. The labels are part of a target's key, so a changed value
//! ends the old series as a change by relabelling does. Unchanged jobs and targets keep their `Arc`.

use crate::{Job, JobRegistry, Jobs, MissingReport, Target};
use model::pod_metadata::{MetadataSource, MetadataTarget, SourceObject};
use pods::PodIndex;
use pods::chosen::Selection;
use pods::object::Pod;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long jobs wait for the first lists of namespaces and nodes, so that series do not begin without their labels.
const FIRST_LISTS_TIMEOUT: Duration = Duration::from_secs(10);
/// The name of those lists while they are missing. Without them, a target has another key than on the other members.
pub(super) const LABELS: &str = "the labels of namespaces and nodes";

/// Publishes the jobs of `found` to `labelled`, and again whenever `changes` reports a namespace or a node.
pub(super) async fn label(
    found: JobRegistry,
    labelled: JobRegistry,
    pods: PodIndex,
    target: MetadataTarget,
    changes: watch::Sender<()>,
    missing: MissingReport,
) {
    let Some(selection) = pods.chosen().for_target(target) else { return };
    let mut jobs = found.changes();
    let mut objects = changes.subscribe();
    let _ =
        tokio::time::timeout(FIRST_LISTS_TIMEOUT, objects.wait_for(|()| !pods.chosen().is_awaited())).await.map(drop);
    while pods.is_required(target) && pods.must_wait_for_objects(target, None) {
        let _ = tokio::time::timeout(FIRST_LISTS_TIMEOUT, objects.changed()).await;
    }
    let mut labeller = Labeller { selection, jobs: HashMap::new() };
    let mut objects_changed = false;
    loop {
        let is_awaited = pods.chosen().is_awaited();
        let providers = jobs.borrow_and_update().clone();
        let mut before = std::mem::take(&mut labeller.jobs);
        for (provider, jobs) in providers {
            let label = |(id, job): (&Arc<str>, _)| (id.clone(), labeller.job(job, before.remove(id), objects_changed));
            labelled.replace_jobs(provider, jobs.iter().map(label).collect::<Jobs>());
        }
        missing.set(is_awaited.then(|| LABELS.to_owned()));
        // `found` and `changes` are held here, so neither channel closes.
        objects_changed = tokio::select! {
            _ = jobs.changed() => false,
            _ = objects.changed() => true,
        };
    }
}

struct Labeller<'a> {
    selection: Selection<'a>,
    jobs: HashMap<Arc<str>, LabelledJob>,
}

struct LabelledJob {
    /// The job before labelling. Holding it also keeps the addresses of its targets from being reused.
    found: Arc<Job>,
    labelled: Arc<Job>,
    /// The pod of each target in `found`, reduced to the fields that the rules read.
    pods: Vec<Option<Box<Pod>>>,
}

impl Labeller<'_> {
    fn job(&mut self, found: &Arc<Job>, before: Option<LabelledJob>, objects_changed: bool) -> Arc<Job> {
        let now = match before {
            Some(before) if Arc::ptr_eq(&before.found, found) && !objects_changed => before,
            before => self.rebuild(found, before),
        };
        let labelled = now.labelled.clone();
        self.jobs.insert(found.id.clone(), now);
        labelled
    }

    fn rebuild(&self, found: &Arc<Job>, mut before: Option<LabelledJob>) -> LabelledJob {
        let mut known = HashMap::new();
        if let Some(LabelledJob { found, labelled, pods }) = &mut before {
            known.extend(found.targets.iter().map(Arc::as_ptr).zip(pods.drain(..).zip(&labelled.targets)));
        }
        let label = |target: &Arc<Target>| {
            let (pod, old) = match known.remove(&Arc::as_ptr(target)) {
                Some((pod, old)) => (pod, Some(old)),
                None => (self.pod_of(target), None),
            };
            let Some(pod) = pod else { return (None, target.clone()) };
            let mut labels = target.labels.edit();
            for (name, value) in self.selection.labels(&pod) {
                if labels.get(&name).is_empty() {
                    labels.set(&name, &value);
                }
            }
            let labels = labels.finish();
            let key = target.key.wrapping_add(labels.hash_of(|_| true));
            let unchanged = old.into_iter().chain([target]).find(|same| same.labels == labels).cloned();
            (Some(pod), unchanged.unwrap_or_else(|| Arc::new(Target { labels, key, ..Target::clone(target) })))
        };
        let (pods, targets): (Vec<_>, Vec<_>) = found.targets.iter().map(label).unzip();
        let has_same_targets = |job: &Job| job.targets.iter().zip(&targets).all(|(old, new)| Arc::ptr_eq(old, new));
        let labelled = match before {
            Some(before) if Arc::ptr_eq(&before.found, found) && has_same_targets(&before.labelled) => before.labelled,
            _ => Arc::new(Job { targets, ..Job::clone(found) }),
        };
        LabelledJob { found: found.clone(), labelled, pods }
    }

    /// Reads the pod from the target's meta labels, since a job may select pods that the pod index does not have.
    fn pod_of(&self, target: &Target) -> Option<Box<Pod>> {
        let discovered = target.discovered.labels();
        let meta_label = |name: &str| {
            discovered.get(&format!("__meta_kubernetes_{}", name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")))
        };
        if meta_label("pod_name").is_empty() {
            return None;
        }
        let mut pod = Box::new(Pod { node: meta_label("pod_node_name").into(), ..Pod::default() });
        pod.meta.key.namespace = meta_label("namespace").into();
        pod.controller = Some((meta_label("pod_controller_kind").into(), meta_label("pod_controller_name").into()));
        for source in self.selection.rules().flat_map(|rule| &rule.from) {
            let (map, field, key) = match source {
                MetadataSource::Label(SourceObject::Pod, key) => (&mut pod.meta.labels, "label", key),
                MetadataSource::Annotation(SourceObject::Pod, key) => (&mut pod.meta.annotations, "annotation", key),
                _ => continue,
            };
            map.insert(key.clone(), meta_label(&format!("pod_{field}_{key}")).to_owned());
        }
        Some(pod)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relabel::{self, Outcome};
    use crate::{DiscoveredTarget, Settings, TargetDefaults};
    use model::labels::Labels;
    use pods::chosen::sample_rule;
    use pods::object::{Meta, ObjectKey};

    fn target(labels: &[(&str, &str)]) -> Arc<Target> {
        let source = Arc::new(Labels::new(labels.iter().copied().chain([("__address__", "10.0.0.1:80")])));
        let defaults = Arc::new(TargetDefaults::new("j", &Settings::default()));
        match relabel::target(DiscoveredTarget { defaults, source }, &Default::default()) {
            Outcome::Target(target) => target,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn targets_of_pods_get_the_labels_that_they_lack_and_follow_their_namespace() {
        let found = JobRegistry::default();
        let labelled = JobRegistry::default();
        let pods = PodIndex::default();
        pods.chosen().set_rules(&Arc::from([sample_rule("team", &["pod.label.a.b/team", "namespace.label.team"])]));
        let name = ("__meta_kubernetes_pod_name", "p");
        let namespace = ("__meta_kubernetes_namespace", "shop");
        let targets = vec![
            target(&[name, namespace, ("__meta_kubernetes_pod_label_a_b_team", "carts")]),
            target(&[name, namespace]),
            target(&[name, namespace, ("team", "own")]),
            target(&[namespace]),
        ];
        found.replace_jobs("test", Jobs::from([("j".into(), Arc::new(Job::new("j", Settings::default(), targets)))]));
        let changes = watch::Sender::new(());
        let mut published = labelled.changes();
        tokio::spawn(label(
            found,
            labelled.clone(),
            pods.clone(),
            MetadataTarget::Scrapes,
            changes.clone(),
            MissingReport::default(),
        ));
        let mut set_team = async |team: &str| {
            tokio::task::yield_now().await;
            assert!(
                !published.has_changed().unwrap(),
                "nothing may be published before the first list or without a change"
            );
            let key = ObjectKey { name: "shop".into(), ..ObjectKey::default() };
            let meta = Meta { key, labels: [("team".into(), team.into())].into(), ..Meta::default() };
            pods.chosen().put(SourceObject::Namespace, meta.into());
            pods.stop_awaiting(SourceObject::Namespace);
            changes.send_replace(());
            published.changed().await.unwrap();
            labelled.jobs()["j"].clone()
        };
        let teams = |job: &Job| job.targets.iter().map(|t| t.labels.get("team")).collect::<Vec<_>>().join(",");
        let first = set_team("sales").await;
        let same = set_team("sales").await;
        let second = set_team("support").await;
        assert_eq!([teams(&first), teams(&second)], ["carts,sales,own,", "carts,support,own,"]);
        assert!(Arc::ptr_eq(&first, &same) && Arc::ptr_eq(&first.targets[0], &second.targets[0]));
        assert_ne!(
            first.targets[1].key, second.targets[1].key,
            "a changed label must change the key, or the scraper would keep the old series"
        );
    }
}
