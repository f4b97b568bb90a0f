//! Lists the nodes of the service map and the calls between them.

use super::causes::{self, Incidents, service_node};
use super::evidence::Evidence;
use super::service::Readings;
use super::track::Reading;
use super::{Snapshot, UNKNOWN_PEER};
use crate::counts::Counts;
use api::{Call, Figures, MapNode, NodeKind, NodeName, ServiceChange, ServiceMapResponse};
use expression::query::{field_term, phrase};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Puts those that have changed first, and then the busiest.
pub(super) fn by_urgency(a: &Figures, b: &Figures) -> Ordering {
    a.change.cmp(&b.change).then(b.requests_per_s.total_cmp(&a.requests_per_s))
}

/// Returns the search for the spans of one kind that mention a node. An address is split over two attributes, so only
/// its host is searched for.
fn search(service: &str, kind: &str, node: &NodeName) -> String {
    let address = node.name.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let words = match address.filter(|_| node.kind == NodeKind::External) {
        Some((host, port)) => format!(" {} {port}", phrase(host)),
        None if node.kind == NodeKind::Service || node.name == UNKNOWN_PEER => String::new(),
        None => format!(" {}", phrase(&node.name)),
    };
    format!("{} kind={kind}{words}", field_term("service", service))
}

pub(super) fn search_for_calls(service: &str, callee: &NodeName) -> String {
    search(service, if callee.kind == NodeKind::Queue { "producer" } else { "client" }, callee)
}

impl Snapshot<'_> {
    pub(super) fn calls(&self, is_wanted: impl Fn(&NodeName, &NodeName) -> bool) -> Vec<Call> {
        let mut calls = Vec::new();
        for service in &self.services {
            let own = service_node(service.name);
            for (callee, reading) in service.calls.iter().filter(|(callee, _)| is_wanted(&own, callee)) {
                // A callee that is down has no spans in the traces of the failed calls.
                let is_up = |name: &str| {
                    self.service(name).is_some_and(|Readings { requests, .. }| {
                        requests.counts.records > 0 && 2.0 * requests.extra_errors >= reading.extra_errors
                    })
                };
                let is_traced = callee.kind == NodeKind::Service && is_up(&callee.name);
                calls.push(Call {
                    from: own.clone(),
                    to: (*callee).clone(),
                    service: if is_traced { &callee.name } else { service.name }.to_owned(),
                    search: search_for_calls(service.name, callee),
                    figures: reading.figures.clone(),
                });
            }
            for (queue, track) in service.service.messages.iter().filter(|(queue, _)| is_wanted(queue, &own)) {
                calls.push(Call {
                    from: queue.clone(),
                    to: own.clone(),
                    service: service.name.to_owned(),
                    search: search(service.name, "consumer", queue),
                    figures: track.read(service.clock).figures,
                });
            }
        }
        calls.sort_by(|a, b| by_urgency(&a.figures, &b.figures));
        calls
    }

    pub(super) fn map(&self, evidence: &Evidence, has_metrics: impl Fn(&str) -> bool) -> ServiceMapResponse {
        let mut incoming: BTreeMap<&NodeName, Vec<&Reading>> = BTreeMap::new();
        for service in &self.services {
            for (callee, reading) in &service.calls {
                incoming.entry(callee).or_default().push(reading);
            }
            for queue in service.service.messages.keys() {
                incoming.entry(queue).or_default();
            }
        }
        let mut nodes = Vec::new();
        for service in &self.services {
            let node = service_node(service.name);
            let is_called = incoming.remove(&node).is_some();
            if is_called || service.service.part_count() > 0 {
                // The map shows requests, so error lines do not mark a node.
                let is_silent = service.summary(self.oldest_ms, &has_metrics).silent_since_ms.is_some();
                let change = if is_silent { ServiceChange::Silent } else { service.change() };
                let Figures { requests_per_s, errors_per_s, p95_ms, .. } = service.requests.figures;
                nodes.push(MapNode { node, change, requests_per_s, errors_per_s, p95_ms });
            }
        }
        nodes.extend(incoming.into_iter().map(|(node, calls)| MapNode {
            node: node.clone(),
            change: calls.iter().map(|call| call.figures.change).min().unwrap_or_default(),
            requests_per_s: calls.iter().fold(0.0, |sum, call| sum + call.figures.requests_per_s),
            errors_per_s: calls.iter().fold(0.0, |sum, call| sum + call.figures.errors_per_s),
            p95_ms: calls.iter().fold(Counts::default(), |sum, call| sum.merge(&call.counts)).p95_ms(),
        }));
        let mut calls = self.calls(|_, _| true);
        let Incidents { causes, unexplained, .. } = causes::find(self, evidence).at_entries();

        // Only the traces show that the messages of a queue wait.
        for cause in causes.iter().filter(|cause| cause.wait_ms.is_some()) {
            let queue = nodes.iter_mut().filter(|it| it.node == cause.origin).map(|it| &mut it.change);
            let consumed = calls.iter_mut().filter(|it| it.from == cause.origin && it.service == cause.service);
            for change in queue.chain(consumed.map(|it| &mut it.figures.change)) {
                *change = ServiceChange::Slower.min(*change);
            }
        }

        let is_cut = self.is_cut || self.are_calls_cut;
        ServiceMapResponse { nodes, calls, causes, unexplained, is_cut, ..ServiceMapResponse::default() }
    }
}
