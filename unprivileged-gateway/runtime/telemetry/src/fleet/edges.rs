//! The edges among the nodes of the fleet, which are known by the names in their certificates.

use super::{Fleet, Node, Nodes, TEXT_BYTES_MAX, insert, own_names};
use crate::exposition::Family;
use api::{FleetNode, NodeReport, NodeState};
use std::time::{Duration, Instant};

const DETAILED_EDGES_MAX: usize = 200;
pub(super) const CLAIMED_TWICE: &str =
    "two boxes have joined under this name; revoke it, and invite each with its own name";

impl Fleet {
    /// Stores the report of an edge, whose verified name is `edge`.
    pub fn record_edge(&self, id: String, edge: &str, report: NodeReport, clock_offset_ms: Option<i64>, now: Instant) {
        let node = Node { edge: edge.to_owned(), clock_offset_ms, ..Node::new(report, now) };
        insert_edge(&mut self.nodes.lock(), id, node);
    }

    /// Adopts a row of [`Fleet::edges`] from another member or an earlier run, unless a newer report is here.
    pub fn adopt_edge(&self, row: FleetNode, now: Instant) {
        let FleetNode { id, mut edge, report, report_age_ms, clock_offset_ms, .. } = row;
        let Some(at) = now.checked_sub(Duration::from_millis(report_age_ms)) else { return };
        edge.truncate(edge.floor_char_boundary(TEXT_BYTES_MAX));

        // The time that an exchange takes makes a report seem younger, so it must not come back as a new one.
        let is_as_new = |node: &Node| node.edge == edge && node.at + Duration::from_secs(5) >= at;
        let mut nodes = self.nodes.lock();
        if !edge.is_empty() && !nodes.values().any(is_as_new) {
            insert_edge(&mut nodes, id, Node { edge, clock_offset_ms, is_copied: true, ..Node::new(report, at) });
        }
    }

    /// Returns the edges that have a name of their own.
    pub fn edges(&self, now: Instant) -> Vec<FleetNode> {
        let nodes = self.nodes.lock();
        let names = own_names(&nodes);
        nodes.iter().filter(|(_, node)| names.contains(&node.edge)).map(|(id, node)| node.row(id, now)).collect()
    }

    /// Returns the edges that are connected to this gateway, for another member. Their size is bounded, because the
    /// problems of all but [`DETAILED_EDGES_MAX`] edges are only counted.
    pub fn connected_edges(&self, now: Instant) -> Vec<FleetNode> {
        let nodes = self.nodes.lock();
        let connected =
            nodes.iter().filter(|(_, node)| !node.edge.is_empty() && !node.is_copied && !node.is_silent(now));
        let mut edges: Vec<FleetNode> = connected.map(|(id, node)| node.row_with_problems(id, now)).collect();
        drop(nodes);

        let lists = edges.iter_mut().filter_map(|node| node.report.problems.as_mut());
        for list in lists.filter(|list| !list.problems.is_empty()).skip(DETAILED_EDGES_MAX) {
            list.omitted = list.omitted.saturating_add(std::mem::take(&mut list.problems).len() as u64);
        }
        edges
    }

    /// Two boxes can use one token at two members that do not reach each other.
    pub fn set_claimed_twice(&self, edge: &str, is_claimed_twice: bool) {
        let mut names = self.claimed_twice.lock();
        if !is_claimed_twice {
            names.remove(edge);
        } else if names.insert(edge.to_owned()) {
            tracing::warn!(name = edge, "{CLAIMED_TWICE}");
        }
    }

    pub(super) fn mark_claimed_twice(&self, rows: &mut [FleetNode]) {
        let names = self.claimed_twice.lock();
        for row in rows.iter_mut().filter(|row| names.contains(&row.edge)) {
            row.report.last_error = CLAIMED_TWICE.to_owned();
            row.report.error_age_ms = 0;
            if row.state != NodeState::Silent {
                row.state = NodeState::Failing;
            }
        }
    }

    pub fn has_edge(&self, edge: &str) -> bool {
        !edge.is_empty() && self.nodes.lock().values().any(|node| node.edge == edge)
    }

    /// Removes the edges for whose name and age of report `is_removed` holds, and returns their IDs.
    pub fn remove_edges(&self, now: Instant, is_removed: impl Fn(&str, Duration) -> bool) -> Vec<String> {
        let is_removed = |node: &Node| !node.edge.is_empty() && is_removed(&node.edge, now.duration_since(node.at));
        self.nodes.lock().extract_if(.., |_, node| is_removed(node)).map(|(id, _)| id).collect()
    }
}

