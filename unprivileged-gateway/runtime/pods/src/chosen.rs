//! The values that `kubernetes.metadata` selects from pods, namespaces and nodes.
//!
//! Only the selected keys of namespaces and nodes are stored. A deleted one is kept as long as a deleted pod, because
//! the last log lines of its pods may be read after its deletion.

use crate::index::{DELETED_MAX, DELETED_RETENTION};
use crate::object::{Map, Meta, Pod};
use model::pod_metadata::{MetadataRule, MetadataSource, MetadataTarget, SourceObject, VALUE_BYTES_MAX};
use model::pod_metadata::{attribute_mask, matches_key};
use parking_lot::RwLock;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32};
use tokio::time::Instant;

const IS_LISTED: u32 = 1 << 31;

/// The rules, and the namespaces and nodes that they read.
#[derive(Default)]
pub struct ChosenMetadata {
    has_rules: AtomicBool,
    /// A bit mask of the kinds of object whose first list is pending.
    awaited: AtomicU8,
    /// For each target, the mask of `kubernetes.attributes` with [`IS_LISTED`], or 0 for the default attributes.
    attributes: [AtomicU32; MetadataTarget::ALL.len()],
    state: RwLock<RulesAndObjects>,
}

#[derive(Default)]
struct RulesAndObjects {
    rules: Arc<[MetadataRule]>,
    namespaces: Objects,
    nodes: Objects,
}

#[derive(Default)]
struct Objects {
    /// Each object has the time of its deletion, if it was deleted.
    by_name: HashMap<Arc<str>, (Arc<Meta>, Option<Instant>)>,
    deleted: VecDeque<(Instant, Arc<str>)>,
}

impl ChosenMetadata {
    /// Sets the rules before there is a connection to the API, so that it is known which records need their pods.
    pub fn announce_rules(&self, rules: &Arc<[MetadataRule]>) {
        self.state.write().rules = rules.clone();
        self.has_rules.store(!rules.is_empty(), Relaxed);
    }

    /// Sets the attributes that OTLP resources get. `None` restores the default.
    pub fn set_attributes(&self, target: MetadataTarget, names: Option<&[String]>) {
        self.attributes[target as usize].store(names.map_or(0, |names| attribute_mask(names) | IS_LISTED), Relaxed);
    }

    /// Returns the [`attribute_mask`] of the attributes that were set.
    pub fn attributes(&self, target: MetadataTarget) -> Option<u32> {
        let mask = self.attributes[target as usize].load(Relaxed);
        (mask != 0).then_some(mask & !IS_LISTED)
    }

    /// Replaces the rules. Objects that they still need are kept until their watch has a new list.
    pub fn set_rules(&self, rules: &Arc<[MetadataRule]>) {
        let mut state = self.state.write();
        let mut awaited = 0;
        for object in [SourceObject::Namespace, SourceObject::Node] {
            if reads(rules, object) {
                awaited |= bit(object);
            } else {
                *state.objects(object) = Objects::default();
            }
        }
        state.rules = rules.clone();
        self.awaited.store(awaited, Relaxed);
        self.has_rules.store(!rules.is_empty(), Relaxed);
    }

    /// Adds or updates a namespace or a node.
    pub fn put(&self, object: SourceObject, meta: Arc<Meta>) {
        self.state.write().objects(object).by_name.insert(meta.key.name.clone(), (meta, None));
    }

    /// Marks a namespace or a node as deleted.
    pub fn remove(&self, object: SourceObject, name: &Arc<str>) {
        self.state.write().objects(object).remove(name, Instant::now());
    }

    /// Replaces all namespaces or all nodes.
    pub fn replace_all(&self, object: SourceObject, all: &[Arc<Meta>]) {
        let mut state = self.state.write();
        let objects = state.objects(object);
        let listed: HashMap<_, _> = all.iter().map(|meta| (meta.key.name.clone(), (meta.clone(), None))).collect();
        let missing: Vec<_> = objects.by_name.keys().filter(|name| !listed.contains_key(*name)).cloned().collect();
        for name in &missing {
            objects.remove(name, Instant::now());
        }
        objects.by_name.extend(listed);
    }

    /// Records that the first list of a kind has arrived or failed.
    pub(crate) fn stop_awaiting(&self, object: SourceObject) {
        self.awaited.fetch_and(!bit(object), Relaxed);
    }

    /// Whether a first list of namespaces or nodes has neither arrived nor failed.
    pub fn is_awaited(&self) -> bool {
        self.awaited.load(Relaxed) != 0
    }

