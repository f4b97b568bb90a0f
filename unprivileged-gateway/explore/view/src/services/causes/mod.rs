//! Finds the incidents, and lists for each what differs from normal. It states measurements, and claims no cause.
//!
//! [`lines`] ranks the differences of each suspect's traces by the share of the failures or of the extra time that they
//! account for. Suspects of one time whose first lines concern the same node are one incident, and so is a marked call
//! that no other incident covers. `make incidents` scores the method.

mod describe;
mod figures;
mod lines;
mod measure;
mod shares;
mod text;
mod tree;

use super::Snapshot;
use super::entries::Verdict;
use super::evidence::{Evidence, Outline, Requests, SETTLED_MS};
use super::suspects::Suspect;
use super::times::TimeSearch;
use api::{Cause, IncidentLine, LineKind, NodeKind, NodeName, Symptom};
use std::cmp::Reverse;
use tree::Tree;
pub(super) use tree::service_node;

/// A suspect that is not proven is listed only if this many traces show its first line.
const TRACES_MIN: u64 = 3;

/// The incidents. Those that go on come first, then those with failures, and then the largest.
#[derive(Default)]
pub(super) struct Incidents {
    pub(super) causes: Vec<Cause>,
    /// The incidents in whose traces no difference was found.
    pub(super) unexplained: Vec<Cause>,
    pub(super) time_searches: Vec<TimeSearch>,
}

impl Incidents {
    /// Removes the changes that no request at an entry has suffered from.
    pub(super) fn at_entries(mut self) -> Incidents {
        self.causes.retain(|cause| !cause.is_internal);
        self.unexplained.retain(|cause| !cause.is_internal);
        self
    }
}

struct Found {
    cause: Cause,
    /// The failures, or the milliseconds, beyond the usual.
    size: f64,
    verdict: Verdict,
}

/// A suspect with its traces.
struct Examined<'a> {
    suspect: &'a Suspect,
    bad: Vec<Tree<'a>>,
    normal: Vec<Tree<'a>>,
    first_line: Option<IncidentLine>,
}

impl Examined<'_> {
    fn origin(&self) -> Option<NodeName> {
        self.first_line.as_ref().map(describe::origin)
    }

    /// Whether its traces end at failed calls to the other's service, whose own traces show more.
    fn fails_on_calls_to(&self, other: &Examined<'_>) -> bool {
        let is_of_calls = self.first_line.as_ref().is_some_and(|line| line.kind == LineKind::FailedCalls);
        is_of_calls && self.origin() == Some(service_node(&other.suspect.service))
    }

    fn is_at_once(&self, other: &Examined<'_>) -> bool {
        self.suspect.overlaps(other.suspect.since_ms, other.suspect.until_ms)
    }

    /// Returns the failures or the extra milliseconds that its first line accounts for.
    fn explained(&self) -> f64 {
        self.suspect.excess * self.first_line.as_ref().map_or(1.0, |line| line.share)
    }
}

pub(super) fn find(snapshot: &Snapshot<'_>, evidence: &Evidence) -> Incidents {
    let (mut found, time_searches) = of_requests(snapshot, evidence);
    for suspect in snapshot.marked_calls() {
        if let Some(known) = found.iter_mut().find(|known| covers(&known.cause, &suspect)) {
            known.verdict = known.verdict.max(suspect.verdict);
        } else if !awaits_traces(evidence, &suspect)
            && let Some(cause) = describe::of_call(snapshot, &suspect)
        {
            found.push(Found { cause, size: suspect.excess, verdict: suspect.verdict });
        }
    }

    found.retain(|it| it.verdict > Verdict::Unproven);
    found.sort_by_key(|it| {
        (Reverse(it.verdict), it.cause.until_ms.is_some(), it.cause.symptom, Reverse(it.size as u64))
    });
    let all = found.into_iter().map(|it| Cause { is_internal: it.verdict == Verdict::Internal, ..it.cause });
    let (causes, unexplained) = all.partition(describe::has_difference);
    Incidents { causes, unexplained, time_searches }
}

/// Returns how the spans that a user has selected differ from the normal ones.
pub(super) fn of_selection(snapshot: &Snapshot<'_>, evidence: &Evidence) -> Vec<Cause> {
    of_requests(snapshot, evidence).0.into_iter().map(|found| found.cause).collect()
}

