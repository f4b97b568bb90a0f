//! Converts values of Grafana's `alloy` chart to values of our chart (`helm/bulkhead`). Those of the charts of the
//! Collector and Promtail are brought into the same form first.
//!
//! Alloy's configuration is a single string in the values, and becomes a structure in ours. Most pod settings keep
//! their names. Storage, cluster, probe and node are left to our chart. Templates in the string must be rendered first.

mod compare;
mod pods;
pub(crate) mod releases;
mod service;
mod workloads;

use crate::conversion::{Conversion, SourceSection, as_text};
use crate::graph::{Graph, ProbeFiles, SourceKind};
use crate::lower::verified;
use crate::read::wrapped::{is_unset, list};
use crate::report::ItemStatus;
use crate::source::Position;
use crate::value::{Body, Node, Value};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;
use workloads::Workloads;

/// The Secret whose keys are the files that the report requests.
const SECRET: &str = "from-alloy";

/// The settings in the default `config` of each workload that open a port or produce records.
const GATEWAY_DEFAULTS: [&[&str]; 5] = [
    &["receive", "otlp"],
    &["receive", "otlp", "grpc"],
    &["receive", "otlp", "http"],
    &["scrape", "self"],
    &["local_view"],
];
const COLLECTOR_DEFAULTS: [&[&str]; 4] =
    [&["logs", "pods"], &["profiles", "cpu"], &["scrape", "self"], &["local_view"]];

/// The limits of autoscaling, each with its key in Alloy's chart, its key in ours, and Alloy's default.
const AUTOSCALING: [(&str, &str, u32); 4] = [
    ("minReplicas", "min", 1),
    ("maxReplicas", "max", 5),
    ("targetCPUUtilizationPercentage", "cpu", 0),
    ("targetMemoryUtilizationPercentage", "memory", 80),
];

const RENAME: &str = "change the queries, alerts and scripts that use the old names";

/// The keys that only say how Alloy itself is run. The gateway's chart has its own.
const UNNEEDED: [&str; 31] = [
    "hostPID",
    "configMap",
    "clustering",
    "mounts",
    "securityContext",
    "livenessProbe",
    "readinessProbe",
    "initialDelaySeconds",
    "timeoutSeconds",
    "lifecycle",
    "mode",
    "stabilityLevel",
    "storagePath",
    "listenAddr",
    "listenPort",
    "listenScheme",
    "uiPathPrefix",
    "enableReporting",
    "enableHttpServerPort",
    "updateStrategy",
    "podDisruptionBudget",
    "parallelRollout",
    "minReadySeconds",
    "volumeClaimTemplates",
    "image",
    "global",
    "rbac",
    "configReloader",
    "crds",
    "nameOverride",
    "namespaceOverride",
];

/// The keys that have no effect on the data, and are reported as changed.
const OF_THE_POD: [&str; 7] = [
    "dnsPolicy",
    "extraAnnotations",
    "extraLabels",
    "replicas",
    "service",
    "fullnameOverride",
    "terminationGracePeriodSeconds",
];

