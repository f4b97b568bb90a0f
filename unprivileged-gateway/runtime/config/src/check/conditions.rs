//! Holds what the checks of stages and of destinations share about conditions.

use crate::Config;
use crate::checker::Checker;
use crate::conditions::OPERATORS;
use model::file_roots::source_name;
use process::{Finding, Hasher, Name, Selector, Severity};
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The sources whose names are fixed. Gateways with different sources may share their rules, so each counts as known.
const FIXED_SOURCES: [&str; 12] = [
    "otlp",
    "remote_write",
    "loki",
    "pods",
    "docker",
    "journal",
    "events",
    "scrape",
    "span_metrics",
    "process",
    "probe",
    "pull",
];

/// Returns the names of the sources that conditions may refer to.
pub(super) fn sources(config: &Config) -> Vec<String> {
    let mut names: Vec<String> = FIXED_SOURCES.map(str::to_owned).into();
    names.extend(config.receive.syslog.keys().map(|name| format!("syslog/{name}")));
    names.extend(config.receive.kafka.keys().map(|name| crate::KafkaSource::source_name(name)));
    if let Some(logs) = &config.logs {
        names.extend(logs.files.keys().map(|name| source_name(name).into_owned()));
        names.extend(logs.journal_sources().map(|source| source.stored_name()).filter(|name| name.contains('/')));
    }
    names
}

/// Warns about the names of a resource that are read after the stage `line` has moved them into the line. A condition
/// on `source` shows that its author has thought about that.
pub(super) fn check_in_entries(config: &Config, checker: &mut Checker<'_>, at: &str, subject: &str, names: &[Name]) {
    let Some(line) = config.process.iter().find(|stage| stage.line.is_some()) else { return };
    let is_of_resource = |name: &&str| {
        ["namespace", "pod", "container", "node", "service", "service_name"].contains(name)
            || ["resource.", "k8s.", "service."].iter().any(|start| name.starts_with(start))
    };
    let names: BTreeSet<&str> = names.iter().map(Name::text).collect();

    if let Some(name) = names.iter().copied().find(is_of_resource).filter(|_| !names.contains("source")) {
        let message = format!(
            "{subject} reads `{name}`, which OTLP records no longer have in this form after stage `{}`",
            line.name
        );
        let help = "read it in a stage before that one, use the label `job` or `instance`, or add a condition on \
            `source` if only other records are meant";
        checker.warning(at, message, help);
    }
}

/// A condition of the configuration in words.
#[derive(Debug, Serialize)]
pub struct Reading {
    pub path: String,
    pub text: String,
}

/// Returns how each condition of the stages and the destinations is understood.
pub fn readings(config: &Config) -> Vec<Reading> {
    let mut readings = Vec::new();

    for stage in config.process.iter().flat_map(|stage| stage.compiled(Hasher(Arc::new(|_| 0)))) {
        for (key, selector, context) in stage.conditions() {
            let text = selector.describe(stage.signal.signal(), context);
            readings.push(Reading { path: format!("process.{}.{key}", stage.name), text });
        }
    }

    for (name, to) in config.send.all() {
        let routing = to.routing();
        let Some(first_signal) = to.signals().first().copied() else { continue };

        let mut all = vec![("where".to_owned(), &routing.selector, first_signal)];
        let held_back = routing.hold_back.iter();
        all.extend(held_back.map(|(rule, it)| (format!("hold_back.{rule}"), &it.selector, it.signal.signal())));
        let rules = routing.rules.iter().enumerate();
        all.extend(rules.map(|(at, rule)| (format!("tenant.rules.{at}"), &rule.selector, first_signal)));
        all.extend(routing.repeats.iter().map(|it| ("repeats.where".to_owned(), &it.selector, first_signal)));

        for (key, conditions, signal) in all.into_iter().filter(|(_, conditions, _)| !conditions.is_empty()) {
            let text = conditions.selector(&key).describe(signal, None);
            readings.push(Reading { path: format!("send.{}.{name}.{key}", to.kind()), text });
        }
    }
    readings
}

/// Reports a finding about a key below `path`. `subject` is the start of the message.
pub(super) fn report(config: &Config, checker: &mut Checker<'_>, path: &str, subject: &str, finding: Finding) {
    let at = format!("{path}.{}", finding.key);
    let message = format!("{subject} {}", finding.why);
    // The probe names its sets of files, which need no settings here.
    let has_unlisted_files = config.probe.is_some() && config.logs.as_ref().is_none_or(|logs| logs.files.is_empty());
    match finding.severity {
        Severity::Error => checker.error(&at, message, finding.help),
        Severity::Warning if has_unlisted_files && finding.why.contains("`files/") => {}
        Severity::Warning => checker.warning(&at, message, finding.help),
    }
}

/// Warns about `any`, `all` or `not` with a value that makes it the name of a field.
pub(super) fn check_operators(checker: &mut Checker<'_>, path: &str, selector: &Selector) {
    for (key, name) in selector.fields().filter(|(_, name)| OPERATORS.contains(name)) {
        let at = format!("{path}.{key}");
        let help = format!("to combine conditions, write them as a list: `{name}: [ CONDITION ]`");
        checker.warning(&at, format!("`{at}` tests a label or an attribute named `{name}`"), help);
    }
}

/// Returns whether every record that a selector chooses has passed a test of its `source`.
pub(super) fn selects_source(selector: &Selector) -> bool {
    match selector {
        Selector::All(parts) => parts.iter().any(selects_source),
        Selector::Any(parts) => parts.iter().all(selects_source),
        Selector::Not(inner) => selects_source(inner),
        Selector::Field { name, .. } => name == "source",
        Selector::Ottl { text, .. } | Selector::Text { text, .. } => {
            text.split(|c: char| !c.is_alphanumeric() && !"_.\"".contains(c)).any(|word| word == "source")
        }
    }
}
