//! Applies the relabelling rules of `logs.pods` and `profiles.cpu` to the labels of a container.
//!
//! The rules see the labels that the records would get, and the meta labels of the role `pod`. A container with
//! several ports is tried with each, and the first result that is kept applies.
//!
//! Invariants: while the pod is unknown, only a rule that reads nothing but the path of the log file can drop a
//! container (ADR 39). The pod always appears as running and ready, so that its first and last records get the same
//! labels as the others.

use config::{ContainerRules, Relabel, RelabelAction};
use logs::file::Pairs;
use logs::file::PodLogPath;
use metrics::relabel::{RuleError, Rules};
use model::labels::{Labels, LabelsBuilder};
use model::pod_metadata::{MetadataTarget, VALUE_BYTES_MAX};
use parking_lot::Mutex;
use pods::PodIndex;
use pods::meta_labels::Writer;
use pods::object::{Container, ContainerPort, Pod};
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The meta label with the path of a container's current log file, relative to the directory of the pods' logs.
const FILE_PATH: &str = "__meta_filepath";
/// The labels that the path of a log file provides.
const OF_PATH: [&str; 8] = [
    "__meta_kubernetes_namespace",
    "__meta_kubernetes_pod_name",
    "__meta_kubernetes_pod_uid",
    "__meta_kubernetes_pod_container_name",
    FILE_PATH,
    "namespace",
    "pod",
    "container",
];
/// The maximum number of log files whose result is kept.
const CACHED_MAX: usize = 4096;

/// What the records to relabel come from.
#[derive(Clone, Copy)]
pub enum Origin<'a> {
    /// A process outside of any pod.
    Host,
    /// A container whose pod is unknown.
    UnknownPod,
    Container(&'a Pod, &'a Container),
}

/// The compiled rules of one section.
pub struct ContainerRelabel {
    /// The name under which dropped records are counted.
    pub name: String,
    target: MetadataTarget,
    /// The rules that apply before those of any job.
    first: RuleList,
    /// The first of these lists that keeps a container gives it its labels.
    jobs: Vec<RuleList>,
    pods: PodIndex,
    by_file: Mutex<HashMap<String, Cached>>,
}

/// Which rules may drop a container. The others would decide on metadata that is missing, so their drops are ignored.
#[derive(Clone, Copy)]
enum MayDrop {
    AnyRule,
    OnlyByPath,
    Never,
}

struct RuleList {
    rules: Rules,
    /// For each rule, whether it reads only labels of [`OF_PATH`].
    reads_only_path: Vec<bool>,
}

/// The result for a log file, which holds as long as its inputs are the same.
struct Cached {
    pod: Weak<Pod>,
    before: Pairs,
    after: Option<Pairs>,
}

impl RuleList {
    fn new(rules: &[Relabel]) -> Result<RuleList, RuleError> {
        let compiled = Rules::new(&rules.iter().map(Relabel::rule).collect::<Vec<_>>())?;

        let mut of_path = OF_PATH.to_vec();
        let mut reads_path_by_rule = Vec::new();
        for rule in rules {
            let reads_others =
                matches!(rule.action, RelabelAction::LabelMap | RelabelAction::KeepEqual | RelabelAction::DropEqual);
            let reads_only_path =
                !reads_others && rule.source_labels.iter().all(|name| of_path.contains(&name.as_str()));

            // A label that has been written from the pod no longer comes from the path.
            match rule.action {
                _ if reads_only_path => {}
                RelabelAction::LabelMap => of_path.retain(|name| name.starts_with("__")),
                _ => of_path.retain(|name| *name != rule.target_label),
            }
            reads_path_by_rule.push(reads_only_path);
        }
        Ok(RuleList { rules: compiled, reads_only_path: reads_path_by_rule })
    }

    /// Returns whether the labels are kept.
    fn apply(&self, labels: &mut LabelsBuilder, may_drop: MayDrop) -> bool {
        for (at, reads_only_path) in self.reads_only_path.iter().enumerate() {
            let is_kept = self.rules.apply_one(at, labels);
            let is_drop_allowed = match may_drop {
                MayDrop::AnyRule => true,
                MayDrop::OnlyByPath => *reads_only_path,
                MayDrop::Never => false,
            };
            if !is_kept && is_drop_allowed {
                return false;
            }
        }
        true
    }
}

