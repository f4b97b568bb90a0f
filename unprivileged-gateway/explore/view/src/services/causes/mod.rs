//! Finds where errors or a delay begin, by comparing the failed or slow traces of a route with its normal ones.
//!
//! [`compare`] finds the differences of each bad trace. A difference is stated if it explains the larger part of enough
//! traces, and more of them than the usual failures would. It is a cause if it can be laid at one node. Time between
//! two services cannot, so it is only reported, as is an incident that nothing explains. `make incidents` scores the
//! method.

mod compare;
mod figures;
mod text;
mod tree;
mod usual;

use super::Snapshot;
use super::evidence::{Evidence, Outline, Requests, SETTLED_MS};
use super::periods::MINUTE_MS;
use super::suspects::Suspect;
use super::times::{TimeSearch, Times};
use crate::span::shown_id;
use api::{Cause, NodeName, RouteName, SpanReference, Symptom};
use compare::{Change, Comparison, Finding, Place};
use expression::query::field_term;
use model::sort::CompactSort;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tree::Tree;
pub(super) use tree::service_node;

/// A difference counts for a trace if it explains this share of it, which two equal faults both do.
const EXPLAINED_MIN: f64 = 0.4;
/// A difference needs this many traces, and this share of the examined ones beyond the share of the usual ones.
const TRACES_MIN: usize = 3;
const SHARE_MIN: f64 = 0.25;
/// A delay with less than this share of the requests of another one, at its time and on its routes, is a side effect.
const SIDE_EFFECT_BELOW: f64 = 0.15;
/// An incident that no difference confirms needs this many bad requests, and this multiple of their usual rate.
const UNEXPLAINED_MIN: u64 = 20;
const UNEXPLAINED_FROM: f64 = 10.0;
/// A place of a service takes part in a stall if it explains this share of at least two traces.
const STALLED_SHARE_MIN: f64 = 0.25;
/// A stall is about as long wherever it falls, so a place must lose this share of the time that the largest one does.
const STALLED_LENGTH_MIN: f64 = 0.3;
/// A busy machine makes all its processes stall for shorter times.
const STALL_NS_MIN: f64 = 200e6;
/// A caller that loses this multiple of the time that a service below it loses may have made that service slower.
const BURST_FROM: f64 = 3.0;
/// Selected spans are slow from this multiple of the normal duration on.
const SELECTED_SLOW_FROM: f64 = 1.5;

/// The incidents, beginning with those that have hit the most requests.
#[derive(Default)]
pub(super) struct Incidents {
    pub(super) causes: Vec<Cause>,
    /// The incidents without a cause. Their origin is the service that has the symptom.
    pub(super) unexplained: Vec<Cause>,
    pub(super) time_searches: Vec<TimeSearch>,
}

/// The differences of each bad trace of one suspect.
struct Examined<'a> {
    suspect: &'a Suspect,
    bad: &'a [Outline],
    normal: Vec<Tree<'a>>,
    /// The services in the bad traces, each with a version that it has there.
    versions: BTreeSet<(&'a str, &'a str)>,
    findings: Vec<Vec<Finding<'a>>>,
}

/// The findings that show one difference, and the suspects that it explains, each with the share of its traces.
#[derive(Default)]
struct Proof<'e, 'a> {
    findings: Vec<&'e Finding<'a>>,
    suspects: Vec<(&'e Examined<'a>, f64)>,
}

/// An incident with the suspect that has its times.
struct Stated<'a> {
    cause: Cause,
    /// Whether it can be laid at its origin.
    is_located: bool,
    leading: &'a Suspect,
}

