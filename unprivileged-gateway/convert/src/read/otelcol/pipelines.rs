//! Reads the Collector's pipelines as paths from receivers to exporters, and places their processors.
//!
//! A processor on all paths of a receiver becomes stages for that receiver's records. One on all paths to an exporter
//! becomes the `where` of that destination, if it is a filter. Any other is reported as lost.

use super::{Component, LOCAL, kind, stem};
use crate::connections;
use crate::conversion::{Conversion, SourceSection};
use crate::features::process::otel;
use crate::features::process::scope::{self, RecordSource, Scope};
use crate::features::{connectors, count, tail_sampling};
use crate::graph::{Branch, Signal};
use crate::source::Position;
use crate::value::Text;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of components on all paths together. Connectors can multiply the paths, or form a cycle.
const STEPS_MAX: usize = 10_000;

pub(super) struct Pipeline {
    pub(super) name: String,
    pub(super) at: Position,
    pub(super) signal: Signal,
    pub(super) receivers: Vec<String>,
    pub(super) processors: Vec<String>,
    pub(super) exporters: Vec<String>,
}

/// One way of a signal through the pipelines.
pub(super) struct Path {
    pub(super) signal: Signal,
    /// A receiver, or a connector that makes metrics.
    pub(super) receiver: String,
    pub(super) processors: Vec<String>,
    /// An exporter, or a connector that makes metrics.
    pub(super) end: String,
    pub(super) end_at: Position,
}

pub(super) fn read(conversion: &mut Conversion, root: SourceSection<'_>) -> Vec<Pipeline> {
    let Some(all) = root.below("service").and_then(|service| service.below("pipelines")) else { return Vec::new() };
    let mut pipelines = Vec::new();
    for entry in &all.body.0 {
        let Some(signal) = Signal::OF_OTLP.into_iter().find(|signal| signal.word() == kind(&entry.name)) else {
            continue;
        };
        let Some(part) = all.below(&entry.name) else { continue };
        let [receivers, processors, exporters] = ["receivers", "processors", "exporters"].map(|list| {
            let name = |name: &Text| {
                let is_defined =
                    |name: &&str| position(root, list, name).or(position(root, "connectors", name)).is_some();
                name.plain().filter(is_defined).map(str::to_owned)
            };
            let names = conversion.texts(part, list);
            if names.iter().any(|text| name(text).is_none()) {
                let what = format!("the pipeline `{}` has {list} that this file does not define", entry.name);
                conversion.lost(part, part.at, what, "merge the files and resolve the variables, and convert again");
            }
            names.iter().filter_map(name).collect::<Vec<_>>()
        });
        let name = entry.name.clone();
        let at = entry.at;
        pipelines.push(Pipeline { name, at, signal, receivers, processors, exporters });
    }
    pipelines
}

pub(super) fn position(root: SourceSection<'_>, list: &str, name: &str) -> Option<Position> {
    Some(root.body.peek(list)?.body()?.peek(name)?.at)
}

/// Returns all paths. A connector that makes no metrics is taken to pass everything on.
pub(super) fn paths(conversion: &mut Conversion, root: SourceSection<'_>, pipelines: &[Pipeline]) -> Vec<Path> {
    let makes_metrics = |name: &String| connectors::section_of(kind(name)).is_some() || kind(name) == count::KIND;
    let passes_on = |name: &String| position(root, "connectors", name).is_some() && !makes_metrics(name);
    let mut open: Vec<(&Pipeline, &String, Vec<String>)> = Vec::new();
    for pipeline in pipelines.iter().rev() {
        open.extend(pipeline.receivers.iter().filter(|name| !passes_on(name)).map(|name| (pipeline, name, Vec::new())));
    }
    let mut paths = Vec::new();
    let mut steps = 0;
    while let Some((pipeline, receiver, mut processors)) = open.pop() {
        processors.extend_from_slice(&pipeline.processors);
        let (links, ends): (Vec<_>, Vec<_>) = pipeline.exporters.iter().partition(|name| passes_on(name));
        let follows =
            |next: &&Pipeline| next.signal == pipeline.signal && links.iter().any(|link| next.receivers.contains(link));
        let next: Vec<&Pipeline> = pipelines.iter().filter(follows).collect();
        steps += (processors.len() + 1) * (ends.len() + next.len() + 1);
        if steps > STEPS_MAX {
            let what = "the pipelines have too many connections or form a cycle, so some are not converted";
            conversion.lost(root, pipeline.at, what, "convert fewer pipelines at a time");
            break;
        }
        open.extend(next.into_iter().map(|next| (next, receiver, processors.clone())));
        let place = |name: &String| position(root, "exporters", name).or(position(root, "connectors", name));
        let ends = ends.into_iter().filter_map(|name| Some((name, place(name)?)));
        for (end, end_at) in ends {
            let signal = pipeline.signal;
            let receiver = receiver.clone();
            let processors = processors.clone();
            paths.push(Path { signal, receiver, processors, end: end.clone(), end_at });
        }
    }
    paths
}

