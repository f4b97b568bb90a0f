//! Describes an incident by its headline, its lines, its times and the requests that it has hit.

use super::super::suspects::Suspect;
use super::super::times::Times;
use super::super::{Snapshot, map};
use super::tree::{Tree, service_node};
use super::{Examined, Found, figures, lines, text};
use api::{Cause, IncidentLine, LineKind, NodeName, RouteName, Symptom};
use expression::query::field_term;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const LINES_MAX: usize = 6;

/// Returns the node that a line is about. The number of calls is the caller's own doing.
pub(super) fn origin(line: &IncidentLine) -> NodeName {
    match &line.callee {
        Some(callee) if line.kind != LineKind::CallCount => callee.clone(),
        _ => service_node(&line.service),
    }
}

pub(super) fn has_difference(cause: &Cause) -> bool {
    cause.lines.first().is_some_and(|line| line.share > 0.0)
}

/// Returns the suspect that has the times of a group. That is the one next to the difference if possible, since its
/// callers have other incidents too.
pub(super) fn leading(group: &[&Examined<'_>]) -> Option<Suspect> {
    let nearest = group.iter().max_by_key(|one| {
        let is_own = one.first_line.as_ref().map(|line| line.service == one.suspect.service);
        (is_own.is_some(), Reverse(one.suspect.symptom), is_own, one.suspect.requests)
    })?;
    // The mark of another route may span several marks of this one.
    let mut of_route: Vec<&Suspect> = group.iter().map(|one| one.suspect).collect();
    of_route.retain(|suspect| suspect.has_same_requests(nearest.suspect));
    of_route.sort_by_key(|suspect| suspect.since_ms);
    of_route.into_iter().cloned().reduce(Suspect::followed_by)
}

/// Returns an incident for each time between the recoveries of the leading route. The periods of a long
/// range can be longer than a recovery, so that its figures have one mark where those of a short range have two.
pub(super) fn parts(snapshot: &Snapshot<'_>, group: &[&Examined<'_>], leading: &Suspect) -> Vec<Found> {
    let verdict = group.iter().map(|one| one.suspect.verdict).max().unwrap_or_default();
    let of_periods =
        Times { since_ms: leading.since_ms, ended_ms: leading.ended_ms, requests: None, pauses: leading.gaps.clone() };
    let exact = snapshot.times.iter().find(|(search, _)| search.suspect.key() == leading.key());
    let times = exact.map_or(&of_periods, |(_, times)| times);
    let group: Vec<&Examined<'_>> =
        group.iter().copied().filter(|one| one.suspect.symptom == leading.symptom).collect();

    // A request passes several services, so only those of one are counted.
    let of_service = group.iter().filter(|one| one.suspect.service == leading.service);
    let scale = of_service.map(|one| one.suspect.requests).sum::<u64>() as f64 / leading.requests.max(1) as f64;

    let mut found = Vec::new();
    for (time, requests) in times.parts(leading.requests).into_iter().filter(|(time, _)| time.end > leading.range.start)
    {
        let drawn_in = if times.pauses.is_empty() { 0..u64::MAX } else { time.clone() };
        let largest = group.iter().max_by_key(|one| {
            (!bad_within(one, &drawn_in).is_empty(), one.first_line.is_some(), one.explained() as u64)
        });
        let Some(largest) = largest else { continue };
        let mut cause = Cause {
            since_ms: Some(time.start),
            until_ms: Some(time.end).filter(|end| *end < u64::MAX),
            requests: (scale * requests as f64).round() as u64,
            search: format!("{} {}", field_term("service", &leading.service), leading.search(true)),
            ..of_traces(snapshot, largest, &group, &bad_within(largest, &drawn_in), time.start)
        };
        // Without exact times, a delay is known only to the period, which may begin before the deploy.
        if exact.is_none() && leading.symptom == Symptom::Delay && !leading.is_selected() && cause.version.is_some() {
            let deploy = cause.lines.iter().find(|line| line.kind == LineKind::Deploy);
            cause.since_ms = cause.since_ms.max(deploy.map(|line| line.value as u64));
        }
        add_affected(snapshot, &group, &mut cause);
        found.push(Found { cause, size: largest.suspect.excess, verdict });
    }
    found
}

fn bad_within<'a>(examined: &'a Examined<'_>, time: &Range<u64>) -> Vec<&'a Tree<'a>> {
    examined.bad.iter().filter(|tree| time.contains(&(tree.root.span.end / 1_000_000))).collect()
}

