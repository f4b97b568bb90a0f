//! What the components of Alloy have become so far, and the questions about their graph that several modules ask.

use super::graph::{ComponentGraph, connector_section, is_destination};
use super::targets::Tracker;
use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::log_sources::Sources;
use crate::graph::{DestinationId, Flow, Signal, SourceId, Test};
use crate::source::Position;
use crate::yaml_output::Map;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct AlloyConversion<'a> {
    pub(super) conversion: Conversion,
    pub(super) graph: &'a ComponentGraph,
    pub(super) tracker: Tracker<'a>,
    /// The jobs or sets of files of each source, by the source's index in the graph.
    pub(super) jobs: BTreeMap<usize, Vec<SourceId>>,
    /// The sources that have become built-in ones, such as `scrape.host`. They have no rules.
    pub(super) built_in_jobs: Vec<(usize, SourceId)>,
    /// What each source of logs other than OTLP became, by its index in the graph.
    pub(super) log_sources: BTreeMap<usize, Sources>,
    /// What the receivers that read OTLP from Kafka became.
    pub(super) kafka_sources: BTreeMap<usize, crate::graph::SourceId>,
    /// The destinations that each component becomes.
    pub(super) places: Vec<Vec<DestinationId>>,
    /// The keys that steps have moved to each destination.
    pub(super) moved: BTreeMap<DestinationId, Map>,
    /// The components that also get data from modules and loops that were not expanded, which the graph does not show.
    pub(super) fed_by_modules: BTreeSet<usize>,
    /// The labels of logs that are set at the destination.
    pub(super) fixed: BTreeSet<String>,
    /// The steps that run at the destination. No later step can become a stage, because stages run before them.
    pub(super) late: Vec<usize>,
    /// The `otelcol.exporter.loki` that has become the stage `line`.
    pub(super) entries_from: Option<usize>,
    /// The components that have been handled.
    pub(super) done: BTreeSet<usize>,
    pub(super) beside: Beside,
    /// The targets of the exporters that have been replaced, by their index in the graph.
    pub(super) exporters: BTreeMap<usize, crate::features::exporters::Targets>,
    /// The first component with clustered targets.
    pub(super) clustered: Option<SourceSection<'a>>,
}

impl<'a> AlloyConversion<'a> {
    pub(super) fn part(&self, at: usize) -> SourceSection<'a> {
        self.graph.part(at)
    }

    /// Returns the destinations that a component's data reaches.
    pub(super) fn ends(&self, at: usize, signal: Option<Signal>) -> BTreeSet<usize> {
        let reached = self.graph.reached(&[at], signal);
        reached.into_iter().filter(|end| is_destination(&self.graph.components[*end].kind)).collect()
    }

    /// Whether a component's records reach a destination, or a connector that makes metrics of them.
    pub(super) fn is_used(&self, at: usize, signal: Signal) -> bool {
        self.graph.reached(&[at], Some(signal)).into_iter().any(|end| {
            let kind = &self.graph.components[end].kind;
            is_destination(kind) || (signal == Signal::Traces && connector_section(kind).is_some())
        })
    }

    pub(super) fn note_clustering(&mut self, part: SourceSection<'a>) -> bool {
        let on = part.below("clustering").and_then(|inner| self.conversion.flag(inner, "enabled")) == Some(true);
        self.clustered = self.clustered.or(on.then_some(part));
        on
    }

    /// Derives a name for a job or destination from the component's label.
    pub(super) fn name(&self, at: usize) -> String {
        slug(&self.graph.components[at].label)
    }

    /// Returns the positions of the destinations that a signal reaches from a component.
    pub(super) fn end_positions(&self, at: usize, signal: Signal) -> BTreeSet<Position> {
        self.ends(at, Some(signal)).into_iter().map(|end| self.graph.components[end].at).collect()
    }

    /// Returns the condition on `job` that the series of a source meet, if it is known.
    pub(super) fn job_mark(&self, source: usize) -> Option<Test> {
        let jobs = self.jobs.get(&source).filter(|_| self.graph.components[source].kind == "prometheus.scrape");
        let built_in = self.built_in_jobs.iter().filter(|(at, _)| *at == source).map(|(_, id)| id);
        let ids = jobs.into_iter().flatten().chain(built_in);
        Flow::job_test(ids.filter_map(|id| self.conversion.graph.sources.get(id)))
    }
}

/// The Alloy that keeps running beside the gateway.
#[derive(Default)]
pub(super) struct Beside {
    /// The components that stay in Alloy.
    pub(super) components: BTreeSet<usize>,
    /// The lines of its file.
    pub(super) lines: Vec<String>,
    pub(super) outputs: usize,
    pub(super) exports_otlp: bool,
}
