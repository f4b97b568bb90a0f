//! Converts the discovery and the rules by which pods are selected and labelled for logs and profiles.
//!
//! A rule that matches the gateway's own behaviour is not needed, one that copies metadata becomes an entry of
//! `kubernetes.metadata`, and any other becomes a stage for logs or is reported.

use super::discovery::api_server;
use super::metadata::{POD_LOGS, PROFILES};
use super::pod_labels::{META, PodLabels};
use super::pod_rules::{IDENTITY, PodRules};
use super::pod_selection;
use crate::conversion::{Conversion, SourceSection};
use crate::graph::{POD_LABELS, words};
use crate::read::features::relabel::{COMPUTED, Rule};
use crate::value::{Text, Value};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Logs,
    Profiles,
}

/// How the old program read the lines of pods, which decides the labels that they had.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// Promtail or `loki.source.file`.
    Files,
    /// `loki.source.kubernetes`.
    Api,
    /// The Collector's `filelog`.
    Collector,
}

/// What the rules of one source have become.
#[derive(Default)]
struct Followed {
    staged: PodRules,
    /// The labels that a rule writes.
    written: BTreeSet<String>,
    /// Whether the rules keep only pods with the standard annotation.
    is_annotated: bool,
}

/// Converts the pod discovery of profiles and its rules. Returns whether they keep only annotated pods.
pub(crate) fn for_profiles(conversion: &mut Conversion, found: SourceSection<'_>, rules: &[SourceSection<'_>]) -> bool {
    follow(conversion, found, rules, Purpose::Profiles).is_annotated
}

/// Converts the pod discovery of the source of logs `part`, and its rules.
pub(crate) fn for_logs(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    reader: Reader,
) {
    let Followed { mut staged, mut written, .. } = follow(conversion, found, rules, Purpose::Logs);
    let defaults = [("job", &[][..], part.id), ("instance", &["namespace", "pod", "container"], "$1/$2:$3")];
    for (label, sources, value) in defaults {
        if reader == Reader::Api && written.insert(label.to_owned()) {
            staged.add_default(part, label, sources, value);
        }
    }
    if let Some(source) = conversion.pod_selection.0.last_mut() {
        source.rules = std::mem::take(&mut staged);
    }
    report_labels(conversion, part, reader, |name| written.contains(name));
}

/// Reports how the labels of the lines differ. `is_set` says whether the old configuration set a label.
pub(crate) fn report_labels(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    reader: Reader,
    is_set: impl Fn(&str) -> bool,
) {
    let new = Vec::from_iter(POD_LABELS.into_iter().filter(|name| !is_set(name))).join("`, `");
    if !new.is_empty() {
        let what = format!("lines of pods get the built-in labels `{new}`, even if no rule or stage set them before");
        conversion.changed(part, what, "list only the labels that you want in `logs.pods.labels`");
    }
    if reader == Reader::Files {
        let what = "on lines of pods, `filename` is structured metadata instead of a label, and is relative to the \
            directory of pod logs";
        conversion.changed(part, what, "in queries, move it from the stream selector to a filter: `| filename=~...`");
    }
}

fn follow(
    conversion: &mut Conversion,
    found: SourceSection<'_>,
    parts: &[SourceSection<'_>],
    purpose: Purpose,
) -> Followed {
    let mut labels = PodLabels::new(conversion, found);
    let mut done = Followed::default();
    discovery(conversion, found, purpose);
    let rules: Vec<Option<Rule>> = parts.iter().map(|part| Rule::outline(part.body)).collect();
    let last_writers: BTreeMap<&str, usize> =
        rules.iter().enumerate().filter_map(|(at, rule)| Some((&*rule.as_ref()?.target, at))).collect();
    // These labels have been written by a rule that does what the gateway does itself.
    let mut built_in = BTreeSet::new();
    for (at, (part, rule)) in parts.iter().zip(&rules).enumerate() {
        crate::read::features::relabel::mark_read(*part);
        let Some(rule) = rule else {
            conversion.lost(*part, part.at, "a rule contains computed values", "check whether it is still needed");
            continue;
        };
        done.written.insert(rule.target.clone());
        // `kubernetes.metadata` runs before the stage, and cannot write this label of either purpose.
        let reserved = if purpose == Purpose::Logs { "instance" } else { "service_name" };
        let may_copy =
            rule.target != reserved && !rule.sources.iter().chain([&rule.target]).any(|name| done.staged.writes(name));
        if may_copy && labels.apply(*part, rule) {
            continue;
        }
        if !done.staged.writes(&rule.target) && is_known(rule, purpose, &mut done.is_annotated) {
            labels.forget(&rule.target);
            built_in.extend((!rule.has_setting_target()).then_some(&*rule.target));
            continue;
        }
        let is_final = |name: &str| {
            let is_label = built_in.contains(name) || labels.has(name) && !name.starts_with("__");
            is_label && last_writers.get(name).is_some_and(|last| *last <= at)
        };
        if purpose == Purpose::Logs && done.staged.add(conversion, *part, rule, &labels, is_final)
            || may_copy && labels.apply_partly(*part, rule)
        {
            continue;
        }
        if rule.action == "replace" && rule.target.starts_with("__") {
            labels.forget(&rule.target);
        }
        conversion.lost(*part, part.at, rule.omission(), advice(rule, purpose));
    }
    labels.write(conversion, if purpose == Purpose::Logs { POD_LOGS } else { PROFILES });
    done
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
        let field = words("field");
        let label = words("label");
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
                // A variable holds the name of the old program's own node, and a probe sees no other.
                ["pod_node_name"] => return keeps && rule.regex == COMPUTED,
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
    words(rule.regex.trim_start_matches('^').trim_end_matches('$')).is_some_and(|phases| {
        phases.iter().all(|phase| if keeps { phase == "Running" } else { ended.contains(&phase.as_str()) })
    })
}

/// Returns whether a rule sets a label that the gateway also sets, from the same source.
fn names(rule: &Rule, sources: &[&str], purpose: Purpose) -> bool {
    if IDENTITY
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

fn advice(rule: &Rule, purpose: Purpose) -> &'static str {
    match (rule.action.as_str(), purpose) {
        ("labelmap", _) => "list those that queries need in `kubernetes.metadata`",
        ("replace", _) if rule.sources.is_empty() => "add it to `external_labels` of the destination",
        ("replace", Purpose::Logs) => "query by `namespace`, `pod`, `container`, `app` or `job` instead",
        ("replace", Purpose::Profiles) => "query by `service_name`, `namespace`, `pod` or `container` instead",
        _ => "add a stage to `process`, which can match the values that `kubernetes.metadata` adds",
    }
}
