//! Finds the connections between the converted components, and looks each of them up in the table of verified ones.
//!
//! Components are identified by their index in the graph. A *transparent* processor, such as `batch`, changes no
//! record, so its neighbours count as connected.

use super::graph::{ComponentGraph, DEBUG_OUTPUTS};
use super::state::AlloyConversion;
use crate::connections::{check, is_transparent};
use crate::graph::Signal;
use std::collections::BTreeSet;

/// The settings by which a component refers to the one before it, and what it gets from there.
const INPUTS: [(&str, &str); 4] =
    [("targets", "targets"), ("path_targets", "targets"), ("join", "targets"), ("relabel_rules", "rules")];

pub(super) fn check_all(alloy: &mut AlloyConversion<'_>) {
    let handled = &alloy.done | &alloy.tracker.used;
    // Some components stay in an Alloy that runs beside the gateway.
    let mut converted = &handled - &alloy.beside.components;
    let lost = alloy.conversion.lost_parts();
    converted.retain(|at| !lost.contains(alloy.graph.part(*at).id));
    for &at in &converted {
        check_inputs(alloy, at);
        check_outputs(alloy, at, &converted);
    }
}

/// Checks the connections over which a component gets targets or rules.
fn check_inputs(alloy: &mut AlloyConversion<'_>, at: usize) {
    let graph = alloy.graph;
    let component = &graph.components[at];
    for (key, carried) in INPUTS {
        let Some(setting) = component.body.peek(key) else { continue };
        for from in graph.named_in(&setting.value).into_iter().filter(|from| alloy.tracker.used.contains(from)) {
            check(&mut alloy.conversion, graph.part(at), carried, &graph.components[from].kind, &component.kind);
        }
    }
}

/// Checks the connections over which a component sends records.
fn check_outputs(alloy: &mut AlloyConversion<'_>, at: usize, converted: &BTreeSet<usize>) {
    let graph = alloy.graph;
    let component = &graph.components[at];
    if processor(graph, at).is_some_and(is_transparent) {
        return;
    }
    for signal in graph.arriving(at) {
        let mut next = following(graph, at, signal, is_transparent);
        if processor(graph, at).is_none() {
            // What an exporter sends also depends on the form that the receiver has given to the records.
            // So also check the connections that skip all processors.
            next.extend(following(graph, at, signal, |_| true));
        }
        for to in next.intersection(converted).map(|to| graph.components[*to].kind.as_str()) {
            if !DEBUG_OUTPUTS.contains(&to) {
                check(&mut alloy.conversion, graph.part(at), signal.word(), &component.kind, to);
            }
        }
    }
}

/// Returns the type of a component that is one of the Collector's processors.
fn processor(graph: &ComponentGraph, at: usize) -> Option<&str> {
    graph.components[at].kind.strip_prefix("otelcol.processor.")
}

/// Returns the components that a signal reaches first, apart from the processors that are skipped.
fn following(graph: &ComponentGraph, from: usize, signal: Signal, is_skipped: fn(&str) -> bool) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    let mut skipped = BTreeSet::new();
    let mut open = vec![from];
    while let Some(at) = open.pop() {
        for next in graph.successors(at, signal) {
            if !processor(graph, next).is_some_and(is_skipped) {
                found.insert(next);
            } else if skipped.insert(next) {
                open.push(next);
            }
        }
    }
    found
}