/// Returns the incidents of the suspects, and the searches for their exact times.
fn of_requests(snapshot: &Snapshot<'_>, evidence: &Evidence) -> (Vec<Found>, Vec<TimeSearch>) {
    let mut all: Vec<Examined<'_>> = evidence
        .requests
        .iter()
        .filter_map(|(suspect, requests)| examine(snapshot, evidence, suspect, requests))
        .collect();
    all.sort_by_key(|one| (one.first_line.is_none(), one.suspect.since_ms));

    let mut groups: Vec<Vec<&Examined<'_>>> = Vec::new();
    for one in &all {
        match groups.iter_mut().find(|group| group.iter().any(|other| belongs_to(one, other))) {
            Some(group) => group.push(one),
            None => groups.push(vec![one]),
        }
    }

    let mut found = Vec::new();
    let mut time_searches = Vec::new();
    for group in groups {
        let Some(leading) = describe::leading(&group) else { continue };
        found.extend(describe::parts(snapshot, &group, &leading));
        if leading.queue.is_none() {
            let services = group.iter().map(|one| one.suspect.service.clone()).collect();
            time_searches.push(TimeSearch { suspect: leading, services });
        }
    }
    time_searches.sort_by_key(|search| Reverse((search.suspect.verdict, search.suspect.requests)));
    (found, time_searches)
}

/// Timeouts make requests slow and failed, and the traces may explain only one of the two.
fn belongs_to(one: &Examined<'_>, other: &Examined<'_>) -> bool {
    let is_unexplained_part = one.first_line.is_none() && one.suspect.service == other.suspect.service;
    let is_same = one.origin() == other.origin() || one.fails_on_calls_to(other) || other.fails_on_calls_to(one);
    one.is_at_once(other) && (is_same || is_unexplained_part)
}

/// Whether an incident already shows a marked call.
fn covers(incident: &Cause, call: &Suspect) -> bool {
    let Some(callee) = &call.callee else { return false };
    let is_listed =
        incident.lines.iter().any(|line| line.callee.as_ref() == Some(callee) || line.service == callee.name);
    (is_listed || incident.affected.contains(&callee.name))
        && call.overlaps(incident.since_ms.unwrap_or(0), incident.until_ms.unwrap_or(u64::MAX))
}

/// Whether the caller has an incident whose traces are still being read. Only they show whether the callee has changed,
/// or gets other calls than before.
fn awaits_traces(evidence: &Evidence, call: &Suspect) -> bool {
    evidence.requests.iter().any(|(suspect, requests)| {
        let is_of_caller = suspect.service == call.service && suspect.overlaps(call.since_ms, call.until_ms);
        requests.are_pending && suspect.verdict > Verdict::Unproven && is_of_caller
    })
}

/// Returns `None` if the suspect is no incident.
fn examine<'a>(
    snapshot: &Snapshot<'_>,
    evidence: &'a Evidence,
    suspect: &'a Suspect,
    requests: &'a Requests,
) -> Option<Examined<'a>> {
    let [bad, normal] = [&requests.bad, &requests.normal]
        .map(|drawn| drawn.iter().filter_map(|request| tree(snapshot, evidence, request)).collect());
    let mut examined = Examined { suspect, bad, normal, first_line: None };
    examined.first_line = lines::ranked(snapshot, &examined, &Vec::from_iter(&examined.bad)).into_iter().next();

    let is_shown = examined.first_line.as_ref().is_some_and(|line| line.traces >= TRACES_MIN);
    let is_proven = suspect.queue.is_none() && suspect.verdict > Verdict::Unproven;
    let needs_no_line = if suspect.is_selected() { suspect.symptom == Symptom::Errors } else { is_proven };
    (is_shown || needs_no_line).then_some(examined)
}

fn tree<'a>(snapshot: &Snapshot<'_>, evidence: &'a Evidence, request: &'a Outline) -> Option<Tree<'a>> {
    let mut tree = Tree::new(snapshot, request, evidence.traces.get(&request.trace_id)?);
    // The span of a callee that sends to another node may still be on its way.
    let is_recent = request.end / 1_000_000 + SETTLED_MS / 2 > snapshot.now_ms;
    let mut calls = tree.root.all().into_iter().flat_map(|request| &request.calls);
    let awaits_span = is_recent && calls.any(|call| call.server.is_none() && call.callee.kind == NodeKind::Service);
    tree.has_gaps |= evidence.lacks_spans || awaits_span;
    Some(tree)
}
