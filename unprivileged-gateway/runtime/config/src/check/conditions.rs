//! Holds what the checks of stages and of destinations share about conditions.

use super::checker::Checker;
use crate::Config;
use crate::conditions::OPERATORS;
use model::file_roots::source_name;
use process::{Finding, Selector, Severity};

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
    if let Some(logs) = &config.logs {
        names.extend(logs.files.keys().map(|name| source_name(name).into_owned()));
        names.extend(logs.journal_sources().map(|source| source.stored_name()).filter(|name| name.contains('/')));
    }
    names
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
