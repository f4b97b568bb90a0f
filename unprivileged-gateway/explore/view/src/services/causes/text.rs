//! Writes the sentence of an incident, and its differences with their figures.

use super::super::evidence::Outline;
use super::compare::{Change, Finding};
use super::tree::Tree;
use super::usual::median;
use api::{NodeKind, NodeName, Symptom};
use std::collections::BTreeMap;

/// A sentence names at most this many affected services.
const NAMED_MAX: usize = 3;
/// A version or an instance is mentioned if its share of the bad requests exceeds that of the normal ones by this much.
const ATTRIBUTE_LEAD_MIN: f64 = 0.45;
const ATTRIBUTE_REQUESTS_MIN: usize = 8;

fn described(node: &NodeName) -> String {
    match node.kind {
        NodeKind::Database => format!("the database {}", node.name),
        NodeKind::Queue => format!("the queue {}", node.name),
        NodeKind::Service | NodeKind::External => node.name.clone(),
    }
}

fn duration(ns: f64) -> String {
    match ns / 1e6 {
        ms @ ..10.0 => format!("{ms:.1} ms"),
        ms @ ..1_000.0 => format!("{ms:.0} ms"),
        ms @ ..10_000.0 => format!("{:.1} s", ms / 1e3),
        ms => format!("{:.0} s", ms / 1e3),
    }
}

fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share)
}

