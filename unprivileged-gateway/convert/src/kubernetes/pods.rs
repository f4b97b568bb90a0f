//! Converts the discovery and the rules by which pods are selected and labelled for logs and profiles.
//!
//! A rule that matches the gateway's own behaviour is not needed, one that copies metadata becomes an entry of
//! `kubernetes.metadata`, and any other is reported.

use super::discovery::api_server;
use super::metadata::{POD_LOGS, PROFILES};
use super::pod_labels::{META, PodLabels};
use super::pod_selection;
use crate::conversion::{Conversion, SourceSection};
use crate::relabel::Rule;
use crate::value::{Text, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Logs,
    Profiles,
}

/// Converts the pod discovery and its rules. Returns whether they keep only pods with the standard annotation.
pub(crate) fn pick(
    conversion: &mut Conversion,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    purpose: Purpose,
) -> bool {
    let (mut labels, mut is_annotated) = (PodLabels::new(conversion, found), false);
    let mut unset = vec!["namespace", "pod", "container", "app", "job"];
    discovery(conversion, found, purpose);
    for part in rules {
        crate::relabel::mark_read(*part);
        let rule = Rule::read(part.body);
        unset.retain(|name| rule.as_ref().is_none_or(|rule| rule.target != *name));
        let is_converted = rule.as_ref().is_some_and(|rule| {
            // The service of a profile has its own sources.
            let is_service = purpose == Purpose::Profiles && rule.target == "service_name";
            if !is_service && labels.apply(*part, rule) {
                return true;
            }
            let is_known = is_known(rule, purpose, &mut is_annotated);
            if rule.action == "replace" && (is_known || rule.target.starts_with("__")) {
                labels.forget(&rule.target);
            }
            is_known
        });
        if !is_converted {
            let (what, fix) = describe(rule.as_ref(), purpose);
            conversion.lost(*part, part.at, what, fix);
        }
    }
    if purpose == Purpose::Logs && !unset.is_empty() {
        let what = format!("lines of pods also get the built-in labels `{}`", unset.join("`, `"));
        conversion.changed(found, what, "list only the labels that you want in `logs.pods.labels`");
    }
    labels.write(conversion, if purpose == Purpose::Logs { POD_LOGS } else { PROFILES });
    is_annotated
}

fn discovery(conversion: &mut Conversion, part: SourceSection<'_>, purpose: Purpose) {
    if let Some(role) = conversion.plain(part, "role").filter(|role| role != "pod") {
        let what = format!("it discovered objects of the role `{role}`, but now all pods are included");
        conversion.lost(part, part.at, what, "drop the other pods' records in `process`");
    }
    let mut limit = None;
    if let Some(namespaces) = part.below("namespaces") {
        let is_own = conversion.flag(namespaces, "own_namespace") == Some(true);
        let names = conversion.texts(namespaces, "names");
        let is_limited = (is_own || !names.is_empty()) && !names.iter().any(Text::is_empty);
        let plain: Option<Vec<String>> = names.iter().map(|name| name.plain().map(str::to_owned)).collect();
        limit = plain.filter(|_| is_limited && !is_own && purpose == Purpose::Logs);
        if is_limited && limit.is_none() {
            pod_selection::not_limited(conversion, namespaces);
        }
    }
    if purpose == Purpose::Logs {
        conversion.pod_selection.add_namespaces(part, limit);
    }
    for selector in part.each("selectors") {
        let words = |name: &str| match selector.body.take(name).map(|entry| &entry.value) {
            Some(Value::Text(text)) => text.clone(),
            _ => Text::default(),
        };
        let (field, label) = (words("field"), words("label"));
        let _role = selector.body.take("role");
        // A probe sees its own node and no other.
        if !label.is_empty() || !(field.is_empty() || field.opening().starts_with("spec.nodeName=")) {
            let fix = "add the label with `kubernetes.metadata`, and drop the other pods' records by it in `process`";
            conversion.lost(part, selector.at, "it was limited by a selector, but now all pods are included", fix);
        }
    }
    api_server(conversion, part);
    conversion.finish(part, &[]);
}

fn is_known(rule: &Rule, purpose: Purpose, is_annotated: &mut bool) -> bool {
    let sources: Vec<&str> = rule.sources.iter().map(|name| name.strip_prefix(META).unwrap_or(name)).collect();
    match rule.action.as_str() {
        "replace" => names(rule, &sources, purpose),
        "keep" | "drop" => {
            let keeps = rule.action == "keep";
            match sources[..] {
                [name] if keeps && rule.regex == "true" && opts_in(name, purpose) => *is_annotated = true,
                ["pod_phase"] => return is_phase(rule, keeps),
                ["pod_container_init"] => return !keeps && rule.regex == "true" && purpose != Purpose::Logs,
                ["pod_node_name"] => return keeps,
                _ => return false,
            }
            true
        }
        "keepequal" => {
            let port = "pod_annotation_profiles_grafana_com_cpu_port";
            let target = rule.target.strip_prefix(META).unwrap_or(&rule.target);
            let pair = (sources.first().copied().unwrap_or_default(), target);
            pair == ("pod_container_port_number", port) || pair == (port, "pod_container_port_number")
        }
        _ => false,
    }
}