pub(super) fn find(snapshot: &Snapshot<'_>, evidence: &Evidence) -> Incidents {
    let mut examined = examine(snapshot, evidence);
    merge_stalls(&mut examined);
    examined.compact_sort_by_key(|one| one.suspect.since_ms);

    // A difference that comes back after a pause is another incident.
    let mut proofs: BTreeMap<(Symptom, Place), Vec<Proof<'_, '_>>> = BTreeMap::new();
    for one in &examined {
        for (key, findings) in proven(snapshot, one) {
            let earlier = proofs.entry((one.suspect.symptom, key)).or_default();
            let mut proof = earlier.pop_if(|it| overlaps(&it.suspects, one.suspect)).unwrap_or_default();
            proof.suspects.push((one, findings.len() as f64 / one.bad.len() as f64));
            proof.findings.extend(findings);
            earlier.push(proof);
        }
    }

    let proofs: Vec<&Proof<'_, '_>> = proofs.values().flatten().collect();
    let own = proofs.iter().filter(|proof| !proofs.iter().any(|it| overloads(it, proof) || bursts(it, proof)));
    let mut stated: Vec<Stated<'_>> = own.filter_map(|proof| cause(snapshot, proof)).collect();

    // Timeouts make requests slow and failed, and the traces may explain only one of the two.
    let is_explained = |one: &&Examined<'_>| {
        let mut at_once = proofs.iter().filter(|proof| overlaps(&proof.suspects, one.suspect));
        at_once.any(|proof| proof.findings.iter().flat_map(|it| &it.path).any(|it| it.service == one.suspect.service))
    };
    let rest: Vec<_> = examined.iter().filter(|one| one.suspect.queue.is_none() && !is_explained(one)).collect();
    stated.extend(without_difference(snapshot, &rest));

    stated.compact_sort_by_key(|it| {
        (!it.is_located, it.cause.symptom, Reverse((it.cause.requests, it.cause.affected.len())))
    });
    let causes: Vec<Cause> = stated.iter().filter(|it| it.is_located).map(|it| it.cause.clone()).collect();
    stated.retain(|it| !causes.iter().any(|larger| is_side_effect(&it.cause, larger)));

    let mut incidents = Incidents::default();
    for Stated { cause, is_located, leading } in stated {
        let list = if is_located { &mut incidents.causes } else { &mut incidents.unexplained };
        if let Some(same) = list.iter_mut().find(|known| known.origin == cause.origin && are_at_once(known, &cause)) {
            join(same, cause);
            continue;
        }

        if leading.queue.is_none() && !leading.is_selected() {
            let services = [&cause.service, &cause.origin.name].into_iter().chain(&cause.affected).cloned().collect();
            incidents.time_searches.push(TimeSearch { suspect: leading.clone(), services });
        }
        list.push(cause);
    }

    for list in [&mut incidents.causes, &mut incidents.unexplained] {
        list.compact_sort_by_key(|cause| cause.until_ms.is_some());
    }
    incidents
}

/// Whether one difference is a grown number of calls to a node, and the other one is that node's delay at that time.
fn overloads(calls: &Proof<'_, '_>, delay: &Proof<'_, '_>) -> bool {
    let [Some(count), Some(slow)] = [calls, delay].map(|proof| proof.findings.first().map(|it| &it.place)) else {
        return false;
    };
    let is_callee = match (&count.change, &slow.change) {
        (Change::CallCount(callee), Change::CallTime(node)) => callee == node,
        (Change::CallCount(callee), Change::OwnTime) => *callee == service_node(&slow.service),
        _ => false,
    };
    is_callee && delay.suspects.iter().any(|(one, _)| overlaps(&calls.suspects, one.suspect))
}

/// Whether one difference is a caller's stall, and the other one a much smaller delay of a service below it that has
/// begun with it. After each stall, a caller sends the requests that have waited all at once.
fn bursts(stall: &Proof<'_, '_>, delay: &Proof<'_, '_>) -> bool {
    let [Some(caller), Some(below)] = [stall, delay].map(|proof| proof.findings.first().map(|it| &it.place)) else {
        return false;
    };
    let leads_there = |one: &Examined<'_>| one.versions.iter().any(|(service, _)| *service == below.service);
    let has_begun_with_it = |(one, _): &(&Examined<'_>, f64)| {
        let is_earlier = |other: &Suspect| other.since_ms <= one.suspect.since_ms + one.suspect.period_ms;
        overlaps(&stall.suspects, one.suspect) && stall.suspects.iter().any(|(it, _)| is_earlier(it.suspect))
    };
    let is_above = |one: &Examined<'_>| one.suspect.service == caller.service && leads_there(one);

    matches!(caller.change, Change::Stall | Change::TimeBetween(_))
        && matches!(below.change, Change::OwnTime | Change::CallTime(_) | Change::TimeBetween(_) | Change::Stall)
        && caller.service != below.service
        && lost_ns(&stall.findings) >= STALL_NS_MIN.max(BURST_FROM * lost_ns(&delay.findings))
        && stall.suspects.iter().any(|(one, _)| is_above(one))
        && delay.suspects.iter().all(has_begun_with_it)
}

