//! Divides a graph between the chart's two workloads.
//!
//! Only the collector has a probe, and only the gateway may read events or divide targets among its replicas. A source
//! that its old workload cannot run moves to the other one, with a copy of the stages and of the destinations that its
//! records reach.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Graph, Signal, Source, SourceKind, SourceName};
use crate::yaml_output::{Map, Yaml};

/// Returns the signal of a source that its old workload cannot run, and the sentence that reports its move.
fn must_move(source: &Source, was_daemon_set: bool, is_clustered: bool) -> Option<(Signal, &'static str)> {
    const DIVIDED: &str =
        "clustered targets are scraped by the gateway pods, because collector pods do not divide targets";
    let keys = &source.section.keys;
    let is_divided = |job: &Map| is_clustered && job.get("clustered") != Some(&Yaml::word(false));

    match (source.id.kind, was_daemon_set) {
        (SourceKind::Pods, false) => {
            Some((Signal::Logs, "the logs of pods are read from their files, by the collector pods"))
        }
        (SourceKind::CpuProfiles, false) => Some((Signal::Profiles, "profiles are taken by the collector pods")),
        (_, false) | (SourceKind::Host | SourceKind::Containers | SourceKind::Own, _) => None,
        (SourceKind::Events, _) => Some((Signal::Logs, "the events are read by one of the gateway pods")),
        (SourceKind::PulledProfiles, _) => {
            let sections = ["kubernetes", "static"].into_iter().filter_map(|section| keys.map(&[section]));
            let mut jobs = sections.flat_map(Map::entries).filter_map(|(_, job)| job.map());
            jobs.any(is_divided).then_some((Signal::Profiles, DIVIDED))
        }
        (kind, _) => (kind.is_scraped() && is_divided(keys)).then_some((Signal::Metrics, DIVIDED)),
    }
}

/// The graphs of the workloads. One without a source is `None`.
pub(super) struct Workloads {
    pub(super) gateway: Option<Graph>,
    pub(super) collector: Option<Graph>,
}

pub(super) fn divide(
    conversion: &mut Conversion,
    whole: SourceSection<'_>,
    was_daemon_set: bool,
    is_clustered: bool,
) -> Workloads {
    let all = std::mem::take(&mut conversion.graph);
    let mut moved = Vec::new();
    for source in all.sources.all() {
        if let Some((signal, what)) = must_move(source, was_daemon_set, is_clustered) {
            conversion.changed(whole, what, "check the resources and the scheduling of that workload");
            moved.push((signal, source.id.source_name()));
        }
    }

    let mut rest = all.clone();
    let sources = rest.sources.extract(|source| must_move(source, was_daemon_set, is_clustered).is_some());
    let (own, other) = if moved.is_empty() {
        (Some(all), None)
    } else if rest.has_inputs() {
        (Some(rest), Some(Graph { sources, ..needed_by(&moved, all) }))
    } else {
        (None, Some(all))
    };
    let workloads = if was_daemon_set {
        Workloads { collector: own, gateway: other }
    } else {
        Workloads { gateway: own, collector: other }
    };
    workloads.report_unsupported(conversion, whole);
    workloads
}

/// Returns what the records of the moved sources need, without those sources.
fn needed_by(moved: &[(Signal, SourceName)], all: Graph) -> Graph {
    let Graph { steps, destinations, kubernetes, pod_metadata, local_view, probe_files, .. } = all;
    let mut needed =
        Graph { kubernetes, pod_metadata, local_view, probe_files: probe_files.of_pods(), ..Graph::default() };
    for step in steps.all().iter().filter(|step| moved.iter().any(|(signal, _)| *signal == step.signal)) {
        needed.steps.add(step.clone());
    }
    for to in destinations.all() {
        if moved.iter().any(|(signal, source)| to.may_get(*signal, source)) {
            needed.destinations.add(to.clone());
        }
    }
    needed
}

impl Workloads {
    fn report_unsupported(&self, conversion: &mut Conversion, whole: SourceSection<'_>) {
        if self.gateway.iter().chain(&self.collector).any(|graph| graph.sources.has(SourceKind::Docker)) {
            let fix = "use `logs.pods`, with `collector.probe.linkRoots` on nodes with Docker";
            conversion.lost(whole, whole.at, "the chart does not accept `logs.docker`", fix);
        }
        let Some(gateway) = &self.gateway else { return };
        let ids = gateway.sources.all().iter().map(|source| &source.id);
        for id in ids.filter(|id| matches!(id.kind, SourceKind::Files | SourceKind::Journal)) {
            let section = id.path()[..2].join(".");
            let what = format!("the gateway has no access to the files of a node, so `{section}` reads nothing");
            conversion.lost(whole, whole.at, what, "move it to `collector.config`, and set `collector.enabled`");
        }
    }
}
