//! Follows the relabelling rules that copy labels and annotations of a pod, its namespace or its node.
//!
//! Each label is tracked as the list of its sources, of which the first with a value is used. That is the form of
//! `kubernetes.metadata`. Limitation: a rule that changes a value or joins several needs a stage.

use super::metadata;
use crate::conversion::{Conversion, SourceSection};
use crate::graph::words;
use crate::read::features::relabel::Rule;
use std::collections::BTreeMap;

pub(super) const META: &str = "__meta_kubernetes_";
/// The source of the built-in label `app`.
const APP_SOURCE: &str = "pod.label.app_kubernetes_io_name";
/// With these expressions, the charts of Promtail and Alloy take the first of several values that is not empty.
const FIRST_VALUE: [&str; 4] = ["^;*([^;]+)(;.*)?$", ";*([^;]+)(;.*)?", "(?:;*)?([^;]*).*", "^(?:;*)?([^;]*).*$"];
/// Sources beyond this number are reported as lost, so that rules which feed each other take bounded memory.
const SOURCES_MAX: usize = 16;

/// The labels that the rules so far have set.
pub(super) struct PodLabels<'a> {
    /// The objects whose labels the old program knew: the pod, and those of `attach_metadata`.
    objects: Vec<&'static str>,
    labels: BTreeMap<String, Label<'a>>,
}

#[derive(Clone)]
struct Label<'a> {
    /// The last rule that wrote it.
    rule: SourceSection<'a>,
    from: Vec<String>,
    /// The label that was used when no source in `from` had a value, if that label cannot be expressed.
    fallback: Option<String>,
}

impl<'a> PodLabels<'a> {
    pub(super) fn new(conversion: &mut Conversion, discovery: SourceSection<'_>) -> PodLabels<'a> {
        let mut objects = vec!["pod"];
        if let Some(attach) = discovery.below("attach_metadata") {
            objects.extend(["namespace", "node"].into_iter().filter(|key| conversion.flag(attach, key) == Some(true)));
            // Other kinds of metadata are not reported here, because each rule that uses one is reported.
            attach.body.pass_over();
        }
        PodLabels { objects, labels: BTreeMap::new() }
    }

    /// Applies a rule. Returns false if it does something other than copying metadata.
    pub(super) fn apply(&mut self, part: SourceSection<'a>, rule: &Rule) -> bool {
        match rule.action.as_str() {
            "replace" => self.replace(part, rule, false),
            "labelmap" => self.map(part, rule),
            _ => false,
        }
    }

    /// Applies a copy whose last sources cannot be expressed, and are reported as lost.
    pub(super) fn apply_partly(&mut self, part: SourceSection<'a>, rule: &Rule) -> bool {
        rule.action == "replace" && self.replace(part, rule, true)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.labels.contains_key(name)
    }

    /// Returns the sources of a label or a meta label at this point of the rules, if they are known.
    pub(super) fn value_of(&self, name: &str) -> Option<Vec<String>> {
        match self.labels.get(name) {
            Some(label) => label.fallback.is_none().then(|| label.from.clone()),
            None => self.sources_of(name).map(Vec::from_iter),
        }
    }

    /// Forgets a label that a rule has written in a way that is not followed here.
    pub(super) fn forget(&mut self, name: &str) {
        self.labels.remove(name);
    }

    fn replace(&mut self, part: SourceSection<'a>, rule: &Rule, may_be_partial: bool) -> bool {
        let regex = rule.regex.trim_start_matches('^').trim_end_matches('$');
        let is_copy = rule.sources.len() == 1 && matches!(regex, "(.*)" | "(.+)");
        let is_first = rule.separator == ";" && FIRST_VALUE.contains(&rule.regex.as_str());
        if !(is_copy || is_first) || !matches!(rule.replacement.as_str(), "$1" | "${1}") || rule.has_setting_target() {
            return false;
        }
        // An expression that needs a character leaves the earlier value in place if all sources are empty.
        let earlier = (rule.regex.contains('+') && self.labels.contains_key(&rule.target)).then_some(&rule.target);
        let mut from = Vec::new();
        let mut fallback = None;
        for name in rule.sources.iter().chain(earlier) {
            match (self.labels.get(name), self.sources_of(name)) {
                _ if from.len() >= SOURCES_MAX => fallback = Some(name.clone()),
                (Some(label), _) => {
                    from = [from, label.from.clone()].concat();
                    fallback = label.fallback.clone();
                }
                (None, Some(source)) => from.extend(source),
                (None, None) => fallback = Some(name.clone()),
            }
            if fallback.is_some() {
                break;
            }
        }
        if fallback.is_some() && (from.is_empty() || !may_be_partial) {
            return false;
        }
        self.labels.insert(rule.target.clone(), Label { rule: part, from, fallback });
        true
    }

    /// Follows a `labelmap` that lists its keys, such as `__meta_kubernetes_pod_label_(team|tier)`.
    fn map(&mut self, part: SourceSection<'a>, rule: &Rule) -> bool {
        let Some((prefix, choice)) = rule.regex.split_once('(') else { return false };
        let keys = choice.strip_suffix(')').filter(|keys| !keys.starts_with('?')).and_then(words);
        let Some(keys) = keys.filter(|_| matches!(rule.replacement.as_str(), "$1" | "${1}")) else { return false };
        let copy = |key: String| Rule {
            sources: vec![format!("{prefix}{key}")],
            regex: "(.+)".to_owned(),
            target: key,
            ..rule.clone()
        };
        keys.into_iter().map(copy).filter(|copy| !self.replace(part, copy, true)).count() == 0
    }

    /// Returns our source for a meta label. The inner value is absent if the old program never set that label.
    fn sources_of(&self, label: &str) -> Option<Option<String>> {
        let name = label.strip_prefix(META)?;
        if name == "pod_node_name" {
            return Some(Some("node.name".to_owned()));
        }
        let (object, rest) =
            name.split_once('_').filter(|(object, _)| ["pod", "namespace", "node"].contains(object))?;
        let source = match rest.split_once('_') {
            Some((kind @ ("label" | "annotation"), key)) if !key.is_empty() => format!("{object}.{kind}.{key}"),
            None if name == "node_name" => "node.name".to_owned(),
            _ => return None,
        };
        Some(self.objects.contains(&object).then_some(source))
    }

    /// Adds the labels to `kubernetes.metadata` for the records of the kind `to`.
    pub(super) fn write(self, conversion: &mut Conversion, to: &'static str) {
        // Labels with two underscores were temporary.
        for (name, Label { rule, from, fallback }) in
            self.labels.into_iter().filter(|(name, _)| !name.starts_with("__"))
        {
            if let Some(fallback) = fallback {
                let what = format!("`{name}` does not fall back to `{fallback}`");
                conversion.lost(rule, rule.at, what, format!("give every pod one of `{}`", from.join("`, `")));
            }
            let is_built_in = to == metadata::POD_LOGS && name == "app" && from == [APP_SOURCE];
            if !is_built_in && !from.is_empty() {
                metadata::add(conversion, rule, &name, from, &[to].into());
            }
        }
    }
}
