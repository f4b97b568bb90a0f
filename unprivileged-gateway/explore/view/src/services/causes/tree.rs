//! Arranges the spans below one request as a tree of requests and the calls between them.
//!
//! Internal spans are folded into their request. The times of a call are on the clock of its caller, so the clocks of
//! two services are never compared. Messages are not followed to their consumers, since a producer does not wait for
//! them.

use super::super::Snapshot;
use super::super::evidence::Outline;
use api::{NodeKind, NodeName};
use std::collections::{HashMap, HashSet};

/// Deeper spans count as part of their ancestor. This also ends a cycle of parents.
const DEPTH_MAX: usize = 100;

pub(super) struct Tree<'a> {
    pub(super) root: Request<'a>,
    /// Whether spans may be missing, so that a request which seems to call nothing may have called something.
    pub(super) has_gaps: bool,
    /// The producer of the message that the request handles.
    pub(super) producer: Option<&'a Outline>,
}

pub(super) struct Request<'a> {
    pub(super) span: &'a Outline,
    /// The calls in the order of their ends.
    pub(super) calls: Vec<Call<'a>>,
}

pub(super) struct Call<'a> {
    /// The client's span, or else the server's.
    pub(super) span: &'a Outline,
    pub(super) callee: NodeName,
    pub(super) server: Option<Request<'a>>,
    pub(super) start: u64,
    pub(super) end: u64,
}

/// How a call has ended, if it has not succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Failed,
    /// The callee has responded with an HTTP status of 4xx.
    Status(u16),
}

impl Call<'_> {
    pub(super) fn outcome(&self) -> Option<Outcome> {
        let server = self.server.as_ref().map(|server| server.span);
        let status = [Some(self.span), server].into_iter().flatten().find_map(Outline::client_error);
        match status {
            _ if server.is_some_and(|server| server.has_failed) => Some(Outcome::Failed),
            Some(status) => Some(Outcome::Status(status)),
            None => self.span.has_failed.then_some(Outcome::Failed),
        }
    }

    pub(super) fn ms(&self) -> f64 {
        self.span.ms()
    }

    /// Returns the time outside the callee's span, if it has one.
    pub(super) fn between_ms(&self) -> Option<f64> {
        Some((self.ms() - self.server.as_ref()?.span.ms()).max(0.0))
    }
}

impl<'a> Request<'a> {
    /// Returns the calls on the critical path, each with the milliseconds for which the request has waited for it.
    pub(super) fn critical_calls(&self) -> Vec<(&Call<'a>, f64)> {
        let mut found = Vec::new();
        let mut end = self.span.end;
        for call in self.calls.iter().rev() {
            let (from, to) = (call.start.max(self.span.start), call.end.min(end));
            if from < to {
                found.push((call, (to - from) as f64 / 1e6));
                end = from;
            }
        }
        found
    }

    /// Returns the time in which no call is under way.
    pub(super) fn own_ms(&self) -> f64 {
        (self.span.ms() - self.critical_calls().iter().map(|(_, ms)| ms).sum::<f64>()).max(0.0)
    }

    /// Returns the highest number of calls that are under way in the middle of one. Times are rounded, so the ends of
    /// successive calls may overlap.
    pub(super) fn concurrency(&self) -> f64 {
        let mut starts: Vec<u64> = self.calls.iter().map(|call| call.start).collect();
        starts.sort_unstable();
        let mut highest = 1;
        for call in self.calls.iter().filter(|call| call.start < call.end) {
            let middle = call.start.midpoint(call.end);
            let ended = self.calls.partition_point(|call| call.end <= middle);
            highest = highest.max(starts.partition_point(|start| *start <= middle).saturating_sub(ended));
        }
        highest as f64
    }

    /// Returns this request and all below it.
    pub(super) fn all(&self) -> Vec<&Request<'a>> {
        let mut all = vec![self];
        let mut next = 0;
        while let Some(request) = all.get(next) {
            all.extend(request.calls.iter().filter_map(|call| call.server.as_ref()));
            next += 1;
        }
        all
    }
}

pub(in super::super) fn service_node(name: &str) -> NodeName {
    NodeName { kind: NodeKind::Service, name: name.to_owned() }
}

struct Builder<'a, 's> {
    snapshot: &'s Snapshot<'s>,
    children: HashMap<u64, Vec<&'a Outline>>,
}

impl<'a> Tree<'a> {
    /// Returns the time from the end of a message's producer to the start of its consumer.
    pub(super) fn wait_ms(&self) -> Option<f64> {
        Some(self.root.span.start.saturating_sub(self.producer?.end) as f64 / 1e6)
    }

