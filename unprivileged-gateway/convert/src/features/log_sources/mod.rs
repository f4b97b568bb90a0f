//! Describes the sources of logs that a part of the old configuration became; the submodules convert them.

pub(crate) mod docker;
pub(crate) mod events;
pub(crate) mod journal;
pub(crate) mod labels;
pub(crate) mod marks;
pub(crate) mod push;
pub(crate) mod syslog;

use crate::conversion::{Conversion, SourceSection};
use crate::features::kubernetes::pods::for_logs;
use crate::features::listener::FindAuth;
use crate::graph::{Flow, Graph, Signal, Source, SourceId, SourceKind, SourceName, Tests, any_of};
use crate::pod_sources::Reader;
use crate::source::Position;
use crate::yaml_output::Map;
use std::collections::BTreeSet;

/// Adds a source. One without a name exists only once, so a second one is reported as lost.
pub(crate) fn add(conversion: &mut Conversion, part: SourceSection<'_>, id: impl Into<SourceId>, keys: Map) -> Sources {
    let id = id.into();
    if conversion.graph.sources.get(&id).is_some() {
        let what = format!("there is only one `{id}`, and an earlier source uses it");
        conversion.lost(part, part.at, what, "merge its settings into that section, or run a second gateway");
        return Sources::default();
    }
    conversion.add_source(part, id.clone(), keys);
    Sources { labelled: vec![id], ..Sources::default() }
}

/// The sources of logs that a part of the old configuration became.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    /// The conditions of the pods that it reads, as alternatives. One without a condition selects all pods.
    pub(crate) pods: Vec<Tests>,
    /// Its other sources, each of which belongs to this part alone.
    pub(crate) labelled: Vec<SourceId>,
    /// Whether the old program read Docker's files as they are, and not through Docker.
    pub(crate) has_docker_files: bool,
}

impl Sources {
    pub(crate) fn add(&mut self, other: &Sources) {
        self.pods.extend_from_slice(&other.pods);
        self.labelled.extend_from_slice(&other.labelled);
        self.has_docker_files |= other.has_docker_files;
    }

    pub(crate) fn has_pods(&self) -> bool {
        !self.pods.is_empty()
    }

    pub(crate) fn has(&self, kind: SourceKind) -> bool {
        self.labelled.iter().any(|source| source.kind == kind)
    }

    /// Returns whether the old program read the files of a source as they are, with the format of a container runtime
    /// if they have one.
    pub(crate) fn is_wrapped(&self, source: &SourceId) -> bool {
        source.kind == SourceKind::Files || source.kind == SourceKind::Docker && self.has_docker_files
    }

    pub(crate) fn has_wrapped(&self) -> bool {
        self.labelled.iter().any(|source| self.is_wrapped(source))
    }

    /// Returns whether there are some, and all of them read the journal.
    pub(crate) fn are_journals(&self) -> bool {
        !self.has_pods()
            && self.has(SourceKind::Journal)
            && self.labelled.iter().all(|source| source.kind == SourceKind::Journal)
    }

    /// Returns whether both have the pods, which share one section.
    pub(crate) fn overlaps(&self, other: &Sources) -> bool {
        self.has_pods() && other.has_pods()
    }

    pub(crate) fn ids(&self) -> Vec<SourceId> {
        let pods = self.has_pods().then(|| SourceId::from(SourceKind::Pods));
        pods.into_iter().chain(self.labelled.iter().cloned()).collect()
    }

    /// Returns the names of the labels that their lines start with.
    pub(crate) fn labels(&self, conversion: &Conversion) -> BTreeSet<String> {
        let built_in = self.ids().into_iter().flat_map(|source| source.kind.built_in_labels());
        let nodes = self.labelled.iter().filter_map(|id| conversion.graph.sources.get(id));
        let own = nodes.flat_map(Source::labels).map(|(name, _)| name);
        own.map(str::to_owned).chain(built_in.map(|name| (*name).to_owned())).collect()
    }

    /// Records that their lines, which a part has read, led to these destinations.
    pub(crate) fn connect(&self, graph: &mut Graph, part: SourceSection<'_>, to: &BTreeSet<Position>) {
        let flow = Flow::new(part, Signal::Logs, SourceName::Pods, to.clone());
        if self.has_pods() {
            graph.flows.push(Flow { mark: any_of(&self.pods).filter(|tests| !tests.is_empty()), ..flow.clone() });
        }
        if !self.labelled.is_empty() {
            graph.flows.push(Flow { names: self.labelled.iter().map(SourceId::source_name).collect(), ..flow });
        }
    }
}

/// Enables the collection of pod logs, which the probe finds automatically.
pub(crate) fn pods(conversion: &mut Conversion, part: SourceSection<'_>) {
    conversion.graph.sources.entry(SourceKind::Pods).section.note(part.id);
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
    find: FindAuth<'_>,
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
