//! Finds where errors or a delay begin.
//!
//! Each service and each call has an excess: the failures, or the time, per second beyond the usual. Starting at every
//! service that has the symptom, the search follows the calls whose excess accounts for that of the caller. The symptom
//! begins at a service whose calls leave most of its excess unexplained, or at a callee that does not show the excess
//! of the calls to it: a database, a queue, or a service that is unreachable. Messages are not followed to their
//! consumers, since a producer does not wait for them.
//!
//! This compares rates and not single traces, so two incidents of a similar size can be mistaken for one if a service
//! tolerates the failures of a callee while it fails for a reason of its own.

use api::{Cause, NodeKind, NodeName, Symptom};
use model::sort::CompactSort;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A symptom begins at a service if its calls explain less than this share of its excess.
const OWN_BELOW: f64 = 0.5;
/// Calls that together explain less than this share of the excess are not followed.
const EXPLAINED_MIN: f64 = 0.25;
/// A call with less than this share of the excess of the caller's worst call is not followed.
const CALL_SHARE_MIN: f64 = 0.1;
/// A callee must show this share of the excess of the calls to it. Otherwise the fault lies between the two.
const CALLEE_SHARE_MIN: f64 = 0.5;
/// A sentence names at most this many affected services.
const NAMED_MAX: usize = 3;

/// A service as it shows one symptom.
#[derive(Default)]
pub(super) struct ServiceExcess<'a> {
    pub(super) excess: f64,
    /// The time since which the service is marked, or `None` if it is not.
    pub(super) since_ms: Option<u64>,
    /// The calls that the service waits for.
    pub(super) calls: Vec<CallExcess<'a>>,
}

pub(super) struct CallExcess<'a> {
    pub(super) callee: &'a NodeName,
    pub(super) excess: f64,
    pub(super) since_ms: Option<u64>,
}

pub(super) type ExcessByService<'a> = BTreeMap<&'a str, ServiceExcess<'a>>;

impl<'a> ServiceExcess<'a> {
    fn explained(&self) -> f64 {
        self.calls.iter().map(|call| call.excess).sum::<f64>() / self.excess.max(f64::MIN_POSITIVE)
    }

    fn followed(&self) -> impl Iterator<Item = &CallExcess<'a>> {
        let worst = self.calls.iter().map(|call| call.excess).fold(0.0, f64::max);
        let is_explained = self.explained() >= EXPLAINED_MIN;
        self.calls.iter().filter(move |call| is_explained && call.excess >= CALL_SHARE_MIN * worst)
    }
}

/// The services that the search has reached.
#[derive(Default)]
struct Search<'a> {
    /// For each service, the callers that pass its symptom on.
    callers: BTreeMap<&'a str, Vec<&'a str>>,
    /// For each callee that does not show the symptom itself, the callers that see it.
    ends: BTreeMap<&'a NodeName, Vec<(&'a str, &'a CallExcess<'a>)>>,
}

impl<'a> Search<'a> {
    fn run(services: &'a ExcessByService<'a>) -> Search<'a> {
        let mut search = Search::default();
        let marked = services.iter().filter(|(_, service)| service.since_ms.is_some());
        let mut pending: Vec<&str> = marked.map(|(name, _)| *name).collect();
        search.callers.extend(pending.iter().map(|name| (*name, Vec::new())));
        while let Some(caller) = pending.pop() {
            for call in services[caller].followed() {
                let name = &*call.callee.name;
                let callee = services.get(name).filter(|_| call.callee.kind == NodeKind::Service);
                if callee.is_some_and(|callee| callee.excess >= CALLEE_SHARE_MIN * call.excess) {
                    pending.extend((!search.callers.contains_key(name)).then_some(name));
                    search.callers.entry(name).or_default().push(caller);
                } else {
                    search.ends.entry(call.callee).or_default().push((caller, call));
                }
            }
        }
        search
    }

    /// Returns `first` and all their direct and indirect callers, nearest first.
    fn upstream(&self, first: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
        let mut pending = VecDeque::from_iter(first);
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        while let Some(name) = pending.pop_front() {
            if seen.insert(name) {
                found.push(name);
                pending.extend(&self.callers[name]);
            }
        }
        found
    }
}

