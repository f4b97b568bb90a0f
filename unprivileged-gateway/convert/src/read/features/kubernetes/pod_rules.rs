//! Converts the rules for pod logs that do more than copy metadata, to a `relabel` stage of `process`.
//!
//! A stage does not see the meta labels of discovery. Each value that a rule reads is therefore added to the lines as a
//! temporary label, which the next stage deletes.

use super::metadata::{self, ENTRIES_MAX, POD_LOGS};
use super::pod_labels::{META, PodLabels};
use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Action, Signal, Test, Tests};
use crate::read::features::log_sources::marks::not_pushed;
use crate::read::features::process::{is_identifier, put};
use crate::read::features::relabel::{self, Rule};
use crate::report::ItemStatus;
use crate::source::Position;
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};
use std::collections::{BTreeMap, BTreeSet};

/// The meta labels that lines always have, each with the name of its label.
pub(super) const IDENTITY: [(&str, &str); 3] =
    [("namespace", "namespace"), ("pod_name", "pod"), ("pod_container_name", "container")];
const ACTIONS: [&str; 5] = ["replace", "keep", "drop", "lowercase", "uppercase"];
/// Later stages select the lines of pods by these labels, so no rule may change them.
const FIXED: [&str; 5] = ["namespace", "pod", "container", "stream", "filename"];

/// The rules of one source.
#[derive(Default)]
pub(crate) struct PodRules {
    rules: Vec<Yaml>,
    /// The labels that the rules write.
    targets: BTreeSet<String>,
    /// The temporary labels that the rules read, each with its sources in `kubernetes.metadata`.
    inputs: BTreeMap<String, Vec<String>>,
    /// What the report says if the rules cannot be applied.
    omissions: Vec<Omission>,
}

struct Omission {
    status: ItemStatus,
    id: String,
    at: Position,
    what: String,
}

impl PodRules {
    pub(super) fn writes(&self, label: &str) -> bool {
        self.targets.contains(label)
    }

    /// Appends a rule. `is_final` says whether a label already has the value that the lines will arrive with. Returns
    /// false if the rule needs something that a stage does not have.
    pub(super) fn add(
        &mut self,
        conversion: &mut Conversion,
        part: SourceSection<'_>,
        rule: &Rule,
        labels: &PodLabels<'_>,
        is_final: impl Fn(&str) -> bool,
    ) -> bool {
        let is_filter = matches!(rule.action.as_str(), "keep" | "drop");
        let can_write = is_identifier(&rule.target) && !rule.has_setting_target() && !FIXED.contains(&&*rule.target);
        if !ACTIONS.contains(&rule.action.as_str()) || !is_filter && !can_write {
            return false;
        }
        let mut inputs = BTreeMap::new();
        let mut translate = |name: &String| {
            let identity = IDENTITY.iter().find(|(meta, _)| name.strip_prefix(META) == Some(meta));
            if let Some((_, label)) = identity {
                return Some(Text::from(*label));
            } else if self.writes(name) || is_final(name) {
                return Some(Text::from(name));
            }
            let from = labels.value_of(name)?;
            // The old program never set this label, and lines do not have it either.
            if from.is_empty() && name.starts_with("__") {
                return Some(Text::from(name));
            }
            let input = input_name(&mut conversion.pod_inputs, &from)?;
            inputs.insert(input.clone(), from);
            Some(Text::from(input))
        };
        let Some(sources) = rule.sources.iter().map(&mut translate).collect::<Option<Vec<_>>>() else { return false };
        // A rule that cannot be read has been reported.
        let Some(Yaml::Map(mut out)) = relabel::rule(conversion, part) else { return true };
        out.put_list("source_labels", sources);
        if is_filter && !inputs.is_empty() {
            let what = "its rule sees empty values for a pod that the gateway has not received from the API server";
            conversion.changed(
                part,
                what,
                "give the gateway the permissions of docs/reference/kubernetes.md before it starts",
            );
        }
        self.inputs.append(&mut inputs);
        self.targets.extend((!is_filter).then(|| rule.target.clone()));
        self.push(out, part, ItemStatus::Lost, rule.omission());
        true
    }

    /// Appends the rule for a label that the old program set unless a rule did.
    pub(super) fn add_default(&mut self, part: SourceSection<'_>, label: &str, sources: &[&str], value: &str) {
        let mut out = Map::default();
        out.put_list("source_labels", sources.iter().copied().map(Text::from));
        out.put_if_set("regex", (!sources.is_empty()).then(|| Yaml::text(vec!["(.+)"; sources.len()].join(";"))));
        out.put("target_label", Yaml::text(label));
        out.put("replacement", Yaml::text(value));
        self.targets.insert(label.to_owned());
        self.push(out, part, ItemStatus::Changed, format!("the label `{label}` does not have Alloy's default value"));
    }

    fn push(&mut self, rule: Map, part: SourceSection<'_>, status: ItemStatus, what: String) {
        self.rules.push(rule.into());
        self.omissions.push(Omission { status, id: part.id.to_owned(), at: part.at, what });
    }

    /// Writes the stage for the pods that meet `selected`, which is `None` if another source reads some of them too.
    /// Returns the temporary labels that the lines have afterwards.
    pub(super) fn write(
        &self,
        conversion: &mut Conversion,
        part: SourceSection<'_>,
        selected: Option<Tests>,
    ) -> Vec<String> {
        if self.rules.is_empty() {
            return Vec::new();
        }
        let scope = selected.map(|selected| [of_pod_files(conversion), selected].concat());
        let action = Action::Relabel(self.rules.clone());
        if !scope.is_some_and(|scope| put(conversion, part, "pod-rules", Signal::Logs, &scope, &action)) {
            for Omission { status, id, at, what } in &self.omissions {
                let what = format!("{what}, because another source reads the same pods");
                conversion.report.add(*status, *at, id, what, "merge the sources, and convert again");
            }
            return Vec::new();
        }
        for (name, from) in &self.inputs {
            metadata::add(conversion, part, name, from.clone(), &[POD_LOGS].into());
        }
        let (temporary, lasting): (Vec<String>, Vec<String>) =
            self.targets.iter().cloned().partition(|name| name.starts_with("__"));
        conversion.line_labels.extend(lasting);
        temporary.into_iter().chain(self.inputs.keys().cloned()).collect()
    }
}

/// Returns the name of the temporary label with these sources. All pods get it, so all sources of logs share the names.
fn input_name(all: &mut Vec<Vec<String>>, from: &[String]) -> Option<String> {
    let at = all.iter().position(|other| other == from).unwrap_or(all.len());
    (at < ENTRIES_MAX && !from.is_empty()).then_some(())?;
    all.extend((at == all.len()).then(|| from.to_vec()));
    Some(format!("bulkhead_{}", at + 1))
}

/// Writes the stage that deletes the temporary labels.
pub(super) fn delete(conversion: &mut Conversion, temporary: BTreeSet<String>) {
    if !temporary.is_empty() {
        let part = SourceSection { id: "process", at: Position::default(), body: &Body::default() };
        let scope = of_pod_files(conversion);
        put(
            conversion,
            part,
            "temporary-labels",
            Signal::Logs,
            &scope,
            &Action::DeleteOfSource(Vec::from_iter(temporary)),
        );
    }
}

/// Returns conditions that select the lines of pods by their file. With a condition on `stream`, the labels that a
/// stage writes would belong to single lines, and would be limited by `logs.max_label_values`.
fn of_pod_files(conversion: &Conversion) -> Tests {
    [Test::new("pod", ".+"), Test::new("filename", ".+")].into_iter().chain(not_pushed(conversion)).collect()
}
