//! Keeps the routing of scrape jobs that had different destinations, if their `job` label cannot tell them apart.
//!
//! A [`Flow`] is a source of the old configuration with the destinations that it led to. The targets of each flow get
//! the label [`MARKER`]. The destinations select by that label, and remove it before they send.
//!
//! Limitation: only remote write can remove it, and every scraped source must be able to have rules.

use crate::features::log_sources::marks::MARKER;
use crate::features::relabel::replace;
use crate::graph::{DestinationKind, Flow, Graph, Signal, SourceName, Test, exactly, may_write};
use crate::yaml_output::{Map, Yaml};

pub(super) fn add_if_needed(graph: &mut Graph, flows: &mut [Flow]) {
    let scrapes: Vec<&mut Flow> = flows.iter_mut().filter(|flow| flow.is_from(&SourceName::Scrape)).collect();
    let job_count: usize = scrapes.iter().map(|flow| flow.jobs.len()).sum();
    let scraped_count = graph.sources.all().iter().filter(|source| source.id.kind.is_scraped()).count();
    let all_can_have_rules = job_count == scraped_count;
    if !is_routing_ambiguous(&scrapes) || !all_can_have_rules || !can_carry_label(graph) {
        return;
    }

    for flow in scrapes {
        let mut rule = replace(None, MARKER, Some(Yaml::text(flow.id.as_str())));
        rule.note("target_label", "selects the destinations of these series, which remove it");
        for job in &flow.jobs {
            graph.sources.entry(job.clone()).keys().extend("relabel", vec![rule.clone().into()]);
        }
        flow.mark = Some(vec![Test::new(MARKER, exactly(&flow.id))]);
    }
    remove_label_before_sending(graph);
}

/// Whether two flows have different destinations, although no condition separates their series.
fn is_routing_ambiguous(flows: &[&mut Flow]) -> bool {
    flows.iter().any(|one| flows.iter().any(|other| one.to != other.to && !one.is_apart(other)))
}

fn remove_label_before_sending(graph: &mut Graph) {
    let mut removal = Map::default();
    removal.put("action", Yaml::word("labeldrop"));
    removal.put("regex", Yaml::word(MARKER));
    for destination in graph.destinations.all_mut().iter_mut().filter(|to| to.id.kind == DestinationKind::RemoteWrite) {
        // The removal comes first, because another rule could copy the label.
        let mut rules = vec![removal.clone().into()];
        if let Some(Yaml::List(own)) = destination.keys().get("write_relabel") {
            rules.extend(own.iter().cloned());
        }
        destination.keys().put("write_relabel", Yaml::List(rules));
    }
}

/// Whether the label would reach all destinations of metrics, and they could remove it.
fn can_carry_label(graph: &Graph) -> bool {
    for source in graph.sources.all() {
        // One more label could exceed the job's limit.
        if source.section.keys.map(&["limits"]).is_some_and(|limits| limits.get("labels").is_some()) {
            return false;
        }
        if matches!(source.section.keys.get("metric_relabel"), Some(Yaml::List(rules)) if may_write(rules, MARKER)) {
            return false;
        }
    }

    let mut destinations = graph.destinations.all().iter().filter(|to| to.signals.contains(&Signal::Metrics));
    let all_can_remove_it = destinations.all(|to| to.id.kind == DestinationKind::RemoteWrite || !to.has_series);
    all_can_remove_it && !graph.steps.of(Signal::Metrics, 0).any(|step| step.action.may_change(MARKER))
}