/// An edge with a new disk has a new ID, and replaces its old entry.
fn insert_edge(nodes: &mut Nodes, id: String, node: Node) {
    if !nodes.contains_key(&id) {
        nodes.retain(|_, old| old.edge != node.edge || old.report.name != node.report.name);
    }
    insert(nodes, id, node);
}

pub(super) fn families(edges: &[FleetNode]) -> Vec<Family> {
    if edges.is_empty() {
        return Vec::new();
    }

    let mut info = Family::gauge("bulkhead_edge_info", "1 for each edge that has a name of its own, with its version.");
    let mut silent = Family::gauge("bulkhead_edge_silent", "1 while an edge has missed three reports.");
    let mut contact = Family::gauge("bulkhead_edge_last_contact_age_seconds", "The age of an edge's last report.");
    let mut lag = Family::gauge("bulkhead_edge_lag_seconds", "The age of an edge's backlog in its last report.");
    let mut offset = Family::gauge("bulkhead_edge_clock_offset_seconds", "How far an edge's clock is ahead.");

    for edge in edges {
        let name = || vec![("edge", edge.edge.clone())];
        info.count([name(), vec![("version", edge.report.version.clone())]].concat(), 1);
        silent.count(name(), (edge.state == NodeState::Silent).into());
        contact.real(name(), edge.report_age_ms as f64 / 1e3);
        lag.real(name(), edge.report.lag_ms as f64 / 1e3);
        if let Some(offset_ms) = edge.clock_offset_ms {
            offset.real(name(), offset_ms as f64 / 1e3);
        }
    }
    vec![info, silent, contact, lag, offset]
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn named(name: &str) -> NodeReport {
        NodeReport { name: name.to_owned(), ..NodeReport::default() }
    }

    fn listed(fleet: &Fleet, now: Instant) -> Vec<String> {
        fleet.nodes(now).iter().map(|node| format!("{} {} {:?}", node.id, node.edge, node.state)).collect()
    }

    #[test]
    fn an_edge_with_its_own_name_stays_once_until_it_is_removed() {
        let (fleet, start) = (Fleet::default(), Instant::now());
        fleet.record_edge("old disk".into(), "north", named("till"), None, start);
        fleet.record_edge("new disk".into(), "north", named("till"), None, start);
        fleet.record_edge("pod 1".into(), "collectors", named("n1"), None, start);
        fleet.record_edge("pod 2".into(), "collectors", named("n2"), None, start);
        fleet.record_edge("lone pod".into(), "bulkhead-cluster.telemetry.svc", named("n3"), None, start);

        assert_eq!(listed(&fleet, start + DAY), ["new disk north Silent"]);
        assert_eq!(fleet.remove_edges(start + DAY, |name, age| name == "north" && age == DAY), ["new disk"]);
        assert!(listed(&fleet, start + DAY).is_empty());
    }

    #[test]
    fn the_newer_report_of_two_members_wins() {
        let (here, there, start) = (Fleet::default(), Fleet::default(), Instant::now());
        here.record_edge("1".into(), "north", named("till"), None, start);
        there.record_edge("1".into(), "north", named("till"), None, start + DAY);

        for (from, to) in [(&here, &there), (&there, &here)] {
            to.adopt_edge(from.edges(start + DAY).remove(0), start + DAY);
            assert_eq!(listed(to, start + DAY), ["1 north Ok"]);
        }
    }

    #[test]
    fn rare_reports_are_not_silence_and_a_wrong_clock_is_a_failure() {
        let (fleet, start) = (Fleet::default(), Instant::now());
        fleet.record_edge("1".into(), "rare", NodeReport { interval_ms: 60_000, ..named("a") }, Some(900), start);
        fleet.record_edge("2".into(), "ahead", named("b"), Some(7_200_000), start);

        assert_eq!(fleet.nodes(start)[0].report.last_error, "its clock is 120 min ahead");
        assert_eq!(listed(&fleet, start), ["2 ahead Failing", "1 rare Ok"]);
        assert_eq!(listed(&fleet, start + Duration::from_secs(200)), ["2 ahead Silent", "1 rare Ok"]);
        assert_eq!(listed(&fleet, start + Duration::from_secs(211)), ["1 rare Silent", "2 ahead Silent"]);
    }
}
