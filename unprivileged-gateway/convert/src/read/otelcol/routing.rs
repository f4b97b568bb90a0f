//! Converts the connector `routing` to the `where` of the destinations behind it.
//!
//! A record takes the first route whose condition it meets, and the default route if it meets none. Limitation: each
//! route has one comparison, and its exporters get the signal through no other pipeline.

use super::pipelines::{Pipeline, position};
use crate::conversion::{Conversion, SourceSection};
use crate::features::process::ottl;
use crate::graph::{Action, Branch, Test, are_disjoint};
use crate::value::Text;

/// The maximum number of routes. Each has a condition for every route before it.
const ROUTES_MAX: usize = 100;

/// Converts the connector of this name. Returns false, and changes no destination, if that is not possible.
pub(super) fn convert(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    name: &String,
    root: SourceSection<'_>,
    pipelines: &[Pipeline],
) -> bool {
    let Some(routes) = routes(conversion, part) else { return false };
    let mut filters = Vec::new();
    for pipeline in pipelines.iter().filter(|pipeline| pipeline.receivers.contains(name)) {
        let mut own = routes.iter().filter(|route| route.pipelines.contains(&Text::from(&pipeline.name)));
        let (Some(route), None, Some(branch)) = (own.next(), own.next(), branch(root, pipeline, pipelines)) else {
            return false;
        };
        filters.extend(route.excluded.iter().map(|test| (pipeline.signal, branch.clone(), test.clone())));
    }
    conversion.not_needed(part, "became the `where` of the destinations behind it");
    filters.into_iter().all(|(signal, branch, test)| {
        conversion.graph.add_filter(part, signal, &branch, &[], &Action::Drop(vec![test]))
    })
}

struct Route {
    pipelines: Vec<Text>,
    /// A record that meets any of these conditions does not take the route.
    excluded: Vec<Test>,
}

/// Reads the table and the default route.
fn routes(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Vec<Route>> {
    (conversion.flag(part, "match_once") != Some(false) && part.each("table").count() <= ROUTES_MAX).then_some(())?;
    let mut routes = Vec::new();
    let mut earlier = Vec::<Test>::new();
    for entry in part.each("table") {
        let [condition, statement, context, action] =
            ["condition", "statement", "context", "action"].map(|key| conversion.plain(entry, key));
        let is_plain = context.as_deref() != Some("request") && action.is_none_or(|action| action == "move");
        let text = condition.or_else(|| Some(statement?.trim().strip_prefix("route() where")?.to_owned()));
        let alternatives = ottl::conditions(&text.filter(|_| is_plain)?)?;
        let [tests] = &alternatives[..] else { return None };
        let [test] = &tests[..] else { return None };
        let overlapping = earlier.iter().filter(|other| !are_disjoint(tests, &vec![(*other).clone()])).cloned();
        let excluded = std::iter::once(test.clone().negated(!test.is_negated)).chain(overlapping).collect();
        routes.push(Route { pipelines: conversion.texts(entry, "pipelines"), excluded });
        earlier.push(test.clone());
    }
    routes.push(Route { pipelines: conversion.texts(part, "default_pipelines"), excluded: earlier });
    Some(routes)
}

/// Returns the exporters of a pipeline, if they get its signal from the connector alone.
fn branch(root: SourceSection<'_>, pipeline: &Pipeline, all: &[Pipeline]) -> Option<Branch> {
    let own = || pipeline.exporters.iter().filter(|name| !super::LOCAL.contains(&super::kind(name)));
    let mut others = all.iter().filter(|other| other.signal == pipeline.signal && other.name != pipeline.name);
    let is_shared = others.any(|other| own().any(|name| other.exporters.contains(name)));
    (pipeline.receivers.len() == 1 && !is_shared).then_some(())?;
    // No stage may change the field, because a destination sees it after all of them.
    Some(Branch { to: own().map(|name| position(root, "exporters", name)).collect::<Option<_>>()?, stage: 0 })
}