/// Returns the causes of one symptom, those that affect the most services first.
pub(super) fn find(symptom: Symptom, services: &ExcessByService<'_>) -> Vec<Cause> {
    let search = Search::run(services);
    let mut origins: Vec<&str> = search.callers.keys().copied().collect();
    origins.retain(|name| services[name].explained() < OWN_BELOW);
    let callers_of_ends = search.ends.values().flatten().map(|(caller, _)| *caller);
    let mut settled = BTreeSet::from_iter(search.upstream(origins.iter().copied().chain(callers_of_ends)));
    // In a cycle every member explains another. The one with the most excess of its own stands for all of them.
    let mut rest: Vec<&str> = search.callers.keys().copied().filter(|name| !settled.contains(name)).collect();
    let own_excess = |name: &str| services[name].excess * (1.0 - services[name].explained());
    let reach: BTreeMap<&str, usize> = rest.iter().map(|name| (*name, search.upstream([*name]).len())).collect();
    rest.compact_sort_by(|a, b| reach[b].cmp(&reach[a]).then(own_excess(b).total_cmp(&own_excess(a))));
    for name in rest {
        if !settled.contains(name) {
            origins.push(name);
            settled.extend(search.upstream([name]));
        }
    }

    let cause = |origin: NodeName, service: &str, upstream: &[&str], since_ms: Option<u64>| {
        let mut affected: Vec<String> = upstream.iter().rev().map(|name| (*name).to_owned()).collect();
        affected.retain(|name| services[&**name].since_ms.is_some());
        let since_ms = since_ms.or_else(|| upstream.iter().filter_map(|name| services[name].since_ms).min());
        let is_own = origin.kind == NodeKind::Service && origin.name == service;
        let text = sentence(symptom, &origin, is_own, &affected);
        Cause { symptom, origin, service: service.to_owned(), affected, since_ms, text }
    };
    let mut causes = Vec::new();
    for name in &origins {
        let origin = NodeName { kind: NodeKind::Service, name: (*name).to_owned() };
        causes.push(cause(origin, name, &search.upstream([*name])[1..], services[name].since_ms));
    }
    for (callee, calls) in &search.ends {
        let Some((worst, _)) = calls.iter().max_by(|a, b| a.1.excess.total_cmp(&b.1.excess)) else { continue };
        let since_ms = calls.iter().filter_map(|(_, call)| call.since_ms).min();
        causes.push(cause((*callee).clone(), worst, &search.upstream(calls.iter().map(|call| call.0)), since_ms));
    }
    causes.compact_sort_by_key(|cause| std::cmp::Reverse(cause.affected.len()));
    causes
}

fn sentence(symptom: Symptom, origin: &NodeName, is_own: bool, affected: &[String]) -> String {
    let name = &origin.name;
    let (subject, is_plural) = match affected {
        [] => (name.clone(), false),
        [only] => (only.clone(), false),
        [first @ .., last] if affected.len() <= NAMED_MAX => (format!("{} and {last}", first.join(", ")), true),
        _ => (format!("{} and {} other services", affected[..2].join(", "), affected.len() - 2), true),
    };
    let (singular, plural, noun, [does, both_do]) = match symptom {
        Symptom::Errors => ("fails", "fail", "errors begin", ["does", "do"]),
        Symptom::Delay => ("is slower", "are slower", "delay begins", ["is", "are"]),
    };
    let reason = match origin.kind {
        _ if affected.is_empty() => format!(", and the {noun} there"),
        _ if is_own => format!(" because {name} {does}"),
        NodeKind::Database => format!(" because calls to the database {name} {both_do}"),
        NodeKind::Queue => format!(" because calls to the queue {name} {both_do}"),
        NodeKind::Service | NodeKind::External => format!(" because calls to {name} {both_do}"),
    };
    format!("{subject} {}{reason}", if is_plural { plural } else { singular })
}
