//! Converts values of Grafana's `alloy` chart to values of our chart (`helm/bulkhead`). Those of the charts of the
//! Collector and Promtail are brought into the same form first.
//!
//! Alloy's configuration is a single string in the values, and becomes a structure in ours. Most pod settings keep
//! their names. Storage, cluster, probe and node are left to our chart. Templates in the string must be rendered first.

mod compare;
mod pods;
pub(crate) mod releases;
mod service;
pub(crate) mod shared;
mod unconverted;
mod workloads;

use crate::conversion::{Conversion, SourceSection};
use crate::graph::{DestinationKind, Graph, ProbeFiles, Source, SourceKind};
use crate::lower::verify::verified;
use crate::report::Cost;
use crate::source::Position;
use crate::tree::{has_helm_template, list};
use crate::value::{Body, Node, Value, as_text};
use crate::yaml_output::{Map, Yaml};
use unconverted::report_unread;
use workloads::Workloads;

/// The Secret whose keys are the files that the report requests.
pub(super) const SECRET: &str = "from-alloy";

/// The settings in the default `config` of each workload that open a port or produce records.
const GATEWAY_DEFAULTS: [&[&str]; 4] =
    [&["receive", "otlp"], &["receive", "otlp", "grpc"], &["receive", "otlp", "http"], &["scrape", "self"]];
const COLLECTOR_DEFAULTS: [&[&str]; 3] = [&["logs", "pods"], &["profiles", "cpu"], &["scrape", "self"]];

/// The limits of autoscaling, each with its key in Alloy's chart, its key in ours, and Alloy's default.
const AUTOSCALING: [(&str, &str, u32); 4] = [
    ("minReplicas", "min", 1),
    ("maxReplicas", "max", 5),
    ("targetCPUUtilizationPercentage", "cpu", 0),
    ("targetMemoryUtilizationPercentage", "memory", 80),
];

/// The objects of the Prometheus operator, which may name Secrets and ConfigMaps.
const OPERATOR_OBJECTS: [SourceKind; 4] =
    [SourceKind::ServiceMonitors, SourceKind::PodMonitors, SourceKind::Probes, SourceKind::ScrapeConfigs];

/// Returns a conversion whose result is for our chart.
pub(crate) fn start() -> Conversion {
    Conversion::in_chart(SECRET)
}

/// Returns the values for a completed graph, with the other `values` of Alloy's chart.
pub(crate) fn convert(conversion: &mut Conversion, start: Position, values: Body) -> Map {
    let whole = SourceSection { id: "values", at: start, body: &values };
    let empty = Body::default();
    let section = |name: &str| whole.below(name).unwrap_or(SourceSection { body: &empty, ..whole });
    let alloy = whole.below("alloy").unwrap_or_else(|| section("agent"));
    let controller = section("controller");
    let kind = conversion.plain(controller, "type").unwrap_or_else(|| "daemonset".to_owned()).to_ascii_lowercase();
    let mut result = Map::default();
    let was_daemon_set = kind == "daemonset";
    let clustering = alloy.below("clustering");
    let is_clustered = clustering.and_then(|clustering| conversion.flag(clustering, "enabled")) == Some(true);
    if let Some(clustering) = clustering {
        conversion.finish_without(clustering, &["name", "portName"], "is replaced by the new chart's own");
    }

    if was_daemon_set && let Some(ignored) = controller.body.peek("autoscaling") {
        ignored.mark_all_used();
        conversion.not_needed(controller, "`autoscaling` has no effect on a DaemonSet");
    }

    let mut before = compare::Deployment::old(&values, &conversion.graph);
    let Workloads { gateway, collector } = workloads::divide(conversion, whole, was_daemon_set, is_clustered);
    let old = OldValues { whole, alloy, controller };
    // The old pod's settings go to the workload of its kind, or else to the only one.
    let gateway_inherits = gateway.is_some() && (!was_daemon_set || collector.is_none());
    if let Some(graph) = gateway {
        let config = verified(&graph, "gateway.config", &mut conversion.report);
        let mut out = Map::default();
        if gateway_inherits {
            size(conversion, controller, &kind, &mut out);
            if let Some(replicas) = avoid_gap(conversion, controller, &graph, &mut out) {
                before.replicas = Some(replicas);
            }
            service::former(conversion, old, &graph, &mut out);
            service::ingress(conversion, old, &mut out);
        } else {
            out.put("replicas", Yaml::word(1));
            out.at(&["autoscaling"]).put("enabled", Yaml::word(false));
        }
        report_credentials(conversion, whole, &graph);
        out.put("config", own_config(config, &GATEWAY_DEFAULTS));
        result.put("gateway", old.complete(conversion, gateway_inherits, &ProbeFiles::default(), out));
    }
    if let Some(graph) = collector {
        let config = verified(&graph, "collector.config", &mut conversion.report);
        let mut out = Map::default();
        let what = "each collector pod uses up to 4 GiB of its node's disk in `/var/lib/bulkhead`, where it also keeps \
            delivered records for six hours";
        let fix = "to change that, set `collector.storage.max` and `collector.config.storage.retain`";
        conversion.costly(Cost::Volume, controller, what, fix);
        out.put("config", own_config(config, &COLLECTOR_DEFAULTS));
        graph.probe_files.put_values(&mut out);
        if was_daemon_set {
            // Our collector tolerates every taint by default, and Alloy's DaemonSet none.
            out.put("tolerations", Yaml::List(Vec::new()));
            service::of_collector(conversion, old, &graph, &mut out);
            pods::perf_events(conversion, controller, graph.sources.has(SourceKind::CpuProfiles), &mut out);
        }
        let mut out = old.complete(conversion, was_daemon_set, &graph.probe_files, out);
        if conversion.reads_pods_of_other_nodes {
            pods::on_every_node(conversion, controller, &mut out);
        }
        result.put("collector", out);
    }
    if let Some(unused) = ["gateway", "collector"].into_iter().find(|name| !result.has(name)) {
        let mut out = Map::default();
        out.put("enabled", Yaml::word(false));
        if unused == "gateway" {
            // `collector.sendThroughGateway` needs replicas that can deliver, and that receive nothing else.
            out.put("config", own_config(Map::default(), &GATEWAY_DEFAULTS));
            out = old.complete(conversion, false, &ProbeFiles::default(), out);
        }
        result.put(unused, out);
        let note = "the chart's other workload; pass the values of your other release too in order to configure it";
        result.note(unused, note);
    }
    rest(conversion, old, &mut result);
    compare::report(conversion, whole, &before, &result);
    conversion.finish(whole, &[]);
    result
}

