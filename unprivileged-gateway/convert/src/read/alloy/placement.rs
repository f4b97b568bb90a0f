//! Finds the destinations or jobs to which a step can move without changing its effect, and edits their keys.

use super::state::AlloyConversion;
use crate::conversion::SourceSection;
use crate::graph::{DestinationId, DestinationKind, SourceId, SourceKind};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// Where a step can be moved without changing its effect.
pub(super) enum Placement {
    /// All data of these destinations passes the step.
    Destinations(Vec<DestinationId>),
    /// Only these jobs pass it.
    Jobs(Vec<SourceId>),
    Nowhere,
}

impl Placement {
    pub(super) fn is_before(&self, kind: DestinationKind) -> bool {
        matches!(self, Placement::Destinations(ends) if ends.iter().all(|end| end.kind == kind))
    }

    pub(super) fn is_after(&self, is_wanted: fn(SourceKind) -> bool) -> bool {
        matches!(self, Placement::Jobs(jobs) if jobs.iter().all(|job| is_wanted(job.kind)))
    }

    /// Returns the paths of its destinations or jobs.
    pub(super) fn paths(&self) -> Vec<String> {
        match self {
            Placement::Destinations(ends) => ends.iter().map(DestinationId::to_string).collect(),
            Placement::Jobs(jobs) => jobs.iter().map(SourceId::to_string).collect(),
            Placement::Nowhere => Vec::new(),
        }
    }

    /// Changes the keys of each of its destinations or jobs.
    pub(super) fn edit(self, alloy: &mut AlloyConversion<'_>, change: impl Fn(&mut Map)) {
        match self {
            Placement::Destinations(ends) => {
                for end in ends {
                    change(alloy.moved.entry(end).or_default());
                }
            }
            Placement::Jobs(jobs) => {
                for job in jobs {
                    change(alloy.conversion.graph.sources.entry(job).keys());
                }
            }
            Placement::Nowhere => {}
        }
    }
}

pub(super) fn place(alloy: &AlloyConversion<'_>, at: usize) -> Placement {
    let ends = alloy.ends(at, None);
    if ends.iter().all(|end| is_gate(alloy, at, *end) && !alloy.fed_by_modules.contains(end)) {
        let places = ends.iter().flat_map(|end| &alloy.places[*end]);
        return Placement::Destinations(places.cloned().collect());
    }
    let source = alloy.graph.only_before(at).filter(|source| alloy.graph.only_after(*source, at));
    // The built-in jobs have no rules.
    let source = source.filter(|source| alloy.built_in_jobs.iter().all(|(at, _)| at != source));
    match source.and_then(|source| alloy.jobs.get(&source)) {
        Some(jobs) => Placement::Jobs(jobs.clone()),
        None => Placement::Nowhere,
    }
}

/// Returns whether all data of a destination must pass this step.
fn is_gate(alloy: &AlloyConversion<'_>, step: usize, end: usize) -> bool {
    let before = |at: &usize| alloy.graph.only_before(*at);
    // A path longer than the number of components is a cycle.
    std::iter::successors(Some(end), before).take(alloy.graph.components.len()).any(|at| at == step)
}

/// Returns whether the step is followed only by Loki destinations that get no other logs.
pub(super) fn is_before_destinations(alloy: &AlloyConversion<'_>, step: usize) -> bool {
    place(alloy, step).is_before(DestinationKind::Loki)
}

/// Writes static labels to the Loki destinations or file sets that the step applies to.
pub(super) fn fixed_labels(
    alloy: &mut AlloyConversion<'_>,
    step: usize,
    part: SourceSection<'_>,
    labels: Vec<(String, Text)>,
) {
    if labels.is_empty() {
        return;
    }
    let placement = place(alloy, step);
    let key = if placement.is_before(DestinationKind::Loki) {
        alloy.fixed.extend(labels.iter().map(|(name, _)| name.clone()));
        "external_labels"
    } else if placement.is_after(SourceKind::is_labelled) {
        "labels"
    } else {
        let what = "its static labels apply to only some of the logs";
        return alloy.conversion.lost(part, part.at, what, "add them to `external_labels` if all logs may have them");
    };
    placement.edit(alloy, |keys| {
        for (name, value) in &labels {
            keys.at(&[key]).put(name, Yaml::Text(value.clone()));
        }
    });
}
