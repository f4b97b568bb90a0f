//! Keeps the latest report of each node that reports to this gateway, and this node's own report.
//!
//! A silent node leaves the list after an hour, unless its machine is known to exist, or it is an edge with a
//! certificate name of its own. Such an edge stays until an operator removes it. Memory is bounded by [`NODES_MAX`]
//! nodes, each with four strings of [`TEXT_BYTES_MAX`] and a list of at most 10 KiB of problems.

mod edges;
mod findings;
mod lost;
mod unheard;

pub(crate) use lost::families as lost_families;

use crate::exposition::Family;
use api::{FleetNode, NODE_REPORT_INTERVAL, NodeReport, NodeState, ProblemList};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODES_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 512;
/// A node cannot postpone being called silent by naming a longer interval than this.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The interval at which the members of a core exchange their edges. A copied report may be that much older.
pub const EXCHANGE_INTERVAL: Duration = Duration::from_secs(20);
/// A clock that is further off makes records appear at the wrong time, and backends reject some of them.
const CLOCK_OFFSET_MS_MAX: u64 = 300_000;
const REMOVE_AFTER: Duration = Duration::from_secs(3_600);
/// A smaller lag is normal batching, and an older error is considered resolved.
pub const NOTABLE_MS: u64 = 30_000;
/// The maximum number of nodes that have a series of their own in one family.
const NODE_SERIES_MAX: usize = 100;

const STATES: [(&str, NodeState); 4] = [
    ("ok", NodeState::Ok),
    ("behind", NodeState::Behind),
    ("failing", NodeState::Failing),
    ("silent", NodeState::Silent),
];

#[derive(Default)]
pub struct Fleet {
    own: Mutex<Option<NodeReport>>,
    nodes: Mutex<Nodes>,
    unheard: Mutex<unheard::Unheard>,
    /// The names of the silent nodes that have not been removed, each with whether that is certain.
    down: Mutex<BTreeMap<String, bool>>,
    /// Whether a node's name has been that of a machine, for each name that has been looked up.
    is_machine: Mutex<BTreeMap<String, bool>>,
    /// The names of edges under which several keys have joined.
    claimed_twice: Mutex<BTreeSet<String>>,
}

/// The nodes by their IDs.
type Nodes = BTreeMap<String, Node>;

struct Node {
    /// The time at which the report arrived.
    at: Instant,
    report: NodeReport,
    /// The report's list is kept apart, because it is large and few readers need it.
    problems: Option<ProblemList>,
    /// The verified name, which is empty unless the node is an edge.
    edge: String,
    clock_offset_ms: Option<i64>,
    /// Whether the report comes from another member, or from before a restart.
    is_copied: bool,
}

impl Node {
    fn new(report: NodeReport, at: Instant) -> Node {
        let mut report = bounded(report);
        let problems = report.problems.take();
        Node { at, report, problems, edge: String::new(), clock_offset_ms: None, is_copied: false }
    }

    /// A node is silent after it has missed three reports.
    fn is_silent(&self, now: Instant) -> bool {
        let interval = Duration::from_millis(self.report.interval_ms).clamp(NODE_REPORT_INTERVAL, INTERVAL_MAX);
        let allowance = if self.is_copied { 2 * EXCHANGE_INTERVAL } else { Duration::ZERO };
        now.duration_since(self.at) > interval * 7 / 2 + allowance
    }

    fn row_with_problems(&self, id: &str, now: Instant) -> FleetNode {
        let mut row = self.row(id, now);
        row.report.problems.clone_from(&self.problems);
        row
    }

    fn row(&self, id: &str, now: Instant) -> FleetNode {
        let mut report = self.report.clone();
        let has_error = |report: &NodeReport| !report.last_error.is_empty() && report.error_age_ms < NOTABLE_MS;
        if let Some(error) = clock_error(self.clock_offset_ms)
            && !has_error(&report)
        {
            report.last_error = error;
            report.error_age_ms = 0;
        }

        let state = if self.is_silent(now) {
            NodeState::Silent
        } else if has_error(&report) {
            NodeState::Failing
        } else if report.lag_ms > NOTABLE_MS {
            NodeState::Behind
        } else {
            NodeState::Ok
        };
        FleetNode {
            id: id.to_owned(),
            state,
            report_age_ms: now.duration_since(self.at).as_millis() as u64,
            edge: self.edge.clone(),
            clock_offset_ms: self.clock_offset_ms,
            report,
        }
    }
}

fn clock_error(offset_ms: Option<i64>) -> Option<String> {
    let offset_ms = offset_ms.filter(|offset_ms| offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX)?;
    let direction = if offset_ms > 0 { "ahead" } else { "behind" };
    Some(format!("its clock is {} min {direction}", offset_ms.unsigned_abs() / 60_000))
}

