//! Finds where errors or a delay begin, by comparing the failed or slow traces of a route with its normal ones.
//!
//! [`compare`] finds the differences of each bad trace. A difference is stated if it explains the larger part of enough
//! traces, and more of them than the usual failures would. It is a cause if it can be laid at one node. Time between
//! two services cannot, so it is only reported, as is an incident that nothing explains. `make incidents` scores the
//! method.

mod compare;
mod describe;
mod figures;
mod pauses;
mod stalls;
mod text;
mod tree;
mod usual;

use super::Snapshot;
use super::evidence::{Evidence, Outline, Requests, SETTLED_MS};
use super::periods::MINUTE_MS;
use super::suspects::Suspect;
use super::times::TimeSearch;
use api::{Cause, Symptom};
use compare::{Change, Comparison, Finding, Place};
use describe::{Stated, without_difference};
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

pub(super) fn find(snapshot: &Snapshot<'_>, evidence: &Evidence) -> Incidents {
    let mut examined = examine(snapshot, evidence);
    stalls::merge(&mut examined);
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
    let own = proofs.iter().filter(|proof| !proofs.iter().any(|it| overloads(it, proof) || stalls::bursts(it, proof)));
    let mut stated: Vec<Stated> = own.flat_map(|proof| describe::causes(snapshot, proof)).collect();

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
            let services = [&cause.service, &cause.origin.name].into_iter().chain(&cause.affected).cloned();
            match incidents.time_searches.iter_mut().find(|known| known.suspect.key() == leading.key()) {
                Some(known) => known.services.extend(services),
                None => incidents.time_searches.push(TimeSearch { suspect: leading, services: services.collect() }),
            }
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
    let has_bursts = stalls::arrive_in_bursts(one.suspect, one.bad, &one.normal);
    let is_credible = |key: &Place, findings: &[&Finding<'_>]| {
        let is_in_most = 2 * findings.len() > one.bad.len();
        let is_confirmed = findings.iter().any(|it| snapshot.confirms(it, one.suspect.symptom, is_in_most));
        let is_time = matches!(key.change, Change::OwnTime | Change::CallTime(_) | Change::TimeBetween(_));
        let must_be_long = key.change == Change::Stall || has_bursts && is_time;
        one.suspect.is_selected() || is_confirmed && (!must_be_long || stalls::is_long(findings))
    };
    by_key.retain(|key, findings| findings.len() >= needed && is_credible(key, findings));
    by_key
}
