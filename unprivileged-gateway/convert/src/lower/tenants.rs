//! Turns the choices of tenants into the `tenant` of destinations.
//!
//! The old programs chose a tenant in the middle of a pipeline, and the last choice prevailed. A destination decides by
//! what is stored. If the choices can be written as its `rules` and `from`, they are. Otherwise each choice stores its
//! result under a name of its own, at its old position in `process`, and `from` lists those names, the last one first.

use super::document::conditions;
use crate::conversion::{Conversion, SourceSection};
use crate::features::steps::put;
use crate::features::tenants::{FIX, SENDER, setting, single_tenant, stored_name};
use crate::graph::{
    Action, Choice, DestinationKind, Flow, Graph, Role, Signal, SourceKind, TenantValue, Test, Tests, merged, narrowed,
};
use crate::source::Position;
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The maximum number of choices that are written as rules of each destination.
const RULES_MAX: usize = 1_000;

/// The choices of one destination: conditions with their tenants, where `None` is the default, and the fields.
type Plan = (Vec<(Tests, Option<Text>)>, Vec<String>);

/// Sets the `tenant` of the destinations that follow a choice.
pub(super) fn resolve(conversion: &mut Conversion, flows: &[Flow]) {
    let all = conversion.graph.destinations.all().iter().enumerate();
    let of_loki = all.filter(|(_, to)| to.id.kind == DestinationKind::Loki);
    let (indexes, positions): (Vec<usize>, Vec<Position>) = of_loki.map(|(index, to)| (index, to.at)).unzip();
    for (index, plan) in indexes.into_iter().zip(plans(conversion, flows, &positions)) {
        apply(conversion, index, plan);
    }
    let graph = &mut conversion.graph;
    if graph.sources.has(SourceKind::Push) && !graph.tenants.reads_sender {
        graph.sources.entry(SourceKind::Push).keys().remove("tenant_header");
    }
}

/// Returns the plan of the destination at each position.
fn plans(conversion: &mut Conversion, flows: &[Flow], positions: &[Position]) -> Vec<Plan> {
    let choices = std::mem::take(&mut conversion.graph.tenants.choices);
    let graph = &conversion.graph;
    if choices.len() <= RULES_MAX && choices.iter().all(|choice| !is_changed_later(graph, choice)) {
        let direct = positions.iter().map(|to| direct_plan(&choices, flows, *to, &graph.tenants.of_senders));
        if let Some(plans) = direct.collect() {
            return plans;
        }
    }
    let names = store(conversion, &choices);
    let leads_to = |choice: &Choice, to: Position| choice.routes.iter().flatten().any(|route| route.1 == to);
    let fields = |to| names.iter().filter(move |(choice, _)| leads_to(choice, to)).map(|(_, name)| name.clone());
    positions.iter().map(|to| (Vec::new(), fields(*to).collect())).collect()
}

/// Sets the `tenant` of the destination at `index`.
fn apply(conversion: &mut Conversion, index: usize, plan: Plan) {
    let (mut rules, mut from) = plan;
    let destination = &conversion.graph.destinations.all()[index];
    let mut reads_sender = conversion.graph.tenants.of_senders.iter().any(|route| route.1 == destination.at);
    if rules.is_empty() && from.is_empty() && !reads_sender {
        return;
    }
    let part = SourceSection { id: &destination.id.to_string(), at: destination.at, body: &Body::default() };
    let mut default = destination.section.keys.get("tenant").cloned();
    if let Some((_, name)) = rules.pop_if(|(tests, _)| tests.is_empty()) {
        default = name.map(Yaml::Text).or(default);
        from = Vec::new();
        reads_sender = false;
    }
    from.extend(reads_sender.then(|| SENDER.to_owned()));
    let default = default.unwrap_or_else(|| single_tenant(conversion, part));
    let rule = |(tests, name): (Tests, Option<Text>)| {
        let mut rule = Map::default();
        rule.put("where", conditions(&merged(&tests).unwrap_or_default()));
        rule.put("name", name.map_or_else(|| default.clone(), Yaml::Text));
        Yaml::Map(rule)
    };
    let tenant = setting(rules.into_iter().map(rule).collect(), from, default.clone());
    conversion.graph.destinations.all_mut()[index].keys().put("tenant", tenant);
    conversion.graph.tenants.reads_sender |= reads_sender;
}

/// Returns whether a later stage may change something that a choice has read.
fn is_changed_later(graph: &Graph, choice: &Choice) -> bool {
    let read = match &choice.value {
        TenantValue::Name(_) => None,
        TenantValue::Label(name) => Some(name),
        TenantValue::Stored(_) => return false,
    };
    let mut names = choice.chosen.iter().map(|test| &test.field).chain(read);
    names.any(|name| graph.steps.all()[choice.stage..].iter().any(|step| step.action.may_change(name)))
}

/// Returns the name by which a destination refers to a label.
fn field(label: &str) -> String {
    if ["source", "name", SENDER].contains(&label) { format!("attribute.{label}") } else { label.to_owned() }
}

