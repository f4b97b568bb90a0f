//! Converts the settings of the old pod, most of which have the same keys in our chart.
//!
//! Invariant: a path of the node is mounted only if the new configuration reads it, and then it is read-only.

use super::unconverted::{report_ignored, report_unread};
use super::{OldValues, as_yaml, copy};
use crate::conversion::{Conversion, SourceSection};
use crate::graph::ProbeFiles;
use crate::report::Cost;
use crate::tree::{find, list, peek};
use crate::value::Value;
use crate::yaml_output::{Map, Yaml};

/// Docker keeps the logs here, and the files of pods are links to them.
const DOCKER_LOGS: &str = "/var/lib/docker/containers";
/// The keys below `alloy.mounts` that mount a directory of the node at the same path.
const NAMED_MOUNTS: [(&str, &str); 2] = [("varlog", "/var/log"), ("dockercontainers", DOCKER_LOGS)];
const SELECTOR_LABELS: [&str; 3] =
    ["app.kubernetes.io/name", "app.kubernetes.io/instance", "app.kubernetes.io/component"];
/// The variables that our chart sets, each with the field of the pod that it has.
const OWN_VARIABLES: [(&str, &str); 4] = [
    ("POD_NAME", "metadata.name"),
    ("POD_NAMESPACE", "metadata.namespace"),
    ("POD_IP", "status.podIP"),
    ("K8S_NODE_NAME", "spec.nodeName"),
];

/// `out` must have the workload's `config` already.
pub(super) fn convert(conversion: &mut Conversion, old: OldValues<'_>, files: &ProbeFiles, out: &mut Map) {
    let OldValues { whole, alloy, controller } = old;
    copy(conversion, alloy, "resources", out, "resources");
    for key in ["nodeSelector", "tolerations", "affinity", "priorityClassName", "podAnnotations", "podLabels"] {
        copy(conversion, controller, key, out, key);
    }
    omit_old_labels(conversion, old, out);

    if let Some(account) = whole.below("serviceAccount") {
        service_account(conversion, account, out);
    }
    volumes(conversion, old, files, out);

    let has_flags = |value: &Value| matches!(value, Value::List(items) if !items.is_empty());
    if let Some(flags) = alloy.body.take("extraArgs").filter(|entry| has_flags(&entry.value)) {
        let fix = "add the equivalent settings to `config`";
        conversion.lost(alloy, flags.at, "command-line flags are not converted", fix);
    }
}

/// Removes what refers to the labels by which the old release finds its pods, because the new pods have others.
fn omit_old_labels(conversion: &mut Conversion, OldValues { whole, controller, .. }: OldValues<'_>, out: &mut Map) {
    if let Some(Yaml::Map(labels)) = out.get_mut("podLabels") {
        for label in SELECTOR_LABELS {
            if labels.remove(label).is_some() {
                let what = format!("the label `{label}` of the pods is the new chart's own");
                conversion.changed(controller, what, "check what selects the pods by it");
            }
        }
    }

    if let Some(Yaml::Map(annotations)) = out.get_mut("podAnnotations") {
        let mut keys = Vec::from_iter(annotations.entries().map(|(key, _)| key.to_owned()));
        keys.retain(|key| key.starts_with("container.") || key.starts_with("kubectl.kubernetes.io/default-"));
        for key in keys {
            annotations.remove(&key);
            conversion.changed(controller, format!("the annotation `{key}` names a container of the old pods"), "");
        }
    }

    let labels = out.map(&["podLabels"]).cloned().unwrap_or_default();
    let Some(Yaml::Map(affinity)) = out.get_mut("affinity") else { return };
    let given = ["nameOverride", "fullnameOverride"].map(|key| peek(whole.body, key));
    let names = Vec::from_iter(given.iter().flatten().map(|name| name.opening()).chain(["alloy", "grafana-agent"]));
    for key in ["podAffinity", "podAntiAffinity"] {
        let mut terms = String::new();
        affinity.map(&[key]).inspect(|keys| keys.write(0, &mut terms));
        // The old and the new pods have the same further labels, so they could not share a node during the trial.
        let is_selected = |(name, value): (&str, &Yaml)| {
            terms.contains(name) && value.plain().is_some_and(|value| terms.contains(value))
        };
        if names.iter().any(|name| terms.contains(name)) || labels.entries().any(is_selected) {
            affinity.remove(key);
            let what = format!("`{key}` is not converted, because it selects the old pods");
            conversion.changed(
                controller,
                what,
                "the chart spreads the gateway pods over zones and nodes where it can",
            );
        }
    }
}

