//! Warns about the stages that write labels, if OTLP cannot take the change.
//!
//! A stage that selects by `source` gets no warning, because its author has thought about the senders.

use super::conditions::selects_source;
use crate::Config;
use crate::checker::Checker;
use metrics::relabel::Action::LabelDrop;
use metrics::relabel::{Rule, Rules};
use process::{Action, Stage};

pub(super) fn check(config: &Config, path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let signal = stage.signal.signal();
    if selects_source(&stage.selector) || config.receive.otlp.is_none() {
        return;
    }

    let key = format!("{path}.{}", stage.action.name());
    let written = written_names(&stage.action);
    let is_dropped = |name| matches!(&stage.action, Action::Relabel(rules) if drops(rules, name));
    let derived = process::derived_labels(stage.signal);
    for name in derived.iter().filter(|name| written.contains(name) || is_dropped(name)) {
        let message = format!("stage `{}` cannot change the label `{name}` of OTLP {signal}", stage.name);
        let remedy = match *name {
            "job" => "change `service.name` and `service.namespace`, of which it is made",
            "instance" => "change `service.instance.id`, of which it is made",
            _ => "change the `labels` of the destination",
        };
        checker.warning(&key, message, format!("{remedy}; a condition on `source` removes this warning"));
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

/// Whether a `labeldrop` matches a label.
fn drops(rules: &[Rule], label: &str) -> bool {
    let Ok(compiled) = Rules::new(rules) else { return false };
    rules.iter().enumerate().any(|(at, rule)| rule.action == LabelDrop && compiled.matches_name(at, label))
}
