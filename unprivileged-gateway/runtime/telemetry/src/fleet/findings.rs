//! Reports what this gateway knows about other nodes, and they cannot report themselves: that they are silent, that
//! their clock is wrong, or that two have one name. It also compares the nodes of Kubernetes with those that report.

use super::edges::CLAIMED_TWICE;
use super::{Fleet, clock_error};
use crate::problems::{Counted, Finding, Kind, Moment, Observations, Tally};
use api::{FleetNode, NodeState};
use std::collections::BTreeSet;

const FIND_AGENT: &str = "Find out why the collector pod on this node does not run, or cannot reach the gateway pods.";
const FIND_EDGE: &str = "Check the edge's power and network, or remove it with `gateway edges remove`.";

impl Fleet {
    pub fn observe(&self, now: Moment, observed: &mut Observations) {
        let nodes = self.nodes(now.at);
        let mut heard = BTreeSet::new();
        for node in &nodes {
            if node.state != NodeState::Silent {
                heard.insert(node.report.name.as_str());
                observed.findings.extend(wrong_clock(node));
            } else if self.is_down(&node.report.name) {
                observed.add(silent(node, now.unix_ms));
            }
        }

        for name in self.unheard(now.at) {
            let finding = Finding::new(Kind::NodeSilent, &name, "no collector pod has reported from it", FIND_AGENT);
            observed.add(finding.on_node(&name));
        }
        for name in self.claimed_twice.lock().iter() {
            let remedy = "Run `gateway edges revoke`, and then `gateway edges invite` for each box.";
            observed.add(Finding::new(Kind::NodeFailing, name, CLAIMED_TWICE, remedy).on_node(name));
        }

        let expected = self.unheard.lock().expected.clone();
        let collected = expected.iter().filter(|name| heard.contains(&***name)).count();
        let tally = Tally { total: expected.len() as u64, collected: collected as u64, excluded: 0 };
        observed.coverage.push(Counted::Nodes.coverage(tally, true));
    }
}

fn silent(node: &FleetNode, now_ms: u64) -> Finding {
    let name = &node.report.name;
    let remedy = if node.edge.is_empty() { FIND_AGENT } else { FIND_EDGE };
    let since_ms = now_ms.saturating_sub(node.report_age_ms);
    Finding::new(Kind::NodeSilent, name, "it has stopped reporting", remedy).on_node(name).since(since_ms)
}

fn wrong_clock(node: &FleetNode) -> Option<Finding> {
    let name = &node.report.name;
    let text = format!("{}, so its records get wrong times", clock_error(node.clock_offset_ms)?);
    let finding = Finding::new(Kind::NodeFailing, name, text, "Synchronise its clock.");
    Some(finding.caused_by(format!("clock of {name}")).on_node(name))
}
