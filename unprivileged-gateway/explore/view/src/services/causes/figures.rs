//! Makes the lines that come from the figures, which cover all requests and not only the drawn ones.
//!
//! Invariant: only the marks of a suspect's own time are read.

use super::super::Snapshot;
use super::super::baseline::Mark;
use super::super::chance::CHANGED_ABOVE;
use super::super::service::Readings;
use super::super::suspects::Suspect;
use super::super::track::{Reading, Track};
use super::measure::Subject;
use super::text;
use super::tree::{Tree, service_node};
use api::{IncidentLine, LineKind, NodeName, Symptom};
use std::collections::BTreeSet;

/// Smaller rates double by chance.
const ADDED_PER_S_MIN: f64 = 0.5;

fn mark<'a>(reading: &'a Reading, suspect: &Suspect, symptom: Symptom) -> Option<&'a Mark> {
    reading.marks.iter().find(|mark| mark.symptom == symptom && suspect.overlaps(mark.since_ms, mark.until_ms))
}

fn calls<'a>(service: &'a Readings<'_>, callee: &NodeName) -> Option<(&'a Track, &'a Reading)> {
    let (_, reading) = service.calls.iter().find(|(node, _)| *node == callee)?;
    Some((service.service.calls.get(callee)?, reading))
}

/// Whether the requests of a service, or its calls to a callee, fail more often than they would by chance.
pub(super) fn fails_more(snapshot: &Snapshot<'_>, suspect: &Suspect, service: &str, callee: Option<&NodeName>) -> bool {
    let Some(service) = snapshot.service(service) else { return false };
    let is_failing = |mark: &Mark| mark.symptom == Symptom::Errors && suspect.overlaps(mark.since_ms, mark.until_ms);
    match callee {
        Some(callee) => calls(service, callee).is_some_and(|(_, reading)| reading.marks.iter().any(is_failing)),
        None => service.marks_of_requests().any(is_failing),
    }
}

/// Returns the line of a callee whose calls fail, and which the service has therefore nearly stopped calling. Its own
/// requests then fail without a call, as they do behind a circuit breaker.
pub(super) fn avoided_callee(snapshot: &Snapshot<'_>, suspect: &Suspect, service: &str) -> Option<IncidentLine> {
    let readings = snapshot.service(service)?;
    for (callee, track) in &readings.service.calls {
        let Some(mark) = mark(calls(readings, callee)?.1, suspect, Symptom::Errors) else { continue };
        let time = mark.since_ms..mark.until_ms;
        let calls = track.rates_around(readings.clock, 0, time.clone());
        let requests = readings.service.requests.rates_around(readings.clock, 0, time);
        if let Some(((calls_before, calls), (requests_before, requests))) = calls.zip(requests)
            && calls_before * requests > CHANGED_ABOVE * calls * requests_before
        {
            return marked_call(snapshot, suspect, Symptom::Errors, service, callee);
        }
    }
    None
}

pub(super) fn has_called_before(snapshot: &Snapshot<'_>, suspect: &Suspect, service: &str, callee: &NodeName) -> bool {
    let Some(service) = snapshot.service(service) else { return false };
    let Some((track, reading)) = calls(service, callee) else { return false };
    mark(reading, suspect, Symptom::Delay).is_some()
        || track.first_period().is_some_and(|first| first < service.clock.periods.number(suspect.since_ms))
}

/// Returns the line for all calls of a service to a callee, if they are marked.
pub(super) fn marked_call(
    snapshot: &Snapshot<'_>,
    suspect: &Suspect,
    symptom: Symptom,
    service: &str,
    callee: &NodeName,
) -> Option<IncidentLine> {
    let service = snapshot.service(service)?;
    let mark = mark(calls(service, callee)?.1, suspect, symptom)?;
    let (kind, value, normal) = match symptom {
        Symptom::Errors => (LineKind::FailedCalls, mark.share(), mark.usual_share),
        Symptom::Delay => (LineKind::CallTime, mark.mean_ms, mark.usual_mean_ms),
    };
    let (service, callee) = (service.name.to_owned(), Some(callee.clone()));
    let mut line = IncidentLine { kind, service, callee, value, normal: Some(normal), ..IncidentLine::default() };
    line.text = text::of_line(&line, Subject::default(), "");
    Some(line)
}

/// Adds the deploys and the grown rates of the services in the traces. Each follows the first line about its service or
/// its caller, and has that line's share.
pub(super) fn add_events(
    snapshot: &Snapshot<'_>,
    suspect: &Suspect,
    since_ms: u64,
    bad: &[&Tree<'_>],
    lines: &mut Vec<IncidentLine>,
) {
    let requests: Vec<_> = bad.iter().flat_map(|tree| tree.root.all()).collect();
    let mut names: BTreeSet<String> = requests.iter().map(|request| request.span.service.clone()).collect();
    names.extend(lines.iter().filter_map(|line| Some(line.callee.as_ref()?.name.clone())));
    names.insert(suspect.service.clone());

    let mut events = Vec::new();
    for service in names.iter().filter_map(|name| snapshot.service(name)) {
        let own = requests.iter().filter(|request| request.span.service == service.name);
        let versions: BTreeSet<&str> = own.map(|request| &*request.span.version).collect();
        events.extend(grown_rate(service, suspect));
        events.extend(deploy(service, since_ms, &versions));
    }
    for event in events {
        let node = service_node(&event.service);
        let callers = requests.iter().filter(|request| request.calls.iter().any(|call| call.callee == node));
        let callers: BTreeSet<&str> = callers.map(|request| &*request.span.service).collect();
        let after = lines.iter().position(|line| {
            // A service can fail on a response that a new version of its callee has changed.
            let has_read_it = line.kind == LineKind::Failure && callers.contains(&*line.service);
            line.service == node.name || line.callee.as_ref() == Some(&node) || has_read_it
        });
        match after {
            Some(at) => lines.insert(at + 1, IncidentLine { share: lines[at].share, ..event }),
            None => lines.push(event),
        }
    }
}

/// `versions` are those in the bad traces. A version that was rolled back is not among them.
fn deploy(service: &Readings<'_>, since_ms: u64, versions: &BTreeSet<&str>) -> Option<IncidentLine> {
    let deploy = service.deploy_at(since_ms).filter(|it| versions.is_empty() || versions.contains(&*it.version))?;
    let mut line = IncidentLine {
        kind: LineKind::Deploy,
        service: service.name.to_owned(),
        value: deploy.at_ms as f64,
        version: Some(deploy.version),
        ..IncidentLine::default()
    };
    line.text = text::of_line(&line, Subject::default(), "");
    Some(line)
}

/// Returns the line of the route whose rate has grown the most, if it has doubled.
fn grown_rate(service: &Readings<'_>, suspect: &Suspect) -> Option<IncidentLine> {
    let mut line = IncidentLine { kind: LineKind::Rate, service: service.name.to_owned(), ..IncidentLine::default() };
    let mut added_max = ADDED_PER_S_MIN;
    // The service may have begun to send at any time of its first period.
    let known_from = service.service.requests.first_period()? + 1;
    for (route, track) in &service.service.routes {
        let Some((before, during)) = track.rates_around(service.clock, known_from, suspect.since_ms..suspect.until_ms)
        else {
            continue;
        };
        if during >= CHANGED_ABOVE * before && during - before >= added_max {
            added_max = during - before;
            line = IncidentLine { route: route.clone(), value: during, normal: Some(before), ..line };
        }
    }
    line.normal?;
    line.text = text::of_line(&line, Subject::default(), "");
    Some(line)
}
