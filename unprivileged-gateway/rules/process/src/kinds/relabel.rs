//! The `relabel` stage applies Prometheus relabelling, also to records that have attributes instead of labels.
//!
//! An attribute has two names if a backend shows it under a short one: `pod` and `k8s_pod_name` are the same label.

use crate::check::StageValidator;
use crate::label_editor::{LabelEditor, LabelStage, names_of};
use crate::name::WrittenName;
use expression::{Name, Reads};
use metrics::relabel::{Action, Rule, Rules, Verdict};
use model::signal::Signal;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Relabel {
    rules: Rules,
    signal: Signal,
    /// The labels that the rules read.
    sources: Vec<Name>,
    /// All labels that the rules name.
    named: BTreeMap<String, WrittenName>,
    /// Whether a rule may remove or write any label.
    concerns_all: bool,
}

impl Relabel {
    pub(super) fn new(rules: &[Rule], check: &mut StageValidator<'_>) -> Relabel {
        let signal = check.signal().signal();
        let sources = rules.iter().flat_map(|rule| &rule.source_labels);
        let targets = rules.iter().map(|rule| &rule.target_label).filter(|name| !name.is_empty());
        let named = sources.clone().chain(targets).map(|name| (name.clone(), WrittenName::new(name, "", signal)));
        let concerns_all = |rule: &Rule| {
            matches!(rule.action, Action::LabelKeep | Action::LabelMap) || rule.target_label.contains('$')
        };
        Relabel {
            rules: Rules::new(rules).unwrap_or_else(|error| {
                let help = "the keys and their meaning are those of Prometheus' relabel_configs";
                check.error(&format!("relabel.{}", error.at), format!("cannot be used: {}", error.why), help);
                Rules::default()
            }),
            signal,
            sources: sources.map(|label| Name::attribute(label, signal)).collect(),
            named: named.collect(),
            concerns_all: rules.iter().any(concerns_all),
        }
    }

    fn matches(&self, rule: usize, key: &str, in_loki: Option<&str>) -> bool {
        names_of(key, in_loki).any(|name| self.rules.matches_name(rule, &name))
    }

    fn write(&self, labels: &mut LabelEditor<'_>, name: &str, value: &str) {
        match self.named.get(name) {
            Some(name) => labels.write(name, value),
            None => labels.write(&WrittenName::new(name, "", self.signal), value),
        }
    }

    /// Copies each label under the first of its names that the rule matches.
    fn map(&self, rule: usize, labels: &mut LabelEditor<'_>) {
        let mut copies = BTreeMap::new();
        for (mut names, value) in labels.shown() {
            if let Some((old, new)) = names.find_map(|name| Some((name.to_string(), self.rules.mapped(rule, &name)?))) {
                copies.insert(old, (new, value.to_owned()));
            }
        }
        for (name, value) in copies.values() {
            self.write(labels, name, value);
        }
    }
}

impl LabelStage for Relabel {
    fn reads(&self) -> Reads {
        let keys = self.sources.iter().flat_map(Name::keys);
        Reads { resource_keys: keys.map(|key| Some(key.to_owned())).collect(), ..Reads::default() }
    }

    fn drops_by(&self) -> Option<&[Name]> {
        Some(&self.sources)
    }

    fn rules_for_series(&self) -> Option<&Rules> {
        Some(&self.rules)
    }

    fn concerns(&self, key: &str) -> bool {
        let is_dropped = |(rule, action)| action == Action::LabelDrop && self.matches(rule, key, None);
        self.concerns_all
            || self.named.values().any(|name| name.is(key))
            || self.rules.actions().enumerate().any(is_dropped)
    }

    fn edit(&self, labels: &mut LabelEditor<'_>) -> bool {
        for (rule, action) in self.rules.actions().enumerate() {
            match action {
                Action::LabelDrop => labels.remove(|key, in_loki| self.matches(rule, key, in_loki)),
                Action::LabelKeep => labels.remove(|key, in_loki| !self.matches(rule, key, in_loki)),
                Action::LabelMap => self.map(rule, labels),
                _ => match self.rules.verdict(rule, |name| self.named.get(name).map_or("", |name| labels.get(name))) {
                    Verdict::Keep => {}
                    Verdict::Drop => return false,
                    Verdict::Write(name, value) => self.write(labels, &name, &value),
                },
            }
        }
        true
    }

    fn edits_points_as_series(&self) -> bool {
        true
    }
}
