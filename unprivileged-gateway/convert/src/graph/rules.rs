//! Finds out what converted relabelling rules may change.

use super::words;
use crate::yaml_output::Yaml;

/// Returns whether one of these converted rules may change or remove a label.
pub(crate) fn may_write(rules: &[Yaml], label: &str) -> bool {
    rules.iter().filter_map(Yaml::map).any(|rule| {
        let is_listed = rule.get("regex").and_then(Yaml::plain).and_then(words);
        let is_listed = is_listed.map(|names| names.iter().any(|name| name == label));
        match rule.get("action").and_then(Yaml::plain) {
            Some("labelkeep") => is_listed != Some(true),
            Some("labeldrop") => is_listed != Some(false),
            Some("labelmap") => true,
            _ => rule.get("target_label").is_some_and(|name| name.plain().is_none_or(|name| name == label)),
        }
    })
}
