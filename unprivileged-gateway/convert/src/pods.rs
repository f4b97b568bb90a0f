//! Rules by which Alloy's files usually pick and name pods.
//!
//! A rule that matches the gateway's own behaviour in sources, target and expression is not needed; any other is reported.

use crate::conversion::{Conversion, SourceSection};
use crate::relabel::Rule;
use crate::value::{Text, Value};

/// What the pods are found for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Scrape,
    Logs,
    Profiles,
}

/// What the rules specify beyond what is done anyway.
#[derive(Debug, Default)]
pub(crate) struct PodSelection {
    /// Only pods with the usual annotation.
    pub(crate) annotated: bool,
    /// Applications that are left out.
    pub(crate) excluded: Vec<String>,
}

const META: &str = "__meta_kubernetes_";

/// Reads the part that finds pods, and every rule; what has no counterpart is reported.
pub(crate) fn pick(
    conversion: &mut Conversion,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    purpose: Purpose,
) -> PodSelection {
    discovery(conversion, found, purpose);
    let mut picked = PodSelection::default();
    for part in rules {
        part.body.mark_all_read();
        let known = Rule::read(part.body).is_some_and(|rule| is_known(&rule, purpose, &mut picked));
        if !known {
            let (what, fix) = describe(Rule::read(part.body).as_ref(), purpose);
            conversion.lost(*part, part.at, what, fix);
        }
    }
    picked
}

fn discovery(conversion: &mut Conversion, part: SourceSection<'_>, purpose: Purpose) {
    let _role = part.body.take("role");
    if let Some(namespaces) = part.below("namespaces")
        && (!conversion.texts(namespaces, "names").is_empty()
            || conversion.flag(namespaces, "own_namespace") == Some(true))
    {
        let fix = "pods of all namespaces are taken; leave out what you do not want where it is made";
        conversion.lost(part, namespaces.at, "it was limited to some namespaces", fix);
    }
    for selector in part.each("selectors") {
        let words = |name: &str| match selector.body.take(name).map(|entry| &entry.value) {
            Some(Value::Text(text)) => text.clone(),
            _ => Text::default(),
        };
        let (field, label) = (words("field"), words("label"));
        let _role = selector.body.take("role");
        let of_node =
            matches!(field.0.first(), Some(crate::value::Piece::Words(words)) if words.starts_with("spec.nodeName="));
        // A probe sees its own node and no other.
        if !label.is_empty() || !(field.is_empty() || of_node && purpose != Purpose::Scrape) {
            let fix = "pods are not selected by labels or fields here; leave out what you do not want where it is made";
            conversion.lost(part, selector.at, "it was limited by a selector", fix);
        }
    }
    let irrelevant = [
        ("attach_metadata", "is not needed: nodes are named anyway"),
        ("kubeconfig_file", "is `kubernetes.kubeconfig`, if one is needed"),
    ];
    conversion.finish(part, &irrelevant);
}

fn is_known(rule: &Rule, purpose: Purpose, picked: &mut PodSelection) -> bool {
    let sources: Vec<&str> = rule.sources.iter().map(|name| name.strip_prefix(META).unwrap_or(name)).collect();
    match rule.action.as_str() {
        "replace" => names(rule, &sources, purpose),
        "keep" | "drop" => {
            let keeps = rule.action == "keep";
            match sources[..] {
                [name] if keeps && rule.regex == "true" && opts_in(name, purpose) => picked.annotated = true,
                ["pod_phase"] => return is_phase(rule, keeps),
                ["pod_container_init"] => return !keeps && rule.regex == "true" && purpose != Purpose::Logs,
                ["pod_node_name"] => return keeps && purpose != Purpose::Scrape,
                ["pod_label_app_kubernetes_io_name" | "pod_label_app"] if !keeps && purpose == Purpose::Scrape => {
                    let Some(names) = rule.alternatives() else { return false };
                    picked.excluded.extend(names);
                }
                _ => return false,
            }
            true
        }
        "keepequal" => {
            let port = ["pod_annotation_prometheus_io_port", "pod_annotation_profiles_grafana_com_cpu_port"];
            let target = rule.target.strip_prefix(META).unwrap_or(&rule.target);
            let pair = (sources.first().copied().unwrap_or_default(), target);
            port.iter()
                .any(|port| pair == ("pod_container_port_number", port) || pair == (port, "pod_container_port_number"))
        }
        _ => false,
    }
}

