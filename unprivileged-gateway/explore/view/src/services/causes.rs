//! Finds where errors or a delay begin, from the traces of the requests that fail or are slow.
//!
//! Each trace points to one origin, or to none. For a failed request that is the deepest failure that has made it fail.
//! For a slow one it is the service or the callee that has taken more than half of its time. A cause is stated only
//! if enough traces point to it, and more than the usual failures would explain.
//!
//! A response of 4xx is no failure of the callee. A failed call does not explain a failure if far more such calls fail
//! than requests. If the caller has gone on to call another service, that may be a fallback or a rollback, so the trace
//! proves nothing. Neither does it prove that a symptom begins within a service while spans may be missing. Messages
//! are not followed to their consumers, since a producer does not wait for them.

use super::Snapshot;
use super::evidence::{Evidence, Outline, SETTLED_MS, Suspect};
use super::service::since_ms;
use api::{Cause, NodeKind, NodeName, RouteName, SpanReference, Symptom};
use model::sort::CompactSort;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A cause needs this many traces, and this share of those that were examined beyond the share of the usual failures.
const TRACES_MIN: usize = 3;
const SHARE_MIN: f64 = 0.2;
/// If this many calls fail for each request that does, their failures are tolerated rather than retried.
const TOLERATED_FROM: f64 = 5.0;
/// This many calls to one callee, each of which is as fast as usual, are a delay of the caller.
const REPEATS_MIN: usize = 5;
/// Deeper spans count as part of their ancestor. This also ends a cycle of parents.
const DEPTH_MAX: usize = 100;
/// A sentence names at most this many affected services.
const NAMED_MAX: usize = 3;

/// Where one trace says that a symptom begins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    node: NodeName,
    /// Whether it begins in the calls to the node, and not within it.
    is_call: bool,
    /// The callee that the node calls many times in each request.
    repeated: Option<NodeName>,
}

impl Origin {
    fn within(service: &str) -> Origin {
        Origin { node: NodeName { kind: NodeKind::Service, name: service.to_owned() }, is_call: false, repeated: None }
    }

    fn calls_to(node: NodeName) -> Origin {
        Origin { node, is_call: true, repeated: None }
    }
}

/// An origin with the requests that lead to it, the outermost first.
#[derive(Clone)]
struct Finding<'a> {
    origin: Origin,
    path: Vec<&'a Outline>,
    span: &'a Outline,
    /// The number of calls that it stands for.
    calls: usize,
}

struct Trace<'a> {
    snapshot: &'a Snapshot<'a>,
    children: HashMap<u64, Vec<&'a Outline>>,
    /// Whether every span that will arrive is known.
    is_complete: bool,
    /// Whether a node that may have spans of the trace was not read.
    lacks_spans: bool,
}

