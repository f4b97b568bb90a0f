//! Turns the graph that a reader has built into a configuration of the gateway.
//!
//! [`complete`] resolves what depends on the whole graph, such as the conditions of destinations. [`verified`] writes
//! the result, and loads it into the types of `config`.

pub(crate) mod chart;
mod commands;
mod document;
mod job_labels;
mod labels;
mod listeners;
mod routes;
mod tenants;
pub(crate) mod trial;
mod verify;

use crate::graph::{DestinationKind, Flow, Graph, Signal, SourceId, SourceKind, SourceName};
use document::document;
pub(crate) use verify::verified;

use crate::conversion::{Conversion, SourceSection};
use crate::report::{Cost, ItemStatus};
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The sources that read from the probe, and of those the ones whose records belong to pods.
const OF_NODE: [SourceKind; 5] =
    [SourceKind::Pods, SourceKind::CpuProfiles, SourceKind::Files, SourceKind::Docker, SourceKind::ContainerNames];
const OF_PODS: [SourceKind; 2] = [SourceKind::Pods, SourceKind::CpuProfiles];
/// The sources that find their targets in the whole cluster.
const OF_CLUSTER: [SourceKind; 6] = [
    SourceKind::KubernetesJob,
    SourceKind::ServiceMonitors,
    SourceKind::PodMonitors,
    SourceKind::Probes,
    SourceKind::ScrapeConfigs,
    SourceKind::PulledProfiles,
];

/// Completes the graph, and adds the commands that start the result to the report.
pub(crate) fn complete(conversion: &mut Conversion) {
    name_containers(conversion);
    crate::features::process::line_metrics::route(conversion);
    routes::split_by_address(&mut conversion.graph);
    report_instances(conversion);
    routes::resolve(conversion);
    labels::add_markers(conversion);
    labels::resolve_external(conversion);
    labels::report_added(conversion);
    listeners::complete(conversion);
    report_missing_ends(conversion);
    let is_in_chart = conversion.is_in_chart();
    add_required_sections(&mut conversion.graph, is_in_chart);
    list_pod_attributes(conversion, is_in_chart);
    commands::write(conversion);
}

/// Lets the probe announce the containers to `scrape.containers`, if no source reads their logs anyway.
fn name_containers(conversion: &mut Conversion) {
    let sources = &conversion.graph.sources;
    if !sources.has(SourceKind::Containers) || sources.has(SourceKind::Docker) || conversion.is_in_chart() {
        return;
    }
    let graph = &mut conversion.graph;
    let id = SourceId::from(SourceKind::ContainerNames);
    let part = SourceSection { id: &id.to_string(), at: Default::default(), body: &Body::default() };
    graph.flows.push(Flow::new(part, Signal::Logs, id.source_name(), BTreeSet::new()));
    let mut rule = Map::default();
    rule.put("action", Yaml::word("drop"));
    let section = &mut graph.sources.entry(id).section;
    section.keys.put("relabel", Yaml::List(vec![rule.into()]));
    section.note("gives `scrape.containers` the names and images; the rule keeps the lines from being stored");
    // Without a reader of logs, the gateway would not take the probe's announcements.
    graph.local_view.get_or_insert_default();
    graph.probe_flags.extend(["--containers", "--start-at docker=end"].map(str::to_owned));
}

/// Reports the label that OTLP metrics get when they become series.
fn report_instances(conversion: &mut Conversion) {
    let graph = &conversion.graph;
    let of_otlp = graph.flows.iter().filter(|flow| flow.signal == Signal::Metrics && flow.is_from(&SourceName::Otlp));
    let reached: BTreeSet<_> = of_otlp.flat_map(|flow| &flow.to).collect();
    for to in graph.destinations.all() {
        if !matches!(to.id.kind, DestinationKind::Otlp | DestinationKind::Kafka) && reached.contains(&to.at) {
            let what =
                "OTLP senders without `service.instance.id` get the label `instance` from their pod or their host";
            let fix = "check queries and alerts that compare whole series of such senders";
            conversion.report.add(ItemStatus::Changed, to.at, &to.id.to_string(), what, fix);
        }
    }
}

/// Reports a result that has no source, or no destination.
fn report_missing_ends(conversion: &mut Conversion) {
    let graph = &conversion.graph;
    let is_reported = conversion.report.of(ItemStatus::Lost).any(|item| item.fix.contains("--send-to"));
    if !graph.has_inputs() {
        let what = "the result has no source, so a gateway would collect nothing";
        conversion.report.add(ItemStatus::Changed, Default::default(), "sources", what, "check that this is intended");
    } else if graph.destinations.all().is_empty() && graph.local_view.is_none() && !is_reported {
        let what = "the result has no destination, so it sends nothing";
        conversion.report.add(ItemStatus::Lost, Default::default(), "send", what, "add a destination below `send`");
    }
}

/// Adds the sections that the sources depend on. Our chart sets the probe, the node and the web UI itself.
fn add_required_sections(graph: &mut Graph, is_in_chart: bool) {
    let of_pods = graph.sources.has_any(&OF_PODS);
    let of_cluster = graph.sources.has_any(&OF_CLUSTER);
    if of_pods || of_cluster || graph.sources.has(SourceKind::Events) || !graph.pod_metadata.is_empty() {
        let kubernetes = graph.kubernetes.get_or_insert_default();
        if of_pods && !of_cluster && !is_in_chart {
            kubernetes.keys.put("node", Yaml::Text(Text::variable("K8S_NODE_NAME".to_owned()).optional()));
        }
    }
    if graph.sources.has_any(&OF_NODE) && !is_in_chart {
        let note = "the privileged process that reads the log files and samples the stacks of this node";
        graph.probe.get_or_insert_default().note(note);
    }
    if !graph.web_hosts.is_empty() {
        graph.http.get_or_insert_default().keys.put_list("hosts", graph.web_hosts.clone());
    }
}

/// Gives OTLP records the attributes of their pods that they got before, and no others.
fn list_pod_attributes(conversion: &mut Conversion, is_in_chart: bool) {
    let graph = &mut conversion.graph;
    if is_in_chart && graph.kubernetes.is_none() {
        let what = "the chart lets the new pods list and watch the pods of all namespaces, which the old configuration \
            did not use";
        let fix = "if they must not, set `config.kubernetes: null`, and for the collector also `rbac.create: false`";
        conversion.report.add_costly(Cost::Access, Default::default(), "values", what, fix);
    }
    if !graph.sources.has(SourceKind::Otlp) || graph.kubernetes.is_none() && !is_in_chart {
        return;
    }
    let lists = graph.kubernetes.get_or_insert_default().keys.at(&["attributes"]);
    for signal in Signal::OF_OTLP {
        let names = graph.pod_attributes.get(&signal).into_iter().flatten();
        lists.put(signal.word(), Yaml::List(names.copied().map(Yaml::text).collect()));
    }
}
