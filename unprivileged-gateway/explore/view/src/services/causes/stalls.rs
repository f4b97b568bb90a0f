//! Recognises a service that stands still, and the delays that this causes in other places.

use super::super::evidence::Outline;
use super::super::suspects::Suspect;
use super::compare::{Change, Finding, Place};
use super::tree::Tree;
use super::{Examined, Proof, overlaps, text, usual};
use api::Symptom;
use std::collections::{BTreeMap, BTreeSet};

/// A place of a service takes part in a stall if it explains this share of at least two traces.
const STALLED_SHARE_MIN: f64 = 0.25;
/// A stall is about as long wherever it falls, so a place must lose this share of the time that the largest one does.
const STALLED_LENGTH_MIN: f64 = 0.3;
/// A busy machine makes all its processes stall for shorter times.
const STALL_NS_MIN: f64 = 200e6;
/// A caller that loses this multiple of the time that a service below it loses may have made that service slower.
const BURST_FROM: f64 = 3.0;
/// Two requests arrive together if they begin within this time.
const TOGETHER_NS: u64 = 25_000_000;
/// Slow requests arrive in bursts if this share of at least six arrives together with another one.
const TOGETHER_SHARE_MIN: f64 = 0.5;
const TOGETHER_REQUESTS_MIN: usize = 6;
/// More requests per second often arrive together by chance.
const TOGETHER_PER_S_MAX: f64 = 6.0;

/// A process that stalls, as one with a blocked event loop or long pauses does, seems to lose its time in whatever it
/// is waiting for. So if a service loses time in three places, or in two that include the way to a callee or are all
/// that it has, those become one difference of the service itself.
pub(super) fn merge(examined: &mut [Examined<'_>]) {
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

/// Whether the slow requests of a suspect arrive in bursts, and the normal ones did not. They then wait for each other,
/// which makes a healthy service or database slower. This shows a stall before its own service is marked.
pub(super) fn arrive_in_bursts(suspect: &Suspect, bad: &[Outline], normal: &[Tree<'_>]) -> bool {
    let together = |spans: Vec<&Outline>| {
        let is_near = |a: &Outline, b: &Outline| a.trace_id != b.trace_id && a.start.abs_diff(b.start) < TOGETHER_NS;
        spans.iter().filter(|a| spans.iter().any(|b| is_near(a, b))).count() as f64 / spans.len().max(1) as f64
    };
    let usual = || together(normal.iter().map(|tree| tree.root.span).collect());

    suspect.symptom == Symptom::Delay
        && suspect.queue.is_none()
        && !suspect.is_selected()
        && suspect.bad_per_s <= TOGETHER_PER_S_MAX
        && bad.len() >= TOGETHER_REQUESTS_MIN
        && together(bad.iter().collect()) >= TOGETHER_SHARE_MIN.max(2.0 * usual())
}

/// Whether a stall is longer than those that a busy machine causes.
pub(super) fn is_long(findings: &[&Finding<'_>]) -> bool {
    lost_ns(findings) >= STALL_NS_MIN
}

/// Whether one difference is a caller's stall, and the other one a much smaller delay of a service below it that has
/// begun with it. After each stall, a caller sends the requests that have waited all at once.
pub(super) fn bursts(stall: &Proof<'_, '_>, delay: &Proof<'_, '_>) -> bool {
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
