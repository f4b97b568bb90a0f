//! Settings and checks of the sources of logs that have labels of their own: journals, containers on a plain host, and
//! Kubernetes events.

use crate::check_send::is_name;
use crate::checker::Checker;
use crate::kubernetes::{self, is_namespace};
use crate::parse::Parse;
use crate::unit::{self, PathOrEmptyText};
use crate::{Config, LabelKeys, Logs, Relabel};
use logs::loki::JOURNAL_LABELS;
use model::envelope::NAMED_LABELS_MAX;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// systemd's limits for the length of a unit name and of a field name.
const UNIT_BYTES_MAX: usize = 255;
const FIELD_BYTES_MAX: usize = 64;
/// Each source has a journalctl process and three threads.
const JOURNALS_MAX: usize = 32;

/// One source that reads a systemd journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Journal {
    /// The units to read, such as `ssh.service`. If empty, all units are read.
    pub units: Vec<String>,
    /// A directory of journal files, as for `journalctl -D`. If empty or not set, the machine's own journal is read.
    #[serde(with = "unit::path_or_empty", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "PathOrEmptyText")]
    pub directory: Option<PathBuf>,
    /// Read only the entries that match, as for journalctl: each item is `FIELD=value`. Values of one field are
    /// alternatives, different fields must all match, and the item `+` separates alternatives.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub matches: Vec<String>,
    /// Read only the entries of this priority and of more important ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_priority: Option<Priority>,
    /// Labels to add to every entry. They replace `job`, `unit`, `hostname` or `level`, and an empty value removes one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Labels whose values are fields of the entry, such as `program: SYSLOG_IDENTIFIER`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub field_labels: BTreeMap<String, String>,
    /// Relabelling rules, which can also drop entries. They see the labels, each field as `__journal_FIELD` in lower
    /// case, and `__journal_priority_keyword`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// How lines become records, and which fields are read: `off`, a format such as `auto`, or a map of settings.
    /// Defaults to `logs.parse`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parse: Option<Parse>,
}

/// The priorities of the journal, in the order of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Priority {
    Emerg,
    Alert,
    Crit,
    Err,
    Warning,
    Notice,
    Info,
    Debug,
}

/// The containers of Docker and Podman on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Docker {
    /// Labels to add to every line. `job` defaults to `docker` and `hostname` to the machine's name. An empty value
    /// removes a label.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Labels whose values are fields of the container: `id`, `name`, `image`, or `label_NAME` with `_` in place of
    /// punctuation. The default sets `container`, `image`, `compose_project` and `compose_service`.
    pub field_labels: BTreeMap<String, String>,
    /// Relabelling rules, which can also drop containers. They see the labels, and each field as
    /// `__meta_docker_container_FIELD`. There the name begins with `/`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// How lines become records, and which fields are read: `off`, a format such as `auto`, or a map of settings.
    /// Defaults to `logs.parse`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parse: Option<Parse>,
}

impl Default for Docker {
    fn default() -> Docker {
        let copied = [
            ("container", "name"),
            ("image", "image"),
            ("compose_project", "label_com_docker_compose_project"),
            ("compose_service", "label_com_docker_compose_service"),
        ];
        let field_labels = copied.map(|(label, field)| (label.to_owned(), field.to_owned())).into();
        Docker { labels: BTreeMap::new(), field_labels, relabel: Vec::new(), parse: None }
    }
}

/// The events of the Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Events {
    /// The namespaces whose events are read. If empty, `kubernetes.namespaces` applies, or else all are read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The format of each line.
    pub format: EventFormat,
    /// Labels to add to every event. `job` defaults to `kubernetes-events`, and `namespace` is always set.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The Lease that holds the reader and its position, as `NAME` in the gateway's own namespace or as
    /// `NAMESPACE/NAME`. Of all gateways with the same Lease, one reads the events.
    pub lease: String,
}

impl Default for Events {
    fn default() -> Events {
        let lease = "bulkhead-events".to_owned();
        Events { namespaces: Vec::new(), format: EventFormat::Logfmt, labels: BTreeMap::new(), lease }
    }
}

/// The formats of an event's line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum EventFormat {
    Logfmt,
    Json,
}

impl Journal {
    pub fn label_keys(&self) -> LabelKeys<'_> {
        LabelKeys { labels: &self.labels, field_labels: &self.field_labels, relabel: &self.relabel }
    }
}

impl Docker {
    pub fn label_keys(&self) -> LabelKeys<'_> {
        LabelKeys { labels: &self.labels, field_labels: &self.field_labels, relabel: &self.relabel }
    }
}

impl Events {
    /// Returns the namespace of the Lease, if it is given, and its name.
    pub fn lease(&self) -> (Option<&str>, &str) {
        self.lease.split_once('/').map_or((None, &self.lease), |(namespace, name)| (Some(namespace), name))
    }
}

/// `logs.journal`, or an entry of `logs.journals`.
#[derive(Clone, Copy, Debug)]
pub struct JournalSource<'a> {
    /// The key in `logs.journals`.
    pub name: Option<&'a str>,
    pub settings: &'a Journal,
}

impl JournalSource<'_> {
    /// Returns the path of its section.
    pub fn path(&self) -> String {
        self.name.map_or_else(|| "logs.journal".to_owned(), |name| format!("logs.journals.{name}"))
    }

    /// Returns the name that is stored with its frames. It is empty for `logs.journal`, whose name follows from the
    /// peer.
    pub fn stored_name(&self) -> String {
        self.name.map(|name| format!("journal/{name}")).unwrap_or_default()
    }
}

impl Logs {
    pub fn journal_sources(&self) -> impl Iterator<Item = JournalSource<'_>> {
        let named = self.journals.iter().map(|(name, settings)| JournalSource { name: Some(name), settings });
        self.journal.iter().map(|settings| JournalSource { name: None, settings }).chain(named)
    }
}

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let Some(logs) = &config.logs else { return };
    if logs.journals.len() > JOURNALS_MAX {
        let message = format!("`logs.journals` has {} sources; the maximum is {JOURNALS_MAX}", logs.journals.len());
        checker.error("logs.journals", message, "combine sources, and set their labels with `relabel`");
    }
    logs.journal_sources().for_each(|source| journal(source, checker));
    logs.docker.iter().for_each(|settings| docker(settings, checker));
    if let Some(settings) = &logs.events {
        events(settings, checker);
        if config.kubernetes.is_none() && !checker.is_tainted("kubernetes") {
            let message = "`logs.events` requires the Kubernetes API, but there is no `kubernetes` section".to_owned();
            checker.warning("logs.events", message, "add `kubernetes: {}`, or remove this section");
        }
    }
}

fn journal(source: JournalSource<'_>, checker: &mut Checker<'_>) {
    let (section, journal) = (source.path(), source.settings);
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
    let (count, max) = (journal.labels.len() + journal.field_labels.len(), NAMED_LABELS_MAX - JOURNAL_LABELS.len());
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
    kubernetes::namespaces(checker, "logs.events", &events.namespaces);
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