impl ContainerRelabel {
    pub fn new(section: ContainerRules<'_>, pods: &PodIndex) -> Result<ContainerRelabel, RuleError> {
        Ok(ContainerRelabel {
            name: format!("{}.relabel", section.path),
            target: section.target,
            first: RuleList::new(section.relabel)?,
            jobs: section.jobs.values().map(|rules| RuleList::new(rules)).collect::<Result<_, _>>()?,
            pods: pods.clone(),
            by_file: Mutex::default(),
        })
    }

    /// Whether the result can depend on what only the Kubernetes API knows.
    pub(crate) fn reads_pod(&self) -> bool {
        let mut lists = [&self.first].into_iter().chain(&self.jobs);
        self.target != MetadataTarget::PodLogs || lists.any(|list| list.reads_only_path.contains(&false))
    }

    /// Returns the labels of a profile, or `None` if it is dropped.
    pub fn of_profile(&self, mut labels: Pairs, origin: Origin<'_>) -> Option<Pairs> {
        // The rules may drop a profile only if all the metadata that they can read is known.
        let has_all_metadata = match origin {
            Origin::Host => true,
            Origin::UnknownPod => false,
            Origin::Container(pod, _) => !self.pods.lacks_objects(self.target, Some(pod)),
        };
        if let Origin::Container(pod, _) = origin {
            labels.extend(self.namespace_and_node_labels(pod));
        }
        let may_drop = if has_all_metadata { MayDrop::AnyRule } else { MayDrop::Never };
        let mut after = self.apply(&labels, origin, may_drop)?;

        // Without a pod, a rule that joins meta labels leaves only its separators, such as `/`. Such a
        // `service_name` gets its original value back.
        let default = labels.into_iter().find(|(name, _)| name == "service_name");
        if let Some((name, default)) = default
            && let Some((_, service)) = after.iter_mut().find(|(other, _)| *other == name)
            && !service.contains(char::is_alphanumeric)
        {
            *service = default;
        }
        Some(after)
    }

    /// Returns the labels of a log file, or `None` if its lines are dropped.
    pub(crate) fn of_file(&self, mut labels: Pairs, file: &PodLogPath) -> Option<Pairs> {
        let PodLogPath { namespace, pod: name, uid, container, restart } = file;
        let path = format!("{namespace}_{name}_{uid}/{container}/{restart}.log");
        let pod = self.pods.by_uid(uid);
        labels.extend(pod.iter().flat_map(|pod| self.namespace_and_node_labels(pod)));
        let has_all_metadata = pod.as_ref().is_some_and(|pod| !self.pods.lacks_objects(self.target, Some(pod)));

        let mut by_file = self.by_file.lock();
        let current = pod.as_ref().map(Arc::downgrade).unwrap_or_default();
        if let Some(cached) = by_file.get(&path).filter(|it| it.pod.ptr_eq(&current) && it.before == labels) {
            return cached.after.clone();
        }

        let may_drop = if has_all_metadata { MayDrop::AnyRule } else { MayDrop::OnlyByPath };
        let after = self.apply_to_file(&labels, file, &path, pod.as_deref(), may_drop);

        // While a known pod lacks its namespace or node, the result is not cached. Their arrival can change it
        // without changing the pod or the labels, which are all that the cache compares.
        if has_all_metadata || pod.is_none() {
            if by_file.len() >= CACHED_MAX {
                by_file.clear();
            }
            by_file.insert(path, Cached { pod: current, before: labels, after: after.clone() });
        }
        after
    }