fn of_traces(
    snapshot: &Snapshot<'_>,
    examined: &Examined<'_>,
    group: &[&Examined<'_>],
    bad: &[&Tree<'_>],
    since_ms: u64,
) -> Cause {
    let mut lines = lines::ranked(snapshot, examined, bad);
    // The few calls that are still made show why the callee fails.
    if let Some(callee) = group.iter().find(|other| examined.fails_on_calls_to(other))
        && let Some((first, of_callee)) = lines.first().zip(callee.first_line.clone())
    {
        let share = first.share;
        lines.retain(|line| (line.kind, &line.service) != (of_callee.kind, &of_callee.service));
        lines.insert(lines.len().min(1), IncidentLine { share, ..of_callee });
    }
    figures::add_events(snapshot, examined.suspect, since_ms, bad, &mut lines);
    let example = lines.iter().find_map(|line| line.example.clone());
    Cause {
        examined: bad.len() as u64,
        example: example.or(bad.first().map(|tree| tree.root.span.reference())).unwrap_or_default(),
        normal_example: examined.normal.first().map(|tree| tree.root.span.reference()),
        ..with_lines(examined.suspect, lines)
    }
}

/// Returns the incident of a marked call.
pub(super) fn of_call(snapshot: &Snapshot<'_>, suspect: &Suspect) -> Option<Cause> {
    let Suspect { service, symptom, .. } = suspect;
    let callee = suspect.callee.as_ref()?;
    let line = figures::marked_call(snapshot, suspect, *symptom, service, callee)?;
    let mut lines = vec![IncidentLine { share: 1.0, ..line }];
    figures::add_events(snapshot, suspect, suspect.since_ms, &[], &mut lines);

    let is_bad = match symptom {
        Symptom::Errors => "status=error".to_owned(),
        Symptom::Delay => format!("duration>{:.3}ms", suspect.slow_above_ms),
    };
    Some(Cause {
        text: text::of_calls(*symptom, service, callee),
        since_ms: Some(suspect.since_ms),
        until_ms: suspect.ended_ms,
        requests: suspect.requests,
        search: format!("{} {is_bad}", map::search_for_calls(service, callee)),
        ..with_lines(suspect, lines)
    })
}

/// Returns an incident with the fields that follow from its first line.
fn with_lines(suspect: &Suspect, mut lines: Vec<IncidentLine>) -> Cause {
    lines.truncate(LINES_MAX);
    let own = IncidentLine { service: suspect.service.clone(), ..IncidentLine::default() };
    let first = lines.first().filter(|line| line.share > 0.0).unwrap_or(&own);
    let origin = origin(first);
    let mut of_origin = lines.iter().filter(|line| line.service == first.service || line.service == origin.name);
    Cause {
        symptom: suspect.symptom,
        version: of_origin.find_map(|line| line.version.clone()),
        origin,
        service: first.service.clone(),
        wait_ms: (first.kind == LineKind::Wait).then_some(first.value),
        traces: first.traces,
        differences: lines.iter().map(|line| line.text.clone()).collect(),
        lines,
        ..Cause::default()
    }
}

/// Adds the marked services and routes, and the headline that names them.
fn add_affected(snapshot: &Snapshot<'_>, group: &[&Examined<'_>], cause: &mut Cause) {
    // The most distant caller has the most requests below it.
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    let mut routes = BTreeSet::new();
    for Examined { suspect, bad, .. } in group {
        let size = sizes.entry(&suspect.service).or_default();
        *size = bad.iter().map(|tree| tree.root.all().len()).fold(*size, usize::max);
        let names = bad.iter().filter_map(|tree| tree.root.span.route.as_ref()).chain([&suspect.route]);
        routes.extend(
            names
                .filter(|name| !name.is_empty())
                .map(|name| RouteName { service: suspect.service.clone(), route: name.clone() }),
        );
    }
    let mut services: Vec<&str> = sizes.keys().copied().collect();
    services.sort_by_cached_key(|name| Reverse(sizes[name]));
    cause.routes = routes.into_iter().collect();

    cause.text = match (cause.wait_ms, &cause.routes[..]) {
        (Some(wait_ms), _) => text::behind(&cause.service, wait_ms, &cause.origin),
        (None, [only]) if snapshot.service(&only.service).is_some_and(|service| service.routes.len() > 1) => {
            text::has_symptom(cause.symptom, &[&format!("{} of {}", only.route, only.service)])
        }
        (None, _) => text::has_symptom(cause.symptom, &services),
    };
    services.retain(|name| !has_difference(cause) || service_node(name) != cause.origin);
    cause.affected = services.into_iter().map(str::to_owned).collect();
}