    /// Returns the rules for one kind of record, or `None` if there are none. Without any rule this costs one atomic
    /// load.
    pub fn for_target(&self, target: MetadataTarget) -> Option<Selection<'_>> {
        let rules = self.has_rules.load(Relaxed).then(|| self.state.read().rules.clone())?;
        rules.iter().any(|rule| rule.to.contains(&target)).then_some(Selection { chosen: self, rules, target })
    }
}

fn bit(object: SourceObject) -> u8 {
    1 << object as u8
}

/// The rules for one kind of record.
pub struct Selection<'a> {
    chosen: &'a ChosenMetadata,
    rules: Arc<[MetadataRule]>,
    target: MetadataTarget,
}

impl Selection<'_> {
    fn all_rules(&self) -> impl Iterator<Item = &MetadataRule> {
        self.rules.iter().filter(|rule| rule.to.contains(&self.target))
    }

    /// Returns the rules whose values are added to records.
    pub fn rules(&self) -> impl Iterator<Item = &MetadataRule> {
        self.all_rules().filter(|rule| !rule.is_meta_label())
    }

    /// Returns the name and the value of each rule that has a value for this pod.
    pub fn attributes(&self, pod: &Pod) -> Vec<(&str, String)> {
        self.values(self.rules(), pod)
    }

    /// Returns the meta labels of the pod's namespace and node that relabelling reads.
    pub fn meta_labels(&self, pod: &Pod) -> Vec<(&str, String)> {
        self.values(self.all_rules().filter(|rule| rule.is_meta_label()), pod)
    }

    fn values<'a>(&self, rules: impl Iterator<Item = &'a MetadataRule>, pod: &Pod) -> Vec<(&'a str, String)> {
        let state = self.chosen.state.read();
        let value_of = |rule: &MetadataRule| {
            let value =
                rule.from.iter().find_map(|source| state.value(source, pod).filter(|value| !value.is_empty()))?;
            Some(value[..value.floor_char_boundary(VALUE_BYTES_MAX)].to_owned())
        };
        rules.filter_map(|rule| Some((rule.name.as_str(), value_of(rule)?))).collect()
    }

    /// Whether the rules read a namespace or a node that is unknown. With `None`, whether no object of such a kind is.
    pub(crate) fn lacks_object(&self, pod: Option<&Pod>) -> bool {
        let state = self.chosen.state.read();
        let lacks = |objects: &Objects, name: Option<&Arc<str>>| match name {
            Some(name) => !objects.by_name.contains_key(name),
            None => objects.by_name.is_empty(),
        };
        self.all_rules().flat_map(|rule| &rule.from).any(|source| match source.object() {
            SourceObject::Pod => false,
            SourceObject::Namespace => lacks(&state.namespaces, pod.map(|pod| &pod.meta.key.namespace)),
            SourceObject::Node => lacks(&state.nodes, pod.map(|pod| &pod.node)),
        })
    }

    /// Like [`Selection::attributes`], but with the names that Prometheus and Pyroscope allow for labels.
    pub fn labels(&self, pod: &Pod) -> Vec<(String, String)> {
        self.attributes(pod).into_iter().map(|(name, value)| (model::metric_names::label(name), value)).collect()
    }
}

impl RulesAndObjects {
    fn objects(&mut self, object: SourceObject) -> &mut Objects {
        if object == SourceObject::Node { &mut self.nodes } else { &mut self.namespaces }
    }

    fn value<'a>(&'a self, source: &MetadataSource, pod: &'a Pod) -> Option<&'a str> {
        let meta = match source.object() {
            SourceObject::Pod => &pod.meta,
            _ if *source == MetadataSource::ClusterUid => &self.namespaces.by_name.get("kube-system")?.0,
            SourceObject::Namespace => &self.namespaces.by_name.get(&pod.meta.key.namespace)?.0,
            SourceObject::Node => &self.nodes.by_name.get(&pod.node)?.0,
        };
        match source {
            MetadataSource::Label(_, key) => lookup(&meta.labels, key),
            MetadataSource::Annotation(_, key) => lookup(&meta.annotations, key),
            MetadataSource::NodeName => Some(&pod.node),
            MetadataSource::NodeUid | MetadataSource::ClusterUid => Some(&meta.uid),
            MetadataSource::Workload(workload) => {
                let (kind, name) = pod.controller.as_ref()?;
                workload.name_of(kind, name)
            }
        }
    }
}

fn lookup<'a>(map: &'a Map, wanted: &str) -> Option<&'a str> {
    let respelled = || map.iter().find(|(key, _)| matches_key(wanted, key)).map(|(_, value)| value);
    map.get(wanted).or_else(respelled).map(String::as_str)
}

