//! Further kinds of fault, written without knowledge of the search for causes, as a held-out set.

use super::faults::{Effect, Fault, Kind, Site, always, any_call, any_edge, named};
use super::player::node_of;
use super::system::{Edge, System, Target, between};

/// A step that is taken this often shows whether its target works.
const COMPARED_PER_SECOND_MIN: f64 = 0.3;

/// Returns the system with only the calls on which a user's response depends. Steps keep their indices.
fn user_facing(system: &System) -> System {
    let mut system = system.clone();
    for step in system.services.iter_mut().flat_map(|it| &mut it.routes).flat_map(|it| &mut it.steps) {
        if step.is_optional || matches!(step.target, Target::Queue(_)) {
            step.probability = 0.0;
        }
    }
    system
}

fn has_same_node(a: &Edge, b: &Edge) -> bool {
    node_of(a.target) == node_of(b.target)
}

/// Whether another service calls the same node, and the caller also calls another node.
fn is_comparable(system: &System, edge: &Edge) -> bool {
    let busy: Vec<Edge> = system.edges().into_iter().filter(|it| it.per_s >= COMPARED_PER_SECOND_MIN).collect();
    let has_other_caller = busy.iter().any(|it| it.caller != edge.caller && has_same_node(it, edge));
    let has_other_callee = busy.iter().any(|it| it.caller == edge.caller && !has_same_node(it, edge));
    has_other_caller && has_other_callee
}

/// Returns the median time of the called route's own work, if the step calls a service.
fn callee_ms(system: &System, edge: &Edge) -> Option<f64> {
    let Target::Service(callee, route) = edge.target else { return None };
    Some(system.services[callee].routes[route].ms)
}

pub(super) const SET_ASIDE: [Kind; 5] = [
    // The provider lowers a quota. Its callers are unchanged, and fail on the status 429.
    ("an external API limits the rate", |rng, system| {
        let target = any_edge(rng, &user_facing(system), |edge| matches!(edge.target, Target::External(_)))?.target;
        let effect = Effect { share: between(rng, 0.4, 0.9), status: Some(429), ..always() };
        Some(Fault { effects: vec![(Site::CallsTo(target), effect)], deployed: None, origin: Some(node_of(target)) })
    }),
    // Seconds are read as milliseconds. The callee succeeds as fast as before, but the caller has stopped waiting.
    ("a deploy sets a timeout too low", |rng, system| {
        let edge = any_edge(rng, &user_facing(system), |edge| callee_ms(system, edge).is_some_and(|ms| ms >= 4.0))?;
        let Target::Service(callee, _) = edge.target else { return None };
        let timeout_ms = (callee_ms(system, &edge)? * between(rng, 0.6, 1.0)).floor();
        let effects = vec![(Site::Between(edge.caller, callee), Effect { timeout_ms: Some(timeout_ms), ..always() })];
        Some(Fault { effects, deployed: Some(edge.caller), origin: named(edge.caller) })
    }),
    // The new version no longer batches its calls. Their number makes the unchanged callee slow for all its callers.
    ("a deploy overloads a callee", |rng, system| {
        let (edge, callee) = any_call(rng, &user_facing(system))?;
        let total_per_s: f64 = system.edges().iter().filter(|it| has_same_node(it, &edge)).map(|it| it.per_s).sum();
        // The load has to grow several times to explain the delay.
        if edge.per_s < total_per_s / 3.0 {
            return None;
        }
        let repeated = Effect { repeats: Some(rng.u64(6..=10)), ..always() };
        let overloaded = Effect { extra_ms: between(rng, 80.0, 250.0), ..always() };
        let in_callee = Site::Service { index: callee, only_first_replica: false };
        let effects = vec![(Site::Step(edge), repeated), (in_callee, overloaded)];
        Some(Fault { effects, deployed: Some(edge.caller), origin: named(edge.caller) })
    }),
    // Leaked connections use up the local ports. Some calls to every node fail at once, but only for this service.
    ("a service runs out of ports", |rng, system| {
        let caller = any_edge(rng, &user_facing(system), |edge| is_comparable(system, edge))?.caller;
        let effect = Effect { share: between(rng, 0.2, 0.35), is_down: true, ..always() };
        let outgoing = system.edges().into_iter().filter(|edge| edge.caller == caller);
        let effects = outgoing.map(|edge| (Site::Step(edge), effect.clone())).collect();
        Some(Fault { effects, deployed: None, origin: named(caller) })
    }),
    // Calls on a broken path never arrive, and time out. Both services still work with all other nodes.
    ("the network drops connections", |rng, system| {
        let is_wanted = |edge: &Edge| matches!(edge.target, Target::Service(..)) && is_comparable(system, edge);
        let edge = any_edge(rng, &user_facing(system), is_wanted)?;
        let Target::Service(callee, _) = edge.target else { return None };
        let (share, timeout_ms) = (between(rng, 0.3, 0.6), Some(between(rng, 1_000.0, 3_000.0)));
        let effect = Effect { share, is_down: true, between_ms: 60_000.0, timeout_ms, ..always() };
        Some(Fault { effects: vec![(Site::Between(edge.caller, callee), effect)], deployed: None, origin: None })
    }),
];
