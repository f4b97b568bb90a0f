//! Converts the discovery and the rules by which pods are selected and labelled for logs and CPU profiles.
//!
//! The gateway runs the same rules over the same meta labels, so they are copied. A container for which they find
//! no log file is dropped, and the namespaces and selectors of the discovery become `keep` rules.

use super::compare::{self, Consumer};
use super::discovery::api_server;
use super::pod_selection::{POD_LOGS, with_labels_of};
use super::selectors;
use crate::conversion::{Conversion, SourceSection};
use crate::features::defaults::PATH;
use crate::features::relabel::{self, COMPUTED, Rule};
use crate::features::tenants;
use crate::graph::{Test, Tests, exactly};
use crate::pod_sources::{Reader, Selection};
use crate::value::{Text, Value, as_text};
use crate::yaml_output::Yaml;
use model::pod_metadata::META_PREFIX;
use std::collections::BTreeSet;

/// The starts of the meta labels that only the jobs of scrapes have.
const UNAVAILABLE: [&str; 7] = [
    "__meta_kubernetes_pod_deployment_name",
    "__meta_kubernetes_pod_job_name",
    "__meta_kubernetes_pod_cronjob_name",
    "__meta_kubernetes_namespace_labelpresent",
    "__meta_kubernetes_node_labelpresent",
    "__meta_process_",
    "__process_pid__",
];

/// The meta labels that change while a pod lives.
const OF_THE_STATUS: [&str; 2] = ["__meta_kubernetes_pod_phase", "__meta_kubernetes_pod_ready"];

/// Records the pod discovery `found` of the source of logs `part`, with its rules.
pub(crate) fn for_logs(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    reader: Reader,
) {
    let (namespaces, mut all) = discovery(conversion, found);
    report_unattached(conversion, found, rules);
    let ConvertedRules { rules: mut own, is_complete } = convert_rules(conversion, rules, reader == Reader::Files);
    // The comparison would report a lost rule again.
    if is_complete {
        if reader == Reader::Files && compare::path_misses_static_pods(conversion, rules) {
            own.insert(0, without_static_pods());
            let what = "a new rule drops static pods, such as etcd, because the old `__path__` did not find their logs";
            conversion.detail(part, what);
        }
        let consumer = if reader == Reader::Api { Consumer::Api(part.id) } else { Consumer::Files };
        compare::rules(conversion, part, consumer, rules, &with_labels_of(reader, part.id, own.clone()));
    }
    all.extend(own);

    conversion.reads_pods_of_other_nodes |= reader == Reader::Api && !is_of_own_node(found, rules);
    conversion.pod_selection.0.push(Selection {
        included: vec![namespaces],
        rules: all,
        ..Selection::all(part, reader)
    });
}

/// Returns a rule that drops static pods. It tests their directory, so that no line has to wait for the Kubernetes API.
fn without_static_pods() -> Yaml {
    let mut rule = relabel::filter(false, &["__meta_filepath"], "[^/]+_[0-9a-f]{32}/.+");
    if let Yaml::Map(keys) = &mut rule {
        keys.note("regex", "the old `__path__` missed static pods, such as etcd; delete this rule to read them");
    }
    rule
}

/// Returns the rules that select and label the containers of the pod discovery `found`.
pub(crate) fn for_profiles(
    conversion: &mut Conversion,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
) -> Vec<Yaml> {
    let (namespaces, selected) = discovery(conversion, found);
    report_unattached(conversion, found, rules);
    // Processes outside of pods have no namespace.
    let regex = namespaces.first().map_or(".+", |test| &test.regex);
    let in_namespaces = relabel::filter(true, &["__meta_kubernetes_namespace"], regex);
    [vec![in_namespaces], selected, convert_rules(conversion, rules, false).rules].concat()
}

/// Reports the rules that read metadata of a node or a namespace which the old discovery has not provided.
fn report_unattached(conversion: &mut Conversion, found: SourceSection<'_>, rules: &[SourceSection<'_>]) {
    let attached = found.below("attach_metadata");
    for object in ["node", "namespace"] {
        if attached.and_then(|attached| conversion.flag(attached, object)) == Some(true) {
            continue;
        }
        let prefix = format!("{META_PREFIX}{object}_");
        for part in rules {
            let Some(rule) = Rule::outline(part.body) else { continue };
            if let Some(name) = rule.sources.iter().find(|name| name.starts_with(&prefix)) {
                let what =
                    format!("a rule reads `{name}`, which was empty without `attach_metadata` and now has a value");
                conversion.changed(*part, what, "check that this is wanted");
            }
        }
    }
}

