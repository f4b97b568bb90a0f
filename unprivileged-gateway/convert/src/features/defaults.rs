//! Keeps Alloy's order of rules and defaults.
//!
//! Alloy fills in `job`, the path and the like after `discovery.relabel`, where they are empty. The gateway sets them
//! before its rules, as Prometheus does. Where that would change the result, the converter adds rules that clear
//! the default before the user's rules, and fill it in again after them.

use super::relabel::replace;
use crate::graph::{exactly, may_write};
use crate::value::{Piece, Text};
use crate::yaml_output::{Map, Yaml};

/// The label with the pattern of a target's log files.
pub(crate) const PATH: &str = "__path__";

/// Labels with the values that they get if the rules leave them empty.
pub(crate) struct Defaults(pub(crate) Vec<(String, Text)>);

impl Defaults {
    /// Returns the defaults of a `prometheus.scrape` with these converted settings.
    pub(crate) fn of_scrape(settings: &Map, job: &Text) -> Defaults {
        let mut all = vec![("job".to_owned(), job.clone())];
        for (name, key, default) in [
            ("__metrics_path__", "path", "/metrics"),
            ("__scheme__", "scheme", "http"),
            ("__scrape_interval__", "interval", "1m"),
            ("__scrape_timeout__", "timeout", "10s"),
        ] {
            all.push((name.to_owned(), settings.get(key).and_then(Yaml::to_text).unwrap_or_else(|| default.into())));
        }
        for (name, values) in settings.map(&["params"]).into_iter().flat_map(Map::entries) {
            if let Yaml::List(values) = values
                && let Some(first) = values.first().and_then(Yaml::to_text)
            {
                all.push((format!("{}{name}", config::PARAMETER_LABEL_PREFIX), first));
            }
        }
        Defaults(all)
    }

    /// Returns the rules between those that remove the defaults and those that fill them in again.
    pub(crate) fn around(&self, rules: Vec<Yaml>) -> Vec<Yaml> {
        let (mut before, mut after) = (Vec::new(), Vec::new());
        for (name, value) in self.0.iter().filter(|(name, _)| depend_on(&rules, name)) {
            if reads(&rules, name) {
                // Clear the label only if it equals the default, so that a target's own value stays.
                before.push(rewrite(name, with_words(value, exactly), "".into()));
            }
            // Fill it in if it is empty. In a replacement, `$` must be escaped.
            let replacement = with_words(value, |words| words.replace('$', "$$"));
            after.push(rewrite(name, "".into(), replacement));
        }
        [before, rules, after].concat()
    }
}

/// Applies `change` to the literal pieces of a text, and keeps its variables.
fn with_words(text: &Text, change: fn(&str) -> String) -> Text {
    let pieces = text.0.iter().map(|piece| match piece {
        Piece::Words(words) => Piece::Words(change(words)),
        variable => variable.clone(),
    });
    Text(pieces.collect())
}

/// Returns a rule that sets the label `name` to `replacement` if its value matches `regex`.
fn rewrite(name: &str, regex: Text, replacement: Text) -> Yaml {
    let mut rule = replace(Some(name), name, Some(Yaml::Text(replacement)));
    rule.put("regex", Yaml::Text(regex));
    rule.order(&["source_labels", "regex"]);
    rule.into()
}

/// Whether it matters to these rules if a label gets its default before them or after them.
pub(crate) fn depend_on(rules: &[Yaml], name: &str) -> bool {
    reads(rules, name) || rules.iter().any(|rule| may_write(std::slice::from_ref(rule), name) && may_leave_empty(rule))
}

fn reads(rules: &[Yaml], name: &str) -> bool {
    rules.iter().filter_map(Yaml::map).any(|rule| {
        matches!(rule.get("source_labels"), Some(Yaml::List(names)) if names.iter().any(|it| it.plain() == Some(name)))
    })
}

/// Estimates whether a label that the rule writes can be empty afterwards.
fn may_leave_empty(rule: &Yaml) -> bool {
    match setting_or(rule, "action", "replace") {
        Some("replace") => {}
        Some("labelmap") => return false,
        _ => return true,
    }
    let Some(replacement) = setting_or(rule, "replacement", "$1") else { return true };

    let is_group_never_empty = matches!(setting_or(rule, "regex", "(.*)"), Some("(.+)" | "(https?)"));
    if is_group_never_empty && matches!(replacement, "$1" | "${1}") {
        return false;
    }
    let may_be_only_groups = replacement.starts_with('$') && !replacement.contains(['/', ':', '-']);
    replacement.is_empty() || may_be_only_groups
}

/// Returns a setting of a rule or its default, or `None` if the setting is not plain text.
fn setting_or<'a>(rule: &'a Yaml, key: &str, default: &'a str) -> Option<&'a str> {
    match rule.map().and_then(|rule| rule.get(key)) {
        Some(value) => value.plain(),
        None => Some(default),
    }
}