/// Returns by how much the times of some findings exceed the usual ones.
fn lost_ns(findings: &[&Finding<'_>]) -> f64 {
    let (value, usual) = text::figures(findings);
    value - usual
}

/// Whether the time of a suspect touches that of any of some others.
fn overlaps(others: &[(&Examined<'_>, f64)], suspect: &Suspect) -> bool {
    let touches = |other: &Suspect| suspect.since_ms <= other.until_ms && other.since_ms <= suspect.until_ms;
    others.iter().any(|(other, _)| touches(other.suspect))
}

fn is_side_effect(small: &Cause, large: &Cause) -> bool {
    small.symptom == Symptom::Delay
        && small.origin != large.origin
        && (small.requests as f64) < SIDE_EFFECT_BELOW * large.requests as f64
        && small.routes.iter().any(|route| large.routes.contains(route))
        && are_at_once(small, large)
}

fn are_at_once(a: &Cause, b: &Cause) -> bool {
    let begins_before_end = |a: &Cause, b: &Cause| b.until_ms.is_none_or(|end| a.since_ms <= Some(end + MINUTE_MS / 2));
    begins_before_end(a, b) && begins_before_end(b, a)
}

/// Adds a smaller symptom of the same origin to an incident, which keeps its sentence and its times.
fn join(incident: &mut Cause, other: Cause) {
    fn extend<T: PartialEq>(known: &mut Vec<T>, more: Vec<T>) {
        for item in more {
            if !known.contains(&item) {
                known.push(item);
            }
        }
    }

    extend(&mut incident.affected, other.affected);
    extend(&mut incident.routes, other.routes);
    extend(&mut incident.differences, other.differences);
    incident.wait_ms = incident.wait_ms.or(other.wait_ms);
}

fn examine<'a>(snapshot: &'a Snapshot<'a>, evidence: &'a Evidence) -> Vec<Examined<'a>> {
    let examine_one = |(suspect, requests): &'a (Suspect, Requests)| {
        // The evidence may be a few seconds old.
        let is_marked = snapshot.service(&suspect.service).is_some_and(|it| it.since_ms(suspect.symptom).is_some());
        let is_bad =
            if suspect.is_selected() { is_unusual(suspect, requests) } else { is_marked || suspect.queue.is_some() };
        is_bad.then_some(())?;

        let tree = |request: &'a Outline| {
            let mut tree = Tree::new(snapshot, request, evidence.traces.get(&request.trace_id)?);
            tree.has_gaps |= evidence.lacks_spans;
            // The span of a callee that sends to another node may still be on its way.
            let is_recent = request.end / 1_000_000 + SETTLED_MS / 2 > snapshot.now_ms;
            let lacks_server =
                |call: &tree::Call<'_>| call.server.is_none() && call.callee.kind == api::NodeKind::Service;
            tree.has_gaps |= is_recent && tree.root.all().iter().any(|it| it.calls.iter().any(lacks_server));
            Some(tree)
        };
        let [bad, normal] = [&requests.bad, &requests.normal].map(|it| it.iter().filter_map(tree).collect::<Vec<_>>());

        let comparison = Comparison::new(snapshot, &bad, &normal, suspect.since_ms);
        let differences = |tree| match (&suspect.queue, suspect.symptom) {
            (Some(queue), _) => comparison.wait(tree, queue).into_iter().collect(),
            (None, Symptom::Errors) => comparison.failure(tree),
            (None, Symptom::Delay) => comparison.delay(tree),
        };
        let findings = bad.iter().map(differences).collect();
        let spans = bad.iter().flat_map(|tree| tree.root.all()).map(|request| request.span);
        let versions = spans.map(|span| (&*span.service, &*span.version)).collect();
        Some(Examined { suspect, bad: &requests.bad, normal, versions, findings })
    };
    evidence.requests.iter().filter_map(examine_one).collect()
}

/// Whether selected spans have failed, or are slower than the normal ones.
fn is_unusual(suspect: &Suspect, requests: &Requests) -> bool {
    let [bad, normal] = [&requests.bad, &requests.normal]
        .map(|spans| usual::median(spans.iter().map(|span| span.duration() as f64).collect()));
    suspect.symptom == Symptom::Errors || normal > 0.0 && bad >= SELECTED_SLOW_FROM * normal
}