impl<'a> Trace<'a> {
    /// Returns the spans that a span waits for.
    fn children(&self, span: &Outline) -> impl DoubleEndedIterator<Item = &'a Outline> + use<'a, '_> {
        self.children.get(&span.id).into_iter().flatten().copied().filter(|child| !child.is_consumer)
    }

    /// Returns the calls that a span makes, also through other spans of its service. A call is a client span, or a span
    /// of another service whose client is not traced.
    fn calls(&self, span: &Outline, depth: usize, calls: &mut Vec<&'a Outline>) {
        for child in self.children(span).filter(|_| depth < DEPTH_MAX) {
            let is_wrapper =
                || self.children(child).any(|inner| inner.callee.is_some() && inner.service == child.service);
            if child.route.is_some() || child.service != span.service || child.callee.is_some() && !is_wrapper() {
                calls.push(child);
            } else {
                self.calls(child, depth + 1, calls);
            }
        }
    }

    /// Returns the span of the service that has handled a call.
    fn server(&self, call: &'a Outline) -> Option<&'a Outline> {
        if call.callee.is_none() || call.route.is_some() && call.parent != 0 {
            return Some(call);
        }
        self.children(call).rfind(|child| child.route.is_some() || child.service != call.service)
    }

    /// Returns the node that a call without a server has gone to, or `None` if the server's span may still arrive.
    fn callee(&self, call: &Outline) -> Option<NodeName> {
        let named = call.callee.clone()?;
        let known = self.snapshot.addresses.get(&named.name).and_then(Option::as_deref);
        let service = known.or(self.snapshot.service(&named.name).map(|service| service.name));
        match service.filter(|_| named.kind == NodeKind::External) {
            Some(service) => self.is_complete.then(|| Origin::within(service).node),
            None => (self.is_complete || named.kind != NodeKind::External).then_some(named),
        }
    }

    /// Returns the origin within a service, or `None` if its calls may be among the missing spans.
    fn within(&self, service: &str) -> Option<Origin> {
        (!self.lacks_spans).then(|| Origin::within(service))
    }

    fn is_tolerated(&self, caller: &str, callee: &NodeName) -> bool {
        self.snapshot.service(caller).is_some_and(|service| {
            let calls = service.calls.iter().find(|(node, _)| *node == callee);
            calls.is_some_and(|(_, calls)| {
                calls.figures.errors_per_s >= TOLERATED_FROM * service.requests.figures.errors_per_s
            })
        })
    }

    /// Follows a failed request down to its deepest failure.
    fn failure(&self, request: &'a Outline) -> Option<Finding<'a>> {
        let mut path = vec![request];
        while let Some(&current) = path.last().filter(|_| path.len() < DEPTH_MAX) {
            let mut calls = Vec::new();
            self.calls(current, 0, &mut calls);
            // A root span may itself be a call.
            calls.extend((calls.is_empty() && current.callee.is_some()).then_some(current));
            let has_failed = |call: &&'a Outline| match self.server(call) {
                Some(server) => {
                    server.has_failed || call.has_failed && call.end - call.start < server.end - server.start
                }
                None => call.has_failed && !call.is_client_error,
            };
            let failed = calls.iter().copied().filter(has_failed).max_by_key(|call| call.end);
            let has_gone_on = |failed: &Outline| {
                calls.iter().any(|call| call.start >= failed.end && !call.has_failed && self.server(call).is_some())
            };
            let own = |path| Some(Finding { origin: self.within(&current.service)?, path, span: current, calls: 0 });
            let Some(call) = failed else { return own(path) };
            let server = self.server(call);
            let callee = server.map(|server| Origin::within(&server.service).node).or_else(|| self.callee(call))?;
            match (self.is_tolerated(&current.service, &callee), has_gone_on(call)) {
                (true, true) => return own(path),
                (false, false) => {}
                _ => return None,
            }
            match server.filter(|server| server.has_failed) {
                Some(server) => path.push(server),
                None => return Some(Finding { origin: Origin::calls_to(callee), path, span: call, calls: 1 }),
            }
        }
        None
    }

    /// Adds the time between `from` and `to` that a span and those on its critical path have taken themselves.
    fn add_time(&self, span: &'a Outline, from: u64, to: u64, path: &mut Vec<&'a Outline>, times: &mut Times<'a>) {
        let is_request = span.route.is_some() || path.last().is_none_or(|last| last.service != span.service);
        path.extend(is_request.then_some(span));
        times.depth += 1;
        let mut own = 0;
        let mut end = to;
        for child in self.children(span).rev().filter(|_| times.depth < DEPTH_MAX).collect::<Vec<_>>() {
            // A server's times are those of another clock, so only its duration is used.
            let length = (child.end - child.start).min(end - from);
            let is_remote = child.service != span.service;
            let child_end = if is_remote { end } else { child.end.min(end) };
            let child_start = if is_remote { end - length } else { child.start.max(from) };
            if child_start < child_end {
                own += end - child_end;
                let start = if is_remote { child.start } else { child_start };
                self.add_time(child, start, start + (child_end - child_start), path, times);
                end = child_start;
            }
        }
        own += end - from;
        let server = self.children(span).find(|child| child.service != span.service);
        let origin = match (&span.callee, server) {
            (None, _) => self.within(&span.service),
            (Some(_), Some(server)) => Some(Origin::calls_to(Origin::within(&server.service).node)),
            (Some(_), None) => self.callee(span).map(Origin::calls_to),
        };
        if let Some(origin) = origin {
            times.add(own, Finding { origin, path: path.clone(), span, calls: 1 });
        }
        times.depth -= 1;
        path.truncate(path.len() - usize::from(is_request));
    }

    /// Finds what has taken more than half of the time of a slow request.
    fn delay(&self, request: &'a Outline) -> Option<Finding<'a>> {
        let mut times = Times::default();
        self.add_time(request, request.start, request.end, &mut Vec::new(), &mut times);
        let longest = times.by_origin.into_values().max_by_key(|time| time.total)?;
        let finding = (2 * longest.total > request.end - request.start).then_some(longest.finding)?;
        let caller = &finding.span.service;
        let is_call_slower = self.snapshot.service(caller).is_some_and(|service| {
            service
                .calls
                .iter()
                .any(|(node, calls)| **node == finding.origin.node && calls.figures.slower_since_ms.is_some())
        });
        let is_repeated = finding.calls >= REPEATS_MIN && 2 * longest.largest < longest.total && !is_call_slower;
        if finding.origin.is_call && is_repeated {
            let origin = Origin { repeated: Some(finding.origin.node.clone()), ..self.within(caller)? };
            return Some(Finding { origin, ..finding });
        }
        Some(finding)
    }
}

#[derive(Default)]
struct Times<'a> {
    by_origin: BTreeMap<Origin, Time<'a>>,
    depth: usize,
}

