//! Describes an incident by its origin, its sentence, its times, the requests that it has hit, and example traces.

use super::super::Snapshot;
use super::super::evidence::Outline;
use super::super::suspects::Suspect;
use super::super::times::Times;
use super::compare::{Change, Place};
use super::tree::{Tree, service_node};
use super::{Examined, Proof, TRACES_MIN, overlaps, pauses, text};
use api::{Cause, NodeName, RouteName, Symptom};
use expression::query::field_term;
use model::sort::CompactSort;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// An incident that no difference confirms needs this many bad requests, and this multiple of their usual rate.
const UNEXPLAINED_MIN: u64 = 20;
const UNEXPLAINED_FROM: f64 = 10.0;

/// An incident with the suspect that has its times.
pub(super) struct Stated {
    pub(super) cause: Cause,
    /// Whether it can be laid at its origin.
    pub(super) is_located: bool,
    pub(super) leading: Suspect,
}

/// Describes a proven difference, once for each time in which it has shown.
pub(super) fn causes(snapshot: &Snapshot<'_>, proof: &Proof<'_, '_>) -> Vec<Stated> {
    // The calls to one callee may be those of several services.
    let services: BTreeSet<&str> = proof.findings.iter().map(|finding| &*finding.place.service).collect();
    let only_service = services.first().copied().filter(|_| services.len() == 1).unwrap_or_default();
    let shown: Vec<&Outline> = proof.findings.iter().map(|finding| finding.span).collect();

    let (extents, leading) = extents(snapshot, &proof.suspects, only_service, Some(&shown)).unwrap_or_default();
    extents.into_iter().filter_map(|extent| cause(snapshot, proof, extent, &leading)).collect()
}

fn cause(snapshot: &Snapshot<'_>, proof: &Proof<'_, '_>, extent: Cause, leading: &Suspect) -> Option<Stated> {
    let Place { service, change } = &proof.findings.first()?.place;
    let suspects = || proof.suspects.iter().map(|(one, _)| one.suspect);
    let (symptom, since_ms) = (extent.symptom, extent.since_ms?);
    let deploy_of = |name: &str| {
        let deploy = snapshot.service(name)?.deploy_at(since_ms)?;
        // A version that was rolled back has no part in the bad traces. A service that is down has none either.
        let versions = proof.suspects.iter().flat_map(|(one, _)| &one.versions).filter(|(service, _)| *service == name);
        let versions: Vec<&str> = versions.map(|(_, version)| *version).collect();
        (versions.is_empty() || versions.contains(&&*deploy.version)).then(|| (name.to_owned(), deploy))
    };

    let (origin, deploy) = match change {
        // A status of 4xx begins with the side that has changed, and otherwise with the one that responds.
        Change::Status(callee, _) => match (deploy_of(&callee.name), deploy_of(service)) {
            (None, Some(deploy)) => (service_node(service), Some(deploy)),
            (deploy, _) => (callee.clone(), deploy),
        },
        Change::CallsFail(node) | Change::CallTime(node) | Change::Wait(node) => {
            (node.clone(), deploy_of(&node.name).or_else(|| deploy_of(service)))
        }
        _ => (service_node(service), deploy_of(service)),
    };
    let (affected, routes) = affected(snapshot, symptom, &origin, proof);

    let only_route = match &suspects().collect::<Vec<_>>()[..] {
        [only] if affected.is_empty() && snapshot.service(service).is_some_and(|it| it.routes.len() > 1) => &only.route,
        _ => "",
    };
    let mut sentence = text::sentence(symptom, &origin, &proof.findings, only_route, &affected);
    sentence.extend(deploy.iter().map(|(name, deploy)| format!(", after the deploy of {name} {}", deploy.version)));
    let normal: Vec<&Tree<'_>> = proof.suspects.iter().flat_map(|(one, _)| &one.normal).collect();

    // Without exact times, a delay is known only to the period, which may begin before the deploy.
    let is_rough = symptom == Symptom::Delay && exact_times(snapshot, leading).is_none() && !leading.is_selected();
    let cause = Cause {
        origin,
        service: service.clone(),
        affected: affected.into_iter().map(str::to_owned).collect(),
        routes,
        since_ms: Some(deploy.iter().filter(|_| is_rough).fold(since_ms, |ms, it| ms.max(it.1.at_ms))),
        wait_ms: matches!(change, Change::Wait(_)).then(|| text::figures(&proof.findings).0 / 1e6),
        version: deploy.map(|(_, deploy)| deploy.version),
        differences: text::differences(symptom, &proof.findings, &normal),
        text: sentence,
        ..extent
    };
    let is_located = !matches!(change, Change::TimeBetween(_) | Change::CallsLost(_));
    Some(Stated { cause, is_located, leading: leading.clone() })
}

/// Returns the marked services on the way to a difference, the most distant caller first, and the routes on that way.
fn affected<'a>(
    snapshot: &Snapshot<'_>,
    symptom: Symptom,
    origin: &NodeName,
    proof: &Proof<'_, 'a>,
) -> (Vec<&'a str>, Vec<RouteName>) {
    let mut distances: BTreeMap<&str, usize> = BTreeMap::new();
    let mut routes = BTreeSet::new();
    for (distance, request) in proof.findings.iter().flat_map(|finding| finding.path.iter().rev().enumerate()) {
        let known = distances.entry(&request.service).or_default();
        *known = distance.max(*known);
        routes.extend(request.route.clone().map(|route| RouteName { service: request.service.clone(), route }));
    }

    let is_selected = proof.suspects.iter().any(|(one, _)| one.suspect.is_selected());
    let is_marked = |name: &str| is_selected || snapshot.service(name).is_some_and(|it| it.since_ms(symptom).is_some());
    let mut affected: Vec<&str> = distances.keys().copied().collect();
    affected.retain(|name| service_node(name) != *origin && is_marked(name));
    affected.compact_sort_by_key(|name| Reverse(distances[name]));
    (affected, routes.into_iter().collect())
}