    /// `spans` are all known spans of the request's trace.
    pub(super) fn new(snapshot: &Snapshot<'_>, request: &'a Outline, spans: &'a [Outline]) -> Tree<'a> {
        // With unique IDs the spans below a request form a tree, unless the request is its own ancestor.
        let mut ids = HashSet::from([request.id]);
        let others: Vec<&Outline> = spans.iter().filter(|span| ids.insert(span.id)).collect();
        let parent_of = |span: &Outline| others.iter().copied().find(|other| other.id == span.parent);
        let ancestors = std::iter::successors(parent_of(request), |span| parent_of(span)).take(DEPTH_MAX);
        let top = ancestors.last().unwrap_or(request);

        let mut builder = Builder { snapshot, children: HashMap::new() };
        let mut has_gaps = false;
        for span in others.iter().filter(|span| span.parent != 0 && span.id != top.id) {
            let parent = if ids.contains(&span.parent) { Some(span.parent) } else { enclosing(span, request, &others) };
            match parent {
                Some(parent) if !span.is_consumer => builder.children.entry(parent).or_default().push(span),
                _ => has_gaps |= !span.is_consumer,
            }
        }

        let producer = parent_of(request).filter(|_| request.is_consumer);
        Tree { root: builder.request(request, 0), has_gaps, producer }
    }
}

/// Returns the request that a span without its parent belongs to, if only one of its service ran at that time. A rule
/// that drops the spans of a middleware leaves such spans.
fn enclosing(orphan: &Outline, request: &Outline, others: &[&Outline]) -> Option<u64> {
    let mut around = others.iter().copied().chain([request]).filter(|span| {
        span.route.is_some() && span.service == orphan.service && (span.start..=span.end).contains(&orphan.start)
    });
    around.next().filter(|_| orphan.route.is_none() && around.next().is_none()).map(|span| span.id)
}

impl<'a> Builder<'a, '_> {
    fn children(&self, span: &Outline) -> &[&'a Outline] {
        self.children.get(&span.id).map_or(&[], Vec::as_slice)
    }

    fn request(&self, span: &'a Outline, depth: usize) -> Request<'a> {
        let mut calls = Vec::new();
        // A root span may itself be a call.
        if span.callee.is_some() && !self.is_wrapper(span) {
            calls.push(self.call(span, span, depth));
        } else {
            self.add_calls(span, span, depth, &mut calls);
        }
        calls.sort_by_key(|call| call.end);
        Request { span, calls }
    }

    /// Whether a client span only contains the one that makes the call, as that of an SDK contains those of HTTP.
    fn is_wrapper(&self, span: &Outline) -> bool {
        self.children(span).iter().any(|inner| inner.callee.is_some() && inner.service == span.service)
    }

    fn add_calls(&self, request: &Outline, span: &Outline, depth: usize, calls: &mut Vec<Call<'a>>) {
        for child in self.children(span).iter().filter(|_| depth < DEPTH_MAX) {
            if is_server_of(child, span) || child.callee.is_some() && !self.is_wrapper(child) {
                calls.push(self.call(request, child, depth + 1));
            } else {
                self.add_calls(request, child, depth + 1, calls);
            }
        }
    }

    /// `span` is a client span, or the span of a server whose client is not traced.
    fn call(&self, request: &Outline, span: &'a Outline, depth: usize) -> Call<'a> {
        let is_client = span.id == request.id || !is_server_of(span, request);
        let mut servers = self.children(span).iter().copied().filter(|child| is_server_of(child, span));
        let server = if is_client { servers.next_back() } else { Some(span) };
        let callee = match server {
            Some(server) => service_node(&server.service),
            None => self.node_at(span.callee.clone().unwrap_or_default()),
        };

        // A span on another clock is moved into the request.
        let length = span.duration();
        let latest_start = request.end.saturating_sub(length).max(request.start);
        let start = if is_client { span.start } else { span.start.clamp(request.start, latest_start) };
        let server = server.map(|server| self.request(server, depth + 1));
        Call { span, callee, server, start, end: start.saturating_add(length) }
    }

    /// Returns the service that is known to respond at an address.
    fn node_at(&self, named: NodeName) -> NodeName {
        let known = self.snapshot.addresses.get(&named.name).and_then(Option::as_deref);
        let service = known.or(self.snapshot.service(&named.name).map(|service| service.name));
        service.filter(|_| named.kind == NodeKind::External).map_or(named, service_node)
    }
}

fn is_server_of(child: &Outline, parent: &Outline) -> bool {
    child.route.is_some() || child.service != parent.service
}