/// If the list is full, the node with the oldest report is evicted.
fn insert(nodes: &mut Nodes, id: String, node: Node) {
    nodes.insert(id, node);
    if nodes.len() > NODES_MAX
        && let Some(oldest) = nodes.iter().min_by_key(|(_, node)| node.at).map(|(id, _)| id.clone())
    {
        nodes.remove(&oldest);
    }
}

/// Returns the verified names that only one node uses. The pods of a DaemonSet share theirs, and come and go. So
/// the name of a Kubernetes Service counts as shared even while only one of them is known.
fn own_names(nodes: &Nodes) -> BTreeSet<String> {
    let is_service = |name: &str| name.split('.').nth(2) == Some("svc");
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    for node in nodes.values().filter(|node| !node.edge.is_empty() && !is_service(&node.edge)) {
        *users.entry(&node.edge).or_default() += 1;
    }
    users.into_iter().filter(|(_, users)| *users == 1).map(|(name, _)| name.to_owned()).collect()
}

impl Fleet {
    pub fn set_own(&self, report: NodeReport) {
        *self.own.lock() = Some(bounded(report));
    }

    /// Returns `None` until the first status snapshot has been taken.
    pub fn own(&self) -> Option<NodeReport> {
        self.own.lock().clone()
    }

    /// Stores a report that has arrived over HTTP.
    pub fn record(&self, id: String, report: NodeReport, now: Instant) {
        let mut nodes = self.nodes.lock();
        // A collector may be an edge too.
        let (edge, clock_offset_ms) = nodes.remove(&id).map(|old| (old.edge, old.clock_offset_ms)).unwrap_or_default();
        insert(&mut nodes, id, Node { edge, clock_offset_ms, ..Node::new(report, now) });
    }

    /// Returns the nodes whose own report has arrived here, and not through another member.
    pub fn reporting_here(&self, now: Instant) -> Vec<FleetNode> {
        let nodes = self.nodes.lock();
        nodes.iter().filter(|(_, node)| !node.is_copied).map(|(id, node)| node.row(id, now)).collect()
    }

    /// Returns the nodes that are not silent, with their lists of problems.
    pub fn heard_with_problems(&self, now: Instant) -> Vec<FleetNode> {
        let nodes = self.nodes.lock();
        let heard = nodes.iter().filter(|(_, node)| !node.is_silent(now));
        heard.map(|(id, node)| node.row_with_problems(id, now)).collect()
    }

    /// Notes which nodes are silent although they have not been removed. `machines` returns the names of the existing
    /// machines, if they are known. Only a node that was among them can be found to be removed.
    pub fn note_down(&self, now: Instant, machines: impl FnOnce() -> Option<BTreeSet<Arc<str>>>) {
        let nodes = self.nodes(now);
        let names_where = |is_silent: bool| -> BTreeSet<&str> {
            let chosen = nodes.iter().filter(|node| (node.state == NodeState::Silent) == is_silent);
            chosen.map(|node| node.report.name.as_str()).collect()
        };
        let (silent, heard) = (names_where(true), names_where(false));

        // Listing the machines is expensive, so it is done only for a silent node or a new name.
        let mut is_machine = self.is_machine.lock();
        is_machine.retain(|name, _| silent.contains(name.as_str()) || heard.contains(name.as_str()));
        let is_needed = !silent.is_empty() || heard.iter().any(|name| !is_machine.contains_key(*name));
        let machines = if is_needed { machines() } else { None };
        if let Some(machines) = &machines {
            for name in silent.union(&heard) {
                *is_machine.entry((*name).to_owned()).or_default() |= machines.contains(*name);
            }
        }

        let mut removed = BTreeSet::new();
        let mut down = self.down.lock();
        let before = std::mem::take(&mut *down);
        for name in silent.difference(&heard) {
            let is_certain = match &machines {
                None => before.get(*name) == Some(&true),
                Some(machines) if machines.contains(*name) => true,
                Some(_) if is_machine.get(*name) == Some(&true) => {
                    removed.insert(*name);
                    continue;
                }
                Some(_) => false,
            };
            down.insert((*name).to_owned(), is_certain);
        }

        drop(down);
        if !removed.is_empty() {
            self.nodes.lock().retain(|_, node| node.edge.is_empty() || !removed.contains(node.report.name.as_str()));
        }
    }

    pub fn has_nodes(&self) -> bool {
        let has_reports = !self.nodes.lock().is_empty();
        has_reports || !self.unheard(Instant::now()).is_empty()
    }

    pub fn is_down(&self, name: &str) -> bool {
        self.down.lock().contains_key(name)
    }