    /// Applies the rules to the labels of a log file and to the meta labels that its `path` provides.
    fn apply_to_file(
        &self,
        labels: &Pairs,
        file: &PodLogPath,
        path: &str,
        pod: Option<&Pod>,
        may_drop: MayDrop,
    ) -> Option<Pairs> {
        // These are the values of the five meta labels, which come first in `OF_PATH`.
        let values: [&str; 5] = [&file.namespace, &file.pod, &file.uid, &file.container, path];
        let of_path = OF_PATH.into_iter().zip(values).map(|(name, value)| (name.to_owned(), value.to_owned()));
        let all: Pairs = labels.iter().cloned().chain(of_path).collect();
        let Some(pod) = pod else { return self.apply(&all, Origin::UnknownPod, may_drop) };

        // The API lists no ephemeral container among the others.
        let unlisted = Container { name: file.container.clone(), ..Container::default() };
        let container = pod.containers.iter().find(|it| it.name == file.container).unwrap_or(&unlisted);
        self.apply(&all, Origin::Container(pod, container), may_drop)
    }

    fn namespace_and_node_labels(&self, pod: &Pod) -> Pairs {
        let Some(chosen) = self.pods.chosen().for_target(self.target) else { return Pairs::new() };
        chosen.meta_labels(pod).into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    fn apply(&self, before: &Pairs, origin: Origin<'_>, may_drop: MayDrop) -> Option<Pairs> {
        let ports: Vec<Option<&ContainerPort>> = match origin {
            Origin::Container(_, container) if !container.ports.is_empty() => {
                container.ports.iter().map(Some).collect()
            }
            _ => vec![None],
        };

        let kept = ports.into_iter().find_map(|port| {
            let mut labels = LabelsBuilder::default();
            for (name, value) in before {
                labels.set(name, value);
            }
            if let Origin::Container(pod, container) = origin {
                set_meta_labels(&mut labels, pod, container, port);
            }

            self.apply_lists(labels, may_drop)
        })?;

        let public = kept.iter().filter(|(name, _)| !name.starts_with("__"));
        let shortened = |value: &str| value[..value.floor_char_boundary(VALUE_BYTES_MAX)].to_owned();
        Some(public.map(|(name, value)| (name.to_owned(), shortened(value))).collect())
    }

    /// Applies the common rules, and then those of the first job that keeps the labels. Returns `None` for a drop.
    fn apply_lists(&self, mut labels: LabelsBuilder, may_drop: MayDrop) -> Option<Labels> {
        if !self.first.apply(&mut labels, may_drop) {
            return None;
        }
        let common = labels.finish();
        if self.jobs.is_empty() {
            return Some(common);
        }
        for job in &self.jobs {
            let mut labels = common.edit();
            if job.apply(&mut labels, may_drop) {
                return Some(labels.finish());
            }
        }
        None
    }
}

/// Sets the meta labels of a container.
fn set_meta_labels(labels: &mut LabelsBuilder, pod: &Pod, container: &Container, port: Option<&ContainerPort>) {
    let mut writer = Writer::new(labels);
    if let Some(ip) = pod.ips.first() {
        writer.ip_address(*ip, port.map(|port| port.number));
    }
    writer.set("namespace", &pod.meta.key.namespace);
    writer.set("node_name", &pod.node);
    writer.pod(pod);
    writer.set("pod_phase", "Running");
    writer.set("pod_ready", "true");
    writer.container(container, port);
    writer.set("pod_container_id", &container.id);
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::pod_metadata::{MetadataRule, SourceObject};
    use pods::object::{Meta, ObjectKey};
    use serde_json::json;

    fn compiled(section: serde_json::Value, pods: &PodIndex) -> ContainerRelabel {
        let config::Pods { relabel, jobs, .. } = serde_json::from_value(section).unwrap();
        let section =
            ContainerRules { path: "logs.pods", target: MetadataTarget::PodLogs, relabel: &relabel, jobs: &jobs };
        ContainerRelabel::new(section, pods).unwrap()
    }

    fn shown(rules: &ContainerRelabel, namespace: &str) -> String {
        let [namespace, pod, uid, container] = [namespace, "cart-a", "a", "web"].map(str::to_owned);
        let file = PodLogPath { namespace, pod, uid, container, restart: 2 };
        let Some(labels) = rules.of_file(vec![("job".into(), "x".into())], &file) else { return "dropped".into() };
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    fn labelled(pairs: &[(&str, &str)]) -> Arc<Pod> {
        let mut pod = pods::sample("a", "10.0.0.1");
        pod.meta.labels = pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Arc::new(pod)
    }

    #[test]
    fn only_the_path_can_drop_the_lines_of_an_unknown_pod() {
        let pods = PodIndex::default();
        let rules = json!({ "relabel": [
            { "source_labels": ["__meta_kubernetes_namespace"], "regex": "kube-system", "action": "drop" },
            { "source_labels": ["__meta_kubernetes_pod_label_logs"], "regex": "yes", "action": "keep" },
            { "source_labels": ["__meta_filepath"], "target_label": "file" },
        ] });
        let rules = compiled(rules, &pods);
        assert_eq!(shown(&rules, "kube-system"), "dropped");
        assert_eq!(shown(&rules, "shop"), "file=shop_cart-a_a/web/2.log job=x");

        pods.put(labelled(&[]));
        assert_eq!(shown(&rules, "shop"), "dropped");
        pods.put(labelled(&[("logs", "yes")]));
        assert_eq!(shown(&rules, "shop"), "file=shop_cart-a_a/web/2.log job=x");
    }

    #[test]
    fn a_label_that_was_written_from_the_pod_does_not_come_from_the_path() {
        let rules = json!({ "relabel": [
            { "source_labels": ["__meta_kubernetes_pod_label_app"], "target_label": "container" },
            { "source_labels": ["container"], "regex": "cart", "action": "keep" },
        ] });
        assert_eq!(shown(&compiled(rules, &PodIndex::default()), "shop"), "job=x");
    }

    #[test]
    fn the_first_job_and_the_first_port_that_keep_a_container_apply() {
        let pods = PodIndex::default();
        let port = "__meta_kubernetes_pod_container_port_name";
        let rules = json!({
            "relabel": [{ "action": "labelmap", "regex": "__meta_kubernetes_pod_label_(.+)" }],
            "jobs": {
                "a": [
                    { "target_label": "job", "replacement": "a" },
                    { "source_labels": ["tier"], "regex": "db", "action": "keep" },
                ],
                "b": [
                    { "source_labels": [port], "regex": "http", "action": "keep" },
                    { "source_labels": [port], "target_label": "port" },
                ],
            },
        });
        let rules = compiled(rules, &pods);

        pods.put(labelled(&[("tier", "db")]));
        assert_eq!(shown(&rules, "shop"), "job=a tier=db");
        pods.put(labelled(&[("tier", "web")]));
        assert_eq!(shown(&rules, "shop"), "dropped");

        let mut pod = Pod::clone(&labelled(&[("tier", "web")]));
        pod.containers[0].ports =
            ["admin", "http"].map(|name| ContainerPort { name: name.into(), ..Default::default() }).into();
        pods.put(Arc::new(pod));
        assert_eq!(shown(&rules, "shop"), "job=x port=http tier=web");
    }

    #[test]
    fn a_rule_on_a_label_of_the_namespace_is_undecided_until_the_namespace_is_known() {
        let pods = PodIndex::default();
        let name = "__meta_kubernetes_namespace_label_example_org_team";
        pods.chosen().set_rules(&MetadataRule::for_meta_label(name, MetadataTarget::PodLogs).into_iter().collect());
        let rules =
            compiled(json!({ "relabel": [{ "source_labels": [name], "regex": "red", "action": "keep" }] }), &pods);
        pods.put(labelled(&[]));
        assert_eq!(shown(&rules, "shop"), "job=x");

        let key = ObjectKey { name: "shop".into(), ..ObjectKey::default() };
        pods.chosen().put(SourceObject::Namespace, Arc::new(Meta { key: key.clone(), ..Meta::default() }));
        assert_eq!(shown(&rules, "shop"), "dropped");
        let labels = [("example.org/team".to_owned(), "red".to_owned())].into();
        pods.chosen().put(SourceObject::Namespace, Arc::new(Meta { key, labels, ..Meta::default() }));
        assert_eq!(shown(&rules, "shop"), "job=x");
    }
}
