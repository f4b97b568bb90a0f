//! The graph of components, by `forward_to` and `output`, for each signal, and the role of each kind of component.
//!
//! It finds sources and destinations that are not connected. A computed edge is reported as lost.

use crate::conversion::SourceSection;
use crate::graph::{DestinationKind, Signal, SourceKind};
use crate::source::Position;
use crate::value::{Body, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The components that print the records that they get.
pub(super) const DEBUG_OUTPUTS: [&str; 3] = ["otelcol.exporter.debug", "otelcol.exporter.logging", "loki.echo"];

/// Whether components of this kind lie between sources and destinations.
pub(super) fn is_step(kind: &str) -> bool {
    matches!(
        kind,
        "loki.process"
            | "loki.relabel"
            | "prometheus.relabel"
            | "otelcol.exporter.loki"
            | "otelcol.exporter.prometheus"
    ) || kind.starts_with("otelcol.processor.")
        || matches!(kind, "otelcol.receiver.loki" | "otelcol.receiver.prometheus")
}

pub(super) const KAFKA_EXPORTER: &str = "otelcol.exporter.kafka";

/// Returns whether a component is an exporter that gets OTLP and sends it out of Alloy.
fn is_sender(kind: &str) -> bool {
    let others = ["loki", "prometheus", "debug", "logging"];
    kind.strip_prefix("otelcol.exporter.").is_some_and(|name| !others.contains(&name))
}

/// Returns whether a component stays in Alloy, and gets its records from the gateway.
pub(super) fn is_output(component: &Component) -> bool {
    match component.kind.as_str() {
        "otelcol.exporter.otlp" | "otelcol.exporter.otlphttp" => false,
        KAFKA_EXPORTER => !crate::features::kafka::otel::is_convertible_exporter(&component.body),
        kind => is_sender(kind),
    }
}

/// Returns the kind of destination that a component becomes.
pub(super) fn destination_kind(kind: &str) -> Option<DestinationKind> {
    Some(match kind {
        "loki.write" => DestinationKind::Loki,
        "prometheus.remote_write" => DestinationKind::RemoteWrite,
        "pyroscope.write" => DestinationKind::Pyroscope,
        _ if is_sender(kind) => DestinationKind::Otlp,
        _ => return None,
    })
}

pub(super) fn is_destination(kind: &str) -> bool {
    destination_kind(kind).is_some()
}

/// Returns the section that a connector of this kind becomes, if it is supported.
pub(super) fn connector_section(kind: &str) -> Option<SourceKind> {
    kind.strip_prefix("otelcol.connector.").and_then(crate::features::connectors::section_of)
}

/// A block such as `loki.write "default" { ... }`.
#[derive(Debug)]
pub(super) struct Component {
    pub(super) kind: String,
    pub(super) label: String,
    pub(super) id: String,
    pub(super) at: Position,
    pub(super) body: Body,
}

#[derive(Debug, Default)]
pub(super) struct ComponentGraph {
    pub(super) components: Vec<Component>,
    by_id: BTreeMap<String, usize>,
    next: Vec<BTreeSet<(Signal, usize)>>,
    before: Vec<BTreeSet<usize>>,
    /// The components that each signal reaches from some source.
    reachable: [BTreeSet<usize>; 4],
    /// The edges that could not be followed, each with its component, its position and the reason.
    pub(super) unclear: Vec<(usize, Position, String)>,
}

impl ComponentGraph {
    pub(super) fn new(components: Vec<Component>) -> ComponentGraph {
        let by_id = components.iter().enumerate().map(|(at, part)| (part.id.clone(), at)).collect();
        let mut graph = ComponentGraph {
            next: vec![BTreeSet::new(); components.len()],
            by_id,
            components,
            ..ComponentGraph::default()
        };
        for from in 0..graph.components.len() {
            graph.connect(from);
        }
        graph.before = vec![BTreeSet::new(); graph.components.len()];
        let sources: Vec<usize> = graph.sources().collect();
        for from in graph.reached(&sources, None) {
            for (_, to) in &graph.next[from] {
                graph.before[*to].insert(from);
            }
        }
        graph.reachable = Signal::ALL.map(|signal| graph.reached(&sources, Some(signal)));
        graph
    }

    fn connect(&mut self, from: usize) {
        let Component { kind, body, .. } = &self.components[from];
        if is_sender(kind) {
            return;
        }
        let mut edges = Vec::new();
        if let Some(entry) = body.take("forward_to") {
            edges.push((None, entry.at, &entry.value));
        }
        if let Some(output) = body.below("output") {
            for signal in Signal::ALL {
                if let Some(entry) = output.take(signal.word()) {
                    edges.push((Some(signal), entry.at, &entry.value));
                }
            }
        }
        let mut found = Vec::new();
        let mut unclear = Vec::new();
        for (signal, at, value) in edges {
            let ends = match value {
                Value::List(items) => items.iter().map(|item| &item.value).collect(),
                value => vec![value],
            };
            for end in ends {
                match end {
                    Value::Reference(path) => match self.resolve(path) {
                        Some(to) => found.push((signal.unwrap_or_else(|| carried(&self.components[to].kind)), to)),
                        None => unclear.push((
                            from,
                            at,
                            format!("it forwards to `{}`, which does not exist", path.join(".")),
                        )),
                    },
                    Value::Opaque(why) => unclear.push((from, at, format!("its destination depends on {why}"))),
                    _ => unclear.push((from, at, "it forwards to a value that is not a component".to_owned())),
                }
            }
        }
        self.next[from].extend(found);
        self.unclear.extend(unclear);
    }

    /// Returns the component that exports this path.
    pub(super) fn resolve(&self, path: &[String]) -> Option<usize> {
        (1..=path.len().min(8)).rev().find_map(|end| self.by_id.get(&path[..end].join("."))).copied()
    }

    /// Returns the components that a value refers to, at any depth.
    pub(super) fn named_in(&self, value: &Value) -> Vec<usize> {
        match value {
            Value::Reference(path) => self.resolve(path).into_iter().collect(),
            Value::List(items) => items.iter().flat_map(|item| self.named_in(&item.value)).collect(),
            Value::Map(body) => body.0.iter().flat_map(|entry| self.named_in(&entry.value)).collect(),
            _ => Vec::new(),
        }
    }

    pub(super) fn part(&self, at: usize) -> SourceSection<'_> {
        let component = &self.components[at];
        SourceSection { id: &component.id, at: component.at, body: &component.body }
    }

    /// Returns the sources, which are the components with outgoing edges but no incoming ones, and the
    /// connectors that make metrics of incoming spans.
    pub(super) fn sources(&self) -> impl Iterator<Item = usize> {
        let ends: BTreeSet<usize> = self.next.iter().flatten().map(|(_, to)| *to).collect();
        // A step without input produces nothing.
        let is_producer = |at: &usize| !self.next[*at].is_empty() && !is_step(&self.components[*at].kind);
        let needs_input = |at: &usize| connector_section(&self.components[*at].kind).is_some();
        (0..self.components.len()).filter(move |at| is_producer(at) && ends.contains(at) == needs_input(at))
    }

    /// Returns these components and all that one signal, or any signal, reaches from them.
    pub(super) fn reached(&self, from: &[usize], signal: Option<Signal>) -> BTreeSet<usize> {
        let mut found = from.iter().copied().collect::<BTreeSet<_>>();
        let mut open = from.to_vec();
        while let Some(at) = open.pop() {
            for (carried, to) in &self.next[at] {
                if signal.is_none_or(|signal| signal == *carried) && found.insert(*to) {
                    open.push(*to);
                }
            }
        }
        found
    }

    /// Whether the logs of a component reach one that passes a test.
    pub(super) fn leads_to(&self, from: usize, test: fn(&Component) -> bool) -> bool {
        self.reached(&[from], Some(Signal::Logs)).into_iter().any(|at| test(&self.components[at]))
    }

    /// Returns whether every path of a signal from `from` to an end passes through `step`.
    pub(super) fn pass_all(
        &self,
        step: usize,
        signal: Signal,
        from: &[usize],
        is_end: impl Fn(&Component) -> bool,
    ) -> bool {
        !self.reached_without(step, signal, from).into_iter().any(|at| is_end(&self.components[at]))
    }

    /// Returns the components that a signal reaches from these on the paths that avoid `step`.
    pub(super) fn reached_without(&self, step: usize, signal: Signal, from: &[usize]) -> BTreeSet<usize> {
        let mut open: Vec<usize> = from.iter().copied().filter(|at| *at != step).collect();
        let mut found = BTreeSet::from_iter(open.iter().copied());
        while let Some(at) = open.pop() {
            let next = self.next[at].iter().filter(|(carried, to)| *carried == signal && *to != step);
            open.extend(next.map(|(_, to)| *to).filter(|to| found.insert(*to)));
        }
        found
    }

    pub(super) fn successors(&self, at: usize, signal: Signal) -> impl Iterator<Item = usize> {
        self.next[at].iter().filter(move |(carried, _)| *carried == signal).map(|(_, to)| *to)
    }

    /// Returns the predecessor of a component, if it has exactly one.
    pub(super) fn only_before(&self, at: usize) -> Option<usize> {
        let mut before = self.before[at].iter();
        before.next().copied().filter(|_| before.next().is_none())
    }

    /// Returns the signals that reach a component.
    pub(super) fn arriving(&self, at: usize) -> impl Iterator<Item = Signal> {
        Signal::ALL
            .into_iter()
            .zip(&self.reachable)
            .filter(move |(_, reached_by_signal)| reached_by_signal.contains(&at))
            .map(|(signal, _)| signal)
    }

    /// Returns whether series reach this component as OTLP metrics.
    pub(super) fn gets_series(&self, at: usize) -> bool {
        let translates =
            |from: &usize| self.components[*from].kind == "otelcol.receiver.prometheus" && self.has_source(*from);
        let translators: Vec<usize> = (0..self.components.len()).filter(translates).collect();
        self.reached(&translators, Some(Signal::Metrics)).contains(&at)
    }

    pub(super) fn has_source(&self, at: usize) -> bool {
        !self.before[at].is_empty()
    }

    /// Returns whether `to` is the only successor of a component.
    pub(super) fn only_after(&self, at: usize, to: usize) -> bool {
        self.next[at].iter().all(|(_, next)| *next == to)
    }

    pub(super) fn have_same_successors(&self, one: usize, other: usize) -> bool {
        self.next[one] == self.next[other]
    }

    /// Returns the components in topological order.
    pub(super) fn downstream(&self) -> Vec<usize> {
        let mut seen = vec![false; self.components.len()];
        let mut order = Vec::new();
        for from in 0..self.components.len() {
            let mut open = vec![(from, false)];
            while let Some((at, done)) = open.pop() {
                if done {
                    order.push(at);
                } else if !std::mem::replace(&mut seen[at], true) {
                    open.push((at, true));
                    open.extend(self.next[at].iter().filter(|(_, to)| !seen[*to]).map(|(_, to)| (*to, false)));
                }
            }
        }
        order.reverse();
        order
    }
}

/// Returns the signal that flows into a component of this kind through `forward_to`.
fn carried(kind: &str) -> Signal {
    match kind {
        _ if kind.starts_with("loki.") || kind == "otelcol.receiver.loki" => Signal::Logs,
        _ if kind.starts_with("pyroscope.") => Signal::Profiles,
        _ => Signal::Metrics,
    }
}
