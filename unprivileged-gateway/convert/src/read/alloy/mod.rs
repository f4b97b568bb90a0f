//! Converts Grafana Alloy's configuration.
//!
//! It builds the [`graph`] of the components, then converts sources, processors and destinations. The paths through
//! that graph become flows. This file calls the modules in turn, and they write to the [`state`].

mod beside;
mod connections;
mod destinations;
mod evaluate;
mod graph;
mod kafka;
mod lex;
mod library;
mod log_inputs;
mod modules;
mod operator;
mod parse;
mod placement;
mod processors;
mod profiles;
mod scrape;
mod settings;
mod stages;
mod state;
mod targets;

use crate::conversion::Conversion;
use crate::features::connectors;
use crate::graph::{Flow, Signal, SourceKind, SourceName};
use graph::{ComponentGraph, DEBUG_OUTPUTS};
use modules::Flat;
pub(crate) use modules::expand;
pub(crate) use processors::advice;
use state::AlloyConversion;
use std::collections::{BTreeMap, BTreeSet};
use targets::Tracker;

pub(crate) fn convert(Flat { components, globals, unexpanded }: Flat, mut conversion: Conversion) -> Conversion {
    for entry in &globals {
        settings::top(&mut conversion, entry);
    }
    let graph = ComponentGraph::new(components);
    let mut alloy = AlloyConversion {
        conversion,
        graph: &graph,
        tracker: Tracker::new(&graph),
        jobs: BTreeMap::new(),
        built_in_jobs: Vec::new(),
        log_sources: BTreeMap::new(),
        kafka_sources: BTreeMap::new(),
        places: destinations::places(&graph),
        moved: BTreeMap::new(),
        fed_by_modules: graph.reached(&unexpanded.iter().flat_map(|it| graph.named_in(it)).collect::<Vec<_>>(), None),
        fixed: BTreeSet::new(),
        late: Vec::new(),
        entries_from: None,
        done: BTreeSet::new(),
        beside: Default::default(),
        exporters: BTreeMap::new(),
        clustered: None,
    };
    alloy.run();
    alloy.conversion
}