struct Time<'a> {
    total: u64,
    /// The largest part, which `finding` describes.
    largest: u64,
    finding: Finding<'a>,
}

impl<'a> Times<'a> {
    fn add(&mut self, ns: u64, finding: Finding<'a>) {
        let Some(time) = self.by_origin.get_mut(&finding.origin) else {
            self.by_origin.insert(finding.origin.clone(), Time { total: ns, largest: ns, finding });
            return;
        };
        time.total += ns;
        time.finding.calls += 1;
        if ns > time.largest {
            time.largest = ns;
            time.finding = Finding { calls: time.finding.calls, ..finding };
        }
    }
}

/// Returns where the trace of a request points, and `None` if it does not prove anything.
fn examine<'a>(
    snapshot: &'a Snapshot<'a>,
    evidence: &'a Evidence,
    suspect: &Suspect,
    request: &'a Outline,
) -> Option<Finding<'a>> {
    let mut children: HashMap<u64, Vec<&Outline>> = HashMap::new();
    let mut seen = BTreeSet::new();
    // With unique IDs the spans below a request form a tree, unless the request is its own ancestor.
    let spans = evidence.traces.get(&request.trace_id)?.iter();
    for span in spans.filter(|span| span.parent != 0 && span.id != request.id && seen.insert(span.id)) {
        children.entry(span.parent).or_default().push(span);
    }
    for siblings in children.values_mut() {
        siblings.compact_sort_by_key(|span| span.end);
    }
    let now_ms = snapshot.service(&suspect.service)?.clock.now_ms;
    let is_complete = !evidence.lacks_spans && request.end / 1_000_000 + SETTLED_MS / 2 <= now_ms;
    let trace = Trace { snapshot, children, is_complete, lacks_spans: evidence.lacks_spans };
    if suspect.symptom == Symptom::Errors { trace.failure(request) } else { trace.delay(request) }
}

/// The findings that prove one origin, and the number of requests that were examined for them.
#[derive(Default)]
struct Proof<'a> {
    findings: Vec<Finding<'a>>,
    suspects: Vec<&'a Suspect>,
    examined: BTreeSet<&'a str>,
}

/// Returns the causes of errors and then those of delays. Those that affect the most services come first.
pub(super) fn find(snapshot: &Snapshot<'_>, evidence: &Evidence) -> Vec<Cause> {
    let mut proofs: BTreeMap<(Symptom, Origin), Proof<'_>> = BTreeMap::new();
    // The evidence may be a few seconds old.
    let is_marked =
        |suspect: &Suspect| snapshot.service(&suspect.service).is_some_and(|it| it.since_ms(suspect.symptom).is_some());
    for (suspect, requests) in evidence.requests.iter().filter(|(suspect, _)| is_marked(suspect)) {
        let mut by_origin: BTreeMap<Origin, Vec<Finding<'_>>> = BTreeMap::new();
        for finding in requests.iter().filter_map(|request| examine(snapshot, evidence, suspect, request)) {
            by_origin.entry(finding.origin.clone()).or_default().push(finding);
        }
        let usual_share = if suspect.symptom == Symptom::Errors { suspect.usual_share } else { 0.0 };
        let needed = TRACES_MIN.max(((SHARE_MIN + usual_share) * requests.len() as f64).ceil() as usize);
        for (origin, findings) in by_origin.into_iter().filter(|(_, findings)| findings.len() >= needed) {
            let proof = proofs.entry((suspect.symptom, origin)).or_default();
            proof.findings.extend(findings);
            proof.suspects.push(suspect);
            proof.examined.extend(requests.iter().map(|request| &*request.trace_id));
        }
    }
    let mut causes: Vec<Cause> =
        proofs.into_iter().filter_map(|((symptom, origin), proof)| cause(snapshot, symptom, origin, &proof)).collect();
    causes.compact_sort_by_key(|cause| (cause.symptom, std::cmp::Reverse(cause.affected.len())));
    causes
}

