//! Tells scrape jobs apart that led to different destinations, if their `job` is not known.
//!
//! Their targets get a label, by which the destinations select, and which each destination removes before it sends.
//! Limitation: only remote write can remove it, and every scraped source must be able to have rules.

use crate::graph::{DestinationKind, Flow, Graph, Signal, SourceName, Test, exactly};
use crate::read::features::log_sources::marks::MARKER;
use crate::read::features::relabel::{may_write, replace};
use crate::yaml_output::{Map, Yaml};

pub(super) fn add_if_needed(graph: &mut Graph, flows: &mut [Flow]) {
    let scrapes: Vec<&mut Flow> = flows.iter_mut().filter(|flow| flow.is_from(&SourceName::Scrape)).collect();
    let is_needed = scrapes.iter().any(|one| scrapes.iter().any(|other| one.to != other.to && !one.is_apart(other)));
    let job_count: usize = scrapes.iter().map(|flow| flow.jobs.len()).sum();
    let scraped_count = graph.sources.all().iter().filter(|source| source.id.kind.is_scraped()).count();
    if !is_needed || job_count != scraped_count || !can_carry_label(graph) {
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
        if source.section.keys.map(&["limits"]).is_some_and(|limits| limits.get("labels").is_some()) {
            return false;
        }
        if matches!(source.section.keys.get("metric_relabel"), Some(Yaml::List(rules)) if may_write(rules, MARKER)) {
            return false;
        }
    }
    let mut of_metrics = graph.destinations.all().iter().filter(|to| to.signals.contains(&Signal::Metrics));
    of_metrics.all(|to| to.id.kind == DestinationKind::RemoteWrite || !to.has_series)
        && !graph.steps.of(Signal::Metrics, 0).any(|step| step.action.may_change(MARKER))
}