/// Returns the rules and the field that give each flow its old tenants, if there are such.
fn direct_plan(
    choices: &[Choice],
    flows: &[Flow],
    to: Position,
    of_senders: &BTreeSet<(Position, Position)>,
) -> Option<Plan> {
    let flows: Vec<&Flow> = flows.iter().filter(|flow| flow.signal == Signal::Logs && flow.to.contains(&to)).collect();
    let mut from: Option<(String, bool)> = None;
    let mut of_flows = Vec::new();
    for flow in &flows {
        let mut rules = Vec::new();
        let mut reads = None;
        let applies = |choice: &&Choice| choice.routes.as_ref().is_some_and(|routes| routes.contains(&(flow.at, to)));
        for choice in choices.iter().rev().filter(applies) {
            match &choice.value {
                TenantValue::Name(name) => {
                    let tests = choice.chosen.iter().map(|test| Test { field: field(&test.field), ..test.clone() });
                    rules.push((tests.chain(reads.clone()).collect::<Tests>(), Some(name.clone())));
                    if choice.chosen.is_empty() {
                        break;
                    }
                }
                TenantValue::Label(_) if !choice.chosen.is_empty() => return None,
                TenantValue::Label(name) | TenantValue::Stored(name) => {
                    let own = (field(name), matches!(choice.value, TenantValue::Label(_)));
                    (reads.is_none() && *from.get_or_insert(own.clone()) == own).then_some(())?;
                    // An earlier choice prevails where the field is empty.
                    reads = Some(Test::new(own.0, ""));
                }
            }
        }
        of_flows.push((*flow, rules, reads.is_some()));
    }
    let mut groups: Vec<(Vec<&Flow>, Vec<_>)> = Vec::new();
    for (flow, mut rules, reads) in of_flows {
        // The records of a flow that did not read the label may have it all the same.
        if matches!(from, Some((_, true))) && !reads && rules.last().is_none_or(|(tests, _)| !tests.is_empty()) {
            (!of_senders.contains(&(flow.at, to))).then_some(())?;
            rules.push((Tests::new(), None));
        }
        match groups.iter_mut().find(|(_, other)| *other == rules) {
            Some((flows, _)) => flows.push(flow),
            None => groups.push((vec![flow], rules)),
        }
    }
    let mut all = Vec::new();
    for (own, rules) in groups.iter().filter(|(_, rules)| !rules.is_empty()) {
        let others: Vec<&&Flow> =
            flows.iter().filter(|flow| !own.iter().any(|one| std::ptr::eq(*one, **flow))).collect();
        let (shared, alone): (Vec<&Flow>, Vec<&Flow>) =
            own.iter().partition(|flow| others.iter().any(|other| other.names == flow.names));
        let mut scopes = Vec::new();
        scopes.extend(
            (!alone.is_empty()).then(|| Vec::from_iter((!others.is_empty()).then(|| Flow::source_test(&alone)))),
        );
        for flow in shared {
            others.iter().all(|other| flow.is_apart(other)).then_some(())?;
            scopes.push([vec![Flow::source_test(&[flow])], flow.mark.clone()?].concat());
        }
        for scope in scopes {
            all.extend(rules.iter().map(|(tests, name)| ([scope.clone(), tests.clone()].concat(), name.clone())));
        }
    }
    all.iter().all(|(tests, _)| merged(tests).is_some()).then(|| (all, from.into_iter().map(|f| f.0).collect()))
}

/// Inserts the stages that store the tenants. Returns each choice with its field, the last one first.
fn store<'c>(conversion: &mut Conversion, choices: &'c [Choice]) -> Vec<(&'c Choice, String)> {
    let mut names = Vec::new();
    for choice in choices.iter().rev() {
        let part = SourceSection { id: &choice.id, at: choice.at, body: &Body::default() };
        let (name, action) = match (&choice.value, &choice.scope) {
            (TenantValue::Stored(name), _) => {
                names.push((choice, name.clone()));
                continue;
            }
            (_, Err(why)) => {
                conversion.lost(part, part.at, format!("its tenant is not set: {why}"), FIX);
                continue;
            }
            (TenantValue::Name(text), _) => {
                let name = stored_name(conversion, part);
                (name.clone(), Action::Set(name, text.clone()))
            }
            (TenantValue::Label(label), _) => {
                let name = stored_name(conversion, part);
                (name.clone(), Action::copy(label, &Role::Metadata(name)))
            }
        };
        let tests = narrowed(choice.scope.clone().unwrap_or_default(), choice.chosen.clone());
        let is_written = put(conversion, part, "tenant", Signal::Logs, &tests, &action);
        let steps = &mut conversion.graph.steps;
        if is_written {
            steps.move_last_to(choice.stage);
        }
        if !is_written || steps.all()[choice.stage + 1..].iter().any(|step| step.action.may_change(&name)) {
            conversion.lost(part, part.at, format!("its tenant cannot be kept in `{name}` until the last stage"), FIX);
        }
        names.push((choice, name));
    }
    names
}