    pub(crate) fn families(&self, now: Instant) -> Vec<Family> {
        let states: Vec<NodeState> = self.nodes(now).into_iter().map(|node| node.state).collect();
        let edges = self.edges(now);
        let unheard = self.unheard(now);
        if states.is_empty() && unheard.is_empty() {
            return Vec::new();
        }
        let mut nodes = Family::gauge("bulkhead_fleet_nodes", "Nodes that report to this gateway, by state.");
        for (name, wanted) in STATES {
            let count = states.iter().filter(|state| **state == wanted).count();
            nodes.count(vec![("state", name.to_owned())], count as u64);
        }

        let mut down = Family::gauge("bulkhead_fleet_node_down", "1 while a node is silent and has not been removed.");
        // An edge with a name of its own has its own series.
        let edge_nodes: BTreeSet<&String> = edges.iter().map(|edge| &edge.report.name).collect();
        for name in
            self.down.lock().keys().chain(&unheard).filter(|name| !edge_nodes.contains(name)).take(NODE_SERIES_MAX)
        {
            down.count(vec![("node", name.clone())], 1);
        }
        [nodes, down].into_iter().chain(edges::families(&edges)).collect()
    }

    /// Returns the nodes ordered by urgency, then by losses, then by name.
    pub fn nodes(&self, now: Instant) -> Vec<FleetNode> {
        let mut nodes = self.nodes.lock();
        let is_known_to_exist = |name: &str| self.down.lock().get(name) == Some(&true);
        let own_names = own_names(&nodes);
        nodes.retain(|_, node| {
            now.duration_since(node.at) < REMOVE_AFTER
                || own_names.contains(&node.edge)
                || is_known_to_exist(&node.report.name)
        });

        let mut rows: Vec<FleetNode> = nodes.iter().map(|(id, node)| node.row(id, now)).collect();
        self.mark_claimed_twice(&mut rows);
        rows.sort_by_cached_key(|FleetNode { state, report, .. }| {
            (Reverse((*state, report.lost_records, report.lost_bytes)), report.name.clone())
        });
        rows
    }
}

fn bounded(mut report: NodeReport) -> NodeReport {
    for text in [&mut report.name, &mut report.version, &mut report.last_error] {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.shrink_to_fit();
    }
    report.problems = report.problems.map(crate::problems::for_report);
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_is_down_for_as_long_as_its_machine_exists() {
        let fleet = Fleet::default();
        let start = Instant::now();
        let report = |id: &str, name: &str, at| {
            fleet.record(id.to_owned(), NodeReport { name: name.to_owned(), ..NodeReport::default() }, at)
        };
        let names = ["crashed", "removed", "replaced", "outside of the cluster"];
        let down = |after_s, machines: Option<&[&str]>| {
            let now = start + Duration::from_secs(after_s);
            report("new disk", "replaced", now);
            fleet.note_down(now, || Some(machines?.iter().map(|name| (*name).into()).collect()));
            names.map(|name| fleet.is_down(name))
        };
        for name in names {
            report(name, name, start);
        }

        let remaining = Some(&["crashed", "replaced"][..]);
        assert_eq!(down(30, Some(&names[..3])), [false; 4]);
        assert_eq!(down(40, None), [true, true, false, true]);
        assert_eq!(down(50, remaining), [true, false, false, true]);
        for machines in [remaining, None, remaining] {
            assert_eq!(down(10_000, machines), [true, false, false, false]);
        }
        assert_eq!(down(10_001, Some(&["replaced"])), [false; 4]);
    }

    #[test]
    fn nodes_are_listed_by_urgency_and_removed_after_an_hour() {
        let fleet = Fleet::default();
        let start = Instant::now();
        let now = start + Duration::from_secs(40);
        let error = |error_age_ms| NodeReport { last_error: "503".into(), error_age_ms, ..NodeReport::default() };
        fleet.record("a".into(), error(60_000), now);
        fleet.record("b".into(), NodeReport { lag_ms: 31_000, ..NodeReport::default() }, now);
        fleet.record("c".into(), NodeReport::default(), start);
        fleet.record("d".into(), error(0), now);
        let listed =
            |at| fleet.nodes(at).iter().map(|node| format!("{} {:?}", node.id, node.state)).collect::<Vec<_>>();
        assert_eq!(listed(now), ["d Failing", "c Silent", "b Behind", "a Ok"]);
        assert_eq!(listed(start + REMOVE_AFTER), ["a Silent", "b Silent", "d Silent"]);
    }

    #[test]
    fn a_full_list_evicts_the_oldest_report_and_texts_are_truncated() {
        let fleet = Fleet::default();
        let start = Instant::now();
        for node in 0..=NODES_MAX as u64 {
            let report = NodeReport { name: "é".repeat(TEXT_BYTES_MAX), ..NodeReport::default() };
            fleet.record(node.to_string(), report, start + Duration::from_millis(node));
        }
        let nodes = fleet.nodes(start);
        assert_eq!(nodes.len(), NODES_MAX);
        assert!(nodes.iter().all(|node| node.id != "0" && node.report.name.len() == TEXT_BYTES_MAX));
    }
}