/// Removes the variables that our chart sets, because the API server refuses a name twice.
pub(super) fn omit_own_variables(conversion: &mut Conversion, alloy: SourceSection<'_>, out: &mut Map) {
    let Some(Yaml::List(variables)) = out.get_mut("extraEnv") else { return };
    for variable in variables.iter_mut() {
        // Without the name of the old container, the variable has the resources of the new one.
        if let Yaml::Map(keys) = variable
            && keys.map(&["valueFrom", "resourceFieldRef"]).is_some()
        {
            keys.at(&["valueFrom", "resourceFieldRef"]).remove("containerName");
        }
    }
    variables.retain(|variable| {
        let keys = variable.map().cloned().unwrap_or_default();
        let name = keys.get("name").and_then(Yaml::plain);
        let Some((name, field)) = OWN_VARIABLES.iter().find(|(own, _)| name == Some(own)) else { return true };
        let source = keys.map(&["valueFrom", "fieldRef"]).and_then(|it| it.get("fieldPath")?.plain());
        if source != Some(field) {
            let what = format!("the variable {name} now has the pod's `{field}`");
            conversion.lost(alloy, alloy.at, what, "give it another name in the old values, and convert again");
        }
        false
    });
}

/// Removes the limits on the collector's nodes, for an old pod that read the logs of other nodes through the API.
pub(super) fn on_every_node(conversion: &mut Conversion, controller: SourceSection<'_>, out: &mut Map) {
    for key in ["tolerations", "nodeSelector", "affinity"] {
        out.remove(key);
    }

    let what = "the collector runs on every Linux node and mounts `/var/log/pods`, because it reads the files of pods \
        instead of the API";
    conversion.changed(controller, what, "install it in a namespace whose Pod Security level is `privileged`");
}

fn service_account(conversion: &mut Conversion, account: SourceSection<'_>, out: &mut Map) {
    let mut ours = Map::default();
    for key in ["create", "name", "annotations"] {
        copy(conversion, account, key, &mut ours, key);
    }
    report_unread(conversion, account);

    if ours.get("create") != Some(&Yaml::word(false)) && ours.remove("name").is_some() {
        let what = "the service account is named after the new workload, because the old release owns its own";
        conversion.changed(account, what, "give the new account any cloud identity and any roles of the old one");
    }
    if !ours.is_empty() {
        out.put("serviceAccount", ours);
    }
}