/// Returns the name of a component in the table of verified connections, such as `exporter.otlphttp`.
fn name_in_table(root: SourceSection<'_>, class: &str, name: &str) -> String {
    let is_connector = class != "processor" && position(root, "connectors", name).is_some();
    let class = if is_connector { "connector" } else { class };
    // Newer versions have added underscores to many types.
    format!("{class}.{}", kind(name).trim_end_matches("_grpc").replace('_', ""))
}

impl Path {
    /// Looks up the connections between its neighbours, and the one between its two ends. The `lost` components have
    /// been reported already.
    pub(super) fn check_connections(
        &self,
        conversion: &mut Conversion,
        root: SourceSection<'_>,
        lost: &BTreeSet<String>,
    ) {
        let at = position(root, "service", "pipelines").unwrap_or(root.at);
        let part = SourceSection { id: "service.pipelines", at, ..root };
        let ends = [("receivers", &self.receiver), ("exporters", &self.end)];
        if ends.iter().any(|(list, name)| lost.contains(&format!("{list}.{name}"))) {
            return;
        }

        let signal = self.signal.word();
        let mut from = name_in_table(root, "receiver", &self.receiver);
        let end = name_in_table(root, "exporter", &self.end);
        connections::check(conversion, part, signal, &from, &end);

        for processor in &self.processors {
            if connections::is_transparent(kind(processor)) || lost.contains(&format!("processors.{processor}")) {
                continue;
            }
            let to = name_in_table(root, "processor", processor);
            connections::check(conversion, part, signal, &from, &to);
            from = to;
        }
        connections::check(conversion, part, signal, &from, &end);
    }

    pub(super) fn is_local(&self) -> bool {
        LOCAL.contains(&kind(&self.end))
    }

    fn is_counted(&self) -> bool {
        connectors::section_of(kind(&self.end)).is_some()
    }

    fn is_measured(&self) -> bool {
        self.is_counted() || kind(&self.end) == count::KIND
    }

    /// Returns the tail samplers on it.
    pub(super) fn samplers(&self) -> impl Iterator<Item = &String> {
        self.processors.iter().filter(|name| kind(name) == tail_sampling::KIND)
    }

    pub(super) fn has_steps_after_sampler(&self) -> bool {
        let mut later = self.processors.iter().skip_while(|name| kind(name) != tail_sampling::KIND);
        later.any(|name| otel::is_known(kind(name)))
    }

    /// Returns the processors that become stages.
    fn steps(&self) -> impl Iterator<Item = &str> {
        self.processors.iter().map(String::as_str).filter(|name| otel::is_known(kind(name)))
    }
}

/// Returns the paths of a signal that decide where its processors go.
fn deciding<'p>(paths: &'p [Path], signal: Signal, origins: &BTreeMap<&str, RecordSource>) -> Vec<&'p Path> {
    let mut own: Vec<&Path> = paths.iter().filter(|path| path.signal == signal).collect();
    own.retain(|path| origins.contains_key(&*path.receiver));
    if !own.iter().all(|path| path.is_local()) {
        own.retain(|path| !path.is_local());
    }
    // The gateway counts spans after the stages that edit them, but regardless of those that drop them.
    let is_implied = |path: &Path| {
        let mut others = own.iter().filter(|other| other.receiver == path.receiver && !other.is_counted());
        others.any(|other| other.steps().filter(|name| !connectors::drops_spans(kind(name))).eq(path.steps()))
    };
    own.iter().copied().filter(|path| !path.is_counted() || !is_implied(path)).collect()
}

/// Returns the steps that all these paths have in the same order.
fn shared<'p>(paths: &[&'p Path]) -> Vec<&'p str> {
    let Some(first) = paths.first() else { return Vec::new() };
    let mut steps: Vec<&str> = first.steps().collect();
    for path in paths {
        let mut rest: Vec<&str> = path.steps().collect();
        steps.retain(|step| rest.iter().position(|name| name == step).map(|at| drop(rest.drain(..=at))).is_some());
    }
    steps
}