impl AlloyConversion<'_> {
    fn run(&mut self) {
        for at in 0..self.graph.components.len() {
            settings::secrets(&mut self.conversion, self.graph, at);
        }
        for (from, at, why) in &self.graph.unclear {
            let fix = "check where its data should go";
            self.conversion.lost(self.graph.part(*from), *at, why.clone(), fix);
        }
        for at in 0..self.graph.components.len() {
            self.source(at);
        }
        beside::inputs(self);
        crate::features::kubernetes::pod_selection::write(&mut self.conversion);
        log_inputs::operators(self);
        processors::convert(self);
        for at in 0..self.graph.components.len() {
            destinations::convert(self, at);
        }
        self.debug_outputs();
        self.routes();
        self.rest();
        connections::check_all(self);
        beside::write(self);
        if let Some(part) = self.clustered.filter(|_| !self.conversion.is_in_chart()) {
            settings::cluster(&mut self.conversion, part);
        }
    }

    /// Converts a source whose data reaches a known destination.
    fn source(&mut self, at: usize) {
        let convert = match self.graph.components[at].kind.as_str() {
            "otelcol.receiver.otlp" => log_inputs::otlp,
            "otelcol.receiver.filelog" => log_inputs::file_log,
            "loki.source.file" => log_inputs::files,
            "loki.source.kubernetes" => log_inputs::api_logs,
            "loki.source.journal" => log_inputs::journal,
            "loki.source.docker" => log_inputs::docker,
            "loki.source.syslog" => log_inputs::syslog,
            "loki.source.api" => log_inputs::push,
            "loki.source.kubernetes_events" => log_inputs::events,
            "otelcol.receiver.syslog" => log_inputs::collector_syslog,
            "loki.source.kafka" => kafka::lines,
            "loki.source.azure_event_hubs" => kafka::event_hubs,
            "otelcol.receiver.kafka" if kafka::is_convertible(self, at) => kafka::receiver,
            "prometheus.scrape" => scrape::scrape,
            "prometheus.receive_http" => log_inputs::remote_write,
            "prometheus.operator.servicemonitors"
            | "prometheus.operator.podmonitors"
            | "prometheus.operator.probes"
            | "prometheus.operator.scrapeconfigs" => operator::convert,
            "pyroscope.scrape" => profiles::pull,
            "pyroscope.ebpf" => profiles::ebpf,
            "pyroscope.receive_http" => profiles::pushed,
            kind if graph::connector_section(kind).is_some() && self.graph.has_source(at) => connector,
            _ => return,
        };
        if self.ends(at, None).is_empty() {
            return;
        }
        self.done.insert(at);
        convert(self, at);
    }

    /// Replaces the components that print records with the local view, if all their sources were converted.
    fn debug_outputs(&mut self) {
        let graph = self.graph;
        let omitted: Vec<usize> = graph.sources().filter(|at| !self.done.contains(at)).collect();
        let incomplete = graph.reached(&omitted, None);
        for (at, component) in graph.components.iter().enumerate() {
            if DEBUG_OUTPUTS.contains(&component.kind.as_str()) && graph.has_source(at) && !incomplete.contains(&at) {
                component.body.mark_all_used();
                self.done.insert(at);
                self.conversion.graph.local_view.get_or_insert_default();
                self.conversion.kept(graph.part(at), "local_view");
                let what = "recent records of all sources are shown in the web UI, and are not printed";
                self.conversion.changed(graph.part(at), what, "");
            }
        }
    }

    /// Records where the data of each converted source led.
    fn routes(&mut self) {
        let converted: Vec<usize> = self.graph.sources().filter(|at| self.done.contains(at)).collect();
        for at in converted {
            let part = self.part(at);
            let kind = self.graph.components[at].kind.as_str();
            let (name, signals): (SourceName, &[Signal]) = match kind {
                "prometheus.receive_http" => (SourceName::RemoteWrite, &[Signal::Metrics]),
                "pyroscope.receive_http" => (SourceName::Otlp, &[Signal::Profiles]),
                "pyroscope.scrape" => (SourceName::Pull, &[Signal::Profiles]),
                "pyroscope.ebpf" => (SourceName::Probe, &[Signal::Profiles]),
                _ if self.kafka_sources.contains_key(&at) => (self.kafka_sources[&at].source_name(), &Signal::OF_OTLP),
                _ if kind.starts_with("otelcol.receiver.") && !self.log_sources.contains_key(&at) => {
                    (SourceName::Otlp, &[Signal::Logs, Signal::Metrics, Signal::Traces])
                }
                _ if graph::connector_section(kind).is_some() => (SourceName::SpanMetrics, &[Signal::Metrics]),
                _ if kind.starts_with("prometheus.") => (SourceName::Scrape, &[Signal::Metrics]),
                _ => {
                    self.connect_lines(at);
                    continue;
                }
            };
            for signal in signals {
                let flow = Flow::new(part, *signal, name.clone(), self.end_positions(at, *signal));
                // A source that stays in Alloy, or one of Kafka, has only the signals that were connected.
                if flow.to.is_empty() && (self.beside.components.contains(&at) || self.kafka_sources.contains_key(&at))
                {
                    continue;
                }
                let jobs = self.jobs.get(&at).filter(|_| kind == "prometheus.scrape").cloned().unwrap_or_default();
                let mark = self.job_mark(at).map(|test| vec![test]);
                self.conversion.graph.flows.push(Flow { mark, jobs, ..flow });
            }
        }
    }

    /// Records where the lines of a source led, if it reads any.
    fn connect_lines(&mut self, at: usize) {
        let Some(sources) = self.log_sources.get(&at) else { return };
        let part = self.part(at);
        let to = self.end_positions(at, Signal::Logs);
        sources.connect(&mut self.conversion.graph, part, &to);
        if self.graph.components[at].kind == "loki.source.api" && sources.has(SourceKind::Push) {
            self.conversion.graph.tenants.of_senders.extend(to.into_iter().map(|to| (part.at, to)));
        }
    }

    /// Reports the components that were not converted, and the settings that nothing has read.
    fn rest(&mut self) {
        const SKIPPED: &str = "it was skipped, because it is connected to nothing that was converted";
        let graph = self.graph;
        let conversion = &mut self.conversion;
        for at in (0..graph.components.len()).filter(|at| !self.done.contains(at)) {
            let part = graph.part(at);
            let kind = graph.components[at].kind.as_str();
            let is = |prefixes: &[&str]| prefixes.iter().any(|prefix| kind.starts_with(prefix));
            let is_secret = conversion.kept.contains_key(part.id);
            let is_read = is_secret && part.body.0.iter().any(|entry| entry.is_handled());
            let is_unconnected = match () {
                () if graph::is_destination(kind) || graph::is_step(kind) => !graph.has_source(at),
                () if is(&SOURCES) => {
                    !graph.reached(&[at], None).iter().any(|end| graph::is_destination(&graph.components[*end].kind))
                }
                () => is_secret || is(&HELPERS) || graph::connector_section(kind).is_some(),
            };
            if self.tracker.used.contains(&at) || is_read && is(&["otelcol.auth."]) {
                conversion.not_needed(part, "was merged into the component that uses it");
            } else if self.beside.components.contains(&at) {
                crate::features::beside::follows(conversion, part);
            } else if is_unconnected && !is_read {
                conversion.unconnected(part, SKIPPED);
            } else if !is_read {
                conversion.lose(part, format!("`{kind}` is not supported"), processors::advice(kind));
            }
        }
        conversion.account_for((0..graph.components.len()).map(|at| graph.part(at)));
    }
}

/// The prefixes of the components that produce data, and of those that only provide targets to others.
const SOURCES: [&str; 8] = [
    "otelcol.receiver.",
    "loki.source.",
    "prometheus.scrape",
    "prometheus.operator.",
    "prometheus.receive_http",
    "pyroscope.scrape",
    "pyroscope.ebpf",
    "pyroscope.receive_http",
];
const HELPERS: [&str; 3] = ["discovery.", "local.file_match", "prometheus.exporter."];

fn connector(alloy: &mut AlloyConversion<'_>, at: usize) {
    let graph = alloy.graph;
    let Some(section) = graph::connector_section(&graph.components[at].kind) else { return };
    let drops = |step: &usize| {
        graph.components[*step].kind.strip_prefix("otelcol.processor.").is_some_and(connectors::drops_spans)
    };
    let dropping: Vec<usize> = (0..graph.components.len()).filter(drops).collect();
    let follows_drops = graph.reached(&dropping, Some(Signal::Traces)).contains(&at);
    connectors::convert(&mut alloy.conversion, graph.part(at), section, follows_drops);
}