/// Returns the median value of the findings, and the median of what is usual.
pub(super) fn figures(findings: &[&Finding<'_>]) -> (f64, f64) {
    (median(findings.iter().map(|it| it.value).collect()), median(findings.iter().map(|it| it.usual).collect()))
}

/// Returns a text such as `front and orders fail`.
fn has_symptom(symptom: Symptom, names: &[&str]) -> String {
    let subject = match names {
        [only] => (*only).to_owned(),
        [first @ .., last] if names.len() <= NAMED_MAX => format!("{} and {last}", first.join(", ")),
        _ => format!("{} and {} other services", names[..names.len().min(2)].join(", "), names.len().saturating_sub(2)),
    };
    let verb = match (symptom, names.len()) {
        (Symptom::Errors, 1) => "fails",
        (Symptom::Errors, _) => "fail",
        (Symptom::Delay, 1) => "is slower",
        (Symptom::Delay, _) => "are slower",
    };
    format!("{subject} {verb}")
}

pub(super) fn without_difference(symptom: Symptom, has_traces: bool, services: &[&str]) -> String {
    let why = if has_traces { "the traces do not show why" } else { "too few traces could be read to tell why" };
    format!("{}, and {why}", has_symptom(symptom, services))
}

/// `route` is the only route that has the symptom, or is empty.
pub(super) fn sentence(
    symptom: Symptom,
    origin: &NodeName,
    findings: &[&Finding<'_>],
    route: &str,
    affected: &[&str],
) -> String {
    let Some(Finding { place, .. }) = findings.first() else { return String::new() };
    let service = &place.service;
    let alone = if route.is_empty() { service.clone() } else { format!("{route} of {service}") };
    let subject = if affected.is_empty() { has_symptom(symptom, &[&alone]) } else { has_symptom(symptom, affected) };
    let who = if affected.is_empty() { "it" } else { service };
    let value = figures(findings).0;

    let reason = match (&place.change, symptom) {
        (Change::Wait(queue), _) => return format!("{service} is {} behind {}", duration(value), described(queue)),
        (Change::Fails, Symptom::Errors) if affected.is_empty() => {
            return format!("{subject}, and the errors begin there");
        }
        (Change::OwnTime, Symptom::Delay) if affected.is_empty() => {
            return format!("{subject}, and the delay begins there");
        }
        (Change::TimeBetween(callee), _) => {
            return format!("{subject}, and the time is lost between {service} and {}", described(callee));
        }
        (Change::CallsLost(callee), _) => {
            return format!("{subject}, and calls to {} fail only from {service}", described(callee));
        }
        (Change::Unconnected, _) => format!("{who} cannot reach several of its callees"),
        (Change::GivesUp(callee), _) => format!("{who} stops waiting for {} after {}", callee.name, duration(value)),
        (Change::Fails, _) => format!("{who} fails"),
        (Change::OwnTime, _) => format!("{who} is slower"),
        (Change::Stall, _) => format!("{who} stalls"),
        (Change::CallsFail(callee), _) => format!("calls to {} fail", described(callee)),
        (Change::CallTime(callee), _) => format!("calls to {} are slower", described(callee)),
        (Change::CallCount(callee), _) if value <= 1.0 => format!("{who} has begun to call {}", described(callee)),
        (Change::CallCount(callee), _) => format!("{who} calls {} {value:.0} times in a request", described(callee)),
        (Change::Status(callee, status), _) if callee == origin => format!("{} responds with {status}", callee.name),
        (Change::Status(callee, status), _) => {
            format!("{who} sends requests to which {} responds with {status}", callee.name)
        }
    };
    format!("{subject} because {reason}")
}

/// Returns the difference that the findings show, and the version or instance that sets their requests apart.
pub(super) fn differences(symptom: Symptom, findings: &[&Finding<'_>], normal: &[&Tree<'_>]) -> Vec<String> {
    let Some(Finding { place, .. }) = findings.first() else { return Vec::new() };
    let service = &place.service;
    let (value, usual) = figures(findings);
    let bad = if symptom == Symptom::Errors { "failed" } else { "slow" };
    let compared = |value: String, usual: String| match normal.len() {
        0 => format!("{value}; no normal trace is stored"),
        _ => format!("{value}, usually {usual}"),
    };
    let times = || compared(duration(value), duration(usual));
    let shares = || compared(format!("{} of the {bad} traces", percent(value)), format!("in {}", percent(usual)));

    let main = match &place.change {
        Change::Fails => format!("{service} is the last service that fails in these traces"),
        Change::CallsFail(callee) | Change::CallsLost(callee) => {
            format!("calls to {} fail in {}", described(callee), shares())
        }
        Change::Unconnected => format!("the calls of {service} fail, while those of other services succeed"),
        Change::GivesUp(callee) => format!("the calls to {} end after {}, and it has not failed", callee.name, times()),
        Change::Status(callee, status) => format!("{} responds with {status} in {}", callee.name, shares()),
        Change::OwnTime => format!("the own work of {service} takes {}", times()),
        Change::Stall => format!("{service} loses time in several places, which together take {}", times()),
        Change::CallTime(callee) => format!("the calls of one request to {} take {}", described(callee), times()),
        Change::TimeBetween(callee) => format!("the time between {service} and {} is {}", callee.name, times()),
        Change::CallCount(callee) => {
            let counts = compared(format!("{value:.0}"), format!("{usual:.0}"));
            format!("the number of calls from {service} to {} is {counts}", described(callee))
        }
        Change::Wait(_) => format!("a message waits {}", times()),
    };

    // The findings of one callee may be those of several callers.
    let bad_requests = findings.iter().filter_map(|it| it.path.last().copied());
    let bad_requests: Vec<&Outline> = bad_requests.filter(|span| span.service == *service).collect();
    let requests = normal.iter().flat_map(|tree| tree.root.all()).map(|request| request.span);
    let normal_requests: Vec<&Outline> = requests.filter(|span| span.service == *service).collect();
    let attribute = |name: &str, value_of: fn(&Outline) -> &str| {
        let (value, share, usual) = leading_value(&bad_requests, &normal_requests, value_of)?;
        let [share, usual] = [share, usual].map(percent);
        Some(format!("{name} {value} of {service} has {share} of these requests, and {usual} of the normal ones"))
    };
    // The instances of a new version are new too.
    let attribute = attribute("version", |span| &span.version).or_else(|| attribute("instance", |span| &span.instance));
    [main].into_iter().chain(attribute).collect()
}

/// Returns the most frequent value among the bad requests, with its share of both groups, if those clearly differ.
fn leading_value<'a>(
    bad: &[&'a Outline],
    normal: &[&Outline],
    value_of: fn(&Outline) -> &str,
) -> Option<(&'a str, f64, f64)> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for span in bad {
        *counts.entry(value_of(span)).or_default() += 1;
    }
    let (value, count) = counts.into_iter().filter(|(value, _)| !value.is_empty()).max_by_key(|(_, count)| *count)?;

    let share = count as f64 / bad.len() as f64;
    let usual = normal.iter().filter(|span| value_of(span) == value).count() as f64 / normal.len() as f64;
    let has_enough = bad.len().min(normal.len()) >= ATTRIBUTE_REQUESTS_MIN;
    (has_enough && share - usual >= ATTRIBUTE_LEAD_MIN).then_some((value, share, usual))
}