impl Objects {
    fn remove(&mut self, name: &Arc<str>, now: Instant) {
        if let Some((_, deleted_at @ None)) = self.by_name.get_mut(name) {
            *deleted_at = Some(now);
            self.deleted.push_back((now, name.clone()));
        }
        while let Some((since, name)) = self.deleted.front()
            && (self.deleted.len() > DELETED_MAX || now >= *since + DELETED_RETENTION)
        {
            if self.by_name.get(name).is_some_and(|(_, deleted_at)| *deleted_at == Some(*since)) {
                self.by_name.remove(name);
            }
            self.deleted.pop_front();
        }
    }
}

/// Whether some rule reads the labels or annotations of this kind of object.
pub fn reads(rules: &[MetadataRule], object: SourceObject) -> bool {
    rules.iter().flat_map(|rule| &rule.from).any(|source| source.object() == object)
}

/// Removes everything from a namespace's or a node's metadata that the rules do not read.
pub fn reduce(rules: &[MetadataRule], object: SourceObject, meta: Meta) -> Meta {
    let mut kept = Meta { key: meta.key, uid: meta.uid, ..Meta::default() };
    for source in rules.iter().flat_map(|rule| &rule.from).filter(|source| source.object() == object) {
        let (from, to, key) = match source {
            MetadataSource::Label(_, key) => (&meta.labels, &mut kept.labels, key),
            MetadataSource::Annotation(_, key) => (&meta.annotations, &mut kept.annotations, key),
            _ => continue,
        };
        let value = lookup(from, key).unwrap_or_default();
        to.insert(key.clone(), value[..value.floor_char_boundary(VALUE_BYTES_MAX)].to_owned());
    }
    kept
}

/// Returns a rule for all kinds of records, for tests.
pub fn sample_rule(name: &str, from: &[&str]) -> MetadataRule {
    let from = from.iter().filter_map(|source| source.parse().ok()).collect();
    MetadataRule { name: name.to_owned(), from, to: MetadataTarget::ALL.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ObjectKey;
    use crate::sample;

    fn map(pairs: &[(&str, &str)]) -> Map {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn object(name: &str, labels: &[(&str, &str)]) -> Meta {
        Meta { key: ObjectKey { name: name.into(), ..ObjectKey::default() }, labels: map(labels), ..Meta::default() }
    }

    fn rendered_labels(chosen: &ChosenMetadata, target: MetadataTarget, pod: &Pod) -> String {
        let labels = chosen.for_target(target).map(|selection| selection.labels(pod)).unwrap_or_default();
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_first_source_with_a_value_is_used() {
        let chosen = ChosenMetadata::default();
        chosen.set_rules(&Arc::from([
            sample_rule("team", &["pod.label.example_org_team", "namespace.label.team"]),
            sample_rule("cloud.zone", &["pod.annotation.zone", "node.label.zone"]),
            MetadataRule { to: vec![MetadataTarget::PodLogs], ..sample_rule("node", &["node.name"]) },
        ]));
        let mut pod = sample("a", "");
        assert_eq!(rendered_labels(&chosen, MetadataTarget::PodLogs, &pod), "node=n1");
        chosen.put(SourceObject::Namespace, object("shop", &[("team", "sales")]).into());
        chosen.put(SourceObject::Node, object("n1", &[("zone", "z1")]).into());
        pod.meta.annotations = map(&[("zone", "")]);
        assert_eq!(rendered_labels(&chosen, MetadataTarget::Scrapes, &pod), "team=sales cloud_zone=z1");
        pod.meta.labels = map(&[("example.org/team", "carts")]);
        pod.meta.annotations = map(&[("zone", &"€".repeat(1000))]);
        assert_eq!(
            rendered_labels(&chosen, MetadataTarget::Scrapes, &pod),
            format!("team=carts cloud_zone={}", "€".repeat(341))
        );
    }

    #[test]
    fn only_the_chosen_keys_of_an_object_are_kept() {
        let rules = [sample_rule("a", &["node.label.a_b", "namespace.label.c", "node.annotation.d"])];
        let node = Meta { annotations: map(&[("d", "4"), ("e", "5")]), ..object("n1", &[("a.b", "1"), ("c", "2")]) };
        let expected = Meta { annotations: map(&[("d", "4")]), ..object("n1", &[("a_b", "1")]) };
        assert_eq!(reduce(&rules, SourceObject::Node, node), expected);
    }

    #[test]
    fn a_deleted_namespace_is_kept_for_a_while() {
        let mut objects = Objects::default();
        let now = Instant::now();
        let mut churn = |name: String, at| {
            objects.by_name.insert(name.as_str().into(), (Arc::default(), None));
            objects.remove(&name.into(), at);
            objects.by_name.len()
        };
        assert_eq!((0..2 * DELETED_MAX).map(|n| churn(n.to_string(), now)).max(), Some(DELETED_MAX));
        assert_eq!(churn("late".into(), now + DELETED_RETENTION), 1);
    }
}