/// The pod settings that many charts have at the top level, but Alloy's chart does not.
const MISPLACED: [&str; 9] = [
    "nodeSelector",
    "tolerations",
    "affinity",
    "resources",
    "podAnnotations",
    "volumes",
    "volumeMounts",
    "extraVolumes",
    "extraVolumeMounts",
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

    let before = compare::Deployment::old(&values, &conversion.graph);
    let Workloads { gateway, collector } = workloads::divide(conversion, whole, was_daemon_set, is_clustered);
    let old = OldValues { whole, alloy, controller };
    // The old pod's settings go to the workload of its kind, or else to the only one.
    let gateway_inherits = gateway.is_some() && (!was_daemon_set || collector.is_none());
    if let Some(graph) = gateway {
        let config = verified(&graph, "gateway.config", &mut conversion.report);
        let mut out = Map::default();
        if gateway_inherits {
            size(conversion, controller, &kind, &mut out);
            service::former(conversion, old, &graph, &mut out);
            service::ingress(conversion, old, &mut out);
        } else {
            out.put("replicas", Yaml::word(1));
            out.at(&["autoscaling"]).put("enabled", Yaml::word(false));
        }
        if is_clustered && gateway_inherits {
            let what = "the replicas authenticate each other with a key, which `helm install` generates";
            conversion.changed(alloy, what, "with `helm template`, create the key yourself and set `existingSecret`");
        }
        report_credentials(conversion, whole, &graph);
        let names = "the StatefulSet, its autoscaler and the `job` of its own metrics are named `bulkhead`, the pods \
            `bulkhead-N`, and their container `gateway`";
        conversion.changed(controller, names, RENAME);
        out.put("config", own_config(config, &GATEWAY_DEFAULTS));
        result.put("gateway", old.complete(conversion, gateway_inherits, &ProbeFiles::default(), out));
    }
    if let Some(graph) = collector {
        let config = verified(&graph, "collector.config", &mut conversion.report);
        let mut out = Map::default();
        let names = "the DaemonSet is named `bulkhead-collector`, its containers `gateway` and `probe`, and the \
            `job` of its PodMonitor `NAMESPACE/bulkhead-collector`";
        conversion.changed(controller, names, RENAME);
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
        result.at(&[unused]).put("enabled", Yaml::word(false));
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
        conversion.changed(whole, what, fix);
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
        let OldValues { whole, alloy, .. } = self;
        if inherits {
            pods::convert(conversion, self, files, &mut out);
        }
        for key in ["extraEnv", "envFrom"] {
            copy(alloy, key, &mut out, key);
        }
        if conversion.has_secrets() {
            out.put("secrets", Yaml::List(vec![Yaml::text(SECRET)]));
            let fix = format!(
                "create it from the files below with `kubectl create secret generic {SECRET} --from-file=NAME=PATH ...`"
            );
            conversion.changed(whole, format!("secrets are read from the keys of the Secret `{SECRET}`"), fix);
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
    if kind == "deployment" {
        let fix = "to use a Deployment, set `kind: Deployment` and `storage: { type: ephemeral }`";
        conversion.changed(controller, "the gateway is a StatefulSet with a volume for each replica", fix);
    }
    // The old charts run one replica by default, and ours two.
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

/// Converts or reports the remaining values.
fn rest(conversion: &mut Conversion, OldValues { whole, alloy, controller }: OldValues<'_>, result: &mut Map) {
    if let Some(monitor) = whole.below("serviceMonitor") {
        if conversion.flag(monitor, "enabled") == Some(true) {
            result.at(&["monitoring"]).put("enabled", Yaml::word(true));
            copy(monitor, "additionalLabels", result.at(&["monitoring"]), "labels");
            report_unread(conversion, monitor);
        }
        conversion.without_effect(monitor, "the ServiceMonitor is turned off");
    }
    copy(whole, "extraObjects", result, "extraObjects");
    if let Some(policy) = whole.body.peek("networkPolicy").filter(|policy| !is_unset(&policy.value)) {
        policy.mark_all_used();
        let what = "the NetworkPolicy is not converted, because this chart has its own";
        conversion.lost(whole, policy.at, what, "list the allowed senders in `gateway.networkPolicy.producers`");
    }
    // The comparison reports the hosts that are gone.
    whole.body.peek("ingress").inspect(|ingress| ingress.mark_all_used());
    // These keys of each section are unread if no new workload has inherited the settings of the old pod.
    let of_controller = ["nodeSelector", "tolerations", "affinity", "podAnnotations", "volumes"];
    for (part, of_pod) in [(alloy, &["resources"][..]), (controller, &of_controller), (whole, &["serviceAccount"])] {
        let unread: BTreeSet<_> = part.body.unused_settings().into_iter().map(|(path, _)| path).collect();
        for entry in part.body.0.iter().filter(|entry| unread.contains(&entry.name) && !is_unset(&entry.value)) {
            let name = entry.name.as_str();
            let fix = "set what is still needed in the new values";
            let (status, what, fix) = match () {
                () if UNNEEDED.contains(&name) => (ItemStatus::NotNeeded, "is replaced by the new chart's own", ""),
                () if OF_THE_POD.contains(&name) => (ItemStatus::Changed, "is not converted", fix),
                () if of_pod.contains(&name) => (ItemStatus::Changed, "is not converted, because the pods differ", fix),
                () if MISPLACED.contains(&name) => {
                    (ItemStatus::Changed, "is not converted, because Alloy's chart ignores it at this place", fix)
                }
                () => (ItemStatus::Lost, "is not converted", fix),
            };
            conversion.report.add(status, entry.at, part.id, format!("`{name}` {what}"), fix);
        }
        for entry in part.body.0.iter().filter(|entry| unread.contains(&entry.name)) {
            entry.mark_all_used();
        }
    }
    mark_unset(whole.body);
}

/// Marks the values that are empty or turned off, because they deploy nothing.
fn mark_unset(values: &Body) {
    for entry in &values.0 {
        if is_unset(&entry.value) {
            entry.mark_all_used();
        } else if let Some(inner) = entry.body() {
            mark_unset(inner);
        }
    }
}

/// Reports the remaining keys of a section that affects only how the pods are run.
fn report_unread(conversion: &mut Conversion, part: SourceSection<'_>) {
    let unread: BTreeSet<_> = part.body.unused_settings().into_iter().map(|(path, _)| path).collect();
    for entry in part.body.0.iter().filter(|entry| unread.contains(&entry.name) && !is_unset(&entry.value)) {
        let what = format!("`{}` is not converted", entry.name);
        let fix = "set what is still needed in the new values";
        conversion.report.add(ItemStatus::Changed, entry.at, part.id, what, fix);
        entry.mark_all_used();
    }
    mark_unset(part.body);
}

/// Copies a setting, keeping its types.
fn copy(part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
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
    if !is_empty {
        out.put(ours, as_yaml(&value));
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
