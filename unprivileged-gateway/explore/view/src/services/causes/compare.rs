//! Finds how one failed or slow trace differs from the normal traces of its route.
//!
//! A failure is followed down through the calls whose outcome is rare in normal traces. A delay is divided among the
//! places on the critical path, from each of which its usual time is subtracted. The two meet: a call that fails after
//! an unusually long time is explained by that time, and the time that a request spends on unusual failures is
//! explained by them.

use super::super::Snapshot;
use super::super::evidence::Outline;
use super::tree::{Call, Outcome, Request, Tree};
use super::usual::{Summary, median};
use api::{NodeKind, NodeName, Symptom};
use std::collections::BTreeMap;

/// An outcome is unusual if it is this many times as frequent in the bad traces as in the normal ones.
const UNUSUAL_FROM: f64 = 3.0;
/// This lead is enough too, since retries and tail sampling make an outcome frequent among the normal traces.
const UNUSUAL_LEAD_MIN: f64 = 0.3;
/// A call has taken unusually long from this multiple of its usual duration on, and this much more.
const LONG_FROM: f64 = 3.0;
const LONG_BY_NS: f64 = 20e6;
/// A response needs about this long to reach its caller.
const RESPONSE_NS: u64 = 1_000_000;
/// The number of calls has grown from this multiple of the highest normal one on, unless only one call is added.
const GROWN_FROM: f64 = 2.0;
/// With fewer normal traces, a delay is attributed only to what the figures mark as slower.
const NORMAL_MIN: usize = 3;

/// What is different about a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    /// It fails without an unusual call.
    Fails,
    /// Its calls fail, although no span of the callee does.
    CallsFail(NodeName),
    /// The same, while other services still reach the callee.
    CallsLost(NodeName),
    /// The same for several callees.
    Unconnected,
    /// Its calls fail before the callee, which is as fast as usual, has responded.
    GivesUp(NodeName),
    Status(NodeName, u16),
    /// The time in which it waits for no call.
    OwnTime,
    /// The time of its calls to a callee that sends no spans.
    CallTime(NodeName),
    /// The time of its calls outside the callee's span.
    TimeBetween(NodeName),
    /// The time grows in several of those three places at once.
    Stall,
    CallCount(NodeName),
    /// The time for which messages wait in a queue that it consumes.
    Wait(NodeName),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) service: String,
    pub(super) change: Change,
}

/// One difference in one trace.
#[derive(Clone)]
pub(super) struct Finding<'a> {
    pub(super) place: Place,
    /// The requests that lead to it, the outermost first.
    pub(super) path: Vec<&'a Outline>,
    pub(super) span: &'a Outline,
    /// Nanoseconds, a number of calls, or the share of the traces with an outcome.
    pub(super) value: f64,
    pub(super) usual: f64,
    /// The share of the trace's failure or delay that it explains.
    pub(super) share: f64,
}

impl<'a> Finding<'a> {
    fn new(change: Change, path: &[&'a Outline], request: &'a Outline, span: &'a Outline) -> Finding<'a> {
        let place = Place { service: request.service.clone(), change };
        Finding { place, path: [path, &[request]].concat(), span, value: 0.0, usual: 0.0, share: 1.0 }
    }
}

/// The nanoseconds of each place. The time that no place can be given is kept under `None`.
#[derive(Default)]
struct Times<'a>(BTreeMap<Option<Place>, Time<'a>>);

#[derive(Default)]
struct Time<'a> {
    total: f64,
    /// The largest part, which `finding` describes.
    largest: f64,
    finding: Option<Finding<'a>>,
}

impl<'a> Times<'a> {
    fn add(&mut self, ns: f64, finding: Option<Finding<'a>>) {
        let time = self.0.entry(finding.as_ref().map(|finding| finding.place.clone())).or_default();
        time.total += ns;
        if ns > time.largest {
            (time.largest, time.finding) = (ns, finding);
        }
    }
}

pub(super) struct Comparison<'t> {
    snapshot: &'t Snapshot<'t>,
    bad: Summary<'t>,
    normal: Summary<'t>,
    /// The normal traces from before the incident, and those from its time.
    before: Summary<'t>,
    meanwhile: Summary<'t>,
    /// The median nanoseconds of each place, in the normal traces that have it.
    usual_times: BTreeMap<Option<Place>, f64>,
    usual_wait_ns: f64,
}

/// The position of a walk through one trace.
#[derive(Clone, Copy)]
struct Walk<'p, 'a> {
    path: &'p [&'a Outline],
    has_gaps: bool,
    /// Whether the trace is a bad one, whose time may be explained by further or failed calls.
    is_bad: bool,
}