/// Alloy's chart may read every Secret and ConfigMap, and ours only those that it is told.
fn report_credentials(conversion: &mut Conversion, whole: SourceSection<'_>, graph: &Graph) {
    if OPERATOR_OBJECTS.iter().any(|kind| graph.sources.has(*kind)) {
        let what = "the old release could read all Secrets and ConfigMaps, and the new one reads only those of \
            kube-prometheus-stack";
        let fix =
            "list those of other monitors in `gateway.rbac.credentials`; `gateway problems` names the missing ones";
        conversion.costly(Cost::Missing, whole, what, fix);
    }
}

/// Returns the variable of our chart that has the value of HOSTNAME in Alloy's, which is the name of the node.
pub(crate) fn host_variable(values: &Body) -> &'static str {
    let is_host = |item: &Node| {
        let name = item.value.body().and_then(|variable| as_text(&variable.peek("name")?.value));
        name.is_some_and(|name| name.plain() == Some("HOSTNAME"))
    };
    if list(values, "alloy/extraEnv").iter().any(is_host) { "HOSTNAME" } else { "K8S_NODE_NAME" }
}

/// The sections of Alloy's values.
#[derive(Clone, Copy)]
struct OldValues<'a> {
    whole: SourceSection<'a>,
    alloy: SourceSection<'a>,
    controller: SourceSection<'a>,
}

impl OldValues<'_> {
    /// Completes the values of a workload. One that does not inherit the old pod's settings gets only its variables.
    fn complete(self, conversion: &mut Conversion, inherits: bool, files: &ProbeFiles, mut out: Map) -> Map {
        if inherits {
            pods::convert(conversion, self, files, &mut out);
        }
        for key in ["extraEnv", "envFrom"] {
            copy(conversion, self.alloy, key, &mut out, key);
        }
        pods::omit_own_variables(conversion, self.alloy, &mut out);
        if conversion.has_secrets() {
            out.put("secrets", Yaml::List(vec![Yaml::text(SECRET)]));
        }
        out
    }
}

/// The chart's defaults apply to unset keys, so features that the old file did not use are explicitly set to `null`.
fn own_config(mut config: Map, defaults: &[&[&str]]) -> Map {
    let mut removed = Vec::new();
    for path in defaults {
        let Some((key, parent)) = path.split_last() else { continue };
        if !removed.contains(&parent) && !config.at(parent).has(key) {
            config.at(parent).put(key, Yaml::word("null"));
            removed.push(*path);
        }
    }
    config
}

/// Converts the kind of controller, the number of replicas, and autoscaling.
fn size(conversion: &mut Conversion, controller: SourceSection<'_>, kind: &str, out: &mut Map) {
    // The old charts run one gateway pod by default, and ours two.
    out.put("replicas", Yaml::word(1));
    conversion.put_number(controller, "replicas", out, "replicas");
    let scaling = controller.below("autoscaling").filter(|_| kind != "daemonset");
    let horizontal = scaling.and_then(|scaling| scaling.below("horizontal"));
    let enabled = |conversion: &mut Conversion, part: Option<SourceSection<'_>>| {
        part.and_then(|part| conversion.flag(part, "enabled")) == Some(true)
    };
    let chosen = if enabled(conversion, horizontal) {
        horizontal
    } else {
        scaling.filter(|scaling| enabled(conversion, Some(*scaling)))
    };
    let mut auto = Map::default();
    auto.put("enabled", Yaml::word(chosen.is_some()));
    if let Some(chosen) = chosen {
        for (name, ours, default) in AUTOSCALING {
            auto.put(ours, Yaml::word(default));
            conversion.put_number(chosen, name, &mut auto, ours);
        }
        report_unread(conversion, chosen);
    }
    if let Some(scaling) = scaling.filter(|_| chosen.is_some()) {
        report_unread(conversion, scaling);
    }
    out.put("autoscaling", auto);
}