fn volumes(conversion: &mut Conversion, old: OldValues<'_>, files: &ProbeFiles, out: &mut Map) {
    let OldValues { alloy, controller, .. } = old;
    let maps = |part: SourceSection<'_>, path: &str| -> Vec<Map> {
        list(part.body, path).iter().filter_map(|item| as_yaml(&item.value).map().cloned()).collect()
    };
    let text = |map: &Map, key: &str| map.get(key).and_then(Yaml::plain).unwrap_or_default().to_owned();
    let (mut mounts, mut volumes) = (maps(alloy, "mounts/extra"), maps(controller, "volumes/extra"));
    let reads_pods = out.map(&["config", "logs", "pods"]).is_some();
    for (key, path) in NAMED_MOUNTS {
        let is_on = find(alloy.body, &format!("mounts/{key}")).is_some_and(|it| it.value == Value::Bool(true));
        let is_read = files.patterns().any(|pattern| mentions(pattern, path)) || (reads_pods && path == DOCKER_LOGS);
        if is_on && is_read {
            let (mut mount, mut volume) = (Map::default(), Map::default());
            mount.put("name", Yaml::text(key));
            mount.put("mountPath", Yaml::text(path));
            volume.put("name", Yaml::text(key));
            volume.at(&["hostPath"]).put("path", Yaml::text(path));
            mounts.push(mount);
            volumes.push(volume);
        }
    }
    let storage = alloy.body.peek("storagePath").map(|path| as_yaml(&path.value));

    // The rules for pods may build a path as a label, but the probe reads those files through its own mount.
    let mut keys = out.map(&["config"]).cloned().unwrap_or_default();
    keys.at(&["logs"]).remove("pods");
    let mut config = String::new();
    keys.write(0, &mut config);

    let mut unused = Vec::new();
    for volume in volumes {
        let name = text(&volume, "name");
        let host_path = volume.map(&["hostPath"]).map(|it| text(it, "path"));
        let has_pod_logs = reads_pods && host_path.as_deref().is_some_and(is_docker_logs);
        // Such a volume holds what the old program wrote, and a claim may allow only one pod.
        let is_storage = volume.has("persistentVolumeClaim") || volume.has("emptyDir");
        if has_pod_logs {
            // The chart mounts each of these roots for the probe.
            out.at(&["probe"]).put("linkRoots", Yaml::List(vec![Yaml::text(DOCKER_LOGS)]));
        }

        let mut is_mounted = false;
        for mut mount in mounts.iter().filter(|mount| mount.get("name") == volume.get("name")).cloned() {
            let path = text(&mount, "mountPath");
            let list_at: &[&str] = match host_path {
                // The volume of Alloy's own storage is replaced by that of the chart.
                _ if mount.get("mountPath") == storage.as_ref() => continue,
                _ if has_pod_logs && is_docker_logs(&path) => continue,
                _ if files.patterns().any(|pattern| mentions(pattern, &path)) => &["probe"],
                _ if mentions(&config, &path) => &[],
                None if !is_storage => &[],
                _ => continue,
            };
            mount.put_if_set("readOnly", host_path.as_ref().map(|_| Yaml::word(true)));
            out.at(list_at).extend("extraVolumeMounts", vec![mount.into()]);
            is_mounted = true;
        }

        if is_mounted {
            out.extend("extraVolumes", vec![volume.into()]);
        } else if !has_pod_logs {
            // The chart mounts the logs of pods itself.
            let is_mounted_by_chart = |path: &String| reads_pods && mentions("/var/log/pods", path);
            unused.extend(host_path.filter(|path| !is_mounted_by_chart(path)));
        }
        if is_storage && !is_mounted {
            conversion.detail(controller, format!("the volume `{name}` is replaced by the new chart's own"));
        }
    }

    for pattern in files.patterns() {
        if !mounts.iter().any(|mount| mentions(pattern, &text(mount, "mountPath"))) {
            let what = format!("no volume of the old pod contains `{pattern}`, so the probe finds no such file");
            let fix = "mount its directory with `collector.extraVolumes` and `collector.probe.extraVolumeMounts`";
            conversion.costly(Cost::Missing, alloy, what, fix);
        }
    }

    for part in alloy.below("mounts").into_iter().chain(controller.below("volumes")) {
        part.body.peek("extra").inspect(|extra| extra.mark_all_used());
        report_ignored(conversion, part, "varlog dockercontainers extra");
        conversion.finish_without(part, &NAMED_MOUNTS.map(|(key, _)| key), "is mounted only if the result reads it");
    }
    if !unused.is_empty() {
        let what =
            format!("these paths of the node are not mounted, because nothing reads them: `{}`", unused.join("`, `"));
        conversion.detail(controller, what);
    }
}

fn is_docker_logs(path: &str) -> bool {
    path.trim_end_matches('/') == DOCKER_LOGS
}

/// Whether a text has this path, or one below it.
fn mentions(text: &str, path: &str) -> bool {
    let path = path.trim_end_matches('/');
    let is_below = |word: &str| word.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    !path.is_empty() && text.split([' ', '\n', '"', '\'', '=', ',']).any(is_below)
}

/// Replaces init containers that only allow profiling with the value for which the chart has its own.
pub(super) fn perf_events(conversion: &mut Conversion, controller: SourceSection<'_>, profiles: bool, out: &mut Map) {
    let allows_profiling = |container: &Value| {
        let mut text = String::new();
        as_yaml(container).map().inspect(|keys| keys.write(0, &mut text));
        text.contains("perf_event_paranoid")
    };
    let all = list(controller.body, "initContainers");
    if profiles && all.iter().any(|container| allows_profiling(&container.value)) {
        out.put("perfEventParanoid", Yaml::word(2));
        let what =
            "`collector.perfEventParanoid` replaces the init container, with the highest value that allows profiling";
        conversion.detail(controller, what);
    }

    if all.iter().all(|container| allows_profiling(&container.value)) {
        controller.body.peek("initContainers").inspect(|entry| entry.mark_all_used());
    }
}