impl<'t> Comparison<'t> {
    pub(super) fn new(
        snapshot: &'t Snapshot<'t>,
        bad: &'t [Tree<'_>],
        normal: &'t [Tree<'_>],
        since_ms: u64,
    ) -> Comparison<'t> {
        let is_earlier = |tree: &&Tree<'_>| tree.root.span.end / 1_000_000 < since_ms;
        let mut comparison = Comparison {
            snapshot,
            bad: Summary::of(bad),
            normal: Summary::of(normal),
            before: Summary::of(normal.iter().filter(is_earlier)),
            meanwhile: Summary::of(normal.iter().filter(|tree| !is_earlier(tree))),
            usual_times: BTreeMap::new(),
            usual_wait_ns: median(normal.iter().filter_map(wait_ns).collect()),
        };

        let mut all: BTreeMap<Option<Place>, Vec<f64>> = BTreeMap::new();
        for tree in normal {
            let mut times = Times::default();
            comparison.add_times(&tree.root, 1.0, Walk { path: &[], has_gaps: false, is_bad: false }, &mut times);
            for (place, time) in times.0 {
                all.entry(place).or_default().push(time.total);
            }
        }
        comparison.usual_times = all.into_iter().map(|(place, times)| (place, median(times))).collect();
        comparison
    }

    /// Returns what has made a request fail.
    pub(super) fn failure<'a>(&self, tree: &'t Tree<'a>) -> Vec<Finding<'a>> {
        let walk = Walk { path: &[], has_gaps: tree.has_gaps, is_bad: true };
        self.unusual_calls(&tree.root, walk).unwrap_or_else(|| self.own_failure(&tree.root, walk))
    }

    /// Returns the places that have taken longer than usual.
    pub(super) fn delay<'a>(&self, tree: &'t Tree<'a>) -> Vec<Finding<'a>> {
        self.delays(&tree.root, Walk { path: &[], has_gaps: tree.has_gaps, is_bad: true })
    }

    /// Returns the wait of a request's message, if it is unusually long.
    pub(super) fn wait<'a>(&self, tree: &Tree<'a>, queue: &NodeName) -> Option<Finding<'a>> {
        // The wait includes the difference between two clocks, which only normal traces can take out.
        let margin_ns = if self.normal.traces >= NORMAL_MIN { 2e9 } else { 30e9 };
        let usual = self.usual_wait_ns;
        let value = wait_ns(tree).filter(|ns| *ns > usual + usual.abs() + margin_ns)?;
        let span = tree.root.span;
        Some(Finding { value, usual: usual.max(0.0), ..Finding::new(Change::Wait(queue.clone()), &[], span, span) })
    }

    /// Returns the shares of the bad traces, of the earlier normal ones and of the later ones that have a call's
    /// outcome.
    fn shares(&self, request: &'t Request<'_>, call: &'t Call<'_>) -> Option<[f64; 3]> {
        let outcome = call.outcome()?;
        Some([&self.bad, &self.before, &self.meanwhile].map(|group| group.share_of(request, call, outcome)))
    }

    fn is_unusual(&self, request: &'t Request<'_>, call: &'t Call<'_>) -> bool {
        self.shares(request, call)
            .is_some_and(|[bad, before, meanwhile]| exceeds(bad, before) && exceeds(bad, meanwhile))
    }

    /// A request is not blamed if spans are missing, or if one of its calls has begun to fail in good requests too.
    fn own_failure<'a>(&self, request: &'t Request<'a>, walk: Walk<'_, 'a>) -> Vec<Finding<'a>> {
        let is_new = |call: &'t Call<'a>| {
            let fails_more = || self.snapshot.has_mark(&request.span.service, &call.callee, Symptom::Errors);
            self.shares(request, call).is_some_and(|[bad, before, _]| exceeds(bad, before) || fails_more())
        };
        let finding = Finding::new(Change::Fails, walk.path, request.span, request.span);
        (!walk.has_gaps && !request.calls.iter().any(is_new)).then_some(finding).into_iter().collect()
    }

    /// Returns the origins of the unusual outcomes of a request's calls, or `None` if it has none.
    fn unusual_calls<'a>(&self, request: &'t Request<'a>, walk: Walk<'_, 'a>) -> Option<Vec<Finding<'a>>> {
        let calls: Vec<_> = request.calls.iter().filter(|call| self.is_unusual(request, call)).collect();
        (!calls.is_empty()).then(|| calls.into_iter().flat_map(|call| self.origins(request, call, walk)).collect())
    }

    /// Follows a call that has not succeeded to where that begins.
    fn origins<'a>(&self, request: &'t Request<'a>, call: &'t Call<'a>, walk: Walk<'_, 'a>) -> Vec<Finding<'a>> {
        let Some(outcome) = call.outcome() else { return Vec::new() };
        let of_call = || {
            let change = match outcome {
                Outcome::Failed => self.failing_calls(&request.span.service, &call.callee),
                Outcome::Status(status) => Change::Status(call.callee.clone(), status),
            };
            let usual = if self.before.traces > 0 { &self.before } else { &self.normal };
            let [value, usual] = [&self.bad, usual].map(|group| group.share_of(request, call, outcome));
            vec![Finding { value, usual, ..Finding::new(change, walk.path, request.span, call.span) }]
        };
        let Some(server) = &call.server else {
            // The span of a service may be among the missing ones, and with it the real origin.
            let may_have_spans = matches!(call.callee.kind, NodeKind::Service | NodeKind::External);
            return if walk.has_gaps && may_have_spans { Vec::new() } else { of_call() };
        };

        let path = [walk.path, &[request.span]].concat();
        let inner = Walk { path: &path, ..walk };
        let is_rejected = server.span.client_error().is_some() || outcome != Outcome::Failed;
        if let Some(deeper) =
            (server.span.has_failed || is_rejected).then(|| self.unusual_calls(server, inner)).flatten()
        {
            return deeper;
        }

        let usual_ns = self.normal.calls(request, &call.callee).map(|usual| usual.duration_ns);
        let is_long = |ns: u64| usual_ns.is_some_and(|usual| ns as f64 > LONG_FROM * usual + LONG_BY_NS);
        if outcome == Outcome::Failed && is_long(server.span.duration()) {
            let mut delays = self.delays(server, inner);
            // A service that fails after its own slow work is simply failing.
            let is_own = |it: &Finding<'_>| it.place.change == Change::OwnTime && it.span.id == server.span.id;
            delays.retain(|it| it.share > 0.5 && (!server.span.has_failed || !is_own(it) && self.is_marked(&it.place)));
            if !delays.is_empty() || !server.span.has_failed {
                return delays;
            }
        }

        let is_as_fast = usual_ns.is_some() && !is_long(call.duration());
        let is_impatient = is_as_fast
            && call.duration() <= server.span.duration() + RESPONSE_NS
            && !self.snapshot.has_mark(&request.span.service, &call.callee, Symptom::Delay);
        match outcome {
            Outcome::Failed if server.span.has_failed => self.own_failure(server, inner),
            Outcome::Failed if is_impatient => {
                let finding = Finding::new(Change::GivesUp(call.callee.clone()), walk.path, request.span, call.span);
                vec![Finding { value: call.duration() as f64, usual: usual_ns.unwrap_or(0.0), ..finding }]
            }
            // The callee has done its work as usual, so the fault lies with the caller or between the two.
            Outcome::Failed => {
                let between =
                    Finding::new(Change::TimeBetween(call.callee.clone()), walk.path, request.span, call.span);
                let value = call.duration().saturating_sub(server.span.duration()) as f64;
                let usual = self.usual_times.get(&Some(between.place.clone())).copied().unwrap_or(0.0);
                if is_long(call.duration()) { vec![Finding { value, usual, ..between }] } else { Vec::new() }
            }
            Outcome::Status(_) => of_call(),
        }
    }

    /// Tells a callee that fails from a caller that cannot reach it, by the calls of the other services.
    fn failing_calls(&self, caller: &str, callee: &NodeName) -> Change {
        let Some(service) = self.snapshot.service(caller) else { return Change::CallsFail(callee.clone()) };
        let failing = service.calls.iter().filter(|(_, calls)| calls.figures.errors_since_ms.is_some());
        // A callee that fails itself explains the failures of the calls to it.
        let is_sound =
            |node: &NodeName| self.snapshot.service(&node.name).is_none_or(|it| it.since_ms(Symptom::Errors).is_none());
        let failing: Vec<&NodeName> = failing.map(|(node, _)| *node).filter(|node| is_sound(node)).collect();

        let is_lost = |node: &NodeName| self.snapshot.is_reached_by_others(caller, node);
        if failing.len() >= 2 && failing.iter().any(|node| is_lost(node)) {
            Change::Unconnected
        } else if is_lost(callee) {
            Change::CallsLost(callee.clone())
        } else {
            Change::CallsFail(callee.clone())
        }
    }

    fn delays<'a>(&self, request: &'t Request<'a>, walk: Walk<'_, 'a>) -> Vec<Finding<'a>> {
        let mut times = Times::default();
        self.add_times(request, 1.0, walk, &mut times);

        let usual = |place: &Option<Place>| self.usual_times.get(place).copied().unwrap_or(0.0);
        let excess: f64 = times.0.iter().map(|(place, time)| (time.total - usual(place)).max(0.0)).sum();
        let finding = |(place, time): (Option<Place>, Time<'a>)| {
            let (usual, mut finding) = (usual(&place), time.finding?);
            finding.share = Some((time.total - usual) / excess).filter(|share| *share > 0.0)?;
            if matches!(finding.place.change, Change::OwnTime | Change::CallTime(_) | Change::TimeBetween(_)) {
                (finding.value, finding.usual) = (time.total, usual);
            }
            (self.normal.traces >= NORMAL_MIN || self.is_marked(&finding.place)).then_some(finding)
        };
        times.0.into_iter().filter_map(finding).collect()
    }

    /// Whether the figures, which are counted before sampling, say that a place is slower.
    fn is_marked(&self, place: &Place) -> bool {
        let Some(service) = self.snapshot.service(&place.service) else { return false };
        let mut slower = service.calls.iter().filter(|(_, calls)| calls.figures.slower_since_ms.is_some());
        match &place.change {
            Change::CallTime(callee) => slower.any(|(node, _)| *node == callee),
            Change::OwnTime => service.since_ms(Symptom::Delay).is_some() && slower.next().is_none(),
            _ => false,
        }
    }

    /// Adds the time of a request's critical path, multiplied by `weight`.
    fn add_times<'a>(&self, request: &'t Request<'a>, weight: f64, walk: Walk<'_, 'a>, times: &mut Times<'a>) {
        let span = request.span;
        let here = |change, shown| Some(Finding::new(change, walk.path, span, shown));
        let path = [walk.path, &[span]].concat();
        // A request that has met an unusual failure spends its further time on retries, pauses and fallbacks.
        let failed = request.calls.iter().find(|call| walk.is_bad && self.is_unusual(request, call));
        let failure = failed.and_then(|call| self.origins(request, call, walk).pop());

        let mut own = 0;
        let mut end = span.end;
        for call in request.calls.iter().rev() {
            let (from, to) = (call.start.max(span.start), call.end.min(end));
            if from >= to {
                continue;
            }
            own += end - to;
            end = from;

            let mut ns = weight * (to - from) as f64;
            if failure.is_some() && failed.is_some_and(|failed| failed.callee == call.callee) {
                times.add(ns, failure.clone());
                continue;
            }
            if let Some((share, value, usual)) = walk.is_bad.then(|| self.growth(request, &call.callee)).flatten() {
                let count = here(Change::CallCount(call.callee.clone()), call.span);
                times.add(share * ns, failure.clone().or(count.map(|it| Finding { value, usual, ..it })));
                ns *= 1.0 - share;
            }

            let Some(server) = &call.server else {
                let is_untraced =
                    call.callee.kind != NodeKind::Service && !(walk.has_gaps && call.callee.kind == NodeKind::External);
                times.add(ns, here(Change::CallTime(call.callee.clone()), call.span).filter(|_| is_untraced));
                continue;
            };
            let inside = server.span.duration().min(call.duration()) as f64 / call.duration() as f64;
            times.add(ns * (1.0 - inside), here(Change::TimeBetween(call.callee.clone()), call.span));
            let weight = ns * inside / server.span.duration().max(1) as f64;
            self.add_times(server, weight, Walk { path: &path, ..walk }, times);
        }

        own += end.saturating_sub(span.start);
        let own_time = here(Change::OwnTime, span).filter(|_| !walk.has_gaps);
        times.add(weight * own as f64, failure.or(own_time));
    }

    /// If a request makes unusually many calls to a callee, returns the share of their time that this explains, their
    /// number and the usual one.
    fn growth(&self, request: &'t Request<'_>, callee: &'t NodeName) -> Option<(f64, f64, f64)> {
        let count = request.calls.iter().filter(|call| call.callee == *callee).count() as f64;
        let Some(usual) = self.normal.calls(request, callee) else {
            // The normal traces may lack a rare call by chance, but the figures know whether it is new.
            let service = self.snapshot.service(&request.span.service)?;
            return service.has_begun_to_call(callee).then_some((1.0, count, 0.0));
        };

        // If the calls are slower too, that is taken for a result of their number.
        let has_grown = count >= GROWN_FROM * usual.count_max && count > usual.count_max + 1.0;
        has_grown.then_some((1.0 - usual.count / count, count, usual.count))
    }
}

/// Whether a share of the bad traces is clearly above that of the normal ones.
fn exceeds(bad: f64, normal: f64) -> bool {
    UNUSUAL_FROM * normal <= bad || normal + UNUSUAL_LEAD_MIN <= bad
}

/// Returns the time from the end of a message's producer to the start of its consumer.
fn wait_ns(tree: &Tree<'_>) -> Option<f64> {
    Some((i128::from(tree.root.span.start) - i128::from(tree.producer?.end)) as f64)
}
