//! Reports the values of the old chart that nothing has converted.

use super::OldValues;
use crate::conversion::{Conversion, SourceSection};
use crate::report::ItemStatus;
use crate::tree::{is_unset, list, peek};
use crate::value::{Body, Setting};
use crate::yaml_output::Map;
use std::collections::BTreeSet;

const SET_AGAIN: &str = "set what is still needed in the new values";

/// The keys that only say how Alloy itself is run. The gateway's chart has its own.
const UNNEEDED: [&str; 33] = [
    "revisionHistoryLimit",
    "enableStatefulSetAutoDeletePVC",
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
const OF_THE_POD: [&str; 8] = [
    "topologySpreadConstraints",
    "dnsPolicy",
    "extraAnnotations",
    "extraLabels",
    "replicas",
    "service",
    "fullnameOverride",
    "terminationGracePeriodSeconds",
];

/// The keys that Alloy's chart has in the sections whose remaining keys are reported. It ignores any other.
const KEYS_AT_THE_TOP: &str = "nameOverride namespaceOverride fullnameOverride global crds alloy agent image rbac \
    serviceAccount configReloader controller networkPolicy service serviceMonitor ingress extraObjects";
const KEYS_OF_ALLOY: &str = "mode configMap clustering stabilityLevel storagePath enableHttpServerPort listenAddr \
    listenPort listenScheme initialDelaySeconds timeoutSeconds uiPathPrefix enableReporting extraEnv envFrom command \
    extraArgs extraPorts hostAliases mounts securityContext resources lifecycle livenessProbe readinessProbe";
const KEYS_OF_CONTROLLER: &str = "type replicas extraLabels extraAnnotations parallelRollout minReadySeconds \
    hostNetwork hostPID dnsPolicy terminationGracePeriodSeconds revisionHistoryLimit updateStrategy nodeSelector \
    tolerations topologySpreadConstraints priorityClassName podAnnotations podLabels podDisruptionBudget \
    enableStatefulSetAutoDeletePVC autoscaling affinity volumes volumeClaimTemplates initContainers extraContainers";

pub(super) fn report(conversion: &mut Conversion, OldValues { whole, alloy, controller }: OldValues<'_>, result: &Map) {
    report_objects(conversion, whole, result);
    if let Some(policy) = whole.body.peek("networkPolicy").filter(|policy| !is_unset(&policy.value)) {
        policy.mark_all_used();
        let what = "the NetworkPolicy is not converted, because this chart has its own";
        conversion.lost(whole, policy.at, what, "list the allowed senders in `gateway.networkPolicy.producers`");
    }
    // The comparison reports the hosts that are gone.
    whole.body.peek("ingress").inspect(|ingress| ingress.mark_all_used());

    // Values without this key were made of a workload or of another chart's values, where every key had an effect.
    if alloy.body.peek("configMap").is_some() {
        for (part, known) in [(whole, KEYS_AT_THE_TOP), (alloy, KEYS_OF_ALLOY), (controller, KEYS_OF_CONTROLLER)] {
            report_ignored(conversion, part, known);
        }
    }

    // These keys of each section are unread if no new workload has inherited the settings of the old pod.
    let of_controller = ["nodeSelector", "tolerations", "affinity", "podAnnotations", "volumes"];
    for (part, of_pod) in [(alloy, &["resources"][..]), (controller, &of_controller), (whole, &["serviceAccount"])] {
        for entry in unread(part.body) {
            let name = entry.name.as_str();
            let (status, what, fix) = match () {
                () if UNNEEDED.contains(&name) => (ItemStatus::NotNeeded, "is replaced by the new chart's own", ""),
                () if OF_THE_POD.contains(&name) => (ItemStatus::Changed, "is not converted", SET_AGAIN),
                () if of_pod.contains(&name) => {
                    (ItemStatus::Changed, "is not converted, because the pods differ", SET_AGAIN)
                }
                () => (ItemStatus::Lost, "is not converted", SET_AGAIN),
            };
            conversion.report.add(status, entry.at, part.id, format!("`{name}` {what}"), fix);
            entry.mark_all_used();
        }
    }
    mark_unset(whole.body);
}

/// These objects belong to the old release, and may refer to its pods, its Service and its templates.
fn report_objects(conversion: &mut Conversion, whole: SourceSection<'_>, result: &Map) {
    let mut values = String::new();
    result.write(0, &mut values);

    for object in list(whole.body, "extraObjects") {
        let text = |path| Some(peek(object.value.body()?, path)?.opening().to_owned());
        let name = match (text("kind"), text("metadata/name")) {
            (Some(kind), Some(name)) => format!("the {kind} `{name}`"),
            _ => "an object".to_owned(),
        };
        let what = format!("{name} of the old release is not copied, and is deleted with that release");
        let can_be_mounted = matches!(text("kind").as_deref(), Some("ConfigMap" | "Secret" | "ExternalSecret"));
        let is_used = text("metadata/name").is_some_and(|name| values.split_whitespace().any(|word| word == name));
        let fix = if can_be_mounted && is_used {
            "the new pods need it, so give it the annotation `helm.sh/resource-policy: keep` in the old values first"
        } else {
            "if it is still needed, add it to `extraObjects` under another name, with the new Service and labels"
        };
        conversion.lost(whole, object.at, what, fix);
    }
    whole.body.peek("extraObjects").inspect(|objects| objects.mark_all_used());
}

/// Reports the keys of a section that are not among the `known` ones, which are separated by spaces.
pub(super) fn report_ignored(conversion: &mut Conversion, part: SourceSection<'_>, known: &str) {
    for entry in unread(part.body) {
        if !known.split(' ').any(|key| key == entry.name) {
            let what = format!("`{}` is not converted, because Alloy's chart ignores it at this place", entry.name);
            conversion.report.add(ItemStatus::Changed, entry.at, part.id, what, "");
            entry.mark_all_used();
        }
    }
}

/// Reports the remaining keys of a section that affects only how the pods are run.
pub(super) fn report_unread(conversion: &mut Conversion, part: SourceSection<'_>) {
    for entry in unread(part.body) {
        let what = format!("`{}` is not converted", entry.name);
        conversion.report.add(ItemStatus::Changed, entry.at, part.id, what, SET_AGAIN);
        entry.mark_all_used();
    }
    mark_unset(part.body);
}

/// Returns the keys of a section that are set, and that nothing has read.
fn unread(section: &Body) -> Vec<&Setting> {
    let paths: BTreeSet<_> = section.unused_settings().into_iter().map(|(path, _)| path).collect();
    section.0.iter().filter(|entry| paths.contains(&entry.name) && !is_unset(&entry.value)).collect()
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