/// A StatefulSet stops a pod before it starts the new one, so a single gateway pod receives nothing during an upgrade.
/// This adds a second one if that collects nothing twice, and returns the new number as the comparison words it.
fn avoid_gap(
    conversion: &mut Conversion,
    controller: SourceSection<'_>,
    graph: &Graph,
    out: &mut Map,
) -> Option<String> {
    let scaling = out.map(&["autoscaling"]).filter(|keys| keys.has("min")).cloned();
    let fewest = scaling.as_ref().map_or(out.get("replicas"), |keys| keys.get("min"));
    if fewest != Some(&Yaml::word(1)) || !graph.sources.all().iter().any(|source| source.id.kind.is_listener()) {
        return None;
    }

    let has_offer = graph.destinations.all().iter().any(|to| to.id.kind == DestinationKind::Prometheus);
    let is_limited = scaling.as_ref().is_some_and(|keys| keys.get("max") == Some(&Yaml::word(1)));
    if has_offer || is_limited || !graph.sources.all().iter().all(is_collected_once) {
        let what = "the only replica stops before its successor starts, so requests fail during every upgrade";
        let fix = "set `clustered: true` in its jobs, and run two replicas";
        conversion.costly(Cost::Missing, controller, what, fix);
        return None;
    }

    let what = "there are at least two replicas instead of one, so that requests do not fail during an upgrade";
    conversion.changed(controller, what, "");
    out.put("replicas", Yaml::word(2));
    let Some(mut scaling) = scaling else { return Some("2".to_owned()) };
    scaling.put("min", Yaml::word(2));
    let limits = AUTOSCALING.map(|(_, key, _)| scaling.get(key).and_then(Yaml::plain).unwrap_or_default().to_owned());
    out.put("autoscaling", scaling);
    Some(compare::describe_autoscaling(limits))
}

/// Returns whether several replicas get each record of a source only once.
fn is_collected_once(source: &Source) -> bool {
    let kind = source.id.kind;
    match kind {
        SourceKind::Events | SourceKind::Own => true,
        SourceKind::Host | SourceKind::Containers => false,
        _ if kind.is_scraped() || kind == SourceKind::PulledProfiles => {
            let mut text = String::new();
            source.section.keys.write(0, &mut text);
            !text.contains("clustered: false")
        }
        _ => kind.is_listener() || kind.is_consumer() || kind.is_derived(),
    }
}

/// Converts or reports the remaining values.
fn rest(conversion: &mut Conversion, old: OldValues<'_>, result: &mut Map) {
    if let Some(monitor) = old.whole.below("serviceMonitor") {
        if conversion.flag(monitor, "enabled") == Some(true) {
            result.at(&["monitoring"]).put("enabled", Yaml::word(true));
            copy(conversion, monitor, "additionalLabels", result.at(&["monitoring"]), "labels");
            report_unread(conversion, monitor);
        }
        conversion.without_effect(monitor, "the ServiceMonitor is turned off");
    }
    unconverted::report(conversion, old, result);
}

/// Copies a setting, keeping its types. One with a template is reported instead, because our chart does not render it.
fn copy(conversion: &mut Conversion, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
    let Some(value) = part.body.take(name).map(|entry| entry.value.clone()) else { return };
    for inner in part.each(name) {
        inner.body.mark_all_used();
    }
    let is_empty = match &value {
        Value::Null => true,
        Value::Text(text) => text.is_empty(),
        Value::List(items) => items.is_empty(),
        Value::Map(body) => body.0.is_empty(),
        _ => false,
    };
    if uses_release(&value) {
        let what = format!("`{name}` is not converted, because it has a template of the old chart");
        conversion.lost(part, part.at, what, format!("add `{ours}` with the rendered values"));
    } else if !is_empty {
        out.put(ours, as_yaml(&value));
    }
}

fn uses_release(value: &Value) -> bool {
    match value {
        Value::Text(text) => has_helm_template(text.opening()),
        Value::List(items) => items.iter().any(|item| uses_release(&item.value)),
        Value::Map(body) => body.0.iter().any(|entry| uses_release(&entry.value)),
        _ => false,
    }
}

fn as_yaml(value: &Value) -> Yaml {
    match value {
        Value::Bool(flag) => Yaml::word(flag),
        Value::Number(number) => Yaml::word(number),
        Value::Text(text) => Yaml::Text(text.clone()),
        Value::List(items) => Yaml::List(items.iter().map(|item| as_yaml(&item.value)).collect()),
        Value::Map(body) => {
            let mut out = Map::default();
            for entry in &body.0 {
                out.put(&entry.name, as_yaml(&entry.value));
            }
            out.into()
        }
        _ => Yaml::word("null"),
    }
}