/// Whether this is the annotation by which a pod opts in to `purpose`.
fn opts_in(name: &str, purpose: Purpose) -> bool {
    match purpose {
        Purpose::Profiles => name.starts_with("pod_annotation_profiles_grafana_com_") && name.ends_with("_scrape"),
        Purpose::Logs => false,
    }
}

/// Returns whether a rule only drops pods that are not running. Those are never scraped, and their logs are read to the
/// end.
fn is_phase(rule: &Rule, keeps: bool) -> bool {
    let ended = ["Succeeded", "Failed", "Completed", "Pending", "Unknown"];
    rule.alternatives().is_some_and(|phases| {
        phases.iter().all(|phase| if keeps { phase == "Running" } else { ended.contains(&phase.as_str()) })
    })
}

/// Returns whether a rule sets a label that the gateway also sets, from the same source.
fn names(rule: &Rule, sources: &[&str], purpose: Purpose) -> bool {
    let built_in = [("namespace", "namespace"), ("pod_name", "pod"), ("pod_container_name", "container")];
    if built_in
        .iter()
        .any(|(from, to)| sources == [*from] && rule.target == *to && rule.copies(&[&format!("{META}{from}")]))
    {
        return true;
    }
    let annotated = |group: &str| {
        let address = ["__address__", "pod_ip", "pod_container_port_number"];
        let is_expected = |name: &&str| name.starts_with(&format!("pod_annotation_{group}_")) || address.contains(name);
        !sources.is_empty() && sources.iter().all(is_expected) && sources.iter().any(|name| !address.contains(name))
    };
    let sets_address =
        ["__address__", "__scheme__", "__metrics_path__", "__profile_path__"].contains(&rule.target.as_str());
    match purpose {
        Purpose::Profiles => {
            let named =
                ["pod_annotation_profiles_grafana_com_service_name", "pod_annotation_pyroscope_io_service_name"];
            (sets_address && annotated("profiles_grafana_com"))
                || (rule.target == "service_name"
                    && (named.iter().any(|name| sources == [*name]) || is_path(rule, sources)))
        }
        Purpose::Logs => {
            let runtime = sources == ["pod_container_id"] && rule.target == "container_runtime";
            // Promtail reads the pods whose `__host__` is its own, as a probe does.
            let host = sources == ["pod_node_name"] && rule.target == "__host__";
            runtime || host || (rule.target == "job" && is_path(rule, sources)) || rule.target == "__path__"
        }
    }
}

/// Returns whether a rule writes `<namespace>/<container>`.
fn is_path(rule: &Rule, sources: &[&str]) -> bool {
    let joined = rule.separator == "/"
        && matches!(rule.replacement.as_str(), "$1" | "${1}")
        && matches!(rule.regex.as_str(), "(.*)" | "(.+)");
    let written = rule.separator == ";" && matches!(rule.replacement.as_str(), "$1/$2" | "${1}/${2}");
    sources == ["namespace", "pod_container_name"] && (joined || written)
}

fn describe(rule: Option<&Rule>, purpose: Purpose) -> (String, String) {
    let Some(rule) = rule else {
        return ("a rule contains computed values".to_owned(), "check whether it is still needed".to_owned());
    };
    let what = match rule.action.as_str() {
        "replace" if rule.sources.is_empty() => format!("the static label `{}` is not set", rule.target),
        "replace" => format!("the label `{}` is not copied from `{}`", rule.target, rule.sources.join("`, `")),
        "labelmap" => format!("labels are not copied by the pattern `{}`", rule.regex),
        action => format!("a `{action}` rule on `{}` is not applied", rule.sources.join("`, `")),
    };
    let fix = match purpose {
        _ if rule.action == "labelmap" => "list those that queries need in `kubernetes.metadata`".to_owned(),
        _ if rule.action != "replace" => {
            "add a stage to `process`, which can match the values that `kubernetes.metadata` adds".to_owned()
        }
        _ if rule.action == "replace" && rule.sources.is_empty() => {
            "add it to `external_labels` of the destination".to_owned()
        }
        Purpose::Logs => "query by `namespace`, `pod`, `container`, `app` or `job` instead".to_owned(),
        Purpose::Profiles => "query by `service_name`, `namespace`, `pod` or `container` instead".to_owned(),
    };
    (what, fix)
}
