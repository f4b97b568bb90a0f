//! Divides a graph between the chart's two workloads.
//!
//! Only the collector has a probe, and only the gateway may read events. A source that its old workload cannot run
//! moves to the other one, with a copy of the stages and of the destinations that its records reach.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Graph, Signal, SourceId, SourceKind};

/// A source that only one of the workloads can run.
struct Bound {
    kind: SourceKind,
    signal: Signal,
    what: &'static str,
}

const OF_GATEWAY: [Bound; 1] = [Bound {
    kind: SourceKind::Events,
    signal: Signal::Logs,
    what: "the events are read by the gateway, in which one replica reads them",
}];

const OF_COLLECTOR: [Bound; 2] = [
    Bound {
        kind: SourceKind::Pods,
        signal: Signal::Logs,
        what: "the logs of pods are read from their files, by the collector on each node",
    },
    Bound {
        kind: SourceKind::CpuProfiles,
        signal: Signal::Profiles,
        what: "profiles are taken by the collector on each node",
    },
];

/// The graphs of the workloads. One without a source is `None`.
pub(super) struct Workloads {
    pub(super) gateway: Option<Graph>,
    pub(super) collector: Option<Graph>,
}

pub(super) fn divide(conversion: &mut Conversion, whole: SourceSection<'_>, was_daemon_set: bool) -> Workloads {
    let all = std::mem::take(&mut conversion.graph);
    let bound: &[Bound] = if was_daemon_set { &OF_GATEWAY } else { &OF_COLLECTOR };
    let moved: Vec<&Bound> = bound.iter().filter(|source| all.sources.has(source.kind)).collect();
    for source in &moved {
        conversion.changed(whole, source.what, "check the resources and the scheduling of that workload");
    }
    let mut rest = all.clone();
    let sources = rest.sources.extract(|source| moved.iter().any(|it| it.kind == source.id.kind));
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
fn needed_by(moved: &[&Bound], all: Graph) -> Graph {
    let Graph { steps, destinations, kubernetes, pod_metadata, local_view, .. } = all;
    let mut needed = Graph { kubernetes, pod_metadata, local_view, ..Graph::default() };
    for step in steps.all().iter().filter(|step| moved.iter().any(|source| source.signal == step.signal)) {
        needed.steps.add(step.clone());
    }
    for to in destinations.all() {
        if moved.iter().any(|source| to.may_get(source.signal, &SourceId::from(source.kind).source_name())) {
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
            conversion.lost(whole, whole.at, what, "move it to `collector.config`, and enable the collector");
        }
    }
}
