//! Converts the components that read from Kafka or Event Hubs.

use super::log_inputs::rules;
use super::state::AlloyConversion;
use crate::features::kafka::loki::{self, Naming};
use crate::features::kafka::otel;
use crate::features::process::scope::RecordSource;
use crate::graph::Signal;

pub(super) fn lines(alloy: &mut AlloyConversion<'_>, at: usize) {
    let (part, stem) = (alloy.part(at), alloy.name(at));
    let rules = rules(alloy, part);
    let naming = Naming { stem: &stem, default_group: "loki.source.kafka" };
    alloy.log_sources.insert(at, loki::kafka(&mut alloy.conversion, part, &rules, naming));
}

pub(super) fn event_hubs(alloy: &mut AlloyConversion<'_>, at: usize) {
    let (part, stem) = (alloy.part(at), alloy.name(at));
    let rules = rules(alloy, part);
    let naming = Naming { stem: &stem, default_group: "loki.source.azure_event_hubs" };
    alloy.log_sources.insert(at, loki::event_hubs(&mut alloy.conversion, part, &rules, naming));
}

/// A receiver reads only the topics of the signals that lead somewhere.
fn signals(alloy: &AlloyConversion<'_>, at: usize) -> Vec<Signal> {
    Signal::OF_OTLP.into_iter().filter(|signal| alloy.graph.reached(&[at], Some(*signal)).len() > 1).collect()
}

pub(super) fn is_convertible(alloy: &AlloyConversion<'_>, at: usize) -> bool {
    otel::source_encoding(alloy.part(at).body, &signals(alloy, at)).is_some()
}

pub(super) fn receiver(alloy: &mut AlloyConversion<'_>, at: usize) {
    let (part, stem, signals) = (alloy.part(at), alloy.name(at), signals(alloy, at));
    match otel::receiver(&mut alloy.conversion, part, &signals, &stem) {
        Some(RecordSource::Kafka(id)) => drop(alloy.kafka_sources.insert(at, id)),
        Some(RecordSource::Lines(sources)) => drop(alloy.log_sources.insert(at, sources)),
        _ => {}
    }
}
