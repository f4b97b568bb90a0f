//! Settings of the sources of logs that have labels of their own: journals, containers on a plain host, and Kubernetes
//! events.

use crate::parse::Parse;
use crate::unit::{self, PathOrEmptyText};
use crate::{LabelKeys, Relabel};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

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
