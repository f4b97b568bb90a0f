//! Describes the sources of logs that a part of the old configuration became; the submodules convert them.

pub(crate) mod docker;
pub(crate) mod events;
pub(crate) mod journal;
mod labels;
pub(crate) mod marks;
pub(crate) mod push;
pub(crate) mod syslog;

use crate::conversion::{Conversion, SourceSection};
use crate::kubernetes::pods::{Reader, for_logs};
use crate::process::Tests;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The labels that the gateway gives to the lines of each kind of source.
pub(crate) const POD_LABELS: [&str; 7] = ["namespace", "pod", "container", "app", "job", "stream", "container_runtime"];
pub(crate) const FILE_LABELS: [&str; 3] = ["job", "filename", "hostname"];
pub(crate) const JOURNAL_LABELS: [&str; 4] = ["job", "unit", "hostname", "level"];

/// A kind of source that has the key `labels`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Files,
    Journal,
    Docker,
    Events,
    Push,
    Syslog,
}

impl Kind {
    /// Returns its top-level section, its key in that section, and the labels that the gateway gives to its records.
    const fn row(self) -> (&'static str, &'static str, &'static [&'static str]) {
        match self {
            Kind::Files => ("logs", "files", &FILE_LABELS),
            Kind::Journal => ("logs", "journal", &JOURNAL_LABELS),
            Kind::Docker => ("logs", "docker", &["job", "hostname", "stream"]),
            Kind::Events => ("logs", "events", &["job", "namespace"]),
            Kind::Push => ("receive", "loki", &[]),
            Kind::Syslog => ("receive", "syslog", &["job"]),
        }
    }

    pub(crate) const fn built_in_labels(self) -> &'static [&'static str] {
        self.row().2
    }
}

/// One source other than the pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) kind: Kind,
    /// Its name among the sources of its kind, if it has one.
    key: Option<String>,
    /// Whether the old program read its files as they are, with the format of a container runtime if they have one.
    pub(crate) is_wrapped: bool,
}

impl Source {
    pub(crate) fn new(kind: Kind, key: Option<String>) -> Source {
        Source { kind, key, is_wrapped: kind == Kind::Files }
    }

    /// Returns the source for Docker's files that a pattern has selected.
    pub(crate) fn wrapped_containers() -> Source {
        Source { kind: Kind::Docker, key: None, is_wrapped: true }
    }

    /// Returns the path of its section.
    pub(crate) fn path(&self) -> Vec<&str> {
        let (section, key, _) = self.kind.row();
        let key = if self.kind == Kind::Journal && self.key.is_some() { "journals" } else { key };
        [section, key].into_iter().chain(self.key.as_deref()).collect()
    }

    /// Returns the value of the field `source` of its records.
    pub(crate) fn name(&self) -> String {
        Vec::from_iter([self.kind.row().1].into_iter().chain(self.key.as_deref())).join("/")
    }

    fn section<'c>(&self, conversion: &'c Conversion) -> Option<&'c Map> {
        conversion.out.map(&self.path())
    }

    /// Returns the value of one of its configured labels.
    pub(crate) fn label<'c>(&self, conversion: &'c Conversion, name: &str) -> Option<&'c Yaml> {
        self.section(conversion)?.map(&["labels"])?.get(name)
    }

    fn label_names<'c>(&self, conversion: &'c Conversion) -> impl Iterator<Item = &'c str> + use<'c> {
        let labels = self.section(conversion).and_then(|section| section.map(&["labels"]));
        labels.into_iter().flat_map(Map::entries).map(|(name, _)| name)
    }

    /// Writes its section. A source without a name exists only once, so a second one is reported as lost.
    pub(crate) fn write(self, conversion: &mut Conversion, part: SourceSection<'_>, out: Map) -> Sources {
        let path = self.path();
        if self.section(conversion).is_some() {
            let what = format!("there is only one `{}`, and an earlier source uses it", path.join("."));
            conversion.lost(part, part.at, what, "merge its settings into that section, or run a second gateway");
            return Sources::default();
        }
        let above = conversion.out.at(&path[..path.len() - 1]);
        let key = path[path.len() - 1];
        above.put(key, out);
        above.note(key, part.id);
        conversion.kept(part, &path.join("."));
        conversion.log_sources.push(self.clone());
        Sources { labelled: vec![self], ..Sources::default() }
    }
}

