//! Warns about the stages that write labels, if OTLP cannot take a change or gets one that earlier versions withheld.
//!
//! A stage that selects by `source` gets no warning, because its author has thought about the senders.

use super::checker::Checker;
use crate::Config;
use metrics::relabel::{self, Rule, Rules};
use model::aliases::ALIASES;
use model::signal::Signal;
use process::{Action, Stage};

pub(super) fn check(config: &Config, path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let signal = stage.signal.signal();
    let has_journal = config.logs.as_ref().is_some_and(|logs| logs.journal_sources().next().is_some());
    let has_otlp = config.receive.otlp.is_some();
    let selects_source = stage.selector.fields().any(|(_, name)| name == "source");
    if selects_source || !(has_otlp || has_journal && signal == Signal::Logs) {
        return;
    }

    let key = format!("{path}.{}", stage.action.name());
    let written = written_names(&stage.action);
    for name in process::derived_labels(stage.signal).iter().filter(|name| has_otlp && written.contains(name)) {
        let message = format!("stage `{}` cannot change the label `{name}` of OTLP {signal}", stage.name);
        let remedy = match *name {
            "job" => "change `service.name` and `service.namespace`, of which it is made",
            "instance" => "change `service.instance.id`, of which it is made",
            _ => "change the `labels` of the destination",
        };
        checker.warning(&key, message, format!("{remedy}; a condition on `source` removes this warning"));
    }

    let Action::Relabel(rules) = &stage.action else { return };
    let names: Vec<&str> = ALIASES.iter().map(|(label, _)| *label).filter(|label| concerns(rules, label)).collect();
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

/// Whether a rule names a label, or has an expression for names that matches it.
fn concerns(rules: &[Rule], label: &str) -> bool {
    use relabel::Action::{LabelDrop, LabelKeep, LabelMap};
    let Ok(compiled) = Rules::new(rules) else { return false };
    rules.iter().enumerate().any(|(at, rule)| match rule.action {
        LabelDrop | LabelKeep | LabelMap => compiled.matches_name(at, label),
        _ => rule.target_label == label || rule.source_labels.iter().any(|name| name == label),
    })
}
