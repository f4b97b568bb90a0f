//! Turns the label and field selectors of Kubernetes into relabelling rules that keep the same pods.

use crate::features::relabel::filter;
use crate::graph::{as_label, exactly};
use crate::value::Text;
use crate::yaml_output::Yaml;
use model::pod_metadata::{META_PREFIX, is_key};

/// Returns the terms of a selector, which are separated by the commas outside of parentheses.
fn terms(selector: &str) -> impl Iterator<Item = &str> {
    let mut is_in_list = false;
    let is_separator = move |c: char| {
        is_in_list = c == '(' || is_in_list && c != ')';
        c == ',' && !is_in_list
    };
    selector.split(is_separator).map(str::trim).filter(|term| !term.is_empty())
}

/// Returns the key of a comparison, whether it is negated, and an expression for its values.
fn comparison(term: &str) -> Option<(&str, bool, String)> {
    if let Some((key, value)) = term.split_once('=') {
        return Some((key.trim_end_matches('!').trim(), key.ends_with('!'), exactly(value.trim_matches(['=', ' ']))));
    }

    let (start, values) = term.strip_suffix(')')?.split_once('(')?;
    let regex = Vec::from_iter(values.split(',').map(|value| exactly(value.trim()))).join("|");
    match start.split_whitespace().collect::<Vec<_>>()[..] {
        [key, "in"] => Some((key, false, regex)),
        [key, "notin"] => Some((key, true, regex)),
        _ => None,
    }
}

/// Returns `None` if the selector has a variable or is invalid.
pub(super) fn of_labels(selector: &Text) -> Option<Vec<Yaml>> {
    let rule = |term: &str| {
        let (kind, (key, is_negated, regex)) = match comparison(term) {
            Some(comparison) => ("label", comparison),
            None => ("labelpresent", (term.trim_start_matches('!').trim(), term.starts_with('!'), "true".to_owned())),
        };
        is_key(key).then(|| filter(!is_negated, &[&format!("{META_PREFIX}pod_{kind}_{}", as_label(key))], regex))
    };
    terms(selector.plain()?).map(rule).collect()
}

/// Returns `None` if the selector has a field other than the pod's name, namespace, phase or node.
pub(super) fn of_fields(selector: &Text) -> Option<Vec<Yaml>> {
    // A variable holds the name of the old program's own node, and a probe sees no other.
    let text = selector.plain().or_else(|| selector.opening().strip_suffix("spec.nodeName="))?;
    let mut rules = Vec::new();
    for term in terms(text) {
        let (field, is_negated, regex) = comparison(term)?;
        let name = match field {
            "metadata.name" => "pod_name",
            "metadata.namespace" => "namespace",
            "spec.nodeName" => "pod_node_name",
            "status.phase" => "pod_phase",
            _ => return None,
        };
        rules.push(filter(!is_negated, &[&format!("{META_PREFIX}{name}")], regex));
    }
    Some(rules)
}
