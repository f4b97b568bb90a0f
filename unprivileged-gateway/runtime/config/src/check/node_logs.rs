//! Validates the sources of logs that have labels of their own: journals, containers and Kubernetes events.

use crate::checker::Checker;
use crate::checker::names::{is_name, namespaces};
use crate::{Config, Docker, Events, JournalSource, LabelKeys, is_namespace};
use logs::loki::JOURNAL_LABELS;
use model::envelope::NAMED_LABELS_MAX;
use std::collections::BTreeMap;

/// systemd's limits for the length of a unit name and of a field name.
const UNIT_BYTES_MAX: usize = 255;
const FIELD_BYTES_MAX: usize = 64;
/// Each source has a journalctl process and three threads.
const JOURNALS_MAX: usize = 32;

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let Some(logs) = &config.logs else { return };
    if logs.journals.len() > JOURNALS_MAX {
        let message = format!("`logs.journals` has {} sources; the maximum is {JOURNALS_MAX}", logs.journals.len());
        checker.error("logs.journals", message, "combine sources, and set their labels with `relabel`");
    }
    for source in logs.journal_sources() {
        journal(source, checker);
    }
    if let Some(settings) = &logs.docker {
        docker(settings, checker);
    }
    if let Some(settings) = &logs.events {
        events(settings, checker);
        if config.kubernetes.is_none() && !checker.is_tainted("kubernetes") {
            let message = "`logs.events` requires the Kubernetes API, but there is no `kubernetes` section".to_owned();
            checker.warning("logs.events", message, "add `kubernetes: {}`, or remove this section");
        }
    }
}

fn journal(source: JournalSource<'_>, checker: &mut Checker<'_>) {
    let section = source.path();
    let journal = source.settings;
    if let Some(name) = source.name.filter(|name| !is_name(name)) {
        let message = format!("`{name}` is not a valid name for a journal source");
        checker.error(&section, message, "use letters, digits, `-` and `_`");
    }
    for (at, unit) in journal.units.iter().enumerate() {
        // The name is an argument of journalctl, which would read a leading dash as an option.
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ":_.\\@-*?[]".contains(c);
        if unit.is_empty() || unit.len() > UNIT_BYTES_MAX || unit.starts_with('-') || !unit.chars().all(is_allowed) {
            let path = format!("{section}.units.{at}");
            let help = "use the name that systemctl shows, such as ssh.service";
            checker.error(&path, format!("`{path}` is not a valid unit name"), help);
        }
    }
    for (at, item) in journal.matches.iter().enumerate() {
        let is_match = |item: &String| {
            let is_stored = |field: &str| is_journal_field(field) && !field.starts_with("__");
            item.split_once('=').is_some_and(|(field, value)| is_stored(field) && !value.contains('\0'))
        };
        let neighbours = [at.checked_sub(1), Some(at + 1)].map(|at| journal.matches.get(at?));
        if !(is_match(item) || item == "+" && neighbours.iter().all(|item| item.is_some_and(|item| item != "+"))) {
            let path = format!("{section}.matches.{at}");
            let help = "use FIELD=value with the field in upper case, such as _TRANSPORT=kernel, or `+` between two";
            checker.error(&path, format!("`{path}` is not a valid match"), help);
        }
    }
    journal.label_keys().check(&section, checker);
    for (label, field) in journal.field_labels.iter().filter(|(_, field)| !is_journal_field(field)) {
        let help = "use the name that `journalctl -o verbose` shows, such as SYSLOG_IDENTIFIER";
        let message = format!("`{field}` is not a valid name of a journal field");
        checker.error(&format!("{section}.field_labels.{label}"), message, help);
    }
    let count = journal.labels.len() + journal.field_labels.len();
    let max = NAMED_LABELS_MAX - JOURNAL_LABELS.len();
    if count > max {
        let message = format!("`{section}` sets {count} labels; the maximum is {max}");
        checker.error(&section, message, "remove some of `labels` and `field_labels`");
    }
}

fn is_journal_field(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    (1..=FIELD_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed)
}

fn docker(docker: &Docker, checker: &mut Checker<'_>) {
    docker.label_keys().check("logs.docker", checker);
    let is_field = |field: &str| match field.strip_prefix("label_") {
        Some(name) => !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'),
        None => ["id", "name", "image"].contains(&field),
    };
    for (label, field) in docker.field_labels.iter().filter(|(_, field)| !is_field(field)) {
        let help =
            "use id, name, image, or label_NAME with `_` in place of punctuation, such as label_com_example_team";
        let message = format!("`{field}` is not a field of a container");
        checker.error(&format!("logs.docker.field_labels.{label}"), message, help);
    }
}

fn events(events: &Events, checker: &mut Checker<'_>) {
    namespaces(checker, "logs.events.namespaces", &events.namespaces);
    LabelKeys { labels: &events.labels, field_labels: &BTreeMap::new(), relabel: &[] }.check("logs.events", checker);
    if events.labels.contains_key("namespace") {
        let message = "`namespace` cannot be set, because it is always the namespace of the event".to_owned();
        checker.error("logs.events.labels.namespace", message, "use another name");
    }
    // Both names become part of a URL's path.
    let (namespace, name) = events.lease();
    if !namespace.is_none_or(is_namespace) || !name.split('.').all(is_namespace) {
        let help = "use NAME or NAMESPACE/NAME, with lower-case letters, digits and `-`";
        checker.error("logs.events.lease", format!("`{}` is not a valid name of a Lease", events.lease), help);
    }
}

#[cfg(test)]
mod tests {
    use crate::{FakeEnvironment, Request, load};

    fn findings(logs: &str) -> String {
        let file = tempfile::NamedTempFile::new().expect("create the file");
        let rest = "storage: { path: /wal }\nlocal_view: {}\nprobe: {}\nkubernetes: {}";
        std::fs::write(&file, format!("{rest}\nlogs: {logs}\n")).expect("write the file");
        let request = Request { files: vec![file.path().into()], ..Request::default() };
        load(&request, &FakeEnvironment::default()).err().map(|findings| findings.to_string()).unwrap_or_default()
    }

    #[test]
    fn invalid_settings_are_named() {
        let valid = "{ journals: { k: { matches: [ A=1, +, _B=x=y ], min_priority: err } }, docker: {}, events: {} }";
        assert_eq!(findings(valid), "");
        for (logs, expected) in [
            ("{ journal: { matches: [ --root=/ ] } }", "`logs.journal.matches.0` is not a valid match"),
            ("{ journal: { matches: [ /bin/sh ] } }", "`logs.journal.matches.0` is not a valid match"),
            ("{ journals: { a: { matches: [ A=1, + ] } } }", "`logs.journals.a.matches.1` is not a valid match"),
            ("{ journals: { a: { units: [ -x ] } } }", "`logs.journals.a.units.0` is not a valid unit name"),
            ("{ journals: { a/b: {} } }", "`a/b` is not a valid name for a journal source"),
            ("{ journal: { field_labels: { a: _comm } } }", "`_comm` is not a valid name of a journal field"),
            ("{ docker: { field_labels: { a: label_x.y } } }", "`label_x.y` is not a field of a container"),
            ("{ docker: { relabel: [ { regex: '(', action: drop } ] } }", "`logs.docker.relabel.0` is invalid"),
            ("{ events: { lease: a/b/c } }", "`a/b/c` is not a valid name of a Lease"),
            ("{ events: { labels: { namespace: x } } }", "`namespace` cannot be set"),
        ] {
            assert!(findings(logs).contains(expected), "{logs}: {}", findings(logs));
        }
    }
}
