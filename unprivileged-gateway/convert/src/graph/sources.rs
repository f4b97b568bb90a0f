//! The sources of the graph: listeners, readers of logs, scrape jobs, profilers, and metrics of spans.

use super::{Section, may_write};
use crate::names::free_name;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeMap;
use std::fmt;

/// The labels that the gateway gives to the lines of each kind of source.
pub(crate) const POD_LABELS: [&str; 7] = ["namespace", "pod", "container", "app", "job", "stream", "container_runtime"];
pub(crate) const FILE_LABELS: [&str; 3] = ["job", "filename", "hostname"];
pub(crate) const JOURNAL_LABELS: [&str; 4] = ["job", "unit", "hostname", "level"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SourceKind {
    Otlp,
    RemoteWrite,
    Push,
    Syslog,
    /// A source of Kafka whose messages become lines.
    Kafka,
    KafkaOtlp,
    Pods,
    Files,
    Journal,
    Docker,
    /// A `logs.docker` that stores no line, and only tells [`SourceKind::Containers`] the names.
    ContainerNames,
    Events,
    StaticJob,
    FileJob,
    HttpJob,
    KubernetesJob,
    ServiceMonitors,
    PodMonitors,
    Probes,
    ScrapeConfigs,
    Host,
    Containers,
    /// The gateway's own metrics.
    Own,
    PulledProfiles,
    CpuProfiles,
    SpanMetrics,
    ServiceGraph,
}

impl SourceKind {
    /// Returns the path of its section, or of the section that holds those with names.
    const fn path(self) -> &'static [&'static str] {
        match self {
            SourceKind::Otlp => &["receive", "otlp"],
            SourceKind::RemoteWrite => &["receive", "remote_write"],
            SourceKind::Push => &["receive", "loki"],
            SourceKind::Syslog => &["receive", "syslog"],
            SourceKind::Kafka | SourceKind::KafkaOtlp => &["receive", "kafka"],
            SourceKind::Pods => &["logs", "pods"],
            SourceKind::Files => &["logs", "files"],
            SourceKind::Journal => &["logs", "journal"],
            SourceKind::Docker | SourceKind::ContainerNames => &["logs", "docker"],
            SourceKind::Events => &["logs", "events"],
            SourceKind::StaticJob => &["scrape", "static"],
            SourceKind::FileJob => &["scrape", "files"],
            SourceKind::HttpJob => &["scrape", "http"],
            SourceKind::KubernetesJob => &["scrape", "kubernetes"],
            SourceKind::ServiceMonitors => &["scrape", "servicemonitors"],
            SourceKind::PodMonitors => &["scrape", "podmonitors"],
            SourceKind::Probes => &["scrape", "probes"],
            SourceKind::ScrapeConfigs => &["scrape", "scrapeconfigs"],
            SourceKind::Host => &["scrape", "host"],
            SourceKind::Containers => &["scrape", "containers"],
            SourceKind::Own => &["scrape", "self"],
            SourceKind::PulledProfiles => &["profiles", "pull"],
            SourceKind::CpuProfiles => &["profiles", "cpu"],
            SourceKind::SpanMetrics => &["span_metrics"],
            SourceKind::ServiceGraph => &["service_graph"],
        }
    }

    /// Returns the last key of its path.
    pub(crate) const fn key(self) -> &'static str {
        let path = self.path();
        path[path.len() - 1]
    }

    pub(crate) fn is_listener(self) -> bool {
        self.path()[0] == "receive" && !self.is_consumer()
    }

    pub(crate) fn is_consumer(self) -> bool {
        matches!(self, SourceKind::Kafka | SourceKind::KafkaOtlp)
    }

    pub(crate) fn is_scraped(self) -> bool {
        self.path()[0] == "scrape"
    }

    /// Returns whether it makes its records of those of other sources.
    pub(crate) fn is_derived(self) -> bool {
        matches!(self, SourceKind::SpanMetrics | SourceKind::ServiceGraph)
    }

    /// Returns whether it is a source of logs that has the key `labels`.
    pub(crate) fn is_labelled(self) -> bool {
        use SourceKind::{Docker, Events, Files, Journal, Kafka, Push, Syslog};
        matches!(self, Files | Journal | Docker | Events | Push | Syslog | Kafka)
    }

    /// Returns the labels that the gateway gives to its lines.
    pub(crate) const fn built_in_labels(self) -> &'static [&'static str] {
        match self {
            SourceKind::Pods => &POD_LABELS,
            SourceKind::Files => &FILE_LABELS,
            SourceKind::Journal => &JOURNAL_LABELS,
            SourceKind::Docker => &["job", "hostname", "stream"],
            SourceKind::Events => &["job", "namespace"],
            SourceKind::Syslog | SourceKind::Kafka => &["job"],
            _ => &[],
        }
    }
}

impl fmt::Display for SourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path().join("."))
    }
}

/// Identifies a source. It is displayed as the path of its section.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SourceId {
    pub(crate) kind: SourceKind,
    /// Its name among the sources of its kind, if it has one.
    pub(crate) name: Option<String>,
}

impl From<SourceKind> for SourceId {
    fn from(kind: SourceKind) -> SourceId {
        SourceId { kind, name: None }
    }
}

impl SourceId {
    pub(crate) fn path(&self) -> Vec<&str> {
        match (self.kind, self.name.as_deref()) {
            (SourceKind::Journal, Some(name)) => vec!["logs", "journals", name],
            (kind, name) => kind.path().iter().copied().chain(name).collect(),
        }
    }