fn exact_times<'a>(snapshot: &Snapshot<'a>, suspect: &Suspect) -> Option<&'a Times> {
    snapshot.times.iter().find(|(search, _)| search.suspect.key() == suspect.key()).map(|(_, times)| times)
}

/// Returns the times, the number of requests and the examples of each part of an incident that has a share of each
/// suspect. `shown` has the spans that show its difference, if it has one. Also returns the suspect that has those
/// times, which is one of `service` if possible, since its callers have other incidents too.
fn extents(
    snapshot: &Snapshot<'_>,
    suspects: &[(&Examined<'_>, f64)],
    service: &str,
    shown: Option<&[&Outline]>,
) -> Option<(Vec<Cause>, Suspect)> {
    // A request passes several services, so it is counted in the one that has the most.
    let mut requests: BTreeMap<&str, f64> = BTreeMap::new();
    for (one, share) in suspects {
        *requests.entry(&one.suspect.service).or_default() += share * one.suspect.requests as f64;
    }
    // The failures of the service with the difference are known better than their share of its callers' failures.
    let own =
        requests.get(service).copied().filter(|_| suspects.iter().all(|it| it.0.suspect.symptom == Symptom::Errors));
    let requests = own.unwrap_or_else(|| requests.into_values().fold(0.0, f64::max));
    let examined: BTreeSet<&str> = suspects.iter().flat_map(|(one, _)| one.bad).map(|it| &*it.trace_id).collect();

    let rank = |(one, share): &&(&Examined<'_>, f64)| {
        (one.suspect.service == service, (share * one.suspect.requests as f64) as u64)
    };
    let largest = suspects.iter().max_by_key(rank)?.0;
    // The mark of another route may span several marks of this one.
    let of_route = || suspects.iter().map(|(one, _)| one).filter(|one| one.suspect.has_same_requests(largest.suspect));
    let leading = of_route().map(|one| one.suspect.clone()).reduce(Suspect::followed_by)?;
    let bad: Vec<&Outline> = of_route().flat_map(|one| one.bad).collect();

    let Suspect { symptom, since_ms, ended_ms, .. } = leading;
    let of_periods = Times { since_ms, ended_ms, requests: None, pauses: leading.gaps.clone() };
    let times = exact_times(snapshot, &leading).unwrap_or(&of_periods);
    // The figures may cover only a part of the incident.
    let scale = times.requests.map_or(1.0, |all| all as f64 / leading.requests.max(1) as f64);
    let traces: BTreeSet<&str> = shown.unwrap_or_default().iter().map(|span| &*span.trace_id).collect();
    let shown = shown.unwrap_or(&bad);

    let whole = Cause {
        symptom,
        since_ms: Some(times.since_ms),
        until_ms: times.ended_ms,
        requests: (scale * requests).round() as u64,
        traces: traces.len() as u64,
        examined: examined.len() as u64,
        example: shown.first().map(|span| span.reference()).unwrap_or_default(),
        normal_example: largest.normal.first().map(|tree| tree.root.span.reference()),
        search: format!("{} {}", field_term("service", &leading.service), leading.search(true)),
        ..Cause::default()
    };
    Some((pauses::divide(whole, &leading, times, &bad, shown), leading))
}

/// Returns one incident for each time and symptom of the suspects that no difference explains. They must be in the
/// order of their starts.
pub(super) fn without_difference<'a>(snapshot: &Snapshot<'_>, suspects: &[&Examined<'a>]) -> Vec<Stated> {
    let is_clear = |it: &Suspect| it.requests >= UNEXPLAINED_MIN && it.bad_per_s >= UNEXPLAINED_FROM * it.usual_per_s;
    let mut groups: Vec<Vec<(&Examined<'a>, f64)>> = Vec::new();
    for one in suspects.iter().filter(|one| is_clear(one.suspect)) {
        let is_same = |group: &&mut Vec<(&Examined<'a>, f64)>| {
            group[0].0.suspect.symptom == one.suspect.symptom && overlaps(group, one.suspect)
        };
        match groups.iter_mut().find(is_same) {
            Some(group) => group.push((one, 1.0)),
            None => groups.push(vec![(one, 1.0)]),
        }
    }

    let stated = |group: Vec<(&Examined<'a>, f64)>| {
        let (extents, leading) = extents(snapshot, &group, "", None).unwrap_or_default();
        let services: BTreeSet<&str> = group.iter().map(|(one, _)| &*one.suspect.service).collect();
        let route = |(one, _): &(&Examined<'_>, f64)| RouteName {
            service: one.suspect.service.clone(),
            route: one.suspect.route.clone(),
        };
        let cause = |extent: Cause| Cause {
            origin: service_node(&leading.service),
            service: leading.service.clone(),
            text: text::without_difference(
                leading.symptom,
                extent.examined >= TRACES_MIN as u64,
                &services.iter().copied().collect::<Vec<_>>(),
            ),
            affected: services.iter().copied().map(str::to_owned).collect(),
            routes: group.iter().map(route).filter(|it| !it.route.is_empty()).collect(),
            ..extent
        };
        let stated = |extent| Stated { cause: cause(extent), is_located: false, leading: leading.clone() };
        extents.into_iter().map(stated).collect::<Vec<_>>()
    };
    groups.into_iter().flat_map(stated).collect()
}
