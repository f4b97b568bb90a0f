//! Warns about the stages that write labels, if OTLP cannot take a change or gets one that earlier versions withheld.
//!
//! A stage that selects by `source` gets no warning, because its author has thought about the senders.

use super::checker::Checker;
use super::conditions::selects_source;
use crate::Config;
use metrics::relabel::Action::{LabelDrop, LabelKeep, LabelMap};
use metrics::relabel::{Rule, Rules};
use model::aliases::ALIASES;
use model::signal::Signal;
use process::{Action, Stage};

/// Loki makes this label of the resource's `service.name`, so a change to it changes the resource.
const SERVICE_LABEL: &str = "service_name";

pub(super) fn check(config: &Config, path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let signal = stage.signal.signal();
    let has_journal = config.logs.as_ref().is_some_and(|logs| logs.journal_sources().next().is_some());
    let has_otlp = config.receive.otlp.is_some();
    if selects_source(&stage.selector) || !(has_otlp || has_journal && signal == Signal::Logs) {
        return;
    }

    let key = format!("{path}.{}", stage.action.name());
    let written = written_names(&stage.action);
    let is_dropped = |name| matches!(&stage.action, Action::Relabel(rules) if drops(rules, name));
    let derived = process::derived_labels(stage.signal);
    for name in derived.iter().filter(|name| has_otlp && (written.contains(name) || is_dropped(name))) {
        let message = format!("stage `{}` cannot change the label `{name}` of OTLP {signal}", stage.name);
        let remedy = match *name {
            "job" => "change `service.name` and `service.namespace`, of which it is made",
            "instance" => "change `service.instance.id`, of which it is made",
            _ => "change the `labels` of the destination",
        };
        checker.warning(&key, message, format!("{remedy}; a condition on `source` removes this warning"));
    }

    let mut names = Vec::from_iter(ALIASES.iter().map(|(label, _)| *label).chain(derived.iter().copied()));
    names.push(SERVICE_LABEL);
    names.retain(|label| match &stage.action {
        Action::Relabel(rules) if derived.contains(label) => reads(rules, label),
        Action::Relabel(rules) => concerns(rules, label),
        Action::Delete(deleted) => {
            *label == SERVICE_LABEL && signal == Signal::Logs && deleted.iter().any(|it| it == label)
        }
        _ => false,
    });
    if !names.is_empty() {
        let records = if has_otlp { format!("OTLP {signal}") } else { "the journal's entries".to_owned() };
        let message = format!(
            "stage `{}` also finds `{}` in {records}, which it did not in earlier versions",
            stage.name,
            names.join("`, `")
        );
        let help = "choose its sources with `where: { source: ... }`; `'.*'` chooses all, and removes this warning";
        checker.warning(&key, message, help);
    }
}

/// Returns the names that an action writes or removes.
fn written_names(action: &Action) -> Vec<&str> {
    match action {
        Action::Set(pairs) => pairs.iter().map(|(name, _)| name.as_str()).collect(),
        Action::Rename(pairs) => pairs.iter().flat_map(|(old, new)| [old.as_str(), new]).collect(),
        Action::Delete(names) => names.iter().map(String::as_str).collect(),
        Action::Relabel(rules) => rules.iter().map(|rule| rule.target_label.as_str()).collect(),
        Action::Parse(_) | Action::Redact(..) | Action::Transform(_) => Vec::new(),
        Action::Drop(_) | Action::Sample(_) | Action::Quota(_) | Action::Metric(_) | Action::Sum(_) => Vec::new(),
    }
}

fn reads(rules: &[Rule], label: &str) -> bool {
    rules.iter().any(|rule| rule.source_labels.iter().any(|name| name == label))
}

/// Whether a `labeldrop` matches a label.
fn drops(rules: &[Rule], label: &str) -> bool {
    let Ok(compiled) = Rules::new(rules) else { return false };
    rules.iter().enumerate().any(|(at, rule)| rule.action == LabelDrop && compiled.matches_name(at, label))
}

/// Whether a rule finds a label by its short name, or may remove the attribute of which it is made.
fn concerns(rules: &[Rule], label: &str) -> bool {
    let Ok(compiled) = Rules::new(rules) else { return false };
    let attribute = ALIASES.iter().find(|(short, _)| *short == label).map(|(_, long)| long.replace('.', "_"));
    let is_read = label != SERVICE_LABEL && reads(rules, label);
    let is_changed = rules.iter().enumerate().any(|(at, rule)| match rule.action {
        LabelKeep => true,
        LabelDrop | LabelMap => compiled.matches_name(at, label),
        _ => rule.target_label == label,
    });
    is_read || is_changed || attribute.is_some_and(|attribute| drops(rules, &attribute))
}
