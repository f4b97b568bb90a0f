//! The steps of the graph, which become the stages of `process`. All records pass them in order.

use super::conditions::with_joined_negations;
use super::{Format, Parser, Role, Signal, Test, Tests, may_write};
use crate::names::free_name;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Drop(Tests),
    Redact {
        field: String,
        regex: String,
        with: Option<String>,
        hash: bool,
    },
    Set(String, Text),
    /// The labels that are removed. The line stays as it is.
    Delete(Vec<String>),
    /// The labels of the source that are removed. This costs nothing for each line.
    DeleteOfSource(Vec<String>),
    /// The keys of a stage with OTTL, from `context` on.
    Ottl(Map),
    /// The name of some metadata, and the label whose value it gets where it is missing.
    Default(String, String),
    /// The old name and the new one.
    Rename(String, String),
    /// The percentage that is kept.
    Sample(String),
    /// The labels that remain.
    Keep(Vec<String>),
    /// A label, and the relabelling action that changes the case of its value.
    Recase(String, &'static str),
    Relabel(Vec<Yaml>),
    /// Turns OTLP records into the entries of `otelcol.exporter.loki`.
    Entries,
    /// Without a parser, it reads no field.
    Parse {
        parser: Option<Parser>,
        multiline: Option<Map>,
    },
    /// The keys of a metric, and conditions in OTTL of which one must hold if there are any.
    Metric {
        metric: Map,
        conditions: Vec<Text>,
    },
}

impl Action {
    /// Returns the action that gives a label, or another stored field, a further role.
    pub(crate) fn copy(field: &str, role: &Role) -> Action {
        let mut parser = Parser::new(Format::Regex("(?s)(?P<copied>.+)".to_owned()), Some(field.to_owned()));
        parser.assign(role, "copied");
        Action::Parse { parser: Some(parser), multiline: None }
    }

    /// Returns whether it may change the line, or the label or metadata of this name.
    pub(crate) fn may_change(&self, name: &str) -> bool {
        let is_line = name == "line";
        match self {
            Action::Drop(_) | Action::Sample(_) | Action::Metric { .. } | Action::Entries => false,
            Action::Redact { field, .. } | Action::Set(field, _) | Action::Default(field, _) => field == name,
            Action::Rename(old, new) => old == name || new == name,
            Action::DeleteOfSource(names) => names.iter().any(|deleted| deleted == name),
            Action::Parse { parser, .. } => parser.as_ref().is_some_and(|parser| parser.changes(name)),
            Action::Ottl(keys) => {
                let target = if is_line { "body".to_owned() } else { format!("\"{name}\"") };
                keys.get("transform").is_some_and(|statements| edits(statements, &target))
            }
            Action::Delete(names) => !is_line && names.iter().any(|deleted| as_label(deleted) == name),
            Action::Keep(names) => !is_line && !names.iter().any(|kept| kept == name),
            Action::Recase(label, _) => !is_line && label == name,
            Action::Relabel(rules) => !is_line && may_write(rules, name),
        }
    }
}

/// Returns whether one of the statements has this text in its first argument, or in that of `delete_key` in its second.
fn edits(statements: &Yaml, target: &str) -> bool {
    match statements {
        Yaml::List(items) => items.iter().any(|item| edits(item, target)),
        Yaml::Map(group) => group.get("statements").is_some_and(|inner| edits(inner, target)),
        Yaml::Text(text) => {
            let arguments = if text.opening().starts_with("delete_key") { 2 } else { 1 };
            text.opening().split(',').take(arguments).any(|argument| argument.contains(target))
        }
        Yaml::Word(_) => false,
    }
}

/// Returns the name that an attribute has as a label.
pub(crate) fn as_label(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) name: String,
    /// The ID of the part that it comes from.
    pub(crate) part: String,
    pub(crate) signal: Signal,
    /// The conditions of its `where`, with one for each field at most.
    pub(crate) tests: Tests,
    pub(crate) action: Action,
    /// The file with the key of an action that hashes.
    pub(crate) key_file: Option<String>,
}

impl Step {
    /// Returns `None` if there are too many conditions on one field.
    pub(crate) fn new(name: String, part: &str, signal: Signal, chosen: &[Test], mut action: Action) -> Option<Step> {
        let mut tests = Tests::new();
        if let Action::Drop(own) = &mut action {
            // All conditions of both `where` and `drop` must hold, so each may be in either.
            let wanted = with_joined_negations(&std::mem::take(own));
            for test in with_joined_negations(chosen) {
                add_to_either(test, &mut tests, own)?;
            }
            for test in wanted {
                add_to_either(test, own, &mut tests)?;
            }
        } else {
            tests = super::merged(chosen)?;
        }
        Some(Step { name, part: part.to_owned(), signal, tests, action, key_file: None })
    }

    /// Returns all conditions on fields, which include those of a `drop`.
    pub(crate) fn conditions(&self) -> impl Iterator<Item = &Test> {
        let own: &[Test] = if let Action::Drop(tests) = &self.action { tests } else { &[] };
        self.tests.iter().chain(own)
    }
}

/// Adds a test to the first list that has none on its field.
fn add_to_either(test: Test, first: &mut Tests, second: &mut Tests) -> Option<()> {
    let list = [first, second].into_iter().find(|list| list.iter().all(|other| other.field != test.field))?;
    list.push(test);
    Some(())
}

#[derive(Clone, Default)]
pub(crate) struct Steps {
    all: Vec<Step>,
    names: BTreeSet<String>,
}

impl Steps {
    pub(crate) fn all(&self) -> &[Step] {
        &self.all
    }

    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the steps for a signal, other than the first `skipped` of all signals.
    pub(crate) fn of(&self, signal: Signal, skipped: usize) -> impl Iterator<Item = &Step> + Clone {
        self.all.iter().skip(skipped).filter(move |step| step.signal == signal)
    }

    /// Appends a step, and numbers its name if another one has it. Returns that name.
    pub(crate) fn add(&mut self, mut step: Step) -> String {
        let name = free_name(&step.name, self.names.len(), |name| self.names.contains(name));
        step.name = name.clone();
        self.names.insert(name.clone());
        self.all.push(step);
        name
    }

    pub(crate) fn move_last_to(&mut self, position: usize) {
        self.all[position..].rotate_right(1);
    }
}