/// A process that stalls, as one with a blocked event loop or long pauses does, seems to lose its time in whatever it
/// is waiting for. So if a service loses time in three places, or in two that include the way to a callee or are all
/// that it has, those become one difference of the service itself.
fn merge_stalls(examined: &mut [Examined<'_>]) {
    let can_stall = |change: &Change| matches!(change, Change::OwnTime | Change::CallTime(_) | Change::TimeBetween(_));
    // The nanoseconds that each place of each service has lost in each trace.
    type Places<'a> = BTreeMap<&'a Change, BTreeMap<&'a str, f64>>;
    let mut traces: BTreeMap<&str, Places<'_>> = BTreeMap::new();
    let all = examined.iter().flat_map(|one| one.findings.iter().flatten());
    for Finding { place, span, share, value, usual, .. } in all.filter(|finding| can_stall(&finding.place.change)) {
        let of_place = traces.entry(&place.service).or_default().entry(&place.change).or_default();
        of_place.extend((*share >= STALLED_SHARE_MIN).then_some((&*span.trace_id, value - usual)));
    }

    let is_stalled = |places: &Places<'_>| {
        let all: usize = places.values().map(BTreeMap::len).sum();
        let lost = places.iter().filter(|(_, traces)| traces.len() >= 2);
        let mut grown: Vec<_> =
            lost.map(|(change, it)| (change, usual::median(it.values().copied().collect()))).collect();
        let longest = grown.iter().map(|(_, ns)| *ns).fold(0.0, f64::max);
        grown.retain(|(_, ns)| *ns >= STALLED_LENGTH_MIN * longest);
        let has_way = grown.iter().any(|(change, _)| matches!(change, Change::TimeBetween(_)));
        let is_even = grown.len() == places.len() && places.values().all(|traces| 5 * traces.len() >= all);
        grown.len() >= 3 || grown.len() == 2 && (has_way || is_even)
    };
    let stalled: BTreeSet<String> =
        traces.iter().filter(|(_, places)| is_stalled(places)).map(|(service, _)| (*service).to_owned()).collect();

    for findings in examined.iter_mut().flat_map(|one| &mut one.findings) {
        let parts = findings.extract_if(.., |it| can_stall(&it.place.change) && stalled.contains(&it.place.service));
        let mut merged: BTreeMap<String, Finding<'_>> = BTreeMap::new();
        for part in parts {
            let place = Place { change: Change::Stall, ..part.place.clone() };
            let empty = || Finding { place, value: 0.0, usual: 0.0, share: 0.0, ..part.clone() };
            let sum = merged.entry(part.place.service.clone()).or_insert_with(empty);
            (sum.value, sum.usual, sum.share) =
                (sum.value + part.value, sum.usual + part.usual, sum.share + part.share);
        }
        findings.extend(merged.into_values());
    }
}