    /// Returns the value of the field `source` of its records.
    pub(crate) fn source_name(&self) -> SourceName {
        match self.kind {
            SourceKind::Otlp => SourceName::Otlp,
            SourceKind::RemoteWrite => SourceName::RemoteWrite,
            SourceKind::Pods => SourceName::Pods,
            SourceKind::PulledProfiles => SourceName::Pull,
            SourceKind::CpuProfiles => SourceName::Probe,
            kind if kind.is_derived() => SourceName::SpanMetrics,
            kind if kind.is_scraped() => SourceName::Scrape,
            _ => SourceName::Lines(self.clone()),
        }
    }
}

impl fmt::Display for SourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path().join("."))
    }
}

/// A value of the field `source`, by which a destination selects records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SourceName {
    Otlp,
    RemoteWrite,
    Scrape,
    Pods,
    Lines(SourceId),
    Pull,
    Probe,
    SpanMetrics,
    /// The metrics that steps make.
    Process,
}

impl fmt::Display for SourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SourceName::Otlp => "otlp",
            SourceName::RemoteWrite => "remote_write",
            SourceName::Scrape => "scrape",
            SourceName::Pods => "pods",
            SourceName::Lines(SourceId { kind, name: Some(name) }) => return write!(f, "{}/{name}", kind.key()),
            SourceName::Lines(SourceId { kind, name: None }) => kind.key(),
            SourceName::Pull => "pull",
            SourceName::Probe => "probe",
            SourceName::SpanMetrics => "span_metrics",
            SourceName::Process => "process",
        })
    }
}

/// What steps have done to the label `job` of a source that has no rules of its own.
#[derive(Clone, Default)]
pub(crate) enum Job {
    #[default]
    Unchanged,
    Renamed(String),
    Unknown,
}

#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) id: SourceId,
    pub(crate) section: Section,
    pub(crate) job: Job,
}

impl Source {
    pub(crate) fn keys(&mut self) -> &mut Map {
        &mut self.section.keys
    }

    /// Returns its configured labels.
    pub(crate) fn labels(&self) -> impl Iterator<Item = (&str, &Yaml)> {
        self.section.keys.map(&["labels"]).into_iter().flat_map(Map::entries)
    }

    pub(crate) fn label(&self, name: &str) -> Option<&Yaml> {
        self.section.keys.map(&["labels"])?.get(name)
    }

    pub(crate) fn set_label(&mut self, name: &str, value: Yaml) {
        self.keys().at(&["labels"]).put(name, value);
    }

    /// Returns whether its own rules may change or remove a label.
    pub(crate) fn may_write(&self, label: &str) -> bool {
        ["relabel", "metric_relabel"].iter().any(|key| match self.section.keys.get(key) {
            Some(Yaml::List(rules)) => may_write(rules, label),
            _ => false,
        })
    }

    /// Returns the `job` that all its series have, if that is known.
    pub(crate) fn job(&self) -> Option<&str> {
        let keys = &self.section.keys;
        match (&self.job, self.id.kind) {
            (Job::Renamed(job), _) => Some(job),
            (Job::Unknown, _) => None,
            (_, kind @ (SourceKind::Host | SourceKind::Containers)) => {
                keys.get("job").map_or(Some(kind.key()), Yaml::plain)
            }
            (_, SourceKind::Own) => Some("bulkhead"),
            // The labels of a target's series may override those of the job.
            _ if self.may_write("job") || keys.get("honor_labels") == Some(&Yaml::word(true)) => None,
            _ => self.label("job")?.plain(),
        }
    }
}

/// The sources in the order of their creation.
#[derive(Clone, Default)]
pub(crate) struct SourceNodes {
    all: Vec<Source>,
    /// For each kind, the position of each name.
    index: BTreeMap<SourceKind, BTreeMap<Option<String>, usize>>,
}

impl SourceNodes {
    pub(crate) fn all(&self) -> &[Source] {
        &self.all
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Source> {
        self.all.iter_mut()
    }

    /// Returns the sources of logs that have the key `labels`.
    pub(crate) fn labelled(&self) -> impl Iterator<Item = &Source> {
        self.all.iter().filter(|source| source.id.kind.is_labelled())
    }

    pub(crate) fn count(&self, kind: SourceKind) -> usize {
        self.index.get(&kind).map_or(0, BTreeMap::len)
    }

    pub(crate) fn has(&self, kind: SourceKind) -> bool {
        self.count(kind) > 0
    }

    pub(crate) fn has_any(&self, kinds: &[SourceKind]) -> bool {
        kinds.iter().any(|kind| self.has(*kind))
    }

    pub(crate) fn get(&self, id: &SourceId) -> Option<&Source> {
        Some(&self.all[*self.index.get(&id.kind)?.get(&id.name)?])
    }

    /// Returns a source, and creates it with the gateway's defaults if it is missing.
    pub(crate) fn entry(&mut self, id: impl Into<SourceId>) -> &mut Source {
        let id: SourceId = id.into();
        let next = self.all.len();
        let at = *self.index.entry(id.kind).or_default().entry(id.name.clone()).or_insert(next);
        if at == next {
            self.all.push(Source { id, section: Section::default(), job: Job::default() });
        }
        &mut self.all[at]
    }

    /// Returns an ID that no source has.
    pub(crate) fn free_id(&self, kind: SourceKind, stem: &str) -> SourceId {
        let is_taken = |name: &str| self.get(&SourceId { kind, name: Some(name.to_owned()) }).is_some();
        SourceId { kind, name: Some(free_name(stem, self.count(kind), is_taken)) }
    }

    /// Removes the sources that meet a condition, and returns them.
    pub(crate) fn extract(&mut self, is_wanted: impl Fn(&Source) -> bool) -> SourceNodes {
        let mut extracted = SourceNodes::default();
        for source in std::mem::take(self).all {
            let to = if is_wanted(&source) { &mut extracted } else { &mut *self };
            let id = source.id.clone();
            *to.entry(id) = source;
        }
        extracted
    }
}