/// Whether this is the annotation by which a pod opts in to `purpose`.
fn opts_in(name: &str, purpose: Purpose) -> bool {
    match purpose {
        Purpose::Scrape => name == "pod_annotation_prometheus_io_scrape",
        Purpose::Profiles => name.starts_with("pod_annotation_profiles_grafana_com_") && name.ends_with("_scrape"),
        Purpose::Logs => false,
    }
}

/// Pods that have ended are never scraped; their logs are read to the end.
fn is_phase(rule: &Rule, keeps: bool) -> bool {
    let ended = ["Succeeded", "Failed", "Completed", "Pending", "Unknown"];
    rule.alternatives().is_some_and(|phases| {
        phases.iter().all(|phase| if keeps { phase == "Running" } else { ended.contains(&phase.as_str()) })
    })
}

/// Labels that are set here too, from the same source.
fn names(rule: &Rule, sources: &[&str], purpose: Purpose) -> bool {
    let usual = [("namespace", "namespace"), ("pod_name", "pod"), ("pod_container_name", "container")];
    if usual
        .iter()
        .any(|(from, to)| sources == [*from] && rule.target == *to && rule.copies(&[&format!("{META}{from}")]))
    {
        return true;
    }
    let annotated = |group: &str| {
        let address = ["__address__", "pod_ip", "pod_container_port_number"];
        let fine = |name: &&str| name.starts_with(&format!("pod_annotation_{group}_")) || address.contains(name);
        !sources.is_empty() && sources.iter().all(fine) && sources.iter().any(|name| !address.contains(name))
    };
    let where_to =
        ["__address__", "__scheme__", "__metrics_path__", "__profile_path__"].contains(&rule.target.as_str());
    match purpose {
        Purpose::Scrape => (where_to || rule.target.starts_with("__param_")) && annotated("prometheus_io"),
        Purpose::Profiles => {
            let named =
                ["pod_annotation_profiles_grafana_com_service_name", "pod_annotation_pyroscope_io_service_name"];
            (where_to && annotated("profiles_grafana_com"))
                || (rule.target == "service_name"
                    && (named.iter().any(|name| sources == [*name]) || is_path(rule, sources)))
        }
        Purpose::Logs => {
            let app = sources == ["pod_label_app_kubernetes_io_name"] && rule.target == "app";
            let runtime = sources == ["pod_container_id"] && rule.target == "container_runtime";
            app && rule.copies(&[&format!("{META}pod_label_app_kubernetes_io_name")])
                || runtime
                || (rule.target == "job" && is_path(rule, sources))
                || rule.target == "__path__"
        }
    }
}

/// `<namespace>/<container>`.
fn is_path(rule: &Rule, sources: &[&str]) -> bool {
    let joined = rule.separator == "/"
        && matches!(rule.replacement.as_str(), "$1" | "${1}")
        && matches!(rule.regex.as_str(), "(.*)" | "(.+)");
    let written = rule.separator == ";" && matches!(rule.replacement.as_str(), "$1/$2" | "${1}/${2}");
    sources == ["namespace", "pod_container_name"] && (joined || written)
}

fn describe(rule: Option<&Rule>, purpose: Purpose) -> (String, String) {
    let Some(rule) = rule else {
        return ("a rule holds computed values".to_owned(), "look whether it is still needed".to_owned());
    };
    let monitor = "write a PodMonitor for these pods: its `relabelings` hold here".to_owned();
    let what = match rule.action.as_str() {
        "replace" if rule.sources.is_empty() => format!("the fixed label `{}` is not set", rule.target),
        "replace" => format!("the label `{}` is not taken from `{}`", rule.target, rule.sources.join("`, `")),
        "labelmap" => "labels of the pod are not copied".to_owned(),
        action => format!("a rule selects by `{}` ({action})", rule.sources.join("`, `")),
    };
    let fix = match purpose {
        Purpose::Scrape => monitor,
        _ if rule.action == "replace" && rule.sources.is_empty() => {
            "add it to `external_labels` of the destination".to_owned()
        }
        Purpose::Logs => "query by `namespace`, `pod`, `container`, `app` or `job` instead".to_owned(),
        Purpose::Profiles => "query by `service_name`, `namespace`, `pod` or `container` instead".to_owned(),
    };
    (what, fix)
}
