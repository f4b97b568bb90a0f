//! The kinds of fault that are planted. Each says what it does to requests, and which nodes it is right to name.

use super::player::{node_of, service_name};
use super::system::{Edge, System, Target, between};
use api::NodeName;
use fastrand::Rng;

/// A fault is planted only on a step that is taken this often, so that it is more than a few requests.
const PER_SECOND_MIN: f64 = 0.5;

/// What a fault does from its onset on. Each effect is off by default.
#[derive(Clone, Debug, Default)]
pub(super) struct Effect {
    /// The share of the requests or calls to which the other effects apply.
    pub(super) share: f64,
    pub(super) extra_ms: f64,
    pub(super) fails: bool,
    /// The status with which a service responds instead of doing its work.
    pub(super) status: Option<u16>,
    /// The callee cannot be reached, and so has no span.
    pub(super) is_down: bool,
    /// The number of calls in place of one.
    pub(super) repeats: Option<u64>,
    pub(super) attempts: Option<u64>,
    pub(super) timeout_ms: Option<f64>,
    /// The time that a call spends outside the callee's span.
    pub(super) between_ms: f64,
    /// The service stands still for this long, wherever it is in a request.
    pub(super) stall_ms: f64,
    /// The consumer of a queue handles only this share of the published messages.
    pub(super) consumed_share: Option<f64>,
}

/// What an effect applies to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Site {
    /// The requests of a service, or only those of its first replica.
    Service { index: usize, only_first_replica: bool },
    /// The calls of one step.
    Step(Edge),
    /// The calls of one service to another, on all routes.
    Between(usize, usize),
    /// All calls to a database, queue or external API, or to any route of a service.
    CallsTo(Target),
}

#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) effects: Vec<(Site, Effect)>,
    /// The service of which a new version starts at the onset.
    pub(super) deployed: Option<usize>,
    /// The node to name. If there is none, the incident has to be reported without a cause.
    pub(super) origin: Option<NodeName>,
}