/// The sources of logs that a part of the old configuration became.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    /// The conditions of the pods that it reads, as alternatives. One without a condition selects all pods.
    pub(crate) pods: Vec<Tests>,
    /// Its other sources, each of which belongs to this part alone.
    pub(crate) labelled: Vec<Source>,
}

impl Sources {
    pub(crate) fn add(&mut self, other: &Sources) {
        self.pods.extend_from_slice(&other.pods);
        self.labelled.extend_from_slice(&other.labelled);
    }

    pub(crate) fn has_pods(&self) -> bool {
        !self.pods.is_empty()
    }

    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.labelled.iter().any(|source| source.kind == kind)
    }

    pub(crate) fn has_wrapped(&self) -> bool {
        self.labelled.iter().any(|source| source.is_wrapped)
    }

    /// Returns whether there are some, and all of them read the journal.
    pub(crate) fn are_journals(&self) -> bool {
        !self.has_pods() && self.has(Kind::Journal) && self.labelled.iter().all(|source| source.kind == Kind::Journal)
    }

    /// Returns whether both have the pods, which share one section.
    pub(crate) fn overlaps(&self, other: &Sources) -> bool {
        self.has_pods() && other.has_pods()
    }

    /// Returns the paths of their sections.
    pub(crate) fn paths(&self) -> Vec<Vec<&str>> {
        self.has_pods()
            .then(|| vec!["logs", "pods"])
            .into_iter()
            .chain(self.labelled.iter().map(Source::path))
            .collect()
    }

    /// Returns the names of the labels that their lines start with.
    pub(crate) fn labels(&self, conversion: &Conversion) -> BTreeSet<String> {
        let of_pods = POD_LABELS.into_iter().filter(|_| self.has_pods());
        let built_in = self.labelled.iter().flat_map(|source| source.kind.built_in_labels()).copied();
        let own = self.labelled.iter().flat_map(|source| source.label_names(conversion));
        of_pods.chain(built_in).chain(own).map(str::to_owned).collect()
    }
}

/// Returns whether a source of this kind has been written.
pub(crate) fn exists(conversion: &Conversion, kind: Kind) -> bool {
    conversion.log_sources.iter().any(|source| source.kind == kind)
}

/// Enables the collection of pod logs, which the probe finds automatically.
pub(crate) fn pods(conversion: &mut Conversion, part: SourceSection<'_>) {
    conversion.out.at(&["logs", "pods"]);
    conversion.out.at(&["logs"]).note("pods", part.id);
    conversion.kept(part, "logs.pods");
}

/// Enables the collection of pod logs, and converts the rules that select and label the pods.
pub(crate) fn picked_pods(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    reader: Reader,
) -> Sources {
    for_logs(conversion, part, found, rules, reader);
    pods(conversion, part);
    Sources { pods: conversion.pod_selection.latest(), ..Sources::default() }
}

/// Converts a receiver that the Collector and Alloy's `otelcol` have for a labelled source. `stem` names the source.
pub(crate) fn receiver(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    stem: &str,
    find: crate::otlp::FindAuth<'_>,
) -> Option<Sources> {
    let sources = match kind {
        "journald" => journal::collector(conversion, part, stem),
        "syslog" => syslog::collector(conversion, part, stem),
        "loki" => push::collector(conversion, part, find),
        "k8s_events" | "k8sevents" => events::collector(conversion, part),
        "k8sobjects" | "k8s_objects" => events::objects(conversion, part),
        _ => return None,
    };
    for name in ["attributes", "resource"] {
        let Some(constants) = part.below(name) else { continue };
        for entry in &constants.body.0 {
            let value = conversion.read(constants, entry);
            if let Some(value) = value {
                labels::constant(conversion, constants, &sources, &entry.name, value);
            }
        }
    }
    let irrelevant = [
        ("storage", "is not needed"),
        ("debug_metrics", "is not needed"),
        ("retry_on_failure", "is not needed, because the backlog is on disk"),
    ];
    conversion.finish(part, &irrelevant);
    Some(sources)
}
