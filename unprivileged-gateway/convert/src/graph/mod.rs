//! The graph of sources, steps and destinations that every reader builds, and that [`crate::lower`] turns into a
//! configuration.
//!
//! Readers see only the graph, never the result. What connects the nodes is typed: their kinds, signals, conditions and
//! actions. The other keys of a source or destination are a [`Map`], because a value may contain a variable, which the
//! types of `config` cannot hold.

mod conditions;
mod destinations;
mod flows;
mod parser;
mod probe_files;
mod rules;
mod sources;
mod steps;
mod tenants;

pub(crate) use conditions::{META, Test, Tests, any_of, are_disjoint, exactly, merged, narrowed, within, words};
pub(crate) use destinations::{Destination, DestinationId, DestinationKind, Destinations};
pub(crate) use flows::{Branch, Filter, Flow, Kept};
pub(crate) use parser::{Format, Parser, Role, parse_section};
pub(crate) use probe_files::{FileSelection, POD_FILES, ProbeFiles};
pub(crate) use rules::may_write;
pub(crate) use sources::{
    FILE_LABELS, JOURNAL_LABELS, Job, POD_LABELS, Source, SourceId, SourceKind, SourceName, SourceNodes,
};
pub(crate) use steps::{Action, Step, Steps, as_label};
pub(crate) use tenants::{Choice, TenantValue, Tenants};

use crate::source::Position;
use crate::value::Text;
use crate::yaml_output::Map;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signal {
    Logs,
    Metrics,
    Traces,
    Profiles,
}

impl Signal {
    pub(crate) const ALL: [Signal; 4] = [Signal::Logs, Signal::Metrics, Signal::Traces, Signal::Profiles];
    /// The signals that `receive.otlp` accepts, whatever the old receiver did.
    pub(crate) const OF_OTLP: [Signal; 3] = [Signal::Logs, Signal::Traces, Signal::Metrics];

    pub(crate) const fn word(self) -> &'static str {
        match self {
            Signal::Logs => "logs",
            Signal::Metrics => "metrics",
            Signal::Traces => "traces",
            Signal::Profiles => "profiles",
        }
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

#[derive(Clone, Default)]
pub(crate) struct Graph {
    pub(crate) sources: SourceNodes,
    pub(crate) steps: Steps,
    pub(crate) destinations: Destinations,
    /// The edges from the sources to the destinations.
    pub(crate) flows: Vec<Flow>,
    /// The steps that lay before only some destinations.
    pub(crate) filters: Vec<Filter>,
    pub(crate) tenants: Tenants,
    pub(crate) external_labels: Vec<ExternalLabels>,
    pub(crate) probe_files: ProbeFiles,
    /// The other flags with which the probe has to be started.
    pub(crate) probe_flags: Vec<String>,
    /// The entries of `kubernetes.metadata`.
    pub(crate) pod_metadata: Vec<PodMetadata>,
    /// The attributes that the OTLP records of pods get.
    pub(crate) pod_attributes: BTreeMap<Signal, Vec<&'static str>>,
    /// The hosts of the web pages that may send OTLP.
    pub(crate) web_hosts: Vec<Text>,
    pub(crate) kubernetes: Option<Section>,
    pub(crate) http: Option<Section>,
    pub(crate) cluster: Option<Section>,
    pub(crate) local_view: Option<Section>,
    pub(crate) storage: Option<Section>,
    pub(crate) memory: Option<Section>,
    pub(crate) probe: Option<Section>,
}

impl Graph {
    /// Returns whether any records enter it.
    pub(crate) fn has_inputs(&self) -> bool {
        self.sources.all().iter().any(|source| !source.id.kind.is_derived())
    }
}

/// Keys of the result, with the comments above them.
#[derive(Clone, Default)]
pub(crate) struct Section {
    pub(crate) keys: Map,
    pub(crate) notes: Vec<String>,
}

impl Section {
    pub(crate) fn new(keys: Map) -> Section {
        Section { keys, notes: Vec::new() }
    }

    pub(crate) fn note(&mut self, note: impl Into<String>) {
        let note = note.into();
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}

/// The external labels of one part that sends to Loki.
#[derive(Clone)]
pub(crate) struct ExternalLabels {
    pub(crate) id: String,
    pub(crate) at: Position,
    pub(crate) labels: Map,
}

/// A label or an annotation that is added to the records of pods.
#[derive(Clone)]
pub(crate) struct PodMetadata {
    pub(crate) name: String,
    /// It comes from the first of these that has a value.
    pub(crate) from: Vec<String>,
    pub(crate) to: BTreeSet<&'static str>,
}