pub(super) type Kind = (&'static str, fn(&mut Rng, &System) -> Option<Fault>);

pub(super) fn any_edge(rng: &mut Rng, system: &System, is_wanted: impl Fn(&Edge) -> bool) -> Option<Edge> {
    let is_busy = |edge: &Edge| edge.per_s >= PER_SECOND_MIN && !system.step(*edge).is_optional;
    rng.choice(system.edges().into_iter().filter(|edge| is_busy(edge) && is_wanted(edge)).collect::<Vec<_>>())
}

/// Returns a step that calls a service, and that service.
pub(super) fn any_call(rng: &mut Rng, system: &System) -> Option<(Edge, usize)> {
    let edge = any_edge(rng, system, |edge| matches!(edge.target, Target::Service(..)))?;
    let Target::Service(callee, _) = edge.target else { return None };
    Some((edge, callee))
}

fn any_service(rng: &mut Rng, system: &System) -> usize {
    any_call(rng, system).filter(|_| rng.u8(..5) > 0).map_or(0, |(_, callee)| callee)
}

pub(super) fn always() -> Effect {
    Effect { share: 1.0, ..Effect::default() }
}

fn failing(rng: &mut Rng) -> Effect {
    Effect { share: between(rng, 0.2, 1.0), fails: true, ..always() }
}

fn slow(rng: &mut Rng) -> Effect {
    Effect { extra_ms: between(rng, 300.0, 2_000.0), ..always() }
}

pub(super) fn named(service: usize) -> Option<NodeName> {
    Some(NodeName { kind: api::NodeKind::Service, name: service_name(service) })
}

fn in_service(index: usize, effect: Effect) -> Fault {
    let effects = vec![(Site::Service { index, only_first_replica: false }, effect)];
    Fault { effects, deployed: None, origin: named(index) }
}

fn in_replica(rng: &mut Rng, system: &System, effect: Effect) -> Option<Fault> {
    let index = Some(any_service(rng, system)).filter(|index| system.services[*index].replicas > 1)?;
    Some(Fault {
        effects: vec![(Site::Service { index, only_first_replica: true }, effect)],
        ..in_service(index, always())
    })
}

fn in_calls_to(rng: &mut Rng, system: &System, is_wanted: fn(&Target) -> bool, effect: Effect) -> Option<Fault> {
    let target = any_edge(rng, system, |edge| is_wanted(&edge.target))?.target;
    Some(Fault { effects: vec![(Site::CallsTo(target), effect)], deployed: None, origin: Some(node_of(target)) })
}

fn is_database(target: &Target) -> bool {
    matches!(target, Target::Database(_))
}

fn is_external(target: &Target) -> bool {
    matches!(target, Target::External(_))
}

fn is_queue(target: &Target) -> bool {
    matches!(target, Target::Queue(_))
}

pub(super) const KINDS: [Kind; 19] = [
    ("a service fails", |rng, system| Some(in_service(any_service(rng, system), failing(rng)))),
    ("a service is slow", |rng, system| Some(in_service(any_service(rng, system), slow(rng)))),
    ("few requests are very slow", |rng, system| {
        let effect = Effect { share: between(rng, 0.1, 0.25), extra_ms: between(rng, 1_500.0, 5_000.0), ..always() };
        Some(in_service(any_service(rng, system), effect))
    }),
    ("one replica fails", |rng, system| in_replica(rng, system, Effect { fails: true, ..always() })),
    ("one replica is slow", |rng, system| {
        let effect = slow(rng);
        in_replica(rng, system, effect)
    }),
    ("a service is down", |rng, system| {
        in_calls_to(rng, system, |target| matches!(target, Target::Service(..)), Effect { is_down: true, ..always() })
    }),
    ("a deploy renames a route", |rng, system| {
        let (edge, callee) = any_call(rng, system)?;
        let effects = vec![(Site::Step(edge), Effect { status: Some(404), ..always() })];
        Some(Fault { effects, deployed: Some(callee), origin: named(callee) })
    }),
    ("a deploy repeats a statement", |rng, system| {
        let edge = any_edge(rng, system, |edge| is_database(&edge.target))?;
        let repeats = (between(rng, 300.0, 800.0) / system.step(edge).ms / system.step(edge).count.1 as f64) as u64;
        let effects = vec![(Site::Step(edge), Effect { repeats: Some(repeats), ..always() })];
        (repeats <= 150).then(|| Fault { effects, deployed: Some(edge.caller), origin: named(edge.caller) })
    }),
    ("a caller stalls", |rng, system| {
        let effect = Effect { share: between(rng, 0.4, 0.9), stall_ms: between(rng, 400.0, 1_000.0), ..always() };
        Some(in_service(any_call(rng, system)?.0.caller, effect))
    }),
    ("a slow service causes timeouts", |rng, system| {
        let (edge, callee) = any_call(rng, system)?;
        let mut fault = in_service(callee, Effect { extra_ms: between(rng, 2_500.0, 5_000.0), ..always() });
        fault.effects.push((Site::Between(edge.caller, callee), Effect { timeout_ms: Some(2_000.0), ..always() }));
        Some(fault)
    }),
    ("retries hide failures", |rng, system| {
        let (edge, callee) = any_call(rng, system)?;
        let mut fault = in_service(callee, Effect { share: between(rng, 0.3, 0.6), fails: true, ..always() });
        fault.effects.push((Site::Between(edge.caller, callee), Effect { attempts: Some(4), ..always() }));
        Some(fault)
    }),
    ("the network is slow", |rng, system| {
        let (edge, callee) = any_call(rng, system)?;
        let effect = Effect { between_ms: between(rng, 300.0, 1_500.0), ..always() };
        Some(Fault { effects: vec![(Site::Between(edge.caller, callee), effect)], deployed: None, origin: None })
    }),
    ("a database is slow", |rng, system| {
        let effect = slow(rng);
        in_calls_to(rng, system, is_database, effect)
    }),
    ("each of many statements is slower", |rng, system| {
        let edge = any_edge(rng, system, |edge| system.step(*edge).count.1 > 1)?;
        let effects = vec![(Site::Step(edge), Effect { extra_ms: between(rng, 60.0, 150.0), ..always() })];
        Some(Fault { effects, deployed: None, origin: Some(node_of(edge.target)) })
    }),
    ("a database fails", |rng, system| {
        let effect = failing(rng);
        in_calls_to(rng, system, is_database, effect)
    }),
    ("an external API is slow", |rng, system| {
        let effect = slow(rng);
        in_calls_to(rng, system, is_external, effect)
    }),
    ("an external API fails", |rng, system| {
        let effect = failing(rng);
        in_calls_to(rng, system, is_external, effect)
    }),
    ("publishing fails", |rng, system| {
        let effect = failing(rng);
        in_calls_to(rng, system, is_queue, effect)
    }),
    ("a consumer falls behind", |rng, system| {
        let effect = Effect { consumed_share: Some(between(rng, 0.3, 0.6)), ..always() };
        in_calls_to(rng, system, is_queue, effect)
    }),
];