struct ConvertedRules {
    rules: Vec<Yaml>,
    /// Whether no rule was reported as lost.
    is_complete: bool,
}

/// With `needs_path`, the old program has read only the containers for which the rules wrote a path.
fn convert_rules(conversion: &mut Conversion, parts: &[SourceSection<'_>], needs_path: bool) -> ConvertedRules {
    let rules: Vec<Option<Rule>> = parts.iter().map(|part| Rule::outline(part.body)).collect();
    let known: Vec<&Rule> = rules.iter().flatten().collect();
    let mut selects_by_path = needs_path && may_lack_path(&known);
    let of_path = labels_of_path(&known);
    // A rule whose result nothing reads would only make the lines wait for the Kubernetes API.
    let mut unread = if selects_by_path { vec!["__host__"] } else { vec!["__host__", PATH] };
    unread.retain(|label| known.iter().all(|rule| rule.sources.iter().all(|name| name != label)));

    let mut out = Vec::new();
    let mut is_complete = true;
    for (part, rule) in parts.iter().zip(&rules) {
        if let Some(what) = rule.as_ref().and_then(difference) {
            conversion.changed(*part, what, "check that this is wanted");
        }

        let mut is_lost = false;
        if let Some((what, fix)) = rule.as_ref().and_then(loss) {
            relabel::mark_read(*part);
            conversion.lost(*part, part.at, what, fix);
            is_lost = true;
        } else if rule.as_ref().is_some_and(|rule| keeps_own_node(rule) || unread.contains(&rule.target.as_str())) {
            relabel::mark_read(*part);
        } else if let Some(converted) = relabel::rule(conversion, *part) {
            out.push(converted);
        } else {
            is_lost = true;
        }

        is_complete &= !is_lost;
        if is_lost && selects_by_path && rule.as_ref().is_none_or(|rule| of_path.contains(rule.target.as_str())) {
            selects_by_path = false;
            let what = "without this rule, containers that had no `__path__` are read too";
            conversion.lost(*part, part.at, what, "select the containers with a `keep` rule");
        }
    }

    const ID: &str = "__meta_kubernetes_pod_container_id";
    if selects_by_path && of_path.contains(ID) {
        // A container writes its first lines before its pod has its ID. The two values are joined by `;`, so this drops
        // only the containers that have an ID and still no path.
        out.push(relabel::filter(false, &[PATH, ID], ";.+"));
    } else if selects_by_path {
        out.push(relabel::filter(true, &[PATH], ".+"));
    }
    ConvertedRules { rules: out, is_complete }
}

/// Whether rules write a path, but not for every container.
fn may_lack_path(rules: &[&Rule]) -> bool {
    let writers = || rules.iter().filter(|rule| rule.target == PATH);
    let is_always_set = writers().all(|rule| rule.action == "replace" && rule.replacement.starts_with('/'))
        && writers().any(|rule| rule.regex == "(.*)");
    writers().next().is_some() && !is_always_set
}

/// Returns the labels on which the path depends, and its own.
fn labels_of_path<'r>(rules: &[&'r Rule]) -> BTreeSet<&'r str> {
    let mut labels = BTreeSet::from([PATH]);
    for rule in rules.iter().rev() {
        if labels.contains(rule.target.as_str()) {
            labels.extend(rule.sources.iter().map(String::as_str));
        }
    }
    labels
}

fn keeps_own_node(rule: &Rule) -> bool {
    rule.action == "keep" && rule.sources == ["__meta_kubernetes_pod_node_name"] && rule.regex == COMPUTED
}

/// Whether a selector of the discovery or a rule limits the pods to those of the old program's node.
fn is_of_own_node(found: SourceSection<'_>, rules: &[SourceSection<'_>]) -> bool {
    let names_node = |selector: SourceSection<'_>| {
        let field = selector.body.peek("field").and_then(|field| as_text(&field.value));
        field.is_some_and(|field| field.opening().contains("spec.nodeName="))
    };
    let mut rules = rules.iter().filter_map(|part| Rule::outline(part.body));
    found.each("selectors").any(names_node) || rules.any(|rule| keeps_own_node(&rule))
}