/// Returns the differences that explain enough of a suspect's traces. Those of one callee are joined for all callers.
fn proven<'e, 'a>(snapshot: &Snapshot<'_>, one: &'e Examined<'a>) -> BTreeMap<Place, Vec<&'e Finding<'a>>> {
    let mut by_key: BTreeMap<Place, Vec<&Finding<'_>>> = BTreeMap::new();
    for findings in &one.findings {
        let mut of_trace: BTreeMap<Place, (f64, &Finding<'_>)> = BTreeMap::new();
        for finding in findings {
            let mut key = finding.place.clone();
            if matches!(key.change, Change::CallTime(_) | Change::CallsFail(_) | Change::Status(..)) {
                key.service.clear();
            }
            let (share, largest) = of_trace.entry(key).or_insert((0.0, finding));
            *share += finding.share;
            if finding.share > largest.share {
                *largest = finding;
            }
        }
        for (key, (_, finding)) in of_trace.into_iter().filter(|(_, (share, _))| *share >= EXPLAINED_MIN) {
            by_key.entry(key).or_default().push(finding);
        }
    }

    let needed = TRACES_MIN.max(((SHARE_MIN + one.suspect.usual_share) * one.bad.len() as f64).ceil() as usize);
    let is_credible = |key: &Place, findings: &[&Finding<'_>]| {
        let is_in_most = 2 * findings.len() > one.bad.len();
        let is_confirmed = findings.iter().any(|it| snapshot.confirms(it, one.suspect.symptom, is_in_most));
        one.suspect.is_selected() || is_confirmed && (key.change != Change::Stall || lost_ns(findings) >= STALL_NS_MIN)
    };
    by_key.retain(|key, findings| findings.len() >= needed && is_credible(key, findings));
    by_key
}

/// Describes a proven difference.
fn cause<'a>(snapshot: &Snapshot<'_>, proof: &Proof<'_, 'a>) -> Option<Stated<'a>> {
    let example = *proof.findings.first()?;
    let Place { service, change } = &example.place;
    let suspects = || proof.suspects.iter().map(|(one, _)| one.suspect);
    let (extent, leading) = extent(snapshot, &proof.suspects, service)?;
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
    let traces: BTreeSet<&str> = proof.findings.iter().map(|finding| &*finding.span.trace_id).collect();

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
        traces: traces.len() as u64,
        example: reference(example.span),
        differences: text::differences(symptom, &proof.findings, &normal),
        text: sentence,
        ..extent
    };
    Some(Stated { cause, is_located: !matches!(change, Change::TimeBetween(_) | Change::CallsLost(_)), leading })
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

fn exact_times(snapshot: &Snapshot<'_>, suspect: &Suspect) -> Option<Times> {
    snapshot.times.iter().find(|(search, _)| search.suspect.key() == suspect.key()).map(|(_, times)| *times)
}

/// Returns the times, the number of requests and the examples of an incident that has a share of each suspect. Also
/// returns the suspect that has those times, which is one of `service` if possible, since its callers have other
/// incidents too.
fn extent<'a>(
    snapshot: &Snapshot<'_>,
    suspects: &[(&Examined<'a>, f64)],
    service: &str,
) -> Option<(Cause, &'a Suspect)> {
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
    let leading = suspects.iter().max_by_key(rank)?.0;
    let Suspect { symptom, since_ms, ended_ms, .. } = *leading.suspect;
    let times = exact_times(snapshot, leading.suspect).unwrap_or(Times { since_ms, ended_ms, requests: None });
    // The figures may cover only a part of the incident.
    let scale = times.requests.map_or(1.0, |all| all as f64 / leading.suspect.requests.max(1) as f64);

    let cause = Cause {
        symptom,
        since_ms: Some(times.since_ms),
        until_ms: times.ended_ms,
        requests: (scale * requests).round() as u64,
        examined: examined.len() as u64,
        example: leading.bad.first().map(reference).unwrap_or_default(),
        normal_example: leading.normal.first().map(|tree| reference(tree.root.span)),
        search: format!("{} {}", field_term("service", &leading.suspect.service), leading.suspect.search(true)),
        ..Cause::default()
    };
    Some((cause, leading.suspect))
}

/// Returns one incident for each time and symptom of the suspects that no difference explains. They must be in the
/// order of their starts.
fn without_difference<'a>(snapshot: &Snapshot<'_>, suspects: &[&Examined<'a>]) -> Vec<Stated<'a>> {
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
        let (extent, leading) = extent(snapshot, &group, "")?;
        let services: BTreeSet<&str> = group.iter().map(|(one, _)| &*one.suspect.service).collect();
        let route = |(one, _): &(&Examined<'_>, f64)| RouteName {
            service: one.suspect.service.clone(),
            route: one.suspect.route.clone(),
        };
        let cause = Cause {
            origin: service_node(&leading.service),
            service: leading.service.clone(),
            text: text::without_difference(
                leading.symptom,
                extent.examined >= TRACES_MIN as u64,
                &services.iter().copied().collect::<Vec<_>>(),
            ),
            affected: services.into_iter().map(str::to_owned).collect(),
            routes: group.iter().map(route).filter(|it| !it.route.is_empty()).collect(),
            ..extent
        };
        Some(Stated { cause, is_located: false, leading })
    };
    groups.into_iter().filter_map(stated).collect()
}

fn reference(span: &Outline) -> SpanReference {
    SpanReference { trace_id: span.trace_id.clone(), span_id: shown_id(span.id.to_be_bytes()).into() }
}
