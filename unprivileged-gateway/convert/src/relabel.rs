//! Converts relabelling rules, whose keys are the same in all programs.

use crate::conversion::{Conversion, SourceSection};
use crate::kubernetes::discovery::with_node_name;
use crate::value::{Body, Text, Value};
use crate::yaml_output::{Map, Yaml};

/// Converts one rule for `relabel`, `metric_relabel` or `write_relabel`. Returns `None` after reporting a part of it
/// that cannot be converted.
pub(crate) fn rule(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Yaml> {
    let mut out = Map::default();
    let losses = conversion.report.losses_reported;
    let sources = conversion.texts(part, "source_labels");
    let is_node = matches!(&sources[..], [name] if name.opening().ends_with("_node_name"));
    if !sources.is_empty() {
        out.put("source_labels", Yaml::List(sources.into_iter().map(Yaml::Text).collect()));
    }
    for key in ["separator", "regex", "target_label", "replacement"] {
        if let Some(text) = conversion.text(part, key) {
            let text = if is_node && key == "regex" { with_node_name(conversion, part, text) } else { text };
            out.put(key, Yaml::Text(text));
        }
    }
    conversion.put_number(part, "modulus", &mut out, "modulus");
    if let Some(action) = conversion.plain(part, "action") {
        out.put("action", Yaml::text(action.to_ascii_lowercase()));
    }
    conversion.finish(part, &[]);
    (conversion.report.losses_reported == losses).then_some(out.into())
}

/// Marks the keys that [`Rule`] has as read.
pub(crate) fn mark_read(rule: SourceSection<'_>) {
    for key in ["source_labels", "separator", "regex", "target_label", "replacement", "action", "modulus"] {
        rule.body.take(key);
    }
}

/// Returns whether one of these converted rules may change or remove a label.
pub(crate) fn may_write(rules: Option<&Yaml>, label: &str) -> bool {
    let Some(Yaml::List(rules)) = rules else { return false };
    rules.iter().filter_map(Yaml::map).any(|rule| {
        let is_listed = rule.get("regex").and_then(Yaml::plain).and_then(crate::process::words);
        let is_listed = is_listed.map(|names| names.iter().any(|name| name == label));
        match rule.get("action").and_then(Yaml::plain) {
            Some("labelkeep") => is_listed != Some(true),
            Some("labeldrop") => is_listed != Some(false),
            Some("labelmap") => true,
            _ => rule.get("target_label").is_some_and(|name| name.plain().is_none_or(|name| name == label)),
        }
    })
}

/// A rule without computed values and with its defaults filled in, so that it can be compared with known patterns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) sources: Vec<String>,
    pub(crate) separator: String,
    pub(crate) regex: String,
    pub(crate) target: String,
    pub(crate) replacement: String,
    pub(crate) action: String,
}

impl Rule {
    pub(crate) fn read(body: &Body) -> Option<Rule> {
        let text = |name: &str, default: &str| match body.peek(name).map(|entry| &entry.value) {
            None => Some(default.to_owned()),
            Some(Value::Text(text)) => text.plain().map(str::to_owned),
            Some(_) => None,
        };
        let sources = match body.peek("source_labels").map(|entry| &entry.value) {
            None => Vec::new(),
            Some(Value::List(items)) => {
                let plain = |node: &crate::value::Node| match &node.value {
                    Value::Text(text) => text.plain().map(str::to_owned),
                    _ => None,
                };
                items.iter().map(plain).collect::<Option<_>>()?
            }
            Some(_) => return None,
        };
        Some(Rule {
            sources,
            separator: text("separator", ";")?,
            regex: text("regex", "(.*)")?,
            target: text("target_label", "")?,
            replacement: text("replacement", "$1")?,
            action: text("action", "replace")?.to_ascii_lowercase(),
        })
    }

    /// Whether it copies the whole values of these labels.
    pub(crate) fn copies(&self, sources: &[&str]) -> bool {
        let whole = matches!(self.regex.as_str(), "(.*)" | "(.+)" | ".*" | ".+" | "(.*);(.*)" | "(.+);(.+)");
        let takes = matches!(self.replacement.as_str(), "$1" | "${1}" | "$0" | "$1/$2" | "${1}/${2}");
        self.action == "replace" && self.sources == sources && whole && takes
    }

    /// Returns the alternatives of a `regex` such as `a|b|c`, or `None` if it is more complex.
    pub(crate) fn alternatives(&self) -> Option<Vec<String>> {
        let inner = self.regex.strip_prefix("^").unwrap_or(&self.regex);
        let inner = inner.strip_suffix("$").unwrap_or(inner);
        let inner = inner
            .strip_prefix("(?:")
            .or(inner.strip_prefix('('))
            .and_then(|rest| rest.strip_suffix(')'))
            .unwrap_or(inner);
        let names: Vec<String> = inner.split('|').map(str::to_owned).collect();
        let is_word =
            |name: &String| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
        names.iter().all(is_word).then_some(names)
    }
}

impl From<&String> for Text {
    fn from(words: &String) -> Text {
        Text::from(words.as_str())
    }
}