fn cause(snapshot: &Snapshot<'_>, symptom: Symptom, origin: Origin, proof: &Proof<'_>) -> Option<Cause> {
    let example = proof.findings.first()?;
    let mut distances: BTreeMap<&str, usize> = BTreeMap::new();
    let mut routes = BTreeSet::new();
    for (distance, request) in proof.findings.iter().flat_map(|finding| finding.path.iter().rev().enumerate()) {
        let known = distances.entry(&request.service).or_default();
        *known = distance.max(*known);
        routes.extend(request.route.clone().map(|route| RouteName { service: request.service.clone(), route }));
    }
    let marked_since = |name: &str| snapshot.service(name)?.since_ms(symptom);
    let is_affected = |name: &&str| (origin.is_call || *name != origin.node.name) && marked_since(name).is_some();
    let mut affected: Vec<&str> = distances.keys().copied().filter(is_affected).collect();
    affected.compact_sort_by_key(|name| std::cmp::Reverse(distances[name]));
    let service = &example.span.service;
    let readings = snapshot.service(service)?;
    let own = proof.suspects.iter().filter(|suspect| suspect.service == *service).map(|suspect| suspect.since_ms).min();
    let of_calls = readings.calls.iter().find(|(node, _)| origin.is_call && **node == origin.node);
    let since_ms = own.or(of_calls.and_then(|(_, calls)| since_ms(calls, symptom)));
    let since_ms = since_ms.or(proof.suspects.iter().map(|suspect| suspect.since_ms).min())?;
    let deploy = readings.deploy_at(since_ms);
    // A delay is known only to the period, which may begin before the deploy.
    let since_ms = match &deploy {
        Some(deploy) if symptom == Symptom::Delay => since_ms.max(deploy.at_ms),
        _ => since_ms,
    };
    let route = match &proof.suspects[..] {
        [only] if affected.is_empty() && readings.routes.len() > 1 => &only.route,
        _ => "",
    };
    let mut text = sentence(symptom, &origin, example.calls, route, &affected);
    text.extend(deploy.iter().map(|deploy| format!(", after the deploy of {service} {}", deploy.version)));
    let traces: BTreeSet<&str> = proof.findings.iter().map(|finding| &*finding.span.trace_id).collect();
    Some(Cause {
        symptom,
        origin: origin.node,
        service: service.clone(),
        affected: affected.into_iter().map(str::to_owned).collect(),
        routes: routes.into_iter().collect(),
        since_ms: Some(since_ms),
        version: deploy.map(|deploy| deploy.version),
        traces: traces.len() as u64,
        examined: proof.examined.len() as u64,
        example: SpanReference {
            trace_id: example.span.trace_id.clone(),
            span_id: format!("{:016x}", example.span.id),
        },
        text,
    })
}

fn described(node: &NodeName) -> String {
    match node.kind {
        NodeKind::Database => format!("the database {}", node.name),
        NodeKind::Queue => format!("the queue {}", node.name),
        NodeKind::Service | NodeKind::External => node.name.clone(),
    }
}

/// `route` is the only route that has the symptom, or is empty.
fn sentence(symptom: Symptom, origin: &Origin, calls: usize, route: &str, affected: &[&str]) -> String {
    let name = &origin.node.name;
    let (subject, is_plural) = match affected {
        [] if route.is_empty() => (name.clone(), false),
        [] => (format!("{route} of {name}"), false),
        [only] => ((*only).to_owned(), false),
        [first @ .., last] if affected.len() <= NAMED_MAX => (format!("{} and {last}", first.join(", ")), true),
        _ => (format!("{} and {} other services", affected[..2].join(", "), affected.len() - 2), true),
    };
    let (singular, plural, noun) = match symptom {
        Symptom::Errors => ("fails", "fail", "errors begin"),
        Symptom::Delay => ("is slower", "are slower", "delay begins"),
    };
    let reason = match &origin.repeated {
        Some(callee) => {
            let who = if affected.is_empty() { "it" } else { name };
            format!(" because {who} calls {} {calls} times in a request", described(callee))
        }
        None if origin.is_call => format!(" because calls to {} {plural}", described(&origin.node)),
        None if affected.is_empty() => format!(", and the {noun} there"),
        None => format!(" because {name} {singular}"),
    };
    format!("{subject} {}{reason}", if is_plural { plural } else { singular })
}