/// Returns how the result of a rule differs although it is converted.
fn difference(rule: &Rule) -> Option<String> {
    let name = rule.sources.iter().find(|name| OF_THE_STATUS.contains(&name.as_str()))?;
    Some(format!(
        "a rule reads `{name}`, but a pod always appears as running and ready, so that its first and last records are \
         treated like the others"
    ))
}

/// Returns why a rule cannot have the same effect, and the fix.
fn loss(rule: &Rule) -> Option<(String, &'static str)> {
    let maps_objects = ["namespace_", "node_"].iter().any(|kind| rule.regex.contains(&format!("{META_PREFIX}{kind}")));
    let is_other_path =
        !POD_LOGS.iter().chain(&["/var/lib/docker", "$", COMPUTED]).any(|it| rule.replacement.starts_with(it));

    if let Some(name) = rule.sources.iter().find(|name| UNAVAILABLE.iter().any(|start| name.starts_with(start))) {
        Some((format!("a rule reads `{name}`, which containers do not have"), "use another meta label of the pod"))
    } else if rule.action == "labelmap" && maps_objects {
        let what = format!("labels of namespaces and nodes are not copied by the pattern `{}`", rule.regex);
        Some((what, "write one rule for each label"))
    } else if rule.target == tenants::LABEL {
        Some(("a rule for pods cannot choose the tenant".to_owned(), tenants::FIX))
    } else if rule.target == "__path_exclude__" || rule.target == "__path__" && is_other_path {
        let what = format!("`{}` is not used, because the probe reads all files below `{}`", rule.target, POD_LOGS[0]);
        Some((what, "select the containers with `keep` or `drop` rules, and list other files below `logs.files`"))
    } else {
        None
    }
}

/// Returns the condition on the namespace, if there is one, and the rules for the selectors.
fn discovery(conversion: &mut Conversion, part: SourceSection<'_>) -> (Tests, Vec<Yaml>) {
    const FIX: &str = "add a `keep` rule to `relabel`";
    if let Some(role) = conversion.plain(part, "role").filter(|role| role != "pod") {
        let what = format!("it discovered objects of the role `{role}`, but now all pods are included");
        conversion.lost(part, part.at, what, FIX);
    }

    let mut tests = Tests::new();
    if let Some(namespaces) = part.below("namespaces") {
        let is_own = conversion.flag(namespaces, "own_namespace") == Some(true);
        let names = conversion.texts(namespaces, "names");
        let plain: Option<Vec<String>> = names.iter().map(|name| name.plain().map(exactly)).collect();
        match plain.filter(|_| !is_own) {
            // An empty name stands for all namespaces.
            _ if names.iter().any(Text::is_empty) || names.is_empty() && !is_own => {}
            Some(names) => tests.push(Test::new("namespace", names.join("|"))),
            None => {
                let what = "it was limited to some namespaces, but now pods of all namespaces are included";
                conversion.lost(namespaces, namespaces.at, what, FIX);
            }
        }
    }

    let mut rules = Vec::new();
    for selector in part.each("selectors") {
        selector.body.take("role");
        let read = |key: &str, convert: fn(&Text) -> Option<Vec<Yaml>>| match selector.body.take(key) {
            Some(entry) => {
                if let Value::Text(text) = &entry.value {
                    convert(text)
                } else {
                    None
                }
            }
            None => Some(Vec::new()),
        };
        match read("label", selectors::of_labels).zip(read("field", selectors::of_fields)) {
            Some((of_labels, of_fields)) => rules.extend(of_labels.into_iter().chain(of_fields)),
            None => {
                conversion.lost(part, selector.at, "it was limited by a selector, but now all pods are included", FIX)
            }
        }
    }

    // The gateway watches the namespaces and nodes whose meta labels a rule reads.
    if let Some(attached) = part.below("attach_metadata") {
        for object in ["node", "namespace"] {
            attached.body.take(object);
        }
    }
    api_server(conversion, part);
    conversion.finish(part, &[]);
    (tests, rules)
}