/// Converts the processors that become stages. `origins` holds what each receiver became.
pub(super) fn processors(
    conversion: &mut Conversion,
    all: &[Component<'_>],
    paths: &[Path],
    origins: &BTreeMap<&str, RecordSource>,
) {
    let mut placed = BTreeSet::new();
    for signal in [Signal::Logs, Signal::Metrics, Signal::Traces] {
        place_all(conversion, signal, &deciding(paths, signal, origins), origins, |conversion, name, scope| {
            let Some(one) = all.iter().find(|one| one.entry.name == name) else { return };
            placed.insert(&one.id);
            let scope = scope.ok_or_else(|| scope::APPLIES_TO_SUBSET.to_owned());
            otel::processor(conversion, one.part(), kind(name), &stem(name), signal, scope);
        });
    }
    for one in all.iter().filter(|one| otel::is_known(kind(&one.entry.name))) {
        if placed.contains(&one.id) {
            otel::finish(conversion, one.part());
        } else if paths.iter().any(|path| path.is_local() && path.processors.contains(&one.entry.name)) {
            conversion.unconnected(one.part(), "it only affected the debug output");
        }
    }
}

/// Converts a connector `count`. Call it after the processors, because it counts what they have left.
pub(super) fn counter(
    conversion: &mut Conversion,
    one: &Component<'_>,
    paths: &[Path],
    origins: &BTreeMap<&str, RecordSource>,
) {
    for signal in Signal::OF_OTLP {
        let all = deciding(paths, signal, origins);
        let own: BTreeSet<&str> = all.iter().filter(|it| it.end == one.entry.name).map(|it| &*it.receiver).collect();
        if own.is_empty() {
            continue;
        }
        let others: BTreeSet<&str> = all.iter().map(|it| &*it.receiver).filter(|it| !own.contains(it)).collect();
        let sources = |names: &BTreeSet<&str>| Vec::from_iter(names.iter().filter_map(|it| origins.get(it).cloned()));
        let tests = scope::select(conversion, signal, &sources(&own), &sources(&others));
        count::convert(conversion, one.part(), signal, tests.ok_or_else(|| scope::APPLIES_TO_SUBSET.to_owned()));
        if all.iter().any(|path| path.end == one.entry.name && path.samplers().next().is_some()) {
            conversion.changed(one.part(), "it also counts the spans that are not sampled", "");
        }
    }
}

/// Calls `place` for the steps on the paths of one signal in their order, each with its scope if it has one.
fn place_all(
    conversion: &mut Conversion,
    signal: Signal,
    paths: &[&Path],
    origins: &BTreeMap<&str, RecordSource>,
    mut place: impl FnMut(&mut Conversion, &str, Option<Scope>),
) {
    let mut of_receivers: BTreeMap<&str, Vec<&Path>> = BTreeMap::new();
    for path in paths {
        of_receivers.entry(&path.receiver).or_default().push(path);
    }
    let steps: BTreeMap<&str, Vec<&str>> = of_receivers.iter().map(|(name, own)| (*name, shared(own))).collect();
    let mut queues: BTreeMap<&str, &[&str]> = steps.iter().map(|(name, steps)| (*name, &steps[..])).collect();
    let mut first_stages = BTreeMap::new();
    // A step waits while another receiver has it further back, so that it is written once for both if possible.
    while let Some(&first) = queues.values().find_map(|queue| queue.first()) {
        let is_due = |step: &&str| queues.values().all(|queue| !queue.iter().skip(1).any(|later| later == step));
        let step = queues.values().filter_map(|queue| queue.first().copied()).find(is_due).unwrap_or(first);
        let mut mine = Vec::new();
        let mut others = Vec::new();
        for (receiver, queue) in &mut queues {
            let rest = queue.strip_prefix(&[step]);
            if rest.is_some() { &mut mine } else { &mut others }.extend(origins.get(receiver).cloned());
            *queue = rest.unwrap_or(queue);
        }
        first_stages.entry(step).or_insert(conversion.graph.steps.count());
        let tests = scope::select(conversion, signal, &mine, &others);
        place(conversion, step, tests.map(Scope::Records));
    }
    let branches = |path: &Path, step: &str| {
        path.steps().any(|name| name == step) && steps.get(&*path.receiver).is_some_and(|own| !own.contains(&step))
    };
    let rest = paths.iter().flat_map(|path| path.steps().filter(|step| branches(path, step)));
    for step in rest.collect::<BTreeSet<_>>() {
        let (own, others): (Vec<&Path>, Vec<&Path>) = paths.iter().partition(|path| branches(path, step));
        let to: BTreeSet<Position> = own.iter().map(|path| path.end_at).collect();
        let is_gate =
            !others.iter().any(|path| to.contains(&path.end_at)) && !own.iter().any(|path| path.is_measured());
        let after = own.iter().flat_map(|path| path.steps().skip_while(|name| *name != step));
        let stage = after.filter_map(|name| first_stages.get(name).copied()).min();
        let branch = Branch { to, stage: stage.unwrap_or(conversion.graph.steps.count()) };
        place(conversion, step, is_gate.then_some(Scope::Branch(branch)));
    }
}
